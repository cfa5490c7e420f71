"""The decision table as text: a change of a rule is read as a difference."""

from dataclasses import fields
from pathlib import Path

from opensvc_hb.core.model.states import State, Status
from opensvc_hb.core.rules.monitor_table import MONITOR_RULES
from opensvc_hb.core.rules.table import RULES

SAYS_MORE = ("id", "verdict", "sentence", "alarm")  # fields of a monitor's row that are no conditions


def words(wanted):
    """Return what a condition asks for; None: anything."""
    if wanted is None:
        return "any"
    if isinstance(wanted, frozenset):
        if all(isinstance(each, State) for each in wanted):
            return " ".join(state.name for state in sorted(wanted))
        return " ".join(sorted(each.value for each in wanted))
    return wanted.text if isinstance(wanted, Status) else str(getattr(wanted, "value", wanted))


def headline(rule):
    return f"{rule.id} {rule.verdict.name}{'  ALARM' if rule.alarm else ''}: {rule.sentence}\n"


def row_text(rule):
    """Return a row's two lines."""
    asked = {field.name: getattr(rule.when, field.name) for field in fields(rule.when)}
    own, peer, live = (words(asked.pop(name)) for name in ("own", "peer", "liveness"))
    columns = [f"own {own}", f"peer {peer}", live]
    others = ", ".join(f"{name}={words(wanted)}" for name, wanted in asked.items() if wanted is not None)
    return f"{headline(rule)}   {' | '.join([*columns, others] if others else columns)}\n"


def monitor_row_text(rule):
    """Return the two lines of a row of the resource monitor."""
    asked = {field.name: getattr(rule, field.name) for field in fields(rule) if field.name not in SAYS_MORE}
    others = ", ".join(f"{name}={words(wanted)}" for name, wanted in asked.items() if wanted is not None)
    return f"{headline(rule)}   {others}\n"


def test_failover_decision_rules_match_golden_file(golden):
    golden(Path(__file__).parent / "core" / "rules.txt", "".join(map(row_text, RULES)))


def test_resource_monitor_rules_match_golden_file(golden):
    text = "".join(map(monitor_row_text, MONITOR_RULES))
    golden(Path(__file__).parent / "core" / "monitor-rules.txt", text)


def test_documentation_lists_every_rule():
    text = (Path(__file__).parents[2] / "docs/5-reference/rules.md").read_text(encoding="utf-8")
    rows = [(rule.id, rule.sentence) for rule in (*RULES, *MONITOR_RULES)]
    missing = [name for name, sentence in rows if f"| {name} |" not in text or sentence not in text]
    assert missing == [], "run: make docs"
