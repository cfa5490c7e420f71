"""Which service does a process belong to, given that anybody can start one that looks like a service's?

An action tags the environment of the programs that it starts (`ownership`), with a random token for each
start, so that another user cannot forge the tags.

`su -`, `runuser -l` and `env -i` clear the environment. So an action sets one more tag, which every process
inherits and almost none reads: its timer slack, by which the kernel may wake a process late, 50,000 ns or
less. A folder that only root can read maps these numbers to resources. The numbers are few and could be
guessed, so a process counts only if it has the same login session as the action, or like the action has none.
The session is inherited and cannot be changed.

A process has no such tag if another daemon (systemd, dockerd, libvirtd) started it, if it sets its own timer
slack, or if it has real-time priority.

Source: proc(5), /proc/PID/timerslack_ns, /proc/PID/sessionid; PR_SET_TIMERSLACK(2const).
"""

from __future__ import annotations

import contextlib
import functools
import os
import time
from pathlib import Path
from typing import Callable, Dict, FrozenSet, Iterable, NamedTuple, Optional, Sequence, Set, Tuple

from opensvc_hb.linux.ending import is_ours
from opensvc_hb.linux.kernel_files import all_pids, bytes_of, command_line, names_in, text_of, write_to
from opensvc_hb.linux.processes import Process, Processes, list_processes, look_at, ticks_now, with_ancestors
from opensvc_hb.ownership import (
    ACTION_MARK,
    RESOURCE_MARK,
    ROOT_MARK,
    SERVICE_MARK,
    START_MARK,
    STOP_ACTION,
    marks_of,
)

# A folder in the runtime directory. It has a link to `SERVICE RESOURCE` for each allocated number, and a link
# named `=SERVICE RESOURCE` to that resource's `_Allocation`.
FOLDER = "marks"
_OWNER = "="  # the link named only "=" holds the time since which tokens are required
# In each pair, the even number tags the processes of a start, and the odd number those of a stop.
_FIRST, _PAIRS = 10_000, 20_000
_TRIES = 200
REAPED_WITHIN_S = 0.5  # a working process 1 reaps a zombie well within this time
_USUAL = 50_000
_NODE_HELPERS = ("aardvark-dns", "tmux: server", "rpc.statd")  # shared by the whole node


class Mark(NamedTuple):
    """The service, resource and action that a process is tagged with."""

    svcname: str
    rid: str
    by_stop: bool


class _Drawn(NamedTuple):
    """A resource's random tag: the even number of a pair, a token, and the login sessions using it."""

    number: int
    word: str
    sessions: FrozenSet[str]


_own = 0  # the tag number that this process's children get; 0 for none
# The allocations that this action has created, by the path of their link. No earlier process has these tags.
_just_drawn: Dict[str, _Drawn] = {}


def put(runtime: str, svcname: str, verb: str, rid: str = "") -> str:
    """Tag the processes that this thread starts from now on; return their secret token, or ""."""
    global _own  # noqa: PLW0603  # as the environment is: of the whole process
    folder, owner = f"{runtime}/{FOLDER}", f"{svcname} {rid}"
    path = f"{folder}/{_OWNER}{owner}"
    drawn = _just_drawn.get(path)
    if drawn is None:
        found = _read_drawn(path)
        drawn = _drawn_for(folder, owner, found)
        if found is None and drawn is not None:
            _just_drawn[path] = drawn
    number = drawn.number + (verb == STOP_ACTION) if drawn is not None else 0
    if number != _own:
        _own = number
        _write("self", _own)
    return drawn.word if drawn is not None else ""


def variables(runtime: str, svcname: str, rid: str) -> Dict[str, str]:
    """Return the environment variables that tag a program as started for a resource."""
    return {**marks_of(_top_of(runtime), svcname, "start"), RESOURCE_MARK: rid}


@functools.cache
def _top_of(runtime: str) -> Path:
    return Path(runtime).parents[1]


def take_off() -> None:
    """Stop tagging the programs that this process starts."""
    global _own  # noqa: PLW0603  # said above
    _own = 0
    _just_drawn.clear()
    _write("self", 0)


def wash() -> None:
    """Reset this process's timer slack to the default, which removes any inherited tag."""
    _write("self", _USUAL)


def hand_down(pid: int) -> None:
    """Tag a new child explicitly if this process is real-time, and so has no timer slack to inherit."""
    if _own and os.sched_getscheduler(0) not in (os.SCHED_OTHER, os.SCHED_BATCH, os.SCHED_IDLE):
        _write(str(pid), _own)


