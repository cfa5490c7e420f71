"""Docker containers: changed definitions, held containers, and what a takeover would lack."""

import contextlib
import socket
import threading

import pytest

from opensvc_hb.agent.resource import ActionError, Status
from opensvc_hb.linux.containers.start_obstacles import Port, published_ports
from opensvc_hb.linux.process.table import Process
from tests.unit.docker_service import Service, engine, named
from tests.unit.driver_loader import checked, module
from tests.unit.fake_engine import SilentEngine, image_id, short_directory


@pytest.fixture
def top():
    with short_directory() as path:
        yield path


# -- changed definitions -----------------------------------------------------------------


def expect_create(service, asked, *words, status=0):
    """Let the client make the container that a definition asks for; or fail."""

    def create():
        if status == 0:
            asked.containers.append(named(2, state="created", labels=None))
            asked.containers[-1].name = "svc1.container.1"
        return status, "", "no such thing" if status else ""

    service.recorder.transcript.append(
        (
            " ".join([f"docker -H unix://{service.socket} create -t -i --name=svc1.container.1", *words]),
            create,
        )
    )


def digest(service):
    return f"--label=opensvc.definition={service.first._definition.digest}"


def test_container_of_older_image_is_recreated_at_next_start(top):
    service = Service(top, run_args="-v /srv/a:/a")
    volumes = [("volume", "v" * 64, "/no"), ("volume", "ab" * 32, "/data"), ("volume", "cd" * 32, "/a")]
    mounts = [{"Type": kind, "Name": name, "Destination": place} for kind, name, place in volumes]
    old = named(1, image=2, state="exited", mounts=mounts)
    older = named(3, state="exited")
    older.name = "svc1.container.1.before"
    with engine(service, old, older, images=[("opensvc/busybox:date",), ("other:1",)]) as asked:
        kept = f"--volume={'ab' * 32}:/data"
        expect_create(service, asked, digest(service), "--volume=/srv/a:/a", kept, "opensvc/busybox:date")
        service.first.start()
        assert {container.name: container.state for container in asked.containers} == {
            "svc1.container.1.before": "exited",
            "svc1.container.1": "running",
        }
        assert old.name == "svc1.container.1.before"
    assert service.recorder.transcript == []


def test_changed_run_options_are_detected_by_comparing_container_label(top):
    for labels, expected in [
        ({"opensvc.definition": "of before"}, ["run_args or run_command have changed"]),
        ({}, []),
        (None, []),
    ]:
        service = Service(top, run_args="-e A=b")
        with engine(service, named(1, labels=labels)):
            assert service.first.status() is Status.UP
        assert [message.partition(" since")[0] for message in service.first.messages] == expected


@pytest.mark.parametrize(("is_conf", "is_changed"), [(False, False), (True, True)])
def test_run_command_parsed_differently_after_service_file_rename_counts_as_change(top, is_conf, is_changed):
    service = Service(top, run_command="httpd -f", is_conf=is_conf)
    labels = {"opensvc.definition": service.first._definition.digest}
    with engine(service, named(1, labels=labels, command=["httpd -f"])):
        assert service.first.status() is Status.UP
    assert any("run_command have changed" in message for message in service.first.messages) == is_changed


def test_error_explains_run_command_that_docker_treats_as_program_name(top):
    message = 'unable to start container process: exec: "httpd -f": stat httpd -f: no such file or directory'
    for is_conf, command, is_ours in [
        (False, "httpd -f", True),
        (True, "httpd -f", False),
        (False, "sh", False),
    ]:
        definition = Service(top, run_command=command, is_conf=is_conf).first._definition
        assert definition.explain(message).startswith("run_command is one argument in SVC.env") == is_ours
        assert definition.explain(message).endswith(message)


@pytest.mark.parametrize("case", ["recreate is off", "image is not here"])
def test_old_container_is_kept_when_it_cannot_or_may_not_be_recreated(top, case):
    written = {"recreate": "false"} if case == "recreate is off" else {"run_image": "nosuch:1"}
    service = Service(top, **written)
    with engine(service, named(1, state="exited", labels={"opensvc.definition": "of before"})) as asked:
        service.first.start()
        assert [container.state for container in asked.containers] == ["running"]
    assert len(service.recorder.texts("WARNING")) == (case == "image is not here")


def test_failed_recreation_keeps_old_container(top):
    service = Service(top)
    old = named(1, image=2, state="exited")
    with engine(service, old, images=[("opensvc/busybox:date",), ("other:1",)]) as asked:
        expect_create(service, asked, digest(service), "opensvc/busybox:date", status=1)
        with pytest.raises(ActionError, match="no such thing"):
            service.first.start()
    assert old.name == "svc1.container.1"


# -- a stop as docker says ---------------------------------------------------------------


@pytest.mark.parametrize("timeout", [None, -1, 0, 300])
def test_container_stop_timeout_is_left_to_docker_daemon(top, timeout):
    service = Service(top)
    with engine(service, named(1, stop_timeout=timeout)) as asked:
        service.first.stop()
        (stop,) = [request for request in asked.requests if "/stop" in request]
    assert stop.endswith("/stop")


# -- a daemon that cannot be asked -------------------------------------------------------


