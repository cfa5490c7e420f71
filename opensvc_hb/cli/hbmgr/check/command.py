"""Is the configuration valid? All errors are reported at once, each with file and line."""

from __future__ import annotations

import time
from dataclasses import dataclass, field, replace
from typing import Iterable, Iterator, Mapping, Optional, Sequence

from opensvc_hb.agent.adapters.declaration import Declaration, Declarations
from opensvc_hb.agent.adapters.unobeyed_keywords import ignored_key_notices
from opensvc_hb.agent.config.names import misnamed_files
from opensvc_hb.agent.support.daemon_link import ask_daemon, compare_nodes
from opensvc_hb.cli.hbmgr.check.exposure import permission_warnings
from opensvc_hb.cli.hbmgr.check.limits import long_file_errors, openha_node_errors, replica_node_errors
from opensvc_hb.cli.hbmgr.check.slow_stops import slow_stops
from opensvc_hb.cli.hbmgr.check.timeout_advice import timeout_notes
from opensvc_hb.cli.hbmgr.drill import last_moves
from opensvc_hb.cli.hbmgr.installation import incomplete_units, outdated_installation
from opensvc_hb.cli.hbmgr.provisioning.heartbeat_disks import disk_obstacles
from opensvc_hb.client import is_locked
from opensvc_hb.core.model.config import Config, LinkType, ResetKind, Service
from opensvc_hb.core.model.relations import RelationKind
from opensvc_hb.core.queries.fence_turns import takes_turns
from opensvc_hb.daemon.advice.failure_forecast import Forecast, forecast
from opensvc_hb.daemon.advice.fence_wait import configured_wait_note
from opensvc_hb.daemon.advice.settings import machine_pause_notes, permanent_warnings
from opensvc_hb.daemon.configuration.composing import compose_config, protocol_errors, unmanaged_service_notes
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.daemon.notifications.check import notification_problems
from opensvc_hb.daemon.openha.beside import openha_warnings, running_daemons
from opensvc_hb.daemon.watchers.fences import devices_of
from opensvc_hb.daemon.watchers.node_health import unwritable_dir_error
from opensvc_hb.errors import ConfigurationErrors, HbError
from opensvc_hb.fencing.agent_metadata import config_errors, off_limit_s
from opensvc_hb.fencing.device import can_report_power, power_off_limit_s
from opensvc_hb.fencing.power import with_limits
from opensvc_hb.fencing.tried import FenceLog, first_level_devices
from opensvc_hb.guardian.watchdog import read_facts, resets_in_time, watchdog_notes
from opensvc_hb.node.finding.checks import HINT
from opensvc_hb.node.finding.encoding import decode_status
from opensvc_hb.node.finding.file_errors import (
    raised_errors,
)
from opensvc_hb.node.findings import WELL, finding_lines, findings_of, verdict_of
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import FindingStatus, NodeStatus, VerdictStatus
from opensvc_hb.parsing.printable import limit_per_file

# The limit of errors shown per file: a wrong file, such as a saved web page, would give hundreds.
ERRORS_PER_FILE = 10
REPORTS_WITHIN_S = 3.0  # three heartbeats at their longest interval


@dataclass(frozen=True)
class CheckFindings:
    """What a check found."""

    errors: tuple[str, ...]  # errors in the configuration, one line each
    notes: tuple[str, ...]  # remarks on settings that are valid but worth knowing
    summary: str  # one line that says what was checked
    obstacles: tuple[str, ...] = ()  # problems that would fail a takeover although the configuration is valid
    # how each service is fenced, and the predicted outcome of each failure; None if unknown
    forecast: Optional[Forecast] = None
    services: Mapping[str, str] = field(default_factory=dict)  # service names by their cluster name
    hints: tuple[str, ...] = ()  # the subset of `notes` that names a line to change
    warnings: tuple[str, ...] = ()  # the subset of `notes` on unshared data and differing nodes
    verdict: Optional[VerdictStatus] = None  # the cluster's verdict; None if only files were checked


def check_files(root: Root, node: str, check_machine: bool) -> CheckFindings:
    """Check the cluster's and the services' files; `check_machine` also checks this node against them."""
    return _ConfigChecker(root, node, check_machine).findings()


