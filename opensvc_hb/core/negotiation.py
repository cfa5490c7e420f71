"""May this node start a service? Offers, acknowledgements, and acting on the table's verdict.

START_READY is an offer, stamped with the incarnation and sequence of its first beat. It
becomes a start only when a beat of the peer acknowledges that stamp and announces STOPPED or
FROZEN_STOP in the same snapshot, and only while the peer cannot have taken us for dead. There
is no fixed sleep: nobody waits for longer than it takes to be heard.
"""

from __future__ import annotations

from typing import Callable, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb.core import (
    claim,
    disk_loss,
    duplicate_node,
    ending,
    fencing,
    lease,
    next_start,
    openha_peer,
    reservations_lost,
    retrying,
    succession,
    target_sync,
)
from opensvc_hb.core.config import Config, Service, TakeoverPolicy
from opensvc_hb.core.events import ResourceReport
from opensvc_hb.core.handover import holds_nothing, is_up_there
from opensvc_hb.core.health import named
from opensvc_hb.core.instance import Instance, Offer, Purpose, obstacle
from opensvc_hb.core.membership import PERMISSION_SHARE
from opensvc_hb.core.node_state import GIVEN_UP, Liveness, NodeState, Peer, Phase, is_going
from opensvc_hb.core.owners import agree, rivals
from opensvc_hb.core.records import replace
from opensvc_hb.core.rows.words import IDLE
from opensvc_hb.core.rules import CLAIM_REFUSED, NOT_FENCED, decide, strictest
from opensvc_hb.core.situation import (
    Ails,
    LeaseLoss,
    Precedence,
    ProofState,
    ReservationState,
    Retry,
    Rule,
    Situation,
    Verdict,
)
from opensvc_hb.core.split_brain import goes_first, order, settle_contest, stop_to_heal
from opensvc_hb.core.states import ActionVerb, Avail, ProbeStatus, Role, State
from opensvc_hb.core.summarise import is_shared
from opensvc_hb.core.takeover_candidates import refusal
from opensvc_hb.core.turn import Turn, change_state, decision_inputs

_ASKING = (ProofState.WANTED, ProofState.ASKED, ProofState.FENCE, ProofState.FENCING)
_BEGINS = (Verdict.START, Verdict.OFFER, Verdict.CLAIM)
# For each verdict that stops an instance: the purpose, and the function that stops it.
_ENDS: Mapping[Verdict, Tuple[Purpose, Callable[[Turn, Instance, str, str], object]]] = {
    Verdict.END: (Purpose.LEASE, ending.stop_to_end),
    Verdict.YIELD: (Purpose.HEAL, stop_to_heal),
    Verdict.STOP: (Purpose.WISH, target_sync.stop),
}


def offer_is_settled(offer: Offer, incarnation: int, peer: Peer, now: float) -> bool:
    """Tell whether the peer has acknowledged our offer, recently enough to permit the start."""
    # One beat of the peer must both acknowledge the offer and carry its states. Our beats that the peer last
    # heard must be younger than 0.6 of their links' timeouts: until then it cannot have declared us dead.
    return (
        peer.table_current
        and offer.incarnation == incarnation
        and peer.ack.sequence >= offer.sequence
        and now < peer.trusted_until
    )