@contextlib.contextmanager
def stranger(path, answer):
    """Somebody who answers each question with the same bytes."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        listener.listen()

        def serve():
            while True:
                try:
                    connection, _ = listener.accept()
                except OSError:
                    return
                with connection, contextlib.suppress(OSError):
                    connection.recv(4096)
                    connection.sendall(answer)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield
        finally:
            listener.shutdown(socket.SHUT_RDWR)
            thread.join()


@pytest.mark.parametrize(
    ("answer", "reason"),
    [
        (b"nonsense\r\n\r\n", "cannot be asked, what it runs is not known: it answers b'nonsense'"),
        (b"", "cannot be asked, what it runs is not known: it hangs up"),
        (b"HTTP/1.0 200 OK\r\n\r\n<html>", "cannot be asked, what it runs is not known: Expecting value"),
        (b'HTTP/1.0 500 Oh\r\n\r\n{"message": "no\\nspace"}', "docker daemon: no space"),
    ],
)
def test_private_daemon_with_errors_is_not_assumed_dead_and_only_a_stop_kills_it(top, answer, reason):
    service = Service(top, private=True)
    containerd = top / "run/opensvc/svc1.docker/containerd/containerd.sock"
    with stranger(service.socket, answer), stranger(containerd, b""):
        assert service.first.status() is Status.WARN
        assert reason in service.first.messages[0]
        with pytest.raises(ActionError) as caught:
            service.first.start()
        assert reason in str(caught.value)
        assert service.recorder.texts("WARNING") == []
        service.first.stop()
    assert service.recorder.ran == []
    (warning,) = service.recorder.texts("WARNING")
    assert reason in warning
    assert not service.socket.exists()


# -- what is held ------------------------------------------------------------------------


def test_nothing_counts_as_active_when_no_docker_process_runs(top):
    assert Service(top, private=True).first.held() == ()
    service = Service(top)
    with engine(service, named(1, state="exited", policy="always")):
        assert service.first.held() == ()


def test_running_container_is_reported_as_still_active(top, monkeypatch):
    service = Service(top, count=2, private=True)
    kind = module("container._processes")
    shim = kind.EngineProcess(kind.Role.SHIM, Process(7, 7, 1, True, 1, "containerd-shim"))
    monkeypatch.setattr(kind.EngineProcesses, "find", lambda _: (shim,))
    with engine(service, named(1), named(2, state="exited")) as asked:
        assert [resource.held() for resource in service.containers] == [("container svc1.container.1",), ()]
        asked.containers[0].state = "exited"
        assert [resource.held() for resource in service.containers] == [
            ("process 7 (containerd-shim) of the docker daemon",),
            (),
        ]
    assert service.containers[1].held() == ("process 7 (containerd-shim) of a docker daemon that is gone",)


def test_active_containers_are_unknown_while_docker_daemon_does_not_answer(top, monkeypatch):
    service = Service(top, private=True)
    service.first.query_limit_s = 0.1
    monkeypatch.setattr(module("container._processes").EngineProcesses, "find", lambda _: ("something",))
    silent = SilentEngine(service.socket)
    try:
        with pytest.raises(ActionError, match="does not answer"):
            service.first.held()
    finally:
        silent.close()


# -- what a takeover would lack ----------------------------------------------------------


@pytest.mark.slow
def test_missing_image_gives_warning_with_pull_command(top):
    service = Service(top, run_image="nosuch:1")
    for containers, prevents in [((), True), ((named(1, state="exited"),), False)]:
        with engine(service, *containers):
            (concern,) = checked(service.first)
        assert concern == "image nosuch:1 is not on this node: docker pull nosuch:1"
        assert (concern.keyword, concern.prevents) == ("run_image", prevents)
    with engine(Service(top), named(1, image=2), images=[("opensvc/busybox:date",)]):
        assert checked(Service(top).first) == ()


@pytest.mark.slow
def test_published_port_used_by_other_process_gives_warning(top):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        service = Service(top, run_args=f"-p {port}:80 -p 80 -p 127.0.0.2:{port}:80")
        with engine(service, named(1, state="exited")) as asked:
            (line,) = checked(service.first)
            assert line.startswith(f"port {port}/tcp is taken by ")
            assert line.endswith(": end it, or publish another")
            assert (line.keyword, line.prevents) == ("run_args", True)
            asked.containers[0].state = "running"
            assert checked(service.first) == ()


def test_published_ports_are_parsed_as_docker_does():
    words = [
        "--publish=80",
        "--publish=8000-8001:80-81/udp",
        "--publish=[::1]:53:53",
        "--publish=1.2.3.4::80",
    ]
    assert list(published_ports(words, "192.0.2.1")) == [
        Port("192.0.2.1", 8000, "udp"),
        Port("192.0.2.1", 8001, "udp"),
        Port("::1", 53),
    ]


@pytest.mark.slow
def test_daemon_options_that_dockerd_refuses_give_warning(top):
    service = Service(top, private=True)
    service.resources[0].context = service.first.context._replace(nodes=("deb1",))
    refusal = "Status: unknown flag: --nosuch\nSee 'dockerd --help'., Code: 125\n"
    service.defaults["docker_daemon_args"] = ("--nosuch",)
    service.recorder.transcript.append(("dockerd --nosuch --help", (1, "", refusal)))
    assert checked(service.first) == ("docker_daemon_args are refused by dockerd: unknown flag: --nosuch",)


def test_problem_that_would_keep_docker_daemon_from_starting_is_reported_and_blocks_start(top):
    service = Service(top, private=True)
    service.defaults["docker_daemon_args"] = ("--config-file=/nowhere/x.json",)
    expected = "docker daemon: /nowhere/x.json: No such file or directory"
    assert service.first.may_start() == expected
    assert expected in checked(service.first)


@pytest.mark.slow
def test_stopped_system_docker_daemon_gives_warning(top):
    assert checked(Service(top).first) == (
        "docker daemon of this node is not running: systemctl enable --now docker",
    )


@pytest.mark.slow
def test_image_configured_by_short_id_is_found(top):
    service = Service(top, run_image=image_id(1)[:12])
    with engine(service):
        assert checked(service.first) == ()
