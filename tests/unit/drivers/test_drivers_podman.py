"""A podman container, against a fake `podman` and fake processes."""

import json
import subprocess

import pytest

from opensvc_hb.agent.resource import ActionError, PersonNeededError, Status
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.managers import external_manager
from opensvc_hb.linux.process.table import read_pid
from tests.unit.driver_loader import Recorder, alarms_of, context, converted, driver, module

LOOK = "podman container inspect svc1.container.1"
NONE = (125, "[]\n", "Error: inspecting object: no such container svc1.container.1\n")
ID = "a" * 64
VOLUME = "b" * 64


def inspected(state, code=0, policy="", **more):
    found = {
        "Id": ID,
        "Name": "svc1.container.1",
        "State": {"Status": state, "ExitCode": code},
        "HostConfig": {"RestartPolicy": {"Name": policy}},
        "Config": {"StopSignal": 15, "Labels": None},
        **more,
    }
    return (0, json.dumps([found]), "")


@pytest.fixture
def web(tmp_path, monkeypatch):
    """Makes the resource for a transcript; `lives` says whether there are processes."""
    kind = driver("container.podman")
    monkeypatch.setattr(external_manager, "_RETRY_PAUSES_S", ())

    def make(*transcript, lives=lambda: False, **written):
        driver_context = context(
            tmp_path, Recorder(transcript), default=lambda _: None, service_resources=lambda: (around,)
        )
        around = kind(
            "container#0", converted(kind, type="podman", image="pause", name="net"), driver_context
        )
        options = converted(kind, type="podman", **{"image": "web:1", **written})
        resource = kind("container#1", options, driver_context)
        monkeypatch.setattr(type(resource.managed), "processes", lambda _: (object(),) if lives() else ())
        return resource

    return make


def options_of(resource):
    options, _ = module("container._run_options").split_env_values(resource.managed._options)
    return " ".join((*options, *resource.managed._args))


@pytest.mark.parametrize(
    ("answer", "lives", "status"),
    [
        (NONE, False, Status.DOWN),
        (inspected("running"), True, Status.UP),
        (inspected("running"), False, Status.DOWN),
        (inspected("exited", 1), False, Status.DOWN),
        (inspected("exited"), True, Status.WARN),
        (ActionError("podman did not end within 5 s"), True, Status.WARN),
        ((125, "", "Error: database is locked\n"), True, Status.WARN),
    ],
)
def test_container_status_follows_its_processes(web, answer, lives, status):
    """If a container's processes were killed, podman still reports it as running."""
    assert web((LOOK, answer), lives=lambda: lives).status() is status


def test_keywords_of_opensvc_agent_2_1_are_translated_to_podman_options(web):
    resource = web(
        run_args="-dit --detach -p 80:80 --restart=always --name x",
        netns="container#0",
        hostname="shop",
        tty="false",
        volume_mounts="/srv/data:/data /etc/web:/conf:ro",
        environment='colour=green "WHO=a b=c"',
        command='serve --title "my shop"',
    )
    assert options_of(resource) == (
        "-it -p 80:80 --restart=always --name x --hostname=shop --network=container:net --tty=false "
        "--volume=/srv/data:/data --volume=/etc/web:/conf:ro --env=COLOUR --env=WHO "
        "--pull=missing --restart=no --name=svc1.container.1 web:1 serve --title my shop"
    )
    with pytest.raises(ValueError, match="control group"):
        web(run_args="--cgroups=disabled")


def test_unstartable_container_is_recreated(web, tmp_path):
    volumes = [
        {"Type": "volume", "Name": VOLUME, "Destination": "/var/lib/db"},
        {"Type": "volume", "Name": "shared", "Destination": "/s"},
    ]
    killed = inspected("running", Mounts=volumes)
    alive = []

    def start():
        assert (tmp_path / "run/opensvc/svc1.containers" / ID).read_text() == "svc1.container.1"
        alive.append(1)
        return 0, "", ""

    resource = web(lives=lambda: alive)
    label = f"--label=opensvc.definition={resource.managed._digest}"
    making = f"podman create --replace {label} --volume={VOLUME}:/var/lib/db {options_of(resource)}"
    resource.context.run.__self__.transcript = [
        *[(LOOK, killed)] * 3,
        ("podman rm --force svc1.container.1", (125, "", "Error: it could not be stopped\n")),
        (making, (0, f"{ID}\n", "")),
        (LOOK, inspected("created")),
        ("podman start svc1.container.1", start),
        (LOOK, inspected("running")),
    ]
    resource.start()
    assert resource.activated


