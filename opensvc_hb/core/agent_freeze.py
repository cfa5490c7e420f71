"""An operator froze a service in the agent of this node: what does the heartbeat do?

The agent refuses to start a frozen service, but still stops it. So while the agent's flag is there, a service
that is stopped here counts as FROZEN_STOP: the other node may start it, and nobody hands it to this node. A
running service continues; an operator who wants to stop it is told to thaw it first.
"""

from __future__ import annotations

from typing import Optional

from opensvc_hb.core.events import AgentFlagsSeen
from opensvc_hb.core.instance import AGENT, Freeze, Instance
from opensvc_hb.core.records import replace
from opensvc_hb.core.reservations_lost import stays_away
from opensvc_hb.core.states import Avail, State
from opensvc_hb.core.turn import Turn, change_state

FROZEN_THERE = Freeze(AGENT, "frozen there", "")


def flags_seen(turn: Turn, event: AgentFlagsSeen) -> None:
    known = turn.state.frozen_in_agent
    turn.update(frozen_in_agent=event.services)
    changed = frozenset(turn.instances) if known is None else known ^ event.services
    turn.dirty.update(changed & turn.instances.keys())


def is_frozen(turn: Turn, name: str) -> bool:
    return name in (turn.state.frozen_in_agent or ())


def follow(turn: Turn, name: str) -> None:
    """Freeze a stopped service while it is frozen in the agent; unfreeze it once it is thawed there."""
    instance = turn.instances[name]
    if turn.state.frozen_in_agent is None or not instance.verified or instance.action is not None:
        return
    if is_frozen(turn, name):
        # A start that the agent refused has changed nothing.
        refused = instance.state is State.START_FAILED and instance.resources is Avail.DOWN
        if refused or instance.state in (State.STOPPED, State.START_READY):
            _move(turn, instance, State.FROZEN_STOP, FROZEN_THERE)
    elif instance.state is State.FROZEN_STOP and instance.freeze and instance.freeze.who == AGENT:
        if stays_away(turn, instance):
            return
        _move(turn, instance, State.UNKNOWN if instance.health.status_unknown else State.STOPPED, None)


def _move(turn: Turn, instance: Instance, target: State, freeze: Optional[Freeze]) -> None:
    reason = "frozen in the agent of this node" if freeze else "thawed in the agent of this node"
    change_state(turn, replace(instance, freeze=freeze), target, reason)
