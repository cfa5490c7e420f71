"""Why an action failed, worded for the operator on call: first the resource, then its message.

The journal and the logs keep the agent's original log line, so that it can be searched for. Pure.
"""

from __future__ import annotations

import os
import re

# Matches the prefix "exit status N:", which is dropped because the error message says enough.
_EXIT_STATUS_PATTERN = re.compile(r"exit status \d+: (?P<said>.+)", re.DOTALL)
# A line of the agent's log: `SHOP.APP:WORKERS#W2 start done ...`.
_LOG_LINE_RE = re.compile(r"\S+\.(?P<family>[A-Z]+)(?::[^\s#]+)?#(?P<number>\S+) (?P<said>.+)", re.DOTALL)
_SCRIPT_RESULT_PATTERN = re.compile(
    r"(?P<verb>\w+) done in \S+ - ret (?P<status>-?\d+) - logs in (?P<log>[^\s,]+)"
    r"(?:, which ends with: (?P<said>.+))?",
    re.DOTALL,
)


def failure_cause(detail_text: str, svcname: str) -> str:
    """Turn the detail of a failed action into a readable cause, with the resource first."""
    exit_match = _EXIT_STATUS_PATTERN.fullmatch(detail_text)
    message = exit_match["said"] if exit_match else detail_text
    log_match = _LOG_LINE_RE.fullmatch(message)
    if not log_match:
        return message.removeprefix(f"{svcname.upper()} ")
    rid = f"{log_match['family']}#{log_match['number']}".lower()
    message = log_match["said"]
    script_run = _SCRIPT_RESULT_PATTERN.fullmatch(message)
    if not script_run:
        return f"{rid}: {message}"
    cause_parts = [f"{rid}: {script_run['verb']} exited with {script_run['status']}", script_run["said"]]
    log_hint = "its output was lost" if script_run["log"] == os.devnull else f"see {script_run['log']}"
    return f"{': '.join(filter(None, cause_parts))}, {log_hint}"
