"""The lease stops a service only if another node could start it, and no service runs twice for that."""

import pytest

from opensvc_hb.core.lease import stall
from opensvc_hb.core.model import crash_notice, guardian_schedule
from opensvc_hb.core.peers import fencing, restart_promises
from opensvc_hb.core.queries import claimants
from opensvc_hb.sim import trial
from opensvc_hb.sim.cluster import crash_notices
from opensvc_hb.sim.scenarios.profiles import Profile
from tests.sim.absent_peer import AWAY, CLAIM_IS_NOT_IN_THE_SLOT, CONFIRMED
from tests.sim.mutants import Edit, Mutant, applied
from tests.sim.schedules import is_taken_over, is_undisturbed, owners, play

RELEASED_STEPS = 8_000
LAST_SPARE = {"released": ("deb2",)}

RESTART = """
    30  daemon-stop deb1
    70  daemon-start deb1
    """
DISK_FAILS = """
    80  disk deb1 fails
    """
BOOTS_UNHEARD = """
    35  cut net deb1<>SPARE
    36  boot SPARE
    """
# svc1 stays up in each of these.
WAIVED = {
    "the disk fails just after the spare has left in standby": f"{AWAY} 13 disk deb1 fails",
    "the daemon restarts while the spare is away in standby, and then the disk fails": (
        AWAY + RESTART + DISK_FAILS
    ),
    "the daemon restarts while the spare is confirmed dead": CONFIRMED + RESTART + DISK_FAILS,
    "a confirmed spare boots during the restart": CONFIRMED + RESTART + BOOTS_UNHEARD,
    "the spare boots unheard, and is set online": (
        f"{AWAY} 30 disk deb1 fails {BOOTS_UNHEARD} 45 standby SPARE on SPARE online"
    ),
}
# The same, but only if the peer obeys each promise in a slot.
PROMISED = {
    "all daemons restart slowly": f"29.3 daemon-stop SPARE {RESTART} 40 daemon-start SPARE",
    "a dead spare boots during the restart": f"10 kill SPARE {RESTART} {BOOTS_UNHEARD}",
    "the spare has an old promise, and reads the new one late": """
        10  daemon-stop deb1
        11  daemon-kill SPARE
        11  cut net deb1<>SPARE
        11  disk SPARE fails
        12  daemon-start SPARE
        13  daemon-start deb1
        50  daemon-stop deb1
        55  disk SPARE works
        90  daemon-start deb1
        """,
}
# svc1 stops on deb1 in each of these, and a spare node starts it.
TAKEN_OVER = {
    "the waiver cannot be written": (
        f"11 disk deb1 readonly {AWAY} 30 disk deb1 fails {BOOTS_UNHEARD} 45 standby SPARE on SPARE online"
    ),
    "the spare was back before the isolation": f"""{AWAY}
        20  boot SPARE
        30  cut net deb1<>SPARE
        30  disk deb1 fails
        45  standby SPARE on SPARE online
        """,
    "the owner has left after the spare": f"""{AWAY}
        20  leave deb1
        25  kill deb1
        30  boot SPARE
        45  standby SPARE on SPARE online
        """,
    "the promise cannot be written": f"10 kill SPARE \n 29 disk deb1 readonly {RESTART} {BOOTS_UNHEARD}",
    "the daemon stays away": f"10 kill SPARE \n 30 daemon-stop deb1 {BOOTS_UNHEARD} 95 heal",
}


NODE_COUNTS = [2, pytest.param(3, marks=pytest.mark.nightly)]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", NODE_COUNTS)
@pytest.mark.parametrize("case", {**WAIVED, **PROMISED})
def test_service_keeps_running_if_no_other_node_can_start_it(case, nodes):
    assert is_undisturbed(owners({**WAIVED, **PROMISED}[case], nodes))


@pytest.mark.slow
@pytest.mark.parametrize("nodes", NODE_COUNTS)
@pytest.mark.parametrize("case", TAKEN_OVER)
def test_service_moves_if_another_node_can_start_it(case, nodes):
    assert is_taken_over(owners(TAKEN_OVER[case], nodes))


# For a schedule, a broken rule with which the service runs twice in it.
BROKEN_RULES = {
    "the waiver cannot be written": Edit(claimants.is_waiver_written, "is_in_slot(state, sequence) and ", ""),
    "the promise cannot be written": Edit(
        claimants.awaits_restart, " and is_in_slot(state, final_sequence)", ""
    ),
    "the spare has an old promise, and reads the new one late": Edit(
        restart_promises.on_promise_found, "or not is_newer", "or peer.promise.within_s"
    ),
}


