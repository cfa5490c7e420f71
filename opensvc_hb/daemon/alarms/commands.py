"""Which command should an operator type for a service in trouble? One for each rule that raises an alarm.

Nobody is told to confirm a node dead that may be alive: the command is shown with its condition, and is
omitted if there is any sign that the node is alive.
"""

from __future__ import annotations

from typing import Mapping, Optional

from opensvc_hb.core.model.instance import Instance
from opensvc_hb.core.model.node_state import Liveness, NodeState, Peer
from opensvc_hb.core.queries.owners import rivals
from opensvc_hb.core.queries.remedy import command_for_peer, retry_verb
from opensvc_hb.core.rules.peer_silent import CLAIM_REFUSED, LEASE_WAIVED, NOT_FENCED
from opensvc_hb.core.rules.situation import Rule
from opensvc_hb.core.writers.instance_health import addresses_without_link
from opensvc_hb.links.wire.slot_format import SlotProblem

Advice = tuple[str, str]  # the text of an alarm, and its command

_EVENTS_ADVICE = ("why:", "hbmgr events {name}")
_STATUS_ADVICE = ("look:", "svcmgr -s {svcname} print status")
_LINKS_ADVICE = ("look:", "hbmgr links")
_CONFIRM_DEAD_ADVICE = (
    "only if you know that {peer} is powered off:",
    "hbmgr confirm-dead {peer} --reason 'powered off'",
)

ADVICE_BY_RULE: Mapping[str, tuple[str, str]] = {
    **dict.fromkeys(("P1", "L1", "L2", "K1", "L4", "H1", "H2", "H5"), _EVENTS_ADVICE),
    "H4": _LINKS_ADVICE,
    "H3": ("stop one of them, here:", "hbmgr freeze-stop {name}"),
    "D3": ("to let it stop:", "hbmgr unfreeze {name}"),
    "D6": _STATUS_ADVICE,
    "D12": ("", "{agent}"),
    "D13": ("", "{agent}"),
    "D10": _LINKS_ADVICE,
    "O6": ("after the repair:", "hbmgr {retry} {name}"),
    "O15": ("at once:", "hbmgr {retry} {name}"),
    "O7": ("stop what is left of it, or repair its stop, then:", "hbmgr {retry} {name}"),
    "O9": ("to have it started again:", "hbmgr retry {name}"),
    "O10": _STATUS_ADVICE,
    "O17": ("to have the service there, too:", "hbmgr switch {name}"),
    "S5": ("after the repair:", "hbmgr {retry} {name}"),
    "S7": _LINKS_ADVICE,
    "U5": ("look there:", "svcmgr -s {svcname} print status"),
    "U6": _CONFIRM_DEAD_ADVICE,
    "U7": ("to start it here:", "hbmgr start {name}"),
    CLAIM_REFUSED: _CONFIRM_DEAD_ADVICE,
    LEASE_WAIVED: (
        f"repair the networks of {{peer}}, or, {_CONFIRM_DEAD_ADVICE[0]}",
        _CONFIRM_DEAD_ADVICE[1],
    ),
    NOT_FENCED: _CONFIRM_DEAD_ADVICE,
    "U20": _CONFIRM_DEAD_ADVICE,
    "U14": (_CONFIRM_DEAD_ADVICE[0], f"{_CONFIRM_DEAD_ADVICE[1]} --force"),
    **dict.fromkeys(("R1", "R2", "R3"), ("to start it anyway:", "hbmgr start {name} --force")),
    "U15": ("repair the link that fails:", "hbmgr links"),
    "Y3": ("to start it here:", "hbmgr online"),
}


# The IDs of the rules whose text ends with advice. In an alarm, a command replaces that advice.
_RULES_WITH_ADVICE = frozenset({"H3", "D3", "D12", "D13", "O6", "O7", "O15", "O9", "S5", "U7", "U15", "U20"})
_RULES_WITH_ADVICE |= {"R1", "R2", "R3", LEASE_WAIVED}


