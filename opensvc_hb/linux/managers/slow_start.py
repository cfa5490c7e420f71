"""Records when an action last found a unit still starting, within the unit's own time limit.

That wait is systemd's to end, so the runner counts the action's time limit from that moment.
Runs in: the process of a start; the runner.
"""

import math

from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.state_file import StateFile


def note_wait(runtime_dir: str, svcname: str) -> None:
    _note(runtime_dir, svcname).try_write(boottime())  # without it, the start has its ordinary time limit


def last_wait_at(runtime_dir: str, svcname: str) -> float:
    return _note(runtime_dir, svcname).read(-math.inf)


def _note(runtime_dir: str, svcname: str) -> StateFile[float]:
    return StateFile(f"{runtime_dir}/{svcname}.slow-start", float)
