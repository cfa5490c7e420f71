"""A server that accepts no client. The sockets are real; time is counted in polls, so no test waits."""

import contextlib
import os
import signal
import socket
import struct
import subprocess
import sys

import pytest

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.hangs.finder import RunningService, StallFinder
from opensvc_hb.linux.hangs.judgement import Activity, Reason
from opensvc_hb.linux.hangs.port_history import HANG_POLLS, PROVEN_POLLS, STALL_POLLS, PortHistory, Queue
from opensvc_hb.linux.hangs.record import VALID_S, Hang, read_hangs, write_hangs
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.table import read_pid
from tests.waiting import wait_for

POLLS_TO_HANG = HANG_POLLS + 3
POLLS_TO_PROOF = PROVEN_POLLS + 3


class Server:
    """A sleeping process that has a listener. The test accepts and answers in its place."""

    def __init__(self, stack):
        self.keep = stack.enter_context
        self.listener = self.keep(socket.create_server(("127.0.0.1", 0)))
        self.process = self.keep(subprocess.Popen(["sleep", "600"], pass_fds=[self.listener.fileno()]))
        stack.callback(self.process.kill)
        self.wait_for_state("S")
        self.service = RunningService("web", 600.0, [read_pid(self.process.pid)])
        self.finder = StallFinder(lambda _svcname: [self.service])
        self.finder.poll()

    def wait_for_state(self, state):
        wait_for(lambda: f"(sleep) {state}" in text_of(f"/proc/{self.process.pid}/stat"), state)

    def connect(self, request=b"GET"):
        client = self.keep(socket.create_connection(self.listener.getsockname()))
        client.sendall(request)
        return client

    def accept(self):
        connection = self.keep(self.listener.accept()[0])
        connection.recv(99)
        return connection

    def serve_one(self):
        self.connect()
        self.accept().close()

    def verdict(self, polls=POLLS_TO_HANG, before_each=lambda: None):
        for _ in range(polls):
            before_each()
            stalls = self.finder.poll()
        return [(stall.reason, stall.is_hung) for stall in stalls]


@pytest.fixture
def server():
    with contextlib.ExitStack() as stack:
        yield Server(stack)


def test_an_idle_server_is_reported_first_then_hangs_and_one_accept_ends_that(server):
    server.serve_one()
    server.connect()
    assert server.verdict(STALL_POLLS + 1) == []
    assert server.verdict(1) == [(Reason.IDLE, False)]
    assert server.verdict(POLLS_TO_HANG - STALL_POLLS - 2) == [(Reason.IDLE, True)]
    server.accept()
    assert server.verdict(1) == []


def test_a_stopped_server_hangs_even_if_it_is_new_and_its_clients_reset_their_connections(server):
    """A reset connection leaves the list, but not the queue."""
    server.process.send_signal(signal.SIGSTOP)
    server.wait_for_state("T")
    clients = [server.connect()]

    def replace_client():
        clients[-1].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        clients[-1].close()
        clients.append(server.connect())

    assert server.verdict(before_each=replace_client) == [(Reason.STOPPED, True)]


def test_a_stopped_server_hangs_sooner_than_an_idle_one(server):
    server.process.send_signal(signal.SIGSTOP)
    server.wait_for_state("T")
    server.connect()
    assert server.verdict(POLLS_TO_PROOF - 1) == []
    [stall] = server.finder.poll()
    assert (stall.reason, stall.is_hung, stall.stalled_s) == (Reason.STOPPED, True, 15)


@pytest.mark.parametrize(
    ("wait", "verdict"),
    [
        ("lock.acquire()", [(Reason.IDLE, True)]),
        ("lock.acquire(timeout=600)", []),
        ("threading.Thread(target=time.sleep, args=[600]).start(); lock.acquire()", []),
    ],
    ids=["deadlock", "wait with a time limit", "wait for a slow thread"],
)
def test_a_server_whose_threads_all_wait_for_each_other_hangs_sooner(server, wait, verdict):
    code = f"import threading, time; lock = threading.Lock(); lock.acquire(); {wait}"
    process = server.keep(subprocess.Popen([sys.executable, "-c", code], pass_fds=[server.listener.fileno()]))
    try:
        wait_for(lambda: "futex" in text_of(f"/proc/{process.pid}/wchan"), "it waits")
        server.service = server.service._replace(processes=[read_pid(process.pid)], start_limit_s=0.0)
        server.connect()
        server.verdict(POLLS_TO_PROOF - 1)
        assert server.verdict(1) == verdict
    finally:
        process.kill()


