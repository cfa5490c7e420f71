"""Data that will not move are found in the same way for each kind of application, and only warn."""

import json
import os
import re
import shutil

import pytest

from opensvc_hb.agent.adapters.comparison_round import run_comparisons
from opensvc_hb.agent.resource import CommandResult, ResourceContext
from opensvc_hb.agent.service import local_data
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.daemon.watchers import writes
from opensvc_hb.drivers.resource.fs.bind import FsBind
from opensvc_hb.linux.storage.mounts import parse_mountinfo, read_mounts
from opensvc_hb.linux.tracking import data_paths, recent_writes
from opensvc_hb.linux.tracking.data_paths import DataFinder, DataPlace, MountUser, data_folder
from opensvc_hb.node.comparison_records import RoundTasks, decode_results, encode_tasks
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root
from tests.unit.driver_loader import checked

NODE = """\
1 0 8:1 / / rw - ext4 /dev/sda1 rw
2 1 8:16 / /srv/shop rw - ext4 /dev/sdb rw
3 1 0:40 / /mnt/nfs rw - nfs4 server:/x rw
"""
CONTAINER = f"""\
10 9 0:50 / / rw - overlay overlay rw
11 10 8:1 /var/lib/docker/volumes/shop_db/_data /var/lib/mysql rw - ext4 /dev/sda1 rw
12 10 8:1 /var/lib/docker/volumes/{"0" * 64}/_data /cache-of-redis rw - ext4 /dev/sda1 rw
13 10 8:1 /var/lib/docker/volumes/shop_logs/_data /var/log/mysql rw - ext4 /dev/sda1 rw
14 10 8:1 /var/lib/docker/volumes/shop_conf/_data /conf ro - ext4 /dev/sda1 rw
15 10 8:1 /var/lib/docker/containers/c/hosts /etc/hosts rw - ext4 /dev/sda1 rw
16 10 8:16 /files /files rw - ext4 /dev/sdb rw
17 10 0:40 /a /remote rw - nfs4 server:/x rw
18 10 8:1 /home /homes rw - ext4 /dev/sda1 rw
19 10 8:1 /var/lib/docker/volumes/index/_data /usr/share/elasticsearch/data rw - ext4 /dev/sda1 rw
20 10 8:1 /usr/share/zoneinfo/UTC /usr/share/zoneinfo/UTC rw - ext4 /dev/sda1 rw
"""


def test_writable_container_mounts_outside_shared_storage_are_detected_as_node_local_data(monkeypatch):
    texts = {"/proc/7/comm": "mysqld", "/proc/7/mountinfo": CONTAINER}
    monkeypatch.setattr(data_paths, "text_of", texts.get)
    monkeypatch.setattr(data_paths, "written_files", lambda _: [("/opt/app/x.db", "10"), ("/tmp/a", "10")])
    assert list(DataFinder(parse_mountinfo(NODE), ["/srv/shop"]).of_process(7, MountUser("db"))) == [
        DataPlace("/opt/app", "inside the container of mysqld", "it is no volume"),
        DataPlace("/var/lib/docker/volumes/shop_db/_data", "volume shop_db of db"),
        DataPlace(
            "/cache-of-redis", "a volume of db without a name", "give the volume a name", is_empty=True
        ),
        DataPlace("/var/lib/docker/volumes/shop_logs/_data", "volume shop_logs of db"),
        DataPlace("/var/lib/docker/volumes/shop_conf/_data", "volume shop_conf of db"),
        DataPlace("/home", "/homes of db", "others use it, too"),
        DataPlace("/var/lib/docker/volumes/index/_data", "volume index of db"),
    ]


UNNAMED = f"/var/lib/docker/volumes/{'0' * 64}/_data"


def test_volume_without_a_name_can_move_if_each_start_attaches_it_again():
    finder = DataFinder(parse_mountinfo(NODE), [])
    assert list(finder.of_mount([UNNAMED], "/data", MountUser("cache", keeps_volumes=True))) == [
        DataPlace(UNNAMED, "the volume at /data of cache", is_empty=True)
    ]


@pytest.mark.parametrize(
    ("path", "is_data"),
    [("/opt/flow/logs", True), ("/var/log/flow", False), ("/var/lib/containers/storage/c/userdata", False)],
)
def test_writable_directory_is_data_unless_it_is_the_nodes_or_the_engines(monkeypatch, path, is_data):
    monkeypatch.setattr(data_paths.Path, "is_dir", lambda _path: True)
    assert bool(list(DataFinder(parse_mountinfo(NODE), []).of_mount([path], "/var/log/flow"))) is is_data


