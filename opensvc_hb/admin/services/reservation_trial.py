"""Has the nodes try a takeover, to show that a reservation would stop a paused node's writes.

One node registers, a second one reserves, the first one preempts, and the second one's write must fail. The
first node can write at each moment, so it may be running the service. If no node uses the disks, each node
takes both parts.

The trial is a plan of its own. If its command is killed, the stored plan tells the next one which keys to
remove.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from opensvc_hb.admin.errors import Refused, StepFailed
from opensvc_hb.admin.host.reservations import ProtectionFacts, TrialStep, do_trial_step, survey_protection
from opensvc_hb.admin.host.services import own_file_text
from opensvc_hb.admin.nodes.request import Request
from opensvc_hb.admin.plan import Plan, Step, mark_finished, results_of, run_plan, stored_plan
from opensvc_hb.admin.service_text import with_keywords
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.adapters.installed_config import AgentConfig
from opensvc_hb.agent.config.late_writes import reserves_disks, undecided_sections
from opensvc_hb.agent.config.own_disks import proven_own
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.tried_disks import RESERVING, read_outcome
from opensvc_hb.parsing.ini import parse

VERB = "protect"


class DiskRefused(StepFailed):
    """A disk has not done what a step of the trial asks."""


class TrialResult(NamedTuple):
    """What the disks can do."""

    obstacle: str | None = None  # why they cannot be reserved
    can_abort: bool = True


def do_disk_step(session: Session, node: str, request: Request[str | None]) -> None:
    problem = session.nodes.send(node, request)
    if problem is not None:
        raise DiskRefused(f"{node}: {problem}")


@dataclass(frozen=True)
class Trial:
    """The disks of one service, as all its nodes see them."""

    service: str
    text: str  # the service's file, with `scsireserv`
    facts: Mapping[str, ProtectionFacts]  # by node
    users: tuple[str, ...]  # the nodes that may be writing to the disks

    @classmethod
    def survey(cls, session: Session, service: str, text: str, running_nodes: tuple[str, ...] = ()) -> Trial:
        facts = session.nodes.send_to_all(survey_protection(service, text))
        users = tuple(node for node, found in facts.items() if found.is_in_use or node in running_nodes)
        return cls(service, text, facts, users)

    @property
    def obstacle(self) -> str | None:
        """Why the disks must be left alone."""
        for node, facts in self.facts.items():
            if facts.obstacle is not None:
                return f"{node}: {facts.obstacle}"
        if len(set(self._keys)) < len(self._keys):
            return "two nodes have the same prkey in node.conf"
        for facts in self.facts.values():
            for key in set(facts.registered_keys).difference(self._keys):
                return f"another host has registered the key {key:#x} on it"
        return f"{' and '.join(self.users)} use it at the same time" if len(self.users) > 1 else None

    @property
    def has_keys(self) -> bool:
        return any(facts.registered_keys for facts in self.facts.values())

    def run(self, session: Session) -> TrialResult:
        if self.obstacle is not None:
            return TrialResult(self.obstacle)
        if session.is_dry_run:
            session.report("The disk knows reservations. A dry run does not try them.")
            return TrialResult()
        text = f"try a takeover of the disk between {' and '.join(self.facts)}; no data change"
        decisions = {"tried_file": self.text, "nodes": list(self.facts)}
        steps = [Step(text, self._try_and_clear, self.clear)]
        had_changed = session.operator.changed
        results = run_plan(session, Plan([VERB, self.service], [self.service], steps, decisions, True))
        session.operator.changed = had_changed
        return results_of(TrialResult, results)[0]

    def clear(self, session: Session) -> None:
        """Remove the nodes' keys. The disks' user comes last, and also removes those of a lost node."""
        first_node, *other_nodes = self._nodes
        for node in other_nodes:
            with contextlib.suppress(Refused, DiskRefused):
                self._do(session, node, TrialStep.RELEASE)
        self._do(session, first_node, TrialStep.CLEAR)

    @property
    def _keys(self) -> tuple[int, ...]:
        return tuple(facts.key for facts in self.facts.values())

    @property
    def _nodes(self) -> list[str]:
        return list(dict.fromkeys((*self.users, *self.facts)))

    def _try_and_clear(self, session: Session) -> TrialResult:
        first_node, *other_nodes = self._nodes
        pairs = [(first_node, node) for node in other_nodes]
        if not self.users:
            pairs += [(node, first_node) for node in other_nodes]
        if self.has_keys:
            self.clear(session)
        try:
            aborts = [self._take_over(session, taker, loser) for taker, loser in pairs]
        except DiskRefused as error:
            self.clear(session)
            return TrialResult(str(error))
        return TrialResult(can_abort=all(aborts))

    def _take_over(self, session: Session, taker: str, loser: str) -> bool:
        """Tell whether the disks can abort the loser's commands."""
        self._do(session, taker, TrialStep.REGISTER)
        self._do(session, loser, TrialStep.RESERVE)
        can_abort = True
        try:
            self._do(session, taker, TrialStep.PREEMPT_AND_ABORT)
        except DiskRefused:
            can_abort = False
            self._do(session, taker, TrialStep.PREEMPT)
        if self.users:
            # A real write could undo one of the owner's, and Linux's target accepts a write of no blocks.
            session.report(f"The disk is in use, so no write from {loser} is tried.")
        else:
            self._do(session, loser, TrialStep.WRITE)
        self._do(session, taker, TrialStep.CLEAR)
        return can_abort

    def _do(self, session: Session, node: str, step: TrialStep) -> None:
        do_disk_step(session, node, do_trial_step(self.service, self.text, step, self._keys))


