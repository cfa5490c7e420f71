"""`hbmgr add`, `protect` and `remove` on a shared disk: the real driver, on a model of the array."""

import itertools
from dataclasses import replace
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.data.directories import DirStats
from opensvc_hb.admin.data.disk import DiskSurvey
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host import reservations
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.admin.services import add, protect, protection_choice
from opensvc_hb.agent.resource import TimedOutError
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.daemon.configuration.settings import read_settings
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.storage.disks import disk_named
from opensvc_hb.node.stored_plans import stored_plans
from opensvc_hb.node.tried_disks import TrialOutcome, forget_outcome, read_outcome
from tests.core_builders import make_config
from tests.unit.admin.add_cluster import EXT4, NODES, Cluster, Keyboard
from tests.unit.admin.data_cluster import Killed
from tests.unit.disk_of_two_nodes import Node, SharedDisk, start
from tests.unit.driver_loader import driver

pytestmark = pytest.mark.slow

FILE = "[DEFAULT]\nservice_type = TST\nnodes = n1 n2\n\n[hb#0]\ntype = OpenHA\n\n[vg#1]\nvgname = vg1\n"


class Site(Cluster):
    """Two nodes with one SCSI disk."""

    def __init__(self, folder, monkeypatch):
        super().__init__(folder, monkeypatch)
        self.disk = SharedDisk(folder)
        self.nodes = {name: Node(self.disk, name) for name in NODES}
        self.running = []
        self.is_started = True
        self.links = make_config("n1", nodes=tuple(NODES)).links
        self.monkeypatch = monkeypatch
        make_loader = Loader.__init__

        def with_tools_of_node(loader, *arguments, **keywords):
            make_loader(loader, *arguments, **keywords)
            runs = loader.node in self.running
            loader.run = self.nodes[loader.node].run
            loader.send = lambda _request: {"ok": True, "runs_here": runs, "may_reserve": runs}

        monkeypatch.setattr(Loader, "__init__", with_tools_of_node)
        reservation = driver("disk.scsireserv")
        monkeypatch.setattr(reservation, "sys_path", self.disk.sys)
        monkeypatch.setattr(reservation, "tools_path", self.disk.tools)
        monkeypatch.setattr(reservation, "is_in_use", lambda it, _: self.nodes[it.context.node].in_use)
        monkeypatch.setattr(
            reservation, "refuses_write", lambda it, *_: not self.nodes[it.context.node].may_write
        )
        monkeypatch.setattr(
            reservations, "disk_at", lambda path: disk_named(path.rpartition("/")[2], self.disk.sys)
        )
        monkeypatch.setattr(protect, "nodes_running", lambda *_: self.running)
        monkeypatch.setattr(protect, "is_started", lambda *_: self.is_started)
        for module in (reservations, protection_choice):
            monkeypatch.setattr(module, "read_cluster_files", self._cluster_files)

    def _cluster_files(self, root, _node, check_host):
        return SimpleNamespace(links=self.links, settings=read_settings(root.hb))

    def run_on(self, node):
        for root in self.roots.values():
            (root.etc / "web.env").write_text(FILE)
        self.running = [node]
        self.nodes[node].in_use = True

    def having(self, line):
        return [name for name, root in self.roots.items() if line in (root.etc / "web.env").read_text()]

    def reserving(self):
        """Return the nodes whose agent would reserve the disk."""
        return [name for name, root in self.roots.items() if Loader(root, name).service("web").reservations]

    def outcomes(self):
        return [read_outcome(root, "web") for root in self.roots.values()]

    def before_each_command(self, action):
        for node in self.nodes.values():
            node.gate = action

    def protect_on_terminal(self, keys):
        self.monkeypatch.setattr("sys.stdin", Keyboard(keys))
        self.type("protect", form="text")


@pytest.fixture
def site(tmp_path, monkeypatch):
    made = Site(tmp_path, monkeypatch)
    made.run_on("n2")
    return made


