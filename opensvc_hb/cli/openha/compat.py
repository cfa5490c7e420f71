"""`hbmgr compat install | remove`: OpenHA's tree, for scripts and habits that know nothing else.

    PREFIX/bin/{hb,openha,service}  conf/{nodes,monitor,services}  doc  env.sh  ezha  ezha.init  log  services

A record with the digest of every file is written first, so that `remove` removes exactly these, even after an
interrupted installation. Nothing else is ever overwritten, least of all OpenHA's own installation.

The daemon updates the state files below `services` as long as hb.conf.d names the tree.
"""

import contextlib
import enum
import hashlib
import json
import os
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import opensvc_hb
from opensvc_hb.daemon.openha.state_file_format import remove_state_files
from opensvc_hb.errors import HbError
from opensvc_hb.node.atomic_file import WriteError, replace_file
from opensvc_hb.node.paths import Root

PREFIX = "usr/local/cluster"  # OpenHA's usual directory, relative to the root directory
TREE_RECORD_FILE = "openha_tree.json"
SETTINGS_FILE = "openha_tree.conf"
NMOND_BIN = "bin/nmond"  # this file shows that the real OpenHA is installed
_TEMPLATES_DIR = Path(opensvc_hb.__file__).parent / "conf_d" / "openha"
# The launcher scripts of the tree, by path; each runs our module `openha_NAME`.
_LAUNCHERS = {"bin/service": "service", "bin/hb": "hb", "bin/openha": "command", "ezha.init": "init"}
_TREE_DIRECTORIES = ("bin", "conf", "doc", "services")


class EntryKind(enum.Enum):
    """The kind of an entry in the tree."""

    DIRECTORY = "directory"
    FILE = "file"
    LINK = "link"


@dataclass(frozen=True)
class TreeEntry:
    """One file, link or directory of the tree."""

    path: str  # the path relative to the tree's prefix; "" for the prefix itself
    kind: EntryKind
    content: bytes = b""  # a file's content
    mode: int = 0o644  # a file's permissions
    target: str = ""  # a link's target

    @property
    def fingerprint(self) -> str:
        """Return the fingerprint that distinguishes this entry from a modified or foreign one."""
        if self.kind is EntryKind.LINK:
            return self.target
        return hashlib.sha256(self.content).hexdigest() if self.kind is EntryKind.FILE else ""


@dataclass(frozen=True)
class TreeRecord:
    """The record of an installed tree: its prefix, and the path, kind and fingerprint of each entry."""

    prefix: Path
    entries: tuple[tuple[str, EntryKind, str], ...]


def tree_entries(root: Root, prefix: Path) -> tuple[TreeEntry, ...]:
    """Return the entries of a tree, each directory before its contents."""
    placeholders = {
        "PREFIX": str(prefix),
        "ROOT": str(root.top),
        "HB": str(root.hb),
        "LOG": str(root.log),
        "PYTHON": sys.executable,
        "MODULES": str(Path(__file__).parent.parent),
    }

    def render(name: str, **extra_values: str) -> bytes:
        template = (_TEMPLATES_DIR / name).read_text(encoding="utf-8")
        for key, value in {**placeholders, **extra_values}.items():
            template = template.replace(f"@{key}@", value)
        return template.encode()

    launchers = {path: render("launcher", MODULE=f"openha_{name}") for path, name in _LAUNCHERS.items()}
    cluster_files = ("nodes", "monitor", "services")
    return (
        *(TreeEntry(name, EntryKind.DIRECTORY) for name in ("", *_TREE_DIRECTORIES)),
        *(TreeEntry(path, EntryKind.FILE, file_bytes, mode=0o755) for path, file_bytes in launchers.items()),
        TreeEntry("ezha", EntryKind.LINK, target="ezha.init"),
        *(TreeEntry(f"conf/{name}", EntryKind.LINK, target=str(root.hb / name)) for name in cluster_files),
        TreeEntry("doc/README", EntryKind.FILE, render("README")),
        TreeEntry("env.sh", EntryKind.FILE, render("env.sh")),
        TreeEntry("log", EntryKind.LINK, target=str(root.log)),
    )


def install(root: Root, prefix: Path | None = None) -> TreeRecord:
    """Create the tree, or repair the existing one; return the record of its entries."""
    # Raises HbError if a foreign file is in the way; nothing is changed. Raises WriteError if a file
    # cannot be written; `remove` then deletes what was created.
    old_record = read_record(root)
    prefix = (prefix or (old_record.prefix if old_record else root.top / PREFIX)).absolute()
    if old_record is not None and old_record.prefix != prefix:
        remedy = "first remove it with: hbmgr compat remove"
        raise HbError(f"{old_record.prefix} is laid out already: {remedy}")
    entries = tree_entries(root, prefix)
    _refuse_foreign_files(prefix, entries, old_record)
    recorded_paths = [path for path, _, _ in old_record.entries] if old_record else []
    # Directories that existed before our installation are not recorded, so that `remove` leaves them.
    existing_dirs = {
        entry.path
        for entry in entries
        if entry.kind is EntryKind.DIRECTORY and (prefix / entry.path).is_dir()
    }
    owned = [entry for entry in entries if entry.path in recorded_paths or entry.path not in existing_dirs]
    record = TreeRecord(prefix, tuple((entry.path, entry.kind, entry.fingerprint) for entry in owned))
    root.var.mkdir(parents=True, exist_ok=True)
    entry_rows = [[path, kind.value, fingerprint] for path, kind, fingerprint in record.entries]
    record_text = json.dumps({"prefix": str(prefix), "pieces": entry_rows}, indent=1)
    replace_file(root.var / TREE_RECORD_FILE, f"{record_text}\n".encode(), mode=0o644)
    for entry in entries:
        _create_entry(prefix, entry)
    conf_dir = root.hb / "conf.d"
    try:
        conf_dir.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise WriteError(conf_dir, error) from error
    replace_file(conf_dir / SETTINGS_FILE, f"[hb]\nopenha_tree = {prefix}\n".encode(), mode=0o644)
    return record


