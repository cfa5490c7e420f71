"""Each record inside the state of the core is built and changed by one module."""

from __future__ import annotations

import ast
import dataclasses
from pathlib import Path

import pytest

from opensvc_hb import core
from opensvc_hb.core import disk_loss, handover, instance_health, next_start, pending_stop
from opensvc_hb.core.instance import Instance

OWNERS = {
    "pending_stop": pending_stop,
    "next_start": next_start,
    "disk_loss": disk_loss,
    "switchover": handover,
    "health": instance_health,
}
"""The owner of the record in each of these fields."""
INSTANCE_FIELDS_MAX = 25


def sets_field(call, field, owner):
    """Tell whether a call sets the field to anything but the result of a function of its owner."""
    return any(k.arg == field and not ast.unparse(k.value).startswith(f"{owner}.") for k in call.keywords)


@pytest.fixture(scope="module")
def calls():
    """All calls in the core, each with its file."""
    trees = {path: ast.parse(path.read_text("utf-8")) for path in Path(core.__file__).parent.rglob("*.py")}
    return [(path, n) for path, tree in trees.items() for n in ast.walk(tree) if isinstance(n, ast.Call)]


@pytest.mark.parametrize("field", OWNERS)
def test_only_the_owner_writes_a_record(calls, field):
    """Records are frozen, so each change passes a new record as a keyword."""
    owner = Path(OWNERS[field].__file__)
    assert {path for path, call in calls if sets_field(call, field, owner.stem)} == {owner}


def test_an_instance_has_few_fields():
    """A new field belongs into the record of its subject."""
    assert len(dataclasses.fields(Instance)) <= INSTANCE_FIELDS_MAX
