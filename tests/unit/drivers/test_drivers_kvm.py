"""libvirt virtual machines, against a fake `virsh`."""

import os

import pytest

from opensvc_hb.agent.resource import Cause, CommandResult, PersonNeededError, Status
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.managers import external_manager
from tests.unit.driver_loader import Recorder, alarms_of, context, converted, driver, obstacle_of

VIRSH = "virsh --connect qemu:///system"
GONE = (1, "", "error: failed to connect to the hypervisor\n")


def state(text):
    return f"{VIRSH} domstate svc1 --reason", (0, f"{text}\n", "")


def done(words):
    return f"{VIRSH} {words}", (0, "", "")


def boots(definition):
    return done(f"define {definition}"), done("start svc1 --force-boot"), state("running (booted)")


@pytest.fixture
def definition(tmp_path):
    """Libvirt's own file of the machine."""
    path = tmp_path / "etc/libvirt/qemu/svc1.xml"
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("<domain/>")
    return path


@pytest.fixture
def machine(tmp_path):
    """Makes the resource for a transcript; libvirt's files are below a folder of the test."""
    kind = driver("container.kvm")
    (tmp_path / "etc/libvirt/qemu/autostart").mkdir(parents=True)
    (tmp_path / "var/lib/opensvc").mkdir(parents=True)

    def make(*transcript):
        recorder = Recorder(transcript)
        driver_context = context(tmp_path, recorder, default=lambda _: None)
        return type("Kvm", (kind,), {"top": tmp_path})(
            "container#1", converted(kind, type="kvm"), driver_context
        )

    return make


@pytest.mark.parametrize(
    ("text", "status"),
    [
        ("running", Status.UP),
        ("in shutdown", Status.WARN),
        ("shut off", Status.DOWN),
        ("crashed", Status.DOWN),
    ],
)
def test_status_follows_libvirt_domain_state(machine, text, status):
    for appended in ("", " since 5 s\nmore: 1"):
        assert machine(state(f"{text} (user){appended}\n")).status() is status


def test_vm_running_while_libvirtd_is_down_is_not_reported_down(machine, monkeypatch):
    monkeypatch.setattr(external_manager, "_RETRY_PAUSES_S", ())
    question = (f"{VIRSH} domstate svc1 --reason", GONE)
    assert machine(question).status() is Status.DOWN
    resource = machine(question)
    monkeypatch.setattr(type(resource.managed), "processes", lambda _: (object(),))
    assert resource.status() is Status.WARN


def test_vm_unknown_to_libvirt_is_defined_from_xml_file_of_service(machine, tmp_path):
    assert "virsh define" in obstacle_of(machine())
    with pytest.raises(PersonNeededError, match="no machine svc1"):
        machine(state("shut off")).start()
    copy = tmp_path / "var/lib/opensvc/svc1.svc1.xml"
    copy.write_text("<domain/>")
    (tmp_path / "etc/libvirt/qemu/autostart/svc1.xml").symlink_to(copy)
    define, *start = boots(copy)
    resource = machine(state("shut off"), define, done("autostart --disable svc1"), *start)
    resource.start()
    assert resource.activated


@pytest.mark.parametrize("edited", ["etc/libvirt/qemu/svc1.xml", "var/lib/opensvc/svc1.svc1.xml"])
def test_each_start_defines_the_machine_from_its_latest_edit(machine, tmp_path, edited):
    """An installed agent sends libvirt's own file, and the embedded agent its copy."""
    for path in ("etc/libvirt/qemu/svc1.xml", "var/lib/opensvc/svc1.svc1.xml"):
        (tmp_path / path).write_text("<domain/>")
        os.utime(tmp_path / path, (1, 1))
    (tmp_path / edited).write_text("<domain>more</domain>")
    resource = machine(state("shut off"), *boots(tmp_path / edited))
    resource.start()
    assert resource.activated


def test_numeric_vm_name_does_not_select_another_vm(machine, tmp_path):
    """Virsh would take it for the number of one that runs; its UUID says which is meant."""
    number = next(named for named in machine().keywords if named.name == "name").convert("1")
    uuid, other = "b17cfb4a-8ea6-474f-b80c-d5fa6d57f86a", "2466e83b-ac22-4250-bddd-4349ae662965"
    known = (f"{VIRSH} list --all --uuid --name", (0, f"{other} web\n{uuid} 1\n", ""))
    order = done(f"shutdown {uuid}")
    for transcript in ((known, order), (order,)):
        resource = machine(*transcript)
        resource.options["name"] = number
        resource.managed.order_stop()
        (tmp_path / "etc/libvirt/qemu/1.xml").write_text(f"<domain><uuid>{uuid}</uuid></domain>")


@pytest.mark.parametrize("reason", [" (migrated)", " (unknown)", ""])
def test_vm_that_may_have_been_migrated_away_is_not_restarted(machine, definition, reason):
    moved, ended, start = state(f"shut off{reason}"), state("shut off (shutdown)"), boots(definition)
    machine(moved, *start).start()  # long ago, before this start
    machine(ended, *start).start()
    with pytest.raises(PersonNeededError, match="hbmgr switch svc1"):
        machine(moved).start()
    machine(moved).stop()
    machine(moved, *start).start()


@pytest.mark.usefixtures("definition")
@pytest.mark.parametrize(
    ("reason", "cause"),
    [("shutdown", Cause.STOPPED), ("migrated", Cause.STOPPED), ("crashed", None), ("destroyed", None)],
)
def test_shutdown_and_migration_are_orders_even_after_a_restart_of_libvirt(machine, reason, cause):
    machine().managed.set_started(started=True)
    for each in (reason, "unknown"):
        resource = machine(state(f"shut off ({each})"))
        assert (resource.status(), resource.cause) == (Status.DOWN, cause)


