"""Would a start by hand be the second one of a service that another node has?

`--cluster` passes the agents' safety net, so the daemon is asked what runs elsewhere. If none answers, the
other node may run the service or be about to take it over. A service that is frozen started here is safe, and
if OpenHA runs the node the start may be its own.

The check is made when the command begins, and again when the command has the service's lock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Callable, Mapping, Optional

from opensvc_hb.core.states import RUNNING, State
from opensvc_hb.status_types import InstanceStatus, NodeStatus

if TYPE_CHECKING:
    from opensvc_hb.agent.loader import Loader

Ask = Callable[[Mapping[str, Any]], Mapping[str, Any]]

_MAY_RUN = frozenset(state.name for state in RUNNING)
_HAS_IT = _MAY_RUN | {State.START_READY.name}  # the service runs, or is about to
_ELSEWHERE_TOO = ("startstandby", "boot")  # starts meant for a node that does not run the service


class SecondStart:
    """One command, and whether it may start a service."""

    # `query`: sends a request to this node's daemon. `svcname`: the service's svcname or hb name. `action`:
    # the manual action. `fallback`: called if no daemon answers; returns why the service may run elsewhere.
    def __init__(self, ask: Ask, svcname: str, action: str, unasked: Callable[[], str] = lambda: "") -> None:
        self._ask = ask
        self._svcname = svcname
        is_start = action.startswith("start") or action == "restart"
        self._matters = is_start and action not in _ELSEWHERE_TOO
        self._ran_here = False
        self._unasked = unasked

    def why(self) -> str:
        """Return why a start could create a second instance, with a remedy; "" if it is safe."""
        if not self._matters:
            return ""
        status: Optional[NodeStatus] = self._ask({"request": "status"}).get("status")
        if status is None:
            return self._unasked()
        for name, service in status.get("services", {}).items():
            if self._svcname in (name, service["service"]):
                here = service["instances"].get(status["node"], {}).get("state")
                if here == State.STOPPING.name or (self._ran_here and here not in _MAY_RUN):
                    return f"it is {here} here now, and may start elsewhere; look: hbmgr status {name}"
                self._ran_here = here in _MAY_RUN
                return _second(status, name, service["instances"])
        return ""


def _second(status: NodeStatus, name: str, instances: Mapping[str, InstanceStatus]) -> str:
    here = instances.get(status["node"], {}).get("state")
    if here in _MAY_RUN:
        return ""  # the service runs here, so this only starts its missing resources
    for node, instance in instances.items():
        peer = status["peers"].get(node)
        if peer is None or peer["confirmed_dead"]:
            continue
        if instance["state"] in _HAS_IT:
            remedy = f"what to do: hbmgr status {name}"
            if instance["state"] == State.STARTED.name:
                remedy = f"to move it, there: hbmgr switch {name}"
            return f"it is {instance['state']} on {node}, and would run twice; {remedy}"
        if instance["state"] == "UNKNOWN" and instance["last_heard_state"] in _HAS_IT:
            return f"{node} is silent and may still run it; what to do: hbmgr status {name}"
        if instance["state"] == "UNKNOWN" and instance["last_heard_state"] in (None, "UNKNOWN"):
            return f"{node} does not tell whether it runs there; what to do: hbmgr status {name}"
    return ""


def without_daemon(loader: Loader, svcname: str) -> str:
    """Return why a service may run elsewhere although no daemon answers here; "" if it cannot."""
    from opensvc_hb.agent.declared import declared
    from opensvc_hb.agent.script_services import foreign_line
    from opensvc_hb.daemon.openha.beside import running_programs
    from opensvc_hb.daemon.store.spare import STORE_NAME, look

    root = loader.root
    driven = foreign_line(root, svcname) or declared(loader.reading(svcname))
    others = [] if driven is None else [node for node in driven.nodes if node != loader.node]
    if driven is None or not others or not (root.hb / "monitor").exists() or running_programs():
        return ""
    stored = look(root.var / STORE_NAME, root.run / STORE_NAME).instances.get(driven.name)
    if stored is not None and stored.state is State.FROZEN_START and stored.excused:
        return ""
    who = " or ".join(others)
    return (
        f"no daemon answers here: {who} may run it, or take it over, and it would run twice: systemctl start "
        f"opensvc-hb, then hbmgr on {driven.name}; only if nobody runs it, and no daemon there would: --force"
    )
