"""Lists the services of this node that the heartbeat drives, and the errors of their files.

The same for every agent: the loader knows how that agent reads a file. Starts nothing.
"""

import contextlib
import functools
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from pathlib import Path

from opensvc_hb.agent.adapters.declaration import (
    Declaration,
    Declarations,
    file_digest,
    file_mtime,
    is_hb_disabled,
    read_declaration,
    read_timeout_s,
    with_relations,
)
from opensvc_hb.agent.config.data_copies import copy_limit_s, may_lag
from opensvc_hb.agent.config.late_writes import has_shared_disk, needs_write_guard, shared_sections
from opensvc_hb.agent.config.own_disks import declared_own, disk_key, proven_own
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.useless_sections import first_mistake
from opensvc_hb.agent.drivers import DRIVER_ERRORS, format_fault
from opensvc_hb.agent.monitoring.resource_monitor import monitoring_of, self_restarting_units
from opensvc_hb.agent.service.holdings import (
    LOOKUP_LIMIT_S,
    all_holdings,
    file_holdings,
    managed_parts_of,
    run_limited,
    shared_mounts,
)
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, can_prefetch, replica_names, with_removed
from opensvc_hb.agent.service.service_conflicts import (
    Claimant,
    Conflict,
    ExclusiveUse,
    container_claims,
    find_conflicts,
    make_claimant,
    may_conflict,
)
from opensvc_hb.core.model.config import NO_MONITORING, Monitoring
from opensvc_hb.errors import ConfigurationError, HbError
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node import proven_files, run_history
from opensvc_hb.node.finding.file_errors import (
    distinct_errors,
    file_error,
    located_errors,
    raised_errors,
)
from opensvc_hb.node.finding.record import Finding
from opensvc_hb.node.ownership import UNKNOWN_HOLDING
from opensvc_hb.node.paths import Root
from opensvc_hb.node.run_history import NEVER_RAN, NO_HB_MARK, ConflictRank, RunRecord
from opensvc_hb.node.tried_disks import RESERVING, covers_all_disks, read_comparison, read_outcome
from opensvc_hb.parsing.ini import Configuration


def declare(loader: Loader, timeout_s: float = LOOKUP_LIMIT_S) -> Declarations:
    """Return the services with an enabled hb resource of type OpenHA that list this node."""
    declarer = _Declarer(loader)
    declarer.read_files()
    declarer.query_managers(timeout_s)
    declarer.refuse_conflicts()
    return declarer.result()


