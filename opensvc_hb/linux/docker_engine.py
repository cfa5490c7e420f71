"""What does a docker daemon run, and how is it told to start or stop something?

Every request has a time limit; all requests of one `query` share one deadline. Source: Docker Engine API.
"""

from __future__ import annotations

import re
import signal
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Callable, List, Mapping, Optional, Tuple
from urllib.parse import quote

from opensvc_hb.linux.docker_api import Conversation, EngineSilentError, answers_of_docker

LOOK_LIMIT_S = 10.0  # time limit of a whole query, because a status must take a bounded time
# The limit of each order but a start, beyond the grace of a stop: one that hangs holds up no switch.
ACT_LIMIT_S = 60.0
SHORT_ID_DIGITS = 12
_KIND = "sha256:"
_VOLUME_OF_ONE = re.compile("[0-9a-f]{64}")  # the name of an anonymous volume


@dataclass(frozen=True)
class Container:
    """A container as its daemon knows it."""

    id: str  # 64 hexadecimal digits
    name: str  # without the leading slash
    image_id: str  # the id of its image, without the prefix `sha256:`
    state: str  # created, running, paused, restarting, removing, exited or dead
    restart_policy: str = "no"
    exit_code: int = 0
    # seconds that a stop waits before it kills: negative for no limit, None for the daemon's default
    stop_grace_s: Optional[int] = None
    labels: Mapping[str, str] = field(default_factory=dict)  # set by the user and by `docker`
    # the container's anonymous volumes: {path in the container: volume name}
    own_volumes: Mapping[str, str] = field(default_factory=dict)
    written: Mapping[str, str] = field(
        default_factory=dict
    )  # writable mounts: {path in the container: path on the node}
    command: Tuple[str, ...] = ()  # the arguments after the image, or the image's own
    stop_signal: str = "SIGTERM"
    finished_at: float = 0.0  # when the container last exited, by the wall clock
    started_at: float = 0.0
    mounts: Mapping[str, str] = field(default_factory=dict)  # {container path: volume or node path}
    engine: str = "docker"  # or podman, which describes a container in the same format
    image: str = ""  # the name of the image, as it was given

    @property
    def short_id(self) -> str:
        return self.id[:SHORT_ID_DIGITS]

    @property
    def is_alive(self) -> bool:
        return self.state in ("running", "paused", "restarting", "removing")

    @property
    def has_failed(self) -> bool:
        return not self.is_alive and (self.exit_code != 0 or self.state in ("dead", "created"))

    @property
    def may_have_been_told(self) -> bool:
        """Whether the exit code fits a clean stop: 0 or SIGTERM. SIGKILL may be for lack of memory."""
        return self.exit_code in (0, 128 + signal.SIGTERM)


@dataclass(frozen=True)
class Image:
    """An image."""

    id: str
    tags: Tuple[str, ...] = ()


@dataclass(frozen=True)
class View:
    """All containers of a daemon at one moment, and the images that were asked for."""

    containers: Tuple[Container, ...] = ()
    images: Mapping[str, Image] = field(default_factory=dict)

    def named(self, name: str) -> Optional[Container]:
        return next((found for found in self.containers if found.name == name), None)

    def image_called(self, text: str) -> Optional[Image]:
        return self.images.get(text)


