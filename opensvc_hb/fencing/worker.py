"""The worker process that powers a node off or queries its state, without the daemon's priority.

It reads one JSON object, `{"do": "off", "devices": [...]}`, and writes one, the fields of `PowerState`. `do`
is `off`, `look`, `judge`, which asks the agents whether they would take what hb.conf says, or `check`, which
does that and looks. SIGTERM cancels the order; the answer is still written.

Runs in: a process of its own, `python -m opensvc_hb.fencing.worker`, started by `daemon/fences.py`.
"""

from __future__ import annotations

import functools
import json
import signal
import sys
from dataclasses import asdict, replace
from typing import Optional, Sequence

from opensvc_hb.fencing.agent_metadata import misconfigured, needed_s
from opensvc_hb.fencing.device import Device
from opensvc_hb.fencing.power import PowerState, Switch
from opensvc_hb.fencing.run_agent import Leash, kill, run
from opensvc_hb.linux.priority import become_ordinary
from opensvc_hb.linux.records import read_record


def request(do: str, devices: Sequence[Device]) -> str:
    return json.dumps({"do": do, "devices": [asdict(device) for device in devices]})


def answer(said: str) -> PowerState:
    """Parse the worker's answer; the worker may be of a newer release that was installed since."""
    return read_record(PowerState, json.loads(said))


def perform(do: str, devices: Sequence[Device], leash: Optional[Leash] = None) -> PowerState:
    leash = leash or Leash(kill)
    switch = Switch(devices, functools.partial(run, leash=leash), is_called_off=lambda: leash.is_pulled)
    if do == "off":
        return switch.off()
    if do == "judge":
        wrong = [line for device in devices for line in misconfigured(device)]
        return PowerState(False, "\n".join(wrong), is_known=not wrong)
    if do != "check":
        return switch.is_off()
    return replace(switch.look(misconfigured), needs_s={d.name: needed_s(d) for d in devices if d.agent})


def main() -> None:
    leash = Leash(kill)
    signal.signal(signal.SIGTERM, lambda _number, _frame: leash.pull())
    become_ordinary()
    asked = json.loads(sys.stdin.read())
    power = perform(asked["do"], [read_record(Device, told) for told in asked["devices"]], leash)
    sys.stdout.write(json.dumps(asdict(power)))


if __name__ == "__main__":
    main()
