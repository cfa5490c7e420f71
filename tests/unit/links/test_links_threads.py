"""Links between two nodes of one process, over loopback and image files, and with made-up carriers."""

import contextlib
import itertools
import os
import queue
import socket
import struct
import sys
import threading
import uuid
from dataclasses import replace

import pytest

from opensvc_hb.core.model.config import LinkType
from opensvc_hb.core.model.events import BeatReceived, BeatRefused, LinkDrained, LinkFailed, LinkWorks
from opensvc_hb.links.carrier import LinkRole
from opensvc_hb.links.manager import CARRIERS, Links
from opensvc_hb.links.network import datagram
from opensvc_hb.links.threads import sender
from opensvc_hb.links.wire.codec import Opener, RejectReason, Sealer
from opensvc_hb.links.wire.keyring import ClusterKey, Keyring
from opensvc_hb.links.wire.slot_format import SLOT_BYTES
from tests import etcd_bed
from tests.links_builders import (
    KEYRING,
    NODES,
    MemoryDisk,
    MemorySlot,
    boot_clock,
    but_works,
    make_beat,
    make_config,
    make_link,
    make_loopback_link,
    make_slot,
    take_until,
)
from tests.waiting import LIMIT_S, growing_limits, wait_for

TYPES = list(LinkType)
NETWORKS = [kind for kind in TYPES if not kind.is_slot]
DISKS = [kind for kind in TYPES if kind.is_disk]


def real_link(kind, image, node=NODES[0], timeout_s=1.0, offset=0):
    """A line of a type, on loopback or on the image."""
    values = {"node": node, "type": kind, "timeout_s": timeout_s}
    if kind.is_disk:
        return make_link(**values, device=str(image), address=str(offset), port=0)
    if kind is LinkType.ETCD:
        # the limit of an answer comes from the timeout, and a busy machine is slow
        values["timeout_s"] = max(timeout_s, 10.0)
        key = f"/{uuid.uuid4()}"
        return make_link(**values, device=etcd_bed.shared().url, address=key, port=0)
    return make_loopback_link(kind, node, timeout_s)


class Cluster:
    """Links objects by node, each with its inbox; closed at the end of the test."""

    def __init__(self):
        self.inbox = {}
        self.links = {}

    def start(self, node, lines, keyring=KEYRING, floors=None, carriers=CARRIERS, clock=boot_clock):
        """Start the links of one node; return them."""
        self.inbox[node] = queue.SimpleQueue()
        self.links[node] = Links(
            make_config(node, lines), keyring, floors or {}, but_works(self.inbox[node].put), clock, carriers
        )
        self.links[node].start()
        return self.links[node]

    def listen(self, lines, **options):
        """Start the links of deb2, and wait until each has read once."""
        self.start(NODES[1], lines, **options)
        self.drain(NODES[1])

    def connect(self, link):
        """Start both ends of a line of deb1; return the links of deb1."""
        self.listen([link])
        return self.start(NODES[0], [link])

    def send(self, beat):
        self.links[NODES[0]].send(beat, with_table=False)

    def await_counters(self, node, condition):
        return wait_for(lambda: condition(now := self.counters(node)) and now, f"the counters of {node}")

    def drain(self, node, token=1):
        """Ask the listeners of a node; return everything that came before the last answer."""
        asked = set(self.links[node].drain(token))

        def is_last(event):
            if isinstance(event, LinkDrained) and event.token == token:
                asked.discard(event.link_id)
            return not asked

        return take_until(self.inbox[node], is_last)

    def counters(self, node):
        """The counters of the only link of a node."""
        [counters] = self.links[node].counters()
        return counters

    def close(self):
        """End all threads."""
        assert [links.close(LIMIT_S) for links in self.links.values()] == [()] * len(self.links)


@pytest.fixture
def cluster():
    """Two nodes; ended whatever happens."""
    made = Cluster()
    yield made
    made.close()


def beats_of(events):
    """The beats among the events."""
    return [event.beat for event in events if isinstance(event, BeatReceived)]


def is_beat(sequence):
    """A condition: the beat with this sequence was received."""
    return lambda event: isinstance(event, BeatReceived) and event.beat.sequence == sequence


