"""Which services of this node does the heartbeat drive, and what is wrong with their files?

Called by `adapter`, for the daemon. Starts nothing.
"""

from __future__ import annotations

import contextlib
import functools
from dataclasses import replace
from typing import Dict, Iterator, List, Mapping, Optional, Sequence, Tuple

from opensvc_hb import service_history
from opensvc_hb.agent.declared import (
    Declaration,
    Declarations,
    declared,
    file_mark,
    is_disabled,
    limit_s,
    written_at,
)
from opensvc_hb.agent.drivers import FAULTS, fault_text
from opensvc_hb.agent.holdings import LOOK_UP_S, belongings_of, holds_of, looked_up, within_limit
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.resource_monitor import monitoring_of
from opensvc_hb.agent.service_file.clashes import (
    Claimant,
    Clash,
    SoleUse,
    claimant,
    clashes,
    container_claims,
    may_clash,
)
from opensvc_hb.agent.service_file.names import list_services, second_files, service_file
from opensvc_hb.agent.service_file.reading import ResolvedConfig
from opensvc_hb.agent.service_file.service import Service, asks_ahead, replicated_by, with_former
from opensvc_hb.errors import HbError
from opensvc_hb.ini import Configuration
from opensvc_hb.linux.started_mark import is_marked
from opensvc_hb.linux.unit_graph import UnitGraph
from opensvc_hb.ownership import NOT_LOOKED_UP
from opensvc_hb.service_history import ALONE, NEVER_RAN, Ran, Standing


def declare(loader: Loader, look_up_s: float = LOOK_UP_S) -> Declarations:
    """Return the services with an enabled hb resource of type OpenHA that list this node."""
    found: Dict[str, Declaration] = {}
    errors = [str(error) for error in loader.node_configuration.wrong]
    claimants: Dict[str, Claimant] = {}
    others: List[ResolvedConfig] = []
    disabled: List[str] = []
    built: Dict[str, Tuple[ResolvedConfig, Service]] = {}
    ran = service_history.read(loader.root)
    svcnames = list_services(loader.root)
    errors.extend(map(str, second_files(loader.root, svcnames)))
    for svcname in svcnames:
        try:
            reading = loader.reading(svcname)
            declaration = declared(reading)
        except HbError as error:
            errors.extend(error.each_line())
            continue
        except FAULTS as error:  # a bad file must not hide the other services
            errors.append(f"{service_file(loader.root, svcname)}: cannot be read: {fault_text(error)}")
            continue
        if declaration is None:
            errors.extend(_strange_heartbeat(loader, reading))
            others.append(reading)
            disabled.extend([svcname] if is_disabled(reading) else [])
            continue
        judged = loader.judge(reading.svcname, reading.file)
        service, wrong = judged.service, [str(error) for error in judged.errors]
        standing = _standing(ran, declaration)
        try:
            claims = claimant(reading.file, svcname, service, declaration.name, standing)
            found[svcname] = _with_resources(declaration, service, wrong)
            built.update({svcname: (reading, service)} if service is not None else {})
        except FAULTS as error:  # a driver may raise anything
            wrong.insert(0, f"{reading.file.path}: its drivers fail: {fault_text(error)}")
            claims = claimant(reading.file, svcname, None, declaration.name, standing)
            found[svcname] = _with_resources(declaration, None, wrong)
        claimants[svcname] = claims
        errors.extend(wrong)
    for svcname, (one, more) in _with_belongings(loader, found, built, look_up_s).items():
        found[svcname] = one
        claimants[svcname] = claimants[svcname]._replace(claims=(*claimants[svcname].claims, *more))
    # A service outside the heartbeat may use the same address, disk or name as a heartbeat service.
    wanted = [claim for each in claimants.values() for claim in each.claims]
    outside = [each for reading in others for each in _claimant_of(loader, reading, wanted, None, ran)]
    for clash in clashes([*claimants.values(), *outside]):
        errors.append(clash.text)
        for svcname in clash.refused:
            if svcname in found and not found[svcname].obstacle:
                found[svcname] = replace(found[svcname], obstacle=clash.text)
    # an error in node.conf comes up for every service: report it once
    declarations = _one_for_each_name(loader, found, ran)
    return Declarations(declarations, tuple(dict.fromkeys(errors)), tuple(disabled))


def _with_resources(declaration: Declaration, service: Optional[Service], wrong: List[str]) -> Declaration:
    """Add the resources' holdings and monitoring to a declaration; `wrong` collects their errors."""
    obstacle = "" if service is not None else wrong[0] if wrong else "its file cannot be read"
    return replace(
        declaration,
        holds=holds_of(service, wrong=wrong),
        monitoring=monitoring_of(service),
        obstacle=obstacle,
        fences=service.fences if service is not None else (),
        reserves=service is not None and bool(service.reservations),
        replicates=replicated_by(service),
        asks_ahead=asks_ahead(service),
    )


