"""The resources for those sections of an installed agent that our drivers would misread, or cannot read.

The agent starts and stops them. They tell what they name and hold, and `stop` ends what the agent has left.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Iterator

from opensvc_hb.agent.adapters.installed_programs import AgentProgram
from opensvc_hb.agent.adapters.installed_sections import own_command, units_of_script
from opensvc_hb.agent.config.keywords import Keyword, Names, command, scoped, words
from opensvc_hb.agent.config.named import Named
from opensvc_hb.agent.resource import Occasion, Resource, Severity
from opensvc_hb.agent.service.foreign_resource import ForeignResource
from opensvc_hb.agent.service.prerequisites import UNSEEN_STORAGE_TYPE
from opensvc_hb.agent.service.presence import find_program
from opensvc_hb.agent.support.findings import DriverFinding
from opensvc_hb.parsing.values import Kind

_RUN_OPTIONS = {"--env-file": Names.FILE, "--device": Names.DEVICE}
_address_drivers: dict[type[Resource], type[Resource]] = {}


def _word(name: str, names: Names, *aliases: str) -> Keyword:
    return scoped(name, "", kind=Kind.WORD, names=names, aliases=aliases)


class AgentApplication(AgentProgram):
    """An [app#N]. The agent looks for its programs in the service's folder, and then in PATH."""

    group = "app"
    type_name = "app"
    keywords = (
        scoped("script", "", command, kind=Kind.CALL, names=Names.PROGRAM),
        scoped("start", "", own_command, kind=Kind.CALL, names=Names.PROGRAM),
        scoped("stop", "", own_command, kind=Kind.CALL, names=Names.PROGRAM, is_needed=False),
        scoped("check", "", own_command, kind=Kind.CALL, names=Names.PROGRAM, is_needed=False),
        _word("cwd", Names.DIRECTORY),
        _word("user", Names.USER),
        _word("group", Names.GROUP),
    )
    folder = Path()  # the service's folder `SVC.d`; the builder sets it

    def _path_of(self, program: str) -> str:
        path = self.folder / program
        return str(path) if path.exists() else find_program(program) or str(path)

    def named_by(self, keyword: Keyword) -> Iterator[Named]:
        """Name each program by its path; a link to `hbmgr` also names a unit."""
        for named in super().named_by(keyword):
            if named.kind is not Names.PROGRAM:
                yield named
                continue
            path = self._path_of(named.name)
            yield named._replace(name=path)
            for unit in units_of_script(path):
                yield named._replace(kind=Names.UNIT, name=unit)

    def programs(self) -> tuple[tuple[str, str], ...]:
        names = [keyword.name for keyword in self.keywords if keyword.names is Names.PROGRAM]
        return tuple((name, self._path_of(self.options[name][0])) for name in names if self.options[name])


class AgentContainer(AgentProgram):
    """A container in the system's docker or podman."""

    group = "container"
    type_name = "container"
    keywords = (
        _word("image", Names.IMAGE, "run_image"),
        scoped("name", "", kind=Kind.TEXT),
        scoped("devices", "", words, kind=Kind.WORDS, names=Names.DEVICE),
        scoped("run_args", "", kind=Kind.TEXT),
    )

    def named_by(self, keyword: Keyword) -> Iterator[Named]:
        if keyword.name == "run_args":
            for option, kind in _RUN_OPTIONS.items():
                for path in re.findall(
                    rf"""{option}[=\s]+["']?(/[^\s:"']+)""", self.options["run_args"] or ""
                ):
                    yield Named(kind, path, keyword.name)
            return
        for named in super().named_by(keyword):
            if named.kind is Names.IMAGE:
                yield named._replace(engine=self.options["type"].lower())
            elif named.name.startswith("/"):
                yield named._replace(name=named.name.partition(":")[0])


def address_driver(driver: type[Resource]) -> type[Resource]:
    """Return our driver of addresses, judged by the kernel: it has no record of the agent's start."""
    if driver not in _address_drivers:
        _address_drivers[driver] = type(
            driver.__name__, (ForeignResource, driver), {"__module__": driver.__module__}
        )
    return _address_drivers[driver]


class AgentFlag(ForeignResource):
    """An [fs#N] of the type `flag`, which needs nothing of a node."""

    group = "fs"
    type_name = "fs.flag"


class AgentVolume(ForeignResource):
    """A [volume#N]. The resources in the volume's own file are checked beside it."""

    group = "volume"
    type_name = "volume"
    keywords = (scoped("name", "", kind=Kind.WORD), _word("user", Names.USER), _word("group", Names.GROUP))
    problem = ""  # why that file cannot be read; the loader sets it

    def findings(self, occasion: Occasion) -> Iterator[DriverFinding]:
        if self.problem:
            yield DriverFinding(self.problem, keyword="name")


class Unchecked(AgentProgram):
    """A section, or its `keyword`, that only the agent understands."""

    group = "unchecked"
    type_name = "unchecked"
    keyword = ""

    def findings(self, occasion: Occasion) -> Iterator[DriverFinding]:
        cause = "only the installed agent knows whether it can start here: try it with hbmgr drill"
        yield DriverFinding(cause, "", Severity.UNKNOWN, self.keyword)


class UncheckedStorage(Unchecked):
    """Such a section, if it may bring the devices and the files that other sections name."""

    group = "disk"
    type_name = UNSEEN_STORAGE_TYPE
