"""Chooses the compose stacks that a command takes. It proposes those that belong to the chosen ones.

Asks this node's engine and compose. Changes nothing.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from itertools import chain
from pathlib import Path

from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.services import former_service
from opensvc_hb.admin.host.units import unit_properties
from opensvc_hb.admin.kinds.compose import ComposeKind
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS
from opensvc_hb.admin.services.stack_sections import ENGINE_CHECK, Keywords
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.parted_stacks import services_by_project
from opensvc_hb.linux.containers import declared
from opensvc_hb.linux.containers.docker_api import EngineDownError
from opensvc_hb.linux.containers.stack import KeptStacks
from opensvc_hb.linux.containers.stack_ties import Footprint, read_footprints
from opensvc_hb.linux.tracking.data_paths import is_below, is_node_folder

# Stacks mount these to look at their node, and do not work together through them.
_SYSTEM_PATH = re.compile(r"/(dev|etc|lib|proc|run|sys|tmp|usr|var/(run|log|lib/docker))(/.*)?")


class StackChooser:
    """The stacks of this node, for one command about one service."""

    kind = APPLICATION_KINDS[ComposeKind.option]

    def __init__(self, session: Session, service: str) -> None:
        self._root = session.root
        self._node = session.node
        self._service = service
        self._operator = session.operator

    @cached_property
    def engine_check(self) -> str:
        """The section that moves the stacks if their engine has died; empty if the engine is no unit."""
        is_a_unit = unit_properties("ActiveState", "docker.service").strip() == "active"
        return ENGINE_CHECK if is_a_unit else ""

    @cached_property
    def footprints(self) -> Mapping[str, Footprint]:
        try:
            return read_footprints(declared.SYSTEM_SOCKET, KeptStacks(str(self._root.var)).all())
        except EngineDownError:  # the drivers report that
            return {}

    @property
    def providers(self) -> dict[str, set[str]]:
        return {project: footprint.providers for project, footprint in self.footprints.items()}

    @cached_property
    def _owners(self) -> Mapping[str, str]:
        return services_by_project(Loader(self._root, self._node))

    @cached_property
    def _free_stacks(self) -> list[Footprint]:
        """The stacks that run here without a service."""
        footprints = [self.footprints[project] for project in sorted(self.footprints)]
        return [each for each in footprints if each.is_running and each.project not in self._owners]

    def all_files(self) -> list[str]:
        """Return the file of each stack that runs here without a service, and name those that have none."""
        files = []
        for stack in self._free_stacks:
            if Path(stack.file).is_file():
                files.append(stack.file)
            else:
                self._operator.report(f"warning: {stack.project} is left out: {stack.file} does not exist")
        return files

    def with_related(self, files: Sequence[str]) -> list[str]:
        """Return these compose files, and those of the related stacks that the operator takes along."""
        related = self._related(self._stacks_of(files))
        if not related:
            return list(files)
        lines = ["These stacks belong together, and work only while they are on one node:"]
        lines += [f"  {project} {reason}" for project, reason in related.items()]
        self._operator.report("\n".join(lines))
        related_files = [self.footprints[project].file for project in related]
        if self._operator.is_interactive and self._operator.confirm(f"Take {', '.join(related)} along?"):
            return [*files, *related_files]
        options = " ".join(compose_options(related_files))
        self._operator.report(f"warning: they will stay on {self._node}; to take them along, add {options}")
        return list(files)

    def _stacks_of(self, files: Sequence[str]) -> list[Footprint]:
        real_files = set(map(os.path.realpath, files))
        return [each for each in self.footprints.values() if os.path.realpath(each.file) in real_files]

    def _related(self, chosen: Sequence[Footprint]) -> dict[str, str]:
        """Return the free stacks that are tied to these, also through each other, with the reason."""
        reasons: dict[str, str] = {}
        pending = list(chosen)
        while pending:
            stack = pending.pop(0)
            for other in self._free_stacks:
                is_new = other not in chosen and other.project not in reasons and Path(other.file).is_file()
                shared = _shared(stack, other) if is_new else None
                if shared is not None:
                    reasons[other.project] = f"shares {shared} with {stack.project}"
                    pending.append(other)
        return reasons

    def services_to_follow(self, files: Sequence[str]) -> list[str]:
        """Name the other services that have related stacks; return those that the new one is to follow."""
        leaders = []
        for service, reason in dict(self._related_services(files)).items():
            self._operator.report(f"warning: {reason} of the service {service}, and a move would part them")
            question = f"Let {self._service} always run on the node of {service} (hard_affinity)?"
            if self._operator.is_interactive and self._operator.confirm(question):
                leaders.append(service)
            else:
                options = " ".join(compose_options(files))
                self._operator.report(f"To make them one service instead: hbmgr add {service} {options}")
        return leaders

    def _related_services(self, files: Sequence[str]) -> Iterator[tuple[str, str]]:
        for stack in self._stacks_of(files):
            for other in self.footprints.values():
                shared = stack.shared_with(other) if other is not stack else None
                if shared is not None and self._owners.get(other.project, self._service) != self._service:
                    yield self._owners[other.project], f"{stack.project} shares {shared} with {other.project}"

    def keywords_of(self, files: Sequence[str]) -> list[Keywords]:
        """Return the keywords that give each stack again; compose is asked about several at a time."""
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            stacks = list(pool.map(self._keywords_of_file, files))
        files_by_project: dict[str, str] = {}
        for file, stack in zip(files, stacks):
            project = stack["project"]
            if project in self._owners:
                raise Refused(f"the stack {project} belongs to the service {self._owners[project]}")
            if files_by_project.setdefault(project, file) != file:
                both = f"{files_by_project[project]} and {file}"
                raise Refused(f"{both} are files of one project, {project}: name only its first file")
        return stacks

    def _keywords_of_file(self, file: str) -> Keywords:
        keywords = {"file": file, **self.kind.existing(file)}
        if Path(file).is_file():
            return keywords
        former = former_service(self._root, self._node, file)
        if former is None or not former.keywords.get("project"):
            raise Refused(f"{file} is no file on {self._node}: name the stack's compose file")
        return {**former.keywords, "file": file}  # the file is on the disk of a removed service


def compose_options(files: Sequence[str]) -> list[str]:
    return list(chain.from_iterable(("--compose", file) for file in files))


def _shared(stack: Footprint, other: Footprint) -> str | None:
    return stack.shared_with(other) or _shared_directory(stack, other) or _shared_directory(other, stack)


def _shared_directory(writer: Footprint, reader: Footprint) -> str | None:
    """Name a directory that moves with `writer`, and that `reader` would no longer find."""
    for folder in sorted(writer.written_paths):
        is_data = not (is_node_folder(folder) or _SYSTEM_PATH.fullmatch(folder))
        if is_data and any(is_below(path, [folder]) for path in reader.paths):
            return f"the directory {folder}"
    return None
