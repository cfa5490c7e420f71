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
from typing import Dict, List, Mapping, Sequence, Tuple

from opensvc_hb.agent.daemon_link import compare_nodes
from opensvc_hb.cli.before_stop import check_stop
from opensvc_hb.cli.hbmgr.add.node import service_in
from opensvc_hb.cli.hbmgr.asking import COMMAND_LIMIT_S, WrongInvocation, question
from opensvc_hb.cli.hbmgr.history.events import have_written
from opensvc_hb.cli.hbmgr.history.origin import known_here
from opensvc_hb.cli.hbmgr.procedure import Procedure, Step, Unfinished
from opensvc_hb.cli.hbmgr.setup import node_steps, questions
from opensvc_hb.cli.hbmgr.setup.node_steps import SetupRefused
from opensvc_hb.cli.hbmgr.text import duration_text
from opensvc_hb.core.config import Service
from opensvc_hb.core.history import Outage
from opensvc_hb.errors import ExitCode
from opensvc_hb.paths import Root
from opensvc_hb.status_types import NodeStatus, states_of

REASON = "hbmgr drill"
BACK_WITHIN_S = 30.0  # a drill moves the service back as soon as it is up
PORTS_LIMIT_S, FIRST_RANDOM_PORT = 30.0, 32768  # a program that asks for any port gets one of the high ones
LAST = 3
NAMES_MAX = 5
_UNDER_WAY = frozenset({"STOPPING", "START_READY", "STARTING"})


def drill(options: argparse.Namespace, place: Root) -> ExitCode:
    """Check the nodes and ask for confirmation, then move a service to another node and back."""
    run = Procedure(options)
    if bool(options.service) is options.all:
        raise WrongInvocation("drill: name one service, or write --all")

    def drill_all() -> ExitCode:
        for name, service in question(place, {"request": "status"})["status"]["services"].items():
            if service["nodes"][1:] and "STARTED" in _states(place, name).values():
                carry_out(name, options.yes, place, run)
            else:
                run.say(f"{name} is left out: it has one node, or is not STARTED")
        return ExitCode.DONE

    return run.run(drill_all if options.all else lambda: carry_out(options.service, options.yes, place, run))


def _answers(port: str, address: str) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((address, int(port)), timeout=1.0):
        return True
    return False


def _await_ports(ports: Sequence[Sequence[str]], node: str, left: str, run: Procedure) -> None:
    """Wait until these TCP ports answer again. A port that stays on the node `left` is not the service's."""
    ends_at = time.monotonic() + PORTS_LIMIT_S
    for port, address in ports:
        text = f"port {port} of {address} answered before the move, and does not answer on {node}"
        while not _answers(port, address):
            if int(port) >= FIRST_RANDOM_PORT or _answers(port, left):
                run.say(f"warning: {text}")
                break
            if time.monotonic() >= ends_at:
                raise SetupRefused(f"{text}; if the node owns it, add {port} to accept_differences")
            time.sleep(0.2)


def carry_out(name: str, is_confirmed: bool, place: Root, run: Procedure) -> ExitCode:
    """Do the drill; this node's daemon asks the others, so no ssh is needed."""
    node_steps.must_be_root()
    status: NodeStatus = question(place, {"request": "status"})["status"]
    home, other = _nodes_for(status, name)
    ports = _check(place, status["node"], other, service_in(status, name)["service"], run)

    def switch(node: str) -> None:
        message = {"request": "command", "verb": "switch", "services": [name], "to": node, "reason": REASON}
        question(place, message, COMMAND_LIMIT_S)
        _await_ports(ports, node, other if node == home else home, run)

    def come_back() -> None:
        # The daemon finishes a move that this command no longer waits for.
        ends_at = time.monotonic() + COMMAND_LIMIT_S
        while _UNDER_WAY.intersection(_states(place, name).values()) and time.monotonic() < ends_at:
            time.sleep(0.2)
        switch(home)

    steps = [
        Step(f"move {name} from {home} to {other}", lambda: switch(other), come_back),
        Step(f"move it back to {home}", lambda: switch(home)),
    ]
    run.show(steps)
    if not is_confirmed:
        if not sys.stdin.isatty():
            raise WrongInvocation(f"drill: {name} is away for a moment, twice: --yes if that may be now")
        if not questions.is_wanted(f"{name} is away for a moment, twice. Do this now?"):
            return ExitCode.DONE
    began_s = time.time()
    try:
        run.carry_out(steps)
    except Unfinished as error:
        error.args = (f"{error}\n{name} is {_told(_states(place, name))}",)
        raise
    have_written(place)
    outages = drills(place, name)
    now = [outage for outage in outages if outage.begin.at_s >= began_s - 1]
    run.result.update(nodes=[home, other, home], away_s=[round(it.away_s(time.time()), 3) for it in now])
    run.say(
        "\n".join(
            [
                *map(_line, now),
                *_compared(
                    [outage for outage in outages if outage not in now and outage.source != outage.target]
                ),
            ]
        )
    )
    return ExitCode.DONE


