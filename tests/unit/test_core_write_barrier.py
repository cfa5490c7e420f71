"""Effects that depend on a record wait until it is stored; only stored states are announced."""

from dataclasses import replace

import pytest

from opensvc_hb.core import effects as fx
from opensvc_hb.core.messages import Beat, Entry, table_digest
from opensvc_hb.core.states import ActionVerb, State
from opensvc_hb.core.write_barrier import Gate
from opensvc_hb.errors import ExitCode


def beat(sequence, state, left=False):
    table = (Entry("svc1", state, sequence, 1),)
    return fx.SendNow(Beat("n1", 1, sequence, table_digest(table), table, left=left), with_table=False)


def action(number, verb=ActionVerb.START):
    return fx.RunAction("svc1", "svc1.env", number, verb, 60.0)


def said(gate, send):
    """Return the state, as it is announced in place of a beat's."""
    known = gate.say(send)
    return None if known is None else known.beat.table[0].state


def test_what_is_stored_is_said_as_it_is():
    """With no record under way nothing is held back."""
    gate = Gate()
    gate.answer(gate.ask())
    assert gate.say(beat(1, State.STARTED)) == beat(1, State.STARTED)
    assert not gate.holds(action(1))


def test_a_disk_that_never_keeps_up_still_lets_each_state_be_said_once_it_is_stored():
    """Records follow each other faster than they are written: none that was written is passed over."""
    gate = Gate()
    gate.answer(gate.ask())
    assert said(gate, beat(1, State.STOPPING)) is State.STOPPING
    second = gate.ask()
    assert said(gate, beat(2, State.STOPPED)) is State.STOPPING
    gate.ask()
    gate.answer(second)
    assert said(gate, beat(3, State.STOPPED)) is State.STOPPED
    assert said(gate, beat(4, State.START_READY)) is State.UNKNOWN, "a permission that is not true any more"


def test_nothing_is_said_before_anything_is_stored():
    """Silence is safe; a state that a power cut forgets is not."""
    gate = Gate()
    gate.ask()
    assert gate.say(beat(1, State.STARTED)) is None
    gate.answer(0, 1)
    assert gate.say(beat(2, State.STARTED)) is None


@pytest.mark.parametrize(("table", "is_said"), [(State.STOPPED, True), (State.STARTED, False)])
def test_a_last_word_is_said_with_the_table_that_it_speaks_of(table, is_said):
    """'I leave' with an older table would tell the peer that something still runs here."""
    gate = Gate()
    gate.answer(gate.ask())
    first = beat(1, table)
    gate.say(first)
    gate.ask()
    last = beat(1, State.STOPPED, left=True)
    last = replace(last, beat=replace(last.beat, sequence=2))
    assert gate.say(last).beat.left is is_said


def test_starts_and_answers_wait_for_their_own_record_and_nothing_else_does():
    """Stops, refusals and the end of the daemon never wait for a disk."""
    gate = Gate()
    first = gate.ask()
    reply = fx.Reply(5, ExitCode.DONE, "frozen")
    assert gate.holds(action(1))
    assert gate.holds(reply)
    assert not gate.holds(action(2, ActionVerb.STOP))
    assert not gate.holds(fx.Exit("done"))
    assert not gate.holds(fx.Reply(6, ExitCode.REFUSED, "no such service"))
    second = gate.ask()
    assert gate.holds(action(3))
    assert gate.answer(first) == ((action(1), reply), ())
    assert gate.answer(first) == ((), ())
    assert gate.answer(second) == ((action(3),), ())


def test_when_the_newest_record_fails_starts_are_refused_and_all_else_goes_on():
    """An older failure settles nothing while a newer record is under way."""
    gate = Gate()
    first = gate.ask()
    gate.holds(action(1))
    second = gate.ask()
    gate.holds(action(2))
    reply = fx.Reply(5, ExitCode.DONE, "frozen")
    gate.holds(reply)
    assert gate.answer(0, first) == ((), ()), "the second one may succeed, and holds what the first held"
    assert gate.answer(0, second) == ((reply,), (action(1), action(2)))
    assert gate.refuses(action(3))
    assert not gate.refuses(action(3, ActionVerb.STOP))
    assert not gate.holds(action(3))
    third = gate.ask()
    assert gate.holds(action(4)), "it is tried again"
    assert gate.answer(third) == ((action(4),), ())


def test_a_start_that_waits_is_cancelled_once():
    """It does not begin later, when its record is written after all."""
    gate = Gate()
    number = gate.ask()
    gate.holds(action(1))
    assert gate.cancel(2) is None
    assert gate.cancel(1) == action(1)
    assert gate.cancel(1) is None
    assert gate.answer(number) == ((), ())
