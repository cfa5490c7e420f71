"""Completes the stop of an installed agent, which waits without end, and gives up at its first error.

So programs that outlast their time are killed, and our drivers stop whatever is left.
Runs in: a worker of the runner.
"""

import contextlib
import math
import os
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from opensvc_hb.agent.actions.triggers import run_triggers
from opensvc_hb.agent.adapters.installed_engine import OwnEngineContainer
from opensvc_hb.agent.adapters.installed_names import AgentContainer, AgentUnit
from opensvc_hb.agent.adapters.installed_programs import AgentProgram
from opensvc_hb.agent.adapters.installed_sections import has_trigger
from opensvc_hb.agent.config.values import value_of
from opensvc_hb.agent.resource import Resource
from opensvc_hb.agent.service.holdings import service_holdings
from opensvc_hb.agent.service.model import SCSIRESERV_TYPE, Service, ServiceResource
from opensvc_hb.agent.service.order import STOP_ORDER, group_order
from opensvc_hb.agent.support.log import ServiceLog
from opensvc_hb.errors import HbError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.process.table import Process, list_processes
from opensvc_hb.linux.process.terminate import end_after, terminate_tree
from opensvc_hb.node.ownership import UNKNOWN_HOLDING, HoldingKind

KILL_AGAIN_S = 2.0  # a stop command that begins after the first kill may hang too
AGENT_WAIT_S = 20.0  # how long an agent may go on after the programs' time is over
AGENT_EXIT_S = 1.0
ENGINE_WAIT_S = 8.0  # how long a service's own engine may go on after its containers' time is over
ENGINE_SILENCE_S = 30.0  # how long a planned stop waits for the first answer of that engine


class StopTimes(NamedTuple):
    """The deadlines of one stop, on CLOCK_BOOTTIME; see `Resource.stop_by` and `Resource.kill_at`."""

    stop_by: float | None
    kill_at: float | None = None
    patient_rids: frozenset[str] = frozenset()  # the programs to which `kill_at` does not apply
    agent_wait_s: float = AGENT_WAIT_S

    @property
    def is_planned(self) -> bool:
        return self.stop_by is not None and self.kill_at is None

    def give_to(self, resource: Resource) -> None:
        resource.stop_by = self.stop_by
        resource.kill_at = None if resource.rid in self.patient_rids else self.kill_at

    def deadline_of(self, rid: str) -> float:
        kill_at = None if rid in self.patient_rids else self.kill_at
        return min((at for at in (self.stop_by, kill_at) if at is not None), default=math.inf)


def moving(members: Sequence[ServiceResource]) -> list[ServiceResource]:
    """Return the resources that a stop ends, in its order. A volume's parts lie below the service's own."""
    order = _stop_order(members)
    last_first = [member for member in reversed(members) if not member.disable and not member.standby]

    def place(member: ServiceResource) -> tuple[object, ...]:
        own_place = () if member.subset else member.resource.stop_sort_key or ()
        return _position(order, member), "/" in member.rid, own_place

    return sorted(last_first, key=place)


def _stop_order(members: Sequence[ServiceResource]) -> Sequence[str]:
    return group_order(STOP_ORDER, {member.group for member in members})


def _position(order: Sequence[str], member: ServiceResource) -> int:
    names = (member.resource.type_name, member.group, "container")
    return next(order.index(name) for name in names if name in order)


def removed_resources(service: Service) -> list[ServiceResource]:
    """Return what was started, and is no longer in the file, in the order of a stop."""
    return [member for member in moving(service.members) if member.removed]


def _programs(members: Iterable[ServiceResource]) -> list[AgentProgram]:
    """Return the applications, and the containers of the system's engine."""
    resources = (member.resource for member in members)
    return [it for it in resources if isinstance(it, AgentProgram) and (it.is_application or it.containers)]


def _engine_keeper(members: Sequence[ServiceResource]) -> OwnEngineContainer | None:
    """Return the container with which the service's own engine ends, if no other container is to stay."""
    rids = {member.rid for member in members}
    for member in members:
        resource = member.resource
        if isinstance(resource, OwnEngineContainer) and resource.speaks_for_engine:
            return resource if rids.issuperset(resource.engine.rids) else None
    return None


