"""The proof that a replica is free searches the processes unless DRBD itself rules a writer out."""

import pytest

from opensvc_hb.linux.storage import device_use
from opensvc_hb.linux.storage.drbd_devices import is_secondary
from opensvc_hb.linux.storage.mount_users import Holder

PROC_DRBD = """\
version: 8.4.11 (api:1/proto:86-101)
 1: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
11: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate C r-----
"""


@pytest.mark.parametrize(
    ("number", "is_searched"), [("147:11", False), ("147:1", True), ("147:2", True), ("8:11", True)]
)
def test_only_a_secondary_replica_is_not_searched_for_writers(tmp_path, monkeypatch, number, is_searched):
    (tmp_path / "drbd").write_text(PROC_DRBD)
    monkeypatch.setattr(device_use, "find_holders", lambda *_: [Holder(7, "dd", True)])
    monkeypatch.setattr(device_use.DeviceProbe, "devices_of", lambda _probe, path: {number: path})
    probe = device_use.DeviceProbe(lambda _path: False, tmp_path, tmp_path)
    assert bool(probe.uses("/dev/disk")) == is_searched


@pytest.mark.parametrize(("role", "is_known"), [("Secondary/Primary", True), ("Primary/Secondary", False)])
def test_role_of_drbd_9_is_read_from_debugfs(tmp_path, role, is_known):
    (tmp_path / "module/drbd").mkdir(parents=True)
    (tmp_path / "module/drbd/version").write_text("9.3.3\n")
    assert not is_secondary("147:0", tmp_path, tmp_path)
    folder = tmp_path / "kernel/debug/drbd/resources/web/connections/n2/0"
    folder.mkdir(parents=True)
    (folder / "proc_drbd").write_text(f" 0: cs:Established ro:{role} ds:UpToDate/UpToDate C r-----\n")
    assert is_secondary("147:0", tmp_path, tmp_path) is is_known
