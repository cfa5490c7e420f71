"""Tells whether a unit's own stop has succeeded: nothing else shows that its untracked work has ended.

systemd runs `ExecStop=` once. A second stop finds the unit inactive and does nothing, so it proves nothing. A
failure is therefore recorded until the unit has started again, or an operator has ordered another stop.
Runs in: the process of an action or a query.
"""

import signal
from collections.abc import Callable, Mapping
from typing import Any

from opensvc_hb.errors import ActionError, ExitCode
from opensvc_hb.linux.managers.systemd_unit import ORDER_LIMIT_S, Run, parse_units
from opensvc_hb.linux.managers.unit_settings import STOP_KEYS, shown_commands
from opensvc_hb.node.state_file import StateFile

_PROPERTIES = ("Id", "ActiveState", "Result", "ExecMainStatus", "KillSignal", *STOP_KEYS)
_SIGNAL_STATUS_BASE = 128  # a shell or Java exits with this plus the number of the signal that ended it


class UnprovenStopError(ActionError):
    """Untracked work may still run, and only an operator can tell that it has ended."""


def stop_failure(unit: str, run: Run, was_running: bool, at_once: bool) -> str:
    """Return why the stop of a unit has failed, "" if it has not; raises ActionError without an answer."""
    instances = unit.replace("@.", "@*.")
    reply = run(["systemctl", "show", f"--property={','.join(_PROPERTIES)}", "--", instances], ORDER_LIMIT_S)
    if reply.status != 0:
        raise ActionError(f"systemd does not answer: {' '.join(reply.stderr.split())}")
    for name, properties in parse_units(reply.stdout).items():
        if _has_failed(properties, was_running, at_once):
            return f"the stop of {name} has failed ({properties.get('Result')})"
    return ""


def _has_failed(properties: Mapping[str, str], was_running: bool, at_once: bool) -> bool:
    if properties.get("ActiveState") != "failed":
        return False
    if any(command.status and not command.is_optional for command in shown_commands(properties, *STOP_KEYS)):
        return True
    if not was_running and not at_once:  # the program or its start has failed, and not a stop
        return False
    exit_status = int(properties.get("ExecMainStatus") or 0)
    if properties.get("Result") != "exit-code" or exit_status == 0:
        return True
    # Many programs exit nonzero at their stop signal. In an urgent stop, another status may follow a kill.
    stop_signal = int(properties.get("KillSignal") or signal.SIGTERM)
    return at_once and exit_status != _SIGNAL_STATUS_BASE + stop_signal


def is_stop_ordered(ask_daemon: Callable[[Mapping[str, Any]], Mapping[str, Any]], svcname: str) -> bool:
    """Tell whether an operator has ordered the current stop of a service; False without an answer."""
    reply = ask_daemon({"request": "instance", "service": svcname})
    is_unmanaged = reply.get("code") == ExitCode.NOT_RUNNING  # the daemon has no such service
    return is_unmanaged or bool(reply.get("by_operator"))


def stop_record(runtime_dir: str, unit: str) -> StateFile[str]:
    """The record of a stop that has begun and has not succeeded; it lasts until the node boots.

    It says why the stop has failed, and is empty without a result, as after a kill of the stop's process.
    """
    return StateFile(f"{runtime_dir}/{unit}.unstopped", str)
