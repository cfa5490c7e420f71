"""What belongs to an application besides its own processes? Only what is declared, looked up at each need.

That is: the containers that the keyword `containers` lists; the units that the application's unit pulls in
(`unit_graph`); the containers that an `ExecStart` of those units names (`container_commands`); and what those
units have declared since their start (`former_holdings`). Only these are stopped or changed. Any other work
that goes to another manager is only reported (`hand_offs`).
Runs in: the process of an action or a query. A method that asks a manager raises ActionError without answer.
"""

from __future__ import annotations

import contextlib
import functools
import math
import re
from pathlib import Path
from typing import Callable, Dict, Iterable, Iterator, List, Mapping, NamedTuple, Sequence, Tuple

from opensvc_hb.errors import ActionError, HbError
from opensvc_hb.linux import external_manager, former_holdings, unit_groups
from opensvc_hb.linux.container_commands import ContainerCommand, container_command
from opensvc_hb.linux.containers import STOPS_WITHIN_S, Containers
from opensvc_hb.linux.docker_engine import starts_by_itself
from opensvc_hb.linux.external_manager import ReportedState, Say
from opensvc_hb.linux.hand_offs import HandOff, Reader, script_text
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.systemd_unit import Run, Unit
from opensvc_hb.linux.unit_drop_ins import DropIns
from opensvc_hb.linux.unit_file import UnitFile
from opensvc_hb.linux.unit_graph import UnitGraph
from opensvc_hb.ownership import CONTAINER_KINDS, UNIT_KINDS, Holding, HoldingKind, identity_of

UNDECLARED = "which the cluster does not follow, so it may run on two nodes"
_CONTAINER = re.compile(r"(?:(docker|podman|compose):)?([A-Za-z0-9][\w.-]*)")
_COMMENT = re.compile(r"^\s*#\s*opensvc-hb:\s*(\w+)\s*=(.*)$", re.MULTILINE)


def container_list(text: str) -> Tuple[Holding, ...]:
    """Parse the keyword `containers`; raises ValueError."""
    found = []
    for word in text.replace(",", " ").split():
        parts = _CONTAINER.fullmatch(word)
        if parts is None:
            raise ValueError(f"'{word}' is not NAME, docker:NAME, podman:NAME or compose:PROJECT")
        if parts[2] in ("NAME", "PROJECT"):
            raise ValueError(f"replace {parts[2]} by the name that `docker ps` or `docker compose ls` shows")
        is_project = parts[1] == "compose"
        kind = HoldingKind.PROJECT if is_project else HoldingKind.CONTAINER
        found.append(Holding(kind, parts[2] if is_project else word))
    return tuple(found)


def _is_container(word: str) -> bool:
    return _CONTAINER.fullmatch(word) is not None and word.rpartition(":")[2] not in ("NAME", "PROJECT")


def _word_of(thing: Holding) -> str:
    return f"compose:{thing.name}" if thing.kind is HoldingKind.PROJECT else thing.name


def unit_list(text: str) -> Tuple[str, ...]:
    """Parse the keyword `node_units`."""
    words = text.replace(",", " ").split()
    return tuple(word if word.endswith((*UNIT_KINDS, ".target")) else f"{word}.service" for word in words)


class Application(NamedTuple):
    """What a service declares of one application."""

    units: Tuple[str, ...] = ()  # the application's unit, and the unit that it triggers
    command: Tuple[str, ...] = ()  # the start command, if there is no unit
    containers: Tuple[Holding, ...] = ()
    node_units: Tuple[str, ...] = ()
    untracked: Tuple[str, ...] = ()  # programs whose work the application's own stop is trusted to stop
    # False if no section can have these keywords: they are then read from comments in the script or unit
    has_section: bool = True


