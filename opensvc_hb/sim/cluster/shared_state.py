"""The data of a simulated world: its time, machines, cut links and log.

`world` changes it. The modules that simulate a daemon's shell (`inboxes`, `executor`, `reloads`) or another
program (`openha_node`) get this shared state, and call the world through its abstract methods.
"""

from __future__ import annotations

import hashlib
from abc import ABC, abstractmethod
from dataclasses import dataclass, field
from typing import Callable, Mapping, Optional

from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import Event
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.sim.cluster.actions import ActionFaults
from opensvc_hb.sim.cluster.disks import Disk
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.network import USUAL_DELAYS
from opensvc_hb.sim.cluster.seeded_random import SeededRandom
from opensvc_hb.sim.cluster.timeline import Timeline


@dataclass(frozen=True)
class LogLine:
    """One line of the world's log: who did what, when, and why."""

    at: float
    node: str
    text: str


@dataclass(frozen=True)
class SimSettings:
    """The properties of a world, apart from its faults."""

    # the seed of the delays; None: all delays are equal, and threads run in a fixed order
    seed: Optional[int] = None
    # by node, its clock's rate; a node without one has true time
    rates: Mapping[str, float] = field(default_factory=dict)
    # the interval at which the agent probes every service; None: only on request
    evaluate_every_s: Optional[float] = None
    reboot_s: Optional[float] = None  # how long a reset machine takes to boot; None: it stays off
    kill_s: float = 0.0  # from a kill to the death of the processes
    holds_more: bool = False  # a killed service holds something until it is stopped (a mounted file system)
    # start scripts have other programs (systemd, dockerd) start processes, which the guardian cannot see or
    # kill
    has_others_begin: bool = False
    resets: bool = True  # whether a guardian's reset really stops the machine
    fence_s: float = 0.0  # the time that a device takes to power a node off
    watch_s: float = 0.0  # the poll interval of reserved disks; 0: no disks are reserved
    # the interval at which replicated disks are polled and written; 0: there are none
    copies_s: float = 0.0
    watchdog_s: float = 0.0  # a machine with running services is reset after a pause this long; 0: never
    # clones may be powered on, so a machine that was off runs the duplicate name check first
    has_twins: bool = False


def _no_callback(*_args: object) -> None:
    """Stand in for a watcher that a world does not have."""


class Shared(ABC):
    """All that the parts of a world share."""

    def __init__(self, settings: SimSettings) -> None:
        self.settings = settings
        self.timeline = Timeline()
        self.random = SeededRandom(settings.seed)
        self.faults = ActionFaults()
        self.log: list[LogLine] = []
        self.beats: list[tuple[float, str, Beat]] = []
        self.cuts: set[tuple[str, str]] = set()
        # by (node, device); node "" has the shared disk of that device name
        self.disks: dict[tuple[str, str], Disk] = {}
        # cancelled orders to power a node off: (node, `daemon_run`, token)
        self.cancelled_fences: set[tuple[str, int, int]] = set()
        self.overlaps: list[tuple[float, str]] = []
        # operators' commands by id: (node, `daemon_run`, text)
        self.orders: dict[int, tuple[str, int, str]] = {}
        self.replies: dict[int, fx.Reply] = {}  # by command id
        # (link id, listener, beat) -> the delays in seconds of the copies that arrive over a network: none is
        # a loss, two a duplicate, and differing delays reorder
        self.on_deliver: Callable[[str, str, Beat], frozenset[float]] = lambda *_args: USUAL_DELAYS
        # (link id, listener) -> whether the beat arrives without its table
        self.loses_table: Callable[[str, str], bool] = lambda *_args: False
        # called with (node, effects, performed) for each step, once before and once after its effects are
        # performed
        self.on_step: Callable[[str, tuple[fx.Effect, ...], bool], None] = _no_callback
        # called with (node, beat) for each beat that is sent
        self.on_send: Callable[[str, Beat], None] = _no_callback
        # called with (node, service) when a service comes up, or may
        self.on_occupied: Callable[[str, str], None] = _no_callback
        # called with (node, service) when a guardian acts on the service
        self.on_guardian: Callable[[str, str], None] = _no_callback
        # called with (node, victim) when the node's fencing order reaches the device
        self.on_fence_order: Callable[[str, str], None] = _no_callback
        # called with (node, victim) when that order powers the victim off
        self.on_switched_off: Callable[[str, str], None] = _no_callback
        # called with a node that resumes after it was suspended with its clock
        self.on_resumed: Callable[[str], None] = _no_callback
        self.trace = hashlib.blake2b(digest_size=8)  # a hash of all steps
        self.steps_count = 0
        self.resets_count = 0
        self.switched_at = 0.0  # when a machine was last turned on or off
        self.hosts: dict[str, Host] = {}

    @property
    def now(self) -> float:
        """The true time, seconds from the world's beginning."""
        return self.timeline.now

    def log_line(self, node: str, text: str) -> None:
        self.log.append(LogLine(self.now, node, text))

    def listeners(self, sender: str, link_id: str) -> list[tuple[str, Host]]:
        """Return the other machines that a link reaches, with their names."""
        return [(n, host) for n, host in self.hosts.items() if n != sender and (link_id, n) not in self.cuts]

    def local_time(self, node: str) -> float:
        return self.hosts[node].local_time(self.now)

    @abstractmethod
    def post(self, node: str, event: Event) -> None:
        """Put an event into a daemon's inbox."""

    @abstractmethod
    def post_after(self, delay_s: float, node: str, event: Event) -> None:
        """Put an event into a daemon's inbox after `delay_s`."""

    @abstractmethod
    def kill(self, node: str) -> None: ...  # powers a node off
    @abstractmethod
    def kill_daemon(self, node: str) -> None: ...  # kills only its daemon
    @abstractmethod
    def pause_daemon(self, node: str) -> None: ...  # pauses only its daemon
    @abstractmethod
    def reset(self, node: str) -> None: ...  # ordered by its daemon or its guardian
    @abstractmethod
    def switch_off(self, node: str) -> None: ...  # by a fencing device
