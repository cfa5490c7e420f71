"""Advice can be typed from its first command to its last."""

from opensvc_hb.agent.adapters.repairs import advice_for, in_order_of_repair
from opensvc_hb.node.comparison_records import DescribedFact


def test_account_is_made_before_it_joins_a_group():
    values = {"gid of": "990", "groups of": "adm", "package of": "shop 1.0", "uid of": "991"}
    facts = [DescribedFact("", kind, "shop")._replace(value=value) for kind, value in values.items()]
    assert [advice_for(fact, "") for fact in in_order_of_repair(facts)] == [
        "apt install shop=1.0",
        "groupadd -g 990 shop",
        "groupadd -f shop && useradd -g shop -u 991 shop",
        "usermod -aG adm shop",
    ]
