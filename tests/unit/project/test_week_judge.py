"""The judge of the weeks fails for each kind of fault, on a site that has no machines."""

import contextlib
import dataclasses
import time

import pytest

from opensvc_hb.core.reporting import history
from opensvc_hb.daemon.incidents import wording
from opensvc_hb.daemon.incidents.situation import Interruption
from tests.lab.programs.upload_server import Ledger, writes_of
from tests.lab.watch import Harm, Outcome, Seen, now_s
from tests.lab.week import advice, week_judge
from tests.lab.week.advice import Advice
from tests.lab.week.reports import Message, Outage, read_message
from tests.lab.week.week_base import Answer, BaseWeek, as_sudo_user
from tests.lab.week.week_judge import Event, Fault, play
from tests.nodes import LabError, Result
from tests.vm.week.copies_week import LOSS_MAX_S, lost_uploads
from tests.vm.week.disk_check import BLOCK_BYTES, unequal_blocks

ADVICE = Advice("frozen", "hbmgr unfreeze web", ("n1",))


@dataclasses.dataclass(frozen=True)
class Node:
    name: str
    exit_status: int = 0

    def shell(self, script, _timeout_s):
        return Result(self.name, script, self.exit_status, "", "")


@dataclasses.dataclass
class State:
    """What the judge can see; the defaults are those of a cluster to which nothing has happened."""

    holders: tuple[str, ...] = ("n1",)
    overlaps: tuple[str, ...] = ()
    wait_s: float = 0.2
    stops: tuple[str, ...] = ()
    stored: tuple[int, ...] = (1, 2)
    resets: tuple[str, ...] = ()
    damage: tuple[str, ...] = ()
    unequal_blocks: tuple[int, ...] = ()
    foreign_changes: tuple[str, ...] = ()
    differences: tuple[str, ...] = ()
    messages: tuple[Message, ...] = ()
    advice: tuple[Advice, ...] = ()
    screen: str = "sudo hbmgr unfreeze web"


class Site:
    """It answers from its state, which an event replaces."""

    services = clients = ("web",)
    timeout_s = 15.0
    lost_rows = BaseWeek.lost_rows
    typing = BaseWeek.typing
    with_answers = BaseWeek.with_answers

    def __init__(self, exit_status=0):
        self.state = State()
        self.watch = self
        self.nodes = self.pair = self.active, self.spare = Node("n1", exit_status), Node("n2")

    def gather(self, *_arguments):
        return ()

    wait_until_served = wait_until_protected = take_outage_ends = report = gather

    def show_status(self, _node, _command):
        return self.state.screen

    def services_on(self, node):
        return {"web"} if node.name in self.state.holders else set()

    def look(self, is_whole):
        return None

    def since(self, _before, is_whole):
        moves = ["web to n2"] if "n2" in self.state.holders else []
        return Seen([], self.lost_rows(), moves, self.state.stops)

    def take_overlaps(self):
        return list(self.state.overlaps)

    def longest_wait_s(self, _client, _since):
        return self.state.wait_s

    def answers(self, _client):
        return [Answer(1, 100.0), Answer(2, 119.0)]

    def stored_rows(self):
        return set(self.state.stored)

    def take_resets(self):
        return self.state.resets

    def damage(self):
        return self.state.damage

    def unequal_blocks(self):
        return self.state.unequal_blocks

    def take_foreign_changes(self):
        return self.state.foreign_changes

    def take_differences(self):
        return self.state.differences

    def take_messages(self, is_news_expected):
        return list(self.state.messages)


@pytest.fixture
def faults_of(monkeypatch):
    """A function that plays an event which leaves a state, and returns the kinds of its faults."""
    monkeypatch.setattr(advice, "FADING_S", -1.0)
    monkeypatch.setattr(advice, "ENDING_S", -1.0)

    def judge(event, state, exit_status=0):
        site = Site(exit_status)
        monkeypatch.setattr(advice, "advice_of", lambda _node: list(site.state.advice))
        return set(play(site, event._replace(act=lambda week: setattr(week, "state", state))))

    return judge


HARMLESS = Event("our daemon crashes", print, Outcome.UNTOUCHED)
POWER_CUT = Event("a power cut", print, Outcome.MAY_MOVE, is_reported=True)
NEWS = Message("news")


