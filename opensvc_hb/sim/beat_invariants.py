"""Invariants of every beat that is sent: it is true, stored, new and on time.

Called by `invariants`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Callable, Dict, Set, Tuple

from opensvc_hb.core.messages import Beat, Entry
from opensvc_hb.core.states import PERMISSIVE, State
from opensvc_hb.core.stored_state import StoredInstance
from opensvc_hb.core.turn import FOLLOWER_SHARE
from opensvc_hb.core.write_barrier import QUICK_S
from opensvc_hb.sim.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.hosts import Host
from opensvc_hb.sim.performer import CONFIRM_WITHIN_S
from opensvc_hb.sim.world import World

# How late a beat may be: the event loop may wait for its guardian, and for a quick write of the store.
LATE_BEAT_S = CONFIRM_WITHIN_S + 2 * QUICK_S


class BeatWatch:
    """Checks every beat of a world."""

    # `one_instance`, `must`: as in `InvariantChecker`.
    def __init__(self, world: World, one_instance: bool, must: Callable[[bool, str, str], None]) -> None:
        self.told_s: Dict[str, Set[float]] = {}  # by node, every T that it has announced
        self._world = world
        self._one_instance = one_instance
        self._must = must
        self._numbers: Dict[str, Tuple[int, int]] = {}
        self._announced: Dict[Tuple[str, str], StoredInstance] = {}
        self._wished: Dict[Tuple[str, str], Tuple[int, int, str]] = {}
        self._beat_at: Dict[str, Tuple[float, int]] = {}

    def forget(self, node: str) -> None:
        """Forget a node's beat numbers and targets, because the node has lost its store."""
        self._numbers.pop(node, None)
        self._wished = {key: stamp for key, stamp in self._wished.items() if key[0] != node}

    def is_silent(self, node: str) -> None:
        """Exempt the node's next beat from the interval check, because its silence is intended."""
        self._beat_at.pop(node, None)

    def sent(self, node: str, beat: Beat) -> None:
        host = self._world.hosts[node]
        self._keeps_its_pace(node, host)
        stored = host.stored
        self._must(
            stored.incarnation == beat.incarnation,
            f"{node} sends incarnation {beat.incarnation}, and has stored {stored.incarnation}",
            "incarnation not stored",
        )
        for entry in beat.table or ():
            kept = stored.instances.get(entry.service)
            announced = StoredInstance(entry.state, entry.state_sequence, entry.epoch, entry.highest_epoch)
            same = kept is not None and (
                (kept.state is entry.state or entry.state is State.UNKNOWN)
                and kept.state_sequence == entry.state_sequence
                and kept.epoch == entry.epoch
                # The epoch of a takeover that may follow soon is stored ahead.
                and kept.highest_epoch - entry.highest_epoch in (0, 1, 2)
            )
            # While the store fails, beats repeat the last announced state, which was stored when it was new.
            before = self._announced.get((node, entry.service))
            again = before is not None and (
                replace(before, state=entry.state) == announced
                and (entry.state is before.state or entry.state is State.UNKNOWN)
                and kept is not None
                and kept.state_sequence >= entry.state_sequence
            )
            self._must(
                same or again,
                f"{node} announces {announced} and has stored {kept}",
                "stored is not announced",
            )
            if same:
                self._announced[node, entry.service] = announced
            self._remembers(node, entry)
            if entry.state in PERMISSIVE and self._one_instance:
                self._must(
                    not host.runner.occupies(entry.service),
                    f"{node} announces {entry.service} {entry.state.name} while it is up there",
                    "permission while up",
                )
        number = (beat.incarnation, beat.sequence)
        known = self._numbers.get(node, (0, 0))
        self._must(number > known, f"{node} sends {number} after {known}", "numbers repeat")
        self._numbers[node] = number
        self.told_s.setdefault(node, set()).add(beat.longest_timeout_s)

    def _remembers(self, node: str, entry: Entry) -> None:
        """Check that a node never announces an older target than before, even after a failure."""
        before = self._wished.get((node, entry.service))
        said = (0, 0, "") if entry.wish is None else entry.wish.stamp
        is_older = before is not None and said < before
        self._must(not is_older, f"{node} announces {entry.service} {said} after {before}", "wish forgotten")
        self._wished[node, entry.service] = said

    def _keeps_its_pace(self, node: str, host: Host) -> None:
        """Check that a running daemon sends its beats on time, even if its store or disks fail."""
        core, now = host.core, self._world.now
        assert core is not None, "it sends"
        since, paths = self._beat_at.get(node, (now, 0))
        self._beat_at[node] = (now, host.links_opened)
        if paths == host.links_opened and since >= host.woke_at:
            gap_s = now - since
            bound_s = FOLLOWER_SHARE * RATE_RATIO_MAX * core.config.beat_interval_s + LATE_BEAT_S
            self._must(gap_s <= bound_s, f"{node} sent no beat for {gap_s:.3f} s", "silence")
