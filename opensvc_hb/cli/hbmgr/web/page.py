"""How does the page of `hbmgr web` look? Like the report: no script, nothing is loaded, names stay text.

Pure: documents in, HTML out.
"""

from __future__ import annotations

from html import escape
from typing import Iterable, Iterator, NamedTuple, Sequence

from opensvc_hb.cli.hbmgr.peer_text import peer_text
from opensvc_hb.cli.hbmgr.report.page import CONTENT_POLICY
from opensvc_hb.cli.hbmgr.report.style import STYLE
from opensvc_hb.cli.hbmgr.text import attribution, duration_text, grouped_alarms, verdict
from opensvc_hb.node.status_types import LinkStatus, NodeStatus, ServiceStatus, runs_on, states_of
from opensvc_hb.parsing.printable import escape_document

REFRESH_S = 5
_CHANGING_STATES = ("STARTING", "STOPPING")
_STYLE = """
.state { margin: 1rem 0; padding: .7rem .9rem; border-left: .35rem solid #1a8a5f; background: var(--bare) }
.state.bad { border-color: var(--bad); color: inherit }
.state.note { border-color: #c98a00 }
.state p + p { margin-top: .7rem }
code { display: block; font: .9rem/1.5 ui-monospace, monospace; user-select: all }
h2 small { color: var(--faint); font-weight: normal }
h2 small.bad { color: var(--bad) }
ul { margin: .6rem 0 0; padding: 0; list-style: none }
ul.names { columns: 7.5rem; column-gap: 1rem }
li { display: flex; flex-wrap: wrap; justify-content: space-between; column-gap: 1rem; break-inside: avoid;
  padding: .2rem 0; border-bottom: 1px solid var(--line) }
li span + span { color: var(--faint) }
li.bad { color: inherit }
li.bad span + span { color: var(--bad) }
li small { flex-basis: 100%; color: var(--faint) }
"""


class Row(NamedTuple):
    """One row of the page: a name, its state, whether the state is bad, and details."""

    name: str
    state: str
    is_bad: bool = False
    details: str = ""


def status_page(document: NodeStatus, moved: Sequence[Row], when: str) -> str:
    """Return the status page: alarms and unusual services first, then the nodes and links."""
    # `document`: the daemon's status at the time `when`. `moved`: the recent moves of services, the newest
    # first.
    document = escape_document(document)
    unusual = [line for name, service in document["services"].items() for line in _odd_rows(name, service)]
    links = [link for link in document["links"] if link["role"] == "listener" or link["status"] != "UP"]
    state, notes = verdict(document)
    parts = [
        _alarms_html(state, grouped_alarms(document), notes),
        *_list_html("Not as usual", sorted(unusual, key=lambda line: not line.is_bad)),
        *_list_html("Moved lately", moved),
        *_nodes_html(document),
        *_list_html("Paths of the heartbeat", map(_link_row, links)),
    ]
    subtitle = f"As {escape(document['node'])} sees it, {escape(when)}"
    return page(" and ".join([document["node"], *document["peers"]]), subtitle, "\n".join(parts), state)


def failure_page(node: str, text: str, when: str) -> str:
    """Return the page for a node whose daemon does not answer."""
    state = f'<div class="state bad"><p><b>Unknown.</b> {escape(text)}</p></div>'
    return page(node, escape(when), state, "unknown")


def page(nodes: str, subtitle: str, body: str, state: str) -> str:
    """Return a whole page, which refreshes itself."""
    return (
        '<!DOCTYPE html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
        f'<meta http-equiv="Content-Security-Policy" content="{CONTENT_POLICY}">\n'
        f'<meta http-equiv="refresh" content="{REFRESH_S}">\n'
        '<meta name="viewport" content="width=device-width, initial-scale=1">\n'
        f"<title>{state}: {escape(nodes)}</title>\n<style>\n{STYLE}{_STYLE}</style>\n</head>\n<body>\n"
        f'<h1>{escape(nodes)}</h1>\n<p class="faint">{subtitle}. <a href="report">Last 30 days</a></p>\n'
        f"{body}\n</body>\n</html>\n"
    )


