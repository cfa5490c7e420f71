"""systemd units as resources: their states, start permits, and when a unit has stopped."""

import math
import os
import signal
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.drivers import DriverFinder
from opensvc_hb.agent.resource import ActionError, Status, TimedOutError
from opensvc_hb.core.model.states import Status as Answers
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.core.queries.health import service_report
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.locks import open_lock, try_lock
from opensvc_hb.linux.managers import external_manager, package_manager, unit_groups
from opensvc_hb.linux.managers.external_manager import (
    ExternallyManaged,
    ManagerError,
    ManagerReply,
    ReportedState,
)
from opensvc_hb.linux.managers.package_manager import busy_packager
from opensvc_hb.linux.managers.systemd_unit import (
    Unit,
    file_error,
    reply_from,
    show_argv,
    timespan_s,
    turn_at_systemd,
    unit_and_triggered,
    unit_name,
)
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.managers.unit_groups import unit_of_group
from opensvc_hb.linux.managers.unit_ties import ordering_cycle
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.linux.process.table import read_pid, signal_process
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.linux.tracking.still_held import NodeHoldings
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root
from tests.unit.agent_site import BASE, Site
from tests.unit.driver_loader import Recorder, context, converted, driver, module
from tests.unit.fake_systemd import SYSTEMCTL, FakeSystemd
from tests.waiting import LIMIT_S


@pytest.mark.parametrize(
    ("active", "sub", "says"),
    [
        ("active", "running", ReportedState.UP),
        ("active", "exited", ReportedState.UP),
        ("reloading", "reload", ReportedState.UP),
        ("deactivating", "stop-sigterm", ReportedState.UP),
        ("activating", "start-pre", ReportedState.UNKNOWN),
        ("activating", "auto-restart", ReportedState.DOWN),
        ("activating", "auto-restart-queued", ReportedState.UNKNOWN),
        ("inactive", "dead", ReportedState.DOWN),
        ("failed", "failed", ReportedState.DOWN),
        ("maintenance", "", ReportedState.UNKNOWN),
        ("", "", ReportedState.UNKNOWN),
    ],
)
def test_status_follows_systemd_unit_state(active, sub, says):
    found = {"ActiveState": active, "SubState": sub, "StateChangeTimestampMonotonic": "1000000000"}
    answer = reply_from(found, 1001.0)
    assert (answer.state, answer.is_stopping) == (says, active == "deactivating")


def test_starting_unit_is_down_only_after_a_stated_limit():
    found = {"ActiveState": "activating", "SubState": "start", "StateChangeTimestampMonotonic": "1000000000"}
    assert reply_from(found, 9000.0).state is ReportedState.UNKNOWN
    assert reply_from(found, 2000.0, 600.0).state is ReportedState.DOWN


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("nginx", "nginx.service"),
        ("postgresql@15-main", "postgresql@15-main.service"),
        ("db@a.b", "db@a.b.service"),
        ("php8.2-fpm", "php8.2-fpm.service"),
        ("backup.timer", "backup.timer"),
    ],
)
def test_unit_names_are_accepted_in_same_forms_as_by_systemctl(text, name):
    assert unit_name(text) == name


@pytest.mark.parametrize(
    "text",
    ["srv-data.mount", "multi-user.target", "/etc/nginx", "a b", "db@", ".hidden", "php*", "ssh?", "[a-z]"],
)
def test_mount_units_and_other_non_application_units_are_refused(text):
    with pytest.raises(ValueError, match=r"unit"):
        unit_name(text)


def test_timer_resource_includes_unit_that_it_triggers():
    """Else a job would go on here while the other node begins the next one."""
    assert unit_and_triggered("backup.timer") == ("backup.timer", "backup.service")
    assert unit_and_triggered("nginx.service") == ("nginx.service",)