class Belongings:
    """The units and containers of one application. `graph` may be replaced by one that others share."""

    def __init__(self, application: Application, runtime: str, run: Run) -> None:
        self.units = application.units
        self.graph = UnitGraph(run)
        self._given = application
        self._runtime = runtime
        self._run = run

    # -- declared units and containers -----------------------------------------------------------

    @functools.cached_property
    def _declared(self) -> Application:
        given = self._given
        if given.has_section:
            return given
        text = self._file(self.units[0]).text if self.units else script_text(given.command[0])
        lines: Dict[str, str] = {}
        for keyword, value in _COMMENT.findall(text):
            lines[keyword] = f"{lines.get(keyword, '')} {value}"
        words = lines.get("containers", "").replace(",", " ").split()
        return given._replace(  # an invalid name declares nothing, so its alarm remains
            containers=container_list(" ".join(filter(_is_container, words))),
            node_units=unit_list(lines.get("node_units", "")),
            untracked=tuple(lines.get("untracked", "").replace(",", " ").split()),
        )

    @functools.cached_property
    def pulled_in(self) -> List[str]:
        former = [thing.name for thing in self._former(self.units, (HoldingKind.PULLED_UNIT,))]
        return self.graph.pulled_in(self.units, self._declared.node_units, former) if self.units else []

    def of_the_boot(self) -> List[str]:
        """Return the units that the application needs, but that stay on each node as the boot starts them."""
        return self.graph.of_the_boot((*self.units, *self.pulled_in), self._declared.node_units)

    def _former(self, units: Iterable[str], kinds: Sequence[HoldingKind]) -> Iterator[Holding]:
        return (it for unit in units for it in former_holdings.read(self._runtime, unit) if it.kind in kinds)

    def _file(self, unit: str) -> UnitFile:
        return UnitFile(unit, self.graph.listed(unit, "FragmentPath", "DropInPaths"))

    def _commands(self, units: Iterable[str]) -> Iterator[ContainerCommand]:
        """Yield the `ExecStart` lines that declare containers; root cannot see those of a user's podman."""
        for file in map(self._file, units):
            for argv in filter(None, file.commands("ExecStart")):
                found = container_command(argv, file.folder, file.variables)
                is_users = found and found.engine == "podman" and file.last("User") not in ("", "root")
                if found is not None and found.declares and not is_users:
                    yield found

    def containers_of(self, units: Sequence[str]) -> Tuple[Holding, ...]:
        now = (thing for command in self._commands(units) for thing in command.started)
        return tuple(dict.fromkeys((*now, *self._former(units, CONTAINER_KINDS))))

    @property
    def own_containers(self) -> Tuple[Holding, ...]:
        """The containers that no other service may have: all but those of the units that are pulled in."""
        return (*self._declared.containers, *self.containers_of(self.units))

    @functools.cached_property
    def lasting_containers(self) -> Tuple[Holding, ...]:
        """The containers that no unit's state reflects, and whose restart policy the cluster replaces."""
        if not all(unit.endswith(".service") for unit in self.units):  # a timer's containers come and go
            return ()
        units = [
            it for it in (*self.units, *self.pulled_in) if any(each.stays for each in self._commands([it]))
        ]
        return (*self._declared.containers, *self.containers_of(units))

    @property
    def restarts_container(self) -> bool:
        """Whether the unit runs a container, and has a `Restart=` that the cluster's drop-in overrides."""
        return any(
            set(file.values("Restart")) - {"no"}
            and any(argv and argv[0].endswith(("docker", "podman")) for argv in file.commands("ExecStart"))
            for file in map(self._file, self.units)
        )

    @functools.cached_property
    def holdings(self) -> Tuple[Holding, ...]:
        return (
            *(Holding(HoldingKind.UNIT, unit) for unit in self.units),
            *(Holding(HoldingKind.PULLED_UNIT, unit) for unit in self.pulled_in),
            *self.own_containers,
            *self.containers_of(self.pulled_in),
        )

    def _all_containers(self) -> Containers:
        return Containers([thing for thing in self.holdings if thing.kind in CONTAINER_KINDS], self._run)

    # -- hand-offs found by patterns -------------------------------------------------------------

    @functools.cached_property
    def hand_offs(self) -> Tuple[HandOff, ...]:
        command = self._given.command
        found = [*Reader(command[0]).of_command(command)] if command else []
        for unit in (*self.units, *self.pulled_in):
            file = self._file(unit)
            reader = Reader(unit, file.folder, file.variables)
            if file.last("PAMName"):
                found.append(HandOff(unit, "PAMName", remedy="the unit without PAMName="))
            for argv in file.commands("ExecStartPre", "ExecStart", "ExecStartPost"):
                found += reader.of_command(argv)
        return tuple(dict.fromkeys(found))

    def _uncovered(self, of_service: Callable[[], Iterable[Holding]]) -> List[HandOff]:
        """Return the hand-offs that no declaration covers; `of_service` returns all that the service has."""
        found = self.hand_offs
        node_units = (Holding(HoldingKind.UNIT, unit) for unit in self._declared.node_units)
        known = set(map(identity_of, (*self.holdings, *of_service(), *node_units))) if found else set()

        def is_covered(each: HandOff) -> bool:
            # If the command does not show the container's name, trust the keyword `containers`.
            is_hidden = each.thing is None or each.thing.name.startswith("?")
            is_believed = is_hidden and each.remedy.startswith("containers") and self._declared.containers
            return bool(is_believed) or (each.thing is not None and identity_of(each.thing) in known)

        return [each for each in found if not is_covered(each)]

    def unseen(self, of_service: Callable[[], Iterable[Holding]]) -> Tuple[Holding, ...]:
        """Return a holding for each manager that may run something that the guardian cannot see."""
        programs = (*self._declared.untracked, *(each.program for each in self._uncovered(of_service)))
        return tuple(Holding(HoldingKind.UNSEEN, program) for program in dict.fromkeys(programs))

    def _undeclared(self, of_service: Callable[[], Iterable[Holding]]) -> Iterator[str]:
        """Yield a message with the line to write for each hand-off that is neither declared nor accepted."""
        has_section = self._given.has_section
        found = [each for each in self._uncovered(of_service) if each.program not in self._declared.untracked]
        # Of two lines with one keyword only the last counts, so each message has the whole line.
        missing = (each.remedy.partition("= ")[2] for each in found if each.remedy.startswith("containers"))
        containers = " ".join(dict.fromkeys((*map(_word_of, self._declared.containers), *missing)))
        untracked = " ".join(dict.fromkeys(self._declared.untracked))
        stop = "the unit's ExecStop=" if self.units else "the application's stop"
        for each in found:
            prefix = "" if has_section else "# opensvc-hb: "
            place = "this section" if has_section else (self.units or self._given.command)[0]
            remedy = each.remedy if has_section or not each.remedy.startswith("a section") else ""
            if remedy.startswith("containers"):
                remedy = f"{prefix}containers = {containers}  into {place}"
            accepted = f"{untracked} {each.program}".strip()
            yield (
                f"{each.source} starts {each.thing or 'work'} through {each.program}, {UNDECLARED}: "
                f"{f'write  {remedy}; or, ' if remedy else ''}"
                f"if {stop} ends it, write  {prefix}untracked = {accepted}  into {place}"
            )

    def dangers(self, of_service: Callable[[], Iterable[Holding]]) -> Tuple[str, ...]:
        """Return the undeclared hand-offs, and the containers that their engine would start by itself."""
        found: List[str] = []
        with contextlib.suppress(ActionError):  # the status reports a manager that does not answer
            found += self._undeclared(of_service)
            for each in self._all_containers().found():
                found += starts_by_itself(each)
        return tuple(found)

    # -- while the application runs --------------------------------------------------------------

    def prepare(self, svcname: str, found: Mapping[str, str], is_guarded: bool) -> None:
        """Permit a start of the unit that `found` describes; with `is_guarded`, write missing drop-ins."""
        if is_guarded:
            drop_ins = DropIns(self._runtime, self._run)
            if found.get("NeedDaemonReload") == "yes":  # the unit may pull in others now
                drop_ins.reload()
                self.graph = UnitGraph(self._run)
                for cached in ("pulled_in", "holdings", "lasting_containers"):
                    vars(self).pop(cached, None)
            drop_ins.ensure(self.holdings, svcname, found)
        for unit in (*self.units, *self.pulled_in):
            unit_groups.permit(self._runtime, unit, svcname)

    def adopt(self, svcname: str) -> None:
        """If the application's unit runs here, permit all its units: a restart would otherwise stop them."""
        with contextlib.suppress(OSError, ActionError):  # the next status tries again
            pulled_in = self.pulled_in  # first, because systemd may take seconds to answer
            is_permitted = any(map(self._is_permitted, self.units))

            def runs() -> bool:
                return any(map(self._is_permitted if is_permitted else unit_groups.processes_of, self.units))

            wanted = pulled_in if is_permitted else (*self.units, *pulled_in)
            new = [unit for unit in wanted if not self._is_permitted(unit)] if runs() else []
            for unit in new:
                unit_groups.permit(self._runtime, unit, svcname)
            if new and not runs():  # a stop or the guardian came between: `Restart=` must find no permit
                unit_groups.withdraw(self._runtime, new)

    def protect(self, svcname: str) -> None:
        """Permit the units that were pulled in after the start, and remove the restart policies."""
        self.adopt(svcname)
        pulled = [Holding(HoldingKind.PULLED_UNIT, unit) for unit in self.pulled_in]
        for unit in filter(self._is_permitted, (*self.units, *self.pulled_in)):
            more = pulled if unit in self.units else ()
            former_holdings.note(self._runtime, unit, (*self.containers_of([unit]), *more))
        self._all_containers().take_policies()

    def crashed(self, svcname: str, must_run: bool) -> Tuple[str, bool]:
        """Return which container has failed since the service's start, and whether it was a clean stop.

        With `must_run` it is also a failure if none runs.
        """
        since = math.inf  # without a start, a container that has failed may be from any time
        with contextlib.suppress(OSError):
            since = Path(f"{self._runtime}/{svcname}.started").stat().st_mtime
        containers = Containers(self.lasting_containers, self._run)
        answer = containers.ask(since)
        if answer.says is ReportedState.UNKNOWN:
            raise ActionError(answer.why)
        is_missed = answer.says is ReportedState.DOWN and (must_run or containers.has_failed)
        why = answer.why or f"nothing of {containers.name} runs"
        return why if is_missed and self.lasting_containers else "", containers.was_stopped

    # -- stop ------------------------------------------------------------------------------------

    def _is_permitted(self, unit: str) -> bool:
        return unit_groups.is_permitted(self._runtime, unit)

    def _unshared(self) -> List[str]:
        """Return the units that are pulled in, except those that another service needs now."""
        graph = UnitGraph(self._run)
        return [unit for unit in self.pulled_in if not graph.is_needed(unit, self.units, self._is_permitted)]

    def withdraw(self) -> List[str]:
        """Forbid any further start of the units; return those of them that were pulled in."""
        unit_groups.withdraw(self._runtime, self.units)
        units = self._unshared()
        unit_groups.withdraw(self._runtime, units)
        return units

    def held(self) -> Tuple[str, ...]:
        """Return the containers and the pulled-in units that still run."""
        units = self._unshared()
        containers = (*self.own_containers, *self.containers_of(units))
        return (
            *(f"unit {unit}" for unit in units if unit_groups.processes_of(unit)),
            *(str(each) for each in containers if Containers([each], self._run).processes()),
        )

    def stop(self, until: float, say: Say) -> None:
        """After the application's own stop, stop all that belongs to it; kill what remains at `deadline`."""
        units = self.withdraw()
        try:
            self._stop_containers(self.own_containers, until, say)
            for unit in units:
                if unit_groups.processes_of(unit):
                    say(f"stop {unit}, which {self.units[0]} pulls in")
                thing = Unit(unit, self._run)
                with contextlib.suppress(HbError):  # cancels a queued start; the stop below retries
                    thing.order_stop()
                external_manager.stop(thing, until, say)
                self._stop_containers(self.containers_of([unit]), until, say)
        except external_manager.NotDoneError as error:
            raise ActionError(str(error)) from error
        former_holdings.forget(self._runtime, (*self.units, *units))

    def must_have_ended(self, unit: Unit, at_once: bool, of_service: Callable[[], Iterable[Holding]]) -> None:
        """Raise ActionError if the unit has untracked work, and its own stop has failed or was killed."""
        unseen = self.unseen(of_service)
        found = unit.shown() if unseen else {}
        # Many programs answer SIGTERM with an exit status; with `at_once` the guardian may have caused it.
        is_usual = found.get("Result") == "exit-code" and found.get("ExecMainStatus") != "0" and not at_once
        if found.get("ActiveState") == "failed" and not is_usual:
            what = f"the {unseen[0]} may still run; end it, then stop the service again"
            raise ActionError(f"the stop of {unit.name} has failed ({found.get('Result')}), so {what}")

    def _stop_containers(self, declared: Sequence[Holding], until: float, say: Say) -> None:
        containers = Containers(declared, self._run)
        containers.take_policies()
        alive = [each for each in containers.found() if each.is_alive]
        if alive or containers.processes():
            say(f"stop {containers.name}, which the application's own stop has left")
            grace_s = max([STOPS_WITHIN_S, *(each.stop_grace_s or 0 for each in alive)])
            external_manager.stop(containers, min(until, boottime() + grace_s), say)
