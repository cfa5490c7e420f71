"""The fs drivers: the mount table read as text, and the tools' commands by transcript."""

import errno
import os
import struct
import subprocess
import threading
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from opensvc_hb.agent.resource import ActionError, CommandResult, Occasion, Status
from opensvc_hb.cli.hbmgr.alarm_lines import alarm_lines
from opensvc_hb.linux.process.terminate import is_our_cmd
from opensvc_hb.linux.storage import disk_names, disks, mount_users, mounts
from opensvc_hb.node.finding.entries import make_entries
from opensvc_hb.node.finding.record import ERROR, Finding, command
from tests.unit.driver_loader import Recorder, alarms_of, checked, context, converted, driver, module

GIVEN_UP = "fs is not writable: the kernel has given it up after an error, see its log"
DONE = (0, "", "")
MOUNTED = "40 22 253:9 / /m rw - ext4 /dev/gone rw"
BLKID = "blkid -c /dev/null -o device -t"
TABLE = (
    "22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda1 rw,errors=remount-ro\n"
    "25 22 0:5 / /dev rw,nosuid shared:2 - devtmpfs udev rw,size=1000k\n"
    "30 22 254:1 / /srv rw,relatime shared:3 master:1 - xfs /dev/vdb rw,attr2\n"
)


class Machine:
    """A mount table in a file, changed by the transcript's commands."""

    def __init__(self, tmp_path):
        self.tmp_path = tmp_path
        self.proc = tmp_path / "proc"
        self.sys = tmp_path / "sys"
        self.table = self.proc / "self/mountinfo"
        self.table.parent.mkdir(parents=True)
        self.has()

    def has(self, *lines):
        self.table.write_text(TABLE + "".join(f"{line}\n" for line in lines))

    def add(self, line):
        def mount():
            self.table.write_text(f"{self.table.read_text()}{line}\n")
            return DONE

        return mount

    def fstab(self, text):
        (self.tmp_path / "etc").mkdir()
        (self.tmp_path / "etc/fstab").write_text(text)

    def remove(self, mount_point):
        """Unmount what is seen there, as the kernel does."""

        def umount():
            lines = self.table.read_text().splitlines(keepends=True)
            top = [line for line in lines if line.split()[4] == mount_point][-1]
            self.table.write_text("".join(line for line in lines if line != top))
            return DONE

        return umount

    def loop(self, image, number=0):
        folder = self.sys / f"dev/block/7:{number}/loop"
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "backing_file").write_text(f"{image}\n")

    def fs(self, name, transcript=(), *, dev="/dev/gone", mnt="/m", around=(), **written):
        """Return fs#1, whose commands and log lines are in `self.recorder`."""
        kind = driver(f"fs.{name}")
        self.recorder = Recorder(transcript)
        driver_context = context(self.tmp_path, self.recorder, service_resources=lambda: tuple(around))
        written = {"dev": str(dev), "mnt": str(mnt), **({} if name == "auto" else {"type": name}), **written}
        made = kind("fs#1", converted(kind, **written), driver_context)
        made.proc_path, made.sys_path, made.machine_path = self.proc, self.sys, self.tmp_path
        made.etab = self.tmp_path / "etab"
        return made


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


@pytest.fixture
def image(tmp_path):
    path = tmp_path / "b.img"
    path.write_bytes(bytes(4096))
    return path


@pytest.mark.parametrize(("found", "checks"), [("ext3", True), ("xfs", False), ("", False), ("btrfs", None)])
def test_file_system_type_is_autodetected_when_not_configured(machine, image, tmp_path, found, checks):
    mnt = tmp_path / "m"
    transcript = [(f"blkid -p -o value -s TYPE {image}", (0, f"{found}\n", ""))]
    if checks:
        transcript.append((f"e2fsck -p {image}", DONE))
    if checks is not None:
        line = f"40 22 7:0 / {mnt} rw - {found or 'ntfs3'} /dev/loop0 rw"
        transcript.append((f"mount -t auto -o loop {image} {mnt}", machine.add(line)))
    machine.loop(image)
    made = machine.fs("auto", transcript, dev=image, mnt=mnt)
    if checks is None:
        with pytest.raises(ActionError, match="is btrfs: say so by `type` in fs#1"):
            made.start()
    else:
        made.start()
        assert made.activated is True


def test_image_file_is_checked_and_mounted_with_same_log_lines_as_opensvc(machine, image, tmp_path):
    mnt = tmp_path / "svcfail"
    clean = f"{image}: clean, 13/8192 files, 6940/32768 blocks\n"
    steps = [
        (f"e2fsck -p {image}", (0, clean, "")),
        (
            f"mount -t ext4 -o rw,loop {image} {mnt}",
            machine.add(f"40 22 7:0 / {mnt} rw - ext4 /dev/loop0 rw"),
        ),
    ]
    machine.loop(image)
    made = machine.fs("ext4", steps, dev=image, mnt=f"{mnt}/", mnt_opt="rw,loop")
    assert made.status() is Status.DOWN
    made.start()
    assert machine.recorder.texts("INFO") == [
        f"create missing mountpoint {mnt}",
        f"e2fsck -p {image}",
        f"output:\n{clean}",
        f"mount -t ext4 -o rw,loop {image} {mnt}",
    ]
    assert mnt.is_dir()
    assert made.activated is True
    assert made.status() is Status.UP


