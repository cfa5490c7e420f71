"""The installed agent behind the runner's interface, with its commands faked."""

import json
import shutil
import socket
import subprocess
import sys
import threading
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.adapters.comparison.differences import NodeComparison
from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.agent.adapters.installed_calls import AgentGone
from opensvc_hb.agent.adapters.installed_commands import NoStatus, parse_status
from opensvc_hb.agent.adapters.installed_loader import IP_PROBE_S
from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.agent.adapters.preflight import round_findings
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.agent.run_tool import TimedOutError
from opensvc_hb.agent.support.run_script import ScriptExit
from opensvc_hb.core.model.states import Avail, Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.daemon.alarms.alarm_input import DaemonProblems
from opensvc_hb.daemon.alarms.node import degraded_node_alarms
from opensvc_hb.daemon.watchers.node_agent import NodeAgent
from opensvc_hb.linux.locks import try_lock
from opensvc_hb.linux.managers.unit_groups import is_permitted
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from opensvc_hb.linux.tracking.still_held import NodeHoldings
from opensvc_hb.node import run_history
from opensvc_hb.node.finding.file_errors import refused_copies
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree

WEB = """[DEFAULT]
nodes = n1 N2
{more}
[hb#0]
type = OpenHA
[ip#1]
ipname = 192.0.2.10
ipdev = absent0
[fs#1]
dev = /dev/{{env.dev}}
mnt = /srv/web/
[vg#1]
vgname = data
"""
ONLY_AGENT = "tags = zone"  # with this line, only the agent can tell whether a resource is up


class Site:
    """A node with an agent, whose commands answer what a test says."""

    def __init__(self, top, version):
        self.root = Root(make_tree(top, version))
        self.agent = find_agent(top)
        self.calls = []
        self.status = {"ip#1": "down", "app#1": "n/a"}
        self.exit_status = 0
        self.complaint = ""
        self.says = {}
        self.script_verbs = []
        self.frozen_while_called = None
        self.adapter = InstalledAdapter(self.root, "n1", self.agent, self._run, self._ask)
        (self.agent.var).mkdir(parents=True, exist_ok=True)

    def write(self, more=""):
        ending = "env" if self.agent.tree.parts[-2] == "opt" else "conf"
        (self.root.etc / f"web.{ending}").write_text(WEB.format(more=more))
        self.link()

    def link(self):
        """As the agent does for a service that it makes."""
        if not (self.root.etc / "web").exists():
            (self.root.etc / "web").symlink_to(self.agent.command)

    def _run(self, argv, output, say):
        self.calls.append([word for word in argv[1:] if word not in ("--waitlock", "5", "300")])
        self.frozen_while_called = self.agent.service_flag("web").exists()
        if self.exit_status:
            say("09:21:23,019 app#1      ERROR   no space left")
        say(self.complaint)
        return ScriptExit(self.exit_status)

    def _ask(self, argv, timeout_s, environment=None):
        if argv[0] in self.says:
            self.script_verbs.append(argv[1])
            return CommandResult(tuple(argv), self.says[argv[0]], "", "")
        resources = {rid: {"status": word, "log": ""} for rid, word in self.status.items()}
        return CommandResult(tuple(argv), 0, "OK\n" + json.dumps({"web": {"resources": resources}}), "")


@pytest.fixture
def version():
    return "2.1"


@pytest.fixture
def site(tmp_path, version):
    return Site(tmp_path, version)


@pytest.mark.parametrize(("version", "wrong", "right"), [("1.5", "conf", "env"), ("2.1", "env", "conf")])
def test_service_file_suffix_that_installed_agent_ignores_is_an_error(site, wrong, right):
    """The embedded agent reads both suffixes, so the fault would appear only after a change of agents."""
    text = WEB.format(more="").replace("[vg#1]", "[disk#1]\ntype = vg")
    (site.root.etc / f"web.{wrong}").write_text(text)
    declared = site.adapter.declare()
    (error,) = declared.errors
    assert error.endswith(
        f"reads web.{right} alone: mv {site.root.etc}/web.{wrong} {site.root.etc}/web.{right}"
    )
    assert declared.services[0].obstacle == error
    (site.root.etc / f"web.{wrong}").rename(site.root.etc / f"web.{right}")
    assert not site.adapter.declare().errors


