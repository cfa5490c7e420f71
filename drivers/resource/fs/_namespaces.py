"""Finds the mounts of this node's other processes that we do not see.

A process may have mounts of its own: a container, a program of systemd with `PrivateMounts`. An unmount
reaches those that follow ours; one that was copied stays, and keeps the file system alive.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Sequence

from opensvc_hb.agent.resource import CommandResult, ResourceContext
from opensvc_hb.linux.storage.mount_namespaces import Namespace
from opensvc_hb.linux.storage.mounts import parse_mountinfo

HELPER_ARGV = (sys.executable, "-IS", str(Path(__file__).with_name("_enter_namespace.py")))
QUERY_TIMEOUT_S = 60.0


def read_ns_mounts(context: ResourceContext, namespaces: Sequence[Namespace]) -> tuple[Namespace, ...]:
    """Return the namespaces with complete mount tables, read from inside; ActionError on timeout."""
    if not namespaces:
        return ()
    args = []
    for namespace in namespaces:
        for arg in (namespace.pid, namespace.inode):
            args.append(str(arg))
    helper_output = context.run([*HELPER_ARGV, "list", *args], QUERY_TIMEOUT_S).stdout
    mountinfos: list[tuple[int, int, list[str]]] = []
    for line in helper_output.splitlines():
        if line.startswith("# "):
            mountinfos.append((int(line.split()[1]), int(line.split()[2]), []))
        elif mountinfos:
            mountinfos[-1][2].append(line)
    return tuple(Namespace(pid, inode, parse_mountinfo("\n".join(lines))) for pid, inode, lines in mountinfos)


def unmount_in(context: ResourceContext, namespace: Namespace, mnt: str, timeout_s: float) -> CommandResult:
    context.info(f"umount {mnt} in the mounts of process {namespace.pid}")
    return context.run([*HELPER_ARGV, "umount", str(namespace.pid), str(namespace.inode), mnt], timeout_s)
