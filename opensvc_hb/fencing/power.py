"""Powers a node off, and verifies that it is off.

A device is told `off`, then asked until it says that the node is off: neither a successful command nor the
status is proof by itself, since some devices report "off" for a node that they do not know. All of a level
must succeed; where one fails, the next level begins at once. Nobody waits longer than the sum of `within`.

Devices may contradict each other if one has the wrong plug or name. So a device that has failed to prove the
node off is queried again before another device's answer is accepted.

If the node is heard again, the order is cancelled. A device that already has the command may still execute
it, and is named in the result.

A command of the site says with its exit status 0 that the node is off. It gets the node's name as its
argument, and as OPENSVC_NODE.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field, replace
from typing import Callable, Dict, List, Mapping, Sequence

from opensvc_hb.errors import HbError
from opensvc_hb.fencing.agent_metadata import path_of
from opensvc_hb.fencing.device import WITHIN_S, Device
from opensvc_hb.fencing.run_agent import CALLED_OFF, IS_OFF, IS_ON, SAID_NOTHING, ProgramEnd, printed, run

ASK_PAUSE_S = 0.5  # the pause between two status queries
# A status query gets these seconds, but at most this share of the device's time. The rest is for the `off`
# order, in which an agent may wait until the node is off.
ANSWER_S, ANSWER_SHARE = 5.0, 0.25
_DENIED = "Unable to get "  # how `fence_redfish` begins its only message about a refused password


@dataclass(frozen=True)
class PowerState:
    """What is known of a node's power."""

    is_off: bool  # all devices of one level report the node as off
    detail: str
    is_known: bool = True  # the device answered; otherwise something must be fixed
    is_on: bool = False  # a device reports that the node has power
    taken_by: str = ""  # devices that already had the order when it was cancelled
    is_able: bool = False  # all devices of some level answer, so a power-off would work
    # by the name of each device that answered, whether it reports the node as off
    says: Mapping[str, bool] = field(default_factory=dict)
    took_s: float = 0.0
    # by device name, the time that its agent's timeouts allow (`with_agent_limits`)
    needs_s: Mapping[str, float] = field(default_factory=dict)


def fitted(devices: Sequence[Device], needs_s: Mapping[str, float]) -> List[Device]:
    """Return the devices with default timeouts extended to the time that their agents need."""
    return [
        replace(device, within_s=max(WITHIN_S, needs_s.get(device.name, 0.0)))
        if device.within_s == WITHIN_S
        else device
        for device in devices
    ]


def _answer_s(device: Device) -> float:
    return min(ANSWER_S, ANSWER_SHARE * device.within_s)


