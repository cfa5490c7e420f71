"""`hbmgr` called by the name of a unit: a launcher for it, for installed OpenSVC agents.

    ln -s /usr/bin/hbmgr /etc/opensvc/web.d/nginx.service

The agents know no `unit`, but a `script`, which they call with start, stop or status. This one does what the
embedded agent's resource does (`drivers/resource/app/unit`), and answers as launchers do.
"""

import os
import sys
from functools import partial
from pathlib import Path
from typing import NoReturn

from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.support.daemon_link import ask_daemon
from opensvc_hb.cli.command_end import print_error
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.managers import external_manager
from opensvc_hb.linux.managers.external_manager import ReportedState
from opensvc_hb.linux.managers.systemd_unit import Unit, unit_name
from opensvc_hb.linux.managers.unit_stop import is_stop_ordered
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from opensvc_hb.node import paths
from opensvc_hb.node.ownership import AT_ONCE_VARIABLE, SERVICE_TAG

# These two are generous, because the agent enforces its own timeouts.
START_LIMIT_S = 600.0
STOP_LIMIT_S = 540.0
READY_LIMIT_S = 60.0  # how long a start restarts the containers that exit
EXIT_UP = 0
EXIT_DOWN = 1
EXIT_UNKNOWN = 2
EXIT_USAGE = 2


def main() -> NoReturn:
    """Start, stop or probe the unit; exit with 0 for success or up, 1 for failure or down, 2 if unknown."""
    link_path = Path.cwd() / sys.argv[0]
    verb = sys.argv[1] if len(sys.argv) == 2 else ""
    try:
        unit = Unit(unit_name(link_path.name), run)
        if verb == "status":
            sys.exit(_unit_status(unit))
        if verb not in ("start", "stop"):
            print_error(f"usage: {link_path} start|stop|status")
            sys.exit(EXIT_USAGE)
        (_start_unit if verb == "start" else _stop_unit)(unit, _svcname_of(link_path))
    except (HbError, OSError, ValueError) as error:
        print_error(str(error))
        sys.exit(1)
    sys.exit(0)


def _svcname_of(link_path: Path) -> str:
    """Return the name of the unit's service, from the environment or from the directory SVC.d."""
    svcname = os.environ.get(SERVICE_TAG) or os.environ.get("OPENSVC_SVCNAME")
    return svcname or link_path.parent.name.rpartition(".d")[0]


def _unit_status(unit: Unit) -> int:
    reply = external_manager.settled_state(unit)
    processes_left = unit.processes()
    if reply.reason:
        print_error(reply.reason)
    if reply.state is ReportedState.DOWN and processes_left:
        print_error(f"{external_manager.pid_list(processes_left)} is left of it")
    if reply.state is ReportedState.DOWN:
        stop_failure = _belongings(unit).stop_record.read("")  # an agent skips the stop of what is down
        if stop_failure:
            print_error(stop_failure)
        return EXIT_UNKNOWN if processes_left or stop_failure else EXIT_DOWN
    try:
        container_failure = _container_failure(unit)
    except HbError as error:
        print_error(str(error))
        return EXIT_UNKNOWN
    if container_failure:
        print_error(container_failure)
    return EXIT_DOWN if container_failure else EXIT_UP if reply.state is ReportedState.UP else EXIT_UNKNOWN


def _start_unit(unit: Unit, svcname: str) -> None:
    unit_properties = unit.require_loadable()
    unit_belongings = _belongings(unit)
    with unit_belongings.outlasting_reloads():
        unit_belongings.prepare(svcname, unit_properties, is_guarded=paths.root().top == Path("/"))
        if _container_failure(unit) and not unit_belongings.can_resume(svcname):
            external_manager.stop(unit, boottime() + STOP_LIMIT_S, print_error)
        if unit.query().state is not ReportedState.UP:
            external_manager.start(unit, START_LIMIT_S, print_error)
        unit_belongings.note_start()
        unit_belongings.protect(svcname)
    unit_belongings.restart_containers(svcname, READY_LIMIT_S, print_error)


def _belongings(unit: Unit) -> ManagedParts:
    root = paths.root()
    return ManagedParts(Application(unit.names, has_section=False), str(root.run), run, str(root.var))


def _container_failure(unit: Unit) -> str:
    """Return which container of an active unit has failed, "" for none."""
    if unit.query().state is not ReportedState.UP:
        return ""
    svcname = _svcname_of(Path.cwd() / sys.argv[0])
    return _belongings(unit).crash_report(svcname, must_run=not unit.processes()).reason


def _stop_unit(unit: Unit, svcname: str) -> None:
    at_once = bool(os.environ.get(AT_ONCE_VARIABLE))
    deadline = boottime() + (external_manager.GRACE_S if at_once else STOP_LIMIT_S)
    unit_belongings = _belongings(unit)
    unit_belongings.begin_stop(unit.query().state is not ReportedState.DOWN)
    external_manager.stop(unit, deadline, print_error)
    unit_belongings.stop(deadline, print_error)
    send_request = partial(ask_daemon, paths.root())
    unit_belongings.check_stop(at_once, tuple, partial(is_stop_ordered, send_request, svcname))
