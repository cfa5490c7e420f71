"""Two daemons copy each other's journals over a fake link."""

import json
from types import SimpleNamespace as Record

import pytest

from opensvc_hb import __version__
from opensvc_hb.cli.hbmgr.history.lines import history_lines
from opensvc_hb.cli.hbmgr.report.facts import build
from opensvc_hb.cli.hbmgr.report.page import page_text
from opensvc_hb.core.model.effects import Journal
from opensvc_hb.core.model.journal_entry import Facts
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.daemon.journal.format import copy_path, encode_record, wall_clock_s
from opensvc_hb.daemon.journal.histories import local_histories
from opensvc_hb.daemon.journal.reader import read_cluster_entries, read_entries
from opensvc_hb.daemon.journal.writer import JournalWriter
from opensvc_hb.daemon.journal_exchange import BATCH_BYTES, LINE_BYTES_MAX, JournalExchange
from tests.links_builders import make_beat


class Node:
    """A daemon with one peer."""

    def __init__(self, name, other, folder):
        self.name, self.peer = name, Record(incarnation=7, liveness=Liveness.ALIVE)
        self.writer = JournalWriter(folder / name / "hb.journal", name, rotate_bytes=100_000)
        self.state, self.copy = Record(peers={other: self.peer}), copy_path(self.writer.path, other)
        self.exchange = JournalExchange(Record(state=self.state), self.writer)

    def write(self, count, text="entry"):
        self.writer.append(
            [self.writer.stamp(Journal("", "node", "", f"{text} {n}", "")) for n in range(count)]
        )

    def send(self, other):
        for piece in self.exchange.documents.pieces(1, make_beat(sender=self.name), 1000):
            other.exchange.documents.add_piece(make_beat(sender=self.name), piece)


def exchange(n1, n2, rounds=6):
    for _ in range(rounds):
        for node, other in ((n1, n2), (n2, n1)):
            node.exchange.exchange(node.state)
            node.send(other)


@pytest.fixture
def pair(tmp_path):
    return Node("n1", "n2", tmp_path), Node("n2", "n1", tmp_path)


@pytest.mark.slow
def test_node_fetches_missed_peer_journal_entries_in_batches_across_rotated_files(pair):
    n1, n2 = pair
    n1.write(1500), n2.write(3)
    exchange(n1, n2, 2)
    assert BATCH_BYTES <= n2.copy.stat().st_size < BATCH_BYTES + 500
    exchange(n1, n2)
    assert read_entries(n2.copy) == read_entries(n1.writer.path)
    assert read_entries(n1.copy) == read_entries(n2.writer.path)
    before = n1.exchange.documents.own, n2.exchange.documents.own
    exchange(n1, n2)
    assert (n1.exchange.documents.own, n2.exchange.documents.own) == before


def test_peer_version_is_forgotten_when_an_older_daemon_replaces_the_peer(pair):
    """A release before 0.3.0 sends no document, so the last one stays, with an old incarnation."""
    n1, n2 = pair
    exchange(n1, n2)
    assert n1.exchange.peer_versions == {"n2": __version__}
    n1.peer.incarnation += 1
    n1.exchange.exchange(n1.state)
    assert n1.exchange.peer_versions == {"n2": ""}


def test_periodic_alive_entry_is_copied_to_peer_only_once_it_is_no_longer_overwritten(pair):
    n1, n2 = pair
    n1.write(1)
    for _ in range(2):
        n1.writer.write_alive()
        exchange(n1, n2)
    assert [entry.kind for entry in read_entries(n2.copy)] == ["node"]
    n1.write(1)
    exchange(n1, n2)
    assert read_entries(n2.copy) == read_entries(n1.writer.path)


@pytest.mark.parametrize("lost", ["journal", "copy"])
def test_journal_copy_restarts_from_beginning_if_original_or_copy_was_lost(pair, lost):
    n1, n2 = pair
    n1.write(3)
    exchange(n1, n2)
    (n1.writer.path if lost == "journal" else n2.copy).unlink()
    n1.write(2, "later")
    exchange(n1, n2)
    assert read_entries(n2.copy) == read_entries(n1.writer.path)


