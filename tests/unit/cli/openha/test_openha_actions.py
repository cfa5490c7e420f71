"""`service -A`: OpenHA's whole table of actions, its words, streams and exit codes; and what we refuse."""

import io
import itertools

import pytest

from opensvc_hb.cli.openha.actions import Action, ServiceSnapshot, refusal_text
from opensvc_hb.cli.openha.console import Console
from opensvc_hb.cli.openha.service import ServiceCommand
from opensvc_hb.cli.openha.view import ServiceView
from opensvc_hb.core.model.states import State
from opensvc_hb.node.finding.edge import script_result
from opensvc_hb.node.paths import Root
from tests.openha_fakes import FakeDaemon, FakeService, fake_console, write_cluster

ALL = [state for state in State if state is not State.FROZEN_START]

MAY_BEGIN = {
    Action.STOP: (lambda own, peer: own in (2, 8)),
    Action.START: (lambda own, peer: own in (0, 8) and peer in (0, 6, 8)),
    Action.FREEZE_STOP: (lambda own, peer: own in (0, 2, 4, 5)),
    Action.FREEZE_START: (lambda own, peer: own == 2 or (own == 0 and peer in (0, 6, 8))),
    Action.UNFREEZE: (lambda own, peer: own == 6),
    Action.FORCE_STOP: (lambda own, peer: True),
    Action.FORCE_START: (lambda own, peer: True),
}
"""OpenHA's table by number; START_READY as frozen started is FROZEN_START here, and tried apart."""


def command(tmp_path, daemon, has_terminal=True, services=""):
    write_cluster(tmp_path)
    if services:
        (tmp_path / "etc/opensvc/hb/services").write_text(services)
    console, stream = fake_console(has_terminal)
    return ServiceCommand(Root(tmp_path), console, daemon.ask, "n1", "Usage: it"), stream


def daemon_with(**states):
    """A daemon on n1 with services in (own state, the other node's)."""
    services = {
        name: FakeService(["n1", "n2"], {"n1": own, "n2": peer}) for name, (own, peer) in states.items()
    }
    return FakeDaemon("n1", services)


@pytest.mark.parametrize("action", Action)
def test_action_is_allowed_only_in_states_where_openha_allows_it(action):
    for own, peer in itertools.product(ALL, ALL):
        service = ServiceView("svc", "svc", "n1", "n2", (own, peer), is_ours=True)
        wrong = refusal_text(action, ServiceSnapshot(service, own, peer))
        assert (wrong == "") == MAY_BEGIN[action](int(own), int(peer)), (action, own, peer, wrong)
        if wrong:
            assert own.name in wrong


def test_service_in_maintenance_is_shown_as_in_openha_and_can_be_unfrozen(tmp_path):
    daemon = daemon_with(svc=("FROZEN_START", "STOPPED"))
    service, stream = command(tmp_path, daemon)
    assert service.run(["-A", "svc", "stop"]) == 255
    assert service.run(["-A", "svc", "unfreeze"]) == 0
    assert stream.getvalue().splitlines() == [
        "Cannot stop svc: service not in correct state (partner node is STOPPED, we are START_READY)",
        "Ready to UNFREEZE svc: we are (START_READY)",
        "Service svc UNFROZEN",
    ]


def test_unfreeze_does_not_claim_to_have_ended_the_agents_own_freeze(tmp_path):
    daemon = daemon_with(svc=("FROZEN_STOP", "STARTED"))
    status = daemon.document()
    status["services"]["svc"]["instances"]["n1"]["frozen"] = {"who": "the agent"}
    daemon.document = lambda: status
    daemon.answers["unfreeze"] = {"ok": True, "code": 0, "text": "svc: thaw it"}
    service, stream = command(tmp_path, daemon)
    assert service.run(["-A", "svc", "unfreeze"]) == 0
    assert stream.getvalue().splitlines()[1:] == ["svc: thaw it"]


