"""The poison pill: how a node learns that a peer took over its services while the node was paused.

A node measures its lease by its own clock. The clock of a virtual machine stands still while the machine is
paused, or saved in a snapshot. So n1 may resume and believe that its lease is valid, although n2 has acquired
the lease and runs the services. Only n2 can tell n1.

So n2 sets `Ack.lease_acquired`, the pill, in every beat and in its slot, until n1 acknowledges such a beat.
When n1 reads the pill, it stops all services that need the lease (row P1): the guardian gets a deadline in
the past, and kills them. With `resets_at_once`, n1 is reset instead, so that it writes nothing more.

A pill must not hit services that n1 started later, so n1 ignores three kinds. A repeat: n2 sent it before it
heard n1's acknowledgement. An old one: the first pill that a new daemon reads, if nothing needed the lease
when that daemon started. A superseded one: n1 has acquired n2's lease since, and n2 has neither restarted nor
sent a beat without the pill after that.

Called by `claim` (lease acquired), `membership` (a beat was read; silence), `startup` (a daemon begins),
`step` (a beat was repeated).
"""

from opensvc_hb.core.lease import stall
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model.events import BeatRepeated
from opensvc_hb.core.model.guardian_schedule import END_SHARE, RESET_SHARE
from opensvc_hb.core.model.messages import Ack, Beat, Entry
from opensvc_hb.core.model.node_state import AcquiredLease, Peer, SeenPill, Takeover
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import RUNNING, RUNS_OR_CHANGES, State
from opensvc_hb.core.model.stored_state import Stored, StoredPeer
from opensvc_hb.core.queries.owners import could_run
from opensvc_hb.core.turn import Turn

RESUMED_WITHIN_BEATS = 3  # a returning peer that has sent at most this many more heartbeats was paused
# Marks `Peer.last_pill` until the peer's first heartbeat, if no service from before this daemon still runs.
PILL_BEFORE_START = SeenPill(0, 0, (0, 0))
DID_NOT_NOTICE = "was paused, or brought back from a snapshot, and did not notice"

# -- on the node that takes over -----------------------------------------------------------------


def record_acquired(turn: Turn, peer: Peer, announce: bool = True) -> Peer:
    """Record that we have acquired a peer's lease; if `announce`, our beats report that from now on."""
    # `announce` is False if only an operator declared the peer dead, which may be wrong.
    incarnation = max(peer.incarnation, peer.slot.incarnation if peer.slot is not None else 0)
    announce = announce or (peer.acquired is not None and peer.acquired.announce)
    turn.persist()
    return replace(peer, acquired=AcquiredLease(incarnation, _next_beat_id(turn), announce))


def _next_beat_id(turn: Turn) -> tuple[int, int]:
    return turn.state.incarnation, turn.next_sequence


def check_restored_peer(turn: Turn, peer: Peer) -> Peer:
    """Treat a restarted peer's lease as acquired if it runs a service that was started here later."""
    # With a lease, a new daemon never runs a service that this node has started since. If the peer does, it
    # was restored from a memory snapshot, and has forgotten our earlier poison pill.
    state = turn.state
    if peer.acquired is not None or not state.config.lease_links or state.lease.is_expired:
        return peer
    for name, entry in peer.table.items():
        instance = turn.instances.get(name)
        if instance is None or instance.state not in _RUNNING_STATES or entry.state not in _STARTED_ON_PEER:
            continue
        if entry.after_boot:  # the peer has run nothing since its boot
            continue
        if instance.epoch > entry.epoch and not instance.health.force_started:  # a real, newer start
            turn.send()
            return replace(peer, acquired=AcquiredLease(peer.incarnation, _next_beat_id(turn)))
    return peer


# STOPPING is included: a peer that read our heartbeat before sending its own may be stopping, but slowly.
_STARTED_ON_PEER = frozenset({State.STARTED, State.FROZEN_START, State.STOPPING})
# STOP_FAILED is excluded: after a failed stop here, an operator may have started the service on the peer.
_RUNNING_STATES = RUNS_OR_CHANGES


def _resume_if_continued(turn: Turn, peer: Peer, beat: Beat) -> Peer:
    """Resume an earlier daemon's report of an acquired lease if the peer continues where it paused."""
    peer_lease = peer.acquired
    if peer_lease is None or peer_lease.sent_from is not None or beat.incarnation != peer_lease.incarnation:
        return peer
    if beat.sequence > peer.stored_sequence + RESUMED_WITHIN_BEATS:
        return peer
    turn.send()
    return _resume_pill(turn, peer, peer_lease)


