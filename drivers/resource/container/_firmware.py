"""Do the other nodes have a running machine's UEFI variables and TPM state? They are sent when they change.

A record in /run says what each node has received since the machine's start here. Without that record this
node lacks the current state, and sends nothing at a stop. A node on which the machine runs receives nothing.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import json
import shlex
from pathlib import Path
from typing import Callable, Dict, List, Sequence

from opensvc_hb.agent.resource import ActionError, ResourceContext, remote
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.linux.mounts import read_mounts
from opensvc_hb.linux.processes import boottime

from .._places import place_of
from ..sync._rsync import FLAGS, KEPT

_SHARED = ("nfs", "nfs4", "cifs", "smb3", "ceph", "fuse.glusterfs", "gfs2", "ocfs2")


class FirmwareCopies:
    """The copies of one machine's firmware files."""

    def __init__(self, name: str, context: ResourceContext) -> None:
        self._name = name
        self._context = context
        self.note = Path(f"{context.runtime}/{context.svcname}.{name}.firmware")

    def begin(self) -> None:
        """Note that this node has the current state."""
        self.note.parent.mkdir(parents=True, exist_ok=True)
        self.note.touch()

    def _read(self) -> Dict[str, List[str]]:
        """Return by node the digest of what it has received, and why the last transfer has failed."""
        with contextlib.suppress(ValueError):
            return dict(json.loads(bytes_of(self.note)))
        return {}

    def failures(self) -> List[str]:
        what = f"would boot {self._name} with old UEFI and TPM state, which cannot be sent there"
        return [f"{node} {what}: {why}" for node, (_, why) in self._read().items() if why]

    def send(self, files: Sequence[Path], until: float, is_current: Callable[[], bool]) -> None:
        """Send the files to each node that lacks their present content; raises OSError."""
        context = self._context
        paths = [path for path in files if path.exists() and self._is_local(path)]
        parts = (each for path in paths for each in sorted((path, *path.rglob("*"))))
        digest = hashlib.sha256(b"\0".join(map(bytes_of, parts))).hexdigest()
        others = set(context.nodes) - {context.node} if paths and context.node in context.nodes else ()
        if all(self._read().get(node) == [digest, ""] for node in others) or not is_current():
            return
        with self.note.open("a", encoding="ascii") as note:
            fcntl.flock(note, fcntl.LOCK_EX)  # an earlier transfer must not finish after this one
            sent = self._read()
            for left, node in zip(range(len(others), 0, -1), sorted(others)):
                before, why = sent.get(node, ["", ""])
                if before != digest or why:
                    why = self._transfer(paths, node, max(until - boottime(), 1.0) / left, not before)
                    sent[node] = [before if why else digest, why]
            note.truncate(0)
            json.dump(sent, note)

    def _is_local(self, path: Path) -> bool:
        place = place_of(self._context, str(path))
        above = [it for it in read_mounts() if Path(place.path).is_relative_to(it.mount_point)]
        return not place.around and not any(it.fs_type in _SHARED for it in above)

    def _transfer(self, paths: Sequence[Path], node: str, limit_s: float, is_first: bool) -> str:
        """Return why a transfer has failed, or "". The first one may replace state that only `node` has."""
        process = shlex.quote(f"/run/libvirt/qemu/{self._name}.pid")
        argv = [
            *(
                "rsync",
                *FLAGS,
                "--relative",
                "--no-implied-dirs",
                "--checksum",
                "--delay-updates",
                "--backup",
            ),
            *(f"--backup-dir=/{KEPT}", f"--suffix=.{'first' if is_first else 'previous'}"),
            f"--rsync-path=if test -e {process}; then echo the machine runs there >&2; exit 1; fi; rsync",
            *("-e", shlex.join(remote.SSH), "--", *map(str, paths), f"{node}:/"),
        ]
        try:
            done = self._context.run(argv, limit_s)
        except ActionError as error:
            return str(error)
        return remote.reason_of(done.stderr, done.stdout, done.status) if done.status else ""
