"""`hbmgr add --docker` takes the right directories and hides nothing; `remove` brings all of them back."""

import shutil
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.data import work
from opensvc_hb.admin.data.disk import DataDisk
from opensvc_hb.admin.errors import StepFailed
from opensvc_hb.admin.host import engines
from opensvc_hb.admin.kinds import docker
from opensvc_hb.admin.kinds.table import APPLICATION_KINDS
from opensvc_hb.admin.services import way_back
from opensvc_hb.cli.hbmgr.arguments import make_parser
from opensvc_hb.cli.hbmgr.changes.add import AddDialogue, wanted_service
from opensvc_hb.linux.containers import node_engine
from opensvc_hb.linux.containers.docker_engine import Container
from opensvc_hb.linux.containers.node_engine import ENGINE, EngineFolders
from opensvc_hb.linux.tracking import data_paths
from opensvc_hb.linux.tracking.data_paths import DataFinder
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.unit.admin.add_cluster import Keyboard
from tests.unit.admin.data_cluster import cluster, files_in, fill
from tests.unit.stored_engine import store_container, store_volume

__all__ = ["cluster"]
KIND = APPLICATION_KINDS["docker"]
STACK = Holding(HoldingKind.PROJECT, "blog")


@pytest.fixture
def host(tmp_path, monkeypatch):
    """A node with docker, and the new service that is to have it."""
    node = SimpleNamespace(data=tmp_path / "docker", mounts=[], running=[], services={})
    node.service = SimpleNamespace(
        name="stacks", has_engine=True, loader=SimpleNamespace(root=None, node="n1")
    )
    monkeypatch.setattr(docker, "engine_folders", lambda: EngineFolders(str(node.data), None))
    mounts = lambda: [SimpleNamespace(mount_point=str(path)) for path in node.mounts]  # noqa: E731
    monkeypatch.setattr(docker, "read_mounts", mounts)
    monkeypatch.setattr(docker, "docker_containers", lambda: node.running)
    monkeypatch.setattr(docker, "services_by_mount_point", lambda *_: {})
    monkeypatch.setattr(docker, "_holdings_by_service", lambda _: node.services)
    monkeypatch.setattr(docker, "_SHARED_PARENTS", (str(tmp_path / "opt"),))
    monkeypatch.setattr(node_engine, "CONTAINERD_TASKS", str(tmp_path / "tasks"))
    monkeypatch.setattr(data_paths, "_NO_DATA", data_paths.re.compile("(?!)"))
    monkeypatch.setattr(data_paths, "_NODE_FOLDERS", data_paths.re.compile(f"{tmp_path}/opt"))
    monkeypatch.setattr(DataFinder, "is_on_local_disk", lambda *_: True)
    return node


@pytest.mark.parametrize(("service", "chosen"), [("stacks", "dockerd"), ("b", "/opt/b/compose.yaml")])
def test_enter_takes_docker_as_a_whole_unless_a_stack_is_named_as_the_service(monkeypatch, service, chosen):
    monkeypatch.setattr("sys.stdin", Keyboard("\n"))
    programs = {"compose": ["/opt/a/compose.yaml", "/opt/b/compose.yaml"], "docker": ["dockerd"]}
    assert AddDialogue().choose_programs(service, programs).names == [chosen]


def test_enter_takes_docker_as_a_whole_if_only_the_folder_above_a_stack_is_named_as_the_service(monkeypatch):
    monkeypatch.setattr("sys.stdin", Keyboard("\n"))
    programs = {"compose": ["/opt/stacks/proxy/compose.yaml"], "docker": ["dockerd"]}
    assert AddDialogue().choose_programs("stacks", programs).names == ["dockerd"]


def test_option_takes_no_name():
    options = make_parser(["add"]).parse_args(["add", "--docker", "stacks"])
    assert wanted_service(options).programs == {"docker": ["dockerd"]}


@pytest.mark.parametrize("option", ["docker", "compose"])
def test_snap_is_refused(monkeypatch, option):
    monkeypatch.setattr(engines, "is_snap", lambda: True)
    with pytest.raises(StepFailed, match="is a snap"):
        APPLICATION_KINDS[option].require_movable("any")


@pytest.mark.parametrize(
    ("stack", "files", "mount", "moved"),
    [
        ("opt/stacks/blog", {"opt/stacks/notes": ""}, None, "opt/stacks"),
        ("opt/stacks/blog", {}, "opt/stacks/media", "opt/stacks/blog"),
        ("opt/blog", {}, None, "opt"),
        ("opt/blog", {"opt/vendor/program": ""}, None, "opt/blog"),
    ],
)
def test_parent_of_a_stack_moves_unless_the_node_needs_it(tmp_path, host, stack, files, mount, moved):
    fill(tmp_path, {f"{stack}/compose.yaml": "", **files})
    host.mounts += [tmp_path / mount] if mount else []
    store_container(host.data, "web", stack=tmp_path / stack)
    places = KIND.required_places(host.service, DataFinder((), ()))
    assert [place.path for place in places] == [str(host.data), str(tmp_path / moved)]


