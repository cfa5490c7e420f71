"""The docker driver against a fake daemon: status, start and stop, changed definitions, and findings."""

import contextlib
import itertools
import os
import socket
import subprocess
import sys
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.resource import ActionError, Cause, Occasion, Status
from opensvc_hb.core.queries.health import HARMLESS_STATUSES
from opensvc_hb.linux.containers.start_obstacles import Port, published_ports
from opensvc_hb.linux.kernel_files import command_line
from opensvc_hb.linux.process.table import Process
from opensvc_hb.linux.tracking.started_flag import set_started
from opensvc_hb.node.paths import Root
from tests.unit.docker_service import DATA, FileSystem, Service, engine, label, named
from tests.unit.driver_loader import alarms_of, checked, module
from tests.unit.fake_engine import FakeContainer, SilentEngine, image_id, short_directory
from tests.waiting import LIMIT_S, wait_for


@pytest.fixture
def top():
    with short_directory() as path:
        yield path


def expect_create(service, asked, words, status=0):
    """Let the client create the container, or fail."""

    def create():
        if status == 0:
            asked.containers.append(named(2, state="created"))
            asked.containers[-1].name = "svc1.container.1"
        return status, "", "no such thing" if status else ""

    begin = f"docker -H unix://{service.socket} create -t -i --name=svc1.container.1 {label(service)}"
    service.recorder.transcript.append((f"{begin} {words}", create))


def silent_engine(service):
    service.first.query_limit_s = service.first.silent_limit_s = 0.1
    return contextlib.closing(SilentEngine(service.socket))


# -- status ------------------------------------------------------------------------------


@pytest.mark.parametrize("private", [True, False])
def test_container_is_down_with_reason_when_docker_daemon_is_not_running(top, private):
    service = Service(top, private=private, run_image="624a72289d96")
    assert service.first.status() is Status.DOWN
    assert service.first.messages == ["docker daemon is not running"]
    assert service.first.label == "624a72289d96"


@pytest.mark.parametrize(
    ("private", "image", "tags", "shown"),
    [
        (True, image_id(1)[:12], ("opensvc/busybox:date",), "opensvc/busybox:date"),
        (False, image_id(1)[:12], (), image_id(1)[:12]),
        (False, "opensvc/busybox:date", ("opensvc/busybox:date",), "opensvc/busybox:date"),
        (False, "registry", ("registry:latest",), "registry:latest"),
    ],
)
def test_label_of_a_running_container_shows_its_id_and_its_image(top, private, image, tags, shown):
    service = Service(top, count=2, private=private, run_image=image)
    first, absent = service.containers
    with engine(service, named(1), images=[tags]):
        assert (first.status(), first.messages, first.label) == (Status.UP, [], f"111111111111@{shown}")
        assert (absent.status(), absent.messages) == (Status.DOWN, ["can not find container id"])
    assert absent.label == shown


@pytest.mark.parametrize(
    ("state", "status", "messages"),
    [
        ("running", Status.UP, []),
        ("exited", Status.DOWN, []),
        ("created", Status.DOWN, []),
        ("dead", Status.DOWN, []),
        ("paused", Status.WARN, ["container is paused"]),
        ("restarting", Status.WARN, ["container is restarting"]),
    ],
)
def test_status_follows_container_state(top, state, status, messages):
    service = Service(top)
    with engine(service, named(1, state=state)):
        assert service.first.status() is status
    assert service.first.messages == messages


@pytest.mark.parametrize(
    ("exit_code", "is_ordered", "cause"),
    [(137, True, Cause.STOPPED), (0, False, Cause.STOPPED), (137, False, None), (1, False, None)],
    ids=["docker stop", "its own shutdown", "docker kill", "a crash"],
)
def test_container_that_a_person_has_stopped_has_not_failed(top, exit_code, is_ordered, cause):
    service = Service(top)
    set_started(Root(top), "svc1")
    with engine(service, named(1)) as docker:
        docker.end(service.first.container_name, exit_code, is_ordered)
        assert (service.first.status(), service.first.cause) == (Status.DOWN, cause)