@pytest.mark.nightly
@pytest.mark.parametrize("case", BROKEN_RULES)
def test_service_runs_twice_if_a_rule_is_broken(case):
    with applied(Mutant(case, "", Profile.CONFIRMED, (BROKEN_RULES[case],))):
        assert ["deb1", "deb2"] in owners({**TAKEN_OVER, **PROMISED}[case])


@pytest.mark.nightly
def test_lease_is_needed_while_one_of_two_spares_can_claim():
    isolated = "20 cut net deb1<>deb2 \n 20 disk deb1 fails"
    assert is_taken_over(owners(AWAY.replace("SPARE", "deb3") + isolated, nodes=3))


@pytest.mark.nightly
@pytest.mark.parametrize("case", WAIVED)
def test_spare_of_the_last_release_obeys_the_waiver(released_cores, case):
    assert is_undisturbed(owners(WAIVED[case], released=("deb2",)))


@pytest.mark.nightly
@pytest.mark.parametrize("nodes", [2, 3])
@pytest.mark.parametrize("profile", [Profile.CONFIRMED, Profile.LEVELS, Profile.CRASHES])
def test_last_and_current_release_never_run_a_service_twice(released_cores, profile, nodes):
    number = steps = 0
    while steps < RELEASED_STEPS:
        spec, schedule = trial.draw_trial(profile, 1, number, nodes=nodes)
        released = (spec.node_names[number % nodes],)
        world, starts = play(spec, schedule, released, 5 * spec.longest_timeout_s)
        assert starts
        assert all(len(running) == 1 for running in starts), f"trial {number}: {spec.line()}"
        steps += world.steps_count
        number += 1


# -- the lease as the last level of fencing ------------------------------------------------------

FENCED = "fence_s=2"
ALL_FALL_BACK = f"{FENCED} fallback=deb1+deb2+deb3"
DEVICE_FAILS = "5 power deb1 fails \n"
CORDS_PULLED = f"{DEVICE_FAILS} 10 kill deb1"
ISOLATED = "10 cut net deb1<>SPARE \n 10 disk deb1 fails"
# deb2 gets the lease of deb1 with the write of an ordinary beat, and can write nothing after that.
FENCED_AND_BACK = """
    5     power deb2 fails
    10    kill deb1
    10    cut net deb1<>deb2
    14.3  disk deb2 readonly
    16    disk deb2 fails
    25    boot deb1
    """


@pytest.mark.slow
@pytest.mark.parametrize("nodes", NODE_COUNTS)
@pytest.mark.parametrize("fault", [CORDS_PULLED, DEVICE_FAILS + ISOLATED], ids=["unplugged", "isolated"])
def test_lease_permits_the_takeover_if_the_device_fails(fault, nodes):
    assert is_taken_over(owners(fault, nodes, scene=ALL_FALL_BACK))


@pytest.mark.slow
@pytest.mark.parametrize("fallback", ["", "deb1", "deb2"])
def test_lease_stands_in_for_no_device_unless_both_nodes_say_so(fallback):
    assert owners(CORDS_PULLED, scene=f"{FENCED} fallback={fallback}")[-1] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "broken_rule"),
    [
        (
            FENCED_AND_BACK,
            Edit(fencing._send_after_waiver, "is_waiver_written(turn.current(), peer)", "True"),
        ),
        (
            FENCED_AND_BACK.replace("readonly", "works"),
            Edit(fencing._may_fall_back, " and not waiver.has_waiver_for_us(state, peer)", ""),
        ),
    ],
    ids=["the waiver cannot be written", "the waiver is written"],
)
def test_node_that_boots_unheard_does_not_fall_back_on_a_lease_that_is_not_kept(text, broken_rule):
    assert all(len(nodes) == 1 for nodes in owners(text, scene=ALL_FALL_BACK))
    with applied(Mutant("broken", "", Profile.LEVELS, (broken_rule,))):
        assert ["deb1", "deb2"] in owners(text, scene=ALL_FALL_BACK)


# -- a crash of the daemon -----------------------------------------------------------------------

