"""The files that make two nodes a cluster. Pure.

From the facts of both nodes and the operator's request: the networks that they share, and the text of each
file, with comments that explain every line.

Beats go from address to address, not by multicast: that passes any switch, and the other node's interfaces
may have other names.
"""

import ipaddress
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from opensvc_hb.admin.host.network import Address
from opensvc_hb.core.model.config import Link
from opensvc_hb.links.cluster_files import valid_links
from opensvc_hb.parsing.text_file import split_columns

PORT = 5010
OFFSETS = (0, 16)  # where the two nodes write on the heartbeat disk, in blocks; fits any disk size
SECRET_MODE = 0o600
TIMEOUT_S = 5.0
WATCHDOG_DEVICE = "/dev/watchdog"
ETCD_SETTINGS_FILE = "conf.d/etcd.conf"


class DiskInfo(NamedTuple):
    """A disk, a part of one, or a volume."""

    names: tuple[str, ...]  # the disk's persistent names, the best first
    size_bytes: int
    content: str  # a description of the disk's data or of its user; "" if the disk is free


class FoundWatchdog(NamedTuple):
    """A node's watchdog device, which no other program uses."""

    identity: str  # the driver's name for it
    needed_timeout_s: int  # the shortest heartbeat timeout that it is known to protect


SOFTDOG = FoundWatchdog("softdog", 2)  # the watchdog of a node on which setup has to load that module


class File(NamedTuple):
    """One file of the heartbeat's directory."""

    name: str  # the file's path, relative to the configuration directory
    text: Any  # a string of the file's bytes as latin-1; a record's `str` would refuse a zero byte
    mode: int = 0o644


class SharedNet(NamedTuple):
    """A network that both nodes are in, or a route between them; each end is that node's address there."""

    here: Address
    there: Address


class Etcd(NamedTuple):
    """How an etcd is reached."""

    urls: str  # the etcd endpoint URLs, separated by commas
    prefix: str  # the prefix of the nodes' keys
    # `ca` and `password_file` are file names in the cluster's configuration directory; "" for none
    ca: str = ""
    user: str = ""
    password_file: str = ""


class BmcConfig(NamedTuple):
    """Management cards (BMCs) that power the nodes off."""

    addresses: Mapping[str, str]  # each BMC's address, by node
    user: str
    password_file: str  # the name of the password file in the cluster's configuration directory


class WantedCluster(NamedTuple):
    """The cluster as the operator requested it."""

    # `here` is this node's name, and `there` the peer's
    here: str
    there: str
    networks: Sequence[SharedNet]
    folder: str  # the cluster's configuration directory, which is the same on both nodes
    disk: str = ""
    etcd: Etcd | None = None
    bmcs: BmcConfig | None = None
    timeout_s: float = TIMEOUT_S
    uses_watchdog: bool = False
    witness: str | None = None  # the machine, as ssh reaches it, on which `etcd` is to be set up

    @property
    def has_lease(self) -> bool:
        return bool(self.disk) or self.etcd is not None


def shared_nets(local_addresses: Sequence[Address], peer_addresses: Sequence[Address]) -> list[SharedNet]:
    """Return the networks that both nodes share, each interface once."""
    # An address that both nodes have is skipped: it belongs to a local bridge, such as docker's.
    networks: list[SharedNet] = []
    for local in sorted(local_addresses, key=lambda local: ipaddress.ip_address(local.address).version):
        for peer in peer_addresses:
            taken = any(
                local.interface == ours.interface or peer.interface == theirs.interface
                for ours, theirs in networks
            )
            if not taken and local.address != peer.address and _subnet_of(local) == _subnet_of(peer):
                networks.append(SharedNet(local, peer))
    nic_order = list(dict.fromkeys(local.interface for local in local_addresses))
    return sorted(networks, key=lambda network: nic_order.index(network.here.interface))


def _subnet_of(address: Address) -> object:
    return ipaddress.ip_network(f"{address.address}/{address.prefix_length}", strict=False)


def shared_disks(local_disks: Sequence[DiskInfo], peer_disks: Sequence[DiskInfo]) -> list[tuple[str, int]]:
    """Return name and size of each empty disk that both nodes seem to see, the smallest first."""
    others = {name: disk for disk in peer_disks if not disk.content for name in disk.names}
    disks = []
    for disk in local_disks:
        name = next(
            (name for name in disk.names if name in others and others[name].size_bytes == disk.size_bytes),
            None,
        )
        if name is not None and not disk.content:
            disks.append((name, disk.size_bytes))
    return sorted(disks, key=lambda name_and_size: name_and_size[1])


