"""A service is stopped only when all that was started is gone, whatever exit statuses or files claim."""

import os

import pytest

from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.agent.support import frozen
from opensvc_hb.core.model.states import Avail
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.linux.tracking.process_tags import started_by
from tests.unit.agent_site import APP, BASE, HEARTBEAT, Site
from tests.unit.driver_loader import driver

FS = "[fs#1]\ntype = fake\nfile = FILE:mounted\n"
IP = "[ip#1]\ntype = fake\nfile = FILE:address\n"
MANAGER = """#!/bin/sh
# hands all to a manager that was there before, as `systemctl start db` does: nothing that runs is marked
cd {top}
case $1 in
start) {start} ;;
stop) {stop} ;;
status) {status} ;;
esac
"""


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setattr(driver("app.simple"), "exit_s", 0.2)
    return Site(tmp_path)


@pytest.fixture
def adapter(site):
    return EmbeddedAgent(site.root, site.node, site.loader)


def manager(site, stop="rm up", start="touch up", status="test -e up", more=""):
    site.launch(MANAGER.format(top=site.top, start=start, stop=stop, status=status))
    site.service("svc", APP + HEARTBEAT + more)


@pytest.mark.parametrize("more", ["", FS + IP, FS + "[app#2]\nscript = /bin/true\n"])
def test_resource_still_up_after_stop_is_not_counted_as_stopped(site, adapter, more):
    manager(site, stop="exit 1")
    site.service("svc", APP + more + HEARTBEAT)
    assert adapter.start("svc") == 0
    assert adapter.stop("svc", at_once=True) == 1
    look = adapter.held("svc")
    assert look.avail in (Avail.UP, Avail.MIXED)
    assert "ERROR SVC not stopped: app#1" in site.log
    (site.top / "up").unlink()
    assert adapter.verify("svc").avail is Avail.DOWN
    assert not started_flag.is_started(site.root, "svc")


def hurried_rids(site, monkeypatch, default, front):
    """Write a service of two scripts; the list gets each one that a stop gives only the short grace."""
    rids = []

    def note_stop(resource):
        if resource.kill_at is not None:
            rids.append(resource.rid)

    monkeypatch.setattr(driver("app.simple"), "stop", note_stop)
    site.launch("#!/bin/sh\n")
    sections = f"[app#2]\nscript = {front}\nstart = 2\nstop = 2\ncheck = 2\n"
    site.service("svc", APP.replace("nodes =", f"{default}\nnodes =") + sections + HEARTBEAT)
    return rids


@pytest.mark.parametrize(
    ("default", "failed_rids", "hurried"),
    [
        ("stop_timeout = 1120", ("app#2",), ["app#2"]),
        ("stop_timeout = 1120", (), ["app#2"]),  # after a failed start, the status tells
        ("stop_timeout = 1120", None, ["app#1", "app#2"]),  # the disk is gone
        ("stop_timeout = 1120\nrecovery_stop_timeout = 10", ("app#2",), ["app#1", "app#2"]),
        ("", ("app#2",), ["app#2"]),
    ],
)
def test_healthy_program_keeps_its_stop_timeout(site, monkeypatch, default, failed_rids, hurried):
    rids = hurried_rids(site, monkeypatch, default, front="/bin/false")
    node = NodeAdapter(site.root, site.node, site.loader)
    assert node.stop("svc", grace_s=10.0, failed_rids=failed_rids) == 0
    assert sorted(rids) == hurried


def test_rollback_gives_a_started_program_its_stated_stop_timeout(site, adapter, monkeypatch):
    rids = hurried_rids(site, monkeypatch, "stop_timeout = 1120", front="/bin/false")
    site.launch(MANAGER.format(top=site.top, start="touch up", stop="rm up", status="test -e up"))
    site.service(
        "svc",
        APP.replace("nodes =", "stop_timeout = 1120\nnodes =") + "[app#2]\nscript = /bin/false\nstart = 2\n",
    )
    assert adapter.start("svc") == 1
    assert "INFO SVC trying to rollback start on app#1" in site.log
    assert rids == []


