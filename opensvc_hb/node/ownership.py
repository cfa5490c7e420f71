"""What belongs to an instance on its node: the tags of its processes, and the objects that it may hold.

Whatever an action starts inherits three variables of the environment, and keeps them however it daemonises:
which service, of which root, started by which verb. Two roots on one machine never meet. Besides processes,
an instance holds the objects that its resources declare (`Holding`).

Names and records only. The agent sets the tags and queries the resources; the guardian looks for both when an
instance must be gone.
"""

import enum
import zlib
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

SERVICE_TAG = "OPENSVC_HB_SERVICE"  # environment variable that holds the service's name
ROOT_TAG = "OPENSVC_HB_ROOT"  # environment variable that holds the node's root directory
# The environment variable that holds `start` or `stop`. Processes of a stop action do not count as the
# service's.
ACTION_TAG = "OPENSVC_HB_ACTION"
STOP_ACTION = "stop"
RESOURCE_TAG = "OPENSVC_HB_RESOURCE"  # environment variable with the current resource's id, for display

# The environment variable with a random token per start, which only that start's processes and root can read.
TOKEN_TAG = "OPENSVC_HB_START"  # noqa: S105  # the name of a variable

LAUNCHER_VARIABLE = "OPENSVC_HB_LAUNCHER"  # holds the symlink that called hbmgr, if an agent resolved it

# The suffixes of the systemd units that a service can have.
UNIT_SUFFIXES = (".service", ".socket", ".timer", ".path")

# This variable is set for an emergency stop: programs get a few seconds instead of their `stop_timeout`.
AT_ONCE_VARIABLE = "OPENSVC_HB_AT_ONCE"
# For a clean stop, the guardian sets this variable instead: the seconds after which programs are killed.
GRACE_VARIABLE = "OPENSVC_HB_GRACE"
# The guardian sets this variable if its stop has time for a last copy: the boot time at which that must end.
COPY_BY_VARIABLE = "OPENSVC_HB_COPY_BY"

_UNIT_SLACKS_NS = range(50_001, 100_000)  # just above the kernel's default

TAGS = (SERVICE_TAG, ROOT_TAG, ACTION_TAG, RESOURCE_TAG, TOKEN_TAG)


class HoldingKind(enum.Enum):
    """The kinds of object, other than processes, that a resource can hold; the value is used in messages."""

    MOUNT_POINT = "mount point"
    DEVICE = "device"  # the block device or image file of a file system, by its path or a tag such as LABEL=
    ADDRESS = "address"
    VOLUME_GROUP = "volume group"
    POOL = "pool"  # a ZFS pool
    REPLICATED_DISK = "replicated disk"  # a DRBD resource, by name, while this node may write to it
    ARRAY = "array"  # an md array, by UUID; merely assembling an array writes to its disks
    LOOP_FILE = "loop device of"
    EXPORT = "export of"  # a directory of the NFS server; it has ended with its DEVICE and its ADDRESS
    GROUP = "control group"  # the service's tagged processes, such as its docker daemon
    UNIT = "unit"  # a systemd unit of only this service; active while any of its processes lives
    PULLED_UNIT = "required unit"  # a systemd unit that a UNIT depends on; services may share it
    CONTAINER = "container"  # a container, named as NAME, docker:NAME or podman:NAME
    PROJECT = "compose project"  # named as NAME, or as `NAME from PATH` to match one file or folder only
    ENGINE = "container engine"  # the node's own docker, which stands for all of its containers
    MACHINE = "virtual machine"  # a libvirt guest, by its domain name
    LAUNCHER = "launcher"  # a start script, whose processes have the service's tag
    UNSEEN = "work of"  # a program or resource whose effects the self-fencing process cannot detect

    @property
    def endangers(self) -> bool:
        """Tell whether the kernel lists such an object, and it forbids a start on another node."""
        # A loop device writes nothing by itself; only the file system on it does. Containers, virtual
        # machines and the like are detected by their processes instead. A device is in no list, and
        # needs a probe (`linux/storage/device_use`).
        container_kinds = (*CONTAINER_KINDS, HoldingKind.ENGINE)
        process_kinds = (HoldingKind.GROUP, *container_kinds, HoldingKind.MACHINE, HoldingKind.LAUNCHER)
        unlisted_kinds = (HoldingKind.LOOP_FILE, HoldingKind.EXPORT, HoldingKind.DEVICE, HoldingKind.UNSEEN)
        return self not in (*unlisted_kinds, *process_kinds)