def _alarm_if_resumed(turn: Turn, peer: Peer, beat: Beat) -> Peer:
    """Raise an alarm if a peer whose lease we acquired is back and still runs services."""
    taken = peer.acquired
    if taken is None or not taken.announced or taken.resumed or beat.incarnation > taken.incarnation:
        return peer
    running_names = sorted(name for name, entry in peer.table.items() if _may_still_run(turn, entry))
    if not running_names or not peer.table_current:
        return peer
    message = f"{peer.node} is back, and still runs {', '.join(running_names)}"
    turn.journal("", "alarm", message, "its lease was acquired here meanwhile: it is told to end that")
    turn.state = replace(turn.state, takeover=Takeover(peer.node, turn.now, was_our_lease=False))
    return replace(peer, acquired=replace(taken, resumed=True))


def _may_still_run(turn: Turn, entry: Entry) -> bool:
    """A node that waits for its replica or its reserved disk reports an unfinished stop, but cannot write."""
    may_wait = entry.locks_out or entry.service in turn.config.replicated
    return entry.state in RUNNING and not (may_wait and entry.state in (State.STOPPING, State.STOP_FAILED))


def _clear_acked_pill(turn: Turn, peer: Peer) -> Peer:
    """Stop reporting the acquired lease once the peer has acknowledged the report."""
    claim = peer.acquired
    if claim is None or peer.ack.sequence <= 0:
        return peer
    if claim.sent_from is not None and (turn.state.incarnation, peer.ack.sequence) < claim.sent_from:
        return peer
    turn.persist()
    return replace(peer, acquired=None)


# -- on the node whose lease was acquired --------------------------------------------------------


def on_ack(turn: Turn, peer: Peer, beat: Beat, ack: Ack) -> Peer:
    """Process a peer's report that it acquired our lease, and its acknowledgement of our own report."""
    peer = _clear_acked_pill(turn, _alarm_if_resumed(turn, _resume_if_continued(turn, peer, beat), beat))
    is_first = peer.last_pill == PILL_BEFORE_START
    if not ack.lease_acquired:
        if peer.acquired is not None and not peer.acquired.seen_clean:
            peer = replace(peer, acquired=replace(peer.acquired, seen_clean=True))
        return replace(peer, last_pill=None) if is_first else peer
    claim = peer.acquired
    is_stale = claim is not None and not claim.seen_clean and beat.incarnation <= claim.incarnation
    is_repeat = _is_repeat(peer.last_pill, beat, ack)
    # No peer can have acquired the lease of a daemon that started less than one timeout ago.
    is_old = is_first and turn.now < turn.state.started_at + turn.config.longest_timeout_s
    if not is_stale and not is_repeat and not is_old:
        _self_fence(turn, peer)
        if peer.acquired is not None:
            turn.persist()  # the peer's pill is newer than ours, so ours is dropped
            peer = replace(peer, acquired=None)
    if is_repeat:
        return peer
    return replace(peer, last_pill=SeenPill(beat.incarnation, beat.sequence, _next_beat_id(turn)))


def _is_repeat(last_pill: SeenPill | None, beat: Beat, ack: Ack) -> bool:
    """Tell whether the peer sent a pill before it can have heard that we acknowledge its last one."""
    if last_pill is None or last_pill.incarnation != beat.incarnation:
        return False
    return (ack.incarnation, ack.sequence) < last_pill.acked_from


def on_beat_repeated(turn: Turn, event: BeatRepeated) -> None:
    """Record that a beat of ours did not acknowledge a pill, so that the peer rightly repeats it."""
    # No start begins before it is stored, and the stored beat acknowledges the pill. So a pill that is
    # ignored for this reason cannot concern a service that was started after the first one.
    beat = event.beat
    for peer in list(turn.peers.values()):
        pill = peer.last_pill
        ack = beat.ack_for(peer.node)
        if (
            pill is None
            or ack is None
            or (ack.incarnation, ack.sequence) >= (pill.incarnation, pill.sequence)
        ):
            continue
        acked_from = max(pill.acked_from, (beat.incarnation, beat.sequence + 1))
        turn.put_peer(replace(peer, last_pill=replace(pill, acked_from=acked_from)))


