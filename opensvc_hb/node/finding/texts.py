"""The long words of each finding, by "ID" or "ID/variant". An alarm also has a short form in `briefs`.

A text names the finding's facts, its {service} and its {subject}. If the finding has a fix, the command
follows the text. A part between < and > is left out if its first fact is empty. No code reads these words.
"""

_RULE = "{problem}< ({detail})><: {outcome}>"
_IF_OFF = "only if you know that {peer} is powered off:"
# The cases of the alarms that a rule raises.
_RULE_CASES = {
    "": _RULE,
    "/why": _RULE + "; why:",
    "/look": _RULE + "; look:",
    "/look-there": _RULE + "; look there:",
    "/agent": _RULE + ";",
    "/repair": _RULE + "; after the repair:",
    "/repair-there": _RULE + "; after the repair, on {peer}:",
    "/repair-link": _RULE + "; repair the link that fails:",
    "/force": _RULE + "; to start it anyway:",
    "/stop-one": _RULE + "; stop one of them, here:",
    "/let-stop": _RULE + "; to let it stop:",
    "/at-once": _RULE + "; to try now:",
    "/stop-rest": _RULE + "; stop what is left of it, or repair its stop, then:",
    "/restart": _RULE + "; to restart it:",
    "/start": _RULE + "; to have it started:",
    "/start-here": _RULE + "; to start it here:",
    "/follow": _RULE + "; to move the service there:",
    "/switch": _RULE + "; to move it where clients reach it:",
    "/confirm-dead": _RULE + "; " + _IF_OFF,
    "/repair-or-confirm": _RULE + "; repair the networks of {peer}, or, " + _IF_OFF,
    "/peer-writes": "{peer} is alive and may run it, only the networks have failed; look:",
    "/peer-has-power": "{peer} has power and may run it ({detail}); repair the networks:",
    "/never-written": (
        "{peer} has never written its heartbeat area, so nothing proves that it does not run there; "
        "if its daemon was never started, run there:"
    ),
}
_RULES = {
    **{f"service-rule{case}": "{state}: " + text for case, text in _RULE_CASES.items()},
    **{f"start-failed{case}": text for case, text in _RULE_CASES.items()},
    **{f"stop-failed{case}": text for case, text in _RULE_CASES.items()},
}

_STALL = "process {pid} ({program}) has accepted no waiting client on port {subject} for over {limit_s} s: "
_STALL_REASONS = {
    "clients-delayed/serving": "it serves other connections, and may be at its limit; look:",
    "clients-not-accepted/stopped": "it hangs, because a signal has stopped it; to continue it:",
    "clients-delayed/deserted": "the clients have given up; look:",
    "clients-not-accepted/blocked": "the service waits in the kernel, perhaps for a disk; look:",
    "clients-not-accepted/busy": "the service is busy, or hangs in a loop; look:",
    "clients-not-accepted/starting": "it may still be starting; look:",
    "clients-not-accepted/full": "it hangs, or idle connections fill its limit; look:",
    "clients-not-accepted/idle": "it does no work, and seems to hang (docs/3-run/restarts.md); to end it:",
}
_HANGS = {kind: _STALL + text for kind, text in _STALL_REASONS.items()}

