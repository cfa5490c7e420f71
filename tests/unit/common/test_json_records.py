"""Records survive JSON, and a value of the wrong type is refused with its path."""

import enum
from collections.abc import Sequence
from typing import NamedTuple

import pytest

from opensvc_hb.core.model.config import MonitorAction, Monitored, Monitoring, Service
from opensvc_hb.node.json_records import from_json, read_order, read_record, to_json
from opensvc_hb.node.ownership import Holding, HoldingKind

MONITORING = Monitoring((Monitored("fs#1"), Monitored("app#1", 2)), MonitorAction.SWITCH, 60.0, prepares=True)
SERVICE = Service("hb1", "svc1", ("n1", "n2"), monitoring=MONITORING, fences=(("fence", "n2"),), file="a")


@pytest.mark.parametrize("record", [SERVICE, Holding(HoldingKind.ADDRESS, "192.0.2.1")])
def test_dataclass_survives_json_round_trip(record):
    assert from_json(type(record), to_json(record)) == record


def test_unknown_json_fields_are_ignored_and_missing_ones_get_defaults():
    document = {"name": "hb1", "svcname": "svc1", "nodes": ["n1"], "colour": "red"}
    assert read_record(Service, document) == Service("hb1", "svc1", ("n1",))


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"name": None}, "name: not a text"),
        ({"name": "a\0b"}, "name: not a text"),
        ({"nodes": "n1"}, "nodes: not a list"),
        ({"start_limit_s": float("inf")}, "start_limit_s: not a number"),
        ({"start_limit_s": True}, "start_limit_s: not a number"),
        ({"file_at": 1.5}, "file_at: not a whole number"),
        ({"reserves": 1}, "reserves: not true or false"),
        ({"monitoring": {"resources": [{"rid": 3}]}}, "monitoring: resources: rid: not a text"),
        ({"monitoring": {"action": "JUMP"}}, "monitoring: action: 'JUMP' is none of "),
    ],
)
def test_value_of_wrong_type_is_refused(changes, why):
    document = {"name": "hb1", "svcname": "svc1", "nodes": ["n1"], **changes}
    with pytest.raises(ValueError, match=r"\S") as refused:
        read_order(Service, document)
    assert str(refused.value).startswith(why)


class Colour(enum.StrEnum):
    RED = "red"


class Row(NamedTuple):
    name: str
    colour: Colour = Colour.RED
    sizes: Sequence[int] = ()
    tags: frozenset[str] = frozenset()


def test_named_tuple_survives_json_round_trip():
    row = Row("a\0b", Colour.RED, (1, 2), frozenset("yx"))
    assert to_json(row) == '["a\\u0000b", "red", [1, 2], ["x", "y"]]'
    assert from_json(Row, to_json(row)) == row


@pytest.mark.parametrize("text", ['["a"]', '["a", "red", [], [], "later"]', '{"name": "a", "later": 1}'])
def test_row_of_another_release_is_read(text):
    assert from_json(Row, text) == Row("a")
