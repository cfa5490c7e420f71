"""The driver inside agents 1.5 to 1.8, run by the stand-in's svcmgr under Python 2.7 and 3.

The daemon is a socket that answers as `daemon/control/answers.py` does.
"""

import json
import os
import re
import runpy
import socket
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.adapters.installed_steps import serving
from opensvc_hb.node.installed_agent import find_agent
from tests.lab.agents.trees import make_tree
from tests.unit.drivers.legacy_node import DRIVER, PYTHON_2, Daemon, Node
from tests.waiting import LIMIT_S, wait_for

ACTIONS = DRIVER.with_name("opensvc_hb_actions.py")


@pytest.fixture(params=["2.7", "3"])
def python(request):
    """An interpreter that such an agent runs on."""
    if request.param == "3":
        return sys.executable
    if PYTHON_2 is None:
        pytest.skip("there is no Python 2.7 here")
    return str(PYTHON_2)


@pytest.mark.slow
@pytest.mark.parametrize("version", ["1.5", "1.8"])
def test_opensvc_agent_status_shows_current_cluster_state_of_service(tmp_path, version, python):
    node = Node(tmp_path, version, python)
    daemon = Daemon(node.socket)
    shown = {
        "STARTED": ("up", ""),
        "STOPPED": ("down", ""),
        "FROZEN_STOP": ("warn", "cluster service status is frozen_stop"),
        "FROZEN_START": ("warn", "cluster service status is frozen_start"),
        "UNKNOWN": ("warn", "unable to determine cluster service state"),
    }
    for daemon.state, (word, text) in shown.items():
        status, output = node.svcmgr("print", "status")
        assert (status, f"hb#0            .... {word} " in output, text in output) == (0, True, True), output
    daemon.state = "STARTING"
    daemon.warnings = ["n2 is silent", "link down: eth1"]
    between = "; " if version == "1.8" else r"\n[| ]+# "  # agent 1.8 prints only one message
    assert re.search(
        between.join(["status is starting", *daemon.warnings]), node.svcmgr("print", "status")[1]
    )


@pytest.mark.slow
@pytest.mark.parametrize("version", ["1.5", "1.8"])
def test_manual_agent_action_is_forwarded_to_daemon(tmp_path, version, python):
    node = Node(tmp_path, version, python)
    daemon = Daemon(node.socket)
    assert node.svcmgr("stop")[0] == 0
    daemon.state = "FROZEN_STOP"
    assert node.svcmgr("start")[0] == 0
    daemon.state = "STARTED"
    assert node.svcmgr("switch", "--to", "n2")[0] == 0
    assert daemon.orders == ["off", "on", "switch n2"]
    assert daemon.requests.count("compare") == 1, "the daemon judges the switch by the present settings"
    assert node.svcmgr("--cluster", "start")[0] == 0
    assert node.svcmgr("stopfs")[0] == 1
    assert len(daemon.orders) == 3
    daemon.error = "web: no other node can take it"
    status, output = node.svcmgr("switch")
    assert (status, daemon.error in output) == (1, True)


@pytest.mark.slow
@pytest.mark.parametrize("version", ["1.5", "1.8"])
def test_provision_action_requires_stopped_service_but_no_cluster_option(tmp_path, version):
    """The agent alone wants --cluster, which must not take the action past our check."""
    node = Node(tmp_path, version, sys.executable)
    status, output = node.svcmgr("provision")
    assert (status, "not running: systemctl start opensvc-hb" in output) == (1, True)
    daemon = Daemon(node.socket)
    status, output = node.svcmgr("--cluster", "provision")
    assert (status, "first run hbmgr off web" in output) == (1, True)
    daemon.state = daemon.peer = "FROZEN_STOP"
    assert node.svcmgr("provision")[0] == 0


def test_freeze_and_thaw_in_opensvc_agent_1_8_also_apply_to_cluster_daemon(tmp_path, python):
    node = Node(tmp_path, "1.8", python)
    status, output = node.svcmgr("freeze")
    assert (status, "the heartbeat daemon is not running" in output) == (1, True)
    assert not (node.var / "FROZEN.web").exists()
    daemon = Daemon(node.socket)
    assert node.svcmgr("freeze")[0] == 0
    assert (node.var / "FROZEN.web").exists()
    daemon.state = "FROZEN_START"
    assert node.svcmgr("thaw")[0] == 0
    assert daemon.orders == ["freeze-start", "unfreeze"]
    assert not (node.var / "FROZEN.web").exists()