_PEERS = {
    "cannot-listen": "{subject} is not heard, because this node could not listen< ({reason})>; look:",
    "configuration-differs": (
        "{subject} has another configuration: compare /etc/opensvc/hb and services on both;"
    ),
    "configuration-differs/files": (
        "{subject} has other files in /etc/opensvc/hb than this node: compare nodes and monitor, then on "
        "both:"
    ),
    "configuration-differs/services": (
        "{subject} has {services}, which this node does not have, and cannot take over; there:"
    ),
    "confirmation-not-written": "{subject} is confirmed dead, but {risk}; look:",
    "duplicate-node": "another machine sends heartbeats as {subject}: rename it; first run there:",
    "duplicate-node/blocking": (
        "another machine uses the name {subject} ({evidence}), so nothing starts here: rename one of the "
        "two; first run there:"
    ),
    "duplicate-node/peer": (
        "two machines use the name {subject}: rename the one that runs nothing; first run there:"
    ),
    "lease-on-one-device": (
        "while {subject} is away, the services here are stopped if {device} hangs or fails; to prevent "
        "that, make sure that {subject} is powered off, and run:"
    ),
    "lease-on-one-device/pledged": (
        "{subject} has left and {device} fails, so the services here stop within {minutes} min unless one of "
        "them is back; if {subject} is powered off and stays off, run:"
    ),
    "link-down": (
        "{peer} is not heard on {subject}<, and never was: a firewall or a switch may stop UDP {ports} on "
        "the way here>; look:"
    ),
    "peer-dead": "{subject} is known to be dead: find out why it fell silent (hbmgr events), then boot it",
    "peer-key-differs": (
        "heartbeats of {subject} arrive, but the key here cannot read them ({reason}): copy "
        "/etc/opensvc/hb/key from one node to the other, then run on the node that got it:"
    ),
    "peer-lacks-key": (
        "{subject} cannot read this node's heartbeats, because it lacks the newest key: copy "
        "/etc/opensvc/hb/key to that node, then run there:"
    ),
    "peer-left": "{subject} left cleanly, and takes nothing over until its daemon runs again; run there:",
    "peer-left/off": "{subject} left cleanly, and is known to be off; after the work, run there:",
    "peer-never-heard": (
        "{subject} was not heard since this daemon started; if its daemon is down, run there:"
    ),
    "peer-never-heard/fence": (
        "{subject} was not heard since this daemon started: its fence device is asked whether it is on; if "
        "its daemon is down, run there:"
    ),
    "peer-never-heard/slot": (
        "{subject} was not heard since this daemon started: its lease decides which services start here; if "
        "its daemon is down, run there:"
    ),
    "peer-never-heard/wait": (
        "{subject} was not heard since this daemon started: waiting for it for another {left_s} s; if its "
        "daemon is down, run there:"
    ),
    "peer-one-way": (
        "{subject} is heard but does not hear this node: check this node's links and its firewall; look:"
    ),
    "peer-runs-openha": (
        "{subject} runs OpenHA, which protocol = native does not understand. It believes that this node is "
        "dead, and starts what runs here; set protocol = both in hb.conf, then:"
    ),
    "peer-silent": (
        "{subject} is silent on every link: check its power and networks; if only its daemon has ended, "
        "run there:"
    ),
    "peer-silent/fence-waits": (
        "{subject} is silent on every link: check its power and networks; it is powered off in {left_s} s, "
        "not earlier ({reason}); there:"
    ),
    "peer-unreadable": (
        "messages of {subject} cannot be read ({reason}), so its state is unknown; install the same "
        "release on all nodes, then run on that node:"
    ),
    "removed-node-runs": (
        "{subject} was removed, but its daemon runs, and starts services if its networks fail; run there:"
    ),
    "states-not-sent": "the other nodes do not learn the states of this node's services: {reason}; look:",
    "takeover-unnoticed/here": (
        "{subject} had taken over, so the services here were stopped {age_s} s ago: this node was paused, or "
        "brought back from a snapshot, and did not notice; check the data, and find out why the machine was "
        "paused"
    ),
    "takeover-unnoticed/reset": (
        "{subject} had taken over, so this node was reset, and booted {age_s} s ago: it was paused, or "
        "brought back from a snapshot, and did not notice; check the data, and find out why the machine was "
        "paused"
    ),
    "takeover-unnoticed/there": (
        "{subject} came back {age_s} s ago, and still ran services of this node, which it had to stop; check"
        " the data, and whether the machine was stalled or its stop took too long"
    ),
}

_GUARDS = {
    "etcd-differs": (
        "{subject} is alive, but does not write to the etcd at {device}: neither node could take over from "
        "the other: both must use the same etcd. Run hbmgr check on both"
    ),
    "fence-device-fails": (
        "{subject} could not be powered off, so nothing would be taken over from it ({answer}): fix that, "
        "then:"
    ),
    "fence-device-fails/lease": (
        "{subject} could not be powered off, so only its lease would prove it dead ({answer}): fix that, "
        "then:"
    ),
    "fence-device-fails/some": (
        "{subject} can be powered off, but not by all of its devices ({answer}): fix that, then:"
    ),
    "replica-split-brain": (
        "its copies on {here} and {peer} have both changed and stay disconnected (split brain); for the "
        "steps that reconnect them:"
    ),
    "replica-unusable": "it could not start here: {reason}",
    "replica-unusable/alone": (
        "it does not start here, because {peer} may have newer data: boot {peer}. Only if {peer} is off, and "
        "all that {peer} wrote alone may be LOST, run here:"
    ),
    "replica-unusable/last-owner": (
        "it ran here last, but waits for {peer}, which may have taken over unseen. If so, this step LOSES "
        "those writes. Only if {peer} is off, run here:"
    ),
    "replica-unusable/incomplete": "it cannot start here: {reason}; only {peer} has all data: boot {peer}",
    "replica-unusable/apart": (
        "it could not start here: {reason}; DRBD keeps trying to reach {peer}; if that lasts, see why:"
    ),
    "replica-unusable/held": (
        "it could not start here: {reason}; DRBD is not reconnected during a hold; to end the hold:"
    ),
    "replica-unusable/disk": (
        "it could not start here: {reason}; if the disk works, run here: drbdadm attach {resources}; "
        "otherwise replace it, then:"
    ),
    "replica-unusable/runs": (
        "it works on the disk of {peer}, and fails without that node: {reason}; to move it there:"
    ),
    "replica-unusable/no-data": (
        "it cannot read or write: {reason}, and no good copy is connected; bring {peer} back, and see:"
    ),
    "replica-only-copy": (
        "it runs on {subject}, but its only good copy is here, so a reboot here would make it fail; to move "
        "it to that copy:"
    ),
    "replica-writes-wait": (
        "its writes wait: the copy on {peer} is not connected, and that node is not known to be off; repair "
        "the networks: hbmgr links; only if you know that {peer} is powered off:"
    ),
    "reservation-contested": (
        "it is frozen here, because a host outside this cluster keeps taking its disks ({reason}): remove "
        "that host's access to them, then run here:"
    ),
    "reservation-lost": (
        "it was stopped here, and stays stopped until {peers} and this node hear each other, or its disks "
        "are given back ({reason}): repair the networks:"
    ),
    "reservation-lost/several-silent": (
        "it was stopped here, and stays stopped until {peers} and this node hear each other, or its disks "
        "are given back ({reason}): repair the networks: hbmgr links; only if you know that each of {peers} "
        "is powered off:"
    ),
    "reservation-lost/silent": (
        "it was stopped here, and stays stopped until {peers} and this node hear each other, or its disks "
        "are given back ({reason}): repair the networks: hbmgr links; only if you know that {peers} is "
        "powered off:"
    ),
    "reservation-uncertain": "its disks may not be reserved for this node: {reason}",
}

