"""A service's file gets an error: the version under which the service ran stands in for it."""

import pytest

from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.agent.adapters.proven_loader import ProvenLoader
from opensvc_hb.node import proven_files
from tests.unit.agent_site import BASE, Site

RIGHT = BASE + "[hb#0]\ntype = OpenHA\n[fs#1]\ntype = fake\nfile = FILE:up\n"
WRONG_VALUE = RIGHT + "restart = 6O\n"


def adapter_after_edit(tmp_path, text, proven_text=RIGHT):
    site = Site(tmp_path, "n1")
    site.service("svc", proven_text)
    file = site.root.etc / "svc.env"
    proven_files.save(site.root, file, file.read_bytes(), 0)
    site.service("svc", text)
    return NodeAdapter(site.root, "n1", ProvenLoader(site.root, "n1"))


@pytest.mark.parametrize(
    "text",
    [
        WRONG_VALUE,
        RIGHT.replace("[fs#1]", "[fs#1"),
        RIGHT.replace("[fs#1]", "[sf#1]"),
        RIGHT.replace("file =", "fiile ="),
        RIGHT.replace("OpenHA", "OpenAH"),
        RIGHT.replace("nodes =", "noodes ="),
        RIGHT.replace("[DEFAULT]", "[DEFAULT]\nstart_timeout = 6O"),
    ],
    ids=["value", "syntax", "section", "keyword", "heartbeat", "nodes", "timeout"],
)
def test_service_starts_and_stops_with_proven_version_and_the_error_is_reported(tmp_path, text):
    adapter = adapter_after_edit(tmp_path, text)
    declarations = adapter.declare()
    (service,) = declarations.services
    assert service.uses_proven_file
    assert not service.obstacle
    assert "etc/opensvc/svc.env" in declarations.errors[0]
    assert declarations.errors[0].endswith("the version under which the service last ran")
    assert adapter.start("svc") == 0
    assert (tmp_path / "up").exists()
    assert adapter.stop("svc") == 0
    assert not (tmp_path / "up").exists()


def test_valid_change_is_used_instead_of_the_proven_version(tmp_path):
    assert adapter_after_edit(tmp_path, RIGHT.replace(":up", ":other")).start("svc") == 0
    assert (tmp_path / "other").exists()


@pytest.mark.parametrize("text", ["", WRONG_VALUE.replace("[DEFAULT]", "[DEFAULT]\ndisable = true")])
def test_emptied_or_disabled_file_is_not_replaced(tmp_path, text):
    assert adapter_after_edit(tmp_path, text).declare().services == ()


def test_damaged_copy_is_not_used(tmp_path):
    (service,) = adapter_after_edit(tmp_path, WRONG_VALUE, proven_text="[DEF").declare().services
    assert "6O" in service.obstacle
