"""Decides whether a peer is alive, from beats, links, silence, restart promises and final beats.

Liveness depends only on the age of the last authentic, advancing beat, by our own clock and from its arrival.
A link that fails, hangs or has lost its thread counts as silent. Silence counts only once every received beat
has been processed: before a peer becomes UNKNOWN, its listeners are drained.
"""

from collections.abc import Iterator, Sequence

from opensvc_hb.core.lease import claim, pledge, poison_pill, renewal
from opensvc_hb.core.lease.arrival import arrived_at, note_gap, record_arrival
from opensvc_hb.core.model import effects as fx
from opensvc_hb.core.model import events as ev
from opensvc_hb.core.model.journal_entry import HEARD, Facts
from opensvc_hb.core.model.messages import Ack, Beat, Entry, link_tag
from opensvc_hb.core.model.node_state import (
    OVERDUE,
    DrainRequest,
    Liveness,
    NodeState,
    Peer,
    PeerAck,
    PeerLink,
)
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import RUNNING, State
from opensvc_hb.core.peers import duplicate_node, interrupted_run, openha_peer, restart_promises
from opensvc_hb.core.queries.evidence import age_text
from opensvc_hb.core.queries.fence_turns import note_contact
from opensvc_hb.core.queries.owners import is_configured_on
from opensvc_hb.core.queries.silence_times import (
    claimable_at,
    last_readable_at,
    listened_enough_at,
    silence_deadline,
    unreadable_until,
)
from opensvc_hb.core.queries.snapshot import sent_at
from opensvc_hb.core.turn import Turn, silence_duration_s

# A peer's permission to start a service lasts for this fraction of the timeout, counted from our heartbeat
# that the peer acknowledged.
PERMISSION_SHARE = 0.6

# Link timeouts and a lease expiry within this many seconds of each other are handled together.
COALESCE_S = 0.003

# How long listeners have to deliver their queued heartbeats: a fraction of the timeout, capped in seconds. A
# listener that does not answer, such as one on a hung disk, counts as silent.
DRAIN_SHARE = 0.05
DRAIN_MAX_S = 0.25


def new_peer(state: NodeState, node: str, now: float) -> Peer:
    """Return the record of a peer that has not been heard yet."""
    links = {link.id: PeerLink(link.id, link.timeout_s) for link in state.config.links_from(node)}
    return Peer(node=node, links=links, silent_from=now)


# -- handling a peer's heartbeat ------------------------------------------------------------


def on_beat(turn: Turn, event: ev.BeatReceived) -> None:
    """Process a beat: it proves that its link works, and its content counts if it is the newest."""
    beat = event.beat
    peer = turn.peers.get(beat.sender)
    if peer is None or event.link_id not in peer.links or beat.incarnation < peer.incarnation:
        return
    if _is_replay(peer, beat):
        if not peer.is_replaying:
            turn.put_peer(replace(peer, is_replaying=True))
            turn.journal(
                "", "peer", f"old heartbeats of {peer.node} arrive", "an earlier daemon has read them"
            )
            turn.send()
        return
    if _may_be_last_write(turn, peer, event.link_id):
        turn.put_peer(replace(peer, last_writes_read=peer.last_writes_read | {event.link_id}))
        return
    was_known = peer.heard or peer.incarnation > 0  # to this daemon, or to an earlier one
    has_restarted = was_known and beat.incarnation > peer.incarnation
    is_first = not peer.heard or has_restarted or peer.is_openha
    if is_first:
        peer = replace(_on_first_beat(turn, peer, beat), openha=None, awaits_first_table=has_restarted)
    else:
        interrupted_run.note_own_runs(turn, peer)
        peer = duplicate_node.check_after_name_query(turn, peer)
    peer = _update_link(turn, peer, event)
    is_newest_beat = beat.sequence > peer.sequence
    has_table = beat.table is not None or beat.table_error is not None
    adds_table = beat.sequence == peer.sequence and has_table and not peer.table_current
    if is_newest_beat or adds_table:
        peer = _apply_beat(turn, peer, beat)
    if peer.awaits_first_table and peer.table_digest:  # a long table may arrive after the first heartbeat
        peer = poison_pill.check_restored_peer(turn, replace(peer, awaits_first_table=False))
    if is_newest_beat:
        turn.ack_promptly()
    if peer.confirmed_dead:
        turn.persist()
    peer = note_contact(turn.state, peer, turn.now)
    peer = replace(peer, drain=None, confirmed_dead=False, last_writes_read=frozenset(), claim=None)
    turn.put_peer(peer)
    update_liveness(turn, peer.node)


