"""The action runner as the daemon uses it: real processes, and a scripted agent."""

import fcntl
import json
import logging
import os
import queue
import signal

import pytest

from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.effects import CancelAction, RunAction
from opensvc_hb.core.model.events import ActionResult, StartWaits
from opensvc_hb.core.model.start_permit import StartPermit
from opensvc_hb.core.model.states import ActionVerb, Avail
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking.started_flag import revoke_ticket
from opensvc_hb.node.json_records import from_json, to_json
from opensvc_hb.runner.client.api import QueryFailed, StatusEvaluated
from opensvc_hb.runner.protocol.messages import Finished, Printed, Ready
from tests.unit.runner_site import (
    ARGV,
    BareRunner,
    World,
    is_gone,
    is_waited_for,
    parent_of,
)
from tests.waiting import LIMIT_S, growing_limits, wait_for

pytestmark = pytest.mark.slow


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    yield world
    world.close()


def output_of(caplog, svcname):
    return [record.getMessage() for record in caplog.records if record.name == f"service.{svcname}"]


def test_start_result_contains_exit_status_and_service_availability(world, caplog):
    caplog.set_level(logging.INFO)
    world.service(
        "svc1",
        "import os, sys\n"
        "def start():\n"
        "    print('one')\n"
        "    os.system('echo two')\n"
        "    sys.stderr.write('three')\n"
        "def avail():\n"
        "    return 'mixed'\n",
    )
    runner = world.runner()
    action = world.ask(runner, "svc1")
    finished = world.finished()
    assert (finished.service, finished.action_id, finished.verb) == (
        "hb-svc1",
        action.action_id,
        ActionVerb.START,
    )
    assert (finished.outcome, finished.exit_status, finished.avail) == (ActionResult.DONE, 0, Avail.MIXED)
    assert finished.detail == ""
    assert output_of(caplog, "svc1") == ["one", "two", "three"]


@pytest.mark.parametrize(("status", "detail"), [(0, ""), (3, "exit status 3: ")])
def test_first_error_logged_by_agent_is_reported_as_failure_reason(world, status, detail):
    world.service(
        "svc1",
        "def stop():\n"
        "    print('07:30:00 INFO    SVC1.APP#1   spawn: /srv/launcher stop')\n"
        "    print('07:30:00 ERROR   SVC1.APP#1   script /srv/launcher is not executable')\n"
        "    print('07:30:00 ERROR   SVC1         there were errors during app stop')\n"
        f"    return {status}\n",
    )
    world.ask(world.runner(), "svc1", ActionVerb.STOP)
    assert world.finished().detail == f"{detail}SVC1.APP#1 script /srv/launcher is not executable"


@pytest.mark.parametrize(
    "before",
    [
        ("ERROR   SVC1.APP#1   no such script",),
        ("INFO    SVC1.APP#2   /bin/false", "ERROR   SVC1.APP#2   command failed with stdout:"),
    ],
)
def test_ignored_error_of_optional_resource_is_not_given_as_reason_of_failed_start(world, before):
    lines = (
        *before,
        "INFO    SVC1.APP#2   spawn: /srv/launcher start",
        "ERROR   SVC1.APP#2   no port",
        "ERROR   SVC1.APP#2   and its consequence",
        "ERROR   SVC1         'start' action stopped on execution error",
        "INFO    SVC1         trying to rollback start on fs#1",
        "ERROR   SVC1.FS#1    target is busy",
    )
    prints = "".join(f"    print({f'07:30:00 {line}'!r})\n" for line in lines)
    world.service("svc1", f"def start():\n{prints}    return 1\ndef avail(): return 'down'\n")
    world.ask(world.runner(), "svc1", ActionVerb.START)
    assert world.finished().detail == "exit status 1: SVC1.APP#2 no port"


@pytest.mark.parametrize("verb", list(ActionVerb)[:-5])
def test_every_action_type_gets_a_result(world, verb):
    runner = world.runner()
    world.ask(runner, "svc1", verb)
    finished = world.finished()
    assert (finished.verb, finished.outcome) == (verb, ActionResult.DONE)
    looks = verb in (ActionVerb.START, ActionVerb.STOP, ActionVerb.VERIFY)
    assert finished.avail is (Avail.UP if looks else Avail.UNKNOWN)


