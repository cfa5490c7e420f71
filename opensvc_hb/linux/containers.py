"""The containers that a service declares by name or by compose project: how are they, and how are they ended?

The engine is asked each time, so a container that was replaced is found. If docker's daemon is gone, its
files tell whose containers still run. Runs in: the process of an action or a query; a child of the guardian.
"""

from __future__ import annotations

import contextlib
import json
import math
import os
import re
import shutil
import signal
from dataclasses import replace
from typing import Any, Collection, Dict, Iterator, List, Mapping, Sequence, Tuple

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.docker_api import EngineDownError, answers_of_docker
from opensvc_hb.linux.docker_engine import LOOK_LIMIT_S, Container, Engine, container_of
from opensvc_hb.linux.external_manager import ExternallyManaged, ManagerReply, ReportedState
from opensvc_hb.linux.kernel_files import bytes_of, names_in
from opensvc_hb.linux.processes import Process, boottime, list_processes, signal_process
from opensvc_hb.linux.systemd_unit import Run
from opensvc_hb.ownership import Holding, HoldingKind

SYSTEM_SOCKET = "/var/run/docker.sock"
_RUNNING = "/run/docker/runtime-runc/moby"  # has a folder for each container that the system's docker runs
_SETTINGS = "/etc/docker/daemon.json"
PROJECT = "com.docker.compose.project"  # a label, and the prefix of related labels
STOPS_WITHIN_S = 10  # for a container that sets no stop timeout, as in docker and podman
_SIGNAL_AGAIN_S = 2.0
_ID = re.compile(r"[0-9a-f]{64}")


def is_meant(holding: Holding, engine: str, name: str, labels: Mapping[str, str]) -> bool:
    """Tell whether a declared container or project includes a container."""
    if holding.kind is HoldingKind.CONTAINER:
        return holding.name in (name, f"{engine}:{name}")
    project, _, place = holding.name.partition(" from ")
    if PROJECT not in labels or project not in (labels[PROJECT], "?"):
        return False
    home = labels.get(f"{PROJECT}.working_dir", "")
    files = (os.path.join(home, each) for each in labels.get(f"{PROJECT}.config_files", "").split(","))  # noqa: PTH118
    return not place or os.path.realpath(place) in map(os.path.realpath, (home, *files))


def service_of(container: Container) -> str:
    return container.labels.get("com.docker.compose.service", "")


def is_one_off(container: Container) -> bool:
    """Tell whether `compose run` made a container."""
    return container.labels.get("com.docker.compose.oneoff", "").lower() == "true"


def _needs(one: Container, other: Container) -> bool:
    """Tell whether compose stops `container` before `other`. For compose 1, only the start order tells."""
    if one.labels.get(PROJECT) != other.labels.get(PROJECT):
        return False
    if one.labels.get("com.docker.compose.version", "").startswith("1."):
        return one.started_at > other.started_at
    needed = one.labels.get("com.docker.compose.depends_on", "").split(",")
    return service_of(other) in (each.partition(":")[0] for each in needed if each)


def processes_of(ids: Collection[str]) -> Tuple[Process, ...]:
    """Return the processes whose control group has one of these ids; in user.slice anybody could forge it."""

    def has_id(pid: int) -> bool:
        group = bytes_of(f"/proc/{pid}/cgroup").decode(errors="replace")
        return "/user.slice/" not in group and any(each in ids for each in _ID.findall(group))

    return tuple(each for each in list_processes().values() if each.lives and has_id(each.pid)) if ids else ()


