"""The guardian with real processes: what it stops, when, and on whose orders."""

import os
import queue
import re
import signal
import socket
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from opensvc_hb.client import with_address
from opensvc_hb.core.model.guardian_schedule import KILL_SHARE, STOP_SHARE, GuardOrder
from opensvc_hb.guardian import client, supervisor, wire
from opensvc_hb.guardian.freezer import Freezer
from opensvc_hb.guardian.log import take_unread_reports
from opensvc_hb.guardian.supervisor import FoundGuardian, GuardianSupervisor, start_program
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.tracking import process_tags
from opensvc_hb.linux.tracking.service_processes import ServiceProcesses
from opensvc_hb.linux.tracking.started_flag import is_started, set_started, was_killed_by_guardian
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.unit.guardian_site import Site, T, limited, lives, short_of_descriptors
from tests.waiting import LIMIT_S, wait_for

pytestmark = pytest.mark.slow

SHORT_T = 2.0
"""All measures follow at once; a guardian that is late leaves some out."""
# Runs the guardian, and names in a file each module that it or a forked child looks for once it guards.
NOTING_IMPORTS = """
import sys
from opensvc_hb.guardian import process

def note(event, arguments):
    if event == "import":
        with open({path!r}, "a") as file:
            print(arguments[0], file=file)

def run(loop, original=process.GuardianLoop.run):
    sys.addaudithook(note)
    original(loop)

process.GuardianLoop.run = run
sys.exit(process.main())
"""


@pytest.fixture
def site(tmp_path, tmp_path_factory, monkeypatch):
    """In each test, the guardian must open no module after its start: that disk could hang."""
    late_imports = tmp_path_factory.mktemp("guardian") / "late-imports"
    late_imports.touch()

    def start_noting_imports(argv, *arguments):
        place = argv.index("-m")
        program = NOTING_IMPORTS.format(path=str(late_imports))
        return start_program([*argv[:place], "-c", program, *argv[place + 2 :]], *arguments)

    monkeypatch.setattr(supervisor, "start_program", start_noting_imports)
    # a busy machine delays the guardian's start and its answers by seconds
    for limit in ("START_WITHIN_S", "ANSWER_WITHIN_S", "CONNECT_WITHIN_S", "EXIT_WITHIN_S"):
        monkeypatch.setattr(supervisor, limit, LIMIT_S)
    made = Site(tmp_path)
    yield made
    made.close()
    assert late_imports.read_text() == ""


@pytest.fixture
def daemon(site):
    return site.daemon()


def deadline(until, share):
    return GuardOrder(until, T).at(share)


def due(share, in_s=0.0):
    """Return the end of a lease for which a measure is due in so many seconds."""
    return boottime() + in_s - deadline(0.0, share)


def pause(daemon):
    """Stop the guardian; returns when it stands still."""
    os.kill(daemon.pid, signal.SIGSTOP)
    wait_for(lambda: Path(f"/proc/{daemon.pid}/stat").read_text().split()[2] == "T", "the pause")


# -- a daemon that is gone, paused, or there -----------------------------------------------------


def test_guardian_stops_services_of_dead_daemon_at_deadline(site, daemon):
    until = due(STOP_SHARE, 0.3)
    daemon.order(until)
    daemon.close()
    ((at, service),) = wait_for(site.stops, "the stop action")
    assert service == "svc1"
    assert at >= deadline(until, STOP_SHARE) - 0.01  # /proc/uptime has hundredths
    wait_for(lambda: not lives(daemon.pid), "the end of the guardian")
    last = "nothing is guarded, and no daemon is connected"
    wait_for(lambda: last in site.log(), "the last line of the log, which a child writes")
    assert "the guardian stops svc1" in site.log()


def test_reports_that_no_daemon_has_read_outlast_their_guardian(site, daemon):
    daemon.order(due(STOP_SHARE, 0.1))
    daemon.event("the guardian has stopped svc1")  # a daemon that hangs sends no further request
    daemon.close()
    wait_for(lambda: "no daemon is connected" in site.log() and not lives(daemon.pid), "the guardian's end")
    unread = site.root.log / "guardian.log.unread"
    wait_for(
        lambda: unread.exists() and "has stopped" in unread.read_text(), "the file, which a child writes"
    )
    begun, ended = take_unread_reports(site.root.log / "guardian.log")
    assert (begun.report.services, begun.report.alarm, ended.report.alarm) == (("svc1",), True, False)
    assert f"{begun.wall} {begun.report.what}" in site.log()
    assert take_unread_reports(site.root.log / "guardian.log") == []


