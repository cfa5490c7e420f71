"""One simulated machine: its daemon, its store, its paths, and which of them are paused.

A record with hardly any behaviour; `world` changes it. A machine is off, asleep (all processes are
paused) or running. It may have a daemon, which can also be paused on its own.
"""

import enum
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from opensvc_hb.core.lifecycle.write_barrier import WriteBarrier
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.events import ActionFinished, Event
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.start_permit import StartPermit
from opensvc_hb.core.model.states import State, Status, Verb
from opensvc_hb.core.model.stored_state import Stored
from opensvc_hb.sim.cluster.actions import Runner
from opensvc_hb.sim.cluster.clocks import Clock
from opensvc_hb.sim.cluster.disks import DiskPath, SlotReader, SlotWriter
from opensvc_hb.sim.cluster.guardian import Guardian


class OpenHaProgram(Protocol):
    """A heartbeat that runs in place of our daemon."""

    states: dict[str, State]

    def hear(self, link_id: str, peer_states: dict[str, State]) -> None:
        """Process a beat of the other node."""

    def command(self, verb: Verb, name: str) -> bool:
        """Carry out an operator's command; tell whether the state allowed it."""

    def action_ended(self, event: ActionFinished) -> None:
        """Process the end of an action."""

    def end(self) -> None:
        """Kill the daemon at once."""


class CrashKind(enum.Enum):
    """What happens in the middle of a step."""

    DAEMON = "daemon"  # the daemon dies
    MACHINE = "machine"  # the power fails
    PAUSE = "pause"  # the daemon is paused until it is resumed


@dataclass(frozen=True)
class Crash:
    """A crash in the middle of a step, after `effects` of its effects."""

    effects: int
    kind: CrashKind


@dataclass
class StoreFaults:
    """How a machine's store behaves: writes may fail, or be slow (true seconds)."""

    fails: bool = False
    takes_s: float = 0.0


class Write(NamedTuple):
    """One write of a service with copied data."""

    node: str
    at: float  # the true time


class ServiceData(NamedTuple):
    """What a node's disk has of a service with copied data."""

    writes: frozenset[Write]
    stamps: Mapping[str, float]  # by spare, the true time of the last copy from this node


class Backup(NamedTuple):
    """The content of a machine's own disks."""

    stored: Stored
    run_time_s: int | None
    data: Mapping[str, ServiceData]


