"""Evaluation of a service: which resources are probed, limits, hb, sync, and the adapter's result."""

import time

import psutil
import pytest

from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.resource import CommandResult, Status
from opensvc_hb.agent.status.evaluate import evaluate
from opensvc_hb.agent.status.render import render_tree
from opensvc_hb.agent.support.probe_threads import run_in_threads
from opensvc_hb.core.reporting.agent_json import status_document
from opensvc_hb.linux.tracking.started_flag import set_started
from tests.unit.agent_site import BASE, FS, HEARTBEAT, Site, write_script
from tests.waiting import LIMIT_S, growing_limits


def launcher(site, name="app", check=True):
    """An app section whose script is up while FILE:NAME exists, and notes being asked."""
    script = write_script(
        site.top / f"{name}.sh",
        f'#!/bin/sh\n[ "$1" = status ] && echo asked >> {site.top}/asked\ntest -e {site.top}/{name}\n',
    )
    return f"[app#1]\nscript = {script}\nstart = 1\n" + ("check = 1\n" if check else "")


def look(site, name="svc", **options):
    loader = site.loader
    return evaluate(loader, loader.service(name), **options)


def asked(site):
    return (site.top / "asked").exists()


def test_app_status_script_is_not_run_unless_other_resources_are_up(site):
    site.service("svc", BASE + FS + launcher(site))
    status = look(site)
    assert (status.resources[0].status, status.resources[0].messages) == (Status.NA, ())
    assert not asked(site)
    (site.top / "up").touch()
    assert look(site).resources[0].status is Status.DOWN
    assert asked(site)


def test_app_status_script_of_single_node_service_is_always_run(site):
    site.service("svc", BASE.replace("n1 n2", "n1") + FS + launcher(site))
    assert look(site).resources[0].status is Status.DOWN


@pytest.mark.parametrize("beside", ["", "[fs#1]\ntype = directory\npath = /tmp\n"])
@pytest.mark.parametrize(
    ("answer", "is_asked"),
    [
        ({"ok": False, "running": False}, True),
        ({"ok": True, "state": "STARTED"}, True),
        ({"ok": True, "state": "STARTING"}, True),
        ({"ok": True, "state": "STOPPED"}, False),
        ({"ok": True, "state": "FROZEN_STOP"}, False),
        ({"ok": True, "state": "UNKNOWN"}, False),
    ],
)
def test_service_with_only_app_resources_is_not_probed_while_cluster_has_it_stopped_here(
    site, answer, is_asked, beside
):
    site.service("svc", BASE + HEARTBEAT + beside + launcher(site))
    site.results["stat"] = CommandResult(("stat",), 0, "41ed 0 root 0 root\n", "")
    site.answers["instance"] = answer
    look(site)
    assert asked(site) is is_asked
    set_started(site.root, "svc")
    look(site)
    assert asked(site), "somebody has started it by hand: what is up is an alarm"


@pytest.mark.parametrize(
    ("answer", "status", "message"),
    [
        ({"ok": False, "running": False}, Status.WARN, "the heartbeat daemon is not running"),
        ({"ok": False, "code": 3}, Status.WARN, "unable to determine cluster service state"),
        ({"ok": True, "state": "STARTING"}, Status.WARN, "unable to determine cluster service state"),
        ({"ok": True, "state": "STARTED", "status": "up", "notes": ["no guard"]}, Status.UP, "no guard"),
        ({"ok": True, "state": "STARTED", "status": "warn", "warnings": ["not up"]}, Status.WARN, "not up"),
        ({"ok": True, "state": "STOPPED", "status": "down"}, Status.DOWN, ""),
        ({"ok": True, "state": "STARTED", "notes": ["of 0.9.0"]}, Status.UP, "of 0.9.0"),
    ],
)
def test_heartbeat_resource_status_reflects_state_reported_by_daemon(site, answer, status, message):
    site.service("svc", BASE + HEARTBEAT + "name = other\n")
    requests = []
    site.ask = lambda request: requests.append(request) or answer
    resource = look(site).resources[0]
    assert (resource.status, resource.messages) == (status, (message,) if message else ())
    assert requests[0] == {"request": "instance", "service": "other"}
    assert resource.label == "hb.openha"


