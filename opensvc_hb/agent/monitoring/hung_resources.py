"""Finds the resource whose server hangs. If the monitor is to restart it, its status becomes down.

The daemon finds the hang (`linux/hangs/record`), and its resource monitor does the rest.
Runs in: a worker of the daemon's runner.
"""

import contextlib
from collections.abc import Iterator

from opensvc_hb.agent.resource import Resource, Status
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.declared import Containers
from opensvc_hb.linux.hangs.activity import is_stopped
from opensvc_hb.linux.hangs.record import Hang, read_hangs
from opensvc_hb.linux.managers.unit_groups import processes_of, units_of
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.tracking.process_tags import started_by
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding
from opensvc_hb.node.paths import Root

HUNG_CHECK_LIMIT_S = 1.0


def shorten_hung_checks(root: Root, service: Service) -> None:
    """Call this before a status. A check that asks a hung server would delay its restart."""
    for member, _ in _hung_members(root, service):
        if member.resource.is_watched:
            member.resource.probe_limit_s = HUNG_CHECK_LIMIT_S


def with_hangs(status: ServiceStatus, root: Root, service: Service) -> ServiceStatus:
    for member, hang in _hung_members(root, service):
        problem = (
            f"it hangs: process {hang.server.pid} is stopped or deadlocked, with clients on port {hang.port}"
        )
        status = with_failure(status, member.rid, problem)
    return status


def with_stopped_programs(status: ServiceStatus, service: Service) -> ServiceStatus:
    """If a check fails, blame the programs that a signal has stopped; one may have no port of its own."""
    failing = [member.rid for member in service.enabled if member.resource.check_failure is not None]
    if not failing:
        return status
    for member in service.enabled:
        if not member.ends_hangs or member.rid in failing:
            continue
        try:
            processes = resource_processes(member.resource)
        except HbError:
            continue  # the status reports a silent manager
        if processes and all(map(is_stopped, processes)):
            problem = f"a signal has stopped it, and the check of {failing[0]} fails"
            status = with_failure(status, member.rid, problem)
    return status


def with_failure(status: ServiceStatus, rid: str, problem: str) -> ServiceStatus:
    """Make a resource down if the monitor watches it, even an unknown one: its check may hang with it."""
    watched = (resource for resource in status.resources if resource.rid == rid and resource.is_watched)
    return status.with_resources(resource.because(Status.DOWN, problem) for resource in watched)


def _holdings(resource: Resource) -> tuple[Holding, ...]:
    declared = resource.belongings.holdings if resource.belongings is not None else ()
    return (*resource.holds(), *declared)


def container_holdings(resource: Resource) -> list[Holding]:
    holdings = _holdings(resource) if resource.group in ("app", "container") else ()
    return [holding for holding in holdings if holding.kind in CONTAINER_KINDS]


def _hung_members(root: Root, service: Service) -> Iterator[tuple[ServiceResource, Hang]]:
    for hang in read_hangs(str(root.run), service.name):
        # The status reports a bad file or a silent manager, and the hang stays an alarm.
        with contextlib.suppress(HbError):
            members = [member for member in service.enabled if member.ends_hangs]
            yield from [(it, hang) for it in members if hang.server in resource_processes(it.resource)]


def resource_processes(resource: Resource) -> list[Process]:
    """Return the processes of a resource's script, units and containers; raises ActionError."""
    context = resource.context
    processes = list(resource.private_processes())
    if resource.group == "app":
        processes += started_by(context.runtime, context.svcname, resource.rid)
    holdings = _holdings(resource)
    for unit in units_of(holdings):
        processes += processes_of(unit)
    containers = [holding for holding in holdings if holding.kind in CONTAINER_KINDS]
    return [*processes, *Containers(containers, run).processes()]
