"""What does a text file say, however it was saved?

The one reader of bytes for every file that an operator writes: the cluster's files, its key, hb.conf,
node.conf and services' files. Byte-order marks, UTF-16 and the line ends of every system are read. What
cannot be read as it stands is refused with its line, and with what to do: `character_error` finds the bytes
of another code page and the characters that nobody sees, in whatever counts. Comments may hold both, so that
the readers of columns and of sections ask it about the rest of a line only.

Pure but for `read` and `read_bytes`. A file that is long is refused: none of these is.
"""

from __future__ import annotations

import codecs
import os
import re
import stat
from pathlib import Path
from typing import Match, NamedTuple, Optional, Union

from opensvc_hb.errors import ConfigurationError

MAX_BYTES = 1 << 20
LINES_MAX = 20_000  # a longer file is surely no configuration, and would take a minute to parse
_CHUNK_BYTES = 1 << 16

_BOMS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # must precede UTF-16, whose BOM is a prefix of this one
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_BOM = "\ufeff"
_DOS_EOF = "\x1a"  # the end-of-file character of old DOS editors
_INVISIBLE_CATEGORIES = frozenset({"Cc", "Cf", "Zl", "Zp", "Zs"})
# Characters that Unicode classes as letters or symbols, but that are displayed as blanks.
_BLANK_LETTERS = frozenset("\u115f\u1160\u2800\u3164\uffa0")
_ASCII_NAMES = {0: "NUL", 8: "backspace", 27: "escape", 127: "delete"}
_PLAIN_ASCII = re.compile(r"[\t\n -~]*\Z")
_LONE_CR = re.compile("\r(?!\n)")
_NOT_UTF_8 = re.compile("[\udc80-\udcff]+")


class TextFile(NamedTuple):
    """A file's text, with the encoding and line ends needed to save it in the same format."""

    # the decoded content: lines end with LF or CR LF, and undecodable bytes are kept as lone surrogates
    text: str
    encoding: str = "utf-8"  # the file's encoding
    bom: bytes = b""  # the file's byte-order mark
    has_cr_line_ends: bool = False  # the file's lines end with a carriage return alone

    def to_bytes(self, text: str) -> bytes:
        """Encode `text` with this file's encoding, byte-order mark and line ends."""
        if self.has_cr_line_ends:
            text = text.replace("\n", "\r")
        error_handler = "surrogateescape" if self.encoding == "utf-8" else "strict"
        return self.bom + text.encode(self.encoding, error_handler)


def decode(file_bytes: bytes, path: str) -> TextFile:
    # Raises ConfigurationError if the content is not text.
    encoding, bom = _encoding_of(file_bytes)
    after_bom = file_bytes[len(bom) :]
    try:
        decoded_text = after_bom.decode(encoding, "surrogateescape" if encoding == "utf-8" else "strict")
    except UnicodeDecodeError:
        problem = f"looks like {encoding[:6].upper()} and is damaged: save it as UTF-8"
        raise ConfigurationError(path, 0, "", problem) from None
    while decoded_text.startswith(_BOM):  # joined or twice-saved files can have several BOMs
        decoded_text = decoded_text[1:]
        bom = bom + _BOM.encode(encoding)
    if "\0" in decoded_text:
        problem = "holds zero bytes: it is no text, or was damaged when the node lost power; copy it again"
        raise ConfigurationError(path, decoded_text.count("\n", 0, decoded_text.index("\0")) + 1, "", problem)
    has_cr_line_ends = "\r" in decoded_text and "\n" not in decoded_text
    return TextFile(_LONE_CR.sub("\n", decoded_text).rstrip(_DOS_EOF), encoding, bom, has_cr_line_ends)


def _encoding_of(file_bytes: bytes) -> tuple[str, bytes]:
    for bom, encoding in _BOMS:
        if file_bytes.startswith(bom):
            return encoding, bom
    # Detect UTF-16 without a BOM: in ASCII text, every other byte is then zero.
    first_bytes = file_bytes[:200]
    if len(first_bytes) >= 4 and not any(first_bytes[1::2]) and all(first_bytes[0::2]):
        return "utf-16-le", b""
    if len(first_bytes) >= 4 and not any(first_bytes[0::2]) and all(first_bytes[1::2]):
        return "utf-16-be", b""
    return "utf-8", b""


def read_bytes(path: Union[str, Path], display_name: str = "") -> bytes:
    """Return the content of a regular file; a pipe or a device is refused without blocking."""
    # `display_name`: replaces the path in messages. Raises FileNotFoundError if the file is missing, and
    # ConfigurationError if it is unreadable, not a regular file, or too long.
    name = display_name or str(path)
    try:
        file_fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            if not stat.S_ISREG(os.fstat(file_fd).st_mode):
                raise ConfigurationError(name, 0, "", "is not a regular file")
            return check_size(_read_chunks(file_fd), name)
        finally:
            os.close(file_fd)
    except FileNotFoundError:
        raise
    except OSError as error:
        raise ConfigurationError(name, 0, "", f"cannot be read: {error.strerror}") from error


