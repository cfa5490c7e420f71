"""The check of the monitor file against a machine: described machines, and the real one."""

import os

import pytest

from opensvc_hb.core.model.config import LinkType, Protocol
from opensvc_hb.links.host_check import (
    DeviceFacts,
    MachineFacts,
    check_machine,
    device_facts,
    stable_device_path,
    write_veto_reason,
)
from tests.links_builders import NODES, make_link

INTERFACES = {"lo": ("127.0.0.1", "::1"), "eth0": ("10.0.0.1", "fe80::1"), "eth9": ()}


def a_disk(**changes):
    """A disk of one megabyte."""
    values = {"identity": "block 8:0", "is_image": False, "size_bytes": 1 << 20, "sector_bytes": 512}
    return DeviceFacts(**{**values, **changes})


def check(*links, node=NODES[0], devices=None):
    """Check links on a described machine; return (errors, notes) as texts."""
    found = devices or {}
    machine = MachineFacts(INTERFACES, lambda path: found.get(path, "does not exist"))
    errors, notes = check_machine(links, node, "etc/monitor", machine)
    return [str(error) for error in errors], list(notes)


def slot(device="/dev/hb", offset=0, **changes):
    """A dio line."""
    return make_link(type=LinkType.DIO, device=device, address=str(offset), port=0, **changes)


def test_error_about_unknown_interface_lists_existing_interfaces():
    assert check(make_link(device="eht1", line=7))[0] == [
        "etc/monitor:7: interface: 'eht1' does not exist on deb1.opensvc.com (have eth0, eth9, lo)"
    ]


def test_interface_without_an_address_is_refused():
    assert check(make_link(device="eth9"))[0] == [
        "etc/monitor:1: interface: eth9 has no IPv4 address on deb1.opensvc.com"
    ]


def test_unicast_sender_does_not_need_interface_of_receiver():
    link = make_link(type=LinkType.UNICAST, device="ens5", address="10.0.0.2")
    assert check(link) == ([], [])
    errors, _ = check(link, node=NODES[1])
    assert errors == [
        "etc/monitor:1: interface: 'ens5' does not exist on deb2.opensvc.com (have eth0, eth9, lo)"
    ]


def test_unicast_address_missing_on_receiver_gives_note():
    link = make_link(type=LinkType.UNICAST, device="eth0", address="10.0.0.7")
    assert check(link, node=NODES[1]) == (
        [],
        [
            "etc/monitor:1: address: 10.0.0.7 is not an address of eth0 here (it has 10.0.0.1): "
            "deb2.opensvc.com will not hear deb1.opensvc.com on this link"
        ],
    )
    on_loopback = make_link(type=LinkType.UNICAST, device="lo", address="127.0.0.2")
    assert check(on_loopback, node=NODES[1]) == ([], [])


@pytest.mark.parametrize(
    ("facts", "offset", "expected"),
    [
        ("does not exist", 0, "device: /dev/hb does not exist"),
        (a_disk(size_bytes=10240), 11, "offset: 11 lies beyond the end of /dev/hb: offsets 0 to 10 fit"),
        (
            a_disk(size_bytes=512),
            0,
            "offset: 0 lies beyond the end of /dev/hb: not even one heartbeat area fits",
        ),
        (
            a_disk(in_use_by="mounted on /srv"),
            0,
            "device: /dev/hb is mounted on /srv: a link needs a device of its own",
        ),
    ],
)
def test_device_that_cannot_hold_heartbeat_slot_is_refused(facts, offset, expected):
    assert check(slot(offset=offset), devices={"/dev/hb": facts})[0] == [f"etc/monitor:1: {expected}"]


@pytest.mark.parametrize(
    ("sector_bytes", "offsets", "advice"),
    [
        (512, [0, 10, 20], {}),
        (4096, [0, 16, 32], {}),
        (4096, [3, 20], {}),
        (4096, [10, 0], {2: (0, 10, 24)}),
        (4096, [0, 10, 20], {2: (10, 0, 16), 3: (20, 16, 32)}),
        (16384, [0, 16], {2: (16, 0, 32)}),
    ],
)
def test_slots_sharing_one_4k_sector_are_refused(sector_bytes, offsets, advice):
    """Two nodes that write one sector would undo each other's beats; all the advice together holds."""
    links = [slot(offset=offset, line=line) for line, offset in enumerate(offsets, start=1)]
    errors, notes = check(*links, devices={"/dev/hb": a_disk(sector_bytes=sector_bytes)})
    assert errors == [
        f"etc/monitor:{line}: offset: {offset} shares a sector of {sector_bytes} bytes with the heartbeat "
        f"area at {other}: the next offset that does not is {better}"
        for line, (offset, other, better) in advice.items()
    ]
    assert notes == []


def test_image_file_is_accepted_with_note():
    assert check(slot(), devices={"/dev/hb": a_disk(is_image=True)}) == (
        [],
        ["etc/monitor:1: device: /dev/hb is an image file"],
    )


def test_slot_overlap_is_detected_across_different_names_of_one_device():
    devices = {"/dev/hb": a_disk(), "/dev/disk/by-id/hb": a_disk()}
    errors, _ = check(slot(), slot("/dev/disk/by-id/hb", 5, line=2), devices=devices)
    assert errors == [
        "etc/monitor:2: offset: 5 overlaps the heartbeat area of line 1 at 0 (/dev/hb is the same device): "
        "a heartbeat area takes 10 blocks of 512 bytes, so offsets are at least 10 apart"
    ]
    assert check(slot(), slot("/dev/disk/by-id/hb", 10, line=2), devices=devices) == ([], [])


