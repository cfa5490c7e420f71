"""Which program does a slow start or stop wait for, and how can it be ended?

The worker's name says whose action it runs. It waits for its child, or for a process that it has told to end.
An action whose program is ended treats that as a failure, and continues with the next resource.

Reading a process's command line may hang with that process, so a separate thread does it.

Runs in: threads of its own, for the control threads and for the monitor.
"""

from __future__ import annotations

import contextlib
import logging
import signal
import threading
from typing import Callable, Dict, Iterator, List, Mapping, NamedTuple, Optional, Tuple

from opensvc_hb.core.config import Service
from opensvc_hb.core.instance import RunningAction
from opensvc_hb.core.node_state import NodeState
from opensvc_hb.core.states import ActionVerb
from opensvc_hb.linux.ending import ended_within, program_in
from opensvc_hb.linux.kernel_files import names_in, text_of
from opensvc_hb.linux.lasting_mark import Marks
from opensvc_hb.linux.processes import Process, Processes, list_processes, signal_process, with_descendants
from opensvc_hb.ownership import RESOURCE_MARK, ROOT_MARK, SERVICE_MARK
from opensvc_hb.paths import Root

log = logging.getLogger("actions")

# An action that runs longer than this, or than half of its limit if that is shorter, raises an alarm.
LONG_S = 60.0
LOOK_S = 0.5
GRACE_S = 5.0  # between SIGTERM and SIGKILL
_LOOKING = threading.Lock()  # held by the thread that scans the processes
_NAME_BYTES = 15
_READ_BYTES = 1 << 20
_VERBS = (ActionVerb.START, ActionVerb.STOP)


class Tool(NamedTuple):
    """The program that an action waits for."""

    process: Process
    command: str
    rid: str  # the resource that the program starts or stops; "" if unknown

    @property
    def words(self) -> str:
        """The program as shown to users: `/srv/web/launcher (app#1, process 123)`."""
        whose = f"{self.rid}, " if self.rid else ""
        return f"{self.command} ({whose}process {self.process.pid})"


def long_actions(state: NodeState, now: float) -> Iterator[Tuple[str, Service, RunningAction, float]]:
    """Yield each start or stop that takes unusually long: hb name, service, action, and its time limit."""
    for name, instance in state.instances.items():
        service, action = state.config.services.get(name), instance.action
        if service is not None and action is not None and action.verb in _VERBS:
            limit_s = service.start_limit_s if action.verb is ActionVerb.START else service.stop_limit_s
            if now - action.since >= min(LONG_S, limit_s / 2):
                yield name, service, action, limit_s


def long_work(root: Root, state: Optional[NodeState], now: float) -> Mapping[str, str]:
    """Return, by hb name, which program each long action waits for, if that is known."""
    asked = [] if state is None else list(long_actions(state, now))
    found: Dict[str, str] = {}

    def look() -> None:
        if not _LOOKING.acquire(blocking=False):
            return  # the last scan still hangs, and this one would too
        try:
            processes = list_processes()
            for name, service, action, _ in asked:
                tool = tool_of(root, service.svcname, action.verb.value, processes)
                if tool is not None:
                    found[name] = tool.words
        finally:
            _LOOKING.release()

    if asked:
        thread = threading.Thread(target=look, name="look at work", daemon=True)
        thread.start()
        thread.join(LOOK_S)
    return dict(found)


def tool_of(root: Root, svcname: str, verb: str, processes: Processes) -> Optional[Tool]:
    """Return the program that a service's action waits for, None for none."""
    worker = f"{verb}:{svcname}".encode()[:_NAME_BYTES].decode(errors="replace")
    wanted = {f"{SERVICE_MARK}={svcname}", f"{ROOT_MARK}={root.top}"}
    workers = [process.pid for process in processes.values() if process.name == worker]
    children = [process for process in processes.values() if process.parent in workers]
    awaited = [
        processes[pid] for worker_pid in workers for pid in _awaited_by(worker_pid) if pid in processes
    ]
    lasting = Marks(str(root.run))
    lasting.learn()
    for process in (*children, *awaited):
        if not process.lives:
            continue
        marks = _words(process.pid, "environ")
        mark = lasting.of(process.pid)
        if wanted <= set(marks) or (mark is not None and mark.svcname == svcname):
            rid = next((mark.partition("=")[2] for mark in marks if mark.startswith(f"{RESOURCE_MARK}=")), "")
            return Tool(process, program_in(_words(process.pid, "cmdline")) or process.name, rid)
    return None


def _awaited_by(pid: int) -> List[int]:
    """Return the pids that a process waits for through pidfds."""
    # Source: proc(5), /proc/PID/fdinfo of a file descriptor of pidfd_open(2).
    folder = f"/proc/{pid}/fdinfo"
    lines = (line for name in names_in(folder) for line in text_of(f"{folder}/{name}").splitlines())
    return [int(line[4:]) for line in lines if line.startswith("Pid:")]


def end_tool(root: Root, svcname: str, verb: str, otherwise: Callable[[], None]) -> None:
    """Kill the program that an action waits for, with everything it started; the action continues."""

    # `fallback`: called if the action waits for no program.
    def end() -> None:
        processes = list_processes()
        tool = tool_of(root, svcname, verb, processes)
        if tool is None:
            otherwise()
            return
        log.warning("%s: an operator ends %s", svcname, tool.words)
        tree = [processes[pid] for pid in with_descendants([tool.process.pid], processes)]
        for process in tree:
            signal_process(process, signal.SIGTERM)
        with contextlib.suppress(OSError):
            ended_within(tool.process.pid, GRACE_S)
        for process in tree:
            signal_process(process, signal.SIGKILL)

    threading.Thread(target=end, name="end a tool", daemon=True).start()


def _words(pid: int, file: str) -> List[str]:
    try:
        with open(f"/proc/{pid}/{file}", "rb", buffering=0) as opened:  # noqa: PTH123  # of many processes
            return opened.read(_READ_BYTES).decode(errors="replace").split("\0")
    except OSError:
        return []
