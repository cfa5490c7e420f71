"""Negotiates the start of a service: offers, acknowledgements, and acting on the table's verdict.

START_READY is an offer, stamped with the incarnation and sequence of its first beat. It
becomes a start only when a beat of the peer acknowledges that stamp and announces STOPPED or
FROZEN_STOP in the same snapshot, and only while the peer cannot have taken us for dead. There
is no fixed sleep: nobody waits for longer than it takes to be heard.
"""

from collections.abc import Callable, Mapping, Sequence

from opensvc_hb.core.lease import claim, renewal, self_fencing, start_pace, waiver
from opensvc_hb.core.model.config import Config, Service, TakeoverPolicy
from opensvc_hb.core.model.instance import Instance, Offer, Purpose, obstacle
from opensvc_hb.core.model.node_state import OVERDUE, Liveness, NodeState, Peer, Phase, is_stopping
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import UP, ActionVerb, Avail, Role, State, Status, Verb
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.core.peers import duplicate_node, fencing, interrupted_run, openha_peer
from opensvc_hb.core.peers.membership import PERMISSION_SHARE
from opensvc_hb.core.queries.health import summary
from opensvc_hb.core.queries.owners import lists_same_nodes, rivals
from opensvc_hb.core.queries.relations import unmet_preferences
from opensvc_hb.core.queries.silence_times import slot_problem
from opensvc_hb.core.queries.standby import no_peer_can_run
from opensvc_hb.core.queries.summarise import is_shared
from opensvc_hb.core.queries.takeover_candidates import refusal
from opensvc_hb.core.rules import retry
from opensvc_hb.core.rules.peer_silent import CLAIM_REFUSED, LEASE_WAIVED, NOT_FENCED
from opensvc_hb.core.rules.related import PREFERS_PEER, relation_rule, relation_wait_s
from opensvc_hb.core.rules.situation import (
    Precedence,
    ProofState,
    ReservationState,
    ResourceHealth,
    RetryTiming,
    Rule,
    Situation,
    Verdict,
)
from opensvc_hb.core.rules.state_groups import IDLE, OFFERING
from opensvc_hb.core.rules.table import decide, strictest_rule
from opensvc_hb.core.services import last_run, start_order, target_sync
from opensvc_hb.core.services.split_brain import (
    goes_first,
    note_launch,
    precedence,
    reannounce_addresses,
    stop_as_loser,
)
from opensvc_hb.core.services.switchover import is_clean_on_peer, is_up_on_peer
from opensvc_hb.core.storage import reservations
from opensvc_hb.core.turn import Turn, cancel_restart, change_state, decision_inputs
from opensvc_hb.core.writers import disk_loss, next_start

_PROOF_PENDING = (ProofState.WANTED, ProofState.PENDING, ProofState.FENCE, ProofState.FENCING)
_PROOF_FAILED_RULES = (CLAIM_REFUSED, LEASE_WAIVED, NOT_FENCED)
_START_VERDICTS = (Verdict.START, Verdict.OFFER, Verdict.CLAIM)
# For each verdict that stops an instance: the purpose, and the function that stops it.
_STOPS_BY_VERDICT: Mapping[Verdict, tuple[Purpose, Callable[[Turn, Instance, str, str], object]]] = {
    Verdict.END: (Purpose.LEASE, self_fencing.stop_for_lease),
    Verdict.YIELD: (Purpose.SPLIT_BRAIN, stop_as_loser),
    Verdict.STOP: (Purpose.TARGET, target_sync.stop_for_target),
}


def is_start_acked(offer: Offer, incarnation: int, peer: Peer, now: float) -> bool:
    """Tell whether the peer has acknowledged our offer, recently enough to permit the start."""
    # One heartbeat of the peer must carry both the acknowledgement and the peer's states. The permission
    # lasts until `trusted_until`, because before that time the peer cannot have declared us dead.
    return (
        peer.table_current
        and offer.incarnation == incarnation
        and peer.ack.sequence >= offer.sequence
        and now < peer.trusted_until
    )


