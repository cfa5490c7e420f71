"""The containers of a compose file, beside a daemon that only says it."""

from __future__ import annotations

import json

import pytest
from driver_loader import Recorder, context, converted, driver, module
from fake_engine import FakeContainer, FakeEngine, short_directory

from opensvc_hb.agent.resource import ActionError, Holding, HoldingKind, Status
from opensvc_hb.core.health import answer_of_down
from opensvc_hb.core.states import ProbeStatus
from opensvc_hb.core.watching import WatchedResource, answered
from opensvc_hb.linux import containers, external_manager
from opensvc_hb.linux.processes import look_at

COMPOSE = "docker-compose --project-name svc1-1 --file"
OWN = {"com.docker.compose.project": "svc1-1"}


@pytest.fixture
def shop():
    """A project of two containers, and one that is somebody else's; makes the resource for a transcript."""
    with short_directory() as top:
        file = top / "compose.yaml"
        file.write_text("services: {}\n")
        engine = FakeEngine(
            top / "docker.sock",
            [
                FakeContainer("web", 1, state="exited", labels=OWN, policy="always"),
                FakeContainer("db", 2, state="exited", labels=OWN),
                FakeContainer("other", 3, labels={"com.docker.compose.project": "else"}),
            ],
        )
        kind = driver("container.compose")

        def make(transcript=()):
            recorder = Recorder(transcript)
            lent = context(top, recorder, runtime=str(top / "run"), default=lambda _: None)
            resource = kind("container#1", converted(kind, type="compose", file=str(file)), lent)
            resource.socket = str(engine.path)
            return resource

        yield engine, make, file
        engine.close()


def test_it_is_up_while_one_runs_and_none_has_failed(shop):
    """One that has done its work, and ended well, is missed by nobody."""
    engine, make, _ = shop
    assert make().status() is Status.DOWN
    engine.named("web").state = "running"
    assert make().status() is Status.UP
    engine.named("db").exit_code = 1
    failed = make()
    assert failed.status() is Status.DOWN
    assert failed.messages == ["db is exited (1)"]


@pytest.mark.parametrize(
    ("code", "answer"), [(143, ProbeStatus.UPGRADING), (1, ProbeStatus.DOWN), (137, ProbeStatus.DOWN)]
)
def test_an_upgrade_of_docker_ends_its_containers_and_is_no_failure(shop, monkeypatch, code, answer):
    """One that died meanwhile has failed. What is down behind the upgrade is started again where it was."""
    engine, make, _ = shop
    monkeypatch.setattr(module("container.compose"), "at_work", lambda: "dpkg")
    engine.named("web").exit_code = code
    resource = make()
    assert resource.status() is Status.DOWN
    assert answer_of_down("".join(resource.messages[:1])) is answer
    known = answered(answered(WatchedResource("container#1"), answer), ProbeStatus.DOWN)
    assert known.answer is (ProbeStatus.STOPPED if code == 143 else ProbeStatus.DOWN)


def test_a_start_takes_the_restart_policies_away_before_anything_runs(shop):
    """Else the daemon would start the containers after a power cut, whoever has the service then."""
    engine, make, file = shop

    def up():
        assert engine.named("web").policy == "no"
        engine.named("web").state = engine.named("db").state = "running"
        return 0, "", ""

    resource = make(
        [
            ("docker compose version", (1, "", "docker: 'compose' is not a docker command.")),
            (f"{COMPOSE} {file} up --no-start", (0, "", "")),
            (f"{COMPOSE} {file} up --detach", up),
        ]
    )
    resource.start()
    assert resource.activated
    assert resource.holds() == (Holding(HoldingKind.PROJECT, "svc1-1"),)
    resource.stop()
    assert [each.state for each in engine.containers] == ["exited", "exited", "running"]


@pytest.mark.parametrize("says", ["([web])", "(web)", "([web db])"])
def test_the_container_of_a_service_that_was_renamed_goes(shop, says):
    """It has ended with 143, as it was told to, and is in nobody's way; one that another file made stays."""
    engine, make, file = shop
    web, db = engine.named("web"), engine.named("db")
    web.exit_code, db.labels = 143, {**OWN, "com.docker.compose.project.config_files": "/srv/other.yaml"}

    def up():
        assert [each.name for each in engine.containers] == ["db", "other"]
        db.state = "running"
        return 0, "", ""

    warning = f"Found orphan containers {says} for this project."
    resource = make(
        [
            ("docker compose version", (1, "", "")),
            (f"{COMPOSE} {file} up --no-start", (0, "", warning)),
            (f"{COMPOSE} {file} up --detach", up),
        ]
    )
    resource.start()
    assert resource.status() is Status.UP


def test_what_runs_already_is_taken_as_well(shop):
    """Else the docker daemon would start it again. A new deployment brings the policy back."""
    engine, make, _ = shop
    for each in engine.containers:
        each.state = "running"
    resource = make()
    assert len(resource.dangers()) == 1
    resource.start()
    assert not resource.activated
    assert resource.dangers() == ()
    for each in engine.containers:
        each.policy = "always"
    assert make().status() is Status.UP
    assert {each.policy for each in engine.containers} == {"always"}, "a query changes nothing"
    make().protect()
    assert [each.policy for each in engine.containers] == ["no", "no", "always"]


def test_a_stop_needs_no_file(shop):
    """It may lie on a file system that is not mounted any more."""
    engine, make, file = shop
    engine.named("db").state = "running"
    file.unlink()
    make().stop()
    assert engine.named("db").state == "exited"
    with pytest.raises(ActionError, match="does not exist"):
        make().start()


def test_a_container_is_told_to_end_by_the_signal_of_its_image(shop):
    """A plus sign in a query is a blank, and a signal that there is not would end in a kill."""
    engine, make, _ = shop
    engine.named("web").state = "running"
    engine.named("web").stop_signal = "SIGRTMIN+3"
    make().stop()
    assert engine.named("web").signals == ["SIGRTMIN+3"]


def test_without_its_daemon_dockers_files_tell_what_still_runs(shop, monkeypatch, tmp_path):
    """Another project's container is not ours; a container that nobody can name makes the answer unknown."""
    engine, make, _ = shop
    resource = make()
    resource.socket = f"{engine.path}.gone"
    monkeypatch.setattr(external_manager, "_SETTLES_IN_S", ())
    monkeypatch.setattr(containers, "_RUNNING", str(tmp_path / "moby"))
    monkeypatch.setattr(containers, "_SETTINGS", str(tmp_path / "daemon.json"))
    monkeypatch.setattr(containers, "processes_of", lambda ids: (look_at(1),) if ids else ())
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