def situation(state: NodeState, instance: Instance, peer: Peer, now: float) -> Situation:
    """Return the facts for the decision table about one service and one peer."""
    config = state.config
    service = config.services[instance.service]
    entry = peer.table.get(instance.service)
    announced = entry.state if entry is not None else State.UNKNOWN
    offer, switchover = instance.next_start.offer, instance.switchover
    has_consent = peer.confirmed_dead or instance.next_start.takeover_requested
    agreed = agree(config, service, peer)
    sees_same = agreed and len(config.nodes) <= 2  # else one node may order by list, the other by name
    role = Role.PRIMARY if goes_first(service, config.node, peer.node, agreed) else Role.SECONDARY
    alone = _alone(state, instance, now)
    made = replace(
        alone,
        role=role,
        liveness=peer.liveness,
        peer=announced,
        settled=offer is not None and offer_is_settled(offer, state.incarnation, peer, now),
        aged=openha_peer.settles(peer, instance, now),
        order=(
            Precedence.NONE
            if entry is None
            else order(service, config.node, instance, peer.node, entry, sees_same, peer.is_legacy)
        ),
        maintenance=fencing.is_kept_there(state, peer, instance.service),
        ask=config.policies.takeover is TakeoverPolicy.ASK and not has_consent,
        handing=peer.node == switchover.to and switchover.until is not None and now < switchover.until,
        lost=reservations_lost.reservation_state(state, instance, peer),
        lapse=reservations_lost.lapse(state, instance, now),
        ails=Ails.MOVED if _has_moved(instance, peer) else alone.ails,
        broken=state.lease.is_broken,
        guard=fencing.guard_answer(state, peer, now),
        released=holds_nothing(peer, instance.service),
        estranged=peer.node in instance.unaware or _is_estranged(config, service, peer),
    )
    failure = instance.next_start.failure
    made = _with_another_try(made, _would_disturb(service, made, peer))
    ails_there = peer.liveness is Liveness.ALIVE and entry is not None and entry.ailing
    is_over = failure is not None and failure.until is not None and now >= failure.until
    return (
        replace(made, retry=Retry.AILS_THERE)
        if made.retry is Retry.LATER and ails_there and is_over
        else made
    )


def _has_moved(instance: Instance, peer: Peer) -> bool:
    """Tell whether a service is partly or fully down here, and fully up on a peer that reports it stopped."""
    is_down = instance.state is State.STARTED and instance.resources in (Avail.DOWN, Avail.MIXED)
    return is_down and is_up_there(peer, instance.service)


def _is_estranged(config: Config, service: Service, peer: Peer) -> bool:
    """Tell whether a peer with a different configuration may not know all nodes of a service."""
    # Two nodes that may run the service know each other, whatever else their files contain.
    is_other = peer.config_digest not in (b"", config.digest)
    return len(service.nodes) > 2 and is_other and not peer.confirmed_dead


def _with_another_try(made: Situation, disturbs: bool = False) -> Situation:
    """Postpone the retry of a failed start if the table forbids a start, or the retry `disturbs`."""
    if made.retry is not Retry.DUE:
        return made
    begins = decide(replace(made, own=State.STOPPED)).verdict in _BEGINS
    return made if begins and not disturbs else replace(made, retry=Retry.LATER)


def _would_disturb(service: Service, made: Situation, peer: Peer) -> bool:
    """Tell whether a retry would preempt the disks of a silent peer that may still run the service."""
    # A single takeover may do so; repeated attempts would end the service there again and again.
    is_proven = made.guard is not ProofState.NONE or peer.confirmed_dead
    return service.reserves and peer.liveness in GIVEN_UP and not is_proven


def held_back_by(state: NodeState, instance: Instance, now: float) -> str:
    """Return why the due retry of a failed start is blocked; "" if it is not."""
    if retrying.retry_of(state, instance, now) is not Retry.DUE:
        return ""
    rule = holding_rule(state, replace(instance, state=State.STOPPED), now)
    if rule.verdict not in _BEGINS:
        return rule.sentence
    is_held = holding_rule(state, instance, now).verdict is Verdict.HOLD
    return "the silent peer may run it, and would lose its disks: confirm it dead if it is" if is_held else ""


_NOBODY = Situation(State.UNKNOWN, Role.PRIMARY, Liveness.NOBODY, State.UNKNOWN)


def _alone(state: NodeState, instance: Instance, now: float) -> Situation:
    """Return the facts for the decision table if there is no peer."""
    bound = target_sync.is_bound(instance)
    service = state.config.services[instance.service]
    return replace(
        _NOBODY,
        own=instance.state,
        going=is_going(state.phase),
        obstructed=bool(obstacle(service, instance)),
        ails=_ails(service, instance) if instance.health.failed_resources else Ails.NOTHING,
        whole=instance.health.all_up,
        wish=None if instance.wish is None else instance.wish.word,
        bound=bound,
        leased=not bound or lease.holds(state, now) or not is_shared(state, instance.service),
        again=instance.next_start.retry_requested,
        booted=instance.health.after_boot,
        # the node that took the disks no longer has the service, so no heartbeat will report them
        lost=ReservationState.GIVEN_BACK if reservations_lost.is_lost(instance) else ReservationState.NO,
        namesake=duplicate_node.answer(state),
        refused=bool(refusal(state, instance.service)),
        retry=retrying.retry_of(state, instance, now),
    )


