"""A cluster of a release and the current code; then an upgrade in place.

What the manual promises of nodes: they hear each other, take over from each other, and an upgrade
keeps the services running, the store, the key, the journal, and the commands that people have.
"""

import signal
import sys

import pytest

from opensvc_hb import __version__
from tests import released
from tests.documented import excerpt
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import (
    assert_handed_over,
    guardian_log,
    guardian_pid,
    now,
    ready,
    wait_for_takeover,
)

pytestmark = pytest.mark.lab

LAST = released.LAST
TIMEOUT_S = 3.0
LONG_TIMEOUT_S = 8.0
"""The guardian's stop action has 0.1 T before it kills: an interpreter and a script, on a loaded machine."""
UPGRADE_TIMEOUT_S = 16.0
"""A killed daemon's services run on if another is ready within 0.6 T: see test_daemon_restart."""
COMPILING_TIMEOUT_S = 30.0
"""The same for files that were just replaced: the interpreter compiles them first."""
LAUNCHERS = ("bin/service -s", "bin/hb -s", "bin/openha status", "bin/openha ps", "ezha start")
"""What `hbmgr compat install` lays out, used as people do."""


OTHER_LINKS = """\
n1 unicast eth1 10.101.0.2 5010 {0:g}
n2 unicast eth1 10.101.0.1 5011 {0:g}
n1 dio {1} 0 {0:g}
n2 dio {1} 40 {0:g}
"""
"""A monitor file for beats that carry OpenHA's structure as well, which is longer."""


def _slot_age_s(node):
    """How long ago a node has read a change of the other's slot."""
    links = [link for link in node.status()["links"] if link["role"] == "listener" and link["type"] == "dio"]
    return min((link["age_s"] for link in links if link["age_s"] is not None), default=float("inf"))


def hears_all(node):
    """Every link of the cluster is up as this node sees it, and the other hears it on each."""
    links = node.hbmgr("links", "--format", "json").json()
    return links and all(link["status"] == "UP" and not link["not_heard_by"] for link in links)


def ask_as_the_page_says(lab):
    """Run the program in docs/4-operate/upgrade.md on each node with the package of the other."""
    lines = excerpt("4-operate/upgrade.md#what-stays").splitlines()
    program = "\n".join(line[4:] for line in lines if line.startswith("    "))
    assert "opensvc_hb.client" in program
    places = [node.machine.environment["PYTHONPATH"] for node in lab.nodes]
    for node, place in zip(lab.nodes, reversed(places)):
        argv = [sys.executable, "-c", program.replace("/run/", f"{node.root}/run/")]
        yield node.machine.run(argv, PYTHONPATH=place).check().out


def alarm_ids(node):
    return [alarm["id"] for alarm in node.status()["alarms"]]


def frozen_idle(node):
    """Who froze the service idle on this node, when, and why."""
    return node.status()["services"]["idle"]["instances"][node.name]["frozen"]


@pytest.mark.main_promise
@pytest.mark.parametrize(
    ("old", "protocol"),
    [
        ("n2", "native"),
        pytest.param("n1", "native", marks=pytest.mark.nightly),
        pytest.param("n1", "both", marks=pytest.mark.nightly),
    ],
)
def test_previous_and_current_release_form_one_cluster_and_take_over_from_each_other(
    lab, source_of, old, protocol
):
    n1, n2 = lab.nodes
    lab.node(old).runs_from(released.install(source_of(LAST), lab.workdir / "installed"))
    lab.configure(TIMEOUT_S, [ProbeService("web")], more=f"protocol = {protocol}\n")
    if protocol != "native":
        for node in lab.nodes:
            node.write("etc/opensvc/hb/monitor", OTHER_LINKS.format(TIMEOUT_S, lab.disk.path))
    lab.start_daemons()
    lab.hand_over("web")
    lab.wait(lambda: hears_all(n1) and hears_all(n2), "every link is up, both ways")
    assert all("'state': 'STARTED'" in answer for answer in ask_as_the_page_says(lab))
    today = lab.peer_of(old)
    note = f"the versions differ: {today.name} runs {__version__}, {old} runs {released.shown_version(LAST)}"
    lab.wait(lambda: any(text.startswith(note) for text in today.status()["notes"]), note)
    assert "peer-too-old" not in alarm_ids(today)
    n1.hbmgr("switch", "web").check()
    lab.wait_state("n2", "web", "STARTED")
    n2.hbmgr("switch", "web").check()
    lab.wait_state("n1", "web", "STARTED")
    n1.kill()
    wait_for_takeover(lab, TIMEOUT_S, by="n2")
    lab.boot("n1")
    n1.start_daemon()
    lab.wait(lambda: n2.states("web") == {"n1": "STOPPED", "n2": "STARTED"}, "n2 hears n1 again")
    n2.kill()
    wait_for_takeover(lab, TIMEOUT_S, by="n1")
    assert [span.node for span in lab.spans("web")] == ["n1", "n2", "n1", "n2", "n1"]
    assert lab.overlaps() == []


@pytest.mark.nightly
@pytest.mark.parametrize("release", [released.COMMIT[:7], released.BEFORE_LAST])
def test_node_of_an_older_release_gets_one_alarm_and_keeps_its_service(lab, source_of, release):
    n1, n2 = lab.nodes
    n1.runs_from(released.install(source_of(release), lab.workdir / "installed"))
    ready(lab, TIMEOUT_S)
    lab.wait(lambda: alarm_ids(n2) == ["peer-too-old"], "n2 has only that alarm")
    lab.hold(lambda: n2.status()["peers"]["n1"]["liveness"] == "alive", 2 * TIMEOUT_S, "n1 counts as alive")
    assert [span.node for span in lab.spans("web")] == ["n1"]