def test_stop_fails_if_optional_resource_does_not_stop(site, adapter):
    manager(site, stop="exit 1")
    site.service("svc", APP + "optional = true\n" + HEARTBEAT + IP)
    assert adapter.start("svc") == 0
    assert adapter.stop("svc", at_once=True) == 1
    assert adapter.held("svc").avail is Avail.MIXED
    assert not (site.top / "address").exists()


def test_unknown_status_after_failed_stop_counts_as_possibly_up(site, adapter):
    manager(site, stop="exit 1", status="test ! -e up || exit 5", more=IP)
    (site.top / "up").touch()
    started_flag.set_started(site.root, "svc")
    assert adapter.stop("svc") == 1
    look = adapter.held("svc")
    assert (look.avail, look.because) == (Avail.UNKNOWN, "app#1 cannot tell (check reports errors (5))")


def test_stop_script_failure_counts_as_stopped_if_status_is_down(site, adapter):
    """Many start scripts fail to stop a program that has already died."""
    manager(site, stop="rm up; exit 1")
    assert (adapter.start("svc"), adapter.stop("svc")) == (0, 0)
    assert adapter.held("svc").avail is Avail.DOWN
    assert [line for line in site.log if "its status says down" in line]


def test_stop_waits_for_signalled_program_to_exit(site, adapter):
    manager(site, stop="(sleep 0.3; rm up) >/dev/null 2>&1 &")
    assert (adapter.start("svc"), adapter.stop("svc")) == (0, 0)
    assert not (site.top / "up").exists()


def test_stop_with_huge_timeout_still_waits_for_program_to_exit(site, adapter):
    """The kernel waits for 24 days at most; the stop was not waited for at all."""
    manager(site)
    assert adapter.start("svc") == 0
    site.service("svc", APP + "timeout = 9999999\n" + HEARTBEAT)
    assert adapter.stop("svc") == 0
    assert not (site.top / "up").exists()


@pytest.mark.parametrize(
    "now",
    [
        BASE + FS + "disable = true\n",
        BASE + FS + "always_on = nodes\n",
        BASE + FS + "tags = noaction\n",
        BASE + FS.replace("fs#1", "fs#2").replace("mounted", "other"),
        BASE + FS.replace("mounted", "other"),
        BASE + IP,
    ],
    ids=["disabled", "always on", "noaction", "renamed", "edited", "removed"],
)
def test_stop_first_uses_service_file_as_it_was_at_start_and_then_current_file(site, adapter, now):
    site.service("svc", BASE + HEARTBEAT + FS)
    assert adapter.start("svc") == 0
    site.service("svc", now + HEARTBEAT)
    for name in ("other", "address"):
        (site.top / name).touch()
    assert adapter.verify("svc").avail is not Avail.DOWN
    assert adapter.stop("svc") == 0
    assert not (site.top / "mounted").exists()
    assert (site.top / "other").exists() == ("other" not in now)
    assert (site.top / "address").exists() == (IP not in now)
    assert adapter.held("svc").avail is Avail.DOWN
    site.journal  # noqa: B018  # read, and forgotten
    assert adapter.start("svc") == 0
    assert site.journal == [] or "disable" not in now


def test_resource_removed_from_file_counts_as_active_until_stopped(site, adapter):
    failing = FS + "fails = stop\n"
    site.service("svc", BASE + HEARTBEAT + failing)
    assert adapter.start("svc") == 0
    site.service("svc", BASE + HEARTBEAT + failing + "disable = true\n")
    assert adapter.stop("svc") == 1
    assert adapter.held("svc").avail is Avail.UP


def test_failed_start_stops_processes_that_script_left_running(site, adapter):
    manager(site, start="touch up; exit 1", more=FS)
    assert adapter.start("svc") == 1
    assert not (site.top / "up").exists()
    assert adapter.examine("svc", was_started=False).avail is Avail.DOWN


