"""Finds what runs already, before the data that it runs on are here.

A package upgrade starts the database that it has installed, on the node that does not run the service. If
adopted by the service, that database would keep writing below the mount point after a takeover. So it is
stopped before anything is mounted, and started again. An application that was down, and reports "up" once its
file system is mounted, may be reading another node's stale pid file, so it is started anyway. Called by
`actions/executor`, under the service's lock, and by `status`.
"""

import functools
import os
from collections.abc import Sequence

from opensvc_hb.agent.drivers import DRIVER_ERRORS, is_builtin
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.support.tagging import set_resource_tag
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.managers.external_manager import GRACE_S, pid_list
from opensvc_hb.linux.process.terminate import end_after
from opensvc_hb.linux.storage.hidden_data import stale_users, unmounted
from opensvc_hb.node.ownership import HoldingKind, names_of
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile

DATA_GROUPS = ("disk", "fs")
WORKLOAD_GROUPS = ("container", "app")  # the groups that use the data
# The interval between probes of start scripts on a node that does not run their service. A script that
# reported "up" is probed every time.
PROBE_INTERVAL_S = 300.0
_UP = "up"


def has_storage(resources: Sequence[ServiceResource]) -> bool:
    return any(_is_storage(resource) for resource in resources)


def stray_apps(members: Sequence[ServiceResource], was_killed: bool = False) -> tuple[ServiceResource, ...]:
    """Return the resources that run although their data are not mounted; mark the applications idle.

    If the guardian has killed the service, a script that reports "up" needs a stop to remove its lock file.
    """
    workloads = [resource for resource in members if resource.group in WORKLOAD_GROUPS]
    if not has_storage(members):
        return tuple(filter(is_running, workloads)) if was_killed else ()
    running_apps = tuple(resource for resource in workloads if is_running(resource))
    if running_apps and all(_has_status(member, Status.UP) for member in filter(_is_storage, members)):
        return ()  # not strays: an operator has started the storage and the applications by hand
    mark_resources_idle(workloads)
    return running_apps


def stoppable_scripts(service: Service) -> list[ServiceResource]:
    """Return the applications that a stop of the service ends, and that have a status of their own."""
    apps = [
        app for app in service.of_group("app") if not (app.disable or app.standby or "noaction" in app.tags)
    ]
    return [
        app for app in apps if all(app.resource.options.get(verb) is not None for verb in ("stop", "check"))
    ]


def kill_hidden_data_users(resources: Sequence[ServiceResource]) -> None:
    """End the writers of old data below the mount points of a starting service. A reader harms nothing."""
    for member in resources:
        find_user_pids = functools.partial(stale_users, _mount_points(member), only_writers=True)
        pids = find_user_pids()
        if pids:
            message = f"{pid_list(pids)} writes to old data below its mount point: ended"
            member.resource.context.warning(message)
            end_after(find_user_pids, 0.0, GRACE_S, lambda _text: None)


def hidden_files_error(resources: Sequence[ServiceResource], started_service: Service | None) -> str:
    """Return why a running service must not mount these resources; "" if that hides none of its files.

    `started_service`: the service as it was started, if its file has changed since. The service has seen the
    files below a mount point that is new. Files below any other one are old data, unless a process has them
    open.
    """
    for member in resources:
        for mnt in unmounted(_real_mount_points((member,))):
            is_added = started_service is not None and mnt not in _real_mount_points(started_service.members)
            pids = stale_users((mnt,))
            if pids or (is_added and any(files for _, _, files in os.walk(mnt))):
                user_text = f"that {pid_list(pids)} has open" if pids else "that the running service may use"
                return (
                    f"{member.rid} would hide the files in {mnt} {user_text}: nothing was mounted; stop the "
                    f"application, copy them to {member.resource.options.get('dev')}, rename the directory, "
                    "and try again"
                )
    return ""


def remount_error(resources: Sequence[ServiceResource], service: Service) -> str:
    """Return why a running service must not start these resources; "" if no start would unmount anything.

    The start of a file system that has failed unmounts it first. An application that still runs would then
    write to the node's own disk.
    """
    failed = [member.rid for member in resources if member.group == "fs" and _is_failed_mount(member)]
    if not failed:
        return ""
    users = [member for member in service.enabled if member.group in (*WORKLOAD_GROUPS, "share")]
    running = [member.rid for member in users if _may_run(member)]
    if not running:
        return ""
    name = service.name
    return (
        f"{failed[0]} has failed, and {running[0]} still runs on it: nothing was unmounted; move the service "
        f"(hbmgr switch {name}), or repair the disk and restart it (svcmgr -s {name} restart)"
    )