def on_openha_beat(turn: Turn, event: ev.OpenHaBeatReceived) -> None:
    """Process a beat from a node that runs the C program."""
    peer = turn.peers.get(event.node)
    if peer is None or event.link_id not in peer.links:
        return
    if peer.confirmed_dead:
        turn.persist()
    turn.put_peer(openha_peer.apply_packet(turn, peer, event))
    update_liveness(turn, peer.node)


def _is_replay(peer: Peer, beat: Beat) -> bool:
    """Tell whether a beat is a replay: an earlier daemon here has already read it or a later one."""
    return not peer.heard and beat.incarnation == peer.incarnation and beat.sequence <= peer.stored_sequence


def _may_be_last_write(turn: Turn, peer: Peer, link_id: str) -> bool:
    """Tell whether a beat may be what a dead peer left in its slot; only a second beat proves it alive."""
    # If our disk failed before the peer died, we read its last beat only now. That beat would void the
    # confirmation, and its poison pill would stop the services that were started here since.
    if not peer.confirmed_dead or link_id in peer.last_writes_read:
        return False
    return any(link.id == link_id and link.type.is_slot for link in turn.config.links_from(peer.node))


def _on_first_beat(turn: Turn, peer: Peer, beat: Beat) -> Peer:
    if beat.incarnation != peer.incarnation:
        turn.persist()
    journal_facts = Facts(peer.node, after=HEARD, life=beat.incarnation, sent_at_s=beat.sent_at or None)
    turn.journal("", "peer", f"{peer.node} heard", f"incarnation {beat.incarnation}", facts=journal_facts)
    turn.dirty.update(turn.summary().offering)  # an offer rests on states that are unknown again
    return replace(
        peer.without_dialogue(),
        # A restarted daemon counts its heartbeats from zero, so forget the old sequence numbers.
        links={link_id: replace(link, sequence=0) for link_id, link in peer.links.items()},
        incarnation=beat.incarnation,
        heard=True,
        pledge=None if beat.incarnation > peer.incarnation else peer.pledge,  # only the old daemon had it
        is_replaying=False,
        heard_since=turn.now,
        table_current=False,
        table_error=None,
        name_queries=duplicate_node.NO_QUERIES,
    )


def _update_link(turn: Turn, peer: Peer, event: ev.BeatReceived) -> Peer:
    was_silent = not any(link.up for link in peer.links.values())
    link = record_arrival(turn, peer, event.link_id, arrived_at(peer, event, turn.now))
    link = note_gap(turn, link, peer.links[event.link_id].heard_at, event.beat.sequence)
    links = {**peer.links, link.link_id: replace(link, sequence=event.beat.sequence)}
    return replace(peer, links=links, heard_since=turn.now if was_silent else peer.heard_since)


