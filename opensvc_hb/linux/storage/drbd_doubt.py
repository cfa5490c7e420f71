"""Examines a DRBD replica before it is attached: one that may have gone back in time does not count yet.

DRBD names its data by a generation, and a primary begins a new one when it loses its peer. If the peer
returns with the last generation, DRBD copies only what was written since the loss. A snapshot from any
earlier moment of that generation looks the same.

So only one replica is trusted: one whose metadata say that it was a disconnected secondary. Its generation is
ended before anything more is written (`end_generation`). The other node keeps that fact, so DRBD itself
copies everything if that state of the disk comes back later.

Any other replica is in doubt. If it has a stamp (`drbd_stamp`), the daemon compares that with the other
node's. Otherwise it gets all bits of its bitmap set before it is attached. Those bits survive a power cut,
and the next resync clears them.

If two replicas of one generation meet, DRBD 9 clears those bits without a resync. So there the mark counts
only once its resync was seen.

A replica that was attached in another way than by `attach` is in doubt too.

Each node also notes its replica's stamp on its root disk. A replica that is behind that note has gone back,
and is marked as unusable.

Source: DRBD 8.4 and 9, drbd_uuid_compare in drbd_receiver.c; drbd-utils, m_set_uuid in drbdmeta.c.
"""

import contextlib
import enum
import shlex
import shutil
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.errors import ActionError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.secret_words import without_quotations
from opensvc_hb.linux.storage.drbd import DrbdStatus, parse, status_argv
from opensvc_hb.linux.storage.drbd_devices import is_version_9
from opensvc_hb.linux.storage.drbd_stamp import Parting, parse_parting
from opensvc_hb.linux.storage.log_stamp import Stamp, parse_stamp, read_stamp
from opensvc_hb.node.state_file import StateFile

COMMAND_TIMEOUT_S = 60.0
_ANY_ATTACHMENT = "*"  # stands for the attachment that `attach` is about to make
_ANY_GENERATION = "*"  # stands for the generation in which the other node has written alone
_BLIND = "blind"  # follows a noted stamp that does not move with the data
_ONE_BLOCK = ("of=/dev/null", "bs=4096", "count=1", "iflag=direct")  # past the cache
_MOST = 0.5  # of a volume's blocks
_GENERATIONS = 4  # `get-gi` prints these identifiers first, and then the flags
_FLAGS_OF_8 = ("consistent", "up to date", "primary", "connected", "full", "peer outdated", "crashed")
_FLAGS_OF_9 = (
    *("consistent", "up to date", "primary", "crashed", "log applied", "log disabled", "lost quorum"),
    *("connected", "peer outdated", "fencing", "full", "peer seen"),
)
_SIGNS_OF_USE = ("primary", "connected", "full", "crashed")
# By the flags of a primary that has crashed, DRBD would copy from its snapshot to a newer secondary.
_MARK_IDLE = {"primary": "0", "connected": "0", "crashed": "0"}
_MARK = {**_MARK_IDLE, "full": "1"}  # for a full resync
# DRBD then calls the replica Inconsistent, and never copies from it.
_MARK_UNUSABLE = {**_MARK, "consistent": "0", "up to date": "0", "peer outdated": "0"}


class _Metadata(NamedTuple):
    """What `get-gi` prints for one volume."""

    generation: int  # without the lowest bit, which only tells the role
    parent: int  # the generation from which the bitmap counts; 0 unless this replica was written alone
    flags: Mapping[str, str]  # in DRBD's order

    def setting(self, mark: Mapping[str, str]) -> str:
        """Return the argument of `set-gi`, in which an empty field keeps its value."""
        return ":" * _GENERATIONS + ":".join(mark.get(name, "") for name in self.flags)


class Doubt(enum.Enum):
    """Is a comparison due, and does DRBD know that?"""

    NONE = "none"
    MARKED = "marked"  # all bits of DRBD's bitmap were set
    UNCONFIRMED = "unconfirmed"  # they were set, but DRBD 9 may have dropped them
    UNPROVEN = "unproven"  # no bits were set, because the other node's stamp may end the doubt
    UNMARKED = "unmarked"  # the replica was attached without an examination