def test_vm_that_was_migrated_with_its_definition_is_not_started(machine):
    machine().managed.set_started(started=True)
    resource = machine((f"{VIRSH} domstate svc1 --reason", (1, "", "error: failed to get domain 'svc1'")))
    assert (resource.status(), resource.cause) == (Status.DOWN, Cause.STOPPED)


def test_vm_killed_locally_can_start_again_after_libvirt_restart(machine, definition):
    machine(state("shut off (unknown)"), *boots(definition)).start()
    machine(state("shut off (crashed)")).managed.query()
    again = machine(state("shut off (unknown)"), *boots(definition))
    again.start()
    assert again.activated


NVRAM = "/var/lib/libvirt/qemu/nvram/svc1_VARS.fd"


@pytest.mark.parametrize(
    "nvram",
    [
        f"<nvram template='/usr/share/OVMF'>{NVRAM}</nvram>",
        f"<nvram type='file'><source file='{NVRAM}'/></nvram>",
    ],
)
def test_vm_firmware_state_is_copied_to_other_node(machine, tmp_path, nvram):
    """Without its boot entries and the keys of its TPM a machine of today may not boot there."""
    tpm = "<tpm model='tpm-crb'><backend type='emulator' version='2.0'/></tpm>"
    (tmp_path / "var/lib/opensvc/svc1.svc1.xml").write_text(
        f"<domain><uuid>11-22</uuid>{nvram}{tpm}</domain>"
    )
    paths = [tmp_path / NVRAM[1:], tmp_path / "var/lib/libvirt/swtpm/11-22"]
    assert machine().files_to_push()[1:] == tuple(map(str, paths))
    assert [str(path) in alarm for path, alarm in zip(paths, alarms_of(machine()))] == [True, True]
    for path in paths:
        path.mkdir(parents=True)
    assert alarms_of(machine()) == ()


class Guest:
    """A machine with UEFI variables; `sent` has their content at each transfer to the other node."""

    def __init__(self, top):
        self.top, self.state, self.sent, self.failure = top, "shut off (shutdown)", [], ""
        self.variables = top / "VARS.fd"
        self.variables.write_text("old")
        (top / "etc/libvirt/qemu/svc1.xml").write_text("<domain><nvram>/VARS.fd</nvram></domain>")

    def run(self, argv, _limit_s):
        if argv[0] == "rsync":
            assert argv[-2:] == [str(self.variables), "deb2:/"]
            self.sent.append(self.variables.read_text())
            return CommandResult(argv, 255 if self.failure else 0, "", self.failure)
        if argv[3] == "shutdown":
            self.variables.write_text("last")
        self.state = {"start": "running (booted)", "shutdown": "shut off (shutdown)"}.get(argv[3], self.state)
        return CommandResult(argv, 0, self.state, "")

    def resource(self, is_urgent=False):
        kind = type("Kvm", (driver("container.kvm"),), {"top": self.top})
        driver_context = context(self.top, Recorder(), run=self.run, default=lambda _: None)
        made = kind("container#1", converted(kind, type="kvm"), driver_context)
        made.stop_by = None if is_urgent else boottime() + 60
        return made


@pytest.mark.usefixtures("machine")
def test_vm_firmware_state_is_sent_to_peer_when_it_changes_and_after_stop(tmp_path):
    guest = Guest(tmp_path)
    guest.resource().start()
    for content in ("old", "old", "new", "new"):
        guest.variables.write_text(content)
        guest.resource().remind()
    guest.resource().stop()
    guest.variables.write_text("stale")
    guest.resource().remind()
    guest.resource().stop()
    assert guest.sent == ["old", "new", "last"]


@pytest.mark.usefixtures("machine")
def test_failed_firmware_state_copy_raises_alarm_but_does_not_fail_stop(tmp_path):
    guest = Guest(tmp_path)
    guest.resource().start()
    for failure in ("no route", "", "no route"):
        guest.failure = failure
        guest.resource().remind()
        assert [text.endswith(": no route") for text in alarms_of(guest.resource())] == [True] * bool(failure)
        guest.variables.write_text(f"after {guest.failure}")
    guest.resource().stop()
    assert (guest.sent[-1], alarms_of(guest.resource())) == ("last", ())


@pytest.mark.usefixtures("machine")
@pytest.mark.parametrize("why", ["urgent", "migrated"])
def test_node_whose_vm_may_have_been_taken_over_sends_no_firmware_state(tmp_path, why):
    """The other node may have newer state, and an isolated node must not wait for ssh."""
    guest = Guest(tmp_path)
    guest.resource().start()
    guest.state = "shut off (migrated)" if why == "migrated" else guest.state
    guest.resource(is_urgent=why == "urgent").stop()
    guest.resource().stop()
    assert guest.sent == []


def test_differing_vm_definition_and_libvirt_autostart_raise_alarms(machine, tmp_path):
    own = tmp_path / "etc/libvirt/qemu/svc1.xml"
    copy = tmp_path / "var/lib/opensvc/svc1.svc1.xml"
    own.write_text("<domain/>")
    copy.write_text("<domain/>")
    assert alarms_of(machine()) == ()
    copy.write_text("<domain>more</domain>")
    os.utime(copy, (1, 1))
    (own.parent / "autostart/svc1.xml").symlink_to(own)
    autostart, differs = alarms_of(machine())
    assert autostart.endswith("virsh autostart --disable svc1")
    assert differs.endswith(f"virsh define {copy}")