def test_buffered_disk_slots_sharing_one_page_cache_page_give_note():
    links = [slot(offset=0), slot(offset=10, line=2)]
    buffered = [make_link(**{**vars(link), "type": LinkType.DISK}) for link in links]
    _, notes = check(*buffered, devices={"/dev/hb": a_disk()})
    assert notes == [
        "etc/monitor:2: offset: 10 shares a page with the heartbeat area of line 1, so that buffered "
        "writes of one may undo the other's for a moment: dio has no such trouble, nor have offsets that "
        "are multiples of 16"
    ]
    assert check(*links, devices={"/dev/hb": a_disk()}) == ([], [])


def test_device_probe_distinguishes_image_file_directory_and_character_device(tmp_path):
    image = tmp_path / "image"
    image.write_bytes(bytes(8192))
    (tmp_path / "other-name").symlink_to(image)
    facts = device_facts(str(image))
    assert (facts.is_image, facts.size_bytes) == (True, 8192)
    assert device_facts(str(tmp_path / "other-name")) == facts
    assert device_facts(str(tmp_path / "none")) == "does not exist"
    assert device_facts(str(tmp_path)) == "is neither a block device nor an image file"
    assert device_facts("/dev/null") == "is neither a block device nor an image file"


def test_unstable_device_name_gives_note_suggesting_persistent_name(tmp_path):
    devices = {"/dev/sdb": a_disk(stable_name="/dev/disk/by-id/wwn-0x5"), "/dev/hb": a_disk()}
    assert check(slot("/dev/sdb", line=3), slot(offset=16), devices=devices) == (
        [],
        [
            "etc/monitor:3: device: /dev/sdb may be another disk after a boot, "
            "/dev/disk/by-id/wwn-0x5 is always this one"
        ],
    )
    null, zero = (os.stat(f"/dev/{name}").st_rdev for name in ("null", "zero"))
    folder = tmp_path / "by-id"
    folder.mkdir()
    for name, target in (("ata-disk", "null"), ("wwn-0x5", "null"), ("aaa", "zero")):
        (folder / name).symlink_to(f"/dev/{target}")
    (folder / "gone").symlink_to("/dev/nosuch")
    folders = (tmp_path / "mapper", folder)
    for name in ("/dev/sdb", "/dev/sda1", "/dev/vdb", "/dev/nvme0n1", "/dev/nvme0n1p2", "/dev/dm-3"):
        assert stable_device_path(name, null, folders) == str(folder / "wwn-0x5")
    assert stable_device_path("/dev/sdb", zero, folders) == str(folder / "aaa")
    for name in ("/dev/mapper/hb", "/dev/disk/by-id/sdb", "/dev/vg/lv", "/srv/sdb"):
        assert stable_device_path(name, null, folders) == ""


def test_link_check_inspects_real_machine_when_no_fake_is_given():
    links = [make_link(device="lo"), make_link(device="no-such-if", line=2)]
    errors, notes = check_machine(links, NODES[0])
    assert [(error.line, error.where) for error in errors] == [(2, "interface")]
    assert "lo" in str(errors[0])
    assert notes == ()


def test_missing_device_gives_note_and_unusable_device_gives_error():
    lines = [
        make_link(device="eth9", line=1),
        make_link(device="eth5", line=2),
        slot(line=3),
        slot("/dev/folder", 16, line=4),
    ]
    machine = MachineFacts(
        INTERFACES, {"/dev/hb": "does not exist", "/dev/folder": device_facts("/dev")}.__getitem__
    )
    errors, notes = check_machine(lines, NODES[0], "etc/monitor", machine, may_be_late=lambda _link: True)
    assert [error.line for error in errors] == [4]
    assert [note.partition(": ")[0] for note in notes] == [f"etc/monitor:{line}" for line in (1, 2, 3)]
    assert all(note.endswith("the link is DOWN until that is fixed") for note in notes)
    errors, _ = check_machine(
        lines, NODES[0], "etc/monitor", machine, may_be_late=lambda link: link.line == 1
    )
    assert [error.line for error in errors] == [2, 3, 4]


def test_late_appearing_disk_is_validated_before_first_write(tmp_path):
    disk, again = tmp_path / "disk", tmp_path / "again"
    links = [slot(str(disk), 0, line=1), slot(str(again), 5, line=2)]
    messages = [write_veto_reason(link, links, NODES[0], Protocol.NATIVE) for link in links]
    assert messages == ["", ""]
    disk.write_bytes(bytes(1 << 20))
    again.symlink_to(disk)
    messages = [write_veto_reason(link, links, NODES[0], Protocol.NATIVE) for link in links]
    assert messages[0] == ""
    assert "overlaps the heartbeat area of line 1" in messages[1]


def test_unicast_link_to_third_node_needs_no_local_interface():
    ways = [(NODES[0], "eth0", "10.0.0.2"), ("n2", "ens3", "10.0.0.3"), ("n3", "eth0", "10.0.0.1")]
    lines = [make_link(node=node, type=LinkType.UNICAST, device=dev, address=to) for node, dev, to in ways]
    to_here = make_link(node="n2", type=LinkType.UNICAST, device="eth0", address="10.0.0.1", port=5011)
    assert check(*lines, to_here) == ([], [])
    assert "'ens3' does not exist" in check(*lines)[0][0]
