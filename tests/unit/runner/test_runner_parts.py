"""The parts of the action runner that need no process: wire format, session termination, systemd scope."""

import os
import select
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from opensvc_hb.core.model.events import ActionResult
from opensvc_hb.core.model.states import ActionVerb, Avail
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.line_channel import LineSplitter
from opensvc_hb.linux.process.scope import enter_scope
from opensvc_hb.linux.process.table import Process, list_processes, read_pid, signal_process
from opensvc_hb.runner.client.supervisor import Commands
from opensvc_hb.runner.protocol.messages import (
    Cancel,
    Channel,
    Finished,
    Ping,
    Pong,
    Printed,
    Ready,
    Unable,
    Void,
    Warned,
    decode,
    encode,
)
from opensvc_hb.runner.protocol.sessions import Session, SessionTerminator, TerminationState, session_members
from opensvc_hb.runner.protocol.worker_messages import WorkerReport, read_report
from opensvc_hb.runner.server.job import Job
from tests.unit.runner_site import request_of
from tests.waiting import LIMIT_S, wait_for


@pytest.mark.parametrize(
    "message",
    [
        request_of(1, ActionVerb.START, "svc1", 2.5),
        Cancel(1),
        Void(3),
        Ping(3),
        Ready(),
        Unable("no"),
        Pong(3),
        Printed("svc1", ('a "line"\té\n', "")),
        Warned("oh"),
        Finished(1, ActionResult.TIMED_OUT, Avail.MIXED, 4, "why", {"avail": "up"}),
    ],
    ids=lambda message: type(message).__name__,
)
def test_message_survives_encode_and_decode(message):
    line = encode(message)
    assert line.index(b"\n") == len(line) - 1
    assert decode(line) == message


@pytest.mark.parametrize(
    "line", [b"", b"[]", b"7", b"{}", b'{"message": "Ready", "x": 1}', b'{"message": "No"}', b"\xff"]
)
def test_malformed_message_line_is_refused(line):
    with pytest.raises(ValueError, match="not a runner's message"):
        decode(line)


def test_lines_are_reassembled_regardless_of_read_boundaries():
    splitter = LineSplitter(longest=4)
    lines = [line for byte in b"ab\n\nabcdefghi\nxyz" for line in splitter.feed(bytes([byte]))]
    assert lines == [b"ab", b"", b"abcd", b"efgh", b"i"]
    assert splitter.take_partial() == b"xyz"
    assert splitter.take_partial() == b""
    assert LineSplitter(longest=4).feed(b"ab\n\nabcdefghi\n") == [b"ab", b"", b"abcd", b"efgh", b"i"]


@pytest.mark.slow
def test_channel_send_never_blocks():
    left, right = socket.socketpair()
    with left, right:
        sender, receiver = Channel(left), Channel(right)
        for number in range(20000):
            sender.send(Ping(number))
        sender.flush()
        assert sender.queued_bytes > 0
        received = []
        while len(received) < 20000:
            received += receiver.receive()
            sender.flush()
        assert received == [Ping(number) for number in range(20000)]
        assert sender.queued_bytes == 0


def test_channel_distinguishes_half_closed_from_fully_closed_socket():
    left, right = socket.socketpair()
    with left, right:
        ours, theirs = Channel(left), Channel(right)
        theirs.close_write()
        assert ours.receive() == []
        assert ours.at_end
        assert ours.is_open()
        ours.send(Pong(1))
        ours.flush()
        assert theirs.receive() == [Pong(1)]
        theirs.close()
        assert not ours.is_open()
        ours.send(Pong(2))
        ours.flush()


class Bed:
    """A list of processes that signals act upon, for the end of session 10."""

    def __init__(self, *processes):
        self.processes = {process.pid: process for process in processes}
        self.sent = []
        self.immune = set()

    def send(self, process, number):
        self.sent.append((process.pid, signal.Signals(number).name))
        if process.pid not in self.immune and number in (signal.SIGTERM, signal.SIGKILL):
            self.processes.pop(process.pid)


def test_list_of_session_processes_excludes_zombies_and_reused_session_ids():
    session = Session(10, 100)
    leader, child = Process(10, 10, 100, True), Process(11, 10, 105, True)
    zombie, other = Process(12, 10, 106, False), Process(13, 13, 107, True)
    everyone = {process.pid: process for process in (leader, child, zombie, other)}
    assert session_members(session, everyone) == (leader, child)
    del everyone[10]
    assert session_members(session, everyone) == (child,)
    everyone[10] = Process(10, 10, 999, True)
    assert session_members(session, everyone) == ()


def test_processes_that_obey_sigterm_are_reported_gone_at_next_poll():
    bed = Bed(Process(10, 10, 100, True), Process(11, 10, 101, True))
    end = SessionTerminator(Session(10, 100), 0.0, send=bed.send)
    assert end.step(0.0, bed.processes) is TerminationState.IN_PROGRESS
    assert bed.sent == [(10, "SIGTERM"), (10, "SIGCONT"), (11, "SIGTERM"), (11, "SIGCONT")]
    assert end.poll_at == pytest.approx(0.05)
    assert end.step(0.05, bed.processes) is TerminationState.GONE


def test_process_ignoring_sigterm_is_killed_after_grace_period():
    bed = Bed(Process(10, 10, 100, True))
    bed.immune.add(10)
    end = SessionTerminator(Session(10, 100), 0.0, sigterm_grace_s=5.0, send=bed.send)
    for now in (0.0, 2.0, 4.9, 5.0):
        assert end.step(now, bed.processes) is TerminationState.IN_PROGRESS
    assert [name for _, name in bed.sent] == ["SIGTERM", "SIGCONT", "SIGKILL"]


