"""hbmgr agent: our driver goes into an agent, stays there over its upgrade, and leaves no trace."""

import json
import shutil
import subprocess
import sys
import venv
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.admin.errors import Refused
from opensvc_hb.cli.hbmgr import agent_driver
from opensvc_hb.cli.hbmgr.command import run
from opensvc_hb.errors import ExitCode
from opensvc_hb.node.installed_agent import LAST_AGENT_FILE
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree


@pytest.fixture
def root(tmp_path, monkeypatch):
    """A node with the stand-in for agent 1.8."""
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    return Root(make_tree(tmp_path, "1.8", sys.executable))


def _files(root):
    found = (path for path in root.top.rglob("*") if "__pycache__" not in path.parts and path.is_file())
    return {path.relative_to(root.top): path.read_bytes() for path in found}


@pytest.mark.slow
def test_installing_and_removing_our_driver_in_opensvc_agent_leaves_no_files_behind(root, capsys):
    before = _files(root)
    with pytest.raises(Refused, match="it loads its own driver: run hbmgr agent install"):
        run(["agent", "check"])
    for _ in range(2):
        assert run(["agent", "install"]) is ExitCode.DONE
    assert run(["agent", "check"]) is ExitCode.DONE
    capsys.readouterr()
    assert run(["agent", "--format", "json"]) is ExitCode.DONE
    document = json.loads(capsys.readouterr().out)
    assert (document["drives"], document["installed"]["shows_heartbeat"]) == ("installed", True)
    assert (root.top / agent_driver.UP_COMMAND).exists()
    for _ in range(2):
        assert run(["agent", "remove"]) is ExitCode.DONE
    assert _files(root) == before


@pytest.mark.slow
def test_our_driver_survives_opensvc_agent_upgrade_and_is_cleaned_up_on_agent_removal(root):
    library = root.top / "usr/share/opensvc/lib"
    run(["agent", "install"])
    (library / "resHbOpenHA.py").unlink()
    (library / "resHbOpenHA.py").write_text("NEWER = True\n")
    run(["agent", "install"])
    assert (library / "resHbOpenHA.py").is_symlink()
    run(["agent", "remove"])
    assert (library / "resHbOpenHA.py").read_text() == "NEWER = True\n"

    run(["agent", "install"])
    for path in [*library.glob("*.py"), *library.glob("__pycache__/*")]:
        if not path.is_symlink():
            path.unlink()  # as a package does: not what others have put there
    (library / "resHbOpenHA.py.opensvc-hb-kept").unlink(missing_ok=True)
    run(["agent", "install"])
    assert not library.exists()


@pytest.mark.slow
def test_agent_upgrade_from_1_8_to_2_1_removes_our_old_driver_files(tmp_path, monkeypatch):
    venv.create(tmp_path / "python", symlinks=True)
    python = str(tmp_path / "python/bin/python")
    root = Root(make_tree(tmp_path / "node", "1.8", python))
    monkeypatch.setenv("OSVC_ROOT", str(root.top))
    monkeypatch.setattr(agent_driver, "python_argv", lambda _agent: [python])
    run(["agent", "install"])
    library = root.top / "usr/share/opensvc/lib"
    for path in [*library.glob("*.py"), library / "resHbOpenHA.py.opensvc-hb-kept"]:
        if not path.is_symlink():
            path.unlink()
    later = make_tree(tmp_path / "later", "2.1", python)
    shutil.copytree(later, root.top, symlinks=True, dirs_exist_ok=True)
    assert run(["agent", "install"]) is ExitCode.DONE
    assert not library.exists()
    assert list(tmp_path.glob("python/lib/*/site-packages/*.pth"))
    assert run(["agent", "remove"]) is ExitCode.DONE
    assert not list(tmp_path.glob("python/lib/*/site-packages/*.pth"))


@pytest.mark.slow
@pytest.mark.parametrize("has_service", [False, True])
def test_driver_install_finds_services_of_opensvc_agent_under_opt(tmp_path, monkeypatch, has_service):
    monkeypatch.setenv("OSVC_ROOT", str(make_tree(tmp_path, "1.5", sys.executable)))
    etc = tmp_path / "etc/opensvc"
    etc.unlink()
    (etc / "hb").mkdir(parents=True)
    (etc / "hb/key").write_text("key")
    if has_service:
        (etc / "web.env").touch()
    assert run(["agent", "install"]) is ExitCode.DONE
    assert etc.is_symlink() is not has_service
    assert (etc / "hb/key").read_text() == "key"


