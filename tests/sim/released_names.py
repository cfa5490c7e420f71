"""Today's names for the records and enums of the released core. Plain data for `released_core`.

Each key is a name of the release, and never changes. Each value is today's name, and follows a rename.
A name that is in no table must be the same today. Modules need no entry: a class is found wherever it is.
"""

# If two of today's classes have the same name, the value begins with the name of the module.
CLASSES = {
    "Answer": "ProbeStatus",
    "Guard": "ArmGuardian",
    "Order": "GuardOrder",
    "Outcome": "ActionResult",
    "ResetNode": "effects.ResetNode",
}

# "Class.field": "field". If the field has moved into a record, the value is "record.field".
FIELDS = {
    "Instance.called": "next_start.takeover_requested",
    "Instance.declared": "health.force_started",
    "Instance.detail": "health.detail",
    "Instance.doubtful": "health.status_unknown",
    "Instance.freeze_next": "pending_stop.freeze",
    "Instance.handing_until": "switchover.until",
    "Instance.interrupted": "pending_stop.restart_cancelled",
    "Instance.offer": "next_start.offer",
    "Instance.paused_until": "next_start.paused_until",
    "Instance.stop_next": "pending_stop.requested_state",
    "Instance.yielding": "pending_stop.cancelled_for",
    "NodeState.farewell_command": "shutdown.command_id",
    "NodeState.found_at": "duplicates.raised_by_slot_at",
    "NodeState.phase_until": "shutdown.phase_until",
    "NodeState.reborn_at": "duplicates.raised_by_peer_at",
    "NodeState.stop_asked": "shutdown.deferred",
    "NodeState.twin_at": "duplicates.seen_at",
    "Peer.acked": "ack.sequence",
    "Peer.acked_at": "ack.sent_at",
    "Peer.holds_digest": "ack.table_digest",
    "Peer.promise_s": "promise.within_s",
    "Peer.promised_until": "promise.until",
}

# "Enum.MEMBER": "MEMBER"
MEMBERS = {}

# Classes, fields and members that are left out on purpose.
LEFT_OUT = {
    "Config.decided_per_s",  # removed
    "NodeState.undecided",  # removed
    "Watching.ran_on",  # removed
    "Watching.is_moving",  # removed
    "NodeState.held",  # the simulator does not read it
    "NodeState.summary",  # a cache, which today's core computes again
}
