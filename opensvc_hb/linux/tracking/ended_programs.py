"""Tells whether an application that is down after its start can still come up, or has ended.

Only a program that runs is worth its `ready_timeout`. If a manager does not answer, the program may run.
Runs in: the process of an action or a query.
"""

import contextlib
import enum
import math
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime, wait_until
from opensvc_hb.linux.kernel_files import all_pids, bytes_of, command_line, names_in, open_files, text_of
from opensvc_hb.linux.managers.systemd_unit import Unit
from opensvc_hb.linux.network.listeners import FIRST_RANDOM_PORT, TCP, Listener, read_listeners
from opensvc_hb.linux.process.table import Process, age_s, list_user_processes
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from opensvc_hb.linux.tracking.process_tags import TagReader
from opensvc_hb.node.state_file import StateFile

# The wait for a start script whose processes have ended. They may have asked a manager that we do not know,
# so the wait is not 0: on the last node, such a start then counts as slow (`core/services/failed_start`).
NO_PROCESS_WAIT_S = 3.0
LASTING_S = 3.0  # a process of a start that is seen at this age counts as its program
PORTS_AGE_MAX_S = 60.0  # a program's ports are read again after so long, and sooner while it is young
CLOSED_S = 3.0  # a restart by hand leaves the ports closed for a moment
RESTART_S = 120.0  # it may take so long, if its script or its new program is seen
_PORTS_SUFFIX = ".ports"
_SCRIPT_VERBS = frozenset({"start", "stop", "restart", "try-restart", "force-reload"})


class Sign(enum.Enum):
    """What the kernel shows of a script without a check; the value is the text for people."""

    RUNS = ""
    ENDED = "the processes of its start have ended, and their ports stay closed"
    REPLACED = "it was restarted by hand, so only its ports are watched until the cluster starts it again"
    UNKNOWN = "no process or port of its start is known: write a check, or check = false if no program stays"


class _Ports(NamedTuple):
    """The ports of the program that a start has left."""

    listeners: tuple[Listener, ...] = ()
    commands: tuple[int, ...] = ()  # checksums of the servers' command lines, which may have a password
    read_again_at: float = 0.0  # seconds since boot
    closed_at: float | None = None  # since when they are known to be closed


def unit_wait_limit_s(unit: Unit, belongings: ManagedParts, svcname: str) -> float:
    """Return 0 if a unit has ended, or a container that it has started has; otherwise infinity."""
    try:
        if unit.has_ended():
            return 0.0
        return math.inf if unit.processes() else _containers_wait_limit_s(belongings, svcname)
    except HbError:
        return math.inf


class LaunchRecord:
    """What the calls of a start script have left.

    The kernel can show a program's end only if the start has left a process. A program that outlives a hung
    stop may serve nobody.
    """

    def __init__(self, runtime: str, svcname: str, rid: str) -> None:
        self._runtime = runtime
        self._svcname = svcname
        self._rid = rid
        self._launched = StateFile(f"{runtime}/{svcname}.{rid}.launched", str)
        self._ports = StateFile(f"{runtime}/{svcname}.{rid}{_PORTS_SUFFIX}", _Ports)
        self.hung_stop = StateFile(f"{runtime}/{svcname}.{rid}.stop-hung", str)  # empty; it raises an alarm

    @property
    def has_launched(self) -> bool:
        return self._launched.exists()

    def note_return(self, script_pid: int) -> None:
        tags = TagReader(self._runtime)
        tags.reload()
        pids = all_pids()
        last_pid = int(text_of("/proc/loadavg").rpartition(" ")[2] or script_pid)
        younger_pids = (pid for pid in pids if is_allocated_between(pid, script_pid, last_pid))
        with contextlib.suppress(OSError):  # a full /run must not fail a start
            if any(tags.belongs_to(pid, self._svcname, self._rid) for pid in younger_pids):
                self._launched.write("")

    def remove(self, is_restart: bool = False) -> None:
        """After a restart, the program is still expected to open its former ports."""
        self._launched.try_remove()
        if not is_restart:
            self._ports.try_remove()

    def sign(self, processes: Sequence[Process], belongings: ManagedParts) -> Sign:
        """Judge a script without a check by the processes of its start.

        Their end is no failure by itself: a person may have restarted the program, which then has no tag.
        """
        if processes:
            self.note_ports(lambda: processes, belongings)
            return Sign.RUNS
        ports = self._ports.read(_Ports())
        if not ports.listeners:
            return Sign.UNKNOWN
        closed_at = ports.closed_at or boottime()
        is_replaced = wait_until(self.is_replaced, closed_at + CLOSED_S - boottime(), poll_s=0.5)
        self._ports.try_write(ports._replace(closed_at=None if is_replaced else closed_at))
        return Sign.REPLACED if is_replaced else Sign.ENDED

    def note_ports(self, find_processes: Callable[[], Sequence[Process]], belongings: ManagedParts) -> None:
        """Call this while the program works. A short helper, or that of another manager, does not count."""
        ports = self._ports.read(_Ports())
        if boottime() < ports.read_again_at and ports.closed_at is None:
            return
        processes = find_processes()
        oldest_s = max(map(age_s, processes), default=PORTS_AGE_MAX_S)
        with contextlib.suppress(OSError, HbError):  # the next status tries again
            held = _held_ports(processes) if processes and oldest_s >= LASTING_S else {}
            if held and not (
                belongings.holdings or belongings.undeclared.hand_offs or belongings.unseen(tuple)
            ):
                pids = {process.pid for process in held}
                commands = tuple(_command_of(each.pid) for each in held if each.parent not in pids)
                ports = _Ports(tuple(set().union(*held.values())), commands)
        read_again_at = boottime() + min(oldest_s, PORTS_AGE_MAX_S)
        self._ports.try_write(ports._replace(read_again_at=read_again_at, closed_at=None))

    def is_replaced(self) -> bool:
        """Tell whether another program has the ports, or has been started and may take long to open them."""
        ports = self._ports.read(_Ports())
        if _open_again(ports.listeners):
            return True
        alike = (each for each in _young_processes() if _command_of(each.pid) in ports.commands)
        return any(_command_of(each.parent) != _command_of(each.pid) for each in alike)  # not a worker

    def successors(self) -> list[Process]:
        """Return the processes that have the program's ports now, as after a restart by hand."""
        names = _open_again(self._ports.read(_Ports()).listeners)
        processes = list_user_processes().values() if names else ()
        return [each for each in processes if any(name in names for _link, name in open_files(each.pid))]


