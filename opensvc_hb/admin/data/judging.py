"""Has the nodes judge the file of a change, and settles whose data count. Changes nothing.

`add`, a stack's joining and `move-data` all come here, so none of them accepts what another one refuses.
"""

import time
from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from opensvc_hb.admin.change import Bystanders, Difference, ServiceChange
from opensvc_hb.admin.data.application import judge_edited_file, judge_service
from opensvc_hb.admin.data.contents import measure_directories
from opensvc_hb.admin.data.directories import BLANK, DirStats
from opensvc_hb.admin.data.disk import DiskSurvey
from opensvc_hb.admin.data.holders import DISK, Holders, total_content
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.programs import Commands
from opensvc_hb.admin.kinds import replicated
from opensvc_hb.admin.kinds.copies import database_file, database_refusal, database_text, require_copy_tools
from opensvc_hb.admin.service_text import sections_of
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.config.edit_text import delete_sections
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.service.local_data import move_command
from opensvc_hb.linux.managers.unit_triggers import Trigger
from opensvc_hb.linux.storage.databases import Database
from opensvc_hb.parsing.printable import size_text

_UNLIMITED_BYTES = 1 << 62
ContentsByNode = Mapping[str, Mapping[str, DirStats]]


class Verdict(NamedTuple):
    """What all nodes say of the applications that come."""

    errors: Sequence[str]
    warnings: Sequence[str]
    restarts: Mapping[str, Commands]  # by node on which they run, the commands that revert a stop
    triggers: Mapping[str, tuple[Trigger, ...]]
    has_own_errors: bool
    bystanders: Mapping[str, Bystanders] = {}  # by node


class DataChoice(NamedTuple):
    """Whose data the service gets."""

    source: str | None  # None if there was nothing to choose
    copied: Mapping[str, DirStats]  # this node's directories that go to the disk
    holders: Holders


def judge_applications(session: Session, change: ServiceChange) -> Verdict:
    """Have each node judge the applications that come; refuse if they run only on another node."""
    judgements = {}
    for node in session.nodes.names:
        starts = node == session.node
        text = _without_new_binds(change) if starts and not change.is_new_service else change.stopped_text
        disk = change.device if change.is_new_service else ""
        pending = None if change.replica is None else replicated.SECTION
        request = judge_service(change.service, text, starts, change.definition, disk, pending)
        judgements[node] = session.nodes.send(node, request)
    restarts = {node: judgement.restarts for node, judgement in judgements.items() if judgement.runs}
    if restarts and session.node not in (*restarts, *change.restarts):
        remedy = "run this command there"
        if not change.is_new_service:
            remedy = (
                f"run hbmgr switch {change.service} --to {next(iter(restarts))}, and then this command there"
            )
        raise Refused(f"{change.called} runs on {' and '.join(restarts)}, with its data: {remedy}")
    return Verdict(
        errors=_once_each({node: judgement.errors for node, judgement in judgements.items()}),
        warnings=_once_each({node: judgement.warnings for node, judgement in judgements.items()}),
        restarts=restarts,
        triggers={node: judgement.triggers for node, judgement in judgements.items() if judgement.triggers},
        has_own_errors=bool(judgements[session.node].errors),
        bystanders={
            node: each.bystanders for node, each in judgements.items() if each.bystanders != Bystanders()
        },
    )


def _without_new_binds(change: ServiceChange) -> str:
    """This node has the disk mounted, and would miss the directories that are still to be copied."""
    former = sections_of(change.former_text, "fs")
    new_binds = [section for section in sections_of(change.text, "fs") if section not in former]
    return delete_sections(change.stopped_text, new_binds)


def _once_each(lines_by_node: Mapping[str, Sequence[str]]) -> list[str]:
    """Return each line once, after the nodes that have it."""
    nodes_by_line: dict[str, list[str]] = {}
    for node, lines in lines_by_node.items():
        for line in dict.fromkeys(lines):
            nodes_by_line.setdefault(line, []).append(node)
    return [f"{' and '.join(nodes)}: {line}" for line, nodes in nodes_by_line.items()]


def with_stops(change: ServiceChange, verdict: Verdict, node: str, stops_here: bool) -> ServiceChange:
    """Note what is to be stopped, and keep what an interrupted run has stopped already."""
    stopped = {name: commands for name, commands in verdict.restarts.items() if name != node or stops_here}
    bystanders = {name: found for name, found in verdict.bystanders.items() if name in stopped}
    return replace(
        change, restarts={**stopped, **change.restarts}, bystanders={**bystanders, **change.bystanders}
    )


def judge_new_text(session: Session, change: ServiceChange, texts: Mapping[str, str]) -> None:
    """Refuse unless each node would replace its file by the new one."""
    for node, text in texts.items():
        if not change.applies_to(text):
            remedy = f"where it is right, run svcmgr -s {change.service} syncnodes --force"
            raise Refused(f"the file of {change.service} differs on {node}: {remedy}")
        if text != change.text:
            for error in session.nodes.send(node, judge_edited_file(change.service, change.text)).errors:
                raise Refused(f"{node}: {error}\nnothing was written")


