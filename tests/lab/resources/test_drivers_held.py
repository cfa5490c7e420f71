"""After a stop nothing is held, however a person has used the resource meanwhile. On the real kernel."""

import contextlib
import fcntl
import os
import struct
import subprocess
import sys
import warnings
from pathlib import Path

import pytest

from opensvc_hb.agent.resource import ActionError, Status
from opensvc_hb.linux.tracking.busy import stop_obstacles
from tests.debian_tools import folders_of
from tests.lab.driver_bed import Made, child, disk, idle, image, run, run_scenario, scenarios, sh, short_name
from tests.unit.driver_loader import module

pytestmark = pytest.mark.lab

WAITS = [sys.executable, "-c", "import sys; print('ready', flush=True); sys.stdin.read()"]


def is_free(device):
    """Tell whether the kernel gives the device to an exclusive user, as the other node's mount would be."""
    with contextlib.suppress(OSError):
        os.close(os.open(device, os.O_RDONLY | os.O_EXCL))
        return True
    return False


# How a person may have used a file system that is mounted on work/srv/mnt. Each takes care of its own end.


def bound(work, stack):
    """Shown at other places: a directory, all of it, and a directory inside itself."""
    for name in ("one", "two", "srv/mnt/inside"):
        (work / name).mkdir(exist_ok=True)
    (work / "srv/mnt/folder").mkdir(exist_ok=True)
    sh("mount", "--bind", str(work / "srv/mnt/folder"), str(work / "one"))
    sh("mount", "--bind", str(work / "srv/mnt"), str(work / "two"))
    sh("mount", "--bind", str(work / "srv/mnt/folder"), str(work / "srv/mnt/inside"))


def bound_and_busy(work, stack):
    """Shown elsewhere, and somebody works there."""
    bound(work, stack)
    stack.enter_context(idle(f"os.chdir({str(work / 'one')!r})"))


def moved(work, stack):
    """Moved to another place."""
    (work / "elsewhere").mkdir(exist_ok=True)
    sh("mount", "--move", str(work / "srv/mnt"), str(work / "elsewhere"))


def renamed(work, stack):
    """A directory above it got another name."""
    (work / "srv").rename(work / "old")


def mounted_over(work, stack):
    """Something else is mounted on it, and inside it."""
    (work / "srv/mnt/inner").mkdir(exist_ok=True)
    sh("mount", "-t", "tmpfs", "other", str(work / "srv/mnt/inner"))
    sh("mount", "-t", "tmpfs", "other", str(work / "srv/mnt"))


def lazily_unmounted(work, stack):
    """Unmounted by force while a file was open: mounted nowhere, and alive."""
    (work / "srv/mnt/file").touch()
    stack.enter_context(idle(f"f = open({str(work / 'srv/mnt/file')!r}, 'a')"))
    sh("umount", "--lazy", str(work / "srv/mnt"))


def in_a_container(work, stack):
    """A process has mounts of its own, another root, and the file system there."""
    root = work / "container"
    root.mkdir(exist_ok=True)
    script = f"mount --rbind / {root}; mkdir -p {work}/data; mount --bind {work}/srv/mnt {work}/data"
    argv = [
        "unshare",
        "--mount",
        "--propagation",
        "private",
        "sh",
        "-c",
        f'{script}; exec chroot {root} "$@"',
    ]
    stack.enter_context(child([*argv, "sh", *WAITS]))


def busy_in_a_container(work, stack):
    """The same, and it works there."""
    busy = [sys.executable, "-c", f"import os; os.chdir({str(work / 'srv/mnt')!r}); {WAITS[2]}"]
    stack.enter_context(child(["unshare", "--mount", "--propagation", "private", *busy]))


def kept_by_an_ordinary_user(work, stack):
    """A user took all mounts along into namespaces of his own, where nobody can unmount them."""
    user = ["setpriv", "--reuid", "65534", "--regid", "65534", "--clear-groups"]
    mine = ["unshare", "--user", "--map-root-user", "--mount", "--propagation", "private"]
    stack.enter_context(child([*user, *mine, "sh", "-c", "echo ready; exec sleep 600"]))


def used_as_is(work, stack):
    """Nobody did anything."""


WAYS = (
    used_as_is,
    bound,
    bound_and_busy,
    moved,
    renamed,
    mounted_over,
    lazily_unmounted,
    in_a_container,
    busy_in_a_container,
    kept_by_an_ordinary_user,
)


def all_ways(work, made, source, is_free, ways=WAYS):
    """Start, use, stop; nothing is held then, the next node may have it, and it starts again."""
    for way in ways:
        with contextlib.ExitStack() as stack:
            made.start()
            assert made.status() is Status.UP, way.__name__
            assert made.resource.held() == (f"{source()} mounted on {work}/srv/mnt",)
            way(work, stack)
            assert made.resource.held(), way.__name__
            lines = made.stop()
            assert made.resource.held() == (), (way.__name__, lines)
            assert is_free(), (way.__name__, lines)
        for place in ("srv", "old"):
            subprocess.run(["rm", "-rf", "--one-file-system", str(work / place)], check=True)