@pytest.mark.parametrize(("written", "passed"), [("", "loop"), ("rw", "rw,loop"), ("loop=/dev/loop7", None)])
def test_loop_option_is_added_when_mounting_image_file(machine, image, written, passed):
    made = machine.fs("xfs", dev=image, mnt_opt=written)
    assert ",".join(made.options_to_mount()) == (passed or written)


@pytest.mark.parametrize("code", [0, 1, 32, 33])
def test_fsck_accepts_same_exit_codes_as_opensvc_agent(machine, image, code):
    machine.fs("ext4", [(f"e2fsck -p {image}", (code, "", ""))], dev=image).check_file_system()


@pytest.mark.parametrize("code", [2, 4, 8, -9])
def test_failed_fsck_fails_start(machine, image, tmp_path, code):
    steps = [(f"e2fsck -p {image}", (code, "", "UNEXPECTED INCONSISTENCY\n"))]
    made = machine.fs("ext4", steps, dev=image, mnt=f"{tmp_path}/m")
    with pytest.raises(ActionError, match=rf"failed with status {code}: UNEXPECTED INCONSISTENCY"):
        made.start()
    assert machine.recorder.texts("WARNING") == ["stderr:\nUNEXPECTED INCONSISTENCY\n"]


def test_second_start_does_not_mount_again(machine, image):
    machine.loop(image)
    machine.has("40 22 7:0 / /m rw - ext4 /dev/loop0 rw")
    made = machine.fs("ext4", dev=image)
    made.start()
    assert machine.recorder.texts() == [f"fs({image} /m) is already mounted"]
    assert made.activated is False


def test_mount_is_still_recognised_after_its_device_node_vanished(machine):
    machine.has("40 22 253:9 / /m rw - ext4 /dev/mapper/gone rw")
    made = machine.fs("ext4", [("umount /m", machine.remove("/m"))], dev="/dev/mapper/gone")
    assert made.status() is Status.UP
    made.stop()
    assert made.status() is Status.DOWN
    made.stop()
    assert machine.recorder.texts() == ["umount /m", "fs(/dev/mapper/gone /m) is already umounted"]


@pytest.mark.parametrize(
    ("options", "asked", "status", "messages"),
    [
        ("rw - ext4 /dev/gone rw", "", Status.UP, []),
        ("ro - xfs /dev/gone rw", "", Status.WARN, ["fs is not writable"]),
        ("rw - squashfs /dev/gone ro", "", Status.WARN, ["fs is not writable"]),
        ("rw,relatime - ext4 /dev/gone ro,errors=remount-ro", "", Status.DOWN, [GIVEN_UP]),
        ("rw - ext4 /dev/gone rw,emergency_ro", "", Status.DOWN, [GIVEN_UP]),
        ("rw - ext4 /dev/gone rw,shutdown", "", Status.DOWN, [GIVEN_UP]),
        ("ro - ext4 /dev/gone ro", "noatime,ro", Status.UP, []),
    ],
)
def test_read_only_mount_warns_and_counts_as_down_after_kernel_error(
    machine, options, asked, status, messages
):
    machine.has(f"40 22 253:9 / /m {options}")
    made = machine.fs("ext4", mnt_opt=asked)
    assert (made.status(), made.messages) == (status, messages)


@pytest.mark.parametrize(
    ("errors", "read_only", "on_reading", "on_changing", "status"),
    [
        ("0", "0", errno.ENODATA, None, Status.UP),  # a change would hang in a frozen file system
        ("0", "0", errno.EIO, None, Status.DOWN),
        ("2", "0", errno.ENODATA, errno.ENODATA, Status.UP),  # errors=continue
        ("2", "0", errno.ENODATA, errno.EROFS, Status.DOWN),
        ("0", "1", errno.ENODATA, errno.EROFS, Status.DOWN),
        ("2", "0", errno.ENODATA, errno.EACCES, Status.UP),  # the caller is not root
    ],
)
def test_aborted_ext4_is_down_although_mount_table_says_read_write(
    machine, monkeypatch, *, errors, read_only, on_reading, on_changing, status
):
    """The answers are those of Linux 6.1 and 6.12."""
    machine.has(MOUNTED)
    for name, text in (("dev/block/253:9/ro", read_only), ("fs/ext4/253:9/errors_count", errors)):
        (machine.sys / name).parent.mkdir(parents=True)
        (machine.sys / name).write_text(f"{text}\n")

    def fail(number):
        assert number is not None
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "getxattr", lambda *_: fail(on_reading))
    monkeypatch.setattr(os, "removexattr", lambda *_: fail(on_changing))
    assert machine.fs("ext4").status() is status


def test_fsck_mount_and_unmount_use_timeouts_of_service(machine):
    """The check of a large disk takes hours."""
    image, place = machine.tmp_path / "image", machine.tmp_path / "m"
    image.touch()
    machine.loop(image)
    steps = [
        (f"e2fsck -p {image}", DONE),
        (f"mount -t ext4 -o loop {image} {place}", machine.add(f"40 22 7:0 / {place} rw - ext4 x rw")),
    ]
    made = machine.fs("ext4", steps, dev=image, mnt=place)
    made.context = made.context._replace(default={"start_timeout": 7200.0, "stop_timeout": 900.0}.get)
    made.start()
    machine.recorder.transcript.append((f"umount {place}", machine.remove(str(place))))
    made.run_umount(str(place))
    assert machine.recorder.limits_s == [7200.0, 7200.0, 900.0]


def test_other_device_mounted_on_our_mount_point_is_left_alone(machine):
    machine.has("40 22 253:9 / /m rw - ext4 /dev/other rw")
    made = machine.fs("ext4")
    assert made.status() is Status.DOWN
    assert made.messages == ["/dev/other is mounted there instead"]
    with pytest.raises(ActionError, match="/dev/other is already mounted on /m"):
        made.start()
    made.stop()
    assert machine.recorder.ran == []


