"""Why an action failed, worded for the operator on call: first the resource, then its message.

The journal and the logs keep the agent's original log line, so that it can be searched for. Pure.
"""

from __future__ import annotations

import os
import re

# The action's exit status adds nothing to its error message, and is dropped.
_COMPLAINT = re.compile(r"exit status \d+: (?P<said>.+)", re.DOTALL)
# A line of the agent's log: `SHOP.APP:WORKERS#W2 start done ...`.
_LOGGED = re.compile(r"\S+\.(?P<family>[A-Z]+)(?::[^\s#]+)?#(?P<number>\S+) (?P<said>.+)", re.DOTALL)
_LAUNCHER = re.compile(
    r"(?P<verb>\w+) done in \S+ - ret (?P<status>-?\d+) - logs in (?P<log>[^\s,]+)"
    r"(?:, which ends with: (?P<said>.+))?",
    re.DOTALL,
)


def cause_of(detail: str, svcname: str) -> str:
    """Turn the detail of a failed action into a readable cause, with the resource first."""
    complaint = _COMPLAINT.fullmatch(detail)
    said = complaint["said"] if complaint else detail
    logged = _LOGGED.fullmatch(said)
    if not logged:
        return said.removeprefix(f"{svcname.upper()} ")
    rid, said = f"{logged['family']}#{logged['number']}".lower(), logged["said"]
    launcher = _LAUNCHER.fullmatch(said)
    if not launcher:
        return f"{rid}: {said}"
    words = [f"{rid}: {launcher['verb']} exited with {launcher['status']}", launcher["said"]]
    where = "its output was lost" if launcher["log"] == os.devnull else f"see {launcher['log']}"
    return f"{': '.join(filter(None, words))}, {where}"