def make_situation(state: NodeState, instance: Instance, peer: Peer, now: float) -> Situation:
    """Return the facts for the decision table about one service and one peer."""
    config = state.config
    service = config.services[instance.service]
    peer_entry = peer.table.get(instance.service)
    peer_state = peer_entry.state if peer_entry is not None else State.UNKNOWN
    offer = instance.next_start.offer
    switchover = instance.switchover
    may_take_over = peer.confirmed_dead or instance.next_start.takeover_requested
    same_nodes = lists_same_nodes(config, service, peer)
    same_order = same_nodes and len(config.nodes) <= 2  # whether both nodes surely rank each other alike
    role = Role.PRIMARY if goes_first(service, config.node, peer.node, same_nodes) else Role.SECONDARY
    own_situation = _local_situation(state, instance, now)
    situation = replace(
        own_situation,
        role=role,
        liveness=peer.liveness,
        peer=peer_state,
        settled=offer is not None and is_start_acked(offer, state.incarnation, peer, now),
        offer_matured=openha_peer.is_offer_mature(peer, instance, now),
        precedence=_precedence_over(state, instance, peer, same_order),
        maintenance=fencing.is_pinned_to_peer(state, peer, instance.service),
        manual=config.policies.takeover is TakeoverPolicy.ASK and not may_take_over,
        switching_over=peer.node == switchover.to and switchover.until is not None and now < switchover.until,
        disks=reservations.reservation_state(state, instance, peer),
        lease_loss=reservations.lease_loss(state, instance, now),
        app_health=ResourceHealth.MOVED if _is_up_only_on_peer(instance, peer) else own_situation.app_health,
        lease_expired=state.lease.is_expired,
        proof=_proof_against(state, service, peer, now),
        released=is_clean_on_peer(peer, instance.service),
        config_mismatch=peer.node in instance.uninformed or _has_config_mismatch(config, service, peer),
    )
    failure = instance.next_start.failure
    situation = _postpone_retry(situation, _would_preempt_disks(service, situation, peer))
    is_retry_due = failure is not None and failure.retry_at is not None and now >= failure.retry_at
    if situation.retry is RetryTiming.LATER and is_retry_due and _is_degraded_on(peer, instance.service):
        return replace(situation, retry=RetryTiming.DEGRADED_ON_PEER)
    return situation


def _proof_against(state: NodeState, service: Service, peer: Peer, now: float) -> ProofState:
    is_silent = peer.liveness is Liveness.UNKNOWN and not peer.confirmed_dead
    if is_silent and state.config.lacks_proof(service, [peer.node]):
        return ProofState.LACKING
    return fencing.fence_proof(state, peer, now)


def _is_degraded_on(peer: Peer, name: str) -> bool:
    """Tell whether a service runs on a peer with a resource that has failed, or with a check that fails."""
    entry = peer.table.get(name)
    if entry is None or peer.liveness is not Liveness.ALIVE:
        return False
    return bool(entry.failed_resources or (entry.state in UP and entry.failed_check))


def _precedence_over(state: NodeState, instance: Instance, peer: Peer, same_order: bool) -> Precedence:
    entry = peer.table.get(instance.service)
    if entry is None or not peer.table_current:  # an old table may date from before a partition
        return Precedence.NONE
    config = state.config
    service = config.services[instance.service]
    has_lease = renewal.uses_lease(state)
    return precedence(service, config.node, instance, peer.node, entry, same_order, peer.is_openha, has_lease)


def _is_up_only_on_peer(instance: Instance, peer: Peer) -> bool:
    """Tell whether a service is partly or fully down here, and fully up on a peer that reports it stopped."""
    is_down_here = instance.state is State.STARTED and instance.resources in (Avail.DOWN, Avail.MIXED)
    return is_down_here and is_up_on_peer(peer, instance.service)


def _has_config_mismatch(config: Config, service: Service, peer: Peer) -> bool:
    """Tell whether a peer with a different configuration may not know all nodes of a service."""
    # With only two nodes for the service, each knows the other, however their files differ.
    config_differs = peer.config_digest not in (b"", config.digest)
    return len(service.nodes) > 2 and config_differs and not peer.confirmed_dead


