"""A client measures each kind of outage, and the report has its length, its kind and its origin."""

import itertools
import sys
import time

import pytest

from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready
from tests.lab.programs import stalling_server

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(400)]

ADDRESS = "10.101.0.100"
SERVER = f"{sys.executable} -IS {stalling_server.__file__} 7001 0 0.0.0.0"
CRASHES = 8  # more than the journal has in full
SLACK_S = 1.0  # the client needs a moment for each attempt, and a server to listen after its start
# Prints the wall clock for each answer. It keeps an unanswered connection, as a waiting client does.
CLIENT = f"""
import socket, time
waiting = []
while True:
    try:
        client = socket.create_connection(("{ADDRESS}", 7001), 0.3)
        waiting = [*waiting[-3:], client]
        client.sendall(b"hello")
        if client.recv(99):
            print(time.time(), flush=True)
    except OSError:
        pass
    time.sleep(0.05)
"""
DEADLOCK = "exec 3<>/dev/tcp/127.0.0.1/7001; printf deadlock >&3; read -n 1 <&3"


def crash(lab):
    lab.node("n1").shell(f"kill -KILL $(pgrep -f '^{SERVER}')").check()


def hang(lab):
    lab.node("n1").run(["bash", "-c", DEADLOCK]).check()


def cable(lab):
    lab.cut("n1", "eth1")


def power_cut(lab):
    lab.node("n1").kill()


def cut_of_both(lab):
    for node in lab.nodes:
        node.kill()
    for node in lab.nodes:
        lab.boot(node.name)
    lab.start_daemons()


def switch(lab):
    lab.node("n2").hbmgr("switch", "web", "--to", "n2", "--reason", "new fan").check()


def failed_switch(lab):
    lab.node("n2").shell("touch /run/broken").check()
    assert lab.node("n1").hbmgr("switch", "web").status == 1


@pytest.fixture
def answers(lab, workdir):
    """Start the service on n1, and a client; return a function that gives the time of each answer."""
    server = f"[app#2]\ntype = simple\nstart = {SERVER}\ntags = restart_on_hang\n"
    server += "blocking_pre_start = test ! -e /run/broken\n"
    ready(lab, 5.0, ProbeService("web", address=ADDRESS, stop_takes_s=2.0, more=server))
    log = workdir / "client.log"
    lab.switch.machine.run(["ip", "address", "add", "10.101.0.200/24", "dev", "br-eth1"]).check()
    lab.switch.machine.spawn([sys.executable, "-c", CLIENT], log)

    def times():
        return [float(line) for line in log.read_text().splitlines()[:-1]] if log.exists() else []

    # A server that hangs before the daemon has seen it serve counts as starting.
    lab.wait(lambda: len(times()) > 250, "the client has been served for two polls of the ports")
    return times


def ended_outages(lab):
    outages = lab.node("n2").hbmgr("report", "--format", "json").check().json()["services"]["web"]["outages"]
    return outages if all(outage["end_s"] for outage in outages) else []


def longest_waits(times, count):
    """Return the client's longest waits, each as its length and its begin."""
    return sorted((later - earlier, earlier) for earlier, later in itertools.pairwise(times))[-count:]


@pytest.mark.parametrize(
    ("fault", "kind", "why", "target"),
    [
        (crash, "restart", "app#2 was down", "n1"),
        (hang, "restart", "app#2 was down", "n1"),
        (cable, "takeover", "ip#1 was down", "n2"),
        (power_cut, "takeover", "n1 was silent: taken over", "n2"),
        (cut_of_both, "restart", "n1 went down between", "n1"),
        (switch, "by order", "switch by root on n2: new fan", "n2"),
        (failed_switch, "failed move", "switch by root", "n1"),
    ],
)
def test_report_has_the_outage_that_a_client_has_measured(lab, answers, fault, kind, why, target):
    fault(lab)
    [outage] = lab.wait(lambda: ended_outages(lab), "the report has the outage", 180)
    lab.wait(lambda: answers()[-1] > outage["end_s"] + 1, "the client is served again")
    [(waited_s, lost_at)] = longest_waits(answers(), 1)
    print(f"the client has waited {waited_s:.1f} s from {lost_at}; the report: {outage}")
    shortest_s, longest_s = outage["away_between"]
    assert shortest_s - SLACK_S <= waited_s <= longest_s + SLACK_S
    assert (outage["kind"], outage["why"][: len(why)], outage["target"]) == (kind, why, target)
    if fault is cut_of_both:
        earliest_s, latest_s = outage["begin_between"]
        assert earliest_s <= lost_at <= latest_s
        bounds = [time.strftime("%H:%M:%S", time.localtime(at_s)) for at_s in (earliest_s, latest_s)]
        assert " to ".join(bounds) in lab.node("n2").hbmgr("report").check().out


def test_report_has_each_outage_of_a_crash_loop_and_none_while_the_program_is_up(lab, answers):
    n2 = lab.node("n2")
    n2.hbmgr("freeze-stop", "web").check()
    for count in range(1, CRASHES + 1):
        crash(lab)
        outages = lab.wait(
            lambda count=count: len(found := ended_outages(lab)) == count and found, "the outage has ended"
        )
        lab.wait(
            lambda end_s=outages[-1]["end_s"]: answers()[-1] > end_s + 6, "the program has served for 6 s"
        )
    assert "keeps failing" in n2.hbmgr("status").out
    assert f"after a failure {CRASHES} times" in " ".join(n2.hbmgr("status").out.split())
    waited_s = sum(seconds for seconds, _at in longest_waits(answers(), CRASHES))
    longest_s = sum(outage["away_between"][1] for outage in outages)
    print(f"the client has waited {waited_s:.1f} s; the report: up to {longest_s:.1f} s")
    assert waited_s - CRASHES * SLACK_S <= longest_s <= waited_s + CRASHES * SLACK_S
