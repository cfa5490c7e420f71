"""The agents of a simulated cluster, which probe services periodically or on request.

`actions` has the true effects of actions; this module reports them, and the probes' results, to the daemons.
"""

from collections.abc import Iterable

from opensvc_hb.core.model.events import ActionFinished, ActionResult, ResourcesReported
from opensvc_hb.core.model.replace import replace
from opensvc_hb.core.model.states import ActionVerb, Avail, Cause, Status
from opensvc_hb.core.model.status import ResourceStatus
from opensvc_hb.sim.cluster.actions import Action
from opensvc_hb.sim.cluster.hosts import Host, ServiceData
from opensvc_hb.sim.cluster.shared_state import SimState

PROBE_AFTER_S = 0.3  # the agent probes a service this long after the guardian acted on it
PROBE_TAKES_S = 0.05  # seconds from the order to probe a service until the report
LATE_INTERVALS = 3  # the agent calls a copy late after so many intervals


def action_ended(sim_state: SimState, node: str, action: Action, event: ActionFinished) -> None:
    """Report the end of an action to the daemon that ordered it, unless that daemon has exited."""
    host = sim_state.hosts[node]
    running_nodes = [name for name, member in sim_state.hosts.items() if event.service in member.running]
    if len(running_nodes) > 1:
        sim_state.overlaps.append((sim_state.now, event.service))
    if action.request.copy is not None and event.outcome is ActionResult.DONE:
        copy_data(sim_state, host, event.service, action.request.copy.nodes)
    if host.openha is not None:
        host.openha.action_ended(event)
    elif action.run_id is None:
        host.guardian.on_stop_finished(event)
    elif action.run_id == host.run_id:
        sim_state.post(node, event)
        service = host.config.services.get(event.service)
        has_report = sim_state.settings.copy_every_s or (service is not None and service.required_checks)
        if event.verb is ActionVerb.RESTART or has_report:
            schedule_probe(sim_state, node, event.service)


def schedule_probe(sim_state: SimState, node: str, service: str, delay_s: float = PROBE_TAKES_S) -> None:
    sim_state.timeline.after(delay_s, _probe_service, sim_state, node, service)


def probe_all_services(sim_state: SimState, node: str) -> None:
    """Probe every service of a node, and schedule the next round."""
    probe_interval_s = sim_state.settings.evaluate_every_s
    assert probe_interval_s is not None, "asked by who makes the host"
    for service in sim_state.hosts[node].config.services:
        _probe_service(sim_state, node, service)
    sim_state.timeline.after(probe_interval_s, probe_all_services, sim_state, node)


def _probe_service(sim_state: SimState, node: str, service: str) -> None:
    host = sim_state.hosts[node]
    if host.core is not None and not host.asleep and not host.runner.is_acting(service):
        check_status = Status.UP
        if (node, service) in sim_state.faults.unfit:
            check_status = Status.DOWN
        elif (node, service) in sim_state.faults.broken_checks:
            check_status = Status.UNKNOWN
        check_rids = host.config.services[service].required_checks if service in host.config.services else ()
        check_reports = tuple(ResourceStatus(rid, check_status, ("simulated",)) for rid in check_rids)
        report = replace(make_report(host, service), checks=check_reports)
        if sim_state.settings.copy_every_s and service in host.config.services:
            is_late = is_copy_late(sim_state, host, service)
            report = replace(report, copy_stamps=copy_stamps(host, service), is_copy_late=is_late)
        sim_state.post(node, report)


def make_report(host: Host, service: str) -> ResourcesReported:
    service_config = host.config.services.get(service)
    resources = service_config.monitoring.resources if service_config is not None else ()
    status = host.runner.rid_status(service)
    cause = Cause.PARTLY_STOPPED if service in host.runner.partly_stopped else None
    parts = tuple(ResourceStatus(resource.rid, status, cause=cause) for resource in resources[:1])
    avail = host.runner.avail(service)
    if resources and avail is Avail.UP and not host.runner.has_cable:
        parts = (ResourceStatus(resources[0].rid, Status.DOWN, ("no link",), Cause.NO_LINK),)
        return ResourcesReported(service, Avail.MIXED, parts, failed=parts)
    states = {Avail.MIXED: Status.DOWN, Avail.DOWN: Status.DOWN, Avail.UNKNOWN: Status.UNKNOWN}
    # Name the monitored resource as failed, unless the service has none or is only partly started.
    rid = resources[0].rid if resources and service not in host.runner.mixed else "fs#1"
    failed_reports = (ResourceStatus(rid, states[avail]),) if avail in states else ()
    missing = "" if host.runner.has_cable else "no link"
    report = ResourcesReported(service, avail, parts, failed=failed_reports, missing=missing)
    return replace(report, all_up=avail is Avail.UP, is_idle=avail is Avail.DOWN)


def copy_data(sim: SimState, host: Host, name: str, nodes: Iterable[str]) -> None:
    """Replace the data of these nodes by those of a host."""
    for node in nodes:
        spare = sim.hosts[node]
        data = host.data_of(name)
        spare.data[name] = spare.data_of(name)._replace(writes=data.writes)
        host.data[name] = ServiceData(data.writes, {**data.stamps, node: sim.now})


def copy_stamps(host: Host, name: str) -> dict[str, float | None]:
    """Return the time of the last copy to each spare, as the agent's status has it."""
    return {node: host.data_of(name).stamps.get(node) for node in spares_of(host, name)}


def is_copy_late(sim: SimState, host: Host, name: str) -> bool:
    overdue_at = sim.now - LATE_INTERVALS * sim.settings.copy_every_s
    stamps = copy_stamps(host, name).values()
    return name in host.running and any(stamp is None or stamp < overdue_at for stamp in stamps)


def spares_of(host: Host, name: str) -> list[str]:
    return [node for node in host.config.services[name].nodes if node != host.name]
