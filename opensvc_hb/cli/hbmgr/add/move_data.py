"""`hbmgr move-data SVC DIRECTORY...`: further directories go to the disk of a service that exists.

No node can start the service from before the copy until every node has the new file (`mount`). This node's
file is changed first, and only after the copy. So that file tells a repeated command what is left to do.
A disk that is mounted on an application's directory gets a directory of its own on the way (`rearrangement`).
"""

from __future__ import annotations

import argparse
import os
import shlex
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Mapping, Optional, Sequence

from opensvc_hb.agent.monitoring.disk_layout import META_DIR, bind_source
from opensvc_hb.agent.service.local_data import move_command
from opensvc_hb.cli.before_stop import check_stop
from opensvc_hb.cli.hbmgr.add import dialogue
from opensvc_hb.cli.hbmgr.add.data import DISK, Holders
from opensvc_hb.cli.hbmgr.add.data_disk import DataDisk
from opensvc_hb.cli.hbmgr.add.mount import Maintenance, run_maintenance
from opensvc_hb.cli.hbmgr.add.node_calls import order, query_node
from opensvc_hb.cli.hbmgr.add.rearrangement import (
    Rearrangement,
    interrupted_rearrangement,
    possible_rearrangement,
)
from opensvc_hb.cli.hbmgr.add.transfer import Transfer, new_suffix
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_single, add_value
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.directories import (
    LAYOUT_NOTE,
    DirStats,
    measure,
    state_file,
    trusted_path,
)
from opensvc_hb.cli.hbmgr.provisioning.node_steps import SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.service_messages import Judgement, Request
from opensvc_hb.cli.hbmgr.provisioning.service_plan import parse_mounts, with_directories
from opensvc_hb.cli.hbmgr.provisioning.service_steps import query_service
from opensvc_hb.errors import ExitCode, WrongInvocation
from opensvc_hb.linux.tracking.data_paths import contains, is_below
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import runs_on

REASON = "hbmgr move-data"  # by this reason of the target, a repeated command knows that the service ran


