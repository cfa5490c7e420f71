"""Replicated disks: which replica may be used, and the proof that a node needs to write alone."""

from __future__ import annotations

from dataclasses import replace

import pytest
from core_builders import (
    NOW,
    command,
    make_config,
    make_entry,
    make_instance,
    make_node,
    make_peer,
    only,
    reply_code,
    rule_ids,
)

from opensvc_hb.core import effects as fx
from opensvc_hb.core.events import ReplicaTold, SlotView, Ticked
from opensvc_hb.core.instance import Replica, obstacle
from opensvc_hb.core.messages import CANNOT_START, COPY_IS_OLD
from opensvc_hb.core.node_state import Claim, Lease, Liveness, PeerAck
from opensvc_hb.core.replica import Proof, proof
from opensvc_hb.core.states import State, Verb
from opensvc_hb.core.step import step
from opensvc_hb.errors import ExitCode

CUT = ReplicaTold("svc1", is_cut=True, connected_at=NOW - 1)
WHOLE = ReplicaTold("svc1")
OLD = ReplicaTold("svc1", "its data here are old")


def node(state, seen=WHOLE, theirs=State.STOPPED, links=("net", "dio"), liveness=Liveness.ALIVE, **peer):
    """A node that has held its lease for long, and what it knows of its copy."""
    made = make_config(links=links)
    service = replace(made.services["svc1"], replicates=("data",))
    made = replace(made, services={"svc1": service})
    replica = None if seen is None else Replica(seen, NOW - 0.5, 190)
    instance = make_instance(state, epoch=3, highest_epoch=3, replica=replica)
    other = make_peer(made, [make_entry(theirs, epoch=3)], liveness, ack=PeerAck(180), **peer)
    held = {"lease": Lease(NOW + 2.0, NOW, "its slot"), "held_from": 10.0}
    return make_node(made, [instance], other, **held)


def entry_of(effects):
    """What is announced of svc1."""
    return next(entry for sent in only(effects, fx.SendNow) for entry in sent.beat.table)


def given_up(state):
    return state.instances["svc1"].replica.is_given_up


@pytest.mark.parametrize(
    ("seen", "why"), [(None, "nobody has looked"), (OLD, "its data here are old"), (WHOLE, ""), (CUT, "")]
)
def test_nothing_starts_from_a_copy_that_is_old_or_unknown(seen, why):
    """The other node is off: the lease is claimed for a whole copy alone."""
    state = node(State.STOPPED, seen, liveness=Liveness.UNKNOWN)
    instance = state.instances["svc1"]
    assert obstacle(state.config.services["svc1"], instance).startswith(why)
    assert ("F2" in rule_ids(state, NOW)) is bool(why)


def test_an_old_copy_is_told_and_its_end_too():
    """The other node hears at once, and so does who wants it started here."""
    state, effects = step(node(State.STOPPED), OLD, NOW)
    assert (entry_of(effects).file, entry_of(effects).unable) == (COPY_IS_OLD, "its data here are old")
    _state, answer = command(state, Verb.START)
    assert reply_code(answer) is ExitCode.REFUSED
    assert "its data here are old" in only(answer, fx.Reply)[0].text
    _state, effects = step(state, WHOLE, NOW)
    assert entry_of(effects).unable == ""


def test_since_when_a_copy_is_old():
    """As long as it lacks something, whatever that is; who begins with an old copy cannot know it."""
    state, _ = step(node(State.STOPPED), replace(OLD, wall="2026-12-22 03:12"), NOW)
    state, effects = step(state, ReplicaTold("svc1", "7 % are copied", wall="2026-12-22 03:20"), NOW)
    assert entry_of(effects).unable == "7 % are copied, since 2026-12-22 03:12"
    state, _ = step(state, replace(WHOLE, wall="2026-12-22 03:30"), NOW)
    assert state.instances["svc1"].replica.lacks == ""


