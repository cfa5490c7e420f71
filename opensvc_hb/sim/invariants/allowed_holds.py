"""Which rows may keep a service down once all faults are over? Only a few, and each asks for an operator.

A service that no node runs although all is well either waits for an operator, or shows a bug in the core.
These are the rows that may make it wait, each with the reason why no node decides by itself, and with the
operator's command that the row asks for. `liveness` runs that command, and then the service must run.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Callable, Mapping, Optional

from opensvc_hb.core.model.config import TakeoverPolicy
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.messages import node_tag
from opensvc_hb.core.model.states import Avail, State
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.queries.summarise import resources_up
from opensvc_hb.core.rules.situation import Rule
from opensvc_hb.core.services.negotiation import matching_rule
from opensvc_hb.sim.cluster.disk_threads import beat_in_slot
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.world import World
from opensvc_hb.sim.invariants.relations import unmet_here


@dataclass(frozen=True)
class Hold:
    """A row that may keep a service down."""

    why: str  # why the cluster cannot resolve this without an operator
    operator_command: str  # the command that resolves it; "" if that command is due on the other node
    # checks that the rule's reason is really true in the simulated world
    is_justified: Callable[[World, Host, Instance], bool]


def _always_true(_world: World, _host: Host, _instance: Instance) -> bool:
    return True


def _is_frozen(_world: World, _host: Host, instance: Instance) -> bool:
    """Tell whether the instance has a freeze that names an author or a reason."""
    return instance.freeze is not None and bool(instance.freeze.who or instance.freeze.reason)


def _has_failed_start(_world: World, host: Host, instance: Instance) -> bool:
    """Tell whether the start failed, and either left resources active or the target is held."""
    is_target_held = instance.target is not None and instance.target.state is TargetState.HELD
    is_status_clear = host.runner.probe(instance.service) in (Avail.UP, Avail.DOWN)
    return instance.service in host.runner.failed and (is_target_held or not is_status_clear)


def _is_active(_world: World, host: Host, instance: Instance) -> bool:
    """Tell whether resources are still active on the host, or an operator ordered the stop."""
    # After a forced stop has failed, the daemon must clear the failure itself once nothing is active.
    return host.runner.probe(instance.service) is not Avail.DOWN or instance.service not in host.force_stopped


def _is_active_elsewhere(world: World, host: Host, instance: Instance) -> bool:
    """Tell whether another node may still have resources of the service active."""
    cores = [peer.core for peer in world.hosts.values() if peer is not host and peer.core is not None]
    peer_insts = [core.instances[instance.service] for core in cores if instance.service in core.instances]
    return any(inst.state is State.STOP_FAILED or resources_up(inst) for inst in peer_insts)


def _is_slot_stale(world: World, host: Host, _instance: Instance) -> bool:
    """Tell whether a peer fell silent before it wrote its current incarnation to its slot."""
    assert host.core is not None, "it shows a row"
    slot_beats = [(beat_in_slot(world, node), peer) for node, peer in host.core.peers.items()]
    return any(beat is None or beat.incarnation < peer.incarnation for beat, peer in slot_beats)


def _was_confirmed_dead(world: World, host: Host, _instance: Instance) -> bool:
    """Tell whether a peer's slot says that this node was confirmed dead."""
    assert host.core is not None, "it shows a row"
    slot_beats = [beat_in_slot(world, node) for node in host.core.peers]
    return any(beat is not None and node_tag(host.config.node) in beat.dead_node_tags for beat in slot_beats)


def _retry_must_wait(world: World, host: Host, instance: Instance) -> bool:
    """Tell whether another node may have the service active, or this node is in standby."""
    assert host.core is not None, "it shows a row"
    return _is_active_elsewhere(world, host, instance) or host.core.in_standby()


def _may_not_retry(world: World, host: Host, instance: Instance) -> bool:
    """Tell whether a retry is unsafe: a peer may run it, would lose its disks, or a person must decide."""
    if _retry_must_wait(world, host, instance):
        return True
    assert host.core is not None, "it shows a row"
    unfenced_peers = [peer for peer in host.core.peers.values() if not peer.confirmed_dead]
    must_ask = host.config.policies.takeover is TakeoverPolicy.ASK
    return bool(unfenced_peers) and (must_ask or host.config.services[instance.service].reserves)


