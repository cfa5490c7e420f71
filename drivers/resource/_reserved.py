"""Does this node hold the reservation of a resource's disks? Asked before the resource uses them.

An action on some resources only (`--rid`) may leave the reservation out; the disks must not be used then.
Reservations come first, when an array is not assembled yet: the array's own disks stand for it.
"""

from __future__ import annotations

from opensvc_hb.agent.resource import ActionError, Resource, Status

ARRAY_TYPE = "disk.md"
SUFFIX = "pr"  # a reservation's name is that of the resource it protects, with this suffix


def require_reservation(resource: Resource) -> None:
    """Raise ActionError if the resource has a reservation and this node does not hold it.

    Disks that have appeared since the reservation was started are reserved now. A reservation without disks
    is accepted: a volume's disks are those of its volume group, which has its own reservation.
    """
    rid = f"{resource.rid}{SUFFIX}"
    for other in resource.context.service_resources():
        if other.rid != rid:
            continue
        other.messages.clear()
        status = other.status()
        if status is not Status.UP and getattr(other, "found_none", False):
            other.start()
            other.messages.clear()
            status = other.status()
        if status is not Status.UP and (status is not Status.NA or other.messages):
            reasons = "; ".join(other.messages)
            raise ActionError(
                f"not started without its reservation: {rid} is {status.text}"
                + (f" ({reasons})" if reasons else "")
            )


def disks_of_arrays(resource: Resource) -> tuple[str, ...]:
    """Return the disks of the service's RAID arrays, which may not be assembled yet."""
    arrays = (other for other in resource.context.service_resources() if other.type_name == ARRAY_TYPE)
    return tuple(disk for array in arrays for disk in array.reservable_disks())
