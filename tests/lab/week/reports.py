"""Which outages do the cluster's messages report, and has the client seen the same?"""

import calendar
import itertools
import re
import time
from collections.abc import Sequence
from typing import NamedTuple

from tests.lab.watch import now_s

# A client needs 2.5 s to give up a dead connection and to try again, and ARP needs a second.
OUTAGE_SLACK_S = 4.0
_BEGINNING = "Clients could not use "
_OUTAGE = re.compile(
    rf"{_BEGINNING}.+? for (?P<at_most>up to )?(?P<length>[\d.]+) (?P<unit>s|min)"
    r"(?P<several> at a time)?, from (?P<began>\S+ \S+) UTC( or up to .+? later)?\."
)


class Outage(NamedTuple):
    """An outage in a message. The times are of `now_s`."""

    line: str
    began_at: float
    ended_at: float  # of the last one, if the line stands for several outages
    least_s: float
    most_s: float

    def wait_of_client_s(self, answered_at: Sequence[float]) -> float:
        """Return the client's longest wait that touches this outage. It may begin or end outside."""
        waits = itertools.pairwise(answered_at)
        return max(
            (end - begin for begin, end in waits if begin < self.ended_at and end > self.began_at),
            default=0.0,
        )

    def agrees_with(self, wait_s: float) -> bool:
        return self.least_s - OUTAGE_SLACK_S <= wait_s <= self.most_s + OUTAGE_SLACK_S


class Message(NamedTuple):
    title: str
    outages: tuple[Outage, ...] = ()


def read_message(title: str, body: str) -> Message:
    """The nodes have this host's wall clock."""
    return Message(
        title, tuple(_read_outage(line) for line in body.splitlines() if line.startswith(_BEGINNING))
    )


def _read_outage(line: str) -> Outage:
    found = _OUTAGE.match(line)
    assert found, f"the judge cannot read: {line}"
    length_s, rounding_s = float(found["length"]), 0.0
    if found["unit"] == "min":
        length_s, rounding_s = 60 * length_s, 30.0
    began_at = calendar.timegm(time.strptime(found["began"], "%Y-%m-%d %H:%M:%S")) - time.time() + now_s()
    most_s = length_s + rounding_s
    ended_at = now_s() if found["several"] else began_at + most_s + 1.0  # the clock's text has whole seconds
    least_s = 0.0 if found["at_most"] else length_s - rounding_s
    return Outage(line, began_at, ended_at, least_s, most_s)
