"""The server of `hbmgr web`: it answers GET with one of a few pages, and nothing else.

A client has `CONNECTION_S` seconds for everything, and `CONNECTIONS_MAX` clients are served at a time. A page
is at most a few seconds old: however many clients load it, the daemon is queried once.

Runs in: a thread for each connection.
"""

from __future__ import annotations

import base64
import contextlib
import hmac
import ipaddress
import socket
import socketserver
import ssl
import sys
import threading
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Callable, Mapping, NamedTuple, Optional

from opensvc_hb.errors import HbError

# A page may load resources only from this server, and inline scripts are forbidden.
CONTENT_POLICY = "default-src 'none'; style-src 'self' 'unsafe-inline'; script-src 'self'; connect-src 'self'"
CONNECTIONS_MAX = 32
CONNECTION_S = 15.0
ERROR_CACHE_S = 1.0  # after a repair the page must soon be back
WRONG_PASSWORD_DELAY_S = 1.0  # slows down the guessing of passwords


class Page(NamedTuple):
    """The function that builds a page, and how long its result is cached."""

    make: Callable[[], str]  # builds the page; an HbError or OSError gives HTTP status 503
    cache_s: float
    media_type: str = "text/html"


class Answer(NamedTuple):
    """An HTTP response."""

    status: HTTPStatus
    text: str
    media_type: str = "text/plain"


class WebServer(ThreadingHTTPServer):
    """Serves pages by their paths."""

    daemon_threads = True

    def __init__(
        self,
        address: tuple[str, int],  # host and port; port 0 picks a free one
        pages: Mapping[str, Page],  # the pages to serve, by URL path
        password: str = "",  # the HTTP basic auth password, for any user name; "" for none
        context: Optional[ssl.SSLContext] = None,  # the TLS settings; None for plain HTTP
    ) -> None:
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        self.password = password
        self.context = context
        self._pages = {path: _CachedPage(page) for path, page in pages.items()}
        self._connection_slots = threading.BoundedSemaphore(CONNECTIONS_MAX)
        super().__init__(address, _RequestHandler)

    def server_bind(self) -> None:
        """Bind the socket, but skip the DNS lookup of this machine's name that http.server makes."""
        socketserver.TCPServer.server_bind(self)

    def answer(self, path: str) -> Answer:
        page = self._pages.get(path)
        return page.answer() if page else Answer(HTTPStatus.NOT_FOUND, "There is no such page.\n")

    def get_request(self) -> tuple[socket.socket, Any]:
        """Accept a client. The TLS handshake is part of the first read, so the time limit covers it."""
        request, address = super().get_request()
        if self.context is not None:
            request = self.context.wrap_socket(request, server_side=True, do_handshake_on_connect=False)
        return request, address

    def process_request(self, request: Any, client_address: Any) -> None:
        """Serve a client in a thread; refuse it if there are too many."""
        if not self._connection_slots.acquire(blocking=False):
            self.shutdown_request(request)
            return
        super().process_request(request, client_address)

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        """Serve a client within the time limit of a connection."""
        hangup_timer = threading.Timer(CONNECTION_S, _hang_up, (request,))
        hangup_timer.daemon = True
        hangup_timer.start()
        try:
            super().process_request_thread(request, client_address)
        finally:
            hangup_timer.cancel()
            self._connection_slots.release()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Print a bug of ours, but ignore clients that disconnect or do not speak TLS."""
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(request, client_address)


def _hang_up(request: socket.socket) -> None:
    with contextlib.suppress(OSError):
        socket.socket.shutdown(request, socket.SHUT_RDWR)  # bypass SSLSocket.shutdown, which turns TLS off


class _CachedPage:
    def __init__(self, page: Page) -> None:
        self._page = page
        self._lock = threading.Lock()
        self._answer = Answer(HTTPStatus.OK, "")
        self._expires_at = 0.0

    def answer(self) -> Answer:
        with self._lock:
            if time.monotonic() >= self._expires_at:
                cache_s = self._page.cache_s
                try:
                    self._answer = Answer(HTTPStatus.OK, self._page.make(), self._page.media_type)
                except (HbError, OSError) as error:
                    self._answer = Answer(HTTPStatus.SERVICE_UNAVAILABLE, f"{error}\n")
                    cache_s = min(cache_s, ERROR_CACHE_S)
                self._expires_at = time.monotonic() + cache_s
            return self._answer


class _RequestHandler(BaseHTTPRequestHandler):
    server: WebServer
    server_version = "hbmgr"
    sys_version = ""

    def do_GET(self) -> None:
        self._send_answer(self._find_refusal() or self.server.answer(self.path.partition("?")[0]))

    do_HEAD = do_GET  # noqa: N815 - http.server calls it by this name

    def _find_refusal(self) -> Optional[Answer]:
        if self.server.password:
            if _password_matches(self.headers.get("Authorization", ""), self.server.password):
                return None
            if "Authorization" in self.headers:
                time.sleep(WRONG_PASSWORD_DELAY_S)
            return Answer(HTTPStatus.UNAUTHORIZED, "The password of hbmgr web is needed.\n")
        if not is_loopback(_host_of(self.headers.get("Host", ""))):
            # Reject other host names: by DNS rebinding, another site could read this page in a browser.
            return Answer(HTTPStatus.FORBIDDEN, "Without a password this server is called localhost.\n")
        return None

    def _send_answer(self, answer: Answer) -> None:
        body = answer.text.encode("utf-8", "replace")
        self.send_response(answer.status)
        headers = {
            "Content-Type": f"{answer.media_type}; charset=utf-8",
            "Content-Length": str(len(body)),
            "Content-Security-Policy": f"{CONTENT_POLICY}; frame-ancestors 'none'",
            "X-Content-Type-Options": "nosniff",
            "Referrer-Policy": "no-referrer",
            "Cache-Control": "no-store",
        }
        if answer.status is HTTPStatus.UNAUTHORIZED:
            headers["WWW-Authenticate"] = 'Basic realm="hbmgr web", charset="UTF-8"'
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - http.server's own name
        """Log nothing, because a page that is requested every few seconds would fill the log."""


def _password_matches(header: str, password: str) -> bool:
    auth_scheme, _, credentials = header.partition(" ")
    if auth_scheme.lower() != "basic":
        return False
    try:
        given_password = base64.b64decode(credentials, validate=True).partition(b":")[2]
    except ValueError:  # not base64, or not even ASCII
        return False
    return hmac.compare_digest(given_password, password.encode())


def _host_of(header: str) -> str:
    """Return the name in a Host header, without its port."""
    return header[1:].partition("]")[0] if header.startswith("[") else header.partition(":")[0]


def is_loopback(host: str) -> bool:
    """Tell whether a host is `localhost` or a loopback address."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"
