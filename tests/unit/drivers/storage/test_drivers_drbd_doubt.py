"""A replica that may have gone back in time is compared before it counts, and replicas are verified."""

import json
import os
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
from opensvc_hb.linux.storage import drbd_doubt
from opensvc_hb.linux.storage.drbd_doubt import Doubt
from opensvc_hb.linux.storage.drbd_stamp import NOT_READ, YIELDED
from opensvc_hb.linux.storage.drbd_verification import DAY_S
from opensvc_hb.linux.storage.log_stamp import Position, Stamp
from opensvc_hb.node.state_file import StateFile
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
STANDALONE = says(**{**LOST, "connection": "StandAlone"})
QUERIES = ("events2", "get-gi", "show", "apply-al", "dump", "adjust", "sh-ll-dev")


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
        self.dump = ""
        self.parent = 0
        self.stamp = None
        self.modules = (0, "", "")
        self.may_yield = self.is_held = self.is_off = False
        self.peer_word = ""
        self._changes = []
        self._links = 0
        disk.context = disk.context._replace(run=self._run)
        self._check = ReplicaCheck([disk], False, self._orders)

    def _orders(self):
        return replica_care.ReplicaOrders(self.is_held, self.is_off, self.may_yield, self.peer_word)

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
            "get-gi": f"{self.generation:016X}:{self.parent:016X}{':0000000000000000' * 2}:{self.flags}\n",
            "dump": self.dump,
            "sh-ll-dev": "/dev/sdb\n",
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
            care = self._check._cares[0]
            for thread in (care.stamps.thread, care.growth_thread):
                if thread.is_alive():
                    thread.join()
        return report

    def changes(self):
        changes, self._changes = self._changes, []
        return changes

    def findings(self):
        return [each for each in self.disk.findings(Occasion.ROUND) if "verif" in each.text]


disk = drbd.disk


@pytest.fixture
def node(disk, monkeypatch):
    made = Node(disk)
    monkeypatch.setattr(drbd_doubt, "read_stamp", lambda _device: made.stamp)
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


def test_clean_reboot_costs_no_comparison_and_ends_the_generation_of_the_lone_primary(node):
    assert node.boot(CLEAN) is Doubt.NONE
    node.generation += 16
    assert node.poll(says(peer_role="Primary"))["lacks"] == ""
    assert node.changes() == RECONNECT
    node.poll(says(disk="Outdated", **LOST), 3)
    node.generation += 16
    node.poll(says(peer_role="Primary"), 3)
    assert node.changes() == [], "a reconnection of our own causes no further one"


def at(transaction):
    return Stamp("0000abcd", (Position(transaction - 1, transaction),))


def word(transaction, generation=0xA0):
    return f"{generation:X}:{at(transaction)}"


def lose_power(node, found=150, noted=140, flags="1:1:0:1:0:0:0"):
    """Return the doubt after the boot of a node whose daemon has last noted that transaction."""
    node.attach_by_hand(says(peer_role="Primary"))
    node.stamp = at(noted)
    node.poll(says(peer_role="Primary"), 11)
    node.stamp = at(found)
    doubt = node.boot(flags)
    node.poll(says(disk="Consistent", **LOST))
    node.marks = node.changes()
    return doubt


@pytest.mark.parametrize(
    ("found", "doubt", "setting"),
    [(139, Doubt.MARKED, "::::0:0:0:0:1:0:0"), (140, Doubt.UNPROVEN, "::::::0:0:::0")],
)
def test_replica_behind_its_nodes_note_is_marked_as_unusable(node, found, doubt, setting):
    assert lose_power(node, found) is doubt
    assert node.marks == [f"{DRBDMETA} set-gi {setting} --force"]


def test_note_of_the_last_release_is_neither_a_proof_nor_a_restore(node):
    StateFile(node.disk.history.folder / "reached", str).write("900")
    node.stamp = at(150)
    assert node.boot("1:1:1:1:0:0:0") is Doubt.MARKED
    assert node.changes() == [MARK]


def test_disk_that_loses_its_newest_writes_has_not_gone_back(node):
    node.attach_by_hand(says("Primary"))
    for transaction in (100, 200):
        node.stamp = at(transaction)
        node.poll(says("Primary"), 5)
    node.stamp = at(190)
    assert node.boot("1:1:1:1:0:0:0") is Doubt.UNPROVEN


@pytest.mark.parametrize("peers", [149, 150, 151])
def test_stamps_that_agree_end_the_doubt_and_a_slow_verification_follows(node, peers):
    lose_power(node)
    node.generation += 16
    node.peer_word = NOT_READ
    report = node.poll(says(peer_role="Primary"), 30)
    assert (report["stamps"], node.changes()) == (word(150), [])
    assert "stamps" in report["lacks"]
    node.peer_word = word(peers)
    assert node.poll(says(peer_role="Primary"))["lacks"] == ""
    assert node.changes() == RECONNECT
    node.poll(says(peer_role="Primary"), 62)
    assert "drbdsetup verify 0 --start=0" in node.changes()
    node.poll(says(peer_role="Primary"))
    assert not node.disk.history.unverified.exists()


