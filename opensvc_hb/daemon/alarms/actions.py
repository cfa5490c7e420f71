"""Which start or stop takes long? Which program does it wait for, how long still, and what ends it?"""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput
from opensvc_hb.daemon.alarms.slow_actions import long_actions


def slow_action_alarms(inputs: AlarmInput) -> Iterator[Alarm]:
    """Report each start or stop that takes unusually long."""
    # A successful start that only waits for a resource to be ready does not count.
    for name, _, action, limit_s in long_actions(inputs.state, inputs.now):
        if action.unready:
            continue
        running_s = inputs.now - action.started_at
        verb, program = action.verb.value, inputs.problems.awaited_programs.get(name)
        waiting = f", and waits for {program}" if program else ""
        text = f"its {verb} has run for {running_s:.0f} s{waiting}"
        time_left = f"it is ended in {max(0.0, limit_s - running_s):.0f} s ({verb}_timeout)"
        text += f"; {time_left}; at once:"
        yield Alarm("action-slow", text, f"hbmgr stop {name} --force", name, subject=verb, severity=WARNING)
