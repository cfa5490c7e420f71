"""`hbmgr drill SVC`: a service moves to another node and back. This node's daemon asks the others."""

import contextlib
import socket
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from opensvc_hb.admin.daemon import give_order, query_service, service_status
from opensvc_hb.admin.data.application import Judgement
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.request import REPLY_TIMEOUT_S, request
from opensvc_hb.admin.plan import (
    InOrder,
    Plan,
    Step,
    StepsFailed,
    approve,
    as_work,
    mark_finished,
    results_of,
    run_plan,
    stored_plan,
)
from opensvc_hb.admin.services import move_outcome
from opensvc_hb.admin.services.move_outcome import (
    POLL_S,
    RETURN_LIMIT_S,
    early_deaths,
    failed_start_lines,
    is_bad_compose_file,
    states_text,
    unstarted_stack_lines,
)
from opensvc_hb.admin.services.move_trial import TRIAL_S, MoveTrial
from opensvc_hb.admin.services.surroundings import report_surroundings
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.adapters.preflight import round_findings
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support.daemon_link import compare_nodes
from opensvc_hb.core.model.edge import DRILL_REASON
from opensvc_hb.errors import WrongInvocation
from opensvc_hb.linux.clock import wait_until
from opensvc_hb.linux.network.listeners import FIRST_RANDOM_PORT
from opensvc_hb.node import daemon_queries
from opensvc_hb.node.daemon_queries import COMMAND_LIMIT_S, query_status, require_current_daemon
from opensvc_hb.node.findings import finding_lines, findings_of
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus, ServiceStatus, runs_on, states_of

PORTS_LIMIT_S = 30.0
_RESOURCE_DOWN_RULE = "O9"  # a resource is down, and no monitor restarts it
Ports = Sequence[Sequence[str]]  # pairs of TCP port and IP address


@request("service obstacles", REPLY_TIMEOUT_S)
def find_obstacles(root: Root, node: str, service: str) -> Judgement:
    """Tell why the start of a service would fail on a node."""
    findings = round_findings(Loader(root, node), service)
    return Judgement(tuple(finding.line for finding in findings if finding.prevents))


class Drill(NamedTuple):
    """A drill that is done."""

    nodes: Sequence[str]  # where the service ran, one after the other
    tested_ports: Sequence[int]
    began_s: float  # by the wall clock, as the journal has it


class ExcusedPorts(NamedTuple):
    """The ports that did not have to answer after a move."""

    ports: Sequence[str]


@dataclass(frozen=True)
class Move:
    """The work of moving a service with its group, and of testing it there."""

    service: str
    members: Sequence[str]
    ports: Ports
    left: str
    node: str
    stay_s: float = 0.0  # how long the service must stay up there

    def __call__(self, session: Session) -> ExcusedPorts:
        root = session.root
        status = query_status(root)
        trial = MoveTrial(root, status)
        if self.node not in runs_on(service_status(status, self.service)):  # a failed move returns by itself
            give_order(root, "switch", self.service, DRILL_REASON, to=self.node)
        stay_until = time.monotonic() + self.stay_s
        alarms = unstarted_stack_lines(root, lambda: query_status(root), self.members)
        if alarms:
            raise Refused("\n".join([f"not all stacks have started on {self.node}:", *alarms]))
        excused = [port for port, address in self.ports if not self._await_port(root, trial, port, address)]
        # The ports also answer if the service has come back.
        _require_up(root, trial, self.members, self.node)
        while time.monotonic() < stay_until:
            time.sleep(POLL_S)
            _require_up(root, trial, self.members, self.node)
        if excused:
            numbers = " ".join(dict.fromkeys(excused))
            session.report(
                f"ports that stay with other programs on {self.left}, or change at each start: {numbers}"
            )
        return ExcusedPorts(excused)

    def _await_port(self, root: Root, trial: MoveTrial, port: str, address: str) -> bool:
        """Return False for a port that need not answer: a random one, or another program's."""
        deadline = time.monotonic() + PORTS_LIMIT_S
        while not _answers(port, address):
            if int(port) >= FIRST_RANDOM_PORT or _answers(port, self.left):
                return False
            if time.monotonic() >= deadline:
                problem = (
                    f"port {port} of {address} answered before the move, and does not answer on {self.node}"
                )
                raise Refused(f"{problem}; if the node owns it, add {port} to accept_differences")
            _require_up(root, trial, self.members, self.node)
            time.sleep(POLL_S)
        return True


