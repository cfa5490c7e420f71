"""The spare node has mounted the disk of a running service: nothing starts on that mount, or unmounts it."""

import subprocess
from contextlib import ExitStack

import pytest

from opensvc_hb.errors import ExitCode
from tests.lab.resources.holding_service import SERVICE
from tests.lab.shared_disk import SharedDisk

pytestmark = [pytest.mark.lab, pytest.mark.nightly]


def test_stale_mount_is_neither_used_nor_unmounted(lab):
    active = lab.node("n1")
    spare = lab.node("n2")
    with ExitStack() as cleanup:
        disk = SharedDisk(lab.workdir / "data.img", lab.workdir / "data", size=16 << 20)
        cleanup.callback(disk.detach)
        subprocess.run(["mkfs.ext4", "-qF", disk.image], check=True)
        lab.configure(timeout_s=20.0)
        text = SERVICE.format(n1=disk.device_of("n1"), n2=disk.device_of("n2"))
        for node in lab.nodes:
            node.write("etc/opensvc/web.conf", text)
        lab.start_daemons()
        lab.hand_over("web")
        spare.shell(f"mkdir -p /srv/data; mount {disk.device_of('n2')} /srv/data").check()
        for words in ("reboot -nf", "is a stale mount"):
            lab.wait(lambda words=words: words in str(active.status()), f"n1 shows '{words}'", limit_s=30.0)

        assert active.hbmgr("switch", "web").status == ExitCode.REFUSED
        active.shell("mountpoint /srv/data").check()
        assert spare.agent("web", "--cluster", "stop").status == 1

        active.hbmgr("freeze-stop", "web").check()
        lab.wait(lambda: "STOP_FAILED" in str(spare.status()["services"]), "n2 refuses start and stop")
        spare.shell("mountpoint /srv/data && ! ip address | grep 10.99.99.1/").check()
