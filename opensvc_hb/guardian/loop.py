"""The guardian's loop: receives one daemon's orders, and acts when their deadlines pass.

When something is due, and what counts as gone, is decided by `core.guardian`. This loop waits for nothing
but its descriptors: no file system, no child, no daemon. All that the daemon has said is read before
anything is done, so that a guardian that was paused acts on the newest order.

On a node with one processor the guardian preempts all other processes, but a killed process needs CPU time to
exit. So from the first deadline on, the guardian sleeps after each turn for as long as the turn took.

Runs in: the guardian process, whose only thread it is.
"""

from __future__ import annotations

import os
import selectors
import socket
import time
from collections import deque
from dataclasses import dataclass
from typing import Callable, Deque, Dict, FrozenSet, List, Optional, Sequence, Set, Tuple

from opensvc_hb.core.config import ResetKind
from opensvc_hb.core.guardian import (
    CUT_SHARE,
    KILL_SHARE,
    LOOK_MAX_S,
    LOOKS_PER_TIMEOUT,
    RESET_SHARE,
    SEE_SHARE,
    STOP_SHARE,
    GuardianMemory,
    GuardOrder,
    KillInstance,
    Measure,
    ResetNode,
    Seen,
    StopInstance,
    last_moment,
    next_deeds,
    ordered,
    shown_gone,
)
from opensvc_hb.guardian import wire
from opensvc_hb.guardian.container_query import ContainerQuery
from opensvc_hb.guardian.notice import ResetNotice, reason
from opensvc_hb.guardian.processes import ServiceProcesses
from opensvc_hb.guardian.reset import Resetter
from opensvc_hb.guardian.reset_if_hung import LastResort
from opensvc_hb.guardian.server import DaemonConnection, Door
from opensvc_hb.guardian.service_remains import Eyes
from opensvc_hb.guardian.stops import Log, StopEnded, Stops
from opensvc_hb.linux.holdings import NodeHoldings, describe

FIRST_DAEMON_WITHIN_S = 10.0  # the guardian exits if no daemon connects within this time
UNTOLD_MAX = 200  # actions that are kept for the next daemon, until a daemon sends a line
_KILL_AGAIN_S = 0.005
_HELD_AGAIN_S = 1.0  # interval of scans and kills for remains that outlived the last escalation
# Interval of stop actions for such remains. Only the kill of its service ends a stop action sooner.
_STOP_AGAIN_S = 15.0


@dataclass(frozen=True)
class GuardianParts:
    """What the loop works with.

    Args:
        release: the `installation` that this process runs from.
        is_started: tells whether a service was started here; takes a svcname.
        note_ended: records for the daemon that a service was shown gone; takes a svcname, and
            whether a stop has succeeded.
        was_shown_gone: tells whether an earlier guardian has recorded that.
    """

    processes: ServiceProcesses
    holdings: NodeHoldings
    resetter: Resetter
    log: Log
    make_stops: Callable[[Callable[[StopEnded], None]], Stops]
    release: str
    is_started: Callable[[str], bool]
    note_ended: Callable[[str, bool], None]
    was_shown_gone: Callable[[str], bool]


