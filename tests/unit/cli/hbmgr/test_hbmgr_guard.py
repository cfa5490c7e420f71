"""`hbmgr guard test`: every guard is tested, nothing is changed, and each failure names its remedy."""

import json
import os
import re
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.cluster import discovery
from opensvc_hb.agent.resource import Concern, Resource, Status
from opensvc_hb.cli.hbmgr.check import guard_lease, guards
from opensvc_hb.cli.hbmgr.check.guard_result import GuardResult, GuardVerdict
from opensvc_hb.cli.hbmgr.check.guard_test import result_lines
from opensvc_hb.cli.hbmgr.check.guards import GuardStep, check_watchdog
from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.daemon.configuration import self_check
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.errors import NotFound
from opensvc_hb.fencing.power import PowerState
from opensvc_hb.guardian.watchdog import Facts
from opensvc_hb.guardian.watchdog_holder import Holder, holder_of
from opensvc_hb.links.cluster_files import read_monitor
from opensvc_hb.links.wire import keyring as keys
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES
from opensvc_hb.node.paths import Root
from tests.links_builders import make_slot

NETWORKS = "n1 unicast lo 127.0.0.1 5001 10\nn2 unicast lo 127.0.0.1 5002 10\n"
NODES = ("n1", "n2")
NO_ROUTE = PowerState(
    False, "fence#1 (fence_card): no route", is_known=False, failures={"fence#1 (fence_card)": "no route"}
)
NO_IP = "hb.conf:1: fence#1: ip is missing"
SAYS_ON = PowerState(
    False, "fence#1 (fence_card) says that it is on", is_on=True, says={"fence#1 (fence_card)": False}
)
SAYS_OFF = PowerState(True, "fence#1 (fence_card) says that it is off", says={"fence#1 (fence_card)": True})
NEVER = (
    "never tried with --off: it is not known whether it really powers n2 off, or how long that takes "
    "(docs/2-setup/fencing.md)"
)


class Node:
    """A node without a daemon, as its files and one disk make it."""

    def __init__(self, top, monkeypatch, capsys):
        self.root = Root(top)
        self.disk = top / "disk"
        self._capsys = capsys
        self.root.hb.mkdir(parents=True)
        (self.root.hb / "nodes").write_text("n1\nn2\n")
        (self.root.hb / "monitor").write_text(NETWORKS)
        monkeypatch.setenv("OSVC_ROOT", str(top))
        monkeypatch.setenv("OSVC_NODENAME", "n1")
        run(["keygen"])
        self._capsys.readouterr()

    def share_a_disk(self, *writers):
        """Both nodes have a slot there; these have written theirs."""
        lines = "".join(f"{node} disk {self.disk} {16 * at} 10\n" for at, node in enumerate(NODES))
        (self.root.hb / "monitor").write_text(NETWORKS + lines)
        keyring = keys.read(self.root.hb / "key")
        content = bytearray(64 * BLOCK_BYTES)
        for link in read_monitor(self.root.hb / "monitor", NODES):
            if link.type.is_disk and link.node in writers:
                slot = make_slot(link, keyring=keyring, sender=link.node)
                start = int(link.address) * BLOCK_BYTES
                content[start : start + len(slot)] = slot
        self.disk.write_bytes(content)

    def conf(self, text):
        """Write hb.conf."""
        (self.root.hb / "hb.conf").write_text(text)

    def files(self):
        """All that is below the root, with its content and its times."""
        found = [path for path in self.root.top.rglob("*") if path.is_file()]
        return {path: (path.read_bytes(), path.stat().st_mtime_ns) for path in found}

    def test(self, *words):
        """Exit code and output of the command."""
        code = run(["guard", "test", *words])
        return int(code), self._capsys.readouterr().out

    def guards(self):
        """Exit code, and each guard by its kind."""
        code, out = self.test("--format", "json")
        document = json.loads(out)
        assert document["ok"] is (code == 0)
        return code, {each["guard"]: each for each in document["guards"]}


@pytest.fixture
def node(tmp_path, monkeypatch, capsys):
    return Node(tmp_path, monkeypatch, capsys)


