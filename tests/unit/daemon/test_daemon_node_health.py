"""A node on which a start may fail is known before it is needed, here and on the other node."""

import os
import threading
from dataclasses import replace

import pytest

from opensvc_hb.cli.hbmgr.check.sources import degraded_nodes
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import MacAddressesSeen, NodeHealthChanged
from opensvc_hb.core.model.node_state import AcquiredLease, Liveness
from opensvc_hb.core.model.states import State
from opensvc_hb.core.queries.snapshot import make_beat
from opensvc_hb.core.step import step
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.control.documents import instance_document
from opensvc_hb.daemon.control.heartbeat_status import heartbeat_status
from opensvc_hb.daemon.watchers.node_health import NodeHealth
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.threads.base import LinkCounters
from opensvc_hb.linux.storage import writable
from opensvc_hb.node.paths import Root
from tests.core_builders import NOW, make_config, make_instance, make_node, make_peer

WHY = "/var is full: free some space"


def test_lasting_problem_is_reported_once_and_transient_one_never():
    answers = iter(["", "slow", "", WHY, "another", "a third", "", "", ""])
    reported = []
    health = NodeHealth(lambda: next(answers), lambda writable: writable, reported.append)
    for _ in range(9):
        health.check()
    assert reported == [NodeHealthChanged("another"), NodeHealthChanged("")]


def test_loss_of_the_guardian_is_reported_although_the_node_has_another_problem():
    """A full disk only warns the peers, but a missing guardian refuses their switches."""
    losses = iter([False, False, True, True, True])
    reported = []
    health = NodeHealth(lambda: WHY, lambda why: why, reported.append, lacks_guardian=lambda: next(losses))
    for _ in range(5):
        health.check()
    assert reported == [NodeHealthChanged(WHY), NodeHealthChanged(WHY, lacks_guardian=True)]


def test_a_node_that_cannot_fork_reports_it(monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    reported = []
    health = NodeHealth(lambda: "", lambda _room: health.processes, reported.append)
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        health.check()
        health.check()
    sight = AlarmInput(make_node(make_config()), NOW, DaemonProblems(processes=health.processes))
    assert "cannot-fork" in [alarm.id for alarm in alarms(sight)]
    health.check()
    health.check()
    assert [bool(event.why) for event in reported] == [True, False]


def test_own_mac_addresses_are_sent_to_peers_when_they_change():
    cards, reported = iter([b"first.", b"first.", b"second"]), []
    health = NodeHealth(lambda: "", lambda writable: writable, reported.append, lambda: next(cards))
    for _ in range(3):
        health.check()
    assert reported == [MacAddressesSeen(b"first."), MacAddressesSeen(b"second")]
    state, _effects = step(make_node(make_config()), reported[-1], NOW)
    assert make_beat(state).macs == b"second"


@pytest.mark.parametrize(
    ("known", "is_gone"),
    [
        ({"liveness": Liveness.UNKNOWN}, False),
        ({"liveness": Liveness.UNKNOWN, "acquired": AcquiredLease(3, (1, 1))}, True),
        ({"liveness": Liveness.UNKNOWN, "confirmed_dead": True}, True),
        ({"liveness": Liveness.LEFT}, True),
        ({"liveness": Liveness.ALIVE, "acquired": AcquiredLease(3, (1, 1), resumed=True)}, False),
    ],
)
def test_arp_replies_from_peer_mac_address_are_ignored_only_once_peer_is_proven_dead(known, is_gone):
    config = make_config()
    peer = replace(make_peer(config), mac_addresses=bytes.fromhex("020000000001020000000002"), **known)
    state = make_node(config, [make_instance(State.STOPPED)], peer)
    [first, second] = instance_document(state, state.instances["svc1"], heartbeat_status(state, "svc1"))[
        "cards"
    ].items()
    assert first == ("02:00:00:00:00:01", {"node": peer.node, "gone": is_gone, "leaves": False})
    assert second[0] == "02:00:00:00:00:02"


def test_degraded_node_is_announced_to_peers_at_once():
    state, effects = step(make_node(make_config()), NodeHealthChanged(WHY), NOW)
    assert [effect.beat.node_degraded for effect in effects if isinstance(effect, fx.SendNow)] == [True]
    _, effects = step(state, NodeHealthChanged(""), NOW)
    assert [effect.beat.node_degraded for effect in effects if isinstance(effect, fx.SendNow)] == [False]


@pytest.mark.parametrize(("liveness", "count"), [(Liveness.ALIVE, 1), (Liveness.UNKNOWN, 0)])
def test_degraded_peer_raises_alarm_only_while_it_sends_heartbeats(liveness, count):
    state = make_node(make_config())
    peers = {name: replace(peer, node_degraded=True, liveness=liveness) for name, peer in state.peers.items()}
    texts = [alarm.line for alarm in alarms(AlarmInput(replace(state, peers=peers), NOW))]
    assert len([text for text in texts if "services may fail to start on" in text]) == count * len(peers)


def test_failed_links_give_one_alarm_per_cause():
    state = make_node(make_config())
    first, second, *others = state.config.links
    counters = {
        link.id: LinkCounters(link.id, LinkRole.SENDER, failing=link in (first, second), last_error="gone")
        for link in (first, second, *others)
    }
    texts = [alarm.line for alarm in alarms(AlarmInput(state, NOW, counters=counters))]
    assert f"{first.id}, {second.id}: DOWN here, and is being retried: gone; look: hbmgr links" in texts


def test_each_node_health_problem_gives_separate_alarm():
    notices = DaemonProblems(folders=WHY, memory_only="hb.store: cannot be written")
    texts = [alarm.line for alarm in alarms(AlarmInput(make_node(make_config()), NOW, notices))]
    assert any(WHY in text for text in texts)
    assert any("kept only in memory" in text for text in texts)


def test_check_reports_degraded_node_with_and_without_daemon(tmp_path):
    place = Root(tmp_path)
    assert degraded_nodes(place, "n1", {}) == {}
    [here, there] = degraded_nodes(
        place, "n1", {"ails": WHY, "peers": {"n2": {"ails": True}, "n3": {"ails": False}}}
    ).values()
    assert WHY in here.line
    assert "start on n2" in there.line


@pytest.mark.parametrize(
    ("place", "value", "words"),
    [(4, 0, "is full"), (8, os.ST_RDONLY, "is read-only"), (6, 0, "no inode left")],
)
def test_full_or_read_only_file_system_is_reported(tmp_path, place, value, words):
    assert writable.write_problem([tmp_path / "not/there/yet"]) == ""
    facts = list(os.statvfs(tmp_path))
    facts[5] = max(facts[5], 1)
    facts[place] = value
    assert words in writable.write_problem([tmp_path], lambda _path: os.statvfs_result(facts))
