"""Checks the configuration. All errors are reported at once, each with file and line."""

import queue
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import Any

from opensvc_hb.admin.cluster.heartbeat_disks import disk_obstacles
from opensvc_hb.agent.adapters.declaration import Declaration, Declarations
from opensvc_hb.agent.adapters.unobeyed_keywords import ignored_key_notices
from opensvc_hb.agent.config.names import list_services, misnamed_files
from opensvc_hb.agent.support.daemon_link import ask_daemon, compare_nodes
from opensvc_hb.cli.hbmgr.check import sources
from opensvc_hb.cli.hbmgr.check.report import NO_DAEMON, CheckReport
from opensvc_hb.cli.hbmgr.check.slow_stops import slow_stops
from opensvc_hb.cli.hbmgr.check.sources import permission_warnings, timeout_notes
from opensvc_hb.cli.hbmgr.history.moves import last_moves
from opensvc_hb.client import is_locked
from opensvc_hb.core.model.config import Config, LinkType, Service
from opensvc_hb.core.queries.fence_turns import takes_turns
from opensvc_hb.daemon.advice.failure_forecast import Forecast, forecast
from opensvc_hb.daemon.advice.fence_wait import configured_wait_note
from opensvc_hb.daemon.advice.settings import machine_pause_notes, permanent_warnings
from opensvc_hb.daemon.configuration.composing import compose_config, protocol_errors, unmanaged_service_notes
from opensvc_hb.daemon.configuration.files import ClusterFiles, read_cluster_files
from opensvc_hb.daemon.configuration.self_check import exceeded_limits, shared_findings
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.daemon.configuration.write_guards import has_sure_watchdog
from opensvc_hb.daemon.openha.beside import openha_warnings, running_daemons
from opensvc_hb.daemon.watchers.fences import devices_of
from opensvc_hb.errors import ConfigurationErrors, HbError, plain_text
from opensvc_hb.fencing.agent_metadata import config_errors, off_limit_s
from opensvc_hb.fencing.device import can_report_power, power_off_limit_s
from opensvc_hb.fencing.power import with_limits
from opensvc_hb.guardian.watchdog import read_facts, resets_in_time
from opensvc_hb.linux.managers.unit_groups import units_of
from opensvc_hb.node.finding.causes import degraded_node
from opensvc_hb.node.finding.encoding import decode_status
from opensvc_hb.node.finding.file_errors import first_of_each_file, located_errors, raised_errors
from opensvc_hb.node.finding.headline import count_text
from opensvc_hb.node.finding.record import ADVICE, ERROR, Finding, Severity
from opensvc_hb.node.findings import WELL, findings_of, verdict_of
from opensvc_hb.node.installed_agent import Driver, choose_agent
from opensvc_hb.node.paths import Root
from opensvc_hb.node.status_types import NodeStatus
from opensvc_hb.node.stored_plans import unfinished_commands

# The limit of errors shown per file: a wrong file, such as a saved web page, would give hundreds.
ERRORS_PER_FILE = 10
COMPARISON_S = 1.0  # the further wait for each service's comparison, which a loaded node needs
REPORTS_WITHIN_S = 3.0  # three heartbeats at their longest interval


def check_files(root: Root, node: str, check_machine: bool) -> CheckReport:
    """Check the cluster's and the services' files; `check_machine` also checks this node against them."""
    return _ConfigChecker(root, node, check_machine).report()


def file_errors(root: Root, node: str, check_machine: bool) -> tuple[str, ...]:
    """Return only the errors of the files, for which no daemon, disk or device is asked."""
    return _ConfigChecker(root, node, check_machine).file_errors()


