"""Pledges and waivers on the wire and in the store."""

from dataclasses import replace

import pytest

from opensvc_hb.core.lifecycle.write_barrier import can_lose
from opensvc_hb.core.model.messages import Ack, FenceTurn, Pledge, repeat_beat
from opensvc_hb.core.model.stored_state import Stored, StoredPeer
from opensvc_hb.daemon.store.format import decode_copy, encode_copy
from opensvc_hb.links.wire.head import MalformedError, ack_size, decode_head, encode_head
from tests.links_builders import make_beat, make_lease, make_link, make_seal

PLEDGE = Pledge(70, 900)
PLAIN_ACKS = (Ack("deb2", 1, 70, b""), Ack("deb3", 1, 5, b""))
ACKS = (replace(PLAIN_ACKS[0], pledge=PLEDGE), replace(PLAIN_ACKS[1], is_waived=True))
BEAT = make_beat(acks=ACKS, has_lost_slot=True, fence_turn=FenceTurn(1, 15.0))


def test_each_peer_reads_only_its_own_pledge_and_waiver():
    assert decode_head(encode_head(BEAT), BEAT.sender) == BEAT


def test_size_of_an_acknowledgement_includes_its_notes():
    assert len(encode_head(BEAT)) - len(encode_head(replace(BEAT, acks=()))) == sum(map(ack_size, ACKS))


def test_note_without_an_acknowledgement_is_malformed():
    head = bytearray(encode_head(BEAT))
    head[-11] = len(ACKS)  # the index in the tag of the last note
    with pytest.raises(MalformedError):
        decode_head(bytes(head), BEAT.sender)


def test_lease_block_says_that_its_writer_may_rely_on_a_pledge():
    seal = make_seal(make_link())
    assert seal.decode(seal.encode(make_lease(has_lost_slot=True), b"beat"), b"beat").has_lost_slot


def test_beat_that_is_not_stored_restrains_the_peers_but_pledges_nothing():
    repeated = repeat_beat(make_beat(acks=PLAIN_ACKS), BEAT)
    assert repeated.has_lost_slot
    assert repeated.acks == (PLAIN_ACKS[0], ACKS[1])


def test_pledge_must_reach_the_disk():
    pledged = Stored(peers={"deb2": StoredPeer(pledge=PLEDGE)})
    assert decode_copy(encode_copy(pledged, 1, 4096)).stored == pledged
    assert not can_lose(Stored(), pledged)
    assert can_lose(pledged, Stored(peers={"deb2": StoredPeer()}))
