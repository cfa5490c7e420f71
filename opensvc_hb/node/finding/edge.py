"""Turns the sentences of older releases and of sites' drivers into values.

The phrases here are those that were released, so they never follow a change of `texts.py`. The entries of old
journals need the core's types, and are read in `daemon/journal/old_entries.py`. Pure.
"""

from __future__ import annotations

import re
from typing import Any, Mapping, Optional

from opensvc_hb.node.finding.file_errors import (
    file_error,
)
from opensvc_hb.node.finding.record import Finding, Fix

# A remedy at the end of a message that can be typed as it stands.
_FINAL_COMMAND = (
    r"(.*): ((?:(?:apt|dnf) install|chmod|drbdadm adjust|vgimport|systemctl (?:unmask|enable))"
    r"(?: [\w@./+-]+){1,2})"
)


def fix_of_line(line: str, node: str = "") -> Optional[Fix]:
    """Return the fix of a finished command line; None for an empty one."""
    return Fix(node=node, quoted=line) if line else None


def cause_in_old_status(fields: Mapping[str, Any]) -> str:
    """Return the cause of a finding of a daemon up to 0.4.0, whose text ends with the command."""
    return str(fields["text"]).removesuffix(fields.get("command", "")).rstrip()


def finding_of_error_line(line: str) -> Finding:
    """Return the finding of an error that a runner sent as a line; its subject precedes the colon."""
    source = line.partition(":")[0]
    svcname = source.rpartition("/")[2].removesuffix(".env").removesuffix(".conf")
    return file_error(source, line, [svcname])


def was_reload_applied(answer: Mapping[str, Any]) -> bool:
    """Tell whether a daemon has taken the cluster's files. Up to 0.4.0, only its words say so."""
    if answer.get("ok"):
        return True
    return bool(answer.get("applied", "the rest was read again" in answer.get("error", "")))


def facts_of_old_check(subject: str, cause: str) -> dict[str, str]:
    """Return the facts of a check of 0.4.0, whose cause may begin with a place and the subject."""
    place, separator, reason = cause.partition(f": {subject}: ")
    return {"place": place, "reason": reason} if separator else {"reason": cause}


def is_old_data_warning(text: str) -> bool:
    """Tell whether an observation of 0.4.0 is about data that stay on its node."""
    return text.startswith("data that will not move to another node")


def split_driver_message(message: str) -> tuple[str, str]:
    """Return the cause and the command of a driver's line that may end in a command."""
    match = re.fullmatch(_FINAL_COMMAND, message)
    return (str(message), "") if match is None else (match[1], match[2])
