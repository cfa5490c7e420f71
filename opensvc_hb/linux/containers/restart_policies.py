"""Records the restart policy that the cluster has removed from a container, and obeys in its place.

The engine forgets a removed policy, and a container outlives a boot, so each has a file with its name. If the
file is lost, a failed container is restarted only with its whole resource.
Runs in: the process of an action or a query.
"""

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.docker_engine import Container
from opensvc_hb.node.state_file import StateFile

# Docker's rules: after each short run of a container, the pause before its next start doubles.
STABLE_S = 10.0
_PAUSE_MIN_S = 0.1
_PAUSE_MAX_S = 60.0


def restarts_after(policy: str, exit_code: int) -> bool:
    if policy.startswith("on-failure"):
        return exit_code != 0
    return policy in ("always", "unless-stopped")


class RestartPolicies:
    """The removed policies, in a folder below `var_dir`; with "" none is kept."""

    def __init__(self, var_dir: str) -> None:
        self._var_dir = var_dir

    def _path(self, container: Container) -> str:
        return f"{self._var_dir}/hb.restart-policies/{container.engine}:{container.name}"

    def _policy_file(self, container: Container) -> StateFile[tuple[str, str]]:
        return StateFile(self._path(container), tuple[str, str], as_words=True)

    def _pause_file(self, container: Container) -> StateFile[tuple[float, float]]:
        return StateFile(f"{self._path(container)}:pause", tuple[float, float], as_words=True)

    def of(self, container: Container) -> str:
        container_id, policy = self._policy_file(container).read(("", "no")) if self._var_dir else ("", "no")
        return policy if container_id == container.id else "no"

    def record(self, container: Container, policy: str) -> None:
        if self._var_dir and policy != self.of(container):
            self._policy_file(container).try_write((container.id, policy))

    def would_restart(self, container: Container) -> bool:
        """Tell whether a container has exited, and its engine would have started it again."""
        return container.state == "exited" and restarts_after(self.of(container), container.exit_code)

    def note_restart(self, container: Container) -> None:
        """Record that a container is being started again, for `is_paused`."""
        _restarted_at, former_pause_s = self._last_restart(container)
        was_short = container.finished_at - container.started_at < STABLE_S
        pause_s = min(max(2 * former_pause_s if was_short else 0.0, _PAUSE_MIN_S), _PAUSE_MAX_S)
        if self._var_dir:
            self._pause_file(container).try_write((boottime(), pause_s))

    def is_paused(self, container: Container) -> bool:
        """Tell whether the engine would still wait before it starts a container that keeps exiting."""
        restarted_at, pause_s = self._last_restart(container)
        run_s = container.finished_at - container.started_at
        return run_s < STABLE_S and restarted_at <= boottime() < restarted_at + run_s + pause_s

    def _last_restart(self, container: Container) -> tuple[float, float]:
        """Return the time of a container's last restart, and the pause that follows if it exits soon."""
        return self._pause_file(container).read((0.0, 0.0)) if self._var_dir else (0.0, 0.0)