_RETAINED = "{subject}: {reason}; until then it stays as it was, and is not started; "
_NODE = {
    "agent-slow": (
        "the agent of this node is slow, and so are its starts and stops: {reason}; see what else runs:"
    ),
    "agent-unusable": "this node can start nothing: {reason}; look:",
    "cannot-fork": "{reason}; look:",
    "configuration-error": "{reason}< (and {more} more in this file)>",
    "configuration-error/proven": (
        "{reason}< (and {more} more in this file)>; if the running node has the right file, hbmgr sync "
        "{svcnames} brings it; until the repair, this node uses the version under which the service last ran"
    ),
    "configuration-error/retained": _RETAINED + "to apply the file as it is:",
    "configuration-error/retained-running": _RETAINED + "to remove it, first:",
    "configuration-error/retained-by-agent": (
        _RETAINED
        + "the agent needs the file even for a stop; to remove the service, first restore the file, then:"
    ),
    "configuration-error/service": "{subject}: {reason}",
    "daemon-crashed": (
        "the daemon crashed or was killed, and was started again; journalctl -u opensvc-hb says why; to end "
        "this alarm:"
    ),
    "disk-full": "programs cannot write their files here, and services may fail to start: {reason}",
    "guardian-unresponsive": "the guardian does not answer, nothing starts: {reason}; look:",
    "journal-unwritable": "the event journal cannot be written: {reason}; look:",
    "link-unusable": "{subject}: DOWN here, and is being retried: {reason}; look:",
    "metrics-outdated": "metrics are out of date: {reason}: fix metrics_directory in hb.conf, then:",
    "node-stalled": (
        "this node was stalled for {stalled_s} s, {age_s} s ago: it was paused, or is swapping, "
        "which vmstat shows; to end this alarm:"
    ),
    "node-was-reset": "{reason}; hbmgr events shows what led to it; to end this alarm:",
    "notify-fails": "the command of notify fails<, {lost} events reached nobody>: {reason}: try it by hand:",
    "notify-fails/no-apprise": "Apprise is missing here, so this node sends no messages; to install it:",
    "notify-fails/url": "a message could not be sent, and is tried again: {reason}; to send a test:",
    "notify-fails/url-file": "this node sends no messages: {reason}; to set the URL again:",
    "openha-runs": (
        "OpenHA runs here ({program}, process {pid}), and starts services a second time: end its daemons, "
        "which stops no service:"
    ),
    "openha-runs/alone": "OpenHA runs this node, and our daemon must not start next to it; to migrate:",
    "openha-starts-at-boot": (
        "OpenHA starts at boot ({link}), and would start services a second time; to disable it:"
    ),
    "openha-starts-at-boot/link": (
        "OpenHA starts at boot ({link}), and would start services a second time: remove that link; "
        "'systemctl disable' does it for a unit, but never with --now, which stops services"
    ),
    "openha-state-outdated": "OpenHA's state files are out of date: {reason}",
    "openha-unknown": "whether OpenHA runs here is unknown: {reason}",
    "source-fails": "the daemon's thread {subject} fails ({reason})<, so {effect}>; look:",
    "source-fails/shortage": (
        "the daemon lacks descriptors, memory or processes ({reason}), so these threads fail: {threads}; "
        "look:"
    ),
    "source-late": "the daemon's thread {subject} has hung for over {limit_s} s<, so {effect}>; look:",
    "peer-degraded": "services may fail to start on {subject}; to see why, there:",
    "store-damaged": (
        "the states stored here could not be read when the daemon started ({reason}): check which services "
        "are frozen here; to end this alarm:"
    ),
    "store-in-memory": (
        "states are kept only in memory, so a power cut would undo new orders: {reason}; look:"
    ),
    "store-unwritable": "states are not stored, so none is announced and nothing starts: {reason}; look:",
}

