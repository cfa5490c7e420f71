"""Actions: order, rollback, vetoes, triggers, standby, the lock, frozen and the safety net."""

import errno
import fcntl
import os

import pytest

from opensvc_hb.agent.actions import safety_net
from opensvc_hb.agent.actions.sequences import ACTION_SEQUENCES
from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.agent.support import frozen
from opensvc_hb.core.model.states import Avail
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.linux.tracking.started_flag import is_started
from tests.unit.agent_site import BASE, HEARTBEAT

FAMILIES = BASE + "".join(
    f"[{rid}]\ntype = fake\nfile = FILE:{rid.replace('#', '')}\n"
    for rid in ("fs#1", "ip#1", "disk#1", "container#1", "fs#2")
)


def test_start_order_is_ip_disk_fs_container_and_stop_reverses_it(site):
    site.service("svc", FAMILIES)
    assert site.act("start") == 0
    assert site.journal == ["start ip#1", "start disk#1", "start fs#1", "start fs#2", "start container#1"]
    assert site.act("stop") == 0
    assert site.journal == ["stop container#1", "stop fs#2", "stop fs#1", "stop disk#1", "stop ip#1"]


@pytest.mark.parametrize(
    ("action", "expected"),
    [
        ("startip", ["start ip#1"]),
        ("startfs", ["start disk#1", "start fs#1", "start fs#2"]),
        ("stopfs", ["stop fs#2", "stop fs#1", "stop disk#1"]),
        ("startdisk", ["start disk#1"]),
        ("startcontainer", ["start container#1"]),
        ("startapp", []),
    ],
)
def test_actions_like_startfs_touch_only_their_resource_groups(site, action, expected):
    site.service("svc", FAMILIES)
    assert site.act(action) == 0
    assert site.journal == expected


def test_failed_start_rolls_back_only_resources_it_activated(site):
    site.service("svc", FAMILIES.replace("fs2", "fs2\nfails = start"))
    (site.top / "disk1").touch()
    assert site.act("start") == 1
    assert site.journal == ["start ip#1", "start fs#1", "stop fs#1", "stop ip#1"]
    assert site.log == [
        "INFO SVC.DISK#1 fake disk1 is already up",
        "ERROR SVC.FS#2 cannot start fs#2",
        "ERROR SVC 'start' action stopped on execution error",
        "INFO SVC trying to rollback start on ip#1, fs#1",
    ]
    assert (site.top / "disk1").exists()


def test_rollback_uses_start_result_reported_by_driver_without_checking_status(site):
    start = "def start(self, real=start):\n self.activated = not self.options['file'].exists()\n real(self)"
    site.extend_driver("fs", f"tells_activation = True\n{start}")
    (site.top / "up").touch()
    text = BASE + "".join(
        f"[fs#{n}]\ntype = fake\nfile = FILE:{file}\nfails = {fails}\n"
        for n, file, fails in ((1, "up", "crash"), (2, "new", "crash"), (3, "never", "start"))
    )
    site.service("svc", text)
    assert site.act("start") == 1
    assert site.log[-1] == "INFO SVC trying to rollback start on fs#2"
    assert site.journal == ["start fs#2", "stop fs#2"]


def test_partly_started_resource_is_stopped_when_its_start_fails(site):
    """Else it would be held here, and no other node might start the service."""
    start = "def start(self):\n self.activated = True\n self.options['file'].touch()\n 1 / 0"
    site.extend_driver("fs", f"tells_activation = True\n{start}")
    site.service("svc", f"{BASE}[fs#1]\ntype = fake\nfile = FILE:new\n")
    assert site.act("start") == 1
    assert (site.journal, (site.top / "new").exists()) == (["stop fs#1"], False)


def test_start_that_fails_on_first_resource_skips_rollback(site):
    site.service("svc", BASE + "[fs#1]\ntype = fake\nfile = FILE:a\nfails = start\n")
    assert site.act("start") == 1
    assert site.log[-1] == "INFO SVC skip rollback start: no resource activated"


def test_disable_rollback_option_leaves_started_resources_up(site):
    site.service("svc", FAMILIES.replace("fs2", "fs2\nfails = start"))
    assert site.act("start", disable_rollback=True) == 1
    assert site.log[-1] == "INFO SVC skip rollback start: as instructed by --disable-rollback"
    assert (site.top / "fs1").exists()


