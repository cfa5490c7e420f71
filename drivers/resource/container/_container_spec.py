"""Tells whether a container still matches its section, and recreates it.

A container is created once and started for years, while run_args, run_command and a tag's image change. A
label holds a digest of its definition; without the label (earlier releases) only the image is compared. Pure.
"""

import hashlib
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass

from opensvc_hb.agent.resource import ActionError, shell_words
from opensvc_hb.linux.containers.docker_engine import BACKUP_SUFFIX, Container, Snapshot

from ._run_options import RunOptions, split_env_values

DIGEST_LABEL = "opensvc.definition"
_MOUNT_OPTIONS = ("--volume=", "--mount=", "--tmpfs=")


@dataclass(frozen=True)
class ContainerSpec:
    """A container as its section defines it; with `is_conf`, the command is split as by a shell."""

    name: str
    image: str
    options: RunOptions
    command: str
    is_conf: bool = False

    @property
    def backup_name(self) -> str:
        return self.name + BACKUP_SUFFIX

    @property
    def digest(self) -> str:
        return hashlib.sha256(json.dumps([self.options.args, self.command]).encode()).hexdigest()[:16]

    def changes(self, engine_state: Snapshot, container: Container) -> str:
        change_texts = []
        image = engine_state.find_image(self.image)
        if image is not None and container.image_id != image.id:
            image_ids_text = f"'{container.image_id[:12]}' instead of '{image.id[:12]}'"
            change_texts.append(f"the running container is based on image {image_ids_text}")
        stored_digest = container.labels.get(DIGEST_LABEL)
        if stored_digest is not None and (stored_digest != self.digest or self._command_differs(container)):
            change_texts.append("run_args or run_command have changed since the container was made")
        return ", and ".join(change_texts)

    def is_unlike(self, container: Container) -> bool:
        """Tell whether somebody else has made a container with another command; a start would keep it."""
        return DIGEST_LABEL not in container.labels and self._command_differs(container)

    def create_args(self, engine_state: Snapshot, old_container: Container | None) -> tuple[str, ...]:
        """Return the arguments of `docker create`; `old_container` is the container to replace, if any."""
        volumes = self._kept_volumes(old_container) if old_container is not None else ()
        label_option = f"--label={DIGEST_LABEL}={self.digest}"
        base_args = ("create", "-t", "-i", f"--name={self.name}", label_option)
        options, _ = split_env_values(self.options.args)
        return (*base_args, *options, *volumes, self._image_argument(engine_state), *self.command_args)

    @property
    def variables(self) -> Mapping[str, str]:
        return split_env_values(self.options.args)[1]

    @property
    def command_args(self) -> tuple[str, ...]:
        if not self.command or not self.is_conf:
            return (self.command,) if self.command else ()
        try:
            return tuple(shell_words(self.command))
        except ValueError as error:
            reason = str(error).lower()
            raise ActionError(f"run_command is not words of a shell: {reason}: {self.command}") from None

    def explain(self, failure: str) -> str:
        """Add our explanation to docker's error if a whole command was taken for the name of a program."""
        if self.is_conf or len(self.command.split()) < 2 or f'"{self.command}"' not in failure:
            return failure
        remedy = "rename the file to SVC.conf on both nodes, where it is split into words"
        return f"run_command is one argument in SVC.env, and no program has that name: {remedy}: {failure}"

    def _command_differs(self, container: Container) -> bool:
        try:
            return bool(self.command and container.command) and container.command != self.command_args
        except ActionError:
            return False  # an invalid run_command could not create a new container anyway

    def _image_argument(self, engine_state: Snapshot) -> str:
        """Return the configured image, with an id replaced by a tag, which `docker ps` then shows."""
        image = engine_state.find_image(self.image)
        is_image_id = image is not None and image.id.startswith(self.image)
        return image.tags[0] if image is not None and is_image_id and image.tags else self.image

    def _kept_volumes(self, container: Container) -> tuple[str, ...]:
        """Return options that give a new container the volumes of the old one: its data may be in them."""
        mount_targets: list[str] = []
        for arg in self.options.args:
            if arg.startswith(_MOUNT_OPTIONS):
                mount_targets += re.split("[:,=]", arg)
        volumes = container.anonymous_volumes.items()
        return tuple(f"--volume={name}:{path}" for path, name in volumes if path not in mount_targets)
