"""What one node tells the others: the beat, as core makes and reads it.

A beat is one snapshot of the sender's core: its states and its acknowledgements were true
together. Codecs turn a beat into bytes and back; they never change what it says.
"""

import hashlib
import zlib
from collections.abc import Iterable
from dataclasses import dataclass, field

from opensvc_hb.core.model.edge import is_about_check
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.standby import StandbyOrders
from opensvc_hb.core.model.states import PERMISSIVE, UP, State
from opensvc_hb.core.model.target import TargetOrder

DIGEST_BYTES = 8
NOTICE_SEQUENCE = 1 << 48  # the sequence of a crash notice; no daemon sends so many beats
SERVICE_NAME_MAX_BYTES = 63  # a peer refuses a whole table that has a longer name
SERVICE_TAGS = 448  # the number of values of `service_tag`; a lease block has room for so many bits
FILE_DIGEST_CHARS = 3  # base 64 characters; two versions of a file collide once in 262,144 times
# With more than two nodes, a service without a file gets the digest of its line in the `services` file. This
# prefix marks such a digest.
NO_FILE_PREFIX = "~"
# Sent instead of a file's digest: the service cannot start on the sender; `Entry.problem` has why.
CANNOT_START = "!" * FILE_DIGEST_CHARS
# Sent instead of a file's digest: the service cannot start because the sender's disk replica is outdated.
COPY_IS_OLD = "!<!"
UNABLE_MARKS = frozenset({CANNOT_START, COPY_IS_OLD})

# A value of `Entry.problem`: the result of the target is not known yet. The running service is being probed
# after `on`, or its action must end before `off` or `hold` is obeyed.
PROBING = "?"
# Prefix in `Entry.switch_request`: the rest is the reason why a move was given up.
STAYED = "- "


@dataclass(frozen=True)
class Entry:
    """One instance in the table of a beat."""

    service: str  # the service's name, 1 to 63 bytes of UTF-8
    state: State
    state_sequence: int  # counts the instance's changes of state, across restarts of the daemon
    epoch: int  # the cluster-wide number of this instance's last start; 0 before its first start
    highest_epoch: int = 0
    resources_up: bool = True  # whether the agent last found the resources up; if not, it loses a split brain
    confirmed: bool = True  # False after the sender was paused, until a peer acknowledges a later heartbeat
    # the service's target, as the sender knows it; None if no operator has set one
    target: TargetOrder | None = None
    file_digest: str = ""  # digest of the service's file on the sender, or one of `UNABLE_MARKS`; "" if none
    # why the service cannot start on the sender, one line; "" if it can. For a running service: its failed
    # resources, or `PROBING`.
    problem: str = ""
    file_mtime: int = 0  # when the service's file was written, wall clock; not part of the table's digest
    # the target node of a switchover, if more than two nodes may run the service; else "". Not part of the
    # digest, because `state_sequence` changes with it.
    switchover_to: str = ""
    switch_request: str = ""  # asks a peer to move the service: `EPOCH NODE WHO`; bumps `state_sequence`
    monitor_moves: int = 0  # how many automatic moves the sender began recently; bumps `state_sequence`
    start_failed: bool = False  # whether the last start on the sender failed; bumps `state_sequence`
    # The following fields are not part of the digest either.
    unproven_check: str = ""  # the check that cannot run or has no result; bumps `state_sequence`
    check_request: int = 0  # the sender's last request that all nodes check again; bumps `state_sequence`
    check_answer: int = 0  # the highest request that the sender's checks have answered; bumps it too
    followers: str = ""  # the services that name this one in `hard_affinity`, separated by blanks
    stops_children: bool = False  # whether the service stops for a move, and its children must stop first
    # Whether one of `failed_resources` is down, and not merely unknown.
    # In STARTING: whether a program has ended during the start.
    has_down_resource: bool = False
    # `Service.file_unsent_to`, separated by blanks. It is part of the digest.
    file_unsent_to: str = ""
    # Whether another node can read the disk that hangs on the sender: the number of that question, and of the
    # one that the sender has answered. Both bump `state_sequence`.
    disk_question: int = 0
    disk_answer: int = 0
    # The `SwitchRefusal` that the sender announces. It bumps `state_sequence`.
    refused_node: str = ""
    refused_sequence: int = 0
    why_refused: str = ""
    has_copies: bool = False  # whether data are copied, and each switch is announced
    # `NODE=SECONDS` for each node that gets no copies, with the sender's run time at the beginning of that
    # gap, separated by blanks. It bumps `state_sequence`.
    copy_gaps: str = ""
    # Whether the sender reserves the disks, and keeps them while a node is silent.
    locks_out: bool = False
    replica_stamps: str = ""  # `ReplicaReported.stamps`, or `PROBING`; in the digest
    after_boot: bool = False  # whether a stop only ends what a crash or the boot has left

    def copy_gap_since_s(self, node: str) -> int | None:
        """Return the sender's run time since which a node has had no copy; None if it lacks none."""
        since = dict(gap.partition("=")[::2] for gap in self.copy_gaps.split()).get(node, "")
        return int(since) if since.isdecimal() else None

    @property
    def failed_resources(self) -> str:
        """The failed resources of the service, if it runs on the sender; "" for none."""
        is_probed = self.state in UP and self.file_digest not in UNABLE_MARKS and self.problem != PROBING
        return self.problem if is_probed else ""

    @property
    def failed_check(self) -> str:
        """The check that fails on the sender, if the sender reports nothing worse; "" for none."""
        return self.problem if self.file_digest == CANNOT_START and is_about_check(self.problem) else ""


