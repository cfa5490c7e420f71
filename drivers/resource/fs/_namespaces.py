"""What do other processes of this node have mounted, that we do not see?

A process may have mounts of its own: a container, a program of systemd with `PrivateMounts`. An unmount
reaches those that follow ours; one that was copied stays, and keeps the file system alive.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import NamedTuple, Sequence

from opensvc_hb.agent.resource import CommandResult, ResourceContext
from opensvc_hb.linux.storage.mounts import Mount, parse_mountinfo

HELPER_ARGV = (sys.executable, "-IS", str(Path(__file__).with_name("_enter_namespace.py")))
QUERY_TIMEOUT_S = 60.0


class Namespace(NamedTuple):
    """A mount namespace other than ours."""

    pid: int
    inode: int
    mounts: tuple[Mount, ...] = ()


def other_namespaces(proc_path: Path) -> tuple[Namespace, ...]:
    """Return the other mount namespaces in use; their tables lack mounts that a chroot hides."""
    own_namespace = namespace_of(proc_path / "self")
    pid_by_ns: dict[int, int] = {}
    for pid in sorted(int(pid_dir.name) for pid_dir in proc_path.iterdir() if pid_dir.name.isdigit()):
        pid_by_ns.setdefault(namespace_of(proc_path / str(pid)), pid)
    namespaces = []
    for inode, pid in pid_by_ns.items():
        if inode in (0, own_namespace):
            continue
        try:
            mountinfo = (proc_path / str(pid) / "mountinfo").read_text(errors="surrogateescape")
        except OSError:
            continue  # the process has exited
        namespaces.append(Namespace(pid, inode, parse_mountinfo(mountinfo)))
    return tuple(namespaces)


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


def namespace_of(pid_dir: Path) -> int:
    try:
        link_text = os.readlink(pid_dir / "ns/mnt")  # noqa: PTH115 - the link is no path: mnt:[4026531841]
    except OSError:
        return 0
    return int(link_text[link_text.find("[") + 1 : -1])
