"""Copies to other nodes: real rsync between the roots of nodes on this machine, by a stand-in for ssh."""

import fcntl
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from opensvc_hb.agent.config.sync_schedule import DAY_NAMES, failure_name, last_sent_name
from opensvc_hb.node import unsent_files
from tests.unit.agent.rsync_pair import FS, Pair
from tests.unit.agent_site import BASE, write_script
from tests.unit.guardian_site import lives
from tests.waiting import LIMIT_S, wait_for

pytestmark = pytest.mark.slow

NEW = "[fs#4]\ntype = fake\nfile = FILE:d\n"
KEPT = "var/lib/opensvc/replaced/svc.sync.1"
POSTSYNC = "INFO SVC exec 'svcmgr -s svc --waitlock 3600 postsync' on node n2"
EARLIER_STAMP = "2026-01-01 00:00:00.000000 +0000\n"
NOT_UP = [
    "INFO SVC.SYNC#I0 won't sync this resource for a service not up",
    "INFO SVC nothing was sent: run this command on the node that runs the service",
]


@pytest.fixture
def pair(tmp_path):
    made = Pair(tmp_path)
    made.n1.service("svc", BASE + FS)
    (made.n1.top / "up").touch()
    return made


def test_sync_copies_service_files_to_peer_and_updates_status_on_both_nodes(pair):
    etc = pair.n1.root.etc
    (etc / "svc.env").chmod(0o640)
    (etc / "svc.dir").mkdir()
    write_script(etc / "svc.dir/launcher", "#!/bin/sh\n")
    (etc / "svc.dir/memory.core").write_text("")
    (etc / "svc.d").symlink_to("svc.dir")
    (etc / "svc").symlink_to("../../usr/bin/svcmgr")
    (etc / "other.env").write_text("[DEFAULT]\n")
    (pair.n2.root.etc / "svc.dir").mkdir(parents=True, exist_ok=True)
    (pair.n2.root.etc / "svc.dir/old").write_text("")
    pair.n2.root.etc.chmod(0o700)
    assert "sync#i0 .... down rsync svc config to drpnodes, nodes | # n2 need update" in pair.status(pair.n1)
    code, (removal, last_line) = pair.sync()
    assert (code, last_line) == (0, POSTSYNC)
    assert Path(removal.split("n2 alone had etc/opensvc/svc.dir/old: kept there as ")[1]).is_file()
    there = pair.n2.root.etc
    assert (there / "svc.env").read_text() == (etc / "svc.env").read_text()
    assert (there / "svc.env").stat().st_mode & 0o777 == 0o640
    assert (there / "svc.d/launcher").stat().st_mode & 0o777 == 0o755
    assert os.readlink(there / "svc") == "../../usr/bin/svcmgr"
    names = {path.name for path in there.rglob("*")}
    assert not names & {"memory.core", "old", "other.env"}
    assert there.stat().st_mode & 0o777 == 0o700, "a directory above what is sent keeps its permissions"
    for site in (pair.n1, pair.n2):
        for node in ("n1", "n2"):
            text = (site.root.var / "sync" / node / "svc!sync#i0").read_text()
            assert re.fullmatch(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{6} [+-]\d{4}\n", text)
        assert "sync#i0 .... up" in pair.status(site)
    assert (pair.n1.root.var / "last_sync_svc_sync#i0").exists()


def test_sync_copies_files_only_from_node_that_runs_the_service(pair):
    (pair.n1.top / "up").unlink()
    assert pair.sync() == (1, NOT_UP)
    pair.n1.service("svc", BASE + FS + "[fs#2]\ntype = fake\nfile = FILE:a\n")
    (pair.n1.top / "up").touch()
    assert pair.sync() == (
        1,
        [
            "INFO SVC.SYNC#I0 won't sync this resource service in warn status",
            "INFO SVC.SYNC#I0 won't sync this resource for a service not up",
        ],
    )
    assert not (pair.top / "ssh.log").exists()


def start(pair, text):
    """Have the service run on n1 as this file says; its other file is the one that follows."""
    (pair.n1.top / "up").unlink(missing_ok=True)
    pair.n1.service("svc", text)
    assert pair.call("-s", "svc", "start").returncode == 0


def test_changed_service_file_is_applied_to_running_service_and_then_synced(pair):
    start(pair, BASE + FS + "[fs#2]\ntype = fake\nfile = FILE:b\n[fs#3]\ntype = fake\nfile = FILE:c\n")
    pair.n1.service("svc", BASE + FS + "[fs#3]\ndisable = true\ntype = fake\nfile = FILE:c\n" + NEW)
    assert pair.sync("syncnodes", "--force", "--dry-run")[0] == 0
    assert [name for name in "bcd" if (pair.n1.top / name).exists()] == ["b", "c"]
    assert pair.sync() == (
        0,
        [
            "INFO SVC its file has changed since its start: stop fs#2, fs#3",
            "INFO SVC its file has changed since its start: start fs#4",
            POSTSYNC,
        ],
    )
    assert [name for name in "bcd" if (pair.n1.top / name).exists()] == ["d"]
    assert (pair.n2.root.etc / "svc.env").read_text() == (pair.n1.root.etc / "svc.env").read_text()
    assert pair.sync() == (0, [POSTSYNC]), "it runs as its file says"


def test_config_change_that_needs_service_restart_asks_for_confirmation(pair):
    start(pair, BASE + FS)
    pair.n1.service("svc", BASE + FS.replace("up", "other") + NEW)
    status, (line,) = pair.sync()
    assert status == 1
    assert line == (
        "ERROR SVC fs#1 runs as fake up, and is fake other in its file: nothing was done; to have it stopped "
        "and started again: svcmgr -s svc syncnodes --force --rid fs#1"
    )
    assert not (pair.top / "ssh.log").exists()
    assert pair.sync("syncnodes", "--force", "--rid", "fs#1")[0] == 0
    assert [name for name in ("up", "other", "d") if (pair.n1.top / name).exists()] == ["other", "d"]
    assert (pair.n2.root.etc / "svc.env").exists()


def test_changed_file_is_not_synced_if_its_new_resource_fails_to_start(pair):
    start(pair, BASE + FS)
    pair.n1.service("svc", BASE + FS + NEW + "fails = start\n")
    status, lines = pair.sync()
    assert status == 1
    assert lines[-1] == "ERROR SVC 'start' of fs#4 failed: the file is not sent before that is fixed"
    assert pair.call("-s", "svc", "stop").returncode == 0
    pair.n1.service("svc", BASE + FS + NEW)
    assert pair.sync() == (1, NOT_UP)
    assert not (pair.n1.top / "d").exists()


def test_sync_outside_schedule_is_skipped_without_force(pair):
    pair.n1.service(
        "svc", BASE.replace("nodes =", 'sync_days = ["monday"]\nsync_schedule = @121\nnodes =') + FS
    )
    assert pair.sync("syncnodes", "--dry-run") == (
        0,
        ["INFO SVC.SYNC#I0 send rsync svc config to drpnodes, nodes to n2"],
    )
    assert not (pair.top / "ssh.log").exists()
    assert pair.sync("sync", "nodes") == (0, [POSTSYNC])
    assert pair.sync("syncnodes") == (0, ["INFO SVC.SYNC#I0 skip sync: too soon (121)"])
    assert pair.sync("syncnodes", "--cron") == (0, [])


def test_manual_sync_outside_schedule_exits_with_error(pair):
    """Otherwise the operator would believe that the other node has the file."""
    day = DAY_NAMES[(time.localtime().tm_wday + 3) % 7]
    schedule = f'sync_days = ["{day}"]\nsync_period = ["00:00", "23:59"]\n'
    pair.n1.service("svc", BASE.replace("nodes =", f"{schedule}nodes =") + FS)
    message = f"INFO SVC.SYNC#I0 skip sync: not in allowed days (['{day}']): --force sends it now"
    assert pair.sync("syncnodes") == (1, [message])
    assert pair.sync("syncnodes", "--cron") == (0, [])


def test_frozen_or_single_node_service_is_not_synced(pair):
    (pair.n1.root.var).mkdir(parents=True)
    (pair.n1.root.var / "FROZEN.svc").touch()
    assert pair.sync() == (1, ["INFO SVC Abort action for frozen service"])
    (pair.n1.root.var / "FROZEN.svc").unlink()
    assert pair.sync("syncdrp", "--force") == (0, [])


def test_unreachable_node_fails_sync_without_blocking_other_nodes(pair):
    pair.n1.service("svc", BASE.replace("n1 n2", "n1 n2 n3") + FS)
    assert pair.sync() == (
        1,
        [
            "ERROR SVC node n3 synchronization failed: ssh: connect to host n3 port 22: No route to host",
            POSTSYNC,
        ],
    )
    assert (pair.n2.root.etc / "svc.env").exists()
    assert "# n3 need update" in pair.status(pair.n1)
    assert not (pair.n1.root.var / "last_sync_svc_sync#i0").exists()


@pytest.mark.parametrize(
    ("node_conf", "name", "expected"),
    [
        (
            "[node]\nhost_mode = PRD\n",
            "n2",
            "incompatible remote node 'n2' host mode: 'PRD' (expected in ['DEV'])",
        ),
        ("[node]\nenv = DEV\n", "n2", ""),
        ("", "n9", "node n2 synchronization failed: it says that it is 'n9': compare its name with `nodes`"),
    ],
)
def test_sync_verifies_identity_of_remote_node_before_sending(pair, node_conf, name, expected):
    (pair.n2.root.etc / "node.conf").write_text(node_conf)
    (pair.n2.top / "name").write_text(name)
    code, lines = pair.sync()
    assert code == (1 if expected else 0)
    assert lines[0].startswith(f"ERROR SVC {expected}" if expected else POSTSYNC)
    assert (pair.n2.root.etc / "svc.env").exists() is not expected


def test_received_file_is_validated_on_remote_node(pair):
    pair.n2.service("svc", "[DEFAULT]\n", suffix=".conf")
    code, lines = pair.sync()
    assert (code, lines[0]) == (1, POSTSYNC)
    assert lines[1].startswith("ERROR SVC postsync on node n2 failed: ")
    assert "svc.conf exists too: keep one of them" in lines[1]


DATA = (
    "[sync#1]\nsrc = FILE:data FILE:list*\ndst = FILE:../n2/copy\ntarget = nodes\nexclude = *.tmp\n"
    "bwlimit = 100000\npre_syncnodes = /bin/touch FILE:before\npost_syncnodes = /bin/touch FILE:after\n"
)


def data(pair, more=""):
    pair.n1.service("svc", BASE + FS + DATA + more)
    (pair.n1.top / "data").mkdir()
    (pair.n1.top / "data/one").write_text("1")
    (pair.n1.top / "data/two.tmp").write_text("2")
    (pair.n1.top / "list1").write_text("3")
    (pair.n2.top / "copy/data").mkdir(parents=True)
    (pair.n2.top / "copy/data/old").write_text("")
    for site, node in ((pair.n1, "n1"), (pair.n2, "n2")):  # an earlier copy has brought that file
        stamp = site.root.var / f"sync/{node}/svc!sync#1"
        stamp.parent.mkdir(parents=True, exist_ok=True)
        stamp.write_text(EARLIER_STAMP)


def test_data_sync_runs_triggers_before_and_after_copying(pair):
    data(pair)
    code, lines = pair.sync()
    top, (kept,) = pair.n1.top, (pair.n2.top / KEPT).iterdir()
    assert (code, lines) == (
        0,
        [
            "INFO SVC.SYNC#1 exec trigger /bin/touch",
            f"INFO SVC.SYNC#1 {top}/data {top}/list* sent to n2:{top}/../n2/copy: 2 files, 2 bytes; "
            f"1 of 1 old files kept in {kept}",
            "INFO SVC.SYNC#1 exec trigger /bin/touch",
            POSTSYNC,
        ],
    )
    copied = {str(path.relative_to(pair.n2.top)) for path in (pair.n2.top / "copy").rglob("*")}
    assert copied == {"copy/data", "copy/data/one", "copy/list1"}
    assert (top / "before").exists()
    assert (top / "after").exists()
    assert f"sync#1 .... up rsync {top}/data, {top}/list* to nodes" in pair.status(pair.n1)


def test_files_deleted_or_replaced_by_sync_are_backed_up_within_retention_limit(pair):
    """After a takeover only the returned node has its last files. They outlast those of later copies."""
    data(pair, "keep_replaced = 1\n")
    there, home = pair.n2.top / "copy/data", pair.n2.top / KEPT
    for name, size in {"one": 2, "-t \xe4\udcff": 600_000, "older": 600_000, "huge": 2_000_000}.items():
        (there / name).write_bytes(b"x" * size)
    os.utime(there / "older", (1, 1))
    for name in ("1-after-start", "2"):
        (home / name).mkdir(parents=True)
        (home / name / "file").write_bytes(b"x" * 300_000)
    (home / "0-after-start/expired").mkdir(parents=True)
    os.utime(home / "0-after-start", (1, 1))
    started = pair.n1.top / "run/opensvc/svc.started"
    started.parent.mkdir(parents=True, exist_ok=True)
    started.touch()
    code, lines = pair.sync()
    earlier, new = sorted(home.iterdir())
    assert (code, earlier.name, new.name[-12:]) == (0, "1-after-start", "-after-start")
    assert f"3 of 5 old files kept in {new}" in lines[1]
    assert sorted(path.name for path in (new / "data").iterdir()) == ["-t \xe4\udcff", "old", "one"]
    assert ((new / "data/one").read_text(), os.listdir(there)) == ("xx", ["one"])


def test_sync_deletes_nothing_on_peer_if_backup_is_impossible(pair):
    data(pair)
    (pair.n2.top / KEPT).parent.mkdir(parents=True)
    (pair.n2.top / KEPT).touch()
    code, lines = pair.sync()
    assert (code, (pair.n2.top / "copy/data/old").exists()) == (1, True)
    assert "cannot be kept (keep_replaced)" in lines[1]
    pair.n1.service("svc", BASE + FS + DATA + "keep_replaced = 0\n")
    assert (pair.sync()[0], (pair.n2.top / "copy/data/old").exists()) == (0, False)


def test_sync_refuses_unknown_resource_tag(pair):
    refused = ["ERROR SVC no resource has the tag typo in this service"]
    assert pair.sync("syncall", "--tags", "typo") == (1, refused)


def test_rid_option_selects_resources_to_sync(pair):
    data(pair)
    code, lines = pair.sync("syncnodes", "--force", "--rid", "sync#1")
    assert (code, lines[-1]) == (1, "ERROR SVC postsync on node n2 failed: svc: service does not exist")
    assert (pair.n2.top / "copy/list1").exists()
    assert not (pair.n2.root.etc / "svc.env").exists()
    assert pair.sync("syncnodes", "--rid", "sync#9") == (
        1,
        ["ERROR SVC no resource and no family sync#9 in this service"],
    )


@pytest.mark.parametrize(
    ("more", "reason"),
    [
        ("dstfs = /nowhere\n", "dstfs /nowhere is not mounted on n2"),
        ("options = --no-such-option\n", "rsync: "),
    ],
)
def test_failed_rsync_transfer_is_reported_with_its_reason(pair, more, reason):
    data(pair, more)
    code, lines = pair.sync()
    assert code == 1
    top = pair.n1.top
    head = f"ERROR SVC.SYNC#1 node n2 synchronization failed ({top}/data {top}/list* => {top}/../n2/copy): "
    assert lines[1].startswith(head + reason)
    assert lines[2:] == [POSTSYNC]
    assert not (top / "after").exists()
    stamps = pair.n2.root.var / "sync/n2"
    assert (stamps / "svc!sync#i0").exists()
    assert (stamps / "svc!sync#1").read_text() == EARLIER_STAMP


def test_failed_copy_is_in_the_status_at_once_and_until_one_succeeds(pair):
    data(pair)
    assert pair.sync()[0] == 0
    pair.n2.top.rename(pair.top / "away")
    assert pair.sync()[0] == 1
    assert "the last copy to n2 has failed" in pair.status(pair.n1)
    (pair.n1.root.var / failure_name("n2", "svc", "sync#1")).write_text("")
    assert "the last copy to n2 has failed" in pair.status(pair.n1)
    (pair.top / "away").rename(pair.n2.top)
    assert pair.sync()[0] == 0
    assert "warn" not in pair.status(pair.n1)


def test_invalid_sync_sections_are_refused(pair):
    pair.n1.service(
        "svc", BASE + "sync_period = 12:00-13\n[sync#1]\ntype = copy\nsrc = /a\nsnap = true\ntarget = all\n"
    )
    output = pair.call("-s", "svc", "validate", "config").stderr.replace(f"{pair.n1.root.etc}/", "")
    assert [line.partition(" (")[0] for line in output.splitlines()] == [
        "svc.env:4: DEFAULT.sync_period: malformed parameter value '12:00-13'",
        "svc.env:5: sync#1.dst: dst must be set in section sync#1",
        "svc.env:6: sync#1.type: 'copy' is not allowed",
        "svc.env:8: sync#1.snap: snapshots are not available:"
        " the files would be copied while they are written",
        "svc.env:9: sync#1.target: 'all' is not allowed",
    ]


def test_sync_is_skipped_without_error_while_service_lock_is_held(pair):
    lock = pair.n1.root.locks / "svc"
    lock.parent.mkdir(parents=True)
    running = "INFO SVC syncnodes action is already running"
    with lock.open("w") as holder:
        fcntl.flock(holder, fcntl.LOCK_EX)
        holder.write(f"{os.getpid()}\n")
        holder.flush()
        assert pair.sync() == (0, [running])
        holder.write("123 start\n")
        holder.seek(0)
        holder.write(f"{os.getpid()} start\n")
        holder.flush()
        held = f"INFO SVC the service's lock is held by process {os.getpid()} (start)"
        assert pair.sync() == (0, [running, held])


def test_service_stop_aborts_running_sync_instead_of_waiting(pair):
    (pair.top / "slow").touch()
    with subprocess.Popen(
        pair.argv("-s", "svc", "syncnodes", "--force"),
        env=pair.environment(pair.n1),
        stderr=subprocess.PIPE,
        text=True,
    ) as copy:
        log = pair.top / "ssh.log"
        wait_for(lambda: log.exists() and "rsync --server" in log.read_text(), "the transfer runs")
        stopped = pair.call("-s", "svc", "stop", "--waitlock", "60")
        assert (stopped.returncode, stopped.stderr) == (0, "")
        assert copy.wait(LIMIT_S) == 1
        assert "another action needs the service" in copy.stderr.read()
    assert not (pair.n1.top / "up").exists()
    assert not [pid for pid in marked_processes(pair.n1.top) if lives(pid)]


def marked_processes(top):
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                if f"OPENSVC_HB_ROOT={top}".encode() in (entry / "environ").read_bytes().split(b"\0"):
                    yield int(entry.name)
            except OSError:
                continue


def test_stale_pid_in_sync_lock_file_does_not_get_unrelated_process_killed(pair):
    """The lock's holder has not written its pid yet, and another process now has the old pid."""
    lock = pair.n1.root.locks / "svc"
    lock.parent.mkdir(parents=True)
    with subprocess.Popen(["sleep", "600"]) as innocent, lock.open("w") as holder:
        try:
            fcntl.flock(holder, fcntl.LOCK_EX)
            holder.write(f"{innocent.pid} syncnodes\n")
            holder.flush()
            stopped = pair.call("-s", "svc", "stop", "--waitlock", "0.1")
            assert stopped.returncode == 1
            assert "timed out waiting for lock" in stopped.stderr
            assert innocent.poll() is None
        finally:
            innocent.send_signal(signal.SIGKILL)


def test_app_only_service_is_synced_only_from_node_where_it_was_started(pair):
    pair.n1.service("svc", BASE + "[app#1]\nscript = /bin/true\nstart = 1\nstop = 1\n")
    assert pair.sync()[1] == NOT_UP
    assert pair.call("-s", "svc", "start").returncode == 0
    assert pair.sync() == (0, [POSTSYNC])
    assert pair.call("-s", "svc", "stop").returncode == 0
    assert pair.sync()[1] == NOT_UP


# -- mass commands ------------------------------------------------------------------------


@pytest.fixture
def many(tmp_path):
    """Services: a and c up (c with a heartbeat that knows nothing), b down, d of other nodes."""
    made = Pair(tmp_path)
    one = BASE.replace("n1 n2", "n1") + FS
    made.n1.service("a", one.replace("nodes =", "autostart_node = n1\nnodes =").replace("up", "a"))
    made.n1.service("b", one.replace("up", "b"))
    made.n1.service("c", one.replace("n1", "n1 n2").replace("up", "c") + "[hb#0]\ntype = OpenHA\n")
    made.n1.service("d", one.replace("n1", "n8 n9"))
    for name in "ac":
        (made.n1.top / name).touch()
    return made


def mass(many, *arguments):
    done = many.call(*arguments, module="mass_command")
    return done.returncode, re.findall(r"(?m)^([a-d])$", done.stdout), done.stderr


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("allservices", ["a", "b", "c"]),
        ("allupservices", ["a", "c"]),
        ("alldownservices", ["b"]),
        ("allprimaryservices", ["a", "c"]),
        ("allsecondaryservices", ["b"]),
    ],
)
def test_all_services_commands_can_select_only_up_or_only_down_services(many, command, expected):
    assert mass(many, command, "print", "status") == (0, expected, "")


