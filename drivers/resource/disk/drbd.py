"""A disk that DRBD replicates to the other node: `[disk#N] type = drbd`, or `[drbd#N]`.

The replication link stays up on both nodes all the time. A start makes this node the primary, the only one
that may write; a stop only demotes it. DRBD's own record of which copy is usable is never overruled:
`--force` loses the other copy's changes, and is left to an operator who knows that.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
from pathlib import Path
from typing import ClassVar, Iterator, Optional, Tuple

from opensvc_hb.agent.resource import (
    ActionError,
    Concern,
    Holding,
    HoldingKind,
    Kind,
    PersonNeededError,
    Resource,
    Status,
    scoped,
)
from opensvc_hb.linux.holdings import primaries

from .._commands import attempt
from .._needs import installed
from ._drbd import LOOK_TIMEOUT_S, WHOLE, Seen, parse
from ._drbd_settings import at_boot, objections, question
from ._lvm import scanned_disks

CHANGE_TIMEOUT_S = 60.0
# After a boot a copy may count as outdated until both nodes have connected: wait this long for the other
# node.
CONNECT_S = 5.0
PROMOTE_S = 30.0
TAKE_UP_AGAIN_S = 30.0  # retry interval, for a boot in which the backing disk came late or was slow
DEMOTE_COUNT = 5
NO_DATA = 17  # `drbdadm primary` found no up-to-date copy: a retry is useless
_OF_THE_MAKING = ("disk", "addr", "port", "network", "max_peers")
_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]*")


def resource_name(text: str) -> str:
    if not _NAME.fullmatch(text):
        raise ValueError(f"'{text}' is not the name of a DRBD resource")
    return text


class DiskDrbd(Resource):
    """A DRBD resource: up where it is primary. `always_on` has no effect, because each node has a copy."""

    group = "disk"
    type_name = "disk.drbd"
    types = ("drbd",)
    sections = ("drbd", "disk")
    replicates = True
    keywords = (
        scoped("type", "Chooses this driver in a [disk#N] section: drbd.", candidates=types),
        scoped(
            "res",
            "The resource's name in DRBD's configuration, /etc/drbd.d/NAME.res.",
            convert=resource_name,
            required=True,
            kind=Kind.WORD,
        ),
        scoped("scsireserv", "Not used: each node has its own disk.", aliases=("scsi_reserve",)),
        *(scoped(name, "Not used here; the agents create the resource with it.") for name in _OF_THE_MAKING),
    )

    # The pause between attempts to become primary; twice as long between attempts to become secondary.
    retry_s: ClassVar[float] = 0.5
    top: ClassVar[str] = "/"  # the root of /sys and /dev
    _again_at: float = 0.0  # when `take_up` may try again

    @property
    def name(self) -> str:
        return str(self.options["res"])

    @property
    def label(self) -> str:
        return f"drbd {self.name}"

    def look(self) -> Optional[Seen]:
        """Return the resource's state in the kernel; raises ActionError if DRBD is missing or hangs."""
        argv = ["drbdsetup", "events2", "--now", "--statistics", self.name]
        return parse(self.context.run(argv, LOOK_TIMEOUT_S).stdout)

    def status(self) -> Status:
        try:
            seen = self.look()
        except ActionError as error:
            self.say(str(error))
            return Status.WARN
        if seen is None:
            self.say(self.absent)
            return Status.DOWN
        ails = seen.lacks() or seen.copying
        if not ails and not seen.is_connected:
            ails = "not replicated: the other node is not connected"
            ails += (
                ", and writes wait until it is known to be gone" if seen.is_primary and seen.is_cut else ""
            )
        if ails:
            self.say(ails)
        if not seen.is_primary:
            return Status.DOWN
        return Status.WARN if ails else Status.UP

    def holds(self) -> Tuple[Holding, ...]:
        return (Holding(HoldingKind.REPLICATED_DISK, self.name),)

    def held(self) -> Tuple[str, ...]:
        """Return the disk's name while it is primary; this works even while writes are suspended."""
        found = primaries(f"{self.top}sys", f"{self.top}dev")
        return (f"replicated disk {self.name}",) if found is None or self.name in found else ()

    def files_to_push(self) -> Tuple[str, ...]:
        return (f"/etc/drbd.d/{self.name}.res",)

    def concerns(self) -> Tuple[str, ...]:
        if not installed("drbdadm"):
            return (Concern("drbdadm is not installed: install drbd-utils", "type", prevents=True),)
        dump = self.context.run(["drbdadm", "dump", self.name], LOOK_TIMEOUT_S)
        if dump.status != 0:
            return (Concern(" ".join(dump.stderr.split()) or "drbdadm dump fails", "res", prevents=True),)
        found = [Concern(text, "res", prevents) for text, prevents in self._objections(dump.stdout)]
        if self.look() is None:
            found.append(
                Concern(f"{self.absent}; at each boot: systemctl enable drbd@{self.name}.target", "res", True)
            )
        return tuple(found)

    def _objections(self, dump: str) -> Iterator[Tuple[str, bool]]:
        shown = self.context.run(question(self.name), LOOK_TIMEOUT_S).stdout
        yield from objections(self.name, dump, self.context.nodes)
        yield from at_boot(self.name, shown)
        yield from self._seen_by_lvm()

    def _seen_by_lvm(self) -> Iterator[Tuple[str, bool]]:
        """Yield an error if LVM scans the backing disk, where it would bypass DRBD."""
        if not any(other.type_name == "disk.vg" for other in self.context.service_resources()):
            return
        below = self.context.run(["drbdadm", "sh-ll-dev", self.name], LOOK_TIMEOUT_S).stdout.split()
        scanned = {os.path.realpath(disk) for disk in scanned_disks(self.context)}
        for disk in below:
            if os.path.realpath(disk) in scanned:
                what = f"LVM finds the volume group on {disk}, too, and would write past DRBD"
                yield f'{what}: in lvm.conf, devices {{ global_filter = [ "r|^{disk}$|" ] }}', True

    def start(self) -> None:
        """Connect to the peer, then become primary as soon as DRBD allows it."""
        attempt(self.context, ["drbdadm", "adjust", self.name], self.context.limit_s("start"))
        self._wait_until_whole()
        until = time.monotonic() + PROMOTE_S
        while True:
            said = attempt(self.context, ["drbdadm", "primary", self.name], self.context.limit_s("start"))
            if said.status == 0:
                return
            reason = " ".join(said.stderr.split())
            if said.status == NO_DATA:
                raise PersonNeededError(f"{self.name} does not become primary: {self._why_not() or reason}")
            if time.monotonic() >= until:
                raise ActionError(f"{self.name} does not become primary: {reason or f'status {said.status}'}")
            time.sleep(self.retry_s)  # DRBD refuses while it changes another state

    def stop(self) -> None:
        """Make this node secondary; the copies stay connected."""
        if not self.held():
            self.context.info(f"{self.name} is already secondary")
            return
        for left in reversed(range(DEMOTE_COUNT)):
            said = attempt(self.context, ["drbdadm", "secondary", self.name], self.context.limit_s("stop"))
            if not self.held():
                return
            if left:
                time.sleep(2 * self.retry_s)  # there is no event when the last user closes the device
        raise ActionError(f"{self.name} stays primary: {' '.join(said.stderr.split())}")

    def take_up(self) -> None:
        """Bring the resource up if the boot did not; once it has been up, leave it to the operator."""
        mark = Path(self.context.runtime) / f"{self.name}.drbd"
        if mark.exists() or time.monotonic() < self._again_at:
            return
        if self.look() is not None:
            mark.touch()
            return
        self._again_at = time.monotonic() + TAKE_UP_AGAIN_S
        with contextlib.suppress(ActionError):  # the next query reports the problem, and its remedy
            self.context.run(["systemctl", "start", f"drbd@{self.name}.target"], CHANGE_TIMEOUT_S)

    def give_up(self) -> None:
        """Mark this node's copy as outdated; DRBD refuses that for a primary or connected one."""
        self.context.run(["drbdadm", "outdate", self.name], CHANGE_TIMEOUT_S)

    def _wait_until_whole(self) -> None:
        until = time.monotonic() + CONNECT_S
        while time.monotonic() < until:
            seen = self.look()
            if seen is None:
                raise ActionError(self.absent)
            if seen.is_connected or all(volume.disk == WHOLE for volume in seen.volumes):
                return
            time.sleep(self.retry_s)

    def _why_not(self) -> str:
        seen = self.look()
        return self.absent if seen is None else seen.lacks()

    @property
    def absent(self) -> str:
        return f"no replication, the kernel does not have it: drbdadm adjust {self.name}"
