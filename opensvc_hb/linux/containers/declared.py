"""Queries and ends the containers that a service declares by name or by compose project.

The engine is asked each time, so a container that was replaced is found. If the engine is gone, or fails
during a stop, its files tell whose containers still run.
Runs in: the process of an action or a query; a child of the guardian.
"""

import contextlib
import json
import math
import os
import re
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.clients import PodmanClient
from opensvc_hb.linux.containers.docker_api import EngineDownError, parsing_docker_reply
from opensvc_hb.linux.containers.docker_engine import ACT_LIMIT_S, QUERY_S, Container, Engine, parse_entry
from opensvc_hb.linux.containers.engine_files import containers_in_files, running_in_podman
from opensvc_hb.linux.containers.restart_policies import STABLE_S, RestartPolicies
from opensvc_hb.linux.containers.run_ends import End, RunEnds, was_docker_stopped
from opensvc_hb.linux.kernel_files import bytes_of, names_in, strict_text_of
from opensvc_hb.linux.managers.external_manager import ExternallyManaged, LogLine, ManagerReply, ReportedState
from opensvc_hb.linux.managers.systemd_unit import Run
from opensvc_hb.linux.process.table import Process, age_s, list_processes, read_pid, signal_process
from opensvc_hb.node.ownership import Holding, HoldingKind

SYSTEM_SOCKET = "/var/run/docker.sock"
_RUNC_STATE = "/run/docker/runtime-runc/moby"  # has a folder for each container that the system's docker runs
_DAEMON_JSON = "/etc/docker/daemon.json"
PROJECT = "com.docker.compose.project"  # the label with a container's compose project; also a label prefix
_SERVICE = "com.docker.compose.service"
_ONE_OFF = "com.docker.compose.oneoff"
_JOB_OF = "@"  # stands between a job's service and its project; no container has it in its name
DEFAULT_GRACE_S = 10  # docker's and podman's stop timeout for a container that sets none
FIRST_WATCH_S = 1.0  # how long a start watches containers with a restart policy, if none exits
# How long a start restarts a failing container if no container that it may wait for is starting.
ALONE_LIMIT_S = 3.0
_ENGINE_REST_S = 2.0  # an engine that has failed is not asked again by a call that follows so soon
_WATCH_PAUSE_S = 0.2
_RESTART_PAUSE_MAX_S = 3.0
_CTR_ID = re.compile(r"[0-9a-f]{64}")


def job_holding(service: str, project: str) -> Holding:
    """Return the holding of the containers that `compose run` makes for one service of a project."""
    return Holding(HoldingKind.CONTAINER, f"docker:{service}{_JOB_OF}{project}")


def includes(holding: Holding, engine: str, name: str, labels: Mapping[str, str]) -> bool:
    """Tell whether a declared container, job, project or engine includes a container."""
    if holding.kind is HoldingKind.ENGINE:
        return engine == holding.name
    if holding.kind is HoldingKind.PROJECT:
        return _is_of_project(holding.name, labels)
    service, is_job, project = holding.name.removeprefix("docker:").partition(_JOB_OF)
    if is_job:
        is_run = labels.get(_ONE_OFF, "").lower() == "true" and labels.get(_SERVICE) == service
        return is_run and _is_of_project(project, labels)
    return holding.name in (name, f"{engine}:{name}")


def _is_of_project(holding_name: str, labels: Mapping[str, str]) -> bool:
    project, _, path = holding_name.partition(" from ")
    if PROJECT not in labels or project not in (labels[PROJECT], "?"):
        return False
    project_dir = labels.get(f"{PROJECT}.working_dir", "")
    config_files = labels.get(f"{PROJECT}.config_files", "").split(",")
    yamls = (os.path.join(project_dir, file) for file in config_files)  # noqa: PTH118
    return not path or os.path.realpath(path) in map(os.path.realpath, (project_dir, *yamls))


def service_of(container: Container) -> str:
    return container.labels.get(_SERVICE, "")


def is_one_off(container: Container) -> bool:
    return container.labels.get(_ONE_OFF, "").lower() == "true"


def _depends_on(container: Container, dependency: Container) -> bool:
    """Tell whether compose stops `container` before `dependency`. For compose 1, the start order tells."""
    if container.labels.get(PROJECT) != dependency.labels.get(PROJECT):
        return False
    if container.labels.get("com.docker.compose.version", "").startswith("1."):
        return container.started_at > dependency.started_at
    dependencies = container.labels.get("com.docker.compose.depends_on", "").split(",")
    return service_of(dependency) in (entry.partition(":")[0] for entry in dependencies if entry)


