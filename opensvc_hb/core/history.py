"""Which node ran a service when, and what caused each outage? The event journals, merged into one history.

A node's own journal is trusted. Other nodes' reports about it count only for times that it does not cover. A
node that fell silent ran nothing from its last beat on, unless its own journal, or its return, says
otherwise. If nobody saw the end of a run, only its bounds are known: see `TimeRange`.

Used by commands, reports, notifications and the simulator. Pure.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from typing import Deque, Dict, List, Mapping, NamedTuple, Optional, Sequence, Tuple

from opensvc_hb.core.clocks import Moment, in_one_order
from opensvc_hb.core.journal_entry import BOOTED, HEARD, RESTARTED, SILENT, Facts, JournalRecord

UP = frozenset({"STARTED", "FROZEN_START"})
FAILED = frozenset({"START_FAILED", "STOP_FAILED"})
# Kind and interval of the entry by which an otherwise idle node shows that it is alive.
ALIVE, SIGN_S = "alive", 60.0
_SIGN_MAX_S = SIGN_S + 5.0  # the longest gap between such entries on a busy node
# Times this close count as equal; an entry may also be written this long after the node's last beat.
_NEAR_S = 1.0
_HEARD_AGAIN = frozenset({"alive", "one-way"})
_BY_LEASE = "U12"  # the rule of a takeover from a node whose lease has expired


class When(NamedTuple):
    """A time in seconds since 1970: `at_s` is the best estimate, `after_s` and `before_s` are its bounds."""

    at_s: float
    after_s: float
    before_s: float

    @property
    def is_known(self) -> bool:
        """Tell whether the time is known to within a second."""
        return self.before_s - self.after_s <= _NEAR_S


class Start(NamedTuple):
    """What began a run; `taken_from`: the silent node that had the service before, "" for none."""

    at_s: float = 0.0
    why: str = ""
    rule: str = ""
    taken_from: str = ""


class Cause(NamedTuple):
    """What ended a run."""

    why: str = ""
    rule: str = ""
    is_asked: bool = False  # an operator or a target ordered the stop
    is_lost: bool = False  # the node fell silent or went down


class Run(NamedTuple):
    """A period in which a service was up on one node."""

    node: str
    begin: When
    end: Optional[When] = None  # None: the service still runs
    # when the outage began, if before `end`: a resource was down, or the node was silent
    missed: Optional[When] = None
    start: Start = Start()
    cause: Cause = Cause()


class Failure(NamedTuple):
    """A start or stop failed on a node, or a resource was still down after its restart."""

    at_s: float
    node: str
    state: str
    why: str

    def __str__(self) -> str:
        return f"{self.state} on {self.node}{f': {self.why}' if self.why else ''}"


class Outage(NamedTuple):
    """A period in which a service was up on no node, or a monitored resource was down."""

    begin: When
    end: Optional[When]  # None: the outage goes on
    source: str  # the node on which the service had been up
    target: str  # the node on which the service came up, or was tried last; "" for none
    cause: Cause = Cause()
    start: Start = Start()  # the start of the run that ended the outage, or the last attempt
    part: str = ""  # the resource that was down while the service stayed; "" for the whole service
    failures: Tuple[Failure, ...] = ()  # starts and stops that failed during the outage

    @property
    def is_takeover(self) -> bool:
        """Tell whether the outage ended with a takeover from a silent node."""
        return self.start.taken_from == self.source

    def away_s(self, now_s: float) -> float:
        """Return the estimated length of the outage; an open outage counts until `now_s`."""
        return max(0.0, (now_s if self.end is None else self.end.at_s) - self.begin.at_s)

    def away_between(self, now_s: float) -> Tuple[float, float]:
        """Return the shortest and the longest possible length of the outage."""
        end = _at(now_s) if self.end is None else self.end
        return max(0.0, end.after_s - self.begin.before_s), max(0.0, end.before_s - self.begin.after_s)


class History(NamedTuple):
    """The runs and outages of a service, the oldest first."""

    service: str
    runs: Tuple[Run, ...] = ()
    outages: Tuple[Outage, ...] = ()
    # for each time that the service was up on two nodes: when that ended, and the node that stopped
    doubles: Tuple[Tuple[float, str], ...] = ()


def histories(journals: Sequence[Sequence[JournalRecord]]) -> Dict[str, History]:
    """Return the history of each service that the journals name, by its hb name."""
    # `journals`: of each node its own entries, the oldest first; one is enough. All times are by the clock
    # of the node whose journal comes first.
    return of_moments(in_one_order(journals)[0])


def of_moments(moments: Sequence[Moment]) -> Dict[str, History]:
    """Return the histories from entries that are sorted by time."""
    spoke: Dict[str, Tuple[float, float]] = {}
    for moment in moments:
        node = moment.record.node
        spoke[node] = spoke.get(node, (moment.at_s, 0.0))[0], moment.at_s
    historian = Historian(spoke)
    for at_s, record in moments:
        historian.take(at_s, record)
    return {service: historian.of(service) for service in historian.services}


def last_outages(known: Mapping[str, History], count: int = 10) -> List[Tuple[str, Outage]]:
    """Return the last moves and outages of all services, each with the service's name, the newest first."""
    found = [(service, outage) for service, history in known.items() for outage in history.outages]
    return sorted(found, key=lambda each: each[1].begin.at_s, reverse=True)[:count]


