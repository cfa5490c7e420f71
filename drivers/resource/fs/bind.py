"""A directory shown at a second place: `[fs#N] type = bind`, `dev` is the directory.

`type = none` with `mnt_opt = bind`, as fstab writes it, is the same.
"""

from __future__ import annotations

from pathlib import Path
from typing import Callable, Sequence, Tuple

from opensvc_hb.agent.resource import Concern, absolute_path
from opensvc_hb.linux.mounts import Mount, location, real_path
from opensvc_hb.linux.written_places import volume_of

from .._commands import must
from .._needs import installed
from .._places import place_of
from ._file_system import FileSystem, fs_keywords
from ._unmounting import MOUNT_TIMEOUT_S


class FsBind(FileSystem):
    """A bind mount: up when the mount point shows the directory `dev`."""

    is_shared = True
    types = ("bind", "none")
    keywords = fs_keywords(types, absolute_path)

    @property
    def sort_key(self) -> Tuple[str, ...]:
        """A directory that `hbmgr add` has moved to a disk is mounted after that disk."""
        disk, moved, _ = self.dev.partition("/.hbmgr/")
        return (max(self.mnt, f"{disk}/"), self.mnt, self.rid) if moved else super().sort_key

    def make_mount_point(self) -> None:
        """Let the engine create a missing container volume: later it would reset the owner of the data."""
        volume = volume_of(self.mnt)
        engine = "podman" if "/containers/storage/" in self.mnt else "docker"
        if volume and not Path(self.mnt).exists() and installed(engine):
            must(self.context, [engine, "volume", "create", volume], MOUNT_TIMEOUT_S)
        super().make_mount_point()

    def recognise(self, table: Sequence[Mount]) -> Callable[[Mount], bool]:
        """Return a function that recognises bind mounts of our directory by device and inner path."""
        mount_points = frozenset(mount.mount_point for mount in table)
        written = location(table, self._directory)
        followed = location(table, real_path(self._directory, mount_points))
        return lambda mount: (mount.device, mount.root) in (written, followed)

    def device_exists(self) -> bool:
        return Path(self._directory).exists()

    def device_concerns(self) -> Tuple[str, ...]:
        if self.device_exists() or place_of(self.context, self._directory, self.proc_path).missing:
            return ()
        what = f"directory {self.dev} does not exist on this node: create it, or correct 'dev'"
        return (Concern(what, "dev", prevents=True),)

    def check_file_system(self) -> None:
        """Do nothing: the source file system is already mounted."""

    def type_to_mount(self) -> str:
        return "none"

    def options_to_mount(self) -> Tuple[str, ...]:
        words = self.mount_options
        return words if {"bind", "rbind"} & set(words) else ("bind", *words)

    @property
    def _directory(self) -> str:
        return self.dev.rstrip("/") or "/"
