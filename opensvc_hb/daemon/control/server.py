"""Carries commands to the daemon, without ever holding it up.

A UNIX stream socket; one JSON object per line, each with its `version`:

    {"version": 1, "request": "status", ...}
    {"version": 1, "ok": true, ...}
    {"version": 1, "ok": false, "code": 5, "error": "why, in one line"}

Each client has a thread, which reads a line, waits for the answer, writes it, and reads the next line. What a
request means is decided by `handle_request`: it returns at once, and its answer may come later, from any
thread. A client that is idle, slow, writes nonsense or goes away costs its own connection and nothing else.

Who may connect is decided by the socket file's mode: root, and the groups that are named (`rights`).

Runs in: control thread, which accepts, and a thread for each client.
"""

import contextlib
import errno
import logging
import os
import socket
import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from opensvc_hb.client import with_address
from opensvc_hb.daemon.access.connection import (
    ClientConnection,
    PeerCredentials,
    encode_answer,
    error_answer,
    read_request,
)
from opensvc_hb.daemon.access.rights import READ_WRITE_BITS, ROOT_ONLY, AccessRights, restrict_access
from opensvc_hb.daemon.workers.triggers import Readable
from opensvc_hb.daemon.workers.worker import Worker
from opensvc_hb.errors import ExitCode, HbError

log = logging.getLogger(__name__)

ACCEPT_RETRY_S = 1.0
LAST_ANSWERS_S = 2.0  # the time that clients get to read their answers when the daemon ends


# Sends an answer (a JSON object without `version`). Any thread may call it; only the first call counts.
ReplyCallback = Callable[[Mapping[str, object]], None]
Handler = Callable[[Mapping[str, object], PeerCredentials, ReplyCallback], None]


@dataclass(frozen=True)
class Limits:
    """The limits for each client."""

    line_bytes: int = 1024 * 1024  # the maximum length of a request line
    max_connections: int = 256  # at this limit, the longest idle client is dropped
    idle_s: float = 60.0  # a connection is closed after this long without a request
    slow_s: float = 10.0  # the time a client has to write its request or read its answer


