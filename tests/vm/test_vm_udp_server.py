"""The manual's rule for a UDP server, with the kernel's WireGuard. Namespaces stand for the machines."""

import re

import pytest

from tests.built_packages import TOP
from tests.vm.bed import LoneBed
from tests.vm.packages import install_packages, stock_packages
from tests.vm.qemu import QemuVm

pytestmark = pytest.mark.qemu  # User-mode Linux has no WireGuard

ADDRESS = "192.0.2.10"
NETWORK = """
ip link add lan up type bridge
for host in n1:1 n2:2 client:100; do
    name=${host%:*}; ip netns add $name
    ip link add $name up master lan type veth peer name eth0 netns $name
    ip -n $name address add 192.0.2.${host#*:}/24 dev eth0; ip -n $name link set eth0 up
done
"""
SETTINGS = """
cd /etc/wireguard; umask 077; server=$(wg genkey); client=$(wg genkey)
cat >vpn.conf <<END
[Interface]
PrivateKey = $server
Address = 10.77.0.1/24
ListenPort = 51820
{lines}
[Peer]
PublicKey = $(echo $client | wg pubkey)
AllowedIPs = 10.77.0.2/32
END
cat >home.conf <<END
[Interface]
PrivateKey = $client
Address = 10.77.0.2/24
[Peer]
PublicKey = $(echo $server | wg pubkey)
AllowedIPs = 10.77.0.0/24
Endpoint = 192.0.2.10:51820
END
"""
START = "ip -n {0} address add 192.0.2.10/24 dev eth0; ip netns exec {0} wg-quick up vpn"
# The client sleeps until the server calls it. A call has 148 bytes.
SLEEP = """
nft 'add table ip sleep; add chain ip sleep input { type filter hook input priority 0; }
     add rule ip sleep input udp length 156 counter; add rule ip sleep input udp sport 51820 drop'
until nft list table ip sleep | grep -q 'packets [1-9]'; do
    ip netns exec n1 ping -c1 -W1 10.77.0.2 || true
done
nft delete table ip sleep
"""


def _endpoint_after_a_sleep(machine, lines):
    """Return the address to which the client sends after the server has called it."""
    machine.shell(NETWORK + SETTINGS.format(lines="\n".join(lines)) + START.format("n1")).check()
    machine.shell("ip netns exec client wg-quick up home").check()
    machine.wait_for(lambda: _passes(machine, "client", "10.77.0.1"), "the tunnel works")
    machine.run(["ip", "netns", "exec", "client", "sh", "-ec", SLEEP]).check()
    machine.wait_for(lambda: _passes(machine, "n1", "10.77.0.2"), "the client is awake")
    return machine.run("ip netns exec client wg show home endpoints").check().out.split()[1]


def _passes(machine, source, address):
    return machine.run(f"ip netns exec {source} ping -c1 -W1 {address}").status == 0


def test_wireguard_keeps_its_client_at_the_address_of_the_service_only_with_the_rule(new_bed):
    manual = (TOP / "docs/3-run/applications.md").read_text()
    rule_lines = re.findall(r"(?m)^    ((?:PreUp|PostDown) = .*)", manual)
    with new_bed(LoneBed, QemuVm) as bed:
        machine = bed.deb1
        machine.power_on()
        machine.wait_booted()
        install_packages(machine, stock_packages(bed.workdir, ["wireguard-tools", "nftables"]))
        assert _endpoint_after_a_sleep(machine, []) == "192.0.2.1:51820"
        machine.shell(
            "for link in lan n1 n2 client; do ip link delete $link; done; ip -all netns delete"
        ).check()

        assert _endpoint_after_a_sleep(machine, rule_lines) == f"{ADDRESS}:51820"
        machine.shell(f"ip link set n1 down; {START.format('n2')}; ip -n client neighbour flush all").check()
        machine.wait_for(lambda: _passes(machine, "client", "10.77.0.1"), "the client reaches n2")
        machine.shell("ip netns exec n2 wg-quick down vpn").check()
        assert machine.run("ip netns exec n2 nft list ruleset").check().out == ""
