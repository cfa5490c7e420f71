"""Copies a new service's data onto its disk, so that a part of a copy never counts as the data.

A single directory is the disk's root. Of several, each lies below `.hbmgr`, by its whole path, and the
service mounts it from there. The disk's root may belong to the application's user, so each path on the disk
is pinned (`linux/safe_paths`), and only root's notes count.

While a copy is under way, a file on the disk says so. A finished
copy is noted on this node. Only such copies are ever deleted, and only while their source is still in place.
The disk is mounted for all this, so no node may be using it.
Runs in: `hbmgr add` and `move-data`, on the node with the data.
"""

import contextlib
import json
import os
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import NamedTuple

from opensvc_hb.admin.data.directories import (
    DirStats,
    copy_permissions,
    measure,
    private_directory,
    trusted_path,
)
from opensvc_hb.admin.data.paths import parse_mount
from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host.programs import run_ok
from opensvc_hb.agent.service.disk_layout import IGNORED, META_DIR, is_disk_directory
from opensvc_hb.linux.containers.node_engine import DATA_DIR
from opensvc_hb.linux.kernel_files import all_pids, names_in, text_of
from opensvc_hb.linux.managers.external_manager import pid_list
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.safe_paths import UnsafeLink, other_writer, pinned, pinned_directory, real_path
from opensvc_hb.linux.storage.mounts import mounts_at, read_mounts
from opensvc_hb.linux.tracking.data_paths import is_below, written_files
from opensvc_hb.node.atomic_file import remove_file, replace_file
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile
from opensvc_hb.node.stored_plans import plans_folder
from opensvc_hb.parsing.printable import size_text

_UNFINISHED_FILE = "unfinished"  # marks a copy in progress, with its source and directories
_EXTRAS_FILE = "directories"  # lists the copied directories other than the mount point
_GATHERED = ".top"  # collects the files of the disk's root, until it has them all
_ACLS = ("system.posix_acl_access", "system.posix_acl_default")


class DiskSurvey(NamedTuple):
    """What a disk holds; a copy that will be made again counts as empty."""

    contents: dict[str, DirStats]  # file statistics by directory, including those of an earlier service
    free_bytes: int
    has_top_files: bool = False  # the disk's root has files, so it is an application's directory
    is_mount_listed: bool = False  # the directory that is named as the mount point lies below `.hbmgr`
    ignored: Sequence[str] = ()  # the listed directories that root has not listed, or that cannot move


class _Listing(NamedTuple):
    """The directories that a disk lists."""

    trusted: list[str]
    ignored: list[str]


def copies_file(root: Root, service: str) -> Path:
    """Return the file in which this node notes its finished copies; it exists from the start of a copy."""
    return plans_folder(root) / f"{service}.copy"


def _private_mount_point(root: Root) -> Path:
    return root.run / "hbmgr-add/disk"


