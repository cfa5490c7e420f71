"""What belongs to an application: only what is declared. Next to each case stands a bystander."""

import functools
import json
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.resource import ActionError, Holding, HoldingKind, PersonNeededError, Status
from opensvc_hb.linux.containers import declared as declared_containers
from opensvc_hb.linux.containers.declared import PROJECT, Containers
from opensvc_hb.linux.managers import unit_drop_ins, unit_groups
from opensvc_hb.linux.managers.transient_unit import run_in_unit
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking import managed_parts
from opensvc_hb.linux.tracking.application import Application, container_list
from opensvc_hb.linux.tracking.escaped import EscapedProcess
from opensvc_hb.linux.tracking.managed_parts import ManagedParts
from tests.unit.driver_loader import alarms_of, checked, context, converted, driver
from tests.unit.fake_engine import FakeContainer, FakeEngine, InstantTime, compose_variables, short_directory
from tests.unit.fake_systemd import SPECIAL, FakeSystemd, shown_command

NODE = {
    "multi-user.target": {**SPECIAL, "Wants": "redis.service monitor.service timers.target"},
    "timers.target": {**SPECIAL, "Wants": "rotate.timer"},
    "time-sync.target": {**SPECIAL, "Wants": "chrony-wait.service"},
    "rotate.timer": {"Triggers": "rotate.service"},
    "monitor.service": {"Requires": "collector.service"},
    "rotate.service": {"Requires": "spool.service"},
    **{f"{name}.service": {} for name in ("redis", "spool", "collector", "chrony-wait", "docker", "queue")},
}
HEARTBEAT = SimpleNamespace(group="hb", type_name="hb.openha", options={}, holds=tuple, belongings=None)


def runs(line, more=""):
    return {"text": f"[Service]\n{more}\nExecStart={line}\n"}


