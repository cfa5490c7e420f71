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
}

# "Enum.MEMBER": "MEMBER"
MEMBERS = {}

# Classes, fields and members that are left out on purpose.
LEFT_OUT = {
    "Config.decided_per_s",  # removed
    "NodeState.undecided",  # removed
    "NodeState.held",  # the simulator does not read it
    "NodeState.summary",  # a cache, which today's core computes again
}
