"""Gives start scripts and units the keywords for what else belongs to them, and its status."""

from collections.abc import Callable, Iterator

from opensvc_hb.agent.resource import (
    ActionError,
    Cause,
    Finding,
    FindingKind,
    Holding,
    Names,
    Resource,
    Severity,
    Status,
)
from opensvc_hb.linux.managers.package_manager import busy_packager
from opensvc_hb.linux.tracking.application import Application, container_list, unit_list
from opensvc_hb.linux.tracking.managed_parts import ManagedParts

from .._keywords import word_list

KEYWORDS = (
    word_list(
        "containers",
        "Containers that the application starts, and that stop with it: NAME, docker:NAME, podman:NAME or "
        "compose:PROJECT.",
        convert=container_list,
        names=Names.NOTHING,
    ),
    word_list(
        "node_units",
        "Units that the application needs, but that are the node's own: the cluster leaves them alone.",
        convert=unit_list,
        names=Names.UNIT,
        is_needed=False,
    ),
    word_list(
        "untracked",
        "Programs such as su or tmux, through which it starts work that only its own stop ends. If that stop "
        "does not succeed in time on an isolated node, the node is reset.",
        names=Names.NOTHING,
    ),
)


def managed_parts_of(
    resource: Resource, units: tuple[str, ...] = (), command: tuple[str, ...] = ()
) -> ManagedParts:
    options = {} if resource.takes_more else resource.options  # an OCF agent takes these as parameters
    containers, node_units, untracked = (tuple(options.get(keyword.name) or ()) for keyword in KEYWORDS)
    application = Application(units, command, containers, node_units, untracked)
    context = resource.context
    parts = ManagedParts(application, context.runtime, context.run, context.var)
    parts.graph = context.unit_graph or parts.graph
    return parts


def container_status(resource: Resource, belongings: ManagedParts, must_run: bool) -> Status:
    """Return the status of an application that is up itself: down if one of its containers has crashed."""
    belongings.run_ends = resource.run_ends()
    try:
        crash = belongings.crash_report(resource.context.svcname, must_run, resource.was_just_started)
    except ActionError as error:
        return resource.report(Status.WARN, str(error))
    if not crash.reason:
        return Status.UP
    resource.say(crash.reason)
    if crash.is_by_hand:
        resource.cause = Cause.PARTLY_STOPPED if crash.can_resume else Cause.STOPPED
    elif crash.was_stopped and busy_packager():
        resource.say_stopped(busy_packager())
    return Status.DOWN


def can_resume(resource: Resource, belongings: ManagedParts) -> bool:
    """The monitor's restart leaves the containers that a person has stopped. Any other start is for all."""
    belongings.run_ends = resource.run_ends() if resource.is_restarted else None
    return belongings.can_resume(resource.context.svcname)


def resume_containers(resource: Resource, belongings: ManagedParts) -> bool:
    """Before a start, restart the failed containers of a running application; tell whether there were any."""
    if not resource.can_resume():
        return False
    keep_containers_up(resource, belongings)
    resource.before_start = None
    return True


def keep_containers_up(resource: Resource, belongings: ManagedParts) -> None:
    """Take over from the containers' restart policies until all containers stay up."""
    resource.protect()
    belongings.restart_containers(resource.context.svcname, resource.ready_limit_s, resource.context.info)


def service_holdings(resource: Resource) -> Callable[[], Iterator[Holding]]:
    """Return a function that yields the holdings of the resource's whole service."""

    def holdings() -> Iterator[Holding]:
        for sibling in resource.context.service_resources():
            yield from sibling.holds()
            yield from sibling.belongings.holdings if sibling.belongings is not None else ()

    return holdings


def is_all_declared(resource: Resource, belongings: ManagedParts) -> bool:
    """Tell whether an application is known to have no untracked work."""
    try:
        return not belongings.unseen(service_holdings(resource))
    except ActionError:
        return False


def has_heartbeat(resource: Resource) -> bool:
    return any(sibling.group == "hb" for sibling in resource.context.service_resources())


def dangers_of(resource: Resource, belongings: ManagedParts) -> Iterator[Finding]:
    """Yield the alarms for undeclared work and restart policies; only a service that moves has any."""
    if not has_heartbeat(resource):
        return
    dangers = belongings.dangers_by_kind(service_holdings(resource))
    for text in dangers.undeclared:
        yield Finding(text, severity=Severity.DANGER, kind=FindingKind.UNDECLARED)
    for text in dangers.triggers:
        yield Finding(text, severity=Severity.DANGER, kind=FindingKind.SETTLED_BY_ADD)
    for text in dangers.restarts:
        yield Finding(text, severity=Severity.DANGER)


def active_parts_of(resource: Resource, belongings: ManagedParts) -> tuple[str, ...]:
    """Return what still runs for an application; untracked work may run until a stop has succeeded."""
    may_run = resource.is_unstopped and not resource.is_elsewhere
    opaque = belongings.unseen(service_holdings(resource)) if may_run else ()
    return (*belongings.held(), *(f"perhaps the {holding}, as no stop has succeeded" for holding in opaque))
