"""Today's names for the records and enums of the released core. Plain data for `released_core`.

Each key is a name of the release, and never changes. Each value is today's name, and follows a rename.
A name that is in no table must be the same today. Modules need no entry: a class is found wherever it is.
"""

# If two of today's classes have the same name, the value begins with the name of the module.
CLASSES = {
    "Answer": "ProbeStatus",
    "AskLinks": "DrainLinks",
    "Drain": "DrainRequest",
    "Guard": "ArmGuardian",
    "Hearing": "Ack",
    "Legacy": "OpenHaPeer",
    "LegacyBeat": "OpenHaBeatReceived",
    "LinkHeard": "LinkAck",
    "LookAgain": "ProbeService",
    "Order": "GuardOrder",
    "Outcome": "ActionResult",
    "ResetNode": "effects.ResetNode",
    "Waiting": "Waiter",
    "Watching": "MonitoredResources",
    "Written": "SlotWrite",
}

# "Class.field": "field". If the field has moved into a record, the value is "record.field".
FIELDS = {
    "Beat.claims": "claimed_node",
    "Beat.hearings": "acks",
    "Claim.before": "last_refusal",
    "Claim.begun_at": "started_at",
    "Claim.look": "pending_read",
    "Claim.passed": "succeeded",
    "Claim.refused": "refusal",
    "Claim.seen": "first_read",
    "Claim.tries": "refusals",
    "ConfigurationChanged.is_whole": "is_complete",
    "DaemonStarted.is_whole": "is_complete",
    "Drain.missing": "pending",
    "Drain.until": "deadline",
    "Exit.answer": "reply",
    "GuardianActed.what": "text",
    "Instance.called": "next_start.takeover_requested",
    "Instance.declared": "health.force_started",
    "Instance.detail": "health.detail",
    "Instance.doubtful": "health.status_unknown",
    "Instance.excused": "lease_exempt",
    "Instance.freeze_next": "pending_stop.freeze",
    "Instance.frozen_at": "freeze_seq",
    "Instance.handing_until": "switchover.until",
    "Instance.held_by": "holding_rule_id",
    "Instance.interrupted": "pending_stop.restart_cancelled",
    "Instance.offer": "next_start.offer",
    "Instance.paused_until": "next_start.paused_until",
    "Instance.stop_next": "pending_stop.requested_state",
    "Instance.waiting": "pending",
    "Instance.watching": "monitored",
    "Instance.yielding": "pending_stop.cancelled_for",
    "Lease.counts_from": "renewed_at",
    "Lease.is_broken": "is_expired",
    "LeaseBlock.claims": "claimed_node",
    "LeaseBlock.writes": "write_count",
    "Legacy.kept": "deferred",
    "Legacy.marks": "last_packets",
    "Legacy.speaks": "is_active",
    "NodeState.farewell": "last_seq",
    "NodeState.farewell_command": "shutdown.command_id",
    "NodeState.found_at": "duplicates.raised_by_slot_at",
    "NodeState.guarded": "guard_order",
    "NodeState.is_whole": "config_is_complete",
    "NodeState.kept": "orphans",
    "NodeState.last_at": "step_at",
    "NodeState.left_guarded": "inherited",
    "NodeState.longer_from": "longer_t_sequence",
    "NodeState.phase_until": "shutdown.phase_until",
    "NodeState.reborn_at": "duplicates.raised_by_peer_at",
    "NodeState.sent": "sent_beats",
    "NodeState.stop_asked": "shutdown.deferred",
    "NodeState.twin_at": "duplicates.seen_at",
    "NodeState.written": "last_write",
    "Peer.acked": "ack.sequence",
    "Peer.acked_at": "ack.sent_at",
    "Peer.heard_from_at": "heard_since",
    "Peer.hears": "acked_links",
    "Peer.hears_us_at": "acked_at",
    "Peer.holds_digest": "ack.table_digest",
    "Peer.legacy": "openha",
    "Peer.promise_s": "promise.within_s",
    "Peer.promised_until": "promise.until",
    "ResourceReport.answer": "status",
    "RunningAction.since": "started_at",
    "RunningAction.then": "success_state",
    "StoredInstance.excused": "lease_exempt",
    "WatchedResource.answer": "status",
    "WatchedResource.held_by": "rule_id",
    "WatchedResource.is_spent": "restarts_spent",
    "Written.known_at": "verified_at",
}

# "Enum.MEMBER": "MEMBER"
MEMBERS = {
    "Outcome.NOT_BEGUN": "NOT_RUN",
    "Phase.BORN": "NEW",
    "Phase.GONE": "EXITED",
    "Purpose.HAND_OVER": "SWITCHOVER",
    "Purpose.HEAL": "SPLIT_BRAIN",
}

# Classes, fields and members that are left out on purpose.
LEFT_OUT = {
    "Config.decided_per_s",  # removed
    "NodeState.undecided",  # removed
    "Watching.ran_on",  # removed
    "Watching.is_moving",  # removed
    "NodeState.held",  # the simulator does not read it
    "NodeState.summary",  # a cache, which today's core computes again
}
