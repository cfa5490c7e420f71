"""The comparison threads of two daemons, joined by a fake link, with fake workers."""

import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace as Record

import pytest

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.events import SettingsCompared
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon import comparison
from opensvc_hb.daemon.comparison import NodeComparer
from opensvc_hb.node.comparison_records import decode_document, encode_document
from tests.core_builders import make_config
from tests.links_builders import KEYRING, make_beat

STATES = {"n1": State.STARTED, "n2": State.STOPPED}


class Node:
    """A daemon whose worker describes and compares one number."""

    def __init__(self, name, other, folder, nodes=("n1", "n2")):
        self.name, self.uid, self.rounds, self.cpu_s, self.path = name, "801", 0, 0.0, Path(folder, name)
        self.kind = "errors"  # of a difference
        self.problems = []
        self.observed = []
        self.remarks = []
        self.note = ""
        self.events = []
        self.peer = Record(
            node=other, incarnation=7, liveness=Liveness.ALIVE, state_of=lambda _name: STATES[other]
        )
        self.peer.table = {"db": Record(problem="")}
        config = replace(make_config(), node=name, services={"db": Service("db", "db", nodes)})
        instances = {"db": Record(state=STATES[name], health=Record(missing_prerequisite=""))}
        self.state = Record(config=config, instances=instances, peers={other: self.peer})
        self.state.lease = Record(is_expired=False)
        board = Record(
            state=self.state,
            yield_to_actions=lambda: None,
            loaded=Record(
                files=Record(keyring=KEYRING, settings=Record(status_interval_s=55.0)), holdings={}
            ),
        )
        self.comparisons = NodeComparer(board, str(self.path), self.work, on_untried=self.events.append)

    def work(self, reply):
        self.rounds += 1
        tasks = json.loads(self.path.read_text())[0]
        rows = [
            ["", "uid of", "db", self.uid, "", False, True],
            ["drill", "80", "192.0.2.5", "", "", False, False],
        ]
        own_rows = [*rows, ["note", "", "", self.note]] if self.note else rows
        found = {
            it: {} if theirs == rows else {self.kind: "uid"} for it, (_, theirs) in tasks["described"].items()
        }
        checked = {name: self.problems if name else [] for name in tasks.get("checked", ())}
        reply(
            {
                "checked": checked,
                "local": self.observed,
                "is_data": [text.startswith("data ") for _service, text in self.observed],
                "running": dict.fromkeys(tasks["running"], own_rows),
                "remarks": self.remarks,
                "described": found,
                "cpu_s": self.cpu_s,
            }
        )

    def turn(self, other):
        self.comparisons._compare_once(self.state)
        for piece in self.comparisons.documents.pieces(1, make_beat(sender=self.name), 1000):
            other.comparisons.documents.add_piece(make_beat(sender=self.name), piece)

    @property
    def findings(self):
        return {kind: found for kind, found in self.comparisons.findings(self.state).items() if found}


def exchange(n1, n2):
    """Let the nodes take turns until nothing is left to say."""
    for _ in range(4):
        n1.turn(n2), n2.turn(n1)


def compare(n1, n2):
    n1.comparisons.refresh(lambda _reply: None)
    exchange(n1, n2)


@pytest.fixture
def pair(tmp_path):
    """The service runs on n1, and the nodes have been compared."""
    nodes = Node("n1", "n2", tmp_path), Node("n2", "n1", tmp_path)
    exchange(*nodes)
    return nodes


@pytest.mark.parametrize("asking", [0, 1])
def test_request_on_either_node_triggers_new_comparison_of_their_application_setup(pair, asking):
    n1, n2 = pair
    rounds, replies, n1.uid = (n1.rounds, n2.rounds), [], "802"
    exchange(n1, n2)
    assert (n1.rounds, n2.rounds) == rounds
    assert n1.findings == n2.findings == {}
    pair[asking].comparisons.refresh(replies.append)
    exchange(n1, n2)
    assert n1.findings == n2.findings == {"errors": [("db", "n2", "uid")]}
    assert [(it["errors"], it["ports"]) for it in replies] == [
        (n1.findings["errors"], {"db": [("80", "192.0.2.5")]})
    ]
    assert n1.path.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("asking", [0, 1])
def test_core_learns_of_untried_settings_before_the_client_gets_its_answer(pair, asking):
    asker = pair[asking]
    for note, untried in (("untried", {"db": "untried"}), ("", {})):
        pair[0].note = note
        asker.events.clear()
        asker.comparisons.refresh(lambda _reply: asker.events.append("answer"))
        exchange(*pair)
        assert asker.events == [SettingsCompared(untried), "answer"]