def test_failed_optional_resource_does_not_fail_action(site):
    site.service("svc", FAMILIES.replace("ip1", "ip1\nfails = start\noptional = true"))
    assert site.act("start") == 0
    assert "ERROR SVC.IP#1 cannot start ip#1" in site.log
    assert "start container#1" in site.journal


def test_failed_resource_stop_leaves_remaining_resources_running(site):
    site.service("svc", FAMILIES.replace("fs1", "fs1\nfails = stop"))
    assert site.act("stop") == 1
    assert site.journal == ["stop container#1", "stop fs#2"]
    assert site.log[-1] == "ERROR SVC 'stop' action stopped on execution error"


def test_driver_exception_is_error_with_traceback_in_log(site):
    site.service("svc", BASE + "[fs#1]\ntype = fake\nfile = FILE:a\nfails = crash\n")
    assert site.act("start") == 1
    assert "ERROR SVC.FS#1 unexpected error: broken driver" in site.log
    assert "Traceback" in (site.root.log / "svc.log").read_text()


def test_resource_precondition_can_refuse_start_before_anything_is_changed(site):
    site.service("svc", FAMILIES.replace("container1", "container1\nfails = veto"))
    assert site.act("start") == 1
    assert site.journal == []
    assert site.log == [
        "ERROR SVC.CONTAINER#1 it is up elsewhere",
        "ERROR SVC start aborted due to resource container#1 conflict",
    ]
    assert site.act("startcontainer") == 0


def test_disabled_resources_are_skipped(site):
    site.service("svc", FAMILIES.replace("fs1", "fs1\ndisable = true"))
    site.act("startfs")
    assert site.journal == ["start disk#1", "start fs#2"]
    site.service(
        "off", FAMILIES.replace("nodes", "disable = true\nnodes").replace("fs1", "fs1\ndisable = false")
    )
    assert site.act("start", "off") == 0
    assert site.journal == []


def test_rid_option_limits_action_to_given_resource_ids_and_groups(site):
    site.service("svc", FAMILIES)
    assert site.act("start", rids=("fs", "ip#1")) == 0
    assert site.journal == ["start ip#1", "start fs#1", "start fs#2"]


def test_rid_option_matching_no_resource_is_refused(site):
    site.service("svc", FAMILIES)
    assert site.act("start", rids=("fs#1", "fs#9")) == 1
    assert (site.journal, site.log) == ([], ["ERROR SVC no resource and no family fs#9 in this service"])


def test_the_exit_code_of_a_trigger_is_ignored_and_its_failure_logged(site):
    triggers = "pre_start = /bad one\npost_start = /good two\npost_stop = /none\n"
    site.service("svc", f"{BASE}[fs#1]\ntype = fake\nfile = FILE:a\n{triggers}")
    site.results["/bad"] = CommandResult(("/bad",), 1, "no\n", "")
    site.results["/good"] = CommandResult(("/good",), 0, "yes\n", "")
    assert site.act("start") == 0
    assert site.commands == [["/bad", "one"], ["/good", "two"]]
    assert site.log == [
        "INFO SVC.FS#1 exec trigger /bad",
        "ERROR SVC.FS#1 pre_start: /bad exited with 1; see hbmgr logs svc",
        "INFO SVC.FS#1 exec trigger /good",
    ]
    kept = (site.root.log / "output/svc.log").read_text().splitlines()
    assert [line.split(" - ", 1)[1] for line in kept] == ["SVC.FS#1 - INFO - no", "SVC.FS#1 - INFO - yes"]
    assert site.act("stop") == 0
    assert site.log[-1] == "ERROR SVC.FS#1 /none: command not found"


def test_standby_resources_stay_up_at_stop_unless_forced(site):
    site.service("svc", FAMILIES.replace("fs1", "fs1\nalways_on = nodes"))
    assert site.act("startstandby") == 0
    assert site.journal == ["start fs#1"]
    site.act("stop")
    assert "INFO SVC.FS#1 skip 'stop' on standby resource (--force to override)" in site.log
    assert "stop fs#1" not in site.journal
    site.act("stop", force=True)
    assert "stop fs#1" in site.journal
    site.act("shutdown")
    assert "stop fs#1" in site.journal


