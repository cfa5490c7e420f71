"""The server of `hbmgr web`: it answers GET with one of a few pages, and POST with one of a few actions.

A client has `CONNECTION_S` seconds for everything, and `CONNECTIONS_MAX` clients are served at a time. A page
is at most a few seconds old: however many clients load it, the daemon is queried once.

A browser sends the password with each request, whichever site has caused it. So an action also needs the
browser's word that the request comes from our own page.

Runs in: a thread for each connection.
"""

import base64
import contextlib
import hmac
import ipaddress
import json
import os
import socket
import socketserver
import ssl
import sys
import threading
import time
from collections.abc import Callable, Mapping
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

from opensvc_hb.errors import HbError, WrongInvocation
from opensvc_hb.linux.network.listeners import client_uid

# A page may load resources only from this server, and inline scripts are forbidden.
CONTENT_POLICY = "default-src 'none'; style-src 'self' 'unsafe-inline'; script-src 'self'; connect-src 'self'"
CONNECTIONS_MAX = 32
CONNECTION_S = 15.0
ERROR_CACHE_S = 1.0  # after a repair the page must soon be back
WRONG_PASSWORD_DELAY_S = 1.0  # slows down the guessing of passwords
GUESSES_MAX = 5  # the different wrong passwords that one address may try within `GUESS_PERIOD_S`
GUESS_PERIOD_S = 60.0
BODY_BYTES_MAX = 4096

# Gets the fields of a POST and the client's address, and returns the answer's fields; raises HbError.
Action = Callable[[Mapping[str, object], str], Mapping[str, object]]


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
        context: ssl.SSLContext | None = None,  # the TLS settings; None for plain HTTP
        actions: Mapping[str, Action] | None = None,  # by URL path; None for a server that only reads
        may_read: Callable[[int], bool] = lambda uid: uid == os.geteuid(),  # without a password
    ) -> None:
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        self.guard = PasswordGuard(password) if password else None
        self.context = context
        self.actions = actions
        self.may_read = may_read
        self._pages = {path: _CachedPage(page) for path, page in pages.items()}
        self._connection_slots = threading.BoundedSemaphore(CONNECTIONS_MAX)
        super().__init__(address, _RequestHandler)

    def server_bind(self) -> None:
        """Bind the socket, but skip the DNS lookup of this machine's name that http.server makes."""
        socketserver.TCPServer.server_bind(self)

    def url(self, host: str) -> str:
        place = f"[{host}]" if ":" in host else host
        return f"http{'s' if self.context else ''}://{place}:{self.server_address[1]}/"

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


class PasswordGuard:
    """Checks passwords. After too many wrong ones it checks none from that address for a while."""

    def __init__(self, password: str) -> None:
        self._password = password.encode()
        self._lock = threading.Lock()
        # By network and digest, when a wrong password first came. A display that repeats an old password
        # guesses nothing, and must not lock the other users of its address out.
        self._tried_at: dict[tuple[str, int], float] = {}

    def find_refusal(self, header: str | None, address: str) -> Answer | None:
        needed = Answer(HTTPStatus.UNAUTHORIZED, "The password of hbmgr web is needed.\n")
        if header is None:
            return needed
        given = _password_of(header)
        # One machine can choose among all addresses of its IPv6 network.
        network = str(ipaddress.ip_network((address, 64), strict=False)) if ":" in address else address
        with self._lock:
            now = time.monotonic()
            self._tried_at = {key: at for key, at in self._tried_at.items() if now - at < GUESS_PERIOD_S}
            if sum(source == network for source, _ in self._tried_at) >= GUESSES_MAX:
                text = "Too many wrong passwords have come from your address: wait a minute.\n"
                return Answer(HTTPStatus.TOO_MANY_REQUESTS, text)
            if hmac.compare_digest(given, self._password):
                return None
            self._tried_at.setdefault((network, hash(given)), now)
        time.sleep(WRONG_PASSWORD_DELAY_S)
        return needed