# --- what every type of link does -------------------------------------------------------


@pytest.mark.parametrize("kind", TYPES)
def test_heartbeat_arrives_unchanged_on_every_link_type(cluster, image, kind):
    link = real_link(kind, image)
    cluster.connect(link)
    cluster.send(make_beat(sequence=1))
    [first] = beats_of(take_until(cluster.inbox[NODES[1]], is_beat(1)))
    assert first == make_beat(sequence=1)
    cluster.links[NODES[0]].send(make_beat(sequence=2, services=2), with_table=True)
    taken = take_until(cluster.inbox[NODES[1]], is_beat(2))
    assert taken[-1] == BeatReceived(link.id, make_beat(sequence=2, services=2))
    received = cluster.await_counters(NODES[1], lambda now: now.received == 2)
    assert (received.role, received.link_id, received.rejected) == (LinkRole.LISTENER, link.id, {})
    assert received.last_at == pytest.approx(boot_clock(), abs=5)
    sent = cluster.await_counters(NODES[0], lambda now: now.sent == 2)
    assert (sent.role, sent.errors, sent.failing, sent.note) == (LinkRole.SENDER, 0, False, "")


@pytest.mark.parametrize(
    ("passed_s", "age_s"),
    [(0.015, 0.015), (0.5, 0.0), (-3600.0, 0.0)],
    ids=["just now", "no age of a beat that is read", "the clock was set"],
)
def test_datagram_age_comes_from_kernel_timestamp_unless_implausible(passed_s, age_s):
    stamp = struct.pack("@ll", 1_795_347_855, 250_000_000)
    ancillary = [(socket.SOL_SOCKET, datagram.SO_TIMESTAMPNS, stamp)]
    assert datagram.datagram_age_s(ancillary, 1_795_347_855.25 + passed_s) == pytest.approx(age_s, abs=1e-6)
    assert datagram.datagram_age_s([], 1_795_347_855.25) == 0.0


@pytest.mark.parametrize("kind", NETWORKS)
def test_kernel_timestamps_datagram_before_it_is_read(kind, monkeypatch):
    monkeypatch.setattr(datagram, "BACKDATE_MAX_S", 3600.0)
    link = real_link(kind, None)
    listener, sender = (CARRIERS[kind](link, b"") for _ in range(2))
    with contextlib.closing(listener), contextlib.closing(sender):
        listener.open(LinkRole.LISTENER)
        sender.open(LinkRole.SENDER)
        sender.write(b"a beat")
        arrival = wait_for(listener.read, "a datagram")
        assert arrival.datagram == b"a beat"
        assert arrival.age_s > 0.0


@pytest.mark.parametrize("kind", TYPES)
def test_states_of_thousand_services_arrive_on_every_link_type(cluster, image, kind):
    link = real_link(kind, image, timeout_s=0.4)
    cluster.connect(link)
    heard = []

    def is_table(event):
        heard.append(event.beat)
        return event.beat.table is not None

    for sequence in range(1, 21):
        cluster.links[NODES[0]].send(make_beat(sequence, services=1000), with_table=True)
        with contextlib.suppress(AssertionError):
            take_until(cluster.inbox[NODES[1]], is_table, within_s=1.0)
            break
    assert heard[0].table is None
    assert heard[-1] == make_beat(heard[-1].sequence, services=1000)


@pytest.mark.parametrize("kind", TYPES)
def test_link_pauses_after_sending_service_states_and_then_sends_only_newest_heartbeat(
    cluster, image, kind, monkeypatch
):
    monkeypatch.setattr(sender, "TABLE_PAUSE_S", 3600.0)
    monkeypatch.setattr(sender, "TABLE_PAUSE_MAX_S", 3600.0)  # until the end, which ends the rest, too
    link = real_link(kind, image)
    links = cluster.connect(link)
    for sequence in range(1, 21):
        links.send(make_beat(sequence, services=1), with_table=True)
        wait_for(lambda: cluster.counters(NODES[0]).sent == 1, "a beat that was sent")
    assert links.close(LIMIT_S) == ()
    assert cluster.counters(NODES[0]).sent == 2
    heard = beats_of(take_until(cluster.inbox[NODES[1]], is_beat(20)))
    assert {beat.sequence for beat in heard} <= {1, 20}


