"""Records what a person has stopped of a running service, through an OpenSVC agent or a start script.

Each stop has a file with the name of the resource or of the script. An agent writes it before the stop, with
its pid in it; so does our driver in an installed agent (`opensvc_hb_permission.py`).
A file from before the service's present run means nothing.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path

from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.tracking.started_flag import started_at
from opensvc_hb.node.state_file import StateFile


def _folder(runtime_dir: str, svcname: str) -> str:
    return f"{runtime_dir}/{svcname}.stopped-by-hand"


def note(runtime_dir: str, svcname: str, names: Iterable[str], pid: int | None = None) -> None:
    """Raises OSError."""
    for name in names:
        StateFile(f"{_folder(runtime_dir, svcname)}/{name}", str).write("" if pid is None else str(pid))


def forget(runtime_dir: str, svcname: str, names: Iterable[str]) -> None:
    folder = _folder(runtime_dir, svcname)
    present = set(names_in(folder))
    for name in present.intersection(names) if present else ():  # `names` may be costly, and each start asks
        StateFile(f"{folder}/{name}", str).try_remove()  # each status that finds the resource up tries


def noted(runtime_dir: str, svcname: str) -> set[str]:
    folder = _folder(runtime_dir, svcname)
    names = set()
    for name in names_in(folder):
        with contextlib.suppress(OSError):  # a start has just removed the file
            if Path(folder, name).stat().st_mtime >= started_at(runtime_dir, svcname):
                names.add(name)
    return names


def finished(runtime_dir: str, svcname: str) -> set[str]:
    """Return the stops that are over. If a later probe finds such a resource up, somebody has started it."""
    folder = _folder(runtime_dir, svcname)
    pids = {name: text_of(f"{folder}/{name}") for name in names_in(folder)}
    return {name for name, pid in pids.items() if not (pid and Path("/proc", pid).exists())}
