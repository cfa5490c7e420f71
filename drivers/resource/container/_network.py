"""Where on the network are the containers of a service's own docker daemon?

Each daemon has its own bridge, address range and iptables chains, as docker's documentation requires for
several daemons on one node. Docker does the rest as usual.
The bridge's range is chosen at each start, among those that this node has no route to. A user-defined network
keeps its range in the daemon's data, on any node: so that comes from a block derived from the service's name.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shlex
import socket
from dataclasses import dataclass
from ipaddress import IPv4Interface, IPv4Network
from itertools import chain
from pathlib import Path
from typing import Dict, Iterable, Iterator, List, Sequence, Set, Tuple

from opensvc_hb.agent.resource import ActionError, ResourceContext

ROUTES = Path("/proc/self/net/route")
# The wrapper that stands in for the programs in FILTERS in the daemon's PATH; see that file.
PACKET_FILTER = Path(__file__).with_name("packet-filter")
FILTERS = ("iptables", "ip6tables")
NEIGHBOURS = Path("/proc/sys/net/ipv4/neigh")
# A client may connect before its container is up. With these settings the kernel repeats its ARP request
# every 50 ms instead of once a second, for the usual 3 s.
LOOKS = {"retrans_time_ms": "50", "mcast_solicit": "60"}
LIMIT_S = 30.0
BLOCK_BITS = 20
BRIDGE_BITS = 24
# The private address ranges, in order of preference. Docker's own networks begin at 172.17; a cloud uses
# 172.31.
SPACES = (
    tuple(f"172.{second}.0.0/16" for second in range(20, 31)),
    ("192.168.0.0/16",),
    ("10.192.0.0/10",),
    ("198.18.0.0/15",),
)
_OF_DOCKER = re.compile(r"br-[0-9a-f]{12}")  # the bridge of a user-defined docker network
_OF_THE_KERNEL = ("PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING")


@dataclass(frozen=True)
class Names:
    """The names of the bridge and the iptables chains of one service's daemon."""

    bridge: str  # an interface's name has room for 15 characters
    chains: str  # the prefix of the daemon's chains, whose names may have 28 characters
    digest: int  # a hash of the service's name, for choices that must be the same on every node


def names_of(svcname: str, runtime: str) -> Names:
    """Return the names of a daemon's bridges and chains; they differ for each root directory."""
    here = hashlib.sha256(os.fsencode(f"{runtime}/{svcname}")).hexdigest()[:7]
    everywhere = int.from_bytes(hashlib.sha256(os.fsencode(svcname)).digest()[:4], "big")
    return Names(f"dk-{here}", f"DK-{here}", everywhere)


def blocks(digest: int) -> Iterator[IPv4Network]:
    """Yield all blocks of addresses, in an order that differs for each service."""
    for space in SPACES:
        found = [block for text in space for block in IPv4Network(text).subnets(new_prefix=BLOCK_BITS)]
        start = digest % len(found)
        yield from chain(found[start:], found[:start])


def free_address(digest: int, routes: Iterable[IPv4Network]) -> IPv4Interface:
    """Return a bridge address whose subnet overlaps no route; raises ActionError if there is none."""
    taken = tuple(routes)
    for block in blocks(digest):
        own = next(block.subnets(new_prefix=BRIDGE_BITS))
        if not any(own.overlaps(other) for other in taken):
            return first_address(own)
    raise ActionError(
        "this node has routes to all private addresses: give the docker daemon a range, "
        "docker_daemon_args = --bip ADDRESS/24"
    )


def first_address(network: IPv4Network) -> IPv4Interface:
    return IPv4Interface(f"{network[1]}/{network.prefixlen}")


def routes_of(text: str) -> Tuple[IPv4Network, ...]:
    """Return the destinations of a routing table without the default route. Source: proc(5), net/route."""
    found = []
    for line in text.splitlines()[1:]:
        fields = line.split()
        address, mask = (int.from_bytes(bytes.fromhex(fields[place]), "little") for place in (1, 7))
        if mask:
            found.append(IPv4Network((address, bin(mask).count("1"))))
    return tuple(found)


