"""What does the page of `hbmgr web` show? The verdict, services against nodes, alarms, links and past moves.

Documents in, HTML out. `page.html` is the frame, and `page.js` keeps the page up to date in the browser.
"""

from __future__ import annotations

from html import escape
from pathlib import Path
from string import Template
from typing import Any, Iterable, Iterator, Mapping, Sequence

from opensvc_hb.cli.hbmgr.history.lines import away_text, cause_text, local_moment
from opensvc_hb.cli.hbmgr.peer_text import peer_text
from opensvc_hb.cli.hbmgr.text import grouped_alarms, verdict
from opensvc_hb.cli.hbmgr.web.services import CHANGING, condition_of, is_problem, moment_text, service_row
from opensvc_hb.core.reporting.history import History, Outage, last_outages
from opensvc_hb.node.status_types import NodeStatus, runs_on
from opensvc_hb.parsing.printable import escape_document, sanitize

MOVES_SHOWN, MOVES_READ = 4, 1000
SAME_MOVE_WITHIN_S = 60.0
NAMES_SHOWN = 4


def read_asset(name: str) -> str:
    return Path(__file__).with_name(name).read_text(encoding="utf-8")


_FRAME = Template(read_asset("page.html"))


def status_page(
    document: NodeStatus,
    evaluations: Mapping[str, Any],  # by svcname: the last status of its resources on this node, with its age
    histories: Mapping[str, History],
    now_s: float,
) -> str:
    """Return the page; services with a problem come first."""
    document, evaluations = escape_document(document), escape_document(evaluations)
    services, nodes = document["services"], sorted([document["node"], *document["peers"]])
    conditions = {name: condition_of(document, name) for name in services}
    rows = []
    for name in sorted(services, key=lambda name: (not is_problem(conditions[name]), name)):
        evaluation, history = evaluations.get(services[name]["service"]), histories.get(name, History(name))
        rows.append(service_row(document, name, nodes, evaluation, history, now_s))
    outages = last_outages({name: histories[name] for name in services if name in histories}, MOVES_READ)
    level, headline = _headline(document, conditions)
    summary = (
        f"{sum(bool(runs_on(service)) for service in services.values())} of {len(services)} services run"
    )
    alarms = len(grouped_alarms(document))
    summary += (
        f', <a href="#alarms">{alarms} alarm{"s" if alarms > 1 else ""}</a>' if alarms else ", no alarm"
    )
    return _FRAME.substitute(
        _header(document["node"], nodes, now_s),
        level=level,
        headline=escape(headline),
        summary=summary,
        nodes="".join(_node_heading(document, node) for node in nodes),
        services="".join(rows),
        alarms="".join(_alarm_items(document)),
        links="".join(_link_items(document)),
        moves="".join(_move_item(moves, now_s) for moves in group_moves(outages)[:MOVES_SHOWN]),
    )


def failure_page(node: str, nodes: Sequence[str], text: str, now_s: float) -> str:
    """Return the page for a node whose daemon does not answer."""
    return _FRAME.substitute(
        _header(node, nodes, now_s),
        level="unknown",
        headline="The state is unknown",
        summary=escape(text),
        **dict.fromkeys(("nodes", "services", "alarms", "links", "moves"), ""),
    )


def _header(node: str, nodes: Sequence[str], now_s: float) -> dict[str, str]:
    others = [escape(other) for other in nodes if other != node]
    return {
        "node": escape(node),
        "cluster": escape(", ".join(nodes) or node),
        "now": f"{local_moment(now_s):%Y-%m-%d %H:%M:%S %Z}",
        "others": "".join(f'<a data-node="{other}">Page of {other}</a>' for other in others),
    }