class Node:
    """A systemd and a docker daemon, both fakes, and the resources of services next to them."""

    def __init__(self, top, engine):
        self.top, self.engine = top, engine
        self.runtime = str(top / "run")
        self.daemon_reply = {"ok": True}

    def has(self, units, *containers):
        self.systemd = FakeSystemd(self.top, {**NODE, **units})
        self.engine.containers = [FakeContainer("redis", 15, policy="always"), *containers]

    def app(self, unit="app", **written):
        kind = driver("app.unit")
        driver_context = context(
            self.top,
            self.systemd,
            runtime=self.runtime,
            svcname=unit,
            default=lambda _: None,
            ask_daemon=lambda _: self.daemon_reply,
            service_resources=lambda: [HEARTBEAT],
        )
        resource = kind("app#1", converted(kind, unit=unit, **written), driver_context)
        resource.stop_by = float("inf")
        return resource

    def compose_reports(self, name, version="2.26.1", **variables):
        """Let compose answer with this project; with None it finds an error in the project's file."""

        def answer(argv):
            if argv[-1] == "config":
                return 0, compose_variables(**variables), ""
            if argv[-1] == "--short":
                return 0, version, ""
            return (0, json.dumps({"name": name}), "") if name else (15, "", "yaml: line 2: no key")

        self.systemd.transient = answer

    def containers(self):
        return {each.name: (each.state, each.policy) for each in self.engine.containers}


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A node with a redis of its own in docker, and another one as a unit."""
    with short_directory() as folder:
        engine = FakeEngine(folder / "docker.sock")
        monkeypatch.setattr(
            managed_parts, "Containers", functools.partial(Containers, socket=str(engine.path))
        )
        monkeypatch.setattr(unit_drop_ins, "UNIT_FOLDER", tmp_path / "etc")
        InstantTime(monkeypatch, declared_containers)
        yield Node(tmp_path, engine)
        engine.close()


# -- units ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("how", ["Requires", "Wants", "BindsTo", "Upholds"])
def test_systemd_dependencies_of_service_unit_are_treated_as_part_of_service(node, how):
    boot = {**SPECIAL, "Wants": "app.service"}
    units = {"app.service": {how: "workers.target"}, "workers.target": {"Wants": "queue.service"}}
    node.has({**units, "multi-user.target": boot})
    assert node.app().belongings.pulled_in == ["workers.target", "queue.service"]


@pytest.mark.parametrize(
    "unit",
    [
        pytest.param("redis.service", id="enabled"),
        pytest.param("collector.service", id="required by an enabled one"),
        pytest.param("rotate.service", id="of an enabled timer"),
        pytest.param("spool.service", id="required by that of an enabled timer"),
        pytest.param("time-sync.target", id="a target of systemd"),
        pytest.param("docker.service", id="an engine"),
        pytest.param("mnt-nas.mount", id="a mount"),
        pytest.param("absent.service", id="not installed"),
    ],
)
def test_service_stop_leaves_systemd_units_that_belong_to_node_running(node, unit):
    node.has({"app.service": {"Wants": f"{unit} queue.service"}})
    node.app().start()
    before = node.systemd.active
    node.app().stop()
    assert node.systemd.active == before - {"app.service", "queue.service"} != before


def test_unit_listed_in_node_units_keyword_is_not_treated_as_part_of_service(node):
    node.has({"app.service": {"Requires": "queue.service"}})
    assert node.app(node_units="queue").belongings.holdings == (Holding(HoldingKind.UNIT, "app.service"),)


def test_service_start_does_not_allow_starting_unit_that_belongs_to_another_service(node):
    """Otherwise a start of the application here would start the database next to the one on the peer."""
    node.has({"app.service": {"Requires": "queue.service"}})
    DropIns(node.runtime, node.systemd.run).sync({Holding(HoldingKind.UNIT, "queue.service"): "q"}, bool)
    node.app().prepare()
    assert [unit_groups.is_permitted(node.runtime, f"{it}.service") for it in ("app", "queue")] == [
        True,
        False,
    ]


def test_unit_needed_by_two_services_stops_with_the_last_of_them(node):
    needs = {"Requires": "common.service"}
    common = runs("/usr/bin/docker run --name common work")
    node.has({"e.service": needs, "f.service": needs, "common.service": common}, FakeContainer("common", 1))
    node.app("e").start(), node.app("f").start()
    node.app("e").stop()
    assert (node.systemd.active, node.app("e").held()) == ({"f.service", "common.service"}, ())
    assert node.containers()["common"] == ("running", "no")
    node.app("f").stop()
    assert (node.systemd.active, node.containers()["common"]) == (set(), ("exited", "no"))
    assert not unit_groups.is_permitted(node.runtime, "common.service")


def test_stop_finds_dependency_units_even_if_start_did_not_save_their_list(node):
    node.has({"app.service": {"Requires": "queue.service"}})
    node.systemd.run(["systemctl", "start", "--", "app.service", "redis.service"], 1)
    node.app().stop()
    assert node.systemd.active == {"redis.service"}


def test_dependency_unit_keeps_its_restart_setting_but_may_start_only_while_service_runs_here(node):
    """Nobody else would restart it. Without the permit systemd would restart it after the guardian's kill."""
    drop_ins = DropIns(node.runtime, FakeSystemd(node.top, {}).run)
    drop_ins.sync({Holding(HoldingKind.PULLED_UNIT, "queue.service"): "app"}, bool)
    text = drop_ins.path_of("queue.service").read_text()
    assert f"ExecCondition=+test -e {node.runtime}/units/queue.service\n" in text
    assert "Restart=" not in text
    unit_groups.permit(node.runtime, "queue.service", "app")
    drop_ins.sync({}, bool)
    assert drop_ins.installed() == {}, "it was enabled meanwhile, and is the node's own"


@pytest.mark.parametrize("how", ["Requires", "BindsTo", "PartOf", "Requisite", "StopPropagatedFrom"])
@pytest.mark.parametrize(("needed", "line"), [("app", "report.service"), ("queue", "queue.service")])
def test_unit_of_the_node_that_a_stop_would_take_along_is_reported(node, how, needed, line):
    node.has(
        {
            "app.service": {"Requires": "queue.service"},
            "report.service": {how: f"{needed}.service", "ActiveState": "active"},
            "viewer.service": {"Wants": f"{needed}.service", "ActiveState": "active"},
            "unused.service": {how: f"{needed}.service"},
        }
    )
    (alarm,) = alarms_of(node.app())
    assert f"as report.service has {how}={needed}.service" in alarm
    assert f"write  node_units = {line}  into" in alarm
    assert alarms_of(node.app(node_units=line)) == ()
    assert node.app().belongings.dangers(lambda: [Holding(HoldingKind.UNIT, "report.service")]) == ()


