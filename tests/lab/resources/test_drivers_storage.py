"""The fs and loop drivers with the real kernel, in mount namespaces of their own."""

import os
import re
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

from opensvc_hb.agent import run_tool
from opensvc_hb.agent.resource import ActionError, Status
from tests.lab.driver_bed import (
    DEADLINE_S,
    Made,
    child,
    disk,
    idle,
    image,
    run_scenario,
    scenarios,
    sh,
    short_name,
)
from tests.lab.hung_disk import Passthrough
from tests.unit.driver_loader import module

LAB = Path(__file__).resolve().parents[1]

pytestmark = pytest.mark.lab


def scenario_ext4_image(work):
    """An image file is mounted through a loop device, which goes with it; with errors it is checked first."""
    path = image(work)
    sh("mkfs.ext4", "-q", "-F", str(path))
    mnt = work / "mnt"
    made = Made("fs.ext4", "fs#1", work, type="ext4", dev=str(path), mnt=f"{mnt}/", mnt_opt="rw")
    assert made.status() is Status.DOWN
    mounted = f"mount -t ext4 -o rw,loop {path} {mnt}"
    assert made.start() == [f"create missing mountpoint {mnt}", mounted]
    made.stop()
    sh("tune2fs", "-E", "force_fsck", str(path))
    lines = made.start()
    assert lines[0] == f"e2fsck -p {path}"
    assert lines[-1] == mounted
    assert made.status() is Status.UP
    assert made.start() == [f"fs({path} {mnt}) is already mounted"]
    assert Made("disk.loop", "loop#1", work, file=str(path)).status() is Status.UP
    sh("mount", "-o", "remount,ro", str(mnt))
    assert made.status() is Status.WARN
    assert made.resource.messages == ["fs is not writable"]
    assert made.stop() == [f"umount {mnt}"]
    assert made.status() is Status.DOWN
    assert made.stop() == [f"fs({path} {mnt}) is already umounted"]
    assert Made("disk.loop", "loop#1", work, file=str(path)).status() is Status.DOWN


def scenario_loop_then_xfs(work):
    """A loop device is bound by the disk driver; the fs driver mounts that device by its node."""
    path = image(work, size_mib=320)
    sh("mkfs.xfs", "-q", str(path))
    loop = Made("disk.loop", "loop#1", work, file=str(path))
    lines = loop.start()
    try:
        assert lines[0] == f"losetup -f {path}"
        device = re.fullmatch(rf"(/dev/loop\d+) now loops to {path}", lines[1]).group(1)
        assert loop.start() == [f"{path} is already up"]
        made = Made("fs.xfs", "fs#1", work, type="xfs", dev=device, mnt=str(work / "mnt"), mnt_opt="noatime")
        assert made.start() == [
            f"create missing mountpoint {work}/mnt",
            "fsck not implemented for xfs",
            f"mount -t xfs -o noatime {device} {work}/mnt",
        ]
        assert made.status() is Status.UP
        below = Made("disk.loop", "loop#1", work, [made], file=str(path))
        with pytest.raises(ActionError, match=rf"{device} is still in use on {work}/mnt: stop fs#1 first"):
            below.stop()
        sh("xfs_io", "-x", "-c", "shutdown", str(work / "mnt"))
        assert made.status() is Status.DOWN
        assert made.resource.messages == [
            "fs is not writable: the kernel has given it up after an error, see its log"
        ]
        assert made.start()[1] == f"umount {work}/mnt"
        assert made.status() is Status.UP
        made.stop()
    finally:
        subprocess.run(["umount", str(work / "mnt")], capture_output=True, check=False)
        if loop.status() is Status.UP:
            loop.stop()
    assert loop.status() is Status.DOWN
    assert loop.stop() == [f"{path} is already down"]


