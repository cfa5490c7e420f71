"""The ip driver with the real kernel, in mount and network namespaces of its own.

Each test runs one scenario of this file as a script below `unshare`: what it mounts and
configures vanishes with it.
"""

import contextlib
import ctypes
import itertools
import os
import re
import socket
import sys
import time
from pathlib import Path

import pytest

from opensvc_hb.agent.resource import ActionError, Status
from tests.lab.driver_bed import DEADLINE_S, Made, child, run_scenario, scenarios, sh, short_name
from tests.unit.driver_loader import module
from tests.waiting import wait_for

pytestmark = pytest.mark.lab

# --- addresses -------------------------------------------------------------------------------

CLONE_NEWNET = 0x40000000


class Peer:
    """A second network namespace behind a veth pair: eth1 on both sides."""

    def __init__(self, pid):
        self.pid = pid
        sh("ip", "link", "add", "eth1", "type", "veth", "peer", "name", "eth1", "netns", str(pid))
        for command in (sh, self.sh):
            command("sysctl", "-qw", "net.ipv6.conf.eth1.accept_dad=0")
            command("ip", "link", "set", "lo", "up")
            command("ip", "link", "set", "eth1", "up")
        # Until the kernel's own worker has seen the cable on both sides, what is sent is lost without a word.
        for command in (sh, self.sh):
            wait_for(lambda command=command: "state UP" in command("ip", "link", "show", "eth1"), "the cable")

    def sh(self, *argv):
        return sh("nsenter", "-t", str(self.pid), "-n", *argv)

    def socket(self, *arguments):
        """Open a socket that lives in the peer's namespace."""
        libc = ctypes.CDLL(None, use_errno=True)
        with open("/proc/self/ns/net") as own, open(f"/proc/{self.pid}/ns/net") as other:
            assert libc.setns(other.fileno(), CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
            try:
                return socket.socket(*arguments)
            finally:
                assert libc.setns(own.fileno(), CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())

    def learn_wrong_neighbour(self, address):
        self.sh(
            "ip", "neigh", "replace", address, "lladdr", "02:00:00:00:00:99", "dev", "eth1", "nud", "stale"
        )

    def neighbour(self, address):
        """The hardware address that the peer's kernel knows for an address; "" when none."""
        found = re.search(r"lladdr (\S+)", self.sh("ip", "neigh", "show", address, "dev", "eth1"))
        return found.group(1) if found else ""


@contextlib.contextmanager
def two_nodes():
    with child(
        ["unshare", "--net", sys.executable, "-c", "import sys; print('ready', flush=True); sys.stdin.read()"]
    ) as process:
        yield Peer(process.pid)


def own_mac():
    return re.search(r"link/ether (\S+)", sh("ip", "link", "show", "eth1")).group(1)


def scenario_address(work):
    """An address comes with the interface's netmask, is announced, and goes again."""
    with two_nodes() as peer:
        sh("ip", "addr", "add", "10.9.0.1/24", "dev", "eth1")
        peer.sh("ip", "addr", "add", "10.9.0.2/24", "dev", "eth1")
        peer.learn_wrong_neighbour("10.9.0.50")
        sniffer = peer.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0806))
        with sniffer:
            sniffer.settimeout(DEADLINE_S)
            made = Made("ip.host", "ip#1", work, ipname="10.9.0.50", ipdev="eth1")
            assert made.status() is Status.DOWN
            assert made.resource.may_start() is None
            assert made.recorder.texts() == ["checking 10.9.0.50 availability"]
            assert made.start() == [
                "ip addr add 10.9.0.50/24 dev eth1 label eth1:1",
                f"announced 10.9.0.50 at {own_mac()} on eth1",
            ]
            parse_arp = module("ip._frames").parse_arp
            seen = set()
            while seen != {(1, "10.9.0.50"), (2, "10.9.0.50")}:
                frame = sniffer.recv(2048)
                arp = parse_arp(frame)
                if str(arp.sender) == "10.9.0.50":
                    assert arp.sender_mac.hex(":") == own_mac()
                    seen.add((frame[21], str(arp.target)))
        assert peer.neighbour("10.9.0.50") == own_mac()
        assert made.status() is Status.UP
        assert made.start() == ["10.9.0.50 is already up on eth1"]
        assert made.resource.may_start() is None
        assert peer.sh("ping", "-c", "1", "-W", "5", "10.9.0.50")
        assert made.stop() == ["ip addr del 10.9.0.50/24 dev eth1"]
        assert made.stop() == ["10.9.0.50 is already down on eth1"]
        assert made.status() is Status.DOWN
        assert "10.9.0.1/24" in sh("ip", "addr", "show", "eth1")