def test_stop_after_lease_loss_is_passed_to_agent_as_urgent(world):
    world.service("svc1", "def end(): return 3\n")
    world.runner().run(RunAction("hb-svc1", "svc1", 1, ActionVerb.STOP, 60.0, at_once=True))
    assert world.finished().exit_status == 3


def test_failed_stop_is_reported_with_its_exit_status(world):
    world.service("svc1", "def stop(): return 3\ndef avail(): return 'mixed'\n")
    world.ask(world.runner(), "svc1", ActionVerb.STOP)
    finished = world.finished()
    assert (finished.outcome, finished.exit_status, finished.avail) == (ActionResult.FAILED, 3, Avail.MIXED)
    assert finished.detail == "exit status 3"


@pytest.mark.parametrize(
    ("text", "detail"),
    [
        ("def start(): raise RuntimeError('no\\ndisk')", "no"),
        ("def start(): raise SystemExit(4)", "it exits with 4"),
        ("def start(): return 0\ndef avail(): return 'perhaps'", "'perhaps' is not"),
        ("def start(): import os; os._exit(7)", "ended with status 7 before it had reported"),
        ("def start(): import os; os.kill(os.getpid(), 9)", "was killed by SIGKILL"),
    ],
    ids=["raises", "exits", "unknown-avail", "ends-early", "killed"],
)
def test_crashing_action_is_reported_as_failed_with_reason(world, text, detail):
    world.service("svc1", text + "\n")
    world.ask(world.runner(), "svc1")
    finished = world.finished()
    assert (finished.outcome, finished.avail) == (ActionResult.FAILED, Avail.UNKNOWN)
    assert detail in finished.detail
    assert "\n" not in finished.detail


READY_LATER = """
import pathlib
from opensvc_hb.core.queries.health import ProbeResult
from opensvc_hb.core.model.states import Avail
def avail():
    if (pathlib.Path(HERE) / 'ready').exists():
        return 'up'
    return ProbeResult(Avail.MIXED, 'app#1 is down', (('app#1', SECONDS),))
"""


def test_start_waits_for_resources_not_yet_ready(world):
    world.service("svc1", READY_LATER.replace("SECONDS", "60.0"))
    runner = world.runner()
    began = boottime()
    action = world.ask(runner, "svc1")
    awaits = world.finished()
    assert (awaits.service, awaits.action_id, awaits.unready) == ("hb-svc1", action.action_id, "app#1")
    assert began + 60 < awaits.until < boottime() + 60
    world.ask(runner, "svc2")
    world.finished_of("svc2")
    (world.top / "ready").touch()
    finished = world.finished_of("svc1")
    assert (finished.outcome, finished.avail, finished.detail) == (ActionResult.DONE, Avail.UP, "")


def test_resource_not_ready_in_time_is_reported_in_start_result(world):
    world.service("svc1", READY_LATER.replace("SECONDS", "0.5"))
    world.ask(world.runner(), "svc1")
    finished = world.finished_of("svc1")
    assert (finished.outcome, finished.avail, finished.detail) == (
        ActionResult.DONE,
        Avail.MIXED,
        "app#1 is down",
    )


def test_start_waiting_for_readiness_can_be_cancelled_at_once(world):
    world.service("svc1", READY_LATER.replace("SECONDS", "600.0"))
    runner = world.runner()
    action = world.ask(runner, "svc1")
    assert isinstance(world.finished(), StartWaits)
    runner.cancel(CancelAction("hb-svc1", action.action_id))
    finished = world.finished_of("svc1")
    assert (finished.outcome, finished.detail) == (
        ActionResult.TIMED_OUT,
        "cancelled; start had ended with status 0",
    )
    world.ask(runner, "svc1", ActionVerb.STOP)
    assert world.finished_of("svc1").outcome is ActionResult.DONE


