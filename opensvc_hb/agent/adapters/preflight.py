"""Finds in advance what on this node endangers or prevents a start of the services.

One answer for every kind of agent: `round_findings` for the daemon, and `node_findings` for `hbmgr check`,
which adds the advice and what the daemon learns from the statuses. Changes nothing.
"""

import contextlib
from collections.abc import Iterable, Iterator
from fnmatch import fnmatch
from functools import partial
from pathlib import Path

from opensvc_hb.agent.adapters.comparison.probes import probe
from opensvc_hb.agent.adapters.comparison.sources import unit_prerequisites
from opensvc_hb.agent.adapters.declaration import read_declaration
from opensvc_hb.agent.adapters.installed_limits import limit_findings
from opensvc_hb.agent.adapters.installed_loader import InstalledLoader
from opensvc_hb.agent.adapters.installed_needs import driver_findings, tool_findings
from opensvc_hb.agent.adapters.repairs import requirement_command
from opensvc_hb.agent.adapters.script_services import script_use
from opensvc_hb.agent.config.keywords import Keyword
from opensvc_hb.agent.config.late_writes import left_out_sections
from opensvc_hb.agent.config.named import named_in
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.script_lines import find_script_service
from opensvc_hb.agent.config.sections import DEFAULT_KEYWORDS, STONITH
from opensvc_hb.agent.config.tags import tag_notices
from opensvc_hb.agent.config.useless_sections import useless_sections
from opensvc_hb.agent.drivers import DRIVER_ERRORS, format_fault
from opensvc_hb.agent.monitoring.checks import finds_own_shell, run_checks
from opensvc_hb.agent.resource import Names, Occasion, Severity
from opensvc_hb.agent.service.declared_keywords import STONITH_SECTION
from opensvc_hb.agent.service.disk_layout import layout_findings
from opensvc_hb.agent.service.foreign_holdings import ExternalUse
from opensvc_hb.agent.service.holdings import file_holdings
from opensvc_hb.agent.service.jobs import ServiceNames, unguarded_jobs
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.local_data import read_paths
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.service.mount_points import MountPoints
from opensvc_hb.agent.service.parted_stacks import parted_stack_findings
from opensvc_hb.agent.service.prerequisites import Prerequisites
from opensvc_hb.agent.service.presence import program_finding
from opensvc_hb.agent.service.relations import relation_findings
from opensvc_hb.agent.service.writable_programs import password_notices, permission_notices
from opensvc_hb.agent.support.findings import DriverFinding, FindingKind
from opensvc_hb.agent.sync.apply_changes import has_unapplied_changes
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.queries.health import CHECK_RESULTS
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors, HbError
from opensvc_hb.linux.managers.systemd_unit import Run
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.linux.managers.unit_ties import ordering_cycle
from opensvc_hb.linux.readings import one_round
from opensvc_hb.linux.tracking.mount_flag import mounting_node
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.comparison_records import DescribedFact
from opensvc_hb.node.finding.checks import HINT, JOB_KIND, as_advice, as_sendable, check_finding
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.services_table import ServiceLine, linked_service, read_checked, services_path
from opensvc_hb.parsing.ini import DEFAULT
from opensvc_hb.parsing.printable import printable

NODE_ITSELF = ""  # stands for a service's name in the findings that concern all services
SYSTEMD_LIMIT_S = 10.0
CAUSE_CHARS_MAX = 1000
_ACCEPTABLE = (Severity.UNKNOWN, Severity.WARNING)


def node_findings(loader: Loader, units: Iterable[str] = ()) -> tuple[Finding, ...]:
    """Return the findings of all services, which have these `units`, and of the node; no errors of files."""
    checker = _NodeChecker(loader, Occasion.CHECK)
    checker.loader.read_units(units)
    findings: list[Finding] = []
    with one_round():
        for svcname in (*checker.svcnames(), NODE_ITSELF):
            with contextlib.suppress(HbError):
                findings += checker.findings(svcname)
    return tuple(findings)


