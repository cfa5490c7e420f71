"""Decides what follows from a monitored resource's status: rows with an ID and a sentence.

Asked only where the service is STARTED and nothing else is to be done with it. A row is chosen by
what the agent says of the resource, how often it was restarted, and whether another node can take
the service. Rows are tried in order; the first that matches decides. The table never acts:
`services/resource_monitor` does. Dumped after the decision table, and drawn into the documentation.

Source: the agents' resource monitor (restart, then the monitor action). Ours: an answer "unknown"
never moves a service, and a person's stop is obeyed; nothing moves before a second look, nor to a node that
cannot take it, nor again and again. The counters decide only where the next try is: what cannot move is tried
here.
"""

import enum
from dataclasses import dataclass
from typing import Any

from opensvc_hb.core.model.config import MonitorAction
from opensvc_hb.core.model.states import Status
from opensvc_hb.core.queries.takeover_candidates import TakeoverReadiness


class MonitorVerdict(enum.IntEnum):
    """What a row asks for. Among a service's resources the highest number wins."""

    REST = 1  # nothing is wrong
    HOLD = 2  # change nothing until the situation changes
    STAY = 3  # the service cannot move: restart the resource here, as often as it takes
    WAIT = 4  # change nothing until the pause between restarts, or the wait for a link, is over
    LOOK = 5  # probe the resource again at once
    RESTART = 6  # restart the resource here
    PREPARE = 7  # run the service's `pre_monitor_action` first
    FREEZE_STOP = 8  # stop the service here and freeze it
    SWITCH = 9  # stop the service here and leave it to the other node
    REBOOT = 10
    CRASH = 11


class RestartBudget(enum.Enum):
    """Is the resource restarted before its service may move?"""

    LEFT = "left"
    PAUSED = "paused"  # the last restart is too recent, or the resource's manager is about to restart it
    SPENT = "spent"  # the resource's section allows no further restart


@dataclass(frozen=True)
class MonitorSituation:
    """The inputs of the table for one monitored resource."""

    answer: Status
    tries: RestartBudget = RestartBudget.SPENT
    confirmed: bool = False  # the resource was found down twice in a row
    taker: TakeoverReadiness = TakeoverReadiness.READY
    moved_often: bool = False  # the service has reached its limit of automatic moves
    action: MonitorAction = MonitorAction.SWITCH
    unprepared: bool = False  # the service has a `pre_monitor_action` that has not run yet
    awaits_link: bool = False  # the resource has no link or its disk waits, and the wait is not over
    is_unseen: bool = False  # the resource has never been up on this node
    is_left_alone: bool = False  # a person or a package manager has stopped a resource of the service


@dataclass(frozen=True)
class MonitorRule:
    """One row; a field that is None matches anything."""

    id: str
    verdict: MonitorVerdict
    sentence: str
    answer: Status | None = None
    tries: RestartBudget | None = None
    confirmed: bool | None = None
    taker: frozenset[TakeoverReadiness] | None = None
    moved_often: bool | None = None
    action: MonitorAction | None = None
    unprepared: bool | None = None
    awaits_link: bool | None = None
    is_unseen: bool | None = None
    is_left_alone: bool | None = None

    @property
    def alarm(self) -> bool:
        """Whether an operator should look: the fault has outlasted its restarts, or cannot be handled."""
        is_stuck = self.verdict in (MonitorVerdict.HOLD, MonitorVerdict.STAY)
        return (is_stuck and self.answer is not Status.STOPPED) or self.verdict >= MonitorVerdict.PREPARE

    def matches(self, situation: MonitorSituation) -> bool:
        return (
            (self.answer is None or situation.answer is self.answer)
            and (self.tries is None or situation.tries is self.tries)
            and (self.confirmed is None or situation.confirmed is self.confirmed)
            and (self.taker is None or situation.taker in self.taker)
            and (self.moved_often is None or situation.moved_often is self.moved_often)
            and (self.action is None or situation.action is self.action)
            and (self.unprepared is None or situation.unprepared is self.unprepared)
            and (self.awaits_link is None or situation.awaits_link is self.awaits_link)
            and (self.is_unseen is None or situation.is_unseen is self.is_unseen)
            and (self.is_left_alone is None or situation.is_left_alone is self.is_left_alone)
        )


def _stays(rule_id: str, reason: str, **conditions: Any) -> MonitorRule:
    sentence = f"the monitored resource is down, and {reason}: the service stays here"
    return MonitorRule(rule_id, MonitorVerdict.STAY, sentence, **conditions)


