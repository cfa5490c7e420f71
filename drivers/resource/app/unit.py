"""An application that systemd runs: `[app#N] unit = NAME.service`.

The unit stays as its package made it: systemd decides how it is started, stopped and confined. Only the
cluster decides when and on which node it runs (`linux/unit_drop_ins`).
"""

from __future__ import annotations

import contextlib
import functools
import os
from pathlib import Path
from typing import ClassVar, Iterator, Mapping, Tuple, Union

from opensvc_hb.agent.resource import (
    ActionError,
    Concern,
    Holding,
    HoldingKind,
    Kind,
    Status,
    scoped,
    seconds,
)
from opensvc_hb.linux import unit_groups
from opensvc_hb.linux.belongings import Belongings
from opensvc_hb.linux.package_manager import at_work
from opensvc_hb.linux.systemd_unit import ASK_ALL_S, Unit, cannot_load, lacks_file, seconds_of, unit_name
from opensvc_hb.linux.unit_drop_ins import DropIns

from .._external_manager import CHECK, ExternallyManagedResource
from ._belongings import KEYWORDS, belongings_of, dangers_of, held_of, of_service, with_containers
from ._positions import POSITIONS, start_key, stop_key

# The real node's runtime directory. A node under another root shares systemd with others, and installs no
# drop-ins.
OF_THE_NODE = "/run/opensvc"


def one_unit(text: str) -> str:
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
    questions_s = ASK_ALL_S
    keywords = (
        scoped(
            "unit",
            "The unit, such as nginx or postgresql@15-main; also a .socket, .timer or .path.",
            convert=one_unit,
            required=True,
            kind=Kind.WORD,
        ),
        CHECK,
        *POSITIONS,
        scoped(
            "timeout",
            "Seconds for its start, and for its stop; then it is killed. By default the service's "
            "start_timeout and stop_timeout. The unit's own limits also apply.",
            convert=seconds,
        ),
        *KEYWORDS,
    )

    _was_up = False  # whether the unit was active when the stop began
    stamps: ClassVar[Path] = Path("/var/lib/systemd/timers")

    @functools.cached_property
    def thing(self) -> Unit:
        return Unit(str(self.options["unit"]), self.context.run)

    @property
    def sort_key(self) -> Tuple[Union[int, str], ...]:
        return start_key(self.options, self.rid)

    @property
    def stop_sort_key(self) -> Tuple[Union[int, str], ...]:
        return stop_key(self.options, self.rid)

    def status(self) -> Status:
        """Return the unit's status; a unit that was stopped on purpose is not reported as failed."""
        status = super().status()
        is_ours = unit_groups.is_permitted(self.context.runtime, self.thing.name)
        if status is Status.DOWN and self.thing.was_stopped and is_ours:
            self.say_stopped(at_work())
        return status

    def _checked(self, status: Status) -> Status:
        if status is Status.UP and not self.is_elsewhere:
            status = with_containers(self, self.belongings, must_run=not self.thing.processes())
        return super()._checked(status)

    @functools.cached_property
    def belongings(self) -> Belongings:
        return belongings_of(self, self.thing.names)

    def prepare(self) -> None:
        """Permit the units to start, and install the drop-ins that block starts outside the cluster."""
        found = self.thing.must_be_loadable()
        self.belongings.prepare(self.context.svcname, found, self._is_guarded)
        if self.thing.name.endswith(".timer"):
            self._count_others_runs()

    def start(self) -> None:
        try:
            super().start()
        except ActionError:
            with contextlib.suppress(ActionError):  # a leftover permit would keep a shared unit running
                if unit_groups.is_permitted(self.context.runtime, self.thing.name):
                    self.belongings.withdraw()
            raise
        self.protect()

    def held(self) -> Tuple[str, ...]:
        return (*super().held(), *held_of(self, self.belongings))

    def _count_others_runs(self) -> None:
        """Advance the timer's stamp, so that systemd does not repeat another node's runs here."""
        told = self.context.ask_daemon({"request": "ran", "service": self.context.svcname})
        until = float(told.get("elsewhere_until") or 0.0)
        stamp = self.stamps / f"stamp-{self.thing.name}"
        with contextlib.suppress(FileNotFoundError):  # a timer that has never run here catches up on nothing
            if stamp.stat().st_mtime < until:
                os.utime(stamp, (until, until))

    def before_stop(self) -> None:
        """Forbid any further start of the unit."""
        unit_groups.withdraw(self.context.runtime, self.thing.names)
        self._was_up = self.thing.is_active or bool(self.thing.processes())

    def ended(self) -> None:
        self.belongings.stop(self._stops_until(), self.context.info)
        if self._was_up or self.stop_by is None:
            self.belongings.must_have_ended(self.thing, self.stop_by is None, of_service(self))

    def holds(self) -> Tuple[Holding, ...]:
        return tuple(Holding(HoldingKind.UNIT, name) for name in self.thing.names)

    def lacks(self) -> str:
        return lacks_file(self.thing.name)

    def dangers(self) -> Tuple[str, ...]:
        return (*self._strays(), *dangers_of(self, self.belongings))

    def _strays(self) -> Iterator[str]:
        name = self.thing.name
        if not self.is_elsewhere or unit_groups.is_permitted(self.context.runtime, name):
            return
        if self.thing.processes():
            yield f"{name} runs on this node, and its service does not: systemctl stop {name}"
            return
        with contextlib.suppress(ActionError):  # the status reports a manager that does not answer
            for found in self.belongings.held():
                yield f"{found} of {name} runs on this node, and its service does not: stop it"

    def concerns(self) -> Tuple[str, ...]:
        found = self.thing.shown()
        problem = cannot_load(self.thing.name, found)
        if problem:
            return (Concern(problem, "unit", prevents=True),)
        return (*self._check_concerns(), *(Concern(text, "unit") for text in self._advice(found)))

    def _advice(self, found: Mapping[str, str]) -> Iterator[str]:
        name = self.thing.name
        if self._is_guarded and str(self._drop_ins.path_of(name)) not in found.get("DropInPaths", "").split():
            yield f"others than the cluster may start {name}: hbmgr reload"
        for other in found.get("TriggeredBy", "").split():
            yield f"{other} starts {name}, too: systemctl disable --now {other}"
        for other in self.belongings.of_the_boot() if self._is_guarded else ():
            yield (
                f"{other} runs on each node, as the boot starts it. If it is to move with {name}: "
                f"systemctl disable {other}; if not, write  node_units = {other}"
            )
        if found.get("RemainAfterExit") == "yes" and not self.belongings.lasting_containers:
            yield f"{name} counts as up when all its processes have ended (RemainAfterExit=yes)"
        own_s, ours_s = seconds_of(found.get("TimeoutStopUSec", "")), self._limit_s("stop")
        if own_s > ours_s:
            limit = "no limit" if own_s == float("inf") else f"{own_s:.0f} s"
            yield f"systemd gives {name} {limit} to stop, the service {ours_s:.0f} s: then it is killed"

    @property
    def _is_guarded(self) -> bool:
        """Whether the cluster controls the unit, and not a person who calls svcmgr."""
        has_heartbeat = any(other.group == "hb" for other in self.context.service_resources())
        return has_heartbeat and self.context.runtime == OF_THE_NODE

    @property
    def _drop_ins(self) -> DropIns:
        return DropIns(self.context.runtime, self.context.run)