_SERVICES = {
    "action-slow": (
        "its {subject} has run for {running_s} s<, and waits for {program}><; it is ended in {left_s} s "
        "({subject}_timeout)>; to end it now:"
    ),
    "cannot-start/status": "it could not start here: {reason}",
    "cannot-start/status-with-fix": "it could not start here: {reason}:",
    "cannot-start/systemd": (
        "systemd does not answer, so no unit can start or stop here; if that lasts, reset this node:"
    ),
    "check-failed": "{subject} {result} here ({detail})<; if only this node lacks its program: {sync}>",
    "frozen-after-split-brain": "both nodes ran it, and it was stopped here: check its data, then run here:",
    "frozen-by-monitor": (
        "{reason}, so the resource monitor stopped it (to move without a freeze, write  "
        "monitor_action = switch  into [DEFAULT]): repair that, then run here:"
    ),
    "frozen-everywhere": "it should run, but it is frozen on all its nodes; to start it here:",
    "peer-start-failed-earlier": (
        "its last start on {subject} failed (see hbmgr status there), so a takeover may fail; after the "
        "repair, test a start with:"
    ),
    "relation-ignored/awaited": (
        "a relation is ignored: no node has a heartbeat service {subject}, and a takeover would wait for "
        "it: correct the name"
    ),
    "relation-ignored/cycle": (
        "a relation is ignored: {cycle} is a cycle in parents and hard_affinity, or in children: keep one "
        "direction"
    ),
    "relation-ignored/openha": "a relation is ignored: {subject} runs OpenHA",
    "relation-ignored/unknown": (
        "a relation is ignored: no node has a heartbeat service {subject}: correct the name"
    ),
    "resource-danger": "{subject}: {reason}",
    "resource-failed": "{rid} is {status}< ({detail})>: {decision}< ({obstacles})><; {outlook}>",
    "resource-failed/loop": "{rid} has failed again and again, and has been up for less than a minute; see:",
    "resource-failed/restarting": "{rid} is down< ({detail})>: it is being restarted here; see:",
    "service-file-unreadable": (
        "it ran here when this daemon started, and its file cannot be read: the guardian stops it when the "
        "lease expires. Fix the file, then check the service"
    ),
    "service-stays": "{reason}",
    "service-unmanaged": (
        "its file is gone, or has no heartbeat section any more, and it was {state} here: it is unmanaged "
        "now. Put the file back; or, if it has ended or has another name now:"
    ),
    "data-not-copied": (
        "{subject}: its data differ between the nodes, or were not copied in time< ({reason})>; to copy them:"
    ),
    "data-not-copied/away": (
        "{subject}: {peer} is not heard, and may have newer files; {age}. Boot {peer}: no copy removes them"
    ),
    "data-not-copied/back": (
        "{subject}: {peer} made no last copy, so it may have newer files; {age}. The next copy looks for "
        "them; to run it now:"
    ),
    "data-not-copied/unheard": (
        "{subject}: its data were not copied in time< ({reason})>; the copies continue when {peer} is back"
    ),
    "data-not-copied/kept": "{subject}: {peer} has {files} from before the takeover; to bring that back:",
    "data-not-copied/doubted": (
        "{subject}: {peer} keeps {files}, missing or different here, so no planned move goes there. Say "
        "whose data count, {own} or {peer}: hbmgr sync {svcname} --data-from NODE"
    ),
    "data-not-copied/unmounted": (
        "{subject}: {path} is no longer mounted on {place}, so nothing is copied. Mount it; if it is gone "
        "for good: hbmgr sync {svcname} --data-from {own}"
    ),
    "copy-conflict": (
        "{subject}: the nodes had different versions of {files}. The running one stays; the other one is "
        "kept on {peer} in {folder}<. That node had also deleted {deleted}, which the service keeps>"
    ),
    "copy-conflict/deleted": (
        "{subject}: {peer} had deleted {deleted}, which the service keeps; {svcname}.log has the names"
    ),
    "copy-incomplete": (
        "{subject}: the copy lacks {part} {path}, so a takeover would lack that. Add {options} to the "
        "options of that section:"
    ),
    "copy-incomplete/sqlite": (
        "{subject}: the SQLite file {path} is not copied ({reason}), so a takeover would find an old one or "
        "none: see docs/3-run/copies.md"
    ),
    "copy-of-database": (
        "{subject}: {path} belongs to a database, whose copy may be unusable after a takeover. Give it a "
        "replicated disk: see docs/3-run/copies.md"
    ),
    "standby-down": (
        "{subject}: down, but must be up even where the service does not run (always_on); to start it:"
    ),
    "start-failed-earlier": (
        "its last start here failed< ({detail})>, so a takeover may fail; after the repair, test a start "
        "with:"
    ),
    "start-retried": (
        "its start failed here< ({detail})>, tried {times}; the next try in {left_s} s; to try now:"
    ),
    "start-retried/blocked": (
        "its start failed here< ({detail})>, tried {times}; not now: {reason}; to try now:"
    ),
    "start-retried/runs-elsewhere": (
        "its start failed here< ({detail})>, tried {times}; it runs on {active}; after the repair, make "
        "the failed node a spare again:"
    ),
    "start-retried/standby": (
        "its start failed here< ({detail})>, tried {times}; a node in standby does not try again; to end "
        "the standby:"
    ),
    "status-unknown": "whether it runs here is unknown< ({detail})>, so this node does not take it over:",
    "up-though-stopped": (
        "it is stopped here, but {extent} of it is up: if the other node runs it, both write to its data; "
        "svcmgr -s {svcname} print status shows what is up; to stop it here:"
    ),
    "up-though-stopped/stale": (
        "{place} was mounted here while {owner} had the service, which cannot start here now. An unmount or "
        "a normal reboot would write outdated blocks to the disk. Reset the whole node that has the mount:"
    ),
    "up-though-stopped/stray": (
        "it is stopped here, but a part of it is up ({parts}): if the other node runs it, both use that "
        "part; release it by hand, or stop the service here:"
    ),
}

