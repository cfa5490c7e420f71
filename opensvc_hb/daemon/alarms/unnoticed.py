"""Did a node keep running after its peer had taken over? Reported on both for a while, also after a reset."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.core.pill import DID_NOT_NOTICE
from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput

SHOWN_S = 3600.0  # long enough for the operator on call


def takeovers(sight: AlarmInput) -> Iterator[Alarm]:
    """Report a takeover that the previously active node did not notice."""
    had = sight.state.had
    if had is None or sight.now - had.at >= SHOWN_S:
        return
    ago = f"{sight.now - had.at:.0f} s ago"
    look = "check the data, and find out why the machine was paused"
    if had.was_reset:
        what = f"{had.node} had taken over, so this node was reset, and began {ago}: it {DID_NOT_NOTICE}"
    elif had.is_ours:
        what = f"{had.node} had taken over, so what ran here was ended {ago}: this node {DID_NOT_NOTICE}"
    else:
        what = f"{had.node} came back {ago}, and still ran what runs here: it was told to end it"
        look = "check the data, and whether the machine was stalled or its stop took too long"
    yield Alarm("takeover-unnoticed", f"{what}; {look}", subject=had.node)
