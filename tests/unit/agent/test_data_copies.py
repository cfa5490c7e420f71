"""A copy is equal, or says what it lacks."""

import contextlib
import os
import shutil
import sqlite3
import struct
import subprocess
import sys
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.kinds.copies import copy_sections
from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.adapters.preflight import node_findings
from opensvc_hb.agent.config.data_copies import may_lag, trigger_notes
from opensvc_hb.agent.config.sync_schedule import failure_name, stamp_text
from opensvc_hb.agent.monitoring.background_status import with_copies
from opensvc_hb.agent.resource import Settlement
from opensvc_hb.agent.sync import frequent
from opensvc_hb.agent.sync.frequent import frequent_copies, interval_s, send_due
from opensvc_hb.core.model.effects import Reply
from opensvc_hb.core.model.events import CommandGiven
from opensvc_hb.core.model.states import State, Status, Verb
from opensvc_hb.core.model.status import CopyReport, ResourceStatus, ServiceStatus
from opensvc_hb.core.step import step
from opensvc_hb.daemon.alarms.copies import copy_alarms
from opensvc_hb.drivers.resource.sync import _data_copy, _rsync, _snapshots
from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.storage import databases
from tests.copied_pair import MERGE, POLICY, CopiedPair, findings, other
from tests.core_builders import NOW, make_config, make_instance, make_node, only
from tests.unit.agent_site import BASE, write_script

pytestmark = pytest.mark.slow

ACL_ENTRIES = ((1, 6, -1), (2, 6, os.getuid()), (4, 4, -1), (16, 6, -1), (32, 4, -1))
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in ACL_ENTRIES)
CONTAINER = "[container#1]\ntype = docker\nrun_image = shop\n"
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
# As the real one after an I/O error, it deletes nothing. Only each `period`th run succeeds.
RSYNC_WITH_ERROR = """#!/bin/bash
[ "$1" = --server ] && exec {rsync} "$@"
echo >>"$0.runs"
(($(wc -l <"$0.runs") % {period})) || exec {rsync} "$@"
for word; do shift; [ "$word" = --delete ] || set -- "$@" "$word"; done
{rsync} "$@"
echo 'rsync: [sender] get_acl: sys_acl_get_file(./journal, ACL_TYPE_ACCESS): {error}' >&2
echo 'rsync error: some files/attrs were not transferred (see previous errors) (code 23)' >&2
exit 23
"""
VANISHED = "No such file or directory (2)"


@pytest.fixture
def pair(tmp_path, monkeypatch):
    return CopiedPair(tmp_path, monkeypatch)


def test_start_without_the_old_node_says_how_old_the_copy_was(pair):
    pair.write("deb1", {"a": "0"})
    pair.copy("deb1")
    site = pair.sites["deb2"]
    site.answers["instance"] = {"epochs": {"deb2": 3}, "nodes": {"deb1": "UNKNOWN"}}
    site.root.run.mkdir(parents=True)
    (site.root.run / "svc.started").touch()
    assert findings(pair, "deb2") == [("data-not-copied", "away")]
    assert pair.notes("deb2")["data-not-copied/away"]["age"].endswith(" old")
    assert list(with_copies(ServiceStatus(()), pair.loader("deb2").service("svc")).copied_at) == ["deb2"]
    for slot_epoch, expected in ((0, []), (2, [("data-not-copied", "away")])):
        site.answers["instance"]["slot_epochs"] = {"deb1": slot_epoch}
        assert findings(pair, "deb2") == expected
    site.answers["instance"] = {"epochs": {"deb1": 2, "deb2": 3}, "nodes": {"deb1": "STOPPED"}}
    assert findings(pair, "deb2", ResourceStatus("sync#1", Status.WARN)) == [("data-not-copied", "back")]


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
    photo = {"photo": "1"} if settlement is Settlement.THEIRS else {}
    assert pair.files("deb1") == pair.files("deb2") == {"index": page, **photo}
    assert pair.aside("deb1") == {("index", "our page"), ("photo", "1")}
    assert findings(pair, "deb2") == []