def _has_stop_condition(service: Service) -> bool:
    sections = service.config.file.sections
    if has_trigger(service.config, sections, "blocking_pre_stop"):
        return True
    return any(value_of(service.config, section, "stop_requires") for section in sections)


def may_have_refused(service: Service, members: Sequence[ServiceResource]) -> bool:
    """Tell whether an agent's failed stop may be a decision, or has left a program that needs its storage."""
    if _has_stop_condition(service):
        return True
    for member in members:
        program = member.resource
        if isinstance(program, AgentProgram) and (
            program.is_application or isinstance(program, AgentContainer)
        ):
            if program.is_running():
                return True
        elif member.rid.startswith("container#") and (member.group != "container" or is_held(member)):
            return True  # a guest runs, or only the agent knows
    return False


def _container_place(member: ServiceResource) -> tuple[str, ...] | None:
    resource = member.resource
    if not isinstance(resource, AgentContainer):
        return None
    return member.rid, resource.engine_name, resource.socket, resource.container_name


def stop_removed_programs(
    removed: Sequence[ServiceResource], service: Service | None, times: StopTimes
) -> None:
    """Stop the applications and containers among these resources, while their storage is still there.

    The agent still finds a container whose image or options were edited, and stops it in its turn.
    """
    in_file = set(map(_container_place, moving(service.members) if service else ())) - {None}
    removed = [member for member in removed if _container_place(member) not in in_file]
    for program in _programs(removed):
        _call_stop(program, times)
    finish([member for member in removed if member.rid.startswith(("app#", "container#"))], times)


def _call_stop(program: AgentProgram, times: StopTimes) -> None:
    times.give_to(program)
    try:
        program.call_stop()
    except HbError as error:  # its processes are ended next, and the proof of the stop decides
        program.context.warning(str(error))


def split_below_file_systems(
    members: Sequence[ServiceResource],
) -> tuple[list[ServiceResource], list[ServiceResource]]:
    """Return the resources down to the file systems, and the disks and addresses that stop after them."""
    order = _stop_order(members)
    upper = [member for member in members if _position(order, member) <= order.index("fs")]
    return upper, list(members[len(upper) :])


def finish(members: Sequence[ServiceResource], times: StopTimes) -> bool:
    """Stop what is left of these resources; tell whether all stops have succeeded."""
    return _stop_each(members, times, lambda member: _stop_leftovers(member, times))


def stop_without_agent(members: Sequence[ServiceResource], times: StopTimes, with_triggers: bool) -> bool:
    """Do the whole stop with our drivers, because the end of a lease leaves no time to start an agent."""

    def stop(member: ServiceResource) -> None:
        resource = member.resource
        if with_triggers:  # none may block this stop: the other node starts the service anyway
            run_triggers(member, "pre", "stop")
        if isinstance(resource, AgentProgram) and not isinstance(resource, AgentUnit):
            _call_stop(resource, times)
        _stop_leftovers(member, times)
        if with_triggers:
            run_triggers(member, "post", "stop")

    return _stop_each(members, times, stop)


def _stop_each(
    members: Sequence[ServiceResource], times: StopTimes, stop: Callable[[ServiceResource], None]
) -> bool:
    """As in the embedded agent, only an application's failure lets the stop go on."""
    has_succeeded = True
    keeper = _engine_keeper(members)
    for member in members:
        if member.resource is keeper and not end_own_engine(members, times):
            return False
        try:
            stop(member)
        except (HbError, OSError) as error:
            member.resource.context.error(str(error))
            has_succeeded = False
            if not _is_application(member):
                break
    return has_succeeded


def _is_application(member: ServiceResource) -> bool:
    return member.rid.startswith("app#") or member.group == "earlier"


def _stop_leftovers(member: ServiceResource, times: StopTimes) -> None:
    resource = member.resource
    is_application = _is_application(member)
    if isinstance(resource, AgentProgram) and not (is_application or resource.containers or member.removed):
        return  # only the agent can stop it
    # These have records, which only their stop removes.
    has_records = is_application or member.group == "ip" or resource.type_name == SCSIRESERV_TYPE
    if has_records or member.removed or is_held(member):
        times.give_to(resource)
        resource.stop()


