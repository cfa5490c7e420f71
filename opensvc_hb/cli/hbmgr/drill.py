"""`hbmgr drill SVC`: moves a service to another node and back, and tells how long it was away, each time.

A cluster that was never tried is not known to work. Where a service was last is known from the event journal.
"""

from __future__ import annotations

import argparse
import contextlib
import socket
import sys
import time
from datetime import datetime
from typing import Callable, Mapping, Sequence

from opensvc_hb.agent.support.daemon_link import compare_nodes
from opensvc_hb.cli.before_stop import check_stop
from opensvc_hb.cli.hbmgr.arguments import Command, add_flag, add_value
from opensvc_hb.cli.hbmgr.history.events import flush_journal
from opensvc_hb.cli.hbmgr.history.move_outcome import (
    POLL_S,
    RETURN_LIMIT_S,
    failed_start_lines,
    is_bad_compose_file,
    is_started,
    is_under_way,
    states_text,
    unstarted_stack_lines,
)
from opensvc_hb.cli.hbmgr.history.origin import local_histories
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step, StepsFailed
from opensvc_hb.cli.hbmgr.provisioning import node_steps, questions
from opensvc_hb.cli.hbmgr.provisioning.node_steps import SetupRefused
from opensvc_hb.cli.hbmgr.provisioning.service_steps import service_status
from opensvc_hb.core.model.config import Service
from opensvc_hb.core.model.edge import DRILL_REASON, is_of_drill
from opensvc_hb.core.reporting.history import Outage
from opensvc_hb.errors import ExitCode, WrongInvocation
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.network.listeners import FIRST_RANDOM_PORT
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query, query_status, require_current_daemon
from opensvc_hb.node.findings import finding_lines, findings_of
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus, ServiceStatus, states_of
from opensvc_hb.parsing.printable import duration_text

BACK_WITHIN_S = 30.0  # a move back within this time counts as part of the same drill
PORTS_LIMIT_S = 30.0
VERSION_LIMIT_S = 60.0
DRILLS_SHOWN = 3
NAMES_SHOWN = 5
_RESOURCE_DOWN_RULE = "O9"  # a resource is down, and no monitor restarts it
Ports = Sequence[Sequence[str]]  # pairs of TCP port and IP address


def drill(options: argparse.Namespace, root: Root) -> ExitCode:
    """Check the nodes and ask for confirmation, then move a service to another node and back."""
    procedure = Procedure(options)
    if bool(options.service) is options.all:
        raise WrongInvocation("drill: name one service, or write --all")

    def run_drills() -> ExitCode:
        if not options.all:
            for name in filter(None, options.service.split(",")):
                run_drill(name, options.yes, root, procedure)
            return ExitCode.DONE
        for name, service in query_status(root)["services"].items():
            if service["nodes"][1:] and "STARTED" in _instance_states(root, name).values():
                run_drill(name, options.yes, root, procedure)
            else:
                procedure.report(f"{name} is left out: it has one node, or is not STARTED")
        return ExitCode.DONE

    return procedure.run(run_drills)


def _answers(port: str, address: str) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((address, int(port)), timeout=1.0):
        return True
    return False


def _await_ports(
    ports: Ports, node: str, left: str, procedure: Procedure, require_up: Callable[[], None]
) -> list[str]:
    """Wait until these TCP ports answer again; return those that are excused.

    An older peer also lists the ports of other programs, which stay on the node `left`.
    """
    deadline = time.monotonic() + PORTS_LIMIT_S
    stale_ports = []
    for port, address in ports:
        failure_text = f"port {port} of {address} answered before the move, and does not answer on {node}"
        while not _answers(port, address):
            if int(port) >= FIRST_RANDOM_PORT or _answers(port, left):
                stale_ports.append(port)
                break
            if time.monotonic() >= deadline:
                raise SetupRefused(f"{failure_text}; if the node owns it, add {port} to accept_differences")
            require_up()
            time.sleep(POLL_S)
    require_up()  # the ports also answer if the service has come back
    if stale_ports:
        numbers = " ".join(dict.fromkeys(stale_ports))
        procedure.report(f"ports that stay with other programs on {left}, or change at each start: {numbers}")
    return stale_ports


