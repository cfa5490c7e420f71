"""The embedded agent, an installed agent's adapter and the guardian all get the kernel's answer."""

import contextlib
import multiprocessing
import sys
from pathlib import Path

import pytest

from opensvc_hb.agent.resource import ActionError
from opensvc_hb.agent.service.foreign_holdings import ExternalUse
from opensvc_hb.core.model.states import Avail
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.tracking.still_held import NodeHoldings
from opensvc_hb.node.paths import Root
from tests.lab.driver_bed import Made, child, disk, idle, image, run_scenario, scenarios, sh, short_name
from tests.unit.driver_loader import alarms_of
from tests.unit.guardian_site import Site

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

PRIVATE_NAMESPACE = ["unshare", "--mount", "--propagation", "private", "sh", "-c", "echo ready; exec cat"]
# A descriptor that waits in a socket has no holder that could be found and killed.
IN_FLIGHT = """
import socket
ours, unread = socket.socketpair()
folder = os.open('{}', os.O_RDONLY)
socket.send_fds(ours, [b'x'], [folder])
os.close(folder)
"""
MAPS_A_FILE = """
import ctypes
file = os.open('{}/mapped', os.O_RDWR | os.O_CREAT)
os.ftruncate(file, 4096)
ctypes.CDLL(None).mmap(0, 4096, 3, 1, file, 0)
os.close(file)
"""


@contextlib.contextmanager
def file_system(work, name):
    """An ext4 on a disk of its own, not mounted."""
    path = image(work, f"{name}.img")
    sh("mkfs.ext4", "-q", "-F", str(path))
    with disk(path) as device:
        made = Made("fs.ext4", "fs#1", work, type="ext4", dev=device, mnt=f"{work}/{name}")
        try:
            yield made.resource
        finally:
            made.stop()


def installed_probe(work, resource):
    return ExternalUse(resource.holds(), {}).probe_leftovers(Root(work), "svc1")


def scenario_holders(work):
    """After a lazy unmount each kind of holder is named. Another disk stays mounted and in use."""
    with file_system(work, "data") as data, file_system(work, "other") as other:
        other.start()
        holders = (
            lambda: idle(f"file = open('{data.mnt}/rows', 'a')"),
            lambda: idle(MAPS_A_FILE.format(data.mnt)),
            lambda: child(PRIVATE_NAMESPACE),
        )
        with idle(cwd=other.mnt) as bystander:
            for holder in holders:
                data.start()
                with holder() as process:
                    assert alarms_of(data) == ()
                    sh("umount", "--lazy", data.mnt)
                    assert f" {process.pid} (" in data.held()[0]
                    assert f" {process.pid} (" in alarms_of(data)[0]
                    assert f" {process.pid} (" in installed_probe(work, data).because
                assert data.held() == alarms_of(data) == ()
                assert installed_probe(work, data).avail is Avail.DOWN
            assert bystander.poll() is None


def scenario_bare_device(work):
    """A writer fails the stop, and is not killed. A reader does not count."""
    with file_system(work, "data") as data, idle(f"file = open('{data.dev}', 'rb')"):
        with idle(f"file = open('{data.dev}', 'r+b')") as writer:
            with pytest.raises(ActionError, match=rf"open for writing by {writer.pid} \([^,]*\): end"):
                data.stop()
            assert data.held()
            assert installed_probe(work, data).avail is Avail.MIXED
            assert writer.poll() is None
        assert data.held() == ()


def scenario_guardian(work):
    """Both stops succeed. The reset is for the service whose file system is still open."""
    with file_system(work, "data") as data, file_system(work, "other") as other:
        data.start()
        with idle(IN_FLIGHT.format(data.mnt)) as holder, contextlib.closing(Site(work / "node")) as site:
            sh("umount", "--lazy", data.mnt)
            site.held = {"svc1": data.holds(), "svc2": other.holds()}
            daemon = site.daemon()
            daemon.order(boottime(), services=("svc1", "svc2"), timeout_s=20.0)
            report = daemon.event("something is still held here")
            assert report.services == ("svc1",)
            assert f"{data.dev} is still in use" in report.text
            assert holder.poll() is None


def scenario_urgent_stop(work):
    """When the lease ends, a user of the mount that ignores SIGTERM does not get its whole grace time."""
    with file_system(work, "data") as data:
        data.start()
        data.grace_s = 3600.0
        with idle("signal.signal(signal.SIGTERM, signal.SIG_IGN)", cwd=data.mnt):
            data.stop()
            assert data.held() == ()


def scenario_probe_during_start(work):
    """No fsck and no mount fails, although another process probes the device without a pause."""

    def probe_for_ever(resource):
        while True:
            with contextlib.suppress(ActionError):
                resource.mount_lock.is_claimed(resource.dev)

    with file_system(work, "data") as data:
        prober = multiprocessing.get_context("fork").Process(target=probe_for_ever, args=(data,))
        prober.start()
        try:
            for _ in range(30):
                data.start()
                sh("umount", data.mnt)
        finally:
            prober.kill()
            prober.join()


def scenario_address_on_another_interface(work):
    """The address is not released while any interface with ARP has it. On `lo` it is a load balancer's."""
    sh("ip", "link", "add", "one", "type", "veth", "peer", "name", "two")
    for interface in ("one", "two"):
        sh("ip", "link", "set", interface, "up")
    address = Made("ip.host", "ip#1", work, ipname="192.0.2.10", ipdev="one", netmask="24").resource
    address.start()
    for interface in ("two", "lo"):
        sh("ip", "address", "add", "192.0.2.10/32", "dev", interface)
    address.stop()
    assert address.held() == ("address 192.0.2.10 on two",)
    assert NodeHoldings().still_held(address.holds())
    sh("ip", "address", "del", "192.0.2.10/32", "dev", "two")
    assert address.held() == NodeHoldings().still_held(address.holds()) == ()
    address.clear_up()


@pytest.mark.parametrize("scenario", scenarios(globals()), ids=short_name)
def test_resource_is_released_only_if_the_kernel_shows_no_holder(scenario, tmp_path):
    run_scenario(scenario, tmp_path)


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]))