def keep_namespace(file):
    """Keep a new mount namespace by a file.

    Linux shows a namespace only in one with a lower number, and each processor gives numbers of its own: one
    of them has made the namespace that we are in.
    """
    for processor in sorted(os.sched_getaffinity(0)):
        unshare = ("unshare", f"--mount={file}", "--propagation", "private", "true")
        words = ("taskset", "-c", str(processor), *unshare)
        if subprocess.run(words, capture_output=True, check=False).returncode == 0:
            return
    raise AssertionError("no processor makes a namespace that can be kept")


def scenario_out_of_sight(work):
    """A stop fails while a namespace that no process shows, kept by a file, has the device mounted."""
    path = image(work)
    sh("mkfs.ext4", "-q", "-F", str(path))
    loop = Made("disk.loop", "loop#1", work, file=str(path))
    device = loop.start()[-1].split()[0]
    made = Made("fs.ext4", "fs#1", work, type="ext4", dev=device, mnt=str(work / "mnt"))
    made.start()
    (work / "kept").mkdir()
    sh("mount", "-t", "tmpfs", "kept", str(work / "kept"))
    sh("mount", "--make-private", str(work / "kept"))
    (work / "kept/namespace").touch()
    keep_namespace(work / "kept/namespace")
    with pytest.raises(ActionError, match=f"{device} is still in use: mounted where it cannot be seen"):
        made.stop()
    assert made.status() is Status.DOWN
    assert made.resource.held()
    sh("umount", str(work / "kept/namespace"))
    made.stop()
    assert made.resource.held() == ()
    loop.stop()


def scenario_label(work):
    """A device may be given by its label; with a clone beside it it is stopped as before, and not started."""
    label = f"drvlab{os.getpid()}"  # no namespace hides the disks of another run

    def made():
        return Made("fs.ext4", "fs#1", work, type="ext4", dev=f"LABEL={label}", mnt=str(work / "mnt"))

    with disk(image(work, "data.img")) as data:
        sh("mkfs.ext4", "-q", "-L", label, data)
        made().start()
        assert made().status() is Status.UP
        (work / "clone.img").write_bytes((work / "data.img").read_bytes())
        with disk(work / "clone.img") as clone:
            running = made()
            assert running.status() is Status.UP
            assert running.resource.reservable_disks() == (data,)
            running.stop()
            assert running.resource.held() == ()
            assert str(work) not in sh("cat", "/proc/self/mountinfo")
            assert made().resource.reservable_disks() == ()
            with pytest.raises(ActionError, match=" and ".join(sorted((data, clone))) + " both answer to"):
                made().start()
        made().start()
        made().stop()
        assert made().status() is Status.DOWN


def scenario_given_up(work):
    """What the kernel has made read-only after an error is down; a start checks it and mounts it anew."""
    with disk(image(work)) as device:
        sh("mkfs.ext4", "-q", "-e", "remount-ro", device)
        made = Made("fs.ext4", "fs#1", work, type="ext4", dev=device, mnt=str(work / "mnt"))
        made.start()
        Path("/sys/fs/ext4", Path(device).name, "trigger_fs_error").write_text("1")
        assert made.status() is Status.DOWN
        made.start()
        (work / "mnt/file").write_text("written")
        assert made.status() is Status.UP
        made.stop()


def scenario_bind(work):
    """A directory is shown at a second place, read-only if asked, and recognised there."""
    (work / "data").mkdir()
    (work / "data/file").write_text("here")
    (work / "link").symlink_to(work / "data")
    for dev, options in ((work / "data", "ro"), (work / "link", "")):
        made = Made(
            "fs.bind", "fs#1", work, type="bind", dev=str(dev), mnt=str(work / "mnt"), mnt_opt=options
        )
        assert made.status() is Status.DOWN
        line = made.start()[-1]
        assert line == f"mount -t none -o {'bind,ro' if options else 'bind'} {dev} {work}/mnt"
        assert (work / "mnt/file").read_text() == "here"
        assert made.status() is Status.UP
        other = Made("fs.bind", "fs#1", work, type="bind", dev=str(work), mnt=str(work / "mnt"))
        assert other.status() is Status.DOWN
        assert "is mounted there instead" in other.resource.messages[0]
        made.stop()
        assert made.status() is Status.DOWN


