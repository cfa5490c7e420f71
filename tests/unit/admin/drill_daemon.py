"""A daemon for `hbmgr drill`."""

import argparse

from opensvc_hb import __version__
from opensvc_hb.admin.nodes.transport import Nodes
from opensvc_hb.admin.services import drill
from opensvc_hb.cli.hbmgr.changes import drill as drill_command
from opensvc_hb.cli.hbmgr.terminal import Terminal
from opensvc_hb.errors import HbError


class Daemon:
    """Answers for a cluster in which `web` runs on n1; `fails`: the node to which a switch fails."""

    def __init__(self, monkeypatch, there="STOPPED", fails=""):
        self.states, self.fails, self.switched = {"n1": "STARTED", "n2": there}, fails, []
        monkeypatch.setattr("opensvc_hb.node.daemon_queries.query", self.answer)
        monkeypatch.setattr(drill_command, "flush_journal", lambda _place: None)
        monkeypatch.setattr(drill, "TRIAL_S", 0.0)
        self.findings = []
        self.readiness = {}
        self.lacks, self.found = [], {"warnings": []}
        monkeypatch.setattr(drill, "compare_nodes", lambda _place: self.found)
        self.nodes = Nodes(dict.fromkeys(self.states, lambda _request: {"errors": self.lacks}))
        monkeypatch.setattr(drill_command, "own_node", lambda _root: self.nodes)

    def drill(self, root, **options):
        self.run = Terminal(argparse.Namespace(format="json", **{"yes": True, **options}))
        drill_command.drill_service(self.run.session(root, self.nodes), "web")

    def answer(self, _place, message, *_limit_s):
        if message["request"] == "round-trip":
            (other,) = set(self.states) - {message["from"]}
            why_not = "" if self.states[other] == "STOPPED" else f"{other} is not heard"
            return {"node": "" if why_not else other, "why_not": why_not, "group": ["web"]}
        if message["request"] == "command":
            if message["to"] == self.fails:
                raise HbError("web: refused")
            self.switched.append(message["to"])
            self.states = {node: "STARTED" if node == message["to"] else "STOPPED" for node in self.states}
        instances = {node: {"state": state} for node, state in self.states.items()}
        web = {"service": "web", "nodes": ["n1", "n2"], "instances": instances}
        web["readiness"] = dict(self.readiness)
        off = {**web, "service": "off", "instances": {"n1": {"state": "FROZEN_STOP"}}}
        return {
            "status": {
                "node": "n1",
                "version": __version__,
                "peers": {"n2": {"version": __version__, "runs_openha": False}},
                "findings": self.findings,
                "services": {"off": off, "web": web},
            }
        }
