"""What becomes of a beat on a network: lost, late, duplicated, reordered.

Cuts are not here, but in the world. With `silence_max_s` the network is never silent between two nodes for
longer than that, which a cluster without a lease relies on.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Callable, Dict, FrozenSet, Optional, Tuple

from opensvc_hb.core.messages import Beat
from opensvc_hb.sim.chance import Chance

DELAY_S = 0.001
USUAL_DELAYS = frozenset({DELAY_S})
LATE_SHARE = 0.5  # the share of beats that are late under faults; the others come at the usual time


@dataclass(frozen=True)
class Weather:
    """How a network treats beats."""

    # loss, duplicates: shares of the beats, 0 to 1
    loss: float = 0.0
    doubles: float = 0.0
    delay_s: float = DELAY_S  # the longest delay of a beat, seconds; differing delays reorder beats
    bare: float = 0.0  # the share of beats that arrive without their table


FAIR = Weather()


class Network:
    """The simulated network; a world calls it as its `on_deliver`."""

    # `silence_max_s`: the longest silence between two nodes while both send; None for no limit.
    def __init__(
        self, chance: Chance, clock: Callable[[], float], silence_max_s: Optional[float] = None
    ) -> None:
        self.weather = FAIR
        self.silence_max_s = silence_max_s
        self._chance = chance
        self._clock = clock
        self._passed_at: Dict[Tuple[str, str], float] = {}

    def __call__(self, link_id: str, listener: str, beat: Beat) -> FrozenSet[float]:
        """Return the delay in seconds of each copy of a beat that arrives; empty if the beat is lost."""
        weather = self.weather
        if weather is FAIR:
            return USUAL_DELAYS
        stream = f"{link_id}>{listener}"
        if self._chance.draw(stream) < weather.loss and not self._must_pass(beat.sender, listener):
            return frozenset()
        self._passed_at[beat.sender, listener] = self._clock()
        copies = {self._delay_s(stream)}
        if self._chance.draw(stream) < weather.doubles:
            copies.add(self._delay_s(stream))
        return frozenset(copies)

    def bares(self, link_id: str, listener: str) -> bool:
        """Tell whether the next beat arrives without its table, because those datagrams are lost."""
        share = self.weather.bare
        return share > 0 and self._chance.draw(f"bare {link_id}>{listener}") < share

    def _delay_s(self, stream: str) -> float:
        if self._chance.draw(stream) < LATE_SHARE:
            return DELAY_S
        return self._chance.uniform(stream, 0.0, self.weather.delay_s)

    def _must_pass(self, sender: str, listener: str) -> bool:
        if self.silence_max_s is None:
            return False
        passed_at = self._passed_at.get((sender, listener))
        return passed_at is None or self._clock() - passed_at >= self.silence_max_s
