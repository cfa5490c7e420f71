"""The first `hbmgr on` of a service sends its files, and asks how to protect its disk."""

import argparse
import sys
from types import SimpleNamespace

import pytest

from opensvc_hb.admin import requests
from opensvc_hb.admin.errors import Refused
from opensvc_hb.admin.services import protect
from opensvc_hb.admin.sync import command
from opensvc_hb.cli.hbmgr.commands import first_start


@pytest.fixture
def cluster(monkeypatch):
    """The daemon's answer, and the tasks that have run."""
    reply = {"node": "n1", "first_nodes": {}, "new": ["web", "db"], "running": ["web"], "unsent": []}
    tasks = []

    def sync(session, wanted):
        session.report("sent")
        tasks.append((list(wanted.services), wanted.source))
        reply["unsent"] = [name for name in reply["unsent"] if name == "old"]

    def ask(_root, request):
        wanted = request["services"]
        return {**reply, "unsent": [name for name in reply["unsent"] if wanted is None or name in wanted]}

    monkeypatch.setattr(first_start, "query_daemon", ask)
    monkeypatch.setattr(first_start, "_protect_on", lambda _node, name: tasks.append(f"try {name}") or "")
    monkeypatch.setattr(requests, "cluster_members", lambda _root: None)
    monkeypatch.setattr(command, "sync_services", sync)
    monkeypatch.setattr(protect, "protect_service", lambda _session, name, **_: tasks.append(f"ask {name}"))
    return SimpleNamespace(reply=reply, tasks=tasks)


def prepare(output_format="text"):
    first_start.prepare_first_start(argparse.Namespace(format=output_format), None, None)


def test_only_new_services_are_sent_and_a_running_one_from_its_own_node(cluster, capsys):
    cluster.reply["unsent"] = ["web", "db", "old"]
    prepare("json")
    assert cluster.tasks == [(["web"], None), (["db"], "n1")]
    assert capsys.readouterr() == ("", "sent\nsent\n")


def test_failed_sync_is_a_warning(cluster, monkeypatch, capsys):
    def refuse(_session, _wanted):
        raise Refused("n2 does not answer")

    monkeypatch.setattr(command, "sync_services", refuse)
    cluster.reply["unsent"] = ["web"]
    prepare()
    assert capsys.readouterr().err == "warning: n2 does not answer\n"


@pytest.mark.parametrize(
    ("has_terminal", "output_format", "task"),
    [(True, "text", "ask web"), (True, "json", "try web"), (False, "text", "try web")],
)
def test_only_a_person_is_asked_about_the_disk(cluster, monkeypatch, has_terminal, output_format, task):
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: has_terminal))
    cluster.reply["first_nodes"] = {"web": "n1"}
    prepare(output_format)
    assert cluster.tasks == [task]