@pytest.mark.slow
def test_refused_stop_of_frozen_service_does_not_turn_it_off_and_thaw_still_works(tmp_path, python):
    node = Node(tmp_path, "1.8", python)
    daemon = Daemon(node.socket)
    daemon.state, daemon.peer = "FROZEN_STOP", "FROZEN_START"
    status, output = node.svcmgr("stop")
    assert (status, "web is frozen on n2, and was not stopped: thaw it first" in output) == (1, True)
    assert daemon.orders == []

    daemon.target = {"word": "off"}
    assert (node.svcmgr("freeze")[0], daemon.orders) == (0, []), "there is nothing to freeze"
    assert (node.svcmgr("thaw")[0], daemon.orders) == (0, ["unfreeze"]), "somebody may have frozen it, too"
    daemon.error = "web: its target is off: hbmgr on web changes that"
    assert node.svcmgr("thaw")[0] == 0, "the agent's own flag goes"


def test_driver_that_cannot_hook_into_agent_gives_warning_status(tmp_path):
    node = Node(tmp_path, "1.8", sys.executable)
    Daemon(node.socket)
    fixed = "    action = property(lambda self: self._action)\n\n    def _action(self"
    node.program.write_text(node.program.read_text().replace("    def action(self", fixed))
    status, output = node.svcmgr("print", "status")
    assert (status, "hb#0            .... warn" in output) == (0, True)
    assert "warn: our driver does not fit this agent, so use hbmgr: " in output
    assert "AttributeError" not in output


SCENE = """
import sys, time
sys.path.insert(0, sys.argv[1])
import resHbOpenHA as driver
driver.daemon.ANSWER_S = float(sys.argv[2])
driver.daemon._monotonic_s = time.time  # the driver's own clock ticks each 10 ms, and may cut a wait by that
class Service(object):
    svcname = "web"
one = driver.Hb("hb#0")
one.svc = Service
began = time.time()
for _ in range(20):
    driver.daemon.seen("web")
print("%f %s %s" % (time.time() - began, driver.daemon.seen("web")[0], one.need_stonith()))
"""


def test_slow_daemon_delays_opensvc_agent_only_once_by_half_a_second(tmp_path, python):
    node = Node(tmp_path, "1.8", python)

    def scene(answer_s=LIMIT_S):
        argv = [python, "-c", SCENE, str(node.library), str(answer_s)]
        environment = {**os.environ, "OPENSVC_HB_SOCKET": str(node.socket)}
        return subprocess.run(
            argv, env=environment, capture_output=True, text=True, check=True
        ).stdout.split()

    assert scene()[1:] == ["warn", "False"]
    daemon = Daemon(node.socket)
    daemon.peer = "UNKNOWN"
    assert scene()[1:] == ["up", "True"]
    daemon.pause_s = 5.0
    daemon.requests.clear()
    waited_s, word, fences = scene(answer_s=0.5)
    assert (word, fences) == ("warn", "False")
    assert 0.499 <= float(waited_s) < 20 * 0.5  # Python 2.7 rounds a timeout to the nearest millisecond
    wait_for(lambda: "instances" in daemon.requests, "the daemon has read the request")
    assert daemon.requests.count("instances") == 1


STONITH = """
import sys
sys.path.insert(0, sys.argv[1])
import resHbOpenHA
hb = resHbOpenHA.Hb("hb#0", "web")
print(hb.need_stonith())
"""


@pytest.mark.slow
@pytest.mark.parametrize("place", ["etc/openha", "usr/local/cluster/conf"])
def test_original_opensvc_driver_is_used_for_openha_before_migration_and_after_rollback(
    tmp_path, python, place
):
    """Otherwise `SVC.stonith` would no longer fence for it."""
    node = Node(tmp_path, "1.8", python)
    program = (
        tmp_path / ("usr/lib/openha/bin" if place == "etc/openha" else "usr/local/cluster/bin") / "nmond"
    )
    for path in (tmp_path / place / "monitor", program):
        path.parent.mkdir(parents=True)
        path.touch(0o755)

    def is_the_agents():
        environment = {**os.environ, "OPENSVC_HB_SOCKET": str(node.socket)}
        return b"own driver" in subprocess.check_output(
            [python, "-c", STONITH, node.library], env=environment
        )

    assert is_the_agents()
    program.chmod(0o644)
    assert not is_the_agents(), "the node has moved, and our daemon is being restarted"
    program.chmod(0o755)
    Daemon(node.socket)
    assert not is_the_agents(), "an upgrade has enabled OpenHA next to our daemon"


