"""What one node's core remembers between two steps. Frozen; `step` makes a new one.

Nothing here can be derived from the rest, except where a comment says why it is kept.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.duplicate_check import DuplicateCheck
from opensvc_hb.core.model.events import OpenHaBeatReceived, Order, SlotView, StandbyGiven, StopKind
from opensvc_hb.core.model.guardian_schedule import GuardOrder
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.messages import Entry, FenceTurn, Pledge
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.run_time import NO_RUN_TIME, RunTime
from opensvc_hb.core.model.standby import StandbyOrders, order_for
from opensvc_hb.core.model.states import State
from opensvc_hb.core.model.stored_state import StoredInstance
from opensvc_hb.core.model.summary import Summary


class Liveness(enum.Enum):
    """Is the peer alive? Answered from the age of its beats by our own clock, nothing else."""

    NOBODY = "nobody"  # there is no other node that may run the service

    ALIVE = "alive"
    ONE_WAY = "one-way"  # this node hears the peer, but the peer does not hear this node
    UNPROVEN = "unproven"  # not heard, but the timeout has not passed since this daemon started or resumed
    WAITING = "waiting"  # silent since this daemon started; `wait_for_peer` still runs
    RESTARTING = "restarting"  # the peer is silent, within its restart grace period
    LEFT = "left"  # the peer shut down cleanly; its last heartbeat has its instances' final states
    # The peer is alive, but its heartbeats are unreadable: they use another key, or OpenHA's format.
    NOT_UNDERSTOOD = "not understood"
    # The peer is not heard, but that proves nothing: this node could not listen for a whole timeout.
    NOT_LISTENED = "not listened to"
    UNKNOWN = "unknown"  # silent on every link for the timeout


# The peer was not heard for the timeout: only its lease can show whether it is dead.
OVERDUE = frozenset({Liveness.UNKNOWN, Liveness.WAITING, Liveness.NOT_LISTENED})
OVERDUE_OR_LEFT = OVERDUE | {Liveness.LEFT}


@dataclass(frozen=True)
class PeerLink:
    """One link on which this node listens to a peer."""

    link_id: str
    timeout_s: float
    heard_at: float | None = None  # when the last fresh beat arrived, None before the first
    sequence: int = 0  # the sequence of the last fresh beat
    up: bool = False  # whether `heard_at` is younger than the timeout; kept to detect changes
    error: str = ""
    listening_since: float | None = 0.0  # since when this node listens on the link; None if it cannot
    # whether heartbeats may have arrived while this node could not listen; cleared after one timeout
    is_deaf: bool = False
    refused_at: float | None = None  # when the last datagram arrived that our key could not authenticate
    refused_since: float = 0.0  # since when datagrams are refused for the present reason, `refusal`
    refusal: str = ""  # the reason why the last datagram was refused
    # the longest recent silence that almost reached the timeout, and the time when it ended
    near_miss_s: float = 0.0
    near_miss_at: float = 0.0
    gaps: tuple[tuple[float, float], ...] = ()  # the begin and the end of each recent loss of heartbeats
    flapped_at: float | None = None  # when these gaps last added up to an unreliable link


@dataclass(frozen=True)
class DrainRequest:
    """A request to all listeners for unprocessed beats, made before a peer is declared UNKNOWN."""

    token: int
    pending: frozenset[str]
    deadline: float


@dataclass(frozen=True)
class Claim:
    """Our attempt to acquire a silent peer's lease: read its slot, write ours, read its slot again."""

    started_at: float
    deadline: float  # the time by which the disk must answer
    pending_read: DrainRequest | None = None  # the open request to the listeners to read the peer's slot
    sequence: int | None = None  # our first beat that carries the claim; None before it was announced
    first_read: SlotView | None = None  # the peer's slot as the first read found it
    # the time just before the claim was written; None until that write has been read back
    written_at: float | None = None
    succeeded: bool = False  # whether the second read found the slot unchanged, so the lease is ours
    refusal: str = ""  # the reason why the claim failed, one line; the claim is retried at `retry_at`
    retry_at: float = 0.0
    refusals: int = 0  # refusals in a row
    last_refusal: str = ""  # the reason for the previous refusal
    peer_writes: bool = False  # whether the claim was refused because the peer wrote its slot


