"""Monitored resources in the agent: what is declared, how one is restarted, what the command says."""

from types import SimpleNamespace

import pytest

from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.config.tags import tag_notices
from opensvc_hb.agent.monitoring.background_status import background_status
from opensvc_hb.agent.monitoring.resource_monitor import (
    monitoring_of,
    restart_resource,
    restart_until_up,
)
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.agent.support.frozen import freeze
from opensvc_hb.agent.support.lock import is_in_action, service_lock
from opensvc_hb.cli.svcmgr import _SvcmgrCommand
from opensvc_hb.core.model.config import MonitorAction, Monitored, Monitoring
from opensvc_hb.errors import ConfigurationErrors
from opensvc_hb.linux.tracking.process_tags import started_by
from tests.unit.agent_site import BASE, HEARTBEAT, Site, write_script

RESOURCE = "[fs#1]\ntype = fake\nfile = FILE:up\nmonitor = true\n"
STARTED = {"ok": True, "service": "svc", "state": "STARTED", "notes": []}


@pytest.fixture
def site(tmp_path):
    made = Site(tmp_path)
    made.answers["instance"] = STARTED
    made.answers["monitor"] = {"ok": True}
    return made


# -- what is declared -----------------------------------------------------------------------------

APP = "[app#1]\nscript = /bin/true\nstart = 10\nstop = 10\n"


@pytest.mark.parametrize(
    ("default", "section", "moves", "is_retried"),
    [
        ("", APP + "monitor = true\n", True, True),
        ("", APP + "monitor = true\nrestart = 0\n", True, False),
        ("restart = 0\n", APP + "monitor = true\n", True, False),
        ("monitor_action = none\n", APP + "monitor = true\nrestart = 2\n", True, False),
        ("monitor_action = none\n", APP + "restart = 2\n", False, True),
        ("", APP + "optional = true\nrestart = 2\n", False, True),
        ("", RESOURCE, True, False),
        ("", RESOURCE + "restart = 1\n", True, True),
    ],
)
def test_file_decides_whether_a_resource_moves_and_is_retried(site, default, section, moves, is_retried):
    site.service("svc", BASE + default + section)
    [resource] = monitoring_of(site.loader.service("svc")).resources
    assert (resource.moves, resource.is_retried) == (moves, is_retried)


def test_status_names_a_resource_with_restart_and_without_monitor_as_watched(site):
    site.service("svc", BASE + APP + "restart = 2\n")
    assert background_status(site.loader, "svc").resource("app#1").is_watched


@pytest.mark.parametrize(
    ("tags", "meant"),
    [
        ("restart-on-hang", ["restart_on_hang"]),
        ("Independen no_action", ["independent", "noaction"]),
        ("restart_on_hang,web", ["restart_on_hang"]),
        ("restart_on_hang dependent restart web", []),
    ],
)
def test_near_miss_of_one_of_our_tags_gets_a_note(site, tags, meant):
    site.service("svc", f"{BASE}{APP}tags = {tags}\n")
    notices = tag_notices(site.loader.service("svc").config)
    assert [notice.what.rstrip("?").split()[-1] for notice in notices] == meant


def test_monitored_resources_are_passed_to_daemon_in_start_order(site):
    site.service(
        "svc",
        BASE + "monitor_action = switch\nmax_moves = 3\nmove_window = 60\nrestart_window = 30\n"
        "pre_monitor_action = /bin/dump it\n"
        + HEARTBEAT
        + "[container#1]\ntype = fake\nfile = FILE:a\nmonitor_on = n1\n"
        + "[fs#2]\ntype = fake\nfile = FILE:b\nmonitor = true\nrestart = 2\n"
        + "[fs#3]\ntype = fake\nfile = FILE:c\nmonitor = true\ndisable = true\n"
        + "[fs#4]\ntype = fake\nfile = FILE:d\nmonitor_on = n2\n",
    )
    assert monitoring_of(site.loader.service("svc")) == Monitoring(
        (
            Monitored("fs#2", 2, must_be_seen_up=True, is_retried=True),
            Monitored("container#1", 2, must_be_seen_up=True, is_retried=True),
        ),
        MonitorAction.SWITCH,
        30.0,
        3,
        60.0,
        True,
        is_moves_max_stated=True,
    )
    [declared] = EmbeddedAgent(site.root, "n1", site.loader).declare().services
    assert declared.monitoring.resources == monitoring_of(site.loader.service("svc")).resources


