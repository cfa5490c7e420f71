"""Sender and listener of a disk link: each write is read back, and each query gets a fresh read."""

import itertools
import queue
import threading

import pytest

from opensvc_hb.core.model.config import LinkType, Protocol
from opensvc_hb.core.model.events import (
    BeatReceived,
    LinkDrained,
    LinkFailed,
    PromiseFound,
    SlotFound,
    SlotWritten,
)
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.links.manager import Links
from opensvc_hb.links.openha.host import Host
from opensvc_hb.links.openha.packet import SLOT_BYTES as STRUCTURE_SLOT_BYTES
from opensvc_hb.links.threads.factory import LinkContext, make_listener
from opensvc_hb.links.wire.codec import Opener, PartialTable, RejectReason
from opensvc_hb.links.wire.slot_format import SLOT_BYTES, decode_slot
from opensvc_hb.links.wire.table import TableDecoder, TableEncoder
from tests.links_builders import (
    KEYRING,
    NODES,
    HandClock,
    MemoryDisk,
    boot_clock,
    make_beat,
    make_config,
    make_lease,
    make_link,
    make_seal,
    make_slot,
    take_until,
)
from tests.waiting import LIMIT_S, wait_for

LINK = make_link(type=LinkType.DIO, device="/made/up", address="0", port=0)
SLOW = 3600.0
"""A timeout with which a piece of a table stands for half a second."""


class End:
    """One node's end of one disk link over a disk in memory."""

    def __init__(self, node, timeout_s=SLOW, content=bytes(SLOT_BYTES), clock=boot_clock, floors=None):
        self.link = make_link(type=LinkType.DIO, device="/made/up", address="0", port=0, timeout_s=timeout_s)
        self.disk = MemoryDisk(content)
        self.inbox = queue.SimpleQueue()
        config = make_config(node, [self.link])
        carriers = {LinkType.DIO: self.disk.carrier}
        self.links = Links(config, KEYRING, floors or {}, self.inbox.put, clock, carriers)
        self.links.start()

    def send(self, beat, with_table=False):
        """Offer a beat."""
        self.links.send(beat, with_table)

    def written(self, sequence):
        """Take events until the write of this beat was read back."""
        return take_until(
            self.inbox, lambda event: isinstance(event, SlotWritten) and event.sequence == sequence
        )[-1]

    def write(self, beat, with_table=False):
        self.send(beat, with_table)
        self.written(beat.sequence)

    def failed(self):
        """Take events until the link failed."""
        return take_until(self.inbox, lambda event: isinstance(event, LinkFailed))[-1]

    def ask(self, token):
        """Ask; return all events up to the answer."""
        self.links.drain(token)
        return take_until(self.inbox, lambda event: isinstance(event, LinkDrained) and event.token == token)

    def view(self, token):
        """Ask; return the view."""
        return self.ask(token)[-1].slot

    def lease(self, index=-1):
        """The lease block of a write."""
        slot = decode_slot(self.disk.written[index], KEYRING.cluster_tag)
        return make_seal(self.link).decode(slot.lease, slot.datagram)


@pytest.fixture
def ends():
    """Makes ends; ended whatever happens."""
    made = []

    def make(node, **options):
        made.append(End(node, **options))
        return made[-1]

    yield make
    for end in made:
        end.disk.let_go.set()
        assert end.links.close(LIMIT_S) == ()


# --- the sender -----------------------------------------------------------------------------


def test_each_disk_heartbeat_write_is_read_back_and_reported(ends):
    end = ends(NODES[0])
    for sequence in (1, 2, 3):
        before = boot_clock()
        end.send(make_beat(sequence))
        event = end.written(sequence)
        assert event == SlotWritten(end.link.id, 7, sequence, event.began_at)
        assert before <= event.began_at <= boot_clock()
    assert end.disk.reads == 6, "one before each write, one behind it"


