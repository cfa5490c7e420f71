"""Rows about relations between services. They are asked only if the table would begin a start."""

from __future__ import annotations

from typing import Optional

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.model.edge import has_not_run
from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer
from opensvc_hb.core.model.relations import SOFT, Relation, RelationKind
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import PERMISSIVE, RUNNING, TRANSITIONAL, State
from opensvc_hb.core.model.target import TargetState
from opensvc_hb.core.queries.groups import moving_parent, newest_target, with_followers
from opensvc_hb.core.queries.owners import listed_peers
from opensvc_hb.core.queries.relations import describe, nodes_in, unmet
from opensvc_hb.core.queries.takeover_candidates import could_take, unproven_check
from opensvc_hb.core.rules.situation import Condition, Rule, Verdict

RULE_SENTENCES = {
    "R1": "it waits until its parent is up",
    "R2": "it starts only where the service that it follows is up",
    "R3": "it does not start next to a service that it must avoid",
    "R4": "the other service chooses its node first, so this one waits one timeout",
    "R5": "its soft relations prefer {peer}, so this node waits one timeout",
    "R6": "a relation no longer allows the start, so the offer is withdrawn",
    "R9": "an operator has forced one start without regard to its relations",
    "R14": "it waits until a parent that moves has stopped",
    "R15": "the best node is not known yet: it waits for a first check, or until all nodes know its target",
}
_RULE_ID_BY_KIND = {RelationKind.PARENT: "R1", RelationKind.WITH: "R2", RelationKind.APART: "R3"}
_ORDERED_KINDS = (RelationKind.APART, *SOFT)  # with these, the other service is placed first (rule R4)


def relation_rule(state: NodeState, instance: Instance, now: float) -> Optional[Rule]:
    """Return the row by which a relation delays a start here; None if none does."""
    name = instance.service
    timed_out = {key for key, until in instance.next_start.waits_for if until <= now}
    relation = unmet(state, name, state.config.node)
    if relation is not None and instance.state is State.START_READY:
        return _make_rule(state, "R6", relation, Verdict.WITHDRAW)
    if relation is not None:
        rule = _make_rule(state, _RULE_ID_BY_KIND[relation.kind], relation)
        other_busy = nodes_in(state, relation.other, TRANSITIONAL) or _starting_nodes(state, relation.other)
        able_peers = (node for node in state.peers if could_take(state, name, node, even_unfit=True))
        may_become_met = other_busy or any(not unmet(state, name, node) for node in able_peers)
        outcome = f"to start it anyway: hbmgr start {name} --force"
        return replace(rule, outcome=outcome, alarm=rule.id in timed_out or not may_become_met)
    if instance.state is State.START_READY:
        return None
    parent = moving_parent(state, name)
    if parent:
        return Rule("R14", Verdict.HOLD, f"{RULE_SENTENCES['R14']} ({parent})", Condition())
    if "R15" not in timed_out and _awaits_reports(state, name):
        return Rule("R15", Verdict.HOLD, RULE_SENTENCES["R15"], Condition())
    if "R4" in timed_out:
        return None
    relations = state.config.relations.named(name, *_ORDERED_KINDS)
    earlier = (
        relation
        for relation in relations
        if goes_first(state, relation.other, name) and _is_due(state, relation.other)
    )
    return next((_make_rule(state, "R4", relation) for relation in earlier), None)


def relation_wait_s(config: Config, name: str, rule_id: str) -> float:
    """Return after how long R4 or R15 ends, or one of R1 to R3 is an alarm."""
    if rule_id == "R15":  # longer than the others wait for this node, so that a fit one goes first
        return 2 * (config.longest_timeout_s + config.services[name].check_timeout_s)
    services = (
        config.services.get(relation.other, config.services[name]) for relation in config.relations.of[name]
    )
    return config.longest_timeout_s + (
        0.0 if rule_id == "R4" else max(service.start_limit_s for service in services)
    )


def goes_first(state: NodeState, other: str, name: str) -> bool:
    """Tell whether the service `other`, which `name` names, chooses its node first."""
    if not state.config.relations.names(other, name, *_ORDERED_KINDS):
        return True
    return (state.config.services[other].priority, other) < (state.config.services[name].priority, name)


def _awaits_reports(state: NodeState, name: str) -> bool:
    """Tell whether a report is due that may show a live peer to be the better node for a service's group."""
    group = with_followers(state, (name,))
    service = state.config.services[name]
    has_preferences = len(group) > 1 or service.required_checks or state.config.relations.named(name, *SOFT)
    if not has_preferences and not state.instances[name].health.missing_prerequisite:
        return False
    is_unchecked = any(has_not_run(unproven_check(state, member, state.config.node)) for member in group)
    peers = [peer for peer in listed_peers(state, name) if peer.liveness is Liveness.ALIVE]
    if any(name in peer.table and peer.table[name].switchover_to == state.config.node for peer in peers):
        return False
    for peer in peers:
        if is_unchecked and could_take(state, name, peer.node, even_unfit=True):
            return True
        if any(_is_about_to_thaw(state, member, peer) for member in group):
            return True
    return False


def _is_about_to_thaw(state: NodeState, name: str, peer: Peer) -> bool:
    if peer.state_of(name) is not State.FROZEN_STOP or not peer.follows_targets:
        return False
    return peer.table[name].target != newest_target(state, name)


def _make_rule(state: NodeState, rule_id: str, relation: Relation, verdict: Verdict = Verdict.HOLD) -> Rule:
    return Rule(rule_id, verdict, f"{RULE_SENTENCES[rule_id]} ({describe(state, relation)})", Condition())


def _starting_nodes(state: NodeState, name: str) -> list[str]:
    """Return the nodes that may be about to start a service; none if it runs."""
    if nodes_in(state, name, RUNNING):
        return []
    local = state.instances.get(name)
    is_target_on = local is not None and local.target is not None and local.target.state is TargetState.ON
    is_thawing = is_target_on and local is not None and local.freeze is not None and local.freeze.until_on
    return nodes_in(state, name, {State.START_READY, *(PERMISSIVE if is_thawing else {State.STOPPED})})


def _is_due(state: NodeState, name: str) -> bool:
    return any(unmet(state, name, node) is None for node in _starting_nodes(state, name))