@dataclass(frozen=True)
class Attempt:
    """Our request to the fencing device of a silent peer, which must be off before a takeover."""

    due_at: float  # when the request is to be sent; without a lease, in this node's turn
    token: int = 0  # the ID of the open request; 0 for none
    refusal: str = ""  # why the peer is not known to be off, one line; retried at `retry_at`
    retry_at: float = 0.0
    refusals: int = 0  # refusals in a row
    last_refusal: str = ""  # the reason for the previous refusal
    was_on: bool = False  # whether a fence device reported power on when the last attempt failed
    powers_off: bool = False  # whether the request is a power-off order, and not only a query
    is_early_query: bool = False  # whether the open request is a query while this node waits for `due_at`


@dataclass(frozen=True)
class AcquiredLease:
    """This node has acquired a peer's lease, and the peer has not acknowledged that yet."""

    incarnation: int  # the peer's highest incarnation known at the acquisition
    # our incarnation, and the sequence of our first heartbeat after the acquisition. None for a record from
    # an earlier daemon, until it is certain that the peer has not been alive since.
    sent_from: tuple[int, int] | None
    # whether our heartbeats report the acquisition, which makes the peer stop; False after `confirm-dead`
    announce: bool = True
    resumed: bool = False  # whether the peer was heard afterwards and still ran a service
    # whether the peer was heard afterwards without a poison pill for us; any later pill is newer than ours
    seen_clean: bool = False

    @property
    def announced(self) -> bool:
        """Tell whether our next beat reports the acquisition."""
        return self.announce and self.sent_from is not None


@dataclass(frozen=True)
class Takeover:
    """A node acquired another node's lease, and the other node still ran services when it resumed."""

    node: str  # the other node of the takeover
    at: float  # when this node detected the takeover, or started after the resulting reset
    was_our_lease: bool = True  # whether the peer acquired our lease without our noticing
    will_reset: bool = False  # whether this node is about to be reset because of the takeover
    was_reset: bool = False  # whether this node was reset because of the takeover


@dataclass(frozen=True)
class SlotWrite:
    """The newest write of our own slot that was read back."""

    sequence: int  # the sequence of the beat that was written
    began_at: float  # the time just before the write
    verified_at: float  # when the core learned that the write had been read back


@dataclass(frozen=True)
class Recheck:
    """The search for proofs that no peer has taken over during a stall. Only `stall` fills it."""

    began_at: float  # the end of the stall, or of the lease if that was later
    limit_s: float  # how long the search may take
    sequence: int  # our first beat after the stall
    peers: Mapping[str, Peer]  # the peers as they were before the stall; only those that were heard
    waived: frozenset[str]  # the peers that a waiver or a pledge kept from claiming before the stall
    next_read_at: float  # when the peers' slots are read again
    written_at: float | None = None  # when the core learned that our slot has a beat from after the stall


@dataclass(frozen=True)
class Lease:
    """This node's permission to run services; another node may claim it once it has expired."""

    until: float | None = None  # when services that need the lease begin to stop; None if unknown
    renewed_at: float | None = None  # the time of the lease's last renewal
    renewed_by: str = ""  # how the lease was last renewed, as text for people
    # whether the lease ran out, or its age was unknown when this daemon started, and its services have not
    # all stopped since. Until they have, only the success of `recheck` renews the lease.
    is_expired: bool = False
    # the heartbeat timeout on which `until` and the guardian's deadline are based; 0 for the configured one
    timeout_s: float = 0.0
    # the peer that reports having acquired our lease; "" for none, and once the services have stopped
    taken_over_by: str = ""
    recheck: Recheck | None = None  # set for a moment after a stall in which the lease has expired


@dataclass(frozen=True)
class StartLimit:
    """The most starts at a time, after a lost lease. Only `start_pace` fills it."""

    count: int
    until: float  # when the limit ends, unless a start still waits


