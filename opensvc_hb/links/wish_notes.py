"""Notes, which follow the entries of a table: the services' targets, and the digests of their files.

A target (`wish`) has texts of any length, for which an entry of format version 1 has no room. A note is an
entry with a special flag: its name is a piece of text that is no service's name, and its first two numbers
are its service's position in the table and the target's count. The positions after the last service
carry, in this order: the digests of all files, why services cannot start (a line each, after the service's
position), when the files were written, where services were switched to, requests for a switch, the
monitor's moves, and failed starts. Release 0.1.0 ignores notes as unknown services; later releases ignore
unknown positions.

Notes rarely change: encoder and decoder cache the last ones. Called by `table_bytes`, under its locks.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import chain
from typing import Dict, List, Mapping, Optional, Sequence

from opensvc_hb.core.messages import FILE_MARK_CHARS, Table
from opensvc_hb.core.states import State
from opensvc_hb.core.target import TargetOrder, TargetState
from opensvc_hb.links.beat_bytes import MalformedError
from opensvc_hb.links.number_bytes import number, number_at

NOTE = 0x80  # the flag that marks a note

_NAME = b"\x01"  # the first byte of a note's name; the text follows it
_NAME_MAX_BYTES = 63
_FIELDS = 5
_NO_MARK = "." * FILE_MARK_CHARS
_LINE_MAX = 20  # a position and a time of ten digits
_WORDS = {word.value: word for word in TargetState}


class NotesEncoder:
    """Makes the notes of one node's tables."""

    def __init__(self) -> None:
        self._wishes: List[Optional[TargetOrder]] = []
        self._notes: List[bytes] = []

    def encode(self, table: Table) -> List[bytes]:
        """Encode a table's notes (targets, file digests and more), split into pieces as needed."""
        wishes = [entry.wish for entry in table]
        if wishes != self._wishes:
            self._notes = [note for place, wish in enumerate(wishes) if wish for note in _notes(place, wish)]
            self._wishes = wishes
        marks = "".join([entry.file or _NO_MARK for entry in table])
        texts = (
            marks if any(entry.file for entry in table) else "",
            _lines([entry.unable for entry in table]),
            _lines([entry.file_at for entry in table]),
            _lines([entry.handed_to for entry in table]),
            _lines([entry.asks for entry in table]),
            _lines([entry.monitor_moves for entry in table]),
            _lines([int(entry.start_failed) for entry in table]),
        )
        behind = (_notes_behind(place, text) for place, text in enumerate(texts, start=len(table)))
        return list(chain(self._notes, *behind))


class NotesDecoder:
    """Reads the notes of another node's tables."""

    def __init__(self) -> None:
        self._data = b""
        self._said: Mapping[int, bytes] = {}

    def decode(self, data: bytes, count: int) -> Mapping[int, bytes]:
        """Return the notes by the position of their service, for `wish_of`."""
        # Raises MalformedError or IndexError if the bytes are not valid notes.
        if data != self._data:
            self._said = _read(data, count)
            self._data = data
        return self._said


def wish_of(said: bytes) -> Optional[TargetOrder]:
    """Return the target in a note; None if there is none, or only a later release knows it."""
    if not said:
        return None
    count, at = number_at(said, 0)
    fields = said[at:].decode("utf-8", "replace").split("\n")
    if fields[0] not in _WORDS:
        return None
    if len(fields) != _FIELDS:
        raise MalformedError("a note says no wish")
    word, node, who, wall, reason = fields
    return TargetOrder(_WORDS[word], count, node, who, reason, wall)


def marks_of(said: bytes, count: int) -> List[str]:
    """Return the file digests of `count` services; "" for each unknown digest."""
    text = said[1:].decode("utf-8", "replace")  # skip the count, which is 0
    if len(text) != count * FILE_MARK_CHARS:
        return [""] * count
    marks = [text[at : at + FILE_MARK_CHARS] for at in range(0, len(text), FILE_MARK_CHARS)]
    return ["" if mark == _NO_MARK else mark for mark in marks]


def lines_of(said: bytes) -> Dict[int, str]:
    """Return texts by service position: why the service cannot start, where it was handed, what is asked."""
    lines = (line.partition(" ") for line in said[1:].decode("utf-8", "replace").split("\n"))
    return {int(place): why for place, _, why in lines if place.isdecimal()}


def times_of(said: bytes, count: int) -> List[int]:
    """Return a number for each of `count` services, such as its file's time; 0 for each unknown number."""
    times = [0] * count
    for line in said[1:].decode("utf-8", "replace").split("\n"):
        place, _, at = line.partition(" ")
        is_right = place.isdecimal() and at.isdecimal() and len(line) <= _LINE_MAX
        if is_right and int(place) < count:
            times[int(place)] = int(at)
    return times


def _lines(values: Sequence[object]) -> str:
    return "\n".join([f"{place} {value}" for place, value in enumerate(values) if value])


@lru_cache(maxsize=16)
def _notes_behind(place: int, text: str) -> List[bytes]:
    return _pieces(place, 0, text.encode())


def _notes(place: int, wish: TargetOrder) -> List[bytes]:
    text = "\n".join((wish.word.value, wish.node, wish.who, wish.wall, wish.reason))
    return _pieces(place, wish.count, text.encode())


def _pieces(place: int, count: int, text: bytes) -> List[bytes]:
    behind = bytes([NOTE | int(State.STOPPED)]) + number(place) + number(count) + number(0)
    notes = []
    while text:
        end = min(len(text), _NAME_MAX_BYTES - len(_NAME))
        while end < len(text) and text[end] & 0xC0 == 0x80:  # do not split a UTF-8 character
            end -= 1
        notes.append(bytes([0, len(_NAME) + end]) + _NAME + text[:end] + behind)
        text = text[end:]
    return notes


def _read(data: bytes, count: int) -> Mapping[int, bytes]:
    said: Dict[int, bytes] = {}
    at = 0
    for _ in range(count):
        text_at, flags_at = at + 2 + len(_NAME), at + 2 + data[at + 1]
        if data[at] or not data[flags_at] & NOTE:
            raise MalformedError("a service stands among the notes")
        place, count_at = number_at(data, flags_at + 1)
        _count, count_end = number_at(data, count_at)
        _spare, at = number_at(data, count_end)
        said[place] = said.get(place, data[count_at:count_end]) + data[text_at:flags_at]
    if at != len(data):
        raise MalformedError("bytes are left behind the notes")
    return said
