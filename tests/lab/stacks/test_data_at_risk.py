"""Files written by hand that would lose data. The kernel's mounts and a client judge.

The cluster has only networks, so nothing but the knowledge of its disks keeps it from mounting one twice.
"""

from typing import ClassVar

import pytest

from tests.lab.server_site import Site
from tests.lab.stacks.stack_files import PREPARE_IMAGES, PROGRAMS, server, stack_files
from tests.lab.stacks.stack_host import ADDRESS, LIMIT_S, PACKAGES
from tests.lab.watch import Outcome

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

HEAD = "[DEFAULT]\nservice_type = PRD\nnodes = n1 n2\n{defaults}\n[hb#0]\ntype = OpenHA\n"
WEB = f"""\
[ip#1]
ipname = {ADDRESS}
ipdev = eth0
[app#1]
type = simple
start = /usr/bin/python3 -m http.server --directory /srv/{{}} 80
"""
OWN_DISK = "/dev/disk/by-id/scsi-own"
SHARED_DISK = "/dev/disk/by-id/scsi-data"


def disk(device, name):
    return f"[fs#1]\ntype = ext4\ndev = {device}\nmnt = /srv/{name}\n"


def copy(name, destination):
    return f"[sync#1]\nsrc = /srv/{name}/\ndst = {destination}\ntarget = nodes\n"


