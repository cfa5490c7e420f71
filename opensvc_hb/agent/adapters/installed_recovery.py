"""What does a recovery need that an installed agent lacks? The kernel's causes, and a short stop.

An agent calls an address without a link up, and waits for a program as long as its stop script does.
Runs in: a worker of the runner.
"""

from __future__ import annotations

import threading
from typing import Any, Callable

from opensvc_hb.agent.resource import UNREACHED, Cause, Resource
from opensvc_hb.agent.service.foreign_holdings import ExternalUse
from opensvc_hb.agent.service.model import Service
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.kernel_files import bytes_of
from opensvc_hb.linux.network.addresses import read_network
from opensvc_hb.linux.network.uplinks import NO_LINK_TEXT, has_uplink
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.process.terminate import end_after
from opensvc_hb.linux.tracking.process_tags import started_by

KILL_AGAIN_S = 5.0  # a stop command that begins after the first kill may hang too

FindProcesses = Callable[[], list[Process]]


def add_causes(status_document: dict[str, Any], service: Service) -> None:
    """Mark each address without a link, and each file system that the kernel has given up, as down."""
    for member in service.enabled:
        entry = status_document["resources"].get(
            member.rid.partition("/")[0]
        )  # a volume stands for its parts
        if entry is None:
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


def declared_processes(service: Service, use: ExternalUse, runtime: str, rid: str = "") -> list[Process]:
    """Return the processes of all applications of a service, or of the one that `rid` names."""
    chosen = {name: app for name, app in use.applications.items() if rid in ("", name)}
    processes = []
    for app in chosen.values():
        if not app.unseen(lambda: use.holdings):  # only the application's own stop ends untracked work
            processes += app.processes()
    # Our tag does not name the resource. Only agent 2.1 does, in the environment.
    marks = {f"OPENSVC_RID={name}".encode() for name in chosen}
    scripts = {name for name, app in use.applications.items() if not app.units}
    others = [member for member in service.of_group("app", "container") if member.rid not in use.applications]
    has_triggers = any(member.triggers for member in service.members)
    owns_all = bool(scripts) and scripts <= chosen.keys() and not others and not (rid and has_triggers)
    for process in started_by(runtime, service.name):
        if owns_all or not marks.isdisjoint(bytes_of(f"/proc/{process.pid}/environ").split(b"\0")):
            processes.append(process)
    return processes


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
