"""The relay between a service's docker daemon and the system bus renames chains, and changes nothing else."""

import socket
import struct
import subprocess
import sys
from contextlib import ExitStack

import pytest

from opensvc_hb.drivers.resource.container._network import FIREWALLD_RELAY
from opensvc_hb.linux.containers.docker_api import is_listening
from tests.waiting import wait_for

CALL = 1
REPLY = 2
SIGNAL = 4
BYTE_ORDERS = pytest.mark.parametrize("order", ["<", ">"])


def aligned(data, size):
    return data.ljust(-(-len(data) // size) * size, b"\0")


def string(order, text):
    return struct.pack(f"{order}I", len(text)) + text.encode() + b"\0"


def message(order, kind, member, signature, body):
    fields = aligned(b"\x03\x01s\0" + string(order, member), 8)
    fields += b"\x08\x01g\0" + bytes([len(signature)]) + signature.encode() + b"\0"
    head = struct.pack(f"{order}c3B3I", b"l" if order == "<" else b"B", kind, 0, 1, len(body), 7, len(fields))
    return aligned(head + fields, 8) + body


def call(order, member, arguments):
    array = b""
    for word in arguments.split():
        array = aligned(array, 4) + string(order, word)
    body = aligned(string(order, "ipv4"), 4) + struct.pack(f"{order}I", len(array)) + array
    return message(order, CALL, member, "sas", body)


def passed(source, target, data, count):
    source.sendall(data)
    received = b""
    while len(received) < count:
        received += target.recv(count - len(received))
    return received


@pytest.fixture
def ends(tmp_path, monkeypatch):
    """The sockets of docker and of the bus, after their authentication."""
    monkeypatch.chdir(tmp_path)  # a socket's path must be short
    with ExitStack() as stack:
        argv = [sys.executable, "-I", "-S", FIREWALLD_RELAY, "relay", "bus", "DK-1a2b3c4"]
        process = stack.enter_context(subprocess.Popen(argv))
        stack.callback(process.kill)
        wait_for(lambda: is_listening("relay"), "the relay's socket")
        listener = stack.enter_context(socket.socket(socket.AF_UNIX))
        listener.bind("bus")
        listener.listen()
        docker = stack.enter_context(socket.socket(socket.AF_UNIX))
        docker.connect("relay")
        greeting = b"\0AUTH EXTERNAL 30\r\n"
        docker.sendall(greeting)
        bus = stack.enter_context(listener.accept()[0])
        while not bus.recv(len(greeting), socket.MSG_WAITALL):  # the connection of `is_listening`
            bus = stack.enter_context(listener.accept()[0])
        assert passed(bus, docker, b"OK 12\r\n", 7) == b"OK 12\r\n"
        assert passed(docker, bus, b"BEGIN\r\n", 7) == b"BEGIN\r\n"
        yield docker, bus


@BYTE_ORDERS
def test_passthrough_gets_the_daemons_own_chains(ends, order):
    sent = call(order, "passthrough", "-t nat -A DOCKER -j DOCKER-FORWARD -j DOCKER-USER -i DOCKERS")
    wanted = call(
        order, "passthrough", "-t nat -A DK-1a2b3c4 -j DK-1a2b3c4-FORWARD -j DOCKER-USER -i DOCKERS"
    )
    assert passed(*ends, sent, len(wanted)) == wanted


@BYTE_ORDERS
def test_output_of_iptables_shows_dockers_names(ends, order):
    docker, bus = ends
    sent = message(order, REPLY, "", "s", string(order, "-N DK-1a2b3c4\n-N DK-1a2b3c4-CT"))
    wanted = message(order, REPLY, "", "s", string(order, "-N DOCKER\n-N DOCKER-CT"))
    assert passed(bus, docker, sent, len(wanted)) == wanted


def test_other_calls_and_signals_pass_unchanged(ends):
    docker, bus = ends
    other_call = call("<", "addInterface", "DOCKER")
    assert passed(docker, bus, other_call, len(other_call)) == other_call
    reloaded = message("<", SIGNAL, "Reloaded", "", b"")
    assert passed(bus, docker, reloaded, len(reloaded)) == reloaded


def test_docker_learns_that_the_bus_has_closed(ends):
    docker, bus = ends
    bus.close()
    assert docker.recv(1) == b""


@pytest.mark.usefixtures("ends")
def test_only_the_owner_can_connect(tmp_path):
    assert (tmp_path / "relay").stat().st_mode & 0o777 == 0o600
