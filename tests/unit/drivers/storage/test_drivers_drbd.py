"""The DRBD driver, with the output of DRBD 8.4 and 9."""

import json

import pytest

from opensvc_hb.agent.replica_care import StampKeeper
from opensvc_hb.agent.replica_watch import ReplicaCheck
from opensvc_hb.agent.resource import (
    ActionError,
    Holding,
    HoldingKind,
    PersonNeededError,
    Status,
)
from opensvc_hb.linux.storage.drbd import SCRATCH_RESOURCE, parse
from opensvc_hb.linux.storage.lvm import REPORT_SETTINGS
from opensvc_hb.linux.tracking.still_held import drbd_primaries
from tests.unit.driver_loader import checked, converted, driver, module
from tests.unit.drivers.storage.drbd_disk import DONE, LOST, disk, says

__all__ = ["disk"]

LOOK = "drbdsetup events2 --now --statistics web"
ADJUST, PRIMARY, SECONDARY = "drbdadm adjust web", "drbdadm primary web", "drbdadm secondary web"
SHOW = ("drbdsetup show web", DONE)
GENERATION = ("drbdadm get-gi web", DONE)


ABSENT = (10, "", "web: No such resource\n")


@pytest.mark.parametrize(
    ("answer", "status", "text"),
    [
        (says("Primary"), Status.UP, ""),
        (says("Primary", **LOST), Status.WARN, "writes wait"),
        (says("Primary", **{**LOST, "peer": "Outdated"}), Status.WARN, "not replicated"),
        (
            says("Primary", replication="SyncSource", peer="Inconsistent", out_of_sync=113000),
            Status.WARN,
            "40 % are copied",
        ),
        (says("Primary", disk="Diskless"), Status.WARN, "the disk below it has failed"),
        (says(), Status.DOWN, ""),
        (says(disk="Outdated", **LOST), Status.DOWN, "its data here are old"),
        (
            says(disk="Inconsistent", replication="SyncTarget", out_of_sync=196000),
            Status.DOWN,
            "not whole yet (0 % are copied)",
        ),
        (says(disk="Inconsistent", replication="PausedSyncT"), Status.DOWN, "drbdadm resume-sync web"),
        (says(connection="StandAlone", peer="DUnknown"), Status.DOWN, "not connected"),
        (says("Primary", peer="Diskless"), Status.WARN, "the other node has no good replica"),
        (ABSENT, Status.DOWN, "hbmgr replica attach web"),
        (ActionError("drbdsetup: not found"), Status.WARN, "not found"),
    ],
)
def test_only_drbd_primary_is_up_and_replica_problems_give_warning(disk, answer, status, text):
    disk.recorder.transcript = [(LOOK, answer)]
    assert disk.status() is status
    assert text in "; ".join(disk.messages)
    assert bool(text) is bool(disk.messages)


def test_start_promotes_to_primary_as_soon_as_drbd_allows(disk):
    refused = (11, "", "0: State change failed: (-7) Refusing to be Primary while peer is not outdated\n")
    booted = says(disk="Consistent", **LOST)
    disk.recorder.transcript = [
        (ADJUST, DONE),
        (LOOK, booted),
        (LOOK, says()),
        (PRIMARY, refused),
        (PRIMARY, lambda: disk.be(True)),
    ]
    disk.start()
    assert disk.held() == ("replicated disk web",)
    assert disk.holds() == (Holding(HoldingKind.REPLICATED_DISK, "web"),)


def test_start_never_forces_outdated_replica_to_primary(disk):
    old = says(disk="Outdated", **LOST)
    disk.recorder.transcript = [
        (ADJUST, DONE),
        (LOOK, says()),
        (PRIMARY, (17, "", "need access to UpToDate data\n")),
    ]
    disk.recorder.transcript.append((LOOK, old))
    with pytest.raises(PersonNeededError, match="its data here are old"):
        disk.start()
    assert not any("--force" in command for command in disk.recorder.ran)


def test_stop_demotes_to_secondary_and_keeps_connection(disk):
    disk.stop()
    disk.be(True)
    busy = (11, "", "0: State change failed: (-12) Device is held open by someone\n")
    disk.recorder.transcript = [(SECONDARY, busy), (SECONDARY, lambda: disk.be(False))]
    disk.stop()
    disk.be(True)
    disk.recorder.transcript = [(SECONDARY, busy)] * 5
    with pytest.raises(ActionError, match=r"stays primary.*held open"):
        disk.stop()


@pytest.mark.parametrize(
    ("answer", "is_held"),
    [
        (says("Primary"), True),
        (says(), False),
        (DONE, False),
        ((20, "", ""), True),
        (ActionError("hangs"), True),
    ],
)
def test_role_is_asked_of_drbd_if_udev_has_made_no_links(disk, tmp_path, answer, is_held):
    disk.be(True)
    (tmp_path / "dev/drbd/by-res/web/0").unlink()
    disk.recorder.transcript = [("drbdsetup events2 --now all", answer)]
    assert disk.held() == ("replicated disk web",) * is_held


