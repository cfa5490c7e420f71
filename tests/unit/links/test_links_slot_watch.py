"""A listener's view of a slot: since when it is unchanged, or why that is unknown."""

import pytest

from opensvc_hb.core.model.config import LinkType
from opensvc_hb.links.threads.slot_watch import SlotWatch
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES, SLOT_BYTES, decode_slot
from tests.links_builders import KEYRING, NODES, make_lease, make_link, make_seal, make_slot

LINK = make_link(type=LinkType.DIO, device="/made/up", address="0", port=0)
SLOTS = {sequence: make_slot(LINK, sequence) for sequence in range(1, 6)}


def make_watch(floor=0):
    """A watch on deb1's slot."""
    return SlotWatch(make_seal(LINK), KEYRING.cluster_tag, floor)


def see(watch, content, at):
    """One read that took half a second; return its view."""
    watch.on_read(content, at, at + 0.5)
    return watch.view


def without_lease(slot):
    """The slot as an earlier version wrote it."""
    return slot[:BLOCK_BYTES] + bytes(BLOCK_BYTES) + slot[2 * BLOCK_BYTES :]


def test_unchanging_disk_heartbeat_counts_as_silence_since_first_read():
    watch = make_watch()
    for at in (10.0, 11.0, 12.0):
        view = see(watch, SLOTS[1], at)
        assert (view.read_at, view.unchanged_since, view.problem) == (at, 10.5, "")
        assert view.longest_timeout_s == 10.0
    changed = see(watch, SLOTS[2], 13.0)
    assert changed.unchanged_since == 13.5
    assert changed.digest != view.digest
    assert see(watch, SLOTS[2], 14.0).unchanged_since == 13.5


def test_first_disk_read_is_only_a_baseline_and_each_later_change_is_one_heartbeat():
    watch = make_watch()
    reads = [SLOTS[1], SLOTS[1], SLOTS[2], SLOTS[2]]
    arrivals = [watch.on_read(content, 1.0, 1.0) for content in reads]
    assert [arrival and arrival.is_baseline for arrival in arrivals] == [True, None, False, None]
    assert arrivals[2].datagram == decode_slot(SLOTS[2], None).datagram


def test_change_in_any_block_of_heartbeat_disk_slot_is_detected():
    for block in range(SLOT_BYTES // BLOCK_BYTES):
        watch = make_watch()
        first = see(watch, SLOTS[1], 1.0)
        changed = bytearray(SLOTS[1])
        changed[(block + 1) * BLOCK_BYTES - 1] ^= 1
        view = see(watch, bytes(changed), 2.0)
        assert view.unchanged_since == 2.5, block
        assert view.digest != first.digest


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (bytes(SLOT_BYTES), "never written"),
        (b"LABELONE".ljust(SLOT_BYTES, b"\0"), "foreign content"),
        (SLOTS[2][: 2 * BLOCK_BYTES] + SLOTS[1][2 * BLOCK_BYTES :], "torn"),
        (SLOTS[1][: 2 * BLOCK_BYTES] + SLOTS[2][2 * BLOCK_BYTES :], "torn"),
        (without_lease(SLOTS[2]), "written by a version without lease"),
        (
            SLOTS[2][:BLOCK_BYTES] + SLOTS[1][BLOCK_BYTES : 2 * BLOCK_BYTES] + SLOTS[2][2 * BLOCK_BYTES :],
            "its lease is of another write, or not authentic",
        ),
        (
            make_slot(LINK, 2, sender=NODES[1]),
            "the line is deb1.opensvc.com's, its lease says 'deb2.opensvc.com'",
        ),
    ],
    ids=[
        "never written",
        "foreign",
        "torn",
        "torn the other way",
        "no lease",
        "lease of another write",
        "another node",
    ],
)
def test_disk_heartbeat_without_lease_block_never_proves_peer_silence(content, problem):
    watch = make_watch()
    see(watch, SLOTS[1], 1.0)
    for at in (2.0, 3.0, 4.0):
        view = see(watch, content, at)
        assert (view.unchanged_since, view.problem, view.longest_timeout_s) == (at + 0.5, problem, 0.0)
    assert watch.note == problem
    after = see(watch, SLOTS[3], 5.0)
    assert (after.unchanged_since, after.problem, watch.note) == (5.5, "", "")
    assert see(watch, SLOTS[3], 6.0).unchanged_since == 5.5