def test_service_id_added_by_agent_does_not_count_as_file_difference(site):
    """Agent 2.1 writes it by itself: an alarm would tell of another version for ever."""

    def mark(more):
        site.write(more)
        return site.adapter.declare().services[0].file

    assert mark("id = b8695ed7") == mark("id = 51a4495b") == mark("")
    assert mark("") != mark("comment = x")


def test_agent_status_cached_before_reboot_is_not_trusted(tmp_path):
    """Agents 1.6 and 1.7 keep statuses on the disk. Agent 1.5 keeps none."""
    agent = Site(tmp_path, "1.5").agent
    assert agent.status_argv("web")[1:] == ["-s", "web", "json", "status"]
    (agent.library / "rcDocker.py").touch()
    assert agent.status_argv("web")[-1] == "--refresh"


def test_service_of_installed_agent_is_loaded_from_its_config_file_alone(tmp_path):
    site = Site(tmp_path, "1.8")
    site.write()
    (declared,) = NodeAdapter(site.root, "n1").declare().services
    assert (declared.name, declared.nodes, declared.start_limit_s) == ("web", ("n1", "n2"), 600 + IP_PROBE_S)
    assert set(declared.holds) == {
        Holding(HoldingKind.LAUNCHER, ""),
        Holding(HoldingKind.UNSEEN, "the installed agent"),
        Holding(HoldingKind.ADDRESS, "192.0.2.10 on absent0"),
        Holding(HoldingKind.MOUNT_POINT, "/srv/web"),
        Holding(HoldingKind.VOLUME_GROUP, "data"),
    }
    assert [each.rid for each in declared.monitoring.resources] == ["ip#1", "fs#1"]


APP = "[app#1]\nscript = /bin/true\nstart = 10\n"
VISIBLE = (
    "[ip#1]\nipname = 192.0.2.10\nipdev = absent0\n[fs#1]\ntype = ext4\ndev = /dev/sdz\nmnt = /srv/web\n"
)


def unseen_work(site, sections):
    """Return the holdings by which the guardian knows that it may not see everything."""
    suffix = "env" if site.agent.tree.parts[-2] == "opt" else "conf"
    (site.root.etc / f"web.{suffix}").write_text(
        f"[DEFAULT]\nnodes = n1 n2\n[hb#0]\ntype = OpenHA\n{sections}"
    )
    site.link()
    (declared,) = site.adapter.declare().services
    kinds = (HoldingKind.LAUNCHER, HoldingKind.UNSEEN)
    return {holding.name for holding in declared.holds if holding.kind in kinds}


@pytest.mark.parametrize(
    ("version", "sections", "expected"),
    [
        ("1.8", VISIBLE, set()),
        ("1.8", VISIBLE + APP, {"app#1"}),
        ("2.1", VISIBLE + "scsireserv = true\n[disk#1]\ntype = drbd\nres = web\n", set()),
        ("2.1", "[container#1]\ntype = docker\nimage = web\n", set()),
    ],
)
def test_guardian_needs_no_stop_of_the_agent_for_declared_resources(tmp_path, version, sections, expected):
    assert unseen_work(Site(tmp_path, version), sections) == expected


@pytest.mark.parametrize(
    ("version", "sections"),
    [
        pytest.param("1.5", VISIBLE, id="scripts without a section"),
        pytest.param(
            "1.8", "[container#1]\ntype = docker\nrun_image = web\ndocker_service = true\n", id="swarm"
        ),
        pytest.param(
            "2.1", "[ip#1]\ntype = amazon\nipname = 192.0.2.10\nipdev = absent0\n", id="cloud address"
        ),
        pytest.param("2.1", "[ip#1]\nipname = nowhere.invalid\nipdev = absent0\n", id="unresolved address"),
        pytest.param("2.1", VISIBLE + "[container#1]\ntype = lxc\n", id="unknown container"),
        pytest.param("2.1", VISIBLE + "[disk#1]\ntype = rados\n", id="unknown disk"),
        pytest.param("2.1", VISIBLE + "[volume#1]\n", id="volume without a file"),
        pytest.param("2.1", VISIBLE + "[vhost#1]\n", id="unknown section"),
    ],
)
def test_only_the_agent_ends_what_the_guardian_cannot_see(tmp_path, monkeypatch, version, sections):
    monkeypatch.setattr("socket.getaddrinfo", numeric_getaddrinfo)
    assert "the installed agent" in unseen_work(Site(tmp_path, version), sections)


