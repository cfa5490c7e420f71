"""`hbmgr compat install | remove`: OpenHA's tree, for scripts and habits that know nothing else.

    PREFIX/bin/{hb,openha,service}  conf/{nodes,monitor,services}  doc  env.sh  ezha  ezha.init  log  services

A record with the digest of every file is written first, so that `remove` removes exactly these, even after an
interrupted installation. Nothing else is ever overwritten, least of all OpenHA's own installation.

The daemon updates the state files below `services` as long as hb.conf.d names the tree.
"""

from __future__ import annotations

import contextlib
import enum
import hashlib
import json
import os
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Dict, List, Optional, Sequence, Tuple

import opensvc_hb
from opensvc_hb.daemon.openha.state_file_format import remove_state_files
from opensvc_hb.errors import HbError
from opensvc_hb.files import WriteError, replace_file
from opensvc_hb.paths import Root

PREFIX = "usr/local/cluster"  # OpenHA's usual directory, below the root
RECORD = "openha_tree.json"
SETTING = "openha_tree.conf"
C_PROGRAM = "bin/nmond"  # only OpenHA's own installation has it
_TEMPLATES = Path(opensvc_hb.__file__).parent / "conf_d" / "openha"
_LAUNCHERS = (
    ("bin/service", "openha_service"),
    ("bin/hb", "openha_hb"),
    ("bin/openha", "openha_command"),
    ("ezha.init", "openha_init"),
)
_DIRECTORIES = ("bin", "conf", "doc", "services")


class PieceKind(enum.Enum):
    """The kind of an entry in the tree."""

    DIRECTORY = "directory"
    FILE = "file"
    LINK = "link"


@dataclass(frozen=True)
class Piece:
    """One file, link or directory of the tree."""

    path: str  # below the prefix, "" for the prefix itself
    kind: PieceKind
    content: bytes = b""  # a file's content
    mode: int = 0o644  # its permissions
    target: str = ""  # a link's target

    @property
    def mark(self) -> str:
        """Return the fingerprint that distinguishes this entry from a modified or foreign one."""
        if self.kind is PieceKind.LINK:
            return self.target
        return hashlib.sha256(self.content).hexdigest() if self.kind is PieceKind.FILE else ""


@dataclass(frozen=True)
class Record:
    """The record of an installed tree: its prefix, and the path, kind and fingerprint of each entry."""

    prefix: Path
    pieces: Tuple[Tuple[str, PieceKind, str], ...]


class CompatError(HbError):
    """Nothing was changed: the tree cannot be laid out, or is not there."""


def tree_pieces(place: Root, prefix: Path) -> Tuple[Piece, ...]:
    """Return the entries of a tree, each directory before its contents."""
    # `prefix`: where the tree is to be.
    values = {
        "PREFIX": str(prefix),
        "ROOT": str(place.top),
        "HB": str(place.hb),
        "LOG": str(place.log),
        "PYTHON": sys.executable,
        "MODULES": str(Path(__file__).parent.parent),
    }

    def text(name: str, **more: str) -> bytes:
        content = (_TEMPLATES / name).read_text(encoding="utf-8")
        for word, value in {**values, **more}.items():
            content = content.replace(f"@{word}@", value)
        return content.encode()

    pieces = [Piece("", PieceKind.DIRECTORY), *(Piece(name, PieceKind.DIRECTORY) for name in _DIRECTORIES)]
    pieces += [
        Piece(path, PieceKind.FILE, text("launcher", MODULE=module), mode=0o755)
        for path, module in _LAUNCHERS
    ]
    pieces.append(Piece("ezha", PieceKind.LINK, target="ezha.init"))
    pieces += [
        Piece(f"conf/{name}", PieceKind.LINK, target=str(place.hb / name))
        for name in ("nodes", "monitor", "services")
    ]
    pieces.append(Piece("doc/README", PieceKind.FILE, text("README")))
    pieces.append(Piece("env.sh", PieceKind.FILE, text("env.sh")))
    pieces.append(Piece("log", PieceKind.LINK, target=str(place.log)))
    return tuple(pieces)


def install(place: Root, prefix: Optional[Path] = None) -> Record:
    """Create the tree, or repair the existing one; return the record of its entries."""
    # Raises CompatError if a foreign file is in the way; nothing is changed. Raises WriteError if a file
    # cannot be written; `remove` then deletes what was created.
    before = read_record(place)
    prefix = (prefix or (before.prefix if before else place.top / PREFIX)).absolute()
    if before is not None and before.prefix != prefix:
        raise CompatError(
            f"{before.prefix} is laid out already: take it away first with: hbmgr compat remove"
        )
    pieces = tree_pieces(place, prefix)
    _refuse_others(prefix, pieces, before)
    made_before = [path for path, _, _ in before.pieces] if before else []
    # A directory that was there before us, empty or not, is not ours to remove.
    ours = [
        piece
        for piece in pieces
        if piece.path in made_before
        or piece.kind is not PieceKind.DIRECTORY
        or not (prefix / piece.path).is_dir()
    ]
    record = Record(prefix, tuple((piece.path, piece.kind, piece.mark) for piece in ours))
    place.var.mkdir(parents=True, exist_ok=True)
    _write_record(place, record)
    for piece in pieces:
        _make(prefix, piece)
    settings = place.hb / "conf.d"
    try:
        settings.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise WriteError(settings, error) from error
    replace_file(settings / SETTING, f"[hb]\nopenha_tree = {prefix}\n".encode(), mode=0o644)
    return record