@dataclass(frozen=True)
class OpenHaPeer:
    """A peer that runs the C program, or did."""

    is_active: bool = False  # whether the peer's newest heartbeat came from OpenHA
    # by link, the content of the newest packet: the sender's clock, its process ID and the states. A packet
    # that repeats this content is no sign of life.
    last_packets: Mapping[str, tuple[int, int, tuple[tuple[str, State], ...]]] = field(default_factory=dict)
    # by service, when its state on the peer last changed or was first seen
    changed_at: Mapping[str, float] = field(default_factory=dict)
    # a packet that arrived while the peer sent native beats, and its arrival time. The packet is applied as
    # soon as the native beats stop.
    deferred: tuple[OpenHaBeatReceived, float] | None = None


@dataclass(frozen=True)
class PeerAck:
    """What a peer has acknowledged of our present incarnation. Only `membership` fills it."""

    sequence: int = 0  # the highest of our beats that the peer has processed; it only grows
    sent_at: float | None = None  # the time when we made that beat, or a little earlier
    table_digest: bytes = b""  # the digest of our table as the peer holds it
    unwaived_in: int = 0  # the peer's newest beat that has acknowledged us without a waiver


@dataclass(frozen=True)
class GivenPledge:
    """Our pledge not to claim a peer's lease. Only `pledge` fills it."""

    terms: Pledge
    until: float
    is_inherited: bool = False  # whether an earlier daemon gave the pledge; our beats then omit it


@dataclass(frozen=True)
class RestartPromise:
    """A peer's promise that its daemon comes back. Only `restart_promises` fills it."""

    within_s: float = 0.0  # the grace period that the peer announced for its restart; 0 for none
    until: float | None = None  # the end of the grace period by our clock; None for none
    found_beat: tuple[int, int] = (0, 0)  # the incarnation and the sequence, if it was found in the slot


@dataclass(frozen=True)
class Confirmation:
    """An operator's `confirm-dead` on its way into our slot. Only `waiver` fills it."""

    due_at: float = 0.0  # the time by which the slot should have been written
    command_ids: tuple[int, ...] = ()  # the commands that wait for their answer


@dataclass(frozen=True)
class SeenPill:
    """The newest poison pill of a peer that this node has handled. Only `poison_pill` fills it."""

    incarnation: int  # the peer's incarnation that sent the pill
    sequence: int  # the peer's beat in which the pill was read
    acked_from: tuple[int, int]  # our incarnation, and our first beat that may acknowledge that beat


@dataclass(frozen=True)
class NameQueries:
    """The queries of a machine that was switched on with a peer's name. Only `duplicate_node` fills it."""

    first_at: float | None = None  # the time of the first query since the peer's daemon started
    last_at: float | None = None  # the time of the newest query; None once a beat has followed it


