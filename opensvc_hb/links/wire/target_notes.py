"""Notes, which follow the entries of a table: the services' targets, and the digests of their files.

A target (`wish`) has texts of any length, for which an entry of format version 1 has no room. A note is an
entry with a special flag: its name is a piece of text that is no service's name, and its first two numbers
are its service's position in the table and the target's count. The positions after the last service
carry, in this order: the digests of all files, why services cannot start (a line each, after the service's
position), when the files were written, where services were switched to, requests for a switch, the
monitor's moves, failed starts, and the rest of `_LINE_FIELDS`. A release ignores unknown positions.

Notes rarely change: encoder and decoder cache the last ones. Called by `table`, under its locks.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import chain
from operator import attrgetter
from typing import Any

from opensvc_hb.core.model.messages import FILE_DIGEST_CHARS, Table
from opensvc_hb.core.model.standby import StandbyOrders
from opensvc_hb.core.model.states import State
from opensvc_hb.core.model.target import TargetOrder, TargetState
from opensvc_hb.links.wire.head import MalformedError
from opensvc_hb.links.wire.varint import decode_varint, varint
from opensvc_hb.node.json_records import from_json

NOTE_FLAG = 0x80  # marks a table entry as a note (extra data) rather than a service
STANDBY_POSITION = 1 << 20  # the position of the note with the standby orders; beyond any real table

_NOTE_PREFIX = b"\x01"  # the first byte of a note's name; the text follows it
_NAME_MAX_BYTES = 63
_TARGET_FIELD_COUNT = 5
_NO_DIGEST = "." * FILE_DIGEST_CHARS
_NUMBER_DIGITS_MAX = 18
# The fields of `Entry` that are sent in notes after the file digests, with their types; a line per service.
_LINE_FIELDS = {"problem": str, "file_mtime": int, "switchover_to": str, "switch_request": str}
_LINE_FIELDS |= {"monitor_moves": int, "start_failed": bool}
_LINE_FIELDS |= {"unproven_check": str, "check_request": int, "check_answer": int}
_LINE_FIELDS |= {"followers": str, "stops_children": bool}
_LINE_FIELDS |= {"has_down_resource": bool, "file_unsent_to": str}
_LINE_FIELDS |= {"disk_question": int, "disk_answer": int}
_LINE_FIELDS |= {"refused_node": str, "refused_sequence": int, "why_refused": str}
_LINE_FIELDS |= {"has_copies": bool, "copy_gaps": str, "locks_out": bool}
_LINE_FIELDS |= {"replica_stamps": str, "after_boot": bool}
_TARGET_STATES = {state.value: state for state in TargetState}


class NotesEncoder:
    """Makes the notes of one node's tables."""

    def __init__(self) -> None:
        self._last_targets: list[TargetOrder | None] = []
        self._notes: list[bytes] = []

    def encode(self, table: Table, standby: StandbyOrders) -> list[bytes]:
        """Encode a table's notes (targets, file digests and more), split into pieces as needed."""
        orders = [entry.target for entry in table]
        if orders != self._last_targets:
            notes: list[bytes] = []
            for index, goal in enumerate(orders):
                if goal:
                    notes += _encode(index, goal)
            self._notes = notes
            self._last_targets = orders
        file_digests = "".join([entry.file_digest or _NO_DIGEST for entry in table])
        field_texts = (_format_lines(map(attrgetter(name), table)) for name in _LINE_FIELDS)
        extra_texts = (file_digests if any(entry.file_digest for entry in table) else "", *field_texts)
        extra_notes = (_text_notes(index, text) for index, text in enumerate(extra_texts, start=len(table)))
        standby_notes = _text_notes(STANDBY_POSITION, json.dumps(standby) if standby else "")
        return list(chain(self._notes, *extra_notes, standby_notes))


class NotesDecoder:
    """Reads the notes of another node's tables."""

    def __init__(self) -> None:
        self._last_bytes = b""
        self._last_notes: Mapping[int, bytes] = {}

    def decode(self, note_bytes: bytes, entry_count: int) -> Mapping[int, bytes]:
        """Return the notes by the position of their service, for `decode_target`."""
        # Raises MalformedError or IndexError if the bytes are not valid notes.
        if note_bytes != self._last_bytes:
            self._last_notes = _decode_notes(note_bytes, entry_count)
            self._last_bytes = note_bytes
        return self._last_notes


