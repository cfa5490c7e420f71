"""Which scripts of a service may be newer on another node? The records of `last_equal` say, as for settings.

Runs in: a child process of a sync action.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Mapping

from opensvc_hb.agent.support.last_equal import (
    MISSING,
    LastEqual,
    Newer,
    decode_last_equal,
    has_changed,
    newer_of,
    read_last_equal,
    remember,
    small_file_versions,
)
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import Root


def judge_scripts(top: str, peer: str, their_record: bytes, theirs: Mapping[str, str]) -> dict[str, bool]:
    """Record the equal scripts; tell for each other one that a record knows whether the peer's must stay.

    `theirs` has the digests of the peer's scripts, by their names below `etc/opensvc`.
    """
    root = Root(Path(top))
    records = [read_last_equal(root, peer), decode_last_equal(their_record) if their_record else LastEqual()]
    ours = {name: MISSING for name in theirs if not os.path.lexists(root.etc / name)}
    ours.update(small_file_versions(root.etc, (root.etc / name for name in theirs)))
    equal = {name: version for name, version in ours.items() if version == theirs[name]}
    with contextlib.suppress(HbError, OSError):  # an outdated record loses nothing
        remember(root, peer, LastEqual(equal))
    must_stay = {}
    for name in ours.keys() - equal.keys():
        have_they_changed = has_changed(records, name, theirs[name])
        if have_they_changed is not None:
            newer = newer_of(has_changed(records, name, ours[name]), have_they_changed, None, None)
            must_stay[name] = newer is not Newer.SOURCE
    return must_stay
