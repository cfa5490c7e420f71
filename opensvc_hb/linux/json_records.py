"""Records as JSON, and back, checked by the types of their fields: the messages between two of our processes.

A dataclass is an object, a named tuple or a pair a list, an enum its member's name. The reader may be of
another release: it ignores an unknown field, a missing field has its default, and any other mistake is
refused with its location.
"""

from __future__ import annotations

import enum
import math
from collections import abc
from dataclasses import MISSING, fields, is_dataclass
from functools import cache
from typing import Any, Callable, Mapping, TypeVar, Union, get_args, get_origin, get_type_hints

Record = TypeVar("Record")
_TYPE_NAMES = {int: "a whole number", float: "a number", str: "a text", bool: "true or false"}


def to_json_value(record: Any) -> Any:
    """Convert an enum, mapping or dataclass for `json.dumps`, as its `default` function."""
    if isinstance(record, enum.Enum):
        return record.name
    return dict(record) if isinstance(record, abc.Mapping) else vars(record)


def read_record(cls: Callable[..., Record], value: Any) -> Record:
    """Build a record of type `cls` from decoded JSON; raises ValueError with a one-line message."""
    record: Record = _reader(cls)(value)
    return record


@cache
def _reader(kind: Any) -> Callable[[Any], Any]:
    origin, parts = get_origin(kind), get_args(kind)
    if kind is Any:
        return lambda value: value
    if origin is Union:  # Optional
        read = _reader(parts[0])
        return lambda value: None if value is None else read(value)
    if origin is tuple:
        return _tuple_reader(parts)
    if origin is abc.Mapping:
        read = _reader(parts[1])
        text = _reader(str)
        return lambda value: {text(name): read(item) for name, item in _as(dict, value, "an object").items()}
    if issubclass(kind, enum.Enum):
        return lambda value: _member(kind, value)
    if issubclass(kind, tuple):
        read = _tuple_reader(tuple(get_type_hints(kind).values()))
        return lambda value: kind(*read(value))
    return _record_reader(kind) if is_dataclass(kind) else lambda value: _scalar(kind, value)


def _tuple_reader(parts: tuple[Any, ...]) -> Callable[[Any], Any]:
    if parts[-1] is Ellipsis:
        read = _reader(parts[0])
        return lambda value: tuple(read(item) for item in _as(list, value, "a list"))
    readers = [_reader(part) for part in parts]

    def read_all(value: Any) -> Any:
        if len(_as(list, value, "a list")) != len(readers):
            raise ValueError(f"not a list of {len(readers)}")
        return tuple(read(item) for read, item in zip(readers, value))

    return read_all


def _record_reader(cls: Any) -> Callable[[Any], Any]:
    types = get_type_hints(cls)
    readers = {field.name: _reader(types[field.name]) for field in fields(cls)}
    required = {it.name for it in fields(cls) if it.default is MISSING and it.default_factory is MISSING}

    def read(value: Any) -> Any:
        data: Mapping[str, Any] = _as(dict, value, "an object")
        values: dict[str, Any] = {}
        for name, read_field in readers.items():
            if name in data or name in required:
                try:
                    values[name] = read_field(data.get(name))
                except ValueError as error:
                    raise ValueError(f"{name}: {error}") from None
        return cls(**values)

    return read


def _as(kind: type, value: Any, description: str) -> Any:
    if not isinstance(value, kind):
        raise ValueError(f"not {description}")  # noqa: TRY004  # of a line, not of a caller
    return value


def _member(kind: Any, value: Any) -> Any:
    if not isinstance(value, str) or value not in kind.__members__:
        raise ValueError(f"{value!r} is none of {', '.join(kind.__members__)}")
    return kind[value]


def _scalar(kind: Any, value: Any) -> Any:
    """Validate a number, string or boolean; infinite numbers and strings with a zero byte are refused."""
    accepted = (int, float) if kind is float else kind
    is_valid = isinstance(value, accepted) and isinstance(value, bool) == (kind is bool)
    if is_valid and kind is float:
        try:
            value = float(value)
        except OverflowError:
            value = math.inf
        is_valid = math.isfinite(value)
    if not is_valid or (kind is str and "\0" in value):
        raise ValueError(f"not {_TYPE_NAMES[kind]}")
    return value