GRANDCHILD = """
import os, signal, subprocess, sys
def start():
    code = '''
import os, signal, sys
if {ignores}: signal.signal(signal.SIGTERM, signal.SIG_IGN)
if {group}: os.setpgid(0, 0)
with open(sys.argv[1] + '.tmp', 'w') as f: f.write(str(os.getpid()))
os.rename(sys.argv[1] + '.tmp', sys.argv[1])
while True: signal.pause()
'''
    subprocess.Popen([sys.executable, '-c', code, HERE + '/grandchild.pid'], start_new_session={session})
    while not os.path.exists(HERE + '/grandchild.pid'): pass
    {then}
"""


def test_timeout_kills_whole_session_of_action_even_if_it_ignores_sigterm(world):
    world.service(
        "svc1", GRANDCHILD.format(ignores=True, group=True, session=False, then="while True: signal.pause()")
    )
    runner = world.runner()
    for limit_s in growing_limits(1.0):
        world.ask(runner, "svc1", limit_s=limit_s)
        finished = world.finished()
        assert (finished.outcome, finished.avail) == (ActionResult.TIMED_OUT, Avail.UNKNOWN)
        assert finished.detail == f"its time limit of {limit_s:g} s passed"
        if (world.top / "grandchild.pid").exists():
            break
    assert is_gone(world.held_pid("grandchild"))


def test_remaining_processes_of_action_killed_by_signal_are_terminated(world):
    world.service(
        "svc1", GRANDCHILD.format(ignores=False, group=False, session=False, then="os.kill(os.getpid(), 9)")
    )
    world.ask(world.runner(), "svc1")
    pid = world.held_pid("grandchild")
    assert world.finished().outcome is ActionResult.FAILED
    assert is_gone(pid)


def test_action_completes_although_its_background_daemon_keeps_output_open(world):
    world.service("svc1", GRANDCHILD.format(ignores=False, group=False, session=True, then="return 0"))
    world.ask(world.runner(), "svc1")
    pid = world.held_pid("grandchild")
    finished = world.finished()
    assert (finished.outcome, finished.avail) == (ActionResult.DONE, Avail.UP)
    assert not is_gone(pid)


def test_result_of_timed_out_action_reports_how_far_it_got(world):
    world.service("svc1", "import signal\ndef start(): return 0\ndef avail(): signal.pause()\n")
    runner = world.runner()
    for limit_s in growing_limits(0.5):
        world.ask(runner, "svc1", limit_s=limit_s)
        finished = world.finished()
        assert finished.outcome is ActionResult.TIMED_OUT
        if finished.detail.endswith("; start had ended with status 0"):
            break


def test_cancelled_action_is_killed_and_its_result_reported(world):
    world.holding("svc1")
    runner = world.runner()
    action = world.ask(runner, "svc1")
    pid = world.held_pid("svc1")
    runner.cancel(CancelAction(action.service, action.action_id))
    finished = world.finished()
    assert is_gone(pid)
    assert (finished.action_id, finished.outcome, finished.detail) == (
        action.action_id,
        ActionResult.TIMED_OUT,
        "cancelled",
    )


def test_slow_action_does_not_delay_other_services(world):
    world.holding("slow")
    runner = world.runner()
    world.ask(runner, "slow")
    world.held_pid("slow")
    world.ask(runner, "quick")
    assert world.finished().service == "hb-quick"
    world.let_go("slow")
    assert world.finished().service == "hb-slow"


def test_second_concurrent_action_on_same_service_is_refused(world):
    world.holding("svc1")
    runner = world.runner()
    first = world.ask(runner, "svc1")
    world.held_pid("svc1")
    second = world.ask(runner, "svc1", ActionVerb.STOP)
    refused = world.finished()
    assert (refused.action_id, refused.outcome) == (second.action_id, ActionResult.FAILED)
    assert refused.detail == "refused: another action of svc1 has not ended"
    world.let_go("svc1")
    assert world.finished().action_id == first.action_id
    third = world.ask(runner, "svc1", ActionVerb.STOP)
    assert (world.finished().action_id, third.verb) == (third.action_id, ActionVerb.STOP)


