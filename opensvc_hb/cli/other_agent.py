"""Makes the embedded agent's commands refuse to act if another agent drives the services.

The exception is `svcmgr -s SVC --cluster start|stop`, which is forwarded to the service's agent. The guardian
uses that command to stop the services that the daemon fails to stop.
"""

import os
from collections.abc import Callable, Sequence

from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.ownership import AT_ONCE_VARIABLE, stop_grace_s
from opensvc_hb.node.paths import Root

SECOND_STOP_S = 2.0  # after a last copy, an installed agent is started again for the rest of the stop


class OtherAgentActive(HbError):
    """The services of this node are not the embedded agent's."""

    exit_code = ExitCode.REFUSED


def require_embedded_agent(root: Root) -> None:
    agent_choice = choose_agent(root)
    if agent_choice.driver is not Driver.EMBEDDED:
        hint = f": use {agent_choice.active.command}" if agent_choice.active is not None else " (hbmgr agent)"
        raise OtherAgentActive(f"this command acts on no service here: {agent_choice.reason}{hint}")


def needs_other_agent(root: Root, action: str, by_cluster: bool) -> bool:
    """Tell whether an action must be forwarded because the embedded agent does not drive the services."""
    # Raises OtherAgentActive if the action cannot be forwarded either.
    if choose_agent(root).driver is Driver.EMBEDDED:
        return False
    if action not in ("start", "stop") or not by_cluster:
        require_embedded_agent(root)
    return True


def forward_action(root: Root, node: str, action: str, svcnames: Sequence[str]) -> int:
    """Start or stop services as the heartbeat does; returns the sum of the exit codes."""
    from opensvc_hb.agent.adapters.node import NodeAdapter
    from opensvc_hb.agent.sync.without_daemon import copy_of_guardian

    adapter = NodeAdapter(root, node)
    at_once = bool(os.environ.get(AT_ONCE_VARIABLE))

    def stop_service(svcname: str) -> int:
        copy = None if at_once else copy_of_guardian(root, svcname, SECOND_STOP_S)
        return adapter.stop(svcname, at_once=at_once, grace_s=stop_grace_s(os.environ), copy=copy)

    run_action: Callable[[str], int] = adapter.start if action == "start" else stop_service
    return sum(min(run_action(name), int(ExitCode.FAILED)) for name in svcnames)
