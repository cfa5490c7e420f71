"""Chooses the containerd of a service's own docker daemon.

A private one: in the system's containerd the containers would not start and stop with the service. The
configuration equals the one that a docker daemon writes when it starts a containerd itself, so existing data
remain usable.
Source: containerd-config.toml(5), version 2.
"""

from __future__ import annotations

import json
from pathlib import Path

from ._daemon_paths import DaemonPaths

CONTAINERD = "containerd"
# The Kubernetes plugins: the first name is that in containerd 1, the others are those in containerd 2.
DISABLED_PLUGINS = [
    "io.containerd.grpc.v1.cri",
    "io.containerd.cri.v1.images",
    "io.containerd.cri.v1.runtime",
]


def socket_path(exec_root: str) -> str:
    return f"{exec_root}/containerd/containerd.sock"


def configuration_path(exec_root: str) -> str:
    """Return the path of containerd's configuration, which also appears in its command line."""
    return f"{exec_root}/containerd/containerd.toml"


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
address = {json.dumps(socket_path(paths.exec_root))}

[debug]
address = {json.dumps(f"{containerd_dir}/containerd-debug.sock")}
"""


def write_configuration(paths: DaemonPaths) -> None:
    """Write containerd's configuration file; raises OSError."""
    path = Path(configuration_path(paths.exec_root))
    path.parent.mkdir(mode=0o711, parents=True, exist_ok=True)
    path.write_text(configuration(paths), encoding="utf-8")
