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
from typing import Callable, List, NamedTuple, Optional, Sequence, Union

from opensvc_hb.agent.sync.remote import SSH_FAILED, reason_of, ssh_argv
from opensvc_hb.cli.hbmgr.history.lines import away_text, clock_text, local_moment
from opensvc_hb.cli.hbmgr.history.story import Story, last_move
from opensvc_hb.cli.hbmgr.text import WIDTH
from opensvc_hb.core.journal_entry import JournalRecord
from opensvc_hb.daemon.journal import JournalUnreadable, decode_record, read_entries
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.linux.limited import finished
from opensvc_hb.printable import visible
from opensvc_hb.status_types import NodeStatus

ENTRIES_MAX = 5000  # entries requested from another node: enough for the last move
SSH_LIMIT_S = 20.0
JOURNAL_BYTES_MAX = 64 << 20  # twice the size of all files of a journal, for indented JSON

Run = Callable[[Sequence[str], float], "subprocess.CompletedProcess[str]"]


class NothingToExplain(HbError):
    """No journal records a move of the service."""

    exit_code = ExitCode.NOT_RUNNING


class Journals(NamedTuple):
    """The entries read from each node's journal, and a message for each missing journal."""

    found: List[List[JournalRecord]]
    missing: List[str]


def read_journals(
    own: Path,
    others: Sequence[Path],  # files that the operator names; other nodes are then not queried
    status: Optional[NodeStatus],  # as `hbmgr status` has it, None where no daemon answers
    run: Optional[Run] = None,
    entries_max: int = ENTRIES_MAX,  # the newest so many are requested from another node
) -> Journals:
    """Read the journals of all nodes; raises JournalUnreadable for the local one or a named file."""
    found = [read_entries(own)]
    missing: List[str] = []
    for path in others:
        if not path.exists():
            raise JournalUnreadable(path, FileNotFoundError(2, "No such file or directory"))
        found.append(read_entries(path))
    peers = status["peers"] if status is not None and not others else {}
    for node, peer in peers.items():
        if peer["liveness"] not in ("alive", "one-way"):
            missing.append(f"{node} is not heard: its journal joins the story when it is back")
            continue
        entries = _ask_node(node, entries_max, run or _run)
        if isinstance(entries, str):
            missing.append(
                f"the journal of {node} is missing ({entries}): copy /var/log/opensvc/hb.journal from there, "
                "and name the copy: --journal FILE"
            )
        else:
            found.append(entries)
    return Journals(found, missing)


def _ask_node(node: str, entries_max: int, run: Run) -> Union[List[JournalRecord], str]:
    """Return the newest entries of a node's journal, or why there are none."""
    words = ("hbmgr", "events", "--last", str(entries_max), "--format", "json")
    try:
        answer = run(ssh_argv(node, words), SSH_LIMIT_S)
    except subprocess.TimeoutExpired:
        return f"no answer by ssh within {SSH_LIMIT_S:g} s"
    except OSError as error:
        return f"ssh: {error.strerror or error}"
    if answer.returncode != 0:
        where = "ssh" if answer.returncode == SSH_FAILED else "hbmgr there"
        return f"{where}: {reason_of(answer.stderr, answer.stdout, answer.returncode)}"
    try:
        # Skip the output of login scripts: only the outer list begins at the start of a line.
        entries = json.loads(answer.stdout[answer.stdout.rfind("\n[") + 1 :])
    except (ValueError, RecursionError):
        return "hbmgr there prints no journal"
    records = (decode_record(json.dumps(entry).encode()) for entry in entries)
    return [record for record in records if record is not None]


def _run(argv: Sequence[str], limit_s: float) -> subprocess.CompletedProcess[str]:
    return finished(argv, limit_s, most_bytes=JOURNAL_BYTES_MAX)


def explain(journals: Journals, names: Sequence[str]) -> Story:
    story = last_move(journals.found, names)
    if story is None:
        what = f"{names[0]}: no journal tells that it came from another node: see hbmgr events {names[0]}"
        raise NothingToExplain("; ".join([what, *journals.missing]))
    return story._replace(order=[*story.order, *journals.missing])


def story_text(story: Story, zone: Optional[tzinfo] = None) -> str:
    """Return the story of a move as text within 80 columns; the default zone is the local one."""
    outage, target, (why, rule) = story.outage, story.outage.target, story.why
    away = away_text(outage, 0.0)
    ended = {"STARTED": f"away for {away}" if away else "and is up", "STARTING": "still being started"}
    how = "taken over" if outage.is_takeover else "moved"
    way = f"came back to {target}" if outage.source == target else f"{how} from {outage.source} to {target}"
    lines = [
        _folded(
            "", f"{story.service}: {way}, {ended.get(story.state, f'and did not come up: {story.state}')}"
        ),
        _folded("    ", f"{why}{f' [{rule}]' if rule else ''}"),
    ]
    if story.had_since_s is not None:
        since = f"{local_moment(story.had_since_s, zone):%Y-%m-%d %H:%M:%S}"
        lines.append(_folded("    ", f"{outage.source} had it since {since}"))
    if not outage.begin.is_known:
        lines.append(_folded("    ", f"{outage.cause.why} {clock_text(outage.begin, zone)}"))
    lines += ["", _day(local_moment(story.steps[0].at_s if story.steps else outage.begin.at_s, zone))]
    width = max((len(step.node) for step in story.steps), default=0)
    for step in story.steps:
        clock = local_moment(step.at_s, zone).strftime("%H:%M:%S.%f")[:-3]
        lines.append(_folded(f"{clock}  {step.node:<{width}}  ", step.text))
    lines.append("")
    lines += [_folded(f"{part.took_s:7.1f} s  ", part.text) for part in story.parts]
    for remark in story.order:
        lines += ["", _folded("note  ", remark)]
    return visible("\n".join(lines) + "\n")


def _day(moment: datetime) -> str:
    offset = moment.strftime("%z")
    return f"{moment:%Y-%m-%d}, UTC{offset[:3]}:{offset[3:5]}"


def _folded(head: str, text: str) -> str:
    """Return `head` followed by the wrapped text, with later lines indented."""
    below = " " * min(len(head), WIDTH // 2)
    return textwrap.fill(
        text, WIDTH, initial_indent=head, subsequent_indent=below or "    ", break_on_hyphens=False
    )
