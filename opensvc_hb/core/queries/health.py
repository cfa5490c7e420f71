"""Judges a service's status: does the service run here, and what does the monitor hear of each resource?

A resource that is `optional` fails no service, one that warns fails nothing, and one that cannot tell
is named as such. `always_on` resources are up where the service does not run: they are part of what a
running service needs, and no sign that it runs.

Pure. Called by the agent after each action, and by the daemon for each status that has changed.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.states import AWAITED_FAULTS, STORAGE_FAULTS, Avail, Cause, Status
from opensvc_hb.core.model.status import WITHOUT_STATUS, ResourceStatus, ServiceStatus

FROZEN_TEXT = "the agent is frozen on this service (svcmgr thaw)"
IN_ACTION_TEXT = "a command was starting or stopping it"
CHECK_RESULTS = {Status.UP: "passes", Status.DOWN: "fails", Status.UNKNOWN: "cannot be run"}
_STATUS_PHRASES = {Status.UP: "is up", Status.DOWN: "is down", Status.UNKNOWN: "cannot tell whether it is up"}
# The monitor's answer for a resource that is down, but has not failed.
HARMLESS_STATUSES: Mapping[Cause | None, Status] = {
    Cause.STOPPED: Status.STOPPED,
    Cause.UPGRADING: Status.UPGRADING,
    Cause.ENDED: Status.ENDED,
}


@dataclass(frozen=True)
class Health:
    """The combined status of a service's resources."""

    avail: Avail  # whether the service runs here
    failed: tuple[ResourceStatus, ...] = ()  # the needed resources that are DOWN or UNKNOWN
    all_up: bool = False  # every needed resource reports that it is up; a warning counts as up

    @property
    def down(self) -> tuple[ResourceStatus, ...]:
        return tuple(resource for resource in self.failed if resource.is_down)


@dataclass(frozen=True)
class ProbeResult:
    """The result of probing a service on this node, after an action or at a daemon's start."""

    avail: Avail  # DOWN only if nothing of the service is active; MIXED if anything is
    because: str = ""  # the reason for `avail`, one line for people, or ""
    # after a successful start: (resource ID, seconds allowed from the end of the start) for each needed
    # resource that is not up yet
    awaits: tuple[tuple[str, float], ...] = ()
    has_ended: bool = False  # whether no process is left of a resource in `awaits`


def health_of(parts: Sequence[ResourceStatus], was_started: bool | None = None) -> Health:
    """`was_started` is the result of the last complete start or stop; it counts if no part has a status."""
    needed = [part for part in parts if not part.optional]
    failed = []
    for part in needed:
        if part.is_down or part.status is Status.UNKNOWN:
            failed.append(part._replace(status=Status.DOWN) if part.is_down else part)
    all_up = any(part.is_up for part in needed) and all(part.is_up or part.warns for part in needed)
    return Health(_avail_of([part for part in parts if not part.standby], was_started), tuple(failed), all_up)


def _avail_of(parts: list[ResourceStatus], was_started: bool | None) -> Avail:
    needed = [part for part in parts if not part.optional and part.status not in WITHOUT_STATUS]
    if any(part.is_up for part in parts):
        if any(part.is_down for part in needed):
            return Avail.MIXED
        return Avail.UNKNOWN if any(part.status is Status.UNKNOWN for part in needed) else Avail.UP
    if needed:
        return Avail.DOWN if all(part.is_down for part in needed) else Avail.UNKNOWN
    if was_started is None:
        return Avail.UNKNOWN
    return Avail.UP if was_started else Avail.DOWN


def service_report(service: str, status: ServiceStatus) -> ResourcesReported:
    """Return the core's event for a status."""
    health = health_of(status.parts)
    # A check that has not looked at what a start needs must not end the alarm of a lost disk.
    is_unchecked = health.avail is Avail.DOWN and not status.is_idle
    watched = (resource for resource in status.resources if resource.is_watched and not resource.disable)
    return ResourcesReported(
        service,
        health.avail,
        tuple(_for_monitor(resource, status) for resource in watched),
        failed=None if status.is_in_action else health.failed,
        all_up=health.all_up,
        missing=None if status.is_in_action or is_unchecked else status.lacks or "",
        checks=status.checks,
        has_lost_storage=has_lost_storage(status.parts),
        is_idle=status.is_idle,
        copy_stamps=status.copied_at,
        is_copy_late=bool(status.late_copies),
    )


def _for_monitor(resource: ResourceStatus, status: ServiceStatus) -> ResourceStatus:
    """Return a resource with one of `MONITOR_ANSWERS`.

    A warning is neither up nor down. Nor is a resource down during an action or a freeze. A manager's count
    of restarts may move a service, so it has the same conditions.
    """
    is_disturbed = status.frozen or status.is_in_action
    if is_disturbed:
        resource = resource._replace(manager_restarts=None)
    if resource.is_up or (resource.may_lack_status and resource.status in WITHOUT_STATUS):
        return resource._replace(status=Status.UP, cause=None)
    if resource.cause is Cause.STOPPED:  # it may only warn, because it is paused or still stopping
        return resource._replace(status=Status.STOPPED, cause=None)
    if resource.is_down and not is_disturbed:
        return resource._replace(status=HARMLESS_STATUSES.get(resource.cause, Status.DOWN))
    if resource.status is Status.UNKNOWN or not is_disturbed:
        return resource._replace(status=Status.UNKNOWN, cause=None)
    if status.frozen:
        return resource.because(Status.UNKNOWN, FROZEN_TEXT)._replace(cause=None)
    return resource.because(Status.UNKNOWN, IN_ACTION_TEXT)._replace(cause=Cause.IN_ACTION)


def has_lost_storage(parts: Iterable[ResourceStatus]) -> bool:
    """Tell whether a service has file systems, and its programs can save their data on none of them."""
    causes = {part.cause for part in parts if part.rid.startswith(("fs#", "volume#"))}
    return bool(causes) and causes <= STORAGE_FAULTS - AWAITED_FAULTS


def check_result_text(check: ResourceStatus) -> str:
    return f"{check.rid} {CHECK_RESULTS[check.status]} here ({check.detail})"


def without_answer(parts: Iterable[ResourceStatus]) -> str:
    """Return which resources keep a service that is not up from counting as down."""
    unclear = (part for part in parts if not part.optional and (part.warns or part.status is Status.UNKNOWN))
    return summary(part._replace(status=Status.UNKNOWN) for part in unclear)


def still_up(parts: Iterable[ResourceStatus]) -> str:
    return "still up: " + ", ".join(part.rid for part in parts if part.is_up and not part.standby)


def summary(resources: Iterable[ResourceStatus]) -> str:
    """Return one line: `app#1 is down, ip#2 is down (no such interface)`."""

    def describe(resource: ResourceStatus) -> str:
        if not resource.rid:
            return resource.detail or "not all is up"
        detail = f" ({resource.detail})" if resource.detail else ""
        return f"{resource.rid} {_STATUS_PHRASES[resource.status]}{detail}"

    return ", ".join(map(describe, resources))
