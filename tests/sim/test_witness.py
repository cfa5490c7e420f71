"""With one network and a witness, a healthy node keeps its services, and no service runs twice for that."""

import pytest

from opensvc_hb.core.lease import pledge, waiver
from opensvc_hb.core.peers import duplicate_node
from opensvc_hb.sim import trial
from opensvc_hb.sim.cluster import crash_notices
from opensvc_hb.sim.scenarios.profiles import Profile
from tests.sim import schedules
from tests.sim.mutants import Edit, Mutant, applied
from tests.sim.schedules import is_taken_over, is_undisturbed

pytestmark = pytest.mark.slow

RENTED = "links=unicast:5,etcd:5 is_supervised=True"
NODE_COUNTS = [2, pytest.param(3, marks=pytest.mark.nightly)]


def owners(text, nodes=2, released=(), scene=""):
    return schedules.owners(text, nodes, released, f"{RENTED} {scene}")


def broken(rule):
    return applied(Mutant("broken", "", Profile.CRASHES, (rule,)))


def runs_twice(history):
    return any(len(nodes) > 1 for nodes in history)


# -- a crash of the daemon -----------------------------------------------------------------------

CRASH = "10 daemon-kill deb1 \n 25 daemon-start deb1 \n"


@pytest.mark.parametrize("nodes", NODE_COUNTS)
def test_crash_is_a_restart(nodes):
    assert is_undisturbed(owners(CRASH, nodes))


@pytest.mark.nightly
def test_spare_of_the_last_release_waits_after_a_crash(released_cores):
    assert is_undisturbed(owners(CRASH, released=("deb2",)))


def test_crash_moves_the_service_if_the_notice_does_not_reach_the_witness():
    text = f"{CRASH} 9.9 disk deb1 fails"
    assert is_taken_over(owners(text))
    with broken(Edit(crash_notices._announce, "if error or order", "if order")):
        assert runs_twice(owners(text))


# -- nodes that boot while the witness is away ---------------------------------------------------

NAMES_CHECKED = "has_twins=True wait_for_peer_s=90"
SPARE_IS_BACK = "10 kill SPARE \n 11 disk all fails \n 20 boot SPARE \n 20 disk all fails"
ALL_ARE_BACK = "10 kill deb1 \n 10 kill SPARE \n 12 boot deb1 \n 14 boot SPARE \n 14 disk all fails"
# deb2 hears the original, but is kept in its own check: deb1 waits for the restart that deb2 has promised.
CLONE_MEETS_A_BOOTING_SPARE = """
    10  daemon-stop deb2
    11  kill deb2
    12  boot deb2
    12  copy-on deb1
    12  disk deb1' fails
    60  cut all deb2>deb1
    """


@pytest.mark.parametrize("nodes", NODE_COUNTS)
@pytest.mark.parametrize("text", [SPARE_IS_BACK, ALL_ARE_BACK], ids=["the spare", "all"])
def test_nodes_that_hear_each_other_serve_without_the_witness(text, nodes):
    assert owners(text, nodes, scene=NAMES_CHECKED) == [["deb1"]] * 5  # two starts


@pytest.mark.nightly
def test_node_of_the_last_release_listens_for_a_spare_that_boots(released_cores):
    assert owners(SPARE_IS_BACK, released=("deb1",), scene=NAMES_CHECKED) == [["deb1"]] * 5


@pytest.mark.nightly
@pytest.mark.parametrize("released", [(), ("deb2",)], ids=["today", "last"])
def test_clone_without_the_witness_stays_silent_while_a_peer_hears_the_original(released_cores, released):
    assert is_undisturbed(owners(CLONE_MEETS_A_BOOTING_SPARE, released=released, scene=NAMES_CHECKED))
    with broken(Edit(duplicate_node.on_duplicate, "event.hears_nobody", "True")):
        assert runs_twice(owners(CLONE_MEETS_A_BOOTING_SPARE, released=released, scene=NAMES_CHECKED))


# -- a spare that shuts down while the witness is away -------------------------------------------

SHORT_PLEDGE = "restart_within_s=4"  # a pledge then lasts 60 s
PLEDGED = "8 disk all fails \n 11 leave SPARE \n 14 kill SPARE \n"
BOOTS_UNHEARD = "19 cut unicast deb1<>SPARE \n 20 disk SPARE works \n 20 boot SPARE \n"
KEPT = {
    "the spare reboots": f"{PLEDGED} 25 boot SPARE \n 25 disk all fails \n 60 disk all fails",
    "its store is slow": f"{PLEDGED} 10 store SPARE takes 1",
    "it boots unheard": PLEDGED + BOOTS_UNHEARD,
    "it hears deb1 for a moment": (
        f"{PLEDGED} {BOOTS_UNHEARD} 21 heal unicast deb1>SPARE \n 23 cut unicast deb1>SPARE"
    ),
}
MOVED = {
    "the time is over": f"{PLEDGED} {BOOTS_UNHEARD} 70 disk deb1 fails",
    "the owner dies in the outage": f"{PLEDGED} 15 kill deb1 \n {BOOTS_UNHEARD} 70 heal",
    "the owner dies after the outage": f"{PLEDGED} 15 disk all works \n 17 kill deb1 \n {BOOTS_UNHEARD}",
    "a second outage isolates it": f"{PLEDGED} 15 disk all works \n 17 disk deb1 fails \n {BOOTS_UNHEARD}",
    "it has heard the spare again": f"{PLEDGED} 15 boot SPARE \n 18 kill deb1 \n 19 disk all works",
    "the spare has the witness": PLEDGED.replace("all", "deb1") + BOOTS_UNHEARD,
    "the spare cannot store": f"{PLEDGED} 10 store SPARE fails \n 15 store SPARE works \n {BOOTS_UNHEARD}",
    # deb2 reads late, and pledges for an outage that is over. The slot of deb1 says so.
    "the pledge answers an earlier outage": f"""
        8     disk all fails
        10.5  cut unicast deb1>SPARE
        10.5  disk deb1 works
        12    disk deb1 fails
        13.7  leave SPARE
        19    kill SPARE
        {BOOTS_UNHEARD}
        """,
}


