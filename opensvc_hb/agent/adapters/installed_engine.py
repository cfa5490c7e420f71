"""A container that an installed agent runs in the service's own engine.

That engine does not run on a spare node. Its images need no check, because they move with the service.
The file may name the engine's folder in ways that only the agent resolves, so a running engine is found by
the pid file that the agent has given it.
"""

from __future__ import annotations

import contextlib
import os
import re
from pathlib import PurePath
from typing import Iterator, NamedTuple, Optional, Sequence

from opensvc_hb.agent.adapters.installed_names import AgentContainer, AgentVolume
from opensvc_hb.agent.adapters.installed_sections import data_dir_of, is_disabled, value_of, volume_of
from opensvc_hb.agent.config.keywords import Keyword, Names
from opensvc_hb.agent.config.named import Named
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.resource import Occasion, Severity
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.service.presence import find_program
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.linux import run_file
from opensvc_hb.linux.containers.private_engine import PrivateEngine, option_value
from opensvc_hb.linux.containers.start_obstacles import argument_error, port_conflicts, published_ports
from opensvc_hb.linux.kernel_files import bytes_of, names_in
from opensvc_hb.linux.locks import lock_within, open_lock
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.node.installed_agent import Family, InstalledAgent
from opensvc_hb.node.ownership import OWN_ENGINE_NOTE, container_notes
from opensvc_hb.parsing.ini import DEFAULT
from opensvc_hb.parsing.values import Kind

TURN_S = 60.0  # the longest wait for other starts; one that hangs must not keep a service down
_TURN_POLL_S = 0.2
_PUBLISH = re.compile(r"""(?<!\S)(?:-p|--publish)[=\s]*["']?([^\s"']+)""")
_DEFAULT_ADDRESS = re.compile(r"(?<!\S)--ip[=\s]+(\S+)")
_WITHOUT_IPTABLES = ("--iptables=false", "--iptables=0")
# What runc and containerd keep of running processes. An exec root that a file names may hold data as well.
_PROCESS_RECORDS = (
    "runtime-runc",
    "containerd/containerd.pid",
    "containerd/daemon/io.containerd.runtime.v2.task",
)


class OwnEngine(NamedTuple):
    """The settings of a service's docker engine. The agents try each list of programs in its order."""

    data_dir: str
    clients: tuple[str, ...]
    daemons: tuple[str, ...]
    arguments: str
    rids: tuple[str, ...]  # the sections of its containers
    # `locate_engine` sets the fields below
    mount_points: frozenset[str] = frozenset()  # those of the service and its volumes that hold `data_dir`
    pid_file: str = ""
    exec_root: str = ""  # "" if it is not known
    is_exec_root_stated: bool = False  # False if the agent has chosen that folder, for this engine alone


