"""Does another machine use this node's name? Its own lines are listened to while this node is silent.

On a multicast line the evidence is a beat with our key and name that this daemon did not send; in our slot it
is any change. A unicast line leads to the other node, so nothing of it arrives here. Old content of a slot
counts only if it promises that a daemon will be back, because its services still run.

Runs in: the thread of one line.
"""

from __future__ import annotations

from typing import Callable, FrozenSet, Optional, Union

from opensvc_hb.core.events import Event, LinkFailed, LinkWorks, NamesakeHeard, OwnLineHeard
from opensvc_hb.core.messages import Beat
from opensvc_hb.links.carrier import Arrival, Carrier, SlotCarrier
from opensvc_hb.links.codec_native import ClearHeader, Opener, Rejected, RejectReason, read_clear_header
from opensvc_hb.links.codec_openha import NativeReader
from opensvc_hb.links.link_ends import LinkContext
from opensvc_hb.links.link_thread import Clock, PutEvent
from opensvc_hb.links.listener import Listener, Reader
from opensvc_hb.links.net import NetCarrier
from opensvc_hb.links.packets import PacketCarrier
from opensvc_hb.links.slot import SLOT_BYTES, SlotBeat, decode_slot

READS_MAX = 100  # after this many reads the thread checks whether it should stop


def own_listener(
    carrier: Union[Carrier, SlotCarrier], around: LinkContext, sessions: FrozenSet[bytes]
) -> Optional[Listener]:
    """Return a listener for one of our own links; None if a duplicate node cannot be heard there."""
    reader = NativeReader(Opener(around.keyring, carrier.link, {}, ""))
    if isinstance(carrier, SlotCarrier):
        return OwnSlotListener(carrier, reader, around.put, around.clock)
    if isinstance(carrier, NetCarrier):
        return OwnNetworkListener(PacketCarrier(carrier), reader, sessions, around.put, around.clock)
    return None


def _telling(put: PutEvent, promise_s: Callable[[], float]) -> PutEvent:
    """Wrap `put` so that `LinkWorks` and `LinkFailed` are reported as `OwnLineHeard`."""

    def tell(event: Event) -> None:
        if isinstance(event, LinkFailed):
            put(OwnLineHeard(event.link_id, works=False))
        elif isinstance(event, LinkWorks):
            put(OwnLineHeard(event.link_id, works=True, restarting_for_s=promise_s()))
        else:
            put(event)

    return tell


class OwnNetworkListener(Listener):
    """Listens to a multicast line of ours."""

    # `sessions`: the session ids of this daemon's own senders.
    def __init__(
        self, carrier: PacketCarrier, reader: Reader, sessions: FrozenSet[bytes], put: PutEvent, clock: Clock
    ) -> None:
        super().__init__(carrier, reader, _telling(put, lambda: 0.0), clock)
        self._path = carrier
        self._sessions = sessions

    def _look_in_s(self) -> float:
        return self._path.looks_every_s

    def _arrives(self) -> Optional[int]:
        return self._path.fileno()

    def _hand_over(self, is_asked: bool) -> None:
        self._path.refresh()
        for _ in range(READS_MAX):
            arrival = self._path.read()
            if arrival is None:
                break
            self._overhear(arrival)

    def _overhear(self, arrival: Arrival) -> None:
        header = read_clear_header(arrival.datagram)
        if not isinstance(header, ClearHeader) or header.session in self._sessions:
            return
        for result in self._reader.read(arrival.datagram):
            if isinstance(result, Beat):
                self._put(NamesakeHeard(self.link.id, result.restarting_for_s))
            elif isinstance(result, Rejected) and result.reason is RejectReason.CALL:
                self._put(NamesakeHeard(self.link.id))


class OwnSlotListener(Listener):
    """Reads one of our own slots before this daemon writes to it."""

    def __init__(self, carrier: SlotCarrier, reader: Reader, put: PutEvent, clock: Clock) -> None:
        super().__init__(carrier, reader, _telling(put, lambda: self._promise_s), clock)
        self._path = carrier
        self._seen: Optional[bytes] = None
        self._promise_s = 0.0

    def _look_in_s(self) -> float:
        return self._path.reads_every_s

    def _hand_over(self, is_asked: bool) -> None:
        content = self._path.read()
        if self._stopped.is_set():
            return  # this daemon may have written the slot by now
        if self._seen is None:
            self._promise_s = self._promised_s(content)
        elif content != self._seen:
            self._put(NamesakeHeard(self.link.id, self._promised_s(content)))
        self._seen = content

    def _promised_s(self, content: bytes) -> float:
        """Return the restart time that the slot's last writer announced, in seconds; 0 if none."""
        slot = decode_slot(content[-SLOT_BYTES:], self._path.cluster_tag)
        if not isinstance(slot, SlotBeat):
            return 0.0
        said = [result for result in self._reader.read(slot.datagram) if isinstance(result, Beat)]
        return max((beat.restarting_for_s for beat in said), default=0.0)

    def _fail(self, reason: str, is_deaf: bool = False) -> None:
        """Close the failed link; the next content read from the slot counts as old."""
        self._seen = None
        super()._fail(reason, is_deaf)
