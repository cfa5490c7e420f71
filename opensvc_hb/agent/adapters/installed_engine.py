"""A container that an installed agent runs in the service's own engine.

Our driver starts that engine at the agent's socket, with its own bridge and packet filter, so the engines of
several services start at once. Its images need no check, because they move with the service. An engine that
the agent has started by hand is found by its pid file.
"""

import contextlib
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path, PurePath
from typing import Any, NamedTuple

from opensvc_hb.agent.adapters.installed_names import AgentContainer, AgentVolume
from opensvc_hb.agent.adapters.installed_sections import data_dir_of, volume_of
from opensvc_hb.agent.config.keywords import Keyword, Names
from opensvc_hb.agent.config.named import Named
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.values import is_disabled, value_of
from opensvc_hb.agent.resource import ActionError, Occasion, Resource, Severity
from opensvc_hb.agent.service.model import ServiceResource
from opensvc_hb.agent.service.presence import find_program
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.linux.containers.docker_engine import Engine
from opensvc_hb.linux.containers.private_engine import ANSWER_LIMIT_S, PrivateEngine, running_daemons
from opensvc_hb.linux.containers.start_obstacles import argument_error, port_conflicts, published_ports
from opensvc_hb.linux.kernel_files import bytes_of, names_in
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.process.table import list_processes
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.started_flag import is_flagged
from opensvc_hb.node.installed_agent import InstalledAgent
from opensvc_hb.node.ownership import OWN_ENGINE_NOTE, Holding, HoldingKind, container_notes
from opensvc_hb.node.state_file import StateFile
from opensvc_hb.parsing.ini import DEFAULT
from opensvc_hb.parsing.values import Kind

_PUBLISH = re.compile(r"""(?<!\S)(?:-p|--publish)[=\s]*["']?([^\s"']+)""")
_DEFAULT_ADDRESS = re.compile(r"(?<!\S)--ip[=\s]+(\S+)")
_SHARED_BRIDGE = "172.17.0.1/16"  # a file may give all its engines this --bip, and each a --fixed-cidr


class OwnEngine(NamedTuple):
    """The settings of a service's docker engine. The agents try the clients in their order."""

    data_dir: str
    clients: tuple[str, ...]
    daemon: str
    arguments: str
    rids: tuple[str, ...]  # the sections of its containers
    # `locate_engine` sets the fields below
    mount_points: frozenset[str] = frozenset()  # those of the service and its volumes that hold `data_dir`
    pid_file: str = ""


def engine_settings(config: ResolvedConfig) -> OwnEngine:
    return OwnEngine(
        data_dir=data_dir_of(config),
        clients=(value_of(config, DEFAULT, "docker_exe"), "docker.io", "docker"),
        daemon=value_of(config, DEFAULT, "dockerd_exe") or "dockerd",
        arguments=value_of(config, DEFAULT, "docker_daemon_args", Kind.TEXT),
        rids=tuple(section for section in config.file.sections if _is_docker_container(config, section)),
    )


def locate_engine(agent: InstalledAgent, config: ResolvedConfig, members: Sequence[ServiceResource]) -> None:
    """Tell a service's containers where their engine has its files; `members` include the volumes' parts."""
    containers = [member.resource for member in members if isinstance(member.resource, OwnEngineContainer)]
    if not containers:
        return
    engine = engine_settings(config)
    data_dir = PurePath(_without_volume(config, members, engine.data_dir))
    engine = engine._replace(
        data_dir=str(data_dir),
        mount_points=frozenset(path for path in _mount_points(members) if data_dir.is_relative_to(path)),
        pid_file=str(agent.status_file(config.svcname).with_name("docker.pid")),
    )
    for container in containers:
        if container.rid in config.file.sections:  # a volume's container is not in this engine
            container.engine = engine


def _mount_points(members: Sequence[ServiceResource]) -> list[str]:
    paths = (member.resource.options.get("mnt") for member in members)
    return [str(PurePath(path)) for path in paths if path]


