"""`hbmgr setup` on a cluster that exists: another timeout, a watchdog, and its exit code."""

import pytest

from opensvc_hb.admin.cluster.files import SOFTDOG
from opensvc_hb.admin.cluster.requests import CheckOutput, run_check
from opensvc_hb.admin.cluster.running import with_timeout
from opensvc_hb.daemon.configuration.files import read_cluster_files
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from tests.unit.admin.setup_pair import ALL, INTEL, Pair

ETCD_LINES = "n1 etcd http://127.0.0.1:9 /web/n1 5\nn2 etcd http://127.0.0.1:9 /web/n2 5\n"  # never queried


@pytest.fixture
def pair(tmp_path):
    pair = Pair(tmp_path)
    pair.watchdogs = dict.fromkeys(ALL, INTEL)
    for root in pair.roots.values():
        root.shares_machine = False
    pair.set_up("--networks-alone")
    return pair


def append(pair, name, text, nodes=("n1", "n2")):
    for node in nodes:
        with (pair.roots[node].hb / name).open("a") as file:
            file.write(text)


def timeouts(pair, node):
    return {link.timeout_s for link in read_cluster_files(pair.roots[node], node).links}


@pytest.mark.parametrize(
    "text",
    [
        "n1  dio /dev/5 5   {}  # was 5\r\n# n2 dio /dev/5 5 5\n",
        "\xef\xbb\xbf# one two three four 5\nn1\tunicast eth0 192.0.2.5 5 {}",
        "# A node that is silent on all of them for {} s (last column) counts as dead.\n",
    ],
)
def test_only_the_timeout_of_monitor_changes(text):
    assert with_timeout(text.format(5), 60) == text.format(60)


def test_interrupted_change_of_the_timeout_is_completed_by_the_same_command(pair):
    pair.refusing["n1"] = "admit"
    with pytest.raises(HbError, match="1 of 3 steps are done"):
        pair.set_up("--timeout", "60")
    assert (timeouts(pair, "n1"), timeouts(pair, "n2")) == ({5}, {60})
    pair.refusing.clear()
    for is_change in (True, False):
        assert pair.set_up("--timeout", "60")[0] is ExitCode.DONE
        assert pair.terminal.changed is is_change
    assert pair.files("n1") == pair.files("n2")


def test_node_that_was_not_named_gets_the_timeout_too(pair):
    pair.set_up(other="n3")
    pair.set_up("--timeout", "60")
    assert [timeouts(pair, node) for node in ALL] == [{60}] * 3


@pytest.mark.parametrize("words", [("--timeout", "0.1"), ("--watchdog",)])
def test_impossible_setting_changes_nothing(pair, words):
    files = pair.files("n2")
    with pytest.raises(HbError):
        pair.set_up(*words)
    assert pair.files("n2") == files


def test_watchdog_is_added_with_its_timeout_which_then_cannot_be_lowered(pair):
    append(pair, "monitor", ETCD_LINES)
    pair.set_up("--watchdog")
    for node in ("n1", "n2"):
        assert read_cluster_files(pair.roots[node], node).settings.watchdog_in_use == "/dev/watchdog"
        assert timeouts(pair, node) == {6}
    with pytest.raises(WrongInvocation, match="--timeout 6 or more"):
        pair.set_up("--timeout", "5")


def test_watchdog_is_refused_if_the_guardian_would_not_use_it(pair):
    append(pair, "monitor", ETCD_LINES)
    append(pair, "hb.conf", "[hb]\nreset = sysrq\n", ["n2"])
    with pytest.raises(WrongInvocation, match="reset = auto"):
        pair.set_up("--watchdog")


def test_new_node_of_a_cluster_with_watchdogs_gets_softdog(pair):
    append(pair, "hb.conf", "[hb]\nwatchdog = /dev/watchdog\n")
    pair.watchdogs["n3"] = SOFTDOG
    pair.set_up("--dry-run", other="n3")
    assert "load softdog on n3, now and at each boot" in pair.terminal.result["plan"]


def test_replaced_node_is_a_success_although_its_services_lack_something(pair, monkeypatch):
    monkeypatch.setattr(run_check().kind, "function", failing_check)
    pair.runs_check = True
    (pair.roots["n2"].hb / "monitor").unlink()
    code, output = pair.set_up()
    assert code is ExitCode.DONE
    assert "db has no replica" in output


def failing_check(*_arguments) -> CheckOutput:
    return CheckOutput("db has no replica", is_right=False)
