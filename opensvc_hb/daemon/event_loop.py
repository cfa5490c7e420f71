"""The event loop: takes the queued events, calls the core, carries out its effects, publishes the state.

This is the only thread that owns the cluster's state. All others put events into its inbox, and read the
frozen state that it published last.

Runs in: main thread of the daemon.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Callable, List, Optional

from opensvc_hb.core import events as ev
from opensvc_hb.core.effects import AskLinks
from opensvc_hb.core.membership import are_waited_for
from opensvc_hb.core.node_state import NodeState
from opensvc_hb.core.snapshot import stored
from opensvc_hb.core.start_permit import StartPermit, renewed
from opensvc_hb.core.states import ActionVerb
from opensvc_hb.core.step import steps
from opensvc_hb.daemon.effects import Performer
from opensvc_hb.daemon.inbox import Asked, Inbox, Item, JournalDue, Reconfigured, StoreDue
from opensvc_hb.guardian.client import Guardian, Learned, Reached

# While more than this many actions run, a finished start waits this long for others: storing and announcing
# each one separately would take processor time from the starts that still run.
MANY, LOT_S = 4, 0.03


@dataclass(eq=False)
class Monitor:
    """The decision loop."""

    state: NodeState
    inbox: Inbox
    performer: Performer
    clock: Callable[[], float]
    publish: Callable[[NodeState], None]  # gets the new state after every turn; must not block
    feed: Callable[[], None]  # called after every turn, for systemd's watchdog
    guardian: Optional[Guardian] = None  # gets the guardian's items of the inbox

    def __post_init__(self) -> None:
        self._leave = StartPermit()

    def run(self) -> str:
        """Run until the core says that the daemon may end; return its reason."""
        answers: List[ev.Event] = []
        while self.performer.exit_reason is None:
            pause_s = self.performer.timer_at - self.clock()
            if self.performer.is_busy:
                items = self.inbox.take(min(pause_s, self.performer.rests_s))
                if not items and self.clock() < self.performer.timer_at:
                    self.performer.go_on()
                    continue
            else:
                items = self.inbox.take(pause_s)
            items = self._with_other_ends(items)
            events = [*answers, *(event for event in map(self._unwrap, items) if event is not None)]
            answers = events if items and are_waited_for(self.state, events) else []
            if not answers:
                self._turn(events or [ev.Ticked()])
        return self.performer.exit_reason

    def _with_other_ends(self, items: List[Item]) -> List[Item]:
        """While many actions run, wait briefly for more finished starts, and return them as one batch."""
        if not items or self.performer.acts_on <= MANY or not all(map(_is_end_of_start, items)):
            return items
        pause_s = min(LOT_S, self.performer.timer_at - self.clock())
        return [*items, *self.inbox.gather(pause_s, _is_end_of_start)]

    def _turn(self, events: List[ev.Event]) -> None:
        first_id = self.state.next_id
        self.state, effects = steps(self.state, events, self.clock())
        self._leave = renewed(self._leave, self.state, first_id)
        self.performer.follow(self._leave)  # first: it concerns the starts of earlier turns
        self.performer.perform(effects)
        if any(isinstance(effect, AskLinks) for effect in effects):
            return  # the links' replies, or their timeout, bring the next turn, which publishes both
        self.publish(self.state)
        self.feed()

    def _unwrap(self, item: Item) -> Optional[ev.Event]:
        if isinstance(item, Asked):
            event = item.event
            assert isinstance(event, (ev.CommandGiven, ev.PeerConfirmedDead, ev.DaemonStopping)), event
            if event.command_id is not None:
                self.performer.expect_reply(event.command_id, item.reply)
            return event
        if isinstance(item, Reconfigured):
            if item.links is not None:
                self.performer.links = item.links
            self.performer.make_room(len(item.event.config.services))
            return item.event
        if isinstance(item, StoreDue):
            self.performer.store_again(stored(self.state))
            return None
        if isinstance(item, JournalDue):
            self.performer.when_noted(item.written)
            return None
        if isinstance(item, Reached):
            if self.guardian is not None:
                self.guardian.reached(item.connection)
            return item.event
        if isinstance(item, Learned):
            if self.guardian is not None:
                self.guardian.learn(item.know)
            return None
        if isinstance(item, ev.ActionFinished):
            self.performer.action_ended(item.action_id)
        elif isinstance(item, ev.StartAwaits):
            self.performer.action_rests(item.action_id)
        return item


def _is_end_of_start(item: Item) -> bool:
    """Tell whether an item only reports the end of a start, or a service's resources."""
    is_end = isinstance(item, ev.ActionFinished) and item.verb is ActionVerb.START
    return is_end or isinstance(item, (ev.StartAwaits, ev.ResourcesReported))
