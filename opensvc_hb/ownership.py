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
from typing import Dict, Mapping, NamedTuple

SERVICE_MARK = "OPENSVC_HB_SERVICE"  # its value is the service's name
ROOT_MARK = "OPENSVC_HB_ROOT"  # its value is the root directory of the node
# `start` or `stop`. What only a stop action runs is no part of the instance.
ACTION_MARK = "OPENSVC_HB_ACTION"
STOP_ACTION = "stop"
RESOURCE_MARK = "OPENSVC_HB_RESOURCE"  # the resource that the action was at, for people

# Drawn for each start, and known to what that has begun, and to root (`linux/lasting_mark`).
START_MARK = "OPENSVC_HB_START"

# How the names of systemd's units end that a service can have.
UNIT_KINDS = (".service", ".socket", ".timer", ".path")

# Set for a stop action of the guardian's: what runs has moments to end, and not its `stop_timeout`.
AT_ONCE_MARK = "OPENSVC_HB_AT_ONCE"

MARKS = (SERVICE_MARK, ROOT_MARK, ACTION_MARK, RESOURCE_MARK, START_MARK)

CONTAINER_NOTES = ".containers"  # after a service's name, in the runtime directory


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
    # Of processes that another program has started: a unit of systemd's, a container, a virtual machine.
    GROUP = "control group"
    UNIT = "unit"  # of systemd's, which this service alone has: held while a process of it lives
    CONTAINER = "container"  # that somebody else's program was asked to run, by its id
    MACHINE = "virtual machine"  # the same, by its name
    # It may have begun anything; what it began itself is known, and what others began for it is not.
    LAUNCHER = "launcher"

    @property
    def endangers(self) -> bool:
        """Tell whether an object of this kind, while active here, forbids a start on another node."""
        # A loop device alone writes nothing: its file system does. What others begin may be anybody's; a
        # container that is noted is known by its processes.
        others = (HoldingKind.GROUP, HoldingKind.CONTAINER, HoldingKind.MACHINE, HoldingKind.LAUNCHER)
        return self is not HoldingKind.LOOP_FILE and self not in others


class Holding(NamedTuple):
    """One thing that an instance may hold."""

    kind: HoldingKind
    name: str  # the mount point; the address as text; the name of the volume group or pool; the backing file

    def __str__(self) -> str:
        return f"{self.kind.value} {self.name}"


def marks_of(top: Path, svcname: str, verb: str) -> Dict[str, str]:
    """Return the environment variables that mark the processes of an action."""
    return {SERVICE_MARK: svcname, ROOT_MARK: str(top), ACTION_MARK: verb}


def container_notes(runtime: str, svcname: str) -> Path:
    """Return the directory in which each container of a service has an empty file, named by its id."""
    # What runs in a container has an environment of its own and, once the process that watches over it was
    # killed, no parent of ours. Its control group still has the container's id in its path.
    # `runtime`: the directory for what does not outlive the node's life (`Root.run`), as text.
    return Path(f"{runtime}/{svcname}{CONTAINER_NOTES}")


def scope_part(svcname: str) -> str:
    """Return a service's name as it appears in its systemd scopes: `opensvc-NAME-PID.scope`."""
    return "".join(c if c.isalnum() or c in ".-_" else "_" for c in svcname)


def unmarked(environment: Mapping[str, str]) -> Dict[str, str]:
    """Return the environment for a process of ours, without the marks of a service."""
    return {name: value for name, value in environment.items() if name not in MARKS}
