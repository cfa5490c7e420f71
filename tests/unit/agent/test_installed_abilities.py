"""What our drivers do beside an installed agent.

The agent is a function here. It asks our drivers as `drivers/legacy/opensvc_hb_steps.py` does.
"""

import json
import os
import socket
import subprocess
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.adapters import installed_copies, installed_limits, installed_names, installed_recovery
from opensvc_hb.agent.adapters.comparison.differences import NodeComparison
from opensvc_hb.agent.adapters.copy_sender import send_beside_agent
from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.agent.adapters.installed_copies import AgentsMoveCopy, CopyLoader
from opensvc_hb.agent.adapters.installed_programs import AgentProgram
from opensvc_hb.agent.adapters.installed_steps import ADDRESS_VARIABLE, PLAN_VARIABLE
from opensvc_hb.agent.adapters.preflight import node_findings
from opensvc_hb.agent.monitoring import failing_checks, hung_resources
from opensvc_hb.agent.resource import Cause, CommandResult, Status, TimedOutError
from opensvc_hb.agent.support.run_script import ScriptExit
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.queries.health import service_report
from opensvc_hb.daemon.watchers.interfaces import services_on
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers import guests
from opensvc_hb.linux.containers.private_engine import PrivateEngine
from opensvc_hb.linux.hangs.checked_program import CheckedProgram
from opensvc_hb.linux.managers.slow_start import last_wait_at
from opensvc_hb.linux.managers.unit_groups import is_permitted
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.linux.tracking.ended_programs import LaunchRecord, Sign
from opensvc_hb.linux.tracking.service_processes import ServiceProcesses
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree
from tests.unit.fake_engine import FakeContainer, FakeEngine, volume_mount
from tests.unit.fake_systemd import FakeSystemd

UNIT = f"till{os.getpid()}.service"  # a probe also sees the processes of other tests' units
UNIT_SECTION = f"[app#1]\nscript = {UNIT}\nstart = 1\nstop = 1\ncheck = 1\nmonitor = true\nrestart = 2\n"
MOUNT = "[fs#1]\ntype = xfs\ndev = /dev/sdzz\nmnt = /nowhere/web\nmonitor = true\n"
ADDRESS = "[ip#1]\nipname = 192.0.2.10\nipdev = absent0\nmonitor = true\nrestart = 1\n"
TRIGGER = "pre_stop = /bin/true\n"  # only the agent runs it
CONTAINER = "[container#1]\ntype = docker\nrun_image = web:1\nrun_args = --restart=always\n"


def ask(step, rid):
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(f"\0{os.environ[ADDRESS_VARIABLE]}")
        connection.sendall(f"{json.dumps([step, rid])}\n".encode())
        return json.loads(connection.recv(4096))


class Node:
    """A node with an agent, and with a systemd that has one unit."""

    def __init__(self, top, version, monkeypatch):
        self.root = Root(make_tree(top, version))
        self.agent = find_agent(top)
        self.systemd = FakeSystemd(top, {UNIT: {"Restart": "always", "NRestarts": "3"}})
        self.slow_starts = 0
        self.check_status = 0
        self.check_limits_s = []
        self.calls = []  # the verbs with which the agent was called
        self.answers = {}  # the agent's status, by rid
        self.act = lambda _verb: 0
        self.adapter = InstalledAdapter(self.root, "n1", self.agent, self._act, self._run)
        self._monkeypatch = monkeypatch
        (top / "hbmgr").touch(0o755)
        (self.root.etc / "web.d").mkdir()
        (self.root.etc / "web.d" / UNIT).symlink_to(top / "hbmgr")
        (self.root.etc / "web").touch()
        self.agent.status_file("web").parent.mkdir(parents=True)
        self.keep_status()

    def write(self, sections, default="", is_started=True):
        text = f"[DEFAULT]\nnodes = n1 n2\n{default}\n[hb#0]\ntype = openha\n{sections}"
        (self.root.etc / "web.conf").write_text(text)
        if is_started:
            started_flag.set_started(self.root, "web")

    def keep_status(self, **document):
        self.agent.status_file("web").write_text(json.dumps({"resources": {}, **document}))

    def fake(self, rid, **methods):
        """Replace methods of the driver of a section."""
        (member,) = (it for it in self.adapter.loader().service("web").members if it.rid == rid)
        for name, method in methods.items():
            self._monkeypatch.setattr(type(member.resource), name, method, raising=False)

    def statuses(self):
        return {resource.rid: resource.shown_status.text for resource in self.adapter.status("web").resources}

    def findings(self):
        return [it for it in node_findings(self.adapter.loader(is_thorough=True)) if it.service == "web"]

    def act_on_unit(self, verb):
        """As the agents do, skip what is already done."""
        is_up = ask("status", "app#1")[0] == 0
        return 0 if is_up == (verb == "start") else ask(verb, "app#1")[0]

    def _act(self, argv, _output, _on_line):
        self.calls.append("start" if "start" in argv else "stop")
        return ScriptExit(self.act(self.calls[-1]))

    def _run(self, argv, timeout_s, environment=None):
        if argv[0] == str(self.agent.command):
            self.calls.append("status")
            resources = {rid: {"status": word} for rid, word in self.answers.items()}
            return CommandResult(tuple(argv), 0, json.dumps({"resources": resources}), "")
        if argv[0] not in ("systemctl", "busctl"):
            self.check_limits_s.append(timeout_s)
            return CommandResult(tuple(argv), self.check_status, "", "")
        if argv[1] == "start" and self.slow_starts:
            self.slow_starts -= 1
            self.systemd.units[UNIT].update(ActiveState="activating", Job="7")
            raise TimedOutError("systemctl did not end in time")
        return self.systemd.run(argv, timeout_s, environment)


