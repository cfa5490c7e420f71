"""An installed agent's file means to us what it means to that agent."""

import json

import pytest

from opensvc_hb.agent.adapters.installed import InstalledAdapter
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


@pytest.mark.parametrize("version", ["1.8", "2.1"])
@pytest.mark.parametrize("keyword", ["scsi_reserve", "scsireserv", "scsireserv@nodes"])
def test_each_spelling_of_a_reservation_gets_our_driver(tmp_path, version, keyword):
    text = f"{HEAD}[fs#1]\ntype = ext4\ndev = /dev/sdzz\nmnt = /srv/web\n{keyword} = true\nprkey = 0x2a\n"
    loader = loader_with(tmp_path, version, web=text)
    (member,) = loader.service("web").reservations
    assert (member.rid, member.by_agent, member.resource.key) == ("fs#1pr", False, 42)
    assert not needs_write_guard(loader.read_config("web"))
    assert list(ignored_key_notices(loader.root, find_agent(tmp_path))) == []


@pytest.mark.parametrize(
    ("section", "by_agent"),
    [
        ("[ip#1]\nipname = 192.0.2.10\nipdev = eth0\npre_start = /bin/true", False),
        ("[ip#1]\nipname = 192.0.2.10\nipdev = eth0\ndns_update = true", True),
        ("[ip#1]\nipname = 192.0.2.10\nipdev = eth0\ntags = docker container#1", True),
        ("[fs#1]\ntype = ext4\ndev = /dev/sdzz\nmnt = /srv/web\nsize = 1g", False),
        ("[fs#1]\ntype = ext4\ndev = /dev/sdzz\nmnt = /srv/web\nperm = 750", True),
        ("[fs#1]\ntype = flag", True),
        ("[disk#1]\ntype = drbd\nres = web\nstandby = true", False),
        ("[share#1]\ntype = nfs\npath = /srv/web\nopts = pc(ro)", False),
        ("[container#1]\ntype = kvm", False),
        ("[container#1]\ntype = kvm\nsnap = vg/base", True),
    ],
)
def test_our_driver_starts_a_section_only_if_it_obeys_each_of_its_lines(tmp_path, section, by_agent):
    member = loader_with(tmp_path, "2.1", web=f"{HEAD}{section}\n").service("web").members[-1]
    assert (member.by_agent, member.standby) == (by_agent, False)
