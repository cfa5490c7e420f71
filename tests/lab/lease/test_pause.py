"""Paused nodes resume: a service goes on if nobody has taken it over, and otherwise ends without a reset."""

import sys
import time

import pytest

from tests.lab.lab import LATE_S
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready

pytestmark = pytest.mark.lab

ADDRESS = "10.101.0.100"
TIMEOUT_S = 2.0
GAP_S = 1.0


@pytest.mark.parametrize("lease", ["auto", pytest.param("no", marks=pytest.mark.nightly)])
def test_paused_node_on_resume_stops_service_that_peer_has_taken_over(lab, lease):
    """Only a watchdog or a fence device covers a pause of a whole node, so the overlap is only measured."""
    address = ADDRESS if lease == "auto" else ""
    ready(lab, TIMEOUT_S, ProbeService("web", address=address), more=f"lease = {lease}\n")
    n1 = lab.node("n1")
    n1.pause()
    paused_at = time.monotonic()
    lab.wait(lambda: [span.node for span in lab.living("web")] == ["n2"], "web lives on n2")
    lab.hold(lambda: True, max(0.0, paused_at + 3 * TIMEOUT_S - time.monotonic()), "three timeouts pass")
    n1.resume()
    lab.wait(lambda: n1.state("web") in ("STOPPED", "STOP_FAILED"), "n1 ends it")
    lab.hold(
        lambda: [span.node for span in lab.living("web")] == ["n2"], 2 * TIMEOUT_S, "one instance, on n2"
    )
    lab.wait_state("n2", "web", "STARTED")
    assert [span.node for span in lab.spans("web")] == ["n1", "n2"]
    both_s = [overlap.seconds for overlap in lab.overlaps("web", pause_s=GAP_S)]
    print(f"both ran for {sum(both_s):.2f} s after the waking")
    assert sum(both_s) < LATE_S
    assert n1.status()["alarms"]
    lab.wait_state("n1", "web", "STOPPED")  # after STOP_FAILED, the guardian's stop removes the address
    has_it = [ADDRESS in node.run(["ip", "address", "show", "eth1"]).out for node in lab.nodes]
    assert has_it == [False, bool(address)]


@pytest.mark.parametrize("lease", ["auto", pytest.param("no", marks=pytest.mark.nightly)])
def test_same_processes_go_on_after_both_nodes_were_paused(lab, lease):
    ready(lab, TIMEOUT_S, ProbeService("web", address=ADDRESS), more=f"lease = {lease}\n")
    n1, n2 = lab.nodes
    n2.pause()
    n1.pause()
    end = time.monotonic() + 1.5 * TIMEOUT_S
    lab.wait(lambda: time.monotonic() >= end, "more than a timeout passes")
    n2.resume()
    n1.resume()
    lab.wait(lambda: "the services go on after the stall" in n1.hbmgr("events", "--all").out, "the proof")
    lab.wait(lambda: lab.living("web"), "web runs again")
    lab.hold(lambda: [span.node for span in lab.living("web")] == ["n1"], TIMEOUT_S, "web stays on n1")
    assert len(lab.spans("web")) == 1
    lab.wait_states(n1, "web", {"n1": "STARTED", "n2": "STOPPED"})


@pytest.mark.nightly
def test_node_pause_shorter_than_timeout_causes_no_failover(lab):
    """The timeout is long, so that a slow machine does not stretch the pause beyond the lease."""
    timeout_s = 5.0
    lab.configure(timeout_s, [ProbeService("one"), ProbeService("two")])
    lab.start_daemons()
    lab.hand_over("one", first="n1")
    lab.hand_over("two", first="n2")
    n1 = lab.node("n1")
    n1.pause()
    end = time.monotonic() + timeout_s / 3
    lab.wait(lambda: time.monotonic() >= end, "a third of a timeout passes")
    n1.resume()
    lab.hold(lambda: len(lab.spans()) == 2, timeout_s, "nothing moves")
    lab.wait_states(n1, "two", {"n1": "STOPPED", "n2": "STARTED"})


@pytest.mark.nightly
def test_paused_passive_node_does_not_take_over_on_resume(lab):
    ready(lab, TIMEOUT_S)
    n2 = lab.node("n2")
    n2.pause()
    end = time.monotonic() + 3 * TIMEOUT_S
    lab.wait(lambda: time.monotonic() >= end, "three timeouts pass")
    n2.resume()
    lab.hold(lambda: [span.node for span in lab.spans("web")] == ["n1"], 3 * TIMEOUT_S, "web stays on n1")
    lab.wait_states(n2, "web", {"n1": "STARTED", "n2": "STOPPED"})


def test_lab_pauses_a_node_in_the_middle_of_a_vfork(lab):
    """The child blocks on a pipe before its exec, so its parent cannot reach the state of a stop."""
    n1 = lab.node("n1")
    n1.run(["mkfifo", "/run/pipe"]).check()
    opens_pipe = "[(os.POSIX_SPAWN_OPEN, 0, '/run/pipe', os.O_RDONLY, 0)]"
    program = f"import os; os.posix_spawn('/bin/true', ['true'], {{}}, file_actions={opens_pipe})"
    n1.spawn([sys.executable, "-c", program])
    lab.wait(lambda: sorted(n1.machine.processes().values()) == ["D", "S"], "the parent waits")
    n1.pause()
    lab.wait(lambda: sorted(n1.machine.processes().values()) == ["D", "T"], "the child is stopped")
