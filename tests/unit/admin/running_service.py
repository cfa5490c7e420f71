"""A service that runs on its disk, with further files for `hbmgr move-data`."""

import os

import pytest

from opensvc_hb.agent.support import frozen
from opensvc_hb.node import daemon_queries
from tests.unit.admin.add_cluster import NODES
from tests.unit.admin.data_cluster import (
    ROWS,
    files_in,
    fill,
)

MORE = {"letter": "text"}


class Running:
    """The service of `cluster` runs on n1, and has further files in `more`; this object is its daemon."""

    def __init__(self, cluster, monkeypatch):
        cluster.add_all()
        self.cluster = cluster
        self.more = cluster.data.with_name("more")
        self.copy = cluster.disk / f".hbmgr{self.more}"
        fill(self.more, MORE)
        self.target = {"word": "on", "why": ""}
        for name in NODES:
            cluster.seen[name].update({"service mount": {}, "service unmount": {}})
        monkeypatch.setattr(daemon_queries, "query", self.query)
        monkeypatch.setattr(os.path, "ismount", lambda _path: True)

    def query(self, _root, request, *_limit):
        if request["request"] == "command":
            self.target = {"word": request["verb"], "why": request["reason"]}
        states = ("STARTED", "STOPPED") if self.target["word"] == "on" else ("FROZEN_STOP", "FROZEN_STOP")
        instances = {node: {"state": state} for node, state in zip(NODES, states)}
        return {
            "status": {"services": {"web": {"service": "web", "wish": self.target, "instances": instances}}}
        }

    def type(self, command, *words, node="n1"):
        return self.cluster.type(command, *words, node=node)

    def frozen_nodes(self):
        return [node for node, root in self.cluster.roots.items() if frozen.is_frozen(root, "web")]

    def expect(self, is_moved):
        assert (self.target["word"], self.frozen_nodes()) == ("on", [])
        assert (files_in(self.copy), files_in(self.more)) == ((MORE, {}) if is_moved else ({}, MORE))
        self.expect_layout(has_own_directory=is_moved)
        for root in self.cluster.roots.values():
            assert (root.etc / "web.env").read_text().count(f"mnt = {self.more}\n") == is_moved

    def expect_layout(self, has_own_directory):
        cluster = self.cluster
        found = (files_in(cluster.disk), files_in(cluster.bound_data))
        assert found == (({}, ROWS) if has_own_directory else (ROWS, {}))
        mount_point = cluster.own_mount if has_own_directory else cluster.data
        for root in cluster.roots.values():
            text = (root.etc / "web.env").read_text()
            assert f"dev = /d\nmnt = {mount_point}\n" in text
            assert text.count("/.hbmgr/") == text.count(f"dev = {mount_point}/.hbmgr/")
            assert (f"/.hbmgr{cluster.data}\nmnt = {cluster.data}\n" in text) == has_own_directory


@pytest.fixture
def running(cluster, monkeypatch):
    return Running(cluster, monkeypatch)
