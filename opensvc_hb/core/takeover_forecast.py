"""Asks the rules whether a service would start here, if the node that runs it lost its power now.

The real rules answer (`negotiation.matching_rule`), on a copy of the state in which that node is dead. All
services of that node are placed together, because one may need or exclude another.

Pure, and decides nothing. Called by the daemon's verdict, and by the simulator.
"""

import enum
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from opensvc_hb.core.lease.renewal import uses_lease
from opensvc_hb.core.lease.waiver import is_waived
from opensvc_hb.core.model.instance import Instance, NextStart, Switchover, obstacle
from opensvc_hb.core.model.node_state import OVERDUE, Claim, Liveness, NodeState, Peer, Phase
from opensvc_hb.core.model.relations import NEEDS, RelationKind
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import FROZEN_BY_AGENT, TRANSITIONAL, UP, State, Status
from opensvc_hb.core.queries.health import CHECK_RESULTS
from opensvc_hb.core.queries.owners import listed_peers, rivals
from opensvc_hb.core.queries.relations import nodes_in, unmet
from opensvc_hb.core.queries.remedy import retry_verb
from opensvc_hb.core.queries.silence_times import slot_problem
from opensvc_hb.core.rules.situation import ProofState, Rule, Verdict
from opensvc_hb.core.services.negotiation import matching_rule
from opensvc_hb.core.services.resource_monitor import FROZEN_BY_MONITOR
from opensvc_hb.core.services.split_brain import BY_SPLIT_BRAIN
from opensvc_hb.core.services.start_order import preceding_peer
from opensvc_hb.core.storage.reservations import BY_FOREIGN_HOST, BY_WATCH
from opensvc_hb.core.writers.next_start import with_last_error

_START_VERDICTS = (Verdict.START, Verdict.OFFER, Verdict.CLAIM)
_FREEZES_BY_FAULT = (FROZEN_BY_MONITOR, BY_SPLIT_BRAIN, BY_WATCH, BY_FOREIGN_HOST)


class Readiness(enum.Enum):
    """Whether a node would take a service over."""

    READY = "ready"
    NOT_READY = "not ready"
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class Answer:
    """The readiness of one node for one service."""

    readiness: Readiness
    cause: str = ""  # why the node is not ready, as a sentence that names the node
    fix: str = ""  # the command to run on that node
    is_chosen: bool = False  # whether the cause is a person's order or declaration
    needs: tuple[str, ...] = ()  # the services that would have to start on that node first


READY = Answer(Readiness.READY)


def not_ready(cause: str, fix: str = "") -> Answer:
    return Answer(Readiness.NOT_READY, cause, fix)


def chosen(cause: str, fix: str = "") -> Answer:
    return Answer(Readiness.NOT_READY, cause, fix, is_chosen=True)


def unknown(cause: str, fix: str = "") -> Answer:
    return Answer(Readiness.UNKNOWN, cause, fix)


def forecast_takeovers(
    state: NodeState,
    now: float,
    can_power_off: Mapping[str, bool],
    earlier: Mapping[str, Answer] | None = None,
) -> dict[str, Answer]:
    """Return this node's answer for each service with another node.

    `can_power_off` has the last answer of each peer's fence devices. A service that runs here may keep
    its `earlier` answer, because no verdict uses that answer before the service has moved.
    """
    names = [name for name in state.instances if listed_peers(state, name)]
    if state.phase is not Phase.RUNNING:
        return dict.fromkeys(names, unknown(f"the daemon of {state.config.node} is {state.phase.value}"))
    answers: dict[str, Answer] = {}
    for peer in state.peers.values():
        its_services = [name for name, entry in peer.table.items() if entry.state in UP]
        if its_services and peer.liveness in (Liveness.ALIVE, Liveness.ONE_WAY, Liveness.RESTARTING):
            answers.update(_Takeover(state, peer, its_services, now, can_power_off).play())
    unanswered = (state.instances[name] for name in names if name not in answers)
    if earlier is not None and all(instance.state is State.STARTED for instance in unanswered):
        return {**earlier, **answers}
    # The other services are judged as if a peer ran them. So the peers have an answer when a move ends.
    for peer in sorted(state.peers.values(), key=lambda peer: peer.liveness is not Liveness.ALIVE):
        rest = [
            name for name in names if name not in answers and peer.node in state.config.services[name].nodes
        ]
        if rest:
            its_services = [name for name, entry in peer.table.items() if entry.state in UP]
            in_advance = _Takeover(state, peer, {*rest, *its_services}, now, can_power_off).play()
            answers = {**in_advance, **answers}
    return answers