def test_truncated_or_overlong_line_does_not_stop_journal_copy(pair):
    n1, n2 = pair
    n1.write(1, "x" * LINE_BYTES_MAX)
    with n1.writer.path.open("ab") as file:
        file.write(b'{"version":1,"at\xff')
    n1.write(1)
    exchange(n1, n2)
    assert [entry.text for entry in read_entries(n2.copy)] == ["entry 0"]


def test_no_journal_lines_are_sent_to_silent_peer(pair):
    """They would burden the links to the other nodes."""
    n1, n2 = pair
    n1.write(1)
    n1.peer.liveness = Liveness.UNKNOWN
    exchange(n1, n2)
    assert read_entries(n2.copy) == []


@pytest.mark.parametrize(
    "wrong", [{"node": "n2"}, {"at": 1e300}, {"wall": "2026-01-01T00:00:nan"}, {"facts": {"seconds": 1e99}}]
)
def test_journal_entry_with_wrong_node_name_or_impossible_time_is_not_stored(pair, wrong):
    """It would falsify the history, or end the commands that print it."""
    n1, n2 = pair
    good = encode_record(n1.writer.stamp(Journal("", "node", "", "good", ""))).decode()
    lines = [json.dumps({**json.loads(good), **wrong}) + "\n", good + good, good]
    n1.exchange.documents.publish({"n2": {"have": "", "after": "", "lines": lines}})
    n1.send(n2)
    n2.exchange.exchange(n2.state)
    assert n2.copy.read_text() == good


def change(node, service, before, after, reason="", kind="state"):
    node.writer.write(Journal(service, kind, "", "", reason, facts=Facts(before=before, after=after)))


def report_on(node):
    return build(read_cluster_entries(node.writer.path), {}, (), 0.0, wall_clock_s() + 1)


def test_reason_text_from_peer_is_escaped_on_terminal_and_in_html(pair):
    n1, n2 = pair
    n2.write(1)
    change(n1, "web", "STARTING", "STARTED")
    change(n1, "web", "STARTED", "STOPPING", "<script>\x1b[2J\ud800")
    exchange(n1, n2)
    lines, page = "".join(history_lines(local_histories(n2.writer.path)["web"], 9)), page_text(report_on(n2))
    assert "<script>" in lines
    assert "&lt;script&gt;" in page
    assert b"\x1b" not in (lines + page).encode()


def test_report_on_peer_omits_removed_service_and_shows_confirm_dead_command(pair):
    n1, n2 = pair
    for service in ("old", "web"):
        change(n1, service, "STARTING", "STARTED")
        change(n1, service, "STARTED", "STOPPING", "it died", "alarm")
    n1.writer.write(Journal("old", "configuration", "", "", "", facts=Facts(after="removed")))
    n1.writer.write(Journal("", "operator", "", "n3 confirmed dead by root", "saw it burn"))
    exchange(n1, n2)
    report = report_on(n2).as_json()
    assert list(report["services"]) == ["web"]
    assert [list(event) for event in report["unplanned_events"]] == [["web"]]
    assert [deed["why"] for deed in report["deeds"]] == ["saw it burn"]


def test_state_change_right_after_last_copied_journal_entry_is_not_lost(pair):
    """The heartbeat that announces a change is faster than the entry."""
    n1, n2 = pair
    change(n1, "web", "STOPPED", "STARTING")
    exchange(n1, n2, 2)
    facts = Facts("n1", before="STARTING", after="STARTED")
    n2.writer.write(Journal("web", "peer state", "", "", "", facts=facts))
    assert [run.node for run in local_histories(n2.writer.path)["web"].runs] == ["n1"]


@pytest.mark.parametrize("excess", [0, 1])
def test_entry_of_a_peer_may_have_16_kib(pair, excess):
    n1, n2 = pair
    n1.write(1, "PAD")
    line = n1.writer.path.read_text()
    line = line.replace("PAD", "PAD" + "x" * ((16 << 10) + excess - len(line)))
    n1.exchange.documents.publish({"n2": {"have": "", "after": "", "lines": [line]}})
    n1.send(n2)
    n2.exchange.exchange(n2.state)
    assert len(read_entries(n2.copy)) == 1 - excess
