"""A disk with several directories is mounted on one of root. No home moves, and no user's link leads root."""

import json
import os
import pwd
from pathlib import Path

import pytest

from opensvc_hb.admin import plan
from opensvc_hb.admin.data import directories, existing, maintenance
from opensvc_hb.admin.data.hints import HintFinder, Traces
from opensvc_hb.admin.data.paths import parse_mount
from opensvc_hb.admin.service_text import with_directories
from opensvc_hb.agent.adapters.preflight import round_findings
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.drivers.resource.fs.bind import FsBind
from opensvc_hb.errors import ActionError, HbError
from opensvc_hb.linux import homes
from opensvc_hb.linux.storage.mounts import read_mounts
from opensvc_hb.linux.tracking.data_paths import DataFinder, is_node_folder
from tests.unit.admin import stacks_cluster as stacks
from tests.unit.admin.data_cluster import ROWS, Killed, cluster, files_in, fill
from tests.unit.admin.running_service import MORE, running
from tests.unit.admin.stacks_cluster import host

pytestmark = pytest.mark.slow

__all__ = ["cluster", "host", "running"]
OTHER_USER = 54321
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")


@pytest.fixture
def released(running):
    """Release 0.5.0 has put `more` into the application's directory."""
    cluster = running.cluster
    fill(running.copy, MORE)
    (running.more / "letter").unlink()
    (cluster.data / "a file of the disk").touch()  # no test mounts the disk there
    for root in cluster.roots.values():
        file = root.etc / "web.env"
        file.write_text(with_directories(file.read_text(), str(cluster.data), [str(running.more)]))
    return running


def repairs(cluster):
    findings = round_findings(Loader(cluster.roots["n1"], "n1"), "web")
    return [(it.command, it.is_advisory) for it in findings if it.subject == "fs#1.mnt"]


def test_data_inside_the_applications_directory_are_a_finding_that_its_command_ends(released):
    cluster = released.cluster
    cluster.disk.chmod(0o2750)
    assert repairs(cluster) == [(f"hbmgr move-data web {cluster.data}", True)]
    released.type("move-data", cluster.data)
    released.expect(is_moved=True)
    assert [path.stat().st_mode & 0o7777 for path in (cluster.bound_data, cluster.disk)] == [0o2750, 0o755]
    assert repairs(cluster) == []
    assert not released.type("move-data", cluster.data).changed


def test_disk_with_one_directory_has_no_finding_and_stays(running):
    (running.cluster.data / "a file of the disk").touch()
    assert repairs(running.cluster) == []
    assert not running.type("move-data", running.cluster.data).changed


def test_empty_mount_point_of_root_with_another_name_is_no_finding(released):
    (released.cluster.data / "a file of the disk").unlink()
    assert repairs(released.cluster) == []


@needs_root
def test_repair_takes_back_what_a_recursive_chown_gave_away(released):
    cluster = released.cluster
    for path in (cluster.disk, *cluster.disk.rglob("*")):
        os.chown(path, OTHER_USER, OTHER_USER)
    released.type("move-data", cluster.data)
    released.expect(is_moved=True)
    owners = [
        path.stat().st_uid for path in (cluster.bound_data, released.copy, released.copy.parent, cluster.disk)
    ]
    assert owners == [OTHER_USER, OTHER_USER, 0, 0]


@pytest.mark.parametrize("renames", range(4))
def test_kill_between_two_renames_leaves_nothing_to_start_on_until_the_repeat(released, monkeypatch, renames):
    cluster = released.cluster
    rename = Path.rename
    done = []

    def killing(path, target):
        if len(done) == renames:
            raise Killed
        done.append(rename(path, target))

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", killing)
        with pytest.raises(Killed):
            released.type("move-data", cluster.data)
    assert not cluster.bound_data.exists()
    with pytest.raises(HbError, match="repeat the interrupted"):
        released.type("unmount", node="n2")
    with pytest.raises(HbError, match=f"first repeat hbmgr move-data web {cluster.data}$"):
        released.type("move-data", "/srv/other")
    assert released.frozen_nodes() == ["n1", "n2"]
    released.type("move-data", cluster.data)
    released.expect(is_moved=True)


