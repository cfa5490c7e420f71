"""`hbmgr restart` and `hbmgr logs`: they work on the node that runs the service, which they reach by ssh."""

from __future__ import annotations

import argparse
import sys
from typing import Sequence

from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.login import hbmgr_on
from opensvc_hb.admin.requests import must_be_root
from opensvc_hb.agent.adapters.node import select_agent
from opensvc_hb.agent.adapters.restart_order import restart, restart_obstacle
from opensvc_hb.agent.adapters.script_services import find_script_service
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import remote
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_reason, add_value, as_count
from opensvc_hb.cli.hbmgr.asking import print_result
from opensvc_hb.cli.hbmgr.log_sources import log_commands, print_logs
from opensvc_hb.client import DaemonError
from opensvc_hb.errors import ExitCode, HbError, WrongInvocation
from opensvc_hb.links.cluster_files import read_nodes
from opensvc_hb.linux.process.programs import NO_TIME_LIMIT
from opensvc_hb.node.daemon_queries import query
from opensvc_hb.node.paths import Root, node_name
from opensvc_hb.node.status_types import UP


def _locate(root: Root, name: str) -> tuple[str, list[str]]:
    """Return the name of a service's file, and the nodes that run the service."""
    instance = query(root, {"request": "instance", "service": name})
    return instance["service"], [node for node, state in instance["nodes"].items() if state in UP]


def _run_there(node: str, options: argparse.Namespace, more_words: Sequence[str]) -> ExitCode:
    """Repeat the command on another node, with our output."""
    words = [options.command, options.service, f"--node={node}", f"--format={options.format}"]
    command = hbmgr_on(node, *words, *more_words)
    status = command._replace(stdout=sys.stdout.fileno(), stderr=None).run(NO_TIME_LIMIT).status
    if status == remote.SSH_FAILED:
        raise HbError(f"ssh to {node} has failed, or was cut; run there: hbmgr {' '.join(words[:2])}")
    return ExitCode(status) if status in set(ExitCode) else ExitCode.FAILED


def _restart(options: argparse.Namespace, root: Root) -> ExitCode:
    must_be_root()
    name = options.service
    svcname, nodes = _locate(root, name)
    if len(nodes) != 1 or options.node not in (None, *nodes):
        place = " and ".join(nodes) or "no node that is heard"
        raise Refused(f"nothing was restarted: {name} runs on {place}; see: hbmgr status {name}")
    if nodes != [node_name()]:
        return _run_there(nodes[0], options, [f"--reason={options.reason}", *["--all"] * options.all])
    _restart_here(root, svcname, options.all, options.reason)
    text = f"{name}: restarted on {node_name()}"
    print_result(options, {"ok": True, "code": 0, "text": text}, f"{text}\n")
    return ExitCode.DONE


def _restart_here(root: Root, svcname: str, is_whole: bool, reason: str) -> None:
    if find_script_service(root, svcname) is not None:
        raise Refused(
            f"nothing was restarted: no agent runs {svcname}; "
            f"to restart it, on any node: hbmgr off {svcname} && hbmgr on {svcname}"
        )
    agent = select_agent(root, node_name(), Loader(root, node_name()))
    obstacle = restart_obstacle(agent, svcname, is_whole)
    if obstacle:
        raise Refused(f"nothing was restarted: {obstacle}")
    has_begun = False

    def may_begin() -> bool:
        nonlocal has_begun
        runs_here = _locate(root, svcname)[1] == [node_name()]
        if has_begun:  # a new daemon finds the service stopped, and starts it by its own rules
            return runs_here
        if not runs_here:  # a stop may have had the lock before us
            raise Refused(f"nothing was restarted: {svcname} has left this node; see: hbmgr status {svcname}")
        query(root, {"request": "restart-begins", "service": svcname, "reason": reason})
        has_begun = True
        return True

    if restart(agent, svcname, is_whole, may_begin) != 0:
        raise HbError(f"the restart of {svcname} has failed; see: hbmgr status {svcname}")


def _add_restart_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC")
    add_value(parser, "--node", "NODE", "only if it runs on this node", type=str.lower)
    add_flag(parser, "--all", "also its addresses and disks, as its file has them now")
    add_reason(parser)


def _show_logs(options: argparse.Namespace, root: Root) -> ExitCode:
    must_be_root()
    try:
        svcname, nodes = _locate(root, options.service)
    except DaemonError:  # the logs are needed most when something is broken
        svcname, nodes = options.service, []
    node = options.node or (nodes[0] if nodes and node_name() not in nodes else node_name())
    if options.node is None:
        remark = "" if nodes else "; no node is known to run it, and --node chooses another one"
        print(f"logs of {options.service} on {node}{remark}", file=sys.stderr, flush=True)
    if node != node_name():
        if node not in read_nodes(root.hb / "nodes"):
            raise WrongInvocation(f"logs: '{node}' is no node of this cluster: see hbmgr status")
        return _run_there(node, options, [f"--lines={options.lines}", *["--follow"] * options.follow])
    loader = select_agent(root, node, Loader(root, node)).loader()
    commands = log_commands(loader, svcname, options.lines, options.follow)
    if not commands:
        print(f"{options.service} has no log on {node}", file=sys.stderr)
    return print_logs(commands, options.follow, as_json=options.format == "json")


def _add_logs_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC")
    add_flag(parser, "--follow", "also print new lines, until Ctrl-C", "-f")
    parser.add_argument("--lines", "-n", type=as_count, default=30, metavar="N", help="of each log (30)")
    add_value(parser, "--node", "NODE", "(the node that runs it)", type=str.lower)


COMMANDS = {
    "restart": Command(_restart, _add_restart_options, may_stop_services=True),
    "logs": Command(_show_logs, _add_logs_options, may_stop_services=True),
}