_FILE_VERSION = "{age} version of {file}< (there {time_there}, here {time_here})>"
_SYNC_DISCARDS = "< ({sync} would discard the newer one)>"
_SYNC_COPIES = "< ({sync} only copies the file, and does not apply it)>"
_SERVICE_FILES = {
    "node-not-listed": (
        "{subject} also has this service, but the file here does not name that node. Only one of the two "
        "runs it: name both nodes in both files, or remove one file; compare:"
    ),
    "peer-action-failed/start": (
        "its start failed on {subject}, which may fail to take it over; after the repair there:"
    ),
    "peer-action-failed/stop": (
        "its stop failed on {subject}, which does not take it over; after the repair there:"
    ),
    "peer-cannot-start": "{subject} cannot start it: {reason}; there:",
    "peer-check-failed": "on {subject} {reason}",
    "peer-lacks-service": (
        "{subject} does not have {file}, or has it disabled, and cannot take it over: send it with:"
    ),
    "peer-lacks-service/line": (
        "{subject} does not know it, and cannot take it over: compare /etc/opensvc/hb/services"
    ),
    "peer-replica-outdated": "{subject} cannot take it over: {reason}",
    "peer-status-unknown": (
        "{subject} does not know whether it runs there, so it does not take it over; there:"
    ),
    "service-file-differs/fetch": f"{{subject}} has {_FILE_VERSION}{_SYNC_DISCARDS}; if that is right:",
    "service-file-differs/line": "{subject} has another line for it: compare /etc/opensvc/hb/services",
    "service-file-differs/runs-older": (
        "it runs here with an older version of {file} than {subject} had (there {time_there}, here "
        "{time_here}), and {subject} is not heard; boot {subject}, or repeat the change here:"
    ),
    "service-file-differs/send": f"{{subject}} has {_FILE_VERSION}{_SYNC_COPIES}; if the one here is right:",
    "service-file-differs/send-and-apply": (
        f"{{subject}}, where it runs, has {_FILE_VERSION}{_SYNC_DISCARDS}; if the one here is right, there:"
    ),
    "service-file-differs/sync-there": (
        f"{{subject}}, where it runs, has {_FILE_VERSION}{_SYNC_COPIES}; if that is right, there:"
    ),
}

_CHECK = "<{place}: {subject}: >{reason}<. To accept that, write  {acceptance}  into [{section}]>"
_CHECK_IDS = ("resource-danger", "cannot-start", "needs-repair", "not-checked", "advice", "hint")
_CHECKS = {
    **{f"{finding_id}/check": _CHECK for finding_id in _CHECK_IDS},
    **{f"{finding_id}/check-with-fix": _CHECK + ":" for finding_id in _CHECK_IDS},
    **{
        f"{finding_id}/check-with-sync": _CHECK + "; to copy it from the running node:"
        for finding_id in _CHECK_IDS
    },
}

_FACT_CASES = {
    "value": "{kind} {subject} is {here} ({peer}: {there})<: {advice}>",
    "content": "{kind} {subject} differs<: {advice}>",
    "large-tree": (
        "too many files in {subject}: only {count} are compared, although hbmgr sync sends all; to compare "
        "all, name smaller parts of it in config_paths"
    ),
    "unread": "{kind} {subject}: {reason}",
}
_START_FAILS = "a start on {subject} would fail: {causes}"
_UNLIKE = (
    "{subject} differs from {peer}: {causes}<. To accept that, write  accept_differences = {accepted}  "
    "into [{section}]>"
)
_BY_SYNC = ". To give {subject} the files and images of {peer}:"
BY_FETCH = (
    ". If the service has failed on {subject}, the newer version may be the cause: repair it first. "
    "If {peer} is right, leave out --fetch-from. To give {peer} what is newer on {subject}:"
)
_COMPARISON = {
    **{f"nodes-differ/{case}": text for case, text in _FACT_CASES.items()},
    **{f"node-unlike/{case}": text for case, text in _FACT_CASES.items()},
    "nodes-differ": _START_FAILS,
    "nodes-differ/sync": _START_FAILS + _BY_SYNC,
    "node-unlike": _UNLIKE,
    "node-unlike/after-move": "{peer} differed before the move; to compare the nodes again: hbmgr check",
    "node-unlike/sync": _UNLIKE + _BY_SYNC,
    "not-checked/comparison": "{reason}",
    "undeclared-use/data": "{reason}",
    "undeclared-use/work": "{reason}",
}

