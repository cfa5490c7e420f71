"""The runner thread: keeps a runner process alive, and tracks the requests that await a reply.

Every request is answered exactly once. A runner process that dies, or answers no ping, is replaced after a
growing pause. Requests that it had not begun go to the next runner, a few times. Requests in flight
(`runner/protocol/inflight_log`) are terminated and reported as failed, since nobody knows how far they came.

Runs in: runner thread.
"""

import logging
import selectors
import threading
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import NamedTuple, assert_never

from opensvc_hb.core.model.effects import CancelAction
from opensvc_hb.core.model.events import ActionResult
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.linux.process.child import Launch
from opensvc_hb.linux.process.table import Processes, list_processes
from opensvc_hb.linux.wakeup import PollableWakeup
from opensvc_hb.runner.client.runner_process import SILENCE_LIMIT_S, RunnerProcess
from opensvc_hb.runner.protocol import messages
from opensvc_hb.runner.protocol.sessions import Session, SessionTerminator, TerminationState
from opensvc_hb.runner.protocol.start_permit import PermitShm

_RUNNER_DEATHS_MAX = 5  # a request fails after this many runners have died before beginning it
_FIRST_RESPAWN_DELAY_S = 0.1
_MAX_RESPAWN_DELAY_S = 5.0
_START_LIMIT_MAX_S = 240.0  # the longest time that a runner process gets for its imports
_STEADY_AFTER_S = 10.0  # if a runner process lived this long, the restart delay is reset
_CANCELLED_TEXT = "cancelled before it began"
_EARLY_CANCELS_MAX = 1000
_EXIT_WITHIN_S = 2.0  # time for a runner to exit by itself after its socket has closed
_FLUSH_WITHIN_S = 1.0  # how long the last requests wait for room in the runner's socket


@dataclass(frozen=True)
class Submit:
    """Command: run this request, and report its progress and its result through the callbacks."""

    request: messages.Request
    on_finished: Callable[[messages.Finished], None]
    on_evaluated: Callable[[messages.Evaluated], None] = lambda _evaluated: None
    on_not_ready_yet: Callable[[messages.Awaits], None] = lambda _awaits: None


@dataclass(frozen=True)
class CloseCommand:
    """Command: send no more requests, and exit once the runner has replied to all and exited."""

    is_done: threading.Event = field(default_factory=threading.Event)  # set once all requests are sent


Command = Submit | messages.Void | CancelAction | CloseCommand


class Commands:
    """The queue of commands from any thread to the runner thread, which watches it in its selector.

    Waking that thread costs more than queueing a command, so it is woken once for all queued commands.
    """

    def __init__(self) -> None:
        self._queue: deque[Command] = deque()
        self._wakeup = PollableWakeup()
        self._is_signalled = False

    def fileno(self) -> int:
        return self._wakeup.fileno()

    def put(self, command: Command) -> None:
        self._queue.append(command)
        if not self._is_signalled:
            self._is_signalled = True
            self._wakeup.notify()

    def take(self) -> Iterator[Command]:
        """Yield and remove all queued commands, including those added during the iteration."""
        self._wakeup.clear()
        self._is_signalled = False  # from here on, the next `put` wakes the runner thread again
        while self._queue:
            yield self._queue.popleft()

    def close(self) -> None:
        self._wakeup.close()


class _PendingRequest:
    """A request that has not been answered yet. Owned by the supervisor."""

    def __init__(self, command: Submit) -> None:
        self.command = command
        self.request = command.request
        self.cancelled = False
        self.runner_deaths = 0


class _OrphanedRequest(NamedTuple):
    """A request that a runner had begun when it died: its processes are ended, then it is answered."""

    terminator: SessionTerminator
    reason: str


