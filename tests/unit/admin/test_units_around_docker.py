"""A unit that moves with docker as a whole may fail: the stacks start, and an alarm names it."""

from types import SimpleNamespace

from opensvc_hb.admin.kinds.table import APPLICATION_KINDS
from opensvc_hb.admin.service_text import with_keywords
from opensvc_hb.admin.services.dialogue import Dialogue
from opensvc_hb.agent.monitoring.resource_monitor import monitoring_of
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.node.paths import Root

TEXT = "[DEFAULT]\nservice_type = DEV\nnodes = n1 n2\n\n[hb#0]\ntype = OpenHA\n"


def test_unit_that_add_offers_is_optional_and_restarted_in_place(tmp_path):
    draft = SimpleNamespace(kind=APPLICATION_KINDS["docker"], companions=[], keywords=[], render=lambda: TEXT)
    Dialogue._add_unit(SimpleNamespace(_draft=draft), "wiki.service")
    root = Root(tmp_path)
    root.etc.mkdir(parents=True)
    (root.etc / "stacks.env").write_text(with_keywords(TEXT, draft.keywords))
    service = Loader(root, "n1").service("stacks")
    [unit] = service.of_group("app")
    [watched] = monitoring_of(service).resources
    assert (unit.optional, watched.rid, watched.is_retried, watched.moves) == (True, "app#1", True, False)
