"""What do the embedded agent's commands do if another agent drives the services? They refuse to act.

The exception is `svcmgr -s SVC --cluster start|stop`, which is forwarded to the service's agent. The guardian
uses that command to stop the services that the daemon fails to stop.
"""

from __future__ import annotations

import functools
import os
from typing import Callable, Sequence

from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.installed_agent import Driver, choose
from opensvc_hb.ownership import AT_ONCE_MARK
from opensvc_hb.paths import Root


class OtherAgentDrives(HbError):
    """The services of this node are not the embedded agent's."""

    exit_code = ExitCode.REFUSED


def must_be_ours(root: Root) -> None:
    """Raise OtherAgentDrives if another agent drives the services."""
    choice = choose(root)
    if choice.driver is not Driver.EMBEDDED:
        use = f": use {choice.driving.command}" if choice.driving is not None else " (hbmgr agent)"
        raise OtherAgentDrives(f"this command acts on no service here: {choice.why}{use}")


def passes_on(root: Root, action: str, cluster: bool) -> bool:
    """Tell whether an action must be forwarded because the embedded agent does not drive the services."""
    # Raises OtherAgentDrives if the action cannot be forwarded either.
    if choose(root).driver is Driver.EMBEDDED:
        return False
    if action not in ("start", "stop") or not cluster:
        must_be_ours(root)
    return True


def act(root: Root, node: str, action: str, names: Sequence[str]) -> int:
    """Start or stop services as the heartbeat does; returns the sum of the exit codes."""
    from opensvc_hb.agent.adapter import NodeAdapter

    adapter = NodeAdapter(root, node)
    stop = functools.partial(adapter.stop, at_once=bool(os.environ.get(AT_ONCE_MARK)))
    does: Callable[[str], int] = adapter.start if action == "start" else stop
    return sum(min(does(name), int(ExitCode.FAILED)) for name in names)
