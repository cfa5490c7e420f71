"""Collects a report's facts: where each service ran, why it was away, which path was silent, who acted.

Pure: journals in, facts out. `core.reporting.history` knows what became of the services.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from opensvc_hb.cli.hbmgr.history.lines import dated_cause_text
from opensvc_hb.core.model.config import Link
from opensvc_hb.core.model.journal_entry import (
    DONE_AT_ONCE,
    HEARD,
    ONLINE,
    OUTCOME,
    JournalRecord,
    OrderOutcome,
)
from opensvc_hb.core.reporting.history import (
    History,
    Moment,
    Outage,
    UpPeriod,
    build_histories,
    group_by_event,
    last_outages,
)
from opensvc_hb.core.reporting.journal_merge import TimedRecord, merge_journals


class PathSilence(NamedTuple):
    """The longest silence of a path from one node to another; `silent_s` is None if none is known."""

    link: str
    path: str
    sender: str
    listener: str
    timeout_s: float
    silent_s: float | None = None
    at_s: float = 0.0  # when the longest silence ended
    is_over: bool = True  # False if the longest silence is still going on
    too_long: int = 0  # the number of silences longer than the timeout


class Order(NamedTuple):
    """An operator's command, by its first journal entry, and what became of it."""

    at_s: float
    record: JournalRecord
    outcome: OrderOutcome
    answer: str = ""  # why it was not done


class Report(NamedTuple):
    """All facts of a report; `remarks` say which data are missing, and how well the clocks agree."""

    begin_s: float
    end_s: float
    nodes: tuple[str, ...]
    services: tuple[History, ...]
    silences: tuple[PathSilence, ...]
    orders: tuple[Order, ...]
    remarks: tuple[str, ...]

    @property
    def unplanned_events(self) -> list[list[tuple[str, Outage]]]:
        """Return the unplanned outages, grouped by their event, the newest first."""
        outages = last_outages({history.service: history for history in self.services}, None)
        return [event for event in group_by_event(outages) if not event[0][1].cause.is_planned]

    def as_json(self) -> dict[str, object]:
        """Return the document that `--format json` prints."""
        return {
            "begin": self.begin_s,
            "end": self.end_s,
            "nodes": list(self.nodes),
            "services": {
                record.service: {
                    "runs": [
                        {"node": run.node, "begin_s": run.begin.at_s, "end_s": run.end and run.end.at_s}
                        for run in record.runs
                    ],
                    "outages": [_outage_as_json(outage) for outage in record.outages],
                    "doubles": [{"at_s": at_s, "node": node} for at_s, node in record.split_brains],
                }
                for record in self.services
            },
            "unplanned_events": [
                {name: _outage_as_json(outage) for name, outage in event} for event in self.unplanned_events
            ],
            "silences": [silence._asdict() for silence in self.silences],
            "deeds": [
                {
                    "at_s": at_s,
                    "node": record.node,
                    "service": record.service,
                    "what": record.text,
                    "why": record.reason,
                    "outcome": outcome.value,
                    "answer": answer,
                }
                for at_s, record, outcome, answer in self.orders
            ],
            "remarks": list(self.remarks),
        }


def build(
    journals: Sequence[Sequence[JournalRecord]],  # the nodes' journals, ours first; oldest entry first
    services: Mapping[str, str],  # the node that runs each known service; "" if none does
    links: Sequence[Link],  # the configured heartbeat links
    since_s: float,
    now_s: float,
    remarks: Sequence[str] = (),  # notes on missing journals, to be shown in the report
) -> Report:
    records, clock_remarks = merge_journals([journal for journal in journals if journal])
    if not records:
        return Report(since_s, now_s, (), (), (), (), tuple(remarks))
    begin_s = min(max(since_s, records[0].at_s), now_s)
    histories = build_histories(records)
    return Report(
        begin_s,
        now_s,
        tuple(sorted({timed_record.record.node for timed_record in records} | {link.node for link in links})),
        tuple(
            _clip_history(histories.get(name, History(name)), begin_s, now_s, services.get(name, ""))
            for name in sorted({*services, *(name for name in histories if not histories[name].is_removed)})
        ),
        tuple(_SilenceFinder(links, begin_s).silences(records, now_s)),
        tuple(order for order in _orders(records, histories) if order.at_s >= begin_s),
        (*clock_remarks, *remarks),
    )


def _orders(records: Sequence[TimedRecord], histories: Mapping[str, History]) -> Iterator[Order]:
    ends: dict[tuple[str, str], tuple[OrderOutcome, str]] = {}
    for _at_s, record in records:
        facts = record.facts
        if record.kind == OUTCOME and facts.after in list(OrderOutcome):
            ends[record.service, facts.order] = OrderOutcome(facts.after), record.reason
        elif record.kind == "node" and facts.after == ONLINE and not facts.who:  # 0.9.0 writes only this
            ends[record.service, facts.order] = OrderOutcome.REFUSED, record.text
    begun = {outage.cause.order for history in histories.values() for outage in history.outages}
    for at_s, record in _first_entries(records):
        default = OrderOutcome.DONE if record.facts == DONE_AT_ONCE else OrderOutcome.UNKNOWN
        outcome, answer = ends.get((record.service, record.facts.order), (default, ""))
        if outcome is OrderOutcome.REFUSED and not record.service and record.facts.order in begun:
            outcome = OrderOutcome.CANCELLED  # a standby has stopped a service before it was called off
        yield Order(at_s, record, outcome, answer)


