"""Invariants of every beat that is sent: it is true, stored, new and on time.

Called by `checker`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Callable

from opensvc_hb.core.lifecycle.write_barrier import STORE_WAIT_S
from opensvc_hb.core.model.messages import Beat, Entry
from opensvc_hb.core.model.states import PERMISSIVE, State
from opensvc_hb.core.model.stored_state import StoredInstance
from opensvc_hb.core.turn import FOLLOWER_SHARE
from opensvc_hb.sim.cluster.clocks import RATE_RATIO_MAX
from opensvc_hb.sim.cluster.executor import CONFIRM_WITHIN_S
from opensvc_hb.sim.cluster.hosts import Host
from opensvc_hb.sim.cluster.world import World

# How late a beat may be: the event loop may wait for its guardian, and for a quick write of the store.
LATE_BEAT_S = CONFIRM_WITHIN_S + 2 * STORE_WAIT_S


class BeatChecker:
    """Checks every beat of a world."""

    # `one_instance`, `require`: as in `Checker`.
    def __init__(self, world: World, one_instance: bool, require: Callable[[bool, str, str], None]) -> None:
        self.announced_timeouts: dict[str, set[float]] = {}  # by node, every T that it has announced
        self._world = world
        self._one_instance = one_instance
        self._must = require
        self._last_ids: dict[str, tuple[int, int]] = {}
        self._announced: dict[tuple[str, str], StoredInstance] = {}
        self._target_keys: dict[tuple[str, str], tuple[int, int, str]] = {}
        self._beat_at: dict[str, tuple[float, int]] = {}

    def forget(self, node: str) -> None:
        """Forget a node's beat numbers and targets, because the node has lost its store."""
        self._last_ids.pop(node, None)
        self._target_keys = {key: sort_key for key, sort_key in self._target_keys.items() if key[0] != node}

    def allow_silence(self, node: str) -> None:
        """Exempt the node's next beat from the interval check, because its silence is intended."""
        self._beat_at.pop(node, None)

    def on_send(self, node: str, beat: Beat) -> None:
        host = self._world.hosts[node]
        self._check_interval(node, host)
        stored_state = host.stored
        text = f"{node} sends incarnation {beat.incarnation}, and has stored {stored_state.incarnation}"
        self._must(stored_state.incarnation == beat.incarnation, text, "incarnation not stored")
        for entry in beat.table or ():
            stored_instance = stored_state.instances.get(entry.service)
            sent = StoredInstance(entry.state, entry.state_sequence, entry.epoch, entry.highest_epoch)
            is_state_stored = stored_instance is not None and (
                (stored_instance.state is entry.state or entry.state is State.UNKNOWN)
                and stored_instance.state_sequence == entry.state_sequence
                and stored_instance.epoch == entry.epoch
                # The epoch of a takeover that may follow soon is stored ahead.
                and stored_instance.highest_epoch - entry.highest_epoch in (0, 1, 2)
            )
            # While the store fails, beats repeat the last announced state, which was stored when it was new.
            last_announced = self._announced.get((node, entry.service))
            is_repeat = last_announced is not None and (
                replace(last_announced, state=entry.state) == sent
                and (entry.state is last_announced.state or entry.state is State.UNKNOWN)
                and stored_instance is not None
                and stored_instance.state_sequence >= entry.state_sequence
            )
            text = f"{node} announces {sent} and has stored {stored_instance}"
            self._must(is_state_stored or is_repeat, text, "stored is not announced")
            if is_state_stored:
                self._announced[node, entry.service] = sent
            self._check_target(node, entry)
            if entry.state in PERMISSIVE and self._one_instance:
                text = f"{node} announces {entry.service} {entry.state.name} while it is up there"
                self._must(not host.runner.occupies(entry.service), text, "permission while up")
        beat_id = (beat.incarnation, beat.sequence)
        last_id = self._last_ids.get(node, (0, 0))
        self._must(beat_id > last_id, f"{node} sends {beat_id} after {last_id}", "numbers repeat")
        self._last_ids[node] = beat_id
        self.announced_timeouts.setdefault(node, set()).add(beat.longest_timeout_s)

    def _check_target(self, node: str, entry: Entry) -> None:
        """Check that a node never announces an older target than before, even after a failure."""
        last = self._target_keys.get((node, entry.service))
        rank = (0, 0, "") if entry.target is None else entry.target.sort_key
        is_older = last is not None and rank < last
        self._must(not is_older, f"{node} announces {entry.service} {rank} after {last}", "wish forgotten")
        self._target_keys[node, entry.service] = rank

    def _check_interval(self, node: str, host: Host) -> None:
        """Check that a running daemon sends its beats on time, even if its store or disks fail."""
        core_state, now = host.core, self._world.now
        assert core_state is not None, "it sends"
        last_beat_at, links_opened = self._beat_at.get(node, (now, 0))
        self._beat_at[node] = (now, host.links_opened)
        if links_opened == host.links_opened and last_beat_at >= host.woke_at:
            gap_s = now - last_beat_at
            bound_s = FOLLOWER_SHARE * RATE_RATIO_MAX * core_state.config.beat_interval_s + LATE_BEAT_S
            self._must(gap_s <= bound_s, f"{node} sent no beat for {gap_s:.3f} s", "silence")
