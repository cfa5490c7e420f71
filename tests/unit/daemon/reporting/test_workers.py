"""A worker survives each error, and one that fails or hangs is a finding."""

import contextlib
import errno
import queue
import random
import re
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb import daemon
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput, DaemonProblems
from opensvc_hb.daemon.alarms.sources import source_alarms
from opensvc_hb.daemon.workers import worker as worker_module
from opensvc_hb.daemon.workers.errands import Errands
from opensvc_hb.daemon.workers.health import Failure, WorkerHealth
from opensvc_hb.daemon.workers.triggers import Readable
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.linux import user_lookup
from tests.waiting import LIMIT_S, wait_for

NO_DESCRIPTOR = OSError(errno.EMFILE, "Too many open files")
ERRORS = (KeyError("x"), NO_DESCRIPTOR, OSError(errno.EAGAIN, "Try again"), MemoryError(), RuntimeError("x"))


def findings(now, *healths, step_at=None, stalled_at=None):
    state = SimpleNamespace(step_at=step_at or now, stalled_at=stalled_at)
    return list(source_alarms(AlarmInput(state, now, DaemonProblems(workers=healths, pid=7))))


def refuse_threads(monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)


class Scripted(Worker):
    """Each round hangs until the test gives it an outcome."""

    def __init__(self, trigger):
        super().__init__("hangs", trigger)
        self.outcomes = queue.Queue()
        self.entered = threading.Semaphore(0)

    def work(self):
        self.entered.release()
        error = self.outcomes.get()
        if error is not None:
            raise error
        return 0.0

    def end_round(self, error):
        self.outcomes.put(error)
        assert self.entered.acquire(timeout=LIMIT_S)


@pytest.mark.parametrize("seed", range(4))
def test_worker_reports_and_overcomes_any_series_of_faults(seed, monkeypatch):
    now = 0.0
    monkeypatch.setattr(worker_module, "boottime", lambda: now)
    monkeypatch.setattr(worker_module, "RETRY_FIRST_S", 0.0)
    worker = Scripted(Readable(tuple) if seed % 2 else None)
    worker.start()
    assert worker.entered.acquire(timeout=LIMIT_S)
    for error in random.Random(seed).choices([None, *ERRORS], k=12):
        now += 61
        assert [finding.id for finding in findings(now, worker.health)] == ["source-late"]
        worker.end_round(error)
        assert findings(now, worker.health) == []
        now += 3
        worker.end_round(error)
        assert [finding.id for finding in findings(now, worker.health)] == (["source-fails"] if error else [])
        worker.end_round(None)
        assert findings(now, worker.health) == []
    worker.close()
    worker.outcomes.put(None)
    worker.close(LIMIT_S)


def test_idle_worker_is_never_late_and_a_failed_task_delays_no_other():
    done = threading.Event()
    with contextlib.closing(Worker("idle")) as worker:
        worker.submit(lambda: 1 / 0)
        worker.submit(done.set)
        worker.start()
        assert done.wait(LIMIT_S)
        wait_for(lambda: not findings(1e12, worker.health), "it rests")


def test_pause_of_the_whole_node_makes_no_worker_late():
    health = WorkerHealth("hangs", 60.0, busy_since=100.0)
    assert findings(900.0, health, step_at=100.0) == []
    assert findings(950.0, health, stalled_at=900.0) == []
    (late,) = findings(961.0, health, stalled_at=900.0)
    assert late.is_advisory
    assert "a hung server is not noticed" in late.line


def test_error_that_keeps_returning_between_good_rounds_is_a_finding():
    failure = Failure()
    lasts = []
    for now in (0, 55, 110, 165):
        failure = failure.followed_by(KeyError("x"), now)._replace(since=None)
        lasts.append(failure.lasts(now + 54))
    assert lasts == [False, False, False, True]
    assert not failure.lasts(226)


def test_shortage_is_one_finding_for_all_workers():
    failure = Failure().followed_by(NO_DESCRIPTOR, 0.0).followed_by(NO_DESCRIPTOR, 5.0)
    (finding,) = findings(5.0, *(WorkerHealth(name, 60.0, None, failure) for name in ("hangs", "writes")))
    assert finding.facts == {"threads": "hangs, writes", "reason": "Too many open files"}


def test_errand_is_done_while_another_hangs_and_without_a_new_thread(monkeypatch):
    release = threading.Event()
    done = queue.Queue()
    with contextlib.closing(Errands()) as errands:
        errands.start()
        errands.run("slow", release.wait)
        errands.run("quick", lambda: done.put(threading.current_thread().name))
        assert done.get(timeout=LIMIT_S) == "quick"
        release.set()
        refuse_threads(monkeypatch)
        errands.run("quick", lambda: done.put(threading.current_thread().name))
        assert done.get(timeout=LIMIT_S) == "errands"


def test_order_names_its_user_without_a_new_thread(monkeypatch):
    refuse_threads(monkeypatch)
    assert user_lookup.user_name(987654) == "uid 987654"


def test_daemon_has_no_thread_loop_but_the_workers():
    paths = Path(daemon.__file__).parent.rglob("*.py")
    makers = {path.name for path in paths if re.search(r"\bThread[()]", path.read_text())}
    assert makers == {"worker.py", "errands.py", "server.py", "node_health.py"}
