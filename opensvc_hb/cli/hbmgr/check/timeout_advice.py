"""Does the timeout suit these machines? Reported by `hbmgr check`, from a month of beats.

A dead node's services are down for the whole timeout. But a live node that stalls for the whole timeout loses
its services, so the timeout should be several times the longest silence.
"""

from __future__ import annotations

import time
from typing import List

from opensvc_hb.cli.hbmgr.check.slow_stops import longest_stops
from opensvc_hb.core.config import Config
from opensvc_hb.daemon.silence_history import DISK, HOUR_S, path_of, read_silences
from opensvc_hb.paths import Root

# The shortest timeout that is proposed, and the shortest before a week of silences is recorded.
LEAST_S, LEAST_AT_FIRST_S = 2.0, 5.0
WEEK = 7 * 24
STEPS_S = (2, 3, 4, 5, 7, 10, 15, 20, 30, 45, 60, 90, 120, 180)
STOP_SHARE = 0.15  # the share of the timeout that an isolated node has for a clean stop (docs/lease.md)


def fitting(place: Root, config: Config) -> List[str]:
    """Return advice if the timeout is too short for the recorded silences, or needlessly long."""
    hours = read_silences(path_of(place))
    timeout_s = config.longest_timeout_s
    if len(hours) < 24 or len(config.nodes) < 2:
        return []
    worst = max(hours, key=lambda each: each.timeout_s)
    when = time.strftime("%d %b, %H:00", time.localtime(worst.hour * HOUR_S))
    silent = f"{worst.node} was silent for {worst.seconds:.1f} s on {when}"
    if worst.node == DISK:
        silent = f"the shared disk took {worst.seconds:.1f} s to write and read a slot on {when}"
    if timeout_s < worst.timeout_s:
        return [
            f"a timeout of {timeout_s:g} s is short for these machines: {silent}, and nothing had failed. "
            f"With {_step(worst.timeout_s)} s in monitor, on all nodes, such a silence stops no service"
        ]
    stop_s = max(longest_stops(place).values(), default=0.0)
    floor_s = LEAST_S if len(hours) >= WEEK else LEAST_AT_FIRST_S
    least_s = _step(max(floor_s, worst.timeout_s, stop_s / STOP_SHARE))
    is_guarded = bool(config.lease_links) or config.fenced >= set(config.peers)
    if timeout_s < 2 * least_s or not is_guarded:  # without a guard, a false takeover runs services twice
        return []
    return [
        f"a timeout of {least_s} s would be enough, and restore a dead node's services "
        f"{timeout_s - least_s:g} s sooner: in {len(hours)} hours no living node was silent for "
        f"more than {worst.seconds:.1f} s. Check the other nodes, too; keep {timeout_s:g} s if "
        "machines are moved or snapshotted while they run"
    ]


def _step(seconds: float) -> int:
    return next((step for step in STEPS_S if step >= seconds), STEPS_S[-1])
