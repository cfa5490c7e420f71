"""The containers of a compose file, against a fake docker daemon."""

import json

import pytest

from opensvc_hb.agent.resource import ActionError, Holding, HoldingKind, Status
from opensvc_hb.core.model.monitored_resources import WatchedResource, record_probe
from opensvc_hb.core.queries.health import HARMLESS_STATUSES
from opensvc_hb.linux.containers import compose, declared
from opensvc_hb.linux.containers.compose import Compose
from opensvc_hb.linux.managers import external_manager
from opensvc_hb.linux.process.table import read_pid
from tests.unit.driver_loader import (
    Recorder,
    alarms_of,
    checked,
    context,
    converted,
    driver,
    module,
    note_service_start,
)
from tests.unit.fake_engine import FakeContainer, FakeEngine, InstantTime, compose_variables, short_directory

OWN = {"com.docker.compose.project": "svc1-1"}
PLUGIN = ("docker compose version", (0, "", ""))


def of(service, **more):
    """The labels of a container of the project."""
    return OWN | {f"com.docker.compose.{key}": text for key, text in {"service": service, **more}.items()}


def call(file, words, options=""):
    """The command line by which the driver calls compose."""
    place = f"env --chdir={file.parent} PWD={file.parent} DOCKER_HOST=unix://{file.parent}/docker.sock"
    return f"{place} docker compose --project-name=svc1-1 --file={file} {options}{words}"


def config(file, *services, options=""):
    answer = json.dumps({"services": {name: {} for name in services}})
    return call(file, "config --format=json", options), (0, answer, "")


def ups(file, create=(0, "", ""), start=(0, "", "")):
    return [(call(file, "up --no-start"), create), (call(file, "up --detach"), start)]


@pytest.fixture(autouse=True)
def clock(monkeypatch):
    """The time in which a start watches its containers."""
    return InstantTime(monkeypatch, declared)


@pytest.fixture
def shop():
    """A project of two containers, and one that is somebody else's; makes the resource for a transcript."""
    with short_directory() as top:
        file = top / "compose.yaml"
        file.write_text("services: {}\n")
        needs_db = of("web", depends_on="db:service_started:false")
        containers = [
            FakeContainer("web", 1, state="exited", labels=needs_db, policy="always"),
            FakeContainer("db", 2, state="exited", labels=of("db")),
            FakeContainer("other", 3, labels={"com.docker.compose.project": "else"}),
        ]
        engine = FakeEngine(top / "docker.sock", containers)
        kind = driver("container.compose")

        def make(transcript=(), **written):
            recorder = Recorder(transcript)
            driver_context = context(top, recorder, runtime=str(top / "run"), default=lambda _: None)
            resource = kind(
                "container#1", converted(kind, type="compose", file=str(file), **written), driver_context
            )
            resource.socket = str(engine.path)
            return resource

        yield engine, make, file
        engine.close()


def test_compose_project_is_up_while_at_least_one_container_runs_and_none_has_failed(shop):
    engine, make, file = shop
    assert make().status() is Status.DOWN
    engine.named("web").state = "running"
    assert make().status() is Status.UP
    engine.named("db").exit_code = 1
    for asked in (config(file, "web", "db"), (config(file)[0], (1, "", "no such file"))):
        failed = make([PLUGIN, asked])
        assert failed.status() is Status.DOWN
        assert failed.messages == ["db is exited (1)"]


def test_stopped_container_of_another_compose_profile_is_not_a_failure(shop):
    engine, make, file = shop
    engine.named("web").state, engine.named("db").exit_code = "running", 137
    resource = make([PLUGIN, config(file, "web")])
    assert (resource.status(), resource.messages) == (Status.UP, [])
    assert not [request for request in engine.requests if "images" in request]