def numeric_getaddrinfo(host, port, flags=0, real=socket.getaddrinfo):
    return real(host, port, flags=flags | socket.AI_NUMERICHOST)


def test_section_that_was_removed_from_a_running_service_needs_the_agents_stop(site):
    unseen_work(site, VISIBLE + "[container#1]\ntype = lxc\n")
    assert site.adapter.start("web") == 0
    assert "the installed agent" in unseen_work(site, VISIBLE)


def test_guardians_proof_replaces_a_stop_of_the_agent_that_was_killed(tmp_path):
    site = Site(tmp_path, "1.8")
    site.write()
    site.exit_status = -9
    assert site.adapter.stop("web", at_once=True) != 0
    started_flag.set_terminated(site.root, "web")
    site.status["app#1"] = "up"  # by a stale lock file
    assert site.adapter.held("web").avail is Avail.DOWN
    site.exit_status = 0
    site.calls.clear()
    assert site.adapter.start("web") == 0
    assert [next(word for word in call if word in ("stop", "start")) for call in site.calls] == [
        "stop",
        "start",
    ]


def test_agent_2_1_service_with_orchestrate_set_to_ha_is_an_error(site):
    site.write("orchestrate = ha")
    declared = site.adapter.declare()
    assert declared.services == ()
    (error,) = declared.errors
    assert error.startswith(f"{site.root.etc}/web.conf:3: DEFAULT.orchestrate: ha has the agent's own daemon")


def test_agent_1_5_service_with_autostart_node_keyword_is_an_error(tmp_path):
    site = Site(tmp_path, "1.5")
    site.write("autostart_node = n1")
    declared = site.adapter.declare()
    (error,) = declared.errors
    assert "web.env:3: DEFAULT.autostart_node: " in error
    assert declared.services[0].obstacle == ""
    (site.agent.library / "rcDocker.py").touch()
    assert site.adapter.declare().errors == ()


def test_agent_services_under_opt_are_reported_if_their_directory_is_not_symlinked(tmp_path):
    site = Site(tmp_path, "1.5")
    assert site.adapter.declare().errors == ()
    site.root.etc.unlink()
    site.root.etc.mkdir()
    (error,) = site.adapter.declare().errors
    assert f"has its services in {site.agent.etc}, where this daemon does not look" in error


def test_services_are_not_forgotten_when_installed_agent_is_removed(tmp_path):
    site = Site(tmp_path, "1.8")
    site.agent.command.unlink()
    with pytest.raises(AgentGone, match="is gone"):
        site.adapter.declare()


def test_config_section_that_agent_2_1_ignores_is_reported_as_error(site):
    """The tutorial's [vg#1]: after an upgrade from 1.8 no node could mount what is on it."""
    site.write()
    (error,) = site.adapter.declare().errors
    assert error.endswith("vg#1: OpenSVC agent 2.1-0 ignores it: write [disk#1] and type = vg")


def test_agent_being_upgraded_is_not_mistaken_for_older_version(tmp_path):
    site = Site(tmp_path / "node", "1.8")
    site.write()
    shutil.copytree(make_tree(tmp_path / "later", "2.1"), site.root.top, symlinks=True, dirs_exist_ok=True)
    shutil.rmtree(site.agent.library)
    with pytest.raises(AgentGone, match=r"1\.8-0 was replaced by OpenSVC agent 2\.1-0: hbmgr agent install"):
        site.adapter.declare()


