"""Explains how long a node waits before it powers a silent node off, and how that is shortened.

Pure. Called by the control thread for `hbmgr status`, and by `hbmgr check`.
"""

from opensvc_hb.core.model.config import Config, Policies
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.queries import fence_turns
from opensvc_hb.fencing.device import DEFAULT_OFF_TIMEOUT_S
from opensvc_hb.node.finding.checks import as_advice
from opensvc_hb.node.finding.record import ADVICE, Finding


def configured_wait_note(config: Config) -> Finding | None:
    """Return the note for nodes that all have this node's files."""
    if not fence_turns.takes_turns(config):
        return None
    return _wait_note(config, list(config.nodes), fence_turns.configured_turn(config).length_s)


def announced_wait_notes(state: NodeState) -> list[Finding]:
    """Return the notes for the turns that the nodes announce in their beats."""
    config = state.config
    if not fence_turns.takes_turns(config):
        return []
    notes = []
    own_turn = fence_turns.configured_turn(config, state.agents_limit_s)
    positions = {config.node: own_turn.position}
    length_s = own_turn.length_s
    announced_by = ""
    for peer in state.peers.values():
        if peer.fence_turn is not None:
            positions[peer.node] = peer.fence_turn.position
            if peer.fence_turn.length_s > length_s:
                length_s = peer.fence_turn.length_s
                announced_by = peer.node
        elif not peer.heard:
            positions[peer.node] = config.nodes.index(peer.node)
        elif peer.node in config.fenced:
            wait_s = fence_turns.wait_without_turns_s(state, peer)
            notes.append(
                Finding.of(
                    "hint/fence-no-turns",
                    ADVICE,
                    subject=peer.node,
                    waiting=config.node,
                    wait_s=f"{wait_s:g}",
                )
            )
    if len(positions) > 1:
        order = sorted(positions, key=lambda node: (positions[node], node))
        notes.append(_wait_note(config, order, length_s, announced_by))
    return notes


def _wait_note(config: Config, order: list[str], length_s: float, announced_by: str = "") -> Finding:
    """Return the note; `announced_by` is the peer that needs a longer turn than this node, if any."""
    waiting = order[1] if len(order) == 2 else "a later node"
    note = Finding("advice", ADVICE, subject=order[0]).with_facts(waiting=waiting, wait_s=f"{length_s:g}")
    if announced_by:
        note = note._replace(variant="fence-announced").with_facts(peer=announced_by)
        return as_advice(note, is_hint=length_s >= DEFAULT_OFF_TIMEOUT_S)
    delay_s = config.policies.fence_delay_s
    if delay_s >= length_s:
        return note._replace(variant="fence-delay").with_facts(delay_s=f"{delay_s:g}")
    limit_s = length_s - fence_turns.MARGIN_S
    note = note._replace(variant="fence-devices").with_facts(limit_s=f"{limit_s:g}")
    is_too_short = delay_s != Policies.fence_delay_s
    if is_too_short:
        note = note.with_facts(unused_delay_s=f"{delay_s:g}")
    is_long = limit_s >= DEFAULT_OFF_TIMEOUT_S
    if is_long:
        note = note.with_facts(manual="docs/2-setup/fencing.md")
    return as_advice(note, is_hint=is_too_short or is_long)
