"""Links between our nodes and one that runs the C program, over loopback and image files.

The C node is a socket, or a file, and a table of offsets of this test's own: what it sends is packed
here by hand, and what it reads is unpacked here, so that no mistake of our codec cancels itself.
"""

import os
import queue
import socket
import struct
import uuid

import pytest

from opensvc_hb.core.model.config import Config, LinkType, Protocol, Service
from opensvc_hb.core.model.events import (
    BeatReceived,
    BeatRefused,
    LinkDrained,
    LinkFailed,
    OpenHaBeatReceived,
    SlotFound,
    SlotWritten,
)
from opensvc_hb.core.model.messages import Entry, table_digest
from opensvc_hb.core.model.states import State
from opensvc_hb.links.manager import Links
from opensvc_hb.links.openha.host import Host
from opensvc_hb.links.wire.codec import RejectReason
from tests import etcd_bed
from tests.links_builders import (
    KEYRING,
    NODES,
    boot_clock,
    but_works,
    make_beat,
    make_link,
    make_loopback_link,
    take_until,
)
from tests.waiting import LIMIT_S, wait_for

BLOCK = 512
NETWORKS = [LinkType.NET, LinkType.UNICAST]
DISKS = [LinkType.DIO, LinkType.DISK]
NOT_NATIVE = [Protocol.OPENHA, Protocol.BOTH]
SERVICES = {name: Service(name, name, NODES) for name in ("web", "db")}
PID = 4242
IP_RECVTTL = 12
"""From linux/in.h; the socket module does not name it."""


def c_structure(node, states, elapsed, pid=111, port=b"", address=b"", up=1):
    """The 9,384 bytes as the C program fills them."""
    data = bytearray(9384)
    data[: len(node)] = node.encode()
    struct.pack_into("<ii", data, 128, up, 0)
    data[136 : 136 + len(port)] = port
    data[141 : 141 + len(address)] = address
    values = [0] * 16 + [8] * 112
    for place, (name, state) in enumerate(states):
        data[156 + 64 * place : 156 + 64 * place + len(name)] = name.encode()
        values[place] = state
    struct.pack_into("<128i", data, 8348, *values)
    struct.pack_into("<IIi", data, 9372, 0x650A0100, elapsed, pid)
    return bytes(data)


def c_reads(data):
    """What the C program takes from a structure: node, services and states, clock, process."""
    node = data[:128].split(b"\0")[0].decode()
    services = []
    for place in range(128):
        name = data[156 + 64 * place : 220 + 64 * place].split(b"\0")[0].decode()
        if not name:
            break
        services.append((name, struct.unpack_from("<i", data, 8348 + 4 * place)[0]))
    elapsed, pid = struct.unpack_from("<Ii", data, 9376)
    return node, services, elapsed, pid


def disk_line(kind, image, offset=0, node=NODES[0]):
    """A slot of the image."""
    return make_link(node=node, type=kind, device=str(image), address=str(offset), port=0, timeout_s=2.0)


class Node:
    """The links of one node, its inbox, and a wall clock that the test sets."""

    def __init__(self, node, protocol, lines):
        self.wall_s = 1795348080.0
        self.inbox = queue.SimpleQueue()
        host = Host(node, PID, wall_s=lambda: self.wall_s)
        config = Config(node, NODES, tuple(lines), SERVICES, protocol=protocol)
        self.links = Links(config, KEYRING, {}, but_works(self.inbox.put), boot_clock, host=host)
        self.links.start()

    def drain(self, token):
        """Ask all listeners; return what came before the last answer."""
        asked = set(self.links.drain(token))

        def is_last(event):
            if isinstance(event, LinkDrained) and event.token == token:
                asked.discard(event.link_id)
            return not asked

        return take_until(self.inbox, is_last)

    def take(self, kind):
        """Take events until one of this kind."""
        return take_until(self.inbox, lambda event: isinstance(event, kind))[-1]

    @property
    def counters(self):
        """Of the only link."""
        [counters] = self.links.counters()
        return counters


@pytest.fixture
def nodes():
    """Starts nodes; ended whatever happens."""
    made = []

    def start(node, protocol, *lines):
        made.append(Node(node, protocol, lines))
        return made[-1]

    yield start
    for node in made:
        assert node.links.close(LIMIT_S) == ()


@pytest.fixture
def c_listener():
    """A socket that hears a line as the C program does; closed at the end."""
    made = []

    def listen(link):
        heard = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        made.append(heard)
        heard.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        heard.settimeout(LIMIT_S)
        heard.bind(("0.0.0.0", link.port))
        if link.type is LinkType.NET:
            member = struct.pack(
                "@4s4si", socket.inet_aton(link.address), bytes(4), socket.if_nametoindex("lo")
            )
            heard.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, member)
            heard.setsockopt(socket.IPPROTO_IP, IP_RECVTTL, 1)
        return heard

    yield listen
    for heard in made:
        heard.close()


