"""Workers of the runner: when a worker is reused, and that reuse has no visible effect."""

import contextlib
import json
import logging
import os
import select
import selectors
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.effects import CancelAction, RunAction
from opensvc_hb.core.model.events import ActionResult
from opensvc_hb.core.model.states import ActionVerb, Avail
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.table import Process, read_pid
from opensvc_hb.node.json_records import from_json
from opensvc_hb.runner.client.api import PREFETCH_WORKERS
from opensvc_hb.runner.protocol.inflight_log import InflightLog
from opensvc_hb.runner.protocol.messages import Finished, Ready
from opensvc_hb.runner.protocol.sessions import Session, session_members
from opensvc_hb.runner.protocol.worker_messages import WorkerReport
from opensvc_hb.runner.server.job import YIELD_S, Job
from opensvc_hb.runner.server.listener import WorkerListener
from opensvc_hb.runner.server.pool import IDLE_S, PREFETCH_S, Worker, WorkerPool
from opensvc_hb.runner.server.queue import PREFETCH_LOOKAHEAD, START_CHECK_WITHIN_S, RequestQueue
from opensvc_hb.runner.server.throttle import (
    BUSY_WINDOW_S,
    CPU_POLL_S,
    LONGEST_WINDOW_S,
    SLOW_POLL_S,
    Throttle,
)
from opensvc_hb.runner.worker.leftovers import StrayProcessDetector
from tests.unit.runner_site import ARGV, BareRunner, World, is_gone, request_of
from tests.waiting import LIMIT_S, growing_limits, wait_for

REPOSITORY = Path(__file__).resolve().parents[3]

SAYS_PID = "import os\ndef stop(): print('pid', os.getpid())\n"


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    yield world
    world.close()


@pytest.fixture
def bare(world):
    bare = BareRunner(world)
    yield bare
    bare.close()


class Pids:
    """Asks for stops, one after the other, and tells which process did each."""

    def __init__(self, world, caplog, runner=None):
        caplog.set_level(logging.INFO)
        self._world, self._caplog = world, caplog
        self.runner = runner or world.runner()

    def stop(self, svcname, text=SAYS_PID, outcome=ActionResult.DONE, limit_s=60.0):
        self._world.service(svcname, text)
        self._world.ask(self.runner, svcname, ActionVerb.STOP, limit_s)
        assert self._world.finished().outcome is outcome
        return self.logged(svcname, "pid")

    def same(self, *stops):
        """Tell whether one process does these stops, each a service and its text.

        Not always: a daemon of somebody else, born in that moment without a parent, may be the action's, and
        costs a worker. So who asks waits for it.
        """
        self._caplog.clear()
        return len({self.stop(*stop) for stop in stops}) == 1

    def logged(self, svcname, word):
        lines = [r.getMessage() for r in self._caplog.records if r.name == f"service.{svcname}"]
        return next((json.loads(line[len(word) :]) for line in lines if line.startswith(f"{word} ")), None)


def test_worker_process_is_reused_for_consecutive_actions(world, caplog):
    pids = Pids(world, caplog)
    world.service(
        "svc3",
        "import os\ndef start(): print('pid', os.getpid())\ndef examine(): print('after', os.getpid())\n",
    )

    def one_does_all():
        if not pids.same(("svc1",), ("svc2",)):
            return False
        world.ask(pids.runner, "svc3")
        assert world.finished().avail is Avail.UP
        first = pids.logged("svc1", "pid")
        workers = {pids.logged("svc3", "pid"), pids.logged("svc3", "after")}
        if os.geteuid() == 0:  # the probe after a start lowers the priority, and only root can raise it again
            workers.add(pids.stop("svc4"))
        return workers == {first}

    wait_for(one_does_all, "one process that does them all")


ASKS_IN_A_THREAD = """
import os, threading
def stop():
    print('pid', os.getpid())
    thread = threading.Thread(target=int)
    thread.start()
    thread.join()
"""


@pytest.mark.slow
def test_worker_that_ran_probes_in_threads_is_reused(world, caplog):
    pids = Pids(world, caplog)
    stops = [(svcname, ASKS_IN_A_THREAD) for svcname in ("svc1", "svc2", "svc3")]
    wait_for(lambda: pids.same(*stops), "one process that does them all")


LEAVES = """
import os, subprocess, sys, time
def stop():
    print('pid', os.getpid(), flush=True)
    code = '''
import os, sys, time
for _ in range({forks}):
    if {sets_session}: os.setsid()
    if os.fork(): os._exit(0)
with open(sys.argv[1] + '.tmp', 'w') as f: f.write(str(os.getpid()))
os.rename(sys.argv[1] + '.tmp', sys.argv[1])
time.sleep(600)
'''
    subprocess.Popen([sys.executable, '-c', code, HERE + '/left.pid'], env={environment},
        start_new_session={sets_session} and not {forks})
    while not os.path.exists(HERE + '/left.pid'): time.sleep(0.002)
"""


