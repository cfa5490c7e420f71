"""Which services are still managed although their files are missing or wrong at the moment?

A file is edited or moved while its service runs. Until a valid file is back, the daemon keeps the state,
freeze and nodes that it knew; only a new start waits. A stopped service is forgotten if its file has been
gone for a while or disables it, or if an operator says so (`hbmgr reload --force`).

Pure. Runs in: configuration thread.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import AbstractSet, Callable, Dict, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb.agent_wording import TO_REMOVE
from opensvc_hb.core.config import Service

# A stopped service is forgotten this long after its file has gone; moving files about takes less.
FORGET_S = 60.0

DISABLED = "its file disables it, or its heartbeat: nobody takes it over"
_TOLD = "to take it as it stands there: hbmgr reload --force"


@dataclass(frozen=True)
class Files:
    """What is known of the services' files besides the services that they declare."""

    # given a svcname, returns the first error in its file, or ""
    error_of: Callable[[str], str]
    exists: Callable[[str], bool]  # tells whether a service has a file, or a line of the services file
    # services whose files say that the heartbeat does not drive them
    disabled: AbstractSet[str] = frozenset()
    nodes: Tuple[str, ...] = ()  # the cluster's nodes; () skips the check of a service's nodes


@dataclass(frozen=True)
class KeptServices:
    """The services that are managed."""

    services: Tuple[Service, ...]
    problems: Tuple[str, ...] = ()  # one line for each service that is kept unlike its file declares it
    # by hb name: since when the service's file is missing, in clock seconds
    gone: Mapping[str, float] = field(default_factory=dict)


def keep(
    before: Mapping[str, Service],
    declared: Sequence[Service],
    files: Files,
    now: float,
    gone: Mapping[str, float] = MappingProxyType({}),
    forget_s: Callable[[str], float] = lambda _name: math.inf,
) -> KeptServices:
    """Merge the currently managed services with those that the files declare now."""
    # `forget_s`: how long after its file is gone a service is forgotten; infinite if it may run here.
    by_svcname = {service.svcname: service for service in before.values()}
    services: Dict[str, Service] = {}
    problems: List[str] = []
    for service in declared:
        known = by_svcname.get(service.svcname)
        if known is not None:
            service = _joined(known, service, files.nodes, problems)  # noqa: PLW2901  # the same service
        holder = before.get(service.name)
        if holder is not None and holder.svcname != service.svcname and files.exists(holder.svcname):
            continue  # two files claim one hb name: the existing service keeps it
        services[service.name] = service
    since: Dict[str, float] = {}
    for name, known in before.items():
        if name in services:
            continue
        if known.svcname in files.disabled:
            if forget_s(name) == math.inf:
                since[name] = now
                services[name] = replace(known, obstacle=f"{known.svcname}: {DISABLED}", is_disabled=True)
            continue
        why = _why_absent(known, files)
        if why is None:
            since[name] = gone.get(name, now)
            if now - since[name] >= forget_s(name):
                del since[name]
                continue
            why = "its file is gone: put it back"
        # a service that is forgotten while it runs has no lease, so another node would start it too
        way_out = _TOLD if forget_s(name) < math.inf else f"{TO_REMOVE} hbmgr off {name}"
        problems.append(
            f"{known.svcname}: {why}; until then it stays as it was, and is not started; {way_out}"
        )
        services[name] = replace(known, obstacle=f"{known.svcname}: {why}")
    return KeptServices(tuple(services.values()), tuple(problems), since)


def _joined(known: Service, service: Service, cluster: Sequence[str], problems: List[str]) -> Service:
    """Return a service as now declared, but keep its old name and nodes if a change is unsafe."""
    if known.name != service.name:
        what = f"its name in the heartbeat is {service.name} now, and stays {known.name}"
        problems.append(f"{service.svcname}: {what}; {_TOLD}")
        service = replace(service, name=known.name)
    strange = [node for node in service.nodes if cluster and node not in cluster]
    missing = [node for node in known.nodes if node not in service.nodes]
    if strange:
        what = f"{', '.join(strange)} not in /etc/opensvc/hb/nodes: it stays on {', '.join(known.nodes)}"
        problems.append(f"{service.svcname}: DEFAULT.nodes: {what}")
    elif missing:
        what = f"DEFAULT.nodes has no {', '.join(missing)} any more, which may run it: it stays its node"
        problems.append(f"{service.svcname}: {what}; {_TOLD}")
    if strange or missing:
        service = replace(service, nodes=known.nodes)
    if service.obstacle and not (service.fences or service.reserves or service.replicates):
        # a broken file cannot declare these, so keep the known values
        service = replace(service, fences=known.fences, reserves=known.reserves, replicates=known.replicates)
    return service


def _why_absent(known: Service, files: Files) -> Optional[str]:
    """Return why a service is not declared any more; None when its file is gone."""
    if not files.exists(known.svcname):
        return None
    error = files.error_of(known.svcname)
    lost = "its file does not give it to the heartbeat any more: fix its nodes, or [hb#N]"
    return f"fix its file ({error})" if error else lost
