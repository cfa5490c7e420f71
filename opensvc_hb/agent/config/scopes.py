"""Which scopes of a keyword hold on a node?

Pure. The grammar of services' files is `ini`'s; this is what `key@scope` means in them.
"""

from __future__ import annotations

from typing import Sequence

# Scopes that name a group of nodes (`mnt@drpnodes`).
SCOPE_GROUPS = ("nodes", "drpnodes", "encapnodes", "flex_primary")


def scopes_of(
    node: str, nodes: Sequence[str], drpnodes: Sequence[str] = (), encapnodes: Sequence[str] = ()
) -> tuple[str, ...]:
    """Return the scopes that apply on a node, by priority: its name, `nodes`, `drpnodes`, `encapnodes`."""
    groups = (("nodes", nodes), ("drpnodes", drpnodes), ("encapnodes", encapnodes))
    return (node, *(name for name, members in groups if node in members))
