"""Where are the files and directories of a service's own docker daemon?

Two services never share a path, and two roots on one machine neither. Socket and pid file are where the
agents had them, since operators' scripts name them, but in /run on a node whose /var cannot be written.
"""

from __future__ import annotations

import hashlib
import os
from dataclasses import dataclass
from pathlib import Path
from typing import FrozenSet

from opensvc_hb.agent.resource import ResourceContext, container_notes
from opensvc_hb.linux.docker_api import is_listening, socket_path_excess

_SOCKET = "docker.sock"
_LONGEST_SOCKET = "/containerd/containerd-debug.sock"  # the longest socket path below the exec root


@dataclass(frozen=True)
class Places:
    """The paths of one private daemon, as text."""

    socket: str
    pid_file: str
    data_root: str  # images and containers; on a file system of the service
    exec_root: str  # the daemon's sockets and mounts; gone after a reboot
    log: str
    start_lock: str  # held while the daemon is started or stopped
    use_lock: str  # held, shared, while a container is being started
    network_lock: str  # shared by the node's private daemons; held while one picks a free address range
    notes: Path  # the folder of container records: see `container_notes`

    @property
    def settings(self) -> Path:
        return Path(self.exec_root, "daemon.json")

    @property
    def packet_filter(self) -> Path:
        """The folder with the daemon's iptables wrappers; created at its start if it uses iptables."""
        return Path(self.exec_root, "packet-filter")


def private_places(context: ResourceContext, data_root: str) -> Places:
    svcname = context.svcname
    exec_root = _exec_root(context.runtime, svcname)
    folder = _folder_of_socket(f"{context.var}/{svcname}", exec_root)
    return Places(
        socket=f"{folder}/{_SOCKET}",
        pid_file=f"{folder}/docker.pid",
        data_root=data_root,
        exec_root=exec_root,
        log=f"{context.log}/{svcname}.docker.log",
        start_lock=f"{context.runtime}/{svcname}.docker.lock",
        use_lock=f"{context.runtime}/{svcname}.docker.use",
        network_lock=f"{context.runtime}/docker-engines.lock",
        notes=container_notes(context.runtime, svcname),
    )


def _folder_of_socket(usual: str, spare: str) -> str:
    """Return the folder of the running daemon's socket; if none runs, `usual` unless it is read-only."""
    if Path(spare, _SOCKET).exists():
        return spare
    there = Path(usual)
    while not there.exists():
        there = there.parent
    if os.access(there, os.W_OK) or is_listening(f"{usual}/{_SOCKET}"):
        return usual
    return spare


def _exec_root(runtime: str, svcname: str) -> str:
    """Return the daemon's exec root, short enough for its socket paths whatever the service's name."""
    usual = f"{runtime}/{svcname}.docker"
    if not socket_path_excess(usual + _LONGEST_SOCKET):
        return usual
    return f"/run/opensvc-docker-{hashlib.sha256(os.fsencode(usual)).hexdigest()[:16]}"


def noted_containers(notes: Path) -> FrozenSet[str]:
    """Return the ids of the containers that were started for the service since the node booted."""
    try:
        return frozenset(os.listdir(notes))  # noqa: PTH208  # names only
    except OSError:
        return frozenset()


def note_container(notes: Path, container_id: str) -> None:
    """Record the container, so that its processes can be found without its daemon."""
    notes.mkdir(parents=True, exist_ok=True)
    (notes / container_id).touch()


def forget_container(notes: Path, container_id: str) -> None:
    (notes / container_id).unlink(missing_ok=True)
