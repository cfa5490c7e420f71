"""A Python that was built without pidfds can run no action, so the daemon refuses to start with it."""

from __future__ import annotations

import subprocess
import sys

from opensvc_hb.errors import ExitCode


def test_daemon_refuses_python_without_pidfds_in_one_line(tmp_path, monkeypatch):
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    hbmgr = "runpy.run_module('opensvc_hb.cli.hbmgr', run_name='__main__')"
    program = f"import os, runpy; del os.pidfd_open; {hbmgr}"
    argv = [sys.executable, "-c", program, "daemon"]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=60, check=False)
    [line] = done.stderr.splitlines()
    assert f"{sys.executable}: this Python was built without pidfd_open: install" in line
    assert done.returncode == ExitCode.CONFIGURATION
    assert list(tmp_path.iterdir()) == []
