"""The event loop's queue: which items are batched, and which have priority."""

import threading

import pytest

from opensvc_hb.core.model.events import (
    BeatReceived,
    ConfigurationChanged,
    DaemonStarted,
    DuplicateNodeDetected,
    LinkDrained,
    LinkFailed,
    ResourcesReported,
    Stored,
    Ticked,
)
from opensvc_hb.core.model.states import Avail
from opensvc_hb.daemon.inbox import RESULTS_MAX, Inbox, Reconfigured
from tests.core_builders import make_config
from tests.waiting import LIMIT_S


@pytest.fixture
def inbox():
    return Inbox()


def reported(name):
    """An event that costs a decision on a service."""
    return ResourcesReported(name, Avail.UP)


def test_many_results_are_spread_over_turns_and_delay_no_link_event(inbox):
    results = [reported(f"svc{number}") for number in range(RESULTS_MAX + 1)]
    link_event = LinkFailed("net", "down")
    inbox.put(*results, Ticked(), link_event)
    assert inbox.take(0) == [link_event, *results[:-1]]
    assert inbox.take(LIMIT_S) == [results[-1], Ticked()]


def test_link_events_have_priority_over_commands(inbox):
    """A lease is renewed by beats: a thousand commands before them would cost it."""
    crowd = [reported(f"svc{number}") for number in range(5)]
    heard = [BeatReceived("net", None), LinkDrained("net", 1)]
    for item in [*crowd[:3], heard[0], *crowd[3:], heard[1]]:
        inbox.put(item)
    assert inbox.take(60.0) == [*heard, *crowd]
    assert inbox.take(0.0) == []


def test_first_heartbeat_of_a_booted_peer_does_not_overtake_its_last_name_query(inbox):
    items = [DuplicateNodeDetected("net"), BeatReceived("net", None)]
    inbox.put(Ticked(), *items)
    assert inbox.take(0.0) == [*items, Ticked()]


def test_link_events_are_not_delivered_before_daemon_start_event(inbox):
    began = DaemonStarted(make_config(), Stored(), booted=False)
    items = [began, reported("svc1"), LinkFailed("net", "Address already in use", is_deaf=True)]
    for item in items:
        inbox.put(item)
    assert inbox.take(60.0) == [items[0], items[2], items[1]]


def test_queued_event_wakes_waiting_consumer(inbox):
    taken = []
    taker = threading.Thread(target=lambda: taken.extend(inbox.take(60.0)))
    taker.start()
    inbox.put(Ticked())
    taker.join(LIMIT_S)
    assert taken == [Ticked()]


def test_events_of_new_links_are_delivered_after_the_config_change_that_added_them(inbox):
    changed = Reconfigured(ConfigurationChanged(make_config()), links=object())
    failed = LinkFailed("new", "no such device")
    for item in (reported("svc1"), changed, failed):
        inbox.put(item)
    assert inbox.take(60.0) == [changed, failed, reported("svc1")]


def test_urgent_event_wakes_idle_event_loop_at_once(inbox):
    copies = [BeatReceived(link, None) for link in ("eth1", "eth2", "disk")]
    gathered = []

    def rest():
        while Ticked() not in gathered:  # it may begin behind the first of them, and then ends with that
            gathered.extend(inbox.gather(60.0, lambda item: isinstance(item, BeatReceived)))

    taker = threading.Thread(target=rest)
    taker.start()
    for item in (*copies, Ticked()):
        inbox.put(item)
    taker.join(30.0)
    assert gathered == [*copies, Ticked()]


def test_inbox_loses_no_event_after_a_wait_times_out(inbox):
    assert inbox.gather(0.001, lambda _item: True) == []
    inbox.put(Ticked())
    assert inbox.take(60.0) == [Ticked()]
