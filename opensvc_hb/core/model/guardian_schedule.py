"""Decides when the guardian, the process that outlives the daemon, acts on the deadlines of a lease.

The daemon stops its services when the lease is `END_SHARE` of T old. Whatever became of the daemon, the
guardian then runs the missing stop actions, kills and releases what is left, ends the last stop action, and
at `RESET_SHARE` resets the node unless it can show that every instance has gone: from T on the peer may
start. An instance that is not seen has not necessarily gone (`proven_stopped`): a start script may have had
other programs start something. Only such an instance needs its stop action after the kill (`can_release`).

A daemon that announces its restart leaves a far deadline. If it stays away, the guardian uses the last part
of that time for a clean stop.

If the guardian has slept through the end of the lease, the machine was stalled. The guardian then freezes the
services for a moment, in which the daemon may prove that nobody has taken over (`core/lease/stall.py`).

If only storage on a suspended replica is left, the guardian waits instead of resetting the node, for as long
as the daemon's order permits that (`core/lease/replica_wait.py`). No stop can succeed on such a replica, so
the guardian kills that service as early as it would otherwise stop it. A slow node does the same with a
working replica, unless the daemon is stopping the service: the release needs that time.

Pure: `next_actions` remembers only what it returns. Called by the guardian process and by the simulator.
"""

import enum
from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import NamedTuple

from opensvc_hb.core.model.replace import replace

END_SHARE = 0.6  # the daemon stops its services when the lease is this fraction of the timeout old
SCAN_SHARE = 0.5  # the guardian records what the services use, while their processes still run
STOP_SHARE = 0.65  # the guardian runs the stop action of services that the daemon is not stopping
KILL_SHARE = 0.75  # the guardian kills what is left, and releases the mounts, addresses and disks
# The guardian logs which resources are still active and will cause a reset; later there is no time to log.
NOTICE_SHARE = 0.85
ABORT_SHARE = 0.87  # the guardian kills stop actions that still run, so they cannot disturb the peer
RESET_SHARE = 0.9  # the guardian resets the node unless all services are proven stopped
# Until then the reset waits for its line in the log, or if only the answer about a device is missing.
DEVICE_ANSWER_SHARE = 0.94
# In case the guardian hangs: the node is reset unless the guardian has reported by then that all is stopped.
HUNG_RESET_SHARE = 0.95

# Of the time by which an announced restart extends the lease, this last part is for a clean stop.
CLEAN_STOP_SHARE = 0.2
CLEAN_GRACE_SHARE = 0.7  # the part of a clean stop's time after which its programs are killed
FIRST_COPY_FACTOR = 2  # before a clean stop, a first copy of the data has so many times the stop's time

# A last copy in the guardian's stop ends so long before the kill, which leaves time for the rest of the stop.
AFTER_COPY_SHARE = 0.05
AFTER_COPY_MIN_S = 2.0

# After a stall, the services stay frozen for this long at most. A kill and one more scan must fit into the
# half second after which a guardian that has woken is taken for hung.
RECHECK_S = 0.3

# If the writes to a suspended replica go on, the guardian has this long to release it. DRBD lets no other
# node use the disk meanwhile.
LATE_RELEASE_S = 20.0

POLLS_PER_TIMEOUT = 50
POLL_MAX_S = 0.2


class Level(enum.IntEnum):
    """How far the guardian has gone with one instance."""

    NOTHING = 0
    STOPPED = 1
    KILLED = 2
    ABORTED = 3
    RESET = 4


class Observation(NamedTuple):
    """What the guardian sees of an instance."""

    has_processes: bool = False  # a process of the service is alive
    has_holdings: bool = False  # a file system, volume group or address of the service is active
    is_stopping: bool = False  # a stop action of the service is running
    was_stopped: bool = False  # the last stop action has reported the whole service as stopped
    # whether all parts of the service are visible: each start script left processes, and delegated nothing
    is_tracked: bool = False
    # whether all that is left is storage on suspended replicas, and killed processes that wait for it
    is_suspended: bool = False
    cannot_write: bool = False  # whether all its storage is on suspended replicas, whatever else is left
    is_slow: bool = False  # whether a kill and a release may take this node longer than their time


