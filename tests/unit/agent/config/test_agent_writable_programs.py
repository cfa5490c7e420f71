"""Programs that root runs for a service, and that others can exchange; names like options."""

import os

import pytest

from opensvc_hb.agent.adapters.preflight import node_findings, round_findings
from opensvc_hb.agent.service.writable_programs import writable_warning
from opensvc_hb.cli.hbmgr.check.sources import permission_warnings, replaceable_scripts
from opensvc_hb.daemon.configuration.self_check import readable_secrets
from opensvc_hb.daemon.configuration.settings import read_settings
from opensvc_hb.node.paths import Root
from opensvc_hb.node.services_table import ServiceLine
from tests.unit.agent_site import BASE, Site, write_script

NOBODY = 65534
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file to somebody else")


@pytest.fixture
def launcher(tmp_path):
    """A launcher that is root's, as all of its way is."""
    path = tmp_path / "srv/web/launcher"
    path.parent.mkdir(parents=True)
    write_script(path, "#!/bin/sh\n")
    return path


def test_start_script_writable_only_by_root_gives_no_warning(launcher):
    assert writable_warning(str(launcher)) is None
    launcher.parent.chmod(0o1777)
    assert writable_warning(str(launcher)) is None
    assert writable_warning("printf") is writable_warning(f"{launcher}/not/here") is None


@as_root
def test_start_script_replaceable_through_parent_directory_or_symlink_gives_warning(launcher):
    folder, top = launcher.parent, launcher.parents[2]
    (top / "link").symlink_to("srv/web/../web/launcher")
    cases = [
        (launcher, 0o755, NOBODY, 0, f"{launcher} can be written by user nobody"),
        (launcher, 0o775, 0, NOBODY, f"{launcher} can be written by group nogroup"),
        (launcher, 0o777, 0, 0, f"{launcher} can be written by everybody"),
        (folder, 0o777, 0, 0, f"{folder} can be written by everybody"),
        (folder, 0o1777, NOBODY, 0, f"{folder} can be written by user nobody"),
        (folder, 0o775, 0, 12345, f"{folder} can be written by group 12345"),
    ]
    for path, mode, user, group, words in cases:
        os.chown(path, user, group)
        path.chmod(mode)
        for way in (launcher, top / "link"):
            assert writable_warning(str(way)).startswith(f"{words}, who thus acts as root here: chown root ")
        os.chown(path, 0, 0)
        path.chmod(0o755)
        assert writable_warning(str(launcher)) is None


def test_permission_check_terminates_on_symlink_loop(tmp_path):
    (tmp_path / "a").symlink_to("b")
    (tmp_path / "b").symlink_to("a")
    assert writable_warning(str(tmp_path / "a")) is None


def test_service_check_warns_of_writable_start_script_trigger_and_service_file(site):
    program = site.top / "launcher"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o757)
    text = f"{BASE}[app#1]\nscript = {program}\nstart = 1\npre_start = {program} x\n"
    site.service("svc", text)
    path = site.root.etc / "svc.env"
    path.chmod(0o646)
    lines = text.splitlines()
    what = f"{program} can be written by everybody, "
    wanted = [
        f"{path}:1: DEFAULT: {path} can be written by everybody, ",
        f"{path}:{lines.index(f'script = {program}') + 1}: app#1.script: {what}",
        f"{path}:{lines.index(f'pre_start = {program} x') + 1}: app#1.pre_start: {what}",
    ]
    errors, notices = site.loader.validate("svc")
    assert errors == []
    assert [str(notice).partition("who thus")[0] for notice in notices] == wanted
    found = [finding.line.partition("who thus")[0] for finding in node_findings(site.loader)]
    assert [text for text in found if "can be written" in text] == wanted
    (warning,) = replaceable_scripts(
        site.root, [ServiceLine("web", str(program), "n1", "n2", "/bin/true", 3)]
    )
    assert warning.line.startswith(f"{site.root.hb}/services:3: web: {what}")


@pytest.mark.parametrize(
    ("line", "is_one"),
    [
        ("environment = POSTGRES_PASSWORD=x", True),
        ("mnt_opt = username=web,password=x", True),
        ("pre_start = /bin/dump --db-password x", True),
        ("db_pass = x", True),
        ("environment = POSTGRES_PASSWORD_FILE=/run/x PASSWORD={env.db}", False),
        ("comment = bypass=1, no password needed", False),
        ("secrets_environment = PASSWORD=db/key", False),
    ],
)
def test_password_in_service_file_readable_by_other_users_is_reported(open_folder, line, is_one):
    site = Site(open_folder)
    text = f"{BASE}[env]\n{line}\n"
    site.service("svc", text)
    path = site.root.etc / "svc.env"
    path.chmod(0o644)
    _, notices = site.loader.validate("svc")
    where = f"{path}:{text.count(chr(10))}: env.{line.partition(' ')[0]}: "
    wanted = [f"{where}everybody can read this password: chmod 600 {path}, on each node"]
    assert [str(one) for one in notices if "can read" in one.what] == wanted * is_one
    alarms = [finding for finding in round_findings(site.loader, "svc") if "can read" in finding.line]
    assert [(alarm.severity.value, alarm.is_advisory) for alarm in alarms] == [("warning", True)] * is_one
    path.chmod(0o600)
    assert not any("can read" in one.what for one in site.loader.validate("svc")[1])


