"""`hbmgr compat`: OpenHA's tree laid out and taken away, nothing of others touched; and used in a shell."""

import contextlib
import json
import os
import subprocess
from pathlib import Path

import pytest

from opensvc_hb.cli.openha.compat import disable_tree, install, read_record, remove
from opensvc_hb.core.model.states import State
from opensvc_hb.daemon.configuration.settings import read_settings
from opensvc_hb.daemon.openha.state_file_format import state_file, write_state
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import Root
from tests.openha_fakes import FakeDaemon, FakeService, write_cluster
from tests.unit.cli.processes import REPOSITORY, answering, hbmgr
from tests.unit.fake_engine import short_directory

ENTRIES = {"bin", "conf", "doc", "env.sh", "ezha", "ezha.init", "log", "services"}


@pytest.fixture
def place():
    with short_directory() as top:
        write_cluster(top)
        yield Root(top)


@pytest.fixture
def prefix(place):
    return place.top / "usr/local/cluster"


def everything(top):
    """Every path below a directory, with its content or target."""

    def what(path):
        return str(path.readlink()) if path.is_symlink() else path.is_file() and path.read_bytes()

    return {str(path.relative_to(top)): what(path) for path in sorted(top.rglob("*"))}


def shell(place, script):
    """Run a script in bash, where the compatible tree was laid out."""
    environment = {**os.environ, "OSVC_NODENAME": "n1", "PYTHONPATH": str(REPOSITORY)}
    environment.pop("OSVC_ROOT", None)  # the tree knows its root
    return subprocess.run(
        ["bash", "-c", script],
        cwd=place.top,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )


@contextlib.contextmanager
def daemon(place, fake):
    with answering(place, lambda request, _peer, reply: reply(fake.ask(request, 1.0))):
        yield fake


def test_compatibility_directory_has_openha_layout_and_links_to_our_config_files(place, prefix):
    install(place)
    assert {path.name for path in prefix.iterdir()} == ENTRIES
    assert {path.name for path in (prefix / "bin").iterdir()} == {"hb", "openha", "service"}
    assert (prefix / "conf/monitor").read_text() == (place.hb / "monitor").read_text()
    assert (prefix / "conf/nodes").read_text() == "n1\nn2\n"
    assert os.access(prefix / "bin/service", os.X_OK)
    for path in prefix.rglob("*"):
        if path.is_file() and not path.is_symlink():
            assert "@" not in path.read_text().replace('"$@"', ""), f"a word that was not filled in: {path}"


def test_compat_install_writes_config_file_that_tells_daemon_about_the_directory(place, prefix):
    assert read_settings(place.hb).openha_tree is None
    install(place)
    assert read_settings(place.hb).openha_tree == prefix
    disable_tree(place)
    assert read_settings(place.hb).openha_tree is None


def test_compat_removal_restores_file_system_to_state_before_install(place, prefix):
    before = everything(place.top)
    install(place)
    write_state(state_file(prefix, "svc1", "n1"), State.STARTED)
    kept = remove(place, disable_tree(place))
    assert kept == []
    after = {name: what for name, what in everything(place.top).items() if what}  # directories aside
    assert after == {name: what for name, what in before.items() if what}
    assert not prefix.exists()


def test_reinstall_only_restores_missing_files(place, prefix):
    install(place)
    before = everything(place.top)
    (prefix / "bin/hb").unlink()
    (prefix / "log").unlink()
    install(place)
    assert everything(place.top) == before
    assert remove(place, disable_tree(place)) == []


def test_compat_install_does_not_overwrite_real_openha(place, prefix):
    (prefix / "bin").mkdir(parents=True)
    (prefix / "bin/nmond").touch()
    before = everything(place.top)
    with pytest.raises(HbError, match=r"OpenHA itself is installed there.*hbmgr import"):
        install(place)
    assert everything(place.top) == before


@pytest.mark.parametrize(
    "name", ["env.sh", "bin/hb", "conf/monitor", "log", "services/registry/STATE.n1", "doc/x"]
)
def test_compat_install_does_not_overwrite_unrelated_file(place, prefix, name):
    path = prefix / name
    path.parent.mkdir(parents=True)
    path.write_text("somebody's")
    before = everything(place.top)
    with pytest.raises(HbError, match="nothing was changed"):
        install(place)
    assert everything(place.top) == before
    assert read_record(place) is None


