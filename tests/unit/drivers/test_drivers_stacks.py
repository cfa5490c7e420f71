"""What the driver of compose does with the kept description, against fakes of docker and compose."""

import copy
import json
import os
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import psutil
import pytest

from opensvc_hb.agent.adapters.comparison import stacks
from opensvc_hb.agent.monitoring import failing_checks
from opensvc_hb.agent.resource import ActionError, Cause, CommandResult, Holding, HoldingKind, Status
from opensvc_hb.agent.service.model import ServiceResource
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.linux.containers import declared, deployments, restart_policies
from opensvc_hb.linux.containers.docker_networks import Network, Subnet
from opensvc_hb.linux.containers.stack import KeptStacks, Stack, StackNetwork
from opensvc_hb.linux.hangs import judgement
from opensvc_hb.linux.kernel_files import command_line
from tests.unit.driver_loader import Recorder, context, converted, driver, module, note_service_start
from tests.unit.fake_engine import (
    FakeContainer,
    FakeEngine,
    InstantTime,
    short_directory,
    volume_mount,
    volume_path,
)
from tests.waiting import wait_for

UNNAMED = "a" * 64
CONFIG = {
    "services": {
        "db": {"image": "sql", "restart": "always", "networks": {"own": None}},
        "web": {"image": "blog", "restart": "always", "networks": {"edge": None}},
    },
    "networks": {
        "own": {"name": "blog_own", "ipam": {"config": [{"subnet": "10.77.1.0/24"}]}},
        "edge": {"name": "edge", "external": True},
    },
}


class Node:
    """A node on which the user has started the project `blog`; the image of `web` declares a volume."""

    def __init__(self, top):
        self.top = top
        self.file = top / "compose.yaml"
        self.file.write_text("services: {}\n")
        self.engine = FakeEngine(top / "docker.sock")
        self.engine.add_network("blog_own", "10.77.1.0/24", Labels={declared.PROJECT: "blog"})
        self.engine.add_network("edge", "172.18.0.0/16")
        self.config = copy.deepcopy(CONFIG)
        self.calls = []  # the arguments of each `up`
        self.inherits_volumes = True
        self.further_resources = []
        self.kept = KeptStacks(str(top / "var/lib/opensvc"))
        self._made_count = 0
        self._create("db", None, is_overridden=False)
        self._create("web", UNNAMED, is_overridden=False)
        for container in self.engine.containers:
            container.state = "running"
        self.resource().protect()

    def resource(self):
        kind = driver("container.compose")
        resource_context = context(self.top, Recorder(()), run=self._run, default=lambda _: None)
        resource_context = resource_context._replace(
            service_resources=lambda: [resource, *self.further_resources]
        )
        resource = kind(
            "container#1",
            converted(kind, type="compose", file=str(self.file), project="blog"),
            resource_context,
        )
        resource.socket = str(self.engine.path)
        resource.ready_limit_s = 60.0
        return resource

    def restart(self, unhealthy=()):
        """Do what the resource monitor does, and tell whether that needed no stop."""
        resource = self.resource()
        resource.unhealthy_ids = frozenset(container.id for container in unhealthy)
        resource.is_resumed = resource.can_resume()
        if resource.is_resumed:
            resource.start()
        return resource.is_resumed

    def prune(self):
        self.engine.containers.clear()
        self.engine.networks.clear()

    def volume_of_web(self):
        return self.engine.named("web").mounts[0]["Name"]

    def _run(self, argv, *_limit, **_options):
        if "up" in argv:
            files = [word.partition("=")[2] for word in argv if word.startswith("--file=")]
            self._up(list(argv[argv.index("up") + 1 :]), files[1:])
        return CommandResult(argv, 0, json.dumps(self.config), "")

    def _up(self, arguments, further_files):
        self.calls.append(arguments)
        further = json.loads(Path(further_files[0]).read_text())["services"] if further_files else {}
        for name in [word for word in arguments if not word.startswith("-")] or self.config["services"]:
            old = next((each for each in self.engine.containers if each.name == name), None)
            if old is None or old.is_overridden != (name in further) or "--force-recreate" in arguments:
                volume = old.mounts[0]["Name"] if old and old.mounts and self.inherits_volumes else "f" * 64
                volume = further[name]["volumes"][0]["source"] if name in further else volume
                self.engine.containers = [each for each in self.engine.containers if each is not old]
                self._create(name, volume if name == "web" else None, name in further)
            if "--detach" in arguments:
                self.engine.named(name).state = "running"

    def _create(self, name, volume, is_overridden):
        self._made_count += 1
        labels = {declared.PROJECT: "blog", "com.docker.compose.service": name}
        mounts = [volume_mount(volume, "/var/www")] if volume else []
        container = FakeContainer(name, self._made_count, state="created", policy="always", labels=labels)
        container.mounts = mounts
        container.is_overridden = is_overridden
        self.engine.containers.append(container)