LOCKS = """
import fcntl, sys
file = open(sys.argv[1], "r+")
(fcntl.lockf if sys.argv[2] == "alone" else lambda *_: fcntl.lockf(file, fcntl.LOCK_SH))(file, fcntl.LOCK_EX)
print(flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize(("how", "name"), [("alone", "dpkg"), ("shared", "")])
def test_busy_package_manager_is_detected_by_its_lock(tmp_path, monkeypatch, how, name):
    lock = tmp_path / "lock"
    lock.touch()
    locks = {"rpm": [str(tmp_path / "none")], "dpkg": [str(lock)]}
    monkeypatch.setattr(package_manager, "LOCKS", locks)
    argv = [sys.executable, "-c", LOCKS, str(lock), how]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
        other.stdout.readline()
        assert busy_packager() == name
    assert busy_packager() == ""


def test_unit_triggered_by_timer_or_socket_is_derived_from_unit_files(tmp_path):
    folders = [str(tmp_path / "etc"), str(tmp_path / "lib")]
    for path, text in {
        "lib/other.timer": "[Timer]\nUnit=early.service\n",
        "etc/other.timer.d/x.conf": "[Timer]\nUnit = work.service\n",
        "lib/accept.socket": "[Socket]\nAccept=yes\n",
        "lib/copy@.timer": "[Timer]\nUnit=sync@%i.service\n",
        "lib/boot.timer": "[Timer]\nUnit=boot.target\n",
    }.items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
    started = {
        name: unit_and_triggered(name, folders)[1:] for name in ("other.timer", "accept.socket", "boot.timer")
    }
    assert started == {
        "other.timer": ("work.service",),
        "accept.socket": ("accept@.service",),
        "boot.timer": (),
    }
    assert unit_and_triggered("copy@home.timer", folders) == ("copy@home.timer", "sync@home.service")


def test_service_can_manage_all_instances_of_template_unit(tmp_path):
    group = tmp_path / "system.slice/system-accept.slice/accept@3-127.0.0.1:7777.service"
    group.mkdir(parents=True)
    (group / "cgroup.procs").write_text(f"{os.getpid()}\n")
    (found,) = unit_groups.processes_of("accept@.service", str(tmp_path))
    assert found.pid == os.getpid()
    owned = {"accept@.service": "web"}
    assert unit_groups.owner_of(f"0::/system.slice/{group.name}", owned) == "web"
    assert unit_groups.owner_of("0::/system.slice/other@3.service", owned) == ""


@pytest.mark.parametrize("unreadable", ["system.slice", "system.slice/web.service/cgroup.procs"])
def test_unit_whose_control_group_cannot_be_read_is_still_held(tmp_path, unreadable):
    tree = tmp_path / "fs/cgroup"
    (tree / "init.scope").mkdir(parents=True)
    unit = Holding(HoldingKind.UNIT, "web.service")
    assert NodeHoldings(sys=str(tmp_path)).still_held([unit]) == ()
    (tree / unreadable).parent.mkdir(parents=True, exist_ok=True)
    (tree / unreadable).symlink_to(tree / unreadable)  # even root cannot read that
    with pytest.raises(OSError, match="symbolic links"):
        unit_groups.processes_of(unit.name, str(tree))
    assert NodeHoldings(sys=str(tmp_path)).still_held([unit]) == (unit,)


def test_systemd_time_spans_are_parsed():
    assert (timespan_s("1min 30s"), timespan_s("1h"), timespan_s("infinity")) == (90.0, 3600.0, float("inf"))


def test_unit_is_identified_by_cgroup_path():
    slices = "0::/system.slice/system-postgresql.slice"
    assert unit_of_group(f"{slices}/postgresql@15-main.service/x") == "postgresql@15-main.service"
    assert (
        unit_of_group("0::/user.slice/user-0.slice/user@0.service/app.slice/db.service") == "user@0.service"
    )
    assert unit_of_group("0::/system.slice/_memory.service") == "memory.service"
    assert unit_of_group("0::/") == unit_of_group("") == ""


def test_unit_existence_is_determined_from_unit_files(tmp_path):
    (tmp_path / "db@.service").write_text("")
    (tmp_path / "web.service").symlink_to("/dev/null")
    assert file_error("db@1.service", [str(tmp_path)]) == ""
    assert "unmask" in file_error("web.service", [str(tmp_path)])
    assert "install" in file_error("db.service", [str(tmp_path)])


# -- whose it is ---------------------------------------------------------------------------------


class Systemctl:
    """Counts how often systemd has read its files."""

    def __init__(self):
        self.reloads = 0

    def __call__(self, argv, _limit_s):
        assert argv == ["systemctl", "daemon-reload"]
        self.reloads += 1
        return SimpleNamespace(status=0, stdout="", stderr="")


def test_systemd_drop_in_files_are_installed_and_removed_with_services(tmp_path):
    run, place = tmp_path / "run", tmp_path / "system"
    systemctl = Systemctl()
    drop_ins = DropIns(str(run), systemctl, place)
    wanted = {"nginx.service": "web", "db.service": "db", "db.timer": "db"}
    for _ in range(2):
        drop_ins.sync(
            {Holding(HoldingKind.UNIT, unit): name for unit, name in wanted.items()}, lambda _: True
        )
    assert (drop_ins.installed(), systemctl.reloads) == (wanted, 1)
    text = drop_ins.path_of("nginx.service").read_text()
    assert f"ConditionPathExists={run}/units/nginx.service\n" in text
    assert "Restart=no" in text
    assert "Restart=no" not in drop_ins.path_of("db.timer").read_text()
    drop_ins.sync({}, lambda svcname: svcname != "web")
    assert (drop_ins.installed(), systemctl.reloads) == ({"nginx.service": "web"}, 2)
    unit_groups.permit(str(run), "nginx.service", "web")
    drop_ins.sync({}, lambda _: True)
    assert drop_ins.installed(), "it runs by a start of the service"
    unit_groups.withdraw(str(run), ["nginx.service"])
    drop_ins.sync({}, lambda _: True)
    assert list(place.iterdir()) == []


SHOWN = """\
Id=opensvc-hb.service
After=basic.target cache.service