@pytest.mark.parametrize(
    ("peer_word", "seconds"),
    [
        pytest.param(word(152), 1, id="restored"),
        pytest.param(word(148), 1, id="the primary was restored, and has started alone"),
        pytest.param(word(150, 0xC0), 1, id="another generation"),
        pytest.param(word(150).replace("abcd", "dcba"), 1, id="another file system"),
        pytest.param("", 1, id="an older release"),
        pytest.param(NOT_READ, 61, id="no word"),
    ],
)
def test_all_blocks_are_compared_unless_the_stamps_agree(node, peer_word, seconds):
    lose_power(node)
    node.generation += 16
    node.peer_word = peer_word
    assert node.poll(says(peer_role="Primary"), seconds)["lacks"]
    assert node.changes() == ["drbdadm invalidate web"]
    assert node.poll(says(disk="Inconsistent", replication="SyncTarget", **ALL_MARKED))["stamps"] == YIELDED


def test_second_power_cut_keeps_the_proof_only_if_no_resync_has_renewed_the_stamp(node):
    lose_power(node)
    assert node.boot(CLEAN) is Doubt.UNPROVEN
    node.generation += 16
    node.stamp = at(900)
    assert node.boot(CLEAN) is Doubt.MARKED


def test_doubt_that_a_full_root_disk_cannot_keep_is_marked_on_the_replica(node, monkeypatch):
    lose_power(node)
    node.peer_word = word(150)
    node.poll(says())
    monkeypatch.setattr(StateFile, "try_write", lambda *_: None)
    assert node.boot("1:1:0:1:0:0:0") is Doubt.MARKED


@pytest.mark.parametrize("has_new_daemon", [False, True])
def test_stamp_that_stands_still_while_the_data_change_proves_nothing(node, has_new_daemon):
    node.attach_by_hand(says("Primary"))
    node.stamp = at(100)
    for written in range(15):
        status, text, error = says("Primary")
        node.poll((status, text.replace("read:0", f"written:{written}"), error), 5)
    if has_new_daemon:
        Node(node.disk).poll(says("Primary"), 11)
        node.disk.context = node.disk.context._replace(run=node._run)
    assert node.boot("1:1:1:1:0:0:0") is Doubt.MARKED


@pytest.mark.parametrize(("parent", "doubt"), [(0xA0, Doubt.UNPROVEN), (0x90, Doubt.MARKED)])
def test_survivor_tells_its_stamp_of_the_parting_also_after_its_own_power_cut(node, parent, doubt):
    node.attach_by_hand(says("Primary"))
    node.stamp = at(150)
    node.poll(says("Primary"))
    assert node.poll(says("Primary", **LOST))["stamps"] == word(150)
    node.generation, node.parent, node.stamp = 0xB0, parent, at(900)
    assert node.poll(says("Primary", **AHEAD), 9)["stamps"] == word(150)
    assert node.boot("1:1:1:0:0:1:0") is doubt


@pytest.mark.parametrize(
    ("peers", "may_yield", "may_start", "changes"),
    [
        pytest.param(160, False, False, ["drbdadm invalidate web"], id="the last owner was restored"),
        pytest.param(151, True, False, [], id="only the peer has the last write"),
        pytest.param(150, True, True, [], id="equal"),
        pytest.param(149, True, True, [], id="only this node has the last write"),
        pytest.param(120, True, False, [], id="the peer was restored"),
    ],
)
def test_stamps_choose_the_replica_after_both_lose_power(node, peers, may_yield, may_start, changes):
    lose_power(node)
    node.peer_word = word(peers)
    node.may_yield = may_yield
    assert (node.poll(says())["lacks"] == "", node.changes()) == (may_start, changes)


def test_two_replicas_in_doubt_never_wait_for_each_other(node):
    """The newer replica has no proof, so it starts nothing before the older one yields."""
    node.stamp = at(151)
    assert node.boot("1:1:1:1:0:0:0") is Doubt.MARKED
    node.peer_word = word(150)
    newer_word = node.poll(says(**ALL_MARKED))["stamps"]
    assert node.changes() == [MARK]

    node.disk.history.forget()
    assert lose_power(node, 150) is Doubt.UNPROVEN
    node.peer_word = newer_word
    node.poll(says())
    assert node.changes() == ["drbdadm invalidate web"]


@pytest.mark.parametrize("roles", [{"role": "Primary"}, {"peer_role": "Primary"}])
def test_blocks_that_were_under_way_in_a_power_cut_are_copied_without_a_warning(node, roles):
    lose_power(node, flags="1:1:1:1:0:0:0")
    node.peer_word = word(150)
    assert node.poll(says(out_of_sync=8192))["lacks"] == ""
    node.poll(says(out_of_sync=8192, **roles))
    assert (node.changes(), node.findings()) == (RECONNECT, [])


