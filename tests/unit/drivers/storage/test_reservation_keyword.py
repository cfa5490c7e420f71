"""`scsireserv = true`: the protection that it asks for is given, or nothing starts."""

import pytest

from opensvc_hb.agent.resource import ActionError, CommandResult
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.errors import ConfigurationErrors
from opensvc_hb.node.paths import Root
from tests.unit.disk_of_two_nodes import Node, SharedDisk
from tests.unit.driver_loader import Recorder, context, converted, driver

UUID = "3aaa0122:29827cfa:5331ad66:ca767371"
EXAMINED = f"""\
ARRAY /dev/md/other level=raid1 metadata=1.2 num-devices=1 UUID=00000000:29827cfa:5331ad66:ca767371
   devices=/dev/sdz
ARRAY /dev/md/web  level=raid1 metadata=1.2 num-devices=2 UUID={UUID.upper()} name=n1:web
   devices=/dev/sdc,/dev/sdb1
"""


def test_array_member_disks_are_reserved_before_assembly(tmp_path):
    def answer(argv, _timeout_s):
        out = EXAMINED if argv[0] == "mdadm" else '{"report": [{"pv": []}]}'
        return CommandResult(tuple(argv), 0, out, "")

    made = []
    driver_context = context(tmp_path, Recorder(), service_resources=lambda: tuple(made), run=answer)
    array, group, mount = (driver(name) for name in ("disk.md", "disk.vg", "fs.ext4"))
    made.append(array("disk#1", converted(array, type="md", uuid=UUID), driver_context))
    made[0].dev_path = tmp_path
    made.append(group("vg#1", converted(group, vgname="vgweb"), driver_context))
    made.append(
        mount("fs#1", converted(mount, type="ext4", dev="/dev/vgweb/lv", mnt="/srv/x"), driver_context)
    )
    assert [one.reservable_disks() for one in made] == [("/dev/sdc", "/dev/sdb1")] * 3


def test_disk_appearing_after_reservation_step_is_reserved_before_use(tmp_path):
    """As one to which a trigger logs in. An action that left out the reservation does not use the disk."""
    disk = SharedDisk(tmp_path)
    reservation, group = Node(disk, "n1").resources(cluster=True)
    seen, group.reservable_disks = group.reservable_disks, lambda: ()
    reservation.start()
    assert (disk.keys, reservation.activated) == ([], None), "a rollback gives back what is taken later"
    group.reservable_disks = seen
    group.start()
    assert disk.keys == [reservation.key]
    group.stop()
    reservation.stop()

    with pytest.raises(ActionError, match="not started without its reservation"):
        Node(disk, "n1").resources(cluster=True)[1].start()


@pytest.mark.parametrize(
    ("section", "message"),
    [
        (
            "[vg#1]\nvgname = data\nscsireserve = true",
            "vg#1.scsireserve: no disk would be reserved by this: write scsireserv",
        ),
        ("[app#1]\nscript = /bin/true\nscsireserv = true", "remove it"),
        ("[app#1]\nscript = /bin/true\nscsireserv = false", ""),
    ],
)
def test_reservation_keyword_on_unsupported_resource_is_an_error(tmp_path, section, message):
    root = Root(tmp_path)
    root.etc.mkdir(parents=True)
    (root.etc / "web.env").write_text(f"[DEFAULT]\nservice_type = PRD\nnodes = n1 n2\n\n{section}\n")
    if not message:
        Loader(root, "n1").service("web")
        return
    with pytest.raises(ConfigurationErrors, match=message):
        Loader(root, "n1").service("web")