def test_monitor_keyword_in_default_section_applies_to_every_resource(site):
    site.service(
        "svc", BASE + "monitor = true\nrestart = 1\n" + HEARTBEAT + RESOURCE.replace("monitor = true\n", "")
    )
    monitoring = monitoring_of(site.loader.service("svc"))
    assert monitoring.resources == (Monitored("fs#1", 1, must_be_seen_up=True, is_retried=True),)
    assert monitoring.action is MonitorAction.SWITCH


@pytest.mark.parametrize(
    "line", ["monitor_action = stop", "max_moves = many", "max_moves = 101", "move_window = 0"]
)
def test_invalid_monitor_keyword_value_is_refused_with_line_number(site, line):
    site.service("svc", BASE + line + "\n" + HEARTBEAT + RESOURCE)
    with pytest.raises(ConfigurationErrors) as refused:
        site.loader.service("svc")
    assert f"svc.env:4: DEFAULT.{line.partition(' ')[0]}" in str(refused.value)


# -- what the daemon has done -----------------------------------------------------------------------


def test_resource_restart_succeeds_only_if_resource_is_up_afterwards(site):
    site.service("svc", BASE + HEARTBEAT + RESOURCE + "[fs#2]\ntype = fake\nfile = FILE:other\n")
    adapter = EmbeddedAgent(site.root, "n1", site.loader)
    assert adapter.restart("svc", "fs#1", "1/2") == 0
    assert site.journal == ["start fs#1"]
    assert site.log == [
        "INFO SVC restart resource fs#1. try number 1/2",
        "INFO SVC monitored resource fs#1 restarted. abording TOC.",
    ]
    site.service("svc", BASE + HEARTBEAT + RESOURCE.replace("up\n", "more\nfails = start\n"))
    assert adapter.restart("svc", "fs#1", "2/2") == 1


def test_resource_restart_rechecks_that_node_may_run_service_after_waiting_for_lock(site):
    """The lease may have ended meanwhile, and another node have the service."""
    site.service("svc", BASE + HEARTBEAT + RESOURCE)
    asked = []

    def may_begin():
        asked.append(is_in_action(site.root, "svc"))
        return False

    assert EmbeddedAgent(site.root, "n1", site.loader).restart("svc", "fs#1", "1/2", may_begin) == 1
    assert (asked, site.journal) == ([True], [])


def test_resource_restart_with_invalid_service_file_fails_with_error(site):
    site.service("svc", BASE + HEARTBEAT + RESOURCE + "optional = perhaps\n")
    assert EmbeddedAgent(site.root, "n1", site.loader).restart("svc", "fs#1", "1/1") == 1
    assert any("fs#1.optional: 'perhaps' is not a boolean" in line for line in site.log)


def test_pre_monitor_action_is_run_and_its_failure_logged(site):
    site.service("svc", BASE + "pre_monitor_action = /bin/dump it\n" + HEARTBEAT + RESOURCE)
    adapter = EmbeddedAgent(site.root, "n1", site.loader)
    site.results["/bin/dump"] = CommandResult(("/bin/dump", "it"), 3, "half of it\n", "")
    assert adapter.prepare("svc") == 3
    assert site.commands == [["/bin/dump", "it"]]
    assert site.log[-1] == "ERROR SVC pre_monitor_action failed with status 3"


def test_status_taken_during_running_action_is_marked_busy(site):
    assert not is_in_action(site.root, "svc")
    with service_lock(site.root, "svc", 0.0, "stop"):
        assert is_in_action(site.root, "svc")
    assert not is_in_action(site.root, "svc")
    with service_lock(site.root, "svc", 0.0, "syncnodes"):
        assert not is_in_action(site.root, "svc")


# -- the command --------------------------------------------------------------------------------------


