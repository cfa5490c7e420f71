"""What does an installed agent lack for a recovery or a stop? The kernel's causes, and an end of everything.

An agent calls an address without a link up, waits for a program as long as its stop script does, and leaves
what that script or the service's file has forgotten.
Runs in: a worker of the runner.
"""

from __future__ import annotations

import contextlib
import threading
from typing import Any, Callable, Iterable, Sequence

from opensvc_hb.agent.adapters.installed_programs import AgentProgram
from opensvc_hb.agent.resource import UNREACHED, Cause, Resource
from opensvc_hb.agent.service.holdings import service_holdings
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.agent.service.order import STOP_ORDER
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.network.addresses import read_network
from opensvc_hb.linux.network.uplinks import NO_LINK_TEXT, has_uplink
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.process.terminate import end_after
from opensvc_hb.linux.tracking.holdings import NodeHoldings
from opensvc_hb.node.ownership import HoldingKind

KILL_AGAIN_S = 5.0  # a stop command that begins after the first kill may hang too

FindProcesses = Callable[[], list[Process]]


def add_causes(status_document: dict[str, Any], service: Service) -> None:
    """Mark each address without a link, and each file system that the kernel has given up, as down."""
    for member in service.enabled:
        entry = status_document["resources"].get(
            member.rid.partition("/")[0]
        )  # a volume stands for its parts
        if entry is None or member.removed:
            continue
        _probe(member.resource)
        if member.resource.cause is not None:
            entry["status"] = "down"
            entry["cause"] = member.resource.cause.value
            entry["log"] = f"warn: {member.resource.messages[0]}\n{entry['log']}"


def _probe(resource: Resource) -> None:
    if resource.type_name == "fs" and resource.options.get("dev"):
        resource.status()
    elif resource.type_name == "ip":
        # Our driver's status needs its own record of the start, so only the link is read.
        name = resource.options["ipdev"]
        if not has_uplink(read_network().interface(name)):
            resource.cause = Cause.NO_LINK
            resource.say(f"{UNREACHED}interface {name} {NO_LINK_TEXT}")


def declared_processes(service: Service, rid: str = "") -> list[Process]:
    """Return the processes of all applications of a service, or of the one that `rid` names."""
    holdings = service_holdings(service)
    processes: list[Process] = []
    for program in applications(service.enabled, rid):
        belongings = program.belongings
        # Only the application's own stop ends untracked work.
        if belongings is not None and not belongings.unseen(lambda: holdings):
            processes += belongings.processes()
        processes += program.processes()
        processes += program.private_processes()
    return processes


def applications(members: Iterable[ServiceResource], rid: str = "") -> list[AgentProgram]:
    """Return the applications that move with their service, or the one that `rid` names."""
    resources = [member.resource for member in members if not member.standby and rid in ("", member.rid)]
    return [
        resource for resource in resources if isinstance(resource, AgentProgram) and resource.is_application
    ]


def removed_resources(service: Service) -> list[ServiceResource]:
    """Return what was started, and is no longer in the file, in the order of a stop."""
    removed = [member for member in reversed(service.enabled) if member.removed and not member.standby]
    return sorted(
        removed, key=lambda member: STOP_ORDER.index(member.group) if member.group in STOP_ORDER else 0
    )


def half_released(service: Service) -> list[ServiceResource]:
    """Return the file systems that the agent has unmounted, but a bind mount or a namespace still has."""
    members = []
    for member in reversed(service.of_group("fs")):
        if member.disable or member.standby:
            continue
        places = [holding for holding in member.resource.holds() if holding.kind is HoldingKind.MOUNT_POINT]
        with contextlib.suppress(HbError):  # the proof of the stop reports what is unknown
            if places and not NodeHoldings().still_held(places) and member.resource.held():
                members.append(member)
    return members


def stop_removed_programs(removed: Sequence[ServiceResource], stop_by: float) -> None:
    """Stop the applications and containers among these resources, while their storage is still there."""
    programs = applications(removed)
    for program in programs:
        program.stop_by = stop_by
        try:
            program.call_stop()
        except HbError as error:  # its processes are ended next, and the proof of the stop decides
            program.context.warning(str(error))
    stop_each([*programs, *(member.resource for member in removed if member.group == "container")], stop_by)


def stop_each(resources: Iterable[Resource], stop_by: float) -> bool:
    """Stop resources without the agent, and log each failure; tell whether all stops have succeeded."""
    has_succeeded = True
    for resource in resources:
        resource.stop_by = stop_by
        try:
            resource.stop()
        except (HbError, OSError) as error:
            resource.context.error(str(error))
            has_succeeded = False
    return has_succeeded


def stop_within(grace_s: float, stop: Callable[[], int], find: FindProcesses, log: ServiceLog) -> int:
    """Run a stop and return its exit status; kill the processes that `find` returns after `grace_s`."""
    kill_at = boottime() + grace_s
    has_returned = threading.Event()

    def kill_while_stop_hangs() -> None:
        wait_s = grace_s
        while not has_returned.wait(wait_s):
            wait_s = KILL_AGAIN_S
            _kill_at(kill_at, find, log)

    thread = threading.Thread(target=kill_while_stop_hangs)
    thread.start()
    try:
        return stop()
    finally:
        has_returned.set()
        thread.join()
        _kill_at(kill_at, find, log)  # an agent skips the stop of a hung program whose check says down


def _kill_at(deadline: float, find: FindProcesses, log: ServiceLog) -> None:
    try:
        end_after(find, 0.0, max(0.0, deadline - boottime()), log.warning)
    except (HbError, OSError) as error:
        log.warning(f"the programs to kill are unknown: {error}")
