"""Evaluates the state of a service on this node.

Asks every resource, in parallel, each with a time limit that holds: one that hangs or breaks down is
unknown. The rules that say which one is not asked at all stand here. It changes no
resource. Called by `print status`, `svcmon` and the daemon's adapter.
"""

import contextlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from opensvc_hb.agent.drivers import DRIVER_ERRORS, format_fault
from opensvc_hb.agent.resource import Cause, Occasion, Severity, Status
from opensvc_hb.agent.service import early_processes
from opensvc_hb.agent.service.early_processes import has_storage, is_probe_due
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource, with_removed
from opensvc_hb.agent.support.frozen import is_frozen
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.agent.support.parallel import TaskResult, run_forked, run_task
from opensvc_hb.core.model.status import HB_TYPE, ResourceStatus, ServiceStatus, avail_of
from opensvc_hb.errors import HbError
from opensvc_hb.linux.readings import confirmed, one_round
from opensvc_hb.linux.tracking.started_flag import is_started
from opensvc_hb.node.json_records import from_json, to_json

STATUS_LIMIT_S = 30.0  # time limit of one resource's probe
CHECK_MARGIN_S = 3.0  # a probe with a check command gets more, so that it can report the command's silence

_NO_STANDBY_GROUPS = ("app", "container", "hb", "sync")  # these, and disk.loop, never show "stdby"
_STANDBY_STATUSES = {Status.UP: Status.STDBY_UP, Status.DOWN: Status.STDBY_DOWN}
_BASE_GROUPS = ("container", "ip", "disk", "fs", "share")  # the apps and the copies depend on these


# A function that runs many probes at once, normally in child processes; tests replace it.
ProbeRunner = Callable[[Sequence[Callable[[], object]], float], list[TaskResult]]
# A function that probes some resources, and returns their statuses by rid.
_Probe = Callable[[Sequence[ServiceResource]], Mapping[str, ResourceStatus]]


def status_to_show(loader: Loader, svcname: str, run_probes: ProbeRunner = run_forked) -> ServiceStatus:
    """Evaluate a service for a command, as the daemon's round does; raises HbError for an invalid file."""
    service = loader.service(svcname)
    started_service = loader.started_version(svcname)
    if started_service is not None:  # an edit that is not applied yet is no failure
        service = with_removed(service, started_service)
    with one_round():
        _share_units(loader, service)
        return evaluate(loader, service, run_probes=run_probes)


def _share_units(loader: Loader, service: Service) -> None:
    """Ask systemd for all units in one call. For a single unit, the list of units would cost more."""
    applications = [member.resource.belongings for member in service.of_group("app") if not member.disable]
    with_units = [application for application in applications if application and application.units]
    if len(with_units) < 2:
        return
    from opensvc_hb.linux.managers.kept_units import KeptUnits  # imported late for speed

    graph = KeptUnits(loader.run)
    for application in with_units:
        application.graph = graph
    with contextlib.suppress(HbError):  # each resource then asks for its unit, and reports the error
        graph.fetch(unit for application in with_units for unit in application.units)


def evaluate(
    loader: Loader,
    service: Service,
    # True probes a service of only app resources even if the heartbeat says that it does not run here
    evaluate_apps: bool = False,
    limit_s: float = STATUS_LIMIT_S,
    run_probes: ProbeRunner = run_forked,
    probe_hb: bool = True,  # False skips our hb resource, whose status the daemon knows itself
) -> ServiceStatus:
    """Evaluate a service; each resource has `limit_s` seconds."""
    log = loader.log(service.name)
    probe = partial(_probe_resources, log=log, limit_s=limit_s, run_probes=run_probes)
    for member in service.members:
        member.resource.is_sought = evaluate_apps

    infrastructure = _evaluate_infrastructure(service, probe, probe_hb)
    by_rid = {resource.rid: resource for resource in infrastructure}
    by_rid.update(_evaluate_apps(loader, service, probe, _required_status(infrastructure), evaluate_apps))

    status_here = avail_of(infrastructure, _BASE_GROUPS)
    if status_here is Status.NA:
        status_here = _status_from_apps(loader, service, by_rid)
    for member in service.of_group("sync"):
        member.resource.rest = status_here
        by_rid[member.rid] = _probe_in_process(member, log)

    return ServiceStatus(
        # After an edit, a resource and its former version have one ID.
        resources=tuple(by_rid[rid] for rid in dict.fromkeys(member.rid for member in service.members)),
        svcname=service.name,
        node=service.node,
        service_type=service.service_type,
        mode=str(service.defaults["mode"]),
        app_code=str(service.defaults["app"]),
        frozen=is_frozen(loader.root, service.name),
    )


