"""Tells from docker's events whether a container was stopped, has shut down, or has failed.

The exit status does not tell: 137 follows `docker stop` of a program that ignores SIGTERM, `docker kill`, and
the OOM killer. Docker soon forgets its events, so a file keeps the result, even of a removed container.
Runs in: the process of an action or a query.
"""

from __future__ import annotations

import contextlib
import enum
from collections.abc import Callable, Mapping
from typing import NamedTuple

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers.docker_engine import Container, Engine, EngineEvent
from opensvc_hb.linux.managers import unit_ends
from opensvc_hb.linux.managers.package_manager import busy_packager
from opensvc_hb.linux.managers.systemd_unit import Run, Unit
from opensvc_hb.node.state_file import StateFile

_FILTERS = {"type": ["container"], "event": ["start", "die", "stop"]}  # `stop` follows `die`


class End(enum.StrEnum):
    """How a container's last run has ended."""

    ORDERED = enum.auto()
    CLEAN = enum.auto()  # its program has exited with 0, unasked
    FAILED = enum.auto()


class RunEnd(NamedTuple):
    """The end of a container, which may have been removed since."""

    end: End
    labels: Mapping[str, str]


class RunEnds(NamedTuple):
    """The ends of a resource's containers during the present run of its service."""

    runtime_dir: str
    name: str  # of the record; unique on the node
    since: float  # the wall time at which the run began

    def read(self, engine: Engine, is_own: Callable[[str, Mapping[str, str]], bool]) -> dict[str, RunEnd]:
        """Return the last end of each container that `is_own` chooses by name and labels, by its name."""
        path = f"{self.runtime_dir}/{self.name.replace('/', '-')}.container-ends"
        file = StateFile(path, tuple[float, dict[str, RunEnd]], mode=0o600)
        record = file.read(None)
        known = record[1] if record is not None and record[0] == self.since else {}
        ends = dict(known)
        with contextlib.suppress(ActionError):  # the status reports an engine that does not answer
            for event in engine.events(self.since, _FILTERS):
                if is_own(event.attributes.get("name", ""), event.attributes):
                    _apply(ends, event)
        if ends != known:
            file.try_write((self.since, ends))
        return ends

    def of_container(self, engine: Engine, name: str, container: Container | None) -> End | None:
        """Return why one container does not run, if that is known; a pause counts as an order."""
        if container is not None and container.state == "paused":
            return End.ORDERED
        ends = self.read(engine, lambda other_name, _labels: other_name == name)
        return ends[name].end if name in ends else None


def _apply(ends: dict[str, RunEnd], event: EngineEvent) -> None:
    name = event.attributes["name"]
    if event.action == "start":
        ends.pop(name, None)
    elif event.action == "stop":
        ends[name] = RunEnd(End.ORDERED, event.attributes)
    else:
        end = End.CLEAN if event.attributes.get("exitCode") == "0" else End.FAILED
        ends[name] = RunEnd(end, event.attributes)


def was_docker_stopped(run: Run) -> bool:
    unit = Unit("docker.service", run)
    unit.query()
    has_run = unit_ends.time_us(unit.last_properties, "ActiveExit") > 0
    return has_run and unit.end is unit_ends.End.ORDERED and not busy_packager()