def test_hung_write_is_timestamped_with_its_start_time(ends):
    end = ends(NODES[0])
    end.disk.let_go.clear()
    end.send(make_beat(1))
    assert end.disk.is_hanging.wait(LIMIT_S)
    while_hanging = boot_clock()
    end.send(make_beat(2))
    offered_at = boot_clock()
    end.disk.let_go.set()
    assert end.written(1).began_at < while_hanging < end.written(2).began_at <= offered_at


def test_disk_that_reappears_empty_is_treated_as_different_disk(ends):
    end = ends(NODES[0], timeout_s=0.2)
    sequences = itertools.count(1)

    def sent(condition):
        """Tell whether that is so behind another beat."""
        end.send(make_beat(next(sequences)))
        return condition(end.links.counters()[0])

    wait_for(lambda: sent(lambda counters: counters.sent), "a first write")
    end.disk.failure = OSError(6, "No such device or address")
    wait_for(lambda: sent(lambda counters: counters.failing), "the disk is gone")
    end.disk.content, end.disk.failure = bytes(SLOT_BYTES), None
    wait_for(lambda: sent(lambda counters: "is another disk" in counters.last_error), "another one is there")
    assert end.disk.content == bytes(SLOT_BYTES)
    end.disk.content = end.disk.written[-1]
    wait_for(lambda: sent(lambda counters: not counters.failing), "it is the same again")


@pytest.mark.parametrize("is_lost", [True, False])
def test_disk_write_counts_as_failed_if_read_back_does_not_show_it(ends, is_lost):
    end = ends(NODES[0], timeout_s=0.2)
    end.write(make_beat(1))
    end.disk.loses_writes = is_lost
    end.disk.overwritten_by = make_slot(end.link, 9)
    end.send(make_beat(2))
    assert end.failed().reason == (
        "/made/up: what is read back from 0 differs: written by another node, or the write was lost"
    )
    wait_for(lambda: end.links.counters()[0].failing, "the link that fails")
    assert end.inbox.empty(), "and no SlotWritten"


def test_failed_read_back_counts_as_failed_write(ends):
    end = ends(NODES[0], timeout_s=0.2)
    end.write(make_beat(1))
    end.disk.read_failure = OSError(5, "unreadable")
    end.send(make_beat(2))
    assert end.failed().reason == "unreadable"
    assert len(end.disk.written) == 2
    end.disk.read_failure = None
    sequences = itertools.count(3)

    def was_written():
        end.send(make_beat(next(sequences)))
        return not end.inbox.empty()

    wait_for(was_written, "the slot that was written")
    assert isinstance(end.inbox.get_nowait(), SlotWritten)


def test_lease_block_matches_heartbeat_written_with_it(ends):
    end = ends(NODES[0])
    end.write(make_beat(1))
    end.write(make_beat(2, longest_timeout_s=0.5, claimed_node=NODES[1], replicas_in_step=True))
    first, second = end.lease(0), end.lease(1)
    assert first == make_lease(1, write_count=first.write_count)
    claimed = {"longest_timeout_s": 0.5, "claimed_node": NODES[1], "replicas_in_step": True}
    assert second == make_lease(2, write_count=second.write_count, **claimed)
    assert second.write_count > first.write_count


def test_disk_write_counter_keeps_growing_across_reload(ends):
    before, after = ends(NODES[0]), ends(NODES[0])
    for end in (before, after):
        end.write(make_beat(1))
    assert after.lease().write_count > before.lease().write_count


@pytest.mark.parametrize("incarnation", [7, 9])
def test_own_disk_slot_holding_newer_heartbeat_is_left_intact_and_reported(ends, incarnation):
    content = make_slot(LINK, 5, incarnation=incarnation)
    end = ends(NODES[0], content=content)
    for sequence in (1, 2):
        end.send(make_beat(sequence))
        found = take_until(end.inbox, lambda event: isinstance(event, SlotFound))
        assert found == [SlotFound(end.link.id, incarnation, 5)], "each beat reports it, and no failure"
    assert (end.disk.content, end.disk.written) == (content, [])
    counters = wait_for(
        lambda: end.links.counters()[0].note and end.links.counters()[0], "a note on the slot"
    )
    assert counters.note == f"not written: it holds incarnation {incarnation} sequence 5 of this node"
    assert (counters.sent, counters.last_at, counters.failing) == (0, None, False)
    end.write(make_beat(1, incarnation=incarnation + 1))
    wait_for(lambda: end.links.counters()[0].sent == 1, "a beat that was sent")
    assert end.links.counters()[0].note == ""