def test_command_on_all_services_sums_exit_codes_and_can_run_in_parallel(many):
    assert mass(many, "allservices", "status")[0] == 3
    code, names, stderr = mass(many, "allservices", "-p", "print", "status")
    assert (code, sorted(names), stderr) == (0, ["a", "b", "c"], "")
    code, _, stderr = mass(many, "alldownservices", "--parallel", "start", "--rid", "nosuch")
    assert (code, stderr[8:]) == (1, " ERROR   B         no resource and no family nosuch in this service\n")


def test_command_on_all_services_reports_when_no_service_matches(tmp_path):
    pair = Pair(tmp_path)
    assert mass(pair, "allupservices", "syncnodes") == (0, [], "allupservices: no service is up here\n")
    assert mass(pair, "allupservices", "syncall", "--cron") == (0, [], ""), "a timer asks every ten minutes"


def test_sync_from_cron_prints_nothing_when_another_agent_manages_services(tmp_path):
    pair = Pair(tmp_path)
    pair.n1.root.hb.mkdir(parents=True, exist_ok=True)
    (pair.n1.root.hb / "hb.conf").write_text("[hb]\nagent = none\n")
    assert mass(pair, "allupservices", "syncall", "--cron") == (0, [], "")
    status, lines, complaint = mass(pair, "allupservices", "syncall")
    assert (status, lines) == (1, [])
    assert "hb.conf says agent = none" in complaint