def _check(place: Root, own: str, other: str, svcname: str, run: Procedure) -> List[Sequence[str]]:
    """Refuse a drill whose stop or start would fail; return the ports that answer, each with its address."""
    check_stop(place, [svcname])
    found = compare_nodes(place)
    errors = [text for name, node, text in found.get("errors", ()) if (name, node) == (svcname, other)]
    ask = node_steps.here(place, own) if other == own else node_steps.there(other)
    try:
        errors += ask({"do": "service obstacles", "service": svcname})["errors"]
    except SetupRefused:
        run.say(f"{other} was not asked what a start there would lack: see hbmgr check on {other}")
    if errors:
        raise SetupRefused(f"{other} could not start {svcname}, so nothing was moved: {'; '.join(errors)}")
    for name, _node, text in (it for it in found["warnings"] if it[0] == svcname or "ports" not in found):
        run.say(f"warning: {name}: {text}")
    ports = [each for each in found.get("ports", {}).get(svcname, ()) if _answers(*each)]
    run.say(f"TCP ports that must answer after each move: {' '.join(it[0] for it in ports) or 'none known'}")
    return ports


def _nodes_for(status: NodeStatus, name: str) -> Tuple[str, str]:
    """Return the node that runs a service, and the first one that could take it; raises SetupRefused."""
    service = service_in(status, name)
    if not service:
        raise SetupRefused(f"{name}: no such service here (have {', '.join(status['services']) or 'none'})")
    states = states_of(service)
    running = [node for node, state in states.items() if state == "STARTED"]
    if len(running) != 1:
        raise SetupRefused(f"{name} must run on one node for this, and is {_told(states)}")
    why = {node: service.get("cannot_start", {}).get(node) for node in states if node not in running}
    ready = [node for node in why if states[node] == "STOPPED" and not why[node]]
    if not ready:
        reasons = "; ".join(text or f"it is {states[node]} on {node}" for node, text in why.items())
        raise SetupRefused(
            f"no other node can take {name}, so nothing was moved: {reasons or 'it has one node'}"
        )
    # Prefer this node: its journal has the times, and the reason if it gives up the service itself.
    return running[0], status["node"] if status["node"] in ready else ready[0]


def _states(place: Root, name: str) -> Dict[str, str]:
    return states_of(service_in(question(place, {"request": "status"})["status"], name))


def _told(states: Mapping[str, str]) -> str:
    return ", ".join(f"{state} on {node}" for node, state in states.items())


def drills(place: Root, name: str) -> Sequence[Outage]:
    """Return the outages of a service that drills caused, the oldest first.

    Only the node that gave up the service records the reason, so an adjacent reverse move is included.
    """
    known = known_here(place.log / "hb.journal").get(name)
    outages = known.outages if known is not None else ()
    found = {at for at, one in enumerate(outages) if REASON in one.cause.why}
    for at, (there, back) in enumerate(zip(outages, outages[1:])):
        causes = (there.cause.why, back.cause.why)
        is_reverse = (there.source, there.target) == (back.target, back.source)
        is_next = there.end is not None and back.begin.at_s - there.end.at_s <= BACK_WITHIN_S
        if is_reverse and is_next and "" in causes and REASON in "".join(causes):
            found |= {at, at + 1}
    return [outages[at] for at in sorted(found)]


def last_moves(place: Root, services: Mapping[str, Service]) -> List[str]:
    """Tell when each service last moved to another node, and which never did; for `hbmgr check`."""
    movable = [name for name, service in services.items() if len(service.nodes) > 1]
    known = known_here(place.log / "hb.journal")
    moved: Dict[str, float] = {}
    for name in set(movable) & set(known):
        moves = [one.begin.at_s for one in known[name].outages if one.target not in ("", one.source)]
        moved.update({name: max(moves)} if moves else {})
    lines = []
    if moved:
        first = sorted(moved, key=lambda name: moved[name])[:NAMES_MAX]
        ages = [f"{name} {duration_text(max(0.0, time.time() - moved[name]))} ago" for name in first]
        lines.append(f"last moved to another node: {', '.join(ages)}; try it again: hbmgr drill SVC")
    never = sorted(set(movable) - set(moved))
    if never:
        more = [f"{len(never) - NAMES_MAX} more"] if len(never) > NAMES_MAX else []
        names = ", ".join([*never[:NAMES_MAX], *more])
        lines.append(f"never moved to another node: {names}; try it: hbmgr drill SVC")
    return lines


def _line(outage: Outage) -> str:
    return f"{outage.source} to {outage.target}: away for {duration_text(outage.away_s(time.time()))}"


def _compared(before: Sequence[Outage]) -> List[str]:
    """Return the earlier drills, for comparison."""
    if not before:
        return ["this was the first drill"]
    return ["before:"] + [
        f"  {datetime.fromtimestamp(outage.begin.at_s).astimezone():%Y-%m-%d %H:%M}  {_line(outage)}"
        for outage in before[-2 * LAST :]
    ]