def make_bridge(context: ResourceContext, names: Names, bridge: str, address: str) -> None:
    """Create a bridge unless it exists; without `address` it gets a free one."""
    if _has_interface(bridge):
        return
    given = address or str(free_address(names.digest, routes_of(ROUTES.read_text())))
    for words in (
        ("link", "add", bridge, "type", "bridge"),
        ("link", "set", bridge, "alias", f"docker daemon of service {context.svcname}"),
        ("address", "add", given, "dev", bridge),
        ("link", "set", bridge, "up"),
    ):
        done = context.run(["ip", *words], LIMIT_S)
        if done.status != 0:
            raise ActionError(f"ip {' '.join(words)}: {' '.join(done.stderr.split())}")
    for name, value in LOOKS.items():
        with contextlib.suppress(OSError):  # otherwise a container is reached a second later
            (NEIGHBOURS / bridge / name).write_text(value)


def filter_environment(folder: Path, names: Names, path: str) -> Dict[str, str]:
    """Create a folder with the daemon's iptables wrappers; return the variables that select them."""
    folder.mkdir(parents=True, exist_ok=True)
    for program in FILTERS:
        (folder / program).unlink(missing_ok=True)
        # /run is often mounted noexec, which does not affect a link to a program elsewhere
        (folder / program).symlink_to(PACKET_FILTER)
    return {"PATH": f"{folder}:{path}", "OPENSVC_DOCKER_PATH": path, "OPENSVC_DOCKER_CHAINS": names.chains}


def is_left(folder: Path, names: Names) -> bool:
    return folder.exists() or _has_interface(names.bridge)


def remove_network(context: ResourceContext, folder: Path, names: Names) -> None:
    """Remove the bridges, chains and rules that docker has left; a failure is only a warning."""
    bridges = {names.bridge}
    try:
        for program in FILTERS:
            if (folder / program).is_symlink():
                saved = context.run([f"{program}-save"], LIMIT_S).stdout
                bridges |= own_bridges(saved, names)
                for words in removal(saved, names):
                    context.run([program, "--wait", *words], LIMIT_S)
        for bridge in sorted(bridges):
            if _has_interface(bridge):
                context.run(["ip", "link", "delete", bridge], LIMIT_S)
    except ActionError as error:
        context.warning(f"rules or bridges of the docker daemon are left: {error}")


def own_bridges(saved: str, names: Names) -> Set[str]:
    """Return the daemon's main bridge, and the docker-made bridges that its iptables rules mention."""
    rules = (shlex.split(line) for line in saved.splitlines() if line.startswith("-A "))
    spoken_of = {
        interface
        for words in rules
        if any(_is_own(word, names) for word in words)
        for interface in _behind(words, "-i", "-o")
    }
    return {names.bridge, *(interface for interface in spoken_of if _OF_DOCKER.fullmatch(interface))}


def removal(saved: str, names: Names) -> List[Tuple[str, ...]]:
    """Return the iptables arguments that remove only this daemon's rules and chains.

    Its rules in the built-in chains are jumps to its chains, rules for its bridges, and one hairpin rule for
    each published port.
    """
    bridges = own_bridges(saved, names)
    rules: List[Tuple[str, ...]] = []
    chains: List[Tuple[str, str]] = []
    ranges: List[IPv4Network] = []
    table = ""
    for line in saved.splitlines():
        if line.startswith("*"):
            table = line[1:].strip()
        elif line.startswith(":"):
            name = line[1:].split()[0]
            if _is_own(name, names):
                chains.append((table, name))
        elif line.startswith("-A "):
            _, name, *words = shlex.split(line)
            source = _behind(words, "-s")
            is_ours = bool(bridges.intersection(_behind(words, "-i", "-o")))
            if is_ours and "MASQUERADE" in words:
                ranges += [IPv4Network(text) for text in source if ":" not in text]
            asks_itself = source == _behind(words, "-d") and any(
                IPv4Network(text).subnet_of(own) for text in source if ":" not in text for own in ranges
            )
            if name in _OF_THE_KERNEL and (
                is_ours or asks_itself or any(_is_own(word, names) for word in words)
            ):
                rules.append(("-t", table, "-D", name, *words))
    emptied = [("-t", of, "-F", name) for of, name in chains]
    return [*rules, *emptied, *(("-t", of, "-X", name) for of, name in chains)]


def _has_interface(name: str) -> bool:
    """Ask the kernel whether an interface exists: /sys may show another network namespace."""
    return name in (known for _, known in socket.if_nameindex())


def _is_own(word: str, names: Names) -> bool:
    return word == names.chains or word.startswith(f"{names.chains}-")


def _behind(words: Sequence[str], *options: str) -> List[str]:
    return [value for option, value in zip(words, words[1:]) if option in options]