def switch_off(place: Root, prefix: Optional[Path] = None) -> Record:
    """Remove the tree from the daemon's settings; after a reload the daemon stops writing to it."""
    # `prefix`: where the user expects the tree; None for wherever it is. Raises CompatError, and changes
    # nothing, if there is no tree, or it is elsewhere.
    record = read_record(place)
    if record is None:
        raise CompatError("no tree with OpenHA's layout is laid out here (hbmgr compat install makes one)")
    if prefix is not None and prefix.absolute() != record.prefix:
        raise CompatError(f"the tree is at {record.prefix}, not at {prefix}; nothing was changed")
    (place.hb / "conf.d" / SETTING).unlink(missing_ok=True)
    return record


def remove(place: Root, record: Record) -> List[str]:
    """Delete the recorded entries of the tree; call this after `disable_tree` and the daemon's reload."""
    # An entry that was changed since, or contains foreign files, stays; a line is returned for each.
    prefix = record.prefix
    kept: List[str] = []
    services = prefix / "services"
    with contextlib.suppress(OSError):
        for directory in sorted(
            path for path in services.iterdir() if path.is_dir() and not path.is_symlink()
        ):
            with contextlib.suppress(OSError):
                remove_state_files(prefix, directory.name)
    for path, kind, mark in reversed(record.pieces):
        where = prefix / path
        if not os.path.lexists(where):
            continue
        if kind is not PieceKind.DIRECTORY and not _is_ours(where, kind, mark):
            kept.append(f"{where}: changed since it was made: left there")
            continue
        try:
            if kind is PieceKind.DIRECTORY:
                where.rmdir()
            else:
                where.unlink()
        except OSError as error:
            kept.append(f"{where}: left there: {error.strerror}")
    (place.var / RECORD).unlink(missing_ok=True)
    return kept


# -- what is there ------------------------------------------------------------------------


def _refuse_others(prefix: Path, pieces: Sequence[Piece], before: Optional[Record]) -> None:
    """Refuse to install if files that we did not create would be overwritten."""
    if (prefix / C_PROGRAM).exists():
        raise CompatError(
            f"{prefix / C_PROGRAM}: OpenHA itself is installed there: remove its package first (hbmgr import "
            f"{prefix} takes its configuration over), or choose another --prefix; nothing was changed"
        )
    known = {path: (kind, mark) for path, kind, mark in before.pieces} if before else {}
    for piece in pieces:
        where = prefix / piece.path
        if not os.path.lexists(where):
            continue
        if piece.kind is PieceKind.DIRECTORY:
            if where.is_dir() and (not piece.path or piece.path in known or not any(where.iterdir())):
                continue
        elif _is_ours(where, piece.kind, piece.mark):
            continue
        elif piece.path in known and _is_ours(where, *known[piece.path]):
            continue  # installed by an earlier version
        raise CompatError(
            f"{where} is there and is not as hbmgr compat install makes it: move it away, or choose another "
            "--prefix; nothing was changed"
        )


def _is_ours(where: Path, kind: PieceKind, mark: str) -> bool:
    """Tell whether a file or link is unchanged since we created it."""
    try:
        if kind is PieceKind.LINK:
            return where.is_symlink() and str(where.readlink()) == mark
        return not where.is_symlink() and hashlib.sha256(where.read_bytes()).hexdigest() == mark
    except OSError:
        return False


def _make(prefix: Path, piece: Piece) -> None:
    where = prefix / piece.path
    try:
        if piece.kind is PieceKind.DIRECTORY:
            where.mkdir(mode=0o755, parents=True, exist_ok=True)
        elif piece.kind is PieceKind.FILE:
            replace_file(where, piece.content, piece.mode)
        elif not _is_ours(where, piece.kind, piece.mark):
            where.unlink(missing_ok=True)
            where.symlink_to(piece.target)
    except OSError as error:
        raise WriteError(where, error) from error


def read_record(place: Root) -> Optional[Record]:
    """Return the record of the installed tree, None if there is none; CompatError if it is unreadable."""
    path = place.var / RECORD
    try:
        fields: Dict[str, Any] = json.loads(path.read_text(encoding="utf-8"))
        pieces = tuple((str(p), PieceKind(kind), str(mark)) for p, kind, mark in fields["pieces"])
        return Record(Path(fields["prefix"]), pieces)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise CompatError(f"{path}: cannot be read: {error}: nobody can tell what was made") from error


def _write_record(place: Root, record: Record) -> None:
    fields = {
        "prefix": str(record.prefix),
        "pieces": [[path, kind.value, mark] for path, kind, mark in record.pieces],
    }
    replace_file(place.var / RECORD, (json.dumps(fields, indent=1) + "\n").encode(), mode=0o644)
