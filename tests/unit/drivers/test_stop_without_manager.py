"""A stop ends a container whose engine is silent or answers with errors, and leaves its neighbours alone.

A child process stands for each container. The engines' files are real files.
"""

import json
import signal
import socket
import subprocess

import pytest

from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.errors import ActionError
from opensvc_hb.guardian import queries
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.containers import declared, direct_stop, engine_files, private_engine
from opensvc_hb.linux.containers.docker_api import Conversation, EngineRefusedError, EngineTimeout
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.storage.mounts import parse_mountinfo
from opensvc_hb.linux.tracking.application import Application
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.unit.docker_service import Service, engine, named
from tests.unit.driver_loader import Recorder, checked, context, converted, driver, module
from tests.unit.fake_engine import short_directory

NAME = "svc1.container.1"
STOPPED = -signal.SIGUSR1  # the exit status after the containers' own stop signal


class Node:
    def __init__(self, top, monkeypatch):
        self.top = top
        self.children = {}
        self.engines = {}
        self.podman_list = []
        self.write("daemon.json", {"data-root": str(top)})
        (top / "storage.conf").write_text(f'[storage]\ngraphroot = "{top}"\n')
        monkeypatch.setattr(engine_files, "DAEMON_JSON", str(top / "daemon.json"))
        monkeypatch.setattr(engine_files, "PODMAN_SETTINGS", str(top / "storage.conf"))
        monkeypatch.setattr(engine_files, "_has_usual_data_root", lambda: True)
        for user in (declared, direct_stop, private_engine, module("container._docker_actions")):
            monkeypatch.setattr(user, "processes_of", self.processes_of)
        for user in (engine_files, direct_stop, private_engine):
            monkeypatch.setattr(user, "container_id_of", self.container_id_of)

    def write(self, name, document):
        (self.top / name).parent.mkdir(parents=True, exist_ok=True)
        (self.top / name).write_text(json.dumps(document))

    def run(self, name, engine_name="docker", project="other", policy="no", is_running=True, key=None):
        key = key or named(len(self.children) + 1).id
        self.children[key] = subprocess.Popen(["sleep", "600"])
        self.engines[key] = engine_name
        if engine_name == "podman":
            self.podman_list.append({"id": key, "names": [name]})
            self.write("overlay-containers/containers.json", self.podman_list)
            annotations = {"org.opencontainers.image.stopSignal": str(-STOPPED)}
            self.write(f"overlay-containers/{key}/userdata/config.json", {"annotations": annotations})
        else:
            config = {"Labels": {declared.PROJECT: project}, "StopSignal": "SIGUSR1"}
            record = {"Name": f"/{name}", "Config": config, "State": {"Running": is_running}}
            self.write(f"containers/{key}/config.v2.json", record)
            self.write(f"containers/{key}/hostconfig.json", {"RestartPolicy": {"Name": policy}})
        return self.children[key]

    def processes_of(self, ids):
        return tuple(read_pid(self.children[key].pid) for key in ids if self.children[key].poll() is None)

    def container_id_of(self, pid, engine_name="docker"):
        keys = (key for key, child in self.children.items() if child.pid == pid)
        return next((key for key in keys if self.engines[key] == engine_name), None)


@pytest.fixture
def node(monkeypatch):
    with short_directory() as top:
        node = Node(top, monkeypatch)
        yield node
        for child in node.children.values():
            child.kill()
            child.wait()


def raising(error):
    def fail(*_words, **_more):
        raise error

    return fail


@pytest.fixture(params=[EngineTimeout, EngineRefusedError])
def failed_docker(request, monkeypatch):
    monkeypatch.setattr(Conversation, "_http_request", raising(request.param("docker has failed")))


def docker_stop(node):
    resource = Service(node.top).first
    resource.stop()
    return resource.held()


def compose_stop(node):
    kind = driver("container.compose")
    driver_context = context(node.top, Recorder(()), default=lambda _: None, service_resources=tuple)
    resource = kind("container#1", converted(kind, type="compose", file="/srv/compose.yaml"), driver_context)
    resource.stop()
    return resource.held()


def application_stop(node):
    application = Application(containers=(Holding(HoldingKind.CONTAINER, f"docker:{NAME}"),))
    belongings = ManagedParts(application, str(node.top / "run/opensvc"), None)
    belongings.stop(boottime() + 30, print)
    return belongings.held()


@pytest.mark.usefixtures("failed_docker")
@pytest.mark.parametrize("stop", [docker_stop, compose_stop, application_stop])
class TestSystemDocker:
    def test_container_gets_its_stop_signal(self, node, stop):
        own = node.run(NAME, project="svc1-1")
        neighbour = node.run("neighbour")
        assert stop(node) == ()
        assert (own.poll(), neighbour.poll()) == (STOPPED, None)

    @pytest.mark.parametrize("doubt", [{"policy": "always"}, {"is_running": False}])
    def test_stop_fails_if_docker_may_start_the_container_later(self, node, stop, doubt):
        own = node.run(NAME, project="svc1-1", **doubt)
        with pytest.raises(ActionError, match="docker has failed"):
            stop(node)
        assert own.poll() is None


