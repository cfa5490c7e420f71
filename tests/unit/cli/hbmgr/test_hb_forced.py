"""After force-start and force-stop, a foreign service's started flag matches the daemon's state."""

import pytest

from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.cli.hbmgr.commands.services import persist_forced_state
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import services_path
from tests.unit.cli.processes import answering
from tests.unit.fake_engine import short_directory


@pytest.fixture
def root():
    with short_directory() as top:
        made = Root(top)
        for directory in (made.hb, made.run, made.var):
            directory.mkdir(parents=True)
        services_path(made).write_text("one /one.sh n1 n2 /bin/true\ntwo /two.sh n1 n2 /bin/true\n")
        (made.etc / "web.env").write_text("[DEFAULT]\nnodes = n1 n2\n")
        yield made


@pytest.fixture
def daemon(root):
    states = {}

    def handle(request, peer, reply):
        if request["request"] == "instances":
            reply({"ok": True, "instances": {n: {"service": n, "state": s} for n, s in states.items()}})
        else:
            reply({"ok": True, "service": request["service"], "state": states[request["service"]]})

    with answering(root, handle):
        yield states


def marks(root):
    return [name for name in ("one", "two", "web") if started_flag.is_started(root, name)]


def test_force_start_sets_and_force_stop_clears_started_flag(root, daemon):
    daemon.update(one="STARTED", two="STARTED", web="STARTED")
    persist_forced_state(root, "force-start", ["one", "web"])
    assert marks(root) == ["one"]
    persist_forced_state(root, "force-start", None)
    assert marks(root) == ["one", "two"]
    daemon.update(one="STOPPED", two="STARTING")
    persist_forced_state(root, "force-stop", None)
    assert marks(root) == ["two"]


def test_started_flag_is_unchanged_by_other_commands_and_while_an_action_runs(root, daemon):
    daemon.update(one="STARTED")
    persist_forced_state(root, "start", None)
    with service_lock(root, "one"):
        persist_forced_state(root, "force-start", None)
    assert marks(root) == []
