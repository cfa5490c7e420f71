"""[check#N] and failback in a service's file: the declaration, the calls, and the documented examples."""

import re
import textwrap

import pytest

from opensvc_hb.agent.adapters.declare import declare
from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.agent.adapters.preflight import node_findings
from opensvc_hb.agent.monitoring import checks
from opensvc_hb.agent.monitoring.background_status import background_status
from opensvc_hb.agent.monitoring.checks import run_checks
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.queries.health import service_report
from opensvc_hb.errors import ActionError, TimedOutError
from opensvc_hb.linux.process.table import read_pid
from opensvc_hb.linux.tracking.started_flag import set_started
from tests.documented import excerpt
from tests.unit.agent_site import BASE, HEARTBEAT, Site

PAGE = excerpt("3-run/placement.md#come-from-keepalived-or-pacemaker")
EXAMPLES = dict(re.findall(r"^    # /etc/opensvc/(\w+)\.env\n((?:    .*\n|\n)+)", PAGE, re.M))


@pytest.fixture
def site(tmp_path):
    made = Site(tmp_path)
    made.answers["instance"] = {"ok": True, "service": "svc", "state": "STOPPED", "notes": []}
    return made


def write(site, text, defaults=""):
    site.service("svc", BASE + defaults + HEARTBEAT + text)


def results(site):
    checks = run_checks(site.loader.service("svc").checks, site.root.log, "svc")
    return [(check.rid, check.status.text, check.detail) for check in checks]


def test_output_of_a_failed_health_check_is_only_in_roots_log(site):
    write(site, "[check#a]\ncheck = echo Marker >&2; exit 3\n")
    assert results(site) == [("check#a", "down", "exit 3")]
    assert "CHECK#A - INFO - Marker" in (site.root.log / "output/svc.log").read_text()


@pytest.mark.parametrize(
    ("lines", "status", "detail"),
    [
        ("check = /bin/echo 1", "up", "exit 0"),
        ("check = echo no route >&2; exit 3", "down", "exit 3"),
        ("check = /bin/sleep 30\ntimeout = 0.05", "down", "no answer within 0.05 s"),
        ("check = /no/such/program", "unknown", "command not found"),
        ("check = /no/such/program || /no/such/program", "unknown", "exit 127"),
        ("check = /etc/passwd >/dev/null", "unknown", "exit 126"),
    ],
)
def test_health_check_result_depends_only_on_exit_status(site, lines, status, detail):
    write(site, f"[check#a]\n{lines}\n")
    ((rid, found, text),) = results(site)
    assert (rid, found) == ("check#a", status)
    assert detail in text
    (finding,) = [finding for finding in node_findings(site.loader) if "check#a" in finding.line]
    assert finding.prevents is (status == "unknown")


@pytest.mark.parametrize("form", ["{}", "env -i {}", "(setsid {} &); sleep 30", "timeout 30 {}"])
def test_timeout_of_health_check_ends_all_that_the_call_started(site, tmp_path, form):
    """That includes children with another environment, process group or session."""
    (tmp_path / "child").write_text(f"echo $$ >>{tmp_path}/pids\nexec /bin/sleep 30\n")
    (tmp_path / "check").write_text(form.format(f"/bin/sh {tmp_path}/child") + "\nexit 0\n")
    write(site, f"[check#a]\ncheck = /bin/sh {tmp_path}/check\ntimeout = 0.7\n")
    assert results(site)[0][1] == "down"
    children = [read_pid(int(pid)) for pid in (tmp_path / "pids").read_text().split()]
    assert not [child for child in children if child is not None and child.alive]


def test_health_check_that_fails_once_passes_on_immediate_retry(site, tmp_path):
    write(site, f"[check#a]\ncheck = test -e {tmp_path}/x || ! touch {tmp_path}/x\n")
    assert results(site)[0][1] == "up"


def test_health_check_does_not_count_as_running_resource_and_is_skipped_while_service_is_off(site):
    write(site, "[check#a]\ncheck = /bin/true\n")
    status = background_status(site.loader, "svc")
    assert status.resource("check#a") is None
    assert [check.rid for check in service_report("svc", status).checks] == ["check#a"]
    site.answers["instance"]["wish"] = {"word": "off"}
    assert service_report("svc", background_status(site.loader, "svc")).checks == ()


