"""What would a takeover of a container lack on this node? Starts nothing."""

from __future__ import annotations

import re
import socket
from dataclasses import dataclass
from typing import Iterator, Optional, Sequence

from opensvc_hb.agent.resource import ActionError, Finding, ResourceContext, Severity
from opensvc_hb.linux.containers.docker_api import EngineDownError
from opensvc_hb.linux.containers.docker_engine import Engine
from opensvc_hb.linux.managers.package_manager import install_command

from .._findings import findings_of
from ._container_spec import ContainerSpec
from ._daemon import PrivateDaemon, program_path

HELP_LIMIT_S = 20.0
ENGINE_DOWN = Finding("docker daemon of this node is not running", "systemctl enable --now docker")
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


def daemon_findings(
    context: ResourceContext, daemon: Optional[PrivateDaemon], client: str
) -> Iterator[Finding]:
    if not program_path(client):
        remedy = f"{install_command('docker-cli', 'docker-ce-cli')}, or set docker_exe"
        cause = f"docker's client {client} is not found, no container can be made: {remedy}"
        yield Finding(cause, severity=Severity.UNKNOWN)
    if daemon is None:
        return
    obstacle = daemon.start_obstacle()
    if obstacle is not None:
        yield obstacle
        return
    refusal = _argument_error(context, daemon)
    if refusal:
        yield Finding(refusal)
        return
    yield from findings_of(Severity.ADVICE, [daemon.settings.warning])
    if len(context.nodes) > 1:  # the images of a stopped engine cannot be listed
        yield from findings_of(Severity.UNKNOWN, daemon.storage_warnings())


def container_findings(
    svcname: str, spec: ContainerSpec, engine: Engine, daemon: Optional[PrivateDaemon]
) -> Iterator[Finding]:
    """Yield what this node lacks to run a container; if docker is down, the image is not checked."""
    try:
        engine_state = engine.query(spec.image)
    except EngineDownError:
        if daemon is None:
            yield ENGINE_DOWN
    except ActionError as error:
        yield Finding(str(error))
    else:
        container = engine_state.find_container(spec.name)
        client = "docker" if daemon is None else f"svcmgr -s {svcname} docker"
        if engine_state.find_image(spec.image) is None:
            cause = f"image {spec.image} is not on this node"
            severity = Severity.ERROR if container is None else Severity.WARNING
            fix = f"{client} pull {spec.image}"
            yield Finding(
                cause,
                fix,
                severity,
                "run_image",
                is_advisory=container is not None,
                is_sendable=daemon is None,
            )
        if container is not None and container.is_alive:
            return  # skip the port check: the running container itself holds the ports
        if container is not None and spec.is_unlike(container):
            cause = f"a start would use the existing container {spec.name}, which has another command"
            fix = f"{client} rename {spec.name} {spec.name}.{container.short_id}"
            yield Finding(cause, fix, Severity.UNKNOWN, "run_command")
    address = daemon.option("--ip") if daemon is not None else ""
    busy_ports = port_conflicts(tuple(published_ports(spec.options.args, address)))
    yield from findings_of(Severity.ERROR, busy_ports, "run_args")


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
        (
            connection.laddr[0],
            connection.laddr[1],
            "tcp" if connection.type == socket.SOCK_STREAM else "udp",
            connection.pid,
        )
        for connection in psutil.net_connections("inet")
        if connection.laddr and not connection.raddr and connection.status in ("LISTEN", "NONE")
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
