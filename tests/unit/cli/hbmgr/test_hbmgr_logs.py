"""`hbmgr logs`: which programs print a service's logs, and how their lines are joined."""

import json
from types import SimpleNamespace

import pytest

from opensvc_hb.agent.config.names import NoSuchServiceError
from opensvc_hb.cli.hbmgr import log_sources
from opensvc_hb.errors import ExitCode
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.ownership import Holding, HoldingKind
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree


@pytest.fixture
def root(tmp_path):
    root = Root(tmp_path)
    for folder in (root.etc, root.log):
        folder.mkdir(parents=True)
    (root.etc / "web.env").write_text("[DEFAULT]\nnodes = n1\nservice_type = DEV\n")
    (root.log / "web.log").touch()
    return root


def test_units_and_containers_are_read_by_their_managers(root, monkeypatch):
    holdings = [Holding(HoldingKind.UNIT, "nginx.service"), Holding(HoldingKind.PROJECT, "shop")]
    engine = SimpleNamespace(existing=lambda: [SimpleNamespace(name="shop-db-1", engine="podman")])
    monkeypatch.setattr(log_sources, "service_holdings", lambda _service: holdings)
    monkeypatch.setattr(log_sources, "Containers", lambda *_arguments: engine)
    commands = log_sources.log_commands(root, "n1", "web", 5, follows=True)
    assert {label: " ".join(argv) for label, argv in commands.items()} == {
        "cluster": f"tail -n 5 -F {root.log}/web.log",
        "nginx.service": "journalctl --quiet --no-pager --unit=nginx.service -n 5 --follow",
        "shop-db-1": "podman logs --timestamps --tail 5 --follow shop-db-1",
    }


def test_damaged_file_leaves_our_own_log_and_an_unknown_name_is_an_error(root, capsys):
    (root.etc / "web.env").write_text("[DEFAULT\n")
    assert list(log_sources.log_commands(root, "n1", "web", 5, follows=False)) == ["cluster"]
    assert "may be missing" in capsys.readouterr().err
    with pytest.raises(NoSuchServiceError):
        log_sources.log_commands(root, "n1", "other", 5, follows=False)


@pytest.mark.parametrize("follows", [False, True])
def test_log_that_cannot_be_read_hides_no_other_one(capfd, follows):
    commands = {"gone": ["/nowhere"], "app": ["printf", r"one\n\377two"]}
    assert log_sources.print_logs(commands, follows, as_json=True) is ExitCode.PARTLY
    lines = [json.loads(line) for line in capfd.readouterr().out.splitlines()]
    assert [each["log"] for each in lines] == ["gone", "app", "app"]
    assert [each["line"] for each in lines[1:]] == ["one", "\ufffdtwo"]


@pytest.mark.parametrize(
    ("version", "svcname", "path"),
    [
        ("1.5", "web", "opt/opensvc/log/web.log"),
        ("1.8", "web", "var/log/opensvc/web.log"),
        ("2.1", "web@test", "var/log/opensvc/namespaces/test/svc/web.log"),
    ],
)
def test_installed_agent_has_its_own_log_of_a_service(tmp_path, version, svcname, path):
    assert find_agent(make_tree(tmp_path, version)).log_file(svcname) == tmp_path / path