def test_hung_probe_is_killed_and_reported_unknown(site, monkeypatch):
    # on a busy machine a killed child may need more than a second to end
    monkeypatch.setattr("opensvc_hb.agent.support.parallel._KILL_WAIT_S", LIMIT_S)
    site.service("svc", BASE + FS + FS.replace("fs#1", "fs#2").replace("type", "fails = hang\ntype"))
    (site.top / "up").touch()
    before = {child.pid for child in psutil.Process().children(recursive=True)}  # of other tests
    for limit_s in growing_limits(0.3):
        status = look(site, limit_s=limit_s)
        assert status.resources[1].messages == (
            f"unable to determine status: no answer within {limit_s:g} s",
        )
        if status.resources[0].status is Status.UP:
            break
    assert status_document(status)["unknown"] == ["fs#2"]
    assert {child.pid for child in psutil.Process().children(recursive=True)} <= before


def test_probe_exception_gives_warning_and_logs_traceback(site):
    site.service("svc", BASE + FS + "fails = crash\n")
    status = look(site)
    assert status.resources[0].messages == ("unable to determine status: broken driver",)
    assert "broken driver" in (site.root.log / "svc.log").read_text()


def stamp(site, node, rid, age_s):
    path = site.root.var / "sync" / node / f"svc!{rid}"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(time.time() - age_s)) + ".123456\n")


def sync(site):
    return [(r.status, r.messages) for r in look(site).resources if r.group == "sync"]


def test_resources_that_share_a_status_cache_are_probed_in_one_process(site):
    site.extend_driver("container", "asked_together = True")
    containers = "".join(f"[container#{n}]\ntype = fake\nfile = FILE:c{n}\n" for n in (1, 2, 3))
    site.service("svc", BASE + containers + FS)
    (site.top / "c2").touch()
    asked = []

    def ask(tasks, limit_s):
        asked.append(len(tasks))
        return run_in_threads(tasks, limit_s)

    shown = {resource.rid: resource.status for resource in look(site, run_probes=ask).resources}
    assert asked[0] == 2
    assert [shown[f"container#{n}"] for n in (1, 2, 3)] == [Status.DOWN, Status.UP, Status.DOWN]
    assert shown["fs#1"] is Status.DOWN


@pytest.mark.parametrize(
    ("more", "apart"),
    [("", []), ("timeout = 30\n", []), ("timeout = 31\n", [1]), ("[app#2]\nscript = /none\n", [2])],
)
def test_single_app_script_with_own_timeout_is_probed_without_fork(site, more, apart):
    site.service("svc", BASE.replace("n1 n2", "n1") + launcher(site) + more)
    (site.top / "app").touch()
    asked_apart = []

    def ask(tasks, limit_s):
        asked_apart.append(len(tasks))
        return run_in_threads(tasks, limit_s)

    assert look(site, run_probes=ask).resources[0].status is Status.UP
    assert asked_apart == apart


def test_failed_probe_process_leaves_status_of_all_its_resources_unknown(site):
    site.extend_driver("container", "asked_together = True")
    broken = "[container#1]\ntype = fake\nfile = FILE:c\nfails = crash\n"
    site.service("svc", BASE + broken + "[container#2]\ntype = fake\nfile = FILE:c\n")
    first, second = look(site).resources[:2]
    assert first.status is Status.UNKNOWN
    assert second.status is Status.UNKNOWN
    assert first.messages == second.messages == ("unable to determine status: broken driver",)


@pytest.mark.slow
def test_sync_on_passive_node_reports_age_of_local_copy(site):
    site.service("svc", BASE + FS)
    assert sync(site) == [(Status.WARN, ("passive node needs update",))]
    stamp(site, "n1", "sync#i0", 60)
    assert sync(site) == [(Status.UP, ())]
    stamp(site, "n1", "sync#i0", 1501 * 60)
    assert sync(site) == [(Status.WARN, ("passive node needs update",))]


