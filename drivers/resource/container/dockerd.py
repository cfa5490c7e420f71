"""The node's own docker with all its containers: `[container#N] type = dockerd`.

Its directories are on the service's disk, so images, containers, volumes and networks move together. The
socket and the restart policies stay docker's. The status is the engine's alone: a container that fails is an
alarm, and moves nothing. Its units start only where the service runs (`linux/managers/unit_drop_ins`).
"""

import contextlib
import functools
import os
from collections.abc import Iterator, Sequence
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Fact,
    Finding,
    Holding,
    HoldingKind,
    Occasion,
    PersonNeededError,
    Severity,
    Status,
    boottime,
    scoped,
)
from opensvc_hb.linux.containers.declared import SYSTEM_SOCKET
from opensvc_hb.linux.containers.docker_engine import QUERY_S
from opensvc_hb.linux.containers.docker_networks import Networks
from opensvc_hb.linux.containers.node_engine import DAEMON_JSON, DOCKER_UNIT, ENGINE, UNITS
from opensvc_hb.linux.containers.stored_containers import stored_containers
from opensvc_hb.linux.managers import systemd_unit, unit_groups
from opensvc_hb.linux.managers.external_manager import ManagerError, ReportedState
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.managers.unit_causes import failure_restarts
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.managers.unit_ties import stopped_with
from opensvc_hb.linux.process.read_ahead import read_ahead
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.node.state_file import StateFile

from .._external_manager import ExternallyManagedResource
from .._findings import findings_of
from .._keywords import CHECK, TIMEOUT_KEYWORD
from .._path_mounts import locate
from .._unit_stops import status_after_end
from ._daemon import NODE_PID_FILE, program_path
from ._lan_addresses import announce_containers
from ._needs import compose_facts, hardware_facts, path_facts
from ._node_engine import NodeEngine
from ._troubles import container_troubles, lasting_troubles

ALARMS_MAX = 8
_SHARED_MACHINE = "docker belongs to the whole machine, so it needs a node without OSVC_ROOT"


