"""Carrying out effects: an unstored state is never announced, and no effect is lost."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import ActionResult, BeatRepeated, NodeNotReset, Stored
from opensvc_hb.core.model.messages import Ack, Beat, Entry, table_digest
from opensvc_hb.core.model.node_state import new_node
from opensvc_hb.core.model.states import ActionVerb, State
from opensvc_hb.daemon.event_loop import EventLoop
from opensvc_hb.daemon.executor import DELAY_PER_START_S, LOG_LAG_S, SLICE, EffectExecutor
from opensvc_hb.daemon.inbox import Inbox
from opensvc_hb.errors import ExitCode
from tests.links_builders import make_config

BEAT = Beat("n1", 1, 1, b"", ())


class Recorder:
    """Stands for links, runner, journal, statuses and inbox: notes every call."""

    def __init__(self):
        self.calls = []

    def __getattr__(self, name):
        return lambda *arguments: self.calls.append((name, *arguments))


class FakeStore:
    """Stands for the store's thread: its disk fails while `broken`, and takes what is `late` on request."""

    def __init__(self):
        self.broken = self.late = False
        self.problem = ""
        self.written = []
        self._newest = (0, None)
        self._answer = (0, 0)

    def write(self, number, stored):
        self._newest = (number, stored)
        if not self.late:
            self.end()

    def flush(self):
        if self.late:
            self.end()

    def end(self):
        number, stored = self._newest
        if self.broken:
            self.problem = "Input/output error"
            self._answer = (self._answer[0], number)
        else:
            self.problem = ""
            self.written.append(stored)
            self._answer = (number, 0)

    def answer(self):
        return self._answer


def make(clock=lambda: 0.0):
    store, rest = FakeStore(), Recorder()
    return (
        store,
        rest,
        EffectExecutor(rest, rest, store, rest, rest, rest, clock, on_record=lambda _record: None),
    )


def start(number=7):
    return fx.RunAction("svc1", "svc1.env", number, ActionVerb.START, 60.0)


def test_a_state_is_stored_before_it_is_announced():
    store, rest, performer = make()
    performer.perform([fx.Persist(Stored(incarnation=3)), fx.SendNow(BEAT, with_table=True)])
    assert store.written == [Stored(incarnation=3)]
    assert rest.calls == [("send", BEAT, True)]


def test_state_is_announced_only_once_storing_it_succeeds():
    store, rest, performer = make()
    store.broken = True
    performer.perform([fx.Persist(Stored(incarnation=3)), fx.SendNow(BEAT, with_table=True)])
    performer.perform([fx.SendNow(BEAT, with_table=False)])
    assert rest.calls == []
    store.broken = False
    performer.perform([fx.SendNow(BEAT, with_table=False)])
    assert store.written == [Stored(incarnation=3)]
    assert rest.calls == [("send", BEAT, False)]


def test_last_announced_states_are_repeated_while_storing_fails():
    """Silence would have the peer start what runs here; what permits it must be true still."""

    def beat(sequence, *states, acked=0):
        table = tuple(Entry(f"svc{n}", state, 1, 1) for n, state in enumerate(states))
        return Beat("n1", 1, sequence, table_digest(table), table, (Ack("n2", 1, acked, b""),))

    store, rest, performer = make()
    performer.perform([fx.SendNow(beat(4, State.STARTED, State.STOPPED, State.STOPPED), with_table=False)])
    store.broken = True
    newest = beat(5, State.STOPPED, State.START_READY, State.STOPPED, acked=9)
    performer.perform([fx.Persist(Stored(incarnation=1)), fx.SendNow(newest, with_table=False)])
    announced = beat(5, State.STARTED, State.UNKNOWN, State.STOPPED)
    assert rest.calls[1:] == [("put", BeatRepeated(announced)), ("send", announced, True)]
    performer.perform([fx.SendNow(replace(newest, incarnation=2, sequence=1), with_table=False)])
    assert rest.calls[3:] == []


def test_start_does_not_begin_if_its_state_cannot_be_stored():
    """After a power cut nobody would know that it ran here."""
    store, rest, performer = make()
    store.broken = True
    performer.perform([fx.Persist(Stored()), start()])
    ((name, finished),) = rest.calls
    assert name == "put"
    assert (finished.action_id, finished.outcome) == (7, ActionResult.UNSTORED)
    assert "cannot be stored" in finished.detail