def loops_of(path):
    """Return the loop devices bound to a file."""
    return [line.split(":")[0] for line in sh("losetup", "--associated", str(path)).splitlines()]


def mounted_below(work):
    """Return what is mounted in a scenario's directory."""
    table = Path("/proc/self/mountinfo").read_text()
    return [line.split()[4] for line in table.splitlines() if line.split()[4].startswith(f"{work}/")]


def scenario_disk(work):
    """A file system on a disk is free for the other node."""
    path = image(work)
    sh("mkfs.ext4", "-q", "-F", str(path))
    with disk(path) as device:
        made = Made("fs.ext4", "fs#1", work, type="ext4", dev=device, mnt=f"{work}/srv/mnt")
        made.resource.grace_s = 2.0
        all_ways(work, made, lambda: device, lambda: is_free(device))
        all_ways(work, made, lambda: device, lambda: is_free(device), [a_command_of_ours_stands_there])


def scenario_frozen(work):
    """A frozen file system is an obstacle, and stays mounted; only a stop in a hurry thaws it."""
    path, mnt = image(work), f"{work}/mnt"
    sh("mkfs.ext4", "-q", "-F", str(path))
    warnings.simplefilter("ignore", ResourceWarning)  # a probe outlives its caller until the thaw
    module("fs._device").THAW_WAIT_S = 0.2
    with disk(path) as device:
        made = Made("fs.ext4", "fs#1", work, type="ext4", dev=device, mnt=mnt)
        made.start()
        assert list(stop_obstacles(made.resource.holds(), 60.0)) == []
        sh("fsfreeze", "-f", mnt)
        try:
            assert next(stop_obstacles(made.resource.holds(), 0.2)).endswith(f"fsfreeze -u {mnt}")
            made.resource.stop_by = float("inf")
            with pytest.raises(ActionError, match="is frozen"):
                made.stop()
            assert made.status() is Status.UP
            made.resource.stop_by = None
            assert f"fsfreeze -u {mnt}" in made.stop()
        finally:
            run(["fsfreeze", "-u", mnt])
        assert is_free(device)


def scenario_read_only_disk(work):
    """A start fails if the disk takes no writes, unless the mount is to be read-only."""
    path = image(work)
    sh("mkfs.ext4", "-q", "-F", str(path))
    with disk(path) as device:
        sh("blockdev", "--setro", device)
        try:
            made = Made("fs.ext4", "fs#1", work, type="ext4", dev=device, mnt=f"{work}/mnt")
            with pytest.raises(ActionError, match="is read-only here"):
                made.start()
            assert made.resource.activated, "the rollback unmounts it"
            made.stop()
            made = Made("fs.ext4", "fs#1", work, type="ext4", dev=device, mnt=f"{work}/mnt", mnt_opt="ro")
            made.start()
            made.stop()
        finally:
            sh("blockdev", "--setrw", device)


def a_command_of_ours_stands_there(work, stack):
    """Somebody has left `hbmgr status --watch` running in it."""
    (work / "hbmgr").write_text(WAITS[-1])
    stack.enter_context(child([sys.executable, str(work / "hbmgr"), "status"], cwd=work / "srv/mnt"))


def bound_to_a_second_device(work, stack):
    """The image is bound to another loop device by hand, and mounted from that, too."""
    (work / "second").mkdir(exist_ok=True)
    device = stack.enter_context(disk(work / "a.img"))
    sh("mount", "-o", "ro,noload", device, str(work / "second"))


def scenario_image(work):
    """The loop device of an image file goes with its last mount."""
    path = image(work)
    sh("mkfs.ext4", "-q", "-F", str(path))
    (work / "link").symlink_to(path)
    made = Made("fs.ext4", "fs#1", work, type="ext4", dev=str(work / "link"), mnt=f"{work}/srv/mnt")
    made.resource.grace_s = 2.0
    all_ways(work, made, lambda: loops_of(path)[0], lambda: not loops_of(path))
    ways = [bound_to_a_second_device]
    all_ways(work, made, lambda: loops_of(path)[0], lambda: not mounted_below(work), ways)


def make_subvolume(folder, name):
    """Make a subvolume without the program btrfs, which needs a library that is not here.

    Source: linux/btrfs.h: BTRFS_IOC_SUBVOL_CREATE, struct btrfs_ioctl_vol_args.
    """
    descriptor = os.open(folder, os.O_RDONLY)
    fcntl.ioctl(descriptor, 0x5000940E, bytearray(struct.pack("=q4088s", 0, name.encode())))
    os.close(descriptor)