class Switch:
    """Powers one node off with its fence devices."""

    def __init__(
        self,
        devices: Sequence[Device],
        run: Callable[..., ProgramEnd] = run,
        clock: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
        is_called_off: Callable[[], bool] = lambda: False,
    ) -> None:
        assert devices, "a node without a device is not powered off"
        self._levels: Dict[int, List[Device]] = {}
        for device in sorted(devices, key=lambda device: device.level):
            self._levels.setdefault(device.level, []).append(device)
        self._run = run
        self._clock = clock
        self._sleep = sleep
        self._is_called_off = is_called_off
        self._told: List[str] = []
        self._says: Dict[str, bool] = {}
        self._took_s = 0.0

    def off(self) -> PowerState:
        """Power the node off, trying level after level until one level proves that the node is off."""
        power = self._try(self._off_by)
        if not power.is_off and not power.is_on:
            denying = self._denying([device for devices in self._levels.values() for device in devices])
            if denying:
                why = power.detail.removeprefix(f"{denying}: ")
                power = replace(
                    power, detail=f"{denying} says that it is on ({why})", is_known=True, is_on=True
                )
        if power.is_off or not self._is_called_off():
            return power
        return PowerState(False, CALLED_OFF, taken_by=" and ".join(self._told))

    def is_off(self) -> PowerState:
        """Ask whether the node is off; a device that reports "off" also gets a harmless `off` command."""
        return self._try(self._off_before)

    def look(self, judge: Callable[[Device], Sequence[str]] = lambda _device: ()) -> PowerState:
        """Ask whether the node is off, and change nothing; `judge` returns why a device is not used."""

        def one(device: Device) -> PowerState:
            wrong = judge(device)
            return PowerState(False, "; ".join(wrong), is_known=False) if wrong else self._look_by(device)

        return self._try(one)

    def _try(self, one: Callable[[Device], PowerState]) -> PowerState:
        refused: List[PowerState] = []
        unproven: List[Device] = []
        is_able = False
        for devices in self._levels.values():
            answers = [one(device) for device in devices]
            said = " and ".join(answer.detail for answer in answers)
            is_able = is_able or all(answer.is_known for answer in answers)
            if not all(answer.is_off for answer in answers):
                refused.extend(answer for answer in answers if not answer.is_off)
                unproven.extend(device for device, answer in zip(devices, answers) if not answer.is_off)
                continue
            denying = self._denying(unproven)
            if not denying:
                return PowerState(True, said, is_able=True, says=self._says, took_s=self._took_s)
            refused.append(PowerState(False, f"{said}, but {denying} does not: see hb.conf", is_on=True))
        is_known = all(answer.is_known for answer in refused)
        is_on = any(answer.is_on for answer in refused)
        said = "; ".join(answer.detail for answer in refused)
        return PowerState(False, said, is_known, is_on, "", is_able, self._says, self._took_s)

    def _denying(self, devices: Sequence[Device]) -> str:
        names = []
        for device in devices:
            if not device.agent or device.wrong:
                continue
            if self._ask(device, "status", self._clock() + _answer_s(device)).status == IS_ON:
                self._says[device.name] = False
                names.append(device.name)
        return " and ".join(names)

    def _off_by(self, device: Device) -> PowerState:
        if self._is_called_off():
            return PowerState(False, CALLED_OFF)
        if device.wrong:
            return PowerState(False, device.refusal, is_known=False)
        self._told.append(device.name)
        if device.command:
            ended = self._run(
                [device.command, *device.words], "", device.within_s, {"OPENSVC_NODE": device.node}
            )
            return self._said(device, ended.status == 0, ended)
        began_at = self._clock()
        until = began_at + device.within_s
        ordered = self._ask(device, "off", until - _answer_s(device))
        if ordered.status != 0:
            return self._said(device, False, ordered)
        asked = self._ask(device, "status", until)
        while asked.status != IS_OFF and self._clock() + ASK_PAUSE_S < until and not self._is_called_off():
            self._sleep(ASK_PAUSE_S)
            again = self._ask(device, "status", until)
            # The last query may have had too little time for an answer.
            asked = asked if again.status is None and asked.status == IS_ON else again
        if asked.status == IS_OFF:
            return self._said(device, True, asked)
        if asked.status == IS_ON:
            why = f"{device.name} says that it is on, {device.within_s:g} s after the order"
            return PowerState(False, why, is_on=True)
        return self._said(device, False, asked)

    def _off_before(self, device: Device) -> PowerState:
        looked = self._look_by(device)
        if not looked.is_off:
            return looked
        ordered = self._ask(device, "off", self._clock() + device.within_s - _answer_s(device))
        return looked if ordered.status == 0 else self._said(device, False, ordered)

    def _look_by(self, device: Device) -> PowerState:
        if device.wrong:
            return PowerState(False, device.refusal, is_known=False)
        if device.command:
            return PowerState(False, f"{device.name} can only switch off, not say whether it is")
        asked = self._ask(device, "status", self._clock() + device.within_s)
        if asked.status in (IS_ON, IS_OFF):
            is_off = self._says[device.name] = asked.status == IS_OFF
            said = f"{device.name} says that it is {'off' if is_off else 'on'}"
            return PowerState(is_off, said, is_on=not is_off)
        return self._said(device, False, asked)

    def _ask(self, device: Device, action: str, until: float) -> ProgramEnd:
        try:
            path = path_of(device.agent)
        except HbError as error:
            return ProgramEnd(None, trouble=str(error))
        began_at = self._clock()
        ended = self._run([path], device.words_for(action), until - began_at)
        self._took_s += self._clock() - began_at
        return ended

    def _said(self, device: Device, is_off: bool, ended: ProgramEnd) -> PowerState:
        if is_off:
            self._says[device.name] = True
            return PowerState(True, f"{device.name} says that it is off")
        # Mask passwords before the text is truncated: half a password is a secret too.
        output, errors = (device.censored(text, printed) for text in (ended.output, ended.errors))
        why = replace(ended, output=output, errors=errors).why
        if device.agent and (why.endswith(SAID_NOTHING) or _DENIED in why):
            why += ": see whether its user and password are right"
        return PowerState(False, f"{device.name}: {why}", is_known=False)
