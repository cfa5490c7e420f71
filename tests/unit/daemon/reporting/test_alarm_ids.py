"""Each ID has one record, which agrees with the code that raises it, and with the manual."""

import ast
import functools
import re
import runpy

import pytest

from opensvc_hb.node.finding.alarm import Case, Effect, Level, LongCase, Screen
from opensvc_hb.node.finding.catalog import ALARMS, CASES, EFFECTS, FILES, SECTIONS, TEXTS, kind_of
from opensvc_hb.node.finding.traits import Traits
from tests.documented import TOP, sections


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


def test_each_alarm_is_raised_with_the_severities_of_its_record():
    recorded = {
        alarm_id: {severity.value for severity in alarm.level.severities}
        for files in SECTIONS.values()
        for file in files
        for alarm_id, alarm in file.items()
    }
    assert recorded == alarms_in_code()


def compared_ids():
    """Yield the literals with which code compares the `id` of a finding, alone or first in a pair."""
    for path in (TOP / "opensvc_hb").rglob("*.py"):
        source = path.read_text()
        for node in (
            ast.walk(ast.parse(source)) if re.search(r'(\.id|\["id"\])(,| ==| !=| in)', source) else ()
        ):
            if not isinstance(node, ast.Compare):
                continue
            is_pair = isinstance(node.left, ast.Tuple)
            if ast.unparse(node.left.elts[0] if is_pair else node.left).endswith((".id", "['id']")):
                literals = getattr(node.comparators[0], "elts", node.comparators)[: 1 if is_pair else None]
                yield from (each.value for each in literals if isinstance(each, ast.Constant))


@pytest.mark.slow
def test_code_compares_only_ids_that_have_a_record():
    """After a typo or a rename, such a comparison would silently never hold. A rule's ID has no hyphen."""
    ids = {literal for literal in compared_ids() if "-" in str(literal)}
    assert "service-down" in ids
    assert ids - ALARMS.keys() == set()


def test_no_record_or_case_hides_another_one():
    assert len(ALARMS) == sum(map(len, FILES))
    assert len(CASES) == sum(len(alarm.cases) for alarm in ALARMS.values())
    assert len(EFFECTS) == sum(len(alarm.effects) for alarm in ALARMS.values())


def test_each_file_of_the_catalog_is_listed():
    paths = (TOP / "opensvc_hb/node/finding/catalog").glob("[a-z]*.py")
    assert sum("\nALARMS = " in path.read_text() for path in paths) == len(FILES)


@pytest.mark.parametrize("part", [Level, Traits, Screen, Case, LongCase, Effect])
def test_no_field_of_a_record_has_a_default(part):
    assert part._field_defaults == {}


def test_records_name_only_ids_and_variants_that_exist():
    for alarm_id, alarm in ALARMS.items():
        assert set(alarm.screen.repeats) <= ALARMS.keys(), alarm_id
        variants = {*alarm.screen.unplaced, *(effect.variant for effect in alarm.effects)} - {""}
        assert {kind_of(alarm_id, variant) for variant in variants} <= CASES.keys()
        assert 0 not in (alarm.screen.outage_rank, alarm.screen.down_rank), alarm_id


def test_manual_has_the_rows_of_the_records():
    script = runpy.run_path(str(TOP / "packaging/write-alarms"))
    assert (TOP / "docs/5-reference/alarms.md").read_text() == script["new_page"](), "run: make docs"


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