_SPARES = "{reasons}<; on {fix_node}:>"
_NO_LINK = "interface {subject} has no link: check its cable and its switch port; "
_WITNESS_DIES = (
    ": if that dies, etcd dies with it, and the other node stops its services. Run etcd on a third machine"
)
_ETCD = {
    "cannot-start/etcd-fails": "etcd: {reason}<; what to do: {manual}>",
    "cannot-start/etcd-full": (
        "etcd: {subject}: its database is full, and takes no more writes: see docs/2-setup/witness.md"
    ),
    "cannot-start/etcd-independent": (
        "etcd: {urls} are independent, so each node could get the lease from a different one: name members "
        "of one etcd"
    ),
    "cannot-start/etcd-lacks-peer": (
        "etcd: {url} has nothing of {subject} ({key}): start its daemon; if that runs, hbmgr check there "
        "tells which etcd it reaches"
    ),
    "certificate-ends": (
        "etcd: a certificate of {subject} ends on {date}, and then neither node can use etcd: renew it "
        "(docs/2-setup/witness.md)"
    ),
    "advice/etcd-authority": (
        "etcd: one of the certificates in {subject} ends on {date}: if it has signed that of etcd, renew "
        "both (docs/2-setup/witness.md)"
    ),
    "advice/etcd-history": (
        "etcd: {subject} keeps every heartbeat for ever, until its database is full: start it with "
        "--auto-compaction-retention=1h (docs/2-setup/witness.md)"
    ),
    "advice/etcd-lacks-node": (
        "etcd: {subject} has no heartbeat of this node yet: hbmgr reload here, or start the daemon"
    ),
    "advice/etcd-loopback": (
        "etcd at {subject}: each node asks its own machine, so both must be members of one etcd, with a "
        "third machine"
    ),
    "witness-on-node": "etcd at {subject} runs on this node" + _WITNESS_DIES,
    "witness-on-node/peer": "etcd at {subject} runs on one of the nodes" + _WITNESS_DIES,
    "advice/etcd-password": "etcd by http: the password of [etcd] in hb.conf crosses the network in clear",
    "advice/etcd-several": "the etcd lines of monitor do not all name the same URLs: each of them is needed",
    "advice/etcd-slow": (
        "etcd: {subject} answers in {took_ms} ms: slow for a timeout of {timeout_s} s; set {fitting_s} s or "
        "more in /etc/opensvc/hb/monitor"
    ),
}

_DEVICE = "<{place}: {subject}: >"
_TOOK = _DEVICE + "it took {took_s} s to power {peer} off"
_WAIT = (
    "if {subject} falls silent and still has power, {waiting} waits {wait_s} s before it powers {subject} off"
)
_TURN = _WAIT + ", because {subject} goes first in a split"
_TURN_CASES = {
    "fence-announced": _TURN + ". {peer} announces that time; hbmgr check there says why",
    "fence-devices": _TURN
    + (
        " and the devices may take {limit_s} s (within)<. fence_delay = {unused_delay_s} is too short for "
        "that and is not used: remove it from hb.conf, or write fence_delay = {wait_s}><. To shorten the "
        "wait, measure each device and write its within ({manual})>"
    ),
}
_FENCES = {
    **{f"advice/{case}": text for case, text in _TURN_CASES.items()},
    **{f"hint/{case}": text for case, text in _TURN_CASES.items()},
    "advice/fence-delay": _TURN + " (fence_delay = {delay_s})",
    "hint/fence-no-turns": (
        _WAIT + ", because {subject} announces no turns: upgrade it, and give it the same [fence#N] sections"
    ),
    "advice/fence-untried": _DEVICE
    + (
        "never tried with --off: it is not known whether it really powers {peer} off, or how long that "
        "takes (docs/2-setup/fencing.md)"
    ),
    "needs-repair/fence-slow": _TOOK + ", so within = {within_s} is too short: {advice}",
    "hint/fence-fast": _TOOK + ". For a shorter wait before a takeover, {advice}",
}

