"""The reservation of a resource's disks: RIDpr, made by the agent where `scsireserv = true`.

It starts before the resource that it protects, and stops after it. While it is up, no other node can write to
these disks. If a node's reservation was preempted, the node does not take it back while anything above the
disk is in use here: late writes would destroy what the other node has written since.

If the array has forgotten a reservation, or no longer knows this node's connection, the reservation has
lapsed. It is restored in place, but only while the daemon knows that no other node has taken over.

While a silent node may still write, a stop keeps the reservation, which then counts as down.
"""

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, ClassVar

from opensvc_hb.agent.resource import (
    ActionError,
    Finding,
    Keyword,
    Names,
    Occasion,
    Resource,
    Severity,
    Status,
    TimedOutError,
)
from opensvc_hb.linux.managers.remedies import install_command
from opensvc_hb.linux.process.table import SYSTEM_PATH
from opensvc_hb.linux.storage.device_use import is_claimed
from opensvc_hb.linux.storage.lockouts import Lockout, LockoutRecord, PersistentlyReservedDisks

from .._commands import os_errors_as
from .._findings import findings_of, is_installed
from ._disk_views import OUR_TYPE_TEXT, DiskView, key_text
from ._known_connections import KnownConnections
from ._multipath_keys import configured_key, key_problem
from ._reservable_disks import FoundDisks, ReservableDisk, claimed_above, disks_below
from ._reservation_poller import Poll, ReservationPoller
from ._reservation_trial import DiskSurvey, ReservationTrial
from ._reservations import Reservations, key_of_node
from ._sg_io import read_reservation
from ._write_probe import refuses_write

NO_DISK_LABEL = "preserv 0 scsi disk"
SG_PERSIST = "sg_persist"
NO_TOOL = Finding("sg_persist is not installed", install_command("sg3-utils"))
# mpathpersist reads multipath.conf itself, and then hands the key to multipathd.
NO_MULTIPATHD = Finding(
    "multipathd does not answer, and a reservation needs it", "systemctl restart multipathd", Severity.UNKNOWN
)
UNREAD_KEY = Finding("multipathd has not read reservation_key in multipath.conf", "multipathd reconfigure")
OLD_PORT_TEXT = "a former connection of this node (initiator port)"
RESTART_TIP = "stop and start the service"
STAYS_TEXT = "the reservation stays, and a start elsewhere takes it over"
KEPT_TEXT = "stays reserved until each other node is heard, or is confirmed dead"
MULTIPATH_TIMEOUT_S = 10.0