def _postpone_retry(situation: Situation, would_preempt: bool = False) -> Situation:
    """Postpone the retry of a failed start if the table forbids a start, or the retry `would_preempt`."""
    if situation.retry is not RetryTiming.DUE:
        return situation
    would_start = decide(replace(situation, own=State.STOPPED)).verdict in _START_VERDICTS
    return situation if would_start and not would_preempt else replace(situation, retry=RetryTiming.LATER)


def _would_preempt_disks(service: Service, situation: Situation, peer: Peer) -> bool:
    """Tell whether a retry would preempt the disks of a silent peer that may still run the service."""
    # One takeover may preempt the disks, but repeated retries would stop the peer's service again and again.
    is_proven_dead = situation.proof is not ProofState.NONE or peer.confirmed_dead
    return service.reserves and peer.liveness in OVERDUE and not is_proven_dead


def retry_blocker(state: NodeState, instance: Instance, now: float) -> str:
    """Return why the due retry of a failed start is blocked; "" if it is not."""
    if retry.retry_state(state, instance, now) is not RetryTiming.DUE:
        return ""
    rule = matching_rule(state, replace(instance, state=State.STOPPED), now)
    if rule.verdict not in _START_VERDICTS:
        return rule.sentence
    blocked = matching_rule(state, instance, now).verdict is Verdict.HOLD
    return "the silent peer may run it, and would lose its disks: confirm it dead if it is" if blocked else ""


_NO_PEER_SITUATION = Situation(State.UNKNOWN, Role.PRIMARY, Liveness.NOBODY, State.UNKNOWN)


def _local_situation(state: NodeState, instance: Instance, now: float) -> Situation:
    """Return the facts for the decision table if there is no peer."""
    by_target = target_sync.frozen_by_target(instance)
    service = state.config.services[instance.service]
    return replace(
        _NO_PEER_SITUATION,
        own=instance.state,
        stopping=is_stopping(state.phase),
        obstructed=bool(obstacle(service, instance)),
        app_health=_health_of(service, instance) if instance.health.failed_resources else ResourceHealth.FINE,
        all_up=instance.health.all_up,
        target=None if instance.target is None else instance.target.state,
        by_target=by_target,
        leased=not by_target or renewal.is_lease_valid(state, now) or not is_shared(state, instance.service),
        retry_requested=instance.next_start.retry_requested or target_sync.failed_while_off(instance),
        booted=instance.health.after_boot,
        # with no peer that has the service, no heartbeat will report on lost disks: count them as released
        disks=ReservationState.RELEASED if reservations.lost_disks(instance) else ReservationState.NO,
        duplicate=duplicate_node.duplicate_state(state),
        restored=state.run_time.is_restored and is_shared(state, instance.service),
        refused=bool(refusal(state, instance.service)),
        retry=retry.retry_state(state, instance, now),
        standby=state.in_standby(),
        stranded=state.in_standby() and no_peer_can_run(state, instance.service, now),
    )


def unmonitored_problems(service: Service, instance: Instance) -> tuple[ResourceStatus, ...]:
    """Return the problem reports of a running instance that the resource monitor does not handle."""
    if instance.health.force_started:
        return instance.health.failed_resources
    monitored_rids = {resource.rid for resource in service.monitoring.resources}
    return tuple(report for report in instance.health.failed_resources if report.rid not in monitored_rids)


def _health_of(service: Service, instance: Instance) -> ResourceHealth:
    statuses = {report.status for report in unmonitored_problems(service, instance)}
    if not statuses:
        return ResourceHealth.FINE
    return ResourceHealth.DOWN if Status.DOWN in statuses else ResourceHealth.UNKNOWN


