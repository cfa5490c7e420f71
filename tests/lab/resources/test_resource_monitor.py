"""An application dies while its node lives: restarted, moved to the other node, or held there."""

import sys
import time

import pytest

from opensvc_hb.errors import ExitCode
from opensvc_hb.linux.kernel_files import text_of
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready
from tests.lab.programs import stalling_server

pytestmark = pytest.mark.lab

TIMEOUT_S = 10.0
HAND_SCRIPT = """#!/bin/sh
case $1 in
start) setsid {server} </dev/null >/dev/null 2>&1 & echo $! >/run/hand.pid ;;
stop) kill $(cat /run/hand.pid); sleep 2 ;;
restart) $0 stop; sleep 3; $0 start ;;
esac
"""
PACE = "monitor_interval = 1\n"


def watched(restarts, **rest):
    """A service whose application is watched, and restarted so often."""
    return ProbeService("web", app_more=f"monitor = true\nrestart = {restarts}\n", **rest)


def kill_application(lab, node):
    """Kill the process of the service, as a bug in it would; returns when it is gone."""
    [span] = [span for span in lab.living("web") if span.node == node]
    lab.node(node).run(["kill", "-9", str(span.pid)]).check()
    lab.wait(lambda: span.run not in [one.run for one in lab.living("web")], "its process is gone")


def texts(lab, node, rule):
    """The journal's entries of one rule."""
    return [entry["text"] for entry in lab.node(node).events("web") if entry["rule"] == rule]


@pytest.mark.main_promise
@pytest.mark.any_agent
def test_an_application_that_dies_is_restarted_where_it_ran(lab):
    ready(lab, TIMEOUT_S, watched(restarts=2), more=PACE)
    kill_application(lab, "n1")
    lab.wait(lambda: len(lab.spans("web")) == 2 and lab.living("web"), "web lives again")
    assert [span.node for span in lab.spans("web")] == ["n1", "n1"]
    lab.wait_states(lab.node("n1"), "web", {"n1": "STARTED", "n2": "STOPPED"})
    lab.wait(lambda: texts(lab, "n1", "M1"), "it is seen up again")
    # a busy machine may not begin the first one, which does not count
    assert set(texts(lab, "n1", "M4")) == {"app#1 is down: restart 1/2"}


@pytest.mark.nightly
@pytest.mark.any_agent
def test_program_without_a_check_is_left_to_a_person_each_time_and_restarted_after_a_crash(lab, workdir):
    server = f"{sys.executable} -IS {stalling_server.__file__} 7001 0"
    script = workdir / "hand"
    script.write_text(HAND_SCRIPT.format(server=server))
    script.chmod(0o755)
    section = f"[app#2]\nscript = {script}\nstart = 1\nstop = 1\n"
    ready(lab, TIMEOUT_S, ProbeService("web", more=section), more=PACE)
    n1 = lab.node("n1")
    record = n1.root / "run/opensvc/web.app#2.ports"

    def server_pid():
        return n1.run(["pgrep", "-f", f"^{server}"]).out.strip()

    lab.wait(lambda: "7001" in text_of(record), "its port is known")

    def give_order(verb):
        """Return the pid of the new program, once the daemon waits for its end."""
        n1.run([str(script), verb]).check()
        pid = lab.wait(server_pid, "it runs again")
        has_pidfd = ["sh", "-c", f"grep -qsx 'Pid:.{pid}' /proc/[0-9]*/fdinfo/*"]
        lab.wait(lambda: n1.run(has_pidfd).status == 0, "the daemon watches it")
        return pid

    give_order("restart")
    n1.run([str(script), "stop"]).check()
    lab.wait(lambda: texts(lab, "n1", "M22"), "the stop is known")
    pid = give_order("start")
    assert texts(lab, "n1", "M4") == []
    n1.run(["kill", "-KILL", pid]).check()
    lab.wait(lambda: server_pid() not in ("", pid), "the cluster has started it")
    assert {span.node for span in lab.spans("web")} == {"n1"}


@pytest.mark.nightly
@pytest.mark.any_agent
def test_failed_application_with_no_restarts_allowed_moves_and_its_old_node_is_a_spare(lab):
    ready(lab, TIMEOUT_S, watched(restarts=0), more=PACE)
    kill_application(lab, "n1")
    lab.wait_state("n2", "web", "STARTED")
    both = {"n1": "STOPPED", "n2": "STARTED"}
    lab.wait(lambda: lab.node("n1").states("web") == both, "n1 hears it")
    assert [span.node for span in lab.living("web")] == ["n2"]
    assert not lab.overlaps()
    lab.node("n2").kill()
    lab.wait_state("n1", "web", "STARTED")


