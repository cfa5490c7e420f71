"""A finding keeps its values on each way, and the forms of older releases become the same record."""

import json

import pytest

from opensvc_hb.errors import ConfigurationError
from opensvc_hb.node.finding.edge import fix_of_line
from opensvc_hb.node.finding.encoding import (
    decode_reported,
    decode_status,
    encode_reported,
    encode_status,
)
from opensvc_hb.node.finding.file_errors import first_of_each_file, located_errors
from opensvc_hb.node.finding.record import ERROR, Finding, FixKind, command

FIX = command("hbmgr", "confirm-dead", "n2", "--reason", "powered off", node="n3")
FINDING = Finding.of("cannot-listen", ERROR, FIX, subject="n2", reason="<{odd}>")._replace(node="n1")


def test_words_of_a_fix_are_quoted_once():
    """The line can be pasted into a shell."""
    assert FIX.then(command("true")).line == "hbmgr confirm-dead n2 --reason 'powered off' && true"


def test_fact_is_shown_as_it_is_and_an_empty_one_drops_its_part():
    """A fact may be a program's output, with the signs of a template in it."""
    assert "(<{odd}>)" in FINDING.cause
    assert FINDING.with_facts(reason="").cause == FINDING.cause.replace(" (<{odd}>)", "")


@pytest.mark.parametrize(
    ("encode", "decode"),
    [(encode_status, decode_status), (encode_reported, lambda fields: decode_reported(fields, "n1"))],
)
def test_finding_arrives_with_its_values_and_its_words(encode, decode):
    arrived = decode(json.loads(json.dumps(encode(FINDING))))
    assert arrived == FINDING._replace(quoted=FINDING.cause)


def test_finding_of_another_release_is_shown_in_its_own_words():
    """This release may have no text for its ID."""
    common = {"id": "not-ours", "severity": "error", "service": "web", "subject": ""}
    reported = decode_reported({**common, "cause": "it is odd:", "fix": "ls * | wc"}, "n2")
    assert reported.line == "it is odd: ls * | wc"
    assert decode_status(encode_status(reported)) == reported


@pytest.mark.parametrize(
    ("line", "kind", "target"),
    [
        ("hbmgr retry web", FixKind.RETRY, "web"),
        ("hbmgr dismiss", FixKind.DISMISS, ""),
        ("hbmgr retry web && ls", None, ""),
        ("hbmgr retry web && hbmgr drill web", FixKind.RETRY, "web"),
        ("hbmgr on $SVC", None, ""),
        ("hbmgr events web", None, ""),
    ],
)
def test_only_a_plain_order_has_a_kind(line, kind, target):
    fix = fix_of_line(line)
    assert (fix.kind, fix.target, fix.line) == (kind, target, line)


def test_further_errors_of_a_file_are_only_counted():
    """A file with a thousand errors is one alarm."""
    errors = [ConfigurationError(path, 1, "", "odd") for path in ("/a.env", "/b.env", "/a.env")]
    lines = [finding.line for finding in first_of_each_file(located_errors(errors))]
    assert lines == ["/a.env:1: odd (and 1 more in this file)", "/b.env:1: odd"]