def test_paused_container_has_not_failed(top):
    service = Service(top)
    set_started(Root(top), "svc1")
    with engine(service, named(1, state="paused")):
        assert (service.first.status(), service.first.cause) == (Status.WARN, Cause.STOPPED)


@pytest.mark.parametrize(("private", "answer"), [(False, Status.UPGRADING), (True, Status.DOWN)])
def test_container_stopped_by_docker_upgrade_does_not_count_as_failed(top, monkeypatch, private, answer):
    monkeypatch.setattr(module("container.docker"), "busy_packager", lambda: "dpkg")
    service = Service(top, private=private)
    assert service.first.status() is Status.DOWN
    assert HARMLESS_STATUSES.get(service.first.cause, Status.DOWN) is answer


@pytest.mark.parametrize(("recreate", "outcome"), [("true", "the next start replaces it"), ("no", "kept")])
def test_container_running_different_image_is_up_with_a_hint(top, recreate, outcome):
    service = Service(top, recreate=recreate)
    with engine(service, named(1, image=2), images=[("opensvc/busybox:date",), ("other:1",)]):
        assert service.first.status() is Status.UP
    (message,) = service.first.messages
    ids = f"'{image_id(2)[:12]}' instead of '{image_id(1)[:12]}'"
    assert message.startswith(f"the running container is based on image {ids}: {outcome}")
    gone = Service(top, run_image="nosuch:1")
    with engine(gone, named(1)):
        assert gone.first.status() is Status.UP


def test_container_restart_policies_give_only_one_warning(top):
    service = Service(top, count=2, private=True)
    stranger = FakeContainer("mine", 9, policy="always")
    with engine(service, named(1), named(2, policy="on-failure"), stranger):
        assert service.first.status() is Status.WARN
        assert service.containers[1].status() is Status.WARN
    assert service.first.messages == [
        "container mine has restart policy always: docker starts it outside the cluster. "
        "run: svcmgr -s svc1 docker update --restart=no mine"
    ]
    assert "container svc1.container.2 has restart policy on-failure" in service.containers[1].messages[0]
    shared = Service(top, count=2)
    with engine(shared, named(1), stranger):
        assert shared.first.status() is Status.UP, "the system's daemon has others' containers"


@pytest.mark.parametrize(
    ("state", "action"), [("running", "start"), ("exited", "stop"), ("running", "protect")]
)
def test_system_docker_daemon_is_kept_from_restarting_container_of_service(top, state, action):
    """An adopted container has had no start, so `protect` removes its policy."""
    service = Service(top)
    with engine(service, named(1, state=state, policy="always")) as asked:
        assert "docker update --restart=no svc1.container.1" in alarms_of(service.first)[0]
        getattr(service.first, action)()
        assert asked.named("svc1.container.1").policy == "no"


def test_exited_containerd_gives_only_one_warning(top):
    service = Service(top, count=2, private=True)
    with engine(service, named(1), named(2)):
        (top / "run/opensvc/svc1.docker/containerd/containerd.sock").unlink()
        assert service.first.status() is Status.WARN
        assert service.containers[1].status() is Status.UP
    assert service.first.messages == [
        "containerd of the docker daemon has ended: a start of the service starts it again"
    ]


def test_ended_relay_to_firewalld_gives_a_warning(top):
    service = Service(top, private=True)
    with engine(service, named(1)), socket.socket(socket.AF_UNIX) as relay:
        relay.bind(str(top / "run/opensvc/svc1.docker/firewalld-relay.sock"))
        relay.listen()
        assert service.first.status() is Status.UP
        relay.close()
        assert service.first.status() is Status.WARN
    assert "relay to firewalld has ended" in service.first.messages[0]


