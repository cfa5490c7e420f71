"""What the daemon and its action runner say to each other, and what a worker is told: lines of JSON.

Both ends come from the same installation, so the records need no version; a line that cannot be decoded is
treated like the other end's death. Neither end waits for the other: a paused daemon must not keep the runner
from ending an action at its limit. Runs in: the daemon's runner thread, the runner process and its workers.
"""

import enum
import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, get_args

from opensvc_hb.core.model.effects import DataCopy, RunAction
from opensvc_hb.core.model.events import ActionResult
from opensvc_hb.core.model.states import ActionVerb, Avail
from opensvc_hb.linux.process import line_channel

_NON_ACTION_VERBS = (
    ActionVerb.STATUS,
    ActionVerb.DECLARE,
    ActionVerb.AHEAD,
    ActionVerb.NOTIFY,
    ActionVerb.COMPARE,
)
# Listing the services goes first, because a starting daemon waits for it. Checks and status queries yield to
# actions (nice 0), and to the services that are coming up. A comparison does not yield: on a busy node it
# would time out, and turn the verdict to unknown.
_NICE_VALUES = {ActionVerb.DECLARE: -10, ActionVerb.EXAMINE: 5, ActionVerb.STATUS: 10}


@dataclass(frozen=True)
class Request(RunAction):
    """An action of the core, or a query of the daemon, on its way to the runner and one of its workers."""

    request_id: int = 0
    # further services for a STATUS or AHEAD (prefetch) request; one worker handles them in turn
    others: tuple[str, ...] = ()
    was_started: bool = False  # for EXAMINE (the check after a start): the start exited with 0
    # for NOTIFY requests: the site's command, its user ("" for root), the event, and when to run it
    command: str = ""
    user: str = ""
    event: Mapping[str, Any] | None = None
    due_at: float = 0.0

    @property
    def label(self) -> str:
        """The name under which the request's output is logged."""
        return f"{self.svcname} and {len(self.others)} more" if self.others else self.svcname

    @property
    def is_action(self) -> bool:
        return self.verb not in _NON_ACTION_VERBS

    @property
    def nice_value(self) -> int:
        """The nice value with which a worker begins this request."""
        if self.verb is ActionVerb.STATUS and self.at_once:  # a recovery may wait for this status
            return 0
        return _NICE_VALUES.get(self.verb, 0)


@dataclass(frozen=True)
class Cancel:
    """End this request's processes; its `Finished` still follows."""

    request_id: int


@dataclass(frozen=True)
class Void:
    """Starts with an action id up to `up_to` may no longer begin, and are answered at once."""

    up_to: int


@dataclass(frozen=True)
class Ping:
    """Are you there? A `Pong` with the same number is the answer."""

    number: int


@dataclass(frozen=True)
class Ready:
    """The runner has imported what it needs and takes requests."""


@dataclass(frozen=True)
class Unable:
    """The runner cannot work, and ends; `reason` is one line."""

    reason: str


@dataclass(frozen=True)
class Pong:
    """Answer to the `Ping` of this number."""

    number: int


@dataclass(frozen=True)
class Printed:
    """Lines that an action wrote to its stdout or stderr, without line ends."""

    svcname: str
    texts: tuple[str, ...]


@dataclass(frozen=True)
class Evaluated:
    """One service of an `ActionVerb.STATUS` was evaluated; others of the same request may follow."""

    request_id: int
    svcname: str
    # The `ServiceStatus` as JSON, which the daemon decodes only if it has changed. None if the evaluation
    # failed, and then `reason` says why in one line.
    status: str | None = None
    reason: str = ""


@dataclass(frozen=True)
class Awaits:
    """A start has succeeded, and the resources in `what` have time to become ready `until` then."""

    request_id: int
    what: str
    until: float
    has_ended: bool = False  # whether no process is left of one of them


@dataclass(frozen=True)
class Warned:
    """The runner itself has something to log."""

    text: str


@dataclass(frozen=True)
class Finished:
    """The request has ended; see `ActionFinished` for the fields."""

    request_id: int
    outcome: ActionResult
    avail: Avail = Avail.UNKNOWN
    exit_status: int = 0
    detail: str = ""
    # the list of services for a DECLARE request, or the round of a COMPARE request
    document: Mapping[str, Any] | None = None
    was_withdrawn: bool = False  # set in the daemon; a daemon of an earlier release would refuse the field


Message = (
    Request | Cancel | Void | Ping | Ready | Unable | Pong | Printed | Evaluated | Awaits | Warned | Finished
)

_MESSAGE_CLASSES = {cls.__name__: cls for cls in get_args(Message)}
_FROM_JSON: dict[str, Callable[[Any], Any]] = {
    "verb": ActionVerb,
    "outcome": ActionResult,
    "avail": Avail,
    "others": tuple,
    "texts": tuple,
    "failed_rids": tuple,
    "copy": lambda fields: DataCopy._make(tuple(each) if isinstance(each, list) else each for each in fields),
}


def encode(message: Message) -> bytes:
    """Encode a message as a line of JSON, without the fields that have their default value."""
    cls = type(message)  # a dataclass keeps its fields' defaults as class attributes
    json_fields = {
        name: value.value if isinstance(value, enum.Enum) else value
        for name, value in vars(message).items()
        if value != getattr(cls, name, ...)
    }
    return json.dumps({"message": cls.__name__, **json_fields}).encode() + b"\n"


def decode(line: bytes) -> Message:
    """Decode a line of JSON; raises ValueError if it is not a message."""
    try:
        fields = json.loads(line.decode())  # decode first: json would have to guess the encoding of bytes
        cls = _MESSAGE_CLASSES[fields.pop("message")]
        fields.update({name: decoder(fields[name]) for name, decoder in _FROM_JSON.items() if name in fields})
        message: Message = cls(**fields)
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise ValueError(f"not a runner's message ({error}): {line[:80]!r}") from error
    return message


class Channel(line_channel.Channel):
    """One end of the socket between the daemon's runner thread and the runner process."""

    def send(self, message: Message) -> None:
        """Send a message; it is dropped if the channel is broken."""
        if not self.broken:
            self.send_lines(encode(message))

    def receive(self) -> list[Message]:
        """Return the messages that have arrived, up to a limit; raises ValueError for a bad line."""
        return [decode(line) for line in self.receive_lines()]
