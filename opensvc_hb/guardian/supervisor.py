"""The guardian thread: finds or starts this root's guardian, and reads its messages.

A new daemon first connects to the running guardian, whose order is the deadline that the daemon inherits. A
guardian from another installation of the package hands its order to a new one. A guardian that is gone, or
does not answer, is replaced, and the event loop sends the new one its order (`client.Guardian`).

The guardian has its own session, and under systemd a scope. It is no unit, so that a node under its own root
directory works the same way.

Runs in: guardian thread; the first `connect_or_start` in the main thread, before the event loop runs.
"""

from __future__ import annotations

import contextlib
import logging
import os
import select
import signal
import socket
import struct
import subprocess
import sys
import threading
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Callable, Mapping, Optional, Protocol, Tuple, Union

from opensvc_hb.client import with_address
from opensvc_hb.core.events import GuardianActed
from opensvc_hb.core.guardian import GuardOrder
from opensvc_hb.guardian import wire
from opensvc_hb.guardian.client import LOST, Confirmation, GuardianConnection, Reached
from opensvc_hb.guardian.installation import installation
from opensvc_hb.linux.child import start_program
from opensvc_hb.linux.processes import boottime
from opensvc_hb.linux.wakeup import TimedQueue
from opensvc_hb.paths import Root

log = logging.getLogger("guardian")

MODULE = "opensvc_hb.guardian.process"
# An argument in the guardian's command line. A daemon of any release kills only a process that has it.
KNOWN_BY = "opensvc_hb.daemon.guardian_process"
READY = b"ready"
THREAD_NAME = "guardian"
START_WITHIN_S = 5.0
ANSWER_WITHIN_S = 1.0
END_WITHIN_S = 1.0
REACH_WITHIN_S = 5.0
# A stop action that takes longer is not waited for: the peers should hear that this node lives.
REST_WITHIN_S = 15.0
ATTEMPTS = 4
_PAUSE_FIRST_S = 0.1
_PAUSE_LONGEST_S = 5.0
_CREDENTIALS = struct.Struct("3i")


class TakesNews(Protocol):
    """Where events go: the event loop's queue."""

    def put(self, item: Union[Reached, GuardianActed], /) -> None: ...


@dataclass(frozen=True)
class FoundGuardian:
    """A guardian that answered."""

    connection: GuardianConnection
    order: Optional[GuardOrder]  # the order in force, None if there is none
    acted: Tuple[wire.Acted, ...]  # the guardian's actions while no daemon was connected
    ending: bool = False  # a stop or a kill by the guardian is still under way

    @property
    def lease(self) -> Tuple[Optional[float], float, Tuple[Tuple[str, str], ...]]:
        """What a new daemon inherits: deadline, its T, services; see `core.events.DaemonStarted`."""
        order = self.order
        return (order.until, order.timeout_s, order.services) if order and order.services else (None, 0.0, ())