@pytest.mark.parametrize(
    ("version", "start", "stop"),
    [
        ("1.5", ["-s", "web", "--cluster", "start"], ["-s", "web", "--cluster", "stop"]),
        (
            "1.8",
            ["-s", "web", "--cluster", "start"],
            ["-s", "web", "--cluster", "--force", "--daemon", "stop"],
        ),
        ("2.1", ["web", "start", "--local"], ["web", "stop", "--local"]),
    ],
)
def test_service_is_started_through_agent_and_stopped_even_if_agent_has_it_frozen(site, version, start, stop):
    assert site.adapter.start("web") == 0
    site.agent.service_flag("web").parent.mkdir(parents=True, exist_ok=True)
    site.agent.service_flag("web").touch()
    assert site.adapter.start("web") == 1
    assert site.adapter.stop("web") == 0
    assert site.calls == [start, stop]
    assert site.frozen_while_called is (version != "1.5"), "1.5 cannot be forced"
    assert site.agent.service_flag("web").exists()


def test_permission_to_start_is_checked_after_other_agent_actions_finish(tmp_path):
    """The agent would wait for them itself, and begin when another node has started the service."""
    site = Site(tmp_path, "1.8")
    lock = site.agent.action_lock("web")
    lock.parent.mkdir(parents=True)
    holds = "import fcntl, sys; f = open(sys.argv[1], 'w'); fcntl.flock(f, 2); print(); sys.stdout.flush(); "
    argv = [sys.executable, "-c", f"{holds}sys.stdin.read()", str(lock)]
    was_free = []

    def may_begin():
        with lock.open() as file:
            was_free.append(try_lock(file.fileno()))
        return False

    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline()
        threading.Timer(0.1, holder.stdin.close).start()
        assert site.adapter.start("web", may_begin=may_begin) == 1
    assert (was_free, site.calls) == ([True], [])


def test_start_result_is_decided_by_service_status_and_not_by_agent_exit_code(tmp_path, capsys):
    """An agent may exit with 0 after a failed start script, and with 1 after a harmless error."""
    site = Site(tmp_path, "1.8")
    site.status = {"ip#1": "up", "app#1": "down"}
    look = site.adapter.examine("web", was_started=True)
    assert (look.avail, look.because) == (Avail.MIXED, "app#1 is down")
    assert [rid for rid, _ in look.awaits] == ["app#1"]
    site.status = {"ip#1": "up", "app#1": "up"}
    site.exit_status = 1
    assert site.adapter.start("web") == 1
    assert "ERROR" in capsys.readouterr().err
    assert site.adapter.examine("web", was_started=False).avail is Avail.UP
    site.status = {"ip#1": "down", "app#1": "n/a"}
    assert site.adapter.held("web").avail is Avail.DOWN


@pytest.mark.parametrize(("says", "avail"), [(0, Avail.MIXED), (3, Avail.DOWN), (5, Avail.MIXED)])
def test_app_script_is_probed_directly_after_failed_stop(tmp_path, says, avail):
    """The agent exits with 0, and reports the script as n/a because the address is down."""
    site = Site(tmp_path, "1.8")
    script = tmp_path / "db"
    script.touch()
    site.write(f"{ONLY_AGENT}\n[app#1]\nscript = {script}\ncheck = 1\n")
    assert site.adapter.start("web") == 0
    site.complaint = "09:21:23,019 app#1      ERROR   there were errors during app stop"
    site.says[str(script)] = says
    assert site.adapter.stop("web") == 1
    assert site.adapter.held("web").avail is avail


@pytest.mark.parametrize(
    ("more", "is_left"),
    [("", True), ("always_on = n1", False), ("standby = n", True)],
    ids=["own", "standby", "no"],
)
def test_mount_that_agent_wrongly_reports_down_blocks_start_on_peer(tmp_path, monkeypatch, more, is_left):
    """Agents 1.5 and 1.6 do not recognise a device by its link: they neither report nor end its mount."""
    site = Site(tmp_path, "1.5")
    site.write(f"{ONLY_AGENT}\n{more}")
    mounted = {"/srv/web", "/srv/backup"}
    monkeypatch.setattr(NodeHoldings, "_mount_points", lambda _self: frozenset(mounted))
    assert site.adapter.stop("web") == 0
    expected = (Avail.MIXED, True) if is_left else (Avail.DOWN, False)
    for look in (site.adapter.examine("web", was_started=False), site.adapter.held("web")):
        assert (look.avail, look.because == "fs#1 holds mount point /srv/web") == expected
    mounted.remove("/srv/web")
    assert site.adapter.held("web").avail is Avail.DOWN