def test_parallel_subset_starts_in_child_processes_and_fails_if_one_member_fails(site):
    text = BASE + "[subset#fs:a]\nparallel = true\n"
    for number, fails in ((1, ""), (2, "start"), (3, "")):
        text += f"[fs#{number}]\ntype = fake\nfile = FILE:{number}\nsubset = a\nfails = {fails}\n"
    site.service("svc", text)
    assert site.act("start") == 1
    journal = site.journal
    assert sorted(journal[:2]) == ["start fs#1", "start fs#3"]
    assert sorted(journal[2:]) == ["stop fs#1", "stop fs#3"]
    started = [line for line in site.log if "action start started in child process" in line]
    assert [line.split()[1] for line in started] == ["SVC.FS:A#1", "SVC.FS:A#2", "SVC.FS:A#3"]


def test_fork_failure_fails_parallel_resource_subset_after_other_members_finish(site, monkeypatch):
    text = BASE + "[subset#fs:a]\nparallel = true\n[ip#1]\ntype = fake\nfile = FILE:ip\n"
    for number in (1, 2, 3):
        text += f"[fs#{number}]\ntype = fake\nfile = FILE:{number}\nsubset = a\n"
    site.service("svc", text)
    fork, forked = os.fork, []

    def fork_twice():
        if len(forked) == 2:
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))
        forked.append(fork())
        return forked[-1]

    monkeypatch.setattr(os, "fork", fork_twice)
    assert site.act("start") == 1
    journal = site.journal
    assert journal[0] == "start ip#1"
    assert sorted(journal[1:3]) == ["start fs#1", "start fs#2"]
    assert journal[3:] == ["stop fs#2", "stop fs#1", "stop ip#1"]
    log = site.log
    assert "ERROR SVC.FS:A#3 no child process: Resource temporarily unavailable" in log
    assert log[-2:] == [
        "ERROR SVC 'start' action stopped on execution error",
        "INFO SVC trying to rollback start on ip#1, fs#1, fs#2",
    ]
    assert not started_flag.is_started(site.root, "svc")


def test_failure_to_remove_started_flag_after_stop_is_reported_as_incomplete_stop(site):
    site.service("svc", BASE + "[fs#1]\ntype = fake\nfile = FILE:a\n")
    (site.root.run / "svc.started").mkdir(parents=True)
    assert site.act("stop") == 1
    assert site.journal == ["stop fs#1"]
    assert site.log == [f"ERROR SVC 'stop' not completed: {site.root.run}/svc.started: Is a directory"]


def test_resource_subsets_start_in_name_order_and_stop_in_reverse(site):
    text = BASE
    for number, subset in ((1, "01b"), (2, "00a"), (3, "")):
        text += f"[fs#{number}]\ntype = fake\nfile = FILE:{number}\nsubset = {subset}\n"
    site.service("svc", text)
    site.act("start")
    assert site.journal == ["start fs#3", "start fs#2", "start fs#1"]
    site.act("stop")
    assert site.journal == ["stop fs#1", "stop fs#2", "stop fs#3"]


def test_boot_autostarts_only_services_not_managed_by_cluster(site):
    site.service("svc", FAMILIES.replace("nodes", "autostart_node = n1\nnodes"))
    assert site.act("boot") == 0
    assert len(site.journal) == 5
    site.service("other", FAMILIES.replace("nodes", "autostart_node = n2\nnodes", 1))
    assert (site.act("boot", "other"), site.journal) == (0, [])
    site.service("ha", FAMILIES.replace("nodes", "autostart_node = n1\nnodes") + HEARTBEAT)
    site.log  # noqa: B018 - read once
    assert (site.act("boot", "ha"), site.journal) == (0, [])
    assert site.log == ["WARNING HA cluster nodes should not be in autostart_nodes for HA configuration"]


def test_frozen_service_refuses_actions_even_with_force_or_cluster_option(site):
    site.service("svc", FAMILIES)
    frozen.freeze(site.root, "svc")
    assert site.act("start", force=True) == 1
    assert site.log == ["INFO SVC Abort action for frozen service"]
    frozen.thaw(site.root, "svc")
    frozen.node_flag(site.root).touch()
    assert site.act("stop") == 1
    frozen.node_flag(site.root).unlink()
    assert site.act("start") == 0