@pytest.fixture
def clock(monkeypatch):
    return InstantTime(monkeypatch, declared)


@pytest.fixture
def node(clock):
    with short_directory() as top:
        node = Node(top)
        yield node
        node.engine.close()


def end(container, exit_code):
    container.state = "exited"
    container.exit_code = exit_code


def status_and_cause(node):
    resource = node.resource()
    return resource.status(), resource.cause


# -- what is up --------------------------------------------------------------------------------------


def test_container_that_exits_cleanly_is_restarted_as_its_policy_would_and_uses_up_no_restart(node):
    end(node.engine.named("db"), 0)
    assert status_and_cause(node) == (Status.DOWN, Cause.ENDED)
    assert node.restart()
    assert (node.engine.named("db").state, node.calls) == ("running", [])


@pytest.mark.slow
def test_container_that_keeps_exiting_cleanly_gets_growing_pauses(node, monkeypatch):
    now = 1000.0
    monkeypatch.setattr(restart_policies, "boottime", lambda: now)
    waits = []
    for _ in range(12):
        end(node.engine.named("db"), 0)
        ended_at = now
        while node.resource().status() is Status.UP:
            now += 20.0
        waits.append(now - ended_at)
        node.restart()
    assert waits[0] == 0
    assert waits[-3:] == [40.0, 60.0, 60.0]


def test_removed_container_is_made_again_with_its_volume_while_the_others_run(node):
    database = node.engine.named("db")
    node.engine.containers.remove(node.engine.named("web"))
    node.resource().protect()
    resource = node.resource()
    assert (resource.status(), resource.messages) == (Status.DOWN, ["a container of web has been removed"])
    assert node.restart()
    assert (node.engine.named("web").state, node.volume_of_web()) == ("running", UNNAMED)
    assert (node.engine.named("db"), database.signals) == (database, [])
    assert all(call[-2:] == ["--no-deps", "web"] for call in node.calls)


def test_service_that_the_file_has_lost_or_that_is_not_yet_deployed_is_not_missed(node):
    node.engine.containers.remove(node.engine.named("web"))
    del node.config["services"]["web"]
    assert node.resource().status() is Status.UP
    node.config["services"]["cache"] = {"image": "kv", "restart": "always"}
    node.kept.keep(node.resource().stack())
    assert node.resource().status() is Status.UP


def test_finished_job_that_a_prune_removes_is_not_missed(node):
    node.config["services"]["job"] = {"image": "job"}
    labels = {declared.PROJECT: "blog", "com.docker.compose.service": "job"}
    node.engine.containers.append(FakeContainer("job", 9, labels=labels))
    node.resource().protect()
    end(node.engine.named("job"), 0)
    node.resource().protect()
    node.engine.containers.pop()
    assert node.resource().status() is Status.UP


@pytest.fixture
def web(node, monkeypatch):
    """A container with a health check, next to an unhealthy one of the node's own."""
    monkeypatch.setattr(failing_checks, "SYSTEM_SOCKET", str(node.engine.path))
    monkeypatch.setattr(failing_checks, "resource_processes", lambda _resource: [])
    monkeypatch.setattr(judgement, "PATIENCE_S", 0.0)
    node.engine.containers.append(FakeContainer("bystander", 9))
    node.engine.named("bystander").health = "unhealthy"
    for name in ("web", "db"):
        node.engine.named(name).pid = os.getpid()
    return node.engine.named("web")


