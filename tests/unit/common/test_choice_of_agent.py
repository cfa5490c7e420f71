"""Which agent is on a node, and which one drives its services? Tested on stand-in trees."""

import pytest

from opensvc_hb.node.installed_agent import Driver, Family, choose_agent, find_agent, record_choice
from opensvc_hb.node.paths import Root
from tests.lab.agents.trees import make_tree


@pytest.mark.parametrize(
    ("version", "family", "command", "flag"),
    [
        ("1.5", Family.V1, "opt/opensvc/bin/svcmgr", "opt/opensvc/var/FROZEN.web"),
        ("1.8", Family.V1, "usr/share/opensvc/bin/svcmgr", "var/lib/opensvc/FROZEN.web"),
        ("2.1", Family.V2, "usr/share/opensvc/bin/om", "var/lib/opensvc/svc/web/frozen"),
    ],
)
def test_opensvc_agent_version_is_detected_from_its_installed_files(tmp_path, version, family, command, flag):
    agent = find_agent(make_tree(tmp_path, version))
    assert (agent.family, agent.name) == (family, f"OpenSVC agent {version}-0")
    assert (agent.command, agent.service_flag("web")) == (tmp_path / command, tmp_path / flag)
    choice = choose_agent(Root(tmp_path))
    assert (choice.driver, choice.active) == (Driver.INSTALLED, agent)


@pytest.mark.parametrize(
    ("files", "name"),
    [
        (["usr/share/opensvc/lib/osvcd.py", "usr/share/opensvc/lib/resHb.py"], "OpenSVC agent 1.9 or 2.0"),
        (["usr/bin/om", "usr/bin/ox"], "OpenSVC agent 3"),
        (["usr/bin/om", "lib/systemd/system/opensvc-server.service"], "OpenSVC agent 3"),
        (["usr/bin/om", "usr/bin/ox", "usr/share/opensvc/opensvc/core/objects/svc.py"], "OpenSVC agent 3"),
    ],
)
def test_services_of_unknown_agent_version_are_not_managed(tmp_path, files, name):
    for file in files:
        (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / file).write_bytes(b"\x7fELF")
    choice = choose_agent(Root(tmp_path))
    assert (choice.driver, choice.active, choice.agent.name) == (Driver.NONE, None, name)


@pytest.mark.parametrize("word", ["embedded", "none"])
def test_config_setting_selects_which_agent_runs_services(tmp_path, word):
    root = Root(make_tree(tmp_path, "1.8"))
    (root.hb / "conf.d").mkdir(parents=True)
    (root.hb / "hb.conf").write_text("[hb]\nagent = installed\n")
    (root.hb / "conf.d/site.conf").write_text(f"[hb]\nagent = {word}\n")
    assert choose_agent(root).driver is Driver(word)
    assert choose_agent(root).active is None


def test_removed_opensvc_agent_is_not_silently_replaced_by_builtin_agent(tmp_path):
    root = Root(tmp_path)
    assert choose_agent(root).driver is Driver.EMBEDDED
    root.var.mkdir(parents=True)
    tree = make_tree(tmp_path / "n", "1.8")
    record_choice(root, choose_agent(Root(tree)))
    choice = choose_agent(root)
    assert (choice.driver, choice.is_gone) == (Driver.NONE, True)
    assert "OpenSVC agent 1.8-0 drove its services and is gone" in choice.reason
    record_choice(root, choice)
    assert choose_agent(root).is_gone, "another daemon has begun meanwhile"
    root.hb.mkdir(parents=True)
    (root.hb / "hb.conf").write_text("[hb]\nagent = embedded\n")
    record_choice(root, choose_agent(root))
    (root.hb / "hb.conf").unlink()
    assert choose_agent(root).driver is Driver.EMBEDDED


def test_client_of_agent_3_or_another_program_named_om_is_not_agent_3(tmp_path):
    """A wrong detection would leave all services without an agent."""
    with_client = make_tree(tmp_path / "node", "2.1")
    (with_client / "usr/bin/ox").write_bytes(b"\x7fELF")
    assert find_agent(with_client).family is Family.V2
    (tmp_path / "usr/bin").mkdir(parents=True)
    (tmp_path / "usr/bin/om").write_bytes(b"\x7fELF")
    assert find_agent(tmp_path) is None
