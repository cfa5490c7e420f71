"""Under a flood the kernel filters out junk, and no datagram that matters is lost."""

import socket

import pytest

from opensvc_hb.core.model.config import LinkType
from opensvc_hb.links.carrier import NATIVE_FORMAT, CarrierFormat, ForeignKind, LinkRole
from opensvc_hb.links.network.flood import FLOOD_THRESHOLD, FloodGate
from opensvc_hb.links.network.socket_filter import drop_count
from opensvc_hb.links.network.unicast import UnicastCarrier
from opensvc_hb.links.openha.packet import PACKET_BYTES, OpenHaPacket, encode
from opensvc_hb.links.wire.codec import RejectReason, Sealer
from opensvc_hb.links.wire.keyring import ClusterKey, Keyring
from tests.free_ports import free_port
from tests.links_builders import KEYRING, NODES, make_beat, make_link
from tests.waiting import wait_for

ALL = ForeignKind.DUPLICATE_NODE | ForeignKind.OPENHA_PACKET
OTHERS = Keyring(bytes(16), (ClusterKey(1, bytes(32)),))
EVERY_S = 0.25


@pytest.fixture(params=["127.0.0.1", "::1"])
def line(request):
    """A listening carrier, and what sends to it and tells whether that comes out."""
    with socket.socket(
        socket.AF_INET6 if ":" in request.param else socket.AF_INET, socket.SOCK_DGRAM
    ) as probe:
        try:
            probe.bind((request.param, 0))
        except OSError:
            pytest.skip("no IPv6 here")
    link = make_link(
        node=NODES[0],
        type=LinkType.UNICAST,
        device="lo",
        address=request.param,
        port=free_port(socket.SOCK_DGRAM),
    )
    ends = []

    def heard(datagrams, strangers, shape=NATIVE_FORMAT):
        """Return which of the datagrams a listener that refuses these strangers is given."""
        listener, sender = (UnicastCarrier(link, KEYRING.cluster_tag, shape) for _ in range(2))
        ends.extend((listener, sender))
        listener.open(LinkRole.LISTENER)
        sender.open(LinkRole.SENDER)
        assert listener.set_filter(strangers) == 0
        for datagram in datagrams:
            sender.write(datagram)
        read = []

        def all_came():  # a busy kernel may take its time to bring them
            read.extend(iter(listener.read, None))
            return len(read) + drop_count(listener._socket) == len(datagrams)

        wait_for(all_came, "every datagram, read or refused")
        assert listener.set_filter(None) == len(datagrams) - len(read)
        sender.write(b"junk")
        assert wait_for(listener.read, "what is refused no more").datagram == b"junk"
        listener.close()
        return [arrival.datagram for arrival in read]

    yield link, heard
    for end in ends:
        end.close()


def sealed(link, keyring=KEYRING, node=NODES[0], link_id=None):
    [datagram] = Sealer(keyring, node, link_id or link.id).seal(make_beat(sequence=1), with_table=False)
    return datagram


def structure():
    return encode(OpenHaPacket(node=NODES[0], services=(), elapsed=1, pid=1))


def test_heartbeat_of_our_cluster_always_passes_socket_filter(line):
    link, heard = line
    ours = [
        sealed(link),
        sealed(link, node="stranger"),
        sealed(link, link_id="other"),
        structure() + sealed(link),
    ]
    assert heard(ours, ALL) == ours


def test_junk_datagrams_are_dropped_by_kernel_filter(line):
    link, heard = line
    beat = sealed(link)
    junk = [
        b"",
        b"junk" * 50,
        beat[:40],
        b"OSHB\x02" + beat[5:],
        sealed(link, OTHERS, node="stranger"),
        sealed(link, OTHERS, node=f"{NODES[0]}x"),
        sealed(link, OTHERS, link_id="other"),
    ]
    assert heard([*junk, beat], ForeignKind.NONE) == [beat]


def test_wrong_key_and_openha_datagrams_pass_socket_filter_until_they_have_been_reported(line):
    link, heard = line
    namesake = sealed(link, OTHERS)
    both = [namesake, structure()]
    assert heard(both, ForeignKind.NONE) == both
    assert heard(both, ForeignKind.DUPLICATE_NODE) == [structure()]
    assert heard(both, ForeignKind.OPENHA_PACKET) == [namesake]
    assert heard(both, ALL) == []


def test_openha_packet_passes_filter_if_protocol_allows_it(line):
    _, heard = line
    reported = [structure(), bytes(PACKET_BYTES)]
    assert heard([b"junk", *reported], ALL, CarrierFormat(accepts_openha=True)) == reported


class Kernel:
    """Notes what a gate asks for."""

    def __init__(self):
        self.asked = []

    def __call__(self, strangers):
        self.asked.append(strangers)
        return 0 if strangers is not None else 1000


def flooded(gate, now, reason=RejectReason.BAD_MAGIC, count=FLOOD_THRESHOLD, **details):
    times = {"other_key_seen_at": -1000.0, "openha_seen_at": None, **details}
    for _ in range(count):
        gate.on_rejected(reason, now, **times)


def test_flood_turns_socket_filter_on_for_quarter_of_timeout():
    kernel = Kernel()
    gate = FloodGate(kernel, EVERY_S)
    flooded(gate, 10.0, count=FLOOD_THRESHOLD - 1)
    assert (kernel.asked, gate.wait_s(10.0)) == ([], float("inf"))
    flooded(gate, 10.0, count=50)
    assert kernel.asked == [ForeignKind.NONE]
    assert (gate.update(10.2), gate.wait_s(10.2)) == (0, pytest.approx(0.05))
    assert gate.update(10.25) == 1000
    assert kernel.asked == [ForeignKind.NONE, None]
    flooded(gate, 10.25)
    assert kernel.asked[2:] == [ForeignKind.NONE]


def test_occasional_stray_datagrams_do_not_turn_socket_filter_on():
    kernel = Kernel()
    gate = FloodGate(kernel, EVERY_S)
    for second in range(20):
        flooded(gate, float(second), count=FLOOD_THRESHOLD - 1)
    flooded(gate, 50.0, RejectReason.REPLAYED, 10 * FLOOD_THRESHOLD)
    assert kernel.asked == []


@pytest.mark.parametrize(
    ("reported", "strangers"),
    [
        ({"other_key_seen_at": 9.9}, ForeignKind.DUPLICATE_NODE),
        ({"openha_seen_at": 9.9}, ForeignKind.OPENHA_PACKET),
        ({"other_key_seen_at": 9.9, "openha_seen_at": 9.9}, ALL),
        ({"other_key_seen_at": 9.7, "openha_seen_at": 9.7}, ForeignKind.NONE),
    ],
)
def test_only_recently_reported_foreign_datagrams_are_filtered(reported, strangers):
    kernel = Kernel()
    flooded(FloodGate(kernel, EVERY_S), 10.0, **reported)
    assert kernel.asked == [strangers]
