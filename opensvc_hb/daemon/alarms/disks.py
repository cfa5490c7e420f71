"""Which services have lost their disk reservations to another node, or may have lost them?"""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.core.owners import rivals
from opensvc_hb.core.reservations_lost import STRANGER, WATCH, is_dead
from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput
from opensvc_hb.daemon.alarms.commands import only_if_dead


def stopped_for_disks(sight: AlarmInput) -> Iterator[Alarm]:
    """Report services that were stopped, and stay stopped, because another node took their disks."""
    for name, instance in sorted(sight.state.instances.items()):
        if instance.freeze is not None and instance.freeze.who == WATCH:
            peers = [peer for peer in rivals(sight.state, instance) if not is_dead(instance, peer)]
            silent = [peer.node for peer in peers if not any(link.up for link in peer.links.values())]
            node = " and ".join(silent or [peer.node for peer in peers])
            what = (
                f"it was stopped here, and stays stopped until {node} and this node hear each other, or its "
                f"disks are given back ({instance.freeze.reason}): repair the networks:"
            )
            advice = only_if_dead(f"{what} hbmgr links", *silent) if silent else (what, "hbmgr links")
            yield Alarm("reservation-lost", *advice, name)


def fought_for(sight: AlarmInput) -> Iterator[Alarm]:
    """Report services that are frozen because a foreign host takes their disks."""
    for name, instance in sorted(sight.state.instances.items()):
        if instance.freeze is not None and instance.freeze.who == STRANGER:
            what = (
                "it is frozen here, because a host outside this cluster keeps taking its disks "
                f"({instance.freeze.reason}): keep that host from them, then type here:"
            )
            yield Alarm("reservation-contested", what, f"hbmgr unfreeze {name}", name)


def unprotected(sight: AlarmInput) -> Iterator[Alarm]:
    """Report services whose disks may not be reserved for this node; they keep running."""
    for name, why in sorted(sight.notices.disks.items()):
        what = f"its disks may not be reserved for this node: {why}"
        yield Alarm("reservation-uncertain", what, service=name)