@dataclass
class _Node:
    """What is known of a node."""

    first_s: float  # the time of the earliest information about the node
    word_s: float  # the time of the latest information
    unheard_s: float = 0.0  # from then until its present daemon started, the node heard no peer
    tells_often: bool = False  # the node writes an `alive` entry at least once a minute
    silent_s: Optional[float] = None  # as a peer reports it; None if no peer reports a silence
    has_left: bool = False  # the node left cleanly: services that it did not stop keep running
    is_new: bool = False  # a new daemon was heard, which has not reported its services yet
    earlier_s: float = 0.0  # `last_s` before that daemon was heard


class _Service:
    """A service's history so far. The dictionaries are keyed by node."""

    def __init__(self, kept: Optional[int]) -> None:
        self.over: Deque[Run] = deque(maxlen=kept)
        self.up: Dict[str, Run] = {}
        self.doubt: Dict[str, Run] = {}  # closed only because the node is silent
        self.starts: Dict[str, Start] = {}  # the last start that has not led to a run
        self.failures: Deque[Failure] = deque(maxlen=kept)
        self.breaks: Deque[Outage] = deque(maxlen=kept)  # past ones, while the service stayed
        self.broken: Dict[str, Dict[str, Outage]] = {}  # by node and resource
        self.order = ""  # the text of the last operator's order
        self.lives: Dict[str, int] = {}  # of the daemon that last reported the service's state
        self.is_off = False  # whether the service's target is off

    def begins(self, node: str, begin: When) -> None:
        """Record that the service is up on a node; a new run begins unless one is open there."""
        self.goes_on(node)
        if node not in self.up:
            self.up[node] = Run(node, begin, start=self.starts.pop(node, Start()))

    def goes_on(self, node: str) -> None:
        """Reopen a run that was closed only because its node was silent."""
        if node in self.doubt:
            self.up[node] = self.doubt.pop(node)._replace(end=None, missed=None, cause=Cause())

    def ends(self, node: str, end: When, cause: Cause) -> None:
        """Close the service's run on a node, if one is open."""
        if node in self.up:
            missed = min((outage.begin for outage in self.broken.pop(node, {}).values()), default=None)
            self.over.append(self.up.pop(node)._replace(end=end, missed=missed, cause=cause))

    def falls_silent(self, node: str, since_s: float) -> None:
        """Close the run on a silent node provisionally; `goes_on` or `stays_over` settles it."""
        self.ends(node, When(since_s, since_s, float("inf")), Cause(f"{node} was silent", is_lost=True))
        run = self.over.pop()
        self.doubt[node] = run._replace(missed=min(run.missed or _at(since_s), _at(since_s)))

    def stays_over(self, node: str, before_s: float) -> None:
        """Confirm that a provisionally closed run has ended, at `before_s` at the latest."""
        run = self.doubt.pop(node, None)
        if run is not None and run.end is not None:
            self.over.append(run._replace(end=run.end._replace(before_s=before_s)))

    def comes_back(self, node: str, is_new_life: bool) -> None:
        """Decide whether a silent node that is heard again can still have its old run.

        If the service was taken over and has ended since, the node may have started it again. The old run is
        over if the node's lease had expired, or if another daemon reports.
        """
        run = self.doubt.get(node)
        if run is None or self.up:
            return
        for start in (later.start for later in self.over):
            is_takeover = start.taken_from == node and start.at_s > run.begin.at_s
            if is_takeover and (is_new_life or start.rule == _BY_LEASE):
                self.stays_over(node, start.at_s)
                return


