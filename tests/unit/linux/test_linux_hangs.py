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
from opensvc_hb.linux.hangs.judgement import Condition
from opensvc_hb.linux.hangs.port_history import HANG_POLLS, STALL_POLLS
from opensvc_hb.linux.hangs.record import VALID_S, Hang, read_hangs, write_hangs
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.table import read_pid
from tests.waiting import wait_for

POLLS_TO_HANG = HANG_POLLS + 3
MANY_POLLS = 2 * STALL_POLLS
CONDITIONS = {Condition.IDLE: Condition.WAITING}  # they differ only by how long a client has waited


class Server:
    """A sleeping process that has a listener. The test accepts and answers in its place."""

    def __init__(self, stack):
        self.keep = stack.enter_context
        self.listener = self.keep(socket.create_server(("127.0.0.1", 0)))
        self.process = self.keep(subprocess.Popen(["sleep", "600"], pass_fds=[self.listener.fileno()]))
        stack.callback(self.process.kill)
        self.wait_for_state("S")
        self.service = RunningService("web", [read_pid(self.process.pid)])
        self.finder = StallFinder(lambda _svcname: [self.service])
        self.finder.poll()

    def wait_for_state(self, state):
        wait_for(lambda: f"(sleep) {state}" in text_of(f"/proc/{self.process.pid}/stat"), state)

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)
        self.wait_for_state("T")

    def connect(self, request=b"GET"):
        client = self.keep(socket.create_connection(self.listener.getsockname()))
        client.sendall(request)
        return client

    def accept(self):
        connection = self.keep(self.listener.accept()[0])
        connection.recv(99)
        return connection

    def verdict(self, polls=MANY_POLLS, before_each=lambda: None):
        for _ in range(polls):
            before_each()
            stalls = self.finder.poll()
        return [(CONDITIONS.get(stall.condition, stall.condition), stall.is_hung) for stall in stalls]


@pytest.fixture
def server():
    with contextlib.ExitStack() as stack:
        yield Server(stack)


def test_a_server_in_a_long_request_is_only_reported_and_one_accept_ends_that(server):
    impatient = server.connect()
    server.accept()
    impatient.close()
    server.connect()
    assert server.verdict(STALL_POLLS + 1) == []
    assert server.verdict(1) == server.verdict() == [(Condition.WAITING, False)]
    server.accept()
    assert server.verdict(1) == []


def test_a_stopped_server_hangs_even_if_its_clients_reset_their_connections(server):
    """A reset connection leaves the list, but not the queue."""
    server.pause()
    clients = [server.connect()]

    def replace_client():
        clients[-1].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        clients[-1].close()
        clients.append(server.connect())

    assert server.verdict(before_each=replace_client) == [(Condition.STOPPED, True)]


def test_a_stopped_server_hangs_after_a_few_polls(server):
    server.pause()
    server.connect()
    assert server.verdict(POLLS_TO_HANG - 1) == []
    [stall] = server.finder.poll()
    assert (stall.condition, stall.is_hung, stall.stalled_s) == (Condition.STOPPED, True, 15)


@pytest.mark.parametrize(
    ("wait", "verdict"),
    [
        ("lock.acquire()", [(Condition.DEADLOCKED, True)]),
        ("lock.acquire(timeout=600)", []),
        ("threading.Thread(target=time.sleep, args=[600]).start(); lock.acquire()", []),
    ],
    ids=["deadlock", "wait with a time limit", "wait for a slow thread"],
)
def test_a_server_whose_threads_all_wait_for_each_other_hangs(server, wait, verdict):
    code = f"import threading, time; lock = threading.Lock(); lock.acquire(); {wait}"
    process = server.keep(subprocess.Popen([sys.executable, "-c", code], pass_fds=[server.listener.fileno()]))
    try:
        wait_for(lambda: "futex" in text_of(f"/proc/{process.pid}/wchan"), "it waits")
        server.service = server.service._replace(processes=[read_pid(process.pid)])
        server.connect()
        server.verdict(POLLS_TO_HANG - 1)
        assert server.verdict(1) == verdict
    finally:
        process.kill()


def test_a_worker_that_is_stopped_hangs_although_its_master_runs(server):
    server.service = server.service._replace(processes=[read_pid(os.getpid()), *server.service.processes])
    server.pause()
    server.connect()
    assert server.verdict(POLLS_TO_HANG) == [(Condition.STOPPED, True)]
    assert [stall.server.pid for stall in server.finder.poll()] == [server.process.pid]


def test_a_slow_server_with_a_growing_queue_is_not_reported(server):
    """No poll finds an accepted connection, so only the count shows the accepts."""

    def fall_behind():
        server.connect().close()
        server.connect().close()
        server.accept().close()

    assert server.verdict(before_each=fall_behind) == []


def test_a_server_at_its_limit_is_only_reported(server):
    server.connect()
    connection = server.accept()
    server.connect()
    assert server.verdict(before_each=lambda: connection.sendall(b"x")) == [(Condition.SERVING, False)]


@pytest.mark.parametrize(("sent", "stalls"), [(b"", []), (b"GET", [(True, False)])])
def test_a_scan_of_a_port_that_never_accepts_restarts_nothing(server, sent, stalls):
    """Some programs use a port only as a lock."""
    server.connect(sent).close()
    server.verdict()
    assert [(stall.is_deserted, stall.is_hung) for stall in server.finder.poll()] == stalls


def test_a_server_that_was_restarted_by_hand_is_found_by_the_address_of_its_clients(server):
    server.service = server.service._replace(processes=[], addresses=["127.0.0.1"])
    server.connect()
    server.verdict(STALL_POLLS + 1)
    assert server.listener.getsockname()[1] in [stall.port for stall in server.finder.poll()]


def test_a_port_of_no_service_is_not_reported(server):
    server.service = server.service._replace(processes=[])
    server.connect()
    assert server.verdict() == []


def test_a_recorded_hang_ends_with_its_process_and_expires(tmp_path):
    hang = Hang(read_pid(os.getpid()), 80, boottime())
    replaced = hang._replace(server=hang.server._replace(started_ticks=0))
    write_hangs(str(tmp_path), "web", [hang, replaced, hang._replace(seen_at=boottime() - VALID_S)])
    assert read_hangs(str(tmp_path), "web") == [hang]