def _apply_beat(turn: Turn, peer: Peer, beat: Beat) -> Peer:
    """Process the newest beat: its table, its report on this node, its promises."""
    table = None if beat.table is None else {entry.service: entry for entry in beat.table}
    is_current = table is not None or beat.table_digest == peer.table_digest
    if 0 < beat.longest_timeout_s < peer.longest_timeout_s:
        turn.send()  # the peer's timeout is shorter now, so our beats must come sooner
    if beat.longest_timeout_s > peer.longest_timeout_s:
        turn.persist()  # store the longer timeout before we acknowledge it: the peer's lease relies on it
    if table is not None and beat.table_digest != peer.table_digest:
        _note_table_changes(turn, peer, table, beat)
        peer = replace(peer, table=table, table_digest=beat.table_digest, standby=beat.standby)
        peer = _note_maintenance(turn, peer)
    if is_current and not peer.table_current:  # any decision may have waited for this table
        turn.dirty.update(peer.table if beat.partial else turn.instances)
    services = peer.services if beat.partial or not is_current else frozenset(peer.table)
    if services != peer.services:
        turn.mark_all_dirty()  # a service that the peer does not have may start here
    peer = replace(
        peer,
        sequence=beat.sequence,
        beat_made_at=beat.sent_at,
        settled_sequence=beat.sequence if is_current else peer.settled_sequence,
        found_table={} if is_current else peer.found_table,
        table_current=is_current,
        table_error=None if is_current else beat.table_error or peer.table_error,
        longest_timeout_s=beat.longest_timeout_s,
        node_degraded=beat.node_degraded,
        services=services,
        key_prints=beat.key_fingerprints,
        mac_addresses=beat.macs,
        fence_turn=beat.fence_turn,
        has_left=beat.left,
        has_lost_slot=beat.has_lost_slot,
        beat_run_time_s=beat.run_time_s,
        is_restored=beat.is_restored,
    )
    if beat.sees_duplicate:
        duplicate_node.on_peer_warning(turn, peer)
    ack = beat.ack_for(turn.config.node)
    if ack is not None:
        peer = _apply_ack(turn, peer, ack)
        peer = poison_pill.on_ack(turn, peer, beat, ack)
    peer = restart_promises.note_promise(turn, peer, beat)
    if beat.left and is_current and turn.now < peer.trusted_until:
        peer = _note_final_beat(turn, peer)
        turn.send()  # the leaving peer waits for this acknowledgement
    if beat.config_digest != peer.config_digest:
        if beat.config_digest != turn.config.digest:
            advice = "compare nodes, monitor, hb.conf and the services' files on both nodes"
            turn.journal("", "alarm", f"the configuration of {peer.node} differs from ours", advice)
        peer = replace(peer, config_digest=beat.config_digest)
        turn.mark_all_dirty()  # the start order of the nodes may have changed
    return peer


def _note_table_changes(turn: Turn, peer: Peer, table: dict[str, Entry], beat: Beat) -> None:
    """Journal the peer's state changes, record its epochs, and re-evaluate the changed services."""
    for name, entry in table.items():
        previous = peer.table.get(name)
        if entry.followers:  # a follower that has no file here may have changed
            turn.dirty.add(name)
        if previous is entry or previous == entry:
            continue
        turn.dirty.add(name)
        instance = turn.instances.get(name)
        if instance is None:
            continue
        if entry.state is State.START_READY:
            # If this node goes first, its own offer must be in the beat that acknowledges the peer's.
            turn.admit(name, is_urgent=True)
        epoch = max(entry.epoch, entry.highest_epoch)
        if epoch > instance.highest_epoch:
            turn.put(replace(instance, highest_epoch=epoch))
            turn.persist()
        if previous is None or previous.state is not entry.state:
            interrupted_run.note_peer_run(turn, peer, entry)
            old_state = previous.state.name if previous else State.UNKNOWN.name
            beat_facts = Facts(peer.node, life=beat.incarnation, sent_at_s=beat.sent_at or None)
            facts = replace(beat_facts, before=old_state, after=entry.state.name)
            turn.journal(name, "peer state", f"{peer.node}: {old_state} -> {entry.state.name}", facts=facts)
    turn.dirty.update(set(peer.table) - set(table), turn.summary().moving)
    turn.send()  # the peer may be waiting for our acknowledgement


def _note_maintenance(turn: Turn, peer: Peer) -> Peer:
    """Store which services are FROZEN_START on the peer, before we acknowledge its table."""
    frozen = frozenset(name for name, entry in peer.table.items() if entry.state is State.FROZEN_START)
    # A new daemon's table may still be incomplete: services missing from it stay in maintenance.
    frozen |= peer.maintenance - frozenset(peer.table)
    failed_to_stop = peer.failed_to_stop - frozenset(peer.table)
    if (frozen, failed_to_stop) == (peer.maintenance, peer.failed_to_stop):
        return peer
    turn.persist()
    return replace(peer, maintenance=frozen, failed_to_stop=failed_to_stop)


def _note_final_beat(turn: Turn, peer: Peer) -> Peer:
    """Record a peer's LEFT, which permits us to start all its services except those still active there."""
    left_running = frozenset(name for name, entry in peer.table.items() if entry.state in RUNNING)
    stop_failed = frozenset(name for name in left_running if peer.table[name].state is not State.FROZEN_START)
    if peer.left_until is None:
        names = ", ".join(sorted(left_running))
        text = f"not ended there: {names}" if left_running else "its instances have ended"
        turn.journal("", "peer", f"{peer.node} left cleanly", text)
    if not left_running <= peer.maintenance or stop_failed != peer.failed_to_stop:
        turn.persist()
    maintenance = peer.maintenance | left_running
    return replace(peer, left_until=peer.trusted_until, maintenance=maintenance, failed_to_stop=stop_failed)


