"""A switch fails if a monitored program dies on the new node just after its start."""

import pytest

from opensvc_hb.admin.services import move_trial
from opensvc_hb.core.model.journal_entry import REVIVED, Facts, JournalRecord
from opensvc_hb.daemon.journal.format import copy_path, encode_record
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.paths import Root

FILE = "[app#1]\nscript = /bin/true\nmonitor = true\n[app#2]\nscript = /bin/true\nrestart = 2\n"


def running_on(node):
    return {"services": {"web": {"service": "web", "instances": {node: {"state": "STARTED"}}}}}


class Switch:
    """An order on n1, where web has run. The daemon gives the `places` in turn, and repeats the last one."""

    def __init__(self, top):
        self.root = Root(top)
        for folder in (self.root.etc, self.root.log):
            folder.mkdir(parents=True)
        (self.root.etc / "web.env").write_text(FILE)
        self.places = ["n2"]
        self.note("app#1", "down", "an earlier death")
        self.trial = move_trial.MoveTrial(self.root, running_on("n1"))

    def status(self, _root):
        return running_on(self.places.pop(0) if self.places[1:] else self.places[0])

    def note(self, rid, state, text="it has died"):
        """An entry of n2's journal arrives."""
        facts = Facts(part=rid, after=state)
        entry = JournalRecord(1.0, "2027-01-01T00:00:00Z", "n2", "web", "monitor", "", text, "", (), facts)
        with copy_path(self.root.log / "hb.journal", "n2").open("ab") as journal:
            journal.write(encode_record(entry))

    def failures(self):
        self.exit_code, lines = self.trial.watch(["web"])
        assert (self.exit_code is ExitCode.DONE) == (not lines)
        return lines[:1]


@pytest.fixture
def switch(tmp_path, monkeypatch):
    made = Switch(tmp_path)
    monkeypatch.setattr(move_trial, "query_status", made.status)
    monkeypatch.setattr(move_trial, "TRIAL_S", 0.0)
    return made


@pytest.mark.parametrize("state", ["down", REVIVED])
def test_death_on_the_new_node_fails_the_move_even_if_a_restart_has_followed(switch, state):
    switch.note("app#1", state)
    assert switch.failures() == ["web did not stay up on n2: it has died"]


def test_service_that_has_come_back_has_failed(switch):
    switch.places = ["n2", "n1"]
    assert switch.failures() == ["web did not stay up on n2: see hbmgr events web"]


def test_no_earlier_death_no_side_tool_and_no_slow_probe_fails_the_move(switch):
    switch.note("app#2", "down")
    switch.note("app#1", "unknown")
    assert switch.failures() == []


def test_service_that_has_not_moved_is_not_watched(switch):
    switch.places = ["n1", "n2"]
    assert switch.failures() == []


def test_service_without_a_monitored_program_is_not_watched(switch):
    (switch.root.etc / "web.env").write_text(FILE.replace("monitor = true", ""))
    switch.places = ["n2", "n1"]
    assert switch.failures() == []


def test_watch_that_the_daemon_does_not_answer_has_an_unknown_result(switch, monkeypatch):
    def refuse(_root):
        raise HbError("the daemon does not run")

    monkeypatch.setattr(move_trial, "query_status", refuse)
    assert "the daemon does not run" in switch.failures()[0]
    assert switch.exit_code is ExitCode.UNKNOWN


def test_move_without_an_earlier_status_has_an_unknown_result(switch):
    assert move_trial.MoveTrial(switch.root, {}).watch(["web"])[0] is ExitCode.UNKNOWN
