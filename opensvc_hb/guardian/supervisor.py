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
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from opensvc_hb.client import with_address
from opensvc_hb.core.model.events import GuardianActed
from opensvc_hb.core.model.guardian_schedule import GuardOrder
from opensvc_hb.errors import plain_text
from opensvc_hb.guardian import wire
from opensvc_hb.guardian.client import LOST, Confirmation, GuardianConnection, GuardianUp
from opensvc_hb.guardian.installation import installation_id
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.libc import pidfd_open, pidfd_send_signal
from opensvc_hb.linux.locks import pid_in
from opensvc_hb.linux.process.child import start_program
from opensvc_hb.linux.wakeup import TimedQueue, poll_one
from opensvc_hb.node.paths import Root

log = logging.getLogger("guardian")

MAIN_MODULE = "opensvc_hb.guardian.process"
# This tag is on the guardian's command line. A daemon of any release kills a guardian only if it has the tag.
ARGV_TAG = "opensvc_hb.daemon.guardian_process"
THREAD_NAME = "guardian"
START_WITHIN_S = 5.0
_START_WITHIN_MAX_S = 80.0
ANSWER_WITHIN_S = 1.0
EXIT_WITHIN_S = 1.0
CONNECT_WITHIN_S = 5.0
# A new daemon waits at most this long for the guardian's stops, because its peers must hear it soon.
IDLE_WAIT_MAX_S = 15.0
CONNECT_ATTEMPTS = 4
_RETRY_FIRST_S = 0.1
_RETRY_MAX_S = 5.0
_UCRED_STRUCT = struct.Struct("3i")


@dataclass(frozen=True)
class FoundGuardian:
    """A guardian that answered."""

    connection: GuardianConnection
    order: GuardOrder | None  # the order in force, None if there is none
    reports: tuple[wire.Acted, ...]  # the guardian's actions while no daemon was connected
    is_stopping: bool = False  # a stop or a kill by the guardian is still under way

    @property
    def lease(self) -> tuple[float | None, float, tuple[tuple[str, str], ...]]:
        """What a new daemon inherits: deadline, its T, services; see `DaemonStarted`."""
        order = self.order
        return (order.until, order.timeout_s, order.services) if order and order.services else (None, 0.0, ())


