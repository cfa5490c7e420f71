"""The event loop: takes the queued events, calls the core, carries out its effects, publishes the state.

This is the only thread that owns the cluster's state. All others put events into its inbox, and read the
frozen state that it published last.

Runs in: main thread of the daemon.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass

from opensvc_hb.core.model import events as ev
from opensvc_hb.core.model.effects import ArmGuardian, ArmTimer, DrainLinks, SendNow
from opensvc_hb.core.model.node_state import Liveness, NodeState
from opensvc_hb.core.model.start_permit import StartPermit
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.peers.membership import drain_is_incomplete
from opensvc_hb.core.peers.start_permit import renew_permit
from opensvc_hb.core.queries.snapshot import make_stored_state
from opensvc_hb.core.step import steps
from opensvc_hb.daemon.executor import EffectExecutor
from opensvc_hb.daemon.inbox import Inbox, Item, JournalFlushDue, OperatorRequest, Reconfigured, StoreDue
from opensvc_hb.guardian.client import Guardian, GuardianUp, GuardianUpdate

# While many actions run, results and heartbeats wait this long to be handled together.
# Storing, announcing and acknowledging each result separately would take more CPU time than the actions do.
BATCH_WAIT_S = 0.1
# A regular heartbeat has an echo from each link: its slot is written, and the peers answer. On a quiet node
# these events wait for this share of the time until the next timer, so that one turn handles them all.
ECHO_WAIT_SHARE = 0.02
# The links' threads have the same real-time priority as this one. On one processor they can send the last
# turn's heartbeat only while this thread rests.
BACKLOG_REST_S = 0.005
_ROUTINE_EVENTS = (ev.ActionFinished, ev.StartWaits, ev.ResourcesReported, ev.BeatReceived, ev.SlotWritten)


@dataclass(eq=False)
class EventLoop:
    """The decision loop."""

    state: NodeState
    inbox: Inbox
    executor: EffectExecutor
    clock: Callable[[], float]
    publish: Callable[[NodeState], None]  # called with the new state after each iteration; must not block
    feed_watchdog: Callable[[], None]  # called after each iteration, to feed systemd's watchdog
    guardian: Guardian | None = None  # the client of the guardian (self-fencing) process

    def __post_init__(self) -> None:
        self._start_permit = StartPermit()
        self._expects_echoes = False  # the last turn has only sent the regular heartbeat

    def run(self) -> str:
        """Run until the core says that the daemon may end; return its reason."""
        deferred: list[ev.Event] = []
        while self.executor.exit_reason is None:
            wait_s = self.executor.timer_at - self.clock()
            if self.executor.is_busy:
                inbox_items = self.inbox.take(min(wait_s, self.executor.quiet_left_s))
                if not inbox_items and self.clock() < self.executor.timer_at:
                    self.executor.run_deferred()
                    continue
            elif self._expects_echoes:
                self._expects_echoes = False
                inbox_items = self.inbox.gather(ECHO_WAIT_SHARE * wait_s, self._is_echo)
                if not inbox_items:
                    continue
            else:
                inbox_items = self.inbox.take(wait_s)
            inbox_items = self._batch_routine_events(inbox_items)
            events = [*deferred, *(event for event in map(self._to_event, inbox_items) if event is not None)]
            deferred = events if inbox_items and drain_is_incomplete(self.state, events) else []
            if not deferred:
                self._process_events(events or [ev.Ticked()])
                if self.state.backlog:
                    time.sleep(BACKLOG_REST_S)
        return self.executor.exit_reason

    def _batch_routine_events(self, batch: list[Item]) -> list[Item]:
        """While many actions run, wait briefly for more routine events, but never beyond a timer."""
        if not batch or not self.executor.has_many_actions or not all(map(_is_routine, batch)):
            return batch
        wait_s = min(BATCH_WAIT_S, self.executor.timer_at - self.clock())
        return [*batch, *self.inbox.gather(wait_s, _is_routine)]

    def _is_echo(self, item: Item) -> bool:
        """Tell whether an item has no news of a service. Runs in: the thread that puts the item."""
        if isinstance(item, ev.BeatReceived):
            peer = self.state.peers.get(item.beat.sender)
            return peer is not None and item.beat.table_digest == peer.table_digest
        return isinstance(item, ev.SlotWritten)

    def _process_events(self, events: list[ev.Event]) -> None:
        first_new_id = self.state.next_id
        self.state, effects = steps(self.state, events, self.clock())
        self._start_permit = renew_permit(self._start_permit, self.state, first_new_id)
        self.executor.update_permit(self._start_permit)  # first, because earlier starts may still be queued
        self.executor.perform(effects)
        effect_types = set(map(type, effects)) - {ArmGuardian, ArmTimer}
        is_regular_beat = isinstance(events[0], ev.Ticked) and effect_types == {SendNow}
        self._expects_echoes = is_regular_beat and _is_quiet(self.state)
        if any(isinstance(effect, DrainLinks) for effect in effects):
            return  # the state is published in the next iteration, once the links reply or time out
        self.publish(self.state)
        self.feed_watchdog()

    def _to_event(self, inbox_item: Item) -> ev.Event | None:
        match inbox_item:
            case OperatorRequest(event=event):
                command_types = (ev.CommandGiven, ev.PeerConfirmedDead, ev.StandbyGiven, ev.DaemonStopping)
                assert isinstance(event, command_types), event
                if event.command_id is not None:
                    self.executor.expect_reply(event.command_id, inbox_item.reply)
                return event
            case Reconfigured():
                if inbox_item.links is not None:
                    self.executor.links = inbox_item.links
                self.executor.store.request_capacity(len(inbox_item.event.config.services))
                return inbox_item.event
            case GuardianUp():
                if self.guardian is not None:
                    self.guardian.on_connected(inbox_item.connection)
                return inbox_item.event
            case StoreDue():
                self.executor.rewrite_state(make_stored_state(self.state))
                return None
            case JournalFlushDue():
                self.executor.when_journalled(inbox_item.written)
                return None
            case GuardianUpdate():
                if self.guardian is not None:
                    self.guardian.configure(inbox_item.config)
                return None
            case ev.ActionFinished():
                self.executor.action_ended(inbox_item.action_id, inbox_item.avail is Avail.UP)
            case ev.StartWaits():
                self.executor.action_pending(inbox_item.action_id)
        return inbox_item


def _is_quiet(state: NodeState) -> bool:
    """Tell whether no claim and no lost lease waits for an echo."""
    if state.lease.is_expired or state.lease.recheck is not None:
        return False
    return all(peer.liveness is Liveness.ALIVE for peer in state.peers.values())


def _is_routine(inbox_item: Item) -> bool:
    return isinstance(inbox_item, _ROUTINE_EVENTS)