class MoveData:
    """One run of the command."""

    def __init__(
        self,
        options: argparse.Namespace,
        maintenance: Maintenance,
        procedure: Procedure,
        rearrangement: Optional[Rearrangement] = None,
    ) -> None:
        self._options = options
        self._maintenance = maintenance
        self._procedure = procedure
        self._name = maintenance.name
        self._node = maintenance.node
        self._clients = maintenance.clients
        self._transfer = Transfer(procedure, self._clients)
        self._source: str = options.data_from or ""
        if self._source not in ("", DISK, *self._clients):
            raise WrongInvocation(f"move-data --data-from: write {', '.join(self._clients)} or {DISK}")
        self._disk = self._data_disk()
        self._rearrangement = interrupted_rearrangement(maintenance.root, self._name) or rearrangement
        self._directories = self._wanted_directories()
        if self._rearrangement is None:
            self._rearrangement = self._new_rearrangement()
        self._uncopied = [path for path in self._directories if path not in maintenance.mount_points]
        self._begun_copies: list[Step] = []

    def _data_disk(self) -> DataDisk:
        disk = self._maintenance.data_disk(new_suffix(self._name))
        if disk is not None:
            return disk
        remedy = f"hbmgr remove {self._name}, and then hbmgr add with --disk"
        raise SetupRefused(f"{self._name} has no file system on a disk: {remedy}")

    def _wanted_directories(self) -> list[str]:
        """Return the directories that the command names, except those inside a file system of the service."""
        if self._rearrangement is not None:
            return self._continued_directories(self._rearrangement)
        names = [name for name in self._options.directories if not _is_same(name, self._disk.mount)]
        if names != self._options.directories and not self._disk.bound:
            self._procedure.report(f"{self._disk.mount} moves with {self._name} already")
        try:
            paths = parse_mounts([str(trusted_path(path)) for path in parse_mounts(names)])
        except ValueError as error:
            raise WrongInvocation(f"move-data: {error}") from None
        mount_points = [os.path.realpath(path) for path in self._maintenance.mount_points]
        sources = [member.resource.options.get("dev") for member in self._maintenance.service.enabled]
        wanted = []
        for path in paths:
            if bind_source(self._disk.mount, path) in sources:  # an interrupted command may have come so far
                wanted.append(path)
            elif is_below(path, mount_points):
                self._procedure.report(f"{path} moves with {self._name} already")
            elif contains(path, mount_points):
                raise SetupRefused(
                    f"{path} contains a file system of {self._name}: name the directories beside it"
                )
            elif not Path(path).is_dir():
                raise SetupRefused(f"{path} is no directory on {self._node}: correct the name, or create it")
            else:
                wanted.append(path)
        return wanted

    def _continued_directories(self, plan: Rearrangement) -> list[str]:
        for name in self._options.directories:
            if not any(_is_same(name, folder) for folder in (plan.folder, *plan.directories)):
                command = shlex.join(["hbmgr", "move-data", self._name, plan.folder, *plan.directories])
                raise SetupRefused(f"an earlier command was interrupted: first run {command}")
        return list(plan.directories)

    def _new_rearrangement(self) -> Optional[Rearrangement]:
        """Return the plan for a disk that gets a further directory, or whose mount point is named."""
        disk = self._disk
        has_new_directory = any(path not in disk.bound for path in self._directories)
        is_named = any(_is_same(name, disk.mount) for name in self._options.directories)
        is_repair = is_named and bool(disk.bound) and not self._directories
        if not (has_new_directory or is_repair):
            return None
        return possible_rearrangement(self._maintenance, disk, self._directories, self._procedure, is_repair)

    def execute(self) -> ExitCode:
        """Check all nodes, show the steps that are missing, and carry them out."""
        maintenance = self._maintenance
        maintenance.require_free()
        status = query_service(maintenance.root, self._name)
        target = status.get("wish") or {}
        if target.get("word") == "held":
            raise SetupRefused(
                f"{self._name} is held: first run hbmgr on {self._name}, or hbmgr off {self._name}"
            )
        was_interrupted = target.get("word") == "off" and target.get("why") == REASON
        texts = maintenance.file_texts()
        write_steps = self._write_steps(texts)
        is_unfinished = was_interrupted or self._rearrangement is not None
        if not write_steps and not is_unfinished and not (maintenance.holder and self._directories):
            self._procedure.report(f"these data are on the disk of {self._name}: nothing to do")
            return ExitCode.DONE
        self._require_source_here(runs_on(status))
        is_running = self._require_here_or_off(runs_on(status))
        steps = self._steps(texts[self._node], write_steps, is_running)
        if is_running or was_interrupted:
            steps.append(Step(f"start {self._name}", partial(self._set_target, "on"), is_final=True))
        self._procedure.show_plan(steps)
        if self._options.dry_run or (self._procedure.is_interactive and not dialogue.confirm("Do this?")):
            self._procedure.report("nothing was written")
            return ExitCode.DONE
        check_stop(maintenance.root, [self._name])
        self._procedure.run_steps(steps)
        self._transfer.report_old_files(self._disk.suffix)
        return ExitCode.DONE

    def _require_source_here(self, running_nodes: Sequence[str]) -> None:
        """Refuse with the whole command line if the data that count cannot be copied here and now."""
        source = self._source
        if source in ("", DISK) or not self._uncopied:
            return
        needs_off = bool(running_nodes) and source not in running_nodes
        command = move_command(self._name, self._directories, source, needs_off)
        if source != self._node:
            raise SetupRefused(f"the data of {source} can only be copied there. Run on {source}: {command}")
        if needs_off:
            raise SetupRefused(f"{self._name} runs on {running_nodes[0]}. Run here: {command}")

    def _require_here_or_off(self, running_nodes: Sequence[str]) -> bool:
        """Tell whether the service runs on this node."""
        if self._maintenance.holder or not running_nodes:
            self._maintenance.require_off()
            return False
        if self._node not in running_nodes:
            remedy = f"run this command there; if the data are here, first run hbmgr off {self._name}"
            raise SetupRefused(f"{self._name} runs on {running_nodes[0]}: {remedy}")
        return True

    def _write_steps(self, texts: Mapping[str, str]) -> list[Step]:
        """Return the steps that change each node's file, after that node has judged the new text."""
        new_text = self._new_text(texts[self._node])
        steps = []
        for node, client in self._clients.items():
            if self._new_text(texts[node]) != new_text:
                remedy = f"where it is right, run svcmgr -s {self._name} syncnodes --force"
                raise SetupRefused(f"the file of {self._name} differs on {node}: {remedy}")
            if texts[node] == new_text:
                continue
            request = Request(self._name, text=new_text, former_text=texts[node])
            for error in query_node(client, "judge change", request, Judgement).errors:
                raise SetupRefused(f"{node}: {error}\nnothing was written")
            write = partial(order, client, "replace", request)
            steps.append(Step(f"write the service's file on {node}", write, is_final=True))
        return steps

    def _new_text(self, text: str) -> str:
        if self._rearrangement is not None:
            return self._rearrangement.new_text(text)
        return with_directories(text, self._disk.mount, self._directories)

    def _steps(self, text: str, write_steps: Sequence[Step], is_running: bool) -> list[Step]:
        maintenance = self._maintenance
        request = Request(self._name, text=text, disk=self._disk.device, directories=tuple(self._directories))
        contents = self._transfer.contents(request, "add a section [app#N] with  unit = {}")
        steps = []
        if is_running:
            stop = partial(self._set_target, "off")
            steps.append(Step(f"stop {self._name}", stop, partial(self._set_target, "on")))
        steps.append(maintenance.claim_step())
        plan = self._rearrangement
        has_old_layout = plan is not None and plan.mount != self._disk.mount
        if self._uncopied or has_old_layout:
            steps.append(maintenance.mount_step())
        if has_old_layout:
            if is_running:
                self._disk.check_gathering()
            steps.append(Step(f"check {self._disk.mount}/{META_DIR}", self._disk.check_gathering))
        if self._uncopied:
            if is_running:  # the disk is mounted, so all can be settled before the stop
                self._copy_steps(contents)
            copy_text = f"copy {', '.join(self._uncopied)} to {self._disk.device}"
            steps.append(Step(copy_text, partial(self._copy, contents), self._discard))
        # The application may still create files here, so a directory that is empty now is renamed, too.
        folders = dict.fromkeys(self._clients, self._directories) if self._directories else {}
        renames = self._transfer.rename_steps(self._name, folders, self._disk.suffix)
        unmount = maintenance.unmount_step()._replace(is_final=True)
        release = maintenance.release_step()
        release = release._replace(do=partial(self._finish, release))
        if plan is None:
            return [*steps, unmount, *write_steps, *renames, release]
        unmount = unmount._replace(do=partial(self._begin_rearrangement, plan, unmount))
        text = f"mount the disk on {plan.mount} from now on, and {plan.folder} from there"
        gather = Step(text, partial(self._gather, plan), is_final=True)
        return [*steps, unmount, *write_steps, gather, *renames, release]

    def _begin_rearrangement(self, plan: Rearrangement, unmount: Step) -> None:
        plan.save(self._maintenance.root, self._name)
        unmount.do()

    def _gather(self, plan: Rearrangement) -> None:
        client = self._clients[self._node]
        request = Request(self._name, node=self._node)
        disk = replace(self._disk, mount=plan.mount, bound=(*plan.bound.values(), *plan.directories))
        order(client, "mount", replace(request, mounts=(plan.mount,)))
        disk.require_mounted()
        disk.gather(plan.folder)
        order(client, "unmount", request)

    def _copy_steps(self, contents: Mapping[str, Mapping[str, DirStats]]) -> list[Step]:
        """Settle whose data count; the disk must be mounted."""
        self._disk.require_mounted()
        survey = self._disk.survey(self._uncopied)
        by_holder = {}
        for holder, by_directory in {**contents, DISK: survey.contents}.items():
            by_holder[holder] = {path: by_directory[path] for path in self._uncopied}
        data = Holders(self._node, by_holder)
        self._source = self._transfer.settle_source(data, self._source)
        self._refuse_empty_source(data)
        copied = data.dirs_to_copy(self._source, self._disk.device)
        return self._transfer.copy_steps(self._disk, copied, survey.free_bytes)

    def _refuse_empty_source(self, data: Holders) -> None:
        """After a move, the application has an empty directory here, and its data are on the former node."""
        for directory in self._uncopied:
            holders = data.holders(directory)
            if holders and not {self._node, DISK}.intersection(holders):
                command = move_command(self._name, [directory], holders[0], needs_off=True)
                raise SetupRefused(
                    f"{directory} is empty on {self._node}, and has files on {holders[0]}. To use those, "
                    f"run  {command}  there. To begin without them, first rename that directory there"
                )

    def _copy(self, contents: Mapping[str, Mapping[str, DirStats]]) -> None:
        stopped = {path: measure(path) for path in self._uncopied}  # the stop may have written there
        for step in self._copy_steps({**contents, self._node: stopped}):
            self._begun_copies.append(step)
            step.do()

    def _discard(self) -> None:
        for step in self._begun_copies:
            assert step.undo is not None, "a copy can be undone"
            step.undo()

    def _finish(self, release: Step) -> None:
        """Forget the copy before any node may use it: a copy that is noted may be deleted."""
        for kind in ("copy", LAYOUT_NOTE):
            state_file(self._maintenance.root, self._name, kind).unlink(missing_ok=True)
        release.do()

    def _set_target(self, verb: str) -> None:
        request = {"request": "command", "verb": verb, "services": [self._name], "reason": REASON}
        self._procedure.report(str(query(self._maintenance.root, request, COMMAND_LIMIT_S).get("text", "")))


def _is_same(name: str, folder: str) -> bool:
    return os.path.realpath(name) == os.path.realpath(folder)


def move_data(options: argparse.Namespace, root: Root) -> ExitCode:
    def move(maintenance: Maintenance, procedure: Procedure) -> ExitCode:
        return MoveData(options, maintenance, procedure).execute()

    return run_maintenance(move, options, root)


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC")
    add_value(parser, "directories", "DIRECTORY", nargs="+")
    add_single(parser, "--data-from", "NODE|disk", "whose data count if several have some")
    add_flag(parser, "--dry-run", "show the steps; write nothing")


COMMANDS = {"move-data": Command(move_data, _add_options, needs_cluster=True, has_json_errors=True)}