@pytest.mark.parametrize("is_gone", [True, False])
def test_disk_slot_of_removed_link_is_cleared(ends, is_gone):
    end = ends(NODES[0])
    end.write(make_beat(1))
    wait_for(lambda: end.links.counters()[0].sent == 1, "a beat that was sent")
    before = end.disk.content
    end.links.erase_later({end.link.id} if is_gone else {"another"})
    assert end.links.close(LIMIT_S) == ()
    assert end.disk.content == (bytes(SLOT_BYTES) if is_gone else before)


def contents_of_no_life():
    """Slots that say nothing of our lives, by what they are."""
    other = make_link(type=LinkType.DIO, device="/made/up", address="10", port=0)
    whole = make_slot(LINK, 5, incarnation=9)
    yield "never written", bytes(SLOT_BYTES)
    yield "foreign", b"\x55" * SLOT_BYTES
    yield "torn", whole[:1024] + make_slot(LINK, 6, incarnation=9)[1024:]
    yield "of another line", make_slot(other, 5, incarnation=9)
    yield "of another node", make_slot(LINK, 5, incarnation=9, sender=NODES[1])
    yield "not authentic", whole[:1000] + b"x" + whole[1001:]
    yield "without a lease", make_slot(LINK, 5, incarnation=9, lease=bytes(512))
    yield "of an earlier life", make_slot(LINK, 5, incarnation=6)
    yield "of this life, before a reload", make_slot(LINK, 1)


@pytest.mark.parametrize("content", [pytest.param(c, id=name) for name, c in contents_of_no_life()])
def test_own_disk_slot_holding_no_newer_heartbeat_is_overwritten(ends, content):
    end = ends(NODES[0], content=content)
    end.send(make_beat(1))
    assert isinstance(end.written(1), SlotWritten)
    assert end.inbox.empty()


def test_heartbeat_disk_slot_is_reread_before_writing_after_a_failure(ends):
    end = ends(NODES[0], timeout_s=0.2)
    end.write(make_beat(1))
    end.disk.overwritten_by = make_slot(end.link, 3, incarnation=8)
    end.send(make_beat(2))
    end.failed()
    end.disk.overwritten_by = None

    def was_reported():
        end.send(make_beat(3))
        return not end.inbox.empty()

    wait_for(was_reported, "the event")
    assert end.inbox.get_nowait() == SlotFound(end.link.id, 8, 3)


def test_lease_acquisition_is_written_to_disk_without_waiting_for_transfer_of_service_states(ends):
    end = ends(NODES[0], clock=HandClock())
    beat = make_beat(1, services=1000)
    end.write(beat, with_table=True)
    end.write(make_beat(2, table_digest=beat.table_digest, claimed_node=NODES[1]))
    assert len(end.disk.written) == 2
    assert (end.lease().sequence, end.lease().claimed_node) == (2, NODES[1])


def opened(end):
    """What a reader who saw every write made of them."""
    opener = Opener(KEYRING, end.link, {}, NODES[1])
    return [opener.open(datagram) for datagram in end.disk.datagrams()]


def is_complete(end):
    """Tell whether the newest write completed a table."""
    newest = opened(end)[-1]
    return isinstance(newest, Beat) and newest.table is not None


def write_to_the_end(end, clock):
    """Let each piece stand for as long as it must, until the table is complete."""
    while not is_complete(end):
        clock.now += 0.5
        # not only on the disk: the thread has noted by then since when the piece stands
        take_until(end.inbox, lambda event: isinstance(event, SlotWritten))