def cluster_files(cluster: WantedCluster) -> list[File]:
    """Return the cluster's files except keys and passwords; `monitor` is the last."""
    nodes = ["# The nodes, as `uname -n` says there. The same file on all.", *_nodes(cluster)]
    files = [File("nodes", "\n".join(nodes) + "\n")]
    if cluster.etcd is not None and (cluster.etcd.ca or cluster.etcd.user):
        files.append(etcd_settings(cluster.etcd, cluster.folder))
    if cluster.bmcs is not None:
        fence_text = _FENCE_HEADER + fence_sections(cluster.bmcs, cluster.folder)
        files.append(
            File("conf.d/fence.conf", fence_text + (_FALLBACK_TEXT if cluster.uses_watchdog else ""))
        )
    if cluster.uses_watchdog:
        files.append(WATCHDOG_FILE)
    return [*files, File("monitor", _monitor_text(cluster))]


def links_in(monitor: str) -> list[Link]:
    return valid_links(monitor.encode("latin-1"))


def significant_lines(text: str) -> set[str]:
    """Return the lines of a file without comments and blanks."""
    return {" ".join(columns) for _, columns in split_columns(text)}


def _nodes(cluster: WantedCluster) -> list[str]:
    """Return the two nodes sorted, so that the order is the same on both."""
    return sorted((cluster.here, cluster.there))


def _monitor_text(cluster: WantedCluster) -> str:
    timeout = f"{cluster.timeout_s:g}"
    lines = [
        "# The heartbeats' paths: on each line one node sends, and the other listens.",
        f"# A node that is silent on all of them for {timeout} s (last column) counts as dead.",
    ]
    for number, network in enumerate(cluster.networks):
        address_by_node = {cluster.here: network.here, cluster.there: network.there}
        nic_names = " and ".join(dict.fromkeys(address_by_node[node].interface for node in _nodes(cluster)))
        lines += ["", f"# Network {number + 1}, {nic_names}: where the other one listens, and its address."]
        routes = zip(_nodes(cluster), (address_by_node[peer] for peer in reversed(_nodes(cluster))))
        lines += align(
            [(name, "unicast", dst.interface, dst.address, str(PORT), timeout) for name, dst in routes]
        )
    if cluster.disk:
        lines += [
            "",
            "# The shared disk. A node that reaches neither it nor the other node stops its",
            "# services before the other starts them. After the device: an offset in blocks.",
            *align(
                [
                    (name, "dio", cluster.disk, str(lba), timeout)
                    for name, lba in zip(_nodes(cluster), OFFSETS)
                ]
            ),
        ]
    if cluster.etcd is not None:
        lines += etcd_lines(cluster.etcd, _nodes(cluster), timeout)
    return "\n".join(lines) + "\n"


def etcd_lines(etcd: Etcd, nodes: Sequence[str], timeout: str) -> list[str]:
    key_prefix = etcd.prefix.rstrip("/")
    return [
        "",
        "# The etcd on a third machine. A node that reaches neither it nor its peer stops",
        "# its services before the peer starts them. After the URL: the node's own key.",
        *align([(node, "etcd", etcd.urls, f"{key_prefix}/{node}", timeout) for node in nodes]),
    ]


def align(rows: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows)]
    return ["  ".join(cell.ljust(width) for cell, width in zip(row, widths)).rstrip() for row in rows]


def etcd_settings(etcd: Etcd, folder: str) -> File:
    lines = ["# How the etcd of the monitor file lets this node in.", "[etcd]"]
    if etcd.ca:
        lines.append(f"ca = {folder}/{etcd.ca}")
    if etcd.user:
        lines += [f"user = {etcd.user}", f"password_file = {folder}/{etcd.password_file}"]
    return File(ETCD_SETTINGS_FILE, "\n".join(lines) + "\n")


_WATCHDOG_TEXT = f"""# If this node hangs, the device resets it before the other node takes over.
[hb]
watchdog = {WATCHDOG_DEVICE}
"""
WATCHDOG_FILE = File("conf.d/watchdog.conf", _WATCHDOG_TEXT)

_FENCE_HEADER = """# What switches a silent node off, before its services start on the other one.
# Without a lease, a takeover may wait as long as a device may take: 60 s, unless its section has `within`.
# `hbmgr fence test NODE --off` measures the device and prints that line (docs/2-setup/fencing.md).
"""

_FALLBACK_TEXT = """
# A BMC loses power with its node. The lease and the watchdog then permit the takeover.
[hb]
fence_fallback = lease
"""


def fence_sections(bmc_config: BmcConfig, folder: str) -> str:
    lines = []
    for node, address in sorted(bmc_config.addresses.items()):
        lines += ["", f"[fence#{node}]", f"node = {node}", "agent = fence_ipmilan", f"ip = {address}"]
        lines += ["lanplus = 1", f"username = {bmc_config.user}"]
        lines.append(f"password_script = /usr/bin/cat {folder}/{bmc_config.password_file}")
    return "\n".join(lines) + "\n"