def test_daemon_gets_no_pools_while_the_nodes_docker_is_starting(top, monkeypatch):
    monkeypatch.setattr(module("container._network"), "has_interface", lambda _name: False)
    monkeypatch.setattr(module("container._daemon"), "NODE_PID_FILE", top / "docker.pid")
    daemon = Service(top, private=True).first.daemon
    assert "default-address-pools" in daemon.settings.file
    (top / "docker.pid").write_text("812")
    assert "default-address-pools" not in daemon.settings.file


def test_one_query_serves_all_containers_of_service(top):
    """Seven statuses ask once for each container, and never for all images: that may take many seconds."""
    service = Service(top, count=7)
    with engine(service, *(named(number) for number in range(1, 8))) as asked:
        assert {resource.status() for resource in service.containers} == {Status.UP}
        assert sum(request.startswith("GET /containers/") for request in asked.requests) == 7
        assert [it for it in asked.requests if "/images/" in it] == ["GET /images/opensvc/busybox:date/json"]


def test_hung_docker_daemon_gives_warning_after_only_one_timeout(top):
    service = Service(top, count=7)
    for resource in service.containers:
        resource.query_limit_s = 0.2
    silent = SilentEngine(service.socket)
    statuses = {resource.status() for resource in service.containers}
    asked = silent.close()
    assert statuses == {Status.WARN}
    assert service.containers[6].messages == ["docker daemon does not answer within 0.2 s"]
    assert asked == 1


@contextlib.contextmanager
def process_with(*arguments):
    """A process of a docker daemon, to all appearances: its command line names the daemon's own paths."""
    process = subprocess.Popen(["sh", "-c", "read line", "docker", *arguments], stdin=subprocess.PIPE)
    try:
        wait_for(lambda: arguments[0] in command_line(process.pid), "the process has begun")
        yield process
    finally:
        process.kill()
        process.communicate()


def test_container_processes_without_docker_daemon_give_warning(top):
    service = Service(top, count=2, private=True)
    with process_with(f"{service.first.daemon.paths.exec_root}/containerd/containerd.sock") as shim:
        assert service.first.status() is Status.WARN
        assert service.first.messages == [
            "docker daemon is not running",
            f"what it ran goes on without it: {shim.pid} (sh)",
        ]
        assert service.containers[1].status() is Status.DOWN


@pytest.mark.parametrize("named_file", ["containerd.sock", "containerd.toml"], ids=["shim", "containerd"])
def test_dead_docker_daemon_of_started_service_is_a_danger(top, named_file):
    service = Service(top, count=2, private=True)
    daemon = service.first.daemon
    with process_with(f"{daemon.paths.exec_root}/containerd/{named_file}"):
        assert alarms_of(service.first) == (), "a restart on a spare node would start the service twice"
        Root(top).run.mkdir(parents=True, exist_ok=True)
        set_started(Root(top), "svc1")
        assert alarms_of(service.first) == (
            "its docker daemon is not running, so nothing watches its containers: "
            "svcmgr -s svc1 restart --cluster",
        )
        assert alarms_of(service.containers[1]) == ()
        with daemon._hold_lock(daemon.paths.start_lock):
            assert alarms_of(service.first) == (), "an action starts or ends the daemon"
        with process_with(daemon.paths.exec_root, daemon.paths.pid_file):
            assert alarms_of(service.first) == (), "a new daemon does not listen yet"
    assert alarms_of(service.first) == (), "the container is down, which has its own alarm"


def test_docker_socket_is_placed_in_run_directory_when_var_is_read_only(top, monkeypatch):
    service = Service(top, private=True)
    private_places = module("container._daemon_paths").private_daemon_paths

    def folder():
        places = private_places(service.first.context, DATA)
        assert Path(places.pid_file).parent == Path(places.socket).parent
        return Path(places.socket).parent

    usual = folder()
    with monkeypatch.context() as read_only:
        read_only.setattr(os, "access", lambda _path, _mode: False)
        spare = folder()
        assert spare == Path(private_places(service.first.context, DATA).exec_root)
        usual.mkdir(parents=True)
        with socket.socket(socket.AF_UNIX) as daemon:
            daemon.bind(str(usual / "docker.sock"))
            daemon.listen()
            assert folder() == usual, "it runs since before"
        assert folder() == spare, "it is gone, and its socket cannot be removed"
    spare.mkdir(parents=True)
    (spare / "docker.sock").touch()
    assert folder() == spare
    (spare / "docker.sock").unlink()
    assert folder() == usual


