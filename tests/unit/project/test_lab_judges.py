"""Each judge of the lab fails for each kind of fault that it must find. The nodes here are stand-ins.

The watch has `test_watch.py`, the weeks have `test_week_judge.py`, and the simulator has the mutants.
`test_lab_itself.py`, `test_release_facts.py` and `test_agent_sweep.py` judge probes, releases and disks.
"""

from types import SimpleNamespace

import pytest

from tests.lab import random_judge
from tests.lab.lease.resets import ResetJudge, refused_resets
from tests.lab.random_use import Typed
from tests.lab.sabotage import sabotage_bed
from tests.lab.sweep.sweep_run import Sweep
from tests.nodes import LabError, Result
from tests.vm.uploads import Server, Uploader


class Node:
    """Its daemon says that web runs on n1."""

    daemon = "it runs"

    def __init__(self, name, log_path=None):
        self.name = name
        self.log_path = log_path
        self.alarms = []

    def status(self):
        instances = {"n1": {"state": "STARTED"}, "n2": {"state": "STOPPED"}}
        web = {"instances": instances, "wish": None, "rule": {"id": "O1"}}
        return {"services": {"web": web}, "alarms": self.alarms, "findings": self.alarms}

    def hbmgr(self, *words):
        return Result(self.name, " ".join(words), 0, "", "")


# ---- Random use ----


class User:
    """Nothing that this user does or types changes anything."""

    services = ("web",)
    flying = ()

    def __init__(self, *_arguments):
        self.runs_on = self.held_by = {"n1"}

    def where(self):
        return {"web": frozenset(self.runs_on)}

    def holders(self, _service):
        return self.held_by

    def wait(self, condition, _limit_s):
        return bool(condition())

    def type_and_wait(self, *_words):
        return SimpleNamespace(result=None)

    mend_all = mend_files = type_and_wait


@pytest.fixture
def judge(tmp_path, monkeypatch):
    monkeypatch.setattr(random_judge, "User", User)
    (tmp_path / "log").touch()
    return random_judge.Judge(SimpleNamespace(nodes=[Node("n1", tmp_path / "log")], overlaps=list), [])


def _verdicts(judge):
    judge.watch()
    judge.make_whole()
    judge.look_back()
    return [text for _service, text in judge.wrong]


def test_random_use_blames_nothing_in_a_sound_cluster(judge):
    assert _verdicts(judge) == []


OVERLAP = SimpleNamespace(first=SimpleNamespace(service="web"), seconds=1.0)


@pytest.mark.parametrize(
    ("spoil", "verdict"),
    [
        (lambda judge: setattr(judge.user, "held_by", {"n1", "n2"}), "is on both nodes"),
        (lambda judge: setattr(judge.lab, "overlaps", lambda: [OVERLAP]), "ran twice"),
        (lambda judge: setattr(judge.user, "runs_on", set()), "no alarm says why"),
        (lambda judge: setattr(judge.user, "runs_on", set()), "after all that its alarms say"),
        (lambda judge: setattr(judge.user, "runs_on", {"n2"}), "says that it runs on"),
        (lambda judge: setattr(judge.user, "flying", [SimpleNamespace(words=())]), "commands hang"),
        (lambda judge: judge.lab.nodes[0].log_path.write_text("Traceback"), "n1 wrote"),
    ],
)
def test_random_use_blames_each_wrong_state(judge, spoil, verdict):
    spoil(judge)
    assert any(verdict in text for text in _verdicts(judge))


@pytest.mark.parametrize(
    ("verb", "runs_on", "facts", "verdict"),
    [
        ("on", {"n1"}, {}, ""),
        ("on", {"n1"}, {"hangs": "still running"}, "did not end"),
        ("on", {"n1"}, {"took_s": 100.0}, "without a word"),
        ("on", {"n1"}, {"result": Result("n1", "", 1, "", "Traceback")}, "Traceback"),
        ("on", set(), {}, "it runs nowhere"),
        ("off", {"n2"}, {}, "it runs on n2"),
        ("switch", {"n1"}, {}, "it runs here"),
        ("start", {"n2"}, {}, "it does not run here"),
    ],
)
def test_random_use_blames_each_wrong_end_of_a_command(judge, verb, runs_on, facts, verdict):
    ending = {"result": Result("n1", "", 0, "", ""), "is_alone": True, "where": {"web": runs_on}, **facts}
    judge.ended(Typed(Node("n1"), ("hbmgr", verb, "web"), "web", changes=0, **ending))
    assert [verdict in text for _service, text in judge.wrong] == ([True] if verdict else [])


