"""Alarms about the guards: fence devices or an etcd that would fail, and disk reservations that are lost."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.core.model.config import LinkType
from opensvc_hb.core.model.node_state import Liveness, Peer
from opensvc_hb.core.queries.owners import rivals
from opensvc_hb.core.storage.reservations import BY_FOREIGN_HOST, BY_WATCH, holder_died
from opensvc_hb.daemon.alarms.alarm_input import ERROR, WARNING, Alarm, AlarmInput
from opensvc_hb.daemon.alarms.commands import with_confirm_dead
from opensvc_hb.links.wire.slot_format import SlotProblem


def fence_device_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report each node with a device that does not answer, and whether another device would do."""
    for node, fence_status in inputs.problems.fences.items():
        if fence_status.is_healthy:
            continue
        text = "could not be powered off, so nothing would be taken over from it"
        severity = ERROR
        if fence_status.can_power_off:
            text = "can be powered off, but not by all of its devices"
            severity = WARNING
        text = f"{node} {text} ({fence_status.text}): fix that, then:"
        yield Alarm("fence-device-fails", text, f"hbmgr fence test {node}", subject=node, severity=severity)


def etcd_mismatch_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report a live node that has never written to the etcd that this node uses."""
    for link in inputs.state.config.links:
        peer = inputs.state.peers.get(link.node)
        link_counters = inputs.counters.get(link.id)
        if link.type is not LinkType.ETCD or peer is None or link_counters is None:
            continue
        daemon_just_started = inputs.now < inputs.state.started_at + 2 * link.timeout_s
        if daemon_just_started or peer.liveness is not Liveness.ALIVE or link_counters.failing:
            continue
        if link_counters.note == SlotProblem.NEVER_WRITTEN.value:
            alarm_text = (
                f"{link.node} is alive, but does not write to the etcd at {link.device}: neither node "
                "could take over from the other: both must use the same etcd. Type hbmgr check on both"
            )
            yield Alarm("etcd-differs", alarm_text, subject=link.node)


def lost_disk_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services that were stopped, and stay stopped, because another node took their disks."""
    for name, instance in sorted(inputs.state.instances.items()):
        if instance.freeze is None or instance.freeze.who != BY_WATCH:
            continue
        peers = [peer for peer in rivals(inputs.state, instance) if not holder_died(instance, peer)]
        silent_nodes = [peer.node for peer in peers if _is_silent(peer)]
        nodes = " and ".join(silent_nodes or [peer.node for peer in peers])
        text = (
            f"it was stopped here, and stays stopped until {nodes} and this node hear each other, or its "
            f"disks are given back ({instance.freeze.reason}): repair the networks:"
        )
        command = "hbmgr links"
        if silent_nodes:
            text, command = with_confirm_dead(f"{text} {command}", *silent_nodes)
        yield Alarm("reservation-lost", text, command, name)


def _is_silent(peer: Peer) -> bool:
    return not any(link.up for link in peer.links.values())


def foreign_preemption_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services that are frozen because a foreign host takes their disks."""
    for name, instance in sorted(inputs.state.instances.items()):
        if instance.freeze is not None and instance.freeze.who == BY_FOREIGN_HOST:
            problem = (
                "it is frozen here, because a host outside this cluster keeps taking its disks "
                f"({instance.freeze.reason}): keep that host from them, then type here:"
            )
            yield Alarm("reservation-contested", problem, f"hbmgr unfreeze {name}", name)


def unreserved_disk_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services whose disks may not be reserved for this node; they keep running."""
    for name, reason in sorted(inputs.problems.disks.items()):
        problem = f"its disks may not be reserved for this node: {reason}"
        yield Alarm("reservation-uncertain", problem, service=name)
