"""Reads the phrases that are part of a released format: of heartbeats, journals and logs.

Writer and reader may be of different releases, so these phrases never change. This is the part of
`node/finding/edge.py` that belongs to the core, which cannot import that module. Pure.
"""

from typing import NamedTuple

NO_RESULT = "has no result yet"  # ends an `Entry.unproven_check` whose check has not run
RESET_NOTICE = "this node is about to be reset"  # begins the guardian's report to the daemon
RESET_WARNING = "this node will be reset"  # begins the earlier line in the guardian's log
RESET_CANCELLED = "the node is not reset"  # ends a later line, if the reset was not needed
# As the last line of the guardian's log, this shows that the node was reset.
RESET_IF_HUNG = "the guardian has not finished its check: unless it does so now, the node is reset"
DRILL_REASON = "hbmgr drill"  # the reason that a drill gives for its moves
RETRY_REASON = "hbmgr retry"  # begins the reason of a target that `retry` has given again


class UnprovenCheck(NamedTuple):
    """A required check that has neither passed nor failed on a node."""

    text: str  # the words for people, and for the heartbeat
    is_pending: bool = False  # True if its first result is due; False if it cannot run, or is late


def is_about_check(problem: str) -> bool:
    """Tell whether the `Entry.problem` of a node that cannot start a service is a failed check."""
    return problem.startswith("check#")


def id_of_check(failed_check: str) -> str:
    return failed_check.partition(" ")[0]


def decode_unproven_check(text: str) -> UnprovenCheck | None:
    """Return what a peer's `Entry.unproven_check` says; None if all of its checks have a result."""
    return UnprovenCheck(text, is_pending=text.endswith(NO_RESULT)) if text else None


def encode_unproven_check(check: UnprovenCheck | None) -> str:
    return "" if check is None else check.text


def announced_reset(text: str, phrase: str) -> str | None:
    """Return the reason in a guardian's `RESET_NOTICE` or `RESET_WARNING`; None for any other text."""
    return text.partition(": ")[2] if text.startswith(phrase) else None


def ends_announced_reset(text: str) -> bool:
    """Tell whether a line of the guardian's log cancels a reset, or is the first one of a later guardian."""
    return RESET_CANCELLED in text or (text.startswith("the guardian of ") and " begins, process " in text)


def warns_of_hung_guardian(line: str) -> bool:
    return line.endswith(RESET_IF_HUNG)


def with_writer_named(reason: str, node: str) -> str:
    """Return a node's words for a reader on any node."""
    words = reason.replace("from here", "from this node").split(" ")
    named = (f"on this node{word[4:]}" if word.rstrip(".,:;)") == "here" else word for word in words)
    return " ".join(named).replace("this node", node)


def in_past_tense(text: str, rid: str) -> str:
    """Return the text of a journal entry about a resource's fault, for a reader after the fault."""
    return text.replace(f"{rid} is ", f"{rid} was ", 1)


def reports_no_change(text: str) -> bool:
    """Tell whether a journal entry only says that a rule keeps a service in its state."""
    return text.startswith("stays ")


def without_outcome(reason: str) -> str:
    """Return the statement of the rule that a journal entry gives as its reason."""
    return reason.partition(":")[0]


def is_of_drill(reason: str) -> bool:
    return DRILL_REASON in reason


def is_of_retry(reason: str) -> bool:
    return reason.startswith(RETRY_REASON)
