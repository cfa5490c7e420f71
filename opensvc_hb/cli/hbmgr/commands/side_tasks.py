"""Runs `hbmgr sync` or `hbmgr protect` inside another command, which goes on if that fails.

All modules of `admin` are imported late, so that an order without such a task starts fast.
"""

import argparse
import contextlib
import sys
from collections.abc import Callable, Sequence
from typing import Any

from opensvc_hb.cli.hbmgr.asking import print_text
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import Root


def send_files(
    options: argparse.Namespace, root: Root, svcnames: Sequence[str], source: str | None = None
) -> list[str]:
    """Give the other nodes the files of the running node, or of `source`; return the services if all went."""
    if not svcnames:
        return []
    from opensvc_hb.admin.sync.command import WantedSync, sync_services

    wanted = WantedSync(svcnames, source=source)
    return list(svcnames) if _run(options, root, lambda session: sync_services(session, wanted)) else []


def protect_on_terminal(options: argparse.Namespace, root: Root, svcname: str) -> None:
    from opensvc_hb.admin.services.protect import protect_service

    _run(options, root, lambda session: protect_service(session, svcname, accepts_risk=False))


def _run(options: argparse.Namespace, root: Root, task: Callable[[Any], None]) -> bool:
    """The task's lines go to stderr, because stdout has the command's own answer."""
    from opensvc_hb.admin.plan import failure_text
    from opensvc_hb.admin.requests import cluster_members
    from opensvc_hb.cli.hbmgr.terminal import Terminal

    terminal = Terminal(argparse.Namespace(format="text"))
    terminal.is_interactive = terminal.is_interactive and options.format != "json"
    try:
        with contextlib.redirect_stdout(sys.stderr):
            task(terminal.session(root, cluster_members(root)))
    except (HbError, OSError) as error:
        print_text(f"warning: {failure_text(error)}", sys.stderr)
        return False
    return True