class _RequestHandler(BaseHTTPRequestHandler):
    server: WebServer
    server_version = "hbmgr"
    sys_version = ""

    def do_GET(self) -> None:
        self._send_answer(self._find_refusal() or self.server.answer(self.path.partition("?")[0]))

    do_HEAD = do_GET  # noqa: N815 - http.server calls it by this name

    def do_POST(self) -> None:
        # Read first: if a connection is closed with unread data, the client may lose the answer.
        length = self.headers.get("Content-Length", "")
        is_short = length.isdecimal() and len(length) < 10 and int(length) <= BODY_BYTES_MAX
        body = self.rfile.read(int(length)) if is_short else b""
        self._send_answer(self._find_origin_refusal() or self._find_refusal() or self._act(body))

    def _find_origin_refusal(self) -> Answer | None:
        host = self.headers.get("Host", "")
        # Without TLS here, a proxy on this machine may have added it.
        own_origins = [f"https://{host}"] if self.server.context else [f"https://{host}", f"http://{host}"]
        is_same_site = self.headers.get("Sec-Fetch-Site", "same-origin") == "same-origin"
        if self.headers.get("Origin") in own_origins and is_same_site:
            return None
        return Answer(HTTPStatus.FORBIDDEN, "This server takes orders only from its own page.\n")

    def _act(self, body: bytes) -> Answer:
        if self.server.actions is None:
            text = "This page only reads. To give it buttons: hbmgr web enable --buttons\n"
            return Answer(HTTPStatus.FORBIDDEN, text)
        action = self.server.actions.get(self.path)
        if action is None:
            return Answer(HTTPStatus.NOT_FOUND, "There is no such action.\n")
        try:
            fields = json.loads(body)
        except (ValueError, RecursionError):
            fields = None
        # No form can have this type.
        if not isinstance(fields, dict) or self.headers.get_content_type() != "application/json":
            return Answer(HTTPStatus.BAD_REQUEST, "An action needs a short JSON object.\n")
        try:
            return Answer(HTTPStatus.OK, json.dumps(action(fields, self._visitor)), "application/json")
        except HbError as error:
            status = HTTPStatus.BAD_REQUEST if isinstance(error, WrongInvocation) else HTTPStatus.CONFLICT
            return Answer(status, f"{error}\n")

    @property
    def _visitor(self) -> str:
        """The client's address. A socket for both protocols reports an IPv4 address in the form of IPv6."""
        address = ipaddress.ip_address(self.client_address[0].partition("%")[0])
        return str(getattr(address, "ipv4_mapped", None) or address)

    def _find_refusal(self) -> Answer | None:
        if self.server.guard is not None:
            return self.server.guard.find_refusal(self.headers.get("Authorization"), self._visitor)
        if not is_loopback(_host_of(self.headers.get("Host", ""))):
            # Reject other host names: by DNS rebinding, another site could read this page in a browser.
            return Answer(HTTPStatus.FORBIDDEN, "Without a password this server is called localhost.\n")
        uid = client_uid(self.client_address[:2], self.connection.getsockname()[:2])
        if uid is None or not self.server.may_read(uid):
            text = "Without a password this page is for root and control_group (hb.conf).\n"
            return Answer(HTTPStatus.FORBIDDEN, text)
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
        if answer.status is HTTPStatus.TOO_MANY_REQUESTS:
            headers["Retry-After"] = f"{GUESS_PERIOD_S:.0f}"
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - http.server's own name
        """Log nothing, because a page that is requested every few seconds would fill the log."""


def _password_of(header: str) -> bytes:
    """Return the password in an Authorization header; empty if it has none."""
    auth_scheme, _, credentials = header.partition(" ")
    if auth_scheme.lower() != "basic":
        return b""
    try:
        return base64.b64decode(credentials, validate=True).partition(b":")[2]
    except ValueError:  # not base64, or not even ASCII
        return b""


def _host_of(header: str) -> str:
    """Return the name in a Host header, without its port."""
    return header[1:].partition("]")[0] if header.startswith("[") else header.partition(":")[0]


def is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"
