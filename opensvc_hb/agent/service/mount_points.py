"""How is a job kept from taking an empty mount point for a service's data? The directory is removed.

A backup with `rsync --delete` of an empty directory erases itself; one of a missing directory fails. So with
`guard_jobs`, a mount point exists only while it is mounted. After a power cut, systemd-tmpfiles removes it
before cron starts. No failure here fails an action. Runs in: the process of an action; a runner's worker.
"""

from __future__ import annotations

import contextlib
import glob
import os

from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.errors import HbError
from opensvc_hb.linux.kernel_files import bytes_of, names_in
from opensvc_hb.linux.managers.package_manager import busy_packager
from opensvc_hb.linux.managers.unit_quoting import quoted_word
from opensvc_hb.linux.safe_paths import pinned_entry
from opensvc_hb.linux.storage.mounts import read_mounts, real_path
from opensvc_hb.linux.tracking.data_paths import is_below, is_node_folder, volume_of
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root

BOOT_RULES = "etc/tmpfiles.d/opensvc-hb-mounts-{}.conf"  # for each service
_HEADER = "# Made by opensvc-hb for guard_jobs: a boot removes these mount points if they are empty.\n"


def tidy_mount_points(root: Root, service: Service) -> None:
    """Renew the rules for the boot, and remove the unused mount points; the caller has the service's lock."""
    _write_boot_rules(root, service)
    for path in _unused(root, service):
        with contextlib.suppress(OSError), pinned_entry(path) as entry:
            entry.rmdir()


def tidy_idle_node(root: Root, service: Service) -> None:
    """Do the same between actions: the guardian leaves a mount point, and a package may make it again."""
    _write_boot_rules(root, service)
    if _unused(root, service) and not busy_packager():
        with contextlib.suppress(HbError, OSError), service_lock(root, service.name, 0.0, "rmdir"):
            tidy_mount_points(root, service)


def forget_removed_services(root: Root) -> None:
    kept = {root.top / BOOT_RULES.format(svcname) for svcname in list_services(root)}
    for file in set(root.top.glob(BOOT_RULES.format("*"))) - kept:
        with contextlib.suppress(OSError):
            file.unlink()


def _guarded(service: Service) -> dict[str, bool]:
    """Return whether each removable mount point is mounted. No mounted file system is accessed."""
    if not service.defaults["guard_jobs"]:
        return {}
    mounted = frozenset(mount.mount_point for mount in read_mounts())
    # A boot would delete a link, so the links on the file systems of the node are followed.
    node_mounts = set(filter(is_node_folder, mounted))
    paths = []
    for member in service.enabled:
        if _mounts_directory(member):
            paths.append(
                real_path(str(member.resource.options["mnt"]), mounted - node_mounts, on_root_only=True)
            )
    outermost = [path for path in paths if not is_below(path, set(paths) - {path})]
    return {path: path in mounted for path in outermost if not volume_of(path)}  # an engine owns its volumes


def _mounts_directory(member: ServiceResource) -> bool:
    """A bind mount that `hbmgr add` has not written may be that of a file, which a boot would delete."""
    options = member.resource.options
    may_be_file = options.get("type") in ("bind", "none") and "/.hbmgr/" not in str(options.get("dev"))
    return member.group == "fs" and "mnt" in options and not (member.standby or may_be_file)


def _unused(root: Root, service: Service) -> list[str]:
    if is_started(root, service.name):
        return []
    unmounted = [path for path, is_mounted in _guarded(service).items() if not is_mounted]
    return [path for path in unmounted if os.path.isdir(path) and not names_in(path)]  # noqa: PTH112 - no error


def _write_boot_rules(root: Root, service: Service) -> None:
    file = root.top / BOOT_RULES.format(service.name)
    rules = [f"r! {quoted_word(glob.escape(path))}\n" for path in _guarded(service)]
    content = os.fsencode("".join([_HEADER, *rules])) if rules else b""
    if bytes_of(file) == content:
        return
    with contextlib.suppress(HbError, OSError):  # a disk that cannot be written has its own alarm
        if content:
            file.parent.mkdir(exist_ok=True)
            replace_file(file, content, 0o644)
        else:
            file.unlink()
