"""Turns sentences into values: those of the peers' reports, of sites' drivers, and of the agents' logs.

The phrases here are those that were released, so they never follow a change of `catalog`. The core's formats
are read in `core/model/edge.py`, and the entries of old journals in `daemon/journal/old_entries.py`. Pure.
"""

import os
import re
import shlex
from collections.abc import Callable

from opensvc_hb.node.finding.file_errors import (
    file_error,
)
from opensvc_hb.node.finding.record import Finding, Fix

# A remedy at the end of a message that can be typed as it stands.
_FINAL_COMMAND = (
    r"(.*): ((?:(?:apt|dnf) install|chmod|drbdadm adjust|vgimport|systemctl (?:unmask|enable))"
    r"(?: [\w@./+-]+){1,2})"
)
# The beginning of a command inside a text. A program that has its path already does not match.
_AGENT_COMMAND = (
    r"(?<![\w/])(?:svcmgr -s [\w./@-]+(?: --cluster)? \w+(?: --rid\b)?|tail /var/log/opensvc/\S*)"
)
# The beginning of a command for root inside a text, and what stands before a command that is to be typed.
_ROOT_COMMAND = (
    r"(?:hbmgr [a-z]|svcmgr -s |journalctl -|(?:apt|dnf) install |dnf config-manager "
    r"|subscription-manager repos "
    r"|systemctl (?:(?:re)?start|stop|enable|disable|unmask|edit|daemon-reload)\b)"
)
_BEFORE_COMMAND = r"(?:: |  |&& |\b(?:[Rr]un|[Ss]ee|then|or|with|by) )"
_QUOTED = r"'[^']*'|\"[^\"]*\""
_EXIT_STATUS = r"(?s)exit status \d+: (?P<said>.+)"
# A line of an agent's log: `SHOP.APP:WORKERS#W2 start done ...`.
_LOG_LINE = r"(?s)\S+\.(?P<family>[A-Z]+)(?::[^\s#]+)?#(?P<number>\S+) (?P<said>.+)"
_SCRIPT_RESULT = r"(?P<verb>\w+) done in \S+ - ret (?P<status>-?\d+) - logs in (?P<log>[^\s,]+).*"
# The mark of a status that has timed out. It is no field: a daemon refuses unknown fields of a runner.
TOO_SLOW_TEXT = "needs more than"


def fix_of_line(line: str, node: str = "") -> Fix | None:
    """Return the fix of a finished command line; None for an empty one. An order gets its words back."""
    order = Fix(tuple(line.split()), node)
    if order.kind and order.line == line:
        return order
    return Fix(node=node, quoted=line) if line else None


def finding_of_error_line(line: str) -> Finding:
    """Return the finding of an error that a runner sent as a line; its subject precedes the colon."""
    source = line.partition(":")[0]
    svcname = source.rpartition("/")[2].removesuffix(".env").removesuffix(".conf")
    return file_error(source, line, [svcname])


def split_driver_message(message: str) -> tuple[str, str]:
    """Return the cause and the command of a driver's line that may end in a command."""
    match = re.fullmatch(_FINAL_COMMAND, message)
    return (str(message), "") if match is None else (match[1], match[2])


def split_purpose(sentence: str) -> tuple[str, str | None]:
    """Return a driver's sentence without a last clause such as "; to see its use", and that purpose."""
    match = re.fullmatch(r"(.+)[;.] [Tt]o ([^;.:]+)[.:]", sentence)
    return (sentence, None) if match is None else (f"{match[1]}.", match[2])


def failure_cause(detail_text: str, svcname: str) -> str:
    """Turn the detail of a failed action into a readable cause, with the resource first."""
    exit_match = re.fullmatch(_EXIT_STATUS, detail_text)
    message = exit_match["said"] if exit_match else detail_text
    log_match = re.fullmatch(_LOG_LINE, message)
    if not log_match:
        return message.removeprefix(f"{svcname.upper()} ")
    rid = f"{log_match['family']}#{log_match['number']}".lower()
    message = log_match["said"]
    script_run = re.fullmatch(_SCRIPT_RESULT, message)
    if not script_run:
        return f"{rid}: {message}"
    log_hint = "its output was lost" if script_run["log"] == os.devnull else f"see {script_run['log']}"
    return f"{rid}: {script_run['verb']} exited with {script_run['status']}, {log_hint}"


def script_result(detail_text: str) -> str:
    """Return how a script ended, in OpenHA's words; any other text is returned unchanged."""
    exit_phrases = re.findall(r"/\S* (?:exited with|was terminated by signal) \d+", detail_text)
    return exit_phrases[-1] if exit_phrases else detail_text


def is_slow_status(reason: str) -> bool:
    return TOO_SLOW_TEXT in reason


def is_too_soon(reason: str) -> bool:
    """Tell whether a driver's `held_back` only says that its last sync is recent."""
    return reason.startswith("skip sync: too soon")


def text_with_sudo(text: str) -> str:
    """Return a message with sudo before each command that it asks for."""
    return re.sub(rf"({_BEFORE_COMMAND})(?={_ROOT_COMMAND})", r"\1sudo ", text)


def line_with_sudo(line: str) -> str:
    """Return a line for the shell that does with sudo what `line` does for root."""
    if re.search(r"^cd |[<>*?`$()]", re.sub(r"'[^']*'", "", line)):  # the shell itself needs root's rights
        return f"sudo sh -c {shlex.quote(line)}"

    def with_sudo(match: re.Match[str]) -> str:
        return f"{match[1]}sudo " if match[1] else match[0]

    return "sudo " + re.sub(rf"{_QUOTED}|(&& |\| |; )", with_sudo, line)


def replace_commands(text: str, adapt: Callable[[list[str]], list[str]]) -> str:
    """Return a text in which the words of each command of the embedded agent are adapted."""
    return re.sub(_AGENT_COMMAND, lambda match: " ".join(adapt(match[0].split())), text)