def test_disk_heartbeat_without_lease_block_still_counts_as_heartbeat():
    watch = make_watch()
    see(watch, SLOTS[1], 1.0)
    arrival = watch.on_read(without_lease(SLOTS[2]), 2.0, 2.5)
    assert arrival.datagram == decode_slot(SLOTS[2], None).datagram


def test_outdated_disk_heartbeat_never_proves_peer_silence():
    watch = make_watch()
    see(watch, SLOTS[1], 0.0)
    see(watch, SLOTS[3], 1.0)
    lower_life = make_slot(LINK, 9, incarnation=6)
    for at, content in ((2.0, SLOTS[2]), (3.0, SLOTS[2]), (4.0, lower_life), (5.0, lower_life)):
        view = see(watch, content, at)
        assert view.unchanged_since == at + 0.5
        assert view.problem.startswith("older than what was read: incarnation ")
    again = see(watch, SLOTS[3], 6.0)
    assert (again.unchanged_since, again.problem) == (6.5, "")
    assert see(watch, SLOTS[3], 7.0).unchanged_since == 6.5
    assert see(watch, make_slot(LINK, 1, incarnation=8), 8.0).problem == ""


def test_disk_heartbeat_with_sequence_number_below_first_read_becomes_new_baseline():
    watch = make_watch()
    first, low, next_one, lower = SLOTS[5], make_slot(LINK, 2, incarnation=6), SLOTS[1], SLOTS[4]
    arrivals = []
    for at, content in enumerate((first, low, low, next_one, lower, make_slot(LINK, 3, incarnation=6))):
        arrivals.append(watch.on_read(content, float(at), at + 0.5))
        if at in (1, 2):
            assert (watch.view.problem, watch.view.unchanged_since) == ("", 1.5), "it counts from then on"
    kinds = [arrival and arrival.is_baseline for arrival in arrivals]
    assert kinds == [True, True, None, False, False, False]
    assert watch.view.problem.startswith("older than what was read: incarnation 6"), "a beat is a floor"


def test_first_disk_read_with_outdated_incarnation_number_is_refused():
    watch = make_watch(floor=7)
    see(watch, SLOTS[5], 1.0)
    arrival = watch.on_read(make_slot(LINK, 9, incarnation=6), 2.0, 2.5)
    assert watch.view.problem == "of an older life: incarnation 6, while 7 was heard"
    assert not arrival.is_baseline


def test_different_content_with_same_sequence_and_write_number_is_refused():
    watch = make_watch()
    see(watch, SLOTS[1], 1.0)
    assert see(watch, make_slot(LINK, 1), 2.0).problem.startswith("older than what was read")


def test_same_heartbeat_rewritten_with_higher_write_number_counts_as_valid_change():
    watch = make_watch()
    see(watch, SLOTS[1], 1.0)
    datagram = decode_slot(SLOTS[1], None).datagram
    later = make_slot(LINK, 1, lease=make_seal(LINK).encode(make_lease(1, write_count=2), datagram))
    assert see(watch, later, 2.0).problem == "its lease is of another write, or not authentic"
    same = SLOTS[1][:BLOCK_BYTES] + later[BLOCK_BYTES : 2 * BLOCK_BYTES] + SLOTS[1][2 * BLOCK_BYTES :]
    view = see(watch, same, 3.0)
    assert (view.problem, view.unchanged_since) == ("", 3.5)


def test_disk_heartbeat_from_before_peer_restart_is_not_a_valid_lease():
    watch = make_watch(floor=8)
    for at in (1.0, 2.0):
        view = see(watch, SLOTS[1], at)
        assert view.problem == "of an older life: incarnation 7, while 8 was heard"
        assert view.unchanged_since == at + 0.5
    assert see(make_watch(floor=7), SLOTS[1], 1.0).problem == ""


def test_failed_disk_read_restarts_measurement_of_peer_silence():
    watch = make_watch()
    assert watch.view is None
    see(watch, SLOTS[1], 1.0)
    watch.on_read_failed()
    assert watch.view is None
    assert watch.on_read(SLOTS[1], 5.0, 5.5) is None, "it was there before: no beat"
    assert watch.view.unchanged_since == 5.5
    assert see(watch, SLOTS[1], 6.0).unchanged_since == 5.5