@dataclass(frozen=True)
class GuardOrder:
    """The daemon's last order to the guardian; see `effects.ArmGuardian`."""

    until: float
    timeout_s: float
    services: tuple[tuple[str, str], ...] = ()
    ending: tuple[str, ...] = ()
    can_recheck: bool = False
    may_wait: tuple[str, ...] = ()
    starting: tuple[str, ...] = ()
    ending_late: tuple[str, ...] = ()

    @property
    def poll_s(self) -> float:
        """The time between two scans, and from a kill to the reset."""
        return min(POLL_MAX_S, self.timeout_s / POLLS_PER_TIMEOUT)

    def at(self, timeout_share: float) -> float:
        """Return the time at which the lease is `timeout_share` of T old."""
        return self.until + (timeout_share - END_SHARE) * self.timeout_s

    @property
    def release_s(self) -> float:
        """The time from the kill's deadline to that of the reset."""
        return (RESET_SHARE - KILL_SHARE) * self.timeout_s

    @property
    def copy_ends_at(self) -> float:
        """When the last copy of the guardian's stop must have ended."""
        return self.at(KILL_SHARE) - max(AFTER_COPY_MIN_S, AFTER_COPY_SHARE * self.timeout_s)

    def among(self, names: Set[str]) -> list[tuple[str, str]]:
        """Return the name and the svcname of each of the services that is in `names`."""
        return [(service, svcname) for service, svcname in self.services if service in names]

    def patience_ends_at(self, now: float) -> float:
        """Return until when a reset that is due `now` waits for remains that are harmless, and are going."""
        if now < self.at(DEVICE_ANSWER_SHARE):
            return min(now + POLL_MAX_S, self.at(DEVICE_ANSWER_SHARE))
        return now + POLL_MAX_S  # the node was paused past all deadlines, or the lease has ended long ago

    def next_deadline(self, now: float) -> float:
        """Return when the guardian must next kill, announce or reset; `now` if all of that is past."""
        deadlines = map(self.at, (KILL_SHARE, NOTICE_SHARE, ABORT_SHARE, RESET_SHARE))
        return next((deadline for deadline in deadlines if deadline > now), now)


@dataclass(frozen=True)
class StopInstance:
    """Run the stop action of this service now; the next kill of the service ends it."""

    service: str
    svcname: str
    grace_s: float | None = None  # the time that the programs have in a clean stop; None: stop at once


@dataclass(frozen=True)
class KillInstance:
    """Kill every process of this service now, those of its actions too.

    Then release the rest, if `can_release`. Otherwise, with `then_stops`, run the stop action.
    """

    service: str
    svcname: str
    then_stops: bool = False


@dataclass(frozen=True)
class ResetNode:
    """Reset the node now: these instances still hold something here."""

    services: tuple[str, ...]


GuardianAction = StopInstance | KillInstance | ResetNode


@dataclass(frozen=True)
class GuardianMemory:
    """What the guardian knows: the order in force, how far it went with each service, when it killed."""

    order: GuardOrder | None = None
    levels: Mapping[str, Level] = field(default_factory=dict)
    killed_at: Mapping[str, float] = field(default_factory=dict)
    clean_stop_at: float | None = None  # None if the order leaves no time for a clean stop
    checked_at: float | None = None  # when the guardian last checked its deadlines
    frozen_at: float | None = None  # the end of a stall, for as long as the services must stay frozen
    # the services for whose replicas the guardian waits, each with the time when they were last suspended
    waiting: Mapping[str, float] = field(default_factory=dict)

    def level_of(self, service: str) -> Level:
        return self.levels.get(service, Level.NOTHING)

    @property
    def first_copy_at(self) -> float | None:
        """When the data are copied ahead of a clean stop; None if there will be no such stop."""
        if self.order is None or self.clean_stop_at is None:
            return None
        return self.clean_stop_at - FIRST_COPY_FACTOR * (self.order.at(STOP_SHARE) - self.clean_stop_at)


def apply_order(memory: GuardianMemory, order: GuardOrder, now: float) -> GuardianMemory:
    """Record the daemon's order; if the services may run again, forget the measures taken so far."""
    # Nothing starts under an expired order, even if its deadline is a little later than the last one.
    if memory.order is None or now < order.until:
        return GuardianMemory(order, clean_stop_at=_clean_stop_at(order, now), checked_at=now)
    names = {name for name, _ in order.services}
    levels = {name: level for name, level in memory.levels.items() if name in names}
    waiting = {name: seen_at for name, seen_at in memory.waiting.items() if name in order.may_wait}
    return replace(memory, order=order, levels=levels, waiting=waiting)