def test_running_ip_address_announcement_does_not_block_service_stop(world):
    world.holding("svc1", "announce")
    runner = world.runner()
    announcement = world.ask(runner, "svc1", ActionVerb.ANNOUNCE)
    world.held_pid("svc1")
    stop = world.ask(runner, "svc1", ActionVerb.STOP)
    finished = world.finished()
    assert (finished.action_id, finished.outcome) == (stop.action_id, ActionResult.DONE)
    world.let_go("svc1")
    assert world.finished().action_id == announcement.action_id


def ask_with_leave(world, runner, svcname, begin_by):
    """Ask for a start with the action's id that the service has in its name."""
    action_id = int(svcname[3:])
    runner.run(RunAction(f"hb-{svcname}", svcname, action_id, ActionVerb.START, 60.0, begin_by=begin_by))


def test_start_whose_permission_expired_while_queued_does_not_begin(world):
    world.holding("svc1", "stop")
    runner = world.runner(max_parallel=1)
    world.ask(runner, "svc1", ActionVerb.STOP)
    world.held_pid("svc1")
    begin_by = boottime() + 0.2
    ask_with_leave(world, runner, "svc2", begin_by)
    ask_with_leave(world, runner, "svc3", boottime() + 60.0)
    wait_for(lambda: boottime() > begin_by, "the end of the leave")
    world.let_go("svc1")
    outcomes = {answer.service: answer.outcome for answer in (world.finished() for _ in range(3))}
    assert {name for name, outcome in outcomes.items() if outcome is ActionResult.NOT_RUN} == {"hb-svc2"}


def test_queued_start_does_not_begin_after_permission_is_revoked(world):
    world.holding("svc1", "stop")
    runner = world.runner(max_parallel=1)
    world.ask(runner, "svc1", ActionVerb.STOP)
    world.held_pid("svc1")
    ask_with_leave(world, runner, "svc2", boottime() + 60.0)
    runner.update_permit(StartPermit(revoked_up_to=2))
    ask_with_leave(world, runner, "svc3", boottime() + 60.0)
    runner.update_permit(StartPermit(boottime() + 60.0, revoked_up_to=2))  # with the next beat
    answer = world.finished_of("svc2")
    assert (answer.outcome, "not begun" in answer.detail) == (ActionResult.NOT_RUN, True)
    world.let_go("svc1")
    assert world.finished_of("svc3").outcome is ActionResult.DONE


@pytest.mark.parametrize(("left_s", "outcome"), [(60.0, ActionResult.DONE), (-1.0, ActionResult.NOT_RUN)])
def test_guarded_stop_begins_only_within_the_guardians_time(world, left_s, outcome):
    """A later stop would run while the peer starts the service."""
    world.service("svc1", "")
    runner = world.runner()
    runner.update_permit(StartPermit(stops_until=boottime() + left_s))
    runner.run(RunAction("hb-svc1", "svc1", 1, ActionVerb.STOP, 60.0, is_guarded=True))
    assert world.finished().outcome is outcome


@pytest.mark.parametrize(("checks_first", "outcome"), [(True, "not begun"), (False, "done")])
def test_failed_precondition_blocks_stop_only_if_it_is_part_of_planned_move(world, checks_first, outcome):
    world.service("svc1", "def obstacles(): return ['a swap file']\n")
    world.runner().run(RunAction("hb-svc1", "svc1", 1, ActionVerb.STOP, 60.0, checks_first=checks_first))
    answer = world.finished_of("svc1")
    assert (answer.outcome.value, answer.detail) == (outcome, "a swap file" if checks_first else "")


def test_start_whose_permission_expired_while_waiting_for_lock_does_not_begin(world):
    """An operator's action may hold it for a minute."""
    begin_by = boottime() + 1.0
    world.service(
        "svc1",
        "import time\n"
        "from opensvc_hb.linux.clock import boottime\n"
        "def lock():\n"
        f"    while boottime() < {begin_by}: time.sleep(0.01)\n"
        "def start(): raise AssertionError\n",
    )
    runner = world.runner()
    ask_with_leave(world, runner, "svc1", begin_by)
    assert world.finished_of("svc1").outcome is ActionResult.NOT_RUN