def send(link, data):
    """Send a datagram as the C program's node would."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        if link.type is LinkType.NET:
            interface = struct.pack("@4s4si", bytes(4), bytes(4), socket.if_nametoindex("lo"))
            sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, interface)
        sender.sendto(data, (link.address, link.port))


def beat(sequence=1, web=State.STARTED, db=State.FROZEN_STOP, **changes):
    """A beat of deb1 with both services."""
    table = (Entry("db", db, 1, 0), Entry("web", web, 1, 1))
    return make_beat(sequence, table=table, table_digest=table_digest(table), **changes)


# --- networks -----------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", NETWORKS)
def test_our_packet_is_byte_identical_to_that_of_openha(nodes, c_listener, kind):
    link = make_loopback_link(kind)
    heard = c_listener(link)
    node = nodes(NODES[0], Protocol.OPENHA, link)
    node.links.send(beat(web=State.FROZEN_START), with_table=False)
    data, sender = heard.recvfrom(20000)
    services = [("web", 7), ("db", 6)]
    port, address = str(link.port).encode(), link.address.encode()
    expected = bytearray(c_structure(NODES[0], services, 1795348080, PID, port, address))
    expected[9372:9376] = bytes(4)  # of a name that does not resolve
    assert data == bytes(expected)
    assert (sender[1] == link.port) == (kind is LinkType.NET)
    assert node.counters.note == ""


def test_multicast_ttl_equals_that_of_openha(nodes, c_listener):
    """A time to live of six."""
    link = make_loopback_link(LinkType.NET)
    heard = c_listener(link)
    nodes(NODES[0], Protocol.BOTH, link).links.send(beat(), with_table=False)
    _, ancillary, _, _ = heard.recvmsg(20000, 256)
    assert [struct.unpack("i", data)[0] for _, kind, data in ancillary if kind == socket.IP_TTL] == [6]


@pytest.mark.parametrize("kind", NETWORKS)
def test_openha_can_read_packet_at_start_of_combined_datagram(nodes, c_listener, kind):
    link = make_loopback_link(kind)
    heard = c_listener(link)
    nodes(NODES[0], Protocol.BOTH, link).links.send(beat(), with_table=True)
    data = heard.recv(9384)
    assert c_reads(data) == (NODES[0], [("web", 2), ("db", 6)], 1795348080, PID)


@pytest.mark.parametrize("protocol", NOT_NATIVE)
@pytest.mark.parametrize("kind", NETWORKS)
def test_openha_heartbeat_is_received_with_its_states(nodes, kind, protocol):
    link = make_loopback_link(kind)
    node = nodes(NODES[1], protocol, link)
    node.drain(1)
    send(link, c_structure(NODES[0], [("web", 2), ("strange", 4), ("db", 6)], 1795348080))
    states = (("web", State.STARTED), ("strange", State.START_FAILED), ("db", State.FROZEN_STOP))
    assert node.take(OpenHaBeatReceived) == OpenHaBeatReceived(link.id, NODES[0], states, 1795348080, 111)
    counters = wait_for(lambda: (now := node.counters).received and now, "a structure that was received")
    assert (counters.received, counters.rejected, counters.key_id) == (1, {}, 0)
    assert counters.last_at == pytest.approx(boot_clock(), abs=5)


def test_openha_heartbeat_is_sign_of_life_under_native_protocol(nodes):
    link = make_loopback_link(LinkType.UNICAST)
    node = nodes(NODES[1], Protocol.NATIVE, link)
    node.drain(1)
    for name in ("deb3.opensvc.com", NODES[0]):
        send(link, c_structure(name, [("web", 2)], 1795348080))
    assert NODES[0] in node.take(BeatRefused).why


@pytest.mark.parametrize("protocol", NOT_NATIVE)
def test_bad_packets_are_counted_by_reason(nodes, protocol):
    link = make_loopback_link(LinkType.UNICAST)
    node = nodes(NODES[1], protocol, link)
    node.drain(1)
    good = c_structure(NODES[0], [("web", 2)], 1795348080)
    bad = [
        b"",
        b"x",
        good[:-1],
        good + bytes(2616),
        b"A" * 9384,
        c_structure(NODES[0], [("s" * 64, 2)], 1795348080),
        c_structure(NODES[0], [("web", 42)], 1795348080),
        c_structure(NODES[0], [("web", -1)], 1795348080),
        c_structure(NODES[1], [("web", 0)], 1795348080),
        c_structure("deb3.opensvc.com", [("web", 0)], 1795348080),
        c_structure("", [("web", 0)], 1795348080),
    ]
    for data in bad:
        send(link, data)
    send(link, good)
    assert node.take(OpenHaBeatReceived).states == (("web", State.STARTED),)
    counters = wait_for(lambda: (now := node.counters).received and now, "a structure that was received")
    assert counters.rejected == {
        RejectReason.TOO_SHORT: 3,
        RejectReason.TOO_LONG: 1,
        RejectReason.UNTERMINATED: 2,
        RejectReason.STATE: 2,
        RejectReason.OWN_BEAT: 1,
        RejectReason.WRONG_SENDER: 1,
        RejectReason.MALFORMED: 1,
    }


@pytest.mark.parametrize("kind", NETWORKS)
@pytest.mark.parametrize("listening", [Protocol.BOTH, Protocol.NATIVE])
def test_two_of_our_nodes_use_native_heartbeats_when_both_formats_are_sent(nodes, kind, listening):
    link = make_loopback_link(kind)
    listener = nodes(NODES[1], listening, link)
    listener.drain(1)
    sender = nodes(NODES[0], Protocol.BOTH, link)
    sent = make_beat(sequence=1, services=120)
    sender.links.send(sent, with_table=True)
    taken = take_until(listener.inbox, lambda event: event.beat.table is not None)
    assert taken[-1] == BeatReceived(link.id, sent)
    assert all(isinstance(event, BeatReceived) for event in taken)
    assert wait_for(lambda: listener.counters.key_id, "a beat's key") == KEYRING.sealing_key.id
    assert listener.counters.rejected == {}


def test_openha_protocol_ignores_native_heartbeats(nodes):
    link = make_loopback_link(LinkType.UNICAST)
    listener = nodes(NODES[1], Protocol.OPENHA, link)
    listener.drain(1)
    nodes(NODES[0], Protocol.BOTH, link).links.send(beat(), with_table=False)
    heard = listener.take((OpenHaBeatReceived, BeatReceived))
    assert heard.states == (("web", State.STARTED), ("db", State.FROZEN_STOP))


def test_service_order_in_packet_follows_configuration(nodes, c_listener):
    link = make_loopback_link(LinkType.UNICAST)
    heard = c_listener(link)
    node = nodes(NODES[0], Protocol.OPENHA, link)
    node.links.order_services(("db", "web"))
    node.links.send(beat(), with_table=False)
    assert c_reads(heard.recv(20000))[1] == [("db", 6), ("web", 2)]


def test_busy_source_port_gives_note_and_heartbeat_is_still_sent(nodes, c_listener):
    link = make_loopback_link(LinkType.NET)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("0.0.0.0", link.port))  # and not for sharing
        node = nodes(NODES[0], Protocol.OPENHA, link)
        node.links.send(beat(), with_table=False)
        counters = wait_for(lambda: (now := node.counters).sent and now, "a structure that was sent")
        assert counters.note == f"does not send from port {link.port}: Address already in use"
        assert counters.errors == 0


# --- disks ----------------------------------------------------------------------------------------


def put(image, offset, data):
    """Write to the image past the cache, as a node's slot: 19 blocks, garbage behind the structure."""
    content = data + b"g" * (19 * BLOCK - len(data))
    descriptor = os.open(image, os.O_WRONLY | os.O_DSYNC)
    try:
        assert os.pwrite(descriptor, content, offset * BLOCK) == len(content)
    finally:
        os.close(descriptor)


