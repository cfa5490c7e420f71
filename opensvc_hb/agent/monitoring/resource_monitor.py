"""Lists the monitored resources, and restarts one.

The heartbeat daemon decides when a resource is restarted and when its service moves; it learns here what to
watch, and has the restart done here. Called by the daemon's adapter.
"""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import replace

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.config.monitor_policy import CONTAINER_RESTARTS
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import is_stated, read_setting
from opensvc_hb.agent.drivers import group_of
from opensvc_hb.agent.monitoring.failing_checks import failed_containers, start_limit_s
from opensvc_hb.agent.monitoring.hung_resources import resource_processes
from opensvc_hb.agent.resource import ActionError, Cause, Status
from opensvc_hb.agent.service.foreign_resource import ForeignResource
from opensvc_hb.agent.service.holdings import managed_parts_of
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service, ServiceResource, patient_rids
from opensvc_hb.agent.service.order import START_ORDER, group_order
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.core.model.config import NO_MONITORING, MonitorAction, Monitored, Monitoring
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.node_engine import ENGINE, UNITS
from opensvc_hb.linux.storage.mount_users import saves_on
from opensvc_hb.linux.storage.mounts import mounts_at, read_mounts
from opensvc_hb.node.ownership import CONTAINER_KINDS, UNKNOWN_HOLDING, Holding
from opensvc_hb.parsing.ini import DEFAULT

# The pause between probes of a restarted resource that is not up yet: a share of the time waited so far.
READY_POLL_SHARE = 0.2
READY_POLL_MIN_S = 0.02
READY_POLL_MAX_S = 1.0
PRE_MONITOR_LIMIT_S = 60.0  # time limit of `pre_monitor_action`; the daemon enforces it too


def monitoring_of(service: Service | None, query_managers: bool = False) -> Monitoring:
    """Return the monitoring settings; with `query_managers`, also those of `auto_restart_resources`."""
    if service is None:
        return NO_MONITORING
    resources = [
        Monitored(member.rid, member.restart_count_max, moves=member.monitor, must_be_seen_up=member.monitor)
        for member in monitored_resources(service)
    ]
    if query_managers:
        for member in auto_restart_resources(service):
            count_max = 0 if is_stated(service.config, member.rid, "restart") else CONTAINER_RESTARTS
            resources.append(Monitored(member.rid, count_max, moves=False))
    return read_monitoring(service.config, resources)


def monitored_resources(service: Service) -> tuple[ServiceResource, ...]:
    start_order = group_order(START_ORDER, {resource.group for resource in service.members})
    watched = [member for member in service.enabled if member.monitor or member.restarts_in_place]
    in_order: list[ServiceResource] = []
    for group in start_order:
        if group != "hb":
            in_order += [member for member in watched if _start_group(member) == group]
    return tuple(in_order)


def _start_group(member: ServiceResource) -> str:
    """Return the group with which a resource starts; that of an installed agent goes by its section."""
    if not isinstance(member.resource, ForeignResource):
        return member.group
    family = member.rid.partition("#")[0]
    return "disk" if family == "volume" else group_of(family)


def auto_restart_resources(service: Service) -> Iterator[ServiceResource]:
    """Yield the resources without `monitor` whose containers the cluster restarts; may ask systemd."""
    for member in service.of_group("container", "app"):
        belongings = member.resource.belongings
        if member.monitor or member.restarts_in_place or member.disable or "noaction" in member.tags:
            continue
        has_containers = belongings and (belongings.lasting_containers or belongings.restarts_container)
        if member.resource.is_stack or has_containers:
            yield member