class Containers(ExternallyManaged):
    """Declared containers. If an engine cannot tell, `ask` reports that; other methods raise ActionError."""

    has_parts = True
    order_again_s = 0.1  # soon, because other containers may be due next

    def __init__(self, declared: Sequence[Holding], run: Run, socket: str = SYSTEM_SOCKET) -> None:
        self.name = ", ".join(map(str, declared))
        self._declared = declared
        self._run = run
        self._docker = Engine(socket)
        self.was_stopped = False  # at the last query: no crash, or docker is gone
        self._without = ""  # why the docker daemon could not be queried
        self.has_failed = False  # at the last query: a container had failed
        self.begin_stop(0.0)

    def found(self) -> List[Container]:
        """Return the containers that exist, whether they run or not."""
        return [*self._of_docker(), *self._of_podman()]

    def _counts(self, container: Container) -> bool:
        """Tell whether a container has a part in the state."""
        return not is_one_off(container)

    def _is_meant(self, engine: str, name: str, labels: Mapping[str, str]) -> bool:
        return any(is_meant(each, engine, name, labels) for each in self._declared)

    def _of_docker(self) -> List[Container]:
        if all(each.name.startswith("podman:") for each in self._declared):
            return []
        try:
            return self._docker.select(lambda name, labels: self._is_meant("docker", name, labels))
        except EngineDownError:
            self._without = "docker daemon is not running"
            return [each for each in _without_daemon() if self._is_meant("docker", each.name, each.labels)]

    def _of_podman(self) -> Iterator[Container]:
        named = [each.name for each in self._declared if each.kind is HoldingKind.CONTAINER]
        names = [name.removeprefix("podman:") for name in named if not name.startswith("docker:")]
        for name in names if names and shutil.which("podman") else ():
            told = self._run(["podman", "container", "inspect", name], LOOK_LIMIT_S)
            if told.status != 0 and "no such container" not in told.stderr.lower():
                raise ActionError(f"podman does not tell of {name}: {' '.join(told.stderr.split())}")
            with answers_of_docker():
                found = [
                    replace(container_of(each), engine="podman") for each in json.loads(told.stdout or "[]")
                ]
            for each in (each for each in found if each.name == name):  # podman also matches ids
                # Podman has no daemon, and keeps reporting a killed container as "running".
                is_killed = each.is_alive and not processes_of({each.id})
                yield replace(each, state="dead") if is_killed else each

    def ask(self, since: float = 0.0) -> ManagerReply:
        """Report up if a container runs and none has failed since a wall time; some may have finished."""
        self._without = ""
        try:
            found = list(filter(self._counts, self.found()))
        except ActionError as error:
            return ManagerReply(ReportedState.UNKNOWN, str(error))
        self.was_stopped = all(each.is_alive or each.may_have_been_told for each in found)
        failed = [each for each in found if each.has_failed and each.finished_at >= since]
        self.has_failed = bool(failed)
        why = ", ".join(f"{each.name} is {each.state} ({each.exit_code})" for each in failed)
        if not any(each.is_alive for each in found):
            return ManagerReply(ReportedState.DOWN, self._without)
        if self._without:
            return ManagerReply(ReportedState.UNKNOWN, why or self._without)
        return ManagerReply(ReportedState.DOWN if failed else ReportedState.UP, why)

    def processes(self) -> Tuple[Process, ...]:
        return processes_of({each.id for each in self.found()})

    def take_policies(self) -> None:
        """Remove the restart policies: the engine would start the containers whoever has the service."""
        for each in self.found():
            if each.engine == "docker":
                with contextlib.suppress(EngineDownError):  # the next start or stop removes it
                    self._docker.take_policy(each)
            elif each.restart_policy != "no":  # podman before 5.1 refuses, and an alarm remains
                self._run(["podman", "update", "--restart=no", each.id], LOOK_LIMIT_S)

    def begin_stop(self, until: float) -> None:
        self._half_time = (boottime() + until) / 2
        self._signalled_at: Dict[str, float] = {}  # by container id
        self._awaited_until: Dict[str, float] = {}  # by container id: the end of its grace period

    def order_stop(self) -> None:
        """Send each container its stop signal, in compose's order; `docker stop` would kill it after 10 s.

        A container waits for those that need it, at most for their grace period and half of the stop's time.
        """
        alive, now = [each for each in self.found() if each.is_alive], boottime()
        awaited = [it for it in alive if now < min(self._awaited_until.get(it.id, math.inf), self._half_time)]
        for each in alive:
            is_needed = any(_needs(other, each) for other in awaited)
            if is_needed or now < self._signalled_at.get(each.id, -math.inf) + _SIGNAL_AGAIN_S:
                continue
            self._awaited_until.setdefault(each.id, now + (each.stop_grace_s or STOPS_WITHIN_S))
            self._signalled_at[each.id] = now
            if each.engine == "docker":
                try:
                    self._docker.tell_to_end(each)
                except EngineDownError:
                    for process in processes_of({each.id}):
                        signal_process(process, signal.SIGTERM)
            else:
                self._run(["podman", "kill", "--signal", each.stop_signal, each.id], LOOK_LIMIT_S)


def _without_daemon() -> Iterator[Container]:
    """Yield the containers that have outlived the system's docker daemon; raises ActionError if unknown."""
    for each in (each for each in names_in(_RUNNING) if processes_of({each})):
        with answers_of_docker():
            home = json.loads(bytes_of(_SETTINGS) or "{}").get("data-root", "/var/lib/docker")
            kept: Mapping[str, Any] = json.loads(bytes_of(f"{home}/containers/{each}/config.v2.json"))
            yield container_of({**kept, "Id": each, "State": {"Status": "running"}})
