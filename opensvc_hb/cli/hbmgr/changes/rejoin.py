"""`hbmgr rejoin NODE`: makes a node that was restored from a snapshot or a backup a spare again."""

from __future__ import annotations

import argparse

from opensvc_hb.admin.cluster.rejoin import rejoin
from opensvc_hb.admin.requests import cluster_members
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_value
from opensvc_hb.cli.hbmgr.terminal import Terminal, add_plan_options
from opensvc_hb.errors import ExitCode
from opensvc_hb.node.paths import Root


def _run(options: argparse.Namespace, root: Root) -> ExitCode:
    terminal = Terminal(options)
    node = options.node.lower()
    return terminal.run(lambda: rejoin(terminal.session(root, cluster_members(root)), node, options.keep))


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "node", "NODE", "the node that was restored")
    add_flag(parser, "--keep", "send it nothing: its backup is to count, and later writes may be lost")
    add_plan_options(parser)


COMMANDS = {"rejoin": Command(_run, _add_options)}
