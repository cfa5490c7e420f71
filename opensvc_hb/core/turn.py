"""One turn of the core: the state being rewritten, and the effects asked for so far.

A turn handles one event or a batch of them at one `now`, then closes: at most one `Persist`
(before everything else), the journal and the actions in the order asked, at most one
`SendNow`, and the timer. The records are copied on first write, never changed in place.
"""

from __future__ import annotations

from typing import Any, Dict, FrozenSet, List, Mapping, Optional, Set, Tuple

from opensvc_hb.core import disk_loss, instance_health, next_start, pending_stop
from opensvc_hb.core import effects as fx
from opensvc_hb.core.config import Config, interval_within
from opensvc_hb.core.duplicate_check import call
from opensvc_hb.core.evidence import age_text, claim_evidence, lease_evidence
from opensvc_hb.core.guardian import CUT_SHARE, GuardOrder
from opensvc_hb.core.instance import HURRIED, Instance, Purpose, RunningAction, Waiting, has_let_go, obstacle
from opensvc_hb.core.journal_entry import NOTHING, Facts
from opensvc_hb.core.node_state import Liveness, NodeState, Peer, Phase, is_going
from opensvc_hb.core.owners import rivals
from opensvc_hb.core.records import replace
from opensvc_hb.core.snapshot import make_beat, remember_sent, stored
from opensvc_hb.core.states import FROZEN, RUNS, UNDER_WAY, WISHES, ActionVerb, State, Verb
from opensvc_hb.core.summarise import still_holds, summary_of
from opensvc_hb.core.summary import Summary
from opensvc_hb.core.takeover_candidates import TakeoverReadiness, candidates, goes_down, why_nobody
from opensvc_hb.errors import ExitCode

# A follower (a node that needs no lease) waits this many intervals for its next beat, so that it normally
# just answers the leader's. A timeout then has 8.5 of its beats instead of 9.5: the last is still in good
# time.
FOLLOWER_SHARE = 19 / 17

ANSWER_SHARE = 0.5  # a follower sends no prompt ack within this share of the interval after a beat

_OWN_QUESTIONS = frozenset({Purpose.ANNOUNCE, Purpose.LOOK, Purpose.MEND})
# Purposes of actions that only probe or announce a service whose state is known.
QUESTIONS = _OWN_QUESTIONS | {Purpose.FORCE_STOP}

ENDED_BY_GUARDIAN = frozenset({State.STARTED, State.STARTING, State.FROZEN_START})

# Phases in which nothing is decided, except stops that cannot wait.
UNDECIDED_PHASES = (Phase.BORN, Phase.VERIFYING, Phase.GONE)