@pytest.mark.parametrize("kind", TYPES)
def test_listeners_deliver_all_received_heartbeats_before_answering_flush_request(cluster, image, kind):
    link = real_link(kind, image, timeout_s=3600.0)
    cluster.connect(link)
    cluster.send(make_beat(sequence=1))
    wait_for(lambda: cluster.counters(NODES[0]).sent == 1, "a beat that was sent")
    taken = [*drain_inbox(cluster.inbox[NODES[1]]), *cluster.drain(NODES[1], token=7)]
    assert (taken[-1].link_id, taken[-1].token) == (link.id, 7)
    # what is sent is written to a slot; a busy kernel may take its time to bring it to a socket, or lose it
    sequence = 1
    while not kind.is_slot and not beats_of(taken):
        taken.extend(cluster.drain(NODES[1], token=taken[-1].token + 1))
        if taken[-1].token % 10_000 == 0:
            sequence += 1
            cluster.send(make_beat(sequence=sequence))
    assert beats_of(taken)[0].sequence in range(1, sequence + 1)
    assert (taken[-1].slot is not None) == kind.is_slot


def drain_inbox(inbox):
    """Everything that is there now."""
    taken = []
    while not inbox.empty():
        taken.append(inbox.get_nowait())
    return taken


@pytest.mark.parametrize("kind", TYPES)
def test_heartbeats_of_another_cluster_are_only_counted_as_rejected(cluster, image, kind):
    link = real_link(kind, image)
    cluster.listen([link])
    cluster.start(NODES[0], [link], keyring=Keyring(b"other cluster id", (ClusterKey(1, b"k" * 32),)))
    cluster.send(make_beat(sequence=1))
    if kind.is_slot:
        counters = cluster.await_counters(NODES[1], lambda now: now.note == "of another cluster")
    else:
        counters = cluster.await_counters(NODES[1], lambda now: now.rejected)
        assert counters.rejected == {RejectReason.FOREIGN_CLUSTER: 1}
    assert counters.received == 0
    events = cluster.drain(NODES[1])
    assert beats_of(events) == []
    assert [event.link_id for event in events if isinstance(event, BeatRefused)] == [link.id]


@pytest.mark.parametrize("key", [ClusterKey(2, b"x" * 32), ClusterKey(KEYRING.sealing_key.id, b"x" * 32)])
def test_undecryptable_heartbeat_is_reported_periodically(cluster, image, key):
    link = replace(real_link(LinkType.UNICAST, image), timeout_s=3600.0)  # the period is a share of this
    cluster.listen([link])
    cluster.start(NODES[0], [link], keyring=Keyring(KEYRING.cluster_id, (key,)))
    for sequence in (1, 2, 3):
        cluster.send(make_beat(sequence=sequence))
        wait_for(
            lambda seen=sequence: sum(cluster.counters(NODES[1]).rejected.values()) == seen,
            "another beat that was rejected",
        )
    (refused,) = [event for event in cluster.drain(NODES[1]) if isinstance(event, BeatRefused)]
    assert refused.why in ("sealed with key 2, which we do not have", "does not open with the cluster's key")


@pytest.mark.parametrize("kind", TYPES)
def test_link_threads_have_descriptive_names_and_end_on_close(cluster, image, kind):
    link = real_link(kind, image)
    cluster.listen([link])
    name = f"{kind.value}-listen {link.device}:{link.address}"
    assert name in [thread.name for thread in threading.enumerate()]
    assert cluster.links[NODES[1]].close(LIMIT_S) == ()
    assert name not in [thread.name for thread in threading.enumerate()]
    cluster.links[NODES[1]].drain(9)  # a late question disturbs nobody


@pytest.mark.parametrize("kind", TYPES)
def test_shutdown_heartbeat_is_sent_before_link_closes(cluster, image, kind):
    link = real_link(kind, image)
    cluster.connect(link)
    cluster.send(make_beat(sequence=1, left=True))
    assert cluster.links[NODES[0]].close(LIMIT_S) == ()
    assert take_until(cluster.inbox[NODES[1]], is_beat(1))[-1].beat.left


