"""Two nodes for `hbmgr sync`. While a node runs a step, its own files are at `disk`."""

import contextlib
import io
import json
import os
import sys

from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.admin.requests import local_client
from opensvc_hb.admin.sync import changes, requests
from opensvc_hb.admin.sync.command import WantedSync, sync_services
from opensvc_hb.agent.adapters.comparison.differences import NodeComparison
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.terminal import Terminal
from opensvc_hb.errors import ExitCode, HbError
from opensvc_hb.node.comparison_records import (
    NodeDocument,
    decode_document,
    encode_document,
)
from opensvc_hb.node.paths import Root

SSH = """#!/bin/sh
while [ "$1" = -o ]; do shift 2; done
[ "$1" = -- ] && shift
export NODE=$1; shift; eval "$*"
"""
PODMAN = """#!/bin/sh
image=$(dirname "$0")/$NODE.image
case $1 in
image) case $3 in *Created*) date -ur "$image" +%FT%T.%NZ ;; *) cat "$image" ;; esac ;;
save) cat "$image" ;;
pull) cp "$(dirname "$0")/registry.image" "$image" ;;
load) if [ -e "$image.full" ]; then echo no space left >&2; else cat >"$image"; fi ;;
esac
exit 0
"""
NODES = ("n1", "n2")


class Cluster:
    """The service `web` runs on n1. The files of n2 are the older ones, unless a test says otherwise."""

    def __init__(self, top, monkeypatch):
        self.top = top
        self.disk = top / "disk"
        self.roots = {node: Root(top / f"root-{node}") for node in NODES}
        self.running = {"web": "n1"}
        self.before = {}  # a function to call before a step
        self.processes = {}
        self._monkeypatch = monkeypatch
        for node in NODES:
            self.roots[node].hb.mkdir(parents=True)
            (top / node / "conf").mkdir(parents=True)
        self.configure()
        for name, text in (("ssh", SSH), ("podman", PODMAN)):
            self.write("bin", name, text).chmod(0o755)
        monkeypatch.setenv("PATH", f"{top}/bin:{os.environ['PATH']}")
        monkeypatch.setenv("NODE", "n1")
        monkeypatch.setattr(
            requests, "is_started", lambda root, name: root is self.roots.get(self.running.get(name))
        )
        monkeypatch.setattr(changes, "list_processes", lambda: self.processes)
        monkeypatch.setattr(changes, "other_units", lambda _own: {})

    def file_text(self, lines=""):
        text = f"[DEFAULT]\nservice_type = TST\nnodes = n1 n2\nconfig_paths = DISK/conf\n{lines}\n"
        return text.replace("DISK", str(self.disk))

    def configure(self, lines="", name="web"):
        for root in self.roots.values():
            (root.etc / f"{name}.env").write_text(self.file_text(lines))

    def write(self, node, name, text, is_newest=False):
        path = self.top / node / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        mtime = 4e9 if is_newest else {"n1": 2000}.get(node, 1000)
        os.utime(path, (mtime, mtime))
        return path

    def differ(self, *names):
        for name in names:
            self.write("n1", name, "new")
            self.write("n2", name, "old")

    def files(self, folder):
        top = self.top / folder
        return {str(path.relative_to(top)): path.read_text() for path in top.rglob("*") if path.is_file()}

    @contextlib.contextmanager
    def on(self, node):
        (self.top / node).rename(self.disk)
        try:
            with self._monkeypatch.context() as patch:
                patch.setenv("NODE", node)
                yield
        finally:
            self.disk.rename(self.top / node)

    def client(self, node):
        def ask(request):
            self.before.get((node, request.kind.verb.split()[-1]), bool)()
            with self.on(node):
                return local_client(self.roots[node], node)(request)

        return ask

    def compare(self):
        """Do a round of the daemons; return the spare node's findings."""
        running = self.running["web"]
        (spare,) = set(NODES) - {running}
        with self.on(running):
            description = NodeComparison(Loader(self.roots[running], running), "web", (), b"").describe()
        sent = encode_document(NodeDocument("1", key=1, descriptions={"web": description}))
        description = decode_document(json.loads(json.dumps(sent))).descriptions["web"]
        with self.on(spare):
            return NodeComparison(Loader(self.roots[spare], spare), "web", (), b"").compare(
                running, description
            )

    def session(self, options, typed_on, answers):
        terminal = Terminal(options)
        terminal.is_interactive = answers is not None
        self._monkeypatch.setattr(sys, "stdin", io.StringIO(answers))
        return terminal.session(
            self.roots[typed_on], Nodes({node: self.client(node) for node in (typed_on, *NODES)})
        )

    def sync(self, line="web", typed_on="n1", answers=None):
        options = make_parser(["sync"]).parse_args(["sync", *line.split()])
        session = self.session(options, typed_on, answers)
        code = ExitCode.DONE
        try:
            sync_services(
                session, WantedSync(options.services, options.all, options.source, options.fetch_from)
            )
        except HbError as error:
            code = error.exit_code
            session.report(str(error))
        self.printed = "\n".join(session.operator.output).replace(f"{self.disk}/", "")
        return code

    def add_session(self, answers):
        return self.session(make_parser(["add"]).parse_args(["add", "web"]), "n1", answers)
