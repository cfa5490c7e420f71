"""Why an action failed, worded for the operator on call: first the resource, then its message.

The journal and the logs keep the agent's original log line, so that it can be searched for. Pure.
"""

from __future__ import annotations

import os
import re

# The action's exit status adds nothing to its error message, and is dropped.
_EXIT_STATUS = re.compile(r"exit status \d+: (?P<said>.+)", re.DOTALL)
# A line of the agent's log: `SHOP.APP:WORKERS#W2 start done ...`.
_LOG_LINE = re.compile(r"\S+\.(?P<family>[A-Z]+)(?::[^\s#]+)?#(?P<number>\S+) (?P<said>.+)", re.DOTALL)
_SCRIPT_RESULT = re.compile(
    r"(?P<verb>\w+) done in \S+ - ret (?P<status>-?\d+) - logs in (?P<log>[^\s,]+)"
    r"(?:, which ends with: (?P<said>.+))?",
    re.DOTALL,
)


def failure_cause(detail_text: str, svcname: str) -> str:
    """Turn the detail of a failed action into a readable cause, with the resource first."""
    failure = _EXIT_STATUS.fullmatch(detail_text)
    message = failure["said"] if failure else detail_text
    log_line = _LOG_LINE.fullmatch(message)
    if not log_line:
        return message.removeprefix(f"{svcname.upper()} ")
    rid, message = f"{log_line['family']}#{log_line['number']}".lower(), log_line["said"]
    script = _SCRIPT_RESULT.fullmatch(message)
    if not script:
        return f"{rid}: {message}"
    cause_parts = [f"{rid}: {script['verb']} exited with {script['status']}", script["said"]]
    log_hint = "its output was lost" if script["log"] == os.devnull else f"see {script['log']}"
    return f"{': '.join(filter(None, cause_parts))}, {log_hint}"