def test_sync_status_on_active_node_lists_nodes_that_need_update(site):
    site.service("svc", BASE.replace("nodes =", "sync_max_delay = 10\ndrpnodes = n3\nnodes =") + FS)
    (site.top / "up").touch()
    assert sync(site) == [(Status.DOWN, ("n2, n3 need update",)), (Status.DOWN, ("n3 need update",))]
    stamp(site, "n2", "sync#i0", 60)
    stamp(site, "n3", "sync#i0", 11 * 60)
    stamp(site, "n3", "sync#i1", 60)
    assert sync(site) == [(Status.DOWN, ("n3 need update",)), (Status.UP, ())]


@pytest.mark.parametrize(
    ("word", "more", "expected"),
    [
        ("same", "", (Status.UP, ())),
        ("other", "", (Status.DOWN, ("n2 need update",))),
        (None, "", (Status.DOWN, ("n2 need update",))),
        ("same", "svc.d", (Status.DOWN, ("n2 need update",))),
    ],
)
def test_sync_status_is_up_when_peer_has_identical_service_file(site, word, more, expected):
    site.service("svc", BASE + FS + HEARTBEAT)
    (site.top / "up").touch()
    if more:
        (site.root.etc / more).mkdir()
    site.ask = lambda _request: {"ok": True, "state": "STARTED", "copies": {"n2": word}}
    assert sync(site)[0] == expected


@pytest.mark.parametrize("has_launchers", [False, True])
def test_scheduled_sync_does_not_overwrite_newer_file(site, has_launchers):
    site.service("svc", BASE + FS + HEARTBEAT)
    if has_launchers:
        (site.root.etc / "svc.d").mkdir()
    site.ask = lambda _request: {"ok": True, "copies": {"n2": "other"}, "newer_copies": ["n2"]}
    copy = site.loader.service("svc").of_group("sync")[0].resource
    assert copy.held_back() == "skip sync: n2 has a newer file of this service (see hbmgr status)"


@pytest.mark.parametrize(
    ("node", "up", "expected"),
    [
        ("n1", False, (Status.NA, ("passive node not in sync destination nodes",))),
        ("n3", False, (Status.NA, ("no destination nodes",))),
        ("n3", True, (Status.NA, ("no destination nodes",))),
    ],
)
def test_disaster_recovery_sync_targets_only_disaster_recovery_nodes(tmp_path, node, up, expected):
    site = Site(tmp_path, node)
    site.service("svc", BASE + "drpnodes = n3\n" + FS)
    if up:
        (site.top / "up").touch()
    assert sync(site)[1] == expected


def test_sync_is_disabled_while_service_runs_on_disaster_recovery_node(tmp_path):
    site = Site(tmp_path, "n3")
    site.service("svc", BASE + "drpnodes = n3\n" + FS)
    (site.top / "up").touch()
    assert sync(site)[0] == (Status.NA, ("service up on drp node, sync disabled",))


def test_always_on_resource_is_shown_as_standby_up_or_standby_down(site):
    site.service("svc", BASE + FS + "always_on = nodes\n")
    assert look(site).resources[0].status is Status.STDBY_DOWN
    (site.top / "up").touch()
    assert look(site).resources[0].status is Status.STDBY_UP


TREE = """svc
overall                   warn     
|- avail                  down     
|  |- app#1          M... down     app.sh
|  |- fs#1           M.O. down     fake up
|  '- fs#2           MD.. n/a      fake up
|                                  # disabled
|- sync                   warn     
|  '- sync#i0        .... warn     rsync svc config to drpnodes, nodes
|                                  # passive node needs update
'- hb                     warn     
   '- hb#0           .... warn     hb.openha
                                   # the heartbeat daemon is not running
"""  # noqa: W291 - trailing blanks are part of the text


def test_status_tree_is_rendered_from_service_file(site):
    second = FS.replace("fs#1", "fs#2") + "disable = true\n"
    site.service("svc", BASE + HEARTBEAT + FS + "monitor = true\noptional = true\n" + second + launcher(site))
    assert render_tree(look(site)) == TREE


def adapter(site):
    return EmbeddedAgent(site.root, site.node, site.loader)


