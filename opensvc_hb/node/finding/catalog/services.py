"""The alarms about services that are frozen, or that the cluster cannot manage as their files say."""

from opensvc_hb.node.finding.alarm import Alarm, Case, Level, Screen
from opensvc_hb.node.finding.severity import ERROR, WARNING
from opensvc_hb.node.finding.traits import Basis, Obstacle, Topic, Traits, Urgency

ALARMS = {
    "standby-down": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "{subject}: down, but must be up even where the service does not run (always_on); to start it:",
            "{subject} of {service} is down on {node}, but must be up on each node.",
            "A takeover may fail.",
            "To start it:",
        ),
    ),
    "optional-down": Alarm(
        Level([WARNING], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "{subject} is down, and nothing restarts an optional program without `restart`; to start it:",
            "{subject} of {service} is down on {node}.",
            "It is optional, and has no `restart`, so it stays down.",
            "To start it:",
        ),
    ),
    "frozen-after-split-brain": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.DANGER, Basis.NODE, Topic.OTHER, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "both nodes ran it, and it was stopped here: check its data, then run here:",
            "{service} ran on two nodes at once (split brain), and [was|were] stopped on {node}.",
            "{node} takes nothing over until you allow it.",
            "Check the data, then:",
        ),
    ),
    "frozen-by-monitor": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.SERVICE, lasts_s=0),
        Screen(outage_rank=None, down_rank=40, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "{reason}, so the resource monitor stopped it: repair that, then run here:",
            "{service} failed on {node}, and the resource monitor stopped it: {reason}.",
            "It does not return to {node} until you allow it.",
            "Repair the cause, then:",
        ),
    ),
    "frozen-everywhere": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=50, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "it should run, but it is frozen on all its nodes; to start it here:",
            "{service} should run, but [is|are] frozen on all nodes.",
            "No node starts a frozen service.",
            "To allow the start on {node}:",
        ),
    ),
    "relation-ignored": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "awaited",
            "a relation is ignored: no node has a heartbeat service {subject}, and a takeover would wait "
            "for it: correct the name",
            "{service} [needs|need] {subject}, but no node has such a service.",
            "A takeover would wait for it.",
            "Correct the name in the service's file.",
        ),
        Case(
            "cycle",
            "a relation is ignored: {cycle} is a cycle in parents and hard_affinity, or in children: keep "
            "one direction",
            "Services depend on each other in a cycle: {cycle}.",
            "That relation is ignored.",
            "Keep only one direction in their files.",
        ),
        Case(
            "openha",
            "a relation is ignored: {subject} runs OpenHA",
            "{subject} runs OpenHA, which knows no relations.",
            "It ignores those of {service}.",
            "Migrate {subject}: docs/2-setup/openha.md",
        ),
        Case(
            "unknown",
            "a relation is ignored: no node has a heartbeat service {subject}: correct the name",
            "A relation of {service} names {subject}, but no node has such a service.",
            "That relation is ignored.",
            "Correct the name in the service's file.",
        ),
    ),
    "service-unmanaged": Alarm(
        Level([ERROR], remark="the file is gone, or has no heartbeat section"),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "its file is gone, or has no heartbeat section any more, and it was {state} here: it is "
            "unmanaged now. Put the file back; or, if it has ended or has another name now:",
            "The file of {service} is gone on {node}, or has lost its hb section.",
            "It was {state} on {node}, and is no longer watched.",
            "Put the file back. Only if the service is gone for good:",
        ),
    ),
    "service-file-unreadable": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "it ran here when this daemon started, and its file cannot be read: the guardian stops it when "
            "the lease expires. Fix the file, then check the service",
            "{node} cannot read the file of {service}, which it has run.",
            "The service is stopped when the node's lease expires.",
            "Correct the file.",
        ),
    ),
}
