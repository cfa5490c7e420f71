"""All nodes agree on a service's target, in whatever order the target orders reach them."""

from __future__ import annotations

from functools import reduce
from itertools import permutations

from hypothesis import given
from hypothesis import strategies as st

from opensvc_hb.core.target import TEXT_BYTES_MAX, TargetOrder, TargetState, newest, next_wish

texts = st.sampled_from(["", "root", "a reason"])
wishes = st.builds(
    TargetOrder,
    st.sampled_from(TargetState),
    st.integers(1, 4),
    st.sampled_from(["n1", "n2"]),
    texts,
    texts,
    texts,
)


@given(st.lists(st.none() | wishes, min_size=1, max_size=4))
def test_the_newest_is_the_same_in_every_order_and_however_often_it_is_heard(given_wishes):
    """Both nodes come to the same word."""
    found = {reduce(newest, order) for order in permutations(given_wishes)}
    assert len(found) == 1
    [best] = found
    assert reduce(newest, given_wishes, best) == best


@given(st.none() | wishes, wishes, st.sampled_from(TargetState))
def test_a_word_counts_above_all_that_its_giver_knew(before, other, word):
    """Also above one that is more careful: an operator who knows of it has the last word."""
    known = newest(before, other)
    assert newest(known, next_wish(known, word, "n1")).word is word


def test_of_two_words_at_once_the_more_careful_one_counts():
    """Neither giver knew of the other's: a service that stays off is better than one that runs unwanted."""
    on, off, held = (next_wish(None, word, node) for word, node in zip(TargetState, ("n3", "n2", "n1")))
    assert newest(on, held) is held
    assert newest(held, off) is off
    assert newest(on, off) is off


@given(st.text())
def test_any_text_becomes_one_line_that_every_node_can_keep(text):
    """Surrogates, line ends and long stories included."""
    reason = next_wish(None, TargetState.OFF, "n1", reason=text).reason
    assert len(reason.encode()) <= TEXT_BYTES_MAX
    assert "\n" not in reason
    assert next_wish(None, TargetState.OFF, "n1", reason=reason).reason == reason.strip()
