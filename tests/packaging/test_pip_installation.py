"""`hbmgr install`, `uninstall` and `check` after an installation with pip, below a root directory."""

import contextlib
import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from opensvc_hb.core.model.states import State
from opensvc_hb.core.model.stored_state import Stored, StoredInstance
from opensvc_hb.daemon.store.store_file import Store
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.paths import Root
from tests import released

UNITS = "etc/systemd/system"
DAEMON_UNIT = f"{UNITS}/opensvc-hb.service"
RECORD = "usr/local/share/opensvc-hb/installed"


@pytest.fixture
def top(tmp_path):
    return tmp_path / "root"


def write(top, name, text=""):
    (top / name).parent.mkdir(parents=True, exist_ok=True)
    (top / name).write_text(text)


def files_of(top):
    """Return the content of each file, and the target of each link."""
    paths = (path for path in top.rglob("*") if path.is_symlink() or path.is_file())
    return {str(p.relative_to(top)): p.readlink() if p.is_symlink() else p.read_bytes() for p in paths}


def write_earlier_installation(top):
    old_unit = "[Service]\n"
    write(top, DAEMON_UNIT, old_unit)
    write(top, RECORD, f"{hashlib.sha256(old_unit.encode()).hexdigest()} {DAEMON_UNIT}")


def check(pip_hbmgr, top):
    """Return the errors and the warnings of `hbmgr check` as two texts."""
    write(top, "etc/opensvc/hb/nodes", "n1\nn2\n")
    document = json.loads(pip_hbmgr("check", "--format", "json").stdout)
    return "\n".join(document["errors"]), "\n".join(document["warnings"])


def test_install_can_be_repeated_and_uninstall_leaves_only_the_settings(pip_hbmgr, top):
    result = pip_hbmgr("install")
    assert (result.returncode, result.stderr) == (0, "")
    assert f"write {top / DAEMON_UNIT}\n" in result.stdout
    installed = files_of(top)
    assert [name for name in installed if not (top / name).exists()] == []
    assert b"ExecStart=/usr/local/bin/hbmgr daemon" in installed[DAEMON_UNIT]
    assert b"=-/usr/local/bin/allupservices " in installed[f"{UNITS}/opensvc-hb-sync.service"]
    assert os.access(top / "usr/local/share/doc/opensvc-hb/examples/launcher", os.X_OK)
    assert f"{UNITS}/multi-user.target.wants/opensvc-hb.service" in installed

    (top / UNITS / "timers.target.wants/opensvc-hb-sync.timer").unlink()
    before = files_of(top)
    assert json.loads(pip_hbmgr("install", "--format", "json").stdout)["changed"] is False
    assert files_of(top) == before

    write(top, f"{UNITS}/backup.timer.d/zz-opensvc-hb.conf", "[Unit]\n")
    result = pip_hbmgr("uninstall")
    assert result.returncode == 0
    assert "even if another node runs them: backup.timer." in result.stdout
    assert list(files_of(top)) == ["etc/opensvc/hb/hb.conf"]
    assert not (top / "usr/local/share/doc/opensvc-hb").exists()
    assert pip_hbmgr("uninstall").stdout == "nothing to do\n"


def test_check_reports_old_units_and_new_modules_until_install_has_run(pip_hbmgr, top):
    """If only modules have changed, the daemon still needs the restart by `hbmgr install`."""
    write_earlier_installation(top)
    assert "is out of date: hbmgr install" in check(pip_hbmgr, top)[0]
    pip_hbmgr("install")
    assert "hbmgr install" not in "".join(check(pip_hbmgr, top))
    write(top, RECORD, (top / RECORD).read_text().replace("# ", "# 0", 1))
    assert "the daemon may run the old program: hbmgr install" in check(pip_hbmgr, top)[0]


def test_check_reports_a_removed_unit_of_the_daemon(pip_hbmgr, top):
    """A warning advises to remove an edited unit; until `hbmgr install` no boot starts the daemon."""
    pip_hbmgr("install")
    (top / DAEMON_UNIT).unlink()
    assert "opensvc-hb.service is out of date: hbmgr install" in check(pip_hbmgr, top)[0]


