"""Defines a request to a node: a record with the fields that it needs, and the method that answers it.

On the wire it is a JSON object with its verb under `do`. Other releases read and send these objects too. So a
verb and the names of its fields never change, and a new field needs a default.
"""

from __future__ import annotations

import json
from typing import Any, ClassVar, Generic, Mapping, TypeVar, cast, get_type_hints

from opensvc_hb.linux.json_records import read_record, to_json_value
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import escape_document

Reply = TypeVar("Reply")

REPLY_TIMEOUT_S = 120.0
REQUESTS: dict[str, type[Request[Any]]] = {}  # those of the imported modules, by verb


class Request(Generic[Reply]):
    """The base of all requests, which are frozen dataclasses. Each of them can be repeated."""

    verb: ClassVar[str]
    limit_s: ClassVar[float] = COMMAND_LIMIT_S  # how long another node may take
    # The work on services changes with each release, and a node of another one would skip parts of it.
    needs_same_release: ClassVar[bool] = True
    wire_names: ClassVar[Mapping[str, str]] = {}  # by field, the keys that cannot be names in Python

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        if "verb" in vars(cls):
            assert cls.verb not in REQUESTS, f"two requests have the verb {cls.verb}"
            REQUESTS[cls.verb] = cls

    def answer(self, root: Root, node: str) -> Reply:
        """Do the work on the node that has got the request; raises HbError and OSError."""
        raise NotImplementedError

    def as_message(self) -> dict[str, Any]:
        fields = {self.wire_names.get(name, name): value for name, value in encoded(self).items()}
        return {"do": self.verb, **fields}

    @classmethod
    def of_message(cls, message: Mapping[str, Any]) -> Request[Reply]:
        """Decode a message; raises ValueError."""
        field_names = {key: name for name, key in cls.wire_names.items()}
        fields = {field_names.get(key, key): value for key, value in message.items() if value is not None}
        return read_record(cls, fields)

    def read_reply(self, document: Mapping[str, Any]) -> Reply:
        """Decode a reply as the type that `answer` returns; raises ValueError."""
        reply_type = get_type_hints(type(self).answer)["return"]
        return cast(Reply, None if reply_type is type(None) else read_record(reply_type, encoded(document)))

    def screened(self, document: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return another node's reply as it may be shown on a terminal; raises ValueError."""
        return dict(escape_document(document))


def encoded(record: object) -> dict[str, Any]:
    """Return a record as a JSON object; None becomes an empty one."""
    return dict(json.loads(json.dumps(record, default=to_json_value)) or {})