# --- networks -----------------------------------------------------------------------------


@pytest.mark.parametrize("kind", NETWORKS)
def test_junk_on_the_port_is_counted_by_reason(cluster, image, kind):
    link = real_link(kind, image)
    cluster.listen([link])
    carrier = CARRIERS[kind](link, KEYRING.cluster_tag)
    carrier.open(LinkRole.SENDER)
    sealer = Sealer(KEYRING, NODES[0], link.id)
    [first] = sealer.seal(make_beat(sequence=1), with_table=False)
    [second] = sealer.seal(make_beat(sequence=2), with_table=False)
    for data in (b"", b"junk", bytes(9384), first[:-1], first, first, first, second):
        carrier.write(data)
    carrier.close()
    taken = beats_of(take_until(cluster.inbox[NODES[1]], is_beat(2)))
    assert [beat.sequence for beat in taken] == [1, 2]
    counters = cluster.await_counters(NODES[1], lambda now: now.received == 2)
    assert counters.rejected == {
        RejectReason.TOO_SHORT: 2,
        RejectReason.BAD_MAGIC: 1,
        RejectReason.NOT_AUTHENTIC: 1,
        RejectReason.REPLAYED: 2,
    }


@pytest.mark.parametrize("kind", NETWORKS)
def test_flood_is_filtered_and_hides_no_other_key_and_blocks_no_drain(cluster, image, kind):
    link = real_link(kind, image)
    cluster.listen([link])
    carrier = CARRIERS[kind](link, KEYRING.cluster_tag)
    carrier.open(LinkRole.SENDER)
    other = Sealer(Keyring(bytes(16), KEYRING.keys), NODES[0], link.id)
    is_over = threading.Event()

    def flood():
        for number in itertools.count(1):
            if is_over.is_set():
                return
            with contextlib.suppress(BlockingIOError):
                carrier.write(b"junk" * 50)
                if number % 100 == 0:
                    carrier.write(other.seal(make_beat(sequence=number), with_table=False)[0])

    flooding = threading.Thread(target=flood)
    flooding.start()
    try:
        for _ in range(3):
            take_until(cluster.inbox[NODES[1]], lambda event: isinstance(event, BeatRefused))
        wait_for(
            lambda: cluster.counters(NODES[1]).rejected.get(RejectReason.FLOOD), "beats that are too many"
        )
        for token in (2, 3, 4):
            assert cluster.drain(NODES[1], token)[-1] == LinkDrained(link.id, token)
    finally:
        is_over.set()
        flooding.join()
        carrier.close()


@pytest.mark.parametrize("kind", NETWORKS)
def test_flush_request_to_idle_listener_is_answered_without_waking_its_thread(kind, image, cluster):
    link = real_link(kind, image, timeout_s=10.0)
    taken, is_read, may_go_on = [], threading.Event(), threading.Event()

    def put(event):
        """Take an event, a beat only after a while."""
        if isinstance(event, BeatReceived):
            is_read.set()
            may_go_on.wait(LIMIT_S)
        taken.append((event, threading.current_thread()))

    links = Links(make_config(NODES[1], [link]), KEYRING, {}, put, boot_clock)
    links.start()
    try:
        tokens = itertools.count()

        def answers_here():
            """Ask; tell whether the answer was there at once."""
            token = next(tokens)
            links.drain(token)
            return (LinkDrained(link.id, token), threading.current_thread()) in taken

        wait_for(answers_here, "a listener at rest")
        sender = cluster.start(NODES[0], [link])
        sender.send(make_beat(1), with_table=False)
        assert is_read.wait(LIMIT_S)
        assert not answers_here()
        may_go_on.set()
        last = LinkDrained(link.id, next(tokens) - 1)
        wait_for(lambda: last in [event for event, _ in taken], "the answer")
        events = [event for event, _ in taken]
        assert isinstance(events[events.index(last) - 1], BeatReceived)
    finally:
        may_go_on.set()
        links.close(LIMIT_S)


