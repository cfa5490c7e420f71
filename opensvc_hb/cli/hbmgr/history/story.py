"""How did a service last move to another node, or come back? The event journals, as a story with times.

Pure: journals in, a story out. What moved, and why, is known to `core.history`; here are the steps of it.
`explain` reads the journals and prints it.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, Dict, Iterable, List, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb.cli.hbmgr.status.peer_words import readable_record
from opensvc_hb.core.clocks import Moment, in_one_order
from opensvc_hb.core.history import Outage, When, of_moments
from opensvc_hb.core.journal_entry import BOOTED, HEARD, RESTARTED, SILENT, JournalRecord

_BEFORE_S = 5.0  # the cause of a move is at most this much older than the move
_REASONS = frozenset({"operator", "wish", "monitor", "alarm"})  # kinds of entries that give a cause
# Kinds of entries about a node that belong to the story of a service.
_OF_THE_NODE = frozenset({"node", "peer", "lease", "fence", "alarm", "stall"})


class Step(NamedTuple):
    """One line of the story."""

    at_s: float
    node: str
    text: str


class Stretch(NamedTuple):
    """One phase of a move, with its duration."""

    took_s: float
    text: str


class Story(NamedTuple):
    """The last move of a service."""

    service: str
    outage: Outage  # the period in which the service was down, and its cause
    had_since_s: Optional[float]  # when the service had come up on its previous node; None if unknown
    steps: Sequence[Step]
    parts: Sequence[Stretch]
    order: Sequence[str]  # about the nodes' clocks, and about missing journals

    @property
    def state(self) -> str:
        """Return the result of the last start: STARTED, START_FAILED, or STARTING if it still runs."""
        outage = self.outage
        failed = [one.state for one in outage.failures if one.at_s >= outage.start.at_s]
        return "STARTED" if outage.end is not None else failed[-1] if failed else "STARTING"

    @property
    def why(self) -> Tuple[str, str]:
        """Return what allowed or caused the move, with its rule."""
        cause, start = self.outage.cause, self.outage.start
        return (cause.why, cause.rule) if cause.why and not cause.is_lost else (start.why, start.rule)

    def as_json(self) -> Dict[str, Any]:
        """Return the document that `--format json` prints; times are seconds since 1970."""
        outage, (why, rule) = self.outage, self.why
        is_sure = outage.end is not None and outage.begin.is_known and outage.end.is_known
        return {
            "service": self.service,
            "from": outage.source,
            "to": outage.target,
            "rule": rule,
            "why": why,
            "takeover": outage.is_takeover,
            "back": outage.source == outage.target,
            "state": self.state,
            "had_since": self.had_since_s,
            "went_down": None if outage.begin.is_known else [round(at_s, 3) for at_s in outage.begin[1:]],
            "away_s": round(outage.away_s(0.0), 1) if is_sure else None,
            "away_between": None if outage.end is None else [round(s, 1) for s in outage.away_between(0.0)],
            "steps": [{"at": round(s.at_s, 3), "node": s.node, "text": s.text} for s in self.steps],
            "parts": [part._asdict() for part in self.parts],
            "order": list(self.order),
        }


def last_move(journals: Iterable[Sequence[JournalRecord]], names: Sequence[str]) -> Optional[Story]:
    """Return the story of a service's last move, None if no journal has one."""
    moments, remarks = in_one_order([journal for journal in journals if journal])
    known = of_moments(moments)
    for history in (known[name] for name in names if name in known):
        for outage in filter(_is_move, reversed(history.outages)):
            had = [
                run.begin for run in history.runs if run.node == outage.source and run.begin < outage.begin
            ]
            had_since_s = round(had[-1].at_s, 3) if had and had[-1].is_known else None
            narrator = _Narrator(moments, history.service, outage)
            return Story(history.service, outage, had_since_s, narrator.steps(), narrator.parts(), remarks)
    return None


def _is_move(outage: Outage) -> bool:
    """Tell whether an outage ended in a start, other than a manual restart on the same node."""
    return bool(outage.target) and not (outage.cause.is_asked and outage.source == outage.target)