def test_no_switch_to_a_node_with_an_old_copy():
    """It is refused with the reason; the service runs on."""
    unable = make_entry(State.STOPPED, epoch=3, file=COPY_IS_OLD, unable="its data here are old")
    state = node(State.STARTED, table={"svc1": unable})
    state, effects = command(state, Verb.SWITCH)
    assert reply_code(effects) is ExitCode.REFUSED
    assert "its data here are old" in only(effects, fx.Reply)[0].text
    assert state.instances["svc1"].state is State.STARTED


def test_who_hears_since_the_loss_that_it_runs_there_gives_its_copy_up():
    """A word from before is none: that node may have died with the connection, and this copy is whole."""
    state, _ = step(node(State.STOPPED, CUT, State.STARTED), Ticked(), NOW)
    assert not given_up(state)
    heard = node(State.STOPPED, CUT, State.STARTED)
    peers = {"deb2": replace(heard.peers["deb2"], ack=PeerAck(190))}
    state, effects = step(replace(heard, peers=peers), Ticked(), NOW)
    assert given_up(state)
    assert entry_of(effects).file == CANNOT_START, "it is marked by others: until then that is no proof"
    state, effects = step(state, OLD, NOW + 0.1)
    assert entry_of(effects).file == COPY_IS_OLD


def test_a_forced_copy_is_given_up_while_the_service_runs_on_the_other_node():
    """The disk has noted the other copy as old. Where that runs nothing, the forced one may be used."""
    forced = ReplicaTold("svc1", is_behind=True)
    state, _ = step(node(State.STOPPED, forced), Ticked(), NOW)
    assert not given_up(state)
    heard = node(State.STOPPED, forced, State.STARTED)
    peers = {"deb2": replace(heard.peers["deb2"], ack=PeerAck(190))}
    state, _ = step(replace(heard, peers=peers), Ticked(), NOW)
    assert given_up(state)


@pytest.mark.parametrize(
    ("seen", "held_from", "until", "gives_up"),
    [
        (CUT, 10.0, NOW + 2, False),
        (CUT, 10.0, NOW - 0.1, True),  # it has run out
        (CUT, NOW - 0.5, NOW + 2, True),  # it had run out since the copies were connected
        (replace(CUT, connected_at=None), 10.0, NOW + 2, True),  # this daemon has never seen them connected
        (WHOLE, None, NOW - 0.1, False),
    ],
)
def test_who_has_not_held_its_lease_since_then_gives_its_copy_up(seen, held_from, until, gives_up):
    """Whether anything runs here or not: the other node may have claimed it, and gone on alone."""
    state = node(State.STOPPED, seen, liveness=Liveness.UNKNOWN)
    state = replace(state, lease=replace(state.lease, until=until), held_from=held_from)
    state, _ = step(state, Ticked(), NOW)
    assert given_up(state) is gives_up
    assert ("F2" in rule_ids(state, NOW)) is gives_up


def test_the_moment_when_the_lease_runs_out_is_not_slept_through():
    """The timer is armed for it as long as the copies are apart."""
    _state, effects = step(node(State.STOPPED, CUT), Ticked(), NOW)
    assert only(effects, fx.ArmTimer)[0].at <= NOW + 2.0


def test_a_copy_in_use_is_never_given_up():
    """Whoever runs the service waits for a proof."""
    state = node(State.STARTED, replace(CUT, connected_at=None))
    state, _ = step(state, Ticked(), NOW)
    assert not given_up(state)


def silent(**claim):
    """A node whose service waits for a silent peer, whose slot was read a moment ago."""
    state = node(State.STARTED, CUT, liveness=Liveness.UNKNOWN)
    slot = SlotView(digest=b"x", unchanged_since=NOW - 20, read_at=NOW - 0.1, incarnation=3)
    peer = replace(state.peers["deb2"], slot=slot, claim=Claim(NOW - 1, NOW + 1, **claim) if claim else None)
    return replace(state, peers={"deb2": peer})


def test_the_lease_of_a_silent_node_is_claimed_for_what_runs_here():
    """Nothing starts for that: its writes wait for it."""
    state, _ = step(silent(), Ticked(), NOW)
    assert state.peers["deb2"].claim is not None


