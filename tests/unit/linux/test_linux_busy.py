"""What would keep a service's storage busy is named before a stop; what the stop releases is not."""

import os
import subprocess
import sys

import pytest

from opensvc_hb.admin.errors import Refused
from opensvc_hb.cli import before_stop
from opensvc_hb.errors import TimedOutError
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.tracking import busy
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root

HOLDINGS = [Holding(HoldingKind.MOUNT_POINT, "/srv/web"), Holding(HoldingKind.VOLUME_GROUP, "web-vg")]
TABLE = "22 1 254:0 / / rw - ext4 /dev/vda rw\n30 22 253:0 / /srv/web rw - ext4 /dev/mapper/web--vg-data rw\n"


def swap(path):
    return {"proc/swaps": f"Filename Type Size Used Priority\n{path} file 2044 0 -2\n"}


def loop(path, autoclear=0):
    folder = "sys/block/loop3"
    return {
        f"{folder}/dev": "7:3",
        f"{folder}/loop/backing_file": path,
        f"{folder}/loop/autoclear": autoclear,
    }


def mounted(source, point, device="7:3", parent=22):
    return {"proc/self/mountinfo": f"{TABLE}40 {parent} {device} / {point} rw - ext4 {source} rw\n"}


def obstacles(top, files):
    for name, text in {"proc/self/mountinfo": TABLE, **files}.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(str(text))
    return list(busy.stop_obstacles(HOLDINGS, 60.0, top))


@pytest.mark.parametrize(
    ("files", "remedy"),
    [
        (swap(r"/srv/web/swap\040file"), "swapoff /srv/web/swap file"),
        ({**swap("/dev/dm-4"), "sys/block/dm-4/dm/name": "web--vg-swap"}, "swapoff /dev/dm-4"),
        (loop("/srv/web/a.img"), "losetup -d /dev/loop3"),
        ({**loop("/srv/web/a.iso", 1), **mounted("/dev/loop3", "/mnt")}, "losetup -d /dev/loop3"),
        ({**loop("/srv/web/a.img"), **mounted("/dev/loop3", "/srv/web/a", parent=30)}, "-d /dev/loop3"),
        (mounted("/dev/mapper/web--vg-snapshot", "/backup", "253:1"), "umount /backup"),
        (mounted("tmpfs", "/srv", "0:50"), "umount /srv"),
        (
            {"proc/self/mountinfo": f"{TABLE}40 22 0:9 / /o rw - overlay o lowerdir=/a:/srv/web/b\n"},
            "umount /o",
        ),
    ],
)
def test_swap_or_loop_device_blocking_unmount_is_reported_with_remedy(tmp_path, files, remedy):
    (found,) = obstacles(tmp_path, files)
    assert found.endswith(remedy)


@pytest.mark.parametrize(
    "files",
    [
        swap("/srv/web2/swap"),
        {**swap("/dev/dm-4"), "sys/block/dm-4/dm/name": "web--vg--2-swap"},
        loop("/srv/other.img"),
        {**loop("/srv/web/a.img", 1), **mounted("/dev/loop3", "/srv/web/a", parent=30)},
        mounted("tmpfs", "/srv/web/cache", "0:50", parent=30),
        mounted("/dev/mapper/web--vg-data", "/also", "253:0"),
    ],
)
def test_unrelated_mounts_and_those_that_stop_releases_do_not_block_unmount(tmp_path, files):
    assert obstacles(tmp_path, files) == []


@pytest.mark.parametrize(("shell", "command", "found"), [("/sys/block", "/", "/sys"), ("/", "/sys", "")])
def test_only_parent_process_of_command_is_treated_as_user_shell_blocking_unmount(shell, command, found):
    code = (
        f"import os; from opensvc_hb.linux.tracking.busy import *; os.chdir({command!r}); "
        "print(shell_in([Holding(HoldingKind.MOUNT_POINT, '/sys')]))"
    )
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    argv = ["sh", "-c", '"$@"; :', "sh", sys.executable, "-c", code]
    result = subprocess.run(
        argv, cwd=shell, env=environment, capture_output=True, text=True, check=True
    ).stdout
    assert result.strip() == found


@pytest.mark.parametrize(("by_daemon", "is_terminal"), [(False, True), (True, False), (True, True)])
def test_user_shell_in_mount_point_is_not_killed_without_warning(
    tmp_path, monkeypatch, capsys, by_daemon, is_terminal
):
    waited = []
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(before_stop, "shell_in", lambda _holdings: "/srv/web")
    monkeypatch.setattr(before_stop.time, "sleep", waited.append)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: is_terminal)
    if by_daemon and is_terminal:
        before_stop.check_stop(Root(tmp_path), [], by_daemon)
        assert waited == [before_stop.SHELL_WARNING_S]
        assert "press Ctrl-C within 10 s" in capsys.readouterr().err
    else:
        with pytest.raises(Refused, match="nothing was stopped: your shell stands in /srv/web"):
            before_stop.check_stop(Root(tmp_path), [], by_daemon)


def test_node_leave_is_refused_if_service_start_on_other_node_would_fail(tmp_path, monkeypatch):
    """The daemon ends with the leave, so the service could not come back."""
    errors = [("db", "n2", "another service"), ("web", "n2", "a start on n2 would fail")]
    monkeypatch.setattr(before_stop, "compare_nodes", lambda _root: {"errors": errors})
    monkeypatch.setattr(before_stop.NodeAdapter, "stop_obstacles", lambda *_: [])
    monkeypatch.setattr(before_stop.NodeAdapter, "holdings", lambda *_: [])
    with pytest.raises(Refused, match=r"stopped: web: a start on n2 would fail$"):
        before_stop.check_stop(Root(tmp_path), ["web"], by_daemon=True, obstacles=True)


@pytest.mark.parametrize(("runs", "answers", "count"), [(True, False, 1), (True, True, 0), (False, False, 0)])
def test_silent_systemd_is_an_obstacle_for_a_unit_that_runs(tmp_path, monkeypatch, runs, answers, count):
    def systemctl(argv, _limit_s):
        if not answers:
            raise TimedOutError("systemctl did not end")
        return CommandResult(argv, 0, "ActiveState=active", "")

    monkeypatch.setattr(busy.unit_groups, "processes_of", lambda _unit: runs)
    holdings = [Holding(HoldingKind.UNIT, "web.service")]
    assert len(busy.systemd_obstacles(holdings, systemctl, str(tmp_path), 0.0)) == count


def test_one_answer_of_systemd_serves_the_stops_of_a_second(tmp_path, monkeypatch):
    times = []

    def systemctl(argv, _limit_s):
        times.append(busy.boottime())
        return CommandResult(argv, 0, "ActiveState=active", "")

    monkeypatch.setattr(busy.unit_groups, "processes_of", lambda _unit: True)
    for now in (10.0, 10.9, 11.1):
        monkeypatch.setattr(busy, "boottime", lambda now=now: now)
        busy.systemd_obstacles([Holding(HoldingKind.UNIT, "web.service")], systemctl, str(tmp_path), 0.0)
    assert times == [10.0, 11.1]
