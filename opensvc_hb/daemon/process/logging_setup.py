"""Directs the daemon's log lines.

To journald with fields (`notifications/entry_log`) if it reads our stderr, else to stderr as `HH:MM:SS LEVEL
name: text`. If the reader of a pipe is slow, lines are dropped after `LOG_WRITE_TIMEOUT_S` and counted,
because a log must never delay a decision.

SIGUSR1 raises and SIGUSR2 lowers the level by one step, as in OpenHA.

Runs in: any thread.
"""

import logging
import os
import select
import socket
import struct
from collections.abc import Iterable, Mapping

from opensvc_hb.daemon.notifications.entry_log import journald_fields
from opensvc_hb.parsing.printable import sanitize

JOURNALD_SOCKET = "/run/systemd/journal/socket"
LOG_WRITE_TIMEOUT_S = 0.02
LINE_BYTES_MAX = 4096  # PIPE_BUF: a write up to this size to a pipe with room is atomic and does not block
MESSAGE_CHARS_MAX = 32_768  # the longest journald message, so that its datagram fits journald's limit
SYSLOG_IDENTIFIER = "hbmgr"  # the same identifier that journald gives to our lines on stderr
# From quiet to verbose; the daemon starts at INFO.
LOG_LEVELS = (logging.ERROR, logging.WARNING, logging.INFO, logging.DEBUG)
_SYSLOG_LEVELS = {"CRITICAL": 2, "ERROR": 3, "WARNING": 4, "INFO": 6, "DEBUG": 7}
_JOURNALD_FORMAT = "%(name)s: %(message)s"
_CONSOLE_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"


def encode_fields(field_pairs: Iterable[tuple[str, str]]) -> bytes:
    """Return the datagram of one entry; a field name may be repeated."""
    # Source: systemd's "Native Journal Protocol". A multi-line value is preceded by its length.
    byte_chunks = []
    for name, value in field_pairs:
        raw_value = value.encode("utf-8", "backslashreplace")
        if b"\n" in raw_value:
            byte_chunks.append(name.encode() + b"\n" + struct.pack("<Q", len(raw_value)) + raw_value + b"\n")
        else:
            byte_chunks.append(name.encode() + b"=" + raw_value + b"\n")
    return b"".join(byte_chunks)


class JournaldFormatter(logging.Formatter):
    """Lines for journald: `<N>name: text`, `<N>` on each line of a traceback too."""

    def format(self, record: logging.LogRecord) -> str:
        priority_prefix = f"<{_SYSLOG_LEVELS.get(record.levelname, 6)}>"
        return "\n".join(priority_prefix + line for line in sanitize(super().format(record)).split("\n"))


class ConsoleFormatter(logging.Formatter):
    """Lines for a terminal or a file: local time, level, name, text."""

    def format(self, record: logging.LogRecord) -> str:
        return sanitize(super().format(record))


class JournaldFieldsHandler(logging.Handler):
    """Writes to journald with fields; if journald does not accept a record, another handler gets it."""

    def __init__(self, fallback_handler: logging.Handler) -> None:
        super().__init__()
        self._fallback_handler = fallback_handler

    def emit(self, record: logging.LogRecord) -> None:
        """Write one record, a traceback included, as one entry."""
        message = sanitize(self.format(record))[:MESSAGE_CHARS_MAX]
        field_pairs = [
            ("MESSAGE", message),
            ("PRIORITY", str(_SYSLOG_LEVELS.get(record.levelname, 6))),
            ("SYSLOG_IDENTIFIER", SYSLOG_IDENTIFIER),
            *((name, sanitize(value)) for name, value in journald_fields(record)),
        ]
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
                sock.sendto(encode_fields(field_pairs), JOURNALD_SOCKET)
        except OSError:
            self._fallback_handler.emit(record)


class NonBlockingHandler(logging.Handler):
    """Writes lines to a file descriptor, and drops them rather than wait for its reader."""

    def __init__(self, stream_fd: int) -> None:
        super().__init__()
        self._stream_fd = stream_fd
        self._poller = select.poll()
        self._poller.register(stream_fd, select.POLLOUT)
        self._n_drops = 0

    def emit(self, record: logging.LogRecord) -> None:
        for line in self.format(record).splitlines():
            self._write_line(line)

    def _write_line(self, line: str) -> None:
        if not self._poller.poll(0 if self._n_drops else LOG_WRITE_TIMEOUT_S * 1000):
            self._n_drops += 1
            return
        utf8_bytes = line.encode("utf-8", "backslashreplace")
        if self._n_drops:
            # The count goes after the text, because journald expects the level first.
            utf8_bytes = utf8_bytes[: LINE_BYTES_MAX - 64] + b" (%d log lines dropped before)" % self._n_drops
        try:
            os.write(self._stream_fd, utf8_bytes[: LINE_BYTES_MAX - 1] + b"\n")
        except OSError:
            self._n_drops += 1  # the reader is gone, so the error cannot be reported
        else:
            self._n_drops = 0


def is_journald(stream_fd: int, environment: Mapping[str, str]) -> bool:
    # Source: systemd.exec(5): JOURNAL_STREAM holds the device and inode of the stream to journald.
    try:
        stream_stat = os.fstat(stream_fd)
    except OSError:
        return False
    return environment.get("JOURNAL_STREAM") == f"{stream_stat.st_dev}:{stream_stat.st_ino}"


def set_up_logging(logger: logging.Logger, stream_fd: int, environment: Mapping[str, str]) -> None:
    """Send the log to this descriptor, or to journald if that reads it, and nowhere else."""
    handler: logging.Handler = NonBlockingHandler(stream_fd)
    if is_journald(stream_fd, environment):
        handler.setFormatter(JournaldFormatter(_JOURNALD_FORMAT))
        handler = JournaldFieldsHandler(handler)
        handler.setFormatter(logging.Formatter(_JOURNALD_FORMAT))
    else:
        handler.setFormatter(ConsoleFormatter(_CONSOLE_FORMAT, datefmt="%H:%M:%S"))
    # Our log format shows no thread or source line, and looking them up would double the cost of logging.
    logging.logThreads = logging.logProcesses = logging.logMultiprocessing = False
    logging._srcfile = None
    logger.handlers[:] = [handler]
    logger.setLevel(logging.INFO)


def change_log_level(log: logging.Logger, level_steps: int) -> None:
    """Make the log so many levels more verbose, or less for a negative number, and log the change."""
    old = log.level
    level_index = LOG_LEVELS.index(old) if old in LOG_LEVELS else LOG_LEVELS.index(logging.INFO)
    new = LOG_LEVELS[max(0, min(len(LOG_LEVELS) - 1, level_index + level_steps))]
    log.setLevel(new)
    # Logged at the new level, so that it shows after a change in either direction.
    log.log(new, "log level changed from %s to %s", logging.getLevelName(old), logging.getLevelName(new))
