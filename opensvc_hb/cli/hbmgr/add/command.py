"""`hbmgr add SVC`: a service comes to all nodes of the cluster, with its data.

The order of the steps makes an interruption harmless. Until a directory is renamed, it has the application's
data, and its copy is made again. No node has the service's file during a copy, so none can start on a part of
it. The plan is kept on this node, because an application that was stopped no longer shows where it writes.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import Container, Mapping, Optional, Sequence

from opensvc_hb.agent.config.names import list_services, service_file
from opensvc_hb.agent.service.local_data import forget_local_data, note_left_behind
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.cli.hbmgr.add import app_check, data_disk, dialogue
from opensvc_hb.cli.hbmgr.add.data import DISK, Holders
from opensvc_hb.cli.hbmgr.add.data_disk import DataDisk, DiskSurvey
from opensvc_hb.cli.hbmgr.add.first_sync import FirstSync
from opensvc_hb.cli.hbmgr.add.join import join_stacks
from opensvc_hb.cli.hbmgr.add.mount import Maintenance
from opensvc_hb.cli.hbmgr.add.node_calls import order, query_node
from opensvc_hb.cli.hbmgr.add.options import add_options
from opensvc_hb.cli.hbmgr.add.shared_disk import GroupSteps
from opensvc_hb.cli.hbmgr.add.stack_change import plan_file
from opensvc_hb.cli.hbmgr.add.transfer import Transfer, new_suffix
from opensvc_hb.cli.hbmgr.add.validation import once_each, report_differences
from opensvc_hb.cli.hbmgr.add.wanted import AddRequest, values_of
from opensvc_hb.cli.hbmgr.arguments import Command
from opensvc_hb.cli.hbmgr.asking import print_text
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step, StepsFailed
from opensvc_hb.cli.hbmgr.provisioning import installed
from opensvc_hb.cli.hbmgr.provisioning.application import describe_stacks
from opensvc_hb.cli.hbmgr.provisioning.directories import DirStats, run_ok, state_file
from opensvc_hb.cli.hbmgr.provisioning.gateway_check import gateway_notes
from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client, SetupRefused, node_clients
from opensvc_hb.cli.hbmgr.provisioning.service_messages import (
    Commands,
    DiskUse,
    Judgement,
    Request,
)
from opensvc_hb.cli.hbmgr.provisioning.service_plan import quoted
from opensvc_hb.cli.hbmgr.provisioning.service_steps import is_at_rest, nodes_running
from opensvc_hb.errors import ExitCode, WrongInvocation
from opensvc_hb.linux.containers.stack import decode_stack
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers.unit_triggers import Trigger, binding_commands, undoing_commands
from opensvc_hb.linux.process.programs import (
    NO_TIME_LIMIT,
    Program,
)
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query
from opensvc_hb.node.installed_agent import InstalledAgent, choose_agent
from opensvc_hb.node.paths import Root


@dataclass
class AddPlan:
    """The decisions of `hbmgr add`, saved as JSON so that an interrupted command can continue."""

    text: str = ""  # the text of the service's file
    called: str = "the application"
    definition: str = ""  # a virtual machine's XML definition
    stacks: Sequence[str] = ()  # the encoded description of each compose project
    device: str = ""
    directories: list[str] = field(default_factory=list)  # directories to move; the mount point is first
    source: str = ""  # the node (or "disk") whose data the operator chose; "" if there was no choice
    restarts: dict[str, Commands] = field(default_factory=dict)  # commands to restart the app, by node
    renamed: dict[str, list[str]] = field(default_factory=dict)  # the directories to rename, by node
    suffix: str = ""  # appended to the name of each old data directory
    triggers: dict[str, Sequence[Trigger]] = field(default_factory=dict)  # as they were at first, by node

    def __post_init__(self) -> None:
        for node, rows in self.triggers.items():  # JSON has made lists of them
            self.triggers[node] = [Trigger(*row) for row in rows]


def add(options: argparse.Namespace, root: Root) -> ExitCode:
    """Write a service's file on all nodes, move its data to its disk, and start it if that is wanted."""
    procedure = Procedure(options)

    def add_service() -> ExitCode:
        clients = node_clients(root)
        kw_nodes = [kw.partition("=")[2].split() for kw in options.kw if kw.startswith("DEFAULT.nodes=")]
        if kw_nodes and next(iter(clients)) in kw_nodes[-1] and clients.keys() >= set(kw_nodes[-1]):
            clients = {
                node: client for node, client in clients.items() if node in kw_nodes[-1]
            }  # the service's nodes
        with service_lock(root, data_disk.DATA_LOCK, 0.0):
            read_service = partial(Maintenance, root, options.service, clients)
            if _may_join(options, root) and join_stacks(options, read_service, procedure):
                return ExitCode.DONE
            return AddCommand(options, root, procedure, clients).execute()

    return procedure.run(add_service)


