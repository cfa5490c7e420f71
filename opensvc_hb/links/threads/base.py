"""The thread of one link: its name, its counters, and how it fails and recovers.

Common to the sender loop (`sender`) and the listener loop (`listener`). Only the core decides whether a link
is up.

Runs in: the thread of one link, except `LinkCounters`, which everybody may read.
"""

import contextlib
import errno
import logging
import threading
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from types import MappingProxyType
from typing import Any

from opensvc_hb.core.model.events import Event, LinkFailed
from opensvc_hb.core.model.replace import replace
from opensvc_hb.errors import plain_text
from opensvc_hb.links.carrier import LinkEnd, LinkRole
from opensvc_hb.links.wire.codec import RejectReason

LOG = logging.getLogger("opensvc_hb.links")

RETRY_MAX_S = 5.0
_RETRY_FIRST_S = 0.05
_CRASH_PAUSE_S = 0.5

Clock = Callable[[], float]  # seconds of CLOCK_BOOTTIME

PutEvent = Callable[[Event], None]  # puts an event into the event loop's inbox; never blocks


@dataclass(frozen=True)
class LinkCounters:
    """What one thread counted since it started; replaced as a whole, never changed."""

    link_id: str
    role: LinkRole
    sent: int = 0  # datagrams handed to the kernel, or slots written
    received: int = 0  # datagrams accepted as heartbeats or as fragments of a service table
    # the number of rejected datagrams or slot contents, by reason
    rejected: Mapping[RejectReason, int] = field(default_factory=lambda: MappingProxyType({}))
    errors: int = 0  # how often opening, reading or writing the link has failed
    failing: bool = False  # whether the link is failing now
    last_error: str = ""  # the last failure's reason, also after it is over; "" for none
    last_at: float | None = None  # clock seconds of the last beat sent or accepted; None for none yet
    note: str = ""  # a remark on the link's present state, for the status; "" for none
    key_id: int = 0  # the ID of the key that encrypted the last accepted heartbeat; 0 if none yet
    # when the last OpenHA packet arrived on a link that accepts only native beats; None for never
    openha_at: float | None = None
    # why the newest authentic message of the link's node is unreadable; on a sender, why a peer could not
    # read this node's table. None if there is no such fault.
    message_error: str | None = None


class LinkThread(ABC):
    """Runs in: the link's thread, except `start`, `stop`, `join` and reading `counters`."""

    def __init__(self, carrier: LinkEnd, role: LinkRole, put: PutEvent, clock: Clock) -> None:
        link = carrier.link
        direction = "send" if role is LinkRole.SENDER else "listen"
        self.link = link
        self.counters = LinkCounters(link.id, role)  # the published copy, for any thread
        self._counts = self.counters  # the working copy, for the link's thread only
        self._carrier = carrier
        self._role = role
        self._put = put
        self._clock = clock
        self._is_open = False
        self._failure_count = 0
        self._reopen_at = 0.0
        self._reject_counts: Counter[RejectReason] = Counter()
        self._failure_reason = ""
        # returns why the link must not be opened, or ""; to be set before `start`
        self.veto: Callable[[], str] = lambda: ""
        self._stop_requested_at = 0.0
        self._stop_event = threading.Event()
        thread_name = f"{link.type.value}-{direction} {link.device}:{link.address}"
        self._thread = threading.Thread(target=self._thread_main, name=thread_name, daemon=True)

    def start(self) -> None:
        """Start the thread; everything that may fail or hang happens in the thread."""
        self._thread.start()

    def stop(self) -> None:
        """Ask the thread to stop; the thread closes its carrier itself."""
        self._stop_requested_at = self._clock()
        self._stop_event.set()
        self._wake_thread()

    def join(self, timeout_s: float) -> bool:
        """Wait for the thread; tell whether it has ended (it may be blocked on a hung disk)."""
        self._thread.join(max(0.0, timeout_s))
        return not self._thread.is_alive()

    @abstractmethod
    def _wake_thread(self) -> None:
        """Make the thread look at `_stop_event` now. Runs in: any thread."""

    @abstractmethod
    def _io_loop(self) -> None: ...

    def _thread_main(self) -> None:
        direction_arrow = ">" if self._role is LinkRole.SENDER else "<"
        _name_kernel_thread(f"{self.link.type.value}{direction_arrow}{Path(self.link.device).name}")
        while True:
            try:
                self._io_loop()
                break
            except Exception as error:  # last resort: the thread must survive a bug
                LOG.exception("%s: the thread failed and begins again", self.link.id)
                self._record_failure(f"internal error: {plain_text(error)}")
                if self._stop_event.wait(_CRASH_PAUSE_S):
                    break
        self._close_carrier()

    def _open_carrier(self) -> None:
        veto_reason = self.veto()
        if veto_reason:
            raise OSError(errno.EBUSY, veto_reason)
        self._carrier.open(self._role)

    def _ensure_open(self) -> bool:
        """Open a closed carrier when its retry is due, and report failures; tell whether it is open."""
        if not self._is_open and self._clock() >= self._reopen_at:
            try:
                self._open_carrier()
                self._is_open = True
            except OSError as error:
                # If the interface or disk is missing, no heartbeat can arrive. After any other error,
                # heartbeats may be arriving that we cannot read, and the core must know that.
                has_interface = not self.link.type.is_slot and error.errno != errno.ENODEV
                self._record_failure(error_text(error), has_interface and self._role is LinkRole.LISTENER)
        return self._is_open

    def _record_failure(self, reason: str, may_miss_beats: bool = False) -> None:
        """Close the carrier and count the failure; report the failure if its reason is new."""
        # The retry delay starts short and doubles up to a quarter of the timeout, so that a link that
        # recovers is heard well before it times out.
        self._close_carrier()
        self._count(errors=self._counts.errors + 1, last_error=reason)
        retry_max_s = min(RETRY_MAX_S, self.link.timeout_s / 4)
        self._reopen_at = self._clock() + min(retry_max_s, _RETRY_FIRST_S * 2 ** min(self._failure_count, 10))
        self._failure_count += 1
        if reason != self._failure_reason:
            self._failure_reason = reason
            LOG.warning("%s %s: %s", self._role.value, self.link.id, reason)
            self._put(LinkFailed(self.link.id, reason, may_miss_beats))
        self._publish_counts()

    def _on_io_success(self) -> None:
        self._failure_count = 0
        if self._failure_reason:
            LOG.info("%s %s: works again, after: %s", self._role.value, self.link.id, self._failure_reason)
            self._failure_reason = ""

    def _close_carrier(self) -> None:
        self._is_open = False
        try:
            self._carrier.close()
        except OSError as error:
            LOG.warning("%s %s: %s", self._role.value, self.link.id, error_text(error))

    def _note(self) -> str:
        """Return a note on the link's current state; "" if there is none."""
        return self._carrier.note

    def _count(self, **new_counts: Any) -> None:
        self._counts = replace(self._counts, **new_counts)

    def _publish_counts(self) -> None:
        """Publish the current counters to other threads atomically."""
        reject_counts = MappingProxyType(dict(self._reject_counts))
        is_failing = bool(self._failure_reason)
        self.counters = replace(self._counts, rejected=reject_counts, failing=is_failing, note=self._note())


def error_text(error: OSError) -> str:
    """Return the error as one readable line."""
    return error.strerror or plain_text(error)


def _name_kernel_thread(thread_name: str) -> None:
    """Name the thread for `top` and `ps`, with at most 15 bytes; without /proc it stays unnamed."""
    with contextlib.suppress(OSError):
        Path("/proc/thread-self/comm").write_bytes(thread_name.encode()[:15])
