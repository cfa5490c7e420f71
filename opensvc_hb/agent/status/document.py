"""The JSON documents of a status: what is written, and what is read back.

`status_document` is the shape of `print status --format json`, of the daemon's kept results and of what
`svcmon` reads; `json_status_document` that of `json status`. The keys are those of the agents, but for
`service` (type, mode, nodes that svcmon prints) and `unknown` (resources that could not tell). Pure.
"""

from __future__ import annotations

import time
from typing import Any, Mapping, NamedTuple

from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.status import aggregate
from opensvc_hb.agent.status.aggregate import GROUPS, Merged, ResourceStatus, ServiceStatus

_STATUS_OF_TEXT = {status.text: status for status in Status}


def status_document(status: ServiceStatus, wall_clock_s: float) -> dict[str, Any]:
    """Return the agents' status document; `mtime` is when the evaluation began."""
    document: dict[str, Any] = {group: status.totals.groups[group].text for group in GROUPS}
    service = {"type": status.service_type, "mode": status.mode, "app": status.app_code, "node": status.node}
    document.update(
        avail=status.totals.avail.text,
        overall=status.totals.overall.text,
        encap={},
        frozen=status.frozen,
        mtime=wall_clock_s,
        resources={resource.rid: _resource_document(resource) for resource in status.resources},
        service=service,
        stonith=Status.NA.text,
        task=Status.NA.text,
        unknown=list(status.unknown),
        updated=utc_text(wall_clock_s),
    )
    return document


def utc_text(wall_clock_s: float) -> str:
    """Return a time as the later agents write it, such as `2026-11-22T12:07:17.776262Z`."""
    whole_s, microseconds = divmod(int(wall_clock_s * 1_000_000), 1_000_000)
    return f"{time.strftime('%Y-%m-%dT%H:%M:%S', time.gmtime(whole_s))}.{microseconds:06d}Z"


def message_level(resource: ResourceStatus) -> str:
    """Return the level that the later agents print before a resource's messages."""
    late = resource.group == "sync" and resource.status is Status.DOWN
    return "warn" if late or resource.status is Status.WARN else "info"


def _resource_document(resource: ResourceStatus) -> dict[str, Any]:
    level = message_level(resource)
    return {
        "disable": resource.disable,
        "encap": resource.encap,
        "label": resource.label,
        "log": "".join(f"{level}: {message}\n" for message in resource.messages),
        "monitor": resource.monitor,
        "optional": resource.optional,
        "standby": resource.standby,
        "status": resource.status.text,
        "tags": list(resource.tags),
        "type": resource.type,
    }


def json_status_document(status: ServiceStatus) -> dict[str, Any]:
    """Return the document of `json status` in the format of June 2014: one raw `# text` line a message."""
    document: dict[str, Any] = {group: status.totals.groups[group].text for group in GROUPS}
    document["avail"] = status.totals.avail.text
    document["overall"] = status.totals.overall.text
    document["resources"] = {
        resource.rid: {
            "status": resource.status.text,
            "monitor": resource.monitor,
            "label": resource.label,
            "disable": resource.disable,
            "encap": resource.encap,
            "optional": resource.optional,
            "log": "".join(f"# {message}\n" for message in resource.messages),
        }
        for resource in status.resources
    }
    return document


class ServiceRow(NamedTuple):
    """One service as svcmon's table shows it: texts of statuses by group, and frozen."""

    svcname: str
    service_type: str
    mode: str
    statuses: Mapping[str, str]
    avail: str
    overall: str
    frozen: bool


def row_of_document(svcname: str, document: Mapping[str, Any]) -> ServiceRow:
    """Convert a status document to a row; a status missing in another release's document is undef."""
    service = document.get("service", {})
    return ServiceRow(
        svcname=svcname,
        service_type=str(service.get("type", "")),
        mode=str(service.get("mode", "hosted")),
        statuses={group: str(document.get(group, Status.UNDEF.text)) for group in GROUPS},
        avail=str(document.get("avail", Status.UNDEF.text)),
        overall=str(document.get("overall", Status.UNDEF.text)),
        frozen=bool(document.get("frozen")),
    )


def with_live_heartbeat(
    document: Mapping[str, Any], heartbeats: Mapping[str, tuple[Status, tuple[str, ...]]]
) -> dict[str, Any]:
    """Return the document with the hb resources' current statuses and messages, and a new overall."""
    resources = {rid: dict(resource) for rid, resource in document.get("resources", {}).items()}
    for rid, (status, messages) in heartbeats.items():
        level = "warn" if status is Status.WARN else "info"
        log = "".join(f"{level}: {message}\n" for message in messages)
        resources[rid].update(status=status.text, log=log)
    statuses = (status_of_text(str(resources[rid].get("status"))) for rid in heartbeat_rids(document))
    hb = aggregate.merge_all((Merged(status) for status in statuses), start=Merged.NA).shown
    enabled = (each for rid, each in resources.items() if rid.startswith("sync#") and not each.get("disable"))
    syncs = [status_of_text(str(each.get("status"))) for each in enabled]
    overall = aggregate.overall_of(status_of_text(str(document.get("avail"))), hb, syncs)
    return {**document, "resources": resources, "hb": hb.text, "overall": overall.text}


def heartbeat_rids(document: Mapping[str, Any]) -> tuple[str, ...]:
    resources = document.get("resources", {})
    return tuple(rid for rid, each in resources.items() if rid.startswith("hb#") and not each.get("disable"))


def status_of_text(text: str) -> Status:
    return _STATUS_OF_TEXT.get(text, Status.UNDEF)
