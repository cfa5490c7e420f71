"""Data that a [sync#N] copies follow each planned move, and outlast the copies after a takeover."""

import math
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import places, ready, wait_for_takeover
from tests.lab.resources.node_commands import with_commands
from tests.lab.ssh_node import SshNodes

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.any_agent]

TIMEOUT_S = 20.0
SYNC = "[sync#1]\ntype = rsync\nsrc = /srv/up/\ndst = /srv/up/\ntarget = nodes\n"


def with_copied_folder(lab, more="", timeout_s=TIMEOUT_S):
    with_commands(lab)
    ssh = SshNodes(lab)
    for node in lab.nodes:
        ssh.start(node)
        node.run(["mkdir", "/srv/up"]).check()
    ready(lab, timeout_s, ProbeService("web", more=SYNC + more))
    return lab.nodes


def alarm_ids(node):
    return [alarm["id"] for alarm in node.status()["alarms"]]


def files(node):
    return node.run(["ls", "/srv/up"]).out.split()


def test_switch_standby_and_shutdown_take_the_newest_files_along(lab):
    n1, n2 = with_copied_folder(lab)
    lab.wait(lambda: "data-not-copied" in alarm_ids(n1), "data that were never copied are a finding")
    n1.run(["touch", "/srv/up/a", "/srv/up/b"]).check()
    n1.hbmgr("switch", "web").check()
    assert (places(lab), files(n2)) == (["n2"], ["a", "b"])
    n2.run(["mv", "/srv/up/a", "/srv/up/c"]).check()
    n2.hbmgr("standby", "n2").check()
    assert (places(lab), files(n1)) == (["n1"], ["b", "c"])
    n2.hbmgr("online", "n2").check()
    n1.run(["touch", "/srv/up/d"]).check()
    n1.hbmgr("leave", "--force").check()
    lab.wait(lambda: places(lab) == ["n2"], "n2 takes the service")
    assert files(n2) == ["b", "c", "d"]


def test_old_nodes_own_file_is_set_aside_after_a_takeover_and_a_sync_brings_it_back(lab):
    n1, n2 = with_copied_folder(lab)
    lab.isolate("n1")
    n1.run(["touch", "/srv/up/only-on-n1"]).check()
    wait_for_takeover(lab, TIMEOUT_S)
    n2.run(["touch", "/srv/up/later"]).check()
    lab.reunite("n1")
    lab.wait(lambda: files(n1) == ["later"], "n1 has got a copy")
    shown = n1.hbmgr("sync", "web", "--yes").check().out
    assert "changes brought back: 1" in shown
    assert "not compared" not in shown
    n2.hbmgr("switch", "web").check()
    assert (places(lab), files(n1)) == (["n1"], ["later", "only-on-n1"])


def test_copy_without_a_schedule_comes_by_itself_each_minute_and_outlasts_a_power_cut(lab):
    n1, n2 = with_copied_folder(lab)
    for name in ("a", "b"):
        n1.run(["touch", f"/srv/up/{name}"]).check()
        lab.wait(lambda name=name: name in files(n2), f"n2 has got the file {name}")
        lab.wait(lambda: alarm_ids(n1) == [], "the copy counts")
    n1.kill()
    wait_for_takeover(lab, TIMEOUT_S)
    assert files(n2) == ["a", "b"]


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_guardian_makes_the_last_copy_if_the_daemon_stays_away(lab, number):
    for node in lab.nodes:  # only under a service manager is a crash announced, which leaves time for copies
        node.machine.environment = {**node.machine.environment, "NOTIFY_SOCKET": str(node.root / "notify")}
    n1, n2 = with_copied_folder(lab, timeout_s=10.0)
    n1.run(["touch", "/srv/up/a"]).check()
    lab.wait(lambda: files(n2) == ["a"], "n2 has a copy")
    lab.wait(lambda: n1.run(["pgrep", "-f", "copy_sender"]).status == 1, "the daemon's copy has ended")
    n1.stop_daemon(number)
    n1.run(["touch", "/srv/up/b"]).check()
    lab.wait(lambda: files(n2) == ["a", "b"], "the guardian has made a first copy")
    assert places(lab) == ["n1"]
    n1.run(["touch", "/srv/up/c"]).check()
    lab.wait(lambda: places(lab) == ["n2"], "n2 takes over")
    assert files(n2) == ["a", "b", "c"]
    assert "may have newer files" not in " ".join(n2.hbmgr("status").out.split())


def test_guardians_copy_that_hangs_delays_neither_the_stop_nor_the_takeover(lab):
    n1, n2 = with_copied_folder(lab, "options = --rsync-path=/srv/rsync\n", 10.0)
    n2.shell("ln -s /usr/bin/rsync /srv/rsync").check()
    n1.run(["touch", "/srv/up/a"]).check()
    n1.svcmgr("-s", "web", "syncnodes", "--force")
    lab.wait(lambda: files(n2) == ["a"], "n2 has a copy")
    n2.shell("rm /srv/rsync; printf '#!/bin/sh\\nexec sleep 600' >/srv/rsync; chmod +x /srv/rsync").check()
    n1.stop_daemon()
    lab.wait(lambda: places(lab) == ["n2"], "n2 takes over")
    log = n1.shell(f"cat {n1.root}/var/log/opensvc/web.log {n1.root}/var/log/opensvc/guardian.log").out
    assert "the stop cannot wait for it" in log
    assert "the guardian has stopped web" in log
    assert lab.overlaps() == []
    lab.wait(
        lambda: "may have newer files" in " ".join(n2.hbmgr("status").out.split()), "n2 warns of the gap"
    )


def test_standby_shows_each_copy_at_once_and_the_copies_share_one_login(lab):
    n1, n2 = with_copied_folder(lab)

    def logins():
        return (lab.workdir / "ssh/n2.log").read_text().count("Accepted publickey")

    def age_on(node):
        return node.daemon_status()["services"]["web"]["copy_age_s"].get("n2") or math.inf

    counts = []
    for name in ("a", "b"):
        n1.run(["touch", f"/srv/up/{name}"]).check()
        lab.wait(lambda name=name: name in files(n2) and age_on(n1) < 30, f"n2 has got the file {name}")
        lab.wait(lambda: abs(age_on(n2) - age_on(n1)) < 10, "both nodes show the same lag", limit_s=30.0)
        counts.append(logins())
    assert counts[0] == counts[1] > 0


def test_two_syncs_at_once_both_succeed(lab):
    n1, n2 = with_copied_folder(lab)
    n1.shell("echo new > /srv/up/a").check()
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(lambda node: node.hbmgr("sync", "web", "--data-from", "n1"), lab.nodes))
    for result in results:
        assert "n1 and n2 have the same settings, images and data" in result.check().out
    assert files(n2) == ["a"]
