"""Did a node keep running after its peer had taken over? Reported on both for a while, also after a reset."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.core.lease.poison_pill import DID_NOT_NOTICE
from opensvc_hb.daemon.alarms.alarm_input import Alarm, AlarmInput

SHOWN_S = 3600.0  # long enough for the operator on call


def takeovers(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report a takeover that the previously active node did not notice."""
    takeover = inputs.state.takeover
    if takeover is None or inputs.now - takeover.at >= SHOWN_S:
        return
    ago = f"{inputs.now - takeover.at:.0f} s ago"
    advice = "check the data, and find out why the machine was paused"
    if takeover.was_reset:
        text = f"{takeover.node} had taken over, so this node was reset, and began {ago}: it {DID_NOT_NOTICE}"
    elif takeover.was_our_lease:
        text = f"{takeover.node} had taken over, so what ran here was ended {ago}: this node {DID_NOT_NOTICE}"
    else:
        text = f"{takeover.node} came back {ago}, and still ran what runs here: it was told to end it"
        advice = "check the data, and whether the machine was stalled or its stop took too long"
    yield Alarm("takeover-unnoticed", f"{text}; {advice}", subject=takeover.node)