After=shop.service multi-user.target
Id=cache.service

Id=shop.service
After={}
"""


@pytest.mark.parametrize(
    ("after", "reported"),
    [
        ("multi-user.target", ""),
        (
            "opensvc-hb.service",
            "opensvc-hb.service starts after cache.service, cache.service starts after shop.service, "
            "shop.service starts after opensvc-hb.service: systemctl edit shop.service",
        ),
    ],
)
def test_unit_ordering_cycle_at_boot_is_reported(after, reported):
    output = ordering_cycle(
        lambda _argv, _limit_s: SimpleNamespace(status=0, stdout=SHOWN.format(after), stderr="")
    )
    assert output.endswith(reported)
    assert bool(output) is bool(reported)


# -- start and stop ------------------------------------------------------------------------------


class Ours(ExternallyManaged):
    """A program that another daemon runs: this test. It says what `words` say, the last one for ever."""

    name = "ours"

    def __init__(self, *words, script="exec sleep 1000", heeds=1):
        self.words = list(words)
        self.heeds = heeds
        self.orders = 0
        self.child = subprocess.Popen(["sh", "-c", f"{script}"], stdout=subprocess.PIPE)
        self.process = read_pid(self.child.pid)

    def query(self):
        return self.words.pop(0) if len(self.words) > 1 else self.words[0]

    def processes(self):
        self.child.poll()
        now = read_pid(self.process.pid)
        return (now,) if now is not None and now.alive else ()

    def order_stop(self):
        self.orders += 1
        if self.orders == self.heeds:
            signal_process(self.process, signal.SIGTERM)

    def order_start(self, limit_s):
        self.orders += 1


UP, DOWN, UNKNOWN = (
    ManagerReply(ReportedState.UP),
    ManagerReply(ReportedState.DOWN),
    ManagerReply(ReportedState.UNKNOWN, "no answer"),
)


@pytest.fixture
def ours():
    """Makes such things, and ends their programs."""
    made = []

    def make(*words, **more):
        made.append(Ours(*words, **more))
        return made[-1]

    yield make
    for thing in made:
        thing.child.kill()
        thing.child.wait()
        thing.child.stdout.close()


def test_unit_without_processes_gets_its_stop_order_while_its_state_is_unknown(ours):
    """A socket or a path unit stays active without a process, and a busy systemd may answer late."""
    thing = ours(UNKNOWN, script="exit")
    thing.child.wait()
    external_manager.stop(thing, boottime() + LIMIT_S, [].append)
    assert thing.orders == 1


def test_stop_completes_when_all_unit_processes_have_exited(ours):
    for says in (DOWN, UNKNOWN):
        thing, messages = ours(says), []
        external_manager.stop(thing, boottime() + LIMIT_S, messages.append)
        assert thing.processes() == ()
        assert thing.orders == (0 if says is DOWN else 1)


def test_stop_is_repeated_if_someone_restarts_unit(ours, monkeypatch):
    monkeypatch.setattr(Ours, "repeat_stop_s", 0.05)
    thing = ours(UNKNOWN, heeds=3)
    external_manager.stop(thing, boottime() + LIMIT_S, print)
    assert (thing.orders, thing.processes()) == (3, ())


def test_unit_that_does_not_stop_in_time_is_killed(ours):
    thing, messages = ours(UNKNOWN, script="trap '' TERM; echo; while :; do sleep 1; done"), []
    thing.child.stdout.readline()
    external_manager.stop(thing, boottime() + 0.1, messages.append)
    assert thing.processes() == ()
    assert "killed" in messages[0]


def test_unit_still_active_without_process_does_not_count_as_stopped(ours):
    thing = ours(UP)
    thing.child.kill()
    thing.child.wait()
    with pytest.raises(ManagerError, match="still up"):
        external_manager.stop(thing, boottime(), print)


def test_unit_is_not_started_while_processes_of_its_earlier_run_remain(ours):
    thing, messages = ours(UP), []
    external_manager.start(thing, LIMIT_S, messages.append)
    assert thing.processes() == ()
    assert "ended first" in messages[0]


# -- the resource --------------------------------------------------------------------------------


def test_unit_keyword_selects_systemd_driver():
    finder = DriverFinder()
    assert finder.choose("app", "", {"unit", "start"}).__name__ == "UnitApp"
    assert finder.choose("app", "", {"script", "start"}).__name__ == "SimpleApp"
    assert finder.choose("app", "").__name__ == "SimpleApp"


def test_units_and_scripts_share_one_start_order(tmp_path):
    unit, script = driver("app.unit"), driver("app.simple")
    driver_context = context(tmp_path, Recorder())
    first = unit("app#1", converted(unit, unit="db", start="5"), driver_context)
    second = script("app#2", converted(script, script="/srv/web", start="10", stop="10"), driver_context)
    third = unit("app#3", converted(unit, unit="cache"), driver_context)
    assert sorted([third, second, first], key=lambda one: one.sort_key) == [first, second, third]
    assert sorted([second, first, third], key=lambda one: one.stop_sort_key) == [third, second, first]


@pytest.mark.parametrize(("ago_s", "age_s"), [(60.0, 60.0), (None, 9000.0), (10000.0, 9000.0)])
def test_systemd_timer_does_not_repeat_job_that_already_ran_on_other_node(tmp_path, ago_s, age_s):
    """Else a persistent one makes up for last night's job at each switch."""
    unit = driver("app.unit")
    stamp = tmp_path / "stamp-backup.timer"
    stamp.touch()
    now = stamp.stat().st_mtime
    os.utime(stamp, (now - 9000.0, now - 9000.0))
    systemctl = FakeSystemd(tmp_path, {"backup.timer": {"Triggers": "backup.service"}, "backup.service": {}})
    reply = {"elsewhere_until": None if ago_s is None else now - ago_s}
    driver_context = context(tmp_path, systemctl, ask_daemon=lambda _: reply)
    kind = type("Timer", (unit,), {"timer_stamps": tmp_path})
    kind("app#1", converted(unit, unit="backup.timer"), driver_context).prepare()
    assert stamp.stat().st_mtime == pytest.approx(now - age_s)