def test_writable_device_of_drbd_9_is_held_only_in_the_role_primary(disk, tmp_path):
    disk.be(True)
    (tmp_path / "sys/module/drbd").mkdir(parents=True)
    (tmp_path / "sys/module/drbd/version").write_text("9.2.12\n")
    disk.recorder.transcript = [("drbdsetup events2 --now all", says())]
    assert not disk.held()
    volume = tmp_path / "sys/kernel/debug/drbd/resources/web/connections/n2/0"
    volume.mkdir(parents=True)
    (volume / "proc_drbd").write_text(" 0: cs:Established ro:Secondary/Primary ds:UpToDate/UpToDate\n")
    assert not disk.held()
    (tmp_path / "sys/kernel/debug/drbd/resources" / SCRATCH_RESOURCE).mkdir()
    assert drbd_primaries(f"{tmp_path}/sys", f"{tmp_path}/dev") == frozenset()
    (volume / "proc_drbd").write_text(" 0: cs:Established ro:Primary/Secondary ds:UpToDate/UpToDate\n")
    assert disk.held()


@pytest.fixture
def no_stamps(monkeypatch):
    """Their threads would take lines of the transcript."""
    for name in ("note_progress", "note_parting"):
        monkeypatch.setattr(StampKeeper, name, lambda *_: None)


def test_drbd_watch_reports_replica_consistency_and_time_of_disconnect(disk, no_stamps):
    look = ReplicaCheck([disk], outdate=False)
    disk.recorder.transcript = [
        (LOOK, says()),
        SHOW,
        (LOOK, says()),
        (LOOK, says(**LOST)),
        GENERATION,
        (LOOK, ABSENT),
    ]
    whole, again, lost, absent = [look() for _ in range(4)]
    assert whole == again, "it is reported once"
    report = json.loads(lost[1])
    assert report.pop("connected_at") > 0
    assert report.pop("condition") == "disconnected"
    assert report.pop("stamps") == ""
    assert report == {"lacks": "", "is_cut": True, "is_behind": True, "is_ahead": False, "is_split": False}
    assert "hbmgr replica attach web" in json.loads(absent[1])["lacks"]


def test_replica_is_marked_outdated_only_when_disconnected(disk, no_stamps):
    look = ReplicaCheck([disk], outdate=True)
    disk.recorder.transcript = [(LOOK, says()), SHOW]
    assert json.loads(look()[1])["lacks"] == ""
    disk.recorder.transcript = [
        (LOOK, says(**LOST)),
        ("drbdadm outdate web", DONE),
        (LOOK, says(disk="Outdated", **LOST)),
        GENERATION,
    ]
    assert json.loads(look()[1]) == {
        "lacks": "its data here are old",
        "is_cut": False,
        "is_behind": False,
        "is_split": False,
        "connected_at": None,
        "is_ahead": False,
        "condition": "outdated",
        "stamps": "",
    }


def test_replica_forced_to_up_to_date_can_still_be_marked_outdated(disk):
    forced = {**LOST, "peer": "Outdated"}
    assert parse(says(**forced)[1]).is_behind
    assert parse(says("Primary", **forced)[1]).is_ahead
    assert not parse(says("Primary", **forced)[1]).is_behind
    assert not parse(says(**{**forced, "connection": "Connected"})[1]).is_connected
    look = ReplicaCheck([disk], outdate=True)
    disk.recorder.transcript = [
        (LOOK, says(**forced)),
        ("drbdadm outdate web", DONE),
        (LOOK, says(disk="Outdated", **forced)),
        GENERATION,
    ]
    assert json.loads(look()[1])["lacks"] == "its data here are old"


def test_replica_left_unconnected_by_boot_is_connected_automatically(disk, tmp_path, no_stamps):
    (tmp_path / "run/opensvc/web.drbd").unlink()
    begin = ("systemctl start drbd@web.target", DONE)
    disk.recorder.transcript = [(LOOK, ABSENT), begin, (LOOK, ABSENT), (LOOK, ABSENT)]
    look = ReplicaCheck([disk], outdate=False)
    assert [("hbmgr replica attach web" in json.loads(look()[1])["lacks"]) for _ in range(2)] == [True, True]
    disk._retry_at = 0.0
    disk.recorder.transcript = [(LOOK, ABSENT), begin, (LOOK, says()), SHOW]
    assert json.loads(look()[1])["lacks"] == ""
    disk._retry_at = 0.0
    disk.recorder.transcript = [(LOOK, says()), (LOOK, says()), (LOOK, ABSENT)]
    assert [json.loads(look()[1])["lacks"] != "" for _ in range(2)] == [False, True]


def test_node_without_systemd_still_reports_replica_problem(disk, tmp_path):
    (tmp_path / "run/opensvc/web.drbd").unlink()
    run = disk.context.run

    def run_without_systemd(argv, *others):
        if argv[0] == "systemctl":
            raise ActionError("systemctl: no such program")
        return run(argv, *others)

    disk.context = disk.context._replace(run=run_without_systemd)
    disk.recorder.transcript = [(LOOK, ABSENT), (LOOK, ABSENT)]
    assert "hbmgr replica attach web" in json.loads(ReplicaCheck([disk], outdate=False)()[1])["lacks"]


