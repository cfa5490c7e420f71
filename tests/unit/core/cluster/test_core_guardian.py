"""When has an instance gone for sure, and what does the guardian do until then?"""

from dataclasses import replace

import pytest

from opensvc_hb.core.model.guardian_schedule import (
    ABORT_SHARE,
    END_SHARE,
    KILL_SHARE,
    RESET_SHARE,
    STOP_SHARE,
    GuardianMemory,
    GuardOrder,
    KillInstance,
    Observation,
    ResetNode,
    StopInstance,
    apply_order,
    next_actions,
)

ORDER = GuardOrder(until=100.0, timeout_s=10.0, services=(("web", "web"),))
STOP, KILL, CUT = StopInstance("web", "web"), KillInstance("web", "web", True), KillInstance("web", "web")
RESET = ResetNode(("web",))


def deeds_while(*seen):
    """Return what is done at each of the guardian's moments, where it sees this then."""
    watch, done = apply_order(GuardianMemory(), ORDER, ORDER.at(0.0)), []
    for share, sight in zip((STOP_SHARE, KILL_SHARE, ABORT_SHARE, RESET_SHARE), seen):
        watch, deeds, _ = next_actions(watch, {} if sight is None else {"web": sight}, ORDER.at(share))
        done.extend(deeds)
    return done


RUNS = Observation(has_processes=True, is_tracked=True)
STOPS = Observation(is_stopping=True, is_tracked=True)
HOLDS = Observation(has_holdings=True, is_tracked=True)
DEAD = Observation(is_tracked=True)


@pytest.mark.parametrize(
    ("seen", "deeds"),
    [
        pytest.param(
            (None, Observation(was_stopped=True)), [STOP], id="its stop has succeeded, and nothing is seen"
        ),
        pytest.param((None, RUNS, DEAD, DEAD), [STOP, KILL], id="all that it had begun was seen, and killed"),
        pytest.param((None, RUNS, HOLDS, HOLDS), [STOP, KILL, CUT, RESET], id="its file system is mounted"),
        pytest.param((None, RUNS, STOPS, DEAD), [STOP, KILL, CUT], id="its stop still runs: that is ended"),
        pytest.param(
            (None, Observation(), Observation(), Observation()),
            [STOP, KILL, CUT, RESET],
            id="others have begun it",
        ),
        pytest.param(
            (None, Observation(is_stopping=True), Observation(was_stopped=True)),
            [STOP],
            id="a slow stop goes on if nothing else ends the service",
        ),
        pytest.param((None, STOPS, DEAD), [STOP, KILL], id="a slow stop must not delay the release"),
        pytest.param((None, None, None, None), [STOP, KILL, CUT, RESET], id="nobody has looked"),
    ],
)
def test_self_fencing_resets_node_unless_all_resources_are_provably_stopped(seen, deeds):
    """Seeing no process is not enough: a start script may have asked systemd to start something."""
    assert deeds_while(*seen) == deeds


def test_guardian_past_its_deadline_only_kills_processes_and_runs_no_stop_script():
    """The peer may have started the service: a stop would touch what both share."""
    watch, deeds, _ = next_actions(
        apply_order(GuardianMemory(), ORDER, ORDER.at(0.0)), {"web": RUNS}, ORDER.at(1.5)
    )
    assert deeds == (CUT,)
    assert next_actions(watch, {"web": DEAD}, ORDER.at(1.55))[1] == ()
    assert next_actions(watch, {"web": HOLDS}, ORDER.at(1.55))[1] == (RESET,)


def test_check_between_a_late_kill_and_its_reset_does_not_delay_the_reset():
    killed_at = ORDER.at(1.5)
    memory = apply_order(GuardianMemory(), ORDER, ORDER.at(0.0))
    memory, _, _ = next_actions(memory, {"web": RUNS}, killed_at)
    memory, deeds, next_at = next_actions(memory, {"web": HOLDS}, killed_at + ORDER.poll_s / 2)
    assert (deeds, next_at) == ((), killed_at + ORDER.poll_s)
    assert next_actions(memory, {"web": HOLDS}, next_at)[1] == (RESET,)


