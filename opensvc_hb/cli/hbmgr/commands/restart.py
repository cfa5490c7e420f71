"""`hbmgr restart`: restarts a service's application on the node that runs it."""

import argparse

from opensvc_hb.admin.errors import Refused, must_be_root
from opensvc_hb.agent.adapters.installed_loader import agents_loader
from opensvc_hb.agent.adapters.node import select_agent
from opensvc_hb.agent.adapters.restart_order import restart, restart_obstacle
from opensvc_hb.agent.config.script_lines import find_script_service
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import saved_config
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_reason, add_value
from opensvc_hb.cli.hbmgr.asking import print_result
from opensvc_hb.cli.hbmgr.commands.running_node import locate, run_there
from opensvc_hb.cli.hbmgr.commands.side_tasks import send_files
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.daemon_queries import query
from opensvc_hb.node.paths import Root, node_name


def _restart(options: argparse.Namespace, root: Root) -> ExitCode:
    must_be_root()
    name = options.service
    svcname, nodes = locate(root, name)
    if len(nodes) != 1 or options.node not in (None, *nodes):
        place = " and ".join(nodes) or "no node that is heard"
        raise Refused(f"nothing was restarted: {name} runs on {place}; see: hbmgr status {name}")
    if nodes != [node_name()]:
        return run_there(nodes[0], options, [f"--reason={options.reason}", *["--all"] * options.all])
    is_edited = options.all and _is_edited(root, svcname)
    _restart_here(root, svcname, options.all, options.reason)
    if is_edited:  # otherwise a failover would undo the edit
        send_files(options, root, [svcname])
    text = f"{name}: restarted on {node_name()}"
    print_result(options, {"ok": True, "code": 0, "text": text}, f"{text}\n")
    return ExitCode.DONE


def _is_edited(root: Root, svcname: str) -> bool:
    """Tell whether the service was started with another file, or a peer has another one."""
    instance = query(root, {"request": "instance", "service": svcname})
    if "other" in instance.get("copies", {}).values():
        return True
    saved_path = saved_config.find(root, svcname)
    if saved_path is None:
        return False
    return not saved_config.has_same_content(saved_path, agents_loader(root, node_name()).path_of(svcname))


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
        runs_here = locate(root, svcname)[1] == [node_name()]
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
    add_flag(parser, "--all", "also its addresses and disks; applies and sends a changed file")
    add_reason(parser)


COMMANDS = {"restart": Command(_restart, _add_restart_options, may_stop_services=True)}
