"""How does systemd know that the daemon is ready, well, or about to end?

The protocol of sd_notify(3): `NAME=value` lines in a datagram to the socket in NOTIFY_SOCKET. Without that
variable nothing happens. The variables are removed from the environment, so that no child can use them.

Only the deciding loop feeds the watchdog. A message that systemd cannot take at once is dropped.

Runs in: main thread, then monitor thread.
"""

from __future__ import annotations

import contextlib
import os
import socket
import time
from typing import MutableMapping, Optional


class Notifier:
    """Speaks to the service manager that started us, if one did."""

    # `address`: a socket's path, with `@` in front for the abstract namespace; "" without systemd.
    # `watchdog_s`: systemd kills the daemon if it is not fed for this long; None without a watchdog.
    def __init__(self, address: str = "", watchdog_s: Optional[float] = None) -> None:
        self._address = "\0" + address[1:] if address.startswith("@") else address
        self.watchdog_s = watchdog_s

    @classmethod
    def from_environment(cls, environment: Optional[MutableMapping[str, str]] = None) -> Notifier:
        """Create the notifier from systemd's environment variables, and remove these variables."""
        # Source: sd_notify(3), sd_watchdog_enabled(3).
        variables = os.environ if environment is None else environment
        address = variables.pop("NOTIFY_SOCKET", "")
        microseconds_text = variables.pop("WATCHDOG_USEC", "")
        pid_text = variables.pop("WATCHDOG_PID", "")
        watchdog_s = None
        if microseconds_text.isdecimal() and pid_text in ("", str(os.getpid())):
            watchdog_s = int(microseconds_text) / 1e6 or None
        return cls(address, watchdog_s)

    @property
    def feed_interval_s(self) -> Optional[float]:
        """Return how often to call `feed_watchdog`: half the timeout, as sd_watchdog_enabled(3) advises."""
        return None if self.watchdog_s is None else self.watchdog_s / 2

    def ready(self, status: str = "") -> None:
        """Report that start-up, or a reload, is finished."""
        self._send("READY=1", *_status_line(status))

    def status(self, status: str) -> None:
        self._send(*_status_line(status))

    def reloading(self) -> None:
        """Report that the configuration is being read again; `ready` must follow."""
        # systemd compares with its own CLOCK_MONOTONIC: BOOTTIME would be another clock.
        microseconds = time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000
        self._send("RELOADING=1", f"MONOTONIC_USEC={microseconds}")

    def stopping(self, status: str = "") -> None:
        """Report that the daemon is ending."""
        self._send("STOPPING=1", *_status_line(status))

    def extend_timeout(self, seconds: float) -> None:
        self._send(f"EXTEND_TIMEOUT_USEC={seconds * 1e6:.0f}")

    def feed_watchdog(self) -> None:
        """Report that the event loop runs; do nothing without a watchdog."""
        if self.watchdog_s is not None:
            self._send("WATCHDOG=1")

    def _send(self, *lines: str) -> None:
        if not self._address or not lines:
            return
        message = "\n".join(lines).encode("utf-8", "replace")
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.setblocking(False)
            sender.sendto(message, self._address)


def _status_line(status: str) -> list[str]:
    """Return a STATUS line with the text joined into one line; nothing for an empty text."""
    return [f"STATUS={' '.join(status.split())}"] if status else []
