"""Records when the check of an application last passed, and how it has failed since.

Each status is a new process, so this is kept in files. Without them, a failure counts as the first one.
"""

import contextlib
import json
import math
from typing import NamedTuple

from opensvc_hb.linux import run_file
from opensvc_hb.linux.clock import boottime
from opensvc_hb.linux.hangs.judgement import FailureSeries
from opensvc_hb.linux.kernel_files import text_of
from opensvc_hb.node.json_records import read_record, to_json_value

SERIES_GAP_S = 300.0  # an older failure belongs to an earlier run of the service


class CheckFailure(NamedTuple):
    """One call of a check, which has failed although the program runs."""

    took_s: float
    reports_start: bool = False  # the application has answered that it is not ready yet
    is_status: bool = False  # it was a start script's `status`, which may have looked only for a process


class CheckRecord:
    """The files of one check; `name` is that of its resource, or of its container."""

    def __init__(self, runtime: str, svcname: str, name: str) -> None:
        self._pass_path = f"{runtime}/{svcname}.{name}.passed"
        self._series_path = f"{runtime}/{svcname}.{name}.failing"

    def passed_at(self) -> float:
        return float(text_of(self._pass_path) or -math.inf)

    def note_pass(self) -> None:
        with contextlib.suppress(OSError):  # a user may ask for a status, and /run may be full
            run_file.put(self._pass_path, str(boottime()).encode())

    def series(self) -> FailureSeries | None:
        """Return the recent failures that no pass has followed."""
        try:
            series = read_record(FailureSeries, json.loads(text_of(self._series_path)))
        except ValueError:
            return None
        return series if series.activity.at > max(self.passed_at(), boottime() - SERIES_GAP_S) else None

    def keep(self, series: FailureSeries) -> None:
        """Raises OSError."""
        run_file.put(self._series_path, json.dumps(series, default=to_json_value).encode())
