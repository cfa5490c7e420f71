"""The guardian's log file, and the file of its reports that no daemon has read.

A daemon that hangs or has ended reads no report, and the guardian may end before the next daemon starts. That
daemon then takes the reports from the file. A disk that hangs must not delay the guardian.
"""

import _thread
import contextlib
import json
import os
import select
import selectors
import time
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from opensvc_hb.guardian.stops import close_inherited_fds, fork
from opensvc_hb.guardian.wire import Acted
from opensvc_hb.linux.libc import pidfd_open
from opensvc_hb.linux.process import priority as realtime
from opensvc_hb.node.json_records import read_record, to_json_value

LOG_BYTES_MAX = 1 << 20
BATCH_DELAY_S = 0.25  # how long a line that is not urgent waits to be batched with others
UNREAD_REPORTS_MAX = 200
_QUEUED_LINES_MAX = 2000
_WRITER_PRIORITY = 2  # above killed processes and releases, which could starve a writer until the reset


class UnreadReport(NamedTuple):
    """A report of the guardian that may not have reached a daemon."""

    wall: str  # the local time of the report, as in the log
    report: Acted


def take_unread_reports(log_path: Path) -> list[UnreadReport]:
    """Return the reports that guardians have left for a new daemon, and remove their file."""
    path = Path(_unread_path(str(log_path)))
    reports: list[UnreadReport] = []
    with contextlib.suppress(OSError, ValueError, TypeError):  # the log has the same words
        reports = [read_record(UnreadReport, entry) for entry in json.loads(path.read_bytes())]
    with contextlib.suppress(OSError):
        path.unlink()
    return reports


def _unread_path(log_path: str) -> str:
    return f"{log_path}.unread"


