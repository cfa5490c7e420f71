"""The listener of a network link: datagrams are read at once, or dropped unread during a flood.

Runs in: the listening thread of one link.
"""

import select
from collections.abc import Callable

from opensvc_hb.core.model.link_events import REFUSAL_EVENTS_PER_TIMEOUT
from opensvc_hb.core.model.messages import Beat
from opensvc_hb.links.network.datagram import DatagramCarrier
from opensvc_hb.links.network.flood import FloodGate
from opensvc_hb.links.threads.base import Clock, PutEvent
from opensvc_hb.links.threads.listener import Listener, Reader
from opensvc_hb.links.wire.codec import Rejected, RejectReason
from opensvc_hb.linux.wakeup import poll_one

# Under a flood, the thread checks for drain and stop requests after this many datagrams.
READS_PER_BATCH = 256


class DatagramListener(Listener):
    """Listens for datagrams."""

    def __init__(self, carrier: DatagramCarrier, reader: Reader, put: PutEvent, clock: Clock) -> None:
        super().__init__(carrier, reader, put, clock)
        self._udp_carrier = carrier
        self._refresh_at = 0.0
        self._socket_empty_at = 0.0
        self._flood_gate = FloodGate(carrier.set_filter, carrier.link.timeout_s / REFUSAL_EVENTS_PER_TIMEOUT)
        # called by this link's thread for every heartbeat; to be set before `start`
        self.on_beat: Callable[[Beat], None] = lambda _beat: None

    def _on_beat(self, beat: Beat) -> None:
        self.on_beat(beat)

    def _next_poll_in_s(self) -> float:
        now = self._clock()
        return min(self._refresh_at - now, self._flood_gate.wait_s(now))

    def _count_rejection(self, rejection: Rejected) -> None:
        super()._count_rejection(rejection)
        self._flood_gate.on_rejected(rejection.reason, self._clock(), self._logged_at, self._counts.openha_at)

    def _poll_fd(self) -> int | None:
        return self._udp_carrier.fileno()

    def _has_no_backlog(self) -> bool:
        """Tell whether the socket is empty, and the thread has processed everything."""
        socket_fd = self._poll_fd() if self._is_idle and self._is_listening else None
        return socket_fd is not None and not poll_one(socket_fd, select.POLLIN, 0) and self._is_idle

    def _read_and_deliver(self, read_backlog: bool) -> None:
        backlog_max = self._udp_carrier.backlog_max
        for _ in range(backlog_max if read_backlog else min(backlog_max, READS_PER_BATCH)):
            arrival = self._udp_carrier.read()
            if arrival is None:
                self._socket_empty_at = self._clock()  # any later datagram arrived after this time
                break
            self._process_datagram(arrival, max(self._clock() - arrival.age_s, self._socket_empty_at))
        now = self._clock()
        dropped_count = self._flood_gate.update(now)
        if dropped_count:
            self._reject_counts[RejectReason.FLOOD] += dropped_count
        # A refresh must not delay the answer to a drain request.
        if now >= self._refresh_at and not read_backlog:
            self._refresh_at = now + self._udp_carrier.refresh_every_s
            self._udp_carrier.refresh()
