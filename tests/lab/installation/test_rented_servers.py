"""Two rented servers become a cluster by two commands, with a witness, copied data and a provider's address.

The provider is a mock. The chapters share the machines, so this is one test.
"""

import pytest

from tests.lab.rented_site import (
    FLOATING,
    FLOATING_GATEWAY,
    PASSWORD,
    ROUTER,
    TOKEN,
    RentedServer,
    RentedSite,
)
from tests.lab.watch import Outcome, Parts

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

UNIT = """\
[Service]
StateDirectory=web
ExecStart=/usr/bin/python3 -m http.server --directory /var/lib/web 80
[Install]
WantedBy=multi-user.target
"""
MOVE = f"curl --fail-with-body -X POST -H X-Auth:{TOKEN} http://{ROUTER}:8000/{{nodename}}"
TIMEOUT = "--timeout 20"  # four machines share the processors
WITNESS_FOLDER = "etc/opensvc-hb-witness"


class Story:
    """What the administrator does, chapter by chapter."""

    def __init__(self, site: RentedSite) -> None:
        self.watch = site.watch
        self.router = site.router
        self.n1 = site.n1
        self.n2 = site.n2
        self.witness = site.n3
        self.setup = f"sudo hbmgr setup admin@{site.n2.address} --witness admin@{site.n3.address} {TIMEOUT}"

    def expect_page(self, name: str, text: str, node: RentedServer) -> None:
        self.router.wait_for(lambda: text in self.router.status(f"curl -m 2 {FLOATING}/{name}"), name)
        assert f"dev {node.name}" in self.router.run(f"ip route get {FLOATING}")

    def expect_all_well(self) -> None:
        for node in (self.n1, self.n2):
            node.wait_for(lambda node=node: node.shell("hbmgr health").status == 0, "all is well")

    def form_the_cluster(self) -> None:
        self.n2.run("echo 'admin ALL=(ALL) ALL' >/etc/sudoers.d/admin")  # there sudo wants a password
        screen = self.n1.type(f"sudo hbmgr setup {self.n2.address} --networks-alone", status=5)
        assert f"admin@{self.n2.address}" in screen
        screen = self.n1.type(self.setup)
        assert "hear each other on every link" in screen
        assert "hbmgr setup --watchdog" in screen  # a container has none
        secrets = (PASSWORD, self.n1.run("cat /etc/opensvc/hb/witness.password").strip())
        logs = "".join(node.status("journalctl") for node in (self.n1, self.n2, self.witness))
        assert not any(secret in screen + logs for secret in secrets)
        added = self.n1.run("tail -n +2 ~admin/.ssh/authorized_keys").split()
        assert f"{added[0]} KEY-OF-n2 {added[-1]}" in screen
        assert self.n2.run("cat /etc/sudoers.d/opensvc-peer").strip() in screen
        assert self.n2.run("wc -l <~admin/.ssh/authorized_keys") == "1\n"
        assert "nothing was changed" in self.n1.type(self.setup)
        self.n1.run("hbmgr guard test")
        assert self.witness.status("systemctl is-active etcd") != "active"
        anonymous = f'curl -sk https://{self.witness.address}:2379/v3/kv/range -d \'{{"key": "Lw=="}}\''
        assert "user name is empty" in self.router.run(anonymous)

    def add_the_service(self) -> None:
        for node, text in ((self.n1, "the real and longer page"), (self.n2, "a default")):
            (node.system.root / "etc/systemd/system/web.service").write_text(UNIT)
            node.run(f"mkdir -p /var/lib/web; echo {text} >/var/lib/web/{text.split()[-1]}")
            node.run("systemctl enable --now web")
        address = f"--ip {FLOATING}/32 --kw ip#1.gateway={FLOATING_GATEWAY} --ip-command '{MOVE}'"
        screen = self.n1.type(f"sudo hbmgr add web --unit web {address}")
        assert "about a minute" in screen
        assert TOKEN not in screen
        self.expect_page("page", "the real", self.n1)
        assert self.n2.run("ls /var/lib/web") == "page\n"
        self.watch.add(Parts("web", FLOATING, units=("web",)))
        self.expect_all_well()

    def keep_the_route(self) -> None:
        route = f"ip route get 192.0.2.200 from {FLOATING}"
        assert FLOATING_GATEWAY in self.n1.run(route)
        self.n1.run("ip link set eth0 down; ip link set eth0 up")
        self.n1.wait(route, FLOATING_GATEWAY)
        self.n1.wait(f"ip route get {self.n2.address}", f"src {self.n1.address}")
        self.expect_page("page", "the real", self.n1)
        self.expect_all_well()

    def move_while_the_provider_fails(self) -> None:
        self.n1.run("echo last >/var/lib/web/before-move")
        self.router.run("touch /run/provider-down")
        self.n1.type("sudo hbmgr switch web")
        self.n2.wait("hbmgr status --all", "clients may not reach this node")
        self.n2.run("! hbmgr health")
        assert FLOATING not in self.n1.run("ip rule; ip address")
        self.n2.type("sudo hbmgr switch web --to n1 --force")
        self.n2.run("! pgrep -f opensvc_hb.linux.process.retrie[d]")
        self.n1.wait("hbmgr status --all", "clients may not reach this node")
        self.router.run(f"ip route del {FLOATING}; rm /run/provider-down")
        self.expect_page("before-move", "last", self.n1)
        self.expect_all_well()
        self.n1.type("sudo hbmgr support --output /tmp/support.tar.gz")
        outputs = (
            "hbmgr events; hbmgr check --all; svcmgr -s web print status; journalctl; cat /var/log/opensvc/*"
        )
        for node in (self.n1, self.n2):
            shown = node.status(f"set +e; {outputs}; tar -xOf /tmp/support.tar.gz", timeout_s=300)
            lines = [line for line in shown.splitlines() if TOKEN in line]
            assert all(" sudo[" in line for line in lines)  # sudo logs what the person has typed
            assert node.run("stat -c %a /etc/opensvc/web.env") == "600\n"
        assert "n2/" in self.n1.run("tar -tf /tmp/support.tar.gz")

    def cut_the_power(self) -> None:
        self.n1.run("echo copied >/var/lib/web/scheduled")
        self.n1.wait_for(self._has_timer_copied, "the timer's unit copies the file")
        self.n1.kill()
        self.expect_page("scheduled", "copied", self.n2)
        self.n2.run("echo new >/var/lib/web/on-n2")
        self.n1.power_on()
        self.n1.wait_state("web", "STOPPED")
        self.n2.run("svcmgr -s web syncnodes --force")
        assert self.n1.run("cat /var/lib/web/on-n2") == "new\n"
        self.expect_all_well()

    def _has_timer_copied(self) -> bool:
        self.n1.run("systemctl start opensvc-hb-sync.service; sleep 5")
        return (self.n2.system.root / "var/lib/web/scheduled").exists()

    def share_the_witness(self) -> None:
        """The same servers stand in for a second cluster, which gets the witness while it runs."""
        self.n1.type("sudo hbmgr remove web")
        first_certificate = self.n1.run("cat /etc/opensvc/hb/witness.pem")
        for node in (self.n1, self.n2):
            node.run("systemctl stop opensvc-hb; cd /etc/opensvc/hb; rm -r monitor key conf.d witness.*")
            node.run("rm /var/lib/opensvc/hb.*  || true")
        self.n1.type(f"sudo hbmgr setup n2 --networks-alone {TIMEOUT}")
        self.n1.type(self.setup)
        self.n2.run("hbmgr guard test")
        assert self.n2.run("cat /etc/opensvc/hb/witness.pem") == first_certificate
        assert len(self.witness.run(f"ls /{WITNESS_FOLDER}/clusters").split()) == 2

    def reinstall_the_witness(self) -> None:
        self.witness.run(
            f"systemctl stop opensvc-hb-witness; rm -r /{WITNESS_FOLDER} /var/lib/opensvc-hb-witness"
        )
        self.witness.run("systemctl enable --now etcd")  # somebody else's, which must stay as it is
        foreign = self.witness.run("systemctl show --property MainPID etcd")
        assert "is in use" in self.n1.type(self.setup, status=5)
        assert self.witness.run("systemctl show --property MainPID etcd") == foreign
        self.witness.run("systemctl disable --now etcd")
        self.n1.type(self.setup)
        self.expect_all_well()


STEPS = {
    Story.form_the_cluster: Outcome.UNTOUCHED,
    Story.add_the_service: Outcome.STAYS,
    Story.keep_the_route: Outcome.STAYS,
    Story.move_while_the_provider_fails: Outcome.MAY_MOVE,
    Story.cut_the_power: Outcome.MAY_MOVE,
    Story.share_the_witness: Outcome.STAYS,
    Story.reinstall_the_witness: Outcome.UNTOUCHED,
}


@pytest.mark.timeout(2400)
def test_two_commands_protect_a_service_on_rented_servers(workdir, needs_root):
    with RentedSite() as site:
        site.boot(workdir)
        site.watch.play(Story(site), STEPS)
