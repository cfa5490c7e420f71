"""Keeps the guardian's crash notice up to date (`core/model/crash_notice.py`).

Runs in: event loop.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Callable, Optional

from opensvc_hb.core.model.messages import Beat, notice_after
from opensvc_hb.guardian.wire import CrashNotice
from opensvc_hb.links.manager import Links


@dataclass(eq=False)
class CrashNotices:
    """Seals a notice only if it differs from the last one."""

    hand_over: Callable[[Optional[CrashNotice]], None]  # gives the guardian a notice, or takes it back
    disk_process_pid: Callable[[], int]

    def __post_init__(self) -> None:
        self._last: Optional[tuple[Beat, Links, int]] = None

    def before_beat(self, beat: Beat, links: Links) -> None:
        """Call this before a beat is sent, so that the notice never undoes what a beat has said."""
        notice = notice_after(beat)
        writer_pid = self.disk_process_pid()
        current = None if notice is None else (notice, links, writer_pid)
        if current == self._last:
            return
        self._last = current
        write = None if notice is None else links.prepare_write(notice)
        self.hand_over(None if write is None else CrashNotice(write, beat.crash_promise_s, writer_pid))