def test_file_that_refers_to_the_mount_point_keeps_its_layout(running):
    for root in running.cluster.roots.values():
        file = root.etc / "web.env"
        file.write_text(file.read_text() + "\n[env]\nrows = {fs#1.mnt}/sub\n")
    assert "env.rows depends on that place" in running.type("move-data", running.more).output[0]
    running.expect_layout(has_own_directory=False)
    assert files_in(running.copy) == MORE


def test_stack_joins_after_the_disk_has_got_its_own_directory(cluster, host, monkeypatch):
    service = stacks.Running(cluster, host, monkeypatch)
    fill(cluster.disk, ROWS)
    cluster.disk = cluster.disk.rename(cluster.data.with_name("blog"))
    service.copy = cluster.disk / f".hbmgr{service.pages}"
    for name, root in cluster.roots.items():
        (root.etc / "web.env").write_text(service.former_text.replace("web-disk", "blog"))
        cluster.seen[name].update({"service mount": {}, "service unmount": {}})

    def obey(_root, verb, _service, _reason):
        service.state = "STARTED" if verb == "on" else "FROZEN_STOP"
        if verb == "on" and not cluster.own_mount.exists():
            cluster.own_mount.symlink_to(cluster.disk)
        return ""

    monkeypatch.setattr(plan, "give_order", obey)
    monkeypatch.setattr(maintenance, "require_off", lambda *_: None)
    monkeypatch.setattr(existing, "require_off", lambda *_: None)
    assert not service.join("--dry-run").changed
    service.join()
    service.expect(has_joined=True)
    assert (files_in(cluster.disk), files_in(cluster.disk / f".hbmgr{cluster.disk}")) == ({}, ROWS)
    assert service.texts()[1].count(f"dev = {cluster.own_mount}/.hbmgr/") == 2


def test_second_add_finds_each_directory_on_the_disk_by_the_same_options(cluster, tmp_path):
    fill(cluster.disk / ".hbmgr", {f".{cluster.data}/a": "kept", "directories": f"{cluster.data}\n"})
    cluster.add_all("--data-from", "disk")
    assert f"dev = {cluster.own_mount}/.hbmgr{cluster.data}\n" in cluster.run.result["file"]
    assert (files_in(cluster.bound_data), files_in(cluster.disk)) == ({"a": "kept"}, {})


def test_disk_with_files_at_its_top_keeps_its_mount_point(cluster, tmp_path):
    fill(cluster.disk, ROWS)
    cluster.add_all("--mount", tmp_path / "more")
    assert f"dev = /d\nmnt = {cluster.data}\n" in cluster.run.result["file"]


def test_disk_gets_another_place_if_others_can_write_the_usual_one(cluster, tmp_path):
    cluster.own_mount.parent.chmod(0o777)
    cluster.add_all("--mount", tmp_path / "more", "--dry-run")
    assert f"dev = /d\nmnt = {tmp_path}/mnt/web-disk\n" in cluster.run.result["file"]


# -- links ------------------------------------------------------------------------------------


@pytest.fixture
def private(tmp_path):
    fill(tmp_path / "private", {"key": "marker"})
    return tmp_path / "private"


@pytest.mark.parametrize("link", [".hbmgr", ".hbmgr/TOP", ".hbmgr/directories", ".hbmgr/unfinished"])
def test_move_follows_no_link_on_the_disk(running, private, link):
    disk = running.cluster.disk
    path = disk / link.replace("TOP", running.more.parts[1])
    path.parent.mkdir(exist_ok=True)
    path.parent.chmod(0o777)
    path.symlink_to(private)
    with pytest.raises(HbError, match="is a link that everybody can set"):
        running.type("move-data", running.more)
    assert ([path.name for path in private.iterdir()], running.target["why"]) == (["key"], "")


def test_start_mounts_nothing_from_behind_a_link_of_a_user(cluster, private):
    cluster.disk.chmod(0o777)
    (cluster.disk / ".hbmgr").symlink_to(private)
    bind = FsBind("fs#2", {"type": "bind", "dev": f"{cluster.disk}/.hbmgr/key", "mnt": "/m"}, None)
    with pytest.raises(ActionError, match="is a link that everybody can set"):
        bind.check_file_system()