def _without_volume(config: ResolvedConfig, members: Sequence[ServiceResource], path: str) -> str:
    """Replace a volume's name or `{volume#N.mnt}` at the start of a path by its first mount point."""
    first_name, slash, rest = path.partition("/")
    for member in members:
        if not isinstance(member.resource, AgentVolume):
            continue
        name = volume_of(config, member.rid, member.resource.options["name"] or "").name
        mount_points = _mount_points([part for part in members if part.rid.startswith(f"{member.rid}/")])
        if mount_points and first_name in (name, f"{{{member.rid}.mnt}}"):
            return min(mount_points) + slash + rest
    return path


def _daemon_arguments(text: str) -> list[str]:
    """Return the file's options without those that keep engines apart on one bridge and one disk."""
    options = re.sub(r"--exec-root[=\s]+\S+", "", text)
    if "--fixed-cidr" in options:
        options = re.sub(rf"--bip[=\s]+{_SHARED_BRIDGE}", "", options)
    # The agents name parent groups that the cgroup driver systemd refuses.
    cgroup_driver = [] if "--exec-opt" in options else ["--exec-opt", "native.cgroupdriver=cgroupfs"]
    with contextlib.suppress(ValueError):  # dockerd reports an open quote
        return [*shlex.split(options), *cgroup_driver]
    return options.split()


def _is_docker_container(config: ResolvedConfig, section: str) -> bool:
    is_docker = section.startswith("container#") and value_of(config, section, "type").lower() == "docker"
    return is_docker and not is_disabled(config, section)


def _bridge_addresses(api: Engine) -> dict[str, str]:
    with contextlib.suppress(ActionError):  # the status reports an engine that does not answer
        return api.bridge_addresses()
    return {}