@pytest.mark.parametrize(
    "storage", ["/var/lib/containers/storage", "/srv/app/.local/share/containers/storage"]
)
@pytest.mark.parametrize(
    ("file", "is_data"),
    [("db.sql", False), ("overlay-containers/c/userdata/config.json", False), ("volumes/v/_data/rows", True)],
)
def test_podman_in_a_unit_writes_data_only_in_volumes(monkeypatch, storage, file, is_data):
    texts = {"/proc/7/comm": "podman", "/proc/7/mountinfo": NODE}
    links = {"root": "/", "cwd": f"{storage}/overlay-containers/c/userdata"}
    monkeypatch.setattr(data_paths, "text_of", texts.get)
    monkeypatch.setattr(data_paths, "link_of", lambda _pid, name: links[name])
    monkeypatch.setattr(data_paths, "written_files", lambda _pid: [(f"{storage}/{file}", "1")])
    monkeypatch.setattr(data_paths.Path, "is_file", lambda _path: True)
    assert bool(list(DataFinder(parse_mountinfo(NODE), []).of_process(7))) is is_data


def test_volume_without_a_name_stays_accepted_by_its_path_in_the_container():
    finder = DataFinder(parse_mountinfo(NODE), ["/data"], node_paths=["/data"])
    assert not list(finder.of_mount([UNNAMED], "/data", MountUser("cache", keeps_volumes=True)))


def test_mount_point_of_the_service_does_not_hide_a_volume_with_the_same_path_in_the_container():
    finder = DataFinder(parse_mountinfo(NODE), ["/data"])
    assert list(finder.of_mount([UNNAMED], "/data", MountUser("cache", keeps_volumes=True)))


@pytest.mark.parametrize(
    ("file", "folder"),
    [
        ("/var/lib/postgresql/17/main/global/1262", "/var/lib/postgresql"),
        ("/opt/gitea/data/gitea.db", "/opt/gitea"),
        ("/var/lib/libvirt/images/mail.qcow2", "/var/lib/libvirt/images"),
        ("/root/x.db", "/root"),
    ],
)
def test_node_local_data_file_is_reported_by_its_application_directory(file, folder):
    assert data_folder(file) == folder


@pytest.fixture
def warnings(tmp_path, monkeypatch):
    """Make this process a started service that writes one data file and one log, and reads another file."""
    root = Root(tmp_path / "node")
    root.etc.mkdir(parents=True)
    root.run.mkdir(parents=True)
    # The test's own directory is temporary, and may be in memory.
    monkeypatch.setattr(data_paths, "_NO_DATA", re.compile(rf"(?!{tmp_path})|.*\.log$"))
    monkeypatch.setattr(data_paths, "is_node_folder", lambda folder: not folder.startswith(f"{tmp_path}/"))
    monkeypatch.setattr(
        local_data, "read_mounts", lambda: [it._replace(fs_type="ext4") for it in read_mounts()]
    )
    monkeypatch.setattr(local_data, "_tagged_pids", lambda *_: {"db": [os.getpid()]})
    paths = [tmp_path / name for name in ("data/base/1", "out/db.log", "settings/db.conf")]
    for path in paths:
        path.parent.mkdir(parents=True)
        path.touch()

    def look(lines="nodes = n1 n2", holdings=()):
        (root.etc / "db.env").write_text(f"[DEFAULT]\n{lines}\n")
        return local_data.local_data_warnings(
            root, Loader(root, "n1").read_config("db"), holdings, "DEFAULT", runs_here=True
        )

    with paths[0].open("r+"), paths[1].open("a"), paths[2].open():
        yield look


def test_file_open_for_writing_outside_shared_storage_gives_warning_with_config_hint(warnings, tmp_path):
    (warning,) = warnings()
    assert warning.startswith(f"data that will not move to another node: {tmp_path}/data (")
    assert warning.endswith(f"write  node_paths = {tmp_path}/data  into [DEFAULT]")


def test_data_that_is_shared_synced_or_declared_node_local_gives_no_warning(warnings, tmp_path):
    assert not warnings(holdings=[Holding(HoldingKind.MOUNT_POINT, f"{tmp_path}/data")])
    for lines in ("node_paths = {}/data/", "[env]\nnode_paths = /a {}/data", "[sync#1]\nsrc = {}/dat*"):
        assert not warnings(f"nodes = n1 n2\n{lines.format(tmp_path)}")


