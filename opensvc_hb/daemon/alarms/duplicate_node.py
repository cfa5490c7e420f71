"""Do two machines have the same node name? Reported on both machines, and on their peers."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput

# How long a duplicate node stays among the alarms after its last sign.
DUPLICATE_SHOWN_S = 60.0
_STOP = "systemctl stop opensvc-hb"


def duplicate_names(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report a duplicate node name, whether it is this node's name or a peer's."""
    state, name = inputs.state, inputs.state.config.node
    if state.dup_check is not None and state.dup_check.evidence_at is not None:
        msg = f"another machine uses the name {name} ({state.dup_check.evidence}), so nothing starts here"
        yield Alarm("duplicate-node", f"{msg}: rename one of the two; first type there:", _STOP, subject=name)
    elif state.duplicates.seen_at is not None and inputs.now - state.duplicates.seen_at < DUPLICATE_SHOWN_S:
        msg = f"another machine sends heartbeats as {name}: rename it"
        yield Alarm("duplicate-node", f"{msg}; first type there:", _STOP, subject=name)
    for peer in state.peers.values():
        if peer.duplicate_at is not None and inputs.now - peer.duplicate_at < DUPLICATE_SHOWN_S:
            msg = f"two machines use the name {peer.node}: rename the one that runs nothing"
            yield Alarm("duplicate-node", f"{msg}; first type there:", _STOP, subject=peer.node)