def test_service_whose_start_and_rollback_both_failed_counts_as_still_active(site, adapter):
    manager(site, start="touch up; exit 1", stop="exit 1", more=FS)
    assert adapter.start("svc") == 1
    assert adapter.examine("svc", was_started=False).avail is Avail.MIXED
    assert "ERROR SVC rollback of app#1 failed: it may be left up" in site.log


# -- what says "up" before its data are here -----------------------------------------------------


def test_program_started_before_its_file_system_was_mounted_is_killed_and_restarted(site, adapter):
    """A package upgrade has started it, on what lies below the mount point."""
    where = f"test -e {site.top}/mounted && echo data > up || echo below > up"
    manager(site, start=f"test -e up || {{ {where}; }}", more=FS)
    (site.top / "up").write_text("below\n")
    assert adapter.start("svc") == 0
    assert (site.top / "up").read_text() == "data\n"
    assert [line for line in site.log if "it is started again" in line]
    assert adapter.start("svc") == 0, "what was started here goes on"
    assert not [line for line in site.log if "started again" in line]


def test_start_fails_cleanly_if_program_running_before_mount_cannot_be_killed(site, adapter):
    manager(site, stop="exit 1", more=FS)
    (site.top / "up").touch()
    assert adapter.start("svc") == 1
    assert not (site.top / "mounted").exists()
    assert adapter.examine("svc", was_started=False).avail is Avail.DOWN


def test_stale_pid_file_left_by_other_node_on_shared_disk_does_not_count_as_running(site, adapter):
    """On this node, the pid from the other node belongs to an unrelated process."""
    manager(site, start="test -e mounted || exit 1", stop="exit 0", status="test -e mounted", more=FS)
    assert adapter.start("svc") == 1
    assert [line for line in site.log if "a pid file that another node has left" in line]
    assert not (site.top / "mounted").exists()


def test_start_script_runs_even_if_its_status_wrongly_reported_up(site, adapter):
    begin = "setsid sleep 300 >/dev/null 2>&1 &"
    manager(site, start=begin, stop="exit 0", status="test -e mounted", more=FS)
    assert adapter.start("svc") == 0
    assert adapter.held("svc").avail is not Avail.DOWN
    (site.top / "mounted").unlink()
    assert adapter.stop("svc", at_once=True) == 0


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can read the tag that lasts through an exec")
def test_process_belongs_to_its_service_while_it_executes_another_program(site, adapter):
    (site.top / "again").write_text("test -e up && exec sh again\n")
    manager(site, start="touch up; setsid sh again >/dev/null 2>&1 &")
    assert adapter.start("svc") == 0
    counts = {len(started_by(str(site.root.run), "svc")) for _ in range(100)}
    assert adapter.stop("svc", at_once=True) == 0
    assert counts == {1}


def test_status_check_answered_over_network_by_other_node_does_not_count_as_running_here(site, adapter):
    network = os.readlink("/proc/self/ns/net")
    is_connected = f"test $(readlink /proc/self/ns/net) = {network}"
    manager(site, status=f"{is_connected} && touch asked; test -e up", more=FS)
    assert adapter.status("svc").resource("app#1").status.text == "n/a"
    assert (site.top / "asked").exists() == (os.geteuid() != 0)


def test_passive_node_detects_application_that_runs_there_unexpectedly(site, adapter):
    manager(site, status="echo >> asked; test -e up", more=FS)
    (site.top / "up").touch()
    seen = [adapter.status("svc").resource("app#1").status.text for _ in range(2)]
    (site.top / "up").unlink()
    seen += [adapter.status("svc").resource("app#1").status.text for _ in range(2)]
    assert seen == ["up", "up", "n/a", "n/a"]
    assert len((site.top / "asked").read_text()) == 3


def test_stop_ordered_by_daemon_works_on_frozen_service(site, adapter):
    """A freeze blocks manual actions only. The stop at the end of a lease must still run."""
    manager(site)
    assert adapter.start("svc") == 0
    frozen.freeze(site.root, "svc")
    assert adapter.stop("svc") == 0
    assert not (site.top / "up").exists()
    assert adapter.start("svc") == 1
