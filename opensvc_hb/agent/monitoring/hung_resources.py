"""Which resource runs a server that hangs? If its section asks for a restart, its status becomes down.

The daemon finds the hang (`linux/hangs/record`), and its resource monitor does the rest.
Runs in: a worker of the daemon's runner.
"""

from __future__ import annotations

import contextlib
from typing import Any, Mapping, Sequence

from opensvc_hb.agent.resource import Resource, Status
from opensvc_hb.agent.run_tool import run
from opensvc_hb.agent.service.model import Service
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.declared import Containers
from opensvc_hb.linux.hangs.record import RESTART_TAG, read_hangs
from opensvc_hb.linux.managers.unit_groups import processes_of, units_of
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.tracking.process_tags import started_by
from opensvc_hb.node.ownership import CONTAINER_KINDS, Holding
from opensvc_hb.node.paths import Root


def mark_hung_resources(document: Mapping[str, Any], root: Root, service: Service) -> None:
    """Change the status document of a service."""
    for hang in read_hangs(str(root.run), service.name):
        try:
            rids = _rids_to_restart(service, hang.server)
        except HbError:
            continue  # the status reports a bad file or a silent manager, and the hang stays an alarm
        for rid in rids:
            resource = document["resources"].get(rid, {})
            is_watched = resource.get("monitor") or rid in document.get("restarted", ())
            if is_watched:
                problem = f"it hangs: process {hang.server.pid} accepts no client on port {hang.port}"
                resource.update(status=Status.DOWN.text, log=f"warn: {problem}\n{resource.get('log', '')}")
                with contextlib.suppress(ValueError):  # a check that asks the server hangs with it
                    document.get("unknown", []).remove(rid)


def _rids_to_restart(service: Service, server: Process) -> list[str]:
    members = [member for member in service.enabled if RESTART_TAG in member.tags]
    return [member.rid for member in members if _is_run_by(server, member.resource)]


def _is_run_by(server: Process, resource: Resource) -> bool:
    context = resource.context
    if resource.group == "app" and server in started_by(context.runtime, context.svcname, resource.rid):
        return True
    declared = resource.belongings.holdings if resource.belongings is not None else ()
    return _is_part_of(server, (*resource.holds(), *declared)) or server in resource.private_processes()


def _is_part_of(server: Process, holdings: Sequence[Holding]) -> bool:
    """Tell whether one of these units or containers has a process; raises ActionError."""
    if any(server in processes_of(unit) for unit in units_of(holdings)):
        return True
    containers = [holding for holding in holdings if holding.kind in CONTAINER_KINDS]
    return server in Containers(containers, run).processes()