def test_reinstalled_node_is_no_source_while_the_daemon_has_the_epoch_of_the_former_machine(pair):
    pair.write("deb1", {"index": "our page"})
    assert pair.copy_from("deb1").send_last()
    pair.run_on("deb2")
    pair.install("deb1")
    pair.write("deb1", {"stock": "Welcome"})
    pair.copy("deb2")
    assert pair.files("deb1") == pair.files("deb2") == {"index": "our page"}


@pytest.mark.parametrize("policy", [POLICY, MERGE])
def test_volume_that_is_no_longer_mounted_stops_the_copies(tmp_path, monkeypatch, policy):
    pair = CopiedPair(tmp_path, monkeypatch, policy)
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


@pytest.mark.parametrize("policy", ["", "options = --no-acls --no-xattrs\n"])
def test_copy_has_acls_unless_its_options_say_no(tmp_path, monkeypatch, policy):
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
    assert ("system.posix_acl_access" in os.listxattr(pair.data("deb2") / "image")) is not bool(policy)
    assert findings(pair, "deb1") == []


def let_rsync_fail(pair, error, period):
    write_script(
        pair.top / "bin/rsync",
        RSYNC_WITH_ERROR.format(rsync=shutil.which("rsync"), error=error, period=period),
    )


def test_file_that_vanishes_before_its_acl_is_read_stops_no_copy_and_no_deletion(pair):
    pair.write("deb1", {"old": "0"})
    pair.copy("deb1")
    (pair.data("deb1") / "old").rename(pair.data("deb1") / "new")
    let_rsync_fail(pair, VANISHED, period=2)
    pair.copy("deb1")
    assert pair.files("deb2") == {"new": "0"}
    assert len(list(pair.sites["deb2"].root.var.glob("replaced/svc.sync.1/*/old"))) == 1


@pytest.mark.parametrize(("error", "runs"), [(VANISHED, 5), ("Input/output error (5)", 1)])
def test_copy_fails_if_rsync_keeps_leaving_files_out(pair, error, runs):
    pair.write("deb1", {"a": "0"})
    let_rsync_fail(pair, error, period=100)
    assert not pair.copy_from("deb1").send_first()
    assert (pair.top / "bin/rsync.runs").read_text() == "\n" * runs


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
    note = pair.notes("deb2")["copy-conflict"]
    assert row_count(f"{note['folder']}/{name}") >= count + 100
    assert (note["database"], set(pair.listed("deb2").values())) == (name, {"manual"})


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
    monkeypatch.setattr(databases, "PAUSE_WAIT_S", 0.01)
    pair.write("deb1", {"upload": "SQLite format 3\0 is only how it begins" * 9})
    with writing(pair.data("deb1") / "lists", "pragma locking_mode = exclusive"):
        pair.copy("deb1")
    assert set(pair.files("deb2")) == {"upload"}
    assert findings(pair, "deb1") == [("copy-incomplete", "sqlite")]
    assert pair.copy_from("deb1").send_last()
    assert row_count(pair.data("deb2") / "lists") >= 100


def test_sqlite_file_without_a_snapshot_does_not_count_as_deleted_after_a_takeover(pair, monkeypatch):
    monkeypatch.setattr(_snapshots, "copy_between_commits", lambda *_: False)
    monkeypatch.setattr(_snapshots, "back_up_sqlite", lambda *_: databases.Backup.LOCKED)
    files = {"lists": "SQLite format 3\0", "upload": "1"}
    pair.write("deb1", files)
    pair.copy("deb1")
    pair.run_on("deb2")
    pair.copy("deb2")
    assert pair.files("deb2") == {"upload": "1"}
    assert (pair.aside("deb1"), list(pair.listed("deb2"))) == ({("lists", files["lists"])}, ["lists"])


def make_database(path, size_bytes=0):
    with contextlib.closing(sqlite3.connect(path, isolation_level=None)) as database:
        for number in range(3):
            database.execute(f"create table if not exists t{number} (name)")
        database.execute("insert into t0 values (randomblob(?))", (size_bytes,))