class Log:
    """The guardian's log file, written by one child process at a time; lines that can wait are batched."""

    def __init__(self, selector: selectors.BaseSelector, path: str, clock: Callable[[], float]) -> None:
        self._selector = selector
        self._path = path
        self._clock = clock
        self._lines: deque[tuple[float, str]] = deque()
        self._lost_count = 0
        self._unread: deque[tuple[float, Acted]] = deque(maxlen=UNREAD_REPORTS_MAX)
        self._is_unread_file_outdated = False
        self._flush_at = 0.0
        self._writer_pidfd = -1
        self._writer_pid = 0

    def write(self, text: str, urgent: bool = True) -> None:
        """Queue a line; if the queue is full, the oldest line is dropped."""
        now = self._clock()
        flush_at = now if urgent else now + BATCH_DELAY_S
        self._flush_at = min(self._flush_at, flush_at) if self._lines else flush_at
        if len(self._lines) >= _QUEUED_LINES_MAX:
            self._lines.popleft()
            self._lost_count += 1
        self._lines.append((now, text))

    def write_report(self, report: Acted) -> None:
        """Queue a report's line, and keep the report until `forget_reports`."""
        self.write(report.what)
        self._unread.append((self._clock(), report))
        self._is_unread_file_outdated = True

    @property
    def unread_reports(self) -> tuple[Acted, ...]:
        return tuple(report for _, report in self._unread)

    def forget_reports(self) -> None:
        """Note that a daemon has read all reports."""
        if self._unread:
            self._unread.clear()
            self._is_unread_file_outdated = True

    @property
    def _has_work(self) -> bool:
        return bool(self._lines) or self._is_unread_file_outdated

    def next_at(self) -> float | None:
        """Return when the queued lines are due; None if there are none, or a writer is still running."""
        return self._flush_at if self._has_work and not self._writer_pid else None

    def flush(self) -> None:
        """Start a writer for the queued lines if they are due and no writer is running."""
        if self._has_work and self._clock() >= self._flush_at and not self._is_writing():
            self._start_writer()

    def write_through(self, until: float) -> None:
        """Wait until all queued lines are on the disk, but not beyond `until`."""
        while self._clock() < until:
            self.flush()
            if self._writer_pidfd < 0:
                return
            if select.select([self._writer_pidfd], [], [], max(0.0, until - self._clock()))[0]:
                self._on_writer_exit()

    def append_in_thread(self, text: str) -> None:
        """In a child of the guardian: write one line, without waiting for the disk."""

        def append() -> None:
            with contextlib.suppress(OSError):
                self._append_lines([(self._clock(), text)], 0)

        with contextlib.suppress(RuntimeError):  # there is no room for a thread
            _thread.start_new_thread(append, ())  # a Thread's start would wait until it runs

    def close(self) -> None:
        """Start a writer for the remaining lines, before this process exits."""
        if self._has_work:
            self._start_writer()

    def _is_writing(self) -> bool:
        """Tell whether the last writer still runs."""
        if self._writer_pid and self._writer_pidfd < 0 and os.waitpid(self._writer_pid, os.WNOHANG)[0]:
            self._writer_pid = 0
        return self._writer_pid != 0

    def _start_writer(self) -> None:
        lines = list(self._lines)
        self._lines = deque()
        lost_count = self._lost_count
        self._lost_count = 0
        unread = list(self._unread) if self._is_unread_file_outdated else None
        self._is_unread_file_outdated = False
        try:
            self._writer_pid = fork(lambda: self._write(lines, lost_count, unread))
        except OSError:
            self._lost_count = lost_count + len(lines)  # the fork failed: the next flush logs the lost lines
            return
        realtime.make_urgent(self._writer_pid, _WRITER_PRIORITY)
        try:
            self._writer_pidfd = pidfd_open(self._writer_pid)
            self._selector.register(self._writer_pidfd, selectors.EVENT_READ, self._on_writer_exit)
        except OSError:
            self._close_pidfd()  # the child still writes; the next flush polls for its exit

    def _on_writer_exit(self) -> None:
        os.waitpid(self._writer_pid, 0)
        self._writer_pid = 0
        self._selector.unregister(self._writer_pidfd)
        self._close_pidfd()
        self.flush()

    def _close_pidfd(self) -> None:
        if self._writer_pidfd >= 0:
            os.close(self._writer_pidfd)
        self._writer_pidfd = -1

    def _write(
        self,
        lines: Sequence[tuple[float, str]],
        lost_count: int,
        unread: Sequence[tuple[float, Acted]] | None,  # None if their file is up to date
    ) -> None:
        """In the child: write the lines first, because the node may be reset next."""
        close_inherited_fds()
        if lines or lost_count:
            self._append_lines(lines, lost_count)
        if unread is not None:
            self._replace_unread([UnreadReport(self._local_time(at), report) for at, report in unread])

    def _local_time(self, at: float) -> str:
        wall_s = at + time.clock_gettime(time.CLOCK_REALTIME) - self._clock()
        return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(wall_s))

    def _replace_unread(self, reports: Sequence[UnreadReport]) -> None:
        path = Path(_unread_path(self._path))
        if not reports:
            path.unlink(missing_ok=True)
            return
        new_path = Path(f"{path}.{os.getpid()}")  # at the guardian's end, two writers may run
        new_fd = os.open(new_path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o640)
        os.write(new_fd, json.dumps(reports, default=to_json_value).encode())
        os.fdatasync(new_fd)
        new_path.replace(path)

    def _append_lines(self, lines: Sequence[tuple[float, str]], lost_count: int) -> None:
        log_lines = [f"{self._local_time(logged_at)} {text}\n" for logged_at, text in lines]
        if lost_count:
            log_lines.append(f"({lost_count} lines before were lost: the log could not be written)\n")
        open_flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        log_fd = os.open(self._path, open_flags, 0o640)
        if os.fstat(log_fd).st_size > LOG_BYTES_MAX:
            os.rename(self._path, f"{self._path}.1")  # noqa: PTH104  # the paths are plain strings
            log_fd = os.open(self._path, open_flags, 0o640)
        os.write(log_fd, "".join(log_lines).encode("utf-8", "backslashreplace"))
        os.fdatasync(log_fd)  # the node may be reset next, and these lines explain why