def _evaluate_infrastructure(service: Service, probe: _Probe, probe_hb: bool) -> list[ResourceStatus]:
    """Return the status of each resource that is neither an app nor a sync."""
    members = [member for member in service.members if member.group not in ("app", "sync")]
    by_rid = {}
    for member in members:
        if not probe_hb and member.resource.type_name == HB_TYPE and not member.disable:
            by_rid[member.rid] = _record(member, Status.UNDEF)
    by_rid.update(probe([member for member in members if member.rid not in by_rid]))
    return [by_rid[member.rid] for member in members]


def _evaluate_apps(
    loader: Loader, service: Service, probe: _Probe, required_status: Status, is_sought: bool
) -> Mapping[str, ResourceStatus]:
    """Return each app's status. If the service does not run here, an app is n/a unless it is found up."""
    apps = service.of_group("app")
    may_run = is_sought or is_started(loader.root, service.name)  # an operator may have started an app
    if should_probe_apps(service, required_status, may_run):
        return probe(apps)
    by_rid = dict(probe([app for app in apps if app.standby]))  # standby apps run on every node
    other_apps = [app for app in apps if app.rid not in by_rid]
    probed = {} if is_sought else _probe_stray_apps(loader, service, probe, other_apps)
    for app in other_apps:
        found = probed.get(app.rid)
        if found is None:
            by_rid[app.rid] = _record(app, Status.NA)
        elif found.status is Status.UP or (may_run and found.cause is Cause.STOPPED):
            by_rid[app.rid] = found
        else:
            by_rid[app.rid] = _record(app, Status.NA)._replace(dangers=found.dangers)
    return by_rid


def _probe_stray_apps(
    loader: Loader, service: Service, probe: _Probe, apps: Sequence[ServiceResource]
) -> Mapping[str, ResourceStatus]:
    """Probe the apps that may be up although their service does not run here."""
    always_probed = [app for app in apps if app.resource.tells_elsewhere]
    # Probe the other apps now and then too: they may still be up from when the service ran here.
    stoppable = []
    if has_storage(service.members) and is_probe_due(loader.root, service.name):
        for app in apps:
            if app not in always_probed and app.resource.options.get("stop") is not None:
                stoppable.append(app)
    to_probe = always_probed + stoppable
    for app in to_probe:
        app.resource.is_elsewhere = True
    by_rid = probe(to_probe)
    if stoppable:
        is_any_up = any(by_rid[app.rid].status is Status.UP for app in stoppable)
        early_processes.record_probe(loader.root, service.name, is_any_up)
    return by_rid


def _required_status(resources: Iterable[ResourceStatus]) -> Status:
    """Return the overall status of the resources that start scripts need."""
    needed = []
    for resource in resources:
        if resource.optional or resource.group == "hb":
            continue
        needed.append(resource._replace(status=Status.UP) if resource.cause is Cause.NO_LINK else resource)
    if any(resource.status is Status.UP for resource in needed):
        needed = [resource for resource in needed if resource.status is not Status.WARN]
    return avail_of(needed, _BASE_GROUPS)


def _status_from_apps(loader: Loader, service: Service, statuses: Mapping[str, ResourceStatus]) -> Status:
    """Return the status that decides whether a service with only launchers is synced from this node.

    The agents' rule ignores launchers, so by that rule such a service is never up and never synced.
    """
    app_status = avail_of(statuses[resource.rid] for resource in service.of_group("app"))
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
    needs_infrastructure = any(not member.disable and not member.optional for member in infra_resources)
    if base_state is not Status.NA and needs_infrastructure:
        return base_state is Status.UP
    if evaluate_apps:
        return True
    return not any(member.resource.passive for member in service.of_group("hb") if not member.disable)