@pytest.fixture(params=["1.8", "2.1"])
def node(request, tmp_path, monkeypatch):
    return Node(tmp_path, request.param, monkeypatch)


@pytest.fixture
def engine(open_folder, monkeypatch):
    made = FakeEngine(open_folder / "docker.sock", [FakeContainer("web.container.1", 1, policy="always")])
    for module in (installed_names, failing_checks):
        monkeypatch.setattr(module, "SYSTEM_SOCKET", str(made.path))
    yield made
    made.close()


def test_agent_is_asked_only_about_what_our_drivers_do_not_know(node):
    node.systemd.units[UNIT]["ActiveState"] = "active"
    node.write(UNIT_SECTION)
    assert (node.statuses(), node.adapter.examine("web", True).avail) == ({"app#1": "up"}, Avail.UP)
    node.write(f"{UNIT_SECTION}[disk#1]\ntype = rados\n")
    node.keep_status(resources={"disk#1": {"status": "up"}})
    assert (node.statuses(), node.calls) == ({"app#1": "up", "disk#1": "up"}, [])
    node.write(f"{UNIT_SECTION}[disk#1]\ntype = rados\nmonitor = true\n")
    node.answers = {"app#1": "down", "disk#1": "down"}
    assert (node.statuses(), node.calls) == ({"app#1": "up", "disk#1": "down"}, ["status"])


def test_failure_is_reported_without_an_agent_that_has_kept_no_status(node):
    node.write(MOUNT)
    node.agent.status_file("web").unlink()
    assert (node.statuses(), node.calls) == ({"fs#1": "down"}, [])
    node.fake("fs#1", status=lambda _self: Status.UP)
    assert (node.statuses(), node.calls) == ({"fs#1": "up"}, ["status"])


@pytest.mark.parametrize(("has_ended", "status", "calls"), [(True, "down", []), (False, "up", ["status"])])
def test_agent_decides_if_a_check_fails_although_its_program_may_run(
    node, monkeypatch, has_ended, status, calls
):
    """The check may need something that only the agent gives it."""
    monkeypatch.setattr(AgentProgram, "has_ended", lambda _self: has_ended)
    node.write("[app#1]\nscript = /bin/true\nstart = 1\ncheck = 1\nmonitor = true\n")
    node.answers = {"app#1": "up"}
    node.check_status = 1
    assert (node.statuses(), node.calls) == ({"app#1": status}, calls)


def test_adopted_program_is_down_at_once_if_its_status_has_passed_before(node):
    node.write("[app#1]\nscript = /bin/true\nstart = 1\ncheck = 1\n")
    assert node.statuses() == {"app#1": "up"}
    node.check_status = 1
    assert (node.statuses(), node.calls) == ({"app#1": "down"}, [])


@pytest.mark.parametrize(("default", "count"), [("", 1), ("docker_daemon_private = false", 0)])
def test_check_says_that_agent_1_8_needs_a_line_for_the_nodes_docker(tmp_path, monkeypatch, default, count):
    node = Node(tmp_path, "1.8", monkeypatch)
    node.write(CONTAINER, default)
    findings = installed_limits.limit_findings(node.agent, node.adapter.loader().service("web"))
    assert ["docker_daemon_private" in finding.cause for _rid, finding in findings] == [True] * count


def write_volume(node, second_mount_point, more=""):
    (node.root.etc / "vol").mkdir()
    second = f"[fs#2]\ntype = tmpfs\ndev = none\nmnt = {second_mount_point}\n"
    (node.root.etc / "vol/data.conf").write_text(MOUNT + second)
    node.write(f"[volume#1]\nname = data\n{more}")


def test_volume_is_as_bad_as_its_worst_part(tmp_path, monkeypatch):
    node = Node(tmp_path, "2.1", monkeypatch)
    write_volume(node, "/nowhere/b", "monitor = true\n")
    node.fake("volume#1/fs#2", status=lambda _self: Status.UP)
    assert (node.statuses(), node.calls) == ({"volume#1": "down"}, [])
    node.fake("volume#1/fs#1", status=lambda _self: Status.UP)
    assert (node.statuses(), node.calls) == ({"volume#1": "up"}, [])


