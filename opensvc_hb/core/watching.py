"""The records of an instance's monitored resources, and how each event updates them.

Decides nothing: `monitoring` does, by the rows of `monitor_rules`. Answers are kept while the service
runs here, restarts and moves for as long as they count; only the moves are stored.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Optional, Tuple

from opensvc_hb.core.records import replace
from opensvc_hb.core.states import ProbeStatus

ALL_IS_WELL = "M1"  # the row of a resource that is up

UPGRADE_LIMIT_S = 900.0  # the longest wait for a package manager, which may itself wait for an answer

UNREACHED = "nobody reaches it"  # part of the message of an address whose interface has no link


@dataclass(frozen=True)
class WatchedResource:
    """One monitored resource."""

    rid: str
    # the newest probe result; None before the first probe, and from a restart until the next probe
    answer: Optional[ProbeStatus] = None
    downs_count: int = 0  # consecutive probes that found the resource down, in this run of the service
    detail: str = ""  # the resource's own message, one line
    # times of the recent restarts, clock seconds, oldest first
    restarts: Tuple[float, ...] = ()
    is_spent: bool = False  # the reporter has already restarted it without success
    held_by: str = ""  # the row that matched last, kept so that only changes are journaled
    upgrading_since: Optional[float] = None  # when it was first found stopped for an upgrade; None while up

    @property
    def answer_text(self) -> str:
        """The newest probe result as text."""
        return "not looked at yet" if self.answer is None else self.answer.value


@dataclass(frozen=True)
class Watching:
    """All of an instance's monitored resources."""

    resources: Tuple[WatchedResource, ...] = ()
    moves: Tuple[float, ...] = ()  # the times of the moves that the monitor of this node began, oldest first
    paused_until: Optional[float] = None  # the earliest time of the next restart; None for no pause
    is_prepared: bool = False  # `pre_monitor_action` has run

    @property
    def is_quiet(self) -> bool:
        """Tell whether all monitored resources are up, as far as is known."""
        return all(
            r.answer in (None, ProbeStatus.UP) and r.held_by in ("", ALL_IS_WELL) for r in self.resources
        )

    def resource(self, rid: str) -> WatchedResource:
        return next((r for r in self.resources if r.rid == rid), WatchedResource(rid))

    def with_resource(self, changed: WatchedResource) -> Watching:
        """Return a copy with this resource's new record."""
        others = tuple(r for r in self.resources if r.rid != changed.rid)
        return replace(self, resources=(*others, changed))


NOTHING_KNOWN = Watching()


def answered(
    known: WatchedResource, answer: ProbeStatus, detail: str = "", is_spent: bool = False
) -> WatchedResource:
    """Record a probe result, and count consecutive "down" results."""
    # A resource that is down after an upgrade was stopped for that upgrade. If it is still or again stopped
    # after the start that followed, it counts as down.
    if answer is ProbeStatus.DOWN and known.answer is ProbeStatus.UPGRADING:
        answer = ProbeStatus.STOPPED
    answer = ProbeStatus.DOWN if answer is ProbeStatus.STOPPED and known.downs_count else answer
    # Once a link is back, the waits for it do not count as restarts. If a network manager has removed the
    # address meanwhile, that is no failure.
    if UNREACHED in known.detail and UNREACHED not in detail and answer is not ProbeStatus.UNKNOWN:
        known = replace(known, restarts=())
        answer = ProbeStatus.STOPPED if answer is ProbeStatus.DOWN else answer
    is_down = answer in (ProbeStatus.DOWN, ProbeStatus.STOPPED)
    downs = known.downs_count + 1 if is_down else 0
    spent = is_down and (is_spent or known.is_spent)
    return replace(known, answer=answer, downs_count=downs, detail=detail, is_spent=spent)


def within_upgrade_limit(
    known: WatchedResource, answer: ProbeStatus, now: float
) -> Tuple[WatchedResource, ProbeStatus]:
    """Record when the wait for a package manager began; after the limit the resource is merely stopped."""
    if answer is not ProbeStatus.UPGRADING:
        return (replace(known, upgrading_since=None) if answer is ProbeStatus.UP else known), answer
    since = now if known.upgrading_since is None else known.upgrading_since
    is_over = now - since >= UPGRADE_LIMIT_S
    return replace(known, upgrading_since=since), ProbeStatus.STOPPED if is_over else answer


def not_restarted(watching: Watching, at: float) -> Watching:
    """Remove the restart recorded at `at`, because it never began."""
    resources = (replace(r, restarts=tuple(m for m in r.restarts if m != at)) for r in watching.resources)
    return replace(watching, resources=tuple(resources))


def at_rest(watching: Watching) -> Watching:
    """Clear the probe results of a service that has stopped here; restarts and moves are kept."""
    fresh = not any(r.answer or r.downs_count or r.held_by for r in watching.resources)
    if fresh and watching.paused_until is None and not watching.is_prepared:
        return watching
    kept = tuple(WatchedResource(r.rid, restarts=r.restarts) for r in watching.resources if r.restarts)
    return replace(watching, resources=kept, paused_until=None, is_prepared=False)


def within(moments: Tuple[float, ...], window_s: float, now: float) -> Tuple[float, ...]:
    """Return the times that lie within the last `window_s` seconds."""
    return tuple(at for at in moments if now - at < window_s)


def moved_by_monitor(watching: Watching, now: float) -> Watching:
    """Count a move ordered by the resource monitor, even if no node takes the service over."""
    return replace(watching, moves=(*watching.moves, now), is_prepared=False)
