"""The records of an instance's monitored resources, and how each event updates them.

Decides nothing: `services/resource_monitor` does, by the rows of `rules/monitor_table`. Answers are kept
while the service runs here, restarts and moves for as long as they count; the moves, `seen_up`,
`move_times` and a death in the first minute are stored.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import (
    AWAITED_FAULTS,
    NODE_FAULTS,
    RESOURCE_UP_RULE,
    Cause,
    State,
    Status,
)

# By default, systemd gives up after five starts in ten seconds. We then only try less often.
QUICK_FAILURES_MAX = 5
QUICK_FAILURE_S = 2.0
SLOW_RETRY_S = 30.0
# Restarts belong to one series until the resource has run for STABLE_S. The first ones are journaled in full.
STABLE_S = 60.0
JOURNALED_RESTARTS = 5


@dataclass(frozen=True)
class RestartSeries:
    """The restarts of a resource since it last ran for a while."""

    count: int = 0
    quick_failures: int = 0  # the latest restarts in a row, after which it has not run for QUICK_FAILURE_S
    up_since: float | None = None
    retry_at: float | None = None  # no further try is made before a probe at this time

    @property
    def is_loop(self) -> bool:
        return self.count > JOURNALED_RESTARTS


@dataclass(frozen=True)
class WatchedResource:
    """One monitored resource."""

    rid: str
    # the newest probe result; None before the first probe, and from a restart until the next probe
    status: Status | None = None
    downs_count: int = 0  # consecutive probes that found the resource down since the service started
    detail: str = ""  # the resource's own message, one line
    # times of the recent restarts, clock seconds, oldest first
    restarts: tuple[float, ...] = ()
    restarts_spent: bool = False  # whether its manager has restarted it without success
    series: RestartSeries = RestartSeries()
    manager_restarts: int | None = None  # the last count of its manager; None before the first one
    rule_id: str = ""  # the monitor rule that matched last, kept so that only changes are journaled
    stopped_at: float | None = None  # since when a person has it, or a part of it, stopped
    awaits_start: bool = False  # whether the resource has ended cleanly, and no restart has ended since
    is_half_restarted: bool = False  # whether a restart of ours may have stopped it, and not started it
    cause: Cause | None = None  # why the resource is down, if that is known
    link_lost_at: float | None = None  # since when the resource has no link, or its disk waits
    changed_after: float | None = None  # the time of the last probe before it went down, or came up

    @property
    def status_text(self) -> str:
        """The newest probe result as text."""
        return "not looked at yet" if self.status is None else self.status.text


@dataclass(frozen=True)
class FirstMinute:
    """The deaths of a service's programs soon after its start. Only `services/first_minute` changes it."""

    error: str | None = None  # why this node is not ready for the service; only this field is stored
    may_be_shared: bool = False  # whether a failure on the next node disproves `error`
    follows_start: bool = False  # whether this daemon has begun the present run; False for an adopted one
    died_at: float | None = None  # the last death in a run whose first death was early
    unrepaired: str | None = None  # the message of that death, until a probe finds all up


@dataclass(frozen=True)
class MoveTimes:
    """How long the service's last stop and start took, on any node; None if this node has seen none."""

    stop_s: float | None = None
    start_s: float | None = None


@dataclass(frozen=True)
class NodeSight:
    """What this node has seen of a service on one node, without a break. Only `link_wait` changes it."""

    state: State | None = None
    entered_at: float | None = None  # when that state began; None if its duration would say nothing
    lead_s: float = 0.0  # a wait in that state that a failover lacks: `NOTICE_S` or `PROBE_S`
    fit_since: float | None = None  # since when the peer reports nothing against running the service
    failed_at: float | None = None  # when a resource failed there, until the peer is fit again
    flapped_at: float = -math.inf  # when the peer was last fit again within a timeout of such a failure