class Historian:
    """Builds the history of every service from journal entries in chronological order."""

    def __init__(
        self,
        # the period that each node's own journal covers: peers' reports about that period are ignored
        spoke: Optional[Mapping[str, Tuple[float, float]]] = None,
        kept: Optional[int] = None,  # runs, failures and outages to keep for each service; None: all
    ) -> None:
        self.services: Dict[str, _Service] = {}
        self._spoke, self._kept = spoke or {}, kept
        self._nodes: Dict[str, _Node] = {}

    def take(self, at_s: float, record: JournalRecord) -> None:
        """Add the next journal entry, which was written at `at_s`."""
        facts = record.facts
        known = self._node(record.node, at_s)
        if record.kind == "node" and facts.after in (BOOTED, RESTARTED):
            if facts.after == BOOTED:
                self._went_down(record.node, known, at_s)
            known.silent_s, known.has_left, known.unheard_s = None, False, known.word_s
        elif known.silent_s is not None and at_s > known.silent_s + _NEAR_S:
            self._lives_on(record.node, known)
        if record.service:
            if record.service not in self.services:
                self.services[record.service] = _Service(self._kept)
            self._of_service(self.services[record.service], at_s, record)
        elif facts.node and record.kind == "peer":
            self._of_peer(at_s, facts)
        known.word_s, known.tells_often = at_s, known.tells_often or record.kind == ALIVE

    def _node(self, node: str, at_s: float) -> _Node:
        return self._nodes.setdefault(node, _Node(at_s, at_s))

    def _is_told(self, node: str, at_s: float) -> bool:
        """Tell whether a node's own journal covers this moment."""
        begin_s, end_s = self._spoke.get(node, (at_s + 2 * _NEAR_S, at_s))
        return begin_s - _NEAR_S <= at_s <= end_s + _NEAR_S

    # -- nodes come and go ------------------------------------------------------------------

    def _went_down(self, node: str, known: _Node, at_s: float) -> None:
        """Close all runs on a node, because the node has booted."""
        before_s = min(at_s, known.word_s + _SIGN_MAX_S) if known.tells_often else at_s
        end = When(known.word_s if known.tells_often else at_s, known.word_s, before_s)
        for service in self.services.values():
            service.starts.pop(node, None)
            service.stays_over(node, at_s)
            service.ends(node, end, Cause(f"{node} went down", is_lost=True))

    def _lives_on(self, node: str, known: _Node) -> None:
        """Reopen the runs on a node that turns out to have been alive while it was silent."""
        known.silent_s = None
        for service in self.services.values():
            service.goes_on(node)

    def _of_peer(self, at_s: float, facts: Facts) -> None:
        known = self._node(facts.node, at_s)
        if facts.after == HEARD:
            known.is_new, known.has_left, known.earlier_s = True, False, known.word_s
            return
        if facts.after == "left":
            known.has_left = True
        elif facts.after in _HEARD_AGAIN:
            last_s = self._spoke.get(facts.node, (0.0, 0.0))[1]  # its own later entries are more exact
            if known.silent_s is not None and not known.is_new and last_s <= known.silent_s + _NEAR_S:
                self._lives_on(facts.node, known)
            known.is_new = False
        elif facts.after == SILENT and facts.seconds is not None and not known.has_left:
            for service in self.services.values():
                self._falls_silent(service, facts.node, at_s - facts.seconds)
            return
        if not self._is_told(facts.node, at_s):
            known.word_s = at_s

    def _falls_silent(self, service: _Service, node: str, since_s: float) -> None:
        """Close the run on a silent node at its last beat, unless the node has journaled something since."""
        known = self._node(node, since_s)
        if node in service.up and known.word_s <= since_s + _NEAR_S:
            known.silent_s = since_s
            service.falls_silent(node, since_s)

    def _is_taken(self, service: _Service, node: str, since_s: float) -> None:
        """Record a takeover from a silent node; infer the run there if no journal shows it."""
        if not (service.over or service.up or service.doubt or self._is_told(node, since_s)):
            first_s = min(self._node(node, since_s).first_s, since_s)
            service.begins(node, When(first_s, first_s, since_s))
        self._falls_silent(service, node, since_s)

    # -- services ---------------------------------------------------------------------------

    def _of_service(self, service: _Service, at_s: float, record: JournalRecord) -> None:
        facts, node = record.facts, record.node
        if record.kind == "peer state":
            if not self._is_told(facts.node, at_s):
                self._is_heard(service, node, at_s, facts)
        elif record.kind == "adopt":
            self._is_found(service, node, at_s, facts)
        elif facts.who:
            service.order = record.reason if record.kind == "wish" else record.text
            service.is_off = facts.part == "off" if record.kind == "wish" else service.is_off
        elif facts.after.isupper():
            is_asked = record.kind != "alarm"
            is_ordered = is_asked and record.rule == "D1" and service.order
            why = service.order if is_ordered else record.reason.replace("this node", node)
            if facts.after == "STARTING":
                if facts.seconds is not None:
                    self._is_taken(service, facts.node, at_s - facts.seconds)
                service.starts[node] = Start(at_s, record.reason, record.rule, facts.node)
            elif record.rule == "B1" and service.over:  # nothing was stopped, so the run goes on
                service.doubt[node] = service.over.pop()
            self._changes(service, node, at_s, facts, Cause(why, record.rule, is_asked), at_s)
        elif facts.part and facts.after:
            self._of_part(service, at_s, record, facts)

    def _is_heard(self, service: _Service, hearer: str, at_s: float, facts: Facts) -> None:
        """Record a state change on a node that only another node's journal reports."""
        known = self._node(facts.node, at_s)
        is_new_life = facts.life not in (0, service.lives.get(facts.node, facts.life))
        # A new daemon is heard some seconds before it knows its services.
        unheard_s = max(known.earlier_s if is_new_life else known.word_s, self._nodes[hearer].unheard_s)
        if facts.before != "UNKNOWN":
            known.word_s = at_s
            cause = Cause(service.order, is_asked=True) if service.is_off else Cause()
        else:  # the node was not heard before, and may have been off
            service.comes_back(facts.node, is_new_life)
            cause = Cause(f"{facts.node} came back without it", is_lost=True)
        if facts.life:
            service.lives[facts.node] = facts.life
        self._changes(service, facts.node, at_s, facts, cause, unheard_s)

    def _changes(
        self, service: _Service, node: str, at_s: float, facts: Facts, cause: Cause, unheard_s: float
    ) -> None:
        """Record a state change of the service on a node."""
        # A state that was UNKNOWN was not heard, and may have changed at any time since `unheard_s`.
        since_s = at_s if facts.before != "UNKNOWN" else min(unheard_s, at_s)
        if facts.after in UP:
            service.begins(node, When(since_s, since_s, at_s))
            return
        if facts.before in UP:
            service.goes_on(node)
            first_s = self._node(node, at_s).first_s
            service.begins(node, When(first_s, first_s, at_s))  # it may predate the journal
        service.stays_over(node, at_s)
        service.ends(node, When(at_s, since_s, at_s), cause)
        if facts.after in FAILED and facts.after != facts.before:
            service.failures.append(Failure(at_s, node, facts.after, cause.why))

    def _is_found(self, service: _Service, node: str, at_s: float, facts: Facts) -> None:
        """Record the state in which a new daemon found the service on its node."""
        known, run = self._nodes[node], service.up.get(node) or service.doubt.get(node)
        last_s = service.starts.get(node, Start()).at_s if run is None else run.begin.at_s
        since_s = known.unheard_s if 0 < last_s <= known.unheard_s else known.word_s
        if facts.after in UP:
            service.begins(node, When(since_s, since_s, at_s))
            return
        cause = Cause("it had ended while no daemon ran there", is_lost=True)
        service.ends(node, When(since_s, since_s, at_s), cause)
        service.stays_over(node, at_s)  # the guardian stopped the service, after the node's last beat

    def _of_part(self, service: _Service, at_s: float, record: JournalRecord, facts: Facts) -> None:
        """Record that a monitored resource went down or came back up."""
        broken = service.broken.setdefault(record.node, {})
        known = broken.get(facts.part)
        if known is not None and facts.after == "up":
            service.breaks.append(broken.pop(facts.part)._replace(end=_at(at_s)))
        elif known is not None and facts.after == "down" and record.rule != "M19":  # after an upgrade
            failures = (*known.failures, Failure(at_s, record.node, "down", record.text))
            broken[facts.part] = known._replace(failures=failures)
        elif known is None and facts.after in ("down", "upgrading") and record.node in service.up:
            cause = Cause(record.text, record.rule)
            broken[facts.part] = Outage(_at(at_s), None, record.node, record.node, cause, part=facts.part)

    # -- the result -------------------------------------------------------------------------

    def of(self, name: str) -> History:
        """Return the history of a service up to now."""
        service = self.services[name]
        found = [*service.over, *service.doubt.values(), *service.up.values()]
        runs = sorted(found, key=lambda run: run.begin.at_s)
        outages = [*service.breaks, *(one for broken in service.broken.values() for one in broken.values())]
        doubles: List[Tuple[float, str]] = []
        last = 0  # the index of the run that ended last so far
        for place in range(1, len(runs)):
            gone, run = runs[last], runs[place]
            if gone.end is not None and gone.end.after_s <= run.begin.before_s + _NEAR_S:
                runs[last], runs[place] = gone, run = _apart(gone, gone.end, run)
                outages.append(_between(service, gone, run))
            elif gone.node != run.node:
                first = min((gone, run), key=lambda each: each.end.after_s if each.end else float("inf"))
                doubles.append((first.end.after_s if first.end else run.begin.before_s, first.node))
            if gone.end is not None and (run.end is None or run.end >= gone.end):
                last = place
        if runs and runs[last].end is not None:
            outages.append(_between(service, runs[last], None))
        outages.sort(key=lambda outage: outage.begin.at_s)
        return History(name, tuple(runs), tuple(outages), tuple(doubles))


