"""A query must not start a docker that a person has stopped. This process plays dockerd, or systemd."""

import os
import socket

import pytest

from opensvc_hb.linux.containers import socket_activation
from opensvc_hb.linux.containers.docker_api import Conversation, EngineDownError
from opensvc_hb.linux.containers.socket_activation import ActivatedSocket
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.node.ownership import ACTION_TAG


@pytest.fixture
def listener(tmp_path_factory, monkeypatch):
    """The socket after `systemctl stop docker`: only systemd has it."""
    folder = tmp_path_factory.mktemp("run")
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(folder / "docker.sock"))
        server.listen()
        of_systemd = [("/proc/1/fd/3", os.readlink(f"/proc/self/fd/{server.fileno()}"))]
        monkeypatch.setattr(socket_activation, "open_files", {1: of_systemd}.get)
        monkeypatch.setattr(socket_activation, "_SOCKET_PATHS", (server.getsockname(),))
        monkeypatch.setattr(socket_activation, "_RUN_SIGN", str(folder))
        monkeypatch.setattr(socket_activation, "processes_of", lambda _unit: ())
        monkeypatch.delenv(ACTION_TAG, raising=False)
        yield server


def test_stopped_docker_is_down_and_gets_no_connection(listener):
    with pytest.raises(EngineDownError):
        Conversation(listener.getsockname(), 1.0)
    listener.setblocking(False)
    with pytest.raises(BlockingIOError):
        listener.accept()


@pytest.mark.parametrize("case", ["action", "never ran", "started by hand", "no listener", "other socket"])
def test_connection_is_allowed_if_it_undoes_no_stop(listener, monkeypatch, case):
    path = listener.getsockname()
    match case:
        case "action":
            monkeypatch.setenv(ACTION_TAG, "start")
        case "never ran":
            monkeypatch.setattr(socket_activation, "_RUN_SIGN", f"{path}.missing")
        case "started by hand":
            monkeypatch.setattr(socket_activation, "open_files", lambda _pid: ())
        case "no listener":
            listener.close()
        case "other socket":
            path += ".private"
    assert not ActivatedSocket(path).would_undo_stop()


def test_stop_that_begins_between_two_requests_is_seen(listener, monkeypatch):
    with listener.dup() as of_dockerd:
        link = f"/proc/self/fd/{of_dockerd.fileno()}"
        held = {1: socket_activation.open_files(1), os.getpid(): [(link, os.readlink(link))]}
        monkeypatch.setattr(socket_activation, "open_files", held.get)
        monkeypatch.setattr(socket_activation, "processes_of", lambda _unit: [read_pid(os.getpid())])
        activated = ActivatedSocket(listener.getsockname())
        assert not activated.would_undo_stop()
        held[os.getpid()] = []
        assert not activated.would_undo_stop(), "the known descriptor is enough, without a search"
    assert activated.would_undo_stop()
