"""A unit keeps its own restarts and time limits, and people may start it where its service runs."""

import contextlib
import os
import time

import pytest

from opensvc_hb.agent.monitoring.resource_monitor import monitoring_of, self_restarting_units
from opensvc_hb.agent.resource import ActionError, Cause, Occasion, Status
from opensvc_hb.agent.service.holdings import managed_parts_of
from opensvc_hb.core.model.states import ActionVerb
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.core.queries.health import service_report
from opensvc_hb.errors import TimedOutError
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.managers import unit_groups
from opensvc_hb.linux.managers.slow_start import last_wait_at
from opensvc_hb.linux.managers.unit_drop_ins import DropIns
from opensvc_hb.linux.managers.unit_graph import UnitGraph
from opensvc_hb.linux.process.bounded_io import CommandResult
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.runner.protocol.messages import Request
from opensvc_hb.runner.server.job import Job
from tests.unit.agent_site import BASE, Site
from tests.unit.driver_loader import context, converted, driver
from tests.unit.fake_systemd import FakeSystemd

NAME = f"shop{os.getpid()}.service"  # a probe also sees the processes of other tests' units
RESTARTING = {"ActiveState": "activating", "SubState": "auto-restart", "Restart": "always", "NRestarts": "2"}


class Systemd(FakeSystemd):
    """Its starts time out `slow_starts` times while the job goes on, or they fail."""

    slow_starts = 0
    fails = False

    def run(self, argv, timeout_s, environment=None):
        if argv[0] == "journalctl" or (self.fails and argv[1] == "start") or argv[0] == "/bin/false":
            return CommandResult(tuple(argv), 1, "", "")
        if argv[1] == "start" and self.slow_starts:
            self.slow_starts -= 1
            self.units[NAME].update(ActiveState="activating", SubState="start", Job="7")
            raise TimedOutError("systemctl did not end in time")
        return super().run(argv, timeout_s, environment)


def unit_app(tmp_path, properties=(), **options):
    systemd = Systemd(tmp_path, {NAME: dict(properties)})
    kind = driver("app.unit")
    driver_context = context(tmp_path, systemd, default=lambda _: None)
    return kind("app#1", converted(kind, unit=NAME, **options), driver_context), systemd


@pytest.mark.parametrize("stays_here", [True, False])
def test_failed_start_leaves_the_permit_only_where_the_service_goes_on_running(tmp_path, stays_here):
    app, systemd = unit_app(tmp_path)
    app.start()
    app.stays_here = stays_here
    app.stop()
    assert unit_groups.is_permitted(app.context.runtime, NAME) is stays_here
    systemd.fails = True
    with pytest.raises(ActionError):
        app.start()
    assert unit_groups.is_permitted(app.context.runtime, NAME) is stays_here


@pytest.mark.parametrize(
    ("is_last_node", "settings", "goes_on"),
    [
        (True, {"RestartUSec": "3s"}, True),
        (True, {"RestartUSec": "100ms", "StartLimitIntervalUSec": "0"}, True),
        (True, {"RestartUSec": "100ms", "StartLimitIntervalUSec": "10s"}, False),
        (True, {"RestartUSec": "3s", "ActiveState": "failed", "SubState": "failed"}, False),
        (False, {"RestartUSec": "3s"}, False),
    ],
)
def test_only_the_last_node_leaves_a_failing_unit_to_a_systemd_that_keeps_trying(
    tmp_path, is_last_node, settings, goes_on
):
    app, systemd = unit_app(tmp_path, {**RESTARTING, **settings})
    app.context = app.context._replace(ask_daemon=lambda _: {"starts_on_last_node": is_last_node})
    systemd.fails = True
    with contextlib.nullcontext() if goes_on else pytest.raises(ActionError):
        app.start()
    assert (app.activated, unit_groups.is_permitted(app.context.runtime, NAME)) == (goes_on, goes_on)


def test_start_waits_as_long_as_systemd_does_and_tells_the_runner(tmp_path):
    app, systemd = unit_app(tmp_path)
    systemd.slow_starts = 20
    began_at = boottime()
    app.start()
    assert systemd.active == {NAME}
    assert last_wait_at(app.context.runtime, app.context.svcname) >= began_at


def test_stated_time_limit_ends_a_slow_start(tmp_path):
    app, systemd = unit_app(tmp_path, timeout="30")
    systemd.slow_starts = 1
    with pytest.raises(TimedOutError):
        app.start()


