"""Runs our drivers inside a start or a stop by an installed agent, which asks them at each resource.

They start and stop each section that they read as the agent does, so it is protected as with the embedded
agent. For any other one they prepare the agent's start, and take charge of the result. They act on a unit in
place of the link to `hbmgr`. The first steps need not wait for the question (`installed_order`).
`drivers/legacy/opensvc_hb_steps.py` asks.
Runs in: threads of the runner's worker that waits for the agent.
"""

import contextlib
import json
import os
import socket
import struct
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from opensvc_hb.agent.adapters.installed_engine import OwnEngineContainer
from opensvc_hb.agent.adapters.installed_names import AgentContainer, AgentUnit
from opensvc_hb.agent.adapters.installed_order import Lead
from opensvc_hb.agent.adapters.installed_replacement import Replacement
from opensvc_hb.agent.drivers import DRIVER_ERRORS
from opensvc_hb.agent.resource import ActionError, Resource, Status
from opensvc_hb.agent.service.model import SCSIRESERV_TYPE, Service, ServiceResource
from opensvc_hb.errors import plain_text

ADDRESS_VARIABLE = "OPENSVC_HB_STEPS"
PLAN_VARIABLE = "OPENSVC_HB_PLAN"
_CREDENTIALS = struct.Struct("3i")  # pid, uid and gid; see SO_PEERCRED in unix(7)
_EXIT_CODES = {Status.UP: 0, Status.DOWN: 1}
_EXIT_UNKNOWN = 2
_UNCHANGED = 3  # a start had nothing to do, so a rollback leaves the resource alone


@runtime_checkable
class _VolumeGroup(Protocol):
    def forget_layout(self) -> None: ...


@runtime_checkable
class _Address(Protocol):
    def adopt(self) -> None: ...
    def announce(self) -> None: ...
    def prove_free(self) -> str | None: ...


class Answer(NamedTuple):
    """The result of a step, as that of a start script."""

    exit_code: int
    text: str = ""


class NewContainer(NamedTuple):
    """The answer to `prepare` if the agent is to make a container in place of an old one."""

    exit_code: int
    volumes: Mapping[str, str]  # those that it takes over, by their paths in the container


def take_charge(resource: Resource) -> None:
    """Do for a resource that an agent has started what our own start would have done."""
    with contextlib.suppress(*DRIVER_ERRORS):  # each status tries again, and reports what remains
        if isinstance(resource, _Address):
            resource.adopt()
        elif isinstance(resource, AgentContainer) or resource.type_name == "container.kvm":
            resource.protect()
        if isinstance(resource, AgentContainer):
            Replacement(resource).record_definition()


