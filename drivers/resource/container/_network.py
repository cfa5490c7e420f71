"""Places the containers of a service's own docker daemon on the network.

Each daemon has its own bridge, address range and iptables chains, as docker's documentation requires for
several daemons on one node. Docker does the rest as usual.
The bridge's range is chosen at each start, among those that this node has no route to. A user-defined network
keeps its range in the daemon's data, on any node. That range comes from a block derived from the service's
name, unless the node has the bridge docker0 (see `_settings.py`).
"""

import contextlib
import hashlib
import itertools
import os
import re
import shlex
import shutil
import socket
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Interface, IPv4Network
from itertools import chain
from pathlib import Path
from subprocess import list2cmdline

from opensvc_hb.agent.resource import ActionError, ResourceContext
from opensvc_hb.node.state_file import StateFile

from .._commands import start_command

ROUTE_TABLE = Path("/proc/self/net/route")
# The wrapper that stands in for FILTER_PROGRAMS and nft in the daemon's PATH; see that file.
PACKET_FILTER = Path(__file__).with_name("packet-filter")
FIREWALLD_RELAY = Path(__file__).with_name("_firewalld_relay.py")  # the same for calls of firewalld
SYSTEM_BUS = "/run/dbus/system_bus_socket"
FILTER_PROGRAMS = ("iptables", "ip6tables")
NEIGHBOURS = Path("/proc/sys/net/ipv4/neigh")
# A client may connect before its container is up. With these settings the kernel repeats its ARP request
# every 50 ms instead of once a second, for the usual 3 s.
NEIGHBOUR_SETTINGS = {"retrans_time_ms": "50", "mcast_solicit": "60"}
TIMEOUT_S = 30.0
BLOCK_PREFIX = 20
BRIDGE_PREFIX = 24
# The private address ranges for bridges, in order of preference. They avoid 172.17 and its neighbours
# (docker's own networks) and 172.31 (used by a cloud provider).
ADDRESS_SPACES = (
    tuple(f"172.{octet}.0.0/16" for octet in range(20, 31)),
    ("192.168.0.0/16",),
    ("10.192.0.0/10",),
    ("198.18.0.0/15",),
)
_USER_BRIDGE = re.compile(r"br-[0-9a-f]{12}")  # the bridge of a user-defined docker network
_BUILTIN_CHAINS = ("PREROUTING", "INPUT", "FORWARD", "OUTPUT", "POSTROUTING")


@dataclass(frozen=True)
class NetworkNames:
    """The names of the bridge and the iptables chains of one service's daemon."""

    bridge: str  # the name of the daemon's bridge, at most 15 characters
    prefix: str  # the prefix of the daemon's iptables chains, whose names have at most 28 characters
    digest: int  # a hash of the service's name, for choices that must be the same on every node


def net_names(svcname: str, runtime_dir: str) -> NetworkNames:
    """Return the names of a daemon's bridges and chains; they differ for each root directory."""
    local_hash = hashlib.sha256(os.fsencode(f"{runtime_dir}/{svcname}")).hexdigest()[:7]
    shared_hash = int.from_bytes(hashlib.sha256(os.fsencode(svcname)).digest()[:4], "big")
    return NetworkNames(f"dk-{local_hash}", f"DK-{local_hash}", shared_hash)


def address_blocks(digest: int) -> Iterator[IPv4Network]:
    """Yield all blocks of addresses, in an order that differs for each service."""
    for space in ADDRESS_SPACES:
        networks: list[IPv4Network] = []
        for cidr in space:
            networks += IPv4Network(cidr).subnets(new_prefix=BLOCK_PREFIX)
        start_index = digest % len(networks)
        yield from chain(networks[start_index:], networks[:start_index])


def free_address(digest: int, routes: Iterable[IPv4Network]) -> IPv4Interface:
    """Return a bridge address whose subnet overlaps no route; raises ActionError if there is none."""
    used_networks = tuple(routes)
    for address_block in address_blocks(digest):
        subnet = next(address_block.subnets(new_prefix=BRIDGE_PREFIX))
        if not any(subnet.overlaps(route) for route in used_networks):
            return first_address(subnet)
    raise ActionError(
        "this node has routes to all private addresses: give the docker daemon a range, "
        "docker_daemon_args = --bip ADDRESS/24"
    )


