"""hb.conf: defaults, every keyword, and every error at once."""

import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.config import HealPolicy, LeasePolicy, Protocol, TakeoverPolicy
from opensvc_hb.core.model.reset_kind import ResetKind
from opensvc_hb.daemon.access.connection import PeerCredentials
from opensvc_hb.daemon.access.rights import rights_of
from opensvc_hb.daemon.configuration.settings import OPTIONS, Settings, read_settings, waiting_for_restart
from opensvc_hb.errors import ConfigurationErrors, ExitCode
from opensvc_hb.linux import user_lookup
from tests.waiting import wait_for


def test_defaults_apply_without_config_file(tmp_path):
    settings = read_settings(tmp_path)
    assert settings == Settings()
    assert settings.policies.wait_for_peer_s == 90
    assert settings.policies.takeover is TakeoverPolicy.AUTOMATIC


def test_changed_settings_that_need_daemon_restart_are_listed():
    now = Settings(status_interval_s=5.0, max_parallel=2, openha_tree=Path("/usr/local/cluster"))
    assert waiting_for_restart(now, Settings()) == ("status_interval", "max_parallel")
    assert waiting_for_restart(now, now) == ()


def test_every_config_keyword_is_parsed_into_settings(tmp_path):
    text = (
        "[hb]\nprotocol = both\nwait_for_peer = 0\ntakeover = ask\ntakeover_frozen = yes\nheal = stop\n"
        "restart_within = 30\nleave_within = 20\nfence_delay = 7\nstatus_interval = 5\nstatus_max_age = 9.5\n"
        "monitor_interval = 3\n"
        "max_parallel = 4\ncontrol_group = adm\ncontrol_admin_group = root\n"
        "lease = no\nreset = watchdog\nwatchdog = /dev/watchdog1\n"
        "openha_tree = /usr/local/cluster\nagent = none\n"
        "notify = /usr/local/bin/tell\nnotify_user = nobody\n"
        "metrics_directory = /var/lib/prometheus/node-exporter\n"
        "accept_unprotected = web, Mail db  # one node each\n"
        "health_warns_of = faults\n"
        "fence_fallback = lease\n"
    )
    (tmp_path / "hb.conf").write_text(text)
    settings = read_settings(tmp_path)
    assert settings.protocol is Protocol.BOTH
    assert settings.policies.wait_for_peer_s == 0
    assert settings.policies.takeover is TakeoverPolicy.ASK
    assert settings.policies.takeover_frozen is True
    assert settings.policies.heal is HealPolicy.STOP
    assert (settings.policies.restart_within_s, settings.policies.leave_within_s) == (30, 20)
    assert settings.policies.fence_delay_s == 7
    assert settings.policies.fence_fallback.value == "lease"
    assert (settings.status_interval_s, settings.status_max_age_s) == (5, 9.5)
    assert settings.monitor_interval_s == 3
    assert settings.max_parallel == 4
    assert (settings.control_group, settings.control_admin_group) == ("adm", "root")
    assert settings.policies.lease is LeasePolicy.NO
    assert (settings.reset, settings.watchdog) == (ResetKind.WATCHDOG, "/dev/watchdog1")
    assert (settings.openha_tree, settings.agent) == (Path("/usr/local/cluster"), "none")
    assert (settings.notify, settings.notify_user) == (Path("/usr/local/bin/tell"), "nobody")
    assert settings.metrics_directory == Path("/var/lib/prometheus/node-exporter")
    assert settings.accept_unprotected == {"web", "Mail", "db"}
    assert settings.health_warns_of.value == "faults"
    assert set(OPTIONS) == {line.split(" =")[0] for line in text.splitlines()[1:]}


def test_drop_in_file_overrides_main_config_per_keyword(tmp_path):
    (tmp_path / "hb.conf").write_text("[hb]\nwait_for_peer = 10\nheal = stop\n")
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "conf.d" / "10-site.conf").write_text("[hb]\nwait_for_peer = 20\n")
    policies = read_settings(tmp_path).policies
    assert (policies.wait_for_peer_s, policies.heal) == (20, HealPolicy.STOP)


@pytest.mark.parametrize(
    ("line", "under_root", "words"),
    [
        ("reset = sysrq", True, "sysrq is not possible with OSVC_ROOT"),
        ("reset = watchdog", True, "watchdog is not possible with OSVC_ROOT"),
        ("watchdog = /dev/watchdog", True, "not with OSVC_ROOT"),
        ("reset = process1", False, "process1 is for nodes with a root directory of their own (OSVC_ROOT)"),
        ("watchdog = softdog", False, "'softdog' is not a device (such as /dev/watchdog)"),
        ("openha_tree = cluster", False, "'cluster' is not an absolute path"),
        ("control_group = no-such", False, "there is no group 'no-such': see getent group"),
    ],
)
def test_reset_method_that_would_not_reset_exactly_this_node_is_refused(tmp_path, line, under_root, words):
    (tmp_path / "hb.conf").write_text(f"[hb]\n{line}\n")
    with pytest.raises(ConfigurationErrors) as refused:
        read_settings(tmp_path, under_root)
    assert str(refused.value).startswith(f"{tmp_path}/hb.conf:2: hb.{line.split(' =')[0]}: ")
    assert words in str(refused.value)


