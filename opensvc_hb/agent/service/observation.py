"""Finds what works for a running service without a declaration, and the line that settles that.

The findings (`linux/tracking/undeclared_processes`) are warnings. They are also recorded, so that only a
successful stop ends the service until the line is written.
Runs in: a worker of the daemon's runner, with each comparison.
"""

import contextlib
import functools
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path

from opensvc_hb.agent.run_tool import run
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.containers.clients import client_of
from opensvc_hb.linux.containers.declared import Containers
from opensvc_hb.linux.containers.docker_engine import QUERY_S, SHORT_ID_DIGITS
from opensvc_hb.linux.containers.private_engine import running_daemons
from opensvc_hb.linux.managers.login_sessions import LOGIN_PROGRAMS
from opensvc_hb.linux.process.table import list_processes, with_descendants
from opensvc_hb.linux.tracking import observed
from opensvc_hb.linux.tracking.application import Application, container_spec
from opensvc_hb.linux.tracking.data_paths import is_below
from opensvc_hb.linux.tracking.service_processes import ServiceProcesses
from opensvc_hb.linux.tracking.undeclared_processes import (
    Place,
    UndeclaredFinder,
    UndeclaredProcess,
    may_be_adopted,
    note_adoption,
)
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding, HoldingKind, names_of
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import printable

WARNINGS_MAX = 5  # for one service; further findings appear when these are settled
_WARNING_CHARS_MAX = 1000


@dataclass(frozen=True)
class Declared:
    """The lines of a service that can settle a finding."""

    applications: Mapping[str, Application]  # by rid
    accepted: tuple[str, ...]  # the words of `accept_differences`
    section: str  # the section that takes that keyword

    def settles(self, found: UndeclaredProcess, name: str) -> bool:
        """Tell whether a line covers a process. The kernel does not show which program has started it."""
        untracked: set[str] = set()
        for application in self.applications.values():
            if found.place.unit in application.node_units:
                return True
            untracked.update(application.untracked)
        if not found.is_descendant and any(fnmatch(name, pattern) for pattern in self.accepted):
            return True
        if found.place.engine:
            return found.place.engine in untracked
        return bool(untracked if found.is_descendant else untracked.difference(LOGIN_PROGRAMS))

    def remedies(self, found: UndeclaredProcess, name: str) -> list[str]:
        """Return the lines to choose from; each is complete, because only a keyword's last line counts."""
        remedies = [self._application_remedy(found, name)] if self.applications else []
        if not found.is_descendant:
            line = " ".join(("accept_differences =", *self.accepted, name))
            condition = "if it is the node's own"
            if found.place.engine:
                condition += ", and may lose the service's volume at each stop"
            remedies.append(f"{condition}, write  {line}  into [{self.section}]")
        return remedies

    def _application_remedy(self, found: UndeclaredProcess, name: str) -> str:
        parents = (rid for rid, application in self.applications.items() if found.origin in application.units)
        rid = next(parents, next(iter(self.applications)))
        application = self.applications[rid]
        prefix = "" if application.has_section else "# opensvc-hb: "
        place = f"[{rid}]" if application.has_section else (application.units or application.command)[0]
        if found.place.engine:
            line = " ".join(("containers =", *map(container_spec, application.containers), name))
            return f"if the service's application starts it, write  {prefix}{line}  into {place}"
        line = " ".join(("untracked =", *application.untracked, name))
        stop = "the unit's ExecStop=" if application.units else "the application's stop"
        remedy = f"if {stop} ends it, write  {prefix}{line}  into {place}"
        return (
            f"write  User=  into the unit instead of su or sudo; or, {remedy}"
            if found.is_descendant
            else remedy
        )


