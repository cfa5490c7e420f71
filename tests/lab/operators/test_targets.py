"""A service's target, set on either of two real nodes: `hbmgr on`, `off`, `hold`, `retry`."""

import os
import signal
import sys

import pytest

from tests.lab.lab import LIMIT_S
from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready
from tests.lab.programs.probe_service import lock_holder, lock_path

pytestmark = pytest.mark.lab

TIMEOUT_S = 2.0


def target_of(node, service="web"):
    """A service's target as a node reports it: the word, who set it, why, and on which node."""
    target = node.status()["services"][service]["wish"]
    return target and (target["word"], target["who"], target["why"], target["node"])


def test_service_on_or_off_command_applies_to_both_nodes_and_survives_power_cut(lab):
    lab.configure(TIMEOUT_S, [ProbeService("web")])
    lab.start_daemons()
    n1, n2 = lab.nodes
    lab.wait(lambda: lab.all_frozen("web"), "web is frozen everywhere")
    assert "STARTED on n1" in n2.hbmgr("on", "web").check().out
    assert n1.state("web") == "STARTED"

    output = n2.hbmgr("off", "web", "--reason", "the disk is moved").check().out
    assert "FROZEN_STOP on n1" in output
    assert not lab.living("web")
    off = ("off", "root", "the disk is moved", "n2")
    assert [target_of(node) for node in lab.nodes] == [off, off]
    assert "target: off by root on n2 at" in n1.hbmgr("status").check().out
    refused = n1.hbmgr("start", "web")
    assert (refused.status, "hbmgr on web" in refused.err) == (5, True)

    n1.kill()
    lab.wait(lambda: n2.states("web")["n1"] == "UNKNOWN", "n2 finds n1 silent")
    lab.boot("n1")
    n1.start_daemon()
    lab.wait(lambda: n2.states("web")["n1"] == "FROZEN_STOP", "n1 is back")
    assert target_of(n1) == off
    assert len(lab.spans("web")) == 1, "nothing took it over, and no boot started it"
    n1.hbmgr("on", "web").check()
    assert len(lab.living("web")) == 1


@pytest.mark.nightly
def test_turning_service_off_does_not_wait_for_hung_status_check(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    script, marker = lab.script_of("web"), lab.workdir / "marker"
    hangs = '[ "$1:$OSVC_NODENAME" != status:n1 ] || exec sleep 600'
    script.write_text(script.read_text().replace("#!/bin/sh", f"#!/bin/sh\n{hangs}"))
    asked = n1.spawn([sys.executable, "-m", "opensvc_hb.cli.hbmgr", "force-stop", "web"], marker)
    lab.wait(lambda: any("force-stop by" in event["text"] for event in n1.events("web")), "it is taken in")
    assert "FROZEN_STOP on n1" in n2.hbmgr("off", "web").check().out
    assert asked.wait(LIMIT_S) == 0, marker.read_text()
    assert "web: FROZEN_STOP: the service's target is off: it stops here" in marker.read_text()
    assert not lab.living("web")


def test_service_returns_to_original_node_when_start_fails_on_switch_target(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    script = lab.script_of("web")
    kept = script.read_text()
    script.write_text(kept.replace("\n", '\n[ "$(uname -n)$1" = n2start ] && exit 1\n', 1))
    refused = n1.hbmgr("switch", "web")
    assert (refused.status, "it comes back here" in refused.err) == (1, True)
    lab.wait_state("n1", "web", "STARTED")
    assert n2.state("web") == "START_FAILED"
    script.write_text(kept)
    n1.hbmgr("retry", "web").check()
    lab.wait_state("n2", "web", "STOPPED")
    assert n1.state("web") == "STARTED"


@pytest.mark.nightly
def test_returning_node_starts_service_that_peer_cannot_start(lab):
    ready(lab, TIMEOUT_S)
    n1, n2 = lab.nodes
    script = lab.script_of("web")
    script.write_text(script.read_text().replace("\n", '\n[ "$(uname -n)$1" = n2start ] && exit 1\n', 1))
    n1.kill()
    lab.wait_state("n2", "web", "START_FAILED")
    lab.boot("n1")
    n1.start_daemon()
    lab.wait_state("n1", "web", "STARTED")
    assert [span.node for span in lab.spans("web")] == ["n1", "n1"]
    assert n2.status()["alarms"], "n2 would fail again"


@pytest.mark.nightly
def test_turning_service_on_restarts_it_if_it_died_unnoticed(lab):
    lab.configure(TIMEOUT_S, [ProbeService("web")])
    lab.start_daemons()
    lab.nodes[0].hbmgr("on", "web").check()
    [before] = lab.living("web")
    os.kill(lock_holder(lock_path(lab.probe_log, "n1", "web")), signal.SIGKILL)
    assert "on: STARTED on n1" in lab.nodes[1].hbmgr("on", "web").check().out
    [after] = lab.living("web")
    assert (after.node, after.run != before.run) == ("n1", True)