def test_overmounted_file_system_warns_and_stop_unmounts_top_mount_first(machine):
    machine.has(MOUNTED, "41 40 253:8 / /m rw - ext4 /dev/other rw")
    made = machine.fs("ext4", [("umount /m", machine.remove("/m"))] * 2)
    assert made.status() is Status.WARN
    made.stop()
    assert made.held() == ()
    assert machine.recorder.texts("WARNING") == ["/dev/other is mounted on it, on /m"]


def test_mount_hidden_by_parent_mount_is_left_to_operator(machine):
    machine.has("40 22 253:9 / /a/m rw - ext4 /dev/gone rw", "41 22 253:8 / /a rw - ext4 /dev/other rw")
    made = machine.fs("ext4", mnt="/a/m")
    assert made.status() is Status.WARN
    with pytest.raises(ActionError, match=r"^/a/m is out of reach: /dev/other is mounted over /a$"):
        made.stop()
    assert made.held() == ("/dev/gone mounted on /a/m",)


def test_other_mounts_of_same_device_count_as_active_and_are_unmounted(machine):
    machine.has("40 22 253:9 /www /b rw - ext4 /dev/gone rw", "41 22 253:9 / /c rw - ext4 /dev/gone rw")
    steps = [("umount /b", machine.remove("/b")), ("umount /c", machine.remove("/c"))]
    made = machine.fs("ext4", steps)
    assert made.status() is Status.DOWN
    assert made.messages == ["mounted on /b", "mounted on /c"]
    assert made.held() == ("/dev/gone mounted on /b", "/dev/gone mounted on /c")
    made.stop()
    assert made.held() == ()


def test_other_mounts_of_system_disk_are_left_alone(machine):
    machine.table.write_text(
        "22 1 254:0 / / rw - ext4 /dev/gone rw\n"
        "23 22 254:0 / /home rw - ext4 /dev/gone rw\n"
        "24 22 254:0 / /m rw - ext4 /dev/gone rw\n"
    )
    made = machine.fs("ext4", [("umount /m", machine.remove("/m"))])
    made.stop()
    assert made.held() == ()


@pytest.mark.parametrize("through", ["end", "parent"])
def test_mount_point_behind_symlink_is_recognised(machine, tmp_path, through):
    (tmp_path / "real/m").mkdir(parents=True)
    (tmp_path / "link").symlink_to("real" if through == "parent" else "real/m")
    mnt = tmp_path / ("link/m" if through == "parent" else "link")
    machine.has(f"40 22 253:9 / {tmp_path}/real/m rw - ext4 /dev/gone rw")
    steps = [(f"umount {tmp_path}/real/m", machine.remove(f"{tmp_path}/real/m"))]
    made = machine.fs("ext4", steps, mnt=mnt)
    assert made.status() is Status.UP
    made.stop()
    assert made.status() is Status.DOWN


def test_symlinks_in_mount_path_are_resolved_like_kernel_does(tmp_path):
    (tmp_path / "a/b").mkdir(parents=True)
    for name, target in (("one", "a"), ("two", "./one/b"), ("up", "a/../two"), ("circle", "circle")):
        (tmp_path / name).symlink_to(target)
    top = str(tmp_path)
    assert mounts.real_path(f"{top}/up//x", frozenset()) == f"{top}/a/b/x"
    assert mounts.real_path(f"{top}/circle", frozenset()) == f"{top}/circle"
    assert mounts.real_path(f"{top}/two", frozenset({f"{top}/two"})) == f"{top}/two"
    assert mounts.real_path(f"{top}/one/up", frozenset({top}), on_root_only=True) == f"{top}/one/up"


@pytest.mark.parametrize("dev", ["LABEL=web", "/dev/disk/by-id/scsi-1"])
def test_mount_is_recognised_after_its_disk_label_or_udev_link_vanished(machine, dev):
    machine.has("40 22 253:9 / /m rw - ext4 /dev/sdx rw")
    looked_up = [(f"{BLKID} LABEL=web", (2, "", ""))] if "=" in dev else []
    steps = [*looked_up, ("umount /m", machine.remove("/m"))]
    made = machine.fs("ext4", steps, dev=dev)
    made.stop()
    assert machine.recorder.texts("INFO") == ["umount /m"]


@pytest.mark.parametrize(
    ("answer", "status", "message"),
    [
        ((0, "2\n", ""), Status.UP, None),
        (
            (1, "", "stat: cannot statx '/m': Input/output error\n"),
            Status.DOWN,
            "Input/output error: shut down by the kernel, see its log",
        ),
        ((1, "", "stat: cannot statx '/m': Permission denied\n"), Status.UP, None),
        (ActionError("'stat' did not end in time"), Status.WARN, "/m does not answer within 5 s"),
    ],
)
def test_xfs_shut_down_by_kernel_is_detected(machine, answer, status, message):
    machine.has("40 22 253:9 / /m rw - xfs /dev/gone rw")
    made = machine.fs("xfs", [("stat -c %i /m", answer)])
    assert (made.status(), made.messages) == (status, [message] if message else [])


