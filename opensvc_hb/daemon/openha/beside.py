"""Detects whether OpenHA's C program runs on this node next to our daemon, or would after a boot.

OpenHA starts services by its own states: a second time, or on both nodes. `hbmgr import` disables it by
removing the execute permission of its programs, which stops a unit, an init script and a person alike. So
that permission tells whether it would run.

Called by the control thread, `hbmgr check` and `hbmgr import`. Reads only.
"""

import logging
import shlex
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.linux.kernel_files import strict_names_in, text_of
from opensvc_hb.node.finding.record import ERROR, Finding, Fix, command
from opensvc_hb.node.paths import Root

log = logging.getLogger("daemon")

Programs = Sequence[tuple[int, str]]  # pid and name of each running OpenHA daemon

# The process names (/proc/PID/comm) of OpenHA's daemons.
DAEMON_NAMES = {"nmond", *(f"heart{end}{kind}" for end in "dc" for kind in ("", "_unicast", "_dio", "_raw"))}
# The directories of OpenHA's programs, below the root: the later layout, then the legacy one.
PROGRAM_DIRECTORIES = ("usr/lib/openha/bin", "usr/local/cluster/bin")
# The OpenHA program that starts services. Our compatibility tree has no file of this name.
MONITOR = "nmond"
INIT_GLOBS = ("etc/systemd/system/*.wants/*openha.service", "etc/rc[2-5].d/S*openha", "etc/rc[2-5].d/S*ezha")
SCAN_CACHE_S = 10.0  # how long a scan of all processes is cached


def running_daemons(proc_dir: Path = Path("/proc")) -> tuple[tuple[int, str], ...]:
    """Return pid and name of OpenHA's daemons on this node, excluding those in its containers."""
    daemons = []
    for pid in filter(str.isdigit, strict_names_in(str(proc_dir))):
        name = text_of(f"{proc_dir}/{pid}/comm").strip()  # empty if the process has just ended
        if name in DAEMON_NAMES and _shares_pid_namespace(proc_dir, proc_dir / pid):
            daemons.append((int(pid), name))
    return tuple(sorted(daemons))


def _shares_pid_namespace(proc_dir: Path, process_dir: Path) -> bool:
    try:
        return (process_dir / "ns/pid").readlink() == (proc_dir / "self/ns/pid").readlink()
    except OSError:
        return True


def program_directories(root: Root) -> list[Path]:
    """Return the directories with OpenHA's programs on this node."""
    return [root.top / name for name in PROGRAM_DIRECTORIES if (root.top / name / MONITOR).exists()]


def has_executable_daemon(directory: Path) -> bool:
    return bool((directory / MONITOR).stat().st_mode & 0o111)


def openha_warnings(root: Root, programs: Programs, our_daemon_runs: bool = True) -> list[Finding]:
    """Return a warning with a remedy if OpenHA runs on this node, or would start at boot."""
    # `our_daemon_runs`: our daemon runs too. If it does not, OpenHA manages the services, and must keep
    # running.
    if programs and not our_daemon_runs:
        return [Finding.of("openha-runs/alone", ERROR, command("hbmgr", "migrate"))]
    warnings: list[Finding] = []
    if programs:
        pid, name = programs[0]
        fix = command("kill", *(str(process_id) for process_id, _ in programs))
        warnings.append(Finding.of("openha-runs", ERROR, fix, program=name, pid=pid))
    links: list[Path] = []
    for pattern in INIT_GLOBS:
        links += sorted(root.top.glob(pattern))
    program_dirs = program_directories(root)
    enabled_dirs = [directory for directory in program_dirs if has_executable_daemon(directory)]
    if links and enabled_dirs:
        fix = Fix(quoted=f"cd {shlex.quote(str(enabled_dirs[0]))} && chmod a-x hb service nmond heart*")
        warnings.append(Finding.of("openha-starts-at-boot", ERROR, fix, link=links[0]))
    elif links and not program_dirs:
        warnings.append(Finding.of("openha-starts-at-boot/link", ERROR, link=links[0]))
    return warnings


@dataclass(eq=False)
class OpenHaDetector:
    """Caches the last check for OpenHA, because the status is requested often, and logs new findings."""

    root: Root  # this node's root directory
    programs: Callable[[], Programs] = running_daemons  # lists the running OpenHA daemons
    clock: Callable[[], float] = time.monotonic  # seconds, monotonic

    def __post_init__(self) -> None:
        self._lock = threading.Lock()
        self._scanned_at = -SCAN_CACHE_S
        self._warnings: Sequence[Finding] = ()

    def check(self) -> Sequence[Finding]:
        """Return the result of `openha_warnings`, cached for a moment."""
        with self._lock:
            now = self.clock()
            if now - self._scanned_at >= SCAN_CACHE_S:
                self._scanned_at = now
                old_warnings = self._warnings
                self._warnings = self._find_warnings()
                for alarm in self._warnings:
                    if alarm not in old_warnings:
                        log.error("%s", alarm.line)
            return self._warnings

    def _find_warnings(self) -> Sequence[Finding]:
        try:
            return openha_warnings(self.root, self.programs())
        except OSError as error:
            return [Finding.of("openha-unknown", ERROR, reason=error)]