Table = tuple[Entry, ...]  # entries sorted by service name


@dataclass(frozen=True)
class LinkAck:
    """A link of a peer that is UP at the sender, by tag, and the last sequence read on it."""

    tag: int
    sequence: int


@dataclass(frozen=True)
class Pledge:
    """A node that leaves claims no lease of a peer for some time (`lease/pledge.py`)."""

    sequence: int  # the peer's beat that the pledge answers
    within_s: int


@dataclass(frozen=True)
class Ack:
    """The sender's acknowledgement of one peer's beats, as its core has processed them."""

    node: str  # the peer that is acknowledged
    incarnation: int  # the highest incarnation (daemon run number) accepted from that peer; 0 for none
    sequence: int  # the highest sequence of that incarnation that was processed
    table_digest: bytes  # digest of the sender's copy of that peer's service table; b"" for none
    # the links on which the sender hears the peer, plus silent ones while the peer may still run services
    links: tuple[LinkAck, ...] = ()
    # the poison pill: the sender has acquired the peer's lease, and the peer has not acknowledged this
    lease_acquired: bool = False
    # the sender cannot read the peer's slot, so the peer's lease may still be valid
    slot_unreadable: bool = False
    is_waived: bool = False  # whether the sender has a waiver for the peer
    pledge: Pledge | None = None
    run_time_s: int = 0  # the highest run time that the peer has announced; 0 if that is no news


@dataclass(frozen=True)
class FenceTurn:
    """A node's part in the agreement on who powers whom off (`queries.fence_turns`)."""

    position: int  # the node's position in its own file `nodes`, from 0
    length_s: float  # the length of a turn that the node's devices and its `fence_delay` need


