"""The native codec: what is accepted, what is refused and why, and how large beats are."""

import copy
from dataclasses import replace

import pytest

from opensvc_hb.core.model.messages import Ack, Beat, LinkAck
from opensvc_hb.links.wire.codec import (
    DATAGRAM_MAX_BYTES,
    NONCE_HASH_BITS,
    BeatTooLargeError,
    ClearHeader,
    Opener,
    PartialTable,
    Rejected,
    RejectReason,
    Sealer,
    open_captured,
    read_clear_header,
)
from opensvc_hb.links.wire.keyring import ClusterKey, Keyring, accepted_key_ids, rotate
from opensvc_hb.links.wire.table import TableDecoder, TableEncoder
from tests.links_builders import KEYRING, NODES, make_beat, make_link, make_table

LINK = make_link()


def make_sealer(keyring=KEYRING, sender=NODES[0], link=LINK, session=None):
    """A sealer of deb1's link."""
    return Sealer(keyring, sender, link.id, session)


def make_opener(keyring=KEYRING, link=LINK, floors=None, node=NODES[1]):
    """What deb2 opens deb1's link with."""
    return Opener(keyring, link, floors or {}, node)


def seal_one(beat, **changes):
    """The only datagram of a steady beat."""
    [datagram] = make_sealer(**changes).seal(beat, with_table=False)
    return datagram


def test_heartbeat_without_state_changes_stays_under_300_bytes(record_property):
    datagram = seal_one(make_beat(services=1000))
    record_property("steady_bytes", len(datagram))
    assert len(datagram) < 300
    assert make_opener().open(datagram) == replace(make_beat(services=1000), table=None)


@pytest.mark.parametrize("times", [(0, 0, 0), (0, 1_766_000_000, 0), (1_766_000_000, 1, 1)])
def test_heartbeat_carries_modification_times_of_service_files(times):
    table = tuple(replace(entry, file_mtime=at) for entry, at in zip(make_table(3), times))
    assert TableDecoder().decode(TableEncoder().encode(table)) == (table, ())


@pytest.mark.parametrize(("services", "datagrams_max"), [(2, 1), (99, 1), (1000, 9)])
def test_states_of_thousand_services_fit_in_few_datagrams(record_property, services, datagrams_max):
    beat = make_beat(services=services)
    datagrams = make_sealer().seal(beat, with_table=True)
    record_property("datagram_bytes", [len(datagram) for datagram in datagrams])
    assert len(datagrams) <= datagrams_max
    assert max(map(len, datagrams)) <= DATAGRAM_MAX_BYTES
    opener = make_opener()
    assert [opener.open(datagram) for datagram in datagrams][-1] == beat


def test_first_fragment_counts_as_heartbeat_and_last_one_completes_service_states():
    beat = make_beat(services=1000)
    opener = make_opener()
    datagrams = make_sealer().seal(beat, with_table=True)
    opened = [opener.open(datagram) for datagram in datagrams]
    assert opened[0] == replace(beat, table=None)
    assert all(isinstance(piece, PartialTable) for piece in opened[1:-1])
    assert opened[-1] == beat
    again = opener.open(datagrams[0])
    assert isinstance(again, Rejected)
    assert again.reason is RejectReason.REPLAYED


def test_lost_fragment_loses_service_states_but_not_heartbeat():
    sealer, opener = make_sealer(), make_opener()
    first = make_beat(sequence=1, services=1000)
    datagrams = sealer.seal(first, with_table=True)
    opened = [opener.open(datagram) for datagram in datagrams[1:]]
    assert opened[0] == replace(first, table=None)
    second = make_beat(sequence=2, services=1000)
    opened = [opener.open(datagram) for datagram in sealer.seal(second, with_table=True)]
    # The piece that was lost is all that was missing: the table is there with its return.
    assert opened[0] == second
    assert isinstance(opened[1], Rejected)


def test_fragments_of_two_versions_of_service_states_are_never_mixed():
    sealer, opener = make_sealer(), make_opener()
    old = make_beat(sequence=1, services=1000)
    opener.open(sealer.seal(old, with_table=True)[0])
    new = make_beat(sequence=2, services=999)
    opened = [opener.open(datagram) for datagram in sealer.seal(new, with_table=True)]
    assert opened[0] == replace(new, table=None)
    assert opened[-1] == new


def test_empty_service_list_is_distinguished_from_omitted_service_list():
    beat = replace(make_beat(), table=())
    [datagram] = make_sealer().seal(beat, with_table=True)
    assert make_opener().open(datagram) == beat