@pytest.mark.nightly
def test_packages_installed_over_pip_are_reported_and_uninstall_leaves_only_them(pip_hbmgr, top):
    """The units in /etc and the commands in /usr/local would hide those of the packages."""
    pip_hbmgr("install")
    write(top, "usr/lib/systemd/system/opensvc-hb.service")
    assert "hbmgr uninstall" in check(pip_hbmgr, top)[0]
    assert pip_hbmgr("uninstall").returncode == 0
    assert not (top / DAEMON_UNIT).exists()
    assert (top / "usr/lib/systemd/system/opensvc-hb.service").exists()


def test_uninstall_refuses_while_a_service_runs_without_the_daemon(pip_hbmgr, top):
    """After a crash of the daemon, the drop-ins and the guardian still protect the services."""
    pip_hbmgr("install")
    started_flag.set_started(Root(top), "web")
    before = files_of(top)
    result = pip_hbmgr("uninstall")
    assert (result.returncode, files_of(top)) == (5, before)
    assert "nothing was removed: web may run here, without the daemon" in result.stderr
    started_flag.clear_started(Root(top), "web")
    assert pip_hbmgr("uninstall").returncode == 0


@pytest.mark.parametrize(("state", "status"), [(State.FROZEN_START, 0), (State.STARTED, 5)])
def test_uninstall_lets_only_a_frozen_service_run_on(pip_hbmgr, top, state, status):
    pip_hbmgr("install")
    started_flag.set_started(Root(top), "web")
    write(top, "etc/drbd.d/web.res", 'fence-peer "/usr/local/bin/hbmgr replica fence-peer";')
    Root(top).var.mkdir(parents=True, exist_ok=True)
    with contextlib.closing(Store.open(Root(top).var / "hb.store", 1)) as store:
        store.write(Stored(1, {"web": StoredInstance(state, 1, 1, 1)}))
    result = pip_hbmgr("uninstall")
    assert result.returncode == status
    assert ("DRBD will not write without the other node" in result.stdout + result.stderr) == (status == 0)


def test_changed_files_are_kept_and_missing_lines_of_a_unit_are_named(pip_hbmgr, top):
    shipped = (released.TOP / "conf.d/systemd/opensvc-hb.service").read_text()
    write(top, DAEMON_UNIT, shipped.replace("Wants=opensvc-handover.service", "Wants=mine.service"))
    write(top, "usr/local/bin/svcmon", "#!/bin/sh\n")
    (top / UNITS / "opensvc-hb-sync.timer").symlink_to("/dev/null")
    own_files = files_of(top)
    output = pip_hbmgr("install").stdout
    for name in own_files:
        assert f"{top / name} was changed here, and is kept" in output
    assert not (top / UNITS / "timers.target.wants").exists()
    errors, warnings = check(pip_hbmgr, top)
    assert "out of date" not in errors
    for text in (output, warnings):
        assert "opensvc-hb.service lacks Wants=opensvc-handover.service. " in text
    pip_hbmgr("uninstall")
    assert {name: data for name, data in files_of(top).items() if "opensvc/hb" not in name} == own_files


def test_failed_install_puts_the_previous_files_back(pip_hbmgr, top):
    """The units are written before the manual pages, whose folder cannot be made here."""
    write_earlier_installation(top)
    write(top, "usr/local/share/man", "a file in place of the folder")
    before = files_of(top)
    result = pip_hbmgr("install")
    assert result.returncode == 1
    assert f"{top}/usr/local/share/man" in result.stderr
    assert "all steps were undone" in result.stderr
    assert files_of(top) == before


@pytest.mark.parametrize("command", ["install", "uninstall"])
def test_commands_refuse_next_to_the_packages(pip_hbmgr, top, command):
    """Units in /etc would hide those of the packages."""
    write(top, "usr/lib/systemd/system/opensvc-hb.service")
    result = pip_hbmgr(command)
    assert (result.returncode, len(files_of(top))) == (5, 1)
    assert "the deb or the rpm is installed" in result.stderr


def test_install_refuses_in_a_clone(top):
    """The development environment has no current copy of the files."""
    argv = [sys.executable, "-m", "opensvc_hb.cli.hbmgr", "install"]
    environment = {**os.environ, "OSVC_ROOT": str(top)}
    result = subprocess.run(argv, cwd=released.TOP, env=environment, capture_output=True, check=False)
    assert (result.returncode, Path(top).exists()) == (5, False)
