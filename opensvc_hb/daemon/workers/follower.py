"""A worker that has a round whenever a service or its file has changed on any node."""

from __future__ import annotations

from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.daemon.workers.worker import Worker


class ServiceFollower(Worker):
    """The event loop gives each new state to `follow`."""

    _last_inputs: object = None  # only the event loop uses this field

    def follow(self, state: NodeState) -> None:
        inputs: list[object] = [id(state.instances), id(state.config)]
        for peer in state.peers.values():
            inputs += (peer.liveness, peer.table_digest, peer.table_current)
        if inputs != self._last_inputs:
            self._last_inputs = inputs
            self.wake()
