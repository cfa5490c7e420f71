"""The short alarms about one node and its daemon, by "ID" or "ID/variant"."""

from opensvc_hb.node.finding.briefs.form import Brief

NODE_BRIEFS = {
    "agent-slow": Brief(
        "The OpenSVC agent of {node} is slow: {reason}.",
        "Starts and stops take longer there.",
        "To see what else runs:",
    ),
    "agent-unusable": Brief(
        "The OpenSVC agent of {node} fails: {reason}.", "No service can start there.", "To see why:"
    ),
    "cannot-fork": Brief(
        "On {node}, {reason}.", "Services may fail to start there.", "To see who has the most processes:"
    ),
    "configuration-error": Brief("A file on {node} has an error: {reason}.", "", "Correct the file."),
    "configuration-error/proven": Brief(
        "A file on {node} has an error: {reason}.",
        "The version that last ran stays in use.",
        "Correct the file.",
    ),
    "daemon-crashed": Brief(
        "The cluster's daemon on {node} crashed or was killed, and runs again.",
        "It watches the services as before.",
        "To end this alarm:",
    ),
    "disk-full": Brief(
        "A local disk of {node} is full or read-only: {reason}.",
        "Services may fail to start there.",
        "Free some space there, or repair the disk.",
    ),
    "guardian-unresponsive": Brief(
        "The guardian process of {node} does not answer: {reason}.",
        "No service can start there.",
        "To see why:",
    ),
    "journal-unwritable": Brief(
        "{node} cannot write its event journal.",
        "Services are not affected, but their history may get gaps.",
        "To see the free space:",
    ),
    "metrics-outdated": Brief(
        "{node} cannot write its metrics: {reason}.",
        "Prometheus sees old values.",
        "Correct metrics_directory in hb.conf, then:",
    ),
    "node-stalled": Brief(
        "{node} stalled for {stalled_s} s, {age_s} s ago: it was paused, or is swapping.",
        "A stall beyond the timeout causes a takeover.",
        "Unless a snapshot explains it, check its memory. To end this alarm:",
    ),
    "node-was-reset": Brief(
        "{node} has rebooted itself: it could not stop its services in time.",
        "That kept them from running on two nodes.",
        "The cause is in hbmgr events. To end this alarm:",
    ),
    "notify-fails": Brief(
        "The program of notify fails on {node}: {reason}.",
        "Alarms of that node reach nobody.",
        "Repair it, then:",
    ),
    "notify-fails/missing": Brief(
        "The program of notify is missing on {node}: {program}.",
        "Alarms of that node reach nobody.",
        "Install it, or correct notify in hb.conf.",
    ),
    "notify-fails/no-apprise": Brief(
        "Apprise is not installed on {node}.", "That node cannot send you a message.", "To install it:"
    ),
    "notify-fails/not-executable": Brief(
        "The program of notify is not executable on {node}.",
        "Alarms of that node reach nobody.",
        "To repair that:",
    ),
    "notify-fails/url": Brief(
        "{node} could not send you a message: {reason}.",
        "The message is kept, and tried again.",
        "To send a test:",
    ),
    "notify-fails/url-file": Brief(
        "{node} cannot read the URL for messages: {reason}.",
        "That node cannot send you a message.",
        "To set the URL again:",
    ),
    "openha-runs": Brief(
        "OpenHA still runs on {node}, as process {pid}.",
        "It may start the services a second time.",
        "To end its daemons, which stops no service:",
    ),
    "openha-starts-at-boot": Brief(
        "OpenHA starts at the next boot of {node}.",
        "It would start the services a second time.",
        "To disable it:",
    ),
    "openha-starts-at-boot/link": Brief(
        "OpenHA starts at the next boot of {node}, by {link}.",
        "It would start the services a second time.",
        "Remove that link. Do not stop OpenHA's unit, which would stop services.",
    ),
    "openha-state-outdated": Brief(
        "{node} cannot write OpenHA's state files: {reason}.", "Scripts that read them see old states."
    ),
    "openha-unknown": Brief(
        "Whether OpenHA runs on {node} is unknown: {reason}.", "It could start the services a second time."
    ),
    "source-fails": Brief(
        "The daemon's thread {subject} fails on {node}: {reason}.", "<As a result, {effect}.>", "To see why:"
    ),
    "source-fails/shortage": Brief(
        "The daemon of {node} lacks descriptors, memory or processes: {reason}.",
        "It may miss a failure.",
        "To see its log:",
    ),
    "source-late": Brief(
        "The daemon's thread {subject} has hung for over {limit_s} s on {node}.",
        "<As a result, {effect}.>",
        "To see what it waits for:",
    ),
    "store-damaged": Brief(
        "{node} has lost its stored states: {reason}.",
        "It may have forgotten an order, such as a freeze.",
        "Check which services are frozen there. To end this alarm:",
    ),
    "store-in-memory": Brief(
        "{node} cannot write its states to its disk: {reason}.",
        "A power cut would undo new orders.",
        "To look for errors of the disk:",
    ),
    "store-unwritable": Brief(
        "{node} cannot store its states: {reason}.", "No service can start there.", "To see the free space:"
    ),
}
