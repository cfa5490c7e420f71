"""Finds out who has ended a unit's run: a person, an upgrade, another unit, or the unit's own design.

Runs in: the process of an action or a query.
"""

from __future__ import annotations

import re
import time

from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.managers.package_manager import has_replaced_unit
from opensvc_hb.linux.managers.systemd_unit import Run, Unit, paths_of_unit, timespan_s
from opensvc_hb.linux.managers.unit_ends import End, time_us
from opensvc_hb.node.state_file import StateFile

_RENEWING_POLICIES = ("always", "on-success")  # the values of `Restart=` that follow a clean end
_RESTART_SETTING = re.compile(r"^\s*Restart\s*=\s*(\S*)", re.MULTILINE)
# The IDs of systemd's journal entries about the end of a run. Source: sd-messages.h.
_SUCCESS_ID = "7ad2d189f7e94e70a38c781354912448"
_FAILURE_ID = "d9b373ed55a64feb8242e02dbe79a49c"


def _stopped_for_s(unit: Unit) -> float:
    return time.clock_gettime(time.CLOCK_MONOTONIC) - time_us(unit.last_properties, "ActiveExit") / 1e6


def was_upgraded(unit: Unit) -> bool:
    """Tell whether the package of a stopped unit was installed again since the stop."""
    properties = unit.last_properties
    if not time_us(properties, "ActiveExit"):
        return False
    stopped_at = time.time() - _stopped_for_s(unit)
    return has_replaced_unit(unit.name, properties.get("FragmentPath", ""), stopped_at)


def renewal_due_in_s(unit: Unit) -> float | None:
    """Return when the unit's own `Restart=` follows its clean end, even if our drop-in disables it."""
    if unit.end is not End.CLEAN:
        return None
    own_text = "\n".join(map(text_of, paths_of_unit(unit.name, with_ours=False)))
    policy = [unit.last_properties.get("Restart"), *_RESTART_SETTING.findall(own_text)][-1]
    if policy not in _RENEWING_POLICIES:
        return None
    return timespan_s(unit.last_properties.get("RestartUSec", "")) - _stopped_for_s(unit)


def has_followed_failure(unit: Unit, run: Run) -> bool:
    """Tell whether systemd has stopped a unit, because a service in its `BindsTo=` had failed."""
    left_us = time_us(unit.last_properties, "ActiveExit")
    for name in unit.last_properties.get("BindsTo", "").split():
        leader = Unit(name, run)
        leader.query()
        if not name.endswith(".service") or leader.was_stopped:
            continue
        down_from_us = time_us(leader.last_properties, "ActiveExit")
        down_until_us = time_us(leader.last_properties, "ActiveEnter")
        if 0 < down_from_us <= left_us and not down_from_us <= down_until_us < left_us:
            return True
    return False


def failure_restarts(unit: Unit, runtime_dir: str) -> int | None:
    """Return how often systemd has restarted a unit after a failure; None if it never restarts it.

    systemd also counts the restarts after a clean end. Only its journal tells them apart, so a file keeps the
    result for the restarts that were looked up. Without a journal all of them count, or a crash loop
    would never move its service.
    """
    total = unit.restart_count
    if total is None or unit.last_properties.get("Restart") not in _RENEWING_POLICIES:
        return total
    counts = StateFile(f"{runtime_dir}/{unit.name}.restarts", tuple[int, int], as_words=True)
    known, failures = counts.read((0, 0))
    if total == known:
        return failures
    if total < known:  # a start on request has reset the count
        known = failures = 0
    if total > known:
        ends = unit.journal_values("MESSAGE_ID", (_SUCCESS_ID, _FAILURE_ID), count=total - known)
        failures += ends.count(_FAILURE_ID) if ends else total - known
    counts.try_write((total, failures))  # the next status looks them up again
    return failures
