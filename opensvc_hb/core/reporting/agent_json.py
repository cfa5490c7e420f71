"""Renders a service's status as the agents' JSON documents. Pure."""

from typing import Any

from opensvc_hb.core.model.states import Status
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus


def status_document(status: ServiceStatus) -> dict[str, Any]:
    """Return the document of `print status --format json`, but for its times (`parsing/times`).

    The keys are those of the later agents, and our `service` and `unknown`.
    """
    return {
        **_totals(status),
        "encap": {},
        "frozen": status.frozen,
        "resources": {resource.rid: _later_resource(resource) for resource in status.resources},
        "service": {
            "type": status.service_type,
            "mode": status.mode,
            "app": status.app_code,
            "node": status.node,
        },
        "stonith": Status.NA.text,
        "task": Status.NA.text,
        "unknown": [resource.rid for resource in status.resources if resource.status is Status.UNKNOWN],
    }


def monitored_document(status: ServiceStatus) -> dict[str, Any]:
    """Return `status_document` with what only the daemon's checks find, as `svcmon --format json` has it."""
    found = {
        "in_hand": status.is_in_action,
        "lacks": status.lacks,
        "holds": status.holds,
        "restarted": [resource.rid for resource in status.resources if resource.is_restarted],
        "checks": [(check.rid, check.status.text, check.detail) for check in status.checks or ()] or None,
        "copy_reports": None if status.copied_at is None else status.copy_reports,
        "copied_at": status.copied_at,
    }
    return {**status_document(status), **{key: value for key, value in found.items() if value is not None}}


def json_status_document(status: ServiceStatus) -> dict[str, Any]:
    """Return the document of `json status`, in the format of June 2014."""
    resources = {resource.rid: _resource(resource, "#") for resource in status.resources}
    return {**_totals(status), "resources": resources}


def _totals(status: ServiceStatus) -> dict[str, str]:
    totals = status.totals
    groups = {group: total.text for group, total in totals.groups.items()}
    return {**groups, "avail": totals.avail.text, "overall": status.shown_overall.text}


def _resource(resource: ResourceStatus, log_prefix: str) -> dict[str, Any]:
    return {
        "status": resource.shown_status.text,
        "monitor": resource.monitor,
        "label": resource.label,
        "disable": resource.disable,
        "encap": resource.encap,
        "optional": resource.optional,
        "log": "".join(f"{log_prefix} {message}\n" for message in resource.shown_messages),
    }


def _later_resource(resource: ResourceStatus) -> dict[str, Any]:
    document = _resource(resource, f"{resource.message_level}:")
    document.update(standby=resource.standby, tags=list(resource.tags), type=resource.type)
    if resource.cause is not None:
        document["cause"] = resource.cause.value
    if resource.manager_restarts is not None:
        document["manager_restarts"] = resource.manager_restarts
    return document