def unmount_leftover_disk(root: Root) -> None:
    """Unmount the disk that a killed command has left mounted."""
    folder = str(_private_mount_point(root))
    if mounts_at(read_mounts(), folder):
        run_ok("umount", folder)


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
    bound: Sequence[str] = ()  # the directories that the service's file mounts from `.hbmgr`

    @property
    def _copy_source(self) -> dict[str, str]:
        return {"node": self.node, "mount": self.mount}

    @property
    def _finished_copies_file(self) -> Path:
        return copies_file(self.root, self.service)

    def survey(self, directories: Sequence[str]) -> DiskSurvey:
        """Look into the disk; raises StepFailed if it has a part of a copy whose source is elsewhere."""
        with self._mounted("--read-only") as disk_root:
            extra_dirs, ignored = self._listing(disk_root)
            dir_summaries = {
                directory: measure(self._target(disk_root, directory))
                for directory in (*directories, *extra_dirs)
            }
            has_top_files = bool(_top_names(disk_root))
            if self.mount in extra_dirs and has_top_files:
                problem = f"{self.device} has {self.mount} as a further directory, and other data at its top"
                raise StepFailed(f"{problem}: name the disk's former mount point with the first --mount")
            unused_dirs = self._unused_copies(disk_root, dir_summaries)
            fs_stat = os.statvfs(disk_root)
        freed_bytes = sum(
            dir_summaries[directory].needs_bytes for directory in unused_dirs if directory in dir_summaries
        )
        free_bytes = fs_stat.f_bavail * fs_stat.f_frsize + freed_bytes
        contents = {**dir_summaries, **dict.fromkeys(unused_dirs, DirStats())}
        return DiskSurvey(contents, free_bytes, has_top_files, self.mount in extra_dirs, ignored)

    def _listing(self, disk_root: Path) -> _Listing:
        text, is_trusted = _read_note(disk_root, _EXTRAS_FILE)
        listing = _Listing([], [])
        for line in text.splitlines():
            is_usable = line in self.bound or (is_trusted and _can_move(line))
            (listing.trusted if is_usable else listing.ignored).append(line)
        return listing

    def _unused_copies(self, disk_root: Path, dir_stats: dict[str, DirStats]) -> list[str]:
        """Return the directories whose files on the disk are a copy that nobody has used."""
        text, is_trusted = _read_note(disk_root, _UNFINISHED_FILE)
        if not is_trusted:
            problem = f"{META_DIR}/{_UNFINISHED_FILE} on {self.device} is not root's"
            raise StepFailed(f"{problem}: if no copy to that disk was interrupted, delete the file")
        copy_note = json.loads(text or "{}")
        if copy_note and copy_note["source"] != self._copy_source:
            node = copy_note["source"]["node"]
            mount_point = copy_note["source"]["mount"]
            problem = f"{self.device} has only a part of the files of {node}:{mount_point}"
            raise StepFailed(
                f"{problem}: repeat hbmgr add on {node}, or empty the disk: mkfs.ext4 {self.device}"
            )
        done_copies = self._finished_copies()
        unchanged = [
            directory
            for directory in done_copies
            if directory in dir_stats and done_copies[directory] == dir_stats[directory]
        ]
        for directory in copy_note.get("directories", ()):
            if dir_stats.get(directory, DirStats()).files and not self._is_unmoved(directory):
                raise StepFailed(
                    f"{self.device} has only a part of the files of {directory}: put those back first"
                )
        return list(dict.fromkeys((*copy_note.get("directories", ()), *filter(self._is_unmoved, unchanged))))

    def _finished_copies(self) -> dict[str, DirStats]:
        return StateFile(self._finished_copies_file, dict[str, DirStats]).read({})

    def written_since_copy(self, contents: Mapping[str, DirStats]) -> list[str]:
        """Return this node's directories that have other files than their finished copies got."""
        done_copies = self._finished_copies()
        changed = []
        for directory, stats in contents.items():
            if stats.files and directory in done_copies:
                copied = done_copies[directory]
                if copied._replace(needs_bytes=stats.needs_bytes) != stats:  # that depends on the file system
                    changed.append(directory)
        return changed

    def _is_unmoved(self, directory: str) -> bool:
        return bool(names_in(directory)) and not Path(os.path.realpath(directory) + self.suffix).exists()

    def copy(self, dirs: Sequence[str], total_bytes: int, report: Callable[[str], None]) -> None:
        """Copy directories with their owners, modes and labels; the one of the mount point comes first."""
        _refuse_if_written(dirs)
        self._finished_copies_file.parent.mkdir(parents=True, exist_ok=True)
        self._finished_copies_file.touch(0o600)
        with self._mounted() as disk_root:
            self._mark_unfinished(disk_root, dirs)
            for directory in dirs:
                self._delete_copy(disk_root, directory)
            used = shutil.disk_usage(disk_root).used

            def show_progress() -> None:
                report(f"  {size_text(shutil.disk_usage(disk_root).used - used)} of {size_text(total_bytes)}")

            for directory in dirs:
                self._copy_directory(disk_root, directory, show_progress)
            _refuse_if_written(dirs)
            self._write_extra_dirs(disk_root, added=dirs)
            run_ok("sync", "--file-system", str(disk_root))
            copied_stats = {directory: measure(self._target(disk_root, directory)) for directory in dirs}
            replace_file(self._finished_copies_file, json.dumps(copied_stats).encode(), 0o600)
            self._mark_finished(disk_root)

    def _copy_directory(self, disk_root: Path, directory: str, show_progress: Callable[[], None]) -> None:
        with contextlib.ExitStack() as stack:
            if directory == self.mount:
                target = stack.enter_context(pinned(disk_root))
            else:
                entry = stack.enter_context(_own_entry(disk_root, directory))
                target = stack.enter_context(private_directory(entry.parent, entry.name))
                target.chmod(0o755)  # for a directory that does not exist; its parent keeps other users out
            if trusted_path(directory).is_dir():
                source = stack.enter_context(pinned(directory))
                # A directory that was once copied off such a disk still contains our marker folder.
                if directory == self.mount and os.path.lexists(source / META_DIR):
                    raise StepFailed(f"{directory}/{META_DIR} is left from an earlier disk: move it away")
                run_ok("cp", "--archive", "--", f"{source}/.", f"{target}/.", on_progress=show_progress)
            if directory == self.mount and is_disk_directory(directory):
                _take_for_root(target, 0o755)

    def discard(self, directories: Sequence[str]) -> None:
        """Undo `copy`, if that has begun."""
        if not self._finished_copies_file.exists():
            return
        with self._mounted() as mnt:
            unused_copies = self._unused_copies(
                mnt, {directory: measure(self._target(mnt, directory)) for directory in directories}
            )
            self._mark_unfinished(mnt, unused_copies)
            for directory in unused_copies:
                self._delete_copy(mnt, directory)
            self._write_extra_dirs(mnt, removed=unused_copies)
            self._mark_finished(mnt)
        remove_file(self._finished_copies_file)

    def is_at_its_place(self) -> bool:
        return os.path.ismount(os.path.realpath(self.mount))

    def require_mounted(self) -> None:
        if not self.is_at_its_place():
            raise StepFailed(f"{self.mount} is not mounted: see hbmgr status {self.service}")

    def aside_path(self, directory: str) -> str:
        return self._target(Path(self.mount), directory) + self.suffix

    def set_aside(self, directories: Sequence[str]) -> None:
        """Rename further directories on the mounted disk, so that no later service takes them."""
        disk_root = Path(self.mount)
        for directory in directories:
            with _own_entry(disk_root, directory) as entry:
                if not os.path.lexists(f"{entry}{self.suffix}"):
                    entry.rename(f"{entry}{self.suffix}")
        self._write_extra_dirs(disk_root, removed=directories)
        run_ok("sync", "--file-system", self.mount)

    def check_gathering(self) -> None:
        """Raise StepFailed if the files of the disk's root cannot be renamed into `.hbmgr`."""
        with self._mounted() as disk_root:
            for directory in self.bound:
                self._target(disk_root, directory)
            for name in (self.mount, f"/{_GATHERED}"):
                place = _checked_place(disk_root, name)
                if os.path.lexists(place):
                    raise StepFailed(
                        f"{place} exists, and no file system of {self.service} uses it: move it away"
                    )
            if os.statvfs(disk_root).f_flag & os.ST_RDONLY:
                raise StepFailed(f"{self.mount} is mounted read-only: change mnt_opt first")

    def gather(self, folder: str) -> None:
        """Rename the files of the disk's root into the place of `folder` below `.hbmgr`; can be repeated."""
        with self._mounted() as disk_root, pinned(disk_root) as top:
            if not os.path.lexists(_checked_place(disk_root, folder)):
                with _own_entry(disk_root, f"/{_GATHERED}") as gathered:
                    _gather_files(top, gathered)
                    run_ok("sync", "--file-system", str(top))
                    with _own_entry(disk_root, folder) as entry:
                        gathered.rename(entry)
            if other_writer(disk_root) is not None or _top_names(top):
                raise StepFailed(f"somebody has changed {self.device} meanwhile: look into {self.mount}")
            for directory in self.bound:
                with _own_entry(disk_root, directory):  # a `chown -R` may have given its parents away
                    self._target(disk_root, directory)
            self._write_extra_dirs(disk_root, added=[folder])
            run_ok("sync", "--file-system", str(top))

    def _mark_unfinished(self, disk_root: Path, directories: Sequence[str]) -> None:
        unfinished_copy = {"source": self._copy_source, "directories": directories}
        with _own_entry(disk_root, f"/{_UNFINISHED_FILE}") as note:
            replace_file(note, json.dumps(unfinished_copy).encode(), 0o600)

    def _mark_finished(self, disk_root: Path) -> None:
        with _own_entry(disk_root, f"/{_UNFINISHED_FILE}") as note:
            note.unlink()
        with contextlib.suppress(OSError):  # the folder stays if it still holds copied directories
            (disk_root / META_DIR).rmdir()
        run_ok("sync", "--file-system", str(disk_root))

    def _write_extra_dirs(
        self, disk_root: Path, added: Sequence[str] = (), removed: Sequence[str] = ()
    ) -> None:
        directories = {*self._listing(disk_root).trusted, *self.bound, *added} - {*removed, self.mount}
        lines = "".join(f"{directory}\n" for directory in sorted(directories))
        with _own_entry(disk_root, f"/{_EXTRAS_FILE}") as note:
            if lines:
                replace_file(note, os.fsencode(lines), 0o600)
            else:
                note.unlink(missing_ok=True)

    def _delete_copy(self, disk_root: Path, directory: str) -> None:
        remove = ("rm", "--recursive", "--force", "--one-file-system", "--")
        if directory != self.mount:
            with _own_entry(disk_root, directory) as entry:
                run_ok(*remove, str(entry))
            return
        with pinned(disk_root) as top:
            for name in _top_names(top):
                run_ok(*remove, str(top / name))

    def _target(self, disk_root: Path, directory: str) -> str:
        return str(disk_root if directory == self.mount else _checked_place(disk_root, directory))

    @contextlib.contextmanager
    def _mounted(self, *options: str) -> Iterator[Path]:
        if self.is_mounted:
            yield Path(self.mount)
            return
        disk_root = _private_mount_point(self.root)
        disk_root.mkdir(parents=True, exist_ok=True)
        disk_root.parent.chmod(0o700)  # no user can put a link into a copy that is under way
        try:
            run_ok("mount", *options, self.device, str(disk_root))
            yield disk_root
        finally:
            unmount_leftover_disk(self.root)


