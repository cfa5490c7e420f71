"""What do our drivers do inside a start or a stop by an installed agent? It asks them at each resource.

They check a disk before the agent uses it, protect what it has started, and act on a unit in place of the
link to `hbmgr`, whose start would cost more than the unit's. `drivers/legacy/opensvc_hb_steps.py` asks.
Runs in: threads of the runner's worker that waits for the agent.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import struct
import threading
from typing import Callable, Iterator, NamedTuple, Optional, Protocol, Sequence, runtime_checkable

from opensvc_hb.agent.adapters.installed_names import AgentContainer, AgentUnit
from opensvc_hb.agent.drivers import DRIVER_ERRORS
from opensvc_hb.agent.resource import Resource, Status
from opensvc_hb.agent.service.model import ServiceResource
from opensvc_hb.errors import plain_text

ADDRESS_VARIABLE = "OPENSVC_HB_STEPS"
_CREDENTIALS = struct.Struct("3i")  # pid, uid and gid; see SO_PEERCRED in unix(7)
_EXIT_CODES = {Status.UP: 0, Status.DOWN: 1}
_EXIT_UNKNOWN = 2


@runtime_checkable
class _VolumeGroup(Protocol):
    def forget_layout(self) -> None: ...


@runtime_checkable
class _Address(Protocol):
    def adopt(self) -> None: ...


class Answer(NamedTuple):
    """The result of a step, as that of a start script."""

    exit_code: int
    text: str = ""


def take_charge(resource: Resource) -> None:
    """Do for a resource that an agent has started what our own start would have done."""
    with contextlib.suppress(*DRIVER_ERRORS):  # each status tries again, and reports what remains
        if isinstance(resource, _Address):
            resource.adopt()
        elif isinstance(resource, AgentContainer):
            resource.protect()


class Steps:
    """The answers for one action; `members` are the resources on which it acts."""

    def __init__(
        self, verb: str, members: Sequence[ServiceResource], before_stop: Callable[[Resource], None]
    ) -> None:
        self._verb = verb
        self._resources = {member.rid: member.resource for member in members}
        self._before_stop = before_stop  # gives a resource its deadlines
        self._done_rids: set[str] = set()

    def answer(self, step: str, rid: str) -> Optional[Answer]:
        """Do a step; return None if it is left to the agent."""
        resource = self._resources.get(rid)
        if resource is None:
            return None
        try:
            if step == "prepare":
                return _prepare(resource)
            if step == "started":
                self._done_rids.add(rid)
                take_charge(resource)
                return None
            if isinstance(resource, AgentUnit) and resource.is_only_unit:
                return self._on_unit(step, resource)
        except DRIVER_ERRORS as error:  # a driver may raise anything
            return Answer(_EXIT_UNKNOWN if step == "status" else 1, plain_text(error))
        return None

    def _on_unit(self, step: str, unit: AgentUnit) -> Optional[Answer]:
        if step == "status":
            if unit.rid not in self._done_rids:
                # The agent skips what it finds done. But a unit that is down may still have its permit.
                return Answer(_EXIT_CODES[Status.UP if self._verb == "stop" else Status.DOWN])
            return Answer(_EXIT_CODES.get(unit.status(), _EXIT_UNKNOWN))
        self._done_rids.add(unit.rid)
        if step == "start":
            unit.start()
        elif not (unit.was_stopped and self._verb == "stop"):  # see `AgentUnit.stop`
            self._before_stop(unit)
            unit.stop_unit()
        return Answer(0, f"{step} of {unit.driver.label} done")


def _prepare(resource: Resource) -> Optional[Answer]:
    """A logical volume appears only now, so no earlier check has seen it."""
    if isinstance(resource, _VolumeGroup):
        resource.forget_layout()
    refusal = resource.may_start() if resource.group == "fs" else None
    return Answer(1, refusal) if refusal else None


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