class GuardianLoop:
    """Guards the instances of one root; the keys of its selector have functions as data."""

    def __init__(
        self,
        listener: socket.socket,
        selector: selectors.BaseSelector,
        parts: GuardianParts,
        clock: Callable[[], float],
        rest: Callable[[float], None] = time.sleep,
    ) -> None:
        self._selector = selector
        self._processes = parts.processes
        self._eyes = Eyes(
            parts.processes, parts.holdings, ContainerQuery(selector, clock), parts.is_started, clock
        )
        self._resetter = parts.resetter
        self._last_resort = LastResort(parts.resetter, clock)
        self._log = parts.log
        self._stops = parts.make_stops(self._stop_ended)
        self._door = Door(listener, selector, self._obey, self._closed, clock)
        self._release = parts.release
        self._note_end, self._was_shown_gone = parts.note_ended, parts.was_shown_gone
        self._clock = clock
        self._rest = rest
        self._watch = GuardianMemory()
        self._know: Optional[wire.Know] = None
        self._daemon: Optional[DaemonConnection] = None
        self._rest_awaited = False
        self._untold: Deque[wire.Acted] = deque(maxlen=UNTOLD_MAX)
        self._ended_well: Set[str] = set()
        # Services of the first order, until its renewal: a new daemon guards all stored services before
        # probing.
        self._inherited: Dict[str, str] = {}
        self._killing: Dict[str, KillInstance] = {}
        self._kill_done_by = 0.0
        self._alone_until = clock() + FIRST_DAEMON_WITHIN_S
        self._again_at = 0.0
        self._still_held: Dict[str, Tuple[object, ...]] = {}
        self._left: FrozenSet[str] = frozenset()  # services that had remains at the last scan
        self._notice = ResetNotice(parts.log.say, self._alarm, parts.resetter.refusal)

    def run(self) -> None:
        while True:
            try:
                began_at = self._clock()
                if self._is_over():
                    return
                self._turn(began_at)
            except Exception as error:  # the top of the process: no error may cost a deadline
                self._log.say(f"a turn of the guardian failed: {_where(error)}")
                self._log.flush()
                self._selector.select(_KILL_AGAIN_S)

    def _turn(self, began_at: float) -> None:
        self._door.read_all()
        wake_at = self._act(self._clock())
        if self._rest_awaited and not self._is_ending and self._daemon is not None:
            self._rest_awaited = False
            self._door.answer(self._daemon, wire.Rested())
        self._log.flush()
        order = self._watch.order
        if order is not None and order.services and began_at >= order.at(STOP_SHARE):
            look_s = min(LOOK_MAX_S, order.timeout_s / LOOKS_PER_TIMEOUT)
            self._rest(min(self._clock() - began_at, look_s))
        wakes = [at for at in (wake_at, self._log.next_at()) if at is not None]
        wait_s = max(0.0, min(wakes) - self._clock()) if wakes else None
        for key, _mask in self._selector.select(wait_s):
            key.data()

    def _is_over(self) -> bool:
        order = self._watch.order
        now = self._clock()
        is_awaited = now < self._alone_until
        if is_awaited or self._door.is_in_use or self._is_ending:
            return False
        if order is not None and order.services:
            if now < order.at(STOP_SHARE):
                return False
            if len(shown_gone(self._watch, self._look(order, now))) < len(order.services):
                return False
            self._note_ended([pair for pair in order.services if pair[0] in self._left])
        self._resetter.guard(None, now)
        self._notice.call_off("nothing is held here any more")
        return True

    @property
    def _is_ending(self) -> bool:
        return self._stops.busy or bool(self._killing)

    # -- deadlines ----------------------------------------------------------------------------------

    def _act(self, now: float) -> Optional[float]:
        order = self._watch.order
        moments: List[Optional[float]] = []
        dead_at: Optional[float] = None
        self._last_resort.expect(last_moment(self._watch, frozenset(), now))
        if order is not None and order.services:
            if now < order.at(SEE_SHARE) and not order.ending:
                moments.append(order.at(SEE_SHARE))
                self._eyes.forget_others(frozenset())  # by then somebody may have restarted a program
            else:
                svcnames = frozenset(svcname for _, svcname in order.services)
                is_open = bool(self._left) or now < order.at(KILL_SHARE) or not self._watch.done
                self._eyes.aim(svcnames, self._know.held if self._know is not None else {}, is_open)
                if now < order.at(KILL_SHARE):  # later the kill itself finds them, and comes first
                    self._eyes.learn(svcnames)
            if now >= order.at(STOP_SHARE):
                self._ended_well.update(
                    it for it, name in self._inherited.items() if self._was_shown_gone(name)
                )
                self._inherited = {}
            seen = self._look(order, now) if now >= order.at(STOP_SHARE) else {}
            gone = shown_gone(self._watch, seen)
            self._watch, deeds, next_at = next_deeds(self._watch, seen, now)
            self._begin(order, deeds, now)
            self._notice.look(order, self._still_held, len(gone) == len(order.services), now)
            for deed in deeds:
                if isinstance(deed, ResetNode):
                    self._reset(deed, order, now)
            self._last_resort.expect(last_moment(self._watch, gone, now))
            left = [pair for pair in order.services if pair[0] not in gone]
            self._note_ended([pair for pair in order.services if pair[0] in self._left & gone])
            self._left = frozenset(service for service, _ in left)
            done = [self._watch.done.get(service, Measure.NOTHING) for service, _ in left]
            if next_at is not None and not self._killing and all(level is Measure.RESET for level in done):
                self._go_on_ending(left, now)
                next_at = now + _HELD_AGAIN_S
            moments.append(next_at)
            dead_at = order.at(1.0) if left else None
        if self._killing:
            self._kill(now)
            moments.append(now + _KILL_AGAIN_S if self._killing else None)
        if self._know is not None:
            self._stops.work(self._know)
        guarded_s = order.timeout_s if order is not None and order.services else None
        said = self._resetter.guard(guarded_s, now)
        if said is not None and said.alarm:
            self._tell((), said.text, alarm=True)
        elif said is not None:
            self._log.say(said.text)
        self._resetter.feed(now, dead_at)
        self._door.work(now)
        moments += [self._stops.next_at(), self._resetter.feed_at, self._door.next_at]
        if not self._door.is_in_use and now < self._alone_until:
            moments.append(self._alone_until)
        known = [moment for moment in moments if moment is not None]
        return min(known) if known else None

    def _note_ended(self, services: Sequence[Tuple[str, str]]) -> None:
        """Report services that ended without a successful stop, since the daemon distrusts a failed stop."""
        for service, svcname in services:  # its checks may read stale files, or be missing
            self._note_end(svcname, service in self._ended_well)
        names = tuple(service for service, _ in services if service not in self._ended_well)
        if names:
            self._tell(names, f"the guardian finds nothing left of {describe(names)}")

    def _begin(self, order: GuardOrder, deeds: Sequence[object], now: float) -> None:
        stops = [deed for deed in deeds if isinstance(deed, StopInstance)]
        kills = {deed.service: deed for deed in deeds if isinstance(deed, KillInstance)}
        age_s = now - order.at(0.0)
        if stops:
            services = tuple(deed.service for deed in stops)
            what = f"not renewed for {age_s:.1f} s of {order.timeout_s:g} s: the guardian stops "
            self._tell(services, f"{what}{describe(services)}", alarm=True)
            for deed in stops:
                self._stops.add(deed.service, deed.svcname, _STOP_AGAIN_S)
        if kills:
            what = f"not ended {age_s:.1f} s of {order.timeout_s:g} s after the last renewal: the guardian "
            self._tell(tuple(kills), f"{what}kills the processes of {describe(kills)}", alarm=True)
            self._stops.drop_waiting({name for name, _ in order.services} - kills.keys())
            self._killing.update(kills)
            self._kill_done_by = now + (RESET_SHARE - KILL_SHARE) * order.timeout_s / 3

    def _kill(self, now: float) -> None:
        """Kill the services' processes until none is left, then stop their other resources."""
        found = self._eyes.kill(frozenset(deed.svcname for deed in self._killing.values()))
        for service, deed in list(self._killing.items()):
            left = found.get(deed.svcname, ())
            if left and now < self._kill_done_by:
                continue
            if left:
                self._tell((service,), f"{describe(left)} of {service} survived SIGKILL so far", alarm=True)
            del self._killing[service]
            if deed.then_stops:
                self._stops.add(service, deed.svcname, _STOP_AGAIN_S)

    def _go_on_ending(self, left: Sequence[Tuple[str, str]], now: float) -> None:
        """Keep stopping services after a reset has failed to happen."""
        self._eyes.kill(frozenset(svcname for _, svcname in left), with_stops=False)
        if now < self._again_at or self._stops.busy:
            return
        self._again_at = now + _STOP_AGAIN_S
        for service, svcname in left:
            self._stops.add(service, svcname, _STOP_AGAIN_S)

    def _stop_ended(self, end: StopEnded) -> None:
        order = self._watch.order
        if end.status == 0:
            if order is not None and self._clock() >= order.at(STOP_SHARE):
                self._ended_well.add(end.service)  # else the daemon may have started it since
            self._tell((end.service,), f"the guardian has stopped {end.service} in {end.took_s:.1f} s")
            return
        how = f"was killed by signal {-end.status}" if end.status < 0 else f"ended with status {end.status}"
        words = f": {end.last_words}" if end.last_words else ""
        what = f"the guardian's stop action of {end.service} {how} after {end.took_s:.1f} s{words}"
        self._tell((end.service,), what, alarm=True)

    def _reset(self, deed: ResetNode, order: GuardOrder, now: float) -> None:
        before = self._still_held  # the next scan omits services that are being killed
        gone = shown_gone(self._watch, self._look(order, now))
        held = {
            service: self._still_held.get(service) or before.get(service, ())
            for service in deed.services
            if service not in gone
        }
        if not held:
            return  # everything has stopped since the last scan
        why = reason(order, held, now)
        done = self._resetter.reset(f"{why}: reset")
        self._tell(deed.services, f"{why}: {done}", alarm=True)

    # -- what is left ---------------------------------------------------------------------------------

    def _look(self, order: GuardOrder, now: float) -> Dict[str, Seen]:
        asked = {
            service: svcname
            for service, svcname in order.services
            if service not in self._killing
            and (
                self._watch.done.get(service, Measure.NOTHING) >= Measure.KILLED
                or service in self._ended_well
                or self._stops.is_acting(service)
            )
        }
        sights = self._eyes.look(frozenset(asked.values()), order.at(KILL_SHARE)) if asked else {}
        seen: Dict[str, Seen] = {}
        self._still_held = {}
        for service, svcname in asked.items():
            sight, was_stopped = sights[svcname], service in self._ended_well
            acts = sight.acts or self._stops.is_acting(service)
            seen[service] = Seen(sight.lives, bool(sight.things), acts, was_stopped, not sight.unseen)
            unseen = () if was_stopped or now < order.at(CUT_SHARE) else sight.unseen
            if sight.things or unseen:
                self._still_held[service] = (*sight.things, *unseen)
        return seen

    # -- requests of the daemon -----------------------------------------------------------------------

    def _obey(self, connection: DaemonConnection, line: bytes) -> None:
        try:
            request = wire.read_request(line)
            answer = self._take_in(connection, request)
        except wire.WireError as error:
            self._log.say(f"a line of process {connection.pid} was refused: {error}")
            answer = wire.Refusal(error.number, str(error))
        self._door.answer(connection, answer)

    def _take_in(self, connection: DaemonConnection, request: wire.Request) -> wire.Answer:
        """Process a request; an invalid one raises WireError, and changes nothing."""
        if isinstance(request, wire.Hello):
            return self._greet(connection)
        if connection is not self._daemon:
            raise wire.WireError("no hello yet", request.number)
        self._untold.clear()  # only now: a daemon that hung and was killed has not read the reports
        if isinstance(request, wire.Know):
            self._learn(request)
        elif isinstance(request, wire.Ordered):
            self._order(request.order)
        else:
            self._order(self._renewal(request))
        return wire.Done(request.number)

    def _greet(self, connection: DaemonConnection) -> wire.Greeting:
        """Accept a daemon's hello and disconnect the previous daemon; only the newest is obeyed."""
        before, self._daemon = self._daemon, connection
        self._alone_until = 0.0
        if before is not None and before is not connection:
            self._door.close(before)
        self._processes.spare(connection.pid)
        self._log.say(f"the daemon, process {connection.pid}, is connected")
        self._rest_awaited = self._is_ending
        told = tuple(self._untold)
        return wire.Greeting(os.getpid(), self._release, self._watch.order, told, self._rest_awaited)

    def _learn(self, know: wire.Know) -> None:
        if know.reset not in {kind.value for kind in ResetKind}:
            raise wire.WireError(f"reset: '{know.reset}' is no way to reset a node", know.number)
        if not know.stop:
            raise wire.WireError("stop: no command", know.number)
        self._know = know
        self._resetter.configure(ResetKind(know.reset), know.watchdog)

    def _renewal(self, request: wire.Renewed) -> GuardOrder:
        order = self._watch.order
        if order is None:
            raise wire.WireError("there is no order to renew", request.number)
        return GuardOrder(request.until, order.timeout_s, order.services, order.ending)

    def _order(self, order: GuardOrder) -> None:
        before, was_ending = self._watch.order, bool(self._watch.done)
        self._watch = ordered(self._watch, order)
        is_renewed = before is not None and before.services is order.services and order.until > before.until
        if is_renewed and not (was_ending or self._ended_well or self._inherited or self._is_ending):
            return  # the common case: each heartbeat of a node that runs a service
        kept = {name for name, _ in order.services} if before is not None else set()
        if before is None or order.until > before.until:
            if was_ending:
                self._log.say("the daemon has renewed its order: nothing more is ended")
            self._notice.call_off("the daemon has renewed its order")
            kept = set()
        if not order.services:
            self._notice.call_off("the daemon has ended it")
        self._ended_well &= kept
        self._inherited = dict(order.services) if before is None else self._inherited if kept else {}
        for name in [name for name in self._killing if name not in kept]:
            del self._killing[name]
        self._stops.drop_waiting(kept)
        if before is not None and not self._rest_awaited:  # a new daemon has not stopped anything yet
            self._stops.call_off(_ended_by_daemon(before, order))
        if before is None or before.services != order.services:
            self._eyes.forget_others(frozenset(svcname for _, svcname in order.services))
            names = tuple(name for name, _ in order.services)
            self._log.say(f"guards {describe(names) or 'nothing'}, T = {order.timeout_s:g} s", hurry=False)

    # -- reports to the daemon ------------------------------------------------------------------------

    def _tell(self, services: Tuple[str, ...], what: str, alarm: bool = False) -> None:
        self._log.say(what)
        acted = wire.Acted(services, what, alarm)
        self._untold.append(acted)
        if self._daemon is not None:
            self._door.answer(self._daemon, acted)

    def _alarm(self, services: Tuple[str, ...], what: str) -> None:
        self._tell(services, what, alarm=True)

    def _closed(self, connection: DaemonConnection) -> None:
        if connection is self._daemon:
            self._daemon = None
            self._log.say(f"the daemon, process {connection.pid}, is gone")


def _where(error: BaseException) -> str:
    """Format an exception and its traceback without reading source files from disk."""
    places = []
    trace = error.__traceback__
    while trace is not None:
        code = trace.tb_frame.f_code
        places.append(f"{code.co_filename.rpartition('/')[2]}:{trace.tb_lineno} {code.co_name}")
        trace = trace.tb_next
    return f"{type(error).__name__}: {error} at {' < '.join(reversed(places))}"


def _ended_by_daemon(before: GuardOrder, order: GuardOrder) -> FrozenSet[str]:
    """Return the services that the daemon has stopped itself, judging by its new order."""
    named = {name for name, _ in order.services}
    ended = {name for name, _ in before.services if name not in named}
    if order.until > before.until:
        ended |= set(before.ending) - set(order.ending)
    return frozenset(ended)