def _top_names(disk_root: Path) -> list[str]:
    """Return the entries of a disk's root that are not ours; raises OSError."""
    return [path.name for path in disk_root.iterdir() if path.name not in IGNORED]


def _can_move(directory: str) -> bool:
    try:
        return directory == DATA_DIR or parse_mount(directory) == directory
    except ValueError:
        return False


def _checked_place(disk_root: Path, directory: str) -> Path:
    """Return the place of a directory below `.hbmgr`; raises StepFailed if a user's link is on the way."""
    place = Path(f"{disk_root}/{META_DIR}{directory}")
    try:
        real_path(place)
    except UnsafeLink as error:
        raise StepFailed(f"{error}: find out who has made the link, and remove it") from None
    return place


def _read_note(disk_root: Path, name: str) -> tuple[str, bool]:
    """Return the text of one of our files, and whether only root can have written it; "" if it is missing."""
    place = _checked_place(disk_root, f"/{name}")
    try:
        with pinned(place.parent) as folder, pinned(place) as note:
            is_trusted = {folder.stat().st_uid, note.stat().st_uid} == {os.geteuid()}
            return text_of(note) if note.is_file() else "", is_trusted
    except (FileNotFoundError, NotADirectoryError):
        return "", True


@contextlib.contextmanager
def _own_entry(disk_root: Path, path: str) -> Iterator[Path]:
    """Yield the pinned place of a path below `.hbmgr`. Each directory above it is made, or taken for root."""
    *parents, name = PurePosixPath(f"{META_DIR}{os.path.normpath(f'/{path}')}").parts
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(pinned(disk_root))
        for parent in parents:
            with contextlib.suppress(FileExistsError):
                (folder / parent).mkdir(0o700)
            folder = stack.enter_context(pinned_directory(folder / parent))
            _take_for_root(folder, 0o700)
        yield folder / name


def _take_for_root(folder: Path, mode: int) -> None:
    os.chown(folder, os.geteuid(), os.getegid())
    for name in _ACLS:
        with contextlib.suppress(OSError):  # most directories have none
            os.removexattr(folder, name)
    folder.chmod(mode)


def _gather_files(top: Path, gathered: Path) -> None:
    """Give a new directory the permissions and the files of the disk's root, which becomes root's."""
    if not os.path.lexists(gathered):
        draft = gathered.with_suffix(".new")  # a directory under the final name has its permissions
        with contextlib.suppress(FileNotFoundError):
            draft.rmdir()
        with private_directory(draft.parent, draft.name) as folder:
            copy_permissions(top, folder)
        draft.rename(gathered)
    _take_for_root(top, 0o755)
    with pinned_directory(top / META_DIR) as meta_folder, pinned_directory(gathered) as folder:
        if not meta_folder.samefile(gathered.parent):
            raise StepFailed(f"somebody has renamed {META_DIR} just now: give it its name again")
        for name in _top_names(top):
            if os.path.lexists(folder / name):
                raise StepFailed(f"{top.resolve() / name} has appeared during the move: move it away")
            (top / name).rename(folder / name)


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
