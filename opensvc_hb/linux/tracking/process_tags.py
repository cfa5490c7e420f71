"""Finds the service of a process, although anybody can start one that looks like a service's.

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

import contextlib
import functools
import os
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.linux.kernel_files import all_pids, bytes_of, command_line, names_in, text_of, write_to
from opensvc_hb.linux.process import table
from opensvc_hb.linux.process.table import Process, Processes, list_processes, read_pid
from opensvc_hb.linux.process.terminate import is_our_cmd
from opensvc_hb.linux.readings import is_sharing, shared
from opensvc_hb.node import ownership
from opensvc_hb.node.ownership import ACTION_TAG, RESOURCE_TAG, ROOT_TAG, SERVICE_TAG, TOKEN_TAG

# This folder in the runtime directory has two symlinks for each process tag: one from the tag's number to
# `SERVICE RESOURCE`, and one from `=SERVICE RESOURCE` to the encoded `_TagAlloc`.
FOLDER = "marks"
# Owner links start with this. The link named just "=" holds the time since which tokens are required.
_OWNER_PREFIX = "="
# Tag numbers come in pairs: the even one marks a start's processes, the odd one a stop's.
_FIRST_TAG_NUMBER = 10_000
_TAG_PAIR_COUNT = 20_000
_TAG_CLAIM_ATTEMPTS = 200
REAPED_WITHIN_S = 0.5  # a working init process reaps a zombie well within this time
_DEFAULT_SLACK_NS = 50_000
_NODE_HELPERS = ("aardvark-dns", "tmux: server", "rpc.statd")  # daemons that serve the whole node


class ProcessTag(NamedTuple):
    """The service, resource and action that a process is tagged with."""

    svcname: str
    rid: str
    by_stop: bool


class _TagAlloc(NamedTuple):
    """A resource's random tag: the even number of a pair, a token, and the login sessions using it."""

    number: int
    token: str
    sessions: frozenset[str]


_current_tag = 0  # the tag number that this process's children get; 0 for none
# The tags that this action has just allocated, by link path. No older process can have these tags.
_new_tags: dict[str, _TagAlloc] = {}


def set_tag(runtime: str, svcname: str, verb: str, rid: str = "") -> str:
    """Tag the processes that this thread starts from now on; return their secret token, or ""."""
    global _current_tag  # noqa: PLW0603  # the tag is process-wide, like the environment
    tag_dir = f"{runtime}/{FOLDER}"
    owner_key = f"{svcname} {rid}"
    path = f"{tag_dir}/{_OWNER_PREFIX}{owner_key}"
    allocation = _new_tags.get(path)
    if allocation is None:
        stored_alloc = _read_alloc(path)
        allocation = _allocate_tag(tag_dir, owner_key, stored_alloc)
        if stored_alloc is None and allocation is not None:
            _new_tags[path] = allocation
    tag_number = allocation.number + (verb == ownership.STOP_ACTION) if allocation is not None else 0
    if tag_number != _current_tag:
        _current_tag = tag_number
        _write_timer_slack("self", _current_tag)
    return allocation.token if allocation is not None else ""


def has_tag(runtime: str, svcname: str, rid: str) -> bool:
    """Tell whether an action of ours has run a program of this resource since the node booted."""
    return _read_alloc(f"{runtime}/{FOLDER}/{_OWNER_PREFIX}{svcname} {rid}") is not None


def tag_variables(runtime_dir: str, svcname: str, rid: str) -> dict[str, str]:
    return {**ownership.action_tags(_root_dir_of(runtime_dir), svcname, "start"), RESOURCE_TAG: rid}


@functools.cache
def _root_dir_of(runtime_dir: str) -> Path:
    return Path(runtime_dir).parents[1]


def stop_tagging() -> None:
    global _current_tag  # noqa: PLW0603  # the tag is process-wide
    _current_tag = 0
    _new_tags.clear()
    _write_timer_slack("self", 0)


def reset_timer_slack() -> None:
    """Reset this process's timer slack to the default, which removes any inherited tag."""
    _write_timer_slack("self", _DEFAULT_SLACK_NS)