@dataclass(frozen=True)
class Beat:
    """One beat. `(incarnation, sequence)` never repeats for a sender."""

    sender: str
    incarnation: int
    sequence: int
    table_digest: bytes
    table: Table | None  # the service table; None if omitted: the receiver knows it by `table_digest`
    acks: tuple[Ack, ...] = ()
    config_digest: bytes = b""  # digest of the shared configuration, as the sender read it
    longest_timeout_s: float = 0.0  # the longest heartbeat timeout in the sender's monitor file
    restarting_for_s: float = 0.0  # how long peers should wait for the restarting daemon; 0 if not restarting
    left: bool = False  # whether this is the daemon's last heartbeat, with each instance's final state
    # the silent node whose lease the sender claims; "" for none. Written to the lease block of a slot only,
    # never sent over a network.
    claimed_node: str = ""
    # the `node_tag` of each node for which the sender has a waiver; written to the lease block only, too
    dead_node_tags: frozenset[int] = frozenset()
    # the `service_tag` of each service that the sender may run without a lease; in the lease block only, too
    maintenance_tags: frozenset[int] = frozenset()
    has_lease_level: bool = False  # `Config.has_lease_level` of the sender; in the lease block only, too
    replicas_in_step: bool = False  # in the lease block only, too
    has_lost_slot: bool = False  # whether the sender cannot write its slot, and may rely on a pledge
    # whether this is only a query, by which a machine that has just booted asks if another machine has its
    # node name. A query does not count as a heartbeat.
    is_name_query: bool = False
    hears_nobody: bool = False  # in a name query: the sender hears no node, and awaits no restart
    sees_duplicate: bool = False  # the sender hears two machines that use the name of one peer
    node_degraded: bool = False  # a start of any service may fail on the sender's node
    # whether the sender may run services that the table omits: the agent has not probed them yet, or an
    # operator removed them from the configuration while they ran
    partial: bool = False
    # the sender's clock when the beat was made, in seconds; it only merges the journals of several nodes
    sent_at: float = field(default=0.0, compare=False)
    # fingerprints of the keys with which the sender can decode heartbeats, concatenated; b"" if unknown. The
    # codec fills this field when it encodes the heartbeat.
    key_fingerprints: bytes = field(default=b"", compare=False)
    # MAC addresses of the sender's node, 6 bytes each; b"" if unknown. If that node hangs, its peers use
    # these addresses to recognise its ARP replies.
    macs: bytes = b""
    standby: StandbyOrders = ()  # the nodes' standby orders; sent with `table`, and part of its digest
    fence_turn: FenceTurn | None = None  # None if the sender powers nobody off
    run_time_s: int = 0  # `RunTime.announced_s` of the sender
    is_restored: bool = False  # whether the sender has gone back in time, and has not rejoined yet
    crash_promise_s: float = 0.0  # the promise for a crash after this beat (`crash_notice`); never sent
    table_error: str | None = None  # why the table that came with this beat is unreadable; never sent

    def ack_for(self, node: str) -> Ack | None:
        """Return the sender's acknowledgement for `node`; None if the beat has none."""
        return next((ack for ack in self.acks if ack.node == node), None)


@dataclass(frozen=True)
class LeaseBlock:
    """What a node's slot says of its lease, in a block of its own, in every write."""

    node: str
    incarnation: int
    sequence: int  # the sequence of the beat in the same write
    write_count: int  # grows with each write of this incarnation: no two writes are alike
    longest_timeout_s: float  # the writer's longest timeout; a claiming node uses its own if that is larger
    claimed_node: str = ""  # the silent node whose lease the writer claims, "" for none
    # the `node_tag` of each node that has a waiver. The writer's services need no
    # lease against such a node, so that node must not claim it.
    dead_node_tags: frozenset[int] = frozenset()
    # the `service_tag` of each service in FROZEN_START. Such a service outlives the writer's lease.
    maintenance_tags: frozenset[int] = frozenset()
    # whether the writer has a waiver for each node that it has powered off, so that its lease is a proof too
    has_lease_level: bool = False
    # whether each replica of the writer equals the other node's; see `storage/last_owner`
    replicas_in_step: bool = False
    has_lost_slot: bool = False  # `Beat.has_lost_slot`
    run_time_s: int = 0  # `Beat.run_time_s`


