"""Names the program for which a slow start or stop waits, and how it can be ended.

The worker's name says whose action it runs. It waits for its child, or for a process that it has told to end.
An action whose program is ended treats that as a failure, and continues with the next resource.

Reading a process's command line may hang with that process, so a separate thread does it.

Runs in: the worker `slow-actions`; `kill_awaited_program` as an errand.
"""

import contextlib
import logging
import signal
import threading
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.instance import RunningAction
from opensvc_hb.core.model.node_state import NodeState
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.linux.kernel_files import bytes_of, names_in, text_of
from opensvc_hb.linux.process.table import (
    Process,
    Processes,
    list_processes,
    signal_process,
    with_descendants,
)
from opensvc_hb.linux.process.terminate import ended_within, program_name
from opensvc_hb.linux.tracking.process_tags import TagReader
from opensvc_hb.node.ownership import RESOURCE_TAG, ROOT_TAG, SERVICE_TAG
from opensvc_hb.node.paths import Root

log = logging.getLogger("actions")

# An action that runs longer than this, or than half of its limit if that is shorter, raises an alarm.
SLOW_ACTION_S = 60.0
PROC_SCAN_TIMEOUT_S = 0.5
QUERY_S = 0.5
KILL_GRACE_S = 5.0  # between SIGTERM and SIGKILL
_PROCESS_NAME_BYTES = 15
_VERBS = (ActionVerb.START, ActionVerb.STOP)


class SlowProgram(NamedTuple):
    """The program that an action waits for."""

    process: Process
    command: str
    rid: str  # the resource that the program starts or stops; "" if unknown

    @property
    def text(self) -> str:
        """The program as shown to users: `/srv/web/launcher (app#1, process 123)`."""
        rid_text = f"{self.rid}, " if self.rid else ""
        return f"{self.command} ({rid_text}process {self.process.pid})"


def long_actions(state: NodeState, now: float) -> Iterator[tuple[str, Service, RunningAction, float]]:
    """Yield each start or stop that takes unusually long: hb name, service, action, and its time limit."""
    for name, instance in state.instances.items():
        service = state.config.services.get(name)
        action = instance.action
        if service is not None and action is not None and action.verb in _VERBS and not action.awaited_child:
            stop_limit_s = service.planned_stop_limit_s if action.copies_to else service.stop_limit_s
            limit_s = service.start_limit_s if action.verb is ActionVerb.START else stop_limit_s
            if now - action.started_at >= min(SLOW_ACTION_S, limit_s / 2):
                yield name, service, action, limit_s


class AwaitedPrograms(Worker):
    """The worker that looks at the processes, whenever somebody asks during a long action."""

    def __init__(self, root: Root) -> None:
        super().__init__("slow-actions")
        self._root = root
        self._actions: list[tuple[str, Service, RunningAction, float]] = []
        self._programs: Mapping[str, str] = {}
        self._has_scanned = threading.Event()

    def find(self, state: NodeState | None, now: float) -> Mapping[str, str]:
        """Return, by hb name, which program each long action waits for, if a short wait finds that out."""
        self._actions = [] if state is None else list(long_actions(state, now))
        if not self._actions:
            return {}
        self._has_scanned.clear()
        self.wake()
        return self._programs if self._has_scanned.wait(PROC_SCAN_TIMEOUT_S) else {}

    def work(self) -> None:
        actions = self._actions
        if not actions:
            return
        processes = list_processes()
        programs = {}
        for name, service, action, _ in actions:
            program = awaited_program(self._root, service.svcname, action.verb.value, processes)
            if program is not None:
                programs[name] = program.text
        self._programs = programs
        self._has_scanned.set()


def awaited_program(root: Root, svcname: str, verb: str, processes: Processes) -> SlowProgram | None:
    """Return the program that a service's action waits for, None for none."""
    worker_name = f"{verb}:{svcname}".encode()[:_PROCESS_NAME_BYTES].decode(errors="replace")
    expected_tags = {f"{SERVICE_TAG}={svcname}", f"{ROOT_TAG}={root.top}"}
    worker_pids = [process.pid for process in processes.values() if process.name == worker_name]
    children = [process for process in processes.values() if process.parent in worker_pids]
    awaited = []
    for worker_pid in worker_pids:
        awaited += [processes[pid] for pid in _pidfd_pids(worker_pid) if pid in processes]
    tag_reader = TagReader(str(root.run))
    tag_reader.reload()
    for process in (*children, *awaited):
        if not process.alive:
            continue
        environ = _proc_args(process.pid, "environ")
        tag = tag_reader.from_timer_slack(process.pid)
        if expected_tags <= set(environ) or (tag is not None and tag.svcname == svcname):
            rid = next((tag.partition("=")[2] for tag in environ if tag.startswith(f"{RESOURCE_TAG}=")), "")
            return SlowProgram(process, program_name(_proc_args(process.pid, "cmdline")) or process.name, rid)
    return None


def _pidfd_pids(pid: int) -> list[int]:
    """Return the pids that a process waits for through pidfds."""
    # Source: proc(5), /proc/PID/fdinfo of a file descriptor of pidfd_open(2).
    fdinfo_dir = f"/proc/{pid}/fdinfo"
    pids = []
    for name in names_in(fdinfo_dir):
        for line in text_of(f"{fdinfo_dir}/{name}").splitlines():
            if line.startswith("Pid:"):
                pids.append(int(line.removeprefix("Pid:")))
    return pids


def kill_awaited_program(root: Root, svcname: str, verb: str, on_no_program: Callable[[], None]) -> None:
    """Kill the program that an action waits for, with everything it started; the action continues."""
    # `on_no_program`: called if the action waits for no program.
    processes = list_processes()
    program = awaited_program(root, svcname, verb, processes)
    if program is None or _ends_by_itself(program.process):
        on_no_program()
        return
    log.warning("%s: an operator ends %s", svcname, program.text)
    process_tree = [processes[pid] for pid in with_descendants([program.process.pid], processes)]
    for process in process_tree:
        signal_process(process, signal.SIGTERM)
    with contextlib.suppress(OSError):
        ended_within(program.process.pid, KILL_GRACE_S)
    for process in process_tree:
        signal_process(process, signal.SIGKILL)


def _ends_by_itself(process: Process) -> bool:
    """Tell whether a program is only a short query, such as those of a stop that waits for a unit."""
    try:
        return ended_within(process.pid, QUERY_S)
    except ProcessLookupError:
        return True


def _proc_args(pid: int, file: str) -> list[str]:
    return bytes_of(f"/proc/{pid}/{file}").decode(errors="replace").split("\0")