def decode_target(note: bytes) -> TargetOrder | None:
    """Return the target in a note; None if there is none, or only a later release knows it."""
    if not note:
        return None
    order_number, position = decode_varint(note, 0)
    order_fields = note[position:].decode("utf-8", "replace").split("\n")
    if order_fields[0] not in _TARGET_STATES:
        return None
    if len(order_fields) != _TARGET_FIELD_COUNT:
        raise MalformedError("a note says no wish")
    state, node, requester, wall_time, reason = order_fields
    return TargetOrder(_TARGET_STATES[state], order_number, node, requester, reason, wall_time)


def parse_standby(note: bytes) -> StandbyOrders:
    try:
        return from_json(StandbyOrders, note[1:] or b"[]")
    except (LookupError, ValueError, TypeError, OverflowError, RecursionError):
        raise MalformedError("a note has no valid standby orders") from None


def texts_by_service(notes: Mapping[int, bytes], service_count: int) -> Iterator[tuple[str, ...]]:
    """Return for each service its file's digest and its `_LINE_FIELDS`; "" for each unknown."""
    # Each of these notes begins with a zero byte (an unused counter), which is skipped.
    note_positions = range(service_count, service_count + 1 + len(_LINE_FIELDS))
    digests_note, *field_notes = (notes.get(position, b"")[1:] for position in note_positions)
    columns = [_field_column(note, service_count) for note in field_notes]
    return zip(_digest_column(digests_note, service_count), *columns)


@lru_cache(maxsize=4)
def _digest_column(note: bytes, service_count: int) -> tuple[str, ...]:
    text = note.decode("utf-8", "replace")
    if len(text) != service_count * FILE_DIGEST_CHARS:
        return ("",) * service_count
    digests = (text[start : start + FILE_DIGEST_CHARS] for start in range(0, len(text), FILE_DIGEST_CHARS))
    return tuple("" if digest == _NO_DIGEST else digest for digest in digests)


@lru_cache(maxsize=32)
def _field_column(note: bytes, service_count: int) -> tuple[str, ...]:
    values = {}
    for line in note.decode("utf-8", "replace").split("\n"):
        position, _, value = line.partition(" ")
        values[position] = value
    return tuple(values.get(str(index), "") for index in range(service_count))


def entry_fields(note_texts: Sequence[str]) -> Iterator[tuple[str, Any]]:
    """Yield the fields of an `Entry` for one result of `texts_by_service`; an invalid number is left out."""
    for (name, field_type), text in zip((("file_digest", str), *_LINE_FIELDS.items()), note_texts):
        if field_type is str or (text.isdecimal() and len(text) <= _NUMBER_DIGITS_MAX):
            yield name, text if field_type is str else field_type(int(text))


def _format_lines(values: Iterable[object]) -> str:
    return "\n".join([f"{row} {1 if value is True else value}" for row, value in enumerate(values) if value])


@lru_cache(maxsize=32)
def _text_notes(position: int, text: str) -> list[bytes]:
    return _split_note(position, 0, text.encode())


def _encode(position: int, order: TargetOrder) -> list[bytes]:
    text = "\n".join((order.state.value, order.node, order.who, order.wall, order.reason))
    return _split_note(position, order.count, text.encode())


def _split_note(position: int, order_number: int, text: bytes) -> list[bytes]:
    trailer = bytes([NOTE_FLAG | int(State.STOPPED)]) + varint(position) + varint(order_number) + varint(0)
    notes = []
    while text:
        chunk_end = min(len(text), _NAME_MAX_BYTES - len(_NOTE_PREFIX))
        while chunk_end < len(text) and text[chunk_end] & 0xC0 == 0x80:  # do not split a UTF-8 character
            chunk_end -= 1
        notes.append(bytes([0, len(_NOTE_PREFIX) + chunk_end]) + _NOTE_PREFIX + text[:chunk_end] + trailer)
        text = text[chunk_end:]
    return notes


def _decode_notes(note_bytes: bytes, entry_count: int) -> Mapping[int, bytes]:
    notes: dict[int, bytes] = {}
    pos = 0
    for _ in range(entry_count):
        text_position = pos + 2 + len(_NOTE_PREFIX)
        flags_position = pos + 2 + note_bytes[pos + 1]
        if note_bytes[pos] or not note_bytes[flags_position] & NOTE_FLAG:
            raise MalformedError("a service stands among the notes")
        position, count_at = decode_varint(note_bytes, flags_position + 1)
        _count, count_end = decode_varint(note_bytes, count_at)
        _unused, pos = decode_varint(note_bytes, count_end)
        earlier_part = notes.get(position, note_bytes[count_at:count_end])
        notes[position] = earlier_part + note_bytes[text_position:flags_position]
    if pos != len(note_bytes):
        raise MalformedError("bytes are left after the notes")
    return notes