def first_address(network: IPv4Network) -> IPv4Interface:
    return IPv4Interface(f"{network[1]}/{network.prefixlen}")


def parse_routes(route_table: str) -> tuple[IPv4Network, ...]:
    """Return the destinations of a routing table without the default route. Source: proc(5), net/route."""
    networks = []
    for line in route_table.splitlines()[1:]:
        fields = line.split()
        address, mask = (int.from_bytes(bytes.fromhex(fields[column]), "little") for column in (1, 7))
        if mask:
            networks.append(IPv4Network((address, bin(mask).count("1"))))
    return tuple(networks)


def make_bridge(context: ResourceContext, net_names: NetworkNames, bridge: str, address: str) -> None:
    """Create a bridge unless it exists; without `address` it gets a free one."""
    if has_interface(bridge):
        return
    cidr = address or str(free_address(net_names.digest, parse_routes(ROUTE_TABLE.read_text())))
    for ip_args in (
        ("link", "add", bridge, "type", "bridge"),
        ("link", "set", bridge, "alias", f"docker daemon of service {context.svcname}"),
        ("address", "add", cidr, "dev", bridge),
        ("link", "set", bridge, "up"),
    ):
        result = context.run(["ip", *ip_args], TIMEOUT_S)
        if result.status != 0:
            raise ActionError(f"ip {' '.join(ip_args)}: {result.error_text}")
    for name, value in NEIGHBOUR_SETTINGS.items():
        with contextlib.suppress(OSError):  # optional tuning: it saves clients a second
            (NEIGHBOURS / bridge / name).write_text(value)


def copy_wrapper(copy: Path) -> Path:
    """Return a wrapper that outlasts the removal of our package, unless its copy cannot be run."""
    StateFile(copy, bytes, mode=0o755).try_write(PACKET_FILTER.read_bytes())
    return copy if os.access(copy, os.X_OK) else PACKET_FILTER


def filter_environment(
    bin_dir: Path, names: NetworkNames, path: str, wrapper: Path = PACKET_FILTER
) -> dict[str, str]:
    """Create a folder with the daemon's iptables wrappers; return the variables that select them."""
    bin_dir.mkdir(parents=True, exist_ok=True)
    for program in (*FILTER_PROGRAMS, "nft"):
        (bin_dir / program).unlink(missing_ok=True)
        if shutil.which(program, path=path):
            # /run is often mounted noexec, which does not affect a link to a program elsewhere
            (bin_dir / program).symlink_to(wrapper)
    return {"PATH": f"{bin_dir}:{path}", "OPENSVC_DOCKER_PATH": path, "OPENSVC_DOCKER_CHAINS": names.prefix}


def has_remains(bin_dir: Path, net_names: NetworkNames) -> bool:
    return bin_dir.exists() or has_interface(net_names.bridge)


def remove_network(context: ResourceContext, bin_dir: Path, net_names: NetworkNames) -> None:
    """Remove the bridges, chains and rules that docker has left; a failure is only a warning."""
    programs = [program for program in FILTER_PROGRAMS if (bin_dir / program).is_symlink()]
    try:
        saved_rules = {program: context.run([f"{program}-save"], TIMEOUT_S).stdout for program in programs}
        bridges = filter(has_interface, sorted(own_bridges("\n".join(saved_rules.values()), net_names)))
        # The kernel pauses when it deletes a bridge, and when it deletes rules, so both run at once.
        with contextlib.ExitStack() as deletions:
            for bridge in bridges:
                deletions.callback(start_command(context, ["ip", "link", "delete", bridge], TIMEOUT_S))
            for program, rules in saved_rules.items():
                commands = removal_commands(rules, net_names)
                if commands and not _run_as_batch(context, program, commands, bin_dir / "removal"):
                    for rule_args in commands:
                        context.run([program, "--wait", *rule_args], TIMEOUT_S)
    except ActionError as error:
        context.warning(f"rules or bridges of the docker daemon are left: {error}")