@pytest.mark.parametrize("first_status", [Status.UP, Status.WARN])
@pytest.mark.parametrize(
    "probe", [lambda _self: Status.UNDEF, lambda _self: 1 / 0], ids=["undefined", "crash"]
)
def test_volume_with_an_unknown_part_is_unknown(tmp_path, monkeypatch, first_status, probe):
    node = Node(tmp_path, "2.1", monkeypatch)
    write_volume(node, "/nowhere/z")
    node.fake("volume#1/fs#1", status=lambda _self: first_status)
    node.fake("volume#1/fs#2", status=probe)
    assert node.adapter.status("web").resource("volume#1").status is Status.UNKNOWN


@pytest.mark.parametrize(("second", "ends_engine"), [("", True), ("always_on = nodes", False)])
def test_own_engine_ends_before_the_unmount_if_the_agents_stop_fails(node, monkeypatch, second, ends_engine):
    sections = f"{MOUNT}{CONTAINER}{CONTAINER.replace('#1', '#2')}{second}\n"
    node.write(sections, default="docker_data_dir = /nowhere/web/docker")
    steps = []
    monkeypatch.setattr(PrivateEngine, "end", lambda *_: steps.append("engine"))
    node.fake("fs#1", held=lambda _self: ("a mount",), stop=lambda _self: steps.append("unmount"))
    node.act = lambda _verb: 1
    node.adapter.stop_after_failure("web", 5.0, ["fs#1"])
    assert steps == (["engine", "unmount", "engine"] if ends_engine else ["unmount"])


@pytest.mark.parametrize(
    ("is_silent", "more", "first"),
    [
        (True, "", "engine"),
        (False, "", "stop"),
        (True, "blocking_pre_stop = /bin/true\n", "stop"),
        (True, UNIT_SECTION, "stop"),
    ],
    ids=["silent", "answers", "trigger", "application"],
)
def test_planned_stop_ends_a_silent_engine_before_the_agent_waits(node, monkeypatch, is_silent, more, first):
    node.write(CONTAINER + more, default="docker_data_dir = /nowhere/web/docker")
    steps = []
    monkeypatch.setattr(PrivateEngine, "is_silent_for", lambda *_: is_silent)
    monkeypatch.setattr(PrivateEngine, "end", lambda *_: steps.append("engine"))
    node.act = lambda verb: steps.append(verb) or 0
    node.adapter.stop("web")
    assert steps[0] == first


def test_containers_of_an_own_engine_count_as_the_services(node, monkeypatch):
    node.write(CONTAINER, default="docker_data_dir = /nowhere/web/docker")
    monkeypatch.setattr(PrivateEngine, "container_ids", lambda _self: {"a" * 64})
    node.statuses()
    search = ServiceProcesses(str(node.root.top), "", False, runtime=str(node.root.run))
    search.track({"web": node.adapter.holdings("web")}, {})
    assert dict(search._recorded_containers(frozenset(["web"]))) == {"a" * 64: "web"}


def test_unit_keeps_its_own_restarts_and_they_are_counted(node):
    node.write(UNIT_SECTION)
    assert node.adapter.declare().services[0].self_restarting == (UNIT,)
    node.systemd.units[UNIT].update(ActiveState="activating", SubState="auto-restart")
    (probe,) = service_report("web", node.adapter.status("web")).resources
    assert (probe.cause, probe.manager_restarts) == (Cause.RESTARTING, 3)


@pytest.mark.parametrize("asks_us", [True, False])
def test_stop_withdraws_the_permit_of_a_unit_that_is_down(node, asks_us):
    """Otherwise systemd could restart it while another node has the service."""
    node.write(UNIT_SECTION + TRIGGER, is_started=False)
    node.act = node.act_on_unit
    assert node.adapter.start("web") == 0
    node.systemd.units[UNIT].update(ActiveState="activating", SubState="auto-restart")
    assert node.adapter.held("web").avail is Avail.MIXED
    node.act = node.act_on_unit if asks_us else lambda _verb: 0
    assert node.adapter.stop("web") == 0
    assert not is_permitted(str(node.root.run), UNIT)
    assert (node.adapter.held("web").avail, node.calls) == (Avail.DOWN, ["start", "stop"])


@pytest.mark.parametrize(("default", "exit_status"), [("", 0), ("start_timeout = 100", 1)])
def test_unit_starts_as_slowly_as_systemd_allows(node, default, exit_status):
    node.write(UNIT_SECTION, default, is_started=False)
    node.act = node.act_on_unit
    node.slow_starts = 20
    assert node.adapter.start("web") == exit_status
    assert (last_wait_at(str(node.root.run), "web") > 0) is (exit_status == 0)


