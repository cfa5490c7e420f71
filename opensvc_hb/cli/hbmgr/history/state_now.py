"""What is a service's current state, if it differs from the outcome of its last move? Pure.

Without this, an operator who asks why a service is down would mistake an old move for the answer.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Collection, Optional

from opensvc_hb.cli.hbmgr.text import alarm_lines, services_lines
from opensvc_hb.node.findings import findings_of
from opensvc_hb.node.status_types import NodeStatus, states_of
from opensvc_hb.parsing.printable import escape_document

if TYPE_CHECKING:
    from opensvc_hb.cli.hbmgr.history.story import Story

_RUNNING_STATES = ("STARTED", "FROZEN_START", "STARTING")


def current_states(status: Optional[NodeStatus], hb_names: Collection[str]) -> dict[str, str]:
    """Return a service's state on each node; {} if no daemon answered or the service is unknown."""
    services = status["services"] if status is not None else {}
    return next((states_of(services[name]) for name in hb_names if name in services), {})


def current_state_lines(
    status: Optional[NodeStatus], names: Collection[str], move_story: Optional[Story], colours: bool = False
) -> list[str]:
    """Return a service's current state and alarms; [] if it runs only where its last move ended."""
    states = current_states(status, names)
    up_nodes = [node for node, state in states.items() if state in _RUNNING_STATES]
    if status is None or not states or (move_story is not None and up_nodes == [move_story.outage.target]):
        return []
    name = next(name for name in names if name in status["services"])
    findings = [finding for finding in findings_of(status) if finding["service"] == name]
    service_status: NodeStatus = escape_document(
        {**status, "services": {name: status["services"][name]}, "findings": findings}
    )
    my_node = service_status["node"]
    text = ", ".join(f"{states[node]} on {node}" for node in sorted(states, key=lambda node: node != my_node))
    alarms = alarm_lines(service_status, colours)
    details = alarms or services_lines(service_status)[2:]  # skip the lines of states
    lines = [f"now: {name} is {text}", *details, ""]
    return [*lines, "before that"] if move_story is not None else lines
