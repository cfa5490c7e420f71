"""Has an installed agent replace a container whose section or image has changed.

An agent starts the container that exists, and only makes a missing one. So the old container is renamed, as
with the embedded agent. A label cannot be added to an adopted container, so a file records its definition.
Runs in: a worker of the runner; `hbmgr restart`.
"""

import contextlib
from collections.abc import Mapping

from opensvc_hb.agent.adapters.installed_names import AgentContainer
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers.docker_engine import BACKUP_SUFFIX, Container
from opensvc_hb.linux.containers.guests import has_replaced_host
from opensvc_hb.node.state_file import StateFile


class Replacement:
    """The container of one section; each method raises ActionError if its engine fails."""

    def __init__(self, resource: AgentContainer) -> None:
        self._resource = resource
        self._name = resource.container_name
        self._backup_name = self._name + BACKUP_SUFFIX
        self._record = StateFile(resource.records_folder / f"{self._name}.made", dict[str, str], durable=True)
        self._engine = resource.engine_api

    def record_definition(self) -> None:
        """A container that is seen for the first time counts as made from its section."""
        for container in self._resource.existing():
            if self._recorded_definition(container) is None:
                self._record.write({container.id: self._resource.definition})

    def _recorded_definition(self, container: Container) -> str | None:
        return self._record.read({}).get(container.id)

    def make_room(self) -> Mapping[str, str] | None:
        """Before a start: if a new container is to follow an old one, return that one's anonymous volumes."""
        if self._resource.options["rm"] or self._resource.is_restarted:
            return None
        container = self._find(self._name)
        backup = self._find(self._backup_name)
        if container is None:  # a start may have been killed after the rename
            return None if backup is None else backup.anonymous_volumes
        if container.is_alive or not self._is_outdated(container):
            return None
        if backup is not None:
            self._engine.remove(backup.id)
        self._engine.rename(container.id, self._backup_name)
        return container.anonymous_volumes

    def _is_outdated(self, container: Container) -> bool:
        context = self._resource.context
        image_name = self._resource.options["image"]
        image_id = self._engine.image_id(image_name) if image_name else container.image_id
        if image_id is None:
            context.warning(f"{self._name} is started as it was: image {image_name} is not on this node")
            return False
        if image_id != container.image_id:
            change = "its image has changed"
        elif self._recorded_definition(container) not in (None, self._resource.definition):
            change = "its section has changed"
        elif has_replaced_host(container, self._engine.inspect):
            change = "the container whose namespace it shares is new"
        else:
            return False
        context.info(f"{change}: replaced, the one before is kept as {self._backup_name}")
        return True

    def restore(self) -> None:
        """After a start: give the old container its name back if the agent could not make a new one."""
        with contextlib.suppress(ActionError):  # the next start finds the renamed container
            backup = self._find(self._backup_name)
            if backup is not None and self._find(self._name) is None:
                self._engine.rename(backup.id, self._name)

    def _find(self, name: str) -> Container | None:
        """An engine also matches a name against the beginning of an ID."""
        container = self._engine.inspect(name)
        return container if container is not None and container.name == name else None