class DiskScsireserv(Resource):
    """Persistent reservations on the disks of another resource: up when all are this node's."""

    group = "disk"
    type_name = "disk.scsireserv"
    tells_activation = True
    keywords = (
        Keyword(
            "protects",
            "The resource whose disks are reserved; set by the agent, no text of a file.",
            names=Names.NOTHING,
        ),
        Keyword(
            "no_preempt_abort", "As in the section of that resource.", default=False, names=Names.NOTHING
        ),
    )

    sys_path: ClassVar[Path] = Path("/sys")
    tools_path: ClassVar[str] = SYSTEM_PATH
    # The minimum interval between searches for vanished disks; a search may have to run an LVM command.
    find_again_s: ClassVar[float] = 10.0

    found_none: bool = False  # True if the start found no disk; the reservation is then tried again later
    has_lapsed: bool = False  # True if the last status found a lapse while the service runs here
    _found_disks: FoundDisks | None = None
    read_disk = staticmethod(read_reservation)
    refuses_write = staticmethod(refuses_write)
    is_in_use = staticmethod(is_claimed)

    @property
    def label(self) -> str:
        if self._found_disks is None:
            return f"disks of {self.guarded_resource.rid}"
        return ", ".join(disk.device for disk in self._found_disks.disks) or NO_DISK_LABEL

    @property
    def key(self) -> int:
        """This node's reservation key: `prkey` of node.conf, or else derived from the node's name."""
        stated_key = self.context.reservation_key
        return key_of_node(self.context.node) if stated_key is None else stated_key

    def status(self) -> Status:
        self.has_lapsed = False
        if self._lacks_tool():
            return self.report(Status.NA, NO_TOOL.text)
        try:
            found_disks = self._find_disks()
        except ActionError as error:
            return self.report(Status.WARN, str(error))
        for device in found_disks.unsupported:
            self.say(f"{device} takes no reservations")
        statuses = [self._disk_status(disk) for disk in found_disks.disks]
        if found_disks.unsupported or Status.WARN in statuses or len(set(statuses)) > 1:
            return Status.WARN
        return statuses[0] if statuses else Status.NA

    def findings(self, occasion: Occasion) -> Iterator[Finding]:
        yield from super().findings(occasion)
        if occasion.is_thorough:
            yield from (finding._replace(keyword="scsireserv") for finding in self._start_obstacles())

    def _start_obstacles(self) -> list[Finding]:
        if self._lacks_tool():
            return [NO_TOOL]
        try:
            scan = self._find_disks()
        except ActionError as error:
            return [Finding(str(error))]
        problems = [f"{device} takes no reservations: set scsireserv = false" for device in scan.unsupported]
        return findings_of(Severity.ERROR, problems) + self._disk_obstacles(scan.disks)

    def _disk_obstacles(self, disks: Sequence[ReservableDisk]) -> list[Finding]:
        maps = [disk for disk in disks if disk.is_multipath]
        findings = self._multipath_findings(maps) if maps else []
        return findings + findings_of(Severity.ERROR, map(self._reservations().obstacle, disks))

    def survey(self, devices: Sequence[str]) -> DiskSurvey:
        """Describe the disks below some devices; raises ActionError if a start could not reserve them."""
        disks = self._require_disks(devices)
        for finding in self._disk_obstacles(disks):
            raise ActionError(finding.text)
        views = [self._reservations().view(disk) for disk in disks]
        return DiskSurvey(
            keys=tuple(chain.from_iterable(view.keys for view in views)),
            is_reserved=all(view.is_exclusive(self.key) for view in views),
            is_in_use=any(claimed_above(disk, self.sys_path, self.is_in_use) for disk in disks),
        )

    def trial(self, devices: Sequence[str], keys: Sequence[int]) -> ReservationTrial:
        return ReservationTrial(self._reservations(), self._require_disks(devices), keys, self.refuses_write)

    def _require_disks(self, devices: Sequence[str]) -> Sequence[ReservableDisk]:
        scan = disks_below(devices, self.sys_path)
        if scan.unsupported:
            raise ActionError(f"{scan.unsupported[0]} takes no reservations")
        if not scan.disks:
            raise ActionError("no block device of the service is found")
        if not all(disk.is_nvme for disk in scan.disks) and not is_installed(SG_PERSIST, self.tools_path):
            raise ActionError(NO_TOOL.text)
        return scan.disks

    def start(self) -> None:
        """Reserve every disk, or none."""
        self.activated = False
        if self._lacks_tool():
            raise ActionError(NO_TOOL.text)
        scan = self._find_disks()
        if scan.unsupported:
            raise ActionError(
                f"{', '.join(scan.unsupported)}: no disk that takes reservations. set scsireserv = false"
            )
        was_kept = self.lockout is Lockout.KEPT
        # Also without a disk: a volume appears later, and its disks are those of its group's reservation.
        self._record(Lockout.STARTED if self._must_lock_out() else Lockout.NONE)
        self.found_none = not scan.disks
        if self.found_none:
            self.activated = None  # a disk may appear later: a rollback must then release it
            return
        reservations = self._reservations()
        self._record_lasting([])
        changed_disks: list[ReservableDisk] = []
        try:
            views = [self._reserve_disk(reservations, disk, changed_disks) for disk in scan.disks]
        except ActionError:
            if self.lockout is Lockout.STARTED:
                self._record(Lockout.KEPT)
            for disk in reversed(scan.disks if was_kept else changed_disks):
                if not self._is_kept(reservations.view(disk)):
                    reservations.try_release(disk)
            raise
        self.activated = was_kept or bool(changed_disks)
        with contextlib.suppress(ActionError):  # without the record, the node is only reset sooner
            self._record_lasting([view.disk.name for view in views if reservations.outlasts_power_cut(view)])

    def _record_lasting(self, disk_names: Sequence[str], keeps_others: bool = True) -> None:
        """Tell the guardian for which disks it may wait (`core/lease/replica_wait.py`)."""
        rids = [resource.rid for resource in self.context.service_resources()] if keeps_others else []
        record = PersistentlyReservedDisks(self.context.runtime, self.context.svcname)
        with os_errors_as("the reserved disks cannot be recorded"):
            record.write(self.rid, disk_names, rids)

    @property
    def _lockout_record(self) -> LockoutRecord:
        return LockoutRecord(self.context.var, self.context.runtime, self.context.svcname, self.rid)

    @property
    def lockout(self) -> Lockout:
        return self._lockout_record.read()

    def _record(self, lockout: Lockout) -> None:
        with os_errors_as("the lockout of a silent node cannot be recorded"):
            self._lockout_record.write(lockout)

    def _must_lock_out(self) -> bool:
        """Ask the daemon. If it hangs, the answer is yes; if it does not run, its last answer holds."""
        answer = self._ask_permit()
        return bool(answer.get("locks_out", answer.get("running") or self.lockout is not Lockout.NONE))

    def _is_kept(self, view: DiskView) -> bool:
        """Tell whether this node holds a disk only to lock a silent node out."""
        if self.lockout is not Lockout.KEPT or view.holder != self.key:
            return False
        return not claimed_above(view.disk, self.sys_path, self.is_in_use)

    def keep(self) -> None:
        """Do what a stop does while a node is silent. No command goes to the disks, which may hang."""
        self._record(Lockout.KEPT)

    @property
    def is_lockout_over(self) -> bool:
        return self.lockout is not Lockout.NONE and not self._must_lock_out()

    def end_lockout(self) -> None:
        """Release the disks that a stop has kept. The caller has the service's lock."""
        if self.lockout is Lockout.KEPT:
            reservations = self._reservations()
            for disk in self._find_disks().disks:
                view = reservations.view(disk)
                if not view.live_paths:
                    raise ActionError(f"{disk.device} does not answer: {STAYS_TEXT}")
                if self._is_kept(view):
                    self._release(reservations, view)
        self._record(Lockout.NONE)

    def restore(self) -> list[str]:
        """Reserve the lapsed disks of a service that runs here; return a line for each of them."""
        reservations = self._reservations()
        lines = []
        for disk in self._find_disks().disks:
            view = reservations.view(disk)
            if not view.has_lapsed(self.key):
                continue
            # A registration that hangs could arrive after a takeover, and let the queued writes through.
            # A file system and its volume group have a reservation each, for the same disks.
            self._record_lasting([], keeps_others=False)
            # Asked last, because a disk may take longer to answer than a lease lasts.
            if not self._ask_permit().get("may_reserve"):
                raise ActionError(f"{disk.device} is not reserved: another node may have taken over")
            reservations.restore(disk, view)
            lacked = "no reservation" if view.holder is None else "no registration of this node's connection"
            lines.append(f"{disk.device} had {lacked}")
        return lines

    def _ask_permit(self) -> Mapping[str, Any]:
        return self.context.ask_daemon({"request": "reservation", "service": self.context.svcname})

    def stop(self) -> None:
        """Release all disks, except those that are taken, are unreachable, or lock a silent node out.

        The next node's start preempts the unreachable ones, and aborts this node's pending commands.
        """
        if self._lacks_tool():
            self.context.info(f"{self.label} is already down")
            return
        reservations = self._reservations()
        self._record_lasting([])
        if self.lockout is not Lockout.NONE:
            is_urgent = self.stop_by is None  # the daemon may hang
            self._record(Lockout.KEPT if is_urgent or self._must_lock_out() else Lockout.NONE)
        registered_views: list[DiskView] = []
        try:
            disks = self._find_disks().disks
        except TimedOutError as error:
            self.context.warning(f"{error}: {STAYS_TEXT}")
            return
        for disk in disks:
            disk_view = reservations.view(disk)
            if not disk_view.live_paths:
                reason = "; ".join(path.problem for path in disk_view.paths)
                self.context.warning(f"{reason}: {STAYS_TEXT}")
            elif self.key in disk_view.keys:
                registered_views.append(disk_view)
        if not registered_views:
            self.context.info(f"{self.label} is already down")
        for disk_view in reversed(registered_views):
            if self.lockout is Lockout.KEPT and disk_view.holder == self.key:
                self.context.info(f"{disk_view.disk.device} {KEPT_TEXT}")
            else:
                self._release(reservations, disk_view)

    def _release(self, reservations: Reservations, view: DiskView) -> None:
        reservations.release(view.disk, view)
        self._clear_former_ports(reservations, view.disk)

    def held(self) -> tuple[str, ...]:
        """Return the reachable disks on which this node is still registered."""
        if self._lacks_tool():
            return ()
        reservations = self._reservations()
        try:
            disks = self._find_disks().disks
        except TimedOutError:  # the disks are unreachable, and the next start preempts this node's key
            return ()
        views = (reservations.view(disk, is_status=True) for disk in disks)
        held_disks = (view.disk for view in views if view.has_registration and not self._is_kept(view))
        return tuple(
            f"{'NVMe' if disk.is_nvme else 'SCSI'} reservation of {disk.device}" for disk in held_disks
        )

    def watch(self, was_reserved: bool) -> Callable[[], Poll]:
        """Return a function that checks quickly whether our disks are still reserved for us."""
        reservations = self._reservations()
        peer_keys = {key: node for key, node in reservations.names.items() if node != self.context.node}
        poller = ReservationPoller(self.key, peer_keys, reservations.owner, was_reserved, self.read_disk)
        return self._make_poller(poller.poll, poller.forget_generations, needs_disk=was_reserved)

    def watch_others(self) -> Callable[[], Poll]:
        """Return a function that checks quickly whether another node still has one of the disks."""
        reservations = self._reservations()
        poller = ReservationPoller(self.key, {}, reservations.owner, False, self.read_disk)
        return self._make_poller(poller.poll_other_holders, poller.forget_generations, needs_disk=True)

    def _make_poller(
        self,
        poll_disks: Callable[[Sequence[ReservableDisk]], Poll],
        forget_state: Callable[[], None],
        needs_disk: bool,  # False during a start: a volume appears only when its group is active
    ) -> Callable[[], Poll]:
        """Return a function that polls the disks with `poll_disks`, and finds them again if they change."""
        disks: list[ReservableDisk] = []
        sysfs_paths: dict[str, Path] = {}
        scanned_at = float("-inf")

        def poll_once() -> Poll:
            nonlocal scanned_at, sysfs_paths
            # Start over if a name now leads to another device, as may happen after a new iSCSI login.
            if any(self._sysfs_path(name) != path for name, path in sysfs_paths.items()):
                disks.clear()
                forget_state()
            if not disks and time.monotonic() >= scanned_at + self.find_again_s:
                scanned_at = time.monotonic()
                try:
                    disks[:] = self._find_disks().disks
                except ActionError as error:
                    return Poll(False, str(error))
                device_names: list[str] = []
                for disk in disks:
                    device_names += (disk.name, *disk.paths)
                sysfs_paths = {name: self._sysfs_path(name) for name in device_names}
            if not disks:
                return Poll(False, f"no disk of {self.guarded_resource.rid} is found" if needs_disk else "")
            return poll_disks(disks)

        return poll_once

    def _sysfs_path(self, device: str) -> Path:
        """Return a device's resolved path in sysfs, which names its bus, session and LUN."""
        return (self.sys_path / "class/block" / Path(device).name).resolve()

    def _lacks_tool(self) -> bool:
        """Tell whether sg_persist is missing, unless all disks are known to be NVMe."""
        if is_installed(SG_PERSIST, self.tools_path):
            return False
        try:
            disks = self._find_disks().disks
        except ActionError:
            return True
        return not disks or not all(disk.is_nvme for disk in disks)

    def _multipath_findings(self, maps: Sequence[ReservableDisk]) -> list[Finding]:
        if not is_installed("mpathpersist", self.tools_path):
            fix = install_command("multipath-tools")
            return [Finding("mpathpersist is not installed", fix)]
        try:
            written = self.context.run(["multipath", "-t"], MULTIPATH_TIMEOUT_S)
            loaded = self.context.run(["multipathd", "show", "config"], MULTIPATH_TIMEOUT_S)
        except ActionError as error:
            return [Finding.unchecked("multipath's reservation_key", error)]
        if written.status != 0:
            return []
        settings = [configured_key(written.stdout, disk.wwid) for disk in maps]
        if problems := dict.fromkeys(filter(None, (key_problem(each, self.key) for each in settings))):
            return findings_of(Severity.ERROR, problems)
        if loaded.status != 0:
            return [NO_MULTIPATHD]
        return [] if settings == [configured_key(loaded.stdout, disk.wwid) for disk in maps] else [UNREAD_KEY]

    @property
    def guarded_resource(self) -> Resource:
        protected_resource = self.options["protects"]
        assert isinstance(protected_resource, Resource), "the agent makes this resource for another one"
        return protected_resource

    def _find_disks(self) -> FoundDisks:
        self._found_disks = disks_below(self.guarded_resource.reservable_disks(), self.sys_path)
        return self._found_disks

    def _reservations(self) -> Reservations:
        nodes = (*self.context.nodes, *self.context.drpnodes)
        node_by_key: dict[int, str] = {key_of_node(node): node for node in nodes}
        node_by_key[self.key] = self.context.node
        connections = KnownConnections(self.context.runtime, self.sys_path, self.key)
        return Reservations(
            self.context, self.key, node_by_key, not self.options["no_preempt_abort"], connections
        )

    def _disk_status(self, disk: ReservableDisk) -> Status:
        reservations = self._reservations()
        disk_view = reservations.view(disk, is_status=True)
        for path in disk_view.paths:
            if path.problem:
                self.say(path.problem)
        if not disk_view.live_paths:
            return Status.WARN
        if self._is_kept(disk_view):
            return self.report(Status.DOWN, f"{disk.device} {KEPT_TEXT}")
        if disk_view.holder is not None:
            path_names = ", ".join(path.path for path in disk_view.live_paths)
            paths_text = f" on {path_names}" if disk.is_multipath else ""
            self.say(f"{disk.device} is reserved by {reservations.owner(disk_view.holder)}{paths_text}")
        if disk_view.has_lapsed(self.key) and self._ask_permit().get("runs_here"):
            self.has_lapsed = True
            # Not down: the monitor would move a service that works.
            problem = f"{disk.device} is not reserved for each connection of this node"
            return self.report(Status.WARN, f"{problem}; if that lasts: hbmgr protect {self.context.svcname}")
        if disk_view.holder != self.key:
            return Status.DOWN
        if not disk_view.is_held_by(self.key):
            self.say(f"{disk.device}: the reservation is of another kind than {OUR_TYPE_TEXT}: {RESTART_TIP}")
            return Status.DOWN
        if not disk_view.has_registration:
            warning = f"{disk.device} may refuse this node's writes"
            return self.report(Status.DOWN, f"{warning}: it is reserved for {OLD_PORT_TEXT}")
        for path in disk_view.unregistered_paths:
            warning = f"{path.path} may refuse this node's writes"
            self.say(f"{warning}: it is not registered on this path")
        foreign_keys = disk_view.other_keys(self.key)
        for other_key in foreign_keys:
            self.say(f"{disk.device}: {reservations.owner(other_key)} is registered, too, and can write")
        return Status.WARN if disk_view.unregistered_paths or foreign_keys else Status.UP

    def _reserve_disk(
        self, reservations: Reservations, disk: ReservableDisk, changed: list[ReservableDisk]
    ) -> DiskView:
        """Reserve one disk, and return its new view. It is added to `changed` before the first change."""
        view = reservations.view(disk)
        if not view.live_paths:
            raise ActionError("; ".join(path.problem for path in view.paths))
        if view.is_exclusive(self.key):
            self.context.info(f"{disk.device} is already reserved for {self.context.node}")
            return view
        owners = [reservations.owner(other_key) for other_key in view.other_keys(self.key)]
        if self.key in view.keys and self._may_share_key(view):
            owners.append(f"a node with the prkey of this one ({key_text(self.key)}), or {OLD_PORT_TEXT}")
        if owners and not (self.context.cluster or self.context.force):
            self.context.error(f"{disk.device} belongs to {', '.join(owners)}")
            raise ActionError(f"{disk.device} is already reserved. use --force to override this safety net")
        busy_devices = claimed_above(disk, self.sys_path, self.is_in_use)
        is_key_valid = view.is_registered and (view.holder != self.key or view.is_held_by(self.key))
        if busy_devices and not is_key_valid:
            # Refuse: another node may have written to the disk since, so our cached data are stale.
            is_running = view.has_lapsed(self.key) and self._ask_permit().get("runs_here")
            remedy = f"hbmgr protect {self.context.svcname}" if is_running else "stop the service here first"
            raise ActionError(
                f"{disk.device} is in use on this node ({', '.join(busy_devices)}) without its reservation: "
                f"{remedy}"
            )
        changed.append(disk)
        return reservations.acquire(disk, view, must_register=not busy_devices)

    def _may_share_key(self, disk_view: DiskView) -> bool:
        """Tell whether another node may use our key, because node.conf was copied with its `prkey`."""
        return self.context.reservation_key is not None and not disk_view.has_registration

    def _clear_former_ports(self, reservations: Reservations, disk: ReservableDisk) -> None:
        """Remove registrations of former ports from a released disk, unless that could do harm."""
        disk_view = reservations.view(disk)
        if self.key not in disk_view.keys:
            return
        busy_devices = claimed_above(disk, self.sys_path, self.is_in_use)
        reason = ""
        if disk_view.other_keys(self.key):
            reason = "another node is taking the disk"
        elif busy_devices:
            reason = f"{', '.join(busy_devices)} is in use on this node"
        elif self._may_share_key(disk_view) and not self.context.force:
            reason = "another node may have the same prkey in node.conf: --force removes it anyway"
        if reason:
            self.context.warning(f"{disk.device} keeps {key_text(self.key)} of a former connection: {reason}")
            return
        reservations.clear_former_ports(disk)
