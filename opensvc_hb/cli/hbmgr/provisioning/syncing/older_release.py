"""How does a sync stay safe with a node of 0.5.0, which has no record and trusts the source? Pure."""

from __future__ import annotations

from dataclasses import replace
from typing import Callable, Optional, Sequence

from opensvc_hb.agent.support.last_equal import LastEqual, has_changed, image_name, newer_of
from opensvc_hb.cli.hbmgr.provisioning.syncing.messages import (
    Action,
    Change,
    Doubt,
    FileType,
    Image,
    Offer,
    doubt_of,
)
from opensvc_hb.linux.tracking.data_paths import is_below


def with_guarded_trees(offer: Offer, config_paths: Sequence[str]) -> Offer:
    """Complete the offer of such a source, which counts each directory that a container reads as settings."""
    files = [entry.path for entry in offer.entries if entry.type is not FileType.DIRECTORY]
    trees = []
    for tree in offer.trees:
        has_settings = not tree.startswith("/") or is_below(tree, config_paths)
        if has_settings and any(is_below(file, [tree]) for file in files):
            trees.append(tree)
    guarded_trees = tuple(tree for tree in offer.trees if tree not in trees)
    return replace(offer, trees=tuple(trees), guarded_trees=guarded_trees)


def with_doubt_of_source(
    change: Change, offer: Offer, created_on_receiver: Callable[[Image], Optional[int]]
) -> Change:
    """Judge a change that such a receiver plans, by what the source knows."""
    records = [offer.last_equal or LastEqual()]
    if change.action is Action.REMOVE:
        return change.with_doubt(Doubt.ONLY_THERE if change.is_newer else None)
    if change.action is not Action.REPLACE:
        return change
    if change.image is not None:
        name = image_name(change.image.engine, change.name)
        newer = newer_of(
            has_changed(records, name, change.image.id),
            # No sync with such a node is recorded, so another ID is no proof of a change there.
            False if has_changed(records, name, change.former) is False else None,
            offer.images_created_ns.get(change.name),
            created_on_receiver(change.image),
        )
        return change.with_doubt(doubt_of(newer))
    assert change.entry is not None, "what is replaced is an image or a path"
    if change.is_newer or has_changed(records, change.entry.path, change.entry.version) is False:
        return change.with_doubt(Doubt.NEWER)
    return change.with_doubt(Doubt.EMPTY_SOURCE if change.entry.is_empty_file else None)
