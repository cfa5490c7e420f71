"""Starts and stops a docker container. `docker` adds the keywords, the status and the findings.

An existing container `SVC.container.N` is started as it is. A missing one is created from `run_image` by the
docker client, which knows all options of `docker run`. If the daemon fails during a stop, signals end the
container.
"""

import contextlib
import math
import time
from collections.abc import Sequence
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Resource,
    ResourceContext,
    container_notes,
)
from opensvc_hb.linux.clock import boottime, wait_until
from opensvc_hb.linux.containers.declared import SYSTEM_SOCKET, known_without_engine, processes_of
from opensvc_hb.linux.containers.direct_stop import GRACE_S, end_containers
from opensvc_hb.linux.containers.docker_api import EngineDownError, EngineRefusedError, EngineTimeout
from opensvc_hb.linux.containers.docker_engine import QUERY_S, Container, Engine, Snapshot
from opensvc_hb.linux.containers.guests import has_replaced_host
from opensvc_hb.linux.process.read_ahead import read_ahead
from opensvc_hb.linux.process.secret_words import without_quotations
from opensvc_hb.linux.tracking.still_held import describe

from .._commands import run_ok
from ._container_spec import ContainerSpec
from ._daemon import PrivateDaemon, container_name, container_names, program_path
from ._daemon_paths import CONTAINERD, forget_container, private_daemon_paths, recorded_containers
from ._processes import EngineProcesses, kill_all
from ._settings import SYSTEM_DAEMON_JSON, stop_grace_s

KILL_WAIT_S = 10.0
STATE_POLL_S = 0.2


