"""Finds a node that could take a service over from this node now, or the reason why none can.

Checked before an operator, a leaving node or the resource monitor stops a service here, and by `hbmgr check`.
Only a peer's own beats count: they report its state, and why a start would fail there. Pure.
"""

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from opensvc_hb.core.model.config import Config, Service
from opensvc_hb.core.model.edge import UnprovenCheck, decode_unproven_check, id_of_check
from opensvc_hb.core.model.instance import Instance, check_without_result, obstacle
from opensvc_hb.core.model.messages import UNABLE_MARKS, Entry
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer
from opensvc_hb.core.model.states import FAILED, FROZEN, PERMISSIVE, UP, State, Status
from opensvc_hb.core.model.target import allows_running
from opensvc_hb.core.queries.groups import newest_target
from opensvc_hb.core.queries.relations import excluded_by_relation, nodes_in
from opensvc_hb.core.queries.remedy import command_for_peer
from opensvc_hb.core.queries.summarise import start_delay


class TakeoverReadiness(enum.Enum):
    """Can another node take the service? The best answer comes first."""

    # The node is heard, hears us, has the service stopped and not frozen, and reports no obstacle to a start.
    READY = "ready"
    UNFIT = "unfit"  # the node is ready, but a check has not passed there: only a takeover uses it
    EXCLUDED = "excluded"  # the node is in standby, or a hard affinity rules it out
    BUSY = "busy"  # the node reports a state from which it cannot take over, or none
    FROZEN = "frozen"
    FAILED = "failed"  # the service's start or stop failed on the node
    UNABLE = "unable"  # a start there would fail: bad file, start script, interface or device
    UNHEARD = "unheard"  # silent, or heard in one direction only
    NOBODY = "nobody"  # no other node may run the service


@dataclass(frozen=True)
class Candidate:
    """Another node of a service."""

    node: str
    readiness: TakeoverReadiness
    why: str = ""  # why the node cannot take the service, one line; "" if it can
    remedy: str = ""  # the command to run on that node; "" for none

    def can_take(self, even_unfit: bool = False) -> bool:
        """Tell whether the node can take the service now; with `even_unfit` its checks do not matter."""
        return even_unfit if self.readiness is TakeoverReadiness.UNFIT else not self.why

    @property
    def text(self) -> str:
        """Return why the node cannot take the service, and what to do about that."""
        return f"{self.why}; there: {self.remedy}" if self.remedy else self.why


_OWNING = frozenset({State.START_READY, State.STARTING, State.STARTED, State.FROZEN_START})
_UNHEARD_TEXTS: Mapping[Liveness, str] = {
    Liveness.ONE_WAY: "does not hear this node",
    Liveness.RESTARTING: "is not heard while its daemon restarts",
    Liveness.LEFT: "has left",
}


def why_barred(state: NodeState, name: str, node: str) -> str:
    """Return why a service must not start on a node, this one or a peer; "" if it may."""
    return (
        f"{node} is in maintenance mode"
        if state.in_standby(node)
        else excluded_by_relation(state, name, node)
    )


def failed_check(state: NodeState, name: str, node: str) -> str:
    """Return the check of a service that fails on a node, this one or a peer; "" for none."""
    if node == state.config.node:
        return state.instances[name].health.failed_check if name in state.instances else ""
    peer_entry = state.peers[node].table.get(name) if node in state.peers else None
    return "" if peer_entry is None else peer_entry.failed_check


def is_no_worse(state: NodeState, name: str, node: str, must_pass: str = "") -> bool:
    """Tell whether each check that may fail on an unfit node also fails where the service runs.

    Such a check is no reason against a move: a gateway that is away for all nodes stops nothing.
    """
    if name not in state.config.services:  # a follower that only other nodes have: its checks are unknown
        return False
    required = state.config.services[name].required_checks
    first_id = id_of_check(failed_check(state, name, node))
    if first_id not in required:
        return False
    if node == state.config.node:
        may_fail = {first_id, *_known_failures(state, name, node)}
    else:  # a peer reports only its first failure
        may_fail = set(required[required.index(first_id) :])
    owners = set(nodes_in(state, name, UP)) - {node}
    return any(may_fail <= _known_failures(state, name, owner) - {must_pass} for owner in owners)