def _clean_stop_at(order: GuardOrder, now: float) -> float | None:
    extension_s = order.at(0.0) - now  # an ordinary lease counts from a moment in the past
    if extension_s <= order.timeout_s:
        return None
    return order.at(STOP_SHARE) - CLEAN_STOP_SHARE * extension_s


def can_release(remains: Observation) -> bool:
    """Tell whether the instance needs no stop action: it ends if the guardian removes all that it sees."""
    return remains.is_tracked or remains.was_stopped


def proven_stopped(memory: GuardianMemory, observations: Mapping[str, Observation]) -> frozenset[str]:
    """Return the services whose instances are proven to have stopped."""
    # A successful stop action is believed if nothing of the service is seen. Without a successful stop, all
    # parts of the service must have been visible, and killed. The stop of a retry does not undo that proof.
    retried = () if memory.order is None else memory.order.ending_late
    return frozenset(
        service
        for service, remains in observations.items()
        if not (remains.has_processes or remains.has_holdings)
        and (not remains.is_stopping or service in retried)
        and (remains.was_stopped or (remains.is_tracked and memory.level_of(service) >= Level.KILLED))
    )


def hung_reset_at(memory: GuardianMemory, stopped_names: frozenset[str], now: float) -> float | None:
    """Return when the node must be reset if the guardian hangs; None if no reset is needed."""
    # No reset is needed for an instance that has stopped or waits, or for which a reset was already ordered.
    guard_order = memory.order
    if guard_order is None or now < guard_order.at(STOP_SHARE):
        return None
    harmless_names = stopped_names.union(memory.waiting)
    live_services = [service for service, _ in guard_order.services if service not in harmless_names]
    is_all_reset = all(memory.levels.get(service) is Level.RESET for service in live_services)
    return None if is_all_reset else guard_order.at(HUNG_RESET_SHARE)


def next_actions(
    memory: GuardianMemory, seen: Mapping[str, Observation], now: float, has_daemon: bool = True
) -> tuple[GuardianMemory, tuple[GuardianAction, ...], float | None]:
    """Return the new memory, the actions due now, and the time of the next check (None: no timer)."""
    # `seen` holds what is still active of each service; a service that was not scanned counts as running. The
    # observations matter only after the deadline.
    order = memory.order
    if order is None or not order.services:
        return memory, (), None
    memory = _follow_stall(memory, order, now, has_daemon)
    if memory.frozen_at is not None:
        return memory, (), _recheck_ends_at(order, memory.frozen_at)
    if now < order.at(STOP_SHARE):
        return _stop_cleanly(memory, order, now, has_daemon)
    actions: list[GuardianAction] = []
    levels = dict(memory.levels)
    killed_at = dict(memory.killed_at)
    poll_s = order.poll_s
    ending = frozenset(order.ending)
    stopped_names = proven_stopped(memory, seen)
    waiting = _waiting_services(memory, order, seen, now)
    harmless_names = stopped_names.union(waiting)
    live_svcs = [(service, svcname) for service, svcname in order.services if service not in harmless_names]
    for service in harmless_names:
        # A daemon that resumes may still begin a stop. That stop is killed, and gets time to exit. After a
        # wait, the same time lets the daemon journal why the node is reset.
        killed_at.pop(service, None)
        if levels.get(service) is Level.ABORTED:
            levels[service] = Level.KILLED
    for service, svcname in live_svcs:
        level = levels.get(service, Level.NOTHING)
        if now >= order.at(ABORT_SHARE) and level < Level.ABORTED:
            levels[service] = Level.ABORTED
            killed_at.setdefault(service, now)
            actions.append(KillInstance(service, svcname))
        elif level < Level.KILLED and _is_kill_due(order, service, level, seen.get(service), now):
            levels[service] = Level.KILLED
            killed_at[service] = now
            actions.append(KillInstance(service, svcname, then_stops=True))
        elif level < Level.STOPPED and service not in ending:
            levels[service] = Level.STOPPED
            actions.append(StopInstance(service, svcname))
    # If the node was suspended past all deadlines, the guardian kills first, and waits one poll interval
    # before it resets the node.
    alive = tuple(
        name for name, _ in live_svcs if levels.get(name) is Level.ABORTED and now >= killed_at[name] + poll_s
    )
    if now >= order.at(RESET_SHARE) and alive:
        levels.update(dict.fromkeys(alive, Level.RESET))
        actions.append(ResetNode(alive))
    new_memory = replace(memory, levels=levels, killed_at=killed_at, waiting=waiting)
    if live_svcs or waiting:
        # A check between a kill and its reset, as for a new order, must not put that reset off.
        reset_times = [killed_at[name] + poll_s for name, _ in live_svcs if levels.get(name) is Level.ABORTED]
        return new_memory, tuple(actions), min([now + poll_s, *(at for at in reset_times if at > now)])
    # Everything has stopped, but a daemon that resumes may still begin a stop, which must end in time.
    abort_at = order.at(ABORT_SHARE)
    return new_memory, tuple(actions), abort_at if now < abort_at else None