class _ConfigChecker:
    """One check. Its lines are shown in the order in which they are found."""

    def __init__(self, root: Root, node: str, check_machine: bool) -> None:
        self._root = root
        self._node = node
        self._check_machine = check_machine
        self._errors: list[str] = []
        self._obstacles: list[str] = []
        self._notes: list[str] = []
        self._resource_hints: list[str] = []  # notes from resources that suggest a change
        # The `PATH:` prefixes of cluster files whose errors are already listed, to avoid duplicates.
        self._reported_prefixes: tuple[str, ...] = ()
        self._caveats: list[str] = []  # the daemon's findings that leave the exit status alone
        self._warnings: list[str] = []
        self._verdict: Optional[VerdictStatus] = None
        self._failure_forecast: Optional[Forecast] = None
        self._agent_choice = choose_agent(root)

    def findings(self) -> CheckFindings:
        cluster_files = self._read_files()
        declarations = local_declarations(self._root, self._node)
        reported_lines = (*self._errors, *self._notes)
        self._errors += [
            error
            for error in limit_per_file(declarations.errors, ERRORS_PER_FILE)
            if error not in reported_lines and not error.startswith(self._reported_prefixes)
        ]
        if cluster_files is not None:
            self._check_configuration(cluster_files, declarations.services)
        if self._check_machine:
            self._check_node(declarations.disabled)
            self._add_daemon_findings()
            self._warnings += stop_obstacle_warnings(self._root, self._node, declarations.services)
            outdated = list(outdated_installation(self._root))
            self._obstacles += outdated
            self._warnings += () if outdated else incomplete_units(self._root)
        hints = (*self._caveats, *self._resource_hints, *self._ignored_lines(), *self._editor_hints())
        self._notes += [*self._warnings, *self._caveats]
        links = len(cluster_files.links) if cluster_files else 0
        service_count = len(declarations.services)
        plural = "" if service_count == 1 else "s"
        return CheckFindings(
            errors=tuple(self._errors),
            notes=tuple(self._notes),
            summary=f"{self._node} with {links} links and {service_count} service{plural}",
            obstacles=tuple(self._obstacles),
            forecast=self._failure_forecast,
            services={declaration.name: declaration.svcname for declaration in declarations.services},
            hints=hints,
            warnings=tuple(self._warnings),
            verdict=self._verdict,
        )

    def _read_files(self) -> Optional[ClusterFiles]:
        """Read the cluster's files; None if they are wrong."""
        cluster_files = None
        try:
            cluster_files = read_cluster_files(self._root, self._node, self._check_machine)
            # The daemon tolerates contradictory settings, but this check reports them as errors.
            self._errors += cluster_files.settings.nonfatal_errors
            self._notes += [note for note in cluster_files.notes if note not in self._errors]
        except ConfigurationErrors as config_errors:
            self._errors += str(config_errors).splitlines()
            self._reported_prefixes = tuple(f"{error.path}:" for error in config_errors.errors)
        self._notes += map(str, misnamed_files(self._root))
        return cluster_files

    def _check_configuration(self, files: ClusterFiles, services: tuple[Declaration, ...]) -> None:
        """Check the configuration as a whole and, if requested, this machine against it."""
        self._errors += [finding.line for finding in unmanaged_service_notes(files, services)]
        config = compose_config(self._node, files, services)
        self._errors += map(str, protocol_errors(self._root, files, config))
        self._check_limits(config)
        self._notes += permanent_warnings(config)
        config = self._with_fence_limits(config, files.settings)
        wait_note = configured_wait_note(config)
        if wait_note is not None:
            self._notes.append(wait_note.text)
            self._resource_hints += [wait_note.text] if wait_note.is_hint else []
        self._notes += relation_warnings(config)
        self._resource_hints += relation_warnings(config)
        if not self._check_machine:
            return
        self._notes += machine_pause_notes(config)
        holdings = {service.svcname: service.holds for service in services}
        self._notes += slow_stops(self._root, config, holdings)
        self._notes += timeout_notes(self._root, config)
        self._notes += last_moves(self._root, config.services)
        watchdog_device = watchdog_device_in_use(files.settings)
        watchdog_args = (watchdog_device, config.longest_timeout_s, read_facts(watchdog_device))
        self._notes += watchdog_notes(*watchdog_args)
        can_query = can_report_power(devices_of(self._node, files.settings.fences, config.services.values()))
        self._failure_forecast = forecast(config, resets_in_time(*watchdog_args), can_query)
        self._notes += permission_warnings(self._root, files.settings, files.service_lines)
        self._obstacles += notification_problems(files.settings)
        self._check_etcd(files)
        self._obstacles += disk_obstacles(self._root, files, self._node)
        self._check_fences(files.settings, services, config)
        self._obstacles += unfenced_nodes(self._root, files.settings, config)
        self._obstacles += unguarded_replicas(config)

    def _check_limits(self, config: Config) -> None:
        """Report the limits that a daemon tolerates; they fail only the check of the files."""
        report_lines = self._warnings if self._check_machine else self._errors
        report_lines += map(str, long_file_errors(self._root))
        report_lines += replica_node_errors(config)
        report_lines += openha_node_errors(config)

    def _with_fence_limits(self, config: Config, settings: Settings) -> Config:
        """Return the configuration with the limit of the slowest node's devices, this node's included."""
        if not takes_turns(config):
            return config
        devices = [*settings.fences, *devices_of(self._node, (), config.services.values())]
        if self._check_machine:
            agent_devices = [device for device in devices if device.agent]
            devices = with_limits(devices, {device.name: off_limit_s(device) for device in agent_devices})
        return replace(config, power_off_s=power_off_limit_s(devices))

    def _check_etcd(self, cluster_files: ClusterFiles) -> None:
        if any(link.type is LinkType.ETCD for link in cluster_files.links):
            from opensvc_hb.links.etcd.check import check_etcd, local_addresses

            etcd = check_etcd(cluster_files.links, self._node, cluster_files.settings.etcd, local_addresses())
            self._obstacles += etcd.obstacles
            self._notes += etcd.notes

    def _check_fences(self, settings: Settings, services: tuple[Service, ...], config: Config) -> None:
        """Report devices that could not power a node off, or were never tested."""
        is_embedded = self._agent_choice.driver is Driver.EMBEDDED
        fence_devices = (*settings.fences, *(devices_of(self._node, (), services) if is_embedded else ()))
        remote = first_level_devices([fence for fence in fence_devices if fence.node != self._node])
        for fence in fence_devices:
            errors = config_errors(fence)
            self._obstacles += [line for line in errors if line not in self._errors]
            test = FenceLog(self._root.var).warning(fence, config) if fence in remote and not errors else None
            if test is not None and test.text:
                report_lines = self._obstacles if test.is_bad else self._notes
                report_lines.append(f"{fence.location}: {fence.section}: {test.text}")
                self._resource_hints += [report_lines[-1]] if test.is_hint else []

    def _check_node(self, disabled_services: Iterable[str]) -> None:
        """Report missing prerequisites, and programs that interfere."""
        from opensvc_hb.agent.adapters.preflight import NODE_ITSELF, node_findings
        from opensvc_hb.agent.resource import Severity
        from opensvc_hb.agent.service.loader import Loader

        for finding in node_findings(Loader(self._root, self._node)):
            endangers_node = finding.service == NODE_ITSELF and finding.severity is Severity.WARNING
            if finding.prevents or endangers_node:
                self._obstacles.append(finding.line)
            elif finding.severity is Severity.ADVICE:
                self._notes.append(finding.line)
                self._resource_hints += [finding.line] if finding.id == HINT else []
            else:
                self._warnings.append(finding.line)
        reason = "its file disables it, or its heartbeat: it is not taken over here"
        self._notes += [f"{svcname}: {reason}" for svcname in disabled_services]
        has_daemon = is_locked(str(self._root.lock))
        self._obstacles += [warn.line for warn in openha_warnings(self._root, running_daemons(), has_daemon)]
        for plan_path in self._root.var.glob("hb/adding/*.plan"):
            name = plan_path.stem
            self._obstacles.append(f"{name}: hbmgr add has not finished; to continue it: hbmgr add {name}")

    def _add_daemon_findings(self) -> None:
        """Have all nodes checked now, and report the findings that this command has not made itself."""
        comparison = compare_nodes(self._root)
        if comparison.get("running"):
            self._warnings.append(f"the nodes were not compared: {comparison['error']}")
        status = _settled_status(self._root)
        self._obstacles += degraded_nodes(self._root, status)
        if not status:
            self._verdict = {
                "level": "unknown",
                "text": "no daemon answers, so no service is known to be protected",
            }
            self._caveats.append(
                "no daemon answers here, so nothing shows that a takeover would work: hbmgr status"
            )
            return
        self._verdict = verdict_of(status)
        said = "\n".join([*self._errors, *self._obstacles, *self._warnings])
        findings = [
            each for each in findings_of(status) if each["node"] != self._node or _cause(each) not in said
        ]
        others = [finding for finding in findings if not fails_check(finding)]
        self._obstacles += finding_lines(status, filter(fails_check, findings))
        self._warnings += finding_lines(status, [finding for finding in others if finding["node"]])
        self._caveats += finding_lines(status, [finding for finding in others if not finding["node"]])

    def _ignored_lines(self) -> list[str]:
        """Return the lines of services' files that are not obeyed, unless they are errors already."""
        has_agent = self._agent_choice.driver is not Driver.NONE
        unused_settings = ignored_key_notices(self._root, self._agent_choice.active) if has_agent else ()
        error_locations = {error.partition(" ")[0] for error in self._errors}
        hints = [str(line) for line in unused_settings if f"{line.path}:{line.line}:" not in error_locations]
        self._notes += hints
        return hints

    def _editor_hints(self) -> tuple[str, ...]:
        """Return the lines of services' files that an installed agent's `edit config` would reject."""
        active_agent = self._agent_choice.active
        if active_agent is None:
            return ()
        from opensvc_hb.agent.adapters.installed_sections import edit_config_errors

        hints = tuple(edit_config_errors(self._root, active_agent))
        self._notes += hints
        return hints


