"""A replica that may have gone back in time is compared before it counts, and replicas are verified."""

import json
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.agent import replica_care, replica_watch
from opensvc_hb.agent.replica_watch import ReplicaCheck
from opensvc_hb.agent.resource import Occasion, PersonNeededError, Severity
from opensvc_hb.cli.hbmgr import replica_commands
from opensvc_hb.errors import ActionError
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.selinux import LOAD_MODULE
from opensvc_hb.linux.storage.drbd_doubt import Doubt
from opensvc_hb.linux.storage.drbd_verification import DAY_S
from tests.unit.driver_loader import module
from tests.unit.drivers.storage import drbd_disk as drbd
from tests.unit.drivers.storage.drbd_disk import LOST, says

DRBDMETA = "drbdmeta 0 v08 /dev/sdb internal"
MARK = f"{DRBDMETA} set-gi ::::::0:0:1::0 --force"
ATTACH = "drbdsetup-84 attach 0 /dev/sdb /dev/sdb internal --fencing=resource-and-stonith"
FULL_RATE = "drbdsetup disk-options 0 --c-max-rate=1G"
SHA256 = "drbdadm -- --verify-alg=sha256 net-options web"
NO_ALGORITHM = "drbdadm -- --verify-alg= net-options web"
ABSENT = (10, "", "web: No such resource\n")
ALL_MARKED = {"out_of_sync": 196508}
RECONNECT = ["drbdadm disconnect web", "drbdadm connect web"]
CLEAN = "1:1:0:0:0:0:0"
DRBDMETA_9 = "drbdmeta 0 v09 /dev/sdb internal --node-id=1"
RATES_9 = "drbdsetup peer-device-options web 1 0 --c-min-rate=10M --c-max-rate=1G --c-fill-target=1M"
READ = "dd if=/dev/drbd0 of=/dev/null bs=4096 count=1 iflag=direct"
CRASHED_9 = "1:1:1:1:0:0:0:1:0:1:0:1"
CLEAN_9 = "1:0:0:0:1:0:0:0:0:1:0:1"
AHEAD = {**LOST, "peer": "Outdated"}
QUERIES = ("events2", "get-gi", "show", "apply-al", "dump", "adjust", "sh-ll-dev", "logdump")


class Node:
    """A node's DRBD, which says what the test tells it, and is polled once a second."""

    def __init__(self, disk):
        self.disk = disk
        self.now = 100.0
        self.answer = ABSENT
        self.next_answers = []
        self.generation = 0xA0
        self.flags = CLEAN
        self.dry_runs = {
            "get-gi": f"drbdsetup-84 get-gi 0\n{DRBDMETA} get-gi\n",
            "attach": f"{DRBDMETA} apply-al\n{ATTACH} --c-max-rate=1G --c-min-rate=10M\n",
        }
        self.dump = self.journal = ""
        self.modules = (0, "", "")
        self.may_yield = self.is_held = False
        self._changes = []
        self._links = 0
        disk.context = disk.context._replace(run=self._run)
        self._check = ReplicaCheck([disk], False, lambda: self.is_held, lambda: self.may_yield)

    def _run(self, argv, _limit_s):
        line = " ".join(argv)
        if "semodule" in argv:
            return CommandResult(tuple(argv), *self.modules)
        if "--dry-run" in argv and "dump" not in argv:
            return CommandResult(tuple(argv), 0, self.dry_runs[argv[2]], "")
        if not set(QUERIES) & set(argv):
            self._changes.append(line)
        if "events2" in argv:
            self.answer = self.next_answers.pop(0) if self.next_answers else self.answer
            return CommandResult(tuple(argv), *self.answer)
        if "adjust" in argv and self.answer is ABSENT:
            self.attach_by_hand(says(disk="Consistent", **LOST))
        outputs = {
            "get-gi": f"{self.generation:016X}{':0000000000000000' * 3}:{self.flags}\n",
            "dump": self.dump,
            "sh-ll-dev": "/dev/sdb\n",
            "logdump": self.journal,
        }
        return CommandResult(tuple(argv), 0, "".join(outputs.get(word, "") for word in argv), "")

    def attach_by_hand(self, answer):
        self._links += 1
        slaves = Path(self.disk.top, "sys/block/drbd0/slaves")
        slaves.mkdir(exist_ok=True)
        (slaves / f"link{self._links}").touch()
        self.answer = answer

    def boot(self, flags):
        for path in Path(self.disk.context.runtime).glob("*.examined"):
            path.unlink()
        self.answer = ABSENT
        self.flags = flags
        return self.disk.history.attach()

    def poll(self, answer, seconds=1):
        self.answer = answer
        for _ in range(seconds):
            self.now += 1
            report = json.loads(self._check()[1])
        return report

    def wait_for_note(self):
        self._check._cares[0].progress.thread.join()

    def changes(self):
        changes, self._changes = self._changes, []
        return changes

    def findings(self):
        return [each for each in self.disk.findings(Occasion.ROUND) if "verif" in each.text]


