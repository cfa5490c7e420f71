"""The listener of a network link: datagrams are read at once, or dropped unread during a flood.

Runs in: the listening thread of one link.
"""

from __future__ import annotations

import select
from typing import Callable, Optional

from opensvc_hb.core.link_events import REFUSALS_TOLD_PER_TIMEOUT
from opensvc_hb.core.messages import Beat
from opensvc_hb.links.carrier import Carrier
from opensvc_hb.links.codec_native import Rejected, RejectReason
from opensvc_hb.links.flood import FloodGate
from opensvc_hb.links.link_thread import Clock, PutEvent
from opensvc_hb.links.listener import Listener, Reader

# Under a flood, the thread checks for drain and stop requests after this many datagrams.
READS_BETWEEN_LOOKS = 256

LOOK_MAX_S = 60.0  # an idle listener checks this often whether its thread should stop


class DatagramListener(Listener):
    """Listens for datagrams."""

    def __init__(self, carrier: Carrier, reader: Reader, put: PutEvent, clock: Clock) -> None:
        super().__init__(carrier, reader, put, clock)
        self._path = carrier
        self._refresh_at = 0.0
        self._emptied_at = 0.0
        self._gate = FloodGate(carrier.refuse, carrier.link.timeout_s / REFUSALS_TOLD_PER_TIMEOUT)
        # called by this link's thread for every heartbeat; to be set before `start`
        self.on_beat: Callable[[Beat], None] = lambda _beat: None

    def _heard_beat(self, beat: Beat) -> None:
        self.on_beat(beat)

    def _look_in_s(self) -> float:
        now = self._clock()
        refresh_in_s = LOOK_MAX_S if self._path.refresh_every_s is None else self._refresh_at - now
        return min(refresh_in_s, self._gate.wait_s(now))

    def _refuse(self, rejected: Rejected) -> None:
        super()._refuse(rejected)
        self._gate.refused(rejected.reason, self._clock(), self._refused_at, self._counted.structure_at)

    def _arrives(self) -> Optional[int]:
        return self._path.fileno()

    def _has_handed_over(self) -> bool:
        """Tell whether the socket is empty, and the thread has processed everything."""
        arrives = self._arrives() if self._rests and self._listens else None
        if arrives is None:
            return False
        poll = select.poll()
        poll.register(arrives, select.POLLIN)
        return not poll.poll(0) and self._rests

    def _hand_over(self, is_asked: bool) -> None:
        backlog_max = self._path.backlog_max
        for _ in range(backlog_max if is_asked else min(backlog_max, READS_BETWEEN_LOOKS)):
            arrival = self._path.read()
            if arrival is None:
                self._emptied_at = self._clock()  # any later datagram arrived after this time
                break
            self._take(arrival, max(self._clock() - arrival.age_s, self._emptied_at))
        every_s = self._path.refresh_every_s
        now = self._clock()
        unread = self._gate.look(now)
        if unread:
            self._rejected[RejectReason.FLOOD] += unread
        if every_s is not None and now >= self._refresh_at and not is_asked:  # a drain goes first
            self._refresh_at = now + every_s
            self._path.refresh()