@pytest.mark.parametrize("nodes", NODE_COUNTS)
@pytest.mark.parametrize("case", KEPT)
def test_service_keeps_running_while_the_spare_has_pledged(case, nodes):
    assert is_undisturbed(owners(KEPT[case], nodes, scene=SHORT_PLEDGE))


@pytest.mark.parametrize("case", MOVED)
def test_pledge_takes_no_takeover_away(case):
    assert is_taken_over(owners(MOVED[case], scene=SHORT_PLEDGE))


def test_owner_that_reboots_without_the_witness_hands_its_service_over():
    assert is_taken_over(owners(PLEDGED.replace("SPARE", "deb1")))


BROKEN_PLEDGES = {
    "it boots unheard": Edit(pledge._has_slot_again, "> (peer.incarnation, terms.sequence)", "> (0, 0)"),
    "it hears deb1 for a moment": Edit(pledge._end_given_pledge, "peer.ack.sequence > 0", "peer.heard"),
    "the time is over": Edit(pledge._end_reliance, "turn.now >= until", "False"),
    "a second outage isolates it": Edit(pledge._end_reliance, "turn.state.slot_lost_from is None", "False"),
    "the spare cannot store": Edit(pledge.give_pledges, "turn.persist()", "pass"),
    "the pledge answers an earlier outage": Edit(
        pledge.reliable_until, " or ack.pledge.sequence < lost_from", ""
    ),
}


@pytest.mark.nightly
@pytest.mark.parametrize("case", BROKEN_PLEDGES)
def test_service_runs_twice_if_a_rule_of_the_pledge_is_broken(case):
    with broken(BROKEN_PLEDGES[case]):
        assert runs_twice(owners({**KEPT, **MOVED}[case], scene=SHORT_PLEDGE))


@pytest.mark.nightly
def test_pledges_next_to_a_third_node_of_the_last_release_run_no_service_twice(released_cores):
    for number in range(3):
        spec, schedule = trial.draw_trial(Profile.CONFIRMED, 1, number, ("reboots_without_witness",), nodes=3)
        _, starts = schedules.play(spec, schedule, (spec.node_names[number],), spec.longest_timeout_s)
        assert starts
        assert not runs_twice(starts), f"trial {number}: {spec.line()}"


# -- a spare whose replica is outdated -----------------------------------------------------------

REPLICATED = "copies_s=0.2"
SHUT_DOWN = "10 leave deb2 \n 11 kill deb2 \n 20 disk all fails"
CRASHED = "10 kill deb2 \n 20 disk all fails"
# deb2 hears beats that are newer than the slot with the waiver. Later DRBD updates its replica unheard.
UPDATED_UNHEARD = """
    10  copies apart
    10  cut unicast deb1<>deb2
    10  disk deb2 fails
    20  disk deb1 fails
    21  disk deb2 works
    21  heal unicast deb1>deb2
    22  cut unicast deb1>deb2
    35  copies together
    """


@pytest.mark.parametrize("text", [SHUT_DOWN, CRASHED], ids=["shut down", "crashed"])
def test_service_needs_no_witness_while_the_other_replica_is_outdated(text):
    assert is_undisturbed(owners(text, scene=REPLICATED))


def test_spare_takes_over_again_once_its_replica_is_up_to_date():
    text = f"{CRASHED} \n 25 boot deb2 \n 30 kill deb1 \n 30 disk all works"
    assert is_taken_over(owners(text, scene=REPLICATED))


def test_spare_without_replicas_takes_over_if_the_witness_fails_after_its_shutdown():
    """So the owner must stop: it cannot tell a witness that is away from its own isolation."""
    assert is_taken_over(owners(f"10 leave deb2 \n 11 kill deb2 \n 15 disk deb1 fails \n {BOOTS_UNHEARD}"))


def test_outdated_replica_alone_is_no_proof():
    assert not runs_twice(owners(UPDATED_UNHEARD, scene=REPLICATED))
    with broken(Edit(waiver.has_waiver_for_us, "peer.ack.unwaived_in", "peer.sequence")):
        assert runs_twice(owners(UPDATED_UNHEARD, scene=REPLICATED))


@pytest.mark.nightly
def test_outdated_spare_of_the_last_release_obeys_its_waiver(released_cores):
    assert is_undisturbed(owners(SHUT_DOWN, released=("deb2",), scene=REPLICATED))
    assert not runs_twice(owners(UPDATED_UNHEARD, released=("deb2",), scene=REPLICATED))
