"""A site's own drivers: the example is one that works as it is copied."""

import shutil
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.agent import drivers
from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.adapters.declare import declare
from opensvc_hb.agent.adapters.preflight import node_findings
from opensvc_hb.agent.drivers import DriverFinder, NoDriver
from opensvc_hb.agent.monitoring.background_status import background_status
from opensvc_hb.agent.preload import warm_agent
from opensvc_hb.agent.resource import ActionError, Status
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.node.paths import Root

EXAMPLE = Path(__file__).resolve().parents[4] / "conf.d/examples/flag.py"
SERVICE = "[DEFAULT]\nservice_type = TST\nnodes = n1 n2\n\n[fs#1]\ntype = flag\npath = {path}\n"


@pytest.fixture(autouse=True)
def no_other_thread_counts(monkeypatch):
    """One that an earlier test has left would have a driver that ends its process called in this one."""
    monkeypatch.setattr(drivers, "threading", SimpleNamespace(active_count=lambda: 1))


@pytest.fixture
def flag(tmp_path):
    """The resource of a service whose file names the example, copied to where a site has its own."""
    place = tmp_path / "etc/opensvc/drivers/resource/fs"
    place.mkdir(parents=True)
    shutil.copy(EXAMPLE, place)
    (tmp_path / "etc/opensvc/web.env").write_text(SERVICE.format(path=tmp_path / "web.here"))
    [member] = Loader(Root(tmp_path), "n1").service("web").of_group("fs")
    return member.resource


def test_example_driver_reports_up_after_start_and_down_after_stop(flag):
    assert (flag.status(), flag.held()) == (Status.DOWN, ())
    for _ in range(2):
        flag.start()
        assert (flag.status(), flag.held()) == (Status.UP, (flag.label,))
    for _ in range(2):
        flag.stop()
        assert (flag.status(), flag.held()) == (Status.DOWN, ())


def test_custom_driver_added_while_daemon_runs_is_found(tmp_path):
    finder = DriverFinder(tmp_path / "drivers")
    assert isinstance(finder.choose("fs", "flag"), NoDriver)
    place = tmp_path / "drivers/resource/fs"
    place.mkdir(parents=True)
    shutil.copy(EXAMPLE, place)
    assert finder.choose("fs", "flag").types == ("flag",)


def test_custom_driver_that_fails_to_import_is_error_and_has_no_fallback(tmp_path):
    place = tmp_path / "resource/app"
    place.mkdir(parents=True)
    (place / "mine.py").write_text("from .._path_mounts import place_of\n")
    finder = DriverFinder(tmp_path)
    missing = finder.choose("app", "mine")
    assert isinstance(missing, NoDriver)
    assert f"{place}/mine.py cannot be loaded: No module named" in missing.reason
    assert finder.choose("app", "").type_name == "app"
    (place / "another.py").write_text(f"open({str(tmp_path / 'imported')!r}, 'w')")
    assert DriverFinder(tmp_path).choose("app", "").type_name == "app"
    assert not (tmp_path / "imported").exists(), "no service pays for a driver that it does not use"


def test_example_driver_reports_errors_in_one_line(flag):
    Path(flag.label).mkdir()
    with pytest.raises(ActionError, match=r"cannot remove .*/web\.here: Is a directory"):
        flag.stop()


def test_example_driver_does_not_take_an_unknown_state_for_down(flag):
    """Each copy of the example would inherit that."""
    Path(flag.label).symlink_to(flag.label)
    assert flag.status() is Status.WARN
    with pytest.raises(ActionError, match="cannot examine"):
        flag.held()


MISTAKES = {
    "at import": "import sys\nsys.exit('no licence')\n",
    "syntax": "def x(:\n",
    "a base exception": "class Odd(BaseException):\n    pass\n\n\nraise Odd('at import')\n",
    "init": "def _init(self, *_):\n    raise KeyError('colour')\n\n\nFsFlag.__init__ = _init\n",
    "init exits": "import sys\nFsFlag.__init__ = lambda self, *_: sys.exit(3)\n",
    "sort_key": "FsFlag.sort_key = property(lambda self: {}['colour'])\n",
    "ends the process": "import os\nos._exit(0)\n",
    "is killed": "import os\nos.kill(os.getpid(), 9)\n",
    "init ends the process": "import os\nFsFlag.__init__ = lambda self, *_: os._exit(7)\n",
    "types": "FsFlag.types = ('flag')\n",
    "no keywords": "FsFlag.keywords = ('path',)\n",
    "hangs": "import time\nFsFlag.__init__ = lambda self, *_: time.sleep(60)\n",
}