@pytest.mark.parametrize(
    ("other", "queue", "remedy"),
    [
        ({"Requires": "app.service"}, {}, "by Wants= (systemctl edit --full other.service)"),
        ({"Requires": "queue.service"}, {"PartOf": "app.service"}, "remove PartOf="),
        ({"Wants": "queue.service"}, {"PartOf": "app.service"}, "edit --full queue.service"),
        pytest.param({"Requires": "queue.service"}, {}, "", id="it stops with the last service"),
    ],
)
def test_other_service_that_a_stop_would_hit_is_reported(node, other, queue, remedy):
    node.has({"app.service": {"Requires": "queue.service"}, "other.service": other, "queue.service": queue})
    DropIns(node.runtime, node.systemd.run).sync({Holding(HoldingKind.UNIT, "other.service"): "other"}, bool)
    alarms = alarms_of(node.app())
    assert [remedy in alarm and "hits other.service" in alarm for alarm in alarms] == [True] * bool(remedy)


def test_needed_unit_that_the_node_also_pulls_in_is_reported(node):
    node.has({"app.service": {"Wants": "collector.service redis.service rotate.service queue.service"}})
    (alarm,) = alarms_of(node.app())
    assert "collector.service runs on each node, as the node's monitor.service" in alarm
    assert "unit = collector.service" in alarm
    assert alarms_of(node.app(node_units="collector")) == ()


def test_stop_fails_when_systemd_does_not_answer(node):
    node.has({"app.service": {"Wants": "cache.service"}, "cache.service": {}})
    resource = node.app()
    resource.belongings.graph._run_command = lambda *_: (
        FakeSystemd(node.top, {}).run(["systemctl", "x"], 1)._replace(status=1)
    )
    with pytest.raises(ActionError, match="systemd does not answer"):
        resource.stop()


# -- containers ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "declared"),
    [
        ("/usr/bin/docker run --rm --name web --link redis work", "docker:web"),
        ("-/usr/bin/docker container run -dit -p80:80 --name=%N work", "docker:app"),
        ("docker run -e 'A=b --name redis' -itv /a:/b --name %n work", "docker:app.service"),
        ("/usr/bin/podman run --replace -e X=${Y} \\\n  --name web ${IMAGE}", "podman:web"),
        ("/usr/bin/docker run --memory-swap -1 --name web etcd --name redis", "docker:web"),
        ("/usr/bin/docker compose -p shop -f /opt/shop.yaml up -d", "shop"),
        ("/usr/bin/docker-compose --project-name=shop up", "shop"),
        ("/bin/true ; docker run -d --name a work ; docker run -d --name b work", "docker:a docker:b"),
        ("/usr/bin/docker run -e 'A=1\\n\\nUser=app' --name web work", "docker:web"),
        ("/usr/bin/docker run etcd --name redis", ""),
        ("/usr/bin/docker run --name ${NAME} work", ""),
        ("/usr/bin/docker -H tcp://elsewhere run --name redis work", ""),
        ("/bin/sh -c 'docker run --name redis work'", ""),
        ("/usr/bin/docker exec redis work", ""),
        ("/usr/bin/docker start redis", ""),
        ("/usr/bin/docker compose -p ${NAME} up", ""),
        ("/usr/bin/docker run --name redis work\nExecStart=\nExecStart=/bin/work", ""),
        ("/usr/bin/podman run --name redis work\nUser=app", ""),
        ("/bin/work\nExecStartPre=/usr/bin/docker run --name redis work", ""),
    ],
)
def test_container_is_attributed_to_unit_only_if_its_command_line_literally_starts_it(node, line, declared):
    node.has({"app.service": runs(line)})
    assert " ".join(thing.name for thing in node.app().belongings.own_containers) == declared


def test_without_dbus_a_command_line_declares_nothing_and_causes_an_alarm(node):
    """`systemctl show` does not tell where an argument ends, so the name may be that of a bystander."""
    node.has({"app.service": runs("/usr/bin/docker run --name web -e 'A=b --name redis' work")})
    node.systemd.has_bus = False
    assert node.app().belongings.unseen(tuple)
    assert "containers = " in node.app().belongings.dangers(tuple)[0]
    node.app().stop()
    assert node.containers() == {"redis": ("running", "always")}