@pytest.mark.parametrize(
    ("state", "tried_ago_s", "interval", "is_reset"),
    [
        ("inactive", None, "10s", False),
        ("inactive", 5.0, "2s", False),
        ("inactive", 5.0, "1h", True),
        ("inactive", 5.0, "infinity", True),
        ("inactive", None, "", True),
        ("failed", 5.0, "2s", True),
    ],
)
def test_start_limit_is_cleared_if_earlier_starts_may_count(tmp_path, state, tried_ago_s, interval, is_reset):
    """A start that our drop-in has blocked may count, too. Without an answer the limit is cleared."""
    tried_at_s = 0.0 if tried_ago_s is None else time.monotonic() - tried_ago_s
    properties = {
        "ActiveState": state,
        "ConditionTimestampMonotonic": round(tried_at_s * 1e6),
        "InactiveExitTimestampMonotonic": 0,
        "StartLimitIntervalUSec": interval,
    }
    systemd = FakeSystemd(tmp_path, {"db.service": properties})
    unit = Unit("db.service", systemd.run)
    unit.query()
    unit.order_start(LIMIT_S)
    assert ("systemctl reset-failed -- db.service" in systemd.ran) is is_reset
    assert systemd.active == {"db.service"}


def test_probe_before_start_reads_no_arguments_of_a_unit_without_containers(tmp_path):
    """Users wait for this probe, and only the client of an engine can name a container."""
    unit = driver("app.unit")
    name = f"db{os.getpid()}.service"  # the probe also sees the processes of other tests' units
    systemd = FakeSystemd(tmp_path, {name: {"text": "ExecStart=/usr/bin/db --port 1"}})
    resource = unit("app#1", converted(unit, unit=name), context(tmp_path, systemd))
    assert resource.held() == ()
    assert {line.split()[0] for line in systemd.ran} == {"systemctl"}