def get(image, offset, blocks=19):
    """Blocks of the image."""
    with image.open("rb") as file:
        file.seek(offset * BLOCK)
        return file.read(blocks * BLOCK)


@pytest.mark.parametrize("kind", DISKS)
def test_disk_slot_is_written_in_same_layout_as_openha(nodes, image, kind):
    image.write_bytes(b"n" * (1 << 20))
    put(image, 40, c_structure(NODES[0], [("web", 0)], 1795348000).ljust(19 * BLOCK, b"n"))
    node = nodes(NODES[0], Protocol.OPENHA, disk_line(kind, image, offset=40))
    node.links.send(beat(), with_table=True)
    wait_for(lambda: node.counters.sent, "a structure that was sent")
    expected = bytearray(c_structure(NODES[0], [("web", 2), ("db", 6)], 1795348080, PID))
    expected[9372:9376] = bytes(4)
    assert get(image, 40) == bytes(expected) + bytes(344)
    assert get(image, 39, 1) == get(image, 59, 1) == b"n" * BLOCK
    assert node.inbox.empty()


@pytest.mark.parametrize("protocol", NOT_NATIVE)
@pytest.mark.parametrize("kind", DISKS)
def test_openha_node_is_alive_while_its_heartbeat_disk_slot_timestamp_advances(nodes, image, kind, protocol):
    link = disk_line(kind, image, offset=19)
    put(image, 19, c_structure(NODES[0], [("web", 2)], 1000))
    node = nodes(NODES[1], protocol, link)
    assert [type(event) for event in [*node.drain(1), *node.drain(2)]] == [LinkDrained, LinkDrained]
    put(image, 19, c_structure(NODES[0], [("web", 0)], 1001))
    assert node.take(OpenHaBeatReceived) == OpenHaBeatReceived(
        link.id, NODES[0], (("web", State.STOPPED),), 1001, 111
    )
    assert [type(event) for event in node.drain(3)] == [LinkDrained]
    put(image, 19, b"A" * 9384)
    wait_for(lambda: node.counters.rejected, "a structure that was rejected")
    assert node.counters.rejected == {RejectReason.UNTERMINATED: 1}
    put(image, 19, c_structure(NODES[0], [("web", 0)], 1002))
    assert node.take(OpenHaBeatReceived).elapsed == 1002