def round_findings(loader: Loader, svcname: str) -> list[Finding]:
    """Return the errors, unknowns and warnings of a service, or of `NODE_ITSELF`."""
    try:
        findings = _NodeChecker(loader, Occasion.ROUND).findings(svcname)
    except HbError as error:
        finding = check_finding(svcname, "file", Severity.ERROR, str(error).partition("\n")[0])
        is_invalid = isinstance(error, (ConfigurationError, ConfigurationErrors))
        return [as_sendable(finding) if is_invalid else finding]
    return [finding for finding in findings if finding.severity not in (Severity.ADVICE, Severity.DANGER)]


def config_text_findings(loader: Loader, svcname: str, path: Path, text: str) -> tuple[Finding, ...]:
    """Return the embedded agent's findings for a file that is not written yet."""
    service = loader.check_text(svcname, path, text).service
    if service is None:
        return ()
    return tuple(_ServiceChecker(loader, service, service.config, Occasion.CHECK).findings())


def boot_findings(run: Run, occasion: Occasion = Occasion.CHECK) -> Iterator[Finding]:
    """Report why systemd may skip the daemon at boot: its unit is disabled, or is in an ordering cycle."""
    try:
        shown = run(["systemctl", "show", "-p", "ActiveState,UnitFileState", "opensvc-hb"], SYSTEMD_LIMIT_S)
        # The search asks systemd about every unit, which is too slow for each round.
        cycle = ordering_cycle(run) if occasion is Occasion.CHECK else ""
    except HbError as error:
        yield check_finding(NODE_ITSELF, "boot", Severity.UNKNOWN, f"the next boot was not checked: {error}")
        return
    if {"ActiveState=active", "UnitFileState=disabled"} <= set(shown.stdout.split()):
        cause = "the daemon would not start at the next boot"
        yield check_finding(NODE_ITSELF, "boot", Severity.WARNING, cause, "systemctl enable opensvc-hb")
    if cycle:
        yield check_finding(NODE_ITSELF, "boot.order", Severity.WARNING, cycle)


