"""Alarms about the daemon itself: its store, journal, guardian, files and notifications, and stalls."""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput

STALL_ALARM_S = 600.0  # how long the alarm about a stall of this node is shown

RESET_ALARM_S = 3600.0  # how long after the daemon's start a node reset or a damaged store is shown


def start_blocker_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report what keeps services from starting here."""
    problems = inputs.problems
    if problems.store:
        text = "states are not stored, so none is announced and nothing starts"
        yield Alarm("store-unwritable", f"{text}: {problems.store}; look:", "df -h /var/lib/opensvc")
    if problems.store_damage and inputs.now - inputs.state.started_at < RESET_ALARM_S:
        text = f"the states stored here could not be read when the daemon started ({problems.store_damage})"
        advice_text = "check which services are frozen here:"
        yield Alarm("store-damaged", f"{text}: {advice_text}", "hbmgr status", severity=WARNING)
    if problems.guardian:
        text = f"the guardian does not answer, nothing starts: {problems.guardian}"
        yield Alarm("guardian-unresponsive", f"{text}; look:", "tail /var/log/opensvc/guardian.log")


def stall_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    state = inputs.state
    now = inputs.now
    if state.stalled_at is not None and now - state.stalled_at < STALL_ALARM_S:
        problem = f"this node was stalled for {state.stalled_s:.1f} s, {now - state.stalled_at:.0f} s ago"
        problem += ": it was paused, or is swapping; look:"
        yield Alarm("node-stalled", problem, "vmstat 1 5", severity=WARNING)


def reset_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report that the guardian has reset this node, because nothing else explains the outage."""
    if inputs.problems.reset and inputs.now - inputs.state.started_at < RESET_ALARM_S:
        yield Alarm("node-was-reset", f"{inputs.problems.reset}; what happened before:", "hbmgr events")


def crash_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report a daemon that has crashed. systemd starts the next one at once, so nobody else would notice."""
    if inputs.problems.has_crashed and inputs.now - inputs.state.started_at < RESET_ALARM_S:
        text = "the daemon crashed or was killed, and was started again; journalctl -u opensvc-hb says why"
        text += "; to end this alarm:"
        yield Alarm("daemon-crashed", text, "hbmgr reload", severity=WARNING)


def file_problems(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report files that cannot be read or written; these problems delay nothing."""
    problems = inputs.problems
    for error in problems.services:  # each error begins with a file or service name, and a colon
        error_source = error.partition(":")[0]
        name = error_source.rpartition("/")[2].removesuffix(".env").removesuffix(".conf")
        yield Alarm("configuration-error", error, subject=error_source if "/hb/" in error_source else name)
    if problems.journal:
        problem = f"the event journal cannot be written: {problems.journal}"
        yield Alarm("journal-unwritable", f"{problem}; look:", "df -h /var/log/opensvc", severity=WARNING)
    if problems.state_files:
        problem = f"OpenHA's state files are out of date: {problems.state_files}"
        yield Alarm("openha-state-outdated", problem, severity=WARNING)


def delivery_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report events that could not be delivered, and outdated metrics."""
    notify_stats = inputs.problems.notify
    if notify_stats is not None and notify_stats["problem"]:
        lost_event_count = notify_stats["failed"] + notify_stats["dropped"]
        lost_text = f", {lost_event_count} events reached nobody" if lost_event_count else ""
        text = f"the command of notify fails{lost_text}: {notify_stats['problem']}: try it by hand:"
        yield Alarm("notify-fails", text, "hbmgr notify test", severity=WARNING)
    if inputs.problems.metrics:
        text = f"metrics are out of date: {inputs.problems.metrics}: fix metrics_directory in hb.conf, then:"
        yield Alarm("metrics-outdated", text, "hbmgr reload", severity=WARNING)