def test_directory_that_is_a_link_of_a_user_is_refused(running, private):
    running.more.chmod(0o777)
    (running.more / "uploads").symlink_to(private)
    for step in (directories.rename_aside, directories.restore_dir):
        with pytest.raises(HbError, match="is a link that everybody can set"):
            step(f"{running.more}/uploads", ".before")
    with pytest.raises(HbError, match="is a link that everybody can set"):
        running.type("move-data", running.more / "uploads")
    assert files_in(private) == {"key": "marker"}


def test_add_refuses_a_link_of_a_user_before_it_stops_anything(cluster, private):
    cluster.data.parent.chmod(0o777)
    (cluster.data.parent / "uploads").symlink_to(private)
    with pytest.raises(HbError, match="is a link that everybody can set"):
        cluster.add_all("--mount", cluster.data.parent / "uploads")
    assert cluster.is_as_before()


@needs_root
def test_notes_that_a_user_has_written_name_no_path(cluster, private):
    fill(cluster.disk / ".hbmgr", {"directories": f"{private}\n"})
    os.chown(cluster.disk / ".hbmgr/directories", OTHER_USER, 0)
    assert f"warning: /d lists {private}" in cluster.add_all("--dry-run")[1]
    assert str(private) not in cluster.run.result["file"]
    note = {"source": {"node": "n1", "mount": str(cluster.data)}, "directories": ["/../../private"]}
    fill(cluster.disk / ".hbmgr", {"unfinished": json.dumps(note)})
    os.chown(cluster.disk / ".hbmgr/unfinished", OTHER_USER, 0)
    with pytest.raises(HbError, match="is not root's"):
        cluster.add_all()


@needs_root
def test_path_that_a_user_can_name_is_in_doubt_unless_it_is_that_users(tmp_path):
    account = pwd.struct_passwd(("app", "x", OTHER_USER, OTHER_USER, "", "/none", ""))
    fill(tmp_path, dict.fromkeys(("app.conf", "data/own/a", "data/foreign/a", "data/linked/a"), "1"))
    (tmp_path / "data/own/link").symlink_to("../linked")
    for name in ("app.conf", "data/own"):
        os.chown(tmp_path / name, OTHER_USER, OTHER_USER)
    texts = {str(tmp_path / "app.conf"): "/data/own /data/foreign", "app.service": "/data/own/link"}
    hints = HintFinder((), {}, str(tmp_path)).hints(Traces(texts, accounts=[account]))
    doubts = {hint.place.path: bool(hint.doubt) for hint in hints}
    assert doubts == {"/data/own": False, "/data/foreign": True, "/data/linked": True}


# -- homes ------------------------------------------------------------------------------------


def test_home_of_a_person_never_moves_as_a_whole(tmp_path, monkeypatch):
    accounts = [
        "anna:x:1000:1000::/home/anna:/bin/bash",
        "daemon:x:1001:1001::/home/daemon:/usr/sbin/nologin",
        "git:x:120:120::/home/git:/bin/bash",
        f"bert:x:1002:1002::{tmp_path}/people/bert:/bin/sh",
        f"app:x:1003:1003::{tmp_path}/app:/bin/sh",
    ]
    fill(tmp_path, {"passwd": "\n".join(accounts), "people/bert/.ssh/authorized_keys": "", "app/a": ""})
    monkeypatch.setattr(homes, "ACCOUNTS_FILE", tmp_path / "passwd")
    for folder in (
        "/home/anna",
        f"{tmp_path}/people/bert",
        f"{tmp_path}/people",
        f"{tmp_path}/people/bert/.ssh",
    ):
        assert is_node_folder(folder)
        with pytest.raises(ValueError, match="has the home of"):
            parse_mount(folder)
    for folder in (
        str(Path("/home/anna", "shop")),
        "/home/daemon",
        "/home/git",
        "/home/no-account",
        f"{tmp_path}/app",
    ):
        assert (is_node_folder(folder), parse_mount(folder)) == (False, folder)
    assert DataFinder(read_mounts(), ())._obstacle("/home/anna") == "anna needs a home on each node"
