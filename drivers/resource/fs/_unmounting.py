"""Removes a mount that is still in use.

Mounts on top of it go first. Then the force grows: try; sync; make the kernel's NFS server release it; end
the processes that use it, TERM before KILL. Each obstacle is logged. The same applies to mounts in other
namespaces, and to file systems that only open files keep alive.

A process may have mounts of its own: a container, a program of systemd with `PrivateMounts`. An unmount
reaches those that follow ours; one that was copied stays, and keeps the file system alive.
"""

import re
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from opensvc_hb.agent.resource import ActionError, CommandResult, Holding, HoldingKind, ResourceContext
from opensvc_hb.linux.storage.mount_namespaces import (
    Namespace,
    ids_with_copies_in,
    namespace_of,
    other_namespaces,
)
from opensvc_hb.linux.storage.mount_users import (
    HolderTest,
    device_user_test,
    find_holders,
    holders_text,
    mount_user_test,
    signal_holders,
)
from opensvc_hb.linux.storage.mounts import Mount, hidden_by, parse_mountinfo, read_mounts, unmount_order
from opensvc_hb.linux.tracking.busy import stop_obstacles

from .._commands import run_logged
from ..share._exports import ETAB, escape_path, read_etab, unexport

SYNC_TIMEOUT_S = 30.0
URGENT_GRACE_S = 0.5  # the wait after SIGTERM when the lease ends; a longer one would end in a reset
# The signals sent in turn to processes that keep a mount busy. SIGKILL is repeated for new processes.
SIGNAL_SEQUENCE = (signal.SIGTERM, signal.SIGKILL, signal.SIGKILL)
# A system call holds a mount until it returns, for example after a thaw. /proc does not show such a holder.
UNSEEN_HOLDER_PAUSES_S = (0.1, 0.4, 1.5)
HELPER_ARGV = (sys.executable, "-IS", str(Path(__file__).with_name("_enter_namespace.py")))
QUERY_TIMEOUT_S = 60.0


