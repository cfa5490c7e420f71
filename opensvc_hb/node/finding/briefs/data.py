"""The short alarms about disks, replicas and copies, by "ID" or "ID/variant"."""

from opensvc_hb.node.finding.briefs.form import Brief

DATA_BRIEFS = {
    "copy-conflict": Brief(
        "The nodes had different versions of files of {service}: {files}.",
        "The running version stays.",
        "Compare it with {folder} on {peer}.",
    ),
    "copy-conflict/deleted": Brief(
        "{peer} had deleted files of {service} before the takeover: {deleted}.",
        "The running service still has them.",
        "If they must go, delete them again.",
    ),
    "copy-incomplete": Brief(
        "The copy of {service} lacks {part} {path}.",
        "That would be missing after a takeover.",
        "Add {options} to the options of {subject}:",
    ),
    "copy-incomplete/sqlite": Brief(
        "A SQLite file of {service} is not copied: {path}: {reason}.",
        "A takeover would find an old one, or none.",
        "See docs/3-run/copies.md.",
    ),
    "copy-of-database": Brief(
        "{service} [has|have] a database among the copied files: {path}.",
        "Its copy may be unusable after a takeover.",
        "Give it a replicated disk: docs/3-run/copies.md",
    ),
    "data-not-copied": Brief(
        "The data of {service} were not copied in time<: {reason}>.",
        "A takeover would start with old data.",
        "To copy them now, or to see the error:",
    ),
    "data-not-copied/away": Brief(
        "{service} [runs|run] on a copy, and {peer} may have newer files; {age}.",
        "Clients miss those files until {peer} is back.",
        "Boot {peer}. No copy removes its files.",
    ),
    "data-not-copied/back": Brief(
        "{peer} may have files of {service} that were not copied before the takeover.",
        "The next copy looks for them by itself, and removes none.",
        "To run it now:",
    ),
    "data-not-copied/doubted": Brief(
        "{peer} has other data of {service} than {own}: {files}.",
        "No planned move goes there until you choose whose data count.",
    ),
    "data-not-copied/kept": Brief(
        "{peer} has files of {service} from before the takeover: {files}.",
        "Clients miss those files now.",
        "To bring them back:",
    ),
    "data-not-copied/unheard": Brief(
        "The data of {service} cannot be copied to {peer}, which is not heard.",
        "The copies continue when it is back.",
        "Boot {peer}, or repair its network.",
    ),
    "data-not-copied/unmounted": Brief(
        "{path} is no longer mounted on {place}.", "The data of {service} are not copied.", "Mount it again."
    ),
    "peer-replica-outdated": Brief(
        "The replica of {service} on {subject} is not up to date.", "{subject} cannot take over."
    ),
    "replica-only-copy": Brief(
        "{service} [runs|run] on {subject}, but the only good replica is on {node}.",
        "A reboot of {node} would cause an outage.",
        "To move to the good replica:",
    ),
    "replica-split-brain": Brief(
        "The replicas of {service} have both changed (split brain).",
        "DRBD replicates nothing until you give one of them up.",
        "To see the steps:",
    ),
    "replica-unusable": Brief(
        "The replica of {service} on {node} is not usable: {reason}.", "{node} cannot take over."
    ),
    "replica-unusable/healing": Brief(
        "The replica of {service} on {node} is catching up: {reason}.",
        "{node} cannot take over yet.",
        "Wait: this ends by itself.",
    ),
    **dict.fromkeys(
        ("replica-unusable/alone", "replica-unusable/last-owner"),
        Brief(
            "{node} does not start {service}: {peer} is away, and may have newer data.",
            "The start follows when {peer} is back.",
            "Boot {peer}. If it is lost for good: hbmgr status {name}",
        ),
    ),
    "replica-unusable/apart": Brief(
        "DRBD on {node} does not reach {peer}, so its replica of {service} may be old.",
        "{node} cannot take over.",
        "DRBD keeps trying. If this lasts, see why:",
    ),
    "replica-unusable/disk": Brief(
        "The disk of {service} on {node} is detached, or has failed.",
        "{node} cannot take over.",
        "If it works, run there: drbdadm attach {resources}; if it is new:",
    ),
    "replica-unusable/held": Brief(
        "The replica of {service} on {node} is not reconnected during a hold.",
        "{node} cannot take over.",
        "To end the hold:",
    ),
    "replica-unusable/incomplete": Brief(
        "The replica of {service} on {node} is incomplete; only {peer} has all data.",
        "The start follows when {peer} is back.",
        "Boot {peer}.",
    ),
    "replica-unusable/no-data": Brief(
        "{service} cannot read or write: {node} reaches no good replica.",
        "Clients get errors, or wait.",
        "Bring {peer} back. To see DRBD's errors:",
    ),
    "replica-unusable/runs": Brief(
        "{service} [runs|run] on {node}, but with the disk of {peer}: {reason}.",
        "A reboot of {peer} would cause an outage.",
        "To move to the good replica:",
    ),
    "replica-writes-wait": Brief(
        "The writes of {service} wait: DRBD on {node} does not reach {peer}.",
        "Clients hang until the network is back.",
        "If you know that {peer} is off:",
    ),
    "reservation-contested": Brief(
        "A host outside the cluster keeps taking the disks of {service}.",
        "{node} has stopped the service, and does not start it again.",
        "Remove that host's access to the disks, then:",
    ),
    "reservation-lost": Brief(
        "{node} has stopped {service}: another node has taken the disks.",
        "That lasts until {node} and {peers} hear each other.",
        "Repair the network. To see the links:",
    ),
    **dict.fromkeys(
        ("reservation-lost/silent", "reservation-lost/several-silent"),
        Brief(
            "{node} has stopped {service}: another node has taken the disks.",
            "That lasts until {node} and {peers} hear each other.",
            "Repair the network. Only if you have seen {peers} powered off:",
        ),
    ),
    "reservation-uncertain": Brief(
        "The disks of {service} may not be reserved for {node}: {reason}.",
        "Another node could write to them.",
    ),
    **dict.fromkeys(
        ("resource-danger", "resource-danger/check", "resource-danger/check-with-fix"),
        Brief("{service} [is|are] in danger on {node}: <{subject}: >{reason}."),
    ),
    "up-though-stopped": Brief(
        "{service} should be stopped on {node}, but {extent} of it is up.",
        "Two nodes may write to the same data.",
        "To stop it there:",
    ),
    "up-though-stopped/stale": Brief(
        "{node} had {place} mounted while {owner} ran {service}.",
        "An unmount or a normal reboot would damage the data.",
        "Do not unmount. Reset {node} at once:",
    ),
    "up-though-stopped/stray": Brief(
        "{service} should be stopped on {node}, but a part of it is up: {parts}.",
        "Two nodes may use that part at once.",
        "Remove or unmount it there by hand.",  # a stop keeps an address that the service has not added
    ),
}
