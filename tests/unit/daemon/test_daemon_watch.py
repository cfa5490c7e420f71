"""The daemon's watch over its configuration directory."""

import queue
import select
import shutil
import threading

import pytest

from opensvc_hb.daemon.watchers import inotify as watch_module
from opensvc_hb.daemon.watchers.drop_ins import drop_in_watch
from opensvc_hb.daemon.watchers.inotify import DirectoryWatch, directory_state
from opensvc_hb.linux.managers.unit_drop_ins import DiskBlock, DropIns
from opensvc_hb.linux.wakeup import poll_one
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root
from tests.unit.fake_systemd import FakeSystemd
from tests.waiting import LIMIT_S, wait_for


def test_watch_of_names_is_woken_by_a_new_file_but_not_by_a_write(tmp_path):
    (tmp_path / "hb.run-time").touch()
    watch = DirectoryWatch((tmp_path,), lambda: None, sees_writes=False)
    watch.step()
    (tmp_path / "hb.run-time").write_text("10")
    assert not poll_one(watch._inotify_fd, select.POLLIN, 0)
    (tmp_path / "FROZEN").touch()
    assert poll_one(watch._inotify_fd, select.POLLIN, 0)
    watch.finish()


def test_change_whose_handling_fails_is_reported_again(tmp_path):
    calls = []

    def fail_once():
        calls.append("change")
        if len(calls) == 1:
            raise RuntimeError("unforeseen")

    watch = DirectoryWatch((tmp_path,), fail_once, (tmp_path / "svc1").mkdir)
    watch.start()
    wait_for(lambda: len(calls) == 2, "the second call")
    watch.close()


def test_config_change_made_before_watch_started_is_detected(tmp_path):
    root = Root(tmp_path)
    root.etc.mkdir(parents=True)
    before = directory_state(root)
    (root.etc / "svc1.env").write_text("[DEFAULT]")
    found = queue.SimpleQueue()
    watch = DirectoryWatch((root.etc,), lambda: None, lambda: found.put(directory_state(root) != before))
    watch.start()
    assert found.get(timeout=LIMIT_S)
    watch.close()
    now = directory_state(root)
    assert now == directory_state(root)
    (root.etc / "svc1.env").write_text("[DEFAULT]\nnodes = n1")
    assert directory_state(root) != now
    assert directory_state(Root(tmp_path / "nowhere")) == frozenset()


def test_namespace_directory_created_later_is_watched(tmp_path):
    """Agent 2.1 makes its directory with the first service."""
    root, changes = Root(tmp_path), queue.SimpleQueue()
    root.etc.mkdir(parents=True)
    tell = lambda: changes.put(directory_state(root))  # noqa: E731
    watch = DirectoryWatch((root.etc,), tell, tell, root.namespace_folders)
    watch.start()
    changes.get(timeout=LIMIT_S)
    (root.etc / "namespaces/test/svc").mkdir(parents=True)
    changes.get(timeout=LIMIT_S)
    (root.etc / "namespaces/test/svc/web.conf").write_text("[DEFAULT]")
    assert f"{root.service_stem('web@test')}.conf" in {path for path, *_ in changes.get(timeout=LIMIT_S)}
    watch.close()


def test_a_directory_that_cannot_be_watched_is_a_failure_until_it_can(tmp_path, monkeypatch):
    """The kernel limits the number of watches. A directory that is gone needs none."""
    monkeypatch.setattr(watch_module, "_MASK", 0)  # the kernel refuses that, too
    begun = threading.Event()
    watch = DirectoryWatch((), lambda: None, begun.set, lambda: (tmp_path / "gone", tmp_path))
    watch.start()
    assert begun.wait(LIMIT_S)
    assert (
        wait_for(lambda: watch.health.failure.reason, "it fails") == f"inotify: {tmp_path}: Invalid argument"
    )
    monkeypatch.undo()
    wait_for(lambda: watch.health.failure.since is None, "it recovers")
    watch.close()


@pytest.mark.parametrize("removed", ["the file", "its folder", "that of a mount", "none, but fstab is new"])
def test_removed_drop_in_is_noticed_at_once(tmp_path, removed):
    """Without it anybody could start the unit. The change of another unit causes no reload."""
    unit = Holding(HoldingKind.UNIT, "web.service")
    folder = tmp_path / "etc/systemd/system"
    drop_ins = DropIns("/run/opensvc", FakeSystemd(tmp_path, {}).run, folder)
    drop_ins.sync({unit: "web"}, bool, blocks=[DiskBlock("srv.mount", "web", "")])
    restored = threading.Event()
    ready = threading.Event()
    watch = drop_in_watch(tmp_path, lambda: {"web": [unit]}, restored.set)
    (folder / "cron.service.d").mkdir()
    watch.on_change()
    assert not restored.is_set()
    watch.on_ready = ready.set
    watch.start()
    assert ready.wait(LIMIT_S)
    if removed == "the file":
        drop_ins.path_of(unit.name).unlink()
    elif removed == "that of a mount":
        drop_ins.path_of("srv.mount").unlink()
    elif removed == "none, but fstab is new":
        (tmp_path / "etc/fstab").write_text("/dev/sdc /srv ext4 noauto 0 2\n")
    else:
        shutil.rmtree(drop_ins.path_of(unit.name).parent)
    assert restored.wait(LIMIT_S)
    watch.close()
