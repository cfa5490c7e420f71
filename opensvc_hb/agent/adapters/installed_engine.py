"""A container that an installed agent runs in the service's own engine.

That engine does not run on a spare node. Its images need no check, because they move with the service.
"""

from __future__ import annotations

import re
from pathlib import PurePath
from typing import Iterator, NamedTuple, Optional

from opensvc_hb.agent.adapters.installed_names import AgentContainer
from opensvc_hb.agent.adapters.installed_sections import DATA_DIR_KEYS, is_disabled, value_of
from opensvc_hb.agent.config.keywords import Keyword, Names
from opensvc_hb.agent.config.named import Named
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.resource import Occasion, Severity
from opensvc_hb.agent.service.presence import find_program
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.linux import run_file
from opensvc_hb.linux.containers.private_engine import PrivateEngine
from opensvc_hb.linux.containers.start_obstacles import argument_error, port_conflicts, published_ports
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.linux.managers.package_manager import install_command
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.node.ownership import OWN_ENGINE_NOTE, container_notes
from opensvc_hb.parsing.ini import DEFAULT
from opensvc_hb.parsing.values import Kind

_PUBLISH = re.compile(r"""(?<!\S)(?:-p|--publish)[=\s]*["']?([^\s"']+)""")
_DEFAULT_ADDRESS = re.compile(r"(?<!\S)--ip[=\s]+(\S+)")
_WITHOUT_IPTABLES = ("--iptables=false", "--iptables=0")


class OwnEngine(NamedTuple):
    """The settings of a service's docker engine. The agents try each list of programs in its order."""

    data_dir: str
    clients: tuple[str, ...]
    daemons: tuple[str, ...]
    arguments: str
    rids: tuple[str, ...]  # the sections of its containers


def engine_settings(config: ResolvedConfig) -> OwnEngine:
    return OwnEngine(
        data_dir=next(filter(None, (value_of(config, DEFAULT, key) for key in DATA_DIR_KEYS)), ""),
        clients=(value_of(config, DEFAULT, "docker_exe"), "docker.io", "docker"),
        daemons=(value_of(config, DEFAULT, "dockerd_exe"), "dockerd"),
        arguments=value_of(config, DEFAULT, "docker_daemon_args", Kind.TEXT),
        rids=tuple(section for section in config.file.sections if _is_docker_container(config, section)),
    )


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
        return PrivateEngine(self.engine.data_dir)

    @property
    def speaks_for_engine(self) -> bool:
        """Whether this is the first container, which is the last one to stop."""
        return self.engine.rids[:1] == (self.rid,) and self.engine.data_dir.startswith("/")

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
        has_data = not self._data_mount_points().isdisjoint(mount.mount_point for mount in read_mounts())
        if not self.is_started_here and not has_data:  # otherwise the container itself may have its ports
            yield from self._port_findings()

    def _program_findings(self) -> Iterator[DriverFinding]:
        arguments = self.engine.arguments.split()
        if _first_found(self.engine.clients) is None:
            yield DriverFinding(
                "docker's client is not found", install_command("docker-cli", "docker-ce-cli")
            )
        if _first_found(("containerd", "docker-containerd")) is None:
            yield DriverFinding("containerd is not found", install_command("containerd", "containerd.io"))
        if set(arguments).isdisjoint(_WITHOUT_IPTABLES) and find_program("iptables") is None:
            fix = install_command("iptables", "iptables-nft")
            yield DriverFinding("iptables is not found, which docker needs by default", fix, Severity.UNKNOWN)
        daemon = _first_found(self.engine.daemons)
        if daemon is None:
            yield DriverFinding("dockerd is not found", install_command("docker.io", "docker-ce"))
            return
        refusal = argument_error(daemon, arguments, self.context.run)
        if refusal:
            yield DriverFinding(refusal)

    def _data_mount_points(self) -> set[str]:
        data_dir = PurePath(self.engine.data_dir)
        paths = (resource.options.get("mnt") for resource in self.context.service_resources())
        return {str(PurePath(path)) for path in paths if path and data_dir.is_relative_to(path)}

    def _storage_findings(self) -> Iterator[DriverFinding]:
        if not self._data_mount_points():
            cause = (
                f"{self.engine.data_dir} is on no [fs#N] of this service, so this node may lack the images"
            )
            yield DriverFinding(cause, severity=Severity.UNKNOWN)

    def _port_findings(self) -> Iterator[DriverFinding]:
        options = [f"--publish={mapping}" for mapping in _PUBLISH.findall(self.options["run_args"] or "")]
        address = _DEFAULT_ADDRESS.search(self.engine.arguments)
        for conflict in port_conflicts(tuple(published_ports(options, address[1] if address else ""))):
            yield DriverFinding(conflict, keyword="run_args")
