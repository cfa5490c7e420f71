"""What has a start brought to this node, and what of it is still here?

A launcher, or a script in `services`, may mount a file system, add an address, or have systemd, docker or
libvirt start something; no file of ours says so. So the node is compared before and after a start. The new
objects are recorded in the runtime directory until the service is stopped, with those that its resources
declared at that time.
Another start, or a person, may have created an object at the same time: an object that is also recorded for
another service does not count. Nothing is ever ended because of the record: that takes a mark
(`lasting_mark`). The record only keeps a service from counting as gone.
Written by the agent; read by the agent, the runner and the guardian.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import select
import socket
from pathlib import Path
from typing import Dict, FrozenSet, Iterable, List, NamedTuple, Optional, Set, Tuple

from opensvc_hb.linux import delegated, netlink, run_file
from opensvc_hb.linux.addresses import lasting
from opensvc_hb.linux.holdings import NodeHoldings, groups, volume_group
from opensvc_hb.linux.kernel_files import bytes_of, names_in
from opensvc_hb.linux.mounts import Mount, parse_mountinfo
from opensvc_hb.ownership import Holding, HoldingKind

_SUFFIX = ".brought"
_MOUNTS = "/proc/self/mountinfo"
_NEWS_BYTES = 1 << 16
# File systems that come and go with containers, packages and sessions: none has data of another node's. A
# container whose watcher was killed leaves its shared memory mounted.
_NO_DATA = frozenset({"autofs", "nsfs", "overlay", "proc", "rpc_pipefs", "squashfs", "sysfs", "tmpfs"})
_THE_SYSTEMS = ("/run/", "/proc/", "/sys/", "/dev/")


class Ground(NamedTuple):
    """A snapshot of the node, in the kernel's raw form: unchanged entries are never parsed."""

    mounts: FrozenSet[bytes]
    addresses: FrozenSet[bytes]
    interfaces: FrozenSet[object]  # their names; a record of the releases before has their numbers
    devices: FrozenSet[str]
    groups: FrozenSet[str]


class Brought(NamedTuple):
    """The record of a start."""

    declared: Tuple[Holding, ...] = ()  # what its resources hold while they are up, as its file stood then
    appeared: Tuple[Holding, ...] = ()  # what else came with it


class _Watch:
    """Has the kernel tell whether mounts, addresses or interfaces have changed.

    Source: proc(5), /proc/PID/mounts: poll(2); rtnetlink(7).
    """

    def __init__(self) -> None:
        self.seen: Optional[Ground] = None
        self._pid = os.getpid()
        self._mounts = os.open(_MOUNTS, os.O_RDONLY | os.O_CLOEXEC)
        self._network = netlink.changes()
        self._poll = select.poll()
        self._poll.register(self._mounts, select.POLLPRI)
        self._poll.register(self._network, select.POLLIN)

    def has_news(self) -> bool:
        """Tell whether anything has changed since the last call; always True in a forked child."""
        if os.getpid() == self._pid:
            if not self._poll.poll(0):
                return False
            with contextlib.suppress(OSError):  # there is no more
                while self._network.recv(_NEWS_BYTES):
                    pass
        return True


_watch: Optional[_Watch] = None


def watch() -> None:
    """Make `look` reuse its last result until something changes; for a process that does many starts."""
    global _watch  # noqa: PLW0603  # the process's own
    with contextlib.suppress(OSError):
        _watch = _Watch()


def look() -> Ground:
    """Return the mounts, addresses, interfaces, block devices and control groups of this node."""
    devices = frozenset(names_in("/sys/block"))
    if _watch is not None and not _watch.has_news() and _watch.seen is not None:
        return _watch.seen._replace(devices=devices, groups=groups())
    addresses = []
    with contextlib.suppress(OSError):
        addresses = netlink.raw_addresses()
    found = Ground(
        frozenset(bytes_of(_MOUNTS).splitlines()),
        frozenset(addresses),
        frozenset(names_in("/proc/sys/net/ipv4/conf")),  # /sys may show another network namespace's
        devices,
        groups(),
    )
    if _watch is not None:
        _watch.seen = found
    return found


def appeared(before: Ground, now: Ground) -> Tuple[Holding, ...]:
    if now == before:
        return ()
    bodies = (now.addresses - before.addresses, before.addresses - now.addresses)
    addresses = _addresses(bodies[0], before.interfaces) - _addresses(bodies[1], before.interfaces)
    volumes = {volume_group(Path("/sys/block", name)) for name in now.devices - before.devices} - {""}
    return (
        *(Holding(HoldingKind.MOUNT_POINT, name) for name in sorted(_new_mounts(before, now))),
        *(Holding(HoldingKind.ADDRESS, name) for name in sorted(addresses)),
        *(Holding(HoldingKind.VOLUME_GROUP, name) for name in sorted(volumes)),
        *(Holding(HoldingKind.GROUP, name) for name in sorted(now.groups - before.groups)),
    )


def _new_mounts(before: Ground, now: Ground) -> Set[str]:
    """Return the mount points of newly mounted data file systems, except automounts."""
    new = now.mounts - before.mounts
    if not new:
        return set()
    devices = {mount.device for mount in _parsed(before.mounts)}
    automounters = {mount.mount_id for mount in _parsed(now.mounts) if mount.fs_type == "autofs"}
    return {
        mount.mount_point
        for mount in _parsed(new)
        if mount.device not in devices
        and mount.parent_id not in automounters
        and mount.fs_type not in _NO_DATA
        and not mount.mount_point.startswith(_THE_SYSTEMS)
    }


