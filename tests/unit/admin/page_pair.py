"""Two nodes for `hbmgr web enable`. Their files are real; systemd and the server are stand-ins."""

import ssl
import time
from dataclasses import dataclass

from opensvc_hb.admin.cluster import web_page
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.host.network import Address
from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.web import command
from opensvc_hb.node.paths import Root
from tests.unit.admin.fake_nodes import message_of, reply_of


@dataclass
class PageNode:
    root: Root
    address: str
    is_up: bool = True
    is_enabled: bool = False
    started_at: float = 0.0  # 0 while the server does not run
    fails_with: str = ""  # the server does not start with options that have this text

    def text(self, name):
        path = self.root.top / name
        return path.read_text() if path.exists() else ""

    @property
    def options(self):
        return self.text("etc/default/opensvc-hb-web")

    @property
    def password(self):
        return self.text(self.root.hb / "web/password").strip()

    @property
    def certificate(self):
        text = self.text(self.root.hb / "web/certificate.pem")
        return text.partition("-----BEGIN PRIVATE")[0]

    def systemctl(self, _program, verb, _unit):
        if verb in ("enable", "disable"):
            self.is_enabled = verb == "enable"
        elif verb in ("start", "stop"):
            fails = self.fails_with and self.fails_with in self.options
            self.started_at = time.monotonic() if verb == "start" and not fails else 0.0

    def unit_property(self, name):
        return {
            "LoadState": "loaded",
            "UnitFileState": "enabled" if self.is_enabled else "disabled",
            "ActiveState": "active" if self.started_at else "inactive",
            "ExecMainStartTimestampMonotonic": str(round(self.started_at * 1e6)),
            "InvocationID": "1",
        }[name]


class PagePair:
    def __init__(self, folder, patch):
        self.n1 = PageNode(Root(folder / "n1"), "192.0.2.1")
        self.n2 = PageNode(Root(folder / "n2"), "2001:db8::2")
        self._nodes = {"n1": self.n1, "n2": self.n2}
        self._answering = self.n1
        for node in self._nodes.values():
            node.root.hb.mkdir(parents=True)
            node.root.var.mkdir(parents=True)
            (node.root.hb / "nodes").write_text("n1\nn2\n")
        patch.setattr("opensvc_hb.admin.requests.cluster_members", self._members)
        patch.setattr(web_page, "run_ok", lambda *words: self._answering.systemctl(*words))
        patch.setattr(web_page, "stdout_of", lambda *_words: "")
        patch.setattr(web_page, "_unit_property", lambda _root, name: self._answering.unit_property(name))
        patch.setattr(web_page, "addresses_here", lambda: [Address("eth0", self._answering.address, 24)])
        patch.setattr(web_page, "_served_certificate", self._served_certificate)

    def _served_certificate(self, _host, _port):
        return ssl.PEM_cert_to_DER_cert(self._answering.certificate)

    def _members(self, root):
        names = sorted(self._nodes, key=lambda name: self._nodes[name].root != root)
        return Nodes({name: self._client(name) for name in names})

    def _client(self, name):
        def send(request):
            self._answering = self._nodes[name]
            if not self._answering.is_up:
                raise Refused(f"{name}: No route to host")
            return reply_of(self._answering.root, name, message_of(request))

        return send

    def type(self, *words, on="n1"):
        options = make_parser(["web"]).parse_args(words)
        return command.COMMANDS["web"].run(options, self._nodes[on].root)
