"""Alarms about the daemon itself: its store, journal, guardian and files, and stalls."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput

STALL_SHOWN_S = 600.0  # how long a stall stays among the alarms

RESET_SHOWN_S = 3600.0  # and a reset or a damaged store, from the daemon's start on


def holding_back(sight: AlarmInput) -> Iterator[Alarm]:
    """Report what keeps services from starting here."""
    notices = sight.notices
    if notices.store:
        what = "states are not stored, so none is announced and nothing starts"
        yield Alarm("store-unwritable", f"{what}: {notices.store}; look:", "df -h /var/lib/opensvc")
    if notices.damaged and sight.now - sight.state.started_at < RESET_SHOWN_S:
        what = f"the states stored here could not be read when the daemon started ({notices.damaged})"
        todo = "check which services are frozen here:"
        yield Alarm("store-damaged", f"{what}: {todo}", "hbmgr status", severity=WARNING)
    if notices.guardian:
        what = f"the guardian does not answer, nothing starts: {notices.guardian}"
        yield Alarm("guardian-unresponsive", f"{what}; look:", "tail /var/log/opensvc/guardian.log")


def stalled(sight: AlarmInput) -> Iterator[Alarm]:
    state, now = sight.state, sight.now
    if state.stalled_at is not None and now - state.stalled_at < STALL_SHOWN_S:
        what = f"this node was stalled for {state.stalled_s:.1f} s, {now - state.stalled_at:.0f} s ago"
        what += ": it was paused, or is swapping; look:"
        yield Alarm("node-stalled", what, "vmstat 1 5", severity=WARNING)


def reset(sight: AlarmInput) -> Iterator[Alarm]:
    """Report that the guardian has reset this node, because nothing else explains the outage."""
    if sight.notices.reset and sight.now - sight.state.started_at < RESET_SHOWN_S:
        yield Alarm("node-was-reset", f"{sight.notices.reset}; what happened before:", "hbmgr events")


def files(sight: AlarmInput) -> Iterator[Alarm]:
    """Report files that cannot be read or written; these problems delay nothing."""
    notices = sight.notices
    for error in notices.services:  # each begins with its file or its service, and a colon
        place = error.partition(":")[0]
        name = place.rpartition("/")[2].removesuffix(".env").removesuffix(".conf")
        yield Alarm("configuration-error", error, subject=place if "/hb/" in place else name)
    if notices.journal:
        what = f"the event journal cannot be written: {notices.journal}"
        yield Alarm("journal-unwritable", f"{what}; look:", "df -h /var/log/opensvc", severity=WARNING)
    if notices.state_files:
        what = f"OpenHA's state files are out of date: {notices.state_files}"
        yield Alarm("openha-state-outdated", what, severity=WARNING)