class _Declarer:
    """The steps of `declare`, and what they collect by svcname."""

    def __init__(self, loader: Loader) -> None:
        self._loader = loader
        self._history = run_history.read(loader.root)
        self._errors = located_errors(loader.node_errors())
        self._declarations: dict[str, Declaration] = {}
        self._claimants: dict[str, Claimant] = {}
        self._built: dict[str, Service] = {}
        self._without_heartbeat: list[ResolvedConfig] = []

    def read_files(self) -> None:
        for svcname in self._loader.svcnames():
            self._errors += located_errors(self._loader.name_errors(svcname), [svcname])
            try:
                config = self._loader.read_config(svcname)
                declaration = self._read_declaration(config)
            except HbError as error:
                self._errors.extend(raised_errors(error, svcname, [svcname]))
                continue
            except DRIVER_ERRORS as error:  # a bad file must not hide the other services
                path = str(self._loader.path_of(svcname))
                self._errors.append(
                    file_error(path, f"{path}: cannot be read: {format_fault(error)}", [svcname])
                )
                continue
            if _is_proven_copy(self._loader, config):
                errors = located_errors(self._loader.check_file(svcname).errors, [svcname])
                self._errors += [error._replace(variant="proven") for error in errors]
            if declaration is None:
                self._errors.extend(_inactive_hb_errors(self._loader, config))
                self._without_heartbeat.append(config)
            else:
                self._add_service(config, declaration)

    def _read_declaration(self, config: ResolvedConfig) -> Declaration | None:
        declaration = read_declaration(config)
        if declaration is None:
            return None
        return replace(
            declaration,
            obstacle=self._loader.start_obstacle(config) or declaration.obstacle,
            start_limit_s=declaration.start_limit_s + self._loader.start_allowance_s(config),
        )

    def _add_service(self, config: ResolvedConfig, declaration: Declaration) -> None:
        svcname = config.svcname
        if _is_proven_copy(self._loader, config):
            declaration = replace(declaration, uses_proven_file=True)
        validation = self._loader.check_file(svcname, config.file)
        service = validation.service
        problems = [str(error) for error in validation.errors]
        run_rank = _run_rank(self._history, declaration)
        try:
            self._claimants[svcname] = make_claimant(
                config.file, svcname, service, declaration.name, run_rank
            )
            declaration = _with_disks(self._loader, config, declaration, service)
            self._declarations[svcname] = _with_resources(declaration, service, problems)
            if service is not None:
                self._built[svcname] = service
        except DRIVER_ERRORS as error:  # a driver may raise anything
            problems.insert(0, f"{config.file.path}: its drivers fail: {format_fault(error)}")
            self._claimants[svcname] = make_claimant(config.file, svcname, None, declaration.name, run_rank)
            self._declarations[svcname] = _with_resources(declaration, None, problems)
        # Only the first finding of a message is kept, so those with a line come first.
        self._errors += located_errors(validation.errors, [svcname])
        self._errors += [file_error(config.file.path, problem, [svcname]) for problem in problems]

    def query_managers(self, limit_s: float) -> None:
        """Add what the managers report. Without an answer in time, a service may hold anything."""
        apps = list(chain.from_iterable(managed_parts_of(it).values() for it in self._built.values()))
        units = dict.fromkeys(chain.from_iterable(app.units for app in apps))
        unit_graph = UnitGraph(self._loader.run, units)
        for app in apps:
            app.graph = unit_graph
        fetch_units = functools.partial(unit_graph.fetch, units)  # one query to systemd serves all services
        tasks = {
            name: functools.partial(self._query, it, fetch_units)
            for name, it in self._declarations.items()
            if name in self._built
        }
        answers = run_limited(tasks, limit_s)
        for svcname in tasks:
            declared = self._declarations[svcname]
            unanswered = replace(declared, holds=(*declared.holds, UNKNOWN_HOLDING))
            self._declarations[svcname], claims = answers.get(svcname, (unanswered, ()))
            claimant = self._claimants[svcname]
            all_claims = tuple(dict.fromkeys((*claimant.claims, *claims)))
            self._claimants[svcname] = claimant._replace(claims=all_claims)

    def _query(
        self, declaration: Declaration, fetch_units: Callable[[], None]
    ) -> tuple[Declaration, tuple[ExclusiveUse, ...]]:
        """Return a completed declaration, and the further claims of its service."""
        svcname = declaration.svcname
        checked_service = self._built[svcname]
        service = self._loader.completed(checked_service)
        if managed_parts_of(service):
            fetch_units()
        started_service = self._loader.started_version(svcname)  # may have since removed resources
        merged_service = service if started_service is None else with_removed(service, started_service)
        from_file = declaration.holds if merged_service is checked_service else file_holdings(merged_service)
        holds = all_holdings(from_file, managed_parts_of(merged_service).values())
        monitoring = valid_monitoring(service, query_managers=True)
        units = tuple(self_restarting_units(service, monitoring, holds))
        declaration = replace(declaration, holds=holds, monitoring=monitoring, self_restarting=units)
        claims = tuple(container_claims(service))
        if service is not checked_service:
            declaration = _with_disks(self._loader, checked_service.config, declaration, service)
            claims += make_claimant(service.config.file, svcname, service, None).claims
        return declaration, claims

    def refuse_conflicts(self) -> None:
        """Find services that use the same address, disk or name, also those outside the heartbeat."""
        claimants = list(self._claimants.values())
        claims = list(chain.from_iterable(claimant.claims for claimant in claimants))
        for config in self._without_heartbeat:
            claimants += _rival(self._loader, config, claims, None, self._history)
        for conflict in _conflicts(self._loader, claimants):
            error = file_error(conflict.svcname, conflict.text, conflict.refused)
            self._errors.append(error.with_facts(copy=conflict.svcname) if conflict.is_copy else error)
            for svcname in conflict.refused:
                declaration = self._declarations.get(svcname)
                if declaration is not None and not declaration.obstacle:
                    self._declarations[svcname] = replace(declaration, obstacle=conflict.text)

    def result(self) -> Declarations:
        return Declarations(
            services=_unique_by_name(self._loader, self._declarations, self._history),
            findings=distinct_errors(self._errors),  # an error in node.conf is found for every service
            disabled=tuple(config.svcname for config in self._without_heartbeat if is_hb_disabled(config)),
        )


