"""What has a unit declared since its start? A deployment may rename a container, or drop a dependency.

What was declared then may still run, so it stays the service's until the next stop. The note only adds to the
current declarations: if it is lost, nothing else changes. Runs in: the process of an action.
"""

from __future__ import annotations

import contextlib
import json
from typing import Iterable, Tuple

from opensvc_hb.linux import run_file
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.ownership import Holding, HoldingKind


def _path(runtime: str, unit: str) -> str:
    return f"{runtime}/{unit}.declared"


def read(runtime: str, unit: str) -> Tuple[Holding, ...]:
    try:
        noted = json.loads(text_of(_path(runtime, unit)) or "[]")
        return tuple(Holding(HoldingKind[kind], name) for kind, name in noted)
    except (ValueError, KeyError, TypeError):
        return ()


def note(runtime: str, unit: str, holdings: Iterable[Holding]) -> None:
    known = read(runtime, unit)
    now = tuple(dict.fromkeys((*known, *holdings)))
    if now != known:
        with contextlib.suppress(OSError):  # the next status tries again
            run_file.put(_path(runtime, unit), json.dumps([(it.kind.name, it.name) for it in now]).encode())


def forget(runtime: str, units: Iterable[str]) -> None:
    for unit in units:
        with contextlib.suppress(OSError):
            run_file.remove(_path(runtime, unit))
