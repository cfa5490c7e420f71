"""With one network and a witness, a healthy node keeps its services, and no service runs twice for that."""

from __future__ import annotations

import pytest

from opensvc_hb.core.peers import duplicate_node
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
def test_node_of_0_6_listens_for_a_spare_that_boots(released_cores):
    assert owners(SPARE_IS_BACK, released=("deb1",), scene=NAMES_CHECKED) == [["deb1"]] * 5


@pytest.mark.nightly
@pytest.mark.parametrize("released", [(), ("deb2",)], ids=["today", "0.6.0"])
def test_clone_without_the_witness_stays_silent_while_a_peer_hears_the_original(released_cores, released):
    assert is_undisturbed(owners(CLONE_MEETS_A_BOOTING_SPARE, released=released, scene=NAMES_CHECKED))
    with broken(Edit(duplicate_node.on_duplicate, "event.hears_nobody", "True")):
        assert runs_twice(owners(CLONE_MEETS_A_BOOTING_SPARE, released=released, scene=NAMES_CHECKED))
