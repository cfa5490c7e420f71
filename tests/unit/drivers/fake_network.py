"""The ip driver on a network in memory."""

import ipaddress

from opensvc_hb.linux.network.addresses import Interface, InterfaceAddress, NetState
from tests.unit.driver_loader import Recorder, context, converted, driver, module

MAC = bytes.fromhex("020000000001")


def at(device, text, bits=24, secondary=False, **known):
    return InterfaceAddress(device, ipaddress.ip_address(text), bits, secondary, **{"label": device, **known})


STRANGER = "02:00:00:00:00:99"
BESIDE = (at("eth0", "37.59.71.10"),)
"""The node's own address, in the subnet of the service's."""


class FakeNetwork:
    """A network in memory: interfaces, addresses, and addresses that other hosts have, or want."""

    def __init__(self, addresses=BESIDE, elsewhere=(), wanted=()):
        self.interfaces = (
            Interface(1, "lo", True, True, False, bytes(6)),
            Interface(2, "eth0", True, False, True, MAC),
            Interface(3, "eth1", False, False, True, MAC),
            Interface(4, "enx020000000001", True, False, True, MAC),
        )
        self.addresses = list(addresses)
        self.elsewhere = elsewhere
        self.wanted = wanted
        self.was_disturbed = False
        self.did = []

    def read(self):
        return NetState(self.interfaces, tuple(self.addresses))

    def add(self, interface, address, bits, label, with_route):
        self.did.append(f"add {address}/{bits} {interface.name}{'' if with_route else ' without route'}")
        self.addresses.append(at(interface.name, str(address), bits, label=label or interface.name))

    def delete(self, interface, address, bits):
        self.did.append(f"delete {address}/{bits} {interface.name}")
        self.addresses = [a for a in self.addresses if (a.interface, a.address) != (interface.name, address)]

    def promote_secondaries(self, interface):
        self.did.append(f"promote {interface.name}")

    def open_probe(self, here, interface, address, leaving):
        return f"{address}"

    def other_host(self, here, interface, address, gone=None, siblings=()):
        self.did.append(" beside ".join([f"probe {address} {interface.name}", *siblings]))
        if STRANGER not in (gone or ()) and str(address) in (*self.elsewhere, *self.wanted):
            return module("ip._probe").OtherHost(STRANGER, str(address) in self.elsewhere)
        return None

    def is_answered(self, here, address, targets, wait_s):
        self.did.append(f"ask {address}")
        return str(address) in self.elsewhere

    def was_claimed(self, address):
        return self.was_disturbed

    def announce(self, interface, address):
        self.did.append(f"announce {address} {interface.name}")

    def repeat_announcements(self, runtime):
        self.did.append("announce later")

    def close_sockets(self):
        self.did.append("close")

    def has_link(self, name):
        return self.read().interface(name).has_carrier

    def correct_udp_replies(self, address):
        """The kernel of the test's machine gets no table."""

    def reannounce(self, records):
        self.did.append(" ".join(["remind", *(str(taken.address) for taken in records)]))


def ip(tmp_path, network, transcript=(), rid="ip#1", context_changes=None, **written):
    """An ip resource on a network of the test's own, without this machine's hosts file.

    Two of one `tmp_path` are the same resource in two actions: what was noted stays.
    """
    kind = driver("ip.host")

    class OnFakeNetwork(kind):
        hosts_path = tmp_path / "hosts"

        def open_network(self):
            return network

    recorder = Recorder(transcript)
    options = {"ipname": "37.59.71.26", "ipdev": "eth0", **written}
    return OnFakeNetwork(
        rid, converted(kind, **options), context(tmp_path, recorder, **(context_changes or {}))
    ), recorder
