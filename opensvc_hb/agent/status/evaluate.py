"""In which state is a service on this node, now?

Asks every resource, in parallel, each with a time limit that holds: one that hangs or breaks down is a
warning, and `known` is False. The rules that say which one is not asked at all stand here. No side effect.
Called by `print status`, `svcmon` and the daemon's adapter.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Callable, Dict, Iterable, Iterator, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb.agent.drivers import FAULTS, fault_text
from opensvc_hb.agent.early_processes import is_due, note_asked, on_hidden_data, stands_on_data
from opensvc_hb.agent.frozen import is_frozen
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.log import ServiceLog
from opensvc_hb.agent.resource import UNREACHED, Resource, Status
from opensvc_hb.agent.service_file.service import Service, ServiceResource
from opensvc_hb.agent.status.aggregate import ResourceStatus, ServiceStatus, aggregate, rest_of
from opensvc_hb.agent.status.parallel import TaskAnswer, answer_all
from opensvc_hb.linux.started_mark import is_marked

STATUS_LIMIT_S = 30.0  # time limit of one resource's probe

_NO_STANDBY = ("app", "container", "hb", "sync")  # groups never shown as standby; nor is disk.loop


# Runs many probes at once; a test may run them in its own process.
Ask = Callable[[Sequence[Callable[[], Any]], float], List[TaskAnswer]]


def evaluate(
    loader: Loader,
    service: Service,
    # if a service has only app resources, probe them even if the heartbeat says that nothing runs here
    evaluate_apps: bool = False,
    limit_s: float = STATUS_LIMIT_S,
    ask: Ask = answer_all,
    ask_heartbeat: bool = True,  # False leaves the hb undefined: the daemon may be waiting for us
) -> ServiceStatus:
    """Evaluate a service; each resource has `limit_s` seconds."""
    log = loader.log(service.name)
    known: Dict[str, ResourceStatus] = {}

    for member in service.members:
        member.resource.is_sought = evaluate_apps

    def take(members: Sequence[ServiceResource]) -> None:
        known.update(_ask_members(members, log, limit_s, ask))

    first = [m for m in service.members if m.group not in ("app", "sync")]
    if not ask_heartbeat:
        beats = [m for m in first if m.group == "hb" and not m.disable]
        known.update((member.rid, _shown(member, Status.UNDEF, ())) for member in beats)
    take([member for member in first if member.rid not in known])
    rest = rest_of(known[member.rid] for member in first)
    apps = service.of_group("app")
    may_run = evaluate_apps or is_marked(loader.root, service.name)  # it may have been started by hand
    asks_apps = apps_are_asked(service, _needed(known[member.rid] for member in first), may_run)
    take([member for member in apps if asks_apps or member.standby])  # standby apps run on every node
    apps = tuple(member for member in apps if member.rid not in known)
    if not asks_apps and not evaluate_apps:
        asked = [member for member in apps if member.resource.tells_elsewhere]
        # any other app may still be up from when the service ran here
        others = apps if stands_on_data(service.members) and is_due(loader.root, service.name) else ()
        stopped = [m for m in others if m not in asked and m.resource.options.get("stop") is not None]
        for member in (*asked, *stopped):
            member.resource.is_elsewhere = True
        take([*asked, *stopped])
        strays = [member.rid for member in (*asked, *stopped) if known[member.rid].status is Status.UP]
        if stopped:
            note_asked(loader.root, service.name, any(member.rid in strays for member in stopped))
        apps = tuple(member for member in apps if member.rid not in strays)
    if not asks_apps:
        known.update((it.rid, _shown(it, Status.NA, tuple(_alarms(known.get(it.rid))))) for it in apps)
    runs_here = _by_launchers(loader, service, known) if rest is Status.NA else rest
    for member in service.of_group("sync"):
        member.resource.rest = runs_here
        known[member.rid] = _in_process(member, log)
    resources = tuple(known[member.rid] for member in service.members)
    return ServiceStatus(
        svcname=service.name,
        node=service.node,
        service_type=service.service_type,
        mode=service.mode,
        app_code=service.app_code,
        frozen=is_frozen(loader.root, service.name),
        resources=resources,
        totals=aggregate(resources),
    )


def _needed(rest: Iterable[ResourceStatus]) -> Status:
    """Return the overall status of the resources that start scripts need."""
    needed = [resource for resource in rest if not resource.optional and resource.group != "hb"]
    needed = [r._replace(status=Status.UP) if _is_unreached(r) else r for r in needed]
    sure = [resource for resource in needed if resource.status is not Status.WARN or not resource.known]
    return rest_of(sure if any(r.status is Status.UP for r in sure) else needed)


def _is_unreached(resource: ResourceStatus) -> bool:
    return any(message.startswith(UNREACHED) for message in resource.messages)


def _by_launchers(loader: Loader, service: Service, known: Mapping[str, ResourceStatus]) -> Status:
    """Return the status that decides whether a service with only launchers is synced from this node.

    The agents' rule ignores launchers, so by that rule such a service is never up and never synced.
    """
    by_launchers = aggregate(known[member.rid] for member in service.of_group("app")).avail
    if by_launchers is Status.NA and is_marked(loader.root, service.name):
        return Status.UP
    return by_launchers


def apps_are_asked(service: Service, rest: Status, evaluate_apps: bool) -> bool:
    """Tell whether to run the launchers' status, given the status of the other resources.

    As with the agents, they are skipped if the service has several nodes and its other resources are not up.
    If the service has no other resource that can be up, the hb status decides.
    """
    if len(service.nodes) + len(service.drpnodes) < 2:
        return True
    others = [m for m in service.members if m.group not in ("app", "sync", "hb")]
    if rest is not Status.NA and any(not m.disable and not m.optional for m in others):
        return rest is Status.UP
    if evaluate_apps:
        return True
    return not any(m.resource.passive for m in service.of_group("hb") if not m.disable)


def _ask_members(
    members: Sequence[ServiceResource], log: ServiceLog, limit_s: float, ask: Ask
) -> Mapping[str, ResourceStatus]:
    """Probe slow resources, and those that may hang, in child processes; probe the rest in this one."""
    found: Dict[str, ResourceStatus] = {}
    outside: List[ServiceResource] = []
    for member in members:
        if member.disable or member.group == "hb":
            found[member.rid] = _in_process(member, log)
        else:
            outside.append(member)
    if len(outside) == 1 and _keeps(outside[0].resource, limit_s):
        found[outside[0].rid] = _in_process(outside[0], log)
        return found
    together = _asked_together(outside)
    answers = ask([partial(_reports, some) for some in together], limit_s) if outside else []
    for some, answer in zip(together, answers):
        if answer.trace:
            log.trace(answer.trace)
        for place, member in enumerate(some):
            if answer.problem:
                found[member.rid] = _unknown(member, answer.problem)
            else:
                status, messages, label = answer.value[place]
                found[member.rid] = _shown(member, Status(status), tuple(messages))._replace(label=label)
    return found


def _keeps(resource: Resource, limit_s: float) -> bool:
    """Tell whether a resource's check always ends within this limit."""
    own_s = resource.status_limit_s
    return own_s is not None and own_s <= limit_s


