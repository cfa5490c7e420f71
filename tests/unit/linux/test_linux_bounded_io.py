"""Limits on replies that are endless or arrive very slowly."""

import contextlib
import itertools
import socket
import threading
import time
from types import SimpleNamespace

import pytest

from opensvc_hb.errors import ActionError
from opensvc_hb.links.etcd.client import EtcdClient
from opensvc_hb.links.etcd.credentials import NO_ACCESS
from opensvc_hb.linux.containers.docker_api import Conversation
from tests.unit.fake_engine import short_directory

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n%s\r\n\r\n"
SIZED, CHUNKED = b"Content-Length: 4000000", b"Transfer-Encoding: chunked"


@contextlib.contextmanager
def answering(listener, parts):
    """Send each client the parts that `parts()` gives, while it listens."""

    def serve():
        with contextlib.suppress(OSError):
            while True:
                with listener.accept()[0] as asked, contextlib.suppress(OSError):
                    asked.recv(65536)
                    for part in parts():
                        asked.sendall(part)
                    asked.shutdown(socket.SHUT_WR)
                    while asked.recv(65536):
                        pass

    thread = threading.Thread(target=serve)
    thread.start()
    with listener:
        try:
            yield
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def endless(kind, part):
    return lambda: itertools.chain([HEAD % kind], itertools.repeat(part))


def valid(size_bytes):
    """The size includes the head."""
    return lambda: [(HEAD % b"Api-Version: 1.41\r\nConnection: close" + b'{"header": {}}').ljust(size_bytes)]


def hurried():
    """A clock by which each look at it takes a moment: what comes in many parts is late."""
    moments = itertools.count(step=0.1)
    return lambda: next(moments)


CHUNK = b"100000\r\n" + b" " * (1 << 20) + b"\r\n"


@pytest.fixture
def one_round(monkeypatch):
    """A clock that stands still until the etcd client pauses after its first round, and then ends 60 s.

    The number of reads for a large answer depends on the kernel, so `hurried` could end that answer first.
    """
    pauses = []
    monkeypatch.setattr("opensvc_hb.links.etcd.client.time", SimpleNamespace(sleep=pauses.append))
    return lambda: 60.0 * len(pauses)


def ask_etcd(parts, limit_s, clock):
    listener = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{listener.getsockname()[1]}"
    with answering(listener, parts):
        return EtcdClient([url], NO_ACCESS, limit_s, clock=clock).request("kv/range", {"key": "YQ=="})


def ask_docker(parts, clock=time.monotonic):
    with short_directory() as folder:
        path = str(folder / "docker.sock")
        with answering(socket.create_server(path, family=socket.AF_UNIX), parts):
            Conversation(path, 60.0, clock)


def test_replies_have_a_total_time_limit():
    with pytest.raises(OSError, match="does not answer in time"):
        ask_etcd(endless(SIZED, b" "), 5.0, hurried())
    with pytest.raises(ActionError, match="does not answer within 60 s"):
        ask_docker(endless(SIZED, b" "), hurried())


def test_etcd_reply_may_have_4_mib(one_round):
    assert ask_etcd(valid(4 << 20), 60.0, one_round) == {"header": {}}


@pytest.mark.parametrize(
    "parts", [valid((4 << 20) + 1), endless(CHUNKED, CHUNK), endless(b"Content-Length: 9000000000", CHUNK)]
)
def test_larger_etcd_reply_is_refused(parts, one_round):
    with pytest.raises(OSError, match="answers with more than 4 MiB"):
        ask_etcd(parts, 60.0, one_round)


def test_docker_reply_may_have_16_mib():
    ask_docker(valid(16 << 20))
    for parts in (valid((16 << 20) + 1), endless(SIZED, CHUNK)):
        with pytest.raises(ActionError, match="it answers with more than 16 MiB"):
            ask_docker(parts)