def test_running_service_is_reserved_after_all_nodes_know_it_and_never_loses_a_write(site):
    owner = site.nodes["n2"]

    def judge(words):
        assert owner.may_write
        if "--reserve" in words and f"--param-rk={owner.key:#x}" in words:
            assert site.reserving() == ["n1", "n2"]

    site.before_each_command(judge)
    site.type("protect")
    assert (site.disk.holder, site.disk.keys) == (owner.key, [owner.key])
    assert any("--preempt-abort" in line for line in owner.ran)
    assert {(root.etc / "web.env").read_text() for root in site.roots.values()} == {FILE}
    assert not site.type("protect").changed


def test_disk_that_a_pattern_has_left_without_its_reservation_is_reserved_after_the_upgrade(site):
    for root in site.roots.values():
        (root.etc / "web.env").write_text(f"{FILE}[DEFAULT]\naccept_differences = *\n")
        (root.var / "hb/tried-disks").mkdir(parents=True)
        (root.var / "hb/tried-disks/web").write_text("reserved\n")
    assert site.reserving() == []
    site.type("protect")
    assert (site.reserving(), site.disk.holder) == (["n1", "n2"], site.nodes["n2"].key)


def test_reinstalled_node_learns_the_outcome_without_a_second_trial(site):
    site.type("protect")
    forget_outcome(site.roots["n1"], "web")
    site.nodes["n1"].ran.clear()
    site.type("protect")
    assert site.reserving() == ["n1", "n2"]
    assert not any("--out" in line and "--readonly" not in line for line in site.nodes["n1"].ran)


@pytest.mark.parametrize(
    ("line", "nodes"), [("scsireserv = false", []), ("accept_late_writes = true", NODES)]
)
def test_only_a_stated_scsireserv_overrides_the_trial(site, line, nodes):
    site.type("protect")
    for root in site.roots.values():
        (root.etc / "web.env").write_text(FILE.replace("\n", f"\n{line}\n", 1))
    assert site.reserving() == list(nodes)


@pytest.mark.parametrize("is_started", [True, False])
def test_failed_trial_is_recorded_only_for_a_service_that_the_cluster_has_started(site, is_started):
    """The first `hbmgr on` refuses for as long as there is no outcome."""
    site.disk.knows_our_type = False
    site.is_started = is_started  # otherwise it is new, and only its unit is up
    with pytest.raises(Refused, match="stays unprotected"):
        site.type("protect", "--yes")
    assert site.outcomes() == [TrialOutcome.UNRESERVED if is_started else None] * 2


def test_file_without_nodes_is_not_protected_by_absent_fence_devices_and_gives_its_keys_back(
    site, monkeypatch
):
    for root in site.roots.values():
        (root.etc / "web.env").write_text(FILE.replace("nodes = n1 n2\n", ""))
    site.disk.knows_our_type = False
    with pytest.raises(Refused, match="stays unprotected"):
        site.type("protect")
    site.disk.knows_our_type = True
    site.type("protect")
    assert site.disk.holder == site.nodes["n2"].key
    site.nodes["n2"].power_cut()
    monkeypatch.setattr("opensvc_hb.admin.data.parts.query_status", lambda _root: {"services": {}})
    monkeypatch.setattr("opensvc_hb.cli.before_stop.node_name", lambda: "n1")
    site.type("remove")
    assert site.disk.keys == []


def test_disk_in_use_is_reserved_without_a_trial_write(site, monkeypatch):
    """The only harmless write has no blocks, and Linux's target accepts that from any node."""
    monkeypatch.setattr(driver("disk.scsireserv"), "refuses_write", lambda *_: False)
    site.type("protect")
    assert site.disk.holder == site.nodes["n2"].key


def test_spare_gets_the_line_that_only_the_owner_has(site):
    (site.roots["n2"].etc / "web.env").write_text(f"{FILE}scsireserv = true\n")
    site.type("protect")
    assert site.having("vg1\nscsireserv = true") == ["n1", "n2"]