def _is_related(_world: World, host: Host, instance: Instance) -> bool:
    return host.core is not None and bool(unmet_here(host.core, instance.service))


# The rules that may keep a service down while both nodes are present, by rule ID.
HOLDS: Mapping[str, Hold] = {
    "O4": Hold("somebody froze it", "unfreeze {service} on {node}", _is_frozen),
    "O5": Hold("somebody works on it", "unfreeze {service} on {node}", _is_frozen),
    "D11": Hold("operators want it off, or as it is", "on {service} on {node}", _always_true),
    "O6": Hold("its start left something here", "{retry} {service} on {node}", _has_failed_start),
    "O7": Hold("what is left of it here may write to its data", "{retry} {service} on {node}", _is_active),
    "S5": Hold("what is left of it there may write to its data", "", _is_active_elsewhere),
    "O15": Hold("its start has failed here, and S5 or a standby forbids a retry", "", _retry_must_wait),
    "O9": Hold("nobody asked to have it watched", "retry {service} on {node}", _always_true),
    "O17": Hold("somebody has it up there", "switch {service} on {node}", _always_true),
    "S4": Hold("the same, on the other node", "", _always_true),
    "Y2": Hold("somebody works on this node", "standby {node} on {node} online", _always_true),
    "Y3": Hold("the same, and no other node can take it", "standby {node} on {node} online", _always_true),
    **dict.fromkeys(("R1", "R2", "R3"), Hold("a relation", "start {service} on {node} force", _is_related)),
}

# The rules that may keep a service down when the other node is gone for good, by rule ID.
OUTAGES_WITHOUT_PEER: Mapping[str, Hold] = {
    **{row: HOLDS[row] for row in ("O4", "O5", "D11", "O6", "O7", "O9", "Y3", "R1", "R2", "R3")},
    "O15": Hold("a try would take over from a silent node", "confirm-dead {peer} on {node}", _may_not_retry),
    "U7": Hold("takeover = ask", "start {service} on {node}", _always_true),
    "U6": Hold("it may run there without a daemon", "confirm-dead {peer} on {node}", _always_true),
    "U5": Hold("it may run there without a daemon", "confirm-dead {peer} on {node}", _always_true),
    "U13": Hold("its slot proves nothing", "confirm-dead {peer} on {node}", _is_slot_stale),
    "U22": Hold("it may run there without a lease", "confirm-dead {peer} on {node}", _was_confirmed_dead),
    "U20": Hold("it may not know all nodes of the service", "confirm-dead {peer} on {node}", _always_true),
    "K4": Hold("the other node has its disks", "confirm-dead {peer} on {node}", _always_true),
}


def current_rule(host: Host, service: str, now: float) -> Optional[Rule]:
    """Return the row that `status` shows for a service on a node; None without a daemon that knows it."""
    core_state = host.core
    if core_state is None or service not in core_state.instances:
        return None
    return matching_rule(core_state, core_state.instances[service], host.local_time(now))


# The resource monitor's rows for a service that may neither be restarted nor moved.
_REPAIR_RULE_IDS = frozenset({"M6", "M7", "M8", "M9", "M10", "M11", "M12"})


def is_left_to_repair(world: World, host: Host, service: str) -> bool:
    """Tell whether a service has died on a node, and an alarm of the resource monitor asks for its repair."""
    instance = host.core.instances.get(service) if host.core is not None else None
    if instance is None or instance.state is not State.STARTED or service in host.running:
        return False
    rule_ids = {resource.rule_id for resource in instance.monitored.resources} & _REPAIR_RULE_IDS
    alarms = tuple(f"{service} [alarm {rule_id}]" for rule_id in rule_ids)
    return any(line.node == host.name and line.text.startswith(alarms) for line in world.log)


def needs_confirm_dead(world: World, host: Host, service: str) -> bool:
    """Tell whether the answer to the last `start` rightly advises `confirm-dead`."""
    assert host.core is not None, "it shows a row"
    start_order = (host.name, host.run_id, f"start {service}")
    command_ids = [command_id for command_id, order in world.orders.items() if order == start_order]
    reply = world.replies.get(max(command_ids, default=0))
    if reply is None or "hbmgr confirm-dead" not in reply.text:
        return False
    instance = host.core.instances[service]
    return _was_confirmed_dead(world, host, instance) or _is_slot_stale(world, host, instance)
