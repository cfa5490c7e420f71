"""A site's driver that imports `opensvc_hb.kernel` or `opensvc_hb.linux` as a release advised still loads."""

import subprocess
import sys

DRIVER = """
import opensvc_hb.kernel.mounts
from opensvc_hb.agent.resource import Resource
from opensvc_hb.kernel.processes import boottime, look_at
from opensvc_hb.linux import limited
from opensvc_hb.linux.lines import Channel
from opensvc_hb.linux.wakeup import Bell

class Stamp(Resource):
    group, type_name, types, sections = "fs", "fs.stamp", ("stamp",), ("fs",)
    status_of_true = limited.finished(["true"], 30.0).returncode
    facts_seen = (boottime() > 0, look_at(1).pid, status_of_true, Channel.say.__name__)
"""
LOAD = """
import sys
from pathlib import Path
from opensvc_hb.agent.drivers import DriverFinder
driver = DriverFinder(Path(sys.argv[1])).choose("fs", "stamp")
print(getattr(driver, "facts_seen", driver))
"""
RESOLVE_ALL = """
import importlib, inspect
from opensvc_hb.agent import released_imports
released_imports.install()
table = released_imports.ReleasedImports().table
for package in ("kernel", "linux"):
    for leaf in table.sections():
        module = importlib.import_module(f"opensvc_hb.{package}.{leaf}")
        for old, new in table[leaf].items():
            owner, _, member = old.rpartition(".")
            if owner:  # a field of a record exists only on its instances
                kind = getattr(module, owner)
                assert hasattr(kind, new) or new in inspect.getsource(kind), (leaf, old)
            elif old != "module":
                getattr(module, old)
print(len(table.sections()) > 40)
"""


def run(script, *arguments):
    """Run in another process, because the finder stays installed."""
    argv = [sys.executable, "-c", script, *map(str, arguments)]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=False)
    assert done.stderr == ""
    return done.stdout.strip()


def test_custom_driver_using_module_names_of_previous_release_still_loads(tmp_path):
    (tmp_path / "resource/fs").mkdir(parents=True)
    (tmp_path / "resource/fs/stamp.py").write_text(DRIVER)
    assert run(LOAD, tmp_path) == "(True, 1, 0, 'send_lines')"


def test_every_old_python_name_in_compatibility_table_resolves_to_existing_code():
    """After a rename in `linux/`, this test names the line of the table that must follow."""
    assert run(RESOLVE_ALL) == "True"