def test_unknown_agent_version_is_refused(tmp_path, monkeypatch):
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    (tmp_path / "usr/share/opensvc/lib").mkdir(parents=True)
    (tmp_path / "usr/share/opensvc/lib/osvcd.py").touch()
    with pytest.raises(Refused, match="is not known here"):
        run(["agent", "install"])


def test_builtin_agent_commands_refuse_to_act_when_installed_opensvc_agent_manages_services(root, capsys):
    from opensvc_hb.cli import mass_command, svcmgr, svcmon

    (root.etc / "web.conf").write_text("[DEFAULT]\nnodes = n1\n")
    for main, words in (
        (svcmgr.main, ["-s", "web", "start"]),
        (svcmon.main, []),
        (mass_command.main, ["allservices", "status"]),
    ):
        assert main(words) == 1
        assert "OpenSVC agent 1.8-0 is installed" in capsys.readouterr().err


def test_daemon_restarts_after_agent_version_changes(tmp_path, monkeypatch):
    root = Root(make_tree(tmp_path, "2.1"))
    root.var.mkdir(parents=True, exist_ok=True)
    (root.var / LAST_AGENT_FILE).write_text("OpenSVC agent 1.8\n")
    ran = []

    def run(argv, *_more, **_limits):
        ran.append(argv[0])
        return SimpleNamespace(stdout="2\n", stderr="")

    monkeypatch.setattr(agent_driver, "_run", run)
    monkeypatch.setattr(agent_driver, "is_run_by_systemd", lambda _root: True)
    with pytest.raises(Refused, match="OSVC_PYTHON=python3 in /etc/default/opensvc"):
        agent_driver.install(root)
    assert ran[-1] == "systemctl"


KEY_DICT = """
class KeyDict(KeywordStore):
    def __init__(self):
        self += Keyword("hb", "type")
        self["hb"].getkey("type").candidates = ("openha",)
"""


@pytest.mark.slow
def test_agent_1_8_validates_our_keywords_before_any_file_has_a_heartbeat(root):
    library = root.top / "usr/share/opensvc/lib"
    store = Path(__file__).parents[3] / "lab/agents/two/core/objects/svcdict.py"
    (library / "svcDict.py").write_text(store.read_text() + KEY_DICT)
    query = "from svcDict import KeyDict; print(KeyDict()['hb'].getkey('type').candidates)"
    run(["agent", "install"])
    assert "OpenHA" in subprocess.check_output([sys.executable, "-E", "-c", query], cwd=library, text=True)
    run(["agent", "remove"])
    assert not (library / "svcDict").exists()


def test_link_of_a_unit_still_starts_that_unit_after_our_package_is_gone(root, monkeypatch):
    tools = root.top / "tools"
    tools.mkdir()
    for name in ("hbmgr", "systemctl"):
        (tools / name).write_text(f'#!/bin/sh\necho {name} "$@"\n')
        (tools / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tools))
    link = root.etc / "web.d/nginx.service"
    link.parent.mkdir()
    link.symlink_to(tools / "hbmgr")
    for _ in range(2):
        assert run(["agent", "remove"]) is ExitCode.DONE
    assert subprocess.check_output([link, "start"]) == b"hbmgr start\n"
    (tools / "hbmgr").unlink()
    assert subprocess.check_output([link, "start"]) == b"systemctl start -- nginx.service\n"


@pytest.mark.parametrize(
    ("group", "expected"),
    [("system.slice/opensvc-agent.service", "systemctl restart"), ("user.slice", "/om daemon restart")],
)
def test_agents_daemon_stays_in_its_unit_when_it_is_restarted(monkeypatch, group, expected):
    texts = {"osvcd.pid": "7\n", "cmdline": "python3\0-m\0opensvc.daemon", "cgroup": f"0::/{group}\n"}
    calls = []
    monkeypatch.setattr(agent_driver, "text_of", lambda path: texts[Path(path).name])
    monkeypatch.setattr(agent_driver, "_run", lambda argv: calls.append(" ".join(argv)))
    agent_driver._restart_agents_daemon(SimpleNamespace(var=Path("/var"), command=Path("/om")))
    assert [call.startswith(expected) for call in calls] == [True]
