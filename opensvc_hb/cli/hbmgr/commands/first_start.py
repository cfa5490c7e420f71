"""The first `hbmgr on` of a service sends its files, examines its data, and tries its shared disks.

The daemon decides whether the outcome of that trial permits a start.
"""

import argparse
import contextlib
import subprocess
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from opensvc_hb.cli.hbmgr.asking import print_text
from opensvc_hb.cli.hbmgr.commands.side_tasks import protect_on_terminal, send_files
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.node.daemon_queries import DaemonRefused, query_daemon
from opensvc_hb.node.paths import Root

ARRIVAL_LIMIT_S = 20.0  # how long another node may take to report a service whose file it has got
ARRIVAL_POLL_S = 0.2


def prepare_first_start(options: argparse.Namespace, root: Root, services: Sequence[str] | None) -> None:
    """Do for these services, or for all, what a new one needs. The daemon then decides on its start."""
    reply = _ask_daemon(root, services)
    unsent = [svcname for svcname in reply.get("unsent", ()) if svcname in reply["new"]]
    running = [svcname for svcname in unsent if svcname in reply["running"]]
    stopped = [svcname for svcname in unsent if svcname not in running]
    sent = send_files(options, root, running) + send_files(options, root, stopped, source=reply.get("node"))
    if sent:  # the order needs the other nodes' states: one of them may run the service
        wait_until(lambda: not _ask_daemon(root, sent).get("unsent"), ARRIVAL_LIMIT_S, ARRIVAL_POLL_S)
    for svcname, node in reply.get("first_nodes", {}).items():
        print_text(f"{svcname}: trying to reserve its shared disk", sys.stderr)
        if sys.stdin.isatty() and options.format != "json":
            protect_on_terminal(options, root, svcname)
            continue
        try:
            lines = _protect_on(None if node == reply["node"] else node, svcname)
        except (HbError, OSError, subprocess.TimeoutExpired) as error:
            lines = str(error)
        with contextlib.suppress(OSError):
            print_text(lines, sys.stderr)


def require_safe_first_start(root: Root, services: Sequence[str] | None) -> None:
    reply = _ask_daemon(root, services)
    for svcname in reply.get("new", ()):
        refusals = _refusals(root, reply["node"], svcname)
        if refusals:
            is_running = svcname in reply.get("running", ())
            outcome = "it keeps running, without failover" if is_running else "not started"
            raise DaemonRefused({"code": ExitCode.REFUSED, "error": f"{svcname}: {outcome}: {refusals[0]}"})


def _ask_daemon(root: Root, services: Sequence[str] | None) -> Mapping[str, Any]:
    try:
        return query_daemon(root, {"request": "untried", "services": services})
    except HbError:  # the order itself reports that
        return {}


def _refusals(root: Root, node: str, svcname: str) -> list[str]:
    """A node that cannot be asked does not keep the others from starting the service."""
    # Imported late, so that other orders start fast.
    from opensvc_hb.admin.requests import cluster_members
    from opensvc_hb.admin.services.first_start import file_refusals, needs_nodes, node_refusals
    from opensvc_hb.agent.adapters.installed_loader import agents_loader

    try:
        config = agents_loader(root, node).read_config(svcname)
    except HbError:  # it is a service of scripts alone, or the daemon reports its file
        return []
    refusals = list(file_refusals(root, config))
    if refusals or not needs_nodes(config):
        return refusals
    try:
        refusals, failures = node_refusals(cluster_members(root), config)
    except HbError as error:
        failures = {node: error}
    for failure in failures.values():
        print_text(f"warning: {svcname}: its data were not examined: {failure}", sys.stderr)
    return refusals


def _protect_on(other_node: str | None, svcname: str) -> str:
    """The service's first node conducts each trial, so its lock keeps two of them from overlapping."""
    # Imported late, so that other orders start fast.
    from opensvc_hb.admin.nodes.login import hbmgr_on
    from opensvc_hb.daemon.configuration.disk_trials import PROTECT_ARGV, TRIAL_LIMIT_S
    from opensvc_hb.linux.process.programs import Program
    from opensvc_hb.parsing.printable import sanitize

    here = Program((*PROTECT_ARGV, svcname))
    command = here if other_node is None else hbmgr_on(other_node, "protect", "--yes", svcname)
    result = command.run(TRIAL_LIMIT_S)
    return sanitize((result.stdout + result.stderr).rstrip())