# ---- Sabotage ----


@pytest.mark.parametrize(
    ("is_green", "findings", "is_repaired", "verdict"),
    [
        (True, ["the cause"], True, "green were"),
        (False, [], True, "the cause is not among"),
        (False, ["the cause"], False, "not green after the repair"),
    ],
)
def test_sabotage_fails_for_a_green_output_a_missing_cause_and_a_useless_fix(
    monkeypatch, is_green, findings, is_repaired, verdict
):
    class Bed(sabotage_bed.Bed):
        def __init__(self):
            self.lab = SimpleNamespace(node=Node)
            self.found = list(findings)

        def findings(self, _node, _pattern=""):
            return self.found

        def outputs(self):
            return {"status on n1": False, "metrics on n2": is_green}

        def repair(self, _way, _findings):
            self.found = [] if is_repaired else self.found

        def spoil(self, *_ways, **_options):
            return True

        pages_are = survives_power_cut = spoil

    monkeypatch.setattr(sabotage_bed, "comes_true", lambda condition: condition())
    with pytest.raises(AssertionError, match=verdict):
        sabotage_bed.try_way(Bed(), sabotage_bed.Way("a program is missing", says="the cause"))


# ---- The sweep of an agent's commands ----


class SweptLab:
    """Each command leaves the service on the nodes that the test has chosen."""

    has_agent_daemon = False

    def __init__(self, holders, intruders):
        self.nodes = [Node("n1"), Node("n2")]
        self.judge = SimpleNamespace(intruders=intruders)
        self._holders, self._later_holders = {"n1"}, holders

    def type(self, _node, _words):
        self._holders = self._later_holders
        return SimpleNamespace(status=0, output="")

    def parts_on(self, node):
        return [node.name in self._holders]

    def active(self):
        return next((node for node in self.nodes if node.name in self._holders), None)

    def wait(self, condition, what, _limit_s):
        if not condition():
            raise LabError(what)

    def restore_files(self):
        return False


@pytest.mark.parametrize(
    ("holders", "intruders", "verdict"),
    [
        ({"n1"}, {"n2"}, "two nodes have used a disk"),
        ({"n1", "n2"}, set(), "the application runs twice"),
        (set(), set(), "it runs, or has an alarm or an order"),
    ],
)
def test_sweep_fails_for_a_shared_disk_a_second_start_and_a_silent_stop(holders, intruders, verdict):
    with pytest.raises(AssertionError, match=verdict):
        Sweep(SweptLab(holders, intruders), is_on_active=True, has_daemon=True).type(["web", "stop"])


# ---- Resets, and the uploads of the machines' tests ----


def test_reset_is_reported_once_also_if_its_node_has_gone_unless_it_is_expected(tmp_path):
    class Resettable:
        name = "n1"

        def resets(self):
            return refused_resets(tmp_path)

    log = tmp_path / "var/log/opensvc/guardian.log"
    log.parent.mkdir(parents=True)
    judge, node = ResetJudge(), Resettable()
    judge.watch(node)
    decision = "something is still held here: web: the node is not reset: it is a container"
    log.write_text(f"10:00 {decision}\n")
    judge.are_expected = True
    assert judge.take_unexpected() == []
    judge.are_expected = False
    log.write_text(f"10:00 {decision}\n10:01 the lease is renewed\n10:02 {decision}\n")
    judge.forget(node)
    assert (judge.take_unexpected(), judge.take_unexpected()) == ([f"n1: 10:02 {decision}"], [])


def test_uploader_fails_if_a_confirmed_upload_is_not_listed(monkeypatch):
    uploader = Uploader((), "192.0.2.10")
    confirmed = [(f"upload-{number}", Server("n2", 1)) for number in range(3)]

    def confirm_and_ask(condition, *_limit_and_text):
        uploader.confirmed = confirmed
        return condition()

    monkeypatch.setattr("tests.vm.uploads.wait", confirm_and_ask)
    monkeypatch.setattr(uploader, "_request", lambda _text: ["upload-0", "upload-2"])
    with pytest.raises(AssertionError, match=r"confirmed, and lost: \['upload-1'\]"):
        uploader.wait_served("n2")
