"""What does a node cost that has nothing to do but to run its services and to beat?"""

import os
import time
from collections.abc import Callable, Sequence

from opensvc_hb.daemon.comparison import STATUS_INTERVALS_MAX
from opensvc_hb.daemon.watchers.status_cache import STATUS_INTERVAL_S
from tests.bench.clusters import now_s
from tests.lab.machine import Machine
from tests.lab.programs import node_init

SETTLE_S = 65.0
"""What a cluster does once, as it begins, is no part of it: a minute later ours reads its files again."""
WATCH_S = STATUS_INTERVALS_MAX * STATUS_INTERVAL_S
"""Whole periods of the checks, and the longest time between two comparisons of our nodes."""
TICKS_PER_S = os.sysconf("SC_CLK_TCK")


def cpu_percents(meters: Sequence[Callable[[], float]], watch_s: float) -> list[float]:
    """Leave all nodes alone at the same time; return the share of one processor that each has used."""
    time.sleep(SETTLE_S)
    began_at = now_s()
    before_s = [meter() for meter in meters]
    time.sleep(watch_s or WATCH_S)
    watched_s = now_s() - began_at
    return [100 * (meter() - used_s) / watched_s for meter, used_s in zip(meters, before_s)]


def _processes(machine: Machine) -> dict[int, str]:
    """Return the processes of a node but its process 1, which is the lab's."""
    return node_init.descendants(machine.pid)


def cpu_s(machine: Machine) -> float:
    """Return the processor time of a node, that of ended children included."""
    total = 0
    for pid in [*_processes(machine), machine.pid]:
        try:
            with open(f"/proc/{pid}/stat") as file:
                fields = file.read().rpartition(")")[2].split()
        except OSError:  # it ended: its time is in its parent's
            continue
        total += sum(int(field) for field in fields[11:15])
    return total / TICKS_PER_S


def memory_mib(machine: Machine, kind: str = "Pss") -> float:
    """Return the memory of a node's processes, by a line of smaps_rollup; a shared page counts in parts."""
    total_kib = 0
    for pid in _processes(machine):
        try:
            with open(f"/proc/{pid}/smaps_rollup") as file:
                total_kib += sum(int(line.split()[1]) for line in file if line.startswith(f"{kind}:"))
        except OSError:  # it ended
            continue
    return total_kib / 1024
