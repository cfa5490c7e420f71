"""`hbmgr events SVC --explain`: why is the service there, and how long was it away?

Reads this node's event journal, and that of the other node if it is available: from a file that was
named, or by ssh from a node that is heard. A node that is gone is not waited for: its journal joins the story
when it is back.
"""

from __future__ import annotations

import json
import subprocess
import textwrap
from datetime import datetime, tzinfo
from pathlib import Path
from typing import Callable, NamedTuple, Optional, Sequence, Union

from opensvc_hb.agent.support.remote import SSH_FAILED, reason_of, ssh_argv
from opensvc_hb.cli.hbmgr.history.lines import away_text, clock_text, local_moment
from opensvc_hb.cli.hbmgr.history.story import Story, last_move
from opensvc_hb.cli.hbmgr.text import WIDTH
from opensvc_hb.core.model.journal_entry import JournalRecord
from opensvc_hb.daemon.journal.format import decode_record
from opensvc_hb.daemon.journal.reader import JournalUnreadable, read_entries
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.linux.process.bounded_io import run_bounded
from opensvc_hb.node.status_types import NodeStatus
from opensvc_hb.parsing.printable import sanitize

ENTRIES_MAX = 5000  # entries requested from another node: enough for the last move
SSH_LIMIT_S = 20.0
JOURNAL_BYTES_MAX = 64 << 20  # twice the size of all files of a journal, for indented JSON

Run = Callable[[Sequence[str], float], "subprocess.CompletedProcess[str]"]


class NothingToExplain(HbError):
    """No journal records a move of the service."""

    exit_code = ExitCode.NOT_RUNNING


class Journals(NamedTuple):
    """The entries read from each node's journal, and a message for each missing journal."""

    entries: list[list[JournalRecord]]
    missing: list[str]


def read_journals(
    own_journal: Path,
    other_journals: Sequence[Path],  # files that the operator names; other nodes are then not queried
    status: Optional[NodeStatus],  # as `hbmgr status` has it, None where no daemon answers
    run: Optional[Run] = None,
    entries_max: int = ENTRIES_MAX,  # the newest so many are requested from another node
) -> Journals:
    """Read the journals of all nodes; raises JournalUnreadable for the local one or a named file."""
    journals = [read_entries(own_journal)]
    missing: list[str] = []
    for path in other_journals:
        if not path.exists():
            raise JournalUnreadable(path, FileNotFoundError(2, "No such file or directory"))
        journals.append(read_entries(path))
    peers = status["peers"] if status is not None and not other_journals else {}
    for node, peer in peers.items():
        if peer["liveness"] not in ("alive", "one-way"):
            missing.append(f"{node} is not heard: its journal joins the story when it is back")
            continue
        entries = _fetch_journal(node, entries_max, run or _run)
        if isinstance(entries, str):
            missing.append(
                f"the journal of {node} is missing ({entries}): copy /var/log/opensvc/hb.journal from there, "
                "and name the copy: --journal FILE"
            )
        else:
            journals.append(entries)
    return Journals(journals, missing)


def _fetch_journal(node: str, entries_max: int, run: Run) -> Union[list[JournalRecord], str]:
    """Return the newest entries of a node's journal, or why there are none."""
    argv = ("hbmgr", "events", "--last", str(entries_max), "--format", "json")
    try:
        result = run(ssh_argv(node, argv), SSH_LIMIT_S)
    except subprocess.TimeoutExpired:
        return f"no answer by ssh within {SSH_LIMIT_S:g} s"
    except OSError as error:
        return f"ssh: {error.strerror or error}"
    if result.returncode != 0:
        source = "ssh" if result.returncode == SSH_FAILED else "hbmgr there"
        return f"{source}: {reason_of(result.stderr, result.stdout, result.returncode)}"
    try:
        # Skip the output of login scripts: only the outer list begins at the start of a line.
        entries = json.loads(result.stdout[result.stdout.rfind("\n[") + 1 :])
    except (ValueError, RecursionError):
        return "hbmgr there prints no journal"
    records = (decode_record(json.dumps(entry).encode()) for entry in entries)
    return [record for record in records if record is not None]


def _run(argv: Sequence[str], limit_s: float) -> subprocess.CompletedProcess[str]:
    return run_bounded(argv, limit_s, most_bytes=JOURNAL_BYTES_MAX)


def explain(journals: Journals, names: Sequence[str]) -> Story:
    story = last_move(journals.entries, names)
    if story is None:
        problem = f"{names[0]}: no journal tells that it came from another node: see hbmgr events {names[0]}"
        raise NothingToExplain("; ".join([problem, *journals.missing]))
    return story._replace(remarks=[*story.remarks, *journals.missing])


def story_text(story: Story, zone: Optional[tzinfo] = None) -> str:
    """Return the story of a move as text within 80 columns; the default zone is the local one."""
    outage, target, (why, rule) = story.outage, story.outage.target, story.why
    away = away_text(outage, 0.0)
    endings = {"STARTED": f"away for {away}" if away else "and is up", "STARTING": "still being started"}
    verb = "taken over" if outage.is_takeover else "moved"
    path = f"came back to {target}" if outage.source == target else f"{verb} from {outage.source} to {target}"
    lines = [
        _wrap(
            "", f"{story.service}: {path}, {endings.get(story.state, f'and did not come up: {story.state}')}"
        ),
        _wrap("    ", f"{why}{f' [{rule}]' if rule else ''}"),
    ]
    if story.previous_since_s is not None:
        since = f"{local_moment(story.previous_since_s, zone):%Y-%m-%d %H:%M:%S}"
        lines.append(_wrap("    ", f"{outage.source} had it since {since}"))
    if not outage.begin.is_exact:
        lines.append(_wrap("    ", f"{outage.cause.why} {clock_text(outage.begin, zone)}"))
    lines += ["", _day_heading(local_moment(story.steps[0].at_s if story.steps else outage.begin.at_s, zone))]
    width = max((len(step.node) for step in story.steps), default=0)
    for step in story.steps:
        clock = local_moment(step.at_s, zone).strftime("%H:%M:%S.%f")[:-3]
        lines.append(_wrap(f"{clock}  {step.node:<{width}}  ", step.text))
    lines.append("")
    lines += [_wrap(f"{part.took_s:7.1f} s  ", part.text) for part in story.parts]
    for remark in story.remarks:
        lines += ["", _wrap("note  ", remark)]
    return sanitize("\n".join(lines) + "\n")


def _day_heading(moment: datetime) -> str:
    offset = moment.strftime("%z")
    return f"{moment:%Y-%m-%d}, UTC{offset[:3]}:{offset[3:5]}"


def _wrap(head: str, text: str) -> str:
    """Return `head` followed by the wrapped text, with later lines indented."""
    indent = " " * min(len(head), WIDTH // 2)
    return textwrap.fill(
        text, WIDTH, initial_indent=head, subsequent_indent=indent or "    ", break_on_hyphens=False
    )
