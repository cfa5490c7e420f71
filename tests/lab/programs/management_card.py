"""A management card that speaks Redfish, as those of servers do, for `fence_redfish` of fence-agents.

    python management_card.py FOLDER ADDRESS CERTIFICATE KEY

One address has a card for each node, at /redfish/v1/Systems/NODE. What a card sees and does are files of the
folder, as with `PowerStrip`: NODE.on is there while the node has power, NODE.off orders it to be cut. `hangs`
lets no question be answered, and with `lies` an order is taken and forgotten.
"""

import base64
import http.server
import json
import ssl
import sys
import time
from pathlib import Path

PORT = 443
USER, PASSWORD = "hb", "s3cret of the card"


class Card(http.server.BaseHTTPRequestHandler):
    """Answers one question."""

    folder = Path()

    def _node(self):
        while (self.folder / "hangs").exists():
            time.sleep(0.1)
        words = self.headers.get("Authorization", "").partition("Basic ")[2]
        if base64.b64decode(words) != f"{USER}:{PASSWORD}".encode():
            self._say(401, {"error": {"message": "who are you?"}})
            return ""
        return self.path.removeprefix("/redfish/v1/Systems/").partition("/")[0]

    def do_GET(self):
        """Tell whether a node has power, and how it is cut."""
        node = self._node()
        if node:
            power = "On" if (self.folder / f"{node}.on").exists() else "Off"
            reset = {"target": f"/redfish/v1/Systems/{node}/Actions/ComputerSystem.Reset"}
            self._say(200, {"PowerState": power, "Actions": {"#ComputerSystem.Reset": reset}})

    def do_POST(self):
        """Cut it, and do not wait for that."""
        node = self._node()
        order = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if node:
            if order["ResetType"] == "ForceOff" and not (self.folder / "lies").exists():
                (self.folder / f"{node}.off").touch()
            self._say(202, {})

    def _say(self, status, document):
        text = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_words):
        """Say nothing."""


class Cards(http.server.ThreadingHTTPServer):
    """All cards."""

    def handle_error(self, _request, _client):
        """Who asked may have been ended meanwhile."""


def main():
    """Serve until killed."""
    folder, address, certificate, key = sys.argv[1:]
    Card.folder = Path(folder)
    server = Cards((address, PORT), Card)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
