"""The alarms about this machine, the programs beside the daemon, and notifications."""

from opensvc_hb.node.finding.alarm import Alarm, Case, Level, LongCase, Screen
from opensvc_hb.node.finding.severity import ERROR, WARNING
from opensvc_hb.node.finding.traits import Basis, Obstacle, Topic, Traits, Urgency

ALARMS = {
    "node-stalled": Alarm(
        Level([WARNING], remark="shown for ten minutes, or until `hbmgr dismiss`"),
        Traits(Urgency.HARMLESS_PAST, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "this node was stalled for {stalled_s} s, {age_s} s ago: it was paused, or is swapping, which "
            "vmstat shows; to end this alarm:",
            "{node} stalled for {stalled_s} s, {age_s} s ago: it was paused, or is swapping.",
            "A stall beyond the timeout causes a takeover.",
            "Unless a snapshot explains it, check its memory. To end this alarm:",
        ),
    ),
    "agent-unusable": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NODE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "this node can start nothing: {reason}; look:",
            "The OpenSVC agent of {node} fails: {reason}.",
            "No service can start on {node}.",
            "To see why:",
        ),
    ),
    "agent-slow": Alarm(
        Level([WARNING], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "the agent of this node is slow, and so are its starts and stops: {reason}; see what else runs:",
            "The OpenSVC agent of {node} is slow: {reason}.",
            "Starts and stops take longer on {node}.",
            "To see what else runs:",
        ),
    ),
    "openha-runs": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.DANGER, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "OpenHA runs here ({program}, process {pid}), and starts services a second time: end its "
            "daemons, which stops no service:",
            "OpenHA still runs on {node}, as process {pid}.",
            "It may start the services a second time.",
            "To end its daemons, which stops no service:",
        ),
        LongCase("alone", "OpenHA runs this node, and our daemon must not start next to it; to migrate:"),
    ),
    "openha-starts-at-boot": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "OpenHA starts at boot ({link}), and would start services a second time; to disable it:",
            "OpenHA starts at the next boot of {node}.",
            "It would start the services a second time.",
            "To disable it:",
        ),
        Case(
            "link",
            "OpenHA starts at boot ({link}), and would start services a second time: remove that link; "
            "'systemctl disable' does it for a unit, but never with --now, which stops services",
            "OpenHA starts at the next boot of {node}, by {link}.",
            "It would start the services a second time.",
            "Remove that link. Do not stop OpenHA's unit, which would stop services.",
        ),
    ),
    "openha-unknown": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "whether OpenHA runs here is unknown: {reason}",
            "Whether OpenHA runs on {node} is unknown: {reason}.",
            "It could start the services a second time.",
            "",
        ),
    ),
    "openha-state-outdated": Alarm(
        Level([WARNING], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "OpenHA's state files are out of date: {reason}",
            "{node} cannot write OpenHA's state files: {reason}.",
            "Scripts that read them see old states.",
            "",
        ),
    ),
    "notify-fails": Alarm(
        Level(
            [WARNING],
            remark="ends when an event is delivered. Advisory if the program cannot be run, and no event "
            "has failed yet",
        ),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "the command of notify fails<, {lost} events reached nobody>: {reason}: try it by hand:",
            "The program of notify fails on {node}: {reason}.",
            "Alarms of that node reach nobody.",
            "Repair it, then:",
        ),
        Case(
            "missing",
            "hb.conf: hb.notify: {program}: there is no such file: nobody is told of a takeover",
            "The program of notify is missing on {node}: {program}.",
            "Alarms of that node reach nobody.",
            "Install it, or correct notify in hb.conf.",
        ),
        Case(
            "no-apprise",
            "Apprise is missing here, so this node sends no messages; to install it:",
            "Apprise is not installed on {node}.",
            "That node cannot send you a message.",
            "To install it:",
        ),
        Case(
            "not-executable",
            "hb.conf: hb.notify: {program} cannot be run:",
            "The program of notify is not executable on {node}.",
            "Alarms of that node reach nobody.",
            "To repair that:",
        ),
        Case(
            "recipient",
            "the last message has not reached all recipients, and is not repeated: {reason}; to send a test:",
            "The last message of {node} has not reached all recipients: {reason}.",
            "That message is not repeated.",
            "To send a test:",
        ),
        Case(
            "url",
            "a message could not be sent, and is tried again: {reason}; to send a test:",
            "{node} could not send you a message: {reason}.",
            "The message is kept, and tried again.",
            "To send a test:",
        ),
        Case(
            "url-file",
            "this node sends no messages: {reason}; to set the URL again:",
            "{node} cannot read the URL for messages: {reason}.",
            "That node cannot send you a message.",
            "To set the URL again:",
        ),
    ),
    "metrics-outdated": Alarm(
        Level([WARNING], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "metrics are out of date: {reason}: fix metrics_directory in hb.conf, then:",
            "{node} cannot write its metrics: {reason}.",
            "Prometheus sees old values.",
            "Correct metrics_directory in hb.conf, then:",
        ),
        LongCase(
            "no-directory",
            "hb.conf: hb.metrics_directory: {directory}: there is no such directory: name that of "
            "node_exporter's --collector.textfile.directory",
        ),
    ),
}