@pytest.mark.parametrize(
    ("command", "reported", "name"),
    [
        ("docker compose", {"name": "myshop"}, "myshop from {}/My.Shop"),
        ("docker compose", {"name": "store"}, "store"),
        ("docker compose", {"name": "live", "files": "live/a.yml:b.yml"}, "live from {}/My.Shop/live/a.yml"),
        ("docker compose --file ../stack.yml -f b.yml", {"name": "top"}, "top from {}/stack.yml"),
        ("docker-compose", {"name": None, "version": "1.29.2"}, "myshop from {}/My.Shop"),
        ("docker-compose", {"name": None, "version": "1.29.2", "project": "Live"}, "live"),
        ("docker compose -f absent.yml", {"name": None}, "? from {}/My.Shop/absent.yml"),
        ("docker compose", {"name": "store", "host": "unix:///run/other.sock"}, ""),
        ("docker compose", {"name": None}, ""),
    ],
)
def test_compose_tells_which_project_a_command_line_means(node, command, reported, name):
    folder = node.top / "My.Shop"
    folder.mkdir()
    (folder / "compose.yaml").touch()
    (node.top / "stack.yml").touch()
    node.has({"app.service": runs(f"/usr/bin/{command} up -d", f"WorkingDirectory={folder}")})
    node.compose_reports(**reported)
    assert "".join(each.name for each in node.app().belongings.own_containers) == name.format(node.top)


@pytest.mark.parametrize(
    "missing", ["all files", "the compose file", "an environment file", "a link's target", "COMPOSE_FILE's"]
)
def test_project_is_unknown_where_compose_would_fall_back_to_that_of_the_node(node, missing):
    folder = node.top / "shop"
    folder.mkdir()
    (node.top / "compose.yaml").touch()
    lines = f"WorkingDirectory={folder}"
    if missing in ("the compose file", "COMPOSE_FILE's"):
        (folder / "NOT_MOUNTED").touch()
    elif missing == "an environment file":
        lines = f"WorkingDirectory={node.top}\nEnvironmentFile=-{folder}/settings"
    elif missing == "a link's target":
        lines = f"WorkingDirectory={node.top}"
        (node.top / ".env").symlink_to(folder / "settings")
    labels = {PROJECT: "stacks", f"{PROJECT}.working_dir": str(node.top)}
    proxy = FakeContainer("proxy", 1, policy="always", labels=labels)
    node.has({"app.service": runs("/usr/bin/docker compose up -d", lines)}, proxy)
    node.compose_reports("stacks", files="live.yml" if missing == "COMPOSE_FILE's" else "")
    assert node.app().belongings.unseen(tuple)
    assert alarms_of(node.app()) == ()
    node.app().stop()
    assert node.containers()["proxy"] == ("running", "always")


def test_output_that_cannot_be_read_is_an_error_and_not_an_empty_answer(tmp_path):
    def run_without_output(argv, _limit_s):
        return CommandResult(tuple(argv), 0, "", "")

    with pytest.raises(ActionError, match=r"docker has run, but its output \S+ cannot be read"):
        run_in_unit(run_without_output, (), ("docker", "compose", "config"), 5.0, tmp_path)


def test_project_of_a_running_unit_is_asked_once_and_stays_known(node):
    file = node.top / "compose.yaml"
    file.touch()
    lines = f"WorkingDirectory={node.top}\nUser=app\nEnvironment=A=b\nEnvironmentFile=-/absent"
    node.has({"app.service": {**runs("/usr/bin/docker compose up -d", lines), "InvocationID": "1"}})
    node.compose_reports(None)
    node.app().start()
    (alarm,) = alarms_of(node.app())
    assert "unknown (exit status 15: line 2: the YAML is not valid)" in alarm
    assert "containers = compose:PROJECT" in alarm
    assert alarms_of(node.app(containers="compose:shop")) == ()
    node.compose_reports("shop")
    assert alarms_of(node.app()) == ()
    asked = "User=app --property=EnvironmentFile=-/absent --setenv=A=b -- /usr/bin/docker compose config"
    assert any(asked in line for line in node.systemd.ran)
    node.compose_reports("stacks")
    assert node.app().belongings.own_containers == container_list("compose:shop")
    file.unlink()
    assert node.app().belongings.own_containers == container_list("compose:shop")


def test_stop_covers_only_containers_of_own_compose_file(node):
    def labels(project, file):
        return {PROJECT: project, f"{PROJECT}.working_dir": str(node.top), f"{PROJECT}.config_files": file}

    (node.top / "shop.yaml").write_text("name: stacks")
    node.has(
        {"app.service": runs(f"/usr/bin/docker compose -f {node.top}/shop.yaml up -d")},
        FakeContainer("shop", 1, policy="always", labels=labels("stacks", "shop.yaml")),
        FakeContainer("wiki", 2, policy="always", labels=labels("stacks", "wiki.yaml")),
        FakeContainer("trial", 3, policy="always", labels=labels("trial", "shop.yaml")),
    )
    node.compose_reports("stacks")
    before = node.containers()
    node.app().stop()
    assert node.containers() == {**before, "shop": ("exited", "no")}


