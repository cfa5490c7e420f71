"""The fencing devices of a simulated cluster.

A request reaches the device after half of the fencing time. It is dropped if its sender is off by then, or
has cancelled it. Once it has reached the device it is carried out, whatever becomes of the sender. A device
may lie: it powers nothing off, its order fails, and it reports "off".
"""

from __future__ import annotations

from typing import Union

from opensvc_hb.core import effects as fx
from opensvc_hb.core.events import PowerTold
from opensvc_hb.sim.stage import Stage

HANGS_FOR = 3.0  # a device that hangs is abandoned after this multiple of its usual time


def is_proven(is_done: bool, says_off: bool) -> bool:
    """Tell whether a device has proven that a node is off, by the same rule as the real code."""
    return is_done and says_off


def ask(stage: Stage, node: str, effect: Union[fx.SwitchOff, fx.CancelFencing]) -> None:
    """Handle a daemon's order to power off another node, or the cancellation of that order."""
    if isinstance(effect, fx.CancelFencing):
        stage.called_off.add((node, stage.hosts[node].life, effect.token))
        return
    half_s = stage.nature.fence_s / 2
    stage.timeline.after(half_s, _reached, stage, node, stage.hosts[node].life, effect)


def _reached(stage: Stage, node: str, life: int, effect: fx.SwitchOff) -> None:
    if not stage.hosts[node].is_on:
        return
    if (node, life, effect.token) in stage.called_off:
        _answer(stage, node, life, effect, False, "called off")
        return
    if stage.hosts[node].life == life and not effect.only_look:
        stage.on_fence_told(node, effect.node)
    half_s, how = stage.nature.fence_s / 2, stage.manners.power.get(effect.node, "works")
    if how == "works":
        stage.timeline.after(half_s, _done, stage, node, life, effect)
    elif how == "lies":
        is_off = is_proven(is_done=False, says_off=True)
        stage.timeline.after(half_s, _answer, stage, node, life, effect, is_off, "its device lies")
    else:
        takes_s = half_s if how == "fails" else HANGS_FOR * 2 * half_s
        stage.timeline.after(takes_s, _answer, stage, node, life, effect, False, f"its device {how}")


def _done(stage: Stage, node: str, life: int, effect: fx.SwitchOff) -> None:
    is_on = stage.hosts[effect.node].is_on
    if is_on and not effect.only_look:
        stage.say(effect.node, f"is switched off by {node}")
        stage.on_switched_off(node, effect.node)
        stage.switch_off(effect.node)
        is_on = False
    _answer(stage, node, life, effect, not is_on, "its device says on" if is_on else "its device says off")


def _answer(stage: Stage, node: str, life: int, effect: fx.SwitchOff, is_off: bool, detail: str) -> None:
    if stage.hosts[node].life == life:
        stage.give(node, PowerTold(effect.token, effect.node, is_off, detail))
