"""A failing check is not a dead program. The processes and sockets are real; the test serves for them."""

import contextlib
import http.server
import shutil
import signal
import socket
import subprocess
import threading
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.services.app_check import command_line
from opensvc_hb.agent.config.keywords import command
from opensvc_hb.agent.monitoring import failing_checks, hung_resources
from opensvc_hb.agent.monitoring.background_status import background_status
from opensvc_hb.agent.monitoring.resource_monitor import ready_within_s
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.run_tool import run
from opensvc_hb.core.queries.health import service_report
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.hangs import activity, checked_program
from opensvc_hb.linux.hangs.check_record import CheckFailure, CheckRecord
from opensvc_hb.linux.hangs.checked_program import CheckedProgram
from opensvc_hb.linux.hangs.judgement import PATIENCE_S, SEVERAL_CLIENTS, WAITING_PATIENCE_S, Condition
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking.ended_programs import LaunchRecord, Sign
from opensvc_hb.linux.tracking.started_flag import set_started
from tests.unit.agent_site import BASE, Site
from tests.waiting import wait_for

SILENCE = CheckFailure(8.0)
ERROR = CheckFailure(0.1)
UNAVAILABLE = CheckFailure(0.1, reports_start=True)


class Server:
    """A sleeping process with a listener. While it is watched, no time passes."""

    def __init__(self, stack, folder, monkeypatch):
        self.keep = stack.enter_context
        self.listener = self.keep(socket.create_server(("127.0.0.1", 0)))
        self.process = self.keep(subprocess.Popen(["sleep", "600"], pass_fds=[self.listener.fileno()]))
        stack.callback(self.process.kill)
        self.wait_for_state("S")
        self.record = CheckRecord(str(folder), "web", "app#1")
        self.later_s = 0.0
        self.is_busy = False
        self.moved_bytes = 0

        def poll(*arguments):
            polled = activity.read_activity(*arguments)._replace(at=boottime() + self.later_s)
            moved_bytes = polled.moved_bytes + self.moved_bytes
            return polled._replace(runnable_threads=(1,) * self.is_busy, moved_bytes=moved_bytes)

        monkeypatch.setattr(activity, "NEGLECT_S", 0.0)
        monkeypatch.setattr(checked_program, "read_activity", poll)
        monkeypatch.setattr(checked_program, "time", SimpleNamespace(sleep=lambda _s: None))
        monkeypatch.setattr(checked_program, "boottime", lambda: boottime() + self.later_s)

    def wait_for_state(self, state):
        wait_for(lambda: f"(sleep) {state}" in text_of(f"/proc/{self.process.pid}/stat"), state)

    def connect(self):
        client = self.keep(socket.create_connection(self.listener.getsockname()))
        client.sendall(b"GET")
        return client

    def accept(self):
        connection = self.keep(self.listener.accept()[0])
        connection.recv(99)
        return connection

    def take_client(self):
        self.connect()
        return self.accept()

    def program(self, failure):
        processes = [read_pid(self.process.pid)]
        return CheckedProgram(failure, self.record, processes, processes)

    def excuse(self, failure, after_s=0.0):
        self.later_s += after_s
        return self.program(failure).excuse(600.0)

    def is_down(self, failure):
        """Tell whether a failure has no excuse but the patience that each one gets."""
        first = self.excuse(failure)
        return not (first and first.is_at_work) and self.excuse(failure, after_s=PATIENCE_S) is None


@pytest.fixture
def new_server(tmp_path, monkeypatch):
    with contextlib.ExitStack() as stack:
        yield Server(stack, tmp_path, monkeypatch)


@pytest.fixture
def server(new_server):
    new_server.record.note_pass()
    return new_server


def test_server_whose_workers_send_downloads_serves_until_they_stall(server):
    download = server.take_client()
    server.excuse(SILENCE)
    for _ in range(3):
        download.sendall(b"x")
        assert server.excuse(SILENCE, after_s=200.0) is Condition.SERVING
    assert server.is_down(SILENCE)


@pytest.mark.parametrize(("count", "excuse"), [(1, None), (SEVERAL_CLIENTS, Condition.SERVING)])
def test_only_a_rush_excuses_an_error(server, count, excuse):
    downloads = [server.take_client() for _ in range(count)]
    server.excuse(ERROR)
    for download in downloads:
        download.sendall(b"x")
    assert server.excuse(ERROR, after_s=200.0) is excuse


