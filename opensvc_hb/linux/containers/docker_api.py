"""Queries a docker daemon by HTTP on its socket, each request with a time limit.

Three failures differ: if nobody listens, the daemon is down; after a timeout, any container may be running;
after a refusal, nothing may be concluded.
Source: Docker Engine API.
"""

import contextlib
import json
import os
import re
import socket
from collections.abc import Callable, Iterator
from typing import Any

from opensvc_hb.errors import ActionError, plain_text
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers.socket_activation import ActivatedSocket
from opensvc_hb.linux.process.bounded_io import LimitedStream, TooLongError
from opensvc_hb.linux.process.secret_words import without_secrets

SOCKET_PATH_BYTES_MAX = 107  # the size of sun_path in unix(7), without the terminating zero
CONNECT_LIMIT_S = 2.0
REPLY_BYTES_MAX = 16 << 20  # enough for a list of thousands of containers
_STATUS_LINE = re.compile(rb"HTTP/1\.[01] (\d{3})")
_VERSION_HEADER = re.compile(rb"^api-version: *([0-9.]+)\r?$", re.IGNORECASE | re.MULTILINE)
_BAD_REQUEST = 400
_NOT_FOUND = 404


class EngineDownError(ActionError):
    """Nobody listens on the daemon's socket."""


class EngineTimeout(ActionError):
    """A daemon is there and does not answer in time: what it runs is not known."""


class EngineRefusedError(ActionError):
    """The daemon refused a request, or cannot be queried for the reason in the message."""


class Conversation:
    """A series of requests to a docker daemon, beginning with a ping.

    The constructor and each request may raise EngineDownError, EngineTimeout or EngineRefusedError.
    """

    def __init__(self, path: str, limit_s: float | None, clock: Callable[[], float] = boottime) -> None:
        self._socket_path = path
        self._activated = ActivatedSocket(path)
        self._limit_s = limit_s  # the time limit for all requests together; None for no limit
        self._clock = clock
        self._deadline = None if limit_s is None else clock() + limit_s
        http_status, headers, body = self._http_request("GET", "/_ping")
        if http_status >= _BAD_REQUEST:
            raise _refusal_error(body)
        version_match = _VERSION_HEADER.search(headers)
        self._api_path_prefix = f"/v{version_match[1].decode()}" if version_match else ""

    def request(self, method: str, target: str, document: Any = None) -> Any:
        """Send a request and return its JSON answer; None if that is empty or a GET finds nothing."""
        payload = "" if document is None else json.dumps(document)
        http_status, _, body = self._http_request(method, self._api_path_prefix + target, payload)
        if http_status == _NOT_FOUND and method == "GET":
            return None
        if http_status >= _BAD_REQUEST:
            raise _refusal_error(body)
        try:
            return json.loads(body) if body.strip() else None
        except (ValueError, RecursionError) as error:
            raise _query_error(error) from error

    def request_lines(self, target: str) -> list[Any]:
        http_status, _, body = self._http_request("GET", self._api_path_prefix + target)
        if http_status >= _BAD_REQUEST:
            raise _refusal_error(body)
        with parsing_docker_reply():
            return [json.loads(line) for line in body.splitlines()]

    def _http_request(self, method: str, target: str, data: str = "") -> tuple[int, bytes, bytes]:
        """Send one HTTP 1.0 request; return the status, headers and body of the answer."""
        if self._activated.would_undo_stop():
            raise EngineDownError("docker daemon is not running")
        type_header = "Content-Type: application/json\r\n" if data else ""
        header = f"{method} {target} HTTP/1.0\r\nHost: docker\r\n{type_header}Content-Length: {len(data)}\r\n"
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC) as connection:
            try:
                connection.settimeout(self._time_left_s())
                connection.connect(self._socket_path)
                connection.sendall(f"{header}\r\n{data}".encode())
                with LimitedStream(connection, self._time_left_s, REPLY_BYTES_MAX) as stream:
                    response = stream.readall()
            except TooLongError as error:
                raise _query_error(f"it {error}") from None
            except (TimeoutError, BlockingIOError):
                raise EngineTimeout(f"docker daemon does not answer within {self._limit_s:g} s") from None
            except OSError as error:
                # A broken connection means that the daemon is down only if nothing listens on its socket now.
                if self._activated.would_undo_stop() or not is_listening(self._socket_path):
                    raise EngineDownError("docker daemon is not running") from None
                raise _query_error(error) from error
        headers, _, body = response.partition(b"\r\n\r\n")
        status_match = _STATUS_LINE.match(headers)
        if status_match is None:
            raise _query_error(f"it answers {headers[:40]!r}" if headers else "it hangs up")
        return int(status_match[1]), headers, body

    def _time_left_s(self) -> float | None:
        if self._deadline is None:
            return None
        remaining_s = self._deadline - self._clock()
        if remaining_s <= 0:
            raise TimeoutError
        return remaining_s


@contextlib.contextmanager
def parsing_docker_reply() -> Iterator[None]:
    """Raise EngineRefusedError if the block fails on an answer that is not in docker's format."""
    try:
        yield
    except (LookupError, TypeError, ValueError, AttributeError, RecursionError) as error:
        raise _query_error(f"what it answers is not of docker: {plain_text(error)}") from error


def is_listening(path: str) -> bool:
    """Tell whether a process listens on a Unix socket; True in case of doubt."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC) as connection:
        connection.settimeout(CONNECT_LIMIT_S)
        try:
            connection.connect(path)
        except (ConnectionRefusedError, FileNotFoundError, NotADirectoryError):
            return False
        except OSError:
            return not socket_path_excess(path)
    return True


def socket_path_excess(path: str) -> int:
    return max(0, len(os.fsencode(path)) - SOCKET_PATH_BYTES_MAX)


def _refusal_error(body: bytes) -> EngineRefusedError:
    try:
        message = json.loads(body)["message"]
    except (ValueError, TypeError, KeyError, RecursionError):
        message = body.decode(errors="replace")
    return EngineRefusedError(f"docker daemon: {' '.join(without_secrets(str(message)).split())}")


def _query_error(reason: object) -> EngineRefusedError:
    return EngineRefusedError(f"docker daemon cannot be asked, what it runs is not known: {reason}")
