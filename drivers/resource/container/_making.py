"""Does a container still match its section, and how is it recreated?

A container is created once and started for years, while run_args, run_command and a tag's image change. A
label holds a digest of its definition; without the label (earlier releases) only the image is compared. Pure.
"""

from __future__ import annotations

import hashlib
import json
import re
import shlex
from dataclasses import dataclass
from typing import List, Mapping, Optional, Tuple

from opensvc_hb.agent.resource import ActionError
from opensvc_hb.linux.docker_engine import Container, View

from ._run_options import RunOptions, without_values

LABEL = "opensvc.definition"
_OPTIONS_OF_PLACES = ("--volume=", "--mount=", "--tmpfs=")


@dataclass(frozen=True)
class Definition:
    """A container as its section defines it; with `is_conf`, the command is split as by a shell."""

    name: str
    image: str
    options: RunOptions
    command: str
    is_conf: bool = False

    @property
    def name_aside(self) -> str:
        """The name under which a replaced container is kept, with its data outside of volumes."""
        return f"{self.name}.before"

    @property
    def digest(self) -> str:
        return hashlib.sha256(json.dumps([self.options.words, self.command]).encode()).hexdigest()[:16]

    def changes(self, view: View, container: Container) -> str:
        found = []
        image = view.image_called(self.image)
        if image is not None and container.image_id != image.id:
            ids = f"'{container.image_id[:12]}' instead of '{image.id[:12]}'"
            found.append(f"the running container is based on image {ids}")
        label = container.labels.get(LABEL)
        if label is not None and (label != self.digest or self._means_other_words(container)):
            found.append("run_args or run_command have changed since the container was made")
        return ", and ".join(found)

    def create_words(self, view: View, before: Optional[Container]) -> Tuple[str, ...]:
        """Return the arguments of `docker create`; `before` is the container to replace, if any."""
        volumes = self._kept_volumes(before) if before is not None else ()
        label = f"--label={LABEL}={self.digest}"
        own = ("create", "-t", "-i", f"--name={self.name}", label)
        options, _ = without_values(self.options.words)
        return (*own, *options, *volumes, self._image_to_name(view), *self.command_words)

    @property
    def variables(self) -> Mapping[str, str]:
        return without_values(self.options.words)[1]

    @property
    def command_words(self) -> Tuple[str, ...]:
        if not self.command or not self.is_conf:
            return (self.command,) if self.command else ()
        try:
            return tuple(shlex.split(self.command))
        except ValueError as error:
            why = str(error).lower()
            raise ActionError(f"run_command is not words of a shell: {why}: {self.command}") from None

    def explain(self, failure: str) -> str:
        """Add our explanation to docker's error if a whole command was taken for the name of a program."""
        if self.is_conf or len(self.command.split()) < 2 or f'"{self.command}"' not in failure:
            return failure
        remedy = "rename the file to SVC.conf on both nodes, where it is split into words"
        return f"run_command is one argument in SVC.env, and no program has that name: {remedy}: {failure}"

    def _means_other_words(self, container: Container) -> bool:
        """Tell whether the container's command differs from `run_command` as it is split now."""
        try:
            return bool(self.command and container.command) and container.command != self.command_words
        except ActionError:
            return False  # a new container could not be created anyway

    def _image_to_name(self, view: View) -> str:
        """Return the configured image, with an id replaced by a tag, which `docker ps` then shows."""
        image = view.image_called(self.image)
        is_id = image is not None and image.id.startswith(self.image)
        return image.tags[0] if image is not None and is_id and image.tags else self.image

    def _kept_volumes(self, container: Container) -> Tuple[str, ...]:
        """Return options that give a new container the volumes of the old one: its data may be in them."""
        given: List[str] = []
        for word in self.options.words:
            if word.startswith(_OPTIONS_OF_PLACES):
                given += re.split("[:,=]", word)
        volumes = container.own_volumes.items()
        return tuple(f"--volume={name}:{place}" for place, name in volumes if place not in given)
