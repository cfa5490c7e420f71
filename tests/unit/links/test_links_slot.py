"""The disk slot: its size and layout, and how its content is classified."""

import pytest

from opensvc_hb.links.wire.codec import Sealer
from opensvc_hb.links.wire.slot_format import (
    BLOCK_BYTES,
    DATA_BLOCK_INDEX,
    LEASE_BLOCK_INDEX,
    SLOT_BYTES,
    SLOT_DATA_BYTES,
    SlotBeat,
    SlotProblem,
    decode_slot,
    encode_slot,
)
from tests.links_builders import KEYRING, make_beat, make_link

TAG = KEYRING.cluster_tag
LEASE = b"lease block".ljust(BLOCK_BYTES, b"\0")


@pytest.mark.parametrize("length", [0, 1, 300, SLOT_DATA_BYTES])
def test_disk_heartbeat_slot_survives_encode_and_decode(length):
    slot = encode_slot(b"d" * length, TAG, LEASE)
    assert len(slot) == SLOT_BYTES == 5120
    assert decode_slot(slot, TAG) == SlotBeat(b"d" * length, TAG, LEASE)
    assert decode_slot(slot, None) == SlotBeat(b"d" * length, TAG, LEASE)


def test_blank_disk_foreign_data_and_heartbeat_of_other_cluster_are_distinguished():
    assert decode_slot(bytes(SLOT_BYTES), TAG) is SlotProblem.NEVER_WRITTEN
    assert decode_slot(b"\x7fELF".ljust(SLOT_BYTES, b"\0"), TAG) is SlotProblem.FOREIGN_CONTENT
    assert decode_slot(bytes(SLOT_BYTES - 1) + b"x", TAG) is SlotProblem.FOREIGN_CONTENT
    assert decode_slot(b"", TAG) is SlotProblem.FOREIGN_CONTENT
    assert decode_slot(encode_slot(b"d", b"another!", LEASE), TAG) is SlotProblem.OTHER_CLUSTER


@pytest.mark.parametrize("blocks_new", range(1, 10))
def test_partly_written_heartbeat_disk_slot_is_detected_as_torn(blocks_new):
    old, new = encode_slot(b"old" * 1300, TAG, LEASE), encode_slot(b"new" * 1300, TAG, LEASE)
    cut = blocks_new * BLOCK_BYTES
    mixed = new[:cut] + old[cut:]
    assert decode_slot(mixed, TAG) in (SlotProblem.TORN_WRITE, SlotBeat(b"new" * 1300, TAG, LEASE))
    assert (decode_slot(mixed, TAG) is SlotProblem.TORN_WRITE) == (mixed != new)
    first_write = new[:cut] + bytes(SLOT_BYTES - cut)
    assert decode_slot(first_write, TAG) in (SlotProblem.TORN_WRITE, SlotBeat(b"new" * 1300, TAG, LEASE))


@pytest.mark.parametrize("lease", [bytes(BLOCK_BYTES), b"L" * BLOCK_BYTES])
def test_disk_slot_decodes_as_heartbeat_whatever_its_lease_block_holds(lease):
    slot = encode_slot(b"beat", TAG, LEASE)
    start, end = LEASE_BLOCK_INDEX * BLOCK_BYTES, DATA_BLOCK_INDEX * BLOCK_BYTES
    assert slot[start:end] == LEASE
    assert decode_slot(slot[:start] + lease + slot[end:], TAG) == SlotBeat(b"beat", TAG, lease)


def test_states_of_thousand_services_need_only_few_disk_writes():
    link = make_link()
    datagrams = Sealer(KEYRING, link.node, link.id).seal(make_beat(services=1000), True, SLOT_DATA_BYTES)
    assert 2 <= len(datagrams) <= 3


def test_disk_heartbeat_in_another_format_version_is_reported():
    slot = bytearray(encode_slot(b"beat", TAG, LEASE))
    slot[8] = 2
    assert decode_slot(bytes(slot), TAG) is SlotProblem.VERSION