def test_guard_test_warns_once_if_cluster_has_neither_lease_nor_fencing(node):
    code, out = node.test()
    assert code == 1
    assert out.startswith(
        "no guard: if every link is cut while the nodes live, more than one starts the services"
    )
    assert "docs/1-plan/safety.md" in out
    assert "not configured" not in out
    code, found = node.guards()
    assert (code, list(found)) == (1, ["daemon"])


def test_lease_check_passes_without_writing_anything(node):
    node.share_a_disk(*NODES)
    before = node.files()
    code, found = node.guards()
    assert found["lease"]["verdict"] == "would pass"
    assert found["lease"]["limit_s"] == 5.0
    assert "no daemon answers here" in found["lease"]["text"]
    assert {found[kind]["verdict"] for kind in ("device", "disks", "watchdog")} == {"not configured"}
    assert (code, found["daemon"]["next"]) == (1, ["systemctl start opensvc-hb"]), "nobody would claim it"
    assert node.files() == before


def test_lease_check_is_inconclusive_if_disk_heartbeat_was_never_written(node):
    node.share_a_disk("n1")
    code, found = node.guards()
    assert (code, found["lease"]["verdict"]) == (1, "cannot answer")
    assert found["lease"]["text"] == "the heartbeat area of n2: never written"
    assert found["lease"]["next"][0].startswith("start the daemon on n2")
    node.disk.unlink()
    code, found = node.guards()
    assert (code, found["lease"]["text"]) == (1, f"{node.disk} cannot be opened: No such file or directory")


@pytest.mark.slow
def test_lease_check_judges_write_access_to_disk_by_last_write_of_daemon(node, monkeypatch):
    node.share_a_disk(*NODES)
    ids = [link.id for link in read_monitor(node.root.hb / "monitor", NODES) if link.type.is_disk]

    def daemon_says(status, error="", known=True, liveness="unknown"):
        links = [
            {"id": link if known else "another", "status": status, "age_s": 0.3, "last_error": error}
            for link in ids
        ]
        reply = {"ok": True, "status": {"links": links, "peers": {"n2": {"liveness": liveness}}}}
        monkeypatch.setattr(guards, "ask_daemon", lambda *_words: reply)
        return node.guards()[1]["lease"]

    assert "n1 wrote 0.3 s ago, n2 wrote 0.3 s ago" in daemon_says("UP")["text"]
    assert node.test()[0] == 0
    broken = daemon_says("DOWN", "Input/output error")
    assert (broken["verdict"], "Input/output error" in broken["text"]) == ("cannot answer", True)
    assert daemon_says("UP", known=False)["next"] == ["hbmgr reload"]
    elsewhere = daemon_says("DOWN", liveness="alive")
    assert elsewhere["text"].startswith("n2 is heard, and does not write here")
    assert elsewhere["next"] == ["hbmgr guard test, on n2"]


def test_lease_check_gives_up_on_hung_disk_after_timeout(node, monkeypatch):
    node.share_a_disk(*NODES)
    monkeypatch.setattr(guards, "SLACK_S", 0.1)
    monkeypatch.setattr(guard_lease, "CLAIM_ANSWER_SHARE", 0.02)
    monkeypatch.setattr(guard_lease, "CLAIM_ANSWER_MIN_S", 0.1)

    def hangs(*_words):
        import time

        time.sleep(600)

    monkeypatch.setattr(guards, "check_lease", hangs)
    code, found = node.guards()
    assert (code, found["lease"]["text"]) == (1, "no answer within 0.3 s")
    assert "watchdog" in found


