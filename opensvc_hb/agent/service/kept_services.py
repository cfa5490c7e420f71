"""Keeps the services that a worker has built, until something changes that they were built from.

A resource remembers what it has seen. So the kept service is only a pattern, whose resources are never asked
anything, and each caller gets new ones. Runs in: a worker of the runner.
"""

from collections.abc import Callable, Hashable, Mapping
from pathlib import Path
from typing import Any

from opensvc_hb.agent.config.late_writes import passed_sections
from opensvc_hb.agent.drivers import is_builtin
from opensvc_hb.agent.resource import Resource
from opensvc_hb.agent.service.model import Service
from opensvc_hb.linux.kernel_files import bytes_of, file_stamp
from opensvc_hb.node.paths import Root
from opensvc_hb.node.tried_disks import read_outcome

# Returns the fields of a context that belong to the new resources, which the list is about to get.
ContextRenewal = Callable[[list[Resource]], Mapping[str, Any]]


class KeptServices:
    """The patterns of one worker."""

    def __init__(self, root: Root) -> None:
        self._root = root
        self._patterns: dict[Hashable, tuple[Service, object]] = {}

    def get(
        self,
        key: Hashable,
        path: Path,
        settings: object,
        build: Callable[[], Service],
        renewal: ContextRenewal,
    ) -> Service:
        """Return the service of a file; `settings` are all else that `build` uses. Raises what that does."""
        content = bytes_of(str(path))  # first, so that an edit during the build counts as a change
        pattern, version = self._patterns.get(key, (None, None))
        if pattern is None or version != (content, settings, self._surroundings(pattern)):
            pattern = build()
            if not all(is_builtin(member.resource) for member in pattern.members):
                return pattern  # a site's driver may have looked at the node
            self._patterns[key] = (pattern, (content, settings, self._surroundings(pattern)))
        return _with_new_resources(pattern, renewal)

    def _surroundings(self, service: Service) -> object:
        """Return the state of the service's scripts, of the site's drivers, and of its disks' trial."""
        etc = self._root.etc
        folders = [f"{etc}/{service.name}.d", f"{etc}/drivers/resource"]
        if file_stamp(folders[-1]):
            folders += [f"{etc}/drivers/resource/{member.group}" for member in service.members]
        outcome = read_outcome(self._root, service.name) if service.of_group("fs", "disk") else None
        return (
            list(map(file_stamp, folders)),
            outcome,
            outcome and passed_sections(self._root, service.config),
        )


def _with_new_resources(pattern: Service, renewal: ContextRenewal) -> Service:
    enabled: list[Resource] = []
    context_fields = renewal(enabled)
    new_resources: dict[str, Resource] = {}
    # A reservation's option names the resource that it protects, so it comes last.
    for member in sorted(pattern.members, key=lambda member: "protects" in member.resource.options):
        old = member.resource
        options = dict(old.options)
        if "protects" in options:
            options["protects"] = new_resources[options["protects"].rid]
        new = new_resources[old.rid] = type(old)(old.rid, options, old.context._replace(**context_fields))
        # The builder has set flags and limits.
        vars(new).update(
            (name, value) for name, value in vars(old).items() if isinstance(value, (bool, float))
        )
    members = tuple(member._replace(resource=new_resources[member.rid]) for member in pattern.members)
    enabled += [member.resource for member in members if not member.disable]
    return pattern._replace(members=members)
