"""What hbmgr prints for people: within 80 columns, alarms first. Documents in, text out."""

import os
import sys
from collections.abc import Sequence
from datetime import tzinfo

from opensvc_hb.cli.command_end import for_caller
from opensvc_hb.cli.hbmgr.peer_text import peer_text
from opensvc_hb.cli.wrapping import MAX_COLS, wrap_lines
from opensvc_hb.client import sudo_user
from opensvc_hb.core.model.states import FROZEN_BY_AGENT, RESOURCE_UP_RULE
from opensvc_hb.node import status_types as st
from opensvc_hb.node.copy_senders import TIMER_S
from opensvc_hb.node.finding.entries import Entry
from opensvc_hb.node.findings import WELL, entries_of, verdict_of
from opensvc_hb.parsing.printable import duration_text, escape_document
from opensvc_hb.parsing.times import local_text

# The label of a booting node's first message. The daemon counts it as rejected, but it is harmless.
NAME_QUERY = "call of a machine just switched on"

_COMMAND_INDENT = " " * 10
_EFFECT_LABEL = "      effect: "
_OWNING_STATES = frozenset({"STARTED", "FROZEN_START", "STARTING", "START_READY"})

_RED = "\033[31m"
_GREEN = "\033[32m"
_YELLOW = "\033[33m"
_BOLD = "\033[1m"
_RESET = "\033[0m"
_STATE_COLOURS = {
    "STARTED": _GREEN,
    "UP": _GREEN,
    "START_FAILED": _RED,
    "STOP_FAILED": _RED,
    "DOWN": _RED,
    "UNKNOWN": _RED,
    "ONE-WAY": _YELLOW,
    "FROZEN_STOP": _YELLOW,
    "FROZEN_START": _YELLOW,
}


def verdict_lines(document: st.NodeStatus, colours: bool = False) -> list[str]:
    verdict = verdict_of(document)
    colour = {WELL: _GREEN, "error": _RED}.get(verdict["level"], _YELLOW)
    return [_colourize(line, colour, colours) for line in wrap_lines("", 0, verdict["text"])]


def findings_lines(document: st.NodeStatus, colours: bool = False, in_detail: bool = False) -> list[str]:
    lines = []
    for entry in entries_of(document, in_detail):
        lines += entry_lines(entry, colours) if in_detail else brief_lines(entry, document["node"], colours)
    return lines


def _label(entry: Entry, colours: bool) -> str:
    return _colourize("ALARM ", _RED, colours) if entry.is_alarm else "note  "


def brief_lines(entry: Entry, own_node: str, colours: bool = False) -> list[str]:
    from opensvc_hb.cli.hbmgr.alarm_lines import alarm_lines  # a healthy cluster needs none of its tables

    (first, *others), command = alarm_lines(entry, own_node)
    lines = [_label(entry, colours) + first, *(" " * 6 + line for line in others)]
    return lines if command is None else [*lines, _COMMAND_INDENT + _colourize(command, _BOLD, colours)]


def entry_lines(entry: Entry, colours: bool = False) -> list[str]:
    return [*wrap_lines(_label(entry, colours), 6, entry.text), *remedy_and_effect_lines(entry, colours)]


def remedy_and_effect_lines(entry: Entry, colours: bool = False) -> list[str]:
    """Return the lines below an entry's cause. A command is never wrapped, so that it can be pasted."""
    lines = []
    for plain in entry.remedies:
        remedy = plain.with_sudo() if sudo_user() else plain
        fits = len(f"{_COMMAND_INDENT}{remedy}") <= MAX_COLS
        texts = [str(remedy)] if fits else [remedy.comment, remedy.line]
        lines += [_COMMAND_INDENT + _colourize(text, _BOLD, colours) for text in texts if text]
    for number, effect in enumerate(entry.effects):
        label = " " * len(_EFFECT_LABEL) if number else _EFFECT_LABEL
        lines += wrap_lines(label, len(label), effect)
    return lines