def test_unknown_drbd_state_does_not_count_as_up_to_date():
    assert (
        parse("exists resource name:web role:Secondary suspended:no\nexists -\n").lacks()
        == "it has no disk here"
    )
    assert parse(says(disk="Detaching")[1]).lacks() == "its disk here is Detaching"


DUMP = """\
# resource web on deb1: not ignored, not stacked
resource web {
    on deb1 {
        device           /dev/drbd0 minor 0;
        address          ipv4 10.0.0.1:7789;
    }
    on deb2 {
        address          ipv4 10.0.0.2:7789;
    }
    net {
        protocol           C;
        verify-alg       crc32c;
        csums-alg        sha256;
        ping-int           1;
    }
    disk {
        fencing          resource-and-stonith;
    }
    handlers {
        fence-peer       "/usr/bin/hbmgr replica fence-peer";
        split-brain      "/usr/bin/hbmgr replica split-brain";
    }
}
"""


@pytest.mark.parametrize(
    ("before", "now", "word"),
    [
        ("protocol           C", "protocol A", "protocol C"),
        ("fencing          resource-and-stonith;", "", "fencing resource-and-stonith"),
        ("hbmgr replica fence-peer", "/usr/lib/drbd/crm-fence-peer.sh", "hbmgr replica fence-peer"),
        ("ping-int           1;", "ping-int 1; after-sb-0pri discard-zero-changes;", "after-sb-0pri"),
        ("ping-int           1;", "ping-int 1;\n allow-two-primaries;", "allow-two-primaries"),
    ],
)
def test_drbd_configuration_that_may_lose_data_is_refused(before, now, word):
    objections = module("disk.drbd").config_problems
    nodes = ("deb1", "deb2")
    assert list(objections("web", DUMP, nodes)) == []
    dump = DUMP.replace(before, now.replace("; after", ";\n after"))
    ((text, prevents),) = objections("web", dump, nodes)
    assert prevents
    assert word in text


def test_valid_but_suboptimal_configuration_gets_advice():
    dump = DUMP.replace("on deb2", "on deb2.example.com").replace("ping-int           1;", "")
    texts = [text for text, prevents in module("disk.drbd").config_problems("web", dump, ("deb1", "deb2"))]
    assert "deb2.example.com is no node" in texts[0]
    assert "ping-int 1" in texts[1]


def units(*are, wanted=""):
    """What systemd says of the three units that a boot may start."""
    names = ("drbd.service", "drbd@web.target", "drbd-promote@web.service")
    states = (*are, *("disabled", "enabled", "static")[len(are) :])
    return "\n\n".join(
        f"Id={name}\nUnitFileState={state}\nWantedBy={wanted if 'promote' in name else ''}"
        for name, state in zip(names, states)
    )


@pytest.mark.parametrize(
    ("shown", "word", "prevents"),
    [
        (units("enabled"), "systemctl disable drbd.service; systemctl enable drbd@web.target", False),
        (units("disabled", "disabled"), "systemctl enable drbd@web.target", False),
        (units(wanted="multi-user.target"), "multi-user.target starts drbd-promote@web.service", True),
    ],
)
def test_check_verifies_that_boot_connects_replica_without_promoting_it(shown, word, prevents):
    at_boot = module("disk.drbd").unit_problems
    assert list(at_boot("web", units())) == list(at_boot("web", "")) == []
    ((text, is_bad),) = at_boot("web", shown)
    assert (word in text, is_bad) == (True, prevents)


def test_lvm_scanning_drbd_backing_device_is_reported(disk, monkeypatch):
    """It would find the service's volume group twice, and write to the wrong one."""
    monkeypatch.setattr(module("disk.drbd"), "is_installed", lambda _program: True)
    group = driver("disk.vg")
    above = group("disk#2", converted(group, type="lvm", vgname="data"), disk.context)
    disk.context = disk.context._replace(nodes=("deb1", "deb2"), service_resources=lambda: (disk, above))
    settings = module("disk.drbd")

    def findings_for(*scanned):
        rows = json.dumps({"report": [{"pv": [{"pv_name": name} for name in scanned]}]})
        lvm = f"pvs --config {REPORT_SETTINGS} --reportformat json -a -o pv_name"
        disk.recorder.transcript = [
            ("drbdadm dump web", (0, DUMP, "")),
            (" ".join(settings.units_argv("web")), (0, units(), "")),
            ("drbdadm sh-ll-dev web", (0, "/dev/sdb\n", "")),
            (lvm, (0, rows, "")),
            (LOOK, says()),
        ]
        return checked(disk)

    (concern,) = findings_for("/dev/drbd0", "/dev/sdb")
    assert 'global_filter = [ "r|^/dev/sdb$|" ]' in concern
    assert concern.prevents
    assert findings_for("/dev/drbd0") == ()