@dataclass(frozen=True)
class Peer:
    """What this node knows of another."""

    node: str  # the peer's name
    links: Mapping[str, PeerLink]  # the links on which we listen to the peer, by ID
    silent_from: float  # the earliest time from which silence counts: our start, or the end of our stall
    incarnation: int = 0  # the highest run number of the peer's daemon ever accepted; saved in the store
    heard: bool = False  # whether this daemon has read any beat of the peer
    heard_since: float = 0.0  # the time since which at least one link has been up without a break
    sequence: int = 0  # the sequence of the newest beat of that incarnation
    beat_made_at: float = 0.0  # when the peer made that beat, by its own clock; 0 if it does not say
    settled_sequence: int = 0  # the newest heartbeat whose service table we hold; we acknowledge this one
    stored_sequence: int = 0  # the highest sequence of that incarnation that an earlier daemon has stored
    is_replaying: bool = False  # whether only already seen sequences arrive: a replay, or a lost store
    awaits_first_table: bool = False  # whether the peer's new daemon has not sent its service table yet
    table: Mapping[str, Entry] = field(default_factory=dict)  # the peer's instances at `settled_sequence`
    table_digest: bytes = b""  # the digest of `table`; b"" before the first table
    standby: StandbyOrders = ()  # the standby orders that came with the peer's last table
    # the table that was found in the peer's slot, until a beat brings a newer one; its states prove nothing
    found_table: Mapping[str, Entry] = field(default_factory=dict)
    found_beat: tuple[int, int] = (0, 0)  # the incarnation and the sequence of `found_table`
    table_current: bool = False  # whether `table` is also the table of the newest beat
    table_error: str | None = None  # why a table newer than `table` was unreadable; None if none was
    services: frozenset[str] | None = None  # the services in the peer's last complete table, if any
    ack: PeerAck = PeerAck()  # the peer's acknowledgement of our beats
    trusted_until: float = 0.0  # until then the peer's permissions hold: it cannot think us dead earlier
    acked_links: Mapping[int, float] = field(default_factory=dict)  # time of the peer's last ack, by link tag
    acked_at: float | None = None  # the time of the peer's last ack of any link of ours
    # When we made the last beat that the peer acknowledged; None if it has never acknowledged this daemon.
    # Unlike `ack`, it outlasts a restart of the peer. It is kept only if this node has fence devices.
    contact_at: float | None = None
    fence_turn: FenceTurn | None = None  # the turn that the peer announces
    may_fence_us_until: float = 0.0  # until when an order from the last gap in the contact may be under way
    promise: RestartPromise = RestartPromise()  # the peer's restart grace period; stored before we ack it
    left_until: float | None = None  # until when the peer's clean exit permits starts; None if not left
    has_left: bool = False  # whether the newest beat is the final one of a clean exit, however old it is
    # the services that the peer runs in FROZEN_START, or failed to stop when it left
    maintenance: frozenset[str] = frozenset()
    failed_to_stop: frozenset[str] = frozenset()  # the services that the peer failed to stop when it left
    confirmed_dead: bool = False  # whether an operator or fencing confirmed its death; a beat clears it
    confirmation: Confirmation = Confirmation()  # the operator's last `confirm-dead` for the peer
    waiver_sequence: int | None = None  # our first beat with the present waiver for it; None for no waiver
    last_writes_read: frozenset[str] = frozenset()  # the slots that gave a beat since its confirmed death
    has_lost_slot: bool = False  # `Beat.has_lost_slot` of the newest beat
    pledged_until: float | None = None  # until when the peer's pledge to us renews our lease
    pledge: GivenPledge | None = None  # our pledge to the peer; stored before it is sent
    liveness: Liveness = Liveness.UNPROVEN  # the last verdict on whether the peer is alive
    drain: DrainRequest | None = None  # our request that the listeners deliver queued heartbeats
    config_digest: bytes = b""  # the digest of the peer's configuration; b"" if unknown
    longest_timeout_s: float = 0.0  # the peer's longest heartbeat timeout; 0 if unknown
    slot: SlotView | None = None  # the last read of the peer's slot on the lease disk
    claim: Claim | None = None  # our claim of the peer's lease; a beat clears it
    fence: Attempt | None = None  # our request to the peer's fencing device
    openha: OpenHaPeer | None = None  # the peer's OpenHA beats; None if it sends only native beats
    name_queries: NameQueries = NameQueries()  # queries by a booting machine that has the peer's name
    duplicate_at: float | None = None  # the time of the last sign that two machines use the peer's name
    node_degraded: bool = False  # whether the newest beat says that a start may fail on the peer
    key_prints: bytes = b""  # the fingerprints of the keys with which the peer can decode heartbeats
    mac_addresses: bytes = b""  # the peer's MAC addresses, 6 bytes each
    acquired: AcquiredLease | None = None  # our acquisition of the peer's lease, until acknowledged
    last_pill: SeenPill | None = None  # the peer's last poison pill that was no repeat
    run_time_s: int = 0  # the highest run time that the peer has announced; saved with the next record
    beat_run_time_s: int = 0  # the run time in the newest beat
    is_restored: bool = False  # `Beat.is_restored` of the newest beat

    def state_of(self, service: str) -> State | None:
        """Return the state that the peer reports for a service; None if its table lacks the service."""
        service_entry = self.table.get(service)
        return None if service_entry is None else service_entry.state

    def last_entry(self, service: str) -> Entry | None:
        """Return the peer's last known entry of a service, even if it was only found in the peer's slot."""
        return self.found_table.get(service) or self.table.get(service)

    @property
    def is_gone(self) -> bool:
        """Tell whether the peer provably runs nothing: it has left, is dead, or has lost its lease to us."""
        is_taken_over = self.acquired is not None or self.confirmed_dead
        return self.liveness is Liveness.LEFT or (self.liveness in OVERDUE and is_taken_over)

    @property
    def follows_targets(self) -> bool:
        """Tell whether the peer obeys targets, which OpenHA does not."""
        return not self.is_openha

    @property
    def is_openha(self) -> bool:
        """Tell whether the peer's newest beat came from the C program."""
        return self.openha is not None and self.openha.is_active

    def without_dialogue(self) -> Peer:
        """Return the peer without its table, its final beat, and all that it has acknowledged."""
        peer = replace(self, sequence=0, settled_sequence=0, table={}, table_digest=b"", left_until=None)
        return replace(
            peer, ack=PeerAck(), acked_links={}, acked_at=None, trusted_until=0.0, pledged_until=None
        )