def node_lines(document: st.NodeStatus) -> list[str]:
    lines = [_node_line(document)]
    if document["lease"]:
        lines += wrap_lines("lease  ", 7, _lease_text(document["lease"]))
    for name, peer in document["peers"].items():
        lines += wrap_lines("", 7, _peer_text(name, peer))
        fence = document.get("fences", {}).get(name)
        if fence and fence["ok"]:  # a failing fence device is shown among the alarms instead
            lines += wrap_lines("    ", 7, f"{fence['text']}, {duration_text(fence['asked_s_ago'])} ago")
    return lines


def _colourize(text: str, colour: str, colours: bool) -> str:
    return f"{colour}{text}{_RESET}" if colours and colour else text


def colour_state(padded_state: str, colours: bool) -> str:
    colour_by_status = {"up": _GREEN, "stdby up": _GREEN, "down": _RED, "warn": _YELLOW}
    return _colourize(padded_state, colour_by_status.get(padded_state.strip(), ""), colours)


def _node_line(document: st.NodeStatus) -> str:
    text = f"{document['node']}  {document['phase']} for {duration_text(document['running_for_s'])}"
    if "other_alarms" in document:  # the status is filtered to some services, so a count would be wrong
        return text
    here = [name for name, service in document["services"].items() if document["node"] in st.runs_on(service)]
    return f"{text}, {len(here)} of {len(document['services'])} services run here"


def _lease_text(lease: st.LeaseStatus) -> str:
    if lease["broken"]:
        return "expired: it is renewed only after the services here have stopped"
    if lease["left_s"] is None:
        return "none yet: no other node has answered, nor the witness or heartbeat disk"
    text = f"valid for another {duration_text(lease['left_s'])}"
    text += f", last renewed: {lease['renewed_by']}" if lease["renewed_by"] else ""
    return text if lease["needed"] else f"{text}; not needed now"


def _peer_text(name: str, peer: st.PeerStatus) -> str:
    text = f"{name}  {peer_text(peer)}, last heartbeat {duration_text(peer['last_beat_age_s'])}"
    text += " ago" if peer["last_beat_age_s"] is not None else ""
    if peer["restarting_for_s"]:  # omitted once the peer's restart grace period is over
        text += f", promised to be back within {duration_text(peer['restarting_for_s'])}"
    if peer["waiting_for_s"] is not None:
        text += f", waiting for it for another {duration_text(peer['waiting_for_s'])}"
    if peer["runs_openha"]:
        text += ", runs OpenHA"
    if peer["confirmed_dead"]:
        text += ", known to be dead (powered off, or confirmed by an operator)"
    return text


def shown_links(links: Sequence[st.LinkStatus]) -> list[st.LinkStatus]:
    """Return the links for people: one is not one-way if nothing arrives on its device either."""
    listeners = [link for link in links if link["role"] == "listener"]
    cut = {link["device"] for link in listeners}
    cut -= {link["device"] for link in listeners if link["status"] == "UP"}
    return [
        {**link, "status": "DOWN"} if link["status"] == "ONE-WAY" and link["device"] in cut else link
        for link in links
    ]


def links_lines(document: st.NodeStatus, colours: bool = False) -> list[str]:
    """Return a line for each link, and why beats are not understood on a silent one."""
    lines: list[str] = []
    for link in shown_links(document["links"]):
        lines += _link_line(link, colours)
        if link["role"] == "listener" and link["status"] != "UP" and set(link["rejected"]) - {NAME_QUERY}:
            lines += wrap_lines("        ", 8, f"heartbeats arrive and are rejected: {_rejected_text(link)}")
    return lines


def _link_line(link: st.LinkStatus, colours: bool) -> list[str]:
    """Return a link's line; nodes that do not hear it follow below if they do not fit."""
    port = f":{link['port']}" if link["port"] else ""
    endpoint = f"{link['device']}:{link['address']}{port}"
    age_text = duration_text(link["age_s"])
    plain_text = f"{link['type']:<8}{link['role']:<9} {endpoint:<34} "
    status = _colourize(f"{link['status']:<8}", _STATE_COLOURS.get(link["status"], ""), colours)
    line = f"{plain_text}{status}{age_text:>7}".rstrip()
    if not link["not_heard_by"]:
        return [line]
    unheard_text = f"not heard by {', '.join(link['not_heard_by'])}"
    if len(plain_text) + 8 + 7 + 2 + len(unheard_text) <= MAX_COLS:
        return [f"{line}  {unheard_text}"]
    return [line, f"        {unheard_text}"]


