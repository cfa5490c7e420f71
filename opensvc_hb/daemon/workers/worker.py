"""A worker is a thread with a name, a trigger, a function, and a greatest age of its result.

It starts with the daemon, so it needs nothing that a sick node may lack later. Its function may raise or
hang: the error is logged and the round is repeated, and `health` lets the verdict report both. Nobody polls a
worker. To add one, write a subclass, list it in `daemon/components`, and say in `daemon/alarms/sources`
what users lose without it.

Runs in: `step`, `work`, `discard`, `finish`, `pause` and the tasks in the worker's thread; the rest in any.
"""

import logging
import threading
from collections import deque
from collections.abc import Callable

from opensvc_hb.daemon.workers.health import RELAPSE_GAP_S, Failure, WorkerHealth
from opensvc_hb.daemon.workers.triggers import Readable, Trigger
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.wakeup import Wakeup

log = logging.getLogger("daemon")

# Most rounds take milliseconds, so no load makes them this late. A worker that waits for programs adds their
# time limits.
AGE_MAX_S = 60.0
QUERIES_AGE_MAX_S = 300.0  # for a round that asks the agent, systemd or an engine about many services
RETRY_FIRST_S = 0.05  # the pause after an error; it doubles with each further one


class Worker:
    """A thread that calls `work` at its start, when its trigger fires, and when the last round asked for."""

    first_wait_s = 0.0  # the delay of the first round
    retry_max_s = 5.0  # the longest pause after an error
    close_wait_s = 0.0  # the default time for which `close` waits for the thread, which may hang

    def __init__(self, name: str, trigger: Trigger | None = None, age_max_s: float = AGE_MAX_S) -> None:
        self.name = name
        self.age_max_s = age_max_s  # the time after which the result of a round or a task is late
        self._trigger = trigger or Wakeup()
        self._submitted: deque[Callable[[], None]] = deque()
        self._busy_since: float | None = None
        self._failure = Failure()
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def work(self) -> float | None:
        """Do one round; return the seconds until the next one, or None to wait for the trigger.

        A round that raises is repeated, so it must forget what is due only when that is done.
        """
        return None

    def discard(self) -> None:
        """Drop what a failed round has made doubtful."""

    def finish(self) -> None:
        """Do what must follow the last round."""

    def step(self) -> float | None:
        """Run the submitted tasks and one round, as the thread does whenever it wakes up."""
        self._run_tasks()
        self._busy_since = boottime()
        return None if self.is_closing else self.work()

    def start(self) -> None:
        self._thread.start()

    def wake(self) -> None:
        """Request a round. Never blocks, and may be called in a signal handler."""
        self._trigger.notify()

    def submit(self, task: Callable[[], None]) -> None:
        """Request a round like `wake`, and have a task run once before that round."""
        self._submitted.append(task)
        self._trigger.notify()

    def close(self, limit_s: float | None = None) -> None:
        self._closing.set()
        self._trigger.notify()
        if self._thread.is_alive():
            self._thread.join(self.close_wait_s if limit_s is None else limit_s)

    def pause(self, seconds: float) -> None:
        """Rest inside a round, unless the worker is closed. A worker that rests is not late."""
        if seconds > 0:
            self._busy_since = None
            self._closing.wait(seconds)
            self._busy_since = boottime()

    @property
    def is_closing(self) -> bool:
        return self._closing.is_set()

    @property
    def has_tasks(self) -> bool:
        return bool(self._submitted)

    @property
    def health(self) -> WorkerHealth:
        return WorkerHealth(self.name, self.age_max_s, self._busy_since, self._failure)

    def _run(self) -> None:
        wait_s: float | None = self.first_wait_s
        retry_s = RETRY_FIRST_S
        while not self.is_closing:
            try:
                wait_s = self._wait_and_work(wait_s)
            except Exception as error:  # no error may end a worker
                self._note_failure(error)
                self._run_task(self.discard)
                self.pause(retry_s)  # not by the trigger: a broken descriptor stays readable
                retry_s = min(2 * retry_s, self.retry_max_s)
                wait_s = 0.0
            else:
                self._note_success()
                retry_s = RETRY_FIRST_S
        self._run_tasks()
        self._run_task(self.finish)
        if isinstance(self._trigger, Readable):
            self._trigger.close()

    def _wait_and_work(self, wait_s: float | None) -> float | None:
        self._busy_since = None
        self._trigger.wait(wait_s)
        return self.step()

    def _run_tasks(self) -> None:
        while self._submitted:
            self._run_task(self._submitted.popleft())

    def _run_task(self, task: Callable[[], None]) -> None:
        self._busy_since = boottime()
        try:
            task()
        except Exception as error:  # one task must not delay the others
            self._note_failure(error)

    def _note_failure(self, error: Exception) -> None:
        former = self._failure
        self._failure = former.followed_by(error, boottime())
        if self._failure.reason != former.reason or self._failure.at > former.at + RELAPSE_GAP_S:
            trace = None if isinstance(error, OSError) else error
            log.error("the thread %s fails, and goes on: %s", self.name, self._failure.reason, exc_info=trace)

    def _note_success(self) -> None:
        if self._failure.since is not None:
            self._failure = self._failure._replace(since=None)
            if not self._failure.relapses:
                log.info("the thread %s works again", self.name)
