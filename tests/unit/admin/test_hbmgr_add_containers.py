"""What `hbmgr add` learns of a node's containers and compose projects."""

import json
import shlex

import pytest

from opensvc_hb.admin.host import engines
from opensvc_hb.admin.kinds import compose as compose_kind
from opensvc_hb.admin.kinds.compose import ComposeKind, compose_differences
from opensvc_hb.admin.kinds.container import ContainerKind
from opensvc_hb.admin.kinds.run_options import docker_keywords, podman_keywords
from opensvc_hb.admin.services.draft import ServiceSpec, file_text
from opensvc_hb.agent.config.keywords import scoped
from opensvc_hb.agent.config.resolve import ResolvedConfig
from opensvc_hb.agent.config.sections import KEYS
from opensvc_hb.errors import HbError
from opensvc_hb.linux.containers.compose import Compose
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.parsing.ini import parse
from opensvc_hb.parsing.values import Kind
from tests.unit.driver_loader import module
from tests.unit.fake_engine import FakeContainer, FakeEngine, compose_variables, short_directory


class Node:
    """A docker engine, and a compose 2 that answers from `services` and `recreates`."""

    def __init__(self, top):
        self.top, self.file = top, str(top / "compose.yaml")
        (top / "compose.yaml").touch()
        self.engine = FakeEngine(top / "docker.sock")
        self.services = {"db": {}, "tool": {"profiles": ["debug"]}}
        self.recreates = ""

    def add(self, service, project="shop", files="compose.yaml", labels=(), **more):
        named = {"project": project, "service": service, "project.config_files": files, **dict(labels)}
        named = {"project.working_dir": str(self.top), **named}
        full = {f"com.docker.compose.{key}": text for key, text in named.items()}
        number = len(self.engine.containers) + 1
        self.engine.containers.append(FakeContainer(f"{project}-{service}-1", number, labels=full, **more))

    def run(self, argv, _limit_s):
        assert argv[:2] == ["env", "--ignore-environment"], "a start by the cluster has no shell's variables"
        profiles = {word.partition("=")[2] for word in argv if word.startswith("--profile=")}
        services = {
            name: each
            for name, each in self.services.items()
            if "profiles" not in each or profiles & {"*", *each["profiles"]}
        }
        name = next((word.partition("=")[2] for word in argv if word.startswith("--project-name")), "written")
        config = {"name": name, "services": services, "volumes": {"data": {"name": "shop_data"}}}
        output = "--dry-run" if "--help" in argv else json.dumps(config) if "config" in argv else ""
        return CommandResult(tuple(argv), 0, output, f" Container {self.recreates}  Recreate\n")


@pytest.fixture
def node(monkeypatch):
    with short_directory() as top:
        made = Node(top)
        monkeypatch.setattr(engines, "SYSTEM_SOCKET", str(made.engine.path))
        monkeypatch.setattr(compose_kind, "run", made.run)
        yield made
        made.engine.close()


def test_compose_project_name_is_asked_from_compose_when_no_containers_exist(node):
    """Under another name the project would get empty volumes. Files that compose finds itself are named."""
    for name in ("compose.override.yaml", ".env"):
        (node.top / name).touch()
    assert ComposeKind().existing(node.file) == {
        "file": node.file,
        "project": "written",
        "overrides": "compose.override.yaml",
        "env_files": ".env",
    }


@pytest.mark.parametrize("state", ["running", "exited"])
def test_compose_arguments_are_derived_from_existing_containers(node, state):
    labels = {"project.working_dir": "/srv", "project.environment_file": "/srv/prod.env"}
    node.add("db", files=f"{node.file},/etc/prod.yaml", labels=labels, state=state)
    assert ComposeKind().running() == [node.file] * (state == "running")
    assert ComposeKind().existing(node.file) == {
        "file": node.file,
        "project": "shop",
        "directory": "/srv",
        "overrides": "/etc/prod.yaml",
        "env_files": "prod.env",
    }


def test_compose_override_file_that_project_does_not_use_is_left_out_of_service(node):
    """It may be one for developers."""
    (node.top / "compose.override.yaml").touch()
    node.add("db")
    assert ComposeKind().existing(node.file)["overrides"] == "none"


def test_compose_profile_is_enabled_only_if_its_container_runs(node):
    """A stopped one may be a job that no start may repeat."""
    node.add("db")
    node.add("tool")
    assert ComposeKind().existing(node.file)["profiles"] == "debug"
    node.engine.named("shop-tool-1").state = "exited"
    assert "profiles" not in ComposeKind().existing(node.file)
    node.engine.named("shop-db-1").state = "exited"
    with pytest.raises(HbError, match="start the project as usual"):
        ComposeKind().existing(node.file)


def test_two_compose_projects_from_one_file_are_refused(node):
    """Either may have the data."""
    node.add("db")
    node.add("db", project="test")
    with pytest.raises(HbError, match="projects shop and test"):
        ComposeKind().existing(node.file)


