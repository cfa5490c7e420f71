"""Effects that depend on a record wait until it is stored; only stored states are announced."""

from dataclasses import replace

import pytest

from opensvc_hb.core.lifecycle.write_barrier import WriteBarrier
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.messages import Beat, Entry, table_digest
from opensvc_hb.core.model.states import ActionVerb, State
from opensvc_hb.errors import ExitCode


def beat(sequence, state, left=False):
    table = (Entry("svc1", state, sequence, 1),)
    return fx.SendNow(Beat("n1", 1, sequence, table_digest(table), table, left=left), with_table=False)


def action(number, verb=ActionVerb.START):
    return fx.RunAction("svc1", "svc1.env", number, verb, 60.0)


def announced(gate, send):
    """Return the state, as it is announced in place of a beat's."""
    known = gate.beat_to_send(send)
    return None if known is None else known.beat.table[0].state


def test_heartbeat_is_sent_unchanged_when_no_state_write_is_pending():
    gate = WriteBarrier()
    gate.advance(gate.next_write_seq())
    assert gate.beat_to_send(beat(1, State.STARTED)) == beat(1, State.STARTED)
    assert not gate.defer_effect(action(1))


def test_each_stored_state_is_announced_even_when_disk_lags():
    gate = WriteBarrier()
    gate.advance(gate.next_write_seq())
    assert announced(gate, beat(1, State.STOPPING)) is State.STOPPING
    second = gate.next_write_seq()
    assert announced(gate, beat(2, State.STOPPED)) is State.STOPPING
    gate.next_write_seq()
    gate.advance(second)
    assert announced(gate, beat(3, State.STOPPED)) is State.STOPPED
    assert announced(gate, beat(4, State.START_READY)) is State.UNKNOWN, (
        "a permission that is not true any more"
    )


def test_no_heartbeat_is_sent_before_first_state_is_stored():
    """Silence is safe; a state that a power cut forgets is not."""
    gate = WriteBarrier()
    gate.next_write_seq()
    assert gate.beat_to_send(beat(1, State.STARTED)) is None
    gate.advance(0, 1)
    assert gate.beat_to_send(beat(2, State.STARTED)) is None


@pytest.mark.parametrize(("table", "is_announced"), [(State.STOPPED, True), (State.STARTED, False)])
def test_shutdown_announcement_is_never_sent_with_outdated_service_states(table, is_announced):
    """'I leave' with an older table would tell the peer that something still runs here."""
    gate = WriteBarrier()
    gate.advance(gate.next_write_seq())
    first = beat(1, table)
    gate.beat_to_send(first)
    gate.next_write_seq()
    last = beat(1, State.STOPPED, left=True)
    last = replace(last, beat=replace(last.beat, sequence=2))
    assert gate.beat_to_send(last).beat.left is is_announced


def test_only_service_starts_and_command_replies_wait_for_state_to_be_stored():
    gate = WriteBarrier()
    first = gate.next_write_seq()
    reply = fx.Reply(5, ExitCode.DONE, "frozen")
    assert gate.defer_effect(action(1))
    assert gate.defer_effect(reply)
    assert not gate.defer_effect(action(2, ActionVerb.STOP))
    assert not gate.defer_effect(fx.Exit("done"))
    assert not gate.defer_effect(fx.Reply(6, ExitCode.REFUSED, "no such service", is_rejection=True))
    second = gate.next_write_seq()
    assert gate.defer_effect(action(3))
    assert gate.advance(first) == ((action(1), reply), ())
    assert gate.advance(first) == ((), ())
    assert gate.advance(second) == ((action(3),), ())


@pytest.mark.parametrize("code", [ExitCode.REFUSED, ExitCode.FAILED])
def test_answer_that_an_order_was_called_off_waits_until_that_is_stored(code):
    gate = WriteBarrier()
    write_seq = gate.next_write_seq()
    reply = fx.Reply(5, code, "the standby was called off")
    assert gate.defer_effect(reply)
    assert gate.advance(write_seq) == ((reply,), ())


def test_failed_state_write_blocks_service_starts_but_not_stops():
    gate = WriteBarrier()
    first = gate.next_write_seq()
    gate.defer_effect(action(1))
    second = gate.next_write_seq()
    gate.defer_effect(action(2))
    reply = fx.Reply(5, ExitCode.DONE, "frozen")
    gate.defer_effect(reply)
    assert gate.advance(0, first) == ((), ()), "the second one may succeed, and holds what the first held"
    assert gate.advance(0, second) == ((reply,), (action(1), action(2)))
    assert gate.refuses(action(3))
    assert not gate.refuses(action(3, ActionVerb.STOP))
    assert not gate.defer_effect(action(3))
    third = gate.next_write_seq()
    assert gate.defer_effect(action(4)), "it is tried again"
    assert gate.advance(third) == ((action(4),), ())


def test_cancelled_start_does_not_begin_when_state_write_completes():
    gate = WriteBarrier()
    number = gate.next_write_seq()
    gate.defer_effect(action(1))
    assert gate.cancel(2) is None
    assert gate.cancel(1) == action(1)
    assert gate.cancel(1) is None
    assert gate.advance(number) == ((), ())
