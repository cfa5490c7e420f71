"""Services driven only by scripts: run as OpenHA runs them, unless they belong to the agent."""

import logging
import os
import re
import signal
import sys

import pytest

from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.agent.adapters.script_services import ScriptService, declare_states
from opensvc_hb.agent.config.script_lines import find_script_service
from opensvc_hb.agent.support.lock import LockHeldError, service_lock
from opensvc_hb.agent.support.run_script import run_program
from opensvc_hb.core.model.config import Config, Service
from opensvc_hb.core.model.effects import RunAction
from opensvc_hb.core.model.events import ActionFinished, ActionResult
from opensvc_hb.core.model.states import ActionVerb, Avail
from opensvc_hb.daemon.configuration.composing import Loaded, combine
from opensvc_hb.daemon.configuration.files import ClusterFiles
from opensvc_hb.daemon.configuration.retained_services import FORGET_S
from opensvc_hb.daemon.configuration.settings import Settings
from opensvc_hb.linux.tracking import started_flag
from opensvc_hb.node.finding.file_errors import file_error
from opensvc_hb.node.services_table import read_checked, services_path
from opensvc_hb.runner.client.api import DeclaredServices
from tests.unit.agent_site import BASE, HEARTBEAT, write_script
from tests.unit.guardian_site import lives
from tests.waiting import LIMIT_S, growing_limits


def make_script(site, name, body, interpreter="#!/bin/sh"):
    path = write_script(site.top / name, f'{interpreter}\necho "{name} $*" >> {site.top}/calls\n{body}\n')
    return str(path)


def calls(site):
    path = site.top / "calls"
    lines = path.read_text().splitlines() if path.exists() else []
    path.unlink(missing_ok=True)
    return lines


def services(site, *lines):
    site.root.hb.mkdir(parents=True, exist_ok=True)
    services_path(site.root).write_text("".join(f"{line}\n" for line in lines))


def registry(site, body="exit 0", check="/bin/true"):
    services(site, f"registry {make_script(site, 'registry.sh', body)} n1 n2 {check}")


def test_check_script_runs_before_start_script_but_not_before_stop(site, adapter):
    registry(site, check=make_script(site, "check.sh", "exit 0"))
    assert adapter.verify("registry").avail.value == "down"
    assert adapter.start("registry") == 0
    assert calls(site) == ["check.sh start", "registry.sh start"]
    assert adapter.verify("registry").avail.value == "up"
    assert adapter.examine("registry", was_started=True).avail.value == "up"
    assert NodeAdapter(site.root, "n1", site.loader).verify("registry").avail.value == "up"
    assert adapter.announce("registry") == 0
    assert adapter.stop("registry") == 0
    assert calls(site) == ["registry.sh stop"]
    assert adapter.status("registry").totals.avail.text == "down"


def test_failed_check_script_prevents_start_script_from_running(site, adapter):
    registry(site, check=make_script(site, "check.sh", "exit 3"))
    assert adapter.start("registry") == 3
    assert calls(site) == ["check.sh start"]
    assert f"ERROR REGISTRY check script failed: {site.top}/check.sh exited with 3" in site.log
    assert adapter.verify("registry").avail.value == "down"


@pytest.mark.parametrize(("leave", "called"), [([False], []), ([True, False], ["check.sh start"])])
def test_permission_to_start_is_verified_after_taking_lock_and_after_check_script(
    site, adapter, leave, called
):
    registry(site, check=make_script(site, "check.sh", "exit 0"))
    answers = iter(leave)

    def may_begin():
        with pytest.raises(LockHeldError), service_lock(site.root, "registry", 0.0):
            pass
        return next(answers)

    assert adapter.start("registry", may_begin=may_begin) == 1
    assert calls(site) == called
    assert adapter.verify("registry").avail.value == "down"


def test_script_output_is_only_in_roots_log(site, adapter):
    refuses = "echo asking; echo; echo ' the  quorum server says no' >&2; exit 1"
    registry(site, check=make_script(site, "check.sh", refuses))
    assert adapter.start("registry") == 1
    assert site.log[-1].endswith("check.sh exited with 1")
    assert not any("quorum" in line for line in site.log)
    assert "quorum server says no" in (site.root.log / "output/registry.log").read_text()


def test_script_service_counts_as_down_after_failed_start_and_up_after_failed_stop(site, adapter):
    registry(site, "test -e $(dirname $0)/sick && exit 7 || exit 0")
    sick = site.top / "sick"
    assert adapter.start("registry") == 0
    sick.touch()
    assert adapter.stop("registry") == 7
    assert adapter.verify("registry").avail.value == "up"
    assert adapter.start("registry") == 7
    assert NodeAdapter(site.root, "n1", site.loader).verify("registry").avail.value == "down"


