"""What belongs to an application besides its own processes? Only what is declared, looked up at each need.

That is: the containers that the keyword `containers` lists; the units that the application's unit pulls in
(`managers/unit_graph`); the containers that an `ExecStart` of those units names (`containers/commands`); and
what those units have declared since their start (`former_holdings`). Only these are stopped or changed. Any
other work that goes to another manager is only reported (`hand_offs`).
Runs in: the process of an action or a query. A method that asks a manager raises ActionError without answer.
"""

from __future__ import annotations

import contextlib
import functools
import math
import re
from pathlib import Path
from typing import Callable, Iterable, Iterator, Mapping, NamedTuple, Optional, Sequence

from opensvc_hb.errors import ActionError, HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.commands import (
    ComposeCall,
    ContainerCommand,
    container_command,
    parse_variables,
)
from opensvc_hb.linux.containers.declared import Containers, total_grace_s
from opensvc_hb.linux.containers.docker_engine import restart_warnings
from opensvc_hb.linux.containers.unit_project import ProjectAnswer, ProjectQuery
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers import external_manager, unit_groups, unit_ties
from opensvc_hb.linux.managers.external_manager import LogLine, ReportedState
from opensvc_hb.linux.managers.login_sessions import LOGIN_PROGRAMS, may_have_session
from opensvc_hb.linux.managers.systemd_unit import Run, Unit
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.managers.unit_settings import Command, UnitSettings
from opensvc_hb.linux.managers.unit_stop import StopRecord, UnprovenStopError, stop_failure
from opensvc_hb.linux.tracking import former_holdings, observed
from opensvc_hb.linux.tracking.escaped import escaped_from, wait_for_escaped
from opensvc_hb.linux.tracking.hand_offs import HandOff, HandOffScanner, script_text
from opensvc_hb.node.ownership import CONTAINER_KINDS, UNIT_SUFFIXES, Holding, HoldingKind, identity_of

TIE_ADVICE = "node_units = "  # a part of each alarm about a tie
UNDECLARED = "which the cluster does not follow, so it may run on two nodes"
_END_BY_HAND = "which no further stop ends: end it by hand"  # systemd runs ExecStop= only once
_CONTAINER_SPEC = re.compile(r"(?:(docker|podman|compose):)?([A-Za-z0-9][\w.-]*)")
_RESTART_LINE = re.compile(r"^\s*Restart\s*=[ \t]*(always|on-)", re.MULTILINE)
_KEYWORD_COMMENT = re.compile(r"^\s*#\s*opensvc-hb:\s*(\w+)\s*=(.*)$", re.MULTILINE)


def container_list(config_text: str) -> tuple[Holding, ...]:
    """Parse the keyword `containers`; raises ValueError."""
    holdings = []
    for word in config_text.replace(",", " ").split():
        match = _CONTAINER_SPEC.fullmatch(word)
        if match is None:
            raise ValueError(f"'{word}' is not NAME, docker:NAME, podman:NAME or compose:PROJECT")
        if match[2] in ("NAME", "PROJECT"):
            raise ValueError(f"replace {match[2]} by the name that `docker ps` or `docker compose ls` shows")
        is_project = match[1] == "compose"
        holding_kind = HoldingKind.PROJECT if is_project else HoldingKind.CONTAINER
        holdings.append(Holding(holding_kind, match[2] if is_project else word))
    return tuple(holdings)


def _is_container_spec(word: str) -> bool:
    return _CONTAINER_SPEC.fullmatch(word) is not None and word.rpartition(":")[2] not in ("NAME", "PROJECT")


def container_spec(holding: Holding) -> str:
    return f"compose:{holding.name}" if holding.kind is HoldingKind.PROJECT else holding.name


def unit_list(config_text: str) -> tuple[str, ...]:
    """Parse the keyword `node_units`."""
    words = config_text.replace(",", " ").split()
    return tuple(word if word.endswith((*UNIT_SUFFIXES, ".target")) else f"{word}.service" for word in words)