def end_killed_trial(session: Session, service: str) -> bool:
    """Remove the keys of a trial whose command was killed; tell whether there was one."""
    plan = stored_plan(session.root, VERB, service)
    if plan is None or "tried_file" not in plan.decisions or session.is_dry_run:
        return False
    session = session.on_nodes(plan.decisions["nodes"])
    # If another node has repeated the command, the keys are those of the service.
    is_stated = reserves_disks(config_of(session, service, own_file_text(session.root, service)))
    if not is_stated and read_outcome(session.root, service) not in RESERVING:
        trial = Trial.survey(session, service, plan.decisions["tried_file"])
        if trial.obstacle is not None:
            remedy = f"repair that, or delete {plan.path}"
            raise Refused(f"an interrupted trial may have left keys on the disk; {trial.obstacle}: {remedy}")
        trial.clear(session)
        session.report("the keys of an interrupted trial were removed from the disk")
    mark_finished(session, VERB, service)
    return True


def remove_keys(session: Session, service: str, text: str) -> None:
    """Free the disks of a stopped service: a node that died could not remove its key."""
    session = session.on_nodes(config_of(session, service, text).nodes)
    trial = Trial.survey(session, service, with_reservations(session, service, text))
    if not trial.has_keys and trial.obstacle is None:
        return
    problem = f"{trial.users[0]} uses it" if trial.users else trial.obstacle
    if problem is None:
        try:
            trial.clear(session)
        except DiskRefused as error:
            problem = str(error)
    if problem is not None:
        session.report(f"warning: the disk may still have reservation keys: {problem}")


def with_reservations(session: Session, service: str, text: str) -> str:
    """Return a service's file as it counts after its disks have passed the trial."""
    config = config_of(session, service, text)
    sections = undecided_sections(config, proven_own(session.root.var, config))
    return with_keywords(text, [f"{section}.scsireserv=true" for section in sections])


def config_of(session: Session, service: str, text: str) -> ResolvedConfig:
    config = ResolvedConfig(parse(text, service, KEYS), service, session.node, session.nodes.names)
    agent = choose_agent(session.root).active
    return config if agent is None else AgentConfig(config, agent, service, None)