@pytest.mark.parametrize(
    ("body", "status", "words"),
    [
        ("exit 0", 0, []),
        ("exit 255", 255, ["{script} exited with 255"]),
        ("kill -TERM $$", 143, ["{script} was terminated by signal 15 (SIGTERM)"]),
    ],
)
def test_script_exit_status_is_logged_in_openha_wording(site, body, status, words):
    script = make_script(site, "s.sh", body)
    end = run_program([script, "start"], site.top / "out", lambda line: None)
    assert (end.status, list(end.errors)) == (status, [word.format(script=script) for word in words])


def test_unexecutable_script_gives_status_255(site):
    plain = write_script(site.top / "plain", "exit 0\n")
    for script, why in (("/nonexistent", "No such file or directory"), (str(plain), "Exec format error")):
        end = run_program([script, "start"], site.top / "out", lambda line: None)
        assert (end.status, end.errors) == (
            255,
            (f"Error: exec failed: {why}", f"{script} exited with 255"),
        )


def test_script_output_is_logged_and_its_background_daemon_is_not_waited_for(site):
    body = "echo one; echo two >&2; sleep 300 & echo $! > $(dirname $0)/pid; printf three"
    lines = []
    end = run_program([make_script(site, "s.sh", body), "start"], site.top / "out", lines.append)
    left = int((site.top / "pid").read_text())
    try:
        assert (end.status, lines) == (0, ["one", "two", "three"])
        assert os.readlink(f"/proc/{left}/fd/1") == str(site.top / "out")
    finally:
        os.kill(left, signal.SIGKILL)


def test_script_output_is_logged_while_script_is_still_running(site):
    gate = site.top / "gate"
    os.mkfifo(gate)
    opened = []

    def say(line):
        if line == "before":
            opened.append(os.open(gate, os.O_RDWR))  # lets the script go on

    script = make_script(site, "s.sh", f"echo before; : < {gate}; echo after")
    assert run_program([script, "start"], site.top / "out", say).status == 0
    assert opened
    os.close(opened[0])


@pytest.fixture
def ordinary_signals():
    """A test run in the background of a shell was started with some ignored."""
    before = {number: signal.signal(number, signal.SIG_DFL) for number in (signal.SIGINT, signal.SIGQUIT)}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.mark.usefixtures("ordinary_signals")
def test_script_runs_with_default_signal_handlers_and_service_marker_variables(site, adapter):
    """Nothing is ignored in it, unlike in OpenHA; the guardian's marks are there."""
    out = site.top / "seen"
    registry(
        site, f"grep SigIgn /proc/$$/status > {out}; env | grep OPENSVC_HB | sort >> {out}; pwd >> {out}"
    )
    assert adapter.start("registry") == 0
    ignored, *rest = out.read_text().splitlines()
    for number in (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM):
        assert not int(ignored.split()[1], 16) >> (number - 1) & 1
    assert re.fullmatch("OPENSVC_HB_START=[0-9a-f]{32}", rest.pop(3))
    assert rest == [
        "OPENSVC_HB_ACTION=start",
        f"OPENSVC_HB_ROOT={site.top}",
        "OPENSVC_HB_SERVICE=registry",
        "/",
    ]


def test_script_starts_even_if_its_output_file_cannot_be_written(site):
    (site.top / "file").touch()
    messages = []
    end = run_program([make_script(site, "s.sh", "echo x"), "start"], site.top / "file/out", messages.append)
    assert end.status == 0
    assert messages == [f"its output is lost: {site.top}/file/out: File exists"]


def test_services_are_listed_in_order_of_services_file(site, adapter):
    site.service("alpha", BASE + HEARTBEAT)
    site.service("web", BASE + HEARTBEAT)
    services(
        site,
        "registry /r.sh n2 n1 /bin/true",
        "web /etc/opensvc/web.cluster n1 n2 /bin/true",
        "far /f.sh n3 n4 /bin/true",
    )
    declared = adapter.declare()
    assert [(d.name, d.svcname, d.nodes) for d in declared.services] == [
        ("registry", "registry", ("n2", "n1")),
        ("web", "web", ("n1", "n2")),
        ("alpha", "alpha", ("n1", "n2")),
    ]
    assert (declared.services[0].start_limit_s, declared.services[0].stop_limit_s) == (600.0, 600.0)
    assert declared.errors == ()


