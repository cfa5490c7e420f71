"""How the agent describes an instance: the tags of its processes, and the holdings of its resources."""

import os

import pytest

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.adapters.embedded import EmbeddedAgent
from opensvc_hb.agent.resource import CommandResult
from opensvc_hb.node.ownership import (
    ACTION_TAG,
    RESOURCE_TAG,
    TAGS,
    TOKEN_TAG,
    Holding,
    HoldingKind,
    action_tags,
)
from tests.unit.agent_site import BASE, Site
from tests.unit.driver_loader import Recorder, context, converted, driver

HEARTBEAT = "[hb#0]\ntype = OpenHA\n"
FS = "[fs#1]\ntype = fake\nfile = FILE:up\n"

HOLDER = '''
"""A resource that holds something."""
from opensvc_hb.agent.resource import Holding, HoldingKind, Keyword, Resource, Status


class Holder(Resource):
    """Down, and holds a volume group, or breaks when it is asked."""

    group = "disk"
    type_name = "disk.holder"
    types = ("holder",)
    sections = ("vg",)
    keywords = (Keyword("type", "holder", required=True), Keyword("group", "Its name."))
    label = "holder"

    def status(self):
        return Status.DOWN

    def holds(self):
        return (Holding(HoldingKind.VOLUME_GROUP, self.options["group"].lower()),)
'''


class WatchingSite(Site):
    """A node whose triggers note the marks that they are run with."""

    def __init__(self, top):
        super().__init__(top)
        self.seen = []

    def run(self, argv, timeout_s=0.0, environment=None):
        self.seen.append((argv[0], {name: os.environ.get(name) for name in TAGS}))
        return CommandResult(tuple(argv), 0, "", "")


@pytest.fixture
def site(tmp_path):
    return WatchingSite(tmp_path)


def act(site, action):
    loader = site.loader
    return run_action(loader, loader.service("svc"), action, Options())


def test_processes_get_service_marker_environment_variables_during_action(site):
    site.service("svc", BASE + FS + "pre_start = up-trigger\npre_stop = down-trigger\n")
    assert act(site, "start") == 0
    assert act(site, "restart") == 0
    resource = {RESOURCE_TAG: "fs#1"}
    words = [marks.pop(TOKEN_TAG) for _, marks in site.seen]
    assert all(words)
    assert words[0] == words[1] != words[2], "each start draws one"
    assert site.seen == [
        ("up-trigger", {**action_tags(site.top, "svc", "start"), **resource}),
        ("down-trigger", {**action_tags(site.top, "svc", "stop"), **resource}),
        ("up-trigger", {**action_tags(site.top, "svc", "start"), **resource}),
    ]
    assert not any(name in os.environ for name in TAGS)


def test_status_probe_processes_get_no_service_marker_variables(site):
    site.service("svc", BASE + FS + HEARTBEAT + "pre_start = up-trigger\n")
    adapter = EmbeddedAgent(site.root, "n1", site.loader)
    assert adapter.start("svc") == 0
    assert adapter.verify("svc").avail.value == "up"
    assert ACTION_TAG not in os.environ


@pytest.mark.slow
def test_service_definition_lists_resources_for_guardian_to_watch(site):
    folder = site.root.etc / "drivers/resource/disk"
    (folder / "holder.py").write_text(HOLDER)
    text = "[vg#{0}]\ntype = holder\ngroup = VG{0}\n"
    sections = text.format(1) + text.format(2) + "always_on = n1\n" + text.format(3) + "disable = true\n"
    site.service("a", BASE + HEARTBEAT + sections + text.format(4) + text.format(5).replace("VG5", "VG1"))
    site.service("b", BASE + HEARTBEAT + text.format(1).replace("group = VG1\n", ""))
    site.service("c", BASE + HEARTBEAT + "[vg#1]\ntype = nosuch\n")
    declared = EmbeddedAgent(site.root, "n1", site.loader).declare()
    groups = {d.svcname: [str(holding) for holding in d.holds] for d in declared.services}
    assert groups == {"a": ["volume group vg1", "volume group vg4"], "b": ["work of vg#1"], "c": []}
    assert any("what is still active here is unknown: 'NoneType' object" in line for line in site.messages)


def resource(name, tmp_path, **written):
    kind = driver(name)
    return kind("x#1", converted(kind, **written), context(tmp_path, Recorder()))


def test_guardian_watches_mount_point_also_by_its_resolved_path(tmp_path, monkeypatch):
    real, link = tmp_path / "real", tmp_path / "link"
    real.mkdir()
    link.symlink_to(real)
    (tmp_path / "proc/self").mkdir(parents=True)
    table = tmp_path / "proc/self/mountinfo"
    table.write_text("22 1 0:20 / / rw - ext4 /dev/vda rw\n")
    written = {"type": "ext4", "dev": "/dev/x", "mnt": f"{link}/data/"}
    fs = resource("fs.ext4", tmp_path, **written)
    with monkeypatch.context() as patch:
        patch.setattr(type(fs), "proc_path", tmp_path / "proc")
        assert [holding.name for holding in fs.holds()] == [f"{link}/data", f"{real}/data", "/dev/x"]
        table.write_text(f"23 1 0:21 / {tmp_path} rw - nfs host:/x rw\n")
        assert [holding.name for holding in fs.holds()] == [f"{link}/data", "/dev/x"]
    assert {holding.kind for holding in fs.holds()} == {HoldingKind.MOUNT_POINT, HoldingKind.DEVICE}


def test_guardian_watches_address_as_configured_or_as_in_hosts_file(tmp_path, monkeypatch):
    ip = resource("ip.host", tmp_path, ipname="192.0.2.7", ipdev="eth0")
    assert ip.holds() == (Holding(HoldingKind.ADDRESS, "192.0.2.7 on eth0"),)
    hosts = tmp_path / "hosts"
    hosts.write_text("# 192.0.2.1 db\n192.0.2.2 DB.example db # the service\nfd00::2 db\nno-address db\n")
    named = resource("ip.host", tmp_path, ipname="db", ipdev="eth0")
    monkeypatch.setattr(type(named), "hosts_path", hosts)
    assert [holding.name for holding in named.holds()] == [
        "192.0.2.2 on eth0",
        "fd00::2 on eth0",
        "db on eth0",
    ]
    (unknown,) = resource("ip.host", tmp_path, ipname="no.such.name.invalid", ipdev="eth0").holds()
    assert unknown.name == "no.such.name.invalid on eth0", "its note will say which address that is"


def test_guardian_watches_backing_file_of_loop_device_and_no_resource_for_app_script(tmp_path):
    loop = resource("disk.loop", tmp_path, file="/images/a.img")
    assert loop.holds() == (Holding(HoldingKind.LOOP_FILE, "/images/a.img"),)
    assert resource("app.simple", tmp_path, script="/x").holds() == ()
