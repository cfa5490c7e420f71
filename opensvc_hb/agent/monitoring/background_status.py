"""Gives the daemon a service's status, and what a start would lack.

Runs in: a worker of the daemon's runner.
"""

import contextlib
from functools import partial

from opensvc_hb.agent.config.data_copies import data_sections
from opensvc_hb.agent.drivers import DRIVER_ERRORS, is_builtin
from opensvc_hb.agent.monitoring.checks import status_checks
from opensvc_hb.agent.monitoring.failing_checks import with_excuses, with_unhealthy_containers
from opensvc_hb.agent.monitoring.hung_resources import shorten_hung_checks, with_hangs, with_stopped_programs
from opensvc_hb.agent.monitoring.lapsed_reservations import end_lockouts, restore_reservations
from opensvc_hb.agent.monitoring.resource_monitor import (
    auto_restart_resources,
    monitored_resources,
)
from opensvc_hb.agent.monitoring.stops_by_hand import with_stops
from opensvc_hb.agent.resource import Status, SyncResource
from opensvc_hb.agent.service.holdings import protect, service_holdings
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.service.prerequisites import Prerequisites
from opensvc_hb.agent.status.evaluate import evaluate
from opensvc_hb.agent.support.lock import is_in_action
from opensvc_hb.agent.support.probe_threads import run_in_threads
from opensvc_hb.core.model.states import State
from opensvc_hb.core.model.status import CopyReport, ServiceStatus, avail_of
from opensvc_hb.errors import plain_text
from opensvc_hb.linux.tracking import stop_notes
from opensvc_hb.linux.tracking.stale_mounts import StaleMounts
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.ownership import comparable_names


def background_status(loader: Loader, svcname: str) -> ServiceStatus:
    """Return the status of a service of the embedded agent; raises HbError."""
    root = loader.root
    was_started = is_started(root, svcname)
    service = (loader.running if was_started else loader.service)(svcname)
    is_locked = is_in_action(root, svcname)
    runs_here = not is_locked and _runs_here(loader, svcname)
    if runs_here:
        protect(service)
    for member in service.members:
        member.resource.is_started_here = runs_here
    if not is_locked:
        end_lockouts(loader, service)
    shorten_hung_checks(root, service)
    finished_stops = stop_notes.finished(str(root.run), svcname)
    probe = partial(evaluate, loader, service, run_probes=run_in_threads, probe_hb=not was_started)
    status = probe()
    if runs_here and restore_reservations(loader, service, status):
        status = probe()
    is_locked = is_locked or is_in_action(root, svcname)
    status = with_copies(_with_holdings(status._replace(is_in_action=is_locked), service), service)
    # A spare node may have a part of the service, such as a volume group that somebody has activated.
    running_statuses = (Status.UP, Status.WARN) if runs_here else (Status.UP,)
    is_idle = not is_locked and avail_of(status.resources) not in running_statuses
    if not is_idle and not is_locked and is_started(root, svcname):
        _remind_resources(loader, service)
    status = with_stops(status, root, service, finished_stops)
    return judged(status, loader, service, runs_here, is_idle)


def _runs_here(loader: Loader, svcname: str) -> bool:
    """Only the daemon knows of a service that it has adopted: no start has set its flag."""
    if is_started(loader.root, svcname):
        return True
    return loader.ask_daemon({"request": "instance", "service": svcname}).get("state") == State.STARTED.name


def judged(
    status: ServiceStatus, loader: Loader, service: Service, runs_here: bool, is_idle: bool
) -> ServiceStatus:
    """Add what no agent's own status has: the excuses, what a start would lack, the hangs, and the checks."""
    if runs_here and not status.is_in_action:
        status = with_excuses(with_stopped_programs(status, service), service)
    stale = StaleMounts(str(loader.root.run)).find(service.name)
    if stale is not None:
        status = status._replace(lacks=stale.cause)
    elif is_idle:
        status = status._replace(lacks=Prerequisites(loader, service).first_obstacle())
    status = with_hangs(status, loader.root, service)
    if not is_idle:
        status = with_unhealthy_containers(status, service)
    if not service.checks:
        return status
    monitored_rids = {member.rid for member in service.enabled if member.monitor}
    has_failed = any(resource.is_down and resource.rid in monitored_rids for resource in status.resources)
    is_recovery_due = has_failed and is_started(loader.root, service.name)
    return status._replace(checks=status_checks(loader, service.name, service.checks, is_recovery_due))


def _with_holdings(status: ServiceStatus, service: Service) -> ServiceStatus:
    """Add what the service holds, and how the daemon watches each resource."""
    restarted_rids: set[str] = set()
    with contextlib.suppress(*DRIVER_ERRORS):  # the status itself reports a failing driver or manager
        restarted_rids.update(member.rid for member in monitored_resources(service) if not member.monitor)
        restarted_rids.update(member.rid for member in auto_restart_resources(service))
        status = status._replace(holds=comparable_names(service_holdings(service)))
    site_rids = {member.rid for member in service.enabled if not is_builtin(member.resource)}
    return status.with_resources(
        resource._replace(
            is_restarted=resource.rid in restarted_rids, may_lack_status=resource.rid in site_rids
        )
        for resource in status.resources
    )


def with_copies(status: ServiceStatus, service: Service) -> ServiceStatus:
    """Add the age of the service's copied data, and what they lack."""
    sections = data_sections(service.config)
    resources = [member.resource for member in service.enabled if member.rid in sections]
    copies = [resource for resource in resources if isinstance(resource, SyncResource)]
    if not copies:
        return status
    reports: list[CopyReport] = []
    for copy in copies:
        # Each section gives the one note about the files that were set aside.
        known = [(report.kind, report.facts) for report in reports if report.kind.startswith("copy-conflict")]
        reports += [CopyReport(copy.rid, *note) for note in copy.notes() if note not in known]
    # A node that may have newer files has more than an old copy.
    ahead = {report.facts.get("peer") for report in reports if report.kind.startswith("data-not-copied/")}
    needed = [copy for copy in copies if not copy.is_backup] or copies
    nodes = (node for node in service.nodes if node not in ahead)
    copied_at = {node: min(copy.last_sync_s(node) or 0.0 for copy in needed) or None for node in nodes}
    return status._replace(copy_reports=tuple(reports), copied_at=copied_at)


def _remind_resources(loader: Loader, service: Service) -> None:
    for member in service.members:
        try:
            if not member.disable:
                member.resource.remind()
        except DRIVER_ERRORS as error:  # a driver may raise anything
            loader.log(service.name).trace(f"{member.rid}: {plain_text(error)}")