class Turn:
    """The working copy of the state during one turn; all changes go through its methods."""

    def __init__(self, state: NodeState, now: float) -> None:
        self.state = state
        self.now = now
        # Digest of our table as it was before this turn.
        self.told_digest = b"" if state.summary is None else state.summary.digest
        self.instances: Mapping[str, Instance] = state.instances
        self.peers: Dict[str, Peer] = dict(state.peers)
        self.effects: List[fx.Effect] = []
        self.dirty: Set[str] = set()
        self.must_persist = False
        self.must_send = False
        self._changed: Optional[Dict[str, Instance]] = None
        self._next_id = state.next_id
        self._seen = self._seen_from = state

    # -- reading -----------------------------------------------------------------------

    @property
    def config(self) -> Config:
        return self.state.config

    @property
    def going(self) -> bool:
        """Whether this daemon is stopping, and therefore starts nothing."""
        return is_going(self.state.phase)

    @property
    def next_sequence(self) -> int:
        """The sequence of the next beat, which announces the changes of this turn."""
        return self.state.sequence + 1

    def seen(self) -> NodeState:
        """Return the node's state, including the changes made so far in this turn."""
        # Called often, so the view is cached; a changed instance changes the same mapping.
        seen = self._seen
        is_of_now = self._seen_from is self.state and seen.instances is self.instances
        if not is_of_now or seen.peers is not self.peers:
            self._seen_from = self.state
            self._seen = replace(self.state, instances=self.instances, peers=self.peers)
        return self._seen

    def summary(self) -> Summary:
        """Return the summary of the instances, including the changes made so far."""
        # The summary is tied to this mapping of instances, so later changes must go to a copy.
        summary = self.state.summary
        if summary is None or not still_holds(summary, self.state, self.instances):
            summary = summary_of(self.seen())
            self.update(summary=summary)
        self._changed = None
        return summary

    # -- writing -----------------------------------------------------------------------

    def put(self, instance: Instance) -> Instance:
        """Replace an instance, and re-evaluate it before the turn ends."""
        self.dirty.add(instance.service)
        return self.note(instance)

    def note(self, instance: Instance) -> Instance:
        """Replace an instance without re-evaluating it."""
        self._own_instances()[instance.service] = instance
        return instance

    def announce(self, instance: Instance) -> Instance:
        """Replace, store and announce an instance; peers read an entry only if its sequence has changed."""
        self.must_persist = self.must_send = True
        return self.put(replace(instance, state_sequence=instance.state_sequence + 1))

    def drop(self, name: str) -> Instance:
        return self._own_instances().pop(name)

    def _own_instances(self) -> Dict[str, Instance]:
        """Return a writable mapping of the instances, copied from the state on first use."""
        if self._changed is None or self.instances is not self._changed:
            self.instances = self._changed = dict(self.instances)
        return self._changed

    def put_peer(self, peer: Peer) -> Peer:
        self.peers[peer.node] = peer
        return peer

    def update(self, **changes: object) -> None:
        """Change fields of the node's state; the state is copied only if a value differs."""
        if any(getattr(self.state, name) is not value for name, value in changes.items()):
            self.state = replace(self.state, **changes)  # type: ignore[arg-type]  # names are checked there

    def all_dirty(self) -> None:
        """Re-evaluate every instance before the turn ends."""
        self.dirty.update(self.instances)

    def journal(
        self,
        service: str,
        kind: str,
        text: str,
        reason: str = "",
        rule: str = "",
        inputs: Tuple[Tuple[str, str], ...] = (),
        facts: Facts = NOTHING,
    ) -> None:
        self.effects.append(fx.Journal(service, kind, rule, text, reason, inputs, facts))

    def reply(self, command_id: Optional[int], code: ExitCode, text: str) -> None:
        """Answer an operator's command; do nothing if `command_id` is None."""
        if command_id is not None:
            self.effects.append(fx.Reply(command_id, code, text))

    def new_id(self) -> int:
        """Return an id that this daemon has not used yet."""
        number, self._next_id = self._next_id, self._next_id + 1
        return number

    def run(
        self,
        instance: Instance,
        verb: ActionVerb,
        purpose: Purpose,
        then: State,
        limit_s: float,
        begin_by: Optional[float] = None,
        **details: Any,  # further fields of `RunAction`
    ) -> Instance:
        """Order an action for an instance, which must not have one running."""
        assert instance.action is None, f"{instance.service} already has an action"
        name, action_id = instance.service, self.new_id()
        svcname = self.config.services[name].svcname
        details["at_once"] = verb is ActionVerb.STOP and purpose in HURRIED
        # if the service is already failing, a notice would only delay the move
        details["gives_notice"] = purpose is Purpose.HAND_OVER and not instance.health.failed_resources
        self.effects.append(fx.RunAction(name, svcname, action_id, verb, limit_s, begin_by, **details))
        return self.put(replace(instance, action=RunningAction(action_id, verb, purpose, then, self.now)))

    def drop_question(self, instance: Instance, stops: bool = False) -> Instance:
        """Cancel a running probe or announcement, because another action follows."""
        # If that action is certainly a stop (`stops`), it also replaces the probe of an operator's
        # `force-stop`.
        action = instance.action
        if action is None or action.purpose not in (QUESTIONS if stops else _OWN_QUESTIONS):
            return instance
        self.effects.append(fx.CancelAction(instance.service, action.action_id))
        if action.purpose is Purpose.FORCE_STOP:
            instance = pending_stop.request(instance, action.then)
        return self.put(replace(instance, action=None))

    def persist(self) -> None:
        """Store the state before anything of this turn is announced or done."""
        self.must_persist = True

    def send(self) -> None:
        """Announce the state at the end of this turn."""
        self.must_send = True

    def answer(self) -> None:
        """Acknowledge a peer's beat at once if this node is a follower and has not just sent a beat."""
        # A lease counts from the beat that was acknowledged. If the acknowledgement waited for the
        # follower's next beat, the lease would be older by up to an interval, a tenth of the timeout. The
        # leader lacks that time when its machine is stalled for a moment.
        pause_s = self._pause_s()
        if pause_s > self._interval_s():
            last_at = self.state.next_beat_at - pause_s
            if self.now >= last_at + ANSWER_SHARE * self._interval_s():
                self.send()

    # -- closing -----------------------------------------------------------------------

    def close(self) -> Tuple[NodeState, List[fx.Effect]]:
        """Return the new state and the effects of the turn, in the order to perform them."""
        self.update(instances=self.instances, peers=self.peers, next_id=self._next_id, last_at=self.now)
        self.update(summary=summary_of(self.state))
        out: List[fx.Effect] = []
        if self.must_persist:
            out.append(fx.Persist(stored(self.state)))
        out.extend(self.effects)
        due = self.now >= self.state.next_beat_at
        # Silence would let a peer start a service that the agent is still probing here. So one beat goes out
        # each interval, without the unverified services, which permits nothing.
        speaks = self.state.phase not in UNDECIDED_PHASES or (due and self.state.phase is Phase.VERIFYING)
        if self.state.look is not None:
            if due:
                out.append(fx.CallName(call(self.config)))
                self.update(next_beat_at=self.now + self._interval_s())
        elif self.must_send and speaks:
            out.append(self._send())
        elif due:
            self.update(next_beat_at=self.now + self._pause_s())
        return self.state, out

    def _pause_s(self) -> float:
        """Return the seconds until the next beat, if no event causes one earlier."""
        # A node that runs nothing which needs a lease, and hears a peer, follows that peer. The C program
        # leads nobody, since it acknowledges nothing and keeps no lease.
        leads = self.state.left_guarded or self.summary().guarded
        hears = any(p.liveness is Liveness.ALIVE and not p.is_legacy for p in self.peers.values())
        return self._interval_s() * (FOLLOWER_SHARE if hears and not leads else 1.0)

    def _interval_s(self) -> float:
        """Return the beat interval, shortened if a peer's timeout requires it."""
        # If a peer's monitor file still has shorter timeouts than ours, the peer would take us for dead.
        told = (p.longest_timeout_s for p in self.peers.values() if not p.confirmed_dead)
        return min([self.config.beat_interval_s, *(interval_within((t,)) for t in told if t > 0)])

    def _send(self) -> fx.SendNow:
        sequence = self.next_sequence
        self.update(
            sequence=sequence,
            sent=remember_sent(self.state.sent, sequence, self.now, self.config.longest_timeout_s),
            next_beat_at=self.now + self._pause_s(),
        )
        beat = make_beat(self.state)
        known = all(peer.ack.table_digest == beat.table_digest for peer in self.peers.values() if peer.heard)
        unheard = any(not peer.heard for peer in self.peers.values())
        return fx.SendNow(beat, with_table=unheard or not known)