def run_drill(name: str, is_confirmed: bool, root: Root, procedure: Procedure) -> ExitCode:
    """Do the drill; this node's daemon asks the others, so no ssh is needed."""
    node_steps.must_be_root()
    status = query_status(root)
    require_current_daemon(root, status)
    source = _running_node(status, name)
    trip = query(root, {"request": "round-trip", "service": name, "from": source})
    peer = trip["node"]
    if not peer:
        raise SetupRefused(f"no other node can take {name}, so nothing was moved: {trip['why_not']}")
    members = [member for member in trip["group"] if member in status["services"]]
    for node in (source, peer):
        if node in status["peers"]:
            _require_recent_peer(root, status, node)
    ports: list[Sequence[str]] = []
    for member in members:
        ports += _check_target(root, status["node"], peer, status["services"][member]["service"], procedure)
    _warn_of_bad_compose_files(query_status(root), members, procedure)
    if trip["group"][1:]:
        procedure.report(f"these services move with {name}: {', '.join(trip['group'][1:])}")
    tested = {port for port, _address in ports}

    def switch_to(node: str) -> None:
        message = {
            "request": "command",
            "verb": "switch",
            "services": [name],
            "to": node,
            "reason": DRILL_REASON,
        }
        query(root, message, COMMAND_LIMIT_S)
        alarms = unstarted_stack_lines(root, lambda: query_status(root), members)
        if alarms:
            raise SetupRefused("\n".join([f"not all stacks have started on {node}:", *alarms]))
        left = peer if node == source else source
        excused = _await_ports(ports, node, left, procedure, lambda: _require_up(root, members, node))
        tested.difference_update(excused)

    def move_back() -> None:
        _await_rest(root, members)
        switch_to(source)

    steps = [
        Step(f"move {name} from {source} to {peer}", lambda: switch_to(peer), move_back),
        Step(f"move it back to {source}", lambda: switch_to(source)),
    ]
    procedure.show_plan(steps)
    if not is_confirmed:
        if not sys.stdin.isatty():
            raise WrongInvocation(f"drill: {name} will have two short outages: add --yes to accept them")
        if not questions.confirm(f"{name} will have two short outages. Do this now?"):
            return ExitCode.DONE
    drill_began_s = time.time()
    try:
        procedure.run_steps(steps)
    except StepsFailed as error:
        lines = failed_start_lines(lambda: query_status(root), members)
        lines = lines or [f"{name} is {states_text(service_status(query_status(root), name))}"]
        error.args = ("\n".join([str(error), *lines]),)
        raise
    procedure.result.update(nodes=[source, peer, source], tested_ports=sorted(map(int, tested)))
    _report_outages(root, name, drill_began_s, procedure)
    if not tested:
        procedure.report(
            f"warning: no port was tested, so it is not known whether clients reach {name} on {peer}. "
            f"Try a client after: hbmgr switch {name} --to {peer}"
        )
    return ExitCode.DONE


def _warn_of_bad_compose_files(status: NodeStatus, names: Sequence[str], procedure: Procedure) -> None:
    findings = [finding for finding in findings_of(status) if finding["service"] in names]
    lines = finding_lines(status, filter(is_bad_compose_file, findings))
    for line in lines:
        procedure.report(f"warning: {line}")
    if lines:
        procedure.report("warning: repair that first: after its stop, this stack may start on no node")


def _require_recent_peer(root: Root, status: NodeStatus, node: str) -> None:
    """Refuse the drill if a peer is so old that it would ignore the request to move the service."""
    deadline = time.monotonic() + VERSION_LIMIT_S
    peer = status["peers"][node]
    # An old peer reports no version. The daemon knows that only one timeout after it first hears it.
    while peer["version"] is None and not peer["runs_openha"]:
        if time.monotonic() >= deadline:
            raise SetupRefused(f"{node} has not reported its version, so nothing was moved; try again")
        time.sleep(0.2)
        peer = query_status(root)["peers"][node]
    if peer["version"] == "":
        raise SetupRefused(f"{node} runs 0.2.0 or older: upgrade it, or use hbmgr switch on each node")


def _report_outages(root: Root, name: str, drill_began_s: float, procedure: Procedure) -> None:
    """Report how long the service was away in this drill, and in the last ones."""
    flush_journal(root)
    outages = drill_outages(root, name)
    moves = [outage for outage in outages if outage.begin.at_s >= drill_began_s - 1]
    procedure.result.update(away_s=[round(move.away_s(time.time()), 3) for move in moves])
    earlier_moves = [outage for outage in outages if outage not in moves and outage.source != outage.target]
    lines = [_outage_line(move) for move in moves]
    lines.append("before:" if earlier_moves else "this was the first drill")
    for outage in earlier_moves[-2 * DRILLS_SHOWN :]:
        start_time = datetime.fromtimestamp(outage.begin.at_s).astimezone()
        lines.append(f"  {start_time:%Y-%m-%d %H:%M}  {_outage_line(outage)}")
    procedure.report("\n".join(lines))


def _check_target(root: Root, own_node: str, target: str, svcname: str, procedure: Procedure) -> Ports:
    """Refuse a drill whose stop or start would fail; return the ports that answer."""
    check_stop(root, [svcname])
    comparison = compare_nodes(root)
    errors = [text for name, node, text in comparison.get("errors", ()) if (name, node) == (svcname, target)]
    client = node_steps.local_client(root, own_node) if target == own_node else node_steps.ssh_client(target)
    try:
        errors += client({"do": "service obstacles", "service": svcname})["errors"]
    except SetupRefused as refusal:
        note = f"{target} was not asked what a start there would lack, see hbmgr check there: {refusal}"
        procedure.report(note)
    if errors:
        raise SetupRefused(f"{target} could not start {svcname}, so nothing was moved: {'; '.join(errors)}")
    for name, _node, text in comparison["warnings"]:
        if name == svcname or "ports" not in comparison:
            procedure.report(f"warning: {name}: {text}")
    ports = []
    for port, address in comparison.get("ports", {}).get(svcname, ()):
        if _answers(port, address):
            ports.append((port, address))
        else:
            procedure.report(f"warning: port {port} of {address} does not answer now, so it is not tested")
    port_numbers = " ".join(number for number, _address in ports)
    procedure.report(f"TCP ports that must answer after each move: {port_numbers or 'none known'}")
    return ports


