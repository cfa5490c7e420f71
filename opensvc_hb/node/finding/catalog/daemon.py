"""The alarms about this node's daemon, and the files and threads that it needs."""

from opensvc_hb.node.finding.alarm import Alarm, Case, Level, LongCase, Screen
from opensvc_hb.node.finding.severity import ERROR, WARNING
from opensvc_hb.node.finding.traits import Basis, Obstacle, Topic, Traits, Urgency

_RETAINED = "{subject}: {reason}; until then it stays as it was, and is not started; "

ALARMS = {
    "configuration-error": Alarm(
        Level([ERROR], remark="`subject` is the service or the file"),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "{reason}< (and {more} more in this file)>",
            "A file on {node} has an error: {reason}.",
            "",
            "Correct the file.",
        ),
        LongCase("contradiction", "{reason}"),
        Case(
            "proven",
            "{reason}< (and {more} more in this file)>; if the running node has the right file, hbmgr sync "
            "{svcnames} brings it; until the repair, this node uses the version under which the service "
            "last ran",
            "A file on {node} has an error: {reason}.",
            "The version that last ran stays in use.",
            "Correct the file.",
        ),
        LongCase("retained", _RETAINED + "to apply the file as it is:"),
        LongCase(
            "retained-by-agent",
            _RETAINED
            + "the agent needs the file even for a stop; to remove the service, first restore the file, "
            "then:",
        ),
        LongCase("retained-running", _RETAINED + "to remove it, first:"),
        LongCase("service", "{subject}: {reason}"),
    ),
    "disk-full": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NODE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "programs cannot write their files here, and services may fail to start: {reason}",
            "A local disk of {node} is full or read-only: {reason}.",
            "Services may fail to start on {node}.",
            "Free some space on {node}, or repair the disk.",
        ),
    ),
    "cannot-fork": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NODE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "{reason}; look:",
            "On {node}, {reason}.",
            "Services may fail to start on {node}.",
            "To see who has the most processes:",
        ),
    ),
    "source-fails": Alarm(
        Level([WARNING], remark="`subject` is the thread"),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "the daemon's thread {subject} fails ({reason})<, so {effect}>; look:",
            "The daemon's thread {subject} fails on {node}: {reason}.",
            "<As a result, {effect}.>",
            "To see why:",
        ),
        Case(
            "shortage",
            "the daemon lacks descriptors, memory or processes ({reason}), so these threads fail: "
            "{threads}; look:",
            "The daemon of {node} lacks descriptors, memory or processes: {reason}.",
            "It may miss a failure.",
            "To see its log:",
        ),
    ),
    "source-late": Alarm(
        Level(
            [WARNING],
            remark="after 60 s, or 300 s if it asks an agent, systemd or a container engine; `subject` is "
            "the thread",
        ),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "the daemon's thread {subject} has hung for over {limit_s} s<, so {effect}>; look:",
            "The daemon's thread {subject} has hung for over {limit_s} s on {node}.",
            "<As a result, {effect}.>",
            "To see what it waits for:",
        ),
    ),
    "store-unwritable": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NODE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "states are not stored, so none is announced and nothing starts: {reason}; look:",
            "{node} cannot store its states: {reason}.",
            "No service can start on {node}.",
            "To see the free space:",
        ),
    ),
    "store-in-memory": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NODE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "states are kept only in memory, so a power cut would undo new orders: {reason}; look:",
            "{node} cannot write its states to its disk: {reason}.",
            "A power cut would undo new orders.",
            "To look for errors of the disk:",
        ),
    ),
    "store-damaged": Alarm(
        Level([WARNING], remark="shown for an hour, or until `hbmgr dismiss`"),
        Traits(Urgency.GRAVE_PAST, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "the states stored here could not be read when the daemon started ({reason}): check which "
            "services are frozen here; to end this alarm:",
            "{node} has lost its stored states: {reason}.",
            "It may have forgotten an order, such as a freeze.",
            "Check which services are frozen on {node}. To end this alarm:",
        ),
    ),
    "journal-unwritable": Alarm(
        Level([WARNING], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "the event journal cannot be written: {reason}; look:",
            "{node} cannot write its event journal.",
            "Services are not affected, but their history may get gaps.",
            "To see the free space:",
        ),
    ),
    "guardian-unresponsive": Alarm(
        Level([ERROR], remark=""),
        Traits(Urgency.RISK, Basis.NODE, Topic.OTHER, Obstacle.NODE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "the guardian does not answer, nothing starts: {reason}; look:",
            "The guardian process of {node} does not answer: {reason}.",
            "No service can start on {node}.",
            "To see why:",
        ),
    ),
    "node-was-reset": Alarm(
        Level([ERROR], remark="shown for an hour, or until `hbmgr dismiss`"),
        Traits(Urgency.GRAVE_PAST, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "{reason}; hbmgr events shows what led to it; to end this alarm:",
            "{node} has rebooted itself: it could not stop its services in time.",
            "That kept them from running on two nodes.",
            "The cause is in hbmgr events. To end this alarm:",
        ),
    ),
    "daemon-crashed": Alarm(
        Level([WARNING], remark="shown for an hour, or until `hbmgr dismiss`"),
        Traits(Urgency.HARMLESS_PAST, Basis.NODE, Topic.OTHER, Obstacle.NONE, lasts_s=0),
        Screen(outage_rank=None, down_rank=None, names_guard=False, repeats=(), unplaced=()),
        Case(
            "",
            "the daemon crashed or was killed, and was started again; journalctl -u opensvc-hb says why; "
            "to end this alarm:",
            "The cluster's daemon on {node} crashed or was killed, and runs again.",
            "It watches the services as before.",
            "To end this alarm:",
        ),
    ),
}
