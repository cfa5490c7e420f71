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
import time
from dataclasses import asdict, dataclass, field
from functools import partial
from typing import Any, Container, Mapping, Sequence

from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.support.daemon_link import compare_nodes
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.cli.hbmgr.add import data_disk, dialogue
from opensvc_hb.cli.hbmgr.add.data import DISK, Holders, content_text, total_content
from opensvc_hb.cli.hbmgr.add.data_disk import DataDisk, DiskSurvey
from opensvc_hb.cli.hbmgr.add.wanted import AddRequest
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_repeated, add_value, as_list
from opensvc_hb.cli.hbmgr.asking import COMMAND_LIMIT_S, WrongInvocation, print_text, query
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step, StepsFailed
from opensvc_hb.cli.hbmgr.provisioning.directories import DirStats, run_ok, state_file
from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client, SetupRefused, node_clients
from opensvc_hb.cli.hbmgr.provisioning.questions import size_text
from opensvc_hb.cli.hbmgr.provisioning.service_steps import is_at_rest, nodes_running
from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.programs import (
    NO_TIME_LIMIT,
    Program,
)
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root


@dataclass
class AddPlan:
    """The decisions of `hbmgr add`, saved as JSON so that an interrupted command can continue."""

    text: str = ""  # the text of the service's file
    called: str = "the application"
    definition: str = ""  # a virtual machine's XML definition
    device: str = ""
    directories: list[str] = field(default_factory=list)  # directories to move; the mount point is first
    source: str = ""  # the node (or "disk") whose data the operator chose; "" if there was no choice
    restarts: dict[str, list[list[str]]] = field(default_factory=dict)  # commands to restart the app, by node
    renamed: dict[str, list[str]] = field(default_factory=dict)  # the directories to rename, by node
    suffix: str = ""  # appended to the name of each old data directory