@pytest.mark.parametrize("version", ["1.8", "2.1"])
def test_daemon_obeys_failback_and_runs_checks_beside_an_installed_agent(site):
    checks = "[check#a]\ncheck = /bin/false\n[check#b]\ncheck = /bin/true\ntimeout = 99\n"
    (site.root.etc / "web.conf").write_text(
        f"[DEFAULT]\nnodes = n1 n2\n[hb#0]\ntype = openha\nfailback = 30\n{checks}"
    )
    site.link()
    found = site.adapter.declare()
    (service,) = found.services
    assert (service.failback_s, service.required_checks, service.obstacle) == (30.0, ("check#a",), "")
    assert found.errors == (f"{site.root.etc}/web.conf:8: check#b: timeout is at most 20",)
    assert site.adapter.status("web").checks == (ResourceStatus("check#a", Status.DOWN, ("exit 1",)),)


def test_status_of_a_spare_node_tells_what_a_start_would_lack(site):
    text = "[DEFAULT]\nnodes = n1 n2\nhard_affinity = db\n[app#1]\nscript = /nowhere/run\n"
    (site.root.etc / "web.conf").write_text(text)
    assert site.adapter.status("web").lacks.startswith("app#1: script /nowhere/run does not exist")
    folder = site.root.etc / "namespaces/test/svc"
    folder.mkdir(parents=True)
    (folder / "web.conf").write_text(text)
    (folder / "db.conf").write_text(
        "[DEFAULT]\nnodes = n1 n2\n[fs#1]\ntype = xfs\ndev = /dev/a\nmnt = /nowhere\n"
    )
    assert round_findings(site.adapter.loader(is_thorough=True), "web@test") == []


def test_volume_is_checked_by_its_own_file_with_the_values_that_the_agent_tells(site, tmp_path):

    def evaluate(argv, *_):
        return CommandResult(argv, 0, "/dev/sdzz\n" if argv[1:3] == ["vol/web-data", "get"] else "", "")

    adapter = InstalledAdapter(site.root, "n1", site.agent, run_query=evaluate)
    (site.root.etc / "web.conf").write_text("[DEFAULT]\nnodes = n1 n2\n[volume#1]\nname = {name}-data\n")
    (finding,) = round_findings(adapter.loader(is_thorough=True), "web")
    assert finding.prevents
    assert "vol/web-data cannot be used on this node" in finding.cause
    (site.root.etc / "vol").mkdir()
    (site.root.etc / "vol/web-data.conf").write_text(
        f"[fs#1]\ntype = ext4\ndev = /dev/{{fqdn}}\nmnt = {tmp_path}/data\n"
    )
    (finding,) = round_findings(adapter.loader(is_thorough=True), "web")
    assert "volume#1/fs#1.dev: device /dev/sdzz does not exist" in finding.cause


def test_start_script_of_a_service_in_a_namespace_is_compared(site, tmp_path):
    """The difference is accepted in [env], where the agent allows any keyword."""
    script = tmp_path / "run"
    script.write_text("one")
    folder = site.root.etc / "namespaces/test/svc"
    folder.mkdir(parents=True)
    (folder / "web.conf").write_text(f"[DEFAULT]\nnodes = n1 n2\n[app#1]\nscript = {script}\n")
    comparison = NodeComparison(site.adapter.loader(is_thorough=True), "web@test", (), b"key")
    description = comparison.describe()
    script.write_text("two")
    (finding,) = comparison.compare("n2", description)
    assert f"= {script}  into [env]. " in finding.cause


