"""Tells who is registered on a disk, and who holds it, as each of its paths reports that. Pure."""

from dataclasses import dataclass

from ._reservable_disks import ReservableDisk

OUR_TYPE_TEXT = "write exclusive, registrants only"


def key_text(prkey: int) -> str:
    return f"0x{prkey:x}"


@dataclass(frozen=True)
class PathView:
    """What one path says of its disk."""

    path: str
    keys: tuple[int, ...] = ()  # the registered keys: one for each registered path of each node
    holder: int | None = None  # the key that holds the reservation; None if there is none
    is_our_type: bool = False  # whether the reservation is of the type that we use
    is_registered: bool = False  # whether this node is registered through this path's current port
    problem: str = ""  # why the path does not answer; "" if it does


@dataclass(frozen=True)
class DiskView:
    """What all paths of a disk report; keys and holder are taken from the first path that answers."""

    disk: ReservableDisk
    paths: tuple[PathView, ...]

    @property
    def live_paths(self) -> tuple[PathView, ...]:
        return tuple(path for path in self.paths if not path.problem)

    @property
    def unregistered_paths(self) -> tuple[PathView, ...]:
        return tuple(path for path in self.live_paths if not path.is_registered)

    @property
    def is_registered(self) -> bool:
        return bool(self.live_paths) and not self.unregistered_paths

    @property
    def has_registration(self) -> bool:
        return any(path.is_registered for path in self.paths)

    @property
    def keys(self) -> tuple[int, ...]:
        return self.live_paths[0].keys if self.live_paths else ()

    @property
    def holder(self) -> int | None:
        return self.live_paths[0].holder if self.live_paths else None

    def is_held_by(self, prkey: int) -> bool:
        """Tell whether at least one path answers, and all that do show this key as the holder's."""
        paths = self.live_paths
        return bool(paths) and all(path.holder == prkey and path.is_our_type for path in paths)

    def is_exclusive(self, prkey: int) -> bool:
        """Tell whether this node can write on every path, and no other node can."""
        return self.is_held_by(prkey) and self.is_registered and not self.other_keys(prkey)

    def has_lapsed(self, prkey: int) -> bool:
        """Tell whether the disk lacks this node's reservation or a registration, and is nobody else's."""
        if not self.live_paths or self.other_keys(prkey):
            return False
        return self.holder is None or (self.is_held_by(prkey) and not self.is_registered)

    def other_keys(self, key: int) -> tuple[int, ...]:
        """Return every other key that is registered or holds the disk, the holder first."""
        holder_keys = [self.holder] if self.holder is not None else []
        return tuple(dict.fromkeys(other_key for other_key in (*holder_keys, *self.keys) if other_key != key))
