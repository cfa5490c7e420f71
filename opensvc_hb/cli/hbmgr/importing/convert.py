"""hbmgr import: OpenHA's nodes, monitor and services in our grammar, line for line.

Text that OpenHA ignores becomes a comment and is reported. Text that OpenHA accepts and we refuse is an error
that says what to write instead. Line numbers are preserved, so that an error names the original line.
"""

from __future__ import annotations

from pathlib import Path
from typing import Callable, List, Optional

from opensvc_hb.agent.service_file.text import set_value
from opensvc_hb.core.config import LinkType
from opensvc_hb.daemon.configuration.settings import SECTION
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.services_table import COLUMNS
from opensvc_hb.text_file import decode

_COLUMNS_OF = {
    kind.value: 5 if kind.is_disk else 6
    for kind in (LinkType.NET, LinkType.UNICAST, LinkType.DIO, LinkType.DISK)
}


class ImportFindings:
    """Collects the errors and notes of an import. Owned by `make_plan`."""

    def __init__(self) -> None:
        self.errors: List[ConfigurationError] = []
        self.notes: List[str] = []

    def note(self, path: Path, line: int, what: str) -> None:
        """Add a note that does not block the import; line 0 means the whole file."""
        self.notes.append(f"{path}:{line}: {what}" if line else f"{path}: {what}")

    def error(self, path: Path, line: int, where: str, what: str) -> None:
        """Add an error that blocks the import; `where` is the column or field, "" for none."""
        self.errors.append(ConfigurationError(str(path), line, where, what))


def with_both_protocols(content: bytes) -> bytes:
    """Return hb.conf with `protocol = both`; all other lines and comments are preserved."""
    try:
        text = decode(content, "hb.conf").text
        return _text(set_value(text, SECTION, "protocol", "both", may_add_section=True))
    except HbError:  # the next reader reports the error
        return content


def _text(text: str) -> bytes:
    return text.encode("utf-8", "surrogateescape")


def read_or_tell(path: Path, found: ImportFindings) -> Optional[bytes]:
    """Return a file's content; None if it is missing or unreadable. The latter is added as an error."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        found.error(path, 0, "", f"cannot be read: {error.strerror}")
        return None


_ConvertLine = Callable[[Path, int, str, ImportFindings], str]


def converted(
    path: Path, convert: _ConvertLine, found: ImportFindings, required: bool = True
) -> Optional[bytes]:
    """Convert an OpenHA file to our syntax, line by line; return None if it cannot be read."""
    content = read_or_tell(path, found)
    if content is None:
        if required and not any(error.path == str(path) for error in found.errors):
            found.error(path, 0, "", "does not exist: OpenHA does not run without it")
        return None if required else b""
    try:
        text_there = decode(content, str(path)).text
    except ConfigurationError as error:
        found.errors.append(error)
        return None
    converted = []
    for number, raw in enumerate(text_there.removesuffix("\n").split("\n") if text_there else [], start=1):
        line = raw.rstrip()
        text = line.strip()
        converted.append(line if not text or text.startswith("#") else convert(path, number, line, found))
        if text.startswith("#"):
            found.note(path, number, "a comment: it stays one here; OpenHA takes it for an entry")
    return _text("".join(f"{line}\n" for line in converted))


def node_line(path: Path, number: int, line: str, found: ImportFindings) -> str:
    """Return a line of `nodes`."""
    name, *others = line.split()
    if others:
        found.note(path, number, f"only the first column counts, as in OpenHA: {name}")
    _must_be_lower_case(path, number, "node", name, found)
    return name


def _must_be_lower_case(path: Path, number: int, where: str, name: str, found: ImportFindings) -> None:
    if name != name.lower():
        what = (
            f"{name} has capital letters: nodes are named in lower case here, and OpenHA on the other node "
            f"compares letter by letter: name the host {name.lower()} first, in all files of both nodes"
        )
        found.error(path, number, where, what)


def monitor_line(path: Path, number: int, line: str, found: ImportFindings) -> str:
    """Return a line of `monitor`."""
    columns = line.split()
    kind = columns[1] if len(columns) > 1 else ""
    wanted = _COLUMNS_OF.get(kind)
    if wanted is None:
        found.note(path, number, f"left out: OpenHA ignores a line of type '{kind}', too")
        return f"# left out by import: {line.strip()}"
    _must_be_lower_case(path, number, "node", columns[0], found)
    if len(columns) > wanted:
        extra = " ".join(columns[wanted:])
        found.note(path, number, f"'{extra}' is left out: OpenHA ignores what follows the timeout, too")
    return " ".join(columns[:wanted])


def service_line(path: Path, number: int, line: str, found: ImportFindings) -> str:
    """Return a line of `services`."""
    columns = line.split()
    if line[0] in " \t":
        found.note(path, number, f"begins with a blank: OpenHA reads no name there, here it is {columns[0]}")
    for where, index in (("primary", 2), ("secondary", 3)):
        if len(columns) > index:
            _must_be_lower_case(path, number, where, columns[index], found)
    if len(columns) > len(COLUMNS):
        extra = " ".join(columns[len(COLUMNS) :])
        found.note(path, number, f"'{extra}' is left out: OpenHA ignores what follows the check script, too")
    return "\t".join(columns[: len(COLUMNS)])