@pytest.mark.nightly
@pytest.mark.any_agent
def test_failed_service_stays_with_alarm_while_other_node_is_frozen(lab):
    ready(lab, TIMEOUT_S, watched(restarts=0), more=PACE)
    n1, n2 = lab.nodes
    n2.hbmgr("freeze-stop", "web").check()
    lab.wait(lambda: n1.states("web")["n2"] == "FROZEN_STOP", "n1 hears it")
    kill_application(lab, "n1")
    lab.wait(lambda: texts(lab, "n1", "M9"), "an alarm says that the other node cannot take it")
    lab.wait_states(n1, "web", {"n1": "STARTED", "n2": "FROZEN_STOP"})
    words = " ".join(n1.hbmgr("status").check().out.split())
    assert "ALARM web on n1: app#1 is down" in words
    assert "M9" not in words
    n2.hbmgr("unfreeze", "web").check()
    lab.wait_state("n2", "web", "STARTED")


@pytest.mark.nightly
@pytest.mark.parametrize(("command", "operator"), [("switch", "n1"), ("switch", "n2"), ("drill", "n1")])
def test_move_fails_if_the_application_dies_two_seconds_after_its_start(lab, command, operator):
    start = "/bin/sh -c 'test -e /run/broken && exec sleep 2 || exec sleep 1000'"
    dying = f"[app#2]\ntype = simple\nstart = {start}\nmonitor = true\nrestart = 2\n"
    ready(lab, TIMEOUT_S, ProbeService("web", more=dying))
    lab.node("n2").run(["touch", "/run/broken"]).check()
    words = ["switch", "web", "--to", "n2"] if command == "switch" else ["drill", "web", "--yes"]
    result = lab.node(operator).hbmgr(*words)
    assert result.status == (ExitCode.FAILED if command == "switch" else ExitCode.REFUSED), result
    assert "web did not stay up on n2: app#2 is down" in " ".join(result.err.split())
    lab.wait_state("n1", "web", "STARTED")
    assert not lab.node("n1").hbmgr("status").out.startswith("all is well")


@pytest.mark.nightly
def test_resource_monitor_command_has_the_daemon_probe_the_service(lab):
    ready(lab, TIMEOUT_S, watched(restarts=1), more="monitor_interval = 3600\n")
    n1 = lab.node("n1")
    quiet = n1.svcmgr("-s", "web", "resource", "monitor").check()
    assert quiet.out + quiet.err == ""
    n1.svcmgr("-s", "web", "--cluster", "stop", "--rid", "app#1").check()  # the daemon would notice a crash
    n1.svcmgr("-s", "web", "resource", "monitor").check()
    lab.wait(lambda: texts(lab, "n1", "M22"), "the daemon's probe")


@pytest.mark.nightly
@pytest.mark.any_agent
def test_stop_by_the_start_script_is_an_order(lab):
    lab.configure(TIMEOUT_S, [watched(restarts=2)], more=PACE)
    script = lab.script_of("web")
    script.write_text(
        script.read_text().replace("exec /", "/").rstrip() + ' && { [ "$1" != stop ] || sleep 2; }\n'
    )
    lab.start_daemons()
    lab.hand_over("web")
    n1 = lab.node("n1")
    [span] = lab.living("web")
    has_pidfd = ["sh", "-c", f"grep -qsx 'Pid:.{span.pid}' /proc/[0-9]*/fdinfo/*"]
    lab.wait(lambda: n1.run(has_pidfd).status == 0, "the daemon waits for the program's end")
    n1.run([str(script), "stop"]).check()
    lab.wait(lambda: texts(lab, "n1", "M22"), "the stop is known")
    assert (len(lab.spans("web")), lab.living("web")) == (1, [])


