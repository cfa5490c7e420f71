"""The README's cluster with copies, made by Enter on servers that have Ubuntu's habits. They are Debian.

The chapters share the machines, so this is one test.
"""

import pytest

from tests.lab.rented_site import RentedServer
from tests.lab.ubuntu_like import NEW_VERSION, NIGHT, SERVICE_ADDRESS, UbuntuLikeSite
from tests.lab.watch import Outcome

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

PAGE = "/var/www/html/page"
RESTARTED_UNITS = "opensvc-hb nginx systemd-networkd"
# The longest wait between two answers, in seconds, is the last line of /run/waits.
CLIENT = f"""
last=$(date +%s); longest=0
while sleep 0.2; do
    ! curl --silent --fail --max-time 1 {SERVICE_ADDRESS}/page >/dev/null || last=$(date +%s)
    wait=$(($(date +%s) - last)); test $wait -le $longest || longest=$wait; echo $longest >>/run/waits
done
"""
NIGHT_WAIT_MAX_S = 10  # less than the cluster's timeout


class Story:
    """What the administrator does, and what happens unasked."""

    def __init__(self, site: UbuntuLikeSite) -> None:
        self.client = site.router
        self.servers = site.nodes
        self.n1, self.n2, self.witness = site.nodes

    def expect_service(self, node: RentedServer, text: str) -> None:
        self.client.wait_limit_s = node.wait_limit_s
        self.client.wait(f"curl --max-time 2 {SERVICE_ADDRESS}/page", text)
        assert SERVICE_ADDRESS in node.run("ip -brief address")

    def expect_all_well(self) -> None:
        for node in (self.n1, self.n2):
            node.wait_for(lambda node=node: node.shell("hbmgr health").status == 0, "all is well")

    def have_the_habits(self) -> None:
        for server in self.servers:
            server.wait("ufw status", "LIMIT")
            assert "sudo-rs" in server.run("sudo --version 2>&1")
            assert "netplan" in server.run("networkctl status eth0")
        self.n1.run("printf '198.51.100.2 n2\\n198.51.100.3 n3\\n' >>/etc/hosts")

    def try_roots_login(self) -> None:
        """That login needs the names, which cloud-init will remove."""
        for node in (self.n1, self.n2):
            node.run("mkdir -p ~root/.ssh")
        key = self.n1.run("cd ~root/.ssh; ssh-keygen -q -t ed25519 -N '' -f id_ed25519; cat id_ed25519.pub")
        self.n2.run(f"echo '{key}' >~root/.ssh/authorized_keys")
        self.n2.run("echo PermitRootLogin prohibit-password >/etc/ssh/sshd_config.d/first.conf")
        self.n2.run("systemctl try-restart ssh")
        self.n1.run("ssh -o StrictHostKeyChecking=accept-new n2 true")
        screen = self.n1.type("sudo hbmgr setup n2 --networks-alone --dry-run")
        assert "at the next boot of n1, cloud-init removes n2 from /etc/hosts" in screen
        self.n2.run("rm ~root/.ssh/authorized_keys")
        screen = self.n1.type("sudo hbmgr setup n4 --networks-alone", status=5)
        assert "and into /etc/cloud/templates/hosts.debian.tmpl" in screen

    def make_the_cluster(self) -> None:
        self.n1.run(f"echo first >{PAGE}")
        screen = self.n1.type("sudo hbmgr setup admin@n2 --witness admin@n3")
        assert "hear each other on every link" in screen
        screen = self.n1.type(f"sudo hbmgr add nginx --ip {SERVICE_ADDRESS}")
        assert "/etc/ufw" not in screen  # the nodes differ only in our rules
        self.expect_service(self.n1, "first")
        self.expect_all_well()

    def switch(self) -> None:
        self.n1.run(f"echo moved >{PAGE}")
        self.n1.type("sudo hbmgr switch nginx")
        self.expect_service(self.n2, "moved")
        self.expect_all_well()

    def upgrade_unasked(self) -> None:
        nodes = (self.n1, self.n2)
        show_processes = f"systemctl show --value --property MainPID {RESTARTED_UNITS}"
        before = [set(node.run(show_processes).split()) - {"0"} for node in nodes]
        (self.client.system.root / "client").write_text(CLIENT)
        self.client.run("systemd-run --unit client sh /client")
        for server in self.servers:
            server.run(NIGHT)
        for server in self.servers:
            server.wait("dpkg-query --show libc6", NEW_VERSION)
            server.wait("systemctl is-active apt-daily-upgrade", "inactive")
        for node, processes in zip(nodes, before):
            assert processes.isdisjoint(node.run(show_processes).split())
        self.expect_all_well()
        self.expect_service(self.n2, "moved")
        assert self.n1.status("systemctl is-active nginx") == "inactive"
        assert int(self.client.run("systemctl stop client; tail -n 1 /run/waits")) <= NIGHT_WAIT_MAX_S

    def cut_the_power_of_each(self) -> None:
        self._cut_the_power(self.n2, self.n1)
        self._cut_the_power(self.n1, self.n2)

    def _cut_the_power(self, active: RentedServer, spare: RentedServer) -> None:
        active.run(f"echo copied from {active.name} >{PAGE}; svcmgr -s nginx syncnodes --force")
        active.kill()
        self.expect_service(spare, f"copied from {active.name}")
        active.power_on()
        active.wait_state("nginx", "STOPPED")
        self.expect_all_well()

    def work_without_the_names(self) -> None:
        assert "n2" not in self.n1.run("cat /etc/hosts")
        self.n1.type("sudo hbmgr remove nginx")


STEPS = {
    Story.have_the_habits: Outcome.UNTOUCHED,
    Story.try_roots_login: Outcome.UNTOUCHED,
    Story.make_the_cluster: Outcome.UNTOUCHED,
    Story.switch: Outcome.MAY_MOVE,
    Story.upgrade_unasked: Outcome.STAYS,
    Story.cut_the_power_of_each: Outcome.MAY_MOVE,
    Story.work_without_the_names: Outcome.STAYS,
}


@pytest.mark.timeout(1800)
def test_the_readme_s_cluster_survives_a_night_of_upgrades_and_power_cuts(workdir, needs_root):
    with UbuntuLikeSite() as site:
        site.boot(workdir)
        site.watch.play(Story(site), STEPS)
