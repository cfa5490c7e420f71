"""A systemd that stays silent keeps the services with units from its node; a slow one does not."""

from types import SimpleNamespace

import pytest

from opensvc_hb.cli.hbmgr.text import brief_lines
from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.states import Avail, State
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.alarms.services import prerequisite_alarms
from opensvc_hb.daemon.components import Components
from opensvc_hb.daemon.watchers.systemd import SystemdWatch
from opensvc_hb.errors import TimedOutError
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.tracking.main_processes import run_query
from opensvc_hb.node.finding.entries import make_entries
from opensvc_hb.node.ownership import WHOLE_SCRIPT, Holding, HoldingKind
from tests.core_builders import NOW, make_config, make_instance, make_node, make_peer

HOLDINGS = {"web": [Holding(HoldingKind.UNIT, "web.service")], "job": [WHOLE_SCRIPT]}


class Systemd:
    """A systemd and its watch. A query that it does not answer takes all of its time."""

    def __init__(self, holdings):
        self.now = 0.0
        self.answers = True
        self.changed = []
        self.watch = SystemdWatch(lambda: holdings, self.systemctl, self.changed.append, lambda: self.now)

    def systemctl(self, argv, limit_s):
        if not self.answers:
            self.now += limit_s
            raise TimedOutError("systemctl did not end")
        return CommandResult(argv, 0, "ActiveState=active", "")

    def live(self, seconds, answers):
        self.answers = answers
        until = self.now + seconds
        while self.now < until:
            wait_s = self.watch.step()
            self.now += wait_s
        return self.watch.blocked


def test_silence_of_a_minute_blocks_the_services_with_units_until_the_next_answer():
    systemd = Systemd(HOLDINGS)
    assert systemd.live(60.0, answers=False) == {"web"}
    assert systemd.live(100.0, answers=False) == {"web"}
    assert not systemd.live(1.0, answers=True)
    assert systemd.changed == ["web", "web"]


def test_slow_reloads_do_not_add_up():
    systemd = Systemd(HOLDINGS)
    for _ in range(5):
        systemd.live(40.0, answers=False)
        systemd.live(1.0, answers=True)
    assert systemd.changed == []


def test_systemctl_that_cannot_run_fails_the_thread_and_does_not_blame_systemd(tmp_path):
    def run(_argv, limit_s):
        return run_query({}, [str(tmp_path / "systemctl")], limit_s)

    watch = SystemdWatch(lambda: HOLDINGS, run, print)
    for _ in range(4):
        with pytest.raises(FileNotFoundError):
            watch.step()
    assert not watch.blocked


def test_systemd_is_not_asked_if_no_service_has_a_unit():
    watch = SystemdWatch(lambda: {"job": [WHOLE_SCRIPT]}, lambda *_: pytest.fail("asked"), print)
    assert watch.step() > 0


@pytest.mark.parametrize("missing", [None, ""])
@pytest.mark.parametrize(("name", "is_blocked"), [("web", True), ("job", False)])
def test_core_learns_it_from_each_status_even_from_one_that_failed(name, is_blocked, missing):
    components = SimpleNamespace(
        board=SimpleNamespace(svcname_of=str),
        _systemd=SimpleNamespace(blocked={"web"}),
        _comparisons=SimpleNamespace(start_errors={}),
    )
    obstacle = Components._start_obstacle(components, ResourcesReported(name, Avail.UNKNOWN, missing=missing))
    assert obstacle == ("systemd does not answer" if is_blocked else missing)


@pytest.mark.parametrize("state", [State.STOPPED, State.STARTED])
def test_alarm_is_raised_on_a_spare_and_on_the_running_node(state):
    config = make_config()
    node = make_node(config, [make_instance(state)], make_peer(config, []))
    problems = DaemonProblems(without_systemd=frozenset([config.services["svc1"].svcname]))
    alarms = [alarm._replace(node="n2") for alarm in prerequisite_alarms(AlarmInput(node, NOW, problems))]
    [entry] = make_entries(alarms, "n1")
    text = " ".join(brief_lines(entry, "n1"))
    assert "systemd on n2 has not answered" in text
    assert "reboot -ff" in text
