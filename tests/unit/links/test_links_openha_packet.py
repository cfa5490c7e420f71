"""OpenHA's packet byte for byte: every capture decodes as listed, and encodes to the same bytes."""

import hashlib
import json
import struct
from dataclasses import replace
from pathlib import Path

import pytest

from opensvc_hb.core.model.states import State
from opensvc_hb.links.openha.packet import (
    PACKET_BYTES,
    SLOT_BYTES,
    OpenHaPacket,
    decode,
    encode,
    encode_slot,
    is_never_written,
)
from opensvc_hb.links.wire.codec import RejectReason

CAPTURES = Path(__file__).parents[2] / "data/openha/captures"
EXPECTED = json.loads((CAPTURES / "expected.json").read_text())

PORT_TAIL = 140
"""The last byte of the port: C leaves it as it was where the port has fewer than four digits."""

PLAIN = OpenHaPacket("n1", (("web", State.STARTED), ("db", State.STOPPED)), 1795348080, 111, port="5010")


def captured(name):
    """A capture, and the structure in it."""
    data = (CAPTURES / name).read_bytes()
    return data, data[:PACKET_BYTES]


def test_every_captured_packet_has_expected_values_and_checksum():
    names = {path.name for path in CAPTURES.glob("*.bin")} - {"dio-disk-first-64-blocks.bin"}
    assert names == set(EXPECTED)
    for name, says in EXPECTED.items():
        assert hashlib.sha256(captured(name)[0]).hexdigest() == says["sha256"]


@pytest.mark.parametrize("name", sorted(EXPECTED))
def test_captured_packet_decodes_to_expected_fields(name):
    says = EXPECTED[name]
    found = decode(captured(name)[1])
    assert isinstance(found, OpenHaPacket)
    assert (found.node, found.up, found.pid) == (says["node"], says["up"], says["pid"])
    assert (found.hostid, found.elapsed) == (says["hostid"], says["elapsed"])
    assert (found.address, found.port) == (says["address"], "" if says["port"] is None else str(says["port"]))
    assert {service: state.name for service, state in found.services} == says["services"]


@pytest.mark.parametrize("name", sorted(EXPECTED))
def test_decoded_capture_encodes_to_same_bytes(name):
    data, structure = captured(name)
    again = encode(decode(structure))
    differing = [at for at in range(PACKET_BYTES) if again[at] != structure[at]]
    assert differing == ([PORT_TAIL] if "port3digits" in name else [])
    if len(data) == SLOT_BYTES:
        assert len(encode_slot(again)) == SLOT_BYTES
        assert encode_slot(again)[PACKET_BYTES:] == bytes(SLOT_BYTES - PACKET_BYTES)


def test_heartbeats_of_both_nodes_are_decoded_from_captured_openha_disk():
    data = (CAPTURES / "dio-disk-first-64-blocks.bin").read_bytes()
    nodes = [decode(data[at * 512 : at * 512 + PACKET_BYTES]).node for at in (0, 40)]
    assert nodes == ["deb1.opensvc.com", "deb2.opensvc.com"]
    assert is_never_written(data[20 * 512 :][:PACKET_BYTES])
    assert not is_never_written(data)


def test_packet_timestamp_wraps_at_32_bits():
    assert decode(encode(replace(PLAIN, elapsed=(1 << 32) + 5))).elapsed == 5


def put(data, at, new):
    """Bytes with others in their place."""
    return data[:at] + new + data[at + len(new) :]


GOOD = encode(PLAIN)


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", RejectReason.TOO_SHORT),
        (GOOD[:-1], RejectReason.TOO_SHORT),
        (GOOD + b"\0", RejectReason.TOO_LONG),
        (b"A" * PACKET_BYTES, RejectReason.UNTERMINATED),
        (put(GOOD, 0, b"n" * 128), RejectReason.UNTERMINATED),
        (put(GOOD, 156, b"s" * 64), RejectReason.UNTERMINATED),
        (put(GOOD, 0, b"\0"), RejectReason.MALFORMED),
        (put(GOOD, 0, b"\xff\xfe"), RejectReason.MALFORMED),
        (put(GOOD, 156, b"\x1b[2J"), RejectReason.MALFORMED),
        (put(GOOD, 156, b"a b"), RejectReason.MALFORMED),
        (bytes(PACKET_BYTES), RejectReason.MALFORMED),
        (put(GOOD, 8348, struct.pack("<i", 10)), RejectReason.STATE),
        (put(GOOD, 8348, struct.pack("<i", -1)), RejectReason.STATE),
        (put(GOOD, 8348 + 4, struct.pack("<i", 1_000_000)), RejectReason.STATE),
    ],
)
def test_malformed_packet_is_refused_even_though_openha_would_accept_it(data, reason):
    found = decode(data)
    assert found.reason is reason
    assert "\n" not in found.text


def test_states_of_unused_service_entries_are_ignored():
    data = put(GOOD, 8348 + 2 * 4, struct.pack("<i", 4711))
    assert decode(put(data, 156 + 3 * 64, b"later\0")).services == PLAIN.services
