"""The timeout that `setup` proposes for a heartbeat disk that the network carries."""

import pytest

from opensvc_hb.admin.cluster import timeout
from opensvc_hb.admin.cluster.files import WantedCluster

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