class Engine:
    """One docker daemon. Every request may raise the errors of `docker_api`."""

    def __init__(self, socket_path: str, look_limit_s: float = LOOK_LIMIT_S) -> None:
        self.socket_path = socket_path
        self._look_limit_s = look_limit_s

    @property
    def url(self) -> str:
        return f"unix://{self.socket_path}"

    def greet(self, limit_s: Optional[float] = None) -> None:
        self._talk(self._look_limit_s if limit_s is None else limit_s)

    def look(self, *images: str) -> View:
        """Return all containers, and these images; a list of all images may take many seconds."""
        talk = self._talk(self._look_limit_s)
        told = (
            talk.ask("GET", f"/containers/{listed['Id']}/json")
            for listed in talk.ask("GET", "/containers/json?all=1") or ()
        )
        with answers_of_docker():
            containers = tuple(container_of(each) for each in told if each is not None)
            found = {name: talk.ask("GET", f"/images/{quote(name, '/:@')}/json") for name in set(images)}
            return View(containers, {name: _image(each) for name, each in found.items() if each})

    def select(self, is_wanted: Callable[[str, Mapping[str, str]], bool]) -> List[Container]:
        """Return the containers that `is_wanted` chooses by name and labels, the youngest first."""
        talk = self._talk(self._look_limit_s)
        with answers_of_docker():
            told = [
                talk.ask("GET", f"/containers/{listed['Id']}/json")
                for listed in talk.ask("GET", "/containers/json?all=1") or ()
                if any(is_wanted(name[1:], listed.get("Labels") or {}) for name in listed["Names"] or ())
            ]
            return [container_of(each) for each in told if each is not None]

    def inspect(self, container_id: str) -> Optional[Container]:
        talk = self._talk(self._look_limit_s)
        told = talk.ask("GET", f"/containers/{container_id}/json")
        with answers_of_docker():
            return None if told is None else container_of(told)

    def start(self, container_id: str, limit_s: float) -> None:
        self._talk(limit_s).ask("POST", f"/containers/{container_id}/start")

    def lives_on(self, container_id: str, for_s: float) -> bool:
        try:
            self._talk(for_s).ask("POST", f"/containers/{container_id}/wait")
        except EngineSilentError:
            return True
        return False

    def stop(self, container: Container, usual_grace_s: int) -> None:
        """Stop a container within its grace period, by default `usual_grace_s`; unpause it first."""
        grace_s = usual_grace_s if container.stop_grace_s is None else container.stop_grace_s
        talk = self._talk(None if grace_s < 0 else ACT_LIMIT_S + grace_s)
        if container.state == "paused":
            talk.ask("POST", f"/containers/{container.id}/unpause")
        talk.ask("POST", f"/containers/{container.id}/stop")

    def resume(self, container: Container) -> None:
        self._talk(ACT_LIMIT_S).ask("POST", f"/containers/{container.id}/unpause")

    def kill(self, container_id: str) -> None:
        self._talk(ACT_LIMIT_S).ask("POST", f"/containers/{container_id}/kill")

    def tell_to_end(self, container: Container) -> None:
        """Send a container its stop signal without waiting; unpause it first if necessary."""
        talk = self._talk(ACT_LIMIT_S)
        if container.state == "paused":
            talk.ask("POST", f"/containers/{container.id}/unpause")
        talk.ask("POST", f"/containers/{container.id}/kill?signal={quote(container.stop_signal)}")

    def take_policy(self, container: Container) -> None:
        """Remove a container's restart policy, so that the daemon never starts it without the cluster."""
        if container.restart_policy != "no":
            talk = self._talk(ACT_LIMIT_S)
            talk.ask("POST", f"/containers/{container.id}/update", {"RestartPolicy": {"Name": "no"}})

    def rename(self, container_id: str, name: str) -> None:
        self._talk(ACT_LIMIT_S).ask("POST", f"/containers/{container_id}/rename?name={quote(name)}")

    def remove(self, container_id: str) -> None:
        """Remove a container that does not run; its volumes stay."""
        self._talk(ACT_LIMIT_S).ask("DELETE", f"/containers/{container_id}")

    def _talk(self, limit_s: Optional[float]) -> Conversation:
        return Conversation(self.socket_path, limit_s)


def starts_by_itself(container: Container) -> Tuple[str, ...]:
    """Return why the node's daemon would start a container at a boot, with the remedy."""
    if container.restart_policy == "no":
        return ()
    why = f"{container.engine} itself starts {container.name} again (--restart={container.restart_policy})"
    return (f"{why}: {container.engine} update --restart=no {container.name}",)


def container_of(told: Mapping[str, Any]) -> Container:
    state = told.get("State") or {}
    config = told.get("Config") or {}
    policy = ((told.get("HostConfig") or {}).get("RestartPolicy") or {}).get("Name") or "no"
    return Container(
        id=str(told["Id"]),
        name=str(told.get("Name") or "").lstrip("/"),
        image_id=str(told.get("Image") or "").removeprefix(_KIND),
        state=str(state.get("Status") or "exited"),
        restart_policy=str(policy),
        exit_code=int(state.get("ExitCode") or 0),
        stop_grace_s=config.get("StopTimeout"),
        labels=config.get("Labels") or {},
        own_volumes={
            mount["Destination"]: mount["Name"]
            for mount in told.get("Mounts") or ()
            if mount.get("Type") == "volume" and _VOLUME_OF_ONE.fullmatch(mount.get("Name") or "")
        },
        written={it["Destination"]: it["Source"] for it in told.get("Mounts") or () if it.get("RW")},
        command=tuple(config.get("Cmd") or ()),
        image=str(config.get("Image") or ""),
        stop_signal=str(config.get("StopSignal") or "SIGTERM"),
        finished_at=_time_of(str(state.get("FinishedAt") or "")),
        started_at=_time_of(str(state.get("StartedAt") or "")),
        mounts={it["Destination"]: it.get("Name") or it.get("Source", "") for it in told.get("Mounts") or ()},
    )


def _time_of(text: str) -> float:
    """Convert a time of RFC 3339, with any fraction of a second, to seconds since 1970; 0 for none."""
    parts = re.fullmatch(r"(2.{18})(\.\d+)?(Z|[+-].{5})", text)
    if parts is None:
        return 0.0
    whole = datetime.fromisoformat(parts[1] + parts[3].replace("Z", "+00:00"))
    return whole.timestamp() + float(parts[2] or 0)


def _image(told: Mapping[str, Any]) -> Image:
    return Image(str(told["Id"]).removeprefix(_KIND), tuple(told.get("RepoTags") or ()))