@dataclass(frozen=True)
class ReplicaWait:
    """What a node with disks that may wait knows while its lease is expired. Only `replica_wait` fills it."""

    peers: Mapping[str, Peer]  # the peers as they were at the expiry; empty if this daemon has not seen that
    ends_at: float | None = None  # the end of the wait for all services; None while the peers are silent
    ended: frozenset[str] = frozenset()  # the services for which the guardian may not wait any more


class Phase(enum.Enum):
    """The phases of a daemon, from its start to its exit."""

    NEW = "born"  # the daemon has not handled `DaemonStarted` yet
    # The agent is probing what runs here; beats omit a service until its probe has ended.
    VERIFYING = "verifying"
    RUNNING = "running"
    RESTARTING = "restarting"  # services run on; the peers are asked to wait
    LEAVING = "leaving"  # the daemon stops its instances before it exits
    LEFT = "left"  # the final beat is sent; the daemon waits for its acknowledgement
    EXITED = "gone"


def is_stopping(phase: Phase) -> bool:
    """Tell whether a daemon in this phase starts no services: it is stopping, or has not begun."""
    return phase not in (Phase.RUNNING, Phase.VERIFYING)


@dataclass(frozen=True)
class Sent:
    """When a beat of ours was made (at the latest when it was sent)."""

    sequence: int
    at: float


@dataclass(frozen=True)
class DuplicateSigns:
    """The signs that another machine uses this node's name. Only `duplicate_node` fills it."""

    check_done: bool = True  # whether the duplicate name check has run since this node was switched on
    check_ended_at: float | None = None  # the end of the first such check
    starts_from: float | None = None  # after a check, no service starts before this time
    raised_by_peer_at: float | None = None  # when a peer last knew a higher incarnation number for us
    raised_by_slot_at: float | None = None  # when our slot last held a higher incarnation number than ours
    seen_at: float | None = None  # the last time when a duplicate node was noticed
    # until when a duplicate that has sent beats next to ours forbids starts; None once that time is over
    sends_until: float | None = None


@dataclass(frozen=True)
class LeaveOrder:
    """An operator's `leave` that may still be refused. Only `leave_command` fills it."""

    command_id: int | None
    given_at: float
    switched: tuple[str, ...] | None = None  # the services that are switched first; None until decided
    remaining: tuple[str, ...] = ()  # the services whose switch a later turn begins


@dataclass(frozen=True)
class Shutdown:
    """The request to stop this daemon. Only `shutdown` fills it."""

    command_id: int | None = None  # the command that is answered at the exit; None for a signal
    deferred: StopKind | None = None  # the kind of a stop that waits for the probes, or for a recheck
    awaits_slots_since: float | None = None  # since when the exit waits for the slots; None if it need not
    phase_until: float | None = None  # the time when the present phase ends at the latest
    may_stay: bool = False  # whether the shutdown is cancelled if a service does not stop


