"""A docker host with compose stacks, and a running service that has one of them."""

import os

import pytest

from opensvc_hb.admin.data import work
from opensvc_hb.admin.kinds.compose import ComposeKind
from opensvc_hb.admin.services import join
from opensvc_hb.admin.services.stack_sections import with_stacks
from opensvc_hb.linux.containers import declared
from opensvc_hb.linux.containers.stack import KeptStacks, Stack, encode_stack
from opensvc_hb.linux.tracking.data_paths import DataPlace
from opensvc_hb.node import daemon_queries
from opensvc_hb.node.stored_plans import stored_plans
from tests.unit.admin.data_cluster import files_in, fill
from tests.unit.fake_engine import FakeEngine, short_directory

HEAD = "[DEFAULT]\nservice_type = TST\nnodes = n1 n2\n\n[hb#0]\ntype = OpenHA\n"
PAGES = {"page": "text", "sub/draft": "more"}


def stack(project):
    return {"file": f"/opt/{project}/compose.yaml", "project": project}


class Host(FakeEngine):
    """An engine whose list has all that a real one tells of each container."""

    def __init__(self, top):
        super().__init__(top / "docker.sock")
        self.top = top
        self.rows = []

    def add(self, project, networks=(), mounts=(), state="running", mode="bridge"):
        folder = self.top / project
        fill(folder, {"compose.yaml": ""})
        labels = {"": project, ".working_dir": str(folder), ".config_files": "compose.yaml"}
        self.rows.append(
            {
                "Id": project,
                "Names": [f"/{project}-1"],
                "State": state,
                "Labels": {f"{declared.PROJECT}{key}": text for key, text in labels.items()},
                "Mounts": list(mounts),
                "NetworkSettings": {"Networks": {name: {} for name in networks}},
                "HostConfig": {"NetworkMode": mode},
            }
        )
        return str(folder / "compose.yaml")

    def reply(self, method, path):
        return (200, self.rows) if path.startswith("/containers/json") else super().reply(method, path)


@pytest.fixture
def host(monkeypatch):
    with short_directory() as top:
        made = Host(top)
        monkeypatch.setattr(declared, "SYSTEM_SOCKET", str(made.path))
        yield made
        made.close()


def write_service(cluster, name, projects, head=HEAD):
    for root in cluster.roots.values():
        (root.etc / f"{name}.env").write_text(with_stacks(head, [*map(stack, projects)], {}))


class Running:
    """The service web runs on n1 with the stack blog, next to the stack wiki; this object is their daemon."""

    def __init__(self, cluster, host, monkeypatch):
        self.cluster = cluster
        cluster.is_started = True
        self.state = "STARTED"
        self.is_wiki_up = True
        self.pages = cluster.data.with_name("pages")
        cluster.disk = cluster.disk.rename(cluster.own_mount)
        self.copy = cluster.disk / f".hbmgr{self.pages}"
        fill(self.pages, PAGES)
        self.file = host.add("wiki", mounts=[{"Source": str(self.pages), "RW": True}])
        write_service(
            cluster, "web", ["blog"], f"{HEAD}[fs#1]\ntype = ext4\ndev = /d\nmnt = {cluster.disk}\n"
        )
        self.former_text = self.texts()[0]
        cluster.seen["n2"]["service judge"] = {"errors": []}
        cluster.seen["n1"].update(
            {
                "service judge": lambda _: {"errors": [], "runs": self.is_wiki_up, "restarts": [["up"]]},
                "service places": {"places": [DataPlace(str(self.pages), "/pages of wiki")]},
                "service stop": lambda _: self.set_wiki(False),
                "service restart": lambda _: self.set_wiki(True),
            }
        )
        monkeypatch.setattr(ComposeKind, "existing", lambda *_: {"project": "wiki"})
        monkeypatch.setattr(join, "describe_applications", lambda *_: (encode_stack(Stack("wiki")),))
        monkeypatch.setattr(join, "report_differences", lambda *_: None)
        monkeypatch.setattr(daemon_queries, "query", self.query)
        monkeypatch.setattr(os.path, "ismount", lambda _path: True)
        run_ok = work.run_ok
        monkeypatch.setattr(work, "run_ok", lambda *argv: argv[0] == "sync" or run_ok(*argv))

    def set_wiki(self, is_up):
        self.is_wiki_up = is_up
        return {}

    def query(self, *_):
        instances = {"n1": {"state": self.state}, "n2": {"state": "STOPPED"}}
        return {"status": {"services": {"web": {"service": "web", "instances": instances}}}}

    def type(self, command, *words, node="n1"):
        return self.cluster.type(command, *words, node=node)

    def join(self, *words, node="n1"):
        return self.type("add", "--compose", self.file, "--move-data", "--start", *words, node=node)

    def texts(self):
        return [(root.etc / "web.env").read_text() for root in self.cluster.roots.values()]

    def expect(self, has_joined):
        assert (files_in(self.copy), files_in(self.pages)) == ((PAGES, {}) if has_joined else ({}, PAGES))
        for root, text in zip(self.cluster.roots.values(), self.texts()):
            assert text.count("[container#wiki]") == text.count(f"mnt = {self.pages}\n") == has_joined
            assert bool(KeptStacks(str(root.var)).get("wiki")) == has_joined
        assert not stored_plans(self.cluster.roots["n1"])
