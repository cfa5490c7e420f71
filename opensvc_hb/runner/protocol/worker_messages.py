"""What the runner and one of its workers say to each other: orders go in, reports come out.

An order is the daemon's request (`runner/protocol/messages`), one packet through a socket; a report is one
line of JSON through a pipe, and a named tuple: a dataclass of so many fields takes ten times as long. Output
of an action goes through a pipe of its own, in which `separator_line` says where that of the next one begins.

Runs in: the runner process, and its workers.
"""

from __future__ import annotations

import functools
import json
import os
from typing import Any, NamedTuple, Optional, Sequence

from opensvc_hb.linux.json_records import to_json_value
from opensvc_hb.runner.protocol.messages import Request


class Report(NamedTuple):
    """A worker's report; a later line overrides an earlier one, field by field (`Job.merge_report`)."""

    exit_status: Optional[int] = None  # of start, stop and announce, as soon as it is known
    avail: Optional[str] = None  # value of `Avail`, after start, stop and verify
    because: Optional[str] = None  # the reason for `avail`
    # after the check of a start, the resources not up yet: [rid, seconds allowed from the start's end]
    awaits: Sequence[Sequence[Any]] = ()
    complete: Optional[bool] = None  # the worker has carried out the whole order
    # the worker is back in its initial state, and takes another order; never without `complete`
    free: Optional[bool] = None
    # the order is complete, but a thread hangs in the kernel, and the process may never exit
    hangs: Optional[bool] = None
    late: Optional[bool] = None  # the action was not begun: its permit had expired, or see `because`
    failure: Optional[str] = None  # the exception that ended the action, as one line
    warning: Optional[str] = None
    document: Optional[dict[str, Any]] = None  # the declarations; after a start, the status document
    status: Optional[str] = None
    # In a status query for several services: the service that this line is about. The line is complete in
    # itself, with `status` as text, or with a `failure`.
    svcname: Optional[str] = None

    def encode(self) -> bytes:
        is_common = self.avail is None and self.document is None and self.svcname is None
        return _encode_cached(self) if is_common else _encode_report(self)


def _encode_report(report: Report) -> bytes:
    fields = {name: value for name, value in zip(report._fields, report) if value is not None and value != ()}
    return json.dumps(fields, default=to_json_value).encode() + b"\n"


_encode_cached = functools.lru_cache(maxsize=64)(_encode_report)


def read_report(line: bytes) -> Report:
    return _parse_report(line) if len(line) > _SHORT_BYTES else _parse_cached(line)


def _parse_report(line: bytes) -> Report:
    return Report(**json.loads(line.decode()))


_SHORT_BYTES = 100  # a longer line is about one service
_parse_cached = functools.lru_cache(maxsize=64)(_parse_report)


SEPARATOR = b"\0order "  # begins the line between the output of two orders; the request ID follows


def separator_line(order: Request) -> bytes:
    """Return the line that separates this order's output from earlier output, after a newline."""
    return b"\n%b%d\n" % (SEPARATOR, order.request_id)


def write_line(pipe_fd: int, line: bytes) -> None:
    while line:
        line = line[os.write(pipe_fd, line) :]
