"""`hbmgr protect SVC`: the shared disk of a service that exists is reserved, while the service keeps running.

The running node learns the outcome last, and only then reserves: a node without it could not take over.
"""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from opensvc_hb.admin.daemon import is_started, nodes_running, reload_daemon
from opensvc_hb.admin.data.run import data_lock
from opensvc_hb.admin.data.service_file import read_service_file
from opensvc_hb.admin.errors import Refused, StepFailed
from opensvc_hb.admin.host.disk_identities import are_different, read_identity, record_comparison
from opensvc_hb.admin.host.services import own_file_text, service_files
from opensvc_hb.admin.nodes.request import request
from opensvc_hb.admin.plan import InOrder, On, Plan, Step, approve, mark_finished, run_plan
from opensvc_hb.admin.service_text import with_keywords
from opensvc_hb.admin.services.protection_choice import (
    Protection,
    accepted_risk,
    choose_protection,
    manual_takeover_steps,
    risk_steps,
)
from opensvc_hb.admin.services.reservation_trial import (
    VERB,
    Trial,
    config_of,
    end_killed_trial,
    with_reservations,
)
from opensvc_hb.admin.session import Session
from opensvc_hb.agent.adapters.installed_loader import agents_loader
from opensvc_hb.agent.config.late_writes import (
    ACCEPT_KEYWORD,
    RESERVE_KEYWORDS,
    accepts_late_writes,
    has_shared_disk,
    reserves_disks,
    shared_sections,
    undecided_sections,
)
from opensvc_hb.agent.config.own_disks import declared_own
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.service.change import NEW_FILE_MODE, change_file, file_mode
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import saved_config
from opensvc_hb.agent.support.lock import LOCK_WAIT_S, service_lock
from opensvc_hb.node.atomic_file import replace_file
from opensvc_hb.node.installed_agent import choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.tried_disks import (
    RESERVING,
    TrialOutcome,
    covers_all_disks,
    forget_outcome,
    read_outcome,
    write_outcome,
)
from opensvc_hb.parsing import text_file

_KEYWORDS = (*RESERVE_KEYWORDS, "no_preempt_abort", ACCEPT_KEYWORD)


def protect_service(session: Session, name: str, accepts_risk: bool) -> None:
    with data_lock(session.root):
        had_trial = end_killed_trial(session, name)
        if had_trial and not service_files(session.root, name):  # the trial was that of `hbmgr add`
            return
        config = Loader(session.root, session.node).read_config(name)
        if session.node not in config.nodes:
            raise Refused(f"{name} does not run on {session.node}: run this command on one of its nodes")
        own = _compare_disks(session.on_nodes(config.nodes), config)
        if not has_shared_disk(config, own):
            mark_finished(session, VERB, name)
            reason = f", because each node has its own for {' and '.join(own)}" if own else ""
            session.report(f"{name} has no shared disk{reason}: nothing to do")
            return
        steps, outcome = _plan(session, session.on_nodes(config.nodes), name, accepts_risk, own)
        if not steps:
            mark_finished(session, VERB, name)
            session.report(f"{name}: {outcome}: nothing to do")
        elif approve(session, steps):
            options = ["--accept-risk"] if accepts_risk else []
            run_plan(session, Plan([VERB, name, *options], [name], steps))
            session.report(f"{name}: {outcome}")


def _compare_disks(session: Session, config: ResolvedConfig) -> list[str]:
    """Return the disks that are each node's own, as the file says, and have the nodes record that."""
    differs = {}
    for section in shared_sections(config):
        if section in declared_own(config):
            identities = session.nodes.send_to_all(read_identity(config.svcname, section))
            differs[section] = are_different(identities.values())
            if not differs[section]:
                session.report(f"{section} counts as shared: the nodes have not found different UUIDs on it")
    if differs and not session.is_dry_run:
        session.nodes.send_to_all(record_comparison(config.svcname, differs))
    return [section for section, is_different in differs.items() if is_different]