def scenario_btrfs(work):
    """A stop takes its own subvolume, wherever; another resource's stays until that is stopped."""
    path = image(work, size_mib=128)
    sh("mkfs.btrfs", "-q", str(path))
    with disk(path) as device:
        (work / "top").mkdir()
        sh("mount", device, str(work / "top"))
        for name in ("a", "b"):
            make_subvolume(work / "top", name)
        sh("umount", str(work / "top"))
        other = Made(
            "fs.btrfs", "fs#2", work, type="btrfs", dev=device, mnt=f"{work}/other", mnt_opt="subvol=b"
        )
        options = {"type": "btrfs", "dev": device, "mnt": f"{work}/srv/mnt", "mnt_opt": "subvol=a"}
        made = Made("fs.btrfs", "fs#1", work, [other], **options)
        made.resource.grace_s = 2.0
        ways = [used_as_is, bound, bound_and_busy, moved, renamed, mounted_over, in_a_container]
        all_ways(work, made, lambda: device, lambda: is_free(device), ways)
        other.start()
        all_ways(work, made, lambda: device, lambda: other.status() is Status.UP, ways)
        other.stop()
        assert is_free(device)


def scenario_memory(work):
    """A tmpfs is identified by its mount point, and goes from wherever it is shown."""
    made = Made("fs.tmpfs", "fs#1", work, type="tmpfs", dev="none", mnt=f"{work}/srv/mnt")
    made.resource.grace_s = 2.0
    ways = [used_as_is, bound, bound_and_busy, mounted_over]
    all_ways(work, made, lambda: "none", lambda: not mounted_below(work), ways)


def scenario_directory(work):
    """A bind mount goes; the directory that it shows keeps what is mounted there."""
    (work / "data/disk").mkdir(parents=True)
    sh("mount", "--make-rshared", "/")
    sh("mount", "-t", "tmpfs", "kept", str(work / "data/disk"))
    made = Made(
        "fs.bind", "fs#1", work, type="bind", dev=f"{work}/data", mnt=f"{work}/srv/mnt", mnt_opt="rbind"
    )
    made.resource.grace_s = 2.0
    made.start()
    sh("mount", "-t", "tmpfs", "kept", str(work / "data/disk"))
    assert mounted_below(work / "srv")
    made.stop()
    assert made.resource.held() == ()
    assert mounted_below(work) == [f"{work}/data/disk"] * 2


def scenario_loop_device(work):
    """A loop device that somebody has mounted by hand is released all the same."""
    path = image(work)
    sh("mkfs.ext4", "-q", "-F", str(path))
    made = Made("disk.loop", "loop#1", work, file=str(path))
    made.start()
    (device,) = loops_of(path)
    (work / "one").mkdir()
    sh("mount", device, str(work / "one"))
    sh("losetup", "--find", str(path))
    assert len(made.resource.held()) == 2
    made.stop()
    assert made.resource.held() == ()
    assert loops_of(path) == []


def scenario_share(work):
    """Exports, as the real exportfs keeps them, are gone after a stop, however they came and without DNS."""
    layers = work / "layers"
    layers.mkdir()
    sh("mount", "-t", "tmpfs", "layers", str(layers))
    for name in ("etc", "work"):
        (layers / name).mkdir()
    over = f"lowerdir=/etc,upperdir={layers}/etc,workdir={layers}/work"
    sh("mount", "-t", "overlay", "-o", over, "etc", "/etc")
    sh("mount", "-t", "tmpfs", "lib", "/var/lib")
    Path("/var/lib/nfs").mkdir()
    Path("/var/lib/nfs/etab").touch()
    Path("/etc/exports").touch()
    Path("/etc/hosts").write_text("127.0.0.1 localhost\n10.0.0.2 client1.example.com client1\n10.0.0.3 n3\n")
    Path("/etc/resolv.conf").write_text("nameserver 127.0.0.1\n")
    path = image(work)
    sh("mkfs.ext4", "-q", "-F", str(path))
    fs = Made("fs.ext4", "fs#1", work, type="ext4", dev=str(path), mnt=f"{work}/mnt")
    fs.start()
    (work / "link").symlink_to(work / "mnt")
    opts = (
        "client1(rw,insecure,subtree_check,anonuid=65534,secure_locks,fsid=root) 10.0.0.0/24(ro) fe80::1(ro)"
    )
    made = Made("share.nfs", "share#1", work, [fs], type="nfs", path=str(work / "link"), opts=opts)
    made.start()
    assert made.status() is Status.UP, made.resource.messages
    for restarted in (["-r"], ["-au"], ["-r"]):
        subprocess.run(["exportfs", *restarted], check=True, capture_output=True)
        assert made.status() is (Status.DOWN if restarted == ["-au"] else Status.UP), made.resource.messages
    assert made.start() == [f"{work}/link is already up"]
    sh("exportfs", "-o", "rw", f"n3:{work}/mnt")
    Path("/etc/hosts").write_text("127.0.0.1 localhost\n")
    made.stop()
    assert made.resource.held() == ()
    assert sh("exportfs", "-v") == ""
    assert list(Path("/etc/exports.d").iterdir()) == []
    fs.stop()
    assert fs.resource.held() == ()


TOOLS = {
    scenario_btrfs: ("mkfs.btrfs", "btrfs-progs"),
    scenario_share: ("exportfs", "nfs-kernel-server"),
}


@pytest.mark.parametrize("scenario", scenarios(globals()), ids=short_name)
def test_service_stop_releases_resource_even_while_a_user_is_using_it(scenario, tmp_path):
    run_scenario(scenario, tmp_path, folders_of(*TOOLS[scenario]) if scenario in TOOLS else "")


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]))
