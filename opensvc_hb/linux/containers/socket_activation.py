"""Tells whether a connection to docker's socket would start a docker that somebody has stopped.

After `systemctl stop docker`, systemd still listens, and starts docker for the next client. dockerd closes
its end of the socket when its stop begins, so a client that comes during the stop has the same effect.
Source: proc_net(5), for the columns of /proc/net/unix.
"""

import os
from collections.abc import Set

from opensvc_hb.linux.containers.node_engine import DOCKER_UNIT
from opensvc_hb.linux.kernel_files import open_files, text_of
from opensvc_hb.linux.managers.unit_groups import processes_of
from opensvc_hb.linux.readings import shared

_SOCKET_PATHS = ("/run/docker.sock", "/var/run/docker.sock")
_RUN_SIGN = "/run/docker/libnetwork"  # the node's dockerd makes this folder, and leaves it
_LISTENING_FLAGS = "00010000"


@shared
def would_restart_docker(socket_path: str) -> bool:
    """A docker that has not run since the boot is meant to start for its first client."""
    if socket_path not in _SOCKET_PATHS or not os.access(_RUN_SIGN, os.F_OK):
        return False
    listeners = _listeners()
    if not listeners or any(_holds(process.pid, listeners) for process in processes_of(DOCKER_UNIT)):
        return False
    return all(_holds(1, {listener}) for listener in listeners)  # a dockerd may also be started by hand


def _listeners() -> set[str]:
    """Return the listening sockets, as they are named among a process's open files."""
    rows = (line.split() for line in text_of("/proc/net/unix").splitlines() if line.endswith(_SOCKET_PATHS))
    return {f"socket:[{row[6]}]" for row in rows if row[3] == _LISTENING_FLAGS and row[7] in _SOCKET_PATHS}


def _holds(pid: int, sockets: Set[str]) -> bool:
    return any(name in sockets for _link, name in open_files(pid))
