"""A service's file system moves completely to the other node, despite manual use."""

import pytest

from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready

pytestmark = pytest.mark.lab

TIMEOUT_S = 10.0


@pytest.mark.any_agent
def test_switch_unmounts_file_system_despite_bind_mounts_and_containers_using_it(lab):
    web = ProbeService("web", fs_image=str(lab.workdir / "web.img"), fs_mount="/srv/link")
    n1, n2 = lab.nodes
    for node in lab.nodes:
        node.shell("mkdir /srv/real /srv/elsewhere; ln -s real /srv/link").check()
    ready(lab, TIMEOUT_S, web)
    n1.shell("mkdir /srv/link/www; mount --bind /srv/link/www /srv/elsewhere").check()
    container = n1.spawn(["unshare", "--mount", "--propagation", "private", "sleep", "600"])
    mounted = "cat /proc/*/mountinfo | grep -c ' ext4 /dev/loop'"
    lab.wait(lambda: " /srv/elsewhere " in container_mounts(n1, container), "the container has its mounts")
    n1.hbmgr("switch", "web").check()
    lab.wait_state("n2", "web", "STARTED")
    assert n1.shell(mounted).out == "0\n"
    assert container.running, "it had nothing open"
    assert n2.shown("web", "fs#1") == "up"
    assert not lab.overlaps()


def container_mounts(node, process):
    return node.run(["cat", f"/proc/{process.pid}/mountinfo"]).out