class _NodeChecker:
    """Chooses the checks by what drives a service, and applies what a person has accepted."""

    def __init__(self, loader: Loader, occasion: Occasion) -> None:
        self.loader = loader
        self._root = loader.root
        self._occasion = occasion
        self._choice = choose_agent(loader.root)
        if self._choice.active is not None and not isinstance(loader, InstalledLoader):
            agent = self._choice.active
            self.loader = InstalledLoader(loader.root, loader.node, loader.run, agent, is_thorough=True)
        all_lines = read_checked(services_path(loader.root))[0]
        self._lines = [line for line in all_lines if loader.node in line.nodes]

    def svcnames(self) -> list[str]:
        with_file = self.loader.svcnames()
        with_script = [line.name for line in self._lines if find_script_service(self._root, line.name)]
        # A line that has the hb name of a file's service belongs to that service, and its script is unused.
        hb_names = {self._hb_name(svcname) for svcname in with_file} if with_script else set()
        return list(dict.fromkeys((*with_file, *(name for name in with_script if name not in hb_names))))

    def _hb_name(self, svcname: str) -> str:
        try:
            declaration = read_declaration(self.loader.read_config(svcname))
        except HbError:  # an invalid file is reported elsewhere
            return ""
        return "" if declaration is None else declaration.name

    def findings(self, svcname: str) -> list[Finding]:
        """Return the findings of a service or of the node; raises HbError if its file cannot be used."""
        if svcname == NODE_ITSELF:
            has_systemd = self._root.top == Path("/") and Path("/run/systemd/system").is_dir()
            findings = list(boot_findings(self.loader.run, self._occasion)) if has_systemd else []
            findings += self._of_our_driver()
            return [self._unless_accepted(finding, self.svcnames()) for finding in findings]
        line = find_script_service(self._root, svcname)
        if line is not None:
            return list(self._of_script_service(line))
        return [
            self._unless_accepted(finding, [svcname])
            for finding in self._of_file(self.loader.read_config(svcname))
        ]

    def _of_our_driver(self) -> Iterator[Finding]:
        agent = self._choice.active
        if agent is None or not any(map(self._hb_name, self.loader.svcnames())):
            return
        for finding in driver_findings(agent, self.loader.run):
            yield check_finding(NODE_ITSELF, "agent.driver", finding.severity, finding.cause, finding.fix)

    def _of_agents_tools(self, service: Service) -> Iterator[Finding]:
        agent = self._choice.active
        is_own_machine = self._root.top == Path("/")
        if agent is None or not is_own_machine:
            return
        for finding in tool_findings(agent, service, self._root.top):
            subject = f"agent.{finding.keyword}"
            located = check_finding(service.name, subject, finding.severity, finding.cause, finding.fix)
            yield _hint_if_advice(located.with_facts(place=service.name))

    def _unless_accepted(self, finding: Finding, svcnames: Iterable[str]) -> Finding:
        """Turn a finding that one of these services accepts into advice, or say how to accept it."""
        if finding.severity not in _ACCEPTABLE:
            return finding
        section = self.loader.settings_section
        accepted: list[str] = []
        for svcname in svcnames:
            with contextlib.suppress(HbError):  # a service without a readable file accepts nothing
                accepted += read_paths(self.loader.read_config(svcname), section, "accept_differences")
        if any(fnmatch(finding.subject, pattern) for pattern in accepted):
            return as_advice(finding)
        is_passing = finding.facts.get("kind") == FindingKind.TIMED_OUT.value
        if finding.fix or is_passing or finding.service == NODE_ITSELF:
            return finding
        line = f"accept_differences = {' '.join((*accepted, finding.subject))}"
        return finding.with_facts(acceptance=line, section=section)

    def _of_script_service(self, line: ServiceLine) -> Iterator[Finding]:
        yield from self._of_column(line.name, line, "script", line.script)
        yield from self._of_column(line.name, line, "check_script", line.check_script)
        if self._occasion.wants_dangers:
            yield from _undeclared_work(line.name, script_use(self._root, line.script))

    def _of_column(self, svcname: str, line: ServiceLine, column: str, script: str) -> Iterator[Finding]:
        finding = program_finding(script)
        if finding is not None:
            place = f"{services_path(self._root)}:{line.line}"
            yield check_finding(svcname, column, Severity.ERROR, finding.cause, finding.fix, place=place)

    def _of_file(self, config: ResolvedConfig) -> list[Finding]:
        if self._choice.driver is Driver.NONE:
            raise HbError(self._choice.reason)
        misspelling = _misspelt_node(config)
        if misspelling is not None:
            return [_located(config, DEFAULT, misspelling)]
        svcname = config.svcname
        declaration = read_declaration(config)
        names = {svcname, declaration.name} if declaration is not None else {svcname}
        lines = [line for line in self._lines if (linked_service(line.script) or line.name) in names]
        has_heartbeat = declaration is not None or bool(lines) or self._occasion is Occasion.ROUND
        if not has_heartbeat and self._choice.active is not None:
            return []
        findings = self._of_resources(config)
        if not has_heartbeat:
            return [as_advice(finding, finding.id == HINT) for finding in findings]
        findings += (_located(config, DEFAULT, finding) for finding in relation_findings(config))
        for line in lines:
            findings += self._of_column(svcname, line, "check_script", line.check_script)
        return findings

    def _of_jobs(self, config: ResolvedConfig, service: Service) -> Iterator[Finding]:
        """Yield the first unguarded job of each file. Without `guard_jobs`, only `hbmgr check` names it."""
        is_guarded = service.defaults["guard_jobs"]
        if len(config.nodes) < 2 or not (is_guarded or self._occasion is Occasion.CHECK):
            return
        warnings: dict[str, str] = {}
        try:
            names = ServiceNames.of(config, file_holdings(service))
            for name, text in unguarded_jobs(self._root.top, service.name, names):
                warnings.setdefault(name, text)
        except HbError as error:
            yield check_finding(service.name, "jobs", Severity.UNKNOWN, f"no job was checked: {error}")
        for name, text in warnings.items():
            finding = check_finding(service.name, name, Severity.WARNING, text, kind=JOB_KIND)
            finding = finding._replace(is_advisory=True)
            yield finding if is_guarded else as_advice(finding, is_hint=True)

    def _of_mount_points(self, service: Service) -> Iterator[Finding]:
        """An ordinary upgrade of a package may fill a mount point, so that is a note, and no alarm."""
        if self._occasion is Occasion.CHECK:
            for path, text in MountPoints(self.loader, service).filled():
                yield as_advice(check_finding(service.name, path, Severity.ADVICE, text), is_hint=True)

    def _of_resources(self, config: ResolvedConfig) -> list[Finding]:
        svcname = config.svcname
        service = self.loader.service(svcname)
        try:
            findings = list(_ServiceChecker(self.loader, service, config, self._occasion).findings())
        except DRIVER_ERRORS as error:  # a broken driver must not hide the other services
            cause = f"{config.file.path}: its drivers fail: {format_fault(error)}"
            return [check_finding(svcname, "drivers", Severity.ERROR, cause)]
        findings += self._of_agents_tools(service)
        findings += self._of_jobs(config, service)
        findings += self._of_mount_points(service)
        findings += _unapplied_changes(self.loader, svcname)
        agent = self._choice.active
        if agent is None:
            for rid, finding in (*parted_stack_findings(self.loader, service), *layout_findings(service)):
                findings.append(_located(config, rid, finding))
            return findings
        for rid, finding in limit_findings(agent, service):
            findings.append(_hint_if_advice(_located(config, rid, finding)))
        if self._occasion.wants_dangers:
            findings += _undeclared_work(svcname, ExternalUse.of_service(service))
        return findings