def test_a_lease_had_is_a_proof_if_its_slot_was_read_since_the_loss():
    """The node may have gone on meanwhile, and renewed it."""
    had = silent(passed=True, written_at=NOW - 0.5)
    assert proof(had, "svc1", NOW) is Proof.GONE
    slot = replace(had.peers["deb2"].slot, read_at=NOW - 0.6)
    before = replace(had, peers={"deb2": replace(had.peers["deb2"], slot=slot)})
    assert proof(before, "svc1", NOW) is Proof.NONE
    state, _ = step(before, Ticked(), NOW)
    assert not state.peers["deb2"].claim.passed, "it is claimed anew"


@pytest.mark.parametrize(
    ("state", "theirs", "rest", "answer"),
    [
        (State.STARTED, State.STOPPED, {}, Proof.NONE),
        (State.STARTED, State.STOPPED, {"confirmed_dead": True, "liveness": Liveness.UNKNOWN}, Proof.GONE),
        (State.STARTING, State.STOPPED, {"liveness": Liveness.LEFT}, Proof.GONE),
        (State.STARTED, State.STOPPED, {"liveness": Liveness.UNKNOWN}, Proof.NONE),
        (State.STOPPED, State.STARTED, {}, Proof.RUNS_THERE),
        (State.STOPPED, State.STOPPED, {}, Proof.NOT_WANTED),
        (State.UNKNOWN, State.STOPPED, {"liveness": Liveness.LEFT}, Proof.NONE),
    ],
)
def test_what_is_a_proof(state, theirs, rest, answer):
    """Silence alone is none, and nothing is while it is not known what runs here."""
    assert proof(node(state, CUT, theirs, **rest), "svc1", NOW) is answer


def test_the_word_of_a_living_node_counts_since_the_loss():
    """Its copy may have been old before, and whole again since."""
    told = {"svc1": make_entry(State.STOPPED, file=COPY_IS_OLD, unable="old")}
    state = node(State.STARTED, CUT, table=told)
    assert proof(state, "svc1", NOW) is Proof.NONE
    state = replace(state, peers={"deb2": replace(state.peers["deb2"], ack=PeerAck(190))})
    assert proof(state, "svc1", NOW) is Proof.OLD_THERE
    connected = node(State.STARTED, WHOLE, table=told)
    assert proof(connected, "svc1", NOW) is Proof.NONE, (
        "the disk has not lost the other one, as far as is seen"
    )


def test_a_service_of_one_node_or_another_kind_is_left_alone():
    """What is told of it changes nothing."""
    made = make_config()
    state = make_node(made, [make_instance(State.STOPPED)], make_peer(made))
    after, _effects = step(state, OLD, NOW)
    assert after.instances["svc1"].replica is None


def test_a_start_from_a_copy_that_would_have_been_given_up_gets_no_proof():
    """Nobody saw in time that the copies were apart."""
    late = node(State.STARTING, replace(CUT, connected_at=None), liveness=Liveness.LEFT)
    assert proof(late, "svc1", NOW) is Proof.NOT_WANTED


@pytest.mark.parametrize(
    ("theirs", "liveness", "expected"),
    [
        (None, Liveness.ALIVE, Proof.GONE),
        (State.STOPPED, Liveness.ALIVE, Proof.NONE),
        (State.STOPPED, Liveness.UNPROVEN, Proof.NONE),
    ],
)
def test_a_disk_has_two_copies_though_the_file_names_one_node(theirs, liveness, expected):
    """The other node is to be retired: it may still have the service, by a file of its own."""
    before = node(State.STARTED, CUT, theirs or State.STOPPED, liveness=liveness)
    alone = replace(before.config.services["svc1"], nodes=("deb1",))
    state = replace(before, config=replace(before.config, services={"svc1": alone}))
    if theirs is None:
        peer = replace(before.peers["deb2"], table={}, has=frozenset())
        state = replace(state, peers={"deb2": peer})
    assert proof(state, "svc1", NOW) is expected
    assert "svc1" in state.config.replicated, "somebody looks at its copy, or it would never start"