OM = """
import sys, opensvc_hb_hook, opensvc_hb_daemon
opensvc_hb_daemon.ANSWER_S = 60
import os
import core.objects.svc as svc, core.node.node as node
if sys.argv[1] == "node":
    sys.exit(node.Node().action(sys.argv[2]))
if sys.argv[2] in ("create", "deploy"):
    node.Options.provision, node.Options.config = sys.argv[2] == "deploy", "config" in sys.argv
    sys.exit(node.Node().create_service(sys.argv[1:2], node.Options))
svc.VAR = os.getcwd()
svc.engine.read_config = lambda path: {"hb#0": {"type": "OpenHA"}, "app#1": {"script": "web"}}
svc.Svc.__getattr__ = lambda self, name: lambda: print("by the agent") or 0
svc.engine.Launcher.is_up = lambda self: None
svc.engine.Launcher.call = lambda self, verb: print("by the agent") or 0
options = dict(word.partition("=")[::2] if "=" in word else (word, True) for word in sys.argv[3:])
sys.exit(svc.Svc(sys.argv[1], options).action(sys.argv[2], options))
"""
NODE = """
import sys
sys.modules["utilities.naming"] = sys.modules[__name__]
factory = None
split_path = lambda path: (path, None, "svc")
svc_pathcf = lambda path: "." if path == "web" else "no such file"
class Options(object):
    server = node = namespace = template = None
class Node(object):
    options = Options
    create_path = lambda self, paths, namespace: paths[0]
    action = create_service = lambda *words: print("by the agent")
"""
HERE = os.uname().nodename.lower()


@pytest.mark.parametrize(
    ("state", "typed", "result"),
    [
        ("STOPPED", "web stop", "off"),
        ("STOPPED", "web stop local", ""),
        ("STARTED", "web stop local", "freeze-stop"),
        ("START_FAILED", "web stop local", "freeze-stop"),
        ("STARTED", "web stop upto=fs", "agent, changed"),
        ("STARTED", "web start rid=app#1", "agent, changed"),
        ("STOPPED STARTED", "web start rid=app#1", "refused"),
        ("STOPPED STARTED", "web provision rid=app#1", "refused"),
        ("DOWN", "web start rid=app#1", "refused"),
        ("STARTED", "web stop rid=app#1 stopapp", "refused"),
        ("STARTED", "web delete slaves", "refused"),
        ("STARTED", "web boot rid=app#1", ""),
        ("STARTED", "web delete dry_run", "refused"),
        ("FROZEN_STOP FROZEN_STOP", "web delete dry_run", "refused"),
        ("STARTED", "web pg_remove force", "refused"),
        ("STOPPED STARTED", "web restart rid=app#1", "agent, changed, refused"),
        ("STOPPED STARTED", "web stop rid=app#1", "agent, changed"),
        ("STOPPED STARTED", "web startstandby", "agent, changed"),
        ("STARTED", "web stop node=n2", "agent, changed"),
        ("STARTED", "web stop node=*", "off"),
        ("STOPPED", "web start local", "start"),
        ("FROZEN_STOP STARTED", "web start local", "refused"),
        ("STOPPED", "web start disable_rollback", "refused"),
        ("STARTED", "web restart", "hbmgr restart"),
        ("STOPPED STARTED", "web restart", "hbmgr restart"),
        ("FROZEN_START FROZEN_STOP", "web restart held", "hbmgr restart"),
        ("FROZEN_START FROZEN_STOP", "web stop held", "refused"),
        ("FROZEN_STOP FROZEN_STOP", "web start held", "refused"),
        ("FROZEN_STOP FROZEN_STOP", "web restart held", "refused"),
        ("FROZEN_STOP FROZEN_STOP", "web restart", "on"),
        ("STOPPED START_FAILED", "web clear", "retry, agent, changed"),
        ("STARTED", "web clear", "agent, changed"),
        ("STOPPED", "web restart local", ""),
        ("STOPPED", "web takeover", f"switch {HERE}"),
        ("STOPPED", "web switch", f"switch {HERE}"),
        ("STARTED", "web switch", "switch"),
        ("STARTED", "web switch force", "switch force"),
        ("STARTED", "web giveback", "giveback"),
        ("START_FAILED STARTED", "web giveback", "giveback, refused"),
        ("STOPPED", "web move to=n2", "switch n2"),
        ("STARTED", "web move", "refused"),
        ("STARTED", "web shutdown local", "switch force, agent, changed"),
        ("STARTED UNKNOWN", "web shutdown local", "switch force, refused"),
        ("STARTED UNKNOWN", "web shutdown local drained", "switch force, stop force, agent, changed"),
        ("STOPPED", "web shutdown local", "agent, changed"),
        ("STARTED", "web shutdown", "off, agent, changed"),
        ("STARTED", "web delete", "refused"),
        ("STOPPED", "web unprovision", "refused"),
        pytest.param("STARTS_UP", "web unprovision", "refused", id="the daemon is starting"),
        pytest.param("STRANGER", "web provision", "agent, changed", id="the daemon has no such service"),
        ("FROZEN_STOP FROZEN_STOP", "web delete", "agent, changed"),
        ("FROZEN_STOP UNKNOWN", "web delete", "refused"),
        ("STARTED", "web deploy config", "refused"),
        ("STARTED", "web create", "refused"),
        ("STARTED", "web create config", "agent"),
        ("FROZEN_STOP FROZEN_STOP", "web deploy", "agent"),
        ("DOWN", "new deploy", "agent"),
        ("DOWN", "web boot marked", ""),
        ("STARTS_UP", "web boot marked", ""),
        ("UNKNOWN", "web boot marked", ""),
        ("DOWN", "web boot", "agent"),
        ("DOWN", "web shutdown local marked", "refused"),
        ("DOWN", "web shutdown local marked halting", "agent"),
        ("DOWN", "web shutdown local", "agent"),
        ("STARTED", "node daemon_shutdown marked", "switch force, agent"),
        ("STARTED UNKNOWN", "node daemon_shutdown marked", "switch force, refused"),
        ("STRANGER", "node daemon_shutdown marked", "agent"),
        ("DOWN", "node daemon_shutdown marked halting", "agent"),
        ("DOWN", "node drain marked", "refused"),
        ("STARTED UNKNOWN", "node drain marked", "standby force, agent"),
        ("STARTED", "node drain marked untried", "refused"),
        ("DOWN", "node drain", "agent"),
        ("STARTED", "web boot", ""),
        ("STARTED", "web toc local", ""),
        ("STARTED", "web pg_kill", "refused"),
        ("STARTED", "web of_a_later_release", "agent"),
        ("STARTED", "web sync_all", "agent"),
        ("STARTED", "test/svc/web stop", "refused"),
    ],
)
def test_actions_of_agent_2_1_map_to_daemon_commands(tmp_path, state, typed, result):
    tree = make_tree(tmp_path, "2.1") / "usr/share/opensvc/opensvc"
    daemon = Daemon(tmp_path / "hb.sock")
    daemon.state, daemon.peer, *_ = *state.split(), "STOPPED"
    if "drained" in typed:
        (tmp_path / "node").mkdir()
        (tmp_path / "node/frozen").touch()
    if "marked" in typed:
        (tmp_path / "web.started").write_text("this boot\n")
    if state == "DOWN":
        Path(daemon.path).unlink()
    (tmp_path / "systemctl").write_text(
        f"#!/bin/sh\necho {'stopping' if 'halting' in typed else 'running'}\n"
    )
    (tmp_path / "systemctl").chmod(0o755)
    (tmp_path / "hbmgr").write_text('#!/bin/sh\necho "hbmgr $*"\n')
    (tmp_path / "hbmgr").chmod(0o755)
    daemon.target = {"word": "held", "who": "ann"} if "held" in typed else None
    daemon.notes = [["web", "", "its settings are untried"]] if "untried" in typed else []
    (tree / "core/node").mkdir()
    (tree / "core/node/node.py").write_text(NODE)
    environment = {
        "PATH": tmp_path,
        "PYTHONPATH": f"{tree}:{DRIVER.parent}",
        "OPENSVC_HB_SOCKET": daemon.path,
    }
    argv = [sys.executable, "-B", "-c", OM, *typed.split()]
    ended = subprocess.run(argv, env=environment, cwd=tmp_path, check=False, capture_output=True, text=True)
    assert "Traceback" not in ended.stderr, ended.stderr
    more = {"agent": "by the agent" in ended.stdout, "changed": daemon.changes, "refused": ended.returncode}
    more["hbmgr restart"] = "hbmgr restart web --all" in ended.stdout
    assert ", ".join([*daemon.orders, *(word for word in more if more[word])]) == result


