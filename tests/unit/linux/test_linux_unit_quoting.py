"""systemd reads the same path that we write into a drop-in."""

import pytest

from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.process.bounded_io import CommandResult


@pytest.mark.parametrize(
    ("path", "word", "condition"),
    [
        ("/srv/50% off", '"/srv/50%% off"', "/srv/50%% off"),
        ('/srv/a"b', r'"/srv/a\"b"', '/srv/a"b'),
        (r"/srv/a\nb", r'"/srv/a\\nb"', r"/srv/a\nb"),
        ("/srv/a\\", r'"/srv/a\\"', r"/srv/a\/"),
        ("/srv/a ", '"/srv/a "', "/srv/a /"),
    ],
)
def test_drop_in_of_a_removed_service_quotes_its_mount_point(tmp_path, path, word, condition):
    """The two settings have different grammars."""
    drop_ins = DropIns("/run/opensvc", lambda argv, _limit_s: CommandResult(argv, 0, "", ""), tmp_path)
    drop_ins.require_mounts(["db.service"], [path])
    lines = drop_ins.mounts_path("db.service").read_text().splitlines()
    assert lines[-2:] == [f"RequiresMountsFor={word}", f"ConditionPathIsMountPoint={condition}"]