def test_replayed_or_late_heartbeat_is_refused():
    sealer, opener = make_sealer(), make_opener()
    early, late = (sealer.seal(make_beat(sequence=n), with_table=False)[0] for n in (1, 2))
    assert isinstance(opener.open(late), Beat)
    for replayed in (late, early):
        rejected = opener.open(replayed)
        assert rejected.reason is RejectReason.REPLAYED
    assert rejected.text == "incarnation 7 sequence 1 is not above 7 sequence 2"
    next_life = make_beat(sequence=1, incarnation=8)
    assert isinstance(opener.open(seal_one(next_life)), Beat)
    assert (
        opener.open(sealer.seal(make_beat(sequence=3), with_table=False)[0]).reason is RejectReason.REPLAYED
    )


def test_heartbeat_with_incarnation_number_below_last_accepted_one_is_refused():
    opener = make_opener(floors={NODES[0]: 8})
    rejected = opener.open(seal_one(make_beat(incarnation=7)))
    assert rejected == Rejected(
        RejectReason.REPLAYED, "incarnation 7, while 8 was accepted before this daemon"
    )
    assert isinstance(opener.open(seal_one(make_beat(incarnation=8))), Beat)


def test_each_rejection_reason_is_counted_separately():
    good = seal_one(make_beat())
    foreign = Keyring(b"x" * 16, KEYRING.keys)
    other_key = Keyring(KEYRING.cluster_id, (ClusterKey(9, b"k" * 32),))
    forged_key = Keyring(KEYRING.cluster_id, (ClusterKey(1, b"f" * 32),))
    cases = {
        b"": RejectReason.TOO_SHORT,
        good[:50]: RejectReason.TOO_SHORT,
        bytes(9384): RejectReason.BAD_MAGIC,
        good[:4] + b"\x02" + good[5:]: RejectReason.VERSION,
        seal_one(make_beat(), keyring=foreign): RejectReason.FOREIGN_CLUSTER,
        seal_one(make_beat(), link=make_link(port=5011)): RejectReason.OTHER_LINK,
        seal_one(make_beat(), keyring=other_key): RejectReason.UNKNOWN_KEY,
        seal_one(make_beat(), keyring=forged_key): RejectReason.NOT_AUTHENTIC,
        seal_one(make_beat(sender=NODES[1]), sender=NODES[1]): RejectReason.OWN_BEAT,
        seal_one(make_beat(sender="deb3\n"), sender="deb3\n"): RejectReason.WRONG_SENDER,
        good[:-1]: RejectReason.NOT_AUTHENTIC,
        good + b"\0": RejectReason.NOT_AUTHENTIC,
        good[:-1] + bytes([good[-1] ^ 1]): RejectReason.NOT_AUTHENTIC,
    }
    opener = make_opener()
    for data, reason in cases.items():
        rejected = opener.open(data)
        assert rejected.reason is reason, data
        assert "\n" not in rejected.text
    wrong = opener.open(seal_one(make_beat(sender="deb3\n"), sender="deb3\n"))
    assert wrong.text == "the line is deb1.opensvc.com's, the heartbeat says 'deb3\\n'"
    assert isinstance(opener.open(good), Beat)


def test_changing_any_byte_of_datagram_fails_authentication():
    good = seal_one(make_beat())
    opener = make_opener()
    for position in range(len(good)):
        changed = bytearray(good)
        changed[position] ^= 0x01
        assert isinstance(opener.open(bytes(changed)), Rejected), position
    assert isinstance(opener.open(good), Beat)


