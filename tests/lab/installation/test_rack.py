"""On real nodes, the watch sees each part of a service on two nodes, a restart and a move, and no more."""

import pytest

from tests.lab.rack import disk_path
from tests.lab.server_site import Site
from tests.lab.watch import Harm, Outcome, Parts

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

DISK = disk_path("data")
MOUNT = f"mount -o ro {DISK} /mnt"
STARTS_AND_STOPS = {
    "192.0.2.10:address": (
        "ip address add 192.0.2.10/24 dev eth0",
        "ip address delete 192.0.2.10/24 dev eth0",
    ),
    f"{DISK}:mount": (MOUNT, "umount /mnt"),
    "hidden:mount": (f"systemd-run -u holder unshare -m sh -c '{MOUNT}; sleep 999'", "systemctl stop holder"),
    "unit:shop@1": ("systemctl start shop@1", "systemctl stop shop@1"),
    "command:/bin/sleep 888": ("systemd-run -u sleeper /bin/sleep 888", "systemctl stop sleeper"),
}
UNIT = {"etc/systemd/system/shop@.service": "[Service]\nExecStart=/bin/sleep infinity\n"}


def test_watch_sees_what_the_kernels_of_the_nodes_have(workdir, needs_root):
    with Site(files=UNIT) as site:
        site.boot(workdir, ["data"])
        n1, n2, watch = site.n1, site.n2, site.watch
        n1.run(f"mkfs.ext4 -q {DISK}")
        watch.add(
            Parts("hidden", disk=DISK, counts_hidden_mounts=True),
            Parts("unit", units=("shop@1",)),
            Parts("command", commands=("/bin/sleep 888",)),
        )
        for part, (start, stop) in STARTS_AND_STOPS.items():
            site.run_on_both(start)
            text = f"{part} on n1 and {part} on n2"
            n1.wait_for(lambda text=text: text in str(watch.take_overlaps()), text, 30.0)
            site.run_on_both(stop)
            watch.take_overlaps()

        n1.run("systemctl start shop@1")
        with watch.expecting(Outcome.UNTOUCHED):
            n2.shut_down()
            n2.power_on()
            n2.run("ssh n1 systemctl daemon-reexec")
        before = watch.look()
        n1.run("systemctl restart shop@1")
        assert set(watch.since(before).harms(Outcome.UNTOUCHED)) == {Harm.STOPPED}
        n1.kill()
        n2.run("systemctl start shop@1")
        n1.power_on()
        assert set(watch.since(before).harms(Outcome.STAYS)) == {Harm.MOVED}