def test_service_state_fragment_stays_on_disk_long_enough_to_be_read(ends):
    clock = HandClock()
    end = ends(NODES[0], clock=clock)
    beat = make_beat(1, services=1000)
    end.write(beat, with_table=True)
    for sequence in (2, 3, 4, 5):
        end.write(make_beat(sequence, table_digest=beat.table_digest))
    assert [one.table for one in opened(end)] == [None] * 5, "not even a table in five pieces is complete"
    write_to_the_end(end, clock)
    assert opened(end)[-1] == make_beat(5, services=1000)
    assert all(isinstance(one, (Beat, PartialTable)) for one in opened(end)), "nothing was shown twice"


def test_service_states_requested_again_during_transfer_are_written_again(ends):
    clock = HandClock()
    end = ends(NODES[0], clock=clock)
    end.write(make_beat(1, services=1000), with_table=True)
    write_to_the_end(end, clock)
    first_time = len(end.disk.written)
    end.write(make_beat(2, services=1000), with_table=True)
    clock.now += 0.5
    del end.disk.written[:]
    end.write(make_beat(3, table_digest=make_beat(1, services=1000).table_digest))
    write_to_the_end(end, clock)
    assert len(end.disk.written) == first_time
    assert opened(end)[-1] == make_beat(3, services=1000)


def test_service_states_that_fit_one_fragment_are_written_only_once(ends):
    clock = HandClock()
    one, many = ends(NODES[0], clock=clock), ends(NODES[0], clock=clock)
    one.write(make_beat(1, services=3), with_table=True)
    many.write(make_beat(1, services=1000), with_table=True)
    write_to_the_end(many, clock)
    assert len(one.disk.written) == 1
    one.write(make_beat(2, services=3))
    assert opened(one) == [
        make_beat(1, services=3),
        make_beat(2, table_digest=make_beat(1, services=3).table_digest),
    ]


# --- the listener ---------------------------------------------------------------------------


def test_query_for_peer_disk_heartbeat_is_answered_by_read_started_after_the_query(ends):
    content = make_slot(LINK)
    begun_at = boot_clock()
    end = ends(NODES[1], content=content)
    reads = []
    for token in (1, 2, 3):
        asked_at = boot_clock()
        before = end.disk.reads
        view = end.view(token)
        assert asked_at <= view.read_at <= boot_clock()
        assert end.disk.reads > before
        reads.append(view)
    assert len({view.unchanged_since for view in reads}) == 1
    assert begun_at <= reads[0].unchanged_since, "a read at the usual pace may have been the first"
    assert (reads[0].problem, reads[0].longest_timeout_s) == ("", 10.0)


def test_rereading_unchanged_disk_heartbeat_keeps_time_since_which_it_is_unchanged(ends):
    end = ends(NODES[1], timeout_s=0.2, content=make_slot(LINK))
    first = end.view(1)
    wait_for(lambda: end.disk.reads > 10, "ten reads")
    later = end.view(2)
    assert (later.unchanged_since, later.digest) == (first.unchanged_since, first.digest)
    end.disk.content = make_slot(LINK, 2)
    taken = end.ask(3)
    assert [type(event) for event in taken] == [BeatReceived, LinkDrained]
    assert taken[-1].slot.unchanged_since > later.read_at
    assert taken[-1].slot.digest != first.digest


def test_failed_disk_read_restarts_measurement_of_peer_silence(ends):
    end = ends(NODES[1], timeout_s=0.2, content=make_slot(LINK))
    first = end.view(1)
    end.disk.failure = OSError(5, "dead")
    assert end.failed().reason == "dead"
    assert end.view(2) is None
    assert end.view(3) is None
    end.disk.failure = None
    wait_for(lambda: not end.links.counters()[0].failing, "the link that works again")
    after = end.view(4)
    assert after.unchanged_since > first.read_at
    assert after.digest == first.digest
    assert end.view(5).unchanged_since == after.unchanged_since


