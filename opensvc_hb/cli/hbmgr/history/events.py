"""`hbmgr events`: when a service moved; or all journal entries, since a given time or as they come."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
from collections.abc import Container, Iterable, Sequence
from datetime import UTC, datetime, tzinfo
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from opensvc_hb.cli.following import follow_file
from opensvc_hb.cli.hbmgr.arguments import Command, add_file, add_flag, add_value, as_count
from opensvc_hb.cli.hbmgr.asking import print_json
from opensvc_hb.cli.hbmgr.peer_text import readable_record
from opensvc_hb.cli.wrapping import wrap_lines
from opensvc_hb.errors import ExitCode, HbError, NotFound, WrongInvocation
from opensvc_hb.node.daemon_queries import query_daemon, query_status
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.times import local_text, parse_since, parse_timestamp

if TYPE_CHECKING:
    from opensvc_hb.core.model.journal_entry import JournalRecord

# How long we wait for the daemon to flush its journal; that takes milliseconds unless something hangs.
FLUSH_WAIT_S = 2.0
SHOWN_COUNT = 50  # the number of entries shown by default


def show_events(options: argparse.Namespace, root: Root) -> ExitCode:
    """Show a service's moves on all nodes, or entries of this node's journal."""
    from opensvc_hb.daemon.journal.reader import TAIL_BYTES, read_entries

    if options.service is not None and not options.service.strip():
        raise WrongInvocation(f"events: '{options.service}': is empty; without a name all are shown")
    if options.explain:
        return _explain_move(options, root)
    if options.journal:
        raise WrongInvocation("events --journal: goes with --explain")
    path = root.log / "hb.journal"
    now = datetime.now().astimezone()
    since_time = None if options.since is None else parse_since_option("events", options.since, now)
    names = _hb_names(options.service.strip(), root) if options.service else None
    flush_journal(root)
    if names is not None and _wants_moves(options) and _print_moves(path, names):
        return ExitCode.DONE
    journal_end = _open_at_end(path) if options.follow else None  # first, so that no entry is lost
    # A full journal takes a second to decode, and its end usually has all that is shown.
    is_plain = names is None and since_time is None and options.last is None and not options.follow
    entries = read_entries(path, tail_bytes=TAIL_BYTES) if is_plain else []
    if len(_selected(entries, options, None)) < SHOWN_COUNT:
        entries = read_entries(path)
    known = frozenset(entries) if options.follow else frozenset()
    if names is not None:
        entries = [entry for entry in entries if entry.service in names]
        if not entries and not options.follow:
            raise NotFound(f"{options.service}: no entry for such a service in {path}")
    entries = _selected(entries, options, since_time)
    as_json = options.format == "json"
    if options.follow:
        _print(entries, as_json)
        _follow(follow_file(path, journal_end), known, names, as_json)
    elif as_json:
        print_json([entry.as_json() for entry in entries])
    else:
        _print(entries, as_json=False)
    return ExitCode.DONE


def _selected(
    entries: list[JournalRecord], options: argparse.Namespace, since_time: datetime | None
) -> list[JournalRecord]:
    """Apply --since and --last. The periodic entries of kind `alive` are shown only as JSON."""
    count = SHOWN_COUNT
    if since_time is not None:
        entries = [entry for entry in entries if _is_entry_since(entry, since_time)]
        count = 0
    if options.last is not None:
        count = options.last
    if options.format != "json":
        entries = [entry for entry in entries if entry.kind != "alive"]
    return entries[-count:] if count else entries


def _open_at_end(path: Path) -> BinaryIO | None:
    try:
        file = path.open("rb")
    except FileNotFoundError:
        return None
    file.seek(0, os.SEEK_END)
    return file


def _follow(
    chunks: Iterable[bytes], known: Container[JournalRecord], names: Sequence[str] | None, as_json: bool
) -> None:
    """Print each new entry of these services, or of all, until Ctrl-C."""
    from opensvc_hb.daemon.journal.format import decode_record

    unfinished = b""
    with contextlib.suppress(KeyboardInterrupt):
        for chunk in chunks:
            *lines, unfinished = (unfinished + chunk).split(b"\n")
            new = [entry for entry in map(decode_record, lines) if entry is not None and entry not in known]
            _print([entry for entry in new if names is None or entry.service in names], as_json)


def _wants_moves(options: argparse.Namespace) -> bool:
    filters = (options.all, options.follow, options.last is not None, options.since, options.format == "json")
    return not any(filters)


def _print_moves(journal: Path, names: Sequence[str]) -> bool:
    """Print a line for each start and stop of the services; tell whether any line was printed."""
    from opensvc_hb.cli.hbmgr.history.lines import history_lines
    from opensvc_hb.daemon.journal.histories import local_histories

    by_name = local_histories(journal, names=names)
    lines = []
    for name in names:
        if name in by_name:
            lines.extend(history_lines(by_name[name], SHOWN_COUNT))
    if lines:
        print(*lines, "", f"the last one, step by step: hbmgr events {names[0]} --explain", sep="\n")
        print(f"all that was decided: hbmgr events {names[0]} --all")
    return bool(lines)


def flush_journal(root: Root) -> None:
    """Ask the daemon to flush its buffered entries to the journal."""
    from opensvc_hb.client import request

    with contextlib.suppress(HbError):  # read the journal even if no daemon answers
        request(str(root.socket), {"request": "journal"}, FLUSH_WAIT_S)


def _print(entries: Sequence[JournalRecord], as_json: bool) -> None:
    """Print entries as text or as JSON lines, and flush the output."""
    if as_json:
        sys.stdout.writelines(f"{json.dumps(entry.as_json(), sort_keys=True)}\n" for entry in entries)
    else:
        sys.stdout.write(events_text(entries))
    sys.stdout.flush()


def events_text(entries: Sequence[JournalRecord], zone: tzinfo | None = None) -> str:
    """Format journal entries, oldest first, each with its text, rule, reason and inputs."""
    lines: list[str] = []
    for entry in map(readable_record, entries):
        rule = f" [{entry.rule}]" if entry.rule else ""
        subject = f"{entry.service}: " if entry.service else ""
        lines += wrap_lines(
            "", 4, f"{local_text(entry.wall, zone, with_ms=True)} {entry.node} {subject}{entry.text}{rule}"
        )
        if entry.reason:
            lines += wrap_lines("    ", 4, entry.reason)
        inputs = dict(entry.inputs)
        if inputs:
            lines += wrap_lines("    ", 4, "; ".join(f"{name} {value}" for name, value in inputs.items()))
    return "\n".join(lines) + "\n" if lines else ""


def parse_since_option(command: str, text: str, now: datetime) -> datetime:
    try:
        return parse_since(text, now)
    except ValueError as error:
        raise WrongInvocation(f"{command} --since: {error}") from None


def _is_entry_since(entry: JournalRecord, since_time: datetime) -> bool:
    entry_time = parse_timestamp(entry.wall)
    return entry_time is not None and entry_time >= since_time.astimezone(UTC)


def _explain_move(options: argparse.Namespace, root: Root) -> ExitCode:
    from opensvc_hb.cli.hbmgr.history.explain import current_state_lines, current_states, explain, story_text
    from opensvc_hb.cli.hbmgr.history.journals import read_journals
    from opensvc_hb.cli.hbmgr.text import use_colours

    if not options.service:
        raise WrongInvocation("events --explain: name the service: hbmgr events SVC --explain")
    try:
        status = query_status(root)
    except HbError:
        status = None  # no daemon answers; the journal alone is enough
    flush_journal(root)
    journals = read_journals(root.log / "hb.journal", options.journal or (), status)
    hb_names = _hb_names(options.service.strip(), root)
    try:
        move_story = explain(journals, hb_names)
    except NotFound:
        if options.format != "json":
            _print_lines(current_state_lines(status, hb_names, None, use_colours()))
        raise
    if options.format == "json":
        print_json({**move_story.as_json(), "now": current_states(status, hb_names)})
    else:
        _print_lines(current_state_lines(status, hb_names, move_story, use_colours()))
        print(story_text(move_story), end="")
    return ExitCode.DONE


def _print_lines(lines: Sequence[str]) -> None:
    sys.stdout.writelines(f"{line}\n" for line in lines)
    sys.stdout.flush()


def _hb_names(service: str, root: Root) -> list[str]:
    """Return the given service name, followed by its heartbeat name if the daemon knows another one."""
    try:
        answer = query_daemon(root, {"request": "instances", "services": [service]})
    except HbError:
        return [service]  # no daemon answers, so use the name as given
    instances = answer.get("instances", {})
    return [service, *(hb for hb, instance in instances.items() if instance.get("service") == service != hb)]


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC", "only this service", nargs="?")
    add_flag(parser, "--all", "every entry, not only each move of SVC")
    add_value(parser, "--last", "N", "so many entries (50; 0: all)", type=as_count)
    add_value(parser, "--since", "WHEN", "later than that: 2h, 30min, 03:12, '2014-06-12 03:12'")
    add_flag(parser, "--follow", "then each new one as it comes, until Ctrl-C", "-f")
    add_flag(parser, "--explain", "how SVC last came from another node")
    add_file(parser, "--journal", "with --explain: another node's journal", action="append")


COMMANDS = {"events": Command(show_events, _add_options)}