CONTAINER_KINDS = (HoldingKind.CONTAINER, HoldingKind.PROJECT)
UNIT_KINDS = (HoldingKind.UNIT, HoldingKind.PULLED_UNIT)


class Holding(NamedTuple):
    """One thing that an instance may hold."""

    kind: HoldingKind
    name: str  # the mount point; the address as text; the name of the volume group or pool; the backing file

    @property
    def address(self) -> str:
        """The IP address or the host name of an ADDRESS, whose name is `IP` or `IP on DEVICE`."""
        return self.name.partition(" on ")[0]

    @property
    def interface(self) -> str:
        """The device of an ADDRESS; "" if it names none."""
        return self.name.partition(" on ")[2]

    def __str__(self) -> str:
        return f"{self.kind.value} {self.name.removeprefix('? ')}"  # "? " marks an unknown project name


WHOLE_SCRIPT = Holding(HoldingKind.LAUNCHER, "")  # stands for a service that only its own script starts
UNKNOWN_HOLDING = Holding(HoldingKind.UNSEEN, "a manager that has not answered")


class UsedDisk(NamedTuple):
    """The disk of a file system, as the node that has mounted it sees that; "" stands for unknown."""

    dev: str  # its name in that node's file
    lasting_id: str
    fs_uuid: str
    attachment: str  # what identifies the device on that node until it is detached


def names_of(holdings: Iterable[Holding], kind: HoldingKind) -> list[str]:
    return [holding.name for holding in holdings if holding.kind is kind]


def identity_of(holding: Holding) -> Holding:
    """Return a holding without the details in which two declarations of one object may differ."""
    if holding.kind is HoldingKind.CONTAINER:
        return holding._replace(name=holding.name.rpartition(":")[2])
    if holding.kind in (HoldingKind.PROJECT, HoldingKind.ADDRESS) and not holding.name.startswith("?"):
        return holding._replace(name=holding.name.partition(" ")[0])
    return holding._replace(kind=HoldingKind.UNIT) if holding.kind is HoldingKind.PULLED_UNIT else holding


def comparable_names(holdings: Iterable[Holding]) -> tuple[str, ...]:
    """Return the holdings by which the daemon notices that the guardian's list is outdated."""
    return tuple(sorted({str(holding) for holding in holdings if holding.kind is not HoldingKind.ADDRESS}))


def action_tags(root_dir: Path, svcname: str, verb: str) -> dict[str, str]:
    """Return the environment variables that tag the processes of an action."""
    return {SERVICE_TAG: svcname, ROOT_TAG: str(root_dir), ACTION_TAG: verb}


def stop_grace_s(environment: Mapping[str, str]) -> float | None:
    """Return the time that programs have in a clean stop by the guardian; None for any other action."""
    try:
        return float(environment[GRACE_VARIABLE])
    except (KeyError, ValueError):
        return None


def timer_slack_of(unit: str) -> int:
    """Return the timer slack, in nanoseconds, that tags a unit's descendants; an action's tags are lower."""
    return _UNIT_SLACKS_NS[zlib.crc32(unit.encode(errors="surrogateescape")) % len(_UNIT_SLACKS_NS)]


OWN_ENGINE_NOTE = b"own engine"  # a container's note, if an installed agent runs the service's engine


def container_notes(runtime: str, svcname: str) -> Path:
    """Return the directory in which each container of a service has an empty file, named by its id."""
    # A container's processes lack our environment tags and, once their shim is killed, do not descend from
    # us. They are found by the container's id in their cgroup path. `runtime` is the directory for files that
    # do not survive a reboot (`Root.run`).
    return Path(f"{runtime}/{svcname}.containers")


def scope_part(svcname: str) -> str:
    """Return a service's name as it appears in its systemd scopes: `opensvc-NAME-PID.scope`."""
    return "".join(char if char.isalnum() or char in ".-_" else "_" for char in svcname)


def without_tags(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for a process of ours, without the tags of a service."""
    return {name: value for name, value in environment.items() if name not in TAGS}


def addresses_of(holdings: Iterable[Holding]) -> set[str]:
    """Return the IP addresses and host names among the holdings, without their devices."""
    return {holding.address for holding in holdings if holding.kind is HoldingKind.ADDRESS}
