"""What would a takeover of a container lack on this node? For `hbmgr check`; starts nothing."""

from __future__ import annotations

import re
import socket
from dataclasses import dataclass
from typing import Iterator, Optional, Sequence

from opensvc_hb.agent.resource import ActionError, Concern, ResourceContext
from opensvc_hb.linux.containers.docker_api import EngineDownError
from opensvc_hb.linux.containers.docker_engine import Engine
from opensvc_hb.linux.managers.package_manager import install_command

from ._container_spec import ContainerSpec
from ._daemon import PrivateDaemon, program_path

HELP_LIMIT_S = 20.0
_ANY_ADDRESS = ("", "0.0.0.0", "::")  # noqa: S104  # the wildcard addresses of a listener
_PORT_MAPPING = re.compile(
    r"(?:(?P<ip>\[[^]]*\]|[0-9.]*):)?(?P<first>\d+)(?:-(?P<last>\d+))?:\d+(?:-\d+)?(?:/(?P<protocol>\w+))?"
)


@dataclass(frozen=True)
class Port:
    """A port of this node that a container publishes; "" for every address."""

    address: str
    number: int
    protocol: str = "tcp"


def daemon_concerns(context: ResourceContext, daemon: Optional[PrivateDaemon], client: str) -> list[Concern]:
    concerns = []
    if not program_path(client):
        remedy = f"{install_command('docker-cli', 'docker-ce-cli')}, or set docker_exe"
        concerns.append(Concern(f"docker's client {client} is not found, no container can be made: {remedy}"))
    if daemon is None:
        return concerns
    obstacle = daemon.start_obstacle() or _argument_error(context, daemon)
    if obstacle:
        return [*concerns, Concern(obstacle, prevents=True)]
    warnings = [daemon.settings.warning, *(daemon.concerns() if len(context.nodes) > 1 else ())]
    return [*concerns, *(Concern(line) for line in warnings if line)]


def container_concerns(
    svcname: str, spec: ContainerSpec, engine: Engine, daemon: Optional[PrivateDaemon]
) -> list[Concern]:
    """Return what this node lacks to run a container; if docker is down, the image is not checked."""
    concerns = []
    try:
        engine_state = engine.query(spec.image)
    except EngineDownError:
        if daemon is None:
            message = "docker daemon of this node is not running: systemctl enable --now docker"
            concerns.append(Concern(message, prevents=True))
    except ActionError as error:
        concerns.append(Concern(str(error), prevents=True))
    else:
        container = engine_state.find_container(spec.name)
        if engine_state.find_image(spec.image) is None:
            client = "docker" if daemon is None else f"svcmgr -s {svcname} docker"
            message = f"image {spec.image} is not on this node: {client} pull {spec.image}"
            concerns.append(Concern(message, "run_image", prevents=container is None))
        if container is not None and container.is_alive:
            return concerns  # skip the port check: the running container itself holds the ports
    address = daemon.option("--ip") if daemon is not None else ""
    busy_ports = port_conflicts(tuple(published_ports(spec.options.args, address)))
    return [*concerns, *(Concern(message, "run_args", prevents=True) for message in busy_ports)]


def published_ports(args: Sequence[str], default_address: str) -> Iterator[Port]:
    """Yield the ports that `docker run` options publish; those without an address get `default_address`."""
    for arg in args:
        match = _PORT_MAPPING.fullmatch(arg[len("--publish=") :]) if arg.startswith("--publish=") else None
        if match is not None:
            first_port = int(match["first"])
            address = (match["ip"] or "").strip("[]") or default_address
            for port_number in range(first_port, int(match["last"] or first_port) + 1):
                yield Port(address, port_number, match["protocol"] or "tcp")


def port_conflicts(ports: Sequence[Port]) -> Iterator[str]:
    if not ports:
        return
    import psutil

    listeners = [
        (conn.laddr[0], conn.laddr[1], "tcp" if conn.type == socket.SOCK_STREAM else "udp", conn.pid)
        for conn in psutil.net_connections("inet")
        if conn.laddr and not conn.raddr and conn.status in ("LISTEN", "NONE")
    ]
    for port in ports:
        for address, number, protocol, pid in listeners:
            ips_overlap = address == port.address or address in _ANY_ADDRESS or port.address in _ANY_ADDRESS
            if (number, protocol) == (port.number, port.protocol) and ips_overlap:
                yield f"port {number}/{protocol} is taken by {_process_name(pid)}: end it, or publish another"
                break


def _process_name(pid: Optional[int]) -> str:
    import psutil

    try:
        return f"{psutil.Process(pid).name()} (process {pid})" if pid else "a process that cannot be seen"
    except psutil.Error:
        return f"process {pid}"


def _argument_error(context: ResourceContext, daemon: PrivateDaemon) -> str:
    """Return dockerd's objection to `docker_daemon_args`, or ""; with --help it starts nothing."""
    arguments = daemon.settings.arguments
    if not arguments:
        return ""
    try:
        help_result = context.run([daemon.program, *arguments, "--help"], HELP_LIMIT_S)
    except ActionError as error:
        return str(error)
    if help_result.status == 0:
        return ""
    reason = " ".join((help_result.stderr or help_result.stdout).split()).partition(" See ")[0]
    return f"docker_daemon_args are refused by {daemon.program}: {reason.replace('Status: ', '', 1)}"