@pytest.mark.nightly
@pytest.mark.parametrize(
    "environment", ["None", "{}", "{'OPENSVC_HB_SERVICE': 'svc1'}"], ids=["same", "none", "marked"]
)
@pytest.mark.parametrize("sets_session", [False, True], ids=["our-session", "own-session"])
@pytest.mark.parametrize("forks", [0, 1, 2], ids=["child", "orphan", "orphan-twice"])
def test_worker_that_left_background_process_is_not_reused(world, caplog, forks, sets_session, environment):
    if forks == 2:
        sets_session = False  # a leader of a session could not set another
    text = LEAVES.format(forks=forks, sets_session=sets_session, environment=environment)
    pids = Pids(world, caplog)
    first = pids.stop("svc1", text)
    left = world.held_pid("left")
    wait_for(lambda: read_pid(first) is None, "the worker to end")
    assert (
        pids.stop("svc2", "import signal\ndef stop(): signal.pause()\n", ActionResult.TIMED_OUT, 0.3) is None
    )
    assert pids.stop("svc3") not in (None, first)
    assert not is_gone(left)
    assert read_pid(left).parent != first


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "outcome"),
    [
        ("    return 3\n", ActionResult.FAILED),
        ("    raise KeyError('fs#1')\n", ActionResult.FAILED),
        ("    os.kill(os.getpid(), 9)\n", ActionResult.FAILED),
        ("    signal.pause()\n", ActionResult.TIMED_OUT),
        ("    os.open('/dev/null', os.O_RDONLY)\n", ActionResult.DONE),
        ("    os.dup2(0, 1)\n", ActionResult.DONE),
        ("    sys.stdout = io.StringIO()\n", ActionResult.DONE),
        ("    threading.Thread(target=threading.Event().wait, daemon=True).start()\n", ActionResult.DONE),
        ("    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))\n", ActionResult.DONE),
        ("    import colorsys\n", ActionResult.DONE),
        ("def avail(): return 'unknown'\n", ActionResult.DONE),
    ],
    ids=[
        "status",
        "raises",
        "killed",
        "limit",
        "descriptor",
        "output",
        "stream",
        "thread",
        "limits",
        "import",
        "unknown",
    ],
)
def test_worker_is_not_reused_after_failed_action_or_lasting_change_to_its_process(
    world, caplog, text, outcome
):
    begin = (
        "import io, os, resource, signal, sys, threading\n"
        "def stop():\n"
        "    print('pid', os.getpid(), flush=True)\n"
    )
    pids = Pids(world, caplog)
    for limit_s in growing_limits(1.0) if outcome is ActionResult.TIMED_OUT else [LIMIT_S]:
        first = pids.stop("svc1", begin + text, outcome, limit_s)
        if first:
            break
    assert first
    assert pids.stop("svc2") not in (None, first)


@pytest.mark.slow
def test_process_settings_are_restored_after_action(world, caplog):
    tells = (
        "import json, os, signal\n"
        "def stop():\n"
        "    print('pid', os.getpid())\n"
        "    mask = os.umask(0); os.umask(mask)\n"
        "    print('state', json.dumps([os.getcwd(), mask, os.environ.get('ODD'),\n"
        "        os.environ['OSVC_NODENAME'],\n"
        "        int(signal.getsignal(signal.SIGUSR1)), len(signal.pthread_sigmask(signal.SIG_BLOCK, ())),\n"
        "        signal.getitimer(signal.ITIMER_REAL)[0], os.getpriority(os.PRIO_PROCESS, 0),\n"
        "        open('/proc/self/autogroup').read().split()[-1]]))\n"
    )
    changes = (
        "    os.chdir('/tmp'); os.umask(0o077); os.environ['ODD'] = '1'; del os.environ['OSVC_NODENAME']\n"
        "    signal.signal(signal.SIGUSR1, signal.SIG_IGN)\n"
        "    signal.pthread_sigmask(signal.SIG_BLOCK, {10, 12})\n"
        "    signal.setitimer(signal.ITIMER_REAL, 500); os.setpriority(os.PRIO_PROCESS, 0, 7)\n"
    )
    pids = Pids(world, caplog)
    wait_for(lambda: pids.same(("svc1", tells + changes), ("svc2", tells)), "one process that does both")
    assert pids.logged("svc2", "state") == pids.logged("svc1", "state")
    assert pids.logged("svc2", "state") == ["/", 0o022, None, "n1", 0, 0, 0.0, 0, "0"]


def ask_status(runner, svcname):
    answers = []
    runner.status([svcname], answers.append)
    wait_for(lambda: answers, "the status")
    return from_json(ServiceStatus, answers[0].text).lacks


@pytest.mark.slow
def test_status_queries_begin_at_background_priority(world, caplog):
    world.service(
        "svc1",
        "import os\n"
        "def status():\n"
        "    print('pid', os.getpid())\n"
        "    group = open('/proc/self/autogroup').read().split()[-1]\n"
        "    return f'{os.getpriority(os.PRIO_PROCESS, 0)} {group}'\n",
    )
    pids = Pids(world, caplog)

    def quick_status():
        """On a busy machine, a status may take so long that it no longer yields."""
        began_at = boottime()
        status = ask_status(pids.runner, "svc1")
        return status if status == "10 10" or boottime() - began_at < YIELD_S else None

    assert wait_for(quick_status, "a status that still yields") == "10 10"
    first = wait_for(lambda: pids.logged("svc1", "pid"), "its output, which follows its answer")
    assert pids.stop("svc2") != first, "a worker of the rounds gets no action"
    pids.runner.declare(lambda _answer: None)
    wait_for(lambda: is_gone(first), "its process to end, because a reload renews what it remembers")


