"""Finds the processes that stand for a running service, and tells whether somebody has ordered one's end.

The answers choose when the service is checked; a start script's stop is also recorded.
Runs in: the daemon's thread `failures`.
"""

import contextlib
import functools
import os
import re
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from opensvc_hb.errors import ActionError, HbError
from opensvc_hb.linux.containers.declared import SYSTEM_SOCKET, Containers
from opensvc_hb.linux.containers.docker_engine import Container, Engine
from opensvc_hb.linux.kernel_files import all_pids, bytes_of, command_line, real_uid, text_of
from opensvc_hb.linux.managers.package_manager import busy_packager
from opensvc_hb.linux.managers.systemd_unit import Run, Unit
from opensvc_hb.linux.managers.unit_groups import template_of, unit_of_group, units_of
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.programs import Program
from opensvc_hb.linux.process.table import Process, list_user_processes, read_pid, ticks_now
from opensvc_hb.linux.process.terminate import is_our_cmd
from opensvc_hb.linux.tracking import stop_notes
from opensvc_hb.linux.tracking.ended_programs import successors_of
from opensvc_hb.linux.tracking.process_tags import has_tag
from opensvc_hb.linux.tracking.service_processes import ServiceProcesses
from opensvc_hb.linux.tracking.undeclared_processes import UndeclaredFinder
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding, HoldingKind, names_of
from opensvc_hb.node.paths import Root

PROCESSES_MAX = 64  # for each service; the oldest ones count
_ORDER_WORDS = frozenset({"stop", "restart", "try-restart", "force-reload"})
_ORDER_AGE_MAX_TICKS = 120 * os.sysconf("SC_CLK_TCK")  # a daemon may keep the arguments of its start script


class MainProcess(NamedTuple):
    """A process of a service whose parent is not the service's."""

    process: Process
    unit: str = ""
    container: Container | None = None
    uid: int = 0


def run_query(environment: Mapping[str, str], argv: Sequence[str], limit_s: float) -> CommandResult:
    """Ask a manager from a thread of the daemon; raises ActionError."""
    try:
        return Program(argv, environment, folder="/").run(limit_s)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ActionError(f"{argv[0]} does not answer") from error


class _AdoptedPrograms:
    """Guesses the programs of start scripts that somebody else has run. Their end only causes a check."""

    def __init__(self, runtime: str) -> None:
        self._runtime = runtime

    def of_service(self, svcname: str, holdings: Sequence[Holding]) -> Iterator[Process]:
        if all(has_tag(self._runtime, svcname, rid) for rid in names_of(holdings, HoldingKind.LAUNCHER)):
            return
        name = svcname.partition("@")[0]
        yield from (process for process, names in self._daemons.items() if name in names)
        yield from (found.process for found in self._finder.find(holdings))

    @functools.cached_property
    def _daemons(self) -> dict[Process, set[str]]:
        """The orphans, with the names that an agent may have left in their groups and environments."""
        daemons = {}
        for process in list_user_processes().values():
            if process.parent == 1 and process.alive:
                groups = re.findall(r"/([^/\n]+?)(?:\.slice)?(?=/)", text_of(f"/proc/{process.pid}/cgroup"))
                variables = bytes_of(f"/proc/{process.pid}/environ").decode(errors="replace")
                daemons[process] = {*groups, *re.findall(r"OPENSVC_SVCNAME=([^\0]+)", variables)}
        return daemons

    @functools.cached_property
    def _finder(self) -> UndeclaredFinder:
        return UndeclaredFinder(self._daemons)


class MainProcesses:
    """Asks the kernel and the managers of this node."""

    def __init__(self, root: Root, run: Run) -> None:
        self._search = ServiceProcesses(str(root.top), "", has_scopes=False, runtime=str(root.run))
        self._runtime_dir = str(root.run)
        self._run = run

    def find(self, holdings: Mapping[str, Sequence[Holding]]) -> dict[str, list[MainProcess]]:
        containers: list[Container] = []
        ids: dict[Holding, list[str]] = {}
        for service_holdings in holdings.values():
            for holding in service_holdings:
                existing = self._containers_of(holding)
                containers += existing
                ids[holding] = [container.id for container in existing]
        self._search.track(holdings, ids)
        found = {}
        adopted = _AdoptedPrograms(self._runtime_dir)
        members = self._search.find(frozenset(holdings))
        for svcname in holdings:
            tracked = {member.process for member in members.get(svcname, ())}
            tracked.update(successors_of(self._runtime_dir, svcname))  # one that a person started has no tag
            tracked.update(adopted.of_service(svcname, holdings[svcname]))
            processes = [process for process in tracked if not is_our_cmd(command_line(process.pid))]
            pids = {process.pid for process in processes}
            tops = [process for process in processes if process.parent not in pids]
            tops.sort(key=lambda process: (process.started_ticks, process.pid))
            units = units_of(holdings[svcname])
            found[svcname] = [_describe(process, units, containers) for process in tops[:PROCESSES_MAX]]
        return found

    def _containers_of(self, holding: Holding) -> list[Container]:
        if holding.kind in CONTAINER_KINDS:
            with contextlib.suppress(HbError):  # the status reports an engine that does not answer
                return Containers([holding], self._run).existing()
        return []

    def was_ordered_to_end(self, svcname: str, ended: MainProcess) -> bool:
        """Tell whether a person or a tool is restarting or replacing the program; raises HbError."""
        if ended.container is not None and ended.container.engine == "docker":
            return Engine(SYSTEM_SOCKET).has_sent_stop_signal(ended.container)
        if ended.unit:
            return bool(Unit(ended.unit, self._run).properties().get("Job"))
        # No manager knows of an order to a start script, but its command still runs.
        callers = [pid for pid in all_pids() if _is_stop_command(pid)]
        # Any user can give a process the arguments of a stop, also one that runs as root by setuid.
        commands = [command_line(pid) for pid in callers if real_uid(pid) in (0, ended.uid)]
        stopped = _scripts_called_with("stop", commands) - _scripts_called_with("restart", commands)
        with contextlib.suppress(OSError):  # the end then counts as a failure
            stop_notes.note(self._runtime_dir, svcname, stopped)
        return bool(commands or busy_packager())


def _describe(process: Process, units: Sequence[str], containers: Sequence[Container]) -> MainProcess:
    cgroups = text_of(f"/proc/{process.pid}/cgroup")
    container = next((container for container in containers if container.id in cgroups), None)
    for unit in map(unit_of_group, cgroups.splitlines()):
        if unit in units or template_of(unit) in units:
            return MainProcess(process, unit, container)
    return MainProcess(process, "", container, real_uid(process.pid) or 0)


def _scripts_called_with(verb: str, commands: Sequence[Sequence[str]]) -> set[str]:
    names: set[str] = set()
    for argv in commands:
        names.update(word.rpartition("/")[2] for word, following in pairwise(argv) if following == verb)
    return names - {""}


def _is_stop_command(pid: int) -> bool:
    if _ORDER_WORDS.isdisjoint(command_line(pid)[1:]):
        return False
    process = read_pid(pid)
    return process is not None and ticks_now() - process.started_ticks < _ORDER_AGE_MAX_TICKS
