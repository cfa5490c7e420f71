"""Permits, protects and stops the units and containers of an application.

`declared_holdings` finds them. Other work is only reported (`undeclared_work`).
Runs in: the process of an action or a query. A method that asks a manager raises ActionError without answer.
"""

import contextlib
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from opensvc_hb.errors import ActionError, HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.commands import (
    container_command,
)
from opensvc_hb.linux.containers.declared import Containers, total_grace_s
from opensvc_hb.linux.containers.docker_engine import restart_warnings
from opensvc_hb.linux.containers.quadlet import remove_dead_container
from opensvc_hb.linux.containers.run_ends import RunEnds
from opensvc_hb.linux.managers import external_manager, unit_groups, unit_ties
from opensvc_hb.linux.managers.external_manager import LogLine, ReportedState
from opensvc_hb.linux.managers.systemd_unit import ORDER_LIMIT_S, Run, Unit
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.managers.unit_stop import UnprovenStopError, stop_failure, stop_record
from opensvc_hb.linux.managers.unit_triggers import IDLE_SUFFIXES, Trigger, binding_line, loose_triggers
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.tracking import former_holdings
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.linux.tracking.declared_holdings import DeclaredHoldings
from opensvc_hb.linux.tracking.escaped import escaped_from, wait_for_escaped
from opensvc_hb.linux.tracking.started_flag import started_at
from opensvc_hb.linux.tracking.undeclared_work import ServiceHoldings, UndeclaredWork
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding, HoldingKind
from opensvc_hb.node.state_file import StateFile

_END_BY_HAND = "which no further stop ends: end it by hand"  # systemd runs ExecStop= only once


class CrashReport(NamedTuple):
    """How the containers of an application have ended."""

    reason: str  # which container has failed; "" if none has
    was_stopped: bool  # whether each of the ends looks like a clean stop
    is_by_hand: bool = False  # whether a person has stopped or paused a container
    can_resume: bool = (
        False  # whether the failed containers can be restarted while the others stay as they are
    )


class Dangers(NamedTuple):
    """The messages about an application, each with its remedy."""

    undeclared: list[str]  # hand-offs, and ties to other units
    triggers: list[str]  # one message for all ties to its own socket and path units
    restarts: list[str]  # the restart policies of containers


