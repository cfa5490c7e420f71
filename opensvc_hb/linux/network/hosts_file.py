"""Which names does a hosts file give to other machines? No name server is asked. Source: hosts(5)."""

from __future__ import annotations

from pathlib import Path
from typing import Sequence

from opensvc_hb.linux.kernel_files import text_of

HOSTS = Path("/etc/hosts")
_OWN_ADDRESS = "127.0.1.1"  # Debian gives it to the machine's own name


def further_names(file: Path, nodes: Sequence[str] = ()) -> list[str]:
    """Return the names, without those of the loopback and without the lines of these nodes."""
    short_names = {node.partition(".")[0].lower() for node in nodes}
    found = []
    for line in text_of(file).lower().splitlines():
        address, *names = line.partition("#")[0].split() or [""]
        if address != _OWN_ADDRESS and short_names.isdisjoint(name.partition(".")[0] for name in names):
            found += [name for name in names if not name.startswith(("localhost", "ip6-", "ipv6-"))]
    return found
