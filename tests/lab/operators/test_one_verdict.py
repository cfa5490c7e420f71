"""Real daemons agree on one verdict, which stays green through ordinary work."""

import signal

import pytest

from tests.lab.lease_scene import ready

pytestmark = [pytest.mark.lab, pytest.mark.nightly]


@pytest.fixture
def pair(lab):
    """The service web runs on n1, and all is well."""
    ready(lab, 6.0)
    lab.wait(lambda: levels(lab) == {"well"}, "all is well on both nodes")
    return lab


def levels(lab):
    return {node.status()["verdict"]["level"] for node in lab.nodes}


def test_verdict_stays_green_after_a_switch_a_reload_and_a_check(pair):
    """Each of them causes a new round of checks, and none leaves a gap in the evidence."""
    n1, n2 = pair.nodes
    n1.hbmgr("switch", "web").check()
    pair.hold(lambda: levels(pair) == {"well"}, 8.0, "the verdict is green after the switch")
    n1.hbmgr("reload").check()
    assert n2.hbmgr("check").check().out.startswith("all is well")
    pair.hold(lambda: levels(pair) == {"well"}, 4.0, "the verdict is green after the check")


def test_crash_of_a_daemon_is_an_alarm_on_all_nodes_but_a_restart_is_not(pair):
    n1, n2 = pair.nodes
    n2.stop_daemon()
    n2.start_daemon()
    pair.wait(lambda: levels(pair) == {"well"}, "all is well after the restart")
    n2.stop_daemon(signal.SIGKILL)
    n2.start_daemon()
    pair.wait(lambda: [each["id"] for each in n1.status()["findings"]] == ["daemon-crashed"], "n1 knows")
    assert n1.hbmgr("health").out.startswith("WARNING: 1 alarm: on n2: the daemon crashed")
    n2.hbmgr(*n1.status()["findings"][0]["command"].split()[1:]).check()
    pair.wait(lambda: levels(pair) == {"well"}, "all is well again")