def test_two_senders_never_share_a_nonce():
    one, other = (seal_one(make_beat()) for _ in range(2))
    headers = [read_clear_header(datagram) for datagram in (one, other)]
    assert headers[0].session != headers[1].session
    assert one[len(one) // 2 :] != other[len(other) // 2 :]
    sealer = make_sealer()
    counters = [
        read_clear_header(datagram).counter >> NONCE_HASH_BITS
        for sequence in (1, 2)
        for datagram in sealer.seal(make_beat(sequence=sequence, services=1000), with_table=True)
    ]
    assert counters == list(range(1, len(counters) + 1))


def test_node_restored_from_snapshot_never_reuses_nonce_for_different_content():
    """A snapshot restores the session and the counter, so the nonce must also depend on the content."""
    snapshot = make_sealer()
    sealed = [copy.copy(snapshot).seal(make_beat(sequence=7, left=left), False)[0] for left in (False, True)]
    headers = [read_clear_header(datagram) for datagram in sealed]
    assert headers[0].session == headers[1].session
    assert headers[0].counter >> NONCE_HASH_BITS == headers[1].counter >> NONCE_HASH_BITS
    assert headers[0].counter != headers[1].counter


def test_heartbeat_lists_fingerprints_of_keys_its_node_accepts():
    ring = rotate(KEYRING)
    beat = make_opener().open(seal_one(make_beat(), keyring=ring))
    assert accepted_key_ids(beat.key_fingerprints, ring.fingerprints) == ring.key_ids
    assert accepted_key_ids(beat.key_fingerprints, rotate(KEYRING).fingerprints) == KEYRING.key_ids, (
        "another second key"
    )
    assert accepted_key_ids(b"", ring.fingerprints) is None
    assert beat == make_beat()


def test_unencrypted_header_can_be_read_without_key():
    header = read_clear_header(seal_one(make_beat(), session=b"s" * 16))
    tags = (KEYRING.cluster_tag, header.link_tag)
    assert header == ClearHeader(1, *tags, b"s" * 16, header.counter, NODES[0])
    assert read_clear_header(b"OSHB").reason is RejectReason.TOO_SHORT
    assert read_clear_header(bytes(9384)).reason is RejectReason.BAD_MAGIC


def test_captured_datagram_is_decrypted_with_only_the_cluster_key():
    beat = make_beat(services=3)
    [datagram] = make_sealer().seal(beat, with_table=True)
    assert open_captured(datagram, KEYRING) == beat
    assert open_captured(datagram, KEYRING) == beat
    pieces = make_sealer().seal(make_beat(services=1000), with_table=True)
    assert {open_captured(piece, KEYRING) for piece in pieces} == {
        replace(make_beat(services=1000), table=None)
    }
    assert open_captured(seal_one(beat), KEYRING) == replace(beat, table=None)


def test_undecryptable_capture_is_refused_with_reason():
    datagram = seal_one(make_beat())
    cases = [
        (b"OSHB", KEYRING, RejectReason.TOO_SHORT),
        (datagram, Keyring(b"x" * 16, KEYRING.keys), RejectReason.FOREIGN_CLUSTER),
        (datagram, Keyring(KEYRING.cluster_id, (ClusterKey(9, b"k" * 32),)), RejectReason.UNKNOWN_KEY),
        (datagram[:-1], KEYRING, RejectReason.NOT_AUTHENTIC),
    ]
    for data, keyring, reason in cases:
        assert open_captured(data, keyring).reason is reason


def test_peer_is_still_heard_after_many_restarts():
    opener = make_opener()
    for incarnation in range(1, 100):
        assert isinstance(opener.open(seal_one(make_beat(incarnation=incarnation))), Beat)


def crowd(nodes, letters, paths, sequence=1, services=0):
    """A beat of the first of many nodes with long names."""
    names = [f"n{number:02d}".ljust(letters, "x") for number in range(nodes)]
    links = tuple(LinkAck(path, sequence) for path in range(paths))
    hearings = tuple(Ack(name, 1 << 60, sequence, b"d" * 8, links) for name in names[1:])
    return replace(make_beat(sequence=sequence, services=services), acks=hearings, macs=b"c" * 18)


@pytest.mark.parametrize("services", [0, 1000])
@pytest.mark.parametrize(("letters", "paths"), [(3, 2), (24, 3), (24, 5), (63, 3)])
def test_acks_for_sixteen_long_node_names_fit_in_three_heartbeats(letters, paths, services):
    tables = TableEncoder()
    ends = [(Sealer(KEYRING, NODES[0], LINK.id, None, tables), make_opener()) for _link in range(2)]
    named = []
    for sequence in range(1, 12):
        beat = crowd(16, letters, paths, sequence, services)
        both = [sealer.seal(beat, with_table=services > 0) for sealer, _opener in ends]
        assert max(map(len, both[0])) <= DATAGRAM_MAX_BYTES
        assert len(both[0]) <= 40
        first, other = [opener.open(datagrams[0]) for (_sealer, opener), datagrams in zip(ends, both)]
        assert first == other
        assert set(first.acks) <= set(beat.acks)
        named.append({hearing.node for hearing in first.acks})
    row = 4 if services else 3
    assert all(len(set().union(*named[at : at + row])) == 15 for at in range(len(named) - row))


def test_new_ack_for_peer_is_sent_first():
    sealer, opener = make_sealer(), make_opener()
    for sequence in range(1, 4):
        opener.open(sealer.seal(crowd(24, 24, 3, sequence), with_table=False)[0])
    beat = crowd(24, 24, 3, 4)
    for place in (0, 11, 22):
        changed = [*beat.acks]
        changed[place] = replace(changed[place], table_digest=b"new" + bytes([place]))
        beat = replace(beat, acks=tuple(changed), sequence=beat.sequence + 1)
        opened = opener.open(sealer.seal(beat, with_table=False)[0])
        assert changed[place] in opened.acks


def test_oversized_heartbeat_raises_error():
    with pytest.raises(BeatTooLargeError, match="of 1 peers has no room in a heartbeat"):
        make_sealer().seal(crowd(2, 3, 200), with_table=False)
    with pytest.raises(BeatTooLargeError, match="has no room"):
        make_sealer().seal(crowd(2, 3, 200, services=3), with_table=True)