def test_unreadable_service_is_reported_and_others_are_processed(many):
    (many.n1.root.etc / "b.env").write_text("[DEFAULT]\nnodes = n1\n")
    code, names, stderr = mass(many, "allservices", "print", "status")
    assert (code, names) == (1, ["a", "c"])
    assert "b.env:1: DEFAULT.service_type: must be set" in stderr


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["allservices", "foo"], "allservices: error: unsupported action"),
        (["allservices", "print", "node"], "allservices: error: unsupported action"),
        (["allservices"], "allservices: error: Missing action"),
        (["allservices", "-s", "a", "status"], "allservices: error: no such option: -s"),
        (["foo"], "mass_command.py: error: called as 'mass_command.py', which is none of"),
    ],
)
def test_usage_error_of_command_on_all_services_exits_with_code_2(many, arguments, error):
    done = many.call(*arguments, module="mass_command")
    assert done.returncode == 2
    assert error in done.stderr


def test_replaced_file_is_backed_up_on_remote_node(pair):
    assert pair.sync()[0] == 0
    there = pair.n2.root.etc / "svc.env"
    there.write_text("[DEFAULT]\ncomment = a night's work\n")
    code, output = pair.sync()
    assert code == 0
    [line] = [line for line in output if "another" in line]
    found = re.search(r"n2 had another etc/opensvc/svc.env: kept there as (\S+)", line)
    assert "a night's work" in Path(found.group(1)).read_text()
    assert there.read_text() == (pair.n1.root.etc / "svc.env").read_text()
    assert not any("another" in line for line in pair.sync()[1])