def test_slow_state_write_delays_service_starts_but_not_heartbeats():
    store, rest, performer = make()
    performer.perform([fx.Persist(Stored(incarnation=1)), fx.SendNow(BEAT, with_table=False)])
    store.late = True
    newest = replace(BEAT, sequence=2)
    performer.perform([fx.Persist(Stored(incarnation=3)), start(), fx.SendNow(newest, with_table=False)])
    assert [call[0] for call in rest.calls] == ["send", "put", "send"]
    assert isinstance(rest.calls[1][1], BeatRepeated)
    store.end()
    performer.perform([fx.SendNow(replace(BEAT, sequence=3), with_table=False)])
    assert [call[0] for call in rest.calls[3:]] == ["run", "action_began", "send"]


def test_start_waiting_for_state_write_can_be_cancelled():
    store, rest, performer = make()
    store.late = True
    performer.perform([fx.Persist(Stored()), start()])
    performer.perform([fx.CancelAction("svc1", start().action_id)])
    store.end()
    performer.perform([])
    ((name, finished),) = rest.calls
    assert (name, finished.outcome) == ("put", ActionResult.NOT_RUN)


def test_waiting_start_is_abandoned_when_state_write_finally_fails():
    store, rest, performer = make()
    store.late = store.broken = True
    performer.perform([fx.Persist(Stored()), start()])
    assert rest.calls == []
    store.end()
    performer.perform([])
    ((name, finished),) = rest.calls
    assert (name, finished.outcome) == ("put", ActionResult.UNSTORED)
    assert "Input/output error" in finished.detail


def test_a_stop_runs_even_when_its_state_cannot_be_stored():
    """A full disk must not keep an instance alive that has to end."""
    store, rest, performer = make()
    store.broken = True
    stop = fx.RunAction("svc1", "svc1.env", 8, ActionVerb.STOP, 60.0)
    performer.perform([fx.Persist(Stored()), stop])
    assert ("run", stop) in rest.calls


def test_status_after_a_restart_is_requested_so_that_it_does_not_yield_to_other_work():
    _, rest, performer = make()
    performer.perform([replace(start(), verb=ActionVerb.RESTART)])
    assert [call[0] for call in rest.calls] == ["run", "action_began", "probe_next"]


def test_status_poller_is_notified_of_action_start_and_finish():
    _, rest, performer = make()
    performer.perform([start()])
    performer.action_ended(start().action_id + 1)  # an announcement's late end, for example
    assert [call[0] for call in rest.calls] == ["run", "action_began"]
    performer.action_ended(start().action_id)
    performer.action_ended(start().action_id)
    names = [call[:2] for call in rest.calls]
    assert names == [("run", start()), ("action_began", "svc1.env"), ("action_ended", "svc1.env")]


def test_reply_reaches_its_requester_once():
    _, _, performer = make()
    got = []
    performer.expect_reply(5, got.append)
    reply = fx.Reply(5, ExitCode.DONE, "done")
    performer.perform([reply, reply])
    assert got == [reply]


def test_timer_and_exit_requests_are_left_to_event_loop():
    _, _, performer = make()
    performer.perform([fx.ArmTimer(12.5), fx.Exit("done with it")])
    assert (performer.timer_at, performer.exit_reason) == (12.5, "done with it")


def test_service_actions_do_not_wait_for_journal_or_log_writes():
    _, rest, performer = make()
    why = fx.Journal("svc1", "state", "", "STOPPED -> STARTING", "")
    reset = fx.ResetNode("svc2", False, "disk gone")
    performer.perform([why, reset, start(), fx.SendNow(BEAT, with_table=True), fx.DrainLinks(3)])
    assert [call[0] for call in rest.calls] == ["stamp", "run", "action_began", "send", "drain"]
    assert performer.quiet_left_s > 0, "who answers, or starts something, has the processors for a moment"
    performer.run_deferred()
    assert [call[0] for call in rest.calls[5:]] == ["put", "put"]
    assert isinstance(rest.calls[-1][1], NodeNotReset), "behind the journal's entry"


