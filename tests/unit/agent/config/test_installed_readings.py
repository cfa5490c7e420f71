"""An installed agent's file means to us what it means to that agent."""

import json

import pytest

from opensvc_hb.agent.adapters.installed import InstalledAdapter
from opensvc_hb.agent.adapters.installed_bridges import bridge_findings
from opensvc_hb.agent.adapters.unobeyed_keywords import ignored_key_notices
from opensvc_hb.agent.config.late_writes import needs_write_guard
from opensvc_hb.node.installed_agent import find_agent
from opensvc_hb.node.paths import Root
from tests.agent_readings import FLAGS, NODE_FILE, file_for, readings_of
from tests.lab.agents.trees import make_tree

HEAD = "[hb#0]\ntype = openha\n[DEFAULT]\nnodes = n1 n2\n"


def loader_with(top, version, **files):
    root = Root(make_tree(top, version))
    for name, text in files.items():
        (root.etc / f"{name}.conf").write_text(text)
    return InstalledAdapter(root, "n1", find_agent(top)).loader()


@pytest.mark.parametrize("version", ["1.8", "2.1"])
def test_defaults_and_aliases_are_the_agents(tmp_path, version):
    loader = loader_with(tmp_path, version, web=file_for(version), node=NODE_FILE)
    members = {member.rid: member for member in loader.service("web").members}
    for rid, reading in readings_of(version).items():
        member = members[rid]
        resource = member.resource
        assert reading.kind in getattr(resource, "engine_name", resource.type_name), rid
        assert reading.subject in str((resource.holds(), resource.options)), rid
        assert tuple(flag for flag in FLAGS if getattr(member, flag)) == reading.flags, rid
        assert (f"{rid}pr" in members) == reading.reserves, rid


@pytest.mark.parametrize(
    ("scan", "node_file", "engine"),
    [([], "", "docker"), (["node.x.podman"], "", "podman"), (["node.x.podman"], NODE_FILE, "docker")],
)
def test_container_without_type_is_in_the_engine_that_agent_2_1_chooses(tmp_path, scan, node_file, engine):
    text = f"{HEAD}[container#1]\nimage = web:1\nrun_args = --restart=always\n"
    loader = loader_with(tmp_path, "2.1", web=text, node=node_file)
    find_agent(tmp_path).var.mkdir(parents=True)
    (find_agent(tmp_path).var / "capabilities.json").write_text(json.dumps(scan))
    (member,) = loader.service("web").of_group("container")
    assert [holding.name for holding in member.resource.holds()] == [f"{engine}:web.container.1"]
    assert member.resource.has_restart_policy


@pytest.mark.parametrize(("version", "name"), [("1.8", "web.container.1"), ("2.1", "shop")])
def test_only_agent_2_1_lets_a_section_name_its_container(tmp_path, version, name):
    text = f"{HEAD}[container#1]\ntype = docker\nrun_image = web:1\nname = shop\n"
    (member,) = loader_with(tmp_path, version, web=text).service("web").of_group("container")
    assert [holding.name for holding in member.resource.holds()] == [f"docker:{name}"]


@pytest.mark.parametrize(("keyword", "is_ignored"), [("scsi_reserve", True), ("scsireserv", False)])
def test_reservation_that_the_agent_ignores_protects_nothing_and_is_named(tmp_path, keyword, is_ignored):
    text = f"{HEAD}[fs#1]\ntype = ext4\ndev = /dev/sdzz\nmnt = /srv/web\n{keyword} = true\n"
    loader = loader_with(tmp_path, "2.1", web=text)
    assert needs_write_guard(loader.read_config("web")) is is_ignored
    notices = ignored_key_notices(loader.root, find_agent(tmp_path))
    assert [notice.where for notice in notices] == [f"fs#1.{keyword}"] * is_ignored


@pytest.mark.parametrize(
    ("version", "daemon_args", "run_args", "collides"),
    [
        ("1.8", "", "", True),
        ("1.8", "--fixed-cidr=172.17.2.0/24", "", False),
        ("1.8", "-b other0", "", False),
        ("1.8", "", "--net host", False),
        ("2.1", "", "", False),
        ("2.1", "", "--net=bridge", True),
    ],
)
def test_engines_with_the_same_addresses_are_reported(tmp_path, version, daemon_args, run_args, collides):
    text = HEAD + "docker_data_dir = /srv/{}\ndocker_daemon_args = {}\n"
    text += "[container#1]\ntype = docker\nrun_image = web:1\nrun_args = {}\n"
    files = {"db": text.format("db", daemon_args, run_args), "web": text.format("web", "", "--net=bridge")}
    loader = loader_with(tmp_path, version, **files)
    for number, name in enumerate(files, start=1):
        findings = bridge_findings(find_agent(tmp_path), loader, loader.read_config(name))
        assert [f"172.17.{number}.0/24" in finding.cause for _, finding in findings] == [True] * collides
