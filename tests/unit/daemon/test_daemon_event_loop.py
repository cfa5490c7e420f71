"""The event loop: which events it batches, when a peer times out and while many services start."""

import os
import socket
import threading

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import (
    ActionFinished,
    ActionResult,
    BeatReceived,
    LinkDrained,
    LinkWorks,
    SlotWritten,
)
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import ActionVerb, Avail, State
from opensvc_hb.daemon.event_loop import BATCH_WAIT_S, EventLoop
from opensvc_hb.daemon.inbox import Inbox
from opensvc_hb.daemon.watchers.status_schedule import FEW_ACTIONS
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.manager import Links
from opensvc_hb.links.network.unicast import UnicastCarrier
from opensvc_hb.links.wire.codec import Sealer
from tests.core_builders import (
    NOW,
    TIMEOUT_S,
    make_beat,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
)
from tests.free_ports import free_port
from tests.links_builders import KEYRING
from tests.waiting import LIMIT_S

ENDS_AT = NOW + TIMEOUT_S
"""When the peer's silence ends."""


class Hands:
    """A performer that notes what was to be done; the loop ends when it would sleep for longer."""

    is_busy = False
    exit_reason = None
    rests_s = 0.0
    has_many_actions = False
    timer_at = ENDS_AT

    def __init__(self):
        self.did = []

    def update_permit(self, permit):
        """Nothing waits."""

    def perform(self, effects):
        """Note it."""
        self.did.extend(type(effect) for effect in effects)
        (timer,) = [effect for effect in effects if isinstance(effect, fx.ArmTimer)]
        self.timer_at = timer.at
        if timer.at > ENDS_AT:
            self.exit_reason = "it is over"


@pytest.mark.parametrize("hangs", [False, True], ids=["all answer", "one does not"])
def test_replies_of_all_links_to_one_receive_queue_check_are_handled_in_one_step(hangs):
    config = make_config(links=("net", "unicast"))
    peer = make_peer(config, [make_entry(State.STARTED, 3)])
    now = ENDS_AT - 0.001
    state = make_node(config, [make_instance(State.STOPPED)], peer, step_at=now, next_beat_at=ENDS_AT + 1.0)
    to_come, turns = [], []

    class Waiting(Inbox):
        """In which one thing arrives at a time, and time passes only where nothing does."""

        def take(self, timeout_s):
            """Return what is next."""
            nonlocal now
            now += 0.0 if to_come else max(0.0, timeout_s)
            return [to_come.pop()] if to_come else []

    class Asking(Hands):
        """Whose listeners answer; it is over when something starts."""

        def perform(self, effects):
            """Have them answer what is asked."""
            turns.append({type(effect) for effect in effects} & {fx.DrainLinks, fx.RunAction})
            for question in [effect for effect in effects if isinstance(effect, fx.DrainLinks)]:
                links = config.links_from(peer.node)[1 if hangs else 0 :]
                to_come.extend(LinkDrained(link.id, question.token) for link in links)
            self.timer_at = next(effect.at for effect in effects if isinstance(effect, fx.ArmTimer))
            self.exit_reason = "it is over" if fx.RunAction in turns[-1] else None

    EventLoop(state, Waiting(), Asking(), lambda: now, lambda _state: None, lambda: None).run()
    assert turns == [{fx.DrainLinks}, {fx.RunAction}]
    assert (now > ENDS_AT + 0.1) is hangs


@pytest.mark.parametrize("acts_on", [1, 9], ids=["few", "many"])
@pytest.mark.parametrize("verb", [ActionVerb.START, ActionVerb.STOP])
def test_results_are_stored_in_batches_while_many_actions_run(acts_on, verb):
    """Their states are stored and announced together. Where few start nobody waits for another."""
    config = make_config()
    peer = make_peer(config, [make_entry(State.STOPPED)])
    state = make_node(config, [make_instance(State.STOPPED)], peer, next_beat_at=ENDS_AT)
    ends = [ActionFinished("svc1", number, verb, ActionResult.DONE, Avail.UP, 0, "") for number in (1, 2)]
    gathered = []

    class Gathering(Inbox):
        """To which the second end comes within the time."""

        def gather(self, wait_s, is_deferrable):
            """Return that, where it may wait."""
            assert 0 < wait_s <= BATCH_WAIT_S
            gathered.extend(end for end in ends[1:] if is_deferrable(end))
            assert not is_deferrable(LinkDrained(config.links_from(peer.node)[0].id, 1))
            assert is_deferrable(BeatReceived(config.links_from(peer.node)[0].id, None))
            return gathered

    class Noting(Hands):
        """Which ends the loop with its first turn."""

        def action_ended(self, action_id, is_up):
            """Nobody looks."""

        def perform(self, effects):
            """Note it."""
            self.exit_reason = "it is over"

    inbox, hands = Gathering(), Noting()
    hands.has_many_actions = acts_on > FEW_ACTIONS
    inbox.put(ends[0])
    EventLoop(state, inbox, hands, lambda: NOW, lambda _state: None, lambda: None).run()
    assert len(gathered) == (acts_on > FEW_ACTIONS)


