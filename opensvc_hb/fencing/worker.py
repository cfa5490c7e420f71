"""The worker process that powers a node off or queries its state, without the daemon's priority.

It reads one JSON object, `{"do": "off", "devices": [...]}`, and writes one, the fields of `PowerState`.
`do` is `off`, `look`, `judge`, which asks the agents whether they would take what hb.conf says, or
`check`, which does that and looks. SIGTERM cancels the order; the answer is still written.

Runs in: a process of its own, `python -m opensvc_hb.fencing.worker`, started by `daemon/watchers/fences.py`.
"""

import functools
import json
import signal
import sys
from collections.abc import Sequence
from dataclasses import replace

from opensvc_hb.fencing.agent_metadata import config_errors, off_limit_s
from opensvc_hb.fencing.device import Device
from opensvc_hb.fencing.power import PowerState, Switch
from opensvc_hb.fencing.run_agent import CancelToken, kill_process_group, run
from opensvc_hb.linux.process.priority import drop_priority
from opensvc_hb.node.json_records import from_json, read_record, to_json


def encode_request(operation: str, devices: Sequence[Device]) -> str:
    return to_json({"do": operation, "devices": devices})


def parse_reply(output: str) -> PowerState:
    """Parse the worker's answer; the worker may be of a newer release that was installed since."""
    return from_json(PowerState, output)


def perform(operation: str, devices: Sequence[Device], token: CancelToken | None = None) -> PowerState:
    token = token or CancelToken(kill_process_group)
    switch = Switch(devices, functools.partial(run, token=token), is_cancelled=lambda: token.is_cancelled)
    if operation == "off":
        return switch.off()
    if operation == "judge":
        errors: list[str] = []
        for device in devices:
            errors += config_errors(device)
        return PowerState(False, "\n".join(errors), is_known=not errors, has_wrong_settings=bool(errors))
    if operation != "check":
        return switch.is_off()
    power_state = switch.query(config_errors)
    needs_s = {device.name: off_limit_s(device) for device in devices if device.agent}
    return replace(power_state, needs_s=needs_s)


def main() -> None:
    cancel_token = CancelToken(kill_process_group)
    signal.signal(signal.SIGTERM, lambda _signum, _frame: cancel_token.cancel())
    drop_priority()
    job = json.loads(sys.stdin.read())
    power = perform(job["do"], [read_record(Device, record) for record in job["devices"]], cancel_token)
    sys.stdout.write(to_json(power))


if __name__ == "__main__":
    main()
