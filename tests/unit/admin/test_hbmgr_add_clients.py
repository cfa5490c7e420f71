"""`hbmgr add` says how clients reach a service, and which open databases stay behind."""

import contextlib
import os
import sqlite3
import sys
import tempfile

import pytest

from opensvc_hb.admin.data import survey
from opensvc_hb.admin.host.new_service import NewService
from opensvc_hb.admin.services.addresses import clients_text
from opensvc_hb.cli.hbmgr.changes.add import AddDialogue
from opensvc_hb.linux.network.listeners import Listener
from tests.unit.admin import data_cluster as data
from tests.unit.admin.add_cluster import Keyboard

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return data.cluster.__wrapped__(tmp_path, monkeypatch)


@pytest.mark.parametrize(
    ("ports", "keys", "addresses"),
    [((), "\n192.0.2.10\n", []), (("80",), "\n192.0.2.10\n", ["192.0.2.10"]), (("80",), "none\n", [])],
)
def test_enter_does_not_skip_the_address_of_an_application_that_listens(monkeypatch, ports, keys, addresses):
    monkeypatch.setattr(sys, "stdin", Keyboard(keys))
    assert AddDialogue().choose_addresses("192.0.2.0/24", ports) == addresses


def test_address_and_ports_for_the_clients_are_named():
    def text(**comparison):
        return clients_text("web", "[ip#1]\nipname = 192.0.2.10\n", ["80", "6379", "53/udp"], comparison)

    assert text(ports={"web": [("80", "192.0.2.10")]}) == "Clients reach web at 192.0.2.10, port 80, 53/udp"
    assert text(unreached=[("web", "", "it listens elsewhere")]) == "warning: web: it listens elsewhere"
    assert text() == "The address of web is 192.0.2.10"


def test_script_is_only_warned_of_a_missing_address_and_of_each_database_that_stays(cluster):
    databases = ["/var/cache/web/index.db", f"{cluster.data}/rows.db"]
    cluster.seen["n1"]["service places"] = {"places": [], "ports": ["80"], "open_databases": databases}
    output = cluster.add_all()[1]
    assert cluster.is_started
    assert "warning: web listens on port 80, and no address moves with it" in output
    assert [f"open database {path} stays" in output for path in databases] == [True, False]


def test_survey_finds_an_open_database_among_temporary_files_and_no_port_of_loopback(cluster, monkeypatch):
    public = Listener("tcp", 80, "::")
    listeners = [public, public._replace(port=81, address="127.0.0.1")]
    monkeypatch.setattr(survey, "listeners_of", lambda _pids: listeners)
    monkeypatch.setattr(survey, "service_pids", lambda *_: [os.getpid()])
    service = NewService(cluster.roots["n1"], "n1", "web", f"[app#1]\nscript = {cluster.script}\n")
    with (
        tempfile.TemporaryDirectory(dir="/var/tmp") as folder,
        contextlib.closing(sqlite3.connect(f"{folder}/index")) as database,
    ):
        database.execute("create table words (word)")
        report = survey.DataSurvey(service).report()
    assert f"{folder}/index" in report.open_databases
    assert report.ports == ("80",)
