"""Defines how much a finding matters."""

import enum


class Severity(enum.Enum):
    """The worst is first. All but advice keep the cluster from saying that all is well."""

    DANGER = "danger"  # a driver finds the data at risk even without a start; the daemon reports an error
    ERROR = "error"  # a service is down or in danger, or a start here would fail
    WARNING = "warning"  # services run and start, but something needs repair
    UNKNOWN = "unknown"  # the evidence that all is well is missing
    CHOSEN = "chosen"  # a person's order or declaration prevents a takeover
    ADVICE = "advice"  # only `hbmgr check --all` shows it


ERROR = Severity.ERROR
WARNING = Severity.WARNING