@pytest.mark.parametrize("kind", NETWORKS)
def test_socket_being_closed_reports_no_file_descriptor(kind, image):
    carrier = CARRIERS[kind](real_link(kind, image), b"\0" * 8)
    ends = threading.Event()

    def open_and_close():
        while not ends.is_set():
            carrier.open(LinkRole.LISTENER)
            carrier.close()

    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    thread = threading.Thread(target=open_and_close)
    thread.start()
    try:
        numbers = {carrier.fileno() for _ in range(20_000)}
    finally:
        ends.set()
        thread.join()
        sys.setswitchinterval(before)
    assert all(number is None or number >= 0 for number in numbers)


def test_interface_that_is_missing_is_reported_once(cluster):
    link = make_link(device="no-such-if", timeout_s=0.2)
    cluster.start(NODES[1], [link])
    assert cluster.await_counters(NODES[1], lambda now: now.errors >= 3).failing
    failure = LinkFailed(link.id, "interface no-such-if does not exist")
    assert cluster.drain(NODES[1], 5) == [failure, LinkDrained(link.id, 5)]


def test_port_in_use_by_another_program_is_reported_as_not_listening():
    link = real_link(LinkType.UNICAST, None, timeout_s=0.2)
    inbox = queue.SimpleQueue()
    links = Links(make_config(NODES[1], [link]), KEYRING, {}, inbox.put, boot_clock)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind((link.address, link.port))
        links.start()
        wait_for(lambda: links.counters()[0].errors >= 3, "three errors")
        assert drain_inbox(inbox) == [LinkFailed(link.id, "Address already in use", is_deaf=True)]
    try:
        assert inbox.get(timeout=LIMIT_S) == LinkWorks(link.id)
    finally:
        assert links.close(LIMIT_S) == ()


def test_unicast_port_is_bound_exclusively(cluster):
    """The kernel delivers the datagrams of a shared port to the socket that was bound last."""
    link = real_link(LinkType.UNICAST, None)
    cluster.listen([link])
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        with pytest.raises(OSError, match="in use"):
            other.bind((link.address, link.port))


# --- disks --------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", DISKS)
def test_disk_slot_content_at_first_read_is_not_a_heartbeat(cluster, image, kind):
    link = real_link(kind, image, timeout_s=0.2)
    slots = [make_slot(link, sequence) for sequence in (1, 2, 3)]
    write_slot(image, slots[1])
    cluster.start(NODES[1], [link])
    assert beats_of(cluster.drain(NODES[1])) == []
    assert cluster.counters(NODES[1]).last_at is None
    write_slot(image, slots[0])
    assert beats_of(cluster.drain(NODES[1])) == []
    write_slot(image, slots[2])
    taken = take_until(cluster.inbox[NODES[1]], is_beat(3))
    assert [beat.sequence for beat in beats_of(taken)] == [3]
    write_slot(image, slots[1])
    assert beats_of(cluster.drain(NODES[1])) == []
    assert cluster.counters(NODES[1]).rejected == {RejectReason.REPLAYED: 1}


def write_slot(image, content, position=0):
    """Write a slot as another node would, in one piece."""
    descriptor = os.open(image, os.O_WRONLY)
    try:
        os.pwrite(descriptor, content, position)
        os.fdatasync(descriptor)
    finally:
        os.close(descriptor)


@pytest.mark.parametrize("kind", DISKS)
def test_link_status_notes_unwritten_foreign_or_torn_disk_heartbeat(cluster, image, kind):
    link = real_link(kind, image, timeout_s=0.2)
    cluster.start(NODES[1], [link])
    wait_for(lambda: cluster.counters(NODES[1]).note == "never written", "an empty slot to be noted")
    write_slot(image, b"LABELONE".ljust(SLOT_BYTES, b"\0"))
    wait_for(lambda: cluster.counters(NODES[1]).note == "foreign content", "foreign content to be noted")
    slot = make_slot(link)
    write_slot(image, slot[:512])
    wait_for(lambda: cluster.counters(NODES[1]).note == "torn", "a torn slot to be noted")
    write_slot(image, slot)
    take_until(cluster.inbox[NODES[1]], is_beat(1))
    wait_for(lambda: cluster.counters(NODES[1]).note == "", "a slot with nothing to note")


