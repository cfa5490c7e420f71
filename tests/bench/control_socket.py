"""Do beats keep their period while everybody asks the daemon for its status?

The beats are watched on the cables, not in the daemon: what counts is what the other node gets.
"""

from __future__ import annotations

import sys

from tests.bench.clusters import Cluster
from tests.bench.false_takeovers import longest_gap_s
from tests.bench.programs import asker
from tests.bench.wire import Wire
from tests.nodes import LabError


def longest_gap_while_asked_s(cluster: Cluster, clients: int, for_s: float) -> float:
    """Have clients on n1 ask for the status in a loop; return the longest pause between two of its beats."""
    node = cluster.lab.node("n1")
    argv = [sys.executable, asker.__file__, str(node.root / "run/opensvc/hb.sock"), str(for_s)]
    with Wire(cluster.lab.switch.machine) as wire:
        processes = [node.spawn(argv, log=cluster.lab.workdir / "askers") for _ in range(clients)]
        if any(process.wait(for_s + 120) for process in processes):
            raise LabError("a client got no answer from the daemon")
    return longest_gap_s(wire, node.number, cluster.frames)