def _guessed_variables(settings: UnitSettings) -> dict[str, str]:
    """Return the variables that a unit seems to have; they may cause a warning, and declare nothing."""
    variables = dict(assignment.split("=", 1) for assignment in settings.environment)
    for file in settings.environment_files:
        variables.update(parse_variables(text_of(file.path)))
    return variables


def _is_preparation(line: Command, hand_off: HandOff) -> bool:
    """Tell whether a unit's start waits for the end of a hand-off: a login, or an attached container."""
    command = container_command(line.argv, {})
    is_attached = command is not None and command.declares and not command.is_detached
    return line.key != "ExecStart" and (is_attached or hand_off.program in LOGIN_PROGRAMS)


class _UnitWork(NamedTuple):
    """A hand-off in one of a unit's commands."""

    unit: str
    hand_off: HandOff
    # False for a preparation that has left nothing, and for a project whose files may come with the service
    is_reported: bool = True
    has_ended: bool = False  # True for such a preparation once the unit's start is over


class Application(NamedTuple):
    """What a service declares of one application."""

    units: tuple[str, ...] = ()  # the application's systemd unit, and any unit that it triggers
    command: tuple[str, ...] = ()  # the start command, if there is no unit
    containers: tuple[Holding, ...] = ()
    node_units: tuple[str, ...] = ()
    untracked: tuple[str, ...] = ()  # programs that we do not track; the application's stop must end them
    # False if these keywords come from comments in the script or unit, not from a section of the service file
    has_section: bool = True