def _self_fence(turn: Turn, peer: Peer) -> None:
    """Stop at once all services that need our lease, because the peer has acquired it."""
    _end_exemptions(turn, peer)
    stall.give_up(turn, f"{peer.node} has acquired the lease")
    state = turn.state
    lease = turn.state.lease
    services = state.config.services
    guarded = [name for name, _ in turn.summary().guarded]
    if len(state.config.nodes) > 2:  # a peer cannot have taken over a service that it may not run
        guarded = [name for name in guarded if name not in services or could_run(state.config, peer, name)]
    if lease.taken_over_by or not (guarded or state.inherited):
        return
    timeout_s = min(state.config.longest_timeout_s, lease.timeout_s or state.config.longest_timeout_s)
    # With a deadline this far in the past, the guardian kills at once, and resets the node if that fails.
    past_deadline = turn.now - (RESET_SHARE - END_SHARE) * timeout_s
    lease = replace(lease, until=past_deadline if lease.until is None else min(past_deadline, lease.until))
    if lease.is_expired:
        # The expiry was noticed here already: only speed up the stop.
        turn.state = replace(turn.state, lease=lease)
        return
    runs_guarded = any(turn.instances[name].state in RUNS_OR_CHANGES for name in guarded)
    will_reset = runs_guarded and state.config.policies.resets_at_once
    turn.state = replace(
        turn.state,
        lease=replace(lease, is_expired=True, taken_over_by=peer.node),
        takeover=Takeover(peer.node, turn.now, will_reset=will_reset),
    )
    turn.persist()
    names = ", ".join(sorted(guarded or (name for name, _ in state.inherited)))
    text = f"{peer.node} has taken over: this node {DID_NOT_NOTICE}"
    turn.journal("", "alarm", text, f"{'it is reset' if will_reset else 'ended here at once'}: {names}")
    if will_reset:
        turn.effects.append(fx.ResetNode("", False, text))


def _end_exemptions(turn: Turn, peer: Peer) -> None:
    """End the maintenance of services that the peer has started with a newer epoch."""
    for name, peer_entry in peer.table.items():
        instance = turn.instances.get(name)
        if instance is None or not instance.lease_exempt or peer_entry.state not in _RUNNING_STATES:
            continue
        if peer_entry.epoch > instance.epoch:
            turn.put(replace(instance, lease_exempt=False))


# -- keeping the poison pill across a restart of the daemon --------------------------------------


def stored_acquisition(stored_peer: StoredPeer, after_boot: bool) -> AcquiredLease | None:
    """Return the acquired lease that an earlier daemon stored for a peer; None after a boot."""
    if after_boot or (stored_peer.acquired_incarnation is None and not stored_peer.confirmed_dead):
        return None
    should_announce = stored_peer.acquired_incarnation is not None
    return AcquiredLease(stored_peer.acquired_incarnation or stored_peer.incarnation, None, should_announce)


def on_daemon_start(turn: Turn) -> None:
    """If nothing needs the lease at a daemon's start, mark the peers' first takeover reports as old."""
    if not turn.state.inherited and not turn.summary().guarded:
        for peer in list(turn.peers.values()):
            turn.put_peer(replace(peer, last_pill=PILL_BEFORE_START))


def on_peer_timeout(turn: Turn, peer: Peer) -> Peer:
    """Resume an earlier daemon's report of an acquired lease if the peer's slot is unchanged for T."""
    # Silence is no proof: our own disk may hang while the peer lives. The peer may then have acquired our
    # lease and started everything again.
    taken_lease = peer.acquired
    slot = peer.slot
    if taken_lease is None or taken_lease.sent_from is not None or slot is None or slot.problem:
        return peer
    is_slot_recent = slot.read_at < slot.unchanged_since + turn.config.longest_timeout_s
    if slot.incarnation > taken_lease.incarnation or is_slot_recent:
        return peer
    return _resume_pill(turn, peer, taken_lease)


def _resume_pill(turn: Turn, peer: Peer, acquired_lease: AcquiredLease) -> Peer:
    return replace(peer, acquired=replace(acquired_lease, sent_from=_next_beat_id(turn)))


def report_reset(turn: Turn, stored: Stored, after_boot: bool) -> None:
    """Report after a boot why this node was reset, in case the journal did not reach the disk."""
    for node, stored_peer in stored.peers.items():
        if stored_peer.has_reset_us and after_boot:
            turn.state = replace(turn.state, takeover=Takeover(node, turn.now, was_reset=True))
            reason = f"{node} had taken over: this node {DID_NOT_NOTICE}"
            turn.journal("", "alarm", "this node was reset", reason)


def on_reset_failed(turn: Turn) -> None:
    """Record that the ordered reset did not happen, so that the next boot does not report one."""
    takeover = turn.state.takeover
    if takeover is not None and takeover.will_reset:
        turn.state = replace(turn.state, takeover=replace(takeover, will_reset=False))
        turn.persist()
