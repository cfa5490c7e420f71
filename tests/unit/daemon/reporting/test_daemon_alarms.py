"""Alarms name their cause, and end with the command that somebody types."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model.events import ActionFinished, ActionResult
from opensvc_hb.core.model.instance import Freeze, InstanceHealth, Purpose, RunningAction
from opensvc_hb.core.model.link_events import SlotView
from opensvc_hb.core.model.messages import CANNOT_START
from opensvc_hb.core.model.node_state import Attempt, Claim, Liveness
from opensvc_hb.core.model.standby import Stage, StandbyOrder
from opensvc_hb.core.model.states import ActionVerb, Avail, Cause, State, Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.model.target import TargetOrder, TargetState
from opensvc_hb.core.rules.peer_silent import CLAIM_REFUSED, NOT_FENCED
from opensvc_hb.core.rules.table import RULES
from opensvc_hb.core.step import step
from opensvc_hb.core.storage.reservations import BY_WATCH
from opensvc_hb.core.turn import Turn, begin_stop
from opensvc_hb.core.writers import instance_health
from opensvc_hb.daemon.alarms import alarms
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.alarms.commands import with_rule_advice
from opensvc_hb.daemon.alarms.service_files import newer_copies
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.threads.base import LinkCounters
from opensvc_hb.node.finding.file_errors import (
    file_error,
    service_error,
)
from opensvc_hb.node.finding.record import ERROR, Finding
from tests.core_builders import (
    NODES,
    NOW,
    TIMEOUT_S,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
)
from tests.unit.alarm_builders import alarm_lines, pair

HERE, THERE = NODES
OTHER = b"another!"


def test_alarm_about_damaged_state_file_ends_after_an_hour():
    """The damage is a past event: no repair could end its alarm."""
    state, notices = pair(State.STARTED), DaemonProblems(store_damage="no copy can be read")
    for age_s, is_shown in [(3599, True), (3600, False)]:
        found = alarms(AlarmInput(replace(state, started_at=NOW - age_s), NOW, notices))
        assert ("store-damaged" in [alarm.id for alarm in found]) is is_shown


def test_config_error_alarm_is_identified_by_service_or_file_and_not_by_line_number():
    """A line number is no part of the subject, so an edit above the error sends no new notification."""
    errors = (
        file_error("/etc/opensvc/web.env", "web.env:3: x", line=3),
        service_error("db", "its file is gone"),
        file_error("/etc/opensvc/hb/hb.conf", "hb.conf:7: x", line=7),
    )
    found = alarms(AlarmInput(pair(State.STARTED), NOW, DaemonProblems(services=errors)))
    subjects = [alarm.subject for alarm in found if alarm.id == "configuration-error"]
    assert subjects == ["web", "db", "/etc/opensvc/hb/hb.conf"]


def advice(state, name, rule, detail=""):
    """The text of a rule's alarm, with its command."""
    return with_rule_advice(Finding("start-failed", ERROR, name), state, rule, detail).line


@pytest.mark.parametrize(
    ("own", "send"),
    [
        (State.FROZEN_STOP, f"hbmgr sync svc1 --from {HERE}"),
        (State.STARTED, "hbmgr sync svc1"),
    ],
)
def test_alarm_about_missing_service_file_on_peer_suggests_command_to_send_it(own, send):
    (text,) = alarm_lines(pair(own, digest=OTHER))
    what = f"{THERE} does not have svc1.env, or has it disabled, and cannot take it over"
    assert text == f"{what}: send it with: {send}"


def test_alarm_uses_actual_file_name_of_service():
    state = pair(State.FROZEN_STOP, digest=OTHER)
    [text] = alarm_lines(state, DaemonProblems(conf_services=frozenset({"node", "svc1"})))
    assert "does not have svc1.conf" in text


