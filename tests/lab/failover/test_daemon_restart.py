"""A daemon that stops, dies and comes back leaves the services alone: same process, same node."""

import signal

import pytest

from tests.lab.lab import LATE_S
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import guardian_log, now, ready

pytestmark = pytest.mark.lab

TIMEOUT_S = 6.0
KILLED_TIMEOUT_S = 16.0
"""A killed daemon's services run on if another is ready within 0.6 T. How soon that is, is not the question
here: two at once took 7 s on a loaded machine."""
LONG_TIMEOUT_S = 8.0
"""The guardian's stop has 0.1 T before it kills: an interpreter and a script, on a loaded machine."""
WITHIN_S = 10.0


def hold_one_process(lab, for_s):
    """web stays the one process that it is."""
    runs = [span.run for span in lab.living("web")]
    assert len(runs) == 1
    lab.hold(lambda: [span.run for span in lab.living("web")] == runs, for_s, "web is the same process")


@pytest.mark.main_promise
@pytest.mark.any_agent
def test_service_keeps_running_through_clean_daemon_restart(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    assert n1.stop_daemon(signal.SIGTERM) == 0
    hold_one_process(lab, 1.5 * TIMEOUT_S)
    assert n2.state("web") == "STOPPED"
    n1.start_daemon()
    lab.wait_state("n1", "web", "STARTED")
    lab.wait(lambda: n2.states("web")["n1"] == "STARTED", "n2 hears it")
    hold_one_process(lab, 1.5 * TIMEOUT_S)
    assert len(lab.spans("web")) == 1


@pytest.mark.parametrize("node_dies", [pytest.param(True, marks=pytest.mark.nightly), False])
def test_peer_takes_over_if_daemon_is_not_back_within_its_announced_restart_time(lab, node_dies):
    lab.configure(LONG_TIMEOUT_S, [ProbeService("web")], more=f"restart_within = {WITHIN_S:g}\n")
    lab.start_daemons()
    lab.hand_over("web")
    n1, n2 = lab.nodes
    assert n1.stop_daemon(signal.SIGTERM) == 0
    stopped_at = now()
    lab.hold(lambda: n2.state("web") == "STOPPED", 2.0, "n2 waits")
    if node_dies:
        n1.kill()
    lab.wait_state("n2", "web", "STARTED")
    first, second = lab.spans("web")
    print(
        f"web ended {first.last - stopped_at:.2f} s after the daemon, began {second.began - stopped_at:.2f} s"
    )
    assert WITHIN_S - 1.0 < second.began - stopped_at < WITHIN_S + LATE_S
    assert first.last - stopped_at < WITHIN_S
    assert node_dies or first.stopped or "kills" in guardian_log(n1)
    assert not lab.overlaps()


@pytest.mark.nightly
def test_both_daemons_killed_and_restarted_adopt_running_service(lab):
    ready(lab, KILLED_TIMEOUT_S)
    for node in lab.nodes:
        assert node.stop_daemon(signal.SIGKILL) == -9
    lab.start_daemons()
    lab.wait_state("n1", "web", "STARTED")
    lab.wait_state("n2", "web", "STOPPED")
    hold_one_process(lab, 1.1 * KILLED_TIMEOUT_S)
    assert len(lab.spans("web")) == 1


def test_a_second_daemon_on_the_same_node_is_refused(lab):
    ready(lab, TIMEOUT_S)
    second = lab.node("n1").hbmgr("daemon")
    assert second.status not in (0, None)
    assert "already runs" in second.err
    hold_one_process(lab, 0.5)
