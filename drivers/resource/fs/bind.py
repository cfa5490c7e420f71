"""A directory shown at a second place: `[fs#N] type = bind`, `dev` is the directory.

`type = none` with `mnt_opt = bind`, as fstab writes it, is the same.
"""

from __future__ import annotations

from pathlib import Path
from typing import Callable, Sequence, Tuple

from opensvc_hb.agent.resource import Concern, absolute_path
from opensvc_hb.linux.mounts import Mount, location, real_path

from .._places import place_of
from ._file_system import FileSystem, fs_keywords


class FsBind(FileSystem):
    """A bind mount: up when the mount point shows the directory `dev`."""

    is_shared = True
    types = ("bind", "none")
    keywords = fs_keywords(types, absolute_path)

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
