"""A peer that runs the C program (OpenHA): what its beats report, and what they permit.

It announces states and nothing else: no incarnation, no acknowledgement, no epoch. So there is
no dialogue with it; its rules are times. An offer stands for five seconds, in which both sides see
each other's states, and becomes a start only if the peer kept the service stopped all that time.
What cannot be known is not made up: it is alive while it is heard, never one-way, never LEFT, never
restarting.

Its word is not authentic, so nothing it says stops anything here, and a node that speaks natively
is not taken for a legacy one before its own beats have been silent for the timeout. What it froze
started is maintenance, as on any peer: its silence does not permit a takeover.

Source: OpenHA's start procedure: START_READY, 5 s, both states read again; a secondary rolls back
on any change of the peer's, a primary on STARTED and STARTING. We ask for stopped, unchanged, of both
roles: what the C program would start, we start, some of it 5 s later.
"""

from __future__ import annotations

from typing import Dict, FrozenSet, Iterator, Mapping, Optional, Tuple

from opensvc_hb.core.arrival import arrived_at, link_heard
from opensvc_hb.core.events import LegacyBeat
from opensvc_hb.core.instance import Instance
from opensvc_hb.core.journal_entry import Facts
from opensvc_hb.core.messages import Entry
from opensvc_hb.core.node_state import Legacy, Liveness, NodeState, Peer, RestartPromise
from opensvc_hb.core.records import replace
from opensvc_hb.core.states import PERMISSIVE, State
from opensvc_hb.core.summarise import summary_of
from opensvc_hb.core.turn import Turn

OFFER_S = 5.0  # how long an offer must be open before it may become a start
# The C program's own offer ends within its five seconds, two of its rounds and a beat. A START_READY that
# lasts longer means a service frozen while started, which has the same number.
FROZEN_AFTER_S = 10.0
# For this share of a link's timeout after its beat, the peer cannot have declared us dead on that link.
_TRUSTED_SHARE = 0.6


def take_in(turn: Turn, peer: Peer, event: LegacyBeat) -> Peer:
    """Process a beat of the C program and return the peer; the caller re-evaluates its liveness."""
    legacy = peer.legacy if peer.legacy is not None else Legacy()
    mark = (event.elapsed, event.pid, event.states)
    if legacy.marks.get(event.link_id) == mark:
        return peer
    legacy = replace(legacy, marks={**legacy.marks, event.link_id: mark})
    at = arrived_at(peer, event, turn.now)
    if not legacy.speaks and any(link.up for link in peer.links.values()):
        return replace(peer, legacy=replace(legacy, kept=(event, at)))
    return _believed(turn, replace(peer, legacy=legacy), event, at)


def instead_of_silence(turn: Turn, peer: Peer) -> Peer:
    """If the peer's native beats have timed out, apply a recent beat of the C program from that peer."""
    legacy = peer.legacy
    if legacy is None or legacy.kept is None or any(link.up for link in peer.links.values()):
        return peer
    event, at = legacy.kept
    link = peer.links.get(event.link_id)
    if link is None or turn.now >= at + link.timeout_s:
        return replace(peer, legacy=replace(legacy, kept=None))
    return _believed(turn, peer, event, at)


def _believed(turn: Turn, peer: Peer, event: LegacyBeat, at: float) -> Peer:
    """Return the peer, updated from a beat of the C program that arrived at `at`."""
    legacy = peer.legacy
    assert legacy is not None, "the structure was noted before it is believed"
    if not legacy.speaks:
        turn.journal("", "peer", f"{peer.node} runs the C program", "its beats are OpenHA's structures")
        peer = _forgotten(peer)
        turn.persist()
        turn.all_dirty()
        legacy = Legacy(speaks=True, marks=legacy.marks)
    if turn.state.unconfirmed_from is not None and all(
        known.is_legacy or known.node == peer.node for known in turn.peers.values()
    ):
        turn.update(unconfirmed_from=None)  # no native peer is left to confirm our states
    link = link_heard(turn, peer, event.link_id, at)
    again = not any(known.up for known in peer.links.values())
    links = {**peer.links, link.link_id: link}
    table, changed_at = _table(turn, peer, legacy, event)
    maintenance = _maintenance(peer, table)
    if maintenance != peer.maintenance:
        turn.persist()
    return replace(
        peer,
        links=links,
        maintenance=maintenance,
        legacy=replace(legacy, changed_at=changed_at, kept=None),
        heard=True,
        heard_from_at=at if again else peer.heard_from_at,
        table=table,
        table_current=True,
        has=frozenset(table),
        trusted_until=max(peer.trusted_until, at + _TRUSTED_SHARE * link.timeout_s),
        confirmed_dead=False,
        drain=None,
        claim=None,
    )