def _running_node(status: NodeStatus, name: str) -> str:
    """Return the node that runs a service; raises SetupRefused."""
    service = service_status(status, name)
    if not service:
        raise SetupRefused(f"{name}: no such service here (have {', '.join(status['services']) or 'none'})")
    states = states_of(service)
    up_nodes = [node for node, state in states.items() if state == "STARTED"]
    if len(up_nodes) != 1:
        raise SetupRefused(f"{name} must run on one node for this, and is {states_text(service)}")
    return up_nodes[0]


def _require_up(root: Root, members: Sequence[str], node: str) -> None:
    """Fail if a service has gone down on its new node, or the resource monitor has moved it away."""
    status = query_status(root)
    for name in members:
        if states_of(service_status(status, name)).get(node) != "STARTED":
            raise SetupRefused(f"{name} did not stay up on {node}: see hbmgr events {name}")
    for finding in findings_of(status):
        if finding["service"] in members and (finding["node"], finding["subject"]) == (
            node,
            _RESOURCE_DOWN_RULE,
        ):
            raise SetupRefused(f"{finding['service']} did not stay up on {node}: {finding['text']}")


def _await_rest(root: Root, members: Sequence[str]) -> None:
    """Wait for the end of a move that was interrupted or has failed, because the daemons carry on."""

    def services() -> list[ServiceStatus]:
        status = query_status(root)
        return [service_status(status, name) for name in members]

    def await_actions() -> None:
        wait_until(lambda: not any(map(is_under_way, services())), COMMAND_LIMIT_S, POLL_S)

    await_actions()
    wait_until(lambda: all(map(is_started, services())), RETURN_LIMIT_S, POLL_S)  # a start may follow a stop
    await_actions()


def _instance_states(root: Root, name: str) -> dict[str, str]:
    return states_of(service_status(query_status(root), name))


def drill_outages(root: Root, name: str) -> Sequence[Outage]:
    """Return the outages of a service that drills caused, the oldest first.

    The reason may be in a journal that has not arrived, so an adjacent reverse move is included.
    """
    history = local_histories(root.log / "hb.journal").get(name)
    outages = history.outages if history is not None else ()
    drill_indexes = {index for index, outage in enumerate(outages) if is_of_drill(outage.cause.why)}
    for index, (move_out, move_back) in enumerate(zip(outages, outages[1:])):
        is_planned = all(move.cause.is_planned or not move.cause.why for move in (move_out, move_back))
        is_way_back = (move_out.source, move_out.target) == (move_back.target, move_back.source)
        follows_soon = move_out.end is not None and move_back.begin.at_s - move_out.end.at_s <= BACK_WITHIN_S
        has_reason = is_of_drill(move_out.cause.why) or is_of_drill(move_back.cause.why)
        if is_way_back and follows_soon and is_planned and has_reason:
            drill_indexes |= {index, index + 1}
    return [outages[index] for index in sorted(drill_indexes)]


def last_moves(root: Root, services: Mapping[str, Service]) -> list[str]:
    """Tell when each service last moved to another node, and which never did; for `hbmgr check`."""
    movable_names = [name for name, service in services.items() if len(service.nodes) > 1]
    histories = local_histories(root.log / "hb.journal")
    last_move_s: dict[str, float] = {}
    for name in set(movable_names) & set(histories):
        moves = [outage for outage in histories[name].outages if outage.target not in ("", outage.source)]
        if moves:
            last_move_s[name] = max(move.begin.at_s for move in moves)
    lines = []
    if last_move_s:
        oldest = sorted(last_move_s, key=lambda name: last_move_s[name])[:NAMES_SHOWN]
        ages = [f"{name} {duration_text(max(0.0, time.time() - last_move_s[name]))} ago" for name in oldest]
        lines.append(f"last moved to another node: {', '.join(ages)}; try it again: hbmgr drill SVC")
    never_moved = sorted(set(movable_names) - set(last_move_s))
    if never_moved:
        overflow_note = [f"{len(never_moved) - NAMES_SHOWN} more"] if len(never_moved) > NAMES_SHOWN else []
        names = ", ".join([*never_moved[:NAMES_SHOWN], *overflow_note])
        lines.append(f"never moved to another node: {names}; try it: hbmgr drill SVC")
    return lines


def _outage_line(outage: Outage) -> str:
    return f"{outage.source} to {outage.target}: away for {duration_text(outage.away_s(time.time()))}"


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_value(parser, "service", "SVC[,SVC...]", nargs="?")
    add_flag(parser, "--all", "each service that runs, one after the other")
    add_flag(parser, "--yes", "begin without a question")


COMMANDS = {"drill": Command(drill, _add_options, has_json_errors=True)}