def test_stalled_daemon_is_treated_like_dead_daemon(site, daemon):
    daemon.order(due(STOP_SHARE, 0.1))
    begun = daemon.event("the guardian stops svc1")
    assert (begun.services, begun.alarm) == (("svc1",), True)
    age = re.match(r"not renewed for (\d+\.\d) s of 600 s:", begun.text)
    assert float(age[1]) >= STOP_SHARE * T
    ended = daemon.event("the guardian has stopped svc1")
    assert not ended.alarm
    assert lives(daemon.pid)

    unread = site.root.log / "guardian.log.unread"
    wait_for(unread.exists, "the file of the reports")
    daemon.order(boottime() + 60)
    wait_for(lambda: not unread.exists(), "its removal, once the daemon has read them")


def test_guardian_does_not_stop_service_again_while_daemon_is_stopping_it(site, daemon):
    """Two stop actions of one service would wait for each other."""
    daemon.order(due(STOP_SHARE), services=("svc1", "svc2"), ending=("svc1",))
    daemon.event("the guardian has stopped svc2")
    assert [service for _, service in site.stops()] == ["svc2"]
    daemon.order(due(KILL_SHARE), services=("svc1", "svc2"), ending=("svc1",))
    daemon.event("the guardian has stopped svc1")


def test_lease_renewal_cancels_pending_kill_of_service_processes(site):
    process = site.stubborn()
    site.stop("exit 1")
    daemon = site.daemon()
    daemon.order(due(STOP_SHARE))
    wait_for(site.stops, "the stop action")
    daemon.order(boottime() + 60)
    daemon.event("stop action of svc1 ended with status 1")
    assert process.poll() is None
    wait_for(lambda: "has renewed its order: nothing more is ended" in site.log(), "the log's word")


# -- a stall of the machine ----------------------------------------------------------------------


def is_frozen(process):
    return Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"


def stall(daemon):
    """Have the guardian sleep past all deadlines of an order."""
    until = boottime() + SHORT_T
    daemon.order(until, timeout_s=SHORT_T, can_recheck=True)
    daemon.confirmed("svc1")
    pause(daemon)
    wait_for(lambda: boottime() > until + SHORT_T / 2, "the end of the timeout")
    os.kill(daemon.pid, signal.SIGCONT)


def test_guardian_kills_frozen_processes_if_the_daemon_brings_no_proof(site):
    process = site.stubborn()
    daemon = site.daemon()
    stall(daemon)
    assert not daemon.event("the guardian freezes svc1").alarm
    daemon.event("kills the processes of svc1")
    assert process.wait() == -signal.SIGKILL


def test_thaw_also_wakes_a_parent_that_stops_itself_with_its_child(site):
    """su and sudo do that."""
    wrapper = site.stubborn()
    processes = ServiceProcesses(str(site.top), str(site.root.locks), has_scopes=False)
    freezer = Freezer(lambda svcnames: [each.process for each in processes.pause(svcnames)])
    freezer.freeze(frozenset({"svc1"}))
    wait_for(lambda: is_frozen(wrapper), "the freeze")
    freezer.thaw(0.0)
    wait_for(lambda: not is_frozen(wrapper), "the thaw")
    wrapper.send_signal(signal.SIGSTOP)
    wait_for(lambda: is_frozen(wrapper), "its own stop")
    freezer.thaw(freezer.next_at)
    wait_for(lambda: not is_frozen(wrapper), "the second thaw")
    assert freezer.next_at is None


# -- what does not end by itself -----------------------------------------------------------------


def test_unstoppable_process_is_killed_and_stop_action_is_run_again(site):
    """The guardian does not know what this service holds, so only a successful stop ends it."""
    process = site.stubborn()
    site.stop("exit 1")
    daemon = site.daemon()
    daemon.order(due(STOP_SHARE))
    daemon.event("stop action of svc1 ended with status 1")
    assert process.poll() is None
    daemon.order(due(KILL_SHARE))
    daemon.event("kills the processes of svc1")
    assert process.wait() == -signal.SIGKILL
    wait_for(lambda: len(site.stops()) == 2, "the second stop action")