def relation_warnings(config: Config) -> Iterator[str]:
    """Yield a warning for each relation that keeps a service down if a node dies."""
    for name, relations in config.relations.of.items():
        nodes = set(config.services[name].nodes)
        for kind, other, pin in relations:
            if other not in config.services:
                continue
            other_nodes = {pin} if pin else set(config.services[other].nodes)
            if kind is RelationKind.APART and len(nodes) == 2 and other_nodes & nodes:
                yield f"{name}: it stays down if only the node of {other} is left: see soft_anti_affinity"
            elif kind is RelationKind.WITH and other_nodes - nodes:
                yield f"{name}: it stays down if {other} goes to {' or '.join(sorted(other_nodes - nodes))}"
            elif kind is RelationKind.PARENT and len(other_nodes) == 1 and nodes - other_nodes:
                yield f"{name}: it stays down if {min(other_nodes)} dies, because it needs {other} there"


def unfenced_nodes(root: Root, settings: Settings, config: Config) -> list[str]:
    """Report nodes without a fence device in hb.conf, if others have one and no other guard exists."""
    fenced_nodes = {fence.node for fence in settings.fences}
    unfenced = " and ".join(node for node in config.nodes if node not in fenced_nodes)
    has_service_fences = any(service.fences for service in config.services.values())
    if not fenced_nodes or not unfenced or config.lease_links or has_service_fences:
        return []
    covered = " and ".join(sorted(fenced_nodes))
    return [f"{root.hb}/hb.conf: no [fence#N] switches {unfenced} off, only {covered}: each node needs one"]