def test_start_remounts_file_system_that_kernel_shut_down(machine, image):
    machine.loop(image)
    line = "40 22 7:0 / /m rw - xfs /dev/loop0 rw"
    machine.has(line)
    steps = [
        ("stat -c %i /m", (1, "", "stat: cannot statx '/m': Input/output error\n")),
        ("umount /m", machine.remove("/m")),
        (f"mount -t xfs -o loop {image} /m", machine.add(line)),
    ]
    made = machine.fs("xfs", steps, dev=image)
    made.make_mount_point = lambda: None
    made.start()
    assert made.activated


BUSY = (32, "", "umount: /m: target is busy.\n")


def test_busy_mount_with_no_process_using_it_gives_error_on_stop(machine):
    machine.has(MOUNTED)
    steps = [("umount /m", BUSY), ("sync -f /m", DONE), *[("umount /m", BUSY)] * 4]
    made = machine.fs("ext4", steps)
    made.grace_s = 0.0
    with pytest.raises(ActionError, match=r"^/m is busy: held by no process that can be seen from here$"):
        made.stop()
    assert machine.recorder.lines == [
        ("INFO", "umount /m"),
        ("WARNING", "stderr:\numount: /m: target is busy.\n"),
        ("INFO", "sync -f /m"),
        *[("INFO", "umount /m"), ("WARNING", "stderr:\numount: /m: target is busy.\n")] * 4,
    ]


def test_mount_that_a_system_call_holds_for_a_moment_is_unmounted(machine):
    """After a thaw, the blocked calls need a moment to return, and no process can be found that has them."""
    machine.has(MOUNTED)
    busy = [("umount /m", BUSY), ("sync -f /m", DONE), ("umount /m", BUSY), ("umount /m", BUSY)]
    made = machine.fs("ext4", [*busy, ("umount /m", machine.remove("/m"))])
    made.grace_s = 0.0
    made.stop()
    assert made.own_mounts(made.mounts()) == ()


