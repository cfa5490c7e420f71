"""Do two machines have the same node name? Reported on both machines, and on their peers."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput

# How long a duplicate node stays among the alarms after its last sign.
TWIN_SHOWN_S = 60.0
_END = "systemctl stop opensvc-hb"


def duplicate_names(sight: AlarmInput) -> Iterator[Alarm]:
    """Report a duplicate node name, whether it is this node's name or a peer's."""
    state, name = sight.state, sight.state.config.node
    if state.look is not None and state.look.trace_at is not None:
        what = f"another machine uses the name {name} ({state.look.trace}), so nothing starts here"
        yield Alarm("duplicate-node", f"{what}: rename one of the two; first type there:", _END, subject=name)
    elif state.duplicates.seen_at is not None and sight.now - state.duplicates.seen_at < TWIN_SHOWN_S:
        what = f"another machine sends heartbeats as {name}: rename it"
        yield Alarm("duplicate-node", f"{what}; first type there:", _END, subject=name)
    for peer in state.peers.values():
        if peer.twin_at is not None and sight.now - peer.twin_at < TWIN_SHOWN_S:
            what = f"two machines use the name {peer.node}: rename the one that runs nothing"
            yield Alarm("duplicate-node", f"{what}; first type there:", _END, subject=peer.node)
