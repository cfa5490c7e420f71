"""The guardian's log file. A disk that hangs must not delay the guardian."""

from __future__ import annotations

import os
import selectors
import time
from collections import deque
from typing import Callable, Optional

from opensvc_hb.guardian.stops import close_inherited_fds, fork
from opensvc_hb.linux.process import priority as realtime

LOG_BYTES_MAX = 1 << 20
BATCH_DELAY_S = 0.25  # how long a line that is not urgent waits to be batched with others
_QUEUED_LINES_MAX = 2000


class Log:
    """The guardian's log file, written by one child process at a time; lines that can wait are batched."""

    def __init__(self, selector: selectors.BaseSelector, path: str, clock: Callable[[], float]) -> None:
        self._selector = selector
        self._path = path
        self._clock = clock
        self._lines: deque[tuple[float, str]] = deque()
        self._lost_count = 0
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

    def next_at(self) -> Optional[float]:
        """Return when the queued lines are due; None if there are none, or a writer is still running."""
        return self._flush_at if self._lines and not self._writer_pid else None

    def flush(self) -> None:
        """Start a writer for the queued lines if they are due and no writer is running."""
        if self._lines and self._clock() >= self._flush_at and not self._is_writing():
            self._start_writer()

    def close(self) -> None:
        """Start a writer for the remaining lines, before this process exits."""
        if self._lines:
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
        try:
            self._writer_pid = fork(lambda: self._write(lines, lost_count))
        except OSError:
            self._lost_count = lost_count + len(lines)  # the fork failed: the next flush logs the lost lines
            return
        try:
            self._writer_pidfd = os.pidfd_open(self._writer_pid)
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

    def _write(self, lines: list[tuple[float, str]], lost_count: int) -> None:
        """In the child: write the lines, with local times."""
        close_inherited_fds()
        realtime.drop_priority()
        to_wall_s = time.clock_gettime(time.CLOCK_REALTIME) - self._clock()
        timestamps = [
            time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(logged_at + to_wall_s))
            for logged_at, _ in lines
        ]
        log_lines = [f"{timestamp} {text}\n" for timestamp, (_, text) in zip(timestamps, lines)]
        if lost_count:
            log_lines.append(f"({lost_count} lines before were lost: the log could not be written)\n")
        open_flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        log_fd = os.open(self._path, open_flags, 0o640)
        if os.fstat(log_fd).st_size > LOG_BYTES_MAX:
            os.rename(self._path, f"{self._path}.1")  # noqa: PTH104  # the paths are plain strings
            log_fd = os.open(self._path, open_flags, 0o640)
        os.write(log_fd, "".join(log_lines).encode("utf-8", "backslashreplace"))
        os.fdatasync(log_fd)  # the node may be reset next, and these lines explain why