def test_server_that_accepts_each_check_and_answers_none_hangs(server):
    excuses = []
    for _ in range(2):
        server.connect().close()
        server.accept()
        excuses.append(server.excuse(SILENCE, after_s=PATIENCE_S))
    assert excuses == [Condition.IDLE, None]


def test_server_that_works_through_its_queue_is_never_down(server):
    for _ in range(5):
        server.connect()
    server.excuse(SILENCE)
    for _ in range(3):
        server.accept()
        assert server.excuse(SILENCE, after_s=WAITING_PATIENCE_S) is Condition.BUSY


def test_only_worker_in_a_long_import_is_never_down_while_that_advances(server):
    server.connect().close()
    server.accept()
    server.connect().close()  # the check
    assert server.excuse(SILENCE) is Condition.WAITING
    for _ in range(3):
        server.moved_bytes += 3
        assert server.excuse(SILENCE, after_s=WAITING_PATIENCE_S) is Condition.BUSY
    assert server.excuse(SILENCE, after_s=WAITING_PATIENCE_S / 2) is Condition.WAITING
    assert server.excuse(SILENCE, after_s=WAITING_PATIENCE_S / 2) is None


def test_stopped_server_is_down_although_clients_wait(server):
    server.connect()
    server.process.send_signal(signal.SIGSTOP)
    server.wait_for_state("T")
    assert server.is_down(SILENCE)


def test_quick_status_of_a_script_is_believed_at_once_only_without_a_load(server):
    failure = CheckFailure(0.1, is_status=True)
    assert server.excuse(failure) is None
    server.record.note_pass()
    for _ in range(SEVERAL_CLIENTS):
        server.take_client()
    assert server.excuse(failure) is Condition.IDLE


@pytest.mark.parametrize("failure", [ERROR, CheckFailure(30.0)])
def test_check_outlasts_its_first_failure_and_not_its_patience(server, failure):
    assert server.excuse(failure) is Condition.IDLE
    assert server.excuse(failure, after_s=PATIENCE_S) is None


def test_pass_ends_a_series_of_failures(server):
    server.later_s = -PATIENCE_S
    assert server.excuse(ERROR) is Condition.IDLE
    server.record.note_pass()
    assert server.excuse(ERROR, after_s=PATIENCE_S) is Condition.IDLE


def test_program_that_its_manager_has_restarted_may_recover_until_its_start_limit(new_server):
    assert new_server.excuse(UNAVAILABLE, after_s=1.0) is Condition.STARTING
    new_server.later_s += 600.0
    assert new_server.is_down(UNAVAILABLE)


def test_program_that_has_been_ready_is_not_starting(server):
    assert server.excuse(UNAVAILABLE, after_s=1.0) is Condition.IDLE


@pytest.mark.parametrize(
    ("failure", "is_busy", "is_starting"),
    [(UNAVAILABLE, False, True), (ERROR, True, True), (ERROR, False, False)],
)
def test_start_outlasts_ready_timeout_only_with_a_sign_of_a_recovery(
    new_server, failure, is_busy, is_starting
):
    new_server.is_busy = is_busy
    new_server.later_s = 60.0
    assert new_server.program(failure).is_starting(60.0) is is_starting


def test_restart_that_changes_no_answer_is_no_recovery(new_server):
    new_server.excuse(UNAVAILABLE, after_s=-30.0)
    new_server.later_s = 60.0
    assert not new_server.program(UNAVAILABLE).is_starting(60.0)


# -- in a service ------------------------------------------------------------------------------------


@pytest.fixture
def site(tmp_path):
    made = Site(tmp_path)
    made.run = run
    made.answers["instance"] = {"ok": True, "service": "svc", "state": "STARTED", "notes": []}
    set_started(made.root, "svc")
    return made


def application(site, check, script="/bin/true"):
    section = f"[app#1]\nscript = {script}\nstart = 1\ncheck = {check}\nmonitor = true\n"
    site.service("svc", f"{BASE}ready_timeout = 5\n{section}")
    return site.loader.service("svc").members[0]


@pytest.mark.parametrize(("has_ended", "status"), [(False, Status.UNKNOWN), (True, Status.DOWN)])
def test_only_a_program_that_is_known_to_have_ended_gets_no_patience(site, has_ended, status):
    application(site, "/bin/false")
    if has_ended:
        (site.root.run / "svc.app#1.launched").touch()
    (report,) = service_report("svc", background_status(site.loader, "svc")).resources
    assert report.status is status
    assert report.detail.endswith(Condition.IDLE.value) is (status is Status.UNKNOWN)