def test_uploaded_sqlite_file_keeps_its_bytes_in_a_move_and_once_it_is_idle(pair):
    for name in ("fresh", "idle"):
        make_database(pair.data("deb1") / name)
    os.utime(pair.data("deb1") / "idle", (1, 1))
    uploads = {name: (pair.data("deb1") / name).read_bytes() for name in ("fresh", "idle")}
    pair.copy("deb1")
    assert (pair.data("deb2") / "idle").read_bytes() == uploads["idle"]
    for node in ("deb1", "deb2"):
        pair.run_on(node)
        pair.copy(node)
        assert pair.copy_from(node).send_last()
        assert {name: (pair.data(other(node)) / name).read_bytes() for name in uploads} == uploads


def test_last_copy_has_the_commits_of_a_journal_that_the_section_leaves_out(tmp_path, monkeypatch):
    pair = CopiedPair(tmp_path, monkeypatch, POLICY + "exclude = *-wal *-shm\n")
    with writing(pair.data("deb1") / "lists", "pragma journal_mode = wal"):
        pass
    assert pair.copy_from("deb1").send_last()
    assert row_count(pair.data("deb2") / "lists") >= 100


def test_other_node_keeps_one_old_version_of_a_database(pair):
    for _ in range(3):
        make_database(pair.data("deb1") / "lists")
        for folder in pair.sites["deb2"].root.var.glob("replaced/svc.sync.1/*"):
            folder.rename(folder.with_name(f"0{folder.name}"))  # as if a minute had passed
        pair.copy("deb1")
    assert len(list(pair.sites["deb2"].root.var.glob("replaced/svc.sync.1/*/lists"))) == 1


def test_old_versions_leave_half_of_the_free_room_and_stop_no_copy(pair):
    write_script(pair.top / "bin/df", "#!/bin/sh\necho Avail; echo 100\n")
    old = pair.sites["deb2"].root.var / "replaced/svc.sync.1/1Z"
    old.mkdir(parents=True)
    (old / "file").write_bytes(bytes(300_000))
    for text in ("1", "2"):
        pair.write("deb1", {"large": text * 200_000, "small": text})
        pair.copy("deb1")
    assert pair.files("deb2") == pair.files("deb1")
    assert [path.name for path in old.parent.glob("*/*")] == ["small"]


@pytest.mark.parametrize(
    ("policy", "is_emptied"),
    [(POLICY, True), (MERGE, True), (POLICY + "keep_replaced = 0\n", False), ("", False)],
)
def test_last_file_may_expire_if_the_other_node_can_keep_it(tmp_path, monkeypatch, policy, is_emptied):
    pair = CopiedPair(tmp_path, monkeypatch, policy)
    pair.write("deb1", {"session": "1"})
    pair.copy("deb1")
    (pair.data("deb1") / "session").unlink()
    assert pair.copy_from("deb1").send_first() is is_emptied
    assert (pair.files("deb2") == {}, findings(pair, "deb1") == []) == (is_emptied, is_emptied)


@pytest.mark.parametrize("store", ["git", "mail"])
@pytest.mark.parametrize(("tears", "passes"), [(0, 2), (3, 4), (9, 5)])
def test_pass_is_repeated_once_and_while_it_tears_a_store_and_then_warns(
    pair, monkeypatch, store, tears, passes
):
    pair.write("deb1", dict.fromkeys(("git/HEAD", "git/refs/main", "git/objects/0"), "0"))
    pair.write("deb1", dict.fromkeys(("mail/tmp/x", "mail/cur/x", *(f"mail/new/{n}" for n in range(9))), "0"))
    rsync = _rsync.RsyncCopy.rsync
    numbers = []

    def write_during_pass(resource, options, *route):
        # As if other deletions had left room for that of the renamed mail.
        options = [option for option in options if not option.startswith("--max-delete")]
        number = len(numbers)
        numbers.append(number)
        late = {"git": f"git/objects/new{number}", "mail": f"mail/cur/{number}:2,R"}[store]

        def write():
            if store == "git":
                pair.write("deb1", {late: "1", "git/refs/main": f"commit {number}"})
            else:
                (pair.data("deb1") / f"mail/new/{number}").rename(pair.data("deb1") / late)

        if number < tears:  # the pass has already listed the folder of the late file
            write()
            return rsync(resource, [*options, f"--exclude=/{late}"], *route)
        result = rsync(resource, options, *route)
        write()
        return result

    monkeypatch.setattr(_rsync.RsyncCopy, "rsync", write_during_pass)
    pair.copy("deb1")
    written = os.listdir(pair.data("deb1") / {"git": "git/objects", "mail": "mail/cur"}[store])
    assert len(written) == 1 + passes
    assert findings(pair, "deb1") == ([("copy-incomplete", "changing")] if tears > passes else [])


