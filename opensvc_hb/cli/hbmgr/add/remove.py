"""`hbmgr remove SVC`: a service leaves all nodes; its data stay on its disk."""

from __future__ import annotations

import argparse
from functools import partial
from typing import Any, Iterator, Mapping

from opensvc_hb.agent.config.names import is_service_name
from opensvc_hb.agent.service.change import BadNameError
from opensvc_hb.cli.before_stop import check_stop
from opensvc_hb.cli.hbmgr.arguments import Command, add_value
from opensvc_hb.cli.hbmgr.asking import COMMAND_LIMIT_S
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.node_steps import Client, SetupRefused, node_clients
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.paths import Root, root


def remove(options: argparse.Namespace, root: Root) -> ExitCode:
    """Stop a service on all nodes, and remove its file there."""
    procedure = Procedure(options)
    return procedure.run(lambda: remove_service(options.service, procedure, node_clients(root)))


def remove_service(name: str, procedure: Procedure, clients: Mapping[str, Client]) -> ExitCode:
    """Check all nodes, then stop and remove; `clients` has this node first."""
    if not is_service_name(name):
        raise BadNameError(name)
    try:
        by_node = {node: client({"do": "service parts", "service": name}) for node, client in clients.items()}
    except HbError as error:
        raise SetupRefused(f"{error}\nnothing was stopped or removed") from error
    dependents = ", ".join(sorted({svc for info in by_node.values() for svc in info["named_by"]}))
    by_node = {node: node_info for node, node_info in by_node.items() if node_info["exists"]}
    if by_node and dependents:
        raise SetupRefused(f"{name} is not removed: first remove it from the relations of {dependents}")
    if not by_node:
        next(iter(clients.values()))({"do": "service forget", "service": name})  # drop a saved add plan
        procedure.report(f"no node has the service {name}: nothing to do")
        return ExitCode.DONE
    check_stop(root(), [name])
    steps: list[Step] = []
    req: Mapping[str, Any]
    loaded_node = next((node for node, node_info in by_node.items() if node_info["is_loaded"]), None)
    if loaded_node is not None:
        req = {"do": "service off", "service": name, "limit_s": COMMAND_LIMIT_S}
        steps.append(Step(f"stop {name} wherever it runs", partial(clients[loaded_node], req), is_final=True))
    for node, node_info in by_node.items():
        if node_info["units"] and node_info["mounts"]:
            mount_points = [mount_point for _, mount_point in node_info["mounts"]]
            label = f"on {node}, let {', '.join(node_info['units'])} start only while its data are mounted"
            req = {"do": "service require mounts", "units": node_info["units"], "mounts": mount_points}
            steps.append(Step(label, partial(clients[node], req), is_final=True))
    for node in reversed(list(by_node)):
        steps.append(Step(f"remove its file on {node}", partial(_remove, clients[node], name), is_final=True))
    procedure.show_plan(steps)
    procedure.run_steps(steps)
    if loaded_node is None:
        procedure.report(
            f"{name} is removed. No daemon knew it, so nothing was stopped: look whether it still runs"
        )
        return ExitCode.DONE
    for line in _leftover_data_text(name, next(iter(by_node.values()))):
        procedure.report(line)
    return ExitCode.DONE


def _remove(client: Client, name: str) -> None:
    for step_name in ("forget", "remove"):
        client({"do": f"service {step_name}", "service": name, "keep": True})


def _leftover_data_text(name: str, node_info: Mapping[str, Any]) -> Iterator[str]:
    """Yield where the data are, and how to go on with them."""
    yield f"{name} is removed, and its application is stopped"
    if node_info["mounts"]:
        yield "Its data are not mounted now. To use them without the cluster, on one node only:"
        yield from (f"    {command}" for command, _ in node_info["mounts"])
        for path in node_info["drop_ins"]:
            yield f"If you put the data on the node's own disk instead, delete {path}"


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC")


COMMANDS = {"remove": Command(remove, _add_options, needs_cluster=True, has_json_errors=True)}