def status_after(node, *healths, tags=()):
    """Return the last of the statuses, one for each health of `web`."""
    service = SimpleNamespace(
        of_group=lambda *_: [ServiceResource(node.resource(), "container.compose", tags=tags)]
    )
    for health in healths:
        node.engine.named("web").health = health
        found = ServiceStatus((ResourceStatus("container#1", Status.UP, is_restarted=True),))
        status = failing_checks.with_unhealthy_containers(found, service)
    return status.resources[0]


@pytest.mark.usefixtures("web")
def test_unhealthy_container_is_an_alarm_if_its_section_forbids_a_restart(node):
    status = status_after(node, "healthy", "unhealthy", "unhealthy", tags=("no_restart_on_hang",))
    (line,) = status.dangers
    assert status.status.text == "up"
    assert line.startswith("the container web is unhealthy: docker inspect")


@pytest.mark.parametrize("earlier_run", [(), ("healthy",)])
def test_health_that_has_not_passed_since_the_start_is_only_an_alarm(node, web, monkeypatch, earlier_run):
    status_after(node, *earlier_run, "starting")
    monkeypatch.setattr(failing_checks, "running_for_s", lambda _container: 0.0)
    status = status_after(node, *["unhealthy"] * 3)
    assert status.status.text == "up"
    assert f"{web.name} is unhealthy, but its health check was never seen to pass" in status.dangers[0]


@pytest.mark.parametrize("failing_streak", [0, 1])
def test_container_that_docker_calls_unhealthy_after_a_pause_is_well(node, web, failing_streak):
    web.failing_streak = failing_streak
    assert status_after(node, "healthy", *["unhealthy"] * 3) == ResourceStatus(
        "container#1", Status.UP, is_restarted=True
    )


@pytest.mark.usefixtures("web")
def test_overloaded_container_is_only_an_alarm(node, monkeypatch):
    monkeypatch.setattr(judgement, "_serves", lambda *_: True)
    status = status_after(node, "healthy", *["unhealthy"] * 3)
    assert (status.status.text, "serves other clients" in status.dangers[0]) == ("up", True)


@pytest.mark.usefixtures("web")
def test_container_that_has_become_unhealthy_is_restarted_alone(node):
    node.engine.named("db").health = "unhealthy"  # it has never passed
    assert status_after(node, "healthy", "unhealthy", "unhealthy").status.text == "down"
    unhealthy = failing_checks.failed_containers(ServiceResource(node.resource(), "container.compose"))
    node.engine.requests.clear()
    assert node.restart(unhealthy)
    web_id = node.engine.named("web").id
    orders = [request for request in node.engine.requests if request.startswith("POST")]
    assert orders == [f"POST /containers/{web_id}/stop", f"POST /containers/{web_id}/start"]


@pytest.mark.parametrize(("finished_at", "is_resumed"), [("2001-01-01", False), ("2201-01-01", True)])
def test_container_of_an_earlier_run_is_started_only_by_compose(node, finished_at, is_resumed):
    """After a failed start on this node, the files may name a newer image than that container has."""
    del node.config["services"]["db"]
    node.engine.containers.remove(node.engine.named("db"))
    resource = node.resource()
    resource.protect()
    note_service_start(resource)
    web = node.engine.named("web")
    end(web, 255)
    web.finished_at = f"{finished_at}T00:00:00Z"
    assert node.resource().can_resume() is is_resumed


def test_stop_ends_a_job_of_compose_run(node):
    labels = {declared.PROJECT: "blog", "com.docker.compose.oneoff": "True"}
    node.engine.containers.append(FakeContainer("job", 9, labels=labels))
    node.resource().stop()
    assert node.engine.named("job").state == "exited"


# -- a deployment ------------------------------------------------------------------------------------


@pytest.fixture(autouse=True)
def only_own_processes(monkeypatch):
    """A test in another process may be deploying its own project `blog`."""
    monkeypatch.setattr(deployments, "all_pids", lambda: [child.pid for child in psutil.Process().children()])