@pytest.mark.parametrize("liveness", [Liveness.ALIVE, Liveness.UNKNOWN])
def test_only_the_echoes_of_a_regular_heartbeat_wait_and_only_on_a_quiet_node(liveness):
    config = make_config()
    entries = [make_entry(State.STOPPED)]
    peer = make_peer(config, entries, liveness)
    state = make_node(config, [make_instance(State.FROZEN_STOP)], peer, next_beat_at=NOW)
    link_id = config.links_from(peer.node)[0].id
    written = SlotWritten(link_id, 7, 201, NOW)
    answer = BeatReceived(link_id, make_beat(config, entries))
    news = BeatReceived(link_id, make_beat(config, [make_entry(State.STARTING)]))
    waits_s, turns = [], []

    class Gathering(Inbox):
        def take(self, timeout_s):
            return [answer] if turns else []

        def gather(self, wait_s, is_deferrable):
            waits_s.append(wait_s)
            items = (written, answer, news, LinkDrained(link_id, 1))
            assert [item for item in items if is_deferrable(item)] == [written, answer]
            return [answer]

    class Counting(Hands):
        def perform(self, effects):
            turns.append(effects)
            self.timer_at = next(effect.at for effect in effects if isinstance(effect, fx.ArmTimer))
            self.exit_reason = "it is over" if len(turns) == 3 else None

    EventLoop(state, Gathering(), Counting(), lambda: NOW, lambda _state: None, lambda: None).run()
    assert any(isinstance(effect, fx.SendNow) for effect in turns[0])
    assert len(waits_s) == (liveness is Liveness.ALIVE)
    assert all(0 < wait_s < config.beat_interval_s / 40 for wait_s in waits_s)


@pytest.mark.parametrize("processors", [1, 2])
def test_heartbeat_arriving_just_before_timeout_prevents_takeover(processors):
    config = make_config(links=("unicast",))
    port = free_port(socket.SOCK_DGRAM)
    here = [replace(link, device="lo", address="127.0.0.1", port=port) for link in config.links]
    config = replace(config, links=tuple(here))
    entries = [make_entry(State.STARTED, 3)]
    peer = make_peer(config, entries)
    now = ENDS_AT - 0.01
    state = make_node(config, [make_instance(State.STOPPED)], peer, step_at=now, next_beat_at=ENDS_AT + 1.0)
    (link,) = config.links_from(peer.node)
    (datagram,) = Sealer(KEYRING, peer.node, link.id).seal(make_beat(config, entries), with_table=False)
    sender = UnicastCarrier(link, KEYRING.cluster_tag)
    sender.open(LinkRole.SENDER)
    to_come = [datagram]

    def clock():
        """Go on by a tenth of a millisecond each time; the beat comes at the end, and time stands."""
        nonlocal now
        now = min(now + 0.0001, ENDS_AT + 0.0001)
        if to_come and now > ENDS_AT:
            sender.write(to_come.pop())
        return now

    class Asking(Hands):
        """Which asks a real listener."""

        def perform(self, effects):
            """Ask what is asked."""
            super().perform(effects)
            for question in [effect for effect in effects if isinstance(effect, fx.DrainLinks)]:
                links.drain(question.token)
                self.exit_reason = None  # not before the answer

    def put(event):
        """Take an event; the node has listened for long."""
        if isinstance(event, LinkWorks):
            listens.set()
        else:
            inbox.put(event)

    allowed, inbox, shown, listens = os.sched_getaffinity(0), Inbox(), [], threading.Event()
    links = Links(config, KEYRING, {}, put, lambda: now)
    os.sched_setaffinity(0, sorted(allowed)[:processors])  # of this thread, and of what it starts
    try:
        links.start()
        assert listens.wait(LIMIT_S)
        hands = Asking()
        assert EventLoop(state, inbox, hands, clock, shown.append, lambda: None).run() == "it is over"
    finally:
        os.sched_setaffinity(0, allowed)
        links.close(LIMIT_S)
        sender.close()
    assert fx.RunAction not in hands.did
    assert shown[-1].peers[peer.node].liveness is Liveness.ALIVE