def self_restarting_units(
    service: Service, monitoring: Monitoring, holds: Sequence[Holding]
) -> Iterator[str]:
    """Yield the units that keep their `Restart=`; `holds` is all that the service holds.

    The daemon counts systemd's restarts like its own. An application with containers or untracked work gets
    none: only our restart ends what is left of those, and a stop's proof needs the unit's last result.
    """
    if UNKNOWN_HOLDING in holds:
        return
    is_retried = {resource.rid: resource.is_retried for resource in monitoring.resources}

    def is_allowed(rid: str) -> bool:
        return is_retried[rid] if rid in is_retried else not is_stated(service.config, rid, "restart")

    for member in service.of_group("container") if ENGINE in holds else ():
        if ENGINE in member.resource.holds() and is_allowed(member.rid):
            yield from UNITS  # docker itself takes care of what its last run has left
    for rid, app in managed_parts_of(service).items():
        if not app.units:
            continue
        has_containers = app.restarts_container or any(held.kind in CONTAINER_KINDS for held in app.holdings)
        if is_allowed(rid) and not has_containers and not app.unseen(lambda: holds):
            yield from app.units


def stranded_rids(service: Service, failed_rids: Collection[str]) -> set[str]:
    """Return the programs whose data are on the failed file systems; a database then refuses to end."""
    needed = [member for member in service.of_group("fs") if not (member.disable or member.optional)]
    # An installed agent's volume fails as a whole.
    if not needed or any(member.rid.partition("/")[0] not in failed_rids for member in needed):
        return set()
    mounts = read_mounts()
    paths = filter(None, (member.resource.options.get("mnt") for member in needed))
    devices = {mount.device for path in paths for mount in mounts_at(mounts, str(path))}
    rids = set()
    for member in service.of_group("app", "container"):
        try:
            processes = resource_processes(member.resource)
        except HbError:
            continue  # it is unknown where its data are
        # A virtual machine shows no process, and can move only because its disks are on that storage.
        is_guest = member.resource.hosts_programs and not processes
        if is_guest or any(saves_on(process.pid, devices) for process in processes):
            rids.add(member.rid)
    return rids


def restart_resource(
    loader: Loader,
    service: Service,
    rid: str,
    attempt_text: str,
    sleep: Callable[[float], None] = time.sleep,
    may_begin: Callable[[], bool] = lambda: True,
) -> int:
    """Restart a resource; return 0 only if it is up within `ready_timeout`. `attempt_text` is like `1/2`."""
    log = loader.log(service.name)
    log.info(f"restart resource {rid}. try number {attempt_text}")
    options = Options(cluster=True, rids=(rid,), grace_s=float(service.defaults["recovery_stop_timeout"]))
    options = replace(options, patient_rids=patient_rids(service, [rid]))
    member = next((member for member in service.members if member.rid == rid), None)
    if member is None:
        log.error(f"no resource {rid} in this service")
        return 1

    member.resource.stays_here = True
    member.resource.unhealthy_ids = frozenset(container.id for container in failed_containers(member))
    member.resource.is_restarted = True

    def run_verb(verb: str) -> int:
        if verb == "stop" and member.resource.can_resume():  # a stop would end the database that is awaited
            member.resource.is_resumed = True
            return 0
        return run_action(loader, service, verb, options, may_begin=may_begin)

    def is_up() -> bool:
        member.resource.messages.clear()
        member.resource.check_failure = None
        if member.resource.status() is Status.UP:
            return True
        return member.resource.is_resumed and member.resource.cause is Cause.STOPPED  # the rest of it is up

    exit_code = restart_until_up(rid, run_verb, is_up, lambda: ready_within_s(member), log, sleep)
    if exit_code == 0:
        log.info(f"monitored resource {rid} restarted. abording TOC.")
    return exit_code


def restart_until_up(
    rid: str,
    run_verb: Callable[[str], int],
    is_up: Callable[[], bool],
    limit_s: Callable[[], float],  # asked after each probe, because a program may end during the wait
    log: ServiceLog,
    sleep: Callable[[float], None] = time.sleep,
) -> int:
    """Restart a resource with any agent, and poll until it is up: no event says that a program is ready."""
    # Stop only applications and containers first: they may still run although their check says down. Other
    # resources are only started, since stopping a file system would kill the applications on it.
    verbs = ("stop", "start") if rid.startswith(("app", "container")) else ("start",)
    for verb in verbs:
        exit_code = run_verb(verb)
        if exit_code != 0:
            return exit_code
    if not _wait_until(is_up, limit_s, sleep):
        log.error(f"resource {rid} was started and is not up")
        return 1
    return 0


