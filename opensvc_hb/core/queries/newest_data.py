"""Finds the node with the newest data of a service with copies: the node that ran the service last.

The epochs tell that, and no clock does. A restored node is no source of data, whatever its epoch. The answers
only delay a start, and permit none. Pure.
"""

from typing import NamedTuple

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer
from opensvc_hb.core.queries.groups import with_followers
from opensvc_hb.core.queries.owners import listed_peers
from opensvc_hb.core.queries.silence_times import last_readable_at

# A much larger table would not fit into a slot, and would make each beat costly.
SLOT_SERVICES_MAX = 32
# A takeover may lose the writes of about a minute. If a node has missed more, a person decides.
MISSED_MAX_S = 60


class MissedData(NamedTuple):
    """A peer has run a service for a long time after our last copy."""

    node: str
    seconds: int  # for so long at most, by the peer's run time


def keeps_epochs_in_slot(config: Config) -> bool:
    """Tell whether each beat has the table, so that a node that boots alone can see that it ran last."""
    return config.has_copies and bool(config.lease_links) and len(config.services) <= SLOT_SERVICES_MAX


def has_copied_data(state: NodeState, name: str) -> bool:
    """Tell whether a service has copies, or chooses the node for a follower that has copies."""
    services = state.config.services
    members = with_followers(state, (name,))
    return any(services[member].copy_limit_s for member in members if member in services)


def has_newest_data(state: NodeState, name: str) -> bool:
    instance = state.instances[name]
    return 0 < instance.epoch == instance.highest_epoch and has_copied_data(state, name)


def peer_with_newest_data(state: NodeState, name: str) -> Peer | None:
    """Return the live peer that ran a service last, unless that peer is handing the service over."""
    instance = state.instances[name]
    # Only for these services does a peer without copies announce a switch. Any other switch would wait here.
    is_announced = state.config.services[name].has_start_order or name in state.config.relations.tied
    for peer in listed_peers(state, name):
        entry = peer.table.get(name)
        if entry is None or peer.liveness is not Liveness.ALIVE or entry.switchover_to or peer.is_restored:
            continue
        ran_last = entry.epoch > instance.epoch and entry.epoch >= instance.highest_epoch
        if ran_last and (entry.has_copies or is_announced):
            return peer
    return None


def missed_data(state: NodeState, name: str) -> MissedData | None:
    """Return what a start here would lose of a service's data or its followers'; None if that is little."""
    if not state.config.has_copies:
        return None
    for member in with_followers(state, (name,)):
        if member not in state.instances or state.config.services[member].copies_may_lag:
            continue
        for peer in listed_peers(state, member):
            gap_s = _copy_gap_s(state, member, peer)
            # If the copies fail while both nodes hear each other, an alarm has told of it, and a takeover
            # goes on as announced.
            heard_s = 0.0 if peer.found_table else max(0.0, last_readable_at(peer) - peer.heard_since)
            if gap_s - heard_s > MISSED_MAX_S:
                return MissedData(peer.node, gap_s)
    return None


def _copy_gap_s(state: NodeState, name: str, peer: Peer) -> int:
    """Return for how long the peer that ran a service last has sent us no copy, unless it hands it over."""
    entry = peer.last_entry(name)
    if entry is None or peer.is_restored or entry.epoch <= state.instances[name].epoch:
        return 0
    since_s = entry.copy_gap_since_s(state.config.node)
    return 0 if since_s is None or entry.switchover_to == state.config.node else peer.run_time_s - since_s


def unheard_peer(state: NodeState, name: str) -> Peer | None:
    """Return a peer that may still be booting, and that may have run a service after this node."""
    for peer in listed_peers(state, name):
        in_slot = peer.found_table.get(name)
        is_older = in_slot is not None and in_slot.highest_epoch <= state.instances[name].epoch
        if peer.liveness is Liveness.WAITING and not is_older:
            return peer
    return None