@pytest.mark.parametrize(
    ("section", "up", "expected"),
    [
        (FS, False, "down"),
        (FS, True, "up"),
        (FS + FS.replace("fs#1", "fs#2").replace("FILE:up", "FILE:never"), True, "mixed"),
        (FS + "fails = crash\n", True, "unknown"),
        (FS + "always_on = nodes\n", True, "down"),
        (FS + "monitor = 5\n", True, "unknown"),
    ],
)
def test_agent_reports_local_service_instance_as_up_down_mixed_or_unknown(site, section, up, expected):
    site.service("svc", BASE + HEARTBEAT + section)
    if up:
        (site.top / "up").touch()
    assert adapter(site).verify("svc").avail.value == expected


@pytest.mark.parametrize("always_on", [True, False])
def test_always_on_resource_does_not_count_as_running_instance(site, always_on):
    other = launcher(site, "other").replace("app#1", "app#2")
    site.service(
        "svc", BASE + HEARTBEAT + other + launcher(site) + ("always_on = nodes\n" if always_on else "")
    )
    (site.top / "app").touch()
    assert adapter(site).verify("svc").avail.value == ("down" if always_on else "mixed")


def test_service_without_status_check_is_up_after_start_and_down_after_stop(site):
    site.service("svc", BASE + HEARTBEAT + launcher(site, check=False))
    (site.top / "app").touch()
    one = adapter(site)
    assert one.verify("svc").avail.value == "down"
    assert one.start("svc") == 0
    assert one.verify("svc").avail.value == "up"
    assert adapter(site).verify("svc").avail.value == "up"
    assert one.stop("svc") == 0
    assert one.verify("svc").avail.value == "down"
    set_started(site.root, "svc")
    assert adapter(site).verify("svc").avail.value == "up"


def test_daemon_can_start_and_stop_service_and_announce_its_addresses_through_agent(site):
    site.service("svc", BASE + HEARTBEAT + FS)
    assert (adapter(site).start("svc"), (site.top / "up").exists()) == (0, True)
    assert adapter(site).announce("svc") == 0
    assert (adapter(site).stop("svc"), (site.top / "up").exists()) == (0, False)
    assert site.journal == ["start fs#1", "announce fs#1", "stop fs#1"]
    site.service("svc", BASE + HEARTBEAT + FS + "monitor = 5\n")
    site.messages.clear()
    assert (adapter(site).start("svc"), adapter(site).announce("svc")) == (1, 1)
    assert all("fs#1.monitor: '5' is not a boolean" in line for line in site.messages)


def test_services_with_enabled_heartbeat_section_are_listed_for_daemon(site):
    site.service("a", BASE + "start_timeout = 5\nstop_timeout@n1 = 2.5\n" + HEARTBEAT + "name = alpha\n")
    site.service("b", BASE.replace("n1 n2", "N2 n1") + HEARTBEAT)
    site.service("c", BASE)
    site.service("d", BASE + HEARTBEAT + "disable = true\n")
    site.service("e", BASE.replace("n1 n2", "n2 n3") + HEARTBEAT)
    site.service("f", BASE + HEARTBEAT + "name = alpha\n")
    site.service("g", "garbage\n")
    site.service("h", BASE + HEARTBEAT + "[fs#1]\ntype = fake\n")
    site.service("i", BASE + HEARTBEAT.replace("OpenHA", "OpenHB"))
    declared = adapter(site).declare()
    assert [(d.svcname, d.name, d.nodes, d.start_limit_s, d.stop_limit_s) for d in declared.services] == [
        ("a", "alpha", ("n1", "n2"), 5.0, 2.5),
        ("b", "b", ("n2", "n1"), 600.0, 600.0),
        ("h", "h", ("n1", "n2"), 600.0, 600.0),
    ]
    assert [error.replace(f"{site.root.etc}/", "") for error in declared.errors] == [
        "g.env:1: 'garbage' is neither a [section] nor keyword = value",
        "h.env:6: fs#1.file: file must be set in section fs#1",
        "i.env:5: hb#0.type: no driver for type 'OpenHB' (have openha)",
        "f.env:6: hb#0.name: 'alpha' is the name in the heartbeat of a, too (a.env:8: hb#0.name): neither is "
        "started again before one of the two files is changed or removed",
    ]
    assert [bool(d.obstacle) for d in declared.services] == [True, False, True]