def test_one_worker_runs_round_after_round(world):
    world.service("svc1", "import os\ndef status(): return str(os.getpid())\n")
    runner = world.runner()
    wait_for(lambda: ask_status(runner, "svc1") == ask_status(runner, "svc1"), "two rounds in one process")


WAITS_FOR_ORDINARY_PRIORITY = """
import os, subprocess, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

def nice_of(pid):
    return os.getpriority(os.PRIO_PROCESS, pid)

def probe():
    tool = subprocess.Popen(["cat"], stdin=subprocess.PIPE, start_new_session=True)
    modest_tool = subprocess.Popen(["cat"], stdin=subprocess.PIPE)
    with tool, modest_tool:
        os.setpriority(os.PRIO_PROCESS, modest_tool.pid, 19)
        while nice_of(0) or nice_of(os.getpid()) or nice_of(tool.pid):
            time.sleep(0.05)
        group = Path("/proc/self/autogroup").read_text().split()[-1]
        return f"{group} {nice_of(modest_tool.pid)}"

def status():
    with ThreadPoolExecutor() as threads:
        return threads.submit(probe).result()

def avail():
    status()
    return "up"
"""


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may raise a priority")
def test_long_query_gets_ordinary_priority_with_its_threads_and_tools(world):
    """Otherwise a tool that only waits for the processor exceeds its time limit, and its disk looks hung."""
    world.service("svc1", WAITS_FOR_ORDINARY_PRIORITY)
    runner = world.runner()
    status = ask_status(runner, "svc1")
    assert status == "0 19"
    world.ask(runner, "svc1")
    assert world.finished().avail is Avail.UP, "the check after a start has stopped yielding too"


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root may come before others")
def test_status_queries_at_daemon_startup_run_at_raised_priority(world):
    world.service(
        "declare",
        "import os\n"
        "def read(pid):\n"
        "    group = open(f'/proc/{pid}/autogroup').read().split()[-1]\n"
        "    return [os.getpriority(os.PRIO_PROCESS, pid), group]\n"
        "def declare(): return (), [repr(read(pid)) for pid in (os.getppid(), os.getpid())]\n",
    )
    answers = []
    world.runner().declare(answers.append)
    wait_for(lambda: answers, "the declarations")
    assert tuple(finding.line for finding in answers[0].findings) == ("[-10, '-10']", "[-10, '-10']")


@pytest.mark.slow
def test_burst_of_starts_uses_few_workers_and_each_is_answered_once(world, caplog):
    caplog.set_level(logging.INFO)
    text = "import os\ndef start(): print('pid', os.getpid())\ndef avail(): print('looked'); return 'up'\n"
    names = [f"svc{number}" for number in range(200)]
    for name in names:
        world.service(name, text)
    runner = world.runner()
    for name in names:
        world.ask(runner, name)
    answers = [world.finished() for _ in names]
    assert sorted(answer.service for answer in answers) == sorted(f"hb-{name}" for name in names)
    assert {(answer.outcome, answer.avail) for answer in answers} == {(ActionResult.DONE, Avail.UP)}
    logged = [r.getMessage() for r in caplog.records if r.name.startswith("service.svc")]
    assert logged.count("looked") == len(names)
    assert len({line for line in logged if line.startswith("pid")}) < len(names) / 2
    assert world.inbox.empty()


@pytest.mark.nightly
def test_hundred_slow_actions_block_no_other_action(world):
    names = [f"slow{number}" for number in range(100)]
    for name in names:
        world.holding(name)
    runner = world.runner()
    for name in names:
        world.ask(runner, name)
    world.ask(runner, "quick")
    assert world.finished().service == "hb-quick"
    for name in names:
        world.held_pid(name)
    for name in names:
        world.let_go(name)
    assert {world.finished().outcome for _ in names} == {ActionResult.DONE}


def idle_worker(bare):
    """Have the runner fork one for an action to come, and return it."""
    bare.hear(Ready)
    bare.ask(99, ActionVerb.AHEAD, "svc1")
    bare.heard.remove(bare.hear(Finished))  # the caller waits for the end of its own action
    wait_for(lambda: bare.names() == {"idle worker"}, "a worker for an action to come")
    (pid,) = bare.children()
    return pid


@pytest.mark.slow
def test_an_idle_worker_that_is_killed_is_replaced(bare):
    os.kill(idle_worker(bare), signal.SIGKILL)
    wait_for(lambda: not bare.children(), "it to be buried")
    bare.ask(1, ActionVerb.STOP, "svc1")
    assert bare.hear(Finished).outcome is ActionResult.DONE


@pytest.mark.slow
def test_preforked_worker_takes_next_action(bare):
    """A new process would take its time to begin, and would have read nothing."""
    expected = idle_worker(bare)
    bare.ask(1, ActionVerb.STOP, "svc1")
    assert bare.who_begins(1) == expected
    assert bare.hear(Finished).outcome is ActionResult.DONE


