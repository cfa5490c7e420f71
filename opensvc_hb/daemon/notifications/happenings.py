"""Selects the events that deserve a notification.

These are each change of a service's state in the event journal, including the begin and the end of a
takeover, and each alarm of `hbmgr status` when it begins and when it ends. An event carries one sentence that
can be sent as it is.

Pure. Called by the event loop (`EventFilter.event_for`) and the observer thread (`AlarmChanges`).
"""

from __future__ import annotations

import itertools
from typing import Any, Dict, List, Optional, Sequence, Set, Tuple

from opensvc_hb.core.history import Historian
from opensvc_hb.core.journal_entry import JournalRecord
from opensvc_hb.core.rows.running import AGAIN
from opensvc_hb.printable import printable
from opensvc_hb.status_types import AlarmStatus

VERSION = 1
TEXT_MAX = 2000  # characters in an event's text, which is one line: it may become a mail's subject
STATE, ALARM, ALARM_OVER = "state", "alarm", "alarm-over"
TAKEOVER = "takeover"  # a start here after a node is gone: its begin, its success or its failure
# States of a service whose start is being retried. Its alarm reports that, so a single try sends no event.
_TRIES = frozenset({"STOPPED", "START_READY", "STARTING", "START_FAILED"})
_KEPT = 16  # this many runs and failures of a service are enough to find its last outage

Event = Dict[str, Any]  # the object that the command reads from its standard input
_Key = Tuple[
    str, str, str, int
]  # an alarm's ID, service and subject, and a number among alarms that share them


def event_of(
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
        **dict.fromkeys(("command", "alarm", "subject", "severity"), ""),
    }


class Happenings:
    """Turns journal records into events. Used by one thread."""

    def __init__(self) -> None:
        self._historian = Historian(kept=_KEPT)
        self._tried_again: Set[str] = set()

    def of_record(self, record: JournalRecord, svcname: str) -> Optional[Event]:
        """Return the event of a journal record; None if no state has changed."""
        self._historian.take(record.at_s, record)
        service, node, before, after = record.service, record.node, record.facts.before, record.facts.after
        if not service or record.kind in ("peer state", "adopt") or not after.isupper():
            return None
        if record.rule == AGAIN:
            self._tried_again.add(service)
        if service in self._tried_again:
            if after in _TRIES:
                return None
            self._tried_again.discard(service)
        outages = self._historian.of(service).outages if "STARTING" in (before, after) else ()
        outage = next((outage for outage in reversed(outages) if not outage.part), None)
        if outage is None or not outage.is_takeover:
            return event_of(STATE, record, svcname, f"{svcname} on {node}: {before} -> {after}")
        peer = outage.source
        if outage.end is not None:
            away_s = round(outage.away_s(record.at_s), 1)
            text = f"{svcname} runs on {node}, taken over from {peer}, away for {away_s:.1f} s"
            return event_of(TAKEOVER, record, svcname, text, peer, away_s)
        text = f"{node} takes {svcname} over from {peer}"
        if after != "STARTING":
            text = f"{node} took {svcname} over from {peer}: {after}"
        return event_of(TAKEOVER, record, svcname, text, peer)


class AlarmChanges:
    """Detects new and cleared alarms. Used by one thread.

    An alarm counts after two checks in a row. A changed text is not a new alarm.
    """

    def __init__(self, node: str) -> None:
        self._node = node
        self._told: Dict[_Key, AlarmStatus] = {}
        self._seen: Dict[_Key, AlarmStatus] = {}
        self.is_in_doubt = False  # an alarm was seen only once, so another check is due soon

    def look(self, alarms: Sequence[AlarmStatus], at_s: float, wall: str) -> List[Event]:
        """Return events for the new alarms, then for the cleared alarms."""
        now = {key: alarm for key, alarm in self._seen.items() if alarm in alarms}
        for alarm in [alarm for alarm in alarms if alarm not in now.values()]:
            keys = ((alarm["id"], alarm["service"], alarm["subject"], n) for n in itertools.count())
            now[next(key for key in keys if key not in now)] = alarm
        begun = {key: alarm for key, alarm in now.items() if key in self._seen and key not in self._told}
        ended = {key: alarm for key, alarm in self._told.items() if key not in now}
        self._seen = now
        self._told = {key: alarm for key, alarm in {**self._told, **begun}.items() if key in now}
        self.is_in_doubt = len(self._told) < len(now)

        def tell(kind: str, alarm: AlarmStatus) -> Event:
            service, text = alarm["service"], alarm["text"]
            record = JournalRecord(at_s, wall, self._node, service, kind, "", text, "")
            line = f"{service}: {text}" if service else text
            line, command = (line, alarm["command"]) if kind == ALARM else (f"over: {line}", "")
            facts = {"alarm": alarm["id"], "subject": alarm["subject"], "severity": alarm["severity"]}
            return {**event_of(kind, record, service, line), **facts, "command": command}

        return [
            *(tell(ALARM, alarm) for alarm in begun.values()),
            *(tell(ALARM_OVER, alarm) for alarm in ended.values()),
        ]