disk = drbd.disk


@pytest.fixture
def node(disk, monkeypatch):
    made = Node(disk)
    monkeypatch.setattr(replica_watch, "boottime", lambda: made.now)
    monkeypatch.setattr(module("disk.drbd"), "is_installed", lambda _program: True)
    monkeypatch.setattr(module("disk.drbd"), "CONNECT_WAIT_S", 0.01)
    monkeypatch.setattr(module("disk.drbd"), "SHORT_RESYNC_S", 0.0)
    return made


@pytest.fixture
def node_9(node):
    """The same node with DRBD 9."""
    version = Path(node.disk.top, "sys/module/drbd/version")
    version.parent.mkdir(parents=True)
    version.write_text("9.3.3\n")
    node.dry_runs = {
        "get-gi": f"drbdsetup get-gi web 1 0\n{DRBDMETA_9} get-gi\n",
        "peer-device-options": f"{RATES_9}\n",
    }
    return node


@pytest.mark.parametrize(
    "flags",
    [
        pytest.param("1:1:0:1:0:0:0", id="connected secondary"),
        pytest.param("1:1:1:1:0:0:0", id="connected primary"),
        pytest.param("1:1:1:0:0:1:0", id="primary without its peer"),
        pytest.param("1:1:0:0:0:0:1", id="crashed primary that has not met its peer"),
        pytest.param("1:1:0:0:1:0:0", id="marked, and never attached"),
    ],
)
def test_replica_that_was_in_use_is_marked_before_it_is_attached(node, flags):
    assert node.boot(flags) is Doubt.MARKED
    assert node.changes() == [MARK]


def test_clean_reboot_costs_no_comparison(node):
    assert node.boot(CLEAN) is Doubt.NONE
    node.generation += 16
    assert node.poll(says(peer_role="Primary"))["lacks"] == ""
    assert node.changes() == []


def journal(last, end="No magic number at block 9: end of journal."):
    commit = f"Found expected sequence {last}, type 2 (commit block) at block 8"
    return f"Journal starts at block 1, transaction 2\n{commit}\n{end}\n"


@pytest.mark.parametrize(
    ("found", "later_answer", "is_unusable"),
    [
        pytest.param(journal(120), says("Primary"), True, id="restored"),
        pytest.param("Journal starts at block 0, transaction 121\n", says(), True, id="restored and clean"),
        pytest.param(journal(139), says("Primary"), False, id="one transaction is no proof"),
        pytest.param(journal(150), says("Primary"), False, id="power cut"),
        pytest.param(journal(120, end=""), says("Primary"), False, id="truncated output"),
        pytest.param(journal(120), says(peer_role="Primary"), False, id="the peer has written since"),
    ],
)
def test_replica_behind_the_owners_note_is_marked_as_unusable(node, found, later_answer, is_unusable):
    node.attach_by_hand(says("Primary"))
    info = Path(node.disk.top, "proc/fs/jbd2/drbd0-8/info")
    info.parent.mkdir(parents=True)
    node.journal = journal(100)
    for commits in (10, 50):
        info.write_text(f"{commits} transactions (9 requested), each up to 2048 blocks\n")
        node.poll(says("Primary"), 5)
        node.wait_for_note()
    node.poll(later_answer)
    node.journal = found
    node.boot("1:1:1:1:0:0:0")
    assert node.changes() == [f"{DRBDMETA} set-gi ::::0:0:0:0:1:0:0 --force" if is_unusable else MARK]


def test_metadata_of_unknown_form_are_not_trusted(node):
    assert node.boot(f"{CLEAN}:0:0:0") is Doubt.UNMARKED
    assert node.changes() == []


