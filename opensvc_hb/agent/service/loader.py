"""Gives the service of a name, as this node sees it, with all that its resources need.

The one place where files, drivers, logs, commands and the daemon's socket come together; everything it lends
to resources goes through `ResourceContext`. Called by the commands and by the daemon's adapter.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from copy import copy
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Self, TypeVar

from opensvc_hb.agent import run_tool
from opensvc_hb.agent.config.late_writes import passed_sections
from opensvc_hb.agent.config.names import cluster_nodes, duplicate_files, list_services, service_file
from opensvc_hb.agent.config.node_config import NodeConfiguration, read_node_configuration
from opensvc_hb.agent.config.own_disks import has_disk_on_each_node, lost_copy_problem, own_disks_line
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.agent.config.tags import tag_notices
from opensvc_hb.agent.drivers import DRIVER_ERRORS, DriverFinder, format_fault
from opensvc_hb.agent.resource import CommandResult, Resource, ResourceContext
from opensvc_hb.agent.service.builder import ServiceBuilder
from opensvc_hb.agent.service.kept_services import KeptServices
from opensvc_hb.agent.service.model import NotAllowedHereError, NotManagedHereError, Service, with_removed
from opensvc_hb.agent.support import daemon_link, saved_config
from opensvc_hb.agent.support.daemon_link import Send
from opensvc_hb.agent.support.log import ERROR, INFO, WARNING, ServiceLog, write_stderr
from opensvc_hb.errors import ConfigurationError, ConfigurationErrors, HbError
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.paths import Root
from opensvc_hb.node.tried_disks import read_outcome
from opensvc_hb.parsing.ini import Configuration, parse, read

if TYPE_CHECKING:
    from opensvc_hb.linux.managers.unit_graph import UnitGraph

T = TypeVar("T")


class ValidationResult(NamedTuple):
    """A file's errors and notices, and the service if this node can build it."""

    errors: list[ConfigurationError]
    notices: list[ConfigurationError]
    service: Service | None = None


