"""A disk's content decides whether a first write to it would damage data."""

import mmap
import shutil
import subprocess

import pytest

from opensvc_hb.core.model.config import LinkType
from opensvc_hb.core.model.states import State
from opensvc_hb.links.disk.content_check import foreign_data_at
from opensvc_hb.links.openha.packet import OpenHaPacket, encode, encode_slot
from opensvc_hb.links.wire.keyring import generate
from opensvc_hb.links.wire.sectors import Extent
from opensvc_hb.links.wire.slot_format import SLOT_BLOCKS
from tests.links_builders import KEYRING, NODES, make_link, make_slot

SERVICES = tuple((f"svc{n}", State.STARTED) for n in range(100))
OURS = make_slot(make_link(type=LinkType.DIO))
OTHERS = make_slot(make_link(type=LinkType.DIO), keyring=generate())
OPENHA = {node: encode_slot(encode(OpenHaPacket(node, SERVICES, 1795348080, 111))) for node in NODES}
IDLE = encode_slot(encode(OpenHaPacket(NODES[0], (), 1795348080, 111, up=0, is_cleared=False)))
EXT = bytes(1080) + b"\x53\xef" + bytes(100)


def disk(*parts, size=4 << 20):
    """A disk on which these were written, one after the other: offset in blocks, bytes."""
    data = mmap.mmap(-1, size)  # takes no memory where it is empty; a large process forks slowly
    for offset, content in parts:
        data[offset * 512 : offset * 512 + len(content)] = content
    return data


def look(data, offset, *others):
    """What is in the way of a slot, beside which others have theirs."""
    place, *beside = (Extent(start, start + SLOT_BLOCKS) for start in (offset, *others))
    return foreign_data_at(
        lambda part: data[part.start * 512 : part.end * 512], place, beside, NODES[0], KEYRING.cluster_tag
    )


@pytest.mark.parametrize(
    ("data", "offset"),
    [
        (disk(), 0),
        (disk(), 5000),
        (disk((0, OURS)), 0),
        (disk((0, OURS)), 16),
        (disk((0, OURS[:512])), 0),
        (disk((16, OURS), (0, EXT)), 16),
        (disk((16, OURS), (0, EXT)), 32),
        (disk((3000, OURS), (0, EXT)), 3000),
        (disk((0, OTHERS), (16, OTHERS)), 32),
        (disk((0, OPENHA[NODES[0]])), 0),
        (disk((0, IDLE)), 0),
        (disk((0, OPENHA[NODES[0]]), (19, OPENHA[NODES[1]])), 19),
        (disk((0, OPENHA[NODES[0]]), (10, OPENHA[NODES[1]])), 10),
        (disk((10, OPENHA[NODES[1]]), (0, OPENHA[NODES[0]])), 10),
        (disk((10, OPENHA[NODES[1]]), (0, OPENHA[NODES[0]]), (0, OURS)), 10),
        (disk((16, OPENHA[NODES[1]]), (0, OPENHA[NODES[0]]), (0, OURS)), 16),
    ],
    ids=[
        *("empty", "empty, far behind", "ours", "the other node's", "torn"),
        *("ours behind an old file system", "the other's there", "ours far behind one"),
        *(
            "beside other clusters",
            "OpenHA's",
            "OpenHA's without services",
            "OpenHA's second",
            "overlapping",
            "overlapped",
        ),
        *("the other node has moved on", "the same, other offsets"),
    ],
)
def test_disk_with_existing_heartbeat_data_is_written_without_confirmation(data, offset):
    assert look(data, offset) == ""


@pytest.mark.parametrize("offset", [0, 16, 5000])
@pytest.mark.parametrize(
    ("data", "what"),
    [
        (disk((0, EXT)), "an ext file system"),
        (disk((1, b"LABELONE")), "a volume group's disk (LVM)"),
        (disk((0, bytes(510) + b"\x55\xaa")), "a partition table"),
        (disk((100, b"hello")), "data of an unknown kind"),
    ],
)
def test_disk_with_non_heartbeat_content_counts_as_foreign_data(data, what, offset):
    """The slot itself may be empty, because a file system has such holes."""
    assert look(data, offset) == what


def test_former_heartbeat_disk_with_new_file_system_counts_as_foreign_data():
    data = disk((16, OURS), (0, EXT))
    assert look(data, 16, 32) == ""
    assert look(data, 16, 0) == "an ext file system"


def test_disk_heartbeat_of_another_cluster_is_not_overwritten():
    assert "another cluster" in look(disk((0, OTHERS)), 0)
    assert "another cluster" in look(disk((0, OTHERS)), 5)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "options", "what"),
    [("mkfs.ext4", ["-q", "-F"], "ext"), ("mkfs.xfs", ["-q"], "xfs"), ("mkswap", [], "swap")],
)
def test_disk_signatures_written_by_real_tools_are_recognised(tmp_path, program, options, what):
    if shutil.which(program) is None:
        pytest.fail(f"{program} is missing: make setup-slow")
    path = tmp_path / "disk"
    path.write_bytes(bytes(1))
    with open(path, "r+b") as file:
        file.truncate(512 << 20)
    subprocess.run([program, *options, path], check=True, stdout=subprocess.DEVNULL)
    with open(path, "rb") as file:
        data = file.read(8 << 20)
    for offset in (0, 10, 16, 19, 29, 100, 140, 2048, 10000):
        assert what in look(data, offset), offset
