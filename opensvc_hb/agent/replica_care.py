"""Begins the comparison, the verification or the repair that is due for a replica.

Runs in: a thread of `agent/disk_watch`, at each poll of `agent/replica_watch`.
"""

import contextlib
import math
import threading
from typing import NamedTuple

from opensvc_hb.errors import HbError
from opensvc_hb.linux.storage.drbd import UP_TO_DATE, DrbdStatus
from opensvc_hb.linux.storage.drbd_doubt import Doubt, ReplicaHistory
from opensvc_hb.linux.storage.drbd_growth import Growth, unrecorded_growths
from opensvc_hb.linux.storage.drbd_stamp import NOT_READ, UNPROVABLE, YIELDED, parse_parting
from opensvc_hb.linux.storage.drbd_verification import (
    DAY_S,
    begin_verification,
    end_verification,
    last_verified,
    note_verified,
)
from opensvc_hb.linux.storage.log_stamp import Stamp

# Before a repair, `hbmgr replica verify` gets time to see the differences. The secondary repairs only what
# the primary has left.
PRIMARY_REPAIRS_AFTER_S = 3.0
SECONDARY_REPAIRS_AFTER_S = 15.0
VERIFY_RETRY_S = 3600.0
VERIFY_AFTER_S = 60.0  # from the return of a replica; a verification would delay the end of a generation
PEER_PATIENCE_S = 60.0  # for the other node's stamp or its next step; then all blocks are compared
LONG_PARTING_S = 30.0  # a reconnection of our own is shorter
NOTE_EVERY_S = 5.0
BLIND_AFTER_NOTES = 12  # if the data change for a minute and the stamp does not, the stamp proves nothing
PARTING_LIMIT_S = 2.0


class StampKeeper:
    """The stamps of one resource. Only the one running thread uses the fields of the last reading."""

    def __init__(self, history: ReplicaHistory) -> None:
        self._history = history
        self._note_at = -math.inf
        self.thread = threading.Thread()
        self._last: Stamp | None = None
        self._written_kib = 0
        self._is_settled = False
        self._unseen_writes = 0  # the readings that have found new writes, but no new stamp

    def note_progress(self, state: DrbdStatus, now: float) -> None:
        if now < self._note_at or self.thread.is_alive():
            return
        self._note_at = now + NOTE_EVERY_S
        if not self._is_settled or state.written_kib != self._written_kib:
            self.thread = threading.Thread(target=self._note, args=(state.written_kib,), daemon=True)
            self.thread.start()

    def _note(self, written_kib: int) -> None:
        """Note the previous reading: the newest writes may still be lost with the disk's cache."""
        with contextlib.suppress(HbError):
            stamp = self._history.read_stamp()
            last = self._last
            self._last = stamp
            self._written_kib = written_kib
            self._unseen_writes = self._unseen_writes + 1 if stamp == last else 0
            self._is_settled = stamp == last
            if stamp is not None and last is not None and last.identity == stamp.identity:
                stamp = stamp if stamp.is_behind(last.settled()) else last.settled()
            self._history.note_progress(stamp, is_blind=self._unseen_writes > BLIND_AFTER_NOTES)

    def note_parting(self) -> None:
        """A late reading is too high, which only costs a comparison."""
        thread = threading.Thread(target=self._note_parting, daemon=True)
        thread.start()
        thread.join(PARTING_LIMIT_S)

    def _note_parting(self) -> None:
        with contextlib.suppress(HbError):
            self._history.note_parting_stamp()


class ReplicaOrders(NamedTuple):
    """What the daemon knows of a service."""

    is_held: bool = False
    is_off: bool = False
    may_yield: bool = False  # whether a replica in doubt may take an idle peer's data, unless stamps decide
    peer_word: str = ""  # see `drbd_stamp`


