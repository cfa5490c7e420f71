"""OpenHA's check script before a start of a service of the agent: a stonith command, in its tutorial."""

import pytest

from opensvc_hb.agent.adapters.check_script import FENCE_S, find_check_script
from opensvc_hb.agent.adapters.preflight import node_findings
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.node.services_table import find_agent_service, services_path
from tests.unit.agent_site import BASE, Site, write_script

HEARTBEAT = "[hb#0]\ntype = OpenHA\nname = web\n"
RESOURCE = "[fs#1]\ntype = fake\nfile = FILE:up\n"


@pytest.fixture
def site(tmp_path):
    made = Site(tmp_path)
    made.service("web.example.com", BASE + HEARTBEAT + RESOURCE)
    (tmp_path / "web.example.com.cluster").symlink_to("/usr/bin/svcmgr")
    (tmp_path / "web.example.com.stonith").symlink_to("/usr/bin/svcmgr")
    return made


def check(site, exit_status):
    """Write a check script that notes its call beside what the drivers do; return its path."""
    path = write_script(
        site.top / "check.sh", f'#!/bin/sh\necho "check $*" >>{site.root.etc}/journal\nexit {exit_status}\n'
    )
    return str(path)


def services(site, check_script, script="web.example.com.cluster"):
    site.root.hb.mkdir(parents=True, exist_ok=True)
    services_path(site.root).write_text(f"web {site.top}/{script} n1 n2 {check_script}\n")


@pytest.mark.parametrize("script", ["web.example.com.cluster", "another"])
def test_check_script_runs_before_each_start_and_not_for_other_actions(site, adapter, script):
    services(site, check(site, 0), script)
    adapter.prefetch("web.example.com")
    assert site.journal == []
    assert adapter.start("web.example.com") == 0
    assert site.journal == ["check start", "start fs#1"]
    assert adapter.stop("web.example.com") == 0
    assert site.journal == ["stop fs#1"]
    assert "INFO WEB.EXAMPLE.COM check script OK" in site.log


def test_failed_check_script_prevents_start(site, adapter):
    services(site, check(site, 3))
    assert adapter.start("web.example.com") == 3
    assert site.journal == ["check start"]
    assert f"ERROR WEB.EXAMPLE.COM check script failed: {site.top}/check.sh exited with 3" in site.log


def test_pre_start_check_script_is_not_run_once_permission_to_start_has_expired(site, adapter):
    services(site, check(site, 0))
    assert adapter.start("web.example.com", may_begin=lambda: False) == 1
    assert site.journal == []


def test_start_is_aborted_if_permission_expires_during_check_script(site, adapter):
    """It may take two minutes, and another node starts the service meanwhile."""
    services(site, check(site, 0))
    leave = iter([True, False])
    assert adapter.start("web.example.com", may_begin=lambda: next(leave)) == 1
    assert site.journal == ["check start"]


@pytest.mark.parametrize("script", ["/bin/true", "web.example.com.stonith"])
def test_check_script_that_does_nothing_or_repeats_fencing_done_by_daemon_is_skipped(site, adapter, script):
    services(site, script if script.startswith("/") else f"{site.top}/{script}")
    assert adapter.start("web.example.com") == 0
    assert [line for line in site.log if "spawn" in line or "check" in line] == []
    assert site.journal == ["start fs#1"]


def test_stonith_symlink_is_run_as_check_script_when_opensvc_agent_is_installed(site):
    """That agent reads its own [stonith#N], and the daemon does not."""
    services(site, f"{site.top}/web.example.com.stonith")
    asked = [find_check_script(site.root, "n1", "web.example.com", fences) for fences in (False, True)]
    assert asked == [f"{site.top}/web.example.com.stonith", ""]


@pytest.mark.slow
def test_start_time_limit_includes_check_script(site, adapter):
    services(site, "/bin/true")
    (plain,) = adapter.declare().services
    services(site, check(site, 0))
    (checked,) = adapter.declare().services
    assert checked.start_limit_s == plain.start_limit_s + FENCE_S


def script_findings(site):
    findings = node_findings(Loader(site.root, "n1"))
    return [finding.line for finding in findings if finding.subject in ("script", "check_script")]


def test_check_command_reports_scripts_that_cannot_be_executed(site):
    path = services_path(site.root)
    services(site, "/nonexistent/check")
    with path.open("a") as file:
        file.write("old /nonexistent/script n1 n2 /bin/true\n")
    assert script_findings(site) == [
        f"{path}:1: check_script: /nonexistent/check does not exist on this node",
        f"{path}:2: script: /nonexistent/script does not exist on this node",
    ]


def test_missing_cluster_symlink_of_agent_service_is_not_an_error(site):
    """The upgrade to agent 2.1 removes SVC.cluster; the service is still known by its hb name."""
    services(site, "/bin/true", "gone.cluster")
    assert script_findings(site) == []


@pytest.mark.parametrize(("check_script", "reads"), [("/bin/true", 0), ("/opt/check", 1)])
def test_start_reads_only_its_own_line_of_services_file(site, check_script, reads):
    site.root.hb.mkdir(parents=True, exist_ok=True)
    others = "".join(f"old{number} /opt/old n1 n2 {check_script}\n" for number in range(100))
    services_path(site.root).write_text(f"{others}web /opt/web n1 n2 {check_script}\n")
    read = []

    def in_heartbeat():
        read.append("web.example.com.env")
        return "web"

    line = find_agent_service(services_path(site.root), "web.example.com", in_heartbeat)
    assert (line and line.name, len(read)) == ("web" if reads else None, reads)
