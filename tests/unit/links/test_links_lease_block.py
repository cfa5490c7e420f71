"""A slot's lease block survives a round trip, and no altered block is accepted."""

import itertools
from dataclasses import fields, replace

import pytest

from opensvc_hb.core.model.messages import SERVICE_TAGS, LeaseBlock
from opensvc_hb.links.wire.head import encode_head
from opensvc_hb.links.wire.keyring import ClusterKey, Keyring
from opensvc_hb.links.wire.lease_block import (
    WRITER_FIELDS,
    LeaseSeal,
    NoLease,
    UnverifiedLease,
    parse_unverified,
)
from opensvc_hb.links.wire.slot_format import BLOCK_BYTES
from tests.links_builders import KEYRING, NODES, make_beat, make_lease, make_link, make_seal

LINK = make_link()
SEAL = make_seal(LINK)
DATAGRAM = b"the datagram of the same write"
NEXT_KEY = ClusterKey(2, b"n" * 32)


@pytest.mark.parametrize("claims", ["", NODES[1], "n" * 127])
def test_lease_block_survives_encode_and_decode(claims):
    block = make_lease(5, write_count=2**64 - 1, longest_timeout_s=0.3, claimed_node=claims, run_time_s=10**9)
    data = SEAL.encode(block, DATAGRAM)
    assert len(data) == BLOCK_BYTES
    assert SEAL.decode(data, DATAGRAM) == block
    assert parse_unverified(data) == UnverifiedLease(
        1, KEYRING.cluster_tag, int.from_bytes(data[20:24], "big"), block
    )


def test_lease_block_has_room_for_all_other_nodes_as_dead_next_to_the_longest_names():
    name = "n" * 127
    tags = frozenset(range(2**16 - 63, 2**16))
    block = make_lease(5, node=name, claimed_node=name, dead_node_tags=tags)
    block = replace(block, maintenance_tags=frozenset({0, 9, SERVICE_TAGS - 1}))
    seal = make_seal(LINK, node=name)
    assert seal.decode(seal.encode(block, DATAGRAM), DATAGRAM) == block


def test_only_the_incarnation_and_the_link_change_the_mark_by_which_the_guardian_knows_its_daemon():
    """A crash notice has other flags than the last heartbeat, and must still replace it."""

    def mark(seal=SEAL, **changes):
        return seal.encode(make_lease(**changes), DATAGRAM)[WRITER_FIELDS]

    flags = {field.name: True for field in fields(LeaseBlock) if field.type is bool}
    assert "replicas_in_step" in flags
    assert mark(sequence=9, longest_timeout_s=20.0, claimed_node=NODES[1], **flags) == mark()
    assert mark(make_seal(LINK, Keyring(b"c" * 16, (NEXT_KEY,)))) == mark()
    assert mark(incarnation=8) != mark()
    assert mark(make_seal(make_link(port=1))) != mark()


def test_every_flipped_bit_of_a_lease_block_is_refused():
    data = SEAL.encode(make_lease(5, claimed_node=NODES[1]), DATAGRAM)
    for bit in range(BLOCK_BYTES * 8):
        changed = bytearray(data)
        changed[bit // 8] ^= 1 << bit % 8
        refused = SEAL.decode(bytes(changed), DATAGRAM)
        assert isinstance(refused, NoLease), bit
        assert "\n" not in refused.reason


def test_each_reason_for_refusing_lease_block_has_own_message():
    block = make_lease(5)
    good = SEAL.encode(block, DATAGRAM)
    foreign = Keyring(b"x" * 16, KEYRING.keys)
    other_key = Keyring(KEYRING.cluster_id, (ClusterKey(9, b"k" * 32),))
    forged_key = Keyring(KEYRING.cluster_id, (ClusterKey(1, b"f" * 32),))
    stranger = make_seal(LINK, node="deb3\n").encode(make_lease(5, node="deb3\n"), DATAGRAM)
    by_foreign, by_other, by_forger = (
        make_seal(LINK, keyring).encode(block, DATAGRAM) for keyring in (foreign, other_key, forged_key)
    )
    cases = {
        bytes(BLOCK_BYTES): "written by a version without lease",
        b"": "foreign content where its lease should be",
        b"LABELONE".ljust(BLOCK_BYTES, b"\0"): "foreign content where its lease should be",
        good[:-1]: "foreign content where its lease should be",
        good[:8] + b"\2" + good[9:]: "its lease is of format version 2, 1 is known here",
        by_foreign: f"its lease is of the cluster with tag {foreign.cluster_tag.hex()}",
        stranger: "the line is deb1.opensvc.com's, its lease says 'deb3\\n'",
        by_other: "its lease is sealed with key 9, which we do not have",
        by_forger: "its lease is of another write, or not authentic",
    }
    for data, reason in cases.items():
        assert SEAL.decode(data, DATAGRAM) == NoLease(reason)
    elsewhere = make_seal(make_link(address="20")).encode(block, DATAGRAM)
    assert SEAL.decode(elsewhere, DATAGRAM).reason.startswith("its lease is of another link (tag ")


def test_lease_with_invalid_timeout_is_refused():
    for seconds in (float("inf"), float("nan"), -1.0):
        data = SEAL.encode(make_lease(5, longest_timeout_s=seconds), DATAGRAM)
        assert SEAL.decode(data, DATAGRAM) == NoLease(
            "its lease is malformed: its timeout is not a number of seconds"
        )


def test_lease_stays_valid_through_key_rotation():
    [old] = KEYRING.keys
    steps = [KEYRING] + [Keyring(KEYRING.cluster_id, ids) for ids in ((old, NEXT_KEY), (NEXT_KEY, old))]
    steps.append(Keyring(KEYRING.cluster_id, (NEXT_KEY,)))
    for before, after in itertools.pairwise(steps):
        for writer, reader in ((before, after), (after, before)):
            data = make_seal(LINK, writer).encode(make_lease(5), DATAGRAM)
            assert make_seal(LINK, reader).decode(data, DATAGRAM) == make_lease(5)


def test_lease_signature_is_bound_to_link_and_cluster():
    block = make_lease(5)
    seals = {
        LeaseSeal(keyring, NODES[0], tag).encode(block, DATAGRAM)[-16:]
        for keyring in (KEYRING, Keyring(b"x" * 16, KEYRING.keys))
        for tag in (1, 2)
    }
    assert len(seals) == 4


def test_flags_that_release_0_9_needs_are_always_sent():
    assert SEAL.encode(make_lease(5), DATAGRAM)[9] == 0b111
    head = encode_head(make_beat(acks=()))
    assert head[32] == 0x02
    assert head[-12:] == bytes([0, 0, 0, 0x04]) + bytes(8)