@pytest.mark.parametrize("has_record", [True, False], ids=["misleading times", "no record"])
def test_only_a_forced_copy_replaces_or_removes_a_script_that_the_other_node_has_written(pair, has_record):
    def sync_when_due():
        (pair.n1.root.var / last_sent_name("svc", "sync#i0")).unlink()
        return pair.sync("syncnodes")

    pair.n1.service("svc", BASE + "sync_schedule = @121\n" + FS)
    here = pair.n1.root.etc / "svc.dir"
    there = pair.n2.root.etc / "svc.dir"
    here.mkdir()
    for name in ("edited-here", "edited-there", "deleted-here"):
        (here / name).write_text("old")
        os.utime(here / name, (1, 1))
    assert pair.sync()[0] == 0
    (here / "deleted-here").unlink()
    for path in (here / "edited-here", there / "edited-there", there / "made-there"):
        path.write_text("new")
    if has_record:
        for path in (here, here / "edited-here", there / "edited-there"):
            os.utime(path, (0, 0))
    else:
        (pair.n1.root.var / "hb/last-equal/n2.json").unlink()
    code, lines = sync_when_due()
    assert code == 0
    assert any("--fetch-from n2" in line for line in lines)
    expected = {"edited-here": "new", "edited-there": "new", "made-there": "new"}
    for _ in range(2):  # the stamp of the first copy does not make them old
        assert {path.name: path.read_text() for path in there.iterdir()} == expected
        assert sync_when_due()[0] == 0
    assert pair.sync()[0] == 0
    assert {path.name: path.read_text() for path in there.iterdir()} == {
        "edited-here": "new",
        "edited-there": "old",
    }


