"""How do a new service's data get onto its disk, so that a part of a copy never counts as the data?

The directory of the mount point is the disk's root. Each further directory lies below `.hbmgr`, by its whole
path, and the service mounts it from there. While a copy is under way, a file on the disk says so. A finished
copy is noted on this node. Only such copies are ever deleted, and only while their source is still in place.
The disk is mounted for all this, so no node may be using it.
Runs in: `hbmgr add` and `move-data`, on the node with the data.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, Iterator, NamedTuple, Sequence

from opensvc_hb.cli.hbmgr.provisioning.directories import (
    IGNORED,
    META_DIR,
    DirStats,
    StepFailed,
    measure,
    run_ok,
    state_file,
)
from opensvc_hb.cli.hbmgr.provisioning.questions import size_text
from opensvc_hb.linux.kernel_files import all_pids, names_in, text_of
from opensvc_hb.linux.managers.external_manager import pid_list
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.storage.mounts import mounts_at, read_mounts
from opensvc_hb.linux.tracking.data_paths import is_below, written_files
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.paths import Root

DATA_LOCK = "hbmgr add"  # the lock that a command holds while it works on a data disk
_UNFINISHED_FILE = f"{META_DIR}/unfinished"  # marks a copy in progress, with its source and directories
_EXTRAS_FILE = f"{META_DIR}/directories"  # lists the copied directories other than the mount point


class DiskSurvey(NamedTuple):
    """What a disk holds; a copy that will be made again counts as empty."""

    contents: dict[str, DirStats]  # file statistics by directory, including those of an earlier service
    free_bytes: int


def unmount_leftover_disk(root: Root) -> None:
    """Unmount the disk that a killed command has left mounted."""
    if mounts_at(read_mounts(), str(root.run / "hbmgr-add")):
        run_ok("umount", str(root.run / "hbmgr-add"))


@dataclass(frozen=True)
class DataDisk:
    """The disk of a new service."""

    root: Root
    node: str
    service: str
    device: str
    mount: str
    is_mounted: bool  # the disk is already mounted on its mount point
    suffix: str  # appended to the name of each directory that was copied

    @property
    def _copy_source(self) -> dict[str, str]:
        return {"node": self.node, "mount": self.mount}

    @property
    def _finished_copies_file(self) -> Path:
        return state_file(self.root, self.service, "copy")

    def survey(self, directories: Sequence[str]) -> DiskSurvey:
        """Look into the disk; raises StepFailed if it has a part of a copy whose source is elsewhere."""
        with self._mounted("--read-only") as disk_root:
            extra_dirs = text_of(disk_root / _EXTRAS_FILE).splitlines()
            if self.mount in extra_dirs:
                problem = f"{self.device} has {self.mount} as a further directory, and other data at its top"
                raise StepFailed(f"{problem}: name the disk's former mount point with the first --mount")
            dir_summaries = {
                directory: measure(self._target(disk_root, directory))
                for directory in (*directories, *extra_dirs)
            }
            unused_dirs = self._unused_copies(disk_root, dir_summaries)
            fs_stat = os.statvfs(disk_root)
        freed_bytes = sum(
            dir_summaries[directory].needs_bytes for directory in unused_dirs if directory in dir_summaries
        )
        free_bytes = fs_stat.f_bavail * fs_stat.f_frsize + freed_bytes
        return DiskSurvey({**dir_summaries, **dict.fromkeys(unused_dirs, DirStats())}, free_bytes)

    def _unused_copies(self, disk_root: Path, dir_stats: dict[str, DirStats]) -> list[str]:
        """Return the directories whose files on the disk are a copy that nobody has used."""
        copy_note = json.loads(text_of(disk_root / _UNFINISHED_FILE) or "{}")
        if copy_note and copy_note["source"] != self._copy_source:
            node = copy_note["source"]["node"]
            mount_point = copy_note["source"]["mount"]
            problem = f"{self.device} has only a part of the files of {node}:{mount_point}"
            raise StepFailed(
                f"{problem}: repeat hbmgr add on {node}, or empty the disk: mkfs.ext4 {self.device}"
            )
        done_copies = json.loads(text_of(self._finished_copies_file) or "{}")
        unchanged = [
            directory
            for directory in done_copies
            if directory in dir_stats and DirStats(*done_copies[directory]) == dir_stats[directory]
        ]
        for directory in copy_note.get("directories", ()):
            if dir_stats.get(directory, DirStats()).files and not self._is_unmoved(directory):
                raise StepFailed(
                    f"{self.device} has only a part of the files of {directory}: put those back first"
                )
        return list(dict.fromkeys((*copy_note.get("directories", ()), *filter(self._is_unmoved, unchanged))))

    def _is_unmoved(self, directory: str) -> bool:
        return bool(names_in(directory)) and not Path(os.path.realpath(directory) + self.suffix).exists()

    def copy(self, dirs: Sequence[str], total_bytes: int, report: Callable[[str], None]) -> None:
        """Copy directories with their owners, modes and labels; the one of the mount point comes first."""
        _refuse_if_written(dirs)
        with self._mounted() as disk_root:
            self._mark_unfinished(disk_root, dirs)
            for directory in dirs:
                self._delete_copy(disk_root, directory)
            used = shutil.disk_usage(disk_root).used

            def show_progress() -> None:
                report(f"  {size_text(shutil.disk_usage(disk_root).used - used)} of {size_text(total_bytes)}")

            for directory in dirs:
                target_dir = self._target(disk_root, directory)
                Path(target_dir).mkdir(parents=True, exist_ok=True)
                if Path(directory).is_dir():
                    # A directory that was once copied off such a disk still contains our marker folder.
                    if directory == self.mount and Path(directory, META_DIR).exists():
                        raise StepFailed(f"{directory}/{META_DIR} is left from an earlier disk: move it away")
                    run_ok("cp", "--archive", "--", f"{directory}/.", target_dir, on_progress=show_progress)
            _refuse_if_written(dirs)
            self._write_extra_dirs(disk_root, {*text_of(disk_root / _EXTRAS_FILE).splitlines(), *dirs})
            run_ok("sync", "--file-system", str(disk_root))
            copied_stats = {directory: measure(self._target(disk_root, directory)) for directory in dirs}
            self._finished_copies_file.parent.mkdir(parents=True, exist_ok=True)
            replace_file(self._finished_copies_file, json.dumps(copied_stats).encode(), 0o600)
            self._mark_finished(disk_root)

    def discard(self, directories: Sequence[str]) -> None:
        """Undo `copy`."""
        with self._mounted() as mnt:
            unused_copies = self._unused_copies(
                mnt, {directory: measure(self._target(mnt, directory)) for directory in directories}
            )
            self._mark_unfinished(mnt, unused_copies)
            for directory in unused_copies:
                self._delete_copy(mnt, directory)
            self._write_extra_dirs(mnt, set(text_of(mnt / _EXTRAS_FILE).splitlines()) - set(unused_copies))
            self._mark_finished(mnt)

    def require_mounted(self) -> None:
        if not os.path.ismount(os.path.realpath(self.mount)):
            raise StepFailed(f"{self.mount} is not mounted: see hbmgr status {self.service}")

    def aside_path(self, directory: str) -> str:
        return self._target(Path(self.mount), directory) + self.suffix

    def set_aside(self, directories: Sequence[str]) -> None:
        """Rename further directories on the mounted disk, so that no later service takes them."""
        disk_root = Path(self.mount)
        for directory in directories:
            if not Path(self.aside_path(directory)).exists():
                Path(self._target(disk_root, directory)).rename(self.aside_path(directory))
        listed = text_of(disk_root / _EXTRAS_FILE).splitlines()
        self._write_extra_dirs(disk_root, set(listed) - set(directories))
        run_ok("sync", "--file-system", self.mount)

    def _mark_unfinished(self, disk_root: Path, directories: Sequence[str]) -> None:
        (disk_root / META_DIR).mkdir(0o700, exist_ok=True)
        unfinished_copy = {"source": self._copy_source, "directories": directories}
        replace_file(disk_root / _UNFINISHED_FILE, json.dumps(unfinished_copy).encode(), 0o600)

    def _mark_finished(self, disk_root: Path) -> None:
        (disk_root / _UNFINISHED_FILE).unlink()
        with contextlib.suppress(OSError):  # the folder stays if it still holds copied directories
            (disk_root / META_DIR).rmdir()
        run_ok("sync", "--file-system", str(disk_root))

    def _write_extra_dirs(self, disk_root: Path, directories: set[str]) -> None:
        lines = "".join(f"{directory}\n" for directory in sorted(directories - {self.mount}))
        if lines:
            replace_file(disk_root / _EXTRAS_FILE, os.fsencode(lines), 0o600)
        else:
            (disk_root / _EXTRAS_FILE).unlink(missing_ok=True)

    def _delete_copy(self, mnt: Path, directory: str) -> None:
        target = Path(self._target(mnt, directory))
        paths = [path for path in mnt.iterdir() if path.name not in IGNORED] if target == mnt else [target]
        for path in paths:
            run_ok("rm", "--recursive", "--force", "--one-file-system", "--", str(path))

    def _target(self, disk_root: Path, directory: str) -> str:
        return str(disk_root) if directory == self.mount else f"{disk_root}/{META_DIR}{directory}"

    @contextlib.contextmanager
    def _mounted(self, *options: str) -> Iterator[Path]:
        if self.is_mounted:
            yield Path(self.mount)
            return
        disk_root = self.root.run / "hbmgr-add"
        disk_root.mkdir(parents=True, exist_ok=True)
        try:
            run_ok("mount", *options, self.device, str(disk_root))
            yield disk_root
        finally:
            unmount_leftover_disk(self.root)


def _refuse_if_written(directories: Sequence[str]) -> None:
    """Refuse to copy what a process is writing: it would go on with the old files."""
    real_dirs = [os.path.realpath(directory) for directory in directories]
    for pid in set(all_pids()) - {os.getpid()}:
        for path, _ in written_files(pid):
            if not is_below(path, real_dirs):
                continue
            process = read_pid(pid)
            if process is not None and Path(path).exists():
                raise StepFailed(f"{pid_list([process])} writes to {path}: stop it first")
