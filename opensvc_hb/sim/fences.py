"""The fencing devices of a simulated cluster.

A request reaches the device after half of the time that all of it takes; a node that is off by then asks
for nothing, and what was called off by then is not asked for. What has reached the device is done, whatever
becomes of who asked. A device may lie: it switches nothing off, its order fails, and it says "off".
"""

from __future__ import annotations

from typing import Callable, Set, Tuple, Union

from opensvc_hb.core import effects as fx
from opensvc_hb.core.events import Event, PowerTold
from opensvc_hb.sim.stage import Stage

HANGS_FOR = 3.0  # a device that hangs is given up after so many times the usual


def is_proven(is_done: bool, says_off: bool) -> bool:
    """Tell whether a device has proven that a node is off, by the same rule as the real code."""
    return is_done and says_off


class Fences:
    """The power devices of all nodes."""

    # `off`: ends a machine. `tell`: puts an event into the inbox of a daemon.
    def __init__(self, stage: Stage, off: Callable[[str], None], tell: Callable[[str, Event], None]) -> None:
        self._stage = stage
        self._off = off
        self._tell = tell
        self._called_off: Set[Tuple[str, int, int]] = set()  # by node, life of its daemon, and token

    def ask(self, node: str, effect: Union[fx.SwitchOff, fx.CancelFencing]) -> None:
        """Handle a daemon's order to power off another node, or the cancellation of that order."""
        if isinstance(effect, fx.CancelFencing):
            self._called_off.add((node, self._stage.hosts[node].life, effect.token))
            return
        half_s = self._stage.nature.fence_s / 2
        self._stage.timeline.after(half_s, self._reached, node, self._stage.hosts[node].life, effect)

    def _reached(self, node: str, life: int, effect: fx.SwitchOff) -> None:
        stage = self._stage
        if not stage.hosts[node].is_on:
            return
        if (node, life, effect.token) in self._called_off:
            self._answer(node, life, effect, False, "called off")
            return
        if stage.on_fence_told is not None and stage.hosts[node].life == life and not effect.only_look:
            stage.on_fence_told(node, effect.node)
        half_s, how = stage.nature.fence_s / 2, stage.manners.power.get(effect.node, "works")
        if how == "works":
            stage.timeline.after(half_s, self._done, node, life, effect)
        elif how == "lies":
            is_off = is_proven(is_done=False, says_off=True)
            stage.timeline.after(half_s, self._answer, node, life, effect, is_off, "its device lies")
        else:
            takes_s = half_s if how == "fails" else HANGS_FOR * 2 * half_s
            stage.timeline.after(takes_s, self._answer, node, life, effect, False, f"its device {how}")

    def _done(self, node: str, life: int, effect: fx.SwitchOff) -> None:
        stage = self._stage
        is_on = stage.hosts[effect.node].is_on
        if is_on and not effect.only_look:
            stage.say(effect.node, f"is switched off by {node}")
            if stage.on_switched_off is not None:
                stage.on_switched_off(node, effect.node)
            self._off(effect.node)
            is_on = False
        self._answer(node, life, effect, not is_on, "its device says on" if is_on else "its device says off")

    def _answer(self, node: str, life: int, effect: fx.SwitchOff, is_off: bool, detail: str) -> None:
        if self._stage.hosts[node].life == life:
            self._tell(node, PowerTold(effect.token, effect.node, is_off, detail))
