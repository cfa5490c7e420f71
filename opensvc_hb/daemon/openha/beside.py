"""Detects whether OpenHA's C program runs on this node next to our daemon, or would after a boot.

OpenHA starts services by its own states: a second time, or on both nodes. `hbmgr import` disables it by
removing the execute permission of its programs, which stops a unit, an init script and a person alike. So
that permission tells whether it would run.

Called by the control thread, `hbmgr check` and `hbmgr import`. Reads only.
"""

from __future__ import annotations

import logging
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Callable, List, Sequence, Tuple

from opensvc_hb.daemon.alarms.alarm_input import Alarm
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.paths import Root

log = logging.getLogger("daemon")

Programs = Sequence[Tuple[int, str]]  # pid and name of each running OpenHA daemon

# OpenHA's daemons, by the name the kernel knows them by.
PROGRAMS = frozenset(
    {
        "nmond",
        *(f"heart{end}{kind}" for end in "dc" for kind in ("", "_unicast", "_dio", "_raw")),
    }
)
# The directories of OpenHA's programs, below the root: the later layout, then the legacy one.
PLACES = ("usr/lib/openha/bin", "usr/local/cluster/bin")
# The program that starts services; our own tree with OpenHA's layout has none of that name.
MONITOR = "nmond"
START_LINKS = (
    "etc/systemd/system/*.wants/*openha.service",
    "etc/rc[2-5].d/S*openha",
    "etc/rc[2-5].d/S*ezha",
)
LOOK_S = 10.0  # how long a scan of all processes is cached


def running_programs(proc: Path = Path("/proc")) -> Tuple[Tuple[int, str], ...]:
    """Return pid and name of OpenHA's daemons on this node, excluding those in its containers."""
    found = []
    for entry in proc.iterdir():
        if not entry.name.isdigit():
            continue
        name = text_of(entry / "comm").strip()  # empty if it has ended meanwhile
        if name in PROGRAMS and _is_of_this_node(proc, entry):
            found.append((int(entry.name), name))
    return tuple(sorted(found))


def _is_of_this_node(proc: Path, entry: Path) -> bool:
    try:
        return (entry / "ns/pid").readlink() == (proc / "self/ns/pid").readlink()
    except OSError:
        return True


def program_places(place: Root) -> List[Path]:
    """Return the directories with OpenHA's programs on this node."""
    return [place.top / name for name in PLACES if (place.top / name / MONITOR).exists()]


def can_run(directory: Path) -> bool:
    return bool((directory / MONITOR).stat().st_mode & 0o111)


def openha_beside(place: Root, programs: Programs, we_run: bool = True) -> List[Alarm]:
    """Return a warning with a remedy if OpenHA runs on this node, or would start at boot."""
    # `daemon_runs`: our daemon runs too. If it does not, OpenHA manages the services, and must keep running.
    if programs and not we_run:
        what = "OpenHA runs this node, and our daemon must not start beside it: move it by hbmgr migrate"
        return [Alarm("openha-runs", what)]
    found: List[Alarm] = []
    if programs:
        pid, name = programs[0]
        pids = " ".join(str(each) for each, _ in programs)
        what = f"OpenHA runs here ({name}, process {pid}), and starts services a second time"
        found.append(
            Alarm("openha-runs", f"{what}: end its daemons, which stops no service:", f"kill {pids}")
        )
    links = [path for pattern in START_LINKS for path in sorted(place.top.glob(pattern))]
    directories = program_places(place)
    able = [directory for directory in directories if can_run(directory)]
    if links and able:
        what = f"OpenHA starts at boot ({links[0]}), and would start services a second time: switch it off:"
        found.append(
            Alarm("openha-starts-at-boot", what, f"cd {able[0]} && chmod a-x hb service nmond heart*")
        )
    elif links and not directories:
        what = (
            f"OpenHA starts at boot ({links[0]}), and would start services a second time: remove that link; "
            "'systemctl disable' does it for a unit, but never with --now, which stops services"
        )
        found.append(Alarm("openha-starts-at-boot", what))
    return found


@dataclass(eq=False)
class Lookout:
    """Caches the last check for OpenHA, because the status is requested often, and logs new findings."""

    place: Root  # the tree of this node
    programs: Callable[[], Programs] = running_programs  # lists the running OpenHA daemons
    clock: Callable[[], float] = time.monotonic  # seconds, monotonic

    def __post_init__(self) -> None:
        self._lock = threading.Lock()
        self._looked_at = -LOOK_S
        self._found: Sequence[Alarm] = ()

    def look(self) -> Sequence[Alarm]:
        """Return the result of `openha_beside`, cached for a moment."""
        with self._lock:
            now = self.clock()
            if now - self._looked_at >= LOOK_S:
                self._looked_at = now
                before, self._found = self._found, self._look()
                for alarm in self._found:
                    if alarm not in before:
                        log.error("%s", alarm.line)
            return self._found

    def _look(self) -> Sequence[Alarm]:
        try:
            return openha_beside(self.place, self.programs())
        except OSError as error:
            return [Alarm("openha-unknown", f"whether OpenHA runs here is unknown: {error}")]
