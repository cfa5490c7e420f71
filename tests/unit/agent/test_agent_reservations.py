"""Disk reservations: which resources get one, under which name, and in which order."""

import pytest

from opensvc_hb.agent.actions.run import run_action
from opensvc_hb.agent.actions.sequences import Options
from opensvc_hb.agent.adapters.preflight import node_findings
from opensvc_hb.agent.resource import ActionError, CommandResult
from opensvc_hb.errors import ConfigurationError
from tests.unit.agent_site import BASE

VG = "[vg#1]\nvgname = web\n"


def rids(site, text):
    """The resources of a service with this text, but for the implicit sync, in display order."""
    site.service("svc", BASE + text)
    return [member.rid for member in site.loader.service("svc").members if member.group != "sync"]


def complaints(site, text):
    return site.complaints(BASE + text)[0]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (VG, ["vg#1"]),
        (VG + "scsireserv = true\n", ["vg#1pr", "vg#1"]),
        (VG + "scsi_reserve = true\n", ["vg#1pr", "vg#1"]),
        (VG + "scsireserv = false\n", ["vg#1"]),
        ("scsireserv = true\n" + VG, ["vg#1pr", "vg#1"]),
        ("scsi_reserve = true\n" + VG + "scsireserv = false\n", ["vg#1"]),
        ("scsireserv = false\n" + VG + "scsi_reserve = yes\n", ["vg#1pr", "vg#1"]),
        (VG + "scsireserv@n1 = true\n", ["vg#1pr", "vg#1"]),
        (VG + "scsireserv@n2 = true\n", ["vg#1"]),
        ("[disk#4]\ntype = lvm\nname = web\nscsireserv = true\n", ["disk#4pr", "disk#4"]),
        ("[fs#1]\ntype = xfs\ndev = /dev/x\nmnt = /m\nscsireserv = true\n", ["fs#1pr", "fs#1"]),
        ("scsireserv = true\n[fs#1]\ntype = tmpfs\ndev = none\nmnt = /m\n", ["fs#1"]),
    ],
)
def test_config_keywords_decide_which_disks_get_scsi_reservation(site, text, expected):
    assert rids(site, text) == expected


def test_invalid_reservation_keywords_are_refused(site):
    assert complaints(site, VG + "scsireserv = false\nscsi_reserve = true\n") == [
        "svc.env:7: vg#1.scsi_reserve: is the same as scsireserv, which is also set: keep one"
    ]
    assert complaints(site, VG + "scsi_reserve = maybe\n")[0].startswith(
        "svc.env:6: vg#1.scsi_reserve: 'maybe'"
    )
    assert complaints(site, VG + "scsireserv = true\n[vg#1pr]\nvgname = other\n") == [
        "svc.env:7: vg#1pr: the reservation of vg#1 has this name: choose another number"
    ]
    assert complaints(site, "[fs#1]\ntype = tmpfs\ndev = none\nmnt = /m\nscsireserv = true\n") == [
        "svc.env:8: fs#1.scsireserv: no disk would be reserved by this: remove it"
    ]
    assert complaints(site, "[vg#1]\n") == ["svc.env:4: vg#1.vgname: vgname must be set in section vg#1"]
    assert complaints(site, "[vg#1]\nvgname = a\nname = b\n") == [
        "svc.env:6: vg#1.name: is the same as vgname, which is also set: keep one"
    ]


def test_scsi_reservation_inherits_disabled_optional_and_standby_flags_of_its_resource(site):
    text = (
        "optional = true\nmonitor = true\nalways_on = nodes\npre_start = /bin/true\nrestart = 2\nsubset = a\n"
    )
    site.service("svc", BASE + VG + "scsireserv = true\n" + text)
    reservation, group = (m for m in site.loader.service("svc").members if m.group == "disk")
    assert (reservation.set_name, group.set_name) == ("disk.scsireserv", "disk.vg:a")
    assert (reservation.optional, reservation.monitor, reservation.standby) == (True, True, True)
    assert (dict(reservation.triggers), reservation.restart_count_max) == ({}, 0)
    site.service("svc", BASE + VG + "scsireserv = true\ndisable = true\n")
    assert all(member.disable for member in site.loader.service("svc").of_group("disk"))