@pytest.mark.parametrize("state", [State.STOPPED, State.FROZEN_STOP])
def test_manually_started_resource_of_stopped_service_raises_alarm(state):
    """If both nodes mount a file system, it is destroyed."""
    whole = pair(state)
    mounted = replace(whole.instances["svc1"], resources=Avail.MIXED, since=NOW - 60.0)
    texts = alarm_lines(replace(whole, instances={"svc1": mounted}))
    assert [text for text in texts if text.startswith("it is stopped here, but a part of it is up")]
    assert texts[-1].endswith("svcmgr -s svc1 --cluster stop")
    for other in (replace(mounted, resources=Avail.DOWN), replace(mounted, since=NOW - 1.0)):
        assert not [
            text for text in alarm_lines(replace(whole, instances={"svc1": other})) if "is up" in text
        ]


@pytest.mark.parametrize(("copy", "has_alarm"), [("svc1", False), ("other", True)])
def test_no_stop_is_advised_for_a_copy_that_shows_the_resources_of_its_original(copy, has_alarm):
    whole = pair(State.STOPPED)
    seems_up = replace(whole.instances["svc1"], resources=Avail.UP, since=NOW - 60.0)
    conflict = file_error(copy, "it has the address of web", [copy]).with_facts(copy=copy)
    inputs = AlarmInput(
        replace(whole, instances={"svc1": seems_up}), NOW, DaemonProblems(services=[conflict])
    )
    assert ("up-though-stopped" in {alarm.id for alarm in alarms(inputs)}) == has_alarm


def test_node_reset_by_self_fencing_is_reported_for_an_hour_after_boot():
    """Nothing else says why the node was off."""
    state = replace(pair(State.STOPPED), started_at=NOW - 3000.0)
    notices = DaemonProblems(reset="this node was reset by its guardian: /srv/web was held")
    line = f"{notices.reset}; hbmgr events shows what led to it; to end this alarm: hbmgr dismiss"
    for now, texts in [(NOW, [line]), (NOW + 700.0, [])]:
        found = [alarm.line for alarm in alarms(AlarmInput(state, now, notices))]
        assert [text for text in found if "reset" in text] == texts


@pytest.mark.parametrize(
    ("acknowledged_at", "left"),
    [
        (None, {"node-stalled", "node-was-reset", "daemon-crashed", "store-damaged"}),
        (NOW - 20.0, {"node-stalled"}),
        (NOW, set()),
    ],
)
def test_dismissal_ends_the_alarms_about_earlier_events(acknowledged_at, left):
    state = replace(pair(State.STARTED), started_at=NOW - 30.0, stalled_at=NOW - 10.0)
    problems = DaemonProblems(reset="x", store_damage="y", has_crashed=True, acknowledged_at=acknowledged_at)
    found = alarms(AlarmInput(state, NOW, problems))
    assert {alarm.id for alarm in found if alarm.command == "hbmgr dismiss"} == left


def test_peer_still_probing_its_services_is_not_reported_as_lacking_them():
    assert alarm_lines(pair(State.STARTED)) == []


@pytest.mark.parametrize("theirs", ["", "abc"])
def test_identical_or_unreported_service_file_on_peer_raises_no_alarm(theirs):
    assert alarm_lines(pair(State.STARTED, make_entry(State.STOPPED, file_digest=theirs))) == []


def test_alarm_about_differing_service_file_suggests_sending_it_from_the_right_node():
    (text,) = alarm_lines(pair(State.STARTED, make_entry(State.STOPPED, file_digest="xyz")))
    hint = "(hbmgr sync svc1 only copies the file, and does not apply it)"
    begin = f"{THERE} has another version of svc1.env {hint}; if the one here is right"
    assert text == f"{begin}: svcmgr -s svc1 syncnodes --force"
    (text,) = alarm_lines(pair(State.STOPPED, make_entry(State.STARTED, file_digest="xyz")))
    assert text.endswith("if that is right, run there: svcmgr -s svc1 syncnodes --force")


