"""Has somebody removed our drop-in from a service's unit, as `systemctl revert` does?

The services are then read again, which writes the drop-in.
Runs in: a watch thread.
"""

from __future__ import annotations

from pathlib import Path
from typing import Callable, Iterable, Mapping

from opensvc_hb.daemon.watchers.inotify import DirectoryWatch
from opensvc_hb.linux.managers.unit_drop_ins import kind_of_drop_in
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.node.ownership import Holding


def drop_in_watch(
    folder: Path, holdings: Callable[[], Mapping[str, Iterable[Holding]]], restore: Callable[[], None]
) -> DirectoryWatch:
    """Return a watch over systemd's `folder`; `holdings` returns those of each service."""

    def restore_if_missing() -> None:
        for service_holdings in holdings().values():
            if any(kind_of_drop_in(unit, folder) is None for unit in units_of(service_holdings)):
                restore()
                return

    return DirectoryWatch(
        (folder,), restore_if_missing, extra_directories=lambda: list(folder.glob("*.d")), name="drop-ins"
    )
