"""The agent inside the daemon's runner: real processes, a real service, the real adapter."""

import logging
import queue
import subprocess
import sys

import pytest

from opensvc_hb.core.model.config import Monitored
from opensvc_hb.core.model.effects import RunAction
from opensvc_hb.core.model.events import ActionFinished, ActionResult
from opensvc_hb.core.model.states import ActionVerb, Avail
from tests.unit.agent_site import BASE, write_script
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow


TEXT = BASE + "[hb#0]\ntype = OpenHA\nname = web\n[fs#1]\ntype = fake\nfile = FILE:up\n"


def finished(runner, inbox, verb, action_id):
    runner.run(RunAction("web", "svc", action_id, verb, LIMIT_S))
    while True:
        event = inbox.get(timeout=LIMIT_S)
        if isinstance(event, ActionFinished) and event.action_id == action_id:
            return event


def test_runner_restarts_resource_and_runs_pre_monitor_command(site, runner, inbox):
    script = write_script(site.top / "before", f"#!/bin/sh\ntouch {site.top}/prepared\n")
    site.service("svc", TEXT.replace("[hb#0]", f"pre_monitor_action = {script}\n[hb#0]") + "monitor = true\n")
    runner.run(RunAction("web", "svc", 1, ActionVerb.RESTART, LIMIT_S, rid="fs#1", attempt="1/2"))
    event = inbox.get(timeout=LIMIT_S)
    assert (event.outcome, event.verb, event.avail) == (ActionResult.DONE, ActionVerb.RESTART, Avail.UNKNOWN)
    assert site.journal == ["start fs#1"]
    assert "try number 1/2" in (site.root.log / "svc.log").read_text()
    runner.run(RunAction("web", "svc", 2, ActionVerb.PREPARE, LIMIT_S))
    event = inbox.get(timeout=LIMIT_S)
    assert (event.outcome, event.verb) == (ActionResult.DONE, ActionVerb.PREPARE)
    assert (site.top / "prepared").exists()


def test_list_of_monitored_resources_is_passed_to_daemon(site, runner):
    site.service("svc", TEXT + "monitor = true\nrestart = 2\n")
    answers = queue.Queue()
    runner.declare(answers.put)
    [service] = answers.get(timeout=LIMIT_S).services
    assert service.monitoring.resources == (Monitored("fs#1", 2, must_be_seen_up=True, is_retried=True),)


def test_runner_reports_resulting_service_status_after_each_kind_of_action(site, runner, inbox):
    site.service("svc", TEXT)
    results = []
    for number, verb in enumerate(
        (ActionVerb.VERIFY, ActionVerb.START, ActionVerb.VERIFY, ActionVerb.ANNOUNCE, ActionVerb.STOP),
        start=1,
    ):
        event = finished(runner, inbox, verb, number)
        results.append((verb, event.outcome, event.avail))
        assert event.exit_status == 0
    assert [(verb, avail) for verb, _, avail in results if verb is not ActionVerb.ANNOUNCE] == [
        (ActionVerb.VERIFY, Avail.DOWN),
        (ActionVerb.START, Avail.UP),
        (ActionVerb.VERIFY, Avail.UP),
        (ActionVerb.STOP, Avail.DOWN),
    ]
    assert {outcome for _, outcome, _ in results} == {ActionResult.DONE}
    assert site.journal == ["start fs#1", "announce fs#1", "stop fs#1"]


def test_start_with_invalid_service_file_is_reported_as_failed(site, runner, inbox, caplog):
    site.service("svc", TEXT + "monitor = 5\n")
    with caplog.at_level(logging.INFO):
        event = finished(runner, inbox, ActionVerb.START, 1)
    assert (event.outcome, event.avail, event.exit_status) == (ActionResult.FAILED, Avail.UNKNOWN, 1)
    assert "fs#1.monitor: '5' is not a boolean" in caplog.text
    assert event.detail.startswith("exit status 1: SVC ")
    assert "fs#1.monitor: '5' is not a boolean" in event.detail


def test_terminal_hangup_does_not_interrupt_svcmgr_action(site):
    site.service(
        "svc", BASE + "[fs#1]\ntype = fake\nfile = FILE:up\nblocking_pre_stop = sh -c 'kill -HUP 0'\n"
    )
    (site.top / "up").touch()
    environment = site.variables
    argv = [sys.executable, "-m", "opensvc_hb.cli.svcmgr", "-s", "svc", "stop"]
    with subprocess.Popen(argv, env=environment, stderr=subprocess.PIPE, start_new_session=True) as command:
        command.stderr.close()
    assert not (site.top / "up").exists()