@dataclass(eq=False)
class Supervisor:
    """The thread's work; `run` is its target."""

    commands: Commands
    log: logging.Logger
    argv: Sequence[str]
    environment: Mapping[str, str]
    clock: Callable[[], float]
    permit: PermitShm
    start: Launch

    def __post_init__(self) -> None:
        self._selector = selectors.DefaultSelector()
        self._requests: dict[int, _PendingRequest] = {}
        # Subsets of `_requests`: requests not sent yet, and requests that a dead runner had begun. A thousand
        # takeovers may come at once, so no step may scan all of `_requests` for each of them.
        self._unsent_requests: dict[int, _PendingRequest] = {}
        self._orphans: dict[int, _OrphanedRequest] = {}
        self._request_ids: dict[int, int] = {}  # the keys of `_requests`, by the ID of their action
        # IDs of cancelled actions that were unknown: they have finished already, or are not submitted yet.
        self._early_cancel_ids: deque[int] = deque(maxlen=_EARLY_CANCELS_MAX)
        self._next_id = 1
        self._runner: RunnerProcess | None = None
        self._event_mask = 0
        self._next_spawn_at = self.clock()
        self._pause_s = _FIRST_RESPAWN_DELAY_S
        self._start_limit_s = SILENCE_LIMIT_S
        self._closing = False

    def run(self) -> None:
        self._selector.register(self.commands, selectors.EVENT_READ, self._on_wakeup)
        while not (self._closing and self._runner is None and not self._requests):
            try:
                self._run_once()
            except Exception:  # an unexpected error must not end this thread
                self.log.exception("the runner thread failed; it starts a new runner process")
                self._on_runner_lost("the runner thread failed")
        self._selector.close()
        self.commands.close()

    def _run_once(self) -> None:
        now = self.clock()
        if self._runner is None and not self._closing and now >= self._next_spawn_at:
            self._spawn_runner(now)
        if self._runner is not None:
            self._runner.channel.flush()
            self._watch_channel(self._runner)
        for key, _mask in self._selector.select(self._select_timeout_s()):
            key.data()
        if self._runner is not None:
            reason = self._runner.check(self.clock(), bool(self._requests))
            if reason:
                self._on_runner_lost(reason)
        self._terminate_orphans()

    def _select_timeout_s(self) -> float | None:
        now = self.clock()
        due_times = [orphan.terminator.poll_at for orphan in self._orphans.values()]
        if self._runner is not None:
            liveness_check_at = self._runner.next_check_at(bool(self._requests))
            due_times.extend(due_at for due_at in (liveness_check_at,) if due_at is not None)
        elif not self._closing:
            due_times.append(self._next_spawn_at)
        return max(0.0, min(due_times) - now) if due_times else None

    # --- commands --------------------------------------------------------------------------

    def _on_wakeup(self) -> None:
        for command in self.commands.take():
            if not isinstance(command, Submit):
                self._send_queued_requests()
            self._handle_command(command)
        self._send_queued_requests()

    def _handle_command(self, command: Command) -> None:
        match command:
            case Submit():
                if command.request.action_id in self._early_cancel_ids:
                    self._early_cancel_ids.remove(command.request.action_id)
                    command.on_finished(messages.Finished(0, ActionResult.TIMED_OUT, detail=_CANCELLED_TEXT))
                    return
                pending_request = _PendingRequest(command)
                self._requests[self._next_id] = self._unsent_requests[self._next_id] = pending_request
                self._request_ids[command.request.action_id] = self._next_id
                self._next_id += 1
                if self._closing:
                    self._reject_request(self._next_id - 1, ActionResult.FAILED, "the daemon stops")
            case messages.Void():
                self._send_message(command)
            case CancelAction():
                self._cancel_action(command.action_id)
            case CloseCommand():
                self._closing = True
                for request_id in list(self._unsent_requests):
                    self._reject_request(request_id, ActionResult.FAILED, "the daemon stops")
                if self._runner is not None:
                    self._runner.channel.flush(_FLUSH_WITHIN_S)
                    self._runner.channel.close_write()
                command.is_done.set()
            case _:
                assert_never(command)

    def _cancel_action(self, action_id: int) -> None:
        request_id = self._request_ids.get(action_id)
        if request_id is None:
            self._early_cancel_ids.append(action_id)
            return
        self._requests[request_id].cancelled = True
        if request_id in self._unsent_requests:
            self._reject_request(request_id, ActionResult.TIMED_OUT, _CANCELLED_TEXT)
        elif request_id not in self._orphans:
            self._send_message(messages.Cancel(request_id))

    def _take_request(self, request_id: int) -> _PendingRequest:
        pending_request = self._requests.pop(request_id)
        self._request_ids.pop(pending_request.request.action_id, None)
        return pending_request

    def _send_message(self, message: messages.Message) -> None:
        """Send a message to the runner; drop it if no runner is ready."""
        if self._runner is not None and self._runner.is_ready:
            self._runner.channel.send(message)

    # --- starting and losing the runner process --------------------------------------------

    def _spawn_runner(self, now: float) -> None:
        try:
            self._runner = RunnerProcess(self.start, self.argv, self.environment, now, self.permit)
            self._runner.silence_limit_s = self._start_limit_s
        except OSError as error:
            self._retry(now, f"cannot start the action runner: {error}")

    def _watch_channel(self, runner: RunnerProcess) -> None:
        event_mask = selectors.EVENT_READ
        if runner.channel.queued_bytes:
            event_mask |= selectors.EVENT_WRITE
        if event_mask != self._event_mask:
            register_or_modify = self._selector.modify if self._event_mask else self._selector.register
            register_or_modify(runner.channel, event_mask, lambda: self._on_channel_ready(runner))
            self._event_mask = event_mask

    def _on_channel_ready(self, runner: RunnerProcess) -> None:
        try:
            received_messages = runner.channel.receive()
        except ValueError as error:
            self._on_runner_lost(str(error))
            return
        runner.on_message(self.clock())
        for message in received_messages:
            self._handle_message(runner, message)
        if runner.channel.at_end:
            self._on_runner_lost(runner.reason, _EXIT_WITHIN_S)
        elif not self._requests:
            runner.inflight.truncate()

    def _handle_message(self, runner: RunnerProcess, message: messages.Message) -> None:
        match message:
            case messages.Printed():
                log = logging.getLogger(f"service.{message.svcname}")
                for output_line in message.texts:
                    log.info("%s", output_line)
            case messages.Finished():
                if message.request_id in self._requests:
                    pending_request = self._take_request(message.request_id)
                    if (
                        pending_request.cancelled and message.outcome is ActionResult.NOT_RUN
                    ):  # prevent a retry
                        message = replace(
                            message,
                            outcome=ActionResult.TIMED_OUT,
                            detail=_CANCELLED_TEXT,
                            was_withdrawn=True,
                        )
                    pending_request.command.on_finished(message)
            case messages.Evaluated() if message.request_id in self._requests:
                self._requests[message.request_id].command.on_evaluated(message)
            case messages.Awaits() if message.request_id in self._requests:
                self._requests[message.request_id].command.on_not_ready_yet(message)
            case messages.Ready():
                runner.on_ready()
                self._send_queued_requests()
            case messages.Pong():
                runner.on_pong(message.number)
            case messages.Warned():
                self.log.warning("%s", message.text)
            case messages.Unable():
                runner.reason = message.reason

    def _send_queued_requests(self) -> None:
        if self._runner is None or not self._runner.is_ready:
            return
        for request_id, pending_request in self._unsent_requests.items():
            self._send_message(replace(pending_request.request, request_id=request_id))
        self._unsent_requests.clear()

    def _on_runner_lost(self, reason: str, exit_within_s: float = 0.0) -> None:
        child = self._runner
        self._runner = None
        now = self.clock()
        if child is None:
            return
        if self._event_mask:
            self._selector.unregister(child.channel)
            self._event_mask = 0
        status = child.reap(exit_within_s)
        # With a fixed limit, an overloaded machine would kill each new runner during its imports, for ever.
        longer_limit_s = min(2 * self._start_limit_s, _START_LIMIT_MAX_S)
        self._start_limit_s = SILENCE_LIMIT_S if child.is_ready else longer_limit_s
        if not (self._closing and not self._requests):
            if now >= child.started_at + _STEADY_AFTER_S:
                self._pause_s = _FIRST_RESPAWN_DELAY_S
            self._retry(now, f"the action runner (pid {child.pid}) {reason or status}", child.inflight.read())
        child.inflight.close()

    def _retry(
        self, now: float, reason: str, begun_sessions: Mapping[int, Session | None] = MappingProxyType({})
    ) -> None:
        """Schedule a new runner after a pause; requeue unbegun requests, and end the begun ones."""
        self._next_spawn_at = now + self._pause_s
        self._pause_s = min(self._pause_s * 2, _MAX_RESPAWN_DELAY_S)
        self.log.error("%s", reason)
        self._unsent_requests.clear()  # refilled below, in the original order
        for request_id, pending in list(self._requests.items()):
            if request_id in self._orphans:
                continue
            session = begun_sessions.get(request_id)
            if session is not None:
                self._orphans[request_id] = _OrphanedRequest(SessionTerminator(session, now), reason)
                continue
            if request_id in begun_sessions:  # the start itself succeeded, so only its status check is left
                request = pending.request
                pending.request = replace(request, verb=ActionVerb.EXAMINE, begin_by=None, was_started=True)
            self._unsent_requests[request_id] = pending
            pending.runner_deaths += 1
            if pending.cancelled:
                self._reject_request(request_id, ActionResult.TIMED_OUT, _CANCELLED_TEXT)
            elif self._closing or pending.runner_deaths >= _RUNNER_DEATHS_MAX:
                detail_prefix = "not looked at" if pending.request.verb is ActionVerb.EXAMINE else "not begun"
                self._reject_request(request_id, ActionResult.FAILED, f"{detail_prefix}: {reason}")

    def _reject_request(self, request_id: int, outcome: ActionResult, detail_text: str) -> None:
        self._unsent_requests.pop(request_id, None)
        result_message = messages.Finished(request_id, outcome, detail=detail_text)
        self._take_request(request_id).command.on_finished(result_message)

    def _terminate_orphans(self) -> None:
        """End the actions of a dead runner, and report each as failed once its processes are gone."""
        now = self.clock()
        process_table: Processes | None = None
        for request_id, orphan in list(self._orphans.items()):
            if now < orphan.terminator.poll_at:
                continue
            if process_table is None:
                process_table = list_processes()
            kill_progress = orphan.terminator.step(now, process_table)
            if kill_progress is TerminationState.IN_PROGRESS:
                continue
            detail_text = f"ended unfinished: {orphan.reason}"
            if kill_progress is TerminationState.LEFT_BEHIND:
                pids_text = " ".join(str(process.pid) for process in orphan.terminator.survivors)
                detail_text += f"; these processes of it survive SIGKILL: {pids_text}"
            del self._orphans[request_id]
            self._reject_request(request_id, ActionResult.FAILED, detail_text)