def test_process_whose_main_thread_exited_still_counts_as_alive(top):
    service = Service(top, private=True)
    places = module("container._daemon_paths").private_daemon_paths(service.first.context, DATA)
    code = (
        "import ctypes, sys, threading; threading.Thread(target=sys.stdin.read).start(); "
        "print('ready', flush=True); ctypes.CDLL(None).pthread_exit(None)"
    )
    argv = [sys.executable, "-c", code, f"{places.exec_root}/containerd/containerd.toml"]
    watcher = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        assert watcher.stdout.readline() == b"ready\n"
        stat = Path(f"/proc/{watcher.pid}/stat")
        wait_for(lambda: b") Z " in stat.read_bytes(), "the end of its first thread")
        processes = service.first.daemon.processes
        assert [found.process.pid for found in processes.find()] == [watcher.pid]
    finally:
        watcher.kill()
        watcher.communicate()
    assert processes.find() == ()


# -- start -------------------------------------------------------------------------------


def test_existing_container_is_started_without_recreating_it(top):
    service = Service(top)
    with engine(service, named(1, state="exited")) as asked:
        service.first.start()
        assert asked.named("svc1.container.1").state == "running"
    assert service.first.activated is True
    assert service.recorder.texts() == [
        f"docker -H unix://{service.socket} start 111111111111",
        "output:\n111111111111\n",
        "wait for container up status",
        "wait for container operational",
    ]
    assert [path.name for path in (top / "run/opensvc/svc1.containers").iterdir()] == [named(1).id]


def test_start_waits_for_busy_docker_daemon(top):
    """A daemon that makes or starts other containers may answer later than a status waits."""
    service = Service(top)
    service.first.query_limit_s = 0.3
    with engine(service, named(1, state="exited")) as asked:
        asked.held_queries = 2
        service.first.start()
        assert asked.held_queries == 0
        assert asked.named("svc1.container.1").state == "running"


def test_start_inspects_no_other_container_and_no_action_inspects_one_outside_the_service(top):
    """The daemon does not answer for a container while that starts."""
    service = Service(top)
    stranger = FakeContainer("stranger", 9)
    with engine(service, named(1, state="exited"), named(2), stranger) as asked:
        service.first.start()
        assert [request for request in asked.requests if named(2).id in request] == []
        assert service.first.status() is Status.UP
        service.first.stop()
        assert service.first.held() == ()
        assert [request for request in asked.requests if stranger.id in request] == []


def test_start_leaves_running_container_alone(top):
    service = Service(top)
    with engine(service, named(1)):
        service.first.start()
    assert service.first.activated is False
    assert service.recorder.texts() == ["container 111111111111@opensvc/busybox:date already started on deb1"]


def test_missing_container_is_created_by_docker_client(top):
    run_args = "-v /srv/a:/a -e 'A=b c' --restart=always -d -p 5000:5000"
    service = Service(top, run_args=run_args, run_command="sh -c true")
    with engine(service) as asked:
        options = "--volume=/srv/a:/a --env=A --publish=5000:5000"
        expect_create(service, asked, f"{options} opensvc/busybox:date sh -c true")
        service.first.start()
        assert asked.named("svc1.container.1").state == "running"
    assert service.recorder.texts("WARNING") == [
        "--restart always of run_args is left out: the cluster restarts it"
    ]


@pytest.mark.parametrize(("tags", "image"), [(("app:1",), "app:1"), ((), image_id(1)[:12])])
def test_image_id_is_found_and_its_container_is_created_by_the_tag(top, tags, image):
    service = Service(top, run_image=image_id(1)[:12])
    with engine(service, images=[tags]) as asked:
        assert checked(service.first) == ()
        expect_create(service, asked, image)
        service.first.start()