def test_manual_names_each_action_that_is_not_left_to_the_agent():
    """A person must be able to look up why a command did something else."""
    table = runpy.run_path(str(ACTIONS))
    manual = (DRIVER.parents[2] / "docs/2-setup/agents.md").read_text()
    actions = " ".join([*table["MEANINGS"].values(), *table["INSTEAD"].values()]).split()
    assert [action for action in actions if f"`{action}" not in manual] == []


LOCKED = """
import sys, opensvc_hb_orders
class App(object):
    def lock(self, action=None, timeout=0, delay=1):
        sys.stdout.write("%s %d, " % (action, timeout))
class Service(object):
    resources_by_id = {"app#1": App(), "app#2": object(), None: object()}
for action in ("status", "stop", "start"):
    opensvc_hb_orders.let_programs_wait(Service)
    Service.resources_by_id["app#1"].lock(action)
Service.resources_by_id["app#1"].lock("start", timeout=1, delay=0.2)  # as later releases of 2.1 call it
"""


def test_application_start_or_stop_waits_for_running_status_check(python):
    """An agent that met a running check skipped the program, and still unmounted its file system."""
    output = subprocess.check_output([python, "-B", "-E", "-c", LOCKED], cwd=DRIVER.parent, text=True)
    assert output == "status 0, stop 5, start 5, start 5, "