@pytest.mark.parametrize(
    ("ours", "theirs", "is_newer", "begins", "ends"),
    [
        (State.STARTED, State.STOPPED, True, "has an older", "right: SYNC"),
        (
            State.STARTED,
            State.STOPPED,
            False,
            "has a newer",
            "right: hbmgr sync svc1 --fetch-from THERE && SYNC",
        ),
        (State.STOPPED, State.STARTED, False, "where it runs, has a newer", "right, run there: SYNC"),
        (
            *(State.STOPPED, State.STARTED, True, "where it runs, has an older"),
            "right, run there: hbmgr sync svc1 --fetch-from deb1 && SYNC",
        ),
        (State.STOPPED, State.STOPPED, False, "has a newer", "right: hbmgr sync svc1 --from THERE"),
    ],
)
def test_alarm_identifies_newer_service_file_and_never_suggests_overwriting_it(
    ours, theirs, is_newer, begins, ends
):
    """After a switch the other node may run the older one: its copy would undo the change."""
    state = pair(ours, make_entry(theirs, file_digest="xyz", file_mtime=1_000_000_000))
    service = replace(state.config.services["svc1"], file_at=1_000_000_000 + (60 if is_newer else -60))
    state = replace(state, config=replace(state.config, services={"svc1": service}))
    (text,) = alarm_lines(state)
    assert newer_copies(state, state.instances["svc1"]) == ([] if is_newer else [THERE])
    assert begins in text
    assert "there 2001-09-" in text
    for word, meaning in {
        "THERE": THERE,
        "SYNC": "svcmgr -s svc1 syncnodes --force",
    }.items():
        ends = ends.replace(word, meaning)
    assert text.endswith(ends)


def test_node_that_would_be_unable_to_start_service_warns_in_advance():
    (text,) = alarm_lines(pair(State.STARTED, make_entry(State.STOPPED, file_digest=CANNOT_START)))
    assert text.startswith(f"{THERE} cannot start it: ")
    assert text.endswith(f"on {THERE}: hbmgr check")
    assert (
        alarm_lines(
            pair(
                State.STARTED, make_entry(State.STOPPED, file_digest=CANNOT_START), liveness=Liveness.UNKNOWN
            )
        )
        == []
    )


def test_unknown_service_status_raises_alarm_on_both_nodes():
    (text,) = alarm_lines(pair(State.STARTED, make_entry(State.UNKNOWN, file_digest="abc")))
    assert text.startswith(f"{THERE} does not know whether it runs there")
    assert text.endswith(f"on {THERE}: svcmgr -s svc1 print status")
    there = pair(State.UNKNOWN, make_entry(State.STARTED, file_digest="abc"))
    unknown = replace(
        there.instances["svc1"],
        resources=Avail.UNKNOWN,
        since=NOW - 60,
        health=InstanceHealth(detail="app#1 warn"),
    )
    (text,) = alarm_lines(replace(there, instances={"svc1": unknown}))
    assert text.startswith("whether it runs here is unknown (app#1 warn)")
    assert text.endswith("svcmgr -s svc1 print status")
    assert alarm_lines(replace(there, instances={"svc1": replace(unknown, since=NOW - 1)})) == []


def test_failed_start_on_peer_raises_alarm_on_active_node():
    (text,) = alarm_lines(pair(State.STARTED, make_entry(State.START_FAILED, file_digest="abc")))
    assert text == (
        f"its start failed on {THERE}, which may fail to take it over; "
        "after the repair there: hbmgr retry svc1"
    )


def working(verb, for_s, limit_s=600.0, awaits=""):
    """A node on which an action has run for so long."""
    state = pair(State.STOPPING if verb is ActionVerb.STOP else State.STARTING, make_entry(State.STOPPED))
    action = RunningAction(1, verb, Purpose.OPERATOR, State.STOPPED, NOW - for_s, awaits)
    service = replace(state.config.services["svc1"], start_limit_s=limit_s, stop_limit_s=limit_s)
    config = replace(state.config, services={"svc1": service})
    instance = replace(state.instances["svc1"], action=action)
    return replace(state, config=config, instances={"svc1": instance})