class Belongings:
    """The units and containers of one application. `graph` may be replaced by one that others share."""

    def __init__(self, application: Application, runtime: str, run: Run, var_dir: str = "") -> None:
        self.units = application.units
        self.graph = UnitGraph(run)
        self._application = application
        self._runtime_dir = runtime
        self._run = run
        self._var_dir = var_dir  # where the removed restart policies are kept
        self._projects: dict[tuple[str, ComposeCall], ProjectAnswer] = {}  # by unit and command line
        self._was_permitted = False  # whether the unit was permitted to run when its stop began
        self._was_up = False  # whether the unit was up when this stop began, or an unfinished stop before it

    # -- declared units and containers -----------------------------------------------------------

    @functools.cached_property
    def _app_spec(self) -> Application:
        application = self._application
        if application.has_section:
            return application
        app_text = self._unit_text(self.units[0]) if self.units else script_text(application.command[0])
        keyword_values: dict[str, str] = {}
        for keyword, value in _KEYWORD_COMMENT.findall(app_text):
            keyword_values[keyword] = f"{keyword_values.get(keyword, '')} {value}"
        words = keyword_values.get("containers", "").replace(",", " ").split()
        return application._replace(  # invalid container names are skipped, so their alarm stays
            containers=container_list(" ".join(filter(_is_container_spec, words))),
            node_units=unit_list(keyword_values.get("node_units", "")),
            untracked=tuple(keyword_values.get("untracked", "").replace(",", " ").split()),
        )

    @property
    def declaration(self) -> Application:
        """The application with its keywords, whether a section or comments have them."""
        return self._app_spec

    @functools.cached_property
    def pulled_in(self) -> list[str]:
        former_units = [holding.name for holding in self._recorded_of(self.units, (HoldingKind.PULLED_UNIT,))]
        return self.graph.pulled_in(self.units, self._app_spec.node_units, former_units) if self.units else []

    def boot_units(self) -> list[str]:
        """Return the units that the application needs, but that stay on each node as they are enabled."""
        units = self.graph.boot_units((*self.units, *self.pulled_in), self._app_spec.node_units)
        return list(filter(self.graph.is_enabled, units))

    def _recorded_of(self, units: Iterable[str], kinds: Sequence[HoldingKind]) -> Iterator[Holding]:
        return (h for unit in units for h in former_holdings.read(self._runtime_dir, unit) if h.kind in kinds)

    def _unit_text(self, unit: str) -> str:
        """Return a unit's files, for what systemd does not report: comments, and overridden lines."""
        return "\n".join(map(text_of, self.graph.values_of(unit, "FragmentPath", "DropInPaths")))

    def _project_of(self, unit: str, call: ComposeCall) -> ProjectAnswer:
        if (unit, call) not in self._projects:
            query = ProjectQuery(call, self.graph.settings_of(unit), self._run)
            runs_here = self._was_permitted or self._is_permitted(unit)
            self._projects[unit, call] = query.answer(f"{self._runtime_dir}/{unit}", runs_here)
        return self._projects[unit, call]

    def _container_command(self, unit: str, line: Command) -> Optional[ContainerCommand]:
        """Return which containers a unit's command starts; None for none, or if its words are a guess."""
        settings = self.graph.settings_of(unit)
        if not settings.are_words_exact:
            return None
        command = container_command(line.argv, _guessed_variables(settings))
        if command is None or command.compose is None:
            return command
        project = self._project_of(unit, command.compose).holding
        return command._replace(started=(project,) if project else ())

    def _container_commands(self, units: Iterable[str]) -> Iterator[ContainerCommand]:
        """Yield the `ExecStart` lines that declare containers; root cannot see those of a user's podman."""
        for unit in units:
            settings = self.graph.settings_of(unit)
            for line in settings.commands:
                command = self._container_command(unit, line) if line.key == "ExecStart" else None
                if command is None or not command.declares:
                    continue
                if command.engine != "podman" or settings.user in ("", "root"):
                    yield command

    def containers_of(self, units: Sequence[str]) -> tuple[Holding, ...]:
        current_holdings = (
            holding for command in self._container_commands(units) for holding in command.started
        )
        return tuple(dict.fromkeys((*current_holdings, *self._recorded_of(units, CONTAINER_KINDS))))

    @property
    def own_containers(self) -> tuple[Holding, ...]:
        """The containers that no other service may have: all but those of the units that are pulled in."""
        return (*self._app_spec.containers, *self.containers_of(self.units))

    @functools.cached_property
    def lasting_containers(self) -> tuple[Holding, ...]:
        """The containers that no unit's state reflects, and whose restart policy the cluster replaces."""
        if not all(unit.endswith(".service") for unit in self.units):  # a timer's containers are short-lived
            return ()
        units = [
            u
            for u in (*self.units, *self.pulled_in)
            if any(c.is_detached for c in self._container_commands([u]))
        ]
        return (*self._app_spec.containers, *self.containers_of(units))

    @property
    def restarts_container(self) -> bool:
        """Whether the unit runs a container, and has a `Restart=` that the cluster's drop-in overrides."""
        for unit in self.units:
            commands = self.graph.settings_of(unit).commands
            programs = [command.argv[0] for command in commands if command.key == "ExecStart"]
            runs_container = any(program.endswith(("docker", "podman")) for program in programs)
            if runs_container and _RESTART_LINE.search(self._unit_text(unit)):
                return True
        return False

    @property
    def _unit_holdings(self) -> tuple[Holding, ...]:
        return (
            *(Holding(HoldingKind.UNIT, unit) for unit in self.units),
            *(Holding(HoldingKind.PULLED_UNIT, unit) for unit in self.pulled_in),
        )

    @functools.cached_property
    def holdings(self) -> tuple[Holding, ...]:
        return (*self._unit_holdings, *self.own_containers, *self.containers_of(self.pulled_in))

    def _forget_answers(self) -> None:
        self.graph = UnitGraph(self._run)
        self._projects.clear()
        for property_name in ("pulled_in", "holdings", "lasting_containers", "hand_offs", "_unit_work"):
            vars(self).pop(property_name, None)

    def _all_containers(self) -> Containers:
        return self._containers([held for held in self.holdings if held.kind in CONTAINER_KINDS])

    def _containers(self, holdings: Sequence[Holding]) -> Containers:
        return Containers(holdings, self._run, var_dir=self._var_dir)

    # -- work passed to other managers (systemd, docker ...), found by pattern matching ------------

    @functools.cached_property
    def hand_offs(self) -> tuple[HandOff, ...]:
        command = self._application.command
        hand_offs = [*HandOffScanner(command[0]).scan_argv(command)] if command else []
        hand_offs += [work.hand_off for work in self._unit_work if not work.has_ended]
        return tuple(dict.fromkeys(hand_offs))

    @functools.cached_property
    def _unit_work(self) -> list[_UnitWork]:
        return [work for unit in (*self.units, *self.pulled_in) for work in self._scan_unit(unit)]

    def _scan_unit(self, unit: str) -> Iterator[_UnitWork]:
        settings = self.graph.settings_of(unit)
        scanner = HandOffScanner(unit, _guessed_variables(settings))
        if settings.pam_name:
            yield _UnitWork(unit, HandOff(unit, "PAMName", remedy="the unit without PAMName="))
        # A timer or a socket may begin the next start at any moment.
        is_start_over = bool(settings.start_ended_us) and not self.graph.values_of(unit, "TriggeredBy")
        for line in settings.commands:
            command = self._container_command(unit, line)
            if command is not None and command.compose is not None:
                yield self._compose_work(unit, command.compose)
                continue
            hand_offs = list(scanner.scan_argv(line.argv))
            program = Path(line.argv[0]).name
            if program in LOGIN_PROGRAMS and program in self._app_spec.untracked:
                hand_offs.append(HandOff(unit, program))
            for hand_off in hand_offs:
                is_awaited = _is_preparation(line, hand_off)
                may_last = not is_awaited or self._has_session(settings, hand_off.program)
                yield _UnitWork(unit, hand_off, may_last, has_ended=is_start_over and not may_last)

    def _compose_work(self, unit: str, call: ComposeCall) -> _UnitWork:
        answer = self._project_of(unit, call)
        if not answer.problem:
            remedy = f"containers = compose:{answer.name.partition(' ')[0]}"
            return _UnitWork(unit, HandOff(unit, "docker", answer.holding, remedy))
        source = f"{unit}, whose compose project is unknown ({answer.problem}),"
        hand_off = HandOff(source, "docker", remedy="containers = compose:PROJECT")
        return _UnitWork(unit, hand_off, is_reported=self._is_permitted(unit) or "$" in "".join(call.options))

    def _has_session(self, settings: UnitSettings, program: str) -> bool:
        """Tell whether a login of a unit's start may be left; with `untracked`, also any later login."""
        if program not in LOGIN_PROGRAMS or not settings.start_ended_us:
            return False
        until_us = math.inf if program in self._app_spec.untracked else settings.start_ended_us
        return may_have_session(program, settings.start_began_us, until_us, self._run)

    def _uncovered(self, holdings: Callable[[], Iterable[Holding]]) -> list[HandOff]:
        """Return the hand-offs that no declaration covers; `holdings` returns all that the service has."""
        all_hand_offs = self.hand_offs
        node_units = (Holding(HoldingKind.UNIT, unit) for unit in self._app_spec.node_units)
        known = set(map(identity_of, (*self.holdings, *holdings(), *node_units))) if all_hand_offs else set()

        def is_covered(hand_off: HandOff) -> bool:
            # If the command does not show the container's name, trust the keyword `containers`.
            has_no_name = hand_off.holding is None
            trusted = has_no_name and hand_off.remedy.startswith("containers") and self._app_spec.containers
            return bool(trusted) or (hand_off.holding is not None and identity_of(hand_off.holding) in known)

        return [hand_off for hand_off in all_hand_offs if not is_covered(hand_off)]

    def unseen(self, service_holdings: Callable[[], Iterable[Holding]]) -> tuple[Holding, ...]:
        """Return a holding for each manager that may run something that the guardian cannot see."""
        ended_programs = {work.hand_off.program for work in self._unit_work if work.has_ended}
        ended_logins = ended_programs.intersection(LOGIN_PROGRAMS)
        untracked = [program for program in self._app_spec.untracked if program not in ended_logins]
        if self.units:
            untracked += [work.name for work in observed.read(self._runtime_dir, self.units[0])]
        programs = (*untracked, *(work.program for work in self._uncovered(service_holdings)))
        return tuple(Holding(HoldingKind.UNSEEN, program) for program in dict.fromkeys(programs))

    def _undeclared(self, holdings: Callable[[], Iterable[Holding]]) -> Iterator[str]:
        """Yield a message with the line to write for each hand-off that is neither declared nor accepted."""
        has_section = self._application.has_section
        found = [item for item in self._uncovered(holdings) if item.program not in self._app_spec.untracked]
        reported = {work.hand_off for work in self._unit_work if work.is_reported}
        unreported = {work.hand_off for work in self._unit_work} - reported
        found = [item for item in found if item not in unreported]
        # If a keyword occurs twice, only the last line counts, so each message suggests the complete line.
        new_specs = (item.remedy.partition("= ")[2] for item in found if item.remedy.startswith("containers"))
        containers = " ".join(dict.fromkeys((*map(container_spec, self._app_spec.containers), *new_specs)))
        untracked_text = " ".join(dict.fromkeys(self._app_spec.untracked))
        stop_text = "the unit's ExecStop=" if self.units else "the application's stop"
        for work in found:
            prefix = "" if has_section else "# opensvc-hb: "
            where_to_write = "this section" if has_section else (self.units or self._application.command)[0]
            remedy = work.remedy if has_section or not work.remedy.startswith("a section") else ""
            if remedy.startswith("containers"):
                remedy = f"{prefix}containers = {containers}  into {where_to_write}"
            new_untracked = f"{untracked_text} {work.program}".strip()
            yield (
                f"{work.source} starts {work.holding or 'work'} through {work.program}, {UNDECLARED}: "
                f"{f'write  {remedy}; or, ' if remedy else ''}"
                f"if {stop_text} ends it, write  {prefix}untracked = {new_untracked}  into {where_to_write}"
            )

    def _ties(self, holdings: Callable[[], Iterable[Holding]]) -> Iterator[str]:
        """Yield a message with the line to write for each tie to a unit that is not the service's."""
        if not self.units:
            return
        node_units = self._app_spec.node_units
        own_units = (*self.units, *self.pulled_in)
        settled = {*own_units, *unit_groups.units_of(holdings()), *node_units}
        ties = list(unit_ties.stop_ties(self.graph, self.units, self.pulled_in, settled))
        ties += unit_ties.boot_ties(self.graph, own_units, node_units)
        for tie in ties:
            line = f"{TIE_ADVICE}{' '.join((*node_units, tie.node_unit))}"
            advice = f"# opensvc-hb: {line}  into {self.units[0]}"
            if self._application.has_section:
                advice = f"{line}  into this section"
            yield f"{tie.problem}: {tie.remedy}; or, {tie.effect}, write  {advice}"

    def dangers(self, service_holdings: Callable[[], Iterable[Holding]]) -> tuple[str, ...]:
        """Return the undeclared hand-offs, the ties to other units, and the restart policies."""
        warnings: list[str] = []
        with contextlib.suppress(ActionError):  # the status already reports an unresponsive manager
            warnings += self._undeclared(service_holdings)
            warnings += self._ties(service_holdings)
            for container in self._all_containers().existing():
                warnings += restart_warnings(container)
        return tuple(warnings)

    # -- while the application runs --------------------------------------------------------------

    def prepare(self, svcname: str, properties: Mapping[str, str], is_guarded: bool) -> None:
        """Permit a start of the unit with these `properties`; with `is_guarded`, write missing drop-ins."""
        if properties.get("ActiveState") in ("inactive", "failed"):
            self._refuse_second_copy()
        if is_guarded:
            drop_ins = DropIns(self._runtime_dir, self._run)
            if properties.get("NeedDaemonReload") == "yes":  # the unit's dependencies may have changed
                drop_ins.reload()
                self._forget_answers()
            drop_ins.ensure(self._unit_holdings, svcname, properties)
        for unit in (*self.units, *self.pulled_in):
            unit_groups.permit(self._runtime_dir, unit, svcname)

    def _refuse_second_copy(self) -> None:
        """Raise ActionError if a process from the last run of the stopped unit is still alive."""
        survivors = escaped_from(self.units)
        if survivors:
            remedy = "end it, and give the unit User= or an ExecStop= that ends it"
            raise ActionError(f"{survivors[0]} still runs, so a start would make a second copy: {remedy}")

    def note_start(self) -> None:
        """Note that the unit has started: an earlier stop no longer counts, and compose has its files."""
        self.stop_record.remove()
        for unit in (*self.units, *self.pulled_in):
            commands = (container_command(line.argv, {}) for line in self.graph.settings_of(unit).commands)
            if any(command and command.compose for command in commands):
                self._forget_answers()
                return

    def adopt(self, svcname: str) -> None:
        """If the application's unit runs here, permit all its units: a restart would otherwise stop them."""
        with contextlib.suppress(OSError, ActionError):  # retried at the next status query
            pulled_in = self.pulled_in  # query this first, because systemd may take seconds to answer
            is_permitted = any(map(self._is_permitted, self.units))

            def is_active() -> bool:
                return any(map(self._is_permitted if is_permitted else unit_groups.processes_of, self.units))

            units_to_check = pulled_in if is_permitted else (*self.units, *pulled_in)
            new = [unit for unit in units_to_check if not self._is_permitted(unit)] if is_active() else []
            for unit in new:
                unit_groups.permit(self._runtime_dir, unit, svcname)
            if new and not is_active():  # stopped meanwhile: undo, or systemd would restart the units
                unit_groups.withdraw(self._runtime_dir, new)

    def protect(self, svcname: str) -> None:
        """Permit the units that were pulled in after the start, and remove the restart policies."""
        self.adopt(svcname)
        pulled_holdings = [Holding(HoldingKind.PULLED_UNIT, unit) for unit in self.pulled_in]
        for unit in filter(self._is_permitted, (*self.units, *self.pulled_in)):
            extra_holdings = pulled_holdings if unit in self.units else ()
            former_holdings.record(self._runtime_dir, unit, (*self.containers_of([unit]), *extra_holdings))
        self._all_containers().clear_restart_policies()

    def _started_at(self, svcname: str) -> float:
        try:
            return Path(f"{self._runtime_dir}/{svcname}.started").stat().st_mtime
        except OSError:
            return math.inf  # with no recorded start, ignore failed containers: they may be old

    def can_resume(self, svcname: str) -> bool:
        """Tell whether some containers run, and each that has failed had a restart policy."""
        try:
            containers = self._containers(self.lasting_containers)
        except ActionError:
            return False
        containers.query(self._started_at(svcname))
        return containers.can_resume

    def restart_containers(self, svcname: str, limit_s: float, log: LogLine) -> None:
        """Restart the containers that exit, in place of their restart policies; raises ActionError."""
        containers = self._containers(self.lasting_containers)
        containers.restart_until_stable(self._started_at(svcname), limit_s, log)

    def crash_report(self, svcname: str, must_run: bool, was_just_started: bool = False) -> tuple[str, bool]:
        """Return which container has failed since the service's start, and whether it was a clean stop.

        With `must_run` it is also a failure if none runs. If the application `was_just_started`, a container
        with a restart policy is left to the monitor.
        """
        containers = self._containers(self.lasting_containers)
        reply = containers.query(self._started_at(svcname))
        if reply.state is ReportedState.UNKNOWN:
            raise ActionError(reply.reason)
        if was_just_started and containers.awaits_restart:
            return "", False
        is_down = reply.state is ReportedState.DOWN and (must_run or containers.has_failed)
        reason = reply.reason or f"nothing of {containers.name} runs"
        return reason if is_down and self.lasting_containers else "", containers.was_stopped

    # -- stop ------------------------------------------------------------------------------------

    def _is_permitted(self, unit: str) -> bool:
        return unit_groups.is_permitted(self._runtime_dir, unit)

    def _exclusive_units(self) -> list[str]:
        """Return the units that are pulled in, except those that another service needs now."""
        graph = UnitGraph(self._run)
        return [unit for unit in self.pulled_in if not graph.is_needed(unit, self.units, self._is_permitted)]

    def withdraw(self) -> list[str]:
        """Forbid any further start of the units; return those of them that were pulled in."""
        unit_groups.withdraw(self._runtime_dir, self.units)
        units = self._exclusive_units()
        unit_groups.withdraw(self._runtime_dir, units)
        return units

    @property
    def stop_record(self) -> StopRecord:
        return StopRecord(self._runtime_dir, self.units[0])

    def begin_stop(self, is_up: bool) -> None:
        """Forbid any further start of the application's unit, and note what `check_stop` needs."""
        self._was_permitted = any(map(self._is_permitted, self.units))
        self._was_up = is_up or self.stop_record.exists
        unit_groups.withdraw(self._runtime_dir, self.units)
        if is_up:
            self.stop_record.write(self.stop_record.failure)

    def held(self) -> tuple[str, ...]:
        """Return the containers, the pulled-in units and the escaped processes that still run."""
        # The embedded agent knows by itself whether a stop has succeeded.
        failure = self.stop_record.failure if self.units and not self._application.has_section else ""
        units = self._exclusive_units()
        containers = (*self.own_containers, *self.containers_of(units))
        escaped = [str(process) for process in escaped_from((*self.units, *units))]
        if escaped:
            escaped[-1] += f", {_END_BY_HAND}"
        return (
            *(f"unit {unit}" for unit in units if unit_groups.processes_of(unit)),
            *escaped,
            *(str(holding) for holding in containers if Containers([holding], self._run).processes()),
            *([f"perhaps untracked work, as {failure}"] if failure else []),
        )

    def stop(self, deadline: float, log: LogLine) -> None:
        """After the application's own stop, stop all that belongs to it; kill what remains at `deadline`."""
        units = self.withdraw()
        try:
            self._stop_containers(self.own_containers, deadline, log)
            for unit in units:
                if unit_groups.processes_of(unit):
                    log(f"stop {unit}, which {self.units[0]} pulls in")
                managed_unit = Unit(unit, self._run)
                with contextlib.suppress(HbError):  # cancels a queued start; errors recur in stop() below
                    managed_unit.order_stop()
                external_manager.stop(managed_unit, deadline, log)
                self._stop_containers(self.containers_of([unit]), deadline, log)
        except external_manager.ManagerError as error:
            raise ActionError(str(error)) from error
        wait_for_escaped((*self.units, *units), deadline - boottime())
        former_holdings.forget(self._runtime_dir, (*self.units, *units))

    def check_stop(
        self, at_once: bool, holdings: Callable[[], Iterable[Holding]], is_ordered: Callable[[], bool]
    ) -> None:
        """Raise UnprovenStopError if the unit has untracked work, and its stop has failed now or earlier.

        `is_ordered` tells whether an operator has ordered this stop, which ends an earlier failure.
        """
        failure = self.stop_record.failure
        is_confirmed = bool(failure) and not at_once and is_ordered()
        needs_check = self._was_up or self._was_permitted or at_once
        unseen_work = self.unseen(holdings) if needs_check and not is_confirmed else ()
        if unseen_work and not failure:
            failure = self._stop_failure(at_once, holdings)
        if failure and not is_confirmed:
            self.stop_record.write(failure)
            work = unseen_work[0] if unseen_work else "untracked work"
            remedy = "end it, then stop the service again"
            raise UnprovenStopError(f"{failure}, so the {work} may still run; {remedy}")
        self.stop_record.remove()

    def _stop_failure(self, at_once: bool, holdings: Callable[[], Iterable[Holding]]) -> str:
        """Return the first failure among the stops of the units that may have untracked work."""
        uncovered = self._uncovered(holdings)
        units = [work.unit for work in self._unit_work if work.hand_off in uncovered]
        for unit in dict.fromkeys((*self.units, *(units or self.pulled_in))):
            failure = stop_failure(unit, self._run, self._was_up, at_once)
            if failure:
                return failure
        return ""

    def _stop_containers(self, holdings: Sequence[Holding], deadline: float, log: LogLine) -> None:
        containers = self._containers(holdings)
        containers.clear_restart_policies()
        live_containers = [container for container in containers.existing() if container.is_alive]
        if live_containers or containers.processes():
            log(f"stop {containers.name}, which the application's own stop has left")
            grace_s = total_grace_s(live_containers)
            external_manager.stop(containers, min(deadline, boottime() + grace_s), log)
