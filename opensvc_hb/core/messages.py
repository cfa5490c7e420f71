"""What one node tells the others: the beat, as core makes and reads it.

A beat is one snapshot of the sender's core: its states and its acknowledgements were true
together. Codecs turn a beat into bytes and back; they never change what it says.
"""

from __future__ import annotations

import hashlib
import zlib
from dataclasses import dataclass, field
from typing import Optional, Tuple

from opensvc_hb.core.records import replace
from opensvc_hb.core.states import PERMISSIVE, UP, State
from opensvc_hb.core.target import TargetOrder

DIGEST_BYTES = 8
FILE_MARK_CHARS = 3  # of 64 characters each: two versions of a file look alike once in 262,144 times
# Prefix of the mark of a service that has no file: of its line in `services`, among more than two nodes.
LINE = "~"
# In place of a file's mark: the service cannot be started there, its node says why.
CANNOT_START = "!" * FILE_MARK_CHARS
# The same, since that node's copy of its replicated disks is known to be old: no start there can use it.
COPY_IS_OLD = "!<!"
UNABLE = frozenset({CANNOT_START, COPY_IS_OLD})

LOOKED_AT = "?"  # what ails a service that runs there is being found out, since somebody wants it on
STAYED = "- "  # in `Entry.asks`, before the reason why a move was given up; older releases ignore it


@dataclass(frozen=True)
class Entry:
    """One instance in the table of a beat."""

    service: str  # the service's hb name, 1 to 63 bytes of UTF-8
    state: State
    state_sequence: int  # grows by one with each change of state in this incarnation or before
    epoch: int  # the service's epoch that this instance holds; 0 before its first start
    highest_epoch: int = 0
    resources_up: bool = True  # what the agent last said; an instance whose resources are not up yields
    confirmed: bool = True  # false after this node was paused, until a peer acknowledged a later beat
    # what the service is to be, as the sender knows it; None: nobody has said
    wish: Optional[TargetOrder] = None
    file: str = ""  # a mark of what the service's file says there, or one of `UNABLE`; "" where none is told
    # why it cannot be started there, one line for people; "" where nothing speaks against it. Of what runs
    # there: what of it is down, or `LOOKED_AT`.
    unable: str = ""
    file_at: int = 0  # when the service's file was written, as of `Service`; no part of the table's digest
    # the node that goes first, as it was switched there, where more than two may run it; "" for none. No
    # part of the digest: it changes with `state_sequence`.
    handed_to: str = ""
    asks: str = ""  # `EPOCH NODE WHO`: a request for a switch; it changes with `state_sequence`, too
    monitor_moves: int = 0  # the moves that the sender's monitor began lately; changes with `state_sequence`
    start_failed: bool = False  # whether the last start on the sender failed; changes with `state_sequence`

    @property
    def ailing(self) -> str:
        """The failed resources of the service, if it runs on the sender; "" for none."""
        is_known = self.state in UP and self.file not in UNABLE and self.unable != LOOKED_AT
        return self.unable if is_known else ""


Table = Tuple[Entry, ...]  # entries sorted by service name


@dataclass(frozen=True)
class LinkHeard:
    """A link of a peer that is UP at the sender, by tag, and the last sequence read on it."""

    tag: int
    sequence: int


@dataclass(frozen=True)
class Hearing:
    """The sender's acknowledgement of one peer's beats, as its core has processed them."""

    node: str  # the peer meant
    incarnation: int  # the highest incarnation of that peer ever accepted, 0 for none
    sequence: int  # the highest sequence of that incarnation that was processed
    table_digest: bytes  # digest of that peer's table as the sender holds it; b"" for none
    # that peer's links on which the sender hears it now, or did while something may run there yet
    links: Tuple[LinkHeard, ...] = ()
    # the sender has had that peer's lease, and the peer has not acknowledged that; see `pill`
    taken: bool = False
    # the sender does not see whether that peer's lease is renewed: it reads nothing of its slot
    unseen: bool = False