@pytest.mark.parametrize(
    ("power", "is_heard", "verdict", "text"),
    [
        (SAYS_ON, True, "PASSES", f"n2 is on; {NEVER}"),
        (SAYS_OFF, False, "PASSES", f"n2 is off; {NEVER}"),
        (
            SAYS_OFF,
            True,
            "FAILS",
            "it reports n2 as off, but that node is heard: check the plug, address and name",
        ),
        (NO_ROUTE, True, "FAILS", "no route"),
        (PowerState(False, NO_IP, is_known=False), True, "FAILS", NO_IP),
    ],
)
def test_fence_device_that_reports_live_node_as_off_fails_check(
    node, monkeypatch, power, is_heard, verdict, text
):
    """Such a device controls the outlet of another machine."""
    node.conf("[fence#1]\nnode = n2\nagent = fence_card\nwithin = 7\n[fence#2]\nnode = n1\ncommand = /off\n")
    asked = []

    def perform(do, devices):
        asked.append((do, [device.node for device in devices]))
        return power

    monkeypatch.setattr(guards, "is_still_heard", lambda _heard_at: is_heard)
    monkeypatch.setattr(guards, "perform", perform)
    _, found = node.guards()
    assert asked == [("check", ["n2"])], "its own devices are the other node's affair, and none is switched"
    assert (found["device"]["verdict"], found["device"]["text"]) == (GuardVerdict[verdict].value, text)
    assert found["device"]["limit_s"] == 7
    assert bool(found["device"]["next"]) is (verdict == "FAILS")


def test_guard_test_command_never_runs_or_suggests_running_custom_fence_command(node, monkeypatch):
    """That command can only power a node off, and an operator may type what the output suggests."""
    monkeypatch.setattr(guards, "ask_daemon", lambda *_words: {"ok": True, "status": {"peers": {}}})
    ran = node.root.top / "ran"
    command = node.root.top / "off"
    command.write_text(f"#!/bin/sh\ntouch {ran}\n")
    command.chmod(0o755)
    node.conf(f"[fence#1]\nnode = n2\ncommand = {command}\n[fence#2]\nnode = n1\ncommand = {command}\n")
    code, out = node.test()
    assert (code, f"the command is there; {NEVER}" in " ".join(out.split())) == (0, True)
    assert "fence test" not in out
    assert not ran.exists()


def test_guard_test_command_lists_pre_start_check_script_but_does_not_run_it(node):
    ran, script = node.root.top / "ran", node.root.top / "ask"
    script.write_text(f"#!/bin/sh\ntouch {ran}\n")
    script.chmod(0o755)
    launcher = "/etc/init.d/web"
    (node.root.hb / "services").write_text(
        f"web {launcher} n1 n2 {script}\nmail {launcher} n1 n2 /bin/true\n"
    )
    _, found = node.guards()
    assert (found["script"]["name"], found["script"]["verdict"]) == ("check script of web", "would pass")
    script.unlink()
    _, found = node.guards()
    assert "does not exist on this node, so the service would not start" in found["script"]["text"]
    assert found["script"]["next"] == [f"see {node.root.hb}/services:1"]
    assert not ran.exists()


def test_invalid_arguments_and_files_give_one_line_error(node, capsys):
    with pytest.raises(NotFound, match=r"web: no such service here \(have none\)"):
        run(["guard", "test", "web"])
    node.conf("[fence#1]\nnode = n3\ncommand = /off\n")
    with pytest.raises(guards.HbError, match="'n3' is no node") as refused:
        run(["guard", "test"])
    assert (refused.value.exit_code, len(str(refused.value).splitlines())) == (6, 1)


class Reserving(Resource):
    """The reservation of a service's disks, as its driver tells of it."""

    label = "/dev/sdb"

    def __init__(self, messages=(), concerns=(), status=Status.DOWN):
        super().__init__("fs#1pr", {}, None)
        self.messages, self._messages, self._concerns, self._status = [], messages, concerns, status

    def status(self):
        self.messages.extend(self._messages)
        return self._status

    def concerns(self):
        return self._concerns


@pytest.mark.parametrize(
    ("resource", "shown"),
    [
        (Reserving(["/dev/sdb is reserved by n2 (key 0x1)"]), (True, "/dev/sdb is reserved by n2 (key 0x1)")),
        (Reserving(concerns=("advice",)), (True, "/dev/sdb is reserved by nobody")),
        (
            Reserving(concerns=(Concern("/dev/vdb (virtio) takes no reservations", prevents=True),)),
            (False, "they cannot be reserved, so the service would not start here"),
        ),
        (Reserving(status=Status.NA), (False, "none of them is found here")),
    ],
)
def test_scsi_reservation_check_reports_holder_of_each_disk(resource, shown):
    service = SimpleNamespace(reservations=[SimpleNamespace(resource=resource)])
    found = guards.check_disks(SimpleNamespace(service=lambda _name: service), "web")
    assert (found.verdict is GuardVerdict.PASSES, found.text) == shown
    assert bool(found.next_steps) is (found.verdict is GuardVerdict.FAILS)


