"""`hbmgr events SVC --explain`: tells why the service is there, and how long it was away.

Reads this node's event journal, its copies of the peers' journals, and the files that the operator names.
"""

import textwrap
from collections.abc import Collection, Sequence
from datetime import datetime, tzinfo

from opensvc_hb.cli.hbmgr.history.journals import Journals
from opensvc_hb.cli.hbmgr.history.lines import away_text, clock_text, local_moment
from opensvc_hb.cli.hbmgr.history.story import Story, last_move
from opensvc_hb.cli.hbmgr.text import detail_texts, findings_lines
from opensvc_hb.cli.wrapping import MAX_COLS, wrap_lines
from opensvc_hb.errors import NotFound
from opensvc_hb.node.findings import findings_of, is_alarm
from opensvc_hb.node.status_types import NodeStatus, states_of
from opensvc_hb.parsing.printable import escape_document, sanitize


def explain(journals: Journals, names: Sequence[str]) -> Story:
    move_story = last_move(journals.entries, names)
    if move_story is None:
        problem = f"{names[0]}: no journal records a move from another node: see hbmgr events {names[0]}"
        raise NotFound("; ".join([problem, *journals.missing]))
    return move_story._replace(remarks=[*move_story.remarks, *journals.missing])


def story_text(story: Story, zone: tzinfo | None = None) -> str:
    """Return the story of a move as text within 80 columns; the default zone is the local one."""
    outage = story.outage
    target = story.outage.target
    (reason, rule) = story.why
    results = {"STARTED": f"down for {away_text(outage, 0.0)}", "STARTING": "still being started"}
    verb = "taken over" if outage.is_takeover else "moved"
    if story.state not in results:
        verb = "failed takeover" if outage.is_takeover else "failed move"
    path = f"came back to {target}" if outage.source == target else f"{verb} from {outage.source} to {target}"
    lines = [
        _wrap_line(
            "", f"{story.service}: {path}, {results.get(story.state, f'it did not come up: {story.state}')}"
        ),
        _wrap_line("    ", f"{reason}{f' [{rule}]' if rule else ''}"),
    ]
    if story.previous_since_s is not None:
        since_text = f"{local_moment(story.previous_since_s, zone):%Y-%m-%d %H:%M:%S}"
        lines.append(_wrap_line("    ", f"{outage.source} had it since {since_text}"))
    if not outage.begin.is_exact:
        event = outage.cause.why if outage.cause.is_node_loss else "its clients lost it"
        lines.append(_wrap_line("    ", f"{event} {clock_text(outage.begin, zone)}"))
    lines += ["", _day_heading(local_moment(story.steps[0].at_s if story.steps else outage.begin.at_s, zone))]
    node_width = max((len(step.node) for step in story.steps), default=0)
    for step in story.steps:
        time_text = local_moment(step.at_s, zone).strftime("%H:%M:%S.%f")[:-3]
        lines.append(_wrap_line(f"{time_text}  {step.node:<{node_width}}  ", step.text))
    lines.append("")
    lines += [_wrap_line(f"{phase.took_s:7.1f} s  ", phase.text) for phase in story.parts]
    for remark in story.remarks:
        lines += ["", _wrap_line("note  ", remark)]
    return sanitize("\n".join(lines) + "\n")


def _day_heading(local_time: datetime) -> str:
    utc_offset = local_time.strftime("%z")
    return f"{local_time:%Y-%m-%d}, UTC{utc_offset[:3]}:{utc_offset[3:5]}"


def _wrap_line(line_prefix: str, text: str) -> str:
    """Return `line_prefix` followed by the wrapped text, with later lines indented."""
    indent = " " * min(len(line_prefix), MAX_COLS // 2)
    return textwrap.fill(
        text, MAX_COLS, initial_indent=line_prefix, subsequent_indent=indent or "    ", break_on_hyphens=False
    )


# -- the current state, if it differs from the outcome of the last move ----------------------------
# Otherwise an operator who asks why a service is down would mistake an old move for the answer.


_RUNNING_STATES = ("STARTED", "FROZEN_START", "STARTING")


def current_states(status: NodeStatus | None, hb_names: Collection[str]) -> dict[str, str]:
    """Return a service's state on each node; {} if no daemon answered or the service is unknown."""
    services = status["services"] if status is not None else {}
    return next((states_of(services[name]) for name in hb_names if name in services), {})


def current_state_lines(
    status: NodeStatus | None, names: Collection[str], move_story: Story | None, colours: bool = False
) -> list[str]:
    """Return a service's current state and alarms; [] if it runs only where its last move ended."""
    states = current_states(status, names)
    up_nodes = [node for node, state in states.items() if state in _RUNNING_STATES]
    if status is None or not states or (move_story is not None and up_nodes == [move_story.outage.target]):
        return []
    name = next(name for name in names if name in status["services"])
    findings = [
        finding for finding in findings_of(status) if finding["service"] == name and is_alarm(finding)
    ]
    service_status: NodeStatus = escape_document(
        {**status, "services": {name: status["services"][name]}, "findings": findings}
    )
    my_node = service_status["node"]
    text = ", ".join(f"{states[node]} on {node}" for node in sorted(states, key=lambda node: node != my_node))
    details = findings_lines(service_status, colours)
    service = service_status["services"][name]
    rule = service["rule"]
    if not details:
        for detail in detail_texts(my_node, service):
            details += wrap_lines("    ", 4, detail)
    if rule["id"]:
        details.append(f"    by rule {rule['id']} (docs/5-reference/rules.md)")
    lines = [f"now: {name} is {text}", *details, ""]
    return [*lines, "before that"] if move_story is not None else lines
