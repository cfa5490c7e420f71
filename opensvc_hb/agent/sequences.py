"""Which verbs does an action do, and on which families of resources, in which order?

Data alone, and the options that say on which of them.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Container, Mapping, Sequence, Tuple

from opensvc_hb.agent.lock import WAIT_S
from opensvc_hb.agent.service_file.service import RESERVATIONS

START, STOP = "start", "stop"

# Every disk is this node's alone before anything is activated, and until nothing is.
START_ORDER = (RESERVATIONS, "ip", "disk", "fs", "share", "container", "app", "hb")
STOP_ORDER = ("hb", "app", "container", "share", "fs", "disk", "ip", RESERVATIONS)

# with a share: see `order_for`
_START_SHARING = (RESERVATIONS, "disk", "fs", "share", "ip", "container", "app", "hb")
_STOP_SHARING = ("hb", "app", "container", "ip", "share", "fs", "disk", RESERVATIONS)
_SHARING: Mapping[Sequence[str], Sequence[str]] = {START_ORDER: _START_SHARING, STOP_ORDER: _STOP_SHARING}

# Each action: the verbs it does, each on these groups, or types of resources, in this order.
SEQUENCES: Mapping[str, Tuple[Tuple[str, Tuple[str, ...]], ...]] = {
    "start": ((START, START_ORDER),),
    "stop": ((STOP, STOP_ORDER),),
    "shutdown": ((STOP, STOP_ORDER),),
    "restart": ((STOP, STOP_ORDER), (START, START_ORDER)),
    "startstandby": ((START, START_ORDER),),
    "startip": ((START, ("ip",)),),
    "stopip": ((STOP, ("ip",)),),
    "startdisk": ((START, (RESERVATIONS, "disk")),),
    "stopdisk": ((STOP, ("disk", RESERVATIONS)),),
    "startvg": ((START, (RESERVATIONS, "disk.vg")),),
    "stopvg": ((STOP, ("disk.vg", RESERVATIONS)),),
    "startloop": ((START, ("disk.loop",)),),
    "stoploop": ((STOP, ("disk.loop",)),),
    "prstart": ((START, (RESERVATIONS,)),),
    "prstop": ((STOP, (RESERVATIONS,)),),
    "startfs": ((START, (RESERVATIONS, "disk", "fs")),),
    "stopfs": ((STOP, ("fs", "disk", RESERVATIONS)),),
    "startshare": ((START, ("share",)),),
    "stopshare": ((STOP, ("share",)),),
    "startcontainer": ((START, ("container",)),),
    "stopcontainer": ((STOP, ("container",)),),
    "startapp": ((START, ("app",)),),
    "stopapp": ((STOP, ("app",)),),
}

VETOED_ACTIONS = ("start", "restart")  # actions before which every resource may object (`may_start`)


@dataclass(frozen=True)
class Options:
    """The options of an action, as on the command line."""

    cluster: bool = False
    force: bool = False
    dry_run: bool = False
    disable_rollback: bool = False
    rids: Tuple[str, ...] = ()  # resource names or families; () for all
    tags: Tuple[str, ...] = ()  # only resources that have one of these; () for all
    wait_lock_s: float = WAIT_S
    at_once: bool = False  # what is stopped has moments to end, and not its `stop_timeout`
    stop_within_s: float = math.inf  # a limit for programs to end, if it is shorter than `stop_timeout`
    thawed: bool = False  # also where the service is frozen: what must end here must end
    by_hand: bool = False  # no daemon ends the action when `start_timeout` or `stop_timeout` is over

    @property
    def is_whole(self) -> bool:
        return not self.rids and not self.tags


def order_for(groups: Sequence[str], kinds: Container[str]) -> Sequence[str]:
    """Return the families of a step in the order that a service needs.

    With shares, the address is up only while they are exported; otherwise clients would be denied access.
    """
    return _SHARING.get(groups, groups) if "share" in kinds else groups
