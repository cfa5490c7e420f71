"""Docker as a whole: what its files tell, which containers are a trouble, and which images are damaged."""

import gzip
import json
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.resource import CommandResult, Status
from opensvc_hb.linux.containers import node_engine
from opensvc_hb.linux.containers.interrupted import Interrupted
from opensvc_hb.linux.containers.node_engine import EngineFolders
from opensvc_hb.linux.containers.stored_containers import stored_containers
from opensvc_hb.linux.tracking import data_paths, file_trees, outside_needs
from opensvc_hb.linux.tracking.data_paths import DataFinder
from tests.unit.driver_loader import Recorder, context, converted, driver, module
from tests.unit.stored_engine import bind, id_of, store_container, store_volume

needs = module("container._needs")
layers = module("container._layers")
ENDED = {"Running": False, "ExitCode": 1}


def test_node_that_shares_its_machine_never_touches_docker(tmp_path):
    kind = driver("container.dockerd")
    resource = kind("container#1", converted(kind, type="dockerd"), context(tmp_path, Recorder()))
    assert (resource.status(), resource.holds(), resource.facts()) == (Status.DOWN, (), ())
    resource.stop()


@pytest.mark.parametrize(
    ("unit", "settings", "data_dir"),
    [
        ("", "{}", "/var/lib/docker"),
        ("", '{"data-root": "/pool/a"}', "/pool/a"),
        ("#ExecStart=dockerd --data-root /old\nExecStart=dockerd --data-root=/pool/b", "{}", "/pool/b"),
        ("", "broken", "/var/lib/docker"),
    ],
)
def test_directories_are_those_of_the_next_start(tmp_path, monkeypatch, unit, settings, data_dir):
    (tmp_path / "daemon.json").write_text(settings)
    (tmp_path / "config.toml").write_text('root = "/pool/images"\n[plugins.x]\nroot = "/other"\n')
    monkeypatch.setattr(node_engine, "DAEMON_JSON", str(tmp_path / "daemon.json"))
    monkeypatch.setattr(node_engine, "_CONTAINERD_TOML", str(tmp_path / "config.toml"))
    monkeypatch.setattr(node_engine, "_OPTION_FILES", ())
    monkeypatch.setattr(node_engine, "unit_text", lambda _: unit)
    monkeypatch.setattr(node_engine, "file_state", lambda _: "loaded")
    assert node_engine.engine_folders() == (os.path.realpath(data_dir), "/pool/images")


# -- troubles ----------------------------------------------------------------------------------------


def troubles(data_dir, **states):
    listed = {id_of(name): state for name, state in states.items()}
    engine = SimpleNamespace(states=lambda: listed, unhealthy=list)
    return list(module("container._troubles").container_troubles(engine, str(data_dir)).values())


@pytest.mark.parametrize(
    ("settings", "state", "trouble"),
    [
        ({}, "running", None),
        ({"state": ENDED, "HasBeenManuallyStopped": True}, "exited", None),
        ({"state": ENDED, "policy": "no"}, "exited", None),
        ({"state": {"Running": False}, "policy": "on-failure"}, "exited", None),
        ({"state": ENDED, "policy": "on-failure"}, "exited", "web has exited with 1: docker logs web"),
        ({}, "restarting", "web keeps exiting"),
        ({"state": {**ENDED, "Error": "port is taken"}}, "exited", "could not start (port is taken)"),
        ({"state": ENDED, "mounts": [bind("/nowhere/photos")]}, "exited", "this node lacks /nowhere/photos"),
        ({"host": {"NetworkMode": "container:gone"}}, "running", "a container that no longer exists"),
    ],
)
def test_container_is_a_trouble_if_it_should_run_and_does_not(tmp_path, settings, state, trouble):
    store_container(tmp_path, "web", **settings)
    assert [trouble in line for line in troubles(tmp_path, web=state)] == [True] * bool(trouble)


def test_container_in_the_former_network_of_a_restarted_one_is_a_trouble(tmp_path):
    store_container(tmp_path, "loader", host={"NetworkMode": f"container:{id_of('vpn')}"})
    store_container(tmp_path, "vpn", state={"StartedAt": "2026-01-02T10:00:00Z"})
    (line,) = troubles(tmp_path, loader="running", vpn="running")
    assert line.endswith("docker restart loader")


def test_container_with_damaged_files_is_a_trouble(tmp_path):
    store_container(tmp_path, "web")
    (tmp_path / "containers" / id_of("web") / "config.v2.json").write_text("")
    assert "are damaged" in troubles(tmp_path)[0]


