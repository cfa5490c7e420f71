"""Records when the check of an application last passed, and how it has failed since.

Each status is a new process, so this is kept in files. Without them, a failure counts as the first one.
"""

import math
from typing import NamedTuple

from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.hangs.judgement import FailureSeries
from opensvc_hb.node.state_file import StateFile

SERIES_GAP_S = 300.0  # an older failure belongs to an earlier run of the service


class CheckFailure(NamedTuple):
    """One call of a check, which has failed although the program runs."""

    took_s: float
    reports_start: bool = False  # the application has answered that it is not ready yet
    is_status: bool = False  # it was a start script's `status`, which may have looked only for a process


class CheckRecord:
    """The files of one check; `name` is that of its resource, or of its container."""

    def __init__(self, runtime: str, svcname: str, name: str) -> None:
        self._passed_at = StateFile(f"{runtime}/{svcname}.{name}.passed", float)
        self._series = StateFile(f"{runtime}/{svcname}.{name}.failing", FailureSeries)

    def passed_at(self) -> float:
        return self._passed_at.read(-math.inf)

    def note_pass(self) -> None:
        self._passed_at.try_write(boottime())  # a user may ask for a status

    def series(self) -> FailureSeries | None:
        series = self._series.read(None)
        if series is None:
            return None
        return series if series.activity.at > max(self.passed_at(), boottime() - SERIES_GAP_S) else None

    def keep(self, series: FailureSeries) -> None:
        """Raises OSError."""
        self._series.write(series)