def _await_rest(session: Session, members: Sequence[str]) -> None:
    """Wait for a move that was interrupted or has failed, because the daemons carry on."""

    def services() -> list[ServiceStatus]:
        status = query_status(session.root)
        return [service_status(status, name) for name in members]

    def await_actions() -> None:
        wait_until(lambda: not any(map(move_outcome.is_under_way, services())), COMMAND_LIMIT_S, POLL_S)

    await_actions()
    # A start may follow a stop.
    wait_until(lambda: all(map(move_outcome.is_started, services())), RETURN_LIMIT_S, POLL_S)
    await_actions()


def run_drill(session: Session, name: str) -> Drill | None:
    """Move a service away and back, or only back after an interruption; None if nothing was moved."""
    root = session.root
    status = query_status(root)
    require_current_daemon(root, status)
    source = _running_node(status, name)
    home = _home(root, name, status) or source
    trip = daemon_queries.query(root, {"request": "round-trip", "service": name, "from": source})
    target = trip["node"] if home == source else home
    if not trip["node"]:
        raise Refused(f"no other node can take {name}, so nothing was moved: {trip['why_not']}")
    members = [member for member in trip["group"] if member in status["services"]]
    ports: list[Sequence[str]] = []
    for member in members:
        svcname = status["services"][member]["service"]
        ports += _check_target(session, target, svcname)
        report_surroundings(session, svcname, source, [target])
    _warn_of_bad_compose_files(session, members)
    if trip["group"][1:]:
        session.report(f"these services move with {name}: {', '.join(trip['group'][1:])}")

    away = Move(name, members, ports, source, target, TRIAL_S if home == source else 0.0)
    steps = _drill_steps(away, home)
    if home != source:
        session.report(f"an earlier hbmgr drill {name} was interrupted: this one continues it")
    if not _is_agreed(session, name, steps):
        return None
    began_s = time.time()
    plan = Plan(["drill", name, *["--yes"] * session.has_consent], [name], steps, {"home": home})
    results = _run(session, plan, away, home)
    _require_no_new_death(session, members, status)
    tested = {port for port, _address in ports}
    for excused in results_of(ExcusedPorts, results):
        tested.difference_update(excused.ports)
    other_node = target if home == source else source
    return Drill([home, other_node, home], sorted(map(int, tested)), began_s)


def _home(root: Root, name: str, status: NodeStatus) -> str | None:
    """Return the node from which an interrupted drill has moved a service."""
    plan = stored_plan(root, "drill", name)
    home = None if plan is None else plan.decisions.get("home")
    return str(home) if home in states_of(service_status(status, name)) else None


def _drill_steps(move: Move, home: str) -> list[Step]:
    if move.node == home:
        return [Step(f"move {move.service} back to {home}", move)]
    back = replace(move, left=move.node, node=home, stay_s=0.0)
    return [
        Step(
            f"move {move.service} from {home} to {move.node}",
            move,
            InOrder([as_work(_await_rest, move.members), back]),
        ),
        Step(f"move it back to {home}", back),
    ]


def _is_agreed(session: Session, name: str, steps: Sequence[Step]) -> bool:
    outages = f"{name} will have {'two short outages' if len(steps) > 1 else 'a short outage'}"
    if not approve(session, steps, f"{outages}. Do this now?", "nothing was moved"):
        return False
    if not (session.has_consent or session.operator.is_interactive):
        raise WrongInvocation(f"drill: {outages}: add --yes to accept {'them' if len(steps) > 1 else 'it'}")
    return True


def _run(session: Session, plan: Plan, move: Move, home: str) -> list[object]:
    root = session.root
    try:
        return run_plan(session, plan)
    except StepsFailed as error:
        lines = failed_start_lines(lambda: query_status(root), move.members)
        service = query_service(root, move.service)
        if home in runs_on(service):  # even if a test has failed there, no move is left to do
            mark_finished(session, "drill", move.service)
        lines = lines or [f"{move.service} is {states_text(service)}"]
        lines += early_deaths(query_status(root), move.members).values()
        error.args = ("\n".join([str(error), *lines]),)
        raise