def _reports(least_s, most_s, began_at=100.0):
    """The client has waited from 100 to 119 s."""
    return (Message("down", (Outage("", began_at, began_at + most_s, least_s, most_s),)), NEWS)


TAKEN_OVER = State(holders=("n2",), wait_s=19.0, stops=("web:nginx on n1",), messages=_reports(18.0, 18.0))


def _takeover(**changes):
    return POWER_CUT, dataclasses.replace(TAKEN_OVER, **changes)


CASES = {
    Harm.TWICE: [_takeover(holders=("n1", "n2")), _takeover(overlaps=("for a moment",))],
    Fault.LONG_WAIT: [_takeover(wait_s=60.1), (HARMLESS, State(wait_s=35.1))],
    Fault.RESET: [_takeover(resets=("n1",))],
    Harm.LOST_WRITES: [_takeover(stored=(1,))],
    Fault.DAMAGE: [_takeover(damage=("a bad bitmap",))],
    Fault.UNEQUAL_REPLICAS: [_takeover(unequal_blocks=(0,))],
    Fault.FOREIGN_CHANGE: [(HARMLESS, State(foreign_changes=("site.db",)))],
    Fault.DIFFERENCE: [(HARMLESS, State(differences=("the programs at the end",)))],
    Harm.MOVED: [(HARMLESS, State(holders=("n2",)))],
    Harm.STOPPED: [(HARMLESS, State(stops=("web:nginx on n1",)))],
    Fault.MESSAGES: [_takeover(messages=(*TAKEN_OVER.messages, NEWS)), (HARMLESS, State(messages=(NEWS,)))],
    Fault.SILENCE: [_takeover(messages=()), _takeover(messages=(NEWS,))],
    Fault.WRONG_OUTAGE: [
        _takeover(messages=_reports(7.0, 7.0, began_at=112.0)),
        _takeover(messages=_reports(0.0, 14.9)),
        _takeover(messages=_reports(23.1, 23.1)),
        _takeover(messages=_reports(19.0, 19.0, began_at=200.0)),
    ],
    Fault.ADVICE: [_takeover(advice=(ADVICE,))],
}


def test_takeover_and_harmless_event_have_no_fault(faults_of):
    assert faults_of(POWER_CUT, TAKEN_OVER) == faults_of(HARMLESS, State()) == set()


@pytest.mark.parametrize("fault", [*Harm, *Fault], ids=lambda fault: fault.name)
def test_each_kind_of_fault_is_found_and_no_other(faults_of, fault):
    assert [faults_of(event, state) for event, state in CASES[fault]] == [{fault}] * len(CASES[fault])


def test_upper_bound_may_exceed_the_clients_wait(faults_of):
    assert faults_of(*_takeover(messages=_reports(0.0, 60.0))) == set()


@pytest.mark.parametrize(
    ("length_s", "details", "count", "bounds_s"),
    [
        (17.0, {}, 1, (17, 17)),
        (17.0, {"cause": history.Cause(is_node_loss=True)}, 1, (0, 17)),
        (17.0, {}, 2, (0, 17)),
        (125.0, {}, 1, (90, 150)),
    ],
)
def test_judge_reads_each_wording_of_an_outage(monkeypatch, length_s, details, count, bounds_s):
    monkeypatch.setattr(wording, "clock_text", lambda at_s: time.strftime("%F %T UTC", time.gmtime(at_s)))
    began_s = time.time() - 300
    begin, end = (history.Moment(at_s, at_s, at_s) for at_s in (began_s, began_s + length_s))
    outage = history.Outage(begin, end, "n1", "n2", **details)
    line = wording._outage_line([Interruption("web", outage)] * count, "n1 was silent")
    [read] = read_message("ALARM", f"{line}\nweb runs on n2.").outages
    assert (read.least_s, read.most_s) == bounds_s
    assert read.began_at == pytest.approx(now_s() - 300, abs=5.0)