def _wait_until(
    is_up: Callable[[], bool], limit_s: Callable[[], float], sleep: Callable[[float], None]
) -> bool:
    waited_s = 0.0
    while True:
        probed_at = boottime()
        if is_up():
            return True
        left_s = limit_s() - waited_s
        if left_s <= 0:
            return False
        waited_s += boottime() - probed_at
        pause_s = min(max(READY_POLL_SHARE * waited_s, READY_POLL_MIN_S), READY_POLL_MAX_S, left_s)
        sleep(pause_s)
        waited_s += pause_s


def ready_within_s(member: ServiceResource) -> float:
    """Return how long after its start a resource that is down now is awaited."""
    wait_limit_s = member.resource.wait_limit_s()
    return wait_limit_s if wait_limit_s < member.ready_limit_s else min(wait_limit_s, start_limit_s(member))


def pre_monitor(loader: Loader, service: Service) -> int:
    """Run `pre_monitor_action`; a failure is logged and otherwise ignored."""
    argv = service.defaults["pre_monitor_action"]
    if not argv:
        return 0
    log = loader.log(service.name)
    log.info(" ".join(argv))
    try:
        command_result = loader.run(argv, PRE_MONITOR_LIMIT_S, {"OPENSVC_SVCNAME": service.name})
    except ActionError as error:
        log.error(str(error))
        return 1
    for output, log_line in ((command_result.stdout, log.info), (command_result.stderr, log.warning)):
        if output.strip():
            log_line(f"output:\n{output}")
    if command_result.status != 0:
        log.error(f"pre_monitor_action failed with status {command_result.status}")
    return command_result.status


def read_monitoring(config: ResolvedConfig, resources: Iterable[Monitored]) -> Monitoring:
    """Raises ConfigurationError."""
    has_grace = is_stated(config, DEFAULT, "recovery_stop_timeout")
    return Monitoring(
        resources=tuple(_with_retries(config, _with_link_wait(config, each)) for each in resources),
        action=MonitorAction(read_setting(config, DEFAULT, "monitor_action")),
        restart_window_s=float(read_setting(config, DEFAULT, "restart_window")),
        moves_max=int(read_setting(config, DEFAULT, "max_moves")),
        move_window_s=float(read_setting(config, DEFAULT, "move_window")),
        prepares=bool(read_setting(config, DEFAULT, "pre_monitor_action")),
        is_moves_max_stated=is_stated(config, DEFAULT, "max_moves"),
        stop_grace_s=float(read_setting(config, DEFAULT, "recovery_stop_timeout")) if has_grace else None,
        disk_wait_s=float(read_setting(config, DEFAULT, "disk_timeout")),
    )


def _with_retries(config: ResolvedConfig, resource: Monitored) -> Monitored:
    """Decide whether a resource is restarted beyond `restart` while its service cannot move."""
    if resource.moves and read_setting(config, DEFAULT, "monitor_action") == MonitorAction.NONE.value:
        return resource
    if resource.restart_count_max > 0:
        return replace(resource, is_retried=True)
    # Storage is mounted again under a running application only if the file asks for it.
    is_harmless = resource.is_program or resource.is_address
    return replace(resource, is_retried=is_harmless and not is_stated(config, resource.rid, "restart"))


def _with_link_wait(config: ResolvedConfig, resource: Monitored) -> Monitored:
    if not resource.is_address or not is_stated(config, resource.rid, "ready_timeout"):
        return resource
    ready_limit_s = float(read_setting(config, resource.rid, "ready_timeout"))
    return replace(resource, link_wait_s=ready_limit_s * resource.restart_count_max)