@pytest.mark.parametrize(("home", "is_wrong"), [("/var/lib/docker", False), ("/data/docker", True)])
def test_docker_volume_bind_outside_local_engine_directory_gives_warning(home, is_wrong):
    """Otherwise the container gets a new, empty volume after a takeover."""
    place = "/var/lib/docker/volumes/rows/_data"

    def run(argv, timeout_s):
        return CommandResult(argv, int(argv[0] != "docker"), f"{home}\n", "")

    context = ResourceContext("n1", "db", ("n1",), (), "/e", "/v", "/l", "/t", run, print, print, print)
    bind = FsBind("fs#2", {"type": "bind", "dev": "/", "mnt": place}, context)
    assert any(f"keeps its volumes below {home}" in text for text in checked(bind)) is is_wrong


@pytest.mark.parametrize(
    "path", ["/var/lib/dpkg/alternatives/a", "/etc/alternatives/a", "/var/lib/docker/a/b"]
)
def test_bookkeeping_of_the_node_is_no_data_of_the_unit_that_writes_it(path):
    """A unit may call update-alternatives at each start."""
    assert not data_paths.may_be_data(path)


def test_short_write_is_reported_while_its_file_exists(warnings, tmp_path):
    file = tmp_path / "settings/state"
    recent_writes.add(Root(tmp_path / "node"), "db", [recent_writes.Write(str(file), "db")])
    assert "db wrote there" not in warnings()[0]
    file.touch()
    assert f"{tmp_path}/settings (db wrote there)" in warnings()[0]


DISK = Holding(HoldingKind.MOUNT_POINT, "/srv/db")


def after_boot(root, holdings=(DISK,)):
    """Return the warnings of a round on n1 with an empty /run, while the service runs elsewhere."""
    shutil.rmtree(root.run)
    root.run.mkdir()
    tasks = RoundTasks([], {}, ["", "db"], {"db": holdings}, b"key")
    (root.run / "hb.comparison").write_text(json.dumps(encode_tasks(tasks)))
    results = run_comparisons(Loader(root, "n1"))
    return [finding.cause for finding in decode_results(results).observed]


@pytest.fixture(params=["open file", "short write", "volume"])
def left(request, warnings, tmp_path, monkeypatch):
    """Return the root of a node on which the service has used the directory `data`."""
    root = Root(tmp_path / "node")
    if request.param == "short write":  # the power fails before any round
        (root.etc / "db.env").write_text("[DEFAULT]\nnodes = n1 n2\n")
        watch = writes.WriteWatch(root, dict)
        watch._note("db", "db", [f"{tmp_path}/data/base/1"])
        watch._save_records()
        return root
    if request.param == "volume":
        monkeypatch.setattr(local_data, "written_files", lambda _pid: [])
    assert f"run  hbmgr move-data db {tmp_path}/data --data-from n1  on n1" in warnings(holdings=[DISK])[0]
    return root


def test_warning_outlasts_a_move_and_a_boot(left, tmp_path):
    (warning,) = after_boot(left)
    assert "They are on n1, where db does not run now" in warning
    assert f"hbmgr off db && hbmgr move-data db {tmp_path}/data --data-from n1; hbmgr on db  on n1" in warning
    assert after_boot(left) == [warning]


def test_warning_ends_when_the_data_are_moved(left, tmp_path):
    assert not after_boot(left, [DISK, Holding(HoldingKind.MOUNT_POINT, f"{tmp_path}/data")])


@pytest.mark.parametrize("lines", ["nodes = n1 n2\nnode_paths = {}/data/base", "nodes = n1"])
def test_warning_ends_when_the_data_are_meant_to_stay(left, tmp_path, lines):
    (left.etc / "db.env").write_text(f"[DEFAULT]\n{lines.format(tmp_path)}\n")
    assert not after_boot(left)


def test_warning_ends_when_the_files_are_gone(left, tmp_path):
    (tmp_path / "data/base/1").unlink()
    assert not after_boot(left)


def test_removed_service_leaves_no_record(left):
    """A later service may have the same name."""
    local_data.forget_local_data(left, "db")
    assert not local_data.has_records(left, "db")


def test_damaged_record_is_reported(left):
    (left.local_data / "db.places").write_text("[")
    assert "it may have left data on n1" in after_boot(left)[0]


@pytest.mark.parametrize("name", ["db.places", "db.written"])
def test_unreadable_record_is_reported(left, name):
    """An error of the disk does not make a record empty."""
    local_data.forget_local_data(left, "db")
    (left.local_data / name).mkdir()
    assert "it may have left data on n1" in after_boot(left)[0]


def test_lock_of_a_running_action_is_no_data_of_its_service(warnings, tmp_path):
    """Below OSVC_ROOT the lock lies on a disk, and a round may look while an action holds it."""
    with (Root(tmp_path / "node").run / "db").open("w"):
        assert not warnings(f"nodes = n1 n2\nnode_paths = {tmp_path}/data")