def _with_belongings(
    loader: Loader,
    found: Mapping[str, Declaration],
    built: Mapping[str, Tuple[ResolvedConfig, Service]],
    limit_s: float,
) -> Dict[str, Tuple[Declaration, Tuple[SoleUse, ...]]]:
    """Add what the managers report to the declarations, and return the claims on containers with each."""
    applications = [each for _, service in built.values() for each in belongings_of(service).values()]
    units = dict.fromkeys(unit for each in applications for unit in each.units)
    graph = UnitGraph(loader.run, units)
    for each in applications:
        each.graph = graph

    def look_up(svcname: str) -> Tuple[Declaration, Tuple[SoleUse, ...]]:
        one, (reading, service) = found[svcname], built[svcname]
        if belongings_of(service):
            graph.fetch(units)  # one call for all services
        started = loader.started_otherwise(svcname)  # resources removed from the file are still running
        running = service if started is None else with_former(service, started)
        in_file = one.holds if started is None else holds_of(running)
        holds = looked_up(in_file, belongings_of(running).values())
        completed = replace(one, holds=holds, monitoring=monitoring_of(service, asks=True))
        return completed, tuple(container_claims(reading.file, service))

    late = {name: (replace(found[name], holds=(*found[name].holds, NOT_LOOKED_UP)), ()) for name in built}
    return {**late, **within_limit({name: functools.partial(look_up, name) for name in built}, limit_s)}


def _standing(ran: Mapping[str, Ran], one: Declaration) -> Standing:
    return ran[one.name].standing(one.svcname, one.file) if one.name in ran else NEVER_RAN


def _one_for_each_name(
    loader: Loader, found: Mapping[str, Declaration], ran: Mapping[str, Ran]
) -> Tuple[Declaration, ...]:
    """Keep one service per heartbeat name, preferring the one that has run, or may be running, here."""
    by_name: Dict[str, Declaration] = {}
    for one in found.values():
        known = by_name.setdefault(one.name, one)
        if known is not one:
            by_name[one.name] = max(
                sorted((known, one), key=lambda d: d.svcname),
                key=lambda d: (_standing(ran, d), is_marked(loader.root, d.svcname), d.svcname == d.name),
            )
    return tuple(by_name.values())


def _claimant_of(
    loader: Loader,
    reading: ResolvedConfig,
    wanted: Sequence[SoleUse],
    part: Optional[Declaration],
    ran: Mapping[str, Ran],
) -> Iterator[Claimant]:
    """Yield a service's claims if its file may use one of the `wanted` values on this node."""
    file = reading.file
    values = [entry.value for section in file.sections for entry in file.entries(section)]
    if reading.node not in reading.nodes or not may_clash(values, wanted):
        return
    judged = loader.judge(reading.svcname, reading.file)
    if judged.service is not None:
        yield _claimant(reading, judged.service, part, ran)


def _claimant(
    reading: ResolvedConfig, service: Service, part: Optional[Declaration], ran: Mapping[str, Ran]
) -> Claimant:
    if part is None:
        alone = ran.get(f"{ALONE}{reading.svcname}")
        standing = NEVER_RAN if alone is None else alone.standing(reading.svcname, file_mark(reading))
    else:
        standing = _standing(ran, part)
    found = claimant(reading.file, reading.svcname, service, part.name if part else None, standing)
    with contextlib.suppress(HbError):  # the daemon finds a container conflict once systemd answers
        return found._replace(claims=(*found.claims, *container_claims(reading.file, service)))
    return found


def clash_of(loader: Loader, service: Service, file: Optional[Configuration] = None) -> str:
    """Return how a service conflicts with another one here, "" if it does not; `file`: if it is new."""
    clash = _clash_of(loader, service, file)
    return "" if clash is None else clash.text


def is_copy(loader: Loader, service: Service) -> bool:
    """Tell whether this service duplicates the resources of another one that takes precedence here."""
    clash = _clash_of(loader, service)
    return clash is not None and clash.is_copy and clash.refused == (service.name,)


def _clash_of(loader: Loader, service: Service, file: Optional[Configuration] = None) -> Optional[Clash]:
    file = file or loader.file(service.name)
    reading = ResolvedConfig(file, service.name, loader.node, loader.cluster_nodes)
    ran = service_history.read(loader.root)
    claimants = [_claimant(reading, service, declared(reading), ran)]
    wanted = claimants[0].claims
    for svcname in list_services(loader.root):
        if svcname == service.name:
            continue
        try:
            reading = loader.reading(svcname)
            part = declared(reading)
        except HbError:
            continue  # a service with an unreadable file cannot be started
        claimants.extend(_claimant_of(loader, reading, wanted, part, ran))
    return next((clash for clash in clashes(claimants) if service.name in clash.refused), None)


def declare_as(loader: Loader, svcname: str, name: str, nodes: Tuple[str, ...]) -> Declaration:
    """Return the declaration of a service whose name and nodes are in the `services` file, not in its own."""
    reading = loader.reading(svcname)
    service = loader.judge(reading.svcname, reading.file).service
    return Declaration(
        name,
        svcname,
        nodes,
        limit_s(reading, "start_timeout"),
        limit_s(reading, "stop_timeout"),
        monitoring_of(service),
        holds=looked_up(holds_of(service), belongings_of(service).values()),
        file=file_mark(reading),
        file_at=written_at(reading),
        reserves=service is not None and bool(service.reservations),
        replicates=replicated_by(service),
        asks_ahead=asks_ahead(service),
    )


def _strange_heartbeat(loader: Loader, reading: ResolvedConfig) -> List[str]:
    """Return the errors of an invalid file that lists this node and has an inactive hb section."""
    if not any(section.partition("#")[0] == "hb" for section in reading.file.sections):
        return []
    judged = loader.judge(reading.svcname, reading.file)
    wrong = [str(error) for error in judged.errors]
    # if the file is valid, or is for other nodes, its inactive hb section is intended
    return wrong if judged.service is None and reading.node in (*reading.nodes, *reading.drpnodes) else []