def test_required_checks_and_failback_settings_are_passed_to_daemon(site):
    sections = "[check#a]\ncheck = a\n[check#b]\ncheck = b\noptional = true\ntimeout = 7\n"
    write(site, f"failback = 30\n{sections}[check#c]\ncheck = c\ndisable = true\n", "optional = true\n")
    (found,) = declare(site.loader).services
    assert (found.required_checks, found.check_timeout_s, found.failback_s) == (("check#a",), 7.0, 30.0)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("[check#a]\n", "check must be set"),
        ("[check#a]\ncheck = a\nmonitor = true\n", "nothing starts or stops it"),
        ("[check#a]\ncheck = a\npre_start = a\n", "nothing starts or stops it"),
        ("[check#a]\ncheck = a\ntimeout = 21\n", "at most 20"),
        ("failback = yes\n", "hb#0.failback"),
        ("failback = no\n", ""),
        ("[check#a]\ncheck = a\ncomment = the gateway\n", ""),
    ],
)
def test_each_invalid_health_check_setting_gives_one_error(site, text, error):
    write(site, text)
    assert [error in line for line in declare(site.loader).errors] == ([True] if error else [])


@pytest.mark.parametrize("name", EXAMPLES)
def test_health_check_examples_in_documentation_are_valid(site, name):
    for svcname, example in EXAMPLES.items():
        site.service(svcname, textwrap.dedent(example))
    found = declare(site.loader, timeout_s=0.0)
    (service,) = [service for service in found.services if service.name == name]
    assert found.errors == ()
    assert list(service.required_checks) == re.findall(r"\[(check#\w+)\]", EXAMPLES[name])


@pytest.mark.parametrize(
    ("line", "is_warned"),
    [
        ("pgrep -f haproxy.cfg >/dev/null", True),
        ("test -d / && /usr/bin/pgrep -u root -af 'haproxy -D' 2>&1", True),
        ("bash -c 'pgrep --full haproxy || exit 1'", True),
        ("pgrep -f haproxy.cfg", False),
        ("pgrep -f '[h]aproxy' >/dev/null", False),
        ("pgrep -f ^haproxy 2>/dev/null", False),
        ("pgrep -u nobody -f haproxy >/dev/null", False),
        ("pgrep -xf haproxy >/dev/null", False),
        ("pgrep haproxy && test -f /etc/passwd", False),
    ],
)
def test_pgrep_that_finds_the_shell_of_its_own_check_is_a_warning(site, line, is_warned):
    """Such a check would always pass."""
    write(site, f"[check#a]\ncheck = {line}\n")
    assert any("finds the shell" in finding.line for finding in node_findings(site.loader)) is is_warned


def test_services_of_one_group_share_the_call_of_an_equal_check(site, tmp_path):
    """While a gateway is away, each call takes seconds."""
    for name in ("one", "two"):
        site.service(name, f"{BASE}{HEARTBEAT}[check#{name}]\ncheck = echo called >>{tmp_path}/calls\n")
    adapter = NodeAdapter(site.root, site.node, site.loader)
    for count in (1, 2):
        with adapter.round_of(["one", "two"]):
            results = [adapter.status(name).checks[0][:2] for name in ("one", "two")]
        assert results == [("check#one", Status.UP), ("check#two", Status.UP)]
        assert len((tmp_path / "calls").read_text().split()) == count


def test_recovery_waits_for_no_check_that_has_run_lately(site, monkeypatch):
    write(site, "[app#1]\nscript = /bin/false\ncheck = 1\nmonitor = true\n[check#a]\ncheck = /bin/true\n")
    set_started(site.root, "svc")
    assert background_status(site.loader, "svc").checks
    assert background_status(site.loader, "svc").checks is None
    monkeypatch.setattr(checks, "POSTPONE_S", 0.0)
    assert background_status(site.loader, "svc").checks


@pytest.mark.parametrize("error", [TimedOutError, ActionError])
def test_nobody_is_advised_to_accept_a_slow_tool(site, monkeypatch, error):
    def fail(*_arguments):
        raise error("systemctl has failed")

    write(site, "[app#1]\nscript = /bin/true\nstart = 1\n")
    monkeypatch.setattr("opensvc_hb.agent.service.prerequisites.resource_findings", fail)
    finding = next(each for each in node_findings(site.loader) if each.subject == "app#1")
    assert finding.id == "not-checked"
    assert ("accept_differences" in finding.line) is (error is ActionError)