class _Takeover:
    """The takeover of these services from one peer, on a copy of the state."""

    def __init__(
        self,
        state: NodeState,
        dead: Peer,
        names: Collection[str],
        now: float,
        can_power_off: Mapping[str, bool],
    ) -> None:
        self._real = state
        self._node = state.config.node
        self._dead_node = dead.node
        self._now = now
        self._can_power_off = can_power_off
        self._waiting = sorted(names)
        self._answers: dict[str, Answer] = {}
        self._started_here: set[str] = set()
        self._instances = dict(state.instances)
        for name in self._instances.keys() & names:
            self._instances[name] = _as_spare(self._instances[name])
        claim = Claim(now, now, written_at=now, succeeded=True)
        self._peers = {**state.peers, dead.node: replace(dead, liveness=Liveness.UNKNOWN, claim=claim)}
        # The copy shares the two dictionaries above, in which each placement is entered.
        self._state = replace(state, instances=self._instances, peers=self._peers, summary=None)

    def play(self) -> dict[str, Answer]:
        """Place one service after the other, until no further one can start."""
        while True:
            still_waiting = [name for name in self._waiting if not self._place(name)]
            if still_waiting == self._waiting:
                break
            self._waiting = still_waiting
        for follower in self._waiting:
            for relation in self._state.config.relations.named(follower, RelationKind.WITH):
                if relation.other in self._started_here:
                    answer = self._answers[follower]
                    cause = f"its follower {follower} would not start: {answer.cause}"
                    self._answers[relation.other] = replace(answer, cause=cause)
        for name in self._started_here:
            self._doubt_if_leader_leaves(name)
        return self._answers

    def _doubt_if_leader_leaves(self, name: str) -> None:
        """A follower is not ready here if the takeover drives away a service that it follows."""
        relations = self._state.config.relations
        for leader in relations.named(name, RelationKind.WITH):
            for avoided in relations.named(leader.other, RelationKind.APART):
                if avoided.other in self._started_here and self._answers[name].readiness is Readiness.READY:
                    cause = f"it follows {leader.other}, which must leave when {avoided.other} starts there"
                    self._answers[name] = unknown(cause)

    def _place(self, name: str) -> bool:
        """Record this node's answer; tell whether the service starts here or on another peer."""
        instance = self._instances.get(name)
        if instance is None:
            return self._start_on_any_peer(name)
        rule = matching_rule(self._state, instance, self._now)
        answer = self._answer(instance, rule)
        self._answers[name] = answer
        if answer.readiness is Readiness.NOT_READY:
            return self._start_on_any_peer(name)
        if not _would_start(rule):
            return False
        earlier_peer = preceding_peer(self._state, instance, self._now)
        if earlier_peer is not None:
            self._start_on_peer(name, earlier_peer)
        else:
            self._instances[name] = replace(instance, state=State.STARTED)
            self._started_here.add(name)
        return True

    def _start_on_any_peer(self, name: str) -> bool:
        """Start a service that others wait for on a peer. That peer's own answer says whether it can."""
        graph = self._state.config.relations
        is_awaited = any(graph.names(other, name, *RelationKind) for other in graph.neighbours.get(name, ()))
        if is_awaited:
            for peer in self._peers.values():
                is_spare = peer.liveness is Liveness.ALIVE and peer.state_of(name) is State.STOPPED
                if is_spare and not peer.table[name].problem and not unmet(self._state, name, peer.node):
                    self._start_on_peer(name, peer)
                    return True
        return False

    def _start_on_peer(self, name: str, peer: Peer) -> None:
        if name in self._state.config.relations.neighbours:  # no rule asks where any other service runs
            entry = replace(peer.table[name], state=State.STARTED)
            self._peers[peer.node] = replace(peer, table={**peer.table, name: entry})

    def _answer(self, instance: Instance, rule: Rule) -> Answer:
        if not instance.verified or instance.state is State.UNKNOWN:
            return unknown(f"whether it runs on {self._node} is not known")
        if not _would_start(rule):
            return self._refusal(instance, rule)
        doubt = self._missing_proof(instance) or _unfitness(self._real, instance)
        if doubt is not None:
            return doubt
        needs: set[str] = set()
        for relation in self._state.config.relations.named(instance.service, *NEEDS):
            if relation.other in self._started_here:
                needs.update((relation.other, *self._answers[relation.other].needs))
        return replace(READY, needs=tuple(sorted(needs)))

    def _refusal(self, instance: Instance, rule: Rule) -> Answer:
        """Put the row that forbids the start into words that hold on each node."""
        name = instance.service
        node = self._node
        service = self._state.config.services[name]
        by_rule = f"on {node}: {rule.sentence}"
        if rule.is_passing:
            return unknown(by_rule)
        frozen_by = instance.freeze.who if instance.freeze is not None else ""
        is_fault = frozen_by in _FREEZES_BY_FAULT
        # An installed agent's `freeze` is also an order to us, and only its `thaw` ends both freezes.
        has_flag = instance.state is State.FROZEN_STOP and name in (self._real.frozen_in_agent or ())
        if frozen_by == FROZEN_BY_AGENT or (has_flag and not is_fault):
            return chosen(f"it is frozen in the agent of {node}", f"svcmgr -s {service.svcname} thaw")
        if instance.state is State.FROZEN_STOP:
            return (not_ready if is_fault else chosen)(f"it is frozen on {node}", f"hbmgr unfreeze {name}")
        if instance.state in (State.START_FAILED, State.STOP_FAILED):
            return not_ready(f"it is {instance.state.name} on {node}", f"hbmgr {retry_verb(instance)} {name}")
        if rule.when.standby:
            return chosen(f"{node} is in maintenance mode", f"hbmgr online {node}")
        if rule.when.manual:
            return chosen(f"{node} waits for a person, because its hb.conf has takeover = ask")
        if rule.when.proof is ProofState.LACKING:
            remedy = "add a heartbeat disk or fence devices, or reserve the disk"
            return not_ready(f"{node} waits for a person, because its shared disk has no guard: {remedy}")
        if rule.when.obstructed:
            return not_ready(f"{node} cannot start it: {obstacle(service, instance)}")
        if rule.when.maintenance or rule.when.target or instance.state is State.FROZEN_START:
            return chosen(by_rule)
        return self._unmet_relation(name) or not_ready(by_rule)

    def _unmet_relation(self, name: str) -> Answer | None:
        relation = unmet(self._state, name, self._node)
        if relation is None:
            return None
        other = relation.other
        line = f"{relation.kind.value} = {other}" + (f"@{relation.node}" if relation.node else "")
        if relation.kind is RelationKind.APART:
            return chosen(f"{line} keeps it from {self._node}")
        cause = f"{self._node} would wait for {line}"
        other_instance = self._instances.get(other)
        is_down = not nodes_in(self._real, other, UP | TRANSITIONAL)
        if is_down and other_instance is not None:
            return not_ready(f"{cause}, which runs nowhere", f"hbmgr on {other}")
        if is_down:
            return not_ready(f"{cause}, which runs nowhere: start it, or correct its name")
        if nodes_in(self._real, other, TRANSITIONAL):
            return unknown(f"{cause}, which is starting or stopping")
        place = " and ".join(nodes_in(self._state, other)) or "no node"
        return not_ready(f"{cause}, which would run on {place} without {self._dead_node}")

    def _missing_proof(self, instance: Instance) -> Answer | None:
        """Return why this node could not prove a silent node dead; None if its guards answer."""
        config = self._real.config
        for peer in rivals(self._state, instance):
            if peer.liveness not in OVERDUE or peer.confirmed_dead:
                continue
            service = config.services[instance.service]
            entry = peer.table.get(instance.service)
            if entry is not None and entry.locks_out and not service.reserves:
                cause = f"{self._node} could not write to the disk that {peer.node} reserves"
                return not_ready(cause, f"hbmgr protect {service.svcname}")
            lease_problem = _lease_problem(self._real, self._real.peers[peer.node], self._now)
            if lease_problem is not None:
                return lease_problem
            if peer.node not in config.fenced:
                if instance.service in config.replicated and not uses_lease(self._real):
                    return not_ready(f"its replicated disk needs etcd or a fence device for {peer.node}")
            elif config.has_lease_level and peer.config_digest == config.digest:
                continue
            elif peer.node not in self._can_power_off:
                return unknown(f"the fence devices of {peer.node} have not answered {self._node} yet")
            elif not self._can_power_off[peer.node]:
                return not_ready(f"{self._node} could not power {peer.node} off")
        return None


