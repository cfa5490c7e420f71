"""Where are the files and directories of a service's own docker daemon?

Two services never share a path, and two roots on one machine neither. Socket and pid file are where the
agents had them, since operators' scripts name them, but in /run on a node whose /var cannot be written.
"""

from __future__ import annotations

import hashlib
import os
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.agent.resource import ResourceContext, container_notes
from opensvc_hb.linux.containers.docker_api import is_listening, socket_path_excess
from opensvc_hb.linux.kernel_files import names_in

_SOCKET = "docker.sock"
_LONGEST_SOCKET = "/containerd/containerd-debug.sock"  # the longest socket path below the exec root


@dataclass(frozen=True)
class DaemonPaths:
    """The paths of one private daemon, as text."""

    socket: str
    pid_file: str
    data_root: str  # images and containers; on a file system of the service
    exec_root: str  # the daemon's sockets and mounts; gone after a reboot
    log: str
    start_lock: str  # held while the daemon is started or stopped
    use_lock: str  # held, shared, while a container is being started
    network_lock: str  # shared by the node's private daemons; held while one picks a free address range
    records: Path  # the folder of container records: see `container_notes`

    @property
    def settings(self) -> Path:
        return Path(self.exec_root, "daemon.json")

    @property
    def packet_filter(self) -> Path:
        """The folder with the daemon's iptables wrappers; created at its start if it uses iptables."""
        return Path(self.exec_root, "packet-filter")


def private_daemon_paths(context: ResourceContext, data_root: str) -> DaemonPaths:
    svcname = context.svcname
    exec_root = _exec_root(context.runtime, svcname)
    folder = _folder_of_socket(f"{context.var}/{svcname}", exec_root)
    return DaemonPaths(
        socket=f"{folder}/{_SOCKET}",
        pid_file=f"{folder}/docker.pid",
        data_root=data_root,
        exec_root=exec_root,
        log=f"{context.log}/{svcname}.docker.log",
        start_lock=f"{context.runtime}/{svcname}.docker.lock",
        use_lock=f"{context.runtime}/{svcname}.docker.use",
        network_lock=f"{context.runtime}/docker-engines.lock",
        records=container_notes(context.runtime, svcname),
    )


def _folder_of_socket(default: str, fallback: str) -> str:
    """Return the folder of the running daemon's socket; if none runs, `default` unless it is read-only."""
    if Path(fallback, _SOCKET).exists():
        return fallback
    existing = Path(default)
    while not existing.exists():
        existing = existing.parent
    if os.access(existing, os.W_OK) or is_listening(f"{default}/{_SOCKET}"):
        return default
    return fallback


def _exec_root(runtime: str, svcname: str) -> str:
    """Return the daemon's exec root, short enough for its socket paths whatever the service's name."""
    default = f"{runtime}/{svcname}.docker"
    if not socket_path_excess(default + _LONGEST_SOCKET):
        return default
    return f"/run/opensvc-docker-{hashlib.sha256(os.fsencode(default)).hexdigest()[:16]}"


def recorded_containers(records: Path) -> frozenset[str]:
    """Return the ids of the containers that were started for the service since the node booted."""
    return frozenset(names_in(records))


def forget_container(records: Path, container_id: str) -> None:
    (records / container_id).unlink(missing_ok=True)