def test_mounts_addresses_and_containers_of_service_are_resolved_through_agent(site):
    (site.root.etc / "vol").mkdir()
    (site.root.etc / "vol/web-vol-1.conf").write_text("[DEFAULT]\nnodes = n1 n2\n[fs#1]\nmnt = /srv/{fqdn}\n")
    (site.root.etc / "web.conf").write_text(
        "[DEFAULT]\nnodes = n1 n2\n[hb#0]\ntype = openha\n[volume#1]\n[fs#1]\nmnt = /srv/{fqdn}\n"
        "[ip#1]\nipname = localhost\n[container#1]\ntype = docker\n"
    )

    def ask(argv, *_rest):
        assert argv[2:] == ["get", "--kw", "fs#1.mnt", "--eval"]
        return CommandResult(tuple(argv), 0, f"/srv/of-{argv[1]}\n", "")

    site.adapter._run_query = ask
    (declared,) = site.adapter.declare().services
    assert set(map(str, declared.holds)) >= {
        "mount point /srv/of-web",
        "mount point /srv/of-vol/web-vol-1",
        "address 127.0.0.1",
        "container docker:web.container.1",
        "work of the installed agent",
    }


@pytest.mark.parametrize(("status", "complaint"), [(-9, ""), (1, ""), (0, "09:21:23 ERROR app#1 it failed")])
def test_killed_or_failed_stop_at_lease_expiry_does_not_count_as_stopped(tmp_path, status, complaint):
    """The agent's status says down, but nobody knows all that the agent has started."""
    site = Site(tmp_path, "1.8")
    site.write(ONLY_AGENT)
    site.exit_status, site.complaint = status, complaint
    assert site.adapter.stop("web", at_once=True) != 0
    assert site.adapter.held("web").avail is Avail.MIXED
    site.exit_status, site.complaint = 0, ""
    assert site.adapter.stop("web", at_once=True) == 0
    assert site.adapter.held("web").avail is Avail.DOWN


def test_slow_reply_from_agent_is_reported_as_slowness_and_not_as_failure(tmp_path):
    site = Site(tmp_path, "1.8")
    site.write()

    def late(*_words):
        raise TimedOutError("svcmgr did not end within 50 s, killed")

    site.adapter._run_query = late
    with pytest.raises(NoStatus) as raised:
        site.adapter.status("web")
    known = NodeAgent(site.root, lambda _flags: None)
    slow = "web: OpenSVC agent 1.8-0 needs more than 50 s to tell its status"
    assert (known.failure_text(str(raised.value)), known.slow_status_text(str(raised.value))) == ("", slow)
    assert known.failure_text("web: svcmgr: command not found")
    state = SimpleNamespace(config=SimpleNamespace(links=()), peers={})
    [alarm] = degraded_node_alarms(SimpleNamespace(problems=DaemonProblems(slow_agent=slow), state=state))
    assert f"the agent of this node is slow, and so are its starts and stops: {slow}" in alarm.line


def test_status_output_of_every_agent_version_is_parsed():
    early = 'send web.env OK\n{"avail": "up", "resources": {"app": {"status": "up", "log": "# old\\n"}}}'
    later = '{"web": {"frozen": true, "resources": {"app#1": {"status": "down", "log": "warn: a: b\\n"}}}}'
    newest = '{"frozen": 0, "resources": {"app#1": {"status": "up", "log": ["info: x", "warn: y"]}}}'
    found = [parse_status("web", text).resources[0] for text in (early, later, newest)]
    assert [(each.status, each.messages, each.agents_warning) for each in found] == [
        (Status.UP, ("old",), ""),
        (Status.DOWN, ("a: b",), "a: b"),
        (Status.UP, ("x", "y"), "y"),
    ]
    assert parse_status("web", early.replace('"up"', '"broken"')).resources[0].status is Status.UNKNOWN
    with pytest.raises(NoStatus, match="web: the agent did not tell its status: web: service does not exist"):
        parse_status("web", "", "web: service does not exist\n")


def _monitored(tmp_path):
    site = Site(tmp_path, "2.1")
    site.write(ONLY_AGENT)
    path = site.root.etc / "web.conf"
    path.write_text(path.read_text().replace("[ip#1]\n", "[app#1]\n[ip#1]\nmonitor = true\n"))
    site.status = {"ip#1": "up"}
    return site