def test_progress_is_shown_and_the_doubt_ends_with_the_last_block(node):
    node.boot("1:1:0:1:0:0:0")
    report = node.poll(says(disk="Inconsistent", replication="SyncTarget", out_of_sync=113000))
    assert "all blocks are compared (40 % are done)" in report["lacks"]
    assert node.poll(says())["condition"] == "replicated"
    assert node.poll(says(replication="VerifyT", out_of_sync=4))["lacks"] == ""


def test_idle_replica_that_drbd_calls_up_to_date_neither_starts_nor_yields_unasked(node):
    node.boot("1:1:1:1:0:0:0")
    node.changes()
    report = node.poll(says(**ALL_MARKED), 30)
    assert (bool(report["lacks"]), report["condition"]) == (True, "catching up")
    with pytest.raises(PersonNeededError, match="all blocks are compared"):
        node.disk.start()
    assert node.poll(says(**LOST, **ALL_MARKED))["lacks"], "the peer may already write on that word"
    assert node.changes() == []
    node.may_yield = True
    node.poll(says(**ALL_MARKED))
    assert node.changes() == ["drbdadm invalidate web"]


def test_replica_in_doubt_may_start_once_it_is_the_source(node):
    node.boot("1:1:1:1:0:0:0")
    assert node.poll(says(replication="SyncSource", peer="Inconsistent", **ALL_MARKED))["lacks"] == ""


@pytest.mark.parametrize(
    ("first", "then", "command"),
    [
        (says(disk="Inconsistent", replication="SyncTarget"), says(peer_role="Primary"), "invalidate"),
        (says("Primary", disk="Inconsistent", replication="SyncTarget"), says("Primary"), "invalidate"),
        (says("Primary", **{**LOST, "peer": "Outdated"}), says("Primary"), "invalidate-remote"),
        (says(**{**LOST, "peer": "Outdated"}), says(), "invalidate"),
    ],
)
def test_replica_that_was_attached_by_hand_is_compared_in_drbds_direction(node, first, then, command):
    node.boot(CLEAN)
    node.may_yield = True
    node.attach_by_hand(first)
    node.poll(first)
    node.poll(then)
    assert node.changes() == [f"drbdadm {command} web"]


def test_doubt_about_an_attachment_by_hand_survives_a_clean_reboot(node):
    node.boot(CLEAN)
    node.attach_by_hand(says())
    assert node.poll(says())["lacks"]
    assert node.boot(CLEAN) is Doubt.MARKED


def test_upgrade_causes_no_comparison(node):
    node.attach_by_hand(says())
    assert node.poll(says(peer_role="Primary"), 2)["lacks"] == ""
    assert node.changes() == []


@pytest.mark.parametrize(("generation", "changes"), [(0xA1, RECONNECT), (0xB1, [])])
def test_start_ends_the_generation_in_which_a_clean_snapshot_may_have_been_made(node, generation, changes):
    node.boot(CLEAN)
    node.poll(says())
    node.generation = generation
    node.disk.start()
    node.poll(says("Primary"), 2)
    assert node.changes() == ["drbdadm primary web", *changes]


def test_generation_of_a_parting_is_ended_after_a_resync_that_a_start_has_met(node):
    node.boot(CLEAN)
    node.poll(says("Primary", replication="SyncSource", peer="Inconsistent", out_of_sync=8))
    node.disk.start()
    assert node.changes() == ["drbdadm primary web"]
    node.poll(says("Primary"), 2)
    assert node.changes() == RECONNECT


def test_spare_is_not_reported_fit_until_it_has_ended_the_generation(node):
    node.boot("1:1:0:1:0:0:0")
    node.changes()
    node.next_answers = [says(peer_role="Primary")] * 2 + [says(disk="Outdated", **LOST)]
    assert node.poll(ABSENT)["lacks"] == "its data here are old"
    assert node.changes() == RECONNECT


def test_running_node_verifies_slowly_when_the_period_is_over(node, monkeypatch):
    node.attach_by_hand(says("Primary"))
    node.poll(says("Primary"), 2)
    later = time.time() + 30 * DAY_S + 1
    monkeypatch.setattr(time, "time", lambda: later)
    node.poll(says(peer_role="Primary"))
    assert node.changes() == []
    node.poll(says("Primary"))
    slow = "drbdsetup disk-options 0 --c-max-rate=20M"
    assert node.changes() == [SHA256, "drbdsetup verify 0 --start=0", slow]
    assert node.poll(says("Primary", replication="VerifyS"))["condition"] == "replicated"
    node.poll(says("Primary"))
    node.now += replica_care.VERIFY_RETRY_S
    node.poll(says("Primary"))
    assert node.changes() == [NO_ALGORITHM, FULL_RATE]