class Unmounter:
    """Removes mounts; a process that blocks an unmount has `grace_s` to end after each signal."""

    def __init__(
        self,
        context: ResourceContext,
        proc_path: Path = Path("/proc"),
        grace_s: float = 5.0,
        umount: Callable[[str], CommandResult] | None = None,
        etab: Path = ETAB,
        is_urgent: bool = False,
    ) -> None:
        self._context = context
        self._proc_path = proc_path
        self._grace_s = grace_s
        self._term_grace_s = min(grace_s, URGENT_GRACE_S) if is_urgent else grace_s
        self._umount = umount or (lambda mnt: run_logged(context, ["umount", mnt], context.limit_s("stop")))
        self._server = NfsServer(context, proc_path, etab)

    def mounts(self) -> tuple[Mount, ...]:
        return read_mounts(self._proc_path)

    def unmount(self, mounts: Sequence[Mount], roots: Sequence[Mount], rid_by_mnt: Mapping[str, str]) -> None:
        """Unmount `roots` and all mounts on top of them; raise ActionError at a mount in `rid_by_mnt`.

        `rid_by_mnt` maps mount points to the resources that must be stopped first.
        """
        root_ids = {mount.mount_id for mount in roots}
        ordered_mounts = unmount_order(mounts, roots)
        for mount in ordered_mounts:
            if mount.mount_id not in root_ids and mount.mount_point in rid_by_mnt:
                reason_text = f"{mount.mount_point} is mounted on it"
                raise ActionError(f"{reason_text}: stop {rid_by_mnt[mount.mount_point]} first")
        for mount in ordered_mounts:
            mounts = mounts or self.mounts()
            if mount.mount_id not in root_ids:
                self._context.warning(f"{mount.source} is mounted on it, on {mount.mount_point}")
            cover = hidden_by(mounts, mount)
            if cover is not None:
                raise ActionError(
                    f"{mount.mount_point} is out of reach: {cover.source} is mounted over {cover.mount_point}"
                )
            if any(other.mount_id == mount.mount_id for other in mounts):  # skip a mount that is already gone
                self._force_unmount(mount, None)
            mounts = ()  # the next pass rereads the mount table

    def unmount_elsewhere(self, is_own_mount: Callable[[Mount], bool]) -> None:
        for namespace in read_ns_mounts(self._context, other_namespaces(self._proc_path)):
            root_mounts = [mount for mount in namespace.mounts if is_own_mount(mount)]
            for mount in unmount_order(namespace.mounts, root_mounts):
                self._force_unmount(mount, namespace)

    def kill_users(self, device: str, name: str) -> None:
        is_holder = device_user_test(device)
        for signum in SIGNAL_SEQUENCE:
            if not self._signal_holders(is_holder, signum, f"{name}, mounted nowhere,"):
                return

    def _force_unmount(self, mount: Mount, namespace: Namespace | None) -> None:
        if self._try_unmount(mount, namespace):
            return
        if namespace is None:  # these steps work by path, and the path may differ in another namespace
            for release in (self._sync, self._server.release, self._server.expire_clients):
                if release(mount) and self._try_unmount(mount, namespace):
                    return
        mount_ids = ids_with_copies_in(mount, other_namespaces(self._proc_path))
        holder_tests = [mount_user_test(mount_ids, mount.device)]
        if namespace is not None:
            # As a last resort, end all processes of the namespace: a user's namespace may lock the mount.
            holder_tests.append(lambda pid_dir: namespace_of(pid_dir) == namespace.inode)
        for is_holder in holder_tests:
            if self._unmount_by_signals(mount, namespace, is_holder):
                return
        reason = self._busy_reason(mount, holder_tests[-1])
        if not reason:
            if self._unmount_after_pauses(mount, namespace):
                return
            reason = "held by no process that can be seen from here"
        namespace_note = "" if namespace is None else f" (in the mounts of process {namespace.pid})"
        raise ActionError(f"{mount.mount_point}{namespace_note} is busy: {reason}")

    def _unmount_by_signals(self, mount: Mount, namespace: Namespace | None, is_holder: HolderTest) -> bool:
        for signum in SIGNAL_SEQUENCE:
            if not self._signal_holders(is_holder, signum, mount.mount_point):
                return False
            if self._try_unmount(mount, namespace):
                return True
        return False

    def _unmount_after_pauses(self, mount: Mount, namespace: Namespace | None) -> bool:
        for pause_s in UNSEEN_HOLDER_PAUSES_S:
            time.sleep(min(pause_s, self._grace_s))
            if self._try_unmount(mount, namespace):
                return True
        return False

    def _busy_reason(self, mount: Mount, is_holder: HolderTest) -> str:
        holders = holders_text(find_holders(is_holder, self._proc_path), with_parents=True)
        if holders:
            return f"held by {holders}"
        return "; ".join(stop_obstacles([Holding(HoldingKind.MOUNT_POINT, mount.mount_point)], 1.0))

    def _signal_holders(self, is_holder: HolderTest, signum: signal.Signals, busy_object: str) -> bool:
        """End processes that prevent the unmount; False if there are none that may be ended."""
        holders = find_holders(is_holder, self._proc_path)
        killable_holders = [holder for holder in holders if holder.may_kill]
        if killable_holders:
            self._context.warning(f"{busy_object} is held by {holders_text(holders)}")
            self._context.info(f"send {signum.name} to {holders_text(killable_holders)}")
            grace_s = self._term_grace_s if signum is signal.SIGTERM else self._grace_s
            signal_holders(holders, signum, grace_s, is_holder, self._proc_path)
        return bool(killable_holders)

    def _try_unmount(self, mount: Mount, namespace: Namespace | None) -> bool:
        """Try to unmount; return False if the mount is busy, raise ActionError for other failures."""
        if namespace is None:
            result = self._umount(mount.mount_point)
        else:
            result = unmount_in(self._context, namespace, mount.mount_point, self._context.limit_s("stop"))
        if result.status == 0 or not self._is_mounted(mount, namespace):
            return True
        if "busy" not in result.stderr and namespace is None:
            raise ActionError(f"umount {mount.mount_point} failed: {result.error_text}")
        return False

    def _is_mounted(self, mount: Mount, ns: Namespace | None) -> bool:
        tables = (
            [self.mounts()] if ns is None else [table.mounts for table in read_ns_mounts(self._context, [ns])]
        )
        return any(entry.mount_id == mount.mount_id for mount_list in tables for entry in mount_list)

    def _sync(self, mount: Mount) -> bool:
        try:
            # sync only this file system: a plain sync would wait for any other hung one
            run_logged(self._context, ["sync", "-f", mount.mount_point], SYNC_TIMEOUT_S)
        except ActionError as error:
            self._context.warning(str(error))
        return True


