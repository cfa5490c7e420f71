"""Is any part of a service still active here? If not, its stop succeeded and another node may start it.

Every resource is asked by itself (`Resource.held`), all at once, each with a time limit. `always_on`
resources are no instance's; what is disabled, or tagged `noaction`, no start has touched.

Runs in: a worker of the daemon's runner, which ends without waiting for a thread that hangs.
"""

from __future__ import annotations

from functools import partial
from typing import List, Tuple

from opensvc_hb.agent.resource import ActionError
from opensvc_hb.agent.service_file.service import Service, ServiceResource
from opensvc_hb.agent.status.evaluate import STATUS_LIMIT_S
from opensvc_hb.agent.status.probe_threads import answer_in_threads
from opensvc_hb.core.health import ProbeResult
from opensvc_hb.core.states import Avail


def look_for_held(
    service: Service, limit_s: float = STATUS_LIMIT_S, is_unstopped: bool = False
) -> ProbeResult:
    """Return DOWN if no part of the service is active here; else name the active parts or failed checks."""
    members = [m for m in service.members if _may_hold(m)]
    for member in members:
        member.resource.is_unstopped = is_unstopped
    answers = answer_in_threads([partial(_held_by, member) for member in members], limit_s)
    held: List[str] = []
    untold: List[str] = []
    for member, answer in zip(members, answers):
        names, problem = ((), answer.problem) if answer.problem else answer.value
        if problem:
            untold.append(f"{member.rid} cannot tell ({problem})")
        elif names:
            held.append(f"{member.rid} holds {', '.join(names)}")
    avail = Avail.MIXED if held else Avail.UNKNOWN if untold else Avail.DOWN
    return ProbeResult(avail, "; ".join([*held, *untold]))


def _may_hold(member: ServiceResource) -> bool:
    own = not member.disable and not member.standby and "noaction" not in member.tags
    return own and member.group not in ("hb", "sync")


def _held_by(member: ServiceResource) -> Tuple[Tuple[str, ...], str]:
    try:
        return tuple(member.resource.held()), ""
    except ActionError as error:
        return (), " ".join(str(error).split()) or "no reason given"
