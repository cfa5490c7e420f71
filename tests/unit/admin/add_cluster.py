"""Two nodes for `hbmgr add`, and the keyboard of its dialogue."""

import io

from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.admin.services import add
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.changes import services
from opensvc_hb.cli.hbmgr.changes.add import AddDialogue, wanted_service
from opensvc_hb.cli.hbmgr.terminal import Terminal
from opensvc_hb.errors import ExitCode
from opensvc_hb.node.paths import Root
from tests.unit.admin.fake_nodes import message_of, reply_of

NODES = {"n1": [("eth0", "10.0.0.1", 24, False)], "n2": [("eth5", "10.0.0.2", 24, False)]}
EXT4 = {"problem": "", "size_bytes": 1 << 30, "type": "ext4", "label": "", "uuid": "0"}


class Cluster:
    """Two nodes on this machine, each with a tree of its own; their daemon is this object."""

    def __init__(self, folder, monkeypatch):
        self.roots = {name: Root(folder / name) for name in NODES}
        self.seen = {name: {} for name in NODES}
        """What a node sees otherwise than it is here, and its answers by request; True fails."""
        self.is_started = False
        for root in self.roots.values():
            root.hb.mkdir(parents=True)
            (root.hb / "nodes").write_text("n1\nn2\n")
        self.script = folder / "launcher"
        self.script.write_text("#!/bin/sh\ntest $1 != status\n")
        self.script.chmod(0o755)
        monkeypatch.chdir(folder)
        monkeypatch.setattr(add, "nodes_running", lambda *_: ["n1"] * self.is_started)
        monkeypatch.setattr(add, "is_at_rest", lambda *_: not self.is_started)
        monkeypatch.setattr(add, "start_new_service", lambda *_: setattr(self, "is_started", True))

    def ask(self, name):
        def asked(request):
            request = message_of(request)
            seen = {
                "service probe": {"errors": []},
                "service gateway": {"value": self.seen[name].get("gateway_check")},
                **self.seen[name],
            }  # no test may ask this machine's network
            answer = seen.get(request["do"])
            if answer is True:
                raise Refused(f"{name}: no space left on device")
            if answer is not None:
                return answer(request) if callable(answer) else answer
            reply = reply_of(self.roots[name], name, request)
            if request["do"] == "service look":
                reply = {**reply, "addresses": NODES[name]}
                reply.update({key: value for key, value in seen.items() if not key.startswith("service ")})
            if request["do"] == "service judge":  # this machine has no eth5, and its own engines
                lacking = ("interface eth", "shop", "/d ", "/other ", "keeps its volumes")
                reply["errors"] = [line for line in reply["errors"] if not any(it in line for it in lacking)]
                reply.update(seen.get("judged", {}))
            return reply

        return asked

    def session(self, options, node="n1"):
        self.run = Terminal(options)
        return self.run.session(self.roots[node], Nodes({name: self.ask(name) for name in (node, *NODES)}))

    def type(self, command, *words, node="n1", form="json"):
        """Run a command about `web`, and let its errors through; return its terminal."""
        options = make_parser([command]).parse_args([command, "web", *map(str, words), "--format", form])
        session = self.session(options, node)
        if command == "add":
            add.add_service(session, wanted_service(options), AddDialogue())
        else:
            getattr(services, f"_{command.replace('-', '_')}")(session, options)
        return self.run

    def add(self, *words, form="json"):
        return ExitCode.DONE, "\n".join(self.type("add", *words, form=form).output)

    def files(self):
        return {name: [path.name for path in root.etc.glob("web*")] for name, root in self.roots.items()}


class Keyboard(io.StringIO):
    """What a person types."""

    def isatty(self):
        return True
