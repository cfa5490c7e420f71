"""Which services run here, but accept none of their waiting clients?"""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.core.model.states import UP
from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput
from opensvc_hb.linux.hangs.port_history import POLL_INTERVAL_S, STALL_POLLS, Reason
from opensvc_hb.parsing.printable import printable

# For each reason: what it means, and the command, in which {pid} stands for the server.
_ADVICE = {
    Reason.SERVING: ("it serves other connections, and may be at its limit; look:", "ps -fp {pid}"),
    Reason.STOPPED: ("it hangs, because a signal has stopped it; to continue it:", "kill -CONT {pid}"),
    Reason.DESERTED: ("the clients have given up; look:", "ps -fp {pid}"),
    Reason.BLOCKED: ("the service waits in the kernel, perhaps for a disk; look:", "dmesg | tail -20"),
    Reason.BUSY: ("the service is busy, or hangs in a loop; look:", "top -b -n 1 | head -20"),
    Reason.STARTING: ("it may still be starting; look:", "ps -fp {pid}"),
    Reason.FULL: ("it hangs, or idle connections fill its limit; look:", "ps -fp {pid}"),
    Reason.IDLE: ("it does no work, and seems to hang (docs/hangs.md); to end it:", "kill -KILL {pid}"),
}
_NAME_CHARS_MAX = 60


def waiting_client_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report each stalled port once, even if it has several addresses."""
    stall_by_port = {(stall.svcname, stall.port): stall for stall in inputs.problems.stalled_ports}
    for (svcname, port), stall in stall_by_port.items():
        services = inputs.state.config.services.values()
        name = next((service.name for service in services if service.svcname == svcname), "")
        instance = inputs.state.instances.get(name)
        if instance is None or instance.state not in UP:
            continue
        explanation, template = _ADVICE[stall.reason]
        command = template.format(pid=stall.server.pid)
        server = f"process {stall.server.pid} ({printable(stall.server.name, _NAME_CHARS_MAX)})"
        limit_s = STALL_POLLS * POLL_INTERVAL_S
        text = f"{server} has accepted no waiting client on port {port} for over {limit_s:g} s: {explanation}"
        if stall.reason in (Reason.SERVING, Reason.DESERTED):
            yield Alarm("clients-delayed", text, command, name, str(port), severity=WARNING)
        else:
            yield Alarm("clients-not-accepted", text, command, name, str(port))
