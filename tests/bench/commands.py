"""How long does a person wait for a command?

Commands are run as a person runs them, a new process each time, on the node that runs all
services, so that each service's script has to be asked too.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Sequence

from opensvc_hb.client import request
from tests.bench.clusters import READY_LIMIT_S
from tests.bench.programs import command_timer
from tests.lab.lab import Node
from tests.nodes import LabError


def time_command(node: Node, argv: Sequence[str], repetitions: int) -> list[float]:
    """Return how long each run of one of our installed commands took, seconds.

    Raises:
        LabError: it failed.
    """
    whole = [str(Path(sys.prefix) / "bin" / argv[0]), *argv[1:]]
    without_tree = ["env", "--unset=PYTHONPATH"]
    timer = [*without_tree, sys.executable, "-I", "-S", command_timer.__file__, str(repetitions), *whole]
    *seconds, status = node.run(timer, timeout_s=READY_LIMIT_S).check().out.split()
    if status != "0":
        raise LabError(f"{' '.join(argv)}: exit status {status}: {node.run(whole).err}")
    return [float(text) for text in seconds]


def kept_results(node: Node) -> int:
    """Return of how many services the daemon keeps a result."""
    socket_path = str(node.root / "run/opensvc/hb.sock")
    return len(request(socket_path, {"request": "statuses"})["services"])
