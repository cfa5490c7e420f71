"""Which start or stop takes long? Which program does it wait for, how long still, and what ends it?"""

from __future__ import annotations

from typing import Iterator

from opensvc_hb.daemon.alarms.alarm_input import WARNING, Alarm, AlarmInput
from opensvc_hb.daemon.slow_actions import long_actions


def long_ones(sight: AlarmInput) -> Iterator[Alarm]:
    """Report each start or stop that takes unusually long."""
    # A successful start that only waits for a resource to be ready does not count.
    for name, _, action, limit_s in long_actions(sight.state, sight.now):
        if action.awaits:
            continue
        running_s = sight.now - action.since
        verb, waits_for = action.verb.value, sight.notices.work.get(name)
        tool = f", and waits for {waits_for}" if waits_for else ""
        what = f"its {verb} has run for {running_s:.0f} s{tool}"
        left = f"it is ended in {max(0.0, limit_s - running_s):.0f} s ({verb}_timeout)"
        what += f"; {left}; at once:"
        yield Alarm("action-slow", what, f"hbmgr stop {name} --force", name, subject=verb, severity=WARNING)