def test_each_node_shows_the_remarks_of_the_standby(pair):
    n1, n2 = pair
    n2.remarks = [("db", "on n2, /srv/db was renamed")]
    compare(n1, n2)
    assert [node.comparisons.evidence(node.state).remarks for node in pair] == [n2.remarks, n2.remarks]


def test_interval_between_node_setup_comparisons_grows_with_duration_of_last_one(pair, monkeypatch):
    n1, n2 = pair
    n1.cpu_s, now, rounds = 1.0, comparison.boottime(), n1.rounds
    for after_s, more in ((60, 1), (330, 1), (340, 2)):
        monkeypatch.setattr(comparison, "boottime", lambda at=now + after_s: at)
        exchange(n1, n2)
        assert n1.rounds == rounds + more


@pytest.mark.parametrize("repaired", [0, 1])
@pytest.mark.parametrize(("age_s", "within_s"), [(0, 10), (86400, 55)])
def test_difference_ends_soon_after_a_repair_on_either_node(pair, monkeypatch, repaired, age_s, within_s):
    n1, n2 = pair

    def wait(seconds):
        now = comparison.boottime() + seconds
        monkeypatch.setattr(comparison, "boottime", lambda: now)
        exchange(n1, n2)

    n1.cpu_s = n2.cpu_s = 0.3
    n2.kind = "warnings"
    pair[repaired].uid = "802"
    wait(300)
    wait(age_s)
    assert list(n1.findings) == ["warnings"]
    pair[repaired].uid = "801"
    wait(within_s)
    assert n1.findings == n2.findings == {}
    wait(within_s)
    rounds = (n1.rounds, n2.rounds)
    wait(200)
    assert (n1.rounds, n2.rounds) == rounds


def test_peer_that_sends_no_comparison_data_is_reported_as_unknown(pair):
    n1, n2 = pair
    n1.peer.incarnation, replies = 8, []
    n1.comparisons.refresh(replies.append)
    n1.turn(n2)
    text = "n2 was not compared with the running node: a daemon may have just started, so try again"
    assert replies[0]["unknown"] == [("db", "n2", text)]


def test_failed_node_setup_comparison_gives_unknown_result(pair):
    n1, n2 = pair
    n2.comparisons._run_round = lambda reply: reply(None)
    compare(n1, n2)
    assert list(n1.findings) == list(n2.findings) == ["unknown"]


def test_round_without_a_result_is_logged_once_until_a_round_succeeds(pair, caplog):
    n1, n2 = pair

    def warnings_after_round(run_round):
        caplog.clear()
        n1.comparisons._run_round = run_round
        compare(n1, n2)
        return [record.args[0] for record in caplog.records]

    assert warnings_after_round(lambda reply: reply(None)) == ["the description of db"]
    assert warnings_after_round(lambda reply: reply(None)) == []
    assert warnings_after_round(n1.work) == []
    assert warnings_after_round(lambda reply: reply(None)) == ["the description of db"]


def test_setup_of_single_node_service_is_not_compared_with_other_nodes(tmp_path):
    node = Node("n1", "n2", tmp_path, nodes=("n1",))
    node.turn(node)
    assert json.loads(node.path.read_text())[0] == {"running": [], "described": {}, "checked": ["", "db"]}
    assert node.findings == {}


def test_check_of_one_node_becomes_evidence_on_both(pair):
    n1, n2 = pair
    n2.problems = [{"severity": "error", "subject": "fs#1.dev", "facts": {"reason": "no disk"}, "fix": ""}]
    compare(n1, n2)
    evidence = n1.comparisons.evidence(n1.state)
    assert evidence == n2.comparisons.evidence(n2.state)
    assert [finding.id for finding in evidence.checked["n2", "db"]] == ["cannot-start"]
    assert n1.findings == {"errors": [("db", "n2", "a start on n2 would fail: no disk")]}
    n2.comparisons._run_round = lambda reply: reply(None)
    compare(n1, n2)
    evidence = n1.comparisons.evidence(n1.state)
    assert ("n2", "db") not in {*evidence.checked, *evidence.compared}


def test_result_outlasts_a_move_but_not_a_long_stop(pair, monkeypatch):
    """The node that has just run the service needs no comparison before the other one has described it."""
    n1, n2 = pair
    n1.state.instances["db"].state = State.STOPPED
    exchange(n1, n2)
    assert n2.comparisons.evidence(n2.state).compared == {("n1", "db"): [], ("n2", "db"): []}
    later = comparison.boottime() + 60
    monkeypatch.setattr(comparison, "boottime", lambda: later)
    exchange(n1, n2)
    assert n2.comparisons.evidence(n2.state).compared == {}


