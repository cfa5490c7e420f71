"""The guardian waits for storage on a suspended replica or a reserved disk, and for nothing else."""

from dataclasses import replace

import pytest

from opensvc_hb.core.model.guardian_schedule import END_SHARE, KILL_SHARE, LATE_RELEASE_S, GuardOrder
from opensvc_hb.guardian import wire
from opensvc_hb.guardian.reset import Machine, Resetter
from opensvc_hb.guardian.suspended_replicas import SuspendedReplicas
from opensvc_hb.linux.storage.lockouts import PersistentlyReservedDisks
from opensvc_hb.linux.tracking.still_held import NodeHoldings
from opensvc_hb.node.ownership import Holding, HoldingKind
from tests.unit.guardian.one_processor import LOOK_S, WEB, OneProcessor, T, guard, leave

SUSPENDED = " 0: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s-----"
CONNECTED = " 0: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----"
SUSPENDED_9 = " 0: cs:Off ro:Primary/Unknown ds:UpToDate/DUnknown C s-----"
CONNECTED_9 = " 0: cs:Established ro:Primary/Secondary ds:UpToDate/UpToDate C r-----"
MOUNTS = """\
20 1 147:0 / /srv/web rw - ext4 /dev/drbd0 rw
21 1 147:0 /www /var/www rw - ext4 /dev/drbd0 rw
22 1 8:16 / /srv/shared rw - ext4 /dev/sdb rw
23 1 0:50 / /srv/nfs rw - nfs4 nas:/web rw
"""
HOLDINGS = (Holding(HoldingKind.REPLICATED_DISK, "web"), Holding(HoldingKind.MOUNT_POINT, "/srv/web"))


@pytest.fixture
def top(tmp_path):
    """A node on which dm-0 lies on the replica, and dm-1 also on a shared disk."""
    for folder in ("proc/self", "dev/drbd/by-res/web", "sys/dev/block", "sys/class/block"):
        (tmp_path / folder).mkdir(parents=True)
    disks = tmp_path / "sys/block"
    for name, number in {"drbd0": "147:0", "sdb": "8:16", "dm-0": "254:0", "dm-1": "254:1"}.items():
        (disks / name / "slaves").mkdir(parents=True)
        (tmp_path / "dev" / name).touch()
        (tmp_path / "sys/dev/block" / number).symlink_to(disks / name)
        (tmp_path / "sys/class/block" / name).symlink_to(disks / name)
    for upper, lower in (("dm-0", "drbd0"), ("dm-1", "drbd0"), ("dm-1", "sdb")):
        (disks / upper / "slaves" / lower).symlink_to(disks / lower)
    (tmp_path / "dev/drbd/by-res/web/0").symlink_to(tmp_path / "dev/drbd0")
    (tmp_path / "proc/self/mountinfo").write_text(MOUNTS)
    show_state(tmp_path, SUSPENDED)
    return tmp_path


def show_state(top, line):
    (top / "proc/drbd").write_text(f"version: 8.4.11 (api:1/proto:86-101)\n{line}\n")


@pytest.mark.parametrize(
    ("line", "is_suspended"),
    [
        (SUSPENDED, True),
        (" 0: cs:StandAlone ro:Primary/Unknown ds:UpToDate/DUnknown   s-----", True),
        (CONNECTED, False),
        (SUSPENDED.replace("s-----", "r-----"), False),
        (SUSPENDED.replace("UpToDate", "Diskless"), False),
        (SUSPENDED.replace(" 0:", "10:"), False),
        ("", False),
    ],
)
def test_only_a_primary_that_waits_for_its_peer_counts(top, line, is_suspended):
    show_state(top, line)
    assert SuspendedReplicas(top).carry(HOLDINGS) is is_suspended


@pytest.mark.parametrize(
    ("lines", "is_suspended"),
    [
        pytest.param([SUSPENDED_9], True, id="suspended"),
        pytest.param([CONNECTED_9], False, id="connected"),
        pytest.param([SUSPENDED_9, CONNECTED_9], False, id="another peer is connected"),
        pytest.param([], False, id="without debugfs"),
    ],
)
def test_state_of_drbd_9_is_read_from_debugfs(top, lines, is_suspended):
    (top / "proc/drbd").write_text("version: 9.3.3 (api:2/proto:118-124)\n")
    (top / "sys/module/drbd").mkdir(parents=True)
    (top / "sys/module/drbd/version").write_text("9.3.3\n")
    for number, line in enumerate(lines, 2):
        folder = top / f"sys/kernel/debug/drbd/resources/web/connections/n{number}/0"
        folder.mkdir(parents=True)
        (folder / "proc_drbd").write_text(f"{line}\n    ns:0 nr:0 dw:0 dr:0 al:0 bm:0\n")
    assert SuspendedReplicas(top).carry(HOLDINGS) is is_suspended