@pytest.fixture
def type_compose(node):
    """Return a function that starts a process with the command line of compose's plugin."""
    processes = []
    (node.top / "docker-compose").write_text("import sys; sys.stdin.read()")

    def start(words, folder=node.top):
        argv = [sys.executable, str(node.top / "docker-compose"), "compose", *words.split()]
        processes.append(subprocess.Popen(argv, cwd=folder, stdin=subprocess.PIPE))
        wait_for(lambda: "compose" in command_line(processes[-1].pid), "the process")

    yield start
    for process in processes:
        process.communicate()


@pytest.mark.parametrize("words", ["up -d", "-f compose.yaml down", "--project-name=blog restart web"])
def test_monitor_leaves_the_containers_to_a_running_deployment(node, type_compose, words):
    end(node.engine.named("web"), 137)
    type_compose(words)
    assert status_and_cause(node) == (Status.DOWN, Cause.UPGRADING)
    assert node.restart()
    assert node.engine.named("web").state == "exited"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "folder"),
    [("logs -f", ""), ("pull", ""), ("-p other up -d", ""), ("run --rm web up", ""), ("up -d", "inner")],
)
def test_other_call_of_compose_does_not_delay_the_restart_after_a_crash(node, type_compose, words, folder):
    (node.top / "inner").mkdir()
    (node.top / "inner/compose.yaml").touch()
    end(node.engine.named("web"), 137)
    type_compose(words, node.top / folder)
    assert node.restart()
    assert node.engine.named("web").state == "running"


def test_project_that_is_up_again_before_its_restart_is_not_stopped(node):
    assert node.restart()
    assert node.calls == []


def test_deployment_renews_the_description(node):
    node.config["services"]["web"]["image"] = "blog:2"
    node.resource().protect()
    assert node.kept.get("blog").images == ["blog", "sql"]
    node.engine.named("web").id = "e" * 64
    node.resource().protect()
    assert node.kept.get("blog").images == ["blog:2", "sql"]


# -- a start on a spare node -------------------------------------------------------------------------


def test_start_after_a_prune_has_the_networks_and_the_volume_without_a_name(node):
    node.prune()
    node.resource().start()
    assert node.engine.subnets() == {"blog_own": "10.77.1.0/24", "edge": "172.18.0.0/16"}
    assert (node.volume_of_web(), node.engine.named("web").is_overridden) == (UNNAMED, False)


def test_start_fails_before_a_container_runs_with_another_volume(node):
    node.prune()
    node.inherits_volumes = False
    with pytest.raises(ActionError, match=f"its data are in {volume_path(UNNAMED)}"):
        node.resource().start()
    assert node.engine.named("web").state == "created"


@pytest.mark.slow
@pytest.mark.parametrize(("is_on_disk", "volume"), [(True, UNNAMED), (False, "b" * 64)])
def test_container_gives_up_its_own_volume_only_for_one_on_the_disk(node, monkeypatch, is_on_disk, volume):
    node.resource().stop()
    node.engine.named("web").mounts = [volume_mount("b" * 64, "/var/www")]
    mount_points = [volume_path(UNNAMED)] if is_on_disk else []
    holdings = [Holding(HoldingKind.MOUNT_POINT, path) for path in mount_points]
    node.further_resources.append(SimpleNamespace(group="fs", holds=lambda: holdings))
    mounts = [SimpleNamespace(mount_point=path) for path in mount_points]
    monkeypatch.setattr(sys.modules[type(node.resource().managed).__module__], "read_mounts", lambda: mounts)
    node.resource().start()
    assert node.volume_of_web() == volume


def test_stopped_container_of_a_pruned_network_is_replaced(node):
    node.resource().stop()
    node.engine.named("web").networks = {"edge": {"NetworkID": "id-edge"}}
    node.engine.networks.clear()
    node.resource().start()
    assert node.calls[0] == ["--no-start", "--force-recreate", "--no-deps", "web"]
    assert node.volume_of_web() == UNNAMED


