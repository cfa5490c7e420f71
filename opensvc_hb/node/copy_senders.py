"""What the daemon, the timer and the guardian share about the processes that copy a service's data. Pure."""

import sys

SENDER_ARGV = (sys.executable, "-m", "opensvc_hb.agent.adapters.copy_sender")
AHEAD_OF_STOP = "ahead"  # the guardian's argument for the sender
TIMER_S = 600.0  # the period of opensvc-hb-sync.timer
PAUSE_FACTOR = 3


def pause_s(took_s: float) -> float:
    """Return the least time between the end of a copy and the next one, which scans all files again."""
    return min(PAUSE_FACTOR * took_s, TIMER_S)


def receivers_path(runtime: str, svcname: str) -> str:
    """Return the file in which the daemon's copies note their receivers, for a copy without the daemon."""
    return f"{runtime}/{svcname}.receivers"