@dataclass(frozen=True)
class Beat:
    """One beat. `(incarnation, sequence)` never repeats for a sender."""

    sender: str
    incarnation: int
    sequence: int
    table_digest: bytes
    table: Optional[Table]  # none in a steady beat, whose table is the one with `table_digest`
    hearings: Tuple[Hearing, ...] = ()
    config_digest: bytes = b""  # digest of the shared configuration as the sender read it
    longest_timeout_s: float = 0.0  # T, the longest timeout of the sender's monitor file
    restarting_for_s: float = 0.0  # above 0, the sender's daemon restarts and asks its peers to wait so long
    left: bool = False  # the last word of this incarnation: every instance has ended as the table says
    # the silent node whose lease the sender claims, "" for none. It travels in the lease block of a slot
    # only: a claim is for the disk.
    claims: str = ""
    knows_wishes: bool = True  # the sender follows them. Release 0.1.0 does not, nor does the C program.
    # no beat, but the question of a machine that was just switched on whether another has its name; see
    # `duplicate_node`
    calls: bool = False
    warns: bool = False  # two machines speak in the name of a node that the sender hears
    ails: bool = False  # a start may fail on the sender's node, whatever the service
    # something may run there that the table does not name: the agent has not said yet what does, or an
    # operator had it forgotten while it ran
    looks: bool = False
    # what the sender's clock showed as it was made, seconds; 0: an older release does not say. Journals of
    # several nodes are put into one order by it.
    at: float = field(default=0.0, compare=False)
    # marks of the keys with which the sender opens beats, one behind the other; b"": it does not say. Put
    # in as the beat is sealed.
    opens: bytes = field(default=b"", compare=False)
    # the hardware addresses from which the sender's node answers on its networks, 6 bytes each: so a hung
    # one is known by its answers. b"": it does not say.
    cards: bytes = b""

    def hearing_of(self, node: str) -> Optional[Hearing]:
        """Return the sender's acknowledgement for `node`; None if the beat has none."""
        return next((hearing for hearing in self.hearings if hearing.node == node), None)


@dataclass(frozen=True)
class LeaseBlock:
    """What a node's slot says of its lease, in a block of its own, in every write."""

    node: str
    incarnation: int
    sequence: int  # of the beat in the same write
    writes: int  # grows with each write of this incarnation: no two writes are alike
    longest_timeout_s: float  # T of the writer: a contender uses the larger of both
    claims: str = ""  # the silent node whose lease the writer claims, "" for none
    # the lease counts from before that beat left on any link, and not from the write alone
    is_of_beat: bool = False


def repeated(announced: Beat, newest: Beat) -> Optional[Beat]:
    """Return the beat to send while the states in `newest` are not stored yet; None to send nothing."""
    # A silent node would lose its services to the peers. So the previous beat is repeated with the newest
    # sequence: no new state, no new acknowledgement. What needs no store is new: a promised restart, T, a
    # claim, an acquired lease, this node's problems. A peer that acknowledges this beat has read them. A
    # state that permits a peer to start and is not ours any more becomes UNKNOWN, which permits nothing. A
    # last word is one only with its own table.
    if newest.incarnation != announced.incarnation:
        return None  # not stored either
    states = {entry.service: entry.state for entry in newest.table or ()}
    table = tuple(
        replace(entry, state=State.UNKNOWN)
        if entry.state in PERMISSIVE and states.get(entry.service) is not entry.state
        else entry
        for entry in announced.table or ()
    )
    digest = table_digest(table)
    taken = {hearing.node for hearing in newest.hearings if hearing.taken}
    return replace(
        announced,
        hearings=tuple([replace(hearing, taken=hearing.node in taken) for hearing in announced.hearings]),
        sequence=newest.sequence,
        table=table,
        table_digest=digest,
        longest_timeout_s=newest.longest_timeout_s,
        restarting_for_s=newest.restarting_for_s,
        left=newest.left and digest == newest.table_digest,
        claims=newest.claims,
        ails=newest.ails,
        at=newest.at,
    )


def link_tag(link_id: str) -> int:
    """Return the 32-bit tag by which beats name a link (both ends read the same monitor file)."""
    return zlib.crc32(link_id.encode())


def digest_line(entry: Entry) -> str:
    line = (
        f"{entry.service} {int(entry.state)} {entry.state_sequence} {entry.epoch} {entry.highest_epoch} "
        f"{entry.resources_up:d}{entry.confirmed:d}"
    )
    line = line if entry.wish is None else f"{line} {entry.wish}"
    line = f"{line} {entry.file}" if entry.file else line
    return f"{line} {entry.unable}" if entry.unable else line


def table_digest(table: Table) -> bytes:
    """Return the digest of a table, `DIGEST_BYTES` bytes long."""
    text = "\n".join(digest_line(entry) for entry in table)
    return hashlib.blake2b(text.encode(), digest_size=DIGEST_BYTES).digest()