def tag_child(pid: int) -> None:
    """Tag a new child explicitly if this process is real-time, and so has no timer slack to inherit."""
    if _current_tag and os.sched_getscheduler(0) not in (os.SCHED_OTHER, os.SCHED_BATCH, os.SCHED_IDLE):
        _write_timer_slack(str(pid), _current_tag)


def forget(runtime: str, svcname: str, rids: Iterable[str], unless: Callable[[], bool] = bool) -> None:
    """Forget a service's old tags, so that its next start gets new ones; not if `unless` returns True."""
    tag_dir = f"{runtime}/{FOLDER}"
    paths = [f"{tag_dir}/{_OWNER_PREFIX}{svcname} {rid}" for rid in ("", *rids)]
    stale_allocations = {}
    for path in paths:
        allocation = None if path in _new_tags else _read_alloc(path)
        if allocation:
            stale_allocations[path] = allocation
    if stale_allocations and not unless():
        for path, allocation in stale_allocations.items():
            with contextlib.suppress(OSError):
                os.unlink(f"{tag_dir}/{allocation.number}")  # noqa: PTH108  # faster than pathlib
                os.unlink(path)  # noqa: PTH108


def _allocate_tag(tag_dir: str, owner_key: str, allocation: _TagAlloc | None) -> _TagAlloc | None:
    """Return a resource's existing allocation `allocation`, or a new one; None if that is impossible."""
    path = f"{tag_dir}/{_OWNER_PREFIX}{owner_key}"
    session = _own_session()
    try:
        if allocation is None:
            _create_tag_folder(tag_dir)
            number = _claim_tag_number(tag_dir, owner_key)
            allocation = _TagAlloc(number, os.urandom(16).hex(), frozenset((session,))) if number else None
            if allocation is not None:
                os.symlink(_encode_allocation(allocation), path)  # noqa: PTH211
        elif session not in allocation.sessions:
            allocation = allocation._replace(sessions=allocation.sessions | {session})
            os.symlink(_encode_allocation(allocation), f"{path}.{os.getpid()}")  # noqa: PTH211
            os.rename(f"{path}.{os.getpid()}", path)  # noqa: PTH104
    except FileExistsError:  # another process has just allocated a tag
        return _read_alloc(path)
    except OSError:
        return None
    return allocation


def _encode_allocation(allocation: _TagAlloc) -> str:
    return f"{allocation.number} {allocation.token} {','.join(sorted(allocation.sessions))}"


def _create_tag_folder(folder: str) -> None:
    """Create the folder of tags for root only, and record from when on processes need a token."""
    if _read_link(f"{folder}/{_OWNER_PREFIX}") is None:
        is_new = not os.path.isdir(folder)  # noqa: PTH112
        os.makedirs(folder, exist_ok=True)  # noqa: PTH103
        os.chmod(folder, 0o700)  # noqa: PTH101
        with contextlib.suppress(FileExistsError):
            os.symlink("0" if is_new else str(table.ticks_now()), f"{folder}/{_OWNER_PREFIX}")  # noqa: PTH211


def _claim_tag_number(tag_dir: str, owner_key: str) -> int:
    for _ in range(_TAG_CLAIM_ATTEMPTS):
        tag_number = _FIRST_TAG_NUMBER + 2 * (int.from_bytes(os.urandom(4), "big") % _TAG_PAIR_COUNT)
        with contextlib.suppress(FileExistsError):
            os.symlink(owner_key, f"{tag_dir}/{tag_number}")  # noqa: PTH211
            return tag_number
    return 0


def _read_alloc(path: str) -> _TagAlloc | None:
    return _decode_allocation(_read_link(path))


def _decode_allocation(link_target: str | None) -> _TagAlloc | None:
    number, _, token_and_sessions = (link_target or "").partition(" ")
    token, _, sessions = token_and_sessions.partition(" ")
    return _TagAlloc(int(number), token, frozenset(sessions.split(","))) if number.isdigit() else None


def _read_link(path: str) -> str | None:
    try:
        return os.readlink(path)  # noqa: PTH115  # the target is data, not a path
    except OSError:
        return None


def _session_of(pid: str) -> str:
    """Return the login session of a process, "" if the kernel does not report it."""
    return text_of(f"/proc/{pid}/sessionid")