def _apply_ack(turn: Turn, peer: Peer, peer_ack: Ack) -> Peer:
    state = turn.state
    if state.dup_check is not None:
        duplicate_node.note_peer_report(turn, peer, peer_ack)
        return peer
    if (peer_ack.incarnation, peer_ack.sequence) > (state.incarnation, state.sequence):
        return duplicate_node.on_higher_ack(turn, peer, peer_ack)
    if peer_ack.incarnation != state.incarnation:
        return peer
    timeouts = {link_tag(link.id): link.timeout_s for link in state.config.links_from(state.config.node)}
    trusted = 0.0
    acks = dict(peer.acked_links)
    for link_ack in peer_ack.links:
        at = sent_at(state, link_ack.sequence)
        if link_ack.tag in timeouts and at is not None:
            # The nodes' timeouts differ while only one of them has reloaded its file.
            timeout_s = min(timeouts[link_ack.tag], peer.longest_timeout_s or timeouts[link_ack.tag])
            trusted = max(trusted, at + PERMISSION_SHARE * timeout_s)
        acks[link_ack.tag] = turn.now
    if peer_ack.sequence > peer.ack.sequence:
        turn.dirty.update(turn.summary().offering)
    acked = max(peer.ack.sequence, peer_ack.sequence)
    acked_at = None if acked == peer.ack.sequence else sent_at(state, acked)
    ack = PeerAck(
        acked,
        peer.ack.sent_at if acked_at is None else acked_at,
        peer_ack.table_digest,
        unwaived_in=peer.ack.unwaived_in if peer_ack.is_waived else peer.sequence,
    )
    peer = replace(peer, pledged_until=pledge.reliable_until(turn, peer, peer_ack))
    hears_us_at = turn.now if peer_ack.links else peer.acked_at
    return replace(peer, ack=ack, trusted_until=trusted, acked_links=acks, acked_at=hears_us_at)


def _extend_left_permission(turn: Turn, peer: Peer, deadline: float) -> Peer:
    """While services are starting here, extend a peer's LEFT for as long as our own lease is valid."""
    # The peer has left and runs nothing. Its next daemon starts one of our services only with our permission,
    # or after our lease has expired. So it is safe to give queued starts more time.
    own_lease = turn.state.lease
    is_starting = any(instance.state is State.STARTING for instance in turn.instances.values())
    if not is_starting or own_lease.until is None or own_lease.is_expired:
        return peer
    permit_limit = turn.now + PERMISSION_SHARE * turn.config.longest_timeout_s
    return replace(peer, left_until=max(deadline, min(own_lease.until, permit_limit)))


# -- detecting that a peer is silent --------------------------------------------------------


def next_drain_at(state: NodeState, peer: Peer) -> float:
    """Return when to ask the peer's listeners for unprocessed beats: after one timeout of silence."""
    # The peer's lease may expire a moment after its timeout, because its slot was seen to change just after
    # its last heartbeat. Then wait for the expiry, so that one request to the listeners proves both.
    silent_time = silence_deadline(state, peer)
    claim_time = claimable_at(state, peer) if renewal.uses_lease(state) else silent_time
    return claim_time if silent_time < claim_time <= silent_time + COALESCE_S else silent_time


def update_liveness(turn: Turn, node: str) -> None:
    """Re-evaluate whether a peer is alive, and journal any change."""
    peer = openha_peer.fall_back_to_openha(turn, _expire_links(turn, turn.peers[node]))
    peer, liveness = _judge_liveness(turn, peer)
    previous = peer.liveness
    if previous is not liveness:
        peer = replace(peer, liveness=liveness)
    turn.put_peer(poison_pill.on_peer_timeout(turn, peer) if liveness in OVERDUE else peer)
    if previous is liveness:
        return
    turn.mark_all_dirty()
    ages = tuple(
        (f"last heartbeat {link_id}", age_text(link.heard_at, turn.now))
        for link_id, link in peer.links.items()
    )
    facts = Facts(node, "", previous.value, liveness.value, silence_duration_s(peer, turn.now))
    turn.journal("", "peer", f"{node} is {liveness.value}", f"was {previous.value}", inputs=ages, facts=facts)
    if liveness is Liveness.ALIVE and previous in (Liveness.UNKNOWN, Liveness.ONE_WAY):
        for instance in list(turn.instances.values()):
            if instance.state is State.STARTED and is_configured_on(turn.config, peer, instance.service):
                turn.put(replace(instance, contested=True))


