"""Runs a script in a Python of its own, for what would change the test's process."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.waiting import LIMIT_S

REPOSITORY = Path(__file__).resolve().parents[2]


def run_python(script, *arguments, wrapper=(), options=()):
    """Return what the script prints. It must succeed, and print no error."""
    argv = [*wrapper, sys.executable, *options, "-c", script, *map(str, arguments)]
    ended = subprocess.run(argv, cwd=REPOSITORY, capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert (ended.returncode, ended.stderr) == (0, ""), ended.stderr
    return ended.stdout


def unshare(*options):
    """Return the words that run a command in new namespaces. Only CI must be able to make them."""
    wrapper = ["unshare", *options]
    if os.geteuid() != 0:
        wrapper += ["--user", "--map-root-user"]
    if subprocess.run([*wrapper, "true"], capture_output=True, check=False).returncode != 0:
        (pytest.fail if os.environ.get("CI") else pytest.skip)("this user may not make a namespace")
    return wrapper
