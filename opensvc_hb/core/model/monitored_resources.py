"""The records of an instance's monitored resources, and how each event updates them.

Decides nothing: `services/resource_monitor` does, by the rows of `rules/monitor_table`. Answers are kept
while the service runs here, restarts and moves for as long as they count; only the moves are stored.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Optional

from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import ProbeStatus

RESOURCE_UP_RULE = "M1"  # the row of a resource that is up

UPGRADE_LIMIT_S = 900.0  # the longest wait for a package manager, which may itself wait for an answer

NO_CARRIER = "nobody reaches it"  # part of the message of an address whose interface has no link


@dataclass(frozen=True)
class WatchedResource:
    """One monitored resource."""

    rid: str
    # the newest probe result; None before the first probe, and from a restart until the next probe
    status: Optional[ProbeStatus] = None
    downs_count: int = 0  # consecutive probes that found the resource down, in this run of the service
    detail: str = ""  # the resource's own message, one line
    # times of the recent restarts, clock seconds, oldest first
    restarts: tuple[float, ...] = ()
    restarts_spent: bool = False  # the reporter has already restarted it without success
    rule_id: str = ""  # the row that matched last, kept so that only changes are journaled
    upgrading_since: Optional[float] = None  # when it was first found stopped for an upgrade; None while up

    @property
    def status_text(self) -> str:
        """The newest probe result as text."""
        return "not looked at yet" if self.status is None else self.status.value


@dataclass(frozen=True)
class MonitoredResources:
    """All of an instance's monitored resources, and its automatic moves, past and owed."""

    resources: tuple[WatchedResource, ...] = ()
    moves: tuple[float, ...] = ()  # the times of the moves that this node began by itself, oldest first
    owed_to: frozenset[str] = frozenset()  # the earlier nodes that were away during this run; see `failback`
    paused_until: Optional[float] = None  # the earliest time of the next restart; None for no pause
    is_prepared: bool = False  # `pre_monitor_action` has run

    @property
    def is_all_up(self) -> bool:
        """Tell whether all monitored resources are up, as far as is known."""
        return all(
            r.status in (None, ProbeStatus.UP) and r.rule_id in ("", RESOURCE_UP_RULE) for r in self.resources
        )

    def resource(self, rid: str) -> WatchedResource:
        return next((r for r in self.resources if r.rid == rid), WatchedResource(rid))

    def with_resource(self, changed: WatchedResource) -> MonitoredResources:
        """Return a copy with this resource's new record."""
        others = tuple(r for r in self.resources if r.rid != changed.rid)
        return replace(self, resources=(*others, changed))


NO_RECORDS = MonitoredResources()


def record_probe(
    record: WatchedResource, status: ProbeStatus, detail: str = "", is_spent: bool = False
) -> WatchedResource:
    """Record a probe result, and count consecutive "down" results."""
    # A resource that is down after an upgrade was stopped for that upgrade. If it is still or again stopped
    # after the start that followed, it counts as down.
    if status is ProbeStatus.DOWN and record.status is ProbeStatus.UPGRADING:
        status = ProbeStatus.STOPPED
    status = ProbeStatus.DOWN if status is ProbeStatus.STOPPED and record.downs_count else status
    # Once a link is back, the waits for it do not count as restarts. If a network manager has removed the
    # address meanwhile, that is no failure.
    if NO_CARRIER in record.detail and NO_CARRIER not in detail and status is not ProbeStatus.UNKNOWN:
        record = replace(record, restarts=())
        status = ProbeStatus.STOPPED if status is ProbeStatus.DOWN else status
    is_down = status in (ProbeStatus.DOWN, ProbeStatus.STOPPED)
    downs = record.downs_count + 1 if is_down else 0
    spent = is_down and (is_spent or record.restarts_spent)
    return replace(record, status=status, downs_count=downs, detail=detail, restarts_spent=spent)


def within_upgrade_limit(
    record: WatchedResource, status: ProbeStatus, now: float
) -> tuple[WatchedResource, ProbeStatus]:
    """Record when the wait for a package manager began; after the limit the resource is merely stopped."""
    if status is not ProbeStatus.UPGRADING:
        return (replace(record, upgrading_since=None) if status is ProbeStatus.UP else record), status
    since = now if record.upgrading_since is None else record.upgrading_since
    is_over = now - since >= UPGRADE_LIMIT_S
    return replace(record, upgrading_since=since), ProbeStatus.STOPPED if is_over else status


def forget_restart(records: MonitoredResources, at: float) -> MonitoredResources:
    """Remove the restart recorded at `at`, because it never began."""
    resources = (replace(r, restarts=tuple(m for m in r.restarts if m != at)) for r in records.resources)
    return replace(records, resources=tuple(resources))


def clear_probes(records: MonitoredResources) -> MonitoredResources:
    """Clear the probe results of a service that has stopped here; restarts and moves are kept."""
    is_clear = not any(r.status or r.downs_count or r.rule_id for r in records.resources)
    if is_clear and records.paused_until is None and not records.is_prepared:
        return records
    retained = tuple(WatchedResource(r.rid, restarts=r.restarts) for r in records.resources if r.restarts)
    return replace(records, resources=retained, paused_until=None, is_prepared=False)


def within_window(times: tuple[float, ...], window_s: float, now: float) -> tuple[float, ...]:
    """Return the times that lie within the last `window_s` seconds."""
    return tuple(at for at in times if now - at < window_s)


def record_move(records: MonitoredResources, now: float) -> MonitoredResources:
    """Count a move ordered by the resource monitor, even if no node takes the service over."""
    return replace(records, moves=(*records.moves, now), is_prepared=False)