class _Narrator:
    """Tells the story of one outage."""

    def __init__(self, moments: Sequence[Moment], service: str, outage: Outage) -> None:
        self._service, self._outage = service, outage
        last = When(*[moments[-1].at_s] * 3) if outage.end is None else outage.end
        self._begin_s = outage.begin.at_s if outage.begin.is_known else outage.begin.before_s
        self._end_s = last.at_s
        self._start_s = outage.start.at_s or last.at_s
        self._later = [moment for moment in moments if moment.at_s > last.before_s]
        self._moments = [m for m in moments if self._begin_s - _BEFORE_S <= m.at_s <= last.before_s]
        self._writers = {moment.record.node for moment in moments}

    def steps(self) -> List[Step]:
        """Return the steps of the move in order, followed by the return of a lost node, if any."""
        source, is_lost = self._outage.source, self._outage.cause.is_lost
        steps = [Step(m.at_s, m.record.node, self._told(m)) for m in self._moments if self._belongs(m)]
        if is_lost and self._outage.begin.is_known:
            steps.insert(0, Step(self._begin_s, self._outage.target, f"last beat of {source}"))
        for moment in self._later if is_lost else ():
            record = moment.record
            is_own = record.node == source and record.facts.after in (BOOTED, RESTARTED)
            if is_own or (record.facts.node == source and record.facts.after == HEARD):
                return [*steps, Step(moment.at_s, record.node, _words(record))]
        return steps

    def _told(self, moment: Moment) -> str:
        """Return an entry's text, without the reason of the takeover, which the story already has."""
        is_said = (
            self._outage.is_takeover
            and moment.at_s == self._start_s
            and moment.record.facts.after == "STARTING"
        )
        return _words(replace(moment.record, reason="") if is_said else moment.record)

    def _belongs(self, moment: Moment) -> bool:
        record = moment.record
        is_ours = record.service == self._service
        if moment.at_s < self._begin_s - 0.001:  # from before the outage, only its causes count
            return is_ours and not self._outage.cause.is_lost and record.kind in _REASONS
        if record.kind == "peer state" and record.facts.node in self._writers:
            return False  # that node's own journal has the change
        if is_ours:  # entries that report no change are skipped
            return record.kind != "resources" and not record.text.startswith("stays ")
        return not record.service and record.kind in _OF_THE_NODE

    def parts(self) -> List[Stretch]:
        """Return the parts of the move, each with its duration."""
        outage, begin_s = self._outage, self._begin_s
        during = [m for m in self._moments if m.at_s >= begin_s]
        heard = (m for m in during if m.record.facts.node == outage.source and m.record.kind == "peer")
        dead_s = next((m.at_s for m in heard if m.record.facts.after == SILENT), None)
        parts: List[Stretch] = []
        if outage.is_takeover and dead_s is not None:
            parts.append(Stretch(dead_s - begin_s, f"until {outage.source} was believed dead"))
            between = [m.record for m in during if dead_s <= m.at_s <= self._start_s]
            is_fenced = any(record.kind == "fence" for record in between)
            what = f"{outage.source} had to be off" if is_fenced else "the lease"
            what += ", and starts that failed" if outage.failures else ""
            parts.append(Stretch(self._start_s - dead_s, f"until it could be started: {what}"))
        else:
            parts.append(Stretch(self._start_s - begin_s, "until its start"))
        for record in (m.record for m in during if m.record.service == self._service):
            facts = record.facts
            if record.kind == "action" and facts.seconds is not None:
                what = f"the {facts.part} action on {record.node}, {facts.after}"
                parts.append(Stretch(facts.seconds, what))
        parts.append(Stretch(self._end_s - begin_s, "in all" if outage.end else "so far"))
        return [Stretch(round(max(0.0, part.took_s), 1), part.text) for part in parts]


def _words(record: JournalRecord) -> str:
    if record.kind == "peer" and record.facts.after == SILENT:
        return f"{record.facts.node} is believed dead: nothing of it on any path"
    if record.kind == "peer" and record.facts.before == SILENT and record.facts.after == "alive":
        return f"{record.facts.node} is heard again"
    record = readable_record(record)
    rule = f" [{record.rule}]" if record.rule else ""
    words = f"{record.text}{rule}{f': {record.reason}' if record.reason else ''}"
    if record.kind == "lease" and record.inputs:
        words += f" ({'; '.join(f'{name} {value}' for name, value in record.inputs)})"
    return words
