"""The guardian releases a killed service's mounts, addresses and disks by itself, on the real kernel.

In each scenario the service's own stop would fail.
"""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from opensvc_hb.core.model.guardian_schedule import KILL_SHARE, GuardOrder
from opensvc_hb.guardian.address_removal import remove_addresses
from opensvc_hb.guardian.release import Release, release_holdings
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.network.addresses import IpRecord, read_network, record_path, write_record
from opensvc_hb.linux.network.node_address import parse_ip
from opensvc_hb.linux.storage.device_use import is_claimed
from opensvc_hb.linux.storage.mounts import mounts_at, read_mounts
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.lab.driver_bed import child, disk, idle, image, run_scenario, scenarios, sh, short_name
from tests.lab.shared_disk import SharedDisk
from tests.unit.guardian_site import Site, T
from tests.waiting import wait_for

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

PRIVATE_NAMESPACE = ["unshare", "--mount", "--propagation", "private", "sh", "-c", "echo ready; exec cat"]
SHORT_T = 20.0


def mount_point(path):
    return Holding(HoldingKind.MOUNT_POINT, str(path))


def is_mounted(path):
    return bool(mounts_at(read_mounts(), str(path)))


def mount_new(device, folder, fs_type="ext4"):
    """Make and mount a file system; return its holdings."""
    sh(f"mkfs.{fs_type}", "-q", str(device))
    folder.mkdir()
    sh("mount", str(device), str(folder))
    return (mount_point(folder), Holding(HoldingKind.DEVICE, str(device)))


@contextlib.contextmanager
def lease_ends(work, holdings, timeout_s=T, share=KILL_SHARE, stop="exit 1"):
    """Have a real guardian reach a deadline for svc1; yield the daemon's side of it."""
    with contextlib.closing(Site(work / "node")) as site:
        site.stop(stop)
        site.held = {"svc1": tuple(holdings)}
        daemon = site.daemon()
        daemon.site = site
        daemon.order(boottime() - GuardOrder(0.0, timeout_s).at(share), timeout_s=timeout_s)
        yield daemon


def release(work, holdings, **options):
    """Return the guardian's report of a release that needed no stop action."""
    with lease_ends(work, holdings, **options) as daemon:
        report = daemon.event("the resources of svc1")
        assert "has released" in report.text, report
        daemon.event("finds nothing left of svc1")
        assert daemon.site.stops() == []
    return report.text


def scenario_busy_file_system(work):
    """It is frozen, mounted twice and in another namespace, and has users. Written data are kept."""
    data, again = work / "data", work / "again"
    with disk(image(work)) as device, disk(image(work, "other.img")) as other_device:
        holdings = mount_new(device, data)
        mount_new(other_device, work / "other")
        (data / "rows").write_text("not synced")
        for folder in (again, data / "inner"):
            folder.mkdir()
        sh("mount", "--bind", str(data), str(again))
        sh("mount", "-t", "tmpfs", "tmpfs", str(data / "inner"))
        with contextlib.ExitStack() as processes:
            users = [
                processes.enter_context(idle(cwd=data)),
                processes.enter_context(idle(cwd=data / "inner")),
                processes.enter_context(idle(f"file = open('{device}', 'r+b')")),
            ]
            bystanders = [
                processes.enter_context(each) for each in (child(PRIVATE_NAMESPACE), idle(cwd=work / "other"))
            ]
            sh("fsfreeze", "-f", str(data))
            text = release(work, holdings)
            assert [user.wait() for user in users] == [-signal.SIGKILL] * 3
            assert all(f"{user.pid} (" in text for user in users), text
            assert [bystander.poll() for bystander in bystanders] == [None, None]
            assert not is_claimed(device)
        sh("umount", str(work / "other"))
        assert sh("debugfs", "-R", "cat rows", device) == "not synced"


def scenario_bind_mount_of_the_node(work):
    """The node keeps the original, what is mounted below it, and its users."""
    original, shown = work / "original", work / "shown"
    for folder in (original, shown):
        folder.mkdir()
    sh("mount", "-t", "tmpfs", "--make-shared", "tmpfs", str(original))
    (original / "below").mkdir()
    sh("mount", "-t", "tmpfs", "tmpfs", str(original / "below"))
    sh("mount", "--rbind", str(original), str(shown))
    with idle(cwd=original) as bystander, idle(cwd=shown) as user:
        release(work, [mount_point(shown)])
        assert (bystander.poll(), user.wait()) == (None, -signal.SIGKILL)
    assert (is_mounted(shown), is_mounted(original / "below")) == (False, True)


def scenario_many_mounts(work):
    """Thirty compose stacks have sixty mounts, and a call of compose may still use one."""
    with disk(image(work)) as device:
        holdings = mount_new(device, work / "data")
        for number in range(60):
            for folder in (work / f"data/{number}", work / str(number)):
                folder.mkdir()
            sh("mount", "--bind", str(work / f"data/{number}"), str(work / str(number)))
            holdings += (mount_point(work / str(number)),)
        with idle(cwd=work / "14") as user:
            print(release(work, holdings))
            assert user.wait() == -signal.SIGKILL
        assert not is_claimed(device)


def scenario_image_on_the_services_disk(work):
    with disk(image(work)) as device:
        holdings = mount_new(device, work / "data")
        inner_image = image(work / "data", "inner.img", size_mib=8)
        loop_device = sh("losetup", "--find", "--show", str(inner_image)).strip()
        holdings += mount_new(loop_device, work / "inner")
        release(work, [*holdings, Holding(HoldingKind.LOOP_FILE, str(inner_image))])
        assert not is_claimed(device)


def addresses():
    return {str(entry.address) for entry in read_network().addresses if not entry.address.is_link_local}