def forget(runtime: str, svcname: str, rids: Iterable[str], unless: Callable[[], bool] = bool) -> None:
    """Forget a service's old tags, so that its next start gets new ones; not if `unless` returns True."""
    folder = f"{runtime}/{FOLDER}"
    paths = [f"{folder}/{_OWNER}{svcname} {rid}" for rid in ("", *rids)]
    old = {path: drawn for path in paths if path not in _just_drawn and (drawn := _read_drawn(path))}
    if old and not unless():
        for path, drawn in old.items():
            with contextlib.suppress(OSError):
                os.unlink(f"{folder}/{drawn.number}")  # noqa: PTH108  # text, as everywhere here
                os.unlink(path)  # noqa: PTH108


def _drawn_for(folder: str, owner: str, found: Optional[_Drawn]) -> Optional[_Drawn]:
    """Return a resource's existing allocation `entry`, or a new one; None if that is impossible."""
    path, session = f"{folder}/{_OWNER}{owner}", _own_session()
    try:
        if found is None:
            _begin(folder)
            number = _take(folder, owner)
            found = _Drawn(number, os.urandom(16).hex(), frozenset((session,))) if number else None
            if found is not None:
                os.symlink(_text_of(found), path)  # noqa: PTH211
        elif session not in found.sessions:
            found = found._replace(sessions=found.sessions | {session})
            os.symlink(_text_of(found), f"{path}.{os.getpid()}")  # noqa: PTH211
            os.rename(f"{path}.{os.getpid()}", path)  # noqa: PTH104
    except FileExistsError:  # another process has just allocated a tag
        return _read_drawn(path)
    except OSError:
        return None
    return found


def _text_of(drawn: _Drawn) -> str:
    return f"{drawn.number} {drawn.word} {','.join(sorted(drawn.sessions))}"


def _begin(folder: str) -> None:
    """Create the folder of tags for root only, and record from when on processes need a token."""
    if _link(f"{folder}/{_OWNER}") is None:
        is_new = not os.path.isdir(folder)  # noqa: PTH112
        os.makedirs(folder, exist_ok=True)  # noqa: PTH103
        os.chmod(folder, 0o700)  # noqa: PTH101
        with contextlib.suppress(FileExistsError):
            os.symlink("0" if is_new else str(ticks_now()), f"{folder}/{_OWNER}")  # noqa: PTH211


def _take(folder: str, owner: str) -> int:
    for _ in range(_TRIES):
        number = _FIRST + 2 * (int.from_bytes(os.urandom(4), "big") % _PAIRS)
        with contextlib.suppress(FileExistsError):
            os.symlink(owner, f"{folder}/{number}")  # noqa: PTH211
            return number
    return 0


def _read_drawn(path: str) -> Optional[_Drawn]:
    number, _, rest = (_link(path) or "").partition(" ")
    word, _, sessions = rest.partition(" ")
    return _Drawn(int(number), word, frozenset(sessions.split(","))) if number.isdigit() else None


def _link(path: str) -> Optional[str]:
    try:
        return os.readlink(path)  # noqa: PTH115  # text: it leads nowhere
    except OSError:
        return None


def _session_of(pid: str) -> str:
    """Return the login session of a process, "" if the kernel does not report it."""
    return text_of(f"/proc/{pid}/sessionid")


@functools.cache
def _own_session() -> str:
    """Return this process's login session; cached, because it never changes, even in a fork."""
    return _session_of("self")


def _write(pid: str, number: int) -> None:
    with contextlib.suppress(OSError):  # no permission without root, or the process has exited
        write_to(f"/proc/{pid}/timerslack_ns", b"%d" % number)