@pytest.mark.parametrize(("section", "is_numeric"), [("", False), (CONTAINER, True)])
def test_owners_of_a_container_keep_their_numbers(tmp_path, monkeypatch, section, is_numeric):
    pair = CopiedPair(tmp_path, monkeypatch, MERGE + section)
    write_script(tmp_path / "bin/rsync", f'#!/bin/sh\necho "$*" >>{tmp_path}/rsync.log; exit 1\n')
    assert not pair.copy_from("deb1").send_first()
    assert ("--numeric-ids" in (tmp_path / "rsync.log").read_text()) is is_numeric
    assert ("--numeric-ids" in copy_sections(["/srv"], has_containers=is_numeric)[0]) is is_numeric


@pytest.mark.parametrize("line", ["", "exclude = store\n", "accept_databases = */store\n"])
def test_other_database_is_a_finding_unless_the_file_names_it(tmp_path, monkeypatch, line):
    pair = CopiedPair(tmp_path, monkeypatch, POLICY + line)
    pair.write("deb1", {"store": "TDB file\n"})
    pair.copy("deb1")
    assert findings(pair, "deb1") == ([] if line else [("copy-of-database", "")])


def test_backup_of_a_shared_disk_goes_on_after_a_takeover_and_is_no_change_to_bring_back(pair):
    for node in ("deb1", "deb2"):
        disk = f"[fs#2]\ntype = tmpfs\ndev = none\nmnt = {pair.top}/disk\n"
        backup = f"[sync#1]\nsrc = {pair.top}/disk/\ndst = {pair.top}/{other(node)}/backup\ntarget = nodes\n"
        pair.sites[node].service("svc", f"[DEFAULT]\nservice_type = DEV\nnodes = deb1 deb2\n{disk}{backup}")
    (pair.top / "disk").mkdir()
    mounts = [SimpleNamespace(mount_point=str(pair.top / "disk"))]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(_data_copy, "read_mounts", lambda: mounts)
        patch.setattr("opensvc_hb.agent.sync.move_copy.mounts_at", lambda *_: mounts)
        for number, node in enumerate(("deb1", "deb2", "deb1")):
            pair.run_on(node)
            pair.sites[node].root.run.mkdir(parents=True, exist_ok=True)
            (pair.sites[node].root.run / "svc.started").touch()
            assert findings(pair, node) == []
            (pair.top / "disk/rows").write_text("x" * number)
            pair.copy(node)
            assert (pair.top / other(node) / "backup/rows").read_text() == "x" * number
            assert (findings(pair, node), pair.aside(other(node))) == ([], set())


def test_database_in_a_backup_is_not_blamed_on_a_takeover(tmp_path, monkeypatch):
    pair = CopiedPair(tmp_path, monkeypatch, "")
    pair.write("deb1", {"store": "TDB file\n"})
    pair.copy("deb1")
    assert findings(pair, "deb1") == [("copy-of-database", "backup")]