@pytest.mark.slow
def test_start_is_run_by_worker_that_preloaded_its_service(world, caplog):
    pids = Pids(world, caplog)
    names = [f"svc{number}" for number in range(2 * PREFETCH_WORKERS)]
    says = "import os\ndef ahead(): print('read', os.getpid())\ndef start(): print('pid', os.getpid())\n"
    for name in names:
        world.service(name, says)
    pids.runner.prefetch(names)

    def readers():
        lines = [(record.name, record.getMessage()) for record in caplog.records]
        return {name: int(line.split()[1]) for name, line in lines if line.startswith("read ")}

    wait_for(lambda: len(readers()) == PREFETCH_WORKERS, "all to be read")
    assert len(set(readers().values())) == PREFETCH_WORKERS
    answers = []
    pids.runner.status(["svc0"], answers.append)
    wait_for(lambda: answers, "the status")
    world.ask(pids.runner, "svc0")
    assert world.finished().outcome is ActionResult.DONE
    assert pids.logged("svc0", "pid") in readers().values()


@pytest.mark.slow
def test_idle_workers_end_with_the_runner(world, bare):
    bare.hear(Ready)
    for number in range(20):
        bare.ask(number, ActionVerb.STOP, f"svc{number}")
    wait_for(lambda: len(finished(bare)) == 20, "all the answers")
    bare.ask(99, ActionVerb.AHEAD, "svc1")
    workers = wait_for(bare.children, "idle workers")
    bare.socket.close()
    assert bare.popen.wait(LIMIT_S) == 0
    for pid in workers:
        wait_for(lambda pid=pid: is_gone(pid), "an idle worker to end")


def finished(bare):
    bare.heard += bare.channel.receive()
    return [message for message in bare.heard if isinstance(message, Finished)]


@pytest.mark.slow
def test_killed_worker_fails_only_its_own_action(world, caplog):
    pids = Pids(world, caplog)
    world.holding("svc1", "stop")
    world.ask(pids.runner, "svc1", ActionVerb.STOP)
    os.kill(world.held_pid("svc1"), signal.SIGKILL)
    finished = world.finished()
    assert (finished.outcome, finished.avail) == (ActionResult.FAILED, Avail.UNKNOWN)
    assert finished.detail == "the action's process was killed by SIGKILL"
    assert pids.stop("svc2")


@pytest.mark.slow
@pytest.mark.parametrize("cancels", [False, True], ids=["limit", "cancelled"])
def test_one_timeout_covers_start_and_its_status_probe(world, cancels):
    world.service(
        "svc1",
        "import os, pathlib, signal\n"
        "def start(): return 0\n"
        "def avail():\n"
        "    path = pathlib.Path(HERE) / 'svc1.tmp'\n"
        "    path.write_text(str(os.getpid()))\n"
        "    path.rename(path.with_suffix('.pid'))\n"
        "    signal.pause()\n",
    )
    runner = world.runner()
    for limit_s in [LIMIT_S] if cancels else growing_limits(1.0):
        action = world.ask(runner, "svc1", limit_s=limit_s)
        if cancels:
            world.held_pid("svc1")
            runner.cancel(CancelAction(action.service, action.action_id))
        finished = world.finished()
        if (world.top / "svc1.pid").exists():
            break
    pid = world.held_pid("svc1")
    why = "cancelled" if cancels else f"its time limit of {limit_s:g} s passed"
    assert (finished.outcome, finished.avail) == (ActionResult.TIMED_OUT, Avail.UNKNOWN)
    assert finished.detail == f"{why}; start had ended with status 0"
    wait_for(lambda: is_gone(pid), "the look back to end")


# --- without processes -----------------------------------------------------------------------


class Clock:
    def __init__(self):
        self.now = 100.0

    def __call__(self):
        return self.now


def request(number, verb=ActionVerb.START, limit_s=60.0):
    return request_of(number, verb, f"svc{number}", limit_s)


def test_status_probe_after_start_yields_to_other_starts_but_not_forever():
    clock = Clock()
    waiting = RequestQueue(clock)
    job, other = Job(request(1), clock.now + 60.0), Job(request(2), clock.now + 60.0)
    waiting.add_start_check(job)
    waiting.add_start_check(other)
    for number in range(3, 8):
        waiting.add(request(number))
    assert waiting.next(True).request_id == 3
    clock.now += START_CHECK_WITHIN_S
    assert waiting.next(True) is job
    assert waiting.next(True).request_id == 4
    assert waiting.next(True) is other
    assert [waiting.next(True).request_id for _ in range(3)] == [5, 6, 7]
    assert waiting.next(True) is None


def test_status_probe_after_start_is_postponed_at_most_half_of_remaining_timeout():
    clock = Clock()
    waiting = RequestQueue(clock)
    job = Job(request(1), clock.now + 1.0)
    waiting.add_start_check(job)
    waiting.add(request(2))
    waiting.add(request(3))
    clock.now += 0.4
    assert waiting.next(True).request_id == 2
    clock.now += 0.1
    assert waiting.next(True) is job


def test_worker_hanging_after_start_does_not_use_up_timeout_of_status_probe():
    job = Job(request(1), time_limit_at=160.0)
    job.merge_report(WorkerReport(exit_status=0, complete=True, hangs=True))
    job.deadline = 101.0
    assert job.begin_start_check(now=101.0)
    assert (job.deadline, job.hangs, job.order.was_started) == (160.0, False, True)


