"""The packets sent to, and accepted from, a node that runs the C program."""

import subprocess

import pytest

from opensvc_hb.core.model.config import LinkType
from opensvc_hb.core.model.events import OpenHaBeatReceived
from opensvc_hb.core.model.messages import Beat, Entry
from opensvc_hb.core.model.states import State
from opensvc_hb.links.openha.codec import (
    NATIVE_MAX_BYTES,
    NativeReader,
    OpenHaReader,
    OpenHaSealer,
    OpenHaWriter,
)
from opensvc_hb.links.openha.host import Host, this_host
from opensvc_hb.links.openha.packet import PACKET_BYTES, OpenHaPacket, decode, encode
from opensvc_hb.links.wire.codec import Opener, PartialTable, Rejected, RejectReason, Sealer
from opensvc_hb.links.wire.keyring import ClusterKey, Keyring
from tests.links_builders import KEYRING, NODES, make_beat, make_link
from tests.waiting import wait_for

LINK = make_link()
DIO = make_link(type=LinkType.DIO, device="/made/up", address="40", port=0)
ORDER = ("web", "db")
LIMIT = 1200


def host(name=NODES[0]):
    """A machine whose clock stands."""
    return Host(name, 4711, lambda: 0x650A0100, lambda: 1795348080.9)


def writer(link=LINK, order=ORDER):
    """Writes deb1's structures."""
    return OpenHaWriter(link, host(), lambda: order)


def beat_of(**states):
    """A beat of deb1 with this table."""
    table = tuple(Entry(name, state, 1, 1) for name, state in sorted(states.items()))
    return make_beat(table=table)


def sealer(keyring=KEYRING, sender=NODES[0], link=LINK):
    """Seals both formats."""
    return OpenHaSealer(writer(link), Sealer(keyring, sender, link.id))


def reader(opener=True, link=LINK, keyring=KEYRING, node=NODES[1]):
    """Reads deb1's line on deb2, native beats too by default."""
    return OpenHaReader(link, node, Opener(keyring, link, {}, node) if opener else None)


# --- what is sent ---------------------------------------------------------------------------


def test_services_are_announced_in_order_of_services_file():
    order = list(ORDER)
    made = OpenHaWriter(LINK, host(), lambda: tuple(order))
    beat = beat_of(db=State.STOPPED, new=State.FROZEN_STOP, web=State.FROZEN_START)
    services = decode(made.packet(beat)).services
    assert services == (
        ("web", State.START_READY),
        ("db", State.STOPPED),
        ("new", State.FROZEN_STOP),
    )
    order.reverse()
    assert decode(made.packet(beat)).services[0] == ("db", State.STOPPED)


def test_unknown_state_is_never_announced_to_openha():
    """OpenHA starts a service whose state on the peer is unknown, so we announce STARTING."""
    beat = beat_of(db=State.UNKNOWN)
    assert dict(decode(writer().packet(beat)).services) == {"web": State.STARTING, "db": State.STARTING}
    unheard = make_beat(table=None)
    assert set(dict(decode(writer().packet(unheard)).services).values()) == {State.STARTING}


def test_network_packet_contains_port_and_address_of_link():
    made = OpenHaWriter(LINK, ready(host()), lambda: ORDER)
    assert made.packet(beat_of(web=State.STARTED, db=State.STOPPED)) == encode(
        OpenHaPacket(
            NODES[0],
            (("web", State.STARTED), ("db", State.STOPPED)),
            1795348080,
            4711,
            hostid=0x650A0100,
            port="5010",
            address="239.131.50.10",
        )
    )


def ready(machine):
    """The machine once its hostid was found."""
    machine.start()
    wait_for(lambda: machine.hostid, "the machine's number")
    return machine


def test_openha_disk_packet_sets_its_up_flag_once_node_has_a_service():
    order = []
    made = OpenHaWriter(DIO, host(), lambda: tuple(order))
    first = decode(made.packet(beat_of()))
    assert (first.up, first.port, first.address) == (0, "", "")
    order.append("web")
    assert decode(made.packet(beat_of(web=State.STARTED))).up == 1
    order.clear()
    assert decode(made.packet(beat_of())).up == 1
    assert decode(writer(order=()).packet(beat_of())).up == 1


def test_services_beyond_packet_capacity_are_cut_off():
    order = tuple(f"svc{n:03d}" for n in range(130))
    services = decode(writer(order=order).packet(beat_of())).services
    assert [name for name, _ in services] == list(order[:128])