class Story(Site):
    """Each node also has a disk of its own."""

    own_disks: ClassVar = {"own": 32 << 20}

    def prepare(self):
        self.n1.run("hbmgr setup n2 --networks-alone --yes", LIMIT_S)
        self.n1.run(f"mkfs.ext4 -q {SHARED_DISK}")
        self.run_on_both(f"mkfs.ext4 -q {OWN_DISK}")

    def define(self, name, sections, defaults=""):
        for node in self.nodes:
            text = HEAD.format(defaults=defaults) + sections
            node.system.write({f"etc/opensvc/{name}.env": text})
        self.run_on_both("hbmgr reload")
        for node in self.nodes:
            node.wait_for(lambda node=node: "UNKNOWN" not in node.states(name).values(), "all have reported")

    def refusal(self, node, command):
        return node.run(f"! {command} 2>&1", LIMIT_S)

    def start(self, name):
        """Return the active node and the standby."""
        self.n1.run(f"hbmgr on {name}", LIMIT_S)
        return self.nodes if self.n1.states(name)["n1"] == "STARTED" else self.nodes[::-1]

    def end(self, name):
        self.n1.run(f"hbmgr off {name}", LIMIT_S)
        self.run_on_both(f"rm /etc/opensvc/{name}.env; hbmgr reload --force")

    def expect_page(self, path, text):
        self.client.wait(f"curl --silent --max-time 2 http://{ADDRESS}/{path}", text)

    def await_protection(self, node, name):
        node.wait_for(lambda: node.daemon_status()["services"][name]["protection"] == "protected", "ready")

    def back_a_shared_disk_up(self):
        self.run_on_both("mkdir /srv/shared")
        self.define("shared", disk(SHARED_DISK, "shared") + "always_on = nodes\n")
        assert "remove always_on" in self.refusal(self.n1, "hbmgr on shared")
        sections = disk(SHARED_DISK, "shared") + copy("shared", "/var/backups/shared")
        for accepted in ("/etc/motd", "*", "fs#1"):
            self.define("shared", sections, f"accept_differences = {accepted}")
            assert "nothing keeps two nodes from mounting" in self.refusal(self.n1, "hbmgr on shared")
        self.n1.run("hbmgr unfreeze shared", LIMIT_S)  # as if it ran since an earlier release
        self.n1.wait_state("shared", "STARTED")
        self.n2.run("hbmgr unfreeze shared", LIMIT_S)
        self.n1.set_cable(False)
        self.n2.wait("hbmgr status shared", "confirm-dead")
        assert [bool(node.status("findmnt /srv/shared")) for node in self.nodes] == [True, False]
        self.n1.set_cable(True)
        self.n2.wait_for(lambda: self.n2.states("shared")["n1"] == "STARTED", "n1 is heard")
        self.end("shared")

    def fail_over_to_a_scratch_disk(self):
        self.run_on_both("mkdir /srv/scratch")
        self.define("scratch", disk(OWN_DISK, "scratch"), "accept_differences = fs#1")
        active, standby = self.start("scratch")
        self.await_protection(standby, "scratch")
        active.kill()
        standby.wait("findmnt /srv/scratch", "ext4")
        active.power_on()
        active.wait_state("scratch", "STOPPED")
        self.end("scratch")

    def copy_to_own_disks(self):
        self.run_on_both("mkdir /srv/own")
        web = WEB.format("own") + copy("own", "/srv/own")
        self.define("own", disk(OWN_DISK, "own") + web)
        assert "no copy of sync#1 reaches it" in self.refusal(self.n1, "hbmgr on own")
        self.define("own", disk(OWN_DISK, "own") + web, "accept_differences = fs#1")
        active, standby = self.start("own")
        active.run("echo first >/srv/own/upload")
        assert "no copy of sync#1 reaches it" in self.refusal(active, "svcmgr -s own syncnodes --force")
        standby.wait("hbmgr status own", "no copy of sync#1 reaches it")
        self.refusal(active, "hbmgr switch own")
        self.expect_page("upload", "first")
        assert not standby.status("ls /srv/own")

        active.run("hbmgr off own", LIMIT_S)
        self.define("own", f"{web}dstfs = /srv/own\n")
        self.run_on_both(
            f"echo '{OWN_DISK} /srv/own ext4 nofail' >>/etc/fstab; mkdir -p /srv/own; mount /srv/own"
        )
        assert self.start("own")[0] is active
        active.run("svcmgr -s own syncnodes --force", LIMIT_S)
        self.await_protection(active, "own")
        active.run("hbmgr switch own", LIMIT_S)
        self.expect_page("upload", "first")
        assert standby.run("findmnt /srv/own; cat /srv/own/upload").endswith("first\n")

    def fail_over_after_failed_copies(self):
        active, standby = self.nodes if self.n1.states("own")["n1"] == "STARTED" else self.nodes[::-1]
        active.run("svcmgr -s own syncnodes --force", LIMIT_S)
        standby.run("mv /usr/bin/rsync /root")
        active.run("echo second >/srv/own/upload")
        self.refusal(active, "svcmgr -s own syncnodes --force")
        active.wait("hbmgr status | tr -s ' \\n' ' '", "the changes since 20")
        active.kill()
        self.expect_page("upload", "first")
        standby.wait("hbmgr status | tr -s ' \\n' ' '", "changes since 20")
        standby.run("mv /root/rsync /usr/bin; hbmgr status || true")
        active.power_on()
        active.wait_state("own", "STOPPED")
        self.end("own")

    def copy_a_database(self):
        self.n2.run("mkdir -p /srv/pg/17/main; echo 17 >/srv/pg/17/main/PG_VERSION")
        self.n1.run("mkdir /srv/pg")
        sections = WEB.format("pg") + copy("pg", "/srv/pg")
        self.define("pg", sections)
        consent = "accept_databases = /srv/pg/17/main/*"
        for verb in ("on", "unfreeze"):
            assert consent in self.refusal(self.n1, f"hbmgr {verb} pg")
        assert not self.client.status(f"curl --silent --max-time 2 http://{ADDRESS}/")
        self.n1.run("mkdir -p /srv/pg/17/main; echo 17 >/srv/pg/17/main/PG_VERSION")
        self.define("pg", f"{sections}{consent}\n")
        self.start("pg")
        self.expect_page("17/main/PG_VERSION", "17")
        self.define("pg", sections)
        self.n1.run("hbmgr off pg", LIMIT_S)
        active, _ = self.start("pg")
        active.wait("hbmgr status | tr -s ' \\n' ' '", "database")
        self.expect_page("17/main/PG_VERSION", "17")
        self.end("pg")

    def adopt_a_stack(self):
        self.n1.system.write(PROGRAMS)
        self.n1.run(f"{PREPARE_IMAGES}docker save app | ssh n2 docker load", LIMIT_S)
        shop = server("shop", "/rows", volumes=["rows:/rows"], ports=["80:80"])
        stack = {"name": "boutique", "services": {"shop": shop}, "volumes": {"rows": {}}}
        for node in self.nodes:
            node.system.write(stack_files({"shop": stack}))
        ask = "curl --silent --max-time 5 http://192.0.2.1/cgi-bin/rows"
        self.n1.run("cd /opt/shop; docker compose up --detach", LIMIT_S)
        self.client.wait(f"{ask}?bought", "bought")
        section = "[container#1]\ntype = compose\nfile = /opt/shop/compose.yaml\n"
        self.define("shop", section, "comment = DB_PASSWORD=made-up")
        for command in ("stop", "down"):
            self.n1.run(f"cd /opt/shop; docker compose {command}", LIMIT_S)
            assert "project = boutique" in self.refusal(self.n2, "hbmgr on shop")
        assert "shop-1" not in self.n1.run("docker volume ls") + self.n2.run("docker volume ls")
        self.define("shop", f"{section}project = boutique\n", "comment = DB_PASSWORD=made-up")
        assert self.start("shop")[0] is self.n1
        self.client.wait(ask, "bought")
        self.n1.wait("hbmgr status | tr -s ' \\n' ' '", "chmod 600 /etc/opensvc/shop.env")


STEPS = (
    Story.prepare,
    Story.back_a_shared_disk_up,
    Story.fail_over_to_a_scratch_disk,
    Story.copy_to_own_disks,
    Story.fail_over_after_failed_copies,
    Story.copy_a_database,
    Story.adopt_a_stack,
)


@pytest.mark.timeout(2400)
def test_file_that_would_lose_data_is_refused_by_name_and_its_remedy_works(workdir, needs_root):
    with Story("docker-host", PACKAGES) as story:
        story.boot(workdir, ["data"])
        story.watch.play(story, dict.fromkeys(STEPS, Outcome.MAY_MOVE))