def ordinary_unit(tmp_path, text="ExecStart=/usr/bin/db --port 1", **more):
    """A running unit as systemd shows it, and its resource."""
    unit = driver("app.unit")
    name = f"db{os.getpid()}.service"
    shown = {"ActiveState": "active", "DefaultDependencies": "yes", "NeedDaemonReload": "no", **more}
    systemd = FakeSystemd(tmp_path, {name: {"text": text, **shown}})
    return systemd, unit("app#1", converted(unit, unit=name), context(tmp_path, systemd))


def test_stop_gives_one_order_and_asks_nothing_while_systemd_works(tmp_path):
    """systemd runs no job while a request waits, so the polling of many stops would starve all of them."""
    systemd, resource = ordinary_unit(tmp_path)
    resource.stop()
    assert [line for line in systemd.ran if " show " not in line] == [systemd.ran[-1]]
    assert systemd.ran[-1].startswith("systemctl stop --job-mode=replace-irreversibly")
    assert systemd.active == set()


@pytest.mark.parametrize("shown", [{"Job": "7"}, {"DefaultDependencies": "no"}])
def test_stop_asks_for_a_halt_if_the_unit_does_not_rule_one_out(tmp_path, shown):
    systemd, resource = ordinary_unit(tmp_path, **shown)
    resource.stop()
    assert "systemctl is-system-running" in systemd.ran


def test_query_before_an_order_takes_its_turn_and_outlasts_a_stuck_holder(tmp_path):
    lock_fd = open_lock(tmp_path / "systemd.lock")
    with turn_at_systemd(str(tmp_path), LIMIT_S):
        assert not try_lock(lock_fd)
    assert try_lock(lock_fd)
    with turn_at_systemd(str(tmp_path), 0.02):
        pass
    os.close(lock_fd)


@pytest.mark.parametrize("reply", [UP, UNKNOWN])
def test_slow_stop_is_awaited_again_while_its_program_runs(ours, reply):
    class Slow(Ours):
        awaits_stop = True
        awaited = 0

        def await_stop(self, limit_s):
            self.awaited += 1
            if self.awaited < 3:
                raise TimedOutError("systemctl did not end")
            self.child.kill()
            self.child.wait()

    thing = ours(reply)
    thing.__class__ = Slow
    external_manager.stop(thing, boottime() + LIMIT_S, print)
    assert (thing.awaited, thing.processes()) == (3, ())


