"""A small file with one typed value, which a later process reads.

    StateFile(f"{root.run}/{svcname}.hangs", list[Hang]).read(default=[])

A reader sees the old value or the new one, never a part and never none. A missing, unreadable or damaged file
reads as the caller's default. Bytes, a text and an enum's value are stored as they are, and all else as JSON.
The upgraded code reads what a running release has left, so a file's name and type are a format.
"""

import contextlib
import enum
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Generic, TypeVar, get_args

from opensvc_hb.node.atomic_file import remove_file, write_whole
from opensvc_hb.node.json_records import from_json, to_json

Value = TypeVar("Value")
Default = TypeVar("Default")


class StateFile(Generic[Value]):
    """The file at `path`. Its folder is made when it is needed."""

    def __init__(
        self,
        path: str | Path,
        value_type: Callable[..., Value],
        *,
        mode: int = 0o644,
        durable: bool = False,  # whether each change must survive a power cut; never needed in /run
        as_words: bool = False,  # a tuple of numbers and single words is stored with blanks between them
    ) -> None:
        self.path = os.fspath(path)  # pathlib is too slow for the files of each start and status
        self._type: Any = value_type
        self._mode = mode
        self._durable = durable
        self._as_words = as_words

    def exists(self) -> bool:
        return os.path.lexists(self.path)

    def read(self, default: Default) -> Value | Default:
        try:
            with open(self.path, "rb", buffering=0) as file:  # noqa: PTH123  # faster than pathlib
                value: Value = self._decode(file.readall())
        except (OSError, ValueError):
            return default
        return value

    def write(self, value: Value) -> None:
        """Replace the value; after an OSError the old one stays."""
        content = self._encode(value)
        try:
            write_whole(self.path, content, self._mode, durable=self._durable)
        except FileNotFoundError:
            Path(self.path).parent.mkdir(parents=True, exist_ok=True)
            write_whole(self.path, content, self._mode, durable=self._durable)

    def remove(self) -> None:
        """Remove the file, if it exists; raises OSError."""
        if self._durable:
            remove_file(Path(self.path))
            return
        with contextlib.suppress(FileNotFoundError):
            os.unlink(self.path)  # noqa: PTH108  # faster than pathlib

    def try_write(self, value: Value) -> None:
        """For a value whose loss does less harm than a failure: a full disk has an alarm of its own."""
        with contextlib.suppress(OSError):
            self.write(value)

    def try_remove(self) -> None:
        with contextlib.suppress(OSError):
            self.remove()

    def _encode(self, value: Any) -> bytes:
        if isinstance(value, enum.Enum):
            value = value.value
        elif self._as_words:
            value = " ".join(map(str, value))
        return os.fsencode(value if isinstance(value, (str, bytes)) else to_json(value))

    def _decode(self, content: bytes) -> Any:
        if self._type is bytes:
            return content
        text = os.fsdecode(content).rstrip("\n")
        if self._as_words:
            return tuple(kind(word) for kind, word in zip(get_args(self._type), text.split(), strict=True))
        is_text = self._type is str or isinstance(self._type, enum.EnumType)
        return self._type(text) if is_text else from_json(self._type, text)
