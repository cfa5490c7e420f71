"""Lists what a running service holds, by its sections and the managers that they name.

The daemon passes the result on to the guardian. Only `protect` and `complete_kill` change anything.
"""

import contextlib
import queue
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import TypeVar

from opensvc_hb.agent.drivers import DRIVER_ERRORS, call_site_driver, format_fault, is_builtin
from opensvc_hb.agent.resource import Resource
from opensvc_hb.agent.service.foreign_resource import ForeignResource
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.errors import HbError
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from opensvc_hb.node.ownership import UNKNOWN_HOLDING, Holding, HoldingKind

T = TypeVar("T")
# The time limits for asking systemd and docker about all services. A starting daemon uses the short limit,
# because it must renew its lease soon; it repeats the lookup if a status shows that something is missing.
LOOKUP_LIMIT_S = 30.0
QUICK_LOOKUP_S = 1.5
_FIRST_WAIT_S = 1.0  # most tasks have ended or hang by then


def _movable_resources(service: Service | None) -> list[ServiceResource]:
    return [] if service is None else [resource for resource in service.enabled if not resource.standby]


def file_holdings(service: Service | None, errors: list[str] | None = None) -> tuple[Holding, ...]:
    """Return the holdings that a service's sections declare, without any query; append to `errors`."""
    holds: dict[Holding, None] = {}
    for member in _movable_resources(service):
        try:
            holds.update(dict.fromkeys(_undeclared(member)))
            holdings = call_site_driver(type(member.resource).__module__, member.resource.holds)
            if not all(isinstance(holding, Holding) for holding in holdings):
                raise TypeError(f"holds() returns {holdings!r}, and not Holdings")
            holds.update(dict.fromkeys(holdings))
        except DRIVER_ERRORS as error:  # a driver may raise anything
            holds[Holding(HoldingKind.UNSEEN, member.rid)] = None
            error_text = f"what is still active here is unknown: {format_fault(error)}"
            member.resource.context.error(error_text)
            if errors is not None and service is not None:
                errors.append(f"{service.path}: {member.rid}: {error_text}")
    staying = _standby_devices(service)
    return tuple(holding for holding in holds if holding not in staying)


def shared_mounts(service: Service | None, own: Collection[str]) -> tuple[tuple[str, str], ...]:
    """Return `dev` and `mnt` of the file systems that only the node with the service may mount."""
    holdings = file_holdings(service) if service is not None and service.of_group("fs") else ()
    mounts = []
    for member in _movable_resources(service):
        context = member.resource.context
        dev = str(member.resource.options.get("dev"))
        mnt = member.resource.options.get("mnt")
        if not mnt or Holding(HoldingKind.DEVICE, dev) not in holdings or "noaction" in member.tags:
            continue
        if len(context.nodes) > 1 and member.rid not in own:
            mounts.append((dev, str(mnt)))
    return tuple(mounts)


def _standby_devices(service: Service | None) -> list[Holding]:
    """Return the devices that a stop leaves in use; one device may have several btrfs subvolumes."""
    members = () if service is None else service.enabled
    staying = (member for member in members if member.group == "fs" and member.standby)
    return [Holding(HoldingKind.DEVICE, str(member.resource.options.get("dev"))) for member in staying]


def _undeclared(member: ServiceResource) -> tuple[Holding, ...]:
    """Return a holding for a resource that may start more than `holds` names."""
    overrides_holds = type(member.resource).holds is not Resource.holds
    has_command = member.group == "app" and member.resource.options.get("start") is not None
    if "noaction" in member.tags or member.group in ("hb", "sync"):
        return ()
    if isinstance(member.resource, ForeignResource):  # one holding stands for all the work of its agent
        return ()
    is_unseen_share = member.group == "share" and not (
        is_builtin(member.resource) and member.resource.holds()
    )
    if is_unseen_share or not (overrides_holds or has_command or is_builtin(member.resource)):
        return (Holding(HoldingKind.UNSEEN, member.rid),)
    is_script = has_command and "unit" not in member.resource.options
    return (Holding(HoldingKind.LAUNCHER, member.rid),) if is_script else ()


def managed_parts_of(service: Service | None) -> dict[str, ManagedParts]:
    """Return the managed units and containers of a service's applications, by rid."""
    by_rid = {}
    for member in _movable_resources(service):
        belongings = None if "noaction" in member.tags else member.resource.belongings
        if belongings is not None:
            by_rid[member.rid] = belongings
    return by_rid


def all_holdings(from_file: Sequence[Holding], applications: Iterable[ManagedParts]) -> tuple[Holding, ...]:
    """Complete the holdings of a file with those of its applications; mark them if a manager is silent."""
    holds = dict.fromkeys(from_file)
    applications = list(applications)
    try:
        declared: list[Holding] = []
        for app in applications:
            declared += app.holdings
        holds.update(dict.fromkeys(declared))
        unseen: list[Holding] = []
        for app in applications:
            unseen += app.unseen(holds.keys)
        holds.update(dict.fromkeys(unseen))
    except HbError:
        holds[UNKNOWN_HOLDING] = None
    return tuple(holds)


def run_limited(
    tasks: Mapping[str, Callable[[], T]], limit_s: float, waits_for_work: bool = False
) -> dict[str, T]:
    """Run tasks one after another, and return the results that are there in time; a file system may hang.

    With `waits_for_work`, the limit begins again as long as the tasks use the processor.
    """
    task_results: dict[str, T] = {}

    clock_ids: queue.SimpleQueue[int] = queue.SimpleQueue()

    def run_tasks() -> None:
        clock_ids.put(time.pthread_getcpuclockid(threading.get_ident()))
        for name, task in tasks.items():
            with contextlib.suppress(*DRIVER_ERRORS):  # a task that raises has no result
                task_results[name] = task()

    thread = threading.Thread(target=run_tasks, daemon=True)
    thread.start()
    clock_id = clock_ids.get()
    thread.join(_FIRST_WAIT_S if waits_for_work else limit_s)
    with contextlib.suppress(OSError):  # the thread's clock ends with it
        while waits_for_work and thread.is_alive():
            used_ns = time.clock_gettime_ns(clock_id)
            thread.join(limit_s)
            if time.clock_gettime_ns(clock_id) == used_ns:
                break
    return dict(task_results)


def service_holdings(service: Service) -> tuple[Holding, ...]:
    return all_holdings(file_holdings(service), managed_parts_of(service).values())


def complete_kill(service: Service) -> None:
    """End what the guardian's kill has left of a service; raises HbError."""
    for member in _movable_resources(service):
        if "noaction" not in member.tags:
            member.resource.complete_kill()


def protect(service: Service) -> None:
    """Keep other managers from starting or blocking the parts of a service that runs here."""
    for member in _movable_resources(service):
        with contextlib.suppress(*DRIVER_ERRORS):  # the resource's status reports a driver's error
            member.resource.protect()
