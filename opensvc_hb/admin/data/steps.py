"""Plans the steps from a service's old file to its new one. Pure.

Data always move in one order: stop, copy, rename. Until a directory is renamed, it has the application's
data, and its copy is made again. The difference of the files decides what is stopped, and what keeps every
node from starting on a part of the copy:

    a new service        its application; no node has the file until the copy is complete
    more applications    only those; the file names them only after the renames
    more directories     the whole service, which is frozen until every node has the new file
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple, assert_never

from opensvc_hb.admin.change import Difference, ServiceChange
from opensvc_hb.admin.data.application import restart_application, stop_application
from opensvc_hb.admin.data.contents import rename_directories, restore_directories
from opensvc_hb.admin.data.disk import DataDisk
from opensvc_hb.admin.data.holders import content_text, total_content
from opensvc_hb.admin.data.judging import ContentsByNode, DataChoice
from opensvc_hb.admin.data.maintenance import MaintenanceSteps
from opensvc_hb.admin.data.parents import give_parents
from opensvc_hb.admin.data.service_file import (
    apply_service_file,
    remove_service_file,
    replace_service_file,
    write_service_file,
)
from opensvc_hb.admin.data.work import (
    copy_back,
    copy_directories,
    erase_file_system,
    gather_files,
    judge_and_copy,
    keep_copies,
    make_file_system,
    set_directories_aside,
)
from opensvc_hb.admin.host.programs import run_commands
from opensvc_hb.admin.kinds.base import WantedDisk
from opensvc_hb.admin.kinds.copies import begin_copies
from opensvc_hb.admin.kinds.table import of_application_kinds, of_disk_kinds
from opensvc_hb.admin.plan import GiveOrder, Impact, InOrder, On, Step, as_final, as_work
from opensvc_hb.agent.service.disk_layout import META_DIR

MOVE_REASON = "hbmgr move-data"  # by this reason of the target, a repeated command knows that the service ran
_LISTED_MAX = 5  # a step names so many directories; the service's file has them all


@dataclass(frozen=True)
class Survey:
    """What a command has found on the nodes."""

    texts: Mapping[str, str]  # each node's file, this node first; empty if it has none
    disk: DataDisk | None = None
    choice: DataChoice | None = None  # None if nothing is to be copied, or the disk cannot be seen yet
    is_copied: bool = False  # True if an earlier run has made the copy, and the service may have used it
    # For a new service:
    wanted_disk: WantedDisk | None = None
    running_nodes: Collection[str] = ()  # the nodes on which its application runs
    replaced: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # by copies, on each spare node
    # For more directories:
    contents: ContentsByNode = field(default_factory=dict)
    unbound: Sequence[str] = ()  # the directories that this node's file does not mount yet
    holder: str | None = None  # the node that has the disks for maintenance
    is_running: bool = False
    was_stopped: bool = False  # True if an earlier run has stopped the service

    @property
    def nodes(self) -> tuple[str, ...]:
        return tuple(self.texts)


class _Frame(NamedTuple):
    """The steps around the copy and the renames."""

    before_copy: Sequence[Step]
    before_renames: Sequence[Step]
    after_renames: Sequence[Step]


def change_steps(change: ServiceChange, survey: Survey) -> list[Step]:
    """Return the steps that are still missing."""
    match change.difference:
        case Difference.NEW_SERVICE:
            frame = _new_service_frame(change, survey)
        case Difference.MORE_APPLICATIONS:
            text = f"write the service's file on {survey.nodes[0]}, and start {change.called}"
            frame = _Frame(_stop_steps(change, survey), [], _apply_steps(change, survey, text))
        case Difference.MORE_DIRECTORIES:
            frame = _more_directories_frame(change, survey)
        case Difference.FEWER_APPLICATIONS:
            return _leaving_steps(change, survey)
        case other:
            assert_never(other)
    steps = [
        *frame.before_copy,
        *_copy_steps(change, survey),
        *frame.before_renames,
        *_rename_steps(change, survey),
        *frame.after_renames,
    ]
    # The undoing of a step would also revert what an earlier run has completed.
    is_committed = survey.is_copied or (change.is_new_service and any(survey.texts.values()))
    return as_final(steps) if is_committed else steps


def _listed_directories(folders: Sequence[str]) -> str:
    return ", ".join(folders) if len(folders) <= _LISTED_MAX else f"{len(folders)} directories"


def _stop_steps(change: ServiceChange, survey: Survey) -> list[Step]:
    """This node comes last, so that its application is away for the shortest time."""
    stop = stop_application(change.service, change.stopped_text)
    steps = []
    for node in reversed(survey.nodes):
        if node in change.restarts and not survey.is_copied:
            restart = restart_application(change.service, change.stopped_text, change.restarts[node])
            steps.append(
                Step(
                    f"stop {change.called} on {node}", On(node, stop), On(node, restart), impact=Impact.STOPS
                )
            )
    return steps


def _copy_steps(change: ServiceChange, survey: Survey) -> list[Step]:
    disk = survey.disk
    if disk is not None and survey.unbound:
        text = f"copy {', '.join(survey.unbound)} to {disk.device}"
        copy = as_work(judge_and_copy, change, disk, survey.contents, survey.unbound)
        return [Step(text, copy, lambda _session: disk.discard(survey.unbound))]
    if disk is None or survey.choice is None or not survey.choice.copied:
        return []
    copied = survey.choice.copied
    size = content_text(total_content(copied.values()))
    text = f"copy {_listed_directories(list(copied))} to {disk.device} ({size})"
    return [Step(text, as_work(copy_directories, disk, copied), lambda _session: disk.discard(list(copied)))]


def _rename_steps(change: ServiceChange, survey: Survey) -> list[Step]:
    # A running service may still create files anywhere, so a directory that is empty now is renamed, too.
    by_node = change.renamed if change.is_new_service else dict.fromkeys(survey.nodes, change.directories)
    return _renames(change, by_node)


def _renames(change: ServiceChange, by_node: Mapping[str, tuple[str, ...]]) -> list[Step]:
    steps = []
    for node, folders in by_node.items():
        if folders:
            text = f"on {node}, rename {_listed_directories(folders)} to *{change.suffix}"
            rename = as_work(
                set_directories_aside,
                node,
                rename_directories(change.service, folders, change.suffix, bool(change.synced)),
            )
            undo = On(node, restore_directories(change.service, folders, change.suffix))
            steps.append(Step(text, rename, undo, impact=Impact.ERASES))
    return steps


def _replace_steps(change: ServiceChange, survey: Survey, nodes: Sequence[str]) -> list[Step]:
    steps = []
    for node in nodes:
        text = survey.texts[node]
        if text != change.text:
            request = replace_service_file(change.service, text, change.text, change.stacks, _leaving(change))
            steps.append(Step(f"write the service's file on {node}", On(node, request), is_final=True))
    return steps


def _apply_steps(change: ServiceChange, survey: Survey, own_step_text: str) -> list[Step]:
    """This node changes its file first, together with the resources of the running service."""
    own_node, *other_nodes = survey.nodes
    request = apply_service_file(
        change.service, change.former_text, change.text, change.stacks, _leaving(change)
    )
    apply = InOrder([as_work(keep_copies, change.service), On(own_node, request)])
    return [Step(own_step_text, apply, is_final=True), *_replace_steps(change, survey, other_nodes)]


def _leaving(change: ServiceChange) -> tuple[str, ...]:
    return change.projects if change.difference is Difference.FEWER_APPLICATIONS else ()


def _new_service_frame(change: ServiceChange, survey: Survey) -> _Frame:
    if survey.is_copied:
        lacking = [node for node, text in survey.texts.items() if not text]
        return _Frame([], [_write_step(change, survey, node) for node in lacking], [])
    wanted = survey.wanted_disk
    before_copy: list[Step] = []
    after_copy: list[Step] = []
    if wanted is not None:
        is_mounted = survey.disk is not None and survey.disk.is_mounted
        before_copy += of_disk_kinds(lambda kind: kind.steps_before_copy(wanted))
        after_copy += of_disk_kinds(lambda kind: kind.steps_after_copy(wanted, is_mounted))
    if wanted is not None and not wanted.own.type and wanted.replica is None:
        text = f"make an ext4 on {wanted.name}"
        before_copy.append(
            Step(
                text,
                as_work(make_file_system, wanted),
                as_work(erase_file_system, wanted.name),
                impact=Impact.ERASES,
            )
        )
    before_copy += _stop_steps(change, survey)
    still_running = [node for node in survey.running_nodes if node not in change.restarts]
    before_copy += of_application_kinds(lambda kind: kind.steps(change, survey.nodes, still_running))
    before_copy += _renames(change, survey.replaced)
    if change.synced:
        make = run_commands(change.service, (("mkdir", "--parents", "--", *change.synced),))
        text = f"make {_listed_directories(change.synced)} on each node that lacks it"
        works = [On(node, make) for node in survey.nodes]
        works += [On(node, begin_copies(change.service, survey.nodes[0])) for node in survey.nodes]
        before_copy.append(
            Step(text, InOrder([as_work(give_parents, change.service, change.synced), *works]))
        )
    for node in reversed(survey.nodes):
        if survey.texts[node]:  # an interrupted run has written it
            before_copy.append(
                Step(f"take the file back on {node}", On(node, remove_service_file(change.service)))
            )
    return _Frame(
        before_copy, [*after_copy, *(_write_step(change, survey, node) for node in survey.nodes)], []
    )


def _write_step(change: ServiceChange, survey: Survey, node: str) -> Step:
    definition = "" if node == survey.nodes[0] else change.definition
    write = On(node, write_service_file(change.service, change.text, definition, change.stacks))
    return Step(f"write the service's file on {node}", write, On(node, remove_service_file(change.service)))


def _more_directories_frame(change: ServiceChange, survey: Survey) -> _Frame:
    name = change.service
    disk = survey.disk
    layout = change.layout
    assert disk is not None, "directories move only to a disk"
    maintenance = MaintenanceSteps(name, survey.nodes, survey.holder)
    start = GiveOrder("on", name, MOVE_REASON)
    has_old_layout = layout is not None and layout.mount != disk.mount

    before_copy = (
        [Step(f"stop {name}", GiveOrder("off", name, MOVE_REASON), start, impact=Impact.STOPS)]
        if survey.is_running
        else []
    )
    before_copy.append(maintenance.claim())
    if survey.unbound or has_old_layout:
        before_copy.append(maintenance.mount())
    if has_old_layout:
        before_copy.append(Step(f"check {disk.mount}/{META_DIR}", lambda _session: disk.check_gathering()))

    before_renames = [maintenance.unmount(), *_replace_steps(change, survey, survey.nodes)]
    if layout is not None:
        moved_disk = replace(disk, mount=layout.mount, bound=(*layout.bound.values(), *change.directories))
        text = f"mount the disk on {layout.mount} from now on, and {layout.folder} from there"
        before_renames.append(Step(text, as_work(gather_files, moved_disk, layout.folder), is_final=True))

    release = maintenance.release(ends_move=True)
    after_renames = [release._replace(do=InOrder([as_work(keep_copies, name), release.do]))]
    if survey.is_running or survey.was_stopped:
        after_renames.append(Step(f"start {name}", start, is_final=True))
    return _Frame(before_copy, before_renames, after_renames)


def _leaving_steps(change: ServiceChange, survey: Survey) -> list[Step]:
    """The data go the other way: first the file, and then the copy."""
    node = survey.nodes[0]
    steps = _apply_steps(change, survey, f"stop {change.called}, and write the service's file on {node}")
    if survey.disk is not None:
        text = f"copy {', '.join(change.directories)} from {survey.disk.device} back to {node}"
        steps.append(Step(text, as_work(copy_back, survey.disk, change.directories), is_final=True))
    return steps
