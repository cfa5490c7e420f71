"""Keeps systemd's answers about units from one round of checks to the next, while nothing happens to them.

`systemctl show` costs milliseconds for each unit. So a round asks only for the list of all units, and then
for those whose line in that list or whose invocation has changed. A reload changes all of them. So does
another unit that comes or goes, because it may depend on any of them. Runs in: a round (`linux/readings`).
"""

import contextlib
import os
from collections.abc import Iterable, Mapping

from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import file_stamp
from opensvc_hb.linux.managers.systemd_unit import QUERY_LIMIT_S, UNIT_FOLDERS, Run
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.readings import shared

_LIST_ARGV = (
    *("systemctl", "list-units", "--all", "--full", "--plain", "--no-legend"),
    "--type=service,socket,timer,path,target",
)
_UNLISTED = ["inactive", "dead"]  # systemd forgets a unit in this state, unless another one refers to it


class KeptUnits(UnitGraph):
    """A graph that is as new as the round's other readings."""

    def __init__(self, run: Run, runtime_folder: str = "/run/systemd") -> None:
        super().__init__(run)
        self._runtime_folder = runtime_folder  # each reload changes it, as its generators run
        self._lines: Mapping[str, list[str]] = {}  # by unit: its load state, two states, job and description
        self._stamps: list[object] = []

    def fetch(self, units: Iterable[str]) -> None:
        self._renew()
        super().fetch(units)

    def state_of(self, unit: str) -> Mapping[str, str] | None:
        self._renew()
        return self._unit_props.get(unit)

    @shared
    def _renew(self) -> None:
        """If systemd does not answer, nothing is kept: each resource then asks, and reports the error."""
        stamps: list[object] = [file_stamp(folder) for folder in (self._runtime_folder, *UNIT_FOLDERS)]
        lines = self._list_units()
        strangers = (lines or {}).keys() ^ self._lines.keys()
        has_strangers = any("@" not in unit and unit not in self._unit_props for unit in strangers)
        is_all_new = lines is None or has_strangers or stamps != self._stamps
        outdated = [unit for unit in self._unit_props if is_all_new or self._has_changed(unit, lines or {})]
        for unit in outdated:
            del self._unit_props[unit]
            self._settings.pop(unit, None)
        self._lines = lines or {}
        self._stamps = stamps
        with contextlib.suppress(HbError):
            super().fetch(outdated if lines else ())

    def _list_units(self) -> Mapping[str, list[str]] | None:
        with contextlib.suppress(HbError):
            listing = self._run_command(_LIST_ARGV, QUERY_LIMIT_S)
            if listing.status == 0:
                return {words[0]: words[1:] for words in map(str.split, listing.stdout.splitlines()) if words}
        return None

    def _has_changed(self, unit: str, lines: Mapping[str, list[str]]) -> bool:
        properties = self._unit_props[unit]
        states = lines[unit][1:3] if unit in lines else _UNLISTED
        if lines.get(unit) != self._lines.get(unit):
            return True
        if states != [properties.get("ActiveState"), properties.get("SubState")]:
            return True
        is_running_service = unit.endswith(".service") and states != _UNLISTED
        return is_running_service and self._invocation_of(unit) != properties.get("InvocationID")

    def _invocation_of(self, unit: str) -> str | None:
        """Return the ID of a unit's present run, which systemd publishes for its journal."""
        with contextlib.suppress(OSError):
            return os.readlink(f"{self._runtime_folder}/units/invocation:{unit}")  # noqa: PTH115  # no path
        return None