_VERDICT = {
    "undeclared-use/node-name": (
        "its data are named after {subject}, so it may start empty on another node: {paths}. "
        "Give the application a fixed name (docs/3-run/applications.md). "
        "If the name does no harm, write  accept_differences = {accepted}  into [{section}]"
    ),
    "service-twice": "it runs twice, on {nodes}",
    "service-down": "it runs nowhere; why:",
    "service-down/in-part": "it is {state} on {active}, where a part of it may still serve; why:",
    "service-down/unseen": "it runs on no node whose state is known; why:",
    "not-protected": "no node could take it over: " + _SPARES,
    "protection-unknown": "no node is known to be ready: " + _SPARES,
    "protection-unknown/changing": "it is {state} on {active}",
    "protection-unknown/unseen": "it runs on no node whose state is known",
    "protection-unknown/waiting": "it waits for its start",
    "unprotected-by-choice": "no node could take it over: " + _SPARES,
    "unprotected-by-choice/frozen": (
        "it is frozen on {active} while it runs, so no node would take it over; on {active}:"
    ),
    "unprotected-by-choice/frozen-everywhere": (
        "it runs on no node, because it is frozen on all; to start it:"
    ),
    "unprotected-by-choice/held": (
        "it is held (maintenance mode), so no node would take it over; to end that:"
    ),
    "unprotected-by-choice/held-stopped": "it is held while stopped; to start it:",
    "unprotected-by-choice/held-unseen": "it is held, and its state on {nodes} is not known",
    "unprotected-by-choice/one-node": (
        "its file names only {active}; to accept that, add the service to accept_unprotected in hb.conf"
    ),
    "link-down/cable": _NO_LINK + "look:",
    "link-down/cable-switch": _NO_LINK + "to move its services away:",
    "link-down/not-set-up": "interface {subject} is down; to bring it up:",
    "undeclared-use/absent": "the last report of {peer} named {reason}",
    "needs-repair/unknown-accepted": (
        "accept_unprotected in hb.conf names {subject}, which is no service: correct that, and then type"
    ),
    "node-in-standby": "{subject} is in standby by {who} on {given_on} at {when}; to end that:",
    "node-in-standby/reason": (
        "{subject} is in standby by {who} on {given_on} at {when}: {reason}; to end that:"
    ),
    "node-not-reporting/phase": "the daemon is {phase}, and takes nothing over now",
    "node-not-reporting/unheard": "the daemon of {subject} has ended, restarts, or was not heard yet",
}

_NO_GUARD = (
    "no guard: if every link is cut while the nodes live, more than one starts the services (split brain); "
    "keep the links on separate paths, "
)
_FENCE_FIRST = (
    "{nodes} must be off before its services start here: if its device does not answer, nothing is taken "
    "over ([fence#N] in hb.conf)"
)
_PAUSE = (
    "a pause of this whole machine (snapshot, move, fault) costs nothing up to {free_s} s; after {timeout_s} "
    "s another node starts its services, and when this one wakes, both run them, "
)
# What valid settings mean for the cluster's safety.
_SETTINGS = {
    "advice/boot-wait": (
        "wait_for_peer = {wait_s} is shorter than restart_within = {restart_s}: a node that boots while the "
        "other one's daemon restarts may start what still runs there; set it to {restart_s} or more in "
        "hb.conf"
    ),
    "advice/fence-beside-lease": _FENCE_FIRST + "; with fence_fallback = lease, the lease would then decide",
    "advice/fence-only": _FENCE_FIRST,
    "advice/fence-or-lease": (
        "{nodes} is powered off before its services start here: if its device does not answer, its expired "
        "lease permits the takeover (fence_fallback in hb.conf)"
    ),
    "advice/fence-without-lease": (
        _FENCE_FIRST + "; fence_fallback = lease has no effect, because this cluster has no lease"
    ),
    "advice/lease": (
        "lease on {device}: a node that nobody hears, and that cannot write there, ends its services, also "
        "when the other node is dead"
    ),
    "advice/lease-of-many": (
        "lease on {device}: a node that not all others hear, and that cannot write there, ends its services, "
        "also when these are dead (hbmgr confirm-dead NODE prevents that)"
    ),
    "advice/many-services": (
        "{count} services are many for a timeout of {timeout_s} s: a node that is busy with all of them may "
        "be taken for dead, or stop them; set {advised_s} s or more in /etc/opensvc/hb/monitor"
    ),
    "advice/no-guard": (
        _NO_GUARD + "add a disk or etcd line for {nodes}, name what switches each off ([fence#N] in "
        "hb.conf), or set takeover = ask"
    ),
    "advice/no-guard-by-protocol": (
        _NO_GUARD + "leave protocol = {protocol}, which knows no lease, as soon as no node needs it, or set "
        "takeover = ask"
    ),
    "advice/pause-and-kill": (
        _PAUSE + "for {overlap_s} s at most: then they are killed here. With a watchdog device (hb.conf) the "
        "node is reset instead; a virtual machine may still write first"
    ),
    "advice/pause-and-reset": _PAUSE + "for {overlap_s} s at most: then this one is reset",
    "advice/pause-without-lease": (
        _PAUSE + "UNTIL THEY HAVE STOPPED on one; a shared disk, etcd or fencing would shorten that"
    ),
    "advice/reserved-disks": (
        "reserved disks ({services}): a start first reserves the service's disks, and a node that has lost "
        "them stops the service at once"
    ),
}