NAMED = """
import os
import opensvc_hb_hook
import core.objects.svc as svc
svc.VAR = os.getcwd()
svc.engine.read_config = lambda path: {"hb#0": {"type": "OpenHA", "name": "registry", "unheard-of": "x"}}
print([each.hb_name for each in svc.Svc("registry.opensvc.com", {}).get_resources("hb")])
"""


def test_heartbeat_name_keyword_reaches_our_driver_in_agent_2_1(tmp_path):
    tree = make_tree(tmp_path, "2.1") / "usr/share/opensvc/opensvc"
    environment = {**os.environ, "PYTHONPATH": f"{tree}:{DRIVER.parent}"}
    argv = [sys.executable, "-c", NAMED]
    ended = subprocess.run(argv, env=environment, cwd=tmp_path, check=True, capture_output=True, text=True)
    assert (ended.stdout, ended.stderr) == ("['registry']\n", "")


FREEZER = """
import os
class Freezer(object):
    node_flag = os.environ["FLAG"]
    flag = os.environ["SERVICE_FLAG"]
    def freeze(self):
        open(self.flag, "a").close()
    def node_thaw(self): pass
    def node_freeze(self):
        open(self.node_flag, "a").close()
"""
MISSING = """
import opensvc_hb_hook, core.freezer
def orchestrator_auto_grace():
    core.freezer.Freezer().node_freeze()
orchestrator_auto_grace()
"""


def test_automatic_node_freeze_by_agent_2_1_does_not_count_as_operator_freeze(tmp_path):
    """The agent freezes a node while another node is missing, which is when a takeover is needed."""
    tree = make_tree(tmp_path, "2.1") / "usr/share/opensvc/opensvc"
    (tree / "core/freezer.py").write_text(FREEZER)
    agent = find_agent(tmp_path)
    agent.node_flag.parent.mkdir(parents=True)

    def agent_runs(program):
        paths = f"{tree}:{DRIVER.parent}"
        environment = {**os.environ, "PYTHONPATH": paths, "FLAG": str(agent.node_flag)}
        environment["SERVICE_FLAG"] = str(agent.service_flag("web"))
        subprocess.run([sys.executable, "-c", program], env=environment, check=True)

    agent_runs(
        MISSING.replace("orchestrator_auto_grace", "init_new_service").replace("node_freeze", "freeze")
    )
    assert (agent.service_flag("web").exists(), agent.is_frozen("web")) == (True, False)
    agent.thaw_if_new("web")
    assert not agent.service_flag("web").exists()
    agent_runs(MISSING)
    assert (agent.node_flag.exists(), agent.is_frozen("web")) == (True, False)
    os.utime(
        agent.node_flag, (time.time() + 60, time.time() + 60)
    )  # thawed, and frozen while our hook was gone
    assert agent.is_frozen("web")
    agent_runs("import opensvc_hb_hook, core.freezer; core.freezer.Freezer().node_freeze()")
    assert agent.is_frozen("web")
    agent_runs(MISSING)
    assert agent.is_frozen("web")


DRAINED = """
import types, opensvc_hb_hook, opensvc_hb_orders
opensvc_hb_orders.is_halting = lambda: False
opensvc_hb_orders.leave_node(True)
Freezer = type("Freezer", (), dict(freeze=None, node_freeze=None, node_thaw=lambda self: print("thawed")))
opensvc_hb_hook.with_reasons(types.SimpleNamespace(Freezer=Freezer))
Freezer().node_thaw()
"""


@pytest.mark.parametrize("standby", [{}, {"n1": {"why": "new disks"}}, {"n1": {"why": ""}}])
def test_thaw_ends_node_standby_only_if_drain_action_had_set_it(tmp_path, standby):
    daemon = Daemon(tmp_path / "hb.sock")
    daemon.standby = standby
    argv, environment = [sys.executable, "-B", "-c", DRAINED], {"OPENSVC_HB_SOCKET": daemon.path}
    assert subprocess.check_output(argv, cwd=DRIVER.parent, env=environment) == b"thawed\n"
    assert (daemon.orders[0], daemon.standby) == ("standby force", standby)


ASKING = """
import sys, opensvc_hb_permission as permission
action, words = sys.argv[1], sys.argv[2:]
permission.is_halting = lambda: "halting" in words
permission.syslog.syslog = lambda level, text: sys.stdout.write("logged, ")
class Service(object):
    class options(object):
        force = "force" in words
    class log(object):
        warning = staticmethod(len)
class Resource(object):
    rid, svc, is_standby = "fs#1", Service, "standby" in words
    def do_action(self, action):
        sys.stdout.write("done")
if "drbd" in words:
    Resource.stopstandby = None
owner = permission.Owner("web", "web", "volume" not in words, "disabled" in words)
if action == "sync_nodes":
    Resource.rid, Resource.target = words[0], ["nodes"]
Resource.type, Resource.device = "fs", "/dev/sdzy" if "own_disk" in words else "/dev/./sdzz"
permission.patch(Resource, lambda service: [] if "copy" in words else [owner], LookupError)
try:
    Resource().do_action(action)
    sys.stdout.write("failed" if permission.COMMAND.was_refused else "")
except LookupError:
    sys.stdout.write("refused")
"""


