"""The DRBD driver, with answers in place of DRBD's tools."""

import pytest

from tests.unit.driver_loader import Recorder, context, converted, driver

DONE = (0, "", "")


def says(
    role="Secondary",
    connection="Connected",
    disk="UpToDate",
    peer="UpToDate",
    replication="Established",
    peer_role="Unknown",
    **more,
):
    """DRBD's answer about one resource; 8.4 has addresses in place of names, and both more words."""
    extra = "".join(f" {name.replace('_', '-')}:{value}" for name, value in more.items())
    ends = "local:ipv4:10.0.0.1:7789 peer:ipv4:10.0.0.2:7789"
    return (
        0,
        f"exists resource name:web role:{role} suspended:no write-ordering:flush\n"
        f"exists connection name:web {ends} connection:{connection} role:{peer_role} congested:no\n"
        f"exists device name:web volume:0 minor:0 disk:{disk} size:196508 read:0\n"
        f"exists peer-device name:web {ends} volume:0 replication:{replication} peer-disk:{peer}{extra}\n"
        "exists -\n",
        "",
    )


LOST = {"connection": "Connecting", "peer": "DUnknown", "replication": "Off"}


@pytest.fixture
def disk(tmp_path):
    """The resource, below a folder that has what the kernel and udev show of it."""
    kind = driver("disk.drbd")
    recorder = Recorder()
    made = kind("disk#1", converted(kind, type="drbd", res="web"), context(tmp_path, recorder))
    made.top, made.retry_s = f"{tmp_path}/", 0.0
    device = tmp_path / "sys/block/drbd0"
    device.mkdir(parents=True)
    (tmp_path / "dev/drbd/by-res/web").mkdir(parents=True)
    (tmp_path / "dev/drbd0").touch()
    (tmp_path / "dev/drbd/by-res/web/0").symlink_to("../../../drbd0")
    made.recorder = recorder

    def be(is_primary, answer=DONE):
        (device / "ro").write_text("0\n" if is_primary else "1\n")
        return answer

    made.be = be
    be(False)
    (tmp_path / "run/opensvc").mkdir(parents=True)
    (tmp_path / "run/opensvc/web.drbd").touch()
    return made
