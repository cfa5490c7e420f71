"""The store's copies survive a round trip, and any bytes give a copy or an error."""

from contextlib import closing
from dataclasses import replace

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from opensvc_hb.core.model.states import State
from opensvc_hb.core.model.stored_state import Stored, StoredInstance, StoredPeer
from opensvc_hb.daemon.store.format import Copy, RecordCache, UnreadableCopy, decode_copy, encode_copy
from opensvc_hb.daemon.store.store_file import Store

pytestmark = pytest.mark.slow

NUMBERS = st.integers(min_value=0, max_value=2**64 - 1)
TEXTS = st.text(st.characters(), max_size=40)  # lone surrogates too, as a command line gives them
NAMES = st.text(min_size=1, max_size=20)
STATES = st.sampled_from(State)
INSTANCES = st.builds(
    StoredInstance,
    STATES,
    NUMBERS,
    NUMBERS,
    NUMBERS,
    TEXTS,
    TEXTS,
    TEXTS,
    ends_as=st.none() | STATES,
    start_error=st.none() | TEXTS,
    early_death=st.none() | TEXTS,
    moves=st.lists(st.integers(0, 10**9), max_size=3).map(tuple),
    failbacks=st.lists(st.integers(0, 10**9), max_size=3).map(tuple),
    moving_to=st.sampled_from(["", "n2"]),
    stops_children=st.booleans(),
    runs_on_good_replica=st.booleans(),
    copy_gaps=st.dictionaries(NAMES, NUMBERS, max_size=2).map(lambda gaps: tuple(sorted(gaps.items()))),
)
PEERS = st.builds(
    StoredPeer,
    NUMBERS,
    st.floats(min_value=0, max_value=1e6),
    st.lists(NAMES, max_size=4).map(tuple),
    failed_to_stop=st.lists(NAMES, max_size=4).map(tuple),
    run_time_s=NUMBERS,
)
RECORDS = st.builds(
    Stored,
    NUMBERS,
    st.dictionaries(NAMES, INSTANCES, max_size=6),
    st.dictionaries(NAMES, PEERS, max_size=3),
    remembered_run_time_s=NUMBERS,
)


@given(RECORDS, NUMBERS)
def test_stored_state_survives_encode_and_decode(stored, generation):
    encoded = encode_copy(stored, generation, 65536)
    assert decode_copy(encoded + b"left over") == Copy(generation, 65536, stored)


@given(st.lists(RECORDS, max_size=4), st.randoms(use_true_random=False))
def test_cached_state_encoding_equals_uncached_encoding(records, random):
    texts = RecordCache()
    last = {}
    for stored in records:
        kept = {name: instance for name, instance in last.items() if random.random() < 0.5}
        mixed = replace(stored, instances={**stored.instances, **kept})
        values = list(mixed.instances.values())
        random.shuffle(values)
        same_names = replace(mixed, instances=dict(zip(mixed.instances, values)))
        for written in (mixed, same_names):
            assert encode_copy(written, 1, 65536, texts) == encode_copy(written, 1, 65536)
        last = mixed.instances


@given(st.binary(max_size=300))
def test_decoding_arbitrary_bytes_as_stored_state_gives_one_line_error(data):
    answer = decode_copy(data)
    assert isinstance(answer, UnreadableCopy)
    assert answer.reason
    assert "\n" not in answer.reason


@given(RECORDS, st.data())
def test_truncated_state_file_gives_error(stored, data):
    encoded = encode_copy(stored, 1, 65536)
    cut = data.draw(st.integers(min_value=0, max_value=len(encoded) - 1))
    assert isinstance(decode_copy(encoded[:cut]), UnreadableCopy)


@settings(
    max_examples=20, deadline=None, suppress_health_check=[HealthCheck.data_too_large, HealthCheck.too_slow]
)
@given(st.lists(RECORDS, min_size=1, max_size=4))
def test_reading_store_returns_state_that_was_written_last(tmp_path_factory, records):
    path = tmp_path_factory.mktemp("store") / "store"
    for stored in records:
        with closing(Store.open(path, 10)) as store:
            store.write(stored)
    with closing(Store.open(path, 10)) as store:
        assert store.read() == records[-1]
