"""A trial as a conversation: a text that says what is done when, and that a test can perform.

The format is that of the golden conversations: a comment for people, then commands, `----`, and the world's
log. `scene` creates a world as the simulator does, `at S` lets the time pass up to a true time, and every
other line is a line of the script.
"""

from __future__ import annotations

import textwrap

from opensvc_hb.sim.trial import TrialResult

SEPARATOR = "----"
WIDTH = 98


def conversation(outcome: TrialResult, name: str) -> str:
    """Return a failed trial as a conversation; `name` identifies the trial."""
    violation = outcome.violation
    assert violation is not None, "a failure is what is worth keeping"
    words = f"Found by the simulator ({name}): {violation.invariant}: {violation.sentence}."
    lines = [f"# {line}" for line in textwrap.wrap(words, WIDTH)]
    lines += ["", outcome.scene.line()]
    at = 0.0
    for deed in (*outcome.deeds, *outcome.ending):
        if deed.at > at:
            at = deed.at
            lines.append(f"at {at!r}")
        lines.append(deed.line)
    lines += [f"at {violation.at!r}", SEPARATOR]
    return "\n".join([*lines, *violation.lines]) + "\n"