def _first_entries(records: Sequence[TimedRecord]) -> Iterator[TimedRecord]:
    """Yield the first entry of each operator's command, for a service or for a node."""
    standby_texts = set()  # each node journals a standby
    typed_switches: set[tuple[str, str]] = set()  # the node that runs the service journals a switch again
    for timed in records:
        record = timed.record
        facts = record.facts
        if record.kind == "node" and facts.who and (facts.order, record.text) not in standby_texts:
            standby_texts.add((facts.order, record.text))
            yield timed
        elif (facts.node, record.service) in typed_switches and facts.part == "switch":
            typed_switches.remove((facts.node, record.service))
        elif record.kind == "operator" and (facts.who or not record.service):
            if facts.part == "switch" and not facts.node:
                typed_switches.add((record.node, record.service))
            yield timed


def _clip_history(history: History, begin_s: float, now_s: float, running_node: str) -> History:
    """Return a service's history, cut to the report's period; a run still in progress ends now."""
    now_span = Moment(now_s, now_s, now_s)
    closed_runs = [run._replace(end=run.end or now_span) for run in history.runs]
    if not closed_runs and running_node:  # the service was started before the oldest journal entry
        closed_runs = [UpPeriod(running_node, Moment(begin_s, begin_s, begin_s), now_span)]
    return History(
        history.service,
        tuple(
            run._replace(begin=run.begin._replace(at_s=max(run.begin.at_s, begin_s)))
            for run in closed_runs
            if run.end is not None and run.end.at_s > begin_s
        ),
        tuple(outage for outage in history.outages if outage.end is None or outage.end.at_s > begin_s),
        tuple(split_brain for split_brain in history.split_brains if split_brain[0] >= begin_s),
    )


def _outage_as_json(outage: Outage) -> dict[str, object]:
    return {
        "begin_s": outage.begin.at_s,
        "begin_between": outage.begin[1:],
        "end_s": None if outage.end is None else outage.end.at_s,
        "away_between": None
        if outage.end is None
        else [round(each, 1) for each in outage.duration_range(0.0)],
        "kind": outage.kind.value,
        "source": outage.source,
        "target": outage.target,
        "part": outage.resource,
        "why": dated_cause_text(outage),
        "failures": [str(failure) for failure in outage.failures],
        "is_asked": outage.cause.is_planned,
    }


class _SilenceFinder:
    """Finds the longest silence of each path from a sending node to a listening node."""

    def __init__(self, links: Sequence[Link], begin_s: float) -> None:
        self._report_begin_s = begin_s
        nodes = list(dict.fromkeys(link.node for link in links))
        self._longest_by_path: dict[tuple[str, str], PathSilence] = {}
        for link in links:
            medium = f"{link.type.value} {link.device}"
            for node in nodes:
                if node != link.node:
                    silence = PathSilence(link.id, medium, link.node, node, link.timeout_s)
                    self._longest_by_path[link.id, node] = silence
        self._silent_since_s: dict[tuple[str, str], float] = {}

    def silences(self, timed_records: Sequence[TimedRecord], now_s: float) -> list[PathSilence]:
        """Return the silences of each path, in the order of the monitor file."""
        for at_s, record in timed_records:
            if record.kind == "link":
                self._on_link_entry(at_s, record)
            elif record.kind == "peer" and record.facts.after == HEARD:
                self._drop_silences(record.facts.node, record.node)
            elif record.kind == "node" and record.facts.life:
                self._drop_silences("", record.node)
        for (link, listener), since_s in self._silent_since_s.items():
            self._add_gap(link, listener, now_s - since_s, now_s, is_over=False)
        return list(self._longest_by_path.values())

    def _on_link_entry(self, at_s: float, record: JournalRecord) -> None:
        facts = record.facts
        path_key = (record.facts.part, record.node)
        if facts.after == "DOWN":
            self._silent_since_s[path_key] = at_s - (facts.seconds or 0.0)
        elif facts.after == "UP" and path_key in self._silent_since_s:
            self._add_gap(*path_key, at_s - self._silent_since_s.pop(path_key), at_s)
        elif not facts.after and facts.seconds is not None:
            self._add_gap(*path_key, facts.seconds, at_s)

    def _drop_silences(self, sender: str, listener: str) -> None:
        """Drop open silences that no path caused: the sender was off, or the listener was not running."""
        for key in [key for key in self._silent_since_s if key[1] == listener]:
            if not sender or (key in self._longest_by_path and self._longest_by_path[key].sender == sender):
                del self._silent_since_s[key]

    def _add_gap(self, link: str, listener: str, silent_s: float, at_s: float, is_over: bool = True) -> None:
        longest_gap = self._longest_by_path.get((link, listener))
        if longest_gap is None or at_s < self._report_begin_s:
            return
        timeout_count = longest_gap.too_long + (silent_s > longest_gap.timeout_s)
        if longest_gap.silent_s is None or silent_s > longest_gap.silent_s:
            longest_gap = longest_gap._replace(silent_s=round(silent_s, 1), at_s=at_s, is_over=is_over)
        self._longest_by_path[link, listener] = longest_gap._replace(too_long=timeout_count)
