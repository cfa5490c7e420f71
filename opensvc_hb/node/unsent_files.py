"""Records the nodes that could not be reached when this node sent a service's files.

Each such transfer is a file `SVCNAME@NODE` in `var/lib/opensvc/unsent`, so it survives a reboot. The file has
the digest of the version that was sent. A command writes it; the daemon watches the folder.
"""

import contextlib
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile


class Transfer(NamedTuple):
    """The files of one service, for one node."""

    svcname: str
    node: str


def folder(root: Root) -> Path:
    return root.var / "unsent"


def transfers(root: Root) -> list[Transfer]:
    found = []
    with contextlib.suppress(OSError):
        for path in folder(root).glob("[!.]*@*"):
            svcname, _, node = path.name.rpartition("@")
            found.append(Transfer(svcname, node))
    return sorted(found)


def version(root: Root, transfer: Transfer) -> str | None:
    """Return the version that was sent; None if the transfer is not open."""
    return _file(root, transfer).read(None)


def record(root: Root, transfer: Transfer, digest: str) -> None:
    """Record an open transfer; raises OSError."""
    if version(root, transfer) != digest:
        _file(root, transfer).write(digest)


def forget(root: Root, transfer: Transfer) -> None:
    _file(root, transfer).remove()


def _file(root: Root, transfer: Transfer) -> StateFile[str]:
    return StateFile(folder(root) / f"{transfer.svcname}@{transfer.node}", str, mode=0o600, durable=True)
