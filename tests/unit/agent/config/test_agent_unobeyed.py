"""Lines of a service's file that would change what runs are not ignored in silence."""

import shutil

import pytest

from opensvc_hb.agent.adapters.node import NodeAdapter
from opensvc_hb.cli.hbmgr.check.command import check_files
from opensvc_hb.errors import HbError
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree

FILE = """[DEFAULT]
nodes = n1 n2
topology = flex
slaves = db
placement = spread
rollback = false
pg_cpus@n2 = 1
[ip#1]
dns_update = true
[fs#1]
prkey = 0x1
[hb#0]
type = openha
"""
OF_CLUSTERS = ["3: DEFAULT.topology", "4: DEFAULT.slaves", "5: DEFAULT.placement"]
OF_AGENTS = ["6: DEFAULT.rollback", "7: DEFAULT.pg_cpus@n2", "9: ip#1.dns_update", "11: fs#1.prkey"]


def checked(top, version, text):
    """Return the findings of a check, and the places that it names as not obeyed."""
    root = Root(make_tree(top, version) if version else top)
    root.hb.mkdir(parents=True)
    (root.etc / "web.conf").write_text(text)
    found = check_files(root, "n1", check_machine=False)
    return found, [
        hint.partition("web.conf:")[2].partition(": not obeyed")[0]
        for hint in found.lines(found.notes(shows_all=False))
    ]


@pytest.mark.parametrize(
    ("version", "named"),
    [("1.5", OF_CLUSTERS + OF_AGENTS), ("1.8", OF_CLUSTERS), ("2.1", OF_CLUSTERS)],
)
def test_check_reports_keywords_that_installed_opensvc_agent_ignores(tmp_path, version, named):
    assert checked(tmp_path, version, FILE)[1] == named


def test_builtin_agent_reports_each_ignored_keyword_only_once(tmp_path):
    found, named = checked(tmp_path, "", FILE)
    assert named == OF_CLUSTERS[2:] + OF_AGENTS
    assert all(place in "\n".join(found.errors) for place in OF_CLUSTERS[:2])


@pytest.mark.parametrize(
    ("version", "text"),
    [
        (
            "",
            "[DEFAULT]\nnodes = n1\ntopology = failover\nrollback = True\ndns_update = no\n[env]\npg_a = 1\n",
        ),
        ("2.1", FILE.partition("[hb#0]")[0]),
    ],
)
def test_check_command_does_not_report_keywords_that_installed_agent_supports(tmp_path, version, text):
    assert checked(tmp_path, version, text)[1] == []


def test_upgrade_to_unsupported_opensvc_agent_3_raises_alarm_until_a_script_manages_the_service(tmp_path):
    root = Root(make_tree(tmp_path, "2.1"))
    (root.etc / "web.conf").write_text(FILE)
    (root.etc / "other.conf").write_text("[DEFAULT]\nnodes = n1 n2\n")
    running = NodeAdapter(root, "n1")
    shutil.rmtree(tmp_path / "usr/share/opensvc")
    for name in ("om", "ox"):
        (tmp_path / "usr/bin" / name).unlink(missing_ok=True)
        (tmp_path / "usr/bin" / name).write_bytes(b"\x7fELF")
    (error,) = NodeAdapter(root, "n1").declare().errors
    assert "web.conf:12: hb#0: web has no failover: OpenSVC agent 3" in error
    assert error.endswith("docs/2-setup/agents.md, Version 3")
    with pytest.raises(HbError, match="web has no failover"):
        running.declare()
    root.hb.mkdir()
    (root.hb / "services").write_text("web /bin/true n1 n2 /bin/true\n")
    assert NodeAdapter(root, "n1").declare().errors == ()