@pytest.mark.parametrize("kind", DISKS)
def test_sender_writes_nothing_to_disk_holding_other_data(cluster, image, kind):
    data = b"LABELONE".ljust(image.stat().st_size, b"\0")
    write_slot(image, data)
    cluster.start(NODES[0], [real_link(kind, image)])
    cluster.send(make_beat())
    failed = take_until(cluster.inbox[NODES[0]], lambda event: isinstance(event, LinkFailed))[-1]
    assert "holds a volume group's disk (LVM): nothing is written there" in failed.reason
    assert f"hbmgr clear-disk {image}" in failed.reason
    assert image.read_bytes() == data


@pytest.mark.parametrize("kind", DISKS)
def test_disk_that_comes_back_is_used_again(cluster, image, kind):
    away = image.with_suffix(".away")
    image.rename(away)
    link = real_link(kind, image, timeout_s=0.4)
    for node in NODES:
        cluster.start(node, [link])
    cluster.send(make_beat(sequence=1))
    for node in NODES:
        [failed] = take_until(cluster.inbox[node], lambda event: isinstance(event, LinkFailed))
        assert failed == LinkFailed(link.id, f"{image} cannot be opened: No such file or directory")
    away.rename(image)
    wait_for(lambda: cluster.counters(NODES[1]).note == "never written", "an empty slot to be noted")
    sequences = itertools.count(2)

    def a_beat_was_sent():
        cluster.send(make_beat(next(sequences)))
        return cluster.counters(NODES[0]).sent > 0

    wait_for(a_beat_was_sent, "a beat that was sent")
    take_until(cluster.inbox[NODES[1]], lambda event: isinstance(event, BeatReceived))
    assert not wait_for(lambda: cluster.counters(NODES[0]), "counters").failing
    assert [event for event in drain_inbox(cluster.inbox[NODES[1]]) if isinstance(event, LinkFailed)] == []


@pytest.mark.parametrize("kind", DISKS)
def test_too_small_device_is_reported(cluster, image, kind):
    os.truncate(image, 4096)
    link = real_link(kind, image)
    for node in NODES:
        cluster.start(node, [link])
    cluster.send(make_beat())
    for node in NODES:
        [failed] = take_until(cluster.inbox[node], lambda event: isinstance(event, LinkFailed))
        assert failed.reason == f"{image}: 4096 of 5120 bytes at 0: too small"


@pytest.mark.parametrize("kind", DISKS)
def test_nodes_writing_adjacent_disk_slots_do_not_corrupt_each_other(cluster, image, kind):
    lines = [real_link(kind, image, node, 0.2, offset) for node, offset in zip(NODES, (0, 10))]
    for node in NODES:
        cluster.start(node, lines)
    for node in NODES:
        cluster.drain(node)
    for sequence in range(1, 6):
        for node in NODES:
            cluster.links[node].send(make_beat(sequence=sequence, sender=node), with_table=False)
            hears = NODES[1 - NODES.index(node)]
            take_until(cluster.inbox[hears], is_beat(sequence))


# --- made-up carriers -----------------------------------------------------------------------


@pytest.fixture
def hanging(cluster):
    """A disk that hangs until it is let go, and a map of carriers in which it is every dio link's."""
    disk = MemoryDisk()
    disk.let_go.clear()
    yield {**CARRIERS, LinkType.DIO: disk.carrier}, disk
    disk.let_go.set()


def close_soon(links):
    """End the threads, and return which one hangs: on a busy machine the others need more than a moment."""
    for limit_s in growing_limits(0.1):
        hung = links.close(limit_s)
        if len(hung) == 1:
            break
    return hung


def test_hung_disk_delays_no_other_link(cluster, image, hanging):
    carriers, disk = hanging
    net, dio = real_link(LinkType.NET, image), real_link(LinkType.DIO, image)
    cluster.listen([net])
    cluster.start(NODES[0], [net, dio], carriers=carriers)
    for sequence in range(1, 51):
        cluster.send(make_beat(sequence=sequence))
        take_until(cluster.inbox[NODES[1]], is_beat(sequence))
    assert disk.is_hanging.wait(LIMIT_S)
    assert disk.written == []
    assert close_soon(cluster.links[NODES[0]]) == (dio.id,)
    assert not disk.let_go.is_set()


