"""A disk that holds something else than heartbeats: `hbmgr check` names it, `hbmgr clear-disk` makes room."""

import tempfile
from pathlib import Path

import pytest

from opensvc_hb.admin.cluster.heartbeat_disks import disk_obstacles
from opensvc_hb.admin.errors import Refused
from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.core.model.config import LinkType
from opensvc_hb.daemon.configuration.files import read_cluster_files
from opensvc_hb.errors import ConfigurationError, ExitCode
from opensvc_hb.links.wire import keyring
from opensvc_hb.node.paths import Root
from tests.links_builders import make_link, make_slot

EXT_AT, EXT = 1080, b"\x53\xef"
OTHERS_AT = 100 * 512


@pytest.fixture
def disk():
    """An image file where there is direct I/O."""
    with tempfile.TemporaryDirectory(prefix="disks-", dir="/var/tmp") as directory:
        path = Path(directory) / "hb.img"
        path.write_bytes(bytes(1 << 20))
        yield path


@pytest.fixture
def root(tmp_path, disk, monkeypatch):
    """The files of n1, whose beats go to the disk."""
    place = Root(tmp_path)
    place.hb.mkdir(parents=True)
    (place.hb / "nodes").write_text("n1\nn2\n")
    lines = [f"{node} dio {disk} {offset} 10\n" for node, offset in (("n1", 0), ("n2", 16))]
    (place.hb / "monitor").write_text("".join(lines))
    keyring.write(place.hb / "key", keyring.generate())
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    monkeypatch.setenv("OSVC_NODENAME", "n1")
    return place


def obstacles(root):
    """What `hbmgr check` says of this node's disks."""
    return disk_obstacles(root, read_cluster_files(root, "n1", check_host=False), "n1")


def put(disk, at, content):
    """Write something there."""
    with open(disk, "r+b") as file:
        file.seek(at)
        file.write(content)


@pytest.mark.slow
def test_non_empty_heartbeat_disk_is_reported_and_cleared_only_on_request(root, disk, capsys):
    assert obstacles(root) == []
    others = make_slot(make_link(type=LinkType.DIO))
    put(disk, EXT_AT, EXT)
    put(disk, OTHERS_AT, others)
    before = disk.read_bytes()
    [found] = obstacles(root)
    assert found.startswith(f"{root.hb}/monitor:1: device: {disk} holds an ext file system")
    assert f"hbmgr clear-disk {disk}" in found
    with pytest.raises(Refused, match="file system: nothing was cleared; if that may be lost: --force"):
        run(["clear-disk", str(disk)])
    assert disk.read_bytes() == before
    assert run(["clear-disk", str(disk), "--force"]) is ExitCode.DONE
    assert disk.read_bytes() == bytes(OTHERS_AT) + others + bytes((1 << 20) - OTHERS_AT - len(others))
    assert obstacles(root) == []
    run(["clear-disk", str(disk)])
    assert "nothing was cleared" in capsys.readouterr().out


def test_only_configured_heartbeat_disk_can_be_cleared(root, tmp_path):
    """A mistyped name may be anybody's disk."""
    other = tmp_path / "other"
    other.write_bytes(b"data")
    with pytest.raises(ConfigurationError, match=f"no line has the disk {other}"):
        run(["clear-disk", str(other), "--force"])
    with pytest.raises(Refused, match="does not exist"):
        run(["clear-disk", "/dev/nosuch", "--force"])
    assert other.read_bytes() == b"data"
