"""`hbmgr` as a process of its own on the node n1, and a control socket that answers it."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

from opensvc_hb.daemon.control.server import ControlServer

REPOSITORY = Path(__file__).resolve().parents[3]
EZ_NAMES = ("EZ_NODES", "EZ_MONITOR", "EZ_SERVICES", "EZ_VAR", "EZ")


def hbmgr(node, *words, stdout=subprocess.PIPE):
    """Run it with the files below `node.top`."""
    variables = {name: value for name, value in os.environ.items() if name not in EZ_NAMES}
    return subprocess.run(
        [sys.executable, "-m", "opensvc_hb.cli.hbmgr", *words],
        cwd=REPOSITORY,
        env={**variables, "OSVC_ROOT": str(node.top), "OSVC_NODENAME": "n1"},
        stdout=stdout,
        stderr=subprocess.PIPE,
        text=True,
        timeout=60,
        check=False,
    )


@contextlib.contextmanager
def answering(root, handle):
    root.run.mkdir(parents=True, exist_ok=True)
    with contextlib.closing(ControlServer(root.socket, handle)) as server:
        server.start()
        yield
