"""Lists the nodes on which a service may run, or has resources up. An agent asks before it acts. Pure."""

from collections.abc import Iterator

from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.states import RUNNING, State
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.peers.fencing import is_pinned_to_peer
from opensvc_hb.core.queries.owners import rivals
from opensvc_hb.core.queries.takeover_candidates import may_report


def may_run_on(state: NodeState, instance: Instance) -> Iterator[str]:
    """Yield each node that is not known to keep a service stopped."""
    service_name = instance.service
    if not instance.verified or instance.state is not State.FROZEN_STOP:
        yield state.config.node
    target_is_off = instance.target is not None and instance.target.state is TargetState.OFF
    for peer in rivals(state, instance):
        peer_entry = peer.table.get(service_name)
        if peer.liveness is not Liveness.ALIVE:  # an absent peer learns the target state on return
            kept_stopped = target_is_off and peer.is_gone and not is_pinned_to_peer(state, peer, service_name)
        elif peer_entry is None:  # the peer lacks the service's file, or is still probing the service
            kept_stopped = not may_report(state.config, peer, state.step_at)
        else:
            kept_stopped = peer_entry.state is State.FROZEN_STOP
        if not kept_stopped:
            yield peer.node


def peers_with_resources(state: NodeState, service_name: str) -> Iterator[str]:
    """Yield each peer that reports resources of a service as up, even if the service is stopped there."""
    for peer in state.peers.values():
        entry = peer.table.get(service_name)
        if entry is None or peer.is_gone or not entry.resources_up:
            continue
        if entry.state in RUNNING or peer.follows_targets:  # OpenHA always reports its resources as up
            yield peer.node
