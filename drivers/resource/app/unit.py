"""An application that systemd runs: `[app#N] unit = NAME.service`.

The unit stays as its package made it: systemd decides how it is started, stopped and confined. Only the
cluster decides when and on which node it runs (`linux/managers/unit_drop_ins`).
"""

import contextlib
import functools
import math
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Finding,
    FindingKind,
    Holding,
    HoldingKind,
    Names,
    Occasion,
    Severity,
    Status,
)
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.managers import slow_start, systemd_unit, unit_causes, unit_groups
from opensvc_hb.linux.managers.external_manager import ManagerReply, ReportedState
from opensvc_hb.linux.managers.systemd_unit import QUERIES_S, Unit, timespan_s, turn_at_systemd, unit_name
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.managers.unit_ends import End
from opensvc_hb.linux.managers.unit_stop import is_stop_ordered
from opensvc_hb.linux.managers.unit_triggers import IDLE_SUFFIXES, TRIGGER_SUFFIXES
from opensvc_hb.linux.tracking.ended_programs import unit_wait_limit_s
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from opensvc_hb.linux.tracking.started_flag import is_flagged

from .._external_manager import ExternallyManagedResource
from .._findings import findings_of
from .._keywords import CHECK, TIMEOUT_KEYWORD, required_word
from .._unit_stops import status_after_end
from ._managed_parts import (
    KEYWORDS,
    active_parts_of,
    can_resume,
    container_status,
    dangers_of,
    has_heartbeat,
    is_all_declared,
    keep_containers_up,
    managed_parts_of,
    resume_containers,
    service_holdings,
)
from ._start_order import POSITION_KEYWORDS, start_sort_key, stop_sort_key

# The runtime directory of a real node. A node that runs under another root directory shares systemd with
# other nodes, so it installs no drop-ins.
SYSTEM_RUNTIME = "/run/opensvc"
RECENT_RESTART_S = 60.0  # for so long after a restart by systemd, the status quotes the program that ended


def parse_unit(text: str) -> str:
    """Parse a unit's name, ignoring a trailing semicolon or comma."""
    return unit_name(text.rstrip(";, "))


