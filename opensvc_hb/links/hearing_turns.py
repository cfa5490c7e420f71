"""Which peers does a heartbeat list, if it has no room for all that its node hears?

With many nodes, long names and several links, a datagram has room for only some peers; the others are listed
in the next beat. In every release, a peer that is not listed takes that as "no news". Peers with news come
first, then those that were not listed for the longest time.

All links of a node list the same peers in a beat, because a peer reads only the copy that arrives first.

Runs in: the threads of the links, under a lock that is held for a moment.
"""

from __future__ import annotations

import threading
from typing import Dict, List, Sequence, Tuple

from opensvc_hb.core.messages import Beat, Hearing
from opensvc_hb.links.beat_bytes import hearing_bytes

WAITS_MAX = 2  # a peer that was left out of more beats than this is as urgent as one with news

_News = Tuple[object, ...]


class HearingTurns:
    """Chooses the peers to list, in rotation, for all links of a node with the same datagram size."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._beat = (0, 0)
        self._count = 0
        self._named: Tuple[str, ...] = ()
        self._last: Dict[str, Tuple[int, _News]] = {}

    def named(self, beat: Beat, room_bytes: int) -> Tuple[Hearing, ...]:
        """Return the `Hearing` records that fit into this heartbeat, in their original order."""
        position = (beat.incarnation, beat.sequence)
        with self._lock:
            if position != self._beat:
                self._beat = position
                self._count += 1
                self._named = tuple(self._choose(beat.hearings, room_bytes))
            return tuple(hearing for hearing in beat.hearings if hearing.node in self._named)

    def _choose(self, hearings: Sequence[Hearing], room_bytes: int) -> List[str]:
        chosen: List[str] = []
        for hearing in sorted(hearings, key=self._rank):
            room_bytes -= hearing_bytes(hearing)
            if room_bytes < 0:
                break
            chosen.append(hearing.node)
            self._last[hearing.node] = (self._count, _news(hearing))
        return chosen

    def _rank(self, hearing: Hearing) -> Tuple[bool, int]:
        at, news = self._last.get(hearing.node, (0, ()))
        is_urgent = news != _news(hearing) or self._count - at > WAITS_MAX
        return not is_urgent, at


def _news(hearing: Hearing) -> _News:
    tags = tuple(link.tag for link in hearing.links)
    return hearing.incarnation, hearing.table_digest, hearing.taken, hearing.unseen, tags