def _waiting_services(
    memory: GuardianMemory, order: GuardOrder, seen: Mapping[str, Observation], now: float
) -> dict[str, float]:
    """Return the new value of `GuardianMemory.waiting`."""
    # A released service stays in it, because the daemon's probe may look like a leftover for a moment.
    waiting = {}
    for name in order.may_wait:
        remains = seen.get(name, Observation())
        if remains.is_suspended and can_release(remains) and memory.level_of(name) >= Level.KILLED:
            waiting[name] = now
        elif name in memory.waiting and now < memory.waiting[name] + LATE_RELEASE_S:
            waiting[name] = memory.waiting[name]
    return waiting


def _follow_stall(memory: GuardianMemory, order: GuardOrder, now: float, has_daemon: bool) -> GuardianMemory:
    """Freeze the services after a stall; end that if the daemon gives up, or its time is over."""
    # A guardian that is not stalled checks its deadlines at `SCAN_SHARE`.
    has_overslept = memory.checked_at is not None and memory.checked_at < order.at(SCAN_SHARE)
    frozen_at = now if has_overslept and now >= order.until and not memory.levels else memory.frozen_at
    memory = replace(memory, checked_at=now, frozen_at=None)
    if frozen_at is None:
        return memory
    if order.can_recheck and has_daemon and now < _recheck_ends_at(order, frozen_at):
        return replace(memory, frozen_at=frozen_at)
    if frozen_at < order.at(1.0):  # the reset can still precede a takeover, so the recheck must not delay it
        return replace(memory, killed_at={service: frozen_at for service, _ in order.services})
    return memory


def _recheck_ends_at(order: GuardOrder, frozen_at: float) -> float:
    if frozen_at >= order.at(1.0):
        return frozen_at + RECHECK_S
    return min(frozen_at + RECHECK_S, max(order.at(ABORT_SHARE), frozen_at + order.poll_s))


def _stop_cleanly(
    memory: GuardianMemory, order: GuardOrder, now: float, has_daemon: bool
) -> tuple[GuardianMemory, tuple[GuardianAction, ...], float | None]:
    """Like `next_actions`, before the deadline."""
    deadline = order.at(STOP_SHARE)
    if memory.clean_stop_at is None or memory.levels:
        return memory, (), deadline
    if now < memory.clean_stop_at:
        return memory, (), memory.clean_stop_at
    if has_daemon:  # the new daemon is starting, and may still renew the order in time
        return memory, (), deadline
    grace_s = CLEAN_GRACE_SHARE * (deadline - now)
    stops = tuple(
        StopInstance(service, svcname, grace_s)
        for service, svcname in order.services
        if service not in order.ending
    )
    return replace(memory, levels={stop.service: Level.STOPPED for stop in stops}), stops, deadline


def _is_kill_due(order: GuardOrder, service: str, level: Level, seen: Observation | None, now: float) -> bool:
    if seen is not None and can_release(seen) and service in order.may_wait:
        has_no_stop = level is Level.NOTHING and service not in order.ending
        if seen.cannot_write or (seen.is_slow and has_no_stop):
            return True
    return now >= order.at(KILL_SHARE) and not _in_stop(level, seen)


def _in_stop(escalation: Level, seen: Observation | None) -> bool:
    """Tell whether the instance needs the guardian's running stop action, and has no process left."""
    if escalation is not Level.STOPPED or seen is None or can_release(seen):
        return False
    return seen.is_stopping and not seen.has_processes


def stopped_by_daemon(old_order: GuardOrder, order: GuardOrder) -> frozenset[str]:
    """Return the services that the daemon has stopped itself, judging by its new order."""
    guarded_names = {name for name, _ in order.services}
    ended_names = {name for name, _ in old_order.services if name not in guarded_names}
    if order.until > old_order.until:
        ended_names |= set(old_order.ending) - set(order.ending)
    return frozenset(ended_names)