@pytest.mark.parametrize(("is_conf", "words"), [(False, ("sh -c true",)), (True, ("sh", "-c", "true"))])
def test_run_command_keyword_is_one_argument_in_env_file_and_split_into_words_in_conf_file(
    top, is_conf, words
):
    service = Service(top, is_conf=is_conf, run_command="sh -c true")
    assert service.first._definition.command_args == words


@pytest.mark.parametrize("how", ["ends_at_once", "ends_soon"])
def test_start_fails_if_container_exits_immediately(top, how):
    service = Service(top)
    service.first.settle_s = LIMIT_S  # it is notified of its end before, by a thread of a busy process
    with (
        engine(service, named(1, state="exited", **{how: 3})),
        pytest.raises(
            ActionError, match=r"has ended at once with exit code 3: see svcmgr -s svc1 docker logs"
        ),
    ):
        service.first.start()


def test_stopped_system_docker_daemon_is_reported_and_fails_a_start(top):
    resource = Service(top).first
    assert checked(resource) == ("docker daemon of this node is not running: systemctl enable --now docker",)
    with pytest.raises(ActionError, match=r"^docker daemon is not running$"):
        resource.start()
    assert resource.activated is False


def test_private_docker_daemon_is_not_started_while_its_data_directory_is_not_mounted(top):
    mounts = [
        FileSystem("fs#1", "/nowhere", Status.DOWN),
        FileSystem("fs#2", DATA, Status.DOWN),
        FileSystem("fs#3", "/elsewhere", Status.DOWN),
    ]
    service = Service(top, private=True, others=mounts)

    def missing():
        return module("container._storage").missing_file_system(service.resources, DATA)

    assert missing() == (
        "the docker daemon data dir is handled by the fs#2 resource in down state. "
        "can't start the docker daemon"
    )
    assert mounts[1].messages == []
    mounts[1].state = Status.UP
    assert "fs#1 resource in down state" in missing()
    mounts[0].state = Status.UP
    assert missing() == ""
    mounts.append(FileSystem("fs#4", f"{DATA}/volumes", Status.WARN))
    service.resources.append(mounts[-1])
    assert "fs#4 resource in warn state" in missing()


@pytest.mark.parametrize("seen", [(True,) * 9, (True, False, False, True)])
def test_wait_for_docker_daemon_polls_slowly_and_tolerates_one_missed_poll(top, monkeypatch, seen):
    """A look at all processes takes long on a busy node, and may miss one that becomes another program."""
    daemon = Service(top, private=True).first.daemon
    container = module("container._daemon")
    seconds, looks = [100.0], []

    def look(_daemon):
        looks.append(seconds[0])
        seconds[0] += 0.5
        return (SimpleNamespace(role=container.Role.DAEMON),) if seen[len(looks) - 1] else ()

    def sleep(for_s):
        seconds[0] += for_s

    monkeypatch.setattr(container, "boottime", lambda: seconds[0])
    monkeypatch.setattr(type(daemon), "leftovers", look)
    monkeypatch.setattr(container, "time", SimpleNamespace(sleep=sleep))
    daemon._wait_for("the docker daemon", container.Role.DAEMON, lambda: len(looks) == len(seen))
    assert all(later - earlier >= 1.5 for earlier, later in itertools.pairwise(looks))


def test_private_docker_daemon_and_its_containerd_use_only_paths_of_the_service(top):
    service = Service(top, private=True)
    own = f"{top}/var/lib/opensvc/svc1"
    daemon = service.first.daemon
    assert daemon.argv(daemon.settings.arguments) == (
        *("dockerd", "-H", f"unix://{own}/docker.sock", "--data-root", DATA),
        *("--pidfile", f"{own}/docker.pid", "--exec-root", f"{top}/run/opensvc/svc1.docker"),
        *("--containerd", f"{top}/run/opensvc/svc1.docker/containerd/containerd.sock"),
        *("--config-file", f"{top}/run/opensvc/svc1.docker/daemon.json"),
        *("--ip", "192.0.2.1"),
    )
    text = module("container._daemon_paths").configuration(daemon.paths)
    assert 'root = "/nowhere/data/containerd/daemon"\n' in text
    assert f'state = "{top}/run/opensvc/svc1.docker/containerd/daemon"\n' in text
    assert f'[grpc]\naddress = "{top}/run/opensvc/svc1.docker/containerd/containerd.sock"\n' in text