class Steps:
    """The answers for one action; `members` are the resources on which it acts."""

    def __init__(
        self,
        verb: str,
        service: Service,
        members: Sequence[ServiceResource],
        before_stop: Callable[[Resource], None],
        lead: Lead,
    ) -> None:
        self.needs_agent = not lead.is_all
        self._ahead = list(lead.members)
        self._early_answers: dict[tuple[str, str], Answer] = {}  # by step and rid
        self._replaced: dict[str, Replacement] = {}  # by rid
        self._verb = verb
        self._service = service
        self._members = {member.rid: member for member in members}
        self._before_stop = before_stop  # gives a resource its deadlines
        self._done_rids: set[str] = set()
        self._free_rids: list[str] = []  # the addresses that the agent starts, and need not ping
        self._refusals: dict[str, str] = {}  # why an optional resource must not start, by rid
        self._engine_lock = threading.Lock()
        for member in members:  # the heartbeat orders this action, so it may take a disk from a silent node
            member.resource.context = member.resource.context._replace(cluster=True)

    @property
    def has_mount_by_agent(self) -> bool:
        return any(
            member.by_agent and member.resource.options.get("mnt") for member in self._members.values()
        )

    def close(self) -> None:
        for member in self._members.values():
            member.resource.clear_up()

    def check(self) -> None:
        """Before a start, ask each resource for a veto; raises ActionError. Changes nothing."""
        for rid, member in self._members.items():
            resource = member.resource
            if member.by_agent and isinstance(resource, _Address):
                with contextlib.suppress(*DRIVER_ERRORS):  # the agent pings then
                    self._free_rids += [rid] if resource.prove_free() else []
            elif not member.by_agent or member.group == "fs":
                self._require(member, rid, resource.may_start)

    def reserve(self) -> None:
        """Reserve the disks before the agent starts anything; raises ActionError."""
        for rid, member in sorted(self._members.items()):  # competing nodes collide on the first disk
            if member.resource.type_name == SCSIRESERV_TYPE:
                self._require(member, rid.removesuffix("pr"), member.resource.start)

    def _require(self, member: ServiceResource, rid: str, step: Callable[[], str | None]) -> None:
        try:
            refusal = step()
        except DRIVER_ERRORS as error:  # a driver may raise anything
            refusal = plain_text(error)
        if refusal and not member.optional:
            raise ActionError(f"{member.rid}: {refusal}")
        if refusal:
            self._refusals[rid] = refusal

    def plan(self, reason: str) -> str:
        """Return what our driver in the agent must know beforehand."""
        # The agent must neither take nor release a reservation of ours, whichever resources it acts on.
        ours = [member.rid for member in self._service.reservations if not member.by_agent]
        ours += [rid for rid, member in self._members.items() if not member.by_agent]
        addresses = self._service.of_group("ip")
        exports_first = bool(self._service.of_group("share")) and not any(it.by_agent for it in addresses)
        return json.dumps(
            {"ours": ours, "free": self._free_rids, "exports_first": exports_first, "reason": reason}
        )

    def run_ahead(self) -> None:
        """Do the leading steps. After a failure the agent goes on: it rolls back, unless that is optional."""
        while self._ahead:
            member = self._ahead.pop(0)
            is_unit = isinstance(member.resource, AgentUnit)
            step = self._verb if is_unit else {"start": "up", "stop": "down"}[self._verb]
            answer = self._do(step, member.rid)
            assert isinstance(answer, Answer), "`lead_of` names only steps of ours"
            self._early_answers[step, member.rid] = answer
            if answer.exit_code not in (0, _UNCHANGED):
                self._ahead.clear()
                self.needs_agent = True

    def answer(self, step: str, rid: str) -> Answer | NewContainer | None:
        """Answer the agent; None if the step is left to it."""
        answer = self._early_answers.pop((step, rid), None) or self._do(step, rid)
        if step in ("start", "stop", "started"):
            self._done_rids.add(rid)
        return answer

    def _do(self, step: str, rid: str) -> Answer | NewContainer | None:
        member = self._members.get(rid)
        if member is None or member.resource.type_name == SCSIRESERV_TYPE:
            return Answer(_UNCHANGED) if step in ("up", "down") else None
        resource = member.resource
        try:
            if step in ("prepare", "up"):
                self._prepare(member)
                return self._start(resource) if step == "up" else self._make_room(resource)
            if step == "down":
                self._before_stop(resource)
                resource.stop()
                return Answer(0, f"{resource.label} is down")
            if step in ("started", "stopped"):
                self._follow(step, resource)
            elif isinstance(resource, AgentUnit) and resource.is_only_unit:
                return self._on_unit(step, resource)
        except DRIVER_ERRORS as error:  # a driver may raise anything
            return Answer(_EXIT_UNKNOWN if step == "status" else 1, plain_text(error))
        return None

    def _prepare(self, member: ServiceResource) -> None:
        """A logical volume appears only now, so no earlier check or reservation has seen it."""
        resource = member.resource
        refusal = self._refusals.get(member.rid) or (resource.may_start() if member.group == "fs" else None)
        if refusal:
            raise ActionError(refusal)
        reservation = self._members.get(f"{member.rid}pr")
        if reservation is not None and getattr(reservation.resource, "found_none", False):
            reservation.resource.start()
        if isinstance(resource, _VolumeGroup):
            resource.forget_layout()
        if isinstance(resource, OwnEngineContainer):
            with self._engine_lock:
                resource.start_engine()

    def _make_room(self, resource: Resource) -> NewContainer | None:
        if not isinstance(resource, AgentContainer) or not resource.has_status:
            return None
        replacement = Replacement(resource)
        try:
            volumes = replacement.make_room()
        except ActionError as error:  # the agent may still be able to start the engine, and the container
            resource.context.warning(f"{resource.container_name} is started as it was: {error}")
            return None
        if volumes is None:
            return None
        self._replaced[resource.rid] = replacement
        return NewContainer(0, volumes)

    def _start(self, resource: Resource) -> Answer:
        resource.before_start = before = resource.ask_before_start()
        resource.start()
        is_activated = before is not Status.UP if resource.activated is None else resource.activated
        return Answer(0 if is_activated else _UNCHANGED, f"{resource.label} is up")

    def _follow(self, step: str, resource: Resource) -> None:
        if step == "started":
            if resource.rid in self._replaced:
                self._replaced.pop(resource.rid).restore()
            take_charge(resource)
            if resource.rid in self._free_rids:
                resource.announce()
        elif isinstance(resource, OwnEngineContainer):
            with self._engine_lock:
                resource.clean_up_engine()

    def _on_unit(self, step: str, unit: AgentUnit) -> Answer | None:
        if step == "status":
            if unit.rid not in self._done_rids:
                # The agent skips what it finds done. But a unit that is down may still have its permit.
                return Answer(_EXIT_CODES[Status.UP if self._verb == "stop" else Status.DOWN])
            return Answer(_EXIT_CODES.get(unit.status(), _EXIT_UNKNOWN))
        if step == "start":
            unit.start()
        elif not (unit.was_stopped and self._verb == "stop"):  # see `AgentUnit.stop`
            self._before_stop(unit)
            unit.stop_unit()
        return Answer(0, f"{step} of {unit.driver.label} done")


@contextlib.contextmanager
def serving(steps: Steps) -> Iterator[dict[str, str]]:
    """Answer the agent in this context; yield the variable by which it finds us."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
        listener.bind("")  # the kernel chooses an abstract name, which leaves no file behind
        listener.listen()
        thread = threading.Thread(target=_accept, args=(listener, steps))
        thread.start()
        try:
            yield {ADDRESS_VARIABLE: listener.getsockname()[1:].decode()}
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


def _accept(listener: socket.socket, steps: Steps) -> None:
    """Give each question a thread, because the agent may act on several resources at once."""
    steps.run_ahead()  # while the agent starts up
    threads = []
    with contextlib.suppress(OSError):  # the agent has ended
        while True:
            connection, _ = listener.accept()
            credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            if _CREDENTIALS.unpack(credentials)[1] != os.geteuid():
                connection.close()
                continue
            threads.append(threading.Thread(target=_answer, args=(connection, steps)))
            threads[-1].start()
    for thread in threads:
        thread.join()


def _answer(connection: socket.socket, steps: Steps) -> None:
    with connection, connection.makefile("rb") as lines, contextlib.suppress(OSError, ValueError):
        step, rid = json.loads(lines.readline())
        connection.sendall(json.dumps(steps.answer(step, rid)).encode())
