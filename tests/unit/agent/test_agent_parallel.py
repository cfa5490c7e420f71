"""Many tasks in few processes: results in order, time limits, and failures that stay isolated."""

import os
import signal
import subprocess
import sys
import threading

import pytest

from opensvc_hb.agent.support import parallel
from opensvc_hb.agent.support.parallel import run_forked
from tests.left_open import nothing_left_open
from tests.unit.guardian_site import lives
from tests.waiting import LIMIT_S, growing_limits, wait_for


@pytest.mark.slow
def test_results_of_tasks_sharing_few_worker_processes_come_in_task_order():
    answers = run_forked([lambda n=n: [n, os.getpid()] for n in range(200)], LIMIT_S, 3)
    assert [answer.value[0] for answer in answers] == list(range(200))
    pids = {answer.value[1] for answer in answers}
    assert len(pids) <= 3
    assert not any(os.path.exists(f"/proc/{pid}") for pid in pids)


def test_empty_task_list_forks_no_child():
    assert run_forked([], LIMIT_S, 3) == []


def test_task_results_larger_than_pipe_buffer_arrive_complete():
    answers = run_forked([lambda n=n: str(n) * 300_000 for n in range(4)], LIMIT_S, 1)
    assert [answer.value for answer in answers] == [str(n) * 300_000 for n in range(4)]


def test_task_that_raises_or_dies_does_not_affect_other_tasks():
    def broken():
        raise ValueError("no")

    def killed():
        os.kill(os.getpid(), signal.SIGKILL)

    answers = run_forked([broken, killed, *[lambda: 1] * 5], LIMIT_S, 1)
    assert answers[0].problem == "no"
    assert "in broken" in answers[0].trace
    assert answers[1].problem == "ended without an answer (exit status -9)"
    assert [answer.value for answer in answers[2:]] == [1] * 5


@pytest.mark.slow
def test_timeout_kills_only_the_process_group_of_the_hung_task(tmp_path):
    pid_file = tmp_path / "pid"

    def hanging():
        if os.fork() == 0:
            pid_file.write_text(str(os.getpid()))
        while True:
            signal.pause()

    for limit_s in growing_limits(0.5):
        answers = run_forked([hanging, *[lambda: 1] * 5], limit_s, 1)
        assert answers[0].problem == f"no answer within {limit_s:g} s"
        if [answer.value for answer in answers[1:]] == [1] * 5 and pid_file.exists() and pid_file.read_text():
            break
    wait_for(lambda: not lives(int(pid_file.read_text())), "the end of what the task started")


@pytest.mark.slow
def test_extra_worker_is_forked_when_all_workers_are_blocked():
    last_runs, say_so = os.pipe()

    def waiting():
        return os.read(last_runs, 1).decode()

    def last():
        os.write(say_so, b"x" * 7)
        return "last"

    answers = run_forked([*[waiting] * 7, last], LIMIT_S, 8)
    assert [answer.value for answer in answers] == ["x"] * 7 + ["last"]


def test_worker_process_with_hung_thread_is_not_reused():
    def leaving():
        threading.Thread(target=signal.pause, daemon=True).start()
        return os.getpid()

    answers = run_forked([leaving, os.getpid, os.getpid], LIMIT_S, 1)
    assert answers[0].value != answers[1].value == answers[2].value


def test_fork_failure_is_reported_for_every_task(monkeypatch):
    def refused():
        raise BlockingIOError(11, "Resource temporarily unavailable")

    monkeypatch.setattr(parallel.os, "fork", refused)
    with nothing_left_open():
        answers = run_forked([lambda: 1, lambda: 2], LIMIT_S, 3)
    assert {answer.problem for answer in answers} == {"no child process: Resource temporarily unavailable"}


def test_interrupt_of_caller_terminates_all_children():
    begun, say_so = os.pipe()
    pids = []

    def working():
        os.write(say_so, b"%d" % os.getpid())
        while True:
            signal.pause()

    def interrupt():
        pids.append(int(os.read(begun, 20)))
        os.kill(os.getpid(), signal.SIGUSR1)

    def interrupted(*_):
        raise KeyboardInterrupt

    handler = signal.signal(signal.SIGUSR1, interrupted)
    thread = threading.Thread(target=interrupt)
    thread.start()
    try:
        with pytest.raises(KeyboardInterrupt):
            run_forked([working], LIMIT_S, 1)
    finally:
        thread.join()
        signal.signal(signal.SIGUSR1, handler)
    assert not lives(pids[0])


@pytest.mark.slow
def test_task_without_time_limit_gets_its_own_worker_process():
    begun = []
    tasks = [lambda: [os.getpid(), os.getpgrp()]] * 5
    answers = run_forked(tasks, None, 5, lambda index, pid: begun.append((index, [pid, os.getpgrp()])))
    assert begun == [(index, answer.value) for index, answer in enumerate(answers)]
    assert len({pid for _, (pid, _) in begun}) == 5


SIGNAL_DURING_FORK = """
import os, signal, sys, time
from opensvc_hb.agent.support.parallel import run_forked

number = signal.Signals[sys.argv[1]]
signal.signal(number, lambda *_: sys.exit(7))
os.register_at_fork(after_in_parent=lambda: signal.raise_signal(number))
run_forked([lambda: time.sleep(2)], None)
"""


@pytest.mark.parametrize("name", ["SIGALRM", "SIGINT", "SIGTERM"])
def test_exception_of_a_signal_that_comes_during_the_fork_is_not_lost(name):
    # A hook of a fork cannot be removed, so it gets a process of its own.
    ended = subprocess.run([sys.executable, "-c", SIGNAL_DURING_FORK, name], timeout=LIMIT_S, check=False)
    assert ended.returncode == 7


def test_task_gets_the_signal_mask_of_its_caller():
    def blocked_signals():
        return sorted(signal.pthread_sigmask(signal.SIG_BLOCK, ()))

    before = blocked_signals()
    assert run_forked([blocked_signals], LIMIT_S)[0].value == before
    assert blocked_signals() == before
