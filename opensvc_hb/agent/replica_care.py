"""Which comparison, verification or repair is due for a replica? Begins it.

Runs in: a thread of `agent/disk_watch`, at each poll of `agent/replica_watch`. A slow root disk must not
delay that poll, so each note of the file system's progress has a thread of its own.
"""

from __future__ import annotations

import contextlib
import math
import queue
import threading
from typing import NamedTuple, Optional

from opensvc_hb.errors import HbError
from opensvc_hb.linux.storage.drbd import UP_TO_DATE, DrbdStatus
from opensvc_hb.linux.storage.drbd_doubt import Doubt, ReplicaHistory
from opensvc_hb.linux.storage.drbd_verification import (
    DAY_S,
    begin_verification,
    end_verification,
    last_verified,
    note_verified,
)

# Before a repair, `hbmgr replica verify` gets time to see the differences. The secondary repairs only what
# the primary has left, as one of an older release does.
PRIMARY_REPAIRS_AFTER_S = 3.0
SECONDARY_REPAIRS_AFTER_S = 15.0
VERIFY_RETRY_S = 3600.0
NOTE_EVERY_S = 5.0


class _Reading(NamedTuple):
    """How far the mounted file system had got at the last note."""

    commits: Optional[int] = None  # the kernel's count since the mount
    offset: Optional[int] = None  # the transaction number when that count was 0


class _Progress:
    """Notes how far the mounted file system has got: by its journal once, then by the kernel's count."""

    def __init__(self, history: ReplicaHistory) -> None:
        self._history = history
        self._note_at = -math.inf
        self._last = _Reading()
        self._readings: queue.SimpleQueue[_Reading] = queue.SimpleQueue()
        self.thread: Optional[threading.Thread] = None

    def follow(self, state: DrbdStatus, now: float) -> None:
        if state.is_peer_primary or state.volumes[0].disk == "Inconsistent":
            self._history.forget_progress()  # the peer's data count, even if they are older
        if now < self._note_at or (self.thread is not None and self.thread.is_alive()):
            return
        self._note_at = now + NOTE_EVERY_S
        with contextlib.suppress(queue.Empty):
            self._last = self._readings.get_nowait()
        commits = self._history.commits(state) if state.volumes[0].disk == UP_TO_DATE else None
        if commits != self._last.commits:
            self.thread = threading.Thread(target=self._note, args=(state, self._last, commits), daemon=True)
            self.thread.start()

    def _note(self, state: DrbdStatus, last: _Reading, commits: Optional[int]) -> None:
        is_same_mount = commits is not None and last.commits is not None and commits > last.commits
        offset = last.offset if is_same_mount else None
        if offset is None and commits is not None:
            offset = self._read_offset(state)
        self._readings.put(_Reading(commits, offset))
        if offset is not None and commits is not None:
            self._history.note_progress(offset + commits)

    def _read_offset(self, state: DrbdStatus) -> Optional[int]:
        """The count is read after the journal, so that a commit in between cannot overstate the progress."""
        try:
            number = self._history.next_transaction()
            commits = self._history.commits(state)
        except HbError:
            return None
        return None if number is None or commits is None else number - commits


class ReplicaCare:
    """The care of one resource, from one poll to the next."""

    def __init__(self, history: ReplicaHistory, verify_days: int) -> None:
        self._history = history
        self._verify_days = verify_days
        self.progress = _Progress(history)
        self._is_parting_noted = False
        self._is_generation_begun = False  # whether this primary has made sure of that since the parting
        self._is_source = False  # whether DRBD has taken this attachment's data for the newer ones
        self._is_verifying = False
        self._verify_at = -math.inf
        self._differs_since = math.inf

    def follow(self, state: Optional[DrbdStatus], now: float, is_held: bool, may_yield: bool) -> bool:
        """Tell whether `state` is out of date now. `may_yield` permits to take an idle peer's data."""
        if state is None or not state.has_disk:
            self._is_source = self._is_parting_noted = False
            return False
        with contextlib.suppress(HbError, OSError):  # the next poll tries again, and the doubt lasts
            doubt = self._history.doubt(state)
            self._history.note(state, doubt)
            self.progress.follow(state, now)
            self._follow_verification(state)
            if doubt is not Doubt.NONE:
                self._compare(state, doubt, may_yield)
            elif not state.is_connected:
                self._note_parting(state)
            else:
                self._is_parting_noted = self._is_generation_begun = False
                return not is_held and self._keep_equal(state, now)
        return False

    def _compare(self, state: DrbdStatus, doubt: Doubt, may_yield: bool) -> None:
        """Begin the comparison, if DRBD has connected the replicas without one."""
        if not state.is_established:
            # Idle and apart, a replica may call itself the only copy, and then lose a split brain.
            self._is_source = state.is_only_copy and (state.is_connected or state.is_primary)
            return
        # An unmarked replica of a primary has been attached below the running service.
        if state.is_primary and doubt is not Doubt.UNMARKED:
            self._history.compare(state, is_source=True)
        elif state.is_primary or state.is_peer_primary or may_yield:
            self._history.compare(state, self._is_source and not state.is_peer_primary)

    def _note_parting(self, state: DrbdStatus) -> None:
        if not state.is_primary and not self._is_parting_noted:
            self._history.note_parting()
        self._is_parting_noted = not state.is_primary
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
            end_verification(self._history, state)

    def _keep_equal(self, state: DrbdStatus, now: float) -> bool:
        """Tell whether the replicas were reconnected."""
        is_different = state.is_established and not state.is_in_step
        self._differs_since = min(self._differs_since, now) if is_different else math.inf
        wait_s = PRIMARY_REPAIRS_AFTER_S if state.is_primary else SECONDARY_REPAIRS_AFTER_S
        if not (state.is_primary or state.is_peer_primary):
            return False  # only a primary makes DRBD choose a direction
        # If no generation begins during the reconnection, DRBD 9 forgets the differences.
        if now >= self._differs_since + wait_s and (state.is_primary or not self._history.is_version_9):
            self._differs_since = math.inf
            note_verified(self._history, state.unsynced_kib)
            self._history.reconnect()
            return True
        if state.is_in_step and self._history.end_generation():
            return True
        if state.is_in_step and state.is_primary:
            self._verify_if_due(state, now)
        return False

    def _verify_if_due(self, state: DrbdStatus, now: float) -> None:
        if not self._verify_days or now < self._verify_at:
            return
        last = last_verified(self._history)
        if last is None:
            note_verified(self._history, 0)  # the first period begins now
        elif last.age_s >= self._verify_days * DAY_S:
            self._verify_at = now + VERIFY_RETRY_S
            begin_verification(self._history, state, is_slow=True)
            self._is_verifying = True
