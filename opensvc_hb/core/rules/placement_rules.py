"""The rules by which a running service moves to another node, or stays; `services/placement` applies them."""

from __future__ import annotations

PLACEMENT_RULES = {
    "A1": "the service should move, but has moved as often as max_moves allows: it stays until an operator "
    "moves it, or the window has passed",
}
