"""How long do the threads that only report wait?"""

from dataclasses import dataclass
from types import SimpleNamespace

import pytest

from opensvc_hb.daemon import published_state
from opensvc_hb.daemon.published_state import BUSY_FOR_S, YIELD_MAX_S, PublishedState
from opensvc_hb.daemon.report_exchange import AGE_MAX_S, RENEWAL_S, poll_interval_s


@dataclass
class NoConfiguration:
    """All that `PublishedState` reads of a configuration."""

    problems: tuple = ()


@pytest.mark.parametrize(("busy_s", "waited_s"), [(0, 0), (0.1, BUSY_FOR_S), (3600, YIELD_MAX_S)])
def test_reports_yield_to_many_actions_for_a_bounded_time(monkeypatch, busy_s, waited_s):
    published = PublishedState(NoConfiguration(), {})
    slept = []

    def sleep(seconds):
        slept.append(seconds)
        if sum(slept) < busy_s:
            published.note_many_actions()

    monkeypatch.setattr(published_state, "boottime", lambda: sum(slept))
    monkeypatch.setattr(published_state, "time", SimpleNamespace(sleep=sleep))
    sleep(0)
    published.yield_to_actions()
    assert sum(slept) == waited_s


def test_large_cluster_polls_less_often_but_renews_its_report_in_time():
    """The poll, the yield and the longest pause together are shorter than the life of a report."""
    assert [poll_interval_s(count) for count in (1, 33, 100, 1000)] == [5, 5, 15, 15]
    assert poll_interval_s(1000) + YIELD_MAX_S + RENEWAL_S < AGE_MAX_S
