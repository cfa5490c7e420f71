"""May a process come from a start script that somebody else has run, such as OpenHA before a migration?

Such a process has no tag. Nothing shows that the script's stop would leave it, so no warning may say that.
"""

from __future__ import annotations

import math
import os
import re
import time
from typing import Sequence

from opensvc_hb.linux.process.table import read_pid, ticks_now
from opensvc_hb.linux.tracking.process_tags import has_tag
from opensvc_hb.linux.tracking.started_flag import started_at
from opensvc_hb.linux.tracking.strangers import Stranger
from opensvc_hb.node.ownership import Holding, HoldingKind, names_of

# The units from which OpenHA, an agent or a person runs scripts. Any other unit has started its own program.
_SCRIPT_RUNNER = re.compile(r"(opensvc.*|openha|ezha|rc-local|sshd?)\.service")


def may_be_adopted(stranger: Stranger, runtime: str, svcname: str, holdings: Sequence[Holding]) -> bool:
    place = stranger.place
    if place.engine or stranger.is_descendant or (place.unit and not _SCRIPT_RUNNER.fullmatch(place.unit)):
        return False
    adopted_at = started_at(runtime, svcname)
    scripts = names_of(holdings, HoldingKind.LAUNCHER)
    if math.isinf(adopted_at) or all(has_tag(runtime, svcname, rid) for rid in scripts):
        return False
    adopted_ticks = ticks_now() - (time.time() - adopted_at) * os.sysconf("SC_CLK_TCK")
    process = stranger.process
    parent = read_pid(process.parent) if process.parent > 1 else None  # a server replaces its workers
    return (parent or process).started_ticks <= adopted_ticks