def test_daemon_that_resumes_after_the_end_of_its_service_causes_no_reset():
    """Its last renewal arrives only now, and it begins a stop of its own."""
    memory, _, _ = next_actions(
        apply_order(GuardianMemory(), ORDER, ORDER.at(0.0)), {}, ORDER.at(ABORT_SHARE)
    )
    memory, _, _ = next_actions(memory, {"web": DEAD}, ORDER.at(RESET_SHARE))
    late_order = GuardOrder(ORDER.until + 0.1, ORDER.timeout_s, ORDER.services, ending=("web",))
    memory = apply_order(memory, late_order, ORDER.at(2.0))
    assert next_actions(memory, {"web": DEAD}, ORDER.at(2.0))[1] == ()
    memory, deeds, _ = next_actions(memory, {"web": STOPS}, ORDER.at(2.0))
    assert deeds == (CUT,)
    assert next_actions(memory, {"web": DEAD}, ORDER.at(2.1))[1] == ()
    assert next_actions(memory, {"web": STOPS}, ORDER.at(2.1))[1] == (RESET,)


# -- a daemon that has announced its restart, and stays away ---------------------------------------

ANNOUNCED_AT = ORDER.at(0.0) - 50.0
CLEAN_STOP_AT = ORDER.at(STOP_SHARE) - 10.0


def test_last_part_of_an_announced_restart_is_for_one_clean_stop():
    memory = apply_order(GuardianMemory(), ORDER, ANNOUNCED_AT)
    assert next_actions(memory, {}, ANNOUNCED_AT, has_daemon=False)[1:] == ((), CLEAN_STOP_AT)
    memory, deeds, next_at = next_actions(memory, {}, CLEAN_STOP_AT, has_daemon=False)
    assert (deeds, next_at) == ((StopInstance("web", "web", grace_s=7.0),), ORDER.at(STOP_SHARE))
    for now in (CLEAN_STOP_AT + 1.0, ORDER.at(STOP_SHARE)):
        assert next_actions(memory, {"web": RUNS}, now, has_daemon=False)[1] == ()
    assert next_actions(memory, {"web": RUNS}, ORDER.at(KILL_SHARE), has_daemon=False)[1] == (KILL,)


def test_data_are_copied_only_ahead_of_a_clean_stop():
    assert apply_order(GuardianMemory(), ORDER, ANNOUNCED_AT).first_copy_at == CLEAN_STOP_AT - 20.0
    assert apply_order(GuardianMemory(), ORDER, ORDER.at(0.0)).first_copy_at is None


def test_new_daemon_that_is_still_starting_prevents_the_clean_stop():
    memory = apply_order(GuardianMemory(), ORDER, ANNOUNCED_AT)
    assert next_actions(memory, {}, CLEAN_STOP_AT, has_daemon=True)[1:] == ((), ORDER.at(STOP_SHARE))


def test_ordinary_lease_is_not_shortened_for_a_clean_stop():
    memory = apply_order(GuardianMemory(), ORDER, ORDER.at(0.0))
    assert next_actions(memory, {}, ORDER.at(END_SHARE), has_daemon=False)[1:] == ((), ORDER.at(STOP_SHARE))


def test_clean_stop_is_forgotten_if_a_daemon_may_start_the_service_again():
    memory = apply_order(GuardianMemory(), ORDER, ANNOUNCED_AT)
    memory, _, _ = next_actions(memory, {}, CLEAN_STOP_AT, has_daemon=False)
    memory = apply_order(memory, ORDER, CLEAN_STOP_AT + 5.0)
    assert next_actions(memory, {}, ORDER.at(STOP_SHARE))[1] == (STOP,)


@pytest.mark.parametrize(("ending_late", "deeds"), [((), (CUT,)), (("web",), ())])
def test_only_the_stop_of_a_retry_may_run_after_the_deadlines(ending_late, deeds):
    memory = apply_order(GuardianMemory(), ORDER, ORDER.at(0.0))
    for share, sight in ((STOP_SHARE, RUNS), (KILL_SHARE, RUNS), (RESET_SHARE, DEAD)):
        memory, _, _ = next_actions(memory, {"web": sight}, ORDER.at(share))
    memory = apply_order(memory, replace(ORDER, ending=("web",), ending_late=ending_late), ORDER.at(5.0))
    assert next_actions(memory, {"web": STOPS}, ORDER.at(5.0))[1] == deeds
    assert next_actions(memory, {"web": HOLDS._replace(is_stopping=True)}, ORDER.at(5.0))[1] == (CUT,)
