"""How is a mount removed that is still in use?

Mounts on top of it go first. Then the force grows: try; sync; make the kernel's NFS server release it; end
the processes that use it, TERM before KILL. Each obstacle is logged. The same applies to mounts in other
namespaces, and to file systems that only open files keep alive.
"""

from __future__ import annotations

import signal
from pathlib import Path
from typing import Callable, FrozenSet, Mapping, Optional, Sequence, Tuple

from opensvc_hb.agent.resource import ActionError, CommandResult, Holding, HoldingKind, ResourceContext
from opensvc_hb.linux.busy import stop_obstacles
from opensvc_hb.linux.mounts import Mount, hidden_by, on_top_first, read_mounts

from .._commands import attempt
from ..share._exports import ETAB
from ._holders import Holds, end_holders, find_holders, named, on_device, on_mounts
from ._namespaces import Namespace, look_inside, namespace_of, other_namespaces, unmount_in
from ._nfs_server import NfsServer

SYNC_TIMEOUT_S = 30.0
# The signals that are sent in turn to the processes that keep a mount busy; the last one is for new
# processes.
LADDER = (signal.SIGTERM, signal.SIGKILL, signal.SIGKILL)


class Unmounting:
    """Removes mounts; a process that blocks an unmount has `grace_s` to end after each signal."""

    def __init__(
        self,
        context: ResourceContext,
        proc_path: Path = Path("/proc"),
        grace_s: float = 5.0,
        umount: Optional[Callable[[str], CommandResult]] = None,
        etab: Path = ETAB,
    ) -> None:
        self._context = context
        self._proc = proc_path
        self._grace_s = grace_s
        self._umount = umount or (lambda place: attempt(context, ["umount", place], context.limit_s("stop")))
        self._server = NfsServer(context, proc_path, etab)

    def mounts(self) -> Tuple[Mount, ...]:
        return read_mounts(self._proc)

    def unmount(self, table: Sequence[Mount], roots: Sequence[Mount], kept: Mapping[str, str]) -> None:
        """Unmount `roots` and everything mounted on top of them; raise ActionError at a mount in `kept`.

        `kept` maps mount points to the resources that must be stopped first.
        """
        own = {mount.mount_id for mount in roots}
        going = on_top_first(table, roots)
        for mount in going:
            if mount.mount_id not in own and mount.mount_point in kept:
                what = f"{mount.mount_point} is mounted on it"
                raise ActionError(f"{what}: stop {kept[mount.mount_point]} first")
        for mount in going:
            table = table or self.mounts()
            if mount.mount_id not in own:
                self._context.warning(f"{mount.source} is mounted on it, on {mount.mount_point}")
            over = hidden_by(table, mount)
            if over is not None:
                raise ActionError(
                    f"{mount.mount_point} is out of reach: {over.source} is mounted over {over.mount_point}"
                )
            if any(other.mount_id == mount.mount_id for other in table):  # else already unmounted
                self._take_away(mount, None)
            table = ()  # forces a reread for the next mount

    def unmount_elsewhere(self, belongs: Callable[[Mount], bool]) -> None:
        """Remove a file system's mounts in the namespaces of other processes."""
        for space in look_inside(self._context, other_namespaces(self._proc)):
            roots = [mount for mount in space.mounts if belongs(mount)]
            for mount in on_top_first(space.mounts, roots):
                self._take_away(mount, space)

    def end_users(self, device: str, name: str) -> None:
        """End the processes that still use a file system that is no longer mounted anywhere."""
        holds = on_device(device)
        for number in LADDER:
            if not self._ended(holds, number, f"{name}, mounted nowhere,"):
                return

    def users_of(self, device: str) -> str:
        """Return, as text, the processes that use files on the device with this number."""
        return named(find_holders(on_device(device), self._proc))

    def _take_away(self, mount: Mount, space: Optional[Namespace]) -> None:
        """Remove one mount, with more force at each attempt."""
        if self._gone(mount, space):
            return
        # these steps work by path, which may differ in another namespace
        helps = (self._write_back, self._server.let_go, self._server.forget_clients) if space is None else ()
        for help_it in helps:
            if help_it(mount) and self._gone(mount, space):
                return
        in_the_way = [on_mounts(self._copies(mount), mount.device)]
        if space is not None:
            # a mount that a user copied into a private namespace is locked there until its last process exits
            in_the_way.append(lambda folder: namespace_of(folder) == space.number)
        for holds in in_the_way:
            for number in LADDER:
                if not self._ended(holds, number, mount.mount_point):
                    break
                if self._gone(mount, space):
                    return
        holders = named(find_holders(in_the_way[-1], self._proc))
        others = "; ".join(stop_obstacles([Holding(HoldingKind.MOUNT_POINT, mount.mount_point)], 1.0))
        why = f"held by {holders}" if holders else others or "held by no process that can be seen from here"
        where = "" if space is None else f" (in the mounts of process {space.pid})"
        raise ActionError(f"{mount.mount_point}{where} is busy: {why}")

    def _ended(self, holds: Holds, number: signal.Signals, what: str) -> bool:
        """End processes that prevent the unmount; False if there are none that may be ended."""
        holders = find_holders(holds, self._proc)
        mine = [holder for holder in holders if holder.may_end]
        if mine:
            self._context.warning(f"{what} is held by {named(holders)}")
            self._context.info(f"send {number.name} to {named(mine)}")
            end_holders(holders, number, self._grace_s, holds, self._proc)
        return bool(mine)

    def _copies(self, mount: Mount) -> FrozenSet[int]:
        """Return the ids of a mount and its copies in other namespaces, which are unmounted together."""
        same = (mount.device, mount.root, mount.mount_point)
        tables = (space.mounts for space in other_namespaces(self._proc))
        copies = {m.mount_id for t in tables for m in t if (m.device, m.root, m.mount_point) == same}
        return frozenset(copies | {mount.mount_id})

    def _gone(self, mount: Mount, space: Optional[Namespace]) -> bool:
        """Try to unmount; return False if the mount is busy, raise ActionError for other failures."""
        if space is None:
            result = self._umount(mount.mount_point)
        else:
            result = unmount_in(self._context, space, mount.mount_point, self._context.limit_s("stop"))
        if result.status == 0 or not self._is_there(mount, space):
            return True
        if "busy" not in result.stderr and space is None:
            raise ActionError(f"umount {mount.mount_point} failed: {' '.join(result.stderr.split())}")
        return False

    def _is_there(self, mount: Mount, space: Optional[Namespace]) -> bool:
        tables = [self.mounts()] if space is None else [s.mounts for s in look_inside(self._context, [space])]
        return any(other.mount_id == mount.mount_id for table in tables for other in table)

    def _write_back(self, mount: Mount) -> bool:
        try:
            # sync only this file system: a plain sync would wait for any other hung one
            attempt(self._context, ["sync", "-f", mount.mount_point], SYNC_TIMEOUT_S)
        except ActionError as error:
            self._context.warning(str(error))
        return True
