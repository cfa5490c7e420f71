"""What runs already, before the data that it runs on are here?

A package upgrade starts the database that it has installed, on the node that does not run the service. If
adopted by the service, that database would keep writing below the mount point after a takeover. So it is
stopped before anything is mounted, and started again. An application that was down, and reports "up" once its
file system is mounted, may be reading another node's stale pid file, so it is started anyway. Called by
`acting`, under the service's lock, and by `status`.
"""

from __future__ import annotations

import contextlib
import functools
import os
from pathlib import Path
from typing import Optional, Sequence, Tuple

from opensvc_hb.agent.drivers import FAULTS
from opensvc_hb.agent.marking import now_at
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.service_file.service import RESERVATIONS, Service, ServiceResource
from opensvc_hb.linux import run_file
from opensvc_hb.linux.ending import end_those
from opensvc_hb.linux.external_manager import MOMENTS_S, named
from opensvc_hb.linux.hidden_data import unmounted, users_of
from opensvc_hb.linux.processes import boottime
from opensvc_hb.ownership import HoldingKind
from opensvc_hb.paths import Root

GROUND, ABOVE = ("disk", "fs"), ("container", "app")  # resource groups: data, and its users
# The interval between probes of start scripts on a node that does not run their service. A script that
# reported "up" is probed every time.
ASKED_AGAIN_S = 300.0
_UP = "up"


def stands_on_data(members: Sequence[ServiceResource]) -> bool:
    return any(_is_ground(member) for member in members)


def find_strays(members: Sequence[ServiceResource], was_killed: bool = False) -> Tuple[ServiceResource, ...]:
    """Return the resources that run although their data are not mounted; mark the applications idle.

    If the guardian has killed the service, a script that reports "up" needs a stop to remove its lock file.
    """
    above = [member for member in members if member.group in ABOVE]
    if not stands_on_data(members):
        return tuple(filter(_runs, above)) if was_killed else ()
    running = tuple(member for member in above if _runs(member))
    if running and all(_is_up(member) for member in members if _is_ground(member)):
        return ()  # an operator has started the resources one by one
    note_idle(above)
    return running


def end_users_of_hidden_data(members: Sequence[ServiceResource]) -> None:
    """End processes that use old data below the mount points of a service to be started."""
    for member in members:
        users = users_of(_mount_points(member))
        if users:
            member.resource.context.warning(f"{named(users)} works on old data below its mount point: ended")
            end_those(functools.partial(users_of, _mount_points(member)), 0.0, MOMENTS_S, lambda _text: None)


def would_hide(members: Sequence[ServiceResource], started: Optional[Service]) -> str:
    """Return why a running service must not mount these resources; "" if that hides none of its files.

    `started`: the service as it was started, if its file has changed since. The service has seen the files
    below a mount point that is new. Files below any other one are old data, unless a process has them open.
    """
    for member in members:
        for place in unmounted(_real_mount_points((member,))):
            is_new = started is not None and place not in _real_mount_points(started.members)
            users = users_of((place,))
            if users or (is_new and any(files for _, _, files in os.walk(place))):
                whose = f"that {named(users)} has open" if users else "that the running service may use"
                return (
                    f"{member.rid} would hide the files in {place} {whose}: nothing was mounted; stop the "
                    f"application, copy them to {member.resource.options.get('dev')}, rename the directory, "
                    "and try again"
                )
    return ""


def _real_mount_points(members: Sequence[ServiceResource]) -> Tuple[str, ...]:
    held = (it for one in members if one.group == "fs" and not one.disable for it in one.resource.holds())
    return tuple(os.path.realpath(it.name) for it in held if it.kind is HoldingKind.MOUNT_POINT)


def on_hidden_data(member: ServiceResource) -> str:
    """Return a warning about processes that use files below an unmounted mount point; "" for none."""
    users = users_of(_mount_points(member))
    if not users:
        return ""
    what = f"{named(users)} works below {_mount_points(member)[0]}, where its data are not mounted"
    return f"{what}: on old data, and until a start of the service here ends it; stop it now"


def _mount_points(member: ServiceResource) -> Tuple[str, ...]:
    if member.group != "fs" or not _is_ground(member):
        return ()
    return tuple(thing.name for thing in member.resource.holds() if thing.kind is HoldingKind.MOUNT_POINT)


def note_idle(members: Sequence[ServiceResource]) -> None:
    """Record in each resource that it is idle now, by setting its `idle_since`."""
    for member in members:
        member.resource.idle_since = frozenset()


def is_due(root: Root, svcname: str) -> bool:
    """Tell whether the start scripts of a service that does not run here should be checked now."""
    try:
        word, at = Path(_path(root, svcname)).read_text(encoding="ascii").split()
        return word == _UP or not 0.0 <= boottime() - float(at) < ASKED_AGAIN_S
    except (OSError, ValueError):
        return True


def note_asked(root: Root, svcname: str, is_up: bool) -> None:
    with contextlib.suppress(OSError):  # without the record, the next probe comes sooner
        run_file.put(_path(root, svcname), f"{_UP if is_up else 'down'} {int(boottime())}\n".encode())


def _path(root: Root, svcname: str) -> str:
    return f"{root.run}/{svcname}.asked"


def _is_ground(member: ServiceResource) -> bool:
    return member.group in GROUND and not member.standby and member.resource.type_name != RESERVATIONS


def _runs(member: ServiceResource) -> bool:
    now_at(member.rid)
    member.resource.is_unstopped = member.resource.is_elsewhere = True
    try:
        return bool(member.resource.held())
    except FAULTS:  # a driver's error: the start probes this resource again
        return False
    finally:
        member.resource.is_elsewhere = False


def _is_up(member: ServiceResource) -> bool:
    try:
        return member.resource.status() is Status.UP
    except FAULTS:  # a driver may raise anything
        return False
    finally:
        member.resource.messages.clear()
