"""`hbmgr remove SVC`: a service leaves all nodes; its data stay on its disk."""

from __future__ import annotations

import argparse
from functools import partial
from typing import Iterator, Mapping, Sequence

from opensvc_hb.agent.config.names import is_service_name
from opensvc_hb.agent.monitoring.parted_stacks import stacks_of
from opensvc_hb.agent.service.change import BadNameError
from opensvc_hb.cli.before_stop import check_stop
from opensvc_hb.cli.hbmgr.add import dialogue
from opensvc_hb.cli.hbmgr.add.leave import leave
from opensvc_hb.cli.hbmgr.add.mount import run_maintenance
from opensvc_hb.cli.hbmgr.add.node_calls import order, query_node
from opensvc_hb.cli.hbmgr.arguments import Command, add_repeated, add_value
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.provisioning.node_steps import REPLY_TIMEOUT_S, Client, SetupRefused, node_clients
from opensvc_hb.cli.hbmgr.provisioning.service_messages import (
    Parts,
    Request,
)
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.linux.tracking.mount_flag import mounted_text
from opensvc_hb.node.paths import Root, root


def remove(options: argparse.Namespace, root: Root) -> ExitCode:
    """Stop a service on all nodes, and remove its file there; or let some of its stacks leave."""
    if options.compose:
        return run_maintenance(partial(leave, options), options, root)
    procedure = Procedure(options)
    return procedure.run(lambda: remove_service(options.service, procedure, node_clients(root)))


def remove_service(name: str, procedure: Procedure, clients: Mapping[str, Client]) -> ExitCode:
    """Check all nodes, then stop and remove; `clients` has this node first."""
    if not is_service_name(name):
        raise BadNameError(name)
    try:
        request = Request(name, limit_s=REPLY_TIMEOUT_S)
        replies = {node: query_node(client, "parts", request, Parts) for node, client in clients.items()}
    except HbError as error:
        raise SetupRefused(f"{error}\nnothing was stopped or removed") from error
    by_node = {node: parts for node, parts in replies.items() if parts.exists}
    if not by_node:
        order(next(iter(clients.values())), "forget", request)  # drop the plan of an interrupted `add`
        procedure.report(f"no node has the service {name}: nothing to do")
        return ExitCode.DONE
    _require_unused(name, replies)
    check_stop(root(), [name])
    steps: list[Step] = []
    loaded_node = next((node for node, parts in by_node.items() if parts.is_loaded), None)
    if loaded_node is not None:
        stop = partial(order, clients[loaded_node], "off", Request(name))
        steps.append(Step(f"stop {name} wherever it runs", stop, is_final=True))
    for node, parts in by_node.items():
        if parts.units and parts.mounts:
            text = f"on {node}, let {', '.join(parts.units)} start only while its data are mounted"
            request = Request(name, units=parts.units, mounts=tuple(path for _, path in parts.mounts))
            steps.append(Step(text, partial(order, clients[node], "require mounts", request), is_final=True))
    for node in reversed(list(by_node)):
        steps.append(Step(f"remove its file on {node}", partial(_remove, clients[node], name), is_final=True))
    procedure.show_plan(steps)
    stacks = [stack.resource.label for stack in stacks_of(root(), name)]
    if not _may_remove_stacks(name, stacks, procedure):
        procedure.report("nothing was stopped or removed")
        return ExitCode.DONE
    procedure.run_steps(steps)
    if loaded_node is None:
        procedure.report(
            f"{name} is removed. No daemon knew it, so nothing was stopped: look whether it still runs"
        )
        return ExitCode.DONE
    for line in _leftover_data_text(name, next(iter(by_node.values()))):
        procedure.report(line)
    if stacks:
        procedure.report("To start a stack with its restart policies, run in its directory:")
        procedure.report("    docker compose up -d --force-recreate")
    return ExitCode.DONE


def _may_remove_stacks(name: str, stacks: Sequence[str], procedure: Procedure) -> bool:
    """Ask before several stacks are stopped: the operator may have forgotten `--compose`."""
    if len(stacks) < 2 or not procedure.is_interactive:
        return True
    procedure.report(f"{name} has {len(stacks)} stacks. To remove only one of them, add --compose FILE")
    return dialogue.confirm(f"Stop and remove {', '.join(stacks)}?", default=False)


def _require_unused(name: str, replies: Mapping[str, Parts]) -> None:
    dependents: set[str] = set()
    for parts in replies.values():
        if parts.mounted_on:
            raise SetupRefused(mounted_text(name, parts.mounted_on))
        dependents.update(parts.named_by)
    if dependents:
        names = ", ".join(sorted(dependents))
        raise SetupRefused(f"{name} is not removed: first remove it from the relations of {names}")


def _remove(client: Client, name: str) -> None:
    for step in ("forget", "remove"):
        order(client, step, Request(name, keep=True))


def _leftover_data_text(name: str, parts: Parts) -> Iterator[str]:
    """Yield where the data are, and how to go on with them."""
    yield f"{name} is removed, and its application is stopped"
    if parts.triggers:
        yield f"To start its socket and path units at boot: systemctl reenable {' '.join(parts.triggers)}"
    if parts.disk_sharers:
        yield f"Its disk still belongs to {', '.join(parts.disk_sharers)}: do not mount it by hand"
    elif parts.mounts:
        yield "Its data are not mounted now. To use them without the cluster, on one node only:"
        yield from (f"    {command}" for command, _ in parts.mounts)
        for path in parts.drop_ins:
            yield f"If you put the data on the node's own disk instead, delete {path}"


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC")
    add_repeated(parser, "--compose", "FILE|PROJECT", "only this stack leaves; the others keep running")


COMMANDS = {"remove": Command(remove, _add_options, needs_cluster=True, has_json_errors=True)}
