"""Encodes a status document for the runner's socket, and turns it into reports for the core.

A warning is neither up nor down: to move a service because of it, its check must report down. Nor is a
resource down if it was probed during an action, or while the service was frozen. Pure. Called by the runner's
worker, the runner thread and the statuses thread.
"""

from __future__ import annotations

import json
from typing import Any, Mapping

from opensvc_hb.core.model.events import ResourceReport, ResourcesReported
from opensvc_hb.core.model.states import ProbeStatus
from opensvc_hb.core.queries.health import (
    cause_of,
    down_status,
    first_message,
    has_lost_storage,
    health_of,
    probes_of,
)

_PROBE_STATUS_BY_TEXT: Mapping[str, ProbeStatus] = {
    "up": ProbeStatus.UP,
    "stdby up": ProbeStatus.UP,
    "down": ProbeStatus.DOWN,
    "stdby down": ProbeStatus.DOWN,
}
_TIMESTAMP_KEYS = ("mtime", "updated")
FROZEN_TEXT = "the agent is frozen on this service (svcmgr thaw)"
IN_ACTION_TEXT = "another action of the service was under way"


def encode_status(status_doc: Mapping[str, Any]) -> str:
    """Encode a status document as two JSON lines: its content, then its time stamps."""
    timestamps = {name: status_doc[name] for name in _TIMESTAMP_KEYS if name in status_doc}
    untimed_fields = {name: value for name, value in status_doc.items() if name not in timestamps}
    return f"{json.dumps(untimed_fields)}\n{json.dumps(timestamps)}"


def decode_status(encoded_text: str) -> dict[str, Any]:
    fields_json, _, timestamps_json = encoded_text.partition("\n")
    return {**json.loads(fields_json), **json.loads(timestamps_json)}


def service_report(service: str, document: Mapping[str, Any]) -> ResourcesReported:
    probes = probes_of(document)
    health = health_of(probes)
    is_in_action = document.get("in_hand")
    reports = resource_reports(document)
    failures = None if is_in_action else health.failed
    missing = None if is_in_action else str(document.get("lacks", ""))
    check_rows = document.get("checks", ())
    checks = None
    if check_rows is not None:
        checks = tuple(ResourceReport(rid, ProbeStatus(result), text) for rid, result, text in check_rows)
    return ResourcesReported(
        service,
        health.avail,
        reports,
        failed=failures,
        all_up=health.all_up,
        missing=missing,
        checks=checks,
        has_lost_storage=has_lost_storage(probes),
    )


def resource_reports(status_doc: Mapping[str, Any]) -> tuple[ResourceReport, ...]:
    """Return the status of each monitored resource; UNKNOWN where the document is inconclusive."""
    caveat = FROZEN_TEXT if status_doc.get("frozen") else IN_ACTION_TEXT if status_doc.get("in_hand") else ""
    unknown_rids = status_doc.get("unknown", ())
    rid_reports = []
    for rid, resource in status_doc.get("resources", {}).items():
        if not (resource.get("monitor") or rid in status_doc.get("restarted", ())) or resource.get("disable"):
            continue
        status = _PROBE_STATUS_BY_TEXT.get(str(resource.get("status")), ProbeStatus.UNKNOWN)
        detail_text = first_message(str(resource.get("log", "")))
        status = down_status(cause_of(resource)) if status is ProbeStatus.DOWN else status
        if rid in unknown_rids:
            status = ProbeStatus.UNKNOWN
        elif caveat and status is not ProbeStatus.UP:
            status = ProbeStatus.UNKNOWN
            detail_text = caveat
        cause = cause_of(resource) if status is ProbeStatus.DOWN else None
        rid_reports.append(ResourceReport(rid, status, detail_text, cause))
    return tuple(rid_reports)
