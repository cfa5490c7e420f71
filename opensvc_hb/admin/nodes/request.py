"""Declares the functions that a command can have any node run. Each of them can be repeated.

    @request("service file")
    def read_service_file(root: Root, node: str, service: str) -> str: ...

    text = session.nodes.send("n2", read_service_file("web"))

The call only makes a `Request`. The node that gets it runs the function, with its own root and name.

On the wire a request is a JSON object with its verb under `do`. Other releases read and send those of
`hbmgr setup` too. So their verbs and the names of their parameters never change. A new one needs a default.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, is_dataclass
from typing import Any, Concatenate, Generic, ParamSpec, TypeVar, cast, get_type_hints

from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S
from opensvc_hb.node.json_records import read_order, to_json
from opensvc_hb.node.paths import Root
from opensvc_hb.parsing.printable import escape_document

Arguments = ParamSpec("Arguments")
Reply = TypeVar("Reply")
Document = Mapping[str, Any]  # a JSON object

REPLY_TIMEOUT_S = 120.0
REQUESTS: dict[str, RequestKind] = {}  # those of the imported modules, by verb


@dataclass
class RequestKind:
    """The decorator of a request's function. That function raises HbError and OSError."""

    verb: str
    limit_s: float = COMMAND_LIMIT_S  # how long another node may take
    # The work on services changes with each release, and a node of another one would skip parts of it.
    needs_same_release: bool = True
    reply_key: str = "value"  # the key of a reply that is no record
    wire_names: Mapping[str, str] = field(default_factory=dict)  # by parameter, keys that Python reserves
    screen: Callable[[Document], Document] = escape_document  # makes a reply fit for a terminal
    function: Callable[..., Any] = field(init=False)

    def __call__(
        self, function: Callable[Concatenate[Root, str, Arguments], Reply]
    ) -> Callable[Arguments, Request[Reply]]:
        assert self.verb not in REQUESTS, f"two requests have the verb {self.verb}"
        REQUESTS[self.verb] = self
        self.function = function

        def make_request(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Request[Reply]:
            given = dict(zip(self._parameters, args), **kwargs)
            defaults = {name: parameter.default for name, parameter in self._parameters.items()}
            return Request(self, {**defaults, **given})

        return make_request

    @property
    def _parameters(self) -> Mapping[str, inspect.Parameter]:
        """Those after the root and the node."""
        return dict(list(inspect.signature(self.function).parameters.items())[2:])

    def of_message(self, message: Document) -> Request[Any]:
        """Decode a message; raises ValueError."""
        types = get_type_hints(self.function)
        arguments = {}
        for name, parameter in self._parameters.items():
            key = self.wire_names.get(name, name)
            is_omitted = message.get(key) is None and parameter.default is not parameter.empty
            arguments[name] = parameter.default if is_omitted else _read_value(types[name], message, key)
        return Request(self, arguments)


request = RequestKind


def setup_request(verb: str, **options: Any) -> RequestKind:
    """Declare a request of `hbmgr setup`, which a node of another release answers too."""
    return RequestKind(verb, REPLY_TIMEOUT_S, needs_same_release=False, **options)


@dataclass(frozen=True)
class Request(Generic[Reply]):
    """A call of a request's function that no node has made yet."""

    kind: RequestKind
    arguments: Mapping[str, Any] = field(repr=False)  # some are secrets

    def answer(self, root: Root, node: str) -> Reply:
        """Do the work on the node that has got the request."""
        return cast(Reply, self.kind.function(root, node, **self.arguments))

    def as_message(self) -> dict[str, Any]:
        arguments = {self.kind.wire_names.get(name, name): value for name, value in self.arguments.items()}
        return {"do": self.kind.verb, **_encoded(arguments)}

    def encode_reply(self, reply: Reply) -> dict[str, Any]:
        return _encoded(reply if is_dataclass(reply) else {self.kind.reply_key: reply})

    def read_reply(self, document: Document) -> Reply:
        """Decode a reply as the type that the function returns; raises ValueError."""
        reply_type: Any = get_type_hints(self.kind.function)["return"]
        if reply_type is type(None):
            return cast(Reply, None)
        if hasattr(reply_type, "__dataclass_fields__"):
            return cast(Reply, read_order(reply_type, _encoded(document)))
        return cast(Reply, _read_value(reply_type, _encoded(document), self.kind.reply_key))


def _read_value(value_type: Any, document: Document, key: str) -> Any:
    try:
        return read_order(value_type, document.get(key))
    except ValueError as error:
        raise ValueError(f"{key}: {error}") from None


def _encoded(record: object) -> dict[str, Any]:
    return dict(json.loads(to_json(record)))