def _asked_together(members: Sequence[ServiceResource]) -> List[List[ServiceResource]]:
    """Group the resources by the process that checks them: usually one each."""
    groups: Dict[object, List[ServiceResource]] = {}
    for at, member in enumerate(members):
        groups.setdefault(member.resource.type_name if member.resource.asked_together else at, []).append(
            member
        )
    return list(groups.values())


def _reports(members: Sequence[ServiceResource]) -> List[Tuple[int, List[str], str]]:
    return [(int(_asked(member)), member.resource.messages, member.resource.label) for member in members]


def _in_process(member: ServiceResource, log: ServiceLog) -> ResourceStatus:
    """Probe a resource in this process; only for resources whose check has a bounded time."""
    if member.disable:
        return _shown(member, Status.NA, ("disabled",))._replace(disable=True)
    try:
        status = _asked(member)
    except FAULTS as error:  # a driver may raise anything
        import traceback

        log.trace(traceback.format_exc())
        return _unknown(member, f"{type(error).__name__}: {error}")
    return _shown(member, status, tuple(member.resource.messages))


def _asked(member: ServiceResource) -> Status:
    resource = member.resource
    resource.messages.clear()  # left over from an earlier action
    status = resource.status()
    for danger in () if member.standby else _dangers(member):
        from opensvc_hb.core.health import ALARM

        resource.say(f"{ALARM}{danger}")
    return status


def _alarms(asked: Optional[ResourceStatus]) -> Iterator[str]:
    """Yield the alarms of an application that is shown as n/a, as its service does not run here."""
    for message in asked.messages if asked is not None else ():
        from opensvc_hb.core.health import ALARM

        yield from [message] if message.startswith(ALARM) else []


def _dangers(member: ServiceResource) -> Tuple[str, ...]:
    early = on_hidden_data(member)
    return (*member.resource.dangers(), *([early] if early else []))


def _unknown(member: ServiceResource, problem: str) -> ResourceStatus:
    return _shown(member, Status.WARN, (f"unable to determine status: {problem}",))._replace(known=False)


def _label_of(member: ServiceResource) -> str:
    try:
        return member.resource.label
    except FAULTS as error:  # a driver may raise anything
        return fault_text(error)


def _shown(member: ServiceResource, status: Status, messages: Tuple[str, ...]) -> ResourceStatus:
    if member.standby and member.group not in _NO_STANDBY and member.resource.type_name != "disk.loop":
        status = {Status.UP: Status.STDBY_UP, Status.DOWN: Status.STDBY_DOWN}.get(status, status)
    return ResourceStatus(
        rid=member.rid,
        group=member.group,
        type=member.resource.type_name,
        set_name=member.set_name,
        status=status,
        label=_label_of(member),
        messages=messages,
        monitor=member.monitor,
        optional=member.optional,
        tags=member.tags,
        # a start script's check that reports neither up nor down leaves the status unknown
        known=not (member.group == "app" and status is Status.WARN),
        standby=member.standby,
    )