def test_unfreeze_is_refused_while_service_is_about_to_start(tmp_path):
    """OpenHA would write STARTED although nothing runs."""
    service, stream = command(tmp_path, daemon_with(svc=("START_READY", "STOPPED")))
    assert service.run(["-A", "svc", "unfreeze"]) == 255
    assert stream.getvalue() == "Cannot UNFREEZE svc: not in FREEZE state (we are START_READY)\n"


def test_without_terminal_action_prints_nothing_and_reports_through_exit_code(tmp_path):
    service, stream = command(tmp_path, daemon_with(svc=("STARTED", "STOPPED")), has_terminal=False)
    assert service.run(["-A", "svc", "start"]) == 255
    assert service.run(["-A", "nosuch", "start"]) == 255
    assert service.run(["-A", "svc", "explode"]) == 255
    assert service.run(["-A", "svc", "stop"]) == 0
    assert stream.getvalue() == ""
    assert service.run(["-A", "svc", "freeze-start"]) == 0
    assert stream.getvalue() == "Ready to FREEZE svc: we are STOPPED\nService svc FROZEN-START\n"


@pytest.mark.parametrize(
    ("own", "peer", "message"),
    [
        ("STARTED", "STOPPED", "Ready to FREEZE svc: we are STARTED\nService svc FROZEN-START\n"),
        (
            "STOPPED",
            "STARTED",
            "Ready to FREEZE svc: we are STOPPED\nWarning: error in starting service svc\n",
        ),
        (
            "FROZEN_STOP",
            "STOPPED",
            "Cannot FREEZE-START svc: service not in STARTED/STOPPED state (we are FROZEN_STOP),\n",
        ),
    ],
)
def test_freeze_start_action_prints_its_message_even_without_terminal(tmp_path, own, peer, message):
    service, stream = command(tmp_path, daemon_with(svc=(own, peer)), has_terminal=False)
    assert service.run(["-A", "svc", "freeze-start"]) == (0 if own == "STARTED" else 255)
    assert stream.getvalue() == message


def test_errors_go_to_standard_error_and_notices_to_standard_output(tmp_path):
    write_cluster(tmp_path)
    daemon = daemon_with(svc=("STARTED", "STOPPED"))
    daemon.stop_fails, daemon.detail = True, "/s.sh exited with 4"
    out, err = io.StringIO(), io.StringIO()
    service = ServiceCommand(Root(tmp_path), Console(out, err, True), daemon.ask, "n1", "")
    assert service.run(["-A", "svc", "freeze-stop"]) == 255
    assert out.getvalue().splitlines() == [
        "Ready to FREEZE, we are STARTED",
        "Ready to stop svc: partner node is STOPPED we are STARTED",
    ]
    assert err.getvalue().splitlines() == [
        "/s.sh exited with 4",
        "failed to stop svc",
        "error in stopping service svc",
    ]


@pytest.mark.parametrize(
    ("detail", "words"),
    [
        ("exit status 4: FOO /usr/local/sbin/foo.sh exited with 4", "/usr/local/sbin/foo.sh exited with 4"),
        ("/s.sh was terminated by signal 9 (SIGKILL)", "/s.sh was terminated by signal 9"),
        ("fs#1: mount failed", "fs#1: mount failed"),
        ("", ""),
    ],
)
def test_script_exit_is_reported_in_openha_wording(detail, words):
    assert script_result(detail) == words


@pytest.mark.parametrize("failing", ["/c.sh", "/s.sh"])
def test_output_distinguishes_failed_check_script_from_failed_start_script(tmp_path, failing):
    daemon = daemon_with(svc=("STOPPED", "STOPPED"))
    daemon.start_fails, daemon.detail = True, f"exit status 7: SVC {failing} exited with 7"
    service, stream = command(tmp_path, daemon, services="svc /s.sh n1 n2 /c.sh\n")
    assert service.run(["-A", "svc", "start"]) == 255
    messages = [f"{failing} exited with 7"]
    if failing == "/c.sh":
        messages += ["Service svc check script failed. State is now START_FAILED"]
    else:
        messages = [
            "Check script for service svc OK",
            *messages,
            "failed to start svc. State is now start-failed",
        ]
    assert stream.getvalue().splitlines()[1:] == messages


