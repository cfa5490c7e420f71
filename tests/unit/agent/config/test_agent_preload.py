"""The runner preloads modules, so that no action has to import any."""

import os
import shutil
import subprocess
import sys

import pytest

from tests.unit.agent_site import BASE, REPOSITORY, write_script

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


@pytest.mark.slow
def test_service_actions_import_no_further_python_module_after_preload(site, tmp_path):
    """A worker that imported a module is not what it was before, and takes no other action."""
    write_script(tmp_path / "launcher", LAUNCHER.format(up=tmp_path / "up"))
    site.service("svc", SERVICE)
    done = site.python("-c", PROGRAM)
    assert (done.returncode, done.stdout.split()) == (0, ["0", "0", "0", "up", "up", "down"]), done.stderr


@pytest.mark.slow
def test_preload_skips_drivers_that_no_service_uses(site):
    site.service("svc", BASE + "[vg#1]\nname = data\n[ fs#2 ]\ntype = ext4\n")
    program = """
import sys
from opensvc_hb.node import paths
from opensvc_hb.agent.preload import warm_agent
warm_agent(paths.root(), paths.node_name())
drivers = (name.split(".")[3:] for name in sys.modules if name.startswith("opensvc_hb.drivers.resource."))
print(*sorted({parts[0] for parts in drivers if len(parts) == 2 and not parts[0].startswith("_")}))
"""
    groups = set(site.python("-c", program).stdout.split())
    assert {"disk", "fs", "sync"} <= groups
    assert not {"app", "container", "ip"} & groups


UPGRADED_PROGRAM = """
import importlib, pathlib, shutil
import opensvc_hb.runner.process
from opensvc_hb.agent.drivers import DriverFinder
from opensvc_hb.agent.preload import KEPT_FOLDERS, warm_agent
from opensvc_hb.node import paths

warm_agent(paths.root(), paths.node_name())
files = [path for folder in KEPT_FOLDERS for path in pathlib.Path("opensvc_hb", folder).rglob("*.py")]
for path in pathlib.Path("opensvc_hb").rglob("*.py"):
    path.write_text("raise ImportError('a module of the next release')")
pathlib.Path("opensvc_hb/drivers/resource/fs/newer.py").write_text("raise ImportError('a new driver')")
pathlib.Path("opensvc_hb/drivers/resource/fs/xfs.py").unlink()
importlib.invalidate_caches()

print(*(getattr(driver, "reason", None) or driver.__module__ for driver in DriverFinder().all()), sep="\\n")
for path in files:
    importlib.import_module(".".join(path.with_suffix("").parts).removesuffix(".__init__"))
"""


@pytest.mark.slow
def test_runner_keeps_its_release_when_an_upgrade_replaces_the_files(tmp_path):
    """No service existed at its start, so it has imported next to no driver."""
    shutil.copytree(REPOSITORY / "opensvc_hb", tmp_path / "opensvc_hb")
    environment = {**os.environ, "OSVC_ROOT": str(tmp_path / "root"), "OSVC_NODENAME": "n1"}
    argv = [sys.executable, "-c", UPGRADED_PROGRAM]
    done = subprocess.run(argv, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True, check=True)
    drivers = done.stdout.splitlines()
    assert {"opensvc_hb.drivers.resource.fs.xfs", "opensvc_hb.drivers.resource.ip.host"} <= set(drivers)
    assert [line for line in drivers if not line.startswith("opensvc_hb.drivers.")] == []
