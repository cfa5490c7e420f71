"""Schedules the background status checks of services, and groups them.

Pure. Called by the statuses thread (`status_cache`).
"""

from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass

MONITOR_INTERVAL_S = 10.0  # the interval between status checks of a service with monitored resources
PARALLEL = 2
BATCH_MAX = 128
SLOW_GROUP_SIZE_MAX = 32  # the largest group of services whose checks are slow, or were never timed
QUICK_CHECK_S = 0.05  # a service whose check takes no longer than this may be checked in a large group
FEW_ACTIONS = 4  # with more starts and stops at once, they compete for the processors
CROWDED_STEP_S = 3.0  # the checks after those actions are then made together, at this interval
_FIRST_PASS_STEP_S = 1.0  # the longest gap between groups in the first pass, so that all are known soon


@dataclass(eq=False)
class ProbeGroup:
    """Services that are checked together. `last_result_at` is `began_at` until the first result."""

    svcnames: tuple[str, ...]
    is_awaited: bool  # an event has asked for the check, so a recovery may wait for it
    began_at: float
    last_result_at: float


@dataclass(eq=False)
class StatusSchedule:
    """Which services are evaluated when, and which of them together.

    Each evaluation is a process, whose beginning costs as much as several checks. So the services of a group
    share one: they have the same place in the interval, and those that are watched have one place in theirs.
    Slow services have their own, smaller groups, so that they do not delay quick ones. A check after an
    action waits for no periodic one, and a service that may have kept its group from finishing is checked
    separately.

    A check that an event has asked for waits only for others of its kind. If a periodic check of its service
    is running, it overtakes that one, whose result is then ignored: a periodic check has a low priority, and
    may wait for the very program that has failed.

    Pure: times come as arguments, seconds of one clock.
    """

    interval_s: float  # each service is evaluated once in this time
    parallel: int = PARALLEL  # how many groups may be evaluated at once, and as many awaited ones
    # the largest group of services with quick checks; groups of slow services are smaller
    group_max: int = BATCH_MAX
    # the interval for monitored services; never more than `interval_s`
    watch_interval_s: float = MONITOR_INTERVAL_S

    def __post_init__(self) -> None:
        self.watch_interval_s = min(self.watch_interval_s, self.interval_s)
        self._monitored_names: frozenset[str] = frozenset()
        self._period_began_at = 0.0
        self._phase_s: dict[str, float] = {}
        self._due_at: dict[str, float] = {}
        self._running_groups: dict[str, ProbeGroup] = {}
        self._quick_names: set[str] = set()
        self._slow_once: set[str] = set()  # quick services whose last check was slow
        self._urgent: set[str] = set()
        self._awaited: set[str] = set()  # the services whose next check an event has asked for
        self._run_alone: set[str] = set()
        self._in_action: set[str] = set()
        self._stale_names: set[str] = set()

    def set_services(self, svcnames: Iterable[str], now: float) -> None:
        """Replace the services; known services keep their due time, and new ones are checked soon."""
        names = sorted(set(svcnames))
        if names == sorted(self._phase_s):
            return
        self._period_began_at = now
        group_count = -(-len(names) // self.group_max)
        gap_s = self.interval_s / max(1, group_count)
        self._phase_s = {name: index * group_count // len(names) * gap_s for index, name in enumerate(names)}
        new_names = [name for name in names if name not in self._due_at]
        first_gap_s = min(_FIRST_PASS_STEP_S, gap_s)
        batch_size = min(self.group_max, SLOW_GROUP_SIZE_MAX)
        first_due_at = {name: now + index // batch_size * first_gap_s for index, name in enumerate(new_names)}
        self._due_at = {name: self._due_at.get(name, first_due_at.get(name, now)) for name in names}
        for name_set in (self._in_action, self._urgent, self._run_alone, self._quick_names, self._slow_once):
            name_set &= set(names)
        self._awaited &= set(names)

    def set_watched(self, svcnames: Iterable[str], now: float) -> None:
        """Set the services that are checked at the resource monitoring interval."""
        self._monitored_names = frozenset(svcnames)
        for name in self._monitored_names & self._due_at.keys():
            self._due_at[name] = min(self._due_at[name], self._next_periodic_probe_at(name, now))

    def probe_next(self, svcname: str, now: float, invalidate: bool = True) -> None:
        """Check a service next, even if a check is running; `invalidate`: that check's result is stale."""
        if svcname in self._phase_s:
            if invalidate:
                self._mark_stale(svcname)
            self._awaited.add(svcname)
            self._make_urgent(svcname, now)

    def action_began(self, svcname: str) -> None:
        """Record that an action has begun; the result of any overlapping check is ignored."""
        if svcname in self._phase_s:
            self._in_action.add(svcname)
            self._mark_stale(svcname)

    def action_ended(self, svcname: str, now: float) -> None:
        """Record that an action has ended, and check its service next."""
        self._in_action.discard(svcname)
        if svcname in self._phase_s:
            self._mark_stale(svcname)
            is_crowded = len(self._in_action) > FEW_ACTIONS
            self._make_urgent(svcname, (now // CROWDED_STEP_S + 1) * CROWDED_STEP_S if is_crowded else now)

    def _mark_stale(self, svcname: str) -> None:
        if svcname in self._running_groups:
            self._stale_names.add(svcname)

    def _make_urgent(self, svcname: str, now: float) -> None:
        self._urgent.add(svcname)
        self._due_at[svcname] = min(self._due_at[svcname], now)

    def take_due(self, now: float) -> tuple[str, ...]:
        """Return the next group of due services, most overdue first, and mark their checks as running."""
        # Call this repeatedly, until it returns no service.
        due_at = self.next_at()
        if due_at is None or due_at > now:
            return ()
        awaited_names = self._free_awaited_names()
        due_queue = sorted([(self._due_at[name], name) for name in awaited_names or self._free_names()])
        first_name = due_queue[0][1]
        selected_names = [first_name] if first_name in self._run_alone else self._pick_group(due_queue, now)
        probe_group = ProbeGroup(tuple(selected_names), bool(awaited_names), now, now)
        for name in selected_names:
            self._running_groups[name] = probe_group
            self._due_at[name] = self._next_periodic_probe_at(name, max(now, self._due_at[name]))
            for name_set in (self._urgent, self._awaited, self._stale_names):
                name_set.discard(name)
        return probe_group.svcnames

    def running_group(self, svcname: str) -> ProbeGroup | None:
        """Return the group whose result for a service counts."""
        return self._running_groups.get(svcname)

    def _pick_group(self, due_queue: Sequence[tuple[float, str]], now: float) -> list[str]:
        first_name = due_queue[0][1]
        is_quick_group = first_name in self._quick_names
        due_names = [name for due_at, name in due_queue if due_at <= now and name not in self._run_alone]
        if first_name in self._urgent:
            due_names = [name for name in due_names if name in self._urgent]
        due_names = [name for name in due_names if (name in self._quick_names) is is_quick_group]
        return due_names[: self.group_max if is_quick_group else min(self.group_max, SLOW_GROUP_SIZE_MAX)]

    def on_result(self, svcname: str, now: float, retry_alone: bool = False) -> float | None:
        """Record the end of a check; return its start time, or None if its result is invalid."""
        # `retry_alone`: the check failed, perhaps because of another service of its group, so it is repeated
        # next, separately.
        probe_group = self._running_groups.pop(svcname)
        self._record_speed(svcname, probe_group, now, was_evaluated=not retry_alone)
        if svcname not in self._phase_s:
            self._stale_names.discard(svcname)
            return None
        if retry_alone:
            self._run_alone.add(svcname)
        else:
            self._run_alone.discard(svcname)
        if svcname in self._stale_names or retry_alone:
            self._stale_names.discard(svcname)
            self._make_urgent(svcname, now)
            return None
        return probe_group.began_at

    def _record_speed(self, svcname: str, probe_group: ProbeGroup, now: float, was_evaluated: bool) -> None:
        """Record whether the check of a service was quick, which decides how checks are grouped."""
        # A quick service counts as slow only after two slow checks in a row, because a single one may be
        # caused by a busy node, or by other services whose results arrived at the same time.
        probe_s = now - probe_group.last_result_at
        probe_group.last_result_at = now
        if probe_s <= QUICK_CHECK_S and was_evaluated:
            self._quick_names.add(svcname)
            self._slow_once.discard(svcname)
        elif was_evaluated and svcname in self._quick_names - self._slow_once:
            self._slow_once.add(svcname)
        else:
            self._quick_names.discard(svcname)

    def next_at(self) -> float | None:
        """Return when the next check is due; None if no check can begin until an event occurs."""
        names = self._free_awaited_names() or self._free_names()
        return min([self._due_at[name] for name in names], default=None)

    def _free_awaited_names(self) -> Set[str]:
        """Return the services whose awaited check can begin now."""
        if not self._awaited:
            return self._awaited
        running = {name: group for name, group in self._running_groups.items() if group.is_awaited}
        has_room = len(set(running.values())) < self.parallel
        return self._awaited - running.keys() - self._in_action if has_room else set()

    def _free_names(self) -> Set[str]:
        """Return the services whose periodic check could begin now."""
        if sum(not group.is_awaited for group in set(self._running_groups.values())) >= self.parallel:
            return set()
        return self._due_at.keys() - self._running_groups.keys() - self._in_action - self._awaited

    def _next_periodic_probe_at(self, svcname: str, now: float) -> float:
        """Return the time of the service's next regular check; missed checks are skipped."""
        is_monitored = svcname in self._monitored_names
        interval_s = self.watch_interval_s if is_monitored else self.interval_s
        first_due_at = self._period_began_at + (0.0 if is_monitored else self._phase_s[svcname])
        if first_due_at > now:
            return first_due_at
        return first_due_at + ((now - first_due_at) // interval_s + 1) * interval_s