@pytest.mark.parametrize(
    ("screen", "faults"), [("sudo hbmgr unfreeze web", set()), (ADVICE.line, {Fault.ADVICE})]
)
def test_advice_must_be_printed_with_sudo(faults_of, monkeypatch, screen, faults):
    event, state = _takeover(advice=(ADVICE,), screen=screen)
    monkeypatch.setattr(advice, "type_on", lambda _nodes, _line: setattr(state, "advice", ()))
    assert faults_of(event, state) == faults


def test_advice_that_fails_is_a_fault(faults_of):
    assert faults_of(*_takeover(advice=(ADVICE,)), exit_status=1) == {Fault.ADVICE}


@pytest.mark.parametrize(("outage_ends", "faults"), [([], {Fault.LONG_WAIT}), ([1190.0], set())])
def test_wait_counts_from_the_end_of_an_outage_that_no_server_could_avoid(monkeypatch, outage_ends, faults):
    site = Site()
    site.pair = ()  # the nodes whose advice is followed
    site.take_outage_ends = lambda: outage_ends
    site.longest_wait_s = lambda _client, since: 1200.0 - since
    monkeypatch.setattr(week_judge, "now_s", lambda: 1000.0)
    assert set(play(site, HARMLESS)) == faults


@pytest.mark.parametrize("is_cured", [True, False])
def test_restored_node_gets_each_command_once_and_the_status_must_then_be_well(monkeypatch, is_cured):
    typed = []

    class Restored(Node):
        def daemon_status(self):
            return {"verdict": {"text": "all is well" if typed and is_cured else "1 alarm"}}

    def poll_three_times(condition, *_limits, **_pauses):
        return any(condition() for _ in range(3))

    site = Site()
    site.pair = (Restored("n1"), Restored("n2"))
    monkeypatch.setattr(advice, "FADING_S", -1.0)
    monkeypatch.setattr(advice, "poll", poll_three_times)
    monkeypatch.setattr(advice, "_advice_in", lambda _status, _node: [ADVICE])
    monkeypatch.setattr(advice, "type_on", lambda _nodes, line: typed.append(line))
    with contextlib.nullcontext() if is_cured else pytest.raises(LabError, match="no status says"):
        assert advice.follow_advice_until_well(site) == {ADVICE.finding}
    assert typed == [as_sudo_user("sudo hbmgr unfreeze web")]


def test_one_byte_makes_two_replicas_unequal(tmp_path):
    (tmp_path / "n1").write_bytes(bytes(3 * BLOCK_BYTES) + b"DRBD's own data")
    (tmp_path / "n2").write_bytes(bytes(2 * BLOCK_BYTES - 1) + b"x" + bytes(BLOCK_BYTES) + b"differ")
    assert unequal_blocks(tmp_path / "n1", tmp_path / "n2", 3 * BLOCK_BYTES) == [1]


def test_missing_upload_is_lost_unless_each_write_is_recent_set_aside_and_was_never_copied():
    answers = [Answer(1, 0.0), Answer(99, LOSS_MAX_S), Answer(100, LOSS_MAX_S + 1)]
    served, last = writes_of(1), writes_of(99) | writes_of(100)
    assert lost_uploads(answers, served, excused=last, copied=served) == []
    assert lost_uploads(answers, served, excused=set(), copied=set()) == [99, 100]
    for kind in ("row", "attachment", "mail", "commit"):
        assert lost_uploads(answers, served, excused=last - {f"{kind}:100"}, copied=set()) == [100]
    assert lost_uploads(answers, served, excused=last, copied={"row:99"}) == [99]
    assert lost_uploads(answers, set(), excused=served | last, copied=set()) == [1, 99, 100]


def test_server_names_each_file_that_another_program_has_added_replaced_or_deleted(tmp_path):
    for name in ("deleted", "replaced", "overwritten later", "own"):
        (tmp_path / name).write_text("old")
    ledger = Ledger((tmp_path,))
    (tmp_path / "deleted").unlink()
    for name in ("added", "replaced", "overwritten later"):
        (tmp_path / name).write_text("foreign")
    for name in ("overwritten later", "own", "own and new"):
        with ledger.changing(tmp_path / name):
            (tmp_path / name).write_text("by the server")
    changed = ("added", "deleted", "overwritten later", "replaced")
    assert ledger.take_foreign_changes() == [str(tmp_path / name) for name in changed]
    assert ledger.take_foreign_changes() == []