@pytest.mark.slow
def test_docker_data_outside_service_file_systems_give_warning(top):
    service = Service(top, count=2, private=True)
    service.defaults["docker_daemon_args"] = ()
    assert checked(service.first) == (
        "docker_data_dir /nowhere/data is on no file system of this service: "
        "images and containers do not move with it",
    )
    assert checked(service.containers[1]) == ()
    service.resources.append(FileSystem("fs#1", "/nowhere", Status.DOWN))
    assert checked(service.first) == ()


def test_too_long_socket_path_prevents_start(top):
    service = Service(top, private=True)
    service.first.context = service.first.context._replace(svcname="x" * 90)
    objection = service.first.may_start()
    assert "bytes longer than the 107 of a socket" in objection
    assert service.first.status() is Status.DOWN
    places = module("container._daemon_paths").private_daemon_paths(service.first.context, DATA)
    assert places.exec_root.startswith("/run/opensvc-docker-")


# -- stop --------------------------------------------------------------------------------


def test_stop_leaves_the_timeout_to_docker_and_waits_until_container_is_down(top):
    service = Service(top)
    with engine(service, named(1, stop_timeout=300)) as asked:
        service.first.start()
        del service.recorder.lines[:]
        service.first.stop()
        assert asked.named("svc1.container.1").state == "exited"
        assert [request.endswith("/stop") for request in asked.requests if "/stop" in request] == [True]
    assert service.recorder.texts() == [
        f"docker -H unix://{service.socket} stop 111111111111",
        "output:\n111111111111\n",
        "wait for container down status",
    ]
    assert list((top / "run/opensvc/svc1.containers").iterdir()) == []


def test_a_container_that_survives_its_stop_is_killed(top):
    service = Service(top)
    service.first.down_limit_s = 0.0
    with engine(service, named(1, survives_stop=True)) as asked:
        service.first.stop()
        assert asked.requests[-2].endswith("/kill")
    assert f"docker -H unix://{service.socket} kill 111111111111" in service.recorder.texts()


def test_paused_container_is_unpaused_before_stop(top):
    """A process that is frozen hears no signal."""
    service = Service(top)
    with engine(service, named(1, state="paused")) as asked:
        service.first.stop()
        acted = [
            request.partition("?")[0].rpartition("/")[2] for request in asked.requests if "POST" in request
        ]
    assert acted == ["unpause", "stop"]


def test_stop_kills_a_silent_docker_daemon_only_if_it_is_private(top):
    service = Service(top)
    with silent_engine(service), pytest.raises(ActionError, match=r"does not answer within 0\.1 s"):
        service.first.stop()
    service = Service(top, private=True)
    with silent_engine(service):
        service.first.stop()
    assert service.recorder.texts("WARNING") == [
        "docker daemon does not answer within 0.1 s: it is killed, and its containers with it"
    ]


@pytest.mark.parametrize("containers", [(), (named(1, state="exited"),)])
def test_stop_of_stopped_container_only_logs_one_line(top, containers):
    service = Service(top)
    with engine(service, *containers):
        service.first.stop()
    assert len(service.recorder.texts()) == 1
    assert service.recorder.texts()[0].endswith("already stopped")