def repeat_beat(announced: Beat, newest: Beat) -> Beat | None:
    """Return the beat to send while the states in `newest` are not stored yet; None to send nothing."""
    # A silent node would lose its services, so the previous heartbeat is repeated with the newest sequence
    # number, but with the old states and acknowledgements. Fields that need not be stored first are updated:
    # the restart grace period, the timeout, a lease claim, an acquired lease and this node's health. An
    # outdated state that would permit a peer to start is replaced by UNKNOWN, which permits nothing. `left`
    # is set only if the table is the final one.
    if newest.incarnation != announced.incarnation:
        return None  # the new incarnation number must not be sent before it is stored
    states = {entry.service: entry.state for entry in newest.table or ()}
    table = tuple(
        replace(entry, state=State.UNKNOWN)
        if entry.state in PERMISSIVE and states.get(entry.service) is not entry.state
        else entry
        for entry in announced.table or ()
    )
    digest = table_digest(table, announced.standby)
    acquired = {ack.node for ack in newest.acks if ack.lease_acquired}
    waived = {ack.node for ack in (*announced.acks, *newest.acks) if ack.is_waived}
    acks = [
        replace(ack, lease_acquired=ack.node in acquired, is_waived=ack.node in waived)
        for ack in announced.acks
    ]
    return replace(
        announced,
        acks=tuple(acks),
        sequence=newest.sequence,
        table=table,
        table_digest=digest,
        longest_timeout_s=newest.longest_timeout_s,
        restarting_for_s=newest.restarting_for_s,
        crash_promise_s=newest.crash_promise_s,
        left=newest.left and digest == newest.table_digest,
        claimed_node=newest.claimed_node,
        replicas_in_step=newest.replicas_in_step,
        # A new daemon would believe a stored confirmation, so the slot keeps it until its end is stored.
        dead_node_tags=announced.dead_node_tags | newest.dead_node_tags,
        maintenance_tags=announced.maintenance_tags | newest.maintenance_tags,
        has_lost_slot=newest.has_lost_slot,
        node_degraded=newest.node_degraded,
        sent_at=newest.sent_at,
        run_time_s=newest.run_time_s,
        is_restored=newest.is_restored,
    )


def notice_after(beat: Beat) -> Beat | None:
    """Return the notice for a crash after this beat; None if such a crash is no restart."""
    # The notice reports no states and permits nothing. It keeps all that restrains a peer: the waivers, the
    # services in FROZEN_START, the timeout and the poison pills.
    if not beat.crash_promise_s:
        return None
    return replace(
        beat,
        sequence=NOTICE_SEQUENCE,
        restarting_for_s=beat.crash_promise_s,
        table=None,
        table_digest=bytes(DIGEST_BYTES),
        partial=True,
        standby=(),
        acks=tuple(replace(ack, links=()) for ack in beat.acks if ack.lease_acquired),
        claimed_node="",
        replicas_in_step=False,
        sent_at=0.0,
    )


def link_tag(link_id: str) -> int:
    """Return the 32-bit tag by which beats name a link (both ends read the same monitor file)."""
    return zlib.crc32(link_id.encode())


def node_tag(node: str) -> int:
    """Return the 16-bit tag by which a lease block names a node; the names of 63 nodes would not fit."""
    # If two nodes have the same tag, a takeover waits for a person without need. Nothing runs twice.
    return zlib.crc32(node.encode()) & 0xFFFF


def service_tag(service: str) -> int:
    """Return the number of the bit by which a lease block names a service."""
    # If two services have the same tag, a takeover may wait for a person without need. Nothing runs twice.
    return zlib.crc32(service.encode()) % SERVICE_TAGS


def digest_line(entry: Entry) -> str:
    line = (
        f"{entry.service} {int(entry.state)} {entry.state_sequence} {entry.epoch} {entry.highest_epoch} "
        f"{entry.resources_up:d}{entry.confirmed:d}"
    )
    line = line if entry.target is None else f"{line} {entry.target}"
    line = f"{line} {entry.file_digest}" if entry.file_digest else line
    line = f"{line} {entry.file_unsent_to}" if entry.file_unsent_to else line
    line = f"{line} {entry.replica_stamps}" if entry.replica_stamps else line
    return f"{line} {entry.problem}" if entry.problem else line


def table_digest(table: Table, standby: StandbyOrders = ()) -> bytes:
    return digest_of_lines(map(digest_line, table), standby)


def digest_of_lines(lines: Iterable[str], standby: StandbyOrders) -> bytes:
    """Return the digest of a table from each entry's `digest_line`; it is `DIGEST_BYTES` bytes long."""
    text = "\n".join([*lines, *map(repr, standby)])
    return hashlib.blake2b(text.encode(), digest_size=DIGEST_BYTES).digest()
