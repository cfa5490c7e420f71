"""May a DRBD replica have gone back in time? Then all its blocks are compared before it counts.

DRBD names its data by a generation, and a primary begins a new one when it loses its peer. If the peer
returns with the last generation, DRBD copies only what was written since the loss. A snapshot from any
earlier moment of that generation looks the same.

So only one replica is trusted: one whose metadata say that it was a disconnected secondary. Its generation is
ended before anything more is written (`end_generation`). The other node keeps that fact, so DRBD itself
copies everything if that state of the disk comes back later. Any other replica gets all bits of its bitmap
set before it is attached. Those bits survive a power cut, and the next resync clears them.

A replica that was attached in another way than by `attach` is in doubt too.

If both replicas are in doubt, the last owner's counts. So the owner notes on its root disk how far the
replica's ext4 has got. A replica that is behind that note has gone back, and is marked as unusable.

Source: DRBD 8.4, drbd_uuid_compare in drbd_receiver.c; drbd-utils, m_set_uuid in drbdmeta.c.
"""

from __future__ import annotations

import contextlib
import enum
import re
import shlex
import shutil
from pathlib import Path
from typing import Callable, Optional, Sequence

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.secret_words import without_quotations
from opensvc_hb.linux.storage.drbd import DrbdStatus, parse, status_argv
from opensvc_hb.linux.storage.ext4_journal import commits_since_mount, is_before, next_transaction
from opensvc_hb.node.atomic_file import WriteError, remove_file, replace_file

COMMAND_TIMEOUT_S = 60.0
_ANY_ATTACHMENT = "*"  # stands for the attachment that `attach` is about to make
# The identifiers of DRBD 8.4: four generations, then seven flags. DRBD 9 has more flags.
_IDENTIFIERS = re.compile(
    r"(?P<generation>\w{16})(:\w{16}){3}:\d:\d:(?P<primary>\d):(?P<connected>\d):(?P<full>\d):\d:(?P<crashed>\d)"
)
# Sets the flag for a full resync. Also clears the flags of a primary that has crashed: by those, DRBD would
# copy from the snapshot of a primary to a newer secondary.
_MARK = "::::::0:0:1::0"
_MARK_UNUSABLE = "::::0:0:0:0:1:0:0"  # DRBD then calls the replica Inconsistent, and never copies from it


class Doubt(enum.Enum):
    """Is a comparison due, and does DRBD know that?"""

    NONE = "none"
    MARKED = "marked"  # all bits of DRBD's bitmap were set
    UNMARKED = "unmarked"  # the replica was attached without an examination


