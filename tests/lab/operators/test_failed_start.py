"""A program that exits on the spare node: each planned move ends with the service on its old node."""

import pytest

from tests.lab.lab_config import ProbeService
from tests.lab.lease_scene import ready

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

SCRIPT = """#!/bin/sh
ready=$0.$(uname -n)
case $1:$(uname -n) in
start:n2) setsid sleep 1 >/dev/null 2>&1 & ;;
start:*) touch $ready ;;
stop:*) rm -f $ready ;;
status:*) test -e $ready ;;
esac
"""


@pytest.mark.parametrize(("command", "exit_status"), [("switch web", 1), ("standby", 5), ("leave", 1)])
@pytest.mark.any_agent
def test_service_comes_back_without_waiting_for_ready_timeout(lab, command, exit_status):
    """The kernel shows that no process of the start is left."""
    script = lab.workdir / "exits-on-n2"
    script.write_text(SCRIPT)
    script.chmod(0o755)
    more = f"[app#2]\nscript = {script}\nstart = 20\nstop = 5\ncheck = 5\nready_timeout = 600\n"
    ready(lab, 5.0, ProbeService("web", more=more))
    result = lab.nodes[0].hbmgr(*command.split())
    assert result.status == exit_status, result.err
    assert "The cause on n2: app#2" in result.err
    lab.wait_state("n1", "web", "STARTED")
    assert len(lab.living("web")) == 1
    assert lab.overlaps() == [], lab.report()
