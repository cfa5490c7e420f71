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
from typing import Callable, Dict, Iterator, List, NamedTuple, Sequence

from opensvc_hb.cli.hbmgr.add.directories import NO_DATA, OURS, Content, StepFailed, content_of, must, note_of
from opensvc_hb.cli.hbmgr.setup.questions import size_text
from opensvc_hb.files import replace_file
from opensvc_hb.linux.external_manager import named
from opensvc_hb.linux.kernel_files import all_pids, names_in, text_of
from opensvc_hb.linux.mounts import mounts_at, read_mounts
from opensvc_hb.linux.processes import look_at
from opensvc_hb.linux.written_places import is_below, written_files
from opensvc_hb.paths import Root

_UNFINISHED = f"{OURS}/unfinished"  # the node, the mount point, and the directories being copied
_FURTHER = f"{OURS}/directories"  # one line for each directory besides the mount point


class Survey(NamedTuple):
    """What a disk holds; a copy that will be made again counts as empty."""

    contents: Dict[str, Content]  # by directory, including the extra ones of an earlier service
    free_bytes: int


def release(place: Root) -> None:
    """Unmount the disk that a killed command has left mounted."""
    if mounts_at(read_mounts(), str(place.run / "hbmgr-add")):
        must("umount", str(place.run / "hbmgr-add"))


@dataclass(frozen=True)
class DataDisk:
    """The disk of a new service."""

    place: Root
    node: str
    service: str
    device: str
    mount: str
    is_mounted: bool  # the operator has already mounted the disk on its mount point
    suffix: str  # appended to the name of each directory that was copied

    @property
    def _source(self) -> Dict[str, str]:
        return {"node": self.node, "mount": self.mount}

    @property
    def _finished(self) -> Path:
        return note_of(self.place, self.service, "copy")

    def survey(self, directories: Sequence[str]) -> Survey:
        """Look into the disk; raises StepFailed if it has a part of a copy whose source is elsewhere."""
        with self._mounted("--read-only") as top:
            further = text_of(top / _FURTHER).splitlines()
            contents = {each: content_of(self._target(top, each)) for each in (*directories, *further)}
            copies = self._copies(top, contents)
            free = os.statvfs(top)
        freed = sum(contents[each].needs_bytes for each in copies if each in contents)
        return Survey({**contents, **dict.fromkeys(copies, Content())}, free.f_bavail * free.f_frsize + freed)

    def _copies(self, top: Path, contents: Dict[str, Content]) -> List[str]:
        """Return the directories whose files on the disk are a copy that nobody has used."""
        begun = json.loads(text_of(top / _UNFINISHED) or "{}")
        if begun and begun["source"] != self._source:
            node, mount = begun["source"]["node"], begun["source"]["mount"]
            what = f"{self.device} has only a part of the files of {node}:{mount}"
            raise StepFailed(
                f"{what}: repeat hbmgr add on {node}, or empty the disk: mkfs.ext4 {self.device}"
            )
        noted = json.loads(text_of(self._finished) or "{}")
        unchanged = [each for each in noted if each in contents and Content(*noted[each]) == contents[each]]
        for each in begun.get("directories", ()):
            if contents.get(each, Content()).files and not self._is_in_place(each):
                raise StepFailed(
                    f"{self.device} has only a part of the files of {each}: put those back first"
                )
        return list(dict.fromkeys((*begun.get("directories", ()), *filter(self._is_in_place, unchanged))))

    def _is_in_place(self, directory: str) -> bool:
        return bool(names_in(directory)) and not Path(os.path.realpath(directory) + self.suffix).exists()

    def copy(self, directories: Sequence[str], total_bytes: int, say: Callable[[str], None]) -> None:
        """Copy directories with their owners, modes and labels; the one of the mount point comes first."""
        _must_be_unused(directories)
        with self._mounted() as top:
            self._begin(top, directories)
            for each in directories:
                self._empty(top, each)
            used = shutil.disk_usage(top).used

            def tell() -> None:
                say(f"  {size_text(shutil.disk_usage(top).used - used)} of {size_text(total_bytes)}")

            for each in directories:
                target = self._target(top, each)
                Path(target).mkdir(parents=True, exist_ok=True)
                if Path(each).is_dir():
                    # A directory that was once copied from such a disk has that disk's notes.
                    if each == self.mount and Path(each, OURS).exists():
                        raise StepFailed(f"{each}/{OURS} is left from an earlier disk: move it away")
                    must("cp", "--archive", "--", f"{each}/.", target, meanwhile=tell)
            _must_be_unused(directories)
            self._list_further(top, {*text_of(top / _FURTHER).splitlines(), *directories})
            must("sync", "--file-system", str(top))
            contents = {each: content_of(self._target(top, each)) for each in directories}
            self._finished.parent.mkdir(parents=True, exist_ok=True)
            replace_file(self._finished, json.dumps(contents).encode(), 0o600)
            self._end(top)

    def discard(self, directories: Sequence[str]) -> None:
        """Undo `copy`."""
        with self._mounted() as top:
            copies = self._copies(top, {each: content_of(self._target(top, each)) for each in directories})
            self._begin(top, copies)
            for each in copies:
                self._empty(top, each)
            self._list_further(top, set(text_of(top / _FURTHER).splitlines()) - set(copies))
            self._end(top)

    def _begin(self, top: Path, directories: Sequence[str]) -> None:
        (top / OURS).mkdir(0o700, exist_ok=True)
        begun = {"source": self._source, "directories": directories}
        replace_file(top / _UNFINISHED, json.dumps(begun).encode(), 0o600)

    def _end(self, top: Path) -> None:
        (top / _UNFINISHED).unlink()
        with contextlib.suppress(OSError):  # the disk has extra directories
            (top / OURS).rmdir()
        must("sync", "--file-system", str(top))

    def _list_further(self, top: Path, directories: set[str]) -> None:
        lines = "".join(f"{each}\n" for each in sorted(directories - {self.mount}))
        if lines:
            replace_file(top / _FURTHER, os.fsencode(lines), 0o600)
        else:
            (top / _FURTHER).unlink(missing_ok=True)

    def _empty(self, top: Path, directory: str) -> None:
        target = Path(self._target(top, directory))
        inner = (
            [str(path) for path in target.iterdir() if path.name not in NO_DATA]
            if target == top
            else [target]
        )
        for path in inner:
            must("rm", "--recursive", "--force", "--one-file-system", "--", str(path))

    def _target(self, top: Path, directory: str) -> str:
        return str(top) if directory == self.mount else f"{top}/{OURS}{directory}"

    @contextlib.contextmanager
    def _mounted(self, *options: str) -> Iterator[Path]:
        if self.is_mounted:
            yield Path(self.mount)
            return
        top = self.place.run / "hbmgr-add"
        top.mkdir(parents=True, exist_ok=True)
        try:
            must("mount", *options, self.device, str(top))
            yield top
        finally:
            release(self.place)


def _must_be_unused(directories: Sequence[str]) -> None:
    """Refuse to copy what a process is writing: it would go on with the old files."""
    folders = [os.path.realpath(each) for each in directories]
    for pid in (pid for pid in all_pids() if pid != os.getpid()):
        for path in (path for path, _ in written_files(pid) if is_below(path, folders)):
            process = look_at(pid)
            if process is not None and Path(path).exists():
                raise StepFailed(f"{named([process])} writes to {path}: stop it first")