@pytest.mark.parametrize(
    ("kind", "name", "is_carried"),
    [
        (HoldingKind.MOUNT_POINT, "/var/www", True),
        (HoldingKind.DEVICE, "/dev/drbd/by-res/web/0", True),
        (HoldingKind.DEVICE, "/dev/dm-0", True),
        (HoldingKind.DEVICE, "/dev/dm-1", False),
        (HoldingKind.DEVICE, "LABEL=unknown", False),
        (HoldingKind.MOUNT_POINT, "/srv/shared", False),
        (HoldingKind.MOUNT_POINT, "/srv/nfs", False),
        (HoldingKind.POOL, "tank", False),
        (HoldingKind.REPLICATED_DISK, "unknown", False),
    ],
)
def test_all_storage_must_lie_on_the_replica(top, kind, name, is_carried):
    assert SuspendedReplicas(top).carry((*HOLDINGS, Holding(kind, name))) is is_carried


class RecordingResetter(Resetter):
    """Notes the resets, and the time at which the watchdog would fire."""

    def __init__(self):
        super().__init__(under_root=True, machine=Machine())
        self.reset_count = 0
        self.fires_at = None

    def feed(self, now, takeover_at=None):
        self.fires_at = takeover_at

    def reset(self, why, crashes=False):
        self.reset_count += 1
        return super().reset(why, crashes)


def outcome(top, then=lambda _send, _order: None, more=(), processor=None, holdings=HOLDINGS, **parts):
    """Return (was reset, watchdog runs out) at the timeout, and again long after `then`."""
    processor = processor or OneProcessor()
    order = GuardOrder(processor.now - (KILL_SHARE - END_SHARE) * T, T, WEB, may_wait=("web",))
    resetter = RecordingResetter()
    results = []

    def until(at):
        while processor.now < at:
            yield
        results.append((resetter.reset_count > 0, resetter.fires_at is not None))

    def happens(send):
        yield from until(order.at(1.0))
        then(send, order)
        yield from until(order.at(1.5) + LATE_RELEASE_S)
        yield from leave(send, processor)

    parts |= {
        "holdings": NodeHoldings(f"{top}/proc", f"{top}/sys", dev=f"{top}/dev"),
        "replicas": SuspendedReplicas(top),
        "resetter": resetter,
    }
    guard(top, processor, order, happens, {"web": (*holdings, *more)}, stop=("/bin/false",), **parts)
    return results


WAITS = (False, False)
RESETS = (True, True)


def test_guardian_waits_and_feeds_the_watchdog(top):
    processor = OneProcessor()
    assert outcome(top, processor=processor) == [WAITS, WAITS]
    last_scans = [at for at in processor.looked_at if at > processor.now - LATE_RELEASE_S]
    assert 0 < len(last_scans) * LOOK_S < 0.12 * LATE_RELEASE_S


@pytest.mark.slow
def test_guardian_resets_if_the_daemon_ends_the_wait(top):
    assert outcome(top, lambda send, order: send(wire.Ordered(3, replace(order, may_wait=())))) == [
        WAITS,
        RESETS,
    ]


@pytest.mark.slow
def test_guardian_resets_if_it_cannot_release_a_replica_whose_writes_go_on(top):
    assert outcome(top, lambda _send, _order: show_state(top, CONNECTED)) == [WAITS, RESETS]


@pytest.mark.slow
@pytest.mark.parametrize(
    "holding", [Holding(HoldingKind.ADDRESS, "127.0.0.1"), Holding(HoldingKind.UNSEEN, "su")], ids=str
)
def test_guardian_does_not_wait_while_the_service_may_still_answer(top, holding):
    assert outcome(top, more=(holding,)) == [RESETS, RESETS]


SHARED = (Holding(HoldingKind.MOUNT_POINT, "/srv/shared"),)


@pytest.mark.parametrize(
    ("more", "is_reserved"),
    [
        ((), True),
        ((Holding(HoldingKind.DEVICE, "/dev/sdb"),), True),
        ((Holding(HoldingKind.DEVICE, "/dev/dm-1"),), False),
        ((Holding(HoldingKind.MOUNT_POINT, "/srv/nfs"),), False),
        ((Holding(HoldingKind.REPLICATED_DISK, "web"),), False),
    ],
)
def test_all_storage_must_lie_on_the_reserved_disks(top, more, is_reserved):
    assert SuspendedReplicas(top).are_reserved((*SHARED, *more), {"sdb"}) is is_reserved


def outcome_with_reserved(top, disk_names, **options):
    processor = OneProcessor()
    processor.runtime = str(top / "run")
    PersistentlyReservedDisks(processor.runtime, "web").write("fs#1pr", disk_names, ["fs#1pr"])
    return outcome(top, processor=processor, holdings=SHARED, **options)


@pytest.mark.slow
def test_guardian_waits_for_a_reserved_disk_and_gives_its_release_time(top):
    def release(order):
        with (top / "deadlines").open("a") as deadlines:
            print(order.deadline, file=deadlines)
        return False

    assert outcome_with_reserved(top, ["sdb"], release_holdings=release) == [WAITS, WAITS]
    assert float((top / "deadlines").read_text().split()[0]) > OneProcessor().now + 10 * T


@pytest.mark.slow
def test_guardian_does_not_wait_for_a_disk_whose_reservation_may_not_last(top):
    assert outcome_with_reserved(top, []) == [RESETS, RESETS]


@pytest.mark.slow
def test_guardian_does_not_wait_for_a_reserved_disk_while_an_address_is_left(top):
    more = (Holding(HoldingKind.ADDRESS, "127.0.0.1"),)
    assert outcome_with_reserved(top, ["sdb"], more=more) == [RESETS, RESETS]