@pytest.mark.parametrize(("unit_limit", "is_advised"), [("infinity", True), ("1min", True), ("30s", False)])
def test_check_advises_a_longer_stop_only_if_systemd_would_wait_longer(tmp_path, unit_limit, is_advised):
    app, _systemd = unit_app(tmp_path, {"TimeoutStopUSec": unit_limit}, timeout="30")
    advice = [finding for finding in app.findings(Occasion.CHECK) if "stop_timeout" in finding.cause]
    assert len(advice) == is_advised


@pytest.mark.parametrize(
    ("verb", "waited_at", "deadline"),
    [
        (ActionVerb.START, 1590.0, 2190.0),
        (ActionVerb.RESTART, 900.0, 1600.0),
        (ActionVerb.STOP, 1590.0, 1600.0),
    ],
)
def test_runner_counts_the_limit_of_a_start_from_its_last_wait_for_a_unit(verb, waited_at, deadline):
    job = Job(Request("svc", "svc", 1, verb, 600.0), 1600.0)
    job.allow_for_slow_unit(waited_at)
    assert job.deadline == deadline


def test_unit_that_systemd_is_about_to_restart_is_down_and_not_released(tmp_path):
    """Otherwise another node could start the service a moment before systemd does."""
    app, systemd = unit_app(tmp_path, RESTARTING)
    assert app.held() == ()
    unit_groups.permit(app.context.runtime, NAME, "svc")
    assert (app.status(), app.cause, app.manager_restarts) == (Status.DOWN, Cause.RESTARTING, 2)
    assert app.held()
    app.stop()
    assert systemd.units[NAME]["ActiveState"] == "inactive"
    assert app.held() == ()


@pytest.mark.parametrize(("age_s", "status"), [(1.0, Status.WARN), (61.0, Status.DOWN)])
def test_unit_that_systemd_has_restarted_has_its_time_to_get_ready(tmp_path, age_s, status):
    since = {
        "ActiveState": "active",
        "StateChangeTimestampMonotonic": round((time.monotonic() - age_s) * 1e6),
    }
    app, _ = unit_app(tmp_path, {**RESTARTING, **since}, check="/bin/false")
    app.ready_limit_s = 60.0
    assert app.status() is status


@pytest.mark.parametrize(
    ("more", "count"), [({}, 2), ({"frozen": True}, None), ({"is_in_action": True}, None)]
)
def test_count_of_restarts_reaches_the_monitor_unless_the_service_is_left_alone(more, count):
    resource = ResourceStatus("app#1", Status.UP, manager_restarts=2, monitor=True)
    [report] = service_report("web", ServiceStatus((resource,), **more)).resources
    assert report.manager_restarts == count


@pytest.mark.parametrize(
    ("default", "section", "command", "keeps_restart"),
    [
        ("", "", "/srv/shop", True),
        ("", "monitor = true\nrestart = 2\n", "/srv/shop", True),
        ("", "restart = 0\n", "/srv/shop", False),
        ("monitor_action = none\n", "monitor = true\n", "/srv/shop", False),
        ("", "", "/usr/bin/systemd-run /srv/shop", False),
        ("", "untracked = su\n", "/srv/shop", False),
        ("", "containers = shop\n", "/srv/shop", False),
    ],
)
def test_which_units_keep_their_own_restarts(tmp_path, default, section, command, keeps_restart):
    site = Site(tmp_path)
    site.service("svc", f"{BASE}{default}[app#1]\nunit = {NAME}\n{section}")
    service = site.loader.service("svc")
    systemd = FakeSystemd(tmp_path, {NAME: {"text": f"ExecStart={command}"}})
    managed_parts_of(service)["app#1"].graph = UnitGraph(systemd.run)
    assert list(self_restarting_units(service, monitoring_of(service), ())) == [NAME] * keeps_restart


def test_own_restart_is_behind_the_permit_and_outlasts_a_silent_manager(tmp_path):
    drop_ins = DropIns("/run/opensvc", FakeSystemd(tmp_path, {}).run, tmp_path)
    units = {Holding(HoldingKind.UNIT, NAME): "svc"}
    for is_known, self_restarting in ((True, [NAME]), (False, [])):
        drop_ins.sync(units, lambda _, is_known=is_known: is_known, self_restarting)
        lines = drop_ins.path_of(NAME).read_text().splitlines()
        assert f"ExecCondition=+test -e /run/opensvc/units/{NAME}" in lines
        assert "Restart=no" not in lines
    drop_ins.sync(units, lambda _: True)
    assert "Restart=no" in drop_ins.path_of(NAME).read_text()