class ReplicaCare:
    """The care of one resource, from one poll to the next."""

    def __init__(self, history: ReplicaHistory, verify_days: int) -> None:
        self._history = history
        self._verify_days = verify_days
        self.stamps = StampKeeper(history)
        self.growth_thread = threading.Thread()
        self.stays_apart = False  # whether the replica must not be connected now
        self._apart_since = math.inf
        self._established_since = math.inf
        self._is_stamp_noted = False
        self._noted_parting: bool | None = None  # whether it was noted as a long one; None if not at all
        self._is_generation_begun = False  # whether this primary has made sure of that since the parting
        self._is_source = False  # whether DRBD has taken this attachment's data for the newer ones
        self._is_verifying = False
        self._verify_at = -math.inf
        self._differs_since = math.inf

    def follow(self, state: DrbdStatus | None, now: float, orders: ReplicaOrders) -> bool:
        """Tell whether `state` is out of date now."""
        self.stays_apart = False
        if state is None or not state.has_disk:
            self._is_source = self._is_stamp_noted = False
            self._noted_parting = None
            return False
        self._follow_times(state, now, orders.peer_word)
        with contextlib.suppress(HbError, OSError):  # the next poll tries again, and the doubt lasts
            doubt = self._history.doubt(state)
            self._history.note(state, doubt)
            self._follow_stamps(state, doubt, now)
            self._follow_growth(state)
            self._follow_verification(state)
            self._keep_apart(state, orders)
            if doubt is Doubt.UNPROVEN and self._is_proven(state, orders.peer_word):
                self._history.acquit(state)
                if not orders.is_held:
                    self._keep_equal(state, now)
                return True
            if doubt is not Doubt.NONE:
                self._compare(state, doubt, orders, now >= self._established_since + PEER_PATIENCE_S)
            elif not state.is_connected:
                self._note_parting(state, now >= self._apart_since + LONG_PARTING_S)
            else:
                self._noted_parting = None
                self._is_generation_begun = False
                return not orders.is_held and self._keep_equal(state, now)
        return False

    def word(self, state: DrbdStatus | None) -> str:
        """Return what the other node learns of this replica."""
        if state is None or not state.has_disk:
            return NOT_READ
        doubt = self._history.doubt(state)
        if state.is_inconsistent and doubt is Doubt.MARKED:
            return YIELDED
        parting = self._history.parting
        if parting is None:
            return ""
        return str(parting) if doubt in (Doubt.NONE, Doubt.UNPROVEN) else f"{parting}{UNPROVABLE}"

    def _follow_times(self, state: DrbdStatus, now: float, peer_word: str) -> None:
        self._apart_since = math.inf if state.is_connected else min(self._apart_since, now)
        self._established_since = min(self._established_since, now) if state.is_established else math.inf
        # A replica in doubt would wait for the verification's end, and only its daemon knows of the doubt.
        if state.is_doubted or peer_word == NOT_READ or not (state.is_established or state.is_verifying):
            self._verify_at = now + VERIFY_AFTER_S

    def _follow_stamps(self, state: DrbdStatus, doubt: Doubt, now: float) -> None:
        """This precedes the report of a lost connection, and so each write without the other replica."""
        if state.is_connected:
            self._is_stamp_noted = False
        elif not self._is_stamp_noted and (doubt is Doubt.UNMARKED or (doubt is Doubt.NONE and state.is_cut)):
            self._is_stamp_noted = True
            self.stamps.note_parting()
        if state.volumes[0].disk == UP_TO_DATE and (doubt is Doubt.NONE or state.is_primary):
            self.stamps.note_progress(state, now)

    def _follow_growth(self, state: DrbdStatus) -> None:
        growths = list(unrecorded_growths(state, self._history.top))
        if growths and not self.growth_thread.is_alive():  # a disk that hangs must not delay the poll
            self.growth_thread = threading.Thread(target=self._record_growths, args=(growths,), daemon=True)
            self.growth_thread.start()

    def _record_growths(self, growths: list[Growth]) -> None:
        with contextlib.suppress(HbError, OSError):  # the next poll tries again
            for growth in filter(Growth.has_moved_metadata, growths):
                self._history.run_ok(["drbdsetup", "check-resize", growth.minor])

    def _keep_apart(self, state: DrbdStatus, orders: ReplicaOrders) -> None:
        """If `drbdadm` attaches the snapshot of a primary, DRBD copies it to an idle replica at once."""
        if state.is_connected or state.is_primary or not orders.is_off:
            return
        own = self._history.parting
        peer = parse_parting(orders.peer_word)
        if own is not None and (orders.peer_word == NOT_READ or (peer is not None and peer.is_behind(own))):
            self.stays_apart = True
            if not state.is_standalone:
                self._history.drbdadm("disconnect")

    def _is_proven(self, state: DrbdStatus, peer_word: str) -> bool:
        if not state.is_established or not self._stamps_agree(peer_word):
            return False
        # The last write may have been confirmed, so the replica that has it is the one to start from.
        return self._is_newer(state, peer_word) is not False

    def _is_newer(self, state: DrbdStatus, peer_word: str) -> bool | None:
        """Tell whether this idle replica is newer than the other one; None if the stamps do not tell."""
        own = self._history.parting
        peer = parse_parting(peer_word)
        if state.is_primary or state.is_peer_primary or own is None or peer is None:
            return None
        if own.generation != peer.generation or not self._history.is_unchanged_since(own):
            return None
        if own.stamp.is_lower(peer.stamp):
            return False
        return True if peer.stamp.is_lower(own.stamp) else None

    def _compare(self, state: DrbdStatus, doubt: Doubt, orders: ReplicaOrders, is_late: bool) -> None:
        """Begin the comparison, if DRBD has connected the replicas without one."""
        if not state.is_established:
            self._await_connection(state, doubt, orders)
            return
        is_newer = self._is_newer(state, orders.peer_word)
        if not is_late and self._awaits_peer(doubt, orders.peer_word, is_newer):
            return
        if is_newer is not None:
            self._history.compare(state, is_source=is_newer)
        # An unmarked replica of a primary has been attached below the running service.
        elif state.is_primary and doubt is not Doubt.UNMARKED:
            self._history.compare(state, is_source=True)
        elif state.is_primary or state.is_peer_primary or orders.may_yield:
            self._history.compare(state, self._is_source and not state.is_peer_primary)

    def _awaits_peer(self, doubt: Doubt, peer_word: str, is_newer: bool | None) -> bool:
        """Tell whether the other node must first yield, tell its stamp, or start the service."""
        if is_newer:
            return True
        peer_will_start = is_newer is False and not peer_word.endswith(UNPROVABLE)
        if peer_word == NOT_READ or (peer_will_start and self._stamps_agree(peer_word)):
            return doubt is Doubt.UNPROVEN
        return False

    def _stamps_agree(self, peer_word: str) -> bool:
        own = self._history.parting
        peer = parse_parting(peer_word)
        return own is not None and peer is not None and own.agrees_with(peer)

    def _is_behind(self, peer_word: str) -> bool:
        own = self._history.parting
        peer = parse_parting(peer_word)
        return own is not None and peer is not None and own.is_behind(peer)

    def _await_connection(self, state: DrbdStatus, doubt: Doubt, orders: ReplicaOrders) -> None:
        # Idle and apart, a replica may call itself the only copy, and then lose a split brain.
        self._is_source = state.is_only_copy and (state.is_connected or state.is_primary)
        if state.is_connected:
            if doubt is Doubt.UNPROVEN and state.is_only_copy and orders.peer_word == YIELDED:
                self._history.note(state, Doubt.MARKED)
            return
        is_awaited = orders.is_off and not state.is_inconsistent and self._is_behind(orders.peer_word)
        if is_awaited and self._is_newer(state, orders.peer_word) is False:
            self._history.compare(state, is_source=False)  # the other replica stays apart until then

    def _note_parting(self, state: DrbdStatus, is_long: bool) -> None:
        if not state.is_primary and self._noted_parting is not is_long:
            self._history.note_parting(is_long)
        self._noted_parting = None if state.is_primary else is_long
        is_writing_alone = state.is_primary and state.is_ahead
        if is_writing_alone and not self._is_generation_begun:
            self._history.begin_due_generation()
        self._is_generation_begun = is_writing_alone

    def _follow_verification(self, state: DrbdStatus) -> None:
        has_ended = self._is_verifying and not state.is_verifying
        self._is_verifying = state.is_verifying
        if has_ended:
            if state.is_established:
                note_verified(self._history, 0)  # a repair notes its own result
                self._history.unverified.remove()
            end_verification(self._history, state)

    def _keep_equal(self, state: DrbdStatus, now: float) -> bool:
        """Tell whether the replicas were reconnected."""
        has_primary = state.is_primary or state.is_peer_primary
        is_different = has_primary and state.is_established and not state.is_in_step
        self._differs_since = min(self._differs_since, now) if is_different else math.inf
        wait_s = PRIMARY_REPAIRS_AFTER_S if state.is_primary else SECONDARY_REPAIRS_AFTER_S
        if not has_primary:
            return False  # only a primary makes DRBD choose a direction
        # If no generation begins during the reconnection, DRBD 9 forgets the differences.
        if is_different and not state.is_primary and self._history.is_version_9:
            return False
        # This is first, because the blocks that DRBD marks after a power cut are no fault of a disk.
        if state.is_established and self._history.end_generation():
            return True
        if now >= self._differs_since + wait_s:
            self._differs_since = math.inf
            note_verified(self._history, state.unsynced_kib)
            self._history.reconnect()
            return True
        if state.is_in_step and (state.is_primary or self._history.unverified.exists()):
            self._verify_if_due(state, now)
        return False

    def _verify_if_due(self, state: DrbdStatus, now: float) -> None:
        if not self._verify_days or now < self._verify_at:
            return
        last = last_verified(self._history)
        if last is None:
            note_verified(self._history, 0)  # the first period begins now
        elif self._history.unverified.exists() or last.age_s >= self._verify_days * DAY_S:
            self._verify_at = now + VERIFY_RETRY_S
            begin_verification(self._history, state, is_slow=True)
            self._is_verifying = True