def scenario_tmpfs(work):
    """A tmpfs without options is mounted with the agent's line."""
    made = Made("fs.tmpfs", "fs#1", work, type="tmpfs", dev="none", mnt=str(work / "a b"))
    assert made.start() == [
        f"create missing mountpoint {work}/a b",
        "fsck not implemented for tmpfs",
        f"mount -t tmpfs none {work}/a b",
    ]
    assert made.status() is Status.UP
    inner = Made("fs.tmpfs", "fs#2", work, type="tmpfs", dev="none", mnt=f"{work}/a b/in", mnt_opt="size=1m")
    inner.start()
    beside = Made("fs.tmpfs", "fs#1", work, [inner], type="tmpfs", dev="none", mnt=str(work / "a b"))
    with pytest.raises(ActionError, match=r"a b/in is mounted on it: stop fs#2 first"):
        beside.stop()
    inner.stop()
    made.stop()


HOLDS = {
    "cwd": "os.chdir({mnt!r})",
    "file": "f = open({mnt!r} + '/f')",
    "map": "f = open({mnt!r} + '/f', 'r+b'); m = mmap.mmap(f.fileno(), 0); f.close(); f = None",
}


def scenario_busy(work):
    """Whoever holds the mount is named and ended, by TERM or, when that is ignored, by KILL."""
    made = Made("fs.tmpfs", "fs#1", work, type="tmpfs", dev="none", mnt=str(work / "mnt"))
    made.resource.grace_s = 0.5
    for how, code in HOLDS.items():
        for ignore in (False, True):
            made.start()
            (work / "mnt/f").write_text("x" * 5000)
            before = "signal.signal(signal.SIGTERM, signal.SIG_IGN)\n" if ignore else ""
            with idle(before + code.format(mnt=str(work / "mnt"))) as holder, idle() as bystander:
                lines = made.stop()
                assert made.status() is Status.DOWN, how
                assert holder.wait(timeout=DEADLINE_S) == -(signal.SIGKILL if ignore else signal.SIGTERM)
                assert bystander.poll() is None
            assert any(f"is held by {holder.pid} (" in line for line in lines), lines


def scenario_bind_of_root(work):
    """A busy bind mount of / costs the life of the one who is in it, and of nobody else."""
    made = Made("fs.bind", "fs#1", work, type="bind", dev="/", mnt=str(work / "mnt"))
    made.start()
    inside = f"os.chdir({str(work / 'mnt/usr')!r})"
    outside = f"os.chdir('/usr'); f = open({str(LAB / 'driver_bed.py')!r})"
    with idle(inside) as holder, idle(outside) as bystander:
        made.stop()
        assert made.status() is Status.DOWN
        assert holder.wait(timeout=DEADLINE_S) == -signal.SIGTERM
        assert bystander.poll() is None


def scenario_ours_are_spared(work):
    """The process that unmounts and our own daemon are named as holders and not ended."""
    made = Made("fs.tmpfs", "fs#1", work, type="tmpfs", dev="none", mnt=str(work / "mnt"))
    made.start()
    daemon = work / "hbmgr"
    daemon.write_text("import sys\nprint('ready', flush=True)\nsys.stdin.read()\n")
    with child([sys.executable, str(daemon), "daemon"], cwd=work / "mnt") as process:
        with (work / "mnt/mine").open("w"), pytest.raises(ActionError) as caught:
            made.stop()
        assert f"{work}/mnt is busy: held by" in str(caught.value)
        assert f"{os.getpid()} (" in str(caught.value)
        assert f"{process.pid} (" in str(caught.value)
        assert process.poll() is None
    made.stop()