def _conflicts(loader: Loader, claimants: Sequence[Claimant]) -> Iterator[Conflict]:
    have_run = {claimant.svcname for claimant in claimants if claimant.standing != NEVER_RAN}
    for conflict in find_conflicts(claimants):
        is_tolerated = loader.tolerates_nested_mounts and have_run.issuperset(conflict.refused)
        if conflict.is_duplicate or not is_tolerated:
            yield conflict


def valid_monitoring(service: Service | None, query_managers: bool = False) -> Monitoring:
    """Return what the daemon watches; nothing if a setting is invalid, which the loader reports."""
    try:
        return monitoring_of(service, query_managers)
    except ConfigurationError:
        return NO_MONITORING


def _with_disks(
    loader: Loader, config: ResolvedConfig, declaration: Declaration, service: Service | None
) -> Declaration:
    own = proven_own(loader.root.var, config)
    return replace(
        declaration,
        shared_mounts=shared_mounts(service, own),
        has_shared_disk=has_shared_disk(config, own),
        needs_write_guard=needs_write_guard(config, own),
        awaits_trial=_awaits_trial(loader.root, config, own),
    )


def _awaits_trial(root: Root, config: ResolvedConfig, own: Sequence[str]) -> bool:
    compared = read_comparison(root.var, config.svcname)
    for section in set(declared_own(config)).intersection(shared_sections(config)):
        if disk_key(config, section) not in compared:
            return True
    outcome = read_outcome(root, config.svcname)
    is_partial = outcome in RESERVING and not covers_all_disks(root, config.svcname)
    return needs_write_guard(config, own) and (outcome is None or is_partial)


def _is_proven_copy(loader: Loader, config: ResolvedConfig) -> bool:
    path = Path(config.file.path)
    return path == proven_files.copy_path(loader.root, path)


def _with_resources(declaration: Declaration, service: Service | None, problems: list[str]) -> Declaration:
    """Add the resources' holdings and monitoring to a declaration; `problems` collects their errors."""
    problems += [declaration.obstacle] if declaration.obstacle and not problems else []
    start_error = declaration.obstacle if service else problems[0] if problems else "its file cannot be read"
    checks = () if service is None else service.checks
    return replace(
        declaration,
        holds=file_holdings(service, errors=problems),
        monitoring=valid_monitoring(service),
        obstacle=start_error,
        required_checks=tuple(check.rid for check in checks if not check.optional),
        check_timeout_s=max((check.timeout_s for check in checks), default=0.0),
        fences=service.fences if service is not None else (),
        reserves=service is not None and bool(service.reservations),
        replicates=replica_names(service),
        asks_ahead=can_prefetch(service),
    )


def _run_rank(history: Mapping[str, RunRecord], decl: Declaration) -> ConflictRank:
    return history[decl.name].conflict_rank(decl.svcname, decl.file) if decl.name in history else NEVER_RAN


def _unique_by_name(
    loader: Loader, declarations: Mapping[str, Declaration], runs: Mapping[str, RunRecord]
) -> tuple[Declaration, ...]:
    """Keep one service per heartbeat name, preferring the one that has run, or may be running, here."""
    by_name: dict[str, list[Declaration]] = {}
    for declaration in declarations.values():
        by_name.setdefault(declaration.name, []).append(declaration)

    def rank(declared: Declaration) -> tuple[ConflictRank, bool, bool]:
        is_running = is_started(loader.root, declared.svcname)
        return _run_rank(runs, declared), is_running, declared.svcname == declared.name

    return tuple(max(sorted(rivals, key=lambda it: it.svcname), key=rank) for rivals in by_name.values())