class Loader:
    """Loads services of one root for one node. A subclass reads the files of another agent."""

    builder_class = ServiceBuilder
    # True if a service that has run goes on although its mount point lies in that of another service
    tolerates_nested_mounts = False
    settings_section = "DEFAULT"  # the section that has `accept_differences`, `config_paths` and `node_paths`

    def __init__(
        self,
        root: Root,
        node: str,
        run: Callable[..., CommandResult] = run_tool.run,
        send_request: Send | None = None,
        write_log: Callable[[str], None] = write_stderr,
    ) -> None:
        self.root = root
        self.node = node
        self.run = run
        self.send = send_request
        self.write_log = write_log
        self._cache: dict[str, Any] = {}

    def for_node(self, node: str) -> Loader:
        """Return a loader that reads this node's files as another node would."""
        loader = self._without("kept", "units")
        loader.node = node
        return loader

    def with_sender(self, send_request: Send | None) -> Self:
        loader = copy(self)
        loader.send = send_request
        return loader

    def logging_to(self, write_log: Callable[[str], None]) -> Self:
        loader = copy(self)
        loader.write_log = write_log
        return loader

    def _without(self, *names: str) -> Self:
        """Return a loader with a cache of its own, which lacks these values."""
        loader = copy(self)
        loader._cache = {name: value for name, value in self._cache.items() if name not in names}
        return loader

    def _get_cached(self, name: str, make_value: Callable[[], T]) -> T:
        """Create a value at first use, and cache it for this loader and those derived from it."""
        if name not in self._cache:
            self._cache[name] = make_value()
        cached_value: T = self._cache[name]
        return cached_value

    @property
    def finder(self) -> DriverFinder:
        return self._get_cached("finder", lambda: DriverFinder(self.root.etc / "drivers"))

    def renewed(self) -> Self:
        """Return a loader that shares the drivers, but reads and asks for all else again."""
        return self._without("node", "cluster", "units", "answers")

    def keeping_services(self) -> Self:
        """Return a loader that builds a service only if it has changed."""
        loader = self._without("kept")
        loader._cache["kept"] = KeptServices(self.root)
        return loader

    def with_units(self, graph: UnitGraph | None) -> Self:
        loader = self._without("units")
        loader._cache["units"] = graph
        return loader

    def read_units(self, units: Iterable[str]) -> None:
        """Ask systemd once for these units, and let all services of this loader use that answer."""
        self._cache["units"] = self.unit_graph
        with contextlib.suppress(HbError):  # each service then asks for its own units, and reports the error
            self.unit_graph.fetch(units)

    @property
    def unit_graph(self) -> UnitGraph:
        """The answer of `read_units`; without one, a graph that has asked nothing yet."""
        from opensvc_hb.linux.managers.unit_graph import UnitGraph  # imported late for speed

        return self._cache.get("units") or UnitGraph(self.run)

    @property
    def node_configuration(self) -> NodeConfiguration:
        """The valid settings of node.conf, read at first use."""
        return self._get_cached("node", lambda: read_node_configuration(self.root))

    @property
    def cluster_nodes(self) -> tuple[str, ...]:
        """The cluster's nodes, read at first use; empty if the `nodes` file is missing or invalid."""
        return self._get_cached("cluster", lambda: cluster_nodes(self.root))

    def log(self, svcname: str) -> ServiceLog:
        return ServiceLog(svcname, self.root.log, self.write_log)

    def svcnames(self) -> list[str]:
        return list(list_services(self.root))

    def path_of(self, svcname: str) -> Path:
        return service_file(self.root, svcname)

    def node_errors(self) -> list[ConfigurationError]:
        """Return the errors that concern all services."""
        return list(self.node_configuration.errors)

    def name_errors(self, svcname: str) -> list[ConfigurationError]:
        """Return an error for each further file of a service."""
        return list(duplicate_files(self.root, [svcname]))

    def start_obstacle(self, config: ResolvedConfig) -> str:
        """Return why the agent cannot start a valid service; raises HbError if the heartbeat must not."""
        return ""

    def start_allowance_s(self, config: ResolvedConfig) -> float:
        """Return the time that the agent itself needs for a start, in addition to `start_timeout`."""
        return 0.0

    def completed(self, service: Service) -> Service:
        """Return a service of `check_file` with the values that take time to find out."""
        return service

    def _source_of(self, svcname: str) -> Path:
        """Return the file from which a service is built; a copy may stand in for its own file."""
        return self.path_of(svcname)

    def file(self, svcname: str) -> Configuration:
        """Parse a service's file; raises NoSuchServiceError, ConfigurationError, ConfigurationErrors."""
        return read(self._source_of(svcname), known=KEYS)

    def read_config(self, svcname: str) -> ResolvedConfig:
        """Return a service's file as resolved for this node; raises the same errors as `file`."""
        return ResolvedConfig(self.file(svcname), svcname, self.node, self.cluster_nodes)

    def service(self, svcname: str, cluster: bool = False, force: bool = False) -> Service:
        """Build a service, and pass the options `cluster` and `force` to its resources."""
        service = self._build_service(svcname, self._source_of(svcname), cluster, force)
        prkey_error = self.node_configuration.key_error
        if prkey_error is not None and service.reservations:
            raise prkey_error
        return service

    def running(
        self, svcname: str, cluster: bool = False, force: bool = False, was_stopped: bool = False
    ) -> Service:
        """Build a service for a stop or a probe, including started resources that its file has lost.

        `was_stopped` means that the service was stopped a moment ago, so its started flag may be gone.
        """
        saved_path = saved_config.find(self.root, svcname)
        if saved_path is None:
            return self.service(svcname, cluster, force)
        try:
            current_service = self.service(svcname, cluster, force)
        except HbError:
            return self._build_service(svcname, saved_path, cluster, force)
        may_be_running = was_stopped or is_started(self.root, svcname)
        if not may_be_running or saved_config.has_same_content(saved_path, current_service.path):
            return current_service
        try:
            started_service = self._build_service(svcname, saved_path, cluster, force)
        except HbError:
            return current_service
        return with_removed(current_service, started_service)

    def started_version(self, svcname: str) -> Service | None:
        """Build a service as it was started here, if its file has changed since."""
        saved_path = saved_config.find(self.root, svcname) if is_started(self.root, svcname) else None
        if saved_path is None or saved_config.has_same_content(saved_path, self._source_of(svcname)):
            return None
        try:
            return self._build_service(svcname, saved_path, cluster=True, force=False)
        except HbError:
            return None

    def _build_service(self, svcname: str, path: Path, cluster: bool, force: bool) -> Service:
        build = partial(self._read_service, svcname, path, cluster, force)
        kept: KeptServices | None = self._cache.get("kept")
        if kept is None:
            return build()
        settings = (self.write_log, self.node_configuration, self.cluster_nodes)
        return kept.get((path, cluster, force), path, settings, build, partial(self._shared_context, svcname))

    def _shared_context(self, svcname: str, resources: list[Resource]) -> dict[str, Any]:
        """Return the fields of a context that belong to one use of a service."""
        return {
            "service_resources": lambda: tuple(resources),  # one object for all: drivers cache by it
            "environment": _ScriptVariables(svcname, resources),
            "ask_daemon": self.ask_daemon,
            "unit_graph": self._cache.get("units"),
        }

    def _read_service(self, svcname: str, path: Path, cluster: bool, force: bool) -> Service:
        builder = self._make_builder(svcname, read(path, known=KEYS), self.node, cluster, force)
        if self.node not in (*builder.nodes, *builder.drpnodes):
            raise NotManagedHereError(f"service {svcname} not managed here")
        builder.config.require_bounded()
        service = builder.build()
        self._require_environment(service)
        return service

    def _require_environment(self, service: Service) -> None:
        if self.node_configuration.environment == "PRD" and service.service_type != "PRD":
            problem_text = f"service {service.name} type {service.service_type}"
            raise NotAllowedHereError(f"{problem_text} is not allowed to run on this node (host mode PRD)")

    def validate(self, svcname: str) -> tuple[list[ConfigurationError], list[ConfigurationError]]:
        """Validate a service's file as each of its nodes would read it; return errors and notices."""
        result = self.check_file(svcname)
        if result.service is None:
            return result.errors, result.notices
        from opensvc_hb.agent.service.limits import limit_errors
        from opensvc_hb.agent.service.writable_programs import password_notices, permission_notices

        config = result.service.config
        notices = [*result.notices, *tag_notices(config), *password_notices(config.file)]
        notices += permission_notices(result.service)
        return [*result.errors, *limit_errors(result.service)], notices

    def check_file(self, svcname: str, file: Configuration | None = None) -> ValidationResult:
        """Validate a service's file for each of its nodes, and keep the service; `file` saves a read."""
        path = self.path_of(svcname)
        return self._check_safely(svcname, path, lambda: read(path, known=KEYS) if file is None else file)

    def check_text(self, svcname: str, path: Path, file_text: str) -> ValidationResult:
        """Validate a text as if it were the service's file at `path`, which need not exist yet."""
        return self._check_safely(svcname, path, lambda: parse(file_text, str(path), KEYS))

    def _check_safely(self, svcname: str, path: Path, file: Callable[[], Configuration]) -> ValidationResult:
        try:
            return self._validate(svcname, file())
        except ConfigurationErrors as error_group:
            return ValidationResult([*error_group.errors], [])
        except ConfigurationError as single:  # for example, an error in node.conf
            return ValidationResult([single], [])
        except HbError:
            raise
        except DRIVER_ERRORS as error:  # a driver may raise anything while the resources are cross-checked
            problem_text = f"its drivers fail: {format_fault(error)}"
            return ValidationResult([ConfigurationError(str(path), 0, "", problem_text)], [])

    def _validate(self, svcname: str, file: Configuration) -> ValidationResult:
        from opensvc_hb.agent.service.resource_conflicts import conflict_errors, lint_notes, unknown_nodes

        services: list[Service] = []
        errors: dict[str, ConfigurationError] = {}
        notices: dict[str, ConfigurationError] = {}
        nodes_by_error: dict[str, list[str]] = {}
        config = ResolvedConfig(file, svcname, self.node, self.cluster_nodes)
        config.require_bounded()
        for node in (*config.nodes, *config.drpnodes) or (self.node,):
            builder = self._make_builder(svcname, file, node, cluster=False, force=False)
            service = builder.assemble()
            for error in (*builder.errors.values(), *builder.unknown, *conflict_errors(service)):
                errors[str(error)] = error
                nodes_by_error.setdefault(str(error), []).append(node)
            if not builder.errors:
                notices.update((str(notice), notice) for notice in service.notices)
                services.append(service)
        for error_text, error_nodes in nodes_by_error.items():
            if self.node not in error_nodes and self.node in (*config.nodes, *config.drpnodes):
                error = errors[error_text]
                problem_text = f"{error.what} (on {', '.join(error_nodes)})"
                errors[error_text] = ConfigurationError(error.path, error.line, error.where, problem_text)
        if not config.nodes:
            line = file.section_lines.get("DEFAULT", 1)
            error = ConfigurationError(file.path, line, "DEFAULT.nodes", "must be set")
            errors[str(error)] = error
        if services:
            reports = errors if any(service.of_group("hb") for service in services) else notices
            reports.update((str(report), report) for report in unknown_nodes(config))
            notices.update((str(notice), notice) for notice in lint_notes(services))
        line_errors = sorted(errors.values(), key=lambda error: error.line)
        local = next((service for service in services if service.node == self.node), None)
        prkey_error = self.node_configuration.key_error
        if prkey_error is not None and local is not None and local.reservations:
            return ValidationResult([*line_errors, prkey_error], [], None)
        return ValidationResult(line_errors, sorted(notices.values(), key=lambda notice: notice.line), local)

    def _make_builder(
        self, svcname: str, config_file: Configuration, node: str, cluster: bool, force: bool
    ) -> ServiceBuilder:
        log = self.log(svcname)
        is_conf = config_file.path.endswith(".conf")
        dir_by_name = self._get_cached("directories", lambda: _directories_in(self.root))

        def make_context(
            name: str, nodes: tuple[str, ...], drpnodes: tuple[str, ...], get_default: Callable[[str], Any]
        ) -> ResourceContext:
            return ResourceContext(
                node=node,
                svcname=svcname,
                nodes=nodes,
                drpnodes=drpnodes,
                **dir_by_name,
                run=self.run,
                begin=run_tool.start_tool if self.run is run_tool.run else None,
                info=lambda message: log.line(INFO, message, name),
                info_lines=lambda messages: log.lines(INFO, messages, name),
                warning=lambda message: log.line(WARNING, message, name),
                error=lambda message: log.line(ERROR, message, name),
                default=get_default,
                **shared,
                cluster=cluster,
                is_conf=is_conf,
                force=force,
                reservation_key=self.node_configuration.reservation_key,
                has_disk_on_each_node=lambda rid: has_disk_on_each_node(builder.config, rid),
                own_disks_line=lambda rid: own_disks_line(builder.config, self.settings_section, rid),
                lost_copy_problem=lambda rid: lost_copy_problem(builder.config, rid),
            )

        environment = self.node_configuration.environment
        builder = self.builder_class(
            svcname, config_file, node, self.finder, make_context, is_conf, environment, self.cluster_nodes
        )
        builder.read_trial = lambda: read_outcome(self.root, svcname)
        builder.read_passed = lambda: passed_sections(self.root, builder.config)
        shared = self._shared_context(svcname, builder.resources)
        return builder

    def ask_daemon(self, request: Mapping[str, Any]) -> Mapping[str, Any]:
        return daemon_link.ask_daemon(self.root, request) if self.send is None else self.send(request)


def _directories_in(root: Root) -> Mapping[str, Any]:
    """Return the directories that resources get, as text, by their names in `ResourceContext`."""
    dir_paths = {"etc": root.etc, "var": root.var, "log": root.log, "tmp": root.outputs, "runtime": root.run}
    return {name: str(path) for name, path in dir_paths.items()}


class _ScriptVariables(Mapping[str, str]):
    """The environment for scripts, built at first use because a driver may have to resolve a name."""

    def __init__(self, svcname: str, resources: list[Resource]) -> None:
        self._svcname = svcname
        self._resources = resources

    @cached_property
    def _variables(self) -> dict[str, str]:
        variables = {"OPENSVC_SVCNAME": self._svcname}
        for resource in self._resources:
            variables.update(resource.script_environment())
        return variables

    def __getitem__(self, name: str) -> str:
        return self._variables[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._variables)

    def __len__(self) -> int:
        return len(self._variables)