def _grace_s(container: Container) -> float:
    grace_s = container.stop_grace_s or DEFAULT_GRACE_S
    return math.inf if grace_s < 0 else grace_s


def total_grace_s(containers: Sequence[Container]) -> float:
    """Return how long a stop may take if each container uses its grace period after those that need it."""
    ends_s: dict[str, float] = {}

    def end_s(container: Container) -> float:
        if container.id not in ends_s:
            ends_s[container.id] = 0.0  # ends the recursion if the labels form a cycle
            dependents = [other for other in containers if _depends_on(other, container)]
            ends_s[container.id] = max(map(end_s, dependents), default=0.0) + _grace_s(container)
        return ends_s[container.id]

    return max([DEFAULT_GRACE_S, *map(end_s, containers)])


def running_for_s(container: Container) -> float:
    """Return the age of a container's first process; infinite if it has none."""
    process = read_pid(container.pid) if container.pid else None
    return math.inf if process is None else age_s(process)


def processes_of(ids: Collection[str]) -> tuple[Process, ...]:
    """Return the processes whose control group has one of these ids; in user.slice anybody could forge it."""

    def in_container(pid: int) -> bool:
        cgroup = strict_text_of(f"/proc/{pid}/cgroup")  # an unreadable group may be the container's
        return "/user.slice/" not in cgroup and any(found_id in ids for found_id in _CTR_ID.findall(cgroup))

    if not ids:
        return ()
    processes = list_processes().values()
    return tuple(process for process in processes if process.alive and in_container(process.pid))


def signal_first_process(container: Container) -> None:
    """Send a container its stop signal without its engine, which also leaves the children to their parent."""
    processes = [process for process in processes_of({container.id}) if process.name != "conmon"]
    pids = {process.pid for process in processes}
    for process in processes:
        if process.parent not in pids:
            signal_process(process, container.stop_signal_number)


def known_without_engine(holding: Holding) -> list[Container] | None:
    """Return the containers of a declaration by the engines' files; None if a kill may not end them for good.

    A docker that wakes up would obey a restart policy, and a start that it has been asked for. No start can
    be waiting if its files show all containers running, except the jobs that have finished.
    """
    if _may_be_podmans(holding):
        in_podman = _declared_among(running_in_podman(), holding)
        if holding.name.startswith("podman:") or in_podman is None:
            return in_podman
        if in_podman:  # docker may have a container of that name too
            return None
    containers = _declared_among(containers_in_files(), holding) or []
    running = [container for container in containers if container.is_alive]
    for container in containers:
        is_job = is_one_off(container) or any(_depends_on(other, container) for other in running)
        is_settled = container.is_alive or (is_job and not container.has_failed)
        if container.restart_policy != "no" or not is_settled:
            return None
    return [each if processes_of({each.id}) else replace(each, state="dead") for each in running] or None


def _declared_among(containers: list[Container] | None, holding: Holding) -> list[Container] | None:
    if containers is None:
        return None
    return [each for each in containers if includes(holding, each.engine, each.name, each.labels)]


def _may_be_podmans(holding: Holding) -> bool:
    return holding.kind is HoldingKind.CONTAINER and not holding.name.startswith("docker:")


