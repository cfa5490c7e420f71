"""The list of hbmgr's commands agrees with their modules, which are loaded only when they are needed."""

import os
import re
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.cli.hbmgr.command_list import SLOW_TO_BEGIN, all_entries

TOP = Path(__file__).resolve().parents[4]
MODULES = sorted({entry.module for entry in all_entries().values()})

PRINT_MODULES = """
import contextlib, sys
from opensvc_hb.cli.hbmgr.command import run
with contextlib.suppress(SystemExit):
    run(sys.argv[1:])
print(*sys.modules, file=sys.stderr)
"""
FAIL_TO_LOAD = """
import sys
from opensvc_hb.cli.hbmgr.command import run
sys.modules["opensvc_hb.cli.hbmgr.changes.add"] = None
run(sys.argv[1:])
"""


@pytest.mark.parametrize("module", MODULES)
def test_module_declares_exactly_the_commands_that_the_list_gives_it(module):
    """The list names a module as text, so no type checker sees it."""
    listed = {entry.name for entry in all_entries().values() if entry.module == module}
    assert set(import_module(f"opensvc_hb.cli.hbmgr.{module}").COMMANDS) == listed


@pytest.mark.slow
@pytest.mark.parametrize("names", [[], ["status"], ["switch"], ["leave"]], ids=str)
def test_command_loads_neither_other_commands_nor_the_daemon(names):
    """They would take longer to import than the command takes to run."""
    argv = [sys.executable, "-c", PRINT_MODULES, "help", *names]
    loaded = subprocess.run(argv, capture_output=True, text=True, check=True, timeout=60).stderr.split()
    command_modules = [module for module in MODULES if f"opensvc_hb.cli.hbmgr.{module}" in loaded]
    assert command_modules == [all_entries()[name].module for name in names]
    assert "opensvc_hb.daemon" not in loaded


@pytest.mark.slow
@pytest.mark.parametrize("file", ["docs/man/hbmgr.1", "conf.d/bash-completion/hbmgr"])
def test_manual_page_and_completion_have_each_command_and_option(file, capsys):
    """A contributor learns this without building a package."""
    for name in all_entries():
        with pytest.raises(SystemExit):
            run(["help", name])
    wanted = {*all_entries(), *re.findall(r"^  (--[a-z-]+)", capsys.readouterr().out, re.MULTILINE)}
    text = (TOP / file).read_text(encoding="utf-8").replace("\\-", "-")
    assert wanted - set(re.findall(r"[\w-]+", text)) == set(), f"add them to {file}"


@pytest.mark.slow
def test_slow_command_shows_a_sign_of_life_before_it_loads_its_module():
    assert all_entries().keys() >= SLOW_TO_BEGIN
    screen, terminal = os.openpty()
    with open(screen, "rb", buffering=0) as shown, open(terminal, "wb") as errors:
        argv = [sys.executable, "-c", FAIL_TO_LOAD, "add", "web"]
        subprocess.run(argv, stderr=errors, env={**os.environ, "TERM": "xterm"}, check=False, timeout=60)
        assert shown.read(12) == b"\r\x1b[Kchecking"