@pytest.mark.nightly
@pytest.mark.any_agent
@pytest.mark.parametrize("selection", [("--rid", "app#1"), ()], ids=["stop --rid", "stop --cluster"])
def test_stop_through_the_agent_is_an_order_that_outlasts_the_daemon(lab, selection):
    if not selection and lab.by_hand != "--cluster":
        selection = ("--rid", "app")  # with agent 2.1, a whole stop is `hbmgr off`
    ready(lab, TIMEOUT_S, watched(restarts=2), more=PACE)
    n1 = lab.node("n1")
    lab.wait(lambda: "app#1" in n1.hbmgr("status", "web").out, "the monitor has seen it")
    n1.agent("web", "stop", *selection, lab.by_hand).check()
    lab.wait(lambda: len(texts(lab, "n1", "M22")) == 1, "the stop is known")
    n1.stop_daemon()
    n1.start_daemon()
    lab.wait(lambda: len(texts(lab, "n1", "M22")) == 2, "the new daemon knows it")
    assert (len(lab.spans("web")), lab.living("web"), n1.state("web")) == (1, [], "STARTED")
    n1.agent("web", "start", *selection, lab.by_hand).check()
    lab.wait(lambda: texts(lab, "n1", "M1"), "it is seen up again")
    kill_application(lab, "n1")
    lab.wait(lambda: len(lab.spans("web")) == 3 and lab.living("web"), "the crash is repaired")
    assert {span.node for span in lab.spans("web")} == {"n1"}


@pytest.mark.nightly
@pytest.mark.any_agent
def test_service_moves_to_node_whose_network_interface_has_carrier(lab):
    address = "[ip#1]\nipname = 10.101.0.50\nipdev = eth1\nnetmask = 24\nmonitor = true\n"
    ready(lab, TIMEOUT_S, ProbeService("web", more=address), more=PACE)
    n1, n2 = lab.nodes
    lab.cut("n1", "eth1")
    lab.wait_state("n2", "web", "STARTED")
    assert [span.node for span in lab.living("web")] == ["n2"]
    lab.wait(lambda: "interface eth1 has no link" in " ".join(n1.hbmgr("status").out.split()), "n1 says why")
    lab.cut("n2", "eth1")
    lab.wait(lambda: texts(lab, "n2", "M11"), "n2 knows that it is no better there")
    lab.wait_states(n2, "web", {"n1": "STOPPED", "n2": "STARTED"})
    lab.heal("n1", "eth1")
    lab.wait_state("n1", "web", "STARTED")


@pytest.mark.nightly
@pytest.mark.any_agent
def test_address_without_link_is_not_restarted_before_its_service_moves(lab):
    """A restart brings no cable back."""
    address = "[ip#1]\nipname = 10.101.0.50\nipdev = eth1\nnetmask = 24\nmonitor = true\n"
    address += "restart = 1\nready_timeout = 8\n"
    ready(lab, TIMEOUT_S, ProbeService("web", more=address), more=PACE)
    assert lab.node("n1").status()["lease"]["needed"]
    lab.cut("n1", "eth1")
    lab.wait_state("n2", "web", "STARTED")
    assert texts(lab, "n1", "M20")
    assert not texts(lab, "n1", "M4")
    assert not lab.overlaps()


def start_with_rare_checks(lab):
    """Start `web` with an address on eth1; no periodic check comes before the test ends."""
    address = "[ip#1]\nipname = 10.101.0.50\nipdev = eth1\nnetmask = 24\n"
    ready(lab, TIMEOUT_S, ProbeService("web", more=address), more="status_interval = 3600\n")


@pytest.mark.nightly
def test_lost_link_waits_only_as_long_as_a_move_takes(lab):
    """The kernel's event and the spare's answer are enough: no periodic check comes in time."""
    address = "[ip#1]\nipname = 10.101.0.50\nipdev = eth1\nnetmask = 24\n"
    pace = "status_interval = 3600\nmonitor_interval = 3600\n"
    ready(lab, 2 * TIMEOUT_S, ProbeService("web", more=address), more=pace)
    n2 = lab.node("n2")
    n2.hbmgr("switch", "web", "--to", "n2").check()
    settled_at = time.monotonic() + 2 * TIMEOUT_S
    lab.wait(lambda: time.monotonic() > settled_at, "n1 has had its link for a timeout", 4 * TIMEOUT_S)
    lab.cut("n2", "eth1")
    lab.wait_state("n1", "web", "STARTED")
    assert "switch, because its last stop and start took only" in texts(lab, "n2", "M15")[0]
    assert not lab.overlaps()


