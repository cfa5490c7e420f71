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
FIELDS = {}

# "Enum.MEMBER": "MEMBER"
MEMBERS = {}

# Classes, fields and members that are left out on purpose.
LEFT_OUT = {
    "Config.decided_per_s",  # removed
    "NodeState.undecided",  # removed
    "NodeState.held",  # the simulator does not read it
    "NodeState.summary",  # a cache, which today's core computes again
}