def add(options: argparse.Namespace, root: Root) -> ExitCode:
    """Write a service's file on all nodes, move its data to its disk, and start it if that is wanted."""
    procedure = Procedure(options)

    def add_service() -> ExitCode:
        clients = node_clients(root)
        kw_nodes = [kw.partition("=")[2].split() for kw in options.kw if kw.startswith("DEFAULT.nodes=")]
        if kw_nodes and next(iter(clients)) in kw_nodes[-1] and clients.keys() >= set(kw_nodes[-1]):
            clients = {node: c for node, c in clients.items() if node in kw_nodes[-1]}  # the service's nodes
        with service_lock(root, "hbmgr add", 0.0):
            return AddCommand(options, root, procedure, clients).execute()

    return procedure.run(add_service)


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
        self._request = AddRequest(options, clients, procedure)
        self._plan = AddPlan()
        self._renamed: dict[str, list[str]] = {}  # the directories renamed so far, by node
        self._mounted: list[str] = []  # the directories on which the operator has mounted the disk
        self._plan_file = state_file(root, self._svc, "plan")
        procedure.result.update(said=procedure.output, file="")

    def execute(self) -> ExitCode:
        """Check all nodes, show the file and the steps that are missing, and carry them out."""
        known = list_services(self._root)
        for parent in (name for name in self._options.after if name.partition("@")[0] not in known):
            hint = f"for a service of other nodes: --kw DEFAULT.parents={parent}"
            raise SetupRefused(f"add --after {parent}: no such service here (have {' '.join(known)}); {hint}")
        data_disk.unmount_leftover_disk(self._root)
        self._request.discover()
        if self._options.data_from not in (None, DISK, *self._clients):
            raise WrongInvocation(f"add --data-from: write {', '.join(self._clients)} or {DISK}")
        files = {node: info["file"] for node, info in self._request.node_facts.items() if info["file"]}
        saved_plan = AddPlan(**json.loads(text_of(self._plan_file) or "{}"))
        file_edited = files.get(self._node, saved_plan.text) != saved_plan.text
        is_resumed = bool(saved_plan.text) and not file_edited and self._request.matches_file(saved_plan.text)
        if is_resumed:
            self._run.report(f"an earlier hbmgr add {self._svc} was interrupted: this one continues it")
            self._plan = saved_plan
        if files and is_resumed and saved_plan.directories and is_at_rest(self._root, self._svc):
            # Redo all steps: someone may have started the application by hand since, and changed the copied
            # data.
            steps = [step._replace(is_final=True) for step in self._all_steps(is_resumed, list(files))]
        else:
            steps = self._missing_steps(files) if files else self._all_steps(is_resumed)
        self._run.result["file"] = self._plan.text
        needs_consent = self._run.is_interactive and not self._options.start and (not files or is_resumed)
        will_start = self._options.start or needs_consent or (is_resumed and bool(saved_plan.restarts))
        # Start even if the service runs elsewhere: a node that gets the file late has the service frozen.
        if will_start and (not nodes_running(self._root, self._svc) or steps):
            steps.append(Step(f"start {self._svc}", self._start, is_final=True))
        if not steps:
            self._delete_plan()
            self._run.report(f"{self._svc} exists on all nodes: nothing to do")
            return ExitCode.DONE
        self._run.show_plan(steps)
        if self._options.dry_run or (needs_consent and not dialogue.confirm("Do this?")):
            self._run.report("nothing was written")
            return ExitCode.DONE
        if self._plan.restarts and not will_start:
            raise SetupRefused("an application is stopped only with --start: nothing was written")
        self._run_steps(steps)
        self._report_result(will_start)
        return ExitCode.DONE

    def _run_steps(self, steps: Sequence[Step]) -> None:
        self._plan_file.parent.mkdir(parents=True, exist_ok=True)
        replace_file(self._plan_file, json.dumps(asdict(self._plan)).encode(), 0o600)
        os.chdir("/")  # a directory that is renamed or mounted must not be in use
        try:
            self._run.run_steps(steps)
        except StepsFailed:
            if not self._run.changed:
                self._delete_plan()
            raise
        self._delete_plan()

    def _delete_plan(self) -> None:
        if not self._options.dry_run:
            self._call(self._node, "forget")

    def _report_result(self, has_started: bool) -> None:
        plan = self._plan
        name = self._svc
        for node, old_dirs in ((node, old_dirs) for node, old_dirs in self._renamed.items() if old_dirs):
            old = " ".join(f"{folder}{plan.suffix}" for folder in old_dirs)
            self._run.report(f"{node}: nothing uses the old files any more; delete them when you wish: {old}")
        if plan.directories and plan.directories[0] in self._renamed.get(self._node, ()):
            self._run.report(
                f"a shell that stood in {plan.directories[0]} is now among the old files: cd again"
            )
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

    def _all_steps(self, is_resumed: bool, file_nodes: Sequence[str] = ()) -> list[Step]:
        """Return the steps for a new service; an interrupted run has left its file on `file_nodes`."""
        request = self._request
        plan = self._plan
        if is_resumed:
            request.disk = plan.device
            request.discover()
            request.check_disk(may_format=True)
        else:
            request.prompt_for_missing()
            plan.text = request.render()
            (known_settings, plan.definition) = request.existing_settings
            plan.called = known_settings.get("project") or request.program or plan.called
            plan.device = request.disk
            plan.directories = [request.mount] if request.disk else []
            plan.suffix = time.strftime(f".before-{self._svc}-%Y%m%d-%H%M%S")
            self._validate_nodes(is_final_check=False)
        disk, disk_survey = self._survey_disk()
        if not is_resumed:
            request.extra_dirs = [path for path in disk_survey.contents if path != request.mount]
            request.resolve_local_data()
            plan.text = request.render()
            plan.directories = [*plan.directories, *request.extra_dirs]
        self._run.report(f"--- {self._svc}, on {' and '.join(self._clients)}\n{plan.text}")
        restarts = self._validate_nodes(is_final_check=True)
        former = request.node_facts[self._node]["former"]
        if former and not plan.device:
            self._run.report(f"warning: {plan.called} had its data on {former['disk']}, and gets no disk now")
        if plan.device and request.extra_dirs:
            disk_survey = self._survey_disk()[1]
        copy_steps = self._copy_steps(disk, disk_survey, restarts) if plan.device else []
        needs_stop = bool(copy_steps or plan.renamed.get(self._node) or (plan.device and not disk.is_mounted))
        for node in (node for node in restarts if node != self._node or needs_stop):
            plan.restarts.setdefault(node, restarts[node])
        mkfs_step = Step(f"make an ext4 on {plan.device}", self._format_disk, self._undo_format)
        rm_steps = [Step(f"take the file back on {n}", partial(self._call, n, "remove")) for n in file_nodes]
        return [
            *([mkfs_step] if request.is_disk_blank else []),
            *map(self._stop_step, reversed([node for node in self._clients if node in plan.restarts])),
            *reversed(rm_steps),
            *copy_steps,
            *map(self._write_step, self._clients),
            *self._renames(),
        ]

    def _call(self, node: str, step: str, **arguments: Any) -> dict[str, Any]:
        request = {"do": f"service {step}", "service": self._svc, "text": self._plan.text}
        return self._clients[node]({**request, "limit_s": COMMAND_LIMIT_S, **arguments})

    def _validate_nodes(self, is_final_check: bool) -> dict[str, list[list[str]]]:
        """Have each node judge the file; return the nodes that run the application, with what restarts it."""
        node_replies = {
            node: self._call(node, "judge", definition=self._plan.definition, starts=node == self._node)
            for node in self._clients
        }
        restart_cmds = {node: reply["restarts"] for node, reply in node_replies.items() if reply["runs"]}
        if restart_cmds and self._node not in (*restart_cmds, *self._plan.restarts):
            nodes = " and ".join(restart_cmds)
            raise SetupRefused(f"{self._plan.called} runs on {nodes}, with its data: type this command there")
        for node, reply in node_replies.items() if is_final_check else ():
            for line in reply["warnings"]:
                self._run.report(f"{node}: {line}")
        errors = [f"{node}: {line}" for node, reply in node_replies.items() for line in reply["errors"]]
        errors += [] if errors or not is_final_check else self._call(self._node, "probe")["errors"]
        if errors:
            raise SetupRefused("\n".join([*errors, "nothing was written"]))
        return restart_cmds

    def _survey_disk(self) -> tuple[DataDisk, DiskSurvey]:
        """Look into the disk, unless a node uses it: a second mount would damage its file system."""
        plan = self._plan
        mount_point = next(iter(plan.directories), "")
        mount_conflicts: list[str] = []
        for node in self._clients if plan.device else ():
            disk_use = self._call(node, "data", disk=self._request.disk, mount=mount_point)
            if node == self._node and os.path.realpath(mount_point) in disk_use["mounted"]:
                self._mounted = [mount_point, os.path.realpath(mount_point), *disk_use["further"]]
            mounts = [path for path in disk_use["mounted"] if node != self._node or path not in self._mounted]
            mount_conflicts += [f"{node} has {plan.device} mounted on {mnt}: umount {mnt}" for mnt in mounts]
            if disk_use["in_use_by"] and not disk_use["mounted"]:
                mount_conflicts.append(f"{node}: {plan.device} is in use: {disk_use['in_use_by']}")
        if mount_conflicts:
            raise SetupRefused("\n".join([*mount_conflicts, "nothing was written"]))
        is_mounted = bool(self._mounted)
        disk = DataDisk(self._root, self._node, self._svc, plan.device, mount_point, is_mounted, plan.suffix)
        if not plan.device or self._request.is_disk_blank:
            size_bytes = self._request.node_facts[self._node]["disk"].get("size_bytes", 0)
            empty_contents = dict.fromkeys(plan.directories, DirStats())
            return disk, DiskSurvey(empty_contents, dialogue.usable_bytes(size_bytes))
        return disk, disk.survey(plan.directories)

    def _copy_steps(self, disk: DataDisk, disk_survey: DiskSurvey, restarts: Container[str]) -> list[Step]:
        """Settle whose data the service gets; return the step that copies them, if any."""
        plan = self._plan
        by_node = {}
        for node in self._clients:
            reply = self._call(node, "contents", directories=plan.directories, disk=self._request.disk)
            by_node[node] = {d: DirStats(*reply["contents"][d]) for d in plan.directories}
        data = Holders(self._node, {**by_node, DISK: {d: disk_survey.contents[d] for d in plan.directories}})
        plan.source = self._options.data_from or plan.source
        if data.is_source_ambiguous and not plan.source:
            choice_heading = "The service can have the data of one place only:"
            self._run.report("\n".join([choice_heading, *data.summary(time.time())]))
            data_holders = list(dict.fromkeys((self._node, *data.holders())))
            if not self._run.is_interactive:
                option_hints = " or ".join(f"--data-from {holder}" for holder in data_holders)
                raise SetupRefused(f"say whose data are the right ones: {option_hints}; the others are kept")
            plan.source = dialogue.choose_source(data_holders, data.default_source)
        copied = data.dirs_to_copy(plan.source, plan.device)
        copied = {path: stats for path, stats in copied.items() if path not in self._mounted}
        former = self._request.node_facts[self._node]["former"]
        if former and not data.holders():
            cause = f"{plan.called} had its data on {former['disk']}, and {plan.device} is empty"
            raise SetupRefused(f"{cause}: name that disk; or, to begin without data, delete {former['path']}")
        # A running application may still create files, so its directories are renamed even if they are empty
        # now.
        for node, by_dir in by_node.items():
            old_dirs = [p for p in plan.directories if by_dir[p].files or (node in restarts and p in copied)]
            plan.renamed.update({node: old_dirs} if old_dirs else {})
        program = self._request.program
        mount = plan.directories[0]
        if mount in copied and program.startswith(f"{mount}/") and not os.path.exists(program):  # noqa: PTH110
            raise SetupRefused(
                f"{program} is nowhere: {plan.device} is empty, and {mount} does not have it either"
            )
        copy_stats = total_content(copied.values())
        if copy_stats.needs_bytes > disk_survey.free_bytes:
            needed = size_text(copy_stats.needs_bytes)
            free_size = size_text(max(0, disk_survey.free_bytes))
            raise SetupRefused(
                f"the data need {needed}, and {plan.device} takes {free_size}: choose a larger disk"
            )
        step_text = f"copy {', '.join(copied)} to {plan.device} ({content_text(copy_stats)})"
        run_copy = partial(disk.copy, list(copied), copy_stats.needs_bytes, self._run.report)
        return [Step(step_text, run_copy, partial(disk.discard, list(copied)))] if copied else []

    def _format_disk(self) -> None:
        """Make the file system. Equal names may be different disks: all nodes must see the new one."""
        run_ok("mkfs.ext4", "-q", "-L", self._svc[:16], self._plan.device)
        self._request.discover()
        self._request.check_disk(may_format=True)

    def _undo_format(self) -> None:
        run_ok("blkdiscard", "--force", "--zeroout", "--length", "1M", self._plan.device)

    def _stop_step(self, node: str) -> Step:
        undo_stop = partial(self._call, node, "restart", commands=self._plan.restarts[node])
        return Step(f"stop {self._plan.called} on {node}", partial(self._call, node, "stop"), undo_stop)

    def _write_step(self, node: str) -> Step:
        definition = "" if node == self._node else self._plan.definition
        write_file = partial(self._call, node, "write", definition=definition)
        return Step(f"write the service's file on {node}", write_file, partial(self._call, node, "remove"))

    def _renames(self) -> list[Step]:
        suffix = self._plan.suffix

        def rename_old_dirs(node: str, folders: list[str]) -> None:
            self._renamed[node] = self._call(node, "set aside", directories=folders, suffix=suffix)["renamed"]
            if not self._renamed[node] and node in nodes_running(self._root, self._svc):
                self._run.report(f"  {self._svc} runs there: its old files stay below the mount points")

        return [
            Step(
                f"on {node}, rename {', '.join(folders)} to *{suffix}",
                partial(rename_old_dirs, node, folders),
                partial(self._call, node, "put back", directories=folders, suffix=suffix),
            )
            for node, folders in self._plan.renamed.items()
        ]

    def _start(self) -> None:
        start_request = {"request": "command", "verb": "on", "services": [self._svc], "reason": "hbmgr add"}
        self._run.report(str(query(self._root, start_request, COMMAND_LIMIT_S).get("text", "")))
        if not self._request.node_facts[self._node]["dialect"]:  # installed agents sync by themselves
            _sync_to_peers(self._svc)
        node_comparison = compare_nodes(self._root)
        for name, _node, text in (*node_comparison.get("errors", ()), *node_comparison["warnings"]):
            if name == self._svc:
                self._run.report(f"warning: {name}: {text}")