def test_alarm_about_slow_stop_shows_program_duration_and_remedy():
    notices = DaemonProblems(awaited_programs={"svc1": "/srv/web/launcher stop (app#1, process 123)"})
    assert alarm_lines(working(ActionVerb.STOP, 90.0), notices) == [
        "its stop has run for 90 s, and waits for /srv/web/launcher stop (app#1, process 123); it is ended "
        "in 510 s (stop_timeout); to end it now: hbmgr stop svc1 --force"
    ]
    assert alarm_lines(working(ActionVerb.STOP, 10.0)) == []


def test_slow_action_alarm_comes_at_half_timeout_unless_waiting_for_readiness():
    (text,) = alarm_lines(working(ActionVerb.START, 10.0, limit_s=20.0))
    assert text.startswith("its start has run for 10 s; it is ended in 10 s (start_timeout)")
    assert alarm_lines(working(ActionVerb.START, 90.0, awaits="app#1")) == []


def test_every_alarm_raised_by_decision_rule_ends_with_suggested_command():
    state = pair(State.STOPPED, liveness=Liveness.UNKNOWN)
    for rule in RULES:
        if rule.alarm:
            typed = advice(state, "svc1", rule).rpartition("; ")[2].rpartition(": ")[2]
            assert typed.startswith(("hbmgr ", "svcmgr ")), rule.id


@pytest.mark.parametrize("cause", [Cause.NO_LINK, Cause.DISK_WAITS, Cause.DISK_LOST])
def test_alarm_about_lost_link_or_disk_does_not_suggest_starting_service(cause):
    [rule] = [rule for rule in RULES if rule.id == "O9"]
    state = pair(State.STARTED)
    reports = (ResourceStatus("ip#1", Status.DOWN, (), cause),)
    instance = instance_health.note_failures(state.instances["svc1"], reports, all_up=False)
    text = advice(replace(state, instances={"svc1": instance}), "svc1", rule)
    assert text.endswith("to move it where clients reach it: hbmgr switch svc1")


def test_alarm_suggests_no_command_that_would_be_refused():
    rows = {rule.id: rule for rule in RULES}
    left = pair(State.STOPPED, make_entry(State.STOP_FAILED), liveness=Liveness.LEFT)
    assert advice(left, "svc1", rows["U5"]).endswith("look there: svcmgr -s svc1 print status")


def test_planned_halt_of_peer_is_not_reported_as_silent_node():
    state = pair(State.STARTED, liveness=Liveness.UNKNOWN)
    silent = state.peers[THERE]
    left = replace(state, peers={THERE: replace(silent, left_until=NOW - TIMEOUT_S)})
    texts = [" ".join(alarm.line for alarm in alarms(AlarmInput(each, NOW))) for each in (state, left)]
    assert f"{THERE} is silent on every link" in texts[0]
    assert (
        f"{THERE} left cleanly, and takes nothing over until its daemon runs again; run there: "
        "systemctl" in texts[1]
    )
    assert "silent" not in texts[1]


@pytest.mark.parametrize("state", [State.STARTED, State.STOPPED])
def test_last_node_is_warned_that_disk_hang_would_stop_its_services(state):
    alone = pair(state, liveness=Liveness.UNKNOWN, links=("net", "dio"))
    peer = replace(alone.peers[THERE], left_until=NOW - TIMEOUT_S)

    def reported(peer):
        found = alarms(AlarmInput(replace(alone, peers={THERE: peer}), NOW))
        return [alarm for alarm in found if alarm.id == "lease-on-one-device"]

    assert [alarm.command for alarm in reported(peer)] == (
        [f"hbmgr confirm-dead {THERE} --reason 'planned work'"] if state is State.STARTED else []
    )
    assert reported(replace(peer, confirmed_dead=True)) == []
    pledged = replace(peer, pledged_until=NOW + 590)
    assert ["10 min" in alarm.line for alarm in reported(pledged)] == (
        [True] if state is State.STARTED else []
    )
    assert reported(replace(pledged, confirmed_dead=True)) == []


