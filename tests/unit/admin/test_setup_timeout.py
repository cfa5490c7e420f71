"""The timeout that `setup` proposes for a heartbeat disk that the network carries."""

import pytest

from opensvc_hb.admin.cluster import timeout
from opensvc_hb.admin.cluster.files import WantedCluster
from tests.unit.recorded_sysfs import RecordedSysfs

ISCSI = "ip-192.0.2.3:3260-iscsi-iqn.2020-01.test:nas-lun-0"
FIBRE_CHANNEL = "pci-0000:05:00.0-fc-0x500a0981891b8dc5-lun-0"


@pytest.mark.parametrize(
    ("path", "networks", "timeout_s"),
    [(ISCSI, ["eth0"], 15), (ISCSI, ["eth0", "eth1"], 5), (FIBRE_CHANNEL, ["eth0"], 5)],
)
def test_timeout_is_longer_if_one_network_carries_all(tmp_path, monkeypatch, path, networks, timeout_s):
    monkeypatch.setattr(timeout, "DISKS_BY_PATH", tmp_path)
    for name in (path, "wwn-1"):
        (tmp_path / name).symlink_to("sda")
    cluster = WantedCluster("n1", "n2", networks, "/etc/opensvc/hb", disk=str(tmp_path / "wwn-1"))
    assert timeout.propose_timeout(cluster, [], pytest.fail, bool).timeout_s == timeout_s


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
