"""The alarms about the start, the stop and the state of a service."""

from opensvc_hb.node.finding.alarm import Alarm, Case, Effect, Level, LongCase, Screen
from opensvc_hb.node.finding.severity import ERROR, WARNING
from opensvc_hb.node.finding.traits import Basis, Obstacle, Topic, Traits, Urgency

_RULE = "{problem}< ({detail})><: {outcome}>"
_IF_OFF = "only if you know that {peer} is powered off:"
# By variant, which names the next step.
_RULE_TEXTS = {
    "": _RULE,
    "why": _RULE + "; why:",
    "look": _RULE + "; look:",
    "look-there": _RULE + "; look there:",
    "agent": _RULE + ";",
    "repair": _RULE + "; after the repair:",
    "repair-there": _RULE + "; after the repair, on {peer}:",
    "repair-link": _RULE + "; repair the link that fails:",
    "force": _RULE + "; to start it anyway:",
    "stop-one": _RULE + "; stop one of them, here:",
    "let-stop": _RULE + "; to let it stop:",
    "at-once": _RULE + "; to try now:",
    "stop-rest": _RULE + "; stop what is left of it, or repair its stop, then:",
    "stop-without-lease": _RULE + "; the lease has expired, so another node may run it; stop the rest, then:",
    "restart": _RULE + "; to restart it:",
    "start": _RULE + "; to have it started:",
    "start-here": _RULE + "; to start it here:",
    "follow": _RULE + "; to move the service there:",
    "switch": _RULE + "; to move it where clients reach it:",
    "confirm-dead": _RULE + "; " + _IF_OFF,
    "repair-or-confirm": _RULE + "; repair the networks of {peer}, or, " + _IF_OFF,
    "disk-waits": "the lease has expired, and the guardian waits for its reserved disk; repair the network:",
    "peer-writes": "{peer} is alive and may run it, only the networks have failed; look:",
    "peer-has-power": "{peer} has power and may run it ({detail}); repair the networks:",
    "never-written": (
        "{peer} has never written its heartbeat area, so nothing proves that it does not run there; if its "
        "daemon was never started, run there:"
    ),
}

ALARMS = {
    "start-failed": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.RULE, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=20, names_guard=False, repeats=(), unplaced=()),
        *(LongCase(variant, text) for variant, text in _RULE_TEXTS.items()),
    ),
    "start-retried": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=30, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "its start failed here< ({detail})>, tried {times}; the next try in {left_s} s; to try now:",
            "{service} failed to start on {node}<: {detail}>.",
            "",
            "The next try is in {left_s} s. Repair the cause, then:",
        ),
        Case(
            "blocked",
            "its start failed here< ({detail})>, tried {times}; not now: {reason}; to try now:",
            "{service} failed to start on {node}<: {detail}>.",
            "It is not tried again on {node} now.",
            "Repair the cause, then:",
        ),
        Case(
            "runs-elsewhere",
            "its start failed here< ({detail})>, tried {times}; it runs on {active}; after the repair, "
            "test a start on the failed node:",
            "{service} failed to start on {node}<: {detail}>.",
            "It runs on {active}.",
            "Repair the cause, then test a move to {node}:",
        ),
        Case(
            "standby",
            "its start failed here< ({detail})>, tried {times}; a node in maintenance mode does not "
            "try again; to end that mode:",
            "{service} failed to start on {node}<: {detail}>.",
            "A node in maintenance mode does not try again.",
            "Repair the cause, then end maintenance mode:",
        ),
    ),
    "start-failed-earlier": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "its last start here failed< ({detail})>, so a takeover may fail; after the repair, test a "
            "start with:",
            "The last start of {service} on {node} failed<: {detail}>.",
            "A takeover may fail too.",
            "Repair the cause, then test a move:",
        ),
    ),
    "stop-failed": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.RULE, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=10, names_guard=False, repeats=(), unplaced=()),
        *(LongCase(variant, text) for variant, text in _RULE_TEXTS.items()),
    ),
    "action-slow": Alarm(
        Level([WARNING], remark="after 60 s, or half of the time limit"),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "its {subject} has run for {running_s} s<, and waits for {program}><; it is ended in {left_s} "
            "s ({subject}_timeout)>; to end it now:",
            "The {subject} of {service} on {node} has run for {running_s} s<, and waits for {program}>.",
            "Clients wait.< It is ended in {left_s} s.>",
            "If it hangs, end it now:",
        ),
    ),
    "copy-is-old": Alarm(
        Level([ERROR], remark="rule R18"),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=75, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "it is not started here, because {peer} has run it for up to {lost} after the last copy; bring "
            "{peer} back, or give those writes up by hbmgr start {service} --force",
            "{service} [is|are] stopped: {peer} has newer data than {node}.",
            "A start on {node} would lose the writes of up to {lost}.",
            "Bring {peer} back. If its data are gone, run hbmgr start {service} --force on {node}.",
        ),
    ),
    "service-rule": Alarm(
        Level([ERROR], remark="the rule in `subject` needs an operator"),
        Traits(Urgency.RISK, Basis.NODE, Topic.RULE, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=80, names_guard=True, repeats=(), unplaced=()),
        *(LongCase(variant, "{state}: " + text) for variant, text in _RULE_TEXTS.items()),
        Effect(
            "switch",
            "clients cannot reach {services} on {nodes}",
            None,
            (50, "Clients cannot reach {service} on {node}."),
        ),
    ),
    "status-unknown": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.DOUBT, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "whether it runs here is unknown< ({detail})>, so this node does not take it over:",
            "{node} cannot tell whether it runs {service}<: {detail}>.",
            "{node} cannot take over.",
            "To see which check fails:",
        ),
    ),
    "up-though-stopped": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.DANGER, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "it is stopped here, but {extent} of it is up: if the other node runs it, both write to its "
            "data; svcmgr -s {svcname} print status shows what is up; to stop it here:",
            "{service} should be stopped on {node}, but {extent} of it is up.",
            "Two nodes may write to the same data.",
            "To stop it on {node}:",
        ),
        Case(
            "stale",
            "{place} was mounted here while {owner} had the service, which cannot start here now. An "
            "unmount or a normal reboot would write outdated blocks to the disk. Reset the whole node that "
            "has the mount:",
            "{node} had {place} mounted while {owner} ran {service}.",
            "An unmount or a normal reboot would damage the data.",
            "Do not unmount. Reset {node} at once:",
        ),
        # A stop keeps an address that the service has not added.
        Case(
            "stray",
            "it is stopped here, but a part of it is up ({parts}): if the other node runs it, both use "
            "that part; release it by hand, or stop the service here:",
            "{service} should be stopped on {node}, but a part of it is up: {parts}.",
            "Two nodes may use that part at once.",
            "Remove or unmount it on {node} by hand.",
        ),
    ),
}
