"""Has a worker read the files and probe the addresses of the services that may start here soon.

It takes 0.6 s to find out whether another host has an address. So the network is asked in advance: near the
end of a peer's timeout, and while a living peer stops a service that would start here, or waits for that
service's link (`link_wait`). A start uses the answer if it is young enough. No resource is changed.
"""

import itertools
import math
from collections.abc import Iterator, Sequence, Set

from opensvc_hb.core.lease import renewal
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.messages import Entry
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer, Phase
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import PERMISSIVE, State
from opensvc_hb.core.queries.owners import listed_peers
from opensvc_hb.core.queries.silence_times import claimable_at, silence_deadline
from opensvc_hb.core.rules.situation import ProofState, Situation, Verdict
from opensvc_hb.core.rules.state_groups import HEARD_ANY_WAY
from opensvc_hb.core.rules.table import decide
from opensvc_hb.core.services.negotiation import make_situation
from opensvc_hb.core.turn import Turn

# How long before a peer's timeout the prefetch runs: a fraction of the timeout, capped in seconds.
LEAD_TIMEOUT_SHARE = 0.45
LEAD_MAX_S = 1.2
PROBE_VALID_S = 8.0  # how long the result of an address probe stays valid
PROBES_MAX = 100  # the most network probes per step: the runner's workers make so many at once

_START_VERDICTS = frozenset({Verdict.OFFER, Verdict.WAIT, Verdict.START})


def prefetch_likely_starts(turn: Turn) -> None:
    """Ask in advance for the services that may start here soon."""
    services = turn.config.services
    late_peers = {peer.node for peer in turn.peers.values() if _is_nearly_silent(turn, peer)}
    prefetch_times = _unused_prefetches(turn, late_peers)
    new_names = [name for name in _likely_takeovers(turn, late_peers) if name not in prefetch_times]

    def likely_starts(needs_probe: bool) -> Iterator[str]:
        for name in new_names:
            if services[name].asks_ahead != needs_probe:
                continue
            if _would_start(turn.current(), turn.instances[name], late_peers, turn.now):
                yield name

    probed_names = list(itertools.islice(likely_starts(needs_probe=True), PROBES_MAX))
    unprobed_names = [] if prefetch_times else list(likely_starts(needs_probe=False))
    new_times = dict.fromkeys(probed_names + unprobed_names, turn.now)
    if new_times or len(prefetch_times) < len(turn.state.prefetched):
        turn.state = replace(turn.state, prefetched={**prefetch_times, **new_times})
    if new_times:
        turn.effects.append(fx.PrefetchServices(tuple(services[name].svcname for name in new_times)))


def _unused_prefetches(turn: Turn, late_peers: Set[str]) -> dict[str, float]:
    """Return the times of the prefetches that are still valid; a start uses its own up."""
    # A peer that falls silent may have got its link back since an earlier probe, and then still answers.
    valid_from = max((_prefetch_at(turn.state, turn.peers[node]) for node in late_peers), default=-math.inf)
    times = {}
    for name, at in turn.state.prefetched.items():
        instance = turn.instances.get(name)
        is_valid = valid_from <= at and turn.now < at + PROBE_VALID_S
        if is_valid and instance is not None and instance.state is not State.STARTED:
            times[name] = at
    return times


def changes_at(state: NodeState) -> Iterator[float]:
    """Yield when each peer will have been silent long enough for the address probe."""
    return (_prefetch_at(state, peer) for peer in state.peers.values())


def _prefetch_at(state: NodeState, peer: Peer) -> float:
    takeover_at = claimable_at(state, peer) if renewal.uses_lease(state) else silence_deadline(state, peer)
    return takeover_at - min(LEAD_TIMEOUT_SHARE * state.config.longest_timeout_s, LEAD_MAX_S)


def _likely_takeovers(turn: Turn, silent_nodes: Set[str]) -> Sequence[str]:
    """Return the services that may be left to this node soon, in the order in which they would start."""
    if turn.state.phase is not Phase.RUNNING:
        return ()
    if silent_nodes:
        return turn.summary().idle
    stopping_names = set()
    for peer in turn.peers.values():
        for name, entry in peer.table.items():
            if _is_leaving(entry):
                stopping_names.add(name)
    return sorted(stopping_names.intersection(turn.instances)) if stopping_names else ()


def _is_leaving(entry: Entry) -> bool:
    return entry.state is State.STOPPING or (entry.state is State.STARTED and entry.disk_question != 0)


def _is_nearly_silent(turn: Turn, peer: Peer) -> bool:
    is_heard = peer.liveness in HEARD_ANY_WAY and not peer.is_openha
    return is_heard and turn.now >= _prefetch_at(turn.state, peer)


def _would_start(state: NodeState, instance: Instance, silent_nodes: Set[str], now: float) -> bool:
    """Tell whether a service would start here if its only peer were dead or had stopped the service."""
    peers = listed_peers(state, instance.service)
    if len(peers) != 1 or not instance.verified or instance.action is not None:
        return False
    (peer,) = peers
    situation: Situation = make_situation(state, instance, peer, now)
    if peer.node in silent_nodes:
        proof = ProofState.PASSED if renewal.uses_lease(state) else ProofState.NONE
        return decide(replace(situation, liveness=Liveness.UNKNOWN, proof=proof)).verdict is Verdict.START
    entry = peer.table.get(instance.service)
    peer_stops = entry is not None and (_is_leaving(entry) or entry.state in PERMISSIVE)
    return peer_stops and decide(replace(situation, peer=State.STOPPED)).verdict in _START_VERDICTS