def matching_rule(state: NodeState, instance: Instance, now: float) -> Rule:
    """Return the row of the decision table that applies to an instance now."""
    # With several peers the most restrictive row counts. If that row allows a start, another node may still
    # go first.
    is_multi_node = len(state.config.nodes) > 2
    rules: list[Rule] = []
    for peer in rivals(state, instance):
        rule = decide(make_situation(state, instance, peer, now))
        rules.append(_with_node_name(rule, peer.node) if is_multi_node else rule)
    if not rules:
        rules.append(decide(_postpone_retry(_local_situation(state, instance, now))))
    rule = strictest_rule(rules)
    if rule.verdict not in _START_VERDICTS or instance.next_start.ignores_relations:
        return rule
    block_rule = relation_rule(state, instance, now)
    if block_rule is not None:
        # That row advises --force, which cannot replace a claim. A refused claim names the real obstacle.
        is_futile = rule.verdict is Verdict.CLAIM and _would_refuse_claim(state, block_rule.peer)
        return rule if is_futile else block_rule
    if instance.state in IDLE:
        prior_peer = start_order.preceding_peer(state, instance, now)
        if prior_peer is not None:
            rule = decide(replace(make_situation(state, instance, prior_peer, now), peer_first=True))
            own_unmet_prefs, peer_unmet = (
                unmet_preferences(state, instance.service, node)
                for node in (state.config.node, prior_peer.node)
            )
            if rule.when.peer_first and peer_unmet < own_unmet_prefs:
                rule = replace(rule, id=PREFERS_PEER.id, statement=PREFERS_PEER.statement, is_relation=True)
            error = instance.health.missing_prerequisite
            if rule.when.peer_first and error:
                sentence = f"{prior_peer.node} may start it first, because this node has an error ({error})"
                return replace(rule, statement=sentence)
            if rule.when.peer_first and interrupted_run.first_node(instance) == prior_peer.node:
                sentence = f"{prior_peer.node} ran it before the outage, so this node waits one timeout"
                return replace(rule, statement=sentence)
            return _with_node_name(rule, prior_peer.node)
    return rule


def _would_refuse_claim(state: NodeState, node: str) -> bool:
    """Tell whether a node was not heard since our start, and its lease cannot be claimed now."""
    peer = state.peers.get(node)
    if peer is None or peer.liveness is not Liveness.WAITING or state.config.fenced:
        return False
    return waiver.is_waived(state, peer) or bool(slot_problem(peer))


def _with_node_name(rule: Rule, node: str) -> Rule:
    """Return a rule whose sentence names the other node instead of "the peer"."""
    name = node if rule.when.lease_loss is None else "another node"  # any peer may have taken our lease
    return replace(rule, peer=name)


def apply_verdict(turn: Turn, name: str) -> None:
    """Evaluate one service with the decision table, and carry out the verdict."""
    instance = turn.instances[name]
    if not instance.verified:
        return
    if instance.next_start.awaits_place:  # if the rules still permit the start, it waits again
        instance = turn.put_quiet(next_start.await_place(instance, is_waiting=False))
    rule = matching_rule(turn.current(), instance, turn.now)
    if turn.state.phase is Phase.VERIFYING and rule.verdict not in (Verdict.END, Verdict.YIELD):
        return  # other verdicts wait until all services are probed
    if rule.verdict is Verdict.YIELD:
        instance = note_launch(instance)
    if rule.verdict in _STOPS_BY_VERDICT:
        self_fencing.cancel_and_stop(turn, instance, rule.sentence, rule.id, *_STOPS_BY_VERDICT[rule.verdict])
        return
    if instance.action is not None:
        if rule.verdict is Verdict.KEEP:
            cancel_restart(turn, instance, Verb.HOLD)  # as for a hold that is typed on this node
        return
    if instance.disk_loss.unsure_until is not None:
        if reservations.is_heard_since_loss(turn.current(), instance):
            instance = turn.put_quiet(disk_loss.distrust_heartbeats(instance, None))
        elif rule.verdict is Verdict.LIFT and rule.when.disks is ReservationState.TAKEN:
            return
    if instance.next_start.paused_until is not None:
        is_paused = turn.now < instance.next_start.paused_until
        if is_paused and rule.verdict in _START_VERDICTS:
            return
        if not is_paused or not _gives_way(turn, instance, rule):  # the peer may still withdraw its offer
            instance = turn.put_quiet(next_start.pause(instance, None))
    if rule.verdict is Verdict.START:
        start(turn, instance, rule.sentence, rule.id)
        if name not in turn.config.relations.neighbours:
            turn.dirty.discard(name)  # the service has just been started: no need to evaluate it again
    elif rule.verdict is Verdict.KEEP:
        target_sync.freeze_for_target(turn, instance, rule)
    elif rule.verdict is Verdict.LIFT:
        target_sync.lift_freeze(turn, instance, rule)
    elif rule.verdict is Verdict.RECOGNISE:
        change_state(turn, instance, State.STARTED, rule.sentence, rule.id)
    elif rule.verdict is Verdict.OFFER:
        request_start(turn, instance, rule.sentence, rule.id)
    elif rule.verdict is Verdict.WITHDRAW:
        _withdraw(turn, instance, rule)
    elif rule.verdict is Verdict.CLAIM:
        _claim_or_fence(turn, instance)
        _note_block(turn, turn.instances[name], rule)
    else:
        if rule.allows_changes:
            instance = last_run.renumber_run(turn, instance)
        instance = _end_blocked_order(turn, instance, rule)
        _note_block(turn, start_order.defer_start(turn, instance) if rule.when.peer_first else instance, rule)


