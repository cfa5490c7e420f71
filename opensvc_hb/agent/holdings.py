"""What does a service hold while it runs? Its sections say so, and the managers that these sections name.

The daemon passes the result on to the guardian. Changes nothing, except in `protect`.
"""

from __future__ import annotations

import contextlib
import threading
from typing import Callable, Dict, Iterable, List, Mapping, Optional, Sequence, Tuple, TypeVar

from opensvc_hb.agent.drivers import FAULTS, call_site_code, fault_text, is_ours
from opensvc_hb.agent.resource import Resource
from opensvc_hb.agent.service_file.service import Service, ServiceResource
from opensvc_hb.errors import HbError
from opensvc_hb.linux.belongings import Belongings
from opensvc_hb.ownership import NOT_LOOKED_UP, Holding, HoldingKind

T = TypeVar("T")
# Time limits for the lookups of all services. The short one is for a starting daemon, which must renew its
# lease soon; the daemon repeats the lookup when a status shows that something is missing.
LOOK_UP_S, LOOK_UP_AT_ONCE_S = 30.0, 1.5


def _own_members(service: Optional[Service]) -> List[ServiceResource]:
    members = service.members if service is not None else ()
    return [member for member in members if not member.disable and not member.standby]


def holds_of(service: Optional[Service], wrong: Optional[List[str]] = None) -> Tuple[Holding, ...]:
    """Return the holdings that a service's sections declare, without any query; append to `errors`."""
    held: Dict[Holding, None] = {}
    for member in _own_members(service):
        held.update(dict.fromkeys(_undeclared(member)))
        try:
            things = call_site_code(type(member.resource).__module__, member.resource.holds)
            if not all(isinstance(thing, Holding) for thing in things):
                raise TypeError(f"holds() returns {things!r}, and not Holdings")
            held.update(dict.fromkeys(things))
        except FAULTS as error:  # a driver may raise anything
            held[Holding(HoldingKind.UNSEEN, member.rid)] = None
            text = f"what is still active here is unknown: {fault_text(error)}"
            member.resource.context.error(text)
            if wrong is not None and service is not None:
                wrong.append(f"{service.path}: {member.rid}: {text}")
    return tuple(held)


def _undeclared(member: ServiceResource) -> Tuple[Holding, ...]:
    """Return a holding for a resource that may start more than `holds` names."""
    declares = type(member.resource).holds is not Resource.holds
    is_called = member.group == "app" and member.resource.options.get("start") is not None
    if "noaction" in member.tags or member.group in ("hb", "sync"):
        return ()
    if member.group == "share" or not (declares or is_called or is_ours(member.resource)):
        return (Holding(HoldingKind.UNSEEN, member.rid),)
    is_script = is_called and "unit" not in member.resource.options
    return (Holding(HoldingKind.LAUNCHER, member.rid),) if is_script else ()


def belongings_of(service: Optional[Service]) -> Dict[str, Belongings]:
    """Return the belongings of a service's applications, by rid."""
    members = (member for member in _own_members(service) if "noaction" not in member.tags)
    return {member.rid: found for member in members if (found := member.resource.belongings) is not None}


def looked_up(in_file: Sequence[Holding], applications: Iterable[Belongings]) -> Tuple[Holding, ...]:
    """Complete the holdings of a file with those of its applications; mark them if a manager is silent."""
    held = dict.fromkeys(in_file)
    applications = list(applications)
    try:
        held.update(dict.fromkeys(thing for each in applications for thing in each.holdings))
        held.update(dict.fromkeys([thing for each in applications for thing in each.unseen(held.keys)]))
    except HbError:
        held[NOT_LOOKED_UP] = None
    return tuple(held)


def within_limit(tasks: Mapping[str, Callable[[], T]], limit_s: float) -> Dict[str, T]:
    """Run tasks one after another, and return the results that are there in time; a file system may hang."""
    results: Dict[str, T] = {}

    def work() -> None:
        for name, task in tasks.items():
            with contextlib.suppress(*FAULTS):  # a driver's error: this task has no result
                results[name] = task()

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    thread.join(limit_s)
    return dict(results)


def all_holds_of(service: Service) -> Tuple[Holding, ...]:
    return looked_up(holds_of(service), belongings_of(service).values())


def protect(service: Service) -> None:
    """Keep other managers from starting or blocking the parts of a service that runs here."""
    for member in _own_members(service):
        with contextlib.suppress(*FAULTS):  # a driver's error: the status reports the problem
            member.resource.protect()
