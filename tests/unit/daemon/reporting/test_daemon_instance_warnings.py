"""What the daemon tells our driver in an OpenSVC agent: the lines of hb#0, and where a service may run."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model.messages import link_tag
from opensvc_hb.core.model.node_state import Lease, Liveness
from opensvc_hb.core.model.states import State, Status
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.core.model.target import TargetOrder, TargetState
from opensvc_hb.core.queries.remedy import unfreeze_words
from opensvc_hb.core.writers.instance_health import note_failures
from opensvc_hb.daemon.advice.heartbeat_lines import down_link_names, heartbeat_warnings
from opensvc_hb.daemon.advice.instance_warnings import may_run_on
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.daemon.control.documents import instance_document
from opensvc_hb.daemon.control.heartbeat_status import heartbeat_status
from opensvc_hb.daemon.verdict.cluster import judge_cluster
from opensvc_hb.daemon.verdict.records import Evidence
from tests.core_builders import NOW, make_config, make_entry, make_instance, make_node, make_peer

OFF = TargetOrder(TargetState.OFF, 1, "deb1")
ON = TargetOrder(TargetState.ON, 1, "deb1")


def pair(own, theirs, target=None, links=("net",), **of_peer):
    config, instance = make_config(links=links), make_instance(own, target=target)
    peer = make_peer(config, [] if theirs is None else [make_entry(theirs)], **of_peer)
    return make_node(config, [instance], peer), instance


@pytest.mark.parametrize(("until", "is_lost"), [(NOW + 1, False), (NOW - 1, True), (None, False)])
def test_lost_lease_gives_warning_line(until, is_lost):
    state, instance = pair(State.STOPPED, State.STARTED, links=("net", "dio"))
    lines = list(heartbeat_warnings(replace(state, lease=Lease(until)), instance.service, ()))
    assert lines == ["this node has lost its lease, and may run nothing: see hbmgr status"] * is_lost


def with_link_ages(heard_s, acked_s, disk_s):
    """Return a node by the ages of its network's two directions, and of its disk."""
    state, _ = pair(State.STARTED, State.STOPPED, links=("net", "dio"))
    peer = state.peers["deb2"]
    links = {}
    for link, age_s in zip(peer.links.values(), (heard_s, disk_s)):
        links[link.link_id] = replace(link, heard_at=NOW - age_s)
    own_links = state.config.links_from("deb1")
    acks = {link_tag(link.id): NOW - age_s for link, age_s in zip(own_links, (acked_s, disk_s))}
    return replace(state, peers={"deb2": replace(peer, links=links, acked_links=acks)})


@pytest.mark.parametrize(
    ("ages_s", "is_down"),
    [
        ((0, 0, 0), False),
        ((60, 60, 0), True),
        pytest.param((60, 0, 0), True, id="only we do not hear"),
        pytest.param((0, 60, 0), True, id="only the peer does not hear"),
        pytest.param((60, 60, 59), False, id="the peer has died"),
    ],
)
def test_link_is_down_if_one_direction_fails_while_the_peer_lives(ages_s, is_down):
    state = with_link_ages(*ages_s)
    assert down_link_names(state) == [state.config.links[0].device] * is_down


@pytest.mark.parametrize(
    ("own", "theirs", "is_named"),
    [
        (State.STOPPED, State.STARTED, True),
        (State.STARTED, State.STOPPED, False),
        (State.STOPPED, State.STOPPED, False),
    ],
)
def test_standby_names_the_active_node(own, theirs, is_named):
    state, instance = pair(own, theirs)
    document = instance_document(state, instance, heartbeat_status(state, instance.service))
    assert [note for note in document["notes"] if note.startswith("runs on")] == ["runs on deb2"] * is_named
    assert document["active_peers"] == ["deb2"] * is_named


def test_running_node_shows_silent_peer_then_links_then_why_nobody_takes_over():
    state, instance = pair(State.STARTED, State.STOPPED, liveness=Liveness.UNKNOWN)
    verdict = judge_cluster(AlarmInput(state, NOW), Evidence()).services["svc1"]
    peer, links, protection = heartbeat_status(state, instance.service, verdict, ["eth1", "eth2"]).warnings
    assert (peer, links) == ("deb2 is silent", "links down: eth1, eth2")
    assert protection.startswith("unprotected: ")


def test_service_that_the_agent_has_frozen_is_shown_so_and_needs_a_thaw():
    state, instance = pair(State.STARTED, State.STOPPED)
    assert unfreeze_words(state, "svc1") == ("hbmgr", "unfreeze", "svc1")
    state = replace(state, frozen_in_agent=frozenset({"svc1"}))
    thaw = f"svcmgr -s {state.config.services['svc1'].svcname} thaw"
    assert " ".join(unfreeze_words(state, "svc1")) == thaw
    assert thaw in heartbeat_status(state, instance.service).notes[0]