class ReplicaHistory:
    """What this node knows of the past of its replica. `var` survives a boot, and `runtime` does not."""

    def __init__(
        self, name: str, var: str, runtime: str, run: Callable[..., CommandResult], top: str = "/"
    ) -> None:
        self.name = name
        self.folder = Path(var, "hb/replicas", name)  # missing until this release first sees the replica
        self._run = run
        self._top = Path(top)
        self._examined = Path(runtime, f"{name}.examined")  # the attachment, and its doubt
        self._due = self.folder / "due"  # carries `Doubt.UNMARKED` to the next attachment
        self._parted = self.folder / "parted"  # the generations in which the replica was idle and apart
        self._reached = self.folder / "reached"  # a transaction number that the replica's ext4 has reached

    def _status(self) -> Optional[DrbdStatus]:
        return parse(self._run(status_argv(self.name), COMMAND_TIMEOUT_S).stdout)

    def drbdadm(self, *words: str) -> str:
        return self.run_ok(["drbdadm", *words, self.name])

    def run_ok(self, argv: Sequence[str]) -> str:
        result = self._run(argv, COMMAND_TIMEOUT_S)
        if result.status != 0:
            reason = without_quotations(result.error_text) or f"status {result.status}"
            raise ActionError(f"{' '.join(argv)}: {reason}")
        return result.stdout

    def keep(self, path: Path, text: str) -> None:
        """Write a file of `folder`. A full root disk must not keep a replica from working."""
        with contextlib.suppress(OSError, WriteError):
            self.folder.mkdir(parents=True, exist_ok=True)
            replace_file(path, text.encode(), 0o644)

    def forget(self) -> None:
        """A new replica has no past, and DRBD fills it anyway."""
        self._examined.unlink(missing_ok=True)
        shutil.rmtree(self.folder, ignore_errors=True)

    # -- the doubt --------------------------------------------------------------------------------

    def attach(self) -> Doubt:
        """Examine the replica unless it is attached, and bring the resource up; raises ActionError."""
        status = self._status()
        if status is not None and status.has_disk:
            self.drbdadm("adjust")
            return self.doubt(status)
        doubt = self._examine()
        self._note(_ANY_ATTACHMENT, doubt)
        try:
            self.drbdadm("adjust")
        finally:
            self._note(self._attachment(self._status()), doubt)
        return doubt

    def _examine(self) -> Doubt:
        # With --dry-run, drbdadm prints the command of drbdmeta for each volume.
        lines = self.drbdadm("--dry-run", "apply-al").splitlines()
        self.drbdadm("apply-al")
        drbdmetas = [shlex.split(line)[:-1] for line in lines if line.endswith("apply-al")]
        volumes = _identifiers(
            " ".join(self.run_ok([*drbdmeta, "get-gi"]) for drbdmeta in drbdmetas if "v08" in drbdmeta)
        )
        if not volumes or len(volumes) != len(drbdmetas):
            return Doubt.UNMARKED
        was_in_use = any("1" in volume.group("primary", "connected", "full", "crashed") for volume in volumes)
        self.keep(self._parted, _generations(volumes))
        has_gone_back = self._has_gone_back()
        if not was_in_use and not has_gone_back and not self._due.exists():
            return Doubt.NONE
        for drbdmeta in drbdmetas:
            self.run_ok([*drbdmeta, "set-gi", _MARK_UNUSABLE if has_gone_back else _MARK, "--force"])
        if has_gone_back:
            self.forget_progress()  # a person may now force this replica into use
        return Doubt.MARKED

    def _attachment(self, status: Optional[DrbdStatus]) -> str:
        """Identify an attachment: the kernel makes a new link to the backing device for each one."""
        links = []
        for volume in () if status is None else status.volumes:
            with contextlib.suppress(OSError):  # it is being detached
                slaves = self._top.glob(f"sys/block/drbd{volume.minor}/slaves/*")
                links += [link.lstat().st_ino for link in slaves]
        return ",".join(map(str, sorted(links)))

    def doubt(self, status: DrbdStatus) -> Doubt:
        """Return the doubt about an attached replica. Changes nothing."""
        attachment, _, word = text_of(self._examined).partition(" ")
        if not word and not self.folder.exists():
            return Doubt.NONE  # the replica has been attached since before the upgrade
        if attachment not in (_ANY_ATTACHMENT, self._attachment(status)):
            return Doubt.UNMARKED
        doubt = next((each for each in Doubt if each.value == word), Doubt.UNMARKED)
        return Doubt.NONE if doubt is Doubt.MARKED and status.is_in_step else doubt

    def note(self, status: DrbdStatus, doubt: Doubt) -> None:
        attachment = self._attachment(status)
        if attachment or status.is_established:  # without a link, the disk is being detached
            self._note(attachment, doubt)

    def _note(self, attachment: str, doubt: Doubt) -> None:
        text = f"{attachment} {doubt.value}"
        if text == text_of(self._examined):
            return
        with contextlib.suppress(OSError):
            self.folder.mkdir(parents=True, exist_ok=True)
            if doubt is Doubt.UNMARKED:
                self.keep(self._due, "")
            else:
                remove_file(self._due)
        self._examined.parent.mkdir(parents=True, exist_ok=True)
        replace_file(self._examined, text.encode(), 0o644)

    def compare(self, status: DrbdStatus, is_source: bool) -> None:
        """Have DRBD compare all blocks of connected replicas; it refuses while another resync begins."""
        self.drbdadm("invalidate-remote" if is_source else "invalidate")
        self.note(status, Doubt.MARKED)

    # -- the file system's progress ---------------------------------------------------------------

    def next_transaction(self) -> Optional[int]:
        """Read the backing device of the first volume, which answers even while DRBD suspends writes."""
        devices = self.drbdadm("sh-ll-dev").split()
        return next_transaction(devices[0], self._run) if devices else None

    def commits(self, status: DrbdStatus) -> Optional[int]:
        return commits_since_mount(f"drbd{status.volumes[0].minor}", self._top)

    def note_progress(self, number: int) -> None:
        self.keep(self._reached, str(number))

    def forget_progress(self) -> None:
        with contextlib.suppress(OSError):
            remove_file(self._reached)

    def _has_gone_back(self) -> bool:
        known = text_of(self._reached)
        number = self.next_transaction() if known.isdecimal() else None
        return number is not None and is_before(number, int(known))

    # -- the generation ---------------------------------------------------------------------------

    def note_parting(self) -> None:
        """Remember the generation of an idle replica without its peer: either disk may be copied now."""
        generations = _generations(_identifiers(self.drbdadm("get-gi")))
        if generations:
            self.keep(self._parted, generations)

    def end_generation(self, wait_s: float = 0.0) -> bool:
        """If the replicas have met again in the generation of their parting, begin a new one, and say so.

        One node must be primary. During a resync DRBD would begin none, so the duty stays if it outlasts
        `wait_s`.
        """
        parted = text_of(self._parted).split()
        status = self._status() if parted else None
        if status is None or not status.is_connected:
            return False
        if not (status.is_established or wait_until(self._is_established, wait_s, 0.2)):
            return False
        is_same = not set(parted).isdisjoint(_generations(_identifiers(self.drbdadm("get-gi"))).split())
        try:
            self._parted.unlink()
        except OSError:  # the start and the watcher both get here, and one of them is enough
            return False
        if is_same:
            self.reconnect()
        return is_same

    def _is_established(self) -> bool:
        status = self._status()
        return status is not None and status.is_established

    def reconnect(self) -> None:
        """Make the primary begin a generation, and copy the marked blocks to the secondary."""
        try:
            self.drbdadm("disconnect")
        finally:
            self._run(["drbdadm", "connect", self.name], COMMAND_TIMEOUT_S)


def _identifiers(text: str) -> list[re.Match[str]]:
    return [match for match in map(_IDENTIFIERS.fullmatch, text.split()) if match is not None]


def _generations(volumes: Sequence[re.Match[str]]) -> str:
    """The lowest bit of a generation only tells the role."""
    return " ".join(f"{int(volume['generation'], 16) & ~1:X}" for volume in volumes)