def test_guardian_reports_service_that_is_gone_although_its_stop_failed(site):
    """The daemon believes no failed stop; it would start nothing until somebody types `retry`."""
    process = site.stubborn()
    set_started(site.root, "svc1")
    site.stop("exit 1")
    site.held = {"svc1": (Holding(HoldingKind.LAUNCHER, "app#1"),)}
    daemon = site.daemon()
    daemon.order(due(KILL_SHARE))
    event = daemon.event("finds nothing left")
    assert (event.services, event.alarm, process.wait()) == (("svc1",), False, -signal.SIGKILL)
    assert event.text == "the guardian finds nothing left of svc1"
    assert not is_started(site.root, "svc1"), "it decides where no check does"
    assert was_killed_by_guardian(site.root, "svc1"), "a later daemon must not believe a stale lock file"


def test_hung_stop_action_is_killed_before_next_one_begins(site):
    site.stubborn()  # without a process of the service, a stop that is needed may use up its own limit
    own = site.run("svc1", ["/bin/sleep", "600"], verb="stop")
    site.stop(f"until [ -e {site.top}/mended ]; do sleep 0.1; done")
    daemon = site.daemon()
    daemon.order(due(STOP_SHARE))
    wait_for(site.stops, "the stop action")
    daemon.order(due(KILL_SHARE))
    daemon.event("stop action of svc1 was killed by signal 9")
    (site.top / "mended").touch()
    assert own.wait() == -signal.SIGKILL
    daemon.event("the guardian has stopped svc1")
    assert len(site.stops()) == 2


def test_guardian_kills_process_that_holds_service_lock(site):
    lock = site.root.locks / "svc1"
    text = (
        "import fcntl, os, sys, time\n"
        "held = open(sys.argv[1], 'w')\n"
        "fcntl.flock(held, fcntl.LOCK_EX)\n"
        "child = os.fork()\n"
        "if child: open(sys.argv[1] + '.child', 'w').write(str(child)); os._exit(0)\n"
        "time.sleep(600)\n"
    )
    action = subprocess.Popen([sys.executable, "-S", "-c", text, str(lock)], start_new_session=True)
    assert action.wait() == 0
    child = int(wait_for(lambda: Path(f"{lock}.child").read_text(), "the child that holds the lock"))
    found = ServiceProcesses(str(site.top), str(site.root.locks), has_scopes=False).find(frozenset({"svc1"}))
    assert [member.rid for member in found["svc1"]] == [None], "it tells nothing of what its launchers began"
    daemon = site.daemon()
    daemon.order(due(KILL_SHARE))
    wait_for(lambda: not lives(child), "the end of the holder")
    daemon.event("the guardian has stopped svc1")


def test_only_processes_of_the_service_are_killed(site, tmp_path):
    others = [
        site.stubborn("svc2"),
        site.stubborn("svc1", top=tmp_path / "elsewhere"),
        site.stubborn("svc11"),
        subprocess.Popen([sys.executable, "-S", "-c", "import time; time.sleep(600)"]),
    ]
    mine = site.stubborn("svc1")
    daemon = site.daemon()
    daemon.order(due(KILL_SHARE))
    assert mine.wait() == -signal.SIGKILL
    daemon.event("the guardian has stopped svc1")
    assert [other.poll() for other in others] == [None] * 4
    others[-1].kill()
    others[-1].wait()


def test_child_process_without_service_marker_is_killed_with_its_marked_parent(site):
    text = "import os, sys; os.spawnve(os.P_WAIT, '/bin/sleep', ['sleep', '600'], {})"
    parent = site.run("svc1", [sys.executable, "-S", "-c", text])
    children = Path(f"/proc/{parent.pid}/task/{parent.pid}/children")
    child = int(wait_for(children.read_text, "the child"))
    daemon = site.daemon()
    daemon.order(due(KILL_SHARE))
    wait_for(lambda: not lives(child), "the end of the child")
    assert parent.wait() == -signal.SIGKILL


@pytest.mark.skipif(os.geteuid() != 0, reason="the kernel tells root alone")
def test_service_process_started_with_cleared_environment_is_also_killed(site):
    process_tags.set_tag(str(site.root.run), "svc1", "start", "app#1")
    process = subprocess.Popen(["/bin/sleep", "600"], env={}, start_new_session=True)
    process_tags.stop_tagging()
    daemon = site.daemon()
    daemon.order(due(KILL_SHARE))
    assert process.wait() == -signal.SIGKILL
    daemon.event("the guardian has stopped svc1")