@pytest.mark.parametrize(
    ("lasts_s", "void_up_to", "outcome"), [(0.5, 0, ActionResult.DONE), (60.0, 1, ActionResult.NOT_RUN)]
)
def test_start_rechecks_its_permission_when_it_begins(world, lasts_s, void_up_to, outcome):
    waits_until = boottime() + 1.0
    world.service(
        "svc1",
        "import time\n"
        "from opensvc_hb.linux.clock import boottime\n"
        "def lock():\n"
        f"    while boottime() < {waits_until}: time.sleep(0.01)\n",
    )
    runner = world.runner()
    ask_with_leave(world, runner, "svc1", boottime() + lasts_s)
    runner.update_permit(StartPermit(boottime() + 60.0, void_up_to))
    assert world.finished_of("svc1").outcome is outcome


def test_concurrency_limit_queues_actions_but_not_queries(world):
    world.holding("svc1")
    answers = queue.Queue()
    runner = world.runner(max_parallel=1)
    world.ask(runner, "svc1")
    world.held_pid("svc1")
    world.ask(runner, "svc2")
    waiting = world.ask(runner, "svc3")
    runner.status(["svc2"], answers.put)
    assert answers.get(timeout=LIMIT_S) == StatusEvaluated("svc2", to_json(ServiceStatus(())))
    runner.cancel(CancelAction(waiting.service, waiting.action_id))
    cancelled = world.finished()
    assert (cancelled.service, cancelled.outcome) == ("hb-svc3", ActionResult.TIMED_OUT)
    assert cancelled.detail == "cancelled before it began"
    assert cancelled.was_withdrawn
    world.let_go("svc1")
    assert [world.finished().service for _ in range(2)] == ["hb-svc1", "hb-svc2"]


def test_only_a_start_that_waits_can_be_revoked_and_then_never_begins(world):
    runtime_dir = str(world.top / "run/opensvc")
    world.holding("svc1")
    runner = world.runner(max_parallel=1)
    world.ask(runner, "svc1")
    world.held_pid("svc1")
    world.ask(runner, "svc2")
    assert not revoke_ticket(runtime_dir, "svc1")
    wait_for(lambda: revoke_ticket(runtime_dir, "svc2"), "the ticket of the waiting start")
    world.let_go("svc1")
    assert [world.finished().outcome for _ in range(2)] == [ActionResult.DONE, ActionResult.NOT_RUN]
    world.ask(runner, "svc2")
    assert world.finished().outcome is ActionResult.DONE


def test_two_hundred_concurrent_actions_are_all_answered(world):
    runner = world.runner()
    for number in range(200):
        world.ask(runner, f"svc{number}")
    answers = [world.finished() for _ in range(200)]
    assert {answer.service for answer in answers} == {f"hb-svc{number}" for number in range(200)}
    assert {answer.outcome for answer in answers} == {ActionResult.DONE}


def test_actions_are_queued_when_file_descriptors_are_scarce(world):
    limited = ["sh", "-c", 'ulimit -n 40; exec "$@"', "sh", *ARGV]
    runner = world.runner(argv=limited)
    for number in range(50):
        world.ask(runner, f"svc{number}")
    assert {world.finished().outcome for _ in range(50)} == {ActionResult.DONE}