@pytest.mark.parametrize(
    ("present", "written", "options"),
    [
        ({"compose.override.yaml": ""}, {}, "--file={0}/compose.override.yaml "),
        ({"compose.override.yaml": ""}, {"overrides": "none"}, ""),
        ({".env": "COMPOSE_FILE = compose.yaml:b.yml", "b.yml": ""}, {}, "--file={0}/b.yml "),
        (
            {"b.yml": "", "c.env": ""},
            {"overrides": "b.yml", "env_files": "c.env", "profiles": "x y"},
            "--file={0}/b.yml --env-file={0}/c.env --profile=x --profile=y ",
        ),
    ],
)
def test_compose_is_called_with_configured_files_and_options(shop, present, written, options):
    """Without an override file the containers would be made again without their data."""
    _, make, file = shop
    for name, text in present.items():
        file.with_name(name).write_text(text)
    program = call(file, "").partition(" --project-name")[0]
    question = f"{program} --file={compose._VARIABLES_FILE} --project-directory={file.parent} config"
    answer = (0, compose_variables(files="compose.yaml:b.yml"), "")
    transcript = [PLUGIN, (question, answer)] if ".env" in present else [PLUGIN]
    command = make(transcript, **written).managed.compose.command("up")
    assert " ".join(command) == call(file, "up", options.format(file.parent))


@pytest.mark.parametrize("keyword", ["overrides", "env_files"])
def test_missing_compose_file_prevents_start(shop, keyword):
    resource = shop[1](**{keyword: "prod"})
    assert [each.prevents for each in checked(resource)] == [True]
    with pytest.raises(ActionError, match="/prod does not exist"):
        resource.start()


def test_second_compose_project_using_same_file_gives_warning(shop):
    """A section without `project` has other volumes than a project that somebody started by hand."""
    engine, make, file = shop
    engine.named("other").labels["com.docker.compose.project.config_files"] = str(file)
    assert "write project = else" in checked(make([PLUGIN, config(file)]))[0]
    assert checked(make([PLUGIN, config(file)], project="svc1-1")) == ()


@pytest.mark.parametrize(
    ("plugins", "program"),
    [
        ([{"Name": "buildx", "Path": "/b"}, {"Name": "compose", "Path": "/bin/sh"}], ("/bin/sh",)),
        ([{"Name": "compose", "Path": "/only/in/the/snap"}], ("docker", "compose")),
        ([{"Name": "compose", "Path": "/bin/sh", "Err": "it does not run"}], ("docker", "compose")),
        (None, ("docker", "compose")),
    ],
)
def test_plugin_is_looked_up_once_for_many_projects_and_called_without_the_client(plugins, program):
    lookup = (
        "docker --host=unix:///dev/null info --format={{json .ClientInfo.Plugins}}",
        (1, json.dumps(plugins), "Cannot connect to the Docker daemon"),
    )
    recorder = Recorder([lookup] if program == ("/bin/sh",) else [lookup, PLUGIN])
    for file in ("/blog/compose.yaml", "/shop/compose.yaml"):
        assert Compose(recorder.run, file, is_one_of_many=True).program == program


@pytest.mark.parametrize("version", ["2.26.1", "1.29.2"])
@pytest.mark.parametrize("ends", ["in time", "after its grace", "after half of the time"])
def test_database_container_is_stopped_after_application_that_depends_on_it(shop, monkeypatch, version, ends):
    """The application's last write needs it. If the application does not end, the database still has time."""
    engine, make, _ = shop
    web, db = engine.named("web"), engine.named("db")
    for each, second in ((db, 1), (web, 2)):
        each.state, each.started_at = "running", f"2026-01-01T00:00:0{second}Z"
        each.labels["com.docker.compose.version"] = version
    if version.startswith("1."):
        del web.labels["com.docker.compose.depends_on"]
    web.stop_timeout = 5 if ends == "after its grace" else 100
    monkeypatch.setattr(engine, "act", lambda *_: None)
    project, now = make().managed, 0.0
    monkeypatch.setattr(declared, "boottime", lambda: now)
    project.begin_stop(60.0)
    project.order_stop()
    now = 1.0
    project.order_stop()
    assert (web.signals, db.signals) == (["SIGTERM"], [])
    now = {"in time": 1.5, "after its grace": 5.0, "after half of the time": 30.0}[ends]
    web.state = "exited" if ends == "in time" else "running"
    project.order_stop()
    assert db.signals == ["SIGTERM"]


@pytest.mark.parametrize(("code", "answer"), [(143, Status.UPGRADING), (1, Status.DOWN), (137, Status.DOWN)])
def test_containers_stopped_by_docker_upgrade_do_not_count_as_failed(shop, monkeypatch, code, answer):
    engine, make, _ = shop
    monkeypatch.setattr(module("container.compose"), "busy_packager", lambda: "dpkg")
    engine.named("web").exit_code = code
    resource = make()
    assert resource.status() is Status.DOWN
    assert HARMLESS_STATUSES.get(resource.cause, Status.DOWN) is answer
    known = record_probe(record_probe(WatchedResource("container#1"), answer, 0.0), Status.DOWN, 1.0)
    assert known.status is (Status.ENDED if code == 143 else Status.DOWN)