@pytest.mark.parametrize("action", [action for action in ACTION_SEQUENCES if action != "startstandby"])
def test_cluster_managed_service_refuses_manual_actions_without_cluster_option(site, action):
    site.service("svc", FAMILIES + HEARTBEAT)
    assert site.act(action) == 1
    assert site.log == [f"ERROR SVC {safety_net.refusal_text('svc', action)}"]
    assert site.act(action, cluster=True) == 0


def test_refused_manual_action_suggests_the_cluster_command_to_use():
    assert safety_net.refusal_text("web", "start").endswith("the heartbeat does it by: hbmgr on web")
    assert safety_net.refusal_text("web", "stop").endswith("the heartbeat does it by: hbmgr off web")
    assert safety_net.refusal_text("web", "startfs") == safety_net.REFUSAL_TEXT


def test_disabled_heartbeat_section_allows_manual_actions_and_refuses_daemon_actions(site):
    site.service("svc", FAMILIES + HEARTBEAT + "disable = true\n")
    assert site.act("start") == 0
    site.messages.clear()
    assert site.act("stop", cluster=True) == 1
    assert site.log == [f"ERROR SVC {safety_net.MAINTENANCE_REFUSAL}"]


def test_action_timing_out_on_service_lock_reports_pid_of_holder(site):
    site.service("svc", FAMILIES)
    site.act("startip")
    site.messages.clear()
    with (site.root.locks / "svc").open("r+") as holder:
        fcntl.flock(holder, fcntl.LOCK_EX)
        assert site.act("startip", wait_lock_s=0.05) == 1
    by = f"an action on svc is already running by process {os.getpid()} (startip)"
    text = f"timed out waiting for lock: {by} (0.05 s)"
    assert site.log == [f"ERROR SVC {text}"]
    assert site.act("startip", wait_lock_s=0) == 0


def test_log_lines_contain_date_name_and_level(site):
    site.service("svc", FAMILIES.replace("ip1", "ip1\nfails = start"))
    site.act("startip")
    lines = (site.root.log / "svc.log").read_text().splitlines()
    assert lines[0][4::3][:2] == "--"
    assert lines[0][23:] == " - SVC.IP#1 - ERROR - cannot start ip#1"
    assert site.messages[0][8:] == " ERROR   SVC.IP#1    cannot start ip#1\n"


def test_started_flag_file_is_set_by_full_start_and_removed_by_full_stop(site):
    site.service("svc", FAMILIES)
    site.act("startip")
    assert not started_flag.is_started(site.root, "svc")
    site.act("start")
    assert started_flag.is_started(site.root, "svc")
    site.act("stopip")
    assert started_flag.is_started(site.root, "svc")
    site.act("stop")
    assert not started_flag.is_started(site.root, "svc")
    site.service("bad", FAMILIES.replace("fs2", "fs2\nfails = start"))
    site.act("start", "bad")
    assert not started_flag.is_started(site.root, "bad")


def test_started_flag_of_earlier_boot_is_ignored(site):
    started_flag.set_started(site.root, "svc")
    assert started_flag.is_started(site.root, "svc")
    started_flag.flag_path(site.root, "svc").write_text("0 0\n")
    assert not started_flag.is_started(site.root, "svc")


@pytest.mark.parametrize("now", [None, "", BASE, "garbage\n"])
def test_stop_covers_all_started_resources_even_if_file_is_now_broken(site, now):
    site.service("svc", BASE + "[fs#1]\ntype = fake\nfile = FILE:up\n")
    adapter = EmbeddedAgent(site.root, "n1", site.loader)
    assert adapter.start("svc") == 0
    path = site.root.etc / "svc.env"
    path.unlink() if now is None else path.write_text(now)
    assert adapter.verify("svc").avail is Avail.UP
    assert adapter.stop("svc") == 0
    assert adapter.held("svc").avail is Avail.DOWN
    assert site.journal == ["start fs#1", "stop fs#1"]
    assert adapter.start("svc") == (0 if now == BASE else 1)