def test_verification_ends_with_the_default_rate_if_the_file_states_none(node):
    node.dry_runs["attach"] = ATTACH
    node.attach_by_hand(says(peer_role="Primary"))
    node.poll(says(peer_role="Primary", replication="VerifyT"))
    node.poll(says(peer_role="Primary"))
    assert node.changes() == [NO_ALGORITHM, "drbdsetup disk-options 0 --c-max-rate=100M"]


def test_difference_is_repaired_only_from_a_running_node_and_is_reported(node):
    node.attach_by_hand(says())
    node.poll(says(out_of_sync=8), 30)
    node.is_held = True
    node.poll(says("Primary", out_of_sync=8), 30)
    assert (node.changes(), node.findings()) == ([], [])
    node.is_held = False
    node.poll(says("Primary", out_of_sync=8), 4)
    assert node.changes() == RECONNECT
    [finding] = node.findings()
    assert (finding.severity, finding.cause[:14]) == (Severity.WARNING, "8 KiB differed")
    node.poll(says("Primary", replication="VerifyS"))
    node.poll(says("Primary"))
    assert node.findings() == []


def test_service_that_says_no_is_never_verified(node, monkeypatch):
    node.disk.options = {**node.disk.options, "verify_days": 0}
    node = Node(node.disk)
    node.attach_by_hand(says("Primary"))
    node.poll(says("Primary"), 2)
    later = time.time() + 300 * DAY_S
    monkeypatch.setattr(time, "time", lambda: later)
    node.poll(says("Primary"), 2)
    assert (node.changes(), node.findings()) == ([], [])


@pytest.mark.parametrize(
    ("enforce", "answer", "fixes"),
    [
        ("1", (0, "drbd\nopensvc_hb\n", ""), []),
        ("1", (0, "drbd\n", ""), [LOAD_MODULE]),
        ("1", (1, "", "semodule: Could not access policy store\n"), ["hbmgr guard test"]),
        ("0", (0, "drbd\n", ""), []),
    ],
)
def test_enforcing_selinux_without_our_module_is_a_doubt(node, enforce, answer, fixes):
    Path(node.disk.top, "sys/fs/selinux").mkdir(parents=True)
    Path(node.disk.top, "sys/fs/selinux/enforce").write_text(enforce)
    node.answer = says()
    node.modules = answer
    doubts = [each for each in node.disk.findings(Occasion.ROUND) if each.severity is Severity.UNKNOWN]
    assert [doubt.fix for doubt in doubts] == fixes


def verify(node, monkeypatch, *answers):
    monkeypatch.setattr(replica_commands, "POLL_S", 0.0)
    monkeypatch.setattr(replica_commands, "REPAIR_BEGINS_WITHIN_S", 0.01)
    node.next_answers = list(answers)
    return replica_commands._verify(SimpleNamespace(format="json"), node.disk)


@pytest.mark.parametrize(("stated", "used"), [("crc32c", "sha256"), ("sha512", "sha512")])
def test_command_verifies_with_a_strong_checksum_and_waits_for_the_repair(node, monkeypatch, stated, used):
    node.dump = f"    verify-alg {stated};"
    answers = (says(), says(replication="VerifyS"), says(out_of_sync=8), says())
    assert verify(node, monkeypatch, *answers) == 8
    before, after = (f"drbdadm -- --verify-alg={name} net-options web" for name in (used, stated))
    assert node.changes() == [before, "drbdsetup verify 0 --start=0", FULL_RATE, after, FULL_RATE]


@pytest.mark.parametrize(
    ("last_answer", "words"),
    [(says(**LOST), "is not verified"), (says(out_of_sync=8), "8 KiB of web differ")],
)
def test_command_fails_if_the_verification_or_the_repair_does_not_end(node, monkeypatch, last_answer, words):
    with pytest.raises(ActionError, match=words):
        verify(node, monkeypatch, says(), says(replication="VerifyS"), last_answer)