@pytest.mark.parametrize(
    "command",
    [
        "docker compose run --rm backup",
        "docker compose -p shop run -T -e A=b --user 7 --name=nightly backup sh -c dump",
        "docker-compose run -de A=b backup",
    ],
)
def test_job_of_compose_run_stops_with_the_service_whose_timer_has_started_it(node, command):
    """The rest of its project is not the service's."""

    def labels(service, is_job):
        compose = {"project": "shop", "service": service, "oneoff": str(is_job)}
        return {f"com.docker.compose.{key}": value for key, value in compose.items()}

    (node.top / "compose.yaml").touch()
    job = runs(f"/usr/bin/{command}", f"WorkingDirectory={node.top}")
    node.has(
        {"backup.timer": {"Triggers": "backup.service"}, "backup.service": job},
        FakeContainer("job", 1, labels=labels("backup", is_job=True)),
        FakeContainer("server", 2, policy="always", labels=labels("backup", is_job=False)),
        FakeContainer("shell", 3, labels=labels("web", is_job=True)),
    )
    node.compose_reports("shop")
    before = node.containers()
    assert alarms_of(node.app("backup.timer")) == ()
    node.app("backup.timer").stop()
    assert node.containers() == {**before, "job": ("exited", "no")}


def test_declared_container_is_stopped_by_name_even_after_replacement(node):
    node.has({"app.service": runs("/usr/bin/docker run --name ${NAME} work")}, FakeContainer("shop", 1))
    node.app(containers="docker:shop").start()
    node.engine.containers[1:] = [FakeContainer("shop", 2, policy="always"), FakeContainer("shop2", 3)]
    before, resource = node.containers(), node.app(containers="docker:shop")
    resource.status(), resource.held(), checked(resource), resource.belongings.dangers(tuple)
    assert node.containers() == before
    resource.protect()
    assert node.containers() == {**before, "shop": ("running", "no")}
    resource.stop()
    assert node.containers() == {**before, "shop": ("exited", "no")}


def test_container_dropped_from_deployment_is_stopped_by_next_stop(node):
    before = {**runs("/usr/bin/docker run -d --name v1 work"), "Wants": "queue.service"}
    node.has({"app.service": before}, FakeContainer("v1", 1))
    node.app().start()
    after = {**runs("/usr/bin/docker run -d --name v2 work"), "ActiveState": "active"}
    node.has({"app.service": after, "queue.service": {"ActiveState": "active"}}, FakeContainer("v1", 1))
    assert node.app().status() is Status.UP, "the cluster deploys nothing unasked"
    assert Holding(HoldingKind.CONTAINER, "docker:v1") in node.app().belongings.holdings
    node.app().stop()
    assert (node.systemd.active, node.containers()["v1"][0]) == (set(), "exited")
    assert node.containers()["redis"] == ("running", "always")
    assert [thing.name for thing in node.app().belongings.holdings] == ["app.service", "docker:v2"]


@pytest.mark.parametrize(
    ("line", "more", "is_restarted"),
    [
        ("/usr/bin/docker run --rm --name web work", "Restart=always", True),
        ("/usr/bin/podman run --cgroups=split -d work", "Restart=on-failure\nRestart=no", True),
        ("/usr/bin/docker run --rm --name web work", "", False),
        ("/bin/work", "Restart=always", False),
    ],
)
def test_cluster_restarts_container_itself_if_its_unit_had_a_restart_policy(node, line, more, is_restarted):
    node.has({"app.service": runs(line, more)})
    assert node.app().belongings.restarts_container is is_restarted


def test_enabled_dependency_unit_is_reported_as_starting_at_boot(node):
    node.has({"app.service": {"Wants": "redis.service queue.service docker.service time-sync.target"}})
    assert node.app().belongings.boot_units() == ["redis.service"]
    assert node.app(node_units="redis").belongings.boot_units() == []