def _run_as_batch(context: ResourceContext, program: str, rules: list[tuple[str, ...]], path: Path) -> bool:
    """Run all iptables commands in one call, because the kernel pauses after each; tell whether it worked."""
    script = []
    for table in dict.fromkeys(command[1] for command in rules):
        # iptables-restore reads arguments in double quotes, as list2cmdline writes them
        script += [f"*{table}", *(list2cmdline(args[2:]) for args in rules if args[1] == table), "COMMIT\n"]
    with contextlib.suppress(OSError, ActionError):
        path.write_text("\n".join(script), encoding="utf-8")
        return context.run([f"{program}-restore", "--wait", "--noflush", str(path)], TIMEOUT_S).status == 0
    return False


def own_bridges(saved_rules: str, net_names: NetworkNames) -> set[str]:
    """Return the daemon's main bridge, and the docker-made bridges that its iptables rules mention."""
    rules = (shlex.split(line) for line in saved_rules.splitlines() if line.startswith("-A "))
    interfaces: set[str] = set()
    for rule_args in rules:
        if any(_is_own_chain(arg, net_names) for arg in rule_args):
            interfaces.update(_option_values(rule_args, "-i", "-o"))
    return {net_names.bridge, *(interface for interface in interfaces if _USER_BRIDGE.fullmatch(interface))}


def removal_commands(saved_rules: str, net_names: NetworkNames) -> list[tuple[str, ...]]:
    """Return the iptables arguments that remove only this daemon's rules and chains.

    Its rules in the built-in chains are jumps to its chains, rules for its bridges, and one hairpin rule for
    each published port.
    """
    bridges = own_bridges(saved_rules, net_names)
    rules: list[tuple[str, ...]] = []
    chains: list[tuple[str, str]] = []
    own_networks: list[IPv4Network] = []
    table_name = ""
    for line in saved_rules.splitlines():
        if line.startswith("*"):
            table_name = line[1:].strip()
        elif line.startswith(":"):
            name = line[1:].split()[0]
            if _is_own_chain(name, net_names):
                chains.append((table_name, name))
        elif line.startswith("-A "):
            _, name, *rule_args = shlex.split(line)
            on_own_bridge = bool(bridges.intersection(_option_values(rule_args, "-i", "-o")))
            if on_own_bridge and "MASQUERADE" in rule_args:
                own_networks += _ipv4_sources(rule_args)
            is_hairpin = _is_hairpin(rule_args, own_networks)
            names_own_chain = any(_is_own_chain(word, net_names) for word in rule_args)
            if name in _BUILTIN_CHAINS and (on_own_bridge or is_hairpin or names_own_chain):
                rules.append(("-t", table_name, "-D", name, *rule_args))
    flush_commands = [("-t", chain_table, "-F", name) for chain_table, name in chains]
    delete_commands = [("-t", chain_table, "-X", name) for chain_table, name in chains]
    return [*rules, *flush_commands, *delete_commands]


def _ipv4_sources(rule_args: list[str]) -> list[IPv4Network]:
    return [IPv4Network(source) for source in _option_values(rule_args, "-s") if ":" not in source]


def _is_hairpin(rule_args: list[str], networks: Sequence[IPv4Network]) -> bool:
    """Tell whether a rule is for packets from an address in these networks to that same address."""
    if not networks or _option_values(rule_args, "-s") != _option_values(rule_args, "-d"):
        return False
    pairs = itertools.product(_ipv4_sources(rule_args), networks)
    return any(source.subnet_of(network) for source, network in pairs)


def has_interface(name: str) -> bool:
    """Ask the kernel whether an interface exists: /sys may show another network namespace."""
    return name in (existing_name for _, existing_name in socket.if_nameindex())


def _is_own_chain(arg: str, net_names: NetworkNames) -> bool:
    return arg == net_names.prefix or arg.startswith(f"{net_names.prefix}-")


def _option_values(rule_args: Sequence[str], *options: str) -> list[str]:
    return [value for option, value in itertools.pairwise(rule_args) if option in options]
