"""What the runner and one of its workers say to each other: orders go in, reports come out.

An order is the daemon's request (`runner/protocol/messages`), one packet through a socket; a report is one
line of JSON through a pipe, and a named tuple: a dataclass of so many fields takes ten times as long. Output
of an action goes through a pipe of its own, in which `separator_line` says where that of the next one begins.

Runs in: the runner process, and its workers.
"""

import functools
import json
import os
from collections.abc import Hashable, Sequence
from typing import Any, NamedTuple, cast

from opensvc_hb.node.json_records import to_json_value
from opensvc_hb.runner.protocol.messages import Request


class WorkerReport(NamedTuple):
    """A worker's report; a later line overrides an earlier one, field by field (`Job.merge_report`)."""

    exit_status: int | None = None  # the exit status of a start, stop or announce action
    avail: str | None = None  # the service's availability (`Avail` value) after an action or probe
    because: str | None = None  # the reason for `avail`
    # the resources that are not up yet after a start, each as [rid, seconds allowed since the start ended]
    awaits: Sequence[Sequence[Any]] = ()
    has_ended: bool | None = None  # no process is left of one of them
    complete: bool | None = None  # the worker has finished the whole request
    # the worker is back in its initial state and can take another request; implies `complete`
    free: bool | None = None
    # the request is finished, but a thread hangs in the kernel, so the worker may never exit
    hangs: bool | None = None
    late: bool | None = None  # the action was not begun: its permit expired, or `because` says why
    failure: str | None = None  # the exception that ended the action, as one line
    warning: str | None = None
    document: dict[str, Any] | None = None  # the list of services, or a round of the comparison
    status: str | None = None
    # In a status query for several services, the service that this report is about. Such a report stands
    # alone, and has either `status` or `failure`.
    svcname: str | None = None

    def encode(self) -> bytes:
        is_cacheable = self.avail is None and self.document is None and self.svcname is None
        return _encode_cached(cast(Hashable, self)) if is_cacheable else _encode_report(self)


def _encode_report(report: WorkerReport) -> bytes:
    fields = {name: value for name, value in zip(report._fields, report) if value is not None and value != ()}
    return json.dumps(fields, default=to_json_value).encode() + b"\n"


_encode_cached = functools.lru_cache(maxsize=64)(_encode_report)


def read_report(line: bytes) -> WorkerReport:
    return _parse_report(line) if len(line) > _CACHED_LINE_BYTES_MAX else _parse_cached(line)


def _parse_report(line: bytes) -> WorkerReport:
    return WorkerReport(**json.loads(line.decode()))


_CACHED_LINE_BYTES_MAX = 100  # longer reports concern one service, so caching them is useless
_parse_cached = functools.lru_cache(maxsize=64)(_parse_report)


OUTPUT_SEPARATOR = b"\0order "  # this and the request ID mark where a request's output begins


def separator_line(request: Request) -> bytes:
    """Return the line that separates this order's output from earlier output, after a newline."""
    return b"\n%b%d\n" % (OUTPUT_SEPARATOR, request.request_id)


def write_line(pipe_fd: int, line: bytes) -> None:
    while line:
        line = line[os.write(pipe_fd, line) :]