def disable_tree(root: Root, prefix: Path | None = None) -> TreeRecord:
    """Remove the tree from the daemon's settings; after a reload the daemon stops writing to it."""
    # Raises HbError, and changes nothing, if there is no tree or it is not at the given `prefix`.
    record = read_record(root)
    if record is None:
        raise HbError("no tree with OpenHA's layout is laid out here (hbmgr compat install makes one)")
    if prefix is not None and prefix.absolute() != record.prefix:
        raise HbError(f"the tree is at {record.prefix}, not at {prefix}; nothing was changed")
    (root.hb / "conf.d" / SETTINGS_FILE).unlink(missing_ok=True)
    return record


def remove(root: Root, record: TreeRecord) -> list[str]:
    """Delete the recorded entries of the tree; call this after `disable_tree` and the daemon's reload."""
    # An entry that was changed since, or contains foreign files, stays; a line is returned for each.
    prefix = record.prefix
    skipped_paths: list[str] = []
    with contextlib.suppress(OSError):
        paths = sorted((prefix / "services").iterdir())
        for directory in [path for path in paths if path.is_dir() and not path.is_symlink()]:
            with contextlib.suppress(OSError):
                remove_state_files(prefix, directory.name)
    for path, kind, fingerprint in reversed(record.entries):
        full_path = prefix / path
        if not os.path.lexists(full_path):
            continue
        if kind is not EntryKind.DIRECTORY and not _is_unchanged(full_path, kind, fingerprint):
            skipped_paths.append(f"{full_path}: changed since it was made: left there")
            continue
        try:
            if kind is EntryKind.DIRECTORY:
                full_path.rmdir()
            else:
                full_path.unlink()
        except OSError as error:
            skipped_paths.append(f"{full_path}: left there: {error.strerror}")
    (root.var / TREE_RECORD_FILE).unlink(missing_ok=True)
    return skipped_paths


# -- checking and creating entries --------------------------------------------------------


def _refuse_foreign_files(prefix: Path, entries: Sequence[TreeEntry], old_tree: TreeRecord | None) -> None:
    """Refuse to install if files that we did not create would be overwritten."""
    if (prefix / NMOND_BIN).exists():
        raise HbError(
            f"{prefix / NMOND_BIN}: OpenHA itself is installed there: remove its package first (hbmgr import "
            f"{prefix} takes its configuration over), or choose another --prefix; nothing was changed"
        )
    recorded = {path: (kind, fingerprint) for path, kind, fingerprint in old_tree.entries} if old_tree else {}
    for entry in entries:
        target = prefix / entry.path
        if not os.path.lexists(target):
            continue
        if entry.kind is EntryKind.DIRECTORY:
            if target.is_dir() and (not entry.path or entry.path in recorded or not any(target.iterdir())):
                continue
        elif _is_unchanged(target, entry.kind, entry.fingerprint):
            continue
        elif entry.path in recorded and _is_unchanged(target, *recorded[entry.path]):
            continue  # an earlier version of ours installed this file
        raise HbError(
            f"{target} exists, and differs from what hbmgr compat install writes: move it away, "
            "or choose another --prefix; nothing was changed"
        )


def _is_unchanged(entry_path: Path, kind: EntryKind, digest: str) -> bool:
    try:
        if kind is EntryKind.LINK:
            return entry_path.is_symlink() and str(entry_path.readlink()) == digest
        return not entry_path.is_symlink() and hashlib.sha256(entry_path.read_bytes()).hexdigest() == digest
    except OSError:
        return False


def _create_entry(prefix: Path, entry: TreeEntry) -> None:
    full_path = prefix / entry.path
    try:
        if entry.kind is EntryKind.DIRECTORY:
            full_path.mkdir(mode=0o755, parents=True, exist_ok=True)
        elif entry.kind is EntryKind.FILE:
            replace_file(full_path, entry.content, entry.mode)
        elif not _is_unchanged(full_path, entry.kind, entry.fingerprint):
            full_path.unlink(missing_ok=True)
            full_path.symlink_to(entry.target)
    except OSError as error:
        raise WriteError(full_path, error) from error


def read_record(root: Root) -> TreeRecord | None:
    """Return the record of the installed tree, None if there is none; HbError if it is unreadable."""
    path = root.var / TREE_RECORD_FILE
    try:
        record_json: dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
        entries = tuple(
            (str(entry_path), EntryKind(kind), str(digest))
            for entry_path, kind, digest in record_json["pieces"]
        )
        return TreeRecord(Path(record_json["prefix"]), entries)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise HbError(f"{path}: cannot be read: {error}: nobody can tell what was made") from error
