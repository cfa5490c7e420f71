"""md RAID arrays: their state in the kernel, udev's names, and mdadm's output."""

import pytest

from opensvc_hb.agent.resource import ActionError, Holding, HoldingKind, Status
from opensvc_hb.linux.tracking.still_held import NodeHoldings
from tests.unit.driver_loader import Recorder, checked, context, converted, driver, module

UUID = "c9b9b3c4:00d1e2f3:0a1b2c3d:4e5f6071"
ASSEMBLE, STOP = f"mdadm --assemble /dev/md/c9b9b3c400d1e2f3 --uuid={UUID}", "mdadm --stop /dev/md127"
BUSY = (1, "", "mdadm: Cannot get exclusive access to /dev/md127: Perhaps a running process\n")
EXAMINE = "mdadm --examine --scan --verbose"
FOUND = f"""\
ARRAY /dev/md/other level=raid1 metadata=1.2 num-devices=1 UUID=00000000:00d1e2f3:0a1b2c3d:4e5f6071
   devices=/dev/sdz
ARRAY /dev/md/web  level=raid1 metadata=1.2 num-devices=2 UUID={UUID} name=n1:web
   devices=/dev/sdc,/dev/sdb1
"""


class Node:
    """A node that may have the array, and the resource that looks at it."""

    def __init__(self, tmp_path, transcript=(), cluster=False):
        self.folder = tmp_path / "sys/block/md127/md"
        self.link = tmp_path / f"dev/disk/by-id/md-uuid-{UUID}"
        self.link.parent.mkdir(parents=True)
        (tmp_path / "sys/block").mkdir(parents=True)
        self.recorder = Recorder(transcript)
        kind = driver("disk.md")
        options = converted(kind, type="md", uuid=UUID.upper(), devs="/dev/sdb /dev/sdc", level="raid1")
        self.resource = kind("disk#1", options, context(tmp_path, self.recorder, cluster=cluster))
        self.resource.sys_path, self.resource.dev_path = tmp_path / "sys", tmp_path / "dev"
        self.resource.configuration = (tmp_path / "mdadm.conf",)
        self.resource.retry_s = 0.0
        self.holdings = NodeHoldings(sys=str(tmp_path / "sys"), dev=str(tmp_path / "dev"))

    def assembled(self, state="read-auto", degraded=0):
        self.folder.mkdir(parents=True, exist_ok=True)
        (self.folder / "array_state").write_text(f"{state}\n")
        (self.folder / "degraded").write_text(f"{degraded}\n")
        self.link.symlink_to("../../md127")
        (self.link.parents[2] / "md127").touch()
        return (0, "", "mdadm: /dev/md127 has been started with 2 drives.\n")

    def ended(self):
        (self.folder / "array_state").write_text("clear\n")
        self.link.unlink()
        (self.link.parents[2] / "md127").unlink()
        return (0, "", "mdadm: stopped /dev/md127\n")


def test_array_is_assembled_and_stopped(tmp_path):
    node = Node(tmp_path)
    node.recorder.transcript = [(ASSEMBLE, node.assembled), (STOP, BUSY), (STOP, node.ended)]
    array = node.resource
    held = array.holds()
    assert held == (Holding(HoldingKind.ARRAY, UUID),)
    assert (array.status(), array.held(), node.holdings.still_held(held)) == (Status.DOWN, (), ())
    array.start()
    assert array.activated
    assert (tmp_path / "dev/md" / UUID).resolve() == tmp_path / "dev/md127"
    array.start()
    assert not array.activated
    assert (array.status(), array.held()) == (Status.UP, (f"array {UUID}",))
    assert node.holdings.still_held(held) == held
    array.stop()
    (tmp_path / "dev/md127").touch()  # another array has the number now
    assert not (tmp_path / "dev/md" / UUID).exists()
    array.stop()
    assert (array.held(), node.holdings.still_held(held)) == ((), ())


def test_takeover_assembles_an_array_again_that_the_spare_node_had_assembled(tmp_path):
    node = Node(tmp_path, cluster=True)
    node.assembled()
    node.recorder.transcript = [(STOP, BUSY), (STOP, node.ended), (ASSEMBLE, node.assembled)]
    node.resource.start()
    assert node.resource.activated
    assert node.resource.status() is Status.UP


@pytest.mark.parametrize("is_mounted", [False, True])
def test_start_keeps_an_array_that_is_in_use_and_warns_unless_it_is_mounted(
    tmp_path, monkeypatch, is_mounted
):
    monkeypatch.setattr(module("disk.md"), "is_claimed", lambda _path: is_mounted)
    node = Node(tmp_path, [] if is_mounted else [(STOP, BUSY)] * 5, cluster=True)
    node.assembled()
    node.resource.start()
    assert is_mounted or "mdadm cannot stop it: it is used as it is" in node.recorder.texts("WARNING")[-1]
    assert (node.resource.activated, node.resource.status()) == (False, Status.UP)


def test_array_that_cannot_be_stopped_counts_as_still_active(tmp_path):
    node = Node(tmp_path, [(STOP, BUSY)] * 5)
    node.assembled()
    with pytest.raises(ActionError, match="Cannot get exclusive access"):
        node.resource.stop()
    assert node.resource.held()


@pytest.mark.parametrize(
    ("state", "degraded", "status", "message"),
    [
        ("active", 1, Status.UP, "lacks 1 of its disks: see mdadm --detail /dev/md127"),
        ("inactive", 0, Status.WARN, "inactive: see mdadm --detail /dev/md127"),
    ],
)
def test_degraded_array_is_reported(tmp_path, state, degraded, status, message):
    node = Node(tmp_path)
    node.assembled(state, degraded)
    assert node.resource.status() is status
    assert node.resource.messages == [message]


@pytest.mark.parametrize(
    ("text", "is_reported"),
    [
        ("", True),
        ("AUTO -all\n", False),
        (f"AUTO -all\nARRAY /dev/md/data UUID={UUID}\n", True),
        (f"# ours\nARRAY <ignore> UUID={UUID}\n", False),
    ],
)
def test_array_that_boot_would_assemble_automatically_gives_warning(tmp_path, monkeypatch, text, is_reported):
    """Two nodes would write to the same disks, with nothing mounted."""
    monkeypatch.setattr(module("disk.md"), "is_installed", lambda _program: True)
    node = Node(tmp_path, [(EXAMINE, (0, FOUND, ""))])
    (tmp_path / "mdadm.conf").write_text(text)
    findings = checked(node.resource)
    assert [line.partition(",")[0] for line in findings] == (
        ["a boot assembles it on this node"] if is_reported else []
    )


def test_missing_array_disks_are_reported_before_takeover(tmp_path, monkeypatch):
    monkeypatch.setattr(module("disk.md"), "is_installed", lambda _program: True)
    node = Node(tmp_path, [(EXAMINE, (0, "", ""))])
    (tmp_path / "mdadm.conf").write_text("AUTO -all\n")
    (concern,) = checked(node.resource)
    assert concern.prevents
    assert concern == f"no disk here belongs to array {UUID}"