def test_resources_still_active_are_reported_when_node_reset_is_not_allowed(site):
    site.held = {"svc1": (Holding(HoldingKind.MOUNT_POINT, "/proc"), Holding(HoldingKind.LOOP_FILE, "/x"))}
    daemon = site.daemon()
    daemon.order(boottime(), timeout_s=SHORT_T)
    event = daemon.event("something is still held here")
    text = event.text.replace(", an unfinished release of svc1", "")  # its child may not have exited yet
    assert text.endswith("held here: mount point /proc of svc1: the node is not reset: reset = none")
    assert (event.services, event.alarm) == (("svc1",), True)


def test_service_stopped_in_time_causes_neither_process_kill_nor_node_reset(site):
    process = site.run("svc1", ["/bin/sleep", "600"])
    site.stop(f"kill {process.pid}")
    daemon = site.daemon()
    daemon.order(due(STOP_SHARE))
    daemon.event("the guardian has stopped svc1")
    assert process.wait() == -signal.SIGTERM
    daemon.close()
    wait_for(lambda: not lives(daemon.pid), "the end of the guardian")
    assert "kills" not in site.log()


def test_blocked_log_file_does_not_delay_guardian_deadline(site):
    log = site.root.log / "guardian.log"
    os.mkfifo(log)
    process = site.stubborn()
    daemon = site.daemon()
    daemon.order(due(KILL_SHARE))
    assert process.wait() == -signal.SIGKILL
    daemon.event("the guardian has stopped svc1")
    daemon.close()
    wait_for(lambda: not lives(daemon.pid), "the end of the guardian")
    read = []
    with os.fdopen(os.open(log, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as reader:

        def is_written():  # its writers go on, one after the other, and end
            read.append(reader.read(65536) or b"")
            return b"the guardian ends" in b"".join(read)

        wait_for(is_written, "the lines of both writers")
    assert b"kills the processes of svc1" in b"".join(read)


# -- the daemon and its guardian -------------------------------------------------------------------


def test_restarted_daemon_inherits_lease_deadline_and_gets_report_of_guardian_actions(site):
    first = site.daemon()
    assert first.found.lease[0] is None
    until = boottime() + 60
    first.order(until)
    first.close()
    second = site.daemon()
    assert second.pid == first.pid
    assert second.found.lease[0] == until
    site.held = {"svc1": (Holding(HoldingKind.MOUNT_POINT, "/proc"),)}
    second.guardian.configure(site.know())
    second.order(due(STOP_SHARE))
    second.event("the guardian has stopped svc1")
    second.close()
    third = site.daemon()
    assert any("the guardian stops svc1" in acted.what for acted in third.found.reports)
    third.close()
    assert not any("the guardian stops svc1" in acted.what for acted in site.daemon().found.reports)


def test_guardian_still_obeys_last_message_of_exited_daemon(site, daemon):
    pause(daemon)
    daemon.guardian.configure(site.know())
    daemon.order(due(STOP_SHARE))
    daemon.close()
    os.kill(daemon.pid, signal.SIGCONT)
    wait_for(site.stops, "the stop action")


def test_restarted_daemon_waits_until_guardian_finishes_stopping_service(site):
    site.stop(f"while [ ! -e {site.top}/go ]; do sleep 0.01; done")
    first = site.daemon()
    first.order(due(STOP_SHARE))
    first.close()
    wait_for(site.stops, "the stop action")
    keeper = GuardianSupervisor(site.root, site.environment, queue.Queue().put)
    found = keeper.connect_or_start()
    assert found.is_stopping
    assert not keeper.await_idle(found, within_s=0.05).reports[1:], (
        "the guardian reported that the stop has ended"
    )
    (site.top / "go").touch()
    found = keeper.await_idle(found)
    assert ["has stopped svc1" in acted.what for acted in found.reports] == [False, True]
    assert not found.is_stopping
    found.connection.sock.close()
    found = keeper.connect_or_start()
    assert not found.is_stopping
    assert keeper.await_idle(found) == found
    found.connection.sock.close()


def test_guardian_with_no_services_to_watch_sets_no_deadline(site):
    first = site.daemon()
    first.order(boottime() + 60, services=())
    first.keeper._closing.set()  # it must not come back by itself
    assert site.daemon().found.lease[0] is None


def test_guardian_obeys_only_newest_daemon(site):
    first = site.daemon()
    first.order(boottime() + 60)
    first.keeper._closing.set()  # it must not come back by itself
    second = site.daemon()
    second.order(boottime() + 90, services=("svc2",))
    second.confirmed("svc2")
    wait_for(lambda: not first.keeper._thread.is_alive(), "the end of the first connection")


def test_a_new_guardian_is_moved_out_of_the_daemons_control_group(site):
    moved = []

    def enter(pid):
        moved.append(pid)
        return "no scope today"

    keeper = GuardianSupervisor(site.root, site.environment, None, enter)
    found = keeper.connect_or_start()
    again = keeper.connect_or_start()
    assert moved == [found.connection.pid]
    for each in (found, again):
        each.connection.sock.close()


def test_guardian_that_is_slow_to_start_gets_more_time_at_each_try(site, monkeypatch):
    """No Python starts within the first limits; an overloaded machine is no different."""
    for limit, seconds in (("START_WITHIN_S", 0.002), ("EXIT_WITHIN_S", 0.001), ("CONNECT_WITHIN_S", 0.0)):
        monkeypatch.setattr(supervisor, limit, seconds)
    keeper = GuardianSupervisor(site.root, site.environment, queue.Queue().put)
    problems = []
    while not isinstance(found := keeper.connect_or_start(), FoundGuardian):
        problems.append(found)
        assert len(problems) < 20, problems
    found.connection.sock.close()


def test_second_guardian_on_same_node_is_refused(site, daemon):
    refused = GuardianSupervisor(site.root, site.environment, daemon.inbox.put)._spawn_guardian()
    assert refused == f"another guardian, process {daemon.pid}, runs already"
    assert lives(daemon.pid)


def test_guardian_has_a_private_socket_and_exits_with_a_daemon_that_gave_no_order(site, daemon):
    assert site.root.guardian_socket.stat().st_mode & 0o777 == 0o600
    daemon.close()
    wait_for(lambda: not lives(daemon.pid), "the end of the guardian")


def test_sigterm_does_not_terminate_guardian(site, daemon):
    """systemd sends it to all processes of a unit that is stopped."""
    daemon.order(boottime() + 60)
    os.kill(daemon.pid, signal.SIGTERM)
    daemon.order(boottime() + 60, services=("svc1", "svc2"))
    daemon.confirmed("svc2")


def test_killed_guardian_is_replaced_and_gets_current_lease_deadline(site, daemon):
    until = boottime() + 60
    daemon.order(until)
    os.kill(daemon.pid, signal.SIGKILL)
    event = daemon.event("is the guardian now")
    assert event.alarm
    assert f"the guardian, process {daemon.pid}, has ended" in event.text
    daemon.confirmed("svc1")
    daemon.close()
    assert site.daemon().found.lease[0] == until


def test_daemon_reconnects_to_guardian_once_file_descriptors_are_available(site, daemon):
    with short_of_descriptors():
        os.kill(daemon.pid, signal.SIGKILL)
        wait_for(lambda: daemon.keeper._pause_s > 0.1, "an attempt that failed")
    event = daemon.event("is the guardian now")
    assert f"the guardian, process {daemon.pid}, has ended" in event.text


def test_guardian_is_not_replaced_while_daemon_lacks_file_descriptors(site, daemon):
    daemon.order(boottime() + 60)
    with short_of_descriptors():
        problem = GuardianSupervisor(site.root, site.environment, daemon.inbox.put).connect_or_start()
    assert problem == "cannot ask for the guardian: Too many open files"
    with short_of_descriptors(room=1):  # the pipe has two ends
        problem = GuardianSupervisor(site.root, site.environment, daemon.inbox.put)._spawn_guardian()
    assert problem == "cannot start the guardian: [Errno 24] Too many open files"
    assert lives(daemon.pid)


def test_start_does_not_begin_until_guardian_confirms_it_watches_service(site, monkeypatch, daemon):
    daemon.order(boottime() + 60)
    daemon.confirmed("svc1")
    pause(daemon)
    began = time.monotonic()
    daemon.order(boottime() + 60, services=("svc1", "svc2"))
    took_s = time.monotonic() - began
    assert daemon.guardian.start_refusal("svc2").startswith("the guardian does not answer")
    assert daemon.guardian.start_refusal("single") == ""
    os.kill(daemon.pid, signal.SIGCONT)
    daemon.confirmed("svc2")
    assert 0.2 < took_s < LIMIT_S
    monkeypatch.setattr(client, "CONFIRM_WAIT_S", LIMIT_S)
    pause(daemon)
    began = time.monotonic()
    daemon.order(boottime() + 60, services=("svc2",))
    assert time.monotonic() - began < LIMIT_S / 2, "it has confirmed this one already"
    os.kill(daemon.pid, signal.SIGCONT)


def test_guardian_confirmation_permits_no_service_start_after_lease_deadline_passed(site, daemon):
    daemon.order(boottime() + 60)
    daemon.confirmed("svc1")
    pause(daemon)
    daemon.ahead_s = 61.0
    daemon.order(boottime() + 121)
    assert daemon.guardian.start_refusal("svc1").startswith("the guardian does not answer")
    os.kill(daemon.pid, signal.SIGCONT)
    daemon.confirmed("svc1")


def test_a_guardian_that_does_not_answer_for_long_is_replaced(site, monkeypatch, daemon):
    monkeypatch.setattr(supervisor, "ANSWER_WITHIN_S", 1.0)
    monkeypatch.setattr(client, "SILENT_MAX_S", 0.2)
    daemon.order(boottime() + 60)
    pause(daemon)
    daemon.order(boottime() + 61)

    def looks():
        daemon.guardian.poll()
        return not lives(daemon.pid)

    wait_for(looks, "the end of the guardian that hangs")
    daemon.event("is the guardian now")
    daemon.confirmed("svc1")


def test_guardian_of_other_release_hands_its_lease_deadline_to_new_guardian(site):
    first = site.daemon()
    until = boottime() + 60
    first.order(until)
    first.close()
    keeper = older(site, first)
    found = keeper.connect_or_start(site.know())
    assert isinstance(found, FoundGuardian)
    assert found.connection.pid != first.pid
    assert found.lease[0] == until
    wait_for(lambda: not lives(first.pid), "the end of the other release")
    found.connection.sock.close()


def test_new_guardian_can_stop_services_it_inherited(site):
    first = site.daemon()
    first.order(due(STOP_SHARE, 0.5))
    first.close()
    found = older(site, first).connect_or_start(site.know())
    assert isinstance(found, FoundGuardian)
    found.connection.sock.close()
    wait_for(site.stops, "the stop action of the guardian")


def test_guardian_of_another_release_is_accepted_if_the_files_have_no_other(site, monkeypatch):
    """The package has been unpacked, and the daemon has not been restarted yet."""
    monkeypatch.setattr(supervisor, "installation_id", lambda: "another release")
    daemon = site.daemon()
    daemon.order(boottime() + 60)
    daemon.confirmed("svc1")
    assert daemon.guardian.start_refusal("svc1") == ""


def older(site, first):
    """Return a keeper that takes the guardian for one of another release, once."""

    class OlderKeeper(GuardianSupervisor):
        seen = 0

        def _connect(self, is_new):
            found = super()._connect(is_new)
            OlderKeeper.seen += 1
            if OlderKeeper.seen > 1 or not isinstance(found, FoundGuardian):
                return found
            from opensvc_hb.guardian.supervisor import _OutdatedGuardian

            found.connection.sock.close()
            return _OutdatedGuardian(found.connection.pid, "release 0", found.order, found.reports)

    return OlderKeeper(site.root, site.environment, first.inbox.put)


# -- the socket ---------------------------------------------------------------------------------------


def test_malformed_message_to_guardian_is_refused_and_changes_nothing(site):
    until = boottime() + 60
    good = wire.encode(wire.Ordered(1, GuardOrder(until, T, (("svc1", "svc1"),))))
    bad = [
        b"garbage\n",
        b"\xff\xfe\n",
        b"[]\n",
        b"{}\n",
        b'{"v":2,"say":"ordered","number":3}\n',
        b'{"v":1,"say":"sing","number":4}\n',
        b'{"v":1,"say":"renewed","number":5,"until":NaN}\n',
        b'{"v":1,"say":"renewed","number":6,"until":1e999}\n',
        b'{"v":1,"say":"renewed","number":7,"until":"soon"}\n',
        b'{"v":1,"say":"renewed","number":true,"until":1}\n',
        good.replace(b'"timeout_s":600.0', b'"timeout_s":0'),
        good.replace(b'["svc1","svc1"]', b'["svc1","svc1"],["svc1","svc2"]'),
        good.replace(b'["svc1","svc1"]', b'["svc1"]'),
        good.replace(b'["svc1","svc1"]', b'["svc1","a\\u0000b"]'),
        wire.encode(replace(site.know(), number=9, reset="explode")),
        wire.encode(replace(site.know(), number=10, stop=())),
        b"[" * 100000 + b"\n",
    ]
    with socket.socket(socket.AF_UNIX) as end:
        assert GuardianSupervisor(site.root, site.environment, None)._spawn_guardian() == ""
        with_address(str(site.root.guardian_socket), end.connect)
        lines = end.makefile("rb")
        end.sendall(good)
        assert wire.read_answer(lines.readline()) == wire.Refusal(1, "no hello yet")
        end.sendall(wire.encode(wire.Hello()) + good)
        assert isinstance(wire.read_answer(lines.readline()), wire.Greeting)
        assert wire.read_answer(lines.readline()) == wire.Done(1)
        for line in bad:
            end.sendall(line)
            answer = wire.read_answer(lines.readline())
            assert isinstance(answer, wire.Refusal), line[:60]
            assert answer.reason
            assert "\n" not in answer.reason
        end.sendall(wire.encode(wire.Hello()))
        assert wire.read_answer(lines.readline()).order == GuardOrder(until, T, (("svc1", "svc1"),))
        lines.close()


def test_guardian_out_of_file_descriptors_sleeps_and_recovers(site, daemon):
    """It has realtime priority: to try without a pause would take a processor from the node."""
    status = Path(f"/proc/{daemon.pid}/status")

    def sleeps():
        text = status.read_text()
        return int(text.partition("\nvoluntary_ctxt_switches:")[2].split()[0])

    with socket.socket(socket.AF_UNIX) as end:
        with limited(daemon.pid, descriptors=3):
            before = sleeps()
            with_address(str(site.root.guardian_socket), end.connect)
            end.sendall(wire.encode(wire.Hello()))
            wait_for(lambda: sleeps() >= before + 3, "the guardian to fall asleep again and again")
        end.settimeout(LIMIT_S)
        with end.makefile("rb") as lines:
            assert isinstance(wire.read_answer(lines.readline()), wire.Greeting)


# -- what it costs ------------------------------------------------------------------------------------


def test_guardian_handles_thousand_services_with_little_memory(site, daemon):
    for number in range(50):
        daemon.order(boottime() + 60, services=(f"svc{number}",))
        daemon.confirmed(f"svc{number}")
    many = [f"svc{number}" for number in range(1000)]
    daemon.order(boottime() + 60, services=many)
    daemon.confirmed("svc999")
    assert [daemon.guardian.start_refusal(name) for name in many] == [""] * 1000
    rollup = Path(f"/proc/{daemon.pid}/smaps_rollup").read_text()
    own_kib = sum(int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Private_Dirty:"))
    limit_mib = 14 if sys.version_info >= (3, 13) else 12  # there, the same imports take 1.4 MiB more
    assert 0 < own_kib < limit_mib * 1024


def test_guardian_aborts_its_stop_action_when_daemon_finishes_its_own_stop(site):
    site.stop(f"echo $$ > {site.top}/new; mv {site.top}/new {site.top}/pid; exec sleep 300")
    daemon = site.daemon()
    daemon.order(due(STOP_SHARE))
    wait_for((site.top / "pid").exists, "the guardian's stop action")
    daemon.order(boottime() + T, services=())
    wait_for(lambda: "guards nothing" in site.log(), "the order that names nothing")
    wait_for(lambda: not lives(int((site.top / "pid").read_text())), "the end of the stop action")
    assert "killed by signal" not in site.log()


def test_new_daemon_does_not_interrupt_guardian_stop_action(site):
    site.stop(f"while [ ! -e {site.top}/go ]; do sleep 0.01; done; touch {site.top}/whole")
    before = site.daemon()
    before.order(due(KILL_SHARE), ending=("svc1",))
    wait_for(site.stops, "the guardian's stop action")
    before.close()
    after = site.daemon()
    after.order(boottime() + T)
    after.confirmed("svc1")
    (site.top / "go").touch()
    wait_for((site.top / "whole").exists, "the end of the stop action")