@pytest.mark.parametrize(
    ("text", "shown", "argv", "asks_bus"),
    [
        ("ExecStart=/bin/db -c a b\nEnvironment=A=1", {}, ("/bin/db", "-c", "a", "b"), False),
        ("ExecStart=/bin/db -c 'a b'\nEnvironment=A=1", {}, ("/bin/db", "-c", "a b"), True),
        ("ExecStart=/bin/db \\\n 'a b'\nEnvironment=A=1", {}, ("/bin/db", "a b"), True),
        ("ExecStart=/bin/db a\nEnvironment=A=1", {"NeedDaemonReload": "yes"}, ("/bin/db", "a"), True),
    ],
)
def test_bus_is_asked_only_if_a_word_may_have_a_blank(tmp_path, text, shown, argv, asks_bus):
    systemd, resource = ordinary_unit(tmp_path, text, **shown)
    settings = UnitGraph(systemd.run).settings_of(resource.label)
    assert (settings.commands[0].argv, settings.environment, settings.are_words_exact) == (
        argv,
        ("A=1",),
        True,
    )
    assert any(line.startswith("busctl") for line in systemd.ran) is asks_bus


RUNS = "ActiveState=active\nSubState=running\nResult=success\n"


def test_start_waits_for_a_systemd_that_reloads_for_half_a_minute():
    def run(argv, limit_s):
        if limit_s < 30.0:
            raise TimedOutError("systemctl did not end")
        return CommandResult(tuple(argv), 0, "ActiveState=failed\nLoadState=loaded\n", "")

    unit = Unit("nowhere.service", run)
    assert unit.query().state is ReportedState.UNKNOWN
    assert unit.require_loadable()["LoadState"] == "loaded"
    unit.order_start(600.0)


def test_only_a_start_waits_half_a_minute_for_the_units_dependencies(tmp_path):
    class Reloading(FakeSystemd):
        def run(self, argv, timeout_s, environment=None):
            if argv[-1] in ("cache.service", "other.service"):
                limits_s.append(timeout_s)
            return super().run(argv, timeout_s, environment)

    limits_s = []
    unit = driver("app.unit")
    name = f"db{os.getpid()}.service"
    systemd = Reloading(tmp_path, {name: {"Wants": "cache.service"}, "cache.service": {}})
    resource = unit("app#1", converted(unit, unit=name), context(tmp_path, systemd))
    resource.start()
    assert min(limits_s) >= 30.0
    resource.belongings.graph.fetch(["other.service"])
    assert limits_s[-1] <= 10.0


def test_running_unit_that_fails_its_check_is_down_and_restarted(tmp_path, monkeypatch):
    unit, show = driver("app.unit"), " ".join(show_argv("nowhere.service"))
    hangs = TimedOutError("'/bin/true' did not end within 10 s, killed")
    transcript = [(show, (0, RUNS, "")), ("/bin/true", (0, "", ""))]
    transcript += [(show, (0, RUNS, "")), ("/bin/true", (7, "", "connection refused"))]
    transcript += [(show, (0, RUNS, "")), ("/bin/true", hangs)]
    driver_context = context(tmp_path, Recorder(transcript), default=lambda _: None)
    resource = unit("app#1", converted(unit, unit="nowhere", check="/bin/true"), driver_context)
    resource.belongings.graph = UnitGraph(FakeSystemd(tmp_path, {"nowhere.service": {}}).run)
    assert [resource.status(), resource.status()] == [Status.UP, Status.DOWN]
    assert resource.messages == ["it runs, and its check ends with 7"]
    assert "connection refused" in (tmp_path / "var/log/opensvc/output/svc1.log").read_text()
    done = []
    monkeypatch.setattr(external_manager, "stop", lambda *_: done.append("stop"))
    monkeypatch.setattr(external_manager, "start", lambda *_: done.append("start"))
    monkeypatch.setattr(unit, "prepare", lambda _: done.append("prepare"))
    resource.start()
    assert done == ["stop", "prepare", "start"]