def test_service_found_already_running_gets_started_flag(tmp_path):
    """While the daemon is down, our driver keeps the agent's `boot` from stopping a marked service."""
    site = _monitored(tmp_path)
    site.root.run.mkdir(parents=True, exist_ok=True)
    assert site.adapter.verify("web").avail is Avail.UP
    assert started_flag.is_started(site.root, "web")


@pytest.mark.parametrize(("rid", "verbs"), [("ip#1", ["start"]), ("app#1", ["stop", "start"])])
def test_failed_resource_is_restarted_through_installed_agent(tmp_path, monkeypatch, rid, verbs):
    monkeypatch.setattr("opensvc_hb.agent.adapters.installed_loader.READY_TIMEOUT_S", 0.0)
    site = _monitored(tmp_path)
    site.status = {rid: "up"}
    assert site.adapter.restart("web", rid, "1/1") == 0
    assert site.calls == [["web", verb, "--local", "--rid", rid] for verb in verbs]
    assert site.adapter.restart("web", rid, "1/1", may_begin=lambda: False) == 1
    assert len(site.calls) == len(verbs)
    site.status = {rid: "down"}
    assert site.adapter.restart("web", rid, "1/1") == 1


@pytest.mark.parametrize("may_run", [True, False])
def test_unit_may_be_started_by_hand_after_a_failed_restart(tmp_path, monkeypatch, may_run):
    monkeypatch.setattr("opensvc_hb.agent.adapters.installed_loader.READY_TIMEOUT_S", 0.0)
    monkeypatch.setattr(ManagedParts, "pulled_in", [])
    site = _monitored(tmp_path)
    link = tmp_path / "shop.service"
    link.symlink_to(shutil.copy("/bin/true", tmp_path / "hbmgr"))
    path = site.root.etc / "web.conf"
    path.write_text(
        path.read_text().replace("[app#1]\n", f"[app#1]\nscript = {link}\nstart = 10\nstop = 10\n")
    )
    site.status = {"app#1": "down"}
    assert site.adapter.restart("web", "app#1", "1/1", lambda: may_run) == 1
    assert is_permitted(str(site.root.run), link.name) is may_run


@pytest.mark.parametrize(
    ("section", "expected"),
    [
        ("[fs#1]\nmnt = /a\ndev = LABEL=web", ["device LABEL=web"]),
        ("[fs#1]\nmnt = /a\ndev = /dev/sdb\n[fs#2]\nmnt = /b\ndev = /dev/sdb\nstandby = true", []),
        ("[fs#1]\nmnt = /a\ndev = /srv/web\nmnt_opt = rw,bind", []),
        ("[fs#1]\nmnt = /a\ndev = nas:/web", []),
        ("[disk#1]\ntype = zpool\nname = tank", ["pool tank"]),
        ("[drbd#1]\nres = web", ["replicated disk web"]),
    ],
)
def test_disks_of_installed_agent_need_the_proof_of_the_kernel(site, section, expected):
    """A directory, a share and a device that stays mounted have no such proof."""
    (site.root.etc / "web.conf").write_text(f"[DEFAULT]\nnodes = n1 n2\n{section}\n")
    names = map(str, site.adapter.holdings("web"))
    assert [name for name in names if name.startswith(("device", "pool", "replicated"))] == expected


def _write(site, name, sections, default=""):
    text = f"[DEFAULT]\nnodes = n1 n2\ndrpnodes = n3\n{default}\n[hb#0]\ntype = openha\n{sections}\n"
    (site.root.etc / f"{name}.conf").write_text(text)
    (site.root.etc / name).touch()


