"""Two nodes: a held resource blocks the peer's start; a late or optional resource fails no service."""

import pytest

from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready
from tests.lab.sticky_driver import DRIVER

pytestmark = pytest.mark.lab

TIMEOUT_S = 10.0
RESTART_S = 60.0
"""A timeout that no restart of a daemon exceeds, however busy the machine is."""
LATE = """#!/bin/sh
case $1 in
status) test -e $OSVC_ROOT/late ;;
esac
"""
"""It is ready when the test says so."""
TAKES = """#!/bin/sh
case $1 in
start) ip address add 10.9.8.7/32 dev eth1; touch $OSVC_ROOT/taken; exec sleep 1000 ;;
status) exit 1 ;;
esac
"""
"""Its start never ends, and its stop leaves the address."""
OPTIONAL = "[fs#1]\ntype = ext4\ndev = /dev/nosuch\nmnt = /nowhere/mnt\noptional = true\n"


@pytest.mark.main_promise
def test_resource_left_active_after_stop_blocks_start_on_peer(lab):
    place = "/srv/thing"
    more = f"[fs#1]\ntype = sticky\npath = {place}\n"
    lab.configure(TIMEOUT_S, [ProbeService("web", more=more)])
    for node in lab.nodes:
        node.write("etc/opensvc/drivers/resource/fs/sticky.py", DRIVER)
    lab.start_daemons()
    lab.hand_over("web")
    n1, n2 = lab.nodes
    n1.shell(f"rm {place} && mkdir {place}").check()
    answer = n1.hbmgr("stop", "web")
    assert answer.status != 0
    assert f"fs#1 holds {place}" in answer.err
    lab.wait(lambda: n2.states("web") == {"n1": "STOP_FAILED", "n2": "STOPPED"}, "n2 hears it")
    assert n1.hbmgr("force-stop", "web").status != 0
    n1.run(["rmdir", place]).check()
    n1.hbmgr("freeze-stop", "web").check()
    lab.wait_state("n2", "web", "STARTED")


def test_resources_left_running_by_killed_service_start_are_stopped_and_reported(lab):
    takes = lab.workdir / "takes.sh"
    takes.write_text(TAKES)
    takes.chmod(0o755)
    lab.configure(RESTART_S, [ProbeService("web", more=f"[app#2]\nscript = {takes}\nstart = 5\nstop = 5\n")])
    lab.start_daemons()
    n1, n2 = lab.nodes
    lab.wait(lambda: lab.all_frozen("web"), "web is frozen everywhere")
    n1.hbmgr("unfreeze", "web").check()
    lab.wait((n1.root / "taken").exists, "the address is taken")
    n1.run(["pkill", "-9", "-f", "opensvc_hb|takes.sh|sleep 1000"]).check()
    n1.start_daemon()
    n2.hbmgr("unfreeze", "web").check()

    def events():
        return " ".join(n1.hbmgr("events", "web", "--all").out.split())

    lab.wait(lambda: "stop done" in events(), "the script's stop has run")
    assert "perhaps the work of ip, as no stop has succeeded" in events()
    assert "ipname = 10.9.8.7" in n1.hbmgr("check").err


@pytest.mark.nightly
def test_service_stays_starting_until_slow_start_script_is_ready(lab):
    late = lab.workdir / "late.sh"
    late.write_text(LATE)
    late.chmod(0o755)
    app = f"[app#2]\nscript = {late}\nstart = 20\nstop = 5\ncheck = 1\n"
    lab.configure(TIMEOUT_S, [ProbeService("web", more=app)])
    lab.start_daemons()
    n1, n2 = lab.nodes
    lab.wait(lambda: lab.all_frozen("web"), "web is frozen everywhere")
    n1.hbmgr("unfreeze", "web").check()
    lab.wait(lambda: "app#2 has another" in " ".join(n1.hbmgr("status").out.split()), "it says so")
    assert "ALARM web" not in n1.hbmgr("status", "--all").out
    lab.wait_states(n2, "web", {"n1": "STARTING", "n2": "FROZEN_STOP"})
    n1.hbmgr("freeze-stop", "web").check()
    assert not lab.living("web")
    n1.hbmgr("unfreeze", "web").check()
    lab.wait_state("n1", "web", "STARTING")
    (n1.root / "late").touch()
    lab.wait_state("n1", "web", "STARTED")


@pytest.mark.nightly
def test_failed_optional_resource_does_not_fail_service_start_and_dead_resource_raises_alarm(lab):
    ready(
        lab,
        TIMEOUT_S,
        ProbeService("web", more=OPTIONAL, app_more="monitor = false\n"),
        more="status_interval = 2\n",
    )
    n1 = lab.node("n1")
    lab.wait(lambda: n1.hbmgr("status", "--exit-code").status == 0, "all is well")
    [span] = lab.living("web")
    n1.run(["kill", "-9", str(span.pid)]).check()
    page = lab.wait(lambda: "ALARM" in (page := n1.hbmgr("status").out) and page, "an alarm")
    assert "web runs only in part on n1: app#1 is down" in " ".join(page.split())
    assert n1.hbmgr("status", "--exit-code").status == 1
    assert n1.state("web") == "STARTED"
    n1.svcmgr("-s", "web", "startapp", "--cluster").check()
    lab.wait(lambda: n1.hbmgr("status", "--exit-code").status == 0, "the alarm has ended")