@pytest.mark.parametrize(("more", "calls"), [("", []), ("pre_start = /bin/true\n", ["stop", "start"])])
def test_only_a_trigger_needs_the_agent_for_the_restart_of_a_unit(node, more, calls):
    node.write(UNIT_SECTION + more)
    node.act = node.act_on_unit
    assert node.adapter.restart("web", "app#1", "1/2") == 0
    assert (node.systemd.active, node.calls) == ({UNIT}, calls)


def test_unit_whose_section_has_a_command_of_its_own_is_left_to_the_agent(node):
    node.write(UNIT_SECTION.replace("check = 1", "check = /bin/false"))
    node.answers = {"app#1": "up"}
    node.act = lambda verb: int(ask(verb, "app#1") is not None)
    assert (node.adapter.restart("web", "app#1", "1/2"), node.calls) == (0, ["stop", "start", "status"])


def test_address_is_restored_and_announced_by_our_driver(node):
    node.write(ADDRESS)
    done = []
    steps = {name: lambda _self, name=name: done.append(name) for name in ("may_start", "start", "announce")}
    node.fake("ip#1", status=lambda _self: Status.UP, **steps)
    assert (node.adapter.restart("web", "ip#1", "1/1"), node.adapter.announce("web")) == (0, 0)
    assert (done, node.calls) == (["may_start", "start", "announce"], [])


def test_daemon_knows_the_interface_whose_link_an_address_needs(node):
    node.write(ADDRESS)
    declarations = node.adapter.declare()
    assert services_on({"absent0"}, {"web": declarations.services[0].holds}) == ["web"]
    node.adapter.guard(declarations)
    claims = json.loads((node.root.run / "hb.claims").read_text())
    assert claims == [["web", "web", "ADDRESS", "192.0.2.10"]]
    node.adapter.status("web")
    (earlier,) = node.adapter.loader().service("web").of_group("earlier")
    assert earlier.resource.holds() == ()


def test_hung_server_is_down_if_its_section_asks_for_a_restart(node, monkeypatch):
    node.systemd.units[UNIT]["ActiveState"] = "active"
    node.write(f"{UNIT_SECTION}tags = restart_on_hang\n")
    server = SimpleNamespace(pid=7)
    monkeypatch.setattr(hung_resources, "read_hangs", lambda *_: [SimpleNamespace(server=server, port=80)])
    monkeypatch.setattr(hung_resources, "processes_of", lambda _unit: [server])
    assert node.statuses() == {"app#1": "down"}


def test_check_of_a_hung_server_does_not_delay_its_restart(node, monkeypatch):
    node.write("[app#1]\nscript = /bin/true\nstart = 1\nstop = 1\ncheck = 1\n")
    server = SimpleNamespace(pid=7)
    hangs = []
    monkeypatch.setattr(hung_resources, "read_hangs", lambda *_: hangs)
    monkeypatch.setattr(hung_resources, "started_by", lambda *_: [server])
    assert node.statuses() == {"app#1": "up"}
    hangs.append(SimpleNamespace(server=server, port=80))
    assert node.statuses() == {"app#1": "down"}
    assert node.check_limits_s == [installed_names.CHECK_LIMIT_S, hung_resources.HUNG_CHECK_LIMIT_S]


@pytest.mark.parametrize("more", ["", "cwd = /srv\n"])
def test_script_without_a_check_is_judged_by_the_processes_of_its_start(node, monkeypatch, more):
    node.write(f"[app#1]\nscript = /bin/true\nstart = 1\nstop = 1\n{more}")
    assert "write a check" in node.adapter.status("web").resource("app#1").detail
    for sign, status in ((Sign.REPLACED, "n/a"), (Sign.ENDED, "down")):
        monkeypatch.setattr(LaunchRecord, "sign", lambda *_, sign=sign: sign)
        assert node.statuses() == {"app#1": status}


@pytest.mark.parametrize(("is_alive", "status"), [(True, "warn"), (False, "down")])
def test_check_that_only_the_agent_can_run_gets_the_same_patience(node, is_alive, status):
    node.write("[app#1]\nscript = /bin/true\nstart = 1\nstop = 1\ncheck = 1\ncwd = /srv\n")
    node.answers = {"app#1": "down"}
    node.fake("app#1", processes=lambda _self: [SimpleNamespace(pid=7)] * is_alive)
    assert node.statuses() == {"app#1": status}


def mounted(node):
    """Return a list that is empty once our driver has unmounted fs#1."""
    mounts = ["the mount"]
    node.fake("fs#1", held=lambda _self: tuple(mounts), stop=lambda _self: mounts.clear())
    return mounts