def _probe_resources(
    resources: Sequence[ServiceResource], log: ServiceLog, limit_s: float, run_probes: ProbeRunner
) -> Mapping[str, ResourceStatus]:
    """Probe slow resources, and those that may hang, in child processes; probe the rest in this one."""
    checked = [
        member.resource for member in resources if isinstance(member.resource.options.get("check"), tuple)
    ]
    for checked_resource in checked:
        checked_resource.probe_limit_s = min(checked_resource.probe_limit_s, limit_s)
    limit_s += CHECK_MARGIN_S if checked else 0.0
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
                status_by_rid[resource.rid] = from_json(ResourceStatus, task_result.value[index])
    return status_by_rid


def _probe_batches(resources: Sequence[ServiceResource]) -> list[list[ServiceResource]]:
    """Group the resources by the process that checks them: usually one each."""
    batches: dict[object, list[ServiceResource]] = {}
    for index, member in enumerate(resources):
        batch_key = member.resource.type_name if member.resource.asked_together else index
        batches.setdefault(batch_key, []).append(member)
    return list(batches.values())


def _probe_batch(members: Sequence[ServiceResource]) -> list[str]:
    """Return JSON, because this may run in another process."""
    return [to_json(_ask(member)) for member in members]


def _probe_in_process(member: ServiceResource, log: ServiceLog) -> ResourceStatus:
    """Probe a resource in this process; only for resources whose check has a bounded time."""
    if member.disable:
        return _record(member, Status.NA)._replace(messages=("disabled",))
    result = run_task(partial(_ask, member))
    if result.problem:
        log.trace(result.trace)
        return _unknown_status(member, result.problem)
    found: ResourceStatus = result.value
    return found


def _ask(member: ServiceResource) -> ResourceStatus:
    resource = member.resource

    def probe() -> Status:
        resource.messages.clear()  # drop the messages of an earlier action
        resource.cause = None
        resource.check_failure = None
        return Status(resource.status())

    # A program's check may take long, and its driver confirms a failure by itself.
    status = confirmed(probe, lambda found: found is Status.DOWN and member.group not in ("app", "container"))
    dangers = _danger_texts(member) if member.with_alarms and not member.standby else ()
    if member.group == "app" and status is Status.WARN:  # its check has reported neither up nor down
        status = Status.UNKNOWN
    if member.standby and member.group not in _NO_STANDBY_GROUPS and member.resource.type_name != "disk.loop":
        status = _STANDBY_STATUSES.get(status, status)
    return _record(member, status)._replace(
        messages=tuple(map(str, resource.messages)),
        dangers=tuple(dict.fromkeys(dangers)),
        cause=resource.cause,
        manager_restarts=resource.manager_restarts,
    )


def _danger_texts(member: ServiceResource) -> tuple[str, ...]:
    warning = early_processes.hidden_data_warning(member)
    findings = member.resource.findings(Occasion.STATUS)
    dangers = [finding.text for finding in findings if finding.severity is Severity.DANGER]
    if warning:
        dangers.append(warning)
    return tuple(dangers)


def _unknown_status(member: ServiceResource, problem_text: str) -> ResourceStatus:
    return _record(member, Status.UNKNOWN)._replace(messages=(f"unable to determine status: {problem_text}",))


def _safe_label(member: ServiceResource) -> str:
    try:
        return str(member.resource.label)
    except DRIVER_ERRORS as error:  # a driver may raise anything
        return format_fault(error)


def _record(member: ServiceResource, status: Status) -> ResourceStatus:
    return ResourceStatus(
        member.rid,
        status,
        group=member.group,
        type=member.resource.type_name,
        label=_safe_label(member),
        tags=member.tags,
        monitor=member.monitor,
        disable=member.disable,
        optional=member.optional,
        standby=member.standby or status in _STANDBY_STATUSES.values(),
    )