@pytest.mark.parametrize(("ready_after", "status"), [(0.01, 0), (1, 0), (9, 1)])
def test_restart_waits_up_to_ready_timeout_for_resource(site, ready_after, status):
    script = write_script(site.top / "app.sh", f'#!/bin/sh\n[ "$1" = start ] || test -e {site.top}/up\n')
    text = f"[app#1]\nscript = {script}\nstart = 1\nstop = 1\ncheck = 1\nready_timeout = 5\n"
    site.service("svc", BASE + HEARTBEAT + text + "untracked = at\n")
    slept = []

    def sleep(seconds):
        slept.append(seconds)
        if sum(slept) >= ready_after:
            (site.top / "up").touch()

    loader = site.loader
    service = loader.service("svc", cluster=True)
    assert restart_resource(loader, service, "app#1", "1/1", sleep) == status
    assert sum(slept) <= min(ready_after + 1, 5)


@pytest.mark.parametrize(("limits_s", "exit_code"), [([60, 60, 60], 0), ([60, 60, 60, 0], 1)])
def test_restart_probes_quickly_at_first_and_gives_up_when_the_program_has_ended(site, limits_s, exit_code):
    limits_s = list(limits_s)
    slept = []
    log = site.loader.log("svc")
    result = restart_until_up(
        "app#1", lambda _: 0, lambda: not limits_s, lambda: limits_s.pop(0), log, slept.append
    )
    assert (result, slept) == (exit_code, [0.02] * 3)


@pytest.mark.slow
def test_restart_kills_program_whose_pid_file_is_lost(site):
    """The pid file is gone and the program runs: a start alone would give two copies of it."""
    script, pids = site.top / "app.sh", site.top / "pids"
    write_script(
        script,
        f"#!/bin/sh\ncd {site.top}\ncase $1 in\n"
        "start) setsid sleep 600 >/dev/null 2>&1 & echo $! | tee -a pids >pid ;;\n"
        "stop) kill $(cat pid) && rm pid ;;\nstatus) test -e pid ;;\nesac\n",
    )
    site.service("svc", f"{BASE}{HEARTBEAT}[app#1]\nscript = {script}\nstart = 1\nstop = 1\ncheck = 1\n")
    adapter = EmbeddedAgent(site.root, "n1", site.loader)
    try:
        assert adapter.start("svc") == 0
        (site.top / "pid").unlink()
        assert adapter.restart("svc", "app#1", "1/1") == 0
        running = [process.pid for process in started_by(str(site.root.run), "svc")]
        assert running == [int(pids.read_text().split()[1])]
    finally:
        adapter.stop("svc")


def test_container_whose_restart_policy_we_removed_is_restarted_but_never_causes_failover(site):
    app = "[app#{}]\nscript = /srv/launcher\nstart = 1\n"
    site.service("svc", BASE + HEARTBEAT + app.format(1) + "containers = podman:web\nmonitor = false\n")
    (declared,) = EmbeddedAgent(site.root, "n1", site.loader).declare().services
    assert declared.monitoring.resources == (Monitored("app#1", 5, moves=False, is_retried=True),)


@pytest.mark.parametrize(("more", "wait_s"), [("", 0.0), ("ready_timeout = 60\n", 120.0)])
def test_address_waits_longer_for_its_link_only_if_the_file_states_a_time(site, more, wait_s):
    """The default of `ready_timeout` would keep a service away from its clients for minutes."""
    address = "[ip#1]\ntype = fake\nfile = FILE:up\nmonitor = true\nrestart = 2\n"
    site.service("svc", BASE + HEARTBEAT + address + more)
    assert monitoring_of(site.loader.service("svc")) == Monitoring(
        (Monitored("ip#1", 2, must_be_seen_up=True, link_wait_s=wait_s, is_retried=True),)
    )


@pytest.mark.parametrize("is_frozen", [False, True])
def test_monitor_command_has_the_daemon_check_a_service_that_is_not_frozen(site, is_frozen):
    site.service("svc", BASE)
    requests = []
    if is_frozen:
        freeze(site.root, "svc")
    loader = site.loader.with_sender(requests.append)
    command = SimpleNamespace(loader=loader, line=SimpleNamespace(has=lambda _option: False))
    assert _SvcmgrCommand._run_resource_monitor(command, "svc") == int(is_frozen)
    assert requests == ([] if is_frozen else [{"request": "changed", "service": "svc"}])