def successors_of(runtime: str, svcname: str) -> Iterator[Process]:
    for name in names_in(runtime):
        if name.startswith(f"{svcname}.app#") and name.endswith(_PORTS_SUFFIX):
            rid = name.removeprefix(f"{svcname}.").removesuffix(_PORTS_SUFFIX)
            yield from LaunchRecord(runtime, svcname, rid).successors()


def _held_ports(processes: Iterable[Process]) -> dict[Process, set[Listener]]:
    """A UDP socket with a random port is a client's."""
    listeners = read_listeners()
    held: dict[Process, set[Listener]] = {}
    for process in processes:
        for _link, name in open_files(process.pid):
            listener = listeners.get(name)
            if listener is not None and (listener.protocol == TCP or listener.port < FIRST_RANDOM_PORT):
                held.setdefault(process, set()).add(listener)
    return held


def _open_again(former: Collection[Listener]) -> set[str]:
    """Return the names of the sockets that now have any of these ports."""
    names = set()
    for name, listener in read_listeners().items() if former else ():
        if any(listener.name == each.name and listener.overlaps(each.address) for each in former):
            names.add(name)
    return names


def is_script_at_work(script: str, own_processes: Collection[Process]) -> bool:
    """Tell whether somebody is running a start script to stop or start its program."""
    name = script.rpartition("/")[2]
    own_pids = {process.pid for process in own_processes}  # the script may stay as the program's parent
    for process in _young_processes():
        argv = command_line(process.pid)
        is_order = any(
            left.rpartition("/")[2] == name and right in _SCRIPT_VERBS for left, right in pairwise(argv)
        )
        if is_order and process.pid not in own_pids:
            return True
    return False


def _young_processes() -> list[Process]:
    return [each for each in list_user_processes().values() if each.alive and age_s(each) < RESTART_S]


def _command_of(pid: int) -> int:
    return zlib.crc32(bytes_of(f"/proc/{pid}/cmdline"))


def is_allocated_between(pid: int, first_pid: int, last_pid: int) -> bool:
    """Tell whether a pid follows `first_pid`, up to `last_pid`. The kernel's numbers wrap around."""
    if first_pid <= last_pid:
        return first_pid < pid <= last_pid
    return pid > first_pid or pid <= last_pid


def script_wait_limit_s(belongings: ManagedParts, svcname: str, has_launched: bool) -> float:
    """Return how long after its start a script may still come up, if none of its processes is left."""
    try:
        if belongings.unseen(tuple):
            return math.inf
        if belongings.holdings or belongings.undeclared.hand_offs:
            return _containers_wait_limit_s(belongings, svcname)
    except HbError:
        return math.inf
    # A script without a process may have asked another host, or a manager that we do not know.
    return NO_PROCESS_WAIT_S if has_launched else math.inf


def _containers_wait_limit_s(belongings: ManagedParts, svcname: str) -> float:
    crash = belongings.crash_report(svcname, must_run=True, was_just_started=True)
    return 0.0 if crash.reason else math.inf