def _withdraw(turn: Turn, instance: Instance, rule: Rule) -> None:
    """Withdraw an offer. If it gives way to a peer's offer, the next one waits for a beat."""
    # While our store is slow, the peer reads our offer as UNKNOWN, and withdraws too. Without the pause both
    # nodes would offer and withdraw as fast as the network allows, and neither would start.
    if _gives_way(turn, instance, rule):
        instance = next_start.pause(instance, turn.now + turn.config.beat_interval_s)
    change_state(turn, instance, State.STOPPED, rule.sentence, rule.id)


def _gives_way(turn: Turn, instance: Instance, rule: Rule) -> bool:
    """Tell whether a peer that goes first has made an offer, or may be storing one."""
    if rule.when.peer == OFFERING:
        return True
    state = turn.current()
    for peer in rivals(state, instance):
        may_be_storing = peer.liveness is Liveness.ALIVE and peer.state_of(instance.service) is State.UNKNOWN
        if may_be_storing and make_situation(state, instance, peer, turn.now).role is Role.SECONDARY:
            return True
    return False


def _end_blocked_order(turn: Turn, instance: Instance, rule: Rule) -> Instance:
    """If an operator's start waited for a proof and a row now forbids the start, refuse that order."""
    ends_by_itself = rule.when.proof is ProofState.EARLY or rule.when.peer_first or rule.delays_start
    if rule.verdict is not Verdict.HOLD or ends_by_itself:
        return instance
    has_unused_consent = instance.next_start.takeover_requested and not instance.pending
    if has_unused_consent or claim.awaits_start(instance):
        return claim.refuse_start_order(turn, instance, rule.sentence)
    return instance


def _claim_or_fence(turn: Turn, instance: Instance) -> None:
    """Claim the lease of, or fence, the first peer that blocks the start; other peers follow later."""
    state = turn.current()
    for peer in rivals(state, instance):
        rule = decide(make_situation(state, instance, peer, turn.now))
        if rule.verdict is Verdict.CLAIM:
            (fencing.order_power_off if rule.when.proof is ProofState.FENCE else claim.begin)(turn, peer.node)
            return