@dataclass
class Host:
    """One node as the world sees it."""

    config: Config
    runner: Runner
    guardian: Guardian
    name: str = ""  # the node's name; a clone has its original's name plus a suffix
    clock: Clock = field(default_factory=Clock)
    is_on: bool = False
    core: NodeState | None = None
    permit: StartPermit = field(default_factory=StartPermit)  # the permission for the node's queued starts
    stored: Stored = field(default_factory=Stored)
    run_time_s: int | None = None  # the number in the file of the run time; None without that file
    data: dict[str, ServiceData] = field(default_factory=dict)  # the copied data, by service
    timer: float | None = None
    run_id: int = 0  # counts the daemon's starts and exits; events for an earlier run are dropped
    paused: bool = False  # the daemon is paused
    asleep: bool = False  # the whole machine is paused
    asleep_since: float = 0.0  # when the machine was last paused
    is_stalled: bool = False  # the machine's pause may be longer than the lease allows
    # the clock's reading when the machine was suspended; the clock resumes from there
    paused_clock_s: float | None = None
    woke_at: float = 0.0  # when the daemon started or resumed
    ended_at: float = 0.0  # when the last daemon ended
    has_promised: bool = False  # whether the last beat promised a restart
    has_exited: bool = False  # whether the last daemon has ended by itself, with all of its last effects
    crash_count: int = 0  # the daemons that have ended without a clean restart since the boot
    busy: bool = False  # the event loop waits for the store or the guardian
    queued_events: list[Event] = field(default_factory=list)  # events that came while the daemon was blocked
    # by link, the heartbeats that have arrived but that the listener has not read yet
    unread: dict[str, list[Event]] = field(default_factory=dict)
    # callbacks of the daemon's threads that wait until the paused daemon resumes
    deferred: list[Callable[[], None]] = field(default_factory=list)
    # by network link, the time when its listener thread resumes after a pause
    listens_from: dict[str, float] = field(default_factory=dict)
    # (incarnation, sequence) of the newest beat read on each link by this daemon. As in a real listener, a
    # beat that is not newer is a replay and never reaches the core.
    newest_beat_ids: dict[str, tuple[int, int]] = field(default_factory=dict)
    effects: deque[fx.Effect] = field(default_factory=deque)  # the current step's remaining effects
    step_effects: tuple[fx.Effect, ...] = ()
    crash: Crash | None = None  # a crash planned for the next step that stores, acts or exits
    store: StoreFaults = field(default_factory=StoreFaults)
    barrier: WriteBarrier = field(default_factory=WriteBarrier)  # delays effects until the state is stored
    requested_store: Stored = field(default_factory=Stored)  # the newest state that the daemon asked to store
    writing: tuple[int, Stored] | None = None  # the record that is being written, with its number
    next_write: tuple[int, Stored] | None = None  # the record queued behind the running write
    # (number of the newest stored record, number of the newest write if it failed, else 0)
    stored_and_failed_seq: tuple[int, int] = (0, 0)
    # the services for which the guardian has not confirmed the daemon's order
    unguarded_services: frozenset[str] = frozenset()
    path: DiskPath = field(default_factory=DiskPath)
    writers: dict[str, SlotWriter] = field(default_factory=dict)
    reads_late_s: float = 0.0  # network listeners deliver this much later, unless they are drained
    is_deaf: bool = False  # whether another program occupies the heartbeat ports
    # this node's cluster key: "same" as the peer's; "other": neither node can read the other; "old": this
    # node cannot read the peer, but the peer can read this node
    key: str = "same"
    readers: dict[str, SlotReader] = field(default_factory=dict)
    openha: OpenHaProgram | None = None  # the C program, if it runs instead of our daemon
    # the services whose last stop was forced by a lost lease, a shutdown or a timed-out start
    force_stopped: set[str] = field(default_factory=set)
    # by service, the last probe results of its monitored resource that the daemon received
    probes: dict[str, tuple[Status, ...]] = field(default_factory=dict)
    agent_is_mute: bool = False  # the agent does not report the list of services
    files_gone: bool = False  # the agent reports that there are no services
    # the services whose files are invalid
    invalid_services: frozenset[str] = frozenset()
    frozen: frozenset[str] = frozenset()  # the services that an operator froze in the OpenSVC agent
    pending_relinks: int = 0  # reloads that are closing and opening the links; no beat is sent meanwhile
    links_opened: int = 0  # counts how often the links were opened, by reloads and daemon starts
    crash_notice: Beat | None = None  # the notice that the daemon has left with the guardian
    announced_at: list[float] = field(default_factory=list)  # when the guardian has announced crashes
    has_stored: bool = True  # False from a boot until the store is written
    has_sent_beat: bool = False  # a beat was sent since the machine was powered on
    listens_to_self: bool = False  # the daemon listens on its own links (duplicate name check)

    @property
    def running(self) -> set[str]:
        """Services whose resources are up here: the truth, whatever core believes."""
        return self.runner.running

    @property
    def is_busy(self) -> bool:
        """Tell whether the daemon's event loop is paused or blocked."""
        return self.paused or self.busy

    def data_of(self, service: str) -> ServiceData:
        return self.data.get(service, ServiceData(frozenset(), {}))

    def back_up(self) -> Backup:
        return Backup(self.stored, self.run_time_s, dict(self.data))

    def restore(self, backup: Backup) -> None:
        self.stored = backup.stored
        self.run_time_s = backup.run_time_s
        self.data = dict(backup.data)

    def local_time(self, now: float) -> float:
        """Return the reading of the machine's monotonic clock at the true time `now`."""
        clock_reading = self.clock.reading_at(now)
        return clock_reading if self.core is None else max(clock_reading, self.core.step_at)

    def forget_daemon(self) -> None:
        """Clear the daemon's in-memory state, because it has exited or a new daemon starts."""
        self.run_id += 1
        self.links_opened += 1
        self.pending_relinks = 0
        self.listens_to_self = False
        self.timer = None
        self.paused = self.asleep
        self.busy = False
        self.crash = None
        self.barrier = WriteBarrier()
        self.writing = self.next_write = None
        self.stored_and_failed_seq = (0, 0)
        self.unguarded_services = frozenset()
        for queue in (self.queued_events, self.deferred, self.effects):
            queue.clear()
        maps = (self.unread, self.newest_beat_ids, self.listens_from, self.writers, self.readers, self.probes)
        for daemon_map in maps:
            daemon_map.clear()
