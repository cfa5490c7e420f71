"""The guardian announces a reset of this node in advance, because the reset leaves no time for that.

The guardian first writes to its own log, as soon as a resource is still active after the kill; that needs no
daemon. The daemon is told shortly before the reset. If the reset is cancelled, the log says so: the first
daemon of the next boot reads both (`daemon/last_reset`).

Runs in: the guardian process.
"""

from __future__ import annotations

from typing import Callable, Mapping, Optional, Sequence, Tuple

from opensvc_hb.core.guardian import (
    KILL_SHARE,
    NOTICE_SHARE,
    RESET_AHEAD,
    RESET_CALLED_OFF,
    RESET_COMES,
    RESET_SHARE,
    GuardOrder,
)
from opensvc_hb.linux.holdings import describe


class ResetNotice:
    """Announces a reset in advance."""

    def __init__(
        self,
        say: Callable[[str], None],
        tell: Callable[[Tuple[str, ...], str], None],
        refusal: Callable[[], str],
    ) -> None:
        self._say = say
        self._tell = tell
        self._refusal = refusal
        self._is_ahead = False
        self._told: Optional[GuardOrder] = None

    def look(
        self, order: GuardOrder, held: Mapping[str, Sequence[object]], is_over: bool, now: float
    ) -> None:
        """Announce the reset if it is near; `held` lists the still active resources of each service."""
        if is_over:
            self.call_off("nothing is held here any more")
        if not held or now < order.at(KILL_SHARE) or self._refusal():
            return
        why = reason(order, held, now)
        if not self._is_ahead:
            self._is_ahead = True
            self._say(f"{RESET_AHEAD} in {max(0.0, order.at(RESET_SHARE) - now):.1f} s: {why}")
        if now >= order.at(NOTICE_SHARE) and self._told != order:
            self._told = order
            self._tell(tuple(held), f"{RESET_COMES}: {why}")

    def call_off(self, why: str) -> None:
        if self._is_ahead:
            self._is_ahead = False
            self._say(f"{why}: {RESET_CALLED_OFF}")


def reason(order: GuardOrder, held: Mapping[str, Sequence[object]], now: float) -> str:
    """Return the reason for a reset: the still active resources, and the time since the last renewal."""
    unseen = [f"{service}, whose end nobody has seen" for service in held if not held[service]]
    named = describe([f"{thing} of {service}" for service in held for thing in held[service]] + unseen)
    return f"{now - order.at(0.0):.1f} s after the last renewal something is still held here: {named}"