def test_compat_removal_keeps_unrelated_files(place, prefix):
    prefix.mkdir(parents=True)
    (prefix / "notes").write_text("somebody's")
    install(place)
    kept = remove(place, disable_tree(place))
    assert kept == []
    assert [path.name for path in prefix.iterdir()] == ["notes"]


def test_compat_removal_keeps_and_reports_modified_file(place, prefix):
    install(place)
    env = prefix / "env.sh"
    env.write_text(env.read_text() + "export MORE=1\n")
    with pytest.raises(HbError, match="differs from what hbmgr compat install writes"):
        install(place)
    kept = remove(place, disable_tree(place))
    assert [line.partition(":")[0] for line in kept] == [str(env), str(prefix)]
    assert env.exists()


def test_second_openha_compatibility_directory_is_refused(place, prefix):
    install(place)
    with pytest.raises(HbError, match=str(prefix)):
        install(place, place.top / "other")
    with pytest.raises(HbError, match=str(prefix)):
        disable_tree(place, place.top / "other")


def test_compat_removal_without_prior_install_gives_error(place):
    with pytest.raises(HbError, match="no tree"):
        disable_tree(place)
    place.var.mkdir(parents=True)
    (place.var / "openha_tree.json").write_text("[]")
    with pytest.raises(HbError, match="cannot be read"):
        disable_tree(place)


@pytest.mark.slow
def test_compat_command_installs_and_removes_openha_compatibility_directory(place, prefix):
    done = hbmgr(place, "compat", "install")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout == f"{prefix}: laid out; in a shell: . {prefix}/env.sh\n"
    done = hbmgr(place, "compat", "remove", "--format", "json")
    assert json.loads(done.stdout)["prefix"] == str(prefix)
    done = hbmgr(place, "compat", "remove")
    assert (done.returncode, done.stdout) == (1, "")
    assert done.stderr.startswith("hbmgr: no tree")


@pytest.mark.slow
def test_openha_shell_environment_works_without_alias_expansion(place, prefix):
    install(place)
    fake = FakeDaemon("n1", {"registry": FakeService(["n1", "n2"], {"n1": "STARTED", "n2": "STOPPED"})})
    with daemon(place, fake):
        ran = shell(place, f". {prefix}/env.sh; ez_svc_status; ez_hb_status; echo $EZ_LOG; ez_ps; echo $?")
    assert ran.stderr == ""
    assert ran.stdout.splitlines() == [
        f"=> Querying OpenHA services status [{prefix}/bin/service -s -c]",
        "service          prinode          pristate       secnode          secstate      ",
        "registry         n1               STARTED        n2               STOPPED       ",
        f"=> Querying OpenHA heartbeat status [{prefix}/bin/hb -s]",
        f"{prefix}/log",
        "1",
    ]


@pytest.mark.slow
def test_wrapper_scripts_pass_on_arguments_and_exit_codes(place, prefix):
    install(place)
    script = f"{prefix}/bin/service; echo $?; {prefix}/ezha; echo $?; {prefix}/bin/openha nothing; echo $?"
    ran = shell(place, script)
    assert ran.stdout.splitlines() == ["255", f"Usage: {prefix}/ezha {{start|stop|kill|restart}}", "1", "1"]
    assert ran.stderr.startswith(f"Usage: {prefix}/bin/service [-s] [-i Service]")
    assert ran.stderr.endswith("unknown subsystem\n")


@pytest.mark.parametrize("word", ["service", "hb"])
def test_openha_command_prints_usage_under_its_own_name(place, prefix, word):
    install(place)
    assert f"Usage: openha {word} [options]\n" in shell(place, f"{prefix}/bin/openha {word}").stderr


def test_login_shell_gets_the_folder_of_the_services_commands_once_and_last():
    profile = Path(__file__).parents[4] / "conf.d/profile/opensvc-hb-agent.sh"
    argv = ["/bin/sh", "-c", '. "$0"; . "$0"; echo "$PATH"', profile]
    assert subprocess.check_output(argv, env={"PATH": "/bin"}, text=True) == "/bin:/etc/opensvc\n"