@pytest.mark.parametrize(
    ("shown", "limit_s"),
    [
        ("ActiveState=failed", 0.0),
        ("ActiveState=inactive\nJob=", 0.0),
        ("ActiveState=inactive\nJob=71", math.inf),
        ("ActiveState=activating\nSubState=auto-restart", math.inf),
        (RUNS, math.inf),
        ("", math.inf),
    ],
)
def test_unit_is_awaited_after_its_start_unless_systemd_reports_its_end(tmp_path, shown, limit_s):
    """A queued job may still start it, and silence is no report."""
    unit = driver("app.unit")
    systemctl = Recorder([(" ".join(show_argv("nowhere.service")), (0, shown, ""))])
    resource = unit("app#1", converted(unit, unit="nowhere"), context(tmp_path, systemctl))
    resource.belongings.graph = UnitGraph(FakeSystemd(tmp_path, {"nowhere.service": {}}).run)
    assert resource.wait_limit_s() == limit_s


def test_check_keyword_of_systemd_unit_resource_must_be_a_command(tmp_path):
    site = Site(tmp_path)
    for text, message in (("unit = db\ncheck = 1", "whole path"), ("check = /bin/true", "or unit")):
        site.service("svc", f"{BASE}[app#1]\n{text}\n")
        [error] = site.loader.validate("svc")[0]
        assert message in str(error)


def test_unit_does_not_count_as_down_when_systemd_is_unresponsive(tmp_path):
    class Silent(Recorder):
        def run(self, argv, timeout_s):
            return SimpleNamespace(status=1, stdout="", stderr="Failed to get properties: Connection reset\n")

    unit = driver("app.unit")
    resource = unit("app#1", converted(unit, unit="nowhere"), context(tmp_path, Silent()))
    assert resource.status() is Status.WARN
    assert "Connection reset" in resource.messages[0]

    socket = unit("app#1", converted(unit, unit="nowhere.socket"), context(tmp_path, Silent()))
    with pytest.raises(ActionError, match="only it knows whether"):
        socket.held()


def test_briefly_disconnected_systemd_is_queried_again():
    """systemd answers "disconnected" while it re-executes itself."""
    answers = [
        SimpleNamespace(status=1, stdout="", stderr="disconnected"),
        SimpleNamespace(status=0, stdout="ActiveState=active\nSubState=running\n", stderr=""),
    ]
    assert external_manager.settled_state(Unit("web.service", lambda _argv, _limit_s: answers.pop(0))) == UP


STOPPED = (
    "ActiveState=inactive\nResult=success\nActiveExitTimestampMonotonic=2\nExecMainExitTimestampMonotonic=3\n"
)


@pytest.mark.parametrize(
    ("manager", "is_ours", "answer"),
    [("dpkg", True, Answers.UPGRADING), ("", True, Answers.STOPPED), ("", False, Answers.DOWN)],
)
def test_externally_stopped_unit_is_not_treated_as_failed(tmp_path, monkeypatch, manager, is_ours, answer):
    monkeypatch.setattr(module("_unit_stops"), "busy_packager", lambda: manager)
    unit = driver("app.unit")
    systemctl = Recorder([(" ".join(show_argv("nowhere.service")), (0, STOPPED, ""))])
    driver_context = context(tmp_path, systemctl, runtime=str(tmp_path))
    resource = unit("app#1", converted(unit, unit="nowhere"), driver_context)
    if is_ours:
        unit_groups.permit(str(tmp_path), "nowhere.service", "svc1")
    assert resource.status() is Status.DOWN
    found = ResourceStatus("app#1", Status.DOWN, tuple(resource.messages), resource.cause, monitor=True)
    [report] = service_report("svc1", ServiceStatus((found,))).resources
    assert report.status is answer
    assert manager in report.detail