def test_runner_gives_up_on_unkillable_processes_except_the_session_leader():
    bed = Bed(Process(10, 10, 100, True), Process(11, 10, 101, True))
    bed.immune = {10, 11}
    end = SessionTerminator(Session(10, 100), 0.0, sigterm_grace_s=5.0, kill_wait_s=10.0, send=bed.send)
    assert end.step(1000.0, bed.processes) is TerminationState.IN_PROGRESS
    assert end.poll_at == 1001.0
    del bed.processes[10]
    assert end.step(1001.0, bed.processes) is TerminationState.LEFT_BEHIND
    assert [process.pid for process in end.survivors] == [11]


FIRST_THREAD_ENDS = """
import ctypes, sys, threading
threading.Thread(target=sys.stdin.read).start()
ctypes.CDLL(None).pthread_exit(None)
"""


def test_process_counts_as_alive_while_any_of_its_threads_runs():
    """When the first has ended the kernel calls the process a zombie; the others hold its files."""
    child = subprocess.Popen([sys.executable, "-S", "-c", FIRST_THREAD_ENDS], stdin=subprocess.PIPE)
    try:
        status = Path(f"/proc/{child.pid}/stat")
        wait_for(lambda: b") Z " in status.read_bytes(), "the end of its first thread")
        assert read_pid(child.pid).alive
        child.kill()
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
        assert not read_pid(child.pid).alive
    finally:
        child.kill()
        child.wait()
        child.stdin.close()


def test_signal_reaches_the_found_process_and_never_one_with_reused_pid():
    child = subprocess.Popen(["sleep", "600"], start_new_session=True)
    try:
        process = list_processes()[child.pid]
        assert (process.session, process.alive) == (child.pid, True)
        signal_process(Process(child.pid, child.pid, process.started_ticks + 1, True), signal.SIGKILL)
        assert child.poll() is None
        signal_process(process, signal.SIGKILL)
        assert child.wait(LIMIT_S) == -signal.SIGKILL
        signal_process(process, signal.SIGKILL)  # gone: no matter
        assert read_pid(child.pid) is None
    finally:
        if child.poll() is None:
            child.kill()
            child.wait()


def test_later_report_lines_from_worker_are_merged_into_earlier_ones():
    job = Job(request_of(1, ActionVerb.STOP, "svc1", 60.0), 160.0)
    for report in (WorkerReport(exit_status=0), WorkerReport(avail="up"), WorkerReport(complete=True)):
        job.merge_report(read_report(report.encode()))
    assert job.report == WorkerReport(exit_status=0, avail="up", complete=True)


def busctl(status=0, stderr="", error=None):
    """A busctl that answers so; `calls` holds what it was asked."""
    calls = []

    def run(program, _limit_s):
        calls.append(program.argv)
        if error is not None:
            raise error
        return CommandResult(program.argv, status, "", stderr)

    return run, calls


def test_runner_requests_systemd_scope_and_waits_until_it_is_in_it():
    run, calls = busctl()
    groups = iter(["0::/system.slice/opensvc-hb.service\n", "0::/opensvc.slice/opensvc-a_b.c-42.scope\n"])
    assert enter_scope("a@b.c", 42, run=run, own_group=lambda: next(groups)) == ""
    (argv,) = calls
    assert argv[argv.index("ssa(sv)a(sa(sv))") + 1 :][:2] == ["opensvc-a_b.c-42.scope", "fail"]
    assert argv[argv.index("PIDs") :][:4] == ["PIDs", "au", "1", "42"]
    assert argv[argv.index("Slice") :][:3] == ["Slice", "s", "opensvc.slice"]
    assert list(groups) == []


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        ({"status": 1, "stderr": "Call failed: Access denied\nmore\n"}, "Call failed: Access denied"),
        ({"status": 1}, "status 1"),
        ({"error": FileNotFoundError(2, "No such file", "busctl")}, "No such file"),
        ({"error": subprocess.TimeoutExpired("busctl", 2)}, "timed out"),
    ],
    ids=["refused", "mute", "absent", "hangs"],
)
def test_unavailable_systemd_scope_gives_one_line_reason(answer, words):
    run, _calls = busctl(**answer)
    warning = enter_scope("svc1", 42, run=run, own_group=lambda: pytest.fail("not asked"))
    assert warning.startswith("no scope for svc1: ")
    assert words in warning
    assert "\n" not in warning


def test_queued_command_keeps_waking_runner_thread_until_it_is_taken():
    commands = Commands()

    def rings():
        return bool(select.select([commands], [], [], 0)[0])

    try:
        assert not rings()
        commands.put(Void(1))
        assert rings()
        taken = commands.take()
        assert next(taken) == Void(1)
        assert not rings()
        commands.put(Void(2))
        assert rings()
        assert list(taken) == [Void(2)]
    finally:
        commands.close()


def test_error_text_includes_line_following_stderr_heading():
    job = Job(request_of(1, ActionVerb.START, "web", 1.0), 1.0)
    for line in (
        "06:30:30 INFO    WEB.IP#1    ifconfig lo:1 192.0.2.1 netmask 24 up",
        "06:30:30 ERROR   WEB.IP#1    stderr:",
        "SIOCSIFNETMASK: Invalid argument",
        "",
        "06:30:30 ERROR   WEB.IP#1    failed",
        "06:30:30 ERROR   WEB         'start' action stopped on execution error",
    ):
        job.scan_output(line)
    assert job.error_text == "WEB.IP#1 stderr: SIOCSIFNETMASK: Invalid argument"
