"""`hbmgr move-data SVC DIRECTORY...`: further directories go to the disk of a service that exists.

This node's file is changed first, and only after the copy. So that file tells a repeated command what is left
to do. A disk that is mounted on an application's directory gets a directory of its own on the way.
"""

import os
import shlex
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from opensvc_hb.admin.change import Rearrangement, ServiceChange, new_suffix
from opensvc_hb.admin.daemon import query_service
from opensvc_hb.admin.data.directories import trusted_path
from opensvc_hb.admin.data.disk import DataDisk
from opensvc_hb.admin.data.existing import ExistingService
from opensvc_hb.admin.data.holders import DISK
from opensvc_hb.admin.data.judging import judge_data, judge_new_text, measure_on_nodes
from opensvc_hb.admin.data.paths import parse_mounts
from opensvc_hb.admin.data.run import data_lock, report_old_files, run_change
from opensvc_hb.admin.data.steps import MOVE_REASON, Survey, change_steps
from opensvc_hb.admin.data.stored import continued_change, is_under_way
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.plan import Plan, approve, mark_finished
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.service.disk_layout import bind_source
from opensvc_hb.agent.service.local_data import move_command
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.linux.tracking.data_paths import contains, is_below
from opensvc_hb.node.status_types import runs_on


def move_data(session: Session, service: str, names: Sequence[str], source: str | None) -> None:
    with data_lock(session.root):
        existing = ExistingService(session, service)
        session = existing.session
        if source not in (None, DISK, *session.nodes.names):
            raise WrongInvocation(f"move-data --data-from: write {', '.join(session.nodes.names)} or {DISK}")
        disk = _data_disk(existing)
        earlier = continued_change(session, "move-data", service, partial(_names_only, names))
        if earlier is not None and is_under_way(earlier, existing.own_text):
            directories: Sequence[str] = earlier.directories
            layout = earlier.layout
        else:
            directories = _wanted_directories(existing, disk, names)
            layout = _new_layout(existing, disk, names, directories)
        move = MoveData(existing, directories, source or (earlier.source if earlier else None), layout)
        move.execute(["move-data", service, *(directories or [layout.folder if layout else disk.mount])])


def _data_disk(existing: ExistingService) -> DataDisk:
    disk = existing.data_disk(new_suffix(existing.name))
    if disk is None:
        remedy = f"hbmgr remove {existing.name}, and then hbmgr add with --disk"
        raise Refused(f"{existing.name} has no file system on a disk: {remedy}")
    return disk


def _names_only(names: Sequence[str], change: ServiceChange) -> bool:
    """Tell whether a command names no directory beyond those of a change."""
    folders = [*change.directories, change.layout.folder if change.layout else change.mount]
    return all(any(_is_same(name, folder) for folder in folders) for name in names)


def _wanted_directories(existing: ExistingService, disk: DataDisk, names: Sequence[str]) -> list[str]:
    """Return the directories that the command names, except those inside a file system of the service."""
    session = existing.session
    others = [name for name in names if not _is_same(name, disk.mount)]
    if len(others) < len(names) and not disk.bound:
        session.report(f"{disk.mount} moves with {existing.name} already")
    try:
        paths = parse_mounts([str(trusted_path(path)) for path in parse_mounts(others)])
    except ValueError as error:
        raise WrongInvocation(f"move-data: {error}") from None
    mount_points = [os.path.realpath(path) for path in existing.mount_points]
    sources = [member.resource.options.get("dev") for member in existing.service.enabled]
    wanted = []
    for path in paths:
        if bind_source(disk.mount, path) in sources:  # an interrupted command has come so far
            wanted.append(path)
        elif is_below(path, mount_points):
            session.report(f"{path} moves with {existing.name} already")
        elif contains(path, mount_points):
            raise Refused(
                f"{path} contains a file system of {existing.name}: name the directories next to it"
            )
        elif not Path(path).is_dir():
            remedy = "correct the name, create it, or run this command on the node that has it"
            raise Refused(f"{path} is no directory on {session.node}: {remedy}")
        else:
            wanted.append(path)
    return wanted


def _new_layout(
    existing: ExistingService, disk: DataDisk, names: Sequence[str], directories: Sequence[str]
) -> Rearrangement | None:
    """Return the layout for a disk that gets a further directory, or whose mount point is named."""
    has_new_directory = any(path not in disk.bound for path in directories)
    is_named = any(_is_same(name, disk.mount) for name in names)
    is_repair = is_named and bool(disk.bound) and not directories
    return existing.new_layout(disk, directories, is_repair) if has_new_directory or is_repair else None


def _is_same(name: str, folder: str) -> bool:
    return os.path.realpath(name) == os.path.realpath(folder)