def test_each_alarm_suggests_complete_config_line_including_existing_values(node):
    """Of two lines with one keyword only the last counts."""
    node.has({"app.service": runs("/bin/sh -c 'docker start a; docker start b; docker exec -d redis x'")})
    alarms = node.app(containers="docker:c", untracked="su").belongings.dangers(tuple)
    assert ["= docker:c docker:a docker:b  into" in each for each in alarms] == [True, True, False]
    assert all("untracked = su docker  into" in each for each in alarms)


def test_invalid_container_list_value_is_refused():
    assert [each.name for each in container_list("a, podman:b compose:c")] == ["a", "podman:b", "c"]
    with pytest.raises(ValueError, match=r"'web\*' is not NAME, docker:NAME"):
        container_list("web*")
    with pytest.raises(ValueError, match="replace NAME by the name"):
        container_list("docker:NAME")


@pytest.mark.parametrize(
    ("minutes", "code", "status"), [(1, 137, Status.DOWN), (1, 0, Status.UP), (-1, 137, Status.UP)]
)
def test_a_container_that_crashes_makes_its_oneshot_unit_down(node, minutes, code, status):
    own = {PROJECT: "shop"}
    ended = FakeContainer("db", 2, state="exited", labels=own)
    ended.exit_code = code
    ended.finished_at = (datetime.now(UTC) + timedelta(minutes=minutes)).isoformat()
    unit = {**runs("/usr/bin/docker compose -p shop up -d"), "ActiveState": "active"}
    node.has({"app.service": unit}, FakeContainer("web", 1, labels=own), ended)
    (node.top / "run").mkdir()
    (node.top / "run/app.started").touch()
    assert node.app().status() is status
    node.engine.named("web").state = "exited"
    assert node.app().status() is Status.DOWN


def test_start_of_a_running_unit_restarts_only_its_container_that_had_a_policy(node):
    """A stop of the unit would end the database for which that container waits."""
    web = FakeContainer("web", 1, policy="always", labels={PROJECT: "shop"})
    database = FakeContainer("db", 2, labels={PROJECT: "shop"})
    node.has({"app.service": runs("/usr/bin/docker compose -p shop up -d")}, web, database)
    node.app().start()
    (node.top / "run/app.started").touch()
    for container in (web, node.engine.named("redis")):
        container.state = "exited"
        container.exit_code = 1
        container.finished_at = (datetime.now(UTC) + timedelta(minutes=1)).isoformat()
    resource = node.app()
    assert (resource.status(), resource.can_resume()) == (Status.DOWN, True)
    resource.ready_limit_s = 60
    resource.start()
    assert [each.state for each in node.engine.containers] == ["exited", "running", "running"]
    assert not any("systemctl stop" in line for line in node.systemd.ran)


# -- work that cannot be followed ----------------------------------------------------------------

SU = runs("/usr/bin/su - app -c /srv/dbstart")


@pytest.mark.parametrize(
    ("result", "status", "at_once", "is_proof"),
    [
        pytest.param("success", "0", True, True, id="it succeeded"),
        pytest.param("exit-code", "143", False, True, id="the program answers SIGTERM so"),
        pytest.param("exit-code", "143", True, True, id="also on an isolated node"),
        pytest.param("exit-code", "0", False, False, id="ExecStop failed"),
        pytest.param("timeout", "0", False, False, id="systemd gave up"),
        pytest.param("exit-code", "137", True, False, id="the guardian may have killed it"),
    ],
)
def test_processes_outside_service_cgroup_count_as_gone_only_after_successful_stop(
    node, result, status, at_once, is_proof
):
    state = "inactive" if result == "success" else "failed"
    ends = {
        "ActiveState": "active",
        "after_stop": {"ActiveState": state, "Result": result, "ExecMainStatus": status},
    }
    node.has({"app.service": {**SU, **ends}, "plain.service": ends})
    resource, plain = node.app(untracked="su"), node.app("plain")
    resource.stop_by = plain.stop_by = None if at_once else float("inf")
    plain.stop()
    if is_proof:
        resource.stop()
    else:
        with pytest.raises(ActionError, match="the work of su may still run"):
            resource.stop()
    resource.is_unstopped = plain.is_unstopped = True
    assert (resource.held(), plain.held()) == (("perhaps the work of su, as no stop has succeeded",), ())


STOP_FAILS = {
    "ActiveState": "failed",
    "Result": "exit-code",
    "ExecMainStatus": "143",
    "ExecStop": shown_command("/srv/dbshut", status=1),
}


