"""The working copy of a step accepts only the fields that its records have."""

from __future__ import annotations

import pytest

from opensvc_hb.core.model.node_state import new_node
from opensvc_hb.core.turn import Turn


@pytest.mark.parametrize(
    "changes",
    [{"no_such_field": 1}, {"sequence": 5, "no_such_field": 1}, {"sequence": 0, "no_such_field": 1}],
    ids=["alone", "after a changed field", "after an unchanged field"],
)
def test_state_update_with_unknown_field_is_refused(changes):
    """Mypy does not check these keywords."""
    turn = Turn(new_node(None), 0.0)
    with pytest.raises((AssertionError, AttributeError), match="no_such_field"):
        turn.update(**changes)
    assert turn.state == new_node(None)