def _note_block(turn: Turn, instance: Instance, rule: Rule) -> None:
    """Record the row that blocks a service; journal a new row if it is an alarm or prevents a start."""
    if rule.when.precedence is Precedence.HIGHER and not instance.contested:
        instance = turn.put(replace(instance, contested=True))
    if rule.wait is not None and rule.id not in dict(instance.next_start.waits_for):
        wait_until = turn.now + relation_wait_s(turn.config, instance.service, rule.wait)
        instance = turn.put_quiet(next_start.wait_for(instance, rule.id, wait_until))
    elif rule.ends_start_waits and rule.id != instance.holding_rule_id:
        instance = next_start.clear_start_waits(instance)
    # A retried claim is not journaled again until its result changes.
    is_retry = rule.when.proof in _PROOF_PENDING and instance.holding_rule_id in _PROOF_FAILED_RULES
    rule_key = (
        f"{rule.id} alarm" if rule.is_relation and rule.alarm else rule.id
    )  # journal it again as an alarm
    if rule_key != instance.holding_rule_id and not is_retry:
        instance = turn.put_quiet(replace(instance, holding_rule_id=rule_key))
        if rule.verdict is Verdict.HOLD and (rule.alarm or instance.state in (State.STOPPED, State.UNKNOWN)):
            entry_kind = "alarm" if rule.alarm else "hold"
            problems_text = summary(unmonitored_problems(turn.config.services[instance.service], instance))
            if rule.when.obstructed:
                problems_text = obstacle(turn.config.services[instance.service], instance)
            message = f"stays {instance.state.name}{f': {problems_text}' if problems_text else ''}"
            journal_inputs = decision_inputs(turn, instance)
            turn.journal(instance.service, entry_kind, message, rule.sentence, rule.id, journal_inputs)
    reannounce_addresses(turn, instance)


def request_start(turn: Turn, instance: Instance, reason: str, rule: str) -> None:
    """Announce START_READY, stamped with the sequence of this turn's beat."""
    offer = Offer(turn.state.incarnation, turn.next_sequence, turn.now)
    change_state(turn, next_start.with_offer(instance, offer), State.START_READY, reason, rule)


def next_epoch(instance: Instance, is_takeover: bool) -> int:
    """Return the epoch for a start; a takeover skips one, which the silent peer may have used."""
    return max(instance.epoch, instance.highest_epoch) + (2 if is_takeover else 1)


def start(turn: Turn, instance: Instance, reason: str, rule: str) -> None:
    """Start a service with a new highest epoch, which is stored before STARTING is announced."""
    # The decision table has obtained all proofs against silent peers by now. But if this node's own lease has
    # expired and is not renewed yet, wait for the next heartbeat: the guardian would stop the service at
    # once. So it would if a new daemon never got its first lease.
    if renewal.lacks_lease(turn.current(), replace(instance, state=State.STARTING), turn.now):
        turn.put_quiet(next_start.pause(instance, turn.now + turn.config.beat_interval_s))
        return
    starts_from = turn.state.duplicates.starts_from
    if starts_from is not None and turn.now < starts_from:  # a duplicate node may yet appear in our slot
        turn.put_quiet(next_start.pause(instance, starts_from))
        return
    if not start_pace.take_place(turn, instance):
        return
    service = turn.config.services[instance.service]
    possible_owners = rivals(turn.current(), instance)
    new_epoch = next_epoch(instance, any(peer.liveness in OVERDUE for peer in possible_owners))
    instance = replace(instance, epoch=new_epoch, highest_epoch=new_epoch)
    peer_entries = [peer.table[service.name] for peer in possible_owners if service.name in peer.table]
    _, last_digest = max(((entry.epoch, entry.file_digest) for entry in peer_entries), default=(0, ""))
    instance = next_start.await_service_file(instance, "" if last_digest == service.file else last_digest)
    instance = change_state(turn, instance, State.STARTING, reason, rule)
    deadline = _start_deadline(turn, possible_owners)
    turn.run(instance, ActionVerb.START, Purpose.RULE, State.STARTED, service.start_limit_s, deadline)


def _start_deadline(turn: Turn, peers: Sequence[Peer]) -> float | None:
    """Return when the permission to start expires; None if it never does."""
    # The daemon rechecks this deadline just before the start, since saving the state may take long.
    deadlines = []
    for peer in peers:
        if peer.liveness is Liveness.ALIVE:
            deadlines.append(peer.trusted_until)
        elif peer.liveness is Liveness.LEFT and peer.left_until is not None:
            deadlines.append(peer.left_until)
        elif peer.liveness in OVERDUE and not peer.confirmed_dead:
            # Silence permits a start only briefly: a beat of a returned peer may be waiting in the queue.
            claim_deadline = claim.claim_valid_until(turn.state, peer)
            silence_deadline = turn.now + PERMISSION_SHARE * turn.config.longest_timeout_s
            deadlines.append(silence_deadline if claim_deadline is None else claim_deadline)
    return min(deadlines, default=None)