class _Survey(NamedTuple):
    """What the nodes of a service know of its protection."""

    name: str
    text: str  # the file of `source`
    source: str  # the node that runs the service, or else this one
    running_nodes: tuple[str, ...]
    configs: Mapping[str, ResolvedConfig]  # by node
    outcomes: Mapping[str, TrialOutcome | None]  # by node
    is_complete: Mapping[str, bool]  # by node, whether that outcome holds for all shared disks
    own: Sequence[str]  # the disks that are not shared
    has_our_driver: bool  # False beside an earlier agent, which reserves by itself

    @property
    def is_undecided(self) -> bool:
        return bool(undecided_sections(self.configs[self.source], self.own))


def _survey(cluster: Session, session: Session, name: str, own: Sequence[str]) -> _Survey:
    texts = session.nodes.send_to_all(read_service_file(name))
    for node, text in texts.items():
        if not text:
            raise Refused(f"{node} has no file of {name}: first run hbmgr sync {name}")
    running_nodes = tuple(nodes_running(session.root, name))
    source = next(iter(running_nodes), session.node)
    configs = {node: config_of(cluster, name, text) for node, text in texts.items()}
    outcomes = session.nodes.send_to_all(read_trial_outcome(name))
    is_complete = session.nodes.send_to_all(is_trial_complete(name))
    agent = choose_agent(session.root).active
    has_our_driver = agent is None or agent.keeps_status
    return _Survey(
        name, texts[source], source, running_nodes, configs, outcomes, is_complete, own, has_our_driver
    )


def _settled_protection(survey: _Survey) -> Protection | None:
    """Return the reservation that the file or an earlier trial has decided on. Pure."""
    reserving_outcome = next((outcome for outcome in survey.outcomes.values() if outcome in RESERVING), None)
    if reserves_disks(survey.configs[survey.source]) or (survey.is_undecided and reserving_outcome):
        return Protection(outcome=reserving_outcome or TrialOutcome.RESERVED)
    return None


def _is_reserved(cluster: Session, session: Session, survey: _Survey) -> bool:
    """Ask the disks of a service that is to reserve them; raises Refused if it could not."""
    name = survey.name
    trial = Trial.survey(session, name, with_reservations(cluster, name, survey.text), survey.running_nodes)
    is_reserved = trial.facts[survey.source].is_reserved
    if trial.obstacle is not None and not is_reserved:
        raise Refused(f"{name} is to reserve its disk, but that is not possible: {trial.obstacle}")
    return is_reserved


def _choose(cluster: Session, session: Session, survey: _Survey, accepts_risk: bool) -> Protection:
    """Try the disks, or ask the operator; raises Refused if the service stays unprotected."""
    name = survey.name
    if accepts_risk:
        return accepted_risk(cluster)
    if not survey.is_undecided:
        return Protection()
    protection = choose_protection(cluster, name, survey.text, survey.running_nodes)
    if protection.is_missing:
        if is_started(session.root, name) and not session.is_dry_run:  # the daemons need not try again
            session.nodes.send_to_all(write_protection(name, (), outcome=protection.outcome))
        remedy = f"choose on a terminal, or run: hbmgr protect {name} --accept-risk"
        raise Refused(f"{name} stays unprotected: {remedy}")
    return protection


def _write_steps(
    survey: _Survey, wanted: ResolvedConfig, outcome: TrialOutcome, is_reserved: bool
) -> list[Step]:
    """Return a step for each node that lacks the lines, the outcome or the reservation. Pure."""
    lines = _protection_lines(wanted)
    recorded = outcome if survey.is_undecided else None
    steps = []
    for node in sorted(survey.configs, key=lambda node: node == survey.source):
        must_reserve = node in survey.running_nodes and survey.has_our_driver and outcome in RESERVING
        has_lines = set(lines) <= set(_protection_lines(survey.configs[node]))
        has_outcome = recorded is None or (recorded is survey.outcomes[node] and survey.is_complete[node])
        if not (has_lines and has_outcome) or (must_reserve and not is_reserved):
            steps.append(_write_step(node, survey.name, () if has_lines else lines, must_reserve, recorded))
    return steps