def test_a_server_that_is_throttled_by_signals_does_not_hang_sooner():
    history = PortHistory([])
    for poll in range(POLLS_TO_PROOF):
        history.note_queue(Queue(1, [], 1, 0))
        used_s = {os.getpid(): poll * 0.5}
        history.note_activity(
            Activity(read_pid(os.getpid()), True, False, used_s, frozenset(), frozenset(), {})
        )
    assert (history.reason, history.is_hung) == (Reason.STOPPED, False)


def test_a_slow_server_with_a_growing_queue_is_not_reported(server):
    """No poll finds an accepted connection, so only the count shows the accepts."""

    def fall_behind():
        server.connect().close()
        server.connect().close()
        server.accept().close()

    assert server.verdict(before_each=fall_behind) == []


def test_a_server_that_never_accepted_is_starting_until_its_start_timeout(server):
    """A former server's closed connections prove nothing."""
    server.serve_one()
    server.finder = StallFinder(lambda _svcname: [server.service])  # that was the port's former server
    server.connect()
    assert server.verdict() == [(Reason.STARTING, False)]
    server.service = server.service._replace(start_limit_s=0.0)
    assert server.verdict() == [(Reason.IDLE, True)]


def test_a_server_at_its_limit_hangs_only_once_it_neglects_its_connections(server):
    client = server.connect()
    connection = server.accept()
    server.connect()
    assert server.verdict(before_each=lambda: connection.sendall(b"x")) == [(Reason.SERVING, False)]
    assert server.verdict() == [(Reason.FULL, False)]
    assert server.verdict(before_each=lambda: client.sendall(b"x")) == [(Reason.IDLE, True)]


@pytest.mark.parametrize(("sent", "verdict"), [(b"", []), (b"GET", [(Reason.DESERTED, False)])])
def test_a_scan_of_a_port_that_never_accepts_restarts_nothing(server, sent, verdict):
    """Some programs use a port only as a lock."""
    server.service = server.service._replace(start_limit_s=0.0)
    server.connect(sent).close()
    assert server.verdict() == verdict


def test_a_server_that_was_restarted_by_hand_is_found_by_the_address_of_its_clients(server):
    server.service = server.service._replace(processes=[], addresses=["127.0.0.1"])
    server.connect()
    server.verdict(STALL_POLLS + 1)
    assert server.listener.getsockname()[1] in [stall.port for stall in server.finder.poll()]


def test_a_port_of_no_service_is_not_reported(server):
    server.service = server.service._replace(processes=[])
    server.connect()
    assert server.verdict() == []


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (lambda poll: {"processor_s": {1: poll * 1.0}}, Reason.BUSY),
        (lambda _poll: {"runnable_threads": {1}}, Reason.BUSY),
        (lambda _poll: {"blocked_threads": {1}}, Reason.BLOCKED),
        (lambda poll: {"processor_s": {1: poll * 0.02}, "runnable_threads": {poll}}, Reason.IDLE),
    ],
)
def test_work_and_a_stalled_disk_spare_a_server_but_its_timers_do_not(change, reason):
    history = PortHistory([])
    history.note_accept()
    idle = Activity(read_pid(os.getpid()), False, False, {}, frozenset(), frozenset(), {})
    for poll in range(POLLS_TO_HANG):
        history.note_queue(Queue(1, [], 1, 0))
        history.note_activity(idle._replace(**change(poll)))
    assert (history.is_stalled, history.reason, history.is_hung) == (True, reason, reason is Reason.IDLE)


def test_a_recorded_hang_ends_with_its_process_and_expires(tmp_path):
    hang = Hang(read_pid(os.getpid()), 80, boottime())
    replaced = hang._replace(server=hang.server._replace(started_ticks=0))
    write_hangs(str(tmp_path), "web", [hang, replaced, hang._replace(seen_at=boottime() - VALID_S)])
    assert read_hangs(str(tmp_path), "web") == [hang]