@pytest.fixture
def exposed(open_folder):
    """Return the messages about a node, once `hb.conf` and the mode of one file are given."""
    root = Root(open_folder)
    root.hb.mkdir(parents=True)

    def warnings_of(conf, path, mode, owner=0):
        (root.hb / "hb.conf").write_text(conf.replace("PATH", str(path)))
        (root.hb / "hb.conf").chmod(0o600)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
        path.chmod(mode)
        if owner:
            os.chown(path, owner, -1)
        settings = read_settings(root.hb)
        return [
            finding.line
            for finding in (*permission_warnings(root, settings, ()), *readable_secrets(settings))
        ]

    return warnings_of


FENCE = "[fence#1]\nnode = n2\nagent = fence_card\n"


@pytest.mark.parametrize(
    ("conf", "where"),
    [
        ("[hb]\nnotify = PATH\n", "hb.conf: hb.notify: "),
        ("[fence#1]\nnode = n2\ncommand = PATH now\n", "hb.conf:1: fence#1: "),
        (f"{FENCE}password_script = PATH of n2\n", "hb.conf:1: fence#1.password_script: "),
        ("[etcd]\nuser = u\npassword_script = PATH\n", "hb.conf: etcd.password_script: "),
    ],
)
def test_program_in_cluster_config_writable_by_other_users_gives_warning(exposed, open_folder, conf, where):
    program = open_folder / "program"
    (warning,) = exposed(conf, program, 0o757)
    assert where in warning
    assert f"{program} can be written by everybody, who thus acts as root here" in warning
    assert exposed(conf, program, 0o755) == []


@pytest.mark.parametrize("name", ["hb/hb.conf", "hb/monitor", "drivers/resource/app/mine.py"])
def test_world_writable_cluster_file_or_custom_driver_gives_warning(exposed, open_folder, name):
    path = open_folder / "etc/opensvc" / name
    (warning,) = exposed("[hb]\n", path, 0o666)
    assert warning.startswith(f"{path} can be written by everybody")


@as_root
@pytest.mark.parametrize(
    ("conf", "name"),
    [
        (f"{FENCE}password = x\n", "etc/opensvc/hb/hb.conf"),
        (f"{FENCE}hexadecimal_kg = 0xC0FFEE\n", "etc/opensvc/hb/hb.conf"),
        (f"{FENCE}identity_file = PATH\n", "id"),
        ("[etcd]\nuser = u\npassword_file = PATH\n", "password"),
    ],
)
@pytest.mark.parametrize(("owner", "group", "who"), [(0, 0, ""), (NOBODY, 0, "user"), (0, NOBODY, "group")])
def test_secret_file_readable_by_group_or_others_is_reported(
    exposed, open_folder, conf, name, owner, group, who
):
    path = open_folder / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    os.chown(path, 0, group)
    found = [line for line in exposed(conf, path, 0o640, owner) if "can read" in line]
    assert len(found) == bool(who)
    assert all(f": {who} " in line and line.endswith(f"chmod 600 {path}") for line in found)


@pytest.mark.parametrize(
    ("section", "keyword", "name"),
    [
        ("[ip#1]\nipdev = eth0\nipname = -f", "ip#1.ipname", "-f"),
        ("[ip#1]\nipdev = --help\nipname = 192.0.2.1", "ip#1.ipdev", "--help"),
        ("[fs#1]\ntype = ext4\nmnt = /srv\ndev = -Ldata", "fs#1.dev", "-Ldata"),
        ("[disk#1]\ntype = vg\nvgname = {env.name}\n[env]\nname = -rf", "disk#1.vgname", "-rf"),
        ("[app#1]\nscript = -x\nstart = 1", "app#1.script", "-x"),
    ],
)
def test_config_value_that_looks_like_command_option_is_refused(site, section, keyword, name):
    site.service("svc", f"{BASE}{section}\n")
    errors, _ = site.loader.validate("svc")
    assert [str(error).partition(": ")[2] for error in errors] == [
        f"{keyword}: '{name}' begins with '-': the command that gets it would take it for an option"
    ]