def _forgotten(peer: Peer) -> Peer:
    """Return the peer with all data from native beats cleared, except its highest incarnation."""
    return replace(
        peer.without_dialogue(),
        promise=RestartPromise(),
        unended=frozenset(),
        config_digest=b"",
        longest_timeout_s=0.0,
        slot=None,
        ails=False,
    )


def _table(
    turn: Turn, peer: Peer, legacy: Legacy, event: LegacyBeat
) -> Tuple[Mapping[str, Entry], Mapping[str, float]]:
    """Return the peer's table for the services configured here, and when each state last changed."""
    table: Dict[str, Entry] = {}
    changed_at: Dict[str, float] = {}
    for name, said in event.states:
        if name not in turn.config.services:
            continue
        before = peer.table.get(name)
        state = _meant(said, before, legacy.changed_at.get(name, turn.now), turn.now)
        same = before is not None and before.state is state
        table[name] = before if before is not None and same else Entry(name, state, 0, 0)
        # An offer that turns out to be a freeze is no change of state on the peer.
        unmoved = same or (before is not None and before.state is said)
        changed_at[name] = legacy.changed_at.get(name, turn.now) if unmoved else turn.now
        if not same:
            was = before.state.name if before is not None else State.UNKNOWN.name
            facts = Facts(peer.node, before=was, after=state.name)
            turn.journal(name, "peer state", f"{peer.node}: {was} -> {state.name}", facts=facts)
            turn.dirty.add(name)
    turn.dirty.update(set(peer.table) - set(table))
    return table, changed_at


def _maintenance(peer: Peer, table: Mapping[str, Entry]) -> FrozenSet[str]:
    """Return the peer's FROZEN_START services, and those in maintenance that its table omits."""
    frozen = frozenset(name for name, entry in table.items() if entry.state is State.FROZEN_START)
    return frozen | (peer.maintenance - frozenset(table))


def _meant(said: State, before: Optional[Entry], since: float, now: float) -> State:
    """Distinguish START_READY from FROZEN_START, for which the C program has one number."""
    if said is not State.START_READY or before is None:
        return said
    if before.state in (State.STARTED, State.FROZEN_START):
        return State.FROZEN_START
    stands = before.state is State.START_READY and now - since >= FROZEN_AFTER_S
    return State.FROZEN_START if stands else said


def never_starts(peer: Peer, service: str) -> bool:
    """Tell whether a service is FROZEN_STOP on an OpenHA peer, which then never starts it."""
    # Source: OpenHA's table of decisions; its init script declares all but FROZEN_STOP to be STOPPED.
    return peer.state_of(service) is State.FROZEN_STOP


def settles(peer: Peer, instance: Instance, now: float) -> bool:
    """Tell whether our offer has been open long enough for a start against an OpenHA peer."""
    at = settles_at(peer, instance)
    return at is not None and at <= now < peer.trusted_until


def settles_at(peer: Peer, instance: Instance) -> Optional[float]:
    """Return when our offer permits a start if the peer's state stays; None if it cannot."""
    legacy, offer, theirs = peer.legacy, instance.next_start.offer, peer.state_of(instance.service)
    if legacy is None or not legacy.speaks or offer is None or theirs not in PERMISSIVE:
        return None
    return max(offer.made_at, legacy.changed_at.get(instance.service, offer.made_at)) + _offer_s(peer)


def _offer_s(peer: Peer) -> float:
    """Return how long an offer must be open for the peer to see it and for us to see the reaction."""
    # The peer reads its disks only once in a timeout, and does not report which of our links it hears. If we
    # hear it only on disks, we assume the same of the peer.
    up = [link for link in peer.links.values() if link.up]
    slow = [link.timeout_s for link in up] if up and all(_is_disk(link.link_id) for link in up) else []
    return OFFER_S + max(slow, default=0.0)


def _is_disk(link_id: str) -> bool:
    return link_id.partition(":")[0] in ("dio", "disk")


def look_again(turn: Turn) -> None:
    """Re-evaluate open offers if a peer runs the C program: such offers succeed by waiting."""
    if any(peer.is_legacy for peer in turn.peers.values()):
        turn.dirty.update(turn.summary().offering)


def changes_at(state: NodeState) -> Iterator[Optional[float]]:
    for peer in state.peers.values():
        if peer.is_legacy and peer.liveness is Liveness.ALIVE:
            yield from (settles_at(peer, state.instances[name]) for name in summary_of(state).offering)