def _known_failures(state: NodeState, name: str, node: str) -> set[str]:
    if node != state.config.node:
        return {id_of_check(failed_check(state, name, node))}
    required = state.config.services[name].required_checks
    checks = state.instances[name].health.checks
    return {check.rid for check in checks if check.status is Status.DOWN and check.rid in required}


def unproven_check(state: NodeState, name: str, node: str) -> UnprovenCheck | None:
    """Return the check that cannot run on a node, has no result, or is late to answer."""
    instance = state.instances.get(name)
    if node == state.config.node:
        return None if instance is None else check_without_result(state.config.services[name], instance)
    entry = state.peers[node].table.get(name) if node in state.peers else None
    if entry is None:
        return None
    is_unanswered = instance is not None and 0 < entry.check_answer < instance.health.check_round.requested
    if is_unanswered and is_check_overdue(state, name):
        return UnprovenCheck("its checks give no new result")
    return decode_unproven_check(entry.unproven_check)


def is_check_overdue(state: NodeState, name: str) -> bool:
    """Tell whether the time to answer this node's last request for a service's checks is over."""
    requested_at = state.instances[name].health.check_round.requested_at
    return state.step_at >= requested_at + state.config.check_limit_s(name)


def start_failed_on(state: NodeState, names: Sequence[str], node: str) -> bool:
    """Tell whether the last start of one of these services on a peer has failed."""
    table = state.peers[node].table
    return any(table[name].start_failed for name in names if name in table)


def node_obstacle(state: NodeState, name: str, node: str) -> str:
    """Return why a node, this one or a peer, cannot start a service, apart from checks and relations."""
    service = state.config.services.get(name) or Service(name, name, state.config.peers)
    if node not in service.nodes or node not in state.config.nodes:
        return f"{node} is not one of its nodes"
    if node in state.peers:
        candidate = _rate_candidate(state, service, node, heeds_relations=False)
        return "" if candidate.can_take(even_unfit=True) else candidate.text
    instance = state.instances[name]
    is_thawing = instance.freeze is not None and instance.freeze.until_on and _is_turned_on(state, instance)
    if instance.state is State.FROZEN_STOP and not is_thawing:
        return refusal(state, name) or "it is FROZEN_STOP here: unfreeze it first"
    if instance.state not in PERMISSIVE:
        return f"it is {instance.state.name} here"
    why = _local_obstacle(state, instance)
    if why:
        return f"{node} cannot start it: {why}"
    return f"{node} is in maintenance mode" if state.in_standby() else ""


def _is_turned_on(state: NodeState, instance: Instance) -> bool:
    target = newest_target(state, instance.service)
    return target is not None and allows_running(target)


def _local_obstacle(state: NodeState, instance: Instance) -> str:
    service = state.config.services[instance.service]
    why = obstacle(service, instance) or instance.health.missing_prerequisite or start_delay(state, instance)
    return refusal(state, instance.service) or why


def candidates(state: NodeState, name: str) -> tuple[Candidate, ...]:
    """Return the service's other nodes in their configured order, each with its readiness to take over."""
    service = state.config.services[name]
    return tuple(_rate_candidate(state, service, node) for node in service.nodes if node in state.peers)


def could_take(state: NodeState, name: str, node: str, even_unfit: bool = False) -> bool:
    return _rate_candidate(state, state.config.services[name], node).can_take(even_unfit)


def why_no_candidate(state: NodeState, name: str) -> str:
    """Return why no other node could take a service over, with the remedies; "" if one could."""
    peer_candidates = candidates(state, name)
    if any(candidate.can_take(even_unfit=True) for candidate in peer_candidates):
        return ""
    return "; ".join(candidate.text for candidate in peer_candidates) or "no other node may run it"


def outage_reason(state: NodeState, name: str) -> str:
    """Return why no other node takes a service stopped here; "" if one runs it or could."""
    live_peers = [peer for peer in state.peers.values() if peer.liveness is Liveness.ALIVE]
    return "" if any(peer.state_of(name) in _OWNING for peer in live_peers) else why_no_candidate(state, name)


def start_obstacles(state: NodeState, instance: Instance) -> dict[str, str]:
    """Return for each node, this one first, why it could not start the service now; "" if it could."""
    local = _local_obstacle(state, instance) or why_barred(state, instance.service, state.config.node)
    peers = candidates(state, instance.service)
    peer_obstacles = {peer.node: "" if peer.can_take(even_unfit=True) else peer.text for peer in peers}
    return {state.config.node: local, **peer_obstacles}