def test_differences_between_compose_file_and_running_containers_are_listed(node):
    section = {"file": node.file, "project": "shop"}
    assert compose_differences(section) == []
    node.services["db"] = {"volumes": [{"type": "volume", "source": "data", "target": "/data"}]}
    node.add("db", mounts=[{"Destination": "/data", "Name": "shop_data"}])
    assert compose_differences(section) == []
    assert compose_differences({"file": node.file}) == [
        f"{node.file} runs as the project shop: write project = shop"
    ]
    node.engine.containers[0].mounts = [{"Destination": "/data", "Source": "/srv/data"}]
    node.add("tool")
    node.services["web"], node.recreates = {}, "shop-db-1"
    assert [line.partition(":")[0] for line in compose_differences(section)] == [
        "shop-db-1 has /srv/data at /data, and would get shop_data",
        "shop-tool-1 runs, and would not be started",
        "web has 0 running containers, and would have 1",
        "shop-db-1 would be replaced, as its settings or image differ",
    ]


def test_compose_version_1_services_are_read_from_yaml(tmp_path):
    text = "networks:\n  net: {}\nservices:\n  db:\n    scale: 2\n"
    text += "  tool:\n    profiles:\n    - debug\nversion: '3'\n"

    def run(argv, _limit_s):
        if any(word.endswith("variables.yaml") for word in argv):
            return CommandResult(argv, 0, compose_variables(project="Shop"), "")
        return CommandResult(argv, int(argv[0] == "docker"), "1.29.2" if "version" in argv else text, "")

    (tmp_path / ".env").write_text("COMPOSE_PROJECT_NAME=Shop\n")
    compose = Compose(run, str(tmp_path / "compose.yaml"))
    assert compose.config() == {"name": "shop", "services": {"db": {"profiles": [], "scale": 2}}}
    assert compose.config(all_profiles=True)["services"]["tool"]["profiles"] == ["debug"]


IMAGE = {
    "Id": "sha256:" + "ab" * 32,
    "RepoTags": ["db:latest"],
    "Config": {"Env": ["PATH=/bin"], "Cmd": ["db"]},
}


def inspected(config=(), **host):
    usual = {"Hostname": "c" * 12, "Image": "db", "Tty": False, "OpenStdin": True, "Entrypoint": None}
    return {
        "Id": "c" * 64,
        "Name": "/shop",
        "Config": {**usual, **IMAGE["Config"], **dict(config)},
        "HostConfig": {
            "NetworkMode": "bridge",
            "ShmSize": 64 << 20,
            "RestartPolicy": {"Name": "always"},
            **host,
        },
        "NetworkSettings": {"Networks": {"bridge": {}}},
    }


def test_run_options_are_reconstructed_from_existing_docker_container():
    container = inspected(
        {"Env": ["PATH=/bin", "A=b c"], "Cmd": ["db", "--fast"]},
        Binds=["/srv/db:/data"],
        PortBindings={"80/tcp": [{"HostIp": "", "HostPort": "8080"}, {"HostIp": "::1", "HostPort": ""}]},
    )
    found = docker_keywords(container, IMAGE)
    options = (
        "--tty=false '--env=A=b c' --volume=/srv/db:/data --publish=8080:80/tcp '--publish=[::1]::80/tcp'"
    )
    named = {"type": "docker", "container_name": "shop", "image": "db"}
    assert found == {**named, "run_args": options, "command": "db --fast"}
    assert module("container._run_options").run_options(options).args == tuple(shlex.split(options))
    assert docker_keywords(container, {**IMAGE, "RepoTags": []})["image"] == "ab" * 6, "its tag has moved"


def test_command_has_nothing_that_an_agent_would_replace():
    words = ["sh", "-c", "echo $(date) {name} {1}"]
    command = docker_keywords(inspected({"Cmd": words}), IMAGE)["command"]
    assert shlex.split(command) == words
    assert not any(syntax in command for syntax in ("$(", "{name}", "{1}"))


def test_docker_setting_that_cannot_be_reproduced_is_refused():
    """The other node would run another container."""
    with pytest.raises(HbError, match=r"\(DeviceRequests\). Write them yourself"):
        docker_keywords(inspected(DeviceRequests=[{"Count": -1}]), IMAGE)


@pytest.mark.parametrize(
    "option", ["-v {}:/data:Z", "--volume={}:/data", "--mount type=bind,src={},dst=/data"]
)
def test_relative_podman_volume_path_is_made_absolute(option):
    """The cluster starts the container in another directory."""
    command = shlex.split(f"podman run {option.format('./data')} db")
    mounts = [{"Source": "/srv/data", "Destination": "/data"}]
    container = {"ImageName": "localhost/db:latest", "Config": {"CreateCommand": command}, "Mounts": mounts}
    assert podman_keywords(container)["run_args"] == option.format("/srv/data")
    command[2:2] = ["--env-file", "db.env"]
    with pytest.raises(HbError, match="relative path"):
        podman_keywords(container)


