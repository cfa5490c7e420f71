"""The messages between the daemon and the guardian: one JSON object per line, versioned.

The daemon sends `Hello`, then the guardian's configuration (`Know`), then orders. Each request but `Hello`
has a number, and is answered by `Done` or `Refusal`; `Acted` and `Rested` come unrequested. The two processes
may be of different installations (an upgrade replaces the daemon first), so every line names the version, and
the names of these classes and fields never change. An invalid line is refused as a whole, and changes
nothing.

Times are seconds of CLOCK_BOOTTIME. Pure; used by both sides.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from opensvc_hb.core.model.guardian_schedule import GuardOrder
from opensvc_hb.links.wire.prepared_put import PreparedPut
from opensvc_hb.linux.storage.prepared_write import PreparedWrite
from opensvc_hb.node.json_records import read_order, to_json_value
from opensvc_hb.node.ownership import Holding, HoldingKind

VERSION = 1
LINE_BYTES_MAX = 8 << 20  # a longer line is refused; an order for 10000 services is shorter
READY_MESSAGE = b"ready"  # what a new guardian writes to the pipe of the daemon that starts it


@dataclass(frozen=True)
class Hello:
    """A new daemon asks what is guarded and what the guardian has done. Answered by `Greeting`."""


@dataclass(frozen=True)
class Know:
    """The configuration that the guardian needs in order to act; replaces the previous one."""

    number: int
    stop: tuple[str, ...]  # argv of a stop action; `SERVICE_PLACEHOLDER` stands for the svcname
    directory: str
    environment: Mapping[str, str]
    reset: str
    watchdog: str = ""
    # by svcname: the resources that the service may hold
    held: Mapping[str, tuple[Holding, ...]] = field(default_factory=dict)


SERVICE_PLACEHOLDER = "{svcname}"


@dataclass(frozen=True)
class Ordered:
    """A new order, which replaces the previous one."""

    number: int
    order: GuardOrder


@dataclass(frozen=True)
class Renewed:
    """The order in force, with a later (or earlier) deadline. Sent most of the time: it is short."""

    number: int
    until: float


@dataclass(frozen=True)
class CrashNotice:
    """The daemon's restart promise, sealed for this node's slot (`core/model/crash_notice.py`)."""

    within_s: float  # the time that it promises
    write: PreparedWrite | None = None  # for a slot on a disk
    writer_pid: int = 0  # the daemon's disk process, whose last write must not arrive after the notice
    put: PreparedPut | None = None  # for a slot in etcd

    def __post_init__(self) -> None:
        if (self.write is None) == (self.put is None):
            raise ValueError("a notice needs either write or put")

    @property
    def device(self) -> str:
        slot = self.write or self.put
        assert slot is not None, "a notice has one of them"
        return slot.device


@dataclass(frozen=True)
class Noticed:
    """The notice for a crash of this daemon, which replaces the previous one; None for no notice."""

    number: int
    notice: CrashNotice | None


Request = Hello | Know | Ordered | Renewed | Noticed


@dataclass(frozen=True)
class Acted:
    """The guardian did something; see `GuardianActed`."""

    services: tuple[str, ...]
    what: str
    alarm: bool


@dataclass(frozen=True)
class Greeting:
    """The answer to `Hello`."""

    pid: int
    release: str
    order: GuardOrder | None  # the order in force, None when there never was one
    acted: tuple[Acted, ...] = ()  # the guardian's actions since a daemon last sent a line, oldest first
    ending: bool = False  # the guardian is still stopping or killing; it sends `Rested` when done


@dataclass(frozen=True)
class Rested:
    """The work that was in progress when the daemon said hello has finished, successfully or not."""


@dataclass(frozen=True)
class Done:
    """The request of this number is in force."""

    number: int


@dataclass(frozen=True)
class Refusal:
    """A request was refused; `number` is 0 if the request had no readable number."""

    number: int
    reason: str


Answer = Greeting | Rested | Done | Refusal | Acted


class WireError(ValueError):
    """An invalid line: its request number, 0 if it has none, and a one-line reason."""

    def __init__(self, reason: str, number: int = 0) -> None:
        self.number = number
        super().__init__(reason)


_REQUEST_CLASSES = {cls.__name__.lower(): cls for cls in (Hello, Know, Ordered, Renewed, Noticed)}
_ANSWER_CLASSES = {cls.__name__.lower(): cls for cls in (Greeting, Rested, Done, Refusal, Acted)}


def encode(message: Request | Answer) -> bytes:
    message_fields = dict(vars(message))
    if isinstance(message, Ordered):
        message_fields.update(vars(message_fields.pop("order")))
    json_object = {"v": VERSION, "say": type(message).__name__.lower(), **message_fields}
    return json.dumps(json_object, separators=(",", ":"), default=to_json_value).encode() + b"\n"


def read_request(line: bytes) -> Request:
    request: Request = _decode_message(line, _REQUEST_CLASSES)
    return request


def read_answer(line: bytes) -> Answer:
    answer: Answer = _decode_message(line, _ANSWER_CLASSES)
    return answer


def _decode_message(line: bytes, class_by_name: Mapping[str, Any]) -> Any:
    try:
        values = json.loads(line)
    except (ValueError, RecursionError):
        raise WireError("not a line of JSON") from None
    if not isinstance(values, dict):
        raise WireError("not a JSON object")
    line_number = values.get("number")
    line_number = line_number if type(line_number) is int else 0
    if values.get("v") != VERSION:
        raise WireError(f"version {values.get('v')!r}, this is version {VERSION}", line_number)
    cls = class_by_name.get(str(values.get("say")))
    if cls is None:
        raise WireError(f"unknown word {values.get('say')!r}", line_number)
    try:
        if cls is Ordered:
            values["order"] = {"services": None, **values}  # an absent "services" key is an error
        if isinstance(values.get("held"), dict):
            values["held"] = {name: _known_holdings(holdings) for name, holdings in values["held"].items()}
        message = read_order(cls, values)
        _validate_order(getattr(message, "order", None))
    except ValueError as error:
        raise WireError(str(error), line_number) from None
    return message


def _known_holdings(holdings: Any) -> Any:
    """Leave out holdings of a kind that only a later release can check."""
    if not isinstance(holdings, list):
        return holdings
    return [holding for holding in holdings if not holding or holding[0] in HoldingKind.__members__]


def _validate_order(order: GuardOrder | None) -> None:
    if order is not None and order.timeout_s <= 0:
        raise ValueError(f"timeout_s is {order.timeout_s:g}, not above 0")
    if order is not None and len({name for name, _ in order.services}) != len(order.services):
        raise ValueError("a service is named twice")
