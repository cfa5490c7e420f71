"""What is a service's status on this node, given the status of its resources?

A resource that is `optional` fails no service, one that warns fails nothing, and one that cannot tell
is named as such. `always_on` resources are up where the service does not run: they are part of what a
running service needs, and no sign that it runs.

Pure. Called by the agent after each action, and by the daemon for each evaluation.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import Any, Iterable, List, Mapping, Optional, Tuple

from opensvc_hb.core.events import ResourceReport
from opensvc_hb.core.states import Avail, ProbeStatus


class Reported(enum.Enum):
    """What one resource says of itself."""

    UP = "up"
    DOWN = "down"
    WARNS = "warns"  # the resource works, but its status has a warning
    NOTHING = "nothing"  # the resource has no way to be probed
    UNKNOWN = "unknown"  # the probe's result was neither up nor down, or there was none


@dataclass(frozen=True)
class ResourceProbe:
    """One resource of a service, as it was found."""

    rid: str
    says: Reported
    needed: bool = True  # the service is not fully up without this resource
    standby: bool = False  # the resource is up on this node even while the service is not
    detail: str = ""  # the resource's own message, one line, or ""


@dataclass(frozen=True)
class Health:
    """The combined status of a service's resources."""

    avail: Avail  # whether the service runs here
    ailing: Tuple[ResourceReport, ...] = ()  # the needed resources that are down or unknown
    whole: bool = False  # every needed resource reports that it is up; a warning counts as up

    @property
    def down(self) -> Tuple[ResourceReport, ...]:
        return tuple(report for report in self.ailing if report.answer is ProbeStatus.DOWN)


def health_of(parts: Iterable[ResourceProbe], was_started: Optional[bool] = None) -> Health:
    # `probes` has no disabled, hb or sync resources. `was_started` is the result of the last complete start
    # or stop (None: unknown); it decides if no resource can be probed.
    listed = tuple(parts)
    needed = [part for part in listed if part.needed]
    answers = {Reported.DOWN: ProbeStatus.DOWN, Reported.UNKNOWN: ProbeStatus.UNKNOWN}
    ailing = tuple(ResourceReport(p.rid, answers[p.says], p.detail) for p in needed if p.says in answers)
    says = {part.says for part in needed}
    whole = Reported.UP in says and says <= {Reported.UP, Reported.WARNS}
    return Health(_avail([part for part in listed if not part.standby], was_started), ailing, whole)


def _avail(parts: List[ResourceProbe], was_started: Optional[bool]) -> Avail:
    needed = {part.says for part in parts if part.needed}
    if any(part.says is Reported.UP for part in parts):
        if Reported.DOWN in needed:
            return Avail.MIXED
        return Avail.UNKNOWN if Reported.UNKNOWN in needed else Avail.UP
    if needed <= {Reported.NOTHING}:
        if was_started is None:
            return Avail.UNKNOWN
        return Avail.UP if was_started else Avail.DOWN
    return Avail.DOWN if needed <= {Reported.DOWN, Reported.NOTHING} else Avail.UNKNOWN


_SAYS: Mapping[str, Reported] = {
    "up": Reported.UP,
    "stdby up": Reported.UP,
    "down": Reported.DOWN,
    "stdby down": Reported.DOWN,
    "n/a": Reported.NOTHING,
    "undef": Reported.NOTHING,
}
# Prefix of a resource's message that does not affect its status, but raises an alarm on the node.
ALARM = "alarm: "
# Prefix of the message of a resource that was stopped cleanly; the rest names who is working on it.
STOPPED = "stopped cleanly, not by the cluster"
_NO_PARTS = ("hb#", "sync#", "stonith#", "task#")


def parts_of(document: Mapping[str, Any]) -> Tuple[ResourceProbe, ...]:
    """Return the resources in the agent's status document, except disabled, hb, sync, stonith, task."""
    unknown = document.get("unknown", ())
    return tuple(
        ResourceProbe(
            rid=rid,
            says=Reported.UNKNOWN
            if rid in unknown
            else _SAYS.get(str(resource.get("status")), Reported.WARNS),
            needed=not resource.get("optional"),
            standby=bool(resource.get("standby")) or str(resource.get("status")).startswith("stdby"),
            detail=first_message(str(resource.get("log", ""))),
        )
        for rid, resource in document.get("resources", {}).items()
        if not resource.get("disable") and not rid.startswith(_NO_PARTS)
    )


def first_message(log: str) -> str:
    """Return the first message of a resource in a status document, without its level."""
    return next((text for text in _messages(log) if not text.startswith(ALARM)), "")


def answer_of_down(detail: str) -> ProbeStatus:
    """Return the monitor's result for a resource that is down, from its first message."""
    if not detail.startswith(STOPPED):
        return ProbeStatus.DOWN
    return ProbeStatus.STOPPED if detail == STOPPED else ProbeStatus.UPGRADING


def alarms_of(document: Mapping[str, Any]) -> Tuple[Tuple[str, str], ...]:
    """Return the rid and the text of each alarm that a resource reports, whatever its status."""
    return tuple(
        (rid, text[len(ALARM) :])
        for rid, resource in document.get("resources", {}).items()
        for text in _messages(str(resource.get("log", "")))
        if text.startswith(ALARM)
    )


def _messages(log: str) -> List[str]:
    return [line.partition(": ")[2] for line in log.split("\n")]


def still_up(parts: Iterable[ResourceProbe]) -> str:
    return "still up: " + ", ".join(it.rid for it in parts if it.says is Reported.UP and not it.standby)


def named(reports: Iterable[ResourceReport]) -> str:
    """Return the reports as one line: `app#1 is down, ip#2 is down (no such interface)`."""
    words = {
        ProbeStatus.UP: "is up",
        ProbeStatus.DOWN: "is down",
        ProbeStatus.UNKNOWN: "cannot tell whether it is up",
    }

    def text(report: ResourceReport) -> str:
        detail = f" ({report.detail})" if report.detail else ""
        return (
            f"{report.rid} {words[report.answer]}{detail}" if report.rid else report.detail or "not all is up"
        )

    return ", ".join(map(text, reports))


@dataclass(frozen=True)
class ProbeResult:
    """The result of probing a service on this node, after an action or at a daemon's start."""

    avail: Avail  # DOWN only if nothing of the service is active; MIXED if anything is
    because: str = ""  # the reason for `avail`, one line for people, or ""
    # after a successful start: each needed resource that is not up yet, with the seconds that it has from the
    # end of the start
    awaits: Tuple[Tuple[str, float], ...] = ()
    document: Optional[Mapping[str, Any]] = None  # after a start: the service's status document