def test_limit_on_concurrent_actions_does_not_block_status_queries():
    waiting = RequestQueue(Clock())
    waiting.add(request(1))
    waiting.add(request(2, ActionVerb.STATUS))
    assert not waiting.is_empty(may_begin_action=False)
    assert waiting.next(allow_actions=False).request_id == 2
    assert waiting.is_empty(may_begin_action=False)
    assert waiting.next(allow_actions=False) is None
    assert waiting.remove(1).request_id == 1
    assert waiting.is_empty(may_begin_action=True)


def test_notification_runs_when_nothing_else_is_queued():
    clock = Clock()
    waiting = RequestQueue(clock)
    for number, verb in enumerate(
        (ActionVerb.NOTIFY, ActionVerb.NOTIFY, ActionVerb.STATUS, ActionVerb.START)
    ):
        waiting.add(request(number, ActionVerb(verb)))
    assert [waiting.next(True).request_id for _ in range(3)] == [3, 2, 0]
    assert waiting.is_empty(True)
    assert waiting.next(True) is None
    clock.now = waiting.next_due_at()
    assert not waiting.is_empty(True)
    assert waiting.next_due_at() is None
    assert waiting.next(True).request_id == 1


class Pipes:
    """A worker's pipes without a worker, heard by listener with a clock that stands still."""

    def __init__(self, stack):
        self.clock = Clock()
        self.heard = []
        self._selector = stack.enter_context(selectors.DefaultSelector())
        (output, self.output), (result, self.result) = os.pipe(), os.pipe()
        for descriptor in (output, result):
            os.set_blocking(descriptor, False)
        for descriptor in (output, self.output, result, self.result):
            stack.callback(os.close, descriptor)
        self.worker = Worker(1, 0, -1, output, result, None)
        self.listener = WorkerListener(
            self._selector,
            lambda _worker, lines: self.heard.extend(lines),
            lambda _worker, lines: self.heard.extend(lines),
            lambda _worker, _how: None,
            self.clock,
        )

    def hears(self):
        """Let the listener hear what they listen to now, and return it."""
        self.listener.stream_due_output()
        for key, mask in self._selector.select(0):
            key.data(mask)
        heard, self.heard = self.heard, []
        return heard


def test_action_results_are_read_at_once_and_their_output_shortly_after():
    with contextlib.ExitStack() as stack:
        pipes = Pipes(stack)
        pipes.listener.expect(pipes.worker)
        os.write(pipes.result, b"first\n")
        os.write(pipes.output, b"printed\n")
        assert pipes.hears() == [b"first"]
        pipes.clock.now = pipes.listener.next_stream_at()
        assert pipes.hears() == [b"printed"]
        os.write(pipes.output, b"more\n")
        assert pipes.hears() == [b"more"], "from then on as it comes"
        pipes.listener.drain(pipes.worker)
        pipes.listener.expect(pipes.worker)
        os.write(pipes.output, b"at the end\n")
        assert pipes.hears() == []
        pipes.listener.drain(pipes.worker)
        assert pipes.heard == [b"at the end"]


def test_status_reports_of_many_services_are_read_in_batches():
    with contextlib.ExitStack() as stack:
        pipes = Pipes(stack)
        pipes.listener.expect(pipes.worker, batch_reports=True)
        for number in range(2):
            os.write(pipes.result, b"one\n")
            assert pipes.hears() == []
            os.write(pipes.result, b"two\n")
            pipes.clock.now = pipes.listener.next_stream_at()
            assert pipes.hears() == [b"one", b"two"], number
        os.write(pipes.result, b"last\n")
        pipes.listener.drain(pipes.worker)
        assert (pipes.heard, pipes.listener.next_stream_at()) == ([b"last"], None)
        pipes.listener.expect(pipes.worker)
        os.write(pipes.result, b"at once\n")
        pipes.heard.clear()
        assert pipes.hears() == [b"at once"]


class UnforkedWorkers(WorkerPool):
    """Workers that are no processes."""

    def _fork(self, is_early=False):
        return Worker(1, 0, -1, -1, -1, SimpleNamespace(end=lambda: None))


def test_idle_workers_are_kept_briefly_and_then_terminated():
    now = [0.0]
    workers = UnforkedWorkers(None, None, 8, 4, lambda: now[0], None)
    first, second = workers.take(), workers.take()
    workers.mark_idle(first)
    now[0] = IDLE_S / 2
    workers.mark_idle(second)
    workers.retire_idle()
    assert workers.take() is second
    workers.mark_idle(second)
    assert workers.next_retire_at() == IDLE_S
    now[0] = IDLE_S
    workers.retire_idle()
    assert workers.has_idle_worker
    now[0] = workers.next_retire_at()
    workers.retire_idle()
    assert (workers.has_idle_worker, workers.next_retire_at()) == (False, float("inf"))
    workers.mark_idle(workers.take(), svcnames=["svc1"])
    assert workers.next_retire_at() == now[0] + PREFETCH_S + IDLE_S


def test_worker_with_preloaded_service_is_reserved_for_starts():
    now = [0.0]
    workers = UnforkedWorkers(None, None, 8, 4, lambda: now[0], None)
    reader = workers.take(for_action=False)
    workers.mark_idle(reader, svcnames=["svc1"])
    other = workers.take(for_action=False)
    assert other is not reader
    assert workers.take() is reader
    workers.mark_idle(reader)
    now[0] = IDLE_S / 2
    workers.mark_idle(other)
    assert workers.next_prefetched == {"svc1"}
    assert workers.take() is reader


