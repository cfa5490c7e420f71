"""Detects a running deployment of a compose project. The process table shows each call of compose.

The answer only makes the resource monitor wait. Runs in: the process of an action or a query.
"""

import contextlib
import os
import re
from pathlib import Path

from opensvc_hb.linux.containers.commands import ComposeCall, ComposeLine, compose_line
from opensvc_hb.linux.containers.compose import DEFAULT_FILES, Compose
from opensvc_hb.linux.kernel_files import all_pids, command_line, status_field
from opensvc_hb.linux.process.table import read_pid, ticks_now

_CHANGING_VERBS = frozenset({"up", "down", "create", "start", "stop", "restart", "rm", "scale"})
_DETACHING_OPTION = re.compile(r"--(detach|wait|no-start)(=true)?|-[a-zA-Z]*d[a-zA-Z]*")
# An `up` in the foreground lasts as long as its containers, so only its beginning is a deployment.
_FOREGROUND_TICKS = 120 * os.sysconf("SC_CLK_TCK")


def running_deployment(compose: Compose) -> str | None:
    """Return the verb of a call of compose that is changing the project."""
    for pid in all_pids():
        line = compose_line(command_line(pid))
        if line is None or line.verb not in _CHANGING_VERBS or _only_watches(pid, line):
            continue
        with contextlib.suppress(OSError):  # the process has ended, or does not see these files
            if _may_use_engine(pid, compose.socket) and _is_about(compose, pid, line.call):
                return line.verb
    return None


def _only_watches(pid: int, line: ComposeLine) -> bool:
    if line.verb != "up" or any(map(_DETACHING_OPTION.fullmatch, line.arguments)):
        return False
    process = read_pid(pid)
    return process is None or ticks_now() - process.started_ticks > _FOREGROUND_TICKS


def _may_use_engine(pid: int, socket: str) -> bool:
    """Any user can give a process the name of compose, and a container may have an engine of its own."""
    if not Path(f"/proc/{pid}/root{os.path.realpath(socket)}").samefile(socket):
        return False
    socket_status = Path(socket).stat()
    users = status_field(pid, "Uid")
    groups = status_field(pid, "Gid") + status_field(pid, "Groups")
    return "0" in users or str(socket_status.st_uid) in users or str(socket_status.st_gid) in groups


def _is_about(compose: Compose, pid: int, call: ComposeCall) -> bool:
    if call.project:
        return call.project == compose.project
    work_dir = Path(f"/proc/{pid}/cwd")
    if call.files:
        return (work_dir / call.files[0]).samefile(compose.file)
    start = (work_dir / call.directory).resolve()
    for folder in (start, *start.parents):  # compose takes the nearest directory that has a file
        if folder.samefile(compose.folder):
            return True
        if any((folder / name).exists() for name in DEFAULT_FILES):
            return False
    return False