@pytest.mark.parametrize(
    ("state", "typed", "result"),
    [
        ("STOPPED STARTED", "of_a_later_release", "refused"),
        ("STOPPED STARTED", "sync_restore", "refused"),
        ("STOPPED STARTED", "sync_nodes sync#1", ""),
        ("STOPPED STARTED", "sync_nodes sync#i0", ""),
        ("STOPPED STARTED", "sync_nodes sync#i0 force", "failed"),
        ("STARTED STOPPED", "sync_nodes sync#i0 force", "done"),
        ("STOPPED STOPPED", "sync_nodes sync#i0 force", "done"),
        ("DOWN UNKNOWN", "sync_nodes sync#i0 force", "done"),
        ("STARTED STOPPED", "sync_nodes sync#1", "done"),
        ("DOWN UNKNOWN", "sync_nodes sync#1", ""),
        ("DOWN UNKNOWN", "sync_nodes sync#1 marked", "done"),
        ("STOPPED STARTED", "start copy", "refused"),
        ("STARTED STOPPED", "stop copy", "refused"),
        ("FROZEN_STOP FROZEN_STOP", "start copy", "done"),
        ("DOWN UNKNOWN", "start copy own_disk", "done"),
        ("STOPPED STARTED", "start standby", "done"),
        ("STOPPED STARTED", "start standby drbd", "refused"),
        ("STOPPED STARTED", "unprovision standby", "refused"),
        ("STOPPED STARTED", "stop volume", "done"),
        ("STOPPED STARTED", "start CALLER=1", "logged, done"),
        ("STOPPED STARTED", "start CALLER=0", "refused"),
        ("STOPPED STARTED", "start CALLER=1 SERVICE=other", "refused"),
        ("STOPPED UNKNOWN", "start", "refused"),
        ("FROZEN_STOP STOPPED", "start", "refused"),
        ("FROZEN_STOP FROZEN_STOP", "unprovision", "done"),
        ("START_FAILED STOPPED", "start", "done"),
        ("START_FAILED STARTED", "start", "refused"),
        ("STARTED STOPPED", "provision", "done"),
        ("STARTED STOPPED", "unprovision", "refused"),
        ("STARTED STOPPED", "stop volume", "refused"),
        ("FROZEN_START FROZEN_STOP", "stop volume", "done"),
        ("STARTS_UP UNKNOWN", "start", "refused"),
        ("DOWN UNKNOWN", "start disabled", "refused"),
        ("DOWN UNKNOWN", "stop", "done"),
        ("DOWN UNKNOWN", "stop marked", "refused"),
        ("DOWN UNKNOWN", "stop marked halting", "done"),
        pytest.param("DOWN UNKNOWN", "stop marked CALLER=1 SERVICE=web", "done", id="the guardian's stop"),
    ],
)
def test_action_on_a_resource_needs_the_daemons_permission(tmp_path, python, state, typed, result):
    environment = dict(f"OPENSVC_HB_{word}".split("=") for word in typed.split() if "=" in word)
    environment["OPENSVC_HB_SOCKET"] = str(tmp_path / "hb.sock")
    if not state.startswith("DOWN"):
        daemon = Daemon(tmp_path / "hb.sock")
        daemon.state, daemon.peer = state.split()
    if "marked" in typed:
        (tmp_path / "web.started").write_text("this boot\n")
    (tmp_path / "hb.claims").write_text('[["web", "web", "DEVICE", "/dev/sdzz"]]')
    argv = [python, "-B", "-c", ASKING, *typed.split()]
    assert subprocess.check_output(argv, cwd=DRIVER.parent, env=environment, text=True) == result


VOLUME = """
import sys, opensvc_hb_hook
from types import SimpleNamespace as Record
resources = {"volume": Record(volname="data"), "hb": Record(hb_name="web", in_namespace=str, disabled=False)}
web = Record(name="web", cd=["hb#0"], get_resources=lambda group, **_: [resources[group]])
sys.modules["utilities.naming"] = Record(
    factory=lambda kind: lambda **_: web,
    list_services=lambda namespace, kinds: ["web"],
    split_path=lambda path: (path, None, "svc"),
    svc_pathcf=lambda path: "web.conf",
)
for name, namespace in (("data", None), ("logs", None), ("data", "test")):
    volume = Record(kind="vol", name=name, namespace=namespace, node=None)
    print(*(opensvc_hb_hook.on_volume(volume, verb, {}, int) for verb in ("stop", "delete", "migrate", "ls")))
"""


