"""Records that a service was started here, during this boot of the node, and not stopped since.

Some services cannot tell whether they are up: their launchers have no check. For those, and only for those,
the last complete start or stop decides. The flag is a file in `run/opensvc` that names the boot in which it
was made. The guardian replaces the flag with one that says that it has killed the service.

A start that waits in the runner has a ticket, which is an empty file. The worker removes the ticket before it
begins, and the guardian renames it to revoke the start. Only one of them can succeed. Without a ticket, the
guardian must assume that the start has begun.
"""

import contextlib
import functools
import math
import os
from pathlib import Path

from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.paths import Root
from opensvc_hb.node.state_file import StateFile

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
FIRST_PROCESS = Path("/proc/1/stat")
_ENDED_PREFIX = "ended "
_STOPPED_PREFIX = "stopped "


@functools.cache
def boot_identity(boot_id_path: Path = BOOT_ID, stat_path: Path = FIRST_PROCESS) -> str:
    """Identify this boot by the boot id and the start time of process 1, which may be a container's."""
    # Source: random(4); proc(5), field 22 of stat. The program's name in parentheses may hold any character.
    init_ticks = int(stat_path.read_bytes().rpartition(b")")[2].split()[19])
    return f"{boot_id_path.read_text(encoding='ascii').strip()} {init_ticks}"


def uptime_s() -> float:
    """Return the age of process 1, which may be a container's."""
    return boottime() - int(boot_identity().split()[1]) / os.sysconf("SC_CLK_TCK")


def flag_path(root: Root, svcname: str) -> Path:
    return Path(_flag(root.run, svcname).path)


def _flag(runtime_dir: str | Path, svcname: str) -> StateFile[str]:
    return StateFile(f"{runtime_dir}/{svcname}.started", str)


def set_started(root: Root, svcname: str) -> None:
    """Record until the next boot that the whole service was started; a failure to write is ignored."""
    if not is_started(root, svcname):  # the time of the file is that of the run's first start
        _flag(root.run, svcname).try_write(f"{boot_identity()}\n")


def started_at(runtime_dir: str, svcname: str) -> float:
    """Return the wall time at which the service's present run began; infinite without one."""
    try:
        return Path(runtime_dir, f"{svcname}.started").stat().st_mtime
    except OSError:
        return math.inf


def clear_started(root: Root, svcname: str) -> None:
    _flag(root.run, svcname).remove()


def set_terminated(root: Root, svcname: str, was_stopped: bool = False) -> None:
    """Record that the guardian has shown the service gone, and whether a stop has succeeded."""
    state_prefix = _STOPPED_PREFIX if was_stopped else _ENDED_PREFIX
    try:
        _flag(root.run, svcname).write(f"{state_prefix}{boot_identity()}\n")
    except OSError:  # without the flag, the service's own status checks decide
        clear_started(root, svcname)


def was_killed_by_guardian(root: Root, svcname: str) -> bool:
    """Tell whether the guardian has ended the service; its checks may then read stale lock files."""
    return _has_flag(str(root.run), svcname, _ENDED_PREFIX)


def was_proven_stopped(root: Root, svcname: str) -> bool:
    """Tell whether a guardian has shown the service gone, and nobody has started it since."""
    return was_killed_by_guardian(root, svcname) or _has_flag(str(root.run), svcname, _STOPPED_PREFIX)


def is_started(root: Root, svcname: str) -> bool:
    return is_flagged(str(root.run), svcname)


def is_flagged(runtime_dir: str, svcname: str) -> bool:
    """The same as `is_started`, for a driver, which knows only the runtime directory."""
    return _has_flag(runtime_dir, svcname, "")


def is_started_flag(content: str) -> bool:
    """Judge the flag of another node, whose boot is unknown."""
    return bool(content) and not content.startswith((_ENDED_PREFIX, _STOPPED_PREFIX))


def started_services(root: Root) -> list[str]:
    return sorted(path.stem for path in root.run.glob("*.started") if is_started(root, path.stem))


def issue_ticket(runtime_dir: str, svcname: str) -> None:
    """Record that a start waits; a failure to write is ignored."""
    with contextlib.suppress(OSError):
        _revoked(runtime_dir, svcname).remove()
        _ticket(runtime_dir, svcname).write("")


def use_ticket(runtime_dir: str, svcname: str) -> bool:
    """Tell whether a start may begin. If so, the guardian can no longer revoke it."""
    ticket = _ticket(runtime_dir, svcname)
    ticket.try_remove()
    return not ticket.exists() and not _revoked(runtime_dir, svcname).exists()


def revoke_ticket(runtime_dir: str, svcname: str) -> bool:
    """Tell whether a start was still waiting. If so, it never begins."""
    try:
        Path(_ticket(runtime_dir, svcname).path).rename(_revoked(runtime_dir, svcname).path)
    except OSError:
        return False
    return True


def _ticket(runtime_dir: str, svcname: str) -> StateFile[str]:
    return StateFile(f"{runtime_dir}/{svcname}.start-waits", str)


def _revoked(runtime_dir: str, svcname: str) -> StateFile[str]:
    return StateFile(f"{runtime_dir}/{svcname}.start-revoked", str)


def _has_flag(runtime_dir: str, svcname: str, state_prefix: str) -> bool:
    flag = _flag(runtime_dir, svcname).read("").strip()
    return bool(flag) and flag == f"{state_prefix}{boot_identity()}"