@pytest.mark.parametrize("line", ["reset = process1", "reset = none", "reset = auto", "watchdog ="])
def test_node_with_own_root_directory_may_use_reset_method_that_affects_only_itself(tmp_path, line):
    (tmp_path / "hb.conf").write_text(f"[hb]\n{line}\n")
    read_settings(tmp_path, under_root=True)


@pytest.mark.parametrize(
    ("lines", "under_root", "resets"),
    [
        ("", False, False),
        ("watchdog = /dev/watchdog", False, True),
        ("watchdog = /dev/watchdog\nreset = watchdog", False, False),
        ("watchdog = /dev/watchdog\nreset = none", False, False),
        ("reset = process1", True, True),
    ],
)
def test_configured_watchdog_enables_reset_on_poison_pill(tmp_path, lines, under_root, resets):
    (tmp_path / "hb.conf").write_text(f"[hb]\n{lines}\n")
    assert read_settings(tmp_path, under_root).policies.resets_at_once is resets


@pytest.mark.parametrize("text", ["[hb]\nping = 192.0.2.1\n", "[arbitrator#1]\nname = 192.0.2.1\n"])
def test_quorum_method_that_both_sides_of_a_split_could_pass_is_refused(tmp_path, text):
    (tmp_path / "hb.conf").write_text(text)
    with pytest.raises(ConfigurationErrors, match="is no guard: it answers both nodes, so both would run"):
        read_settings(tmp_path)


def test_all_errors_are_reported_together_with_file_line_and_keyword(tmp_path):
    (tmp_path / "hb.conf").write_text(
        "[hb]\nwait_for_pear = 3\nheal = maybe\nrestart_within = 0\n[other]\nx = 1\n"
    )
    with pytest.raises(ConfigurationErrors) as refused:
        read_settings(tmp_path)
    lines = str(refused.value).splitlines()
    name = str(tmp_path / "hb.conf")
    assert refused.value.exit_code is ExitCode.CONFIGURATION
    assert lines[0].startswith(f"{name}:2: hb.wait_for_pear: unknown keyword (have ")
    assert lines[1] == f"{name}:3: hb.heal: 'maybe' is not one of freeze, stop"
    assert lines[2] == f"{name}:4: hb.restart_within: 0 is out of range (1 to 3600 seconds)"
    assert (
        lines[3]
        == f"{name}:6: other.x: unknown section [other]; only [hb], [etcd] and [fence#N] are read here"
    )
    assert len(lines) == 4


def test_ini_syntax_error_does_not_hide_errors_in_other_files(tmp_path):
    (tmp_path / "hb.conf").write_text("[hb]\nthis is nothing\nnor this\n")
    (tmp_path / "conf.d").mkdir()
    (tmp_path / "conf.d" / "site.conf").write_text("[hb]\nheal = maybe\n")
    with pytest.raises(ConfigurationErrors, match=r"hb\.conf:2: 'this is nothing' is neither") as refused:
        read_settings(tmp_path)
    assert [(error.path, error.line) for error in refused.value.errors] == [
        (str(tmp_path / "hb.conf"), 2),
        (str(tmp_path / "hb.conf"), 3),
        (str(tmp_path / "conf.d" / "site.conf"), 2),
    ]


@pytest.fixture(autouse=True)
def no_web_user(monkeypatch):
    """`hbmgr web` may have its user on this machine."""
    monkeypatch.setattr("opensvc_hb.daemon.access.rights.WEB_USER", "")


def test_unknown_group_does_not_block_daemon_start(tmp_path):
    """The directory server may be late after a power cut."""
    (tmp_path / "hb.conf").write_text("[hb]\ncontrol_group = root\ncontrol_admin_group = no-such\n")
    settings = read_settings(tmp_path, allows_late=True)
    [late] = [finding.line for finding in settings.late]
    assert late.startswith(f"{tmp_path}/hb.conf:3: hb.control_admin_group: there is no group 'no-such'")
    rights = rights_of(settings.control_group, settings.control_admin_group)
    assert rights.groups == (0,)
    assert not rights.may_command(PeerCredentials(1, 65534, 0))


@pytest.fixture
def directory(monkeypatch):
    """A directory server that hangs until the test releases it."""
    goes_on = threading.Event()

    def hang(name):
        assert goes_on.wait(60)
        return SimpleNamespace(gr_gid=len(name), pw_uid=len(name))

    monkeypatch.setattr(user_lookup.grp, "getgrnam", hang)
    monkeypatch.setattr(user_lookup.pwd, "getpwnam", hang)
    monkeypatch.setattr(user_lookup, "WAIT_S", 0.1)
    yield goes_on
    goes_on.set()


def test_hung_group_lookup_does_not_delay_daemon_start(tmp_path, directory):
    text = "[hb]\ncontrol_group = ops\ncontrol_admin_group = chiefs\nnotify_user = pager\n"
    (tmp_path / "hb.conf").write_text(text)
    settings = read_settings(tmp_path, allows_late=True)
    assert len(settings.late) == 3
    assert "hb.conf:2: hb.control_group: group 'ops' has no rights yet" in settings.late[0].line
    assert rights_of(settings.control_group, settings.control_admin_group).groups == ()
    directory.set()
    wait_for(lambda: not read_settings(tmp_path, allows_late=True).late, "all names are known")
    assert rights_of("ops", "chiefs").groups == (6, 3)
    directory.clear()
    assert rights_of("ops", "chiefs").groups == (6, 3), "who had rights before keeps them meanwhile"