@pytest.mark.slow
def test_start_removes_restart_policies_before_containers_run(shop):
    """Else the daemon would start the containers after a power cut, whoever has the service then."""
    engine, make, file = shop

    def up():
        assert engine.named("web").policy == "no"
        engine.named("web").state = engine.named("db").state = "running"
        return 0, "", ""

    resource = make([PLUGIN, config(file, "web", "db"), *ups(file, start=up)])
    resource.start()
    assert resource.activated
    assert resource.holds() == (Holding(HoldingKind.PROJECT, "svc1-1"),)
    resource.stop()
    assert [each.state for each in engine.containers] == ["exited", "exited", "running"]


@pytest.mark.parametrize("why", ["another file", "another profile"])
def test_container_of_renamed_compose_service_is_removed_before_start(shop, why):
    """The new one may need its container_name. Other leftovers stay, and do not fail the start."""
    engine, make, file = shop
    web, db = engine.named("web"), engine.named("db")
    web.exit_code = db.exit_code = 137
    if why == "another file":
        file.with_name("other.yaml").touch()
        db.labels["com.docker.compose.project.config_files"] = f"{file},{file.with_name('other.yaml')}"

    def create():
        assert [each.name for each in engine.containers] == ["db", "other"]
        engine.containers.append(FakeContainer("web", 4, labels=of("site")))
        return 0, "", ""

    of_all_profiles = config(file, "site", *["db"] * (why == "another profile"), options="--profile=* ")
    resource = make([PLUGIN, config(file, "site"), of_all_profiles, *ups(file, create)])
    resource.start()
    assert resource.activated
    assert [it for it in engine.requests if it.startswith("DELETE")] == [f"DELETE /containers/{web.id}"]


def test_start_removes_restart_policy_of_already_running_containers(shop):
    """Else the docker daemon would start it again. A new deployment brings the policy back."""
    engine, make, file = shop
    for each in engine.containers:
        each.state = "running"
    resource = make([PLUGIN, config(file, "web", "db")])
    assert len(alarms_of(resource)) == 1
    resource.start()
    assert not resource.activated
    assert alarms_of(resource) == ()
    for each in engine.containers:
        each.policy = "always"
    assert make().status() is Status.UP
    assert {each.policy for each in engine.containers} == {"always"}, "a query changes nothing"
    make().protect()
    assert [each.policy for each in engine.containers] == ["no", "no", "always"]


def test_stop_works_without_compose_file(shop):
    """It may lie on a file system that is not mounted any more."""
    engine, make, file = shop
    engine.named("db").state = "running"
    file.unlink()
    make().stop()
    assert engine.named("db").state == "exited"
    with pytest.raises(ActionError, match="does not exist"):
        make().start()


def test_running_containers_are_found_from_files_without_docker_daemon(shop, monkeypatch, tmp_path):
    engine, make, _ = shop
    resource = make()
    resource.socket = f"{engine.path}.gone"
    monkeypatch.setattr(external_manager, "_RETRY_PAUSES_S", ())
    monkeypatch.setattr(declared, "_RUNC_STATE", str(tmp_path / "moby"))
    monkeypatch.setattr(declared, "_DAEMON_JSON", str(tmp_path / "daemon.json"))
    monkeypatch.setattr(declared, "processes_of", lambda ids: (read_pid(1),) if ids else ())
    (tmp_path / "daemon.json").write_text(json.dumps({"data-root": str(tmp_path)}))
    assert (resource.status(), resource.held()) == (Status.DOWN, ())
    (tmp_path / "moby/1").mkdir(parents=True)
    with pytest.raises(ActionError, match="not known"):
        resource.held()
    (tmp_path / "containers/1").mkdir(parents=True)
    for labels, status in (({"com.docker.compose.project": "else"}, Status.DOWN), (OWN, Status.WARN)):
        kept = {"Name": "/web", "Config": {"Labels": labels}}
        (tmp_path / "containers/1/config.v2.json").write_text(json.dumps(kept))
        assert (resource.status(), bool(resource.held())) == (status, labels is OWN)


