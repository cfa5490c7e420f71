"""`setup` opens its ports in the real ufw and firewalld, only for the other machines, and they close again.

The servers are rented ones, so only a route connects them. A namespace has no DRBD: the steps of its port
run by themselves here.
"""

from typing import NamedTuple

import pytest

from opensvc_hb.admin.host.firewall import without_own_rules
from tests.lab.rented_site import ROUTER, RentedServer, RentedSite

pytestmark = [pytest.mark.lab, pytest.mark.nightly]


class Kind(NamedTuple):
    """A firewall, and how its administrator uses it."""

    label: str
    packages: str
    preparation: str
    enabling: str  # lines that leave rules of the administrator, one of them much like ours
    listing: str
    files: str  # where it stores the rules


UFW = Kind(
    "ufw",
    "ufw",
    "",
    "ufw limit ssh; ufw allow from 192.0.2.77 to any port 5010 proto udp comment mine; ufw --force enable",
    "ufw status verbose; ufw show added",
    "/etc/ufw/user.rules",
)
FIREWALLD = Kind(
    "firewalld",
    "firewalld",
    "systemctl disable firewalld\n",
    """
    systemctl enable --now firewalld
    firewall-cmd --permanent --zone=work --add-interface=eth0
    firewall-cmd --permanent --zone=internal --add-source=198.51.100.2/31
    firewall-cmd --permanent --add-rich-rule \\
        'rule family=ipv4 source address=192.0.2.77 port port=5010 protocol=udp accept'
    firewall-cmd --reload
    # A reload would lose this rule. On n2, Debian's trigger reloads when our package's files are removed.
    test $(uname -n) = n2 || firewall-cmd --add-port=81/tcp
    """,
    "firewall-cmd --list-all-zones; firewall-cmd --permanent --list-all-zones",
    "/etc/firewalld/zones/*.xml",
)
OPEN_FOR_DRBD = """\
from opensvc_hb.admin.host.firewall import Opening, Purpose, change_firewall
change_firewall("{name}", (Opening(Purpose.DRBD, 7789, "{source}"),)).answer(None, "")
"""


class Story:
    """What the administrator does, chapter by chapter."""

    def __init__(self, site: RentedSite, kind: Kind) -> None:
        self.site = site
        self.kind = kind
        for server in site.nodes:
            server.run(kind.enabling)
        self.own_rules = self.rules()
        self.setup = (
            f"sudo hbmgr setup admin@{site.n2.address} --witness admin@{site.n3.address} --timeout 20"
        )

    def rules(self) -> list[str]:
        return [server.status(self.kind.listing) for server in self.site.nodes]

    def fail_behind_the_providers_firewall(self) -> None:
        self.site.router.run("ip rule add ipproto udp dport 5010 blackhole")
        screen = self.site.n1.type(self.setup, status=5)
        assert "No heartbeat passes" in screen
        assert "all steps were undone" in screen
        assert self.rules() == self.own_rules
        self.site.router.run("ip rule delete ipproto udp dport 5010 blackhole")

    def form_the_cluster(self) -> None:
        n1, n2, n3 = self.site.nodes
        screen = n1.type(self.setup)
        assert f"on n2, open UDP port 5010 for {n1.address}" in screen
        assert f"open TCP port 2379 for {n1.address} and {n2.address} in {self.kind.label}" in screen
        assert "hear each other on every link" in screen
        assert not _connects(self.site.router, f"{n3.address}/2379")
        assert all(ROUTER not in rules for rules in self.rules())
        first, second = (without_own_rules(node.run(f"cat {self.kind.files}")).split() for node in (n1, n2))
        assert first == second
        rules = self.rules()
        assert "nothing was changed" in n1.type(self.setup)
        assert self.rules() == rules
        n1.run("for login in $(seq 8); do ssh -F /etc/ssh/opensvc-hb/n2.conf n2 true; done")

    def open_and_close_the_port_of_a_replica(self) -> None:
        n1, n2, _ = self.site.nodes
        rules = self.rules()
        n2.run("systemd-run python3 -m http.server 7789")
        n2.wait("ss -tln", ":7789")
        assert not _connects(n1, f"{n2.address}/7789")
        self._open_for_drbd(n2, n1)
        assert _connects(n1, f"{n2.address}/7789")
        assert not _connects(self.site.router, f"{n2.address}/7789")
        assert f"on n2, close TCP port 7789 for {n1.address}" in n1.type("sudo hbmgr remove gone")
        assert self.rules() == rules

    def _open_for_drbd(self, node: RentedServer, peer: RentedServer) -> None:
        program = OPEN_FOR_DRBD.format(name=self.kind.label, source=peer.address)
        node.run(f"python3 <<END\n{program}END")

    def end_the_cluster(self) -> None:
        n1, n2, _ = self.site.nodes
        self._open_for_drbd(n2, n1)
        n2.run("apt-get --yes purge opensvc-hb opensvc-hb-agent", timeout_s=300)
        assert n2.status(self.kind.listing) == self.own_rules[1]
        n1.run("hbmgr leave; rm /etc/opensvc/hb/key")
        n1.type("sudo hbmgr setup --revoke n1")
        assert n1.status(self.kind.listing) == self.own_rules[0]


def _connects(client, place: str) -> bool:
    return client.shell(f"timeout 3 bash -c ': </dev/tcp/{place}'").status == 0


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("kind", [UFW, FIREWALLD], ids=lambda kind: kind.label)
def test_ports_open_only_for_the_cluster_and_other_rules_stay(workdir, needs_root, kind):
    with RentedSite(kind.label, kind.packages, kind.preparation) as site:
        site.boot(workdir)
        story = Story(site, kind)
        story.fail_behind_the_providers_firewall()
        story.form_the_cluster()
        story.open_and_close_the_port_of_a_replica()
        story.end_the_cluster()