@pytest.mark.parametrize(
    ("lines", "is_minutely", "may_be_old"),
    [
        ("src = /srv/a/\ndst = /srv/a\ntarget = nodes", True, False),
        ("src = /srv/a /etc/a.conf\ndst = /srv/\ntarget = nodes drpnodes", True, False),
        ("src = /srv/a/\ndst = /srv/a\ntarget = nodes\nschedule = @5", False, False),
        ("src = /srv/a/\ndst = /srv/a\ntarget = nodes\nschedule = 04:00-05:00", False, True),
        ("src = /srv/a/\ndst = /srv/a\ntarget = nodes\nsync_interval = 60", False, True),
        ("src = /srv/a/\ndst = /srv/a\ntarget = nodes\npre_syncnodes = /bin/true", False, True),
        ("src = /srv/a/\ndst = /srv/a\ntarget = nodes\npost_sync_nodes = /bin/true", False, True),
        (
            "src = /srv/a/\ndst = /srv/a\ntarget = nodes\npre_syncnodes = /bin/true\nschedule = @1",
            False,
            False,
        ),
        ("src = /srv/a/\ndst = /srv/a\ntarget = nodes drpnodes\npre_syncdrp = /bin/true", True, False),
        ("src = /srv/a/\ndst = /backup/a\ntarget = nodes", False, True),
        ("src = /srv/a/\ndst = /backup/a\ntarget = nodes\nschedule = @1", False, True),
        ("src = /srv/a/\ndst = /srv/a\ntarget = drpnodes", False, False),
    ],
)
def test_copy_that_a_takeover_needs_is_made_each_minute(site, lines, is_minutely, may_be_old):
    site.service("svc", f"{BASE}[hb#0]\ntype = OpenHA\n[sync#1]\n{lines}\n")
    service = site.loader.service("svc")
    (copy,) = (member.resource for member in service.members if member.rid == "sync#1")
    assert (copy.is_each_minute, may_lag(service.config)) == (is_minutely, may_be_old)
    assert not is_minutely or interval_s(frequent_copies(service)) == 60


@pytest.mark.parametrize(
    ("schedule", "is_due"), [("", False), ("schedule = @1440", False), ("schedule = @1", True)]
)
def test_trigger_runs_only_by_its_schedule_even_after_a_missed_copy(site, monkeypatch, schedule, is_due):
    section = f"src = /srv/a/\ndst = /srv/a\ntarget = nodes\npre_syncnodes = /bin/true\n{schedule}"
    site.service("svc", f"{BASE}[hb#0]\ntype = OpenHA\n[sync#1]\n{section}\n")
    service = site.loader.service("svc")
    (member,) = frequent_copies(service)
    monkeypatch.setattr(member.resource, "has_missed", lambda _node: True)
    assert frequent._is_due(member, ["deb2"], 0.0, is_urgent=True) is is_due
    notes = list(trigger_notes(service.config))
    assert ["pre_syncnodes" in note for note in notes] == ([] if schedule else [True])


@pytest.mark.parametrize(
    ("section", "subject", "remedy"),
    [
        ("[sync#1]\nsrc = {0}/\ndst = {0}", "sync#1.target", "target = nodes"),
        ("[sync#1]\nsrc = {0}\ndst = {0}/\ntarget = nodes", "sync#1.src", "src = {0}/"),
        ("[app#1]\nscript = /bin/true", "app#1.script", "start = 10"),
    ],
)
def test_section_that_cannot_work_is_refused_by_name(site, tmp_path, section, subject, remedy):
    site.service("svc", f"{BASE}[hb#0]\ntype = OpenHA\n{section.format(tmp_path)}\n")
    (finding,) = (each for each in node_findings(site.loader) if each.prevents and each.subject == subject)
    assert remedy.format(tmp_path) in finding.cause
    (declared,) = EmbeddedAgent(site.root, site.node, site.loader).declare().services
    config = replace(make_config(), services={"svc": declared})
    state = make_node(config, [make_instance(State.FROZEN_STOP, service="svc")])
    _, effects = step(state, CommandGiven(1, "svc", Verb.ON), NOW)
    (reply,) = only(effects, Reply)
    assert (reply.code, remedy.format(tmp_path) in reply.text) == (ExitCode.REFUSED, True)


