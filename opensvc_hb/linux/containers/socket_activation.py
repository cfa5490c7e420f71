"""Tells whether a connection to docker's socket would start a docker that somebody has stopped.

After `systemctl stop docker`, systemd still listens, and starts docker for the next client. dockerd closes
its end of the socket when its stop begins, so a client that comes during the stop has the same effect.
Source: proc_net(5), for the columns of /proc/net/unix.
"""

import contextlib
import os
from collections.abc import Iterator, Set
from itertools import islice

from opensvc_hb.linux.containers.node_engine import DOCKER_UNIT
from opensvc_hb.linux.kernel_files import open_files, text_of
from opensvc_hb.linux.managers.unit_groups import processes_of
from opensvc_hb.node.ownership import ACTION_TAG

NO_ENGINE_OPTION = "--host=unix:///dev/null"  # with this, the program docker finds no daemon
_SOCKET_PATHS = ("/run/docker.sock", "/var/run/docker.sock")
_RUN_SIGN = "/run/docker/libnetwork"  # the node's dockerd makes this folder, and leaves it
_LISTENING_FLAGS = "00010000"


class ActivatedSocket:
    """The socket of one conversation with docker."""

    def __init__(self, path: str = _SOCKET_PATHS[0]) -> None:
        self._path = path
        self._served: list[tuple[str, str]] = []  # dockerd's descriptor of it in /proc, if one was seen

    def would_undo_stop(self) -> bool:
        """Tell whether this process must not connect now. A service's start or stop may.

        A docker that has not run since the boot is meant to start for its first client.
        """
        if self._path not in _SOCKET_PATHS or ACTION_TAG in os.environ or self._is_still_served():
            return False
        listeners = _listeners() if os.access(_RUN_SIGN, os.F_OK) else set()
        if not listeners:
            return False
        for process in processes_of(DOCKER_UNIT):
            self._served = list(islice(_held(process.pid, listeners), 1))
            if self._served:
                return False
        return {name for _link, name in _held(1, listeners)} == listeners  # a dockerd may be started by hand

    def _is_still_served(self) -> bool:
        """Each request asks, because a stop may begin between two of them. So this must be quick."""
        with contextlib.suppress(OSError):
            return any(os.readlink(link) == name for link, name in self._served)  # noqa: PTH115  # no path
        return False


def _listeners() -> set[str]:
    """Return the listening sockets, as they are named among a process's open files."""
    rows = (line.split() for line in text_of("/proc/net/unix").splitlines() if line.endswith(_SOCKET_PATHS))
    return {f"socket:[{row[6]}]" for row in rows if row[3] == _LISTENING_FLAGS and row[7] in _SOCKET_PATHS}


def _held(pid: int, sockets: Set[str]) -> Iterator[tuple[str, str]]:
    return ((link, name) for link, name in open_files(pid) if name in sockets)
