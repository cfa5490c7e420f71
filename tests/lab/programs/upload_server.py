"""A web site with uploads. PUT /NAME is confirmed when the file is on the disk, and GET lists the names."""

import http.server
import os
import socketserver
from pathlib import Path


class Uploads(http.server.BaseHTTPRequestHandler):
    """Its folder is the one that systemd gives the unit."""

    timeout = 2

    def do_PUT(self):
        with Path(os.environ["STATE_DIRECTORY"], Path(self.path).name).open("w") as file:
            print(self.path, file=file, flush=True)
            os.fsync(file.fileno())
        self._answer("")

    def do_GET(self):
        self._answer("\n".join(os.listdir(os.environ["STATE_DIRECTORY"])))

    def log_message(self, *_arguments):
        """A log would cost a slow machine more than the uploads."""

    def _answer(self, text):
        self.send_response(http.HTTPStatus.OK)
        self.end_headers()
        self.wfile.write(text.encode())


if __name__ == "__main__":
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("", 8080), Uploads).serve_forever()
