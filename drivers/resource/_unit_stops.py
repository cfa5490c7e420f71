"""Puts into a resource's status why its unit has ended without a failure."""

from __future__ import annotations

from opensvc_hb.agent.resource import Cause, Resource, Status
from opensvc_hb.linux.managers import unit_causes
from opensvc_hb.linux.managers.package_manager import busy_packager
from opensvc_hb.linux.managers.systemd_unit import Unit
from opensvc_hb.linux.managers.unit_ends import End, time_us
from opensvc_hb.linux.tracking.started_flag import started_at
from opensvc_hb.node.state_file import StateFile

_STOP_TEXTS = {
    End.ORDERED: "was stopped",
    End.CLEAN: "has shut down",
    End.FAILED: "was stopped, and its start has failed",
}


def status_after_end(resource: Resource, unit: Unit) -> Status:
    """Return the status of a resource that is down, by the last query of a unit that may run here."""
    end = unit.end
    if end is not None and _note(resource, unit).read("") == _stop_identity(resource, unit):
        _say_stopped_by_hand(resource, unit)  # neither an upgrade nor a failed start ends a person's work
        return Status.DOWN
    if end in (None, End.FAILED):
        return Status.DOWN
    renewal_s = unit_causes.renewal_due_in_s(unit)
    is_renewed = unit.is_coming_up() or (renewal_s is not None and renewal_s > 0)
    if is_renewed and not resource.was_just_started:
        resource.cause = None
        resource.messages.clear()
        return resource.report(Status.UP, "it has ended cleanly, and its Restart= starts it again")
    if is_renewed:
        return Status.DOWN
    if renewal_s is not None or unit_causes.has_followed_failure(unit, resource.context.run):
        resource.cause = Cause.ENDED
    else:
        _explain_stop(resource, unit)
    return Status.DOWN


def _explain_stop(resource: Resource, unit: Unit) -> None:
    packager = busy_packager()
    if packager:
        resource.say_stopped(packager)
    elif unit_causes.was_upgraded(unit):
        resource.cause = Cause.ENDED
        resource.messages.insert(0, "the upgrade of its package has left it stopped")
    else:
        _note(resource, unit).try_write(_stop_identity(resource, unit))  # the next status tries again
        _say_stopped_by_hand(resource, unit)


def _say_stopped_by_hand(resource: Resource, unit: Unit) -> None:
    resource.cause = Cause.STOPPED
    resource.messages[:] = [f"{unit.name} {_STOP_TEXTS[unit.end or End.ORDERED]}"]


def _note(resource: Resource, unit: Unit) -> StateFile[str]:
    return StateFile(f"{resource.context.runtime}/{unit.name}.stopped-by-hand", str)


def _stop_identity(resource: Resource, unit: Unit) -> str:
    """The text changes when the unit has been active again, or the service was started again."""
    context = resource.context
    return f"{started_at(context.runtime, context.svcname)} {time_us(unit.last_properties, 'ActiveExit')}"