SUPERVISED = "is_supervised=True"
CRASH = "30 daemon-kill deb1 \n 60 daemon-start deb1 \n"
# The spare's daemon hangs for a moment, so deb1's daemon still waits for its acknowledgement.
KILLED_IN_STOP = """
    29.9  daemon-pause SPARE
    30    daemon-stop deb1
    30.5  daemon-kill deb1
    31    daemon-resume SPARE
    """
# svc1 stays up in each of these.
ANNOUNCED = {
    "the daemon is killed as it stops": f"{KILLED_IN_STOP} 60 daemon-start deb1",
    "the new daemon is slow": CRASH,
    "all daemons crash": f"{CRASH} 30 daemon-kill SPARE \n 35 daemon-start SPARE",
    "a dead spare boots unheard": f"{CRASH} 10 kill SPARE {BOOTS_UNHEARD}",
    "the disk fails after the notice": f"{CRASH} 31 disk deb1 fails",
}
# A spare node starts svc1 in each of these. With the broken rule, svc1 runs twice.
UNANNOUNCED = {
    "the notice is lost": (
        f"{CRASH} 29.9 disk deb1 loses 9",
        Edit(crash_notices._announce, "if error or order", "if order"),
    ),
    "the notice of a daemon that stops is lost": (
        f"{KILLED_IN_STOP} 29.8 cut net deb1<>SPARE \n 29.8 disk deb1 loses 9 \n 60 daemon-start deb1",
        Edit(crash_notices._announce, "if error or order", "if order"),
    ),
    "the daemon is killed as it stops, and stays away": (
        f"{KILLED_IN_STOP} 90 heal",
        Edit(crash_notice.restart_deadline, "+ RESTART", "+ 2 * RESTART"),
    ),
    "the daemon stays away": (
        "30 daemon-kill deb1 \n 90 heal",
        Edit(crash_notice.restart_deadline, "+ RESTART", "+ 2 * RESTART"),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("nodes", NODE_COUNTS)
@pytest.mark.parametrize("case", ANNOUNCED)
def test_service_keeps_running_if_the_guardian_announces_the_crash(case, nodes):
    assert is_undisturbed(owners(ANNOUNCED[case], nodes, scene=SUPERVISED))


@pytest.mark.slow
@pytest.mark.parametrize("nodes", NODE_COUNTS)
@pytest.mark.parametrize("case", UNANNOUNCED)
def test_service_moves_unless_the_announced_daemon_comes_back(case, nodes):
    text, broken_rule = UNANNOUNCED[case]
    assert is_taken_over(owners(text, nodes, scene=SUPERVISED))
    with applied(Mutant(case, "", Profile.CRASHES, (broken_rule,))):
        assert max(map(len, owners(text, nodes, scene=SUPERVISED))) == 2


@pytest.mark.slow
def test_daemon_that_crashes_in_a_loop_loses_its_service():
    def crashes(count):
        return "".join(
            f"{at} daemon-kill deb1 \n {at + 8} daemon-start deb1 \n" for at in range(10, 10 + 10 * count, 10)
        )

    assert is_undisturbed(owners(crashes(crash_notice.NOTICES_MAX), scene=SUPERVISED))
    assert is_taken_over(owners(crashes(crash_notice.NOTICES_MAX + 1), scene=SUPERVISED))


@pytest.mark.slow
def test_daemon_that_stops_must_leave_its_notice_with_the_guardian():
    taken_back = Edit(claimants.crash_promise_s, " and state.phase is not Phase.RESTARTING", "")
    with applied(Mutant("the notice is taken back", "", Profile.CRASHES, (taken_back,))):
        assert not is_undisturbed(owners(f"{KILLED_IN_STOP} 60 daemon-start deb1", scene=SUPERVISED))


@pytest.mark.nightly
def test_last_release_waits_for_a_daemon_that_was_killed_as_it_stopped(released_cores):
    spare = {"scene": SUPERVISED, "released": ("deb2",)}
    assert is_undisturbed(owners(f"{KILLED_IN_STOP} 60 daemon-start deb1", **spare))
    assert is_taken_over(owners(f"{KILLED_IN_STOP} 90 heal", **spare))


@pytest.mark.nightly
def test_crash_is_announced_to_the_last_release(released_cores):
    assert is_undisturbed(owners(CRASH, scene=SUPERVISED, **LAST_SPARE))


# -- a stall of the machine ----------------------------------------------------------------------

# svc1 stays up in each of these.
OUTLASTED = {
    "all machines stall for 5 s": "10 stall deb1 \n 10 stall SPARE \n 15 resume deb1 \n 15 resume SPARE",
    "all machines stall for long": "10 stall deb1 \n 10 stall SPARE \n 70 resume SPARE \n 71 resume deb1",
    "the owner wakes before the takeover": "10 stall deb1 \n 13.6 resume deb1",
    "the owner wakes first": "9 stall SPARE \n 10 stall deb1 \n 20 resume deb1 \n 30 resume SPARE",
    "the spare is off": "5 kill SPARE \n 20 stall deb1 \n 30 resume deb1",
    "the disk fails in the stall": """
        10  stall deb1
        10  stall SPARE
        12  disk all fails
        20  resume deb1
        20  resume SPARE
        """,
}
# A spare node starts svc1 in each of these, and svc1 ends on deb1.
LOST_IN_A_STALL = {
    "the peer has taken over": "10 stall deb1 \n 20 resume deb1",
    "the slot shows no claim": CLAIM_IS_NOT_IN_THE_SLOT,
    "the owner wakes isolated": f"10 stall deb1 \n {ISOLATED} \n 20 resume deb1",
}
RELEASED = [
    pytest.param({}, id="today"),
    pytest.param(LAST_SPARE, marks=pytest.mark.nightly, id="last"),
]


@pytest.fixture(params=RELEASED)
def released(request):
    """The arguments of `owners` that choose the release of the spare."""
    if request.param:
        request.getfixturevalue("released_cores")
    return request.param


@pytest.mark.slow
@pytest.mark.parametrize("nodes", NODE_COUNTS)
@pytest.mark.parametrize("case", OUTLASTED)
def test_service_outlasts_a_stall_in_which_nobody_has_taken_over(case, nodes, released):
    assert is_undisturbed(owners(OUTLASTED[case], nodes, **released))


@pytest.mark.slow
@pytest.mark.parametrize("nodes", NODE_COUNTS)
@pytest.mark.parametrize("case", LOST_IN_A_STALL)
def test_service_ends_after_a_stall_in_which_a_peer_has_taken_over(case, nodes, released):
    assert is_taken_over(owners(LOST_IN_A_STALL[case], nodes, **released))


@pytest.mark.slow
def test_slot_that_shows_no_claim_is_no_proof_after_a_stall(released):
    trusting = Edit(stall._has_written_nothing, " and is_old", "")
    mutant = Mutant("each slot is trusted", "", Profile.STALLS, (trusting,))
    with applied(mutant), pytest.raises(AssertionError, match="deb1 lets svc1 go on"):
        owners(CLAIM_IS_NOT_IN_THE_SLOT, **released)


@pytest.mark.slow
def test_stop_that_was_typed_during_a_stall_does_not_keep_the_service_down():
    """The guardian's time for a stop is over, so the daemon finds the service up before it is killed."""
    text = f"""{ISOLATED}
        10  stall deb1
        10  stall SPARE
        11  freeze-stop svc1 on deb1
        20  resume deb1
        20  resume SPARE
        21  heal
        """
    assert owners(text, scene="kill_s=0.05")[-1] == ["deb2"]


@pytest.mark.nightly
def test_recheck_delays_no_reset_that_can_precede_the_takeover():
    def most_nodes():
        texts = (f"10 stall deb1 \n {ISOLATED} \n {at / 10} resume deb1" for at in range(142, 149))
        return max(len(nodes) for text in texts for nodes in owners(text, scene="holds_more=True"))

    assert most_nodes() == 1
    patient = Edit(guardian_schedule._recheck_ends_at, "if frozen_at >= order.at(1.0):", "if True:")
    mutant = Mutant("the recheck always has its time", "", Profile.STALLS, (patient,))
    with applied(mutant), pytest.raises(AssertionError, match="deb1 still holds svc1"):
        most_nodes()


@pytest.mark.nightly
@pytest.mark.parametrize("nodes", [2, 3])
def test_no_service_goes_on_that_the_last_release_has_taken_over_in_a_stall(released_cores, nodes):
    number = steps = 0
    while steps < 2 * RELEASED_STEPS:
        spec, schedule = trial.draw_trial(Profile.STALLS, 1, number, nodes=nodes)
        released = (spec.node_names[number % nodes],)
        world, starts = play(spec, schedule, released, 5 * spec.longest_timeout_s)
        assert all(len(running) == 1 for running in starts), f"trial {number}: {spec.line()}"
        steps += world.steps_count
        number += 1