@pytest.mark.parametrize("version", ["1.8", "2.1"])
@pytest.mark.parametrize(
    ("default", "line", "moves_with"),
    [
        ("", "always_on = drpnodes", "1.8 2.1"),
        ("", "always_on = n2 n3", "1.8 2.1"),
        ("", "always_on = nodes", ""),
        ("", "disable_on = drpnodes", "1.8 2.1"),
        ("", "disable_on = nodes", "2.1"),
        ("", "disable = true\nenable_on = n1", "1.8"),
        ("", "standby = true", "1.8"),
        ("", "standby = false\nalways_on = nodes", "2.1"),
        ("", "disable = true\ndisable@flex_primary = false", "1.8 2.1"),
        ("tags@n1 = noaction", "tags = data", "2.1"),
    ],
)
def test_resource_is_held_and_watched_where_its_agent_moves_it(site, version, default, line, moves_with):
    _write(site, "web", f"[fs#1]\ntype = xfs\ndev = /dev/sdzz\nmnt = /a\nmonitor = true\n{line}", default)
    (service,) = site.adapter.declare().services
    assert bool(service.monitoring.resources) is (version in moves_with)
    assert (Holding(HoldingKind.DEVICE, "/dev/sdzz") in service.holds) is (version in moves_with)


def test_sections_that_only_the_agent_reads_are_watched_and_a_bad_setting_prevents_no_start(site):
    sections = "[container#1]\ntype = lxc\nrestart = 2\nmonitor = false\n[volume#1]"
    _write(site, "web", sections)
    watched = site.adapter.declare().services[0].monitoring.resources
    assert [(each.rid, each.moves) for each in watched] == [("volume#1", True), ("container#1", False)]
    _write(site, "web", sections, "monitor_action = dance")
    declared = site.adapter.declare()
    assert declared.services[0].obstacle == ""
    assert declared.errors[0].endswith("no resource of web is watched")


@pytest.mark.parametrize(
    ("section", "role"),
    [
        ("[fs#1]\ntype = ext4\ndev = /dev/sdzz\nmnt = /srv/{svcname}", "the device"),
        ("[ip#1]\nipname = 192.0.2.10\nipdev = absent0", "the address"),
        ("[disk#1]\ntype = drbd\nres = r0", "the replicated disk"),
        ("[volume#1]\nname = data", "the volume group"),
    ],
)
def test_copy_of_a_service_is_not_started_and_owns_nothing(site, section, role):
    (site.root.etc / "vol").mkdir()
    (site.root.etc / "vol/data.conf").write_text("[disk#1]\ntype = vg\nname = data\n")
    _write(site, "web", section)
    _write(site, "blog", section)
    run_history.record_runs(site.root, {"web"})
    declared = site.adapter.declare()
    blog, web = declared.services
    assert f"is {role} of web, too" in blog.obstacle
    assert web.obstacle == ""
    assert refused_copies(declared.findings) == {"blog"}
    site.adapter.guard(declared)
    assert {row[0] for row in json.loads((site.root.run / "hb.claims").read_text())} == {"web"}


@pytest.mark.parametrize(("have_run", "refused"), [({"web"}, {"blog"}), ({"web", "blog"}, set())])
def test_service_with_only_the_script_of_another_is_a_copy_unless_it_has_run(site, have_run, refused):
    for name in ("web", "blog"):
        _write(site, name, "[app#1]\nscript = /opt/run")
    run_history.record_runs(site.root, have_run)
    assert {service.name for service in site.adapter.declare().services if service.obstacle} == refused


def test_services_that_have_run_with_one_script_and_nested_mounts_still_start(tmp_path):
    site = Site(tmp_path, "1.8")
    for name, place in (("web", "/a"), ("blog", "/a/b")):
        _write(
            site, name, f"[fs#1]\ntype = xfs\ndev = /dev/{name}\nmnt = {place}\n[app#1]\nscript = /opt/run"
        )
    run_history.record_runs(site.root, {"web", "blog"})
    assert site.adapter.declare().errors == ()


@pytest.mark.parametrize(("check_status", "verbs"), [(0, ["status", "stop"]), (1, ["status"])])
def test_deleted_application_is_stopped_unless_a_status_has_seen_it_down(site, tmp_path, check_status, verbs):
    """It may have become another service's since."""
    script = tmp_path / "side"
    script.touch()
    site.says[str(script)] = check_status
    _write(site, "web", f"[app#2]\nscript = {script}\nstart = 1\nstop = 1\ncheck = 1")
    assert site.adapter.start("web") == 0
    _write(site, "web", "")
    site.adapter.status("web")
    assert site.adapter.stop("web") == 0
    assert site.script_verbs == verbs
