"""`hbmgr remove SVC`: a service leaves all nodes; its data stay on its disk."""

from __future__ import annotations

import argparse
from functools import partial
from typing import Any, Iterator, List, Mapping

from opensvc_hb.agent.service_file.change import BadNameError
from opensvc_hb.agent.service_file.names import is_service_name
from opensvc_hb.cli.before_stop import check_stop
from opensvc_hb.cli.hbmgr.asking import COMMAND_LIMIT_S
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step
from opensvc_hb.cli.hbmgr.setup.node_steps import Ask, SetupRefused, all_nodes
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.paths import Root, root


def remove(options: argparse.Namespace, place: Root) -> ExitCode:
    """Stop a service on all nodes, and remove its file there."""
    run = Procedure(options)
    return run.run(lambda: carry_out(options.service, run, all_nodes(place)))


def carry_out(name: str, run: Procedure, asks: Mapping[str, Ask]) -> ExitCode:
    """Check all nodes, then stop and remove; `asks` has this node first."""
    if not is_service_name(name):
        raise BadNameError(name)
    try:
        found = {node: ask({"do": "service parts", "service": name}) for node, ask in asks.items()}
    except HbError as error:
        raise SetupRefused(f"{error}\nnothing was stopped or removed: all nodes must be reachable") from error
    found = {node: parts for node, parts in found.items() if parts["exists"]}
    if not found:
        next(iter(asks.values()))({"do": "service forget", "service": name})  # an interrupted add
        run.say(f"no node has the service {name}: nothing to do")
        return ExitCode.DONE
    check_stop(root(), [name])
    steps: List[Step] = []
    request: Mapping[str, Any]
    first = next((node for node, parts in found.items() if parts["is_loaded"]), None)
    if first is not None:
        request = {"do": "service off", "service": name, "limit_s": COMMAND_LIMIT_S}
        steps.append(Step(f"stop {name} wherever it runs", partial(asks[first], request), is_final=True))
    for node, parts in found.items():
        if parts["units"] and parts["mounts"]:
            points = [mount for _, mount in parts["mounts"]]
            text = f"on {node}, let {', '.join(parts['units'])} start only while its data are mounted"
            request = {"do": "service require mounts", "units": parts["units"], "mounts": points}
            steps.append(Step(text, partial(asks[node], request), is_final=True))
    for node in reversed(list(found)):
        steps.append(Step(f"remove its file on {node}", partial(_remove, asks[node], name), is_final=True))
    run.show(steps)
    run.carry_out(steps)
    if first is None:
        run.say(f"{name} is removed. No daemon knew it, so nothing was stopped: look whether it still runs")
        return ExitCode.DONE
    for line in _what_stays(name, next(iter(found.values()))):
        run.say(line)
    return ExitCode.DONE


def _remove(ask: Ask, name: str) -> None:
    for what in ("forget", "remove"):
        ask({"do": f"service {what}", "service": name, "keep": True})


def _what_stays(name: str, parts: Mapping[str, Any]) -> Iterator[str]:
    """Yield where the data are, and how to go on with them."""
    yield f"{name} is removed, and its application is stopped"
    if parts["mounts"]:
        yield "Its data are not mounted now. To use them without the cluster, on one node only:"
        yield from (f"    {command}" for command, _ in parts["mounts"])
        for path in parts["drop_ins"]:
            yield f"If you put the data on the node's own disk instead, delete {path}"
