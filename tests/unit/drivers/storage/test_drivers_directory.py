"""A directory that a service needs, made with the system's own tools."""

import os
import stat

import pytest

from opensvc_hb.agent.resource import ActionError, Status
from opensvc_hb.agent.run_tool import run
from tests.unit.driver_loader import Recorder, checked, context, converted, driver


@pytest.fixture
def made(tmp_path):
    """Make the resource of a section; each has its lines in `recorder`."""

    def make(**written):
        recorder = Recorder()
        kind = driver("fs.directory")
        resource = kind(
            "fs#1", converted(kind, type="directory", **written), context(tmp_path, recorder, run=run)
        )
        return resource, recorder

    return make


def test_start_creates_directory_and_stop_leaves_it(made, tmp_path):
    path = tmp_path / "a/b"
    resource, recorder = made(path=f"{path}/", user=str(os.getuid()), group=str(os.getgid()), perm="1750")
    assert resource.status() is Status.DOWN
    resource.start()
    assert stat.S_IMODE(path.stat().st_mode) == 0o1750
    assert resource.status() is Status.NA
    assert f"create directory {path}" in recorder.texts()
    count = len(recorder.lines)
    resource.start()
    assert len(recorder.lines) == count
    resource.stop()
    assert path.is_dir()
    assert resource.held() == ()


def test_wrong_mode_or_owner_is_reported_and_fixed_by_start(made, tmp_path):
    path = tmp_path / "a"
    path.mkdir(mode=0o700)
    path.chmod(0o700)
    resource, _ = made(path=str(path), perm="755")
    assert resource.status() is Status.WARN
    assert resource.messages == ["perm should be 755 but is 700"]
    resource.start()
    resource.messages.clear()
    assert resource.status() is Status.NA


def test_start_clears_inherited_setgid_bit_of_directory(made, tmp_path):
    """With a mode of three or four digits, chmod keeps the setgid bit of a directory."""
    path = tmp_path / "a"
    path.mkdir()
    path.chmod(0o2755)
    made(path=str(path), perm="755")[0].start()
    assert stat.S_IMODE(path.stat().st_mode) == 0o755


def test_invalid_path_owner_or_mode_is_refused(made, tmp_path):
    (tmp_path / "a").write_text("")
    resource, _ = made(path=str(tmp_path / "a"), user="no-such-user")
    with pytest.raises(ActionError, match="is no directory"):
        resource.start()
    (concern,) = checked(resource)
    assert (
        concern == "there is no user no-such-user on this node: useradd --no-user-group --system no-such-user"
    )
    assert concern.prevents
    for wrong in ({"perm": "rwx"}, {"perm": "788"}, {"user": "a b"}):
        with pytest.raises(ValueError, match="'"):
            made(path="/srv/a", **wrong)
