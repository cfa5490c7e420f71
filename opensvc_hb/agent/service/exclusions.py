"""Which files may differ between the nodes? The comparison and `hbmgr sync` both ask here."""

from __future__ import annotations

import re
from fnmatch import fnmatch
from typing import Sequence

from opensvc_hb.linux.tracking.data_paths import is_below

# A copy of one of these would give a node the name, the accounts, the disks or the network of another one.
_NODE_IDENTITY = re.compile(
    r"/(proc|sys|dev|run|boot|root/\.ssh|etc/(network|netplan|NetworkManager|systemd/network|iscsi|nvme))(/.*)?"
    r"|/etc/(hostname|hostid|hosts|machine-id|resolv\.conf|fstab|crypttab|ld\.so\.cache)"
    r"|/etc/(passwd|group|g?shadow|sub[ug]id)-?"
    r"|.*/systemd/system/.*opensvc-hb[^/]*"
)


def is_accepted(name: str, accepted: Sequence[str]) -> bool:
    """Tell whether one of the words of `accept_differences` covers a path or a name."""
    return is_below(name, accepted) or any(fnmatch(name, pattern) for pattern in accepted)


def is_node_identity(path: str) -> bool:
    return _NODE_IDENTITY.fullmatch(path) is not None