def end_own_engine(members: Sequence[ServiceResource], times: StopTimes) -> bool:
    """End what is left of the service's own engine; tell whether it is gone."""
    keeper = _engine_keeper(members)
    if keeper is None:
        return True
    deadline = boottime() if times.stop_by is None else _engine_deadline(keeper, times)
    try:
        keeper.private_engine.end(deadline, keeper.context.warning)
        keeper.clean_up_engine()
    except HbError as error:
        keeper.context.error(str(error))
        return False
    return True


def end_silent_engine(service: Service, times: StopTimes) -> None:
    """Before a planned stop, end an engine for which the agent would wait until the stop's time is over."""
    members = moving(service.members)
    keeper = _engine_keeper(members)
    if keeper is None or not times.is_planned:
        return
    # The agent may yet refuse the stop, and an application may need the containers for its own stop.
    if _has_stop_condition(service) or any(member.rid.startswith("app#") for member in members):
        return
    if keeper.private_engine.is_silent_for(ENGINE_SILENCE_S):
        keeper.context.warning(f"the service's docker daemon does not answer within {ENGINE_SILENCE_S:g} s")
        end_own_engine(members, times)


def _engine_deadline(keeper: OwnEngineContainer, times: StopTimes) -> float:
    return max(map(times.deadline_of, keeper.engine.rids))


def _overdue_in_engine(keeper: OwnEngineContainer | None, times: StopTimes) -> list[Process]:
    """Return the containers after their time, and later the daemon, for which the agent may wait for ever."""
    if keeper is None or boottime() < _engine_deadline(keeper, times):
        return []
    processes = list(keeper.private_engine.container_processes())
    if boottime() >= _engine_deadline(keeper, times) + ENGINE_WAIT_S:
        processes += keeper.private_engine.daemon_processes()
    return processes


def is_held(member: ServiceResource) -> bool:
    try:
        return bool(member.resource.held())
    except HbError:  # the proof of the stop reports what is unknown
        return False


@contextlib.contextmanager
def hurrying(service: Service, members: Sequence[ServiceResource], times: StopTimes) -> Iterator[None]:
    """While the agent stops these resources, kill each program at its deadline, and then a hung agent."""
    log = ServiceLog(service.name)
    programs = _programs(members)
    deadlines = [times.deadline_of(program.rid) for program in programs] or [times.deadline_of("")]
    keeper = _engine_keeper(members)
    if keeper is not None:
        deadlines.append(_engine_deadline(keeper, times))
    has_returned = threading.Event()

    def hurry() -> None:
        wait_s = min(deadlines) - boottime()
        while not has_returned.wait(min(max(wait_s, 0.0), threading.TIMEOUT_MAX)):
            wait_s = KILL_AGAIN_S
            overdue = [program for program in programs if times.deadline_of(program.rid) <= boottime()]
            try:
                end_after(lambda: _overdue_in_engine(keeper, times), 0.0, 0.0, log.warning)
                end_after(lambda: declared_processes(service, overdue), 0.0, 0.0, log.warning)  # noqa: B023  # called at once
                if boottime() >= max(deadlines) + times.agent_wait_s and _is_all_known(service):
                    _end_agent(log)
            except (HbError, OSError) as error:
                log.warning(f"the programs to kill are unknown: {error}")

    thread = threading.Thread(target=hurry)
    thread.start()
    try:
        yield
    finally:
        has_returned.set()
        thread.join()


def declared_processes(service: Service, programs: Iterable[AgentProgram]) -> list[Process]:
    holdings = service_holdings(service)
    processes: list[Process] = []
    for program in programs:
        belongings = program.belongings
        # Only the application's own stop ends untracked work.
        if belongings is not None and not belongings.unseen(lambda: holdings):
            processes += belongings.processes()
        processes += program.processes() if program.is_application else ()
        processes += program.private_processes()
    return processes


def _is_all_known(service: Service) -> bool:
    """Tell whether our drivers can end all that the service may have started."""
    if has_trigger(service.config, service.config.file.sections):
        return False
    holdings = service_holdings(service)
    return UNKNOWN_HOLDING not in holdings and all(held.kind is not HoldingKind.UNSEEN for held in holdings)


def _end_agent(log: ServiceLog) -> None:
    log.warning("the agent's stop has not ended in its time: killed, and the heartbeat stops the rest")
    for process in list_processes().values():
        if process.parent == os.getpid():
            terminate_tree(process.pid, AGENT_EXIT_S)