class _ServiceChecker:
    """The checks of one service that has a file, whichever agent runs it."""

    def __init__(self, loader: Loader, service: Service, config: ResolvedConfig, occasion: Occasion) -> None:
        self.loader = loader
        self._service = service
        self._config = config
        self._occasion = occasion
        self._prerequisites = Prerequisites(loader, service)
        self._located = partial(_located, config)

    def findings(self) -> Iterator[Finding]:
        for member in self._service.enabled:
            yield from self._of_member(member)
        yield from self._left_out_here()
        yield from self._of_check_lines()
        for keyword in DEFAULT_KEYWORDS:
            value = self._service.defaults[keyword.name]
            if value != keyword.default:
                yield from self._of_value(DEFAULT, keyword, value)
        for useless in useless_sections(self._config):
            yield self._located(useless.section, DriverFinding(useless.problem, keyword=useless.keyword))
        for section in left_out_sections(self.loader.root, self._config):
            cause = "this disk counts as shared, and no trial has decided how to protect it"
            fix = f"hbmgr protect {self._service.name}"
            yield self._located(section, DriverFinding(cause, fix, Severity.WARNING, is_advisory=True))
        for notice in password_notices(self._config.file):
            finding = DriverFinding(notice.what, severity=Severity.WARNING, is_advisory=True)
            located = self._located(notice.where, finding)
            yield located.with_facts(place=f"{self._config.file.path}:{notice.line}")
        if self._occasion is Occasion.CHECK:
            yield from self._check_results()
            for notice in permission_notices(self._service):
                yield check_finding(self._service.name, "permissions", Severity.ADVICE, str(notice))
            for notice in tag_notices(self._config):
                yield check_finding(self._service.name, notice.where, Severity.ADVICE, str(notice))
        else:  # `hbmgr check` examines these commands with the other fencing devices
            yield from self._of_fence_commands()

    def _of_value(self, section: str, keyword: Keyword, value: object) -> Iterator[Finding]:
        for finding in self._prerequisites.presence.findings(named_in(keyword, value), self._occasion):
            yield self._located(section, finding)

    def _of_member(self, member: ServiceResource) -> Iterator[Finding]:
        member.resource.is_started_here = is_started(self.loader.root, self._service.name)
        findings = self._prerequisites.findings(member, self._occasion)
        for finding in (*findings, *self._unit_needs(member), *self._unwatched_dangers(member)):
            located = self._located(member.rid, finding)
            if finding.severity is Severity.DANGER and member.standby:
                continue
            if finding.kind is FindingKind.WAS_FULL and mounting_node(self.loader.root, self._service.name):
                continue  # somebody has followed its advice
            if member.optional and located.prevents:
                yield as_advice(located)  # the file says that it may fail
            else:
                yield located

    def _left_out_here(self) -> Iterator[Finding]:
        """Report what only other nodes would start, unless this node has as many resources of that group."""
        service = self._service
        disabled = [it for it in service.members if it.disable and it.group not in ("hb", "sync")]
        if not disabled or not service.enabled:
            return
        versions = []
        for node in service.nodes:
            with contextlib.suppress(HbError):  # that node reports its own errors
                versions.append(self.loader.for_node(node).service(service.name))
        for member in disabled:
            own_count = len(_needed_rids(service, member.group))
            for version in versions:
                rids = _needed_rids(version, member.group)
                if member.rid in rids and len(rids) > own_count:
                    cause = f"{version.node} runs the service with this resource, and this node without it"
                    yield self._located(member.rid, DriverFinding(cause, "", Severity.UNKNOWN, "disable"))
                    break

    def _unwatched_dangers(self, member: ServiceResource) -> Iterator[DriverFinding]:
        """Yield the dangers that no status asks for: beside an installed agent, and of an idle script."""
        resource = member.resource
        is_idle_script = member.group == "app" and not (resource.tells_elsewhere or resource.is_started_here)
        is_unwatched = is_idle_script or isinstance(self.loader, InstalledLoader)
        if not is_unwatched or member.standby or self._occasion.wants_dangers:
            return
        for finding in member.resource.findings(Occasion.STATUS):
            if finding.severity is Severity.DANGER:
                yield finding._replace(severity=Severity.WARNING)

    def _unit_needs(self, member: ServiceResource) -> Iterator[DriverFinding]:
        facts = []
        with contextlib.suppress(HbError):  # the driver reports that systemd does not answer
            for unit in units_of(member.resource.holds()):
                facts += list(unit_prerequisites(unit, self.loader.unit_graph.settings_of(unit)))
        for fact in facts:
            if probe(fact) or self._prerequisites.provided.covers(Names(fact.kind), fact.name):
                continue
            cause = f"{fact.kind} {fact.name} is missing, and its unit needs it"
            finding = DriverFinding(cause, keyword="unit", kind=FindingKind.UNIT_NEED)
            if fact.kind in ("user", "group"):
                finding = finding._replace(
                    fix=requirement_command(DescribedFact("", fact.kind, fact.name), "")
                )
            else:
                finding = finding._replace(cause=f"{cause}: install it, or copy it here", is_sendable=True)
            yield self._prerequisites.qualify(member, finding, fact.name)

    def _of_fence_commands(self) -> Iterator[Finding]:
        keyword = STONITH_SECTION.by_name["cmd"]
        for section in self._config.file.sections:
            if section.partition("#")[0] != STONITH:
                continue
            argv = keyword.convert(self._config.value(section, keyword) or "")
            if argv in self._service.fences:
                yield from self._of_value(section, keyword, argv)

    def _of_check_lines(self) -> Iterator[Finding]:
        for check in filter(finds_own_shell, self._service.checks):
            cause = f"pgrep -f in {check.rid} always finds the shell of this line: write '[n]ame' for name"
            finding = DriverFinding(cause, "", Severity.WARNING, "check", is_advisory=True)
            yield self._located(check.rid, finding)

    def _check_results(self) -> Iterator[Finding]:
        for check in run_checks(self._service.checks, self.loader.root.log, self._service.name):
            severity = Severity.ERROR if check.status is Status.UNKNOWN else Severity.ADVICE
            cause = printable(f"{CHECK_RESULTS[check.status]} here ({check.detail})", CAUSE_CHARS_MAX)
            kind = FindingKind.PASSED if check.is_up else None
            located = self._located(check.rid, DriverFinding(cause, "", severity, "check", kind=kind))
            yield as_advice(located, is_hint=True) if check.is_down else located