def test_etcd_carries_only_native_heartbeats(nodes):
    values = {"type": LinkType.ETCD, "device": etcd_bed.shared().url, "address": f"/{uuid.uuid4()}"}
    link = make_link(**values, port=0)
    listener = nodes(NODES[1], Protocol.BOTH, link)
    listener.drain(1)
    sender = nodes(NODES[0], Protocol.BOTH, link)
    sender.links.send(beat(sequence=1), with_table=True)
    assert sender.take(SlotWritten).sequence == 1
    assert listener.take((BeatReceived, OpenHaBeatReceived)) == BeatReceived(link.id, beat(sequence=1))


def test_unwritten_heartbeat_disk_slot_is_no_sign_of_life(nodes, image):
    node = nodes(NODES[1], Protocol.OPENHA, disk_line(LinkType.DIO, image))
    assert [type(event) for event in [*node.drain(1), *node.drain(2)]] == [LinkDrained, LinkDrained]
    assert node.counters.note == "never written"
    assert node.counters.rejected == {}


@pytest.mark.parametrize("kind", DISKS)
def test_disk_carries_both_formats_if_there_is_room(nodes, image, kind):
    lines = [disk_line(kind, image, 0), disk_line(kind, image, 29, NODES[1])]
    listener = nodes(NODES[1], Protocol.BOTH, lines[0])
    listener.drain(1)
    sender = nodes(NODES[0], Protocol.BOTH, *lines)
    sender.links.send(beat(sequence=1), with_table=True)
    assert sender.take(SlotWritten).sequence == 1
    assert c_reads(get(image, 0)) == (NODES[0], [("web", 2), ("db", 6)], 1795348080, PID)
    heard = listener.take((BeatReceived, OpenHaBeatReceived))
    assert heard == BeatReceived(lines[0].id, beat(sequence=1))
    assert [type(event) for event in listener.drain(2)] == [LinkDrained]
    # The node goes back to the C program, which leaves the native slot as it was.
    put(image, 0, c_structure(NODES[0], [("web", 0)], 1795348090))
    assert listener.take((BeatReceived, OpenHaBeatReceived)).states == (("web", State.STOPPED),)


def test_node_finds_its_previous_incarnation_number_in_native_heartbeat_after_openha_packet(nodes, image):
    lines = [disk_line(LinkType.DIO, image, 0), disk_line(LinkType.DIO, image, 29, NODES[1])]
    before = nodes(NODES[0], Protocol.BOTH, *lines)
    before.links.send(beat(sequence=5, incarnation=9), with_table=True)
    assert before.take(SlotWritten).incarnation == 9
    anew = nodes(NODES[0], Protocol.BOTH, *lines)
    anew.links.send(beat(sequence=1, incarnation=1), with_table=True)
    assert anew.take((SlotFound, SlotWritten)) == SlotFound(lines[0].id, 9, 5)
    anew.links.send(beat(sequence=1, incarnation=10), with_table=True)
    assert anew.take((SlotFound, SlotWritten)).incarnation == 10


def test_disk_carries_only_openha_packet_if_slots_are_close(nodes, image):
    lines = [disk_line(LinkType.DIO, image, 0), disk_line(LinkType.DIO, image, 19, NODES[1])]
    put(image, 19, c_structure(NODES[1], [("web", 0)], 1795348000))
    before = get(image, 19, 1)
    listener = nodes(NODES[1], Protocol.BOTH, *lines)
    sender = nodes(NODES[0], Protocol.BOTH, *lines)
    listener.drain(1)
    sender.links.send(beat(), with_table=True)
    heard = listener.take((BeatReceived, OpenHaBeatReceived))
    assert heard.states == (("web", State.STARTED), ("db", State.FROZEN_STOP))
    assert get(image, 19, 1) == before


def test_write_fails_if_disk_ends_inside_slot(nodes, image):
    image.write_bytes(bytes(10 * BLOCK))
    node = nodes(NODES[0], Protocol.OPENHA, disk_line(LinkType.DIO, image))
    node.links.send(beat(), with_table=True)
    assert "5120 of 9728 bytes" in node.take(LinkFailed).reason