def test_services_file_line_with_cluster_symlink_as_script_is_run_through_agent(site, adapter):
    site.service("svc", BASE + "start_timeout = 44\n[fs#1]\ntype = fake\nfile = FILE:up\n")
    link = site.top / "svc.cluster"
    link.symlink_to("/usr/bin/svcmgr")
    services(site, f"web {link} n2 n1 /bin/true")
    (declared,) = adapter.declare().services
    assert (declared.name, declared.svcname, declared.nodes) == ("web", "svc", ("n2", "n1"))
    assert declared.start_limit_s == 44.0
    assert find_script_service(site.root, "svc") is None
    assert adapter.start("svc") == 0
    assert site.journal == ["start fs#1"]
    assert adapter.verify("svc").avail.value == "up"


def test_cluster_symlink_without_service_file_is_reported(site, adapter):
    link = site.top / "svc.cluster"
    link.symlink_to("/usr/bin/svcmgr")
    services(site, f"web {link} n2 n1 /bin/true")
    declared = adapter.declare()
    assert (declared.services, declared.errors) == ((), ("svc: service does not exist",))


def test_service_config_file_overrides_conflicting_line_in_services_list_and_gives_error(site, adapter):
    site.service("svc", BASE + HEARTBEAT + "name = web\n")
    services(site, "web /x.sh n2 n1 /bin/true", "svc /y.sh n1 n2 /bin/true")
    declared = adapter.declare()
    assert [(d.name, d.nodes) for d in declared.services] == [("web", ("n1", "n2"))]
    assert [error.partition("hb/")[2] for error in declared.errors] == [
        "services:1: primary, secondary: n2, n1, but the service's own file, which counts, begins its nodes "
        "with n1, n2: make them equal",
        "services:2: service: svc is web in the heartbeat: write web here, on every node",
    ]


def test_invalid_services_list_does_not_affect_services_that_have_own_config_file(site, adapter):
    site.service("web", BASE + HEARTBEAT)
    services(site, "registry /r.sh n1")
    declared = adapter.declare()
    assert [d.name for d in declared.services] == ["web"]
    assert "services:1: columns: 3 columns" in declared.errors[0]


def test_invalid_line_in_services_list_affects_only_that_service(site, adapter):
    services(site, "registry /r.sh n1", "busybox /b.sh n1 n2 /bin/true")
    declared = adapter.declare()
    assert [d.name for d in declared.services] == ["busybox"]
    here = tuple(Service(d.name, d.svcname, d.nodes) for d in declared.services)
    files = cluster_files(site)
    before = in_force(files, "registry", "gone", gone_since={"registry": 0.0, "gone": 0.0})
    answer = DeclaredServices(here, declared.findings)
    loaded = combine(site.root, "n1", files, answer, before, FORGET_S, lambda _name: FORGET_S)
    assert {name: bool(one.obstacle) for name, one in loaded.config.services.items()} == {
        "busybox": False,
        "registry": True,
    }
    assert "services:1: columns: 3 columns" in loaded.config.services["registry"].obstacle


def cluster_files(site):
    return ClusterFiles(("n1", "n2"), (), None, Settings(), (), read_checked(services_path(site.root)))


def in_force(files, *names, **more):
    """What a daemon has read before: these services, of both nodes."""
    services = {name: Service(name, name, ("n1", "n2")) for name in names}
    return Loaded(Config("n1", ("n1", "n2"), (), services), files, (), **more)


def test_service_briefly_missing_from_agent_list_stays_configured(site):
    services(site, "registry /r.sh n1 n2 /bin/true", "moved /m.sh n3 n2 /bin/true")
    files = cluster_files(site)
    before = in_force(files, "registry", "moved", "gone", gone_since={"moved": 0.0, "gone": 0.0})
    loaded = combine(site.root, "n1", files, DeclaredServices((), ()), before, FORGET_S, lambda _name: True)
    assert list(loaded.config.services) == ["registry"]
    loaded = combine(site.root, "n1", files, DeclaredServices((), ()), before, FORGET_S)
    assert list(loaded.config.services) == ["registry", "moved", "gone"], "something of them runs here"


def test_service_with_broken_file_or_removed_heartbeat_section_stays_known_but_is_not_started(site):
    files = ClusterFiles(("n1", "n2"), (), None, Settings())
    for name in ("db", "db2"):
        site.service(name, BASE)
    error = f"{site.root.etc}/db2.env:3: hb#0.type: must be OpenHA"
    loaded = combine(
        site.root,
        "n1",
        files,
        DeclaredServices((), (file_error(f"{site.root.etc}/db2.env", error, ["db2"]),)),
        in_force(files, "db", "db2"),
    )
    assert {name: service.obstacle for name, service in loaded.config.services.items()} == {
        "db": "db: its file does not give it to the heartbeat any more: fix its nodes, or [hb#N]",
        "db2": f"db2: fix its file ({error})",
    }
    assert not loaded.complete


