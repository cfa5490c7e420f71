"""The data of a simulated world: its time, machines, cut links and log.

`world` moves it. The modules that simulate a daemon's shell (`inboxes`, `performer`, `reloads`) or another
program (`openha_node`) get the stage, and the few callbacks that they need.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Callable, Dict, FrozenSet, List, Mapping, Optional, Protocol, Set, Tuple

from opensvc_hb.core import effects as fx
from opensvc_hb.core.messages import Beat
from opensvc_hb.sim.actions import Manners
from opensvc_hb.sim.chance import Chance
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.timeline import Timeline


@dataclass(frozen=True)
class Line:
    """One line of the world's log: who did what, when, and why."""

    at: float
    node: str
    text: str


@dataclass(frozen=True)
class Nature:
    """The properties of a world, apart from its faults."""

    # of the delays; None: they are all alike, and threads take turns in good order
    seed: Optional[int] = None
    # seconds that each node's clock counts in a true one; with none, all show true time
    rates: Mapping[str, float] = field(default_factory=dict)
    # the agent looks at every service so often; None: only when told to
    evaluate_every_s: Optional[float] = None
    reboot_s: Optional[float] = None  # a machine that was reset is up again after so long; None: it stays off
    kill_s: float = 0.0  # from a kill to the death of the processes
    holds_more: bool = False  # a killed service holds something until it is stopped (a mounted file system)
    # launchers have others (systemd, dockerd) begin what they start: the guardian neither sees nor ends it
    has_others_begin: bool = False
    resets: bool = True  # a guardian's reset ends the machine
    fence_s: float = 0.0  # what a device takes to switch a node off
    watch_s: float = 0.0  # the disks of services are reserved, and looked at so often; 0: they are not
    # services have replicated disks, looked at and written to so often; 0: they have not
    copies_s: float = 0.0
    watchdog_s: float = 0.0  # a machine that runs something and stands still for so long is reset; 0: none is
    skips_read_back: bool = False  # slots are not read back: to show that they must be
    # copies of machines are switched on: one that was off listens first whether it is one
    has_twins: bool = False


class Hash(Protocol):
    """What a trace is hashed with."""

    def update(self, data: bytes, /) -> None:
        """Add data to the hash."""


class Stage:
    """All that the parts of a world share."""

    def __init__(self, nature: Nature) -> None:
        self.nature = nature
        self.timeline = Timeline()
        self.chance = Chance(nature.seed)
        self.manners = Manners()
        self.log: List[Line] = []
        self.beats: List[Tuple[float, str, Beat]] = []
        self.cuts: Set[Tuple[str, str]] = set()
        self.overlaps: List[Tuple[float, str]] = []
        # by number, the node, the life of its daemon, and what it was asked for
        self.orders: Dict[int, Tuple[str, int, str]] = {}
        self.replies: Dict[int, fx.Reply] = {}  # the answers
        # given (link id, listener, beat), answers with the delays (seconds) of the copies that arrive over
        # a network: none is a loss, two a duplicate, different ones reorder
        self.on_deliver: Optional[Callable[[str, str, Beat], FrozenSet[float]]] = None
        # given (link id, listener), whether the beat arrives without its table
        self.on_bare: Optional[Callable[[str, str], bool]] = None
        # given (node, effects, performed), sees what a step asked for, once before and once after it is
        # performed
        self.on_step: Optional[Callable[[str, Tuple[fx.Effect, ...], bool], None]] = None
        # given (node, beat), sees what is announced
        self.on_send: Optional[Callable[[str, Beat], None]] = None
        # given (node, service), told that a service begins to be up, or may be
        self.on_occupied: Optional[Callable[[str, str], None]] = None
        # given (node, service), told that a guardian acts on it
        self.on_guardian: Optional[Callable[[str, str], None]] = None
        # given (node, other), told that an order of the one to switch the other off reaches its device now
        self.on_fence_told: Optional[Callable[[str, str], None]] = None
        # given (node, other), told that the one has the other switched off now
        self.on_switched_off: Optional[Callable[[str, str], None]] = None
        # given a node that was suspended with its clock, and goes on
        self.on_resumed: Optional[Callable[[str], None]] = None
        self.trace: Optional[Hash] = None  # takes in every step
        self.steps_count = 0
        self.resets_count = 0
        self.turned_at = 0.0  # when a machine was last turned on or off
        self.hosts: Dict[str, Host] = {}

    @property
    def now(self) -> float:
        """The true time, seconds from the world's beginning."""
        return self.timeline.now

    def say(self, node: str, text: str) -> None:
        self.log.append(Line(self.now, node, text))

    def local(self, node: str) -> float:
        return self.hosts[node].local(self.now)
