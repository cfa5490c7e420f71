"""The alarms about a service on another node."""

from opensvc_hb.node.finding.alarm import Alarm, Brief, Case, Effect, Level, Screen
from opensvc_hb.node.finding.severity import ERROR
from opensvc_hb.node.finding.traits import Basis, Obstacle, Topic, Traits, Urgency

_FILE_VERSION = "{age} version of {file}< (there {time_there}, here {time_here})>"
_SYNC_DISCARDS = "< ({sync} would discard the newer one)>"
_SYNC_COPIES = "< ({sync} only copies the file, and does not apply it)>"
_LINE_DIFFERS = Brief(
    "{node} and {subject} do not have the same line for {service}.",
    "A takeover may fail.",
    "Make /etc/opensvc/hb/services equal on both nodes.",
)
_RIGHT_THERE = Brief(
    "{subject} has {age} version of {file} than {node}.",
    "After a takeover, {service} would run with other settings.",
    "If the version on {subject} is right:",
)
_RIGHT_HERE = Brief(
    "{subject} has {age} version of {file} than {node}.",
    "After a takeover, {service} would run with other settings.",
    "If the version on {node} is right:",
)

ALARMS = {
    "peer-lacks-service": Alarm(
        Level([ERROR], remark=""),
        # `hbmgr add` and the catch-up of a returned node bring it until the file has arrived.
        Traits(Urgency.RISK, Basis.PEER, Topic.OTHER, Obstacle.PEER, lasts_s=20),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "{subject} does not have {file}, or has it disabled, and cannot take it over: send it with:",
            "{subject} lacks the file of {service}, or its [hb#N].",
            "{subject} cannot take over.",
            "To send the file:",
        ),
        Case(
            "line",
            "{subject} does not know it, and cannot take it over: compare /etc/opensvc/hb/services",
            *_LINE_DIFFERS,
        ),
    ),
    "peer-action-failed": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.PEER, Topic.OTHER, Obstacle.PEER, lasts_s=0),
        Screen(
            outage_rank=None,
            down_rank=None,
            names_guard=False,
            repeats=["start-failed", "start-retried", "stop-failed"],
            unplaced=(),
        ),
        Case(
            "start",
            "its start failed on {subject}, which may fail to take it over; after the repair there:",
            "{service} failed to start on {subject}.",
            "A takeover may fail too.",
            "Repair the cause on {subject}, then:",
        ),
        Case(
            "stop",
            "its stop failed on {subject}, which does not take it over; after the repair there:",
            "{service} failed to stop on {subject}.",
            "{subject} cannot take over.",
            "Repair the cause on {subject}, then:",
        ),
    ),
    "peer-start-failed-earlier": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.PEER, Topic.OTHER, Obstacle.PEER, lasts_s=0),
        Screen(
            outage_rank=None, down_rank=None, names_guard=False, repeats=["start-failed-earlier"], unplaced=()
        ),
        Case(
            "",
            "its last start on {subject} failed (see hbmgr status there), so a takeover may fail; after "
            "the repair, test a start with:",
            "The last start of {service} on {subject} failed.",
            "A takeover may fail too.",
            "Repair the cause on {subject}, then test a move:",
        ),
    ),
    "peer-check-failed": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.PEER, Topic.OTHER, Obstacle.PEER, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=["check-failed"], unplaced=()),
        Case(
            "",
            "on {subject} {reason}",
            "A check of {service} fails on {subject}: {reason}.",
            "The service prefers a node on which the check passes.",
            "Repair what the check tests.",
        ),
    ),
    "peer-cannot-start": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.PEER, Topic.OTHER, Obstacle.PEER, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=["cannot-start"], unplaced=()),
        Case(
            "",
            "{subject} cannot start it: {reason}; on {subject}:",
            "{subject} cannot start {service}: {reason}.",
            "",
            "To see what it lacks:",
        ),
        Effect("", "{subjects} cannot start {services}", None, (70, "{subject} cannot start {service}.")),
    ),
    "peer-replica-outdated": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.PEER, Topic.OTHER, Obstacle.PEER, lasts_s=0),
        Screen(
            outage_rank=None, down_rank=None, names_guard=False, repeats=["replica-unusable"], unplaced=()
        ),
        Case(
            "",
            "{subject} cannot take it over: {reason}",
            "The replica of {service} on {subject} is not up to date.",
            "{subject} cannot take over.",
            "",
        ),
    ),
    "peer-status-unknown": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.PEER, Topic.OTHER, Obstacle.PEER_DOUBT, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=["status-unknown"], unplaced=()),
        Case(
            "",
            "{subject} does not know whether it runs there, so it does not take it over; on {subject}:",
            "{subject} cannot tell whether it runs {service}.",
            "{subject} cannot take over.",
            "To see which check fails:",
        ),
    ),
    "service-file-differs": Alarm(
        Level([ERROR], remark=""),
        # `hbmgr add` and the catch-up of a returned node bring it until the file has arrived.
        Traits(Urgency.RISK, Basis.PEER, Topic.MUTUAL, Obstacle.NONE, lasts_s=20),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case("fetch", f"{{subject}} has {_FILE_VERSION}{_SYNC_DISCARDS}; if that is right:", *_RIGHT_THERE),
        Case("line", "{subject} has another line for it: compare /etc/opensvc/hb/services", *_LINE_DIFFERS),
        Case(
            "runs-older",
            "it runs here with an older version of {file} than {subject} had (there {time_there}, here "
            "{time_here}), and {subject} is not heard; boot {subject}, or repeat the change here:",
            "{node} has an older version of {file} than {subject}, which is offline.",
            "{service} [runs|run] without the last change.",
            "Boot {subject}. If that is not possible, repeat the change:",
        ),
        Case(
            "send", f"{{subject}} has {_FILE_VERSION}{_SYNC_COPIES}; if the one here is right:", *_RIGHT_HERE
        ),
        Case(
            "send-and-apply",
            f"{{subject}}, where it runs, has {_FILE_VERSION}{_SYNC_DISCARDS}; "
            "if the one here is right, run there:",
            *_RIGHT_HERE,
        ),
        Case(
            "sync-there",
            f"{{subject}}, where it runs, has {_FILE_VERSION}{_SYNC_COPIES}; if that is right, run there:",
            *_RIGHT_THERE,
        ),
    ),
    "node-not-listed": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.PEER, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "{subject} also has this service, but the file here does not name that node. Only one of the "
            "two runs it: name both nodes in both files, or remove one file; compare:",
            "{subject} has {service}, but the file on {node} does not name that node.",
            "Only one of the two runs it.",
            "Name both nodes in both files. To see the list:",
        ),
    ),
}