class Marks:
    """Reads the tags of processes."""

    def __init__(self, runtime: str) -> None:
        self._folder = f"{runtime}/{FOLDER}" if runtime else ""
        self._root = str(_top_of(runtime)) if runtime.count("/") > 1 else ""
        self._known: Dict[int, Mark] = {}
        self._drawn: Dict[str, _Drawn] = {}
        self._since_ticks = 0

    def learn(self) -> bool:
        """Reload the tags from their folder; tell whether there are any."""
        names = names_in(self._folder) if self._folder else []
        self._drawn = {
            name[1:]: drawn
            for name in names
            if name.startswith(_OWNER) and (drawn := _read_drawn(f"{self._folder}/{name}")) is not None
        }
        self._known = {number: mark for number, mark in self._known.items() if str(number & ~1) in names}
        for name in names:
            if name.isdigit() and int(name) not in self._known:
                svcname, _, rid = (_link(f"{self._folder}/{name}") or "").partition(" ")
                self._known[int(name)] = Mark(svcname, rid, by_stop=False)
                self._known[int(name) + 1] = Mark(svcname, rid, by_stop=True)
        since = _link(f"{self._folder}/{_OWNER}") if self._folder else None
        self._since_ticks = int(since or 0) if since is not None or not self._known else ticks_now()
        return bool(self._known)

    def of(self, pid: int) -> Optional[Mark]:
        """Return the tag in a process's timer slack, None if it has none; call `reload` first."""
        try:
            mark = self._known.get(int(Path(f"/proc/{pid}/timerslack_ns").read_bytes()))
        except (OSError, ValueError):
            return None  # the process has exited, or access is denied
        if mark is None:
            return None
        drawn = self._drawn.get(f"{mark.svcname} {mark.rid}")
        is_of_login = drawn is None or _session_of(str(pid)) in drawn.sessions
        return mark if is_of_login or self._is_believed(pid) else None

    def told(self, pid: int, environment: Sequence[bytes], top: str = "") -> Optional[Mark]:
        """Return the tag in the environment of a process; call `reload` first."""
        if f"{ROOT_MARK}={top or self._root}".encode() not in environment:
            return None
        values = dict(line.split(b"=", 1) for line in environment if b"=" in line)
        names = (SERVICE_MARK, RESOURCE_MARK, ACTION_MARK, START_MARK)
        svcname, rid, verb, word = (
            values.get(name.encode(), b"").decode(errors="surrogateescape") for name in names
        )
        owners = (drawn for owner, drawn in self._drawn.items() if owner.startswith(f"{svcname} "))
        is_known = bool(word) and any(drawn.word == word for drawn in owners)
        if not svcname or not (is_known or self._is_believed(pid)):
            return None
        return Mark(svcname, rid, verb == STOP_ACTION)

    def is_of(self, pid: int, svcname: str, rid: Optional[str]) -> bool:
        """Tell whether either tag shows that the service's start created a process; `reload` first."""
        if _is_started(self.of(pid), svcname, rid):
            return True
        environment = bytes_of(f"/proc/{pid}/environ")  # empty if the process has exited
        is_named = f"{SERVICE_MARK}={svcname}\0".encode(errors="surrogateescape") in environment
        return is_named and _is_started(self.told(pid, environment.split(b"\0")), svcname, rid)

    def _is_believed(self, pid: int) -> bool:
        """Tell whether a tag needs no proof: its process runs as root or as us, or predates tokens."""
        process = look_at(pid)
        if process is None or process.started_ticks < self._since_ticks:
            return True
        status = bytes_of(f"/proc/{pid}/status")
        return not status or any(b"\nUid:\t%d\t" % uid in status for uid in (0, os.getuid()))


def started_by(runtime: str, svcname: str, rid: Optional[str] = None) -> Tuple[Process, ...]:
    """Return the living processes that a start created, even daemonised ones, sorted by pid.

    Excluded are the node's helpers, our own programs, and our ancestors.
    """
    marks = Marks(runtime)
    marks.learn()
    processes = list_processes()
    found = [each for each in processes.values() if each.lives and marks.is_of(each.pid, svcname, rid)]
    spared = with_ancestors(os.getpid()) | node_helpers(processes) if found else frozenset()
    found = [each for each in found if each.pid not in spared and not _is_ours(each.pid)]
    return tuple(sorted(found, key=lambda each: each.pid))


def node_helpers(processes: Processes) -> FrozenSet[int]:
    """Return the helpers that serve the whole node, with their descendants; they inherit any tag."""
    found = [pid for pid, each in processes.items() if each.name in _NODE_HELPERS]
    for parent in found:  # the list grows during the loop
        found += [pid for pid, each in processes.items() if each.parent == parent and pid not in found]
    return frozenset(found)


def is_unreaped(runtime: str, svcname: str, rid: str) -> bool:
    """Tell whether a launcher's process stays a zombie because process 1 does not reap it."""

    def dead() -> Set[int]:
        marks = Marks(runtime)
        marks.learn()
        orphans = [each.pid for each in list_processes().values() if each.parent == 1 and not each.lives]
        return {pid for pid in orphans if _is_started(marks.of(pid), svcname, rid)}

    found = dead()
    if found:
        time.sleep(REAPED_WITHIN_S)
    return bool(found & dead())


def _is_ours(pid: int) -> bool:
    words = command_line(pid)
    return not words or is_ours(words)  # no command line: the process has exited


def began_by(runtime: str) -> Dict[str, Set[str]]:
    """Return, for each service, the resources whose start has left a living process."""
    marks = Marks(runtime)
    found: Dict[str, Set[str]] = {}
    for pid in all_pids() if marks.learn() else ():
        mark = marks.of(pid)
        if mark is not None and not mark.by_stop:
            found.setdefault(mark.svcname, set()).add(mark.rid)
    return found


def _is_started(mark: Optional[Mark], svcname: str, rid: Optional[str]) -> bool:
    return mark is not None and not mark.by_stop and mark.svcname == svcname and rid in (None, mark.rid)
