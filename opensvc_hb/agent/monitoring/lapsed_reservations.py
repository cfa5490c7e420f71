"""Reserves the disks of a running service again, after the array has forgotten them or this node's login.

A reservation that the file has gained since the start is left to `hbmgr protect`: a node whose file lacks the
line could not take the disk over.

It also releases the disks of a stopped service, once they need not lock a silent node out. That includes a
service that the guardian has ended.

Runs in: a worker of the daemon's runner, around a status.
"""

from typing import Any

from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.status.leftovers import probe_leftovers
from opensvc_hb.agent.support.lock import service_lock
from opensvc_hb.core.model.states import Avail
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.errors import HbError


def keep_reservations(service: Service, limit_s: float) -> None:
    """If the guardian has left only the reservations of a service, let them count as stopped."""
    reservations: list[Any] = [member.resource for member in service.reservations]
    others = tuple(member for member in service.members if member.resource not in reservations)
    if reservations and probe_leftovers(service._replace(members=others), limit_s).avail is Avail.DOWN:
        for reservation in reservations:
            reservation.keep()


def end_lockouts(loader: Loader, service: Service) -> None:
    reservations: list[Any] = [member.resource for member in service.reservations]
    try:
        for reservation in reservations:
            if reservation.is_lockout_over:
                with service_lock(loader.root, service.name, 0.0, "prstop"):
                    if reservation.is_lockout_over:  # a start may have come in between
                        reservation.end_lockout()
    except HbError as error:  # the next status tries again
        loader.log(service.name).warning(str(error))


def restore_reservations(loader: Loader, service: Service, status: ServiceStatus) -> bool:
    """Restore what the last status has found lapsed; tell whether the status is outdated now."""
    reservations: list[Any] = [member.resource for member in service.reservations]
    down_rids = {resource.rid for resource in status.resources if resource.is_down}
    # A person may have stopped a disk together with its reservation.
    lapsed = [each for each in reservations if each.has_lapsed and each.guarded_resource.rid not in down_rids]
    if not lapsed:
        return False
    started_rids = {member.rid for member in (loader.started_version(service.name) or service).reservations}
    lines: list[str] = []
    try:
        for reservation in lapsed:
            if reservation.rid in started_rids:
                with service_lock(loader.root, service.name, 0.0, "prstart"):  # a stop must leave no key
                    lines += reservation.restore()
    except HbError as error:  # the next status tries again
        loader.log(service.name).warning(str(error))
    if lines:
        loader.ask_daemon({"request": "reserved", "service": service.name, "reason": "; ".join(lines)})
    return bool(lines)
