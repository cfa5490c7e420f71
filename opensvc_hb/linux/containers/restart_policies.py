"""Which restart policy did a container have before the cluster removed it? The cluster restarts it instead.

The engine forgets a removed policy, and a container outlives a boot, so each has a file with its name. If the
file is lost, a failed container is restarted only with its whole resource.
Runs in: the process of an action or a query.
"""

from __future__ import annotations

import contextlib

from opensvc_hb.linux import run_file
from opensvc_hb.linux.containers.docker_engine import Container
from opensvc_hb.linux.kernel_files import text_of


def restarts_after(policy: str, exit_code: int) -> bool:
    """Tell whether a restart policy starts a container again that has exited in this way."""
    if policy.startswith("on-failure"):
        return exit_code != 0
    return policy in ("always", "unless-stopped")


class RestartPolicies:
    """The removed policies, in a folder below `var_dir`; with "" none is kept."""

    def __init__(self, var_dir: str) -> None:
        self._var_dir = var_dir

    def _path(self, container: Container) -> str:
        return f"{self._var_dir}/hb.restart-policies/{container.engine}:{container.name}"

    def of(self, container: Container) -> str:
        text = text_of(self._path(container)) if self._var_dir else ""
        container_id, _, policy = text.partition(" ")
        return policy if container_id == container.id else "no"

    def record(self, container: Container, policy: str) -> None:
        if self._var_dir and policy != self.of(container):
            with contextlib.suppress(OSError):  # a full disk must not prevent a start
                run_file.put(self._path(container), f"{container.id} {policy}".encode())

    def would_restart(self, container: Container) -> bool:
        """Tell whether a container has exited, and its engine would have started it again."""
        return container.state == "exited" and restarts_after(self.of(container), container.exit_code)
