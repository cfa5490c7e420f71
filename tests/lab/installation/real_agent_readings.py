"""The real agent in AGENT reads each section as `tests/agent_readings.py` says.

The file has no `test_` in its name, because only `make test-agents` has an agent to ask.
"""

import json
from pathlib import Path

import pytest

from opensvc_hb.node.installed_agent import Family
from tests.agent_readings import FLAGS, NODE_FILE, file_for, readings_of
from tests.lab.agent_lab import RealAgentLab
from tests.lab.agents.trees import REAL

pytestmark = pytest.mark.lab


def test_agent_has_the_defaults_and_aliases_that_we_assume(workdir, needs_root):
    with RealAgentLab(workdir, Path(REAL)) as lab:
        version = "2.1" if lab.kind.family is Family.V2 else "1.8"
        node = lab.node("n1")
        node.install_driver()
        node.write("etc/opensvc/web.conf", file_for(version))
        if version == "2.1":
            node.write("etc/opensvc/node.conf", NODE_FILE)
        else:
            node.write("usr/local/sbin/exportfs", "#!/bin/sh\n", 0o755)  # or the agent refuses the file
            node.run(["ln", "-s", "/usr/bin/svcmgr", "/etc/opensvc/web"]).check()
        answer = node.agent("web", "print", "status", "--refresh", "--format", "json", timeout_s=120)
    print(answer.out, answer.err)
    resources = json.loads(answer.out[answer.out.index("{") :])["resources"]
    for rid, reading in readings_of(version).items():
        entry = resources[rid]
        assert reading.kind in entry["type"], rid
        assert reading.subject in entry["label"], rid
        assert tuple(filter(entry.get, FLAGS)) == reading.flags, rid
        assert (f"{rid}pr" in resources) == reading.reserves, rid