@dataclass(frozen=True)
class MonitoredResources:
    """All of an instance's monitored resources, and its automatic moves, past and owed."""

    resources: tuple[WatchedResource, ...] = ()
    moves: tuple[float, ...] = ()  # the times of the moves that this node began by itself, oldest first
    owed_to: frozenset[str] = frozenset()  # preferred nodes that were away, and so get a failback
    failbacks: tuple[float, ...] = ()  # the times of the failbacks that this node began, oldest first
    paused_until: float | None = None  # the earliest time of the next restart; None for no pause
    is_prepared: bool = False  # `pre_monitor_action` has run
    first_minute: FirstMinute = FirstMinute()
    seen_up: frozenset[str] = frozenset()  # the resources with `must_be_seen_up` that have been up here
    move_times: MoveTimes = MoveTimes()  # what a move costs; stored
    sights: Mapping[str, NodeSight] = field(default_factory=dict)  # by node, for this one and the heard ones

    @property
    def is_all_up(self) -> bool:
        """Tell whether all monitored resources are up, as far as is known."""
        return all(
            resource.status in (None, Status.UP) and resource.rule_id in ("", RESOURCE_UP_RULE)
            for resource in self.resources
        )

    @property
    def is_waiting(self) -> bool:
        """Tell whether a resource waits for its link or its disk."""
        return any(resource.link_lost_at is not None for resource in self.resources)

    @property
    def is_left_alone(self) -> bool:
        """Tell whether a person or a package manager is at work on a resource, so the service stays."""
        return any(
            resource.stopped_at is not None or resource.status is Status.UPGRADING
            for resource in self.resources
        )

    @property
    def has_loop(self) -> bool:
        return any(resource.series.is_loop for resource in self.resources)

    @property
    def pause_ends(self) -> tuple[float, ...]:
        """The times at which a restart may become due."""
        times = (self.paused_until, *(resource.series.retry_at for resource in self.resources))
        return tuple(at for at in times if at is not None)

    def resource(self, rid: str) -> WatchedResource:
        return next((record for record in self.resources if record.rid == rid), WatchedResource(rid))

    def with_resource(self, new_record: WatchedResource) -> MonitoredResources:
        """Return a copy with this resource's new record."""
        other_records = tuple(record for record in self.resources if record.rid != new_record.rid)
        return replace(self, resources=(*other_records, new_record))


NO_RECORDS = MonitoredResources()


def record_probe(
    resource: WatchedResource,
    status: Status,
    now: float,
    detail: str = "",
    cause: Cause | None = None,
) -> WatchedResource:
    """Record a probe result, and count consecutive "down" results."""
    if status is Status.STOPPED and resource.is_half_restarted and resource.stopped_at is None:
        status = Status.DOWN
    elif status is not Status.UNKNOWN:
        resource = replace(resource, is_half_restarted=False)
    if status is Status.UNKNOWN and resource.status is Status.STOPPED:
        return resource  # as after the unmount of its files: the order lasts until it has run again
    if status is not Status.STOPPED and cause is not Cause.PARTLY_STOPPED:
        resource = replace(resource, stopped_at=None)
    elif resource.stopped_at is None:
        resource = replace(resource, stopped_at=now)
    # A clean end or a package upgrade is no failure until a restart has been tried. If the resource is still
    # down after that restart, it has failed.
    is_down = status in (Status.DOWN, Status.ENDED)
    if is_down and resource.awaits_start and cause not in NODE_FAULTS:
        status = Status.ENDED
    elif is_down and resource.downs_count:
        status = Status.DOWN
    # A network manager may remove an address while its link is away. That counts as a clean end.
    was_unplugged = resource.link_lost_at is not None and resource.cause is not Cause.DISK_WAITS
    if was_unplugged and cause is None and status is Status.DOWN:
        status = Status.ENDED
    if status is not Status.UNKNOWN:
        resource = replace(resource, awaits_start=status in (Status.ENDED, Status.UPGRADING))
    downs_count = resource.downs_count + 1 if is_down else 0
    is_spent = is_down and resource.restarts_spent
    return replace(
        resource, status=status, downs_count=downs_count, detail=detail, restarts_spent=is_spent, cause=cause
    )


def record_change(resource: WatchedResource, status: Status, previous_at: float) -> WatchedResource:
    """Before a probe is recorded, note since when its result may have been true."""
    if (resource.status in (None, Status.UP)) != (status is Status.UP):
        return replace(resource, changed_after=previous_at)
    return replace(resource, changed_after=None) if resource.status is None else resource


