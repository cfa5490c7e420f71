"""Finds the containers that ran when docker ended. Docker does not start all of them again.

One without a restart policy then looks like one that has finished its work. And a dockerd that finds the
containers of a dead one stops them, and records that as a person's stop, so `unless-stopped` keeps them down
(seen with Docker 26). So does any `docker kill`, also with a signal that only reloads. A file in the data
directory therefore remembers each container that ran.
"""

import math
from collections.abc import Sequence

from opensvc_hb.linux.containers.stored_containers import StoredContainer
from opensvc_hb.node.state_file import StateFile


class Interrupted:
    """The containers that the end of the engine has stopped."""

    def __init__(self, data_dir: str) -> None:
        self._file = StateFile(f"{data_dir}/opensvc-hb.interrupted", dict[str, float])
        self._started_at: dict[str, float] = self._file.read({})  # by ID; a later start makes the entry void

    def __contains__(self, stored: StoredContainer) -> bool:
        return self._started_at.get(stored.container.id) == stored.container.started_at

    def note(self, containers: Sequence[StoredContainer], replaced_at: float = math.inf) -> None:
        """Add those that run or ran at a kill, and those that outlived their dockerd; raises OSError.

        `replaced_at` is the wall time from which on a new dockerd has stopped what it found.
        """
        started_at = {}
        for stored in containers:
            container = stored.container
            was_left = (
                stored.is_stopped_by_hand and container.started_at < replaced_at <= container.finished_at
            )
            if not stored.is_temporary and (container.is_alive or was_left or stored in self):
                started_at[container.id] = container.started_at
        if started_at != self._started_at:
            self._started_at = started_at
            self._file.write(started_at)

    def forget_running(self, containers: Sequence[StoredContainer]) -> None:
        """Drop those that have outlived a dead engine: they may still finish their work. Raises OSError."""
        self.note([stored for stored in containers if not stored.container.is_alive])
