"""hbmgr import: OpenHA's nodes, monitor and services in our grammar, line for line.

Text that OpenHA ignores becomes a comment and is reported. Text that OpenHA accepts and we refuse is an error
that says what to write instead. Line numbers are preserved, so that an error names the original line.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.agent.config.edit_text import set_value
from opensvc_hb.cli.hbmgr.importing.source import OpenHaSetup
from opensvc_hb.daemon.configuration.settings import HB_SECTION
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import COLUMN_NAMES
from opensvc_hb.parsing import text_file
from opensvc_hb.parsing.text_file import decode

_COLUMN_COUNTS = {"net": 6, "unicast": 6, "dio": 5, "disk": 5}  # the number of columns for each link type


@dataclass(frozen=True)
class ImportDraft:
    """An import while `make_plan` plans it: its subject, and the errors and notes so far."""

    source: OpenHaSetup
    root: Root  # this node's directory tree; it is not written while planning
    node: str  # the name of this node
    openha_runs: bool  # True if OpenHA's daemons still run on this node
    errors: list[ConfigurationError]
    notes: list[str]

    def note(self, path: Path, line: int, message: str) -> None:
        """Add a note that does not block the import; line 0 means the whole file."""
        self.notes.append(f"{path}:{line}: {message}" if line else f"{path}: {message}")

    def error(self, path: Path, line: int, column_name: str, message: str) -> None:
        """Add an error that blocks the import; `column_name` is the column or field, "" for none."""
        self.errors.append(ConfigurationError(str(path), line, column_name, message))


def with_both_protocols(file_bytes: bytes) -> bytes:
    """Return hb.conf with `protocol = both`; all other lines and comments are preserved."""
    try:
        text = decode(file_bytes, "hb.conf")
        return text_file.encode(set_value(text, HB_SECTION, "protocol", "both", may_add_section=True))
    except HbError:  # the syntax error is reported when hb.conf is parsed later
        return file_bytes


def read_or_report(path: Path, import_draft: ImportDraft) -> bytes | None:
    """Return a file's content; None if it is missing or unreadable. The latter is added as an error."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        import_draft.error(path, 0, "", f"cannot be read: {error.strerror}")
        return None


_Convert = Callable[[Path, int, str, ImportDraft], str]


def convert_file(path: Path, convert: _Convert, draft: ImportDraft, required: bool = True) -> bytes | None:
    """Convert an OpenHA file to our syntax, line by line; return None if it cannot be read."""
    file_bytes = read_or_report(path, draft)
    if file_bytes is None:
        if required and not any(error.path == str(path) for error in draft.errors):
            draft.error(path, 0, "", "does not exist: OpenHA does not run without it")
        return None if required else b""
    try:
        source_text = decode(file_bytes, str(path))
    except ConfigurationError as error:
        draft.errors.append(error)
        return None
    lines = []
    for lineno, raw in enumerate(source_text.removesuffix("\n").split("\n") if source_text else [], start=1):
        line = raw.rstrip()
        stripped = line.strip()
        lines.append(line if not stripped or stripped.startswith("#") else convert(path, lineno, line, draft))
        if stripped.startswith("#"):
            draft.note(path, lineno, "a comment: it stays one here; OpenHA takes it for an entry")
    return text_file.encode("".join(f"{line}\n" for line in lines))


def convert_node_line(path: Path, line_number: int, line: str, import_draft: ImportDraft) -> str:
    name, *extra_columns = line.split()
    if extra_columns:
        import_draft.note(path, line_number, f"only the first column counts, as in OpenHA: {name}")
    _must_be_lower_case(path, line_number, "node", name, import_draft)
    return name


def _must_be_lower_case(path: Path, line_number: int, column: str, name: str, draft: ImportDraft) -> None:
    if name != name.lower():
        message = (
            f"{name} has capital letters: nodes are named in lower case here, and OpenHA on the other node "
            f"compares letter by letter: name the host {name.lower()} first, in all files of both nodes"
        )
        draft.error(path, line_number, column, message)


def convert_monitor_line(path: Path, lineno: int, line: str, draft: ImportDraft) -> str:
    columns = line.split()
    link_type = columns[1] if len(columns) > 1 else ""
    column_count = _COLUMN_COUNTS.get(link_type)
    if column_count is None:
        draft.note(path, lineno, f"left out: OpenHA ignores a line of type '{link_type}', too")
        return f"# left out by import: {line.strip()}"
    _must_be_lower_case(path, lineno, "node", columns[0], draft)
    if len(columns) > column_count:
        extra_text = " ".join(columns[column_count:])
        draft.note(path, lineno, f"'{extra_text}' is left out: OpenHA ignores what follows the timeout, too")
    return " ".join(columns[:column_count])


def convert_service_line(path: Path, lineno: int, line: str, draft: ImportDraft) -> str:
    columns = line.split()
    if line[0] in " \t":
        draft.note(path, lineno, f"begins with a blank: OpenHA reads no name there, here it is {columns[0]}")
    for column_name, column_index in (("primary", 2), ("secondary", 3)):
        if len(columns) > column_index:
            _must_be_lower_case(path, lineno, column_name, columns[column_index], draft)
    if len(columns) > len(COLUMN_NAMES):
        extra = " ".join(columns[len(COLUMN_NAMES) :])
        draft.note(path, lineno, f"'{extra}' is left out: OpenHA ignores what follows the check script, too")
    return "\t".join(columns[: len(COLUMN_NAMES)])
