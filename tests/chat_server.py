"""Servers that take Apprise's messages, in place of a chat (`json://`, `ntfy://`) and of a mailbox."""

import contextlib
import email.policy
import itertools
import json
import socketserver
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SECRET = "s3cret-hook"


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.server.status == 200:
            self.server.messages.append({**message, "priority": self.headers["X-Priority"]})
        self.send_response(self.server.status)
        self.end_headers()

    def log_message(self, *_arguments):
        pass


_MAIL_ANSWERS = {
    b"EHLO": b"250-ok\r\n250-STARTTLS\r\n250 AUTH PLAIN",
    b"STAR": b"220 go on",
    b"AUTH": b"235 ok",
}


class _MailHandler(socketserver.BaseRequestHandler):
    def handle(self):
        self.request.sendall(b"220 ready\r\n")
        if self._converse(self.request):
            with contextlib.suppress(OSError), self.server.tls.wrap_socket(self.request, True) as secured:
                self._converse(secured)

    def _converse(self, connection):
        """Answer until the client leaves; return True if it asks for TLS."""
        with connection.makefile("rb") as lines:
            for line in lines:
                verb = line[:4].upper()
                answer = b"550 no such user" if b"<left@" in line else _MAIL_ANSWERS.get(verb, b"250 ok")
                if verb == b"AUTH":
                    self.server.logins.append(line)
                if verb == b"DATA":
                    connection.sendall(b"354 go on\r\n")
                    content = b"".join(itertools.takewhile(lambda each: each != b".\r\n", lines))
                    self.server.messages.append(
                        email.message_from_bytes(content, policy=email.policy.default)
                    )
                connection.sendall(answer + b"\r\n")
                if verb == b"STAR":
                    return True
        return False


@contextlib.contextmanager
def chat_server(address="127.0.0.1", port=0):
    """Yield a server with `url`, with `messages` (title, message, type), and with the `status` it answers."""
    server = ThreadingHTTPServer((address, port), _Handler)
    server.status = 200
    server.url = f"json://{address}:{server.server_port}/{SECRET}"
    yield from _serving(server)


@contextlib.contextmanager
def mail_server(certificate=None):
    """With the paths of a certificate and its key, the URL has TLS and a password."""
    server = socketserver.TCPServer(("127.0.0.1", 0), _MailHandler)
    port = server.server_address[1]
    server.url = f"mailto://127.0.0.1:{port}?smtp=127.0.0.1&from=hb@example.com&to=ops@example.com"
    server.logins = []
    if certificate:
        server.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.tls.load_cert_chain(*certificate)
        server.url = server.url.replace("mailto://", f"mailtos://hb:{SECRET}@")
    yield from _serving(server)


def _serving(server):
    with server:
        server.messages = []
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
