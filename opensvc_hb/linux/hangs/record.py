"""Records hung servers. The daemon writes that at each poll, and the service's status reads it.

A record expires, so a daemon that no longer polls causes no restart.
"""

from collections.abc import Sequence
from typing import NamedTuple

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.table import Process, read_pid
from opensvc_hb.node.state_file import StateFile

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
        _file(runtime, svcname).write(hangs)
    else:
        _file(runtime, svcname).remove()


def read_hangs(runtime: str, svcname: str) -> list[Hang]:
    recent = (hang for hang in _file(runtime, svcname).read(()) if boottime() < hang.seen_at + VALID_S)
    return [hang for hang in recent if read_pid(hang.server.pid) == hang.server]


def _file(runtime: str, svcname: str) -> StateFile[Sequence[Hang]]:
    return StateFile(f"{runtime}/{svcname}.hangs", tuple[Hang, ...])