def test_custom_drivers_prevent_reuse_of_worker_process(site):
    launcher = "[app#1]\nscript = /bin/true\nstart = 1\n"
    site.service("ours", BASE + HEARTBEAT + launcher)
    site.service("mixed", BASE + HEARTBEAT + launcher + "[fs#1]\ntype = fake\nfile = FILE:up\n")
    site.extend_driver("fs", "keeps_process = True")
    adapter = EmbeddedAgent(site.root, "n1", site.loader)
    assert (adapter.start("ours"), adapter.is_kept) == (0, True)
    assert (adapter.start("mixed"), adapter.is_kept) == (0, False)


@pytest.mark.parametrize(
    ("more", "status", "message"), [("", 0, "is not called"), ("start = 5\n", 1, "app#1 does not exist")]
)
def test_start_command_defined_only_for_another_node_gives_clear_error(site, more, status, message):
    site.service("svc", f"{BASE}[app#1]\nstart@n2 = /bin/true\n{more}")
    assert EmbeddedAgent(site.root, site.node, site.loader).start("svc") == status
    assert message in "".join(site.messages)


@pytest.mark.parametrize(("action", "rids"), [("stopfs", ()), ("stopdisk", ()), ("restart", ("fs#1",))])
def test_storage_does_not_stop_under_its_running_application_unless_forced(site, action, rids):
    """The application would go on, and write to the node's own disk."""
    site.extend_driver("fs", f"keywords += (Keyword('mnt', 'Its place.', default='{site.top}/mounted'),)")
    site.service("svc", FAMILIES)
    assert (site.act("start"), len(site.journal)) == (0, 5)
    assert (site.act(action, rids=rids), site.journal) == (1, [])
    assert "container#1 still runs" in site.log[-1]
    assert site.act(action, rids=rids, force=True) == 0


@pytest.mark.parametrize("rid", ["fs#1", "disk#1"])
def test_resource_that_mounts_nothing_stops_while_the_application_runs(site, rid):
    site.service("svc", FAMILIES)
    assert (site.act("start"), len(site.journal)) == (0, 5)
    assert (site.act("stop", rids=(rid,)), site.journal) == (0, [f"stop {rid}"])


def test_failed_repair_keeps_the_service_started_and_its_storage_up(site):
    site.service("svc", FAMILIES)
    site.act("start")
    site.act("stop", rids=("fs#2",), force=True)
    assert site.journal[-1] == "stop fs#2"
    site.service("svc", FAMILIES + "[container#2]\ntype = fake\nfile = FILE:second\nfails = start\n")
    assert (site.act("start"), site.journal) == (1, ["start fs#2"])
    assert is_started(site.root, "svc")


def independent_stacks(subset, *fails, more=""):
    text = f"{BASE}[fs#1]\ntype = fake\nfile = FILE:fs\n[subset#container:a]\nparallel = true\n"
    for number, verb in enumerate(fails, 1):
        text += f"[container#{number}]\ntype = fake\nfile = FILE:{number}\nfails = {verb}\n"
        text += f"subset = {subset}\ntags = independent\n{more}"
    return text


@pytest.mark.parametrize("subset", ["a", "b"])
def test_service_starts_without_an_independent_resource_that_fails(site, subset):
    site.service("svc", independent_stacks(subset, "start", ""))
    assert site.act("start") == 0
    assert site.journal == ["start fs#1", "start container#2"]
    result = EmbeddedAgent(site.root, site.node, site.loader).examine("svc", was_started=True)
    assert (result.avail, result.awaits) == (Avail.UP, ())
    assert site.act("start", rids=("container#1",)) == 1


@pytest.mark.parametrize("subset", ["a", "b"])
@pytest.mark.parametrize(("second_fails", "more"), [("start", ""), ("", "monitor = true\n")])
def test_start_fails_if_no_independent_resource_starts_or_a_monitored_one_fails(
    site, subset, second_fails, more
):
    site.service("svc", independent_stacks(subset, "start", second_fails, more=more))
    assert site.act("start") == 1
    assert site.journal[-1] == "stop fs#1"


def test_failed_stop_of_an_independent_resource_keeps_its_file_system(site):
    site.service("svc", independent_stacks("a", "stop", ""))
    assert site.act("start") == 0
    assert site.act("stop") == 1
    assert "stop fs#1" not in site.journal