class GuardianKeeper:
    """Keeps a guardian running and connected for this root directory."""

    def __init__(
        self,
        root: Root,
        environment: Mapping[str, str],  # variables for the guardian, without tags of services
        inbox: TakesNews,  # takes `Reached` and `GuardianActed`
        # moves the guardian's process into a scope of its own, and returns "" or why not; None without
        # systemd
        enter_scope: Optional[Callable[[int], str]] = None,
    ) -> None:
        self._root = root
        self._environment = dict(environment)
        self._inbox = inbox
        self._enter_scope = enter_scope
        self._generation = 0
        self._rest = bytearray()
        self._closing = threading.Event()
        self._first: Union[FoundGuardian, str] = ""
        self._why = ""
        self._pause_s = _PAUSE_FIRST_S
        self._reading: Optional[socket.socket] = None
        self._thread = threading.Thread(target=self._run, name=THREAD_NAME, daemon=True)
        self.confirmations: TimedQueue[Confirmation] = TimedQueue()

    def start(self, found: Union[FoundGuardian, str]) -> None:
        self._first = found
        self._thread.start()

    def replace_it(self, connection: GuardianConnection) -> None:
        """Drop the connection to a guardian that no longer answers, so that another is started."""
        with contextlib.suppress(OSError):
            connection.end.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Disconnect; the guardian stays as long as it guards something."""
        self._closing.set()
        reading = self._reading
        if reading is not None:
            with contextlib.suppress(OSError):
                reading.shutdown(socket.SHUT_RDWR)
        if self._thread.is_alive():
            self._thread.join(END_WITHIN_S)

    # -- the thread -------------------------------------------------------------------------------------

    def _run(self) -> None:
        found = self._first
        while not self._closing.is_set():
            try:
                found = self._turn(found)
            except Exception as error:  # the top of the thread: nobody else looks for a guardian
                log.exception("the guardian thread failed; it looks for a guardian again")
                found = f"{type(error).__name__}: {error}"
                self._closing.wait(_PAUSE_FIRST_S)  # a failure that repeats at once must not spin
        if isinstance(found, FoundGuardian):
            found.connection.end.close()

    def _turn(self, found: Union[FoundGuardian, str]) -> Union[FoundGuardian, str]:
        """Listen to the guardian until it is gone, or pause if there is none; then connect again."""
        if isinstance(found, FoundGuardian):
            if self._why:
                what = f"{self._why}; process {found.connection.pid} is the guardian now"
                self._inbox.put(Reached(found.connection, GuardianActed((), what)))
                for acted in found.acted:
                    self._inbox.put(GuardianActed(acted.services, acted.what, acted.alarm))
            self._pause_s = _PAUSE_FIRST_S
            self._why = f"the guardian, process {found.connection.pid}, was given up"  # if `_listen` raises
            self._why = f"the guardian, process {found.connection.pid}, {self._listen(found.connection)}"
            if not self._closing.is_set():
                log.error("%s", self._why)
        else:
            if not self._why:
                self._inbox.put(GuardianActed((), f"no guardian: {found}: nothing can start"))
                log.error("no guardian: %s", found)
            self._why = self._why or f"there was no guardian ({found})"
            self._closing.wait(self._pause_s)
            self._pause_s = min(2 * self._pause_s, _PAUSE_LONGEST_S)
        return found if self._closing.is_set() else self.reach()

    def _listen(self, connection: GuardianConnection) -> str:
        self._reading = connection.end
        reason = "has ended"
        try:
            while True:
                line = self._line(connection.end, None)
                if line is None:
                    break
                self._hear(connection, wire.read_answer(line))
        except wire.WireError as error:
            reason = f"spoke no sense: {error}"
        finally:
            self._reading = None
            self.confirmations.put((connection.generation, LOST))
            connection.end.close()
        return reason

    def _hear(self, connection: GuardianConnection, answer: wire.Answer) -> None:
        if isinstance(answer, wire.Done):
            self.confirmations.put((connection.generation, answer.number))
        elif isinstance(answer, wire.Acted):
            self._inbox.put(GuardianActed(answer.services, answer.what, answer.alarm))
        elif isinstance(answer, wire.Refusal):
            log.error("the guardian refuses an order: %s", answer.reason)

    def _line(self, end: socket.socket, timeout_s: Optional[float]) -> Optional[bytes]:
        """Return the next line; None if the connection ends or `timeout_s` passes."""
        end.settimeout(timeout_s)
        while b"\n" not in self._rest:
            try:
                data = end.recv(65536)
            except OSError:
                data = b""
            if not data or len(self._rest) > wire.LINE_BYTES_MAX:
                return None
            self._rest += data
        line, _, rest = bytes(self._rest).partition(b"\n")
        self._rest[:] = rest
        return line

    # -- finding and starting ---------------------------------------------------------------------------

    def reach(self, know: Optional[wire.Know] = None) -> Union[FoundGuardian, str]:
        """Connect to the guardian, starting one if needed; on failure return the reason.

        A new guardian gets `know` at once, so that it can stop its services even if this daemon dies now.
        """
        give_up_at = boottime() + REACH_WITHIN_S
        inherited: Optional[GuardOrder] = None
        acted: Tuple[wire.Acted, ...] = ()
        problem = ""
        for attempt in range(ATTEMPTS):
            found = self._connect()
            if isinstance(found, FoundGuardian) and found.order is None and inherited is not None:
                found = self._hand_over(found, inherited, know)
            if isinstance(found, FoundGuardian):
                return replace(found, acted=(*acted, *found.acted))
            if isinstance(found, _Outdated):
                log.info("the guardian, process %d, is of an earlier installation: it is replaced", found.pid)
                inherited, acted = found.order, found.acted
            if isinstance(found, _Unanswered) and not found.asked:
                return found.problem  # our own failure: the guardian may be healthy, so do not kill it
            problem = problem or found.problem
            if attempt == ATTEMPTS - 1 or (attempt and boottime() >= give_up_at):
                break
            # A guardian with the lock but no socket cannot be queried; it may just be starting.
            pid = found.pid or (self._holder() if attempt > 1 else 0)
            if pid:
                self._kill(pid)
            problem = self._spawn()
        return problem

    def await_rest(self, found: FoundGuardian, within_s: float = REST_WITHIN_S) -> FoundGuardian:
        """Wait until the guardian has finished stopping services; call this before probing them."""
        give_up_at = boottime() + within_s
        acted = list(found.acted)
        while found.ending:
            line = self._line(found.connection.end, max(0.001, give_up_at - boottime()))
            try:
                answer = wire.Rested() if line is None else wire.read_answer(line)
            except wire.WireError:
                break  # the thread that listens next reports and handles that
            if isinstance(answer, wire.Acted):
                acted.append(answer)
            found = replace(found, ending=not isinstance(answer, wire.Rested))
        found.connection.end.settimeout(None)
        return replace(found, acted=tuple(acted), ending=False)

    def _connect(self) -> Union[FoundGuardian, _Unanswered, _Outdated]:
        self._rest.clear()
        try:
            end = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
        except OSError as error:
            return _Unanswered(0, f"cannot ask for the guardian: {error.strerror}", asked=False)
        end.settimeout(ANSWER_WITHIN_S)
        pid = 0
        try:
            with_address(str(self._root.guardian_socket), end.connect)
            credentials = end.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
            pid = _CREDENTIALS.unpack(credentials)[0]
            end.sendall(wire.encode(wire.Hello()))
            line = self._line(end, ANSWER_WITHIN_S)
            answer = None if line is None else wire.read_answer(line)
        except (OSError, wire.WireError) as error:
            end.close()
            return _Unanswered(pid, f"{self._root.guardian_socket}: {error}")
        if not isinstance(answer, wire.Greeting):
            end.close()
            return _Unanswered(pid, f"process {pid} gave no answer within {ANSWER_WITHIN_S:g} s")
        if answer.release != installation():
            end.close()
            return _Outdated(pid, f"release {answer.release}", answer.order, answer.acted)
        end.settimeout(None)
        self._generation += 1
        connection = GuardianConnection(end, answer.pid, self._generation)
        return FoundGuardian(connection, answer.order, answer.acted, answer.ending)

    def _hand_over(
        self, found: FoundGuardian, order: GuardOrder, know: Optional[wire.Know]
    ) -> Union[FoundGuardian, _Unanswered]:
        end = found.connection.end
        told: Tuple[Union[wire.Know, wire.Ordered], ...] = (wire.Ordered(0, order),)
        if know is not None:
            told = (replace(know, number=0), *told)
        try:
            end.sendall(b"".join(wire.encode(each) for each in told))
            lines = [self._line(end, ANSWER_WITHIN_S) for _ in told]
            if all(line is not None and isinstance(wire.read_answer(line), wire.Done) for line in lines):
                end.settimeout(None)
                return FoundGuardian(found.connection, order, found.acted)
        except (OSError, wire.WireError):
            pass  # reported below
        end.close()
        return _Unanswered(found.connection.pid, "a new guardian did not take the order of the one before it")

    def _spawn(self) -> str:
        try:
            told, tell = os.pipe()
        except OSError as error:
            return f"cannot start the guardian: {error}"
        try:
            # -S -E: ignore site packages and PYTHON* variables, so the process is small and the same
            # everywhere.
            arguments = [sys.executable, "-S", "-E", "-m", MODULE, str(self._root.top), str(tell), KNOWN_BY]
            starter = start_program(arguments, [tell], self._environment)
        except OSError as error:
            os.close(told)
            return f"cannot start the guardian: {error}"
        finally:
            os.close(tell)
        try:
            poll = select.poll()
            poll.register(told, select.POLLIN)
            words = os.read(told, 4096) if poll.poll(START_WITHIN_S * 1000) else b""
            starter.wait(END_WITHIN_S)
        except subprocess.TimeoutExpired:
            starter.kill()
            starter.wait()
        finally:
            os.close(told)
        if words != READY:
            return words.decode(errors="replace") or f"no guardian came up within {START_WITHIN_S:g} s"
        self._leave_our_group()
        return ""

    def _leave_our_group(self) -> None:
        if self._enter_scope is None:
            return
        warning = self._enter_scope(self._holder())
        if warning:
            log.warning("%s", warning)

    def _holder(self) -> int:
        try:
            return int(self._root.guardian_lock.read_text())
        except (OSError, ValueError):
            return 0

    def _kill(self, pid: int) -> None:
        """End a guardian that does not answer, and wait until its lock is free."""
        try:
            handle = os.pidfd_open(pid)
        except OSError:
            return
        try:
            words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
            if KNOWN_BY.encode() not in words or str(self._root.top).encode() not in words:
                return  # the guardian has exited, and its pid was reused
            signal.pidfd_send_signal(handle, signal.SIGKILL)
            poll = select.poll()
            poll.register(handle, select.POLLIN)
            poll.poll(END_WITHIN_S * 1000)
        except OSError:
            return
        finally:
            os.close(handle)


@dataclass(frozen=True)
class _Unanswered:
    """No guardian answered; if `asked` is false, this process could not even try to connect."""

    pid: int
    problem: str
    asked: bool = True


@dataclass(frozen=True)
class _Outdated:
    """A guardian of another installation answered."""

    pid: int
    problem: str
    order: Optional[GuardOrder]
    acted: Tuple[wire.Acted, ...]