def _rival(
    loader: Loader,
    config: ResolvedConfig,
    all_claims: Sequence[ExclusiveUse],
    declaration: Declaration | None,
    run_records: Mapping[str, RunRecord],
) -> Iterator[Claimant]:
    """Yield a service's claims if its file may use one of the `all_claims` values on this node."""
    config_file = config.file
    raw_values = [entry.value for section in config_file.sections for entry in config_file.entries(section)]
    if config.node not in config.nodes or not may_conflict(raw_values, all_claims):
        return
    service = loader.check_file(config.svcname, config.file).service
    if service is not None:
        yield _claimant_of(config, service, declaration, run_records)


def _claimant_of(
    conf: ResolvedConfig, service: Service, decl: Declaration | None, run_records: Mapping[str, RunRecord]
) -> Claimant:
    if decl is None:
        own_runs = run_records.get(f"{NO_HB_MARK}{conf.svcname}")
        run_rank = NEVER_RAN if own_runs is None else own_runs.conflict_rank(conf.svcname, file_digest(conf))
    else:
        run_rank = _run_rank(run_records, decl)
    claimant = make_claimant(conf.file, conf.svcname, service, decl.name if decl else None, run_rank)
    with contextlib.suppress(HbError):  # the daemon finds container conflicts later, when systemd answers
        return claimant._replace(claims=(*claimant.claims, *container_claims(service)))
    return claimant


def conflict_text(loader: Loader, service: Service) -> str:
    """Return how a service conflicts with another one here, "" if it does not."""
    conflict = find_conflict(loader, service)
    return "" if conflict is None else conflict.text


def find_conflict(loader: Loader, service: Service, file: Configuration | None = None) -> Conflict | None:
    file = file or loader.file(service.name)
    config = ResolvedConfig(file, service.name, loader.node, loader.cluster_nodes)
    run_records = run_history.read(loader.root)
    claimants = [_claimant_of(config, service, read_declaration(config), run_records)]
    all_claims = claimants[0].claims
    for svcname in loader.svcnames():
        if svcname == service.name:
            continue
        try:
            config = loader.read_config(svcname)
            declaration = read_declaration(config)
        except HbError:
            continue  # a service with an unreadable file cannot be started
        claimants.extend(_rival(loader, config, all_claims, declaration, run_records))
    return next((clash for clash in _conflicts(loader, claimants) if service.name in clash.refused), None)


def declare_as(loader: Loader, svcname: str, name: str, nodes: tuple[str, ...]) -> Declaration:
    """Return the declaration of a service whose name and nodes are in the `services` file, not in its own."""
    config = loader.read_config(svcname)
    service = loader.check_file(config.svcname, config.file).service
    if service is not None:
        service = loader.completed(service)
    declaration = Declaration(
        name,
        svcname,
        nodes,
        read_timeout_s(config, "start_timeout") + loader.start_allowance_s(config),
        read_timeout_s(config, "stop_timeout"),
        valid_monitoring(service),
        holds=all_holdings(file_holdings(service), managed_parts_of(service).values()),
        file=file_digest(config),
        file_at=file_mtime(config),
        uses_proven_file=_is_proven_copy(loader, config),
        reserves=service is not None and bool(service.reservations),
        replicates=replica_names(service),
        asks_ahead=can_prefetch(service),
        copy_limit_s=copy_limit_s(config),
        copies_may_lag=may_lag(config),
        mistake=first_mistake(config),
    )
    return with_relations(_with_disks(loader, config, declaration, service), config)


def _inactive_hb_errors(loader: Loader, config: ResolvedConfig) -> list[Finding]:
    """Return the errors of an invalid file that lists this node and has an inactive hb section."""
    if not any(section.partition("#")[0] == "hb" for section in config.file.sections):
        return []
    validation = loader.check_file(config.svcname, config.file)
    problems = located_errors(validation.errors, [config.svcname])
    # if the file is valid, or is for other nodes, its inactive hb section is intended
    return problems if validation.service is None and config.node in (*config.nodes, *config.drpnodes) else []
