"""Servers that take Apprise's messages, in place of a chat (`json://`, `ntfy://`) and of a mailbox."""

import contextlib
import email.policy
import itertools
import json
import socketserver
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


class _MailHandler(socketserver.StreamRequestHandler):
    def handle(self):
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            if line.upper().startswith(b"DATA"):
                self.wfile.write(b"354 go on\r\n")
                content = b"".join(itertools.takewhile(lambda each: each != b".\r\n", self.rfile))
                self.server.messages.append(email.message_from_bytes(content, policy=email.policy.default))
            self.wfile.write(b"550 no such user\r\n" if b"<left@" in line else b"250 ok\r\n")


@contextlib.contextmanager
def chat_server(address="127.0.0.1", port=0):
    """Yield a server with `url`, with `messages` (title, message, type), and with the `status` it answers."""
    server = ThreadingHTTPServer((address, port), _Handler)
    server.status = 200
    server.url = f"json://{address}:{server.server_port}/{SECRET}"
    yield from _serving(server)


@contextlib.contextmanager
def mail_server():
    server = socketserver.TCPServer(("127.0.0.1", 0), _MailHandler)
    port = server.server_address[1]
    server.url = f"mailto://127.0.0.1:{port}?smtp=127.0.0.1&from=hb@example.com&to=ops@example.com"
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