def partial_stop_error(resources: Sequence[ServiceResource], service: Service) -> str:
    """Return why these resources must not stop alone; "" if nothing that runs would lose a file system."""
    storage = [member.rid for member in resources if _carries_mount(member, service)]
    user = _other_running_user(resources, service) if storage else None
    if user is None:
        return ""
    return (
        f"{user.rid} still runs, and would write to the node's own disk without {storage[0]}: "
        f"nothing was stopped; stop {user.rid} first, or add --force"
    )


def is_storage_in_use(resources: Sequence[ServiceResource], service: Service) -> bool:
    """Tell whether another part of the service may run on the disks or file systems among these resources."""
    has_data = any(member.group in DATA_GROUPS and not member.standby for member in resources)
    return has_data and _other_running_user(resources, service) is not None


def _other_running_user(resources: Sequence[ServiceResource], service: Service) -> ServiceResource | None:
    own_rids = {member.rid for member in resources}
    for member in service.enabled:
        is_user = member.group in (*WORKLOAD_GROUPS, "share") and not member.standby
        if is_user and member.rid not in own_rids and _may_run(member):
            return member
    return None


def _carries_mount(member: ServiceResource, service: Service) -> bool:
    """Tell whether the stop of a resource may take one of the service's file systems away."""
    if not _is_storage(member):
        return False
    if member.group == "disk" and not is_builtin(member.resource):
        # The stop of our own disks fails while one of these file systems is on them. A site's may not.
        return any(map(_mounts, filter(_is_storage, service.enabled)))
    return _mounts(member)


def _mounts(member: ServiceResource) -> bool:
    kinds = {holding.kind for holding in member.resource.holds()}
    return bool(kinds & {HoldingKind.MOUNT_POINT, HoldingKind.POOL} or member.resource.options.get("mnt"))


def _is_failed_mount(member: ServiceResource) -> bool:
    mount_points = _real_mount_points((member,))
    return bool(mount_points) and not unmounted(mount_points) and _has_status(member, Status.DOWN)


def _may_run(member: ServiceResource) -> bool:
    set_resource_tag(member.rid)
    member.resource.is_unstopped = True
    try:
        return bool(member.resource.held())
    except DRIVER_ERRORS:  # a driver may raise anything
        return True


def _real_mount_points(resources: Sequence[ServiceResource]) -> tuple[str, ...]:
    mount_points: list[str] = []
    for member in resources:
        if member.group == "fs" and not member.disable:
            mount_points += names_of(member.resource.holds(), HoldingKind.MOUNT_POINT)
    return tuple(os.path.realpath(mount_point) for mount_point in mount_points)


def hidden_data_warning(resource: ServiceResource) -> str:
    """Return a warning about processes that use files below an unmounted mount point; "" for none."""
    pids = stale_users(_mount_points(resource))
    if not pids:
        return ""
    message = f"{pid_list(pids)} works below {_mount_points(resource)[0]}, where its data are not mounted"
    return f"{message}: on old data. A start of the service here ends each such writer; stop it now"


def _mount_points(member: ServiceResource) -> tuple[str, ...]:
    if member.group != "fs" or not _is_storage(member):
        return ()
    return tuple(names_of(member.resource.holds(), HoldingKind.MOUNT_POINT))


def mark_resources_idle(resources: Sequence[ServiceResource]) -> None:
    """Record in each resource that it is idle now, by setting its `idle_since`."""
    for member in resources:
        member.resource.idle_since = frozenset()


def is_probe_due(root: Root, svcname: str) -> bool:
    """Tell whether the start scripts of a service that does not run here should be checked now."""
    status, probed_at = _last_probe(root, svcname).read((_UP, 0))
    return status == _UP or not 0.0 <= boottime() - probed_at < PROBE_INTERVAL_S


def record_probe(root: Root, svcname: str, is_up: bool) -> None:
    _last_probe(root, svcname).try_write((_UP if is_up else "down", int(boottime())))


def _last_probe(root: Root, svcname: str) -> StateFile[tuple[str, int]]:
    return StateFile(f"{root.run}/{svcname}.asked", tuple[str, int], as_words=True)


def _is_storage(member: ServiceResource) -> bool:
    return member.family in DATA_GROUPS and not member.standby


def is_running(member: ServiceResource) -> bool:
    set_resource_tag(member.rid)
    member.resource.is_unstopped = member.resource.is_elsewhere = True
    try:
        return bool(member.resource.held())
    except DRIVER_ERRORS:  # ignore a driver's error: the start probes this resource again
        return False
    finally:
        member.resource.is_elsewhere = False


def _has_status(member: ServiceResource, status: Status) -> bool:
    try:
        return member.resource.status() is status
    except DRIVER_ERRORS:  # a start asks for this status again, and fails before it changes the resource
        return False
    finally:
        member.resource.messages.clear()
