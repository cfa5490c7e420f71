"""Where are the daemon's files if an OpenSVC agent is installed? In directories of their own.

`apt purge opensvc` removes /etc/opensvc, /var/lib/opensvc and /var/log/opensvc with our key, nodes and
states. So a daemon that finds an installed agent first moves its files to `etc/opensvc-hb` and its likes, and
leaves the link `etc/opensvc/hb`. `etc/opensvc-hb`, which `paths.Root` looks for, is moved last, so that a
killed move can be completed. Nothing is moved back.

A package that is installed again makes an empty `etc/opensvc/hb`. The link replaces it; if it already has
files, `unread_notes` names them.

Runs in: main thread, under the daemon's lock, before the configuration is read.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import shutil
from pathlib import Path

from opensvc_hb.errors import HbError
from opensvc_hb.linux.locks import restrict_folder
from opensvc_hb.node.atomic_file import sync_directory
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.log_permissions import own_folder
from opensvc_hb.node.paths import OWN_NAME, SHARED, Root

log = logging.getLogger("configuration")

# Our files in `var/lib/opensvc`: the store, its boot identity, records of imports and of OpenHA's tree.
STATE_FILES = ("hb.*", "openha_tree.json")
LOG_FILES = ("hb.*", "guardian.log*")


def separate_from_agent(root: Root) -> Root:
    """Move the daemon's files out of an installed agent's directories, and return the root.

    Otherwise the files would be deleted when the agent is removed.
    """
    # Raises HbError if a file cannot be moved; the next attempt finds the files that were moved already.
    own, documented = root.top / "etc" / OWN_NAME, root.top / "etc" / SHARED / "hb"
    if own.is_dir():
        _link_to(own, documented)
    if own.is_dir() or find_agent(root.top) is None:
        return root.pinned()
    try:
        for parent, patterns in (("var/lib", STATE_FILES), ("var/log", LOG_FILES)):
            _move_files(root.top / parent / SHARED, root.top / parent / OWN_NAME, patterns)
        if documented.is_dir():
            _move(documented, own)
            _link_to(own, documented)
    except OSError as error:
        why = f"{error.filename}: {error.strerror}"
        text = f"an OpenSVC agent is installed, and our files cannot be moved out of its directories: {why}"
        raise HbError(text) from error
    log.info("an OpenSVC agent is installed: what is ours is in %s and its likes now", own)
    return root.pinned()


def _link_to(own: Path, documented: Path) -> None:
    with contextlib.suppress(OSError):
        if documented.is_dir() and not documented.is_symlink():
            documented.rmdir()
        if documented.parent.is_dir() and not os.path.lexists(documented):
            documented.symlink_to(os.path.relpath(own, documented.parent.resolve()))


def unread_notes(root: Root) -> tuple[str, ...]:
    """Return a warning if etc/opensvc/hb is not in use and has files that differ from those in use."""
    documented = root.etc / "hb"
    if documented.resolve() == root.hb.resolve() or not documented.is_dir():
        return ()
    files = [path for path in sorted(documented.rglob("*")) if path.is_file()]
    differing = [path for path in files if not _is_same(path, root.hb / path.relative_to(documented))]
    if not differing:
        return ()
    names = ", ".join(str(path.relative_to(documented)) for path in differing)
    problem = f"not read, since {root.hb} is in force, and otherwise there: {names}"
    return (f"{documented}: {problem}; move there what is meant, then: rm -r {documented}; hbmgr reload",)


def _is_same(path: Path, other: Path) -> bool:
    try:
        return path.read_bytes() == other.read_bytes()
    except OSError:
        return False


def make_folders(root: Root) -> None:
    """Create the directories that actions need in advance, because the disk may become read-only."""
    for folder in (root.locks, root.var, root.log, root.outputs):
        try:
            if folder != root.outputs:
                folder.mkdir(mode=0o755, parents=True, exist_ok=True)
            elif moved := own_folder(folder):
                log.warning("%s", moved)
        except OSError as error:
            log.error("%s: cannot be made: %s", folder, error.strerror)
    restrict_folder(root.legacy_locks)


def _move_files(old: Path, new: Path, patterns: tuple[str, ...]) -> None:
    new.mkdir(mode=0o755, parents=True, exist_ok=True)
    for pattern in patterns:
        for path in sorted(old.glob(pattern)):
            if path.is_file():
                _move(path, new / path.name)


def _move(old: Path, new: Path) -> None:
    """Rename, or copy to another file system; the old file stays until the new one is complete."""
    try:
        old.rename(new)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        partial = new.with_name(f"{new.name}.moving")
        shutil.rmtree(partial, ignore_errors=True)
        if old.is_dir():
            shutil.copytree(old, partial, symlinks=True, copy_function=_copy)
        else:
            _copy(str(old), str(partial))
        partial.replace(new)
        sync_directory(new.parent)
        shutil.rmtree(old) if old.is_dir() else old.unlink()
    sync_directory(new.parent)


def _copy(old: str, new: str) -> None:
    """Copy a file, and sync the copy to disk."""
    shutil.copy2(old, new)
    with Path(new).open("rb") as file:
        os.fsync(file)