def test_volume_that_a_running_service_names_is_neither_stopped_nor_deleted(tmp_path):
    (tmp_path / "web.conf").write_text("[volume#1]\nname = data\n[hb#0]\n")
    environment = {"PYTHONPATH": DRIVER.parent, "OPENSVC_HB_SOCKET": Daemon(tmp_path / "hb.sock").path}
    statuses = subprocess.check_output([sys.executable, "-B", "-c", VOLUME], cwd=tmp_path, env=environment)
    assert statuses == b"1 1 1 0\n0 0 0 0\n0 0 0 0\n"


KILLED = """
import os, signal, sys, opensvc_hb_orders
group = os.getpgrp()
def steps():
    os.killpg(group, signal.SIGKILL)
    places = ["cwd"] + ["fd/" + number for number in os.listdir("/proc/self/fd")]
    used = [place for place in places if os.path.realpath("/proc/self/" + place).startswith(sys.argv[1])]
    os.write(int(sys.argv[2]), ("uses %s" % used).encode())
opensvc_hb_orders.run_command("restart", steps)
"""


def test_restart_outlives_its_shell_and_uses_nothing_in_the_shells_directory(tmp_path, python):
    """The stop kills each process that uses the mount."""
    ours, theirs = socket.socketpair()
    with ours, theirs, (tmp_path / "output").open("w") as output:
        subprocess.run(
            [python, "-B", "-c", KILLED, tmp_path, str(theirs.fileno())],
            cwd=tmp_path,
            env={"PYTHONPATH": DRIVER.parent},
            stdout=output,
            pass_fds=(theirs.fileno(), output.fileno()),
            start_new_session=True,
            check=False,
        )
        ours.settimeout(LIMIT_S)
        assert ours.recv(100) == b"uses []"


STEPS = """
import logging, opensvc_hb_steps
class Resource(object):
    log = logging
    def __init__(self, rid):
        self.rid = rid
    def start(self):
        print("start " + self.rid)
        for part in volume.resources_by_id.values() if self.rid == "volume#1" else ():
            part.start()
    def run(self, action):
        return "script"
class Service(object):
    def __init__(self, kind, *rids):
        self.kind, self.resources_by_id = kind, dict((rid, Resource(rid)) for rid in rids)
        opensvc_hb_steps.patch(self, "web", ValueError)
volume = Service("vol", "fs#1")
resources = Service("svc", "volume#1", "app#1", "app#2").resources_by_id
try:
    resources["volume#1"].start()
except ValueError as error:
    print(error)
print("%s %s" % (resources["app#1"].run("start"), resources["app#2"].run("start")))
"""


def test_agent_asks_the_worker_at_each_step_and_starts_nothing_without_its_answer(python):
    answers = {("prepare", "volume#1/fs#1"): [1, "another disk"], ("start", "app#1"): [0, "done"]}

    def lines(variables):
        environment = {**variables, "OPENSVC_HB_SERVICE": "web"}
        argv = [python, "-Bc", STEPS]
        return subprocess.check_output(argv, cwd=DRIVER.parent, env=environment, text=True).splitlines()

    with serving(
        SimpleNamespace(run_ahead=list, answer=lambda *question: answers.get(question))
    ) as variables:
        assert lines(variables) == ["start volume#1", "volume#1/fs#1: another disk", "0 script"]
    refusal, exit_codes = lines(variables)
    assert (refusal.endswith("does not answer"), exit_codes) == (True, "1 1")


def test_allupservices_of_agent_1_8_chooses_by_avail(tmp_path, python):
    statuses = {"web": {"avail": "up", "overall": "warn"}, "db": {"avail": "down", "overall": "warn"}}
    svcmgr = tmp_path / "svcmgr"
    svcmgr.write_text(f"#!/bin/sh\n[ $1 = print ] && echo '{json.dumps(statuses)}' || echo \"$@\"\n")
    svcmgr.chmod(0o755)
    argv = [python, "-B", DRIVER.with_name("opensvc_hb_up_services.py"), svcmgr, "syncnodes", "--force"]
    assert subprocess.check_output(argv, text=True) == "-s web syncnodes --force\n"


PLANNED = """
import logging, opensvc_hb_steps
class Resource(object):
    log, can_rollback = logging, False
    def __init__(self, rid):
        self.rid = rid
    def start(self):
        print("agent starts %s, ping %s" % (self.rid, self.check_ping()))
    def check_ping(self):
        return True
    rollback = stop = start
class Service(object):
    resources_by_id = dict((rid, Resource(rid)) for rid in ("fs#1", "fs#2", "ip#1", "ip#2"))
    def sub_set_action(self, groups, action):
        print("%s %s" % (action, " ".join(groups) if isinstance(groups, list) else groups))
service = Service()
opensvc_hb_steps.patch(service, "web", ValueError)
for rid, resource in sorted(service.resources_by_id.items()):
    resource.start()
    if rid.startswith("fs"):
        resource.rollback()
service.sub_set_action(["ip", "fs", "share", "app"], "start")
for group in ("share", "fs", "ip"):
    service.sub_set_action(group, "stop")
"""