@pytest.mark.parametrize(
    ("more", "grace_s", "is_finished"),
    [
        (TRIGGER, None, True),
        ("blocking_pre_stop = /bin/false", None, False),
        ("blocking_pre_stop = /bin/false", 1, True),
    ],
)
def test_our_driver_unmounts_if_the_agents_stop_fails(node, more, grace_s, is_finished):
    """A trigger may refuse a planned stop, but no recovery."""
    node.write(MOUNT + more)
    mounts = mounted(node)
    node.act = lambda _verb: len(mounts)
    assert node.adapter.stop("web", grace_s=grace_s) == (0 if is_finished else 1)
    assert (not mounts, node.calls) == (is_finished, ["stop"] * (2 if is_finished else 1))


def test_planned_stop_that_fails_leaves_the_storage_to_a_guest_that_may_run(node):
    node.write(f"{MOUNT}[container#1]\ntype = lxc\n")
    mounts = mounted(node)
    node.act = lambda _verb: 1
    assert (node.adapter.stop("web"), bool(mounts)) == (1, True)


def test_agent_that_hangs_in_a_stop_is_killed_and_our_drivers_go_on(node, monkeypatch):
    node.write(f"{MOUNT}subset = data\n", "stop_timeout = 1")
    mounts = mounted(node)
    monkeypatch.setattr(installed_recovery, "KILL_AGAIN_S", 0.02)
    with subprocess.Popen(["sleep", "60"]) as agent:
        children = {agent.pid: SimpleNamespace(pid=agent.pid, parent=os.getpid())}  # pytest has others
        monkeypatch.setattr(installed_recovery, "list_processes", lambda: children)
        node.act = lambda _verb: 128 - agent.wait()
        node.adapter.stop("web", grace_s=0.0)
    assert (mounts, node.calls, node.adapter.held("web").avail) == ([], ["stop"], Avail.DOWN)


def test_container_loses_its_restart_policy_and_the_monitor_restarts_it(node, engine):
    (container,) = engine.containers
    node.write(CONTAINER, is_started=False)
    node.statuses()
    assert container.policy == "no", "a spare node's engine would start it at boot"
    container.policy = "always"
    node.act = lambda _verb: int(ask("started", "container#1") is not None or container.policy != "no")
    assert node.adapter.start("web") == 0
    assert (node.statuses(), node.calls) == ({"container#1": "up"}, ["start"])
    (watched,) = node.adapter.declare().services[0].monitoring.resources
    assert (watched.rid, watched.moves) == ("container#1", True)


def test_agent_asks_our_drivers_before_it_uses_a_group_or_a_volume(node):
    node.write(f"[disk#1]\ntype = vg\nname = data\n{MOUNT}", is_started=False)
    answers = []
    node.fake("disk#1", forget_layout=lambda _self: answers.append("the old layout is dropped"))
    node.fake("fs#1", may_start=lambda _self: "another disk" if answers else None)

    def start(_verb):
        answers.extend([ask("prepare", "disk#1"), ask("prepare", "fs#1")])
        return 1

    node.act = start
    assert node.adapter.start("web") == 1
    assert answers == ["the old layout is dropped", None, [1, "another disk"]]


def test_start_script_is_compared(node, tmp_path):
    script = tmp_path / "run"
    script.write_text("one")
    node.write(f"[app#1]\nscript = {script}\n")
    comparison = NodeComparison(node.adapter.loader(is_thorough=True), "web", (), b"key")
    description = comparison.describe()
    script.write_text("two")
    (finding,) = comparison.compare("n2", description)
    assert str(script) in finding.cause


@pytest.mark.parametrize(
    ("sections", "subject"),
    [
        ("[app#1]\nscript = /bin/true\ntags = independent", "app#1.tags"),
        ("[app#1]\nscript = /bin/true\nuntracked = su", "app#1.untracked"),
        ("[container#1]\ntype = kvm\nsnap = vg/base", "container#1.type"),
        (f"{ADDRESS}dns_update = true\n[share#1]\ntype = nfs\npath = /nowhere\nopts = pc(ro)", "share#1"),
        ("[container#1]\ntype = kvm\n[app#1]\nscript = /bin/true\nstart = 1", "container#1.type"),
        ("[stonith#1]\ntype = ilo", "stonith#1"),
        ("[app#1]\nscript = /nowhere\nencap = true", "app#1"),
        ("[disk#1]\ntype = rados\nscsi_reserve = true", "disk#1.scsi_reserve"),
    ],
)
def test_check_names_each_absent_ability(node, sections, subject):
    node.write(sections, is_started=False)
    assert any(it.subject == subject and "agent" in it.cause for it in node.findings())


def test_check_says_that_an_edit_is_not_applied_to_a_running_service(node):
    node.write(MOUNT, is_started=False)
    assert node.adapter.start("web") == 0
    node.write("")
    assert "hbmgr restart web --all" in [finding.command for finding in node.findings()]


