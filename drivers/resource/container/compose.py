"""The containers of one compose file: `[container#N] type = compose`.

They run in the system's docker daemon. Only `docker compose` reads the file, to create them. Everything else
finds them by their project label, so a stop works while the file is not mounted.
The cluster decides when they start. With a restart policy, the docker daemon would start them after a power
cut without asking the other node: so the policy is removed from each container before its first start.
"""

from __future__ import annotations

import contextlib
import functools
import re
from typing import ClassVar, Sequence, Tuple

from opensvc_hb.agent.resource import (
    ActionError,
    Concern,
    Holding,
    HoldingKind,
    Kind,
    ResourceContext,
    Status,
    absolute_path,
    scoped,
    seconds,
)
from opensvc_hb.linux.containers import SYSTEM_SOCKET, Containers
from opensvc_hb.linux.docker_api import EngineDownError
from opensvc_hb.linux.docker_engine import LOOK_LIMIT_S, Engine, starts_by_itself
from opensvc_hb.linux.external_manager import NotDoneError
from opensvc_hb.linux.package_manager import at_work

from .._commands import must
from .._external_manager import CHECK, ExternallyManagedResource
from .._places import absence

FILES = "com.docker.compose.project.config_files"  # label: the file that it was made by, or several of them
STOP_GRACE_S = 10
ORDER_LIMIT_S = 60.0
_NO_LETTER = re.compile(r"[^a-z0-9_-]+")
_ORPHANS = re.compile(r"Found orphan containers \(\[?([^])]*)")
_NAME = re.compile(r"[a-z0-9][a-z0-9_-]*\Z")


def project_name(text: str) -> str:
    if text and not _NAME.match(text):
        raise ValueError(f"'{text}' is no name of a project: small letters, digits, '-' and '_'")
    return text


class Project(Containers):
    """The containers of a project."""

    def __init__(self, name: str, file: str, context: ResourceContext, socket: str) -> None:
        super().__init__([Holding(HoldingKind.PROJECT, name)], context.run, socket)
        self.name = name
        self._file = file
        self._context = context

    def order_start(self, limit_s: float) -> None:
        """Create the missing containers, then start all containers."""
        for how in ("--no-start", "--detach"):
            told = must(self._context, (*self._compose(), "up", how), limit_s)
            self._remove(_ORPHANS.findall(told.stderr))
            self.take_policies()

    def _remove(self, orphans: Sequence[str]) -> None:
        """Remove containers whose service has left the file: a renamed one needs their address or port.

        Containers from another file of the same project are kept.
        """
        names = re.split(r"[\s,]+", " ".join(orphans))
        for container in self.found() if orphans else ():
            if container.name in names and container.labels.get(FILES, self._file) == self._file:
                self._context.info(f"docker rm {container.name}: {self._file} has its service no more")
                if container.is_alive:
                    self._docker.stop(container, STOP_GRACE_S)
                self._docker.remove(container.id)

    def _compose(self) -> Sequence[str]:
        return (*self.program, "--project-name", self.name, "--file", self._file)

    @functools.cached_property
    def program(self) -> Tuple[str, ...]:
        """The compose command: the plugin `docker compose`, or else the older `docker-compose`."""
        docker = str(self._context.default("docker_exe") or "docker")
        try:
            if self._context.run([docker, "compose", "version"], ORDER_LIMIT_S).status == 0:
                return (docker, "compose")
        except ActionError:
            pass  # the older one needs no client
        return ("docker-compose",)


class ComposeProject(ExternallyManagedResource):
    """The containers of a compose file: up while one runs and none has failed.

    They are stopped and kept, with their volumes. The cluster restarts them, instead of the restart policies.
    """

    group = "container"
    type_name = "container.compose"
    types = ("compose",)
    sections = ("container",)
    questions_s = 4 * LOOK_LIMIT_S
    keywords = (
        scoped("type", "The kind of container.", required=True, candidates=("compose",)),
        scoped(
            "file",
            "The compose file; it may be on a file system of the service.",
            convert=absolute_path,
            required=True,
            kind=Kind.PATH,
        ),
        scoped(
            "project",
            "The name of the project in docker compose ls; by default SVC-N.",
            convert=project_name,
            default="",
            kind=Kind.WORD,
        ),
        CHECK,
        scoped(
            "timeout",
            "Seconds for its start, and for its stop; then it is killed. By default the service's "
            "start_timeout and stop_timeout.",
            convert=seconds,
            kind=Kind.NUMBER,
        ),
    )

    socket: ClassVar[str] = SYSTEM_SOCKET

    @functools.cached_property
    def thing(self) -> Project:
        usual = _NO_LETTER.sub("-", f"{self.context.svcname}-{self.rid.partition('#')[2]}".lower()).strip(
            "-_"
        )
        name = str(self.options.get("project") or usual)
        return Project(name, str(self.options["file"]), self.context, self.socket)

    def status(self) -> Status:
        """Return the status; containers that a package upgrade has stopped do not count as failed."""
        status = super().status()
        manager = (
            at_work() if status is Status.DOWN and self.thing.was_stopped and not self.is_elsewhere else ""
        )
        if manager:
            self.say_stopped(manager)
        return status

    def prepare(self) -> None:
        absent = absence(self.context, str(self.options["file"]))
        if absent:
            raise NotDoneError(absent)

    def start(self) -> None:
        """Start the project; if its containers already run, adopt them for the service."""
        super().start()
        self.protect()

    def protect(self) -> None:
        """Remove the restart policies, which a new deployment brings back."""
        self.thing.take_policies()

    before_stop = protect

    def holds(self) -> Tuple[Holding, ...]:
        return (Holding(HoldingKind.PROJECT, self.thing.name),)

    def dangers(self) -> Tuple[str, ...]:
        """Report containers with a restart policy; the next start of the service removes it."""
        with contextlib.suppress(ActionError):
            return tuple(text for each in self.thing.found() for text in starts_by_itself(each))
        return ()

    def concerns(self) -> Tuple[str, ...]:
        absent = absence(self.context, str(self.options["file"]))
        found = [*self._check_concerns(), *([Concern(absent, "file", prevents=True)] if absent else ())]
        try:
            Engine(self.socket).greet()
        except EngineDownError:
            text = "docker daemon of this node is not running: systemctl enable --now docker"
            found.append(Concern(text, prevents=True))
        except ActionError as error:
            found.append(Concern(str(error)))
        return tuple(found)
