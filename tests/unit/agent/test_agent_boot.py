"""At a boot the embedded agent starts standby resources; one that stays down is an alarm."""

from dataclasses import replace
from pathlib import Path

import pytest

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.monitoring.background_status import background_status
from opensvc_hb.cli import mass_command
from opensvc_hb.core.model.states import State, Status
from opensvc_hb.core.model.status import ResourceStatus, ServiceStatus
from opensvc_hb.daemon.alarms.alarm_input import DaemonProblems
from opensvc_hb.daemon.alarms.services import resource_alarms
from tests.core_builders import NOW
from tests.unit.agent_site import BASE, FS, Site, write_script
from tests.unit.alarm_builders import alarm_lines, pair

UNIT = Path(__file__).parents[3] / "conf.d/systemd/opensvc-hb-boot.service"


def boot(site):
    """Do for the service what the unit does."""
    return run_action(site.loader, site.loader.service("svc"), "boot", Options())


def test_boot_time_systemd_unit_delays_neither_daemon_nor_system_boot():
    """A start may take minutes, and may itself wait for the end of the boot."""
    lines = UNIT.read_text().splitlines()
    assert {"Type=simple", "ExecStart=-/usr/bin/allservices boot --parallel --cron"} < set(lines)
    assert not [line for line in lines if line.startswith("Before=")]


@pytest.mark.parametrize(
    ("line", "done"),
    [("svc /bin/true n1 n2 /bin/true", []), ("svc n1", []), ("db /bin/true n1 n2 /bin/true", ["start fs#1"])],
)
def test_boot_action_does_not_start_cluster_managed_service(site, line, done):
    site.service("svc", f"{BASE}autostart_node = n1\n{FS}")
    site.root.hb.mkdir()
    (site.root.hb / "services").write_text(f"{line}\n")
    assert (boot(site), site.journal) == (0, done)


def test_always_on_app_script_that_is_down_raises_alarm_until_boot_action_starts_it(tmp_path):
    site, script = Site(tmp_path), tmp_path / "proxy"
    write_script(script, "#!/bin/sh\ncase $1 in start) touch $0.up ;; status) test -e $0.up ;; esac\n")
    app = f"[app#2]\nscript = {script}\nstart = 1\ncheck = 1\nalways_on = nodes\n"
    site.service("svc", f"{BASE}{FS}{app}[hb#0]\ntype = OpenHA\n")
    (alarm,) = resource_alarms("svc1", "svc", background_status(site.loader, "svc"))
    assert (alarm.cause[:11], alarm.command) == ("app#2: down", "svcmgr -s svc startstandby")
    notices = DaemonProblems(resources=[alarm])
    for state, age_s, is_reported in [
        (State.STOPPED, 60, True),
        (State.STOPPED, 1, False),
        (State.STARTED, 60, False),
    ]:
        assert (
            alarm.line in alarm_lines(replace(pair(state), started_at=NOW - age_s), notices)
        ) is is_reported
    assert (boot(site), site.journal) == (0, [])
    assert not list(resource_alarms("svc1", "svc", background_status(site.loader, "svc")))


@pytest.mark.parametrize(("is_restarted", "state", "is_reported"), [
    (False, State.STARTED, True),
    (True, State.STARTED, False),
    (False, State.STOPPED, False),
])  # fmt: skip
def test_dead_optional_program_is_a_warning_where_its_service_runs(is_restarted, state, is_reported):
    dead = ResourceStatus("app#1", Status.DOWN, group="app", optional=True, is_restarted=is_restarted)
    notices = DaemonProblems(resources=list(resource_alarms("svc1", "svc", ServiceStatus((dead,)))))
    lines = alarm_lines(pair(state), notices)
    assert any("app#1 is down, and nothing restarts" in line for line in lines) is is_reported


def test_system_halt_stops_services_that_are_not_cluster_managed(site, tmp_path, monkeypatch):
    """The daemon has stopped its own services by then, so no refusal is logged for them."""
    monkeypatch.setenv("OSVC_ROOT", str(tmp_path))
    monkeypatch.setenv("OSVC_NODENAME", site.node)
    monkeypatch.setattr(mass_command, "Loader", lambda *_: site.loader)
    site.service("svc", f"{BASE}autostart_node = n1\n{FS}")
    site.service("web", f"{BASE}{FS.replace('fs#1', 'fs#2')}[hb#0]\ntype = OpenHA\n")
    assert (boot(site), site.journal) == (0, ["start fs#1"])
    (words,) = (line.split()[1:] for line in UNIT.read_text().splitlines() if line.startswith("ExecStop="))
    words.remove("--parallel")
    assert (mass_command.main(words, "allservices"), site.journal) == (0, ["stop fs#1"])
