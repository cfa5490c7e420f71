"""Finds the work that an application may hand to another manager (systemd, docker ...) undeclared.

The answer comes from patterns (`hand_offs`), so nothing is stopped because of it. It causes warnings, and it
tells the guardian what it cannot see. Runs in: the process of an action or a query.
"""

import functools
import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.containers.commands import (
    ComposeCall,
    container_command,
)
from opensvc_hb.linux.managers.login_sessions import LOGIN_PROGRAMS, may_have_session
from opensvc_hb.linux.managers.systemd_unit import Run
from opensvc_hb.linux.managers.unit_settings import Command, UnitSettings
from opensvc_hb.linux.tracking import observed
from opensvc_hb.linux.tracking.application import Application, container_spec
from opensvc_hb.linux.tracking.declared_holdings import DeclaredHoldings, guessed_variables
from opensvc_hb.linux.tracking.hand_offs import HandOff, HandOffScanner
from opensvc_hb.node.ownership import Holding, HoldingKind, identity_of

UNDECLARED = "which the cluster does not follow, so it may run on two nodes"

# A function that returns all that the whole service holds; it is called only if that is needed.
ServiceHoldings = Callable[[], Iterable[Holding]]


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


class UndeclaredWork:
    """The hand-offs of one application; its commands are scanned once."""

    def __init__(self, declared: DeclaredHoldings, runtime: str, run: Run) -> None:
        self._declared = declared
        self._runtime_dir = runtime
        self._run = run

    @functools.cached_property
    def hand_offs(self) -> tuple[HandOff, ...]:
        command = self._declared.application.command
        hand_offs = [*HandOffScanner(command[0]).scan_argv(command)] if command else []
        hand_offs += [work.hand_off for work in self._unit_work if not work.has_ended]
        return tuple(dict.fromkeys(hand_offs))

    @functools.cached_property
    def _unit_work(self) -> list[_UnitWork]:
        work: list[_UnitWork] = []
        for unit in self._declared.all_units:
            work += self._scan_unit(unit)
        return work

    def _scan_unit(self, unit: str) -> Iterator[_UnitWork]:
        settings = self._declared.graph.settings_of(unit)
        scanner = HandOffScanner(unit, guessed_variables(settings))
        if settings.pam_name:
            yield _UnitWork(unit, HandOff(unit, "PAMName", remedy="the unit without PAMName="))
        # A timer or a socket may begin the next start at any moment.
        graph = self._declared.graph
        is_start_over = bool(settings.start_ended_us) and not graph.values_of(unit, "TriggeredBy")
        for line in settings.commands:
            command = self._declared.container_command_of(unit, line)
            if command is not None and command.compose is not None:
                yield self._compose_work(unit, command.compose)
                continue
            hand_offs = list(scanner.scan_argv(line.argv))
            program = Path(line.argv[0]).name
            if program in LOGIN_PROGRAMS and program in self._declared.declaration.untracked:
                hand_offs.append(HandOff(unit, program))
            for hand_off in hand_offs:
                is_awaited = _is_preparation(line, hand_off)
                may_last = not is_awaited or self._has_session(settings, hand_off.program)
                yield _UnitWork(unit, hand_off, may_last, has_ended=is_start_over and not may_last)

    def _compose_work(self, unit: str, call: ComposeCall) -> _UnitWork:
        answer = self._declared.project_of(unit, call)
        if not answer.problem:
            word = f"compose:{answer.name.partition(' ')[0]}"
            return _UnitWork(unit, HandOff(unit, "docker", answer.holding, container=word))
        source = f"{unit}, whose compose project is unknown ({answer.problem}),"
        hand_off = HandOff(source, "docker", container="compose:PROJECT")
        is_reported = self._declared.is_permitted(unit) or "$" in "".join(call.options)
        return _UnitWork(unit, hand_off, is_reported)

    def _has_session(self, settings: UnitSettings, program: str) -> bool:
        """Tell whether a login of a unit's start may be left; with `untracked`, also any later login."""
        if program not in LOGIN_PROGRAMS or not settings.start_ended_us:
            return False
        until_us = math.inf if program in self._declared.declaration.untracked else settings.start_ended_us
        return may_have_session(program, settings.start_began_us, until_us, self._run)

    def _uncovered(self, holdings: ServiceHoldings) -> list[HandOff]:
        """Return the hand-offs that no declaration covers; `holdings` returns all that the service has."""
        hand_offs = self.hand_offs
        node_units = [Holding(HoldingKind.UNIT, unit) for unit in self._declared.declaration.node_units]
        if not hand_offs:
            return []
        known = {identity_of(holding) for holding in (*self._declared.holdings, *holdings(), *node_units)}

        def is_covered(hand_off: HandOff) -> bool:
            if hand_off.holding is not None:
                return identity_of(hand_off.holding) in known
            # If the command does not show the container's name, trust the keyword `containers`.
            return bool(hand_off.container and self._declared.declaration.containers)

        return [hand_off for hand_off in hand_offs if not is_covered(hand_off)]

    def unseen(self, service_holdings: ServiceHoldings) -> tuple[Holding, ...]:
        """Return a holding for each manager that may run something that the guardian cannot see."""
        ended_programs = {work.hand_off.program for work in self._unit_work if work.has_ended}
        ended_logins = ended_programs.intersection(LOGIN_PROGRAMS)
        accepted = self._declared.declaration.untracked
        untracked = [program for program in accepted if program not in ended_logins]
        if self._declared.units:
            untracked += [work.name for work in observed.read(self._runtime_dir, self._declared.units[0])]
        programs = (*untracked, *(work.program for work in self._uncovered(service_holdings)))
        return tuple(Holding(HoldingKind.UNSEEN, program) for program in dict.fromkeys(programs))

    def units_with_work(self, holdings: ServiceHoldings) -> list[str]:
        uncovered = self._uncovered(holdings)
        return [work.unit for work in self._unit_work if work.hand_off in uncovered]

    def warnings(self, holdings: ServiceHoldings) -> Iterator[str]:
        """Yield a message with the line to write for each hand-off that is neither declared nor accepted."""
        hand_offs = [hand_off for hand_off in self._uncovered(holdings) if self._is_reported(hand_off)]
        # If a keyword occurs twice, only the last line counts, so each message suggests the complete line.
        containers = [container_spec(holding) for holding in self._declared.declaration.containers]
        for hand_off in hand_offs:
            if hand_off.container:
                containers.append(hand_off.container)
        for hand_off in hand_offs:
            yield _warning(self._declared.declaration, hand_off, containers)

    def _is_reported(self, hand_off: HandOff) -> bool:
        if hand_off.program in self._declared.declaration.untracked:
            return False
        in_units = [work for work in self._unit_work if work.hand_off == hand_off]
        return not in_units or any(work.is_reported for work in in_units)


def _warning(application: Application, hand_off: HandOff, containers: Sequence[str]) -> str:
    """Return the message about a hand-off; `containers` are all that the keyword should list."""
    remedy = hand_off.remedy
    if hand_off.container:
        remedy = application.placement_of("containers = " + " ".join(dict.fromkeys(containers)))
    elif hand_off.holding is not None and not application.has_section:  # its remedy is a further section
        remedy = ""
    untracked = " ".join([*dict.fromkeys(application.untracked), hand_off.program])
    acceptance = application.placement_of(f"untracked = {untracked}")
    stop = "the unit's ExecStop=" if application.units else "the application's stop"
    advice = f"if {stop} ends it, write  {acceptance}"
    if remedy:
        advice = f"write  {remedy}; or, {advice}"
    work = hand_off.holding or "work"
    return f"{hand_off.source} starts {work} through {hand_off.program}, {UNDECLARED}: {advice}"
