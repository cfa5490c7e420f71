"""`hbmgr mount` gives a disk to one node only, and `move-data` never leaves a part of a copy in use."""

import shlex
import subprocess

import pytest

from opensvc_hb.admin.data.directories import DirStats
from opensvc_hb.admin.plan import StepsFailed
from opensvc_hb.agent.support import frozen
from opensvc_hb.errors import HbError
from tests.unit.admin.add_cluster import NODES
from tests.unit.admin.data_cluster import (
    Killed,
    cluster,
    cut_copy,
    files_in,
    fill,
)
from tests.unit.admin.running_service import running

pytestmark = pytest.mark.slow

__all__ = ["cluster", "running"]


def test_directory_moves_to_the_disk_and_the_service_runs_again(running):
    running.type("move-data", running.more)
    assert not running.type("move-data", running.more).changed
    running.expect(is_moved=True)


def test_interrupted_copy_is_undone(running, monkeypatch):
    cut_copy(running.cluster, monkeypatch, KeyboardInterrupt)
    with pytest.raises(StepsFailed, match="all steps were undone"):
        running.type("move-data", running.more)
    running.expect(is_moved=False)


@pytest.mark.parametrize("where", ["n1 service replace", "n2 service replace", "n1 service set aside"])
def test_killed_command_keeps_the_service_from_starting_until_it_is_repeated(running, where):
    node, step = where.split(" ", 1)
    running.cluster.kill_once(node, step)
    with pytest.raises(Killed):
        running.type("move-data", running.more)
    if node == "n2":
        with pytest.raises(HbError, match="repeat an interrupted hbmgr move-data"):
            running.type("unmount", node="n2")
        with pytest.raises(HbError, match=f"hbmgr move-data web {running.more}$"):
            running.type("unmount")
    assert running.frozen_nodes() == ["n1", "n2"]
    running.type("move-data", running.more)
    running.expect(is_moved=True)


@pytest.mark.parametrize("late_files", [{}, {"late": "upload"}])
def test_repeated_command_tells_how_to_add_files_that_came_after_the_copy(running, late_files):
    running.cluster.kill_once("n1", "service set aside")
    with pytest.raises(Killed):
        running.type("move-data", running.more)
    fill(running.more, late_files)
    output = running.type("move-data", running.more).output
    lines = [line.partition(": ")[2] for line in output if "cp --archive" in line]
    assert len(lines) == len(late_files)
    for line in lines:
        subprocess.run(shlex.split(line), check=True, timeout=60)
        assert files_in(running.more)["late"] == "upload"


def test_move_is_refused_before_the_stop(running):
    """Other files on the spare node may be the right ones."""
    running.cluster.on_n2 = DirStats(9, 900)
    refusals = {
        running.more: "say whose data",
        running.more.parent: "contains a file system of web",
        running.more / "letter": "is no directory",
        "/var/lib": "belongs to the node",
    }
    for path, text in refusals.items():
        with pytest.raises(HbError, match=text):
            running.type("move-data", path)
    with pytest.raises(HbError, match="web runs on n1"):
        running.type("move-data", running.more, node="n2")
    assert running.target["why"] == ""


def test_empty_directory_does_not_replace_the_files_of_another_node(running):
    """After a switch, a new volume is empty on the node that runs the service."""
    (running.more / "letter").unlink()
    running.cluster.on_n2 = DirStats(9, 900)
    with pytest.raises(HbError, match=r"is empty on n1, and has files on n2.*--data-from n2"):
        running.type("move-data", running.more, "--data-from", "n1")
    assert running.target["word"] == "on"


def test_only_files_that_the_disk_has_are_offered_for_deletion(running):
    running.cluster.on_n2 = DirStats(9, 900)
    running.cluster.seen["n2"]["service set aside"] = {"renamed": [str(running.more)]}
    output = running.type("move-data", running.more, "--data-from", "n1").output
    by_node = {line[:2]: line for line in output if "the old files any more" in line}
    assert "delete them when you wish" in by_node["n1"]
    assert "look before you delete them" in by_node["n2"]


def test_only_one_node_mounts_and_only_while_the_service_is_off(running):
    with pytest.raises(HbError, match="STARTED on n1: first run hbmgr off web"):
        running.type("mount")
    running.target["word"] = "off"
    running.type("mount", node="n2")
    with pytest.raises(HbError, match="n2 has the disks of web"):
        running.type("mount")
    running.cluster.seen["n2"]["service unmount"] = True
    with pytest.raises(StepsFailed):
        running.type("unmount")
    assert running.frozen_nodes() == ["n1", "n2"]
    running.cluster.seen["n2"]["service unmount"] = {}
    running.type("unmount")
    assert running.frozen_nodes() == []


def test_refused_mount_keeps_the_freeze_of_an_operator(running):
    running.target["word"] = "off"
    frozen.freeze(running.cluster.roots["n2"], "web")
    with pytest.raises(StepsFailed, match="somebody has frozen web"):
        running.type("mount")
    assert running.frozen_nodes() == ["n2"]


@pytest.mark.parametrize("node", NODES)
def test_refusal_names_all_commands_for_data_on_the_spare_node(running, node):
    command = f"hbmgr off web && hbmgr move-data web {running.more} --data-from n2; hbmgr on web"
    with pytest.raises(HbError) as refusal:
        running.type("move-data", running.more, "--data-from", "n2", node=node)
    assert str(refusal.value).endswith(command)
    running.expect(is_moved=False)