class DockerActions(Resource):
    """The actions of a container in the system's docker daemon, or in the service's own."""

    system_socket: ClassVar[str] = SYSTEM_SOCKET
    node_file: ClassVar[str] = SYSTEM_DAEMON_JSON
    query_limit_s: ClassVar[float] = QUERY_S
    down_limit_s: ClassVar[float] = 60.0  # the wait after `docker stop`, before the kill
    # how long a stop retries a daemon that does not answer, before it kills the daemon
    silent_limit_s: ClassVar[float] = 30.0
    # how long a start retries a query; docker answers slowly while it creates or starts other containers
    busy_wait_s: ClassVar[float] = 120.0
    settle_s: ClassVar[float] = 1.0  # a container that exits within this time has failed to start

    _snapshot: Snapshot | None = None

    # -- names ------------------------------------------------------------------------------------

    @property
    def label(self) -> str:
        """`ID@IMAGE`, or only the image if no container is known; the image is shown by its tag."""
        image = self._run_image
        if self._snapshot is not None and ":" not in image:
            known_image = self._snapshot.find_image(image)
            image = known_image.tags[0] if known_image is not None and known_image.tags else image
        container = self._snapshot.find_container(self.container_name) if self._snapshot is not None else None
        return f"{container.short_id}@{image}" if container is not None else image

    @property
    def container_name(self) -> str:
        return container_name(self)

    @property
    def daemon(self) -> PrivateDaemon | None:
        """The service's own docker daemon, None if the system's is used."""
        context = self.context
        data_root = context.default("docker_data_dir")
        if not data_root or not context.default("docker_daemon_private"):
            return None
        paths = private_daemon_paths(context, str(data_root))
        program = str(context.default("dockerd_exe"))
        arguments = tuple(context.default("docker_daemon_args"))
        engine = Engine(paths.socket, self.query_limit_s)
        return PrivateDaemon(context, paths, program, arguments, engine, self.node_file)

    @property
    def engine(self) -> Engine:
        daemon = self.daemon
        return Engine(self.system_socket, self.query_limit_s) if daemon is None else daemon.engine

    @property
    def _processes(self) -> EngineProcesses:
        """The processes of the service's containers, and of the daemon if it is private."""
        daemon = self.daemon
        if daemon is not None:
            return daemon.processes
        return EngineProcesses("", "", recorded_containers(self._records_dir))

    @property
    def _records_dir(self) -> Path:
        return container_notes(self.context.runtime, self.context.svcname)

    @property
    def _run_image(self) -> str:
        return str(self.options["run_image"])

    # -- start ------------------------------------------------------------------------------------

    def ask_ahead(self) -> None:
        if self.daemon is not None:
            read_ahead((CONTAINERD, self.daemon.program, "runc", "containerd-shim-runc-v2", "docker"))

    def may_start(self) -> str | None:
        daemon = self.daemon
        obstacle = daemon.start_obstacle() if daemon is not None else None
        return None if obstacle is None else obstacle.text

    def start(self) -> None:
        """Start the private daemon, if any, then the container; create it if it is missing."""
        self.activated = False
        daemon = self.daemon
        try:
            with daemon.in_use() if daemon is not None else contextlib.nullcontext():
                if daemon is not None:
                    daemon.ensure_running()
                self._start_container()
        except ActionError:
            if daemon is not None:
                self._stop_idle_daemon(daemon)
            raise

    def _start_container(self) -> None:
        engine_state = self._query_with_retries(self.busy_wait_s)
        container = engine_state.find_container(self.container_name)
        if container is not None:
            self.engine.clear_restart_policy(container)
        if container is not None and container.state == "running":
            self._record_container(container.id)
            self.context.info(f"container {self.label} already started on {self.context.node}")
            return
        old = container if container is not None and self._needs_recreating(engine_state, container) else None
        if container is None or old is not None:
            self._create_container(engine_state, old)
            container = self._query_with_retries(self.busy_wait_s).find_container(self.container_name)
            if container is None:
                raise ActionError(f"container {self.container_name} was made and is not there")
        self._record_container(container.id)
        self.activated = True
        if container.state == "paused":
            self._log_command("unpause", container)
            self.engine.resume(container)
        else:
            self._log_command("start", container)
            try:
                self.engine.start(container.id, self.context.limit_s("start"))
            except ActionError as error:
                raise ActionError(self._definition.explain(str(error))) from error
        self.context.info(f"output:\n{container.short_id}\n")
        self.context.info("wait for container up status")
        wait_until_up(self.engine, container, self.context)
        self.context.info("wait for container operational")
        self.engine.keeps_running(container.id, self.settle_s)
        wait_until_up(self.engine, container, self.context)

    @property
    def _definition(self) -> ContainerSpec:
        command = str(self.options["run_command"])
        is_conf = self.context.is_conf or bool(self.options.get("container_name"))
        return ContainerSpec(self.container_name, self._run_image, self.options["run_args"], command, is_conf)

    def _needs_recreating(self, engine_state: Snapshot, container: Container) -> bool:
        """Tell whether a container that does not run is to be replaced, and log why."""
        changes = self._definition.changes(engine_state, container)
        if not changes and has_replaced_host(container, self.engine.inspect):
            changes = "the container whose namespace it shares is new"
        if not changes or container.is_alive or not self.options["recreate"]:
            return False
        if engine_state.find_image(self._run_image) is None:
            self.context.warning(f"{changes}. Started as it was: image {self._run_image} is not on this node")
            return False
        self.context.info(f"{changes}: replaced, the one before is kept as {self._definition.backup_name}")
        return True

    def _create_container(self, engine_state: Snapshot, old_container: Container | None) -> None:
        """Create the container; the old one, `old_container`, is renamed, and restored on failure."""
        spec = self._definition
        policy = spec.options.restart_policy
        if policy:
            self.context.warning(f"--restart {policy} of run_args is left out: the cluster restarts it")
        argv = self.client_command(spec.create_args(engine_state, old_container))
        if old_container is not None:
            backup_container = engine_state.find_container(spec.backup_name)
            if backup_container is not None:
                self.engine.remove(backup_container.id)
            self.engine.rename(old_container.id, spec.backup_name)
        try:
            run_ok(
                self.context,
                argv,
                self.context.limit_s("start"),
                environment=spec.variables,
                masked=without_quotations,
            )
        except ActionError:
            if old_container is not None:
                self.engine.rename(old_container.id, self.container_name)
            raise

    def _stop_idle_daemon(self, daemon: PrivateDaemon) -> None:
        """After a failed start, end the daemon if it is idle: the rollback unmounts its data."""
        try:
            daemon.stop_if_idle(lambda: self._query_with_retries(self.silent_limit_s, with_others=True))
        except ActionError as error:
            self.context.error(str(error))

    # -- stop -------------------------------------------------------------------------------------

    def stop(self) -> None:
        """Stop the container; after the last one, end the private daemon and clean up after it."""
        daemon = self.daemon
        try:
            self._stop_container()
            if daemon is not None:
                daemon.stop_if_idle(lambda: self._query_with_retries(self._patience_s, with_others=True))
        except EngineDownError:
            if not self._kill_orphans():
                self.context.info(f"container {self.label} already stopped")
        except (EngineTimeout, EngineRefusedError) as error:
            if daemon is None:
                self._stop_without_system_daemon(error)
            else:
                self._stop_without_private_daemon(daemon, error)

    @property
    def _patience_s(self) -> float:
        """How long a stop retries a daemon that does not answer; a recovery has no time for that."""
        is_planned = self.stop_by is not None and self.kill_at is None
        return self.silent_limit_s if is_planned or self.stays_here else 0.0

    def _end_by_signals(self, containers: Sequence[Container]) -> bool:
        deadline = min(self.stop_by or 0.0, self.kill_at or math.inf)
        return end_containers(containers, max(deadline, boottime() + GRACE_S))

    def _stop_without_system_daemon(self, error: ActionError) -> None:
        containers = known_without_engine(self.holds()[0])
        if containers is None:
            raise error
        self.context.warning(f"{error}: {self.container_name} is ended by signals")
        if not self._end_by_signals(containers):
            raise ActionError(f"container {self.container_name} survives its kill")

    def _stop_without_private_daemon(self, daemon: PrivateDaemon, error: ActionError) -> None:
        """A daemon whose disk has failed may still list its containers; then each is ended in its turn."""
        try:
            listed = self.engine.query(names=container_names(self.context))
        except ActionError:
            listed = Snapshot()
        own = listed.find_container(self.container_name)
        if own is not None and own.restart_policy == "no":
            self.context.warning(f"{error}: {self.container_name} is ended by signals")
            has_ended = self._end_by_signals([own])
            if has_ended and processes_of({container.id for container in listed.containers}):
                return
        unlisted = [Container(each, "", "", "running") for each in recorded_containers(self._records_dir)]
        self._end_by_signals(listed.containers or unlisted)
        daemon.kill(str(error))

    def _kill_orphans(self) -> bool:
        """End what remains of a dead daemon's containers; tell whether there was anything."""
        daemon = self.daemon
        if daemon is not None:
            return daemon.clean_up_leftovers()
        processes = self._processes.find()
        if processes:
            self.context.warning(
                f"the docker daemon is not running, what it ran is killed: {describe(processes)}"
            )
            survivors = kill_all(self._processes, KILL_WAIT_S)
            if survivors:
                raise ActionError(f"of the containers these survive SIGKILL: {describe(survivors)}")
        return bool(processes)

    def _stop_container(self) -> None:
        container = self._query_with_retries(self._patience_s).find_container(self.container_name)
        if container is not None:  # docker would restart even a stopped container that has a policy
            self.engine.clear_restart_policy(container)
        if container is None or not container.is_alive:
            self.context.info(f"container {self.label} already stopped")
            return
        self._log_command("stop", container)
        config_path = str(self.daemon.paths.settings) if self.daemon is not None else self.node_file
        grace_max_s = None if self.kill_at is None else max(0, round(self.kill_at - boottime()))
        self.engine.stop(container, stop_grace_s(config_path), grace_max_s)
        self.context.info(f"output:\n{container.short_id}\n")
        self.context.info("wait for container down status")
        if not is_down_within(self.engine, container, self.down_limit_s):
            self._log_command("kill", container)
            with contextlib.suppress(EngineRefusedError):  # container just exited; the check below decides
                self.engine.kill(container.id)
            if not is_down_within(self.engine, container, KILL_WAIT_S):
                raise ActionError(f"container {container.short_id} survives its kill")
        forget_container(self._records_dir, container.id)

    def _query_with_retries(self, limit_s: float, with_others: bool = False) -> Snapshot:
        """Query the daemon for this container, and retry for `limit_s` while it is too busy to answer."""
        names = None if with_others else [self.container_name, self._definition.backup_name]
        deadline = boottime() + limit_s
        self._snapshot = None
        while True:
            try:
                self._snapshot = self.engine.query(self._run_image, names=names)
                return self._snapshot
            except EngineTimeout:
                if boottime() >= deadline:
                    raise

    # -- the docker client --------------------------------------------------------------------------

    def client_command(self, arguments: tuple[str, ...]) -> tuple[str, ...]:
        return (self._client_program, "-H", self.engine.url, *arguments)

    def prepare_client(self) -> None:
        """Start the private daemon, if any, for a client command; log only problems."""
        daemon = self.daemon
        if daemon is not None:
            daemon.ensure_running(is_quiet=True)

    @property
    def _client_program(self) -> str:
        docker_exe = str(self.context.default("docker_exe") or "")
        return docker_exe or ("docker.io" if program_path("docker.io") else "docker")

    def _log_command(self, verb: str, container: Container) -> None:
        self.context.info(" ".join(self.client_command((verb, container.short_id))))

    def _record_container(self, container_id: str) -> None:
        """Record the container, so that its processes can be found without its daemon."""
        try:
            self._records_dir.mkdir(parents=True, exist_ok=True)
            (self._records_dir / container_id).touch()
        except OSError as error:
            raise ActionError(
                f"container {container_id[:12]} is not started, because its ID cannot be recorded; the "
                f"record is needed if docker dies: {error.filename}: {error.strerror}"
            ) from error


def wait_until_up(engine: Engine, container: Container, context: ResourceContext) -> None:
    """Wait until the container runs; raises ActionError if it has ended or the time is over."""
    deadline = boottime() + context.limit_s("start")
    while True:
        try:
            inspected = engine.inspect(container.id)
        except EngineTimeout:
            if boottime() >= deadline:
                raise
            continue
        if inspected is None:
            raise ActionError(f"container {container.short_id} has vanished after its start")
        if inspected.state == "running":
            return
        if inspected.state in ("exited", "dead"):
            raise ActionError(
                f"container {container.short_id} has ended at once with exit code {inspected.exit_code}: "
                f"see svcmgr -s {context.svcname} docker logs {container.name}"
            )
        if boottime() >= deadline:
            raise ActionError(f"container {container.short_id} is {inspected.state} after start_timeout")
        time.sleep(STATE_POLL_S)


def is_down_within(engine: Engine, container: Container, limit_s: float) -> bool:
    def is_down() -> bool:
        inspected = engine.inspect(container.id)
        return inspected is None or not inspected.is_alive

    return wait_until(is_down, limit_s, STATE_POLL_S)
