"""A node never sends what its peers must refuse, and a peer's message that cannot be read is an alarm."""

import queue
import zlib
from dataclasses import replace
from types import SimpleNamespace

import pytest

from opensvc_hb.core.model.config import LeasePolicy, LinkType, Policies
from opensvc_hb.core.model.events import (
    BeatReceived,
    BeatRefused,
    CommandGiven,
    LinkDrained,
    LinkWorks,
    SlotWritten,
)
from opensvc_hb.core.model.node_state import Liveness
from opensvc_hb.core.model.states import State, Verb
from opensvc_hb.core.queries.summarise import summary_of
from opensvc_hb.core.step import step
from opensvc_hb.daemon.alarms.alarm_input import AlarmInput
from opensvc_hb.daemon.alarms.peers import unheard_peer_alarms
from opensvc_hb.links.manager import Links
from opensvc_hb.links.wire.codec import Opener, Sealer, open_captured
from opensvc_hb.links.wire.documents import PIECE_HEADER, Documents
from opensvc_hb.links.wire.head import MalformedError
from opensvc_hb.links.wire.slot_format import decode_slot
from opensvc_hb.links.wire.table import TableDecoder, TableEncoder
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.comparison_records import decode_document
from tests import core_builders as core
from tests.links_builders import KEYRING, MemoryDisk, make_beat, make_slot, make_table, take_until
from tests.waiting import LIMIT_S

CONFIG = core.make_config(links=("dio",), policies=Policies(lease=LeasePolicy.NO))
[PEER_LINK] = CONFIG.links_from("deb2")
STOPPED = core.make_entry(State.STOPPED)


def active_node(liveness=Liveness.ALIVE):
    peer = core.make_peer(CONFIG, [STOPPED], liveness)
    return core.make_node(CONFIG, [core.make_instance(State.STARTED)], peer)


def alarm_ids(state, links=None):
    counters = {each.link_id: each for each in links.counters()} if links else {}
    return [alarm.id for alarm in unheard_peer_alarms(AlarmInput(state, core.NOW, counters=counters))]


def hear(state, beat, encoder=None):
    """The state after the peer's beat has come through the codec."""
    opener = Opener(KEYRING, PEER_LINK, {}, "deb1")
    for datagram in Sealer(KEYRING, "deb2", PEER_LINK.id, encoder=encoder).seal(beat, with_table=True):
        state, _ = step(state, BeatReceived(PEER_LINK.id, opener.open(datagram), core.NOW), core.NOW)
    return state


@pytest.fixture
def running_links():
    """The links of deb1, with their events, each node's slot, and the documents."""
    disks = {node: MemoryDisk() for node in CONFIG.nodes}
    events = queue.Queue()
    documents = Documents()
    carriers = {LinkType.DIO: lambda link, *rest: disks[link.node].carrier(link, *rest)}
    links = Links(CONFIG, KEYRING, {}, events.put, boottime, carriers, documents=[documents])
    links.start()
    take_until(events, lambda event: isinstance(event, LinkWorks))
    yield SimpleNamespace(links=links, events=events, disks=disks, documents=documents)
    assert links.close(LIMIT_S) == ()


@pytest.mark.parametrize("table_bytes", [10, 1500], ids=["one datagram", "two datagrams"])
def test_unreadable_states_of_a_peer_are_an_alarm_and_no_service_is_stopped_for_that_peer(table_bytes):
    faulty = SimpleNamespace(encode=lambda *_: bytes([1]) * table_bytes)
    beat = core.make_beat(CONFIG, [replace(STOPPED, state_sequence=2)], acked=200)
    state = hear(active_node(), beat, faulty)
    assert state.peers["deb2"].liveness is Liveness.ALIVE
    assert alarm_ids(state) == ["peer-unreadable"]
    state, effects = step(state, CommandGiven(1, "svc1", Verb.SWITCH), core.NOW)
    assert "the states that deb2 sends cannot be read" in str(effects)
    assert state.instances["svc1"].state is State.STARTED
    assert alarm_ids(hear(state, replace(beat, sequence=61))) == []


def test_unreadable_head_is_an_alarm_and_a_sign_of_life(running_links):
    running_links.disks["deb2"].content = make_slot(PEER_LINK, sender="deb2", restarting_for_s=-1.0)
    running_links.links.drain(1)
    events = take_until(running_links.events, lambda event: isinstance(event, LinkDrained))
    [refusal] = [event for event in events if isinstance(event, BeatRefused)]
    state, _ = step(active_node(Liveness.UNKNOWN), refusal, core.NOW)
    assert alarm_ids(state, running_links.links) == ["peer-unreadable"]


@pytest.mark.parametrize(("name_bytes", "alarms"), [(63, []), (64, ["states-not-sent"])])
def test_beat_goes_out_without_a_table_that_a_peer_would_refuse(running_links, name_bytes, alarms):
    """The peers must not take this node for dead."""
    table = (replace(STOPPED, service="s" * name_bytes),)
    running_links.links.send(make_beat(sender="deb1", table=table), with_table=True)
    take_until(running_links.events, lambda event: isinstance(event, SlotWritten))
    slot = decode_slot(running_links.disks["deb1"].content, KEYRING.cluster_tag)
    assert open_captured(slot.datagram, KEYRING).table == (None if alarms else table)
    assert alarm_ids(active_node(), running_links.links) == alarms


def test_stored_service_with_a_long_name_is_left_out_of_the_table():
    names = ("s" * 63, "s" * 64)
    config = core.make_config(services=names)
    instances = [core.make_instance(State.STARTED, name) for name in names]
    state = core.make_node(config, instances, core.make_peer(config))
    assert [entry.service for entry in summary_of(state).table] == ["s" * 63]


@pytest.mark.parametrize("limit", ["TABLE_MAX_BYTES", "TABLE_COMPRESSED_MAX_BYTES"])
def test_largest_table_that_is_sent_can_be_read(monkeypatch, limit):
    table = make_table(20)
    compressed = TableEncoder().encode(table)
    size_bytes = len(compressed if "COMPRESSED" in limit else zlib.decompress(compressed))
    monkeypatch.setattr(f"opensvc_hb.links.wire.table.{limit}", size_bytes)
    assert TableDecoder().decode(TableEncoder().encode(table))[0] == table
    monkeypatch.setattr(f"opensvc_hb.links.wire.table.{limit}", size_bytes - 1)
    with pytest.raises(MalformedError, match="too large"):
        TableEncoder().encode(table)


@pytest.mark.parametrize("content", [b"no zlib", zlib.compress(b"no JSON"), zlib.compress(b"{}")])
def test_unreadable_document_is_an_alarm_until_a_readable_one_arrives(running_links, content):
    def receive(version, compressed):
        piece = PIECE_HEADER.pack(0, version, len(compressed), 0) + compressed
        running_links.documents.add_piece(make_beat(sender="deb2"), piece)
        return running_links.documents.received(lambda _node, document: decode_document(document))

    assert receive(1, content) == {}
    assert alarm_ids(active_node(), running_links.links) == ["peer-unreadable"]
    assert list(receive(2, zlib.compress(b'{"request": "a"}'))) == ["deb2"]
    assert alarm_ids(active_node(), running_links.links) == []
