"""Which guard would fail if a takeover needed it now: a device that powers a node off, or etcd?"""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.core.model.config import LinkType
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.daemon.alarms.alarm_input import ERROR, WARNING, Alarm, AlarmInput
from opensvc_hb.links.wire.slot_format import SlotProblem


def failing_fence_devices(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report each node with a device that does not answer, and whether another device would do."""
    for node, status in inputs.problems.fences.items():
        if status.is_healthy:
            continue
        text, severity = "could not be powered off, so nothing would be taken over from it", ERROR
        if status.can_power_off:
            text, severity = "can be powered off, but not by all of its devices", WARNING
        text = f"{node} {text} ({status.text}): fix that, then:"
        yield Alarm("fence-device-fails", text, f"hbmgr fence test {node}", subject=node, severity=severity)


def different_etcd(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report a live node that has never written to the etcd that this node uses."""
    for link in inputs.state.config.links:
        peer, counters = inputs.state.peers.get(link.node), inputs.counters.get(link.id)
        if link.type is not LinkType.ETCD or peer is None or counters is None:
            continue
        is_starting = inputs.now < inputs.state.started_at + 2 * link.timeout_s
        if is_starting or peer.liveness is not Liveness.ALIVE or counters.failing:
            continue
        if counters.note == SlotProblem.NEVER_WRITTEN.value:
            yield Alarm(
                "etcd-differs",
                f"{link.node} is alive, but does not write to the etcd at {link.device}: neither node "
                "could take over from the other: both must use the same etcd. Type hbmgr check on both",
                subject=link.node,
            )