def test_error_of_a_busy_mount_can_name_the_parent_of_its_holder():
    """A loop that starts a new holder after each kill is what the operator must stop."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        holders = [mount_users.Holder(child.pid, "cat", may_kill=True)]
        assert mount_users.holders_text(holders) == f"{child.pid} (cat)"
        text = mount_users.holders_text(holders, with_parents=True)
    assert text.startswith(f"{child.pid} (cat), started by {os.getpid()} (")


def test_hung_write_back_does_not_prevent_unmount(machine):
    machine.has(MOUNTED)
    late = ActionError("'sync -f /m' did not end within 30 s, killed")
    steps = [("umount /m", BUSY), ("sync -f /m", lambda: late), ("umount /m", machine.remove("/m"))]
    machine.fs("ext4", steps).stop()
    assert machine.recorder.texts("WARNING")[-1] == str(late)


def test_unmount_failure_other_than_busy_kills_no_process(machine):
    machine.has(MOUNTED)
    steps = [("umount /m", (32, "", "umount: /m: must be superuser to unmount.\n"))]
    made = machine.fs("ext4", steps)
    with pytest.raises(ActionError, match="must be superuser"):
        made.stop()


INNER = "41 40 0:9 / /m/a\\040b rw - tmpfs none rw"


def test_nested_mount_is_unmounted_first(machine):
    machine.has(MOUNTED, INNER)
    steps = [("umount /m/a b", machine.remove("/m/a\\040b")), ("umount /m", machine.remove("/m"))]
    machine.fs("ext4", steps).stop()
    assert machine.recorder.texts("WARNING") == ["none is mounted on it, on /m/a b"]


def test_stopping_outer_file_system_does_not_unmount_nested_resource(machine):
    machine.has(MOUNTED, INNER)
    made = machine.fs("ext4", around=[SimpleNamespace(group="fs", rid="fs#2", options={"mnt": "/m/a b"})])
    with pytest.raises(ActionError, match=r"^/m/a b is mounted on it: stop fs#2 first$"):
        made.stop()


def test_stop_makes_nfs_server_release_file_system(machine, tmp_path):
    """Exports by hand, locks, and files that NFSv4 clients have open keep a file system busy."""
    machine.has(MOUNTED)
    nfsd = machine.proc / "fs/nfsd"
    for number, device in (("1", "fd:09"), ("2", "fd:08")):
        (nfsd / "clients" / number).mkdir(parents=True)
        (nfsd / "clients" / number / "states").write_text(
            f'- 0x01: {{ type: open, access: rw, deny: --, superblock: "{device}:12", filename: "f" }}\n'
        )
        (nfsd / "clients" / number / "info").write_text(f'clientid: 0x1\naddress: "10.0.0.{number}:900"\n')
        (nfsd / "clients" / number / "ctl").touch()
    (nfsd / "unlock_filesystem").touch()
    (tmp_path / "etab").write_text("/m/data\tn3(rw)\n/mm\tn3(rw)\n")

    def unexport():
        (tmp_path / "etab").write_text("/mm\tn3(rw)\n")
        return DONE

    steps = [
        ("umount /m", BUSY),
        ("sync -f /m", DONE),
        ("umount /m", BUSY),
        ("env RES_OPTIONS=timeout:1 attempts:1 exportfs -u n3:/m/data", unexport),
        ("umount /m", BUSY),
        ("umount /m", machine.remove("/m")),
    ]
    machine.fs("ext4", steps).stop()
    assert (nfsd / "unlock_filesystem").read_text() == "/m\n"
    assert (nfsd / "clients/1/ctl").read_text() == "expire\n"
    assert (nfsd / "clients/2/ctl").read_text() == ""


def test_tmpfs_is_mounted_with_same_log_lines_as_opensvc(machine, tmp_path):
    steps = [(f"mount -t tmpfs none {tmp_path}", machine.add(f"40 22 0:50 / {tmp_path} rw - tmpfs none rw"))]
    made = machine.fs("tmpfs", steps, dev="none", mnt=tmp_path)
    made.start()
    assert machine.recorder.texts() == ["fsck not implemented for tmpfs", f"mount -t tmpfs none {tmp_path}"]
    assert made.status() is Status.UP
    assert machine.fs("tmpfs", dev="none", mnt="/srv").status() is Status.DOWN, "xfs is mounted there"


def test_bind_mount_is_recognised_by_its_source_directory(machine):
    machine.has("40 22 254:1 /data /m rw - xfs /dev/vdb rw")
    statuses = [
        machine.fs("bind", dev=dev).status() for dev in ("/srv/data", "/srv/data/", "/srv/other", "/data")
    ]
    assert statuses == [Status.UP, Status.UP, Status.DOWN, Status.DOWN]


@pytest.mark.parametrize("dev", ["/dev/nosuch", "LABEL=nosuch"])
def test_missing_device_fails_start_before_mount_point_is_created(machine, tmp_path, dev):
    made = machine.fs("xfs", [(f"{BLKID} {dev}", (2, "", ""))] * ("=" in dev), dev=dev, mnt=tmp_path / "m")
    with pytest.raises(ActionError, match=rf"^device does not exist {dev}$"):
        made.start()
    assert not (tmp_path / "m").exists()


@pytest.mark.parametrize(
    ("cause", "rest"),
    [
        (
            "wrong fs type, bad option, bad superblock on /dev/drbd0",
            ", missing codepage or helper program, or other error",
        ),
        ("can't read superblock on /dev/drbd0", ""),
    ],
)
def test_short_alarm_of_a_failed_mount_shows_the_cause(machine, tmp_path, cause, rest):
    hint = "       dmesg(1) may have more information after failed mount system call.\n"
    answer = (32, "", f"mount: /srv/stacks-disk: {cause}{rest}.\n{hint}")
    made = machine.fs("tmpfs", [(f"mount -t tmpfs none {tmp_path}", answer)], dev="none", mnt=tmp_path)
    with pytest.raises(ActionError) as caught:
        made.start()
    assert "\n" not in str(caught.value)
    retry = command("hbmgr", "retry", "stacks")
    facts = {"detail": f"fs#1: {caught.value}", "times": "4 times", "left_s": 30}
    alarm = Finding.of("start-retried", ERROR, retry, service="stacks", **facts)
    (entry,) = make_entries([alarm._replace(node="n2")], "n2")
    assert f"{cause}. See dmesg" in " ".join(alarm_lines(entry, "n2").text)


def test_resource_label_shows_device_and_mount_point_and_outer_mount_sorts_first(machine):
    made = [machine.fs("tmpfs", dev="none", mnt=mnt) for mnt in ("/srv/a/b", "/srv/a/")]
    assert made[1].label == "none@/srv/a"
    assert sorted(made, key=lambda fs: fs.sort_key) == [made[1], made[0]]


@pytest.mark.parametrize("text", ["srv", "", "/", "//"])
def test_invalid_mount_points_are_refused(text):
    with pytest.raises(ValueError, match=r"root of the node|not an absolute path"):
        module("fs._file_system").mount_point(text)


def test_mountinfo_optional_fields_and_escapes_are_parsed():
    parse = mounts.parse_mountinfo
    (mount,) = parse(
        "30 22 254:1 /x\\040y /srv\\011z rw,noatime shared:3 master:1 - xfs /dev/v\\134b rw,ro_x\n"
    )
    assert (mount.mount_id, mount.device, mount.root) == (30, "254:1", "/x y")
    assert (mount.mount_point, mount.fs_type, mount.source) == ("/srv\tz", "xfs", "/dev/v\\b")
    assert not mount.is_failed
    assert parse("1 2 3:4 / / rw -\nnonsense\n\n") == ()


@given(st.text())
def test_mountinfo_parser_accepts_any_text_without_crash(text):
    mounts.parse_mountinfo(text)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/srv/data/x", ("254:1", "/data/x")),
        ("/srv", ("254:1", "/")),
        ("/srvx", ("254:0", "/srvx")),
        ("/", ("254:0", "/")),
    ],
)
def test_path_is_located_in_its_containing_file_system(path, expected):
    assert mounts.locate_path(mounts.parse_mountinfo(TABLE), path) == expected


def test_our_daemon_and_command_processes_are_recognised_by_their_command_line():
    assert is_our_cmd(("/usr/bin/python3", "/usr/bin/hbmgr", "daemon"))
    assert is_our_cmd(("/usr/bin/python3", "-m", "opensvc_hb.runner.process"))
    assert not is_our_cmd(("/usr/bin/vim", "notes"))


def counted(machine, device, done, waiting):
    """Let the kernel count requests to a device."""
    folder = machine.sys / "dev/block" / device
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "stat").write_text(f"{done} 0 0 0 {done} 0 0 0 {waiting} 0 0 0 0 0 0 0 0\n")


@pytest.mark.parametrize(
    ("waiting", "status", "messages"),
    [(0, Status.UP, []), (3, Status.WARN, ["/dev/gone does not answer: 3 requests wait for 0.2 s"])],
)
def test_hung_disk_gives_warning_status(machine, waiting, status, messages):
    machine.has("40 22 253:9 / /m rw - xfs /dev/gone rw")
    counted(machine, "253:9", 10, waiting)
    made = machine.fs("ext4")
    made.hung_s = 0.2
    assert (made.status(), made.messages) == (status, messages)


def test_slow_disk_is_not_reported_as_hung(machine):
    machine.has("40 22 253:9 / /m rw - xfs /dev/gone rw")
    counted(machine, "253:9", 10, 3)
    made = machine.fs("ext4")
    made.hung_s = 60.0
    threading.Timer(0.3, counted, [machine, "253:9", 11, 3]).start()
    assert made.status() is Status.UP


@pytest.mark.parametrize(
    ("device", "expected"),
    [
        ("/dev/my-vg/lv-a", "/dev/mapper/my--vg-lv--a"),
        ("/dev/mapper/my--vg-lv--a", "/dev/mapper/my--vg-lv--a"),
        ("/dev/sda1", "/dev/sda1"),
        ("LABEL=a/b/c/d", "LABEL=a/b/c/d"),
    ],
)
def test_mount_of_vanished_logical_volume_is_recognised_by_device_mapper_name(machine, device, expected):
    assert disks.mapper_path(device) == expected
    machine.has(f"40 22 253:9 / /m rw - xfs {expected} rw")
    asked = [(f"{BLKID} LABEL=a/b/c/d", (2, "", ""))] if "=" in device else []
    made = machine.fs("ext4", asked, dev=device)
    assert made.status() is Status.UP


def test_start_waits_for_device_node_of_logical_volume_to_appear(machine, tmp_path):
    node = tmp_path / "lv"
    assert not machine.fs("xfs", dev=node).device_exists()
    made = machine.fs("xfs", dev=node, around=[SimpleNamespace(group="disk", rid="vg#1")])
    made.appear_s = 60.0
    threading.Timer(0.2, node.touch).start()
    assert made.device_exists()
    made.appear_s = 0.1
    node.unlink()
    assert not made.device_exists()


def test_file_system_is_not_mounted_without_its_scsi_reservation(machine, image):
    reservation = SimpleNamespace(group="disk", rid="fs#1pr", messages=[])
    reservation.status = lambda: reservation.messages.append("held by deb2") or Status.DOWN
    made = machine.fs("ext4", dev=image, around=[reservation])
    with pytest.raises(ActionError, match=r"reservation: fs#1pr is down \(held by deb2\)"):
        made.start()
    assert made.reservable_disks() == (), "an image file is no disk"


def test_nfs_is_recognised_by_server_and_path(machine, tmp_path):
    machine.has("40 22 0:50 / /m rw - nfs4 srv:/data rw,addr=10.0.0.1")
    assert machine.fs("nfs", [("stat -f -c %T /m", (0, "nfs\n", ""))], dev="srv:/data/").status() is Status.UP
    made = machine.fs("nfs", dev="other:/data")
    assert (made.status(), made.messages) == (Status.DOWN, ["srv:/data is mounted there instead"])


@pytest.mark.parametrize(
    ("answer", "message"),
    [
        (ActionError("'stat' did not end within 5 s, killed"), "srv:/data does not answer within 5 s"),
        (
            (1, "", "stat: cannot read: Stale file handle\n"),
            "srv:/data: stat: cannot read: Stale file handle",
        ),
    ],
)
def test_unresponsive_nfs_server_gives_warning_status(machine, answer, message):
    machine.has("40 22 0:50 / /m rw - nfs4 srv:/data rw")
    made = machine.fs("nfs", [("stat -f -c %T /m", answer)], dev="srv:/data")
    assert (made.status(), made.messages) == (Status.WARN, [message])


def test_mount_of_dead_nfs_server_is_unmounted_by_force(machine):
    machine.has("40 22 0:50 / /m rw - nfs4 srv:/data rw")
    hanging = ActionError("'umount /m' did not end within 60 s, killed")
    steps = [("umount /m", hanging), ("umount -f /m", machine.remove("/m"))]
    machine.fs("nfs", steps, dev="srv:/data").stop()
    assert machine.recorder.texts() == ["umount /m", str(hanging), "umount -f /m"]


def test_btrfs_is_recognised_by_any_of_its_disks(machine, tmp_path):
    """Its number in the mount table is none of a disk; the table may name another disk of it."""
    for name in ("one", "two"):
        (tmp_path / name).touch()
    devices = machine.sys / "fs/btrfs/12-34/devices"
    devices.mkdir(parents=True)
    (devices / "one").touch()
    (devices / "two").touch()
    dev = str(tmp_path / "one")
    machine.has("40 22 0:50 /vol /m rw - btrfs /dev/two rw")
    assert machine.fs("btrfs", dev=dev).status() is Status.UP
    machine.has("40 22 0:50 /vol /m rw - btrfs /dev/three rw")
    assert machine.fs("btrfs", dev=dev).status() is Status.DOWN


# --- the disk that is meant ------------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("{image} /elsewhere ext4 defaults 0 2", "delete the line"),
        ("{link} /elsewhere ext4", "delete the line"),
        ("LABEL=other /m/ ext4 rw", "delete the line"),
        ("{image} /m ext4 noauto,x-systemd.automount", "delete the line"),
        ("{image} /m ext4 noauto,rw", ""),
        ("# {image} /m ext4 rw", ""),
        ("LABEL=other /elsewhere ext4 rw", ""),
        ("/dev/nosuch none swap sw", ""),
    ],
)
def test_shared_disk_also_listed_in_fstab_gives_warning(machine, image, line, remedy):
    link = image.with_name("link")
    link.symlink_to(image)
    machine.fstab(f"/dev/vda1 / ext4 rw 0 1\n{line.format(**locals())}\n")
    made = machine.fs("ext4", dev=image)
    message = "".join(alarms_of(made))
    assert message.startswith(f"{machine.tmp_path}/etc/fstab:2 has this node mount ") is bool(remedy)
    assert remedy in message


def test_fstab_line_with_noauto_gets_advice_that_fails_no_check(machine, image):
    machine.fstab(f"{image} /m ext4 noauto\n")
    made = machine.fs("ext4", dev=image)
    made.context = made.context._replace(run=lambda *_: CommandResult((), 0, "", ""))
    [finding] = [finding for finding in made.findings(Occasion.CHECK) if "fstab:1" in finding.cause]
    assert finding.is_advisory
    assert "delete the line" in finding.cause


def test_shared_disk_listed_in_fstab_by_label_gives_warning(machine):
    machine.fstab('LABEL="my\\040data" /data ext4\n')
    looked_up = [(f"{BLKID} LABEL=my data", (2, "", ""))]
    dev = "/dev/disk/by-label/my\\x20data"
    made = machine.fs("ext4", looked_up, dev=dev)
    assert "fstab:1 has this node mount" in alarms_of(made)[0]


@pytest.mark.parametrize("wanted", ["", "m.mount", "m.automount"])
def test_shared_disk_also_mounted_by_systemd_unit_gives_warning(machine, image, wanted):
    units = machine.tmp_path / "etc/systemd/system"
    (units / "local-fs.target.wants").mkdir(parents=True)
    (units / "m.mount").write_text(f"[Mount]\nWhat={image}\nWhere=/m\n")
    if wanted:
        (units / "local-fs.target.wants" / wanted).symlink_to(f"../{wanted}")
    made = machine.fs("ext4", dev=image)
    message = "".join(alarms_of(made))
    assert (f"{units}/m.mount:2 " in message) is bool(wanted)
    assert message.endswith(f"systemctl disable {wanted}" if wanted else "")


def test_fstab_entry_is_accepted_for_single_node_service(machine, image):
    machine.fstab(f"{image} /m ext4\n")
    made = machine.fs("ext4", dev=image)
    made.context = made.context._replace(nodes=("deb1",))
    assert alarms_of(made) == ()


def test_mount_is_refused_when_two_disks_have_same_label_or_uuid(machine, tmp_path):
    answer = (0, f"{tmp_path}/b\n{tmp_path}/a\n", "")
    for name in "ab":
        (tmp_path / name).touch()
    made = machine.fs("ext4", [(f"{BLKID} UUID=1-2", answer)], dev="UUID=1-2")
    with pytest.raises(ActionError, match=rf"^{tmp_path}/a and {tmp_path}/b both answer to UUID=1-2, as "):
        made.start()
    assert [danger.partition(", ")[0] for danger in alarms_of(made)] == [
        f"{tmp_path}/a and {tmp_path}/b both answer to UUID=1-2"
    ]


@pytest.mark.parametrize("begins", ["", r"\x2f"])
def test_devices_sharing_one_udev_link_name_are_reduced_to_distinct_disks(machine, monkeypatch, begins):
    monkeypatch.setattr(disk_names, "UDEV_CLAIMS", machine.tmp_path)
    claims = machine.tmp_path / rf"{begins}disk\x2fby-label\x2fmy\x5cx20data"
    claims.mkdir()
    for number, inside, text in (
        ("254:0", "holders/dm-1/dev", "254:1"),
        ("254:1", "dm/name", "vg-data"),
        ("8:16", "device/wwid", "naa.5000"),
        ("8:32", "device/wwid", "naa.5000"),
    ):
        path = machine.sys / "dev/block" / number / inside
        path.parent.mkdir(parents=True)
        path.write_text(text)
        (claims / f"b{number}").symlink_to("0:/dev/sdx")
    (claims / "b7:9").touch()  # it is gone
    driver_context = context(machine.tmp_path, Recorder())
    found = disk_names.disks_with(driver_context.run, disk_names.DiskName("LABEL", "my data"), machine.sys)
    assert found == ("/dev/8:16", "/dev/mapper/vg-data")


def test_files_hidden_below_mount_point_are_reported(machine, image, tmp_path):
    mnt = tmp_path / "mnt"
    mnt.mkdir()
    for name in (".keep", "backup.tar", "log"):
        (mnt / name).touch()
    steps = [(f"mount -t xfs -o loop {image} {mnt}", DONE)]
    made = machine.fs("xfs", steps, dev=image, mnt=mnt)
    message = f"{mnt} hides the files below its mount point (backup.tar and 1 more): "
    assert any(str(line).startswith(message) for line in checked(made))
    made.start()
    assert machine.recorder.texts("WARNING")[0].startswith(message)


def write_ext(image, state=1, mounts=7, mounts_max=-1, checked_s=0, period_s=0, features=4):
    """Give an image the superblock of an ext file system."""
    block = bytearray(1024)
    struct.pack_into("<HhHH", block, 0x34, mounts, mounts_max, 0xEF53, state)
    struct.pack_into("<II", block, 0x40, checked_s, period_s)
    struct.pack_into("<I", block, 0x5C, features)
    image.write_bytes(bytes(1024) + block)


DAY = 86400


@pytest.mark.parametrize(
    ("says", "days", "reason"),
    [
        ({}, 4000, ""),
        ({"mounts": 29, "mounts_max": 30}, 0, ""),
        ({"mounts": 30, "mounts_max": 30}, 0, "it was mounted 30 times since its last check"),
        ({"period_s": 180 * DAY}, 179, ""),
        ({"period_s": 180 * DAY}, 181, "its last check was 181 days ago"),
        ({"state": 3}, 0, "the kernel has found errors in it"),
    ],
)
def test_full_fsck_due_at_next_start_is_predicted(image, says, days, reason):
    """e2fsck -p looks at all of it when that is due: minutes in a takeover, which nobody has planned."""
    write_ext(image, checked_s=1_000_000, **says)
    block = module("fs.ext4").read_superblock(str(image))
    reported = block.reason_to_check(1_000_000 + DAY * days + 7200)
    assert reported.startswith(reason)
    assert bool(reason) is bool(reported)


def test_check_reports_ext4_that_is_due_for_fsck(machine, image):
    write_ext(image, mounts=9, mounts_max=9)
    made = machine.fs("ext4", dev=image)
    assert checked(made)[-1].endswith(f"on one node only: e2fsck -f {image}")


@pytest.mark.parametrize(
    ("says", "is_checked"), [({}, False), ({"features": 0}, True), ({"state": 0}, True), ({"state": 3}, True)]
)
def test_fsck_is_skipped_when_journal_replay_suffices(machine, image, says, is_checked):
    """So nothing is checked where a journal is enough: each check keeps the users waiting."""
    write_ext(image, **says)
    steps = [(f"e2fsck -p {image}", DONE)] if is_checked else []
    machine.fs("ext4", steps, dev=image).check_file_system()
    assert bool(machine.recorder.texts("INFO")) is is_checked


def test_file_system_error_recorded_only_in_ext4_journal_triggers_fsck(machine, image, tmp_path):
    """The previous node found the error, and died before it could record the error anywhere else."""
    mnt = tmp_path / "m"

    def replay():
        write_ext(image, state=3)
        return DONE

    def repair():
        write_ext(image)
        return (1, "", "")

    write_ext(image)
    mount = f"mount -t ext4 -o loop {image} {mnt}"
    steps = [
        (mount, replay),
        (f"umount {mnt}", DONE),
        (f"e2fsck -p {image}", repair),
        (mount, DONE),
    ]
    made = machine.fs("ext4", steps, dev=image, mnt=mnt)
    made.start()
    assert machine.recorder.texts("INFO")[1:] == [line for line, _answer in steps]


def test_xfs_mount_failing_on_duplicate_uuid_reports_the_conflicting_mount(machine, image, monkeypatch):
    machine.has("40 22 253:9 / /backup rw - xfs /dev/snap rw", "41 22 253:8 / /b rw - xfs /dev/x rw,nouuid")
    monkeypatch.setattr(module("fs.xfs"), "device_number", lambda _path: "253:7")
    of_all = [
        (f"blkid -p -o value -s UUID {path}", (0, text, ""))
        for path, text in ((image, "1-2\n"), ("/dev/vdb", "9-9\n"), ("/dev/snap", "1-2\n"))
    ]
    mount = (f"mount -t xfs -o loop {image} {machine.tmp_path}/m", (32, "", "wrong fs type, bad option\n"))
    made = machine.fs("xfs", [*of_all, mount, *of_all], dev=image, mnt=f"{machine.tmp_path}/m")
    [found] = checked(made)
    assert found.prevents
    with pytest.raises(ActionError, match=rf"^/dev/snap, a copy of {image}, is mounted on /backup, and the "):
        made.start()


def test_mount_table_is_scanned_only_once_for_thousands_of_file_systems(machine):
    asked = []

    def resources():
        asked.append(1)
        return tuple(file_systems)

    file_systems = [machine.fs("ext4", dev="/dev/vdc", mnt=f"/srv/m{number}") for number in range(3)]

    place_of = module("_path_mounts").locate
    driver_context = context(machine.tmp_path, Recorder(), service_resources=resources)
    places = [place_of(driver_context, f"/srv/m{number}/run", machine.proc) for number in range(3)]
    assert [place.unmounted for place in places] == [("/srv/m0",), ("/srv/m1",), ("/srv/m2",)]
    assert len(asked) == 1
    machine.add("31 30 254:2 / /srv/m1 rw - ext4 /dev/vdc rw")()
    assert place_of(driver_context, "/srv/m1/run", machine.proc) == ("/srv/m1/run", ("/srv/m1",), ())
    assert len(asked) == 2


@pytest.mark.parametrize(
    ("kind", "options", "given", "message"),
    [
        ("cifs", "username=web,password=s3=cret", "username=web,credentials=", "password=s3=cret\n"),
        ("cifs", 'password="s3,c; ret",username=web', "username=web,credentials=", "password=s3,c; ret\n"),
        ("cifs", 'username=web,"password=s3 cret"', "username=web,credentials=", "password=s3 cret\n"),
        ("ceph", "name=web,secret=AQ==", "name=web,secretfile=", "AQ==\n"),
    ],
)
def test_mount_password_is_passed_in_root_only_file(machine, tmp_path, kind, options, given, message):
    """All users can read the arguments of a command."""
    file = tmp_path / "run/opensvc/svc1.fs.1.secret"
    seen = []

    def mount():
        seen.append((file.read_text(), file.stat().st_mode & 0o777))
        return 32, "", "denied"

    line = f"mount -t {kind} -o {given}{file} //srv/data {tmp_path}"
    made = machine.fs("cifs", [(line, mount)], type=kind, dev="//srv/data", mnt=tmp_path, mnt_opt=options)
    with pytest.raises(ActionError, match=r"^mount failed with status 32: denied$"):
        made.start()
    assert (seen, file.exists()) == ([(message, 0o600)], False)
