"""The keywords that relate services are read alike with every agent, and wrong ones are refused."""

import pytest

from opensvc_hb.cli.hbmgr.check.command import local_declarations
from opensvc_hb.cli.hbmgr.check.sources import relation_warnings
from opensvc_hb.core.model.config import Config, Service
from opensvc_hb.core.model.relations import Relation, RelationKind, make_graph
from opensvc_hb.node.paths import Root
from tests.core_builders import make_config
from tests.lab.agents.trees import make_tree

AGENTS = pytest.mark.parametrize("version", ["", "1.8", "2.1"])


def declared(top, version, lines):
    root = Root(make_tree(top, version) if version else top)
    root.hb.mkdir(parents=True)
    (root.etc / "web.conf").write_text(f"[DEFAULT]\nnodes = n1 n2\n{lines}\n[hb#0]\ntype = openha\n")
    (root.etc / "web").symlink_to(top / "usr/share/opensvc/bin/svcmgr")  # agent 1.8 needs it
    found = local_declarations(root, "n1")
    return found.services[0], "\n".join(found.errors)


@AGENTS
def test_dependency_keywords_accept_lists_per_node_values_and_older_names(tmp_path, version):
    lines = "parents = db@N2, ldap\nanti_affinity = mail\nsoft_affinity@n2 = cache\npriority = 7"
    service, _ = declared(tmp_path, version, lines)
    assert service.priority == 7
    assert service.relations == (
        Relation(RelationKind.PARENT, "db", "n2"),
        Relation(RelationKind.PARENT, "ldap"),
        Relation(RelationKind.APART, "mail"),
    )


@AGENTS
@pytest.mark.parametrize(
    ("lines", "message"),
    [
        ("parents = prod/svc/db", "not the plain name"),
        ("hard_affinity = db@n1", "not the plain name"),
        ("priority = high", "DEFAULT.priority"),
        ("affinity = db\nhard_anti_affinity = db", "remove one of them"),
    ],
)
def test_invalid_dependency_value_is_an_error_and_prevents_service_start(tmp_path, version, lines, message):
    service, errors = declared(tmp_path, version, lines)
    assert service.obstacle
    assert message in errors


def test_dependency_names_are_resolved_and_only_circular_dependencies_are_dropped():
    def parents(*names):
        return [Relation(RelationKind.PARENT, name) for name in names]

    written = {"a": parents("b", "a"), "b": parents("c"), "c": parents("a", "db.prod")}
    graph = make_graph(written, {"db.prod": "db"})
    assert graph.of == {"a": [], "b": [], "c": parents("db")}
    assert " ".join(graph.cycles[0]) in "a b c a b c"


@pytest.mark.parametrize(
    ("kind", "nodes", "message"),
    [
        (RelationKind.APART, ("deb1", "deb2"), "soft_anti_affinity"),
        (RelationKind.WITH, ("deb1", "deb3"), "if db goes to deb3"),
        (RelationKind.PARENT, ("deb1",), "if deb1 dies"),
        (RelationKind.PARENT, ("deb1", "deb2"), ""),
    ],
)
def test_check_command_warns_of_dependencies_that_would_keep_a_service_down(kind, nodes, message):
    web = Service("web", "web", ("deb1", "deb2"), relations=(Relation(kind, "db"),))
    config = Config("deb1", make_config().nodes, (), {"web": web, "db": Service("db", "db", nodes)})
    warnings = [f"{finding.service}: {finding.line}" for finding in relation_warnings(config)]
    assert [message in warning for warning in warnings] == ([True] if message else [])