@dataclass(eq=False)
class GuardianSupervisor:
    """Keeps a guardian running and connected for this root directory."""

    root: Root
    environment: Mapping[str, str] = field(repr=False)  # for the guardian, without service tags
    put_event: Callable[[GuardianUp | GuardianActed], None]  # feeds the event loop's queue
    # moves the guardian's process into its own systemd scope; returns "" or an error. None without systemd
    enter_scope: Callable[[int], str] | None = None

    def __post_init__(self) -> None:
        self._connection_count = 0
        self._read_buffer = bytearray()
        self._closing = threading.Event()
        self._first_guardian: FoundGuardian | str = ""
        self._loss_message = ""
        self.start_error = ""  # why the last attempt found no guardian, or ""; read by other threads
        self._pause_s = _RETRY_FIRST_S
        self._start_within_s = START_WITHIN_S
        self._socket: socket.socket | None = None
        self._thread = threading.Thread(target=self._supervise_loop, name=THREAD_NAME, daemon=True)
        self.confirmations: TimedQueue[Confirmation] = TimedQueue()

    def start(self, found_guardian: FoundGuardian | str) -> None:
        self._first_guardian = found_guardian
        self._thread.start()

    def respawn(self, connection: GuardianConnection) -> None:
        """Drop the connection to a guardian that no longer answers, so that another is started."""
        with contextlib.suppress(OSError):
            connection.sock.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Disconnect; the guardian stays as long as it guards something."""
        self._closing.set()
        open_socket = self._socket
        if open_socket is not None:
            with contextlib.suppress(OSError):
                open_socket.shutdown(socket.SHUT_RDWR)
        if self._thread.is_alive():
            self._thread.join(EXIT_WITHIN_S)

    # -- the thread -------------------------------------------------------------------------------------

    def _supervise_loop(self) -> None:
        found_guardian = self._first_guardian
        while not self._closing.is_set():
            try:
                found_guardian = self._supervise_once(found_guardian)
            except Exception as error:  # this thread must survive: only it restarts the guardian
                log.exception("the guardian thread failed; it looks for a guardian again")
                found_guardian = plain_text(error)
                self._closing.wait(_RETRY_FIRST_S)  # avoid a busy loop if the failure repeats
        if isinstance(found_guardian, FoundGuardian):
            found_guardian.connection.sock.close()

    def _supervise_once(self, found: FoundGuardian | str) -> FoundGuardian | str:
        """Listen to the guardian until it is gone, or pause if there is none; then connect again."""
        if isinstance(found, FoundGuardian):
            self.start_error = ""
            if self._loss_message:
                event_text = f"{self._loss_message}; process {found.connection.pid} is the guardian now"
                self.put_event(GuardianUp(found.connection, GuardianActed((), event_text)))
                for report in found.reports:
                    self.put_event(GuardianActed(report.services, report.what, report.alarm))
            self._pause_s = _RETRY_FIRST_S
            # this first text remains only if the call below raises
            self._loss_message = f"the guardian, process {found.connection.pid}, was given up"
            ending = self._listen(found.connection)
            self._loss_message = f"the guardian, process {found.connection.pid}, {ending}"
            if not self._closing.is_set():
                log.error("%s", self._loss_message)
        else:
            if not self._loss_message:
                self.put_event(GuardianActed((), f"no guardian: {found}: nothing can start"))
            if found != self.start_error:
                log.error("no guardian: %s", found)
            self.start_error = found
            self._loss_message = self._loss_message or f"there was no guardian ({found})"
            self._closing.wait(self._pause_s)
            self._pause_s = min(2 * self._pause_s, _RETRY_MAX_S)
        return found if self._closing.is_set() else self.connect_or_start()

    def _listen(self, connection: GuardianConnection) -> str:
        self._socket = connection.sock
        end_reason = "has ended"
        try:
            while True:
                line = self._read_line(connection.sock, None)
                if line is None:
                    break
                self._handle_message(connection, wire.read_answer(line))
        except wire.WireError as error:
            end_reason = f"spoke no sense: {error}"
        finally:
            self._socket = None
            self.confirmations.put((connection.generation, LOST))
            connection.sock.close()
        return end_reason

    def _handle_message(self, connection: GuardianConnection, answer: wire.Answer) -> None:
        match answer:
            case wire.Done():
                self.confirmations.put((connection.generation, answer.number))
            case wire.Acted():
                self.put_event(GuardianActed(answer.services, answer.what, answer.alarm))
            case wire.Refusal():
                log.error("the guardian refuses an order: %s", answer.reason)

    def _read_line(self, sock: socket.socket, timeout_s: float | None) -> bytes | None:
        """Return the next line; None if the connection ends or `timeout_s` passes."""
        sock.settimeout(timeout_s)
        while b"\n" not in self._read_buffer:
            try:
                chunk = sock.recv(65536)
            except OSError:
                chunk = b""
            if not chunk or len(self._read_buffer) > wire.LINE_BYTES_MAX:
                return None
            self._read_buffer += chunk
        line, _, remainder = bytes(self._read_buffer).partition(b"\n")
        self._read_buffer[:] = remainder
        return line

    # -- finding and starting ---------------------------------------------------------------------------

    def connect_or_start(self, config: wire.Know | None = None) -> FoundGuardian | str:
        """Connect to the guardian, starting one if needed; on failure return the reason.

        A new guardian gets `config` at once, so that it can stop its services even if this daemon dies now.
        """
        deadline = boottime() + CONNECT_WITHIN_S
        inherited_order: GuardOrder | None = None
        action_reports: tuple[wire.Acted, ...] = ()
        problem = ""
        for attempt in range(CONNECT_ATTEMPTS):
            found = self._connect(is_new=attempt > 0)
            if isinstance(found, FoundGuardian) and found.order is None and inherited_order is not None:
                found = self._hand_over_order(found, inherited_order, config)
            if isinstance(found, FoundGuardian):
                return replace(found, reports=(*action_reports, *found.reports))
            if isinstance(found, _OutdatedGuardian):
                log.info("the guardian, process %d, is of an earlier installation: it is replaced", found.pid)
                inherited_order = found.order
                action_reports = found.reports
            if isinstance(found, _NoAnswer) and not found.could_connect:
                return found.problem  # the error is local: the guardian may be healthy, so do not kill it
            problem = problem or found.problem
            if attempt == CONNECT_ATTEMPTS - 1 or (attempt and boottime() >= deadline):
                break
            # A guardian that has the lock but no socket may be starting, so kill it only on a later attempt.
            pid = found.pid or (pid_in(self.root.guardian_lock) if attempt > 1 else 0)
            if pid:
                self._kill_guardian(pid)
            problem = self._spawn_guardian()
        return problem

    def await_idle(self, found_guardian: FoundGuardian, within_s: float = IDLE_WAIT_MAX_S) -> FoundGuardian:
        """Wait until the guardian has finished stopping services; call this before probing them."""
        deadline = boottime() + within_s
        action_reports = list(found_guardian.reports)
        while found_guardian.is_stopping:
            line = self._read_line(found_guardian.connection.sock, max(0.001, deadline - boottime()))
            try:
                answer = wire.Rested() if line is None else wire.read_answer(line)
            except wire.WireError:
                break  # the guardian thread takes over this connection and handles errors
            if isinstance(answer, wire.Acted):
                action_reports.append(answer)
            found_guardian = replace(found_guardian, is_stopping=not isinstance(answer, wire.Rested))
        found_guardian.connection.sock.settimeout(None)
        return replace(found_guardian, reports=tuple(action_reports), is_stopping=False)

    def _connect(self, is_new: bool) -> FoundGuardian | _NoAnswer | _OutdatedGuardian:
        """Greet the guardian; `is_new` means that this daemon has just started one."""
        self._read_buffer.clear()
        try:
            sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
        except OSError as error:
            return _NoAnswer(0, f"cannot ask for the guardian: {error.strerror}", could_connect=False)
        sock.settimeout(ANSWER_WITHIN_S)
        pid = 0
        try:
            with_address(str(self.root.guardian_socket), sock.connect)
            credentials = sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED_STRUCT.size)
            pid = _UCRED_STRUCT.unpack(credentials)[0]
            sock.sendall(wire.encode(wire.Hello()))
            line = self._read_line(sock, ANSWER_WITHIN_S)
            answer = None if line is None else wire.read_answer(line)
        except (OSError, wire.WireError) as error:
            sock.close()
            return _NoAnswer(pid, f"{self.root.guardian_socket}: {error}")
        if not isinstance(answer, wire.Greeting):
            sock.close()
            return _NoAnswer(pid, f"process {pid} gave no answer within {ANSWER_WITHIN_S:g} s")
        # While an upgrade has replaced the files under this daemon, each new guardian is of another release.
        if answer.release != installation_id() and not (is_new and answer.order is None):
            sock.close()
            return _OutdatedGuardian(pid, f"release {answer.release}", answer.order, answer.acted)
        sock.settimeout(None)
        self._connection_count += 1
        connection = GuardianConnection(sock, answer.pid, self._connection_count)
        return FoundGuardian(connection, answer.order, answer.acted, answer.ending)

    def _hand_over_order(
        self, found: FoundGuardian, order: GuardOrder, config: wire.Know | None
    ) -> FoundGuardian | _NoAnswer:
        sock = found.connection.sock
        requests: tuple[wire.Know | wire.Ordered, ...] = (wire.Ordered(0, order),)
        if config is not None:
            requests = (replace(config, number=0), *requests)
        try:
            sock.sendall(b"".join(wire.encode(request) for request in requests))
            replies = [self._read_line(sock, ANSWER_WITHIN_S) for _ in requests]
            if all(line is not None and isinstance(wire.read_answer(line), wire.Done) for line in replies):
                sock.settimeout(None)
                return FoundGuardian(found.connection, order, found.reports)
        except (OSError, wire.WireError):
            pass  # the failure is returned below
        sock.close()
        return _NoAnswer(found.connection.pid, "a new guardian did not take the order of the one before it")

    def _spawn_guardian(self) -> str:
        try:
            read_fd, pipe_fd = os.pipe()
        except OSError as error:
            return f"cannot start the guardian: {error}"
        try:
            # -S -E: ignore site packages and PYTHON* variables, so that the guardian is small and behaves the
            # same on every node.
            argv = [sys.executable, "-S", "-E", "-m", MAIN_MODULE, str(self.root.top), str(pipe_fd), ARGV_TAG]
            starter_process = start_program(argv, [pipe_fd], self.environment)
        except OSError as error:
            os.close(read_fd)
            return f"cannot start the guardian: {error}"
        finally:
            os.close(pipe_fd)
        limit_s = self._start_within_s
        try:
            ready_reply = os.read(read_fd, 4096) if poll_one(read_fd, select.POLLIN, limit_s) else b""
            starter_process.wait(EXIT_WITHIN_S)
        except subprocess.TimeoutExpired:
            starter_process.kill()
            starter_process.wait()
        finally:
            os.close(read_fd)
        # With a fixed limit, an overloaded machine would give up each new guardian during its imports.
        self._start_within_s = START_WITHIN_S if ready_reply else min(2 * limit_s, _START_WITHIN_MAX_S)
        if ready_reply != wire.READY_MESSAGE:
            return ready_reply.decode(errors="replace") or f"no guardian came up within {limit_s:g} s"
        if self.enter_scope is not None:
            warning = self.enter_scope(pid_in(self.root.guardian_lock))
            if warning:
                log.warning("%s", warning)
        return ""

    def _kill_guardian(self, pid: int) -> None:
        """End a guardian that does not answer, and wait until its lock is free."""
        try:
            pidfd = pidfd_open(pid)
        except OSError:
            return
        try:
            argv = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
            if ARGV_TAG.encode() not in argv or str(self.root.top).encode() not in argv:
                return  # the guardian has exited, and its pid was reused
            pidfd_send_signal(pidfd, signal.SIGKILL)
            poll_one(pidfd, select.POLLIN, EXIT_WITHIN_S)
        except OSError:
            return
        finally:
            os.close(pidfd)


@dataclass(frozen=True)
class _NoAnswer:
    """No guardian answered; if `could_connect` is false, this process could not even try to connect."""

    pid: int
    problem: str
    could_connect: bool = True


@dataclass(frozen=True)
class _OutdatedGuardian:
    """A guardian of another installation answered."""

    pid: int
    problem: str
    order: GuardOrder | None
    reports: tuple[wire.Acted, ...]
