"""What protection would a changed configuration take away?

A truncated or old file may be valid and contain less: no disk, so no lease; no `takeover = ask`. So a reload
that loses protection reports it, and needs `hbmgr reload --force`.

Pure. Runs in: configuration thread.
"""

from __future__ import annotations

from typing import List, Sequence, Tuple

from opensvc_hb.core.config import Config, TakeoverPolicy
from opensvc_hb.links.keyring import Keyring


def losses(
    before: Config, after: Config, keys_before: Keyring, keys_after: Keyring, without_key: Sequence[str] = ()
) -> Tuple[str, ...]:
    """Return one line for each protection that the new configuration would remove."""
    # `without_key`: live nodes that could not open beats sealed with the new first key.
    found: List[str] = []
    gone = [node for node in before.nodes if node not in after.nodes]
    if gone:
        found.append(f"{', '.join(gone)} would be no node of the cluster any more (nodes)")
    if before.lease_links and not after.lease_links:
        without = [node for node in after.nodes if not any(k.type.is_slot for k in after.links_from(node))]
        why = f"no disk or etcd line of {', '.join(without)} in monitor" if without else "hb.conf"
        found.append(f"the lease would be lost, so both nodes may run a service at once ({why})")
    by_services = {node for service in before.services.values() if service.fences for node in service.nodes}
    bare = sorted(n for n in before.fenced - after.fenced - by_services if n in after.nodes)
    if bare:
        found.append(f"nothing would switch {' or '.join(bare)} off before a takeover ([fence#N] in hb.conf)")
    if before.policies.takeover is TakeoverPolicy.ASK and after.policies.takeover is not TakeoverPolicy.ASK:
        found.append("takeover = ask would be lost: nobody would be asked before a takeover (hb.conf)")
    for node in after.nodes:
        had, has = len(before.links_from(node)), len(after.links_from(node))
        if has < had:
            found.append(f"{node} would be heard on {has} instead of {had} paths (monitor)")
    if keys_before.cluster_id != keys_after.cluster_id or keys_before.sealing not in keys_after.keys:
        found.append("the key that seals the beats now would be lost: no node would hear the other (key)")
    elif without_key:
        nodes = ", ".join(without_key)
        found.append(
            f"{nodes} would not hear this node: copy the key file there, and reload there, first (key)"
        )
    return tuple(found)
