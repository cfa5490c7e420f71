"""In which state is a service on this node, now?

Asks every resource, in parallel, each with a time limit that holds: one that hangs or breaks down is a
warning, and `known` is False. The rules that say which one is not asked at all stand here. No side effect.
Called by `print status`, `svcmon` and the daemon's adapter.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Callable, Iterable, Iterator, Mapping, Optional, Sequence

from opensvc_hb.agent.drivers import DRIVER_ERRORS, format_fault
from opensvc_hb.agent.resource import UNREACHED, Occasion, Severity, Status
from opensvc_hb.agent.service import early_processes
from opensvc_hb.agent.service.early_processes import has_storage, is_probe_due
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.status.aggregate import ResourceStatus, ServiceStatus, aggregate, infra_status
from opensvc_hb.agent.support.frozen import is_frozen
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.agent.support.parallel import TaskResult, run_forked
from opensvc_hb.errors import plain_text
from opensvc_hb.linux.tracking.started_flag import is_started

STATUS_LIMIT_S = 30.0  # time limit of one resource's probe

_NO_STANDBY_GROUPS = ("app", "container", "hb", "sync")  # these, and disk.loop, never show "stdby"


# A function that runs many probes at once, normally in child processes; tests replace it.
ProbeRunner = Callable[[Sequence[Callable[[], Any]], float], list[TaskResult]]


def evaluate(
    loader: Loader,
    service: Service,
    # True probes a service of only app resources even if the heartbeat says that it does not run here
    evaluate_apps: bool = False,
    limit_s: float = STATUS_LIMIT_S,
    run_probes: ProbeRunner = run_forked,
    probe_hb: bool = True,  # False skips the hb resource: the daemon may be blocked waiting for this result
) -> ServiceStatus:
    """Evaluate a service; each resource has `limit_s` seconds."""
    log = loader.log(service.name)
    by_rid: dict[str, ResourceStatus] = {}

    for member in service.members:
        member.resource.is_sought = evaluate_apps

    def probe_resources(members: Sequence[ServiceResource]) -> None:
        by_rid.update(_probe_resources(members, log, limit_s, run_probes))

    infra_resources = [member for member in service.members if member.group not in ("app", "sync")]
    if not probe_hb:
        hb_resources = [member for member in infra_resources if member.group == "hb" and not member.disable]
        by_rid.update((member.rid, _status(member, Status.UNDEF, ())) for member in hb_resources)
    probe_resources([member for member in infra_resources if member.rid not in by_rid])
    storage_status = infra_status(by_rid[member.rid] for member in infra_resources)
    apps = service.of_group("app")
    may_run = evaluate_apps or is_started(loader.root, service.name)  # an operator may have started an app
    probe_apps = should_probe_apps(
        service, _required_status(by_rid[member.rid] for member in infra_resources), may_run
    )
    probe_resources(
        [member for member in apps if probe_apps or member.standby]
    )  # standby apps run on every node
    apps = tuple(member for member in apps if member.rid not in by_rid)
    if not probe_apps and not evaluate_apps:
        to_probe = [member for member in apps if member.resource.tells_elsewhere]
        # Probe the other apps now and then too: they may still be up from when the service ran here.
        old_apps = apps if has_storage(service.members) and is_probe_due(loader.root, service.name) else ()
        stoppable = [m for m in old_apps if m not in to_probe and m.resource.options.get("stop") is not None]
        for member in (*to_probe, *stoppable):
            member.resource.is_elsewhere = True
        probe_resources([*to_probe, *stoppable])
        up_rids = [member.rid for member in (*to_probe, *stoppable) if by_rid[member.rid].status is Status.UP]
        if stoppable:
            early_processes.record_probe(loader.root, service.name, any(m.rid in up_rids for m in stoppable))
        apps = tuple(member for member in apps if member.rid not in up_rids)
    if not probe_apps:
        by_rid.update((app.rid, _status(app, Status.NA, tuple(_alarms(by_rid.get(app.rid))))) for app in apps)
    runs_here = _status_from_apps(loader, service, by_rid) if storage_status is Status.NA else storage_status
    for member in service.of_group("sync"):
        member.resource.rest = runs_here
        by_rid[member.rid] = _probe_in_process(member, log)
    resources = tuple(by_rid[member.rid] for member in service.members)
    return ServiceStatus(
        svcname=service.name,
        node=service.node,
        service_type=service.service_type,
        mode=str(service.defaults["mode"]),
        app_code=str(service.defaults["app"]),
        frozen=is_frozen(loader.root, service.name),
        resources=resources,
        totals=aggregate(resources),
    )


def _required_status(resources: Iterable[ResourceStatus]) -> Status:
    """Return the overall status of the resources that start scripts need."""
    needed = [resource for resource in resources if not resource.optional and resource.group != "hb"]
    needed = [
        resource._replace(status=Status.UP) if _is_unreachable(resource) else resource for resource in needed
    ]
    known_resources = [
        resource for resource in needed if resource.status is not Status.WARN or not resource.known
    ]
    return infra_status(
        known_resources if any(resource.status is Status.UP for resource in known_resources) else needed
    )


def _is_unreachable(resource: ResourceStatus) -> bool:
    return any(message.startswith(UNREACHED) for message in resource.messages)


def _status_from_apps(loader: Loader, service: Service, statuses: Mapping[str, ResourceStatus]) -> Status:
    """Return the status that decides whether a service with only launchers is synced from this node.

    The agents' rule ignores launchers, so by that rule such a service is never up and never synced.
    """
    app_status = aggregate(statuses[resource.rid] for resource in service.of_group("app")).avail
    if app_status is Status.NA and is_started(loader.root, service.name):
        return Status.UP
    return app_status


def should_probe_apps(service: Service, base_state: Status, evaluate_apps: bool) -> bool:
    """Tell whether to run the launchers' status, given the status of the other resources.

    As with the agents, they are skipped if the service has several nodes and its other resources are not up.
    If the service has no other resource that can be up, the hb status decides.
    """
    if len(service.nodes) + len(service.drpnodes) < 2:
        return True
    infra_resources = [member for member in service.members if member.group not in ("app", "sync", "hb")]
    if base_state is not Status.NA and any(
        not member.disable and not member.optional for member in infra_resources
    ):
        return base_state is Status.UP
    if evaluate_apps:
        return True
    return not any(member.resource.passive for member in service.of_group("hb") if not member.disable)


def _probe_resources(
    resources: Sequence[ServiceResource], log: ServiceLog, limit_s: float, run_probes: ProbeRunner
) -> Mapping[str, ResourceStatus]:
    """Probe slow resources, and those that may hang, in child processes; probe the rest in this one."""
    inline_resources = [resource for resource in resources if resource.disable or resource.group == "hb"]
    to_fork = [resource for resource in resources if not resource.disable and resource.group != "hb"]
    driver_limit_s = to_fork[0].resource.status_limit_s if len(to_fork) == 1 else None
    if driver_limit_s is not None and driver_limit_s <= limit_s:  # a single bounded probe needs no fork
        inline_resources = inline_resources + to_fork
        to_fork = []
    status_by_rid = {resource.rid: _probe_in_process(resource, log) for resource in inline_resources}
    batches = _probe_batches(to_fork)
    task_results = run_probes([partial(_probe_batch, batch) for batch in batches], limit_s) if to_fork else []
    for batch, task_result in zip(batches, task_results):
        if task_result.trace:
            log.trace(task_result.trace)
        for index, resource in enumerate(batch):
            if task_result.problem:
                status_by_rid[resource.rid] = _unknown_status(resource, task_result.problem)
            else:
                status, messages, label = task_result.value[index]
                status_by_rid[resource.rid] = _status(resource, Status(status), tuple(messages))._replace(
                    label=label
                )
    return status_by_rid


def _probe_batches(resources: Sequence[ServiceResource]) -> list[list[ServiceResource]]:
    """Group the resources by the process that checks them: usually one each."""
    batches: dict[object, list[ServiceResource]] = {}
    for index, member in enumerate(resources):
        batch_key = member.resource.type_name if member.resource.asked_together else index
        batches.setdefault(batch_key, []).append(member)
    return list(batches.values())


def _probe_batch(resources: Sequence[ServiceResource]) -> list[tuple[int, list[str], str]]:
    return [
        (int(_probe_status(member)), member.resource.messages, member.resource.label) for member in resources
    ]


def _probe_in_process(member: ServiceResource, log: ServiceLog) -> ResourceStatus:
    """Probe a resource in this process; only for resources whose check has a bounded time."""
    if member.disable:
        return _status(member, Status.NA, ("disabled",))._replace(disable=True)
    try:
        status = _probe_status(member)
    except DRIVER_ERRORS as error:  # a driver may raise anything
        import traceback

        log.trace(traceback.format_exc())
        return _unknown_status(member, plain_text(error))
    return _status(member, status, tuple(member.resource.messages))


def _probe_status(member: ServiceResource) -> Status:
    resource = member.resource
    resource.messages.clear()  # drop the messages of an earlier action
    status = resource.status()
    for danger in _danger_texts(member) if member.with_alarms and not member.standby else ():
        from opensvc_hb.core.queries.health import ALARM_PREFIX

        resource.say(f"{ALARM_PREFIX}{danger}")
    return status


def _alarms(probed_status: Optional[ResourceStatus]) -> Iterator[str]:
    """Yield the alarms of an application that is shown as n/a, as its service does not run here."""
    for message in probed_status.messages if probed_status is not None else ():
        from opensvc_hb.core.queries.health import ALARM_PREFIX

        yield from [message] if message.startswith(ALARM_PREFIX) else []


def _danger_texts(member: ServiceResource) -> tuple[str, ...]:
    warning = early_processes.hidden_data_warning(member)
    findings = member.resource.findings(Occasion.STATUS)
    dangers = [finding.text for finding in findings if finding.severity is Severity.DANGER]
    return (*dangers, *([warning] if warning else []))


def _unknown_status(resource: ServiceResource, problem_text: str) -> ResourceStatus:
    return _status(resource, Status.WARN, (f"unable to determine status: {problem_text}",))._replace(
        known=False
    )


def _safe_label(member: ServiceResource) -> str:
    try:
        return member.resource.label
    except DRIVER_ERRORS as error:  # a driver may raise anything
        return format_fault(error)


def _status(member: ServiceResource, status: Status, messages: tuple[str, ...]) -> ResourceStatus:
    if member.standby and member.group not in _NO_STANDBY_GROUPS and member.resource.type_name != "disk.loop":
        status = {Status.UP: Status.STDBY_UP, Status.DOWN: Status.STDBY_DOWN}.get(status, status)
    return ResourceStatus(
        rid=member.rid,
        group=member.group,
        type=member.resource.type_name,
        set_name=member.set_name,
        status=status,
        label=_safe_label(member),
        messages=messages,
        monitor=member.monitor,
        optional=member.optional,
        tags=member.tags,
        # a start script's check that reports neither up nor down leaves the status unknown
        known=not (member.group == "app" and status is Status.WARN),
        standby=member.standby,
    )