class ControlServer(Worker):
    """The control socket of one daemon: made at once, answered from `start` to `close`."""

    retry_max_s = ACCEPT_RETRY_S

    # The caller holds the daemon's lock. `path`: a socket left by a dead daemon is replaced.
    # `handle_request`: one call at a time; an `HbError` that it raises becomes the answer. `rights`: the
    # groups that may connect, besides root. Raises HbError if the socket cannot be made.
    def __init__(
        self, path: Path, handle_request: Handler, rights: AccessRights = ROOT_ONLY, limits: Limits = Limits()
    ) -> None:
        self._path = path
        self._handle_request = handle_request
        self._rights = rights
        self._limits = limits
        self._clients: dict[ClientConnection, threading.Thread] = {}
        # Only one client is served at a time, because each busy thread delays the heartbeat threads.
        self._request_lock = threading.Lock()
        self._is_open = False
        self._stop_timeout_s = 0.0
        self._listener = self._open_listener()
        self._spare_fd: int | None = None  # the descriptor that makes room for a client if none is left
        self._callers = Readable(lambda: (self._listener.fileno(),) if self._is_open else ())
        super().__init__("control", self._callers)

    def start(self, accept_now: bool = True) -> None:
        """Start the thread; unless `accept_now` is set, it does not answer until `open` is called."""
        if accept_now:
            self.open()
        super().start()

    def open(self) -> None:
        """Begin to answer, including clients that connected earlier and are waiting."""
        self._is_open = True
        self.wake()

    def use(self, access_rights: AccessRights) -> None:
        """Let these groups connect from now on; raises OSError."""
        if access_rights != self._rights:
            self._rights = access_rights
            restrict_access(self._path, access_rights.groups, READ_WRITE_BITS if access_rights.groups else 0)

    def close(self, limit_s: float | None = None) -> None:
        """Deliver the pending answers, for at most `limit_s` seconds, and close the socket."""
        self._stop_timeout_s = LAST_ANSWERS_S if limit_s is None else limit_s
        super().close(self._stop_timeout_s + 1.0)
        if self._thread.ident is None:
            self.finish()

    def _open_listener(self) -> socket.socket:
        """Return the listening socket; its owner and mode are set before it gets its final name."""
        temp_path = self._path.with_name(f".{self._path.name}.new")
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        try:
            self._path.parent.mkdir(parents=True, exist_ok=True)
            temp_path.unlink(missing_ok=True)
            with_address(str(temp_path), listener.bind)
            group_ids = self._rights.groups
            restrict_access(temp_path, group_ids, READ_WRITE_BITS if group_ids else 0)
            listener.listen(self._limits.max_connections)
            listener.setblocking(False)
            temp_path.replace(self._path)
        except OSError as error:
            listener.close()
            raise HbError(f"{self._path}: cannot be made: {error.strerror or error}") from error
        return listener

    def work(self) -> None:
        with contextlib.suppress(ConnectionError, BlockingIOError):  # the client has given up
            if self._callers.ready:
                self._accept_client()
        if self._spare_fd is None:
            self._spare_fd = os.open(os.devnull, os.O_RDONLY)

    def finish(self) -> None:
        self._path.unlink(missing_ok=True)
        self._listener.close()
        self._release_spare()
        self._shut_down_clients()

    def _release_spare(self) -> None:
        if self._spare_fd is not None:
            os.close(self._spare_fd)
            self._spare_fd = None

    def _accept_client(self) -> None:
        try:
            client_socket, _ = self._listener.accept()
        except OSError as error:
            if error.errno not in (errno.EMFILE, errno.ENFILE):
                raise
            self._release_spare()  # answer here, so that an operator learns why
            client_socket, _ = self._listener.accept()
            self._serve(ClientConnection(client_socket), only_once=True)
            return
        if not self._make_room():
            busy_answer = error_answer(ExitCode.TIMED_OUT, "the daemon has too many callers: try again")
            with client_socket:
                client_socket.setblocking(False)
                client_socket.send(encode_answer(busy_answer))
            return
        client = ClientConnection(client_socket)
        thread = threading.Thread(target=self._serve, args=(client,), name="control-client", daemon=True)
        self._clients[client] = thread
        try:
            thread.start()
        except RuntimeError:  # no thread can be created: answer here, so that an operator learns why
            self._serve(client, only_once=True)

    def _make_room(self) -> bool:
        """Tell whether another client fits; a closed or idle connection is dropped to make room."""
        clients = list(self._clients)
        if len(clients) < self._limits.max_connections:
            return True
        idle = {client: client.idle_since for client in clients if client.idle_since is not None}
        closed = [client for client in clients if client.is_closed()]
        victims = closed or sorted(idle, key=idle.__getitem__)
        for client in victims[:1]:
            self._clients.pop(client, None)
            client.shut_down(socket.SHUT_RDWR)
        return bool(victims)

    def _shut_down_clients(self) -> None:
        """Let each client read its answer, for a limited time."""
        deadline = time.monotonic() + self._stop_timeout_s
        client_threads = dict(self._clients)
        for client in client_threads:
            client.shut_down()
        for client, thread in client_threads.items():
            thread.join(max(0.0, deadline - time.monotonic()))
            client.shut_down(socket.SHUT_RDWR)

    def _serve(self, client: ClientConnection, only_once: bool = False) -> None:
        """Answer one client until it disconnects, is too slow, or the daemon ends."""
        limits = self._limits
        try:
            while not self.is_closing:
                line = client.read_line(limits.line_bytes, 1.0 if only_once else limits.idle_s, limits.slow_s)
                if line is None:
                    return
                reply = client.new_request()
                with self._request_lock:
                    self._handle_line(line, client.peer, reply)
                answer = client.take_answer()
                if answer is None:
                    return
                with self._request_lock:
                    answer_bytes = encode_answer(answer)
                client.socket.settimeout(limits.slow_s)
                client.socket.sendall(answer_bytes)
                if only_once or len(line) > limits.line_bytes:
                    return  # after a line that was too long, the start of the next request is unknown
        except OSError:
            return  # the client is gone, or too slow
        finally:
            self._clients.pop(client, None)
            client.socket.close()

    def _handle_line(self, line: bytes, credentials: PeerCredentials, reply: ReplyCallback) -> None:
        """Handle one request; any error is sent to the client as the answer."""
        if len(line) > self._limits.line_bytes:
            reply(error_answer(ExitCode.USAGE, f"a request has at most {self._limits.line_bytes} bytes"))
            return
        request = read_request(line)
        if isinstance(request, str):
            reply(error_answer(ExitCode.USAGE, request))
            return
        try:
            self._handle_request(request, credentials, reply)
        except HbError as error:
            reply(error_answer(error.exit_code, str(error)))
        except Exception:  # an error in one request must not end the thread
            log.exception("request %r on the control socket failed", request.get("request"))
            reply(error_answer(ExitCode.FAILED, "the daemon failed on this request; see its log"))
