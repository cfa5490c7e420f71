"""Selects the events that deserve a notification.

These are each change of a service's state in the event journal, including the begin and the end of a
takeover, and each alarm of `hbmgr status` when it begins and when it ends. An event carries one sentence that
can be sent as it is.

Pure. Called by the event loop (`EventFilter.event_for`) and the observer thread (`AlarmChanges`).
"""

from __future__ import annotations

import itertools
from typing import Any, Optional, Sequence

from opensvc_hb.core.model.journal_entry import JournalRecord
from opensvc_hb.core.reporting.history import HistoryBuilder
from opensvc_hb.core.rules.running import RETRY_NOW
from opensvc_hb.node.status_types import AlarmStatus
from opensvc_hb.parsing.printable import printable, without_middle

VERSION = 1
TEXT_MAX = 2000  # characters in an event's text, which is one line
SUBJECT_MAX, DETAILS_MAX = 60, 30_000  # characters in a summary's text, and in its details
STATE, ALARM, ALARM_OVER, SUMMARY = "state", "alarm", "alarm-over", "summary"
TAKEOVER = "takeover"  # a start here after a node is gone: its begin, its success or its failure
# States of a service whose start is being retried. Its alarm reports that, so a single try sends no event.
_RETRY_STATES = frozenset({"STOPPED", "START_READY", "STARTING", "START_FAILED"})
_HISTORY_LENGTH = 16  # this many runs and failures of a service are enough to find its last outage

Event = dict[str, Any]  # the object that the command reads from its standard input
_AlarmKey = tuple[str, str, str, int]  # an alarm's ID, service and subject, and a number among equal ones


def make_event(
    kind: str, record: JournalRecord, svcname: str, text: str, peer: str = "", away_s: Optional[float] = None
) -> Event:
    """Return the event that belongs to a journal record."""
    return {
        "version": VERSION,
        "event": kind,
        "node": record.node,
        "at": record.at_s,
        "wall": record.wall,
        "service": record.service,
        "svcname": svcname,
        "text": printable(text, TEXT_MAX),
        "reason": printable(record.reason, TEXT_MAX),
        "rule": record.rule,
        "from": record.facts.before,
        "to": record.facts.after,
        "peer": peer,
        "away_s": away_s,
        **dict.fromkeys(("command", "alarm", "subject", "severity", "details"), ""),
    }


def summary_of(events: Sequence[Event]) -> Event:
    """Return one event for takeovers and alarms that belong together; its text is a mail's subject."""
    takeovers = [event for event in events if event["event"] == TAKEOVER]
    alarms = sorted((event for event in events if event["event"] == ALARM), key=lambda e: e["severity"])
    # The text names the worst: services that are down, else errors, which sort before warnings.
    main = [event for event in takeovers if event["to"] != "STARTED"] or takeovers or alarms or events
    first, count = main[0], len(main)
    if takeovers:
        services = first["svcname"] if count == 1 else f"{count} services"
        text = f"takeover from {first['peer']}: {services} {'up' if first['to'] == 'STARTED' else 'DOWN'}"
    else:
        name = f"{first['alarm']} {first['service'] or first['subject']}".strip()
        text = f"{first['severity'] if alarms else 'over'}: {name}{f' (+{count - 1})' if count > 1 else ''}"
    details = without_middle("\n".join(event["text"] for event in events), DETAILS_MAX)
    return {**first, "event": SUMMARY, "text": printable(text, SUBJECT_MAX), "details": details}


class EventFilter:
    """Turns journal records into events. Used by one thread."""

    def __init__(self) -> None:
        self._historian = HistoryBuilder(limit=_HISTORY_LENGTH)
        self._retrying_services: set[str] = set()

    def event_for(self, record: JournalRecord, svcname: str) -> Optional[Event]:
        """Return the event of a journal record; None if no state has changed."""
        self._historian.add(record.at_s, record)
        service, node, old_state, after = record.service, record.node, record.facts.before, record.facts.after
        if not service or record.kind in ("peer state", "adopt") or not after.isupper():
            return None
        if record.rule == RETRY_NOW:
            self._retrying_services.add(service)
        if service in self._retrying_services:
            if after in _RETRY_STATES:
                return None
            self._retrying_services.discard(service)
        outages = self._historian.history_of(service).outages if "STARTING" in (old_state, after) else ()
        outage = next((outage for outage in reversed(outages) if not outage.resource), None)
        if outage is None or not outage.is_takeover:
            return make_event(STATE, record, svcname, f"{svcname} on {node}: {old_state} -> {after}")
        peer = outage.source
        if outage.end is not None:
            away_s = round(outage.away_s(record.at_s), 1)
            text = f"{svcname} runs on {node}, taken over from {peer}, away for {away_s:.1f} s"
            return make_event(TAKEOVER, record, svcname, text, peer, away_s)
        text = f"{node} takes {svcname} over from {peer}"
        if after != "STARTING":
            text = f"{node} took {svcname} over from {peer}: {after}"
        return make_event(TAKEOVER, record, svcname, text, peer)


class AlarmChanges:
    """Detects new and cleared alarms. Used by one thread.

    An alarm counts after two checks in a row. A changed text is not a new alarm.
    """

    def __init__(self, node: str) -> None:
        self._node = node
        self._sent: dict[_AlarmKey, AlarmStatus] = {}
        self._seen: dict[_AlarmKey, AlarmStatus] = {}
        self.has_unconfirmed = False  # an alarm was seen only once, so another check is due soon

    def update(self, alarms: Sequence[AlarmStatus], at_s: float, wall_time: str) -> list[Event]:
        """Return events for the new alarms, then for the cleared alarms."""
        active = {key: alarm for key, alarm in self._seen.items() if alarm in alarms}
        for alarm in [alarm for alarm in alarms if alarm not in active.values()]:
            free_keys = ((alarm["id"], alarm["service"], alarm["subject"], n) for n in itertools.count())
            active[next(key for key in free_keys if key not in active)] = alarm
        raised = {key: alarm for key, alarm in active.items() if key in self._seen and key not in self._sent}
        cleared_alarms = {key: alarm for key, alarm in self._sent.items() if key not in active}
        self._seen = active
        self._sent = {key: alarm for key, alarm in {**self._sent, **raised}.items() if key in active}
        self.has_unconfirmed = len(self._sent) < len(active)

        def to_event(kind: str, alarm: AlarmStatus) -> Event:
            service, text = alarm["service"], alarm["text"]
            record = JournalRecord(at_s, wall_time, self._node, service, kind, "", text, "")
            line = f"{service}: {text}" if service else text
            line, command = (line, alarm["command"]) if kind == ALARM else (f"over: {line}", "")
            facts = {"alarm": alarm["id"], "subject": alarm["subject"], "severity": alarm["severity"]}
            return {**make_event(kind, record, service, line), **facts, "command": command}

        return [
            *(to_event(ALARM, alarm) for alarm in raised.values()),
            *(to_event(ALARM_OVER, alarm) for alarm in cleared_alarms.values()),
        ]
