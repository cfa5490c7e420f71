"""The runner preloads modules, so that no action has to import any."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.unit.agent_site import BASE, Site

REPOSITORY = Path(__file__).resolve().parents[4]
LAUNCHER = "#!/bin/sh\ncase $1 in\nstart) touch {up} ;;\nstop) rm -f {up} ;;\nstatus) [ -e {up} ] ;;\nesac\n"
SERVICE = (
    BASE
    + """comment = Küche
[app#1]
script = FILE:launcher
start = 1
stop = 1
check = 1
timeout = $(5 * 60)
starts = 1
pre_start = /bin/echo "one word"
[fs#1]
type = fake
file = FILE:a
[hb#0]
type = OpenHA
"""
)
PROGRAM = """
import sys
import opensvc_hb.runner.process
from opensvc_hb.node import paths
from opensvc_hb.agent.preload import warm_agent
adapter = warm_agent(paths.root(), paths.node_name())
known = set(sys.modules)
ends = [adapter.start("svc"), adapter.start("svc")]
looks = [adapter.examine("svc", True).avail.value, adapter.verify("svc").avail.value]
adapter.status("svc")
ends.append(adapter.stop("svc"))
looks.append(adapter.held("svc").avail.value)
print(*ends, *looks, *(name for name in set(sys.modules) - known if "site_drivers" not in name))
"""


def test_service_actions_import_no_further_python_module_after_preload(tmp_path):
    """A worker that imported a module is not what it was before, and takes no other action."""
    site = Site(tmp_path)
    launcher = tmp_path / "launcher"
    launcher.write_text(LAUNCHER.format(up=tmp_path / "up"))
    launcher.chmod(0o755)
    site.service("svc", SERVICE)
    environment = {
        **os.environ,
        "OSVC_ROOT": str(tmp_path),
        "OSVC_NODENAME": site.node,
        "PYTHONPATH": str(REPOSITORY),
    }
    ended = subprocess.run(
        [sys.executable, "-c", PROGRAM], env=environment, stdout=subprocess.PIPE, text=True, check=True
    )
    assert ended.stdout.split() == ["0", "0", "0", "up", "up", "down"]


def test_preload_skips_drivers_that_no_service_uses(tmp_path):
    site = Site(tmp_path)
    site.service("svc", BASE + "[vg#1]\nname = data\n[ fs#2 ]\ntype = ext4\n")
    program = """
import sys
from opensvc_hb.node import paths
from opensvc_hb.agent.preload import warm_agent
warm_agent(paths.root(), paths.node_name())
drivers = (name.split(".")[3:] for name in sys.modules if name.startswith("opensvc_hb.drivers.resource."))
print(*sorted({parts[0] for parts in drivers if len(parts) == 2 and not parts[0].startswith("_")}))
"""
    environment = {**os.environ, "OSVC_ROOT": str(tmp_path), "OSVC_NODENAME": site.node}
    done = subprocess.run(
        [sys.executable, "-c", program],
        cwd=REPOSITORY,
        env=environment,
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )
    groups = set(done.stdout.split())
    assert {"disk", "fs", "sync"} <= groups
    assert not {"app", "container", "ip"} & groups