def measure_on_nodes(session: Session, change: ServiceChange) -> ContentsByNode:
    """Return each node's files; refuse if a unit uses them that is not stopped for the copy."""
    request = measure_directories(
        change.service,
        change.stopped_text,
        change.device,
        change.directories,
        allows_mounts=bool(change.synced),
    )
    replies = session.nodes.send_to_all(request)
    errors = []
    for node, reply in replies.items():
        for unit, usage in reply.users.items():
            remedy = f"{_how_to_include(change, unit)}, or: systemctl disable --now {unit}"
            errors.append(f"{node}: {unit} {usage}, and is no part of the service: {remedy}")
    if errors:
        raise Refused("\n".join([*errors, "nothing was written"]))
    contents = {node: dict(reply.contents) for node, reply in replies.items()}
    for node in replies.keys() - {session.node}:
        contents[node].update({path: BLANK for path in replies[node].blank if path in contents[node]})
    return contents


def _how_to_include(change: ServiceChange, unit: str) -> str:
    if not change.is_new_service:
        return f"add a section [app#N] with  unit = {unit}"
    return f"add --unit {unit}" if sections_of(change.text, "app") else f"add --kw app#1.unit={unit}"


def judge_data(
    session: Session,
    change: ServiceChange,
    contents: ContentsByNode,
    on_disk: DiskSurvey,
    directories: Sequence[str],
    mounted: Container[str] = (),  # the directories on which the operator has mounted the disk
) -> DataChoice:
    """Settle whose data count; refuse if they cannot be copied from here, or do not fit."""
    by_holder = {}
    for holder, by_directory in {**contents, DISK: on_disk.contents}.items():
        by_holder[holder] = {path: by_directory[path] for path in directories}
    holders = Holders(session.node, by_holder)
    source = change.source
    if source is None and holders.is_source_ambiguous:
        source = _choose_source(session, holders)
    _refuse_empty_source(change, holders)
    to_copy = holders.dirs_to_copy(source, change.device)
    copied = {path: stats for path, stats in to_copy.items() if path not in mounted}
    needs_bytes = total_content(copied.values()).needs_bytes
    if copied and needs_bytes > on_disk.free_bytes:
        sizes = f"{size_text(needs_bytes)}, and {change.device} takes {size_text(max(0, on_disk.free_bytes))}"
        raise Refused(f"the data need {sizes}: choose a larger disk")
    return DataChoice(source, copied, holders)


def _choose_source(session: Session, data: Holders) -> str:
    node = session.node
    lines = ["The service can have the data of one place only:", *data.summary(time.time())]
    if data.default_source is None and DISK not in data.holders():
        lines.append(f"Choose the node on which the application was used; if on none, choose {node}.")
        lines.append("The files of the other nodes are renamed, not deleted.")
    if data.conflicts_with_disk:
        lines.append(f"If you choose {DISK}, the files of the nodes are renamed, not deleted.")
        lines.append(f"The disk's files are never replaced: the data of {node} need a blank disk.")
    session.report("\n".join(lines))
    holders = list(dict.fromkeys((node, *data.holders())))
    if not session.operator.is_interactive:
        options = " or ".join(f"--data-from {holder}" for holder in holders)
        raise Refused(f"say whose data are the right ones: {options}; the others are kept")
    return session.operator.choose("Whose data are the right ones", holders, data.default_source)


def _refuse_empty_source(change: ServiceChange, data: Holders) -> None:
    """After a move, the application has an empty directory here, and its data are on the former node.

    The directories of an application that comes are one state, of which a part may well be empty.
    """
    is_one_state = change.difference is not Difference.MORE_DIRECTORIES
    if is_one_state and {data.node, DISK}.intersection(data.holders()):
        return
    for directory in data.contents[data.node]:
        holders = data.holders(directory)
        if not holders or {data.node, DISK}.intersection(holders):
            continue
        command = "this command"
        if not is_one_state:
            command = f" {move_command(change.service, [directory], holders[0], needs_off=True)} "
        raise Refused(
            f"{directory} is empty on {data.node}, and has files on {holders[0]}. To use those, "
            f"run {command} there. To begin without them, first rename that directory there"
        )


def judge_copies(session: Session, change: ServiceChange, config: ResolvedConfig) -> DataChoice:
    """Settle that this node's data count; raises Refused.

    A first copy leaves the files that only the other node has, so the spare nodes rename theirs. That happens
    before any node has the service's file: later, one of them may run the service.
    """
    session.nodes.send_to_all(require_copy_tools(change.service))
    refusal = database_refusal(config)
    if refusal is not None:
        raise Refused(f"{refusal}; nothing was written")
    database = database_file(change.synced)
    if database is not None:
        session.report(f"warning: {database_text(database)}")
    sqlite_file = database_file(change.synced, Database.SQLITE)
    if sqlite_file is not None:
        session.report(
            f"{sqlite_file} is copied as a SQLite snapshot. The rows that a takeover misses are set aside."
        )
    session.report("A copy is no snapshot: a busy git repository or Maildir belongs on a replicated disk.")
    as_moved = replace(change, directories=change.synced, device="a service without a disk")
    contents = measure_on_nodes(session, as_moved)
    no_disk = DiskSurvey(dict.fromkeys(change.synced, DirStats()), _UNLIMITED_BYTES)
    return judge_data(session, as_moved, contents, no_disk, change.synced)


def replaced_directories(
    choice: DataChoice, spare_nodes: Container[str], running_nodes: Container[str]
) -> Mapping[str, tuple[str, ...]]:
    """Return the directories to rename on each spare node; a running application may still create files."""
    return {
        node: tuple(path for path, stats in contents.items() if stats.files or node in running_nodes)
        for node, contents in choice.holders.contents.items()
        if node in spare_nodes
    }
