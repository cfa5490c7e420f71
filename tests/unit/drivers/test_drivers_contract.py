"""What every resource driver promises, whatever it drives."""

import re
import runpy

import pytest

from opensvc_hb.agent.resource import ActionError, CommandResult, Keyword, Resource, Status
from opensvc_hb.linux.managers.systemd_unit import show_argv
from tests.unit import driver_loader
from tests.unit.disk_of_two_nodes import recording, without_settings
from tests.unit.driver_loader import DRIVERS, Recorder, context, converted

OURS = ("app", "container", "disk", "fs", "ip", "share")
NAMES = sorted(
    f"{path.parent.name}.{path.stem}"
    for path in (DRIVERS / "resource").glob("*/*.py")
    if not path.name.startswith("_") and path.parent.name in OURS
)

EXAMPLE = "fs.(the example)"  # every new driver begins as its copy
NAMES.append(EXAMPLE)

WRITTEN = {
    "app.ocf": {"ocf": "heartbeat:nowhere"},
    "app.simple": {"script": "/dev/null/db", "start": "1", "stop": "1", "check": "1"},
    "app.unit": {"unit": "nowhere"},
    "container.compose": {"type": "compose", "file": "/dev/null/compose.yaml"},
    "container.docker": {"type": "docker", "run_image": "nowhere:1"},
    "container.kvm": {"type": "kvm", "name": "nowhere"},
    "container.podman": {"type": "podman", "image": "nowhere:1"},
    "disk.drbd": {"type": "drbd", "res": "nowhere"},
    "disk.loop": {"file": "/dev/null/a.img"},
    "disk.md": {"type": "md", "uuid": "0:0:0:0".replace("0", 8 * "0")},
    "disk.scsireserv": {},
    "disk.vg": {"vgname": "vg-data"},
    "disk.zpool": {"type": "zpool", "name": "nowhere"},
    "fs.auto": {"dev": "/dev/nowhere", "mnt": "/dev/null/mnt"},
    "fs.bind": {"type": "bind", "dev": "/dev/null/data", "mnt": "/dev/null/mnt"},
    "fs.btrfs": {"type": "btrfs", "dev": "/dev/nowhere", "mnt": "/dev/null/mnt"},
    "fs.cifs": {"type": "cifs", "dev": "//nowhere/data", "mnt": "/dev/null/mnt"},
    "fs.directory": {"type": "directory", "path": "/dev/null/data"},
    "fs.ext4": {"type": "ext4", "dev": "/dev/nowhere", "mnt": "/dev/null/mnt"},
    "fs.nfs": {"type": "nfs", "dev": "nowhere:/data", "mnt": "/dev/null/mnt"},
    "fs.tmpfs": {"type": "tmpfs", "dev": "none", "mnt": "/nowhere/mnt"},
    "fs.vfat": {"type": "vfat", "dev": "/dev/nowhere", "mnt": "/dev/null/mnt"},
    "fs.xfs": {"type": "xfs", "dev": "/dev/nowhere", "mnt": "/dev/null/mnt"},
    "ip.host": {"ipname": "192.0.2.99", "ipdev": "nosuch0"},
    "ip.provider": {"type": "provider", "command": "/dev/null/move"},
    "share.nfs": {"type": "nfs", "path": "/dev/null/data", "opts": "n1(rw)"},
}
"""Sections whose resource is down on every machine, where `section_of` cannot make one up."""

CANNOT_START = sorted(set(NAMES) - {"fs.tmpfs"})
"""Those whose section names something that no machine has."""


NO_UNIT = "Id=nowhere.service\nLoadState=not-found\nActiveState=inactive\nSubState=dead\n"
ANSWERS = {
    "app.unit": {
        " ".join(show_argv("nowhere.service")): (0, NO_UNIT, ""),
    },
    "container.kvm": {
        "virsh --connect qemu:///system domstate nowhere --reason": (
            1,
            "",
            "error: failed to get domain 'nowhere'\n",
        )
    },
    "container.podman": {"podman container inspect svc1.x.1": (125, "", "Error: database is locked\n")},
    "disk.drbd": {
        "drbdsetup events2 --now --statistics nowhere": (10, "", "nowhere: No such resource\n"),
        "drbdadm adjust nowhere": (1, "", "'nowhere' not defined in your config\n"),
    },
    "disk.md": {
        "mdadm --assemble /dev/md/{} --uuid={}".format(16 * "0", "0:0:0:0".replace("0", 8 * "0")): (
            1,
            "",
            "mdadm: /dev/md/0 not identified in config file.\n",
        )
    },
    "disk.vg": recording("absent"),
    "disk.zpool": {
        "zpool import -o cachefile=none nowhere": (1, "", "cannot import 'nowhere': no such pool available\n")
    },
    "fs.directory": {"stat -L -c %f %u %U %g %G /dev/null/data": (1, "", "stat: not a directory")},
}
"""What the tools of some drivers tell that are asked in any case; asking changes nothing."""


