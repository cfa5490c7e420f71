"""Instance states from the daemon: one query for many services, cached briefly."""

import pytest

from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.agent.support import daemon_link
from opensvc_hb.agent.support.daemon_link import InstanceCache
from opensvc_hb.node.paths import Root

TEXT = "[DEFAULT]\nservice_type = DEV\nnodes = n1 n2\n\n[hb#0]\ntype = OpenHA\nname = {name}\n"


class Daemon:
    """Answers questions for instances, and keeps them."""

    def __init__(self):
        self.asked = []
        self.runs = True

    def answer(self, request):
        """As `ask_daemon`."""
        self.asked.append(request)
        if not self.runs:
            return {"ok": False, "running": False, "error": "it does not run"}
        return {
            "ok": True,
            "instances": {
                "hb-web": {"service": "web", "state": "STARTED", "status": "up"},
                "db": {"service": "db", "state": "STOPPED", "status": "down"},
            },
        }


@pytest.fixture
def daemon():
    return Daemon()


def test_one_daemon_query_finds_service_by_its_file_name_and_by_its_name_in_the_cluster(daemon):
    cache = InstanceCache(daemon.answer, ["web", "db"])
    assert (
        cache.instance("web")
        == cache.instance("hb-web")
        == {"ok": True, "service": "web", "state": "STARTED", "status": "up"}
    )
    assert cache.instance("db")["state"] == "STOPPED"
    assert cache.instance("mail") == {"ok": False, "error": "mail: no such service"}
    assert daemon.asked == [{"request": "instances", "services": ["web", "db"]}]


def test_daemon_is_queried_again_after_cache_expires(daemon, monkeypatch):
    monkeypatch.setattr(daemon_link, "CACHE_TTL_S", -1.0)
    cache = InstanceCache(daemon.answer, ["web"])
    assert cache.instance("web")["ok"]
    daemon.runs = False
    assert cache.instance("web") == {"ok": False, "running": False, "error": "it does not run"}
    assert daemon.asked == [{"request": "instances", "services": ["web"]}] * 2


def test_services_evaluated_together_query_daemon_once(daemon, tmp_path):
    root = Root(tmp_path)
    root.etc.mkdir(parents=True)
    for svcname, name in (("web", "hb-web"), ("db", "db")):
        (root.etc / f"{svcname}.env").write_text(TEXT.format(name=name))
    adapter = EmbeddedAgent(root, "n1", Loader(root, "n1", send_request=daemon.answer))
    for _ in range(2):
        with adapter.round_of(("web", "db")):
            assert [adapter.status(svcname).resource("hb#0").status.text for svcname in ("web", "db")] == [
                "up",
                "down",
            ]
    assert daemon.asked == [{"request": "instances", "services": ["web", "db"]}] * 2