def _plan(
    cluster: Session, session: Session, name: str, accepts_risk: bool, own: Sequence[str]
) -> tuple[list[Step], str]:
    """Return the missing steps, and what holds after them; `session` has only the service's nodes."""
    survey = _survey(cluster, session, name, own)
    settled = _settled_protection(survey)
    is_reserved = settled is not None and survey.has_our_driver and _is_reserved(cluster, session, survey)
    protection = settled or _choose(cluster, session, survey, accepts_risk)
    wanted = config_of(cluster, name, with_keywords(survey.text, protection.keyword_lines))
    steps = _write_steps(survey, wanted, protection.outcome, is_reserved)
    if protection.outcome in RESERVING:
        return steps, "its disk is reserved for the node that runs it"
    if accepts_late_writes(wanted):
        return [*risk_steps(cluster, name), *steps], "its file accepts the risk of late writes"
    if protection.is_takeover_manual:
        steps += manual_takeover_steps(cluster, name)
    if survey.is_undecided:
        return steps, "its disk is protected without a reservation"
    return steps, "it has scsireserv = false"


def _protection_lines(config: ResolvedConfig) -> tuple[str, ...]:
    lines = []
    for section in config.file.sections:
        for entry in config.file.entries(section):
            if entry.keyword in _KEYWORDS:
                lines.append(f"{section}.{entry.key}={entry.value}")
    return tuple(lines)


def record_step(nodes: Sequence[str], name: str, outcome: TrialOutcome) -> Step:
    """Return the step that gives the nodes the outcome for a service whose file they do not have yet."""
    record = InOrder([On(node, record_outcome(name, outcome)) for node in nodes])
    forget = InOrder([On(node, record_outcome(name)) for node in nodes])
    return Step(f"record the disk as {outcome.value}", record, forget)


def _write_step(
    node: str, name: str, lines: tuple[str, ...], must_reserve: bool, outcome: TrialOutcome | None
) -> Step:
    parts = [f"write {' '.join(lines)}"] if lines else []
    parts += [f"record the disk as {outcome.value}"] if outcome else []
    text = f"{' and '.join(parts)} on {node}"
    if must_reserve:
        text += ", and reserve the disk there"
    return Step(text, On(node, write_protection(name, lines, must_reserve, outcome)), is_final=True)


@request("service trial outcome")
def read_trial_outcome(root: Root, node: str, service: str) -> TrialOutcome | None:
    return read_outcome(root, service)


@request("service trial extent")
def is_trial_complete(root: Root, node: str, service: str) -> bool:
    return covers_all_disks(root, service)


@request("service trial record")
def record_outcome(root: Root, node: str, service: str, outcome: TrialOutcome | None = None) -> None:
    """Store the outcome of a trial, or forget it."""
    if outcome is None:
        forget_outcome(root, service)
    else:
        write_outcome(root, service, outcome)


@request("service protect")
def write_protection(
    root: Root,
    node: str,
    service: str,
    keyword_lines: tuple[str, ...],
    must_reserve: bool = False,
    outcome: TrialOutcome | None = None,
) -> None:
    """Record a trial's outcome, add lines to a service's file, and reserve its disks if it runs here."""
    loader = Loader(root, node, write_log=lambda _lines: None)
    with service_lock(root, service, LOCK_WAIT_S, "prstart"):
        if outcome is not None:
            write_outcome(root, service, outcome)
        if keyword_lines and choose_agent(root).active is not None:
            path = service_files(root, service)[0]
            text = with_keywords(own_file_text(root, service), keyword_lines)
            replace_file(path, text.encode(), file_mode(text, path, NEW_FILE_MODE))
        elif keyword_lines:
            change_file(loader, service, lambda text: with_keywords(text, keyword_lines))
        if must_reserve:
            is_embedded = choose_agent(root).active is None
            _reserve(service, keyword_lines, loader if is_embedded else agents_loader(root, node))
    reload_daemon(root)


def _reserve(service: str, keyword_lines: tuple[str, ...], loader: Loader) -> None:
    # Only these lines count as applied from now on; the file may have other changes since the start.
    started_file = saved_config.find(loader.root, service)
    if started_file is not None:
        replace_file(started_file, with_keywords(text_file.read(started_file), keyword_lines).encode(), 0o600)
    reservations: list[Any] = [member.resource for member in loader.service(service).reservations]
    for reservation in reservations:
        reservation.restore()
        if reservation.status() not in (Status.UP, Status.NA):
            raise StepFailed(f"the disk is not reserved: {'; '.join(reservation.messages)}")
    loader.ask_daemon({"request": "reserved", "service": service, "reason": "hbmgr protect"})
