"""The rules by which a running service moves to another node, or stays; `services/placement` applies them."""

from __future__ import annotations

PLACEMENT_RULES = {
    "Y4": "this node is in standby: the service moves to the best node that can take it",
    "Y5": "this node is in standby, but the service cannot move: it stays until it can",
    "Y6": "a service cannot move, or its move has failed: the standby is called off",
    "Y7": "the service cannot move, and the standby is forced: it stops here",
    "A1": "the service should move, but has moved as often as max_moves allows: it stays until an operator "
    "moves it, or the window has passed",
}
