"""Does this node still hold the disks that it reserved? Judged by comparing one poll with the next.

Another node has taken a disk if its key holds the reservation and ours is gone, or if the disk's generation
has grown by more than our own release explains. A disk array that lost power restarts its count: that is no
takeover. Neither is a key that may be this node's own, from before `prkey` was changed.
"""

from __future__ import annotations

from typing import Callable, Dict, Iterable, Mapping, NamedTuple, Sequence

from ._reserved_in import Shown
from ._scsi_disks import ScsiDisk

# How many changes this node itself may make between two polls, on each path: a status, and the release.
OWN_CHANGES = 3

Ask = Callable[[str], Shown]


class Kept(NamedTuple):
    """The result of a poll: whether another node has taken a disk, and the problem, "" for none."""

    is_taken: bool
    what: str


class Keeping:
    """The disks of one resource."""

    def __init__(
        self, key: int, others: Mapping[int, str], owner: Callable[[int], str], was_had: bool, ask: Ask
    ) -> None:
        self._key = key
        self._others = others  # the names of other nodes by their keys, where known
        self._owner = owner
        # True if we had reserved the disks before the first poll; otherwise another node's disk was never
        # ours
        self._was_had = was_had
        self._ask = ask
        self._generations: Dict[str, int] = {}  # by disk, at the last poll that found our key
        self._has_seen_key = False

    def forget_names(self) -> None:
        """Forget what is known by disk name, because names may change with a new login."""
        self._generations.clear()

    def look(self, disks: Sequence[ScsiDisk]) -> Kept:
        """Poll each disk by its first answering path; return the worst finding."""
        return _worst(self._look_at(disk, self._judge) for disk in disks)

    def look_for_others(self, disks: Sequence[ScsiDisk]) -> Kept:
        return _worst(self._look_at(disk, self._others_on) for disk in disks)

    def _others_on(self, disk: ScsiDisk, shown: Shown) -> Kept:
        others = [key for key in (*shown.keys, shown.holder) if key not in (None, self._key)]
        return Kept(bool(others), f"{disk.device} is another node's" if others else "")

    def _look_at(self, disk: ScsiDisk, judge: Callable[[ScsiDisk, Shown], Kept]) -> Kept:
        problems = []
        for path in disk.paths:
            try:
                return judge(disk, self._ask(path))
            except OSError as error:
                problems.append(f"{path} does not answer: {error.strerror or error}")
        return Kept(False, "; ".join(problems) or f"{disk.device} has no path")

    def _judge(self, disk: ScsiDisk, shown: Shown) -> Kept:
        before = self._generations.get(disk.name)
        if self._key in shown.keys:
            self._generations[disk.name] = shown.generation
            self._has_seen_key = True
            if shown.holder == self._key:
                return Kept(False, "")
            holder = "nobody" if shown.holder is None else self._owner(shown.holder)
            return Kept(False, f"{disk.device} is reserved by {holder}")
        if before is None and not self._was_had:
            return Kept(False, "")
        if shown.holder is not None:
            had_it = before is not None or (self._was_had and self._has_seen_key)
            is_taken = had_it or shown.holder in self._others
            return Kept(is_taken, f"{disk.device} is reserved by {self._owner(shown.holder)}")
        if before is not None and shown.generation > before + OWN_CHANGES * len(disk.paths):
            return Kept(True, f"{disk.device} was another node's meanwhile")
        return Kept(
            False, f"{disk.device} has no reservation of this node any more: stop and start the service"
        )


def _worst(found: Iterable[Kept]) -> Kept:
    return max(found, key=lambda kept: (kept.is_taken, bool(kept.what)), default=Kept(False, ""))
