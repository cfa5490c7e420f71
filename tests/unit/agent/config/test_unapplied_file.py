"""The file of a running service names another resource, and nobody has applied that change."""

import pytest

from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.agent.adapters.preflight import round_findings
from tests.unit.agent_site import BASE, Site

STARTED = BASE + "[hb#0]\ntype = OpenHA\n[fs#1]\ntype = fake\nfile = FILE:old\n"
REPLACED = STARTED.replace(":old", ":new")


def edited_while_running(tmp_path, text):
    site = Site(tmp_path, "n1")
    site.service("svc", STARTED)
    adapter = NodeAdapter(site.root, "n1")
    assert adapter.start("svc") == 0
    site.service("svc", text)
    return site, adapter


def unapplied(site):
    return [finding for finding in round_findings(site.loader, "svc") if finding.subject == "unapplied"]


@pytest.mark.slow
def test_replaced_resource_is_an_advisory_warning_while_the_former_one_runs(tmp_path):
    site, adapter = edited_while_running(tmp_path, REPLACED)
    (finding,) = unapplied(site)
    assert (finding.id, finding.is_advisory) == ("needs-repair", True)
    assert finding.command == "svcmgr -s svc syncnodes --force"
    assert adapter.stop("svc") == 0
    assert unapplied(site) == []


def test_edit_that_replaces_nothing_is_no_finding(tmp_path):
    site, _ = edited_while_running(tmp_path, STARTED + "restart = 2\n")
    assert unapplied(site) == []


@pytest.mark.slow
def test_monitor_restarts_the_resource_that_it_watches(tmp_path):
    _, adapter = edited_while_running(tmp_path, REPLACED)
    (tmp_path / "old").unlink()
    assert adapter.restart("svc", "fs#1", "1/2") == 0
    assert adapter.status("svc").resource("fs#1").status.text == "up"
    assert not (tmp_path / "new").exists()


def test_former_resource_is_not_started_beside_its_replacement(tmp_path):
    _, adapter = edited_while_running(tmp_path, REPLACED)
    (tmp_path / "old").rename(tmp_path / "new")
    assert adapter.restart("svc", "fs#1", "1/2") == 0
    assert not (tmp_path / "old").exists()