@pytest.mark.usefixtures("failed_docker")
def test_port_is_not_called_taken_while_docker_cannot_tell_whose_it_is(node):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        service = Service(node.top, run_args=f"-p {listener.getsockname()[1]}:80")
        lines = checked(service.first)
    assert "docker has failed" in lines
    assert "run_args" not in [line.keyword for line in lines]


def test_private_daemon_with_a_failed_disk_is_killed_after_its_last_container(node, monkeypatch):
    service = Service(node.top, count=2, private=True)
    children = [node.run("first"), node.run("second")]
    kills = []
    monkeypatch.setattr(type(service.first.daemon), "kill", lambda _self, reason: kills.append(reason))
    with engine(service, named(1), named(2)) as fake:
        fake.image = lambda _name: (500, {"message": "input/output error"})
        service.containers[1].stop()
        assert ([child.poll() for child in children], kills) == ([None, -signal.SIGTERM], [])
        service.first.stop()
    assert (children[0].poll(), kills) == (-signal.SIGTERM, ["docker daemon: input/output error"])


def test_agents_own_engine_has_the_containers_that_mount_its_files(node, monkeypatch):
    """A backup's container may have the whole disk mounted."""
    own, backup = node.run("own"), node.run("backup")
    line = "9 1 8:2 {} {} rw - ext4 /dev/sdc rw\n"
    tables = {
        f"/proc/{own.pid}/mountinfo": line.format("/docker/containers/1/hostname", "/etc/hostname"),
        f"/proc/{backup.pid}/mountinfo": line.format("/docker/containers/1", "/data"),
    }
    monkeypatch.setattr(private_engine, "text_of", tables.get)
    monkeypatch.setattr(private_engine, "read_mounts", lambda: parse_mountinfo(line.format("/", "/nowhere")))
    private_engine.PrivateEngine("/nowhere/docker/").end(boottime() + 30, print)
    assert (own.poll(), backup.poll()) == (-signal.SIGTERM, None)


def test_known_container_of_an_agents_own_engine_is_ended_although_its_directory_is_unknown(node):
    own, neighbour = node.run("own", key="a" * 64), node.run("neighbour")
    private_engine.PrivateEngine("volume/docker", known_ids=["a" * 64]).end(boottime() + 30, print)
    assert (own.poll(), neighbour.poll()) == (-signal.SIGTERM, None)


def failing_tool(argv, *_limits):
    return CommandResult(argv, 125, "", "database is locked")


@pytest.mark.parametrize("podman", [raising(ActionError("podman did not end")), failing_tool])
def test_podmans_container_gets_its_stop_signal_without_podman(node, monkeypatch, podman):
    own, neighbour = node.run(NAME, "podman"), node.run("neighbour", "podman")
    kind = driver("container.podman")
    recorder = Recorder()
    recorder.run = podman
    driver_context = context(node.top, recorder, default=lambda _: None, service_resources=tuple)
    resource = kind("container#1", converted(kind, type="podman", image="web:1"), driver_context)
    monkeypatch.setattr(
        type(resource.managed), "processes", lambda it: node.processes_of(it._container_ids())
    )
    resource.stop()
    assert (own.poll(), neighbour.poll()) == (STOPPED, None)


@pytest.mark.parametrize("engine_name", ["docker", "podman"])
def test_guardian_asks_the_engine_only_if_its_files_lack_a_running_container(node, monkeypatch, engine_name):
    monkeypatch.setattr(declared.Containers, "existing", raising(ActionError("the engine was asked")))
    holding = Holding(HoldingKind.CONTAINER, f"{engine_name}:{NAME}")
    node.run(NAME, engine_name)
    node.run("neighbour", engine_name)
    assert queries.find_containers(holding) == [queries.Found(named(1).id, restarts=False)]
    node.write("overlay-containers/containers.json", node.podman_list[:1])
    node.write(f"containers/{named(2).id}/config.v2.json", "damaged")
    with pytest.raises(ActionError, match="was asked"):
        queries.find_containers(holding)


def test_podmans_container_has_not_ended_while_its_monitor_may_restart_it(node):
    own = node.run(NAME, "podman", key="f" * 64)  # other tests run at the same time, and see the monitor
    own.kill()
    own.wait()
    (node.top / "conmon").symlink_to("/bin/sh")
    argv = [node.top / "conmon", "-c", "echo; read line", "f" * 64]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as monitor:
        monitor.stdout.readline()
        assert [container.name for container in engine_files.running_in_podman()] == [NAME]
    assert engine_files.running_in_podman() == []


@pytest.mark.parametrize("virsh", [raising(ActionError("virsh did not end")), failing_tool])
def test_virtual_machine_is_killed_at_its_deadline_without_libvirt(node, monkeypatch, virsh):
    guest = node.run("guest")
    kind = type("Kvm", (driver("container.kvm"),), {"top": node.top})
    recorder = Recorder()
    recorder.run = virsh
    resource = kind(
        "container#1", converted(kind, type="kvm"), context(node.top, recorder, default=lambda _: None)
    )
    monkeypatch.setattr(type(resource.managed), "processes", lambda _: node.processes_of(node.children))
    resource.kill_at = boottime() + 0.05
    resource.stop()
    assert (guest.poll(), resource.held()) == (-signal.SIGKILL, ())
