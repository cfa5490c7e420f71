"""The words of each finding, by "ID" or "ID/variant".

A text names the finding's facts, its {service} and its {subject}. If the finding has a fix, the command
follows the text. No code reads these words, so they can be changed freely.
"""

_VERDICT = {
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

TEXTS = {**_VERDICT}