def test_worker_with_preloaded_service_handles_query_if_fork_fails(monkeypatch):
    """The site is notified of a takeover even if the node is short of memory."""
    workers = UnforkedWorkers(None, None, 8, 4, lambda: 0.0, None)
    reader = workers.take()
    workers.mark_idle(reader, svcnames=["svc1"])
    monkeypatch.setattr(workers, "_fork", lambda: os.close(-1))  # raises OSError
    assert workers.take(for_action=False) is reader


def test_probing_thousand_addresses_does_not_leave_thousand_workers():
    """Each worker costs 5 MiB, so those that have read are used again when enough of them are free."""
    workers = UnforkedWorkers(None, None, 2000, 4, lambda: 0.0, None)
    used = set()
    for number in range(1000):
        worker = workers.take(for_action=False)
        used.add(worker)
        workers.mark_idle(worker, svcnames=[f"svc{number}"])
    assert len(used) == 4


@pytest.mark.parametrize(
    ("before", "expected"),
    [
        ([ActionVerb.START] * 3, "read"),
        ([ActionVerb.START, ActionVerb.STOP], "svc0"),
        ([ActionVerb.START] * PREFETCH_LOOKAHEAD, "svc0"),
    ],
)
def test_preloaded_start_may_jump_ahead_of_few_queued_starts_but_never_of_a_stop(before, expected):
    """A stop may be urgent, and no start may wait for all others."""
    waiting = RequestQueue(lambda: 0.0)
    for number, verb in enumerate(before):
        waiting.add(request_of(number, verb, f"svc{number}"))
    waiting.add(request_of(999, ActionVerb.START, "read"))
    assert waiting.next(True, {"read"}).svcname == expected
    assert waiting.action_count == len(before)


def test_number_of_busy_workers_is_limited_but_long_running_ones_do_not_count():
    clock, running = Clock(), [9]
    pace = Throttle(clock, processors=2, running=lambda: running[0])
    for number in range(4):
        assert pace.may_begin_more()
        pace.on_begin(number)
    assert not pace.may_begin_more()
    pace.on_finish(2)
    assert pace.may_begin_more()
    pace.on_begin(4)
    assert not pace.may_begin_more()
    assert pace.changes_at() == pytest.approx(clock.now + pace.pause_s)
    clock.now += BUSY_WINDOW_S
    assert pace.may_begin_more()


def run_throttled(count, processor_s, waiting_s=0.0, foreign_threads=0, is_urgent=False):
    """Run actions that share two processors, then wait; return the most at once, and the last one's begin."""
    clock, step_s, work_left, ends = Clock(), 0.002, {}, {}
    pace = Throttle(clock, processors=2, running=lambda: 1 + foreign_threads + len(work_left))
    first_at, begun, most = clock.now, 0, 0
    while begun < count:
        while begun < count and pace.may_begin_more():
            pace.on_begin(begun, is_urgent)
            work_left[begun], begun = processor_s, begun + 1
        most = max(most, len(work_left))
        clock.now += step_s
        share_s = step_s * min(1.0, 2 / max(1, foreign_threads + len(work_left)))
        for number in list(work_left):
            work_left[number] -= share_s
            if work_left[number] <= 0:
                del work_left[number]
                ends[number] = clock.now + waiting_s
        for number in [number for number, end in ends.items() if end <= clock.now]:
            del ends[number]
            pace.on_finish(number)
    return most, clock.now - first_at


@pytest.mark.parametrize("processor_s", [0.005, 0.03, 0.06, 0.11])
def test_actions_do_not_pile_up_on_a_slow_machine(processor_s):
    """Hundreds of workers would starve the daemon, and its lease would expire. No processor idles either."""
    most, last_begin_s = run_throttled(500, processor_s)
    assert most <= 25
    assert last_begin_s <= 500 * processor_s / 2 * 1.2


def test_waiting_actions_delay_no_others():
    assert run_throttled(100, 0.01, waiting_s=10.0)[1] < 2.0


@pytest.mark.parametrize(("is_urgent", "window_s"), [(False, LONGEST_WINDOW_S), (True, BUSY_WINDOW_S)])
def test_actions_still_begin_while_other_programs_overload_the_machine(is_urgent, window_s):
    last_begin_s = run_throttled(100, 0.001, waiting_s=60.0, foreign_threads=50, is_urgent=is_urgent)[1]
    assert last_begin_s <= 100 / 4 * window_s * 1.05


def test_another_worker_is_started_at_once_while_a_cpu_is_idle():
    clock, running = Clock(), [1]
    pace = Throttle(clock, processors=2, running=lambda: running[0])
    for number in range(4):
        pace.on_begin(number)
    assert pace.may_begin_more()
    pace.on_begin(4)
    assert pace.may_begin_more()
    pace.on_begin(5)
    assert not pace.may_begin_more()
    running[0] = 3
    clock.now += CPU_POLL_S
    assert not pace.may_begin_more()