def read_ns_mounts(context: ResourceContext, namespaces: Sequence[Namespace]) -> tuple[Namespace, ...]:
    """Return the namespaces with complete mount tables, read from inside; ActionError on timeout."""
    if not namespaces:
        return ()
    args: list[str] = []
    for namespace in namespaces:
        args += (str(namespace.pid), str(namespace.inode))
    output = context.run([*HELPER_ARGV, "list", *args], QUERY_TIMEOUT_S).stdout
    tables = re.findall(r"(?ms)^# (\d+) (\d+)$(.*?)(?=^# |\Z)", output)
    return tuple(Namespace(int(pid), int(inode), parse_mountinfo(table)) for pid, inode, table in tables)


def unmount_in(context: ResourceContext, namespace: Namespace, mnt: str, timeout_s: float) -> CommandResult:
    context.info(f"umount {mnt} in the mounts of process {namespace.pid}")
    return context.run([*HELPER_ARGV, "umount", str(namespace.pid), str(namespace.inode), mnt], timeout_s)


# -- what the kernel's NFS server keeps of a file system -------------------------------------------
# The server holds what is exported, what clients have locked, and what NFSv4 clients have open; no process
# shows any of it. Each is given up by a file of the server. Source: exportfs(8); nfsd(7), `unlock_filesystem`
# and `clients/`. Before Linux 6.9 the former releases NLM locks only: an NFSv4 client is forgotten as a
# whole, and takes up again what it has on other file systems.


class NfsServer:
    """Makes the kernel's NFS server release a file system."""

    def __init__(self, context: ResourceContext, proc_path: Path, etab: Path) -> None:
        self._context = context
        self._nfsd_dir = proc_path / "fs/nfsd"
        self._etab = etab

    def release(self, mount: Mount) -> bool:
        unlock_file = self._nfsd_dir / "unlock_filesystem"
        if not unlock_file.exists():
            return False
        mnt_prefix = f"{mount.mount_point}/"
        exports = [export for export in read_etab(self._etab) if f"{export.path}/".startswith(mnt_prefix)]
        for export in exports:
            self._context.warning(f"{export.path} is exported to {export.client}")
        unexport(self._context, self._etab, exports)
        self._context.info(f"release what NFS clients have locked on {mount.mount_point}")
        self._write(unlock_file, f"{escape_path(mount.mount_point)}\n")
        return True

    def expire_clients(self, mount: Mount) -> bool:
        """Expire the NFSv4 clients that have a file open on this mount; False if there are none."""
        major, _, minor = mount.device.partition(":")
        superblock_text = f'superblock: "{int(major):02x}:{int(minor):02x}:'
        has_client = False
        for client in sorted(self._nfsd_dir.glob("clients/*")):
            try:
                if superblock_text not in (client / "states").read_text(errors="replace"):
                    continue
                info = (client / "info").read_text(errors="replace")
            except OSError:
                continue  # the client is gone
            has_client = True
            address = next((line for line in info.splitlines() if line.startswith("address:")), client.name)
            self._context.warning(f"an NFS client has files open on {mount.mount_point}: {address}")
            self._write(client / "ctl", "expire\n")
        return has_client

    def _write(self, path: Path, text: str) -> None:
        try:
            path.write_text(text)
        except OSError as error:
            self._context.warning(f"{path}: {error.strerror}")