def test_action_inherits_no_priority_signals_or_environment_from_daemon(world, caplog):
    odd = "trap '' USR1 HUP; "
    if os.geteuid() == 0:
        odd += "echo -500 > /proc/$$/oom_score_adj; exec chrt --rr 5 "
    else:
        odd += "exec "
    caplog.set_level(logging.INFO)
    world.service(
        "svc1",
        "import json, os, resource, signal\n"
        "def start():\n"
        "    status = open('/proc/self/status').read()\n"
        "    words = dict(line.split(':', 1) for line in status.splitlines())\n"
        "    print(json.dumps({\n"
        "        'leads': os.getsid(0) == os.getpid() == os.getpgid(0),\n"
        "        'policy': os.sched_getscheduler(0), 'nice': os.nice(0), 'cwd': os.getcwd(),\n"
        "        'input': os.readlink('/proc/self/fd/0'),\n"
        "        'oom': int(open('/proc/self/oom_score_adj').read()) >= 0,\n"
        "        'ignored': int(words['SigIgn'], 16), 'blocked': int(words['SigBlk'], 16),\n"
        "        'files': len(os.listdir('/proc/self/fd')),\n"
        "        'variables': sorted(set(os.environ) & {'NOTIFY_SOCKET', 'WATCHDOG_USEC', 'PATH'}),\n"
        "    }))\n",
    )
    world.ask(world.runner(argv=["sh", "-c", odd + '"$@"', "sh", *ARGV]), "svc1")
    assert world.finished().outcome is ActionResult.DONE
    output = json.loads(output_of(caplog, "svc1")[0])
    assert output["leads"]
    assert output["oom"]
    assert (output["policy"], output["nice"], output["cwd"], output["input"]) == (
        os.SCHED_OTHER,
        0,
        "/",
        "/dev/null",
    )
    # Signals 32 and 33 are the C library's own: it lets no program set them back.
    own = 0b11 << 31
    assert (output["ignored"] & ~own, output["blocked"]) == (0, 0)
    what = "three streams, results, orders, book, leave, the last process's number, the lock, the listing"
    assert output["files"] == 10, what
    assert output["variables"] == ["PATH"]


def test_status_probe_waits_for_action_left_by_previous_runner(world):
    locks = world.top / "run/opensvc/lock"
    locks.mkdir(parents=True)
    with (locks / "svc1").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        runner = world.runner()
        world.ask(runner, "svc1", ActionVerb.VERIFY)
        world.ask(runner, "svc2", ActionVerb.VERIFY)
        assert world.finished().service == "hb-svc2"
        wait_for(lambda: is_waited_for(locks / "svc1"), "the verification to wait for the lock")
        assert world.inbox.empty()
    assert world.finished().avail is Avail.UP


def test_status_probe_waits_for_start_that_has_not_yet_taken_service_lock(world):
    world.holding("svc1")
    world.ask(world.runner(), "svc1")
    world.held_pid("svc1")
    after = world.runner()
    world.ask(after, "svc1", ActionVerb.VERIFY)
    world.ask(after, "svc2", ActionVerb.VERIFY)
    assert world.finished().service == "hb-svc2"
    begun = world.top / "run/opensvc/lock/.svc1.begun"
    wait_for(lambda: is_waited_for(begun), "the verification to wait for the start")
    world.let_go("svc1")
    assert sorted(world.finished().verb.value for _ in range(2)) == ["start", "verify"]


def test_service_list_from_agent_is_converted_to_daemon_services(world):
    world.service(
        "declare",
        "def declare():\n"
        "    service = dict(svcname='svc1', name='hb1', nodes=('n1', 'n2'),"
        " start_limit_s=5, stop_limit_s=6.5)\n"
        "    return [service], ['svc2.env:1: no']\n",
    )
    answers = queue.Queue()
    world.runner().declare(answers.put)
    declared = answers.get(timeout=LIMIT_S)
    assert declared.services == (Service("hb1", "svc1", ("n1", "n2"), 5, 6.5),)
    assert [(finding.subject, finding.line) for finding in declared.findings] == [("svc2", "svc2.env:1: no")]


def test_failed_status_query_is_answered_with_reason(world):
    world.service("svc1", "def status(): raise KeyError('fs#1')\n")
    world.service("svc2", "def status(): import signal; signal.pause()\n")
    world.service(
        "svc3",
        "from opensvc_hb.errors import ConfigurationError\n"
        "def status(): raise ConfigurationError('svc3.env', 7, 'fs#1.dev', 'must be set')\n",
    )
    answers = queue.Queue()
    runner = world.runner()
    runner.status(["svc1"], answers.put)
    assert answers.get(timeout=LIMIT_S) == QueryFailed("svc1", "'fs#1' is missing")
    runner.status(["svc2"], answers.put, limit_s=0.2)
    assert answers.get(timeout=LIMIT_S) == QueryFailed("svc2", "its time limit of 0.2 s passed")
    runner.status(["svc3"], answers.put)
    assert answers.get(timeout=LIMIT_S) == QueryFailed("svc3", "svc3.env:7: fs#1.dev: must be set")


