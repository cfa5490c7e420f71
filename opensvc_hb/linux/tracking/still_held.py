"""Finds what this node still holds of a service, other than processes.

Answers come from /proc, /sys, udev's names and the kernel's list of addresses, never from a file system or a
device that could hang, and no program is run. If a source cannot be read, the object counts as held: a
needless reset is the safer error.
Runs in: the guardian process, which asks after the deadline only; a worker of the runner, after a stop.
"""

import functools
import ipaddress
import os
from collections.abc import Callable, Iterable
from pathlib import Path

from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.managers.unit_groups import units_of, units_with_processes
from opensvc_hb.linux.network.addresses import NetState, all_records, read_network
from opensvc_hb.linux.storage.disks import group_of
from opensvc_hb.linux.storage.drbd import SCRATCH_RESOURCE
from opensvc_hb.linux.storage.drbd_devices import is_version_9
from opensvc_hb.linux.storage.mounts import unescaped
from opensvc_hb.node.ownership import UNIT_KINDS, Holding, HoldingKind
from opensvc_hb.parsing.printable import first_of

# The names of all active objects of one kind (mounts, addresses ...) on this node; None if unreadable.
Names = frozenset[str] | None

_NETLINK_LIMIT_S = 0.1
SHOWN_MAX = 6  # a message lists this many objects, and only counts the rest

_MD_UUID_PREFIX = "md-uuid-"


class NodeHoldings:
    """What is held on this node now; each source is read when it is asked about."""

    def __init__(
        self,
        # `proc`, `sys` and `dev` are the mount points of those file systems
        proc: str = "/proc",
        sys: str = "/sys",
        runtime: str = "",  # the folder with our records of added IP addresses; "" for none
        # a function that returns the node's addresses, or raises OSError
        network: Callable[[], NetState] = lambda: read_network(_NETLINK_LIMIT_S),
        dev: str = "/dev",
    ) -> None:
        self._proc_dir = Path(proc)
        self._sys_dir = Path(sys)
        self._dev_dir = Path(dev)
        self._runtime_dir = runtime
        self._read_network = network

    def still_held(self, holdings: Iterable[Holding]) -> tuple[Holding, ...]:
        holdings = tuple(holdings)
        reader_by_kind: dict[HoldingKind, Callable[[], Names]] = {
            HoldingKind.MOUNT_POINT: self._mount_points,
            HoldingKind.ADDRESS: lambda: self._node_addresses(any(_is_host(holding) for holding in holdings)),
            HoldingKind.VOLUME_GROUP: self._volume_groups,
            HoldingKind.POOL: self._zfs_pools,
            HoldingKind.REPLICATED_DISK: lambda: drbd_primaries(str(self._sys_dir), str(self._dev_dir)),
            HoldingKind.ARRAY: self._md_arrays,
            HoldingKind.LOOP_FILE: self._loop_files,
            **dict.fromkeys(
                UNIT_KINDS, lambda: units_with_processes(units_of(holdings), f"{self._sys_dir}/fs/cgroup")
            ),
        }
        names_by_kind: dict[HoldingKind, Names] = {}
        still_active: list[Holding] = []
        for holding in holdings:
            if holding.kind not in names_by_kind:
                try:
                    names_by_kind[holding.kind] = reader_by_kind[holding.kind]()
                except OSError:
                    names_by_kind[holding.kind] = None
            active_names = names_by_kind[holding.kind]
            if active_names is None or not active_names.isdisjoint(_comparable_names(holding)):
                still_active.append(holding)
        return tuple(still_active)

    def _mount_points(self) -> Names:
        """Return all mount points, from the fifth field of mountinfo; see proc(5)."""
        mount_lines = (self._proc_dir / "self/mountinfo").read_text(errors="surrogateescape").splitlines()
        mount_rows = (line.split(" ") for line in mount_lines)
        return frozenset(unescaped(row[4]) for row in mount_rows if len(row) > 4)

    def _node_addresses(self, with_host_names: bool) -> Names:
        """Return each address with and without its interface; `with_host_names` adds recorded host names."""
        network = self._read_network()
        addresses = [(str(entry.address), entry.interface) for entry in network.addresses]
        up_ips = {f"{address} on {interface}" for address, interface in addresses}
        records = all_records(self._runtime_dir) if with_host_names else ()
        advertised = {f"{entry.address} on *" for entry in network.addresses if network.is_advertised(entry)}
        hosts = {
            f"{record.name} on {record.interface}"
            for record in records
            if (record.is_active and str(record) in up_ips) or f"{record.address} on *" in advertised
        }
        return frozenset(up_ips | advertised | hosts | {address for address, _ in addresses})

    def _volume_groups(self) -> Names:
        return frozenset(group_of(device) for device in (self._sys_dir / "block").iterdir())

    def _zfs_pools(self) -> Names:
        """Return the imported ZFS pools; each has a folder in /proc (OpenZFS, spa_stats.c)."""
        try:
            return frozenset(pool.name for pool in (self._proc_dir / "spl/kstat/zfs").iterdir())
        except FileNotFoundError:
            return frozenset()  # ZFS is not loaded

    def _md_arrays(self) -> Names:
        """Return the UUIDs of the assembled md arrays; None if udev has no link for one of them."""
        devices = [entry for entry in (self._sys_dir / "block").iterdir() if entry.name.startswith("md")]
        active_mds = {md.name for md in devices if text_of(md / "md/array_state") not in ("", "clear")}
        by_id_dir = self._dev_dir / "disk/by-id"
        md_uuids = {}
        if active_mds:
            for link_name in names_in(by_id_dir):
                if link_name.startswith(_MD_UUID_PREFIX):
                    array_path = Path(os.path.realpath(by_id_dir / link_name))
                    md_uuids[array_path.name] = link_name.removeprefix(_MD_UUID_PREFIX)
        return frozenset(md_uuids[device] for device in active_mds) if active_mds <= md_uuids.keys() else None

    def _loop_files(self) -> Names:
        devices = [entry for entry in (self._sys_dir / "block").iterdir() if entry.name.startswith("loop")]
        return frozenset(text_of(device / "loop/backing_file") for device in devices)