# -- options -----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "words", "policy"),
    [
        ("", (), ""),
        ("-v /a:/b -p 80:80", ("--volume=/a:/b", "--publish=80:80"), ""),
        ("-v/a:/b -h=web", ("--volume=/a:/b", "--hostname=web"), ""),
        ("-tid -m 1g", ("--tty", "--interactive", "--memory=1g"), ""),
        ("-itv /a:/b", ("--interactive", "--tty", "--volume=/a:/b"), ""),
        ("--net=host --privileged", ("--net=host", "--privileged"), ""),
        ("--label a=b=c --tty=false", ("--label=a=b=c", "--tty=false"), ""),
        ("-e 'A=b c' --ulimit nofile=10:20", ("--env=A=b c", "--ulimit=nofile=10:20"), ""),
        ("--restart no --restart on-failure:3", (), "on-failure:3"),
        ("--restart=always --restart no", (), ""),
        ("-a stdout --sig-proxy=false --detach-keys a", (), ""),
    ],
)
def test_docker_run_options_are_parsed_and_restart_policy_is_separated(text, words, policy):
    made = module("container._run_options").run_options(text)
    assert (made.args, made.restart_policy) == (words, policy)


@pytest.mark.parametrize(
    ("text", "what"),
    [
        ("--nosuch", "docker run has no option --nosuch"),
        ("-x", "docker run has no option -x"),
        ("-tz", "docker run has no option -z"),
        ("--name web", "option --name: the agent names the container"),
        ("busybox", "'busybox' is no option of docker run"),
        ("-v", "option -v of docker run needs a value"),
        ("--env", "option --env of docker run needs a value"),
        ("-e 'A", "cannot be split into words: no closing quotation"),
    ],
)
def test_unknown_docker_run_options_are_refused(text, what):
    with pytest.raises(ValueError, match=what) as caught:
        module("container._run_options").run_options(text)
    assert "\n" not in str(caught.value)


def test_docker_that_cannot_read_the_image_store_gets_a_remedy(top):
    """This is what Docker 20.10 writes for the data of Docker 29."""
    daemon = Service(top, private=True).first.daemon
    line = "failed to start daemon: error initializing graphdriver: driver not supported"
    Path(daemon.paths.log).parent.mkdir(parents=True, exist_ok=True)
    Path(daemon.paths.log).write_text(f"{line}\n")
    assert daemon._exit_reason().startswith(f"{line}: if docker_data_dir has containerd's image store, ")


@pytest.mark.parametrize(("command", "is_reported"), [("/bin/serve", False), ("/bin/other", True)])
def test_stopped_container_that_somebody_made_with_another_command_is_a_finding(top, command, is_reported):
    """A takeover would start that container as it is."""
    service = Service(top, run_command="/bin/serve")
    with engine(service, named(1, state="created", command=[command])):
        fixes = [finding.fix for finding in service.first.findings(Occasion.ROUND)]
    assert any(fix.startswith("docker rename svc1.container.1 ") for fix in fixes) is is_reported


# -- changed definitions -----------------------------------------------------------------


def test_container_of_older_image_is_recreated_at_next_start(top):
    service = Service(top, run_args="-v /srv/a:/a")
    volumes = [("volume", "v" * 64, "/no"), ("volume", "ab" * 32, "/data"), ("volume", "cd" * 32, "/a")]
    mounts = [{"Type": kind, "Name": name, "Destination": place} for kind, name, place in volumes]
    old = named(1, image=2, state="exited", mounts=mounts)
    older = named(3, state="exited")
    older.name = "svc1.container.1.before"
    with engine(service, old, older, images=[("opensvc/busybox:date",), ("other:1",)]) as asked:
        kept = f"--volume={'ab' * 32}:/data"
        expect_create(service, asked, f"--volume=/srv/a:/a {kept} opensvc/busybox:date")
        service.first.start()
        assert {container.name: container.state for container in asked.containers} == {
            "svc1.container.1.before": "exited",
            "svc1.container.1": "running",
        }
        assert old.name == "svc1.container.1.before"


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
        expect_create(service, asked, "opensvc/busybox:date", status=1)
        with pytest.raises(ActionError, match="no such thing"):
            service.first.start()
    assert old.name == "svc1.container.1"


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
    monkeypatch.setattr(module("container._processes").EngineProcesses, "find", lambda _: ("something",))
    with silent_engine(service), pytest.raises(ActionError, match="does not answer"):
        service.first.held()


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
