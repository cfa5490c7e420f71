"""Checks that a worker is in the same state after an action as before. Only then does it take another.

A driver is any code, and may change whatever a process has. What can be put back is; a worker that cannot be
made what it was ends: that costs the next action a fork.

Put back: working directory, umask, environment, signal mask and handlers, timers, priority.

Compared: threads, descriptors and what they lead to, streams, limits, user, rights, namespaces, modules (one
may be changed on disk before the next action), and whether a process of the action may live on
(`runner/worker/leftovers`).

Runs in: a worker of the runner, in its main thread, between two actions.
"""

import contextlib
import os
import resource
import signal
import sys
import threading
import time
from pathlib import Path
from typing import Any

from opensvc_hb.linux.process.priority import set_priority
from opensvc_hb.runner.worker.leftovers import StrayProcessDetector

# A thread that has finished its work needs a moment to exit. A thread that takes longer counts as hung.
_THREAD_EXIT_WAIT_S = 0.05
_NAMESPACES = ("mnt", "net", "uts", "ipc", "user", "pid_for_children")
_RLIMITS = tuple(sorted({getattr(resource, name) for name in dir(resource) if name.startswith("RLIMIT_")}))
_SIGNALS = tuple(sorted(int(number) for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}))
_INTERVAL_TIMERS = (signal.ITIMER_REAL, signal.ITIMER_VIRTUAL, signal.ITIMER_PROF)
_FD_DIRECTORY = "/proc/self/fd"


class Baseline:
    """The state of this worker when it is idle, recorded when this object is created."""

    def __init__(self, leftover_detector: StrayProcessDetector) -> None:
        self._detector = leftover_detector
        self._nice = 0
        self._initial_env = dict(os.environb)
        self._signal_handlers = tuple(signal.getsignal(signum) for signum in _SIGNALS)
        self._has_no_handlers = all(handler in (signal.SIG_DFL, None) for handler in self._signal_handlers)
        self._signals_and_caps = _signals_and_caps()
        self._std_streams = (sys.stdin, sys.stdout, sys.stderr)
        self._fixed_attributes = _process_attributes()
        self._open_fds = _open_fds()
        self._module_count = len(sys.modules)

    def begin_action(self, svcname: str, niceness: int) -> None:
        if niceness or self._nice:  # even for the same value, because the runner may have reset it
            with contextlib.suppress(OSError):  # the kernel rate-limits this for unprivileged users
                self._nice = niceness
                set_priority(niceness)
        self._detector.begin(svcname)

    def restore(self, is_process_unchanged: bool = False, may_leave_processes: bool = False) -> bool:
        """Restore the worker's initial state as far as possible; tell whether that fully succeeded."""
        if is_process_unchanged:
            return threading.active_count() == 1 and _reap_children() and not self._detector.may_exist()
        try:
            self._reset_process()
            return (
                self._restore_signals()
                and _is_single_threaded()
                and len(sys.modules) == self._module_count
                and (sys.stdin, sys.stdout, sys.stderr) == self._std_streams
                and _reap_children()
                and _process_attributes() == self._fixed_attributes
                and _open_fds() == self._open_fds
                and (may_leave_processes or not self._detector.may_exist())
            )
        except OSError:
            return False

    def _reset_process(self) -> None:
        os.umask(0o022)
        os.chdir("/")
        if dict(os.environb) != self._initial_env:
            os.environb.clear()
            os.environb.update(self._initial_env)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        for timer in _INTERVAL_TIMERS:
            signal.setitimer(timer, 0)
        if self._nice or os.getpriority(os.PRIO_PROCESS, 0):
            self._nice = 0
            set_priority(0)

    def _restore_signals(self) -> bool:
        """Restore the signal handlers; tell whether signals and capabilities are as before."""
        if self._has_no_handlers and _signals_and_caps() == self._signals_and_caps:
            return True
        for signum, handler in zip(_SIGNALS, self._signal_handlers):
            if signal.getsignal(signum) is not handler:
                if handler is None:  # installed by a C library, so Python cannot restore it
                    return False
                signal.signal(signum, handler)
        return _signals_and_caps() == self._signals_and_caps


def _is_single_threaded() -> bool:
    if threading.active_count() == 1 and _kernel_thread_count() == 1:
        return True
    deadline = time.monotonic() + _THREAD_EXIT_WAIT_S
    for thread in threading.enumerate():
        if thread is not threading.current_thread():
            thread.join(max(0.0, deadline - time.monotonic()))
    # Python forgets a thread slightly before the kernel does. No event reports the latter, so poll.
    while _kernel_thread_count() > 1 and time.monotonic() < deadline:
        time.sleep(0.0002)
    return threading.active_count() == 1 and _kernel_thread_count() == 1


def _kernel_thread_count() -> int:
    return len(os.listdir("/proc/self/task"))  # noqa: PTH208  # only the names are needed


def _reap_children() -> bool:
    """Reap ended children; tell whether this process has no children left."""
    try:
        while os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG) is not None:
            pass
    except ChildProcessError:
        return True
    return False


def _open_fds() -> dict[str, str]:
    """Return the target of each open descriptor, except the one used for this listing."""
    target_by_fd: dict[str, str] = {}
    for name in os.listdir(_FD_DIRECTORY):  # noqa: PTH208  # only the names are needed
        with contextlib.suppress(FileNotFoundError):
            target_by_fd[name] = os.readlink(f"{_FD_DIRECTORY}/{name}")  # noqa: PTH115  # not a real path
    return target_by_fd


def _signals_and_caps() -> bytes:
    """Return the lines of /proc/self/status on signals, capabilities and processor affinity."""
    status_bytes = Path("/proc/self/status").read_bytes()
    return status_bytes[status_bytes.index(b"SigBlk:") : status_bytes.index(b"\nvoluntary_ctxt_switches:")]


def _process_attributes() -> tuple[Any, ...]:
    return (
        *(resource.getrlimit(rlimit) for rlimit in _RLIMITS),
        *(os.readlink(f"/proc/self/ns/{name}") for name in _NAMESPACES),  # noqa: PTH115  # not a real path
        os.readlink("/proc/self/root"),  # noqa: PTH115
        os.getresuid(),
        os.getresgid(),
        os.getgroups(),
        os.sched_getscheduler(0),
        Path("/proc/self/oom_score_adj").read_bytes(),
    )