def with_confirm_dead(problem: str, *peers: str) -> Advice:
    """Append the command that confirms these nodes dead, with its condition, to a problem's text."""
    condition_text, command = _CONFIRM_DEAD_ADVICE
    nodes_text = peers[0] if len(peers) == 1 else f"each of {' and '.join(peers)}"
    command_line = " && ".join(command.format(peer=peer) for peer in peers)
    return f"{problem}; {condition_text.format(peer=nodes_text)}", command_line


def rule_advice(state: NodeState, name: str, rule: Rule, cause_text: str = "") -> Advice:
    """Return a rule's sentence with the cause, if known, and the command to type."""
    service = state.config.services[name]
    instance = state.instances[name]
    peers = rivals(state, instance)
    for peer in peers:
        advice = _refused_proof_advice(peer, rule)
        if advice is not None:
            return advice
    rule_text = rule.sentence.partition(":")[0] if rule.id in _RULES_WITH_ADVICE else rule.sentence
    if cause_text:
        rule_text = _with_reason(rule_text, cause_text)
    for peer in peers:
        if rule.id == "S5" and not peer.follows_targets:
            return f"{rule_text}; after the repair, on {peer.node}:", command_for_peer(peer, name)
    placeholders = {
        "name": name,
        "svcname": service.svcname,
        "peer": next((peer.node for peer in peers if peer.liveness is not Liveness.ALIVE), ""),
        "retry": retry_verb(instance),
        "agent": f"svcmgr -s {service.svcname} {'enable' if service.is_disabled else 'thaw'}",
    }
    command_intro, command = _advice_template(instance, rule)
    if not command:
        return rule_text, ""
    return f"{rule_text}; {command_intro.format(**placeholders)}".rstrip(), command.format(**placeholders)


def _advice_template(instance: Instance, rule: Rule) -> Advice:
    if rule.id == "O9" and instance.health.force_started:
        # an operator only declared the service to be running, so `hbmgr retry` would not start it
        return "to have it started:", "hbmgr stop {name}"
    if rule.id == "O9" and addresses_without_link(instance):
        return "to have it where users reach it:", "hbmgr switch {name}"
    return ADVICE_BY_RULE.get(rule.id, ("", ""))


def _refused_proof_advice(peer: Peer, rule: Rule) -> Optional[Advice]:
    """Return the advice if the rule waits for a lease or a fence of this peer that was refused."""
    if rule.id == CLAIM_REFUSED and peer.claim is not None:
        refusal = peer.claim.refusal or peer.claim.last_refusal
        if refusal:
            return _claim_refused_text(peer, refusal, rule.sentence)
    if rule.id == NOT_FENCED and peer.fence is not None:
        refusal = peer.fence.refusal or peer.fence.last_refusal
        if refusal:
            return _fence_refused_text(peer, refusal, rule.sentence)
    return None


def _fence_refused_text(peer: Peer, refusal: str, rule_text: str) -> Advice:
    """Return the alarm text for a fence device that has not proven the silent node to be off."""
    node = peer.node
    if peer.fence is not None and peer.fence.was_on:
        return f"{node} has power and may run it ({refusal}); repair the networks:", "hbmgr links"
    return with_confirm_dead(_with_reason(rule_text, refusal), node)


def _claim_refused_text(peer: Peer, refusal: str, rule_text: str) -> Advice:
    """Return the alarm text for a silent node whose lease could not be acquired."""
    node = peer.node
    if peer.claim is not None and peer.claim.peer_writes:
        return f"{node} is alive and may run it, only the networks have failed; look:", "hbmgr links"
    if refusal.endswith(SlotProblem.NEVER_WRITTEN.value):
        problem = f"{node} has never written its slot, so nothing proves that it does not run there"
        return f"{problem}; if its daemon was never started, type there:", "systemctl start opensvc-hb"
    return with_confirm_dead(_with_reason(rule_text, refusal), node)


def _with_reason(rule_text: str, reason: str) -> str:
    """Insert the reason into a sentence, between the problem and the advice."""
    problem, colon, remedy = rule_text.partition(":")
    return f"{problem} ({reason}){colon}{remedy}"