def scenario_held_by_a_loop_device(work):
    """A loop device on a file inside holds a file system, though no process does: it is named."""
    made = Made("fs.tmpfs", "fs#1", work, type="tmpfs", dev="none", mnt=str(work / "mnt"))
    made.start()
    with disk(image(work / "mnt")) as device:
        message = rf"mnt is busy: {device} is bound to {work}/mnt/a\.img: .*losetup -d {device}$"
        with pytest.raises(ActionError, match=message):
            made.stop()
    made.stop()


def scenario_image_that_is_read(work):
    """An unmounted image keeps its loop device while udev reads it: its stop waits for that."""
    below = Made("fs.tmpfs", "fs#1", work, type="tmpfs", dev="none", mnt=str(work / "below"))
    below.start()
    path = image(work / "below")
    sh("mkfs.ext4", "-q", "-F", str(path))
    made = Made("fs.ext4", "fs#2", work, type="ext4", dev=str(path), mnt=str(work / "mnt"))
    made.start()
    with open(sh("findmnt", "--noheadings", "--output", "SOURCE", str(work / "mnt")).strip(), "rb") as udev:
        with mock.patch("opensvc_hb.linux.storage.device_use.time") as time:
            time.sleep.side_effect = lambda _s: udev.close()  # udev ends while the stop waits
            made.stop()
        below.stop()
    assert below.status() is Status.DOWN


def scenario_hung_storage(work):
    """A status answers at once while every write to the file system hangs."""
    path = image(work)
    sh("mkfs.ext4", "-q", "-F", str(path))
    mnt = work / "mnt"
    made = Made("fs.ext4", "fs#1", work, type="ext4", dev=str(path), mnt=str(mnt))
    made.start()
    sh("fsfreeze", "--freeze", str(mnt))
    try:
        writer = subprocess.Popen(["touch", str(mnt / "file")])
        assert made.status() is Status.UP
        assert writer.poll() is None, "a write to a frozen file system hangs"
    finally:
        sh("fsfreeze", "--unfreeze", str(mnt))
    assert writer.wait(timeout=DEADLINE_S) == 0
    made.stop()


def scenario_refusals(work):
    """What cannot be mounted is refused with one line, before anything is made."""
    made = Made("fs.ext4", "fs#1", work, type="ext4", dev="/dev/mapper/nosuch-lv", mnt=str(work / "m/data"))
    with pytest.raises(ActionError, match=r"^device does not exist /dev/mapper/nosuch-lv$"):
        made.start()
    assert not (work / "m").exists()
    empty = image(work, "empty.img")
    made = Made("fs.ext4", "fs#1", work, type="ext4", dev=str(empty), mnt=str(work / "mnt"))
    with pytest.raises(ActionError, match=r"e2fsck failed with status 8"):
        made.start()
    sh("mount", "-t", "tmpfs", "other", str(work / "mnt"))
    assert made.status() is Status.DOWN
    assert made.resource.messages == ["other is mounted there instead"]
    with pytest.raises(ActionError, match="other is already mounted on"):
        made.start()
    sh("umount", str(work / "mnt"))


def scenario_unreadable_disk(work):
    """A disk that hangs, and one that fails each read, are noticed without the help of dd."""
    (work / "dd").symlink_to("/bin/false")
    os.environ["PATH"] = f"{work}:{os.environ['PATH']}"
    answers = module("fs._answers")
    way = Passthrough(image(work, size_mib=1))
    with way.opened() as path:
        device = sh("losetup", "--find", "--show", "--direct-io=on", str(path)).strip()
    asked = (SimpleNamespace(run=run_tool.run), SimpleNamespace(path=device))
    try:
        assert not answers.is_unreadable(*asked)
        way.hang()
        with mock.patch.object(answers, "READ_LIMIT_S", 0.5):
            assert answers.is_unreadable(*asked)
        way.fail()
        assert answers.is_unreadable(*asked)
    finally:
        way.fail()
        sh("losetup", "--detach", device)


@pytest.mark.parametrize("scenario", scenarios(globals()), ids=short_name)
def test_storage_driver_scenario_passes_on_real_kernel(scenario, tmp_path):
    run_scenario(scenario, tmp_path)


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]))
