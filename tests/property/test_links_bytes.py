"""Heartbeats survive encoding and decoding, and no input raises an unexpected exception."""

import contextlib
import zlib
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from opensvc_hb.core.model.messages import (
    FILE_DIGEST_CHARS,
    Ack,
    Beat,
    Entry,
    FenceTurn,
    LeaseBlock,
    LinkAck,
    table_digest,
)
from opensvc_hb.core.model.states import State
from opensvc_hb.core.model.target import TargetOrder, TargetState
from opensvc_hb.links.wire import head as wire_head
from opensvc_hb.links.wire import table as wire_table
from opensvc_hb.links.wire.codec import Opener, PartialTable, Rejected, RejectReason, Sealer, open_captured
from opensvc_hb.links.wire.lease_block import NoLease, parse_unverified
from opensvc_hb.links.wire.slot_format import (
    BLOCK_BYTES,
    SLOT_BYTES,
    SlotBeat,
    SlotProblem,
    decode_slot,
    encode_slot,
)
from tests.links_builders import KEYRING, NODES, make_beat, make_lease, make_link, make_seal, make_table

LINK = make_link()
TAG = KEYRING.cluster_tag

numbers = st.integers(0, 2**64 - 1)
seconds = st.floats(0, 1e9)
digests = st.binary(max_size=8)
services = st.text(min_size=1, max_size=15).filter(
    lambda name: 1 <= len(name.encode("utf-8", "ignore")) <= 63
)
names = services.filter(lambda name: name.encode("utf-8", "ignore").decode() == name)
lines = st.text(max_size=70).map(lambda text: " ".join(text.encode("utf-8", "replace").decode().split()))
targets = st.builds(
    TargetOrder,
    st.sampled_from(TargetState),
    numbers,
    names.map(str.strip).filter(str.isalnum),
    lines,
    lines,
    lines,
)
entries = st.builds(
    Entry,
    names,
    st.sampled_from(State),
    numbers,
    numbers,
    numbers,
    st.booleans(),
    st.booleans(),
    st.none() | targets,
    st.just("") | st.text("azAZ09-_!", min_size=FILE_DIGEST_CHARS, max_size=FILE_DIGEST_CHARS),
    st.sampled_from(["", "", "app#1: script /srv/web does not exist", "7 ü", "\u2028" * 30]),
    start_failed=st.booleans(),
    monitor_moves=st.integers(0, 100),
    unproven_check=st.sampled_from(["", "check#1 has no result yet"]),
    check_request=st.integers(0, 100),
    check_answer=st.integers(0, 100),
    disk_question=st.integers(0, 100),
    disk_answer=st.integers(0, 100),
    refused_node=st.sampled_from(["", "n2"]),
    refused_sequence=st.integers(0, 100),
    why_refused=st.sampled_from(["", "its target is not on"]),
    followers=st.sampled_from(["", "web shop"]),
    stops_children=st.booleans(),
    has_copies=st.booleans(),
    locks_out=st.booleans(),
    after_boot=st.booleans(),
    copy_gaps=st.sampled_from(["", "n2=0 n3=86400"]),
    replica_stamps=st.sampled_from(["", "?", "A0:69f651cc,12-13 !"]),
    has_down_resource=st.booleans(),
    file_unsent_to=st.sampled_from(["", "n2 n3"]),
)
tables = st.lists(entries, max_size=30, unique_by=lambda entry: entry.service).map(
    lambda table: tuple(sorted(table, key=lambda entry: entry.service))
)
heard = st.builds(LinkAck, st.integers(0, 2**32 - 1), numbers)
hearings = st.builds(
    Ack,
    names.filter(str.strip),  # a node's: with a blank none is one
    numbers,
    numbers,
    digests,
    st.lists(heard, max_size=6).map(tuple),
    st.booleans(),
    st.booleans(),
    run_time_s=numbers,
)


