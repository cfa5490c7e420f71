"""Trials in which the simulator has found a fault. A fault that remains is a strict expected failure."""

from __future__ import annotations

import pytest

from opensvc_hb.sim.invariants.needless import NEEDLESS_STOP
from opensvc_hb.sim.scenarios.profiles import Profile
from opensvc_hb.sim.trial import run_trial

pytestmark = pytest.mark.slow


class KnownFaultSeen(AssertionError):
    """A trial has shown its known fault, and no other one."""


def expect_no_fault(trial, known_invariant):
    if trial.violation is not None:
        assert trial.violation.invariant == known_invariant
        raise KnownFaultSeen(trial.violation)


def test_failed_stop_after_a_stall_does_not_delay_the_reset():
    assert run_trial(Profile.STALLS, 428281579930, 10, nodes=2).violation is None


def test_held_service_obeys_off_as_soon_as_the_lease_returns():
    plots = ("target_against_freeze", "given_back_without_a_lease")
    assert run_trial(Profile.TARGETS, 138, 8, plots, nodes=2).violation is None


@pytest.mark.xfail(
    reason="the promise of a stop takes the crash notice back", raises=KnownFaultSeen, strict=True
)
def test_daemon_that_is_killed_as_it_stops_keeps_its_services():
    expect_no_fault(run_trial(Profile.WEEK, 428281579929, 1, nodes=4), NEEDLESS_STOP)


@pytest.mark.xfail(reason="a beat does not say which takeover is newer", raises=KnownFaultSeen, strict=True)
def test_later_of_two_unheard_takeovers_keeps_its_services():
    expect_no_fault(run_trial(Profile.RELOAD, 428281579930, 2, nodes=2), "old word obeyed")
