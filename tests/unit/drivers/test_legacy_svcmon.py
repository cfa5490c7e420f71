"""The heartbeat in `svcmon` of agents 1.8 and 2.1, on their stand-ins."""

import contextlib
import os
import re
import socket
import subprocess
import sys

import pytest

from tests.lab.agents.trees import make_tree
from tests.unit.drivers.legacy_node import DRIVER, PYTHON_2, Daemon, Node
from tests.waiting import LIMIT_S

OFF = {"OPENSVC_HB_SVCMON": "no"}
MONITOR = """
import opensvc_hb_daemon, opensvc_hb_hook
opensvc_hb_daemon.ANSWER_S = {limit_s}
from commands import svcmon
from utilities.render import cluster
{change}
svcmon.main({services}, **{options})
"""
WEB = {"web": ["app#1", "hb#0"]}


def run(argv, environment):
    done = subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=LIMIT_S, check=True)
    lines = [" ".join(line.split()) for line in re.sub(r"\x1b\[\d+m", "", done.stdout).splitlines()]
    return lines, done.stderr


class OldAgent(Node):
    def __init__(self, top, python=sys.executable):
        super().__init__(top, "1.8", python)

    def svcmon(self, *words, **variables):
        argv = [self.python, "-B", self.library / "svcmon.py", *words]
        environment = {**os.environ, "OPENSVC_HB_SOCKET": str(self.socket), **variables}
        environment.pop("PYTHONSAFEPATH", None)  # the agent imports modules from its own folder
        return run(argv, environment)

    def edit(self, name, old, new):
        text = (self.library / name).read_text()
        assert old in text
        (self.library / name).write_text(text.replace(old, new))


@pytest.mark.slow
@pytest.mark.parametrize("python", [sys.executable, PYTHON_2], ids=["3", "2.7"])
def test_agent_1_8_ends_each_row_with_the_heartbeat_and_names_a_dead_peer_apart(tmp_path, python):
    if python is None:
        pytest.skip("there is no Python 2.7 here")
    agent = OldAgent(tmp_path, python)
    (agent.etc / "web.conf").write_text("[container#1]\ntype = kvm\n[hb#0]\ntype = OpenHA\n")
    own, _ = agent.svcmon(**OFF)

    def shown(word):
        return [f"{own[0]} | hb", f"{own[1]}+-----", f"{own[2]} | {word}", f"{own[3]} | -"]

    assert agent.svcmon() == (shown("warn"), "hb of web: the heartbeat daemon is not running\n")
    daemon = Daemon(agent.socket)
    assert agent.svcmon() == (shown("up"), "")
    daemon.warnings = ["n2 is silent"]
    assert agent.svcmon() == (shown("up"), "hb of web: n2 is silent\n")
    daemon.warnings, daemon.active_peers, daemon.remarks = [], ["n2"], ["n2 has it", "runs on batteries"]
    assert agent.svcmon() == (shown("up"), "hb of web: runs on n2\n")
    assert agent.svcmon("--updatedb") == (shown("up"), "")
    assert agent.svcmon("--verbose") == agent.svcmon("--verbose", **OFF)


@pytest.mark.slow
@pytest.mark.parametrize(
    "change",
    [
        ("svcmon.py", "avail overall", "avail overall more"),
        ("svcmon.py", "svcmon_normal1", "print_rows"),
        ("rcStatus.py", "colorize_status", "coloured"),
        ("opensvc_hb_column.py", "import sys", "import sys("),
    ],
    ids=["titles", "functions", "colours", "our fault"],
)
def test_agent_1_8_prints_its_own_table_if_our_column_does_not_fit(tmp_path, change):
    agent = OldAgent(tmp_path)
    agent.edit(*change)
    lines, errors = agent.svcmon()
    assert (lines, len(lines), errors) == (agent.svcmon(**OFF)[0], 3, "")


def link(device, node="n2", status="UP", kind="net"):
    role = "sender" if node == "n1" else "listener"
    return {"type": kind, "device": device, "node": node, "role": role, "status": status}


def service(svcname="web", protection="protected", **states):
    instances = {
        node: {"state": state} for node, state in {"n1": "STARTED", "n2": "STOPPED", **states}.items()
    }
    return {"service": svcname, "protection": protection, "instances": instances}


class NewAgent:
    def __init__(self, top):
        library = make_tree(top / "agent", "2.1") / "usr/share/opensvc/opensvc"
        self.socket = top / "hb.sock"
        self.variables = {"PYTHONPATH": f"{DRIVER.parent}:{library}", "OPENSVC_HB_SOCKET": str(self.socket)}

    def serve(self, *services, links=()):
        daemon = Daemon(self.socket)
        daemon.status = {"links": links, "services": dict(enumerate(services))}
        return daemon

    def mon(self, services=WEB, variables=(), change="", limit_s=LIMIT_S, **options):
        code = MONITOR.format(services=services, options=options, change=change, limit_s=limit_s)
        lines, errors = run([sys.executable, "-BSc", code], {**self.variables, **dict(variables)})
        assert errors == ""
        return lines

    def ours(self, *arguments, **options):
        return [line for line in self.mon(*arguments, **options) if line.startswith("hb")]