def test_section_that_was_added_to_a_running_service_has_not_failed(node):
    node.write(MOUNT, is_started=False)
    assert node.adapter.start("web") == 0
    node.write(MOUNT + ADDRESS)
    assert [node.statuses()["ip#1"] for _ in range(2)] == ["n/a", "n/a"]
    assert "hbmgr restart web --all" in [finding.command for finding in node.findings()]


@pytest.mark.parametrize(("mounted_on", "expected"), [("/nowhere/web", "up"), ("", "down")])
def test_edited_resource_is_up_while_it_runs_as_it_was_started(node, mounted_on, expected):
    node.write(MOUNT, is_started=False)
    assert node.adapter.start("web") == 0
    node.fake(
        "fs#1",
        status=lambda self: Status.UP if self.options["mnt"] == mounted_on else Status.DOWN,
        held=lambda self: ("the mount",) if self.options["mnt"] == mounted_on else (),
    )
    node.write(MOUNT.replace("/nowhere/web", "/nowhere/wbe"))
    assert node.statuses()["fs#1"] == expected


def start_container(node, engine, can_create=True):
    """Start the service with an agent that makes a missing container; return the answer to `prepare`."""
    answers = []

    def start(_verb):
        answers.append(ask("prepare", "container#1"))
        if can_create and all(each.name != "web.container.1" for each in engine.containers):
            engine.containers.append(FakeContainer("web.container.1", len(engine.requests), state="exited"))
        ask("started", "container#1")
        return int(not can_create)

    node.act = start
    started_flag.clear_started(node.root, "web")
    node.adapter.start("web")
    return answers[0]


@pytest.fixture
def adopted(node, engine):
    """A stopped container with an anonymous volume, which a status has seen."""
    (container,) = engine.containers
    container.state = "exited"
    container.mounts = [volume_mount("a" * 64, "/data")]
    engine.images[0] = ("web:1",)
    node.write(CONTAINER, is_started=False)
    node.statuses()
    return container


@pytest.mark.parametrize("change", ["image", "options", "host"])
def test_next_start_replaces_a_changed_container_and_keeps_its_data(node, engine, adopted, change):
    assert start_container(node, engine) is None
    if change == "image":
        adopted.image_digits = "b" * 64
    elif change == "options":
        node.write(CONTAINER.replace("--restart=always", "--env A=1"), is_started=False)
    else:
        engine.containers.append(FakeContainer("web.container.0.before", 15))
        adopted.network_mode = f"container:{engine.containers[-1].id}"
    assert start_container(node, engine) == [0, {"/data": "a" * 64}]
    assert adopted.name == "web.container.1.before"
    assert start_container(node, engine) is None


@pytest.mark.parametrize("edit", ["run_image = web:absent", "run_image = web:1\nrestart = 9"])
def test_container_stays_if_its_image_is_missing_or_only_our_lines_change(node, engine, adopted, edit):
    node.write(CONTAINER.replace("run_image = web:1", edit), is_started=False)
    assert (start_container(node, engine), adopted.name) == (None, "web.container.1")


def test_old_container_gets_its_name_back_if_no_new_one_can_be_made(node, engine, adopted):
    node.write(CONTAINER.replace("--restart=always", "--typo"), is_started=False)
    assert start_container(node, engine, can_create=False) is not None
    node.write(CONTAINER, is_started=False)
    assert (start_container(node, engine), adopted.name) == (None, "web.container.1")


@pytest.mark.parametrize(("namespace", "status"), [("net:[1]", "up"), ("net:[2]", "down")])
def test_container_in_the_former_network_of_another_one_is_down(node, engine, monkeypatch, namespace, status):
    (guest,) = engine.containers
    host = FakeContainer("web.container.0", 2)
    engine.containers.append(host)
    guest.network_mode = f"container:{host.id}"
    for pid, container in enumerate((guest, host), 1):
        container.pid = pid
        container.started_at = f"2026-01-0{pid}T00:00:00Z"
    monkeypatch.setattr(guests, "_namespace", lambda it, _kind: "net:[1]" if it.pid == 1 else namespace)
    node.write(CONTAINER)
    assert node.statuses() == {"container#1": status}


@pytest.mark.parametrize(("heartbeat", "named"), [({"hb#0": {"status": "up"}}, ["fs#1"]), ({}, [])])
def test_check_names_what_keeps_agent_1_8_at_warn(tmp_path, monkeypatch, heartbeat, named):
    """A kept status without the heartbeat is from before the adoption."""
    node = Node(tmp_path, "1.8", monkeypatch)
    node.write(MOUNT)
    mount = {"status": "up", "log": "info: a\nwarn: it is odd\n"}
    node.keep_status(avail="up", resources={"fs#1": mount, **heartbeat})
    findings = installed_limits.limit_findings(node.agent, node.adapter.loader().service("web"))
    assert [rid for rid, _finding in findings] == named


