"""A node's document travels with its heartbeats, and an older release ignores it."""

import pickle
import random
import subprocess
import sys
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.messages import Beat
from opensvc_hb.links.wire.codec import DATAGRAM_MAX_BYTES, Opener, Rejected, Sealer
from opensvc_hb.links.wire.documents import COMPRESSED_MAX_BYTES, JOURNAL_TOPIC, REPEAT_BEATS, Documents
from opensvc_hb.links.wire.keyring import render
from tests.links_builders import KEYRING, NODES, make_beat, make_link

LINK = make_link()
DOCUMENT = {"text": random.Random(1).randbytes(30_000).hex()}


@pytest.fixture
def sent():
    """The documents of the sending node."""
    documents = Documents()
    assert documents.publish(DOCUMENT)
    return documents


def beats(documents, count, with_table=False, most=16):
    """The datagrams of each of some heartbeats."""
    sealer = Sealer(KEYRING, NODES[0], LINK.id, documents=[documents])
    return (sealer.seal(make_beat(at, services=3), with_table, most=most) for at in range(1, count + 1))


@pytest.mark.parametrize(("with_table", "most"), [(False, 16), (True, 16), (False, 1)])
def test_multi_fragment_document_for_peer_arrives_despite_packet_loss(sent, with_table, most):
    received = Documents()
    opener = Opener(KEYRING, LINK, {}, NODES[1], documents=[received])
    for at, datagrams in enumerate(beats(sent, 80, with_table, most)):
        assert max(map(len, datagrams)) <= DATAGRAM_MAX_BYTES
        results = [opener.open(each) for each in datagrams if at != 1]
        assert not any(isinstance(each, Rejected) for each in results)
        assert at == 1 or isinstance(results[0], Beat)
        assert at == 1 or not with_table or results[-1].table is not None
    assert received.received() == {NODES[0]: (7, DOCUMENT)}


def test_changed_service_states_are_sent_before_bulk_document_which_is_repeated_rarely(sent):
    counts = [len(each) for each in beats(sent, REPEAT_BEATS + 8, with_table=True)]
    assert counts[0] == 1
    assert min(counts[1:5]) > 1
    assert set(counts[8:REPEAT_BEATS]) == {1}
    assert max(counts[REPEAT_BEATS:]) > 1


def test_document_arriving_late_on_slow_link_does_not_replace_newer_version(sent):
    received, old = Documents(), list(beats(sent, 8))
    sent.publish("new")
    for datagrams in (list(beats(sent, 3)), old):
        opener = Opener(KEYRING, LINK, {}, NODES[1], documents=[received])
        assert all(opener.open(each) for some in datagrams for each in some)
    assert received.received() == {NODES[0]: (7, "new")}


def test_document_is_delivered_only_to_subscriber_of_its_topic(sent):
    journal, received = Documents(topic=JOURNAL_TOPIC), [Documents(), Documents(topic=JOURNAL_TOPIC)]
    journal.publish("lines")
    sealer = Sealer(KEYRING, NODES[0], LINK.id, documents=[sent, journal])
    opener = Opener(KEYRING, LINK, {}, NODES[1], documents=received)
    assert all(opener.open(each) for at in range(1, 9) for each in sealer.seal(make_beat(at), False))
    assert [topic.received()[NODES[0]][1] for topic in received] == [DOCUMENT, "lines"]


def test_oversized_document_is_not_published(sent):
    before = sent.own
    assert not sent.publish(random.Random(2).randbytes(COMPRESSED_MAX_BYTES).hex())
    assert sent.own == before


OLDER = """
import pickle, sys
from opensvc_hb.links import keyring
from opensvc_hb.links.codec_native import Opener
key_text, link, datagrams = pickle.load(sys.stdin.buffer)
opener = Opener(keyring.parse(key_text, "key"), link, {}, "other")
for result in map(opener.open, datagrams):
    print(type(result).__name__, bool(getattr(result, "table", None)))
"""


@pytest.mark.slow
def test_older_release_ignores_document_fragments_and_still_gets_service_states(sent, released_source):
    datagrams = [each for some in beats(sent, 8, with_table=True) for each in some]
    given = pickle.dumps((render(KEYRING), SimpleNamespace(id=LINK.id, node=LINK.node), datagrams))
    argv = [sys.executable, "-B", "-E", "-c", OLDER]  # -E: no variable may hide the working directory
    done = subprocess.run(argv, input=given, cwd=released_source, capture_output=True, check=True, timeout=60)
    lines = done.stdout.decode().splitlines()
    assert set(lines) == {"Beat True", "Beat False", "PieceKept False"}
    assert lines.count("Beat True") == 8