def test_container_without_a_policy_is_missed_from_the_end_of_docker_to_its_next_start(tmp_path):
    store_container(tmp_path, "web", policy="no")
    Interrupted(str(tmp_path)).note(stored_containers(str(tmp_path)))
    store_container(tmp_path, "web", policy="no", state=ENDED)
    assert "ran until docker ended" in troubles(tmp_path, web="exited")[0]
    store_container(tmp_path, "web", policy="no", state={**ENDED, "StartedAt": "2026-01-02T10:00:00Z"})
    assert troubles(tmp_path, web="exited") == []


def test_container_that_has_got_a_signal_to_reload_is_missed_after_the_end_of_docker(tmp_path):
    store_container(tmp_path, "web", HasBeenManuallyStopped=True)
    Interrupted(str(tmp_path)).note(stored_containers(str(tmp_path)))
    store_container(tmp_path, "web", HasBeenManuallyStopped=True, state=ENDED)
    assert "ran until docker ended" in troubles(tmp_path, web="exited")[0]


def test_trouble_counts_when_two_statuses_in_a_row_have_found_it(tmp_path):
    lasting = module("container._troubles").lasting_troubles
    statuses = [{"a": "down"}, {"a": "down", "b": "new"}, {}, {"a": "down"}]
    answers = [lasting(found, f"{tmp_path}/record", now) for now, found in enumerate(statuses)]
    assert answers == [[], ["down"], [], []]


@pytest.mark.parametrize(("replaced_at", "is_missed"), [(-10.0, False), (10.0, True), (90.0, False)])
def test_stop_by_a_new_dockerd_is_not_that_of_a_person(tmp_path, replaced_at, is_missed):
    state = {"Running": False, "FinishedAt": "2026-01-01T10:01:00Z"}
    store_container(tmp_path, "web", state=state, HasBeenManuallyStopped=True)
    (stored,) = stored_containers(str(tmp_path))
    Interrupted(str(tmp_path)).note([stored], stored.container.started_at + replaced_at)
    Interrupted(str(tmp_path)).forget_running([stored])
    assert bool(troubles(tmp_path, web="exited")) == is_missed


# -- what a container needs --------------------------------------------------------------------------


@pytest.fixture
def data_dir(tmp_path, monkeypatch):
    """A data directory, beside which other directories count as data although they are temporary."""
    nothing = needs.re.compile("(?!)")
    monkeypatch.setattr(needs, "_MADE_ANEW", nothing)
    monkeypatch.setattr(data_paths, "_NODE_PLACES", nothing.pattern)
    monkeypatch.setattr(DataFinder, "is_on_local_disk", lambda *_: True)
    return tmp_path / "docker"


def paths_of(data_dir, finder):
    """Only /etc/ssl belongs to a package."""

    def run(argv, _limit_s):
        return CommandResult(argv, 0, "openssl: /etc/ssl" if "/etc/ssl" in argv else "", "")

    return outside_needs.ContainerPaths(stored_containers(str(data_dir)), finder, run)


def test_written_path_moves_and_read_path_is_compared_unless_it_is_too_large(tmp_path, data_dir, monkeypatch):
    monkeypatch.setattr(data_paths, "_NO_DATA", data_paths.re.compile("(?!)"))
    monkeypatch.setattr(data_paths, "_NODE_FOLDERS", data_paths.re.compile(f"{tmp_path}/home"))
    monkeypatch.setattr(file_trees, "FILES_MAX", 2)
    for name in ("rows/1", "certificates/1", "films/1", "films/2", "home/compose.yaml"):
        put(tmp_path / name, b"1")
    read = [tmp_path / "certificates", tmp_path / "films", tmp_path / "rows/1", "/etc/hostname", "/usr/bin"]
    mounts = [bind(tmp_path / "rows"), *(bind(path, is_written=False) for path in read)]
    store_container(data_dir, "web", mounts=mounts, stack=tmp_path / "home")
    paths = paths_of(data_dir, DataFinder((), ()))
    assert [place.path for place in paths.data_places()] == [f"{tmp_path}/rows", f"{tmp_path}/films"]
    assert paths.compared() == [
        f"{tmp_path}/{name}" for name in ("certificates", "home/.env", "home/compose.yaml")
    ]


def test_written_directory_in_etc_moves_unless_a_package_has_made_it(data_dir, monkeypatch):
    store_container(data_dir, "web", mounts=[bind("/etc/docker/volumes"), bind("/etc/ssl")])
    monkeypatch.setattr(data_paths.Path, "is_dir", lambda _: True)
    assert [place.path for place in paths_of(data_dir, DataFinder((), ())).data_places()] == [
        "/etc/docker/volumes"
    ]


def test_file_of_variables_outside_a_stack_is_compared(tmp_path, data_dir):
    put(tmp_path / "secrets.env", b"A=1")
    put(tmp_path / "wiki/compose.yaml", f"services: {{web: {{env_file: [{tmp_path}/secrets.env]}}}}".encode())
    store_container(data_dir, "web", stack=tmp_path / "wiki")
    facts = module("container._needs").compose_facts(
        context(tmp_path, Recorder()), stored_containers(str(data_dir))
    )
    assert [(fact.kind, fact.name) for fact in facts] == [("file", f"{tmp_path}/secrets.env")]


