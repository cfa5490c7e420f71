"""Is the configuration valid? All errors are reported at once, each with file and line."""

from __future__ import annotations

import time
from dataclasses import replace
from typing import Iterable, Iterator, Optional, Sequence

from opensvc_hb.agent.adapters.declaration import Declaration, Declarations
from opensvc_hb.agent.adapters.unobeyed_keywords import ignored_key_notices
from opensvc_hb.agent.config.names import misnamed_files
from opensvc_hb.agent.support.daemon_link import ask_daemon, compare_nodes
from opensvc_hb.cli.hbmgr.check.exposure import permission_warnings
from opensvc_hb.cli.hbmgr.check.limits import long_file_errors, openha_node_errors, replica_node_errors
from opensvc_hb.cli.hbmgr.check.report import (
    NO_DAEMON,
    CheckReport,
    Level,
    Rated,
    rate_lines,
    rate_own,
    with_daemon_findings,
)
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
from opensvc_hb.node.finding.causes import degraded_node
from opensvc_hb.node.finding.encoding import decode_status
from opensvc_hb.node.finding.file_errors import first_of_each_file, located_errors, raised_errors
from opensvc_hb.node.finding.headline import count_text
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.findings import WELL, findings_of, verdict_of
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus, VerdictStatus

# The limit of errors shown per file: a wrong file, such as a saved web page, would give hundreds.
ERRORS_PER_FILE = 10
REPORTS_WITHIN_S = 3.0  # three heartbeats at their longest interval


def check_files(root: Root, node: str, check_machine: bool) -> CheckReport:
    """Check the cluster's and the services' files; `check_machine` also checks this node against them."""
    return _ConfigChecker(root, node, check_machine).report()