def _parsed(lines: FrozenSet[bytes]) -> Tuple[Mount, ...]:
    return parse_mountinfo(b"\n".join(lines).decode(errors="surrogateescape"))


def _addresses(bodies: FrozenSet[bytes], interfaces: FrozenSet[object]) -> Set[str]:
    """Return the permanent addresses in netlink messages, if they are on one of `interfaces`."""
    found = set()
    for index, address in lasting(bodies):
        with contextlib.suppress(OSError):
            name = socket.if_indextoname(index)
            if {index, name} & interfaces and not address.is_link_local:
                found.add(f"{address} on {name}")
    return found


# -- the record ----------------------------------------------------------------------------------


def begin(runtime: str, svcname: str, brought: Brought, known: Tuple[Holding, ...]) -> Ground:
    """Record a snapshot of the node before a start, and return the snapshot.

    Until `write` is called, readers compare the node with it, because the start may be killed. They ignore
    the objects in `known`, and control groups, which logins and other services also create.
    """
    before = look()
    _put(f"{runtime}/{svcname}{_SUFFIX}", _line(brought) + _snapshot(before, known))
    return before


@functools.lru_cache(maxsize=1)  # most starts of a takeover find the node as the one before did
def _snapshot(before: Ground, known: Tuple[Holding, ...]) -> bytes:
    lines = ([line.decode("latin-1") for line in part] for part in (before.mounts, before.addresses))
    return json.dumps([_listed(known), *lines, [*before.interfaces], [*before.devices]]).encode()


def write(runtime: str, svcname: str, brought: Brought) -> None:
    """Record what a finished start has created; a failure to write is ignored."""
    path, line = f"{runtime}/{svcname}{_SUFFIX}", _line(brought)
    with contextlib.suppress(OSError), open(path, "r+b", buffering=0) as file:  # noqa: PTH123  # quick
        if file.read(len(line)) == line:  # by `begin`; to replace the file would wait for the disk
            file.truncate(len(line))
            return
    _put(path, line)


@functools.lru_cache(maxsize=1)
def _line(brought: Brought) -> bytes:
    return json.dumps([_listed(part) for part in brought]).encode() + b"\n"


def _listed(things: Iterable[Holding]) -> List[Tuple[str, str]]:
    return [(thing.kind.name, thing.name) for thing in things]


def _put(path: str, text: bytes) -> None:
    with contextlib.suppress(OSError):
        try:
            run_file.add(path, text)  # a first record may be cut off: then its start has changed nothing
        except FileExistsError:
            run_file.remove(f"{path}.new")
            run_file.add(f"{path}.new", text)
            os.rename(f"{path}.new", path)  # noqa: PTH104  # text


def _since(
    mounts: List[str], addresses: List[str], interfaces: List[object], devices: List[str]
) -> Tuple[Holding, ...]:
    """Return what has appeared on the node since the snapshot that `begin` recorded."""
    now = look()
    old, taken = (frozenset(line.encode("latin-1") for line in part) for part in (mounts, addresses))
    return appeared(Ground(old, taken, frozenset(interfaces), frozenset(devices), now.groups), now)


def forget(runtime: str, svcname: str) -> None:
    with contextlib.suppress(OSError):
        os.unlink(f"{runtime}/{svcname}{_SUFFIX}")  # noqa: PTH108  # text


def read(runtime: str, svcname: str) -> Brought:
    line, _, ground = bytes_of(f"{runtime}/{svcname}{_SUFFIX}").partition(b"\n")
    if not line:
        return Brought()
    try:
        # it may just be cut off, as the start ends; the release before had all in one line
        parts = [*json.loads(line), *(json.loads(ground) if ground.endswith(b"]]") else ())]
        kinds = HoldingKind.__members__  # a later release may know others
        declared, came, *known = (
            tuple(Holding(kinds[k], name) for k, name in p if k in kinds) for p in parts[:3]
        )
        new = _since(*parts[3:]) if known else ()
        return Brought(declared, (*came, *(thing for thing in new if thing not in known[0])))
    except (ValueError, TypeError):
        return Brought()


def read_all(runtime: str) -> Dict[str, Brought]:
    names = [name[: -len(_SUFFIX)] for name in names_in(runtime) if name.endswith(_SUFFIX)]
    return {name: read(runtime, name) for name in names}


# -- the question --------------------------------------------------------------------------------


def things_here(runtime: str, svcname: str) -> Tuple[Holding, ...]:
    """Return the undeclared objects that a start has created and that are still on this node.

    Called after a stop, and when a service should not run. The service's processes are found by their marks
    (`lasting_mark`), and what other daemons run for it by their control groups (`delegated`).
    """
    came = [thing for thing in read(runtime, svcname).appeared if thing.kind.endangers]
    held = NodeHoldings(runtime=runtime).still_held(came) if came else ()
    records = read_all(runtime) if held else {}
    others = {thing for name, its in records.items() if name != svcname for part in its for thing in part}
    return (*(thing for thing in held if thing not in others), *delegated.here(runtime, svcname))