def test_cpu_idleness_is_polled_less_often_while_all_cpus_are_busy():
    clock, running = Clock(), [9]
    pace = Throttle(clock, processors=2, running=lambda: running[0])
    for number in range(4):
        pace.on_begin(number)
    pauses = []
    for running[0] in (9, 9, 1):
        pace.may_begin_more()
        pauses.append(pace.pause_s)
        clock.now += pace.pause_s
    assert pauses == [2 * CPU_POLL_S, SLOW_POLL_S, CPU_POLL_S]


class Kernel:
    """Numbers given out so far, and who lives."""

    def __init__(self, *processes, last=100):
        self.last = last
        self.processes = {process.pid: process for process in processes}

    def session_of(self, pid):
        process = self.processes.get(pid)
        return process.session if process is not None else None

    def births(self, clock=None):
        births = StrayProcessDetector(
            pid=50,
            ancestor_pids=frozenset({1, 20}),
            read_last_pid=lambda: self.last,
            session=self.session_of,
            read_process=self.processes.get,
            clock=clock or (lambda: 0.0),
        )
        births.begin("svc1")
        return births


def test_descendant_of_process_older_than_action_is_not_counted_as_left_by_action():
    kernel = Kernel(Process(60, 60, 1, True, 1))
    births = kernel.births()
    kernel.last = 104
    kernel.processes[101] = Process(101, 60, 9, True, 60)
    kernel.processes[102] = Process(102, 60, 9, True, 101)
    kernel.processes[103] = Process(103, 103, 9, False, 1)
    kernel.processes[104] = Process(104, 104, 9, True, 60)
    assert not births.may_exist()


@pytest.mark.parametrize(
    "process",
    [
        Process(101, 50, 9, True, 7),
        Process(101, 101, 9, True, 50),
        Process(os.getpid(), os.getpid(), 9, True, 20),
    ],
    ids=["our-session", "our-child", "adopted"],
)
def test_process_left_running_by_action_is_detected(process):
    kernel = Kernel(last=process.pid - 1)
    births = kernel.births()
    kernel.last = process.pid
    kernel.processes[process.pid] = process
    assert births.may_exist()


def test_inconclusive_process_scan_assumes_that_action_left_processes_running():
    now = [0.0]
    for last in (99, 5000, None):
        kernel = Kernel()
        births = kernel.births()
        kernel.last = last
        assert births.may_exist()
    births = Kernel().births(lambda: now[0])
    now[0] = 1.0
    assert not births.may_exist()
    now[0] = 10.0
    assert births.may_exist()


def test_scan_for_leftover_processes_is_repeated_when_new_ones_were_forked():
    kernel = Kernel()

    def session_of(pid):
        if pid == 101 and kernel.last == 101:
            kernel.last = 102
            kernel.processes[102] = Process(102, 50, 9, True, 1)
        return Kernel.session_of(kernel, pid)

    kernel.session_of = session_of
    births = kernel.births()
    kernel.last = 101
    assert births.may_exist()


def test_process_older_than_action_is_not_counted_in_its_session():
    session = Session(10, 100, since_ticks=200)
    leader, older, younger = (
        Process(10, 10, 100, True),
        Process(11, 10, 199, True),
        Process(12, 10, 200, True),
    )
    assert session_members(session, {p.pid: p for p in (leader, older, younger)}) == (leader, younger)


def test_leftover_scan_sees_real_child_and_ignores_unrelated_process():
    births = StrayProcessDetector(os.getpid(), frozenset({1}))
    births.begin("svc1")
    assert not births.may_exist()
    child = subprocess.Popen(["sleep", "600"], start_new_session=True)
    try:
        assert births.may_exist()
    finally:
        child.kill()
        child.wait()


BURST = (
    "import os, time\n"
    "def start():\n"
    "    print('pid', os.getpid())\n"
    "    print('no line end', end='', flush=True)\n"
    "    time.sleep(0.002)\n"
)


@pytest.mark.slow
def test_queued_starts_of_killed_worker_go_to_other_workers(world, caplog):
    caplog.set_level(logging.INFO)
    world.service("killed", "import os, signal\ndef start(): os.kill(os.getpid(), signal.SIGKILL)\n")
    names = [f"svc{number}" for number in range(60)]
    for name in names:
        world.service(name, BURST)
    runner = world.runner()
    for name in (*names[:20], "killed", *names[20:]):
        world.ask(runner, name)
    outcomes = {answer.service: answer.outcome for answer in (world.finished() for _ in range(61))}
    assert outcomes.pop("hb-killed") is ActionResult.FAILED
    assert set(outcomes.values()) == {ActionResult.DONE}
    for name in names:
        lines = [r.getMessage() for r in caplog.records if r.name == f"service.{name}"]
        assert [line.split()[0] for line in lines] == ["pid", "no"], "each has its own output, and all of it"


@pytest.mark.slow
def test_all_queued_starts_are_answered_after_runner_is_killed(world):
    world.service(
        "holds", "import os, signal\ndef start(): os.kill(os.getppid(), signal.SIGKILL); signal.pause()\n"
    )
    names = [f"svc{number}" for number in range(60)]
    runner = world.runner()
    for name in (*names[:20], "holds", *names[20:]):
        world.ask(runner, name)
    outcomes = {answer.service: answer.outcome for answer in (world.finished() for _ in range(61))}
    assert outcomes.pop("hb-holds") is ActionResult.FAILED
    assert outcomes.keys() == {f"hb-{name}" for name in names}
    assert set(outcomes.values()) <= {ActionResult.DONE, ActionResult.FAILED}


