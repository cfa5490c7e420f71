"""A copy is equal, or says what it lacks; and after a takeover the old node's changes come back."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import struct
import subprocess
import sys
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.admin.requests import local_client
from opensvc_hb.admin.sync.data import Settled, SettleData
from opensvc_hb.agent.monitoring.copy_status import copy_fields
from opensvc_hb.agent.resource import Settlement
from opensvc_hb.agent.sync.frequent import send_due
from opensvc_hb.core.queries.status_record import read_status
from opensvc_hb.daemon.alarms.copies import copy_alarms
from opensvc_hb.drivers.resource.sync import _data_copy, _snapshots
from opensvc_hb.linux.storage import databases
from tests.copied_pair import POLICY, CopiedPair

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning"),
]

ACL_ENTRIES = ((1, 6, -1), (2, 6, os.getuid()), (4, 4, -1), (16, 6, -1), (32, 4, -1))
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in ACL_ENTRIES)
WRITER = """
import sqlite3, sys, time
database = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=60)
database.executescript(sys.argv[2] + "; pragma synchronous = off; create table if not exists t (name unique)")
for number in range(10**6):
    database.execute("insert into t values (hex(randomblob(900)))")
    if number == 99:
        print(flush=True)
    time.sleep(0.02 * (number >= 99))
