"""`hbmgr` called by the name of a unit: a launcher for it, for installed OpenSVC agents.

    ln -s /usr/bin/hbmgr /etc/opensvc/web.d/nginx.service

The agents know no `unit`, but a `script`, which they call with start, stop or status. This one does what the
embedded agent's resource does (`drivers/resource/app/unit`), and answers as launchers do.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import NoReturn

from opensvc_hb import paths
from opensvc_hb.agent.command import run
from opensvc_hb.cli.command_end import say
from opensvc_hb.errors import HbError
from opensvc_hb.linux import external_manager, unit_groups
from opensvc_hb.linux.belongings import Application, Belongings
from opensvc_hb.linux.external_manager import ReportedState
from opensvc_hb.linux.package_manager import at_work
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.systemd_unit import Unit, unit_name
from opensvc_hb.ownership import AT_ONCE_MARK, SERVICE_MARK

START_LIMIT_S, STOP_LIMIT_S = 600.0, 540.0  # agents kill a start script at their own time limits
UP, DOWN, UNSURE, USAGE = 0, 1, 2, 2


def main() -> NoReturn:
    """Start, stop or probe the unit; exit with 0 for success or up, 1 for failure or down, 2 if unknown."""
    place = Path.cwd() / sys.argv[0]
    verb = sys.argv[1] if len(sys.argv) == 2 else ""
    try:
        unit = Unit(unit_name(place.name), run)
        if verb == "status":
            sys.exit(_status(unit))
        if verb not in ("start", "stop"):
            say(f"usage: {place} start|stop|status")
            sys.exit(USAGE)
        (_start if verb == "start" else _stop)(unit, _service(place))
    except (HbError, OSError, ValueError) as error:
        say(str(error))
        sys.exit(1)
    sys.exit(0)


def _service(place: Path) -> str:
    """Return the name of the unit's service, from the environment or from the directory SVC.d."""
    told = os.environ.get(SERVICE_MARK) or os.environ.get("OPENSVC_SVCNAME")
    return told or place.parent.name.rpartition(".d")[0]


def _status(unit: Unit) -> int:
    answer, left = external_manager.settled(unit), unit.processes()
    if answer.why:
        say(answer.why)
    if answer.says is ReportedState.DOWN and left:
        say(f"{external_manager.named(left)} is left of it")
    was_stopped = unit.was_stopped and unit_groups.is_permitted(str(paths.root().run), unit.name)
    manager = at_work() if answer.says is ReportedState.DOWN and was_stopped else ""
    if manager:
        say(f"somebody has stopped it while {manager} is at work: that is no failure")
    if answer.says is ReportedState.DOWN:
        return UNSURE if left or manager else DOWN
    try:
        crashed = _crashed(unit)
    except HbError as error:
        say(str(error))
        return UNSURE
    if crashed:
        say(crashed)
    return DOWN if crashed else UP if answer.says is ReportedState.UP else UNSURE


def _start(unit: Unit, svcname: str) -> None:
    found, belongings = unit.must_be_loadable(), _belongings(unit)
    belongings.prepare(svcname, found, is_guarded=paths.root().top == Path("/"))
    if _crashed(unit):
        external_manager.stop(unit, boottime() + STOP_LIMIT_S, say)
    if unit.ask().says is not ReportedState.UP:
        external_manager.start(unit, START_LIMIT_S, say)
    belongings.protect(svcname)


def _belongings(unit: Unit) -> Belongings:
    return Belongings(Application(unit.names, has_section=False), str(paths.root().run), run)


def _crashed(unit: Unit) -> str:
    """Return which container of an active unit has failed, "" for none."""
    if unit.ask().says is not ReportedState.UP:
        return ""
    return _belongings(unit).crashed(_service(Path.cwd() / sys.argv[0]), not unit.processes())[0]


def _stop(unit: Unit, _svcname: str) -> None:
    unit_groups.withdraw(str(paths.root().run), unit.names)
    at_once, belongings = bool(os.environ.get(AT_ONCE_MARK)), _belongings(unit)
    until = boottime() + (external_manager.MOMENTS_S if at_once else STOP_LIMIT_S)
    was_up = unit.ask().says is not ReportedState.DOWN
    external_manager.stop(unit, until, say)
    belongings.stop(until, say)
    if was_up or at_once:
        belongings.must_have_ended(unit, at_once, tuple)