IN_PART = (
    "not seen running: it is START_FAILED on deb2, where a part of it may still serve; why: hbmgr status svc1"
)
NOWHERE = "not seen running: it runs nowhere; why: hbmgr status svc1"


@pytest.mark.parametrize(
    ("theirs", "target", "liveness", "lines"),
    [
        (State.STARTING, None, Liveness.ALIVE, ["not known to be protected: it is STARTING on deb2"]),
        (State.FROZEN_STOP, ON, Liveness.ALIVE, [NOWHERE]),
        (State.START_FAILED, None, Liveness.ALIVE, [IN_PART]),
        (State.FROZEN_STOP, OFF, Liveness.ALIVE, []),
        (
            State.STARTED,
            None,
            Liveness.UNKNOWN,
            [
                "deb2 is silent",
                "not seen running: it runs on no node whose state is known; why: hbmgr status svc1",
            ],
        ),
    ],
)
def test_service_that_should_run_but_runs_nowhere_gives_warning_line(theirs, target, liveness, lines):
    state, instance = pair(State.FROZEN_STOP, theirs, target, liveness=liveness)
    verdict = judge_cluster(AlarmInput(state, NOW), Evidence()).services["svc1"]
    assert heartbeat_status(state, instance.service, verdict).warnings[1:] == lines


@pytest.mark.parametrize(
    ("theirs", "target", "of_peer", "nodes"),
    [
        (State.FROZEN_STOP, None, {}, []),
        (State.STOPPED, None, {}, ["deb2"]),
        (State.STOP_FAILED, OFF, {}, ["deb2"]),
        (State.FROZEN_STOP, OFF, {"liveness": Liveness.UNKNOWN}, ["deb2"]),
        (State.STARTED, None, {"liveness": Liveness.UNKNOWN, "confirmed_dead": True}, ["deb2"]),
        (State.STARTED, OFF, {"liveness": Liveness.UNKNOWN, "confirmed_dead": True}, []),
        pytest.param(None, None, {"config_digest": b"another "}, [], id="it has no such file"),
        pytest.param(None, None, {"config_digest": b"same    "}, ["deb2"], id="it is still probing"),
    ],
)
def test_node_counts_as_possibly_running_service_unless_known_to_keep_it_stopped(
    theirs, target, of_peer, nodes
):
    assert list(may_run_on(*pair(State.FROZEN_STOP, theirs, target, **of_peer))) == nodes
    assert list(may_run_on(*pair(State.STOPPED, theirs, target, **of_peer))) == ["deb1", *nodes]


@pytest.mark.parametrize("own", State)
def test_heartbeat_is_up_where_started_and_down_where_stopped_and_names_each_other_state(own):
    state, _instance = pair(own, State.STOPPED)
    heartbeat = heartbeat_status(state, "svc1")
    plain = {State.STARTED: Status.UP, State.STOPPED: Status.DOWN}
    assert heartbeat.status is plain.get(own, Status.WARN)
    named = f"cluster service status is {own.name.lower()}"
    assert (heartbeat.warnings[0] == named) is (own not in (*plain, State.UNKNOWN))


def test_heartbeat_warns_of_a_failed_resource_and_tells_of_a_pending_edit():
    state, instance = pair(State.STARTED, State.STOPPED)
    failed = note_failures(instance, (ResourceStatus("app#1", Status.DOWN),), all_up=False)
    heartbeat = heartbeat_status(replace(state, instances={"svc1": failed}), "svc1", is_edited=True)
    assert (heartbeat.status, heartbeat.warnings[0]) == (Status.WARN, "not up: app#1")
    assert heartbeat.warnings[-1] == "a change of its file is pending: hbmgr restart svc1 --all"
    document = instance_document(state, failed, heartbeat)
    assert (document["failed"], document["is_edited"]) == (["app#1"], True)


def test_cached_status_gets_our_present_heartbeat_and_keeps_that_of_a_sites_driver():
    state, _instance = pair(State.STARTED, State.STOPPED)
    ours = ResourceStatus("hb#0", Status.UNDEF, group="hb", type="hb.openha")
    sites = ResourceStatus("hb#1", Status.UP, ("it beats",), group="hb", type="hb.mine")
    degraded = heartbeat_status(state, "svc1", links_down=["eth1"]).put_into(ServiceStatus((ours, sites)))
    assert (degraded.resources[0].status, degraded.resources[1]) == (Status.UP, sites)
    assert (degraded.shown_overall, degraded.totals.overall) == (Status.WARN, Status.UP)
    assert heartbeat_status(state, "svc1").put_into(degraded).shown_overall is Status.UP
