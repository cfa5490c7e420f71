"""A restored node advises to keep its backup only if it hears no node that may have newer data."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model.node_state import Liveness, NameQueries
from opensvc_hb.core.model.run_time import RunTime
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from tests.core_builders import NOW, make_entry
from tests.unit.alarm_builders import pair


@pytest.mark.parametrize(
    ("liveness", "peer_fields", "command"),
    [
        (Liveness.ALIVE, {}, "hbmgr rejoin deb1"),
        (Liveness.UNKNOWN, {"name_queries": NameQueries(NOW, NOW)}, "hbmgr rejoin deb1"),
        (Liveness.ALIVE, {"is_restored": True}, None),
        (Liveness.UNKNOWN, {}, None),
    ],
    ids=["alive", "booting", "restored too", "dead"],
)
def test_alarm_has_a_command_to_paste_only_if_a_peer_can_be_the_source(liveness, peer_fields, command):
    state = pair(State.STOPPED, make_entry(State.STOPPED), liveness=liveness)
    peer = replace(state.peers["deb2"], **peer_fields)
    state = replace(state, peers={"deb2": peer}, run_time=RunTime(100, 4000))
    (alarm,) = [
        each for each in alarms(AlarmInput(state, NOW, DaemonProblems())) if each.id == "node-restored"
    ]
    assert (alarm.fix and alarm.fix.line) == command