def test_agent_follows_the_plan_and_rolls_back_only_what_has_been_started(python):
    asked = []

    def answer(step, rid):
        asked.append(f"{step} {rid}")
        return [3 if rid == "fs#2" else 0, ""] if step in ("up", "down") else None

    plan = json.dumps({"ours": ["fs#1", "fs#2"], "free": ["ip#1"], "exports_first": True})
    with serving(SimpleNamespace(run_ahead=list, answer=answer)) as variables:
        environment = {**variables, "OPENSVC_HB_SERVICE": "web", "OPENSVC_HB_PLAN": plan}
        output = subprocess.check_output(
            [python, "-Bc", PLANNED], cwd=DRIVER.parent, env=environment, text=True
        )
    assert asked[:3] == ["up fs#1", "down fs#1", "up fs#2"]
    assert output.splitlines() == [
        "agent starts ip#1, ping False",
        "agent starts ip#2, ping True",
        "start fs share ip app",
        *("stop ip", "stop share", "stop fs"),
    ]


REPLACED = """
import opensvc_hb_steps
class Container(object):
    rid, container_label_id, _lazy_container_id = "container#1", "label", None
    lib = property(lambda self: self)
    def get_container_id_by_label(self, resource, refresh=False):
        return "old"
    def is_up_clear_cache(self):
        pass
    def _add_run_args(self):
        return ["-v", "/srv/web:/data/"]
    def start(self):
        print(self._lazy_container_id or self.get_container_id_by_label(self))
        print(" ".join(self._add_run_args()))
class Service(object):
    resources_by_id = {"container#1": Container()}
container = Service.resources_by_id["container#1"]
container._lazy_container_id = "old"
opensvc_hb_steps.patch(Service(), "web", ValueError)
container.start()
"""


def test_agent_makes_a_new_container_with_the_volumes_that_its_section_does_not_replace(python):
    answers = {"prepare": [0, {"/data": "aa", "/cache": "bb"}]}
    with serving(SimpleNamespace(run_ahead=list, answer=lambda step, _rid: answers.get(step))) as variables:
        environment = {**variables, "OPENSVC_HB_SERVICE": "web"}
        output = subprocess.check_output(
            [python, "-Bc", REPLACED], cwd=DRIVER.parent, env=environment, text=True
        )
    assert output.splitlines() == ["None", "-v /srv/web:/data/ --volume=bb:/cache"]


RESERVED = """
import opensvc_hb_steps
class Reservation(object):
    def safety(self):
        return "refused"
class Service(object):
    resources_by_id = {"disk#1pr": Reservation()}
opensvc_hb_steps.patch(Service(), "web", ValueError)
print(Service.resources_by_id["disk#1pr"].safety())
"""


@pytest.mark.parametrize(("address", "expected"), [("worker", "False\n"), ("", "refused\n")])
def test_agent_takes_over_a_reservation_only_by_the_heartbeats_order(python, address, expected):
    environment = {"OPENSVC_HB_SERVICE": "web", "OPENSVC_HB_STEPS": address}
    argv = [python, "-Bc", RESERVED]
    assert subprocess.check_output(argv, cwd=DRIVER.parent, env=environment, text=True) == expected


IMAGES = """
import json, sys, opensvc_hb_engines
class Docker(object):
    run_image, container_id, _add_run_args = "de9a91835513", sys.argv[1] or None, None
    svc = dockerlib = property(lambda self: self)
    def docker_inspect(self, container_id):
        return json.loads(sys.argv[2])[0]
    def _status_container_image(self):
        print("another image")
    def status_log(self, text):
        print(text)
opensvc_hb_engines.patch(Docker)
Docker()._status_container_image()
"""
UNKNOWN_IMAGE = "docker inspect has failed, so the container's image is unknown\n"


@pytest.mark.parametrize(
    ("container_id", "inspection", "warning"),
    [
        ("", "", ""),
        ("c1", '[{"Image": "sha256:de9a91835513ff"}]', ""),
        ("c1", '[{"Image": "sha256:b073e328878eff"}]', "another image\n"),
        ("c1", "[]", UNKNOWN_IMAGE),
        ("c1", "", UNKNOWN_IMAGE),
    ],
)
def test_agent_1_8_warns_unless_the_container_is_absent_or_has_the_image_of_the_short_id(
    python, container_id, inspection, warning
):
    argv = [python, "-Bc", IMAGES, container_id, inspection]
    assert subprocess.check_output(argv, cwd=DRIVER.parent, text=True) == warning