def _record(node, calls, *rids):
    """Let the drivers of these sections only note their starts and stops."""
    for rid in rids:
        node.fake(
            rid,
            may_start=lambda self: None,
            ask_before_start=lambda self: Status.DOWN,
            start=lambda self: calls.append(f"start {self.rid}"),
            stop=lambda self: calls.append(f"stop {self.rid}"),
            held=lambda self: () if f"stop {self.rid}" in calls else (self.rid,),
        )


def test_reservation_begins_before_the_agent_and_outlasts_its_stop(node):
    node.write(f"{MOUNT}{TRIGGER}{ADDRESS}", "scsi_reserve = true", is_started=False)
    calls = []
    _record(node, calls, "fs#1", "fs#1pr", "ip#1")

    def act(verb):
        assert {"fs#1pr", "fs#1", "ip#1"} == set(json.loads(os.environ[PLAN_VARIABLE])["ours"])
        rids = ["ip#1", "fs#1pr", "fs#1"] if verb == "start" else ["fs#1", "fs#1pr", "ip#1"]
        return int(any(ask("up" if verb == "start" else "down", rid)[0] == 1 for rid in rids))

    node.act = act
    assert (node.adapter.start("web"), node.adapter.stop("web")) == (0, 0)
    expected = ["start fs#1pr", "start ip#1", "start fs#1", "stop fs#1", "stop ip#1", "stop fs#1pr"]
    assert list(dict.fromkeys(calls)) == expected
    assert node.adapter.declare().services[0].reserves


def test_service_whose_steps_are_all_ours_moves_without_the_agent(node):
    node.write(MOUNT + ADDRESS + UNIT_SECTION, is_started=False)
    calls = []
    _record(node, calls, "fs#1", "ip#1")
    assert (node.adapter.start("web"), node.systemd.active) == (0, {UNIT})
    assert (node.adapter.stop("web"), node.systemd.active) == (0, set())
    assert list(dict.fromkeys(calls)) == ["start ip#1", "start fs#1", "stop fs#1", "stop ip#1"]
    assert node.calls == []


@pytest.mark.parametrize(
    ("more", "default", "ahead"),
    [
        ("[app#1]\nscript = /bin/true\nstart = 1\n", "", ["start ip#1", "start fs#1"]),
        ("[disk#1]\ntype = vg\nname = data\n", "", ["start ip#1"]),
        ("pre_start = /bin/true\n", "", ["start ip#1"]),
        ("start_requires = ip#1(up)\n", "", ["start ip#1"]),
        ("", "promote_rw = true", ["start ip#1"]),
        ("", "pre_start = /bin/true", []),
        ("[sync#1]\ntype = symsrdfs\n", "", []),
        ("[task#1]\ncommand = /bin/true\n", "", []),
        ("[fs#2]\ntype = zfs\ndev = tank/a\nmnt = /nowhere\n", "", []),
        ("[fs#2]\ntype = tmpfs\ndev = none\nmnt = /nowhere\nalways_on = nodes\n", "", []),
    ],
)
def test_only_the_steps_before_the_agents_first_one_run_ahead(node, more, default, ahead):
    node.write(ADDRESS + MOUNT + more, default, is_started=False)
    calls = []
    _record(node, calls, "fs#1", "ip#1")
    node.act = lambda _verb: ask("up", "absent#1")[0]
    node.adapter.start("web")
    assert (calls, node.calls) == (ahead, ["start"])


def test_agent_learns_the_results_of_the_early_steps_and_rolls_back_after_a_failure(node):
    node.write(ADDRESS + MOUNT, is_started=False)
    calls = []
    _record(node, calls, "fs#1", "ip#1")
    node.fake("fs#1", start=lambda _self: calls.append("failure") or 1 / 0)
    answers = []

    def start(_verb):
        answers.extend(ask(step, rid)[0] for step, rid in (("up", "ip#1"), ("up", "fs#1"), ("down", "ip#1")))
        return 1

    node.act = start
    assert node.adapter.start("web") == 1
    assert (answers, calls) == ([0, 1, 0], ["start ip#1", "failure", "stop ip#1"])


def test_applications_stop_in_the_order_of_their_agent(node):
    positions = {"app#a": (9, 1), "app#b": (10, 3), "app#c": (11, 2)}
    section = "[{}]\nscript = /bin/true\nstart = {}\nstop = {}\n"
    node.write("".join(section.format(rid, *numbers) for rid, numbers in positions.items()))
    members = installed_recovery.moving(node.adapter.loader().service("web").of_group("app"))
    assert [member.rid for member in members] == ["app#a", "app#c", "app#b"]
    started = [member.rid for member in node.adapter.loader().service("web").of_group("app")]
    assert started == (["app#a", "app#b", "app#c"] if node.agent.is_1_8 else ["app#b", "app#c", "app#a"])