def change_state(
    turn: Turn, instance: Instance, target: State, reason: str, rule: str = "", kind: str = "state"
) -> Instance:
    """Change an instance's state; store, journal and announce it, and answer waiting operators."""
    own = instance.state
    changed = turn.put(
        replace(
            instance,
            state=target,
            state_sequence=instance.state_sequence + 1,
            since=turn.now,
            freeze=instance.freeze if target in FROZEN else None,
            frozen_at=turn.next_sequence if target is State.FROZEN_START else None,
            excused=False,
            held_by="",
            pending_stop=pending_stop.in_state(instance, target),
            next_start=next_start.in_state(instance, target),
            disk_loss=disk_loss.in_state(instance, target),
            health=instance_health.in_state(instance, target),
        )
    )
    turn.journal(
        instance.service,
        kind,
        f"{own.name} -> {target.name}",
        reason,
        rule,
        decision_inputs(turn, changed),
        _facts(turn, own, changed),
    )
    turn.persist()
    turn.send()
    return _answer_waiting(turn, changed, reason)


def begin_stop(
    turn: Turn,
    instance: Instance,
    purpose: Purpose,
    then: State,
    reason: str,
    rule: str = "",
    kind: str = "state",
    checks_first: bool = False,
) -> None:
    """Begin to stop an instance, which then gets the state `then`."""
    verb = stop_verb(turn, instance, purpose)
    instance = change_state(turn, instance, State.STOPPING, reason, rule, kind)
    limit_s = turn.config.services[instance.service].stop_limit_s
    turn.run(instance, verb, purpose, then, limit_s, checks_first=checks_first and verb is ActionVerb.STOP)


def stop_verb(turn: Turn, instance: Instance, purpose: Purpose) -> ActionVerb:
    """Return STOP; or VERIFY if the guardian's time for a stop of this instance is over."""
    # That happens if the daemon was stalled or down. A stop would now run while the peer may start the
    # service, and might remove what belongs to the peer, such as an entry in a load balancer. The remains
    # of a failure may still be stopped on request.
    state, orders = turn.state, []
    is_ended = purpose is Purpose.LEASE or instance.state in {*ENDED_BY_GUARDIAN, State.STOPPING}
    if is_ended and state.guarded is not None and instance.service in dict(state.guarded.services):
        orders.append(state.guarded)
    if purpose is Purpose.LEASE and state.lease.until is not None:  # may precede the last order
        orders.append(GuardOrder(state.lease.until, counted_s(state)))
    return ActionVerb.VERIFY if any(turn.now >= each.at(CUT_SHARE) for each in orders) else ActionVerb.STOP


def counted_s(state: NodeState) -> float:
    """Return the timeout T by which the guardian counts."""
    timeout_s = state.config.longest_timeout_s
    return min(timeout_s, state.lease.timeout_s or timeout_s)