class UnitApp(ExternallyManagedResource):
    """A systemd unit: up while systemd reports it as active, stopped when none of its processes is left.

    Its name, as `systemctl` has it, is all that is needed. While the service has the unit nothing else starts
    it.
    """

    group = "app"
    type_name = "app"
    sections = ("app",)
    tells_elsewhere = True
    query_limit_s = QUERIES_S
    keywords = (
        required_word(
            "unit",
            "The unit, such as nginx or postgresql@15-main; also a .socket, .timer or .path.",
            parse_unit,
            names=Names.UNIT,
        ),
        CHECK,
        *POSITION_KEYWORDS,
        TIMEOUT_KEYWORD._replace(
            text=f"{TIMEOUT_KEYWORD.text} The unit's own limits also apply, and only they end a start if the "
            "file states none."
        ),
        *KEYWORDS,
    )

    timer_stamps: ClassVar[Path] = Path("/var/lib/systemd/timers")

    @functools.cached_property
    def managed(self) -> Unit:
        unit = Unit(str(self.options["unit"]), self.context.run)
        unit.known_state = self._expected_state
        unit.on_answer = lambda properties: self.belongings.graph.learn(unit.name, properties)
        if self.has_stated_start_limit or self._option_timeout_s("start_timeout"):
            unit.starting_limit_s = self._timeout_s("start")
        else:
            context = self.context
            unit.on_slow_start = functools.partial(slow_start.note_wait, context.runtime, context.svcname)
        return unit

    def _expected_state(self) -> Mapping[str, str] | None:
        """Return what a round knows of the unit, unless that is a surprise."""
        properties = self.belongings.graph.state_of(self.managed.name) or {}
        expected_state = "inactive" if self.is_elsewhere else "active"
        return properties if properties.get("ActiveState") == expected_state else None

    @property
    def sort_key(self) -> tuple[int | str, ...]:
        return start_sort_key(self.options, self.rid)

    @property
    def stop_sort_key(self) -> tuple[int | str, ...]:
        return stop_sort_key(self.options, self.rid)

    def status(self) -> Status:
        """Return the unit's status; a unit that was stopped on purpose is not reported as failed."""
        status = super().status()
        self.manager_restarts = unit_causes.failure_restarts(self.managed, self.context.runtime)
        may_get_ready = not self.was_just_started and self.managed.was_restarted_within(self.ready_limit_s)
        if status is Status.DOWN and may_get_ready:
            return self.report(Status.WARN, "systemd has just restarted it, and it is not ready yet")
        may_run_here = unit_groups.is_permitted(self.context.runtime, self.managed.name)
        if status is Status.DOWN and may_run_here:
            status = status_after_end(self, self.managed)
        may_have_failed = may_run_here and (self.manager_restarts or self.managed.end is End.FAILED)
        failure = self.managed.last_failure(RECENT_RESTART_S) if may_have_failed else None
        if failure is not None:  # the daemon passes only the first message on
            self.messages[:1] = ["; ".join([*self.messages[:1], failure])]
        return status

    def _run_check_command(self, status: Status) -> Status:
        if status is Status.UP and not self.is_elsewhere and self._may_have_containers():
            status = container_status(self, self.belongings, must_run=not self.managed.processes())
        return super()._run_check_command(status)

    def _may_have_containers(self) -> bool:
        with contextlib.suppress(ActionError):  # `container_status` reports a silent manager
            return bool(self.belongings.lasting_containers)
        return True

    @functools.cached_property
    def belongings(self) -> ManagedParts:
        return managed_parts_of(self, self.managed.names)

    def wait_limit_s(self) -> float:
        return unit_wait_limit_s(self.managed, self.belongings, self.context.svcname)

    def _query_before_start(self) -> ManagerReply:
        with turn_at_systemd(self.context.runtime, self._timeout_s("start") / 4):
            return self.managed.query()

    def prepare(self) -> None:
        """Permit the units to start, and install the drop-ins that block starts outside the cluster."""
        properties = self.managed.require_loadable()
        self.belongings.prepare(self.context.svcname, properties, self._is_hb_managed)
        if self.managed.name.endswith(".timer"):
            self._advance_timer_stamp()

    def can_resume(self) -> bool:
        is_permitted = unit_groups.is_permitted(self.context.runtime, self.managed.name)
        has_parts_left = is_permitted and can_resume(self, self.belongings)
        return has_parts_left and self.managed.query().state is ReportedState.UP

    def start(self) -> None:
        with self.belongings.outlasting_reloads():
            self._start()

    def _start(self) -> None:
        self.belongings.keeps_permits = self.stays_here
        self.managed.is_alone = self.is_restarted and self._is_sibling_stopped()
        resume_containers(self, self.belongings)
        try:
            super().start()
        except ActionError as error:
            is_permitted = unit_groups.is_permitted(self.context.runtime, self.managed.name)
            if not is_permitted:
                raise
            if not self._is_left_to_systemd():
                with contextlib.suppress(ActionError):  # withdraw the start permit, or a shared unit stays up
                    self.belongings.withdraw()
                raise
            self.context.warning(f"{error}; no other node can take the service, so systemd goes on trying")
            self.activated = True
        self.belongings.note_start()
        keep_containers_up(self, self.belongings)

    def _is_sibling_stopped(self) -> bool:
        """Tell whether a person has stopped another unit of the service, which this one may pull in."""
        units = {held.name for held in service_holdings(self)() if held.kind is HoldingKind.UNIT}
        for name in units - set(self.managed.names):
            if not unit_groups.processes_of(name):
                sibling = Unit(name, self.context.run)
                sibling.query()
                if sibling.was_stopped and sibling.last_properties.get("Type") != "oneshot":
                    return True
        return False

    def _is_left_to_systemd(self) -> bool:
        """Tell whether a start outlasts the unit's failure: systemd tries sooner than the cluster would."""
        reply = self.context.ask_daemon({"request": "instance", "service": self.context.svcname})
        return bool(reply.get("starts_on_last_node")) and self.managed.keeps_trying()

    def held(self) -> tuple[str, ...]:
        held = super().held()
        name = self.managed.name
        if not held and name.endswith(IDLE_SUFFIXES) and not self.managed.has_answered:
            raise ActionError(f"systemd does not answer, and only it knows whether {name} is active")
        if not held and self.managed.is_coming_up() and unit_groups.is_permitted(self.context.runtime, name):
            held = (f"{name}, which systemd is about to start",)
        return (*held, *active_parts_of(self, self.belongings))

    def _advance_timer_stamp(self) -> None:
        """Advance the timer's stamp, so that systemd does not repeat another node's runs here."""
        reply = self.context.ask_daemon({"request": "ran", "service": self.context.svcname})
        peer_ran_until = float(reply.get("elsewhere_until") or 0.0)
        stamp_path = self.timer_stamps / f"stamp-{self.managed.name}"
        with contextlib.suppress(FileNotFoundError):  # without a stamp file, systemd repeats no missed runs
            if stamp_path.stat().st_mtime < peer_ran_until:
                os.utime(stamp_path, (peer_ran_until, peer_ran_until))

    def stop(self) -> None:
        left_s = 0.0  # an urgent stop takes no turn
        if self.stop_by is not None:
            left_s = min(self.stop_by, self.kill_at or math.inf) - boottime()
        if self.managed.processes():
            with turn_at_systemd(self.context.runtime, left_s / 2):
                self.managed.query()  # the order and the lookups all use this answer
        super().stop()

    def before_stop(self) -> None:
        """Forbid any further start of the unit; do the lookups of `after_stop` before the outage."""
        self.belongings.keeps_permits = self.stays_here
        self.managed.is_alone = self.is_restarted  # no start would follow for the units that need this one
        is_up = self.managed.is_active or bool(self.managed.processes())
        self.belongings.begin_stop(is_up)
        if is_up and self.stop_by is not None:
            with contextlib.suppress(ActionError):  # `after_stop` asks again, and reports the error
                self.belongings.unseen(service_holdings(self))

    def is_killable(self) -> bool:
        return is_all_declared(self, self.belongings)

    def after_stop(self) -> None:
        self.belongings.stop(self._stop_deadline(), self.context.info)
        self.belongings.check_stop(self.stop_by is None, service_holdings(self), self._is_stop_ordered)

    def _is_stop_ordered(self) -> bool:
        return not has_heartbeat(self) or is_stop_ordered(self.context.ask_daemon, self.context.svcname)

    def holds(self) -> tuple[Holding, ...]:
        return tuple(Holding(HoldingKind.UNIT, name) for name in self.managed.names)

    def _stray_warnings(self) -> Iterator[str]:
        name = self.managed.name
        if not self.is_elsewhere or unit_groups.is_permitted(self.context.runtime, name):
            return
        if is_flagged(self.context.runtime, self.context.svcname):
            return  # the service's own stop has not ended, and its start may follow at once
        if self.managed.processes():
            yield f"{name} runs on this node, and its service does not: systemctl stop {name}"
            return
        with contextlib.suppress(ActionError):  # `status` already reports a manager that does not answer
            for holding in self.belongings.held():
                yield f"{holding} of {name} runs on this node, and its service does not: stop it"

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if occasion.wants_dangers:
            yield from findings_of(Severity.DANGER, self._stray_warnings())
            yield from dangers_of(self, self.belongings)
        if not occasion.is_thorough:
            return
        properties = self.belongings.graph.properties_of(self.managed.name)
        problem = systemd_unit.load_problem(self.managed.name, properties)
        if problem is not None:
            yield Finding(*problem, keyword="unit")
        elif occasion is Occasion.CHECK:
            yield from self._drop_in_advice(properties)
            yield from self._start_advice(properties)
            yield from findings_of(Severity.ADVICE, self._unit_advice(properties), "unit")

    def _drop_in_advice(self, properties: Mapping[str, str]) -> Iterator[Finding]:
        name = self.managed.name
        drop_in = DropIns(self.context.runtime, self.context.run).path_of(name)
        if self._is_hb_managed and str(drop_in) not in properties.get("DropInPaths", "").split():
            cause = f"others than the cluster may start {name}"
            yield Finding(cause, "hbmgr reload", Severity.ADVICE, "unit", kind=FindingKind.SETTLED_BY_ADD)

    def _start_advice(self, properties: Mapping[str, str]) -> Iterator[Finding]:
        """Name the units that start this unit, and those that the boot starts for it."""
        name = self.managed.name
        triggers = self.belongings.loose_triggers(service_holdings(self))
        if triggers:
            cause = self.belongings.triggers_text(triggers)
            yield Finding(cause, "", Severity.ADVICE, "unit", kind=FindingKind.SETTLED_BY_ADD)
        texts = []
        for unit in properties.get("TriggeredBy", "").split():
            if not unit.endswith(TRIGGER_SUFFIXES):
                texts.append(f"{unit} starts {name}, too: systemctl disable --now {unit}")
        if self._is_hb_managed:
            for unit in self.belongings.boot_units():
                if all(unit != trigger.name for trigger in triggers):
                    texts.append(
                        f"{unit} runs on each node, as the boot starts it. If it is to move with {name}: "
                        f"systemctl disable {unit}; if not, write  node_units = {unit}"
                    )
        yield from findings_of(Severity.ADVICE, texts, "unit")

    def _unit_advice(self, properties: Mapping[str, str]) -> Iterator[str]:
        name = self.managed.name
        if properties.get("RemainAfterExit") == "yes" and not self.belongings.lasting_containers:
            yield f"{name} counts as up when all its processes have ended (RemainAfterExit=yes)"
        unit_stop_s = timespan_s(properties.get("TimeoutStopUSec", ""))
        service_max_s = self._timeout_s("stop")
        if unit_stop_s > service_max_s:
            unit_max = "no limit" if unit_stop_s == float("inf") else f"{unit_stop_s:.0f} s"
            yield (
                f"{name} is killed if its stop takes more than {service_max_s:.0f} s, although systemd gives "
                f"it {unit_max}. Only if it can need longer, raise stop_timeout in [DEFAULT], and this "
                "section's timeout if it has one"
            )

    @property
    def _is_hb_managed(self) -> bool:
        """Whether the cluster controls the unit, and not a person who calls svcmgr."""
        return has_heartbeat(self) and self.context.runtime == SYSTEM_RUNTIME