@pytest.mark.parametrize("has_missed", [False, True])
def test_spare_that_has_missed_a_scheduled_copy_gets_it_when_it_returns(tmp_path, monkeypatch, has_missed):
    hour = (time.localtime().tm_hour + 12) % 24
    pair = CopiedPair(tmp_path, monkeypatch, f"schedule = {hour}:00-{hour}:30\n")
    pair.write("deb1", {"a": "1"})
    (pair.top / "deb1/up").touch()
    loader = pair.loader("deb1")
    if has_missed:
        note = loader.root.var / failure_name("deb2", "svc", "sync#1")
        note.parent.mkdir(parents=True)
        note.write_text(stamp_text(time.time() - 3600))
    assert send_due(loader, loader.service("svc"), ["deb2"], is_urgent=True)
    assert bool(pair.files("deb2")) is has_missed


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


def test_alarm_of_a_failed_copy_has_the_time_of_the_last_one_and_the_command():
    late = ResourceStatus("sync#1", Status.WARN, ("the last copy has failed",))
    status = ServiceStatus(
        (late,), copy_reports=(CopyReport("sync#1", "data-not-copied", {"since": "noon"}),)
    )
    [finding] = copy_alarms("svc", "svc", status)
    assert finding.line.endswith("changes since noon; to copy them: svcmgr -s svc syncnodes --force")


@pytest.mark.parametrize("variant", ["away", "back", "kept", "doubted"])
def test_finding_of_a_late_copy_keeps_its_released_fact_beside_a_note(variant):
    late = ResourceStatus("sync#1", Status.WARN, ("no last copy",))
    status = ServiceStatus(
        (late,), copy_reports=(CopyReport("sync#1", f"data-not-copied/{variant}", {"peer": "deb2"}),)
    )
    [finding] = copy_alarms("svc", "svc", status)
    assert (finding.variant, finding.facts["reason"]) == (variant, "no last copy")


@pytest.mark.parametrize("linked_nodes", [(), ("deb1", "deb2")])
def test_link_of_root_in_place_of_the_directory_changes_nothing(pair, linked_nodes):
    for node in linked_nodes:
        pair.data(node).rename(pair.top / node / "real")
        pair.data(node).symlink_to("real")
    pair.write("deb1", {"a": "1", "gone": "1"})
    with contextlib.closing(sqlite3.connect(pair.data("deb1") / "rows.db")) as database:
        database.execute("create table t (name)")
    pair.copy("deb1")
    pair.write("deb1", {"late": "1"})
    pair.run_on("deb2")
    pair.write("deb2", {"a": "22"})
    (pair.data("deb2") / "gone").unlink()
    pair.copy("deb2")
    assert pair.files("deb1").keys() == pair.files("deb2").keys() == {"a", "rows.db"}
    assert pair.files("deb1")["a"] == "22"
    assert ("late", "1") in pair.aside("deb1")
    assert pair.data("deb1").is_symlink() == bool(linked_nodes)


@pytest.mark.parametrize("step_s", [45, 3600])
def test_copy_of_each_minute_is_sent_after_the_clock_has_stepped_back(tmp_path, monkeypatch, step_s):
    pair = CopiedPair(tmp_path, monkeypatch, "options = --no-x\n")
    (pair.top / "deb1/up").touch()
    loader = pair.loader("deb1")
    for name in ("a", "b"):
        pair.write("deb1", {name: "1"})
        service = loader.service("svc")
        frequent_copies(service)[0].resource.is_each_minute = True  # the two roots have different directories
        assert send_due(loader, service, ["deb2"], is_urgent=False)
        assert name in pair.files("deb2")
        (loader.root.var / "sync/deb2/svc!sync#1").write_text(stamp_text(time.time() - 60 + step_s))


def test_stamps_reach_the_other_node_without_a_further_rsync(pair):
    pair.write("deb1", {"a": "1"})
    pair.copy("deb1")
    stamps = {path.read_text() for path in pair.top.glob("deb?/var/lib/opensvc/sync/deb?/svc!sync#1")}
    assert len(list(pair.top.glob("deb2/var/lib/opensvc/sync/deb?/svc!sync#1"))) == 2
    assert len(stamps) == 1
    calls = [line for line in (pair.top / "ssh.log").read_text().splitlines() if "sync/deb2/svc!" in line]
    assert any(" write " in call for call in calls)
