"""Carries out the core's effects.

The event loop waits only briefly: for the store, and for the guardian's confirmation. Other threads do the
rest. A state that is not stored is never announced (`core/lifecycle/write_barrier`).

A turn over a thousand services has thousands of effects. Those for other nodes come first (a beat, and what
must precede it), then the actions. Messages for people follow in slices, so that the next turn is not
delayed.

Runs in: event loop.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import assert_never

from opensvc_hb.core.lifecycle.write_barrier import WriteBarrier
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ActionFinished, ActionResult, BeatRepeated, NodeNotReset, Stored
from opensvc_hb.core.model.journal_entry import JournalRecord
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.core.model.start_permit import StartPermit
from opensvc_hb.core.model.states import CHANGING_VERBS, ActionVerb, Avail
from opensvc_hb.daemon.inbox import Inbox
from opensvc_hb.daemon.journal.writer import JournalThread
from opensvc_hb.daemon.notifications.entry_log import log_entry
from opensvc_hb.daemon.store.thread import StoreThread
from opensvc_hb.daemon.watchers.status_cache import StatusCache
from opensvc_hb.daemon.watchers.status_schedule import FEW_ACTIONS
from opensvc_hb.guardian.client import Guardian
from opensvc_hb.links.manager import Links
from opensvc_hb.linux.clock import boottime
from opensvc_hb.runner.client.api import Runner

log = logging.getLogger("monitor")

SLICE = 50  # how many deferred effects run in a row; they take a few milliseconds
# Logging is delayed this long after a query to the link listeners or after a service's start, so that it does
# not compete with them for the interpreter and the CPUs.
LOG_LAG_S = 0.01
# Each start adds its duration on two slow CPUs to that delay, up to a limit. A journal query ends the delay.
DELAY_PER_START_S = 0.008
DELAY_MAX_S = 0.8
_FenceEffect = fx.FenceNode | fx.CancelFencing
_HEARTBEAT_EFFECTS = (fx.Persist, fx.ArmGuardian, fx.SendNow, fx.SendNameQuery, fx.DrainLinks, fx.ArmTimer)
# All other effects run after these, in their original order, so that a reset's reason is journalled before
# the reset. Only a node whose services were taken over is reset at once (`_is_urgent`).
_ACTION_EFFECTS = (
    fx.RunAction,
    fx.PrefetchServices,
    fx.CancelAction,
    fx.KillProgram,
    fx.FenceNode,
    fx.CancelFencing,
)


@dataclass(eq=False)
class EffectExecutor:
    """Does what core asks for."""

    links: Links
    runner: Runner
    store: StoreThread
    journal: JournalThread
    statuses: StatusCache
    inbox: Inbox
    clock: Callable[[], float] = boottime
    guardian: Guardian | None = None
    # resets this node, given the reason and whether to crash; returns one line on the result
    reset: Callable[[str, bool], str] = lambda _why, _crash: "the node is not reset: it cannot be"
    # kills the program that a service's stop waits for; if there is none, calls the fallback
    kill_program: Callable[[str, Callable[[], None]], None] = lambda _svcname, fallback: fallback()
    on_record: Callable[[JournalRecord], None] = log_entry  # gets each journal entry; must not block
    fence: Callable[[_FenceEffect], None] = lambda effect: log.error("%s is not fenced", effect.node)
    before_beat: Callable[[Beat, Links], None] = lambda _beat, _links: None  # must not block
    before_exit: Callable[[], None] = lambda: None

    def __post_init__(self) -> None:
        self.timer_at = 0.0  # when the next `Ticked` event is due, by the daemon's clock
        self.exit_reason: str | None = None  # set once the daemon may end
        self._write_barrier = WriteBarrier()
        self._last_stored_state = Stored()  # the newest record that was passed to the store
        self._reply_callbacks: dict[int, Callable[[fx.Reply], None]] = {}
        self._running_actions: dict[int, str] = {}  # svcname by action ID, for actions that change resources
        self._unconfirmed_starts: dict[int, fx.RunAction] = {}  # by action ID; they wait for the guardian
        self._deferred: deque[Callable[[], None]] = deque()
        self._log_delay_from = self._log_delay_until = 0.0  # the period during which logging is delayed

    @property
    def is_busy(self) -> bool:
        """Tell whether effects of earlier turns wait for `run_deferred`."""
        return bool(self._deferred)

    @property
    def quiet_left_s(self) -> float:
        """Return how many seconds the queued effects should still wait; 0 or less if they are due."""
        return self._log_delay_until - self.clock()

    @property
    def has_stored(self) -> bool:
        return self._write_barrier.has_stored

    @property
    def has_many_actions(self) -> bool:
        return len(self._running_actions) > FEW_ACTIONS

    def expect_reply(self, command_id: int, reply: Callable[[fx.Reply], None]) -> None:
        self._reply_callbacks[command_id] = reply

    def rewrite_state(self, stored_state: Stored) -> None:
        """Write the current state again although it is unchanged, without waiting for the write."""
        if self._write_barrier.is_open:
            self.store.write_again(stored_state)

    def action_ended(self, action_id: int, is_up: bool = False) -> None:
        """If the finished action changed resources, schedule a status check of its service."""
        svcname = self._running_actions.pop(action_id, None)
        if svcname is not None:
            self.statuses.action_ended(svcname, is_up)

    def action_pending(self, action_id: int) -> None:
        """Schedule a status check of a service whose start waits for its resources to be ready."""
        if action_id in self._running_actions:
            self.statuses.action_ended(self._running_actions[action_id])

    def update_permit(self, start_permit: StartPermit) -> None:
        """Update the start permits of the starts that may still be queued in the runner."""
        self.runner.update_permit(start_permit)

    def perform(self, effects: Iterable[fx.Effect]) -> None:
        """Carry out a turn's effects: first those on nodes and services, then messages for users."""
        effect_list: list[fx.Effect] = list(effects)
        self._poll_store()
        stores_state = any(isinstance(effect, fx.Persist) for effect in effect_list)
        if self._write_barrier.has_write_failed and not stores_state:
            self._persist_state(self._last_stored_state)
        has_backlog = bool(self._deferred) or len(effect_list) > SLICE
        if not self._deferred:
            self._log_delay_from = self.clock()
        if any(map(_delays_logging, effect_list)):
            start_count = sum(isinstance(effect, fx.RunAction) for effect in effect_list)
            delay_until = self._log_delay_from + min(LOG_LAG_S + start_count * DELAY_PER_START_S, DELAY_MAX_S)
            self._log_delay_until = max(delay_until, self._log_delay_until)
        urgent_effects = [effect for effect in effect_list if _is_urgent(effect)]
        if has_backlog:
            urgent_effects.sort(key=lambda effect: isinstance(effect, _ACTION_EFFECTS))
        self._deferred.extend(self._defer_effect(effect) for effect in effect_list if not _is_urgent(effect))
        for effect in urgent_effects:
            self._perform_effect(effect)
        if self.quiet_left_s <= 0:
            self.run_deferred()
        if self.guardian is not None:
            self.guardian.poll()
        for action_id in list(self._unconfirmed_starts):
            self._run_action(self._unconfirmed_starts.pop(action_id))

    def when_journalled(self, on_written: Callable[[], None]) -> None:
        """Call `on_written` as soon as all journal entries so far are in the journal file."""
        self._log_delay_until = 0.0
        self._deferred.append(partial(self.journal.when_written, on_written))

    def run_deferred(self) -> None:
        """Carry out some of the waiting effects."""
        for _ in range(min(SLICE, len(self._deferred))):
            self._deferred.popleft()()

    def _defer_effect(self, effect: fx.Effect) -> Callable[[], None]:
        if isinstance(effect, fx.Journal):
            return partial(self._write_journal, self.journal.stamp(effect))
        return partial(self._perform_effect, effect)

    def _perform_effect(self, effect: fx.Effect) -> None:
        if isinstance(effect, fx.RunAction) and self._write_barrier.refuses(effect):
            self._reject_unstored_start(effect)
        elif not self._write_barrier.defer_effect(effect):
            self._execute_effect(effect)

    def _execute_effect(self, effect: fx.Effect) -> None:
        match effect:
            case fx.Persist():
                self._persist_state(effect.stored)
            case fx.SendNow():
                self._send_beat(effect)
            case fx.SendNameQuery():
                self.links.send_name_query(effect.beat)
            case fx.DrainLinks():
                self.links.drain(effect.token)
            case fx.ArmTimer():
                self.timer_at = effect.at
            case fx.RunAction():
                self._run_action(effect)
            case fx.PrefetchServices():
                self.runner.prefetch(effect.svcnames)
            case fx.CancelAction():
                self._cancel_action(effect)
            case fx.KillProgram():
                cancel_effect = fx.CancelAction(effect.service, effect.action_id)
                self.kill_program(effect.svcname, lambda: self.runner.cancel(cancel_effect))
            case fx.Journal():
                self._write_journal(self.journal.stamp(effect))
            case fx.ArmGuardian():
                if self.guardian is not None:
                    self.guardian.order(effect)
            case fx.Reply():
                reply = self._reply_callbacks.pop(effect.command_id, None)
                if reply is not None:
                    reply(effect)
            case fx.WatchServices():
                self.statuses.watch(svcname for _name, svcname in effect.services)
            case fx.ProbeService():
                self.statuses.probe_next(effect.svcname, effect.discards_running)
            case fx.FenceNode() | fx.CancelFencing():
                self.fence(effect)
            case fx.ResetNode():
                self._reset_node(effect)
            case fx.Exit():
                self.before_exit()
                if self.guardian is not None:
                    self.guardian.settle()
                if effect.reply is not None:
                    self._execute_effect(effect.reply)
                self.exit_reason = effect.reason
            case _:
                assert_never(effect)

    def _cancel_action(self, effect: fx.CancelAction) -> None:
        unconfirmed_start = self._unconfirmed_starts.pop(effect.action_id, None)
        blocked_action = self._write_barrier.cancel(effect.action_id) or unconfirmed_start
        if blocked_action is None:
            self.runner.cancel(effect)
        else:
            self._reject_action(blocked_action, ActionResult.NOT_RUN, "not begun: it was cancelled")

    def _reset_node(self, effect: fx.ResetNode) -> None:
        log.critical("%s", effect.reason)
        if effect.service:
            self.store.flush()  # the count of the service's failovers must survive the reset
        self.inbox.put(NodeNotReset(effect.service, self.reset(effect.reason, effect.crashes)))

    def _send_beat(self, wanted: fx.SendNow) -> None:
        allowed = self._write_barrier.beat_to_send(wanted)
        if allowed is None:
            return
        if allowed is not wanted:
            self.inbox.put(BeatRepeated(allowed.beat))  # first, so that it precedes any answer to the beat
        self.before_beat(allowed.beat, self.links)
        self.links.send(allowed.beat, allowed.with_table)

    def _persist_state(self, stored_state: Stored) -> None:
        self._last_stored_state = stored_state
        self.store.write(self._write_barrier.next_write_seq(), stored_state)
        self._poll_store()

    def _poll_store(self) -> None:
        """If a write of the store has finished, carry out the effects that waited for it."""
        ready_effects, refused_actions = self._write_barrier.advance(*self.store.answer())
        for action in refused_actions:
            self._reject_unstored_start(action)
        for effect in ready_effects:
            self._execute_effect(effect)

    def _reject_unstored_start(self, action: fx.RunAction) -> None:
        detail_text = f"not started, its state cannot be stored: {self.store.problem}"
        self._reject_action(action, ActionResult.UNSTORED, detail_text)

    def _run_action(self, action: fx.RunAction) -> None:
        is_start = action.verb is ActionVerb.START
        if is_start and self.guardian:
            refusal = self.guardian.start_refusal(action.service)
            if refusal and self.guardian.may_confirm(action.service):
                # A refusal would leave the service to a peer, although the guardian may only be late.
                self._unconfirmed_starts[action.action_id] = action
                return
            if refusal:
                self._reject_action(action, ActionResult.NOT_RUN, f"not begun: {refusal}")
                return
        self.runner.run(action)  # first: the status thread, woken below, would compete for the CPU
        if action.verb in CHANGING_VERBS:
            self._running_actions[action.action_id] = action.svcname
            self.statuses.action_began(action.svcname)
        if action.verb is ActionVerb.RESTART:  # the recovery waits for the status that follows it
            self.statuses.probe_next(action.svcname)

    def _reject_action(self, action: fx.RunAction, outcome: ActionResult, detail_text: str) -> None:
        result_fields = (outcome, Avail.UNKNOWN, 1, detail_text)
        self.inbox.put(ActionFinished(action.service, action.action_id, action.verb, *result_fields))

    def _write_journal(self, record: JournalRecord) -> None:
        self.journal.put(record)
        self.on_record(record)


def _is_urgent(effect: fx.Effect) -> bool:
    """Tell whether an effect must be carried out before messages for users."""
    # A node whose services were taken over is reset at once, because stopping them would write to their
    # disks. The reason is already in the store.
    if isinstance(effect, fx.ResetNode):
        return not effect.service
    return isinstance(effect, (*_HEARTBEAT_EFFECTS, *_ACTION_EFFECTS))


def _delays_logging(effect: fx.Effect) -> bool:
    is_start = isinstance(effect, fx.RunAction) and effect.verb is ActionVerb.START
    return is_start or isinstance(effect, fx.DrainLinks)