def test_no_verification_begins_before_the_other_daemon_could_end_its_doubt(node):
    lose_power(node)
    node.peer_word = word(150)
    node.poll(says("Primary"), 2)
    node.peer_word = NOT_READ
    node.poll(says("Primary"), 120)
    node.peer_word = word(150)
    node.poll(says("Primary"), 30)
    assert node.changes() == RECONNECT
    node.poll(says("Primary"), 32)
    assert "drbdsetup verify 0 --start=0" in node.changes()


def test_source_of_a_whole_comparison_needs_no_second_one(node):
    lose_power(node)
    node.peer_word = YIELDED
    node.poll(says(peer="Inconsistent", replication="SyncSource", **ALL_MARKED))
    assert (node.poll(says())["lacks"], node.changes()) == ("", [])


def test_good_replica_of_a_service_that_is_off_stays_apart_from_an_older_one(node):
    node.attach_by_hand(says())
    node.stamp = at(150)
    node.is_off = True
    node.peer_word = NOT_READ
    node.poll(says(**LOST))
    assert node.changes() == ["drbdadm disconnect web"]
    node.peer_word = word(120)
    node.poll(STANDALONE, 10)
    assert node.changes() == []
    node.peer_word = YIELDED
    node.poll(STANDALONE, 4)
    assert node.changes() == ["drbdadm connect web"]


def test_older_replica_that_drbdadm_has_attached_yields_before_it_connects(node):
    node.boot(CLEAN)
    node.stamp = at(120)
    node.is_off = True
    node.peer_word = word(150)
    node.attach_by_hand(says(disk="Consistent", **LOST))
    node.poll(says(disk="Consistent", **LOST))
    assert node.changes() == ["drbdadm disconnect web", "drbdadm invalidate web"]


@pytest.mark.parametrize(
    ("record", "magic", "is_recorded"),
    [
        ("4096\t/dev/vg0/web\nuuid:\t7B9F76B04C562D2D\n", b"\x83\x74\x02\x6c", True),
        pytest.param("4096\t/dev/vg0/web\n", bytes(4), False, id="the kernel has not moved the metadata"),
        pytest.param("8192\t/dev/vg0/web\n", b"\x83\x74\x02\x6c", False, id="recorded"),
        pytest.param("", b"\x83\x74\x02\x6c", False, id="external metadata"),
    ],
)
def test_new_place_of_the_metadata_is_recorded(node, monkeypatch, record, magic, is_recorded):
    monkeypatch.setattr(os, "O_DIRECT", 0)  # the tests' folder may be in memory
    files = {
        "var/lib/drbd/drbd-minor-0.lkbd": record.encode(),
        "sys/block/drbd0/slaves/dm-0/size": b"16",
        "dev/dm-0": (bytes(4096 + 60) + magic).ljust(8192),
    }
    for name, content in files.items():
        Path(node.disk.top, name).parent.mkdir(parents=True, exist_ok=True)
        Path(node.disk.top, name).write_bytes(content)
    node.poll(says())
    assert node.changes() == ["drbdsetup check-resize 0"] * is_recorded


def discard(node, peer_state, obstacle, has_consent=True):
    instances = {"n1": {"state": peer_state}, "n2": {"state": "STOPPED"}}
    service = {"service": "shop", "instances": instances, "cannot_start": {"n1": obstacle, "n2": ""}}
    status = {"node": "n2", "peers": {"n1": {"liveness": "alive"}}, "services": {"shop": service}}
    options = SimpleNamespace(format="json", name="shop", yes=has_consent)
    replica_commands._discard(options, status, [node.disk])


def test_unrelated_replica_is_discarded_only_with_consent_and_if_the_other_node_has_the_data(node):
    node.attach_by_hand(STANDALONE)
    with pytest.raises(ActionError, match="no other node is known to have the data"):
        discard(node, "STOPPED", "its data here are old")
    with pytest.raises(ActionError, match="if you add --yes"):
        discard(node, "STARTED", "it runs", has_consent=False)
    assert node.changes() == []
    discard(node, "STARTED", "it runs")
    assert node.changes() == ["drbdadm down web", "drbdadm create-md --force web"]
    node.answer = says(disk="Inconsistent", replication="SyncTarget")
    discard(node, "STARTED", "it runs")
    assert node.changes() == []


def test_metadata_of_unknown_form_are_not_trusted_and_are_named(node):
    def warnings():
        return [
            each for each in node.disk.findings(Occasion.ROUND) if "get-gi is not understood" in each.text
        ]

    assert node.boot("1:1:0:yes:0:0:0") is Doubt.UNMARKED
    assert node.changes() == []
    assert len(warnings()) == 1
    node.boot(f"{CLEAN}:0:0:0")
    assert warnings() == []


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
        (says("Primary", **AHEAD), says("Primary"), "invalidate-remote"),
        (says(**AHEAD), says(), "invalidate"),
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
    node.answer = says("Primary")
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
        pytest.param(f"{CLEAN_9}:1", False, id="clean, with an appended field"),
        pytest.param(f"{CRASHED_9}:0:1:2A", True, id="crashed, with appended fields"),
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
