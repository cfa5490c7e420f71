"""When has an instance gone for sure, and what does the guardian do until then?"""

import pytest

from opensvc_hb.core.model.guardian_schedule import (
    ABORT_SHARE,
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
    watch, done = apply_order(GuardianMemory(), ORDER), []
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
            (None, STOPS, Observation(was_stopped=True)), [STOP], id="a stop that only takes long goes on"
        ),
        pytest.param((None, None, None, None), [STOP, KILL, CUT, RESET], id="nobody has looked"),
    ],
)
def test_self_fencing_resets_node_unless_all_resources_are_provably_stopped(seen, deeds):
    """Seeing no process is not enough: a start script may have asked systemd to start something."""
    assert deeds_while(*seen) == deeds


def test_guardian_past_its_deadline_only_kills_processes_and_runs_no_stop_script():
    """The peer may have started the service: a stop would touch what both share."""
    watch, deeds, _ = next_actions(apply_order(GuardianMemory(), ORDER), {"web": RUNS}, ORDER.at(1.5))
    assert deeds == (CUT,)
    assert next_actions(watch, {"web": DEAD}, ORDER.at(1.55))[1] == ()
    assert next_actions(watch, {"web": HOLDS}, ORDER.at(1.55))[1] == (RESET,)
