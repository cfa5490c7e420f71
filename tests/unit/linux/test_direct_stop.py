"""An urgent stop ends the containers of several projects by signals, and only if it can see them all."""

import json
import signal
import subprocess

import pytest

from opensvc_hb.guardian import queries
from opensvc_hb.linux.containers import direct_stop, engine_files
from opensvc_hb.linux.containers.declared import PROJECT
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.node.ownership import Holding, HoldingKind


class Node:
    """Docker's files, and one child process for each running container."""

    def __init__(self, top, monkeypatch):
        self.top = top
        self.children = {}
        (top / "daemon.json").write_text(json.dumps({"data-root": str(top)}))
        monkeypatch.setattr(engine_files, "DAEMON_JSON", str(top / "daemon.json"))
        (top / "docker.pid").write_text("77\n")
        self.daemon_argv = ["/usr/sbin/dockerd", "-H", "fd://"]
        monkeypatch.setattr(engine_files, "PID_FILE", str(top / "docker.pid"))
        monkeypatch.setattr(engine_files, "command_line", lambda _pid: self.daemon_argv)
        monkeypatch.setattr(queries, "_containers_in_files", direct_stop.containers_in_files)
        monkeypatch.setattr(direct_stop, "GRACE_S", 0.2)
        monkeypatch.setattr(direct_stop, "processes_of", self.processes_of)
        monkeypatch.setattr(direct_stop, "container_id_of", self.container_id_of)
        monkeypatch.setattr(engine_files, "container_id_of", self.container_id_of)

    def run(self, project, stop_signal="SIGTERM", policy="no", has_files=True):
        container_id = f"{len(self.children):064x}"
        self.children[container_id] = subprocess.Popen(["sleep", "600"])
        if has_files:
            folder = self.top / "containers" / container_id
            folder.mkdir(parents=True)
            config = {"Labels": {PROJECT: project}, "StopSignal": stop_signal}
            (folder / "config.v2.json").write_text(json.dumps({"Config": config}))
            (folder / "hostconfig.json").write_text(json.dumps({"RestartPolicy": {"Name": policy}}))
        return self.children[container_id]

    def processes_of(self, ids):
        return tuple(read_pid(self.children[each].pid) for each in ids if self.children[each].poll() is None)

    def container_id_of(self, pid, _engine="docker"):
        return next((each for each, child in self.children.items() if child.pid == pid), None)


@pytest.fixture
def node(tmp_path, monkeypatch):
    made = Node(tmp_path, monkeypatch)
    yield made
    for child in made.children.values():
        child.kill()
        child.wait()


def test_each_container_gets_its_stop_signal_and_is_killed_if_it_ignores_that(node):
    children = [node.run("blog", "SIGUSR1"), node.run("wiki", "SIGWINCH"), node.run("bystander")]
    assert direct_stop.end_projects({"blog", "wiki", "never-started"})
    assert [child.poll() for child in children] == [-signal.SIGUSR1, -signal.SIGKILL, None]


@pytest.mark.parametrize("odd", [{"policy": "always"}, {"has_files": False}])
def test_container_that_would_restart_or_is_unknown_leaves_the_stop_to_the_daemon(node, odd):
    children = [node.run("blog"), node.run("wiki", **odd)]
    assert not direct_stop.end_projects({"blog", "wiki"})
    assert [child.poll() for child in children] == [None, None]


@pytest.mark.parametrize("argv", [["/usr/sbin/dockerd", "--data-root=/srv/docker"], ["/bin/sleep"], []])
def test_files_do_not_count_unless_the_running_daemon_uses_them(node, argv):
    node.run("blog")
    node.daemon_argv = argv
    assert direct_stop.containers_in_files() is None


def test_guardian_finds_the_containers_of_a_project_and_their_policies_without_the_engine(node):
    node.run("blog")
    node.run("wiki")
    node.run("blog", policy="always")
    first, _, third = node.children
    found = queries.find_containers(Holding(HoldingKind.PROJECT, "blog"))
    assert sorted(found) == [(first, False), (third, True)]
