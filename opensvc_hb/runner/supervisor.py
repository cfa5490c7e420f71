"""The runner thread: keeps a runner process alive, and tracks the requests that await a reply.

Every request is answered exactly once. A runner process that dies, or answers no ping, is replaced after a
growing pause. Requests that it had not begun go to the next runner, a few times. Requests in flight
(`runner/begun_log`) are terminated and reported as failed, since nobody knows how far they came.

Runs in: runner thread.
"""

from __future__ import annotations

import logging
import selectors
from collections import deque
from dataclasses import dataclass, replace
from types import MappingProxyType
from typing import Any, Callable, Deque, Dict, List, Mapping, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb.core.effects import CancelAction
from opensvc_hb.core.events import ActionResult
from opensvc_hb.core.states import ActionVerb
from opensvc_hb.linux.child import Start
from opensvc_hb.linux.processes import Processes, list_processes
from opensvc_hb.runner import wire
from opensvc_hb.runner.commands import Ask, Command, Commands
from opensvc_hb.runner.lifetime import RunnerProcess
from opensvc_hb.runner.monitoring_wire import status_text
from opensvc_hb.runner.sessions import EndingState, Session, SessionEnd
from opensvc_hb.runner.start_permit import LeavePage

_ATTEMPTS_MAX = 5  # a request fails after this many runners have died before beginning it
_PAUSE_FIRST_S = 0.1
_PAUSE_LONGEST_S = 5.0
_STEADY_AFTER_S = 10.0  # if a runner has lived this long, the pause before the next one is reset
# For this long, the status document that came with a start's result answers status queries.
_DOCUMENT_VALID_S = 10.0
_CANCELLED = "cancelled before it began"
_DROPPED_MAX = 1000
_EXIT_WITHIN_S = 2.0  # time for a runner to exit by itself after its socket has closed
_HEARS_WITHIN_S = 1.0  # how long the last requests wait for room in the runner's socket


@dataclass(frozen=True)
class _Known:
    """The status document that a start brought along, and when it came."""

    document: Mapping[str, Any]
    at: float


class _Asked:
    """A request that has not been answered yet. Owned by the supervisor."""

    def __init__(self, ask: Ask) -> None:
        self.ask = ask
        self.request = ask.request
        self.cancelled = False
        self.deaths = 0

    def is_started(self) -> None:
        """Reduce the request to the check of its result, because the start itself has succeeded."""
        self.request = replace(self.request, verb=ActionVerb.EXAMINE, begin_by=None, was_started=True)


class _Orphan(NamedTuple):
    """A request that a runner had begun when it died: its processes are ended, then it is answered."""

    asked: _Asked
    end: SessionEnd
    reason: str