def _headline(document: NodeStatus, conditions: Mapping[str, str]) -> tuple[str, str]:
    """Return the CSS class and the words of the verdict: the worst that is so."""
    problems = {name: condition for name, condition in conditions.items() if is_problem(condition)}
    if problems:
        kinds = set(problems.values())
        return "bad", _sentence(problems, "services", kinds.pop() if len(kinds) == 1 else "in trouble")
    if changing := [name for name, condition in conditions.items() if condition == CHANGING]:
        return "warn", _sentence(changing, "services", CHANGING)
    standby = document.get("standby", {})
    absent = {
        name: peer["liveness"] for name, peer in document["peers"].items() if peer["liveness"] != "alive"
    }
    if lost := [name for name in absent if name not in standby]:
        return "warn", _sentence(lost, "nodes", "missing" if lost[1:] else peer_text(absent[lost[0]]))
    if document["alarms"]:
        return "warn", "The cluster needs attention"
    if standby:
        return "warn", _sentence(standby, "nodes", "in standby")
    return ("warn", "Not every service is protected") if verdict(document)[1] else ("good", "All is well")


def _sentence(names: Iterable[str], plural: str, condition: str) -> str:
    first, *others = names
    return f"{len(others) + 1} {plural} are {condition}" if others else f"{first} is {condition}"


def _node_heading(document: NodeStatus, node: str) -> str:
    state = document["phase"] if node == document["node"] else peer_text(document["peers"][node]["liveness"])
    level = "" if state in ("running", "alive") else "bad"
    if node in document.get("standby", ()):
        level, state = "warn", f"in standby, {state}" if level else "in standby"
    count = sum(node in runs_on(service) for service in document["services"].values())
    text = state if level else f"up, runs {count}"
    return f'<div class="node {level}">{escape(node)}<small>{escape(text)}</small></div>'


def _alarm_items(document: NodeStatus) -> Iterator[str]:
    for text, commands in grouped_alarms(document):
        code = "".join(f"<code>{escape(command)}</code>" for command in commands)
        yield f'<li class="bad">{escape(text)}{code}</li>'
    yield from (f'<li class="warn">{escape(note)}</li>' for note in verdict(document)[1])


def _link_items(document: NodeStatus) -> Iterator[str]:
    """Yield an item for each device, with the directions in which heartbeats do not pass."""
    for device in dict.fromkeys(link["device"] for link in document["links"]):
        links = [link for link in document["links"] if link["device"] == device]
        faults = [f"{link['status'].lower()} from {link['node']}" for link in links if link["status"] != "UP"]
        yield _item("bad" if faults else "good", device, ", ".join(dict.fromkeys(faults)) or "up")


def group_moves(outages: Sequence[tuple[str, Outage]]) -> list[list[tuple[str, Outage]]]:
    """Group services that made the same move at the same time, such as after a node died."""
    groups: list[list[tuple[str, Outage]]] = []
    for service, outage in outages:
        last = groups[-1][-1][1] if groups else outage
        is_near = last.begin.at_s - outage.begin.at_s <= SAME_MOVE_WITHIN_S
        is_alike = (last.source, last.target, last.cause) == (outage.source, outage.target, outage.cause)
        if groups and is_near and is_alike:
            groups[-1].append((service, outage))
        else:
            groups.append([(service, outage)])
    return groups


def _move_item(moves: Sequence[tuple[str, Outage]], now_s: float) -> str:
    """Return the item of a group of moves, with each service's own time away, the longest first."""
    moves = sorted(moves, key=lambda move: -move[1].away_s(now_s))
    first = moves[0][1]
    times = [
        f"{name} {away_text(outage, now_s) or 'for an unknown time'}{'' if outage.end else ' so far'}"
        for name, outage in moves[:NAMES_SHOWN]
    ]
    more = f" and {len(moves) - NAMES_SHOWN} more" if len(moves) > NAMES_SHOWN else ""
    route = " → ".join(dict.fromkeys(filter(None, (first.source, first.target))))
    cause = cause_text(first)
    level, kind = ("", "by order") if first.cause.is_planned else ("bad", "failure") if cause else ("", "")
    details = (cause or "the reason is not known here", f"away: {', '.join(times)}{more}")
    return _item(level, f"{moment_text(first.begin, now_s)}, {route}", kind, details)


def _item(level: str, name: str, state: str, details: Sequence[str] = ()) -> str:
    small = "".join(f"<small>{escape(sanitize(text))}</small>" for text in details)
    return f'<li class="{level}"><span>{escape(name)}</span><b>{escape(state)}</b>{small}</li>'
