"""Names the files and directories of a service's own docker daemon, and configures its containerd.

Two services never share a path, and two roots on one machine neither. Socket and pid file are where the
agents had them, since operators' scripts name them, but in /run on a node whose /var cannot be written.

The containerd is private: in the system's, the containers would not start and stop with the service. Its
configuration equals the one that a docker daemon writes when it starts a containerd itself, so existing data
remain usable. Source: containerd-config.toml(5), version 2.
"""

import hashlib
import json
import os
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.agent.resource import ResourceContext, container_notes
from opensvc_hb.linux.containers.docker_api import is_listening, socket_path_excess
from opensvc_hb.linux.kernel_files import names_in

_SOCKET_NAME = "docker.sock"
_LONGEST_SOCKET = "/containerd/containerd-debug.sock"  # the longest socket path below the exec root
CONTAINERD = "containerd"
# The Kubernetes plugins: the first name is that in containerd 1, the others are those in containerd 2.
DISABLED_PLUGINS = [
    "io.containerd.grpc.v1.cri",
    "io.containerd.cri.v1.images",
    "io.containerd.cri.v1.runtime",
]


@dataclass(frozen=True)
class DaemonPaths:
    """The paths of one private daemon, as text."""

    socket: str
    pid_file: str
    data_root: str  # the directory of images and containers, on a file system of the service
    exec_root: str  # the directory of the daemon's sockets and mounts; gone after a reboot
    log: str
    start_lock: str  # the lock file that is held while the daemon is started or stopped
    use_lock: str  # the lock file that is held in shared mode while a container is being started
    network_lock: str  # the node-wide lock file that is held while a daemon picks an address range
    records: Path  # the directory with one file for each container that was started

    @property
    def settings(self) -> Path:
        return Path(self.exec_root, "daemon.json")

    @property
    def containerd_socket(self) -> str:
        return f"{self.exec_root}/containerd/containerd.sock"

    @property
    def containerd_settings(self) -> Path:
        return Path(self.exec_root, "containerd/containerd.toml")

    @property
    def wrapper_dir(self) -> Path:
        """The folder with the daemon's iptables wrappers; created at its start if it uses iptables."""
        return Path(self.exec_root, "packet-filter")

    @property
    def wrapper(self) -> Path:
        """The daemon's own copy of the program to which these wrappers link."""
        return Path(self.socket).with_name("docker.packet-filter")


def private_daemon_paths(context: ResourceContext, data_root: str) -> DaemonPaths:
    svcname = context.svcname
    exec_root = _exec_root(context.runtime, svcname)
    socket_dir = _folder_of_socket(f"{context.var}/{svcname}", exec_root)
    return DaemonPaths(
        socket=f"{socket_dir}/{_SOCKET_NAME}",
        pid_file=f"{socket_dir}/docker.pid",
        data_root=data_root,
        exec_root=exec_root,
        log=f"{context.log}/{svcname}.docker.log",
        start_lock=f"{context.runtime}/{svcname}.docker.lock",
        use_lock=f"{context.runtime}/{svcname}.docker.use",
        network_lock=f"{context.runtime}/docker-engines.lock",
        records=container_notes(context.runtime, svcname),
    )


def _folder_of_socket(default_dir: str, fallback_dir: str) -> str:
    """Return the running daemon's socket folder; if none runs, `default_dir` unless it is read-only."""
    if Path(fallback_dir, _SOCKET_NAME).exists():
        return fallback_dir
    existing_dir = Path(default_dir)
    while not existing_dir.exists():
        existing_dir = existing_dir.parent
    if os.access(existing_dir, os.W_OK) or is_listening(f"{default_dir}/{_SOCKET_NAME}"):
        return default_dir
    return fallback_dir


def _exec_root(runtime_dir: str, svcname: str) -> str:
    """Return the daemon's exec root, short enough for its socket paths whatever the service's name."""
    default_dir = f"{runtime_dir}/{svcname}.docker"
    if not socket_path_excess(default_dir + _LONGEST_SOCKET):
        return default_dir
    return f"/run/opensvc-docker-{hashlib.sha256(os.fsencode(default_dir)).hexdigest()[:16]}"


def recorded_containers(records_dir: Path) -> frozenset[str]:
    """Return the ids of the containers that were started for the service since the node booted."""
    return frozenset(names_in(records_dir))


def forget_container(records_dir: Path, container_id: str) -> None:
    (records_dir / container_id).unlink(missing_ok=True)


def configuration(paths: DaemonPaths) -> str:
    """Return the text of containerd's configuration, without settings that docker does not use."""
    containerd_dir = f"{paths.exec_root}/containerd"
    # json.dumps quotes the paths: a JSON string is also a valid TOML string
    return f"""version = 2
root = {json.dumps(f"{paths.data_root}/containerd/daemon")}
state = {json.dumps(f"{containerd_dir}/daemon")}
disabled_plugins = {json.dumps(DISABLED_PLUGINS)}
oom_score = 0

[grpc]
address = {json.dumps(paths.containerd_socket)}

[debug]
address = {json.dumps(f"{containerd_dir}/containerd-debug.sock")}
"""