@dataclass(frozen=True)
class NodeState:
    """The whole state of one node's core."""

    config: Config  # the configuration in force
    started_at: float = 0.0  # the time when this daemon started
    step_at: float = 0.0  # the time of the last step
    phase: Phase = Phase.NEW  # the daemon's phase, from its start to its exit
    incarnation: int = 0  # the number of this run of the daemon; it only grows, and is stored
    sequence: int = 0  # the sequence of our newest beat in this incarnation
    sent_beats: tuple[Sent, ...] = ()  # the coarse times of our recent beats, oldest first
    next_beat_at: float = 0.0  # the time when our next beat is due
    instances: Mapping[str, Instance] = field(default_factory=dict)  # our instances, by hb name
    peers: Mapping[str, Peer] = field(default_factory=dict)  # the other nodes, by name
    next_id: int = 1  # the next unused ID for an action or a request
    unconfirmed_from: int | None = None  # our first heartbeat after a stall, until a peer acknowledges it
    stalled_s: float = 0.0  # the length of this daemon's last stall
    stalled_at: float | None = None  # the end of that stall; None if there was none
    deferred_orders: tuple[Order, ...] = ()  # the operators' orders that are deferred, oldest first
    backlog: tuple[str, ...] = ()  # the services for which the last turn had no room, oldest first
    start_limit: StartLimit | None = None  # None unless the lease was lost recently
    frozen_in_agent: frozenset[str] | None = None  # the services frozen in the agent; None if unknown
    config_is_complete: bool = True  # whether every service's file could be read
    # The stored records of services that are not configured; empty if `config_is_complete`.
    orphans: Mapping[str, StoredInstance] = field(default_factory=dict)
    # The services that the guardian was guarding when this daemon started, until they are probed.
    inherited: tuple[tuple[str, str], ...] = ()
    # The services that were removed from the configuration while they ran here, with their last states.
    abandoned: Mapping[str, State] = field(default_factory=dict)
    duplicates: DuplicateSigns = DuplicateSigns()  # the signs of a duplicate of this node
    dup_check: DuplicateCheck | None = None  # the running duplicate name check, which suspends heartbeats
    run_time: RunTime = NO_RUN_TIME  # shows whether this node has gone back in time
    lease: Lease = Lease()  # this node's lease
    lease_since: float | None = None  # the time since which our lease was held without a break
    replica_wait: ReplicaWait | None = None  # set while the lease is expired, if a disk may wait
    takeover: Takeover | None = None  # the last takeover that the previous owner did not notice
    longer_t_sequence: int = 0  # our first heartbeat that announces a raised timeout; 0 if none was raised
    shorter_timeout_s: float = 0.0  # the shortest timeout that we announced before `longer_t_sequence`
    summary: Summary | None = field(default=None, compare=False, repr=False)  # a cache of `summary_of`
    disputed: frozenset[str] = frozenset()  # the local-only services that a peer could be running anyway
    last_write: SlotWrite | None = None  # the newest verified write of our slot in this incarnation
    slot_lost_from: int | None = None  # our first beat in the present row that says `has_lost_slot`
    guard_order: GuardOrder | None = None  # the last order sent to the guardian, kept to send only changes
    watched: tuple[tuple[str, str], ...] = ()  # the monitored services, as last reported to the daemon
    untried: Mapping[str, str] = field(default_factory=dict)  # see `SettingsCompared`
    degraded_reason: str = ""  # the reason why any start may fail on this node; "" for none
    lacks_guardian: bool = False  # no guardian answers, so no service that needs one can start here
    agents_limit_s: float = 0.0  # how long a power-off may take with the fence agents' own timeouts
    mac_addresses: bytes = b""  # this node's MAC addresses, 6 bytes each
    # The services that may start here soon, each with the time when its start was prepared.
    prefetched: Mapping[str, float] = field(default_factory=dict)
    last_seq: int | None = None  # our final heartbeat's sequence; the daemon exits once it is acked
    shutdown: Shutdown = Shutdown()  # the request to stop this daemon
    standby: StandbyOrders = ()  # the newest standby or online order for each node; saved in the store
    standby_at: float = 0.0  # when this daemon learned the standby order for its own node
    standby_awaits_checks: bool = False  # whether this node's standby waits for fresh results of checks
    leave: LeaveOrder | None = None  # the leave that precedes this daemon's shutdown
    standby_commands: tuple[StandbyGiven, ...] = ()  # the commands that wait for an answer

    def in_standby(self, node: str = "") -> bool:
        """Tell whether a node, by default this one, is in standby or is entering it."""
        return bool(self.standby) and order_for(self.standby, node or self.config.node).is_standby


def new_node(config: Config) -> NodeState:
    """Return the state of a node whose daemon has not started yet."""
    return NodeState(config=config)
