"""What has a unit, or an installed agent's service, declared since its start? A deployment may change that.

An object that was declared earlier may still run, so it stays the service's until the next stop. The record
only adds to the current declarations: if it is lost, nothing else changes. Runs in: the process of an action.
"""

from __future__ import annotations

import contextlib
import json
from typing import Iterable

from opensvc_hb.linux import run_file
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.node.ownership import Holding, HoldingKind


def _path(runtime: str, owner: str) -> str:
    return f"{runtime}/{owner}.declared"


def read(runtime: str, owner: str) -> tuple[Holding, ...]:
    try:
        entries = json.loads(text_of(_path(runtime, owner)) or "[]")
        return tuple(Holding(HoldingKind[kind], name) for kind, name in entries)
    except (ValueError, KeyError, TypeError):
        return ()


def record(runtime: str, owner: str, holdings: Iterable[Holding]) -> None:
    known = read(runtime, owner)
    merged = tuple(dict.fromkeys((*known, *holdings)))
    if merged != known:
        with contextlib.suppress(OSError):  # the next status tries again
            run_file.put(_path(runtime, owner), json.dumps([(h.kind.name, h.name) for h in merged]).encode())


def forget(runtime: str, owners: Iterable[str]) -> None:
    for owner in owners:
        with contextlib.suppress(OSError):
            run_file.remove(_path(runtime, owner))