def test_disk_that_cannot_abort_is_reserved_without_the_abort_after_an_explanation(site):
    site.disk.refused_options = {"--preempt-abort", "--param-aptpl"}
    assert "refuses to abort" in "".join(site.type("protect").output)
    (member,) = Loader(site.roots["n1"], "n1").service("web").reservations
    assert member.resource.options["no_preempt_abort"]


@pytest.mark.parametrize("fault", ["accepts writes", "cannot preempt", "cannot register"])
def test_disk_that_fails_the_trial_keeps_no_key_and_yes_accepts_no_risk(site, fault):
    if fault == "accepts writes":
        site.running = []  # a write is tried only on a disk that is not in use
        site.nodes["n2"].in_use = False
        site.disk.registrations.lets_write = lambda _nexus: True
    elif fault == "cannot preempt":
        site.disk.refused_options = {"--preempt", "--preempt-abort"}
    else:
        site.disk.refused_options = {"--register-ignore"}
    with pytest.raises(Refused, match="stays unprotected"):
        site.type("protect", "--yes")
    assert (site.disk.keys, site.reserving(), site.run.changed) == ([], [], False)


@pytest.mark.parametrize("user", ["another host", "the heartbeat", "shop", "each node", "further partition"])
def test_disk_with_another_user_is_not_tried(site, user):
    if user == "another host":
        start(Node(site.disk, "backup"))
    elif user == "the heartbeat":
        site.links = [
            replace(link, device="/dev/sda") for link in make_config("n1", ("dio",), nodes=tuple(NODES)).links
        ]
    elif user == "each node":
        (site.roots["n2"].etc / "web.env").write_text(f"{FILE}[vg#2]\nvgname = vg2\nalways_on = nodes\n")
    elif user == "shop":
        (site.roots["n1"].etc / "shop.env").write_text("[fs#1]\ndev = /dev/sda\n")
    else:
        (site.disk.sys / "devices/sda/sda2").mkdir()
        (site.disk.sys / "devices/sda/sda2/partition").write_text("2\n")
    generation = site.disk.registrations.generation
    with pytest.raises(Refused):
        site.type("protect")
    assert user in site.run.output[0]
    assert site.disk.registrations.generation == generation


def interrupt_at(site, number, error):
    changes = itertools.count(1)

    def gate(words):
        if "--out" in words and "--readonly" not in words and next(changes) == number:
            raise error

    site.before_each_command(gate)


@pytest.mark.parametrize("number", range(2, 7))
def test_interrupted_trial_leaves_no_key(site, number):
    interrupt_at(site, number, KeyboardInterrupt)
    with pytest.raises(StepsFailed, match="all steps were undone"):
        site.type("protect")
    assert (site.disk.keys, stored_plans(site.roots["n1"])) == ([], [])


@pytest.mark.parametrize("number", range(2, 9))
def test_killed_command_is_finished_by_the_words_of_its_finding(site, number):
    interrupt_at(site, number, Killed)
    with pytest.raises(Killed):
        site.type("protect")
    assert site.nodes["n2"].may_write
    assert [plan.command for plan in stored_plans(site.roots["n1"])] == [("protect", "web")]
    site.type("protect")
    key = site.nodes["n2"].key
    assert (site.disk.holder, site.disk.keys, stored_plans(site.roots["n1"])) == (key, [key], [])


@pytest.mark.parametrize("command", ["--read-keys", "--register", "--reserve", "--preempt-abort"])
def test_array_that_stalls_in_the_trial_is_reserved_with_the_abort(site, command):
    timeouts = []

    def stall_once(words):
        has_begun = bool(timeouts) or (site.disk.keys and command in words)
        if has_begun and len(timeouts) < 2:
            timeouts.append(words)
            raise TimedOutError("sg_persist did not end in time")

    site.before_each_command(stall_once)
    site.type("protect")
    assert len(timeouts) == 2
    assert site.outcomes() == [TrialOutcome.RESERVED] * 2