def test_start_may_take_the_reservation_of_another_node(node):
    node.write(MOUNT, "scsi_reserve = true", is_started=False)
    may_take = []
    _record(node, [], "fs#1", "fs#1pr")
    node.fake("fs#1pr", start=lambda self: may_take.append(self.context.cluster))
    assert (node.adapter.start("web"), may_take) == (0, [True])


@pytest.mark.parametrize("obstacle", ["veto", "permit", "reservation"])
def test_agent_is_not_called_for_a_start_that_must_not_begin(node, obstacle):
    node.write(MOUNT, "scsi_reserve = true", is_started=False)
    calls = []
    _record(node, calls, "fs#1", "fs#1pr")
    node.fake("fs#1", may_start=lambda _self: calls.append("asked") or (obstacle == "veto" and "no"))
    node.fake("fs#1pr", start=lambda _self: 1 / 0)
    assert node.adapter.start("web", lambda: obstacle != "permit" or not calls) == 1
    assert "start" not in node.calls


def test_end_of_a_lease_releases_a_service_and_runs_its_triggers_without_the_agent(node):
    node.write(
        f"{MOUNT}post_stop = /bin/true\n{ADDRESS}[share#1]\ntype = nfs\npath = /nowhere\nopts = pc(ro)\n"
    )
    calls = []
    _record(node, calls, "fs#1", "ip#1", "share#1")
    node.adapter._run_query = lambda argv, **_options: calls.append(argv[0]) or CommandResult((), 0, "", "")
    assert node.adapter.stop("web", at_once=True) == 0
    assert (calls, node.calls) == (["stop ip#1", "stop share#1", "stop fs#1", "/bin/true"], [])


def test_daemon_gets_the_fence_commands_and_the_replicas_of_an_agents_file(node):
    node.write("[stonith#1]\ntype = callout\ncmd@n1 = /bin/echo n2\n[disk#1]\ntype = drbd\nres = web\n")
    (declared,) = node.adapter.declare().services
    assert (declared.fences, declared.replicates) == ((("/bin/echo", "n2"),), ("web",))
    assert node.adapter.leaves_fencing_to_daemon("web")


@pytest.mark.parametrize("is_started", [False, True])
def test_secondary_replica_is_down_although_the_agent_warns_of_it(node, is_started):
    node.write("[disk#1]\ntype = drbd\nres = web\n", is_started=is_started)
    node.fake("disk#1", status=lambda _self: Status.DOWN, held=lambda _self: ())
    node.answers = {"disk#1": "warn"}
    assert node.statuses() == {"disk#1": "down"}
    assert node.adapter.verify("web").avail is Avail.DOWN


def test_unknown_result_names_the_resource_that_gave_no_answer(node):
    node.write(MOUNT + ADDRESS, is_started=False)
    node.fake("fs#1", status=lambda self: self.report(Status.WARN, "lvs did not end in time"))
    result = node.adapter.verify("web")
    assert result.avail is Avail.UNKNOWN
    assert result.because == "fs#1 cannot tell whether it is up (lvs did not end in time)"


def test_dead_container_is_started_again_without_the_agent(node, engine):
    node.write(CONTAINER)
    engine.containers[0].state = "exited"
    assert node.adapter.restart("web", "container#1", "1/2") == 0
    assert (engine.containers[0].state, node.calls) == ("running", [])


def test_failed_copy_of_each_minute_is_late_and_a_successful_one_is_current_for_a_while(
    node, monkeypatch, capsys
):
    node.write("[sync#1]\ntype = rsync\nsrc = /srv/web/\ndst = /srv/web\ntarget = nodes\n")
    node.keep_status(resources={"sync#1": {"status": "warn", "log": "warn: passive node needs update"}})
    loader = CopyLoader(node.root, "n1", node._run, node.agent, True)
    for is_sent in (False, True):
        monkeypatch.setattr(AgentsMoveCopy, "_send_all", lambda *_, is_sent=is_sent: is_sent)
        assert send_beside_agent(loader, "web", ["n2"]) == is_sent
        late = node.adapter.status("web").late_copies
        assert [probe.rid for probe in late] == ["sync#1"] * (not is_sent)
    assert capsys.readouterr().out.split() == ["60.0", "60.0"]
    monkeypatch.setattr(installed_copies, "boottime", lambda: boottime() + 3600)
    assert [probe.rid for probe in node.adapter.status("web").late_copies] == ["sync#1"]


def test_failing_check_of_a_script_that_still_runs_is_judged_with_patience(node, monkeypatch):
    node.write("[app#1]\nscript = /bin/true\nstart = 1\nstop = 1\ncheck = 1\n")
    node.check_status, node.answers = 1, {"app#1": "down"}
    monkeypatch.setattr(AgentProgram, "processes", lambda _self: [SimpleNamespace(pid=7)])
    monkeypatch.setattr(CheckedProgram, "excuse", lambda *_: SimpleNamespace(value="it is starting"))
    assert node.statuses() == {"app#1": "warn"}
