"""`hbmgr demo` shows a real takeover, and leaves nothing behind."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from opensvc_hb.linux.kernel_files import all_pids, bytes_of

pytestmark = pytest.mark.lab

LIMIT_S = 200.0


def start_demo(workdir: Path):
    """Start the demo with its files below `workdir`, and with the variables of a real node."""
    environment = {**os.environ, "TMPDIR": str(workdir), "OSVC_ROOT": str(workdir / "real-node")}
    argv = [sys.executable, "-m", "opensvc_hb.cli.hbmgr", "demo"]
    # As on a terminal: under nohup, or in the background of a script, this test inherits ignored signals.
    argv = ["env", "--default-signal=INT,HUP", *argv]
    return subprocess.Popen(argv, env=environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def assert_nothing_is_left(workdir: Path):
    assert list(workdir.iterdir()) == []
    for name in ("environ", "cmdline"):
        assert [pid for pid in all_pids() if bytes(workdir) in bytes_of(f"/proc/{pid}/{name}")] == []


def test_demo_shows_and_explains_a_takeover(workdir):
    """The output has the steps of the takeover in their order, and the verdict of the service's own log."""
    with start_demo(workdir) as demo:
        output, errors = demo.communicate(timeout=LIMIT_S)
    assert (demo.returncode, errors) == (0, ""), output
    steps = (
        "STARTED on n1",
        "n1 loses power",
        "taken over from n1 to n2",
        "n1 is believed dead",
        "Never two at once",
    )
    positions = [output.find(step) for step in steps]
    assert [0, *positions] == sorted([0, *positions]), output
    assert "[U12]" in output
    assert_nothing_is_left(workdir)


@pytest.mark.nightly
@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_interrupted_demo_ends_its_nodes(workdir, signum):
    """Daemons, guardians and the service end with the demo."""
    with start_demo(workdir) as demo:
        assert any("STARTED on n1" in line for line in demo.stdout)
        demo.send_signal(signum)
        _output, errors = demo.communicate(timeout=LIMIT_S)
    assert (demo.returncode, "was interrupted" in errors) == (1, True)
    assert_nothing_is_left(workdir)