def other_stack(node, name, subnet, is_fixed):
    settings = Network(name, subnets=(Subnet(subnet),), labels={declared.PROJECT: "shop"})
    node.kept.keep(Stack("shop", networks=(StackNetwork(name, is_fixed=is_fixed, settings=settings),)))


def test_start_reserves_the_fixed_subnet_of_another_stack_first(node):
    """An external network then takes another subnet than it has on the running node."""
    node.prune()
    other_stack(node, "shop_back", "172.18.5.0/24", is_fixed=True)
    node.resource().start()
    assert node.engine.subnets()["shop_back"] == "172.18.5.0/24"
    assert node.engine.subnets()["edge"] == "172.19.0.0/16"


def obstacles(node, monkeypatch):
    monkeypatch.setattr(stacks, "SYSTEM_SOCKET", str(node.engine.path))
    return list(stacks.stack_obstacles([node.kept.get("blog")], node.kept, ()))


def test_idle_network_of_another_stack_yields_its_subnet(node, monkeypatch):
    node.prune()
    other_stack(node, "shop_default", "172.30.0.0/16", is_fixed=False)
    node.engine.add_network("shop_default", "10.77.0.0/16", Labels={declared.PROJECT: "shop"})
    assert not obstacles(node, monkeypatch)
    node.resource().start()
    assert node.engine.subnets() == {"blog_own": "10.77.1.0/24", "edge": "172.18.0.0/16"}


@pytest.mark.parametrize("is_of_running_stack", [False, True])
def test_network_that_is_not_ours_to_remove_is_named_before_and_at_the_start(
    node, monkeypatch, is_of_running_stack
):
    node.prune()
    node.engine.add_network("other", "10.77.0.0/16", Labels={declared.PROJECT: "shop"})
    if is_of_running_stack:
        other_stack(node, "other", "10.77.0.0/16", is_fixed=False)
        node.engine.containers.append(FakeContainer("shop", 9))
        node.engine.named("shop").networks = {"other": {"NetworkID": "id-other"}}
    (obstacle,) = obstacles(node, monkeypatch)
    assert obstacle.own_value == "taken by other, 10.77.0.0/16"
    assert obstacle.theirs.fix == "docker network rm other"
    with pytest.raises(ActionError, match="blog_own cannot be made: the network other has its subnet"):
        node.resource().start()
    assert node.engine.subnets() == {"other": "10.77.0.0/16"}


def test_own_address_of_a_container_is_announced_with_its_mac_address(node, monkeypatch):
    node.engine.networks[1].update(Driver="macvlan", Options={"parent": "eth7"})
    endpoint = {"MacAddress": "02:00:00:00:53:01", "IPAddress": "192.0.2.53", "GlobalIPv6Address": "fd00::53"}
    node.engine.named("web").networks = {"edge": endpoint}
    node.engine.named("db").networks = {"blog_own": {**endpoint, "IPAddress": "10.77.1.2"}}
    node.kept.keep(node.resource().stack())
    sender = MagicMock()
    lan_addresses = sys.modules[f"{module('container.compose').__package__}._lan_addresses"]
    monkeypatch.setattr(lan_addresses, "socket", sender)
    node.resource().announce()
    sent = {call.args for call in sender.socket().__enter__().sendto.call_args_list}
    assert sorted(destination for _, destination in sent) == [("eth7", 0x806)] * 2 + [("eth7", 0x86DD)]
    assert {frame[6:12].hex() for frame, _ in sent} == {"020000005301"}


# -- a start that fails ------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    ("situation", "limit_s"), [("healthy", 5), ("starting", 60), ("stated limit", 60), ("further app", 60)]
)
def test_failing_container_is_awaited_only_if_something_may_still_help_it(
    node, clock, monkeypatch, situation, limit_s
):
    node.resource().stop()
    database = node.engine.named("db")
    database.health = "starting" if situation == "starting" else "healthy"
    monkeypatch.setattr(declared, "running_for_s", lambda _container: 1.0)
    clock.on_sleep = lambda: end(node.engine.named("web"), 1)
    if situation == "further app":
        node.further_resources.append(SimpleNamespace(group="app"))
    resource = node.resource()
    resource.has_stated_ready_limit = situation == "stated limit"
    began_at = clock.now
    with pytest.raises(ActionError, match="web has exited with 1, after restarts for"):
        resource.start()
    assert limit_s - 3 <= clock.now - began_at <= limit_s + 3