@pytest.mark.parametrize("unit", ["app.service", "db.service"])
@pytest.mark.parametrize("ended_by", ["an operator", "a new start"])
def test_failed_stop_of_untracked_work_fails_each_automatic_retry(node, unit, ended_by):
    """The retry runs no ExecStop, even if systemd has forgotten the failure. A plain unit has stopped."""
    units = {"app.service": {"Requires": "db.service"}, "db.service": {}}
    units[unit].update(SU, after_stop=STOP_FAILS)
    node.has({**units, "plain.service": {"after_stop": STOP_FAILS}})
    node.app(untracked="su").start()
    node.app("plain").start()
    of_installed_agent = ManagedParts(
        Application(("app.service",), has_section=False), node.runtime, node.systemd.run
    )
    for reply in ({"by_operator": True}, {"by_operator": False}, {"ok": False, "running": False}):
        node.daemon_reply = reply
        with pytest.raises(PersonNeededError, match=f"the stop of {unit} has failed"):
            node.app(untracked="su").stop()
        assert of_installed_agent.held()
        node.app("plain").stop()
        node.systemd.units[unit].update(ActiveState="inactive", after_stop={"ActiveState": "inactive"})
    if ended_by == "an operator":
        node.daemon_reply = {"by_operator": True}
    else:
        node.app(untracked="su").start()
    node.app(untracked="su").stop()
    assert not of_installed_agent.held()


def test_stop_that_failed_without_us_is_a_failed_stop(node):
    node.has({f"{name}.service": SU for name in ("typed", "killed", "crashed")})
    for name in ("typed", "killed", "crashed"):
        node.app(name, untracked="su").start()
    node.app("killed", untracked="su").belongings.begin_stop(True)
    node.systemd.units["typed.service"].update(STOP_FAILS)
    node.systemd.units["killed.service"].update(ActiveState="failed", Result="timeout")
    node.systemd.units["crashed.service"].update(ActiveState="failed", Result="signal")
    for name in ("typed", "killed"):
        with pytest.raises(ActionError, match="may still run"):
            node.app(name, untracked="su").stop()
    node.app("crashed", untracked="su").stop()


STARTED = {"ActiveState": "active", "InactiveExitTimestampMonotonic": 10, "ActiveEnterTimestampMonotonic": 20}


@pytest.mark.parametrize(
    ("line", "untracked", "session", "is_left"),
    [
        ("ExecStartPre=su app -c /srv/prepare", "su", ("su", 5), False),
        ("ExecStartPost=sudo -u app /srv/prepare", "sudo", ("sshd", 15), False),
        ("ExecStartPre=su - app -c /srv/dbstart", "su", ("su-l", 15), True),
        pytest.param("ExecStartPre=su app -c /srv/prepare", "su", ("su", 25), True, id="a later login"),
        ("ExecStartPre=docker run --rm work", "", ("su", 15), False),
        ("ExecStartPre=docker run --rm -d work", "", ("su", 5), True),
        ("ExecStartPre=docker run --rm work\nExecStart=docker run --rm work", "", ("su", 5), True),
    ],
)
def test_preparation_that_has_ended_is_no_untracked_work(node, line, untracked, session, is_left):
    node.has({"app.service": runs("/bin/work", line)})
    node.systemd.sessions["c1"] = session
    assert node.app(untracked=untracked).belongings.unseen(tuple)
    node.systemd.units["app.service"].update(STARTED)
    started = node.app(untracked=untracked).belongings
    assert bool(started.unseen(tuple)) is is_left
    assert bool(started.dangers(tuple)) is (is_left and not untracked)


def test_stopped_unit_does_not_start_next_to_a_survivor_of_its_last_run(node, monkeypatch):
    """After a failed switch, the start would make a second copy on the same node. Another unit starts."""
    node.has({"legacy.service": {}, "app.service": {}})
    node.app("legacy").stop()
    node.app().stop()
    survivors = [EscapedProcess(read_pid(1), "legacy.service")]
    monkeypatch.setattr(
        managed_parts, "escaped_from", lambda units: [it for it in survivors if it.unit in units]
    )
    with pytest.raises(ActionError, match=r"process 1 .* second instance"):
        node.app("legacy").prepare()
    assert not unit_groups.is_permitted(node.runtime, "legacy.service")
    node.app().prepare()
    survivors.clear()
    node.app("legacy").prepare()
    assert unit_groups.is_permitted(node.runtime, "legacy.service")