@pytest.mark.parametrize(
    ("facts", "holder", "runs_here", "is_well", "message"),
    [
        (Facts(min_timeout_s=1), Holder(7, "python3", True), True, True, "the guardian has it"),
        (Facts(min_timeout_s=1), None, False, True, "opens it when a service starts here"),
        (Facts(min_timeout_s=1), None, True, False, "the guardian does not have /dev/watchdog open"),
        (Facts(min_timeout_s=1), Holder(1, "systemd"), True, False, "systemd (process 1) has /dev/watchdog"),
        (Facts(exists=False), None, False, False, "there is no such device"),
        (Facts(min_timeout_s=30), None, False, False, "too long for a timeout of 10 s"),
    ],
)
def test_watchdog_check_does_not_open_watchdog_device(facts, holder, runs_here, is_well, message):
    ask = (lambda _path: facts, lambda _path, _facts: holder)
    shown = check_watchdog("/dev/watchdog", 10.0, Root(Path("/")), *ask, runs_here)
    assert (shown.verdict is GuardVerdict.PASSES, message in shown.text) == (is_well, True)
    assert bool(shown.next_steps) is not is_well


def test_process_holding_device_open_is_reported_with_pid_and_name(tmp_path):
    device = tmp_path / "watchdog"
    device.touch()
    assert holder_of(str(device), Facts()) is None
    with device.open():
        assert holder_of(str(device), Facts()).pid == os.getpid()
    assert holder_of(str(device), Facts()) is None


def test_daemon_setup_and_guard_test_name_the_same_holder_of_the_watchdog(tmp_path, monkeypatch):
    device = tmp_path / "watchdog"
    device.touch()
    facts = Facts(min_timeout_s=1)
    for module in (self_check, discovery):
        monkeypatch.setattr(module, "read_facts", lambda _device: facts)
    monkeypatch.setattr(discovery, "_is_whole_machine", lambda _root: True)
    settings = Settings(watchdog=str(device))
    config = SimpleNamespace(nodes=("n1", "n2"), longest_timeout_s=10.0)
    root = Root(Path("/"))
    assert [finding.id for finding in self_check.watchdog_findings(settings, config)] == ["advice"]
    with device.open():
        [finding] = self_check.watchdog_findings(settings, config)
        problem = check_watchdog(str(device), 10.0, root, lambda _device: facts).text
        assert f"(process {os.getpid()})" in problem
        assert (finding.id, problem in finding.facts["reason"]) == ("needs-repair", True)
        assert problem in discovery.watchdog_use(root, settings)
        assert discovery.free_watchdog(root, settings) is None


def test_result_line_is_wrapped_to_fit_narrow_screen():
    guard = GuardStep("device", "fence#n2 (fence_ipmilan)", lambda: None, 60.0)
    look = GuardResult(
        GuardVerdict.FAILS, "no route to 192.0.2.101, which is its address here", ("see hb.conf:4",)
    )
    assert result_lines(guard, look, 3.21) == [
        "cannot answer   fence#n2 (fence_ipmilan): no route to 192.0.2.101, which is its",
        "                address here (took 3.2 s, limit 60 s)",
        "            --> see hb.conf:4",
    ]
    assert not any(re.search(r"\N{NO-BREAK SPACE}", line) for line in result_lines(guard, look, 3.21))


def test_disk_names_and_commands_are_not_wrapped_on_narrow_screen():
    disk = "/dev/disk/by-id/scsi-36001405abcdef0123456789"
    look = GuardResult(
        GuardVerdict.FAILS, "no such file", (f"lsblk {disk}", "see whether its cable is plugged in")
    )
    assert result_lines(GuardStep("lease", f"lease, disk {disk}", lambda: None), look, 0.0, 50) == [
        "cannot answer   lease, disk",
        f"                {disk}:",
        "                no such file",
        f"            --> lsblk {disk}",
        "            --> see whether its cable is plugged",
        "                in",
    ]
