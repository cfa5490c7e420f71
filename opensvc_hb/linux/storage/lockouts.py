"""Records if a reservation must outlast its service, because a silent node may still write to the disks.

The daemon answers that at the start. The answer is kept in a file, so a stop needs no daemon.
Another file tells the guardian which reservations also outlast a power cut of their array.
"""

import enum
from collections.abc import Collection
from typing import NamedTuple

from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.node.state_file import StateFile


class Lockout(enum.Enum):
    """Whether a reservation locks a silent node out."""

    NONE = "none"
    STARTED = "started"  # the stop must keep the reservation
    KEPT = "kept"  # the service has stopped, and only the reservation is left


class LockoutRecord(NamedTuple):
    """The lockout of one reservation. If the node's own disk refuses the file, it lasts until a reboot."""

    var: str  # the directories of the node
    runtime: str
    svcname: str
    rid: str

    def _file_in(self, directory: str) -> StateFile[Lockout]:
        path = f"{directory}/lockouts/{self.svcname}.{_file_name(self.rid)}"
        return StateFile(path, Lockout, durable=directory == self.var)

    def read(self) -> Lockout:
        return self._file_in(self.runtime).read(None) or self._file_in(self.var).read(Lockout.NONE)

    def write(self, lockout: Lockout) -> None:
        """Raises OSError if neither place takes the file."""
        if lockout is self.read():
            return
        try:
            if lockout is Lockout.NONE:
                self._file_in(self.var).remove()
            else:
                self._file_in(self.var).write(lockout)
        except OSError:
            self._file_in(self.runtime).write(lockout)
        else:
            self._file_in(self.runtime).remove()


class PersistentlyReservedDisks(NamedTuple):
    """The disks that a service's start has reserved, and whose array keeps that through a power cut."""

    runtime: str
    svcname: str

    @property
    def _folder(self) -> str:
        return f"{self.runtime}/lasting-disks/{self.svcname}"

    def read(self) -> set[str]:
        """Return the kernel's names of the disks."""
        names: set[str] = set()
        for rid in names_in(self._folder):
            names.update(text_of(f"{self._folder}/{rid}").split())
        return names

    def write(self, rid: str, names: Collection[str], all_rids: Collection[str]) -> None:
        """Record one reservation's disks, and forget those of resources that are gone; raises OSError."""
        for old_rid in names_in(self._folder):
            if old_rid == _file_name(rid) or old_rid not in map(_file_name, all_rids):
                StateFile(f"{self._folder}/{old_rid}", str).remove()
        if names:
            StateFile(f"{self._folder}/{_file_name(rid)}", str).write(" ".join(names))


def _file_name(rid: str) -> str:
    return rid.replace("/", ",")  # a part of a volume is `volume#1/fs#1`