def test_absent_resource_is_left_to_the_watcher_unless_a_person_asks(node):
    def is_reported(occasion):
        return any("replica attach" in finding.text for finding in node.disk.findings(occasion))

    assert (is_reported(Occasion.ROUND), is_reported(Occasion.CHECK)) == (False, True)


@pytest.mark.parametrize(
    ("flags", "is_marked"),
    [
        pytest.param("1:1:1:0:0:1:0:1:0:1:0:1", True, id="connected secondary"),
        pytest.param(CRASHED_9, True, id="connected primary"),
        pytest.param("1:1:0:0:0:0:0:1:0:1:0:1", True, id="connected, without a primary"),
        pytest.param("1:1:0:0:1:0:0:0:0:1:1:1", True, id="marked, and never attached"),
        pytest.param(CLEAN_9, False, id="stopped cleanly"),
    ],
)
def test_metadata_of_drbd_9_are_examined(node_9, flags, is_marked):
    assert node_9.boot(flags) is (Doubt.UNCONFIRMED if is_marked else Doubt.NONE)
    assert node_9.changes() == [f"{DRBDMETA_9} set-gi ::::::0:0::::0:::1: --force"] * is_marked


def test_replicas_are_compared_although_drbd_9_has_dropped_the_marks(node_9):
    """It does that when both return from a power cut."""
    node_9.boot(CRASHED_9)
    node_9.changes()
    node_9.poll(says(disk="Consistent", **LOST, **ALL_MARKED))
    assert node_9.poll(says(out_of_sync=0), 3)["lacks"]
    node_9.poll(says(disk="Inconsistent", replication="SyncTarget", out_of_sync=4))
    assert node_9.poll(says(out_of_sync=0))["lacks"], "a short resync has compared nothing"
    assert node_9.changes() == []
    node_9.may_yield = True
    node_9.poll(says(out_of_sync=0))
    assert node_9.changes() == ["drbdadm invalidate web"]


def test_doubt_that_drbd_9_may_have_dropped_survives_a_clean_reboot(node_9):
    node_9.boot(CRASHED_9)
    node_9.poll(says(out_of_sync=0))
    assert node_9.boot(CLEAN_9) is Doubt.UNCONFIRMED


@pytest.mark.parametrize(
    "resync",
    [
        says(disk="Inconsistent", replication="SyncTarget", **ALL_MARKED),
        says(peer="Inconsistent", replication="SyncSource", **ALL_MARKED),
    ],
)
def test_comparison_that_drbd_9_has_made_is_not_repeated(node_9, resync):
    node_9.boot(CRASHED_9)
    node_9.changes()
    node_9.may_yield = True
    node_9.poll(resync)
    assert node_9.poll(says(out_of_sync=0), 2)["lacks"] == ""
    assert node_9.changes() == []


def test_secondary_of_drbd_9_leaves_a_repair_to_the_primary(node_9):
    node_9.attach_by_hand(says())
    node_9.poll(says(peer_role="Primary", out_of_sync=8), 30)
    assert node_9.changes() == []


def test_lone_primary_of_drbd_9_begins_a_generation_without_waiting_for_a_request(node_9):
    node_9.attach_by_hand(says("Primary"))
    node_9.poll(says("Primary", **LOST), 2)
    assert node_9.changes() == [], "a read would hang while writes are suspended"
    for _parting in range(2):
        node_9.poll(says("Primary", **AHEAD), 2)
        assert node_9.changes() == [READ]
        node_9.poll(says("Primary"))


def test_reconnection_of_drbd_9_includes_a_request(node_9):
    node_9.answer = says("Primary", **AHEAD)
    node_9.disk.history.reconnect()
    assert node_9.changes() == ["drbdadm disconnect web", READ, "drbdadm connect web"]


def test_drbd_9_verifies_and_limits_the_rate_for_its_peer(node_9, monkeypatch):
    node_9.attach_by_hand(says("Primary"))
    node_9.poll(says("Primary"))
    later = time.time() + 30 * DAY_S + 1
    monkeypatch.setattr(time, "time", lambda: later)
    node_9.poll(says("Primary"))
    slow = "drbdadm -- --c-max-rate=20M peer-device-options web"
    assert node_9.changes() == [SHA256, "drbdadm -- --start=0 verify web", slow]
    node_9.poll(says("Primary"))
    assert node_9.changes() == [NO_ALGORITHM, f"{RATES_9} --set-defaults"]
