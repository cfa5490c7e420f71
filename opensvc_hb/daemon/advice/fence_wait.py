"""How long does a node wait before it powers a silent node off, why, and how is that shortened?

Pure. Called by the control thread for `hbmgr status`, and by `hbmgr check`.
"""

from __future__ import annotations

from typing import NamedTuple, Optional

from opensvc_hb.core.model.config import Config, Policies
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.queries import fence_turns
from opensvc_hb.fencing.device import DEFAULT_OFF_TIMEOUT_S


class WaitNote(NamedTuple):
    """A note on the wait; with `is_hint` it names a line to change, and is shown without `--all`."""

    text: str
    is_hint: bool


def configured_wait_note(config: Config) -> Optional[WaitNote]:
    """Return the note for nodes that all have this node's files."""
    if not fence_turns.takes_turns(config):
        return None
    return _wait_note(config, list(config.nodes), fence_turns.configured_turn(config).length_s)


def announced_wait_notes(state: NodeState) -> list[WaitNote]:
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
            text = (
                f"if {peer.node} falls silent and still has power, {config.node} waits "
                f"{fence_turns.older_release_wait_s(state, peer):g} s before it powers {peer.node} off, "
                f"because {peer.node} announces no turns: upgrade it, and give it the same [fence#N] sections"
            )
            notes.append(WaitNote(text, is_hint=True))
    if len(positions) > 1:
        order = sorted(positions, key=lambda node: (positions[node], node))
        notes.append(_wait_note(config, order, length_s, announced_by))
    return notes


def _wait_note(config: Config, order: list[str], length_s: float, announced_by: str = "") -> WaitNote:
    """Return the note; `announced_by` is the peer that needs a longer turn than this node, if any."""
    first = order[0]
    waiting = order[1] if len(order) == 2 else "a later node"
    text = (
        f"if {first} falls silent and still has power, {waiting} waits {length_s:g} s before it powers "
        f"{first} off, because {first} goes first in a split"
    )
    if announced_by:
        text += f". {announced_by} announces that time; hbmgr check there says why"
        return WaitNote(text, is_hint=length_s >= DEFAULT_OFF_TIMEOUT_S)
    delay_s = config.policies.fence_delay_s
    if delay_s >= length_s:
        return WaitNote(f"{text} (fence_delay = {delay_s:g})", is_hint=False)
    limit_s = length_s - fence_turns.MARGIN_S
    text += f" and the devices may take {limit_s:g} s (within)"
    is_too_short = delay_s != Policies.fence_delay_s
    if is_too_short:
        text += (
            f". fence_delay = {delay_s:g} is too short for that and is not used: remove it from hb.conf, or "
            f"write fence_delay = {length_s:g}"
        )
    is_long = limit_s >= DEFAULT_OFF_TIMEOUT_S
    if is_long:
        text += ". To shorten the wait, measure each device and write its within (docs/fencing.md)"
    return WaitNote(text, is_hint=is_too_short or is_long)
