"""Defines a journal entry: a text and a reason for people, and the same as facts for programs.

The core gives the facts with each entry. Entries of earlier releases have none: only
`daemon/journal/old_entries` parses their sentences, into the same facts.
"""

import enum
from dataclasses import dataclass
from typing import Any

VERSION = 1

# Values of `Facts.after`: the daemon started after a boot; it restarted; a peer's new daemon was heard.
BOOTED = "booted"
RESTARTED = "restarted"
HEARD = "heard"
REMOVED = "removed"  # a service has left the configuration of a node
REVIVED = "revived"  # the manager of a resource has restarted it between two probes
MOVE_FAILED = "move failed"  # a move has not brought the service to the node that it was meant for
STANDBY = "standby"  # a node is in standby, or enters it
ONLINE = "online"
SILENT = "unknown"  # a node that is silent on every link for the timeout
FIRST_COPY = "copy"  # the kind of the entry at the end of a planned stop's first copy
HANG = "hang"  # the kind of the entry about a server that hangs; its clients have waited for up to `seconds`
OUTCOME = "outcome"  # the kind of the entry about the end of an order; `after` is an `OrderOutcome`


class OrderOutcome(enum.StrEnum):
    """What became of an operator's order."""

    DONE = "done"
    REFUSED = "refused"
    CANCELLED = "cancelled"  # a later order has replaced it, or the cluster has called it off halfway
    FAILED = "failed"
    UNKNOWN = "not known"  # nobody has waited for its end, a node did not answer, or it still runs


@dataclass(frozen=True)
class Facts:
    """The machine-readable fields of an entry; a field that does not apply has its default."""

    node: str = ""  # the peer that the entry is about; for a takeover, the silent node that had the service
    part: str = ""  # the link, resource or action that the entry is about
    before: str = ""  # the previous state of the entry's subject: service, link, resource, node or daemon
    after: str = ""  # the new state
    # how long an action took, a node or a link had been silent, or a lease or a resource was unconfirmed
    seconds: float | None = None
    life: int = 0  # the incarnation of the daemon of `node`
    sent_at_s: float | None = None  # the clock of `node` when it sent the heartbeat with this news
    who: str = ""  # who gave the order
    order: str = ""  # when the order was given; the same in all its entries, so it also identifies the order

    def as_json(self) -> dict[str, Any]:
        """Return the fields that differ from their defaults, as the journal stores them."""
        return {name: value for name, value in self.__dict__.items() if value != getattr(Facts, name)}


NO_FACTS = Facts()
DONE_AT_ONCE = Facts(after=OrderOutcome.DONE.value)  # for an order that needs no entry about its end


# The keys of a journal entry that have string values, in the order in which they are written.
TEXT_KEYS = ("wall", "node", "service", "kind", "rule", "text", "reason")


@dataclass(frozen=True)
class JournalRecord:
    """One entry as written."""

    at_s: float  # CLOCK_BOOTTIME of the node that wrote it, seconds
    wall: str  # the wall-clock time of the entry, RFC 3339 in UTC
    node: str
    service: str  # this field and the following ones are copied from the `Journal` effect
    kind: str
    rule: str
    text: str
    reason: str
    inputs: tuple[tuple[str, str], ...] = ()
    facts: Facts = NO_FACTS

    def as_json(self) -> dict[str, Any]:
        """Return the JSON object of the journal line, which commands also print."""
        text_fields = {name: getattr(self, name) for name in TEXT_KEYS}
        nested_fields = {"inputs": dict(self.inputs), "facts": self.facts.as_json()}
        return {"version": VERSION, "at": self.at_s, **text_fields, **nested_fields}