class _ConfigChecker:
    """One check, which collects the findings of all sources. It rates none of them."""

    def __init__(self, root: Root, node: str, check_machine: bool) -> None:
        self._root = root
        self._node = node
        self._check_machine = check_machine
        self._file_errors: list[Finding] = []
        self._found: list[Finding] = []
        self._known_lines: set[tuple[str, str]] = set()  # the service and the line of each finding
        self._failure_forecast: Forecast | None = None
        self._agent_choice = choose_agent(root)

    def report(self) -> CheckReport:
        if not self._check_machine:
            return CheckReport(self._node, self._check_here(), self._file_errors, self._found)
        await_comparison = _begin_comparison(self._root)
        summary = self._check_here()
        return self._report_with_daemon(summary, await_comparison())

    def _check_here(self) -> str:
        """Check the files and, if requested, this machine; return what was checked."""
        cluster_files = self._read_files()
        declarations = local_declarations(self._root, self._node)
        self._add_declaration_errors(declarations.findings)
        if cluster_files is not None:
            self._check_configuration(cluster_files, declarations.services)
        elif self._check_machine:  # an interrupted `setup` may be the cause
            self._add(unfinished_commands(self._root))
        self._check_ignored_lines()
        if self._check_machine:
            self._check_node(declarations)
        links = len(cluster_files.links) if cluster_files else 0
        return f"{self._node} with {links} links and {count_text(len(declarations.services), 'service')}"

    def file_errors(self) -> tuple[str, ...]:
        cluster_files = self._read_files()
        declarations = local_declarations(self._root, self._node)
        self._add_declaration_errors(declarations.findings)
        if cluster_files is not None:
            self._compose(cluster_files, declarations.services)
        return CheckReport(self._node, "", self._file_errors, []).errors

    def _add(self, findings: Iterable[Finding]) -> None:
        self._found += self._new(findings)

    def _add_file_errors(self, errors: Iterable[Finding]) -> None:
        self._file_errors += self._new(errors)

    def _new(self, findings: Iterable[Finding]) -> Iterator[Finding]:
        """Yield these findings as this node's, unless another source has given the same one."""
        for finding in findings:
            identity = (finding.service, finding.line)
            if identity not in self._known_lines:
                self._known_lines.add(identity)
                yield finding._replace(node=self._node)

    def _read_files(self) -> ClusterFiles | None:
        """Read the cluster's files; None if they are wrong."""
        cluster_files = None
        try:
            cluster_files = read_cluster_files(self._root, self._node, self._check_machine)
            # The daemon tolerates contradictory settings, but this check reports them as errors.
            self._add_file_errors(
                Finding.of("configuration-error/contradiction", ERROR, subject="settings", reason=error)
                for error in cluster_files.settings.nonfatal_errors
            )
            self._add(sources.remarks("files", cluster_files.notes))
        except ConfigurationErrors as config_errors:
            self._add_file_errors(first_of_each_file(located_errors(config_errors.errors), ERRORS_PER_FILE))
        self._add(sources.remarks("names", misnamed_files(self._root)))
        return cluster_files

    def _add_declaration_errors(self, errors: Sequence[Finding]) -> None:
        """Add the agent's errors. The agent also reads some of the cluster's files, which were checked."""
        wrong_files = {error.facts["file"] for error in self._file_errors if "file" in error.facts}
        new = [error for error in errors if error.facts.get("file") not in wrong_files]
        self._add_file_errors(first_of_each_file(new, ERRORS_PER_FILE))

    def _compose(self, files: ClusterFiles, services: tuple[Declaration, ...]) -> Config:
        self._add_file_errors(unmanaged_service_notes(files, services))
        config = compose_config(self._node, files, services)
        self._add_file_errors(located_errors(protocol_errors(self._root, files, config)))
        return config

    def _check_configuration(self, files: ClusterFiles, services: tuple[Declaration, ...]) -> None:
        """Check the configuration as a whole and, if requested, this machine against it."""
        config = self._compose(files, services)
        self._add(permanent_warnings(config))
        config = self._with_fence_limits(config, files.settings)
        wait_note = configured_wait_note(config)
        if wait_note is not None:
            self._add([wait_note])
        self._add(sources.relation_warnings(config))
        if not self._check_machine:
            self._add_file_errors(exceeded_limits(self._root, config))
            return
        self._add(machine_pause_notes(config))
        holdings = {service.svcname: service.holds for service in services}
        self._add(slow_stops(self._root, config, holdings))
        self._add(timeout_notes(self._root, config))
        self._add(sources.remarks("moves", last_moves(self._root, config.services)))
        self._run_shared_sources(files, services, config)
        watchdog = files.settings.watchdog_in_use
        timeout_s = config.longest_timeout_s
        has_watchdog = watchdog is not None and resets_in_time(watchdog, timeout_s, read_facts(watchdog))
        can_query = can_report_power(devices_of(self._node, files.settings.fences, config.services.values()))
        may_pause = not has_sure_watchdog(watchdog, timeout_s)
        self._failure_forecast = forecast(config, has_watchdog, can_query, may_watchdog_pause=may_pause)
        self._add(permission_warnings(self._root, files.settings, files.service_lines))
        self._add(sources.missing_metrics_directory(files.settings))
        self._add(sources.former_logins(self._root, files.nodes))
        self._check_etcd(files)
        self._add(sources.faults("disks", disk_obstacles(self._root, files, self._node)))
        self._add(sources.unguarded_replicas(config))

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

            self._add(
                check_etcd(cluster_files.links, self._node, cluster_files.settings.etcd, local_addresses())
            )

    def _run_shared_sources(self, files: ClusterFiles, services: tuple[Service, ...], config: Config) -> None:
        """Add what the daemon would find. A fence device that could not work gets only its errors."""
        is_embedded = self._agent_choice.driver is Driver.EMBEDDED
        fence_devices = (
            *files.settings.fences,
            *(devices_of(self._node, (), services) if is_embedded else ()),
        )
        wrong_sections = set()
        for fence in fence_devices:
            errors = config_errors(fence)
            self._add(sources.faults(fence.section, errors))
            if errors:
                wrong_sections.add(fence.section)
        found = shared_findings(self._root, files, config, fence_devices)
        self._add(finding for finding in found if finding.subject not in wrong_sections)

    def _check_node(self, declarations: Declarations) -> None:
        """Report missing prerequisites, and programs that interfere."""
        from opensvc_hb.agent.adapters.preflight import node_findings
        from opensvc_hb.agent.service.loader import Loader

        hb_names = {service.svcname: service.name for service in declarations.services}
        units = units_of(chain.from_iterable(service.holds for service in declarations.services))
        for finding in node_findings(Loader(self._root, self._node), units):
            self._add([finding._replace(service=hb_names.get(finding.service, finding.service))])
        self._add(sources.disabled_services(declarations.disabled))
        self._add(openha_warnings(self._root, running_daemons(), is_locked(str(self._root.lock))))
        self._add(sources.stop_obstacles(self._root, declarations.services))
        self._add(sources.installation_findings(self._root))

    def _report_with_daemon(self, summary: str, comparison: Mapping[str, Any]) -> CheckReport:
        """Return the report with the daemon's list, which is new after its `comparison` of the nodes."""
        if comparison.get("running"):
            reason = comparison["error"]
            self._add([Finding.of("not-checked/nodes", Severity.UNKNOWN, subject="nodes", reason=reason)])
        status = _settled_status(self._root)
        if not status:
            self._add([Finding.of("advice/no-daemon", ADVICE)])
        of_daemon = list(map(decode_status, findings_of(status))) if status else []
        degraded = sources.degraded_nodes(self._root, self._node, status)
        explained = set(map(degraded_node, of_daemon))
        self._add(finding for node, finding in degraded.items() if node not in explained)
        report = CheckReport(
            self._node,
            summary,
            self._file_errors,
            self._found,
            degraded_nodes=set(degraded),
            forecast=self._failure_forecast,
            verdict=verdict_of(status) if status else NO_DAEMON,
        )
        return report.with_daemon_findings(of_daemon)

    def _check_ignored_lines(self) -> None:
        """Report the lines of services' files that we ignore, or that an installed agent's editor rejects."""
        if self._agent_choice.driver is Driver.NONE:
            return
        wrong_lines = {(error.facts.get("file"), error.facts.get("line")) for error in self._file_errors}
        for notice in ignored_key_notices(self._root, self._agent_choice.active):
            if (notice.path, str(notice.line)) not in wrong_lines:
                self._add([Finding.of("hint/not-obeyed", ADVICE, subject=notice.path, reason=notice)])