# How long a daemon that was just heard may probe its services before it reports them.
FIRST_REPORT_WITHIN_S = 60.0


def may_report(config: Config, peer: Peer, now: float) -> bool:
    """Tell whether a peer that does not report a service may still be probing it."""
    # With two nodes, equal configurations mean equal services. With more nodes, the services may differ.
    if len(config.nodes) <= 2:
        return peer.config_digest == config.digest
    return not peer.table and now < peer.heard_since + FIRST_REPORT_WITHIN_S


def thaw_hint(svcname: str) -> str:
    """Return the advice to thaw a service that is frozen in the agent."""
    return f"in the agent of this node: thaw it there (svcmgr -s {svcname} thaw)"


def refusal(state: NodeState, name: str) -> str:
    """Return why this node's agent would refuse to stop a service, with the remedy; "" if it would not."""
    service = state.config.services[name]
    if name in (state.frozen_in_agent or ()):
        return f"it is frozen {thaw_hint(service.svcname)}"
    if service.is_disabled:
        svc_cmd = f"svcmgr -s {service.svcname}"
        return f"its file here disables it: enable it ({svc_cmd} enable), or stop it by hand ({svc_cmd} stop)"
    return ""


def _rate_candidate(state: NodeState, service: Service, node: str, heeds_relations: bool = True) -> Candidate:
    peer = state.peers[node]
    if peer.liveness is not Liveness.ALIVE:
        reason = f"{node} {_UNHEARD_TEXTS.get(peer.liveness, 'is not heard')}"
        return Candidate(node, TakeoverReadiness.UNHEARD, reason)
    if peer.promise.within_s > 0:  # it counts as alive for one more timeout, but starts nothing
        return Candidate(node, TakeoverReadiness.UNHEARD, f"{node} {_UNHEARD_TEXTS[Liveness.RESTARTING]}")
    if peer.table_error is not None:
        reason = f"the states that {node} sends cannot be read"
        return Candidate(node, TakeoverReadiness.UNHEARD, reason)
    entry = peer.table.get(service.name)
    if entry is None:
        reason = f"{node} does not have it, or has it disabled"
        return Candidate(node, TakeoverReadiness.UNABLE, reason, "hbmgr check")
    remedy_command = command_for_peer(peer, service.name)
    if entry.state is State.FROZEN_STOP and entry.problem:
        command = f"svcmgr -s {service.svcname} thaw"
        return Candidate(node, TakeoverReadiness.FROZEN, f"{node}: {entry.problem}", command)
    if entry.state in FROZEN:
        return Candidate(node, TakeoverReadiness.FROZEN, f"it is frozen on {node}", remedy_command)
    if entry.state is State.STOPPED and (heeds_relations or state.in_standby(node)):
        reason = why_barred(state, service.name, node)
        if reason:
            return Candidate(node, TakeoverReadiness.EXCLUDED, reason)
    is_unfit = entry.state is State.STOPPED and entry.failed_check
    if is_unfit and not is_no_worse(state, service.name, node):
        return Candidate(node, TakeoverReadiness.UNFIT, f"on {node} {entry.failed_check}")
    if _cannot_start(entry) and entry.state not in _OWNING and not is_unfit:
        command = "hbmgr check" if entry.file_digest in UNABLE_MARKS else f"hbmgr status {service.name}"
        return Candidate(
            node, TakeoverReadiness.UNABLE, f"{node} cannot start it: {why_unable(entry)}", command
        )
    if entry.state is State.STOPPED:
        doubt = unproven_check(state, service.name, node)
        if doubt is not None:
            return Candidate(node, TakeoverReadiness.UNFIT, f"on {node} {doubt.text}")
        return Candidate(node, TakeoverReadiness.READY)
    readiness = TakeoverReadiness.FAILED if entry.state in FAILED else TakeoverReadiness.BUSY
    return Candidate(node, readiness, f"{node} has it {entry.state.name}", remedy_command)


def _cannot_start(entry: Entry) -> bool:
    return entry.file_digest in UNABLE_MARKS or bool(entry.problem)


def why_unable(peer_entry: Entry) -> str:
    """Return why a node cannot start a service; a general text if its release reports no reason."""
    return peer_entry.problem or "its file there is gone or wrong, or another service has what it wants"
