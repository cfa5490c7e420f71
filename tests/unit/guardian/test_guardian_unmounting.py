"""Which mounts does the guardian unmount?"""

from opensvc_hb.guardian import unmounting
from opensvc_hb.guardian.unmounting import Unmounting
from opensvc_hb.linux.storage.mounts import parse_mountinfo

MOUNTS = parse_mountinfo(
    "20 1 8:1 / / rw - ext4 /dev/sda1 rw\n"
    "21 20 0:4 / /proc rw - proc proc rw\n"
    "22 20 0:5 / /run rw - tmpfs tmpfs rw\n"
    "23 20 8:16 / /srv/web rw - ext4 /dev/sdb rw\n"
)


def test_mounts_of_the_node_stay_although_a_service_declares_them(monkeypatch):
    unmounted = []
    monkeypatch.setattr(unmounting, "read_mounts", lambda: MOUNTS)
    monkeypatch.setattr(Unmounting, "_unmount", lambda _self, mount, _table: unmounted.append(mount))
    declared = [mount.mount_point for mount in MOUNTS]
    assert Unmounting(declared, frozenset(), lambda: True, print).unmount_all(with_force=False) == []
    assert [mount.mount_point for mount in unmounted] == ["/srv/web"]
