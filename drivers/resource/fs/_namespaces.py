"""What do other processes of this node have mounted, that we do not see?

A process may have mounts of its own: a container, a program of systemd with `PrivateMounts`. An unmount
reaches those that follow ours; one that was copied stays, and keeps the file system alive.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Dict, List, NamedTuple, Sequence, Tuple

from opensvc_hb.agent.resource import CommandResult, ResourceContext
from opensvc_hb.linux.mounts import Mount, parse_mountinfo

PROGRAM = (sys.executable, "-IS", str(Path(__file__).with_name("_enter_namespace.py")))
LOOK_TIMEOUT_S = 60.0


class Namespace(NamedTuple):
    """A mount namespace other than ours."""

    pid: int
    number: int
    mounts: Tuple[Mount, ...] = ()


def other_namespaces(proc: Path) -> Tuple[Namespace, ...]:
    """Return the other mount namespaces in use; their tables lack mounts that a chroot hides."""
    own = namespace_of(proc / "self")
    first: Dict[int, int] = {}
    for pid in sorted(int(folder.name) for folder in proc.iterdir() if folder.name.isdigit()):
        first.setdefault(namespace_of(proc / str(pid)), pid)
    found = []
    for number, pid in first.items():
        if number in (0, own):
            continue
        try:
            text = (proc / str(pid) / "mountinfo").read_text(errors="surrogateescape")
        except OSError:
            continue  # the process has exited
        found.append(Namespace(pid, number, parse_mountinfo(text)))
    return tuple(found)


def look_inside(context: ResourceContext, spaces: Sequence[Namespace]) -> Tuple[Namespace, ...]:
    """Return the namespaces with complete mount tables, read from inside; ActionError on timeout."""
    if not spaces:
        return ()
    words = [str(word) for space in spaces for word in (space.pid, space.number)]
    text = context.run([*PROGRAM, "list", *words], LOOK_TIMEOUT_S).stdout
    tables: List[Tuple[int, int, List[str]]] = []
    for line in text.splitlines():
        if line.startswith("# "):
            tables.append((int(line.split()[1]), int(line.split()[2]), []))
        elif tables:
            tables[-1][2].append(line)
    return tuple(Namespace(pid, number, parse_mountinfo("\n".join(lines))) for pid, number, lines in tables)


def unmount_in(context: ResourceContext, space: Namespace, place: str, timeout_s: float) -> CommandResult:
    context.info(f"umount {place} in the mounts of process {space.pid}")
    return context.run([*PROGRAM, "umount", str(space.pid), str(space.number), place], timeout_s)


def namespace_of(folder: Path) -> int:
    try:
        text = os.readlink(folder / "ns/mnt")  # noqa: PTH115 - text: mnt:[4026531841]
    except OSError:
        return 0
    return int(text[text.find("[") + 1 : -1])
