"""Which services are under maintenance, and need no lease since every peer leaves them alone?

Services that are FROZEN_START here, once every peer has acknowledged that state.

Called by `step`, every turn.
"""

from __future__ import annotations

from opensvc_hb.core import openha_peer
from opensvc_hb.core.instance import Instance
from opensvc_hb.core.node_state import Peer
from opensvc_hb.core.owners import rivals
from opensvc_hb.core.records import replace
from opensvc_hb.core.turn import Turn


def progress(turn: Turn) -> None:
    """Mark FROZEN_START instances as needing no lease once no peer would start them."""
    # An acknowledged beat does not suffice. While our store fails, beats repeat older states
    # (`messages.repeat_beat`), so the peers must hold exactly this table. The C program acknowledges nothing:
    # it leaves a service alone for as long as the service is frozen on its node.
    summary = turn.summary()
    if any(peer.is_legacy for peer in turn.peers.values()):
        _no_longer_excused(turn)
    if not summary.unexcused:
        return
    state = turn.seen()
    for name in summary.unexcused:
        instance = turn.instances[name]
        if instance.frozen_at is None:
            continue
        peers = rivals(state, instance)
        if peers and all(_leaves_alone(peer, instance, summary.digest) for peer in peers):
            turn.put(replace(instance, excused=True))
            turn.persist()


def _leaves_alone(peer: Peer, instance: Instance, digest: bytes) -> bool:
    """Tell whether a peer is certain not to start a service that is FROZEN_START here."""
    if peer.is_legacy:
        return openha_peer.never_starts(peer, instance.service)
    frozen_at = instance.frozen_at
    return frozen_at is not None and peer.ack.sequence >= frozen_at and peer.ack.table_digest == digest


def _no_longer_excused(turn: Turn) -> None:
    """Make a service need the lease again if a peer that runs the C program has unfrozen it."""
    for peer in [peer for peer in turn.peers.values() if peer.is_legacy]:
        for name in peer.table:
            instance = turn.instances.get(name)
            if instance is not None and instance.excused and not openha_peer.never_starts(peer, name):
                turn.put(replace(instance, excused=False))
                turn.persist()