def test_document_keeps_the_form_that_other_releases_read():
    rows = [
        ["", "user", "db", "present", "", True, False],
        ["drill", "80", "192.0.2.5", "", "", False, False],
    ]
    problem = {"severity": "error", "subject": "fs#1", "cause": "no disk", "fix": ""}
    document = {
        "request": "a",
        "served": {"n2": "b"},
        "key": 7,
        "descriptions": {"db": rows, "scripts": {}, "broken": {"unknown": "why"}, "empty": []},
        "observed": [["db", "text"]],
        "is_data": [False],
        "checked": {"db": [{**problem, "facts": {"reason": "no disk"}}]},
        "results": {"web": {"errors": "uid", "warnings": "file"}},
        "kept": {"mail": {}},
    }
    assert encode_document(decode_document({"request": "a", "later": 1})) == {"request": "a"}
    encoded = json.loads(json.dumps(encode_document(decode_document({**document, "later": 1}))))
    assert decode_document(encoded) == decode_document(document)
    assert encoded == document
    assert decode_document({**document, "results": []}) is None


def test_start_errors_follow_the_own_check(pair):
    n1, n2 = pair
    changes = []
    n2.comparisons._on_start_errors = changes.append
    facts = {"place": "/db.env:7", "reason": "no user"}
    problem = {"subject": "fs#1.user", "facts": facts, "fix": "useradd db"}
    missing = {"db": "fs#1.user: no user: useradd db"}
    for severity, expected in (("error", missing), ("error", missing), ("unknown", {})):
        n2.problems = [{**problem, "severity": severity}]
        compare(n1, n2)
        assert n2.comparisons.start_errors == expected
        assert n1.comparisons.start_errors == {}
    assert changes == [["db"], ["db"]]


def test_error_of_a_service_that_has_lost_its_lease_does_not_send_it_to_another_node(pair):
    n1, n2 = pair
    n1.problems = [
        {"subject": "fs#1.scsireserv", "facts": {"reason": "no answer"}, "fix": "", "severity": "error"}
    ]
    for is_expired in (False, True):
        n1.state.lease.is_expired = is_expired
        compare(n1, n2)
        assert list(n1.comparisons.start_errors) == ([] if is_expired else ["db"])


def test_data_on_a_node_that_is_down_are_still_reported(pair):
    n1, n2 = pair
    n1.observed = [
        ["db", "data that will not move to another node: /home/alice"],
        ["db", "a process is not declared"],
    ]
    compare(n1, n2)
    n2.peer.liveness = Liveness.LEFT
    n2.turn(n1)
    (finding,) = n2.comparisons.evidence(n2.state).checked["n1", "db"]
    assert finding.cause == "the last report of n1 named data that will not move to another node: /home/alice"
    n2.peer.liveness = Liveness.ALIVE
    n1.observed = []
    compare(n1, n2)
    assert not n2.comparisons.evidence(n2.state).checked["n1", "db"]


def move_to_n2(n1, n2):
    n1.state.instances["db"].state = State.STOPPED
    n2.state.instances["db"].state = State.STARTED
    n1.peer.state_of = lambda _name: State.STARTED
    n2.peer.state_of = lambda _name: State.STOPPED


@pytest.mark.parametrize("first", [0, 1])
def test_known_difference_stays_at_each_moment_after_a_move(pair, first):
    n1, n2 = pair
    n1.kind = "warnings"
    n2.kind = "warnings"
    n2.uid = "802"
    compare(n1, n2)
    move_to_n2(n1, n2)
    (inherited,) = n1.comparisons.evidence(n1.state).compared["n1", "db"]
    assert (inherited.variant, inherited.facts["peer"], inherited.fix) == ("after-move", "n2", None)
    assert inherited.cause.startswith("n2 differed")
    for number in range(first, first + 6):
        for node in pair:
            findings = node.comparisons.evidence(node.state).compared["n1", "db"]
            assert [finding.id for finding in findings] == ["node-unlike"]
        pair[number % 2].turn(pair[1 - number % 2])
    n1.uid = "802"
    compare(n1, n2)
    assert n2.comparisons.evidence(n2.state).compared["n1", "db"] == []


@pytest.mark.parametrize("moves_during_round", [False, True])
def test_node_that_has_got_a_service_is_not_compared_with_the_old_description(pair, moves_during_round):
    """It would find the service's own port in use, and advise to stop that program."""
    n1, n2 = pair

    def move_and_work(reply):
        move_to_n2(n1, n2)
        n2.work(reply)

    if moves_during_round:
        n2.comparisons._run_round = move_and_work
    else:
        move_to_n2(n1, n2)
    n2.uid = "802"
    n2.comparisons.refresh(lambda _reply: None)
    n2.turn(n1)
    assert n2.comparisons.evidence(n2.state).compared["n2", "db"] == []