@st.composite
def beats(draw):
    """Any beat of deb1."""
    table = draw(st.none() | tables)
    return Beat(
        sender=NODES[0],
        incarnation=draw(numbers),
        sequence=draw(numbers),
        table_digest=draw(digests) if table is None else table_digest(table),
        table=table,
        acks=tuple(draw(st.lists(hearings, max_size=3))),
        config_digest=draw(digests),
        longest_timeout_s=draw(seconds),
        restarting_for_s=draw(seconds),
        left=draw(st.booleans()),
        node_degraded=draw(st.booleans()),
        macs=draw(st.binary(max_size=96)),
        run_time_s=draw(numbers),
        is_restored=draw(st.booleans()),
        fence_turn=draw(st.none() | st.builds(FenceTurn, st.integers(0, 31), st.sampled_from([6.0, 66.125]))),
    )


@pytest.mark.slow
@given(beats(), st.integers(800, 4096))
def test_encrypted_heartbeat_decrypts_to_the_original(beat, limit_bytes):
    datagrams = Sealer(KEYRING, NODES[0], LINK.id).seal(beat, True, limit_bytes)
    opener = Opener(KEYRING, LINK, {}, NODES[1])
    opened = [opener.open(datagram) for datagram in datagrams]
    assert opened[-1] == beat
    assert all(len(datagram) <= limit_bytes for datagram in datagrams)
    assert all(opener.open(datagram).reason is RejectReason.REPLAYED for datagram in datagrams)


@pytest.mark.slow
@given(beats(), st.randoms(use_true_random=False))
def test_reordered_and_repeated_datagrams_deliver_service_states_exactly_once(beat, random):
    datagrams = Sealer(KEYRING, NODES[0], LINK.id).seal(beat, True, 800) * 2
    random.shuffle(datagrams)
    opener = Opener(KEYRING, LINK, {}, NODES[1])
    opened = [opener.open(datagram) for datagram in datagrams]
    assert opened.count(beat) == 1
    assert all(isinstance(one, (Beat, PartialTable, Rejected)) for one in opened)
    assert sum(isinstance(one, Beat) for one in opened) <= 2


@given(st.binary(max_size=2000))
def test_arbitrary_datagram_bytes_are_decoded_or_rejected_without_crash(data):
    opener = Opener(KEYRING, LINK, {}, NODES[1])
    [good] = Sealer(KEYRING, NODES[0], LINK.id).seal(make_beat(), with_table=False)
    for candidate in (data, good[:60] + data, good[: len(data)], data[:44] + good[44:]):
        opened = opener.open(candidate)
        assert isinstance(opened, Rejected) or candidate == good
        assert candidate == good or "\n" not in opened.text
        assert isinstance(open_captured(candidate, KEYRING), Rejected) or candidate == good


class _OpenerOfAnything(Opener):
    """An opener behind a broken seal, to try what lies behind it."""

    def _decrypt(self, datagram, header_length, key_id, session, nonce_counter):
        return datagram[header_length:]


@pytest.mark.slow
@given(st.binary(max_size=400), st.integers(0, 200), st.lists(st.tuples(numbers, numbers), max_size=3))
def test_authentic_but_malformed_datagram_is_refused(data, cut, pieces):
    opener = _OpenerOfAnything(KEYRING, LINK, {}, NODES[1])
    [good] = Sealer(KEYRING, NODES[0], LINK.id).seal(make_beat(), with_table=False)
    clear = good[: 44 + len(NODES[0])]
    head = wire_head.encode_head(make_beat())
    framed = len(head).to_bytes(2, "big") + head
    candidates = [data, framed + data, framed[: cut % len(framed)] + data]
    candidates += [
        framed + (total % 2**32).to_bytes(4, "big") + (start % 2**32).to_bytes(4, "big") + data
        for total, start in pieces
    ]
    for candidate in candidates:
        assert isinstance(opener.open(clear + candidate.ljust(60, b"\0")), (Beat, PartialTable, Rejected))