def _rejected_text(link: st.LinkStatus) -> str:
    return ", ".join(f"{count} ({reason})" for reason, count in sorted(link["rejected"].items()))


def services_lines(
    document: st.NodeStatus, colours: bool = False, zone: tzinfo | None = None, with_details: bool = True
) -> list[str]:
    """Return the table of services, with details below each service."""
    all_nodes: set[str] = set()
    for service in document["services"].values():
        all_nodes.update(service["nodes"])
    nodes = sorted(all_nodes)  # so that the columns are in the same order on every node
    if not nodes:
        return [
            for_caller("this node has no service (with [hb#N] type = OpenHA); to add one: hbmgr add NAME")
        ]
    width = max([len(name) for name in document["services"]] + [8])
    width_by_node = {node: max(len(node), 12) for node in nodes}
    header_line = "  ".join(f"{node:<{width_by_node[node]}}" for node in nodes)
    is_too_wide = len(header_line) + width + 2 > MAX_COLS
    lines = ["services" if is_too_wide else f"{'services':<{width}}  {header_line}".rstrip()]
    for name, service in document["services"].items():
        head = f"{name:<{width}}  "
        if is_too_wide:
            lines += _state_list(head, service)
        else:
            lines.append(f"{head}{_state_columns(service, width_by_node, colours)}".rstrip())
        if with_details:
            for text in detail_texts(document["node"], service, zone):
                lines += wrap_lines("    ", 4, text)
    return lines


def _state_list(head: str, service: st.ServiceStatus) -> list[str]:
    """Return a service's nodes and states as wrapped text."""
    states = st.states_of(service)
    pairs = [f"{node}\0{states.get(node, '')}" for node in _nodes(service)]  # no line breaks at a NUL
    return [line.replace("\0", " ") for line in wrap_lines(head, len(head), ", ".join(pairs))]


def _state_columns(service: st.ServiceStatus, width_by_node: dict[str, int], colours: bool) -> str:
    states = st.states_of(service)
    cells = []
    for node, width in width_by_node.items():
        state = states.get(node, "")
        padding = " " * (width - len(state))  # a format's width would count the colour codes
        cells.append(_colourize(state, _STATE_COLOURS.get(state, ""), colours) + padding)
    return "  ".join(cells)


def _nodes(service: st.ServiceStatus) -> list[str]:
    """Return a service's nodes, rotated so that the node that runs the service comes first."""
    nodes = service["nodes"]
    states = st.states_of(service)
    owner_index = next((index for index, node in enumerate(nodes) if states.get(node) in _OWNING_STATES), 0)
    return [*nodes[owner_index:], *nodes[:owner_index]]


def _successors_text(service: st.ServiceStatus) -> str:
    """Return which nodes are ready for a service, in order, and why the others are not."""
    answers = service["readiness"]
    causes = {node: answers[node]["cause"] for node in _nodes(service) if node in answers}
    ready = ", ".join(node for node, cause in causes.items() if not cause) or "nobody"
    return "; ".join([f"next: {ready}", *(f"not {node}: {cause}" for node, cause in causes.items() if cause)])


