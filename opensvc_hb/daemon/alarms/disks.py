"""Which services have lost their disk reservations to another node, or may have lost them?"""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.core.queries.owners import rivals
from opensvc_hb.core.storage.reservations import BY_FOREIGN, BY_WATCH, has_died
from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput
from opensvc_hb.daemon.alarms.commands import or_confirm_dead


def stopped_for_disks(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services that were stopped, and stay stopped, because another node took their disks."""
    for name, instance in sorted(inputs.state.instances.items()):
        if instance.freeze is not None and instance.freeze.who == BY_WATCH:
            peers = [peer for peer in rivals(inputs.state, instance) if not has_died(instance, peer)]
            silent = [peer.node for peer in peers if not any(link.up for link in peer.links.values())]
            node = " and ".join(silent or [peer.node for peer in peers])
            msg = (
                f"it was stopped here, and stays stopped until {node} and this node hear each other, or its "
                f"disks are given back ({instance.freeze.reason}): repair the networks:"
            )
            advice = or_confirm_dead(f"{msg} hbmgr links", *silent) if silent else (msg, "hbmgr links")
            yield Alarm("reservation-lost", *advice, name)


def taken_by_foreign_host(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services that are frozen because a foreign host takes their disks."""
    for name, instance in sorted(inputs.state.instances.items()):
        if instance.freeze is not None and instance.freeze.who == BY_FOREIGN:
            problem = (
                "it is frozen here, because a host outside this cluster keeps taking its disks "
                f"({instance.freeze.reason}): keep that host from them, then type here:"
            )
            yield Alarm("reservation-contested", problem, f"hbmgr unfreeze {name}", name)


def unreserved_disks(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report services whose disks may not be reserved for this node; they keep running."""
    for name, reason in sorted(inputs.problems.disks.items()):
        problem = f"its disks may not be reserved for this node: {reason}"
        yield Alarm("reservation-uncertain", problem, service=name)
