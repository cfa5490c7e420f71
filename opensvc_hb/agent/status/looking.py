"""What does the daemon want to know of a service, now and then? Its status, and what a start would lack.

Runs in: a worker of the daemon's runner.
"""

from __future__ import annotations

import contextlib
import time
from typing import Any, Dict

from opensvc_hb.agent.drivers import FAULTS
from opensvc_hb.agent.holdings import all_holds_of, protect
from opensvc_hb.agent.loader import Loader
from opensvc_hb.agent.resource import Status
from opensvc_hb.agent.resource_monitor import is_in_hand, restarted_members
from opensvc_hb.agent.service_file.service import Service
from opensvc_hb.agent.status.document import status_document
from opensvc_hb.agent.status.evaluate import evaluate
from opensvc_hb.agent.status.probe_threads import answer_in_threads
from opensvc_hb.linux.started_mark import is_marked
from opensvc_hb.ownership import compared


def look_at(loader: Loader, svcname: str) -> Dict[str, Any]:
    """Return the status document of a service, with `in_hand` and `lacks`; raises HbError."""
    began_s = time.time()  # taken before the file is read, so a later edit outdates the document
    root = loader.root
    service = (loader.running if is_marked(root, svcname) else loader.service)(svcname)
    in_hand = is_in_hand(root, svcname)
    if not in_hand and is_marked(root, svcname):
        protect(service)
    status = evaluate(loader, service, ask=answer_in_threads)
    in_hand = in_hand or is_in_hand(root, svcname)
    document = {**status_document(status, began_s), "in_hand": in_hand, **for_daemon(service)}
    if not in_hand and status.totals.avail not in (Status.UP, Status.WARN):
        document["lacks"] = _lacks(loader, service)
    elif not in_hand and is_marked(root, svcname):
        _remind(loader, service)
    return document


def for_daemon(service: Service) -> Dict[str, Any]:
    """Return what a status document tells the daemon of the service's holdings, if the managers answer."""
    with contextlib.suppress(*FAULTS):  # a driver's error; the status reports a silent manager
        restarted = [member.rid for member in restarted_members(service)]
        return {"holds": compared(all_holds_of(service)), "restarted": restarted}
    return {}


def _remind(loader: Loader, service: Service) -> None:
    for member in service.members:
        try:
            if not member.disable:
                member.resource.remind()
        except FAULTS as error:  # a driver may raise anything
            loader.log(service.name).trace(f"{member.rid}: {type(error).__name__}: {error}")


def _lacks(loader: Loader, service: Service) -> str:
    for member in service.members:
        if member.disable or member.optional or member.group in ("hb", "sync"):
            continue
        try:
            missing = member.resource.lacks()
        except FAULTS as error:  # a driver may raise anything
            loader.log(service.name).trace(f"{member.rid}: {type(error).__name__}: {error}")
            continue
        if missing:
            return f"{member.rid}: {missing}"
    return ""