def local_declarations(root: Root, node: str) -> Declarations:
    """Return the services of this node; a missing agent is reported."""
    from opensvc_hb.agent.adapters.node import NodeAdapter

    try:
        return NodeAdapter(root, node).declare()
    except HbError as error:
        return Declarations((), tuple(raised_errors(error, "agent")))


def _begin_comparison(root: Root) -> Callable[[], Mapping[str, Any]]:
    """Have the daemons check all nodes while this command goes on; the returned function awaits that."""
    replies: queue.SimpleQueue[Mapping[str, Any]] = queue.SimpleQueue()

    def ask() -> None:
        try:
            replies.put(compare_nodes(root, COMPARISON_S * len(list_services(root))))
        except Exception as error:  # the top of a thread
            replies.put({"running": True, "error": plain_text(error)})

    threading.Thread(target=ask, daemon=True).start()
    return replies.get


def _settled_status(root: Root) -> NodeStatus:
    """Return the daemon's status; {} without one. After a repair, the nodes need a moment to report it."""
    deadline = time.monotonic() + REPORTS_WITHIN_S
    while True:
        status: NodeStatus = ask_daemon(root, {"request": "status"}).get("status", {})
        if not status or verdict_of(status)["level"] in (WELL, "chosen") or time.monotonic() >= deadline:
            return status
        time.sleep(REPORTS_WITHIN_S / 8)