class Asked(Recorder):
    """A recorder that answers such questions, and keeps every other command."""

    def __init__(self, answers):
        super().__init__()
        self.answers = answers

    def run(self, argv, timeout_s):
        answer = self.answers.get(without_settings(argv))
        if isinstance(answer, ActionError):
            raise answer
        return super().run(argv, timeout_s) if answer is None else CommandResult(tuple(argv), *answer)


def driver(name):
    if name == EXAMPLE:
        return runpy.run_path(str(DRIVERS.parent / "conf.d/examples/flag.py"))["FsFlag"]
    return driver_loader.driver(name)


def section_of(name):
    """Return a driver's section; by default, each required keyword is a path that cannot exist."""
    if name in WRITTEN:
        return WRITTEN[name]
    section = {}
    for keyword in driver(name).keywords:
        if keyword.required:
            section[keyword.name] = keyword.candidates[0] if keyword.candidates else "/dev/null/nowhere"
    return section


def made(name, tmp_path):
    kind = driver(name)
    recorder = Asked(ANSWERS.get(name, {}))
    if name == "disk.scsireserv":
        protected, _ = made("disk.loop", tmp_path)
        options = {"protects": protected, "no_preempt_abort": False}
        resource = kind("x#1pr", options, context(tmp_path, recorder))
        resource.tools_path = ""
        return resource, recorder
    return kind("x#1", converted(kind, **section_of(name)), context(tmp_path, recorder)), recorder


@pytest.mark.parametrize("name", NAMES)
def test_every_driver_declares_its_group_sections_types_and_keywords(name):
    kind = driver(name)
    assert issubclass(kind, Resource)
    assert kind.group == name.partition(".")[0]
    assert kind.type_name.partition(".")[0] == kind.group
    assert kind.sections or name == "disk.scsireserv", "the agent makes that one beside another resource"
    assert all(text == text.lower() for text in (*kind.types, *kind.sections))
    assert kind.held is not Resource.held
    names = [keyword.name for keyword in kind.keywords]
    assert len(set(names)) == len(names)
    for keyword in kind.keywords:
        assert isinstance(keyword, Keyword)
        assert re.fullmatch(r"[a-z_]+", keyword.name)
        assert re.fullmatch(r"[A-Z].{15,}\.", keyword.text, re.DOTALL), keyword.name
        assert not (keyword.required and keyword.default is not None)
        if keyword.name == "type" and keyword.candidates is not None:
            assert set(keyword.candidates) == set(kind.types)


@pytest.mark.parametrize("name", NAMES)
def test_label_order_status_and_holdings_of_a_down_resource_have_no_side_effects(name, tmp_path):
    resource, recorder = made(name, tmp_path)
    assert resource.label
    assert "\n" not in resource.label
    assert sorted([resource.sort_key, resource.sort_key])
    assert resource.held() == ()
    first = resource.status()
    messages = list(resource.messages)
    assert isinstance(first, Status)
    assert first is not Status.UP
    assert resource.status() is first
    assert resource.messages == messages, "a message is kept once"
    assert recorder.lines == []
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("name", NAMES)
def test_stop_of_down_resource_succeeds_without_running_external_programs(name, tmp_path):
    resource, recorder = made(name, tmp_path)
    resource.stop()
    resource.stop()
    assert len(recorder.lines) == 2
    assert recorder.ran == []


@pytest.mark.parametrize("name", CANNOT_START)
def test_start_that_cannot_succeed_gives_one_line_error_in_every_driver(name, tmp_path):
    resource, _ = made(name, tmp_path)
    with pytest.raises(ActionError) as caught:
        resource.start()
    assert str(caught.value)
    assert "\n" not in str(caught.value)
    assert not resource.activated


def test_drivers_import_only_the_public_resource_interface_of_our_package():
    top = DRIVERS / "resource"
    for path in [*(path for group in OURS for path in (top / group).glob("*.py")), *top.glob("_*.py")]:
        imported = re.findall(r"^\s*(?:from|import) (opensvc_hb[\w.]*)", path.read_text(), re.MULTILINE)
        allowed = ("opensvc_hb.agent.resource", "opensvc_hb.linux", "opensvc_hb.node.state_file")
        assert all(name.startswith(allowed) for name in imported), path
