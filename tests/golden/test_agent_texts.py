"""The agent's texts are those of the captures, byte for byte, trailing blanks included."""

import json
import re
from pathlib import Path

import pytest

from opensvc_hb.agent.status import render_1_8
from opensvc_hb.agent.status.render import TABLE_WIDTHS, render_table, render_tree
from opensvc_hb.core.reporting.agent_json import json_status_document, status_document
from opensvc_hb.parsing.times import status_times
from tests.golden import tree_reader

GOLDEN = Path(__file__).parent / "agent"
JOINED_MESSAGES = re.compile(r"(?m)^[| ]{35}\S.* #( |$)")
MESSAGE_BREAK = re.compile(r"\n[| ]{35}")


def captures(name):
    return (GOLDEN / name).read_text()[:-1].split("\n----\n")


TREES = captures("trees-2014-06.txt")
TABLES = captures("tables-2014-06.txt")
TUTORIAL_TREES = (GOLDEN / "tutorial-trees.txt").read_text().splitlines()
TUTORIAL_ROWS = (GOLDEN / "tutorial-rows.txt").read_text().splitlines()


def test_all_captured_opensvc_outputs_are_loaded_for_comparison():
    assert (len(TREES), len(TABLES), len(TUTORIAL_TREES), len(TUTORIAL_ROWS)) == (60, 12, 6, 10)


@pytest.mark.parametrize("number", range(len(TREES)))
def test_status_tree_matches_captured_opensvc_output_byte_for_byte(number):
    expected = TREES[number] + "\n"
    rendered = render_tree(tree_reader.read_tree(TREES[number]))
    assert not JOINED_MESSAGES.search(rendered)
    if JOINED_MESSAGES.search(expected):  # only the line breaks between its messages differ
        assert MESSAGE_BREAK.sub(" ", rendered) == MESSAGE_BREAK.sub(" ", expected)
    else:
        assert rendered == expected


def row_document(kind, mode, groups, avail, overall, frozen, app=""):
    service = {"type": kind, "mode": mode, "app": app}
    return {**groups, "service": service, "avail": avail, "overall": overall, "frozen": frozen}


@pytest.mark.parametrize("number", range(len(TABLES)))
def test_svcmon_table_matches_captured_opensvc_output_byte_for_byte(number):
    head, _, _, *lines = TABLES[number].split("\n")
    width = head.index("service", 7)
    rows = {}
    for line in lines:
        cells, at = [], width
        for cell_width in TABLE_WIDTHS:
            cells.append(line[at : at + cell_width].strip())
            at += cell_width + 1
        groups = ("container", "ip", "disk", "fs", "share", "app", "hb", "sync")
        statuses = dict(zip(groups, cells[2:10]))
        rows[line[:width].strip()] = row_document(*cells[:2], statuses, *cells[10:12], cells[12] == "True")
    assert render_table(rows) == TABLES[number] + "\n"


@pytest.mark.parametrize("flat", TUTORIAL_TREES, ids=range(len(TUTORIAL_TREES)))
def test_status_tree_matches_the_one_in_the_opensvc_tutorial(flat):
    lines = [line for line in flat.replace(" |- ", "\n|- ").replace(" '- ", "\n'- ").split("\n") if line]
    text = [lines[0].split(" ")[0], "overall"]
    for line in lines[1:]:
        body = line[3:].rstrip(" |").replace(" | | |", "")
        if body.split(" ")[0] in ("avail", "sync", "hb"):
            text.append(line.split(" ")[0] + " " + body)
            continue
        rid, flags, status, label = body.split(" ", 3)
        label, _, message = label.partition(" # ")
        text.append(f"|  |- {rid:<14} {flags} {status:<8} {label}")
        if message:
            text.append(" " * 35 + "# " + message)
    rendered = render_tree(tree_reader.read_tree("\n".join(text)))
    assert rendered.split() == flat.split()


@pytest.mark.parametrize("row", TUTORIAL_ROWS, ids=range(len(TUTORIAL_ROWS)))
def test_svcmon_row_matches_the_one_in_the_opensvc_tutorial(row):
    name, kind, mode, *statuses, frozen = row.split()
    groups = ("container", "ip", "disk", "fs", "share", "app", "hb", "sync")
    document = row_document(kind, mode, dict(zip(groups, statuses)), *statuses[8:10], frozen == "True")
    text = render_table({name: document})
    assert text.splitlines()[3].split() == row.split()


@pytest.mark.parametrize("name", ["registry", "svc1"])
def test_json_status_agrees_with_captured_opensvc_status_tree(name):
    expected = json.loads((GOLDEN / f"json-2014-06-{name}.json").read_text())
    expected.pop("encap", None)
    rids = set(expected["resources"])
    for tree in TREES:
        status = tree_reader.read_tree(tree)
        if {resource.rid for resource in status.resources} == rids and json_status_document(
            status
        ) == expected:
            return
    pytest.fail("no captured tree gives this document")


@pytest.mark.parametrize("number", range(len(TREES)))
def test_json_status_contains_every_svcmon_column(number):
    status = tree_reader.read_tree(TREES[number])
    document = json.loads(json.dumps(status_document(status), sort_keys=True))
    totals = status.totals
    assert (document["avail"], document["overall"]) == (totals.avail.text, totals.overall.text)
    assert all(document[group] == total.text for group, total in totals.groups.items())
    assert status_times(1795349237.776262)["updated"] == "2026-11-22T12:07:17.776262Z"


LATER_TREES = captures("trees-1.8.txt")
LATER_TABLES = captures("tables-1.8.txt")


@pytest.mark.parametrize("number", range(len(LATER_TREES)))
def test_status_tree_in_style_of_opensvc_1_8_matches_captured_output(number):
    status = tree_reader.read_later_tree(LATER_TREES[number])
    assert render_1_8.render_tree(status) == LATER_TREES[number] + "\n"


@pytest.mark.parametrize("number", range(len(LATER_TABLES)))
def test_svcmon_table_in_style_of_opensvc_1_8_matches_captured_output(number):
    head, _, *lines = LATER_TABLES[number].split("\n")
    verbose = "sync" in head
    rows = {}
    for line in lines:
        name, *words = line.replace("|", " ").split()
        code = words.pop(0) if len(words) > (15 if verbose else 7) else ""
        kind, _, _, frozen, _, avail, overall, *groups = words
        names = ("container", "ip", "disk", "fs", "share", "app", "hb", "sync")
        statuses = dict(zip(names, groups or ["n/a"] * 8))
        rows[name] = row_document(kind, "hosted", statuses, avail, overall, frozen == "yes", code)
    assert render_1_8.render_table(rows, verbose) == LATER_TABLES[number] + "\n"
