"""What is a service's current state, if it differs from the outcome of its last move? Pure.

Without this, an operator who asks why a service is down would mistake an old move for the answer.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Collection, Dict, List, Optional

from opensvc_hb.cli.hbmgr.text import alarm_lines, services_lines
from opensvc_hb.printable import readable
from opensvc_hb.status_types import NodeStatus, states_of

if TYPE_CHECKING:
    from opensvc_hb.cli.hbmgr.history.story import Story

_RUNS = ("STARTED", "FROZEN_START", "STARTING")


def states_now(status: Optional[NodeStatus], names: Collection[str]) -> Dict[str, str]:
    """Return a service's state on each node; {} if no daemon answered or the service is unknown."""
    services = status["services"] if status is not None else {}
    return next((states_of(services[name]) for name in names if name in services), {})


def present_lines(
    status: Optional[NodeStatus], names: Collection[str], story: Optional[Story], colours: bool = False
) -> List[str]:
    """Return a service's current state and alarms; [] if it runs only where its last move ended."""
    states = states_now(status, names)
    runs_on = [node for node, state in states.items() if state in _RUNS]
    if status is None or not states or (story is not None and runs_on == [story.outage.target]):
        return []
    name = next(name for name in names if name in status["services"])
    alarms = [alarm for alarm in status["alarms"] if alarm["service"] == name]
    document: NodeStatus = readable(
        {**status, "services": {name: status["services"][name]}, "alarms": alarms}
    )
    own = document["node"]
    known = ", ".join(f"{states[node]} on {node}" for node in sorted(states, key=lambda node: node != own))
    why = alarm_lines(document, colours) or services_lines(document)[2:]  # skip the lines with the states
    lines = [f"now: {name} is {known}", *why, ""]
    return [*lines, "before that"] if story is not None else lines
