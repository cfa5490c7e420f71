"""Calls the program of a container engine. One client for docker, and one for podman.

A method that ends in `_command` only returns the words, for a caller that logs them, shows them, or runs them
on another node. Docker's containers are managed through its socket instead (`docker_engine`).
The other methods raise ActionError if the program is missing or does not end.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from typing import Any, ClassVar

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers.docker_api import parsing_docker_reply
from opensvc_hb.linux.containers.docker_engine import Container, parse_entry
from opensvc_hb.linux.containers.socket_activation import NO_ENGINE_OPTION, ActivatedSocket
from opensvc_hb.linux.managers.systemd_unit import Run
from opensvc_hb.linux.process.bounded_io import CommandResult

Command = tuple[str, ...]

LIMIT_S = 60.0
_IMAGE_SETTINGS = (
    *("Cmd", "Entrypoint", "Env", "User", "WorkingDir", "Volumes"),
    *("ExposedPorts", "Healthcheck", "Labels", "StopSignal"),
)
_CREATED = re.compile(r"(?P<second>[\d-]{10}T[\d:]{8})(\.(?P<fraction>\d{1,9}))?(?P<zone>Z|[+-]\d\d:\d\d)")
_FIRST_IMAGE_YEAR = 2000  # a reproducible build has a fixed, earlier date
_NO_IMAGE = re.compile("no such (image|object)|not known", re.IGNORECASE)
_NO_DAEMON = re.compile("(cannot|failed to) connect", re.IGNORECASE)


class Client:
    """What the programs of both engines do with the same words."""

    engine: ClassVar[str]
    _data_root_field: ClassVar[str]  # where the answer of `info` has the data directory

    def __init__(self, run: Run, limit_s: float = LIMIT_S, program: Sequence[str] = ()) -> None:
        self._run = run
        self._limit_s = limit_s  # the time limit of each call
        self._program = tuple(program) or (self.engine,)  # the program, with the options that choose a daemon

    def command(self, *arguments: str) -> Command:
        return (*self._program, *arguments)

    def _call(self, *arguments: str) -> CommandResult:
        return self._run(self.command(*arguments), self._limit_s)

    def _inspect_image(self, name: str, *options: str) -> CommandResult:
        return self._call("image", "inspect", *options, "--", name)

    def image_id(self, name: str) -> str | None:
        """Return the ID of the image that a start would use; None if the engine has no such image."""
        result = self._inspect_image(name, "--format={{.Id}}")
        if result.status == 0:
            words = result.stdout.split()  # on another node, a login script may print something first
            return words[-1].removeprefix("sha256:") if words else None
        if _NO_IMAGE.search(result.stderr):
            return None
        # Unlike `inspect`, a list does not fail for a missing image. But a name without a tag lists all tags.
        if self._call("images", "--quiet", "--", name).status == 0:
            return None
        if result.error_text and not _NO_DAEMON.search(result.stderr):
            raise ActionError(result.error_text)
        raise ActionError(f"{self._program[0]} does not answer: start it")

    def image_content(self, name: str) -> str | None:
        """Return a digest of an image's layers and settings; None if it is unknown.

        Docker's two image stores give one image different IDs. Only older versions list empty settings.
        """
        result = self._inspect_image(name)
        try:
            (image,) = json.loads(result.stdout)
            config = image["Config"]
            settings = {key: value for key, value in config.items() if key in _IMAGE_SETTINGS and value}
            content = json.dumps([image["RootFS"]["Layers"], image["Architecture"], settings], sort_keys=True)
        except (ValueError, LookupError, TypeError, AttributeError):
            return None
        import hashlib  # the guardian imports this module, and would lock OpenSSL in memory

        return hashlib.sha256(content.encode()).hexdigest()[:16]

    def image_created_ns(self, name: str) -> int | None:
        """Return when an image was built; None if that is unknown."""
        created = _CREATED.search(self._inspect_image(name, "--format={{json .Created}}").stdout)
        if created is None:
            return None
        moment = datetime.fromisoformat(created["second"] + created["zone"].replace("Z", "+00:00"))
        created_ns = int(moment.timestamp()) * 10**9 + int((created["fraction"] or "").ljust(9, "0"))
        return created_ns if moment.year >= _FIRST_IMAGE_YEAR else None

    def container_name(self, container_id: str) -> str | None:
        """Return a container's name; None if the engine does not tell it."""
        result = self._call("container", "inspect", "--format", "{{.Name}}", container_id)
        return result.stdout.strip().lstrip("/") or None

    def containers_of_image(self, image_id: str) -> list[str]:
        return self._call("ps", f"--filter=ancestor={image_id}", "--format={{.Names}}").stdout.split()

    def data_root(self) -> str | None:
        """Return the directory with the engine's images and volumes; None if the engine does not tell it."""
        result = self._call("info", "--format", "{{." + self._data_root_field + "}}")
        return result.stdout.strip() if result.status == 0 and result.stdout.startswith("/") else None

    def pull_command(self, image: str) -> Command:
        return self.command("pull", image)

    def save_command(self, image: str, image_id: str) -> Command:
        """Return the command that prints exactly one image, for `load_command`."""
        return self.command("save", "--", name_to_save(image, image_id))

    def load_command(self) -> Command:
        return self.command("load")

    def create_volume_command(self, volume: str) -> Command:
        return self.command("volume", "create", volume)

    def start_command(self, container: str) -> Command:
        return self.command("start", container)

    def stop_command(self, container: str) -> Command:
        return self.command("stop", container)

    def restart_policy_command(self, container: str, policy: str) -> Command:
        return self.command("update", f"--restart={policy}", container)