def _require_no_new_death(session: Session, members: Sequence[str], before: NodeStatus) -> None:
    """A manager may restart a program so fast that no test of the drill sees its deaths."""
    known = early_deaths(before, members)
    for place, text in early_deaths(query_status(session.root), members).items():
        if place not in known:
            raise Refused(text)
        session.report(f"warning: {text}")


def _answers(port: str, address: str) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((address, int(port)), timeout=1.0):
        return True
    return False


def _warn_of_bad_compose_files(session: Session, names: Sequence[str]) -> None:
    status = query_status(session.root)
    findings = [finding for finding in findings_of(status) if finding["service"] in names]
    lines = finding_lines(status, filter(is_bad_compose_file, findings))
    for line in lines:
        session.report(f"warning: {line}")
    if lines:
        session.report("warning: repair that first: after its stop, this stack may start on no node")


def _check_target(session: Session, target: str, svcname: str) -> Ports:
    """Refuse a drill whose stop or start would fail; return the ports that answer."""
    session.operator.require_shell_outside(session.root, svcname)
    session.operator.show_activity("comparing the nodes")
    comparison = compare_nodes(session.root)
    errors = [text for name, node, text in comparison.get("errors", ()) if (name, node) == (svcname, target)]
    try:
        errors += session.nodes.send(target, find_obstacles(svcname)).errors
    except Refused as refusal:  # a drill needs no ssh
        session.report(
            f"{target} was not asked what a start there would lack, see hbmgr check there: {refusal}"
        )
    if errors:
        raise Refused(f"{target} could not start {svcname}, so nothing was moved: {'; '.join(errors)}")
    for name, _node, text in comparison.get("unreached", ()):
        if name == svcname:
            raise Refused(f"{svcname} serves no client now, so nothing was moved: {text}")
    for name, _node, text in comparison.get("notes", ()):
        if name == svcname:
            raise Refused(f"nothing was moved: {svcname}: {text}")
    for name, _node, text in comparison["warnings"]:
        if name == svcname or "ports" not in comparison:
            session.report(f"warning: {name}: {text}")
    ports = []
    for port, address in comparison.get("ports", {}).get(svcname, ()):
        if _answers(port, address):
            ports.append((port, address))
        else:
            session.report(f"warning: port {port} of {address} does not answer now, so it is not tested")
    port_numbers = " ".join(number for number, _address in ports)
    session.report(f"TCP ports that must answer after each move: {port_numbers or 'none known'}")
    return ports


def _running_node(status: NodeStatus, name: str) -> str:
    """Return the node that runs a service; raises Refused."""
    service = service_status(status, name)
    if not service:
        raise Refused(f"{name}: no such service here (have {', '.join(status['services']) or 'none'})")
    states = states_of(service)
    up_nodes = [node for node, state in states.items() if state == "STARTED"]
    if len(up_nodes) != 1:
        raise Refused(f"{name} must run on one node for this, and is {states_text(service)}")
    return up_nodes[0]


def _await_recurrence(root: Root, name: str, node: str) -> None:
    """One death that a restart has repaired does not count against a node, so leave time for a second one."""
    wait_until(lambda: node not in runs_on(query_service(root, name)), 2 * TRIAL_S, POLL_S)


def _require_up(root: Root, trial: MoveTrial, members: Sequence[str], node: str) -> None:
    """Fail if a service has gone down on its new node, or the resource monitor has moved it away."""
    status = query_status(root)
    for name in members:
        failure = trial.failure(status, name, node)
        if failure is not None:
            _await_recurrence(root, name, node)
            raise Refused(failure)
    for finding in findings_of(status):
        if finding["service"] in members and (finding["node"], finding["subject"]) == (
            node,
            _RESOURCE_DOWN_RULE,
        ):
            raise Refused(f"{finding['service']} did not stay up on {node}: {finding['text']}")