@functools.cache
def _own_session() -> str:
    """Return this process's login session; cached, because it never changes, even in a fork."""
    return _session_of("self")


def _write_timer_slack(pid: str, tag_number: int) -> None:
    with contextlib.suppress(OSError):  # no permission without root, or the process has exited
        write_to(f"/proc/{pid}/timerslack_ns", b"%d" % tag_number)


class TagReader:
    """Reads the tags of processes; a link is read when it is first needed, because there may be thousands."""

    def __init__(self, runtime: str) -> None:
        self._folder = f"{runtime}/{FOLDER}" if runtime else ""
        self._root_dir = str(_root_dir_of(runtime)) if runtime.count("/") > 1 else ""
        self._link_targets: dict[str, str | None] = {}
        self._link_names: list[str] = []
        self._has_tags = False
        self._tokens_since = 0

    def reload(self) -> bool:
        """Forget the links that were read; tell whether any process may have a tag."""
        self._link_targets = {}
        self._link_names = []
        ticks = self._link_target(_OWNER_PREFIX)
        self._has_tags = ticks is not None or bool(names_in(self._folder))
        self._tokens_since = int(ticks or 0) if ticks is not None or not self._has_tags else table.ticks_now()
        return self._has_tags

    def _link_target(self, name: str) -> str | None:
        if name not in self._link_targets:
            self._link_targets[name] = _read_link(f"{self._folder}/{name}") if self._folder else None
        return self._link_targets[name]

    def from_timer_slack(self, pid: int) -> ProcessTag | None:
        """Return the tag in a process's timer slack, None if it has none; call `reload` first."""
        # The file is empty if the process has exited, or if access is denied.
        slack_ns = int(bytes_of(f"/proc/{pid}/timerslack_ns") or 0) if self._has_tags else 0
        owner_key = self._link_target(str(slack_ns & ~1))
        if owner_key is None:
            return None
        svcname, _, rid = owner_key.partition(" ")
        allocation = _decode_allocation(self._link_target(f"{_OWNER_PREFIX}{owner_key}"))
        same_session = allocation is None or _session_of(str(pid)) in allocation.sessions
        tag = ProcessTag(svcname, rid, by_stop=bool(slack_ns & 1))
        return tag if same_session or self._is_trusted_pid(pid) else None

    def from_environment(self, pid: int, environment: Sequence[bytes], top: str = "") -> ProcessTag | None:
        """Return the tag in the environment of a process; call `reload` first."""
        if f"{ROOT_TAG}={top or self._root_dir}".encode() not in environment:
            return None
        env_vars = dict(line.split(b"=", 1) for line in environment if b"=" in line)
        tag_names = (SERVICE_TAG, RESOURCE_TAG, ACTION_TAG, TOKEN_TAG)
        svcname, rid, verb, token = (
            env_vars.get(name.encode(), b"").decode(errors="surrogateescape") for name in tag_names
        )
        is_genuine = self._is_trusted_pid(pid) or (token and token in self._tokens_of(svcname))
        return ProcessTag(svcname, rid, verb == ownership.STOP_ACTION) if svcname and is_genuine else None

    def _tokens_of(self, svcname: str) -> Iterator[str]:
        self._link_names = self._link_names or names_in(self._folder)
        names = (name for name in self._link_names if name.startswith(f"{_OWNER_PREFIX}{svcname} "))
        for name in names:
            allocation = _decode_allocation(self._link_target(name))
            if allocation:
                yield allocation.token

    def belongs_to(self, pid: int, svcname: str, rid: str | None) -> bool:
        """Tell whether either tag shows that the service's start created a process; `reload` first."""
        if _is_start_tag(self.from_timer_slack(pid), svcname, rid):
            return True
        environment = bytes_of(f"/proc/{pid}/environ")  # empty if the process has exited
        has_tag = f"{SERVICE_TAG}={svcname}\0".encode(errors="surrogateescape") in environment
        return has_tag and _is_start_tag(self.from_environment(pid, environment.split(b"\0")), svcname, rid)

    def _is_trusted_pid(self, pid: int) -> bool:
        """Tell whether a tag needs no proof: its process runs as root or as us, or predates tokens."""
        process = read_pid(pid)
        if process is None or process.started_ticks < self._tokens_since:
            return True
        status_bytes = bytes_of(f"/proc/{pid}/status")
        return not status_bytes or any(b"\nUid:\t%d\t" % uid in status_bytes for uid in (0, os.getuid()))


