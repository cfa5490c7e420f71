"""The state of a node and its peer, and the alarms that follow from it."""

from dataclasses import replace

from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.node.finding.encoding import decode_alarm, encode_status
from tests.core_builders import (
    NOW,
    make_config,
    make_instance,
    make_node,
    make_peer,
)


def pair(own, *entries, ours="abc", digest=b"same    ", liveness=Liveness.ALIVE, links=("net",)):
    """A node with the service in a state, whose file has a digest, and what the other one announces."""
    config = make_config(links=links)
    config = replace(config, services={"svc1": replace(config.services["svc1"], file=ours)})
    peer = make_peer(config, entries, liveness, config_digest=digest)
    return make_node(config, [make_instance(own)], peer)


def alarm_lines(state, notices=None):
    """Return the lines of the alarms about the service."""
    found = alarms(AlarmInput(state, NOW, notices or DaemonProblems()))
    return [alarm.line for alarm in found if alarm.service == "svc1"]


def findings_of_alarms(node, alarms):
    """The `findings` of a status whose node has these `alarms`; omitted keys have no meaning for the test."""
    empty = {"id": "", "service": "", "subject": "", "severity": "error", "command": ""}
    return [encode_status(decode_alarm({**empty, **alarm}, node)) for alarm in alarms]