def _apart(gone: Run, end: When, run: Run) -> Tuple[Run, Run]:
    """Adjust two runs of a service that overlap only because their times are inexact."""
    at_s = max(end.after_s, min(end.at_s, run.begin.at_s))
    begin = run.begin._replace(at_s=max(at_s, run.begin.at_s))
    return gone._replace(end=end._replace(at_s=at_s)), run._replace(begin=begin)


def _at(at_s: float) -> When:
    return When(at_s, at_s, at_s)


def _between(service: _Service, gone: Run, back: Optional[Run]) -> Outage:
    """Return the outage between two runs; `back` is None if the outage is not over."""
    assert gone.end is not None, "it is over"
    begin = gone.missed or gone.end  # the service was unavailable from then on
    if back is not None and 0 < back.start.at_s < begin.before_s:
        begin = begin._replace(before_s=max(begin.after_s, back.start.at_s))
    since_s, end_s = begin.after_s, float("inf") if back is None else back.begin.before_s
    failures = tuple(one for one in service.failures if since_s <= one.at_s <= end_s)
    tries = [(start, node) for node, start in service.starts.items() if start.at_s >= since_s]
    start, target = max(tries, default=(Start(), "")) if back is None else (back.start, back.node)
    cause = gone.cause._replace(is_asked=gone.cause.is_asked and not failures)
    return Outage(begin, back and back.begin, gone.node, target, cause, start, "", failures)