@pytest.mark.slow
def test_start_queued_in_worker_can_be_cancelled(world):
    world.holding("svc0")
    names = [f"svc{number}" for number in range(1, 40)]
    runner = world.runner()
    actions = [world.ask(runner, name) for name in ("svc0", *names)]
    runner.cancel(CancelAction(actions[-1].service, actions[-1].action_id))
    world.held_pid("svc0")
    world.let_go("svc0")
    answers = {answer.service: answer for answer in (world.finished() for _ in actions)}
    assert answers.pop("hb-svc39").outcome in (ActionResult.TIMED_OUT, ActionResult.DONE)
    assert {answer.outcome for answer in answers.values()} == {ActionResult.DONE}


@pytest.mark.slow
def test_cancelling_one_start_does_not_affect_other_starts(world):
    os.mkfifo(world.top / "fifo")
    descriptor = os.open(world.top / "fifo", os.O_RDWR)
    runner = world.runner()
    names = [f"svc{number:03}" for number in range(150)]
    for name in names:
        world.service(name, f"def start(): open(HERE + '/fifo', 'wb', 0).write(b'{name[3:]}')\n")
    actions = [world.ask(runner, name) for name in names]
    cancelled = set()
    for _ in names:
        assert select.select([descriptor], [], [], LIMIT_S)[0], "each of them begins"
        number = int(os.read(descriptor, 3))
        if number % 3 == 0:
            runner.cancel(CancelAction(actions[number].service, actions[number].action_id))
            cancelled.add(actions[number].service)
    os.close(descriptor)
    outcomes = {answer.service: answer.outcome for answer in (world.finished() for _ in names)}
    assert len(outcomes) == len(names)
    others = {outcome for service, outcome in outcomes.items() if service not in cancelled}
    assert others == {ActionResult.DONE}


@pytest.mark.slow
def test_completed_start_is_probed_and_not_repeated_after_runner_dies(world):
    world.service(
        "svc1",
        "import os, pathlib, signal, subprocess\n"
        "here = pathlib.Path(HERE)\n"
        "def start():\n"
        "    process = subprocess.Popen(['sleep', '600'])\n"
        "    with open(here / 'left.tmp', 'a') as file: file.write(str(process.pid))\n"
        "    os.rename(here / 'left.tmp', here / 'left.pid')\n"
        "def examine():\n"
        "    if not (here / 'looked').exists():\n"
        "        (here / 'looked').touch()\n"
        "        os.kill(os.getppid(), signal.SIGKILL)\n",
    )
    runner = world.runner()
    # its moment to begin has passed by the time of the next runner
    runner.run(RunAction("hb-svc1", "svc1", 1, ActionVerb.START, 60.0, begin_by=boottime() + 5.0))
    left = world.held_pid("left")
    finished = world.finished()
    assert (finished.outcome, finished.avail) == (ActionResult.DONE, Avail.UP)
    assert not is_gone(left)
    assert world.held_pid("left") == left, "it was started once"


NOT_WELL = """
from runner_fake_adapter import FakeAdapter
from opensvc_hb.runner.worker import main as worker

def broken(_births):
    raise OSError("no /proc here")

class Adapter(FakeAdapter):
    def __init__(self, *where):
        super().__init__(*where)
        worker.Baseline = broken
"""


@pytest.mark.slow
def test_worker_setup_failure_fails_action_with_reason(world):
    (world.top / "not_well.py").write_text(NOT_WELL)
    world.environment["PYTHONPATH"] += f":{world.top}"
    world.ask(world.runner(argv=[*ARGV[:-1], "not_well:Adapter"]), "svc1")
    finished = world.finished()
    assert (finished.outcome, finished.detail) == (ActionResult.FAILED, "no /proc here")


ALONE = """
import os, socket, sys
from pathlib import Path
from types import SimpleNamespace
from opensvc_hb.runner.worker import main as worker, settings as worker_settings
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.runner.protocol.messages import Request, encode

ours, its = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
ours.close()
stop = encode(Request("svc1", "svc1", 7, ActionVerb.STOP, 60.0, request_id=7))
worker._next_order = lambda _orders, _groups: stop
adapter = SimpleNamespace(stop=lambda _svcname: Path(sys.argv[2]).touch() or 1)
result = os.open(os.devnull, os.O_WRONLY)
book = int(sys.argv[1])
settings = worker_settings.settings_of_this_process(Path(sys.argv[2]).parent, 100, book, book)
if os.fork() == 0:
    ends = worker.Descriptors(1, result, its.fileno(), max(result, its.fileno(), book))
    worker.run_worker(adapter, ends, settings)
sys.exit(os.waitstatus_to_exitcode(os.wait()[1]))
"""


@pytest.mark.slow
def test_action_received_just_as_runner_dies_is_not_executed(tmp_path):
    book = InflightLog()
    try:
        command = [sys.executable, "-c", ALONE, str(book.descriptor), str(tmp_path / "acted")]
        subprocess.run(command, pass_fds=[book.descriptor], check=True, cwd=REPOSITORY, timeout=LIMIT_S)
        assert list(book.read()) == [7], "it is noted before that is known"
    finally:
        book.close()
    assert not (tmp_path / "acted").exists()