# -- what a person or an updater does ----------------------------------------------------------------


def replace_by_updater(node, name, policy):
    """An updater copies the settings that it finds, so the new container has no policy."""
    node.config["services"][name]["restart"] = policy
    container = node.engine.named(name)
    container.id = "e" * 64
    node.resource().protect()
    note_service_start(node.resource())
    container.finished_at = "2100-01-01T00:00:00Z"
    return container


def test_container_that_an_updater_has_replaced_is_still_restarted(node):
    end(replace_by_updater(node, "web", "always"), 0)
    assert node.restart()
    assert node.engine.named("web").state == "running"


@pytest.mark.parametrize(
    ("policy", "is_ordered", "is_ours", "cause"),
    [
        ("always", True, False, Cause.STOPPED),
        ("no", True, False, Cause.STOPPED),
        ("unless-stopped", False, False, None),
        ("unless-stopped", True, True, None),
    ],
)
def test_docker_stop_is_an_order_and_docker_kill_is_not(node, policy, is_ordered, is_ours, cause):
    replace_by_updater(node, "web", policy)
    if is_ours:
        node.resource().before_stop()
    node.engine.end("web", 137, is_ordered)
    assert status_and_cause(node) == (Status.DOWN, cause)


def test_compose_down_is_an_order_that_outlasts_the_events_and_ends_with_a_start(node):
    note_service_start(node.resource())
    for name in ("web", "db"):
        node.engine.end(name, 0, is_ordered=True)
    node.engine.containers.clear()
    assert status_and_cause(node) == (Status.DOWN, Cause.STOPPED)
    node.engine.events.clear()
    assert status_and_cause(node) == (Status.DOWN, Cause.STOPPED)
    node.resource().start()
    assert status_and_cause(node) == (Status.UP, None)


def test_paused_container_is_an_order(node):
    note_service_start(node.resource())
    node.engine.named("db").state = "paused"
    assert status_and_cause(node) == (Status.WARN, Cause.STOPPED)


def test_crashed_container_is_restarted_next_to_a_stopped_one(node):
    labels = {declared.PROJECT: "blog", "com.docker.compose.service": "db"}
    node.engine.containers.append(FakeContainer("replica", 9, labels=labels))
    replace_by_updater(node, "web", "always")
    node.engine.named("db").finished_at = "2100-01-01T00:00:00Z"
    node.engine.end("db", 0, is_ordered=True)
    node.engine.end("web", 1)
    assert status_and_cause(node) == (Status.DOWN, Cause.PARTLY_STOPPED)
    assert node.restart()
    assert [node.engine.named(name).state for name in ("db", "web")] == ["exited", "running"]


def test_container_is_restarted_with_those_that_share_its_network(node):
    database, web = node.engine.containers
    web.network_mode = f"container:{database.id}"
    end(database, 1)
    assert node.restart()
    assert f"POST /containers/{web.id}/restart?t=10" in node.engine.requests


def test_files_beside_the_project_are_facts_unless_they_are_only_mounted_or_mentioned(node):
    names = ("common.env", "base.yaml", "mounted.env", "old.env")
    for name in names:
        (node.top / name).touch()
    paths = [f"../{node.top.name}/{name}" for name in names]
    node.file.write_text('env_file: [{}]\nfile: "{}"\n- {}:/a\n# {}\n'.format(*paths))
    assert [fact.name for fact in node.resource().facts()] == [str(node.top / name) for name in names[:2]]


def test_running_container_of_a_later_profile_is_a_finding(node):
    project = node.resource().managed
    project.config = {"services": {"db": {}}}
    node.config["services"]["web"]["profiles"] = ["front"]
    (finding,) = module("container.compose").left_out_containers(project)
    assert "web runs, and a move would not start it: write  profiles = front" in finding.text