class DockerHost(ExternallyManagedResource):
    """The node's own docker with all its containers: up while dockerd and containerd run and answer.

    Docker's data directory and containerd's must be on file systems of the service. The other nodes run no
    docker.
    """

    group = "container"
    type_name = "container.dockerd"
    hosts_programs = True
    types = ("dockerd",)
    sections = ("container",)
    keeps_process = False
    query_limit_s = systemd_unit.QUERIES_S + QUERY_S
    keywords = (
        scoped("type", "The kind of container.", required=True, candidates=("dockerd",)),
        CHECK,
        TIMEOUT_KEYWORD,
    )

    socket: ClassVar[str] = SYSTEM_SOCKET
    system_runtime: ClassVar[str] = "/run/opensvc"  # any other node shares its machine, and so its docker
    _is_silent = False  # True if dockerd has not answered the last status

    @functools.cached_property
    def managed(self) -> NodeEngine:
        return NodeEngine(self.context, self.socket)

    @property
    def label(self) -> str:
        return NodeEngine.name

    @property
    def _owns_machine(self) -> bool:
        return self.context.runtime == self.system_runtime

    @property
    def _is_permitted(self) -> bool:
        return unit_groups.is_permitted(self.context.runtime, DOCKER_UNIT)

    @property
    def _runs_here(self) -> bool:
        return self._is_permitted and self.managed.has_daemon

    def holds(self) -> tuple[Holding, ...]:
        return (ENGINE, *(Holding(HoldingKind.UNIT, unit) for unit in UNITS)) if self._owns_machine else ()

    def held(self) -> tuple[str, ...]:
        return super().held() if self._owns_machine else ()

    # -- status ----------------------------------------------------------------------------------

    def status(self) -> Status:
        if not self._owns_machine:
            return self.report(Status.DOWN, _SHARED_MACHINE)
        engine = self.managed
        self._is_silent = False
        status = super().status()
        self.manager_restarts = failure_restarts(engine.docker, self.context.runtime)
        if status is Status.DOWN and self._is_permitted:
            return status_after_end(self, engine.deciding_unit)
        if status is Status.UP and not self.messages:
            try:
                engine.api.ping()
            except ActionError as error:
                self._is_silent = True
                return self.report(Status.WARN, f"{error}; if that lasts: systemctl restart docker")
        return status

    def can_resume(self) -> bool:
        """A dead engine is only started again. With `live-restore`, its containers then go on."""
        return self._is_permitted and self.managed.query().state is not ReportedState.UP

    def protect(self) -> None:
        if self._owns_machine and self._runs_here:
            self._request_round()

    def maintain(self) -> None:
        """Do what no status may do: start containers, and sync. Each round of the node calls this."""
        if self._owns_machine and self._runs_here:
            self.managed.follow_restart()
            self.managed.sync_layers()

    def _request_round(self) -> None:
        """After a deployment, a pull, new settings or a new dockerd, have the node's next round begin now."""
        engine = self.managed
        times = []
        for changed in (
            f"{engine.folders.data}/containers",
            *engine.layers.stores,
            DAEMON_JSON,
            NODE_PID_FILE,
        ):
            with contextlib.suppress(OSError):
                times.append(os.stat(changed).st_mtime_ns)  # noqa: PTH116 - some are text
        known = StateFile(f"{self.context.runtime}/{self.context.svcname}.deployed", list[int])
        is_due = not engine.confirm_daemon() or known.read(None) != times
        if is_due and self.context.ask_daemon({"request": "compare", "wait": False})["ok"]:
            known.write(times)

    # -- findings --------------------------------------------------------------------------------

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        obstacle = self._obstacle()
        if obstacle is not None:
            yield obstacle._replace(severity=Severity.DANGER) if occasion is Occasion.STATUS else obstacle
            return
        if not self._runs_here:
            return
        if occasion.is_thorough:
            yield from self._tied_units()
        if occasion.wants_dangers:
            yield from findings_of(
                Severity.DANGER, [*self.managed.layers.problems(), *self._troubles(occasion)]
            )

    def _obstacle(self) -> Finding | None:
        """Return why docker cannot start here, or would start without the service's containers."""
        if not self._owns_machine:
            return Finding(_SHARED_MACHINE)
        state = systemd_unit.file_state(DOCKER_UNIT)
        if state == "masked":
            return Finding(f"{DOCKER_UNIT} is masked on this node", f"systemctl unmask {DOCKER_UNIT}")
        if state != "loaded":
            return Finding(f"this node has no {DOCKER_UNIT}", install_command("docker.io"))
        folders = self.managed.folders
        settings = (DAEMON_JSON, "/etc/containerd/config.toml")
        for folder, settings_file in zip(folders.all, settings):
            if not locate(self.context, folder).mount_points:
                problem = f"docker would keep its data in {folder}, which is on no file system of the service"
                return Finding(f"{problem}: give all nodes the same {settings_file}", is_sendable=True)
        return None

    def _tied_units(self) -> Iterator[Finding]:
        """Yield each unit whose work ends with docker's stop, and that nothing starts after a move."""
        graph = UnitGraph(self.context.run)
        with contextlib.suppress(ActionError):  # the status reports that systemd does not answer
            for unit in stopped_with(graph, [DOCKER_UNIT]):
                has_work = unit_groups.processes_of(unit) or "\nExecStop=" in systemd_unit.unit_text(unit)
                if has_work and unit not in graph.values_of(DOCKER_UNIT, "Wants"):
                    problem = f"{unit} stops with docker, and stays down after a move"
                    lines = f"unit = {unit}  and  optional = true  and  restart = 2"
                    cause = f"{problem}: add a section [app#N] with  {lines}"
                    yield Finding(cause, "", Severity.WARNING, unit, is_advisory=True)

    def _troubles(self, occasion: Occasion) -> list[str]:
        if self._is_silent:  # a second wait would delay the recovery
            return ["its containers were not checked, because docker does not answer"]
        engine = self.managed
        try:
            troubles = container_troubles(engine.api, engine.folders.data)
            if troubles:
                reply = engine.query()
                if reply.state is not ReportedState.UP or reply.is_stopping:  # the status reports that
                    troubles = {}
        except ActionError as error:
            return [f"its containers were not checked: {error}"] if engine.has_daemon else []
        lasting = lasting_troubles(
            troubles, f"{self.context.runtime}/{self.context.svcname}.troubles", boottime()
        )
        lines = list(troubles.values()) if occasion is Occasion.CHECK else lasting
        if len(lines) > ALARMS_MAX:
            lines[ALARMS_MAX:] = [f"{len(lines) - ALARMS_MAX} more containers have a fault: docker ps --all"]
        return lines

    def facts(self) -> Sequence[Fact]:
        """The comparison itself adds the units, their packages and settings, and the published ports."""
        if not self._owns_machine:
            return ()
        facts = [*self._version_facts()]
        if not is_below(DAEMON_JSON, self.context.default("config_paths") or ()):
            facts.append(Fact("file", DAEMON_JSON))
        if self._runs_here:
            containers = stored_containers(self.managed.folders.data)
            facts += path_facts(self.context, containers)
            facts += hardware_facts(self.context, containers)
            facts += compose_facts(self.context, containers)
            for network, parent in self._lan_parents().items():
                advice = f"the network {network} needs it: give the interface this name"
                facts.append(Fact("interface", parent.partition(".")[0], fix=advice))
        return facts

    def _version_facts(self) -> Iterator[Fact]:
        program = program_path("dockerd")
        if program and not is_below(os.path.realpath(program), ("/usr/bin", "/usr/sbin")):
            version = self.context.run([program, "--version"], QUERY_S).stdout.strip()
            yield Fact("version of", "dockerd", version, "install the same version on each node")

    # -- addresses on the LAN --------------------------------------------------------------------

    def _lan_parents(self) -> dict[str, str]:
        networks = Networks(self.socket).by_name().values()
        return {network.name: network.parent for network in networks if network.parent}

    def announce(self) -> None:
        self._announce(is_reminder=False)

    def remind(self) -> None:
        self._announce(is_reminder=True)

    def _announce(self, is_reminder: bool) -> None:
        try:
            parents = self._lan_parents() if self._runs_here else {}
            if parents:
                announce_containers(self.managed.api.query().containers, parents, is_reminder)
        except (ActionError, OSError) as error:
            if not is_reminder:
                self.context.warning(f"the addresses of the containers were not announced: {error}")

    # -- start and stop --------------------------------------------------------------------------

    def ask_ahead(self) -> None:
        read_ahead(("containerd", "dockerd", "runc", "containerd-shim-runc-v2"))

    def ask_before_start(self) -> Status | None:
        return super().ask_before_start() if self._owns_machine else Status.DOWN

    def start(self) -> None:
        self.activated = False
        self._require_data()
        was_permitted = self._is_permitted
        try:
            super().start()
        except ActionError:
            if not was_permitted:  # no request on the socket may start docker without the service
                with contextlib.suppress(ActionError):
                    self.stop()
            raise
        self.announce()

    def _require_data(self) -> None:
        obstacle = self._obstacle()
        if obstacle is not None:
            raise PersonNeededError(obstacle.text)
        for folder in self.managed.folders.all:
            for mount_point in locate(self.context, folder).unmounted:
                raise ActionError(f"docker is not started, because {mount_point} is not mounted")

    def prepare(self) -> None:
        """Install the drop-ins that block other starts, and permit this one."""
        context = self.context
        if any(resource.group == "hb" for resource in context.service_resources()):
            units = [holding for holding in self.holds() if holding.kind is HoldingKind.UNIT]
            properties = self.managed.docker.require_loadable()
            DropIns(context.runtime, context.run).ensure(units, context.svcname, properties)
        for unit in UNITS:
            unit_groups.permit(context.runtime, unit, context.svcname)

    def stop(self) -> None:
        started_at = boottime()
        unit_groups.withdraw(self.context.runtime, UNITS)
        if not self._owns_machine or not (self.managed.processes() or self.managed.active_units()):
            self.context.info("docker is already stopped")
            return
        try:
            if self.stop_by is None:
                self.managed.stop_at_once()
            else:
                self.managed.stop(self._stop_deadline())
        except ManagerError as error:
            raise ActionError(str(error)) from error
        self.context.info(f"docker stopped in {boottime() - started_at:.1f} s")