def test_unknown_node_in_services_file_is_reported_with_file_name(site, adapter):
    services(site, "registry /r.sh n1 n3 /bin/true")
    files = cluster_files(site)
    declared = tuple(Service(d.name, d.svcname, d.nodes) for d in adapter.declare().services)
    loaded = combine(site.root, "n1", files, DeclaredServices(declared, ()))
    assert tuple(finding.line for finding in loaded.problems) == (
        "registry: /etc/opensvc/hb/services: n3 not in /etc/opensvc/hb/nodes: the service is unmanaged",
    )


def test_force_start_and_force_stop_set_recorded_state_of_script_service(site, adapter):
    registry(site)
    site.service("web", BASE + HEARTBEAT)
    declare_states(site.root, {"registry": "STARTED", "web": "STARTED"})
    assert adapter.verify("registry").avail.value == "up"
    assert not started_flag.is_started(site.root, "web")
    declare_states(site.root, {"registry": "FROZEN_STOP"})
    assert adapter.verify("registry").avail.value == "up"
    declare_states(site.root, {"registry": "STOPPED"})
    assert adapter.verify("registry").avail.value == "down"


def test_manual_action_on_script_service_requires_cluster_option(site, call_svcmgr):
    registry(site)
    started_flag.set_started(site.root, "registry")
    refused = call_svcmgr("-s", "registry", "stop")
    assert (refused.returncode, "managed by a clusterware" in refused.stderr) == (1, True)
    assert call_svcmgr("-s", "registry", "--cluster", "startip").returncode == 1
    assert calls(site) == []
    assert call_svcmgr("-s", "registry", "--cluster", "stop").returncode == 0
    assert calls(site) == ["registry.sh stop"]
    assert not started_flag.is_started(site.root, "registry")


def test_second_concurrent_action_on_same_service_is_refused(site, adapter):
    registry(site)
    second = ScriptService(site.root, find_script_service(site.root, "registry"), site.loader.log("registry"))

    def may_begin():
        return second.act("stop", wait_lock_s=0.0) == 1

    assert adapter.start("registry", may_begin=may_begin) == 0
    assert calls(site) == ["registry.sh start"]


# -- inside the daemon's runner: real processes, the real factory ---------------------------


def finished(runner, inbox, verb, action_id, limit_s=LIMIT_S):
    runner.run(RunAction("registry", "registry", action_id, verb, limit_s))
    while True:
        event = inbox.get(timeout=LIMIT_S)
        if isinstance(event, ActionFinished) and event.action_id == action_id:
            return event


@pytest.mark.slow
def test_action_runner_starts_verifies_and_stops_script_service(site, runner, inbox, caplog):
    registry(site, "echo hello from $1")
    with caplog.at_level(logging.INFO):
        event = finished(runner, inbox, ActionVerb.START, 1)
        assert (event.outcome, event.avail, event.exit_status) == (ActionResult.DONE, Avail.UP, 0)
    assert any(
        record.name == "service.registry" and record.getMessage().endswith("started")
        for record in caplog.records
    )
    assert "hello from" not in caplog.text
    assert "hello from start" in (site.root.log / "output/registry.log").read_text()
    assert finished(runner, inbox, ActionVerb.VERIFY, 2).avail is Avail.UP
    event = finished(runner, inbox, ActionVerb.STOP, 3)
    assert (event.outcome, event.avail) == (ActionResult.DONE, Avail.DOWN)


@pytest.mark.slow
def test_hung_script_is_killed_with_its_children_at_timeout(site, runner, inbox):
    body = f"echo $$ > {site.top}/pid; exec {sys.executable} -c 'import time; time.sleep(600)'"
    registry(site, body)
    pid_file = site.top / "pid"
    for number, limit_s in enumerate(growing_limits(1.0), 1):
        event = finished(runner, inbox, ActionVerb.START, number, limit_s)
        assert event.outcome is ActionResult.TIMED_OUT
        if pid_file.exists() and pid_file.read_text():
            break
    assert not lives(int(pid_file.read_text()))
    assert finished(runner, inbox, ActionVerb.VERIFY, number + 1).avail is Avail.DOWN


@pytest.mark.skipif(os.geteuid() != 0, reason="the kernel tells root alone")
def test_stop_kills_processes_left_running_by_start_script(site, adapter):
    """The script exits with 0 and stops nothing. `su -` would give its program a new environment."""
    begins = f"test $1 = stop || env -i setsid sleep 300 >/dev/null 2>&1 & echo $! >>{site.top}/pids"
    registry(site, begins)
    assert adapter.start("registry") == 0
    pid = int((site.top / "pids").read_text().split()[0])
    assert adapter.stop("registry", at_once=True) == 0
    assert not lives(pid)
    assert [line for line in site.log if "still running after the stop" in line]
    assert adapter.held("registry").avail is Avail.DOWN