def engine_settings(config: ResolvedConfig) -> OwnEngine:
    return OwnEngine(
        data_dir=data_dir_of(config),
        clients=(value_of(config, DEFAULT, "docker_exe"), "docker.io", "docker"),
        daemons=(value_of(config, DEFAULT, "dockerd_exe"), "dockerd"),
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
    stated_root = option_value(engine.arguments.split(), "--exec-root")
    service_id = value_of(config, DEFAULT, "id")
    has_default_root = agent.family is Family.V2 and re.fullmatch(r"[\w-]+", service_id)
    engine = engine._replace(
        data_dir=str(data_dir),
        mount_points=frozenset(path for path in _mount_points(members) if data_dir.is_relative_to(path)),
        pid_file=str(agent.status_file(config.svcname).with_name("docker.pid")),
        exec_root=stated_root or (str(agent.var / "dockerx" / service_id) if has_default_root else ""),
        is_exec_root_stated=bool(stated_root),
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


def forget_dead_engine(service: Optional[Service]) -> None:
    """Before a start, delete what the service's own engine has left of its processes, as after a power cut.

    The agent keeps these records on the node's disk. With them, runc refuses each container once.
    """
    for member in () if service is None else service.members:
        if isinstance(member.resource, OwnEngineContainer) and member.resource.speaks_for_engine:
            member.resource.forget_dead_engine()


@contextlib.contextmanager
def engine_turn(service: Optional[Service], runtime: str) -> Iterator[None]:
    """Let the services that have their own engines start one after the other.

    The agent gives all engines the same bridge and packet filter. Each engine's start sets both up again,
    which fails another engine or its container at that moment.
    """
    members = () if service is None else service.members
    with contextlib.ExitStack() as cleanup:
        if any(isinstance(member.resource, OwnEngineContainer) for member in members):
            with contextlib.suppress(OSError):  # the start usually succeeds without its turn
                lock_fd = open_lock(f"{runtime}/docker-engines.lock")
                cleanup.callback(os.close, lock_fd)
                lock_within(lock_fd, TURN_S, _TURN_POLL_S)
        yield


def _is_docker_container(config: ResolvedConfig, section: str) -> bool:
    is_docker = section.startswith("container#") and value_of(config, section, "type").lower() == "docker"
    return is_docker and not is_disabled(config, section)


def _first_found(programs: tuple[str, ...]) -> Optional[str]:
    return next((program for program in programs if program and find_program(program)), None)


class OwnEngineContainer(AgentContainer):
    """A docker container in the service's own engine. The first one reports on that engine."""

    engine: OwnEngine  # the builder sets it

    @property
    def private_engine(self) -> PrivateEngine:
        folder = container_notes(self.context.runtime, self.context.svcname)
        noted_ids = [name for name in names_in(folder) if bytes_of(folder / name) == OWN_ENGINE_NOTE]
        return PrivateEngine(self.engine.data_dir, self.engine.pid_file, noted_ids)

    @property
    def speaks_for_engine(self) -> bool:
        """Whether this is the first container, which is the last one to stop."""
        return self.engine.rids[:1] == (self.rid,)

    def forget_dead_engine(self) -> None:
        exec_root = self.engine.exec_root
        names = _PROCESS_RECORDS if self.engine.is_exec_root_stated else (".",)
        try:
            if self.private_engine.forget_if_dead(exec_root, names):
                self.context.info(
                    f"the docker daemon has ended: deleted its records of processes in {exec_root}"
                )
        except OSError as error:  # the start may succeed all the same
            self.context.warning(f"cannot delete {error.filename}: {error.strerror}")

    def protect(self) -> None:
        """Note the engine's containers as the service's, for the guardian and for the observation."""
        if not self.speaks_for_engine:
            return
        folder = container_notes(self.context.runtime, self.context.svcname)
        running_ids = self.private_engine.container_ids()
        noted_ids = set(names_in(folder))
        for container_id in running_ids - noted_ids:
            folder.mkdir(parents=True, exist_ok=True)
            run_file.put(str(folder / container_id), OWN_ENGINE_NOTE)

    def named_by(self, keyword: Keyword) -> Iterator[Named]:
        if keyword.names is not Names.IMAGE:
            yield from super().named_by(keyword)

    def findings(self, occasion: Occasion) -> Iterator[DriverFinding]:
        yield from super().findings(occasion)
        if not occasion.is_thorough:
            return
        resources = self.context.service_resources()
        if next((each for each in resources if isinstance(each, OwnEngineContainer)), self) is self:
            yield from self._program_findings()
            yield from self._storage_findings()
        has_data = not self.engine.mount_points.isdisjoint(mount.mount_point for mount in read_mounts())
        if not self.is_started_here and not has_data:  # otherwise the container itself may have its ports
            yield from self._port_findings()

    def _program_findings(self) -> Iterator[DriverFinding]:
        arguments = self.engine.arguments.split()
        if _first_found(self.engine.clients) is None:
            yield DriverFinding("docker's client is not found", install_command("docker-cli"))
        if _first_found(("containerd", "docker-containerd")) is None:
            yield DriverFinding("containerd is not found", install_command("containerd"))
        if set(arguments).isdisjoint(_WITHOUT_IPTABLES) and find_program("iptables") is None:
            fix = install_command("iptables")
            yield DriverFinding("iptables is not found, which docker needs by default", fix, Severity.UNKNOWN)
        daemon = _first_found(self.engine.daemons)
        if daemon is None:
            yield DriverFinding("dockerd is not found", install_command("docker.io"))
            return
        refusal = argument_error(daemon, arguments, self.context.run)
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
