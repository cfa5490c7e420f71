"""The alarms about reserved and replicated disks."""

from opensvc_hb.node.finding.alarm import Alarm, Brief, Case, Level, Screen
from opensvc_hb.node.finding.severity import ERROR
from opensvc_hb.node.finding.traits import Basis, Obstacle, Topic, Traits, Urgency

_PEER_MAY_BE_NEWER = Brief(
    "{node} does not start {service}: {peer} is offline, and may have newer data.",
    "The start follows when {peer} is back.",
    "Boot {peer}. If it is lost for good: hbmgr status {name}",
)
_LOST_TO_SILENT_PEER = Brief(
    "{node} has stopped {service}: another node has taken the disks.",
    "That lasts until {node} and {peers} hear each other.",
    "Repair the network. Only if you have seen {peers} powered off:",
)

ALARMS = {
    "reservation-lost": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=60, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "it was stopped here, and stays stopped until {peers} and this node hear each other, or its "
            "disks are given back ({reason}): repair the networks:",
            "{node} has stopped {service}: another node has taken the disks.",
            "That lasts until {node} and {peers} hear each other.",
            "Repair the network. To see the links:",
        ),
        Case(
            "several-silent",
            "it was stopped here, and stays stopped until {peers} and this node hear each other, or its "
            "disks are given back ({reason}): repair the networks: hbmgr links; only if you know that each "
            "of {peers} is powered off:",
            *_LOST_TO_SILENT_PEER,
        ),
        Case(
            "silent",
            "it was stopped here, and stays stopped until {peers} and this node hear each other, or its "
            "disks are given back ({reason}): repair the networks: hbmgr links; only if you know that "
            "{peers} is powered off:",
            *_LOST_TO_SILENT_PEER,
        ),
    ),
    "reservation-contested": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "it is frozen here, because a host outside this cluster keeps taking its disks ({reason}): "
            "remove that host's access to them, then run here:",
            "A host outside the cluster keeps taking the disks of {service}.",
            "{node} has stopped the service, and does not start it again.",
            "Remove that host's access to the disks, then:",
        ),
    ),
    "reservation-uncertain": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "its disks may not be reserved for this node: {reason}",
            "The disks of {service} may not be reserved for {node}: {reason}.",
            "Another node could write to them.",
            "",
        ),
    ),
    "replica-only-copy": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "it runs on {subject}, but its only good replica is here, so a reboot here would make it fail; "
            "to move it to that replica:",
            "{service} [runs|run] on {subject}, but the only good replica is on {node}.",
            "A reboot of {node} would cause an outage.",
            "To move to the good replica:",
        ),
    ),
    "replica-split-brain": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.DANGER, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "its replicas on {here} and {peer} have both changed and stay disconnected (split brain); for "
            "the steps that reconnect them:",
            "The replicas of {service} have both changed (split brain).",
            "DRBD replicates nothing until you give one of them up.",
            "To see the steps:",
        ),
    ),
    "replica-unusable": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=70, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "it could not start here: {reason}",
            "The replica of {service} on {node} is not usable: {reason}.",
            "{node} cannot take over.",
            "",
        ),
        Case(
            "alone",
            "it does not start here, because {peer} may have newer data: boot {peer}. Only if {peer} is "
            "off, and the writes that only {peer} has may be LOST, run here:",
            *_PEER_MAY_BE_NEWER,
        ),
        Case(
            "apart",
            "it could not start here: {reason}; DRBD keeps trying to reach {peer}; if that lasts, see why:",
            "DRBD on {node} does not reach {peer}, so its replica of {service} may be old.",
            "{node} cannot take over.",
            "For 'Unrelated data', the older node needs hbmgr replica discard. The log:",
        ),
        Case(
            "choose",
            "neither replica has the newest data, so none is overwritten. To keep this node's data and LOSE "
            "those of {peer}, run here:",
            "Neither replica of {service} has the newest data.",
            "It starts when you have chosen one.",
            "To keep the data of {node} and LOSE those of {peer}:",
        ),
        Case(
            "disk",
            "it could not start here: {reason}; if the disk works, run here: drbdadm attach {resources}; "
            "otherwise replace it, then:",
            "The disk of {service} on {node} is detached, or has failed.",
            "{node} cannot take over.",
            "If it works, run on {node}: drbdadm attach {resources}; if it is new:",
        ),
        Case(
            "healing",
            None,
            "The replica of {service} on {node} is catching up: {reason}.",
            "{node} cannot take over yet.",
            "Wait: this ends by itself.",
        ),
        Case(
            "held",
            "it could not start here: {reason}; DRBD is not reconnected during a hold; to end the hold:",
            "The replica of {service} on {node} is not reconnected during a hold.",
            "{node} cannot take over.",
            "To end the hold:",
        ),
        Case(
            "incomplete",
            "it cannot start here: {reason}; only {peer} has all data: boot {peer}",
            "The replica of {service} on {node} is incomplete; only {peer} has all data.",
            "The start follows when {peer} is back.",
            "Boot {peer}.",
        ),
        Case(
            "last-owner",
            "it ran here last, but waits for {peer}, which may have taken over unseen. If so, this step "
            "LOSES those writes. Only if {peer} is off, run here:",
            *_PEER_MAY_BE_NEWER,
        ),
        Case(
            "no-data",
            "it cannot read or write: {reason}, and no good replica is connected; bring {peer} back, "
            "and see:",
            "{service} cannot read or write: {node} reaches no good replica.",
            "Clients get errors, or wait.",
            "Bring {peer} back. To see DRBD's errors:",
        ),
        Case(
            "runs",
            "it works on the disk of {peer}, and fails without that node: {reason}; to move it there:",
            "{service} [runs|run] on {node}, but with the disk of {peer}: {reason}.",
            "A reboot of {peer} would cause an outage.",
            "To move to the good replica:",
        ),
    ),
    "replica-writes-wait": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.UNSERVED, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "its writes wait: the replica on {peer} is not connected, and that node is not known to be off; "
            "repair the networks: hbmgr links; only if you know that {peer} is powered off:",
            "The writes of {service} wait: DRBD on {node} does not reach {peer}.",
            "Clients hang until the network is back.",
            "If you know that {peer} is off:",
        ),
    ),
}