def test_only_services_with_slow_preconditions_are_checked_in_advance_of_start(site):
    site.service("a", BASE + HEARTBEAT + "[ip#1]\nipname = 192.0.2.10\nipdev = lo\n")
    site.service("b", BASE + HEARTBEAT + "[app#1]\nscript = /bin/true\nstart = 1\n")
    assert [each.asks_ahead for each in adapter(site).declare().services] == [True, False]


@pytest.mark.slow
def test_node_conf_error_is_reported_once_and_services_stay_configured(site):
    site.service("a", BASE + HEARTBEAT + FS)
    site.service("b", BASE + HEARTBEAT + "name = a\n")
    site.service("c", BASE + HEARTBEAT)
    site.service("d", BASE + HEARTBEAT.replace("OpenHA", "OpenHB"))
    (site.root.etc / "node.conf").write_text("[node]\nhost_mode = PRESS\n")
    declared = adapter(site).declare()
    assert [(d.name, "node.conf" in d.obstacle) for d in declared.services] == [("a", False), ("c", False)]
    assert declared.services[0].start_limit_s == 600.0
    node_error, strange, other = [error.replace(f"{site.root.etc}/", "") for error in declared.errors]
    assert node_error.startswith("node.conf:2: node.host_mode: 'PRESS' is not allowed (one of PRD, ")
    assert strange.startswith("d.env:5: hb#0.type: no driver for type 'OpenHB'")
    assert other.startswith(
        "b.env:6: hb#0.name: 'a' is the name in the heartbeat of a, too (a.env:4: hb#0.name)"
    )
    assert adapter(site).declare_as("c", "see", ("n1", "n2")).name == "see"
    (site.root.etc / "node.conf").write_text("garbage\n")
    declared = adapter(site).declare()
    assert [d.name for d in declared.services] == ["a", "c"]
    assert [error.partition("node.conf:")[2].partition(":")[0] for error in declared.errors] == ["1", "", ""]


@pytest.mark.parametrize("town", ["Orléans".encode("latin-1"), "Orl\u200bans".encode(), b"\xff"])
def test_non_ascii_text_in_node_config_file_does_not_block_start(site, town):
    site.service("a", BASE + HEARTBEAT + FS)
    (site.root.etc / "node.conf").write_bytes(b"[node]\nhost_mode = PRD\nloc_city = " + town + b"\n")
    declared = adapter(site).declare()
    assert ([d.obstacle for d in declared.services], declared.errors) == ([""], ())
    assert site.loader.node_configuration.environment == "PRD"


def test_service_status_sent_to_daemon_has_all_fields_of_json_status(site):
    site.service("svc", BASE + HEARTBEAT + FS)
    document = status_document(adapter(site).status("svc"))
    assert document["avail"] == "down"
    assert document["resources"]["fs#1"]["type"] == "fs"
    assert document["service"] == {"type": "DEV", "mode": "hosted", "app": "", "node": "n1"}
    assert document["unknown"] == []


def test_each_remark_on_the_heartbeat_has_its_line_and_the_state_comes_first(site):
    site.service("svc", BASE + HEARTBEAT)
    site.ask = lambda _: {
        "ok": True,
        "state": "STARTING",
        "notes": ["no guard"],
        "status": "warn",
        "warnings": ["cluster service status is starting", "n2 is silent"],
    }
    lines = [line.strip() for line in render_tree(look(site)).splitlines()]
    assert lines[-3:] == ["# cluster service status is starting", "# n2 is silent", "# no guard"]


def test_dead_link_makes_overall_warn_but_keeps_the_exit_code(site):
    site.service("svc", BASE + HEARTBEAT + "[sync#i0]\ndisable = true\n")
    site.ask = lambda _: {"ok": True, "state": "STARTED", "status": "up", "links_down": ["eth1"]}
    status = look(site)
    document = status_document(status)
    assert (document["hb"], document["overall"], status.totals.overall) == ("up", "warn", Status.UP)


def test_node_with_a_folder_of_openha_keeps_the_line_that_its_scripts_read(site):
    site.service("svc", BASE + "[hb#0]\ntype = OpenHA\n")
    (site.top / "usr/local/cluster").mkdir(parents=True)
    [hb] = [resource for resource in look(site).resources if resource.rid == "hb#0"]
    assert "open-ha daemons are not running" in str(hb)