@pytest.mark.parametrize(
    ("keys", "message"),
    [
        ({2: b"new.", 1: b"old."}, "lacks the newest key: copy /etc/opensvc/hb/key to that node"),
        ({1: b"old.", 2: b"new."}, "check this node's links and its firewall"),
        ({}, "check this node's links and its firewall"),
    ],
)
def test_alarm_distinguishes_peer_lacking_cluster_key_from_cut_link(keys, message):
    state = pair(State.STARTED, liveness=Liveness.ONE_WAY)
    deaf = replace(state.peers[THERE], key_prints=b"old.".ljust(16, b"\0"))
    seen = AlarmInput(replace(state, peers={THERE: deaf}), NOW, DaemonProblems(keys=keys))
    assert message in " ".join(alarm.line for alarm in alarms(seen))


def test_lost_scsi_reservation_alarm_lists_only_silent_nodes_as_possible_holders():
    for silent in (["deb3"], ["deb3", "deb4"]):
        config = make_config(nodes=("deb1", "deb2", *silent))
        peers = {
            # the first peer of a configuration is the one that is made
            node: make_peer(make_config("deb1", nodes=("deb1", node)), liveness=liveness)
            for node, liveness in {"deb2": Liveness.ALIVE, **dict.fromkeys(silent, Liveness.UNKNOWN)}.items()
        }
        away = make_instance(State.FROZEN_STOP, freeze=Freeze(BY_WATCH, "deb3 has its disks", ""))
        found = alarms(AlarmInput(make_node(config, [away], peers=peers), NOW))
        (alarm,) = [each for each in found if each.id == "reservation-lost"]
        assert f"until {' and '.join(silent)} and this node hear each other" in alarm.cause
        assert alarm.command == " && ".join(
            f"hbmgr confirm-dead {node} --reason 'powered off'" for node in silent
        )


def test_confirm_dead_command_is_not_suggested_for_node_that_may_be_alive():
    state = pair(State.STOPPED, liveness=Liveness.UNKNOWN)
    texts = [advice(state, "svc1", rule) for rule in RULES]
    assert all("if you know that deb2 is powered off: hbmgr confirm-dead" in t for t in texts if "-dead" in t)
    peer = replace(
        state.peers[THERE],
        claim=Claim(NOW, NOW, refusal="the heartbeat area of deb2 changed", peer_writes=True),
    )
    refused = next(rule for rule in RULES if rule.id == CLAIM_REFUSED)
    assert "confirm-dead" in advice(state, "svc1", refused)
    assert "confirm-dead" not in advice(replace(state, peers={THERE: peer}), "svc1", refused)
    unfenced = next(rule for rule in RULES if rule.id == NOT_FENCED)
    peer = replace(
        peer, fence=Attempt(NOW, refusal="fence#1 (fence_ipmilan) says that it is on", was_on=True)
    )
    text = advice(replace(state, peers={THERE: peer}), "svc1", unfenced)
    assert "confirm-dead" not in text
    assert text.endswith("repair the networks: hbmgr links")
    blank = SlotView(NOW, NOW, b"", "never written", is_blank=True)
    peer = replace(
        peer, slot=blank, claim=Claim(NOW, NOW, last_refusal="the heartbeat area of deb2: never written")
    )
    text = advice(replace(state, peers={THERE: peer}), "svc1", refused)
    assert text.endswith("if its daemon was never started, run there: systemctl start opensvc-hb")
    peer = replace(peer, slot=None, claim=Claim(NOW, NOW, refusal="the heartbeat area of deb2: torn"))
    text = advice(replace(state, peers={THERE: peer}), "svc1", refused)
    assert "may still run there (the heartbeat area of deb2: torn): repair the disk" in text


def test_nodes_using_different_etcds_raise_alarm():
    config = make_config(links=("net", "etcd"))
    state = replace(make_node(config, [], make_peer(config)), started_at=NOW - 1000)
    link = config.lease_links[THERE]

    def lines_with(**changes):
        counters = {link.id: LinkCounters(link.id, LinkRole.LISTENER, **changes)}
        return [
            a.line
            for a in alarms(AlarmInput(state, NOW, counters=counters))
            if "must use the same etcd" in a.line
        ]

    (text,) = lines_with(note="never written")
    assert text.startswith(f"{THERE} is alive, but does not write to the etcd at {link.device}: ")
    assert lines_with() == lines_with(note="never written", failing=True) == []