def _alarms_html(state: str, alarms: Sequence[tuple[str, Sequence[str]]], notes: Sequence[str]) -> str:
    if not alarms and not notes:
        return '<div class="state"><p><b>All is well.</b> No alarm.</p></div>'
    lines = [f"<p>{escape(note)}</p>" for note in notes]
    for text, commands in alarms:
        code = "".join(f"<code>{escape(command)}</code>" for command in commands)
        lines.append(f"<p>{escape(text)}{code}</p>")
    return f'<div class="state {"bad" if alarms else "note"}"><p><b>{state}</b></p>{"".join(lines)}</div>'


def _odd_rows(name: str, service: ServiceStatus) -> Iterator[Row]:
    """Yield a row if a service is frozen, changing, out of place, or not running on exactly one node."""
    states, nodes = states_of(service), runs_on(service)
    changing = [f"{state.lower()} on {node}" for node, state in states.items() if state in _CHANGING_STATES]
    orders = [service.get("wish"), *(instance.get("frozen") for instance in service["instances"].values())]
    restriction = next((order for order in orders if order and order.get("word") != "on"), None)
    if len(nodes) == 1 and not restriction and not changing:
        if placement := service.get("placement"):
            yield Row(name, nodes[0], False, placement["sentence"])
        return
    is_off = not nodes and (restriction is not None or set(states.values()) == {"FROZEN_STOP"})
    summary = ", ".join(changing) or " and ".join(nodes) or ("off" if is_off else "runs nowhere")
    details = ", ".join(f"{state} on {node}" for node, state in states.items())
    if restriction:
        details = f"{restriction.get('word', 'frozen')}{attribution(restriction, None)}"
    yield Row(name, summary, len(nodes) > 1 or not (nodes or changing or is_off), details)


def _nodes_html(document: NodeStatus) -> Iterator[str]:
    """Yield the HTML for each node: its state and the services that run on it."""
    by_node = {document["node"]: (f"{document['phase']} for {duration_text(document['running_for_s'])}", "")}
    for name, peer in document["peers"].items():
        age = peer["last_beat_age_s"]
        heard = (
            f"{peer_text(peer['liveness'])}, last beat {duration_text(age)}{'' if age is None else ' ago'}"
        )
        is_fine = peer["liveness"] == "alive" or name in document.get("standby", ())
        by_node[name] = (heard, "" if is_fine else "bad")
    for node, (text, kind) in by_node.items():
        names = [name for name, service in document["services"].items() if node in runs_on(service)]
        yield f"<h2>{escape(node)} <small{_class_attribute(kind)}>{escape(text)}</small></h2>"
        yield f"<p>{_plural(len(names), 'service')}</p>"
        if names:
            yield f'<ul class="names">{"".join(f"<li>{escape(name)}</li>" for name in names)}</ul>'


def _link_row(link: LinkStatus) -> Row:
    preposition = "from" if link["role"] == "listener" else "of"
    label = f"{preposition} {link['node']}, {link['type']} {link['device']}"
    return Row(label, link["status"].lower(), link["status"] != "UP")


def _list_html(title: str, lines: Iterable[Row]) -> list[str]:
    items = [
        f"<li{_class_attribute('bad' if line.is_bad else '')}><span>{escape(line.name)}</span>"
        f"<span>{escape(line.state)}</span>{line.details and f'<small>{escape(line.details)}</small>'}</li>"
        for line in lines
    ]
    return [f"<h2>{title}</h2>\n<ul>", *items, "</ul>"] if items else []


def _class_attribute(name: str) -> str:
    return f' class="{name}"' if name else ""


def _plural(number: int, noun: str) -> str:
    return f"{number} {noun}{'' if number == 1 else 's'}"