def test_disk_resuming_from_hang_gets_newest_heartbeat(cluster, image, hanging):
    carriers, disk = hanging
    dio = real_link(LinkType.DIO, image)
    cluster.start(NODES[0], [dio], carriers=carriers)
    cluster.send(make_beat(sequence=1))
    assert disk.is_hanging.wait(LIMIT_S)
    for sequence in range(2, 40):
        cluster.links[NODES[0]].send(make_beat(sequence=sequence, services=3), with_table=sequence == 5)
    disk.let_go.set()
    wait_for(lambda: len(disk.written) >= 2, "the second write")
    opener = Opener(KEYRING, dio, {}, NODES[1])
    opened = [opener.open(datagram) for datagram in disk.datagrams()]
    assert [beat.sequence for beat in opened] == [1, 39]
    assert opened[-1] == make_beat(sequence=39, services=3)


def test_hung_listener_does_not_delay_other_listeners(cluster, image, hanging):
    carriers, disk = hanging
    net, dio = real_link(LinkType.NET, image), real_link(LinkType.DIO, image)
    cluster.start(NODES[1], [net, dio], carriers=carriers)
    assert disk.is_hanging.wait(LIMIT_S)
    assert cluster.links[NODES[1]].drain(3) == (net.id, dio.id)
    taken = take_until(cluster.inbox[NODES[1]], lambda event: isinstance(event, LinkDrained))
    assert taken == [LinkDrained(net.id, 3)]
    assert close_soon(cluster.links[NODES[1]]) == (dio.id,)


def failing_links(cluster, node, image):
    """A started node with one dio link; return its disk, which fails on request."""
    disk = MemoryDisk()
    line = real_link(LinkType.DIO, image, timeout_s=0.2)
    cluster.start(node, [line], carriers={LinkType.DIO: disk.carrier})
    return disk


def test_link_failure_is_reported_once_per_reason(cluster, image):
    disk = failing_links(cluster, NODES[1], image)
    inbox = cluster.inbox[NODES[1]]
    for failure in (OSError(5, "first"), OSError(5, "second")):
        errors_before = cluster.counters(NODES[1]).errors
        disk.failure = failure
        wait_for(
            lambda before=errors_before: cluster.counters(NODES[1]).errors > before + 2, "three errors more"
        )
    disk.failure = None
    wait_for(lambda: not cluster.counters(NODES[1]).failing, "the link that works")
    assert cluster.counters(NODES[1]).last_error == "second"
    disk.failure = OSError(5, "second")
    wait_for(lambda: cluster.counters(NODES[1]).failing, "the link that fails")
    assert [event.reason for event in drain_inbox(inbox)] == ["first", "second", "second"]


def test_exception_in_link_thread_is_reported_and_survived(cluster, image, caplog):
    disk = failing_links(cluster, NODES[1], image)
    disk.failure = ZeroDivisionError("a defect")
    [failed] = take_until(cluster.inbox[NODES[1]], lambda event: isinstance(event, LinkFailed))
    assert failed.reason == "internal error: a defect"
    assert "Traceback" in caplog.text
    disk.failure = None
    wait_for(lambda: not cluster.counters(NODES[1]).failing, "the link that works")
    cluster.drain(NODES[1])


def test_initial_disk_slot_content_is_remembered_but_not_counted_as_heartbeat(cluster):
    link = make_link(type=LinkType.DIO, device="/made/up", address="0", port=0, timeout_s=0.2)
    disk = MemoryDisk(make_slot(link, sequence=2))
    cluster.start(NODES[1], [link], carriers={LinkType.DIO: disk.carrier})
    assert beats_of(cluster.drain(NODES[1])) == []
    disk.content = make_slot(link, sequence=2)
    counters = cluster.await_counters(NODES[1], lambda now: now.rejected)
    assert (counters.received, counters.rejected) == (0, {RejectReason.REPLAYED: 1})
    assert beats_of(cluster.drain(NODES[1])) == []


class LazySlot(MemorySlot):
    """A slot whose listener looks of its own accord once an hour."""

    def __init__(self, link, cluster_tag, shape, disk):
        super().__init__(link, cluster_tag, shape, disk)
        self.reads_every_s = 3600.0


