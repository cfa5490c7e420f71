"""The alarms about what a service needs on a node."""

from opensvc_hb.node.finding.alarm import Alarm, Brief, Case, Effect, Level, LongCase, Screen
from opensvc_hb.node.finding.catalog.phrases import BY_SYNC, FACT_CASES, NEWER_FILES, check_cases
from opensvc_hb.node.finding.severity import ERROR
from opensvc_hb.node.finding.traits import Basis, Obstacle, Topic, Traits, Urgency

_START_FAILS = "a start on {subject} would fail: {causes}"
_CANNOT_START = Brief("{node} cannot start {service}: {reason}.")

ALARMS = {
    "cannot-start": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.CHECK, Topic.OTHER, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=90, names_guard=False, repeats=(), unplaced=()),
        LongCase("etcd-fails", "etcd: {reason}<; what to do: {manual}>"),
        LongCase(
            "etcd-full",
            "etcd: {subject}: its database is full, and takes no more writes: see docs/2-setup/witness.md",
        ),
        LongCase(
            "etcd-independent",
            "etcd: {urls} are independent, so each node could get the lease from a different one: name "
            "members of one etcd",
        ),
        LongCase(
            "etcd-lacks-peer",
            "etcd: {url} has nothing of {subject} ({key}): start its daemon; if that runs, hbmgr check "
            "there shows which etcd it reaches",
        ),
        Case("status", "it could not start here: {reason}", *_CANNOT_START),
        Case("status-with-fix", "it could not start here: {reason}:", *_CANNOT_START),
        Case(
            "systemd",
            "systemd does not answer, so no unit can start or stop here; if that lasts, reset this node:",
            "systemd on {node} has not answered for a minute or more.",
            "{service} can neither start nor stop on {node}.",
            "If that lasts, reset that node:",
        ),
        *check_cases(
            Brief("{node} cannot start {service}: <{subject}: >{reason}."),
            with_sync=Brief(
                "{node} cannot start {service}: <{subject}: >{reason}.",
                "",
                "To copy it from the active node:",
            ),
        ),
        Effect("", "{nodes} cannot start {services}", None, (60, "{node} cannot start {service}.")),
    ),
    "nodes-differ": Alarm(
        Level([ERROR], remark="`subject` is the node"),
        Traits(Urgency.RISK, Basis.COMPARISON, Topic.OTHER, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case("", _START_FAILS, "A start of {service} on {subject} would fail: {causes}.", "", ""),
        Case("fetch", None, *NEWER_FILES),
        Case(
            "sync",
            _START_FAILS + BY_SYNC,
            "A start of {service} on {subject} would fail: {causes}.",
            "",
            "To give {subject} the files of {peer}:",
        ),
        *FACT_CASES,
    ),
    "check-failed": Alarm(
        Level([ERROR], remark="`subject` is the check"),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "{subject} {result} here ({detail})<; if only this node lacks its program: {sync}>",
            "{subject} of {service} {result} on {node}: {detail}.",
            "The service prefers a node on which the check passes.",
            "Repair what the check tests.",
        ),
    ),
    "service-stays": Alarm(
        Level([ERROR], remark="`subject` is the rule"),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case("", "{reason}", "{service} should leave {node}, but cannot: {reason}.", "", ""),
    ),
}
