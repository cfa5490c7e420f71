"""The short alarms about services and their files, by "ID" or "ID/variant"."""

from opensvc_hb.node.finding.briefs.form import Brief

SERVICE_BRIEFS = {
    "action-slow": Brief(
        "The {subject} of {service} on {node} has run for {running_s} s<, and waits for {program}>.",
        "Clients wait.< It is ended in {left_s} s.>",
        "If it hangs, end it now:",
    ),
    **dict.fromkeys(
        ("cannot-start/status", "cannot-start/status-with-fix"),
        Brief("{node} cannot start {service}: {reason}."),
    ),
    **dict.fromkeys(
        ("cannot-start/check", "cannot-start/check-with-fix"),
        Brief("{node} cannot start {service}: <{subject}: >{reason}."),
    ),
    "cannot-start/check-with-sync": Brief(
        "{node} cannot start {service}: <{subject}: >{reason}.", "", "To copy it from the running node:"
    ),
    "cannot-start/systemd": Brief(
        "systemd on {node} has not answered for a minute or more.",
        "{service} can neither start nor stop there.",
        "If that lasts, reset that node:",
    ),
    "check-failed": Brief(
        "{subject} of {service} {result} on {node}: {detail}.",
        "The service prefers a node on which the check passes.",
        "Repair what the check tests.",
    ),
    "clients-delayed/deserted": Brief(
        "{service} accepts no clients on port {subject} of {node}.",
        "The waiting clients have given up.",
        "To see its process:",
    ),
    "clients-delayed/serving": Brief(
        "{service} on {node} may be at its limit of connections on port {subject}.",
        "New clients have waited for over {limit_s} s.",
        "To see its process:",
    ),
    "clients-not-accepted/blocked": Brief(
        "{service} accepts no clients on port {subject} of {node}: it waits in the kernel.",
        "Clients have waited for over {limit_s} s.",
        "To look for errors of a disk:",
    ),
    "clients-not-accepted/busy": Brief(
        "{service} accepts no clients on port {subject} of {node}: it is busy, or loops.",
        "Clients have waited for over {limit_s} s.",
        "To see the load:",
    ),
    "clients-not-accepted/full": Brief(
        "{service} accepts no clients on port {subject} of {node}: it hangs, or has too many connections.",
        "Clients have waited for over {limit_s} s.",
        "To see its process:",
    ),
    "clients-not-accepted/idle": Brief(
        "{service} accepts no clients on port {subject} of {node}: {program} seems to hang.",
        "Clients have waited for over {limit_s} s.",
        "To end that process:",
    ),
    "clients-not-accepted/starting": Brief(
        "{service} accepts no clients on port {subject} of {node}: it may still be starting.",
        "Clients have waited for over {limit_s} s.",
        "To see its process:",
    ),
    "clients-not-accepted/stopped": Brief(
        "{service} accepts no clients on port {subject} of {node}: a signal has stopped {program}.",
        "Clients have waited for over {limit_s} s.",
        "To let it continue:",
    ),
    "frozen-after-split-brain": Brief(
        "{service} ran on two nodes at once (split brain), and [was|were] stopped on {node}.",
        "{node} takes nothing over until you allow it.",
        "Check the data, then:",
    ),
    "frozen-by-monitor": Brief(
        "{service} failed on {node}, and the resource monitor stopped it: {reason}.",
        "It does not return there until you allow it.",
        "Repair the cause, then:",
    ),
    "frozen-everywhere": Brief(
        "{service} should run, but [is|are] frozen on all nodes.",
        "No node starts a frozen service.",
        "To allow the start on {node}:",
    ),
    **dict.fromkeys(
        ("needs-repair/check", "needs-repair/check-with-fix"),
        Brief("{service} [needs|need] a repair on {node}: <{subject}: >{reason}."),
    ),
    "needs-repair/job": Brief(
        "The job {subject} on {node} uses {service}, and has no valid guard.",
        "After a move it runs without the data.",
        "For its new line: hbmgr status {name}",
    ),
    "needs-repair/check-with-sync": Brief(
        "{node} lacks something for {service}: <{subject}: >{reason}.",
        "",
        "To copy it from the running node:",
    ),
    **dict.fromkeys(
        ("needs-repair/unfinished", "needs-repair/unfinished-change"),
        Brief("On {node}, {subject} has not finished.", "Its change is only partly made.", "To continue it:"),
    ),
    "node-not-listed": Brief(
        "{subject} has {service}, but the file on {node} does not name that node.",
        "Only one of the two runs it.",
        "Name both nodes in both files. To see the list:",
    ),
    "node-unlike": Brief("For {service}, {subject} differs from {peer}: {causes}."),
    "node-unlike/after-move": Brief(
        "The nodes differed when {service} left {subject}.", "", "To compare them again: hbmgr check"
    ),
    "node-unlike/sync": Brief(
        "For {service}, {subject} differs from {peer}: {causes}.",
        "",
        "To give {subject} the files of {peer}:",
    ),
    **dict.fromkeys(
        ("node-unlike/fetch", "nodes-differ/fetch"),
        Brief(
            "For {service}, {subject} has newer files than {peer}, which runs it: {causes}.",
            "",
            "If the newer files are right:",
        ),
    ),
    "nodes-differ": Brief("A start of {service} on {subject} would fail: {causes}."),
    "nodes-differ/sync": Brief(
        "A start of {service} on {subject} would fail: {causes}.",
        "",
        "To give {subject} the files of {peer}:",
    ),
    **dict.fromkeys(
        ("not-protected", "unprotected-by-choice"), Brief("No node could take over {service}: {reasons}.")
    ),
    "peer-action-failed/start": Brief(
        "{service} failed to start on {subject}.", "A takeover may fail too.", "Repair the cause there, then:"
    ),
    "peer-action-failed/stop": Brief(
        "{service} failed to stop on {subject}.",
        "{subject} cannot take over.",
        "Repair the cause there, then:",
    ),
    "peer-cannot-start": Brief("{subject} cannot start {service}: {reason}.", "", "To see what it lacks:"),
    "peer-check-failed": Brief(
        "A check of {service} fails on {subject}: {reason}.",
        "The service prefers a node on which the check passes.",
        "Repair what the check tests.",
    ),
    "peer-lacks-service": Brief(
        "{subject} lacks the file of {service}, or has it disabled.",
        "{subject} cannot take over.",
        "To send the file:",
    ),
    **dict.fromkeys(
        ("peer-lacks-service/line", "service-file-differs/line"),
        Brief(
            "{node} and {subject} do not have the same line for {service}.",
            "A takeover may fail.",
            "Make /etc/opensvc/hb/services equal on both nodes.",
        ),
    ),
    "peer-start-failed-earlier": Brief(
        "The last start of {service} on {subject} failed.",
        "A takeover may fail too.",
        "Repair the cause there, then test a move:",
    ),
    "peer-status-unknown": Brief(
        "{subject} cannot tell whether it runs {service}.",
        "{subject} cannot take over.",
        "To see which check fails:",
    ),
    "protection-unknown": Brief("{service} [runs|run], but a takeover may fail: {reasons}."),
    "relation-ignored/awaited": Brief(
        "{service} [needs|need] {subject}, but no node has such a service.",
        "A takeover would wait for it.",
        "Correct the name in the service's file.",
    ),
    "relation-ignored/cycle": Brief(
        "Services depend on each other in a cycle: {cycle}.",
        "That relation is ignored.",
        "Keep only one direction in their files.",
    ),
    "relation-ignored/openha": Brief(
        "{subject} runs OpenHA, which knows no relations.",
        "It ignores those of {service}.",
        "Migrate {subject}: docs/2-setup/openha.md",
    ),
    "relation-ignored/unknown": Brief(
        "A relation of {service} names {subject}, but no node has such a service.",
        "That relation is ignored.",
        "Correct the name in the service's file.",
    ),
    "resource-failed": Brief("{service} on {node}: {rid} is {status}<: {detail}>.", "<{course}.>"),
    "resource-failed/loop": Brief(
        "{service} on {node}: {rid} keeps failing, and is restarted each time.",
        "It is up now, but for less than a minute.",
        "Look into the application's log. To see the failures:",
    ),
    "resource-failed/restarting": Brief(
        "{service} on {node}: {rid} is down<: {detail}>.",
        "It is being restarted there.",
        "If this lasts, see what has happened:",
    ),
    "service-down": Brief("{service} [is|are] down on all nodes.", "Clients are not served.", "To see why:"),
    "service-down/in-part": Brief(
        "{service} [is|are] {state} on {active}.", "At most a part still serves clients.", "To see why:"
    ),
    "service-down/unseen": Brief(
        "{service} [runs|run] on no node that is heard.", "Clients may not be served.", "To see why:"
    ),
    **dict.fromkeys(
        ("service-file-differs/fetch", "service-file-differs/sync-there"),
        Brief(
            "{subject} has {age} version of {file} than {node}.",
            "After a takeover, {service} would run with other settings.",
            "If the version on {subject} is right:",
        ),
    ),
    **dict.fromkeys(
        ("service-file-differs/send", "service-file-differs/send-and-apply"),
        Brief(
            "{subject} has {age} version of {file} than {node}.",
            "After a takeover, {service} would run with other settings.",
            "If the version on {node} is right:",
        ),
    ),
    "service-file-differs/runs-older": Brief(
        "{node} has an older version of {file} than {subject}, which is away.",
        "{service} [runs|run] without the last change.",
        "Boot {subject}. If that is not possible, repeat the change:",
    ),
    "service-file-unreadable": Brief(
        "{node} cannot read the file of {service}, which ran there.",
        "The service is stopped when the node's lease expires.",
        "Correct the file.",
    ),
    "service-stays": Brief("{service} should leave {node}, but cannot: {reason}."),
    "service-twice": Brief(
        "{service} [runs|run] twice, on {nodes}.", "Both nodes may write to the same data."
    ),
    "service-unmanaged": Brief(
        "The file of {service} is gone on {node}, or has lost its hb section.",
        "It was {state} there, and is no longer watched.",
        "Put the file back. Only if the service is gone for good:",
    ),
    "standby-down": Brief(
        "{subject} of {service} is down on {node}, but must be up on each node.",
        "A takeover may fail.",
        "To start it:",
    ),
    "start-failed-earlier": Brief(
        "The last start of {service} on {node} failed<: {detail}>.",
        "A takeover may fail too.",
        "Repair the cause, then test a move:",
    ),
    "start-retried": Brief(
        "{service} failed to start on {node}<: {detail}>.",
        "",
        "The next try is in {left_s} s. Repair the cause, then:",
    ),
    "start-retried/blocked": Brief(
        "{service} failed to start on {node}<: {detail}>.",
        "It is not tried again there now.",
        "Repair the cause, then:",
    ),
    "start-retried/runs-elsewhere": Brief(
        "{service} failed to start on {node}<: {detail}>.",
        "It runs on {active}.",
        "Repair the cause, then make {node} a spare again:",
    ),
    "start-retried/standby": Brief(
        "{service} failed to start on {node}<: {detail}>.",
        "A node in standby does not try again.",
        "Repair the cause, then end the standby:",
    ),
    "status-unknown": Brief(
        "{node} cannot tell whether it runs {service}<: {detail}>.",
        "{node} cannot take over.",
        "To see which check fails:",
    ),
}