@pytest.mark.parametrize(
    ("links", "typed"), [(("net",), "hbmgr reload"), (("net", "dio"), "hbmgr reload --force")]
)
def test_alarm_about_openha_peer_suggests_forced_reload_that_drops_lease(links, typed):
    """A plain reload would be refused."""
    config = make_config(links=links)
    theirs = config.links_from(THERE)[0]
    counters = {theirs.id: LinkCounters(theirs.id, LinkRole.LISTENER, openha_at=NOW)}
    [text] = [
        a.line for a in alarms(AlarmInput(make_node(config), NOW, counters=counters)) if "OpenHA" in a.line
    ]
    assert text.endswith(f"then: {typed}")


@pytest.mark.parametrize(
    ("since_s", "link", "is_reported"),
    [
        (1.0, {"heard_at": None}, False),
        (TIMEOUT_S, {"heard_at": None}, True),
        (1.0, {"heard_at": None, "error": "No such file or directory"}, True),
        (1.0, {"heard_at": NOW - TIMEOUT_S}, False),  # the peer has just returned
        (TIMEOUT_S, {"heard_at": NOW - 2 * TIMEOUT_S}, True),
        (2 * TIMEOUT_S, {"heard_at": NOW - TIMEOUT_S}, True),
    ],
)
def test_link_is_reported_missing_only_once_its_first_heartbeat_is_overdue(since_s, link, is_reported):
    """Two daemons that have just met hear each other on the network first, and on the disk a moment later."""
    config = make_config(links=("net", "dio"))
    peer = make_peer(config, heard_since=NOW - since_s)
    net, dio = peer.links
    links = {**peer.links, dio: replace(peer.links[dio], up=False, **link)}
    state = make_node(config, [], replace(peer, links=links))
    texts = [alarm.line for alarm in alarms(AlarmInput(state, NOW, DaemonProblems()))]
    assert any(f"is not heard on {dio}" in text for text in texts) is is_reported
    assert not any(net in text for text in texts)


@pytest.mark.parametrize(("disk_heard_ago_s", "is_reported"), [(0.0, True), (TIMEOUT_S, False)])
def test_link_of_standby_node_is_reported_only_if_the_node_was_heard_after_its_timeout(
    disk_heard_ago_s, is_reported
):
    """If a node in standby is powered off, the link with the shortest timeout goes down first."""
    config = make_config(links=("net", "dio"))
    peer = make_peer(config)
    net, dio = peer.links
    links = {
        net: replace(peer.links[net], up=False, heard_at=NOW - TIMEOUT_S - 0.1),
        dio: replace(peer.links[dio], heard_at=NOW - disk_heard_ago_s),
    }
    state = make_node(
        config, [], replace(peer, links=links), standby=(StandbyOrder(THERE, 1, Stage.ENTERING),)
    )
    alarm_ids = [alarm.id for alarm in alarms(AlarmInput(state, NOW, DaemonProblems()))]
    assert ("link-down" in alarm_ids) is is_reported


def test_network_link_never_heard_is_reported_with_its_udp_port():
    config = make_config(links=("net", "dio"))
    peer = make_peer(config, heard_since=NOW - TIMEOUT_S)
    net = next(iter(peer.links))
    port = next(link.port for link in config.links if link.id == net)
    for heard_at, is_reported in [(None, True), (NOW - TIMEOUT_S, False)]:
        links = {**peer.links, net: replace(peer.links[net], up=False, heard_at=heard_at)}
        texts = [
            a.line
            for a in alarms(
                AlarmInput(make_node(config, [], replace(peer, links=links)), NOW, DaemonProblems())
            )
        ]
        (text,) = [text for text in texts if f"is not heard on {net}" in text]
        assert (f"a firewall or a switch may stop UDP {port} on the way here" in text) == is_reported