class ManagedParts(DeclaredHoldings):
    """The units and containers of one application, with what the actions do to them."""

    def __init__(self, application: Application, runtime: str, run: Run, var_dir: str = "") -> None:
        super().__init__(application, runtime, run)
        self.undeclared = UndeclaredWork(self, runtime, run)
        self._var_dir = var_dir  # where the removed restart policies are kept
        self.run_ends: RunEnds | None = None  # see `Containers.run_ends`
        self.keeps_permits = False  # whether people may start the units after a stop or a failed start
        self._was_up = False  # whether the unit was up when this stop began, or an unfinished stop before it

    def _forget_answers(self) -> None:
        super()._forget_answers()
        self.undeclared = UndeclaredWork(self, self._runtime_dir, self._run)

    def _all_containers(self) -> Containers:
        return self._containers([held for held in self.holdings if held.kind in CONTAINER_KINDS])

    def _containers(self, holdings: Sequence[Holding]) -> Containers:
        containers = Containers(holdings, self._run, var_dir=self._var_dir)
        containers.run_ends = self.run_ends
        return containers

    # -- warnings --------------------------------------------------------------------------------

    def unseen(self, service_holdings: ServiceHoldings) -> tuple[Holding, ...]:
        """Return a holding for each manager that may run something that the guardian cannot see."""
        return self.undeclared.unseen(service_holdings)

    def loose_triggers(self, holdings: ServiceHoldings) -> list[Trigger]:
        """Return the socket and path units that start the application, and that no line covers."""
        if not any(self.graph.values_of(unit, "TriggeredBy") for unit in self.units):
            return []
        return loose_triggers(self.graph, self.units, self._settled_units(holdings))

    def _settled_units(self, holdings: ServiceHoldings) -> set[str]:
        return {*self.all_units, *unit_groups.units_of(holdings()), *self.declaration.node_units}

    def _ties(self, holdings: ServiceHoldings) -> list[unit_ties.Tie]:
        if not self.units:
            return []
        stop_ties = unit_ties.stop_ties(self.graph, self.units, self.pulled_in, self._settled_units(holdings))
        return [*stop_ties, *unit_ties.boot_ties(self.graph, self.all_units, self.declaration.node_units)]

    def _tie_text(self, tie: unit_ties.Tie) -> str:
        line = " ".join(("node_units =", *self.declaration.node_units, tie.node_unit))
        return f"{tie.problem}: {tie.remedy}; or, {tie.effect}, write  {self.application.placement_of(line)}"

    def triggers_text(self, triggers: Sequence[Trigger]) -> str:
        unit = self.units[0]
        names = " and ".join(trigger.name for trigger in triggers)
        line = binding_line(triggers, keeps_running=self.is_permitted(unit))
        return f"this node starts {names} by itself, not together with {unit}: {line}"

    def dangers(self, service_holdings: ServiceHoldings) -> tuple[str, ...]:
        dangers = self.dangers_by_kind(service_holdings)
        return (*dangers.undeclared, *dangers.triggers, *dangers.restarts)

    def dangers_by_kind(self, service_holdings: ServiceHoldings) -> Dangers:
        dangers = Dangers([], [], [])
        with contextlib.suppress(ActionError):  # the status already reports an unresponsive manager
            dangers.undeclared.extend(self.undeclared.warnings(service_holdings))
            ties = self._ties(service_holdings)
            triggers = self.loose_triggers(service_holdings) if ties else []
            trigger_names = {trigger.name for trigger in triggers}
            other_ties = [tie for tie in ties if tie.node_unit not in trigger_names]
            dangers.undeclared.extend(map(self._tie_text, other_ties))
            if other_ties != ties:
                dangers.triggers.append(self.triggers_text(triggers))
            for container in self._all_containers().existing():
                dangers.restarts.extend(restart_warnings(container))
        return dangers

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
        for unit in self.all_units:
            remove_dead_container(unit, self._run)
        self.permit(svcname)

    def permit(self, svcname: str) -> None:
        """Let systemd and people start the units; raises OSError."""
        for unit in self.all_units:
            unit_groups.permit(self._runtime_dir, unit, svcname)

    def _refuse_second_copy(self) -> None:
        survivors = escaped_from(self.units)
        if survivors:
            remedy = "end it, and give the unit User= or an ExecStop= that ends it"
            raise ActionError(f"{survivors[0]} still runs, so a start would make a second instance: {remedy}")

    def note_start(self) -> None:
        """Note that the unit has started: an earlier stop no longer counts, and compose has its files."""
        self.stop_record.remove()
        for unit in self.all_units:
            commands = (container_command(line.argv, {}) for line in self.graph.settings_of(unit).commands)
            if any(command and command.compose for command in commands):
                self._forget_answers()
                return

    def adopt(self, svcname: str) -> None:
        """If the application's unit runs here, permit all its units: a restart would otherwise stop them."""
        with contextlib.suppress(OSError, ActionError):  # retried at the next status query
            pulled_in = self.pulled_in  # query this first, because systemd may take seconds to answer
            was_permitted = any(self.is_permitted(unit) for unit in self.units)

            def is_active() -> bool:
                if was_permitted:
                    return any(self.is_permitted(unit) for unit in self.units)
                return any(unit_groups.processes_of(unit) for unit in self.units)

            if not is_active():
                return
            units_to_check = pulled_in if was_permitted else (*self.units, *pulled_in)
            new_units = [unit for unit in units_to_check if not self.is_permitted(unit)]
            for unit in new_units:
                unit_groups.permit(self._runtime_dir, unit, svcname)
            if new_units and not is_active():  # stopped meanwhile: undo, or systemd would restart the units
                unit_groups.withdraw(self._runtime_dir, new_units)

    def protect(self, svcname: str) -> None:
        """Permit the units that were pulled in after the start, and remove the restart policies."""
        self.adopt(svcname)
        pulled_holdings = [Holding(HoldingKind.PULLED_UNIT, unit) for unit in self.pulled_in]
        for unit in filter(self.is_permitted, self.all_units):
            extra_holdings = pulled_holdings if unit in self.units else ()
            former_holdings.record(self._runtime_dir, unit, (*self.containers_of([unit]), *extra_holdings))
        self._all_containers().clear_restart_policies()

    def can_resume(self, svcname: str) -> bool:
        """Tell whether some containers run, and each that has failed had a restart policy."""
        try:
            containers = self._containers(self.lasting_containers)
        except ActionError:
            return False
        containers.query(started_at(self._runtime_dir, svcname))
        return containers.can_resume

    def restart_containers(self, svcname: str, limit_s: float, log: LogLine) -> None:
        """Restart the containers that exit, in place of their restart policies; raises ActionError."""
        containers = self._containers(self.lasting_containers)
        if self.run_ends is not None:
            containers.query()  # finds those that are to stay stopped
        containers.restart_until_stable(started_at(self._runtime_dir, svcname), limit_s, log)

    def crash_report(self, svcname: str, must_run: bool, was_just_started: bool = False) -> CrashReport:
        """Return which container has failed since the service's start, and whether it was a clean stop.

        With `must_run` it is also a failure if none runs. If the application `was_just_started`, a container
        with a restart policy is left to the monitor.
        """
        containers = self._containers(self.lasting_containers)
        reply = containers.query(started_at(self._runtime_dir, svcname))
        if reply.state is ReportedState.UNKNOWN and not reply.is_by_hand:
            raise ActionError(reply.reason)
        if was_just_started and containers.awaits_restart:
            return CrashReport("", was_stopped=False)
        if reply.is_by_hand:
            return CrashReport(reply.reason, False, is_by_hand=True, can_resume=containers.can_resume)
        is_down = reply.state is ReportedState.DOWN and (must_run or containers.has_failed)
        reason = ""
        if is_down and self.lasting_containers:
            reason = reply.reason or f"nothing of {containers.name} runs"
        return CrashReport(reason, containers.was_stopped)

    # -- stop ------------------------------------------------------------------------------------

    def _exclusive_units(self) -> list[str]:
        """Return the units that are pulled in, except those that another service needs now."""
        graph = UnitGraph(self._run)
        return [unit for unit in self.pulled_in if not graph.is_needed(unit, self.units, self.is_permitted)]

    def withdraw(self) -> list[str]:
        """Forbid any further start of the units; return those of them that were pulled in."""
        self._withdraw(self.units)
        units = self._exclusive_units()
        self._withdraw(units)
        return units

    def _withdraw(self, units: Sequence[str]) -> None:
        if not self.keeps_permits:
            unit_groups.withdraw(self._runtime_dir, units)

    @property
    def stop_record(self) -> StateFile[str]:
        return stop_record(self._runtime_dir, self.units[0])

    def begin_stop(self, is_up: bool) -> None:
        """Forbid any further start of the application's unit, and note what `check_stop` needs."""
        self._was_permitted = any(map(self.is_permitted, self.units))
        self._was_up = is_up or self.stop_record.exists()
        self._withdraw(self.units)
        if is_up:
            self.stop_record.try_write(self.stop_record.read(""))

    def held(self) -> tuple[str, ...]:
        """Return the containers, the pulled-in units and the escaped processes that still run."""
        # The embedded agent knows by itself whether a stop has succeeded.
        failure = self.stop_record.read("") if self.units and not self.application.has_section else ""
        units = self._exclusive_units()
        containers = (*self.own_containers, *self.containers_of(units))
        escaped = [str(process) for process in escaped_from((*self.units, *units))]
        if escaped:
            escaped[-1] += f", {_END_BY_HAND}"
        held = [f"unit {unit}" for unit in units if unit_groups.processes_of(unit)]
        held += escaped
        held += [str(holding) for holding in containers if Containers([holding], self._run).processes()]
        if failure:
            held.append(f"perhaps untracked work, as {failure}")
        return tuple(held)

    def processes(self) -> list[Process]:
        processes = list(self._containers(self.own_containers).processes())
        for unit in self.units:
            processes += unit_groups.processes_of(unit)
        return processes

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

    def complete_kill(self) -> None:
        """Stop the units that stay active without a process, such as a socket, or a oneshot that remains."""
        # No ExecStop= may run, because another node may already have the service.
        for unit in (*self.units, *self._exclusive_units()):
            if self.is_permitted(unit):
                continue
            argv = ["systemctl", "stop", "--job-mode=ignore-dependencies", "--", unit]
            if unit.endswith(IDLE_SUFFIXES):
                self._run(argv, ORDER_LIMIT_S)
            elif "@." not in unit and Unit(unit, self._run).properties(ORDER_LIMIT_S)["SubState"] == "exited":
                with DropIns(self._runtime_dir, self._run).without_stop_commands(unit):
                    self._run(argv, ORDER_LIMIT_S)

    def check_stop(self, at_once: bool, holdings: ServiceHoldings, is_ordered: Callable[[], bool]) -> None:
        """Raise UnprovenStopError if the unit has untracked work, and its stop has failed now or earlier.

        `is_ordered` tells whether an operator has ordered this stop, which ends an earlier failure.
        """
        failure = self.stop_record.read("")
        if failure and not at_once and is_ordered():
            self.stop_record.remove()
            return
        needs_check = self._was_up or self._was_permitted or at_once
        unseen_work = self.unseen(holdings) if needs_check else ()
        if unseen_work and not failure:
            failure = self._stop_failure(at_once, holdings)
        if failure:
            self.stop_record.try_write(failure)
            work = unseen_work[0] if unseen_work else "untracked work"
            remedy = "end it, then stop the service again"
            raise UnprovenStopError(f"{failure}, so the {work} may still run; {remedy}")
        self.stop_record.remove()

    def _stop_failure(self, at_once: bool, holdings: ServiceHoldings) -> str:
        """Return the first failure among the stops of the units that may have untracked work."""
        units = self.undeclared.units_with_work(holdings)
        for unit in dict.fromkeys((*self.units, *(units or self.pulled_in))):
            failure = stop_failure(unit, self._run, self._was_up, at_once)
            if failure:
                return failure
        return ""

    def _stop_containers(self, holdings: Sequence[Holding], deadline: float, log: LogLine) -> None:
        containers = self._containers(holdings)
        containers.is_stopping = True
        containers.clear_restart_policies()
        live_containers = [container for container in containers.existing() if container.is_alive]
        if live_containers or containers.processes():
            log(f"stop {containers.name}, which the application's own stop has left")
            grace_s = total_grace_s(live_containers)
            external_manager.stop(containers, min(deadline, boottime() + grace_s), log)
