"""Decides what a failing `check`, `status` or HEALTHCHECK means for a program that still runs.

The drivers and docker report the failure, and `linux/hangs/checked_program` judges it. If the kernel does not
show what the program does, the check alone decides. Runs in: a worker of the daemon's runner.
"""

import contextlib
from collections.abc import Iterator, Mapping, Sequence

from opensvc_hb.agent.monitoring.hung_resources import container_holdings, resource_processes
from opensvc_hb.agent.resource import Resource, Status
from opensvc_hb.agent.service.model import Service, ServiceResource
from opensvc_hb.core.model.status import ServiceStatus
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers import declared
from opensvc_hb.linux.containers.declared import SYSTEM_SOCKET, includes, is_one_off, running_for_s
from opensvc_hb.linux.containers.docker_engine import Container, Engine
from opensvc_hb.linux.hangs.check_record import CheckFailure, CheckRecord
from opensvc_hb.linux.hangs.checked_program import CheckedProgram
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.tracking.ended_programs import LaunchRecord, is_script_at_work

START_FACTOR = 20.0  # a program that is starting gets this multiple of its `ready_timeout`
BY_HAND_TEXT = "somebody is stopping or starting it"


def start_limit_s(member: ServiceResource) -> float:
    """Return how long after its start a resource that is down now may take to be up."""
    try:
        program = _checked_program(member.resource)
        is_starting = program is not None and program.is_starting(member.ready_limit_s)
    except (HbError, OSError):
        is_starting = False
    return _longest_start_s(member) if is_starting else member.ready_limit_s


def with_excuses(status: ServiceStatus, service: Service) -> ServiceStatus:
    """In the status of a running service, make each program unknown whose failing check has an excuse."""
    for member in service.of_group("app", "container"):
        found = status.resource(member.rid)
        if found is None or found.status is not Status.DOWN:
            continue
        try:
            excuse = _excuse_of(member)
        except (HbError, OSError):
            continue
        if excuse is not None:
            failure, *others = found.messages or ["its check fails"]
            messages = (f"{failure}; but {excuse}", *others)
            status = status.with_resources([found._replace(status=Status.UNKNOWN, messages=messages)])
    return status


def _excuse_of(member: ServiceResource) -> str | None:
    resource = member.resource
    script = dict(resource.programs()).get("script") if member.group == "app" else None
    if script is not None and _is_restarted_by_hand(resource, script):
        return BY_HAND_TEXT
    program = _checked_program(resource)
    condition = program and program.excuse(_longest_start_s(member))
    return condition.value if condition else None


def _is_restarted_by_hand(resource: Resource, script: str) -> bool:
    """The new program is sought last, because the script may have ended since the status."""
    processes = resource_processes(resource)
    if is_script_at_work(script, processes):
        return True
    record = LaunchRecord(resource.context.runtime, resource.context.svcname, resource.rid)
    return not processes and resource.check_failure is None and record.is_replaced()


def with_unhealthy_containers(status: ServiceStatus, service: Service) -> ServiceStatus:
    """Make a resource down if a container has failed by its HEALTHCHECK; an excused one is an alarm."""
    for member in service.of_group("app", "container"):
        found = status.resource(member.rid)
        if found is None or member.disable:
            continue
        with contextlib.suppress(HbError):  # the status reports a silent manager
            for container, excuse in _unhealthy_containers(member.resource):
                problem = f"the container {container.name} is unhealthy"
                if excuse is None and member.ends_hangs and found.is_watched:
                    found = found.because(Status.DOWN, problem)
                else:
                    problem += "" if excuse is None else f", but {excuse}"
                    look = f"docker inspect --format '{{{{json .State.Health}}}}' {container.name}"
                    found = found.with_danger(f"{problem}: {look}")
                status = status.with_resources([found])
    return status


def failed_containers(member: ServiceResource) -> list[Container]:
    """Return the containers that a restart is to end although they run."""
    with contextlib.suppress(HbError):  # the restart reports a silent manager
        if member.ends_hangs:
            return [each for each, excuse in _unhealthy_containers(member.resource) if excuse is None]
    return []


def _unhealthy_containers(resource: Resource) -> Iterator[tuple[Container, str | None]]:
    """Yield each one with its excuse, and record the passes of the others; raises HbError."""
    holdings = container_holdings(resource)

    def is_own(name: str, labels: Mapping[str, str]) -> bool:
        return any(includes(holding, "docker", name, labels) for holding in holdings)

    for container in Engine(SYSTEM_SOCKET).with_health(is_own) if holdings else ():
        if is_one_off(container):
            continue
        record = CheckRecord(resource.context.runtime, resource.context.svcname, container.name)
        if container.health == "healthy":
            record.note_pass()
        elif container.health == "unhealthy":
            yield container, _health_excuse(resource, container, record)


def _health_excuse(resource: Resource, container: Container, record: CheckRecord) -> str | None:
    age_s = running_for_s(container)
    if record.passed_at() <= boottime() - age_s:
        return "its health check was never seen to pass since its start"
    processes = declared.processes_of({container.id})
    failure = CheckFailure(container.health_took_s)
    program = CheckedProgram(failure, record, processes, _with_neighbours(resource, processes))
    try:
        condition = program.excuse(start_limit_s=0.0)
    except OSError:
        return None
    return condition.value if condition else None


def _longest_start_s(member: ServiceResource) -> float:
    limit_s = min(START_FACTOR * member.ready_limit_s, member.resource.context.limit_s("start"))
    return max(member.ready_limit_s, limit_s)


def _checked_program(resource: Resource) -> CheckedProgram | None:
    """Return None unless the resource's last status has failed only by its check; raises HbError."""
    if resource.check_failure is None:
        return None
    key = (resource.context.runtime, resource.context.svcname, resource.rid)
    processes = resource_processes(resource) or LaunchRecord(*key).successors()
    service_processes = _with_neighbours(resource, processes)
    return CheckedProgram(resource.check_failure, CheckRecord(*key), processes, service_processes)


def _with_neighbours(resource: Resource, processes: Sequence[Process]) -> tuple[Process, ...]:
    """Add the processes of all programs of the service; raises HbError."""
    by_pid = {process.pid: process for process in processes}
    for other in resource.context.service_resources():
        if other.group in ("app", "container"):
            by_pid.update((process.pid, process) for process in resource_processes(other))
    return tuple(by_pid.values())