@pytest.mark.parametrize(
    ("nodes", "error", "is_deaf", "is_reported"),
    [
        ((*NODES, "n3"), "interface {} does not exist", False, False),
        ((*NODES, "n3"), "Address already in use", True, True),
        (NODES, "interface {} does not exist", False, True),
    ],
)
def test_link_of_third_node_raises_no_alarm_for_missing_local_interface(nodes, error, is_deaf, is_reported):
    """That node may have other names for its interfaces, or a network that this node is not in."""
    config = make_config(links=("unicast",), nodes=nodes)
    (link,), peer = config.links_from(THERE), make_peer(config)
    error = error.format(link.device)
    failed = replace(peer.links[link.id], heard_at=None, error=error, is_deaf=is_deaf)
    peer = replace(peer, links={link.id: failed})
    counters = {link.id: LinkCounters(link.id, LinkRole.LISTENER, failing=True, last_error=error)}
    found = alarms(AlarmInput(make_node(config, [], peer), NOW, counters=counters))
    assert any("DOWN here, and is being retried" in alarm.line for alarm in found) == is_reported


@pytest.mark.parametrize(
    ("word", "there", "is_reported"),
    [
        (TargetState.ON, State.FROZEN_STOP, True),
        (TargetState.ON, State.STARTED, False),
        (TargetState.OFF, State.FROZEN_STOP, False),
    ],
)
def test_a_service_that_is_to_run_but_is_frozen_on_all_nodes_is_an_alarm(word, there, is_reported):
    """An agent's `stop --local` on one node after the other leaves it so."""
    whole = pair(State.FROZEN_STOP, make_entry(there))
    frozen = replace(whole.instances["svc1"], target=TargetOrder(word, 1, HERE), since=NOW - 60.0)
    texts = alarm_lines(replace(whole, instances={"svc1": frozen}))
    assert any(text.endswith("to start it here: hbmgr unfreeze svc1") for text in texts) is is_reported


@pytest.mark.parametrize(
    ("ours", "written_at", "has_alarm"),
    [(State.STARTED, 1000, True), (State.STARTED, 3000, False), (State.STOPPED, 1000, False)],
)
def test_takeover_with_older_file_keeps_its_alarm_while_the_peer_is_dead(ours, written_at, has_alarm):
    entry = make_entry(State.STARTED, file_digest="xyz", file_mtime=2000)
    state = pair(ours, entry, liveness=Liveness.UNKNOWN)
    service = replace(state.config.services["svc1"], file_at=written_at)
    state = replace(state, config=replace(state.config, services={"svc1": service}))
    assert (
        any("it runs here with an older version of svc1.env" in text for text in alarm_lines(state))
        is has_alarm
    )


def test_alarm_of_a_failed_start_that_cannot_be_stopped_gives_the_reason_of_the_stop():
    turn = Turn(pair(State.STARTED), NOW)
    failed = instance_health.note_detail(turn.instances["svc1"], "mount failed")
    begin_stop(turn, failed, Purpose.RULE, State.START_FAILED, "its start has failed")
    stop = turn.instances["svc1"].action
    end = ActionFinished(
        "svc1", stop.action_id, stop.verb, ActionResult.DONE, Avail.MIXED, detail="vg#1 is up"
    )
    state, _ = step(turn.current(), end, NOW)
    [alarm] = [alarm for alarm in alarms(AlarmInput(state, NOW)) if alarm.id == "stop-failed"]
    assert alarm.facts["detail"] == "vg#1 is up"
    assert state.instances["svc1"].health.detail == "mount failed"


def test_missing_prerequisite_has_its_command_before_the_next_thorough_check():
    state = pair(State.STOPPED)
    instance = state.instances["svc1"]
    health = replace(instance.health, missing_prerequisite="app#1: it is masked: systemctl unmask a.service")
    state = replace(state, instances={"svc1": replace(instance, health=health)})
    commands = {alarm.id: alarm.command for alarm in alarms(AlarmInput(state, NOW, DaemonProblems()))}
    assert commands["cannot-start"] == "systemctl unmask a.service"