def _as_spare(instance: Instance) -> Instance:
    """Return an instance as it would be on a spare node, without what a move leaves behind."""
    is_active = instance.state is State.STARTED or instance.state in TRANSITIONAL
    state = State.STOPPED if is_active else instance.state
    spare = replace(instance, state=state, next_start=NextStart(), switchover=Switchover())
    return with_last_error(spare, instance.next_start.last_error)


def _would_start(rule: Rule) -> bool:
    """Tell whether a row starts the service here, at the latest when a better node has had its turn."""
    return rule.verdict in _START_VERDICTS or bool(rule.when.peer_first)


def _lease_problem(state: NodeState, peer: Peer, now: float) -> Answer | None:
    """Return why a claim of a peer's lease would fail: it needs that peer's slot, and our own."""
    if not uses_lease(state):
        return None
    node = state.config.node
    timeout_s = state.config.longest_timeout_s
    is_early = now < max(state.started_at, peer.heard_since) + timeout_s
    answer_of = unknown if is_early else not_ready
    if state.last_write is None or now > state.last_write.verified_at + timeout_s:
        return answer_of(
            f"{node} does not write its heartbeat area on {state.config.lease_links[node].device}"
        )
    link = state.config.lease_links[peer.node]
    is_slot_read = not slot_problem(peer) if peer.liveness in OVERDUE else peer.links[link.id].up
    if not is_slot_read:
        return answer_of(f"{node} does not read the heartbeat area of {peer.node} on {link.device}")
    if is_waived(state, peer):
        return not_ready(
            f"{peer.node} may run without a lease, because {node} was offline or was confirmed dead"
        )
    if peer.liveness not in OVERDUE and not peer.ack.sequence:  # it may still hold such a confirmation
        return unknown(f"{peer.node} has not heard {node} yet")
    return None


def _unfitness(state: NodeState, instance: Instance) -> Answer | None:
    """Return why a start that the rules permit may not serve a client; None if the core knows no reason."""
    node = state.config.node
    health = instance.health
    if state.degraded_reason:
        return not_ready(f"starts may fail on {node}: {state.degraded_reason}")
    if health.missing_prerequisite:
        return not_ready(f"{node} cannot start it: {health.missing_prerequisite}")
    if health.failed_check:
        return not_ready(f"on {node} {health.failed_check}")
    if instance.next_start.last_error is not None:
        return not_ready(f"its last start on {node} failed")
    death = instance.monitored.first_minute.error
    if death is not None:
        fix = f"hbmgr retry {instance.service}"
        return not_ready(f"it died on {node} within a minute of its start ({death})", fix)
    results = {check.rid: check for check in health.checks}
    for rid in state.config.services[instance.service].required_checks:
        if rid not in results:
            return unknown(f"on {node} {rid} has not run yet")
        if results[rid].status is not Status.UP:
            return unknown(f"on {node} {rid} {CHECK_RESULTS[results[rid].status]} ({results[rid].detail})")
    return None
