"""The one codec: records as JSON, and back, checked by the types of their fields.

| type | JSON |
|---|---|
| dataclass | object |
| named tuple, tuple, sequence, set | list; a named tuple is also read from an object |
| mapping with texts as keys | object |
| enum | the member's name, or the value of a StrEnum or an IntEnum; both are read |
| `X | None` | X, or null |

The reader may be of another release: it ignores an unknown field, a missing field has its default, and any
other mistake is refused with its location.
"""

import enum
import json
import math
from collections import abc
from collections.abc import Callable, Mapping
from functools import cache
from types import NoneType
from typing import Any, TypeVar, get_args, get_origin, get_type_hints

Record = TypeVar("Record")
_Reader = Callable[[Any], Any]
_TYPE_NAMES = {int: "a whole number", float: "a number", str: "a text", bool: "true or false"}
_COLLECTIONS = {list: list, abc.Sequence: tuple, frozenset: frozenset}  # what is built for each type


def to_json(record: object) -> str:
    return json.dumps(record, default=to_json_value)


def to_json_value(record: Any) -> Any:
    """Convert an enum, set, mapping or dataclass for `json.dumps`, as its `default` function."""
    if isinstance(record, enum.Enum):
        return record.name
    if isinstance(record, frozenset):
        return sorted(record)
    return dict(record) if isinstance(record, abc.Mapping) else vars(record)


def from_json(cls: Callable[..., Record], text: str | bytes) -> Record:
    """Build a record of type `cls` from JSON; raises ValueError with a one-line message."""
    return read_record(cls, json.loads(text))


def read_record(cls: Callable[..., Record], json_value: Any) -> Record:
    """Like `from_json`, for JSON that is decoded already."""
    record: Record = _reader_for(cls, False)(json_value)
    return record


def read_order(cls: Callable[..., Record], json_value: Any) -> Record:
    """Like `read_record`, for texts that become paths and arguments: a `str` with a zero byte is refused."""
    record: Record = _reader_for(cls, True)(json_value)
    return record


@cache
def _reader_for(hint: Any, is_order: bool) -> _Reader:
    origin = get_origin(hint)
    type_args = get_args(hint)
    if hint is Any:
        return lambda value: value
    if NoneType in type_args:  # the only supported union is `X | None`
        parse = _reader_for(type_args[0], is_order)
        return lambda value: None if value is None else parse(value)
    if origin is tuple and type_args[-1] is not Ellipsis:
        return _tuple_reader(type_args, is_order)
    if origin is tuple or origin in _COLLECTIONS:
        parse = _reader_for(type_args[0], is_order)
        build = _COLLECTIONS.get(origin, tuple)
        return lambda value: build(map(parse, _as(list, value, "a list")))
    if origin in (dict, abc.Mapping):
        parse = _reader_for(type_args[1], is_order)
        key = _reader_for(str, is_order)
        return lambda value: {key(name): parse(item) for name, item in _as(dict, value, "an object").items()}
    if issubclass(hint, enum.Enum):
        return _enum_reader(hint)
    if issubclass(hint, tuple):
        return _named_tuple_reader(hint, is_order)
    if hint is str and is_order:
        return _read_argument
    if hint in _TYPE_NAMES:
        return lambda value: _read_scalar(hint, value)
    return _dataclass_reader(hint, is_order)


def _read_argument(json_value: Any) -> Any:
    if "\0" in _read_scalar(str, json_value):
        raise ValueError("not a text")
    return json_value


def _tuple_reader(type_args: tuple[Any, ...], is_order: bool) -> _Reader:
    item_readers = [_reader_for(type_arg, is_order) for type_arg in type_args]

    def read_tuple(json_value: Any) -> Any:
        if len(_as(list, json_value, "a list")) != len(item_readers):
            raise ValueError(f"not a list of {len(item_readers)}")
        return tuple(read_item(item) for read_item, item in zip(item_readers, json_value))

    return read_tuple


def _named_tuple_reader(cls: Any, is_order: bool) -> _Reader:
    read_object = _object_reader(
        cls, {name: name not in cls._field_defaults for name in cls._fields}, is_order
    )

    def read_row(json_value: Any) -> Any:
        is_object = isinstance(json_value, dict)
        return read_object(
            json_value if is_object else dict(zip(cls._fields, _as(list, json_value, "a list")))
        )

    return read_row


def _dataclass_reader(cls: Any, is_order: bool) -> _Reader:
    from dataclasses import MISSING, fields  # imported late, so that svcmon starts fast

    is_mandatory = {field.name: field.default is field.default_factory is MISSING for field in fields(cls)}
    return _object_reader(cls, is_mandatory, is_order)


def _object_reader(cls: Any, is_mandatory: Mapping[str, bool], is_order: bool) -> _Reader:
    field_types = get_type_hints(cls)
    field_readers = {name: _reader_for(field_types[name], is_order) for name in is_mandatory}

    def read_object(json_value: Any) -> Any:
        json_object: Mapping[str, Any] = _as(dict, json_value, "an object")
        field_values: dict[str, Any] = {}
        for name, read_value in field_readers.items():
            if name in json_object or is_mandatory[name]:
                field_values[name] = _read_field(name, read_value, json_object.get(name))
        return cls(**field_values)

    return read_object


def _read_field(name: str, read_value: _Reader, json_value: Any) -> Any:
    try:
        return read_value(json_value)
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from None


def _as(field_type: type, json_value: Any, type_description: str) -> Any:
    if not isinstance(json_value, field_type):
        raise ValueError(f"not {type_description}")  # noqa: TRY004  # the input is invalid, not the call
    return json_value


def _enum_reader(cls: Any) -> _Reader:
    members = {**{member.value: member for member in cls}, **cls.__members__}

    def read_member(json_value: Any) -> Any:
        if not isinstance(json_value, (str, int)) or json_value not in members:
            raise ValueError(f"{json_value!r} is none of {', '.join(cls.__members__)}")
        return members[json_value]

    return read_member


def _read_scalar(field_type: Any, json_value: Any) -> Any:
    """Validate a number, string or boolean; infinite numbers are refused."""
    accepted_types = (int, float) if field_type is float else field_type
    is_valid = isinstance(json_value, accepted_types) and isinstance(json_value, bool) == (field_type is bool)
    if is_valid and field_type is float:
        try:
            json_value = float(json_value)
        except OverflowError:
            json_value = math.inf
        is_valid = math.isfinite(json_value)
    if not is_valid:
        raise ValueError(f"not {_TYPE_NAMES[field_type]}")
    return json_value
