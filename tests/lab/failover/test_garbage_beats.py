"""A million datagrams that are not valid heartbeats of this cluster change nothing."""

import sys

import pytest

from tests.lab.lease_scene import ready
from tests.lab.programs import beat_thrower

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

TIMEOUT_S = 2.0
COUNT = 1_000_000
THROW_LIMIT_S = 600.0
"""The thrower needs a processor all the time, so other labs slow it down."""


def listener(node, port):
    """What a node tells of its listener on a port."""
    for link in node.status()["links"]:
        if link.get("role") == "listener" and f":{port}" in str(link.get("id", link)):
            return link
    raise AssertionError(f"no listener on port {port} in {node.status()['links']}")


def test_million_forged_heartbeats_cause_no_failover(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    before = listener(n2, 5010)
    thrower = n1.spawn(
        [
            *(sys.executable, beat_thrower.__file__),
            *("--interface", "eth1", "--address", lab.switch.address(1, "eth1")),
            *("--group", "239.131.50.10", "--port", "5010", "--sender", "n1", "--count", str(COUNT)),
        ],
        lab.workdir / "thrower.log",
    )
    lab.hold(lambda: [span.node for span in lab.living("web")] == ["n1"], 5.0, "web stays on n1")
    lab.wait(lambda: not thrower.running, "the thrower is done", THROW_LIMIT_S)
    print((lab.workdir / "thrower.log").read_text())
    assert thrower.wait(0) == 0
    assert [span.node for span in lab.spans("web")] == ["n1"]
    for node in lab.nodes:
        lab.wait_states(node, "web", {"n1": "STARTED", "n2": "STOPPED"})
    after = listener(n2, 5010)
    print("before", before, "after", after)
    assert after["received"] > before["received"]
    assert sum(after["rejected"].values()) > COUNT / 100
    assert n2.daemon.running
    lab.wait(lambda: listener(n2, 5010)["received"] > after["received"], "true beats go on")
