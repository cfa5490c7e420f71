"""Processes that use files below a mount point on the passive node raise an alarm but block no start."""

import subprocess
import sys

import pytest

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.monitoring.background_status import background_status
from opensvc_hb.agent.service.early_processes import hidden_files_error
from opensvc_hb.agent.support import saved_config
from opensvc_hb.agent.sync.apply_changes import apply_changes
from opensvc_hb.linux.storage.hidden_data import stale_users
from opensvc_hb.linux.tracking import started_flag
from tests.unit.agent_site import BASE, Site
from tests.waiting import wait_for

DATABASE = "import sys, time; file = open(sys.argv[1], 'a'); print(flush=True); time.sleep(1000)"
MOUNTED = """
[fs#1]
type = ext4
dev = /dev/nowhere
mnt = {mnt}
"""


@pytest.fixture
def data(tmp_path):
    """An old copy below a mount point, and the database that somebody has started there."""
    folder = tmp_path / "srv/data"
    folder.mkdir(parents=True)
    program = subprocess.Popen(
        [sys.executable, "-c", DATABASE, folder / "table"], stdout=subprocess.PIPE, cwd="/"
    )
    program.stdout.readline()
    yield folder, program
    program.kill()
    program.wait()
    program.stdout.close()


def test_process_with_open_file_under_future_mount_point_is_detected(data, tmp_path):
    folder, program = data
    assert [user.pid for user in stale_users([str(folder)])] == [program.pid]
    (tmp_path / "empty").mkdir()
    assert stale_users([str(tmp_path / "empty"), str(tmp_path / "none"), "/", "/proc"]) == ()


def test_process_with_files_under_future_mount_point_raises_alarm_and_service_start_kills_it(data, tmp_path):
    """Otherwise the database's unit could not start, because its port is taken."""
    folder, program = data
    site = Site(tmp_path)
    site.service("svc", BASE + MOUNTED.format(mnt=folder))
    (alarm,) = background_status(site.loader, "svc").resource("fs#1").dangers
    assert f"process {program.pid} " in alarm
    assert f"below {folder}" in alarm
    with (folder / "table").open() as table:
        reader = subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[table.fileno()])
    with reader:
        run_action(site.loader, site.loader.service("svc"), "start", Options())
        wait_for(lambda: program.poll() is not None, "it has ended")
        assert reader.poll() is None, "a reader, such as a backup of the node, harms nothing"


APPLICATION = "[container#1]\ntype = fake\nfile = FILE:app\n"


def running(tmp_path, started, now):
    """A node whose service was started from one file, and has another one now."""
    site = Site(tmp_path)
    site.service("svc", BASE + APPLICATION + started)
    started_flag.set_started(site.root, "svc")
    saved_config.save_config(site.root, "svc", site.root.etc / "svc.env")
    site.service("svc", BASE + APPLICATION + now)
    return site


def is_refused(site, way):
    """Start the file system in one of the ways; its missing device ends a start that is not refused."""
    service = site.loader.service("svc")
    if way == "syncnodes":
        apply_changes(site.loader, service, Options(), lambda _what: True)
    else:
        run_action(site.loader, service, "start", Options(rids=("fs#1",) if way == "monitor" else ()))
    log = " ".join(site.log)
    assert ("would hide the files in" in log) != ("device does not exist" in log), log
    return "would hide the files in" in log


@pytest.mark.parametrize("way", ["syncnodes", "on", "monitor"])
@pytest.mark.parametrize("has_files", [True, False])
def test_mount_that_would_hide_files_of_running_service_is_refused(tmp_path, way, has_files):
    (tmp_path / "uploads/2014").mkdir(parents=True)
    (tmp_path / "link").symlink_to("uploads")
    if has_files:
        (tmp_path / "uploads/2014/.photo").touch()
    site = running(tmp_path, "", MOUNTED.format(mnt=tmp_path / "link"))
    assert is_refused(site, way) == has_files


def test_files_under_mount_point_block_mount_on_active_node_only_while_they_are_open(data, tmp_path):
    """The file system was unmounted under the running service."""
    folder, program = data
    mounted = MOUNTED.format(mnt=folder)
    site = running(tmp_path / "a", mounted, f"{mounted}restart = 1\n")
    assert f"process {program.pid} " in hidden_files_error(site.loader.service("svc").members, None)
    assert is_refused(site, "monitor")
    program.kill()
    program.wait()
    assert not is_refused(running(tmp_path / "b", mounted, f"{mounted}restart = 1\n"), "monitor")


def test_open_files_below_new_mount_point_do_not_prevent_takeover(data, tmp_path):
    site = running(tmp_path, "", MOUNTED.format(mnt=data[0]))
    started_flag.clear_started(site.root, "svc")
    assert not is_refused(site, "on")


@pytest.mark.parametrize("rid", ["fs#1", "fs#2"])
def test_changed_file_does_not_replace_storage_under_running_application(tmp_path, rid):
    """Between the stop and the start the application would write to the node's own disk."""
    mounted = MOUNTED.format(mnt=tmp_path / "data")
    site = running(tmp_path, mounted, mounted.replace("nowhere", "elsewhere").replace("fs#1", rid))
    service = site.loader.service("svc")
    assert run_action(site.loader, service, "start", Options(rids=("container#1",))) == 0
    assert apply_changes(site.loader, service, Options(), lambda _what: True) == 1
    assert "fs#1: storage cannot be replaced under a running application" in site.log[-1]