def test_each_run_of_a_container_gets_one_stop_signal(shop, monkeypatch):
    """Many programs abort their save at a second one. A container that was started again needs its own."""
    engine, make, _ = shop
    web = engine.named("web")
    web.state = "running"
    monkeypatch.setattr(engine, "act", lambda *_: None)
    project = make().managed
    for now in (0.0, 3.0, 50.0):
        monkeypatch.setattr(declared, "boottime", lambda now=now: now)
        project.order_stop()
    assert web.signals == ["SIGTERM"]
    web.started_at = "2026-01-01T00:00:01Z"
    project.order_stop()
    assert (web.signals, engine.named("other").signals) == (["SIGTERM", "SIGTERM"], [])


@pytest.mark.parametrize(
    ("stop_signal", "earlier", "is_sent"),
    [
        ("SIGTERM", 15, False),
        ("SIGRTMIN+3", 37, False),
        ("2", 2, False),
        ("INT", 15, True),
        ("SIGRTMIN+3", None, True),
        ("TERM", 1, True),
    ],
)
def test_container_gets_the_stop_signal_of_its_image_unless_somebody_has_sent_it(
    shop, stop_signal, earlier, is_sent
):
    engine, make, _ = shop
    web = engine.named("web")
    web.state = "running"
    web.stop_signal = stop_signal
    web.earlier_signal = earlier
    make().managed.order_stop()
    assert web.signals == [stop_signal] * is_sent


def test_grace_period_of_a_database_follows_that_of_its_application(shop):
    engine, make, file = shop
    engine.containers.append(FakeContainer("cache", 4, labels=of("cache"), stop_timeout=40))
    engine.named("web").stop_timeout = 20
    engine.named("db").stop_timeout = 30
    assert declared.total_grace_s(make().managed.existing()) == 50
    (concern,) = checked(make([PLUGIN, config(file, "cache")], timeout="35"))
    assert "compose gives cache 40 s to stop" in concern


@pytest.mark.slow
@pytest.mark.parametrize(("code", "database_s"), [(1, 20), (0, 20), (0, 100), (1, 100)])
def test_start_restarts_an_application_that_exits_until_its_database_answers(shop, clock, code, database_s):
    engine, make, file = shop
    web = engine.named("web")
    engine.containers.append(FakeContainer("job", 4, state="exited", labels=of("job")))
    engine.named("other").state = "exited"
    engine.named("other").policy = "always"

    def up():
        web.state = engine.named("db").state = "running"
        return 0, "", ""

    def exit_without_database():
        if clock.now < database_s:
            web.state = "exited"
            web.exit_code = code

    clock.on_sleep = exit_without_database
    resource = make([PLUGIN, config(file, "web", "db", "job"), *ups(file, start=up)])
    resource.ready_limit_s = 60
    if database_s < 60 or code == 0:
        resource.start()
        assert (web.state, web.policy) == ("running" if database_s < 60 else "exited", "no")
    else:
        with pytest.raises(ActionError, match="web has exited with 1, after restarts for 60 s"):
            resource.start()
    assert {each for each in engine.requests if "/start" in each} == {f"POST /containers/{web.id}/start"}


def test_monitor_restarts_a_crashed_container_through_the_engine(shop, monkeypatch):
    """Each call of compose would add to the outage."""
    monkeypatch.setattr(declared, "STABLE_S", 0.0)
    engine, make, file = shop
    engine.containers.remove(engine.named("db"))
    engine.named("web").state = "running"
    make([PLUGIN, config(file, "web")]).protect()
    engine.named("web").state = "exited"
    engine.named("web").exit_code = 137
    engine.named("web").finished_at = "2201-01-01T00:00:00Z"
    resource = make()
    note_service_start(resource)
    resource.is_resumed = resource.can_resume()
    resource.ready_limit_s = 60.0
    resource.start()
    assert engine.named("web").state == "running"


@pytest.mark.parametrize(("name", "has_policy"), [("web", True), ("db", False)])
def test_container_with_a_restart_policy_is_restarted_without_a_stop_of_the_others(shop, name, has_policy):
    engine, make, file = shop
    engine.named("web").state = engine.named("db").state = "running"
    make([PLUGIN, config(file, "web", "db")]).protect()
    engine.named(name).state = "exited"
    engine.named(name).exit_code = 1
    resource = make()
    assert resource.status() is Status.DOWN
    assert resource.can_resume() is has_policy
    resource.was_just_started = True
    assert (resource.status() is Status.UP) is has_policy
