"""A server that takes the messages of Apprise's `json://`, in place of a chat."""

import contextlib
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

SECRET = "s3cret-hook"


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.server.status == 200:
            self.server.messages.append(message)
        self.send_response(self.server.status)
        self.end_headers()

    def log_message(self, *_arguments):
        pass


@contextlib.contextmanager
def chat_server(address="127.0.0.1", port=0):
    """Yield a server with `url`, with `messages` (title, message, type), and with the `status` it answers."""
    with ThreadingHTTPServer((address, port), _Handler) as server:
        server.messages = []
        server.status = 200
        server.url = f"json://{address}:{server.server_port}/{SECRET}"
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