def detail_texts(
    node: str,
    service: st.ServiceStatus,
    zone: tzinfo | None = None,
    shows_all: bool = True,
    has_alarm: bool = False,  # True if an alarm on the same screen explains its state
) -> list[str]:
    """Return the details of a service; unless `shows_all`, only those that an ordinary service lacks."""
    own_instance = service["instances"][node]
    freeze_order = own_instance.get("frozen")
    # The rule's sentence names unfreeze, which does not end the agent's own freeze.
    needs_thaw = freeze_order is not None and freeze_order["who"] == FROZEN_BY_AGENT
    needs_reason = shows_all or not (st.runs_on(service) or has_alarm)
    rules = (service["rule"] if needs_reason and not needs_thaw else None, service.get("placement"))
    details = [rule["sentence"] for rule in rules if rule]
    origin = own_instance.get("origin")
    if shows_all and origin:
        details.insert(0, _origin_text(origin, zone))
    if shows_all and len(service.get("readiness", ())) > 1:  # a single spare node is obvious
        details.append(_successors_text(service))
    for spare, age_s in service.get("copy_age_s", {}).items():
        age_text = "missing" if age_s is None else f"{duration_text(round(age_s))} old"
        loss = ": a takeover would lose the changes since then" if (age_s or 0.0) > TIMER_S else ""
        details.append(f"the copy of its data on {spare} is {age_text}{loss}")
    target = service.get("wish")
    if target and (shows_all or target["word"] != "on"):
        details.append(f"target: {target['word']}{order_origin_text(target, zone)}")
    if needs_thaw:
        details.append(f"frozen in the agent of {node}: svcmgr -s {service['service']} thaw")
    elif freeze_order and not _is_same_order(target, freeze_order):
        details.append(f"frozen{order_origin_text(freeze_order, zone)}")
    details += [
        f"{resource['rid']} {resource['answer']}: {resource['rule']['sentence']}"
        for resource in service.get("monitored", ())
        if resource["rule"]["id"] != RESOURCE_UP_RULE and not has_alarm
    ]
    relations = service.get("relations", ())
    details += [relation["text"] for relation in relations if shows_all or not relation["holds"]]
    action = own_instance.get("action")
    if action:
        details.append(_action_text(action))
    if not own_instance.get("confirmed", True):
        details.append("unconfirmed: this node was paused and no peer has answered since")
    return details


def _origin_text(origin: st.Origin, time_zone: tzinfo | None) -> str:
    """Return since when a service runs here: `here since ..., taken over from n1: it was silent`."""
    text = f"here since {local_text(origin['since'], time_zone)}"
    if not origin["source"]:
        return text
    if not origin["is_lost"]:
        return f"{text}, came from {origin['source']}"
    return f"{text}, taken over from {origin['source']}: {origin['why']}"


def order_origin_text(order: st.Order, time_zone: tzinfo | None) -> str:
    """Return who gave an order, and why: ` by root on n1 at ..: maintenance`."""
    time_text = order["when"] and local_text(order["when"], time_zone)
    labelled_values = (("by", order["who"]), ("on", order.get("node")), ("at", time_text))
    origin_text = "".join(f" {name} {value}" for name, value in labelled_values if value)
    return f"{origin_text}: {order['why']}" if order["why"] else origin_text


def _is_same_order(target: st.Order | None, freeze: st.Order) -> bool:
    """Tell whether a service's freeze comes from the same order as its target, which is shown already."""
    return target is not None and (target["who"], target["when"]) == (freeze["who"], freeze["when"])


def _action_text(action: st.ActionStatus) -> str:
    text = f"{action['verb']} action running for {duration_text(action['running_for_s'])}"
    if not action.get("awaits"):
        return text
    time_left_text = duration_text(action["awaits_for_s"])
    return f"{text}: its script has succeeded, and {action['awaits']} has another {time_left_text} to be up"


def links_text(links: Sequence[st.LinkStatus], colours: bool = False) -> str:
    """Return the links, one line per line of the monitor file, with their counters below."""
    lines: list[str] = []
    for link in shown_links(escape_document(links)):
        lines += _link_line(link, colours)
        stat_texts = [f"sent {link['sent']}" if link["role"] == "sender" else f"received {link['received']}"]
        if link["rejected"]:
            stat_texts.append(f"rejected {_rejected_text(link)}")
        if link["errors"]:
            stat_texts.append(f"errors {link['errors']}, last: {link['last_error']}")
        if link["note"]:
            stat_texts.append(str(link["note"]))
        lines += wrap_lines("    ", 4, ", ".join(stat_texts))
    return "\n".join(lines) + "\n" if lines else ""


def use_colours() -> bool:
    """Tell whether to use colours: the output is a terminal, and colours are not disabled."""
    return sys.stdout.isatty() and not os.environ.get("NO_COLOR")