def test_docker_is_blank_only_without_containers_and_volumes(host):
    fill(host.data, {"volumes/metadata.db": "", "network/files/local-kv.db": ""})
    assert KIND.blank_directories(host.service) == [str(host.data)]
    store_volume(host.data, "rows")
    assert KIND.blank_directories(host.service) == []


def test_mount_that_a_person_has_made_in_the_data_directory_is_not_dockers(host):
    store_volume(host.data, "bound", "/srv/albums")
    store_volume(host.data, "plain")
    dockers = [host.data / "overlay2/abc/merged", host.data / "volumes/bound/_data"]
    host.mounts += [host.data, host.data / "overlay2", host.data / "volumes/plain/_data", *dockers]
    assert KIND.own_mounts(host.service) == list(map(str, dockers))


def test_running_container_of_a_spare_node_is_named(host):
    host.running.append(Container("1", "printer", "", "running"))
    assert KIND.errors(host.service, True, "") == []
    assert "containers of its own (printer)" in KIND.errors(host.service, False, "")[0]


@pytest.mark.parametrize(
    ("file", "error"),
    [
        ("tasks/k8s.io/abc/config.json", "containers of k8s.io"),
        ("docker/swarm/docker-state.json", "in a swarm"),
        ("docker/image/zfs/layerdb/sha256/abc/size", "storage driver zfs"),
    ],
)
def test_docker_that_is_tied_to_its_node_is_refused(tmp_path, host, file, error):
    fill(tmp_path, {file: "1", "tasks/moby/abc/config.json": ""})
    assert [error in line for line in KIND.errors(host.service, True, "")] == [True]


def test_docker_as_a_whole_and_its_single_stacks_exclude_each_other(host):
    host.services["blog"] = [STACK]
    assert "first hbmgr remove blog" in KIND.errors(host.service, True, "")[0]
    host.services = {"stacks": [ENGINE]}
    joining = SimpleNamespace(name="stacks", has_engine=False, declared_holdings=lambda: [STACK])
    assert "moves as a whole with stacks" in KIND.errors(joining, True, "")[0]


@pytest.fixture
def disk(cluster, host, tmp_path, monkeypatch):
    """The mounted disk of a service that is off, with docker's directory and that of the stacks."""
    must = work.run_ok
    for module in (work, way_back):
        monkeypatch.setattr(module, "run_ok", lambda *argv: argv[0] == "sync" or must(*argv))
    monkeypatch.setattr(DataDisk, "require_mounted", lambda _: None)
    bound = (str(host.data), str(tmp_path / "opt/stacks"))
    for folder in bound:
        fill(cluster.disk / f".hbmgr{folder}", {"rows": folder})
    return DataDisk(cluster.roots["n1"], "n1", "stacks", "/d", str(cluster.disk), True, ".removed", bound)


def copy_back(disk):
    session = SimpleNamespace(node="n1", report=lambda _: None)
    way_back.copy_all(session, disk, disk.bound[0])
    way_back.use_copies(session, disk)


@pytest.mark.slow
def test_way_back_can_be_repeated_and_deletes_nothing(disk, host, tmp_path):
    fill(host.data, {"stray": "1"})
    for _ in range(2):
        copy_back(disk)
        for folder in disk.bound:
            assert (
                files_in(tmp_path / folder)
                == files_in(tmp_path / disk.aside_path(folder))
                == {"rows": folder}
            )
    assert files_in(tmp_path / "docker.removed") == {"stray": "1"}
    shutil.rmtree(host.data)  # as on another node
    with pytest.raises(StepFailed, match="repeat this command where you began it"):
        copy_back(disk)


@pytest.mark.slow
def test_empty_directory_that_comes_back_is_not_taken_for_a_mount_point(disk, cluster, tmp_path, monkeypatch):
    folder = tmp_path / "opt/stacks"
    (cluster.disk / f".hbmgr{folder}/rows").unlink()
    copy_back(disk)
    with pytest.raises(OSError, match="not empty"):
        folder.rmdir()  # as `guard_jobs` does while the service exists
    seen_at_start = []
    monkeypatch.setattr(KIND, "start_alone", lambda *_: seen_at_start.append(list(folder.iterdir())))
    way_back.StartAlone("docker", (), disk.bound)(None)
    assert seen_at_start == [[]]


@pytest.mark.slow
def test_way_back_is_refused_without_room_or_with_files_that_have_no_place(disk, host, cluster, monkeypatch):
    monkeypatch.setattr(way_back.shutil, "disk_usage", lambda _: SimpleNamespace(free=-1))
    with pytest.raises(StepFailed, match="make room; --leave-data"):
        copy_back(disk)
    fill(cluster.disk, {"wiki/compose.yaml": ""})
    with pytest.raises(StepFailed, match="wiki has no place without the disk"):
        copy_back(disk)
    assert not host.data.exists()