class ReplicaHistory:
    """What this node knows of the past of its replica. `var` survives a boot, and `runtime` does not."""

    def __init__(
        self, name: str, var: str, runtime: str, run: Callable[..., CommandResult], top: str = "/"
    ) -> None:
        self.name = name
        self.folder = Path(var, "hb/replicas", name)  # missing until this release first sees the replica
        self._run = run
        self.top = Path(top)
        self._examined = StateFile(f"{runtime}/{name}.examined", str)  # the attachment, and its doubt
        self._due = self._file("due")  # carries a doubt that DRBD may not know to the next attachment
        self._parted = self._file("parted")  # the generations in which the replica was idle and apart
        self._reached = self._file("reached")  # a stamp that the replica has reached
        self._parting = self._file("parting")
        self.unverified = self._file("unverified")  # exists from a proof by stamps until a verification
        self.unreadable = self._file("unreadable")  # what `get-gi` printed, if we did not understand it

    @property
    def is_version_9(self) -> bool:
        return is_version_9(self.top / "sys")

    def _status(self) -> DrbdStatus | None:
        return parse(self._run(status_argv(self.name), COMMAND_TIMEOUT_S).stdout)

    def drbdadm(self, *words: str) -> str:
        return self.run_ok(["drbdadm", *words, self.name])

    def commands_of(self, verb: str) -> list[list[str]]:
        """Return the commands that drbdadm would run for each volume."""
        return [shlex.split(line) for line in self.drbdadm("--dry-run", verb).splitlines() if line.strip()]

    def run_ok(self, argv: Sequence[str]) -> str:
        result = self._run(argv, COMMAND_TIMEOUT_S)
        if result.status != 0:
            reason = without_quotations(result.error_text) or f"status {result.status}"
            raise ActionError(f"{' '.join(argv)}: {reason}")
        return result.stdout

    def _file(self, name: str) -> StateFile[str]:
        """A full root disk must not keep a replica from working, so a failed write is ignored."""
        return StateFile(self.folder / name, str, durable=True)

    def forget(self) -> None:
        """A new replica has no past, and DRBD fills it anyway."""
        self._examined.remove()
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
        # The other commands are those of drbdsetup. DRBD 9 also names the peer whose flags are meant.
        drbdmetas = [argv[:-1] for argv in self.commands_of("get-gi") if argv[-1] == "get-gi"]
        self.drbdadm("apply-al")
        is_version_9 = any("v09" in drbdmeta for drbdmeta in drbdmetas)
        output = "\n".join(self.run_ok([*drbdmeta, "get-gi"]) for drbdmeta in drbdmetas)
        volumes = _parse_metadata(output, is_version_9)
        if not volumes or len(volumes) != len(drbdmetas):
            self.unreadable.try_write(" ".join(output.split()) or "nothing")
            return Doubt.UNMARKED
        self.unreadable.try_remove()
        was_in_use = any(volume.flags[name] == "1" for volume in volumes for name in _SIGNS_OF_USE)
        self._parted.try_write(f"{_generations(volumes)} {_ANY_GENERATION}")
        stamp = self.read_stamp()
        noted_text, _, remark = self._reached.read("").partition(" ")
        noted = parse_stamp(noted_text)
        has_gone_back = stamp is not None and noted is not None and stamp.is_behind(noted)
        has_parting = self._renew_parting(volumes[0], None if has_gone_back else stamp)
        if not was_in_use and not has_gone_back and not self._due.exists():
            return Doubt.NONE
        if has_parting and noted is not None and remark != _BLIND and not is_version_9 and self._defer():
            self.run_ok([*drbdmetas[0], "set-gi", volumes[0].setting(_MARK_IDLE), "--force"])
            return Doubt.MARKED if volumes[0].flags["full"] == "1" else Doubt.UNPROVEN
        for drbdmeta, volume in zip(drbdmetas, volumes):
            setting = volume.setting(_MARK_UNUSABLE if has_gone_back else _MARK)
            self.run_ok([*drbdmeta, "set-gi", setting, "--force"])
        if has_gone_back:
            self._reached.try_remove()  # a person may now force this replica into use
        return Doubt.UNCONFIRMED if is_version_9 else Doubt.MARKED

    def _defer(self) -> bool:
        """Tell whether the root disk keeps the doubt from now on, and has no graver one."""
        if not self._due.exists():
            self._due.try_write(Doubt.UNPROVEN.value)
        return self._due.read("") == Doubt.UNPROVEN.value

    def _attachment(self, status: DrbdStatus | None) -> str:
        """Identify an attachment: the kernel makes a new link to the backing device for each one."""
        links = []
        for volume in () if status is None else status.volumes:
            with contextlib.suppress(OSError):  # it is being detached
                slaves = self.top.glob(f"sys/block/drbd{volume.minor}/slaves/*")
                links += [link.lstat().st_ino for link in slaves]
        return ",".join(map(str, sorted(links)))

    def doubt(self, status: DrbdStatus) -> Doubt:
        """Return the doubt about an attached replica. Changes nothing."""
        attachment, _, word = self._examined.read("").partition(" ")
        if not word and not self.folder.exists():
            return Doubt.NONE  # the replica has been attached since before the upgrade
        if attachment not in (_ANY_ATTACHMENT, self._attachment(status)):
            return Doubt.UNMARKED
        doubt = next((each for each in Doubt if each.value == word), Doubt.UNMARKED)
        if doubt is Doubt.UNCONFIRMED and _resyncs_most_blocks(status):
            return Doubt.MARKED
        return Doubt.NONE if doubt is Doubt.MARKED and status.is_in_step else doubt

    def note(self, status: DrbdStatus, doubt: Doubt) -> None:
        attachment = self._attachment(status)
        if attachment or status.is_established:  # without a link, the disk is being detached
            self._note(attachment, doubt)

    def _note(self, attachment: str, doubt: Doubt) -> None:
        text = f"{attachment} {doubt.value}"
        if text == self._examined.read(""):
            return
        with contextlib.suppress(OSError):
            self.folder.mkdir(parents=True, exist_ok=True)
            if doubt in (Doubt.UNMARKED, Doubt.UNCONFIRMED):
                self._due.try_write("")
            elif doubt is not Doubt.UNPROVEN:
                self._due.remove()
            if doubt is Doubt.MARKED:
                self.unverified.remove()
        self._examined.write(text)

    def compare(self, status: DrbdStatus, is_source: bool) -> None:
        """Have DRBD compare all blocks of the replicas; it refuses while another resync begins."""
        if not status.is_connected:
            self.drbdadm("disconnect")  # it also refuses while it tries to connect
        self.drbdadm("invalidate-remote" if is_source else "invalidate")
        self.note(status, Doubt.MARKED)

    def acquit(self, status: DrbdStatus) -> None:
        """The stamps agree. They do not show the very last writes, so a verification follows."""
        self.unverified.try_write("")
        self.note(status, Doubt.NONE)

    # -- the stamp --------------------------------------------------------------------------------

    def read_stamp(self) -> Stamp | None:
        """Read the backing device, which answers even while DRBD suspends writes."""
        devices = self.drbdadm("sh-ll-dev").split()
        return read_stamp(devices[0]) if len(devices) == 1 else None

    def note_progress(self, stamp: Stamp | None, is_blind: bool) -> None:
        """A blind stamp stays blind until it moves, although a new daemon has not seen that yet."""
        text = f"{stamp} {_BLIND}" if is_blind else str(stamp)
        if stamp is None:
            self._reached.try_remove()
        elif self._reached.read("") not in (text, f"{stamp.settled()} {_BLIND}"):
            self._reached.try_write(text)

    @property
    def parting(self) -> Parting | None:
        return parse_parting(self._parting.read(""))

    def note_parting_stamp(self) -> None:
        for volume in self._metadata()[:1]:
            self._renew_parting(volume, self.read_stamp())

    def _renew_parting(self, volume: _Metadata, stamp: Stamp | None) -> bool:
        """Tell whether `parting` is now the last state that this replica had in common with the other one."""
        known = self.parting
        wanted = None
        if stamp is not None and volume.flags["consistent"] == "1":
            wanted = Parting(volume.generation, stamp)
        if wanted is not None and volume.parent:
            wanted = known if known is not None and known.generation == volume.parent else None
        elif wanted != known and self._due.exists():
            self._due.try_write("")  # a resync may have given a restored replica the newest stamp
            if self._due.read(""):
                wanted = None
        if wanted != known:
            self._parting.try_remove()
        if wanted is not None and wanted != known:
            self._parting.try_write(str(wanted))
        return wanted is not None and self.parting == wanted

    def is_unchanged_since(self, parting: Parting) -> bool:
        """Tell whether this replica was neither written alone nor the target of a resync."""
        return [volume.generation for volume in self._metadata()] == [parting.generation]

    # -- the generation ---------------------------------------------------------------------------

    def _metadata(self) -> list[_Metadata]:
        return _parse_metadata(self.drbdadm("get-gi"), self.is_version_9)

    def note_parting(self, is_long: bool) -> None:
        """Remember the generation of an idle replica without its peer: either disk may be copied now.

        After a long parting or a boot, the next generation ends too. DRBD would take a snapshot that the
        other node made in it, while alone, for the newer replica.
        """
        generations = _generations(self._metadata())
        if is_long or _ANY_GENERATION in self._parted.read(""):
            generations += f" {_ANY_GENERATION}"
        if generations:
            self._parted.try_write(generations)

    def end_generation(self, wait_s: float = 0.0) -> bool:
        """If the replicas have met again in the generation of their parting, begin a new one, and say so.

        One node must be primary. During a resync DRBD would begin none, so the duty stays if it outlasts
        `wait_s`.
        """
        parted = self._parted.read("").split()
        status = self._status() if parted else None
        if status is None or not status.is_connected:
            return False
        if not (status.is_established or wait_until(self._is_established, wait_s, 0.2)):
            return False
        is_same = not set(parted).isdisjoint(_generations(self._metadata()).split())
        is_due = is_same or (_ANY_GENERATION in parted and not status.is_primary)
        try:
            self._parted.remove()
        except OSError:  # the start and the watcher both get here, and one of them is enough
            return False
        if is_due:
            self.reconnect()
        return is_due

    def _is_established(self) -> bool:
        status = self._status()
        return status is not None and status.is_established

    def reconnect(self) -> None:
        """Make the primary begin a generation, and copy the marked blocks to the secondary."""
        try:
            self.drbdadm("disconnect")
            self.begin_due_generation()
        finally:
            self._run(["drbdadm", "connect", self.name], COMMAND_TIMEOUT_S)

    def begin_due_generation(self) -> None:
        """DRBD 9 delays the generation of a lone primary until the next request, so read one block.

        `new-current-uuid` is no way: if a request came first, it would make DRBD copy all blocks.

        Source: DRBD 9, inc_ap_bio_cond in drbd_req.c.
        """
        status = self._status() if self.is_version_9 else None
        if status is not None and status.is_primary and status.is_ahead:  # otherwise the read could hang
            for volume in status.volumes:
                self.run_ok(["dd", f"if=/dev/drbd{volume.minor}", *_ONE_BLOCK])


def _resyncs_most_blocks(status: DrbdStatus) -> bool:
    """DRBD drops all bits or none, so a resync of this size still has them. A short one proves nothing."""
    return bool(status.volumes) and all(
        volume.replication.startswith(("Sync", "PausedSync")) and (volume.unsynced or 0.0) > _MOST
        for volume in status.volumes
    )


def _parse_metadata(text: str, is_version_9: bool) -> list[_Metadata]:
    """Parse the output of `get-gi`. Newer tools append flags, which `set-gi` leaves as they are."""
    names = _FLAGS_OF_9 if is_version_9 else _FLAGS_OF_8
    volumes = []
    for word in text.split():
        fields = word.split(":")
        values = fields[_GENERATIONS:][: len(names)]
        if len(values) == len(names) and set(values) <= {"0", "1"}:
            with contextlib.suppress(ValueError):
                generation, parent = (int(field, 16) & ~1 for field in fields[:2])
                volumes.append(_Metadata(generation, parent, dict(zip(names, values))))
    return volumes


def _generations(volumes: Iterable[_Metadata]) -> str:
    return " ".join(f"{volume.generation:X}" for volume in volumes)
