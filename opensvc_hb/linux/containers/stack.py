"""Defines the description that each node keeps of a compose project.

A spare node cannot read files that are on the service's disk, and a prune removes networks and containers.
So the running node describes the project (`stack_survey`), and each node keeps that in a file. A description
has no variable, command or option of a volume, because these may hold passwords. A new field needs a default.
"""

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.linux.containers.docker_engine import is_anonymous
from opensvc_hb.linux.containers.docker_networks import Network
from opensvc_hb.linux.kernel_files import names_in
from opensvc_hb.node.json_records import from_json, to_json_value
from opensvc_hb.node.state_file import StateFile


@dataclass(frozen=True)
class StackMount:
    """A volume, or a path of the node, in the containers of a service."""

    target: str  # the path in the container
    path: str  # the path on the node; "" for a volume that does not exist yet
    volume: str = ""  # the volume's name in the engine; "" for a bind mount
    is_read_only: bool = False
    is_external: bool = False  # True for a volume that compose does not create

    @property
    def is_unnamed(self) -> bool:
        return is_anonymous(self.volume)


@dataclass(frozen=True)
class StackService:
    """A service of the compose files, which a start runs."""

    name: str
    image: str = ""  # also the name of an image that compose builds; "" if it is unknown
    restart: str = "no"  # the restart policy in the files
    replicas: int = 1
    lasting_count: int = 0  # the containers that have been deployed, and have not finished their work
    mounts: tuple[StackMount, ...] = ()

    @property
    def unnamed_volumes(self) -> tuple[StackMount, ...]:
        """The volumes without a name that a new container can be given. Each replica would need its own."""
        return tuple(mount for mount in self.mounts if mount.is_unnamed and self.replicas == 1)


@dataclass(frozen=True)
class StackNetwork:
    """A network that a service of the project is attached to."""

    name: str  # its name in the engine
    is_external: bool = False  # True if compose does not create it
    is_fixed: bool = False  # True if the files name its subnet, or an address in it
    settings: Network | None = None  # as the running node has it; None if no node was seen to have it


@dataclass(frozen=True)
class Stack:
    """A compose project."""

    project: str
    services: tuple[StackService, ...] = ()
    networks: tuple[StackNetwork, ...] = ()
    deployment: str = ""  # a digest of the containers that were described; it changes with each deployment

    def service(self, name: str) -> StackService | None:
        return next((service for service in self.services if service.name == name), None)

    def network(self, name: str) -> StackNetwork | None:
        return next((network for network in self.networks if network.name == name), None)

    @property
    def images(self) -> list[str]:
        return sorted({service.image for service in self.services if service.image and service.replicas})

    def mounts(self) -> Iterator[StackMount]:
        for service in self.services:
            yield from service.mounts


def encode_stack(stack: Stack) -> str:
    return json.dumps(stack, default=to_json_value, separators=(",", ":"), sort_keys=True)


def decode_stack(text: str) -> Stack | None:
    """Return None for a text that is no description."""
    try:
        return from_json(Stack, text)
    except ValueError:
        return None


class KeptStacks:
    """The descriptions on this node, below `var/lib/opensvc`."""

    def __init__(self, var_dir: str) -> None:
        self._folder = Path(var_dir, "hb.stacks")

    def _file(self, project: str) -> StateFile[Stack]:
        return StateFile(self._folder / f"{project}.json", Stack, mode=0o600, durable=True)

    def get(self, project: str) -> Stack | None:
        return self._file(project).read(None)

    def all(self) -> list[Stack]:
        projects = [name.removesuffix(".json") for name in names_in(self._folder) if name.endswith(".json")]
        return [stack for stack in map(self.get, sorted(projects)) if stack is not None]

    def keep(self, stack: Stack) -> None:
        """Write a description, unless this node has it; raises OSError."""
        if stack != self.get(stack.project):
            self._file(stack.project).write(stack)

    def keep_if_possible(self, stack: Stack) -> None:
        """For a start, which a full disk must not prevent."""
        with contextlib.suppress(OSError):
            self.keep(stack)

    def forget(self, project: str) -> None:
        self._file(project).remove()