def is_from_slot(event):
    return isinstance(event, BeatReceived) and event.link_id.startswith("dio:")


class LateSlot(LazySlot):
    """A slot whose next content is not there yet when it is looked for."""

    def read(self):
        """The content before, two times; from the next read on, what is to come."""
        content = super().read()
        if self.disk.to_come and self.disk.reads >= self.disk.comes_at:
            self.disk.content = self.disk.to_come
        return content


def test_disk_is_polled_repeatedly_when_expected_heartbeat_write_is_late(cluster):
    """The clock hardly moves, so that the few milliseconds of polling cannot run out."""
    network = real_link(LinkType.UNICAST, None)
    slot = make_link(type=LinkType.DIO, device="/made/up", address="0", port=0, timeout_s=1.0)
    disk = MemoryDisk(make_slot(slot, sequence=1))
    disk.to_come = None
    carriers = {**CARRIERS, LinkType.DIO: lambda *of: LateSlot(*of, disk)}
    moments = itertools.count()
    cluster.listen([network, slot], carriers=carriers, clock=lambda: 0.0001 * next(moments))
    reads = disk.reads
    disk.comes_at = reads + 2
    disk.to_come = make_slot(slot, sequence=2)
    sender = cluster.start(NODES[0], [network])
    sender.send(make_beat(2), with_table=False)
    heard = take_until(cluster.inbox[NODES[1]], is_from_slot)
    assert heard[-1].beat.sequence == 2
    assert disk.reads == reads + 3


def test_disk_heartbeat_is_still_read_when_reader_thread_stalled_past_its_wait_time(cluster):
    """A clock that advances by 3 ms at each reading stands for a very slow machine."""
    network = real_link(LinkType.UNICAST, None)
    slot = make_link(type=LinkType.DIO, device="/made/up", address="0", port=0, timeout_s=1.0)
    disk = MemoryDisk(make_slot(slot, sequence=1))
    carriers = {**CARRIERS, LinkType.DIO: lambda *of: LazySlot(*of, disk)}
    moments = itertools.count()
    cluster.listen([network, slot], carriers=carriers, clock=lambda: 0.003 * next(moments))
    sender = cluster.start(NODES[0], [network])
    for sequence in (2, 3, 4):
        disk.content = make_slot(slot, sequence=sequence)
        sender.send(make_beat(sequence), with_table=False)
        heard = take_until(cluster.inbox[NODES[1]], is_from_slot)
        assert heard[-1].beat.sequence == sequence


def test_multicast_group_is_rejoined_periodically():
    class Counting(CARRIERS[LinkType.NET]):
        joins = 0

        def _set_membership(self, sock, is_member):
            self.joins += is_member
            super()._set_membership(sock, is_member)

    link = real_link(LinkType.NET, None)
    listener, sender = Counting(link, b""), Counting(link, b"")
    with contextlib.closing(listener), contextlib.closing(sender):
        listener.open(LinkRole.LISTENER)
        sender.open(LinkRole.SENDER)
        for _ in range(60):
            listener.refresh()
        assert listener.joins == 2
        sender.write(b"still there?")
        assert wait_for(listener.read, "a datagram").datagram == b"still there?"
        listener._set_membership(listener._socket, is_member=False)
        with pytest.raises(OSError, match="Cannot assign requested address"):
            listener._set_membership(listener._socket, is_member=False)


@pytest.mark.parametrize("kind", DISKS)
def test_disk_holding_foreign_data_is_not_written(kind, image):
    link, reasons, events = real_link(kind, image), ["it is mounted on /srv"], queue.SimpleQueue()
    links = Links(
        make_config(NODES[0], [link]), KEYRING, {}, events.put, boot_clock, veto=lambda _link: reasons[0]
    )
    links.start()
    try:
        links.send(make_beat(1), with_table=False)
        assert events.get(timeout=LIMIT_S) == LinkFailed(link.id, reasons[0])
        assert image.read_bytes() == bytes(1 << 20)
        reasons[0] = ""

        def is_written():
            links.send(make_beat(2), with_table=False)
            return image.read_bytes() != bytes(1 << 20)

        wait_for(is_written, "the slot that was written")
    finally:
        links.close(LIMIT_S)