def record_link(resource: WatchedResource, now: float) -> WatchedResource:
    """Note when a probe first finds one of the awaited faults; an unknown result does not end that."""
    if resource.cause in AWAITED_FAULTS:
        return replace(resource, link_lost_at=now) if resource.link_lost_at is None else resource
    return resource if resource.status is Status.UNKNOWN else replace(resource, link_lost_at=None)


def record_series(resource: WatchedResource, now: float) -> WatchedResource:
    """After a probe, end the pause that is over, and the series of a resource that has run long enough."""
    series = resource.series
    if series == RestartSeries():
        return resource
    ran_for_s = 0.0 if series.up_since is None else now - series.up_since
    if ran_for_s >= STABLE_S and resource.status is Status.UP:
        return replace(resource, series=RestartSeries())
    if ran_for_s >= QUICK_FAILURE_S:
        series = replace(series, quick_failures=0, retry_at=None)
    if series.retry_at is not None and now >= series.retry_at:
        series = replace(series, retry_at=None)
    if resource.status is not Status.UP:
        series = replace(series, up_since=None)
    elif series.up_since is None:
        series = replace(series, up_since=now)
    return replace(resource, series=series)


def record_restart(resource: WatchedResource, window_s: float, now: float, count: int = 1) -> WatchedResource:
    """Count restarts that have just begun."""
    restarts = (*within_window(resource.restarts, window_s, now), *[now] * count)
    series = replace(resource.series, count=resource.series.count + count, up_since=None)
    return replace(resource, restarts=restarts, series=series)


def record_restart_end(resource: WatchedResource, is_up: bool, now: float) -> WatchedResource:
    """Record that a restart has run to its end. It counts as a quick failure until a probe disproves that."""
    quick_failures = resource.series.quick_failures + 1
    retry_at = now + SLOW_RETRY_S if quick_failures >= QUICK_FAILURES_MAX else None
    series = RestartSeries(resource.series.count, quick_failures, now if is_up else None, retry_at)
    manager_restarts = None if resource.manager_restarts is None else 0  # our start resets that count
    return replace(resource, awaits_start=False, series=series, manager_restarts=manager_restarts)


def new_manager_restarts(resource: WatchedResource, count: int | None) -> int:
    """Return how often a manager has restarted a resource since the last probe."""
    if count is None or resource.manager_restarts is None:
        return 0
    return count - resource.manager_restarts if count >= resource.manager_restarts else count


def record_manager_gave_up(resource: WatchedResource, now: float) -> WatchedResource:
    series = replace(resource.series, quick_failures=QUICK_FAILURES_MAX, retry_at=now + SLOW_RETRY_S)
    return replace(resource, restarts_spent=True, series=series)


def forget_restart(resource: WatchedResource, at: float) -> WatchedResource:
    """Remove the restart recorded at `at`, because it never began or was cancelled."""
    other_restarts = tuple(restarted_at for restarted_at in resource.restarts if restarted_at != at)
    return replace(resource, restarts=other_restarts)


def clear_probes(monitored: MonitoredResources) -> MonitoredResources:
    """Clear the probe results of a service that has stopped here; restarts and moves are kept."""
    has_no_probes = not any(
        resource.status is not None or resource.downs_count or resource.rule_id
        for resource in monitored.resources
    )
    if has_no_probes and monitored.paused_until is None and not monitored.is_prepared:
        return monitored
    retained = tuple(
        WatchedResource(resource.rid, restarts=resource.restarts)
        for resource in monitored.resources
        if resource.restarts
    )
    return replace(monitored, resources=retained, paused_until=None, is_prepared=False)


def within_window(event_times: tuple[float, ...], window_s: float, now: float) -> tuple[float, ...]:
    """Return the times that lie within the last `window_s` seconds."""
    return tuple(event_at for event_at in event_times if now - event_at < window_s)


def record_move(monitored: MonitoredResources, now: float) -> MonitoredResources:
    """Count a move ordered by the resource monitor, even if no node takes the service over."""
    return replace(monitored, moves=(*monitored.moves, now), is_prepared=False)