def _expire_links(turn: Turn, peer: Peer) -> Peer:
    for link_id, link in peer.links.items():
        is_timed_out = link.heard_at is None or turn.now >= link.heard_at + link.timeout_s
        if link.up and is_timed_out:
            peer = replace(peer, links={**peer.links, link_id: replace(link, up=False)})
            silent_s = None if link.heard_at is None else round(turn.now - link.heard_at, 3)
            journal_facts = Facts(peer.node, link_id, after="DOWN", seconds=silent_s)
            reason = f"last heartbeat {age_text(link.heard_at, turn.now)} ago"
            turn.journal("", "link", f"{link_id} from {peer.node} is DOWN", reason, facts=journal_facts)
    return peer


def _judge_liveness(turn: Turn, peer: Peer) -> tuple[Peer, Liveness]:
    now = turn.now
    if peer.left_until is not None and now < peer.left_until:
        return _extend_left_permission(turn, peer, peer.left_until), Liveness.LEFT
    if peer.left_until is not None and now < silence_deadline(turn.state, peer):
        return peer, Liveness.UNPROVEN  # the peer's clean exit no longer counts; wait for its timeout
    if any(link.up for link in peer.links.values()):
        return peer, Liveness.ONE_WAY if not peer.is_openha and _is_one_way(turn, peer) else Liveness.ALIVE
    if peer.promise.until is not None and now < peer.promise.until:
        return peer, Liveness.RESTARTING
    if now < silence_deadline(turn.state, peer):
        return peer, Liveness.UNPROVEN
    if peer.confirmed_dead:
        return peer, Liveness.UNKNOWN
    if unreadable_until(turn.state, peer) > now:
        return replace(peer, drain=None), Liveness.NOT_UNDERSTOOD  # the peer seems alive but unreadable
    if peer.liveness not in OVERDUE:
        if now < next_drain_at(turn.state, peer):
            return peer, peer.liveness
        peer = _request_drain(turn, peer)
        if peer.drain is not None and peer.drain.pending and now < peer.drain.deadline:
            return peer, peer.liveness
    if now < listened_enough_at(peer):
        return peer, Liveness.NOT_LISTENED
    if not peer.heard and now < turn.state.started_at + turn.config.policies.wait_for_peer_s:
        return peer, Liveness.WAITING
    return peer, Liveness.UNKNOWN


def _is_one_way(turn: Turn, peer: Peer) -> bool:
    """Tell whether a peer has been reporting, for a whole timeout, that it does not hear us."""
    # Measure only up to the peer's newest heartbeat, so that a peer that falls silent is not called one-way.
    if turn.state.dup_check is not None:
        return False  # we send no beats during the duplicate name check
    link_timeouts = [link.timeout_s for link in turn.config.links_from(turn.config.node)]
    unacked_since = max(peer.acked_at or 0.0, peer.heard_since, peer.silent_from)
    return last_readable_at(peer) >= unacked_since + max(link_timeouts, default=0.0)


def _request_drain(turn: Turn, peer: Peer) -> Peer:
    """Ask the peer's listeners for unprocessed beats, once per silence."""
    if peer.drain is not None:
        return peer
    token = turn.new_id()
    turn.effects.append(fx.DrainLinks(token))
    limit = min(DRAIN_MAX_S, DRAIN_SHARE * max((link.timeout_s for link in peer.links.values()), default=0.0))
    return replace(peer, drain=DrainRequest(token, frozenset(peer.links), turn.now + limit))


def on_link_drained(turn: Turn, event: ev.LinkDrained) -> None:
    """Record that a listener has no unprocessed beats, so that its link really is silent."""
    for node in list(turn.peers):
        claim.on_link_drained(turn, node, event)
        peer = turn.peers[node]
        drain = peer.drain
        if drain is not None and drain.token == event.token and event.link_id in drain.pending:
            turn.put_peer(replace(peer, drain=replace(drain, pending=drain.pending - {event.link_id})))
            update_liveness(turn, node)