@pytest.mark.parametrize(("service", "waits"), [("svc1", True), ("", False)])
def test_only_node_reset_by_resource_monitor_waits_for_slow_state_write(service, waits):
    """The store counts the move. A node that was taken over must be reset at once."""
    store, _, performer = make()
    store.late, seen = True, []
    performer.reset = lambda _why, _crashes: seen.extend(store.written) or "not reset"
    performer.perform([fx.Persist(Stored(incarnation=3)), fx.ResetNode(service, False, "app#1 is down")])
    assert seen == [Stored(incarnation=3)] * waits


def test_poison_pill_resets_node_before_any_service_is_stopped():
    """A stop writes to the disk, and would overwrite the data of the node that has taken over."""
    for others in (0, 2 * SLICE):
        store, rest, performer = make()
        stop = fx.RunAction("svc1", "svc1.env", 7, ActionVerb.STOP, 60.0)
        entries = [fx.Journal("", "alarm", "", "n2 has taken over", "")] * (others + 1)
        reset = fx.ResetNode("", False, "n2 has taken over")
        performer.perform([fx.Persist(Stored()), *entries, reset, stop, fx.SendNow(BEAT, with_table=True)])
        assert store.written
        first = next(call for call in rest.calls if call[0] != "stamp")
        assert isinstance(first[1], NodeNotReset), "asked for before the stop, and before the beat"


def test_journal_and_log_writes_are_deferred_only_briefly():
    now = [0.0]
    _, rest, performer = make(lambda: now[0])
    for number in range(4):
        performer.perform([fx.Journal("", "state", "", f"line {number}", ""), start(number)])
        now[0] += 0.4 * (LOG_LAG_S + DELAY_PER_START_S)
    assert [call[0] for call in rest.calls].count("put") == 4


def test_heartbeats_and_starts_run_before_journal_writes():
    store, rest, performer = make()
    entries = [fx.Journal("", "state", "", f"line {n}", "") for n in range(2 * SLICE)]
    performer.perform(
        [*entries, start(), fx.Persist(Stored(incarnation=3)), fx.SendNow(BEAT, with_table=True)]
    )
    assert store.written == [Stored(incarnation=3)]
    assert [call[1] for call in rest.calls[: len(entries)]] == entries, (
        "stamped with the moment of the decision"
    )
    performer.run_deferred()
    calls = rest.calls[len(entries) :]
    assert [call[0] for call in calls] == ["send", "run", "action_began", *["put"] * SLICE]
    assert performer.is_busy

    performer.perform([fx.Exit("done with it")])
    performer.run_deferred()
    assert (performer.is_busy, performer.exit_reason) == (True, None)
    performer.run_deferred()
    assert [call[0] for call in rest.calls].count("put") == len(entries)
    assert (performer.is_busy, performer.exit_reason) == (False, "done with it")


def test_event_loop_runs_deferred_writes_when_idle():
    _, rest, performer = make()
    performer.perform([fx.ArmTimer(1000.0), *[fx.ProbeService("svc1", f"svc{n}") for n in range(3 * SLICE)]])
    performer.perform([fx.Exit("done with it")])
    turns = []
    monitor = EventLoop(
        new_node(make_config("n1", ())), Inbox(), performer, lambda: 0.0, turns.append, lambda: None
    )
    assert monitor.run() == "done with it"
    assert [call[0] for call in rest.calls] == ["probe_next"] * 3 * SLICE
    assert turns == []


def test_journal_request_is_answered_after_pending_entries_are_written():
    now = [100.0]
    _, rest, performer = make(lambda: now[0])
    performer.perform([start(), fx.Journal("svc1", "state", "", "STOPPED -> STARTING", "")])
    rest.calls.clear()
    performer.when_journalled("answer")
    assert performer.quiet_left_s <= 0
    while performer.is_busy:
        performer.run_deferred()
    assert [call[0] for call in rest.calls if call[0] != "stamp"] == ["put", "when_written"]
    assert rest.calls[-1] == ("when_written", "answer")


def test_state_of_the_former_boot_is_in_the_store_until_a_write_ends():
    store, _, performer = make()
    store.late = True
    performer.perform([fx.Persist(Stored(incarnation=1)), fx.SendNow(BEAT, with_table=False)])
    assert not performer.has_stored
    store.end()
    performer.perform([])
    assert performer.has_stored