class MoveData:
    """One move of directories, or of a disk's mount point."""

    def __init__(
        self,
        existing: ExistingService,
        directories: Sequence[str],
        source: str | None,
        layout: Rearrangement | None,
    ) -> None:
        self._existing = existing
        self._session = existing.session
        self._name = existing.name
        self._disk = _data_disk(existing)
        self._unbound = [path for path in directories if path not in existing.mount_points]
        change = ServiceChange(
            existing.name,
            existing.own_text,
            device=self._disk.device,
            mount=self._disk.mount,
            directories=tuple(directories),
            suffix=self._disk.suffix,
            source=source,
            layout=layout,
        )
        self._change = replace(change, text=change.with_moved_directories(existing.own_text))

    def execute(self, command: Sequence[str], decisions: ServiceChange | None = None) -> bool:
        """Show and do the steps that are missing; return False if they were only shown.

        A command of which this move is only a part gives its own `decisions` for the stored plan.
        """
        session = self._session
        survey = self._survey()
        if survey is None:
            if decisions is None:
                mark_finished(session, command[0], self._name)
                session.report(f"these data are on the disk of {self._name}: nothing to do")
            return True
        change = self._judge_mounted_disk(survey) if survey.is_running else self._change
        steps = change_steps(change, survey)
        late_directories = self._late_directories(survey)
        for folder in late_directories:
            session.report(f"warning: {folder} was changed after its copy, and the disk lacks those changes")
        if not approve(session, steps):
            return False
        session.operator.require_shell_outside(session.root, self._name)
        results = run_change(session, Plan(command, [self._name], steps, decisions or change))
        report_old_files(session, change, survey, results)
        for folder in late_directories:
            old_folder = f"{os.path.realpath(folder)}{change.suffix}"
            line = shlex.join(["cp", "--archive", "--update", f"{old_folder}/.", f"{folder}/"])
            session.report(f"To add the newer files of {folder}, run here while it is mounted: {line}")
        return True

    def _late_directories(self, survey: Survey) -> list[str]:
        """Once the service's file names a copy, it is not made again: a node may have used it."""
        contents = survey.contents[self._session.node]
        changed = self._disk.written_since_copy(contents)
        return [folder for folder in changed if folder not in self._unbound]

    def _survey(self) -> Survey | None:
        """Return None if nothing is left to do."""
        existing = self._existing
        change = self._change
        name = self._name
        existing.require_free()
        status = query_service(self._session.root, name)
        target = status.get("wish") or {}
        if target.get("word") == "held":
            raise Refused(f"{name} is held: first run hbmgr on {name}, or hbmgr off {name}")
        was_stopped = target.get("word") == "off" and target.get("why") == MOVE_REASON
        judge_new_text(self._session, change, existing.texts)
        is_written = all(text == change.text for text in existing.texts.values())
        may_lack_renames = bool(existing.holder and change.directories)
        may_lack_gathering = change.layout is not None and (bool(existing.holder) or not runs_on(status))
        if is_written and not (was_stopped or may_lack_renames or may_lack_gathering):
            return None
        self._require_source_here(runs_on(status))
        is_running = self._require_here_or_off(runs_on(status))
        return Survey(
            existing.texts,
            self._disk,
            contents=measure_on_nodes(self._session, change),
            unbound=self._unbound,
            holder=existing.holder,
            is_running=is_running,
            was_stopped=was_stopped,
        )

    def _judge_mounted_disk(self, survey: Survey) -> ServiceChange:
        """While the service runs, its disk can be seen. So all that can refuse does so before the stop."""
        change = self._change
        if change.layout is not None and change.layout.mount != self._disk.mount:
            self._disk.check_gathering()
        if not self._unbound:
            return change
        self._disk.require_mounted()
        choice = judge_data(
            self._session, change, survey.contents, self._disk.survey(self._unbound), self._unbound
        )
        return replace(change, source=choice.source)

    def _require_source_here(self, running_nodes: Sequence[str]) -> None:
        """Refuse with the whole command line if the data that count cannot be copied here and now."""
        source = self._change.source
        if source is None or source == DISK or not self._unbound:
            return
        needs_off = bool(running_nodes) and source not in running_nodes
        command = move_command(self._name, self._change.directories, source, needs_off)
        if source != self._session.node:
            raise Refused(f"the data of {source} can only be copied there. Run on {source}: {command}")
        if needs_off:
            raise Refused(f"{self._name} runs on {running_nodes[0]}. Run here: {command}")

    def _require_here_or_off(self, running_nodes: Sequence[str]) -> bool:
        """Tell whether the service runs on this node."""
        if self._existing.holder or not running_nodes:
            self._existing.require_off()
            return False
        if self._session.node not in running_nodes:
            remedy = f"run this command there; if the data are here, first run hbmgr off {self._name}"
            raise Refused(f"{self._name} runs on {running_nodes[0]}: {remedy}")
        return True