class Containers(ExternallyManaged):
    """Declared containers. `query` reports a silent engine; other methods raise ActionError."""

    has_parts = True
    repeat_stop_s = 0.1  # short, because containers are signalled one after another

    def __init__(
        self, holdings: Sequence[Holding], run: Run, socket: str = SYSTEM_SOCKET, var_dir: str = ""
    ) -> None:
        self.name = ", ".join(map(str, holdings))
        self._declarations = holdings
        self._run = run
        self._docker = Engine(socket)
        self._podman = PodmanClient(run, QUERY_S)
        self._policies = RestartPolicies(var_dir)
        self.was_stopped = False  # True if the last query found no crashed container, or no docker daemon
        self._docker_error = ""  # why the docker daemon could not be queried
        self._engine_rests_until = -math.inf
        self.is_stopping = False  # set for a stop: then the containers are up while any of them runs
        self.failed: list[Container] = []  # those that should run, and that the last query found down
        self.missing: list[str] = []  # the services that it found with too few containers
        self.has_failed = False  # True if one of these lists is not empty
        self.awaits_restart = False  # True if, in addition, each failed container had a restart policy
        self.can_resume = False  # True if, in addition, another container runs
        self.run_ends: RunEnds | None = None  # if set, a container that a person has stopped has not failed
        self.stopped_by_hand: dict[str, str] = {}  # the compose service of each such container, by its name
        self.begin_stop(0.0)

    def existing(self) -> list[Container]:
        return self._find(self.is_stopping)

    def _find(self, is_for_stop: bool) -> list[Container]:
        containers = self._from_files(is_for_stop) if self._is_engine_resting else None
        if containers is not None:
            return containers
        try:
            return [*self._docker_containers(), *self._podman_containers()]
        except ActionError:
            containers = self._from_files(is_for_stop)
            if containers is None:
                raise
            return containers

    @property
    def _is_engine_resting(self) -> bool:
        return boottime() < self._engine_rests_until

    def _from_files(self, is_for_stop: bool) -> list[Container] | None:
        """Answer for an engine that has failed. Only a stop learns of running containers in this way."""
        containers = []
        for holding in self._declarations:
            known = known_without_engine(holding)
            if known is None:
                return None
            containers += known
        if not is_for_stop and any(container.is_alive for container in containers):
            return None
        if self.is_stopping or not self._is_engine_resting:
            self._engine_rests_until = boottime() + _ENGINE_REST_S
        return containers

    def _affects_state(self, container: Container) -> bool:
        return not is_one_off(container)

    def _missing_among(self, containers: Sequence[Container]) -> list[str]:
        return []

    def _is_down(self, container: Container) -> bool:
        """Tell whether a container has failed, or has exited cleanly and its policy would start it now."""
        if container.has_failed:
            return True
        return self._policies.would_restart(container) and not self._policies.is_paused(container)

    def would_restart(self, container: Container) -> bool:
        return self._policies.would_restart(container)

    def _find_stopped_by_hand(
        self, containers: Sequence[Container], missing: Sequence[str]
    ) -> dict[str, str]:
        ended = {each.name: each for each in containers if not each.is_alive}
        runs_nothing = len(ended) == len(containers)
        if self.run_ends is None or not (ended or missing or runs_nothing):
            return {}
        ends = self.run_ends.read(
            self._docker, lambda name, labels: self._is_declared("docker", name, labels)
        )
        has_shut_down = runs_nothing and not any(map(self._is_down, containers))  # otherwise it may be a job
        stopped = {}
        for name, (end, labels) in ends.items():
            service = labels.get(_SERVICE, "")
            is_missed = name in ended or service in missing or not containers
            is_job = labels.get(_ONE_OFF, "").lower() == "true"
            if is_missed and not is_job and (end is End.ORDERED or (end is End.CLEAN and has_shut_down)):
                stopped[name] = service
        return stopped

    def _is_declared(self, engine: str, name: str, labels: Mapping[str, str]) -> bool:
        return any(includes(holding, engine, name, labels) for holding in self._declarations)

    def _docker_containers(self) -> list[Container]:
        if all(holding.name.startswith("podman:") for holding in self._declarations):
            return []
        try:
            return self._docker.select(lambda name, labels: self._is_declared("docker", name, labels))
        except EngineDownError:
            self._docker_error = "docker daemon is not running"
            return [
                container
                for container in _orphaned_containers()
                if self._is_declared("docker", container.name, container.labels)
            ]

    def _podman_containers(self) -> Iterator[Container]:
        names = []
        for holding in self._declarations:
            if _may_be_podmans(holding):
                names.append(holding.name.removeprefix("podman:"))
        # shutil.which would load three compression libraries into the guardian's locked memory.
        if not names or not any(os.access(f"{folder}/podman", os.X_OK) for folder in os.get_exec_path()):
            return
        for container in filter(None, map(self._podman.container, names)):
            # Podman has no daemon, and keeps reporting a killed container as "running".
            died_unnoticed = container.is_alive and not processes_of({container.id})
            yield replace(container, state="dead") if died_unnoticed else container

    def query(self, since: float = 0.0) -> ManagerReply:
        """Report up if a container runs and none has failed since a wall time; some may have finished."""
        self._docker_error = ""
        self.awaits_restart = False
        self.can_resume = False
        self.stopped_by_hand = {}
        try:
            existing = self.existing()
        except ActionError as error:
            return ManagerReply(ReportedState.UNKNOWN, str(error))
        if self.is_stopping and not self._docker_error and any(container.is_alive for container in existing):
            return ManagerReply(ReportedState.UP)
        containers = list(filter(self._affects_state, existing))
        ended = [container for container in containers if not container.is_alive]
        self.was_stopped = all(container.may_have_been_stopped for container in ended)
        is_running = any(container.is_alive for container in containers)
        # Without its daemon, only the running containers are known.
        missing = self._missing_among(containers) if is_running and not self._docker_error else []
        stopped = self.stopped_by_hand = self._find_stopped_by_hand(containers, missing)
        down = [each for each in containers if each.finished_at >= since and self._is_down(each)]
        self.failed = [each for each in down if each.name not in stopped]
        self.missing = [service for service in missing if service not in stopped.values()]
        self.has_failed = bool(self.failed or self.missing)
        self.awaits_restart = self.has_failed and all(map(self._policies.would_restart, self.failed))
        self.can_resume = self.awaits_restart and is_running
        paused = [each.name for each in containers if each.state == "paused" and self.run_ends is not None]
        problems = [f"{name} was stopped" for name in stopped]
        problems += [f"{name} is paused" for name in paused]
        problems += [f"{each.name} is {each.state} ({each.exit_code})" for each in self.failed]
        problems += [f"a container of {service} has been removed" for service in self.missing]
        reason = ", ".join(problems)
        if self._docker_error:
            state = ReportedState.UNKNOWN if is_running else ReportedState.DOWN
            is_by_hand = bool(stopped) or (self.run_ends is not None and was_docker_stopped(self._run))
            return ManagerReply(state, (is_running and reason) or self._docker_error, is_by_hand=is_by_hand)
        state = ReportedState.UP if is_running and not (self.has_failed or stopped) else ReportedState.DOWN
        return ManagerReply(
            state, reason if is_running or stopped else "", is_by_hand=bool(stopped or paused)
        )

    def processes(self) -> tuple[Process, ...]:
        return processes_of({container.id for container in self._find(is_for_stop=True)})

    def clear_restart_policies(self) -> list[Container]:
        """Remove the policies, and return the containers. The engine would start them on any node."""
        containers = self.existing()
        for container in containers:
            if container.restart_policy != "no":
                self._policies.record(container, container.restart_policy)
            if container.engine == "docker":
                with contextlib.suppress(EngineDownError):  # the next start or stop will remove the container
                    self._docker.clear_restart_policy(container)
            elif container.restart_policy != "no":  # podman before 5.1 rejects this, so the alarm stays
                self._podman.clear_restart_policy(container.id)
        return containers

    def restart_failed(self, limit_s: float, log: LogLine) -> None:
        """Restart the failed containers of the last query. A clean exit needs no watch: it may be a job."""
        if any(container.has_failed for container in self.failed):
            self.restart_until_stable(0.0, limit_s, log)
            return
        for container in self.failed:
            self._restart(container, log)

    def restart_until_stable(
        self, since: float, limit_s: float, log: LogLine, was_restarted: bool = False, is_patient: bool = True
    ) -> None:
        """Restart the containers that exit, as their removed policies would, until all stay up.

        An application may exit until its database answers. Exits before the wall time `since` do not count.
        Raises ActionError if a container still fails after `limit_s`; unless `is_patient`, already when no
        other container is starting.
        """
        began_at = boottime()
        restarted_ids: set[str] = set()
        stable_at = boottime() + (STABLE_S if was_restarted else FIRST_WATCH_S)
        restart_pause_s = _WATCH_PAUSE_S
        while True:
            watched = self._with_restart_policy()
            exited = [container for container in watched if self._needs_restart(container, since)]
            waited_s = boottime() - began_at
            is_late = waited_s >= limit_s
            if is_late:  # a container that always exits with 0 is a job, and has done its work
                exited = [container for container in exited if container.has_failed]
            if not watched or (not exited and boottime() >= stable_at):
                return
            for container in exited:
                may_give_up = not is_patient and waited_s >= ALONE_LIMIT_S and container.id in restarted_ids
                if is_late or (may_give_up and self._fails_alone(container, restarted_ids, limit_s)):
                    problem = f"{container.name} has exited with {container.exit_code}"
                    remedy = f"see {container.engine} logs {container.name}, or raise ready_timeout"
                    raise ActionError(
                        f"{problem}, after restarts for {min(waited_s, limit_s):.0f} s: {remedy}"
                    )
                restarted_ids.add(container.id)
                self._restart(container, log)
            if exited:
                stable_at = boottime() + STABLE_S
                restart_pause_s = min(2 * restart_pause_s, _RESTART_PAUSE_MAX_S)
                time.sleep(restart_pause_s)
            else:
                time.sleep(_WATCH_PAUSE_S)

    def _fails_alone(self, container: Container, restarted_ids: Collection[str], limit_s: float) -> bool:
        """Tell whether a container has failed, and none in its project or networks may be starting."""
        if not container.has_failed:
            return False
        networks = {attachment.network for attachment in container.attachments}
        for other in self._docker.select(lambda _name, _labels: True):
            is_own = self._is_declared("docker", other.name, other.labels)
            is_neighbour = is_own or any(attachment.network in networks for attachment in other.attachments)
            is_young = other.is_alive and running_for_s(other) < limit_s
            if is_neighbour and is_young and other.health != "healthy" and other.id not in restarted_ids:
                return False
        return True

    def _restart(self, container: Container, log: LogLine) -> None:
        ending = f"{container.name} has exited with {container.exit_code}"
        log(f"{ending}: started again, as its restart policy asks")
        self._policies.note_restart(container)
        self._start(container)

    def _with_restart_policy(self) -> list[Container]:
        containers = filter(self._affects_state, self.existing())
        return [container for container in containers if self._policies.of(container) != "no"]

    def _needs_restart(self, container: Container, since: float) -> bool:
        is_wanted = container.finished_at >= since and container.name not in self.stopped_by_hand
        return is_wanted and self._policies.would_restart(container)

    def _start(self, container: Container) -> None:
        if container.engine == "docker":
            self._docker.start(container.id, ACT_LIMIT_S)
            for guest in self._docker.in_network_of(container):  # it is still in the former namespace
                self._docker.restart(guest.id, max(guest.stop_grace_s or 0, DEFAULT_GRACE_S))
            return
        result = PodmanClient(self._run, ACT_LIMIT_S).start(container.id)
        if result.status != 0:
            raise ActionError(f"podman start {container.name}: {result.error_text}")

    def begin_stop(self, deadline: float) -> None:
        self._halfway_at = (boottime() + deadline) / 2
        self._signalled: set[tuple[str, float]] = set()  # id and start time of each container with a signal
        self._grace_ends: dict[str, float] = {}  # when the grace period of each container, by id, ends

    def order_stop(self) -> None:
        """Send each container its stop signal once, in compose's order; a second signal may abort a save.

        A container waits for those that need it, at most for their grace period and half of the stop's time.
        """
        live_containers = [container for container in self.existing() if container.is_alive]
        now = boottime()
        in_grace = []
        for container in live_containers:
            grace_ends_at = min(self._grace_ends.get(container.id, math.inf), self._halfway_at)
            if now < grace_ends_at:
                in_grace.append(container)
        for container in live_containers:
            has_dependents = any(_depends_on(dependent, container) for dependent in in_grace)
            if has_dependents or (container.id, container.started_at) in self._signalled:
                continue
            self._grace_ends.setdefault(container.id, now + _grace_s(container))
            if self._is_engine_resting or not self._signal_by_engine(container):
                signal_first_process(container)
            self._signalled.add((container.id, container.started_at))

    def _signal_by_engine(self, container: Container) -> bool:
        """Tell whether the container has its signal now. `docker stop` would also kill it after 10 s."""
        try:
            if container.engine == "podman":
                return self._podman.send_signal(container.id, container.stop_signal).status == 0
            if not self._has_had_signal(container):
                self._docker.send_stop_signal(container)
        except ActionError:
            return False
        return True

    def _has_had_signal(self, container: Container) -> bool:
        """The application's own stop, or an earlier stop of ours, may have sent the signal."""
        with contextlib.suppress(ActionError):  # without the events, a second signal is better than none
            return container.state != "paused" and self._docker.has_sent_stop_signal(container)
        return False


def _orphaned_containers() -> Iterator[Container]:
    """Yield the containers that have outlived the system's docker daemon; raises ActionError if unknown."""
    for container_id in names_in(_RUNC_STATE):
        if not processes_of({container_id}):
            continue
        with parsing_docker_reply():
            data_root = json.loads(bytes_of(_DAEMON_JSON) or "{}").get("data-root", "/var/lib/docker")
            config_path = f"{data_root}/containers/{container_id}/config.v2.json"
            config: Mapping[str, Any] = json.loads(bytes_of(config_path))
            yield parse_entry({**config, "Id": container_id, "State": {"Status": "running"}})