class DockerClient(Client):
    """The program docker."""

    engine = "docker"
    _data_root_field = "DockerRootDir"

    def _call(self, *arguments: str) -> CommandResult:
        if self._program == (self.engine,) and ActivatedSocket().would_undo_stop():
            return super()._call(NO_ENGINE_OPTION, *arguments)
        return super()._call(*arguments)


class PodmanClient(Client):
    """The program podman. It has no daemon, so it also manages the containers."""

    engine = "podman"
    _data_root_field = "Store.GraphRoot"

    def container(self, name: str) -> Container | None:
        record = self.inspect(name)
        try:
            with parsing_docker_reply():
                return None if record is None else replace(parse_entry(record), engine=self.engine)
        except ActionError:
            raise ActionError(f"podman does not tell of {name}: its record is incomplete") from None

    def inspect(self, name: str) -> Mapping[str, Any] | None:
        """Return podman's record of a container; None if there is none."""
        result = self._call("container", "inspect", name)
        if result.status != 0 and "no such container" in result.stderr.lower():
            return None
        no_answer = ActionError(f"podman does not tell of {name}: {result.error_text}")
        if result.status != 0:
            raise no_answer
        try:
            # Podman also matches a name against the beginning of an ID.
            records = [record for record in json.loads(result.stdout or "[]") if record["Name"] == name]
        except (LookupError, TypeError, ValueError):
            raise no_answer from None
        return records[0] if records else None

    def start(self, container: str) -> CommandResult:
        return self._run(self.start_command(container), self._limit_s)

    def unpause(self, container: str) -> CommandResult:
        return self._call("unpause", container)

    def send_signal(self, container: str, signal: str) -> CommandResult:
        return self._call("kill", "--signal", signal, container)

    def stop(self, container: str, grace_s: int) -> CommandResult:
        return self._call("stop", "--time", str(grace_s), container)

    def clear_restart_policy(self, container: str) -> CommandResult:
        """Podman before 5.1 rejects this."""
        return self._run(self.restart_policy_command(container, "no"), self._limit_s)

    def remove(self, container: str) -> CommandResult:
        return self._call("rm", "--force", container)

    def remove_of_unit(self, unit: str) -> CommandResult:
        return self._call("rm", "--force", f"--filter=label=PODMAN_SYSTEMD_UNIT={unit}")

    def running(self) -> list[Mapping[str, Any]]:
        result = self._call("ps", "--format=json")
        try:
            return list(json.loads(result.stdout or "[]"))
        except (TypeError, ValueError):
            raise ActionError(f"podman does not list its containers: {result.error_text}") from None


CLIENTS: Mapping[str, type[Client]] = {client.engine: client for client in (DockerClient, PodmanClient)}


def client_of(engine: str, run: Run, limit_s: float = LIMIT_S) -> Client:
    """Return the client of an engine. A site's driver may name another program that takes docker's words."""
    return CLIENTS.get(engine, DockerClient)(run, limit_s, (engine,))


def is_pinned(name: str) -> bool:
    """Tell whether a name has a digest. Most engines learn such a name only by a pull, and not by a load."""
    return "@" in name


def name_to_save(name: str, image_id: str) -> str:
    """Return a name for exactly one image: without a tag, `docker save` takes all tags of the repository."""
    has_tag = ":" in name.rpartition("/")[2]
    digits = image_id.removeprefix("sha256:")
    is_id = digits.startswith(name) or name.startswith(digits)
    return name if has_tag or is_id else f"{name}:latest"
