"""Resources probed in one thread each: results in order, time limits, and failures that stay isolated."""

import threading

from opensvc_hb.agent.support import probe_threads
from opensvc_hb.agent.support.parallel import TaskResult
from opensvc_hb.agent.support.probe_threads import run_in_threads
from tests.waiting import LIMIT_S


def test_threaded_probe_results_come_in_task_order():
    first_may_end = threading.Event()

    def slow():
        assert first_may_end.wait(LIMIT_S)
        return "slow"

    def quick():
        first_may_end.set()
        return "quick"

    assert run_in_threads([slow, quick], LIMIT_S) == [TaskResult(value="slow"), TaskResult(value="quick")]


def test_number_of_concurrent_probes_is_limited(monkeypatch):
    monkeypatch.setattr(probe_threads, "MAX_THREADS", 2)
    running = threading.Semaphore(2)

    def task():
        assert running.acquire(blocking=False), "more than two at once"
        running.release()
        return 1

    assert [answer.value for answer in run_in_threads([task] * 20, LIMIT_S)] == [1] * 20


def test_task_exception_is_reported_with_reason():
    def breaks():
        raise KeyError("fs#1")

    def leaves():
        raise SystemExit(3)

    broken, left, well = run_in_threads([breaks, leaves, lambda: 1], LIMIT_S)
    assert broken.problem == "'fs#1' is missing"
    assert "in breaks" in broken.trace
    assert left.problem == "it exits with 3"
    assert well == TaskResult(value=1)


def test_hung_probe_thread_is_abandoned_after_its_timeout():
    hung = threading.Event()

    def hangs():
        hung.wait()

    try:
        late, well = run_in_threads([hangs, lambda: 1], 0.05)
        assert late == TaskResult(problem="no answer within 0.05 s")
        assert well == TaskResult(value=1)
    finally:
        hung.set()
