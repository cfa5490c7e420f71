"""What would a takeover of a container lack on this node? For `hbmgr check`; starts nothing."""

from __future__ import annotations

import re
import socket
from dataclasses import dataclass
from typing import Iterator, Optional, Sequence

from opensvc_hb.agent.resource import ActionError, Concern, ResourceContext
from opensvc_hb.linux.containers.docker_api import EngineDownError
from opensvc_hb.linux.containers.docker_engine import Engine

from ._daemon import PrivateDaemon, program_path
from ._making import ContainerSpec

HELP_LIMIT_S = 20.0
_WILDCARDS = ("", "0.0.0.0", "::")  # noqa: S104  # what a listener on all addresses is called
_PUBLISHED = re.compile(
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
        remedy = "apt install docker.io, or set docker_exe"
        concerns.append(Concern(f"docker's client {client} is not found, no container can be made: {remedy}"))
    if daemon is None:
        return concerns
    refusal = daemon.start_obstacle() or _argument_error(context, daemon)
    if refusal:
        return [*concerns, Concern(refusal, prevents=True)]
    advice = [daemon.settings.warning, *(daemon.concerns() if len(context.nodes) > 1 else ())]
    return [*concerns, *(Concern(line) for line in advice if line)]


def container_concerns(
    svcname: str, definition: ContainerSpec, engine: Engine, daemon: Optional[PrivateDaemon]
) -> list[Concern]:
    """Return what this node lacks to run a container; if docker is down, the image is not checked."""
    concerns = []
    try:
        snapshot = engine.query(definition.image)
    except EngineDownError:
        if daemon is None:
            text = "docker daemon of this node is not running: systemctl enable --now docker"
            concerns.append(Concern(text, prevents=True))
    except ActionError as error:
        concerns.append(Concern(str(error), prevents=True))
    else:
        container = snapshot.find_container(definition.name)
        if snapshot.find_image(definition.image) is None:
            remedy = f"svcmgr -s {svcname} docker pull {definition.image}"
            text = f"image {definition.image} is not on this node: {remedy}"
            concerns.append(Concern(text, "run_image", prevents=container is None))
        if container is not None and container.is_alive:
            return concerns  # the running container itself holds the ports
    address = daemon.option("--ip") if daemon is not None else ""
    conflicts = port_conflicts(tuple(published_ports(definition.options.args, address)))
    return [*concerns, *(Concern(text, "run_args", prevents=True) for text in conflicts)]


def published_ports(args: Sequence[str], default_address: str) -> Iterator[Port]:
    """Yield the ports that `docker run` options publish; those without an address get `default_address`."""
    for arg in args:
        match = _PUBLISHED.fullmatch(arg[len("--publish=") :]) if arg.startswith("--publish=") else None
        if match is not None:
            first = int(match["first"])
            address = (match["ip"] or "").strip("[]") or default_address
            for number in range(first, int(match["last"] or first) + 1):
                yield Port(address, number, match["protocol"] or "tcp")


def port_conflicts(ports: Sequence[Port]) -> Iterator[str]:
    if not ports:
        return
    import psutil

    listening = [
        (each.laddr[0], each.laddr[1], "tcp" if each.type == socket.SOCK_STREAM else "udp", each.pid)
        for each in psutil.net_connections("inet")
        if each.laddr and not each.raddr and each.status in ("LISTEN", "NONE")
    ]
    for port in ports:
        for address, number, protocol, pid in listening:
            overlaps = address == port.address or address in _WILDCARDS or port.address in _WILDCARDS
            if (number, protocol) == (port.number, port.protocol) and overlaps:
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
        result = context.run([daemon.program, *arguments, "--help"], HELP_LIMIT_S)
    except ActionError as error:
        return str(error)
    if result.status == 0:
        return ""
    reason = " ".join((result.stderr or result.stdout).split()).partition(" See ")[0]
    return f"docker_daemon_args are refused by {daemon.program}: {reason.replace('Status: ', '', 1)}"
