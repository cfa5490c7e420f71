"""Two nodes to compare. One describes a service; a change of this machine then stands for the other."""

import json

import pytest

from opensvc_hb.agent.adapters import comparison_round
from opensvc_hb.agent.adapters.comparison import differences, facts, probes, sources
from opensvc_hb.agent.adapters.comparison_round import run_comparisons
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.agent.service.loader import Loader
from opensvc_hb.linux.managers import systemd_unit
from opensvc_hb.linux.tracking import file_trees
from opensvc_hb.node.paths import Root
from tests.unit.fake_systemd import FakeSystemd


def patch_comparison(monkeypatch, name, value):
    """Replace a name in each module of the comparison that has it."""
    modules = [
        module for module in (differences, facts, file_trees, probes, sources) if hasattr(module, name)
    ]
    assert modules
    for module in modules:
        monkeypatch.setattr(module, name, value)


class Nodes:
    """The service `db` on n1 and n2, which share this machine's files."""

    def __init__(self, top, monkeypatch):
        self.top, self.root, self.held, self.rows = top, Root(top / "node"), [], []
        self.root.run.mkdir(parents=True)
        self.configure("")
        monkeypatch.setattr(comparison_round, "round_findings", lambda _loader, _svcname: [])
        monkeypatch.setattr(comparison_round, "managed_parts_of", lambda _service: {})
        real = systemd_unit.paths_of_unit
        patch_comparison(monkeypatch, "paths_of_unit", lambda it, **more: real(it, [f"{top}/units"], **more))

    def write(self, name, text=""):
        path = self.top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)
        return path

    def has_unit(self, text):
        """Install shop.service, and return a function that runs the tools of a node with that unit."""
        systemd = FakeSystemd(self.write("units/shop.service").parent, {"shop.service": {"text": text}})

        def run(argv, *_):
            is_for_systemd = argv[0] in ("systemctl", "busctl")
            return systemd.run(argv, 1) if is_for_systemd else CommandResult(argv, 1, "", "")

        return run

    def configure(self, lines):
        self.write(
            "node/etc/opensvc/db.env",
            f"[DEFAULT]\nservice_type = DEV\nnodes = n1 n2\n{lines}\n[hb#0]\ntype = OpenHA\n",
        )

    def _round(self, node, tasks, key):
        probes.package_of.cache_clear(), facts._listeners.cache_clear()
        (self.root.run / "hb.comparison").write_text(json.dumps([tasks, {"db": self.held}, key]))
        result = run_comparisons(Loader(self.root, node, facts.run))
        return json.loads(json.dumps(result))

    def describe(self, key="01"):
        self.rows = self._round("n1", {"running": ["db"]}, key)["running"]["db"]
        assert self.compare(key) == {}, "equal nodes do not differ"
        return [row for row in self.rows if row[0] != "own file"]

    def compare(self, key="01"):
        return self._round("n2", {"described": {"db": ["n1", self.rows]}}, key)["described"]["db"]


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    """Two equal nodes."""
    return Nodes(tmp_path, monkeypatch)
