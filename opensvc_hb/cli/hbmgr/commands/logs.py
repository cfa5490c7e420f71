"""`hbmgr logs`: shows a service's logs on the node that runs it."""

import argparse
import sys

from opensvc_hb.admin.errors import must_be_root
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_value, as_count
from opensvc_hb.cli.hbmgr.commands.running_node import locate, run_there
from opensvc_hb.client import DaemonError
from opensvc_hb.errors import ExitCode, WrongInvocation
from opensvc_hb.node.paths import Root, node_name


def _show_logs(options: argparse.Namespace, root: Root) -> ExitCode:
    must_be_root()
    try:
        svcname, nodes = locate(root, options.service)
    except DaemonError:  # the logs are needed most when something is broken
        svcname, nodes = options.service, []
    node = options.node or (nodes[0] if nodes and node_name() not in nodes else node_name())
    if options.node is None:
        remark = "" if nodes else "; no node is known to run it, and --node chooses another one"
        print(f"logs of {options.service} on {node}{remark}", file=sys.stderr, flush=True)
    if node != node_name():
        from opensvc_hb.links.cluster_files import read_nodes

        if node not in read_nodes(root.hb / "nodes"):
            raise WrongInvocation(f"logs: '{node}' is no node of this cluster: see hbmgr status")
        return run_there(node, options, [f"--lines={options.lines}", *["--follow"] * options.follow])
    from opensvc_hb.cli.hbmgr.log_sources import log_commands, print_logs  # it loads the agent

    commands = log_commands(root, node, svcname, options.lines, options.follow)
    if not commands:
        print(f"{options.service} has no log on {node}", file=sys.stderr)
    return print_logs(commands, options.follow, as_json=options.format == "json")


def _add_logs_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC")
    add_flag(parser, "--follow", "also print new lines, until Ctrl-C", "-f")
    parser.add_argument("--lines", "-n", type=as_count, default=30, metavar="N", help="of each log (30)")
    add_value(parser, "--node", "NODE", "(the node that runs it)", type=str.lower)


COMMANDS = {"logs": Command(_show_logs, _add_logs_options, may_stop_services=True)}