def test_docker_cannot_make_a_missing_source_during_the_start(tmp_path, data_dir):
    source = tmp_path / "pool/photos"
    store_container(data_dir, "web", mounts=[bind(source), bind(tmp_path)])
    with needs.without_empty_folders(stored_containers(str(data_dir))), pytest.raises(OSError, match="pool"):
        source.mkdir(parents=True)
    assert [path.name for path in tmp_path.iterdir()] == ["docker"]


def test_directory_of_a_bind_mount_or_of_a_volume_is_data_unless_it_moves(tmp_path, data_dir):
    for name in ("photos", "albums", "moved", "tried"):
        (tmp_path / name).mkdir()
    volumes = [store_volume(data_dir, "albums", tmp_path / "albums"), store_volume(data_dir, "plain")]
    mounts = [bind(tmp_path / "photos"), bind(tmp_path / "moved"), bind("/etc/ssl"), *volumes]
    store_container(data_dir, "web", mounts=mounts)
    store_container(data_dir, "experiment", "no", [bind(tmp_path / "tried")], state=ENDED)
    finder = DataFinder((), [str(tmp_path / "moved")])
    places = paths_of(data_dir, finder).data_places()
    assert [place.path for place in places] == [str(tmp_path / "photos"), str(tmp_path / "albums")]
    (place,) = finder.of_mount([f"{data_dir}/volumes/albums/_data"], "/albums")
    assert (place.path, place.obstacle) == (str(tmp_path / "albums"), "")


# -- images ------------------------------------------------------------------------------------------


def put(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content if isinstance(content, bytes) else json.dumps(content).encode())


def pull(data_dir, content):
    """Store the image shop:1, whose one layer should have a file of 5 bytes."""
    store = data_dir / "image/overlay2"
    entry = json.dumps({"type": 1, "name": "bin/shop", "size": 5}).encode()
    put(store / "layerdb/sha256/abc/tar-split.json.gz", gzip.compress(entry))
    put(store / "layerdb/sha256/abc/cache-id", b"cached")
    put(store / "imagedb/content/sha256/def", {"rootfs": {"diff_ids": ["sha256:abc"]}})
    put(store / "repositories.json", {"Repositories": {"shop": {"shop:1": "sha256:def"}}})
    put(data_dir / "overlay2/cached/link", b"SHORT")
    put(data_dir / "overlay2/cached/diff/bin/shop", content)


def synced_long_ago(tmp_path):
    store = layers.Layers(EngineFolders(str(tmp_path), str(tmp_path / "containerd")))
    store.sync(lambda _: None)
    os.utime(tmp_path / "opensvc-hb.synced", (1.0, 1.0))
    return store


@pytest.mark.parametrize("content", [b"whole", b"wh", b""])
def test_image_with_a_short_file_is_damaged_until_it_is_removed(tmp_path, content):
    store = synced_long_ago(tmp_path)
    pull(tmp_path, content)
    assert store.needs_sync
    store.examine()
    store.sync(lambda _: None)
    store.examine()
    assert ["docker rmi shop:1" in line for line in store.problems()] == [True] * (content != b"whole")
    (tmp_path / "overlay2/cached").rename(tmp_path / "removed")
    assert not list(store.problems())


def test_empty_file_in_a_layer_of_containerd_is_no_damage_even_if_an_older_release_has_listed_it(tmp_path):
    store = synced_long_ago(tmp_path)
    put(store.stores[1] / "1/fs/lib/__init__.py", b"")
    put(tmp_path / "opensvc-hb.damaged", {str(store.stores[1] / "1"): "/lib/__init__.py"})
    store.examine()
    assert not list(store.problems())


def test_only_the_rules_of_containers_are_removed(tmp_path):
    stale = "PREROUTING -d 172.18.0.2/32 ! -i br-0123456789ab -j DROP"
    own = ["PREROUTING -d 10.0.0.1/32 ! -i lo -j DROP", "PREROUTING -d 172.17.0.0/16 ! -i docker0 -j DROP"]
    restored = []

    def run(argv, _limit_s):
        if argv[0] == "iptables-restore":
            restored.extend(Path(argv[-1]).read_text().splitlines())
        rules = [stale, *own] if argv[0] == "iptables" else []
        return CommandResult(argv, 0, "".join(f"-A {rule}\n" for rule in rules), "")

    module("container._node_engine").remove_stale_rules(context(tmp_path, Recorder())._replace(run=run))
    assert restored == ["*raw", f"-D {stale}", "COMMIT"]
