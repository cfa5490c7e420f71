"""Spares an agent its waits when it starts an address.

The agents ping an address for 5 s to learn that no other host has it. Our daemon has asked the network just before
its start, and names the free addresses in the environment: see `agent/adapters/address_proof.py`. The agent still
pings each other address. Runs in the agent's processes, with Python 2.6, 2.7 or 3.
"""

import os
import socket
import struct
from functools import partial

PROOF = os.environ.pop("OPENSVC_HB_FREE_ADDRESSES", "").split()
"""The uptime at which the proof expires, and each ADDRESS@INTERFACE. No program of the service inherits it."""
ETHERNET = 1
ARP = 0x0806
IPV4 = 0x0800
ARP_REQUEST = 1


def is_proven_free(resource):
    address = str(resource.addr)
    try:
        if ":" in address:  # the proof has the short form
            address = socket.inet_ntop(socket.AF_INET6, socket.inet_pton(socket.AF_INET6, address))
        with open("/proc/uptime") as file:
            uptime_s = float(file.read().split()[0])
        return "%s@%s" % (address, resource.ipdev) in PROOF[1:] and uptime_s < float(PROOF[0])
    except (EnvironmentError, ValueError):
        return False


def announce(interface, address):
    """Broadcast a gratuitous ARP request; tell whether it was sent."""
    try:
        sender = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
        try:
            sender.bind((interface, 0))
            hardware_type, mac = sender.getsockname()[3:]
            if hardware_type != ETHERNET:
                return False
            header = struct.pack("!HHBBH", ETHERNET, IPV4, 6, 4, ARP_REQUEST)
            packed = socket.inet_aton(address)
            sender.sendto(header + mac + packed + b"\0" * 6 + packed, (interface, ARP, 0, 0, b"\xff" * 6))
        finally:
            sender.close()
    except EnvironmentError:  # also for IPv6
        return False
    return True


def addresses_of(service):
    """Return the agent's address resources; none unless our daemon has passed a proof."""
    resources = service.resources_by_id.values() if PROOF else []
    return [resource for resource in resources if str(resource.rid).startswith("ip#")]


def spare_pings(service):
    def check_ping(resource, *args, **kwargs):
        if not is_proven_free(resource):
            return type(resource).check_ping(resource, *args, **kwargs)
        resource.log.info("the heartbeat has found %s free" % resource.addr)
        return False

    for resource in addresses_of(service):
        resource.check_ping = partial(check_ping, resource)


def spare_arping(service):
    """Patch agents 1.x: they announce only if `arping` is installed, and then wait for that tool."""

    def arp_announce(resource):
        if not (is_proven_free(resource) and announce(str(resource.ipdev), str(resource.addr))):
            type(resource).arp_announce(resource)

    for resource in addresses_of(service):
        resource.arp_announce = partial(arp_announce, resource)
