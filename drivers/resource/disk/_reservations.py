"""The persistent reservation of one disk: read on every path, taken, taken over, given back.

The kind is "write exclusive, registrants only": who is not registered cannot write. The holder's key tells
who may run the service. Two nodes are registered only until a new owner has preempted the old one, which it
does before it uses the disk.

SCSI registers an initiator port at a target port, and NVMe registers a host ID. A login after a boot may come
with another one: the disk then shows this node's key, and most refuse its writes. So each path is asked to
register under the key that it has already: that changes nothing, and a port without one is refused. A
status asks that only once after each login.
"""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, replace

from opensvc_hb.agent.resource import ActionError, ResourceContext

from ._disk_views import OUR_TYPE_TEXT, DiskView, PathView, key_text
from ._known_connections import KnownConnections
from ._nvme_commands import NvmeCommands
from ._reservable_disks import ReservableDisk
from ._scsi_commands import ScsiCommands

_KEY_PREFIX = b"oh"


def key_of_node(node: str) -> int:
    """Derive the default reservation key from a node's name, so that its peers can compute it."""
    return int.from_bytes(_KEY_PREFIX + hashlib.sha256(node.lower().encode()).digest()[:6], "big")


@dataclass(frozen=True)
class Reservations:
    """The commands on disks, in the name of this node."""

    context: ResourceContext
    key: int
    names: Mapping[int, str]  # node names by key, for messages
    abort: bool  # use preempt-abort, which also drops the other node's pending commands
    connections: KnownConnections

    def owner(self, prkey: int) -> str:
        return f"{self.names.get(prkey, 'an unknown node')} (key {key_text(prkey)})"

    def view(self, disk: ReservableDisk, is_status: bool = False) -> DiskView:
        paths = tuple(self._path_view(disk, path, is_status) for path in disk.paths)
        for path in paths:
            self.connections.note(path.path, path.is_registered)
        return DiskView(disk, paths)

    def obstacle(self, disk: ReservableDisk) -> str:
        """Return why a disk cannot be reserved, or ""; one answering path is enough."""
        disk_view = self.view(disk, is_status=True)
        if not disk_view.live_paths:
            return "; ".join(path.problem for path in disk_view.paths) or f"{disk.device} has no path"
        if self._commands(disk).lacks_our_type(disk_view.live_paths[0].path):
            return f"{disk.device} does not know reservations of the kind {OUR_TYPE_TEXT}"
        return ""

    def outlasts_power_cut(self, view: DiskView) -> bool:
        """Tell whether the array says that it keeps the present reservation through a power cut."""
        try:
            return self._commands(view.disk).outlasts_power_cut(view.live_paths[0].path)
        except ActionError:
            return False

    def acquire(self, disk: ReservableDisk, view: DiskView, must_register: bool) -> DiskView:
        """Register, then reserve or preempt; raises ActionError unless only this node can then write.

        With `must_register` False an existing registration is required: if another node has removed ours, a
        new one would let stale writes through. After a failure, the caller releases the disk.
        """
        if must_register:
            self.register(disk)
        # Linux's NVMe target removes no key for the holder, so there the reservation comes last.
        other_keys = view.other_keys(self.key)[::-1] if disk.is_nvme else view.other_keys(self.key)
        if view.holder is None and not disk.is_nvme:
            self.reserve(disk)
        elif view.holder == self.key and not (view.is_registered and view.is_held_by(self.key)):
            self._preempt_former_ports(disk)
        for other_key in other_keys:
            self.context.warning(f"{disk.device} is taken from {self.owner(other_key)}")
            self._take_from(disk, other_key)
        view = self.view(disk)
        if view.holder is None and view.is_registered:  # a kept reservation may have been released meanwhile
            self.reserve(disk)
            view = self.view(disk)
        self.require_exclusive(view)
        return view

    def _take_from(self, disk: ReservableDisk, other_key: int) -> None:
        try:
            self.preempt(disk, other_key, self.abort)
        except ActionError:
            view = self.view(disk)
            if other_key in view.keys or not view.is_registered:  # else that node has just removed its key
                raise

    def restore(self, disk: ReservableDisk, view: DiskView) -> None:
        """Reserve a disk that is in use here, and nobody else's. No other node's key is preempted."""
        try:
            self.register(disk)
            if view.holder is None:
                self.reserve(disk)
            elif not disk.is_multipath:  # the other paths would refuse writes for a moment
                self._preempt_former_ports(disk)
            self.require_exclusive(self.view(disk))
        except ActionError:
            if self.view(disk).other_keys(self.key):  # our registration would let stale writes through
                self.try_release(disk)
            raise

    def reserve(self, disk: ReservableDisk) -> None:
        self._commands(disk).reserve(disk)

    def release(self, disk: ReservableDisk, view_before: DiskView) -> None:
        if not view_before.has_registration:
            return
        try:
            if view_before.is_held_by(self.key):
                self._commands(disk).release(disk)
            self._commands(disk).unregister(disk)
        except ActionError:
            view_after = self.view(disk)
            if view_after.has_registration or not view_after.live_paths:
                raise
            self.context.info(f"{disk.device}: another node removed the registration meanwhile")

    def clear_former_ports(self, disk: ReservableDisk) -> None:
        """Remove the registrations of this node's former ports; the disk must not be in use here."""
        self.context.info(f"{disk.device}: removing what a former connection of this node left")
        self.register(disk)
        try:
            self._preempt_former_ports(disk)
        except ActionError:
            self.try_release(disk)
            raise
        self.release(disk, self.view(disk))

    def register(self, disk: ReservableDisk) -> None:
        self._commands(disk).register(disk)

    def _preempt_former_ports(self, disk: ReservableDisk) -> None:
        """Preempt our own key to drop former ports; with multipath, register the other paths again."""
        self.preempt(disk, self.key, with_abort=False)
        if disk.is_multipath:
            self.register(disk)

    def require_exclusive(self, disk_view: DiskView) -> None:
        if disk_view.is_exclusive(self.key):
            return
        other_owners = ", ".join(self.owner(other_key) for other_key in disk_view.other_keys(self.key))
        reasons = [f"also for {other_owners}"] if other_owners else []
        reasons += [f"{path.path} is not registered" for path in disk_view.unregistered_paths]
        reasons += [path.problem for path in disk_view.paths if path.problem]
        raise ActionError(
            f"{disk_view.disk.device} is not reserved exclusively for this node: "
            f"{'; '.join(reasons) or 'it shows no reservation of this node'}"
        )

    def preempt(self, disk: ReservableDisk, other_key: int, with_abort: bool) -> None:
        self._commands(disk).preempt(disk, other_key, with_abort)

    def try_release(self, disk: ReservableDisk) -> None:
        try:
            self.release(disk, self.view(disk))
        except ActionError as error:
            self.context.error(str(error))

    def _commands(self, disk: ReservableDisk) -> ScsiCommands | NvmeCommands:
        return (NvmeCommands if disk.is_nvme else ScsiCommands)(self.context, self.key)

    def _path_view(self, disk: ReservableDisk, path: str, is_status: bool) -> PathView:
        if is_status and path in disk.failed_paths:  # multipathd registers it before it uses it again
            return PathView(path, problem=f"multipath has given {path} up")
        commands = self._commands(disk)
        try:
            view = commands.read(path)
            if self.key not in view.keys:
                return view
            is_known = is_status and self.connections.has(path)
            return replace(view, is_registered=is_known or commands.is_registered(path))
        except ActionError as error:
            return PathView(path, problem=str(error))