@pytest.fixture(autouse=True)
def trust_in_site_drivers():
    """Here each driver has its trial."""


@pytest.fixture
def site(tmp_path):
    """A node with a good service, and one whose driver is the example with a mistake."""
    place = tmp_path / "etc/opensvc/drivers/resource/fs"
    place.mkdir(parents=True)
    text = "[DEFAULT]\nservice_type = TST\nnodes = n1 n2\n{}\n[hb#0]\ntype = OpenHA\n"
    section = f"[fs#1]\ntype = flag\npath = {tmp_path}/web.here"
    mount = f"[fs#1]\ntype = ext4\ndev = /dev/sdx\nmnt = {tmp_path}/data"
    (tmp_path / "etc/opensvc/good.env").write_text(text.format(mount))
    (tmp_path / "etc/opensvc/site.env").write_text(text.format(section))

    def with_mistake(mistake):
        (place / "flag.py").write_text(f"{EXAMPLE.read_text()}\n\n{mistake}")
        return Loader(Root(tmp_path), "n1", write_log=lambda _text: None)

    yield with_mistake
    for name in [name for name in sys.modules if name.startswith("opensvc_hb_site_drivers")]:
        del sys.modules[name]


@pytest.mark.parametrize("mistake", MISTAKES)
def test_faulty_driver_affects_only_its_own_service(site, mistake, monkeypatch):
    if mistake == "hangs":
        monkeypatch.setattr("opensvc_hb.agent.drivers.SITE_TIMEOUT_S", 0.3)
    declared = declare(site(MISTAKES[mistake]))
    obstacles = {one.svcname: one.obstacle for one in declared.services}
    assert obstacles["good"] == ""
    assert "site.env:" in obstacles["site"]
    assert "flag.py" in obstacles["site"]
    assert declared.errors == (obstacles["site"],)


@pytest.mark.parametrize("holds", ["1 + ''", "['/data']", "sys.exit()", "os._exit(0)"])
def test_driver_failure_while_listing_active_resources_is_reported_as_error(site, holds):
    declared = declare(site(f"import os, sys\nFsFlag.holds = lambda self: {holds}\n"))
    assert [(one.svcname, one.obstacle) for one in declared.services] == [("good", ""), ("site", "")]
    [error] = declared.errors
    assert "site.env: fs#1: what is still active here is unknown" in error


def test_check_command_covers_other_services_despite_broken_driver(site):
    mistakes = "FsFlag.holds = FsFlag.concerns = FsFlag.programs = lambda self: {}['colour']\n"
    found = [finding.line for finding in node_findings(site(mistakes))]
    assert any("good.env" in text for text in found)
    assert any("site.env" in text and "'colour' is missing" in text for text in found)


def test_driver_calling_sys_exit_fails_start_and_triggers_rollback(site):
    loader = site("import sys\nFsFlag.start = lambda self: sys.exit(0)\n")
    assert run_action(loader, loader.service("site"), "start", Options(cluster=True)) == 1


def test_action_runner_main_process_does_not_import_custom_drivers(site, tmp_path):
    """Every service needs that process."""
    site("import os\nos._exit(7)\n")
    assert warm_agent(Root(tmp_path), "n1") is not None


def test_ip_addresses_of_running_service_are_announced_on_network_at_each_status_check(site, tmp_path):
    record = tmp_path / "record"
    loader = site(f"from pathlib import Path\nFsFlag.remind = lambda self: Path({str(record)!r}).touch()\n")
    background_status(loader, "site")
    assert not record.exists()
    assert run_action(loader, loader.service("site"), "start", Options(cluster=True)) == 0
    background_status(loader, "site")
    assert record.exists()


@pytest.mark.parametrize(("state", "is_protected"), [("STARTED", True), ("STOPPED", False)])
def test_adopted_service_is_protected_at_each_status_check(site, tmp_path, state, is_protected):
    """No start has run, and an update brings the restart policies of its containers back."""
    mark = tmp_path / "mark"
    loader = site(f"from pathlib import Path\nFsFlag.protect = lambda self: Path({str(mark)!r}).touch()\n")
    background_status(loader.with_sender(lambda _request: {"ok": True, "state": state}), "site")
    assert mark.exists() is is_protected