def add_addresses(*lines):
    sh("ip", "link", "add", "one", "type", "veth", "peer", "name", "two")
    for interface in ("one", "two"):
        sh("ip", "link", "set", interface, "up")
    for line in lines:
        sh("ip", "address", "add", *line.split(), "dev", "one")


def scenario_addresses(work):
    """One is the first of its subnet, one has a host name, and an installed agent names no interface."""
    add_addresses("192.0.2.10/24 label one:1", "192.0.2.1/24", "192.0.2.12/24", "2001:db8::11/64 nodad")
    record = IpRecord("web.example.com", parse_ip("2001:db8::11"), "one")
    write_record(record_path(str(work), "svc1", "ip#2"), record)
    names = ("192.0.2.10 on one", "web.example.com on one", "192.0.2.12")
    assert remove_addresses(set(names), str(work)) == []
    assert addresses() - {"127.0.0.1", "::1"} == {"192.0.2.1"}


def scenario_address_of_the_node(work):
    """A service's file names it by mistake. The release fails, and the service's own stop gets its turn."""
    add_addresses("192.0.2.1/24")
    with lease_ends(work, [Holding(HoldingKind.ADDRESS, "192.0.2.1")]) as daemon:
        assert "still here: address 192.0.2.1" in daemon.event("could not release").text
        daemon.event("stop action of svc1 ended with status 1")
    assert "192.0.2.1" in addresses()


def scenario_after_the_deadline(work):
    """The peer may have the disk, and an unmount would write to it. Only the address is removed."""
    add_addresses("192.0.2.1/24", "192.0.2.10/24")
    with disk(image(work)) as device:
        holdings = (*mount_new(device, work / "data"), Holding(HoldingKind.ADDRESS, "192.0.2.10 on one"))
        with lease_ends(work, holdings, share=1.0) as daemon:
            assert f"mount point {work}/data" in daemon.event("something is still held here").text
            wait_for(lambda: "192.0.2.10" not in addresses(), "the end of the address")
        assert not release_holdings(Release("svc1", holdings, boottime()), str(work))
        sh("umount", str(work / "data"))


def scenario_refused_reset(work):
    """The stop unmounts, but the cached data never reach the disk."""
    path = image(work)
    with disk(path) as device:
        holdings = mount_new(device, work / "data")
        (work / "data/rows").write_text("a stale row")
        with lease_ends(work, holdings, share=1.0, stop=f"umount {work}/data") as daemon:
            daemon.event("the node is not reset")
            daemon.event("the guardian has stopped svc1")
        assert not is_mounted(work / "data")
    assert b"a stale row" not in Path(path).read_bytes()


def scenario_refused_reset_without_a_shutdown(work):
    """The guardian knows no shutdown for ext2, so it runs no stop."""
    with disk(image(work)) as device:
        holdings = mount_new(device, work / "data", "ext2")
        with lease_ends(work, holdings, share=1.0) as daemon:
            assert f"{work}/data" in daemon.event("cannot drop the cached data").text
            assert daemon.site.stops() == []
        sh("umount", str(work / "data"))


@contextlib.contextmanager
def hung_file_system(work, fs_type):
    """Yield a hung disk, and the holdings of its file system, which has a synced and an unsynced file."""
    shared = SharedDisk(work / "shared.img", work / "shared", hangable=["n1"], size=0)
    os.truncate(shared.image, 320 << 20)
    try:
        holdings = mount_new(shared.device_of("n1"), work / "data", fs_type)
        (work / "data/synced").write_text("kept")
        sh("sync", "-f", str(work / "data"))
        (work / "data/cached").write_bytes(bytes(8 << 20))
        shared.hang("n1")
        yield shared, holdings
    finally:
        shared.resume_all()
        shared.detach()


def scenario_hung_disk(work):
    """The release hangs, and the guardian keeps its deadline."""
    with hung_file_system(work, "ext4") as (_, holdings), lease_ends(work, holdings, SHORT_T) as daemon:
        report = daemon.event("something is still held here")
        assert float(report.text.split()[0]) < SHORT_T, report
        assert "an unfinished release" in report.text


def release_slow_disk(work, shared, holdings):
    """The disk goes on only after the guardian has given up its cached data."""
    with lease_ends(work, holdings, 4 * SHORT_T) as daemon:
        wait_for(lambda: mounts_at(read_mounts(), str(work / "data"))[0].is_failed, "the shutdown")
        shared.resume("n1")
        assert "unsynced data" in daemon.event("has released the resources of svc1").text
        daemon.event("finds nothing left of svc1")
        sh("mount", shared.device_of("n1"), str(work / "data"))
        assert (work / "data/synced").read_text() == "kept"
        sh("umount", str(work / "data"))


def scenario_slow_disk(work):
    """The synced data are kept."""
    with hung_file_system(work, "ext4") as (shared, holdings):
        release_slow_disk(work, shared, holdings)


def scenario_slow_disk_during_a_sync(work):
    """The `sync` holds the lock of the file system that the guardian's thaw needs."""
    with hung_file_system(work, "ext4") as (shared, holdings):
        sync = subprocess.Popen(["sync", "--file-system", str(work / "data")], stderr=subprocess.DEVNULL)
        wait_for(lambda: psutil.Process(sync.pid).status() == psutil.STATUS_DISK_SLEEP, "the sync waits")
        release_slow_disk(work, shared, holdings)
        sync.wait()


@pytest.mark.parametrize("scenario", scenarios(globals()), ids=short_name)
def test_guardian_releases_what_the_kernel_lets_go_and_nothing_else(scenario, tmp_path):
    run_scenario(scenario, tmp_path)


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]))