@functools.lru_cache(maxsize=4096)
def _comparable_names(holding: Holding) -> tuple[str, ...]:
    """Return the names under which `NodeHoldings` may read a holding; `*` is any interface with ARP."""
    if holding.kind is not HoldingKind.ADDRESS or _is_host(holding):
        return (holding.name,)
    address = ipaddress.ip_address(holding.address)
    return (f"{address} on {holding.interface}" if holding.interface else str(address), f"{address} on *")


@functools.lru_cache(maxsize=4096)
def _is_host(holding: Holding) -> bool:
    try:
        ipaddress.ip_address(holding.address)
    except ValueError:
        return holding.kind is HoldingKind.ADDRESS
    return False


def drbd_primaries(sys_path: str, dev_path: str) -> Names:
    """Return the DRBD resources that are primary here; None if that cannot be determined.

    With DRBD 8.4, a device is read-only unless its resource is primary. This flag can be read even if the
    disk hangs.
    """
    if is_version_9(Path(sys_path)):
        return _drbd_9_primaries(Path(sys_path) / "kernel/debug/drbd/resources")
    try:
        devices = [entry for entry in (Path(sys_path) / "block").iterdir() if entry.name.startswith("drbd")]
    except OSError:
        return None
    primary_devices = {device.name for device in devices if text_of(device / "ro") != "1"}
    if not primary_devices:
        return frozenset()
    resource_dir = Path(dev_path) / "drbd/by-res"
    names: dict[str, str] = {}
    for name in names_in(str(resource_dir)):
        links = [f"{name}/{volume}" for volume in names_in(str(resource_dir / name))] or [name]
        names.update((os.path.basename(os.path.realpath(resource_dir / link)), name) for link in links)  # noqa: PTH119
    return frozenset(names[device] for device in primary_devices) if primary_devices <= names.keys() else None


def _drbd_9_primaries(resources_dir: Path) -> Names:
    """DRBD 9 never sets the flag, and has the role only in debugfs: drbd_debugfs.c."""
    primaries = set()
    try:
        for resource in resources_dir.iterdir():
            if resource.name == SCRATCH_RESOURCE:  # for a moment it has no connection
                continue
            states = [path.read_text() for path in resource.glob("connections/*/*/proc_drbd")]
            if not states:
                return None
            if not all(" ro:Secondary/" in state for state in states):
                primaries.add(resource.name)
    except OSError:
        return None
    return frozenset(primaries)


def describe(holdings: Iterable[object]) -> str:
    """Return a list of holdings for a message; beyond the first few they are only counted."""
    return first_of([str(holding) for holding in holdings], SHOWN_MAX)