@pytest.mark.parametrize(
    ("action", "options", "expected"),
    [
        ("start", Options(), ["start preserv", "start web"]),
        ("startvg", Options(), ["start preserv", "start web"]),
        ("stop", Options(), ["stop web", "stop preserv"]),
        ("stopvg", Options(), ["stop web", "stop preserv"]),
        ("prstart", Options(), ["start preserv"]),
        ("prstop", Options(), ["stop preserv"]),
        ("startloop", Options(), []),
        ("start", Options(rids=("vg#1pr",)), ["start preserv"]),
        ("start", Options(rids=("vg#1",)), ["start web"]),
        ("start", Options(rids=("vg",)), ["start preserv", "start web"]),
    ],
)
def test_disks_are_reserved_before_activation_and_released_after_deactivation(
    site, action, options, expected
):
    site.service("svc", BASE + VG + "scsireserv = true\n")
    assert site.act(action, dry_run=True, rids=options.rids) == 0
    messages = [line for line in site.log if "VG#1" in line]
    assert [
        line.partition("VG#1")[2].partition(" ")[2].replace("disks of vg#1", "preserv") for line in messages
    ] == expected


TWO_GROUPS = """\
[ip#1]
type = fake
file = FILE:ip
[vg#1]
vgname = a
scsireserv = true
subset = z
pre_start = /bin/touch FILE:trigger
[vg#2]
vgname = b
scsireserv = true
[container#1]
type = fake
file = FILE:container
"""


@pytest.mark.slow
def test_every_disk_is_reserved_before_anything_is_activated(site):
    site.service("svc", BASE + TWO_GROUPS)
    for action, first in (("start", True), ("stop", False)):
        assert site.act(action, dry_run=True) == 0
        messages = [line for line in site.log if f" {action} " in line]
        reserved = [place for place, line in enumerate(messages) if "disks of vg" in line]
        assert reserved == ([0, 1] if first else [len(messages) - 2, len(messages) - 1]), messages


def failing(site, monkeypatch, which):
    """Let the reservation of one resource fail, and all others be had."""
    driver = site.loader.finder.internal("disk", "scsireserv")

    def start(resource):
        resource.activated = resource.rid != which
        if resource.rid == which:
            raise ActionError("/dev/sdb is not reserved exclusively for this node")

    monkeypatch.setattr(driver, "start", start)
    monkeypatch.setattr(driver, "stop", lambda resource: resource.context.info("given back"))


def test_one_failed_scsi_reservation_aborts_service_start(site, monkeypatch):
    site.service("svc", BASE + TWO_GROUPS)
    loader = site.loader
    failing(site, monkeypatch, "vg#2pr")
    assert run_action(loader, loader.service("svc"), "start", Options(cluster=True)) == 1
    assert site.log == [
        "ERROR SVC.VG#2PR /dev/sdb is not reserved exclusively for this node",
        "ERROR SVC 'start' action stopped on execution error",
        "INFO SVC trying to rollback start on vg#1pr",
        "INFO SVC.VG#1PR given back",
    ]
    assert not [name for name in ("ip", "trigger", "container") if (site.top / name).exists()]


def test_optional_volume_group_is_not_activated_when_its_reservation_fails(site, monkeypatch):
    site.service("svc", BASE + "[vg#1]\nvgname = a\nscsireserv = true\noptional = true\n")
    loader = site.loader
    failing(site, monkeypatch, "vg#1pr")
    assert run_action(loader, loader.service("svc"), "start", Options(cluster=True)) == 0
    assert site.log[-1] == "ERROR SVC.VG#1 not started: its disks are not reserved for this node"
    assert site.commands == []


def test_reservation_key_and_force_option_are_passed_to_drivers(site):
    site.service("svc", BASE + VG)
    (site.root.etc / "node.conf").write_text("[node]\nprkey = 0xabc\n")
    driver_context = site.loader.service("svc", cluster=True, force=True).members[0].resource.context
    assert (driver_context.reservation_key, driver_context.cluster, driver_context.force) == (
        0xABC,
        True,
        True,
    )


@pytest.mark.parametrize("text", ["0", "0x0", "key", "0x12345678901234567", ""])
def test_invalid_reservation_key_is_refused(site, text):
    (site.root.etc / "node.conf").write_text(f"[node]\nprkey = {text}\n")
    site.service("plain", BASE + VG)
    site.service("reserved", BASE + "scsireserv = true\n" + VG)
    assert site.loader.service("plain")
    with pytest.raises(ConfigurationError, match="is no reservation key"):
        site.loader.service("reserved")
    assert "is no reservation key" in str(site.loader.check_file("reserved").errors[0])


def test_scsi_reservation_problems_on_this_node_are_reported_with_file_and_line(site):
    site.service("bad", "[DEFAULT]\n")
    site.service("svc", BASE + VG + "[vg#2]\nvgname = off\ndisable = true\n")
    place = f"{site.root.etc}/svc.env:5: vg#1.vgname"
    assert [it.line for it in node_findings(site.loader)] == [
        f"{place}: vgs: command not found: apt install lvm2"
    ]
    site.results["vgs"] = CommandResult((), 5, '{"report": [{"vg": []}]}', 'Volume group "web" not found')
    assert [it.line for it in node_findings(site.loader)] == [f"{place}: volume group web not found"]