"""


@pytest.fixture
def pair(tmp_path, monkeypatch):
    return CopiedPair(tmp_path, monkeypatch)


def findings(pair, node, **fields):
    document = {"resources": {}, **copy_fields(pair.loader(node).service("svc")), **fields}
    found = list(copy_alarms("svc", "svc", read_status(document)))
    assert all(finding.cause for finding in found)
    return [(finding.id, finding.variant) for finding in found]


def test_changes_of_the_old_node_come_back_and_the_running_version_wins(pair):
    pair.write("deb1", dict.fromkeys(("same", "edited", "both", "emptied", "gone 1", "gone 2", "a/b"), "0"))
    pair.copy("deb1")
    created = dict.fromkeys(("new/deep/file", "#x", "-y *[\\\xe4", "line\nbreak"), "1")
    pair.write("deb1", {**created, "edited": "1", "both": "on 1", "twin": "on 1", "emptied": ""})
    (pair.data("deb1") / "new").chmod(0o751)
    (pair.data("deb1") / "gone 1").unlink()
    (pair.data("deb1") / "a").rename(pair.data("deb1") / "renamed")
    pair.run_on("deb2")
    pair.write("deb2", {"both": "2", "twin": "2", "later": "2"})
    (pair.data("deb2") / "gone 2").unlink()
    expected = {**created, "edited": "1", "both": "2", "twin": "2", "later": "2"}
    expected |= dict.fromkeys(("same", "emptied", "renamed/b"), "0")
    for _ in range(2):
        pair.copy("deb2")
        assert pair.files("deb2") == pair.files("deb1") == expected
    assert (pair.data("deb2") / "new").stat().st_mode & 0o777 == 0o751
    assert pair.aside("deb1") == {("both", "on 1"), ("twin", "on 1"), ("emptied", "")}
    assert len(list(pair.sites["deb1"].root.var.glob("replaced/*.own/*"))) == 1
    assert findings(pair, "deb2") == findings(pair, "deb1") == [("copy-conflict", "")]
    assert findings(pair, "deb2", lacks="") == [("copy-conflict", "")], "also after a move"


def test_sync_merges_for_a_file_without_the_line_and_can_be_repeated(tmp_path, monkeypatch):
    pair = CopiedPair(tmp_path, monkeypatch, policy="")
    pair.write("deb1", {"both": "0"})
    pair.copy("deb1")
    pair.write("deb1", {"both": "1", "new": "1"})
    pair.run_on("deb2")
    pair.write("deb2", {"both": "22"})
    assert not pair.copy_from("deb2").send_first()
    assert findings(pair, "deb2") == [("data-not-copied", "kept")]
    monkeypatch.setattr("opensvc_hb.admin.sync.data.Loader", lambda _root, node: pair.loader(node))
    nodes = Nodes({"deb2": local_client(pair.sites["deb2"].root, "deb2")})
    settled = nodes.send("deb2", SettleData("svc", "deb1"))
    assert (settled.is_equal, len(settled.lines)) == (True, 1)
    assert pair.files("deb1") == pair.files("deb2") == {"both": "22", "new": "1"}
    assert nodes.send("deb2", SettleData("svc", "deb1")) == Settled()
    assert nodes.send("deb2", SettleData("svc", "deb1", Settlement.OURS)).is_equal


def test_start_without_the_old_node_says_how_old_the_copy_was(pair):
    pair.write("deb1", {"a": "0"})
    pair.copy("deb1")
    site = pair.sites["deb2"]
    site.answers["instance"] = {"epochs": {"deb2": 3}, "nodes": {"deb1": "UNKNOWN"}}
    site.root.run.mkdir(parents=True)
    (site.root.run / "svc.started").touch()
    assert findings(pair, "deb2") == [("data-not-copied", "away")]
    assert pair.notes("deb2")["data-not-copied/away"]["age"].endswith(" old")
    assert list(copy_fields(pair.loader("deb2").service("svc"))["copied_at"]) == ["deb2"]
    for slot_epoch, expected in ((0, []), (2, [("data-not-copied", "away")])):
        site.answers["instance"]["slot_epochs"] = {"deb1": slot_epoch}
        assert findings(pair, "deb2") == expected
    site.answers["instance"] = {"epochs": {"deb1": 2, "deb2": 3}, "nodes": {"deb1": "STOPPED"}}
    assert findings(pair, "deb2", resources={"sync#1": {"status": "warn"}}) == [("data-not-copied", "back")]


def test_merge_follows_no_link_and_spares_a_file_that_is_open_for_writing(pair):
    pair.write("deb1", {"log": "0"})
    pair.copy("deb1")
    pair.write("deb1", {"folder/new": "1", "log": "01"})
    pair.run_on("deb2")
    (pair.top / "elsewhere").mkdir()
    (pair.data("deb2") / "folder").symlink_to(pair.top / "elsewhere")
    with (pair.data("deb2") / "log").open("a"):
        pair.copy("deb2")
    assert os.listdir(pair.top / "elsewhere") == []
    assert pair.aside("deb1") == {("folder/new", "1"), ("log", "01")}


def test_old_node_that_has_lost_most_files_deletes_none(pair):
    pair.write("deb1", dict.fromkeys("abc", "0"))
    pair.copy("deb1")
    for name in "ab":
        (pair.data("deb1") / name).unlink()
    pair.run_on("deb2")
    pair.copy("deb2")
    assert pair.files("deb1") == dict.fromkeys("abc", "0")
    assert findings(pair, "deb2") == [("copy-conflict", "deleted")]


def test_deleted_file_that_stays_for_a_database_is_named(pair):
    pair.write("deb1", dict.fromkeys("abcd", "0"))
    with writing(pair.data("deb1") / "lists", "pragma journal_mode = wal"):
        pair.copy("deb1")
    (pair.data("deb1") / "a").unlink()
    pair.run_on("deb2")
    pair.copy("deb2")
    assert "a" in pair.files("deb2")
    assert [facts["deleted"] for facts in pair.notes("deb2").values()] == ["'a'"]


@pytest.mark.parametrize("policy", [POLICY, ""])
def test_reinstalled_node_is_no_source(tmp_path, monkeypatch, policy):
    pair = CopiedPair(tmp_path, monkeypatch, policy)
    pair.write("deb1", {"index": "our page"})
    pair.copy("deb1")
    pair.install("deb2")
    pair.write("deb2", {"index": "Welcome", "stock": "Welcome"})
    pair.copy("deb1")
    assert pair.files("deb1") == pair.files("deb2") == {"index": "our page"}
    assert pair.aside("deb2") == {("index", "Welcome"), ("stock", "Welcome")}


@pytest.mark.parametrize(
    ("settlement", "page"), [(Settlement.THEIRS, "our page"), (Settlement.OURS, "Welcome")]
)
def test_node_that_took_over_without_a_copy_replaces_nothing_until_a_person_decides(pair, settlement, page):
    pair.write("deb1", {"index": "our page", "photo": "1"})
    pair.copy("deb1")
    pair.install("deb2")
    pair.write("deb2", {"index": "Welcome"})
    pair.run_on("deb2")
    for _ in range(2):
        assert not pair.copy_from("deb2").settle(Settlement.MERGE)
    assert pair.files("deb1") == {"index": "our page", "photo": "1"}
    assert findings(pair, "deb2") == [("data-not-copied", "doubted")]
    assert pair.copy_from("deb2").settle(settlement)
    assert pair.files("deb1") == pair.files("deb2") == {"index": page, "photo": "1"}
    assert findings(pair, "deb2") == []


def test_reinstalled_node_is_no_source_while_the_daemon_has_the_epoch_of_the_former_machine(pair):
    pair.write("deb1", {"index": "our page"})
    assert pair.copy_from("deb1").send_last()
    pair.run_on("deb2")
    pair.install("deb1")
    pair.write("deb1", {"stock": "Welcome"})
    pair.copy("deb2")
    assert pair.files("deb1") == pair.files("deb2") == {"index": "our page"}


def test_volume_that_is_no_longer_mounted_stops_the_copies(pair, monkeypatch):
    mounts = [SimpleNamespace(mount_point=str(pair.data("deb1") / "photos"))]
    monkeypatch.setattr(_data_copy, "read_mounts", lambda: mounts)
    pair.write("deb1", {"photos/1": "1", "index": "1"})
    pair.copy("deb1")
    mounts.clear()
    (pair.data("deb1") / "photos/1").unlink()
    assert not pair.copy_from("deb1").send_first()
    assert "photos/1" in pair.files("deb2")
    assert findings(pair, "deb1") == [("data-not-copied", "unmounted")]
    assert pair.copy_from("deb1").settle(Settlement.OURS)
    pair.copy("deb1")
    assert findings(pair, "deb1") == []


@pytest.mark.parametrize("policy", [POLICY, ""])
def test_copy_is_equal_or_says_what_it_lacks(tmp_path, monkeypatch, policy):
    pair = CopiedPair(tmp_path, monkeypatch, policy)
    pair.write("deb1", {"image": ""})
    os.truncate(pair.data("deb1") / "image", 4 << 20)
    os.setxattr(pair.data("deb1") / "image", "system.posix_acl_access", ACL)
    for number in (41, 42):
        pair.write("deb1", {"counter": str(number)})
        os.utime(pair.data("deb1") / "counter", ns=(0, 10**9 + number))
        pair.copy("deb1")
    assert pair.files("deb2")["counter"] == "42"
    assert (pair.data("deb2") / "image").stat().st_blocks < 100
    assert ("system.posix_acl_access" in os.listxattr(pair.data("deb2") / "image")) is bool(policy)
    assert findings(pair, "deb1") == ([] if policy else [("copy-incomplete", "")])


@contextlib.contextmanager
def writing(path, setting):
    with subprocess.Popen([sys.executable, "-Sc", WRITER, path, setting], stdout=subprocess.PIPE) as writer:
        try:
            assert writer.stdout.readline()
            yield
        finally:
            writer.kill()


def row_count(path):
    with contextlib.closing(sqlite3.connect(path)) as database:
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
        return database.execute("select count(*) from t").fetchone()[0]


@pytest.mark.parametrize("mode", ["delete", "wal"])
def test_sqlite_file_that_appears_later_is_copied_whole_and_never_merged(pair, mode):
    name = "db/lists ?%"
    pair.write("deb1", {"db/other": "1"})
    (pair.data("deb1") / "db").chmod(0o750)
    pair.copy("deb1")
    with writing(pair.data("deb1") / name, f"pragma journal_mode = {mode}"):
        pair.copy("deb1")
    assert set(pair.files("deb2")) == {name, "db/other"}
    assert (pair.data("deb2") / "db").stat().st_mode & 0o777 == 0o750
    count = row_count(pair.data("deb2") / name)
    assert count >= 100
    with writing(pair.data("deb1") / name, ""):
        pair.run_on("deb2")
    pair.copy("deb2")
    assert set(pair.files("deb1")) == {name, "db/other"}
    assert row_count(pair.data("deb1") / name) == row_count(pair.data("deb2") / name) == count
    assert row_count(f"{pair.notes('deb2')['copy-conflict']['folder']}/{name}") >= count + 100


def test_idle_sqlite_file_keeps_its_owner_and_is_sent_once(pair):
    path = pair.data("deb1") / "lists"
    with contextlib.closing(sqlite3.connect(path)) as database:
        database.execute("create table t (name)")
    owner = os.getuid() or 1
    os.chown(path, owner, -1)
    path.chmod(0o600)
    os.utime(path, (1, 1))
    pair.copy("deb1")
    first = (pair.data("deb2") / "lists").stat()
    assert (first.st_uid, first.st_mode & 0o777, findings(pair, "deb1")) == (owner, 0o600, [])
    pair.copy("deb1")
    assert (pair.data("deb2") / "lists").stat().st_ctime_ns == first.st_ctime_ns


def test_locked_sqlite_file_is_a_finding_and_follows_with_the_last_copy(pair, monkeypatch):
    monkeypatch.setattr(databases, "LOCK_WAIT_S", 0.01)
    pair.write("deb1", {"upload": "SQLite format 3\0 is only how it begins" * 9})
    with writing(pair.data("deb1") / "lists", "pragma locking_mode = exclusive"):
        pair.copy("deb1")
    assert set(pair.files("deb2")) == {"upload"}
    assert findings(pair, "deb1") == [("copy-incomplete", "sqlite")]
    assert pair.copy_from("deb1").send_last()
    assert row_count(pair.data("deb2") / "lists") >= 100


def test_sqlite_file_without_a_snapshot_does_not_count_as_deleted_after_a_takeover(pair, monkeypatch):
    monkeypatch.setattr(_snapshots, "back_up_sqlite", lambda *_: databases.Backup.LOCKED)
    files = {"lists": "SQLite format 3\0", "upload": "1"}
    pair.write("deb1", files)
    pair.copy("deb1")
    pair.run_on("deb2")
    pair.copy("deb2")
    assert pair.files("deb1") == pair.files("deb2") == files


@pytest.mark.parametrize("line", ["", "exclude = store\n", "accept_databases = */store\n"])
def test_other_database_is_a_finding_unless_the_file_names_it(tmp_path, monkeypatch, line):
    pair = CopiedPair(tmp_path, monkeypatch, POLICY + line)
    pair.write("deb1", {"store": "TDB file\n"})
    pair.copy("deb1")
    assert findings(pair, "deb1") == ([] if line else [("copy-of-database", "")])


def test_frequent_copy_needs_a_running_service_and_keeps_its_interval_unless_a_node_returns(pair):
    def send(name, is_urgent):
        pair.write("deb1", {name: "1"})
        loader = pair.loader("deb1")
        return send_due(loader, loader.service("svc"), ["deb2"], is_urgent), name in pair.files("deb2")

    assert send("a", is_urgent=True) == (False, False)
    (pair.top / "deb1/up").touch()
    assert send("b", is_urgent=False) == (True, True)
    assert send("c", is_urgent=False) == (True, False)
    assert send("d", is_urgent=True) == (True, True)


@pytest.mark.parametrize("variant", ["away", "back", "kept", "doubted"])
def test_finding_of_a_late_copy_keeps_its_released_fact_beside_a_note(variant):
    document = {
        "resources": {"sync#1": {"status": "warn", "log": "warn: no last copy"}},
        "copy_reports": [("sync#1", f"data-not-copied/{variant}", {"peer": "deb2"})],
    }
    [finding] = copy_alarms("svc", "svc", read_status(document))
    assert (finding.variant, finding.facts["reason"]) == (variant, "no last copy")
