"""Adds to a service's status what a person has stopped without a manager, and what follows from any stop.

Runs in: a worker of the daemon's runner.
"""

from opensvc_hb.agent.resource import Cause, Status
from opensvc_hb.agent.service.model import Service
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.linux.tracking import stop_notes
from opensvc_hb.linux.tracking.ended_programs import LaunchRecord
from opensvc_hb.node.paths import Root

_STOP_CAUSES = (Cause.STOPPED, Cause.PARTLY_STOPPED)


def noted_stops(root: Root, service: Service) -> dict[str, set[str]]:
    """Return the names of the notes of each resource that has one."""
    names = stop_notes.noted(str(root.run), service.name)
    stops = {member.rid: names & member.stop_note_names for member in service.enabled if names}
    return {rid: own_names for rid, own_names in stops.items() if own_names}


def with_stops(
    status: ServiceStatus, root: Root, service: Service, finished_stops: set[str]
) -> ServiceStatus:
    """Forget the noted stops of what runs again, and add the others; `finished_stops` precedes the probes."""
    for rid, names in noted_stops(root, service).items():
        resource = status.resource(rid)
        if resource is None:
            continue
        record = LaunchRecord(str(root.run), service.name, rid)  # without a check, only its ports tell
        if resource.is_up or (resource.status is Status.NA and record.successors()):
            stop_notes.forget(str(root.run), service.name, names & finished_stops)
        elif rid in names or resource.status is Status.DOWN:
            message = "the agent's stop" if rid in names else "its script's stop"
            status = status.with_resources([resource._replace(cause=Cause.STOPPED, messages=(message,))])
    failing_rids = {member.rid for member in service.enabled if member.resource.check_failure is not None}
    return _with_excused_siblings(status, failing_rids)


def _with_excused_siblings(status: ServiceStatus, failing_rids: set[str]) -> ServiceStatus:
    """While a person has a resource stopped, the failing check of another one only warns."""
    stopped_rids = [resource.rid for resource in status.resources if resource.cause in _STOP_CAUSES]
    if not stopped_rids:
        return status
    messages = (f"its check fails while {stopped_rids[0]} is stopped",)
    failing = (it for it in status.resources if it.rid in failing_rids and it.rid not in stopped_rids)
    return status.with_resources(it._replace(status=Status.WARN, messages=messages) for it in failing)
