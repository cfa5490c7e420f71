"""The list of hbmgr's commands agrees with their modules, which are loaded only when they are needed."""

import subprocess
import sys
from importlib import import_module

import pytest

from opensvc_hb.cli.hbmgr.command_list import all_entries

MODULES = sorted({entry.module for entry in all_entries().values()})

PRINT_MODULES = """
import contextlib, sys
from opensvc_hb.cli.hbmgr.command import run
with contextlib.suppress(SystemExit):
    run(sys.argv[1:])
print(*sys.modules, file=sys.stderr)
"""


@pytest.mark.parametrize("module", MODULES)
def test_module_declares_exactly_the_commands_that_the_list_gives_it(module):
    """The list names a module as text, so no type checker sees it."""
    listed = {entry.name for entry in all_entries().values() if entry.module == module}
    assert set(import_module(f"opensvc_hb.cli.hbmgr.{module}").COMMANDS) == listed


@pytest.mark.parametrize("names", [[], ["status"], ["switch"], ["leave"]], ids=str)
def test_command_loads_neither_other_commands_nor_the_daemon(names):
    """They would take longer to import than the command takes to run."""
    argv = [sys.executable, "-c", PRINT_MODULES, "help", *names]
    loaded = subprocess.run(argv, capture_output=True, text=True, check=True, timeout=60).stderr.split()
    command_modules = [module for module in MODULES if f"opensvc_hb.cli.hbmgr.{module}" in loaded]
    assert command_modules == [all_entries()[name].module for name in names]
    assert "opensvc_hb.daemon" not in loaded