def unguarded_replicas(config: Config) -> list[str]:
    """Report replicated services that cannot be taken over because there is no lease and no fencing."""
    names = ", ".join(config.services[name].svcname for name in config.replicated)
    if not names or config.lease_links or config.fenced >= set(config.peers):
        return []
    risk = "with networks alone nothing proves that a silent node is off, and its replicated disks stay there"
    return [
        f"{names}: {risk}: let an etcd decide (docs/witness.md), or have it powered off (docs/fencing.md)"
    ]


def watchdog_device_in_use(settings: Settings) -> str:
    """Return the watchdog device that the guardian feeds, "" for none."""
    uses_watchdog = settings.reset in (ResetKind.AUTO, ResetKind.WATCHDOG)
    return settings.watchdog if uses_watchdog else ""


def stop_obstacle_warnings(root: Root, node: str, services: Sequence[Declaration]) -> Iterator[str]:
    """Yield a warning for each service that runs here, and cannot stop."""
    from opensvc_hb.agent.adapters.node import NodeAdapter
    from opensvc_hb.agent.adapters.script_services import find_script_service

    adapter = NodeAdapter(root, node)
    for service in services:
        if find_script_service(root, service.svcname) is not None:
            continue
        obstacles = adapter.stop_obstacles(service.svcname, 2.0)
        yield from (f"{service.svcname}: it cannot move: {obstacle}" for obstacle in obstacles)


def local_declarations(root: Root, node: str) -> Declarations:
    """Return the services of this node; a missing agent is reported."""
    from opensvc_hb.agent.adapters.node import NodeAdapter

    try:
        return NodeAdapter(root, node).declare()
    except HbError as error:
        return Declarations((), tuple(raised_errors(error, "agent")))


def degraded_nodes(root: Root, status: NodeStatus) -> list[str]:
    """Report why starts may fail on this node, and which peers report such a problem."""
    reason = status.get("ails") or unwritable_dir_error(root)
    own_lines = [f"services may fail to start here: {reason}"] if reason else []
    bad_peers = [node for node, peer in status.get("peers", {}).items() if peer["ails"]]
    return own_lines + [f"services may fail to start on {node}: see hbmgr check there" for node in bad_peers]


def _settled_status(root: Root) -> NodeStatus:
    """Return the daemon's status; {} without one. After a repair, the nodes need a moment to report it."""
    deadline = time.monotonic() + REPORTS_WITHIN_S
    while True:
        status: NodeStatus = ask_daemon(root, {"request": "status"}).get("status", {})
        if not status or verdict_of(status)["level"] in (WELL, "chosen") or time.monotonic() >= deadline:
            return status
        time.sleep(REPORTS_WITHIN_S / 8)


def fails_check(finding: FindingStatus) -> bool:
    """Tell whether a finding is a fault because of which a takeover would fail."""
    is_service_error = finding["severity"] == "error" and bool(finding["service"])
    return is_service_error or finding["id"] == "not-protected"


def _cause(finding: FindingStatus) -> str:
    return decode_status(finding).cause.rstrip(": ")
