"""A worker builds a service once, unless anything that it was built from has changed."""

from types import SimpleNamespace

import pytest

from opensvc_hb.agent.adapters import node
from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.node.tried_disks import TrialOutcome, write_outcome
from tests.unit.agent_site import BASE, Site

APP = "[app#1]\nstart = /usr/bin/touch FILE:first\n"


@pytest.fixture
def site(tmp_path):
    site = Site(tmp_path)
    site.service("svc", BASE + APP)
    return site


@pytest.fixture
def builds(monkeypatch):
    """The names of the services that are built."""
    names, build = [], Loader._read_service
    monkeypatch.setattr(
        Loader, "_read_service", lambda *words, **more: names.append(words[1]) or build(*words, **more)
    )
    return names


def agent_that_has_read(site):
    agent = EmbeddedAgent(site.root, site.node, site.loader)
    agent.prefetch("svc")
    return agent


def test_preloading_changes_no_files_and_serves_the_start(site, builds):
    files = set(site.top.rglob("*"))
    agent = agent_that_has_read(site)
    assert set(site.top.rglob("*")) == files
    assert (agent.start("svc"), builds) == (0, ["svc"])
    assert (site.top / "first").exists()


def test_each_use_of_a_kept_service_gets_resources_that_have_seen_nothing(site, builds):
    site.service("svc", f"{BASE}[hb#0]\ntype = OpenHA\n{APP}ready_timeout = 7\n")
    loader = site.loader.keeping_services()
    [used] = loader.service("svc").of_group("app")
    used.resource.say("seen")
    used.resource.is_elsewhere = True
    [member] = loader.service("svc").of_group("app")
    resource = member.resource
    assert (builds, resource.messages, resource.is_elsewhere) == (["svc"], [], False)
    assert (resource.ready_limit_s, resource.is_watched) == (7.0, True)
    assert resource in resource.context.service_resources()


def test_kept_service_gains_the_reservation_of_a_disk_that_has_passed_its_trial(site):
    site.service("svc", f"{BASE}[hb#0]\ntype = OpenHA\n[fs#1]\ntype = ext4\ndev = /dev/sdz\nmnt = /srv/x\n")
    loader = site.loader.keeping_services()
    assert loader.service("svc").reservations == ()
    write_outcome(site.root, "svc", TrialOutcome.RESERVED)
    service = loader.service("svc")
    [reservation] = service.reservations
    assert reservation.resource.guarded_resource is service.of_group("fs")[0].resource


def test_start_rereads_service_file_that_changed_after_it_was_preloaded(site):
    agent = agent_that_has_read(site)
    site.service("svc", BASE + APP.replace("first", "second"))
    assert agent.start("svc") == 0
    assert [name for name in ("first", "second") if (site.top / name).exists()] == ["second"]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("svc.d/S10app", ""),
        ("node.conf", "[node]\nhost_mode = PRD\n"),
        ("hb/nodes", "n1\nn2\n"),
        ("drivers/resource/app/notes.txt", ""),
    ],
)
def test_preloaded_service_is_rebuilt_when_its_config_inputs_change(site, builds, name, text):
    agent = agent_that_has_read(site)
    path = site.root.etc / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    agent.start("svc")
    assert builds == ["svc", "svc"]


def test_service_with_custom_driver_is_not_preloaded(site, builds):
    site.service("svc", BASE + "[fs#1]\ntype = fake\nfile = FILE:up\n")
    assert (agent_that_has_read(site).start("svc"), builds) == (0, ["svc", "svc"])


def test_freezing_service_after_it_was_preloaded_still_blocks_start(site):
    agent = agent_that_has_read(site)
    site.root.var.mkdir(parents=True)
    (site.root.var / "FROZEN.svc").touch()
    assert agent.start("svc") == 1
    assert not (site.top / "first").exists()


def test_only_first_planned_stop_of_a_worker_waits_for_the_next_node(site, monkeypatch):
    """The next node reads all services at once, so a hundred moves need not wait a hundred times."""
    waits_s = []
    monkeypatch.setattr(node, "time", SimpleNamespace(sleep=waits_s.append))
    agent = node.NodeAdapter(site.root, site.node)
    assert agent.stop("svc") == 0
    assert waits_s == []
    assert agent.stop("svc", gives_notice=True) == 0
    assert agent.stop("svc", gives_notice=True) == 0
    assert waits_s == [node.PREFETCH_WAIT_S]