def test_batched_status_queries_are_answered_per_service(world):
    world.service("svc2", "def status(): raise KeyError('fs#1')\n")
    world.service("svc4", "def status(): import signal; signal.pause()\n")
    answers = queue.Queue()
    runner = world.runner()
    well = to_json(ServiceStatus(()))
    for limit_s in growing_limits(0.5):
        runner.status(["svc1", "svc2", "svc3", "svc4", "svc5"], answers.put, limit_s=limit_s)
        replies = [answers.get(timeout=LIMIT_S) for _ in range(5)]
        if replies[2] == StatusEvaluated("svc3", well):
            break
    late = f"its time limit of {limit_s:g} s passed"
    assert replies == [
        StatusEvaluated("svc1", well),
        QueryFailed("svc2", "'fs#1' is missing"),
        StatusEvaluated("svc3", well),
        QueryFailed("svc4", late, was_in_batch=True),
        QueryFailed("svc5", late, was_in_batch=True),
    ]


def test_action_result_is_delivered_even_if_its_process_cannot_exit(world):
    world.service(
        "svc1",
        "def avail():\n"
        "    import os, pathlib, signal, threading\n"
        "    threading.Thread(target=threading.Event().wait, daemon=True).start()\n"
        "    os._exit = lambda status: signal.pause()\n"
        "    (pathlib.Path(HERE) / 'svc1.pid').write_text(str(os.getpid()))\n"
        "    return 'unknown'\n",
    )
    runner = world.runner()
    world.ask(runner, "svc1")
    finished = world.finished()
    assert (finished.outcome, finished.avail) == (ActionResult.DONE, Avail.UNKNOWN)
    pid = world.held_pid("svc1")
    assert not is_gone(pid)
    world.service("svc1", "")
    world.ask(runner, "svc1", ActionVerb.VERIFY)
    assert world.finished().avail is Avail.UP
    os.kill(pid, signal.SIGKILL)
    wait_for(lambda: read_pid(pid) is None, "the child to be reaped")


def test_large_status_document_arrives_complete(world):
    world.service("svc1", "def status(): return 'x' * 3000000\n")
    answers = queue.Queue()
    world.runner().status(["svc1"], answers.put)
    assert len(from_json(ServiceStatus, answers.get(timeout=LIMIT_S).text).lacks) == 3000000


def test_a_killed_runner_is_replaced_and_its_actions_are_answered(world):
    world.holding("svc1")
    runner = world.runner()
    world.ask(runner, "svc1")
    pid = world.held_pid("svc1")
    os.kill(parent_of(pid), signal.SIGKILL)
    finished = world.finished()
    assert is_gone(pid)
    assert (finished.service, finished.outcome, finished.avail) == (
        "hb-svc1",
        ActionResult.FAILED,
        Avail.UNKNOWN,
    )
    assert "killed by signal 9" in finished.detail
    world.ask(runner, "svc2")
    assert world.finished().outcome is ActionResult.DONE


def test_a_runner_that_hangs_is_replaced(world):
    ahead_s = [0.0]
    world.holding("svc1")
    runner = world.runner(clock=lambda: boottime() + ahead_s[0])
    world.ask(runner, "svc1")
    pid = world.held_pid("svc1")
    stopped = parent_of(pid)
    os.kill(stopped, signal.SIGSTOP)

    def answered():
        ahead_s[0] += 20.0  # first a ping is due, then its answer is overdue
        runner.cancel(CancelAction("nobody", 0))  # wakes the thread, which looks at its clock
        return not world.inbox.empty()

    wait_for(answered, "the answer for the action of the runner that hangs")
    finished = world.finished()
    assert finished.outcome is ActionResult.FAILED
    assert "said nothing for 30 s" in finished.detail
    assert is_gone(stopped)
    assert is_gone(pid)