def drain_is_incomplete(state: NodeState, events: Sequence[ev.Event]) -> bool:
    """Tell whether the events are only listeners' answers, and every request still lacks an answer."""
    # A partial set of answers decides nothing, so the caller can wait and process all answers in one turn.
    drained_links = {(event.token, event.link_id) for event in events if isinstance(event, ev.LinkDrained)}
    slot_reads = [peer.claim.pending_read for peer in state.peers.values() if peer.claim is not None]
    drain_requests = [
        request for request in (*(peer.drain for peer in state.peers.values()), *slot_reads) if request
    ]
    drains_done = (
        all((request.token, link) in drained_links for link in request.pending) for request in drain_requests
    )
    return len(drained_links) == len(events) and not any(drains_done)


def on_link_failed(turn: Turn, event: ev.LinkFailed) -> None:
    """Record that a link has failed; its silence proves nothing until its listener works again."""
    turn.journal("", "link", f"{event.link_id}: {event.reason}")
    for peer, link in _peer_links(turn, event.link_id):
        _put_link(turn, peer, replace(link, error=event.reason, listening_since=None, is_deaf=event.is_deaf))


def on_link_works(turn: Turn, event: ev.LinkWorks) -> None:
    """Record that a listener works again: silence on its link counts from now on."""
    for peer, link in _peer_links(turn, event.link_id):
        _put_link(turn, peer, replace(link, error="", listening_since=turn.now))


def on_beat_refused(turn: Turn, event: ev.BeatRefused) -> None:
    """Record an unreadable message in a peer's name; it may mean that the peer is alive."""
    for peer, link in _peer_links(turn, event.link_id):
        refusal_goes_on = link.refused_at is not None and turn.now < link.refused_at + link.timeout_s
        if not refusal_goes_on:
            turn.journal(
                "", "alarm", f"heartbeats of {peer.node} on {link.link_id} cannot be opened", event.why
            )
        # If readable heartbeats came only after the unreadable messages, those messages may have been the
        # peer's own, sent before its key was fixed.
        readable_by = min(link.refused_at or 0.0, link.refused_since + link.timeout_s)
        is_foreign = refusal_goes_on and event.why == link.refusal and last_readable_at(peer) >= readable_by
        began_at = link.refused_since if is_foreign else turn.now
        _put_link(turn, peer, replace(link, refused_at=turn.now, refused_since=began_at, refusal=event.why))


def _peer_links(turn: Turn, link_id: str) -> list[tuple[Peer, PeerLink]]:
    return [(peer, peer.links[link_id]) for peer in turn.peers.values() if link_id in peer.links]


def _put_link(turn: Turn, peer: Peer, link: PeerLink) -> None:
    turn.put_peer(replace(peer, links={**peer.links, link.link_id: link}))


def on_stall(turn: Turn, seconds: float) -> None:
    """After a stall of this process, count silence from now and mark our states as unconfirmed."""
    # Queued heartbeats have not been processed, so no peer may be called dead yet. A peer's clean exit that
    # was read before or during the stall is forgotten, and counts as ordinary silence.
    turn.journal("", "stall", f"this node was stalled for {seconds:.1f} s", "silence is counted from zero")
    turn.state = replace(
        turn.state, unconfirmed_from=turn.next_sequence, stalled_s=seconds, stalled_at=turn.now
    )
    for peer in list(turn.peers.values()):
        turn.put_peer(replace(peer, silent_from=turn.now, drain=None, left_until=None, claim=None))
    turn.send()


def confirm_after_stall(turn: Turn) -> None:
    """Mark our states as confirmed once a peer acknowledges a beat sent after the stall."""
    first_seq = turn.state.unconfirmed_from
    if first_seq is not None and any(peer.ack.sequence >= first_seq for peer in turn.peers.values()):
        turn.state = replace(turn.state, unconfirmed_from=None)
        turn.send()


def changes_at(state: NodeState) -> Iterator[float | None]:
    for peer in state.peers.values():
        drain_time = next_drain_at(state, peer)
        expiries = (
            link.heard_at + link.timeout_s
            for link in peer.links.values()
            if link.up and link.heard_at is not None
        )
        yield from (drain_time if drain_time - COALESCE_S <= end <= drain_time else end for end in expiries)
        if peer.liveness is not Liveness.UNKNOWN:
            yield from (drain_time, listened_enough_at(peer), unreadable_until(state, peer))
        if peer.liveness is Liveness.WAITING:
            yield state.started_at + state.config.policies.wait_for_peer_s
        yield from (peer.promise.until, peer.left_until)
        if peer.drain is not None and peer.drain.pending:
            yield peer.drain.deadline