@pytest.mark.parametrize("number", [signal.SIGKILL, pytest.param(signal.SIGTERM, marks=pytest.mark.nightly)])
def test_upgrade_in_place_keeps_services_and_stored_state(lab, source_of, number):
    n1, n2 = lab.nodes
    for node in lab.nodes:
        node.runs_from(released.install(source_of(LAST), lab.workdir / f"{node.name}-installed"))
    lab.configure(UPGRADE_TIMEOUT_S, [ProbeService("web"), ProbeService("idle")])
    lab.start_daemons()
    lab.hand_over("web")
    n1.hbmgr("compat", "install").check()
    key = (n1.root / "etc/opensvc/hb/key").read_bytes()
    frozen = frozen_idle(n1)
    assert frozen["why"]
    entries, guardian, [life] = n1.events("web"), guardian_pid(n1), lab.living("web")
    assert guardian

    released.install(released.TOP, lab.workdir / "n1-installed")
    page = " ".join(n1.hbmgr("status").out.split())
    assert f"the daemon runs {released.shown_version(LAST)}" in page
    assert "all is well" not in page
    refused = n1.hbmgr("switch", "web")
    assert (refused.status, "nothing was stopped" in refused.err) == (5, True), refused
    assert n1.stop_daemon(number) == (0 if number == signal.SIGTERM else -signal.SIGKILL)
    n1.start_daemon()
    lab.wait_state("n1", "web", "STARTED")
    lab.wait(lambda: n2.states("web") == {"n1": "STARTED", "n2": "STOPPED"}, "n2 hears it")

    assert [span.run for span in lab.spans("web")] == [life.run]
    assert lab.living("web")
    assert guardian_pid(n1) not in (0, guardian), guardian_log(n1)
    assert n1.run(["kill", "-0", str(guardian)]).status != 0, "the release's guardian is there still"
    assert frozen_idle(n1) == frozen
    after = n1.events("web")[: len(entries)]
    assert [{key: entry[key] for key in before} for entry, before in zip(after, entries)] == entries
    assert (n1.root / "etc/opensvc/hb/key").read_bytes() == key
    for command in LAUNCHERS:
        answer = n1.shell(f"{n1.root}/usr/local/cluster/{command}")
        assert answer.status == 0, answer
    n1.hbmgr("compat", "install").check()
    assert "left there" not in n1.hbmgr("compat", "remove").check().out
    assert not (n1.root / "usr/local/cluster").exists()


@pytest.mark.nightly
@pytest.mark.parametrize("guards", ["release", "today"])
def test_services_are_stopped_if_daemon_dies_during_upgrade(lab, source_of, guards):
    n1 = lab.node("n1")
    installed = lab.workdir / "installed"
    n1.runs_from(released.install(source_of(LAST), installed))
    ready(lab, COMPILING_TIMEOUT_S, ProbeService("web", stubborn=guards == "today"))
    released.install(released.TOP, installed)
    if guards == "today":
        assert n1.stop_daemon() == 0
        begun_at = now()
        n1.start_daemon()
        lab.wait_state("n1", "web", "STARTED")
        lab.wait(lambda: _slot_age_s(lab.node("n2")) < now() - begun_at, "n2 has read what it writes")
    gone_at = now()
    n1.stop_daemon(signal.SIGKILL)
    wait_for_takeover(lab, COMPILING_TIMEOUT_S)
    assert_handed_over(lab, COMPILING_TIMEOUT_S, gone_at, gone_at)
    assert lab.spans("web")[0].stopped == (guards == "release"), guardian_log(n1)


@pytest.mark.nightly
def test_service_start_in_progress_continues_through_upgrade(lab, source_of):
    n1, n2 = lab.nodes
    installed = lab.workdir / "installed"
    n1.runs_from(released.install(source_of(LAST), installed))
    lab.configure(UPGRADE_TIMEOUT_S, [ProbeService("web", start_takes_s=6.0)])
    lab.start_daemons()
    lab.wait(lambda: lab.all_frozen("web"), "web is frozen everywhere")
    n1.hbmgr("unfreeze", "web").check()
    lab.wait_state("n1", "web", "STARTING")
    released.install(released.TOP, installed)
    assert n1.stop_daemon() == 0
    n1.start_daemon()
    lab.wait_state("n1", "web", "STARTED")
    lab.wait(lambda: n2.states("web")["n1"] == "STARTED", "n2 hears it")
    assert [span.node for span in lab.spans("web")] == ["n1"]


@pytest.mark.nightly
def test_downgrade_keeps_services_running(lab, source_of):
    n1, n2 = lab.nodes
    installed = lab.workdir / "installed"
    n1.runs_from(released.install(released.TOP, installed))
    ready(lab, LONG_TIMEOUT_S)
    guardian = guardian_pid(n1)
    released.install(source_of(LAST), installed)
    assert n1.stop_daemon() == 0
    n1.start_daemon()
    lab.wait_state("n1", "web", "STARTED")
    lab.wait(lambda: n2.states("web") == {"n1": "STARTED", "n2": "STOPPED"}, "n2 hears it")
    assert guardian_pid(n1) not in (0, guardian)
    assert [span.node for span in lab.spans("web")] == ["n1"]
