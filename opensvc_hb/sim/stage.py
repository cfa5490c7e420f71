"""The data of a simulated world: its time, machines, cut links and log.

`world` moves it. The modules that simulate a daemon's shell (`inboxes`, `performer`, `reloads`) or another
program (`openha_node`) get the stage, and ask the world through its abstract methods.
"""

from __future__ import annotations

import hashlib
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from typing import Callable, Dict, FrozenSet, List, Mapping, Optional, Set, Tuple

from opensvc_hb.core import effects as fx
from opensvc_hb.core.events import Event
from opensvc_hb.core.messages import Beat
from opensvc_hb.sim.actions import Manners
from opensvc_hb.sim.chance import Chance
from opensvc_hb.sim.disks import Disk
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.network import USUAL_DELAYS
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
    # copies of machines are switched on: one that was off listens first whether it is one
    has_twins: bool = False


def _unwatched(*_told: object) -> None:
    """Stand in for a watcher that a world does not have."""


class Stage(ABC):
    """All that the parts of a world share."""

    def __init__(self, nature: Nature) -> None:
        self.nature = nature
        self.timeline = Timeline()
        self.chance = Chance(nature.seed)
        self.manners = Manners()
        self.log: List[Line] = []
        self.beats: List[Tuple[float, str, Beat]] = []
        self.cuts: Set[Tuple[str, str]] = set()
        # by (node, device); devices with the same name are one shared disk, that of node ""
        self.disks: Dict[Tuple[str, str], Disk] = {}
        # cancelled orders to power a node off: by node, life of its daemon, and token
        self.called_off: Set[Tuple[str, int, int]] = set()
        self.overlaps: List[Tuple[float, str]] = []
        # by number, the node, the life of its daemon, and what it was asked for
        self.orders: Dict[int, Tuple[str, int, str]] = {}
        self.replies: Dict[int, fx.Reply] = {}  # the answers
        # given (link id, listener, beat), answers with the delays (seconds) of the copies that arrive over
        # a network: none is a loss, two a duplicate, different ones reorder
        self.on_deliver: Callable[[str, str, Beat], FrozenSet[float]] = lambda *_told: USUAL_DELAYS
        # given (link id, listener), whether the beat arrives without its table
        self.on_bare: Callable[[str, str], bool] = lambda *_told: False
        # given (node, effects, performed), sees what a step asked for, once before and once after it is
        # performed
        self.on_step: Callable[[str, Tuple[fx.Effect, ...], bool], None] = _unwatched
        # given (node, beat), sees what is announced
        self.on_send: Callable[[str, Beat], None] = _unwatched
        # given (node, service), told that a service begins to be up, or may be
        self.on_occupied: Callable[[str, str], None] = _unwatched
        # given (node, service), told that a guardian acts on it
        self.on_guardian: Callable[[str, str], None] = _unwatched
        # given (node, other), told that an order of the one to switch the other off reaches its device now
        self.on_fence_told: Callable[[str, str], None] = _unwatched
        # given (node, other), told that the one has the other switched off now
        self.on_switched_off: Callable[[str, str], None] = _unwatched
        # given a node that was suspended with its clock, and goes on
        self.on_resumed: Callable[[str], None] = _unwatched
        self.trace = hashlib.blake2b(digest_size=8)  # takes in every step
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

    @abstractmethod
    def give(self, node: str, event: Event) -> None:
        """Put an event into a daemon's inbox."""

    @abstractmethod
    def later(self, delay_s: float, node: str, event: Event) -> None:
        """Put an event into a daemon's inbox after `delay_s`."""

    @abstractmethod
    def kill(self, node: str) -> None: ...  # powers a node off
    @abstractmethod
    def kill_daemon(self, node: str) -> None: ...  # ends its daemon alone
    @abstractmethod
    def pause_daemon(self, node: str) -> None: ...  # stops its daemon alone
    @abstractmethod
    def reset(self, node: str) -> None: ...  # as its daemon or its guardian asks
    @abstractmethod
    def switch_off(self, node: str) -> None: ...  # as a fencing device does