def unwatched(service: Service, instance: Instance) -> Tuple[ResourceReport, ...]:
    """Return the problem reports of a running instance that the resource monitor does not handle."""
    if instance.health.force_started:
        return instance.health.failed_resources
    watched = {resource.rid for resource in service.monitoring.resources}
    return tuple(report for report in instance.health.failed_resources if report.rid not in watched)


def _ails(service: Service, instance: Instance) -> Ails:
    answers = {report.answer for report in unwatched(service, instance)}
    if not answers:
        return Ails.NOTHING
    return Ails.DOWN if ProbeStatus.DOWN in answers else Ails.UNTOLD


def holding_rule(state: NodeState, instance: Instance, now: float) -> Rule:
    """Return the row of the decision table that applies to an instance now."""
    # With several peers the most restrictive row counts. If that row allows a start, another node may still
    # go first.
    is_named = len(state.config.nodes) > 2
    rules: List[Rule] = []
    for peer in rivals(state, instance):
        rule = decide(situation(state, instance, peer, now))
        rules.append(_naming(rule, peer.node) if is_named else rule)
    if not rules:
        rules.append(decide(_with_another_try(_alone(state, instance, now))))
    rule = strictest(rules)
    if rule.verdict in _BEGINS and instance.state in IDLE:
        first = succession.first_before(state, instance, now)
        if first is not None:
            return _naming(decide(replace(situation(state, instance, first, now), later=True)), first.node)
    return rule


def _naming(rule: Rule, node: str) -> Rule:
    """Return a rule whose sentence names the other node instead of "the peer"."""
    who = node if rule.when.lapse is None else "another node"  # any node may have our lease
    return replace(rule, sentence=rule.sentence.replace("the peer", who).replace("the other node", who))


def act(turn: Turn, name: str) -> None:
    """Evaluate one service with the decision table, and carry out the verdict."""
    instance = turn.instances[name]
    if not instance.verified:
        return
    rule = holding_rule(turn.seen(), instance, turn.now)
    if turn.state.phase is Phase.VERIFYING and rule.verdict not in (Verdict.END, Verdict.YIELD):
        return  # other verdicts wait until all services are probed
    if rule.verdict in _ENDS:
        ending.end(turn, instance, rule.sentence, rule.id, *_ENDS[rule.verdict])
        return
    if instance.action is not None:
        return
    if instance.disk_loss.unsure_until is not None:
        is_taken = rule.when.lost is ReservationState.TAKEN
        if turn.now < instance.disk_loss.unsure_until and rule.verdict is Verdict.LIFT and is_taken:
            return
        instance = turn.note(disk_loss.distrust_beats(instance, None))
    if instance.next_start.paused_until is not None:
        if turn.now < instance.next_start.paused_until and rule.verdict in _BEGINS:
            return
        instance = turn.note(next_start.pause(instance, None))
    if rule.verdict is Verdict.START:
        start(turn, instance, rule.sentence, rule.id)
        turn.dirty.discard(name)  # the service has just been started: no need to evaluate it again
    elif rule.verdict is Verdict.KEEP:
        target_sync.keep(turn, instance, rule)
    elif rule.verdict is Verdict.LIFT:
        target_sync.lift(turn, instance, rule)
    elif rule.verdict is Verdict.RECOGNISE:
        change_state(turn, instance, State.STARTED, rule.sentence, rule.id)
    elif rule.verdict is Verdict.OFFER:
        make_offer(turn, instance, rule.sentence, rule.id)
    elif rule.verdict is Verdict.WITHDRAW:
        change_state(turn, instance, State.STOPPED, rule.sentence, rule.id)
    elif rule.verdict is Verdict.CLAIM:
        _claim(turn, instance)
        _note_hold(turn, turn.instances[name], rule)
    else:
        _note_hold(turn, succession.wait(turn, instance) if rule.when.later else instance, rule)


