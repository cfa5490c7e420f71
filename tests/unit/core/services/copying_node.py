"""The core of a node whose service has copied data."""

from opensvc_hb.core.model.node_state import Lease, Liveness
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import State
from tests.core_builders import (
    NOW,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    settled,
)

LIMIT_S = 400.0


def node(instance=None, limit_s=LIMIT_S, liveness=Liveness.ALIVE):
    config = make_config()
    config = replace(config, services={"svc1": replace(config.services["svc1"], copy_limit_s=limit_s)})
    peer = settled(make_peer(config, [make_entry(State.STOPPED)], liveness))
    return make_node(config, [instance or make_instance(State.STARTED)], peer, lease=Lease(NOW + 2.0))
