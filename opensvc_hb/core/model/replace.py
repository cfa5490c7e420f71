"""Copies of frozen records with some fields changed: a faster `dataclasses.replace`.

The core makes thousands of records in a second. The library's `replace` sets each field through `__init__`,
at ten times the price of copying the dictionary. Not for records with cached properties (`Config`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, TypeVar

__all__ = ["replace"]

Record = TypeVar("Record")

if TYPE_CHECKING:
    from dataclasses import replace
else:

    def replace(record: Record, /, **changes: Any) -> Record:
        copy = object.__new__(type(record))
        fields = record.__dict__ | changes
        assert len(fields) == len(record.__dict__), f"no such field: {fields.keys() - record.__dict__.keys()}"
        object.__setattr__(copy, "__dict__", fields)
        return copy