@dataclass(eq=False)
class Keeper:
    """The thread's work; `run` is its target."""

    commands: Commands
    log: logging.Logger
    argv: Sequence[str]
    environment: Mapping[str, str]
    clock: Callable[[], float]
    leave: LeavePage
    start: Start

    def __post_init__(self) -> None:
        self._selector = selectors.DefaultSelector()
        self._asked: Dict[int, _Asked] = {}
        # Subsets of `_pending`: requests not sent yet, and requests that a dead runner had begun. A thousand
        # takeovers may come at once, so no step may scan all of `_pending` for each of them.
        self._unsent: Dict[int, _Asked] = {}
        self._orphans: Dict[int, _Orphan] = {}
        # IDs of cancelled actions that were not found: they have finished, or their request is on its way.
        self._dropped: Deque[int] = deque(maxlen=_DROPPED_MAX)
        self._known: Dict[str, _Known] = {}
        self._next_id = 1
        self._child: Optional[RunnerProcess] = None
        self._watched = 0
        self._spawn_at = self.clock()
        self._pause_s = _PAUSE_FIRST_S
        self._closing = False

    def run(self) -> None:
        self._selector.register(self.commands, selectors.EVENT_READ, self._on_bell)
        while not (self._closing and self._child is None and not self._asked):
            try:
                self._turn()
            except Exception:  # the top of the thread
                self.log.exception("the runner thread failed; it starts a new runner process")
                self._lose("the runner thread failed")
        self._selector.close()
        self.commands.close()

    def _turn(self) -> None:
        now = self.clock()
        if self._child is None and not self._closing and now >= self._spawn_at:
            self._spawn(now)
        if self._child is not None:
            self._child.channel.flush()
            self._watch(self._child)
        for key, _mask in self._selector.select(self._wait_s()):
            key.data()
        if self._child is not None:
            reason = self._child.check(self.clock(), bool(self._asked))
            if reason:
                self._lose(reason)
        self._end_orphans()

    def _wait_s(self) -> Optional[float]:
        now = self.clock()
        moments = [orphan.end.look_at_s for orphan in self._orphans.values()]
        if self._child is not None:
            check_at = self._child.check_at(bool(self._asked))
            moments.extend(at for at in (check_at,) if at is not None)
        elif not self._closing:
            moments.append(self._spawn_at)
        return max(0.0, min(moments) - now) if moments else None

    # --- commands --------------------------------------------------------------------------

    def _on_bell(self) -> None:
        for command in self.commands.take():
            if not isinstance(command, Ask):
                self._send_waiting()
            self._obey(command)
        self._send_waiting()

    def _obey(self, command: Command) -> None:
        if isinstance(command, Ask):
            if command.request.action_id in self._dropped:
                self._dropped.remove(command.request.action_id)
                command.answer(wire.Finished(0, ActionResult.TIMED_OUT, detail=_CANCELLED))
                return
            unknown = self._without_known(command)
            if not unknown:
                command.answer(wire.Finished(0, ActionResult.DONE))
                return
            if len(unknown) <= len(command.request.others):
                request = replace(command.request, svcname=unknown[0], others=unknown[1:])
                command = replace(command, request=request)
            asked = _Asked(command)
            self._asked[self._next_id] = self._unsent[self._next_id] = asked
            self._next_id += 1
            if self._closing:
                self._answer_unbegun(self._next_id - 1, ActionResult.FAILED, "the daemon stops")
        elif isinstance(command, wire.Void):
            self._tell(command)
        elif isinstance(command, CancelAction):
            self._drop(command.action_id)
        else:
            self._closing = True
            for request_id in list(self._unsent):
                self._answer_unbegun(request_id, ActionResult.FAILED, "the daemon stops")
            if self._child is not None:
                self._child.channel.flush(_HEARS_WITHIN_S)
                self._child.channel.say_no_more()
            command.is_obeyed.set()

    def _without_known(self, ask: Ask) -> Tuple[str, ...]:
        """Answer a status query from what recent starts reported; return the remaining services."""
        unknown: List[str] = []
        for svcname in (ask.request.svcname, *ask.request.others):
            known = self._known.pop(svcname, None)
            age_s = self.clock() - known.at if known else 0.0
            if known and ask.request.verb is ActionVerb.STATUS and age_s <= _DOCUMENT_VALID_S:
                ask.evaluated(wire.Evaluated(0, svcname, status_text(known.document), "", age_s))
            else:
                unknown.append(svcname)
        return tuple(unknown)

    def _drop(self, action_id: int) -> None:
        is_known = False
        for request_id, asked in list(self._asked.items()):
            if asked.request.action_id != action_id:
                continue
            is_known = asked.cancelled = True
            if request_id in self._unsent:
                self._answer_unbegun(request_id, ActionResult.TIMED_OUT, _CANCELLED)
            elif request_id not in self._orphans:
                self._tell(wire.Cancel(request_id))
        if not is_known:
            self._dropped.append(action_id)

    def _tell(self, message: wire.Message) -> None:
        """Send a message to the runner; drop it if no runner is ready."""
        if self._child is not None and self._child.is_ready:
            self._child.channel.send(message)

    # --- starting and losing the runner process --------------------------------------------

    def _spawn(self, now: float) -> None:
        try:
            self._child = RunnerProcess(self.start, self.argv, self.environment, now, self.leave)
        except OSError as error:
            self._retry(now, f"cannot start the action runner: {error}")

    def _watch(self, child: RunnerProcess) -> None:
        wanted = selectors.EVENT_READ
        if child.channel.waiting_bytes:
            wanted |= selectors.EVENT_WRITE
        if wanted != self._watched:
            change = self._selector.modify if self._watched else self._selector.register
            change(child.channel, wanted, lambda: self._on_channel(child))
            self._watched = wanted

    def _on_channel(self, child: RunnerProcess) -> None:
        try:
            messages = child.channel.receive()
        except ValueError as error:
            self._lose(str(error))
            return
        child.heard(self.clock())
        for message in messages:
            self._hear(child, message)
        if child.channel.at_end:
            self._lose(child.reason, _EXIT_WITHIN_S)
        elif not self._asked:
            child.book.tear_out()

    def _hear(self, child: RunnerProcess, message: wire.Message) -> None:
        if isinstance(message, wire.Printed):
            log = logging.getLogger(f"service.{message.svcname}")
            for text in message.texts:
                log.info("%s", text)
        elif isinstance(message, wire.Finished):
            asked = self._asked.pop(message.request_id, None)
            if asked is not None:
                if asked.cancelled and message.outcome is ActionResult.NOT_BEGUN:  # it must not be retried
                    message = replace(message, outcome=ActionResult.TIMED_OUT, detail=_CANCELLED)
                if message.document is not None and asked.request.is_action:
                    self._known[asked.request.svcname] = _Known(message.document, self.clock())
                asked.ask.answer(message)
        elif isinstance(message, wire.Evaluated):
            asked = self._asked.get(message.request_id)
            if asked is not None:
                asked.ask.evaluated(message)
        elif isinstance(message, wire.Awaits):
            asked = self._asked.get(message.request_id)
            if asked is not None:
                asked.ask.awaits(message)
        elif isinstance(message, wire.Ready):
            child.ready()
            self._send_waiting()
        elif isinstance(message, wire.Pong):
            child.ponged(message.number)
        elif isinstance(message, wire.Warned):
            self.log.warning("%s", message.text)
        elif isinstance(message, wire.Unable):
            child.reason = message.reason

    def _send_waiting(self) -> None:
        if self._child is None or not self._child.is_ready:
            return
        for request_id, asked in self._unsent.items():
            self._tell(replace(asked.request, request_id=request_id))
        self._unsent.clear()

    def _lose(self, reason: str, exit_within_s: float = 0.0) -> None:
        child, self._child = self._child, None
        now = self.clock()
        if child is None:
            return
        if self._watched:
            self._selector.unregister(child.channel)
            self._watched = 0
        what = child.bury(exit_within_s)
        if not (self._closing and not self._asked):
            if now >= child.born_at + _STEADY_AFTER_S:
                self._pause_s = _PAUSE_FIRST_S
            self._retry(now, f"the action runner (pid {child.pid}) {reason or what}", child.book.read())
        child.book.close()

    def _retry(
        self, now: float, reason: str, begun: Mapping[int, Optional[Session]] = MappingProxyType({})
    ) -> None:
        """Schedule a new runner after a pause; requeue unbegun requests, and end the begun ones."""
        self._spawn_at = now + self._pause_s
        self._pause_s = min(self._pause_s * 2, _PAUSE_LONGEST_S)
        self.log.error("%s", reason)
        self._unsent.clear()  # refilled below, in the original order
        for request_id, asked in list(self._asked.items()):
            if request_id in self._orphans:
                continue
            session = begun.get(request_id)
            if session is not None:
                self._orphans[request_id] = _Orphan(asked, SessionEnd(session, now), reason)
                continue
            if request_id in begun:
                asked.is_started()
            self._unsent[request_id] = asked
            asked.deaths += 1
            if asked.cancelled:
                self._answer_unbegun(request_id, ActionResult.TIMED_OUT, _CANCELLED)
            elif self._closing or asked.deaths >= _ATTEMPTS_MAX:
                what = "not looked at" if asked.request.verb is ActionVerb.EXAMINE else "not begun"
                self._answer_unbegun(request_id, ActionResult.FAILED, f"{what}: {reason}")

    def _answer_unbegun(self, request_id: int, outcome: ActionResult, detail: str) -> None:
        self._unsent.pop(request_id, None)
        self._asked.pop(request_id).ask.answer(wire.Finished(request_id, outcome, detail=detail))

    def _end_orphans(self) -> None:
        """End the actions of a dead runner, and report each as failed once its processes are gone."""
        now = self.clock()
        processes: Optional[Processes] = None
        for request_id, orphan in list(self._orphans.items()):
            if now < orphan.end.look_at_s:
                continue
            if processes is None:
                processes = list_processes()
            progress = orphan.end.step(now, processes)
            if progress is EndingState.GOING:
                continue
            detail = f"ended unfinished: {orphan.reason}"
            if progress is EndingState.LEFT_BEHIND:
                pids = " ".join(str(process.pid) for process in orphan.end.remaining)
                detail += f"; these processes of it survive SIGKILL: {pids}"
            del self._asked[request_id], self._orphans[request_id]
            orphan.asked.ask.answer(wire.Finished(request_id, ActionResult.FAILED, detail=detail))
