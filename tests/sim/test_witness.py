"""With one network and a witness, a healthy node keeps its services, and no service runs twice for that."""

from __future__ import annotations

import pytest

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
def test_spare_of_0_6_waits_after_a_crash(released_cores):
    assert is_undisturbed(owners(CRASH, released=("deb2",)))


def test_crash_moves_the_service_if_the_notice_does_not_reach_the_witness():
    text = f"{CRASH} 9.9 disk deb1 fails"
    assert is_taken_over(owners(text))
    with broken(Edit(crash_notices._announce, "if error or order", "if order")):
        assert runs_twice(owners(text))