def test_restart_grace_period_found_in_first_disk_read_is_reported(ends):
    end = ends(NODES[1], content=make_slot(LINK, 5, restarting_for_s=60.0))
    reported = take_until(end.inbox, lambda event: isinstance(event, PromiseFound))
    assert reported[-1] == PromiseFound(end.link.id, 7, 5, 60.0)
    end.disk.content = make_slot(LINK, 6, restarting_for_s=60.0)
    assert PromiseFound not in [type(event) for event in end.ask(1)]


@pytest.mark.parametrize("protocol", [Protocol.NATIVE, Protocol.BOTH])
def test_disk_heartbeat_is_read_once_after_each_network_heartbeat_and_not_in_between(protocol):
    structure = bytes(STRUCTURE_SLOT_BYTES) if protocol is Protocol.BOTH else b""
    disk = MemoryDisk(structure + make_slot(LINK))
    carrier = disk.carrier(LINK, KEYRING.cluster_tag)
    inbox = queue.SimpleQueue()
    around = LinkContext(
        node=NODES[1],
        protocol=protocol,
        links=[LINK],
        keyring=KEYRING,
        min_incarnations={},
        host=Host(NODES[1], pid=1),
        service_order=lambda: (),
        put=inbox.put,
        clock=boot_clock,
        encoder=TableEncoder(),
        decoders={LINK.node: TableDecoder()},
    )
    listener = make_listener(LINK, carrier, around)
    listener.start()
    try:
        wait_for(lambda: disk.reads == 2, "the second read")  # the next look at the usual pace is a while off
        disk.content = structure + make_slot(LINK, 2)
        listener.expect(make_beat(2))
        take_until(inbox, lambda event: isinstance(event, BeatReceived))
        heard_at, reads = boot_clock(), disk.reads
        wait_for(lambda: disk.reads > reads, "another read")
        assert boot_clock() > heard_at + 4 * carrier.reads_every_s
    finally:
        listener.stop()
        assert listener.join(LIMIT_S)


def test_hung_disk_read_is_reported_with_its_original_start_time(ends):
    end = ends(NODES[1], content=make_slot(LINK))
    end.view(1)
    end.disk.let_go.clear()
    end.links.drain(2)
    assert end.disk.is_hanging.wait(LIMIT_S)
    hung_at = boot_clock()
    end.disk.content = make_slot(LINK, 2)
    end.links.drain(3)
    timer = threading.Timer(0.05, end.disk.let_go.set)
    timer.start()
    answers = take_until(end.inbox, lambda event: isinstance(event, LinkDrained) and event.token == 3)
    timer.join()
    first, second = [event for event in answers if isinstance(event, LinkDrained)]
    assert first.token == 2
    assert first.slot.read_at <= hung_at <= first.slot.unchanged_since
    assert second.slot.read_at > hung_at
    assert second.slot.unchanged_since == first.slot.unchanged_since


def test_peer_restarting_with_sequence_number_lower_than_first_read_from_disk_is_heard(ends):
    end = ends(NODES[1], content=make_slot(LINK, 900))
    end.view(1)
    end.disk.content = make_slot(LINK, 1)
    assert [type(event) for event in end.ask(2)] == [LinkDrained], "first seen, no beat"
    end.disk.content = make_slot(LINK, 2)
    heard, _ = end.ask(3)
    assert (heard.beat.sequence, end.links.counters()[0].rejected) == (2, {})
    end.disk.content = make_slot(LINK, 1)
    assert end.view(4).problem.startswith("older than what was read")
    assert end.links.counters()[0].rejected == {RejectReason.REPLAYED: 1}


def test_disk_heartbeat_from_before_peer_restart_is_not_a_valid_lease(ends):
    end = ends(NODES[1], content=make_slot(LINK), floors={NODES[0]: 8})
    assert end.view(1).problem == "of an older life: incarnation 7, while 8 was heard"
