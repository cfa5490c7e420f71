"""Records hung servers. The daemon writes that at each poll, and the service's status reads it.

A record expires, so a daemon that no longer polls causes no restart.
"""

import json
from collections.abc import Sequence
from typing import NamedTuple

from opensvc_hb.linux import run_file
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.linux.process.table import Process, read_pid
from opensvc_hb.node.json_records import read_record

RESTART_TAG = "restart_on_hang"  # a word of `tags`: each agent and each release accepts any word there
NO_RESTART_TAG = "no_restart_on_hang"
VALID_S = 15.0


class Hang(NamedTuple):
    """A server that hangs."""

    server: Process
    port: int
    seen_at: float  # seconds since boot


def write_hangs(runtime: str, svcname: str, hangs: Sequence[Hang]) -> None:
    """Replace a service's record; raises OSError."""
    if hangs:
        run_file.put(_path_of(runtime, svcname), json.dumps(hangs).encode())
    else:
        run_file.remove(_path_of(runtime, svcname))


def read_hangs(runtime: str, svcname: str) -> list[Hang]:
    """Return the recent hangs of processes that still exist."""
    content = bytes_of(_path_of(runtime, svcname))
    try:
        hangs = [read_record(Hang, row) for row in json.loads(content)] if content else []
    except ValueError:
        return []
    recent = (hang for hang in hangs if boottime() < hang.seen_at + VALID_S)
    return [hang for hang in recent if read_pid(hang.server.pid) == hang.server]


def _path_of(runtime: str, svcname: str) -> str:
    return f"{runtime}/{svcname}.hangs"