def _takers(*names: str) -> frozenset[TakeoverReadiness]:
    return frozenset(TakeoverReadiness[name] for name in names)


MONITOR_RULES: tuple[MonitorRule, ...] = (
    MonitorRule("M1", MonitorVerdict.REST, "the monitored resource is up", answer=Status.UP),
    MonitorRule(
        "M2",
        MonitorVerdict.HOLD,
        "whether the monitored resource is up is unknown: that never moves a service",
        answer=Status.UNKNOWN,
    ),
    MonitorRule(
        "M21",
        MonitorVerdict.HOLD,
        "the monitored resource has never been seen up on this node, so its status may be wrong: nothing is "
        "restarted or moved for it",
        is_unseen=True,
    ),
    MonitorRule(
        "M22",
        MonitorVerdict.HOLD,
        "a person has stopped the monitored resource: it stays stopped, and the service stays here",
        answer=Status.STOPPED,
    ),
    MonitorRule(
        "M18",
        MonitorVerdict.HOLD,
        "the monitored resource was stopped while a package manager or a deployment runs: nothing is started "
        "until that has ended",
        answer=Status.UPGRADING,
    ),
    MonitorRule(
        "M19",
        MonitorVerdict.RESTART,
        "the monitored resource is down without a failure or an order: it is started again here",
        answer=Status.ENDED,
    ),
    # The resource is down: restart it here, as often as its section allows.
    MonitorRule(
        "M3",
        MonitorVerdict.WAIT,
        "the monitored resource is down: it is restarted here after a pause",
        tries=RestartBudget.PAUSED,
    ),
    MonitorRule(
        "M4",
        MonitorVerdict.RESTART,
        "the monitored resource is down: it is restarted here",
        tries=RestartBudget.LEFT,
    ),
    # No restart is left: move the service, if that can help.
    MonitorRule(
        "M5",
        MonitorVerdict.LOOK,
        "the monitored resource is down and not to be restarted: it is checked once more before "
        "the service moves",
        confirmed=False,
        awaits_link=False,
    ),
    _stays("M6", "monitor or monitor_action allows no move", action=MonitorAction.NONE),
    _stays("M23", "a person or an upgrade has stopped a part of the service", is_left_alone=True),
    _stays("M7", "no other node may run the service", taker=_takers("NOBODY")),
    _stays("M8", "no other node is heard in both directions", taker=_takers("UNHEARD")),
    _stays("M9", "the service is frozen where it could go", taker=_takers("FROZEN")),
    _stays("M10", "the service has failed where it could go", taker=_takers("FAILED")),
    _stays("M11", "no other node can start it", taker=_takers("BUSY", "UNABLE", "UNFIT", "EXCLUDED")),
    _stays("M12", "the monitor has moved the service as often as max_moves allows", moved_often=True),
    MonitorRule(
        "M20",
        MonitorVerdict.WAIT,
        "the monitored address has no link, or the monitored disk does not answer: the service moves if that "
        "lasts for its time limit, and another node has the link or can read the disk",
        awaits_link=True,
    ),
    MonitorRule(
        "M13",
        MonitorVerdict.PREPARE,
        "the monitored resource is down and another node can take the service: its pre_monitor_action is "
        "run first",
        unprepared=True,
    ),
    MonitorRule(
        "M14",
        MonitorVerdict.FREEZE_STOP,
        "the monitored resource is down and another node can take the service: it stops here and stays "
        "frozen here",
        action=MonitorAction.FREEZE_STOP,
    ),
    MonitorRule(
        "M15",
        MonitorVerdict.SWITCH,
        "the monitored resource is down and another node can take the service: it is switched there",
        action=MonitorAction.SWITCH,
    ),
    MonitorRule(
        "M16",
        MonitorVerdict.REBOOT,
        "the monitored resource is down and another node can take the service: this node is rebooted",
        action=MonitorAction.REBOOT,
    ),
    MonitorRule(
        "M17",
        MonitorVerdict.CRASH,
        "the monitored resource is down and another node can take the service: this node is crashed",
        action=MonitorAction.CRASH,
    ),
)


def decide_monitored(situation: MonitorSituation) -> MonitorRule:
    for rule in MONITOR_RULES:
        if rule.matches(situation):
            return rule
    raise AssertionError(f"the monitor's table has no row for {situation}")
