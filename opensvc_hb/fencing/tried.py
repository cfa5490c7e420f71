"""Records how each fence device has behaved, for the next process that uses it.

If a device reports a node as off while its beats arrive, the device has the wrong plug, address or name, and
trusting it would let both nodes run the services. The process that notices this records it here, and the
device is not used until it reports `on`. `hbmgr fence test NODE --off` records how long a power-off took.

Each fact has its own file, so that writers never conflict; the files no longer apply if the section changes.
"""

import contextlib
import hashlib
import json
import logging
import math
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from opensvc_hb.core.model.config import Config
from opensvc_hb.core.queries.fence_turns import takes_turns
from opensvc_hb.fencing.device import DEFAULT_OFF_TIMEOUT_S, Device, identity
from opensvc_hb.fencing.power import PowerState, off_action_limit_s
from opensvc_hb.linux.clock import boottime
from opensvc_hb.node.finding.checks import HINT
from opensvc_hb.node.finding.record import ADVICE, ERROR, Finding
from opensvc_hb.node.state_file import StateFile

log = logging.getLogger("fence")

HEARD_WITHIN_S = 3.0  # a living node sends a beat within this time: there is at least one a second


def is_still_heard(
    heard_at: Callable[[], float | None], sleep: Callable[[float], object] = time.sleep
) -> bool:
    """Tell whether a node that was just reported as off still sends heartbeats; may wait briefly."""
    now = boottime()
    last_heard_at = heard_at()
    if last_heard_at is None or now - last_heard_at > HEARD_WITHIN_S:
        return False
    sleep(HEARD_WITHIN_S)
    last_heard_at = heard_at()
    # Ignore a heartbeat that arrives right away: the node may have written it to disk just before going off.
    return last_heard_at is not None and last_heard_at > now + HEARD_WITHIN_S / 3


def fitting_within_s(took_s: float) -> int:
    """Return a `within` for a device that took this long: half as much again, and time for the last query."""
    return math.ceil(1.5 * took_s + 3.0)


def within_advice(device: Device, took_s: float) -> str:
    """Return the line to write for a device that took this long, and its place."""
    line = f"within = {fitting_within_s(took_s)}"
    if not device.line:  # a service's [stonith#N] has no such keyword
        return f"move the device to a [fence#N] of hb.conf on every node, with {line}"
    return f"write {line} into [{device.section}] on every node"


def first_level_devices(devices: Sequence[Device]) -> list[Device]:
    """Return the devices of each node's first level, which are the ones that `--off` tests."""
    lowest = []
    for device in devices:
        if device.level == min(other.level for other in devices if other.node == device.node):
            lowest.append(device)
    return lowest


class FenceLog:
    """The recorded behaviour of the fence devices; without a folder it is lost when this process exits."""

    def __init__(self, folder: Path | None = None) -> None:
        self._history_dir = folder
        self._unwritten_facts: dict[str, str] = {}  # facts that could not be written to the disk

    def took_s(self, device: Device) -> float | None:
        with contextlib.suppress(ValueError):
            return float(self._read_fact(device, "took") or "never")
        return None

    def false_reports(self, devices: Sequence[Device]) -> str:
        return "; ".join(f"{device.name} {self.fault(device)}" for device in devices if self.fault(device))

    def fault(self, device: Device) -> str:
        return self._read_fact(device, "failed") or self._read_fact(device, "lie")

    def trusted(self, devices: Sequence[Device]) -> tuple[Device, ...]:
        """Return the devices, marking as `wrong` those that reported a running node as off."""
        return tuple(replace(device, wrong=device.wrong or self.fault(device)) for device in devices)

    def record_success(self, devices: Sequence[Device], power_state: PowerState, took_s: float) -> None:
        """Record that the devices have powered a running node off."""
        for device in devices:
            if power_state.says.get(device.name):
                self._write_fact(device, "took", f"{took_s:.1f}")
                self._write_fact(device, "failed", "")

    def record_failure(self, devices: Sequence[Device], power_state: PowerState) -> None:
        """Record that these devices claimed a power-off, but the node kept running."""
        for device in devices:
            if power_state.says.get(device.name):
                text = f"reported {device.node} as off, but the node kept running: fix the device"
                self._write_fact(device, "failed", text)
                self._write_fact(device, "took", "")

    def record(self, devices: Sequence[Device], power: PowerState, is_heard: Callable[[], bool]) -> None:
        """Flag devices that report a node as off while it is heard; clear the flag if they report on."""
        is_node_alive = any(power.says.values()) and is_heard()
        for device in devices:
            is_off = power.says.get(device.name)
            if is_off and is_node_alive:
                text = (
                    f"reports {device.node} as off, but that node is heard: check the plug, address and name"
                )
                self._write_fact(device, "lie", text)
            elif is_off is False:
                self._write_fact(device, "lie", "")

    def warning(self, device: Device, config: Config) -> Finding | None:
        """Return a finding if a device is untested, or if its `within` does not fit the time that it took."""
        took_s = self.took_s(device)
        facts = {"peer": device.node, "within_s": f"{device.within_s:g}"}
        if took_s is None:
            return Finding("advice", ADVICE, subject=device.section, facts=facts, variant="fence-untried")
        facts["took_s"] = f"{took_s:g}"
        facts["advice"] = within_advice(device, took_s)
        is_default = device.within_s == DEFAULT_OFF_TIMEOUT_S
        if not is_default and took_s > off_action_limit_s(device):
            return Finding("needs-repair", ERROR, subject=device.section, facts=facts, variant="fence-slow")
        if is_default and takes_turns(config) and fitting_within_s(took_s) < device.within_s:
            return Finding(HINT, ADVICE, subject=device.section, facts=facts, variant="fence-fast")
        return None

    def _read_fact(self, device: Device, fact_name: str) -> str:
        file_name = _file_name(device, fact_name)
        if file_name not in self._unwritten_facts and self._history_dir is not None:
            return StateFile(self._history_dir / file_name, str).read("")
        return self._unwritten_facts.get(file_name, "")

    def _write_fact(self, device: Device, fact_name: str, fact_text: str) -> None:
        if fact_text == self._read_fact(device, fact_name):
            return
        file_name = _file_name(device, fact_name)
        self._unwritten_facts[file_name] = fact_text
        if self._history_dir is None:
            return
        file = StateFile(self._history_dir / file_name, str, mode=0o600, durable=True)
        try:
            if fact_text:
                file.write(f"{fact_text}\n")
            else:
                file.remove()
            del self._unwritten_facts[file_name]
        except OSError as error:
            log.warning("what %s did is known only to this process: %s", device.name, error)


def _file_name(device: Device, fact_name: str) -> str:
    """Return a file name that depends on the device's options, but not on its passwords."""
    identity_json = json.dumps([device.node, device.command, device.words, *identity(device)])
    return f"hb.fence-{hashlib.blake2b(identity_json.encode(), digest_size=8).hexdigest()}.{fact_name}"
