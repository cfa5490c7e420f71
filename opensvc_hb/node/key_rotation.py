"""May the rotation of the cluster's key take its next step? Answers `hbmgr keygen` from the status alone.

A node that missed a step could no longer exchange heartbeats with the others.
"""

from __future__ import annotations

from pathlib import Path
from typing import Optional

from opensvc_hb.node.status_types import NodeStatus


def rotation_refusal(
    status: NodeStatus,
    path: Path,
    key_ids: list[int],  # the keys in the file at `path`
    new_sealing_id: Optional[int],  # the new key, if the last step has made the nodes encrypt with it
) -> str:
    """Return why the next step must wait, with the remedy; "" if no node is known to lag."""
    if status["key_ids"] != key_ids:
        return f"the daemon of {status['node']} does not use {path} yet: hbmgr reload, then again"
    for name, peer in status["peers"].items():
        if peer["liveness"] != "alive":
            return (
                f"{name} is {peer['liveness']}: it would miss this step, and not be understood when it is "
                "back: wait for it; or --force, and copy the key there before its daemon starts"
            )
    lagging = _lagging_nodes(status, key_ids, new_sealing_id)
    if lagging:
        return (
            f"{', '.join(sorted(lagging))} has not taken the last step: copy {path} there, "
            "hbmgr reload there, then again; after --force the nodes would not understand each other"
        )
    return ""


def _lagging_nodes(status: NodeStatus, key_ids: list[int], new_sealing_id: Optional[int]) -> set[str]:
    # Each node lists its keys in its heartbeats; an older release reveals only the key that it encrypts with.
    listed_ids = {name: peer.get("opens_key_ids") for name, peer in status["peers"].items()}
    lagging = {name for name, ids in listed_ids.items() if ids not in (None, key_ids)}
    if new_sealing_id is not None:
        for link in status["links"]:
            if listed_ids.get(link["node"]) is None and link["key_id"] not in (None, new_sealing_id):
                lagging.add(link["node"])
    return lagging