def _sync_to_peers(service: str) -> None:
    """Run `syncnodes` for the service now, without waiting for the timer."""
    argv = (sys.executable, "-m", "opensvc_hb.cli.svcmgr", "-s", service, "syncnodes", "--force")
    if Program(argv, truncates_output=True).run(NO_TIME_LIMIT).status:
        cmd = f"svcmgr -s {service} syncnodes --force"
        print_text(f"{service}: its files were not copied to the other nodes; to see why: {cmd}", sys.stderr)


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC")
    add_value(parser, "--unit", "UNIT", "a systemd unit")
    add_value(parser, "--container", "NAME", "a container that podman or docker has here")
    add_value(parser, "--image", "IMAGE", "for a new container of podman's")
    add_value(parser, "--compose", "FILE", "a compose file")
    add_value(parser, "--script", "FILE", "called with start, stop or status")
    add_value(parser, "--vm", "NAME", "a virtual machine of libvirt's")
    add_value(parser, "--disk", "DEVICE", "with its data; all nodes see it")
    add_value(parser, "--mount", "DIRECTORY", "where the disk is mounted")
    add_flag(parser, "--mkfs", "make an ext4 if the disk is blank")
    add_flag(parser, "--move-data", "move its volumes and other data there, too")
    add_value(parser, "--data-from", "NODE|disk", "whose data count if several have some")
    add_repeated(parser, "--ip", "ADDRESS", "that moves with it")
    add_repeated(parser, "--kw", "SECTION.KEYWORD=TEXT", "what else it says")
    add_repeated(parser, "--check", "COMMAND", "exits with 0 on a fit node")
    add_value(parser, "--failback", "SECONDS", "after which it returns to its first node")
    add_value(
        parser, "--after", "SVC[,SVC...]", "start it after these", action="extend", type=as_list, default=[]
    )
    add_flag(parser, "--start", "start it, too")
    add_flag(parser, "--dry-run", "show the file and the steps; write nothing")


COMMANDS = {"add": Command(add, _add_options, needs_cluster=True, has_json_errors=True)}