@pytest.mark.nightly
def test_spare_node_can_take_a_service_as_soon_as_its_link_returns(lab):
    """The error of its last check must not outlast its cause. Until then, the refusal names the node."""
    start_with_rare_checks(lab)
    n2 = lab.node("n2")
    lab.cut("n2", "eth1")
    lab.wait(lambda: "n2 cannot start web" in n2.hbmgr("status").out, "n2 has noticed the cut")
    lab.wait(lambda: "do not reach n1 and n2" in n2.hbmgr("health").out, "both nodes miss the heartbeats")
    assert n2.hbmgr("check").err.count("error: ") == 1
    for node in lab.nodes:
        page = node.hbmgr("status").out
        assert page.count("ALARM") == 1, page
        assert ("ip link show eth1\n" if node is n2 else "ip link show eth1  # on n2") in page
    assert "n2 cannot start it: ip#1" in n2.hbmgr("switch", "web", "--to", "n2").err
    lab.heal("n2", "eth1")
    lab.wait(lambda: n2.hbmgr("switch", "web", "--to", "n2").status == 0, "n2 takes the service")


@pytest.mark.nightly
def test_switch_is_refused_if_the_link_of_the_spare_node_has_returned_only_briefly(lab):
    """A check sees the link while it is back. That result must not outlast the next cut."""
    start_with_rare_checks(lab)
    n1, n2 = lab.nodes

    def knows_of_the_cut():
        return "n2 cannot start web" in n1.hbmgr("status").out

    for _ in range(3):
        lab.cut("n2", "eth1")
        lab.wait(knows_of_the_cut, "n1 knows of the cut")
        refused = n1.hbmgr("switch", "web")
        assert "interface eth1 has no link" in refused.err
        assert refused.status == ExitCode.REFUSED
        lab.heal("n2", "eth1")
        n2.hbmgr("check")
        lab.wait(lambda: not knows_of_the_cut(), "n1 knows that the link is back")
    assert [span.node for span in lab.spans("web")] == ["n1"]


@pytest.mark.nightly
@pytest.mark.parametrize("operator", ["n1", "n2"])
def test_hold_off_and_on_work_on_either_node_while_an_address_waits_for_the_link(lab, operator):
    address = "[ip#1]\nipname = 10.101.0.50\nipdev = eth1\nnetmask = 24\nmonitor = true\n"
    address += "restart = 5\nready_timeout = 600\n"
    ready(lab, TIMEOUT_S, ProbeService("web", more=address), more=PACE)
    node = lab.node(operator)
    lab.cut("n1", "eth1")
    lab.wait(lambda: texts(lab, "n1", "M20"), "the address waits")
    assert "FROZEN_START on n1" in node.hbmgr("hold", "web").check().out
    node.hbmgr("on", "web")
    lab.wait(lambda: len(texts(lab, "n1", "M20")) >= 2, "the address waits again")
    assert "FROZEN_STOP on n1" in node.hbmgr("off", "web").check().out
    assert "STARTED on n2" in node.hbmgr("on", "web").check().out
    assert not lab.overlaps()


@pytest.mark.nightly
@pytest.mark.any_agent
def test_retry_fails_while_the_address_has_no_link(lab):
    """Nothing can be started, and users still do not reach the service."""
    address = "[ip#1]\nipname = 10.101.0.50\nipdev = eth1\nnetmask = 24\nmonitor = false\n"
    ready(lab, TIMEOUT_S, ProbeService("web", more=address))
    lab.cut("n1", "eth1")
    lab.wait(lambda: texts(lab, "n1", "O9"), "n1 has noticed the cut")
    for node in lab.nodes:
        retried = node.hbmgr("retry", "web")
        assert retried.status == 1
        assert "hbmgr switch web" in retried.err
    lab.heal("n1", "eth1")
    lab.wait(lambda: lab.node("n1").hbmgr("retry", "web").status == 0, "the link is back")


@pytest.mark.any_agent
def test_removed_address_is_restored_without_a_periodic_check(lab):
    """networkd and NetworkManager remove it at each of their restarts."""
    address = "[ip#1]\nipname = 10.101.0.50\nipdev = eth1\nnetmask = 24\nmonitor = true\nrestart = 2\n"
    ready(
        lab,
        TIMEOUT_S,
        ProbeService("web", more=address),
        more="monitor_interval = 3600\nstatus_interval = 3600\n",
    )
    n1 = lab.node("n1")
    for count in (1, 2, 3):
        n1.run(["ip", "address", "flush", "to", "10.101.0.50/32"]).check()
        lab.wait(
            lambda count=count: texts(lab, "n1", "M1").count("ip#1 is up") == count,
            "the address is seen again",
        )
        assert "10.101.0.50/" in n1.run(["ip", "address"]).out
    assert [span.node for span in lab.spans("web")] == ["n1"]