def _read_chunks(file_fd: int) -> bytes:
    """Read a file in chunks; one buffer of the maximum size would be ten times slower for short files."""
    file_bytes = chunk = os.read(file_fd, _CHUNK_BYTES)
    while chunk and len(file_bytes) <= MAX_BYTES:
        chunk = os.read(file_fd, _CHUNK_BYTES)
        file_bytes += chunk
    return file_bytes


def check_size(file_bytes: bytes, path: str) -> bytes:
    # Raises ConfigurationError if the content is too long for a configuration file.
    if len(file_bytes) > MAX_BYTES:
        raise ConfigurationError(path, 0, "", f"is longer than {MAX_BYTES >> 20} MiB: this is another file")
    return file_bytes


def line_count_error(text: str, path: str) -> Optional[ConfigurationError]:
    """Return an error if a text has too many lines; the last line counts with or without its line end."""
    if text.removesuffix("\n").count("\n") < LINES_MAX:
        return None
    return ConfigurationError(path, LINES_MAX, "", f"has more than {LINES_MAX} lines: this is another file")


def read(path: Path, display_name: str = "") -> TextFile:
    """Read and decode a file; raises FileNotFoundError or ConfigurationError."""
    return decode(read_bytes(path, display_name), display_name or str(path))


def character_error(text: str, allowed_categories: tuple[str, ...] = ()) -> str:
    """Return an error message if a text has invisible characters or is not UTF-8; otherwise ""."""
    # `allowed_categories`: the Unicode categories to accept: `Zs` for blanks other than the space, `Cf` for
    # joiners.
    if _PLAIN_ASCII.match(text):
        return ""
    import unicodedata

    for char in text:
        code_point = ord(char)
        if 0xD800 <= code_point < 0xE000:
            return (
                "is not UTF-8 text: save the file as UTF-8, "
                "or convert it: iconv -f ISO-8859-1 -t UTF-8 FILE > NEW"
            )
        category = unicodedata.category(char)
        if char in "\t\n " or category in allowed_categories:
            continue
        if category in _INVISIBLE_CATEGORIES or char in _BLANK_LETTERS:
            char_name = unicodedata.name(char, _ASCII_NAMES.get(code_point, "control character")).lower()
            return f"holds an invisible character, U+{code_point:04X} ({char_name}): type this again"
    return ""


def decode_legacy_text(text: str) -> str:
    """Return free text with any bytes that are not UTF-8 decoded as Windows-1252.

    Nothing depends on it, so no service is refused for the accent in its description.
    """
    return text if text.isascii() else _NOT_UTF_8.sub(_decode_cp1252, text)


def _decode_cp1252(match: Match[str]) -> str:
    return match[0].encode("utf-8", "surrogateescape").decode("cp1252", "replace")


def find_lookalike_char(text: str) -> str:
    """Return the code and name of the first character that imitates an ASCII letter; "" for none."""
    # Suspect characters are full-width ones, and Cyrillic or Greek letters in a word with Latin letters.
    if text.isascii():
        return ""
    import unicodedata

    for word in re.findall(r"[^\W\d_]+", text):
        has_latin = any(char.isascii() for char in word)
        for char in word:
            name = unicodedata.name(char, "")
            if name.startswith("FULLWIDTH ") or (has_latin and name.startswith(("CYRILLIC ", "GREEK "))):
                return f"U+{ord(char):04X} ({name.lower()})"
    return ""


def non_ascii_hint(text: str) -> str:
    """Return a suffix for an error message that names the first non-ASCII character; "" for none."""
    char = next((char for char in text if not char.isascii()), "")
    if not char:
        return ""
    import unicodedata

    return f": U+{ord(char):04X} ({unicodedata.name(char, 'no letter').lower()}) is in it"


def split_columns(file_text: str) -> list[tuple[int, tuple[str, ...]]]:
    """Return the line number and the columns of each line that is not blank or a comment."""
    # Columns are separated by blanks; quotes around a column, and a comma after it, are dropped. A column
    # that begins with `#` or `;` opens a comment.
    table_rows: list[tuple[int, tuple[str, ...]]] = []
    for line_number, line in enumerate(file_text.split("\n"), start=1):
        columns = line.split()
        if not columns:
            continue
        n_columns = next((index for index, column in enumerate(columns) if column[0] in "#;"), len(columns))
        if n_columns:
            table_rows.append((line_number, tuple(map(_strip_column, columns[:n_columns]))))
    return table_rows


def _strip_column(column: str) -> str:
    """Return a column without a trailing comma and quotes."""
    if column[-1] not in ",\"'":
        return column
    text = column.rstrip(",")
    return text[1:-1] if len(text) > 2 and text[0] == text[-1] and text[0] in "\"'" else text or column
