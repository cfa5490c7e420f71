"""Encodes a status document for the runner's socket, and turns it into reports for the core.

A warning is neither up nor down: to move a service because of it, its check must report down. Nor is a
resource down if it was probed during an action, or while the service was frozen. Pure. Called by the runner's
worker, the runner thread and the statuses thread.
"""

from __future__ import annotations

import json
from typing import Any, Dict, Mapping, Tuple

from opensvc_hb.core.events import ResourceReport, ResourcesReported
from opensvc_hb.core.health import answer_of_down, first_message, health_of, parts_of
from opensvc_hb.core.states import ProbeStatus

_ANSWERS: Mapping[str, ProbeStatus] = {
    "up": ProbeStatus.UP,
    "stdby up": ProbeStatus.UP,
    "down": ProbeStatus.DOWN,
    "stdby down": ProbeStatus.DOWN,
}
_MADE = ("mtime", "updated")
FROZEN_HERE = "the agent is frozen on this service (svcmgr thaw)"
IN_HAND = "another action of the service was under way"


def status_text(document: Mapping[str, Any]) -> str:
    """Encode a status document as two JSON lines: its content, then its time stamps."""
    made = {name: document[name] for name in _MADE if name in document}
    says = {name: value for name, value in document.items() if name not in made}
    return f"{json.dumps(says)}\n{json.dumps(made)}"


def read_status(text: str) -> Dict[str, Any]:
    says, _, made = text.partition("\n")
    return {**json.loads(says), **json.loads(made)}


def report_of(service: str, document: Mapping[str, Any]) -> ResourcesReported:
    health = health_of(parts_of(document))
    ailing = None if document.get("in_hand") else health.ailing
    return ResourcesReported(
        service,
        health.avail,
        reports_of(document),
        ailing=ailing,
        whole=health.whole,
        lacks=None if document.get("in_hand") else str(document.get("lacks", "")),
    )


def reports_of(document: Mapping[str, Any]) -> Tuple[ResourceReport, ...]:
    """Return the status of each monitored resource; `unknown` where the document is inconclusive."""
    unsure = FROZEN_HERE if document.get("frozen") else IN_HAND if document.get("in_hand") else ""
    unknown = document.get("unknown", ())
    found = []
    for rid, resource in document.get("resources", {}).items():
        if not (resource.get("monitor") or rid in document.get("restarted", ())) or resource.get("disable"):
            continue
        answer = _ANSWERS.get(str(resource.get("status")), ProbeStatus.UNKNOWN)
        detail = first_message(str(resource.get("log", "")))
        answer = answer_of_down(detail) if answer is ProbeStatus.DOWN else answer
        if rid in unknown:
            answer = ProbeStatus.UNKNOWN
        elif unsure and answer is not ProbeStatus.UP:
            answer, detail = ProbeStatus.UNKNOWN, unsure
        found.append(ResourceReport(rid, answer, detail))
    return tuple(found)