def test_action_on_all_services_exits_0_when_all_succeed(tmp_path):
    """OpenHA itself always exits with 255."""
    daemon = daemon_with(one=("STOPPED", "STARTED"), two=("STOPPED", "STARTED"))
    others = "alien /s.sh a b /bin/true\n"
    service, stream = command(tmp_path, daemon, services=others)
    assert service.run(["-A", "freeze-stop"]) == 0
    assert sorted(stream.getvalue().splitlines()[2:]) == [
        "Service one FROZEN-STOP",
        "Service two FROZEN-STOP",
    ]
    assert service.run(["-A", "freeze-stop"]) == 255


def test_an_action_on_all_services_goes_on_when_the_daemon_fails_on_one(tmp_path):
    daemon = daemon_with(one=("STARTED", "STOPPED"), two=("STOPPED", "STOPPED"))
    daemon.answers["force-start"] = {"ok": False, "code": 5, "error": "two: n2 is alive: use --force"}
    service, stream = command(tmp_path, daemon)
    assert service.run(["-A", "force-start"]) == 255
    assert stream.getvalue().count("two: n2 is alive: use --force") == 2


def test_force_stop_skips_resource_check_only_for_script_services(tmp_path):
    daemon = daemon_with(own=("STARTED", "STOPPED"), foreign=("STARTED", "STOPPED"))
    service, _ = command(tmp_path, daemon, services="foreign /s.sh n1 n2 /bin/true\n")
    for name in ("own", "foreign"):
        assert service.run(["-A", name, "force-stop"]) == 0
    forced = {m["services"][0]: m["force"] for m in daemon.asked if m["request"] == "command"}
    assert forced == {"own": False, "foreign": True}


def test_service_whose_script_links_to_svcmgr_is_treated_as_agent_service(tmp_path):
    script = tmp_path / "web.cluster"
    script.symlink_to("/usr/bin/svcmgr")
    daemon = daemon_with(web=("STARTED", "STOPPED"))
    service, _ = command(tmp_path, daemon, services=f"web {script} n1 n2 /bin/true\n")
    assert service.run(["-A", "web", "force-stop"]) == 0
    assert daemon.asked[-1]["force"] is False


def test_daemon_refusal_is_printed_even_without_terminal(tmp_path):
    daemon = daemon_with(svc=("STARTED", "STOPPED"))
    why = "svc: resources are up here: stop them first, or: hbmgr force-stop svc --force"
    daemon.answers["force-stop"] = {"ok": False, "code": 5, "error": why}
    service, stream = command(tmp_path, daemon, has_terminal=False)
    assert service.run(["-A", "svc", "force-stop"]) == 255
    assert stream.getvalue() == f"{why}\n"


def test_rolled_back_start_fails_freeze_start_command_but_not_start_command(tmp_path):
    """OpenHA calls the service frozen started although it is stopped."""
    for word, code in (("start", 0), ("freeze-start", 255)):
        daemon = daemon_with(svc=("STOPPED", "STOPPED"))
        daemon.rolls_back, daemon.becomes = True, "STARTING"
        service, stream = command(tmp_path, daemon)
        assert service.run(["-A", "svc", word]) == code
        assert "rollback service svc state to STOPPED" in stream.getvalue()
        assert ("is not frozen" in stream.getvalue()) == (word == "freeze-start")


def test_start_blocked_by_cluster_rules_is_reported(tmp_path):
    daemon = daemon_with(svc=("STOPPED", "STOPPED"))
    daemon.answers["start"] = {"ok": False, "code": 5, "error": "svc: not started: the peer may be alive"}
    service, stream = command(tmp_path, daemon)
    assert service.run(["-A", "svc", "start"]) == 255
    assert stream.getvalue().splitlines()[-1] == "svc: not started: the peer may be alive"


def test_service_can_be_addressed_by_its_opensvc_name(tmp_path):
    daemon = daemon_with(web=("STARTED", "STOPPED"))
    daemon.services["web"].svcname = "web.example.com"
    service, stream = command(tmp_path, daemon)
    assert service.run(["-A", "web.example.com", "stop"]) == 0
    assert "Service web successfully stopped" in stream.getvalue()
