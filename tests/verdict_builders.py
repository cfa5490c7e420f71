"""The evidence that the daemons of a simulated cluster would exchange, if no check found anything."""

import json

from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.daemon.verdict.cluster import make_report
from opensvc_hb.daemon.verdict.records import Evidence, decode_report, encode_report


def evidence_of(world, node):
    """Return what a node has of itself, and of the peers that it hears."""
    peers = world.hosts[node].core.peers
    reports = {}
    clean = {}
    for name, host in world.hosts.items():
        if host.core is None or (name != node and peers[name].liveness is not Liveness.ALIVE):
            continue
        clean.update({(name, service.svcname): [] for service in host.config.services.values()})
        if name != node:
            report = make_report(AlarmInput(host.core, world.local_time(name)), Evidence())
            reports[name] = decode_report(name, json.loads(json.dumps(encode_report(report))))
    return Evidence(reports, checked=dict(clean), compared=dict(clean))