def test_every_native_heartbeat_is_appended_to_an_openha_packet():
    beat = make_beat(services=120)
    datagrams = sealer().seal(beat, True, LIMIT)
    assert len(datagrams) > 1
    for datagram in datagrams:
        assert isinstance(decode(datagram[:PACKET_BYTES]), OpenHaPacket)
        assert len(datagram) <= PACKET_BYTES + NATIVE_MAX_BYTES
    read = reader()
    results = [result for datagram in datagrams for result in read.read(datagram)]
    assert results[-1] == beat
    assert all(isinstance(result, (Beat, PartialTable)) for result in results)


def test_combined_datagram_needs_no_extra_ip_fragment():
    """Seven fragments of 1,480 bytes hold the structure, the longest native beat, and UDP's header."""
    assert 6 * 1480 < PACKET_BYTES + 8 < PACKET_BYTES + NATIVE_MAX_BYTES + 8 <= 7 * 1480


# --- what is taken --------------------------------------------------------------------------

STRUCTURE = OpenHaPacket(NODES[0], (("web", State.STARTED), ("strange", State.STOPPED)), 1795348080, 111)
CLAIM = OpenHaBeatReceived(LINK.id, NODES[0], STRUCTURE.services, 1795348080, 111)


@pytest.mark.parametrize("opener", [True, False])
def test_packet_from_expected_node_is_decoded_as_openha_heartbeat(opener):
    assert reader(opener).read(encode(STRUCTURE)) == (CLAIM,)
    shouted = OpenHaPacket(NODES[0].upper(), STRUCTURE.services, 1795348080, 111)
    assert reader(opener).read(encode(shouted)) == (CLAIM,)


def test_native_heartbeat_is_preferred_to_openha_packet_in_same_datagram():
    beat = make_beat()
    [datagram] = sealer().seal(beat, False, LIMIT)
    assert reader().read(datagram) == (beat,)
    assert NativeReader(Opener(KEYRING, LINK, {}, NODES[1])).read(datagram) == (beat,)


def test_openha_packet_is_reported_under_native_protocol():
    native = NativeReader(Opener(KEYRING, LINK, {}, NODES[1]))
    [result] = native.read(encode(OpenHaPacket(LINK.node, (), 1, 1)))
    assert result.reason is RejectReason.OPENHA
    assert "runs the C program" in result.text
    [result] = native.read(encode(OpenHaPacket("deb3", (), 1, 1)))
    assert result.reason is RejectReason.BAD_MAGIC, "another cluster's, on the same address"


def test_bare_native_heartbeat_is_read_only_if_protocol_allows_it():
    [datagram] = Sealer(KEYRING, NODES[0], LINK.id).seal(make_beat(), False, LIMIT)
    assert reader().read(datagram) == (make_beat(),)
    assert reader(opener=False).read(datagram)[0].reason is RejectReason.TOO_SHORT


def test_node_with_wrong_key_is_still_heard_through_its_openha_packet():
    other = Keyring(KEYRING.cluster_id, (ClusterKey(1, b"f" * 32),))
    [datagram] = sealer(keyring=other).seal(beat_of(web=State.STARTED), False, LIMIT)
    rejected, claim = reader().read(datagram)
    assert rejected.reason is RejectReason.NOT_AUTHENTIC
    assert isinstance(claim, OpenHaBeatReceived)


def test_openha_packet_in_same_datagram_as_replayed_heartbeat_is_also_rejected():
    [datagram] = sealer().seal(make_beat(), False, LIMIT)
    read = reader()
    read.read(datagram)
    [result] = read.read(datagram)
    assert result.reason is RejectReason.REPLAYED


def test_openha_packet_with_trailing_junk_is_refused_as_too_long():
    for opener in (True, False):
        [result] = reader(opener).read(encode(STRUCTURE) + b"more")
        assert isinstance(result, Rejected)
        assert result.reason is RejectReason.TOO_LONG


# --- the machine ------------------------------------------------------------------------------


def test_openha_packet_carries_node_name_and_wall_clock_time():
    machine = this_host("node-of-a-test")
    assert machine.name == "node-of-a-test"
    assert machine.hostid == 0
    assert machine.find_hostid() == int(subprocess.check_output(["hostid"]), 16)
    assert machine.elapsed() > 1_700_000_000
