"""An installed agent's kept status is renewed in the background."""

import threading
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.events import ResourcesReported
from opensvc_hb.core.model.states import Avail, State
from opensvc_hb.daemon.watchers import agent_screens
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.installed_agent import find_agent
from tests.lab.agents.trees import make_tree


class Screens:
    """The worker for the service `web`, beside an agent that prints the file `answer`."""

    def __init__(self, top, version):
        self.agent = find_agent(make_tree(top, version))
        self.answer = top / "answer"
        self.answer.write_text('{"resources": {}}')
        self.calls = top / "calls"
        self.calls.touch()
        self.agent.command.write_text(f'#!/bin/sh\necho "$@" at $(nice) >>{self.calls}\ncat {self.answer}\n')
        self.failed = []
        self.worker = agent_screens.AgentScreens(
            self.agent, {"PATH": "/usr/bin:/bin"}, 55.0, self.failed.append
        )

    def follow(self, state, action=None, names=("web",)):
        config = SimpleNamespace(services={name: SimpleNamespace(svcname=name) for name in names})
        instances = dict.fromkeys(names, SimpleNamespace(state=state, action=action, target=None))
        self.worker.follow(SimpleNamespace(config=config, instances=instances), lambda _name: "protected")

    def refreshes(self):
        self.worker.step()
        return self.calls.read_text().count("--refresh")


@pytest.fixture(params=["1.8", "2.1"])
def screens(request, tmp_path, monkeypatch):
    monkeypatch.setattr(agent_screens, "SETTLE_S", 0.0)
    monkeypatch.setattr(agent_screens, "down_link_names", lambda _state: ())
    monkeypatch.setattr(agent_screens, "heartbeat_warnings", lambda *_: ())
    monkeypatch.setattr(agent_screens, "nodes_in", lambda *_: [])
    return Screens(tmp_path, request.param)


def test_agent_refreshes_its_status_after_each_change_and_never_during_an_action(screens):
    for checked_at in (1.0, 56.0):
        screens.follow(State.STARTED)
        screens.worker.on_report(ResourcesReported("web", Avail.UP, previous_at=checked_at))
        assert screens.refreshes() == 1
    assert 500 < screens.worker.step() <= 550
    screens.worker.on_report(ResourcesReported("web", Avail.MIXED))
    assert screens.refreshes() == 2
    screens.follow(State.STARTED, action="a restart")
    screens.worker.on_report(ResourcesReported("web", Avail.UP))
    assert screens.refreshes() == 2
    screens.follow(State.STARTED)
    assert (screens.refreshes(), screens.failed) == (3, [])


def test_quiet_node_tries_the_agent_with_one_service_and_below_each_application(screens, monkeypatch):
    screens.follow(State.STARTED, names=("web", "db"))
    assert [screens.refreshes() for _ in range(3)] == [1, 2, 2]
    for hours, count in ((1, 3), (2, 4)):
        monkeypatch.setattr(agent_screens, "boottime", lambda hours=hours: boottime() + 3600 * hours)
        assert [screens.refreshes() for _ in range(2)] == [count, count]
    calls = screens.calls.read_text()
    assert (calls.count("web"), calls.count("db"), calls.count("at 19")) == (2, 2, 4)


def test_action_ends_the_refresh_of_its_service(screens):
    screens.agent.command.write_text(f"#!/bin/sh\necho --refresh >>{screens.calls}\nsleep 600\n")
    screens.follow(State.STARTED)
    refresh = threading.Thread(target=screens.worker.step)
    refresh.start()
    while not screens.calls.read_text():
        refresh.join(0.01)
    screens.follow(State.STARTED, action="a stop")
    refresh.join(30)
    assert (refresh.is_alive(), screens.failed) == (False, [])


def test_agent_that_fails_loses_its_kept_status_so_that_the_next_check_asks_it(screens):
    kept = screens.agent.status_file("web")
    kept.parent.mkdir(parents=True)
    kept.touch()
    screens.answer.write_text("Traceback")
    screens.follow(State.STOPPED)
    assert (screens.refreshes(), screens.failed, kept.exists()) == (1, ["web"], False)


def test_agent_1_8_does_not_refresh_from_the_last_status_of_a_resource(screens):
    last_status = screens.agent.status_file("web").with_name("resource.status.last.ip#1")
    last_status.parent.mkdir(parents=True)
    last_status.write_text("down\n")
    screens.follow(State.STARTED)
    assert screens.refreshes() == 1
    assert last_status.exists() != screens.agent.is_1_8