def test_disk_that_stops_answering_in_the_trial_is_named_with_the_cause(site, monkeypatch):
    trial = driver("disk.scsireserv").trial.__globals__["ReservationTrial"]
    monkeypatch.setitem(trial.outlast_stall.__globals__, "STALL_LIMIT_S", 0.0)

    def fail_after_registration(words):
        if site.disk.keys and "--in" in words:
            raise ActionError("sg_persist did not end in time")

    site.before_each_command(fail_after_registration)
    with pytest.raises(StepsFailed, match=r"does not answer: .*did not end in time"):
        site.type("protect")


def test_dry_run_registers_nothing(site):
    site.type("protect", "--dry-run")
    assert (site.disk.registrations.generation, site.having("true")) == (1, [])


@pytest.mark.parametrize(("is_virtual", "timeouts_s"), [(True, [60.0]), (False, [])])
def test_accepted_risk_is_in_the_file_and_lengthens_the_timeout_of_virtual_machines(
    site, monkeypatch, is_virtual, timeouts_s
):
    asked = []
    monkeypatch.setattr(
        protection_choice, "timeout_steps", lambda _session, seconds: asked.append(seconds) or []
    )
    site.seen["n2"]["service machine"] = {"value": is_virtual}
    site.disk.knows_our_type = False
    site.protect_on_terminal("accept\n\n")
    assert (site.having("accept_late_writes = true"), asked) == (["n1", "n2"], timeouts_s)


def test_enter_accepts_no_risk(site):
    site.disk.knows_our_type = False
    with pytest.raises(Refused, match="not answered"):
        site.protect_on_terminal("\n" * 5)
    assert (site.having("true"), site.run.changed) == ([], False)


def test_choice_to_ask_protects_the_disk_on_all_nodes(site):
    site.disk.knows_our_type = False
    site.protect_on_terminal("ask\n\n")
    assert [read_settings(root.hb).policies.takeover.value for root in site.roots.values()] == ["ask", "ask"]
    assert not site.type("protect").changed


def test_remove_takes_away_the_key_of_a_node_that_had_died(site, monkeypatch):
    site.type("protect")
    site.nodes["n2"].power_cut()
    site.nodes["n2"].log_in_anew()
    monkeypatch.setattr("opensvc_hb.admin.data.parts.query_status", lambda _root: {"services": {}})
    monkeypatch.setattr("opensvc_hb.cli.before_stop.node_name", lambda: "n1")
    site.type("remove")
    assert (site.disk.keys, site.outcomes()) == ([], [None, None])


@pytest.mark.parametrize(("is_reservable", "is_mounted"), [(True, False), (True, True), (False, False)])
def test_add_reserves_the_disk_where_it_can_and_succeeds_otherwise(
    tmp_path, monkeypatch, is_reservable, is_mounted
):
    site = Site(tmp_path, monkeypatch)
    site.disk.knows_our_type = is_reservable
    site.nodes["n1"].in_use = is_mounted
    mount = str(tmp_path / "data")

    def survey_disk(command, _change):
        command._mounted = [mount] * is_mounted
        return DiskSurvey({mount: DirStats(files=1)}, 1 << 30)

    monkeypatch.setattr(add.AddCommand, "_survey_disk", survey_disk)
    for name in NODES:
        site.seen[name] = {"disk": EXT4, "service judge": {"errors": []}}
    _, output = site.add("--disk", "/dev/vg1/lv1", "--mount", mount, "--kw", "vg#1.vgname=vg1")
    assert site.having("scsireserv") == []
    assert site.outcomes() == [TrialOutcome.RESERVED if is_reservable else TrialOutcome.UNRESERVED] * 2
    assert ("hbmgr protect web" in output) != is_reservable
    assert site.disk.keys == [site.nodes["n1"].key] * is_mounted
    has_spare_preempted = any("--preempt-abort" in line for line in site.nodes["n2"].ran)
    assert has_spare_preempted == (is_reservable and not is_mounted)