def test_alarm_about_a_failed_unit_names_its_journal_and_quotes_nothing(tmp_path):
    def run(argv, _limit_s):
        failed = "LoadState=loaded\nActiveState=failed\nResult=exit-code\n"
        return CommandResult(argv, 0, "FATAL: no licence\n" if argv[0] == "journalctl" else failed, "")

    unit = driver("app.unit")
    resource = unit(
        "app#1",
        converted(unit, unit="nowhere"),
        context(tmp_path, Recorder([]), run=run, runtime=str(tmp_path)),
    )
    unit_groups.permit(str(tmp_path), "nowhere.service", "svc1")
    assert resource.status() is Status.DOWN
    found = ResourceStatus("app#1", Status.DOWN, tuple(resource.messages), resource.cause, monitor=True)
    [report] = service_report("svc1", ServiceStatus((found,))).resources
    assert report.detail.endswith("see journalctl -u nowhere.service")


@pytest.mark.parametrize("is_started", [False, True])
def test_process_that_a_failed_stop_has_left_is_no_stray_unit(tmp_path, monkeypatch, is_started):
    root = Root(tmp_path)
    root.run.mkdir(parents=True)
    if is_started:
        started_flag.set_started(root, "svc1")
    monkeypatch.setattr(Unit, "processes", lambda _unit: ["a process"])
    unit = driver("app.unit")
    driver_context = context(tmp_path, Recorder([]), runtime=str(root.run))
    resource = unit("app#1", converted(unit, unit="nowhere"), driver_context)
    resource.is_elsewhere = True
    assert len(list(resource._stray_warnings())) == (not is_started)


@pytest.mark.slow
def test_symlink_named_after_unit_acts_as_its_start_script(tmp_path):
    (tmp_path / "systemctl").write_text(SYSTEMCTL)
    (tmp_path / "systemctl").chmod(0o755)
    (tmp_path / "systemctl.state").write_text("inactive")
    launcher = tmp_path / "web.d/nowhere.service"
    launcher.parent.mkdir()
    launcher.symlink_to(Path(sys.executable).parent / "hbmgr")
    environment = {**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}", "OSVC_ROOT": str(tmp_path)}

    def call(verb):
        return subprocess.run([launcher, verb], env=environment, timeout=LIMIT_S, check=False).returncode

    note = tmp_path / "run/opensvc/units/nowhere.service"
    assert [call(verb) for verb in ("status", "start", "status")] == [1, 0, 0]
    assert note.read_text() == "web\n"
    assert [call(verb) for verb in ("stop", "status", "dance")] == [0, 1, 2]
    assert not note.exists()


@pytest.mark.parametrize(
    ("result", "exit_status", "explanation"),
    [
        ("protocol", 0, " (its program wrote no PID file, or ended before it was ready)"),
        ("exit-code", 3, " (exit status 3)"),
        ("exit-code", 0, ""),
    ],
)
def test_failed_start_explains_the_result_of_systemd(result, exit_status, explanation):
    """If ExecStartPre= fails, the main program's exit status is 0 and says nothing."""

    def run(argv, _limit_s):
        properties = f"LoadState=loaded\nActiveState=failed\nResult={result}\nExecMainStatus={exit_status}\n"
        output = "no such port\n" if argv[0] == "journalctl" else properties
        return SimpleNamespace(status=1 if "start" in argv else 0, stdout=output, stderr="")

    with pytest.raises(ManagerError) as failure:
        Unit("db.service", run).order_start(LIMIT_S)
    assert str(failure.value) == (
        f"systemctl start db.service: it failed with the result '{result}'{explanation}; "
        "see: journalctl -u db.service"
    )


@pytest.mark.parametrize(
    ("state", "has_died"),
    [
        ("ActiveState=failed", True),
        ("ActiveState=activating\nSubState=auto-restart", True),
        ("ActiveState=active\nNRestarts=1\nRestart=always", True),
        ("ActiveState=active\nNRestarts=0\nRestart=always", False),
        ("ActiveState=inactive", False),
    ],
)
def test_journal_of_a_program_that_has_died_is_named(state, has_died):
    unit = Unit("db.service", lambda argv, _limit_s: CommandResult(argv, 0, state, ""))
    unit.query()
    assert unit.last_failure(within_s=float("inf")) == ("see journalctl -u db.service" if has_died else None)