@pytest.mark.parametrize("editor", ["n1", "n2"])
def test_edit_of_the_file_of_a_service_outlasts_a_scheduled_copy_whatever_its_time(pair, editor):
    pair.n1.service("svc", BASE + "sync_schedule = @121\n" + FS)
    assert pair.sync()[0] == 0
    file = getattr(pair, editor).root.etc / "svc.env"
    file.write_text(file.read_text() + "# edited\n")
    os.utime(file, (1, 1))
    (pair.n1.root.var / last_sent_name("svc", "sync#i0")).unlink()
    code, lines = pair.sync("syncnodes")
    assert code == 0
    assert (pair.n2.root.etc / "svc.env").read_text().endswith("# edited\n")
    assert any("--fetch-from n2" in line for line in lines) == (editor == "n2")


def test_missed_file_is_sent_later_unless_it_was_edited_again(pair):
    pair.n1.service("svc", BASE + FS + "[hb#0]\ntype = OpenHA\n")
    file = pair.n1.root.etc / "svc.env"
    sent_text = file.read_text()
    away = pair.n2.top.rename(pair.top / "away")
    status, lines = pair.sync()
    assert (status, lines[-1]) == (
        1,
        "INFO SVC the daemon sends this service's files to n2 as soon as it can",
    )
    away.rename(pair.n2.top)

    def catch_up():
        argv = [sys.executable, "-m", "opensvc_hb.agent.adapters.file_sender", "n2", "svc"]
        return subprocess.run(argv, env=pair.environment(pair.n1), timeout=LIMIT_S, check=False).returncode

    file.write_text(sent_text + "# unfinished\n")
    assert catch_up() == 1
    assert not (pair.n2.root.etc / "svc.env").exists()
    assert unsent_files.transfers(pair.n1.root) == [("svc", "n2")]
    file.write_text(sent_text)
    assert catch_up() == 0
    assert (pair.n2.root.etc / "svc.env").read_text() == sent_text
    assert unsent_files.transfers(pair.n1.root) == []
