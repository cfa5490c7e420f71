"""What would a takeover of a container lack on this node? For `hbmgr check`; starts nothing."""

from __future__ import annotations

import re
import socket
from dataclasses import dataclass
from typing import Iterator, List, Optional, Sequence

from opensvc_hb.agent.resource import ActionError, Concern, ResourceContext
from opensvc_hb.linux.docker_api import EngineDownError
from opensvc_hb.linux.docker_engine import Engine

from ._daemon import PrivateDaemon, program_path
from ._making import Definition

HELP_LIMIT_S = 20.0
_ANY = ("", "0.0.0.0", "::")  # noqa: S104  # what a listener on all addresses is called
_PUBLISHED = re.compile(
    r"(?:(?P<ip>\[[^]]*\]|[0-9.]*):)?(?P<first>\d+)(?:-(?P<last>\d+))?:\d+(?:-\d+)?(?:/(?P<protocol>\w+))?"
)


@dataclass(frozen=True)
class Port:
    """A port of this node that a container publishes; "" for every address."""

    address: str
    number: int
    protocol: str = "tcp"


def daemon_lacks(context: ResourceContext, daemon: Optional[PrivateDaemon], client: str) -> List[Concern]:
    found = []
    if not program_path(client):
        remedy = "apt install docker.io, or set docker_exe"
        found.append(Concern(f"docker's client {client} is not found, no container can be made: {remedy}"))
    if daemon is None:
        return found
    refusal = daemon.objection() or _wrong_arguments(context, daemon)
    if refusal:
        return [*found, Concern(refusal, prevents=True)]
    advice = [daemon.settings.remark, *(daemon.concerns() if len(context.nodes) > 1 else ())]
    return [*found, *(Concern(line) for line in advice if line)]


def container_lacks(
    svcname: str, definition: Definition, engine: Engine, daemon: Optional[PrivateDaemon]
) -> List[Concern]:
    """Return what this node lacks to run a container; if docker is down, the image is not checked."""
    found = []
    try:
        view = engine.look(definition.image)
    except EngineDownError:
        if daemon is None:
            text = "docker daemon of this node is not running: systemctl enable --now docker"
            found.append(Concern(text, prevents=True))
    except ActionError as error:
        found.append(Concern(str(error), prevents=True))
    else:
        container = view.named(definition.name)
        if view.image_called(definition.image) is None:
            remedy = f"svcmgr -s {svcname} docker pull {definition.image}"
            text = f"image {definition.image} is not on this node: {remedy}"
            found.append(Concern(text, "run_image", prevents=container is None))
        if container is not None and container.is_alive:
            return found  # the running container itself holds the ports
    address = daemon.option("--ip") if daemon is not None else ""
    taken = taken_ports(tuple(published_ports(definition.options.words, address)))
    return [*found, *(Concern(text, "run_args", prevents=True) for text in taken)]


def published_ports(words: Sequence[str], usual_address: str) -> Iterator[Port]:
    """Yield the ports that `docker run` options publish; `usual_address` is the default address."""
    for word in words:
        found = _PUBLISHED.fullmatch(word[len("--publish=") :]) if word.startswith("--publish=") else None
        if found is not None:
            first = int(found["first"])
            address = (found["ip"] or "").strip("[]") or usual_address
            for number in range(first, int(found["last"] or first) + 1):
                yield Port(address, number, found["protocol"] or "tcp")


def taken_ports(ports: Sequence[Port]) -> Iterator[str]:
    if not ports:
        return
    import psutil

    listening = [
        (
            listener.laddr[0],
            listener.laddr[1],
            "tcp" if listener.type == socket.SOCK_STREAM else "udp",
            listener.pid,
        )
        for listener in psutil.net_connections("inet")
        if listener.laddr and not listener.raddr and listener.status in ("LISTEN", "NONE")
    ]
    for port in ports:
        for address, number, protocol, pid in listening:
            same = address == port.address or address in _ANY or port.address in _ANY
            if (number, protocol) == (port.number, port.protocol) and same:
                yield f"port {number}/{protocol} is taken by {_name(pid)}: end it, or publish another"
                break


def _name(pid: Optional[int]) -> str:
    import psutil

    try:
        return f"{psutil.Process(pid).name()} (process {pid})" if pid else "a process that cannot be seen"
    except psutil.Error:
        return f"process {pid}"


def _wrong_arguments(context: ResourceContext, daemon: PrivateDaemon) -> str:
    """Return dockerd's objection to `docker_daemon_args`, or ""; with --help it starts nothing."""
    arguments = daemon.settings.arguments
    if not arguments:
        return ""
    try:
        done = context.run([daemon.program, *arguments, "--help"], HELP_LIMIT_S)
    except ActionError as error:
        return str(error)
    if done.status == 0:
        return ""
    reason = " ".join((done.stderr or done.stdout).split()).partition(" See ")[0]
    return f"docker_daemon_args are refused by {daemon.program}: {reason.replace('Status: ', '', 1)}"