class Observer:
    """One round of observation; `holdings` has those of all services of the node, by svcname."""

    def __init__(self, root: Root, holdings: Mapping[str, Sequence[Holding]]) -> None:
        self._root = root
        self._holdings = holdings
        self._container_names: dict[Place, str] = {}

    def observe(self, svcname: str, declared: Declared, is_busy: Callable[[], bool]) -> list[str]:
        """Record a service's findings, and return their warnings; after an error the last record stays.

        It also stays if `is_busy` reports an action: a stop removes the mounts by which work is found.
        """
        holdings = self._holdings.get(svcname, ())
        findings: dict[str, UndeclaredProcess] = {}
        adopted_ticks = note_adoption(str(self._root.run), svcname, holdings)
        adopted_names = set()  # no warning, but only a successful stop ends them too
        engine_pids = _own_engine_pids(holdings)
        for found in self._finder.find(holdings):
            if found.place.engine and found.place.container_id in self._declared_container_ids:
                continue
            name = self._name_of(found)
            if declared.settles(found, name):
                continue
            if may_be_adopted(found, adopted_ticks) or found.process.pid in engine_pids:
                adopted_names.add(name)
            else:
                findings.setdefault(name, found)
        names = sorted(findings)[:WARNINGS_MAX]
        recorded_names = sorted(adopted_names.union(names))
        if not recorded_names and is_busy():
            return []
        for owner in (svcname, *names_of(holdings, HoldingKind.UNIT)):
            observed.write(str(self._root.run), owner, recorded_names)
        return [_warning(findings[name], name, declared) for name in names]

    @functools.cached_property
    def _finder(self) -> UndeclaredFinder:
        """A finder for the processes that the guardian would kill for no service, containers aside."""
        root = self._root
        processes = list_processes()
        has_scopes = root.top == Path("/")
        search = ServiceProcesses(
            str(root.top), str(root.locks), has_scopes, lambda: processes, runtime=str(root.run)
        )
        search.track(self._holdings, {})
        undeclared = set(processes.values())
        for members in search.find(frozenset(self._holdings)).values():
            undeclared.difference_update(member.process for member in members)
        return UndeclaredFinder(sorted(undeclared))

    @functools.cached_property
    def _declared_container_ids(self) -> frozenset[str]:
        declared = []
        for holdings in self._holdings.values():
            declared += [holding for holding in holdings if holding.kind in CONTAINER_KINDS]
        return frozenset(container.id for container in Containers(declared, run).existing())

    def _name_of(self, found: UndeclaredProcess) -> str:
        """Return the word for a process in a service's file: its container, its unit, or its program."""
        place = found.place
        if not place.engine:
            return "su" if found.is_descendant else re.sub(r"[^\w.@-]", "_", place.unit or found.process.name)
        if place not in self._container_names:
            self._container_names[place] = f"{place.engine}:{_container_name(place)}"
        return self._container_names[place]


def _own_engine_pids(holdings: Sequence[Holding]) -> set[int]:
    """Return a service's own docker daemon and its helpers. They have no tag if the service was adopted."""
    if not names_of(holdings, HoldingKind.GROUP):
        return set()
    processes = list_processes()
    mount_points = names_of(holdings, HoldingKind.MOUNT_POINT)
    daemons = running_daemons(processes.values())
    own_pids = [daemon.process.pid for daemon in daemons if is_below(daemon.data_dir, mount_points)]
    return set(with_descendants(own_pids, processes))


def _container_name(place: Place) -> str:
    """Ask the engine for a container's name; without an answer, return its short ID."""
    name = None
    with contextlib.suppress(ActionError):
        name = client_of(place.engine, run, QUERY_S).container_name(place.container_id)
    return name or place.container_id[:SHORT_ID_DIGITS]


def _warning(found: UndeclaredProcess, name: str, declared: Declared) -> str:
    subject = f"process {found.process.pid} ({found.process.name})"
    if found.place.engine:
        subject = f"container {name}"
    elif found.place.unit:
        subject += f" of {found.place.unit}"
    problem = f"{subject} {found.tie}, but the cluster does not stop it, so it may run on two nodes"
    return printable(f"{problem}: {'; '.join(declared.remedies(found, name))}", _WARNING_CHARS_MAX)