def scenario_conflict(work):
    """An address that another host has is refused, by veto and by start, as soon as it answers."""
    with two_nodes() as peer:
        sh("ip", "addr", "add", "10.9.0.1/24", "dev", "eth1")
        for address in ("10.9.0.50/24", "fd00:9::50/64"):
            sh("ip", "addr", "replace", "fd00:9::1/64", "dev", "eth1")
            peer.sh("ip", "addr", "add", address, "dev", "eth1")
            name = address.partition("/")[0]
            made = Made("ip.host", "ip#1", work, ipname=name, ipdev="eth1")
            began = time.monotonic()
            assert made.resource.may_start().startswith(f"{name} is already up on another host: ")
            assert time.monotonic() - began < 10
            with pytest.raises(ActionError, match=f"^{name} is already up on another host: "):
                made.start()
            assert name not in sh("ip", "addr", "show", "eth1")
            peer.sh("ip", "addr", "del", address, "dev", "eth1")
            made.start()
            assert made.status() is Status.UP
            made.stop()


def scenario_conflict_without_ping(work):
    """A host that ignores pings is found all the same: by ARP, or as a neighbour."""
    with two_nodes() as peer:
        for family in ("ipv4.icmp_echo_ignore_all", "ipv6.icmp.echo_ignore_all"):
            peer.sh("sysctl", "-qw", f"net.{family}=1")
        for address in ("10.9.0.50/24", "fd00:9::50/64"):
            name = address.partition("/")[0]
            made = Made("ip.host", "ip#1", work, ipname=name, ipdev="eth1")
            peer.sh("ip", "addr", "add", address, "dev", "eth1")
            assert made.resource.may_start().startswith(f"{name} is already up on another host: ")
            peer.sh("ip", "addr", "del", address, "dev", "eth1")
            assert made.resource.may_start() is None


def scenario_address_without_network(work):
    """The other host is found by ARP though this node has no address of its subnet."""
    with two_nodes() as peer:
        peer.sh("ip", "addr", "add", "10.9.0.50/24", "dev", "eth1")
        made = Made("ip.host", "ip#1", work, ipname="10.9.0.50", ipdev="eth1")
        assert made.resource.may_start().startswith("10.9.0.50 is already up on another host: ")
        free = Made("ip.host", "ip#2", work, around=[made], ipname="10.9.0.51", ipdev="eth1")
        assert free.resource.may_start() is None
        # it was asked for beside the other one
        assert made.resource.may_start().startswith("10.9.0.50 is already up on another host: ")
        assert free.start()[0] == "ip addr add 10.9.0.51/32 dev eth1 label eth1:1"
        free.stop()


def scenario_address_six(work):
    """An IPv6 address is usable at once, its neighbours learn where it is, and the node keeps its own."""
    with two_nodes() as peer:
        sh("ip", "addr", "add", "fd00:9::1/64", "dev", "eth1")
        sh("ip", "-6", "route", "add", "default", "via", "fd00:9::99", "dev", "eth1")
        peer.sh("ip", "addr", "add", "fd00:9::2/64", "dev", "eth1")
        peer.learn_wrong_neighbour("fd00:9::50")
        made = Made("ip.host", "ip#1", work, ipname="fd00:9::50", ipdev="eth1", netmask="64")
        assert made.start()[0] == "ip addr add fd00:9::50/64 dev eth1 preferred_lft 0"
        assert " src fd00:9::1 " in sh("ip", "-6", "route", "get", "fd00:8::1")
        assert "tentative" not in sh("ip", "addr", "show", "eth1")
        wait_for(lambda: peer.neighbour("fd00:9::50") == own_mac(), "the announcement")
        made.stop()


def scenario_announce_again(work):
    """An announcement asked for later corrects what a neighbour learned meanwhile."""
    with two_nodes() as peer:
        sh("ip", "addr", "add", "10.9.0.1/24", "dev", "eth1")
        peer.sh("ip", "addr", "add", "10.9.0.2/24", "dev", "eth1")
        made = Made("ip.host", "ip#1", work, ipname="10.9.0.50", ipdev="eth1")
        made.start()
        peer.learn_wrong_neighbour("10.9.0.50")
        # the kernel keeps a changed entry for a second before an announcement may change it again
        peer.sh("sysctl", "-qw", "net.ipv4.neigh.eth1.locktime=0")
        made.resource.announce()
        wait_for(lambda: peer.neighbour("10.9.0.50") == own_mac(), "the announcement")
        made.stop()


RACES = """
import sys, time
from pathlib import Path
from opensvc_hb.agent.resource import ActionError
from tests.lab.driver_bed import Made
made = Made("ip.host", "ip#1", Path(sys.argv[1]), ipname=sys.argv[2], ipdev="eth1")
print("ready", flush=True)
sys.stdin.readline()
refused = made.resource.may_start()
try:
    if refused is None:
        made.resource.start()
except ActionError as error:  # the other one has spoken between the probe and the start
    refused = error
print(refused or "taken", flush=True)
sys.stdin.read()
"""
"""Starts on request, as a node does."""