@given(st.binary(max_size=300), st.integers(0, SLOT_BYTES))
def test_any_bytes_in_disk_heartbeat_area_decode_to_heartbeat_or_error(data, position):
    assert isinstance(decode_slot(data, TAG), SlotProblem)
    good = encode_slot(b"datagram", TAG, bytes(BLOCK_BYTES))
    damaged = (good[:position] + data + good[position + len(data) :])[:SLOT_BYTES]
    decoded = decode_slot(damaged, TAG)
    assert isinstance(decoded, (SlotBeat, SlotProblem))
    if isinstance(decoded, SlotBeat):
        assert decoded.datagram == b"datagram"


nodes = st.text(max_size=60).filter(lambda name: len(name.encode("utf-8", "ignore")) <= 127)
lease_nodes = nodes.filter(lambda name: name.encode("utf-8", "ignore").decode() == name)


@pytest.mark.slow
@given(
    st.builds(
        LeaseBlock, lease_nodes.filter(bool), numbers, numbers, numbers, st.floats(0, 3600), lease_nodes
    ),
    st.binary(max_size=300),
    st.binary(max_size=300),
)
def test_lease_block_on_disk_is_valid_only_with_heartbeat_from_same_write(block, datagram, other):
    seal = make_seal(LINK, node=block.node)
    data = seal.encode(block, datagram)
    assert len(data) == BLOCK_BYTES
    assert seal.decode(data, datagram) == block
    assert parse_unverified(data).block == block
    assert other == datagram or isinstance(seal.decode(data, other), NoLease)


@given(st.binary(max_size=BLOCK_BYTES), st.integers(0, BLOCK_BYTES))
def test_any_bytes_in_lease_block_decode_to_lease_or_error(data, position):
    seal = make_seal(LINK)
    good = seal.encode(make_lease(claimed_node=NODES[1]), b"datagram")
    damaged = (good[:position] + data + good[position + len(data) :])[:BLOCK_BYTES]
    for candidate in (data, data.ljust(BLOCK_BYTES, b"\0"), damaged):
        decoded = seal.decode(candidate, b"datagram")
        assert isinstance(decoded, NoLease) or candidate == good
        assert candidate == good or "\n" not in decoded.reason
        clear = parse_unverified(candidate)
        assert not isinstance(clear, NoLease) or "\n" not in clear.reason


@given(st.binary(max_size=300))
def test_any_bytes_given_as_service_state_list_decode_or_raise_malformed_error(data):
    for candidate in (data, zlib.compress(data)):
        with contextlib.suppress(wire_head.MalformedError):
            assert isinstance(wire_table.TableDecoder().decode(candidate), tuple)


@pytest.mark.nightly
@given(st.lists(tables, max_size=6), st.randoms(use_true_random=False))
def test_cached_encoding_of_service_states_equals_uncached_encoding(given_tables, random):
    encoder, decoder = wire_table.TableEncoder(), wire_table.TableDecoder()
    last = ()
    for given_table in given_tables:
        kept = [entry for entry in last if random.random() < 0.5]
        mixed = {entry.service: entry for entry in (*given_table, *kept)}
        table = tuple(mixed[name] for name in sorted(mixed))
        data = encoder.encode(table)
        assert data == wire_table.TableEncoder().encode(table)
        assert decoder.decode(data) == (table, ())
        last = table


def test_service_state_decoder_reuses_objects_of_unchanged_services():
    encoder, decoder = wire_table.TableEncoder(), wire_table.TableDecoder()
    table = make_table(1000)
    changed = (replace(table[0], epoch=table[0].epoch + 1), *table[1:])
    first, _ = decoder.decode(encoder.encode(table))
    with pytest.raises(wire_head.MalformedError):
        decoder.decode(b"junk")
    second, _ = decoder.decode(encoder.encode(changed))
    assert second == changed
    assert [one is other for one, other in zip(first, second)] == [False] + [True] * 999