def _hint_if_advice(finding: Finding) -> Finding:
    return as_advice(finding, is_hint=True) if finding.severity is Severity.ADVICE else finding


def _needed_rids(service: Service, group: str) -> list[str]:
    return [member.rid for member in service.of_group(group) if not (member.disable or member.optional)]


def _unapplied_changes(loader: Loader, svcname: str) -> Iterator[Finding]:
    with contextlib.suppress(*DRIVER_ERRORS):  # the status reports a failing driver or manager
        if has_unapplied_changes(loader, svcname):
            cause = (
                "its file has changed, but it still runs with its former resources, and a takeover would "
                "start the new ones; to change them now"
            )
            fix = f"svcmgr -s {svcname} syncnodes --force"
            if isinstance(loader, InstalledLoader):
                fix = f"hbmgr restart {svcname} --all"
            yield check_finding(svcname, "unapplied", Severity.WARNING, cause, fix)._replace(is_advisory=True)


def _undeclared_work(svcname: str, use: ExternalUse) -> Iterator[Finding]:
    for rid, text in use.dangers():
        yield check_finding(svcname, rid, Severity.DANGER, text, place=svcname)


def _misspelt_node(config: ResolvedConfig) -> DriverFinding | None:
    """Report a service whose `nodes` lists this node's name with a missing or different domain."""
    node = config.node
    if node in config.nodes:
        return None
    for name in config.nodes:
        if name.partition(".")[0] == node.partition(".")[0]:
            cause = f"{name} is not {node}, as this node is called: it never runs here; write {node}"
            return DriverFinding(cause, keyword="nodes")
    return None