@pytest.mark.parametrize(("is_alive", "status"), [(True, Status.UNKNOWN), (False, Status.DOWN)])
def test_status_of_a_script_that_asks_its_overloaded_server_is_no_failure(
    site, server, monkeypatch, is_alive, status
):
    resource = application(site, "1", script="/bin/false").resource
    processes = [read_pid(server.process.pid)] * is_alive
    monkeypatch.setattr(type(resource), "_procs", lambda _self: processes)
    monkeypatch.setattr(hung_resources, "started_by", lambda *_: processes)
    for _ in range(SEVERAL_CLIENTS):
        server.connect()
    (report,) = service_report("svc", background_status(site.loader, "svc")).resources
    assert report.status is status


@pytest.mark.parametrize("has_ended", [False, True])
def test_script_that_a_person_is_restarting_is_not_down(site, monkeypatch, has_ended):
    application(site, "1", script="/bin/false")
    monkeypatch.setattr(failing_checks, "is_script_at_work", lambda *_: not has_ended)
    monkeypatch.setattr(LaunchRecord, "is_replaced", lambda _self: has_ended)
    (report,) = service_report("svc", background_status(site.loader, "svc")).resources
    assert (report.status, report.detail.endswith(failing_checks.BY_HAND_TEXT)) == (Status.UNKNOWN, True)


@pytest.mark.parametrize(
    ("sign", "status"),
    [
        (Sign.UNKNOWN, Status.UNKNOWN),
        (Sign.REPLACED, Status.UNKNOWN),
        (Sign.ENDED, Status.DOWN),
    ],
)
def test_script_without_a_check_and_without_a_process_is_never_up(site, monkeypatch, sign, status):
    site.service("svc", f"{BASE}[hb#0]\ntype = OpenHA\n[app#1]\nscript = /bin/true\nstart = 1\n")
    monkeypatch.setattr(LaunchRecord, "sign", lambda *_: sign)
    (report,) = service_report("svc", background_status(site.loader, "svc")).resources
    assert report.status is status


@pytest.mark.parametrize(("is_stopped", "status"), [(False, Status.UP), (True, Status.DOWN)])
def test_failing_check_blames_a_neighbour_that_a_signal_has_stopped(
    site, server, monkeypatch, is_stopped, status
):
    common = "script = /bin/true\nstart = 1\nmonitor = true\n"
    backend = f"[app#1]\n{common}check = 1\n"
    site.service("svc", f"{BASE}{backend}[app#2]\n{common}check = /bin/false\n")
    monkeypatch.setattr(
        hung_resources, "resource_processes", lambda _resource: [read_pid(server.process.pid)]
    )
    if is_stopped:
        server.process.send_signal(signal.SIGSTOP)
        server.wait_for_state("T")
    reports = service_report("svc", background_status(site.loader, "svc")).resources
    assert [report.status for report in reports] == [status, Status.UNKNOWN]


def test_pipeline_whose_first_program_is_missing_says_nothing_of_the_application(site):
    assert application(site, "/no/curl | grep -q 2").resource.status() is Status.WARN


class Answer(http.server.BaseHTTPRequestHandler):
    """Answers with the status that the path names."""

    def do_GET(self):
        self.send_error(int(self.path[1:]))

    def log_message(self, *_):
        pass


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
@pytest.mark.parametrize(
    ("code", "status", "ready_s"),
    [
        (200, Status.UP, 5),
        (401, Status.UP, 5),
        (404, Status.UP, 5),
        (500, Status.DOWN, 5),
        (503, Status.DOWN, 100),
    ],
)
def test_check_that_add_writes_takes_any_answer_below_500_as_life(site, monkeypatch, code, status, ready_s):
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(failing_checks, "resource_processes", lambda _resource: [])
    with http.server.HTTPServer(("127.0.0.1", 0), Answer) as web:
        thread = threading.Thread(target=web.handle_request)
        thread.start()
        line = command_line(f"http://127.0.0.1:{web.server_port}/{code}")
        member = application(site, line)
        assert member.resource.options["check"] == command(line)
        assert member.resource.status() is status
        thread.join()
    monkeypatch.setattr(member.resource, "wait_limit_s", lambda: 1e9)
    assert ready_within_s(member) == ready_s
