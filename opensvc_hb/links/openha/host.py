"""What an OpenHA packet contains about its machine: name, hostid, clock, process.

The hostid may need a slow name server, so a thread of its own finds it; until then beats say 0, as C's do.
Receivers never use it.

Source: gethostid(3), which OpenHA calls too.
"""

import os
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

from opensvc_hb.linux.libc import libc


@dataclass(eq=False)
class Host:
    """The machine of this node, as its OpenHA packets describe it."""

    name: str  # the node's name, as `uname -n` spells it
    pid: int  # the ID of the sending process
    # returns the hostid; may block until a name server times out
    find_hostid: Callable[[], int] = lambda: 0
    wall_s: Callable[[], float] = time.time  # seconds since 1970

    def __post_init__(self) -> None:
        self.hostid = 0  # stays 0 until the lookup thread has finished

    def start(self) -> None:
        threading.Thread(target=self._look_up_hostid, name="hostid", daemon=True).start()

    def elapsed(self) -> int:
        """Return the wall clock in whole seconds, as OpenHA packets carry it."""
        return int(self.wall_s())

    def _look_up_hostid(self) -> None:
        self.hostid = self.find_hostid()


def this_host(node: str) -> Host:
    """Return the machine that we run on."""
    # `node` is in lower case, but OpenHA compares names exactly, so the system's own spelling is sent.
    uname_nodename = os.uname().nodename
    name = uname_nodename if uname_nodename.lower() == node else node
    return Host(name, os.getpid(), lambda: libc().gethostid() & 0xFFFFFFFF)
