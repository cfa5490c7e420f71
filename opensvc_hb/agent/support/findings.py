"""What can be wrong with a resource on this node? The records of `Resource.findings`."""

from __future__ import annotations

import enum
import re
from typing import NamedTuple

# A remedy at the end of a message that can be typed as it stands.
_FINAL_COMMAND = (
    r"(.*): ((?:(?:apt|dnf) install|chmod|drbdadm adjust|vgimport|systemctl (?:unmask|enable))"
    r"(?: [\w@./+-]+){1,2})"
)


class Severity(enum.Enum):
    """How much a finding matters. All but advice keep the cluster from saying that all is well."""

    DANGER = "danger"  # the data are at risk even without a start: an alarm of the resource's status
    ERROR = "error"  # a start here would fail, or harm the data
    UNKNOWN = "unknown"  # whether a start would work could not be checked
    WARNING = "warning"  # a start works, but something needs repair
    ADVICE = "advice"  # only `hbmgr check --all` shows it


class Occasion(enum.Enum):
    """Why a resource is asked for its findings, so that it can skip work whose result is not used."""

    STATUS = "status"  # with every status; only dangers are used
    STANDBY = "standby"  # with the daemon's status while the service is down here; only errors are used
    ROUND = "round"  # when the daemon checks the node; dangers and advice are not used
    CHECK = "check"  # a person has asked; all is used

    @property
    def is_thorough(self) -> bool:
        """Whether the resource may run programs; otherwise it may only read small files."""
        return self in (Occasion.ROUND, Occasion.CHECK)

    @property
    def wants_dangers(self) -> bool:
        return self in (Occasion.STATUS, Occasion.CHECK)


class Finding(NamedTuple):
    """One thing that is wrong on this node."""

    cause: str  # one line; advice in prose stands at its end
    fix: str = ""  # a command that repairs it when it is typed on this node; "" if there is none
    severity: Severity = Severity.ERROR
    keyword: str = ""  # the keyword whose line is cited; "" for the whole section
    is_advisory: bool = False  # True for a warning that foresees no outage and no loss; it fails no command

    @property
    def text(self) -> str:
        return f"{self.cause}: {self.fix}" if self.fix else self.cause

    @classmethod
    def from_message(cls, message: str, severity: Severity = Severity.ERROR, keyword: str = "") -> Finding:
        """Make a finding of a line that may end in its fix, as the errors of actions do."""
        match = re.fullmatch(_FINAL_COMMAND, message)
        if match is None:
            return cls(str(message), "", severity, keyword)
        return cls(match[1], match[2], severity, keyword)
