"""Two nodes for `hbmgr setup`."""

import pytest

from opensvc_hb.admin.cluster.files import (
    FoundWatchdog,
)
from opensvc_hb.admin.cluster.setup import Setup
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.changes.setup import SetupDialogue, setup_options
from opensvc_hb.cli.hbmgr.terminal import Terminal
from opensvc_hb.node.paths import Root
from tests.unit.admin.fake_nodes import message_of, reply_of

LOOPBACK = {"n1": "127.0.0.1", "n2": "127.0.0.2"}
ALL = {**LOOPBACK, "n3": "127.0.0.3"}


class Pair:
    """Two nodes and a spare one on this machine, each with its own tree, which reach each other on `lo`."""

    def __init__(self, folder):
        self.roots = {name: Root(folder / name) for name in ALL}
        self.refusing = {}
        """What a node refuses, by its name."""
        self.disks = {}
        """Where a disk's name leads a node that sees another one."""
        self.watchdogs = {}
        self.open_login = pytest.fail  # the way to a witness
        self.login_remedies = {}  # for each node whose ssh fails
        self.runs_check = False
        self.asks_nobody = False
        """Whether etcd and cards are believed in: there are none."""

    def ask(self, name):
        """Return how a node is asked."""

        def asked(request):
            request = message_of(request)
            if request["do"] == self.refusing.get(name):
                raise Refused(f"{name}: no space left on device")
            if request["do"] == "check" and not self.runs_check:  # a program of its own
                return {"text": "in order", "is_right": True}
            if request["do"] == "login try":
                return {"remedy": self.login_remedies.get(name)}
            if request["do"] == "judge" and self.asks_nobody:
                return {"errors": []}
            if name in self.disks and "disk" in request:
                request = {**request, "disk": self.disks[name]}
            reply = self.answer(name, request)
            if request["do"] == "look":
                reply["addresses"] = [("lo", ALL[name], 8, False)]
                reply["watchdog"] = self.watchdogs.get(name)
            return reply

        return asked

    def answer(self, name, message):
        return reply_of(self.roots[name], name, message)

    def command(self, words, source="n1"):
        options = make_parser(["setup"]).parse_args(["setup", "other", "--format", "json", *words])
        self.terminal = Terminal(options)
        session = self.terminal.session(self.roots[source], Nodes({source: self.ask(source)}, self.ask))
        return Setup(session, setup_options(options), SetupDialogue(), self.open_login)

    def set_up(self, *words, source="n1", other=""):
        """Run the command on a node, as a program would; returns its exit code and its output."""
        code = self.command(words, source).execute(other or {"n1": "n2", "n2": "n1"}[source])
        return code, "\n".join(self.terminal.output)

    def files(self, name):
        """Return what is in a node's directory."""
        place = self.roots[name].hb
        return {str(path.relative_to(place)): path.read_text() for path in place.rglob("*") if path.is_file()}


INTEL = FoundWatchdog("iTCO_wdt", 6)
