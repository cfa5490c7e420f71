"""What on this machine endangers or prevents a start of the services, before anybody needs it?

Asks every resource of every service, and adds what no driver can know: whose commands are missing, and which
service is meant for this node under another name. Changes nothing. Called by `hbmgr check`.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import traceback
from pathlib import Path
from typing import Iterator, NamedTuple, Sequence

from opensvc_hb.agent.adapters.comparison import KINDS, probe, unit_prerequisites
from opensvc_hb.agent.config.keywords import node_list
from opensvc_hb.agent.config.names import list_services
from opensvc_hb.agent.config.resolve import scopes_of
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.drivers import DRIVER_ERRORS, format_fault
from opensvc_hb.agent.monitoring.checks import run_checks
from opensvc_hb.agent.resource import Concern, Fact
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.service.writable_programs import permission_notices
from opensvc_hb.core.queries.health import CHECK_RESULTS
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.node.ownership import HoldingKind
from opensvc_hb.parsing.ini import DEFAULT, Configuration, parse

UNIT_NEEDS_TEXT = "is missing, and its unit needs it"


class Finding(NamedTuple):
    """One line of `hbmgr check`; `prevents`: a takeover here would fail because of it, or harm the data."""

    text: str
    prevents: bool = False
    is_hint: bool = False  # True for advice that `hbmgr check` shows even without --all


def node_findings(loader: Loader) -> tuple[Finding, ...]:
    findings: list[Finding] = []
    for svcname in list_services(loader.root):
        try:
            file = loader.file(svcname)
            findings.extend(_misspelt_node(loader.node, file))
            service = loader.service(svcname)
        except HbError:
            continue
        has_hb = any(not rsc.disable for rsc in service.of_group("hb"))
        try:
            svc_findings = tuple(_service_findings(loader, service, file))
        except DRIVER_ERRORS as error:  # a broken driver must not hide the other services
            svc_findings = (Finding(f"{file.path}: its drivers fail: {format_fault(error)}", prevents=True),)
        findings.extend(finding._replace(prevents=finding.prevents and has_hb) for finding in svc_findings)
    return tuple(findings)


def config_text_findings(loader: Loader, svcname: str, path: Path, text: str) -> tuple[Finding, ...]:
    service = loader.check_text(svcname, path, text).service
    if service is None:
        return ()
    return tuple(_service_findings(loader, service, parse(text, str(path), KEYS)))


def _misspelt_node(node: str, config_file: Configuration) -> Iterator[Finding]:
    """Report a service whose `nodes` lists this node's name with a missing or different domain."""
    config_entry = config_file.own(DEFAULT, "nodes")
    node_names = node_list(config_entry.value) if config_entry is not None else ()
    if config_entry is None or node in node_names:
        return
    for name in node_names:
        if name.partition(".")[0] == node.partition(".")[0]:
            problem_text = f"{name} is not {node}, as this node is called: it never runs here; write {node}"
            error = ConfigurationError(config_file.path, config_entry.line, "DEFAULT.nodes", problem_text)
            yield Finding(str(error), prevents=True)


def _service_findings(loader: Loader, service: Service, file: Configuration) -> Iterator[Finding]:
    scopes = scopes_of(service.node, service.nodes, service.drpnodes)
    for rsc in service.enabled:
        for text in _member_concerns(loader, service.name, rsc):
            if not isinstance(text, Concern):
                yield Finding(f"{service.name}: {rsc.rid}: {text}")
            elif text.keyword != "monitor":
                blocks_start = text.prevents and not rsc.optional
                yield Finding(_with_location(file, scopes, rsc.rid, text.keyword, text), blocks_start)
            elif not rsc.monitor and service.of_group("hb"):
                yield Finding(_with_location(file, scopes, rsc.rid, text.keyword, text), is_hint=True)
    for rid, status, detail in run_checks(service):
        text = f"{CHECK_RESULTS[status]} here ({detail})"
        yield Finding(_with_location(file, scopes, rid, "check", text), status == "unknown", status == "down")
    yield from _command_findings(loader, service, file, scopes)
    yield from (Finding(str(notice)) for notice in permission_notices(service, file))


def _with_location(conf_file: Configuration, scopes: Sequence[str], rid: str, keyword: str, text: str) -> str:
    """Prefix a text with its file, line and keyword."""
    section = rid if rid in conf_file.section_lines else rid[: -len("pr")]  # "fs#1pr" uses section fs#1
    config_entry = conf_file.lookup(section, keyword, tuple(scopes)) if keyword else None
    line = conf_file.section_lines.get(section, 0) if config_entry is None else config_entry.line
    return str(ConfigurationError(conf_file.path, line, f"{section}.{keyword}" if keyword else rid, text))


def _member_concerns(loader: Loader, svcname: str, rsc: ServiceResource) -> tuple[str, ...]:
    try:
        danger_texts = () if rsc.standby else rsc.resource.dangers()
        return (*rsc.resource.concerns(), *(Concern(danger, prevents=True) for danger in danger_texts))
    except DRIVER_ERRORS as error:  # a driver may raise anything
        loader.log(svcname).trace(traceback.format_exc())
        return (f"{type(error).__name__}: {error}",)


def _unit_needs(loader: Loader, resource: ServiceResource) -> Iterator[Fact]:
    with contextlib.suppress(HbError):  # the resource's concerns report that systemd does not answer
        for unit in units_of(resource.resource.holds()):
            yield from unit_prerequisites(unit, loader.run)


def _command_findings(
    loader: Loader, service: Service, file: Configuration, scopes: Sequence[str]
) -> Iterator[Finding]:
    """Report missing commands and what units need, except those on the service's own file systems."""
    holdings = (holding for rsc in service.enabled for holding in rsc.resource.holds())
    mount_points = [Path(holding.name) for holding in holdings if holding.kind is HoldingKind.MOUNT_POINT]
    keyword_commands = [(DEFAULT, "pre_monitor_action", tuple(service.defaults["pre_monitor_action"]))]
    for rsc in service.enabled:
        keyword_commands.extend((rsc.rid, name, argv) for name, argv in rsc.triggers.items())
        for fact in _unit_needs(loader, rsc):
            if not any(map(Path(fact.name).resolve().is_relative_to, mount_points)) and not probe(fact):
                fix_hint = KINDS[fact.kind][1].format(name=fact.name, owner="a node that has it")
                text = f"{fact.kind} {fact.name} {UNIT_NEEDS_TEXT}: {fix_hint}"
                yield Finding(_with_location(file, scopes, rsc.rid, "unit", text), not rsc.optional)
    for section, keyword, argv in keyword_commands:
        if not argv or any(mount_point in Path(argv[0]).parents for mount_point in mount_points):
            continue
        problem = program_problem(argv[0])
        if problem:
            # Only a blocking trigger's failure fails the action.
            is_fatal = keyword.startswith("blocking_") and keyword.endswith("_start")
            yield Finding(_with_location(file, scopes, section, keyword, f"{argv[0]} {problem}"), is_fatal)


def program_problem(program: str) -> str:
    if "/" not in program:
        return "" if shutil.which(program) else "is not installed here, or not in PATH"
    if not Path(program).exists():
        return "does not exist on this node"
    return "" if os.access(program, os.X_OK) else "is not executable"