class OwnEngineContainer(AgentContainer):
    """A docker container in the service's own engine. The first one reports on that engine."""

    engine: OwnEngine  # the builder sets it, and our driver of containers
    driver_class: type[Resource]

    @property
    def private_engine(self) -> PrivateEngine:
        folder = container_notes(self.context.runtime, self.context.svcname)
        noted_ids = [name for name in names_in(folder) if bytes_of(folder / name) == OWN_ENGINE_NOTE]
        return PrivateEngine(self.engine.data_dir, self.engine.pid_file, noted_ids)

    @property
    def speaks_for_engine(self) -> bool:
        """Whether this is the first container, which is the last one to stop."""
        return self.engine.rids[:1] == (self.rid,)

    @property
    def declared(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.CONTAINER, f"docker:{self.container_name}"),)

    @property
    def socket(self) -> str:
        return str(PurePath(self.engine.pid_file).with_name("docker.sock"))

    @property
    def records_folder(self) -> Path:
        data_dir = Path(self.engine.data_dir)
        return data_dir if data_dir.is_absolute() else super().records_folder

    def holds(self) -> tuple[Holding, ...]:
        return (Holding(HoldingKind.GROUP, "of its docker daemon"),)

    def held(self) -> tuple[str, ...]:
        """Containers may outlive their engine."""
        processes = self.private_engine.container_processes() if self.speaks_for_engine else ()
        return tuple(f"process {process.pid} of a container" for process in processes[:1])

    @property
    def _daemon(self) -> Any:
        """The `PrivateDaemon` of our driver, at the agent's socket."""
        defaults = {
            "docker_data_dir": self.engine.data_dir,
            "docker_daemon_private": True,
            "dockerd_exe": self.engine.daemon,
            "docker_daemon_args": _daemon_arguments(self.engine.arguments),
        }
        context = self.context._replace(default=lambda name: defaults.get(name) or self.context.default(name))
        driver: Any = self.driver_class(self.rid, {}, context)
        paths = replace(driver.daemon.paths, socket=self.socket, pid_file=self.engine.pid_file)
        return replace(driver.daemon, paths=paths, engine=Engine(self.socket))

    def start_engine(self) -> None:
        """Start the engine unless it runs; only the agent may know a folder that is no path."""
        if self.engine.data_dir.startswith("/") and not self.private_engine.daemon_processes():
            self._daemon.ensure_running()

    def clean_up_engine(self) -> None:
        """The agent ends only dockerd. Its containerd would keep the file system busy."""
        daemon = self._daemon
        engine = self.private_engine
        if Path(daemon.paths.exec_root).exists() and not (
            engine.daemon_processes() or engine.container_ids()
        ):
            daemon.clean_up()

    def protect(self) -> None:
        """Note the engine's containers as the service's, for the guardian and for the observation."""
        if not self.speaks_for_engine:
            return
        folder = container_notes(self.context.runtime, self.context.svcname)
        running_ids = self.private_engine.container_ids()
        noted_ids = set(names_in(folder))
        for container_id in running_ids - noted_ids:
            StateFile(folder / container_id, bytes).write(OWN_ENGINE_NOTE)

    def named_by(self, keyword: Keyword) -> Iterator[Named]:
        if keyword.names is not Names.IMAGE:
            yield from super().named_by(keyword)

    def findings(self, occasion: Occasion) -> Iterator[DriverFinding]:
        yield from super().findings(occasion)
        if occasion.wants_dangers and self.speaks_for_engine and self.is_started_here:
            yield from self._address_findings()
        if not occasion.is_thorough:
            return
        resources = self.context.service_resources()
        if next((each for each in resources if isinstance(each, OwnEngineContainer)), self) is self:
            yield from self._program_findings()
            yield from self._storage_findings()
        has_data = not self.engine.mount_points.isdisjoint(mount.mount_point for mount in read_mounts())
        if not self.is_started_here and not has_data:  # otherwise the container itself may have its ports
            yield from self._port_findings()

    def _address_findings(self) -> Iterator[DriverFinding]:
        """The engines that an agent has started share docker0, and each gives out the same addresses."""
        if Path(self._daemon.paths.exec_root).exists():  # our start has given this one a bridge of its own
            return
        own = _bridge_addresses(Engine(self.socket, ANSWER_LIMIT_S))
        svcname = self.context.svcname
        for daemon in running_daemons(list_processes().values()) if own else ():
            rival = PurePath(daemon.pid_file).parent.name
            if daemon.pid_file == self.engine.pid_file or (
                rival < svcname and is_flagged(self.context.runtime, rival)  # that service names the restart
            ):
                continue
            others = _bridge_addresses(daemon.api)
            for address in sorted(own.keys() & others.keys())[:1]:
                cause = f"{others[address]} also has its {address} on docker0"
                yield DriverFinding(cause, f"hbmgr restart {svcname} --all", Severity.DANGER)
                return

    def _program_findings(self) -> Iterator[DriverFinding]:
        if not any(find_program(client) for client in self.engine.clients if client):
            yield DriverFinding("docker's client is not found", install_command("docker-cli"))
        daemon = self._daemon
        obstacle = daemon.start_obstacle()
        if obstacle is not None:
            yield obstacle
            return
        refusal = argument_error(daemon.program, daemon.settings.arguments, self.context.run)
        if refusal:
            yield DriverFinding(refusal)

    def _storage_findings(self) -> Iterator[DriverFinding]:
        if not self.engine.mount_points:
            cause = (
                f"{self.engine.data_dir} is on no [fs#N] of this service, so this node may lack the images"
            )
            yield DriverFinding(cause, severity=Severity.UNKNOWN)

    def _port_findings(self) -> Iterator[DriverFinding]:
        options = [f"--publish={mapping}" for mapping in _PUBLISH.findall(self.options["run_args"] or "")]
        address = _DEFAULT_ADDRESS.search(self.engine.arguments)
        for conflict in port_conflicts(tuple(published_ports(options, address[1] if address else ""))):
            yield DriverFinding(conflict, keyword="run_args")