def _claim(turn: Turn, instance: Instance) -> None:
    """Claim the lease of, or fence, the first peer that blocks the start; other peers follow later."""
    state = turn.seen()
    for peer in rivals(state, instance):
        rule = decide(situation(state, instance, peer, turn.now))
        if rule.verdict is Verdict.CLAIM:
            (fencing.order_power_off if rule.when.guard is ProofState.FENCE else claim.begin)(turn, peer.node)
            return


def _note_hold(turn: Turn, instance: Instance, rule: Rule) -> None:
    """Record the row that blocks a service; journal a new row if it is an alarm or prevents a start."""
    if rule.id == "H2" and not instance.contested:
        instance = turn.put(replace(instance, contested=True))
    # A retried claim is not journaled again until its result changes.
    retried = rule.when.guard in _ASKING and instance.held_by in (CLAIM_REFUSED, NOT_FENCED)
    if rule.id != instance.held_by and not retried:
        instance = turn.note(replace(instance, held_by=rule.id))
        if rule.verdict is Verdict.HOLD and (rule.alarm or instance.state in (State.STOPPED, State.UNKNOWN)):
            kind = "alarm" if rule.alarm else "hold"
            ails = named(unwatched(turn.config.services[instance.service], instance))
            turn.journal(
                instance.service,
                kind,
                f"stays {instance.state.name}{f': {ails}' if ails else ''}",
                rule.sentence,
                rule.id,
                decision_inputs(turn, instance),
            )
    settle_contest(turn, instance)


def make_offer(turn: Turn, instance: Instance, reason: str, rule: str) -> None:
    """Announce START_READY, stamped with the sequence of this turn's beat."""
    offer = Offer(turn.state.incarnation, turn.next_sequence, turn.now)
    change_state(turn, next_start.with_offer(instance, offer), State.START_READY, reason, rule)


def next_epoch(instance: Instance, is_takeover: bool) -> int:
    """Return the epoch for a start; a takeover skips one, which the silent peer may have used."""
    return max(instance.epoch, instance.highest_epoch) + (2 if is_takeover else 1)


def start(turn: Turn, instance: Instance, reason: str, rule: str) -> None:
    """Start a service with a new highest epoch, which is stored before STARTING is announced."""
    # This is the only place where a start begins; the table has asked for all proofs against silent peers
    # by then. If this node's own lease has expired and is not renewed yet, the start waits for the next
    # beat, because the guardian would end it at once.
    if lease.lapse(turn.seen(), replace(instance, state=State.STARTING), turn.now) is not LeaseLoss.NONE:
        turn.note(next_start.pause(instance, turn.now + turn.config.beat_interval_s))
        return
    service = turn.config.services[instance.service]
    peers = rivals(turn.seen(), instance)
    epoch = next_epoch(instance, any(peer.liveness in GIVEN_UP for peer in peers))
    instance = replace(instance, epoch=epoch, highest_epoch=epoch)
    entries = [peer.table[service.name] for peer in peers if service.name in peer.table]
    _, last_run = max(((entry.epoch, entry.file) for entry in entries), default=(0, ""))
    instance = next_start.await_file(instance, "" if last_run == service.file else last_run)
    instance = change_state(turn, instance, State.STARTING, reason, rule)
    by = _permitted_until(turn, peers)
    turn.run(instance, ActionVerb.START, Purpose.RULE, State.STARTED, service.start_limit_s, by)


def _permitted_until(turn: Turn, peers: Sequence[Peer]) -> Optional[float]:
    """Return when the permission to start expires; None if it never does."""
    # The shell checks this once more before the start begins: storing the state may have taken that long.
    moments = []
    for peer in peers:
        if peer.liveness is Liveness.ALIVE:
            moments.append(peer.trusted_until)
        elif peer.liveness is Liveness.LEFT and peer.left_until is not None:
            moments.append(peer.left_until)
        elif peer.liveness in GIVEN_UP and not peer.confirmed_dead:
            # Silence permits a start only briefly: a beat of a returned peer may be waiting in the queue.
            claimed = claim.passed_until(turn.state, peer)
            silence = turn.now + PERMISSION_SHARE * turn.config.longest_timeout_s
            moments.append(silence if claimed is None else claimed)
    return min(moments, default=None)
