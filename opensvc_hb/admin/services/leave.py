"""`hbmgr remove SVC --compose FILE`: a stack leaves its service, and the other stacks keep running.

The directories that only this stack uses are copied back to this node. Their copies on the disk are renamed,
never deleted. So the stack can run here without the cluster, and can join again.
"""

import os
from collections.abc import Sequence
from pathlib import Path

from opensvc_hb.admin.change import ServiceChange, new_suffix
from opensvc_hb.admin.data.directories import trusted_path
from opensvc_hb.admin.data.disk import DataDisk
from opensvc_hb.admin.data.existing import ExistingService
from opensvc_hb.admin.data.judging import judge_new_text
from opensvc_hb.admin.data.run import data_lock, run_change
from opensvc_hb.admin.data.steps import Survey, change_steps
from opensvc_hb.admin.data.stored import continued_change, interrupted_changes
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.kinds.compose import RESTART_LINE
from opensvc_hb.admin.plan import Plan, approve, mark_finished
from opensvc_hb.admin.services.stack_choice import compose_options
from opensvc_hb.admin.services.stack_sections import without_sections
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.service.disk_layout import bind_source
from opensvc_hb.agent.service.model import ServiceResource
from opensvc_hb.linux.containers import declared
from opensvc_hb.linux.containers.stack import KeptStacks
from opensvc_hb.linux.containers.stack_ties import Footprint, read_footprints
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.tracking.busy import shell_in
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.ownership import Holding, HoldingKind


def remove_stacks(session: Session, service: str, words: Sequence[str]) -> None:
    # A word without a slash that is no file is the name of a project.
    wanted = [
        os.path.abspath(word) if "/" in word or Path(word).is_file() else word  # noqa: PTH100 - keep links
        for word in words
    ]
    with data_lock(session.root):
        existing = ExistingService(session, service)
        change = continued_change(
            existing.session,
            "remove",
            service,
            lambda earlier: set(wanted) <= {*earlier.files, *earlier.projects},
        )
        change = change or _decide(existing, wanted)
        if change is None:
            _forget_outdated_plan(existing)
        else:
            _carry_out(existing, change)


def _forget_outdated_plan(existing: ExistingService) -> None:
    """If the file was edited after an interrupted leave, no command can continue that."""
    session = existing.session
    for plan, change in interrupted_changes(session.root, existing.name):
        if plan.verb == "remove" and not change.applies_to(existing.own_text):
            mark_finished(session, "remove", existing.name)


def _carry_out(existing: ExistingService, change: ServiceChange) -> None:
    session = existing.session
    existing.require_started_here()
    mount_point = shell_in(Holding(HoldingKind.MOUNT_POINT, folder) for folder in change.directories)
    if mount_point:
        raise Refused(f"your shell stands in {mount_point}, which is to be unmounted: cd / first")
    for folder in change.directories:
        trusted_path(folder)
    disk = existing.data_disk(change.suffix) if change.directories else None
    judge_new_text(session, change, existing.texts)
    steps = change_steps(change, Survey(existing.texts, disk))
    if approve(session, steps):
        command = ["remove", existing.name, *compose_options(change.files)]
        run_change(session, Plan(command, [existing.name], steps, change), disk)
        _report_result(session, change, disk)


def _decide(existing: ExistingService, wanted: Sequence[str]) -> ServiceChange | None:
    """Return None if the service has none of the stacks."""
    name = existing.name
    leaving = [stack for stack in existing.stacks if any(_is_named(stack, word) for word in wanted)]
    for word in wanted:
        if not any(_is_named(stack, word) for stack in leaving):
            names = ", ".join(stack.resource.label for stack in existing.stacks) or "none"
            existing.session.report(f"{name} has no stack {word} (has {names}): nothing to do")
    if not leaving:
        return None
    if len(leaving) == len(existing.service.of_group("app", "container")):
        raise Refused(f"nothing would be left of {name}: run hbmgr remove {name}")
    existing.require_started_here()
    binds = _own_binds(existing, leaving)
    projects = tuple(stack.resource.label for stack in leaving)
    return ServiceChange(
        name,
        existing.own_text,
        without_sections(existing.own_text, [member.rid for member in (*leaving, *binds)]),
        called=", ".join(projects),
        files=tuple(str(stack.resource.options["file"]) for stack in leaving),
        projects=projects,
        directories=tuple(str(bind.resource.options["mnt"]) for bind in binds),
        suffix=new_suffix(name),
    )


def _own_binds(existing: ExistingService, leaving: Sequence[ServiceResource]) -> list[ServiceResource]:
    """Return the disk's further directories that only these stacks use; warn of those that they share."""
    service = existing.service
    disk = existing.data_disk("")
    kept = KeptStacks(str(existing.session.root.var)).all()
    footprints = read_footprints(declared.SYSTEM_SOCKET, kept)
    own_paths: set[str] = set()
    other_paths: set[str] = set()
    for stack in existing.stacks:
        footprint = footprints.get(stack.resource.label, Footprint(stack.resource.label))
        folder = os.path.dirname(stack.resource.options["file"])  # noqa: PTH120 - text
        paths = map(os.path.realpath, (folder, *footprint.paths))
        (own_paths if stack in leaving else other_paths).update(paths)
    # Nobody declares which directories a unit or a single container uses, so all of them stay.
    has_only_stacks = len(existing.stacks) == len(service.of_group("app", "container"))
    binds = []
    for member in service.of_group("fs"):
        folder = str(member.resource.options.get("mnt"))
        real_folder = os.path.realpath(folder)
        if not any(is_below(path, [real_folder]) for path in own_paths):
            continue
        source = member.resource.options.get("dev")
        is_bind = disk is not None and source == bind_source(disk.mount, folder)
        if is_bind and has_only_stacks and not any(is_below(path, [real_folder]) for path in other_paths):
            binds.append(member)
        else:
            existing.session.report(f"warning: {folder} stays with {existing.name}, and moves with it")
    return binds


def _report_result(session: Session, change: ServiceChange, disk: DataDisk | None) -> None:
    report = session.report
    report(f"{change.service} no longer has {change.called}, which is stopped")
    if disk is not None:
        copies = {folder: disk.aside_path(folder) for folder in change.directories}
        uncopied = [folder for folder, copy in copies.items() if names_in(copy) and not names_in(folder)]
        if uncopied:
            report("Its data are only on the disk. Before you start it, make room and copy them:")
            report("\n".join(f"    cp --archive {copies[folder]}/. {folder}" for folder in uncopied))
        else:
            report(f"Delete the disk's old files when you wish: {' '.join(copies.values())}")
    report(f"To run it on {session.node} with its restart policies:")
    report(RESTART_LINE)


def _is_named(stack: ServiceResource, word: str) -> bool:
    is_its_file = os.path.realpath(word) == os.path.realpath(stack.resource.options["file"])
    return is_its_file or word == stack.resource.label
