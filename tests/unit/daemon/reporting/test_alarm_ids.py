"""The manual lists each alarm of the code once, with its severity and a link to its remedy."""

import ast
import functools
import re

import pytest

from opensvc_hb.node.finding.texts import TEXTS
from tests.documented import TOP, sections

ROW = re.compile(r"^\| \[`([^`]+)`\]\S+ \| ((?:error|warning|note)[a-z, ]*) \|", re.MULTILINE)


@functools.cache
def finding_calls():
    """Return the calls that make a finding of a literal kind. A driver's `Finding` begins with a sentence."""
    calls = []
    for path in (TOP / "opensvc_hb").rglob("*.py"):
        source = path.read_text()
        for node in ast.walk(ast.parse(source)) if "finding.record import" in source else ():
            is_finding = isinstance(node, ast.Call) and ast.unparse(node.func) in ("Finding", "Finding.of")
            if is_finding and node.args and isinstance(node.args[0], ast.Constant):
                calls.append(node)
    return calls


def alarms_in_code():
    """Return the severities of each ID that is an error or a warning."""
    found = {}
    for call in finding_calls():
        severity = ast.unparse(call.args[1]).rpartition(".")[2]
        if severity in ("ERROR", "WARNING"):
            found.setdefault(call.args[0].value.partition("/")[0], set()).add(severity.lower())
    return found


def test_each_finding_has_a_text_and_the_facts_that_it_names():
    """A missing fact would otherwise fail only when its alarm is shown."""
    calls = [call for call in finding_calls() if isinstance(call.func, ast.Attribute)]
    assert len(calls) > 50
    for call in calls:
        kind = call.args[0].value
        given = {"service", "subject", *(keyword.arg for keyword in call.keywords)}
        assert set(re.findall(r"\{(\w+)", TEXTS[kind])) <= given, kind


def test_documentation_lists_each_alarm_once_with_its_severity():
    """A new alarm needs a row in docs/5-reference/alarms.md."""
    rows = ROW.findall((TOP / "docs/5-reference/alarms.md").read_text())
    assert len(rows) == len(dict(rows)) > 50
    assert {alarm_id: set(severity.split(", ")) for alarm_id, severity in rows} == alarms_in_code()


@pytest.mark.slow
def test_each_alarm_id_links_to_its_troubleshooting_heading():
    page = (TOP / "docs/5-reference/alarms.md").read_text()
    linked = re.findall(r"^\| \[`([^`]+)`\]\(\.\./4-operate/troubleshooting\.md#(\S+)\)", page, re.MULTILINE)
    named = [
        (alarm_id, anchor)
        for anchor, text in sections(TOP / "docs/4-operate/troubleshooting.md").items()
        for listed in re.findall(r"^Alarms?: ([^.]+)", text, re.MULTILINE)
        for alarm_id in re.findall(r"`([^`]+)`", listed)
    ]
    assert sorted(linked) == sorted(named)
    assert dict(linked).keys() == alarms_in_code().keys()


@pytest.mark.slow
def test_alarm_id_consists_of_hyphenated_lower_case_words():
    """Scripts use IDs as labels and in patterns."""
    assert [each for each in alarms_in_code() if not re.fullmatch(r"[a-z]+(-[a-z]+)+", each)] == []
