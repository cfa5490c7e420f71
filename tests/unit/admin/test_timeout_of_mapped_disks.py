"""`setup` proposes the longer timeout for each device that is made of iSCSI disks."""

import pytest

from opensvc_hb.admin.cluster import timeout
from opensvc_hb.admin.cluster.files import WantedCluster
from tests.unit.recorded_sysfs import RecordedSysfs


@pytest.mark.parametrize(
    ("name", "timeout_s"), [("mpathc", 15), ("mpathc-part1", 15), ("data-a", 15), ("mpatha", 5)]
)
def test_device_on_an_iscsi_path_gets_the_longer_timeout(tmp_path, monkeypatch, name, timeout_s):
    monkeypatch.setattr(timeout, "disk_at", RecordedSysfs(tmp_path, monkeypatch).disk)
    monkeypatch.setattr(timeout, "DISKS_BY_PATH", tmp_path)
    for lun, path in enumerate(("sda", "sdd")):
        (tmp_path / f"ip-192.0.2.3:3260-iscsi-iqn.2020-01.test:nas-lun-{lun}").symlink_to(path)
    cluster = WantedCluster("n1", "n2", ["eth0"], "/etc/opensvc/hb", disk=f"/dev/mapper/{name}")
    assert timeout.propose_timeout(cluster, [], pytest.fail, bool).timeout_s == timeout_s
