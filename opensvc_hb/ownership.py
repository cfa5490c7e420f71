"""What belongs to an instance on its node: the marks of its processes, and the objects that it may hold.

Whatever an action starts inherits three variables of the environment, and keeps them however it
daemonises: which service, of which root, started by which verb. Two roots on one machine never
meet. Beside processes an instance holds what its resources say (`Holding`).

Names and records only. The agent sets the marks and asks the resources, the guardian looks for
both when an instance must be gone.
"""

from __future__ import annotations

import enum
from pathlib import Path
from typing import Dict, Iterable, List, Mapping, NamedTuple

SERVICE_MARK = "OPENSVC_HB_SERVICE"  # its value is the service's name
ROOT_MARK = "OPENSVC_HB_ROOT"  # its value is the root directory of the node
# `start` or `stop`. What only a stop action runs is no part of the instance.
ACTION_MARK = "OPENSVC_HB_ACTION"
STOP_ACTION = "stop"
RESOURCE_MARK = "OPENSVC_HB_RESOURCE"  # the resource that the action was at, for people

# Drawn for each start, and known to what that has begun, and to root (`linux/lasting_mark`).
START_MARK = "OPENSVC_HB_START"

LAUNCHER_MARK = "OPENSVC_HB_LAUNCHER"  # the link by which hbmgr is called, if an agent has resolved that link

# How the names of systemd's units end that a service can have.
UNIT_KINDS = (".service", ".socket", ".timer", ".path")

# Set for a stop action of the guardian's: what runs has moments to end, and not its `stop_timeout`.
AT_ONCE_MARK = "OPENSVC_HB_AT_ONCE"

MARKS = (SERVICE_MARK, ROOT_MARK, ACTION_MARK, RESOURCE_MARK, START_MARK)


class HoldingKind(enum.Enum):
    """The kinds of object, other than processes, that a resource can hold; the value is used in messages."""

    MOUNT_POINT = "mount point"
    ADDRESS = "address"
    VOLUME_GROUP = "volume group"
    POOL = "pool"  # of ZFS
    REPLICATED_DISK = "replicated disk"
    # Of DRBD, by the name of its resource, while this node may write to it.
    ARRAY = "array"  # of md, by its UUID: who has it assembled writes to its disks
    LOOP_FILE = "loop device of"
    GROUP = "control group"  # of processes that have the service's tag, such as those of its docker daemon
    UNIT = "unit"  # of systemd's, which this service alone has: held while a process of it lives
    PULLED_UNIT = "required unit"  # one that such a unit pulls in; several services may have it
    CONTAINER = "container"  # NAME, docker:NAME or podman:NAME
    PROJECT = "compose project"  # NAME, or `NAME from PLACE` for only the containers of one file or folder
    MACHINE = "virtual machine"  # by its name in libvirt
    LAUNCHER = "launcher"  # a start script, whose processes have the service's tag
    UNSEEN = "work of"  # a program or resource whose work the guardian cannot see

    @property
    def endangers(self) -> bool:
        """Tell whether the kernel lists such an object, and it forbids a start on another node."""
        # A loop device alone writes nothing: its file system does. The others are known by their processes.
        others = (HoldingKind.GROUP, *CONTAINER_KINDS, HoldingKind.MACHINE, HoldingKind.LAUNCHER)
        return self not in (HoldingKind.LOOP_FILE, HoldingKind.UNSEEN, *others)


CONTAINER_KINDS = (HoldingKind.CONTAINER, HoldingKind.PROJECT)
UNIT_HOLDINGS = (HoldingKind.UNIT, HoldingKind.PULLED_UNIT)


class Holding(NamedTuple):
    """One thing that an instance may hold."""

    kind: HoldingKind
    name: str  # the mount point; the address as text; the name of the volume group or pool; the backing file

    def __str__(self) -> str:
        return f"{self.kind.value} {self.name.removeprefix('? ')}"  # a project's name may be unknown


WHOLE_SCRIPT = Holding(HoldingKind.LAUNCHER, "")  # of a service that no driver of ours starts
NOT_LOOKED_UP = Holding(HoldingKind.UNSEEN, "a manager that has not answered")


def identity_of(thing: Holding) -> Holding:
    """Return a holding without the details in which two declarations of one object may differ."""
    if thing.kind is HoldingKind.CONTAINER:
        return thing._replace(name=thing.name.rpartition(":")[2])
    if thing.kind in (HoldingKind.PROJECT, HoldingKind.ADDRESS) and not thing.name.startswith("?"):
        return thing._replace(name=thing.name.partition(" ")[0])
    return thing._replace(kind=HoldingKind.UNIT) if thing.kind is HoldingKind.PULLED_UNIT else thing


def compared(things: Iterable[Holding]) -> List[str]:
    """Return the holdings by which the daemon notices that the guardian's list is outdated."""
    return sorted({str(thing) for thing in things if thing.kind is not HoldingKind.ADDRESS})


def marks_of(top: Path, svcname: str, verb: str) -> Dict[str, str]:
    """Return the environment variables that mark the processes of an action."""
    return {SERVICE_MARK: svcname, ROOT_MARK: str(top), ACTION_MARK: verb}


def container_notes(runtime: str, svcname: str) -> Path:
    """Return the directory in which each container of a service has an empty file, named by its id."""
    # What runs in a container has an environment of its own and, once the process that watches over it was
    # killed, no parent of ours. Its control group still has the container's id in its path.
    # `runtime`: the directory for what does not outlive the node's life (`Root.run`), as text.
    return Path(f"{runtime}/{svcname}.containers")


def scope_part(svcname: str) -> str:
    """Return a service's name as it appears in its systemd scopes: `opensvc-NAME-PID.scope`."""
    return "".join(c if c.isalnum() or c in ".-_" else "_" for c in svcname)


def unmarked(environment: Mapping[str, str]) -> Dict[str, str]:
    """Return the environment for a process of ours, without the marks of a service."""
    return {name: value for name, value in environment.items() if name not in MARKS}