def _may_join(options: argparse.Namespace, root: Root) -> bool:
    """Tell whether the options may name further stacks for a service whose own `add` has come to its end."""
    name = options.service
    if not (options.compose or options.all_stacks) or choose_agent(root).active is not None:
        return False
    if name not in list_services(root) or state_file(root, name, "plan").exists():
        return False
    text = text_of(service_file(root, name))
    files = {quoted(os.path.abspath(file)) for file in options.compose}  # noqa: PTH100 - keep links
    return options.all_stacks or plan_file(root, name).exists() or not files <= values_of(text)


class AddCommand:
    """One run of `hbmgr add`; `clients` sends requests to each node, and has this node first."""

    def __init__(
        self, options: argparse.Namespace, root: Root, procedure: Procedure, clients: Mapping[str, Client]
    ) -> None:
        self._options = options
        self._root = root
        self._run = procedure
        self._clients = clients
        self._node = next(iter(clients))
        self._svc: str = options.service
        self._request = AddRequest(options, root, clients, procedure)
        self._plan = AddPlan()
        self._transfer = Transfer(procedure, clients)
        self._first_sync = FirstSync(self._svc, options.sync, procedure, clients)
        self._mounted: list[str] = []  # the directories on which the operator has mounted the disk
        self._plan_file = state_file(root, self._svc, "plan")
        procedure.result.update(said=procedure.output, file="")

    def execute(self) -> ExitCode:
        """Check all nodes, show the file and the steps that are missing, and carry them out."""
        self._check_names()
        data_disk.unmount_leftover_disk(self._root)
        self._request.discover()
        files = {node: facts.file for node, facts in self._request.node_facts.items() if facts.file}
        is_resumed = self._resume_plan(files)
        steps = self._steps(files, is_resumed)
        self._run.result["file"] = self._plan.text
        needs_consent = self._run.is_interactive and not self._options.start and (not files or is_resumed)
        will_start = self._options.start or needs_consent or (is_resumed and bool(self._plan.restarts))
        # Start even if the service runs elsewhere: a node that gets the file late has the service frozen.
        if will_start and (not nodes_running(self._root, self._svc) or steps):
            steps.append(Step(f"start {self._svc}", self._start, is_final=True))
        if steps or is_resumed:
            steps += self._first_sync.steps()
        if not steps:
            self._delete_plan()
            self._run.report(f"{self._svc} exists on all nodes: nothing to do")
            return ExitCode.DONE
        self._run.show_plan(steps)
        if self._options.dry_run or (needs_consent and not dialogue.confirm("Do this?")):
            self._run.report(self._nothing_written)
            return ExitCode.DONE
        if self._plan.restarts and not will_start:
            raise SetupRefused("an application is stopped only with --start: nothing was written")
        self._run_steps(steps)
        if will_start:
            report_differences(self._root, self._svc, self._run)
        self._report_result(will_start)
        return ExitCode.DONE

    @property
    def _nothing_written(self) -> str:
        return "nothing else was written" if self._run.changed else "nothing was written"

    def _check_names(self) -> None:
        known = list_services(self._root)
        for parent in self._options.after:
            if parent.partition("@")[0] not in known:
                problem = f"add --after {parent}: no such service here (have {' '.join(known)})"
                raise SetupRefused(f"{problem}; for a service of other nodes: --kw DEFAULT.parents={parent}")
        if self._options.data_from not in (None, DISK, *self._clients):
            raise WrongInvocation(f"add --data-from: write {', '.join(self._clients)} or {DISK}")

    def _resume_plan(self, files: Mapping[str, str]) -> bool:
        """Take the plan of an interrupted command, unless the options or the file differ from it."""
        saved = AddPlan(**json.loads(text_of(self._plan_file) or "{}"))
        was_edited = files.get(self._node, saved.text) != saved.text
        if not saved.text or was_edited or not self._request.matches_file(saved.text):
            return False
        self._run.report(f"an earlier hbmgr add {self._svc} was interrupted: this one continues it")
        self._plan = saved
        return True

    def _steps(self, files: Mapping[str, str], is_resumed: bool) -> list[Step]:
        if not files:
            return self._all_steps(is_resumed)
        if is_resumed and self._plan.directories and is_at_rest(self._root, self._svc):
            # Somebody may have started the application by hand since, and changed the copied data.
            return [step._replace(is_final=True) for step in self._all_steps(is_resumed, list(files))]
        return self._missing_steps(files)

    def _run_steps(self, steps: Sequence[Step]) -> None:
        self._plan_file.parent.mkdir(parents=True, exist_ok=True)
        replace_file(self._plan_file, json.dumps(asdict(self._plan)).encode(), 0o600)
        # A command that continues an interrupted one does not search for the data again.
        note_left_behind(self._root, self._svc, self._request.left_behind)
        os.chdir("/")  # a directory that is renamed or mounted must not be in use
        try:
            self._run.run_steps(steps)
        except StepsFailed:
            if not self._run.changed:
                self._delete_plan()
            if self._svc not in list_services(self._root):
                forget_local_data(self._root, self._svc)
            raise
        self._delete_plan()

    def _delete_plan(self) -> None:
        if not self._options.dry_run:
            self._call(self._node, "forget")

    def _report_result(self, has_started: bool) -> None:
        name = self._svc
        self._transfer.report_old_files(self._plan.suffix)
        for place in self._request.left_behind:
            self._run.report(f"warning: {place} does not move with {name}")
        if self._plan.directories:
            self._run.report(f"Only these directories move with {name}: {' '.join(self._plan.directories)}")
            if not self._request.own_facts.dialect:
                self._run.report(f"If it has data elsewhere: hbmgr move-data {name} DIRECTORY")
            if "\nmnt_opt" not in self._plan.text:
                self._run.report(
                    "A power cut loses what the application has not written through, such as a new upload; "
                    "see mnt_opt = sync in docs/applications.md"
                )
        networks = _external_networks(self._plan.stacks)
        if networks and len(self._clients) > 1:
            self._run.report(f"A start on another node creates these networks as they are here: {networks}")
        if not has_started:
            self._run.report(f"written; the service starts with: hbmgr on {name}")
        elif len(self._clients) > 1:
            self._run.report(f"Try a move before you need one: hbmgr drill {name}")

    # -- the steps ----------------------------------------------------------------------------

    def _missing_steps(self, files: Mapping[str, str]) -> list[Step]:
        """Return what is left to do for a service that a node has already."""
        node, file_text = next(iter(files.items()))
        if not self._request.matches_file(file_text):
            remedy = f"change it with svcmgr -s {self._svc} edit config, or first: hbmgr remove {self._svc}"
            raise SetupRefused(f"{self._svc} exists on {node}, with other settings: {remedy}")
        self._plan.text = file_text
        steps = [*(self._write_step(node) for node in self._clients if node not in files), *self._renames()]
        return [step._replace(is_final=True) for step in steps]

    def _make_plan(self) -> tuple[DataDisk, DiskSurvey]:
        """Ask for what the options leave open, and settle the service's file and its directories."""
        request = self._request
        plan = self._plan
        request.prompt_for_missing()
        plan.text = request.render()
        (known_settings, plan.definition) = request.existing_settings
        plan.called = known_settings.get("project") or request.program or plan.called
        if len(request.stacks) > 1:
            plan.called = f"the {len(request.stacks)} stacks"
        plan.device = request.disk
        plan.directories = [request.mount] if request.disk else []
        plan.suffix = new_suffix(self._svc)
        if not request.stacks:
            self._validate_nodes(is_final_check=False)
        disk, disk_survey = self._survey_disk()
        for folder in disk_survey.ignored:
            cause = "the list is not root's, or that directory cannot move"
            self._run.report(
                f"warning: {plan.device} lists {folder}, but {cause}: only --mount uses its files"
            )
        request.resolve_local_data(disk_survey.contents)
        holds_several = bool(request.extra_dirs) or disk_survey.is_mount_listed
        if holds_several and not (disk.is_mounted or disk_survey.has_top_files):
            request.give_disk_its_directory()
        plan.text = request.render()
        plan.directories = request.directories
        if request.stacks:  # only now is it known which of their files the disk brings along
            self._validate_nodes(is_final_check=False)
        return disk, disk_survey

    def _recheck_plan(self) -> tuple[DataDisk, DiskSurvey]:
        """Look at the disk of an interrupted command again."""
        self._request.disk = self._plan.device
        self._request.discover()
        self._request.check_disk(may_format=True)
        return self._survey_disk()

    def _all_steps(self, is_resumed: bool, file_nodes: Sequence[str] = ()) -> list[Step]:
        """Return the steps for a new service; an interrupted run has left its file on `file_nodes`."""
        request = self._request
        plan = self._plan
        disk, disk_survey = self._recheck_plan() if is_resumed else self._make_plan()
        self._run.report(f"--- {self._svc}, on {' and '.join(self._clients)}\n{plan.text}")
        for line in (*app_check.restart_notes(plan.text), *gateway_notes(plan.text)):
            self._run.report(line)
        restarts = self._validate_nodes(is_final_check=True)
        plan.stacks = plan.stacks or describe_stacks(self._root, self._node, self._message)
        former = request.own_facts.former
        if former and not plan.device:
            self._run.report(f"warning: {plan.called} had its data on {former.disk}, and gets no disk now")
        if plan.device and request.extra_dirs:
            disk, disk_survey = self._survey_disk()
        copy_steps = self._copy_steps(disk, disk_survey, restarts) if plan.device else []
        needs_stop = bool(copy_steps or plan.renamed.get(self._node) or (plan.device and not disk.is_mounted))
        for node, commands in restarts.items():
            if node != self._node or needs_stop:
                plan.restarts.setdefault(node, commands)
        mkfs_step = Step(f"make an ext4 on {plan.device}", self._format_disk, self._undo_format)
        rm_steps = [
            Step(f"take the file back on {node}", partial(self._call, node, "remove")) for node in file_nodes
        ]
        groups = {node: facts.disk.group for node, facts in request.node_facts.items()}
        group_steps = GroupSteps(groups, self._run_on_nodes)
        return [
            *group_steps.before_copy(),
            *([mkfs_step] if request.is_disk_blank else []),
            *map(self._stop_step, reversed([node for node in self._clients if node in plan.restarts])),
            *self._trigger_steps([node for node in restarts if node not in plan.restarts]),
            *reversed(rm_steps),
            *copy_steps,
            *group_steps.after_copy(disk.is_mounted),
            *map(self._write_step, self._clients),
            *self._renames(),
        ]

    @property
    def _message(self) -> Request:
        plan = self._plan
        return Request(
            self._svc, text=plan.text, disk=self._request.disk, directories=tuple(plan.directories)
        )

    def _call(self, node: str, step: str) -> None:
        order(self._clients[node], step, self._message)

    def _validate_nodes(self, is_final_check: bool) -> dict[str, Commands]:
        """Have each node judge the file; return the nodes that run the application, with what restarts it."""
        restarts = {}
        judgements = {}
        for node, client in self._clients.items():
            request = replace(self._message, definition=self._plan.definition, starts=node == self._node)
            judgement = query_node(client, "judge", request, Judgement)
            judgements[node] = judgement
            if judgement.triggers:
                self._plan.triggers.setdefault(node, judgement.triggers)
            if judgement.runs:
                restarts[node] = judgement.restarts
        if restarts and self._node not in (*restarts, *self._plan.restarts):
            nodes = " and ".join(restarts)
            raise SetupRefused(f"{self._plan.called} runs on {nodes}, with its data: run this command there")
        errors = once_each({node: judgement.errors for node, judgement in judgements.items()})
        if is_final_check:
            for line in once_each({node: judgement.warnings for node, judgement in judgements.items()}):
                self._run.report(line)
        if is_final_check and not errors:
            errors += query_node(self._clients[self._node], "probe", self._message, Judgement).errors
        if errors and not (is_final_check or judgements[self._node].errors) and self._supply_missing():
            return self._validate_nodes(is_final_check)
        if errors:
            raise SetupRefused("\n".join([*errors, self._nothing_written]))
        return restarts

    def _supply_missing(self) -> bool:
        """Offer once to send the scripts, units and images for which another node refuses the file."""
        if self._options.dry_run or self._run.changed or self._request.own_facts.dialect:
            return False
        return self._first_sync.supply_missing(self._plan.text)

    def _survey_disk(self) -> tuple[DataDisk, DiskSurvey]:
        """Look into the disk, unless a node uses it: a second mount would damage its file system."""
        plan = self._plan
        mount_point = next(iter(plan.directories), "")
        if plan.device:
            self._require_unused_disk(mount_point)
        is_mounted = bool(self._mounted)
        disk = DataDisk(self._root, self._node, self._svc, plan.device, mount_point, is_mounted, plan.suffix)
        if not plan.device or self._request.is_disk_blank:
            size_bytes = self._request.own_facts.disk.size_bytes
            empty_contents = dict.fromkeys(plan.directories, DirStats())
            return disk, DiskSurvey(empty_contents, dialogue.usable_bytes(size_bytes))
        return disk, disk.survey(plan.directories)

    def _require_unused_disk(self, mount_point: str) -> None:
        """Refuse each use of the disk, except its mounts at their places on this node."""
        plan = self._plan
        mount_conflicts: list[str] = []
        for node in self._clients:
            disk_use = query_node(self._clients[node], "data", self._message, DiskUse)
            if node == self._node and os.path.realpath(mount_point) in disk_use.mounted:
                self._mounted = [mount_point, os.path.realpath(mount_point), *disk_use.further]
            mounts = [path for path in disk_use.mounted if node != self._node or path not in self._mounted]
            mount_conflicts += [f"{node} has {plan.device} mounted on {mnt}: umount {mnt}" for mnt in mounts]
            if disk_use.in_use_by and not disk_use.mounted:
                mount_conflicts.append(f"{node}: {plan.device} is in use: {disk_use.in_use_by}")
        if mount_conflicts:
            raise SetupRefused("\n".join([*mount_conflicts, "nothing was written"]))

    def _copy_steps(self, disk: DataDisk, disk_survey: DiskSurvey, restarts: Container[str]) -> list[Step]:
        """Settle whose data the service gets; return the step that copies them, if any."""
        plan = self._plan
        by_node = self._transfer.contents(self._message, "add --unit {}")
        on_disk = {path: disk_survey.contents[path] for path in plan.directories}
        data = Holders(self._node, {**by_node, DISK: on_disk})
        plan.source = self._transfer.settle_source(data, self._options.data_from or plan.source)
        copied = data.dirs_to_copy(plan.source, plan.device)
        copied = {path: stats for path, stats in copied.items() if path not in self._mounted}
        self._refuse_empty_start(data, copied)
        for node, contents in by_node.items():
            # A running application may still create files, so its empty directories are renamed, too.
            in_use = copied if node in restarts else {}
            old_folders = [path for path in plan.directories if contents[path].files or path in in_use]
            if old_folders:
                plan.renamed[node] = old_folders
        return self._transfer.copy_steps(disk, copied, disk_survey.free_bytes)

    def _refuse_empty_start(self, data: Holders, copied: Container[str]) -> None:
        """Refuse if the application would lack its former data, or its own program."""
        plan = self._plan
        former = self._request.own_facts.former
        if former and not data.holders():
            cause = f"{plan.called} had its data on {former.disk}, and {plan.device} is empty"
            raise SetupRefused(f"{cause}: name that disk; or, to begin without data, delete {former.path}")
        program = self._request.program
        for folder in plan.directories:
            if folder in copied and program.startswith(f"{folder}/") and not os.path.exists(program):  # noqa: PTH110
                raise SetupRefused(
                    f"{program} does not exist: {plan.device} is empty, and {folder} does not have it either"
                )

    def _format_disk(self) -> None:
        """Make the file system. Equal names may be different disks: all nodes must see the new one."""
        run_ok("mkfs.ext4", "-q", "-L", self._svc[:16], self._plan.device)
        self._request.discover()
        self._request.check_disk(may_format=True)

    def _undo_format(self) -> None:
        run_ok("blkdiscard", "--force", "--zeroout", "--length", "1M", self._plan.device)

    def _stop_step(self, node: str) -> Step:
        undo_stop = partial(
            order, self._clients[node], "restart", replace(self._message, commands=self._plan.restarts[node])
        )
        return Step(f"stop {self._plan.called} on {node}", partial(self._call, node, "stop"), undo_stop)

    def _trigger_steps(self, running_nodes: Container[str]) -> list[Step]:
        """Return the step after which the application's socket and path units move with it, if it has any."""
        by_node = self._plan.triggers
        triggers: list[Trigger] = []
        for found in by_node.values():
            triggers += found
        names = sorted({trigger.name for trigger in triggers})
        if not names:
            return []
        binding = {node: binding_commands(triggers, node in running_nodes) for node in self._clients}
        undoing = {node: undoing_commands(found) for node, found in by_node.items()}
        text = (
            f"on {' and '.join(self._clients)}, let {' and '.join(names)} start with the service, not at boot"
        )
        return [Step(text, partial(self._run_on_nodes, binding), partial(self._run_on_nodes, undoing))]

    def _run_on_nodes(self, by_node: Mapping[str, Commands]) -> None:
        for node, commands in by_node.items():
            order(self._clients[node], "restart", replace(self._message, commands=commands))

    def _write_step(self, node: str) -> Step:
        definition = "" if node == self._node else self._plan.definition
        request = replace(self._message, definition=definition, stacks=tuple(self._plan.stacks))
        write_file = partial(order, self._clients[node], "write", request)
        return Step(f"write the service's file on {node}", write_file, partial(self._call, node, "remove"))

    def _renames(self) -> list[Step]:
        return self._transfer.rename_steps(self._svc, self._plan.renamed, self._plan.suffix)

    def _start(self) -> None:
        start_request = {"request": "command", "verb": "on", "services": [self._svc], "reason": "hbmgr add"}
        self._run.report(str(query(self._root, start_request, COMMAND_LIMIT_S).get("text", "")))
        _sync_to_peers(self._svc, choose_agent(self._root).active)


def _external_networks(encoded_stacks: Sequence[str]) -> str:
    names: set[str] = set()
    for stack in filter(None, map(decode_stack, encoded_stacks)):
        names.update(network.name for network in stack.networks if network.is_external and network.settings)
    return " ".join(sorted(names))


def _sync_to_peers(service: str, agent: Optional[InstalledAgent] = None) -> None:
    """Run `syncnodes` for the service now, because sync#i0 warns until its first copy."""
    if agent is not None and installed.dialect(agent) != "1.8":  # the others are left to their schedulers
        return
    svcmgr = [sys.executable, "-m", "opensvc_hb.cli.svcmgr"] if agent is None else [str(agent.command)]
    argv = (*svcmgr, "-s", service, "syncnodes", "--force")
    if Program(argv, truncates_output=True).run(NO_TIME_LIMIT).status:
        command = f"svcmgr -s {service} syncnodes --force"
        print_text(
            f"{service}: its files were not copied to the other nodes; to see why: {command}", sys.stderr
        )


COMMANDS = {"add": Command(add, add_options, needs_cluster=True, has_json_errors=True)}