@pytest.fixture
def agent(tmp_path):
    return NewAgent(tmp_path)


def test_agent_2_1_has_a_row_below_each_service_of_the_heartbeat_and_a_thread_for_each_link(agent):
    disk = "/dev/disk/by-id/scsi-360014051234567890"
    links = [link("eth0"), link("eth0", "n1"), link("eth1", status="DOWN"), link("eth1")]
    links += [link(disk), link(disk, "n1", "ONE-WAY"), link("https://a:2379,https://b:2379", kind="etcd")]
    daemon = agent.serve(service("state"), service("web@test", "unprotected", n2="UNKNOWN"), links=links)
    assert agent.mon({"state": ["hb#1"], "web": ["app#1"], "test/svc/web": ["hb#0"]}) == [
        "Threads n1 n2",
        "hb#openha.disk running! | / O",
        "hb#openha.etcd running | / O",
        "hb#openha.eth0 running | / O",
        "hb#openha.eth1 running | / X",
        "",
        "Nodes n1 n2",
        "state |",
        "",
        "*/svc/* n1 n2",
        "state up | O O",
        "hb#1 up openha | STARTED STOPPED",
        "test/svc/web up | O O",
        "hb#0 warn openha | STARTED UNKNOWN",
        "web up | O O",
    ]
    assert daemon.requests == ["status"]


@pytest.mark.parametrize(
    ("shown", "row"),
    [
        (service(protection="unknown"), "hb#0 warn openha | STARTED STOPPED"),
        (service(n1="FROZEN_START"), "hb#0 warn openha | FROZEN_START STOPPED"),
        (service(protection="down", n1="STOPPED"), "hb#0 down openha | STOPPED STOPPED"),
        (service(n3="STOPPED"), "hb#0 up openha | STARTED STOPPED n3 STOPPED"),
    ],
    ids=["not known to be protected", "held", "runs nowhere", "node without a column"],
)
def test_row_is_up_only_for_a_service_that_runs_and_is_protected(agent, shown, row):
    agent.serve(shown)
    assert agent.ours() == [row]


def test_namespace_of_the_shell_and_the_compact_format_have_the_states_too(agent):
    agent.serve(service("web@test"), service("web", n1="STOPPED", n2="STARTED"), links=[link("eth0")])
    rows = agent.ours({"test/svc/web": ["hb#0"]}, {"OSVC_NAMESPACE": "test"}, format="compact")
    assert rows == ["hb#openha.eth0 running n2 O", "hb#0 up openha n1 STARTED, n2 STOPPED"]


@pytest.mark.parametrize("state", ["stopped", "no-answer", "starting"])
def test_daemon_that_gives_no_status_is_shown_as_such(agent, state):
    with contextlib.closing(socket.socket(socket.AF_UNIX)) as hung:
        if state == "no-answer":
            hung.bind(str(agent.socket))
            hung.listen()
        elif state == "starting":
            agent.serve().state = "STARTS_UP"
        rows = agent.ours(limit_s=0.01 if state == "no-answer" else LIMIT_S)
    assert rows == [f"hb#openha {state} | / /", "hb#0 warn openha | UNKNOWN UNKNOWN"]


def test_node_without_our_daemon_and_without_a_heartbeat_has_the_agents_own_table(agent):
    assert agent.mon({"web": ["app#1"]}) == agent.mon({"web": ["app#1"]}, OFF)


@pytest.mark.parametrize(
    "case",
    [
        {"variables": OFF},
        {"variables": {"OSVC_CONTEXT": "other"}},
        {"server": "https://other"},
        {"change": "cluster.BAR_AT += 1"},
        {"change": "del cluster.ANSI_ESCAPE"},
        {"change": "import sys; sys.modules['opensvc_hb_rows'] = None"},
    ],
    ids=["turned off", "context", "server", "layout", "functions", "our fault"],
)
def test_agent_2_1_draws_its_own_table_if_our_rows_do_not_fit(agent, case):
    agent.serve(service(), links=[link("eth0")])
    assert agent.mon(**case) == [
        "Threads n1 n2",
        "",
        "Nodes n1 n2",
        "state |",
        "",
        "*/svc/* n1 n2",
        "web up | O O",
    ]


def test_watch_is_drawn_again_without_an_event_of_the_agent(agent):
    last_lines = [agent.mon(watch=True, interval=interval)[-1] for interval in (0, 9)]
    assert last_lines == ["again in 2 s", "again in 9 s"]