def test_container_is_recreated_only_when_its_config_changes(web):
    for labels, is_made in ((None, False), ({"opensvc.definition": "other"}, True)):
        resource = web()
        found = inspected("exited", Config={"Labels": labels})
        label = f"--label=opensvc.definition={resource.managed._digest}"
        making = (f"podman create --replace {label} {options_of(resource)}", (0, "", ""))
        resource.context.run.__self__.transcript = [
            (LOOK, found),
            *([making, (LOOK, found)] if is_made else []),
            ("podman start svc1.container.1", (0, "", "")),
        ]
        resource.managed.order_start(5.0)


def test_container_with_restart_policy_is_refused(web):
    """A stop would last for a moment, and then it would run on both nodes."""
    restless = (LOOK, inspected("running", policy="always"))
    with pytest.raises(PersonNeededError, match="podman update --restart=no svc1"):
        web(*[restless] * 2, lives=lambda: True).start()
    resource = web(restless)
    resource.status()
    assert "(--restart=always)" in alarms_of(resource)[0]
    web(restless, ("podman stop --time 45 svc1.container.1", (0, "", ""))).managed.order_stop()


def test_stop_signals_container_and_waits_for_it_to_exit(web, tmp_path, monkeypatch):
    """Podman itself would kill it after 10 s."""
    program = subprocess.Popen(["sleep", "60"])

    def end():
        program.terminate()
        program.wait()
        return 0, "", ""

    resource = web(
        *[(LOOK, inspected("paused"))] * 2,  # before the stop, and for the signal
        ("podman unpause svc1.container.1", (0, "", "")),
        ("podman kill --signal 15 svc1.container.1", end),
        (LOOK, inspected("exited")),
    )
    living = read_pid(program.pid)
    monkeypatch.setattr(
        type(resource.managed), "processes", lambda _: () if program.returncode else (living,)
    )
    external_manager.stop(resource.managed, boottime() + 5, print)
    resource.after_stop()
    assert not list((tmp_path / "run/opensvc").glob("svc1.containers/*"))


def test_stop_signal_is_not_repeated(web):
    """Many programs abort their save at a second one."""
    running = (LOOK, inspected("running"))
    container = web(running, ("podman kill --signal 15 svc1.container.1", (0, "", "")), running).managed
    container.order_stop()
    container.order_stop()


def test_container_name_is_not_matched_as_prefix_of_another_container_id(web):
    """Podman takes a name for that where no container is called so."""
    assert web((LOOK, inspected("running", Name="shop"))).managed.inspect() is None


@pytest.mark.parametrize(
    ("words", "bare", "values"),
    [
        (["--env=A=b=c", "--rm"], ["--env=A", "--rm"], {"A": "b=c"}),
        (["-e", "A=b\nc", "-ite", "B=d"], ["-e", "A", "-ite", "B"], {"A": "b\nc", "B": "d"}),
        (["-eA=b", "--volume", "A=b"], ["-eA", "--volume", "A=b"], {"A": "b"}),
        (["--env=LDAP_PASSWORD=b"], ["--env=LDAP_PASSWORD"], {"LDAP_PASSWORD": "b"}),
        (["--env=PATH=/b", "--env=A=", "--env=A"], ["--env=PATH=/b", "--env=A=", "--env=A"], {}),
    ],
)
def test_environment_values_are_kept_off_command_line(words, bare, values):
    """All users can read a command line."""
    assert module("container._run_options").split_env_values(words) == (tuple(bare), values)
