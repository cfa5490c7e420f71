"""The reservation of a resource's disks: RIDpr, made by the agent where `scsireserv = true`.

It starts before the resource that it protects, and stops after it. While it is up, no other node can write to
these disks. If a node's reservation was preempted, the node does not take it back while anything above the
disk is in use here: late writes would destroy what the other node has written since.
"""

from __future__ import annotations

import re
import shutil
import time
from pathlib import Path
from typing import Callable, ClassVar, Dict, List, Optional, Sequence, Tuple

from opensvc_hb.agent.resource import ActionError, Concern, Keyword, Resource, Status
from opensvc_hb.linux.processes import SYSTEM_PATH

from ._keeping import Keeping, Kept
from ._reservations import OUR_TYPE_TEXT, DiskView, Reservations, key_of_node, key_text
from ._reserved_in import Shown, shown_by
from ._scsi_disks import FoundDisks, ScsiDisk, claimed_above, disks_below, is_claimed

NO_DISK = "preserv 0 scsi disk"
TOOL = "sg_persist"
NO_TOOL = "sg_persist is not installed: install sg3-utils"
FORMER_PORT = "a former connection of this node (initiator port)"
ANEW = "stop and start the service"
SETTINGS_TIMEOUT_S = 10.0


class DiskScsireserv(Resource):
    """Persistent reservations on the disks of another resource: up when all are this node's."""

    group = "disk"
    type_name = "disk.scsireserv"
    tells_activation = True
    keywords = (
        Keyword("protects", "The resource whose disks are reserved; set by the agent, no text of a file."),
        Keyword("no_preempt_abort", "As in the section of that resource.", default=False),
    )

    sys_path: ClassVar[Path] = Path("/sys")
    tools_path: ClassVar[str] = SYSTEM_PATH
    # The interval between searches for vanished disks, which may run a program of LVM's.
    find_again_s: ClassVar[float] = 10.0

    found_none: bool = False  # no disk existed at the start: `require_reservation` retries
    _found: Optional[FoundDisks] = None

    @staticmethod
    def ask_disk(path: str) -> Shown:
        return shown_by(path)

    @property
    def label(self) -> str:
        """The names of the disks if they are known, otherwise of the protected resource."""
        if self._found is None:
            return f"disks of {self._protected.rid}"
        return ", ".join(disk.device for disk in self._found.disks) or NO_DISK

    @property
    def key(self) -> int:
        """This node's reservation key: `prkey` of node.conf, or else derived from the node's name."""
        own = self.context.reservation_key
        return key_of_node(self.context.node) if own is None else own

    def status(self) -> Status:
        if not self._has_tool(TOOL):
            self.say(NO_TOOL)
            return Status.NA
        try:
            found = self._find()
        except ActionError as error:
            self.say(str(error))
            return Status.WARN
        for other in found.others:
            self.say(f"{other} takes no reservations")
        told = [self._status_of(disk) for disk in found.disks]
        if found.others or Status.WARN in told or len(set(told)) > 1:
            return Status.WARN
        return told[0] if told else Status.NA

    def concerns(self) -> Tuple[str, ...]:
        return tuple(Concern(text, "scsireserv", prevents=True) for text in self._hindrances() if text)

    def _hindrances(self) -> Sequence[str]:
        if not self._has_tool(TOOL):
            return (NO_TOOL,)
        try:
            found = self._find()
        except ActionError as error:
            return (str(error),)
        notes = [f"{other} takes no reservations: set scsireserv = false" for other in found.others]
        if any(disk.is_multipath for disk in found.disks):
            notes.append(self._multipath_concern())
        return [*notes, *(self._reservations().objection(disk) for disk in found.disks)]

    def start(self) -> None:
        """Reserve every disk, or none."""
        self.activated = False
        if not self._has_tool(TOOL):
            raise ActionError(NO_TOOL)
        found = self._find()
        if found.others:
            raise ActionError(
                f"{', '.join(found.others)}: no disk that takes reservations. set scsireserv = false"
            )
        self.found_none = not found.disks
        if self.found_none:
            self.activated = None  # a disk may appear later: a rollback must then release it
            return
        reservations = self._reservations()
        taken: List[ScsiDisk] = []
        try:
            for disk in found.disks:
                if self._take(reservations, disk):
                    taken.append(disk)
        except ActionError:
            for disk in reversed(taken):
                reservations.withdraw(disk)
            raise
        self.activated = bool(taken)

    def stop(self) -> None:
        """Release all disks, except those that another node has taken or that are unreachable.

        The next node's start preempts the unreachable ones, and aborts this node's pending commands.
        """
        if not self._has_tool(TOOL):
            self.context.info(f"{self.label} is already down")
            return
        reservations = self._reservations()
        ours: List[DiskView] = []
        for disk in self._find().disks:
            view = reservations.view(disk)
            if not view.answering:
                why = "; ".join(path.problem for path in view.paths)
                self.context.warning(f"{why}: the reservation stays, and a start elsewhere takes it over")
            elif self.key in view.keys:
                ours.append(view)
        if not ours:
            self.context.info(f"{self.label} is already down")
        for view in reversed(ours):
            reservations.give_back(view.disk, view)
            self._clear(reservations, view.disk)

    def held(self) -> Tuple[str, ...]:
        """Return the reachable disks on which this node is still registered."""
        if not self._has_tool(TOOL):
            return ()
        reservations = self._reservations()
        views = [reservations.view(disk) for disk in self._find().disks]
        return tuple(f"SCSI reservation of {view.disk.device}" for view in views if view.has_registration)

    def watch(self, was_had: bool) -> Callable[[], Kept]:
        """Return a function that checks quickly whether our disks are still reserved for us."""
        reservations = self._reservations()
        others = {key: node for key, node in reservations.names.items() if node != self.context.node}
        keeping = Keeping(self.key, others, reservations.owner, was_had, self.ask_disk)
        return self._looking(keeping.look, keeping.forget_names)

    def watch_others(self) -> Callable[[], Kept]:
        """Return a function that checks quickly whether another node still has one of the disks."""
        reservations = self._reservations()
        keeping = Keeping(self.key, {}, reservations.owner, False, self.ask_disk)
        return self._looking(keeping.look_for_others, keeping.forget_names)

    def _looking(
        self, ask: Callable[[Sequence[ScsiDisk]], Kept], forget: Callable[[], None]
    ) -> Callable[[], Kept]:
        """Return a function that polls the disks with `ask`, and finds them again if they change."""
        disks: List[ScsiDisk] = []
        places: Dict[str, Path] = {}
        looked_at = float("-inf")

        def look() -> Kept:
            nonlocal looked_at
            # after a new login another disk may have the name
            if any(self._place(name) != place for name, place in places.items()):
                disks.clear()
                forget()
            if not disks and time.monotonic() >= looked_at + self.find_again_s:
                looked_at = time.monotonic()
                try:
                    disks[:] = self._find().disks
                except ActionError as error:
                    return Kept(False, str(error))
                places.clear()
                places.update(
                    {name: self._place(name) for disk in disks for name in (disk.name, *disk.paths)}
                )
            return ask(disks) if disks else Kept(False, f"no disk of {self._protected.rid} is found")

        return look

    def _place(self, device: str) -> Path:
        """Return a device's resolved path in sysfs, which names its bus, session and LUN."""
        return (self.sys_path / "class/block" / Path(device).name).resolve()

    def is_in_use(self, device: str) -> bool:
        return is_claimed(device)

    def _has_tool(self, name: str) -> bool:
        return shutil.which(name, path=self.tools_path) is not None

    def _multipath_concern(self) -> str:
        if not self._has_tool("mpathpersist"):
            return "mpathpersist is not installed: install multipath-tools"
        try:
            settings = self.context.run(["multipath", "-t"], SETTINGS_TIMEOUT_S)
        except ActionError as error:
            return str(error)
        if settings.status == 0 and not re.search(r"(?m)^\s*reservation_key\s", settings.stdout):
            return "mpathpersist needs a key: write reservation_key file into the defaults of multipath.conf"
        return ""

    @property
    def _protected(self) -> Resource:
        protected = self.options["protects"]
        assert isinstance(protected, Resource), "the agent makes this resource for another one"
        return protected

    def _find(self) -> FoundDisks:
        self._found = disks_below(self._protected.reservable_disks(), self.sys_path)
        return self._found

    def _reservations(self) -> Reservations:
        nodes = (*self.context.nodes, *self.context.drpnodes)
        names: Dict[int, str] = {key_of_node(node): node for node in nodes}
        names[self.key] = self.context.node
        return Reservations(self.context, self.key, names, abort=not self.options["no_preempt_abort"])

    def _answered(self, reservations: Reservations, disk: ScsiDisk) -> DiskView:
        """Query all paths of a disk; raises ActionError if none answers."""
        view = reservations.view(disk)
        if not view.answering:
            raise ActionError("; ".join(path.problem for path in view.paths))
        return view

    def _status_of(self, disk: ScsiDisk) -> Status:
        reservations = self._reservations()
        view = reservations.view(disk)
        for path in view.paths:
            if path.problem:
                self.say(path.problem)
        if not view.answering:
            return Status.WARN
        if view.holder is not None:
            paths = ", ".join(path.path for path in view.answering)
            on = f" on {paths}" if disk.is_multipath else ""
            self.say(f"{disk.device} is reserved by {reservations.owner(view.holder)}{on}")
        if view.holder != self.key:
            return Status.DOWN
        if not view.is_held_by(self.key):
            self.say(f"{disk.device}: the reservation is of another kind than {OUR_TYPE_TEXT}: {ANEW}")
            return Status.DOWN
        if not view.has_registration:
            refuses = f"{disk.device} may refuse this node's writes"
            self.say(f"{refuses}: it is reserved for {FORMER_PORT}: {ANEW}")
            return Status.DOWN
        for path in view.unregistered:
            refuses = f"{path.path} may refuse this node's writes"
            self.say(f"{refuses}: it is not registered on this path: {ANEW}")
        others = view.others(self.key)
        for other in others:
            self.say(f"{disk.device}: {reservations.owner(other)} is registered, too, and can write")
        return Status.WARN if view.unregistered or others else Status.UP

    def _take(self, reservations: Reservations, disk: ScsiDisk) -> bool:
        """Reserve one disk; False if it is ours already."""
        view = self._answered(reservations, disk)
        if view.is_ours_alone(self.key):
            self.context.info(f"{disk.device} is already reserved for {self.context.node}")
            return False
        owners = [reservations.owner(other) for other in view.others(self.key)]
        if self.key in view.keys and self._may_be_anothers(view):
            owners.append(f"a node with the prkey of this one ({key_text(self.key)}), or {FORMER_PORT}")
        if owners and not (self.context.cluster or self.context.force):
            self.context.error(f"{disk.device} belongs to {', '.join(owners)}")
            raise ActionError(f"{disk.device} is already reserved. use --force to override this safety net")
        in_use = claimed_above(disk, self.sys_path, self.is_in_use)
        is_kept = view.is_registered and (view.holder != self.key or view.is_held_by(self.key))
        if in_use and not is_kept:
            # another node may have written to the disk since
            raise ActionError(
                f"{disk.device} is in use on this node ({', '.join(in_use)}) without its reservation: "
                "stop the service here first"
            )
        reservations.take(disk, view, register=not in_use)
        return True

    def _may_be_anothers(self, view: DiskView) -> bool:
        """Tell whether another node may use our key, because node.conf was copied with its `prkey`."""
        return self.context.reservation_key is not None and not view.has_registration

    def _clear(self, reservations: Reservations, disk: ScsiDisk) -> None:
        """Remove registrations of former ports from a released disk, unless that could do harm."""
        view = reservations.view(disk)
        if self.key not in view.keys:
            return
        in_use = claimed_above(disk, self.sys_path, self.is_in_use)
        why = ""
        if view.others(self.key):
            why = "another node is taking the disk"
        elif in_use:
            why = f"{', '.join(in_use)} is in use on this node"
        elif self._may_be_anothers(view) and not self.context.force:
            why = "another node may have the same prkey in node.conf: --force removes it anyway"
        if why:
            self.context.warning(f"{disk.device} keeps {key_text(self.key)} of a former connection: {why}")
            return
        reservations.clear_former_ports(disk)