def _section_of(config: ResolvedConfig, rid: str) -> str:
    return rid if rid in config.file.section_lines else rid.removesuffix("pr")  # fs#1pr is declared in fs#1


def _place(config: ResolvedConfig, rid: str, keyword: str) -> str:
    """Return `FILE:LINE` of a keyword, or else of its section."""
    line = config.locate(_section_of(config, rid), keyword).line
    return f"{config.file.path}:{line}" if line else config.file.path


def _is_scoped(config: ResolvedConfig, rid: str, keyword: str) -> bool:
    """Tell whether the other nodes may lack a resource, or have another value of its keyword."""
    for entry in config.file.entries(_section_of(config, rid)):
        if entry.keyword in ("disable_on", "enable_on") or (
            entry.scope and entry.keyword in (keyword, "disable")
        ):
            return True
    return False


def _located(config: ResolvedConfig, rid: str, finding: DriverFinding) -> Finding:
    subject = f"{_section_of(config, rid)}.{finding.keyword}" if finding.keyword else rid
    is_general = finding.severity is Severity.ADVICE and not finding.keyword
    place = config.svcname if is_general else _place(config, rid, finding.keyword)
    located = check_finding(
        config.svcname, subject, finding.severity, finding.cause, finding.fix, place=place
    )
    if finding.kind is not None:
        located = located.with_facts(kind=finding.kind.value)
    if finding.is_sendable and not _is_scoped(config, rid, finding.keyword):
        located = as_sendable(located)
    return located._replace(is_advisory=finding.is_advisory)
