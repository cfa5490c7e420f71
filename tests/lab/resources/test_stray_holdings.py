"""The spare node gets the disk or the address of a service without any agent: both nodes show an alarm."""

import subprocess
from contextlib import ExitStack

import pytest

from tests.lab.resources.holding_service import SERVICE
from tests.lab.shared_disk import SharedDisk

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

MOUNT = "mkdir -p /srv/look; mount -o ro,noload {device} /srv/look"
# The lab keeps the device open, so its cache could answer a plain read without any I/O.
READ = "dd if={device} of=/dev/null iflag=direct bs=4096 count=1"
STAY = "echo $$ >/run/stray.pid; exec sleep 600"
END = "kill $(cat /run/stray.pid)"
# How the node gets it, what the alarm says, and how it is released.
WAYS = (
    (MOUNT, "mounted on /srv/look", "umount /srv/look"),
    (f"unshare --mount sh -c '{MOUNT}; {STAY}'", "mounted in the namespace of", END),
    (f"exec 3<>{{device}}; {READ}; {STAY}", "open for writing by", END),
    ("ip address add 10.99.99.1/32 dev eth2", "address 10.99.99.1", "ip address del 10.99.99.1/32 dev eth2"),
)


def _is_shown(lab, text):
    return {text in str(node.status()) for node in lab.nodes}


def test_disk_or_address_on_the_spare_node_is_an_alarm_until_it_is_released(lab):
    spare = lab.node("n2")
    with ExitStack() as cleanup:
        disk = SharedDisk(lab.workdir / "data.img", lab.workdir / "data", size=16 << 20)
        cleanup.callback(disk.detach)
        subprocess.run(["mkfs.ext4", "-qF", disk.image], check=True)
        lab.configure(timeout_s=20.0)
        for node in lab.nodes:
            node.write(
                "etc/opensvc/web.conf", SERVICE.format(n1=disk.device_of("n1"), n2=disk.device_of("n2"))
            )
        lab.start_daemons()
        lab.hand_over("web")
        for take, text, release in WAYS:
            spare.machine.spawn(["sh", "-c", take.format(device=disk.device_of("n2"))])
            # The limit is below the intervals of the status and of the periodic probe.
            lab.wait(lambda text=text: _is_shown(lab, text) == {True}, f"both show '{text}'", limit_s=30.0)
            spare.shell(release).check()
            lab.wait(lambda: _is_shown(lab, "up-though-stopped") == {False}, "the alarm ends")