def scenario_both_want_it(work):
    """Of two nodes that start the same address in the same moment one gets it, in each family."""
    with two_nodes() as peer:
        for number, address in enumerate(("10.9.0.50", "fd00:9::50")):
            commands = [
                [*where, sys.executable, "-c", RACES, str(work / f"{number}{side}"), address]
                for side, where in enumerate(([], ["nsenter", "-t", str(peer.pid), "-n"]))
            ]
            with child(commands[0]) as one, child(commands[1]) as other:
                for node in (one, other):
                    node.stdin.write("now\n")
                    node.stdin.flush()
                ends = sorted(node.stdout.readline().strip() for node in (one, other))
                assert ends[1] == "taken", ends
                assert ends[0].startswith(f"{address} is "), ends
                here = [address in command("ip", "addr", "show", "eth1") for command in (sh, peer.sh)]
                assert sorted(here) == [False, True]


def scenario_announced_later(work):
    """The address is announced again after 2 s, and the start has ended long before."""
    with two_nodes() as peer:
        sh("ip", "addr", "add", "10.9.0.1/24", "dev", "eth1")
        with peer.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0806)) as sniffer:
            sniffer.settimeout(DEADLINE_S)
            made = Made("ip.host", "ip#1", work, ipname="10.9.0.50", ipdev="eth1")
            began = time.monotonic()
            made.start()
            parse_arp, announcements = module("ip._frames").parse_arp, 0
            while announcements <= module("ip._announce").ANNOUNCE_COUNT:
                frame = sniffer.recv(2048)
                arp = parse_arp(frame)
                announcements += str(arp.sender) == str(arp.target) == "10.9.0.50" and frame[21] == 1
            assert time.monotonic() - began > 1.5
        made.stop()


def scenario_a_hung_node_answers_on(work):
    """Its address is taken once it is known to be gone, and announced for as long as its kernel answers."""
    with two_nodes() as peer:
        sh("ip", "addr", "add", "10.9.0.1/24", "dev", "eth1")
        peer.sh("ip", "addr", "add", "10.9.0.50/24", "dev", "eth1")
        card = re.search(r"link/ether (\S+)", peer.sh("ip", "link", "show", "eth1")).group(1)
        made = Made("ip.host", "ip#1", work, ipname="10.9.0.50", ipdev="eth1")
        assert "already up on another host" in made.resource.may_start()
        gone = {"cards": {card: {"node": "n2", "gone": True}}}
        made.resource.context = made.resource.context._replace(ask_daemon=lambda _request: gone)
        with peer.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0806)) as sniffer:
            sniffer.settimeout(DEADLINE_S)
            made.start()
            parse_arp, announce = module("ip._frames").parse_arp, module("ip._announce")
            announcements = 0
            while announcements <= (1 + len(announce.REPEAT_AFTER_S)) * announce.ANNOUNCE_COUNT:
                frame = sniffer.recv(2048)
                arp = parse_arp(frame)
                announcements += str(arp.sender) == str(arp.target) == "10.9.0.50" and frame[21] == 1
        made.stop()


def scenario_a_node_that_leaves_is_asked_once_for_all(work):
    """The probe in advance ignores it; the start asks for all addresses at once, and finds a kept one."""

    def both(leaves):
        second = Made("ip.host", "ip#2", work, ipname="10.9.0.51", ipdev="eth1")
        first = Made("ip.host", "ip#1", work, [second], ipname="10.9.0.50", ipdev="eth1")
        reply = {"cards": {card: {"node": "n2", "gone": False, "leaves": leaves}}}
        for made in (first, second):
            made.resource.context = made.resource.context._replace(ask_daemon=lambda _request: reply)
        return first.resource, second.resource

    with two_nodes() as peer:
        sh("ip", "addr", "add", "10.9.0.1/24", "dev", "eth1")
        for address in ("10.9.0.51", "10.9.0.50"):
            peer.sh("ip", "addr", "add", f"{address}/24", "dev", "eth1")
        card = re.search(r"link/ether (\S+)", peer.sh("ip", "link", "show", "eth1")).group(1)
        for resource in both(leaves=True):
            resource.ask_ahead()
        peer.sh("ip", "addr", "del", "10.9.0.50/24", "dev", "eth1")
        first, second = both(leaves=False)
        with peer.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(0x0806)) as sniffer:
            sniffer.settimeout(DEADLINE_S)
            assert first.may_start() is None
            arps = (module("ip._frames").parse_arp(sniffer.recv(2048)) for _ in itertools.count())
            probes = (str(arp.target) for arp in arps if arp.sender.is_unspecified)
            assert [next(probes), next(probes)] == ["10.9.0.50", "10.9.0.51"]
            sniffer.setblocking(False)
            with pytest.raises(BlockingIOError):  # a full probe would have asked three times
                next(probes)
        assert "10.9.0.51 is already up on another host: n2" in second.may_start()