def test_each_runner_that_is_not_ready_in_time_gets_twice_as_long(world, caplog):
    """On an overloaded machine the imports may take longer than the first limit."""
    ahead_s = [0.0]
    never_ready = [ARGV[0], "-c", "import os, sys; os.read(int(sys.argv[2]), 1)"]  # ends with its socket
    runner = world.runner(argv=never_ready, clock=lambda: boottime() + ahead_s[0])
    world.ask(runner, "svc1")

    def answered():
        ahead_s[0] += 100.0
        runner.cancel(CancelAction("nobody", 0))  # wakes the thread, which looks at its clock
        return not world.inbox.empty()

    wait_for(answered, "the answer for the action that no runner has begun")
    limits = [text.split()[-2] for text in caplog.messages if "said nothing" in text]
    assert limits[:5] == ["30", "60", "120", "240", "240"]


def test_an_agent_that_cannot_be_loaded_fails_actions_with_the_reason(world):
    argv = [*ARGV[:-1], "runner_fake_adapter:Nothing"]
    world.ask(world.runner(argv=argv), "svc1")
    finished = world.finished()
    assert finished.outcome is ActionResult.FAILED
    assert "cannot load the agent: module 'runner_fake_adapter' has no" in finished.detail


def test_a_runner_that_cannot_even_be_started_fails_actions(world):
    world.ask(world.runner(argv=["/nonexistent/python"]), "svc1")
    finished = world.finished()
    assert finished.outcome is ActionResult.FAILED
    assert "cannot start the action runner" in finished.detail


def test_closing_runner_lets_running_action_finish_and_refuses_new_ones(world):
    world.holding("svc1")
    runner = world.runner()
    world.ask(runner, "svc1")
    world.held_pid("svc1")
    runner.close()
    late = world.ask(runner, "svc2")
    refused = world.finished()
    assert (refused.action_id, refused.outcome, refused.detail) == (
        late.action_id,
        ActionResult.FAILED,
        "the daemon stops",
    )
    world.let_go("svc1")
    assert (world.finished().outcome, (world.top / "svc1.done").exists()) == (ActionResult.DONE, True)


@pytest.fixture
def bare(world):
    bare = BareRunner(world)
    yield bare
    bare.close()


def test_when_the_daemon_is_gone_an_action_finishes_and_the_runner_ends(world, bare):
    world.holding("svc1", more="    print('still at it')\n")
    bare.hear(Ready)
    bare.ask(1, ActionVerb.START, "svc1")
    assert bare.who_begins(1) == world.held_pid("svc1")
    bare.hear(Printed)
    bare.socket.close()
    world.let_go("svc1")
    assert bare.popen.wait(LIMIT_S) == 0
    assert (world.top / "svc1.done").exists()
    assert bare.popen.stderr.read() == b"svc1: start: done \n"


def test_action_timeout_still_applies_after_daemon_exits(world, bare):
    world.holding("svc1")
    bare.hear(Ready)
    bare.ask(1, ActionVerb.START, "svc1", limit_s=2.0)
    pid = bare.who_begins(1)
    bare.socket.close()
    assert bare.popen.wait(LIMIT_S) == 0
    assert is_gone(pid)


def test_running_actions_and_their_pids_are_still_known_after_runner_dies(world, bare):
    world.holding("svc1")
    bare.hear(Ready)
    bare.ask(1, ActionVerb.START, "svc1")
    pid = world.held_pid("svc1")
    bare.popen.kill()
    bare.popen.wait()
    assert {number: session.pid for number, session in bare.book.read().items()} == {1: pid}
    world.let_go("svc1")
    wait_for(lambda: is_gone(pid), "its end")
    assert bare.book.read() == {1: None}, "it is started"


def test_endless_output_line_is_split_and_invalid_bytes_are_replaced(world, bare):
    world.service("svc1", "import os\ndef start(): os.write(1, b'y' * 20000 + b'\\xff\\n\\0order x\\n')\n")
    bare.hear(Ready)
    bare.ask(1, ActionVerb.START, "svc1")
    bare.hear(Finished)
    texts = [text for message in bare.heard if isinstance(message, Printed) for text in message.texts]
    assert [len(text) for text in texts] == [8192, 8192, 20001 - 2 * 8192, len("\0order x")]
    assert texts[2].endswith("\ufffd")