# The findings of the sources of `hbmgr check`, some of which the daemon runs too.
_SELF_CHECK = {
    "advice/disabled": "{subject}: its file disables it, or its heartbeat: it is not taken over here",
    "advice/no-daemon": "no daemon answers here, so nothing shows that a takeover would work",
    "advice/readable-secret": (
        "{place}: {readers} can read {subject}: chown root {subject}; chmod 600 {subject}"
    ),
    "advice/remark": "{reason}",
    "advice/slow-stop": (
        "its longest stop took {took_s} s. If the lease expires, a stop must succeed within {limit_s} s, or "
        "this node is reset, because the guardian cannot see the work of {work}. A timeout of {timeout_s} s "
        "would be enough"
    ),
    "advice/timeout-long": (
        "a timeout of {advised_s} s would be enough, and restore a dead node's services {gain_s} s sooner: "
        "in {hours} hours no living node was silent for more than {silent_s} s. Check the other nodes, too; "
        "keep {timeout_s} s if machines are moved or snapshotted while they run"
    ),
    "advice/timeout-short": (
        "a timeout of {timeout_s} s is short for these machines: {silence}, and nothing had failed. With "
        "{advised_s} s in monitor, on all nodes, such a silence stops no service"
    ),
    "advice/watchdog": "{reason}",
    "advice/writable": "<{place}: >{reason}",
    "configuration-error/contradiction": "{reason}",
    "hint/apart": "it stays down if only the node of {subject} is left: see soft_anti_affinity",
    "hint/disk-unprotected": (
        "its shared disk is not reserved. If a paused node wakes after a takeover, its writes can destroy "
        "the data. To reserve the disk, or to see the other choices:"
    ),
    "hint/follows": "it stays down if {subject} goes to {nodes}",
    "hint/not-obeyed": "{reason}",
    "hint/parent": "it stays down if {host} dies, because it needs {subject} there",
    "metrics-outdated/no-directory": (
        "hb.conf: hb.metrics_directory: {directory}: there is no such directory: name that of "
        "node_exporter's --collector.textfile.directory"
    ),
    "needs-repair/cannot-move": "{subject}: it cannot move: {reason}",
    "needs-repair/degraded": "services may fail to start here: {reason}",
    "needs-repair/long-file": "{reason}",
    "needs-repair/node": "{reason}",
    "needs-repair/openha-nodes": (
        "{subject}: DEFAULT.nodes: has {count} nodes, but OpenHA knows {limit} for a service: remove the "
        "others, or set protocol = native once no node runs OpenHA"
    ),
    "needs-repair/peer-degraded": "services may fail to start on {subject}: see hbmgr check there",
    "needs-repair/pip-hides-packages": (
        "the installation with pip hides that of the packages; to keep only the packages: "
        "/usr/local/bin/hbmgr uninstall, then: systemctl enable --now {units}"
    ),
    "needs-repair/pip-old-daemon": (
        "the installation with pip is not complete, the daemon may run the old program: hbmgr install"
    ),
    "needs-repair/pip-old-file": (
        "the installation with pip is not complete, {path} is out of date: hbmgr install"
    ),
    "needs-repair/replica-nodes": "{subject}: DEFAULT.nodes: {reason}",
    "needs-repair/unfenced": (
        "{folder}/hb.conf: no [fence#N] switches {subject} off, only {fenced}: each node needs one"
    ),
    "needs-repair/unfinished": (
        "hbmgr {verb} {name} has not finished; to give it up, delete {path}; to continue it:"
    ),
    "needs-repair/unfinished-change": "{name}: hbmgr {verb} has not finished; to continue it:",
    "needs-repair/unguarded-replicas": (
        "{subject}: with networks alone nothing proves that a silent node is off, and its replicated disks "
        "stay there: let an etcd decide (docs/2-setup/witness.md), "
        "or have it powered off (docs/2-setup/fencing.md)"
    ),
    "needs-repair/unit-lacks-settings": (
        "{path} lacks {settings}. Move your lines to a drop-in, remove the file, then: {command}"
    ),
    "needs-repair/watchdog": "{reason}",
    "not-checked/nodes": "the nodes were not compared: {reason}",
    "notify-fails/missing": (
        "hb.conf: hb.notify: {program}: there is no such file: nobody is told of a takeover"
    ),
    "notify-fails/not-executable": "hb.conf: hb.notify: {program} cannot be run:",
}

TEXTS = {
    **_RULES,
    **_HANGS,
    **_PEERS,
    **_GUARDS,
    **_NODE,
    **_SERVICES,
    **_SERVICE_FILES,
    **_CHECKS,
    **_ETCD,
    **_SETTINGS,
    **_SELF_CHECK,
    **_FENCES,
    **_COMPARISON,
    **_VERDICT,
}

# What findings mean for users, if a screen shows them below their cause. Any other consequence is not shown.
EFFECTS = {
    "service-twice": "{services} run twice",
    "service-down": "{services} run nowhere",
    "service-down/in-part": "{services} run at most in part",
    "service-down/unseen": "{services} are not known to run",
    "resource-failed": "clients cannot reach {services} on {nodes}",
    "service-rule/switch": "clients cannot reach {services} on {nodes}",
    "cannot-start": "{nodes} cannot start {services}",
    "peer-cannot-start": "{subjects} cannot start {services}",
    "peer-degraded": "services may fail to start on {subjects}",
    "not-protected": "no node could take over {services}",
    "unprotected-by-choice": "no node could take over {services}",
    "protection-unknown": "no node is known to be ready for {services}",
    "link-down": "heartbeats on {devices} do not reach {nodes}",
}
ONE_SERVICE_EFFECTS = {
    "service-twice": "{services} runs twice",
    "service-down": "{services} runs nowhere",
    "service-down/in-part": "{services} runs at most in part",
    "service-down/unseen": "{services} is not known to run",
}