def scenario_probe_in_advance_counts_only_with_a_link_and_until_a_host_answers(work):
    """The cable of the node that has the address may be out for a moment, and so may our own."""

    def address():
        return Made("ip.host", "ip#1", work, ipname="10.9.0.50", ipdev="eth1").resource

    with two_nodes() as peer:
        sh("ip", "addr", "add", "10.9.0.1/24", "dev", "eth1")
        address().ask_ahead()
        peer.sh("ip", "addr", "add", "10.9.0.50/24", "dev", "eth1")
        address().ask_ahead()
        assert "already up on another host" in address().may_start()
        peer.sh("ip", "link", "set", "eth1", "down")
        address().ask_ahead()
        assert not list(Path(address().context.runtime).glob("nobody-has-*"))


def scenario_as_a_name_of_ifconfig(work):
    """An agent's stop takes down what it finds by its label, and nothing else."""
    with two_nodes():
        sh("ip", "addr", "add", "10.9.0.1/24", "dev", "eth1")
        made = Made("ip.host", "ip#1", work, ipname="10.9.0.50", ipdev="eth1")
        made.start()
        assert "10.9.0.50/24 scope global secondary eth1:1" in sh("ip", "addr", "show", "eth1")
        sh("ip", "addr", "flush", "label", "eth1:1")
        assert "10.9.0.1/24" in sh("ip", "addr", "show", "eth1")
        assert made.status() is Status.DOWN


def scenario_loopback_has_it_too(work):
    """As behind a balancer: this node's own answer to a ping is no other host."""
    with two_nodes():
        for address, bits in (("10.9.0.50", 32), ("fd00:9::50", 128)):
            sh("ip", "addr", "add", f"{address}/{bits}", "dev", "lo")
            made = Made("ip.host", "ip#1", work, ipname=address, ipdev="eth1")
            assert made.status() is Status.DOWN
            assert made.resource.may_start() is None
            made.start()
            assert made.status() is Status.UP
            made.stop()
            assert address in sh("ip", "addr", "show", "lo")


def scenario_other_addresses_stay(work):
    """Stopping one service's address leaves another's of the same subnet where it is."""
    with two_nodes():
        sh(
            "sysctl",
            "-qw",
            "net.ipv4.conf.eth1.promote_secondaries=0",
            "net.ipv4.conf.all.promote_secondaries=0",
        )
        first = Made("ip.host", "ip#1", work, ipname="10.9.0.50", ipdev="eth1", netmask="255.255.255.0")
        second = Made("ip.host", "ip#2", work, ipname="10.9.0.51", ipdev="eth1", netmask="24")
        first.start()
        second.start()
        assert first.stop() == [
            "sysctl net.ipv4.conf.eth1.promote_secondaries=1",
            "ip addr del 10.9.0.50/24 dev eth1",
        ]
        assert second.status() is Status.UP
        second.stop()


def scenario_address_refusals(work):
    """An interface that is not there or not up, and a name that nobody knows, are refused."""
    sh("ip", "link", "add", "down9", "type", "veth", "peer", "name", "peer9")
    for device, reason in (
        ("eth9", r"^interface eth9 not found\. Cannot stack over it\.$"),
        ("down9", "^interface down9 is not set up"),
    ):
        made = Made("ip.host", "ip#1", work, ipname="10.9.0.50", ipdev=device)
        assert made.resource.may_start() is None
        with pytest.raises(ActionError, match=reason):
            made.start()
    made = Made("ip.host", "ip#1", work, ipname="nosuch.invalid", ipdev="lo")
    assert made.status() is Status.WARN
    assert made.resource.messages == ["could not resolve nosuch.invalid to an ip address"]
    with pytest.raises(ActionError, match=r"could not resolve nosuch\.invalid to an ip address"):
        made.start()


def scenario_loopback(work):
    """On the loopback interface an address is neither probed nor announced."""
    sh("ip", "link", "set", "lo", "up")
    made = Made("ip.host", "ip#1", work, ipname="192.0.2.7", ipdev="lo", netmask="32")
    assert made.start() == ["ip addr add 192.0.2.7/32 dev lo label lo:1"]
    assert made.status() is Status.UP
    made.stop()


# --- running a scenario ----------------------------------------------------------------------


@pytest.mark.parametrize("scenario", scenarios(globals()), ids=short_name)
def test_ip_driver_scenarios_pass_on_real_kernel(scenario, tmp_path):
    run_scenario(scenario, tmp_path)


if __name__ == "__main__":
    globals()[sys.argv[1]](Path(sys.argv[2]))