class _ConfigChecker:
    """One check, which collects its findings in one list."""

    def __init__(self, root: Root, node: str, check_machine: bool) -> None:
        self._root = root
        self._node = node
        self._check_machine = check_machine
        self._rated: list[Rated] = []
        self._verdict: Optional[VerdictStatus] = None
        self._failure_forecast: Optional[Forecast] = None
        self._agent_choice = choose_agent(root)

    def report(self) -> CheckReport:
        cluster_files = self._read_files()
        declarations = local_declarations(self._root, self._node)
        self._add_declaration_errors(declarations.findings)
        if cluster_files is not None:
            self._check_configuration(cluster_files, declarations.services)
        self._check_ignored_lines()
        if self._check_machine:
            self._check_node(declarations)
            self._add_daemon_findings()
            self._add(Level.WARNING, stop_obstacle_warnings(self._root, self._node, declarations.services))
            outdated = list(outdated_installation(self._root))
            self._add(Level.OBSTACLE, outdated)
            self._add(Level.WARNING, () if outdated else incomplete_units(self._root))
        links = len(cluster_files.links) if cluster_files else 0
        summary = f"{self._node} with {links} links and {count_text(len(declarations.services), 'service')}"
        return CheckReport(self._node, summary, self._rated, self._failure_forecast, self._verdict)

    def _add(self, level: Level, lines: Iterable[object]) -> None:
        """Add these messages, unless another check has given the same one."""
        known = {finding.line for _, finding in self._rated}
        self._rated += rate_lines(level, [line for line in map(str, lines) if line not in known])

    def _add_findings(self, level: Level, findings: Iterable[Finding]) -> None:
        self._rated += [Rated(level, finding._replace(node=self._node)) for finding in findings]

    def _read_files(self) -> Optional[ClusterFiles]:
        """Read the cluster's files; None if they are wrong."""
        cluster_files = None
        try:
            cluster_files = read_cluster_files(self._root, self._node, self._check_machine)
            # The daemon tolerates contradictory settings, but this check reports them as errors.
            self._add(Level.INVALID, cluster_files.settings.nonfatal_errors)
            self._add(Level.NOTE, cluster_files.notes)
        except ConfigurationErrors as config_errors:
            errors = located_errors(config_errors.errors)
            self._add_findings(Level.INVALID, first_of_each_file(errors, ERRORS_PER_FILE))
        self._add(Level.NOTE, misnamed_files(self._root))
        return cluster_files

    def _add_declaration_errors(self, errors: Sequence[Finding]) -> None:
        """Add the agent's errors. The agent also reads some of the cluster's files, which were checked."""
        wrong_files = {finding.facts["file"] for _, finding in self._rated if "file" in finding.facts}
        known = {finding.line for _, finding in self._rated}
        new = [
            each for each in errors if each.facts.get("file") not in wrong_files and each.line not in known
        ]
        self._add_findings(Level.INVALID, first_of_each_file(new, ERRORS_PER_FILE))

    def _check_configuration(self, files: ClusterFiles, services: tuple[Declaration, ...]) -> None:
        """Check the configuration as a whole and, if requested, this machine against it."""
        self._add_findings(Level.INVALID, unmanaged_service_notes(files, services))
        config = compose_config(self._node, files, services)
        self._add(Level.INVALID, protocol_errors(self._root, files, config))
        self._check_limits(config)
        self._add(Level.NOTE, permanent_warnings(config))
        config = self._with_fence_limits(config, files.settings)
        wait_note = configured_wait_note(config)
        if wait_note is not None:
            self._rated.append(rate_own(wait_note))
        self._add(Level.HINT, relation_warnings(config))
        if not self._check_machine:
            return
        self._add(Level.NOTE, machine_pause_notes(config))
        holdings = {service.svcname: service.holds for service in services}
        self._add(Level.NOTE, slow_stops(self._root, config, holdings))
        self._add(Level.NOTE, timeout_notes(self._root, config))
        self._add(Level.NOTE, last_moves(self._root, config.services))
        watchdog_device = watchdog_device_in_use(files.settings)
        watchdog_args = (watchdog_device, config.longest_timeout_s, read_facts(watchdog_device))
        self._add(Level.NOTE, watchdog_notes(*watchdog_args))
        can_query = can_report_power(devices_of(self._node, files.settings.fences, config.services.values()))
        self._failure_forecast = forecast(config, resets_in_time(*watchdog_args), can_query)
        self._add(Level.NOTE, permission_warnings(self._root, files.settings, files.service_lines))
        self._add(Level.OBSTACLE, notification_problems(files.settings))
        self._check_etcd(files)
        self._add(Level.OBSTACLE, disk_obstacles(self._root, files, self._node))
        self._check_fences(files.settings, services, config)
        self._add(Level.OBSTACLE, unfenced_nodes(self._root, files.settings, config))
        self._add(Level.OBSTACLE, unguarded_replicas(config))

    def _check_limits(self, config: Config) -> None:
        """Report the limits that a daemon tolerates; they fail only the check of the files."""
        level = Level.WARNING if self._check_machine else Level.INVALID
        self._add(level, long_file_errors(self._root))
        self._add(level, replica_node_errors(config))
        self._add(level, openha_node_errors(config))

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
            self._rated += map(rate_own, etcd)

    def _check_fences(self, settings: Settings, services: tuple[Service, ...], config: Config) -> None:
        """Report devices that could not power a node off, or were never tested."""
        is_embedded = self._agent_choice.driver is Driver.EMBEDDED
        fence_devices = (*settings.fences, *(devices_of(self._node, (), services) if is_embedded else ()))
        remote = first_level_devices([fence for fence in fence_devices if fence.node != self._node])
        for fence in fence_devices:
            errors = config_errors(fence)
            self._add(Level.OBSTACLE, errors)
            test = FenceLog(self._root.var).warning(fence, config) if fence in remote and not errors else None
            if test is not None:
                self._rated.append(rate_own(test.with_facts(place=fence.location)))

    def _check_node(self, declarations: Declarations) -> None:
        """Report missing prerequisites, and programs that interfere."""
        from opensvc_hb.agent.adapters.preflight import node_findings
        from opensvc_hb.agent.service.loader import Loader

        hb_names = {service.svcname: service.name for service in declarations.services}
        for finding in node_findings(Loader(self._root, self._node)):
            name = hb_names.get(finding.service, finding.service)
            self._rated.append(rate_own(finding._replace(node=self._node, service=name)))
        reason = "its file disables it, or its heartbeat: it is not taken over here"
        self._add(Level.NOTE, [f"{svcname}: {reason}" for svcname in declarations.disabled])
        has_daemon = is_locked(str(self._root.lock))
        self._add_findings(Level.OBSTACLE, openha_warnings(self._root, running_daemons(), has_daemon))
        for plan_path in self._root.var.glob("hb/adding/*.plan"):
            name = plan_path.stem
            self._add(
                Level.OBSTACLE, [f"{name}: hbmgr add has not finished; to continue it: hbmgr add {name}"]
            )

    def _add_daemon_findings(self) -> None:
        """Have all nodes checked now, and add the daemon's list."""
        comparison = compare_nodes(self._root)
        if comparison.get("running"):
            self._add(Level.WARNING, [f"the nodes were not compared: {comparison['error']}"])
        status = _settled_status(self._root)
        self._verdict = verdict_of(status) if status else NO_DAEMON
        if not status:
            self._add(Level.NOTE, ["no daemon answers here, so nothing shows that a takeover would work"])
        findings = list(map(decode_status, findings_of(status))) if status else []
        degraded = degraded_nodes(self._root, self._node, status)
        self._rated = with_daemon_findings(self._rated, findings, degraded)
        explained = set(map(degraded_node, findings))
        self._add(Level.OBSTACLE, [line for node, line in degraded.items() if node not in explained])

    def _check_ignored_lines(self) -> None:
        """Report the lines of services' files that we ignore, or that an installed agent's editor rejects."""
        if self._agent_choice.driver is Driver.NONE:
            return
        agent = self._agent_choice.active
        wrong_lines = {(finding.facts.get("file"), finding.facts.get("line")) for _, finding in self._rated}
        notices = ignored_key_notices(self._root, agent)
        self._add(Level.HINT, [each for each in notices if (each.path, str(each.line)) not in wrong_lines])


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


def degraded_nodes(root: Root, own_node: str, status: NodeStatus) -> dict[str, str]:
    """Return a line for each node on which starts may fail."""
    reason = status.get("ails") or unwritable_dir_error(root)
    lines = {own_node: f"services may fail to start here: {reason}"} if reason else {}
    for node, peer in status.get("peers", {}).items():
        if peer["ails"]:
            lines[node] = f"services may fail to start on {node}: see hbmgr check there"
    return lines


def _settled_status(root: Root) -> NodeStatus:
    """Return the daemon's status; {} without one. After a repair, the nodes need a moment to report it."""
    deadline = time.monotonic() + REPORTS_WITHIN_S
    while True:
        status: NodeStatus = ask_daemon(root, {"request": "status"}).get("status", {})
        if not status or verdict_of(status)["level"] in (WELL, "chosen") or time.monotonic() >= deadline:
            return status
        time.sleep(REPORTS_WITHIN_S / 8)
