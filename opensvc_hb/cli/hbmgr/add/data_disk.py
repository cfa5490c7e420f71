"""How do a new service's data get onto its disk, so that a part of a copy never counts as the data?

The directory of the mount point is the disk's root. Each further directory lies below `.hbmgr`, by its whole
path, and the service mounts it from there. While a copy is under way, a file on the disk says so. A finished
copy is noted on this node. Only such copies are ever deleted, and only while their source is still in place.
The disk is mounted for all this, so no node may be using it. Runs in: `hbmgr add`, on the node with the data.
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
    OWN_DIR,
    Contents,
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

_UNFINISHED = f"{OWN_DIR}/unfinished"  # the node, the mount point, and the directories being copied
_EXTRA_LIST = f"{OWN_DIR}/directories"  # one line for each directory besides the mount point


class Survey(NamedTuple):
    """What a disk holds; a copy that will be made again counts as empty."""

    contents: dict[str, Contents]  # by directory, including the extra ones of an earlier service
    free_bytes: int


def unmount_leftover(root: Root) -> None:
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
    is_mounted: bool  # the operator has already mounted the disk on its mount point
    suffix: str  # appended to the name of each directory that was copied

    @property
    def _source(self) -> dict[str, str]:
        return {"node": self.node, "mount": self.mount}

    @property
    def _finished_file(self) -> Path:
        return state_file(self.root, self.service, "copy")

    def survey(self, directories: Sequence[str]) -> Survey:
        """Look into the disk; raises StepFailed if it has a part of a copy whose source is elsewhere."""
        with self._mounted("--read-only") as top:
            extra = text_of(top / _EXTRA_LIST).splitlines()
            contents = {d: measure(self._target(top, d)) for d in (*directories, *extra)}
            copies = self._unused_copies(top, contents)
            free = os.statvfs(top)
        freed = sum(contents[d].needs_bytes for d in copies if d in contents)
        free_bytes = free.f_bavail * free.f_frsize + freed
        return Survey({**contents, **dict.fromkeys(copies, Contents())}, free_bytes)

    def _unused_copies(self, top: Path, contents: dict[str, Contents]) -> list[str]:
        """Return the directories whose files on the disk are a copy that nobody has used."""
        pending = json.loads(text_of(top / _UNFINISHED) or "{}")
        if pending and pending["source"] != self._source:
            node, mount = pending["source"]["node"], pending["source"]["mount"]
            problem = f"{self.device} has only a part of the files of {node}:{mount}"
            raise StepFailed(
                f"{problem}: repeat hbmgr add on {node}, or empty the disk: mkfs.ext4 {self.device}"
            )
        finished = json.loads(text_of(self._finished_file) or "{}")
        unchanged = [d for d in finished if d in contents and Contents(*finished[d]) == contents[d]]
        for d in pending.get("directories", ()):
            if contents.get(d, Contents()).files and not self._is_in_place(d):
                raise StepFailed(f"{self.device} has only a part of the files of {d}: put those back first")
        return list(dict.fromkeys((*pending.get("directories", ()), *filter(self._is_in_place, unchanged))))

    def _is_in_place(self, directory: str) -> bool:
        return bool(names_in(directory)) and not Path(os.path.realpath(directory) + self.suffix).exists()

    def copy(self, directories: Sequence[str], total_bytes: int, report: Callable[[str], None]) -> None:
        """Copy directories with their owners, modes and labels; the one of the mount point comes first."""
        _must_be_unused(directories)
        with self._mounted() as top:
            self._mark_unfinished(top, directories)
            for d in directories:
                self._delete_copy(top, d)
            used = shutil.disk_usage(top).used

            def progress() -> None:
                report(f"  {size_text(shutil.disk_usage(top).used - used)} of {size_text(total_bytes)}")

            for d in directories:
                target = self._target(top, d)
                Path(target).mkdir(parents=True, exist_ok=True)
                if Path(d).is_dir():
                    # A directory that was once copied from such a disk has that disk's notes.
                    if d == self.mount and Path(d, OWN_DIR).exists():
                        raise StepFailed(f"{d}/{OWN_DIR} is left from an earlier disk: move it away")
                    run_ok("cp", "--archive", "--", f"{d}/.", target, on_progress=progress)
            _must_be_unused(directories)
            self._write_extra_list(top, {*text_of(top / _EXTRA_LIST).splitlines(), *directories})
            run_ok("sync", "--file-system", str(top))
            contents = {d: measure(self._target(top, d)) for d in directories}
            self._finished_file.parent.mkdir(parents=True, exist_ok=True)
            replace_file(self._finished_file, json.dumps(contents).encode(), 0o600)
            self._mark_finished(top)

    def discard(self, directories: Sequence[str]) -> None:
        """Undo `copy`."""
        with self._mounted() as top:
            copies = self._unused_copies(top, {d: measure(self._target(top, d)) for d in directories})
            self._mark_unfinished(top, copies)
            for d in copies:
                self._delete_copy(top, d)
            self._write_extra_list(top, set(text_of(top / _EXTRA_LIST).splitlines()) - set(copies))
            self._mark_finished(top)

    def _mark_unfinished(self, top: Path, directories: Sequence[str]) -> None:
        (top / OWN_DIR).mkdir(0o700, exist_ok=True)
        unfinished = {"source": self._source, "directories": directories}
        replace_file(top / _UNFINISHED, json.dumps(unfinished).encode(), 0o600)

    def _mark_finished(self, top: Path) -> None:
        (top / _UNFINISHED).unlink()
        with contextlib.suppress(OSError):  # the disk has extra directories
            (top / OWN_DIR).rmdir()
        run_ok("sync", "--file-system", str(top))

    def _write_extra_list(self, top: Path, directories: set[str]) -> None:
        lines = "".join(f"{directory}\n" for directory in sorted(directories - {self.mount}))
        if lines:
            replace_file(top / _EXTRA_LIST, os.fsencode(lines), 0o600)
        else:
            (top / _EXTRA_LIST).unlink(missing_ok=True)

    def _delete_copy(self, top: Path, directory: str) -> None:
        target = Path(self._target(top, directory))
        paths = [path for path in top.iterdir() if path.name not in IGNORED] if target == top else [target]
        for path in paths:
            run_ok("rm", "--recursive", "--force", "--one-file-system", "--", str(path))

    def _target(self, top: Path, directory: str) -> str:
        return str(top) if directory == self.mount else f"{top}/{OWN_DIR}{directory}"

    @contextlib.contextmanager
    def _mounted(self, *options: str) -> Iterator[Path]:
        if self.is_mounted:
            yield Path(self.mount)
            return
        top = self.root.run / "hbmgr-add"
        top.mkdir(parents=True, exist_ok=True)
        try:
            run_ok("mount", *options, self.device, str(top))
            yield top
        finally:
            unmount_leftover(self.root)


def _must_be_unused(directories: Sequence[str]) -> None:
    """Refuse to copy what a process is writing: it would go on with the old files."""
    folders = [os.path.realpath(directory) for directory in directories]
    for pid in (pid for pid in all_pids() if pid != os.getpid()):
        for path in (path for path, _ in written_files(pid) if is_below(path, folders)):
            process = read_pid(pid)
            if process is not None and Path(path).exists():
                raise StepFailed(f"{pid_list([process])} writes to {path}: stop it first")