def started_by(runtime: str, svcname: str, rid: str | None = None) -> tuple[Process, ...]:
    """Return the living processes that a start created, even daemonised ones, sorted by pid.

    Excluded are the node's helpers, our own programs, and our ancestors.
    """
    reader = TagReader(runtime)
    reader.reload()
    seen = _tagged_processes(runtime).get(svcname, ()) if is_sharing() else ()
    still_running = [it for it in seen if read_pid(it.pid) == it and reader.belongs_to(it.pid, svcname, rid)]
    if still_running:
        return tuple(still_running)
    if not any(reader.belongs_to(pid, svcname, rid) for pid in all_pids()):
        return ()  # the usual case needs no process table, which takes longer to read
    processes = list_processes()
    tagged = [proc for proc in processes.values() if proc.alive and reader.belongs_to(proc.pid, svcname, rid)]
    return _without_spared(tagged, processes)


@shared
def _tagged_processes(runtime: str) -> dict[str, list[Process]]:
    """Return the living processes of all services, by svcname."""
    reader = TagReader(runtime)
    reader.reload()
    processes = table.list_user_processes()
    svcnames = {}
    for process in processes.values():
        tag = reader.from_timer_slack(process.pid)
        tag = tag or reader.from_environment(
            process.pid, bytes_of(f"/proc/{process.pid}/environ").split(b"\0")
        )
        if tag is not None and process.alive:
            svcnames[process] = tag.svcname
    by_svcname: dict[str, list[Process]] = {}
    for process in _without_spared(list(svcnames), processes):
        by_svcname.setdefault(svcnames[process], []).append(process)
    return by_svcname


def _without_spared(tagged: list[Process], processes: Processes) -> tuple[Process, ...]:
    spared_pids = table.with_ancestors(os.getpid()) | node_helpers(processes) if tagged else frozenset()
    tagged = [proc for proc in tagged if proc.pid not in spared_pids and not _is_ours_or_gone(proc.pid)]
    return tuple(sorted(tagged, key=lambda proc: proc.pid))


def node_helpers(processes: Processes) -> frozenset[int]:
    """Return the helpers that serve the whole node, with their descendants; they inherit any tag."""
    helper_pids = (pid for pid, process in processes.items() if process.name in _NODE_HELPERS)
    return frozenset(table.with_descendants(helper_pids, processes))


def is_unreaped(runtime_dir: str, svcname: str, rid: str) -> bool:
    """Tell whether a launcher's process stays a zombie because process 1 does not reap it."""

    def find_zombies() -> set[int]:
        tag_reader = TagReader(runtime_dir)
        tag_reader.reload()
        processes = list_processes().values()
        zombies = [process.pid for process in processes if process.parent == 1 and not process.alive]
        return {pid for pid in zombies if _is_start_tag(tag_reader.from_timer_slack(pid), svcname, rid)}

    zombie_pids = find_zombies()
    if zombie_pids:
        time.sleep(REAPED_WITHIN_S)
    return bool(zombie_pids & find_zombies())


def _is_ours_or_gone(pid: int) -> bool:
    argv = command_line(pid)
    if argv:
        return is_our_cmd(argv)
    # During an exec, a process has no command line either, but it has a program.
    return _read_link(f"/proc/{pid}/exe") is None


def tags_of_starts(runtime_dir: str) -> Iterator[tuple[int, ProcessTag]]:
    """Yield each living process that a start has left, with its tag."""
    tag_reader = TagReader(runtime_dir)
    if tag_reader.reload():
        for pid in all_pids():
            tag = tag_reader.from_timer_slack(pid)
            if tag is not None and not tag.by_stop:
                yield pid, tag


def _is_start_tag(tag: ProcessTag | None, svcname: str, rid: str | None) -> bool:
    return tag is not None and not tag.by_stop and tag.svcname == svcname and rid in (None, tag.rid)