@pytest.mark.parametrize(
    ("config", "host", "option"),
    [
        ({"StopTimeout": 0}, {}, "--stop-timeout=0"),
        ({"MacAddress": "02:00:00:00:00:07"}, {}, "--mac-address=02:00:00:00:00:07"),
        ({"ExposedPorts": {"81/tcp": {}}}, {}, "--expose=81/tcp"),
        ({"Healthcheck": {"Test": ["NONE"]}}, {}, "--no-healthcheck"),
        ({"Healthcheck": {"Test": ["CMD-SHELL", "true"]}}, {}, "--health-cmd=true"),
        ({"Healthcheck": {"Interval": 5_000_000_000}}, {}, "--health-interval=5000ms"),
        ({}, {"MemorySwappiness": 0}, "--memory-swappiness=0"),
        ({}, {"Init": False}, "--init=False"),
        ({}, {"CgroupnsMode": "host"}, "--cgroupns=host"),
        ({}, {"MaskedPaths": [], "ReadonlyPaths": []}, "--security-opt=systempaths=unconfined"),
    ],
)
def test_docker_setting_is_kept_as_an_option_that_the_driver_accepts(config, host, option):
    text = docker_keywords(inspected(config, **host), IMAGE)["run_args"]
    assert module("container._run_options").run_options(text).args == ("--tty=false", option)


def test_docker_setting_is_left_out_only_if_this_engine_has_it_by_default():
    container = inspected(LogConfig={"Type": "json-file", "Config": {}}, CgroupnsMode="host")
    info = {"LoggingDriver": "journald", "CgroupVersion": "1"}
    assert docker_keywords(container, IMAGE, info)["run_args"] == "--tty=false --log-driver=json-file"


def test_docker_container_keeps_the_network_to_which_it_was_connected_later():
    container = inspected()
    endpoint = {"IPAMConfig": {"IPv4Address": "10.1.0.5", "LinkLocalIPs": ["169.254.0.5"]}}
    container["NetworkSettings"]["Networks"] = {"back": endpoint}
    options = "--tty=false --ip=10.1.0.5 --link-local-ip=169.254.0.5 --network=back"
    assert docker_keywords(container, IMAGE)["run_args"] == options


def test_refusal_names_each_docker_setting_that_has_no_option():
    container = inspected({"Healthcheck": {"Test": ["CMD", "true"]}}, CpuRealtimePeriod=5)
    container["NetworkSettings"]["Networks"] = {"bridge": {"DriverOpts": {"a": "b"}}}
    with pytest.raises(HbError, match=r"\(Healthcheck, CpuRealtimePeriod, DriverOpts\)"):
        docker_keywords(container, IMAGE)


def created_by(line, **more):
    config = {"CreateCommand": shlex.split(line), "Env": ["TOKEN=secret"]}
    return podman_keywords({"ImageName": "localhost/app:1", "Config": config, **more})


@pytest.mark.parametrize(
    "command", ["serve --name one", "serve --name=one --restart=x", "--replace-existing"]
)
@pytest.mark.parametrize("options", ["--name app:1 --restart always", "--name=c --replace"])
def test_podman_command_keeps_words_that_look_like_options_of_the_cluster(options, command):
    found = created_by(f"podman run -d {options} app:1 {command}")
    assert found == {"image": "localhost/app:1", "run_args": "-d", "command": command}


@pytest.mark.parametrize("option", ["-e TOKEN", "--env=TOKEN"])
def test_podman_variable_of_the_shell_gets_its_value(option):
    assert created_by(f"podman run {option} app:1")["run_args"] == f"{option}=secret"


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("podman --runtime runsc run app:1", "--runtime"),
        ("podman run --env-host app:1", "--env-host"),
        ("podman run -e 'APP_*' app:1", "APP_"),
        ("podman run --network front,back -e 'KEY=a\nb' app:1", "KEY=a"),
        ("podman run --network front app:1", "network back"),
    ],
)
def test_podman_setting_that_cannot_be_kept_is_refused_by_name(line, named):
    with pytest.raises(HbError, match=named):
        created_by(line, NetworkSettings={"Networks": {"front": {}, "back": {}}})


@pytest.mark.parametrize("word", ["a b", "a,", "${image} {svcname}", "{{.Name}} #1 ;2", "it's {type}"])
def test_words_of_a_container_are_read_back_from_the_file_unchanged(word):
    """The file has a syntax of its own: references, quotes around a value, and commas."""
    keywords = docker_keywords(inspected({"Env": [f"A={word}"], "Cmd": [word], "Tty": True}), IMAGE)
    text = file_text(ServiceSpec(["n1"], "TST", ContainerKind(), ["shop"], keywords))
    config = ResolvedConfig(parse(text, "", KEYS), "shop", "n1")
    run_args = config.value("container#1", scoped("run_args", "", kind=Kind.COMMAND))
    assert module("container._run_options").run_options(run_args).args == (f"--env=A={word}",)
    assert shlex.split(config.value("container#1", scoped("command", "", kind=Kind.COMMAND))) == [word]