# The states in which a verb is done; the command exits 0 if one holds already. Not for `TARGET_VERBS`.
GOALS: Mapping[Verb, FrozenSet[State]] = {
    Verb.START: frozenset({State.STARTED}),
    Verb.STOP: frozenset({State.STOPPED, State.FROZEN_STOP}),
    Verb.FREEZE_STOP: frozenset({State.FROZEN_STOP}),
    Verb.FREEZE_START: frozenset({State.FROZEN_START}),
    Verb.UNFREEZE: frozenset({State.STOPPED, State.STARTED}),
    Verb.FORCE_START: frozenset({State.STARTED}),
    Verb.FORCE_STOP: frozenset({State.STOPPED}),
    Verb.SWITCH: frozenset(),
}


def _answer_waiting(turn: Turn, instance: Instance, reason: str) -> Instance:
    """Answer the waiting operators, unless the instance is still starting or stopping."""
    if instance.state in UNDER_WAY or not instance.waiting:
        return instance
    staying: List[Waiting] = []
    for waiter in instance.waiting:
        is_handed = has_let_go(instance) and instance.switchover.until is not None
        if waiter.verb is Verb.SWITCH and (is_handed or instance.switchover.request is not None):
            staying.append(waiter)  # a switch is done when the peer runs the service
            continue
        if waiter.verb in WISHES:
            staying.append(waiter)  # answered when all nodes have reached the target
            continue
        # A force-stopped service may stay frozen because another node has its disks.
        is_away = waiter.verb is Verb.FORCE_STOP and instance.state is State.FROZEN_STOP
        done = instance.state in GOALS[waiter.verb] or is_away
        code = ExitCode.DONE if done else ExitCode.FAILED
        meanwhile = f"{waiter.meanwhile}; " if waiter.meanwhile else ""
        text = f"{instance.service}: {instance.state.name}: {meanwhile}{reason}"
        if waiter.verb is Verb.STOP and instance.state is State.STOPPED:
            text += f"; {_comes_back(turn, instance)}"
        elif waiter.verb is Verb.FREEZE_STOP and instance.state is State.FROZEN_STOP:
            nobody = goes_down(turn.seen(), instance.service)
            text += f"; nobody takes it now: {nobody}" if nobody else ""
        turn.reply(waiter.command_id, code, text)
    return turn.put(replace(instance, waiting=tuple(staying)))


def _comes_back(turn: Turn, instance: Instance) -> str:
    """Return a note on where a stopped service will start again, and how to prevent that."""
    name = instance.service
    lacks = obstacle(turn.config.services[name], instance) or instance.health.missing_prerequisite
    found = candidates(turn.seen(), name)
    others = " or ".join(each.node for each in found if each.taker is TakeoverReadiness.READY)
    if not others and lacks:
        return f"it starts nowhere now: here {lacks}; {why_nobody(turn.seen(), name)}"
    if not others:
        return f"it may start here again at once; to keep it off: hbmgr off {name}"
    return (
        f"it may start again at once, here or on {others}; to keep it off: hbmgr off {name}; "
        f"to move it: hbmgr switch {name}"
    )


def _facts(turn: Turn, before: State, instance: Instance) -> Facts:
    """Return the journal facts of a state change; for a takeover they name the silent node."""
    target = instance.state
    for node in turn.config.services[instance.service].nodes if target is State.STARTING else ():
        peer = turn.peers.get(node)
        had_it = peer is not None and peer.state_of(instance.service) in RUNS
        if peer is not None and had_it and peer.liveness is not Liveness.ALIVE:
            return Facts(node, "", before.name, target.name, silent_s(peer, turn.now))
    return Facts(before=before.name, after=target.name)


def silent_s(peer: Peer, now: float) -> Optional[float]:
    """Return the age of a peer's newest beat; None if none was ever heard."""
    heard = [link.heard_at for link in peer.links.values() if link.heard_at is not None]
    return round(max(0.0, now - max(heard)), 3) if heard else None


def decision_inputs(turn: Turn, instance: Instance) -> Tuple[Tuple[str, str], ...]:
    """Return the inputs of a decision: epochs, peers' states, age of the last beat per link."""
    inputs = [("epoch", str(instance.epoch))]
    for peer in rivals(turn.seen(), instance):
        node, entry = peer.node, peer.table.get(instance.service)
        inputs.append((node, peer.liveness.value))
        inputs.append((f"{node} state", entry.state.name if entry else State.UNKNOWN.name))
        if entry:
            inputs.append((f"{node} epoch", str(entry.epoch)))
        inputs.extend(
            (f"last beat {link.link_id}", age_text(link.heard_at, turn.now)) for link in peer.links.values()
        )
        inputs.extend(claim_evidence(peer, turn.now))
    inputs.extend(lease_evidence(turn.state, turn.now))
    return tuple(inputs)
